//! Agents: instances that present evidence, enrol, and request keys.
//!
//! Their evidence has the real format: identity documents signed like those of AWS. They were made once with a
//! throwaway key and are stored as test vectors in `vectors/`, because RSA keys cannot be drawn from the run's
//! generator. The tenant pins the certificate stored next to them, and custodians run the real verifier.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE64;
use keymesh_custody::hardware::StoredCapsule;
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_mesh::custody::message::{CustodyMessage, PartialReply, Verdict};
use keymesh_mesh::evidence::Evidence;
use keymesh_mesh::release::ReleaseRequest;
use keymesh_mesh::view::{Sharing, newest_sufficient};
use keymesh_opening::{Invalid, Part, Request, SignedPartial, Target};
use keymesh_wire::api::{QuorumReleased, SealedPartial};
use keymesh_wire::body::{CustodianAccusation, EvidenceKind, EvidenceRoot};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{
    BlobHash, KeyId, KeyringId, MeshId, NodeId, PrincipalId, RequestId, RootId, TenantId, VersionId,
};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, PartialPurpose};
use keymesh_wire::request::{EnrolmentRequest, QuorumRequest, Receipt};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::{Ticket, Voucher};
use keymesh_wire::time::{Millis, WallTime};
use rand_core::{CryptoRng, Rng};
use sha2::{Digest, Sha256};

use crate::node::EPOCH;
use crate::people::{Signer, nonce};
use crate::world::{Denied, Handle, Outcome, World};

/// The certificate that verifies the vectors.
const CERTIFICATE: &[u8] = include_bytes!("../vectors/certificate.der");

/// The instances for which there are vectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Instance {
    /// In zone `aws/eu-west-1a`.
    A1,
    /// Also in zone `aws/eu-west-1a`.
    A2,
    /// Also in zone `aws/eu-west-1a`.
    A3,
    /// In zone `aws/eu-west-1b`.
    B1,
}

impl Instance {
    pub const ALL: [Self; 4] = [Self::A1, Self::A2, Self::A3, Self::B1];

    /// Returns the identity document from its metadata service.
    pub fn document(self) -> &'static [u8] {
        match self {
            Self::A1 => include_bytes!("../vectors/a1.pkcs7"),
            Self::A2 => include_bytes!("../vectors/a2.pkcs7"),
            Self::A3 => include_bytes!("../vectors/a3.pkcs7"),
            Self::B1 => include_bytes!("../vectors/b1.pkcs7"),
        }
    }

    /// Returns the identity document after the instance was stopped and started again ten minutes later.
    pub(crate) fn restarted(self) -> &'static [u8] {
        match self {
            Self::A1 => include_bytes!("../vectors/a1-restarted.pkcs7"),
            Self::A2 => include_bytes!("../vectors/a2-restarted.pkcs7"),
            Self::A3 => include_bytes!("../vectors/a3-restarted.pkcs7"),
            Self::B1 => include_bytes!("../vectors/b1-restarted.pkcs7"),
        }
    }

    /// Returns its document with a different zone, so that the signature is invalid.
    ///
    /// # Panics
    /// Panics if the vector contains no zone.
    pub(crate) fn forged(self) -> Vec<u8> {
        let lines: Vec<u8> = self.document().iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let mut bytes = BASE64.decode(&lines).expect("vectors are base64");
        let zone = b"\"eu-west-1";
        let place = bytes.windows(zone.len()).position(|window| window == zone).expect("a zone") + zone.len();
        bytes[place] = if bytes[place] == b'a' { b'b' } else { b'a' };
        BASE64.encode(&bytes).into_bytes()
    }

    /// Returns the zone in which it was launched, as votes name it.
    pub fn zone(self) -> &'static str {
        match self {
            Self::A1 | Self::A2 | Self::A3 => "aws/eu-west-1a",
            Self::B1 => "aws/eu-west-1b",
        }
    }

    /// Returns its identity as stated in the evidence.
    pub fn name(self) -> String {
        let number = match self {
            Self::A1 => 1,
            Self::A2 => 2,
            Self::A3 => 3,
            Self::B1 => 4,
        };
        format!("aws:111122223333:i-{number:017}")
    }
}

/// Returns the hashes of all evidence that is genuine, that is, signed by the simulated provider.
pub fn genuine() -> impl Iterator<Item = BlobHash> {
    let documents = Instance::ALL.into_iter().flat_map(|instance| [instance.document(), instance.restarted()]);
    let evidence = documents.map(|document| Evidence::AwsIid { pkcs7: document.to_vec() });
    evidence.map(|evidence| BlobHash::from_bytes(Sha256::digest(codec::encode(&evidence)).into()))
}

