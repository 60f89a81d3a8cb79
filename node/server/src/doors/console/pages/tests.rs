//! Names that other people chose stay text on every page, and every page is limited.

use std::collections::BTreeSet;

use keymesh_advisor::fleets::Obstacle;
use keymesh_advisor::proposal::{Lines, Mark};
use keymesh_entries::changes::Change;
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::tenant::{Admin, Fleet, GrantedRole, PolicyHead};
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::api::{PeerStatus, Status};
use keymesh_wire::body::{FleetCloud, InstanceFacts, NewFleet, Person, Role, Scope, TokenRule};
use keymesh_wire::entries::{Anomaly, AwaitedEntry, ClaimEntry, DenialStatus, InstanceEntry};
use keymesh_wire::ids::{KeyId, KeyringId, MeshId, StatementId, TenantId};
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::Millis;
use maud::Html;

use super::pending::ShortNames;
use super::*;
use crate::doors::console::list::List;
use crate::node::audit_search::newest::Decided;
use crate::ops::console::{Line, Opener, PAGE, ReleaseCount, Releases, TenantPage};

/// A name that would be a script, another word of a command, or reversed text.
pub(super) const WRONG: &str = "\"><script>alert(1)</script>'; reboot \u{202e}";
pub(super) const NOW: WallTime = WallTime(1_800_000_000_000);

pub(super) fn id(byte: u8) -> PrincipalId {
    PrincipalId::from_bytes([byte; 32])
}

pub(super) fn tenant() -> TenantState {
    TenantState::empty(TenantId::from_bytes([1; 32]), MeshId::from_bytes([2; 32]), "acme".to_owned(), 1)
}

/// Returns a page as text, after a check that the wrong name did nothing.
pub(super) fn harmless(content: Html) -> String {
    let shown = content.into_string();
    assert!(!shown.contains("<script") && !shown.contains('\u{202e}'), "{shown}");
    assert!(shown.contains("&lt;script&gt;alert(1)&lt;/script&gt;"), "the name is missing: {shown}");
    shown
}

fn facts() -> InstanceFacts {
    InstanceFacts {
        instance: WRONG.into(),
        provider: "join".into(),
        account: String::new(),
        region: String::new(),
        zone: WRONG.into(),
        image: WRONG.into(),
        pending: NOW,
        launched_by: WRONG.into(),
        further: None,
    }
}

pub(super) fn status(peers: u16) -> Status {
    let peer = |number: u16| PeerStatus {
        node: PrincipalId::from_bytes([number.to_be_bytes(); 16].concat().try_into().expect("32 bytes")),
        name: WRONG.into(),
        zone: format!("{WRONG}/{number}"),
        reachable: number.is_multiple_of(2),
        relayed: false,
        round_trip_us: Some(1250),
        clock_difference_ms: Some(-3),
        lagging: 0,
    };
    Status {
        card: None,
        node: id(9),
        mesh: MeshId::from_bytes([2; 32]),
        level: LEVEL,
        version: "0.1.0".into(),
        time: NOW,
        uptime: Millis(5),
        peers: (1..=peers).map(peer).collect(),
        documents: Vec::new(),
        leases: Vec::new(),
        audit_sequence: 4,
        warnings: vec![WRONG.into()],
        conditions: Vec::new(),
    }
}

fn rows<const N: usize>(list: &'static List<N>, query: &str, all: impl IntoIterator<Item = [String; N]>) -> Rows<N> {
    list.selection(&Fields::parse(query).expect("fields")).select(all.into_iter())
}

#[test]
fn a_page_of_nodes_is_limited_and_starts_with_those_that_need_attention() {
    let (state, status) = (tenant(), status(250));
    let page = |query| nodes::content(&rows(&nodes::NODES, query, nodes::rows(&state, &status)), &status);
    let shown = harmless(page(""));
    let table =
        shown.split("<table id=\"nodes\">").nth(1).and_then(|rest| rest.split("</table>").next()).expect("a table");
    assert_eq!(table.matches("<tr>").count(), PAGE + 1, "with the titles");
    assert!(shown.contains("href=\"/nodes?from=100\""), "{shown}");
    assert!(!table.contains(">yes<"), "the first page has only nodes without a connection");
    assert!(!page("from=200").into_string().contains("id=\"next\""));
}

#[test]
fn releases_are_counted_and_can_be_filtered() {
    let wrong = || Some(WRONG.to_owned());
    let key = Some(KeyId::from_bytes([5; 32]));
    let decided =
        Decided { instance: wrong(), zone: wrong(), client: wrong(), refusal: wrong(), key, ..Decided::default() };
    let counts = vec![ReleaseCount { name: WRONG.into(), released: 0, refused: 1 }; 2];
    let releases = Releases {
        lines: vec![Line {
            decided,
            requests: 1200,
            first: NOW,
            last: NOW,
            nodes: BTreeSet::from([id(9)]),
            delivery: None,
        }],
        next: Some(WallTime(7)),
        zones: counts.clone(),
        machines: counts,
        ..Releases::default()
    };
    let fields = Fields::parse("decision=refused&zone=%22%3E%3Cscript%3E").expect("fields");
    let context = releases::Context { state: &tenant(), node: &|_| WRONG.to_owned(), now: NOW };
    let shown = harmless(releases::content(&releases, &[WRONG.into()], &fields, &context));
    assert!(shown.contains("1,200 times"), "{shown}");
    assert!(shown.contains("value=\"&quot;&gt;&lt;script&gt;\""), "the filter keeps its values: {shown}");
    assert!(shown.contains("zone=%22%3E%3Cscript%3E&amp;decision=refused&amp;before=7"), "{shown}");
    assert!(shown.contains("<option value=\"refused\" selected>"), "{shown}");
}

