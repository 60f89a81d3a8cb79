//! The proposals and machines that wait for a decision of the admins.

use std::collections::BTreeMap;

use keymesh_advisor::assessment;
use keymesh_advisor::names::Names;
use keymesh_advisor::paths::{joined, keyring_path};
use keymesh_advisor::proposal::PolicyOrder;
use keymesh_advisor::proposal::fate::Fates;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Person};
use keymesh_wire::codec::{base64, base64_list};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::PrincipalId;
use serde::{Deserialize, Serialize};

use super::needs_document;
use crate::PAGE_BYTES;

/// The number of deleted keys after which nodes stop counting.
pub const MAX_DELETED: usize = 1000;
/// The number of deleted keys that are named for each keyring.
const EXAMPLES: usize = 3;
/// The number of proposals that a node compares with all earlier decisions.
const MAX_COMPARED: usize = 1000;
/// The size of all steps in an excerpt. A client verifies each of them.
const MAX_STEP_BYTES: usize = PAGE_BYTES / 4;

/// Everything in a tenant that waits for its admins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxExcerpt {
    pub proposals: Vec<SignedProposal>,
    /// The instances that may have been copied.
    pub held: Vec<String>,
    /// The admins for whose denials all releases wait after a restore.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_admins: Vec<String>,
    /// The first name of everyone who ever had a right.
    pub people: BTreeMap<PrincipalId, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<DeletedInKeyring>,
}

/// The keys of one keyring that clients deleted, and that admins have not destroyed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedInKeyring {
    /// The keyring's path.
    pub keyring: String,
    /// Their number. All keyrings together have at most [`MAX_DELETED`] here.
    pub keys: usize,
    /// The names of a few of them.
    pub examples: Vec<String>,
}

/// A pending proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedProposal {
    /// The statement, from which a client computes the id.
    #[serde(with = "base64")]
    pub envelope: Vec<u8>,
    /// The admins who support it, including its author.
    pub persons: Vec<PrincipalId>,
    /// The number of admins that it needs.
    pub required: usize,
    pub order: PolicyOrder,
    /// Absent for a single proposal, and if the changes together are too large for a response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangeExcerpt>,
}

/// The content of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeExcerpt {
    /// The statements of its steps, in order.
    #[serde(with = "base64_list")]
    pub steps: Vec<Vec<u8>>,
    /// The signers whose later files do not ask for it.
    pub abandoned_by: Vec<PrincipalId>,
}

impl ChangeExcerpt {
    /// Returns `None` unless the proposal is a change whose steps fit into the `remaining` bytes.
    fn of(document: &Document, fates: &Fates<'_>, proposal: &Proposal<'_>, remaining: &mut usize) -> Option<Self> {
        let mut fitting = |envelope: &Vec<u8>| {
            *remaining = remaining.saturating_sub(envelope.len());
            *remaining > 0
        };
        let steps = document.steps_of(&proposal.id()).into_iter();
        let steps: Option<Vec<_>> =
            steps.map(|step| document.graph().envelope(&step.id()).filter(&mut fitting)).collect();
        Some(Self { steps: steps.filter(|steps| !steps.is_empty())?, abandoned_by: fates.abandoned_by(proposal) })
    }
}

