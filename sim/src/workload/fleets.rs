//! The fleets of the first tenant: how they are set up, and what their admins and their issuer do.
//!
//! `members` has the acts of machines, `own_keys` their keys, `impostors` the requests and votes that must fail, `successors` the
//! disks that move, `disks` loans and unused keys, `thieves` snapshots, and `later` the checks after the faults have ended.

mod disks;
mod impostors;
mod later;
mod members;
mod own_keys;
mod successors;
#[cfg(test)]
mod tests;
mod thieves;

use std::collections::BTreeSet;
use std::ops::Bound;

use keymesh_wire::body::{Body, NewFleet, NewPolicy, Revocation, Scope, Subject};
use keymesh_wire::fleet::OwnVersionAdded;
use keymesh_wire::ids::KeyringId;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::Millis;

use super::disasters::{PATIENCE, TENANT};
use super::owners::OWNERS;
use super::people::Author;
use super::{FollowUp, Run};
use crate::model::{Match, Rule};
use crate::people::Creator;
use crate::{cloud, draw};
use members::Member;
use thieves::Forgery;

/// The names of the fleets, which are also the roles of their machines.
const FLEETS: [&str; 2] = ["web", "batch"];
/// A policy for the namespace, with which the second fleet gets all keys in its scope.
const SHARED: &str = r#"@shared permit(principal, action, resource) when { context.launched_by == "fleet:batch" };"#;

/// The fleets as their users know them.
#[derive(Debug, Default)]
pub(crate) struct Fleets {
    /// The keyring for the machines' own keys; absent in a run without fleets.
    keyring: Option<KeyringId>,
    members: Vec<Member>,
    /// The versions that nodes reported as added.
    reported: Vec<(usize, OwnVersionAdded)>,
}

impl Run {
    /// Trusts the issuer, defines the fleets, and launches a machine of each.
    pub(super) fn begin_fleets(&mut self) {
        let tenancy = &self.tenants[TENANT];
        let Some(root) = tenancy.root else { return };
        let creator = Creator { signer: &tenancy.admins[0], mesh: self.mesh, tenant: tenancy.id, root };
        let (node, namespace) = (tenancy.plan.placed[0], tenancy.namespaces[0]);
        let made = creator.quorum(namespace, "disks", &mut self.world.rng);
        self.world.submit_signed(node, tenancy.document(), &[creator.signer], &made.body);
        self.wait_on_all(TENANT, "the newest level", PATIENCE, |run, node| {
            run.state(node, TENANT).is_some_and(|state| state.level == Some(LEVEL))
        });
        let permit = Match { launched_by: Some("fleet:batch".into()), ..Match::default() };
        self.world.monitor.model.policy(SHARED, Rule { permits: vec![permit], forbids: Vec::new() });
        for (scope, text) in [(Scope::Keyring(made.id), OWNERS), (Scope::Namespace(namespace), SHARED)] {
            self.submit_as_all_admins(TENANT, &Body::SetPolicy(NewPolicy { scope, text: text.into() }));
        }
        self.fleets.keyring = Some(made.id);
        self.world.issuer.published.insert(1);
        self.open_fleets(node);
        self.wait_on_all(TENANT, "a fleet", PATIENCE, |run, node| {
            run.state(node, TENANT).is_some_and(|state| state.fleets.len() == FLEETS.len())
        });
        FLEETS.into_iter().for_each(|fleet| self.launch(node, fleet));
        self.pass(2_000);
    }

    /// Lets a machine of a fleet, an impostor, an admin or the issuer do something.
    pub(super) fn fleet_act(&mut self) {
        let Some(node) = self.fleets.keyring.and_then(|_| self.holder(TENANT)) else { return };
        let (member, fleet) = (self.place(self.fleets.members.len()), FLEETS[self.place(FLEETS.len())]);
        match self.place(43) {
            0..=3 => self.launch(node, fleet),
            4 => self.scale_out(fleet),
            5 => self.stop_or_start(member),
            6 => self.revoke_member(node, member),
            7 | 8 => self.change_fleet(node, fleet),
            9 => self.open_fleets(node),
            10 | 11 => self.change_issuer(node),
            12..=16 => self.pose_as(node, member),
            17 | 18 => self.claim_key(node, member),
            19 | 20 => self.forge_votes(node, member),
            21 => self.clone_member(node, member),
            22..=27 => self.use_key(node, member),
            28..=33 => self.add_own_version(node, member),
            34..=36 => self.disk_act(node, member),
            37..=39 => {
                let forgery = Forgery::ALL[self.place(Forgery::ALL.len())];
                self.use_snapshot(node, member, forgery);
            }
            _ => self.renew(node, member),
        }
    }

