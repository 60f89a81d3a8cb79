//! The state of a tenant that may have been read only in part.
//!
//! Most commands read a tenant's overview and a few entries. A [`TenantState`] built from these has no machines, revocations or
//! fleets, so code that searched it would report "none" for "not loaded". A [`PartialState`] offers these lists only through
//! [`PartialState::whole`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use imbl::OrdMap;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::halts::Halt;
use keymesh_mesh::state::tenant::{
    Admin, Client, Clients, GenerationState, GrantedRole, Key, Keyring, Lookup, Namespace, PolicyHead, Root,
    RotationDue,
};
use keymesh_wire::body::{Body, EvidenceKind, GenerationRef, Issuer, Owner, Placement, Renaming, Role, Scope};
use keymesh_wire::entries::RevokedRight;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, MeshId, NamespaceId, NodeId, PrincipalId, RootId, TenantId};
use keymesh_wire::masks::Masks;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

use self::sealed::{Content, Private};

/// A tenant's overview, and the keys and clients that were loaded.
///
/// References to a [`TenantState`] and to [`LoadedParts`] convert to it implicitly, so a function that takes it serves both.
pub type PartialState = dyn sealed::Source;

/// A state that was built from an overview and single entries.
#[derive(Debug, Clone)]
pub struct LoadedParts(TenantState);

impl LoadedParts {
    pub fn new(parts: TenantState) -> Self {
        Self(parts)
    }

    /// Returns the state, so that the caller can add entries.
    pub fn parts_mut(&mut self) -> &mut TenantState {
        &mut self.0
    }
}

/// Keeps other modules from calling the trait's function.
mod sealed {
    use super::{Arc, Debug, LoadedParts, TenantState};

    pub trait Source: Debug + Send + Sync {
        fn content(&self, _: Private) -> Content<'_>;
    }

    #[derive(Debug)]
    pub struct Private;

    #[derive(Debug)]
    pub enum Content<'s> {
        Whole(&'s TenantState),
        Part(&'s TenantState),
    }

    impl Source for TenantState {
        fn content(&self, _: Private) -> Content<'_> {
            Content::Whole(self)
        }
    }

    // Rust does not look through a pointer when it converts to a trait object.
    impl Source for Arc<TenantState> {
        fn content(&self, _: Private) -> Content<'_> {
            Content::Whole(self)
        }
    }

    impl Source for Box<TenantState> {
        fn content(&self, _: Private) -> Content<'_> {
            Content::Whole(self)
        }
    }

    impl Source for LoadedParts {
        fn content(&self, _: Private) -> Content<'_> {
            Content::Part(&self.0)
        }
    }
}

impl PartialState {
    /// Returns the whole state, if the whole document was read.
    pub fn whole(&self) -> Option<&TenantState> {
        match self.content(Private) {
            Content::Whole(state) => Some(state),
            Content::Part(_) => None,
        }
    }

    /// Returns a state in which everything that was not loaded is empty. The caller must have loaded all that it reads.
    pub fn assume_loaded(&self) -> &TenantState {
        let (Content::Whole(state) | Content::Part(state)) = self.content(Private);
        state
    }

    pub fn to_shared(&self) -> Arc<Self> {
        match self.content(Private) {
            Content::Whole(state) => Arc::new(state.clone()),
            Content::Part(state) => Arc::new(LoadedParts(state.clone())),
        }
    }
}

/// Defines functions that return fields of [`TenantState`].
macro_rules! fields {
    ($($name:ident: $type:ty,)*) => {
        $(
            #[doc = concat!("See [`TenantState::", stringify!($name), "`].")]
            pub fn $name(&self) -> &$type {
                &self.assume_loaded().$name
            }
        )*
    };
}

/// Defines functions that call those of [`TenantState`].
macro_rules! functions {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(
            #[doc = concat!("See [`TenantState::", stringify!($name), "`].")]
            pub fn $name(&self, $($argument: $type),*) -> $result {
                self.assume_loaded().$name($($argument),*)
            }
        )*
    };
}

/// The overview, which is always there.
impl PartialState {
    pub fn id(&self) -> TenantId {
        self.assume_loaded().tenant
    }

    pub fn mesh(&self) -> MeshId {
        self.assume_loaded().mesh
    }

    /// See [`TenantState::endorsements`].
    pub fn endorsements(&self) -> u8 {
        self.assume_loaded().endorsements
    }

    /// See [`TenantState::level`].
    pub fn level(&self) -> Option<Level> {
        self.assume_loaded().level
    }

    /// Returns true if a block has made the tenant's rights final.
    pub fn has_block(&self) -> bool {
        self.assume_loaded().block > 0
    }

    /// Returns the nodes that may serve the tenant. An overview shows no losses, so these can include lost nodes.
    pub fn possible_servers(&self) -> BTreeSet<NodeId> {
        let is_lost = |node: &NodeId| self.whole().is_some_and(|whole| whole.lost.contains(node));
        self.nodes().keys().filter(|node| !is_lost(node)).copied().collect()
    }

