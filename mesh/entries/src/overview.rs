//! Converts a tenant's state to an overview, and an overview back to a state.

use keymesh_advisor::proposal::list::Tally;
use keymesh_mesh::custody::seats::SeatTable;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::halts::Halt;
use keymesh_mesh::state::tenant::{
    Admin, GenerationState, GrantedRole, Key, Keyring, Namespace, PolicyHead, Root, RootCommittee, ServedTerm,
};
use keymesh_wire::body::{MaxAge, Quota};
use keymesh_wire::entries::{
    AdminEntry, CommitteeEntry, EvidenceEntry, GenerationEntry, GrantEntry, HaltEntry, KeyringEntry, NamespaceEntry,
    PolicyEntry, ProposalEntry, RootEntry, TenantOverview,
};
use keymesh_wire::ids::KeyId;
use keymesh_wire::masks::Masks;

/// Maximum size of an overview that is returned, in bytes.
pub const MAX_BYTES: usize = 32 * 1024 * 1024;

/// Estimates the size of a tenant's overview as JSON.
pub fn bytes(state: &TenantState) -> usize {
    let generation = |state: &GenerationState| if state.generation.hybrid.is_some() { 3000 } else { 1000 };
    let keyring = |ring: &Keyring| 1000 + ring.generations.iter().map(generation).sum::<usize>();
    let policies = state.policies.values().flatten().map(|head| 300 + head.text.len());
    let evidence = state.evidence_roots.values().map(|(_, der)| 200 + der.len() * 4 / 3);
    state.keyrings.values().map(keyring).chain(policies).chain(evidence).sum::<usize>()
        + 300 * (state.namespaces.len() + state.revoked.len())
}

/// Returns the admins and roots of a tenant.
pub fn trust(state: &TenantState) -> (Vec<AdminEntry>, Vec<RootEntry>) {
    (state.admins.values().map(admin).collect(), roots(state))
}

/// Returns the overview of a tenant.
pub fn of(state: &TenantState) -> TenantOverview {
    TenantOverview {
        tenant: state.tenant,
        mesh: state.mesh,
        name: state.name.clone(),
        endorsements: state.endorsements,
        admins: state.admins.values().map(admin).collect(),
        nodes: state.nodes.values().cloned().collect(),
        roots: roots(state),
        namespaces: state
            .namespaces
            .iter()
            .map(|(id, space)| NamespaceEntry { namespace: *id, parent: space.parent, names: space.names.clone() })
            .collect(),
        keyrings: state
            .keyrings
            .iter()
            .map(|(id, ring)| KeyringEntry {
                keyring: *id,
                namespace: ring.namespace,
                names: ring.names.clone(),
                root: ring.root,
                first_root: ring.first_root,
                class: ring.class.clone(),
                creator: ring.creator,
                generations: ring.generations.iter().map(generation).collect(),
                expires: state.expiries.get(&(*id, None)).copied(),
            })
            .collect(),
        quotas: state.quotas.iter().map(|(scope, keys)| Quota { scope: *scope, keys: Some(*keys) }).collect(),
        max_ages: state.max_ages.iter().map(|(scope, age)| MaxAge { scope: *scope, age: Some(*age) }).collect(),
        grants: state
            .grants
            .iter()
            .map(|grant| GrantEntry {
                principal: grant.principal,
                role: grant.role,
                scope: grant.scope,
                name: grant.name.clone(),
                until: grant.until,
                sponsor: grant.sponsor,
            })
            .collect(),
        policies: state
            .policies
            .iter()
            .flat_map(|(scope, heads)| heads.iter().map(|head| (*scope, head)))
            .map(|(scope, head)| PolicyEntry { scope, statement: head.statement, text: head.text.clone() })
            .collect(),
        halts: state
            .halts
            .iter()
            .map(|(scope, halt)| HaltEntry {
                scope: *scope,
                statement: halt.statement,
                reason: halt.reason.clone(),
                by: halt.by.clone(),
                since: halt.since,
                until: halt.until,
                witnesses: halt.witnesses.clone(),
            })
            .collect(),
        evidence: state
            .evidence_roots
            .iter()
            .map(|(hash, (kind, der))| EvidenceEntry {
                hash: *hash,
                kind: *kind,
                der: der.clone(),
                // Callers compare the entries of several nodes, and earlier versions lack this field.
                unendorsed: state.has(Rule::KEYS_HAVE_OWNERS) && state.unendorsed_roots.contains(hash),
            })
            .collect(),
        pending: Tally::of_tenant(state)
            .entries()
            .iter()
            .map(|proposal| ProposalEntry {
                statement: proposal.statement,
                kind: proposal.kind.to_owned(),
                persons: proposal.persons.clone(),
                required: proposal.required,
            })
            .collect(),
        is_final: state.block > 0,
        level: state.level,
        masks: Some(state.masks.clone()).filter(|masks| *masks != Masks::default()),
        revoked: state.revoked.clone(),
        is_retired: state.is_retired,
    }
}

fn admin(admin: &Admin) -> AdminEntry {
    AdminEntry { person: admin.person.clone(), suspended: admin.suspended }
}

fn roots(state: &TenantState) -> Vec<RootEntry> {
    state.roots.values().map(|each| root(each, state.is_at_level_3())).collect()
}

