//! The machine that owns a key.
//!
//! The statement that creates a key also names its owner, so no key is half assigned. An admin may name any launcher's
//! machine, because the creator knows the key anyway. Owners name their launcher as policies do, so that a CI can
//! replace its signing key.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{InstanceFacts, InstanceName};
use crate::ids::KeyId;

/// The machine for which `context.owns` is true. It includes the launcher, because any launcher can invent a machine
/// without a cloud.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
pub struct Owner {
    #[n(0)]
    pub instance: InstanceName,
    /// The launcher's name, as in [`InstanceFacts::launched_by`].
    #[n(1)]
    pub launcher: String,
}

impl Owner {
    /// Returns the machine with these facts.
    pub fn of(facts: &InstanceFacts) -> Self {
        Self { instance: facts.instance.clone(), launcher: facts.launched_by.clone() }
    }

    /// Returns true if this is the machine with these facts.
    pub fn is(&self, facts: &InstanceFacts) -> bool {
        self.instance == facts.instance && self.launcher == facts.launched_by
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (launched by {})", self.instance, self.launcher)
    }
}

/// A change of a key's owner.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct OwnerChange {
    #[n(0)]
    pub key: KeyId,
    /// Absent if no machine is to own the key.
    #[n(1)]
    pub owner: Option<Owner>,
}