#[test]
fn nodes_whose_answers_are_missing_are_named_with_the_reason() {
    use Silence::*;
    let missing = [("n2", Unconnected), ("n1", Unconnected), ("n4", Late), ("n5", Busy), ("n6", Refused)];
    let described = describe_missing("The releases of", missing.into_iter().map(|(name, why)| (name.to_owned(), why)));
    assert_snapshot!("missing-answers", described.join("\n"));
}

#[test]
fn commands_to_approve_contain_the_machine_as_one_word() {
    let entry = AwaitedEntry {
        agent: id(4),
        key: KeyId::from_bytes([5; 32]),
        facts: facts(),
        approvals: 0,
        required: Some(2),
        since: NOW,
        last: None,
        unusual: vec!["only-zone".into(), WRONG.into()],
        receipt: None,
    };
    let page = |entry: &AwaitedEntry| {
        let (row, names) = (pending::row(&tenant(), entry), ShortNames::of(&[], std::slice::from_ref(entry)));
        let (rows, state) = (rows(&pending::WAITING, "", [row]), tenant());
        harmless(pending::machines(&state, (&rows, std::slice::from_ref(entry)), &names, "", NOW))
    };
    let plain =
        page(&AwaitedEntry { facts: InstanceFacts { instance: "join:db-1".into(), ..facts() }, ..entry.clone() });
    assert!(plain.contains(">keymesh approve --tenant acme db-1</code>"), "{plain}");
    let shown = page(&entry);
    let command = shown.split("approval approve").nth(1).and_then(|rest| rest.split("</code>").next());
    let command = command.expect("a command");
    assert!(command.ends_with("&lt;/script&gt;'\\''; reboot \u{fffd}'"), "{command}");
    assert!(shown.contains(Anomaly::OnlyZone.describe()) && shown.contains("0 of 2"), "{shown}");
    let shown = page(&AwaitedEntry { approvals: 2, ..entry });
    assert!(!shown.contains("approval approve"), "approvers would approve it again: {shown}");
}

#[test]
fn proposals_of_people_without_the_right_are_marked() {
    let mut state = tenant();
    let person = Person { principal: id(4), name: WRONG.into() };
    state.admins.insert(id(4), Admin { person, suspended: false });
    let statement = StatementId::from_bytes([3; 32]);
    let pending = Pending { statement, kind: "grant", author: id(4), persons: vec![id(4)], required: 2 };
    let change = Change {
        statement,
        what: WRONG.into(),
        by: WRONG.into(),
        time: NOW,
        name: Some(WRONG.into()),
        irreversible: None,
    };
    let mut details = Lines::default();
    details.push_marked(Some(Mark::Added), format!("    +{WRONG}"));
    details.push("  - name: WARNING".to_owned());
    let proposal = pending::Proposal { pending: &pending, change, details, is_outdated: false };
    let names = ShortNames::of(std::slice::from_ref(&proposal), &[]);
    let shown = |state: &TenantState| harmless(pending::proposal(state, &proposal, &names, NOW));
    assert!(shown(&state).contains(&format!(">keymesh approve --tenant acme {statement}</code>")));
    let classes = ["added", "removed", "bad"].map(|class| shown(&state).contains(&format!("<span class=\"{class}\">")));
    assert_eq!(classes, [true, false, false], "only marks choose colours");
    state.admins.clear();
    let marked = shown(&state);
    assert!(marked.contains(&format!("--by {} stm_", id(4))) && marked.contains("no longer has"), "{marked}");
}

