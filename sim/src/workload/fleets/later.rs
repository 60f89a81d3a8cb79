//! The fleets after the faults have ended, and after each disaster.
//!
//! All nodes sleep for more than an hour, so that the machines end and leave the state. Their instances must stay bound (I9),
//! and they must be able to renew and to open every version of their keys (I11).

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_wire::body::IssuerKeys;
use keymesh_wire::fleet::OwnVersionAdded;
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::request::Receipt;

use super::impostors::Flaw;
use crate::collect::Gathered;
use crate::draw;
use crate::model::facts::Facts;
use crate::model::{Reason, ReleaseAttempt, Verdict};
use crate::workload::Run;
use crate::workload::disasters::{Step, TENANT};
use crate::workload::promises::ATTEMPTS;
use crate::world::{Outcome, Pause};

/// The time for which all nodes sleep, in virtual milliseconds.
const SLEEP: u64 = 70 * 60_000;
/// The number of machines that return at a time. The others stay former members through the next disaster.
const RETURNING: usize = 2;

impl Run {
    /// Lets all machines end, and some of them return.
    pub(crate) fn end_members(&mut self) {
        if self.fleets.keyring.is_none() || !self.world.violations().is_empty() {
            return;
        }
        let core: BTreeSet<usize> =
            self.world.honest().filter(|node| self.world.node(*node).running.is_some()).collect();
        self.sleep(SLEEP);
        let hosts: Vec<usize> = self.hosts(self.document());
        let Some(&node) = hosts.first() else { return };
        self.open_fleets(node);
        self.pass(5_000);
        self.check_blocks(&core);
        self.world.check_states();
        let checked = self.check_reported(&hosts).and_then(|()| match self.is_able(TENANT, &core) {
            true => self.check_members(node),
            false => Ok(()),
        });
        checked.unwrap_or_else(|violation| self.world.violation(violation));
    }

    /// Checks that some machines renew and open their keys, and that no other program takes their place.
    pub(in crate::workload) fn check_members(&mut self, node: usize) -> Step {
        let Some(facts) = self.fleets.keyring.and_then(|_| self.facts_at(node)) else { return Ok(()) };
        let entitled: Vec<usize> =
            (0..self.fleets.members.len()).filter(|member| self.may_renew(&facts, *member)).collect();
        for member in crate::scenario::some_of(&entitled, RETURNING, &mut self.world.rng) {
            let (agent, instance) = (self.fleets.members[member].agent.id(), self.owner(member).instance);
            if facts.former_members().contains(&instance) {
                self.count("former members that return");
            }
            self.apply_with(node, member, Flaw::SecondKey);
            self.use_key(node, member);
            self.pass(1_000);
            self.insist(|run| run.renew_now(node, member))
                .map_err(|why| format!("liveness: {instance} cannot renew at n{}: {why}", node + 1))?;
            let owner = Some(self.owner(member));
            let owns = |key: &KeyId| facts.keys.get(key).is_some_and(|key| key.owner == owner);
            for own in
                facts.own_versions.values().flatten().filter(|own| own.vote.agent == agent || owns(&own.vote.key))
            {
                let (key, version) = (own.vote.key, own.vote.version.version);
                self.insist(|run| run.open_own(node, member, (key, version)))
                    .map_err(|why| format!("I11: {instance} cannot open version {version} of {key}: {why}"))?;
            }
            self.add_own_version(node, member);
            self.pass(1_000);
        }
        Ok(())
    }

    pub(super) fn facts_at(&self, node: usize) -> Option<Arc<Facts>> {
        self.world.monitor.model.facts(node, &self.document())
    }

    /// Stops or suspends all nodes for `span` milliseconds, which is far cheaper than to simulate that time.
    pub(in crate::workload) fn sleep(&mut self, span: u64) {
        let running: Vec<usize> =
            (0..self.world.size()).filter(|node| self.world.node(*node).running.is_some()).collect();
        for node in running {
            match self.world.is_byzantine(node) || draw::chance(&mut self.world.rng, 500) {
                true => self.world.leave(node, span),
                false => self.world.pause(node, span, Pause::Suspended),
            }
        }
        self.world.run(span);
        self.pass(10_000);
    }

