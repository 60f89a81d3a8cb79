//! An index of the statements that decide who has which right.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, Role, Scope, keyring_id};
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, KeyringId, NamespaceId, NodeId, PrincipalId, RootId};
use keymesh_wire::kinds::{EndorsementRule, Object, Signer, TakesEffect};
use keymesh_wire::suite::Level;
use sha2::{Digest, Sha256};

use super::changes::ChangeIndex;
use super::equal_proposals::EqualProposals;
use super::role_assignment::{RoleAssignment, What};
use super::series::{History, Series};
use crate::archive::{pack, push_sparingly, record};
use crate::state::graph::{Graph, Index, narrow};

/// The positions in the graph of all statements that affect rights, by kind and with the data that is needed.
#[derive(Debug, Clone, Default)]
pub(super) struct Kinds {
    /// The indexes of the pivotal statements. They take little room, because the list includes archived ones.
    by_column: Vec<u32>,
    /// The pivotal statements that were valid in some pass.
    pub(super) once_valid: Series,
    /// The statements that may be in effect: they needed only their authors in some pass, have other supporters, or took
    /// effect in a block.
    pub(super) backed: Series,
    /// Blocks, each with the number of words that contain its pivotal statements and earlier ones, if that number grew.
    final_words: Vec<(u32, usize)>,
    /// Groups of equal proposals that are all in `backed`.
    backed_groups: BTreeSet<Index>,
    /// Additions and removals of admins.
    pub(super) admins: BTreeMap<PrincipalId, History>,
    /// The founders, and everyone whose addition is in `backed`.
    pub(super) possible_admins: BTreeSet<PrincipalId>,
    /// Suspensions of admins take, and their lifts give.
    pub(super) suspensions: BTreeMap<PrincipalId, History>,
    /// Suspensions, by the suspended admin and then by author.
    pub(super) suspended_by: BTreeMap<PrincipalId, BTreeMap<PrincipalId, Series>>,
    pub(super) placements: BTreeMap<NodeId, History>,
    /// All assignments of roles, in the order of the graph.
    pub(super) roles: Vec<RoleAssignment>,
    /// Assignments and revocations of roles.
    pub(super) role_histories: BTreeMap<What, History>,
    /// Assignments of roles, by author. A step is a decision of the admins, so it is not listed.
    pub(super) assigned_by: BTreeMap<PrincipalId, Series>,
    /// The places in `roles` of launchers, by name.
    pub(super) launchers: BTreeMap<String, Vec<usize>>,
    /// All statements about roots.
    pub(super) about_roots: Vec<Index>,
    /// Proposals of roots and reshares, by the custodians that they name.
    pub(super) custodians: BTreeMap<NodeId, Series>,
    pub(super) reshares: Vec<Index>,
    /// Replacements, by the root that they replace.
    pub(super) replacements: BTreeMap<RootId, Series>,
    pub(super) accept_provider: Vec<(Index, String)>,
    /// Replacements and retirements of roots.
    pub(super) succession: Vec<Index>,
    pub(super) namespaces: BTreeMap<NamespaceId, (Index, Option<NamespaceId>)>,
    pub(super) keyrings: BTreeMap<KeyringId, Vec<(Index, NamespaceId)>>,
    /// The endorsements of each proposal, except archived ones.
    pub(super) endorse: BTreeMap<Index, Vec<Index>>,
    pub(super) lost: Vec<(Index, Vec<NodeId>)>,
    pub(super) endorsements: Series,
    /// Admissions and removals of the mesh's nodes.
    pub(super) admit: Vec<(Index, NodeId)>,
    pub(super) remove_node: Vec<(Index, NodeId)>,
    /// The same, by node.
    pub(super) memberships: BTreeMap<NodeId, History>,
    /// Proposals to trust a certificate.
    pub(super) trust: Series,
    pub(super) distrust: BTreeMap<BlobHash, Series>,
    pub(super) name_voters: Vec<(Index, Vec<NodeId>)>,
    /// Restores with the same content, by its hash.
    pub(super) restore: BTreeMap<[u8; 32], Vec<Index>>,
    /// For each proposal or endorsement, the statements that withdraw it.
    pub(super) withdraw: BTreeMap<Index, Vec<Index>>,
    /// Proposals that the rules of a higher level apply.
    pub(super) adopt_level: Vec<(Index, Level)>,
    pub(super) equal: EqualProposals,
    pub(super) changes: ChangeIndex,
}

record!(Kinds {
    by_column,
    once_valid,
    backed,
    final_words,
    backed_groups,
    admins,
    possible_admins,
    suspensions,
    suspended_by,
    placements,
    roles,
    role_histories,
    assigned_by,
    launchers,
    about_roots,
    custodians,
    reshares,
    replacements,
    succession,
    namespaces,
    keyrings,
    endorse,
    lost,
    endorsements,
    admit,
    remove_node,
    memberships,
    trust,
    distrust,
    name_voters,
    restore,
    withdraw,
    adopt_level,
    accept_provider,
    equal,
    changes,
});

