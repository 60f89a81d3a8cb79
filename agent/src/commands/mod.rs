//! The commands. [`crate::cli`] lists them, and each file defines the options of its commands.
//!
//! Commands query the metadata service for two things only: the signed evidence that enrolment needs, and the zone
//! whose nodes are tried first, if the configuration says so and several nodes are known. The zone is a convenience:
//! the query takes a moment at most, and no command fails without it.

pub mod boot;
pub mod disk;
pub mod doctor;
pub mod evidence;
pub mod failure;
mod files;
mod finding;
pub mod fleet;
pub mod identity;
pub mod image;
mod initramfs;
pub mod join;
mod joined;
pub mod key;
pub mod manual;
mod measure;
pub mod options;
mod patience;
mod programs;
pub mod report;
pub mod serve;
mod settings;
pub mod status;
pub mod volume;
