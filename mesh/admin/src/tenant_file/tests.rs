use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_advisor::policy::permits::FOR_OWNERS;
use keymesh_client::platform::System;
use keymesh_wire::body::{
    Body, ClientOperation, ClientProtocol, EvidenceKind, EvidenceRoot, NewPolicy, NewRoles, Role, RoleRevocation, Scope,
};
use keymesh_wire::ids::{BlobHash, StatementId};
use serde_json::Value;

use super::difference::{Action, Direction, Step};
use super::setup::Present;
use super::*;
use crate::error::ErrorKind;
use crate::fleet::test_fleet::issuer;
use crate::report::outcome::{SentStatement, StatementStatus};
use crate::session::connect::{FetchedDocument, FetchedTenant};
use crate::session::context::Context;
use crate::session::env::Options;
use crate::session::partial_tenant::PartialTenant;
use crate::testing::document::{TestDocument, key_of};
use crate::text::Render as _;
use crate::text::view::{Detail, View};

const START: &str = "version = 1\ntenant = \"acme\"\n";

/// Returns a tenant with the keyring `dev/disks`, and the scope of that.
fn tenant() -> (TestDocument, Scope) {
    let mut tenant = TestDocument::tenant(1);
    tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
    let scope = Scope::Keyring(tenant.keyring());
    tenant.make_block();
    (tenant, scope)
}

fn decide(tenant: &mut TestDocument, body: &Body) {
    tenant.sign("ann", body);
    tenant.make_block();
}

fn present(tenant: &TestDocument) -> Present {
    let held = FetchedDocument::unread(tenant.document.clone());
    Present::of(PartialTenant::of_document(FetchedTenant { held, doors: Vec::new() }), &key_of("ann").principal())
        .expect("unique")
}

fn difference(tenant: &TestDocument, text: &str, extras: Extras) -> Result<Difference, AdminError> {
    let env = Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(key_of("ann")));
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("tenant.toml");
    std::fs::write(&path, text).expect("written");
    let file = read::file(&path)?;
    let comparison = Comparison::of(&env, &file, present(tenant), extras)?;
    Difference::of(&env, file, extras, comparison)
}

/// Returns the subject and the state of each step.
fn steps(tenant: &TestDocument, text: &str, extras: Extras) -> Result<Vec<String>, AdminError> {
    let json = serde_json::to_value(difference(tenant, text, extras)?.describe()).expect("JSON");
    let line = |step: &Value| format!("{}: {}", step["subject"], step["state"]).replace('"', "");
    Ok(json["steps"].as_array().expect("steps").iter().map(line).collect())
}

fn launcher(scope: Scope) -> Body {
    let (principal, roles) = (key_of("eve").principal(), vec![Role::Launcher]);
    Body::AssignRoles(NewRoles { principal, name: "eve".into(), scope, roles, until: None })
}

fn join_tokens() -> EvidenceRoot {
    EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: keymesh_mesh::evidence::join::TRUSTED.to_vec() }
}

/// Returns a tenant with a role, a policy, evidence and an issuer, and its file.
fn furnished() -> (TestDocument, Scope, String) {
    let (mut tenant, scope) = tenant();
    let policy = Body::SetPolicy(NewPolicy { scope, text: format!("{FOR_OWNERS}\r\n") });
    for body in
        [launcher(scope), policy, Body::TrustEvidence(join_tokens()), Body::TrustEvidence(issuer("ci").to_trusted())]
    {
        decide(&mut tenant, &body);
    }
    let file = export::of(&mut present(&tenant)).expect("no conflict").toml;
    (tenant, scope, file)
}

#[test]
fn an_exported_file_changes_nothing_however_it_is_saved() {
    let (tenant, _, file) = furnished();
    for text in [file.clone(), format!("\u{feff}{}", file.replace('\n', "\r\n"))] {
        assert_eq!(steps(&tenant, &text, Extras::Prune).expect("valid"), [""; 0]);
    }
    assert_eq!(steps(&self::tenant().0, &file, Extras::Keep).expect("valid").len(), 4);
}

