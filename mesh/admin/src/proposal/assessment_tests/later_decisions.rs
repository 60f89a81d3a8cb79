//! The decisions that outdate a waiting proposal, and those that must not.

use keymesh_advisor::proposal::details;
use keymesh_documents::{attest_root, halt, revoke};
use keymesh_wire::ids::RootId;
use keymesh_wire::receipt::NewHistory;
use keymesh_wire::suite::{LEVEL, Level};
use keymesh_wire::time::{DESTROY_DELAY, ERASURE_NOTICE};

use super::*;
use crate::session::{equal_proposal, level_gate};

fn committee(members: &[&str]) -> CommitteeSpec {
    CommitteeSpec { members: members.iter().map(|node| who(node)).collect(), threshold: 3, faults: 1 }
}

fn new_root(members: &[&str]) -> Body {
    Body::ProposeRoot(RootSpec::from(vec![committee(members)]))
}

fn replace(root: RootId, by: RootId) -> Body {
    Body::ReplaceRoot(RootReplacement { root, by })
}

fn retire(root: RootId) -> Body {
    Body::RetireRoot(RootRetirement { root, ends_versions: false })
}

fn holders(root: RootId, threshold: u8) -> Body {
    let holder =
        |byte: u8| Holder { name: format!("h{byte}"), sealing: [byte; 32], key: vec![byte], hybrid: None, card: None };
    Body::NameHolders(HolderSet { root, threshold, holders: [1, 2, 3].map(holder).into() })
}

fn lose(node: &str) -> Body {
    Body::DeclareLost(vec![who(node)])
}

impl Scene {
    fn decide(&mut self, body: &Body) -> StatementId {
        let id = self.sign("ann", body);
        match body.endorsement_rule() {
            keymesh_wire::kinds::EndorsementRule::Single => self.make_block(),
            _ => _ = self.endorse(id),
        }
        assert!(self.document.is_in_effect(&id), "{body:?}");
        id
    }

    fn first_root(&self) -> RootId {
        self.document.tenant().expect("a tenant").keyrings[&self.web.keyring].root
    }

    fn live_root(&mut self, members: &[&str]) -> RootId {
        let root = RootId::from(self.decide(&new_root(members)));
        members.iter().for_each(|node| _ = self.sign(node, &attest_root(root, "transcript")));
        self.make_block();
        root
    }

    fn assign(&self, machine: &str) -> Body {
        Body::SetOwner(OwnerChange { key: self.key, owner: Some(Owner::of(&member(machine))) })
    }

    fn lend(&self, machine: &str, until: WallTime) -> Body {
        Body::LendKey(Loan::new(self.key, Owner::of(&member(machine)), until))
    }

    fn destruction(&self) -> Body {
        let keyring = self.document.tenant().expect("a tenant").keys[&self.key].keyring;
        Body::SetKeyState(KeyStateChange { key: self.key, keyring, state: KeyState::Destroyed, is_unused: false })
    }

    /// Lets the custodians confirm that the second machine has proved the owner's disk.
    fn transfer(&mut self) {
        let parties = ["i-1", "i-2"].map(|machine| Party::new(Owner::of(&member(machine)), who(machine)));
        let transfer = Transfer::new(self.key, (TenureId::new(None, None), who("secret")), parties, self.now);
        NODES.iter().for_each(|node| _ = self.sign(node, &Body::VoteTransfer(transfer.clone().into())));
        self.make_block();
    }

    fn is_outdated(&self, id: StatementId) -> bool {
        let fate = Fate::of(&self.document, &id);
        assert!(matches!(fate, Fate::Lacks { .. } | Fate::Outdated(_)), "{fate:?}");
        fate.outdated().is_some()
    }
}