/// Returns the entry of a root. Nodes of earlier levels do not know seats, and callers compare the entries of several nodes.
fn root(root: &Root, has_seats: bool) -> RootEntry {
    let seats = SeatTable::from_root(root).filter(|_| has_seats);
    let committee = |committee: &RootCommittee| CommitteeEntry {
        spec: committee.spec.clone(),
        epoch: committee.epoch,
        public: committee.public.clone().unwrap_or_default(),
    };
    RootEntry {
        root: root.id,
        live: root.live,
        committees: root.committees.iter().map(committee).collect(),
        hardware: root.hardware.iter().map(|served| served.term.clone()).collect(),
        replaced_by: root.replaced_by,
        retired: root.retired,
        seats: seats.as_ref().map(|seats| seats.holders().to_vec()).unwrap_or_default(),
        seat_threshold: seats.map(|seats| seats.threshold()),
    }
}

fn generation(state: &GenerationState) -> GenerationEntry {
    GenerationEntry {
        id: state.id,
        generation: state.generation.clone(),
        creator: state.creator,
        lessees: state.lessees.clone(),
        accusers: state.accusers.clone(),
        accused_by: state.accused_by.clone(),
        expelled: state.expelled.clone(),
        after: state.after.clone(),
        root: state.root,
        is_copy: state.is_copy,
    }
}

/// Creates a state from an overview and some keys. It lacks enrolments, tickets, denials, proposals and statements
/// about epochs. Callers that need these read the whole document.
pub fn state(frame: TenantOverview, keys: impl IntoIterator<Item = (KeyId, Key)>) -> TenantState {
    let mut policies = std::collections::BTreeMap::<_, Vec<PolicyHead>>::new();
    for PolicyEntry { scope, statement, text } in frame.policies {
        policies.entry(scope).or_default().push(PolicyHead { statement, text, waits: false });
    }
    let halt = |HaltEntry { scope, statement, reason, by, since, until, witnesses }| {
        (scope, Halt { statement, reason, by, since, until, witnesses })
    };
    let admin = |AdminEntry { person, suspended }| (person.principal, Admin { person, suspended });
    let namespace = |NamespaceEntry { namespace, parent, names }| (namespace, Namespace { parent, names });
    let mut state = TenantState::empty(frame.tenant, frame.mesh, frame.name, frame.endorsements);
    state.block = u32::from(frame.is_final);
    (state.level, state.is_retired) = (frame.level, frame.is_retired);
    state.revoked = frame.revoked;
    state.masks = frame.masks.unwrap_or_default();
    state.admins = frame.admins.into_iter().map(admin).collect();
    state.nodes = frame.nodes.into_iter().map(|placement| (placement.node, placement)).collect();
    state.roots = frame.roots.into_iter().map(|root| (root.root, root_state(root))).collect();
    state.namespaces = frame.namespaces.into_iter().map(namespace).collect();
    for ring in &frame.keyrings {
        if let Some(until) = ring.expires {
            state.expiries.insert((ring.keyring, None), until);
        }
    }
    state.keyrings = frame.keyrings.into_iter().map(|ring| (ring.keyring, keyring_state(ring))).collect();
    state.grants = frame
        .grants
        .into_iter()
        .map(|GrantEntry { principal, role, scope, name, until, sponsor }| GrantedRole {
            principal,
            role,
            scope,
            name,
            until,
            sponsor,
        })
        .collect();
    state.policies = policies;
    state.quotas = frame.quotas.into_iter().filter_map(|quota| Some((quota.scope, quota.keys?))).collect();
    state.halts = frame.halts.into_iter().map(halt).collect();
    state.max_ages = frame.max_ages.into_iter().filter_map(|limit| Some((limit.scope, limit.age?))).collect();
    state.unendorsed_roots = frame.evidence.iter().filter(|entry| entry.unendorsed).map(|entry| entry.hash).collect();
    state.evidence_roots = frame.evidence.into_iter().map(|entry| (entry.hash, (entry.kind, entry.der))).collect();
    keys.into_iter().for_each(|(id, key)| state.put_key(id, Some(key)));
    state
}

fn root_state(root: RootEntry) -> Root {
    let committee = |committee: CommitteeEntry| RootCommittee {
        specs: vec![committee.spec.clone()],
        spec: committee.spec,
        public: Some(committee.public).filter(|public| !public.is_empty()),
        epoch: committee.epoch,
        since: None,
        holders: Default::default(),
        past: Vec::new(),
        before: None,
        handovers: Vec::new(),
        moving: Default::default(),
        frozen: false,
        erased: Default::default(),
        accused: Vec::new(),
        attempt: None,
        attested: Default::default(),
        claims: Vec::new(),
        conflict: false,
    };
    let served = |term| ServedTerm { term, nodes: Default::default() };
    Root {
        id: root.root,
        committees: root.committees.into_iter().map(committee).collect(),
        hardware: root.hardware.into_iter().map(served).collect(),
        live: root.live,
        replaced_by: root.replaced_by,
        retired: root.retired,
        ends_versions: false,
        erase_after: None,
    }
}

fn keyring_state(ring: KeyringEntry) -> Keyring {
    let generation = |entry: GenerationEntry| GenerationState {
        vouched_by: entry.lessees.iter().copied().chain([entry.creator]).filter(|_| entry.is_copy).collect(),
        id: entry.id,
        generation: entry.generation,
        creator: entry.creator,
        lessees: entry.lessees,
        accusers: entry.accusers,
        accused_by: entry.accused_by,
        expelled: entry.expelled,
        after: entry.after,
        root: entry.root,
        is_copy: entry.is_copy,
    };
    Keyring {
        namespace: ring.namespace,
        names: ring.names,
        root: ring.root,
        first_root: ring.first_root,
        class: ring.class,
        creator: ring.creator,
        generations: ring.generations.into_iter().map(generation).collect(),
    }
}
