//! Checks that the copy of a header belongs to a disk, before the agent writes it there.
//!
//! With the wrong key, decrypted data is random. With the right one, it contains runs of zeros, because every file system
//! and database leaves some. A volume without data can only be recognised by its id, in what remains of its header.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use aes::cipher::consts::U16;
use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes256};
use keymesh_wire::secret::{SecretBytes, wipe_stack_after};
use xts_mode::{Xts128, get_tweak_default};

use super::HeaderCopy;
use crate::luks::layout::SECTOR;

/// The cipher whose data the agent can test. It is the default of `cryptsetup`.
const CIPHER: &str = "aes-xts-plain64";
/// The size of one sample, which is the largest size of a sector.
const SAMPLE: u64 = 4096;
/// The number of samples at the start of the data, where file systems have their superblocks, and the number of others.
const SAMPLES: (u64, u64) = (32, 96);
/// Random data contains this many zeros in a row practically never.
const ZEROS: usize = 32;
/// The bytes at the start of a device that can contain a volume's id: both copies of a header of the usual size.
const REMAINS: u64 = 32 * 1024;

/// The evidence that a copy belongs to a disk, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Match {
    /// Nothing on the disk shows it.
    None,
    /// The remains of the header contain the volume's id.
    Id,
    /// The volume's key decrypts data on the disk.
    Data,
}

/// A device whose header may be destroyed.
#[derive(Debug)]
pub struct Disk {
    file: File,
    size: u64,
    remains: Vec<u8>,
}

impl Disk {
    /// Opens the device for reading.
    ///
    /// # Errors
    /// I/O errors of opening it. Sectors that cannot be read are skipped.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let size = file.seek(SeekFrom::End(0))?;
        let mut disk = Self { file, size, remains: Vec::new() };
        disk.remains = (0..REMAINS).step_by(SAMPLE as usize).filter_map(|at| disk.sample(at)).flatten().collect();
        Ok(disk)
    }

    /// Returns the size of the device, in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the strongest evidence that `copy` belongs to this disk.
    pub fn matches(&self, copy: &HeaderCopy) -> Match {
        let (layout, key) = (&copy.facts.layout, copy.volume_key.expose_secret());
        let decrypts = || match key.len() {
            _ if layout.cipher != CIPHER => false,
            32 => self.decrypts::<Aes128>(copy),
            64 => self.decrypts::<Aes256>(copy),
            _ => false,
        };
        let id = layout.uuid.as_bytes();
        if wipe_stack_after(decrypts) {
            Match::Data
        } else if !id.is_empty() && self.remains.windows(id.len()).any(|found| found == id) {
            Match::Id
        } else {
            Match::None
        }
    }

    fn decrypts<C>(&self, copy: &HeaderCopy) -> bool
    where
        C: KeyInit + BlockCipherEncrypt<BlockSize = U16> + BlockCipherDecrypt,
    {
        let (layout, key) = (&copy.facts.layout, copy.volume_key.expose_secret());
        let (first, second) = key.split_at(key.len() / 2);
        let (Ok(first), Ok(second)) = (C::new_from_slice(first), C::new_from_slice(second)) else { return false };
        if ![512, 1024, 2048, SAMPLE].contains(&layout.sector_size) {
            return false;
        }
        let xts = Xts128::new(first, second);
        // These divide the volume as it was when the copy was stored, because a disk that has grown may end without data.
        let count = self.size.min(copy.facts.size).saturating_sub(layout.data_offset) / SAMPLE;
        let mut samples = (0..SAMPLES.0).chain((1..SAMPLES.1).map(|part| count * part / SAMPLES.1));
        samples.any(|number| {
            let Some(sample) = self.sample(layout.data_offset.saturating_add(number * SAMPLE)) else { return false };
            let plain = SecretBytes::build(sample.len(), |plain| {
                plain.copy_from_slice(&sample);
                // The kernel numbers sectors in units of 512 bytes, whatever their size.
                for (index, sector) in (0..).zip(plain.chunks_mut(layout.sector_size as usize)) {
                    let position = (number * SAMPLE + index * layout.sector_size) / SECTOR;
                    xts.decrypt_sector(sector, get_tweak_default(position.into()));
                }
            });
            plain.expose_secret().chunks(ZEROS).any(|run| run == [0; ZEROS])
        })
    }

    fn sample(&self, at: u64) -> Option<Vec<u8>> {
        let mut bytes = vec![0; SAMPLE as usize];
        self.file.read_exact_at(&mut bytes, at).ok().map(|()| bytes)
    }
}
