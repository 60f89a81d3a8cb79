//! Folds a tenant's roots, namespaces, keyrings, roles and policies. Each depends only on the set of valid statements.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use keymesh_wire::body::{Body, EpochRef, HardwareTerm, Named, Scope, keyring_id};
use keymesh_wire::ids::{BlobHash, KeyringId, MeshId, NamespaceId, NodeId, RootId};
use keymesh_wire::suite::Level;

use super::accusations::Sharings;
use super::keys::names;
use super::{GrantedRole, Keyring, Namespace, PolicyHead, Root, RootClaim, RootCommittee, ServedTerm, TenantState};
use crate::evidence;
use crate::state::authority::{Authority, Rule, Succession};
use crate::state::epochs::{CommitteeEpochs, EpochLog};
use crate::state::graph::{Graph, Index};

/// The outcome that each member attested for one attempt.
type Attested = BTreeMap<NodeId, BTreeSet<(BlobHash, Vec<u8>)>>;

impl TenantState {
    /// Folds the roots from the statements in effect and the custodians' `logs` of epochs. The custodians in `lost` have
    /// permanently lost their shares, and the rules of `level` apply.
    pub(in crate::state) fn roots_by(
        graph: &Graph,
        valid: &[Index],
        logs: &BTreeMap<EpochRef, EpochLog<'_>>,
        succession: &Succession,
        (level, lost): (Level, BTreeSet<NodeId>),
    ) -> OrdMap<RootId, Root> {
        let document = graph.document();
        let mut state = Self::empty(document.into(), MeshId::from_bytes(*document.as_bytes()), String::new(), 0);
        (state.level, state.lost) = (Some(level), lost);
        state.fold_roots(graph, valid, logs, succession, &BTreeSet::new());
        state.roots
    }

    /// Folds the roots. Returns the sharings that are `wanted`, whether they are still in use or not.
    pub(super) fn fold_roots(
        &mut self,
        graph: &Graph,
        valid: &[Index],
        logs: &BTreeMap<EpochRef, EpochLog<'_>>,
        succession: &Succession,
        wanted: &BTreeSet<EpochRef>,
    ) -> Sharings {
        self.roots.clear();
        self.is_retired = succession.is_tenant_retired();
        for statement in valid.iter().map(|index| &graph.entries()[*index].statement) {
            if let Some(Body::ProposeRoot(spec)) = statement.body() {
                let id = RootId::from(statement.id());
                let committees = spec.committees.iter().map(|spec| RootCommittee {
                    spec: spec.clone(),
                    public: None,
                    epoch: 0,
                    since: None,
                    holders: BTreeSet::new(),
                    past: Vec::new(),
                    before: None,
                    moving: BTreeSet::new(),
                    specs: vec![spec.clone()],
                    handovers: Vec::new(),
                    frozen: false,
                    erased: BTreeSet::new(),
                    accused: Vec::new(),
                    attempt: None,
                    attested: BTreeSet::new(),
                    claims: Vec::new(),
                    conflict: false,
                });
                let served = |term: &HardwareTerm| ServedTerm { term: term.clone(), nodes: BTreeSet::new() };
                let root = Root {
                    id,
                    committees: committees.collect(),
                    hardware: spec.hardware.iter().map(served).collect(),
                    live: false,
                    replaced_by: succession.replaced_by(&id),
                    retired: succession.is_retired(&id),
                    ends_versions: succession.ends_versions(&id),
                    erase_after: succession.erase_after(&id),
                };
                self.roots.insert(id, root);
            }
        }
        // By committee and attempt, the outcome that each member attested.
        let mut outcomes: BTreeMap<(RootId, u8), BTreeMap<u32, Attested>> = BTreeMap::new();
        for statement in valid.iter().map(|index| &graph.entries()[*index].statement) {
            if let Some(Body::AttestRoot(attestation)) = statement.body() {
                let committee = outcomes.entry((attestation.root, attestation.committee)).or_default();
                let outcome = (attestation.transcript, attestation.public.clone());
                let attempt = committee.entry(attestation.attempt).or_default();
                attempt.entry(statement.author()).or_default().insert(outcome);
            }
        }
        for ((root, committee), attempts) in outcomes {
            let Some(root) = self.roots.get_mut(&root) else { continue };
            let Some(committee) = root.committees.get_mut(usize::from(committee)) else { continue };
            for (attempt, mut attested) in attempts {
                attested.retain(|node, _| committee.spec.members.contains(node));
                committee.attested.extend(attested.keys());
                let distinct: BTreeSet<_> = attested.values().flatten().collect();
                committee.conflict |= distinct.len() > 1;
                committee.claims.extend(distinct.iter().map(|(transcript, public)| RootClaim {
                    attempt,
                    transcript: *transcript,
                    public: public.clone(),
                }));
                // An honest member attests only one outcome, so at most one outcome has all members. If a dishonest one
                // attests another one later, admins must decide, but the root remains in use.
                let all = attested.len() == committee.spec.members.len();
                let agreed =
                    |outcome: &&&(BlobHash, Vec<u8>)| all && attested.values().all(|said| said.contains(**outcome));
                let mut agreed = distinct.iter().filter(agreed);
                if let (Some((_, public)), None, None) = (agreed.next(), agreed.next(), committee.attempt) {
                    (committee.public, committee.attempt) = (Some(public.clone()), Some(attempt));
                }
            }
            if committee.public.is_some() {
                committee.claims.clear();
            }
        }
        for statement in valid.iter().map(|index| &graph.entries()[*index].statement) {
            if let Some(Body::ServeHardware(of)) = statement.body()
                && let Some(root) = self.roots.get_mut(&of.root)
                && let Some(served) = root.hardware.get_mut(usize::from(of.term))
            {
                served.nodes.insert(statement.author());
            }
        }
        let sharings = self.fold_epochs(logs, wanted);
        self.for_each_root(|root| root.live = root.is_made() && !root.is_closed());
        sharings
    }