impl Kinds {
    /// Adds the statement at `index`, unless its kind does not affect rights.
    pub(super) fn add(&mut self, graph: &Graph, index: Index) {
        let statement = &graph.entries()[index].statement;
        let Some(body) = statement.body() else { return };
        if matches!(body.properties().object, Object::Root) {
            self.about_roots.push(index);
        }
        let Some(column) = graph.pivotal_column(index) else { return };
        self.by_column.push(narrow(index));
        self.changes.add(graph, index);
        if body.endorsement_rule() != EndorsementRule::Single
            && body.rights().signer != Signer::Proposer
            && !statement.is_step()
        {
            self.equal.add(graph, index, body, &self.endorse);
        }
        match statement.body() {
            Some(Body::AddAdmin(person)) => self.admins.entry(person.principal).or_default().given.insert(column),
            Some(Body::RemoveAdmin(who)) => self.admins.entry(*who).or_default().taken.insert(column),
            Some(Body::SuspendAdmin(who)) => {
                self.suspensions.entry(*who).or_default().taken.insert(column);
                self.suspended_by.entry(*who).or_default().entry(statement.author()).or_default().insert(column);
            }
            Some(Body::LiftSuspension(who)) => self.suspensions.entry(*who).or_default().given.insert(column),
            Some(Body::PlaceNode(new)) => self.placements.entry(new.node).or_default().given.insert(column),
            Some(Body::DisplaceNode(node)) => self.placements.entry(*node).or_default().taken.insert(column),
            Some(body @ (Body::Grant(_) | Body::Delegate(_) | Body::AssignRoles(_))) => {
                if !statement.is_step() {
                    self.assigned_by.entry(statement.author()).or_default().insert(column);
                }
                RoleAssignment::by(index, body).into_iter().for_each(|given| self.add_role(graph, given));
            }
            Some(Body::RevokeGrant(gone)) => {
                self.role_histories.entry((gone.principal, gone.role, gone.scope)).or_default().taken.insert(column);
            }
            Some(Body::ProposeRoot(spec)) => {
                let members = spec.committees.iter().flat_map(|committee| &committee.members);
                members.for_each(|node| self.custodians.entry(*node).or_default().insert(column));
            }
            Some(Body::ReshareRoot(change)) => {
                self.reshares.push(index);
                change.spec.members.iter().for_each(|node| self.custodians.entry(*node).or_default().insert(column));
            }
            Some(Body::ReplaceRoot(new)) => {
                self.succession.push(index);
                self.replacements.entry(new.root).or_default().insert(column);
            }
            Some(Body::RetireRoot(_) | Body::RetireTenant) => self.succession.push(index),
            Some(Body::AcceptProvider(provider)) => self.accept_provider.push((index, provider.clone())),
            Some(Body::DeclareLost(nodes)) => self.lost.push((index, nodes.clone())),
            Some(Body::SetEndorsements(_)) => self.endorsements.insert(column),
            Some(Body::AdoptLevel(level)) => self.adopt_level.push((index, *level)),
            Some(Body::AdmitNode(card)) => {
                self.admit.push((index, card.node));
                self.memberships.entry(card.node).or_default().given.insert(column);
            }
            Some(Body::RemoveNode(node)) => {
                self.remove_node.push((index, *node));
                self.memberships.entry(*node).or_default().taken.insert(column);
            }
            Some(Body::TrustEvidence(_)) => self.trust.insert(column),
            Some(Body::DistrustEvidence(gone)) => self.distrust.entry(*gone).or_default().insert(column),
            Some(Body::NameVoters(nodes)) => self.name_voters.push((index, nodes.clone())),
            Some(body @ Body::Restore(_)) => self.restore.entry(content_hash(body)).or_default().push(index),
            Some(Body::Withdraw(target)) => {
                if let Some(target) = graph.index(target) {
                    self.withdraw.entry(target).or_default().push(index);
                }
            }
            Some(Body::CreateNamespace(new)) => {
                self.namespaces.insert(statement.id().into(), (index, new.parent));
            }
            Some(Body::CreateKeyring(new)) => {
                let id = keyring_id(&statement.document(), &statement.author(), &new.nonce);
                self.keyrings.entry(id).or_default().push((index, new.namespace));
            }
            Some(Body::Endorse(target)) => {
                if let Some(target) = graph.index(target) {
                    self.endorse.entry(target).or_default().push(index);
                    self.equal.add_signature(graph, index, target);
                }
            }
            _ => {}
        }
    }