/// Returns the certificate that a tenant pins to accept the vectors.
pub(crate) fn evidence_root() -> EvidenceRoot {
    EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate: CERTIFICATE.to_vec() }
}

/// An agent on an instance.
#[derive(Debug)]
pub struct Agent<I = Instance> {
    pub identity: Identity,
    /// The instance on which it runs.
    pub instance: I,
}

/// A blind release in progress at an agent.
#[derive(Debug)]
pub struct BlindRelease {
    pub(crate) tenant: TenantId,
    pub(crate) key: KeyId,
    pub(crate) request: RequestId,
    pub(crate) recipient: OneTimeKeys,
    /// The request that a node forwards.
    pub signed: Verified<QuorumRequest>,
    /// The proof of a fleet's member.
    pub(crate) proof: Option<Vec<u8>>,
}

/// An agent's findings about the custodians that responded.
#[derive(Debug, Default)]
pub struct Found {
    /// Custodians whose partials are invalid.
    pub culprits: Vec<NodeId>,
    /// Proofs against those that had signed their partials.
    pub proofs: Vec<CustodianAccusation>,
    /// Accusations of the other custodians, which prove nothing.
    pub others: Vec<(NodeId, CustodianAccusation)>,
}

/// Public facts from the view of the serving node, which it sends along with the partials.
#[derive(Debug, Clone)]
struct ReleaseFacts {
    mesh: MeshId,
    root: RootId,
    keyring: KeyringId,
    version: VersionId,
    envelope: Option<BlobHash>,
    hash: BlobHash,
    capsule: Vec<u8>,
    sharings: Vec<Vec<Sharing>>,
}

impl<I> Agent<I> {
    /// Creates an agent with a new key.
    pub fn new(instance: I, rng: &mut impl CryptoRng) -> Self {
        Self { identity: Identity::from_seed(Secret32::random(rng)), instance }
    }

    pub fn id(&self) -> PrincipalId {
        self.identity.principal()
    }

    /// Creates a request for a key of a leased keyring.
    pub fn release_request(&self, tenant: TenantId, key: KeyId, rng: &mut impl Rng) -> ReleaseRequest {
        ReleaseRequest {
            agent: self.id(),
            tenant,
            key,
            version: None,
            request: request_id(rng),
            trace: None,
            remembered: Default::default(),
            client: None,
        }
    }

    /// Creates a request to open a key of a quorum keyring, with a fresh one-time key.
    pub fn quorum_request(&self, tenant: TenantId, key: KeyId, at: u64, rng: &mut impl CryptoRng) -> BlindRelease {
        self.asks_with(tenant, key, Receipt::default(), at, rng)
    }

    /// Like [`Agent::quorum_request`], for a volume with this receipt in its header.
    pub(crate) fn asks_with(
        &self,
        tenant: TenantId,
        key: KeyId,
        receipt: Receipt,
        at: u64,
        rng: &mut impl CryptoRng,
    ) -> BlindRelease {
        self.asks_for(tenant, (key, None), receipt, at, rng)
    }

    /// Like [`Agent::asks_with`], for a certain version instead of the newest one.
    pub(crate) fn asks_for(
        &self,
        tenant: TenantId,
        (key, version): (KeyId, Option<VersionId>),
        receipt: Receipt,
        at: u64,
        rng: &mut impl CryptoRng,
    ) -> BlindRelease {
        let recipient = OneTimeKeys::hybrid(rng);
        let request = recipient.request();
        let signed = Verified::sign(
            QuorumRequest {
                suite: recipient.suite(),
                tenant,
                request,
                agent: self.id(),
                issued: WallTime(EPOCH + at),
                key,
                version,
                recipient: recipient.recipient(),
                receipt,
            },
            &self.identity,
        );
        BlindRelease { tenant, key, request, recipient, signed, proof: None }
    }
}

pub(crate) fn request_id(rng: &mut impl Rng) -> RequestId {
    let mut bytes = [0; 16];
    rng.fill_bytes(&mut bytes);
    RequestId::from_bytes(bytes)
}

