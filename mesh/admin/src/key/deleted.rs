//! Proposes to destroy the keys that clients of gateways have deleted. Until then, they count for quotas.

use keymesh_mesh::state::Document;
use keymesh_mesh::state::document::DeletedKey;
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::destroy_many::{self, Doomed, MAX_KEYS};
use crate::error::AdminError;
use crate::plan::Plan;
use crate::session::connect::{self, FetchedTenant, NodeSelection};
use crate::session::env::Env;
use crate::session::{clock, names};
use crate::text::Render;
use crate::text::format::{count, printable};
use crate::text::names::key_path;
use crate::text::time::moment;
use crate::text::view::View;

const NONE_FOUND: &str = "found no key that a client deleted this long ago; this leaves out keys whose state a person changed, \
                          or whose destruction was cancelled";

/// The deleted keys that a command is about.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// The minimum time since the deletion.
    pub age: Millis,
    pub keyring: Option<&'a str>,
    /// True to include keys that were deleted through a gateway that is revoked now.
    pub trusts_revoked_gateways: bool,
}

/// The keys that clients have deleted.
#[derive(Debug, Default, Serialize)]
pub struct DeletedKeys {
    /// The keys to destroy, starting with those that were deleted first.
    deleted: Vec<Entry>,
    /// The number of further ones, for a later change.
    remaining: usize,
    /// The keys that were deleted through a gateway that is revoked now.
    kept: Vec<Entry>,
}

#[derive(Debug, Serialize)]
struct Entry {
    key: KeyId,
    keyring: KeyringId,
    path: String,
    deleted: WallTime,
}

/// Finds the keys that clients have deleted.
pub fn find(env: &Env, selection: Selection<'_>) -> Result<DeletedKeys, AdminError> {
    search(env, selection).map(|(found, _)| found)
}

/// Proposes to destroy the keys that [`find`] returns.
pub fn destroy(env: &Env, selection: Selection<'_>) -> Result<Plan, AdminError> {
    let (found, tenant) = search(env, selection)?;
    destroy_many::propose(env, tenant, found)
}

fn search(env: &Env, selection: Selection<'_>) -> Result<(DeletedKeys, FetchedTenant), AdminError> {
    let fetched = connect::tenant_document(env, None, NodeSelection::All)?;
    // A single node could hide that a gateway was revoked.
    fetched.held.ensure_confirmed(env)?;
    let only = selection.keyring.map(|text| names::keyring(fetched.held.tenant(), text)).transpose()?;
    let cutoff = WallTime(clock::now(env)?.0.saturating_sub(selection.age.0));
    Ok((DeletedKeys::of(&fetched.held.document, only, cutoff, selection.trusts_revoked_gateways), fetched))
}

impl DeletedKeys {
    /// Selects the oldest keys, so that the same command of another admin agrees to the same ones.
    fn of(document: &Document, only: Option<KeyringId>, cutoff: WallTime, trusts_revoked_gateways: bool) -> Self {
        let Some(tenant) = document.tenant() else { return Self::default() };
        let is_meant = |one: &DeletedKey| one.time <= cutoff && only.is_none_or(|only| one.keyring == only);
        let mut all: Vec<DeletedKey> = document.deleted_keys().filter(is_meant).collect();
        all.sort_by_key(|one| (one.time, one.key));
        let (deleted, kept): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| trusts_revoked_gateways || !one.is_doubtful);
        let entry = |&DeletedKey { key, keyring, time, .. }: &DeletedKey| Entry {
            key,
            keyring,
            path: key_path(tenant, &key),
            deleted: time,
        };
        Self {
            deleted: deleted.iter().take(MAX_KEYS).map(entry).collect(),
            remaining: deleted.len().saturating_sub(MAX_KEYS),
            kept: kept.iter().map(entry).collect(),
        }
    }
}

impl Doomed for DeletedKeys {
    const LOST: &str = "Snapshots and backups of the data that they encrypt";

    fn keys(&self) -> Vec<(KeyId, KeyringId)> {
        self.deleted.iter().map(|one| (one.key, one.keyring)).collect()
    }

    fn describe(&self, verb: &str) -> String {
        let line = |one: &Entry| format!("  {}, deleted at {}", one.path, moment(one.deleted));
        let mut lines = vec![match self.deleted.len() {
            0 if self.kept.is_empty() => NONE_FOUND.to_owned(),
            0 => "nothing to destroy".to_owned(),
            keys => format!("{verb} {} that clients deleted:", count(keys, "key")),
        }];
        lines.extend(self.deleted.iter().map(line));
        lines.extend(destroy_many::remaining(self.remaining));
        if !self.kept.is_empty() {
            let why = "kept, because their gateway was revoked and a thief may have deleted them; to destroy them, too, pass \
                       --revoked-gateways:";
            lines.extend([why.to_owned()].into_iter().chain(self.kept.iter().map(line)));
        }
        lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
    }
}

