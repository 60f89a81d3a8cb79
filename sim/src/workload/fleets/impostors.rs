//! Requests and votes that must not make a member or a version. Each is valid except for one thing.

use keymesh_wire::body::{Body, EnrolmentVote, KeyVote, OwnKey, VoteTerm, WrappedVersion};
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::ids::{BlobHash, VersionId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::FLEETS;
use super::members::send;
use crate::agents::Agent;
use crate::cloud::Vm;
use crate::people::nonce;
use crate::workload::{FollowUp, PendingRequest, Run};

const FALSE_CAPSULE: &[u8] = b"the capsule of a false vote";

/// The reason why custodians must refuse an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// A node that forwarded the evidence presents it with its own key.
    Replayed,
    OtherAccount,
    OtherRole,
    OtherIssuer,
    /// The issuer's previous key signed the token. That is valid where the key is still listed.
    EarlierKey,
    OldToken,
    OldLaunch,
    /// The request is dated ahead, so that the votes would last longer.
    Postdated,
    /// Another program on a member's instance has its own key. That is valid if it is first.
    SecondKey,
    /// A member has the role of the other fleet, and applies there.
    OtherFleet,
}

impl Flaw {
    pub(super) const ALL: [Self; 10] = [
        Self::Replayed,
        Self::OtherAccount,
        Self::OtherRole,
        Self::OtherIssuer,
        Self::EarlierKey,
        Self::OldToken,
        Self::OldLaunch,
        Self::Postdated,
        Self::SecondKey,
        Self::OtherFleet,
    ];
}

impl Run {
    pub(super) fn pose_as(&mut self, node: usize, member: usize) {
        let flaw = Flaw::ALL[self.place(Flaw::ALL.len())];
        self.apply_with(node, member, flaw);
    }

    pub(super) fn apply_with(&mut self, node: usize, member: usize, flaw: Flaw) {
        let (real, own) = (self.fleets.members[member].agent.id(), self.fleets.members[member].agent.instance);
        let (stranger, now) = (Agent::new(self.new_vm(own.role), &mut self.world.rng), self.world.time());
        let (mut request, mut token) = match flaw {
            Flaw::Replayed => self.application(real, stranger.instance),
            // AWS signs the last start, so a restart opens the first hour again.
            Flaw::SecondKey => self.application(stranger.id(), Vm { launched: now, ..own }),
            Flaw::OtherFleet => self.application(real, Vm { role: FLEETS[usize::from(own.role == FLEETS[0])], ..own }),
            _ => self.application(stranger.id(), stranger.instance),
        };
        match flaw {
            Flaw::OtherAccount => token.vm.project = "other-prod",
            Flaw::OtherRole => token.vm.role = "guest",
            Flaw::OtherIssuer => token.is_foreign = true,
            Flaw::EarlierKey => token.key -= 1,
            Flaw::OldToken => token.issued = WallTime(now.0 - 13 * 60_000),
            Flaw::OldLaunch => token.vm.launched = WallTime(now.0 - 61 * 60_000),
            Flaw::Postdated => request.issued = now.plus(Millis::seconds(600)),
            Flaw::Replayed | Flaw::SecondKey | Flaw::OtherFleet => {}
        }
        self.world.describe_act(|| format!("{} applies at n{} despite {flaw:?}", token.vm.name(), node + 1));
        let agent = if flaw == Flaw::OtherFleet { &self.fleets.members[member].agent } else { &stranger };
        let handle = send(&mut self.world, node, agent, request, &token);
        self.wait(handle, PendingRequest::Member { node, member });
    }

    /// Lets a machine submit another one's capsule as its own, add a version to another one's key, or create a ninth key.
    pub(super) fn claim_key(&mut self, node: usize, member: usize) {
        let victim = self.place(self.fleets.members.len());
        match (self.place(3), self.fleets.members[victim].last_version.clone()) {
            (0, Some(seen)) => self.send_version(node, member, VersionRequest { key: self.own_key(member, 2), ..seen }),
            (1, _) => self.generate_version(node, member, self.own_key(victim, 1)),
            _ => {
                // The first number is possible from level 7 on.
                let number = [9, 65][member % 2];
                self.generate_version(node, member, self.own_key(member, number))
            }
        }
    }

    /// Lets all Byzantine nodes cast one vote without a request: to renew or end a machine, for another agent on it, or for a
    /// version of its key.
    pub(super) fn forge_votes(&mut self, node: usize, member: usize) {
        let Some(body) = self.forged_vote(node, member) else { return };
        let blobs = if matches!(body, Body::VoteKey(_)) { vec![FALSE_CAPSULE.to_vec()] } else { Vec::new() };
        for liar in self.scenario.byzantine.clone() {
            let (document, identity) = (self.document(), &self.world.node(liar).identity);
            let parents = self.world.heads(node, document);
            let signed = CheckedStatement::sign(&body, Some(document), parents, self.world.time(), identity);
            self.submit_statements(
                node,
                &[signed.expect("a small vote")],
                blobs.clone(),
                "a false vote",
                FollowUp::Nothing,
            );
        }
    }

    fn forged_vote(&mut self, node: usize, member: usize) -> Option<Body> {
        let (owner, now) = (self.owner(member), self.world.time());
        let (_, real) = self.facts_at(node)?.votes.get(&owner.instance)?.first()?.clone();
        let lasting = |until| Some(VoteTerm { until, admitted: None, promise: None });
        Some(match self.place(6) {
            0 => Body::VoteEnrolment(EnrolmentVote { term: None, ..real }),
            1 => Body::VoteEnrolment(EnrolmentVote { term: lasting(now.plus(Millis::seconds(1800))), ..real }),
            2 => Body::VoteEnrolment(EnrolmentVote { term: lasting(WallTime(0)), ..real }),
            3 => Body::VoteEnrolment(EnrolmentVote { agent: Agent::new((), &mut self.world.rng).id(), ..real }),
            _ => {
                let (number, random) = (1 + self.place(2) as u8, *nonce(&mut self.world.rng).as_bytes());
                let (version, ciphertext) = (VersionId::from_bytes(random), BlobHash::of(FALSE_CAPSULE));
                Body::VoteKey(Box::new(KeyVote {
                    key: self.own_key(member, number),
                    keyring: self.fleet_keyring(),
                    own: Some(OwnKey { owner, number }),
                    agent: real.agent,
                    time: now,
                    version: WrappedVersion {
                        version,
                        generation: 0,
                        ciphertext,
                        opened: None,
                        origin: None,
                        envelope: None,
                    },
                }))
            }
        })
    }
}