impl World {
    /// Returns the nodes that may have shares of the root that protects a key, according to a node: the members of all
    /// sharings in use.
    pub(crate) fn guardians(&self, node: usize, tenant: TenantId, key: &KeyId) -> Vec<NodeId> {
        let state = self.tenant(node, tenant);
        let root = state.and_then(|state| {
            let key = state.keys.get(key)?;
            let newest = key.newest()?.wrapped.sealed_to(key.keyring);
            state.roots.get(&state.keyrings.get(&key.keyring)?.root_of(&newest)?)
        });
        let parts = root.into_iter().flat_map(|root| &root.committees);
        let members = parts.flat_map(|part| part.sharings()).flat_map(|(_, spec, _)| &spec.members);
        members.copied().collect::<BTreeSet<NodeId>>().into_iter().collect()
    }

    /// Signs a ticket of `launcher` for an agent's key or for a one-time key, whose holder can then pass the ticket on
    /// to any agent's key.
    pub fn ticket(
        &mut self,
        tenant: TenantId,
        agent: PrincipalId,
        instance: Instance,
        launcher: &Signer,
    ) -> Verified<Ticket> {
        self.plant_identity("a launcher's", &launcher.identity);
        let issued = WallTime(EPOCH + self.at());
        let ticket = Ticket {
            suite: Suite::V1,
            tenant,
            launcher: launcher.identity.principal(),
            nonce: nonce(&mut self.rng),
            instance: Some(instance.name()),
            agent: Some(agent),
            issued,
            expires: issued.plus(Millis::seconds(86_400)),
            tpm: None,
            keyring: None,
        };
        Verified::sign(ticket, &launcher.identity)
    }

    /// Enrols an agent through a node with a ticket of `launcher`. The outcome contains the custodians' verdicts and the
    /// node's answer.
    pub fn enrol(&mut self, node: usize, tenant: TenantId, agent: &Agent, launcher: &Signer) -> Handle {
        let ticket = self.ticket(tenant, agent.id(), agent.instance, launcher);
        self.enrol_with(node, tenant, agent, &ticket, None)
    }

    /// Enrols an agent through a node with a ticket. If the ticket names a one-time key, that key vouches for the
    /// agent's key.
    pub(crate) fn enrol_with(
        &mut self,
        node: usize,
        tenant: TenantId,
        agent: &Agent,
        ticket: &Verified<Ticket>,
        bearer: Option<&Identity>,
    ) -> Handle {
        self.enrol_showing(node, tenant, agent, ticket, bearer, agent.instance.document().to_vec())
    }

    /// Like [`World::enrol_with`], with any identity document.
    pub(crate) fn enrol_showing(
        &mut self,
        node: usize,
        tenant: TenantId,
        agent: &Agent,
        ticket: &Verified<Ticket>,
        bearer: Option<&Identity>,
        pkcs7: Vec<u8>,
    ) -> Handle {
        self.plant_identity("an agent's", &agent.identity);
        let issued = WallTime(EPOCH + self.at());
        let request = request_id(&mut self.rng);
        let evidence = Evidence::AwsIid { pkcs7 };
        let voucher = bearer.map(|bearer| {
            let (ticket, agent) = (ticket.nonce, agent.id());
            let voucher = Voucher { suite: Suite::V1, bearer: bearer.principal(), tenant, ticket, agent };
            Verified::sign(voucher, bearer).bytes().to_vec()
        });
        let asked = EnrolmentRequest {
            suite: Suite::V1,
            tenant,
            request,
            agent: agent.id(),
            issued,
            evidence: codec::encode(&evidence),
            ticket: ticket.bytes().to_vec(),
            voucher,
            fleet: None,
        };
        self.collect_votes(node, &Verified::sign(asked, &agent.identity))
    }

    /// Like [`World::enrol`], but retries until every running honest node knows the agent. Returns false if that takes
    /// more than 20 seconds.
    pub fn enrol_now(&mut self, node: usize, tenant: TenantId, agent: &Agent, launcher: &Signer) -> bool {
        for _ in 0..20 {
            self.enrol(node, tenant, agent, launcher);
            let bound = |world: &Self| {
                world.honest().all(|node| {
                    world.node(node).running.is_none()
                        || world
                            .node(node)
                            .view()
                            .and_then(|view| view.tenant(&tenant))
                            .is_some_and(|tenant| tenant.agents.contains_key(&agent.id()))
                })
            };
            if self.run_until(1_000, bound) {
                return true;
            }
        }
        false
    }

