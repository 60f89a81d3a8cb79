//! The setup of a run and the recovery at its end.
//!
//! While faults occur, only safety is checked. Afterwards, the network heals and a random set of nodes that suffices
//! for every committee runs again; all others stay down permanently. Within fixed virtual times, this set must agree
//! (I3), hold everything that was acknowledged (I8), put every denial into effect (I6), and serve all authorised
//! agents.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::replica::Rises;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_mesh::view::releasable;
use keymesh_wire::body::{Body, CommitteeSpec, MeshGenesis, NewNamespace, NewPolicy, Role, Scope, TenantGenesis};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, MeshId, NodeId, RootId, StatementId, TenantId};
use keymesh_wire::suite::{LEVEL, Level};
use keymesh_wire::time::{Millis, WallTime};

use super::custody::ShareHolders;
use super::disasters::TENANT;
use super::people::{APPROVED, CLOSED, ELSEWHERE, FAULTY, role_given};
use super::{Run, Tenancy};
use crate::agents::{Agent, Instance, evidence_root};
use crate::draw;
use crate::fixture::POLICY;
use crate::model::{Match, Rule};
use crate::network::NetworkConditions;
use crate::node::EPOCH;
use crate::people::{Signer, nonce};
use crate::run::Options;
use crate::scenario::{Scenario, some_of};
use crate::world::{Plan, World};

/// Time limit for the repair of all shares, in virtual milliseconds. By then, nodes pause for up to half a minute
/// between attempts, and Byzantine helpers cost further attempts.
const REPAIR: u64 = 600_000;
/// Time limit for the next block of each document, in virtual milliseconds. After a long partition, voters wait up to
/// three minutes for the next leader.
const BLOCKS: u64 = 600_000;
/// Time limit for all other recovery after the network heals, in virtual milliseconds.
const RECOVERY: u64 = 60_000;
/// Time limit for a key generation under any network conditions, in virtual milliseconds.
const GENERATION: u64 = 180_000;

