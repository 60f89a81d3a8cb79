//! Tests of epochs: valid certificates, the end of earlier sharings, and effects that persist across epochs.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, CommitteeSpec, EpochMessage, EpochRef, EpochStatement, Reshare, Transcript};
use keymesh_wire::ids::{NodeId, RootId, StatementId};
use keymesh_wire::time::WallTime;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::document_builder::*;
use crate::state::epochs::{CommitteeEpochs, EpochLog};
use crate::state::tenant::RootCommittee;

/// A tenant with a root, 3 of 5 with one tolerated fault, so that 4 votes are a quorum.
pub(super) struct Epochs {
    pub(super) builder: DocumentBuilder,
    pub(super) root: RootId,
}

fn nodes(names: &[&str]) -> BTreeSet<NodeId> {
    names.iter().map(|name| who(name)).collect()
}

pub(super) fn spec(members: &[&str], threshold: u8, faults: u8) -> CommitteeSpec {
    CommitteeSpec { members: members.iter().map(|name| who(name)).collect(), threshold, faults }
}

impl Epochs {
    fn begin() -> Self {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
        // A provider that none of the other nodes uses.
        let mut elsewhere = placement("n6");
        elsewhere.provider = "ovh".into();
        elsewhere.zone = "ovh/z".into();
        builder.sign("ann", &Body::PlaceNode(elsewhere));
        let root = builder.root(&["ann", "bob"], 3, 1);
        Self { builder, root }
    }

    pub(super) fn sharing(&self, epoch: u32) -> EpochRef {
        EpochRef { root: self.root, committee: 0, epoch }
    }

    fn say(&mut self, author: &str, epoch: u32, act: EpochMessage) -> StatementId {
        let sharing = self.sharing(epoch);
        self.builder.sign(author, &Body::Sharing(EpochStatement { sharing, act }))
    }

    pub(super) fn refresh(&mut self, author: &str, epoch: u32) -> StatementId {
        let sharing = self.sharing(epoch);
        self.builder.sign(author, &Body::RefreshShares(sharing))
    }

    pub(super) fn reshare(&mut self, admins: &[&str], epoch: u32, spec: CommitteeSpec) -> StatementId {
        let sharing = self.sharing(epoch);
        self.builder.propose_and_endorse(admins, &Body::ReshareRoot(Reshare { sharing, spec, recovery: None })).0
    }

    /// Signs a call for a change and proposes a transcript for it.
    pub(super) fn transcript(&mut self, author: &str, epoch: u32, change: StatementId, word: &str) -> Transcript {
        let offer = self.say(author, epoch, EpochMessage::OfferKey { change, key: word.into() });
        let call = self.say(author, epoch, EpochMessage::CallDeals { change, offers: vec![offer] });
        let deal = self.say(author, epoch, EpochMessage::Deal { call, deal: word.into() });
        let transcript = Transcript { call, deals: vec![deal], public: word.into(), hash: blob(word) };
        let proposed = EpochMessage::Propose { ballot: 0, transcript: transcript.clone(), prepared: None };
        self.say(author, epoch, proposed);
        transcript
    }

    pub(super) fn commit(&mut self, voters: &[&str], epoch: u32, ballot: u32, transcript: &Transcript) {
        for voter in voters {
            self.say(voter, epoch, EpochMessage::Commit { ballot, transcript: transcript.id() });
        }
    }

    /// Refreshes the shares with the votes of the first four nodes.
    fn refreshed(&mut self, epoch: u32, word: &str) {
        let change = self.refresh("ann", epoch);
        let transcript = self.transcript("n1", epoch, change, word);
        self.commit(&NODES[..4], epoch, 0, &transcript);
    }

    /// Reshares to n1, n5 and n6, 2 of 3, with the votes of the first four nodes.
    fn moved(&mut self) -> Transcript {
        let change = self.reshare(&["ann", "bob"], 1, spec(&["n1", "n5", "n6"], 2, 0));
        let transcript = self.transcript("n1", 1, change, "moved");
        self.commit(&NODES[..4], 1, 0, &transcript);
        transcript
    }

    fn committee(&self) -> RootCommittee {
        self.builder.tenant_now().roots[&self.root].committees[0].clone()
    }

    fn is_invalid(&self, statement: StatementId) -> bool {
        self.builder.document_now().is_invalid(&statement)
    }

    fn is_effective(&self, denial: StatementId) -> bool {
        self.builder.tenant_now().denials[&denial].effective
    }
}

