//! The hashes by which people compare a tenant's history, for example by telephone.

use std::fmt;
use std::str::FromStr;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use keymesh_wire::codec;
use keymesh_wire::entries::RootEntry;
use keymesh_wire::ids::TenantId;
use serde::{Serialize, Serializer};
use sha2::{Digest as _, Sha256};

use crate::committee_proof::EndorsedCommittees;

/// A hash that is written as eight groups of four digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint([u8; 16]);

/// The fingerprints of one history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Fingerprints {
    /// Covers the admins, and their decisions about admins and committees.
    pub admins: Fingerprint,
    /// Also covers the live roots with their committees and successors. A refresh does not change it.
    pub history: Fingerprint,
}

/// A text is not a fingerprint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a fingerprint has eight groups of four hexadecimal digits; an admin gets it from `keymesh tenant confirm`")]
pub struct FingerprintError;

impl Fingerprint {
    pub(super) fn of_admins(tenant: TenantId, count: &EndorsedCommittees) -> Self {
        let admins = Vec::from_iter(count.admins().admins.keys());
        let decisions = Vec::from_iter(count.admin_decisions.keys().chain(count.committee_decisions.keys()));
        Self::of(&codec::encode(&("keymesh known admins v1", tenant, admins, count.admins().additions(), decisions)))
    }

    fn of(bytes: &[u8]) -> Self {
        let hash = Sha256::digest(bytes);
        Self(std::array::from_fn(|place| hash[place]))
    }
}

impl Fingerprints {
    pub(super) fn of(tenant: TenantId, count: &EndorsedCommittees, roots: &[RootEntry]) -> Self {
        let admins = Fingerprint::of_admins(tenant, count);
        let specs =
            |root: &RootEntry| root.committees.iter().map(|committee| committee.spec.clone()).collect::<Vec<_>>();
        let live = roots.iter().filter(|root| root.live).map(|root| (root.root, root.replaced_by, specs(root)));
        let history = codec::encode(&("keymesh known history v1", admins.0, Vec::from_iter(live)));
        Self { admins, history: Fingerprint::of(&history) }
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.chunks(2).map(|pair| HEXLOWER.encode(pair)).collect::<Vec<_>>().join("-"))
    }
}

impl FromStr for Fingerprint {
    type Err = FingerprintError;

    fn from_str(text: &str) -> Result<Self, FingerprintError> {
        let digits = text.replace(|one: char| one.is_whitespace() || matches!(one, '-' | ':'), "");
        let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).map_err(|_| FingerprintError)?;
        bytes.try_into().map(Self).map_err(|_| FingerprintError)
    }
}

impl Serialize for Fingerprint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_read_as_people_type_it() {
        let fingerprint = Fingerprint::of(b"acme");
        let text = fingerprint.to_string();
        for typed in
            [text.clone(), text.to_uppercase(), text.replace('-', " "), format!("{}\r\n", text.replace('-', ""))]
        {
            assert_eq!(typed.parse(), Ok(fingerprint));
        }
        for typed in ["", &text[..34], &format!("{text}-0000"), &text.replace('-', "é")] {
            assert_eq!(typed.parse::<Fingerprint>(), Err(FingerprintError));
        }
    }
}