    fields! {
        name: String,
        is_retired: bool,
        admins: BTreeMap<PrincipalId, Admin>,
        nodes: BTreeMap<NodeId, Placement>,
        roots: OrdMap<RootId, Root>,
        namespaces: OrdMap<NamespaceId, Namespace>,
        keyrings: OrdMap<KeyringId, Keyring>,
        grants: BTreeSet<GrantedRole>,
        policies: BTreeMap<Scope, Vec<PolicyHead>>,
        quotas: BTreeMap<Scope, u64>,
        halts: BTreeMap<Scope, Halt>,
        max_ages: BTreeMap<Scope, Millis>,
        evidence_roots: BTreeMap<BlobHash, (EvidenceKind, Vec<u8>)>,
        unendorsed_roots: BTreeSet<BlobHash>,
        masks: Masks,
        revoked: BTreeSet<RevokedRight>,
    }

    functions! {
        fn best_protection(keyring: &Keyring) -> u8;
        fn covers(scope: &Scope, place: &Scope) -> bool;
        fn enclosing(namespace: NamespaceId) -> Vec<NamespaceId>;
        fn find_keyring(namespace: NamespaceId, name: &str) -> Lookup<KeyringId>;
        fn find_namespace(path: &str) -> Lookup<NamespaceId>;
        fn halt_of(keyring: &KeyringId, now: WallTime) -> Option<&Halt>;
        fn has(rule: Rule) -> bool;
        fn has_launched(approver: &PrincipalId, keyring: KeyringId, launched_by: &str) -> bool;
        fn holds(who: &PrincipalId, role: Role, place: impl Into<Scope>) -> bool;
        fn is_admin(principal: &PrincipalId) -> bool;
        fn is_at_level_3() -> bool;
        fn is_in_use(body: &Body) -> bool;
        fn is_stopped_by(custodians: &BTreeSet<NodeId>) -> bool;
        fn issuer(name: &str) -> Option<Issuer>;
        fn issuers() -> impl Iterator<Item = (BlobHash, Issuer)>;
        fn launcher(principal: &PrincipalId) -> Option<&GrantedRole>;
        fn live_root() -> Option<&Root>;
        fn live_roots() -> impl Iterator<Item = &Root>;
        fn may(who: &PrincipalId, role: Role, place: impl Into<Scope>) -> bool;
        fn may_read(who: &PrincipalId) -> bool;
        fn may_read_document(who: &PrincipalId) -> bool;
        fn needs_endorsements_under(rule: Rule) -> bool;
        fn protection_of_generation(keyring: &Keyring, generation: &GenerationState) -> u8;
        fn renaming(new: Renaming) -> Body;
        fn shown_scopes(who: &PrincipalId) -> BTreeSet<Scope>;
        fn to_lease(sealed_to: &GenerationRef) -> GenerationRef;
        fn undone_by(body: &Body) -> Option<&RevokedRight>;
        fn undone_in_new_scope(body: &Body) -> Option<&RevokedRight>;
    }
}

/// Keys and clients, which a command loads when it needs them.
impl PartialState {
    pub fn loaded_keys(&self) -> &OrdMap<KeyId, Arc<Key>> {
        &self.assume_loaded().keys
    }

    pub fn loaded_clients(&self) -> &Clients {
        &self.assume_loaded().clients
    }

    /// Returns the nodes that have confirmed the erasure of a loaded key, with the times.
    pub fn erasures_of(&self, key: &KeyId) -> Option<&BTreeMap<NodeId, WallTime>> {
        self.assume_loaded().erasures.get(key).map(Arc::as_ref)
    }

    /// Returns the time after which a keyring or a loaded key is no longer released.
    pub fn expiry(&self, of: &(KeyringId, Option<KeyId>)) -> Option<WallTime> {
        self.assume_loaded().expiries.get(of).copied()
    }

    functions! {
        fn belongs_to_client(id: &KeyId) -> bool;
        fn client(keyring: &KeyringId, name: &str) -> Option<&Client>;
        fn clients_of(gateway: &PrincipalId) -> impl Iterator<Item = &Client>;
        fn due(id: &KeyId, is_member: impl Fn(&NodeId) -> bool) -> Option<RotationDue>;
        fn expiry_of(key: &KeyId) -> Option<WallTime>;
        fn find_key(keyring: KeyringId, name: &str) -> Lookup<KeyId>;
        fn is_erasure_final(after: WallTime, now: WallTime) -> bool;
        fn can_cancel_erasure(after: WallTime, now: WallTime) -> bool;
        fn is_erased_by(key: &KeyId, node: &NodeId) -> bool;
        fn key(id: &KeyId) -> Option<Arc<Key>>;
        fn owned_keys() -> impl Iterator<Item = (KeyId, &Owner)>;
        fn place_of_key(key: &KeyId) -> Scope;
        fn rotate_by(key: &Key) -> Option<WallTime>;
        fn rotation_ends_bindings(id: &KeyId) -> bool;
        fn shows(body: &Body) -> Option<bool>;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loaded_parts_never_pass_as_a_whole_state() {
        let state =
            TenantState::empty(TenantId::from_bytes([1; 32]), MeshId::from_bytes([2; 32]), "acme".to_owned(), 1);
        let (whole, part): (&PartialState, &PartialState) = (&state, &LoadedParts::new(state.clone()));
        assert_eq!((whole.whole(), whole.to_shared().whole()), (Some(&state), Some(&state)));
        assert_eq!((part.whole(), part.to_shared().whole()), (None, None));
        assert_eq!(part.name(), "acme");
        let pointers: [&PartialState; 2] = [&Arc::new(state.clone()), &Box::new(state.clone())];
        assert_eq!(pointers.map(PartialState::whole), [Some(&state); 2]);
    }
}
