//! The creation of a root: the custody crate's key generation, run between nodes.
//!
//! The first key generation needs every member of the committee. Members sign their messages and seal sub-shares to the
//! recipient's key, as signed in the tenant's document. A member that loses its progress (by a restart or a stall)
//! starts a higher attempt, and the others move to it. The attempt number is bound into the run, so messages of one
//! attempt cannot be used in another.
//!
//! A member attests the outcome of at most one attempt, ever, so that two attempts cannot both become the root. It does
//! so when every member has reported that its share is on disk (`Finished`), or when another member's attestation
//! matches the share that it holds. So after the first honest attestation, every honest member can follow. The shares
//! of all attempts are kept until the root is live.

use std::collections::BTreeMap;

use keymesh_custody::{Broadcast, Committee, Dkg, DkgMessage, Output, Ristretto, SubShare};
use keymesh_wire::body::{CommitteeSpec, RootAttestation};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{BlobHash, MeshId, NodeId, RootId, TenantId};
use keymesh_wire::sealing::{self, SealingPublic, SealingSecret};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{BootTime, Millis};
use rand_core::CryptoRng;

use crate::custody::message::{CeremonyContent, CeremonyMessage};
use crate::custody::slot::Slot;
use crate::warning::{Misconduct, Warning};

/// The longest interval at which a member repeats its messages until the ceremony is over. The first repetition comes
/// much sooner, because members drop messages that arrive before the last endorsement of the root.
const MAX_REPEAT_DELAY: Millis = Millis(500);
/// Delay before the first repetition. Each further delay is twice as long, up to [`MAX_REPEAT_DELAY`].
const FIRST_REPEAT_DELAY: Millis = Millis(30);
/// Time without completion after which a member starts a new attempt; doubled with each attempt.
const STALL: Millis = Millis(5_000);
/// Maximum number of attempts that a member skips to follow another one. Enough for years of stalls, but one message
/// cannot exhaust the attempt numbers.
const MAX_SKIPPED: u32 = 10_000;

/// The parameters of a ceremony.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CeremonyPlan {
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub root: RootId,
    /// The committee's index in the root.
    pub committee: u8,
    pub spec: CommitteeSpec,
    /// The members' sealing keys, in order, as signed in the tenant's document.
    pub sealing: Vec<SealingPublic>,
}

/// One member's part in generating the keys of one committee of a root.
pub struct Ceremony {
    plan: CeremonyPlan,
    me: NodeId,
    attempt: u32,
    run: Dkg<Ristretto>,
    sent: Vec<(Option<NodeId>, Vec<u8>)>,
    repeat_at: BootTime,
    pause: Millis,
    stall_at: BootTime,
    outcome: Option<RootAttestation>,
    finished: BTreeMap<NodeId, BlobHash>,
    attested: bool,
}

impl std::fmt::Debug for Ceremony {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { plan, attempt, attested, .. } = self;
        write!(f, "Ceremony({:?}, committee {}, attempt {attempt}, attested {attested})", plan.root, plan.committee)
    }
}

/// An action that a step of the ceremony requires.
#[derive(Debug)]
pub enum Outcome {
    /// Send the envelope of a [`CeremonyMessage`] to a member.
    Send(NodeId, Vec<u8>),
    /// Write this share to this slot before any later action in the list.
    Keep { slot: Slot, share: SecretBytes },
    /// Attest this outcome, because every member has its share on disk, unless this member has attested another
    /// attempt.
    Attest(RootAttestation),
    /// Show this warning to operators.
    Warn(Warning),
}

