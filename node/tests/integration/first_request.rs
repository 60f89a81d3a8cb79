//! The first request of a machine, at a custodian that still lacks the other votes for it.

use std::thread;
use std::time::Duration;

use keymesh::custodian::respond;
use keymesh_mesh::custody::answering::Next;
use keymesh_wire::body::{EnrolmentVote, InstanceFacts};
use keymesh_wire::ids::{BlobHash, Nonce};
use keymesh_wire::sign::Identity;

use crate::support::machines::{instance_name, launcher};
use crate::support::{Acme, Mesh, connect, identity};

/// The time by which the second vote is late.
const DELAY: Duration = Duration::from_millis(200);

#[test]
fn a_custodian_waits_briefly_for_the_other_votes_before_it_refuses_a_new_machine() {
    let mut mesh = Mesh::of(3);
    let mut acme = Acme::begin(&mesh);
    let first = acme.bind(100);
    acme.released(&mesh, 1, &first);
    acme.blind(&mesh, 1, &first);
    let facts = acme.tenant.read().claim_of(&first.principal()).expect("enrolled").facts.clone();
    let vote = |place: usize, number: u8| {
        let vote = EnrolmentVote {
            agent: identity(number).principal(),
            facts: InstanceFacts { instance: instance_name(&format!("i-{number}")), ..facts.clone() },
            evidence: BlobHash::from_bytes([number; 32]),
            ticket: Nonce::from_bytes([number; 16]),
            launcher: launcher().principal(),
        };
        mesh.block_on(respond(mesh.node(place), Next::Vote(acme.tenant.id, Box::new(vote))));
    };
    let leased = |agent: &Identity| acme.release(&mesh, 1, agent).map(drop);
    let blind = |agent: &Identity| {
        let answer = acme.question(agent).send(&mut connect(mesh.door(1), &mesh.trust(1)));
        answer.map(drop).map_err(|error| error.to_string())
    };
    for (number, request) in [(101, &leased as &dyn Fn(&Identity) -> _), (102, &blind)] {
        vote(1, number);
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(DELAY);
                vote(2, number);
            });
            assert_eq!(request(&identity(number)), Ok(()), "machine {number}");
        });
    }

    vote(1, 103);
    let error = leased(&identity(103)).expect_err("one vote is not enough");
    assert!(error.contains("refused"), "{error}");
    mesh.stop_all();
}
