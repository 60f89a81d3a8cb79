//! Backups: the file with its encryption ([`file`]), the tenants that should be in it ([`last_backups`]), and the check
//! of everything in a backup ([`contents`]).
//!
//! Continuous backups are merged into such a file: [`segments`] reads them, [`union`] collects the objects of all sources, and
//! `history` folds these. The other modules are operations.

pub mod activate;
pub mod audit_records;
pub mod contents;
pub mod create;
mod cutoff;
#[doc(hidden)]
pub mod destinations;
pub mod file;
mod history;
pub(crate) mod last_backups;
mod lessees;
pub mod merge;
pub(crate) mod previous_nodes;
mod prospect;
pub mod prune;
mod reaches;
pub mod require;
pub mod restore;
pub mod resubmit;
pub mod segments;
pub mod test;
pub mod union;
pub mod verify;

#[cfg(test)]
mod tests;
