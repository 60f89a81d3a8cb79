//! The steps in one tenant: place it on the successors, move the shares of its roots, and displace the nodes that leave.
//!
//! A displaced node can neither use its shares nor pass on ciphertexts, so that step is the last one (I11).

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::planner::Handover;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Root, RootCommittee};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, Placement, Reshare};
use keymesh_wire::ids::{BlobHash, NodeId};
use keymesh_wire::printable::shell_word;

use super::{Run, names_of, sending, turn};
use crate::error::AdminError;
use crate::fleet::outdated_files;
use crate::report::epoch_progress::{EpochProgress, epochs_in_progress};
use crate::report::handover::{Readiness, StepState};
use crate::report::outcome::StatementStatus;
use crate::root::change;
use crate::rules::layout::with_obstacles;
use crate::session::audit_log::saved;
use crate::session::change_set::{ChangeSet, name_of, status_of};
use crate::session::committee::{matched, text_of};
use crate::session::connect::{self, FetchedTenant, NodeSelection};
use crate::session::env::{ChangedDocument, Door, Env};
use crate::session::equal_proposal;
use crate::session::names::principal_names;
use crate::session::snapshot::{Source, needed_ciphertexts};
use crate::tenant::displace::stop_without;
use crate::tenant::placement::{placement, send_placements};
use crate::text::format::{count, list_words};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::time::moment;
use keymesh_advisor::situation::{Action, Committee, Goal, Operation, Situation, Surroundings, last_placement};

/// A tenant as one round sees it.
struct Tenant<'t> {
    read: &'t FetchedTenant,
    state: &'t TenantState,
    names: Names,
    leaving: BTreeSet<NodeId>,
}

impl Run {
    /// Takes the next step in a tenant, unless it never was on the nodes that leave.
    pub(super) fn move_tenant(&mut self, env: &Env, read: FetchedTenant) -> Result<(), AdminError> {
        let (document, state) = (&read.held.document, read.held.tenant());
        let cards = self.nodes.leaving.iter();
        let names = cards.fold(principal_names(env, state), |names, card| names.with(card.node, card.name.clone()));
        let leaving = self.nodes.leaving.iter().map(|card| card.node).collect();
        let tenant = Tenant { read: &read, state, names, leaving };
        let was_placed = |node: &NodeId| equal_proposal::done(document, &Body::DisplaceNode(*node)).is_some();
        if !tenant.depends_on_them() && !tenant.leaving.iter().any(was_placed) {
            return Ok(());
        }
        self.nodes.leaving.iter().for_each(|card| outdated_files::before_removal(env, document, card));
        if self.only.is_none_or(|only| only == state.tenant) {
            let changes = tenant.changes(env)?;
            self.note_spare_proposals(document, move |env| Ok(changes(env)));
        }
        let steps = [Self::place, Self::move_shares, Self::await_copies, Self::displace];
        for step in steps {
            let Some((what, state)) = step(self, env, &tenant)? else { continue };
            if !self.record(name_of(document), what, state) {
                return Ok(());
            }
        }
        let unsaved = self
            .nodes
            .leaving
            .iter()
            .filter(|card| was_placed(&card.node) && !saved::exists(env, state.tenant, card.node));
        self.report.afterwards.splice(..0, unsaved.map(|card| tenant.saving(&card.name)));
        self.report.afterwards.extend(tenant.advice());
        Ok(())
    }

    fn place(&mut self, env: &Env, tenant: &Tenant<'_>) -> Result<Option<(String, StepState)>, AdminError> {
        let new = self.new_placements(tenant);
        // A tenant that has left these nodes in another way needs no successors.
        if self.nodes.successors.is_empty() || !(new.is_empty() || tenant.depends_on_them()) {
            return Ok(None);
        }
        let what = format!("place it on {}", list_words(&names_of(&self.nodes.successors)));
        // Find out first whether the roots can move there at all.
        if let Some(Err(blocked)) = self.next_reshare(tenant).filter(|_| !new.is_empty()) {
            return Ok(Some((what, blocked)));
        }
        let bodies: Vec<Body> = new.into_iter().map(Body::PlaceNode).collect();
        if let Some(state) = self.claim(&tenant.read.held, &bodies) {
            return Ok(Some((what, state)));
        }
        let (changes, successors) = (tenant.changes(env)?, self.nodes.successors.clone());
        self.sign(move |env| {
            sending(env, changes(env), &bodies, move |env, changes| send_placements(env, changes, &successors))
        });
        Ok(Some((what, turn::confirming())))
    }

