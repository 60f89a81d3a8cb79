//! Tests of how a client verifies members that no founder admitted: from the founders' nodes on, or after operators
//! replaced lost voters.

use std::collections::BTreeSet;

use keymesh_wire::api::{Membership, SignedOperators, SignedRoster};
use keymesh_wire::body::{BlockMessage, BlockStatement, Body, Restore};
use keymesh_wire::codec;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::membership::{
    ConfirmedOperators, ConfirmedRoster, HistoryQuery, MemberHistory, OperatorList, OperatorMemory, RosterError,
    RosterPin, restore_hash,
};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Millis, WallTime};

use super::roster::*;
use super::samples::*;

/// Keys of operators who did not found the mesh.
const DANA: u8 = 31;
const EVE: u8 = 32;
const MALLORY: u8 = 33;

/// Returns the envelopes of a decision by the first of these operators, with the endorsements of the others.
fn decision(body: &Body, by: &[u8]) -> Vec<Vec<u8>> {
    decision_at(TIME, body, by)
}

fn decision_at(time: WallTime, body: &Body, by: &[u8]) -> Vec<Vec<u8>> {
    let sign = |body: &Body, seed: u8| {
        CheckedStatement::sign(body, Some(mesh().into()), vec![mesh().into()], time, &identity(seed)).expect("fits")
    };
    let proposal = sign(body, by[0]);
    let endorsements = by[1..].iter().map(|seed| sign(&Body::Endorse(proposal.id()), *seed));
    std::iter::once(proposal.clone()).chain(endorsements).map(|signed| signed.bytes().to_vec()).collect()
}

/// Returns the operators after a block, as these nodes confirm them.
fn operators(block: u32, who_operates: &[u8], restores: Vec<BlobHash>, by: &[u8]) -> SignedOperators {
    let operators: BTreeSet<_> = who_operates.iter().map(|seed| who(*seed)).collect();
    let operators = operators.into_iter().collect();
    let list = OperatorList { suite: Suite::V1, mesh: mesh(), block, operators, restores };
    let body = Body::Block(BlockStatement { number: block, act: BlockMessage::Members { roster: list.hash() } });
    let confirm = |seed: &u8| {
        let signed = CheckedStatement::sign(&body, Some(mesh().into()), vec![mesh().into()], TIME, &identity(*seed));
        signed.expect("fits").bytes().to_vec()
    };
    SignedOperators { operators: codec::encode(&list), confirmations: by.iter().map(confirm).collect() }
}

fn restore(nodes: &[u8]) -> Restore {
    let nodes: BTreeSet<_> = nodes.iter().map(|seed| who(*seed)).collect();
    Restore { block: mesh().into(), nodes: nodes.into_iter().collect(), heads: None }
}

/// Returns the block of the roster that a client accepts. The founders admitted the nodes 11 to 13.
fn accepted(pin: Option<&RosterPin>, shown: &Membership) -> Result<Option<u32>, RosterError> {
    let (_, newest) = founders_choice(&[11, 12, 13], &[]).follow(pin, shown, 2)?;
    Ok(newest.map(|newest| newest.block))
}

/// Returns the history of a mesh as a client gets it.
fn shown(history: &MemberHistory, since: Option<u32>) -> Membership {
    let mut membership = Membership::default();
    history.add_to(&mut membership, since);
    membership
}

/// The founders' nodes were replaced one by one.
fn replaced_in_steps() -> Vec<SignedRoster> {
    vec![
        signed(1, &[11, 12, 13], &[11, 12, 13]),
        signed(3, &[11, 12, 13, 14], &[11, 12, 13, 14]),
        signed(5, &[12, 13, 14, 15], &[12, 13, 14, 15]),
        signed(7, &[13, 14, 15, 16], &[13, 14, 15, 16]),
        signed(9, &[14, 15, 16], &[14, 15, 16]),
    ]
}

fn history(rosters: &[SignedRoster], operators: &[SignedOperators], decisions: Vec<Vec<u8>>) -> MemberHistory {
    let rosters = rosters.iter().map(|sent| ConfirmedRoster::verify(mesh(), sent).expect("a roster"));
    let operators = operators.iter().map(|sent| ConfirmedOperators::verify(mesh(), sent).expect("a list"));
    let genesis = vec![statement(&bodies()[0]).bytes().to_vec()];
    MemberHistory::new(mesh(), &genesis, rosters.collect(), operators.collect(), decisions)
}

