use std::path::Path;
use std::{env, fs};

use keymesh_documents::*;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::tenant::{Key, KeyVersion, PolicyHead, Root};
use keymesh_wire::body::{
    BlockMessage, BlockStatement, Body, CommitteeSpec, CustodyClass, EpochRef, Holder, HolderDeal, HolderSet, Scope,
    VerifiedBackup, WrappedVersion,
};
use keymesh_wire::suite::LEVEL;

use keymesh_wire::ids::RootId;
use keymesh_wire::time::WallTime;

use super::*;
use crate::situation::Hindrance;
use crate::test_tenant::{NOW, TestTenant, folded};

const DAY: Millis = Millis::seconds(86_400);

/// Returns what a node knows that reaches these nodes.
fn reaching(nodes: &[&str], now: WallTime) -> Surroundings {
    let names = NODES.iter().map(|name| (who(name), (*name).to_owned())).collect();
    Surroundings { now, up: nodes.iter().map(|name| who(name)).collect(), names, ..Surroundings::default() }
}

fn codes(found: &[Finding]) -> Vec<&'static str> {
    found.iter().map(|finding| finding.condition.code).collect()
}

fn state(builder: &DocumentBuilder) -> TenantState {
    folded(builder).tenant().expect("a tenant").clone()
}

#[test]
fn every_row_is_complete_and_the_most_urgent_come_first() {
    let codes: BTreeSet<&str> = CONDITIONS.iter().map(|condition| condition.code).collect();
    assert_eq!(codes.len(), CONDITIONS.len(), "a code appears twice");
    assert!(CONDITIONS.is_sorted_by_key(|condition| condition.severity));
    for condition in CONDITIONS {
        let Condition { code, severity, sentence, stops, .. } = condition;
        assert!(code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{code}");
        assert!(!sentence.is_empty(), "{code} has no sentence");
        assert_eq!(*severity == Severity::Critical, stops.is_some(), "{code}: only critical conditions stop releases");
    }
    for code in list::ONLY_IN_MEMORY {
        let condition = Condition::with_code(code).expect("a row");
        assert!(condition.remedy.contains("do not stop it"), "{code}");
    }
}

/// The table of the manual follows from the list. With `KEYMESH_UPDATE=1`, the test writes it.
#[test]
fn the_manual_has_the_same_list() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/troubleshooting.md");
    let text = fs::read_to_string(&page).expect("the manual");
    let title = "| condition | severity | meaning | what to do | nodes report it after |\n|---|---|---|---|---|\n";
    let row = |condition: &Condition| {
        let Condition { code, severity, sentence, remedy, after, check, .. } = condition;
        let after = match (check, after.0) {
            (Check::Survey(_), _) => "–".to_owned(),
            (_, 0) => "at once".to_owned(),
            (_, after) if after.is_multiple_of(60_000) => format!("{} min", after / 60_000),
            (_, after) => format!("{} s", after / 1000),
        };
        format!("| `{code}` | {} | {sentence} | {remedy} | {after} |\n", severity.name())
    };
    let table: String = CONDITIONS.iter().map(row).collect();
    let (before, rest) = text.split_once(title).expect("the page has the table's title");
    let end = rest.find("\n\n").map_or(rest.len(), |end| end + 1);
    if rest[..end] == table {
        return;
    }
    assert!(
        env::var_os("KEYMESH_UPDATE").is_some(),
        "run this test with KEYMESH_UPDATE=1 to update the table in the manual"
    );
    fs::write(&page, [before, title, &table, &rest[end..]].concat()).expect("written");
}

