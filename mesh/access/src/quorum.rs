//! Blind release: custodians seal their partials to a key that only this process has, and the agent combines them.
//!
//! - No node sees the data key.
//! - The agent computes from its request what each partial must be bound to and what the capsule must be for. It never
//!   takes these values from the response, so a partial or capsule for another request, recipient, key or version
//!   cannot be used.
//! - If a custodian's partial is invalid, the agent names that custodian and opens the capsule with the others.
//!
//! This is the recipient's side of `docs/internals/custody.md`, based on [`keymesh_custody`].
//!
//! The responding node supplies the root, so the proofs count only under a root that the agent knows ([`RootPin`]): from a
//! volume's token, from the user, or as [`crate::Agent::key`] determines it.
//!
//! If the root has hardware terms, the agent also needs a value from the token of each. These travel like partials.
//!
//! The serving node names the custodian of each partial, and sealing does not authenticate the sender. A warning
//! therefore blames a custodian only for a partial that it signed.
//!
//! The node cannot read the partials, so it returns the first t of them, and the agent asks again if one is invalid.
//! Waiting for more would slow down every release, and not only those with a dishonest custodian.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;
use keymesh_client::client::{Client, Session};
use keymesh_client::data_key::DataKey;
use keymesh_client::error::ClientError;
use keymesh_custody::hardware::{StoredCapsule, TermKey, TermValue};
use keymesh_custody::mask::Layers;
use keymesh_custody::{CapsuleError, CombineError, DecodeError, Ristretto, RootPublic, VerifiedCapsule, public_hash};
use keymesh_opening::{Invalid, Part, Request, SignedPartial, Target};
use keymesh_wire::api::{Accuse, Accused, AuditRef, QuorumRelease, QuorumReleased, SealedPartial};
use keymesh_wire::body::CustodianAccusation;
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::hash;
use keymesh_wire::ids::{BlobHash, KeyId, MeshId, NodeId, TenantId, VersionId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, PartialPurpose};
use keymesh_wire::limits;
use keymesh_wire::request::{QuorumRequest, Receipt};
use keymesh_wire::sealing::recipient::{OneTimeKeys, Open as _};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::{Identity, Signer as _, SigningError};
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;
use rand_core::CryptoRng;

pub use keymesh_opening::Fault;

use crate::process_key::ProcessKey;

/// A pinned root: SHA-256 over the group keys of its committees, in order.
///
/// Refresh and reshare do not change group keys, so a pin is valid for as long as the root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RootPin([u8; 32]);

impl RootPin {
    /// Returns the pin of the root with these committees.
    pub fn of(committees: &[RootPublic<Ristretto>]) -> Self {
        Self(public_hash(committees))
    }
}

impl fmt::Display for RootPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

/// An error for text that is not a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a root's public hash must be 64 hex digits, as shown by `keymesh root status`")]
pub struct RootPinError;

impl FromStr for RootPin {
    type Err = RootPinError;

    fn from_str(text: &str) -> Result<Self, RootPinError> {
        hash::read(text).map(Self).map_err(|_| RootPinError)
    }
}

