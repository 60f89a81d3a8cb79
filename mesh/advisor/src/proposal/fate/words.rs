//! The reasons for a fate, as text.

use std::fmt;

use super::{Closed, Outdated};
use crate::words::short;

const EXPIRED: &str = "has expired, because signatures count for 30 days";

/// Formats a predicate that can follow the proposal's id.
impl fmt::Display for Outdated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed { by, kind } => write!(
                f,
                "was written before {kind} {} took effect, so it may undo that decision, conflict with it or do nothing",
                short(by)
            ),
            Self::StepChanged { step, by, kind } => write!(
                f,
                "was written before {kind} {} took effect, so its step {step} may undo that decision or do nothing",
                short(by)
            ),
            Self::Overtaken => f.write_str("would move no share, because another change of its root came first"),
            Self::Fulfilled { by } => write!(f, "is no longer needed, because change {} has done the same", short(by)),
            Self::NoClient => f.write_str("is no longer needed, because no client would use this role of a gateway"),
            Self::TooLate => {
                f.write_str("comes too late, because the erasure is final; only `keymesh-rescue` can still get the key")
            }
            Self::Expired => f.write_str(EXPIRED),
        }
    }
}

/// Formats a predicate that can follow the proposal's id.
impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Withdrawn => f.write_str("was withdrawn"),
            Self::Changed { by, kind } => {
                write!(f, "has closed, because {kind} {} changed one of its objects first", short(by))
            }
            Self::Expired => f.write_str(EXPIRED),
            Self::AuthorLostRight => f.write_str("has closed, because its author lost the right to it"),
            Self::Restored => f.write_str("has closed, because the tenant was restored from a backup"),
            Self::Other => f.write_str("has closed without taking effect"),
        }
    }
}