#[test]
fn pruning_leaves_out_the_scopes_of_other_files() {
    let (tenant, ..) = furnished();
    let found = steps(&tenant, &format!("{START}except = ['dev']"), Extras::Prune).expect("valid");
    assert!(found.len() == 2 && !found.concat().contains("dev"), "{found:?}");
    for wrong in ["['/']", "['deb']", "['dev']\n[policies.'dev/disks']\ntext = ''"] {
        assert_eq!(
            steps(&tenant, &format!("{START}except = {wrong}"), Extras::Prune).expect_err(wrong).kind,
            ErrorKind::Content
        );
    }
}

#[test]
fn a_gateways_role_without_a_client_is_exported_and_pruned() {
    let ((mut tenant, scope), principal) = (tenant(), key_of("gw").principal());
    let name = keymesh_advisor::names::gateway_name(&principal);
    decide(
        &mut tenant,
        &Body::AssignRoles(NewRoles { principal, name, scope, roles: vec![Role::KeyMaker], until: None }),
    );
    assert!(export::of(&mut present(&tenant)).expect("no conflict").toml.contains("key-maker"));
    assert_eq!(steps(&tenant, START, Extras::Prune).expect("valid").len(), 1);
}

#[test]
fn many_steps_that_fail_alike_are_counted() {
    let step = Step { subject: "role".into(), direction: Direction::Add, details: Vec::new(), action: Action::Hidden };
    let failed = (0..1000).map(|_| report::planned(&step).ended(State::Failed, "too many"));
    assert_eq!(Applied::new("acme", failed.collect()).lines()[20..], ["980 more steps failed for the same reason"]);
}

#[test]
fn only_pruning_removes_rights() {
    let (tenant, ..) = furnished();
    for (extras, state) in [(Extras::Keep, "kept"), (Extras::Prune, "differs")] {
        let found = steps(&tenant, START, extras).expect("valid");
        assert!(found.len() == 4 && found.iter().all(|step| step.ends_with(state)), "{found:?}");
    }
    let without_permit = format!("{START}[policies.\"dev/disks\"]\ntext = \"\"");
    for (extras, step) in
        [(Extras::Keep, "policy of dev/disks: blocked"), (Extras::Prune, "policy of dev/disks: differs")]
    {
        assert_eq!(steps(&tenant, &without_permit, extras).expect("valid")[0], step);
    }
}

#[test]
fn pruning_keeps_a_forbid() {
    let (mut tenant, scope) = tenant();
    decide(&mut tenant, &Body::SetPolicy(NewPolicy { scope, text: "forbid (principal, action, resource);".into() }));
    assert_eq!(steps(&tenant, START, Extras::Prune).expect("valid"), ["policy of dev/disks: kept"]);
}

#[test]
fn a_file_gives_nothing_back_that_was_taken_away() {
    let (mut tenant, scope, file) = furnished();
    let role = RoleRevocation { principal: key_of("eve").principal(), role: Role::Launcher, scope };
    let distrusted = [BlobHash::of(&join_tokens().certificate), issuer("ci").fingerprint()].map(Body::DistrustEvidence);
    distrusted.iter().chain([&Body::RevokeGrant(role)]).for_each(|body| decide(&mut tenant, body));
    // Neither a new scope nor another address escapes that.
    let changed = file.replace("scope = \"dev/disks\"", "scope = \"dev/new\"").replace("/keys", "/other")
        + "\n[keyrings.\"dev/new\"]\nclass = \"quorum\"";
    for text in [file, changed] {
        let found = steps(&tenant, &text, Extras::Prune).expect("valid");
        assert_eq!(found.iter().filter(|step| step.ends_with("blocked")).count(), 3, "{found:?}");
    }
}

