//! Share repair: restores a custodian's lost share of the current epoch, with the custody crate's repair run between
//! nodes.
//!
//! ```text
//! member  Ask ─▶ all others            Willing ─▶ member
//! member  Choose(helpers) ─▶ helpers   Commitment, a Delta sealed to each helper ─▶ member
//! member  Gather, all Commitments, the Deltas to it ─▶ each helper     Sigma sealed to the member ─▶ member
//! ```
//!
//! The member drives the repair without a command from an admin. A helper keeps nothing between its steps, because its
//! own summand comes back to it, sealed to itself. Every message is signed by its sender and bound to mesh, tenant,
//! root, committee, epoch, member, attempt and helpers, so messages of one repair cannot be used in another. Deltas and
//! sigmas are sealed to one node each, with a key made for this attempt ([`super::one_time`]).
//!
//! Guarantees: the member keeps a share only if it matches its index in the public half of the epoch. A helper whose
//! contribution is provably false is named, and left out while there are t others. Only the recipient of a delta can
//! see that it is false, so no other node can tell which of the two is dishonest, and both become the last choice for
//! later attempts. A member that asks several times in one attempt, or forwards different answers to different helpers,
//! learns only differences of fresh random numbers.
//!
//! Out of scope: who may be helped, and how often (`crate::replica`).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::epochs::repair::{Commitment, Kind, Repair, RepairError, Sigma};
use keymesh_custody::{KeyShare, Ristretto};
use keymesh_wire::body::EpochRef;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{NodeId, RequestId};
use keymesh_wire::sealing::{self, SealingSecret};
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{BootTime, Millis};
use minicbor::bytes::ByteVec;
use rand_core::CryptoRng;

use super::one_time::{LONGEST, RepairFrame, RepairKey, keys_for};
use super::target::{RepairTarget, sigma_info};
use crate::custody::message::{RepairContent, RepairMessage};
use crate::warning::{Misconduct, Warning};

/// Duration of the first attempt if helpers do not answer. Each further one lasts twice as long, up to [`LONGEST`].
const FIRST_ATTEMPT: Millis = Millis(500);
/// The minimum time that the member waits for all answers before it continues with enough of them. If a quarter of the
/// attempt is longer, it waits that long, so that fast but useless helpers do not keep out slow ones indefinitely.
const MIN_WAIT: Millis = Millis(150);

/// An action that a repair requires.
#[derive(Debug)]
pub enum Outcome {
    /// Send a step to a node.
    Send(NodeId, RepairFrame),
    /// Keep this share. The repair is over.
    Keep(KeyShare<Ristretto>),
    /// Show operators a warning about a node.
    Warn(NodeId, Warning),
}

/// The progress of an attempt.
enum Phase {
    /// Collects the custodians that offer help.
    Asking(BTreeSet<NodeId>),
    /// Collects the helpers' envelopes: the commitment and the deltas of each.
    Chosen { repair: Repair<Ristretto>, helpers: Vec<NodeId>, helps: BTreeMap<NodeId, Help> },
    /// Collects the summands of the share.
    Gathering {
        repair: Repair<Ristretto>,
        helpers: Vec<NodeId>,
        commitments: Vec<Commitment<Ristretto>>,
        sigmas: BTreeMap<NodeId, Sigma<Ristretto>>,
    },
    /// The attempt failed. The next one starts when its time is over.
    Resting,
}

struct Help {
    commitment: Commitment<Ristretto>,
    envelope: ByteVec,
    deltas: BTreeMap<NodeId, ByteVec>,
}

/// The member's part in the repair of its share.
pub(crate) struct RepairSession {
    target: RepairTarget,
    me: NodeId,
    attempt: RequestId,
    /// This node's key for the attempt.
    secret: SealingSecret,
    /// The signed keys of custodians that offered help.
    keys: BTreeMap<NodeId, ByteVec>,
    phase: Phase,
    pause: Millis,
    choose_at: BootTime,
    ends: BootTime,
    /// Helpers that provably sent false data.
    excluded: BTreeSet<NodeId>,
    /// The number of attempts in which a node did not answer, or was one of two that accuse each other.
    failures: BTreeMap<NodeId, u32>,
}

