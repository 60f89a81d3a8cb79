//! The workload of a run: acts of users, agents and faults. Each act uses its own stream of the seed.
//!
//! The workload exercises everything that the core can do. A list names the acts that cause each kind of statement and
//! input, and a test fails if one never occurs. Acts do not wait for each other: an act submits something and ends, and
//! the outcome is processed when it arrives.
//!
//! To extend the workload, add
//!
//! - what users do to `people`, what operators of the mesh do to `operators`, and how users rotate keys after a principal
//!   lost access to `generations`,
//! - attempts without the necessary rights to `abuse`, and concurrent contradictions to `conflicts`,
//! - emergency stops to `halts`, clients of gateways to `clients`, and what gateways do for them to `client_uses`,
//! - limited approvals to `approvals` and `repeated_openings`, and Intel's files to `editions`,
//! - changes of custody to `custody`, recovery holders to `recovery`, requests of agents to `agents`, and faults to
//!   `faults`,
//! - everything about fleets, their issuer and their machines' own keys to `fleets`,
//! - sequences that random acts seldom complete to `rare_acts`,
//! - the setup of a scenario and the recovery at its end to `phases`, and what happens after that to `disasters`.

mod abuse;
mod agents;
mod approvals;
mod backups;
mod changes;
mod client_uses;
mod clients;
mod conflicts;
mod custody;
mod describe;
mod disasters;
mod editions;
mod faults;
mod fleets;
mod generations;
mod halts;
mod header_copies;
mod losses;
mod operators;
mod outcomes;
pub(crate) mod owners;
mod people;
mod phases;
mod promises;
mod rare_acts;
mod recovery;
mod repeated_openings;
mod restored_state;
mod teams;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::replica::Rises;
use keymesh_mesh::state::TenantState;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{
    DocumentId, KeyId, KeyringId, MeshId, NamespaceId, NodeId, PrincipalId, RootId, StatementId, TenantId, VersionId,
};
use keymesh_wire::request::Receipt;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::ticket::Ticket;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use crate::agents::{Agent, BlindRelease};
use crate::byzantine::Attack;
use crate::coverage::IN_EFFECT;
use crate::draw;
use crate::people::Signer;
use crate::scenario::{Scenario, TenantPlan};
use crate::world::{Handle, World};

/// First stream of the seed that acts use.
const ACT_STREAMS: u64 = 1 << 40;
/// Number of acts after which admins name missing holders and take a backup, if disasters follow.
const ACTS_PER_PRECAUTION: u64 = 16;

/// A key and the data of its versions.
#[derive(Debug, Clone)]
pub(crate) struct KnownKey {
    pub(crate) key: KeyId,
    pub(crate) keyring: KeyringId,
    pub(crate) leased: bool,
    pub(crate) data: Vec<[u8; 32]>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct KnownKeyring {
    pub(crate) id: KeyringId,
    pub(crate) leased: bool,
    /// Its creator published a false public half, so lessees must not attest it.
    pub(crate) false_public: bool,
}

/// A tenant as its users know it.
#[derive(Debug)]
pub(crate) struct Tenancy {
    pub(crate) id: TenantId,
    pub(crate) plan: TenantPlan,
    /// All present and former admins. The first two are never removed, so that the tenant can always recover.
    pub(crate) admins: Vec<Signer>,
    pub(crate) launcher: Signer,
    pub(crate) approver: Signer,
    pub(crate) root: Option<RootId>,
    pub(crate) namespaces: Vec<NamespaceId>,
    pub(crate) keyrings: Vec<KnownKeyring>,
    pub(crate) keys: Vec<KnownKey>,
    pub(crate) agents: Vec<Agent>,
    /// Agents that were replaced, which older backups still know.
    pub(crate) former_agents: Vec<Agent>,
    /// For each agent and key, the last receipt on the original volume, followed by those on its copies.
    pub(crate) volumes: BTreeMap<(PrincipalId, KeyId), Vec<Option<Receipt>>>,
    pub(crate) tickets: Vec<Verified<Ticket>>,
    pub(crate) questions: Vec<BlindRelease>,
    /// The approved openings that their machine will repeat too late.
    pub(crate) opened: Vec<repeated_openings::ApprovedOpening>,
    /// The statements and ciphertexts with which each key was created.
    pub(crate) made: BTreeMap<KeyId, (Vec<CheckedStatement>, Vec<Vec<u8>>)>,
    /// Nodes that admins have proposed to displace from the tenant.
    pub(crate) displaced: BTreeSet<usize>,
    /// The secrets that custodians derived for clients, by version and input.
    pub(crate) derived: BTreeMap<(VersionId, Vec<u8>), Vec<u8>>,
    /// The public Tang keys of machines, for each root.
    pub(crate) tang_keys: BTreeMap<(KeyId, &'static str), BTreeMap<RootId, keymesh_opening::Point>>,
    /// The heads that an admin saw some time ago, for [`Run::backdate`].
    pub(crate) remembered: Vec<StatementId>,
}

impl Tenancy {
    pub(crate) fn document(&self) -> DocumentId {
        self.id.into()
    }

