use keymesh_wire::body::*;
use keymesh_wire::disks::DiskClaim;
use keymesh_wire::ids::{RequestId, StatementId, VersionId};
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;

use super::*;
use crate::custody::test_fleet::{DAY, HOUR, Machine, TestFleet};
use crate::custody::test_mesh::CUSTODIANS;
use crate::state::tests::backups::restore_tenant;
use crate::state::tests::document_builder::*;

/// The seconds between two claims. The fleet's rule demands three such steps.
const STEP: u64 = 100;

/// A fleet with the rule and the members `a`, `b` and `c`. The first owns a key, and has marked its disk with the secret `disk`.
struct Story {
    fleet: TestFleet,
    key: KeyId,
    first: Machine,
}

impl Story {
    fn new() -> Self {
        let mut fleet = TestFleet::new();
        fleet.raise_to(keymesh_wire::suite::Level(6));
        fleet.redefine(|fleet| fleet.hourly = 9);
        fleet.change(&policy("permit(principal, action, resource) when { context.owns };"));
        fleet.change(&Body::SetInheritance(Inheritance::new("web", Some(Inheritance::SHORTEST))));
        let machines = [("a", 1), ("b", 2), ("c", 3)].map(|(agent, number)| fleet.launch(agent, number));
        assert_eq!(machines.map(|machine| fleet.enrol(&machine)), [Ok(3); 3]);
        let key = fleet.key_of("a", 1);
        assert_eq!(fleet.add("a", key), Ok(3));
        let mut story = Self { fleet, key, first: machines[0] };
        assert_eq!(story.mark("a", "disk"), Ok(1));
        story.fleet.block();
        story
    }

    fn wait(&mut self, seconds: u64) {
        self.fleet.wait(seconds);
        self.fleet.mesh.now.boot = self.fleet.mesh.now.boot.plus(Millis::seconds(seconds));
    }

    fn mark_of(&self, agent: &str) -> disks::MarkStatus {
        let state = self.fleet.state();
        state.mark_of(&state.keys[&self.key], who(agent))
    }

    fn mark(&mut self, agent: &str, secret: &str) -> Result<usize, Reason> {
        self.wait(1);
        let (tenure, now) = (self.mark_of(agent).tenure, self.fleet.now());
        let signed = SignedMark::sign(self.key, tenure, now, Some(who(secret)), &identity(agent));
        self.fleet.cast("n1", Vote::Mark(Box::new(signed)))
    }

    fn report(&self, agent: &str, content: Content) -> Verified<DiskReport> {
        let (tenant, request) = (self.fleet.mesh.tenant_id(), RequestId::from_bytes([4; 16]));
        DiskReport::sign(tenant, request, self.fleet.now(), content, &identity(agent))
    }

    fn claim(&self, agent: &str, secret: &str, wish: Wish) -> Verified<DiskReport> {
        let (of, secrets): (_, [Identity; 1]) = ((self.fleet.mesh.tenant_id(), self.key), [identity(secret)]);
        self.report(agent, Content::Claim(DiskClaim::new(of, wish, (who(agent), self.fleet.now()), &secrets)))
    }

    /// Shows a report to the reachable custodians. Returns their votes, which are not cast yet.
    fn show(&self, report: &Verified<DiskReport>) -> Vec<(&'static str, Vote)> {
        let TestFleet { mesh, memories, reachable, .. } = &self.fleet;
        let votes = reachable.iter().flat_map(|custodian| {
            let votes = match react(&memories[custodian], mesh.node(custodian).view(), report, true, mesh.now) {
                Reaction::Vote(transfer, _) => vec![Vote::Transfer(transfer)],
                Reaction::Report(needs, _) => needs,
                Reaction::Answer(_) => Vec::new(),
            };
            votes.into_iter().map(|vote| (*custodian, vote))
        });
        votes.collect()
    }

    /// Lets an agent claim the key for five minutes. Returns the votes on its last claim.
    fn insist(&mut self, agent: &str, secret: &str) -> Vec<(&'static str, Vote)> {
        for _ in 0..3 {
            assert_eq!(self.show(&self.claim(agent, secret, Wish::Own)).len(), 0, "a vote before the time");
            self.wait(STEP);
        }
        self.show(&self.claim(agent, secret, Wish::Own))
    }

