//! What the overview says after each kind of failure.

use keymesh_advisor::conditions::list::LOCKED_OUT;
use keymesh_mesh::state::tenant::{Admin, Keyring, PolicyHead, Root, RootCommittee};
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::api::{ConditionStatus, LeaseStatus};
use keymesh_wire::body::{CommitteeSpec, CustodyClass, Generation, Person, Placement};
use keymesh_wire::ids::{BlobHash, KeyringId, NamespaceId, RootId, StatementId};
use keymesh_wire::time::Millis;

use super::super::tests::{NOW, WRONG, harmless, id, status, tenant};
use super::*;
use crate::doors::console::parts::Tone;

const ZONES: [&str; 5] = ["aws/a", "aws/a", "gcp/b", "gcp/b", "azure/c"];
const KEYRING: KeyringId = KeyringId::from_bytes([7; 32]);

/// Returns a tenant with a leased keyring, and five custodians of which any three open the root.
fn three_of_five() -> TenantState {
    let (mut state, root) = (tenant(), RootId::from_bytes([6; 32]));
    for (node, zone) in (1..).map(id).zip(ZONES) {
        let (zone, provider) = (zone.to_owned(), String::new());
        state.nodes.insert(node, Placement { node, sealing: [0; 32], zone, provider, lessee: true, own: false });
    }
    let spec = CommitteeSpec { members: state.nodes.keys().copied().collect(), threshold: 3, faults: 1 };
    let committee = RootCommittee {
        holders: spec.members.iter().copied().collect(),
        spec,
        public: None,
        epoch: 0,
        since: None,
        past: Vec::new(),
        before: None,
        specs: Vec::new(),
        handovers: Vec::new(),
        moving: BTreeSet::new(),
        frozen: false,
        erased: BTreeSet::new(),
        accused: Vec::new(),
        attempt: None,
        attested: BTreeSet::new(),
        claims: Vec::new(),
        conflict: false,
    };
    let (committees, hardware, replaced_by, erase_after) = (vec![committee], Vec::new(), None, None);
    let live = Root {
        id: root,
        committees,
        hardware,
        live: true,
        replaced_by,
        retired: false,
        ends_versions: false,
        erase_after,
    };
    state.roots.insert(root, live);
    let generation = Generation { number: 1, public: [1; 32], capsule: BlobHash::from_bytes([1; 32]), hybrid: None };
    let keyring = Keyring {
        namespace: NamespaceId::from_bytes([8; 32]),
        names: BTreeSet::new(),
        root,
        first_root: None,
        class: CustodyClass::Leased { generation, lease: Millis::seconds(60) },
        creator: id(1),
        generations: Vec::new(),
    };
    state.keyrings.insert(KEYRING, keyring);
    state
}