impl Run {
    /// Creates the mesh and its tenants under the scenario's network conditions, before any node becomes Byzantine.
    pub(crate) fn begin(scenario: Scenario, options: Options) -> Self {
        let plan = Plan { nodes: scenario.nodes.len(), conditions: scenario.conditions, skew: scenario.skew };
        let mut world = World::at_places(scenario.seed, plan, &scenario.nodes);
        world.make(options);
        // In half of the runs, custodians refresh shares automatically, and a custodian's own request is accepted once
        // the shares have reached half of that age.
        let mut schedule = super::stream(&scenario, u64::from(u32::MAX) - 2);
        let period = Millis(draw::between(&mut schedule, 20_000, 240_000));
        world.refresh_after = draw::chance(&mut schedule, 500).then_some(period);
        // In half of the runs, rights become final. In some of these, the nodes first write documents of a lower level, as they
        // are stored. Disasters and fleets need the newest rules.
        let is_newest = scenario.needs_newest_rules();
        let mut rng = super::stream(&scenario, u64::from(u32::MAX) - 4);
        if draw::chance(&mut rng, 500) || is_newest {
            world.rises = Rises::Alone;
        }
        if draw::chance(&mut rng, 400) && !is_newest {
            world.level = match draw::between(&mut rng, 0, 9) {
                0..=4 => Level(2),
                5..=6 => Level(3),
                _ => Level(1),
            };
        }
        // The empty text applies to a scope whose first policy still waits for a block.
        world.monitor.model.policy("", Rule::default());
        let permitted = Match {
            zone: Some("aws/eu-west-1a".into()),
            launched_by: Some("deploy".into()),
            approvals: 0,
            owns: false,
        };
        world.monitor.model.policy(POLICY, Rule { permits: vec![permitted], forbids: Vec::new() });
        let other = Match { zone: Some("aws/eu-west-1b".into()), launched_by: None, approvals: 0, owns: false };
        world.monitor.model.policy(ELSEWHERE, Rule { permits: vec![other], forbids: Vec::new() });
        let approved = Match { zone: Some("aws/eu-west-1b".into()), launched_by: None, approvals: 1, owns: false };
        world.monitor.model.policy(APPROVED, Rule { permits: vec![approved], forbids: Vec::new() });
        let owner = Match { owns: true, ..Match::default() };
        world.monitor.model.policy(super::owners::OWNERS, Rule { permits: vec![owner], forbids: Vec::new() });
        for text in [CLOSED, FAULTY] {
            world.monitor.model.policy(text, Rule { permits: Vec::new(), forbids: vec![Match::default()] });
        }
        let founders: Vec<Signer> =
            ["fay", "gus", "hal", "ida", "jon"].map(|name| Signer::new(name, &mut world.rng)).into();
        let genesis = Body::MeshGenesis(MeshGenesis {
            name: "mesh".into(),
            founders: founders.iter().map(Signer::person).collect(),
            endorsements: 2,
            salt: nonce(&mut world.rng),
        });
        let genesis = founders[0].sign(None, Vec::new(), 0, &genesis);
        let mesh = MeshId::from(genesis.id());
        world.start_all(&genesis);
        if begins_at_newest_level(&scenario, 0) {
            world.submit_signed(0, mesh.into(), &[&founders[0]], &Body::AdoptLevel(LEVEL));
        }
        let admitted = scenario.nodes.len() - scenario.late;
        for node in 0..admitted {
            let card = world.node(node).card.clone();
            world.submit_signed(0, mesh.into(), &[&founders[0], &founders[1]], &Body::AdmitNode(card));
        }
        (1..admitted).for_each(|node| world.copy_document(mesh.into(), 0, node));
        let outside = (admitted..scenario.nodes.len()).collect();
        let first_heads = world.heads(0, mesh.into());
        let mut run = Self {
            world,
            scenario,
            mesh,
            founders,
            first_heads,
            rivals: BTreeSet::new(),
            recalled: BTreeSet::new(),
            tenants: Vec::new(),
            waiting: Vec::new(),
            outside,
            spoiled: BTreeSet::new(),
            has_lost_records: false,
            jumped: BTreeMap::new(),
            backups: Vec::new(),
            fleets: Default::default(),
        };
        for number in 0..run.scenario.tenants.len() {
            run.begin_tenant(number);
        }
        if run.scenario.fleets {
            run.begin_fleets();
        }
        run.world.trace.note(run.world.at(), "mesh and tenants stand");
        run
    }

    fn begin_tenant(&mut self, number: usize) {
        let plan = self.scenario.tenants[number].clone();
        let world = &mut self.world;
        let admins: Vec<Signer> = ["ann", "bob", "cyd", "dan", "eve"][..plan.admins]
            .iter()
            .map(|name| Signer::new(name, &mut world.rng))
            .collect();
        let genesis = Body::TenantGenesis(TenantGenesis {
            mesh: self.mesh,
            name: format!("tenant{}", number + 1),
            admins: admins.iter().map(Signer::person).collect(),
            endorsements: plan.endorsements,
            nodes: plan.placed.iter().map(|place| world.node(*place).placement()).collect(),
            salt: nonce(&mut world.rng),
        });
        let genesis = admins[0].sign(None, Vec::new(), world.at(), &genesis);
        let (first, id) = (plan.placed[0], TenantId::from(genesis.id()));
        world.submit_now(first, std::slice::from_ref(&genesis), Vec::new());
        if begins_at_newest_level(&self.scenario, number + 1) {
            world.submit_signed(first, id.into(), &[&admins[0]], &Body::AdoptLevel(LEVEL));
        }
        let agents = [Instance::A1, Instance::A2, Instance::B1].map(|instance| Agent::new(instance, &mut world.rng));
        let [launcher, approver] = ["deploy", "lea"].map(|name| Signer::new(name, &mut world.rng));
        self.tenants.push(Tenancy {
            id,
            plan,
            admins,
            launcher,
            approver,
            root: None,
            namespaces: Vec::new(),
            keyrings: Vec::new(),
            keys: Vec::new(),
            agents: agents.into(),
            former_agents: Vec::new(),
            volumes: BTreeMap::new(),
            tickets: Vec::new(),
            questions: Vec::new(),
            opened: Vec::new(),
            made: BTreeMap::new(),
            displaced: BTreeSet::new(),
            derived: BTreeMap::new(),
            tang_keys: BTreeMap::new(),
            remembered: Vec::new(),
        });
        self.wait_on_all(number, "the tenant's beginning", RECOVERY, |_, _| true);
        if self.tenants[number].plan.committees.is_empty() {
            return self.set_up_tenant(number);
        }
        let root = self.submit_as_all_admins(number, &Body::ProposeRoot(self.root_spec(number)));
        self.tenants[number].root = Some(root.into());
        self.wait_on_all(number, "a root", GENERATION, |run, node| {
            let state = run.state(node, number).and_then(|state| state.roots.get(&RootId::from(root)));
            state.is_some_and(|root| root.live) && run.knows_root(node, number)
        });
        self.set_up_tenant(number);
        self.enrol_first(number);
        self.first_keys(number);
    }