impl serde::Serialize for RootPin {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for RootPin {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        <std::borrow::Cow<'de, str>>::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

/// An error that prevents using a response.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    /// The request failed or the node returned an error.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The response is for another key or version than requested.
    #[error("the response is for {key} {version}, which was not requested")]
    Other {
        /// The key in the response.
        key: KeyId,
        /// The version in the response.
        version: VersionId,
    },
    /// A part of the response cannot be decoded or exceeds its limit.
    #[error("invalid {part} in the response: {what}")]
    Malformed {
        /// The name of the part.
        part: &'static str,
        what: String,
    },
    #[error(
        "the root is {found}, but {expected} is pinned; refresh and reshare never change a root's public key, so \
         either the node sends false data or another root replaced this one. Ask an admin of the tenant for its public \
         hash (`keymesh root status`), and use that: --root-public HASH"
    )]
    RootChanged {
        /// The pin.
        expected: RootPin,
        /// The root in the response.
        found: RootPin,
    },
    /// The capsule is not for this key, version, keyring, tenant, mesh and root.
    #[error("the capsule is not for this key version: {0}")]
    Capsule(#[from] CapsuleError),
    /// There are too few valid partials, or the capsule cannot be opened at all.
    #[error("{source}{}", Warnings(.warnings))]
    Combine {
        /// The error of combining the partials.
        source: CombineError,
        /// The unusable partials.
        warnings: Vec<Warning>,
    },
    /// Some partials were unusable, and the node returned an error when queried again without their custodians.
    #[error("{error}{}", Warnings(.warnings))]
    Useless {
        /// The node's error.
        error: Box<ClientError>,
        /// The partials that were unusable before.
        warnings: Vec<Warning>,
    },
    /// The capsule does not contain a data key.
    #[error("the capsule contains {got} bytes, but keys have 32 or 64")]
    NotAKey {
        /// Length of the content, in bytes.
        got: usize,
    },
}

/// An unusable partial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The custodian that the partial names.
    pub custodian: NodeId,
    /// The audit record that the partial names.
    pub audit: AuditRef,
    pub fault: Fault,
    /// A proof that convinces others. `None` if the custodian did not sign the partial or did nothing wrong.
    pub proof: Option<Box<CustodianAccusation>>,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { custodian, fault, .. } = self;
        match self.proof {
            Some(_) => write!(f, "the partial of custodian {custodian} cannot be used: {fault}"),
            None => write!(
                f,
                "a partial in the name of custodian {custodian} cannot be used: {fault}; the node that forwarded it could \
                 also be the cause"
            ),
        }
    }
}

struct Warnings<'a>(&'a [Warning]);

impl fmt::Display for Warnings<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|warning| write!(f, "\n  {warning}"))
    }
}

/// A key that the custodians released only to this process.
#[derive(Debug)]
pub struct QuorumKey {
    pub key: DataKey,
    pub version: VersionId,
    /// The root that protects it.
    pub root: RootPin,
    /// The audit records of custodians whose partials could be opened.
    pub audits: Vec<AuditRef>,
    /// Partials that could not be used.
    pub warnings: Vec<Warning>,
}

/// A signed request with the one-time key that opens its response. It can be sent to any number of nodes until it
/// expires.
#[derive(Debug)]
pub struct BlindReleaseRequest {
    mesh: MeshId,
    signed: Verified<QuorumRequest>,
    recipient: OneTimeKeys,
    /// The quote of a confidential machine.
    quote: Result<Option<Vec<u8>>, SigningError>,
}

/// A key to request.
#[derive(Debug, Clone)]
pub struct KeyRequest {
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub key: KeyId,
    /// The version, or `None` for the newest.
    pub version: Option<VersionId>,
    /// The pinned root, if known.
    pub root: Option<RootPin>,
    /// The next receipt in the history of the agent's requests.
    pub receipt: Receipt,
}

impl KeyRequest {
    /// Returns a request for the newest version of a key, without a receipt.
    pub fn newest(mesh: MeshId, tenant: TenantId, key: KeyId) -> Self {
        Self { mesh, tenant, key, version: None, root: None, receipt: Receipt::default() }
    }
}

impl BlindReleaseRequest {
    /// Signs a request with a new one-time key and a new id, issued at `now`. Nodes accept it for
    /// [`limits::REQUEST_LIFE_MS`].
    pub fn new(wanted: &KeyRequest, identity: &Identity, now: WallTime, rng: &mut impl CryptoRng) -> Self {
        Self::of_process(ProcessKey::current(), wanted, identity, now, rng)
    }

