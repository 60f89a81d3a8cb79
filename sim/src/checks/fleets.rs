//! I5: an honest custodian votes for a machine of a fleet, or for a version that it generated, only if the rules permit that.
//!
//! Evidence is judged when the custodian decides, by what the cloud really signed and by the keys that this node fetched.
//! Limits are judged when it stores its vote, because concurrent requests can use them up.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::body::{Body, EnrolmentVote, InstanceFacts, IssuerKeys, KeyState, KeyVote, OwnKey, Owner};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId};
use keymesh_wire::reason::Reason;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::CheckContext;
use crate::cloud::Token;
use crate::model::Model;
use crate::model::facts::Facts;
use crate::model::facts::fleets::HOUR;
use crate::observation::Observation;
use crate::world::CLOCK_TOLERANCE;

const TOKEN_AGE: Millis = Millis::seconds(600);
/// The number of versions that a machine may add to a key in one day, which is longer than a run.
const DAILY_VERSIONS: usize = 4;

/// The error names the broken rule.
type Judgement<T = ()> = Result<T, &'static str>;

#[derive(Debug, Default)]
pub(super) struct Fleets {
    /// All tokens, by the hash of the evidence that contains them.
    tokens: BTreeMap<BlobHash, Token>,
    /// The issuer's keys that each node may use.
    fetched: BTreeMap<usize, BTreeSet<u32>>,
    /// The evidence that each node accepted, with the end that its vote must have.
    accepted: BTreeSet<(usize, BlobHash, WallTime)>,
    /// The first time at which an honest custodian accepted an agent for an instance, or told it to wait.
    asked: BTreeMap<(PrincipalId, String), WallTime>,
}

impl Fleets {
    pub(super) fn on_observation(&mut self, context: &mut CheckContext<'_>, observation: &Observation<'_>) {
        match *observation {
            Observation::Issued { evidence, token } => drop(self.tokens.insert(evidence, token.clone())),
            Observation::Started { node, .. } => drop(self.fetched.remove(&node)),
            Observation::Fetched { node, keys, is_busy } => {
                let usable = self.fetched.entry(node).or_default();
                usable.retain(|_| is_busy);
                usable.extend(keys);
            }
            Observation::AcceptedMember { node, now, request } if context.is_honest(node) => {
                let judged = self.check_evidence(context.model, node, request, now.wall);
                self.accepted.extend(judged.map(|until| (node, BlobHash::of(&request.evidence), until)));
                report(context, node, &format!("accepts {}", request.agent), judged.map(drop));
            }
            Observation::Recorded { node, record }
                if record.kind == AuditKind::Enrolment && context.is_honest(node) =>
            {
                let is_valid = record.outcome == Outcome::Allowed || record.cause() == Some(Reason::FleetLimit);
                if let Some(machine) = record.asker.zip(record.instance.clone()).filter(|_| is_valid) {
                    self.asked.entry(machine).or_insert(record.time);
                }
            }
            Observation::AcceptedVersion { node, now, request } if context.is_honest(node) => {
                let judged = check_version(context.model, node, request, now.wall);
                report(context, node, &format!("accepts a version of {}", request.key), judged);
            }
            _ => {}
        }
    }

    /// Checks a statement that no disk had before.
    pub(super) fn stored(&self, context: &mut CheckContext<'_>, node: usize, statement: &CheckedStatement) {
        if !context.is_honest(node) || context.model.id(node) != Some(statement.author()) {
            return;
        }
        let before = || context.model.facts_before(node, statement).ok_or("it lacks the tenant");
        match statement.body() {
            Some(Body::VoteEnrolment(vote)) if vote.facts.fleet().is_some() => {
                let judged = before().and_then(|facts| self.check_vote(&facts, (node, statement.author()), vote));
                report(context, node, &format!("votes for {}", vote.facts.instance), judged);
            }
            Some(Body::VoteKey(vote)) => {
                let judged = before().and_then(|facts| check_key_vote(&facts, vote));
                report(context, node, &format!("votes for a version of {}", vote.key), judged);
            }
            _ => {}
        }
    }

    /// Returns the end of the vote that a request deserves.
    fn check_evidence(
        &self,
        model: &Model,
        node: usize,
        request: &EnrolmentRequest,
        now: WallTime,
    ) -> Judgement<WallTime> {
        let facts = model.facts(node, &request.tenant.into()).ok_or("it lacks the tenant")?;
        let application = request.fleet.as_ref().ok_or("the request names no fleet")?;
        let fleet = facts.open_fleet(&application.fleet).ok_or(CLOSED)?;
        let rule = fleet.cloud.rule().ok_or("the fleet is in another cloud")?;
        let token = self.tokens.get(&BlobHash::of(&request.evidence)).filter(|token| !token.is_foreign);
        let token = token.ok_or("the issuer did not sign the token")?;
        let has_key = match &facts.issuer(&rule.issuer).ok_or("the issuer is not trusted")?.keys {
            IssuerKeys::Endorsed(keys) => keys.iter().any(|key| key.kid == token.key.to_string()),
            IssuerKeys::Published(_) => self.fetched.get(&node).is_some_and(|keys| keys.contains(&token.key)),
        };
        require(has_key, "the token's key is withdrawn or unknown")?;
        let challenge = Challenge::of_fleet(&request.tenant, application, &request.agent);
        require(token.audience == challenge.audience(), "the token is for another agent or fleet")?;
        require(now <= token.issued.plus(TOKEN_AGE).plus(CLOCK_TOLERANCE), "the token is too old")?;
        require(request.issued.distance(now) <= CLOCK_TOLERANCE, "the request has another time")?;
        require(token.vm.project == fleet.account, "the machine is in another account")?;
        require(rule.claims["sub"] == token.vm.role, "the machine has another role")?;
        Ok(request.issued.plus(fleet.term))
    }