#[test]
fn only_a_certificate_starts_the_next_epoch() {
    let mut epochs = Epochs::begin();
    let change = epochs.refresh("ann", 1);
    let transcript = epochs.transcript("n2", 1, change, "fresh");
    for voter in NODES {
        epochs.say(voter, 1, EpochMessage::Prepare { ballot: 0, transcript: transcript.id(), ready: false });
        epochs.say(voter, 1, EpochMessage::Ready { transcript: transcript.id() });
    }
    epochs.commit(&["n1", "n3", "n5"], 1, 0, &transcript);
    let before = epochs.committee();
    assert_eq!((before.epoch, before.public.as_deref()), (0, Some(&b"transcript"[..])));
    assert_eq!((before.holders, before.past.len()), (nodes(&NODES), 0));
    epochs.commit(&["n4"], 1, 0, &transcript);
    let time = epochs.builder.statements().last().map(|statement| statement.time());
    let after = epochs.committee();
    assert_eq!((after.epoch, after.public.as_deref(), after.since), (1, Some(&b"fresh"[..]), time));
    assert_eq!(after.past.iter().map(|past| past.epoch).collect::<Vec<_>>(), [0]);
    assert!(after.holders.is_empty(), "no custodian has reported its new share yet");
    for holder in ["n2", "n5", "ann", "n6"] {
        epochs.say(holder, 1, EpochMessage::Hold);
    }
    assert_eq!(epochs.committee().holders, nodes(&["n2", "n5"]));
}

#[test]
fn only_votes_of_custodians_for_one_transcript_in_one_ballot_add_up() {
    let mut epochs = Epochs::begin();
    let change = epochs.refresh("ann", 1);
    let transcript = epochs.transcript("n2", 1, change, "fresh");
    let other = epochs.transcript("n2", 1, change, "other");
    epochs.commit(&["n1", "n2", "n3", "n3", "n6", "ann", "eve"], 1, 0, &transcript);
    epochs.commit(&["n4"], 1, 1, &transcript);
    epochs.commit(&["n4"], 2, 0, &transcript);
    epochs.commit(&["n4"], 1, 0, &other);
    let elsewhere = EpochRef { committee: 1, ..epochs.sharing(1) };
    let act = EpochMessage::Commit { ballot: 0, transcript: transcript.id() };
    epochs.builder.sign("n5", &Body::Sharing(EpochStatement { sharing: elsewhere, act }));
    assert_eq!(epochs.committee().epoch, 0);
    epochs.commit(&["n5"], 1, 0, &transcript);
    assert_eq!(epochs.committee().epoch, 1);
}

#[test]
fn the_custodians_of_the_previous_epoch_decide_about_the_next() {
    let mut epochs = Epochs::begin();
    epochs.moved();
    let committee = epochs.committee();
    assert_eq!((committee.epoch, committee.spec.clone()), (1, spec(&["n1", "n5", "n6"], 2, 0)));
    assert_eq!(committee.specs, [spec(&NODES, 3, 1), committee.spec.clone()]);
    let change = epochs.refresh("n6", 2);
    let transcript = epochs.transcript("n6", 2, change, "again");
    epochs.commit(&["n1", "n2", "n3", "n4"], 2, 0, &transcript);
    assert_eq!(epochs.committee().epoch, 1, "three of them are custodians no more");
    epochs.commit(&["n6"], 2, 0, &transcript);
    let committee = epochs.committee();
    assert_eq!((committee.epoch, committee.specs.len()), (2, 2), "a refresh leaves the custodians");
}

#[test]
fn earlier_custodians_count_openings_for_earlier_approvals() {
    let mut epochs = Epochs::begin();
    let (before, after) = ((nodes(&NODES), 4), (nodes(&["n1", "n5", "n6"]), 2));
    let counters = |epochs: &Epochs, approved| epochs.builder.tenant_now().roots[&epochs.root].counters(approved);
    assert_eq!(counters(&epochs, WallTime(0)), std::slice::from_ref(&before));
    epochs.moved();
    let since = epochs.committee().since.expect("a later epoch");
    assert_eq!(counters(&epochs, WallTime(since.0 - 1)), [before, after.clone()]);
    assert_eq!(counters(&epochs, since), std::slice::from_ref(&after));
    let change = epochs.refresh("ann", 2);
    let transcript = epochs.transcript("n1", 2, change, "fresh");
    epochs.commit(&["n1", "n5"], 2, 0, &transcript);
    assert_eq!(epochs.committee().epoch, 2);
    assert_eq!(counters(&epochs, since), [after], "a refresh keeps the custodians, and so what they counted");
}

#[test]
fn a_certificate_waits_for_its_transcript() {
    let mut epochs = Epochs::begin();
    let change = epochs.refresh("ann", 1);
    let call = epochs.say("n1", 1, EpochMessage::CallDeals { change, offers: vec![change] });
    let transcript = Transcript { call, deals: vec![change], public: b"late".to_vec(), hash: blob("late") };
    epochs.commit(&NODES, 1, 0, &transcript);
    assert_eq!(epochs.committee().epoch, 0);
    epochs.say("n5", 1, EpochMessage::Propose { ballot: 7, transcript, prepared: None });
    assert_eq!(
        epochs.committee().public.as_deref(),
        Some(&b"late"[..]),
        "any author may add it, because the votes name its hash"
    );
}