#[test]
fn missing_custodians_of_a_retired_root_are_reported_while_older_versions_need_it() {
    let TestTenant { tenant, keyring, key } = TestTenant::new();
    let mut tenant = state(&tenant);
    let mut old = tenant.live_root().expect("a root").clone();
    let mut new = Root { id: RootId::from_bytes([9; 32]), ..old.clone() };
    new.committees[0].spec = CommitteeSpec { members: vec![who("n1"), who("n2")], threshold: 2, faults: 0 };
    (old.replaced_by, old.retired) = (Some(new.id), true);
    let moved = tenant.keyrings.get_mut(&keyring).expect("a keyring");
    (moved.class, moved.root, moved.first_root) = (CustodyClass::Quorum, new.id, Some(old.id));
    let (mut rotated, opened) = (Key::clone(&tenant.keys[&key]), Some(new.id.into()));
    let wrapped = WrappedVersion { opened, ..version("again") };
    rotated.versions.push(KeyVersion { wrapped, time: NOW, ..rotated.versions[0].clone() });
    tenant.put_key(key, Some(rotated));
    tenant.roots.insert(new.id, new);
    for ends_versions in [false, true] {
        tenant.roots.insert(old.id, Root { ends_versions, ..old.clone() });
        let found = codes(&of_tenant(&tenant, &reaching(&["n1", "n2"], NOW)));
        assert_eq!(found.contains(&"closed-old-versions"), !ends_versions, "{found:?}");
        assert!(!found.contains(&"too-few-custodians"), "the newest versions are released");
    }
}

#[test]
fn releases_stop_without_enough_custodians_and_the_last_spare_is_reported_before() {
    let tenant = state(&TestTenant::new().tenant);
    let found = |up: &[&str]| {
        let all = codes(&of_tenant(&tenant, &reaching(up, NOW)));
        let custody = ["too-few-custodians", "no-spare-custodian", "stuck-changes"];
        all.into_iter().filter(|code| custody.contains(code)).collect::<Vec<_>>()
    };
    assert_eq!(found(&NODES), Vec::<&str>::new());
    assert_eq!(found(&NODES[..3]), ["no-spare-custodian", "stuck-changes"]);
    assert_eq!(found(&NODES[..2]), ["too-few-custodians"]);
}

#[test]
fn the_root_and_committee_to_reshare_are_named_if_there_are_several() {
    let mut tenant = state(&TestTenant::new().tenant);
    let remedy = |tenant: &TenantState| {
        let found = of_tenant(tenant, &reaching(&NODES[..3], NOW));
        found.iter().find(|finding| finding.condition.code == list::STUCK_CHANGES).expect("stuck").remedy("acme")
    };
    assert!(remedy(&tenant).contains("NODE NODE\" --tenant acme`"), "{}", remedy(&tenant));
    let mut other = tenant.live_root().expect("a root").clone();
    other.id = RootId::from_bytes([7; 32]);
    other.committees.push(other.committees[0].clone());
    other.committees[0].spec.members.truncate(3);
    let first = tenant.live_root().expect("a root").id;
    tenant.roots.get_mut(&first).expect("a root").committees[0].spec.members.truncate(3);
    tenant.roots.insert(other.id, other);
    assert!(remedy(&tenant).contains(" --root root_07070707 --of-committee 2 "), "{}", remedy(&tenant));
}

#[test]
fn an_accepted_provider_still_opens_the_root_after_its_custodians_were_displaced() {
    let mut tenant = state(&TestTenant::new().tenant);
    let provider = tenant.nodes[&who("n1")].provider.clone();
    tenant.accepted_providers.insert(provider.clone());
    for name in ["n2", "n3"] {
        tenant.nodes.remove(&who(name));
    }
    assert!(custody::one_provider(&tenant, &reaching(&NODES, NOW)).is_some_and(|found| found.contains(&provider)));
}

#[test]
fn a_root_without_recovery_holders_is_reported() {
    let tenant = state(&TestTenant::new().tenant);
    assert!(codes(&of_tenant(&tenant, &reaching(&NODES, NOW))).contains(&"unrecoverable-root"));
}

#[test]
fn a_lost_root_stops_all_releases_only_if_no_other_one_is_left() {
    let mut tenant = state(&TestTenant::new().tenant);
    let mut lost = tenant.live_root().expect("a root").clone();
    lost.id = keymesh_wire::ids::RootId::from_bytes([7; 32]);
    lost.committees[0].spec.members = ["x1", "x2", "x3"].map(who).to_vec();
    tenant.lost.extend(["x1", "x2", "x3"].map(who));
    tenant.roots.insert(lost.id, lost);
    let releases = |tenant: &TenantState, up: &[&str]| {
        Releases::under(of_releases(tenant, &reaching(up, NOW)).iter().map(|finding| finding.condition), None)
    };
    assert_eq!(releases(&tenant, &NODES), Releases::Part);
    tenant.lost.extend(NODES.map(who));
    assert_eq!(releases(&tenant, &[]), Releases::Stopped);
}

