//! Byzantine nodes: they run the real core with genuine keys, but their traffic is manipulated (I2, I3, I5, I6).
//!
//! The [`Attack`]s of a Byzantine node change what it receives, sends and signs. It has the power of a machine that an
//! attacker controls: its own identity, shares and leases, and everything that others sent to it, but no keys of
//! others. All its draws come from its own generator. Attacks are bounded, so that runs end.
//!
//! With at most f Byzantine members in a committee, honest nodes must agree, keep what they acknowledged, respond while
//! n minus the Byzantine members is at least t, release nothing on the claims of a Byzantine node alone, and name the
//! ones that they catch. Honest nodes never accuse each other.
//!
//! [`Attack::KeepsLeases`] stays within the documented limits of a compromised lessee, which can continue to use what
//! it leased. The checks apply to honest nodes only.
//!
//! Dishonest users are in [`people`]: a single admin below the endorsement threshold, the operators of the mesh, and
//! people who have lost their rights.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::gossip::{Comparison, Message};
use keymesh_mesh::repair::RepairFrame;
use keymesh_mesh::replica::{Channel, Replica};
use keymesh_mesh::view::Lease;
use keymesh_wire::body::{Body, CustodianAccusation, EpochRef, GenerationRef};
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, RequestId, RootId, StatementId, TenantId};
use keymesh_wire::sealing::SealingPublic;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, Now, WallTime};
use minicbor::bytes::ByteVec;
use rand_chacha::ChaCha20Rng;

use crate::draw;

mod accusations;
mod acts;
mod blocks;
mod epochs;
mod gossip;
mod key_generation;
mod partials;
pub mod people;
mod repair;
mod rivals;

/// A way in which a Byzantine node misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Attack {
    /// Sends different votes, attestations of generations and edits to each half of its peers.
    Equivocates,
    /// Announces statements and ciphertexts, but never sends any.
    Withholds,
    /// Omits about half of the statements and ciphertexts that it should send.
    ServesHalf,
    /// Resends old frames of any node: requests, partials, key generation messages, statements.
    Replays,
    /// Sends garbage, unknown ids, and openings of sessions that it does not continue.
    Floods,
    /// Pushes statements whose parents it withholds.
    Orphans,
    /// Signs statements reserved for admins or operators, such as its own role or placement, policies and removals.
    GrantsItself,
    /// Votes for enrolments that were never requested, and for other keys of enrolled instances.
    ForgesVotes,
    /// Alters the enrolment and release requests that it forwards for agents, and what it relays.
    AltersRequests,
    /// Does not respond to custody requests.
    IsMute,
    RefusesAll,
    /// Contributes partials made with a share other than its own.
    FalsePartials,
    /// Contributes partials of another capsule than requested.
    ForeignPartials,
    /// Contributes partials that name another epoch.
    OtherEpochs,
    /// Contributes partials under the index of another member.
    BorrowsIndexes,
    /// Contributes sealed bytes that do not open or contain no partial.
    GarbledPartials,
    /// Contributes partials of earlier requests.
    OldPartials,
    /// Sends different members of a key generation commitments to different polynomials.
    TwoFacedInKeyGeneration,
    /// Sends an invalid proof for its commitment in a key generation.
    FalseProofs,
    /// Deals sub-shares that do not match its commitment.
    FalseSubShares,
    /// Echoes round-1 messages that differ from the received ones.
    FalseEchoes,
    /// Sends nothing in key generations.
    SilentInKeyGeneration,
    /// Reports false transcripts of key generations and attests outcomes that never existed.
    FalseTranscripts,
    /// Keeps requesting new attempts at a key generation.
    RushesAttempts,
    /// Signs with the genesis as the only parent and last year's time.
    Backdates,
    /// Ignores revocations and does not forward them, but claims to hold them.
    HidesRevocations,
    /// Claims to hold statements that are not denials or do not exist.
    FalseWitness,
    /// Accuses valid generations, attests generations that it never opened, and accuses custodians of valid partials.
    FalseAccusations,
    /// Keeps the secrets of its leases and uses them after the leases end.
    KeepsLeases,
    /// Reports false digests of its statements or state.
    FalseDigests,
    /// Responds to reconciliations with invented ranges and differences.
    FalseRanges,
    /// Deals shares of another secret to one recipient or all of them, or deals twice with different shares.
    FalseDeals,
    /// Complains about valid deals.
    FalseComplaints,
    /// Sends different votes on an epoch to each half of its peers.
    TwoFacedInEpochs,
    /// Votes for arbitrary transcripts in arbitrary ballots, proposes invalid ones, and reports to be ready for all.
    FalseVotes,
    /// Publishes nothing about new epochs.
    SilentInEpochs,
    /// Claims to hold shares that it does not have, and to have erased those that it has.
    FalseHolds,
    /// Offers the one-time key of another node as its own.
    ForeignEpochKeys,
    /// Prepares every transcript, commits to none, and proposes another one as soon as a member is bound.
    RivalProposals,
    /// Commits to a share other than its own when it helps in a repair.
    FalseRepairCommitments,
    /// Sends other helpers of a repair values that do not match its commitment.
    FalseDeltas,
    /// Sends the member that repairs its share a value that does not match.
    FalseSigmas,
    /// Agrees to help in a repair and then sends nothing.
    SilentInRepair,
    /// Accuses honest helpers in repairs.
    FalseBlame,
    /// Leads with blocks that leave out the changes and restrictions that wait for one.
    OmitsFromBlocks,
    /// Leads with blocks that have the time of the last one.
    FreezesTime,
    /// Proposes blocks and votes for them long before they can be due.
    VotesAhead,
    /// Keeps proposing blocks for which there is no reason.
    EmptyBlocks,
}

