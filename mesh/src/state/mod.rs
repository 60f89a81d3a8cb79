//! Replicated state: the result of folding a set of statements.
//!
//! Two nodes with the same statements have the same state (I3), because the fold is a function of the *set*. It first
//! determines which statements their authors had the right to make ([`authority`]), then builds the state from the
//! valid ones ([`mesh`], [`tenant`]). Among concurrent statements, the restrictive one wins (I4). No clock is involved.
//! New statements cause only the affected objects to be folded again ([`document::Fold`]).
//!
//! [`layout`] checks that no provider could open a root alone, and [`halts`] has the emergency stops. [`departures`]
//! says how long a removed node is needed, and `restored` when a restored tenant releases keys again.
//!
//! The state uses the standard library's B-trees, although their many instances are much of the core's unoptimised
//! code. A map that shares one tree among all types would save only a few percent of a build.

mod admins;
pub mod assembly;
pub mod authority;
mod backups;
mod conflicts;
pub mod departures;
pub mod document;
mod document_state;
pub mod epochs;
mod fingerprint;
pub mod graph;
pub mod halts;
pub mod layout;
pub mod mesh;
mod proposals;
mod restored;
mod submissions;
pub mod tenant;

#[cfg(test)]
pub(crate) mod tests;

pub use document::{Document, Fold};
pub use document_state::DocumentState;
pub use mesh::MeshState;
pub use restored::Restored;
pub use tenant::TenantState;
