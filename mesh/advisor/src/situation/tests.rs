use keymesh_documents::{NODES, blob, who};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, Holder, HolderSet, Person, Reshare};
use keymesh_wire::time::Millis;
use serde_json::json;

use super::losses::Survives::{No, Partly, Unknown, Yes};
use super::losses::{Row, Survives, table};
use super::*;
use crate::conditions::BackupProgress;
use crate::test_tenant::{NOW, TestTenant, folded};

/// Returns a tenant with three admins and the planner's default layout, while these nodes answer.
fn tenant(up: &[&str]) -> Situation {
    let around = Surroundings { up: up.iter().map(|name| who(name)).collect(), ..Surroundings::default() };
    let mut tenant = Situation::of(folded(&TestTenant::new().tenant).state(), &around);
    tenant.apply(&Body::AddAdmin(Person { principal: who("cleo"), name: "cleo".into() }));
    for (node, provider) in NODES.into_iter().zip(["aws", "gcp", "azure", "aws", "gcp"]) {
        for member in tenant.members_mut().filter(|member| member.node == who(node)) {
            (member.provider, member.is_lessee) = (provider.to_owned(), true);
        }
    }
    tenant
}

fn row(situation: &Situation, loss: Loss, seen: &Observations) -> Row {
    situation.clone().observing(seen).rows().into_iter().find(|row| row.loss == loss).expect("a row")
}

fn lost(situation: &Situation, decisions: &[Body], seen: &Observations) -> Vec<(Loss, Survives)> {
    assert!(decisions.iter().all(|decision| Basis::of(decision).is_some()), "commands would not check it");
    situation
        .clone()
        .observing(seen)
        .lost_by(&Vec::from_iter(decisions))
        .iter()
        .map(|row| (row.loss, row.survives))
        .collect()
}

/// Returns the backups of nodes with these numbers of destinations.
fn backing_up(destinations: &[usize], recipients: &[&str]) -> Observations {
    let mut backup = BackupProgress::new(Some(NOW), Millis(0), false);
    backup.recipients = Some(recipients.iter().map(|name| blob(name)).collect());
    let backups = NODES.iter().zip(destinations).map(|(node, number)| (who(node), vec![backup.clone(); *number]));
    Observations { backups: backups.collect(), ..Observations::default() }
}

#[test]
fn authors_and_approvers_learn_that_no_admin_can_be_spared() {
    let (mut tenant, seen) = (tenant(&NODES), Observations::default());
    let revocation = [Body::RemoveAdmin(who("cleo")), Body::SuspendAdmin(who("cleo"))];
    assert_eq!(lost(&tenant, &[Body::SetEndorsements(2)], &seen), []);
    assert_eq!(lost(&tenant, &[Body::SetEndorsements(3)], &seen), [(Loss::Admin, Partly)]);
    assert_eq!(lost(&tenant, &revocation[1..], &seen), [(Loss::Admin, No)]);
    tenant.apply(&revocation[1]);
    assert_eq!(lost(&tenant, &revocation[..1], &seen), [(Loss::Admin, No)]);
    tenant.signers.all.insert(who("dora"));
    assert_eq!(lost(&tenant, &revocation, &seen), [], "three remain");
}

#[test]
fn a_decision_that_stops_something_at_once_gets_a_warning_although_its_row_is_lost_already() {
    let (mut tenant, displacement) = (tenant(&NODES[..3]), Body::DisplaceNode(who("n1")));
    tenant.apply(&Body::SuspendAdmin(who("cleo")));
    assert_eq!(Basis::of(&displacement), Some(Basis::Nodes));
    for (decision, start) in
        [(displacement, "key releases stop AT ONCE"), (Body::SetEndorsements(3), "changes stop AT ONCE")]
    {
        let lost = tenant.clone().lost_by(&[&decision]);
        assert!(matches!(&lost[..], [row] if row.reason.starts_with(start)), "{lost:?}");
    }
}

#[test]
fn five_nodes_stop_changes_without_a_large_provider() {
    let seen = Observations::default();
    let provider = row(&tenant(&NODES), Loss::Provider, &seen);
    assert_eq!((provider.survives, &*provider.reason), (Partly, "changes stop without aws or gcp"));
    assert_eq!([5, 4, 3, 0].map(|up| row(&tenant(&NODES[..up]), Loss::Node, &seen).survives), [Yes, Partly, No, No]);
}

#[test]
fn the_only_lessee_or_token_cannot_be_spared() {
    let (mut one_lessee, mut one_token) = (tenant(&NODES), tenant(&NODES));
    one_lessee.nodes.values_mut().skip(1).for_each(|member| member.is_lessee = false);
    one_token.roots[0].terms.push(("hsm".into(), [who("n1")].into()));
    assert_eq!(
        [one_lessee, one_token].map(|tenant| row(&tenant, Loss::Node, &Observations::default()).survives),
        [No, No]
    );
}