    /// Returns the root that protects the keyrings of a root now: itself, or the one that replaced it.
    fn present_root(&self, root: RootId) -> RootId {
        let mut present = root;
        // Until the new root is made, nothing can be sealed to it.
        while let Some(next) = self.roots.get(&present).and_then(|root| root.replaced_by)
            && self.roots.get(&next).is_some_and(Root::is_made)
        {
            present = next;
        }
        present
    }

    /// Updates the nodes whose identity two machines used.
    pub(super) fn fold_machines(&mut self, graph: &Graph) {
        // Include placed nodes, because a future custodian already signs statements: it offers the keys for its shares.
        let speaks = |who: &&NodeId| self.nodes.contains_key(who) || self.is_custodian(who);
        let of = |nodes: &BTreeSet<NodeId>| nodes.iter().filter(speaks).copied().collect();
        (self.forked, self.cloned) = (of(graph.forked()), of(graph.cloned()));
    }

    pub(super) fn for_each_root(&mut self, mut change: impl FnMut(&mut Root)) {
        for id in self.roots.keys().copied().collect::<Vec<_>>() {
            if let Some(root) = self.roots.get_mut(&id) {
                change(root);
            }
        }
    }

    /// Returns the later epochs of the committees. The committees determine which votes count, and not the authors'
    /// rights.
    fn fold_epochs(&mut self, logs: &BTreeMap<EpochRef, EpochLog<'_>>, wanted: &BTreeSet<EpochRef>) -> Sharings {
        let (mut sharings, lost) = (Sharings::new(), self.lost.clone());
        let survives_losses = self.has(Rule::RETIRED_ROOTS_SURVIVE_LOSSES);
        self.for_each_root(|root| {
            for (place, committee) in (0u8..).zip(&mut root.committees) {
                let Some(public) = &committee.public else { continue };
                let chain =
                    CommitteeEpochs::follow(logs, root.id, place, &committee.spec, public, |epoch, spec, public| {
                        let sharing = EpochRef { root: root.id, committee: place, epoch };
                        if wanted.contains(&sharing) {
                            sharings.insert(sharing, (spec.clone(), public.to_vec()));
                        }
                    });
                let sharing = EpochRef { root: root.id, committee: place, epoch: chain.epoch };
                committee.holders = match (chain.epoch, logs.get(&sharing)) {
                    (0, _) => committee.attested.clone(),
                    (_, log) => log.map(|log| log.held.clone()).unwrap_or_default(),
                };
                committee.holders.retain(|node| chain.spec.members.contains(node));
                if root.retired {
                    let is_member = |node: &&NodeId| chain.spec.members.contains(node);
                    let erased = logs.get(&sharing).into_iter().flat_map(|log| &log.erased);
                    committee.erased = erased.filter(is_member).copied().collect();
                    // Until an honest custodian has erased its share, keys may need the root, and holders can recover it.
                    if !survives_losses || committee.erased.len() >= chain.spec.quorum().to_vouch() {
                        committee.erased.extend(lost.iter().filter(is_member));
                    }
                }
                (committee.epoch, committee.since, committee.frozen) = (chain.epoch, chain.since, chain.frozen);
                (committee.past, committee.specs, committee.before) = (chain.past, chain.specs, chain.before);
                (committee.spec, committee.public) = (chain.spec, Some(chain.public));
                (committee.moving, committee.handovers) = (chain.moving, chain.handovers);
            }
        });
        sharings
    }