    fn add_role(&mut self, graph: &Graph, given: RoleAssignment) {
        self.role_histories.entry(given.what()).or_default().given.insert(graph.column(given.index));
        if let Some(name) = given.name(graph).filter(|_| given.role == Role::Launcher) {
            self.launchers.entry(name.to_owned()).or_default().push(self.roles.len());
        }
        push_sparingly(&mut self.roles, given);
    }

    /// Records that a statement is valid in a pass, in which it needs this number of admins. `waits` selects the proposals
    /// that only a block lets take effect.
    pub(super) fn note_valid(&mut self, graph: &Graph, index: Index, required: usize, waits: impl Fn(&Body) -> bool) {
        let Some(column) = graph.pivotal_column(index) else { return };
        self.once_valid.insert(column);
        let statement = |index: Index| &graph.entries()[index].statement;
        let proposal = match statement(index).body() {
            Some(Body::Endorse(target)) => graph.index(target).unwrap_or(index),
            _ => index,
        };
        if statement(proposal).signed_body().is_some_and(waits) {
            return;
        }
        if required <= 1 {
            self.back(graph, index);
        }
        let group = self.equal.group_of(proposal);
        if let Some(group) = group.filter(|group| self.equal.authors(*group) > 1) {
            if self.backed_groups.insert(group) {
                let all: Vec<Index> = self.equal.proposals(group).collect();
                all.into_iter().for_each(|equal| self.back(graph, equal));
            }
            self.back(graph, proposal);
        } else if statement(proposal).author() != statement(index).author() {
            self.back(graph, proposal);
        }
    }

    /// Returns the pivotal statement in a column.
    pub(super) fn in_column(&self, column: usize) -> Index {
        self.by_column[column] as Index
    }

    /// Frees spare capacity.
    pub(super) fn compact(&mut self) {
        pack(&mut self.role_histories);
        pack(&mut self.endorse);
        self.by_column.shrink_to_fit();
        self.roles.shrink_to_fit();
        self.endorse.values_mut().for_each(Vec::shrink_to_fit);
    }

    /// Records that a pivotal statement may be in effect.
    pub(super) fn back(&mut self, graph: &Graph, index: Index) {
        self.backed.insert(graph.column(index));
        if let Some(Body::AddAdmin(person)) = graph.entries()[index].statement.body() {
            self.possible_admins.insert(person.principal);
        }
    }

    /// Records the statements that a block made final.
    pub(super) fn note_final(&mut self, graph: &Graph, block: u32, new: &[Index]) {
        let words = new.iter().filter_map(|index| Some(graph.pivotal_column(*index)? / 64 + 1)).max();
        if let Some(words) = words.filter(|words| *words > self.words_before(block)) {
            self.final_words.push((block, words));
        }
    }

    /// Returns the number of words that contain the pivotal statements of all blocks before this one.
    pub(super) fn words_before(&self, block: u32) -> usize {
        let earlier = &self.final_words[..self.final_words.partition_point(|(number, _)| *number < block)];
        earlier.last().map_or(0, |(_, words)| *words)
    }

    /// Returns the assignment of a role by a statement.
    pub(super) fn role(&self, index: Index, role: Role) -> Option<&RoleAssignment> {
        let from = &self.roles[self.roles.partition_point(|given| given.index < index)..];
        from.iter().take_while(|given| given.index == index).find(|given| given.role == role)
    }

    /// Returns the roles that were ever assigned to a principal or revoked from it.
    pub(super) fn roles_of(&self, who: PrincipalId) -> impl Iterator<Item = What> {
        // Starting from any role of the principal, its others are next to it.
        let some = (who, Role::Launcher, Scope::Tenant);
        let is_theirs = move |what: &What| what.0 == who;
        let before = self.role_histories.range(..some).rev().map(|(what, _)| *what).take_while(is_theirs);
        before.chain(self.role_histories.range(some..).map(|(what, _)| *what).take_while(is_theirs))
    }

    /// Returns the assignments of the role `launcher` under a name, in the order of the graph.
    pub(super) fn launchers_named<'k>(&'k self, name: &str) -> impl Iterator<Item = &'k RoleAssignment> + use<'k> {
        self.launchers.get(name).into_iter().flatten().map(|place| &self.roles[*place])
    }
}

/// Returns the hash by which equal proposals are found.
pub(super) fn content_hash(body: &Body) -> [u8; 32] {
    Sha256::digest(codec::encode(body)).into()
}

/// Returns true if a statement of this kind can void other authors' statements, or end such a denial. These kinds remove
/// an admin, a role or a placement at once, or lift a suspension.
pub(super) fn decides_over_others(body: &Body) -> bool {
    let kind = body.properties();
    let is_about_rights = matches!(kind.object, Object::Admins | Object::Roles | Object::Placement);
    (is_about_rights && kind.takes_effect == TakesEffect::Restricts) || matches!(body, Body::LiftSuspension(_))
}