    fn check_vote(&self, facts: &Facts, (node, me): (usize, NodeId), vote: &EnrolmentVote) -> Judgement {
        let (instance, term) = (&vote.facts.instance, vote.term.ok_or("its vote never ends")?);
        require(self.accepted.contains(&(node, vote.evidence, term.until)), "no valid request has this term")?;
        let vm = self.tokens[&vote.evidence].vm;
        require(vm.name() == *instance, "the token names another instance")?;
        let fleet = vote.facts.fleet().and_then(|name| facts.open_fleet(name)).ok_or(CLOSED)?;
        require(facts.denial_of(&vote.agent, &vote.facts).is_none(), "the machine is revoked")?;
        let mut is_known = facts.own_versions.values().flatten().any(|version| version.vote.agent == vote.agent);
        for (agent, bound) in facts.bound.values().filter(|(_, bound)| bound.instance == *instance) {
            require(*agent == vote.agent, "the instance is bound to another key")?;
            require(bound.launched_by == vote.facts.launched_by, "the machine is in another fleet")?;
            is_known = true;
        }
        let mine = || facts.votes.values().flatten().filter(|(voter, _)| *voter == me).map(|(_, vote)| vote);
        let lasting = |of: &EnrolmentVote| (of.agent, InstanceFacts { pending: WallTime(0), ..of.facts.clone() });
        let mut earlier = mine().filter(|earlier| lasting(earlier) == lasting(vote)).filter_map(|earlier| earlier.term);
        require(earlier.all(|last| last.until.0 + fleet.term.0 / 2 <= term.until.0), "half of the term is left")?;
        let Some(now) = term.admitted else { return require(is_known, "it does not count the machine as new") };
        let asked = self.asked.get(&(vote.agent, instance.clone())).map_or(now, |first| now.min(*first));
        require(asked <= vm.launched.plus(HOUR), "the agent first asked more than an hour after the launch")?;
        let is_new = |other: &&EnrolmentVote| {
            let admitted = other.term.and_then(|term| term.admitted);
            other.facts.launched_by == vote.facts.launched_by
                && admitted.is_some_and(|at| now.max(facts.clock) < at.plus(HOUR))
        };
        let new: BTreeSet<&String> =
            mine().filter(is_new).map(|other| &other.facts.instance).chain([instance]).collect();
        require(new.len() <= fleet.hourly as usize, "the fleet has reached its hourly limit")
    }
}

const CLOSED: &str = "the fleet is unknown, revoked or defined twice";

fn check_version(model: &Model, node: usize, request: &VersionRequest, now: WallTime) -> Judgement {
    let facts = model.facts(node, &request.tenant.into()).ok_or("it lacks the tenant")?;
    let machine = facts.instance_of(&request.agent, &request.root).ok_or("the agent is not bound")?;
    require(facts.denial_of(&request.agent, machine).is_none(), "the machine is revoked")?;
    require(!facts.has_ended(request.root, &machine.instance, now), "the machine has ended")?;
    require(!facts.is_held(&request.agent, &request.key), "two machines use the agent's key")?;
    let keyring = machine.own_keyring().ok_or("the machine has no keyring")?;
    require(
        facts.keyrings.get(&keyring).is_some_and(|known| known.root == request.root),
        "the keyring has another root",
    )?;
    let owner = Owner::of(machine);
    let owns = match facts.keys.get(&request.key) {
        Some(key) => key.keyring == keyring && key.owner.as_ref() == Some(&owner),
        None => (1..=if facts.is_at_level_7 { 64 } else { 8 })
            .any(|number| OwnKey { owner: owner.clone(), number }.id(&request.tenant, &keyring) == request.key),
    };
    require(owns, "the machine does not own the key")?;
    require(model.key_of(&request.version).is_none_or(|key| key == request.key), "the capsule was made for another key")
}

fn check_key_vote(facts: &Facts, vote: &KeyVote) -> Judgement {
    require(facts.keys.get(&vote.key).is_none_or(|key| key.state == KeyState::Active), "the key is not active")?;
    let added = facts.own_versions.get(&vote.key).into_iter().flatten().filter(|version| !version.is_late);
    // A key is also due if its mask is outdated, but the oracle knows no editions.
    let may_be_due = facts.due.contains(&vote.key) || vote.version.envelope.is_some();
    require(added.count() < DAILY_VERSIONS || may_be_due, "the key has reached its daily limit")
}

fn require(is_met: bool, otherwise: &'static str) -> Judgement {
    if is_met { Ok(()) } else { Err(otherwise) }
}

fn report(context: &mut CheckContext<'_>, node: usize, does: &str, judged: Judgement) {
    context.wrong.extend(judged.err().map(|why| format!("I5: n{} {does} although {why}", node + 1)));
}