#[test]
fn a_revocation_blocks_a_role_in_a_new_scope_only_from_above() {
    for (revoked_in, state) in [("dev/disks", "differs"), ("dev", "blocked"), ("/", "blocked")] {
        let ((mut tenant, disks, file), principal) = (furnished(), key_of("eve").principal());
        let scope = present(&tenant).scope(revoked_in).expect("a scope");
        let kept = NewRoles { principal, name: "eve".into(), scope: disks, roles: vec![Role::KeyMaker], until: None };
        let revocation = RoleRevocation { principal, role: Role::Launcher, scope };
        for body in [Body::AssignRoles(kept), launcher(scope), Body::RevokeGrant(revocation)] {
            decide(&mut tenant, &body);
        }
        let file =
            file.replace("scope = \"dev/disks\"", "scope = 'dev/new'") + "\n[keyrings.'dev/new']\nclass = 'quorum'";
        let found = steps(&tenant, &file, Extras::Keep).expect("valid");
        assert!(found.contains(&format!("role launcher of eve in dev/new: {state}")), "{revoked_in}: {found:?}");
    }
}

#[test]
fn a_file_with_a_scope_prunes_only_there_and_may_describe_nothing_else() {
    let (tenant, ..) = furnished();
    let other_team = format!("{START}scope = \"shop\"\n");
    assert_eq!(steps(&tenant, &other_team, Extras::Prune).expect("valid"), ["namespace shop: differs"]);
    let own = steps(&tenant, &format!("{START}scope = \"dev\"\n"), Extras::Prune).expect("valid");
    assert_eq!(own, ["policy of dev/disks: differs", "role launcher of eve in dev/disks: differs"]);
    for (entry, place) in
        [("[quotas]\n\"dev/disks\" = 5", "line 5, quotas"), ("[evidence]\njoin_tokens = true", "line 3, scope")]
    {
        let error = steps(&tenant, &format!("{other_team}{entry}"), Extras::Keep).expect_err(entry);
        assert!(error.kind == ErrorKind::Content && error.message.contains(place), "{error}");
    }
}

#[test]
fn the_permit_for_owners_can_be_narrowed_without_pruning() {
    let (tenant, _, file) = furnished();
    let narrower = file.replace("context.owns", "context.owns && context.provider == \"aws\"");
    assert_eq!(steps(&tenant, &narrower, Extras::Keep).expect("valid"), ["policy of dev/disks: differs"]);
}

#[test]
fn pruning_keeps_the_issuer_that_a_fleet_of_the_file_uses() {
    let (tenant, ..) = furnished();
    let fleet = "[fleets.web]\naccount = 'aws:123456789012'\nkeyring = 'dev/disks'\nissuer = 'ci'\n\
                 claims = { sub = 'arn:aws:iam::123456789012:role/web' }";
    let found = steps(&tenant, &format!("{START}{fleet}"), Extras::Prune).expect("valid");
    assert!(found.contains(&"issuer ci: kept".to_owned()), "{found:?}");
}

#[test]
fn a_kept_issuer_stays_valid_after_its_keys_are_replaced() {
    let (mut tenant, _) = tenant();
    let (old, mut new) = (issuer("ci"), issuer("other"));
    new.name.clone_from(&old.name);
    [&old, &new].into_iter().for_each(|issuer| decide(&mut tenant, &Body::TrustEvidence(issuer.to_trusted())));
    let file = format!("{START}[evidence]\nkeep = ['{}']", crate::evidence::hex(&old.fingerprint()));
    assert_eq!(steps(&tenant, &file, Extras::Prune).expect("valid"), [""; 0]);
}

#[test]
fn removals_are_one_change_with_the_rest_unless_the_file_only_revokes() {
    let (tenant, ..) = furnished();
    let is_one_change = |text: &str| difference(&tenant, text, Extras::Prune).expect("valid").is_one_change;
    assert!(!is_one_change(START) && is_one_change(&format!("{START}[quotas]\ndev = 5")));
}