    /// Creates keyrings of each class with some keys, so that agents can request keys from the start. Gateways use the last
    /// one, so that the first agent can still request the others.
    fn first_keys(&mut self, number: usize) {
        let node = self.tenants[number].plan.placed[0];
        for leased in [true, false, true, false] {
            self.create_keyring(number, node, leased);
            self.pass(500);
        }
        for keyring in self.tenants[number].approved_keyrings() {
            let policy = NewPolicy { scope: Scope::Keyring(keyring), text: APPROVED.into() };
            self.submit_as_all_admins(number, &Body::SetPolicy(policy));
        }
        while self.tenants[number].keys.len() < 8 && self.world.at() < GENERATION * 3 {
            self.create_key(number, node);
            self.pass(500);
        }
    }

    /// Submits a body signed by all admins of a tenant to its first node.
    pub(super) fn submit_as_all_admins(&mut self, tenant: usize, body: &Body) -> StatementId {
        let tenancy = &self.tenants[tenant];
        let admins: Vec<&Signer> = tenancy.admins.iter().collect();
        self.world.submit_signed(tenancy.plan.placed[0], tenancy.document(), &admins, body)
    }

    fn set_up_tenant(&mut self, number: usize) {
        self.submit_as_all_admins(number, &Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: POLICY.into() }));
        self.submit_as_all_admins(number, &Body::TrustEvidence(evidence_root()));
        let principal = self.tenants[number].launcher.identity.principal();
        let state = self.state(self.tenants[number].plan.placed[0], number);
        let approver = self.tenants[number].approver.identity.principal();
        let roles = [
            role_given(state, principal, "deploy", Role::Launcher, Scope::Tenant),
            role_given(state, approver, "lea", Role::Approver, Scope::Tenant),
        ];
        for role in &roles {
            self.submit_as_all_admins(number, role);
        }
        let tenancy = &self.tenants[number];
        let namespace = Body::CreateNamespace(NewNamespace { parent: None, name: "payments".into() });
        let namespace = self
            .world
            .submit_signed(tenancy.plan.placed[0], tenancy.document(), &[&tenancy.admins[0]], &namespace)
            .into();
        self.tenants[number].namespaces.push(namespace);
        self.wait_on_all(number, "policy and people", RECOVERY, |run, node| {
            run.state(node, number).is_some_and(|state| {
                state.launcher(&principal).is_some()
                    && state.namespaces.contains_key(&namespace)
                    && !state.evidence_roots.is_empty()
                    && !state.policies.is_empty()
            })
        });
    }

    fn enrol_first(&mut self, number: usize) {
        for agent in 0..self.tenants[number].agents.len() {
            let id = self.tenants[number].agents[agent].id();
            let bound = |run: &Self, node: usize| {
                let view = run.world.node(node).view().and_then(|view| view.tenant(&run.tenants[number].id));
                view.is_some_and(|view| view.agents.contains_key(&id))
            };
            for _ in 0..30 {
                let tenancy = &self.tenants[number];
                let node = tenancy.plan.placed[0];
                self.world.enrol(node, tenancy.id, &tenancy.agents[agent], &tenancy.launcher);
                self.pass(1_000);
                if self.tenants[number].plan.placed.iter().all(|node| bound(self, *node)) {
                    break;
                }
            }
            self.wait_on_all(number, "an agent's binding", RECOVERY, bound);
        }
    }

    /// Waits until a condition is true on all nodes on which a tenant was placed.
    pub(super) fn wait_on_all(&mut self, tenant: usize, what: &str, span: u64, so: impl Fn(&Self, usize) -> bool) {
        let end = self.world.at() + span;
        while self.world.at() < end {
            let holds = |node: &usize| self.state(*node, tenant).is_some() && so(self, *node);
            if self.tenants[tenant].plan.placed.iter().all(holds) {
                return;
            }
            self.pass(50);
        }
        self.world
            .violation(format!("liveness: {what} of tenant {} has not reached all nodes after {span} ms", tenant + 1));
    }

    /// Ends all faults and checks that the mesh recovers.
    pub(crate) fn recover(&mut self) {
        self.world.rng = self.stream(u64::from(u32::MAX));
        let nodes = self.world.size();
        self.world.end_all_faults();
        for (node, by) in std::mem::take(&mut self.jumped) {
            self.world.jump_clock(node, -by);
        }
        self.world.network.set_conditions(NetworkConditions::CALM);
        self.world.heal();
        let core = self.core();
        let names: Vec<String> = core.iter().map(|node| format!("n{}", node + 1)).collect();
        self.world.trace.note(self.world.at(), format!("healed; the nodes that stay up are {}", names.join(" ")));
        for node in 0..nodes {
            if core.contains(&node) || self.scenario.byzantine.contains(&node) {
                self.world.start(node);
            } else {
                self.world.crash(node);
            }
        }
        self.copy_mesh_document(&core);
        // Let pending automatic work finish first: leases expire and lease attempts time out.
        self.pass(5_000);
        let began = self.world.at();
        let mut again = true;
        while !self.agree(&core) && self.world.at() < began + RECOVERY {
            self.pass(100);
            // Introduce nodes again whose admission was not known before.
            if again && self.world.at() > began + RECOVERY / 4 {
                again = false;
                self.copy_mesh_document(&core);
            }
        }
        if !self.agree(&core) {
            let apart = self.describe_difference(&core);
            self.world.violation(format!("I3: {apart} {RECOVERY} ms after the healing"));
        }
        let took = self.world.at() - began;
        self.world.trace.note(self.world.at(), format!("all agree {took} ms after the last look"));
        self.everything_acknowledged(&core);
        let running: Vec<usize> = core.iter().copied().collect();
        self.resume_releases(&running);
        self.check_blocks(&core);
        let mesh: DocumentId = self.mesh.into();
        let members = self.holders_of(&core).remove(&mesh).unwrap_or_default();
        self.check_first_operators(&members);
        for tenant in 0..self.tenants.len() {
            self.denials_in_effect(tenant, &core);
            self.serve(tenant, &core);
            self.use_in_the_end(tenant);
        }
        self.check_repairs(&core);
    }

    /// Changes and restrictions that wait for a block get one as long as enough voters run.
    pub(super) fn check_blocks(&mut self, core: &BTreeSet<usize>) {
        let waiting = |run: &Self| {
            let held = run.holders_of(core).into_iter().find(|(document, holders)| run.lacks_block(document, holders));
            held.map(|(document, _)| document)
        };
        let end = self.world.at() + BLOCKS;
        while let Some(document) = waiting(self) {
            if self.world.at() >= end {
                let what = format!("liveness: {document} has no further block {BLOCKS} ms after all faults ended");
                return self.world.violation(what);
            }
            self.pass(500);
        }
    }

    /// Returns true if something waits for a block of a document, and enough honest voters among its `holders` could agree
    /// on it.
    fn lacks_block(&self, document: &DocumentId, holders: &[usize]) -> bool {
        let held = |place: &usize| self.world.node(*place).replica().and_then(|replica| replica.document(document));
        let Some((first, waiting)) = holders.iter().find_map(|place| {
            let held = held(place)?;
            held.blocks().is_awaited().then_some((held, held.voters()))
        }) else {
            return false;
        };
        let may_vote = |node: &&NodeId| {
            let place = self.world.index_of(node).filter(|place| !self.spoiled.contains(place));
            place.is_some_and(|place| holders.contains(&place)) && !first.graph().cloned().contains(*node)
        };
        waiting.iter().all(|CommitteeSpec { members, threshold, faults }| {
            let needed = ((members.len() + usize::from(*faults)) / 2 + 1).max(usize::from(*threshold));
            members.iter().filter(may_vote).count() >= needed
        })
    }

    /// I8: custodians that lost their shares get them back if enough honest custodians can help.
    fn check_repairs(&mut self, core: &BTreeSet<usize>) {
        let lacking =
            |world: &World| world.missing_shares().into_iter().find(|lack| core.contains(&lack.node) && lack.helpers);
        if !self.world.run_until(REPAIR, |world| lacking(world).is_none())
            && let Some(lack) = lacking(&self.world)
        {
            self.world.violation(format!("I8: {lack} {REPAIR} ms after all faults ended"));
        }
    }

    /// Copies the mesh document to nodes that were admitted and do not know it yet, as operators do with `keymesh node
    /// admit`. Tenants' documents must reach their nodes without this help.
    pub(super) fn copy_mesh_document(&mut self, core: &BTreeSet<usize>) {
        self.pass(2_000);
        let document = self.mesh.into();
        let members = self.holders_of(core).remove(&document).unwrap_or_default();
        let settled = self.world.size() - self.scenario.late;
        for node in members.into_iter().filter(|node| *node >= settled) {
            let first = core.iter().next().copied().unwrap_or_default();
            self.world.copy_document(document, node, first);
            self.world.copy_document(document, first, node);
        }
    }

    /// Chooses the nodes that run in the end. They include enough honest ones for every committee to open its root, to
    /// confirm enrolments, and to put denials into effect.
    fn core(&mut self) -> BTreeSet<usize> {
        let honest: Vec<usize> =
            (0..self.world.size()).filter(|node| !self.scenario.byzantine.contains(node)).collect();
        let mut core: BTreeSet<usize> = honest.iter().copied().collect();
        if draw::chance(&mut self.world.rng, 500) {
            return core;
        }
        let needed: Vec<Vec<ShareHolders>> =
            (0..self.tenants.len()).map(|tenant| self.share_holders_of_roots(tenant)).collect();
        let mut rng = self.world.rng.clone();
        for node in some_of(&honest, honest.len(), &mut rng) {
            core.remove(&node);
            let placed = |tenant: &Tenancy| tenant.plan.placed.iter().any(|place| core.contains(place));
            let enough = self.tenants.iter().zip(&needed).all(|(tenant, circles)| {
                let up = |member: &&usize| {
                    core.contains(member) && !tenant.displaced.contains(member) && !self.spoiled.contains(member)
                };
                placed(tenant) && circles.iter().all(|circle| circle.is_enough(up))
            });
            if !enough || draw::chance(&mut rng, 500) {
                core.insert(node);
            }
        }
        self.world.rng = rng;
        core
    }

    /// Returns the nodes of `core` that should host each document, according to the node that has most of its
    /// statements.
    pub(super) fn holders_of(&self, core: &BTreeSet<usize>) -> BTreeMap<DocumentId, Vec<usize>> {
        let mut most: BTreeMap<DocumentId, (usize, usize)> = BTreeMap::new();
        for node in core {
            let Some(replica) = self.world.node(*node).replica() else { continue };
            for status in replica.documents() {
                let best = most.entry(status.document).or_insert((status.statements, *node));
                if status.statements > best.0 {
                    *best = (status.statements, *node);
                }
            }
        }
        let listed = |document: &DocumentId, node: usize| -> BTreeSet<NodeId> {
            match self
                .world
                .node(node)
                .replica()
                .and_then(|replica| replica.document(document))
                .map(|held| held.state())
            {
                Some(state) => match &**state {
                    DocumentState::Mesh(mesh) => mesh.nodes.keys().copied().collect(),
                    DocumentState::Tenant(tenant) => tenant.nodes.keys().copied().collect(),
                },
                None => BTreeSet::new(),
            }
        };
        let mesh: DocumentId = self.mesh.into();
        let admitted = most.get(&mesh).map(|(_, node)| listed(&mesh, *node)).unwrap_or_default();
        most.iter()
            .map(|(document, (_, node))| {
                let placed = listed(document, *node);
                let holds = |place: &usize| {
                    let id = self.world.node(*place).id();
                    admitted.contains(&id) && placed.contains(&id)
                };
                (*document, core.iter().copied().filter(holds).collect())
            })
            .collect()
    }

    /// Returns true if all nodes of `core` hold the same data of every document that they should host, including
    /// ciphertexts.
    pub(super) fn agree(&self, core: &BTreeSet<usize>) -> bool {
        self.holders_of(core).into_iter().all(|(document, holders)| {
            let all = holders.clone();
            let mut digests = holders.into_iter().map(|node| {
                let running = self.world.node(node).running.as_ref().filter(|running| running.writing.is_none())?;
                let held = running.replica.document(&document)?;
                let missing = held.tenant().map(|tenant| tenant.wanted_blobs()).unwrap_or_default();
                // Ignore ciphertexts that no host has any more, because their only copy was lost or is on a displaced
                // node.
                let anywhere = |hash: &BlobHash| {
                    all.iter().any(|node| {
                        self.world.node(*node).replica().is_some_and(|there| there.blob(&document, hash).is_some())
                    })
                };
                let complete =
                    missing.iter().all(|hash| running.replica.blob(&document, hash).is_some() || !anywhere(hash));
                complete.then(|| (held.shown_digest(), held.counting_statements()))
            });
            let Some(first) = digests.next() else { return true };
            first.is_some() && digests.all(|digest| digest == first)
        })
    }

    /// Describes what each node holds of the first document on which they disagree.
    fn describe_difference(&self, core: &BTreeSet<usize>) -> String {
        let held = |document: &DocumentId, node: usize| {
            let Some(running) = self.world.node(node).running.as_ref() else { return "does not run".to_owned() };
            let Some(held) = running.replica.document(document) else { return "has nothing".to_owned() };
            let wanted = held.tenant().map(|tenant| tenant.wanted_blobs()).unwrap_or_default();
            let missing = wanted.iter().filter(|hash| running.replica.blob(document, hash).is_none()).count();
            let digest = data_encoding::HEXLOWER.encode(&held.shown_digest()[..4]);
            format!("has {} statements, lacks {missing} ciphertexts, state {digest}", held.counting_statements())
        };
        for (document, holders) in self.holders_of(core) {
            let each: Vec<(usize, String)> = holders.into_iter().map(|node| (node, held(&document, node))).collect();
            if each.iter().any(|(_, what)| *what != each[0].1 || !what.contains("lacks 0")) {
                let each: Vec<String> = each.iter().map(|(node, what)| format!("n{} {what}", node + 1)).collect();
                return format!("of {document} {}", each.join("; "));
            }
        }
        "ciphertexts are lacking everywhere".to_owned()
    }

    /// I8: all hosts in `core` have every statement that an honest one of them acknowledged.
    fn everything_acknowledged(&mut self, core: &BTreeSet<usize>) {
        let holders = self.holders_of(core);
        let lost: Vec<(StatementId, DocumentId, usize)> = self
            .world
            .acknowledged()
            // Statements that were acknowledged only by a node that is down permanently or no longer hosts the document
            // may exist on its disk alone.
            .filter(|(_, (node, document))| holders.get(document).is_some_and(|holders| holders.contains(node)))
            .filter(|(id, (_, document))| {
                let holders = holders.get(document).map(Vec::as_slice).unwrap_or_default();
                holders.iter().any(|node| !self.world.node(*node).disk.has(id))
            })
            // A statement that has lost its effect need not reach all nodes.
            .filter(|(id, (node, document))| !self.is_idle(*node, document, id))
            .map(|(id, (node, document))| (*id, *document, *node))
            .collect();
        for (id, document, node) in lost {
            let kind = self.world.monitor.statements.get(&id).and_then(|statement| statement.body()).map(Body::kind);
            let kind = kind.unwrap_or("statement");
            let what =
                format!("I8: {kind} {id} of {document}, acknowledged by n{}, has not reached all nodes", node + 1);
            self.world.violation(what);
        }
    }

    fn is_idle(&self, node: usize, document: &DocumentId, id: &StatementId) -> bool {
        let held = self.world.node(node).replica().and_then(|replica| replica.document(document));
        held.is_some_and(|held| held.graph().index(id).is_some_and(|index| held.idle().contains(&index)))
    }

    /// I6: denials come into effect once enough custodians run.
    fn denials_in_effect(&mut self, tenant: usize, core: &BTreeSet<usize>) {
        let end = self.world.at() + RECOVERY;
        let holders = self.holders_of(core).remove(&self.tenants[tenant].document()).unwrap_or_default();
        while self.is_able(tenant, core) {
            let pending: Option<StatementId> = holders
                .iter()
                .filter_map(|node| self.state(*node, tenant))
                .find_map(|state| state.denials_from(std::ops::Bound::Unbounded).find(|denial| !denial.effective))
                .map(|denial| denial.statement);
            let Some(pending) = pending else { return };
            if self.world.at() >= end {
                let what = format!("I6: {pending} is not in effect {RECOVERY} ms after the healing");
                return self.world.violation(what);
            }
            self.pass(500);
        }
    }

    /// Returns true if every committee of the tenant's roots has enough members that run, are honest, are still placed,
    /// and are not fenced forever. Admins may have displaced too many custodians, and one that lost its store during a
    /// partition can look like two machines.
    pub(super) fn is_able(&self, tenant: usize, core: &BTreeSet<usize>) -> bool {
        let holders = self.holders_of(core).remove(&self.tenants[tenant].document()).unwrap_or_default();
        let cloned = holders.first().and_then(|node| self.state(*node, tenant)).map(|state| &state.cloned);
        let is_cloned = |member: usize| cloned.is_some_and(|cloned| cloned.contains(&self.world.node(member).id()));
        let counts =
            |member: &&usize| holders.contains(member) && !self.spoiled.contains(member) && !is_cloned(**member);
        let circles = self.share_holders_of_roots(tenant);
        self.tenants[tenant].root.is_some()
            && !self.is_frozen(tenant)
            && circles.iter().all(|circle| circle.is_enough(counts))
    }

    /// Checks that an authorised agent gets keys from every lessee.
    fn serve(&mut self, tenant: usize, core: &BTreeSet<usize>) {
        let holders = self.holders_of(core).remove(&self.tenants[tenant].document()).unwrap_or_default();
        let Some(node) = holders.first().copied().filter(|_| self.is_able(tenant, core)) else {
            return self.count("tenants left without a quorum");
        };
        let agent = &self.tenants[tenant].agents[0];
        let (id, instance) = (agent.id(), agent.instance.name());
        let Some(state) = self.state(node, tenant) else { return };
        if state.denial_of(&id, &instance).is_some() {
            return;
        }
        let served: Vec<(KeyId, bool)> = self.tenants[tenant]
            .keys
            .iter()
            .filter(|known| {
                let closed = state.policies.contains_key(&Scope::Keyring(known.keyring));
                let is_genuine = self.is_genuine(tenant, state, &known.keyring);
                let there = |hash: &BlobHash| {
                    let replica = self.world.node(node).replica();
                    replica.is_some_and(|replica| replica.blob(&self.tenants[tenant].document(), hash).is_some())
                };
                let alive = state.keys.get(&known.key).is_some_and(|key| {
                    !key.is_reserved
                        && releasable(key.state)
                        && key.versions.iter().all(|version| there(&version.wrapped.ciphertext))
                });
                let has_expired = state.expired_since(&known.key, WallTime(EPOCH)).is_some();
                // Too few voters may be left to end a halt.
                let is_halted = self.is_halted(node, state, &known.keyring);
                let is_for_clients = state.is_gateway_of(&known.keyring, &id)
                    || state.keys.get(&known.key).is_some_and(|key| key.attributes.is_some());
                alive && !has_expired && !is_halted && !is_for_clients && !closed && is_genuine
            })
            .map(|known| (known.key, known.leased))
            .collect();
        let leased: Vec<KeyId> = served.iter().filter(|(_, leased)| *leased).map(|(key, _)| *key).take(2).collect();
        let blind: Option<KeyId> = served.iter().find(|(_, leased)| !leased).map(|(key, _)| *key);
        let asked = holders.first().copied();
        for node in holders {
            // Custodians lease nothing to a cloned identity. A node that forgot its last statements may look like one.
            let id = self.world.node(node).id();
            let lessee = self.state(node, tenant).is_some_and(|state| {
                state.nodes.get(&id).is_some_and(|placement| placement.lessee) && !state.cloned.contains(&id)
            });
            for key in leased.iter().filter(|_| lessee) {
                self.must_serve(tenant, node, *key);
            }
        }
        if let Some((node, key)) = asked.zip(blind) {
            self.must_open(tenant, node, key);
        }
    }

    /// Returns true if a keyring's creator published the true public half, and no lessee claims otherwise.
    pub(super) fn is_genuine(&self, tenant: usize, state: &TenantState, keyring: &KeyringId) -> bool {
        state.keyrings.get(keyring).is_some_and(|keyring| keyring.accusers().is_empty())
            && !self.tenants[tenant].keyrings.iter().any(|known| known.id == *keyring && known.false_public)
    }

    /// Tries three times, because an epoch may change while partials are collected.
    fn must_open(&mut self, tenant: usize, node: usize, key: KeyId) {
        let before = self.world.monitor.coverage.of("opened blindly");
        for _ in 0..3 {
            self.ask_at(tenant, node, 0, key);
            self.pass(3_000);
            if self.world.monitor.coverage.of("opened blindly") > before {
                return;
            }
        }
        self.world.violation(format!("liveness: there is no blind release of {key} after the recovery"));
    }

    fn must_serve(&mut self, tenant: usize, node: usize, key: KeyId) {
        let before = self.world.monitor.coverage.of("released");
        let mut tries = 0;
        loop {
            self.release_at(tenant, node, 0, key);
            self.pass(3_500);
            tries += 1;
            if self.world.monitor.coverage.of("released") > before {
                return self.count("served in the end");
            }
            if tries == 3 {
                let what = format!("liveness: n{} does not release {key} after the recovery", node + 1);
                return self.world.violation(what);
            }
        }
    }
}

/// Returns true if the founder of a document chooses the rules of the newest level for it, as in most documents, and
/// in a tenant with disasters or fleets.
fn begins_at_newest_level(scenario: &Scenario, document: usize) -> bool {
    (document == TENANT + 1 && scenario.needs_newest_rules())
        || draw::chance(&mut super::stream(scenario, u64::from(u32::MAX) - 5 - document as u64), 700)
}