impl std::fmt::Debug for RepairSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { target, pause, excluded, .. } = self;
        write!(f, "RepairSession({:?}, pause {pause}, {} excluded)", target.sharing, excluded.len())
    }
}

impl RepairSession {
    /// Starts to request the share of the node with this identity.
    pub fn start(
        target: RepairTarget,
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> (Self, Vec<Outcome>) {
        let mut session = Self {
            target,
            me: identity.principal(),
            attempt: RequestId::from_bytes([0; 16]),
            secret: SealingSecret::random(rng),
            keys: BTreeMap::new(),
            phase: Phase::Resting,
            pause: FIRST_ATTEMPT,
            choose_at: now,
            ends: now,
            excluded: BTreeSet::new(),
            failures: BTreeMap::new(),
        };
        let outcomes = session.ask(identity, now, rng);
        (session, outcomes)
    }

    /// Returns true if a message belongs to the current attempt, and comes from another custodian.
    pub fn is_about(&self, message: &RepairMessage) -> bool {
        (message.attempt, message.member) == (self.attempt, self.me)
            && (message.tenant, message.sharing) == (self.target.tenant, self.target.sharing)
            && message.author != self.me
            && self.target.members.contains(&message.author)
    }

    /// Returns the time at which [`RepairSession::tick`] has work to do.
    pub fn next_wake(&self) -> BootTime {
        match &self.phase {
            Phase::Asking(willing) if self.candidates(willing).count() >= self.target.threshold() => {
                self.choose_at.min(self.ends)
            }
            Phase::Asking(_) | Phase::Chosen { .. } | Phase::Gathering { .. } | Phase::Resting => self.ends,
        }
    }

    /// Continues without the nodes that have not answered.
    pub fn tick(&mut self, identity: &Identity, now: BootTime, rng: &mut impl CryptoRng) -> Vec<Outcome> {
        if now >= self.ends {
            let silent: Vec<NodeId> = match &self.phase {
                Phase::Asking(_) | Phase::Resting => Vec::new(),
                Phase::Chosen { helpers, helps, .. } => {
                    helpers.iter().filter(|helper| !helps.contains_key(helper)).copied().collect()
                }
                Phase::Gathering { helpers, sigmas, .. } => {
                    helpers.iter().filter(|helper| !sigmas.contains_key(helper)).copied().collect()
                }
            };
            silent.into_iter().for_each(|helper| self.count_failure(helper));
            self.pause = Millis(2 * self.pause.0).min(LONGEST);
            return self.ask(identity, now, rng);
        }
        self.choose(identity, now, rng)
    }

    /// Handles a node's answer, starting with its own message, and the keys sent with it.
    pub fn receive(
        &mut self,
        messages: &[Verified<RepairMessage>],
        keys: &[ByteVec],
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outcome> {
        let Some(first) = messages.first() else { return Vec::new() };
        let from = first.author;
        if !messages.iter().all(|message| message.author == from && self.is_about(message)) {
            return Vec::new();
        }
        match &first.content {
            RepairContent::Willing => {
                let Phase::Asking(willing) = &mut self.phase else { return Vec::new() };
                let Some(key) = keys.first().filter(|_| keys_for(first, keys).contains_key(&from)) else {
                    return Vec::new();
                };
                self.keys.insert(from, key.clone());
                willing.insert(from);
                self.choose(identity, now, rng)
            }
            RepairContent::Commitment(bytes) => self.on_help(from, bytes, messages, identity, now, rng),
            RepairContent::Sigma(sealed) => self.on_sigma(from, sealed, identity, now, rng),
            RepairContent::Blame(whom) => self.on_blame(from, *whom),
            RepairContent::Ask | RepairContent::Choose(_) | RepairContent::Delta { .. } | RepairContent::Gather(_) => {
                Vec::new()
            }
        }
    }

    /// Starts an attempt.
    fn ask(&mut self, identity: &Identity, now: BootTime, rng: &mut impl CryptoRng) -> Vec<Outcome> {
        if !self.has_enough_others() {
            self.excluded.clear();
        }
        let mut attempt = [0; 16];
        rng.fill_bytes(&mut attempt);
        self.attempt = RequestId::from_bytes(attempt);
        self.secret = SealingSecret::random(rng);
        self.keys.clear();
        self.phase = Phase::Asking(BTreeSet::new());
        self.ends = now.plus(self.pause);
        self.choose_at = now.plus(MIN_WAIT.max(Millis(self.pause.0 / 4)));
        let message = self.target.envelope(self.me, self.attempt, RepairContent::Ask, identity);
        let keys = vec![RepairKey::sign(&message, &self.secret, identity)];
        let frame = RepairFrame { envelopes: vec![ByteVec::from(message.bytes().to_vec())], keys };
        self.others().map(|to| Outcome::Send(to, frame.clone())).collect()
    }

    /// Chooses helpers, once all others have offered help, or enough have and the waiting time is over.
    fn choose(&mut self, identity: &Identity, now: BootTime, rng: &mut impl CryptoRng) -> Vec<Outcome> {
        let Phase::Asking(willing) = &self.phase else { return Vec::new() };
        let is_patient = now < self.choose_at && self.others().any(|other| !willing.contains(&other));
        let mut candidates: Vec<_> = self
            .candidates(willing)
            .map(|node| (self.failures.get(&node).copied().unwrap_or(0), rng.next_u64(), node))
            .collect();
        let need = self.target.threshold();
        if is_patient || candidates.len() < need {
            return Vec::new();
        }
        candidates.sort_unstable();
        let mut helpers: Vec<NodeId> = candidates.into_iter().take(need).map(|(.., node)| node).collect();
        helpers.sort_unstable_by_key(|helper| self.target.index_of(helper));
        let Some(repair) = self.target.repair(&self.me, self.attempt, &helpers) else { return Vec::new() };
        let envelopes = vec![self.envelope(RepairContent::Choose(helpers.clone()), identity)];
        let keys = helpers.iter().filter_map(|helper| self.keys.get(helper)).cloned().collect();
        let frame = RepairFrame { envelopes, keys };
        let outcomes = helpers.iter().map(|to| Outcome::Send(*to, frame.clone())).collect();
        self.ends = now.plus(self.pause);
        self.phase = Phase::Chosen { repair, helpers, helps: BTreeMap::new() };
        outcomes
    }

    fn on_help(
        &mut self,
        from: NodeId,
        bytes: &[u8],
        messages: &[Verified<RepairMessage>],
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outcome> {
        let Phase::Chosen { repair, helpers, helps } = &mut self.phase else { return Vec::new() };
        if !helpers.contains(&from) || helps.contains_key(&from) {
            return Vec::new();
        }
        let index = self.target.index_of(&from);
        let commitment = Commitment::<Ristretto>::from_bytes(bytes).ok();
        // A commitment for another set of helpers is late, not false.
        if commitment.as_ref().is_some_and(|commitment| commitment.session() != repair.session()) {
            return Vec::new();
        }
        let sound = commitment.filter(|found| Some(found.from()) == index && repair.check(found).is_ok());
        let deltas: BTreeMap<NodeId, ByteVec> = messages[1..]
            .iter()
            .filter_map(|message| match &message.content {
                RepairContent::Delta { to, .. } => Some((*to, ByteVec::from(message.bytes().to_vec()))),
                _ => None,
            })
            .collect();
        let whole = helpers.iter().all(|helper| deltas.contains_key(helper));
        let Some(commitment) = sound.filter(|_| whole) else {
            return self.exclude(from, "a commitment to a share other than its own", identity, now, rng);
        };
        let envelope = ByteVec::from(messages[0].bytes().to_vec());
        helps.insert(from, Help { commitment, envelope, deltas });
        if helps.len() < helpers.len() {
            return Vec::new();
        }
        self.gather(identity, now)
    }

    /// Forwards the contributions of all helpers to each of them.
    fn gather(&mut self, identity: &Identity, now: BootTime) -> Vec<Outcome> {
        let Phase::Chosen { repair, helpers, mut helps } = std::mem::replace(&mut self.phase, Phase::Resting) else {
            return Vec::new();
        };
        let first = self.envelope(RepairContent::Gather(helpers.clone()), identity);
        let envelopes: Vec<ByteVec> = helps.values().map(|help| help.envelope.clone()).collect();
        let outcomes = helpers.iter().map(|to| {
            let deltas = helps.values_mut().filter_map(|help| help.deltas.remove(to));
            let all = std::iter::once(first.clone()).chain(envelopes.iter().cloned()).chain(deltas);
            Outcome::Send(*to, RepairFrame { envelopes: all.collect(), keys: Vec::new() })
        });
        let outcomes = outcomes.collect();
        let commitments = helps.into_values().map(|help| help.commitment).collect();
        self.ends = now.plus(self.pause);
        self.phase = Phase::Gathering { repair, helpers, commitments, sigmas: BTreeMap::new() };
        outcomes
    }

    fn on_sigma(
        &mut self,
        from: NodeId,
        sealed: &[u8],
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outcome> {
        let Phase::Gathering { repair, helpers, commitments, sigmas } = &mut self.phase else { return Vec::new() };
        if !helpers.contains(&from) || sigmas.contains_key(&from) {
            return Vec::new();
        }
        let info = sigma_info(repair.session(), &from, &self.me);
        let opened = sealing::open_with(&self.secret, &info, &[], sealed).ok();
        let sigma = opened.and_then(|opened| Sigma::<Ristretto>::from_exposed(opened.expose_secret()).ok());
        let index = self.target.index_of(&from);
        let sigma = sigma.filter(|sigma| Some(sigma.from()) == index && sigma.session() == repair.session());
        let Some(sigma) = sigma else {
            return self.exclude(from, "bytes that are not part of a share", identity, now, rng);
        };
        sigmas.insert(from, sigma);
        if sigmas.len() < helpers.len() {
            return Vec::new();
        }
        let sigmas: Vec<_> = std::mem::take(sigmas).into_values().collect();
        match repair.finish(commitments, &sigmas) {
            Ok(share) => {
                self.phase = Phase::Resting;
                vec![Outcome::Keep(share)]
            }
            Err(RepairError::Wrong { culprit, kind: Kind::Sigma }) => {
                let culprit = self.target.node_of(culprit).unwrap_or(from);
                self.exclude(culprit, "an invalid part of the share", identity, now, rng)
            }
            Err(error) => {
                self.phase = Phase::Resting;
                vec![Outcome::Warn(self.me, format!("{}: {error}", self.name()).into())]
            }
        }
    }

    /// Handles a helper's claim that another one sent it false data. One of the two is dishonest, but no other node can
    /// tell which.
    fn on_blame(&mut self, from: NodeId, whom: NodeId) -> Vec<Outcome> {
        let Phase::Gathering { helpers, .. } = &self.phase else { return Vec::new() };
        if !helpers.contains(&from) || !helpers.contains(&whom) {
            return Vec::new();
        }
        self.phase = Phase::Resting;
        self.count_failure(from);
        self.count_failure(whom);
        let what =
            format!("{from} rejects the contribution of {whom}; one of the two sends false data: {}", self.name());
        vec![Outcome::Warn(whom, what.into())]
    }

    /// Excludes a helper that provably sent false data. If there are enough others, starts a new attempt with them at
    /// once.
    fn exclude(
        &mut self,
        culprit: NodeId,
        what: &str,
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outcome> {
        self.phase = Phase::Resting;
        self.excluded.insert(culprit);
        let text = format!("{culprit} sent {what}: {}", self.name());
        let mut outcomes = vec![Outcome::Warn(culprit, Warning::accusing(culprit, Misconduct::FalseRepair, text))];
        if self.has_enough_others() {
            outcomes.extend(self.ask(identity, now, rng));
        }
        outcomes
    }

    fn count_failure(&mut self, helper: NodeId) {
        let count = self.failures.entry(helper).or_default();
        *count = count.saturating_add(1);
    }

    fn has_enough_others(&self) -> bool {
        self.others().filter(|other| !self.excluded.contains(other)).count() >= self.target.threshold()
    }

    fn candidates<'a>(&'a self, willing: &'a BTreeSet<NodeId>) -> impl Iterator<Item = NodeId> + 'a {
        willing.iter().filter(|node| !self.excluded.contains(node)).copied()
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.target.members.iter().filter(|member| **member != self.me).copied()
    }

    fn name(&self) -> String {
        let EpochRef { root, committee, epoch } = self.target.sharing;
        format!("repair of a share of epoch {epoch} of {root}, committee {}", committee + 1)
    }

    fn envelope(&self, content: RepairContent, identity: &Identity) -> ByteVec {
        ByteVec::from(self.target.envelope(self.me, self.attempt, content, identity).bytes().to_vec())
    }
}