    /// Returns a keyring of each class whose policy permits more instances with an approval.
    pub(crate) fn approved_keyrings(&self) -> Vec<KeyringId> {
        self.keyrings.iter().skip(2).take(2).map(|keyring| keyring.id).collect()
    }

    /// Returns the keyring for clients of gateways. The first agent cannot request its keys itself.
    pub(crate) fn gateway_keyring(&self) -> Option<KeyringId> {
        self.keyrings.get(3).map(|keyring| keyring.id)
    }
}

/// A request whose outcome a client waits for.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) handle: Handle,
    pub(crate) since: u64,
    pub(crate) what: PendingRequest,
}

/// The kind of a request, with the data to process its outcome.
#[derive(Debug)]
pub(crate) enum PendingRequest {
    /// Submitted statements; `kind` is the kind of the first one.
    Said { kind: &'static str, node: usize, then: FollowUp },
    /// A release from a leased keyring.
    Release { tenant: usize, key: KeyId, node: usize },
    /// A blind release.
    Blind(BlindRequest),
    /// A gateway's use of a key for a client.
    Client(Box<client_uses::ClientUse>),
    /// An enrolment.
    Enrolment,
    /// A request for votes by a fleet's machine, or by one that poses as it.
    Member { node: usize, member: usize },
    /// An accusation of a custodian; `holds` is true if it is justified.
    Accusation { tenant: usize, node: usize, custodian: NodeId, holds: bool },
}

/// An agent's request for a blind release through a node.
#[derive(Debug)]
pub(crate) struct BlindRequest {
    pub(crate) tenant: usize,
    pub(crate) key: KeyId,
    pub(crate) node: usize,
    pub(crate) question: BlindRelease,
    /// The number of versions of the key that all nodes know, or 0 if they disagree.
    pub(crate) versions: usize,
    /// The epochs of the root that all nodes know.
    pub(crate) epochs: Vec<u32>,
    /// The custodians whose partials were invalid.
    pub(crate) without: Vec<NodeId>,
}

/// The object that users remember once a node has accepted their statements.
#[derive(Debug, Clone)]
pub(crate) enum FollowUp {
    Nothing,
    Keyring { tenant: usize, keyring: KnownKeyring },
    Key { tenant: usize, key: KnownKey },
    Namespace { tenant: usize, namespace: NamespaceId },
}

/// Returns the generator of an act. The draws of one act do not affect any other.
fn stream(scenario: &Scenario, act: u64) -> ChaCha20Rng {
    let mut rng = ChaCha20Rng::seed_from_u64(scenario.seed);
    rng.set_stream(ACT_STREAMS + act);
    rng
}

/// Returns the pause before an act.
fn pause(scenario: &Scenario, act: u64) -> u64 {
    draw::between(&mut stream(scenario, act), 0, 2 * scenario.pause)
}

/// Returns the maximum number of acts in a scenario. Acts that take time themselves leave time for fewer.
pub(crate) fn most_acts(scenario: &Scenario) -> u64 {
    let mut left = scenario.span;
    let mut number = 0;
    while let Some(rest) = left.checked_sub(pause(scenario, number)) {
        left = rest;
        number += 1;
    }
    number
}

/// Returns the start of an act relative to that of the first pause, if no earlier act takes time itself.
pub(crate) fn begins(scenario: &Scenario, act: u64) -> u64 {
    (0..=act).map(|number| pause(scenario, number)).sum()
}

/// A run in progress.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) world: World,
    pub(crate) scenario: Scenario,
    pub(crate) mesh: MeshId,
    /// All present and former operators of the mesh. The first two always stay.
    pub(crate) founders: Vec<Signer>,
    /// The mesh's newest statements when all of them were operators.
    pub(crate) first_heads: Vec<StatementId>,
    /// Former operators who attacked the mesh, so that they never operate it again.
    pub(crate) rivals: BTreeSet<PrincipalId>,
    /// Former operators who were added again, perhaps without the knowledge of some nodes, so that they attack nothing.
    pub(crate) recalled: BTreeSet<PrincipalId>,
    pub(crate) tenants: Vec<Tenancy>,
    pub(crate) waiting: Vec<Waiting>,
    /// Nodes that are not admitted yet.
    pub(crate) outside: BTreeSet<usize>,
    /// Nodes whose disks lost shares or were rolled back.
    pub(crate) spoiled: BTreeSet<usize>,
    /// True if the audit log of a node was damaged.
    pub(crate) has_lost_records: bool,
    /// Total jump of each node's wall clock, in milliseconds.
    pub(crate) jumped: BTreeMap<usize, i64>,
    pub(crate) backups: Vec<backups::Backup>,
    pub(crate) fleets: fleets::Fleets,
}

impl Run {
    fn stream(&self, act: u64) -> ChaCha20Rng {
        stream(&self.scenario, act)
    }

    fn place(&mut self, len: usize) -> usize {
        draw::place(&mut self.world.rng, len)
    }