#[test]
fn nothing_is_promised_that_depends_on_doubtful_nodes() {
    let doubting = |number| Observations {
        doubtful: NODES.into_iter().take(number).map(who).collect(),
        ..Observations::default()
    };
    let (tenant, four) = (tenant(&NODES), tenant(&NODES[..4]));
    assert_eq!(row(&tenant, Loss::Node, &doubting(1)).survives, Unknown);
    assert_eq!([2, 3].map(|number| tenant.clone().observing(&doubting(number)).are_releases_in_doubt()), [false, true]);

    // `partly` promises that machines still get their keys.
    let [certain, doubtful] = [0, 1].map(|number| row(&four, Loss::Node, &doubting(number)));
    assert_eq!([certain.survives, doubtful.survives], [Partly, Unknown]);
    let both = [0, 1].map(|number| four.clone().observing(&doubting(number)).rows()).concat();
    assert!(table(&both).contains(&doubtful), "another document's row hides the doubt");
    let removal = [Body::RemoveNode(who("n3"))];
    assert_eq!(lost(&tenant, &removal, &doubting(1)), lost(&tenant, &removal, &doubting(0)));
}

#[test]
fn fewer_custodians_and_holders_lose_rows() {
    let (mut tenant, seen) = (tenant(&NODES), Observations::default());
    let root = tenant.roots[0].id.expect("a root");
    let reshare = |members| {
        let spec =
            CommitteeSpec { members: NODES.into_iter().take(members).map(who).collect(), threshold: 2, faults: 0 };
        [Body::ReshareRoot(Reshare { sharing: EpochRef { root, committee: 0, epoch: 1 }, spec, recovery: None })]
    };
    assert_eq!(lost(&tenant, &reshare(3), &seen), []);
    assert_eq!(lost(&tenant, &reshare(2), &seen), [(Loss::Node, No), (Loss::Provider, No)]);
    assert_eq!(lost(&tenant, &[Body::RemoveNode(who("n3"))], &seen), [(Loss::Node, Partly), (Loss::Provider, No)]);

    let holder = Holder { name: "dan".into(), sealing: [0; 32], key: Vec::new(), hybrid: None, card: None };
    let holders = |number| Body::NameHolders(HolderSet { root, threshold: 2, holders: vec![holder.clone(); number] });
    assert_eq!(lost(&tenant, &[holders(2)], &seen), [], "it never had this row");
    tenant.apply(&holders(3));
    assert_eq!(lost(&tenant, &[holders(2)], &seen), [(Loss::Holder, No)]);
}

#[test]
fn only_current_backups_count_and_unknown_ones_are_not_denied() {
    let tenant = tenant(&NODES);
    let rows = |seen: &Observations| [Loss::Destination, Loss::Recipient].map(|loss| row(&tenant, loss, seen).survives);
    assert_eq!(rows(&backing_up(&[0; 5], &[])), [No, No]);
    assert_eq!(rows(&backing_up(&[1; 5], &["safe"])), [Unknown, No]);
    assert_eq!(rows(&backing_up(&[1], &["safe"])), [Unknown, Unknown]);
    let mut seen = backing_up(&[2, 0, 0, 0, 0], &["safe", "fay"]);
    assert_eq!(rows(&seen), [Yes, Yes]);
    seen.backups.get_mut(&who("n1")).expect("a writer")[0].is_failing = true;
    assert_eq!(rows(&seen), [No, Yes]);
}

#[test]
fn a_required_backup_makes_new_disks_depend_on_its_writers() {
    let required = serde_json::from_value(json!({"committee": 0, "name": "safe", "recipient": blob("safe")}));
    let (mut tenant, require) = (tenant(&NODES), [Body::RequireBackup(required.expect("a requirement"))]);
    tenant.keys.are_all_leased = false;
    assert_eq!(lost(&tenant, &require, &backing_up(&[2; 5], &["safe"])), []);
    let few = backing_up(&[2, 2, 1, 0, 0], &["safe"]);
    assert_eq!(lost(&tenant, &require, &few), [(Loss::Node, Partly), (Loss::Destination, Partly)]);
    tenant.apply(&require[0]);
    assert_eq!(
        [few, backing_up(&[2; 5], &["other"])].map(|seen| tenant.clone().observing(&seen).do_new_disks_wait()),
        [false, true]
    );
}

#[test]
fn the_table_has_the_worst_row_of_each_kind() {
    let results = |rows: &[Row]| Vec::from_iter(table(rows).iter().map(|row| row.survives));
    assert_eq!(results(&[]), [Unknown; 7]);
    let rows = [4, 5].map(|up| tenant(&NODES[..up]).observing(&backing_up(&[2; 5], &["safe"])).rows()).concat();
    assert_eq!(results(&rows), [Unknown, Yes, No, Partly, No, Yes, No]);
}

#[test]
fn the_rows_about_backups_count_the_nodes_that_claim_them() {
    let mut one_claims = backing_up(&[1; 5], &["safe"]);
    one_claims.backups.extend(backing_up(&[2], &["safe", "fay"]).backups);
    for (seen, source) in [(one_claims, "only one node"), (backing_up(&[2; 5], &["safe", "fay"]), "5 nodes")] {
        for loss in [Loss::Destination, Loss::Recipient] {
            let reason = row(&tenant(&NODES), loss, &seen).reason;
            assert!(reason.ends_with(source), "{reason}");
        }
    }
}