    pub(crate) fn of_process(
        process: &ProcessKey,
        wanted: &KeyRequest,
        identity: &Identity,
        now: WallTime,
        rng: &mut impl CryptoRng,
    ) -> Self {
        let recipient = match wanted.receipt.is_from(&[]) {
            true => OneTimeKeys::hybrid(rng),
            false => OneTimeKeys::with_classical(process.secret(), rng),
        };
        let request = QuorumRequest {
            suite: recipient.suite(),
            tenant: wanted.tenant,
            request: recipient.request(),
            agent: identity.principal(),
            issued: now,
            key: wanted.key,
            version: wanted.version,
            recipient: recipient.recipient(),
            receipt: wanted.receipt.clone(),
        };
        let signed = Verified::sign(request, identity);
        Self { mesh: wanted.mesh, quote: identity.quote(&Challenge::of_request(&signed)), signed, recipient }
    }

    pub fn request(&self) -> &QuorumRequest {
        &self.signed
    }

    /// Sends the request to one node.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn send(&self, client: &mut Client) -> Result<QuorumReleased, ClientError> {
        self.send_without(client, &[])
    }

    /// Sends the request to one node and excludes the partials of some custodians.
    ///
    /// # Errors
    /// [`ClientError`].
    pub(crate) fn send_without(&self, client: &mut Client, without: &[NodeId]) -> Result<QuorumReleased, ClientError> {
        let (request, without) = (self.signed.bytes().to_vec(), without.to_vec());
        let quote = self.quote.clone().map_err(|source| ClientError::NoQuote { address: client.address(), source })?;
        client.post_to_custodians("/v1/quorum-release", &QuorumRelease { request, without, quote }, &self.recipient)
    }

    /// Queries one node and opens its response. A node returns as soon as it has enough partials. If some of them are
    /// invalid, the agent queries it again without their custodians, and names them in the result.
    ///
    /// # Errors
    /// [`QuorumError`]; a response of another node may succeed.
    pub fn ask(
        &self,
        client: &mut Client,
        root: Option<RootPin>,
        clock: impl Fn() -> WallTime,
    ) -> Result<QuorumKey, QuorumError> {
        // The custodians to leave out in each attempt.
        let mut attempts: VecDeque<Vec<NodeId>> = VecDeque::from([Vec::new()]);
        let (mut known, mut tried) = (Vec::new(), 0);
        loop {
            let without = attempts.pop_front().unwrap_or_default();
            // This limits the loop, whatever the node sends.
            tried += 1;
            let answer = match self.send_without(client, &without) {
                Ok(answer) => answer,
                // The others may not be enough without a custodian that was only suspected.
                Err(ClientError::Wire { .. }) if !attempts.is_empty() && tried <= limits::COMMITTEE => continue,
                Err(error) if known.is_empty() => return Err(error.into()),
                Err(error) => return Err(QuorumError::Useless { error: Box::new(error), warnings: known }),
            };
            let (source, warnings) = match self.open(&answer, root, clock()) {
                Ok(mut got) => {
                    got.warnings.splice(..0, known);
                    return Ok(got);
                }
                Err(QuorumError::Combine { source, warnings }) => (source, warnings),
                Err(error) => return Err(error),
            };
            let is_new = |who: &NodeId| !without.contains(who);
            let culprits: BTreeSet<NodeId> = warnings.iter().map(|warning| warning.custodian).filter(is_new).collect();
            if !culprits.is_empty() {
                attempts.push_front(without.iter().copied().chain(culprits).collect());
            } else if source == CombineError::Masked {
                // False values of a mask show only that one of the answers is false.
                let suspects: BTreeSet<NodeId> =
                    answer.partials.iter().map(|from| from.custodian).filter(is_new).collect();
                attempts.extend(suspects.into_iter().map(|suspect| [&without[..], &[suspect]].concat()));
            }
            known.extend(warnings);
            if attempts.is_empty() || tried > limits::COMMITTEE {
                return Err(QuorumError::Combine { source, warnings: known });
            }
        }
    }

    /// Opens a response at time `now`. `root` is the pin, if there is one.
    ///
    /// # Errors
    /// [`QuorumError`]; a response of another node may succeed.
    pub fn open(
        &self,
        answer: &QuorumReleased,
        root: Option<RootPin>,
        now: WallTime,
    ) -> Result<QuorumKey, QuorumError> {
        let asked = &self.signed;
        if answer.key != asked.key || asked.version.is_some_and(|version| version != answer.version) {
            return Err(QuorumError::Other { key: answer.key, version: answer.version });
        }
        let committees = decode_committees(&answer.committees)?;
        let found = RootPin::of(&committees);
        if let Some(expected) = root.filter(|expected| *expected != found) {
            return Err(QuorumError::RootChanged { expected, found });
        }
        let layers = stored_capsule(self.mesh, self.signed.tenant, answer, &committees)?;
        let terms: Vec<&str> = answer.hardware.iter().map(|term| term.name.as_str()).collect();
        let target = Target { layers: &layers, committees: committees.len(), terms: &terms };
        let Partials { partials, values, mut warnings } = self.open_partials(answer, &target, now)?;
        let parts: Vec<&SignedPartial> = partials.iter().map(|(_, partial)| partial).collect();
        let value = |term: usize| values.get(&term).map(|(_, value)| value);
        let (payload, invalid) = target.open(&committees, &parts, value);
        warnings.extend(invalid.into_iter().map(|(place, invalid)| warning(partials[place].0, invalid)));
        let mut payload = match payload {
            Ok(payload) => payload,
            Err(source) => return Err(QuorumError::Combine { source, warnings }),
        };
        let payload = SecretBytes::from_vec(std::mem::take(&mut *payload));
        let key = DataKey::new(&payload).ok_or(QuorumError::NotAKey { got: payload.len() })?;
        let audits = partials.iter().map(|(from, _)| from.audit).chain(values.values().map(|(audit, _)| *audit));
        let audits = audits.collect();
        Ok(QuorumKey { key, version: answer.version, root: found, audits, warnings })
    }

    fn open_partials<'a>(
        &self,
        answer: &'a QuorumReleased,
        target: &Target<'_>,
        now: WallTime,
    ) -> Result<Partials<'a>, QuorumError> {
        let most = limits::COMMITTEE * limits::COMMITTEES + limits::HARDWARE_TERMS;
        if answer.partials.len() > most {
            let what = format!("{} partials, but at most {most} are possible", answer.partials.len());
            return Err(QuorumError::Malformed { part: "partials", what });
        }
        let request = Request {
            purpose: PartialPurpose::Release,
            tenant: self.signed.tenant,
            request: self.signed.request,
            subject: BlobHash::of(&answer.capsule),
            recipient: self.signed.recipient,
            root: answer.root,
        };
        let mut opened = Partials { partials: Vec::new(), values: BTreeMap::new(), warnings: Vec::new() };
        let parts: Vec<_> = self.recipient.with_prepared(|key| {
            let open = |from: &SealedPartial| match from.expires < now {
                true => Err(Fault::Expired.into()),
                false => target.part(&request, &key, &from.into()),
            };
            answer.partials.iter().map(open).collect()
        });
        for (from, part) in answer.partials.iter().zip(parts) {
            match part {
                Ok(Part::Partial(partial)) if partial.committee() != usize::from(from.committee) => {
                    let invalid = Invalid { fault: Fault::OtherCommittee, proof: target.proof(&partial) };
                    opened.warnings.push(warning(from, invalid));
                }
                Ok(Part::Partial(partial)) => opened.partials.push((from, partial)),
                Ok(Part::Value(term, value)) => drop(opened.values.insert(term, (from.audit, value))),
                Err(invalid) => opened.warnings.push(warning(from, invalid)),
            }
        }
        Ok(opened)
    }
}