/// Calls `show` with the overview of node 1 while these nodes answer.
fn seen<T>(state: &TenantState, up: &[u8], leases: &[LeaseStatus], show: impl FnOnce(&Overview<'_>) -> T) -> T {
    let status = Status { node: id(1), leases: leases.to_vec(), ..status(0) };
    let (members, up) = (BTreeMap::new(), up.iter().copied().map(id).collect());
    let around = Surroundings { up, now: NOW, ..Surroundings::default() };
    let mut situation = Situation::of_tenant(state, &around);
    situation.keys.has_leased = !state.keyrings.is_empty();
    let (of_keys, turned_away) = (&[], &[]);
    show(&Overview {
        state,
        is_whole: true,
        status: &status,
        members: &members,
        around: &around,
        situation: &situation,
        mesh_halt: None,
        of_keys,
        locking_policies: &BTreeSet::new(),
        unformatted: &BTreeSet::new(),
        erasures: &[],
        turned_away,
        now: NOW,
    })
}

fn halted(reason: &str) -> TenantState {
    let (statement, reason, mut state) = (StatementId::from_bytes([3; 32]), reason.to_owned(), three_of_five());
    let halt = Halt { statement, reason, by: BTreeSet::new(), since: NOW, until: None, witnesses: BTreeSet::new() };
    state.halts.insert(Scope::Tenant, halt);
    state
}

#[test]
fn the_answer_is_green_only_if_all_nodes_answer_and_one_can_fail() {
    let (state, mut one_lessee) = (three_of_five(), three_of_five());
    one_lessee.nodes.values_mut().for_each(|placed| placed.lessee = placed.node == id(5));
    let remaining = Millis::seconds(2520);
    let lease = [LeaseStatus { tenant: state.tenant, keyring: KEYRING, name: String::new(), generation: 1, remaining }];
    let all = [1, 2, 3, 4, 5];
    let cases: [(&TenantState, &[u8], &[LeaseStatus], Tone); 9] = [
        (&state, &all, &[], Tone::Good),
        (&state, &[1, 2, 3, 5], &[], Tone::Warn),
        (&state, &[1, 2, 5], &[], Tone::Warn),
        (&state, &[1, 2], &lease, Tone::Bad),
        (&state, &[1], &[], Tone::Bad),
        (&one_lessee, &all, &[], Tone::Warn),
        (&one_lessee, &[1, 2, 3, 4], &[], Tone::Bad),
        (&halted("a leak"), &all, &lease, Tone::Bad),
        (&tenant(), &all, &[], Tone::Quiet),
    ];
    let answers = cases.map(|(state, up, leases, expected)| {
        let Answer { tone, headline, second, notes } =
            seen(state, up, leases, |seen| answer(seen, &attention::items(seen)));
        assert_eq!(tone, expected, "{headline} {second}");
        [vec![headline, second], notes].concat().join(" ")
    });
    assert_snapshot!("overview-answers", answers.join("\n"));
}

#[test]
fn the_drawing_marks_lost_nodes_and_the_zones_that_must_not_fail() {
    let marks = |up: &[u8]| {
        let drawn = seen(&three_of_five(), up, &[], drawing::mesh).into_string();
        ["class=\"node down\"", "class=\"zone down\"", "fails: <strong class=\"bad\""]
            .map(|mark| drawn.matches(mark).count())
    };
    assert_eq!(marks(&[1, 2, 3, 4, 5]), [0, 0, 0]);
    assert_eq!(marks(&[1, 2, 3, 5]), [1, 0, 1]);
    assert_eq!(marks(&[1, 2, 5]), [2, 1, 2]);
}

#[test]
fn halts_warnings_and_what_was_never_tested_are_shown() {
    seen(&halted(WRONG), &[1, 2, 3, 4], &[], |overview| {
        harmless(halts(overview));
        let shown = harmless(needs_attention(
            overview,
            &attention::items(overview),
            Shown { has_details: true, is_paused: false },
        ));
        assert!(shown.contains(&id(5).short()), "the lost node is named at once: {shown}");
        let shown = recovery(overview, &[]).into_string();
        assert!(shown.contains("keymesh backup verify") && shown.contains("keymesh root holders"), "{shown}");
        let part = recovery(&Overview { is_whole: false, ..*overview }, &[]).into_string();
        assert!(!part.contains("id=\"drill\""), "only readers of the whole tenant see recovery holders");
    });
}

#[test]
fn each_destination_of_backups_has_its_state() {
    let shown = |backups: &[_]| {
        seen(&three_of_five(), &[1], &[], |overview| backups::continuous(overview, backups).into_string())
    };
    assert!(shown(&[]).contains("none at"));
    let fine = BackupProgress::new(Some(NOW), Millis(0), false);
    let all = shown(&[
        fine,
        BackupProgress::new(None, Millis(0), true),
        BackupProgress::new(Some(NOW), Millis::seconds(600), false),
    ]);
    assert_eq!(
        ["class=\"warn\"", "complete up to", "writes fail", "behind"].map(|part| all.matches(part).count()),
        [2, 2, 1, 1]
    );
}

#[test]
fn the_last_admins_that_can_replace_each_other_are_warned() {
    let warns = |suspended: [bool; 3]| {
        let mut state = three_of_five();
        for (principal, suspended) in (11..).map(id).zip(suspended) {
            state.admins.insert(principal, Admin { person: Person { principal, name: "ann".into() }, suspended });
        }
        let shown = |overview: &Overview<'_>| needs_attention(overview, &attention::items(overview), Shown::default());
        seen(&state, &[1, 2, 3, 4, 5], &[], shown).into_string().contains("cannot spare one admin")
    };
    assert_eq!([[false; 3], [false, false, true]].map(warns), [false, true]);
}

#[test]
fn a_removed_node_is_not_to_be_started() {
    seen(&three_of_five(), &[1, 2, 3, 4], &[], |overview| {
        let around = &Surroundings { removed: [id(5)].into(), ..overview.around.clone() };
        let overview = Overview { around, situation: &Situation::of_tenant(overview.state, around), ..*overview };
        let shown = needs_attention(&overview, &attention::items(&overview), Shown::default()).into_string();
        assert!(shown.contains("Operators removed node") && !shown.contains("start it"), "{shown}");
    });
}

#[test]
fn only_readers_of_the_whole_tenant_see_the_policy_that_locks_machines_out() {
    let (mut state, [locking, other]) = (three_of_five(), [3, 4].map(|byte| StatementId::from_bytes([byte; 32])));
    for (scope, statement) in [(Scope::Tenant, locking), (Scope::Keyring(KEYRING), other)] {
        state.policies.insert(scope, vec![PolicyHead { statement, text: String::new(), waits: false }]);
    }
    let (severity, what, remedy) = Default::default();
    let condition = ConditionStatus { code: LOCKED_OUT.into(), severity, what, remedy, tenants: vec![state.tenant] };
    let (status, locking_policies) = (&Status { conditions: vec![condition], ..status(0) }, &BTreeSet::from([locking]));
    for is_whole in [true, false] {
        let shown = seen(&state, &[1, 2, 3, 4, 5], &[], |overview| {
            let overview = Overview { is_whole, status, locking_policies, ..*overview };
            needs_attention(&overview, &attention::items(&overview), Shown { has_details: true, is_paused: false })
                .into_string()
        });
        assert_eq!([locking, other].map(|id| shown.contains(&id.short())), [is_whole, false], "{shown}");
    }
}

#[test]
fn only_readers_of_the_whole_tenant_see_the_machines_with_unformatted_disks() {
    let unformatted = &BTreeSet::from(["rack7".to_owned()]);
    for is_whole in [true, false] {
        let shown = seen(&three_of_five(), &[1, 2, 3, 4, 5], &[], |overview| {
            let overview = Overview { is_whole, unformatted, ..*overview };
            needs_attention(&overview, &attention::items(&overview), Shown::default()).into_string()
        });
        assert_eq!(shown.contains("rack7"), is_whole, "{shown}");
    }
}