    /// Lets custodians sign votes without the checks of their cores, as those would that lack the latest statements.
    fn sign(&mut self, votes: Vec<(&'static str, Vote)>) {
        for (custodian, vote) in votes {
            let Vote::Transfer(transfer) = vote else { panic!("{vote:?}") };
            self.fleet.mesh.tenant.sign(custodian, &Body::VoteTransfer(transfer));
        }
    }

    fn inherit(&mut self, agent: &str, secret: &str) {
        let votes = self.insist(agent, secret);
        let cast: Vec<_> = votes.into_iter().map(|(custodian, vote)| self.fleet.cast(custodian, vote)).collect();
        assert_eq!(cast, [Ok(1); 3]);
        self.fleet.block();
    }

    /// Returns the agents that get the key.
    fn holders(&self) -> Vec<&'static str> {
        ["a", "b", "c", "new"].into_iter().filter(|agent| self.fleet.refusal(agent, self.key).is_none()).collect()
    }

    fn assign(&mut self, agent: &str) {
        let owner = Some(self.fleet.owner(agent));
        self.fleet.change(&Body::SetOwner(OwnerChange { key: self.key, owner }));
    }

    fn obstacle(&self, agent: &str, secret: &str) -> Option<Obstacle> {
        let claim = examine(&self.fleet.state(), &self.claim(agent, secret, Wish::Own), None, self.fleet.now());
        claim.expect("a claim that needs a decision").transfer.err()
    }

    fn destroy(&mut self, is_unused: bool) -> StatementId {
        let change = KeyStateChange {
            key: self.key,
            keyring: self.fleet.fleet.keyring,
            state: KeyState::Destroyed,
            is_unused: false,
        };
        let destruction = self.fleet.mesh.tenant.sign("ann", &Body::SetKeyState(change));
        if is_unused {
            self.fleet.mesh.tenant.sign("ann", &Body::DeclareUnused(vec![destruction]));
        }
        self.fleet.block();
        destruction
    }

    /// Lets `n1` decide about an agent's request for the key, and makes its reports final. Returns their number.
    fn ask(&mut self, agent: &str, outcome: Outcome) -> usize {
        self.ask_for(agent, None, outcome)
    }

    /// Like [`Story::ask`], for one version.
    fn ask_for(&mut self, agent: &str, version: Option<VersionId>, outcome: Outcome) -> usize {
        let (state, now) = (self.fleet.state(), self.fleet.mesh.now);
        let mut record =
            AuditRecord::new(AuditKind::QuorumPartial, outcome, now.wall, who("n1"), RequestId::from_bytes([5; 16]));
        let facts = &member(&state, &who(agent)).expect("a member").facts;
        (record.tenant, record.asker, record.key) = (Some(state.tenant), Some(who(agent)), Some(self.key));
        (record.instance, record.launched_by) = (Some(facts.instance.clone()), Some(facts.launched_by.clone()));
        record.version = version;
        let reports = observe(&self.fleet.memories["n1"], self.fleet.mesh.node("n1").view(), &record, now);
        let stated = reports.into_iter().map(|report| self.fleet.cast("n1", report).expect("a report")).sum();
        self.fleet.block();
        stated
    }

    fn key_state(&self) -> KeyState {
        self.fleet.state().keys[&self.key].state
    }
}

#[test]
fn only_a_block_moves_the_key_and_the_disk_can_move_again() {
    let mut story = Story::new();
    let votes = story.insist("b", "disk");
    story.sign(votes);
    assert_eq!(story.holders(), ["a"]);
    story.fleet.block();
    assert_eq!(story.holders(), ["b"]);
    assert_eq!(story.mark("a", "forged").ok(), None, "a former owner marks nothing");
    story.inherit("c", "disk");
    assert_eq!(story.holders(), ["c"]);
    let successors = story.fleet.state().successors_of(&story.first.instance());
    assert_eq!(successors.get(&story.key), Some(&story.fleet.owner("c")));
    assert_eq!(story.mark("c", "renewed"), Ok(1));
    assert_eq!((story.obstacle("a", "disk"), story.obstacle("a", "renewed")), (Some(Obstacle::NoProof), None));
}

#[test]
fn a_member_without_the_disk_gets_no_vote() {
    assert_eq!(Story::new().insist("b", "guess").len(), 0);
}

#[test]
fn a_fleet_without_the_rule_and_a_borrower_get_no_vote() {
    let mut story = Story::new();
    for _ in 0..4 {
        assert_eq!(story.show(&story.claim("c", "disk", Wish::Borrow)).len(), 0);
        story.wait(STEP);
    }
    story.fleet.change(&Body::SetInheritance(Inheritance::new("web", None)));
    assert_eq!(story.insist("b", "disk").len(), 0);
}

