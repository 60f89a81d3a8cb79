//! Tests of approvals: whose count, for how long and for which request, and how a denial outweighs them.

use keymesh_wire::body::*;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, PrincipalId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

use super::blocks::{agree_on_block, now};
use super::delegation::{delegate, two_namespaces};
use super::document_builder::*;
use super::levels::agree_on_level;
use crate::state::tenant::Opening;

/// A request without a receipt, of a machine from the launcher `deploy`, at a node whose clock is far behind.
const OPENING: Opening<'static> = Opening { launched_by: "deploy", receipt: None, counted: &[], now: WallTime(0) };

/// Returns a tenant with three approvers of a key. One of them, gus, is also the launcher `deploy`.
pub(crate) fn with_approvers() -> (DocumentBuilder, KeyringId, KeyId) {
    let (mut builder, [payments, _], [ours, _]) = two_namespaces();
    for name in ["eve", "fay", "gus"] {
        builder.propose_and_endorse(&["ann", "bob"], &delegate(name, payments, &[Role::Approver], None));
    }
    let launcher =
        RoleGrant { principal: who("gus"), name: "deploy".into(), role: Role::Launcher, scope: Scope::Tenant };
    builder.propose_and_endorse(&["ann", "bob"], &Body::Grant(launcher));
    let key = builder.key("ann", ours, "disk");
    agree_on_block(&mut builder, 2);
    (builder, ours, key)
}

/// Signs an approver's decision that is valid for a minute.
pub fn say(builder: &mut DocumentBuilder, name: &str, keyring: KeyringId, key: KeyId, verdict: Verdict) {
    say_about(builder, name, (keyring, key), verdict, None);
}

/// Like [`say`], about one request or all. Returns the end of the decision.
fn say_about(
    builder: &mut DocumentBuilder,
    name: &str,
    (keyring, key): (KeyringId, KeyId),
    verdict: Verdict,
    request: Option<BlobHash>,
) -> WallTime {
    let until = builder.statements().last().map_or(WallTime(0), |last| last.time()).plus(Millis::seconds(60));
    let approval = Approval { agent: who("agent"), key, keyring, verdict, until, uses: None, request };
    builder.sign(name, &Body::Approve(approval));
    until
}

/// Returns those who permit the key.
fn approvers(builder: &DocumentBuilder, key: KeyId, opening: Opening<'_>) -> Vec<PrincipalId> {
    now(builder).approvers(&who("agent"), &key, &opening).into_iter().map(|(who, _)| who).collect()
}

/// Lets the custodians raise the tenant to level 3 with the next block.
pub(crate) fn raise_level(builder: &mut DocumentBuilder, number: u32) {
    raise_level_to(builder, number, Level(3));
}

/// Lets the admins and the custodians raise the tenant to this level with the next block.
pub(crate) fn raise_level_to(builder: &mut DocumentBuilder, number: u32, level: Level) {
    if level > Level(3) {
        builder.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(level));
    }
    agree_on_level(builder, number, level);
    assert_eq!(now(builder).level, Some(level));
}

#[test]
fn only_approvers_count() {
    let (mut builder, ours, key) = with_approvers();
    let count = |builder: &DocumentBuilder| approvers(builder, key, OPENING).len();
    for name in ["eve", "ann", "mallory", "gus"] {
        say(&mut builder, name, ours, key, Verdict::Approve);
    }
    assert_eq!(count(&builder), 1, "admins, non-members and the machine's launcher do not count");
    say(&mut builder, "fay", ours, key, Verdict::Approve);
    assert_eq!(count(&builder), 2);
    say(&mut builder, "eve", ours, key, Verdict::Deny);
    assert_eq!(count(&builder), 0, "one denial outweighs all approvals");
    say(&mut builder, "eve", ours, key, Verdict::Approve);
    assert_eq!(count(&builder), 2, "the last word counts");
    let namespace = now(&builder).keyrings[&ours].namespace;
    builder.sign("ann", &revoke_grant("fay", Role::Approver, Scope::Namespace(namespace)));
    assert_eq!(count(&builder), 1, "a former approver does not count");
    builder.wait(Millis::seconds(60));
    assert_eq!(count(&builder), 1);
    agree_on_block(&mut builder, 3);
    assert_eq!(count(&builder), 0, "it ends with the first block after its time");
    assert!(now(&builder).approvals.is_empty());
}