fn warning(from: &SealedPartial, Invalid { fault, proof }: Invalid) -> Warning {
    Warning { custodian: from.custodian, audit: from.audit, fault, proof }
}

struct Partials<'a> {
    partials: Vec<(&'a SealedPartial, SignedPartial)>,
    /// The values of hardware terms by index, each with its audit record.
    values: BTreeMap<usize, (AuditRef, TermValue)>,
    warnings: Vec<Warning>,
}

/// Sends a node the proof that a custodian sent an invalid partial, so that the node publishes it.
///
/// # Errors
/// [`ClientError`]; [`keymesh_wire::error::Code::StatementInvalid`] if the proof is invalid.
pub fn accuse(session: &mut Session, accusation: &CustodianAccusation) -> Result<Accused, ClientError> {
    let asked = Accuse { tenant: session.tenant(), accusation: codec::encode(accusation) };
    session.post_json("/v1/accusations", &asked)
}

/// Returns the capsule of a response after verifying that it is for exactly the key and version that the response
/// names.
///
/// # Errors
/// [`QuorumError::Malformed`], [`QuorumError::Capsule`].
pub fn verified_capsule(
    mesh: MeshId,
    tenant: TenantId,
    answer: &QuorumReleased,
    committees: &[RootPublic<Ristretto>],
) -> Result<VerifiedCapsule<Ristretto>, QuorumError> {
    stored_capsule(mesh, tenant, answer, committees).map(|layers| layers.capsule)
}