#[test]
fn a_proposal_has_a_short_command_and_its_permanent_effect() {
    let mut state = tenant();
    state.admins.insert(id(4), Admin { person: Person { principal: id(4), name: "ann".into() }, suspended: false });
    let statement = StatementId::from_bytes([3; 32]);
    let pending = Pending { statement, kind: "set-key-state", author: id(4), persons: vec![id(4)], required: 2 };
    let proposal = || {
        let (name, irreversible) = (Some("pay/disks/web".to_owned()), Some("Data is lost."));
        let change = Change { statement, what: WRONG.into(), by: "ann".into(), time: NOW, name, irreversible };
        pending::Proposal { pending: &pending, change, details: Lines::default(), is_outdated: false }
    };
    let shown =
        |all: &[pending::Proposal<'_>]| harmless(pending::proposal(&state, &all[0], &ShortNames::of(all, &[]), NOW));
    let alone = shown(&[proposal()]);
    assert!(alone.contains("approve --tenant acme pay/disks/web</code>") && alone.contains("Data is lost."), "{alone}");
    let outdated = shown(&[pending::Proposal { is_outdated: true, ..proposal() }]);
    assert!(!outdated.contains("approve") && outdated.contains("keymesh pending withdraw"), "{outdated}");
    assert!(shown(&[proposal(), proposal()]).contains(&format!("approve --tenant acme {statement}</code>")));
}

#[test]
fn names_and_policies_stay_text_on_the_page_of_rights() {
    let mut state = tenant();
    state.admins.insert(id(4), Admin { person: Person { principal: id(4), name: WRONG.into() }, suspended: true });
    let (role, scope) = (Role::Auditor, Scope::Tenant);
    state.grants.insert(GrantedRole {
        principal: id(5),
        role,
        scope,
        name: WRONG.into(),
        until: Some(NOW),
        sponsor: Some(id(4)),
    });
    let head = |byte, line, waits| PolicyHead {
        statement: StatementId::from_bytes([byte; 32]),
        text: format!("// {WRONG} {line}"),
        waits,
    };
    let mut page_with = |second| {
        state.policies.insert(scope, vec![head(1, "one", false), second]);
        harmless(rights::content(&state, &Html::default(), &rows(&rights::ROLES, "", rights::rows(&state)), true, NOW))
    };
    for equal_or_successor in [head(2, "one", false), head(2, "other", true)] {
        assert!(!page_with(equal_or_successor).contains(">conflict<"));
    }
    let shown = page_with(head(2, "other", false));
    for part in [">suspended<", ">auditor<", ">conflict<", "stm_02020202", "\\u{202e}"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
}

#[test]
fn machines_can_be_found_and_revoked_ones_are_marked() {
    let claim = ClaimEntry {
        until: None,
        agent: id(4),
        facts: facts(),
        votes: BTreeSet::new(),
        roots: BTreeSet::new(),
        denial: Some(DenialStatus::Effective),
        forks: Vec::new(),
    };
    let entry = |claims| InstanceEntry { instance: WRONG.into(), bound: false, claims };
    let all = [entry(vec![claim]), entry(Vec::new())].map(|entry| machines::row(&entry));
    let shown = harmless(machines::content(&rows(&machines::MACHINES, "machine=ALERT", all)));
    assert!(shown.contains("<span class=\"badge bad\">revoked</span>") && shown.contains("not enrolled"), "{shown}");
}

#[test]
fn other_pages_keep_names_as_text() {
    let openers =
        rows(&keys::OPENERS, "", [keys::opener_row(Opener { facts: facts(), purpose: "volumes".to_owned() })]);
    harmless(keys::access_content(WRONG, &KeyId::from_bytes([5; 32]), &openers, true));
    let tenants = TenantPage { tenants: vec![(TenantId::from_bytes([1; 32]), WRONG.into())], next: None };
    let shown = harmless(tenants::content(&tenants, &TenantId::from_bytes([2; 32]), false));
    assert!(shown.contains("keymesh console login --tenant ten_01") && !shown.contains("/oidc"), "{shown}");
    let shown = harmless(tenants::content(&tenants, &TenantId::from_bytes([1; 32]), true));
    assert!(!shown.contains("keymesh console login --tenant ten_01") && shown.contains("/oidc"), "{shown}");
    let shown = clients::content(
        &tenant(),
        &rows(&clients::CLIENTS, "", [[WRONG, WRONG, "kmip", "get", "1", ""].map(str::to_owned)]),
        NOW,
    );
    let shown = harmless(shown);
    assert!(shown.contains("client add --gateway MACHINE --protocol kmip --tenant acme"), "{shown}");
}

#[test]
fn an_error_names_a_key_that_the_visitor_does_not_see() {
    let key = KeyId::from_bytes([5; 32]).to_string();
    let error = keys::find_key(&tenant(), &key).expect_err("no such key");
    assert!(error.code == Code::NotFound && error.message.contains(&format!("`{key}`")), "{error}");
    assert_eq!(keys::find_key(&tenant(), "payments/disks/web"), Ok(None), "it may be a part of a path");
}

#[test]
fn a_fleet_shows_who_may_enrol_unless_it_is_closed() {
    let definition = NewFleet {
        name: "web".into(),
        cloud: FleetCloud::Aws(TokenRule { issuer: WRONG.into(), claims: [("sub".into(), WRONG.into())].into() }),
        account: "123456789012".into(),
        keyring: KeyringId::from_bytes([7; 32]),
        scope: Scope::Tenant,
        hourly: 1,
        term: Millis(1),
    };
    let mut state = tenant();
    state.fleets.insert(
        "web".into(),
        Fleet {
            definition,
            statement: StatementId::from_bytes([3; 32]),
            conflicts: Default::default(),
            issuers: Default::default(),
        },
    );
    let open = harmless(fleets::fleets(&state, |_| None));
    assert!(open.contains("AWS account 123456789012 with the role") && !open.contains("No machine"), "{open}");
    let closed = harmless(fleets::fleets(&state, |_| Some(vec![Obstacle::Revoked { reason: WRONG.into() }])));
    assert!(closed.contains("No machine") && closed.contains("revoked"), "{closed}");
}