#[test]
fn one_custodian_that_hears_the_owner_keeps_it_safe() {
    let mut story = Story::new();
    for _ in 0..3 {
        story.show(&story.claim("b", "disk", Wish::Own));
        story.wait(STEP);
    }
    story.fleet.reachable = &["n5"];
    story.show(&story.report("a", Content::Presence(Vec::new())));
    story.fleet.reachable = &CUSTODIANS;
    let votes = story.show(&story.claim("b", "disk", Wish::Own));
    assert_eq!(votes.len(), 2);
    story.sign(votes);
    story.fleet.block();
    assert_eq!(story.holders(), ["a"]);
}

#[test]
fn an_outage_or_a_restart_is_no_silence() {
    let mut story = Story::new();
    story.show(&story.claim("b", "disk", Wish::Own));
    story.wait(4 * STEP);
    assert_eq!(story.insist("b", "disk").len(), 3);
    story.fleet.restart();
    assert_eq!(story.insist("b", "disk").len(), 3);
}

#[test]
fn of_two_copies_only_one_wins() {
    let mut story = Story::new();
    // Custodians of 0.4.0 vote for both.
    let for_b = story.insist("b", "disk");
    let as_c = |(custodian, vote): &(&'static str, Vote)| {
        let Vote::Transfer(transfer) = vote else { panic!("{vote:?}") };
        let mut transfer = transfer.clone();
        transfer.to = Party::new(story.fleet.owner("c"), who("c"));
        (*custodian, Vote::Transfer(transfer))
    };
    let for_c = for_b.iter().map(as_c).collect();
    story.sign(for_b);
    story.fleet.block();
    story.sign(for_c);
    story.fleet.block();
    assert_eq!(story.holders(), ["b"]);
}

#[test]
fn admins_choose_between_rivals_until_one_stops_asking() {
    for (wish, votes) in [(Wish::Own, 0), (Wish::Borrow, 3)] {
        let mut story = Story::new();
        for _ in 0..3 {
            story.show(&story.claim("b", "disk", Wish::Own));
            story.show(&story.claim("c", "disk", wish));
            story.wait(STEP);
        }
        assert_eq!(story.show(&story.claim("b", "disk", Wish::Own)).len(), votes, "{wish:?}");
        for later in [votes, 3] {
            story.wait(STEP);
            assert_eq!(story.show(&story.claim("b", "disk", Wish::Own)).len(), later, "{wish:?}");
        }
    }
}

#[test]
fn a_copy_neither_inherits_nor_delays_the_successor() {
    let mut story = Story::new();
    story.show(&story.claim("b", "disk", Wish::Borrow));
    for _ in 0..2 {
        story.wait(STEP);
        story.show(&story.report("a", Content::Presence(vec![story.key])));
    }
    story.wait(2 * HOUR);
    assert_eq!(story.insist("b", "disk").len(), 0);
    for votes in [0, 0, 0, 3] {
        assert_eq!(["b", "c"].map(|agent| story.show(&story.claim(agent, "disk", Wish::Own)).len()), [0, votes]);
        story.wait(STEP);
    }
}

#[test]
fn the_immediate_successor_of_a_killed_owner_inherits() {
    let mut story = Story::new();
    story.show(&story.claim("b", "disk", Wish::Own));
    // The owner's last report arrives late, and through several nodes. Other members prove nothing by listing the key.
    for (agent, pause) in [("a", 1), ("a", 10), ("a", 30), ("c", 30), ("c", 0)] {
        story.show(&story.report(agent, Content::Presence(vec![story.key])));
        story.wait(pause);
    }
    story.inherit("b", "disk");
    assert_eq!(story.holders(), ["b"]);
}

#[test]
fn the_wait_begins_again_with_a_new_owner() {
    let mut story = Story::new();
    story.assign("b");
    assert_eq!(story.mark("b", "disk"), Ok(1));
    assert_eq!(story.insist("c", "disk").len(), 3);
    story.assign("a");
    assert_eq!(story.mark("a", "disk"), Ok(1));
    assert_eq!(story.insist("c", "disk").len(), 3);
}

#[test]
fn votes_end_two_minutes_after_their_claim() {
    let mut story = Story::new();
    let votes = story.insist("b", "disk");
    story.wait(2 * STEP);
    story.sign(votes);
    story.fleet.block();
    assert_eq!(story.holders(), ["a"]);
}

