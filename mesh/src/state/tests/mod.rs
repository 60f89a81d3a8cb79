//! Tests of the fold: hand-written cases and properties over random sets of statements.
//!
//! Every hand-written case is folded in several orders of delivery and must have the same result in all of them (I3).

mod accepted_providers;
pub(crate) mod approvals;
mod attributes;
pub(crate) mod backups;
pub(crate) mod blocks;
mod cases;
mod changes;
mod clients;
mod custody;
mod delegation;
mod denied_admins;
mod departures;
mod disasters;
pub(crate) mod document_builder;
mod endorsements;
mod first_block;
mod forgotten;
mod generate;
mod generations;
mod golden;
pub(super) mod growth;
mod halts;
mod histories;
mod idle;
pub(crate) mod issuers;
mod key_lifetimes;
mod kinds;
mod levels;
mod lifts;
mod lost;
mod machines;
mod objects;
mod one_key;
mod oracle;
mod owners;
mod properties;
mod recoveries;
mod removal;
mod replaced_roots;
mod restrictions;
mod rights;
pub(crate) mod rosters;
mod safe_defaults;
mod sharing;
mod times;
