//! Support for tests. The tests of the command line include these files, too.

// Each crate needs only a part.
#![allow(dead_code)]

pub mod document;
pub mod golden;
pub mod reports;
pub mod values;