#[test]
fn votes_for_a_replaced_secret_do_not_count() {
    let mut story = Story::new();
    let votes = story.insist("b", "disk");
    assert_eq!(story.mark("a", "renewed"), Ok(1));
    story.sign(votes);
    story.fleet.block();
    assert_eq!(story.holders(), ["a"]);
}

#[test]
fn no_custodian_votes_after_the_owner_is_revoked() {
    let mut story = Story::new();
    story.fleet.revoke(Subject::Agent(who("a")));
    assert_eq!(story.insist("b", "disk").len(), 0);
}

#[test]
fn a_block_heeds_a_revocation_that_the_voters_did_not_know() {
    let mut story = Story::new();
    let votes = story.insist("b", "disk");
    story.fleet.revoke(Subject::Instance(story.first.instance()));
    story.sign(votes);
    story.fleet.block();
    assert_eq!(story.holders(), [""; 0]);
}

#[test]
fn an_assignment_voids_the_mark() {
    let mut story = Story::new();
    story.assign("b");
    story.assign("a");
    assert_eq!(story.obstacle("c", "disk"), Some(Obstacle::NoMark));
}

#[test]
fn a_restore_voids_the_mark() {
    let mut story = Story::new();
    assert_eq!(story.mark_of("a").secret, Some(who("disk")));
    restore_tenant(&mut story.fleet.mesh.tenant);
    assert_eq!(story.mark_of("a").secret, None);
}

#[test]
fn a_loan_permits_only_releases_and_ends() {
    let mut story = Story::new();
    let until = story.fleet.now().plus(Millis::seconds(HOUR));
    story.fleet.change(&Body::LendKey(Loan::new(story.key, story.fleet.owner("b"), until)));
    assert_eq!(story.holders(), ["a", "b"]);
    assert_eq!((story.fleet.add("b", story.key), story.mark("b", "own").ok()), (Err(Reason::NotOwner), None));
    assert_eq!(story.mark("a", "renewed"), Ok(1));
    story.wait(HOUR);
    assert_eq!((story.holders(), story.obstacle("b", "renewed")), (vec!["a"], Some(Obstacle::Borrower)));
}

#[test]
fn a_new_agent_needs_a_decision_even_after_a_revocation() {
    let mut story = Story::new();
    story.wait(2 * HOUR);
    let new = Machine { agent: "new", ..story.first };
    story.fleet.revoke(Subject::Agent(who("a")));
    assert_eq!(story.fleet.enrol(&new), Err(Reason::Reinstalled));
    story.fleet.change(&Body::ReplaceAgents(ReplacedAgents::by(&new.instance(), who("a"), who("new"))));
    assert_eq!(story.holders(), [""; 0], "custodians have yet to verify its evidence");
    assert_eq!((story.fleet.enrol(&new), story.holders()), (Ok(3), vec!["new"]));
}

#[test]
fn a_new_agent_with_the_disk_replaces_a_silent_one() {
    let mut story = Story::new();
    let new = Machine { agent: "new", ..story.first };
    for step in 0..4 {
        story.wait(STEP);
        assert_eq!(story.fleet.enrol(&new), Err(Reason::Reinstalled));
        let votes = story.show(&story.claim("new", "disk", Wish::Own));
        assert_eq!(votes.len(), if step == 3 { 3 } else { 0 });
        story.sign(votes);
    }
    story.fleet.block();
    assert_eq!((story.fleet.enrol(&new), story.holders()), (Ok(3), vec!["new"]));
    assert_eq!(story.fleet.enrol(&story.first.clone()), Err(Reason::Reinstalled));
}

#[test]
fn votes_for_a_copy_do_not_overrule_the_replacement_of_an_agent() {
    let mut story = Story::new();
    let (votes, new) = (story.insist("b", "disk"), Machine { agent: "new", ..story.first });
    story.fleet.change(&Body::ReplaceAgents(ReplacedAgents::by(&new.instance(), who("a"), who("new"))));
    story.sign(votes);
    story.fleet.block();
    assert_eq!((story.fleet.enrol(&new), story.holders()), (Ok(3), vec!["new"]));
}

#[test]
fn one_machine_cannot_fill_the_list_of_claims_with_new_agents() {
    let story = Story::new();
    let (mut sightings, now) = (Sightings::default(), story.fleet.mesh.now);
    for number in 0..70 {
        sightings.note_claim(&story.claim(&format!("agent {number}"), "disk", Wish::Own), "i-1", None, now);
    }
    assert_eq!(sightings.count(now.boot), 64);
}