impl InboxExcerpt {
    /// Returns the excerpt of a tenant's document.
    pub fn of(document: &Document) -> Self {
        let Some(tenant) = document.tenant() else { return Self::default() };
        let (fates, mut remaining) = (Fates::of(document), MAX_STEP_BYTES);
        let signed = |proposal @ Proposal { support: pending, .. }: Proposal<'_>| SignedProposal {
            // Without an envelope, the client reads the whole document.
            envelope: document.graph().envelope(&pending.statement).unwrap_or_default(),
            persons: pending.persons.clone(),
            required: pending.required,
            order: PolicyOrder::of(document, &pending.statement),
            change: ChangeExcerpt::of(document, &fates, &proposal, &mut remaining),
        };
        let people = former_and_present(document).into_iter().rev().map(|person| (person.principal, person.name));
        Self {
            proposals: Proposal::all(document).map(signed).collect(),
            held: held(tenant).collect(),
            awaited_admins: tenant.awaited_denials(),
            people: people.collect(),
            deleted: deleted(document),
        }
    }

    /// Returns the excerpt as the response of a node.
    ///
    /// # Errors
    /// [`Code::TooLarge`](keymesh_wire::error::Code::TooLarge).
    pub fn limited(document: &Document) -> Result<Self, WireError> {
        let (ids, mut bytes) = (Vec::from_iter(Proposal::all(document).map(|proposal| proposal.id())), 0);
        for envelope in ids.iter().filter_map(|id| document.graph().envelope(id)) {
            bytes += envelope.len();
            if bytes > PAGE_BYTES || ids.len() > MAX_COMPARED {
                return Err(needs_document("too many proposals are pending"));
            }
        }
        // The excerpt has no field for this, and a client would endorse the proposal.
        if assessment::needs_document(document) {
            return Err(needs_document("a pending proposal is outdated or has a warning"));
        }
        Ok(Self::of(document))
    }
}

/// Returns the machines with alarms about copies.
pub fn held(tenant: &TenantState) -> impl Iterator<Item = String> {
    let agents = tenant.histories.iter().filter(|(_, history)| !history.forks.is_empty());
    let instances = agents.flat_map(|(agent, _)| tenant.enrolments_of(agent).map(move |(id, _)| (agent, id)));
    instances.filter(|(agent, id)| tenant.denial_of(agent, id).is_none()).map(|(_, id)| id.to_owned())
}

/// Returns the keys that clients deleted, by keyring.
pub fn deleted(document: &Document) -> Vec<DeletedInKeyring> {
    let Some(tenant) = document.tenant() else { return Vec::new() };
    let mut keyrings = BTreeMap::new();
    for key in document.deleted_keys().take(MAX_DELETED) {
        let none = || DeletedInKeyring { keyring: keyring_path(tenant, &key.keyring), keys: 0, examples: Vec::new() };
        let found = keyrings.entry(key.keyring).or_insert_with(none);
        found.keys += 1;
        let named = tenant.keys.get(&key.key).filter(|_| found.keys <= EXAMPLES);
        found.examples.extend(named.map(|key| joined(&key.names)));
    }
    keyrings.into_values().collect()
}

/// Adds the names of persons who have lost all rights in the document.
pub fn with_former(names: Names, document: &Document) -> Names {
    former_and_present(document).into_iter().fold(names, |names, person| names.with(person.principal, person.name))
}

/// Returns everyone whom a valid statement made an admin or gave a role. A person appears once for each such statement.
pub fn former_and_present(document: &Document) -> Vec<Person> {
    let (graph, authority) = (document.graph(), Authority::made(document.graph(), document.judgement()));
    let counts = |index: &&usize| authority.is_valid(**index) || authority.is_quarantined(**index);
    let mut counted = Vec::from_iter(graph.frame().iter().filter(counts));
    // Readers use the first entry of each person, which must not have a name that was only proposed.
    counted.sort_by_key(|index| !authority.is_effective(**index));
    let bodies = counted.into_iter().filter_map(|index| graph.entries()[*index].statement.body());
    let named = |body: &Body| match body {
        Body::MeshGenesis(genesis) => genesis.founders.clone(),
        Body::TenantGenesis(genesis) => genesis.admins.clone(),
        Body::AddAdmin(person) => vec![person.clone()],
        Body::Grant(new) => vec![Person { principal: new.principal, name: new.name.clone() }],
        Body::Delegate(new) => vec![Person { principal: new.principal, name: new.name.clone() }],
        Body::AssignRoles(new) => vec![Person { principal: new.principal, name: new.name.clone() }],
        _ => Vec::new(),
    };
    bodies.flat_map(named).collect()
}
