//! Suite ids and levels, which are part of everything that is signed, sealed or stored.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A set of algorithms. [`Suite::V1`] stands for SHA-256, Ed25519, X25519 HPKE with HKDF-SHA256 and AES-256-GCM, and
/// ristretto255.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct Suite(#[n(0)] pub u16);

impl Suite {
    /// The first suite.
    pub const V1: Self = Self(1);
    /// Like [`Suite::V1`], but sealed to X-Wing keys ([`crate::sealing::hybrid`]). Only for requests to custodians and for
    /// backups.
    pub const HYBRID: Self = Self(2);
}

/// The compatibility level of a software version. It determines the supported statement kinds, wire protocols, store
/// and configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct Level(#[n(0)] pub u16);

/// The level of this version. Level 2 adds the statements that make rights final, and level 3 the rules that apply once
/// all nodes of a document have agreed on them. Level 4 changes when a copy of a key generation is confirmed.
/// Level 5 changes what lost custodians and restores mean for earlier decisions. Level 6 limits what one admin or one
/// stolen key can do, and lets admins endorse several decisions as one change. Level 7 keeps keys from snapshots, and from
/// machines that do not own them.
pub const LEVEL: Level = Level(7);

/// The level of 0.5.0, the oldest version that works with this one. Documents below it are read, served and raised, but not
/// administered. It does not follow [`LEVEL`], because admins have to work while they upgrade their nodes.
pub const BASE_LEVEL: Level = Level(6);

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