    /// Requests a key of a leased keyring from a node and waits for the reply.
    pub fn release_now(
        &mut self,
        node: usize,
        tenant: TenantId,
        agent: &Agent,
        key: KeyId,
    ) -> Result<SecretBytes, Denied> {
        let request = agent.release_request(tenant, key, &mut self.rng);
        let handle = self.release(node, request);
        self.run_until(5_000, |world| world.outcome(handle).is_some());
        match self.outcomes.remove(&handle) {
            Some(Outcome::Released(result)) => result,
            Some(Outcome::Submitted(_) | Outcome::Gathered(_)) | None => Err(Denied::Down),
        }
    }

    /// Lets a node forward an agent's request to all custodians, to learn what each of them decides. Agents use
    /// [`World::request_blind_release`].
    pub fn ask(&mut self, node: usize, question: &BlindRelease) -> Handle {
        self.plant_question(question);
        let custodians = self.guardians(node, question.tenant, &question.key);
        self.forward(node, question.request, &custodians, &question.message())
    }

    pub(crate) fn plant_question(&mut self, question: &BlindRelease) {
        question.recipient.danger_secrets().for_each(|secret| self.plant_as("a one-time secret", secret));
    }

    fn facts(&self, node: usize, question: &BlindRelease) -> Option<ReleaseFacts> {
        let view = self.node(node).view()?;
        let tenant = view.tenant(&question.tenant)?;
        let key = tenant.tenant().keys.get(&question.key)?;
        let version = &key.versions.last()?.wrapped;
        let root = tenant.tenant().keyrings.get(&key.keyring)?.root_of(&version.sealed_to(key.keyring))?;
        Some(ReleaseFacts {
            mesh: view.mesh,
            root,
            keyring: key.keyring,
            version: version.version,
            hash: version.ciphertext,
            envelope: version.envelope.map(|envelope| envelope.hash),
            capsule: tenant.blobs.get(&version.ciphertext)?.to_vec(),
            sharings: tenant.sharings.get(&root)?.clone(),
        })
    }

    /// Like [`World::opened`], without the culprits.
    ///
    /// # Errors
    /// Returns the reason why the capsule does not open.
    pub fn open(
        &self,
        node: usize,
        question: &BlindRelease,
        recipient: Option<&SealingSecret>,
        handle: Handle,
        most: usize,
    ) -> Result<Vec<u8>, String> {
        self.opened(node, question, recipient, handle, most).0
    }

    /// Opens the custodians' responses with the agent's one-time key in `question`, or with `recipient` if an attacker
    /// tries. Uses at most `most` partials. Also returns the custodians whose partials are known to be invalid; if the
    /// first partials suffice, the others are not verified.
    pub fn opened(
        &self,
        node: usize,
        question: &BlindRelease,
        recipient: Option<&SealingSecret>,
        handle: Handle,
        most: usize,
    ) -> (Result<Vec<u8>, String>, Vec<NodeId>) {
        let mut found = Found::default();
        let Some(facts) = self.facts(node, question) else {
            return (Err("the node does not show the key".to_owned()), Vec::new());
        };
        let parts = self.gathered(handle).iter().filter_map(|(custodian, verdict)| match verdict {
            Verdict::Partial(part) => Some((*custodian, part.clone())),
            Verdict::No(_) | Verdict::Voted | Verdict::Counted(_) => None,
        });
        let opened = combined(&facts, question, recipient, parts, most, &mut found);
        (opened, found.culprits)
    }
}

impl BlindRelease {
    /// Returns the message that forwards the request with its hybrid key.
    pub(crate) fn message(&self) -> CustodyMessage {
        CustodyMessage::QuorumAsk(
            self.signed.bytes().to_vec(),
            self.recipient.hybrid_key().cloned(),
            self.proof.clone().map(Into::into),
        )
    }

    /// Opens a node's answer. Also returns the agent's findings about the custodians.
    pub fn open(&self, mesh: MeshId, answer: &QuorumReleased) -> (Result<Vec<u8>, String>, Found) {
        let mut found = Found::default();
        let opened = ReleaseFacts::of(mesh, answer).and_then(|facts| {
            let parts = answer.partials.iter().map(|partial| {
                let SealedPartial { custodian, committee, epoch, expires, sealed, audit } = partial.clone();
                let audit = audit.sequence;
                (custodian, PartialReply { committee, epoch, expires, sealed, audit, prerequisites: None })
            });
            combined(&facts, self, None, parts, usize::MAX, &mut found)
        });
        (opened, found)
    }
}