#[test]
fn a_new_client_follows_the_changes_from_the_founders_nodes() {
    let changes = history(&replaced_in_steps(), &[], Vec::new());
    assert_eq!(accepted(None, &shown(&changes, Some(0))), Ok(Some(9)));
    assert_eq!(accepted(None, &shown(&changes, None)), Ok(None), "the newest roster alone proves nothing");
    assert_eq!(accepted(Some(&pin(&[11, 12, 13])), &shown(&changes, Some(4))), Ok(Some(9)));
    // A former node, or nodes that one of them made up, are no quorum.
    let mut forged = replaced_in_steps()[..2].to_vec();
    forged.push(signed(20, &[11, 90, 91], &[11, 90, 91]));
    assert_eq!(accepted(None, &Membership { rosters: forged, ..Membership::default() }), Ok(Some(3)));
}

#[test]
fn operators_replace_all_voters() {
    let rosters = [signed(1, &[11, 12, 13], &[11, 12, 13]), signed(5, &[21, 22, 23], &[21, 22, 23])];
    let list = |restores| operators(4, &[1, DANA, EVE], restores, &[11, 12, 13]);
    let restored = |by: &[u8]| decision(&Body::Restore(restore(&[21, 22, 23])), by);
    let old = pin(&[11, 12, 13]);
    let follow = |pin, list, decisions| accepted(pin, &shown(&history(&rosters, &[list], decisions), Some(0)));
    assert_eq!(follow(None, list(vec![]), restored(&[DANA, EVE])), Ok(Some(5)));
    assert_eq!(follow(Some(&old), list(vec![]), restored(&[EVE, DANA])), Ok(5.into()));
    assert_eq!(follow(None, list(vec![]), restored(&[DANA])), Ok(Some(1)), "one of three operators");
    assert_eq!(follow(None, list(vec![]), restored(&[DANA, MALLORY])), Ok(Some(1)), "no operator any more");
    assert_eq!(
        follow(Some(&old), list(vec![restore_hash(&restore(&[21, 22, 23]))]), restored(&[DANA, EVE])),
        Err(RosterError::Unconfirmed),
        "the mesh has followed this restore before"
    );
    // Operators whom only one voter confirms, or whom the mesh had before the client saw it last.
    let forged = Membership {
        rosters: rosters.to_vec(),
        operators: vec![operators(4, &[MALLORY], vec![], &[11]), operators(3, &[MALLORY], vec![], &[11, 12, 13])],
        decisions: restored(&[MALLORY]),
        ..Membership::default()
    };
    assert_eq!(accepted(Some(&old), &forged), Err(RosterError::Unconfirmed));
}

#[test]
fn operators_remove_lost_voters() {
    let rosters = [signed(4, &[11, 12, 13], &[11, 12, 13]), signed(6, &[11, 14], &[11, 14])];
    let list = operators(4, &[1, 2, DANA], vec![], &[11, 12, 13]);
    let lost = |by: &[u8]| decision(&Body::DeclareLost(vec![who(12), who(13)]), by);
    let follow = |decisions| {
        accepted(Some(&pin(&[11, 12, 13])), &shown(&history(&rosters, std::slice::from_ref(&list), decisions), Some(4)))
    };
    assert_eq!(follow(lost(&[1, DANA])), Ok(Some(6)));
    assert_eq!(follow(lost(&[DANA])), Ok(Some(4)));
    // Several removals by different operators count together.
    let one_by_one = [12, 13].map(|node| [1, DANA].map(|by| decision(&Body::RemoveNode(who(node)), &[by])).concat());
    assert_eq!(follow(one_by_one.concat()), Ok(Some(6)));
}

#[test]
fn clients_get_operators_only_if_voters_were_lost() {
    let list = operators(4, &[1, 2], vec![], &[11, 12, 13]);
    let removal = decision(&Body::RemoveNode(who(11)), &[1, 2]);
    let in_steps = shown(&history(&replaced_in_steps(), &[list], removal), Some(0));
    assert_eq!((in_steps.operators.len(), in_steps.decisions.len()), (0, 0));
}

/// A client with everything that it remembers.
#[derive(Clone)]
struct Machine(RosterPin, OperatorMemory);