#[test]
fn a_certificate_stays_valid_when_its_proposal_or_voters_lose_authority() {
    let mut epochs = Epochs::begin();
    let seen_before = epochs.builder.heads();
    let change = epochs.refresh("bob", 1);
    let transcript = epochs.transcript("n2", 1, change, "fresh");
    epochs.commit(&["n1", "n2", "n3", "n4"], 1, 0, &transcript);
    let (_, removed) = epochs.builder.together_after(&["ann", "cem"], &seen_before, &Body::RemoveAdmin(who("bob")));
    assert!(epochs.is_invalid(change));
    assert_eq!(epochs.committee().epoch, 1);
    for node in ["n1", "n2"] {
        epochs.builder.sign_after("ann", &[removed], &Body::DisplaceNode(who(node)));
    }
    assert!(!epochs.builder.tenant_now().nodes.contains_key(&who("n1")));
    let committee = epochs.committee();
    assert_eq!((committee.epoch, committee.public.as_deref()), (1, Some(&b"fresh"[..])));
}

#[test]
fn two_certificates_for_one_epoch_freeze_the_committee() {
    let mut epochs = Epochs::begin();
    epochs.refreshed(1, "fresh");
    assert_eq!((epochs.committee().epoch, epochs.committee().frozen), (1, false));
    let change = epochs.refresh("ann", 1);
    let other = epochs.transcript("n2", 1, change, "other");
    epochs.commit(&["n2", "n3", "n4"], 1, 3, &other);
    assert!(!epochs.committee().frozen);
    epochs.commit(&["n5"], 1, 3, &other);
    let frozen = epochs.committee();
    assert!(frozen.frozen);
    assert_eq!((frozen.epoch, frozen.public.as_deref()), (0, Some(&b"transcript"[..])));
}

#[test]
fn a_sharing_is_closed_once_too_few_shares_can_remain() {
    // n = 5, t = 3, f = 1: if 4 report erasure and one of them is dishonest, 2 shares are left.
    let mut epochs = Epochs::begin();
    epochs.say("n5", 0, EpochMessage::Erase);
    assert!(epochs.committee().past.is_empty(), "the current one is no past one");
    epochs.refreshed(1, "fresh");
    for eraser in ["n1", "n1", "n6", "ann", "n2"] {
        epochs.say(eraser, 0, EpochMessage::Erase);
    }
    epochs.say("n3", 1, EpochMessage::Erase);
    let open = epochs.committee();
    assert_eq!(open.past.len(), 1);
    assert_eq!(open.past[0].erased, nodes(&["n1", "n2", "n5"]));
    assert_eq!(open.sharings().map(|(epoch, ..)| epoch).collect::<Vec<_>>(), [0, 1]);
    epochs.say("n4", 0, EpochMessage::Erase);
    let closed = epochs.committee();
    assert_eq!(closed.sharings().map(|(epoch, ..)| epoch).collect::<Vec<_>>(), [1]);
}

#[test]
fn closing_and_ready_quorums_tolerate_dishonest_members() {
    for (n, t, f, closing, ready) in
        [(3, 2, 0, 2, 2), (4, 2, 1, 4, 3), (5, 3, 1, 4, 4), (7, 4, 2, 6, 6), (3, 3, 1, 2, 3)]
    {
        let names: Vec<String> = (0..n).map(|number| format!("m{number}")).collect();
        let spec = spec(&names.iter().map(String::as_str).collect::<Vec<_>>(), t, f);
        assert_eq!((spec.quorum().to_close(), spec.quorum().to_open_safely()), (closing, ready), "{t} of {n} with {f}");
        let (left, liars) = (n - closing, usize::from(f));
        assert!(left + liars < usize::from(t), "{left} who did not erase and {liars} who lied are fewer than {t}");
    }
}

#[test]
fn epochs_do_not_depend_on_order_or_repetition() {
    let mut epochs = Epochs::begin();
    let transcript = epochs.moved();
    let change = epochs.refresh("n5", 2);
    let again = epochs.transcript("n6", 2, change, "again");
    for _ in 0..2 {
        epochs.commit(&["n3", "n5"], 1, 0, &transcript);
        epochs.commit(&["n6", "n5"], 2, 1, &again);
        epochs.say("n5", 0, EpochMessage::Erase);
    }
    let follow = |seed: Option<u64>| {
        let said = epochs.builder.statements();
        let document = match seed {
            Some(seed) => deliver(&shuffle(said, &mut ChaCha8Rng::seed_from_u64(seed))),
            None => deliver(said),
        };
        CommitteeEpochs::follow(
            &EpochLog::from_graph(document.graph()),
            epochs.root,
            0,
            &spec(&NODES, 3, 1),
            b"transcript",
            |_, _, _| {},
        )
    };
    let told = follow(None);
    assert_eq!((told.epoch, told.public.as_slice(), told.past.len()), (2, &b"again"[..], 2));
    assert!(told.since > Some(WallTime(1000)));
    for seed in 0..16 {
        assert_eq!(follow(Some(seed)), told);
    }
}