    /// Returns the placements of the successors that the tenant lacks. They lease keyrings if the nodes that leave do. No one
    /// inherits the claim that hardware is the tenant's own.
    fn new_placements(&self, tenant: &Tenant<'_>) -> Vec<Placement> {
        // Admins may have displaced a node long before they replace it.
        let mut old = tenant.leaving.iter().filter_map(|node| last_placement(&tenant.read.held.document, node));
        let mut staying = tenant.state.nodes.values().filter(|at| !tenant.leaving.contains(&at.node));
        let leases = old.all(|at| at.lessee) || !staying.any(|at| at.lessee);
        let new = self.nodes.successors.iter().filter(|card| !tenant.state.nodes.contains_key(&card.node));
        new.map(|card| placement(card, leases)).collect()
    }

    fn move_shares(&mut self, env: &Env, tenant: &Tenant<'_>) -> Result<Option<(String, StepState)>, AdminError> {
        let reshare = match self.next_reshare(tenant) {
            Some(Ok(reshare)) => reshare,
            other => {
                let state = other.and_then(Result::err).or_else(|| tenant.awaited_shares(&self.up));
                return Ok(Some(("move the shares of its roots".to_owned(), state.unwrap_or(StepState::Done))));
            }
        };
        let (sharing, held) = (reshare.sharing, &tenant.read.held);
        let what = format!("give {} to \"{}\"", short(&sharing.root), text_of(&reshare.spec, &tenant.names));
        let state = match self.claim(held, &[Body::ReshareRoot(reshare.clone())]) {
            Some(state @ StepState::Nodes { .. }) => {
                let epochs = epochs_in_progress(&held.document, tenant.state, sharing.root, &tenant.names, env.now());
                let why = epochs.iter().filter(|epoch| epoch.sharing == sharing).find_map(EpochProgress::waits_for);
                why.map_or(state, |why| StepState::Nodes { why: format!("it {why}") })
            }
            Some(state) => state,
            None => {
                let name = name_of(&held.document);
                let (changes, shown) = (tenant.changes(env)?, format!("{name}: {what}"));
                self.sign(move |env| {
                    env.progress(shown);
                    let plan = change::propose(env, changes(env), reshare)?;
                    let named = move |warning: &String| format!("{name}: {warning}");
                    Ok(plan.map(move |proposed| proposed.warnings.iter().map(named).collect()).into())
                });
                turn::confirming()
            }
        };
        Ok(Some((what, state)))
    }

    /// Returns the change of the first committee with a node that leaves, or what prevents it.
    fn next_reshare(&self, tenant: &Tenant<'_>) -> Option<Result<Reshare, StepState>> {
        let (root, place, committee) =
            tenant.committees().find(|(.., committee)| tenant.has_one_of(&committee.spec))?;
        let (state, id) = (tenant.state, short(&root.id));
        let mut placed: BTreeMap<NodeId, Placement> = state.nodes.clone();
        placed.extend(self.new_placements(tenant).into_iter().map(|at| (at.node, at)));
        let successors = self.nodes.successors.iter().map(|card| card.node);
        let successors: Vec<NodeId> = successors.filter(|node| !state.lost.contains(node)).collect();
        // Other custodians that are gone cannot take part in the new committee either.
        let layout = Committee::in_tenant(&committee.spec, state, &tenant.names);
        let gone = layout.members.iter().filter(|member| member.is_out());
        let leaving = tenant.leaving.iter().copied().chain(gone.map(|member| member.node)).collect();
        let accepted = &state.accepted_providers;
        let handover = Handover { leaving: &leaving, successors: &successors, placed: &placed, accepted };
        let blocked = |why: String| Some(Err(StepState::Blocked { why }));
        let (spec, option) = (handover.committee(&root.specs(), place.into()), format!(" {}", tenant.option()));
        let around = Surroundings { up: self.up.clone(), ..Surroundings::of_document(state, &tenant.names) };
        let goal = Goal::Replace { root: root.id, place: place.into(), leaving: &tenant.leaving };
        let lost = committee.spec.members.iter().copied().filter(|node| tenant.is_declared_lost(node));
        let next = Situation::of_root(state, root, &around).after([&Body::DeclareLost(lost.collect())]).next(goal)?;
        // A replaced root that keys still need moves like any other.
        let can_move = match &next.action {
            Action::Reshare { lost, .. } => lost.is_empty(),
            other => *other == Action::FinishReplacement && !committee.frozen,
        };
        if !can_move {
            let advice =
                spec.map_or_else(|| next.words(&option), |to| next.words_with(&option, &text_of(&to, &tenant.names)));
            return blocked(format!("the custodians of {id} cannot hand over their shares; {advice}"));
        }
        let Some(spec) = spec else {
            let unable = with_obstacles(layout.members.iter().filter(|member| !tenant.leaving.contains(&member.node)));
            let without = if unable.is_empty() { unable } else { format!(" and without {unable}") };
            return blocked(format!(
                "with these nodes{without}, {id} would not survive the loss of one, or a provider could open it alone; name more \
                 nodes after --with, or place nodes with `keymesh tenant place NODE{option}`, and {}",
                next.words_with(&option, "T of NODE ...")
            ));
        };
        let sharing = EpochRef { root: root.id, committee: place, epoch: committee.epoch + 1 };
        Some(Ok(Reshare { sharing, spec: matched(&tenant.read.held.document, root, place, spec), recovery: None }))
    }