    /// Ends everything that stops enrolments: admins define the issuer and the fleets again, and all nodes fetch keys.
    fn open_fleets(&mut self, node: usize) {
        self.world.issuer.blocked.clear();
        (0..self.world.machines()).for_each(|node| self.world.fetch_keys(node));
        let denials = self.state(node, TENANT).into_iter().flat_map(|state| state.denials_from(Bound::Unbounded));
        let of_fleets = denials.filter(|denial| matches!(denial.subject, Subject::Fleet(_)));
        let mut bodies: Vec<Body> = of_fleets.map(|denial| Body::Lift(vec![denial.statement])).collect();
        bodies.push(Body::TrustEvidence(cloud::issuer(None).to_trusted()));
        bodies.extend(FLEETS.map(|fleet| Body::SetFleet(self.draw_fleet(fleet, fleet))));
        bodies.iter().for_each(|body| self.all_say(node, body));
    }

    fn all_say(&mut self, node: usize, body: &Body) {
        self.submit_by(TENANT, node, Author { first: 0, together: true }, body, Vec::new(), FollowUp::Nothing);
    }

    fn fleet_keyring(&self) -> KeyringId {
        self.fleets.keyring.expect("a run with fleets")
    }

    /// Draws a definition whose limit and term a run can reach.
    fn draw_fleet(&mut self, name: &str, role: &str) -> NewFleet {
        let usual = cloud::fleet(name, role, self.fleet_keyring());
        let scope = [usual.scope, Scope::Namespace(self.tenants[TENANT].namespaces[0]), Scope::Tenant][self.place(3)];
        let term = Millis::seconds(draw::between(&mut self.world.rng, 60, 180));
        NewFleet { scope, term, hourly: 2 + self.place(3) as u32, ..usual }
    }

    /// Revokes a fleet, gives it another rule, or defines it at two nodes at once.
    fn change_fleet(&mut self, node: usize, name: &'static str) {
        match self.place(4) {
            0 => self.revoke_subject(node, Subject::Fleet(name.into())),
            1 => {
                for node in [node].into_iter().chain(self.holder(TENANT)) {
                    let body = Body::SetFleet(self.draw_fleet(name, name));
                    self.all_say(node, &body);
                }
            }
            _ => {
                let role = FLEETS[self.place(FLEETS.len())];
                let body = Body::SetFleet(self.draw_fleet(name, role));
                self.say(TENANT, node, &body, Vec::new(), FollowUp::Nothing);
            }
        }
    }

    fn revoke_member(&mut self, node: usize, member: usize) {
        let is_key = draw::chance(&mut self.world.rng, 500);
        let agent = &self.fleets.members[member].agent;
        let subject = if is_key { Subject::Agent(agent.id()) } else { Subject::Instance(agent.instance.name()) };
        self.revoke_subject(node, subject);
    }

    fn revoke_subject(&mut self, node: usize, subject: Subject) {
        let body = Body::Revoke(Revocation { subject, reason: "stolen".into() });
        self.say(TENANT, node, &body, Vec::new(), FollowUp::Nothing);
    }

    /// Rotates the issuer's keys or blocks a node's fetches, or lets admins endorse the keys or distrust the issuer.
    fn change_issuer(&mut self, node: usize) {
        let published = self.world.issuer.published.clone();
        match self.place(8) {
            0 => self.all_say(node, &Body::TrustEvidence(cloud::issuer(Some(&published)).to_trusted())),
            1 => {
                let Some((trusted, _)) = self.state(node, TENANT).and_then(|state| state.issuers().next()) else {
                    return;
                };
                self.say(TENANT, node, &Body::DistrustEvidence(trusted), Vec::new(), FollowUp::Nothing);
            }
            2 | 3 => {
                self.world.describe_act(|| format!("n{} cannot reach the issuer", node + 1));
                self.world.issuer.blocked.insert(node);
            }
            drawn => {
                let last = published.last().copied().unwrap_or_default();
                let keys: BTreeSet<u32> = (drawn == 4).then_some(last).into_iter().chain([last + 1]).collect();
                self.world.describe_act(|| format!("the issuer publishes the keys {keys:?}"));
                self.world.issuer.published = keys;
                (0..self.world.machines()).for_each(|node| self.world.fetch_keys(node));
                self.count("keys of issuers rotated");
            }
        }
    }
}