#[test]
fn lost_custodians_that_return_release_keys_but_no_guard_relies_on_them() {
    let mut tenant = state(&TestTenant::new().tenant);
    tenant.lost.extend(NODES[2..].iter().map(|name| who(name)));
    let found = |up: &[&str]| {
        let mut found = codes(&of_tenant(&tenant, &reaching(up, NOW)));
        found.retain(|code| ["too-few-custodians", "returned-custodians"].contains(code));
        found
    };
    assert_eq!(found(&NODES[..2]), ["too-few-custodians"]);
    assert_eq!(found(&NODES[..3]), ["returned-custodians"]);
    let seen = Situation::of_tenant(&tenant, &reaching(&NODES, NOW));
    assert_eq!([Operation::BlindRelease, Operation::Enrolment].map(|one| seen.spare(one)), [Some(2), None]);
    let sent: Situation = serde_json::from_value(serde_json::json!(seen)).expect("a situation");
    assert_eq!(sent.spare(Operation::BlindRelease), Some(2), "`status` gets it from the nodes");
    let assumed = Situation::of_document(&tenant, &Default::default(), |_| false);
    assert!(assumed.shortfall(Operation::BlindRelease).is_some());
}

#[test]
fn the_advice_for_a_lost_root_follows_its_replacement_and_ends_with_the_confirmed_loss() {
    let mut tenant = state(&TestTenant::new().tenant);
    let mut lost = tenant.live_root().expect("a root").clone();
    let new = Root { id: RootId::from_bytes([7; 32]), ..lost.clone() };
    lost.committees[0].spec.members = ["x1", "x2", "x3"].map(who).to_vec();
    tenant.lost.extend(["x1", "x2", "x3"].map(who));
    tenant.roots.insert(new.id, new.clone());
    let mut found = |lost: &Root| {
        tenant.roots.insert(lost.id, lost.clone());
        codes(&of_releases(&tenant, &reaching(&NODES, NOW)))
    };
    assert_eq!(found(&lost), ["lost-root"]);
    (lost.replaced_by, lost.retired) = (Some(new.id), true);
    assert_eq!(found(&lost), ["lost-versions"]);
    lost.ends_versions = true;
    assert!(found(&lost).is_empty());
}

#[test]
fn custodians_lack_backups_even_after_the_last_one_with_a_backup_has_left() {
    let mut tenant = state(&TestTenant::new().tenant);
    let mut root = tenant.live_root().expect("a root").clone();
    root.committees[0].spec.members = ["n2", "n3", "n4"].map(who).to_vec();
    tenant.roots.insert(root.id, root);
    let around = Surroundings { levels: [(who("n2"), LEVEL)].into(), ..reaching(&NODES, NOW) };
    let lacking = |writer| of_backups(&tenant, &around, &[who(writer)].into()).map(|found| found.details);
    assert_eq!(["n3", "former", "n1"].map(lacking), [Some("n2".to_owned()), Some("n2".to_owned()), None]);
}

#[test]
fn a_root_is_not_called_lost_while_an_upgrade_can_bring_it_back() {
    let mut tenant = state(&TestTenant::new().tenant);
    tenant.lost.extend(NODES.map(who));
    let is_lost = |tenant: &TenantState| codes(&of_tenant(tenant, &reaching(&[], NOW))).contains(&"lost-root");
    assert!(is_lost(&tenant));
    tenant.has_undone_decisions = true;
    assert!(!is_lost(&tenant));
}

#[test]
fn a_provider_that_could_open_a_root_is_named() {
    let mut tenant = state(&TestTenant::new().tenant);
    let details = |tenant: &TenantState| custody::one_provider(tenant, &reaching(&NODES, NOW));
    tenant.accepted_providers.insert("aws".into());
    assert_eq!(details(&tenant), None, "two shares of three");
    tenant.nodes.get_mut(&who("n5")).expect("placed").provider = "aws".into();
    let accepted = details(&tenant).expect("three shares");
    tenant.accepted_providers.clear();
    assert!(accepted.contains("aws") && details(&tenant).is_some_and(|other| other != accepted));
}