    /// I11: all hosts have every version that one of them reported, even if its voters have lost their seats since.
    fn check_reported(&self, hosts: &[usize]) -> Step {
        for (_, OwnVersionAdded { key, version }) in
            self.fleets.reported.iter().filter(|(node, _)| hosts.contains(node))
        {
            let has = |facts: Arc<Facts>| facts.keys.get(key).is_some_and(|key| key.versions.contains(version));
            if let Some(node) = hosts.iter().find(|node| !self.facts_at(**node).is_some_and(has)) {
                return Err(format!(
                    "I11: n{} lacks version {version} of {key}, which was reported as added",
                    node + 1
                ));
            }
        }
        Ok(())
    }

    /// Returns true if a machine was a member, and the rules let every honest custodian renew it.
    fn may_renew(&self, facts: &Facts, member: usize) -> bool {
        let (agent, owner) = (&self.fleets.members[member].agent, self.owner(member));
        let (id, role) = (agent.id(), agent.instance.role);
        let rule =
            facts.open_fleet(role).and_then(|fleet| fleet.cloud.rule()).filter(|rule| rule.claims["sub"] == role);
        let issuer = rule.and_then(|rule| facts.issuer(&rule.issuer));
        let was_member = facts.bound.values().any(|(bound, _)| *bound == id)
            || facts.own_versions.values().flatten().any(|own| own.vote.agent == id);
        // A custodian that voted for a rival never votes for the machine.
        let is_honest = |voter| self.world.index_of(voter).is_some_and(|node| !self.world.is_byzantine(node));
        let votes = facts.votes.values().flatten().filter(|(voter, _)| is_honest(voter)).map(|(_, vote)| vote);
        let mut votes = votes.filter(|vote| vote.agent == id || vote.facts.instance == owner.instance).peekable();
        was_member
            && issuer.is_some_and(|issuer| matches!(issuer.keys, IssuerKeys::Published(_)))
            && votes.peek().is_some()
            && votes
                .all(|vote| vote.agent == id && owner.is(&vote.facts) && facts.denial_of(&id, &vote.facts).is_none())
    }

    /// Repeats a request, because custodians do not answer while they catch up or change their epoch.
    fn insist(&mut self, request: impl Fn(&mut Self) -> Step) -> Step {
        for _ in 1..ATTEMPTS {
            if request(self).is_ok() {
                return Ok(());
            }
            self.pass(5_000);
        }
        request(self)
    }

    fn renew_now(&mut self, node: usize, member: usize) -> Step {
        // A restriction that still waited may have taken effect.
        if self.facts_at(node).is_some_and(|facts| !self.may_renew(&facts, member)) {
            return Ok(());
        }
        let handle = self.apply(node, member);
        match self.answer(handle) {
            Some(Outcome::Gathered(Gathered { result: Some(result), .. })) => {
                result.map(drop).map_err(|error| error.to_string())
            }
            _ => Err("no answer".to_owned()),
        }
    }

    fn open_own(&mut self, node: usize, member: usize, (key, version): (KeyId, VersionId)) -> Step {
        let (agent, tenant) = (&self.fleets.members[member].agent, self.tenants[TENANT].id);
        match self.verdict(node, &ReleaseAttempt { agent: agent.id(), tenant, key, blind: true }) {
            Verdict::May => {}
            Verdict::MustNot(reason @ (Reason::Ended | Reason::NotBound | Reason::NoKey)) => {
                return self.renew_now(node, member).and(Err(format!("the oracle says {reason:?}")));
            }
            Verdict::MustNot(_) | Verdict::Either(_) => return Ok(()),
        }
        let question =
            agent.asks_for(tenant, (key, Some(version)), Receipt::default(), self.world.at(), &mut self.world.rng);
        let question = self.proved(member, question);
        let data = self.open_blindly(node, &question)?;
        if self.world.monitor.model.data(&key, &version) != Some(&data) {
            self.world.violation(format!("I11: version {version} of {key} opens with other bytes"));
        }
        self.count("own versions opened after a renewal");
        Ok(())
    }
}
