//! I2 and I3: an honest node derives the same state from a set of statements as the oracle, and two nodes with the same
//! set have the same digest. This finds bugs of the fold even if they lead to no wrong release.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use keymesh_advisor::materialise::{Field, Materialised};
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::{Client, GenerationState, PolicyHead, Root, RootCommittee, TenantState};
use keymesh_mesh::state::{DocumentState, halts};
use keymesh_wire::body::{CommitteeSpec, Ending, GenerationRef, Named, Scope};
use keymesh_wire::ids::{DocumentId, NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::receipt::DetectedFork;

use crate::model::facts::{Committee, Facts, Halt, Key, Keyring};
use crate::model::generations::Generation;
use crate::model::statement_log::Set;
use crate::model::succession::Decided;

/// Maximum number of sets whose digests are remembered.
const REMEMBERED: usize = 1024;

/// The digests that nodes computed for sets of statements.
#[derive(Debug, Default)]
pub(super) struct Digests {
    known: BTreeMap<(DocumentId, Set), (usize, [u8; 32])>,
}

impl Digests {
    pub(super) fn note(&mut self, node: usize, document: DocumentId, set: &Set, digest: [u8; 32]) -> Option<String> {
        if self.known.len() >= REMEMBERED {
            self.known.clear();
        }
        let (other, known) = *self.known.entry((document, set.clone())).or_insert((node, digest));
        let (n, m) = (node + 1, other + 1);
        (known != digest)
            .then(|| format!("I3: n{n} and n{m} have the same statements of {document}, but different states"))
    }
}

/// Returns the parts in which a node's state differs from the oracle's.
pub(crate) fn differences(facts: &Facts, state: &DocumentState) -> Vec<String> {
    let mut found = Vec::new();
    match state {
        DocumentState::Mesh(state) => {
            let admins = state.admins.iter().map(|(who, admin)| (*who, admin.suspended)).collect();
            differ(&mut found, "admins", &facts.admins, &admins);
            differ(&mut found, "nodes", &facts.members, &state.nodes.keys().copied().collect());
            let pending = state.pending.iter().map(|pending| pending.statement).collect();
            differ(&mut found, "pending proposals", &facts.waiting, &pending);
            differ(&mut found, "blocks", &facts.blocks, &(state.block as usize));
            differ(&mut found, "voters", &facts.voters, &state.voters);
            let halts = state.halt.iter().map(|known| (Scope::Tenant, halt(known))).collect();
            differ(&mut found, "halts", &facts.halts, &halts);
        }
        DocumentState::Tenant(state) => tenant(&mut found, facts, state),
    }
    found
}

fn differ<T: PartialEq + Debug>(found: &mut Vec<String>, part: &str, oracle: &T, node: &T) {
    if oracle != node {
        found.push(format!("{part}: the oracle has {oracle:?}, the node {node:?}"));
    }
}

fn tenant(found: &mut Vec<String>, facts: &Facts, state: &TenantState) {
    let admins: BTreeMap<PrincipalId, bool> = state.admins.iter().map(|(who, admin)| (*who, admin.suspended)).collect();
    differ(found, "blocks", &facts.blocks, &(state.block as usize));
    differ(found, "level 3", &facts.is_at_level_3, &state.is_at_level_3());
    differ(found, "admins", &facts.admins, &admins);
    differ(found, "nodes", &facts.nodes, &state.nodes);
    let grants = (state.grants.iter())
        .map(|grant| (grant.principal, grant.role, grant.scope, grant.name.clone(), grant.sponsor));
    differ(found, "roles", &facts.grants, &grants.collect());
    let heads = |heads: &Vec<PolicyHead>| heads.iter().map(|head| (head.statement, head.text.clone())).collect();
    let policies: BTreeMap<_, BTreeMap<StatementId, String>> =
        state.policies.iter().map(|(scope, list)| (*scope, heads(list))).collect();
    differ(found, "policies", &facts.policies, &policies);
    let approvals =
        state.approvals.iter().map(|(of, words)| (*of, words.iter().map(|(who, said)| (*who, said.verdict)).collect()));
    differ(found, "approvals", &facts.approvals, &approvals.collect());
    let withheld = |fork: &DetectedFork| {
        let is_one_boot = !fork.known.boot.is_empty() && fork.known.boot == fork.shown.boot;
        (fork.statement, is_one_boot.then_some(fork.key))
    };
    let histories = (state.histories.iter())
        .map(|(agent, history)| (*agent, (history.begins, history.forks.iter().map(withheld).collect())));
    differ(found, "histories", &facts.histories, &histories.collect());
    let headers = state.header_copies.iter().map(|(of, stored)| (*of, (stored.change.time, stored.change.ciphertext)));
    differ(found, "copies of headers", &facts.headers, &headers.collect());
    differ(found, "accepted providers", &facts.accepted_providers, &state.accepted_providers);
    differ(found, "quotas", &facts.quotas, &state.quotas);
    differ(found, "halts", &facts.halts, &state.halts.iter().map(|(scope, known)| (*scope, halt(known))).collect());
    differ(found, "maximum ages", &facts.max_ages, &state.max_ages);
    differ(found, "required backups", &facts.required_backup, &state.required_backup);
    differ(found, "ends of keys", &facts.expiries, &state.expiries.iter().map(|(of, end)| (*of, *end)).collect());
    let erasures = state.erasures.iter().map(|(key, erased)| (*key, (**erased).clone()));
    differ(found, "erased keys", &facts.erasures, &erasures.collect());
    let clients = state.clients.iter().flat_map(|(keyring, clients)| {
        let machines = |client: &Client| (client.statement, client.revoked_machines.clone());
        clients.iter().map(move |(name, client)| ((*keyring, name.clone()), machines(client)))
    });
    differ(found, "clients", &facts.clients, &clients.collect());
    let gateways = state.gateways.iter().map(|(keyring, gateways)| (*keyring, gateways.clone()));
    differ(found, "gateways", &facts.gateways, &gateways.collect());
    differ(found, "evidence roots", &facts.evidence, &state.evidence_roots.keys().copied().collect());
    let live: BTreeMap<RootId, (bool, Decided)> =
        facts.roots.iter().map(|(id, root)| (*id, (root.live, root.decided))).collect();
    let decided = |root: &Root| Decided { replaced_by: root.replaced_by, retired: root.retired };
    differ(found, "roots", &live, &state.roots.iter().map(|(id, root)| (*id, (root.live, decided(root)))).collect());
    differ(found, "sharings", &sharings(facts), &state.roots.iter().map(|(id, root)| (*id, chains(root))).collect());
    let namespaces = state.namespaces.iter().map(|(id, namespace)| (*id, namespace.parent)).collect();
    differ(found, "namespaces", &facts.namespaces, &namespaces);
    let keyrings = state.keyrings.iter().map(|(id, keyring)| {
        let (namespace, root, class) = (keyring.namespace, keyring.root, keyring.class.clone());
        (*id, Keyring { namespace, root, first_root: keyring.first_root.unwrap_or(root), class })
    });
    differ(found, "keyrings", &facts.keyrings, &keyrings.collect());
    let keys = state.keys.iter().map(|(id, key)| {
        let versions = key.versions.iter().map(|version| version.wrapped.version).collect();
        let newest = key.newest().map(|newest| newest.wrapped.version);
        let sealed_to = key.newest().map(|newest| newest.wrapped.sealed_to(key.keyring));
        let author = key.newest().and_then(|newest| newest.author);
        let is_erased = state.has(Rule::BLOCKS_DECIDE_ERASURES) && state.is_erased(key, state.last_block);
        let (keyring, state, attributes) = (key.keyring, key.state, key.attributes);
        (
            *id,
            Key {
                keyring,
                versions,
                newest,
                sealed_to,
                author,
                state,
                is_erased,
                ended: Vec::from_iter(
                    key.versions.iter().filter(|one| one.ending == Some(Ending::Final)).map(|one| one.wrapped.version),
                ),
                attributes,
                owner: key.owner.as_deref().cloned(),
                loans: key.tenure.as_ref().map(|tenure| tenure.loans.clone()).unwrap_or_default(),
            },
        )
    });
    differ(found, "keys", &facts.keys, &keys.collect());
    let generations: BTreeMap<_, BTreeMap<_, _>> = state
        .keyrings
        .iter()
        .filter(|(_, keyring)| !keyring.generations.is_empty())
        .map(|(id, keyring)| (*id, keyring.generations.iter().map(|known| generation(known, keyring.root)).collect()))
        .collect();
    differ(found, "generations", &facts.generations, &generations);
    let everybody = |_: &NodeId| true;
    let current = state.keyrings.iter().filter_map(|(id, keyring)| Some((*id, keyring.current(everybody)?.id)));
    differ(found, "current generations", &facts.current, &current.collect());
    // The oracle knows no editions. The thief in `crate::masks` checks the protection instead.
    let due = state.keys.keys().filter(|key| state.due(key, everybody).is_some_and(|due| due.is_exposed()));
    differ(found, "keys due", &facts.due, &due.copied().collect());
    differ(found, "names", &existing(facts), &names(state));
    machines(found, facts, state);
    let denials: BTreeMap<_, _> = state.denials.iter().map(|(id, denial)| (*id, denial.effective)).collect();
    differ(found, "denials", &facts.denials.iter().map(|(id, denial)| (*id, denial.effective)).collect(), &denials);
    let pending = state.pending.iter().map(|pending| pending.statement).collect();
    differ(found, "pending proposals", &facts.waiting, &pending);
    differ(found, "lost custodians", &facts.lost, &state.lost);
    differ(found, "endorsements", &facts.endorsements, &usize::from(state.endorsements));
}

/// Compares the fleets and the bindings. Former members have left the list of machines, but are still found by name.
fn machines(found: &mut Vec<String>, facts: &Facts, state: &TenantState) {
    let open: BTreeMap<_, _> = facts.fleets.keys().map(|name| (name, facts.open_fleet(name))).collect();
    differ(found, "fleets", &open, &state.fleets.keys().map(|name| (name, state.open_fleet(name).ok())).collect());
    let former = facts.former_members();
    let listed: Vec<&String> = facts.votes.keys().filter(|instance| !former.contains(instance)).collect();
    differ(found, "listed machines", &listed, &state.enrolments.keys().collect());
    let (mut bound, mut ends) = (BTreeMap::new(), BTreeMap::new());
    for instance in state.enrolments.keys().chain(former) {
        for (root, claim) in state.enrolment(instance).iter().flat_map(|enrolment| enrolment.holders.iter()) {
            bound.insert((*root, instance.clone()), (claim.agent, claim.facts.clone()));
            ends.extend(claim.until.map(|until| ((*root, instance.clone()), until)));
        }
    }
    differ(found, "bindings", &facts.bound, &bound);
    differ(found, "ends of memberships", &facts.ends, &ends);
}

fn halt(known: &halts::Halt) -> Halt {
    Halt { statement: known.statement, until: known.until }
}

/// A committee's state: its epoch, its members, earlier epochs that may still be in use, and whether it is frozen.
type Sharing = (u32, CommitteeSpec, Vec<u32>, bool);

fn sharings(facts: &Facts) -> BTreeMap<RootId, Vec<Sharing>> {
    let of = |committee: &Committee| -> Sharing {
        let past = committee.unclosed.iter().copied().collect();
        (committee.epoch, committee.spec().clone(), past, committee.frozen)
    };
    facts.roots.iter().map(|(id, root)| (*id, root.committees.iter().map(of).collect())).collect()
}

fn chains(root: &Root) -> Vec<Sharing> {
    let of = |committee: &RootCommittee| -> Sharing {
        let past = committee.past.iter().map(|past| past.epoch).collect();
        (committee.epoch, committee.spec.clone(), past, committee.frozen)
    };
    root.committees.iter().map(of).collect()
}

fn generation(known: &GenerationState, root: RootId) -> (GenerationRef, Generation) {
    let generation = Generation {
        creator: known.creator,
        readers: known.lessees.clone(),
        accusers: known.accusers.clone(),
        expelled: known.expelled.clone(),
        after: known.after.clone(),
        root: known.root.unwrap_or(root),
        is_copy: known.is_copy,
        confirmed_by: known.vouched_by.clone(),
    };
    (known.id, generation)
}

/// Returns the names of the objects that exist.
fn existing(facts: &Facts) -> BTreeMap<Named, BTreeSet<String>> {
    let mut names = facts.names.clone();
    names.retain(|object, _| match object {
        Named::Namespace(id) => facts.namespaces.contains_key(id),
        Named::Keyring(id) => facts.keyrings.contains_key(id),
        Named::Key(id) => facts.keys.contains_key(id),
    });
    names
}

fn names(state: &TenantState) -> BTreeMap<Named, BTreeSet<String>> {
    let namespaces = state.namespaces.iter().map(|(id, object)| (Named::Namespace(*id), object.names.clone()));
    let keyrings = state.keyrings.iter().map(|(id, object)| (Named::Keyring(*id), object.names.clone()));
    let keys = state.keys.iter().map(|(id, object)| (Named::Key(*id), object.names.iter().cloned().collect()));
    // Objects that were created too late have no name.
    namespaces.chain(keyrings).chain(keys).filter(|(_, names)| !names.is_empty()).collect()
}

/// Returns the differences between a node's descriptive fields and the oracle's.
pub(crate) fn field_differences(facts: &Facts, shown: &Materialised) -> Vec<String> {
    let mut fields = BTreeMap::new();
    shown.fields.iter().for_each(|(name, field)| collect(&mut vec![name.clone()], field, &mut fields));
    let mut found = Vec::new();
    differ(&mut found, "fields", &facts.fields, &fields);
    found
}

fn collect(path: &mut Vec<String>, field: &Field, into: &mut BTreeMap<Vec<String>, BTreeSet<String>>) {
    let texts = field.conflicts.iter().map(|contender| &contender.value).chain(&field.value);
    let texts: BTreeSet<String> = texts.cloned().collect();
    if !texts.is_empty() {
        into.insert(path.clone(), texts);
    }
    for (name, within) in &field.fields {
        path.push(name.clone());
        collect(path, within, into);
        path.pop();
    }
}