#[test]
fn limits_and_the_disk_are_reported_before_they_are_used_up() {
    let tenant = TenantId::from_bytes([1; 32]);
    let tenants = vec![(tenant, Limit::Rights), (tenant, Limit::Objects), (tenant, Limit::Daily)];
    let limits = LimitStatus { tenants, all_tenants: vec![Limit::Objects], bytes_today: 1 << 30 };
    assert_eq!(codes(&of_limits(&limits)), ["many-rights", "many-objects", "many-changes"]);
    let found = |gib: u64, limits: &LimitStatus| {
        let disk = DiskFacts { free: Some(gib << 30), ..DiskFacts::default() };
        codes(&of_node(&NodeFacts { members: 1, disk, limits: limits.clone(), ..NodeFacts::default() }))
    };
    assert_eq!(found(89, &limits), ["filling-disk", "full-node"]);
    assert_eq!(found(90, &limits), ["full-node"]);
    assert_eq!(found(1, &LimitStatus::default()), Vec::<&str>::new());
}

#[test]
fn custodians_without_a_share_do_not_count() {
    let tenant = state(&TestTenant::new().tenant);
    let root = tenant.live_root().expect("a root").id;
    let lacking = NODES[..3].iter().map(|node| (who(node), root)).collect();
    let around = Surroundings { without_share: lacking, ..reaching(&NODES, NOW) };
    assert!(codes(&of_tenant(&tenant, &around)).contains(&"too-few-custodians"));
}

#[test]
fn custodians_that_answer_but_cannot_serve_do_not_count() {
    let mut tenant = state(&TestTenant::new().tenant);
    tenant.level = Some(LEVEL);
    let (three, n3) = (reaching(&NODES[..3], NOW), who("n3"));
    let root = tenant.live_root().expect("a root");
    assert!(of_release(&tenant, root, Operation::BlindRelease, &three).is_none());
    let old = Surroundings { levels: [(n3, Level(3))].into(), ..three.clone() };
    assert!(codes(&of_tenant(&tenant, &old)).contains(&"outdated-nodes"));
    let hindered = [Hindrance::NotServing, Hindrance::WithoutData, Hindrance::Fenced]
        .map(|hindrance| Surroundings { hindered: [(n3, hindrance)].into(), ..three.clone() });
    for around in hindered.iter().chain([&old]) {
        assert!(codes(&of_tenant(&tenant, around)).contains(&"too-few-custodians"), "{around:?}");
        assert!(
            of_release(&tenant, root, Operation::BlindRelease, around)
                .is_some_and(|found| found.details.contains("n3")),
            "{around:?}"
        );
    }
    tenant.cloned.insert(n3);
    assert!(codes(&of_tenant(&tenant, &three)).contains(&"too-few-custodians"));
}

#[test]
fn leased_keys_need_a_lessee_that_answers() {
    let mut tenant = state(&TestTenant::new().tenant);
    tenant.nodes.values_mut().for_each(|placed| placed.lessee = placed.node == who("n5"));
    let is_reported = |around: &Surroundings| codes(&of_tenant(&tenant, around)).contains(&"no-lessee");
    assert!(is_reported(&reaching(&NODES[..4], NOW)));
    let fenced = Surroundings { hindered: [(who("n5"), Hindrance::Fenced)].into(), ..reaching(&NODES, NOW) };
    assert!(!is_reported(&fenced), "a fence stops only custodians");
}

#[test]
fn rival_agents_are_reported_until_one_is_bound() {
    let mut tenant = TestTenant::new().tenant;
    let rivals = |tenant: &DocumentBuilder| keys::rival_agents(&state(tenant), &reaching(&NODES, NOW));
    tenant.sign(NODES[0], &vote("first", "i-2"));
    assert_eq!(rivals(&tenant), None, "an unfinished enrolment has no rival");
    tenant.sign(NODES[1], &vote("second", "i-2"));
    assert!(rivals(&tenant).is_some_and(|machines| machines.contains("i-2")));
    NODES[2..].iter().for_each(|node| _ = tenant.sign(node, &vote("first", "i-2")));
    assert_eq!(rivals(&tenant), None);
}