#[test]
fn the_owner_stops_a_destruction_for_lack_of_use_until_admins_decide() {
    let mut story = Story::new();
    let destruction = story.destroy(true);
    story.fleet.revoke(Subject::Agent(who("b")));
    assert_eq!((story.ask("b", Outcome::Refused), story.key_state()), (0, KeyState::Destroyed));
    assert_eq!((story.ask("a", Outcome::Refused), story.ask("a", Outcome::Refused)), (1, 0));
    story.wait(2 * DAY);
    story.fleet.block();
    assert_eq!(story.fleet.state().keys_needed_again().collect::<Vec<_>>(), [story.key]);
    story.fleet.change(&Body::Lift(vec![destruction]));
    assert_eq!(story.holders(), ["a"]);
}

#[test]
fn any_sign_of_the_owner_and_any_request_of_a_member_stops_a_destruction() {
    fn tell(story: &mut Story, report: &Verified<DiskReport>) {
        let (custodian, need) = story.show(report).pop().expect("a report of need");
        story.fleet.cast(custodian, need).expect("a report");
        story.fleet.block();
    }
    let signs: [fn(&mut Story); 5] = [
        |story| {
            let other = story.fleet.key_of("a", 2);
            assert_eq!(story.fleet.add("a", other), Ok(3));
            let doomed = std::mem::replace(&mut story.key, other);
            tell(story, &story.claim("b", "guess", Wish::Own));
            story.key = doomed;
        },
        |story| {
            let other = story.fleet.key_of("a", 2);
            let doomed = std::mem::replace(&mut story.key, other);
            story.ask("a", Outcome::Refused);
            story.key = doomed;
        },
        |story| tell(story, &story.report("a", Content::Presence(Vec::new()))),
        |story| tell(story, &story.claim("b", "guess", Wish::Own)),
        |story| _ = story.ask("b", Outcome::Refused),
    ];
    for (case, sign) in signs.into_iter().enumerate() {
        let mut story = Story::new();
        story.destroy(true);
        assert_eq!(story.show(&story.report("b", Content::Presence(Vec::new()))).len(), 0);
        sign(&mut story);
        assert_eq!(story.key_state(), KeyState::Suspended, "case {case}");
    }
}

#[test]
fn any_signed_request_of_an_unrevoked_owner_is_a_sign_of_life() {
    let mut story = Story::new();
    story.destroy(true);
    let signs = |story: &Story, agent: &str, asks| sign_of_life(&story.fleet.state(), &who(agent), asks).len();
    assert_eq!([signs(&story, "a", None), signs(&story, "b", None), signs(&story, "b", Some(story.key))], [1, 0, 1]);
    story.fleet.revoke(Subject::Agent(who("a")));
    assert_eq!([signs(&story, "a", None), signs(&story, "stranger", Some(story.key))], [0, 0]);
}

#[test]
fn a_request_for_a_version_stops_its_end_unless_the_machine_is_revoked() {
    let mut story = Story::new();
    story.fleet.raise_to(keymesh_wire::suite::Level(7));
    let ending = |story: &Story| story.fleet.state().keys[&story.key].versions[0].ending;
    let version = story.fleet.state().keys[&story.key].versions[0].wrapped.version;
    story.fleet.change(&Body::EndVersion(VersionEnd { key: story.key, version, is_unused: true }));
    story.fleet.revoke(Subject::Agent(who("b")));
    assert_eq!(story.ask_for("a", Some(VersionId::from_bytes([9; 16])), Outcome::Allowed), 0);
    assert_eq!(story.ask_for("b", Some(version), Outcome::Refused), 0);
    assert!(matches!(ending(&story), Some(Ending::After(_))));
    assert_eq!(story.ask_for("a", Some(version), Outcome::Allowed), 1);
    assert_eq!(ending(&story), Some(Ending::Stopped));
}

#[test]
fn a_request_for_a_key_that_will_be_erased_is_listed() {
    for is_unused in [false, true] {
        let mut story = Story::new();
        story.destroy(is_unused);
        story.ask("b", Outcome::Refused);
        let listed =
            story.fleet.memories["n1"].lock().sightings.requests(&story.fleet.state(), story.fleet.mesh.now.boot);
        assert_eq!(listed.doomed.contains_key(&story.key), !is_unused);
    }
}

