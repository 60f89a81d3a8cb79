//! The generations of leased keyrings: which one new versions are sealed to, and the state of the others.

use std::collections::BTreeSet;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::MeshState;
use keymesh_mesh::state::tenant::{GenerationState, Keyring};
use keymesh_wire::body::{CustodyClass, GenerationRef};
use keymesh_wire::ids::NodeId;

/// The members of the mesh, if known.
#[derive(Debug, Clone)]
pub struct Members(Option<BTreeSet<NodeId>>);

impl Members {
    /// Returns the members of this mesh. Without it, every node counts as a member.
    pub fn new(mesh: Option<&MeshState>) -> Self {
        Self(mesh.map(|mesh| mesh.nodes.keys().copied().collect()))
    }

    /// Returns true if a node is a member.
    pub fn has(&self, node: &NodeId) -> bool {
        self.0.as_ref().is_none_or(|members| members.contains(node))
    }
}

/// The readiness of a leased keyring for new versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// New versions are sealed to this generation.
    Current(GenerationRef),
    /// New versions will be sealed to this generation once a lessee has attested it.
    Awaited(GenerationRef),
    /// No generation is usable; a new one has to be opened.
    None,
}

/// Returns the readiness of a keyring, or `None` for a quorum keyring, which has no generations.
pub(crate) fn readiness(keyring: &Keyring, members: &Members) -> Option<Readiness> {
    match keyring.class {
        CustodyClass::Quorum => return None,
        CustodyClass::Leased { .. } => {}
    }
    let current = keyring.current(|node| members.has(node)).map(|generation| Readiness::Current(generation.id));
    let awaited = || keyring.awaited(|node| members.has(node)).map(|generation| Readiness::Awaited(generation.id));
    Some(current.or_else(awaited).unwrap_or(Readiness::None))
}

/// Like [`readiness`], but without generations that are protected worse against quantum computers than a new one.
pub(crate) fn best_readiness(tenant: &PartialState, keyring: &Keyring, members: &Members) -> Option<Readiness> {
    let mut strong = keyring.clone();
    let best = tenant.best_protection(keyring);
    strong.generations.retain(|generation| tenant.protection_of_generation(keyring, generation) >= best);
    readiness(&strong, members)
}

/// Returns the state of a generation in a word or two, also for JSON.
pub(crate) fn state_of(readiness: Option<&Readiness>, generation: &GenerationState, members: &Members) -> &'static str {
    match readiness {
        Some(Readiness::Current(id)) if *id == generation.id => "current",
        Some(Readiness::Awaited(id)) if *id == generation.id => "waits for a lessee",
        _ if generation.is_copy => "copy",
        _ if generation.root.is_some() => "of a replaced root",
        _ if !generation.lost(|node| members.has(node)).is_empty() => "tainted",
        _ if !generation.accused_by.is_empty() => "accused",
        _ if !generation.is_attested() => "not attested",
        _ => "superseded",
    }
}