impl Attack {
    pub const ALL: [Self; 48] = [
        Self::Equivocates,
        Self::Withholds,
        Self::ServesHalf,
        Self::Replays,
        Self::Floods,
        Self::Orphans,
        Self::GrantsItself,
        Self::ForgesVotes,
        Self::AltersRequests,
        Self::IsMute,
        Self::RefusesAll,
        Self::FalsePartials,
        Self::ForeignPartials,
        Self::OtherEpochs,
        Self::BorrowsIndexes,
        Self::GarbledPartials,
        Self::OldPartials,
        Self::TwoFacedInKeyGeneration,
        Self::FalseProofs,
        Self::FalseSubShares,
        Self::FalseEchoes,
        Self::SilentInKeyGeneration,
        Self::FalseTranscripts,
        Self::RushesAttempts,
        Self::Backdates,
        Self::HidesRevocations,
        Self::FalseWitness,
        Self::FalseAccusations,
        Self::KeepsLeases,
        Self::FalseDigests,
        Self::FalseRanges,
        Self::FalseDeals,
        Self::FalseComplaints,
        Self::TwoFacedInEpochs,
        Self::FalseVotes,
        Self::SilentInEpochs,
        Self::FalseHolds,
        Self::ForeignEpochKeys,
        Self::RivalProposals,
        Self::FalseRepairCommitments,
        Self::FalseDeltas,
        Self::FalseSigmas,
        Self::SilentInRepair,
        Self::FalseBlame,
        Self::OmitsFromBlocks,
        Self::FreezesTime,
        Self::VotesAhead,
        Self::EmptyBlocks,
    ];

    /// Attacks on blocks.
    pub const IN_BLOCKS: [Self; 4] = [Self::OmitsFromBlocks, Self::FreezesTime, Self::VotesAhead, Self::EmptyBlocks];

    /// Attacks on new epochs.
    pub(crate) const IN_EPOCHS: [Self; 8] = [
        Self::FalseDeals,
        Self::FalseComplaints,
        Self::TwoFacedInEpochs,
        Self::FalseVotes,
        Self::SilentInEpochs,
        Self::FalseHolds,
        Self::ForeignEpochKeys,
        Self::RivalProposals,
    ];

    /// Attacks on repairs.
    pub(crate) const IN_REPAIRS: [Self; 5] =
        [Self::FalseRepairCommitments, Self::FalseDeltas, Self::FalseSigmas, Self::SilentInRepair, Self::FalseBlame];