#[test]
fn new_disks_with_leased_keys_wait_for_lessees_instead_of_custodians() {
    let required = serde_json::from_value(json!({"committee": 0, "name": "safe", "recipient": blob("safe")}));
    let mut tenant = tenant(&NODES);
    tenant.apply(&Body::RequireBackup(required.expect("a requirement")));
    let mut wait = |lessees: &[&str], writers: [usize; 5]| {
        for (node, member) in &mut tenant.nodes {
            member.is_lessee = lessees.iter().any(|name| who(name) == *node);
        }
        tenant.clone().observing(&backing_up(&writers, &["safe"])).do_new_disks_wait()
    };
    let (two, one) = (&NODES[..2], &NODES[..1]);
    assert_eq!(
        [wait(two, [1, 1, 0, 0, 0]), wait(two, [0, 1, 1, 1, 1]), wait(one, [1, 0, 0, 0, 0])],
        [false, true, false]
    );
}

#[test]
fn one_of_two_lessees_cannot_be_spared_for_new_disks() {
    let mut tenant = tenant(&NODES);
    tenant.nodes.values_mut().skip(2).for_each(|member| member.is_lessee = false);
    let row = row(&tenant, Loss::Node, &Observations::default());
    assert_eq!((row.survives, &*row.reason), (Partly, "new disks wait for their keys without one node"));
}

#[test]
fn the_only_recipient_that_can_prune_cannot_be_spared() {
    let (mut tenant, seen) = (tenant(&NODES), backing_up(&[2; 5], &["safe", "fay"]));
    tenant.offline_keys.insert(blob("fay"));
    assert_eq!(row(&tenant, Loss::Recipient, &seen).survives, Partly);
    assert_eq!(row(&tenant, Loss::Recipient, &backing_up(&[2; 5], &["safe", "spare", "fay"])).survives, Yes);
}

#[test]
fn keys_with_approvals_need_more_custodians_than_others() {
    let mut three = tenant(&NODES[..3]);
    assert_eq!(three.works(Operation::LeasedRelease), Verdict::Yes);
    assert!(matches!(three.works(Operation::ApprovedRelease), Verdict::No(Need { able: 3, needed: 4, .. })));
    assert_eq!(three.releases().count(), 2);
    three.keys.need_approvals = true;
    assert_eq!(three.releases().last(), Some(Operation::ApprovedRelease));
}

#[test]
fn only_a_rule_makes_a_tenant_need_approvals() {
    let needs = |text: &str| {
        let mut test = TestTenant::new();
        test.tenant.sign("ann", &keymesh_documents::policy(text));
        Situation::of(folded(&test.tenant).state(), &Surroundings::default()).keys.need_approvals
    };
    assert!(needs("permit (principal, action, resource) when { context.approvals >= 2 };"));
    assert!(!needs("// no approvals\npermit (principal, action, resource);"));
}

#[test]
fn a_root_that_is_lost_or_unused_stops_no_release_under_another_one() {
    let closed = tenant(&[]).roots.remove(0);
    for (purpose, custody, works) in [
        (Purpose::Keys, Custody::Lost, true),
        (Purpose::Nothing, Custody::Recoverable, true),
        (Purpose::Keys, Custody::Recoverable, false),
    ] {
        let mut tenant = tenant(&NODES);
        tenant.roots.push(RootFacts { id: None, purpose, custody, ..closed.clone() });
        assert_eq!(
            row(&tenant, Loss::Node, &Observations::default()).survives == Yes,
            works,
            "{purpose:?} {custody:?}"
        );
    }
}

#[test]
fn a_guard_names_what_a_removal_would_stop() {
    let stop = |before: &Situation, gone: &[&str]| {
        let removals = Vec::from_iter(gone.iter().map(|node| Body::RemoveNode(who(node))));
        let operations = before.releases().chain([Operation::ShareChange]);
        Stop::by(before, &removals, operations).map(|stop| stop.nodes())
    };
    let (all, four, mut one_lessee) = (tenant(&NODES), tenant(&NODES[..4]), tenant(&NODES));
    one_lessee.nodes.values_mut().for_each(|member| member.is_lessee = member.node == who("n1"));
    assert_eq!([stop(&all, &["n1"]), stop(&all, &["n1", "n2"])], [None, Some("custodians")]);
    assert_eq!([stop(&four, &["n5"]), stop(&four, &["n1"])], [None, Some("custodians")]);
    assert_eq!([stop(&one_lessee, &["n2"]), stop(&one_lessee, &["n1"])], [None, Some("lessees")]);
    assert_eq!(
        stop(&tenant(&NODES[..1]), &["n1"]).filter(|nodes| *nodes == "custodians"),
        None,
        "nothing opens anyway"
    );
}
