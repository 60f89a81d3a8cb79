//! Backups: the file with its encryption ([`file`]), the documents as nodes have them ([`snapshot`]), the tenants that should
//! be in it ([`last_backups`]), and the check of everything in a backup ([`contents`]). The other modules are operations.

pub mod activate;
pub mod contents;
pub mod create;
pub mod file;
pub mod freshness;
pub mod last_backups;
mod previous_nodes;
mod prospect;
pub mod resubmit;
pub mod snapshot;
pub mod test;
pub mod verify;
