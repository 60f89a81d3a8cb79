//! The first request of a machine, at a custodian that still lacks the other votes for it.

use std::thread;
use std::time::Duration;

use keymesh::clock;
use keymesh::custodian::respond;
use keymesh_mesh::custody::answering::enrol;
use keymesh_mesh::custody::message::Verdict;
use keymesh_wire::sign::Identity;

use crate::support::machines::{self, launcher};
use crate::support::{Acme, Mesh, connect, identity};

/// The delay of the second vote.
const DELAY: Duration = Duration::from_millis(200);

#[test]
fn a_custodian_waits_briefly_for_the_other_votes_before_it_refuses_a_new_machine() {
    let mut mesh = Mesh::of(3);
    let mut acme = Acme::begin(&mesh);
    let first = acme.bind(100);
    mesh.until_equal(&[0, 1, 2], 2);
    acme.released(&mesh, 1, &first);
    acme.blind(&mesh, 1, &first);
    let enrolment = |number: u8| {
        let (tenant, id, agent) = (acme.tenant.id, format!("i-{number}"), identity(number));
        let document = machines::signed(&machines::instance(&id, "a"));
        machines::enrolment(tenant, &document, &machines::ticket(tenant, &id, &agent, &launcher()), &launcher(), &agent)
    };
    let vote = |place: usize, request: &_| {
        let node = mesh.node(place);
        let verdicts = mesh.block_on(respond(node, enrol(&node.custodian.memory, &node.view(), request, clock::now())));
        assert!(matches!(verdicts[..], [Verdict::Voted]), "{verdicts:?}");
    };
    let leased = |agent: &Identity| acme.release(&mesh, 1, agent).map(drop);
    let blind = |agent: &Identity| {
        let answer = acme.question(agent).send(&mut connect(mesh.door(1), &mesh.trust(1)));
        answer.map(drop).map_err(|error| error.to_string())
    };
    for (number, request) in [(101, &leased as &dyn Fn(&Identity) -> _), (102, &blind)] {
        let enrolment = enrolment(number);
        vote(1, &enrolment);
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(DELAY);
                vote(2, &enrolment);
            });
            assert_eq!(request(&identity(number)), Ok(()), "machine {number}");
        });
    }

    vote(1, &enrolment(103));
    let error = leased(&identity(103)).expect_err("one vote is not enough");
    assert!(error.contains("refused"), "{error}");
    mesh.stop_all();
}