    /// Folds namespaces and keyrings.
    pub(super) fn fold_containers(&mut self, graph: &Graph, authority: &Authority<'_>, valid: &[Index]) {
        self.namespaces.clear();
        self.keyrings.clear();
        let mut statements: BTreeMap<Named, Vec<Index>> = BTreeMap::new();
        // If an author used a nonce several times, one of the statements created the keyring.
        let mut creators: BTreeMap<KeyringId, Option<Index>> = BTreeMap::new();
        for index in valid {
            let statement = &graph.entries()[*index].statement;
            let object = match statement.body() {
                Some(Body::CreateNamespace(new)) => {
                    let id = NamespaceId::from(statement.id());
                    self.namespaces.insert(id, Namespace { parent: new.parent, names: BTreeSet::new() });
                    Named::Namespace(id)
                }
                Some(Body::CreateKeyring(new)) => {
                    let id = keyring_id(&statement.document(), &statement.author(), &new.nonce);
                    let creator = *creators.entry(id).or_insert_with(|| authority.keyring(&id));
                    if creator == Some(*index) {
                        let root = self.present_root(new.root);
                        let keyring = Keyring {
                            namespace: new.namespace,
                            names: BTreeSet::new(),
                            root,
                            first_root: (root != new.root).then_some(new.root),
                            class: new.class.clone(),
                            creator: statement.author(),
                            generations: Vec::new(),
                        };
                        self.keyrings.insert(id, keyring);
                    } else if authority.has(Rule::REPEATED_NONCES_GIVE_NOTHING) {
                        continue;
                    }
                    Named::Keyring(id)
                }
                Some(Body::Rename(renaming) | Body::SetName(renaming)) => renaming.object,
                _ => continue,
            };
            statements.entry(object).or_default().push(*index);
        }
        for (object, statements) in statements {
            match object {
                Named::Namespace(id) => {
                    if let Some(namespace) = self.namespaces.get_mut(&id) {
                        namespace.names = names(graph, authority, &statements);
                    }
                }
                Named::Keyring(id) => {
                    if let Some(keyring) = self.keyrings.get_mut(&id) {
                        keyring.names = names(graph, authority, &statements);
                    }
                }
                Named::Key(_) => {}
            }
        }
        self.fold_generations(graph, authority);
    }