#[test]
fn policies_conflict_if_they_differ_and_are_in_force() {
    let mut tenant = state(&TestTenant::new().tenant);
    let first = tenant.policies.values().flatten().next().expect("a policy").clone();
    let mut releases = |text: &str, waits| {
        let second = PolicyHead { text: text.to_owned(), waits, ..first.clone() };
        tenant.policies.insert(Scope::Tenant, vec![PolicyHead { waits: false, ..first.clone() }, second]);
        Releases::under(of_tenant(&tenant, &reaching(&NODES, NOW)).iter().map(|found| found.condition), None)
    };
    assert_eq!(releases("", false), Releases::Part);
    assert_eq!(releases("", true), Releases::Work);
    assert_eq!(releases(&first.text, false), Releases::Work);
}

#[test]
fn below_level_4_the_health_check_shows_only_the_limits_of_level_3() {
    let text = |codes: &[&str], level| {
        let finding = |code: &&str| {
            let condition = Condition::with_code(code).expect("a row");
            Finding::new(condition, Subject::Mesh, String::new())
        };
        health_text(&public(&codes.iter().map(finding).collect::<Vec<_>>()), Level(level))
    };
    let later = ["old-backup", "unprotected-key", "conflicting-policies"];
    assert_eq!(text(&later, 3), "ok\n");
    assert_eq!(text(&later, 4).lines().count(), 1 + later.len());
    for code in list::LIMITS_OF_LEVEL_3 {
        assert!(text(&[code], 3).starts_with("ok\nlimited: "), "{code}");
    }
}

#[test]
fn a_backup_is_reported_until_one_is_verified_and_again_after_a_week() {
    let mut tenant = state(&TestTenant::new().tenant);
    let has = |tenant: &TenantState, now| codes(&of_tenant(tenant, &reaching(&NODES, now))).contains(&"old-backup");
    assert!(has(&tenant, NOW), "there is none");
    tenant.backup = Some(VerifiedBackup { created: NOW, tenants: 1 });
    assert!(!has(&tenant, NOW.plus(DAY)));
    assert!(has(&tenant, NOW.plus(Millis(7 * DAY.0 + 1))));
}

#[test]
fn a_backup_is_reported_if_it_is_older_than_the_shares_of_the_recovery_holders() {
    let mut builder = TestTenant::new().tenant;
    let root = state(&builder).live_root().expect("a root").id;
    for number in [1, 2] {
        // Only a tenant with the rules of this version has recovery holders.
        let act = BlockMessage::Raise { ballot: 0, level: LEVEL };
        let act = if number == 1 { act } else { BlockMessage::Propose { ballot: 0, block: None, prepared: None } };
        let block = builder.sign("n1", &Body::Block(BlockStatement { number, act }));
        for node in NODES {
            builder.sign(node, &Body::Block(BlockStatement { number, act: BlockMessage::Commit { ballot: 0, block } }));
        }
        let holder = |name: &str| Holder {
            name: name.into(),
            sealing: *who(name).as_bytes(),
            key: name.into(),
            hybrid: None,
            card: None,
        };
        let holders = HolderSet { root, threshold: 2, holders: ["dan", "eve"].map(holder).to_vec() };
        if number == 1 {
            builder.propose_and_endorse(&["ann", "bob"], &Body::NameHolders(holders));
        }
    }
    let set = *state(&builder).newest_recovery_set(&root).expect("named").0;
    let sharing = EpochRef { root, committee: 0, epoch: 0 };
    let mut times = Vec::new();
    for custodian in NODES {
        builder.wait(DAY);
        builder.sign(custodian, &Body::DealToHolders(HolderDeal { set, sharing, deal: b"deal".to_vec() }));
        times.extend(builder.statements().last().map(|deal| deal.time()));
    }
    let mut tenant = state(&builder);
    let mut is_reported = |created| {
        tenant.backup = Some(VerifiedBackup { created, tenants: 1 });
        codes(&of_tenant(&tenant, &reaching(&NODES, NOW))).contains(&"backup-without-shares")
    };
    assert!(is_reported(times[2]), "the holders are named, but one of three deals may be false");
    assert!(!is_reported(times[3]));
}