    /// Waits until the nodes that stay have the ciphertexts of all keys. A new node gets them after the statements.
    fn await_copies(&mut self, env: &Env, tenant: &Tenant<'_>) -> Result<Option<(String, StepState)>, AdminError> {
        let (document, what) = (&tenant.read.held.document, "copy its keys to the other nodes".to_owned());
        if self.copied.contains(&tenant.state.tenant) {
            return Ok(Some((what, StepState::Done)));
        }
        let mut missing = needed_ciphertexts(document);
        let revocable = tenant.state.blobs_revocable_at(env.now());
        missing.retain(|hash| tenant.state.keys_need_blob(hash) || revocable.contains(hash));
        let source = Source::all_nodes(env)?;
        let stays = |node: NodeId| tenant.state.nodes.contains_key(&node) && !tenant.leaving.contains(&node);
        let doors = connect::every_door(env, &env.mesh_document()?.document).into_iter();
        let (doors, mut old): (Vec<_>, Vec<_>) = doors.partition(|door| door.node.is_some_and(stays));
        let may_return = |node: NodeId| tenant.state.nodes.contains_key(&node) && !tenant.is_declared_lost(&node);
        old.retain(|door| door.node.is_some_and(may_return));
        if doors.is_empty() {
            let why = "it would have no node left that accepts connections; name one after --with".to_owned();
            return Ok(Some((what, StepState::Blocked { why })));
        }
        let remove_found = |door: &Door, missing: &mut BTreeSet<BlobHash>| {
            source.open(document.id(), door).ok()?.find_ciphertexts(missing, |_| Ok(())).ok()
        };
        for door in &doors {
            // Another node may have what this one does not return.
            remove_found(door, &mut missing);
        }
        // Waiting cannot save a destroyed key that no node has.
        let mut nowhere: BTreeSet<_> =
            missing.iter().copied().filter(|hash| !tenant.state.keys_need_blob(hash)).collect();
        if !nowhere.is_empty() && old.iter().all(|door| remove_found(door, &mut nowhere).is_some()) {
            missing = &missing - &nowhere;
        }
        if missing.is_empty() {
            self.copied.insert(tenant.state.tenant);
            return Ok(Some((what, StepState::Done)));
        }
        let why = format!(
            "they lack {}, which they fetch from any admitted node that runs",
            count(missing.len(), "ciphertext")
        );
        Ok(Some((what, StepState::Nodes { why })))
    }

    fn displace(&mut self, env: &Env, tenant: &Tenant<'_>) -> Result<Option<(String, StepState)>, AdminError> {
        let (state, what) = (tenant.state, format!("displace {}", list_words(&self.report.leaving)));
        let placed = tenant.leaving.iter().filter(|node| state.nodes.contains_key(node));
        let bodies: Vec<Body> = placed.map(|node| Body::DisplaceNode(*node)).collect();
        let blocked = |why: &str| Ok(Some((what.clone(), StepState::Blocked { why: why.to_owned() })));
        if !bodies.is_empty() && state.live_roots().next().is_none() && tenant.has_leaving_voter() {
            return blocked(&format!(
                "until it has a root, its first nodes vote on its changes; first run `keymesh root create {}`",
                tenant.option()
            ));
        }
        if let Some(stop) = stop_without(state, &tenant.names, &bodies) {
            return blocked(&format!("{}; {}", stop.effect(), stop.remedy(&format!(" {}", tenant.option()))));
        }
        if !(bodies.is_empty() || tenant.keeps_known_node() || self.command.machines_ready) {
            let option = tenant.option();
            let fleets = format!(", give fleets a new file from `keymesh fleet file {option}`");
            let why = format!(
                "its machines may know only nodes that leave. First {}. Then run `keymesh-agent boot install` \
                 where disks open at boot{}, and add {}",
                tenant.updating_machines(),
                if state.fleets.is_empty() { "" } else { &fleets },
                Readiness::Machines
            );
            self.report.unconfirmed.insert(Readiness::Machines);
            return blocked(&why);
        }
        let waits = match self.claim(&tenant.read.held, &bodies) {
            Some(StepState::Done) if tenant.depends_on_them() => turn::confirming(),
            Some(state) => state,
            None => {
                let changes = tenant.changes(env)?;
                self.sign(move |env| {
                    sending(env, changes(env), &bodies, |env, changes| changes.send(env, NodeSelection::All))
                });
                turn::confirming()
            }
        };
        Ok(Some((what, waits)))
    }
}