impl Ceremony {
    /// Starts an attempt. Returns None if `identity` is not a member or the committee is invalid.
    pub fn start(
        plan: CeremonyPlan,
        attempt: u32,
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Option<(Self, Vec<Outcome>)> {
        let me = identity.principal();
        let members = plan.spec.members.iter().map(|member| *member.as_bytes()).collect();
        let committee = Committee::new(members, plan.spec.threshold).ok()?;
        let index = committee.index_of(me.as_bytes())?;
        let (run, outputs) = Dkg::<Ristretto>::start(committee, index, &plan.context(attempt), rng).ok()?;
        let stall = Millis(STALL.0 << attempt.min(6));
        let mut ceremony = Self {
            plan,
            me,
            attempt,
            run,
            sent: Vec::new(),
            repeat_at: now.plus(FIRST_REPEAT_DELAY),
            pause: FIRST_REPEAT_DELAY,
            stall_at: now.plus(stall),
            outcome: None,
            finished: BTreeMap::new(),
            attested: false,
        };
        let outcomes = ceremony.carry_out(outputs, identity, rng);
        Some((ceremony, outcomes))
    }

    /// Handles a message whose signature is valid.
    pub fn receive(
        &mut self,
        message: &Verified<CeremonyMessage>,
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outcome> {
        // Ignore attempts of non-members and other tenants first, since repeated restarts would stall the others
        // indefinitely.
        let Some(index) = self.run.committee().index_of(message.member.as_bytes()) else { return Vec::new() };
        if message.tenant != self.plan.tenant || message.attempt > self.attempt.saturating_add(MAX_SKIPPED) {
            return Vec::new();
        }
        if self.attested && message.attempt != self.attempt {
            return Vec::new();
        }
        if message.attempt > self.attempt {
            let mut outcomes = self.restart(message.attempt, identity, now, rng);
            outcomes.extend(self.receive(message, identity, now, rng));
            return outcomes;
        }
        if message.attempt < self.attempt {
            // The sender is behind. Our messages of this attempt move it forward.
            return self.repeat_to(message.member);
        }
        let parsed = match &message.content {
            CeremonyContent::Broadcast(bytes) => {
                Broadcast::<Ristretto>::from_bytes(bytes).map(DkgMessage::Broadcast).ok()
            }
            CeremonyContent::SubShare { to, sealed } if *to == self.me => {
                let info = self.plan.sub_share_info(self.attempt, &message.member, &self.me);
                let secret: SealingSecret = identity.sealing();
                sealing::open_with(&secret, &info, &[], sealed)
                    .ok()
                    .and_then(|opened| SubShare::<Ristretto>::from_exposed(opened.expose_secret()).ok())
                    .map(DkgMessage::SubShare)
            }
            CeremonyContent::SubShare { .. } => return Vec::new(),
            CeremonyContent::Finished(transcript) => {
                self.finished.insert(message.member, *transcript);
                return self.try_attest();
            }
        };
        let Some(parsed) = parsed else {
            let text = format!("key generation of {}: {} sent an unreadable step", self.plan.root, message.member);
            return vec![Outcome::Warn(Warning::accusing(message.member, Misconduct::BadMessage, text))];
        };
        match self.run.handle(index, parsed) {
            Ok(outputs) => self.carry_out(outputs, identity, rng),
            Err(error) => vec![Outcome::Warn(format!("key generation of {}: {error}", self.plan.root).into())],
        }
    }

    /// Repeats messages that may have been lost, and starts a new attempt if the ceremony has stalled.
    pub fn tick(&mut self, identity: &Identity, now: BootTime, rng: &mut impl CryptoRng) -> Vec<Outcome> {
        if now >= self.stall_at && !self.attested {
            return self.restart(self.attempt.saturating_add(1), identity, now, rng);
        }
        if now < self.repeat_at {
            return Vec::new();
        }
        self.pause = Millis(2 * self.pause.0).min(MAX_REPEAT_DELAY);
        self.repeat_at = now.plus(self.pause);
        self.others().flat_map(|member| self.repeat_to(member)).collect()
    }

    /// Returns the tenant that owns the root.
    pub fn tenant(&self) -> TenantId {
        self.plan.tenant
    }

    /// Returns true if this member has attested the outcome, because every member has its share on disk.
    pub(crate) fn has_attested(&self) -> bool {
        self.attested
    }

    /// Returns the time at which [`Ceremony::tick`] has work to do.
    pub fn next_wake(&self) -> BootTime {
        if self.attested { self.repeat_at } else { self.repeat_at.min(self.stall_at) }
    }

    fn restart(&mut self, attempt: u32, identity: &Identity, now: BootTime, rng: &mut impl CryptoRng) -> Vec<Outcome> {
        match Self::start(self.plan.clone(), attempt, identity, now, rng) {
            Some((next, outcomes)) => {
                *self = next;
                outcomes
            }
            None => Vec::new(),
        }
    }

    fn slot(&self) -> Slot {
        Slot::Made { root: self.plan.root, committee: self.plan.committee, attempt: self.attempt }
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        self.plan.spec.members.clone().into_iter().filter({
            let me = self.me;
            move |member| *member != me
        })
    }

    fn repeat_to(&self, member: NodeId) -> Vec<Outcome> {
        let for_member = self.sent.iter().filter(|(to, _)| to.is_none_or(|to| to == member));
        for_member.map(|(_, envelope)| Outcome::Send(member, envelope.clone())).collect()
    }

    fn carry_out(
        &mut self,
        outputs: Vec<Output<Ristretto>>,
        identity: &Identity,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for output in outputs {
            match output {
                Output::ToAll(broadcast) => {
                    let envelope = self.envelope(CeremonyContent::Broadcast(broadcast.to_bytes()), identity);
                    outcomes.extend(self.others().map(|member| Outcome::Send(member, envelope.clone())));
                    self.sent.push((None, envelope));
                }
                Output::ToOne { to, sub_share } => {
                    let place = usize::from(to.get()) - 1;
                    let (Some(member), Some(key)) =
                        (self.plan.spec.members.get(place).copied(), self.plan.sealing.get(place))
                    else {
                        continue;
                    };
                    let info = self.plan.sub_share_info(self.attempt, &self.me, &member);
                    let sealed = sealing::seal_to(key, &info, &[], &sub_share.expose(), rng);
                    let envelope = self.envelope(CeremonyContent::SubShare { to: member, sealed }, identity);
                    outcomes.push(Outcome::Send(member, envelope.clone()));
                    self.sent.push((Some(member), envelope));
                }
                Output::Done(done) => {
                    let mut exposed = done.share.expose();
                    outcomes.push(Outcome::Keep { slot: self.slot(), share: SecretBytes::from_slice(&mut exposed) });
                    let transcript = BlobHash::from_bytes(done.transcript_hash);
                    self.outcome = Some(RootAttestation {
                        root: self.plan.root,
                        committee: self.plan.committee,
                        attempt: self.attempt,
                        epoch: 0,
                        transcript,
                        public: done.public.to_bytes(),
                    });
                    let envelope = self.envelope(CeremonyContent::Finished(transcript), identity);
                    outcomes.extend(self.others().map(|member| Outcome::Send(member, envelope.clone())));
                    self.sent.push((None, envelope));
                    outcomes.extend(self.try_attest());
                }
                Output::Aborted(abort) => {
                    let (root, attempt) = (self.plan.root, self.attempt);
                    let text = format!("key generation of {root} (attempt {attempt}) ended without a root: {abort}");
                    outcomes.push(Outcome::Warn(text.into()));
                }
            }
        }
        outcomes
    }

    /// Attests the outcome once every member has its share on disk.
    fn try_attest(&mut self) -> Vec<Outcome> {
        let Some(outcome) = self.outcome.as_ref().filter(|_| !self.attested) else { return Vec::new() };
        let others = self.finished.iter().filter(|(_, transcript)| **transcript != outcome.transcript);
        let warnings: Vec<_> = others
            .map(|(member, _)| {
                Outcome::Warn(
                    format!("key generation of {}: {member} reports another transcript", self.plan.root).into(),
                )
            })
            .collect();
        if !self.others().all(|member| self.finished.get(&member) == Some(&outcome.transcript)) {
            return warnings;
        }
        self.attested = true;
        vec![Outcome::Attest(outcome.clone())]
    }

    fn envelope(&self, content: CeremonyContent, identity: &Identity) -> Vec<u8> {
        let message = CeremonyMessage {
            suite: Suite::V1,
            tenant: self.plan.tenant,
            root: self.plan.root,
            committee: self.plan.committee,
            attempt: self.attempt,
            member: self.me,
            content,
        };
        Verified::sign(message, identity).bytes().to_vec()
    }
}

impl CeremonyPlan {
    fn context(&self, attempt: u32) -> Vec<u8> {
        codec::encode(&("keymesh root v1", self.mesh, self.tenant, self.root, self.committee, attempt))
    }

    fn sub_share_info(&self, attempt: u32, from: &NodeId, to: &NodeId) -> Vec<u8> {
        [b"keymesh sub-share v1".to_vec(), self.context(attempt), codec::encode(&(*from, *to))].concat()
    }
}

/// Ceremonies in progress, by root and committee.
pub(crate) type Ceremonies = BTreeMap<(RootId, u8), Ceremony>;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use keymesh_wire::secret::Secret32;
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    fn identity(number: u8) -> Identity {
        Identity::from_seed(Secret32::build(|out| out.fill(number)))
    }

    fn plan() -> CeremonyPlan {
        let members: Vec<Identity> = (1..=3).map(identity).collect();
        CeremonyPlan {
            mesh: MeshId::from_bytes([1; 32]),
            tenant: TenantId::from_bytes([2; 32]),
            root: RootId::from_bytes([3; 32]),
            committee: 0,
            spec: CommitteeSpec { members: members.iter().map(Identity::principal).collect(), threshold: 2, faults: 1 },
            sealing: members.iter().map(|member| member.sealing().public()).collect(),
        }
    }

    fn ceremony(rng: &mut ChaCha20Rng) -> Ceremony {
        Ceremony::start(plan(), 0, &identity(1), BootTime(0), rng).expect("a member").0
    }

    fn message(from: u8, tenant: u8, attempt: u32) -> Verified<CeremonyMessage> {
        let signer = identity(from);
        let message = CeremonyMessage {
            suite: Suite::V1,
            tenant: TenantId::from_bytes([tenant; 32]),
            root: RootId::from_bytes([3; 32]),
            committee: 0,
            attempt,
            member: signer.principal(),
            content: CeremonyContent::Finished(BlobHash::from_bytes([0; 32])),
        };
        Verified::sign(message, &signer)
    }

    #[test]
    fn only_members_of_the_committee_can_advance_the_attempt_and_only_up_to_a_limit() {
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let mut ceremony = ceremony(&mut rng);
        for (from, tenant, attempt) in [(9, 2, 1), (2, 7, 1), (2, 2, MAX_SKIPPED + 1), (2, 2, u32::MAX)] {
            let outcomes = ceremony.receive(&message(from, tenant, attempt), &identity(1), BootTime(1), &mut rng);
            assert!(outcomes.is_empty() && ceremony.attempt == 0, "{from} {tenant} {attempt}");
        }
        let outcomes = ceremony.receive(&message(2, 2, 1), &identity(1), BootTime(1), &mut rng);
        assert!(!outcomes.is_empty() && ceremony.attempt == 1);
        // A member that is behind gets our messages; a non-member gets nothing.
        assert!(!ceremony.receive(&message(2, 2, 0), &identity(1), BootTime(1), &mut rng).is_empty());
        assert!(ceremony.receive(&message(9, 2, 0), &identity(1), BootTime(1), &mut rng).is_empty());
    }
    /// Runs a key generation of three and delivers all messages, except those of the third member that `dropped` names.
    /// Returns true if the first member attested the root.
    fn is_attested(dropped: impl Fn(&CeremonyContent) -> bool) -> bool {
        let (plan, mut rng) = (plan(), ChaCha20Rng::seed_from_u64(9));
        let (mut queue, mut ceremonies) = (VecDeque::new(), Vec::new());
        for number in 1..=3 {
            let begun = Ceremony::start(plan.clone(), 0, &identity(number), BootTime(0), &mut rng);
            let (ceremony, outcomes) = begun.expect("a member");
            ceremonies.push((identity(number), ceremony));
            queue.extend(outcomes);
        }
        let mut attested = false;
        while let Some(outcome) = queue.pop_front() {
            let Outcome::Send(to, envelope) = outcome else { continue };
            let message = Verified::<CeremonyMessage>::from_bytes(&envelope).expect("signed");
            if message.member == plan.spec.members[2] && dropped(&message.content) {
                continue;
            }
            let place = plan.spec.members.iter().position(|member| *member == to).expect("a member");
            let (identity, ceremony) = &mut ceremonies[place];
            let outcomes = ceremony.receive(&message, identity, BootTime(1), &mut rng);
            attested |= place == 0 && outcomes.iter().any(|outcome| matches!(outcome, Outcome::Attest(_)));
            queue.extend(outcomes);
        }
        attested
    }

    #[test]
    fn a_root_is_attested_once_every_member_has_its_share() {
        assert!(is_attested(|_| false));
        assert!(!is_attested(|content| matches!(content, CeremonyContent::Finished(_))));
    }
}