#[test]
fn keys_are_reported_before_they_expire_and_when_they_are_too_old() {
    let TestTenant { tenant, keyring, key } = TestTenant::new();
    let (mut tenant, end) = (state(&tenant), NOW.plus(Millis(40 * DAY.0)));
    tenant.expiries.insert((keyring, Some(key)), end);
    tenant.max_ages.insert(Scope::Tenant, DAY);
    tenant.backup = Some(keymesh_wire::body::VerifiedBackup { created: NOW, tenants: 1 });
    let found = |now| codes(&of_keys(&tenant, &reaching(&NODES, now)));
    assert_eq!(found(WallTime(1)), Vec::<&str>::new());
    assert_eq!(found(NOW.plus(DAY)), ["old-keys"]);
    assert_eq!(found(NOW.plus(Millis(11 * DAY.0))), ["expiring-keys", "old-keys"]);
    assert_eq!(found(end), Vec::<&str>::new(), "an expired key needs neither");
}

#[test]
fn changes_of_the_mesh_need_two_thirds_of_the_voters() {
    let mut document = folded(&DocumentBuilder::mesh(&["ann"], 1));
    let mut mesh = document.mesh().expect("a mesh").clone();
    mesh.block = 1;
    let stuck =
        |mesh: &MeshState, up: &[&str]| codes(&of_mesh(mesh, &reaching(up, NOW))).contains(&"stuck-mesh-changes");
    for (voters, up, expected) in [(1, 0, true), (2, 1, true), (3, 2, false), (3, 1, true), (4, 3, false), (5, 3, true)]
    {
        mesh.voters = NODES[..voters].iter().map(|name| who(name)).collect();
        assert_eq!(stuck(&mesh, &NODES[..up]), expected, "{up} of {voters}");
    }
    document = folded(&DocumentBuilder::mesh(&["ann", "bob"], 1));
    let alone = |document: &Document| codes(&of_mesh(document.mesh().expect("a mesh"), &reaching(&NODES, NOW)));
    assert!(!alone(&document).contains(&"one-operator"));
}

#[test]
fn strangers_see_no_names_of_a_tenant() {
    let mesh = folded(&DocumentBuilder::mesh(&["ann"], 1));
    let operator = public(&of_mesh(mesh.mesh().expect("a mesh"), &reaching(&NODES, NOW)));
    assert!(!operator.iter().any(|public| public.what.contains("ann")), "{operator:?}");
    let found = of_tenant(&state(&TestTenant::new().tenant), &reaching(&[], NOW));
    let few = found.iter().find(|finding| finding.condition.code == "too-few-custodians").expect("found");
    assert!(few.text().contains("n1"), "{}", few.text());
    for public in public(&found).iter().filter(|public| public.condition.details_for == Audience::Readers) {
        assert!(public.what.starts_with("1 tenant: ") && public.what.ends_with(public.condition.sentence));
    }
}

#[test]
fn two_missing_custodians_of_five_stop_only_the_keys_that_need_approvals() {
    let mut test = TestTenant::new();
    let releases = |test: &TestTenant| {
        let found = of_releases(folded(&test.tenant).tenant().expect("a tenant"), &reaching(&NODES[..3], NOW));
        Releases::under(found.iter().map(|finding| finding.condition), None)
    };
    assert_eq!(releases(&test), Releases::Work);
    test.tenant.sign(
        "ann",
        &keymesh_documents::policy("permit (principal, action, resource) when { context.approvals > 1 };"),
    );
    assert_eq!(releases(&test), Releases::Part);
}

#[test]
fn a_tenant_that_has_ended_needs_no_node_and_no_attention() {
    let mut tenant = state(&TestTenant::new().tenant);
    let root = Root { retired: true, ..tenant.live_root().expect("a root").clone() };
    tenant.roots.insert(root.id, root);
    tenant.is_retired = true;
    assert!(codes(&of_tenant(&tenant, &reaching(&NODES, NOW))).contains(&"keys-in-retired-tenant"));
    tenant.keyrings.clear();
    let found = of_tenant(&tenant, &reaching(&[], NOW));
    assert_eq!(codes(&found), ["retired-tenant"]);
    let releases = Releases::under(found.iter().map(|finding| finding.condition), None);
    assert_eq!(answer(&[("lab".into(), releases), ("acme".into(), Releases::Work)]), "machines get their keys");
    assert!(Situation::of_tenant(&tenant, &reaching(&NODES, NOW)).roots().is_empty());
}
