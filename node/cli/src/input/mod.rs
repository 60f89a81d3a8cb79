//! What users give to commands: flags that several commands share, answers at the terminal, and files with secrets.

pub mod confirm;
pub mod flags;
pub mod grantee;
pub mod holder;
pub mod key_bytes;
pub mod key_material;
pub mod new_passphrase;
pub mod paging;
pub mod period;