    /// Draws attacks: one to four of any kind, and usually one more on new epochs and on blocks. A node that publishes
    /// contradicting statements soon counts as cloned and is ignored, so some nodes only attack repairs, in all ways, and
    /// are honest otherwise.
    pub fn draw(rng: &mut impl rand_core::Rng) -> Vec<Self> {
        if draw::chance(rng, 400) {
            return Self::IN_REPAIRS.to_vec();
        }
        let many = draw::between(rng, 1, 4);
        let mut attacks: Vec<Self> = (0..many).map(|_| Self::ALL[draw::place(rng, Self::ALL.len())]).collect();
        if draw::chance(rng, 700) {
            attacks.push(Self::IN_EPOCHS[draw::place(rng, Self::IN_EPOCHS.len())]);
        }
        if draw::chance(rng, 400) {
            attacks.push(Self::IN_BLOCKS[draw::place(rng, Self::IN_BLOCKS.len())]);
        }
        attacks
    }
}

/// Maximum number of statements that a Byzantine node creates, because honest nodes store them permanently.
const MAX_STATEMENTS: usize = 40;
/// Maximum number of its messages about epochs.
const MAX_EPOCH_MESSAGES: usize = 60;
/// Pause between two actions while a new epoch is in progress, in milliseconds, because epochs are over soon.
const HASTE: (u64, u64) = (20, 120);
/// Maximum number of such short pauses.
const HASTES: usize = 1_500;
/// Number of old frames that a Byzantine node keeps.
const OLD: usize = 48;
/// Pause between two actions at other times, in milliseconds.
const PAUSE: (u64, u64) = (200, 1_500);

/// A frame with its recipient.
pub(crate) type Frame = (NodeId, Channel, Vec<u8>);

/// The information available to a Byzantine node.
pub(crate) struct Around<'a> {
    pub identity: &'a Identity,
    pub replica: &'a Replica,
    pub now: Now,
    pub linked: Vec<NodeId>,
}

#[derive(Debug)]
pub(crate) struct ByzantineNode {
    attacks: BTreeSet<Attack>,
    rng: ChaCha20Rng,
    /// The half of the peers to which each one belongs.
    halves: BTreeMap<NodeId, bool>,
    old: VecDeque<(Channel, Vec<u8>)>,
    statements: usize,
    epoch_messages: usize,
    hastes: usize,
    is_in_haste: bool,
    asked: BTreeMap<RequestId, partials::ReceivedRequest>,
    given: Vec<keymesh_mesh::custody::message::PartialReply>,
    solicited: BTreeMap<RequestId, accusations::Solicited>,
    /// Accusations that consist of genuine contributions of custodians.
    collected: Vec<CustodianAccusation>,
    decoys: BTreeMap<(RootId, u8, u32), Vec<u8>>,
    sessions: BTreeMap<(RootId, u8, u32), [u8; 32]>,
    repairs: BTreeMap<RequestId, repair::Helped>,
    /// Keys that nodes created for one attempt at a repair.
    one_time: BTreeMap<(RequestId, NodeId), SealingPublic>,
    denials: BTreeMap<StatementId, DocumentId>,
    /// For each statement, the contradicting one that some peers receive instead.
    altered: BTreeMap<StatementId, CheckedStatement>,
    /// For each proposed block, the statements that its peers receive instead.
    bad_blocks: BTreeMap<StatementId, Vec<CheckedStatement>>,
    /// Known transcripts of epochs.
    transcripts: BTreeSet<BlobHash>,
    /// Transcripts that it prepared in addition to its core, by ballot.
    stood_for: BTreeSet<(EpochRef, u32, BlobHash)>,
    /// Ballots for which it proposed a rival transcript.
    led: BTreeSet<(EpochRef, u32)>,
    pub(crate) hoard: BTreeMap<(TenantId, GenerationRef), Arc<Lease>>,
}