#[test]
fn errors_name_the_line_and_the_field() {
    let role = |rest: &str| format!("[[roles]]\nname = \"eve\"\nid = \"{}\"\n{rest}", key_of("eve").principal());
    for (text, place) in [
        ("namespace = []".to_owned(), "line 3"),
        ("namespaces = [\n\"a\",\n\"a//b\"]".to_owned(), "line 5, namespaces"),
        ("\n[keyrings.disks]\nclass = \"quorum\"".to_owned(), "line 4, keyrings"),
        ("[keyrings.\"dev/a\"]\nclass = \"leased\"\nlease = \"2d\"".to_owned(), "line 5, lease"),
        ("[quotas]\ndisks = 5".to_owned(), "line 4, quotas"),
        ("[policies.dev]\nfile = \"missing.cedar\"".to_owned(), "line 4, file"),
        ("[policies.dev]\ntext = \"permit\"".to_owned(), "line 4, text"),
        (role("roles = []\nscope = \"dev\""), "line 6, roles"),
        (role("roles = [\"auditor\"]\nscope = \"dev\"\nuntil = \"30d\""), "line 8, until"),
        ("[evidence]\nclouds = [\"gcp\"]".to_owned(), "line 4, clouds"),
        ("[fleets.web]\naccount = \"aws:1\"\nkeyring = \"dev/disks\"".to_owned(), "line 4, account"),
        (
            "[fleets.web]\naccount = \"aws:123456789012\"\nkeyring = \"dev/disks\"\nissuer = \"typo\"\n\
             claims = { sub = \"arn:aws:iam::123456789012:role/web\" }"
                .to_owned(),
            "line 3, issuer",
        ),
    ] {
        let error = steps(&tenant().0, &format!("{START}{text}"), Extras::Keep).expect_err(&text);
        assert!(
            error.kind == ErrorKind::Content && error.message.contains(&format!("tenant.toml, {place}")),
            "{error}"
        );
    }
    let error = steps(&tenant().0, &START.replace("acme", "other"), Extras::Keep).expect_err("another tenant");
    assert!(error.message.contains("line 2, tenant"), "{error}");
}

#[test]
fn errors_name_the_expected_kind_of_value_as_toml_does() {
    for (text, expected) in [
        ("[quotas]\ndev = \"5\"", "a whole number that is not negative, without quotes"),
        ("[fleets.web]\nhourly = -1", "a whole number from 0 to 4294967295, without quotes"),
        ("[evidence]\njoin_tokens = \"yes\"", "true or false, without quotes"),
        ("[policies.dev]\nfile = 5", "a string in quotes"),
        ("namespaces = \"dev\"", "an array in [brackets]"),
        ("quotas = 5", "a table"),
        ("evidence = true", "a table"),
        ("[keyrings.a]\nclass = 5", "a string in quotes"),
        ("[policies]\ndev = [\"a\"]", "a table"),
        ("keyrings = 2026-12-29", "a table"),
        ("evidence = 2026-12-29", "a table"),
        ("evidence = [\"x\"]", "a table"),
        ("evidence = []", "a table"),
        ("keyrings.\"dev/a\" = [\"leased\", \"10m\"]", "a table"),
        ("roles = [[]]", "a table"),
        ("[clients.a]\nlogin = [\"ci\"]", "a table"),
        ("[fleets.web]\nclaims = 2026-12-29", "a table"),
    ] {
        let error = steps(&tenant().0, &format!("{START}{text}"), Extras::Keep).expect_err(text);
        assert!(error.message.ends_with(&format!("expected {expected}")), "{error}");
    }
}