#[test]
fn other_destructions_and_revoked_or_late_owners_stop_nothing() {
    let prepare: [fn(&mut Story); 4] = [
        |story| {
            let by_name = story.destroy(false);
            story.fleet.mesh.tenant.sign("bob", &Body::DeclareUnused(vec![by_name]));
        },
        |story| _ = story.destroy(false),
        |story| _ = (story.destroy(true), story.fleet.revoke(Subject::Agent(who("a")))),
        |story| _ = (story.destroy(true), story.wait(DAY - HOUR / 2)),
    ];
    for (case, prepare) in prepare.into_iter().enumerate() {
        let mut story = Story::new();
        prepare(&mut story);
        story.ask("a", Outcome::Refused);
        assert_eq!(story.key_state(), KeyState::Destroyed, "case {case}");
    }
}

#[test]
fn the_first_release_to_another_machine_is_stated_once() {
    let mut story = Story::new();
    let asked = [("a", Outcome::Allowed), ("b", Outcome::Refused), ("b", Outcome::Allowed), ("c", Outcome::Allowed)];
    assert_eq!(asked.map(|(agent, outcome)| story.ask(agent, outcome)), [0, 0, 1, 0]);
    assert!(story.fleet.state().keys[&story.key].was_shared());
}

#[cfg(feature = "mutants")]
#[test]
fn each_broken_rule_of_succession_is_detected() {
    use crate::mutant::{Mutant, with};
    let cases: [(Mutant, fn()); 13] = [
        (Mutant::ProofNotChecked, a_member_without_the_disk_gets_no_vote),
        (Mutant::NewsIgnored, one_custodian_that_hears_the_owner_keeps_it_safe),
        (Mutant::OneVoteTransfers, one_custodian_that_hears_the_owner_keeps_it_safe),
        (Mutant::OutageCountsAsSilence, an_outage_or_a_restart_is_no_silence),
        (Mutant::WaitSurvivesTenure, the_wait_begins_again_with_a_new_owner),
        (Mutant::RivalSuccessorsWin, of_two_copies_only_one_wins),
        (Mutant::VoteIgnoresRevocation, no_custodian_votes_after_the_owner_is_revoked),
        (Mutant::BlockIgnoresRevocation, a_block_heeds_a_revocation_that_the_voters_did_not_know),
        (Mutant::OldVotesTransfer, votes_end_two_minutes_after_their_claim),
        (Mutant::BlockIgnoresMark, votes_for_a_replaced_secret_do_not_count),
        (Mutant::MarkSurvivesAssignment, an_assignment_voids_the_mark),
        (Mutant::MarkSurvivesRestore, a_restore_voids_the_mark),
        (Mutant::TransferDropsMark, only_a_block_moves_the_key_and_the_disk_can_move_again),
    ];
    let survives = |(mutant, test): &(Mutant, fn())| std::panic::catch_unwind(|| with(Some(*mutant), test)).is_ok();
    assert_eq!(cases.into_iter().filter(survives).map(|(mutant, _)| mutant).collect::<Vec<_>>(), []);
}

#[test]
fn a_machine_is_listed_until_all_its_disks_are_formatted_or_it_is_gone() {
    let mut story = Story::new();
    let send = |story: &mut Story, agent, notice: FormatNotice| {
        story.wait(1);
        let report = story.report(agent, Content::Presence(notice.ids().into()));
        story.show(&report);
        report
    };
    let listed = |Story { fleet, .. }: &Story| {
        Vec::from_iter(fleet.memories["n1"].lock().sightings.requests(&fleet.state(), fleet.mesh.now.boot).unformatted)
    };
    let late = send(&mut story, "a", FormatNotice::refused("sdf"));
    send(&mut story, "a", FormatNotice::refused("sdg"));
    send(&mut story, "a", FormatNotice::settled("sdf"));
    send(&mut story, "b", FormatNotice::settled("sdg"));
    send(&mut story, "new", FormatNotice::refused("sdf"));
    story.show(&story.report("a", Content::Presence(Vec::new())));
    assert_eq!(listed(&story), [story.first.instance()]);
    send(&mut story, "a", FormatNotice::settled("sdg"));
    story.show(&late);
    assert!(listed(&story).is_empty());

    send(&mut story, "b", FormatNotice::refused("sdf"));
    story.wait(2 * STEP);
    send(&mut story, "a", FormatNotice::refused("sdf"));
    assert_eq!(listed(&story).len(), 2);
    story.wait(STEP);
    assert_eq!(listed(&story), [story.first.instance()]);
    story.fleet.revoke(Subject::Agent(who("a")));
    assert!(listed(&story).is_empty());
}
