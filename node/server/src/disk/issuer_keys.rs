//! The last fetched keys of issuers, so that the members of fleets boot after a restart of the node while their issuer is unreachable.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::body::KeyAddress;
use keymesh_wire::time::WallTime;
use keymesh_wire::token::{FetchedKeys, JsonWebKey, KeysByAddress};
use serde::{Deserialize, Serialize};

/// The file with the keys.
#[derive(Debug, Clone)]
pub(crate) struct IssuerKeysFile(PathBuf);

#[derive(Serialize, Deserialize)]
struct Entry {
    address: KeyAddress,
    keys: Vec<JsonWebKey>,
    fetched: WallTime,
}

impl IssuerKeysFile {
    pub(crate) fn in_directory(data: &Path) -> Self {
        Self(data.join("issuer-keys.json"))
    }

    /// Returns the stored keys, or none if the file does not exist.
    pub(crate) fn read(&self) -> io::Result<KeysByAddress> {
        let entries: Vec<Entry> = match std::fs::read(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => serde_json::from_slice(&bytes?)?,
        };
        Ok(entries.into_iter().map(|one| (one.address, Arc::new(FetchedKeys::new(one.keys, one.fetched)))).collect())
    }

    pub(crate) fn write(&self, keys: &KeysByAddress) -> io::Result<()> {
        let entry = |(address, fetched): (&KeyAddress, &Arc<FetchedKeys>)| {
            let (keys, fetched) = fetched.content();
            Entry { address: address.clone(), keys: keys.to_vec(), fetched }
        };
        let (draft, mut out) = AtomicFile::create(&self.0)?;
        out.write_all(&serde_json::to_vec(&Vec::from_iter(keys.iter().map(entry)))?)?;
        draft.replace()
    }
}
