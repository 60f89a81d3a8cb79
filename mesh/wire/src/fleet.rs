//! The messages with which machines join a fleet and create their own keys, and the parts of join files for that.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::body::{EnvelopeRef, HardwareTerm};
use crate::codec::{base64, base64_list, base64_option};
use crate::envelope::Signable;
use crate::ids::{KeyId, KeyringId, Nonce, PrincipalId, RequestId, RootId, TenantId, VersionId};
use crate::limits;
use crate::masks::SetKeys;
use crate::proof::{Promise, ProofDuty};
use crate::suite::Suite;
use crate::time::WallTime;

/// The fleet in a join file, which then has neither a ticket nor an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetToJoin {
    pub name: String,
    /// See [`crate::body::FleetCloud::provider`].
    pub provider: String,
}

/// The keyring in a join file in which the machine creates its own keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnKeys {
    pub keyring: KeyringId,
    /// The keyring's path, for messages.
    pub path: String,
    /// The public hash of the keyring's root. The machine seals to no other.
    pub root_public: String,
}

/// Replaces the ticket in an enrolment or a renewal. The evidence covers it ([`crate::evidence::Challenge::of_fleet`]).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Application {
    #[n(0)]
    pub fleet: String,
    /// A random value, so that no cache of the cloud returns old evidence.
    #[n(1)]
    pub nonce: Nonce,
    /// Present if the member asks that all its later requests need a proof. Nodes below level 7 cannot read it.
    #[n(2)]
    pub promise: Option<Promise>,
}

/// A machine's membership in its fleet, as one node reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetMembership {
    /// An enrolment from this time on renews it. An earlier one changes nothing.
    pub renews: WallTime,
    pub until: WallTime,
    /// Absent below level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<ProofDuty>,
}

/// The response to `GET /v1/sealing-keys`: all that a machine needs to seal a version in its keyring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealingKeys {
    /// The machine's launcher, which is part of its keys' ids.
    pub launcher: String,
    pub keyring: KeyringId,
    pub root: RootId,
    /// The public key packages of the root's committees, in order.
    #[serde(with = "base64_list")]
    pub committees: Vec<Vec<u8>>,
    pub hardware: Vec<HardwareTerm>,
    /// Absent if new versions get no mask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sets: Option<SetKeys>,
}

/// Asks the custodians to add a version to a key that the machine owns. The first version of a [`crate::body::OwnKey`]
/// creates it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct VersionRequest {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub request: RequestId,
    #[n(3)]
    pub agent: PrincipalId,
    /// The time at which the agent signed the request.
    #[n(4)]
    pub issued: WallTime,
    #[n(5)]
    pub key: KeyId,
    /// A random id. A retry repeats it and all later fields, so that the votes add up.
    #[n(6)]
    pub version: VersionId,
    /// The time at which the agent generated the version, at most [`limits::OWN_VERSION_AGE_MS`] before `issued`.
    #[n(7)]
    pub generated: WallTime,
    /// The root that the capsule is sealed to.
    #[n(8)]
    pub root: RootId,
    /// The capsule, for [`crate::label::CapsulePurpose::Version`].
    #[n(9)]
    #[cbor(with = "minicbor::bytes")]
    pub capsule: Vec<u8>,
    /// The envelope of the capsule's mask.
    #[n(10)]
    pub envelope: Option<EnvelopeRef>,
    /// The bytes of that envelope; empty without one.
    #[n(11)]
    #[cbor(with = "minicbor::bytes")]
    pub envelope_bytes: Vec<u8>,
}

impl Signable for VersionRequest {
    const DOMAIN: &'static str = "keymesh version request v1";
    const LIMIT: usize = limits::BLOB_BYTES + limits::OWN_CAPSULE_BYTES + 1024;

    fn signer(&self) -> PrincipalId {
        self.agent
    }
}

/// The body of `POST /v1/own-keys`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AddOwnVersion {
    /// The envelope of a [`VersionRequest`].
    #[serde(with = "base64")]
    pub request: Vec<u8>,
    /// The quote of a confidential machine, or the proof of a member, for this request.
    #[serde(default, with = "base64_option", skip_serializing_if = "Option::is_none")]
    pub quote: Option<Vec<u8>>,
}

/// One node's report that a version has enough votes. Only a release of the same bytes proves it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnVersionAdded {
    pub key: KeyId,
    pub version: VersionId,
}
