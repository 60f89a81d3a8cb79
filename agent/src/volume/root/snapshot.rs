//! Collects changes to a partition in a snapshot of the device mapper, and merges them once they are complete.

use std::path::Path;
use std::thread;
use std::time::Duration;

use super::partition::{SECTOR, run};

/// The snapshot's name under `/dev/mapper`.
const NAME: &str = "keymesh-shrink";

/// The unit in which a snapshot copies and merges, in bytes. A new store has to begin with this many zeros.
pub(crate) const CHUNK: u64 = 4096;

/// The changes to a device of `size` bytes. They survive a restart, on the device `store`.
pub struct Changes<'c> {
    pub device: &'c Path,
    pub size: u64,
    pub store: &'c str,
}

impl Changes<'_> {
    /// Returns a view of the device whose writes go to the store.
    pub fn snapshot(&self) -> Result<Mapping, String> {
        self.map("snapshot")
    }

    /// Writes the changes to the device, or continues that.
    pub fn merge(&self) -> Result<(), String> {
        let merging = self.map("snapshot-merge")?;
        while !is_merged(&run("dmsetup", &["status", NAME], "")?)? {
            thread::sleep(Duration::from_millis(100));
        }
        merging.end()
    }

    fn map(&self, kind: &str) -> Result<Mapping, String> {
        let Self { device, size, store } = self;
        Mapping::new(NAME, &format!("0 {} {kind} {} {store} P {}\n", size / SECTOR, device.display(), CHUNK / SECTOR))
    }
}

/// A device of the device mapper, which is removed when this is dropped.
pub struct Mapping {
    name: &'static str,
}

impl Mapping {
    pub fn new(name: &'static str, table: &str) -> Result<Self, String> {
        // A failure then also removes what an earlier attempt has left.
        let mapping = Self { name };
        run("dmsetup", &["create", name], table).map(|_| mapping)
    }

    pub fn path(&self) -> String {
        format!("/dev/mapper/{}", self.name)
    }

    pub fn end(self) -> Result<(), String> {
        self.remove()
    }

    fn remove(&self) -> Result<(), String> {
        run("dmsetup", &["remove", "--retry", self.name], "").map(drop)
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // After an error, the mapping still exists.
        let _ = self.remove();
    }
}

/// Returns true if `dmsetup status` reports that all changes are merged. Its format is `0 SECTORS snapshot-merge
/// USED/ALL METADATA`, and the metadata remains.
fn is_merged(status: &str) -> Result<bool, String> {
    let mut fields = status.split_whitespace().skip(3);
    let used = fields.next().and_then(|field| field.split('/').next()?.parse::<u64>().ok());
    let metadata = fields.next().and_then(|field| field.parse::<u64>().ok());
    match (used, metadata) {
        (Some(used), Some(metadata)) => Ok(used == metadata),
        _ => Err(format!("cannot merge the shrunk file system: {status}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_when_all_changes_are_merged() {
        assert_eq!(is_merged("0 4096 snapshot-merge 480/196608 32"), Ok(false));
        assert_eq!(is_merged("0 4096 snapshot-merge 32/196608 32"), Ok(true));
        assert!(is_merged("0 4096 snapshot-merge Invalid").is_err());
    }
}