#[test]
fn a_proposal_is_outdated_by_what_it_relies_on_and_can_be_repeated() {
    let mut start = Scene::new();
    let (first, replaced) = (start.first_root(), start.live_root(&NODES));
    let (with_n5, without_n5) = (start.live_root(&NODES[1..]), start.live_root(&NODES[..4]));
    start.decide(&replace(replaced, with_n5));
    let reshare = |members: &[&str]| {
        let sharing = EpochRef { root: first, committee: 0, epoch: 1 };
        Body::ReshareRoot(Reshare { sharing, spec: committee(members), recovery: None })
    };
    let instance = |machine| member(machine).instance;
    let new_agent = |agent| Body::ReplaceAgents(ReplacedAgents::by(&instance("i-2"), who("i-2"), who(agent)));
    let history = |until| Body::BeginHistory(NewHistory { agent: who("i-2"), until: WallTime(until) });
    let (loan, displace) = (start.lend("i-2", start.now.plus(Millis::seconds(600))), Body::DisplaceNode(who("n5")));
    let cases = [
        (replace(first, with_n5), replace(first, without_n5), true),
        (replace(first, with_n5), replace(with_n5, without_n5), true),
        (replace(first, replaced), retire(replaced), true),
        (replace(first, with_n5), lose("n5"), true),
        (replace(first, with_n5), displace.clone(), true),
        (replace(first, without_n5), lose("n5"), false),
        (replace(first, with_n5), holders(with_n5, 2), false),
        (retire(replaced), replace(first, replaced), true),
        (retire(replaced), lose("n5"), true),
        (retire(replaced), replace(first, without_n5), false),
        (holders(first, 2), holders(first, 3), true),
        (holders(first, 2), replace(first, with_n5), true),
        (holders(replaced, 2), retire(replaced), true),
        (holders(with_n5, 2), replace(first, with_n5), false),
        (new_root(&NODES), new_root(&NODES[..4]), true),
        (new_root(&NODES), lose("n5"), true),
        (reshare(&NODES[1..]), reshare(&NODES[..4]), true),
        (reshare(&NODES[1..]), displace.clone(), true),
        (reshare(&NODES[..4]), displace.clone(), false),
        (reshare(&NODES[..4]), lose("n5"), false),
        (Body::AcceptProvider("aws".into()), new_root(&NODES), true),
        (Body::AdoptLevel(Level(6)), Body::AdoptLevel(LEVEL), true),
        (Body::AdoptLevel(LEVEL), Body::AdoptLevel(Level(6)), false),
        (Body::Resume(Scope::Tenant), halt(Scope::Tenant), true),
        (start.assign("i-2"), revoke(&instance("i-2")), true),
        (start.assign("i-2"), revoke(&instance("i-1")), false),
        (start.assign("i-2"), start.destruction(), false),
        (loan.clone(), revoke(&instance("i-2")), true),
        (loan.clone(), start.assign("i-3"), true),
        (start.destruction(), start.assign("i-2"), true),
        (start.destruction(), loan, true),
        (start.destruction(), start.lend("i-3", WallTime(0)), false),
        (new_agent("next"), new_agent("other"), true),
        (new_agent("next"), revoke(&instance("i-2")), true),
        (history(1), history(2), true),
        (lose("n5"), displace, false),
    ];
    let mut failed = Vec::new();
    for (row, (waiting, later, expected)) in cases.iter().enumerate() {
        let mut scene = start.clone();
        let id = scene.sign("ann", waiting);
        assert!(!scene.is_outdated(id), "{row}");
        scene.decide(later);
        let equal = equal_proposal::find(&scene.document, &who("bob"), waiting).filter(|equal| !equal.is_done);
        let repeated = scene.sign("ann", waiting);
        let is_stuck = Fate::of(&scene.document, &repeated).outdated().is_some();
        if [scene.is_outdated(id), equal.is_none()] != [*expected; 2] || is_stuck {
            failed.push(format!("{row}: {} before {}", waiting.kind(), later.kind()));
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn a_decision_that_only_waited_outdates_a_replacement_and_a_destruction() {
    let mut start = Scene::new();
    let (first, [second, third]) = (start.first_root(), [&NODES[1..], &NODES[..4]].map(|nodes| start.live_root(nodes)));
    for (earlier, later) in [
        (replace(first, second), replace(first, third)),
        (start.assign("i-2"), start.destruction()),
        (start.lend("i-2", start.now.plus(Millis::seconds(600))), start.destruction()),
    ] {
        let mut scene = start.clone();
        let [earlier, later] = [earlier, later].map(|body| scene.sign("ann", &body));
        assert!(!scene.is_outdated(later));
        scene.sign("bob", &Body::Endorse(earlier));
        assert!(scene.is_outdated(later), "before the block");
        scene.make_block();
        assert!(scene.is_outdated(later));
    }
}

#[test]
fn one_approval_reaches_a_destruction_after_what_outdates_it() {
    let mut scene = Scene::new();
    let loan = scene.lend("i-2", scene.now.plus(Millis::seconds(600)));
    let mut ids = [scene.destruction(), loan, scene.assign("i-3")].map(|body| scene.sign("ann", &body));
    let destruction = ids[0];
    ids.sort_by_key(|id| crate::proposal::endorse::turn(&scene.document, id));
    assert_eq!(ids[2], destruction);
}

#[test]
fn the_proposals_of_one_replacement_survive_each_other_but_not_another_root() {
    let mut start = Scene::new();
    let root = start.sign("ann", &new_root(&NODES[..4]));
    let [set, replacement] =
        [holders(root.into(), 2), replace(start.first_root(), root.into())].map(|body| start.sign("ann", &body));
    for order in [[root, set, replacement], [root, replacement, set], [replacement, set, root]] {
        let mut scene = start.clone();
        for id in order {
            assert!(!scene.is_outdated(id));
            scene.endorse(id);
        }
    }
    start.live_root(&NODES[1..]);
    assert_eq!([root, set, replacement].map(|id| start.is_outdated(id)), [true; 3]);
}

#[test]
fn a_transfer_outdates_an_assignment_but_no_destruction() {
    let mut scene = Scene::new();
    let waiting = [scene.assign("i-3"), scene.destruction()].map(|body| scene.sign("ann", &body));
    scene.transfer();
    let repeated = scene.sign("ann", &scene.assign("i-3"));
    assert_eq!([waiting[0], waiting[1], repeated].map(|id| scene.is_outdated(id)), [true, false, false]);
}

#[test]
fn a_replacement_shows_the_keyrings_that_it_moves() {
    let mut scene = Scene::new();
    let (first, [second, third]) = (scene.first_root(), [&NODES[1..], &NODES[..4]].map(|nodes| scene.live_root(nodes)));
    let shown = |scene: &Scene, id| {
        let json = details(&scene.document, &id, None, &Names::default()).json;
        (json["keyrings"].as_u64(), json.contains_key("fleets_that_need_a_new_join_file"))
    };
    let old = scene.sign("ann", &replace(first, second));
    assert_eq!(shown(&scene, old), (Some(2), true));
    scene.decide(&replace(first, third));
    assert_eq!(shown(&scene, old), (Some(2), true));
    scene.decide(&replace(second, third));
    scene.decide(&retire(second));
    assert_eq!(shown(&scene, old), (Some(0), false), "a retired root takes no keyring");
}

#[test]
fn a_cancellation_is_outdated_once_the_erasure_is_final() {
    let mut scene = Scene::new();
    let order = scene.decide(&scene.destruction());
    let cancellation = scene.sign("ann", &Body::Lift(vec![order]));
    for (span, is_final) in [(DESTROY_DELAY, false), (ERASURE_NOTICE, true)] {
        scene.now = scene.now.plus(span);
        scene.make_block();
        assert_eq!(scene.is_outdated(cancellation), is_final);
    }
}

#[test]
fn a_destruction_for_lack_of_use_does_not_count_as_one_by_name() {
    let mut scene = Scene::new();
    let by_name = scene.destruction();
    let Body::SetKeyState(change) = by_name.clone() else { unreachable!() };
    let unused = Body::SetKeyState(KeyStateChange { is_unused: true, ..change });
    scene.decide(&unused);
    assert_eq!([&unused, &by_name].map(|body| equal_proposal::done(&scene.document, body).is_some()), [true, false]);
}

#[test]
fn no_admin_endorses_the_end_of_all_versions_under_a_root_that_is_not_lost() {
    let mut scene = Scene::new();
    let (first, second) = (scene.first_root(), scene.live_root(&NODES[1..]));
    scene.decide(&replace(first, second));
    let of_all = Body::RetireRoot(RootRetirement { root: first, ends_versions: true });
    let refusals = [of_all, retire(first), scene.destruction()].map(|body| {
        let id = scene.sign("ann", &body);
        level_gate::ensure_stoppable(&scene.document, &id, &body).err().map(|error| error.hints.concat())
    });
    let is_advised = |advice: String| advice.ends_with("repeats `keymesh root replace --retire --end-old-versions`");
    assert_eq!(refusals.map(|advice| advice.map(is_advised)), [Some(true), None, None]);
}