impl ReleaseFacts {
    /// Reads the facts in a node's answer.
    fn of(mesh: MeshId, answer: &QuorumReleased) -> Result<Self, String> {
        let sharing = |(place, public): (u8, &Vec<u8>)| -> Result<Vec<Sharing>, String> {
            let public = RootPublic::from_bytes(public).map_err(|error| error.to_string())?;
            let part = answer.partials.iter().find(|partial| partial.committee == place);
            let epoch = part.ok_or("no partial of a committee")?.epoch;
            Ok(vec![Sharing { epoch, members: Vec::new(), public }])
        };
        Ok(Self {
            mesh,
            root: answer.root,
            keyring: answer.keyring,
            version: answer.version,
            hash: BlobHash::from_bytes(Sha256::digest(&answer.capsule).into()),
            envelope: answer.envelope,
            capsule: answer.capsule.clone(),
            sharings: (0..).zip(&answer.committees).map(sharing).collect::<Result<_, _>>()?,
        })
    }
}

/// Combines at most `most` partials with the agent's one-time key in `question`, or with `recipient` if an attacker
/// tries.
fn combined(
    facts: &ReleaseFacts,
    question: &BlindRelease,
    recipient: Option<&SealingSecret>,
    all: impl Iterator<Item = (NodeId, PartialReply)>,
    most: usize,
    found: &mut Found,
) -> Result<Vec<u8>, String> {
    let (mesh, tenant, root, keyring) = (facts.mesh, question.tenant, facts.root, facts.keyring);
    let label = |purpose| CapsuleLabel { suite: Suite::V1, mesh, tenant, root, keyring, purpose }.bytes();
    let labels = CapsulePurpose::of_version(question.key, facts.version).map(label);
    let capsule = StoredCapsule::from_bytes(&facts.capsule, false).map_err(|error| error.to_string())?;
    let current = facts.sharings.iter().filter_map(|committee| committee.last());
    let current: Vec<RootPublic<Ristretto>> = current.map(|sharing| sharing.public.clone()).collect();
    let layers = capsule.verify_layers(&labels, facts.envelope.as_ref().map(BlobHash::as_bytes), &current, &[]);
    let layers = layers.map_err(|error| error.to_string())?;
    let target = Target { layers: &layers, committees: facts.sharings.len(), terms: &[] };
    let request = Request {
        purpose: PartialPurpose::Release,
        tenant: question.tenant,
        request: question.request,
        subject: facts.hash,
        recipient: question.recipient.recipient(),
        root: facts.root,
    };
    let mut parts: BTreeMap<(NodeId, u8, u32), SignedPartial> = BTreeMap::new();
    for (custodian, part) in all {
        let answer = part.from_custodian(custodian);
        let opened = match recipient {
            Some(other) => target.part(&request, other, &answer),
            None => target.part(&request, &question.recipient, &answer),
        };
        match opened {
            Ok(Part::Partial(partial)) if parts.len() < most => {
                parts.insert((custodian, part.committee, part.epoch), partial);
            }
            Ok(Part::Partial(_) | Part::Value(..)) => {}
            // With another key than the agent's, a failure says nothing about the custodian.
            Err(_) if recipient.is_some() => {}
            Err(invalid) => {
                found.culprits.push(custodian);
                found.proofs.extend(invalid.proof.map(|proof| *proof));
            }
        }
    }
    // Partials of different epochs cannot be combined. For each committee, use the newest epoch with enough of
    // them, or else the current one.
    let have = |committee: u8, epoch: u32| parts.keys().filter(|(_, of, at)| (*of, *at) == (committee, epoch)).count();
    let chosen = newest_sufficient(&facts.sharings, have);
    let chosen = chosen.unwrap_or_else(|| facts.sharings.iter().filter_map(|committee| committee.last()).collect());
    let publics: Vec<RootPublic<Ristretto>> = chosen.iter().map(|sharing| sharing.public.clone()).collect();
    parts.retain(|(_, committee, epoch), _| {
        chosen.get(usize::from(*committee)).is_some_and(|sharing| sharing.epoch == *epoch)
    });
    let used: Vec<&SignedPartial> = parts.values().collect();
    let (opened, invalid) = target.open(&publics, &used, |_| None);
    let mut invalid: BTreeMap<usize, Invalid> = invalid.into_iter().collect();
    for (place, ((custodian, ..), partial)) in parts.iter().enumerate() {
        match invalid.remove(&place) {
            Some(invalid) => {
                found.culprits.push(*custodian);
                found.proofs.extend(invalid.proof.map(|proof| *proof));
            }
            None => found.others.extend(target.proof(partial).map(|proof| (*custodian, *proof))),
        }
    }
    opened.map(|payload| payload.to_vec()).map_err(|error| error.to_string())
}