impl ByzantineNode {
    pub(crate) fn new(attacks: Vec<Attack>, rng: ChaCha20Rng) -> Self {
        Self {
            attacks: attacks.into_iter().collect(),
            rng,
            halves: BTreeMap::new(),
            old: VecDeque::new(),
            statements: 0,
            epoch_messages: 0,
            hastes: 0,
            is_in_haste: false,
            asked: BTreeMap::new(),
            given: Vec::new(),
            solicited: BTreeMap::new(),
            collected: Vec::new(),
            decoys: BTreeMap::new(),
            sessions: BTreeMap::new(),
            repairs: BTreeMap::new(),
            one_time: BTreeMap::new(),
            denials: BTreeMap::new(),
            altered: BTreeMap::new(),
            bad_blocks: BTreeMap::new(),
            transcripts: BTreeSet::new(),
            stood_for: BTreeSet::new(),
            led: BTreeSet::new(),
            hoard: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, attacks: Vec<Attack>) {
        self.attacks.extend(attacks);
    }

    fn does(&self, attack: Attack) -> bool {
        self.attacks.contains(&attack)
    }

    /// Returns the time until its next action, in milliseconds.
    pub(crate) fn pause(&mut self) -> u64 {
        let (least, most) = match std::mem::take(&mut self.is_in_haste) && self.hastes < HASTES {
            true => {
                self.hastes += 1;
                HASTE
            }
            false => PAUSE,
        };
        draw::between(&mut self.rng, least, most)
    }

    /// Assigns a peer to one of two halves. New peers alternate, so that both halves have members.
    fn half(&mut self, peer: &NodeId) -> bool {
        let next = self.halves.len().is_multiple_of(2);
        *self.halves.entry(*peer).or_insert(next)
    }

    fn random(&mut self, len: u64) -> Vec<u8> {
        let mut bytes = vec![0; len as usize];
        rand_core::Rng::fill_bytes(&mut self.rng, &mut bytes);
        bytes
    }

    fn random_id(&mut self) -> [u8; 32] {
        let mut id = [0; 32];
        rand_core::Rng::fill_bytes(&mut self.rng, &mut id);
        id
    }

    fn remember(&mut self, channel: Channel, frame: &[u8]) {
        if self.does(Attack::Replays) && draw::chance(&mut self.rng, 300) {
            if self.old.len() == OLD {
                self.old.pop_front();
            }
            self.old.push_back((channel, frame.to_vec()));
        }
    }

    /// Returns the frames that it sends instead of one of its core's frames.
    pub(crate) fn outbound(&mut self, around: &Around<'_>, to: NodeId, channel: Channel, frame: Vec<u8>) -> Vec<Frame> {
        self.remember(channel, &frame);
        let altered = match channel {
            Channel::Spread => match Message::from_frame(&frame) {
                Ok(Message::Push { document, statements, blobs }) => {
                    let statements = self.alter_blocks(around, statements);
                    let statements = self.alter_epoch_messages(around, &to, statements);
                    self.alter_gossip(Message::Push { document, statements, blobs }).map(|message| message.to_frame())
                }
                Ok(Message::Chunk { document, session, statements }) => {
                    let statements = self.alter_blocks(around, statements);
                    let statements = self.alter_epoch_messages(around, &to, statements);
                    self.alter_gossip(Message::Chunk { document, session, statements })
                        .map(|message| message.to_frame())
                }
                Ok(message) => self.alter_gossip(message).map(|message| message.to_frame()),
                Err(_) => Some(frame),
            },
            Channel::Custody => match CustodyMessage::from_frame(&frame) {
                Ok(message) => self.alter_custody(around, &to, message).map(|message| message.to_frame()),
                Err(_) => Some(frame),
            },
            Channel::Compare => match Comparison::from_frame(&frame) {
                Ok(comparison) => Some(self.alter_comparison(comparison).to_frame()),
                Err(_) => Some(frame),
            },
            Channel::Repair => match RepairFrame::from_bytes(&frame) {
                Ok(RepairFrame { envelopes, keys }) => {
                    self.alter_repair(around, envelopes).map(|envelopes| RepairFrame { envelopes, keys }.to_bytes())
                }
                Err(_) => Some(frame),
            },
            Channel::Relay | Channel::Ballots => {
                let mut frame = frame;
                if self.does(Attack::AltersRequests) {
                    self.alter(&mut frame);
                }
                Some(frame)
            }
        };
        altered.map(|frame| (to, channel, frame)).into_iter().collect()
    }

    fn alter_custody(&mut self, around: &Around<'_>, to: &NodeId, message: CustodyMessage) -> Option<CustodyMessage> {
        match message {
            CustodyMessage::Ceremony(envelope) => {
                self.alter_key_generation(around, to, envelope).map(CustodyMessage::Ceremony)
            }
            CustodyMessage::Answer(answer) => self.alter_answer(around, answer).map(CustodyMessage::Answer),
            CustodyMessage::EnrolAsk(mut envelope) if self.does(Attack::AltersRequests) => {
                self.alter(&mut envelope);
                Some(CustodyMessage::EnrolAsk(envelope))
            }
            CustodyMessage::QuorumAsk(mut envelope, key, quote) if self.does(Attack::AltersRequests) => {
                self.alter(&mut envelope);
                Some(CustodyMessage::QuorumAsk(envelope, key, quote))
            }
            // Names statements that do not exist, so that a restarted custodian waits for them.
            CustodyMessage::Tips(tenant, nonce, _) if self.does(Attack::AltersRequests) => {
                let invented = StatementId::from_bytes([draw::between(&mut self.rng, 0, 255) as u8; 32]);
                Some(CustodyMessage::Tips(tenant, nonce, vec![invented]))
            }
            CustodyMessage::Hello(_)
            | CustodyMessage::LeaseAsk(..)
            | CustodyMessage::EnrolAsk(_)
            | CustodyMessage::VersionAsk(..)
            | CustodyMessage::DiskAsk(..)
            | CustodyMessage::QuorumAsk(..)
            | CustodyMessage::TipsAsk(..)
            | CustodyMessage::ReceiptSeen(_)
            | CustodyMessage::Tips(..)
            | CustodyMessage::Copies(_)
            | CustodyMessage::Kept(_)
            | CustodyMessage::GatewayAsk(..)
            | CustodyMessage::SeedAsk(_)
            | CustodyMessage::SecretsAsk(..)
            | CustodyMessage::Secrets(..)
            | CustodyMessage::Repair(_)
            | CustodyMessage::CountAsk(_) => Some(message),
        }
    }

    fn alter(&mut self, bytes: &mut [u8]) {
        if !bytes.is_empty() {
            let place = draw::place(&mut self.rng, bytes.len());
            bytes[place] ^= 1 << draw::between(&mut self.rng, 0, 7);
        }
    }

    /// Returns true if its core receives a frame.
    pub(crate) fn inbound(&mut self, from: NodeId, channel: Channel, frame: &[u8]) -> bool {
        self.remember(channel, frame);
        match channel {
            Channel::Spread => !self.does(Attack::HidesRevocations) || !self.remember_denials(frame),
            Channel::Custody => match CustodyMessage::from_frame(frame) {
                Ok(CustodyMessage::Answer(answer)) if self.solicited.contains_key(&answer.request) => {
                    self.collect(&from, &answer);
                    false
                }
                Ok(message) => self.receive_custody(&message),
                Err(_) => true,
            },
            Channel::Compare | Channel::Relay | Channel::Ballots => true,
            Channel::Repair => {
                self.note_keys(frame);
                true
            }
        }
    }

    /// Signs a statement, unless it has already created too many.
    fn sign(
        &mut self,
        around: &Around<'_>,
        document: DocumentId,
        body: &Body,
        dated: Dated,
    ) -> Option<CheckedStatement> {
        let (created, limit) = match body {
            Body::Sharing(_) => (&mut self.epoch_messages, MAX_EPOCH_MESSAGES),
            _ => (&mut self.statements, MAX_STATEMENTS),
        };
        if *created >= limit {
            return None;
        }
        let held = around.replica.document(&document)?;
        let (parents, wall) = match dated {
            Dated::Now => (held.graph().parents_for_new(), around.now.wall),
            Dated::AfterGenesis => {
                let year = Millis::seconds(365 * 24 * 3600);
                (vec![StatementId::from(document)], WallTime(around.now.wall.0.saturating_sub(year.0)))
            }
        };
        let statement = CheckedStatement::sign(body, Some(document), parents, wall, around.identity).ok()?;
        *created += 1;
        Some(statement)
    }
}

/// The position and time of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dated {
    /// After all statements that it holds.
    Now,
    /// A year ago, with only the genesis as parent.
    AfterGenesis,
}

/// Creates a frame that pushes statements.
fn push(document: DocumentId, statements: &[&CheckedStatement]) -> Vec<u8> {
    let statements = statements.iter().map(|statement| ByteVec::from(statement.bytes().to_vec())).collect();
    Message::Push { document, statements, blobs: Vec::new() }.to_frame()
}

/// Returns true if a statement revokes or removes something.
fn is_denial(body: &Body) -> bool {
    matches!(
        body,
        Body::Revoke(_)
            | Body::RevokeGrant(_)
            | Body::RemoveNode(_)
            | Body::DisplaceNode(_)
            | Body::RemoveAdmin(_)
            | Body::SuspendAdmin(_)
            | Body::DistrustEvidence(_)
    )
}