impl Render for DeletedKeys {
    fn text(&self, _: &View) -> String {
        self.describe("would propose to destroy")
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use keymesh_documents::{NODES, blob, grant, vote, who};
    use keymesh_entries::excerpts::inbox::InboxExcerpt;
    use keymesh_mesh::state::document::RestoreRules;
    use keymesh_wire::body::{
        Body, ClientOperation, ClientProtocol, KeyState, KeyStateChange, Named, NewAttributes, NewClient, Renaming,
        Role, Scope, Subject,
    };

    use super::*;
    use crate::fleet::test_fleet::{TestFleet, day};
    use crate::session::equal_proposal;

    /// Returns a tenant whose keyring has a client on the machine `gateway`.
    fn with_gateway() -> TestFleet {
        let mut tenant = TestFleet::new();
        NODES.iter().for_each(|node| _ = tenant.builder.sign(node, &vote("gateway", "join:gateway")));
        tenant.decide(&grant("gateway", Role::KeyMaker, Scope::Keyring(tenant.web.keyring)));
        tenant.decide(&Body::AddClient(NewClient {
            keyring: tenant.web.keyring,
            name: "csi".into(),
            protocol: ClientProtocol::Vault,
            credentials: Vec::new(),
            gateways: vec![who("gateway")],
            keys: Vec::new(),
            operations: vec![ClientOperation::Write, ClientOperation::Destroy],
            hourly: 100,
            until: None,
            index: None,
        }));
        tenant
    }

    /// Stores a client's key, whose state these authors then change.
    fn store(tenant: &mut TestFleet, name: &str, changes: &[(&str, KeyState)]) -> KeyId {
        let keyring = tenant.web.keyring;
        let key = tenant.builder.key("gateway", keyring, name);
        tenant.builder.sign("gateway", &Body::SetAttributes(NewAttributes { key, keyring, record: blob(name) }));
        for &(author, state) in changes {
            tenant.builder.sign(author, &Body::SetKeyState(KeyStateChange { key, keyring, state, is_unused: false }));
        }
        key
    }

    fn counts(tenant: &TestFleet, cutoff: u64, trusts_revoked_gateways: bool) -> (usize, usize) {
        let found = DeletedKeys::of(&tenant.document(), None, day(cutoff), trusts_revoked_gateways);
        (found.deleted.len(), found.kept.len())
    }

    #[test]
    fn only_keys_that_no_person_ended_count_as_deleted() {
        let (mut tenant, deletion) = (with_gateway(), ("gateway", KeyState::Deactivated));
        tenant.continue_on(5);
        let deleted = store(&mut tenant, "deleted", &[deletion]);
        store(&mut tenant, "in-use", &[]);
        store(&mut tenant, "deactivated", &[("ann", KeyState::Deactivated)]);
        store(&mut tenant, "suspended-before", &[("ann", KeyState::Suspended), deletion]);
        store(&mut tenant, "compromised-later", &[deletion, ("ann", KeyState::Compromised)]);
        let (document, keyring) = (tenant.document(), tenant.web.keyring);
        assert_eq!(DeletedKeys::of(&document, None, day(6), false).keys(), [(deleted, keyring)]);
        assert_eq!(DeletedKeys::of(&document, Some(KeyringId::from_bytes([1; 32])), day(6), false).keys(), []);
        assert_eq!(counts(&tenant, 4, false), (0, 0));
        let listed = &InboxExcerpt::of(&document).deleted;
        assert_eq!((listed.len(), listed[0].keys, &*listed[0].examples[0]), (1, 1, "deleted"));

        tenant.decide(&Body::SetKeyState(KeyStateChange {
            key: deleted,
            keyring,
            state: KeyState::Destroyed,
            is_unused: false,
        }));
        assert_eq!(counts(&tenant, 6, false), (0, 0));
        assert_eq!(InboxExcerpt::of(&tenant.document()).deleted, []);
    }

    #[test]
    fn a_deleted_key_returns_under_another_name_only_if_its_own_is_in_use() {
        let (mut tenant, deletion) = (with_gateway(), [("gateway", KeyState::Deactivated)]);
        let [first, second] = ["disk", "later"].map(|name| store(&mut tenant, name, &deletion));
        let third = store(&mut tenant, "last", &[]);
        let mut after_reuse = |key| {
            tenant.decide(&tenant.state().renaming(Renaming { object: Named::Key(key), name: "disk".into() }));
            crate::session::old_names::for_return(&tenant.document(), &first)
        };
        assert_eq!(after_reuse(second), None, "the client deleted that one, too");
        assert_eq!(after_reuse(third), Some(format!("restored-{}", &first.to_string()["key_".len()..][..8])));
    }

    fn need_two_admins(tenant: &mut TestFleet) {
        tenant.builder.propose_and_endorse(&["ann", "bob", "cem"], &Body::SetEndorsements(2));
        tenant.continue_on(0);
        assert_eq!(tenant.state().endorsements, 2);
    }

    fn destruction(tenant: &TestFleet, key: KeyId) -> Body {
        Body::SetKeyState(KeyStateChange {
            key,
            keyring: tenant.web.keyring,
            state: KeyState::Destroyed,
            is_unused: false,
        })
    }

    #[test]
    fn a_key_counts_as_deleted_again_if_a_restore_interrupts_its_destruction() {
        let mut tenant = with_gateway();
        let [interrupted, cancelled] =
            ["interrupted", "cancelled"].map(|name| store(&mut tenant, name, &[("gateway", KeyState::Deactivated)]));
        let undone = tenant.builder.sign("ann", &destruction(&tenant, cancelled));
        tenant.decide(&destruction(&tenant, interrupted));
        tenant.decide(&Body::Lift(vec![undone]));
        assert_eq!(counts(&tenant, 1, false), (0, 0));
        let restored = tenant.document().after_restore(RestoreRules::Newest, day(3)).expect("a restored tenant");
        assert_eq!(DeletedKeys::of(&restored, None, day(3), false).keys(), [(interrupted, tenant.web.keyring)]);
    }

    #[test]
    fn the_second_of_two_admins_who_destroy_the_same_keys_at_once_has_to_repeat() {
        let destroy = |admin: &str, numbers: Range<usize>| {
            let mut tenant = with_gateway();
            let keys = ["a", "b", "c"].map(|name| store(&mut tenant, name, &[("gateway", KeyState::Deactivated)]));
            need_two_admins(&mut tenant);
            keys[numbers].iter().for_each(|key| _ = tenant.builder.sign(admin, &destruction(&tenant, *key)));
            tenant
        };
        let document = destroy("ann", 0..2).document();
        let conflict = |numbers| {
            let bob = destroy("bob", numbers);
            let new = bob.builder.statements().iter().filter(|statement| !document.graph().contains(&statement.id()));
            document.conflict(&new.collect::<Vec<_>>())
        };
        assert_eq!(conflict(0..2).as_deref(), Some("proposed the same"));
        assert!(conflict(0..3).is_some(), "the repeated command also proposes the third one");
        assert_eq!(conflict(1..2), None, "a single destruction is never refused");
    }

    #[test]
    fn a_list_conflicts_even_if_it_endorses_an_earlier_destruction() {
        let destroy = |admin: &str| {
            let mut tenant = with_gateway();
            let keys = ["a", "b", "c"].map(|name| store(&mut tenant, name, &[("gateway", KeyState::Deactivated)]));
            need_two_admins(&mut tenant);
            let earlier = tenant.builder.sign("bob", &destruction(&tenant, keys[0]));
            if admin == "ann" {
                tenant.builder.sign(admin, &Body::Endorse(earlier));
            }
            keys[1..].iter().for_each(|key| _ = tenant.builder.sign(admin, &destruction(&tenant, *key)));
            tenant
        };
        let (document, ann) = (destroy("bob").document(), destroy("ann"));
        let new = ann.builder.statements().iter().filter(|statement| !document.graph().contains(&statement.id()));
        assert_eq!(document.conflict(&new.collect::<Vec<_>>()).as_deref(), Some("proposed the same"));
    }

    #[test]
    fn a_destruction_is_proposed_again_after_a_restore_because_the_earlier_one_would_only_suspend() {
        let mut tenant = with_gateway();
        let key = store(&mut tenant, "deleted", &[("gateway", KeyState::Deactivated)]);
        need_two_admins(&mut tenant);
        let body = destruction(&tenant, key);
        tenant.decide(&body);
        assert!(equal_proposal::find(&tenant.document(), &who("bob"), &body).is_some());
        let restore = tenant.document().restore_on(&NODES.map(who).into(), RestoreRules::Newest).expect("final rights");
        tenant.builder.propose_and_endorse(&["ann", "bob", "cem"], &Body::Restore(restore));
        tenant.continue_on(0);
        assert_eq!(tenant.state().pending.len(), 1);
        assert!(equal_proposal::find(&tenant.document(), &who("bob"), &body).is_none());
    }

    #[test]
    fn deletions_through_a_revoked_gateway_need_an_explicit_decision() {
        for subject in [Subject::Instance("join:gateway".into()), Subject::Agent(who("gateway"))] {
            let mut tenant = with_gateway();
            store(&mut tenant, "deleted", &[("gateway", KeyState::Deactivated)]);
            tenant.continue_on(1);
            assert_eq!(counts(&tenant, 2, false), (1, 0));
            tenant.revoke(subject);
            assert_eq!([false, true].map(|trusts| counts(&tenant, 2, trusts)), [(0, 1), (1, 0)]);
        }
    }
}
