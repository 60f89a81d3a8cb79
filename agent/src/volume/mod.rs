//! Volumes that the mesh opens: LUKS2 volumes with a token that names their key and the nodes to query.
//!
//! | file | job |
//! |---|---|
//! | [`make`] | creates a volume without overwriting data |
//! | [`first_use`] | the `keymesh-first-use` token: the volume still needs its file system |
//! | [`file_system`] | makes that file system |
//! | [`disk`] | refuses members of a RAID and disks that are too short |
//! | [`sectors`] | fits the size of a grown device to the volume's sectors |
//! | [`token`] | the `keymesh` token: the key and the nodes to query |
//! | [`receipt`] | the `keymesh-receipt` token, which exposes copies of the disk |
//! | [`slots`] | opens a volume with any key slot that is not damaged |
//! | [`roles`] | the `keymesh-slots` token: the purpose of the other key slots |
//! | [`key_slots`] | adds or replaces a key: `adopt` and `rotate` |
//! | [`header_copy`] | the copy of the header in the mesh, from which a destroyed one is rebuilt |
//! | [`checked`] | creates and opens volumes whose header the machine's host can change |
//! | [`machine`] | finds volumes among the machine's devices, and which of them are open |
//! | [`root`] | encrypts the root of a running machine in place |
//! | `needed` | checks whether the system can run without an open volume |
//!
//! Each volume of the mesh has two key slots for its key: one for the bytes, and one for the same key as text
//! ([`crate::passphrase`]), which boot prompts need.

pub mod checked;
pub mod disk;
pub mod disk_secret;
mod error;
pub mod file_system;
pub mod first_use;
pub mod header_copy;
pub mod key_slots;
mod lock;
pub mod machine;
pub mod make;
mod needed;
pub mod receipt;
pub mod roles;
pub mod root;
pub mod sectors;
pub mod slots;
#[cfg(test)]
pub(crate) mod testing;
pub mod token;

pub use error::VolumeError;
pub(crate) use make::MIN_BYTES;
pub(crate) use make::complete_volume;
pub use make::{NewVolume, Terms};
pub use token::{Token, TokenFields, forget_interruption, read_token};