    fn count(&mut self, what: impl Into<String>) {
        self.world.monitor.coverage.count(what);
    }

    /// Counts the kinds of statements that are in effect on an honest host's disk, each at most once in a run.
    pub(crate) fn count_effects(&mut self) {
        for (document, holders) in self.holders_of(&self.survivors()) {
            let Some(node) = holders.into_iter().find(|node| self.world.document(*node, document).is_some()) else {
                continue;
            };
            for kind in self.world.monitor.model.kinds_in_effect(node, &document) {
                let what = format!("{IN_EFFECT} {kind}");
                if self.world.monitor.coverage.of(&what) == 0 {
                    self.count(what);
                }
            }
        }
    }

    /// Returns the honest running nodes that host the tenant.
    fn holders(&self, tenant: usize) -> Vec<usize> {
        let id = self.tenants[tenant].id;
        let holds = |node: &usize| self.world.tenant(*node, id).is_some();
        (0..self.world.size()).filter(|node| !self.scenario.byzantine.contains(node)).filter(holds).collect()
    }

    /// Returns a random one of [`Run::holders`].
    fn holder(&mut self, tenant: usize) -> Option<usize> {
        let holders = self.holders(tenant);
        if holders.is_empty() { None } else { Some(holders[self.place(holders.len())]) }
    }

    fn state(&self, node: usize, tenant: usize) -> Option<&TenantState> {
        self.world.tenant(node, self.tenants[tenant].id)
    }

    /// Returns true if keys can be sealed to the tenant's root with a node's view.
    fn knows_root(&self, node: usize, tenant: usize) -> bool {
        let tenancy = &self.tenants[tenant];
        let view = self.world.node(node).view().and_then(|view| view.tenant(&tenancy.id));
        view.zip(tenancy.root).is_some_and(|(view, root)| view.roots.contains_key(&root))
    }

    /// Executes one act.
    fn act(&mut self, number: u64) {
        self.world.begin_act(number);
        self.world.rng = self.stream(number);
        let mix = self.scenario.mix;
        let (tenant, drawn) =
            (self.place(self.tenants.len()), self.place((mix.people + mix.agents + mix.faults) as usize));
        let drawn = drawn as u64;
        if drawn < mix.people {
            self.people(tenant);
        } else if drawn < mix.people + mix.agents {
            self.agents(tenant);
        } else {
            self.fault();
        }
        self.repeat_late(tenant);
        if self.scenario.fleets && draw::chance(&mut self.world.rng, 500) {
            self.fleet_act();
        }
        if !self.scenario.disasters.is_empty() && number.is_multiple_of(ACTS_PER_PRECAUTION) {
            self.take_precautions();
        }
        self.world.trace.acted();
    }

    /// Executes all acts of the scenario, with the pauses between them.
    pub(crate) fn acts(&mut self) {
        let mut rng = self.stream(u64::from(u32::MAX) - 1);
        for attacker in self.scenario.byzantine.clone() {
            let mut lies = Attack::draw(&mut rng);
            // Partials are a small part of what nodes send, so most Byzantine custodians get an attack on them.
            let partial = [Attack::FalsePartials, Attack::ForeignPartials, Attack::BorrowsIndexes];
            let plans = self.scenario.tenants.iter().flat_map(|tenant| &tenant.committees);
            let custodian = plans.into_iter().any(|plan| plan.members.contains(&attacker));
            if draw::chance(&mut rng, if custodian { 900 } else { 500 }) {
                lies.push(partial[draw::place(&mut rng, partial.len())]);
            }
            // Byzantine custodians also attack new epochs and, above all, repairs of shares.
            let seated = self.scenario.tenants.iter().flat_map(|tenant| &tenant.committees);
            let seated = seated.into_iter().any(|committee| committee.members.contains(&attacker));
            for _ in 0..if seated { 2 } else { 0 } {
                lies.push(Attack::IN_EPOCHS[draw::place(&mut rng, Attack::IN_EPOCHS.len())]);
            }
            for _ in 0..if seated { 2 } else { 0 } {
                lies.push(Attack::IN_REPAIRS[draw::place(&mut rng, Attack::IN_REPAIRS.len())]);
            }
            if self.world.rises != Rises::Never && draw::chance(&mut rng, 500) {
                lies.push(Attack::IN_BLOCKS[draw::place(&mut rng, Attack::IN_BLOCKS.len())]);
            }
            self.world.corrupt(attacker, lies);
        }
        let end = self.world.at() + self.scenario.span;
        for number in 0.. {
            let pause = pause(&self.scenario, number);
            if self.world.at() + pause > end {
                break;
            }
            self.pass(pause);
            if self.world.level < LEVEL && self.world.at() > end - self.scenario.span / 2 {
                self.world.upgrade();
            }
            if !self.scenario.skip.contains(&number) {
                self.act(number);
            }
        }
        self.pass(end.saturating_sub(self.world.at()));
        self.repeat_the_rest();
    }
}