/// Like [`verified_capsule`], with the capsule's hardware terms and mask.
fn stored_capsule(
    mesh: MeshId,
    tenant: TenantId,
    answer: &QuorumReleased,
    committees: &[RootPublic<Ristretto>],
) -> Result<Layers, QuorumError> {
    let (root, keyring) = (answer.root, answer.keyring);
    let label = |purpose| CapsuleLabel { suite: Suite::V1, mesh, tenant, root, keyring, purpose }.bytes();
    let labels = CapsulePurpose::of_version(answer.key, answer.version).map(label);
    let malformed = |part| move |error: DecodeError| QuorumError::Malformed { part, what: error.to_string() };
    let terms: Result<Vec<TermKey>, DecodeError> =
        answer.hardware.iter().map(|term| TermKey::from_bytes(&term.key)).collect();
    let terms = terms.map_err(malformed("hardware terms"))?;
    let capsule = StoredCapsule::from_bytes(&answer.capsule, !terms.is_empty()).map_err(malformed("capsule"))?;
    Ok(capsule.verify_layers(&labels, answer.envelope.as_ref().map(BlobHash::as_bytes), committees, &terms)?)
}

/// Decodes the public sides of a root's committees, as sent by nodes.
///
/// # Errors
/// [`QuorumError::Malformed`] if one is not a consistent sharing, or if there are none or too many.
pub fn decode_committees(committees: &[Vec<u8>]) -> Result<Vec<RootPublic<Ristretto>>, QuorumError> {
    if committees.is_empty() || committees.len() > limits::COMMITTEES {
        let what = format!("{} committees, but 1 to {} are possible", committees.len(), limits::COMMITTEES);
        return Err(QuorumError::Malformed { part: "committees", what });
    }
    let decode = |bytes: &Vec<u8>| {
        RootPublic::from_bytes(bytes)
            .map_err(|error| QuorumError::Malformed { part: "committees", what: error.to_string() })
    };
    committees.iter().map(decode).collect()
}

/// Seals a version of a quorum key where it was generated, so that no node ever sees it. Returns the capsule's bytes
/// and their hash, which statements use as its name. The caller must have authenticated `committees` as those of the
/// root.
///
/// # Errors
/// [`CapsuleError`] for committees to which no capsule can be sealed.
pub fn seal_version(
    label: &CapsuleLabel,
    committees: &[RootPublic<Ristretto>],
    key: &DataKey,
    rng: &mut impl CryptoRng,
) -> Result<(Vec<u8>, BlobHash), CapsuleError> {
    let capsule = keymesh_custody::seal(&label.bytes(), committees, key.expose_secret(), rng)?.to_bytes();
    let hash = BlobHash::of(&capsule);
    Ok((capsule, hash))
}

#[cfg(test)]
#[path = "quorum_tests.rs"]
pub(crate) mod tests;