#[test]
fn bindings_of_an_earlier_committee_stay_valid() {
    let mut epochs = Epochs::begin();
    for node in &NODES[..4] {
        epochs.builder.sign(node, &vote("agent", "i-1"));
    }
    epochs.moved();
    let state = epochs.builder.tenant_now();
    assert_eq!(state.enrolments["i-1"].holder().map(|claim| claim.agent), Some(who("agent")));
    // In the new committee, two of three votes bind an instance.
    epochs.builder.sign("n5", &vote("second", "i-2"));
    assert!(epochs.builder.tenant_now().enrolments["i-2"].holder().is_none());
    epochs.builder.sign("n6", &vote("second", "i-2"));
    assert!(epochs.builder.tenant_now().enrolments["i-2"].holder().is_some());
}

#[test]
fn a_denial_must_be_witnessed_in_every_open_sharing() {
    let mut epochs = Epochs::begin();
    epochs.moved();
    let denial = epochs.builder.sign("ann", &revoke("i-1"));
    // With 2 of 3 and no tolerated faults, 2 are enough for the new sharing, but the old one needs 4.
    for node in ["n5", "n6"] {
        epochs.builder.sign(node, &Body::Witness(vec![denial]));
    }
    assert!(!epochs.is_effective(denial));
    let missing = epochs.builder.tenant_now().denials[&denial].missing.clone();
    assert!(missing.is_superset(&nodes(&["n1", "n2", "n3", "n4"])), "the old ones' shares still open");
    for node in &NODES[..4] {
        epochs.say(node, 0, EpochMessage::Erase);
    }
    assert!(epochs.is_effective(denial), "the old ones' shares are gone");
}

#[test]
fn a_denial_witnessed_by_the_old_committee_waits_for_the_new_one() {
    let mut epochs = Epochs::begin();
    let denial = epochs.builder.sign("ann", &revoke("i-1"));
    for node in &NODES[..4] {
        epochs.builder.sign(node, &Body::Witness(vec![denial]));
    }
    assert!(epochs.is_effective(denial));
    epochs.moved();
    assert!(!epochs.is_effective(denial), "n1 alone of the new ones");
    epochs.builder.sign("n6", &Body::Witness(vec![denial]));
    assert!(epochs.is_effective(denial));
}

#[test]
fn a_reshare_that_would_give_one_provider_a_threshold_has_no_authority() {
    let mut epochs = Epochs::begin();
    // n1 and n2 have the same provider.
    let unsound = epochs.reshare(&["ann", "bob"], 1, spec(&["n1", "n2", "n6"], 2, 0));
    assert!(epochs.is_invalid(unsound));
    let word = epochs.say("n6", 1, EpochMessage::OfferKey { change: unsound, key: b"key".to_vec() });
    assert!(epochs.is_invalid(word), "statements of its future custodians are invalid, too");
    let unplaced = epochs.reshare(&["ann", "bob"], 1, spec(&["n1", "n3", "n9"], 2, 0));
    assert!(epochs.is_invalid(unplaced));
    let sound = epochs.reshare(&["ann", "bob"], 1, spec(&["n1", "n3", "n6"], 2, 0));
    assert!(!epochs.is_invalid(sound));
    let word = epochs.say("n6", 1, EpochMessage::OfferKey { change: sound, key: b"key".to_vec() });
    assert!(!epochs.is_invalid(word));
}

#[test]
fn custodians_and_admins_can_refresh_but_only_admins_can_reshare() {
    let mut epochs = Epochs::begin();
    for (author, may) in [("ann", true), ("n3", true), ("n6", false), ("eve", false)] {
        let refresh = epochs.refresh(author, 1);
        assert_eq!(epochs.is_invalid(refresh), !may, "{author}");
    }
    for (author, may) in [("ann", true), ("n3", false), ("eve", false)] {
        let reshare = epochs.reshare(&[author], 1, spec(&["n1", "n3", "n6"], 2, 0));
        assert_eq!(epochs.is_invalid(reshare), !may, "{author}");
    }
    let other = EpochRef { root: RootId::from_bytes([9; 32]), committee: 0, epoch: 1 };
    let of_nothing = epochs.builder.sign("ann", &Body::RefreshShares(other));
    assert!(epochs.is_invalid(of_nothing), "there is no such root");
}