impl Tenant<'_> {
    /// Returns the function that starts a change set. The first question names the mesh, and later ones this tenant.
    fn changes(&self, env: &Env) -> Result<impl FnOnce(&Env) -> ChangeSet + use<>, AdminError> {
        let changed = ChangedDocument::Tenant { id: self.state.tenant, name: self.state.name.clone() };
        let changes = ChangeSet::on(self.read.held.clone(), self.read.doors.clone(), env.signer()?);
        Ok(move |env: &Env| {
            env.note_changed(changed);
            changes
        })
    }

    /// Returns the committees of the roots whose custodians have to keep their shares. These include needed roots that are
    /// retired.
    fn committees(&self) -> impl Iterator<Item = (&Root, u8, &RootCommittee)> {
        let kept = self.state.roots.values().filter(|root| root.is_made() && !self.state.may_erase_root(root));
        kept.flat_map(|root| (0..).zip(&root.committees).map(move |(place, committee)| (root, place, committee)))
    }

    /// Returns true if enough admins declared a node lost. The state shows that only after the next block.
    fn is_declared_lost(&self, node: &NodeId) -> bool {
        let (document, graph) = (&self.read.held.document, self.read.held.document.graph());
        graph.frame().iter().map(|index| &graph.entries()[*index].statement).any(|statement| {
            matches!(statement.body(), Some(Body::DeclareLost(nodes)) if nodes.contains(node))
                && status_of(document, &statement.id()) == StatementStatus::Effective
        }) || self.state.lost.contains(node)
    }

    fn has_leaving_voter(&self) -> bool {
        self.read.held.document.voters().iter().any(|committee| self.has_one_of(committee))
    }

    /// Returns true if a node stays that the configurations of all machines should have, because it was placed before the
    /// first one enrolled, and before the first fleet.
    fn keeps_known_node(&self) -> bool {
        let bodies = self.read.held.document.graph().entries().iter().filter_map(|entry| entry.statement.body());
        let earlier = bodies.take_while(|body| !matches!(body, Body::VoteEnrolment(_) | Body::SetFleet(_)));
        let mut placed = earlier.flat_map(|body| match body {
            Body::TenantGenesis(genesis) => genesis.nodes.iter().map(|at| at.node).collect(),
            Body::PlaceNode(at) => vec![at.node],
            _ => Vec::new(),
        });
        let stays = |node: &NodeId| !self.leaving.contains(node) && !self.names.is_removed(node);
        (self.state.enrolments.is_empty() && self.state.fleets.is_empty())
            || placed.any(|node| self.state.nodes.contains_key(&node) && stays(&node))
    }

    fn has_one_of(&self, committee: &CommitteeSpec) -> bool {
        committee.members.iter().any(|member| self.leaving.contains(member))
    }

    /// Returns true if a node that leaves stores the tenant, votes on its changes, or has a share that it needs.
    fn depends_on_them(&self) -> bool {
        self.leaving.iter().any(|node| self.state.nodes.contains_key(node))
            || !self.read.held.document.needed_nodes().is_disjoint(&self.leaving)
            || self.committees().any(|(.., committee)| self.has_one_of(&committee.spec))
    }

    /// Returns what the roots still need from the nodes that leave, after all committees have other members.
    fn awaited_shares(&self, up: &BTreeSet<NodeId>) -> Option<StepState> {
        let list = |nodes: Vec<&NodeId>| (!nodes.is_empty()).then(|| list_words(&self.names.sorted(nodes)));
        let can_erase =
            |node: &&NodeId| self.leaving.contains(node) && up.contains(node) && self.state.nodes.contains_key(node);
        for (root, _, committee) in self.committees() {
            let (id, members) = (short(&root.id), &committee.spec.members);
            let mut terms = root.hardware.iter();
            if let Some(served) = terms.find(|served| self.state.servers_of(served).is_subset(&self.leaving)) {
                let term = &served.term.name;
                let why = format!(
                    "no other node can use the key of hardware term {term}; see `keymesh node hardware --help`"
                );
                return Some(StepState::Blocked { why });
            }
            if !committee.specs.iter().any(|spec| self.has_one_of(spec)) {
                continue;
            }
            let without_secrets = self.state.custodians_without_used_secrets(root);
            let lacks = |node: &&NodeId| !committee.holders.contains(node) || without_secrets.contains(node);
            if let Some(lacking) = list(members.iter().filter(lacks).collect()) {
                return Some(StepState::Nodes {
                    why: format!("new shares of {id} have not reached {lacking}, which must run"),
                });
            }
            // A displaced node would never learn that it can erase its share.
            let old = committee
                .past
                .iter()
                .flat_map(|past| past.spec.members.iter().filter(|node| !past.erased.contains(node)));
            if let Some(old) = list(old.filter(can_erase).collect()) {
                return Some(StepState::Nodes { why: format!("old shares of {id} are not yet erased at {old}") });
            }
        }
        if let Some(nodes) = list(self.leaving.iter().filter(|node| self.state.has_last_set_secret(node)).collect()) {
            let why = format!(
                "no other custodian has the set secrets of {nodes}; see `keymesh tenant post-quantum {}`",
                self.option()
            );
            return Some(StepState::Nodes { why });
        }
        // Custodians keep a retired root for a day, in case the copies of its keys are false.
        self.state.live_roots().filter(|root| self.state.may_erase_root(root)).find_map(|root| {
            let holding =
                root.committees.iter().flat_map(|of| of.spec.members.iter().filter(|node| !of.erased.contains(node)));
            let (nodes, after) = (list(holding.filter(can_erase).collect())?, moment(root.erase_after?));
            let why =
                format!("the retired {} is kept at {nodes} until {after}; repeat the command then", short(&root.id));
            Some(StepState::Blocked { why })
        })
    }

    /// Returns the option for advised commands, because one run covers several tenants.
    fn option(&self) -> String {
        format!("--tenant {}", shell_word(&self.state.name))
    }

    /// Returns the advice to save a node's audit log. The log grows until the node is removed, so this is no earlier step.
    fn saving(&self, node: &str) -> String {
        format!(
            "FIRST, unless its disk is lost, save the audit log of {node} while it runs, or reports about its time stay \
             incomplete: keymesh audit save {node} {}",
            self.option()
        )
    }

    /// Returns the advice to give the present nodes to machines.
    fn updating_machines(&self) -> String {
        format!(
            "run `keymesh agent config {} --out nodes.toml` in an empty directory, copy nodes.toml and nodes.pins to \
             that tenant's machines and gateways, and run `keymesh-agent update-nodes nodes.toml` there (if a \
             gateway.toml sets `nodes`, copy that line from nodes.toml, too)",
            self.option()
        )
    }

    /// Returns what the admins should do after the nodes have left.
    fn advice(&self) -> Vec<String> {
        let name = shell_word(&self.state.name);
        let could_open = |root: &&Root| {
            let held = |spec: &CommitteeSpec| spec.members.iter().filter(|node| self.leaving.contains(node)).count();
            let had_enough = |of: &RootCommittee| {
                of.specs.iter().any(|spec| held(spec) >= Operation::BlindRelease.needs(spec.quorum()))
            };
            root.replaced_by.is_none() && root.committees.iter().all(had_enough)
        };
        let exposed = self.state.live_roots().filter(could_open).map(|root| {
            let id = short(&root.id);
            let to: Vec<String> = root.specs().iter().map(|spec| format!("--to \"{}\"", text_of(spec, &self.names))).collect();
            format!(
                "earlier copies of these nodes' disks together open {id}; unless you trust their owner, replace it: keymesh root \
                 replace {id} --tenant {name} {}",
                to.join(" ")
            )
        });
        let usual = [
            format!("list the keys that these nodes could read: keymesh key rotate --due --dry-run --tenant {name}"),
            self.updating_machines(),
        ];
        exposed.chain(usual).collect()
    }
}
