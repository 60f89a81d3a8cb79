//! What users give to commands: flags that several commands share, answers at the terminal, and files with secrets.

pub mod confirm;
pub(crate) mod flags;
pub(crate) mod grantee;
pub mod holder;
pub(crate) mod key_bytes;
pub(crate) mod key_material;
pub(crate) mod new_passphrase;
pub(crate) mod paging;
pub(crate) mod period;
pub(crate) mod waiting;
