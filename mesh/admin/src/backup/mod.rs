//! Backups: the file with its encryption ([`file`]), the documents as nodes have them ([`snapshot`]), the tenants that should
//! be in it ([`last_backups`]), and the check of everything in a backup ([`contents`]).

pub mod contents;
pub mod file;
pub mod freshness;
pub mod last_backups;
pub mod snapshot;