    /// Folds roles, policies and trusted certificates.
    pub(super) fn fold_trust(&mut self, graph: &Graph, authority: &Authority<'_>, valid: &[Index]) {
        self.grants.clear();
        self.policies.clear();
        self.evidence_roots.clear();
        let mut endorsed = BTreeSet::new();
        let given = authority.roles_given();
        for (role, sponsor) in given.iter().zip(authority.sponsors(&given)) {
            let Some(name) = role.name(graph) else { continue };
            let sponsor = authority.has(Rule::SPONSORS).then_some(sponsor);
            self.grants.insert(GrantedRole {
                principal: role.who,
                role: role.role,
                scope: role.scope,
                name: name.to_owned(),
                until: role.until,
                sponsor: sponsor.filter(|sponsor| *sponsor != role.who),
            });
        }
        let of = |index: &Index| graph.entries()[*index].statement.body();
        let mut policies: BTreeMap<Scope, Vec<Index>> = BTreeMap::new();
        let mut distrusts: BTreeMap<BlobHash, Vec<Index>> = BTreeMap::new();
        for index in valid {
            match of(index) {
                Some(Body::SetPolicy(policy)) => policies.entry(policy.scope).or_default().push(*index),
                Some(Body::DistrustEvidence(gone)) => distrusts.entry(*gone).or_default().push(*index),
                _ => {}
            }
        }
        policies.values_mut().for_each(|all| *all = graph.newest(std::mem::take(all), |index| *index));
        for index in policies.values().flatten() {
            let Some(Body::SetPolicy(policy)) = of(index) else { continue };
            let statement = graph.entries()[*index].statement.id();
            let head = PolicyHead { statement, text: policy.text.clone(), waits: false };
            self.policies.entry(policy.scope).or_default().push(head);
        }
        self.join_policies(graph, authority, &policies);
        let distrusts: BTreeMap<BlobHash, _> =
            distrusts.into_iter().map(|(gone, all)| (gone, graph.pivotal_set(all))).collect();
        let replaced = super::issuers::replaced(graph, valid);
        for index in valid.iter().filter(|index| !replaced.contains(index)) {
            let Some(body @ Body::TrustEvidence(root)) = of(index) else { continue };
            let fingerprint = BlobHash::of(&root.certificate);
            // Trust counts only if its author had seen every distrust of the certificate.
            let is_edition =
                || evidence::describe(root.kind, &root.certificate).is_ok_and(|file| file.edition.is_some());
            if distrusts.get(&fingerprint).is_none_or(|all| graph.builds_on_all(*index, all))
                || authority.has(Rule::EDITIONS_STAY) && is_edition()
            {
                self.evidence_roots.insert(fingerprint, (root.kind, root.certificate.clone()));
                if !authority.is_up_to_its_author(*index, body) || evidence::needs_anchor(root.kind, &root.certificate)
                {
                    endorsed.insert((fingerprint, root.kind));
                }
            }
        }
        let others = self.evidence_roots.iter().filter(|(hash, (kind, _))| !endorsed.contains(&(**hash, *kind)));
        self.unendorsed_roots = others.map(|(hash, _)| *hash).collect();
    }

    /// Adds the policies that wait for a block to the newest ones in effect, `standing`. A policy can refuse as soon as
    /// enough admins support it, but it permits only after its block.
    fn join_policies(&mut self, graph: &Graph, authority: &Authority<'_>, standing: &BTreeMap<Scope, Vec<Index>>) {
        let waiting = graph.frame().iter().copied().filter(|index| {
            let is_policy = matches!(graph.entries()[*index].statement.body(), Some(Body::SetPolicy(_)));
            is_policy && authority.is_agreed(*index)
        });
        let mut waiting: Vec<Index> = waiting.collect();
        waiting.sort_by_key(|index| graph.entries()[*index].statement.id());
        for index in waiting {
            let statement = &graph.entries()[index].statement;
            let Some(Body::SetPolicy(policy)) = statement.body() else { continue };
            if standing.get(&policy.scope).into_iter().flatten().any(|other| graph.precedes(index, *other)) {
                continue;
            }
            let heads = self.policies.entry(policy.scope).or_default();
            if heads.is_empty() {
                // Each head must permit, and an empty one never does. So the first policy of a scope permits nothing
                // before its block.
                let begins = graph.entries()[0].statement.id();
                heads.push(PolicyHead { statement: begins, text: String::new(), waits: true });
            }
            // With more than the maximum, permit nothing until a block settles them, because evaluating each one takes
            // time.
            let text = if heads.len() < JOINED { policy.text.clone() } else { NOTHING.to_owned() };
            heads.push(PolicyHead { statement: statement.id(), text, waits: true });
            if heads.len() > JOINED {
                return;
            }
        }
    }
}

/// Maximum number of policies of one scope that are evaluated while some wait for a block.
const JOINED: usize = 64;

/// The policy that permits nothing.
const NOTHING: &str = "forbid(principal, action, resource);";