#[test]
fn an_approval_for_some_openings_permits_only_those_that_were_counted() {
    let (mut builder, ours, key) = with_approvers();
    let until = builder.statements().last().map_or(WallTime(0), |last| last.time()).plus(Millis::seconds(60));
    let (agent, verdict, uses, request) = (who("agent"), Verdict::Approve, Some(2), None);
    let approval = Approval { agent, key, keyring: ours, verdict, until, uses, request };
    let approval = builder.sign("eve", &Body::Approve(approval));
    assert!(approvers(&builder, key, OPENING).is_empty());
    assert_eq!(approvers(&builder, key, Opening { counted: &[approval], ..OPENING }), [who("eve")]);
}

#[test]
fn without_blocks_an_approval_ends_by_the_nodes_clock_but_a_denial_stays() {
    let (mut builder, ours, key) = with_approvers();
    let end = say_about(&mut builder, "eve", (ours, key), Verdict::Approve, None);
    let at = |now: WallTime| Opening { now, ..OPENING };
    assert_eq!(approvers(&builder, key, at(WallTime(end.0 - 1))), [who("eve")]);
    assert!(approvers(&builder, key, at(end)).is_empty());
    let end = say_about(&mut builder, "eve", (ours, key), Verdict::Deny, None);
    let fay = say_about(&mut builder, "fay", (ours, key), Verdict::Approve, None);
    assert!(end < fay && approvers(&builder, key, at(end)).is_empty(), "a fast clock must not end a denial");
}

#[test]
fn an_approval_of_one_request_permits_no_other() {
    let (mut builder, ours, key) = with_approvers();
    say_about(&mut builder, "eve", (ours, key), Verdict::Approve, Some(blob("this")));
    say_about(&mut builder, "fay", (ours, key), Verdict::Approve, None);
    let with = |receipt| Opening { receipt, ..OPENING };
    assert_eq!(approvers(&builder, key, with(Some(blob("this")))).len(), 2);
    for other in [None, Some(blob("next"))] {
        assert_eq!(approvers(&builder, key, with(other)), [who("fay")]);
    }
    say_about(&mut builder, "eve", (ours, key), Verdict::Deny, Some(blob("this")));
    assert!(approvers(&builder, key, with(None)).is_empty(), "a denial always counts for all requests");
}

#[test]
fn approvers_with_one_sponsor_count_once_and_not_for_their_own_machines() {
    let (mut builder, ours, key) = with_approvers();
    let namespace = now(&builder).keyrings[&ours].namespace;
    raise_level(&mut builder, 3);
    let assign = |name: &str, scope, roles: &[Role]| {
        Body::AssignRoles(NewRoles {
            principal: who(name),
            name: name.into(),
            scope,
            roles: roles.to_vec(),
            until: None,
        })
    };
    let all = [Role::Approver, Role::Delegator, Role::Launcher];
    builder.propose_and_endorse(&["ann", "bob"], &assign("lea", Scope::Tenant, &all));
    agree_on_block(&mut builder, 4);
    for name in ["key-2", "key-3"] {
        builder.sign("lea", &assign(name, Scope::Namespace(namespace), &[Role::Approver]));
    }
    builder.sign("lea", &assign("ci", Scope::Namespace(namespace), &[Role::Launcher]));
    agree_on_block(&mut builder, 5);
    for name in ["key-2", "key-3"] {
        say(&mut builder, name, ours, key, Verdict::Approve);
    }
    assert_eq!(approvers(&builder, key, OPENING).len(), 1, "they are one person's keys");
    say(&mut builder, "lea", ours, key, Verdict::Approve);
    assert_eq!(approvers(&builder, key, OPENING).len(), 1);
    say(&mut builder, "eve", ours, key, Verdict::Approve);
    assert_eq!(approvers(&builder, key, OPENING).len(), 2);
    for launched_by in ["lea", "ci"] {
        let own = Opening { launched_by, ..OPENING };
        assert_eq!(approvers(&builder, key, own), [who("eve")], "{launched_by} answers to the same person");
    }
    say(&mut builder, "key-3", ours, key, Verdict::Deny);
    assert!(approvers(&builder, key, OPENING).is_empty());
}