#[test]
fn advice_about_an_option_names_its_field() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str, content: &str| {
        std::fs::write(folder.path().join(name), content).expect("written");
        format!("[evidence]\nfiles = ['{}']", folder.path().join(name).display())
    };
    let unknown = rcgen::generate_simple_self_signed(["example.com".to_owned()]).expect("a certificate").cert.pem();
    let fleet = |rest: &str| {
        format!("[fleets.web]\naccount = 'azure:d2641bed-875c-4493-bd37-a530734c7ff0'\nkeyring = 'dev/disks'\n{rest}")
    };
    for (text, advice) in [
        (file("unknown.pem", &unknown), "`keep`"),
        (file("keys.json", r#"{"keys": [{"use": "sig"}]}"#), "`issuers`"),
        (file("bundle.json", r#"{"keys": [{"use": "jwt-svid"}]}"#), "`keep`"),
        ("[evidence]\nclouds = ['gcp']".to_owned(), "`files`"),
        ("[issuers.ci]\niss = 'https://ci.example'\nkeys = 'http://ci.example'".to_owned(), "`keys`"),
        (fleet(""), "`whole_subscription = true`"),
        (fleet("hourly = 0"), "`hourly`"),
        (fleet("issuer = 'ci'"), "`claims`"),
    ] {
        let error = steps(&tenant().0, &format!("{START}{text}"), Extras::Keep).expect_err(&text);
        assert!(error.to_string().contains(advice), "{error}");
    }
}

#[test]
fn a_proposal_that_became_void_has_failed() {
    let action = Action::Blocked(String::new());
    let step = Step { subject: "quota of dev".into(), direction: Direction::Add, details: Vec::new(), action };
    let (statement, status) = (StatementId::from_bytes([1; 32]), StatementStatus::Void);
    let statements = vec![SentStatement { statement, kind: "set-quota", status, provisional: false, supported: None }];
    let sent = SentReport { statements, accepted_by: Vec::new(), not_reached: BTreeMap::new(), unconfirmed: None };
    assert_eq!(Applied::new("acme", vec![report::planned(&step).sent(sent)]).state, State::Failed);
}

#[test]
fn a_failed_step_may_need_more_than_a_repetition() {
    let action = Action::Blocked(String::new());
    let step = Step { subject: "keyring a/b".into(), direction: Direction::Add, details: Vec::new(), action };
    let applied = Applied::new("acme", vec![report::planned(&step).ended(State::Failed, "`a` is ambiguous")]);
    let text = applied.text(&View { width: None, detail: Detail::All });
    assert!(applied.is_bad() && text.ends_with("correct the cause, and repeat the command"), "{text}");
}

#[test]
fn the_schema_has_the_fields_and_values_of_the_format() {
    fn names(all: &[impl ToString]) -> Value {
        all.iter().map(ToString::to_string).collect()
    }
    let schema: Value = serde_json::from_str(include_str!("../../../../docs/tenant.schema.json")).expect("JSON");
    let at = |path: &str| {
        schema.pointer(&path.replace('.', "/properties/").replace('*', "/additionalProperties")).expect(path)
    };
    assert_eq!(*at(".roles/items.roles/items/enum"), names(Role::KNOWN));
    assert_eq!(*at(".clients*.protocol/enum"), names(ClientProtocol::KNOWN));
    assert_eq!(*at(".clients*.operations/items/enum"), names(ClientOperation::KNOWN));
    for (path, header) in [
        ("", ""),
        (".keyrings*", "[keyrings.a]"),
        (".policies*", "[policies.a]"),
        (".roles/items", "[[roles]]"),
        (".evidence", "[evidence]"),
        (".issuers*", "[issuers.a]"),
        (".fleets*", "[fleets.a]"),
        (".clients*", "[clients.a]"),
        (".clients*.login", "[clients.a.login]"),
    ] {
        // The error for an unknown field lists the known ones.
        let error = toml::from_str::<format::File>(&format!("{header}\nunknown = 1")).expect_err(header);
        let known: BTreeSet<&str> = error.message().split('`').skip(3).step_by(2).collect();
        assert_eq!(
            known,
            at(path)["properties"].as_object().expect(path).keys().map(String::as_str).collect(),
            "{header}"
        );
    }
}