impl Machine {
    /// Returns a machine that knows the voters 11 to 13 after block 4, and these operators.
    fn knowing(who_operates: &[u8]) -> Self {
        let mut machine = Self(pin(&[11, 12, 13]), OperatorMemory::default());
        let present = history(
            &[signed(4, &[11, 12, 13], &[11, 12, 13])],
            &[operators(6, who_operates, vec![], &[11, 12, 13])],
            vec![],
        );
        assert_eq!((machine.visit(&present), machine.1.block()), (Ok(4), 6));
        machine
    }

    /// Asks a node as a client does after a first failure. Returns the block of the accepted roster.
    fn visit(&mut self, history: &MemberHistory) -> Result<u32, RosterError> {
        let (mut query, mut shown) = (HistoryQuery::default(), Membership::default());
        (query.since, query.operators, query.restored) = (Some(self.0.block), Some(self.1.block()), true);
        history.answer(&mut shown, query);
        self.accept(&shown)
    }

    fn accept(&mut self, shown: &Membership) -> Result<u32, RosterError> {
        let (members, pin) =
            founders_choice(&[11, 12, 13], &[]).follow_with(Some(&self.0), self.1.clone(), shown, 2)?;
        *self = Self(pin.expect("a roster"), members.memory().clone());
        Ok(self.0.block)
    }
}

/// Returns the history of nodes that continue with this block, from a backup with only the first roster.
fn restored_on(nodes: &[u8], block: u32, days_later: u64, by: &[u8]) -> MemberHistory {
    let rosters = [signed(1, &[11, 12, 13], &[11, 12, 13]), signed(block, nodes, nodes)];
    let list = operators(block, &[1, DANA, EVE], vec![restore_hash(&restore(nodes))], nodes);
    let time = TIME.plus(Millis::seconds(days_later * 24 * 3600));
    history(&rosters, &[list], decision_at(time, &Body::Restore(restore(nodes)), by))
}

#[test]
fn a_client_follows_its_operators_to_a_backup_that_is_older_than_its_roster() {
    let machine = Machine::knowing(&[1, DANA, EVE]);
    assert_eq!(machine.clone().visit(&restored_on(&[21, 22, 23], 2, 1, &[DANA, EVE])), Ok(2));
    for too_few in [&[DANA][..], &[DANA, MALLORY]] {
        assert_eq!(machine.clone().visit(&restored_on(&[21, 22, 23], 2, 1, too_few)), Err(RosterError::Outdated));
    }
}

#[test]
fn a_client_never_returns_to_an_earlier_restore_or_to_the_replaced_nodes() {
    let (first, second) =
        (restored_on(&[21, 22, 23], 9, 1, &[DANA, EVE]), restored_on(&[24, 25, 26], 2, 2, &[DANA, EVE]));
    let (mut present, mut absent) = (Machine::knowing(&[1, DANA, EVE]), Machine::knowing(&[1, DANA, EVE]));
    assert_eq!(present.visit(&first), Ok(9));
    for machine in [&mut present, &mut absent] {
        assert_eq!(machine.visit(&second), Ok(2));
        assert_eq!(machine.visit(&first), Err(RosterError::Unconfirmed));
        assert_eq!(machine.visit(&history(&replaced_in_steps(), &[], Vec::new())), Err(RosterError::Unconfirmed));
    }
}

#[test]
fn the_replaced_voters_lead_nowhere_in_the_answer_that_shows_the_restore() {
    let mut both = shown(&restored_on(&[21, 22, 23], 2, 1, &[DANA, EVE]), Some(1));
    both.decisions = decision(&Body::Restore(restore(&[21, 22, 23])), &[DANA, EVE]);
    both.rosters.push(signed(12, &[11, 12, 14], &[11, 12, 13, 14]));
    assert_eq!(Machine::knowing(&[1, DANA, EVE]).accept(&both), Ok(2));
}

#[test]
fn removed_operators_cannot_lead_a_client_that_knows_of_their_removal() {
    let forged = Membership {
        rosters: vec![signed(7, &[21, 22, 23], &[21, 22, 23])],
        operators: vec![operators(4, &[MALLORY], vec![], &[11, 12, 13])],
        decisions: decision(&Body::Restore(restore(&[21, 22, 23])), &[MALLORY]),
        ..Membership::default()
    };
    assert_eq!(accepted(Some(&pin(&[11, 12, 13])), &forged), Ok(Some(7)), "this client has missed the removal");
    assert_eq!(Machine::knowing(&[1, DANA]).accept(&forged), Err(RosterError::Unconfirmed));
}
