//! Tests of the exception to I1: providers that the admins accepted by name.

use keymesh_wire::body::*;
use keymesh_wire::ids::RootId;
use keymesh_wire::suite::Level;

use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;
use super::levels::agree_on_level;

const MAJORITY: [&str; 2] = ["ann", "bob"];

/// Returns a tenant with three admins, in which one of them suffices for other guarded changes. The next block is the
/// fourth.
fn at_level_4() -> DocumentBuilder {
    let mut builder = with_first_block(1);
    builder.propose_and_endorse(&MAJORITY, &Body::AdoptLevel(Level(4)));
    agree_on_block(&mut builder, 2);
    agree_on_level(&mut builder, 3, Level(4));
    builder
}

fn accept(provider: &str) -> Body {
    Body::AcceptProvider(provider.to_owned())
}

/// Returns a committee that the provider of these two nodes opens alone.
fn both(nodes: [&str; 2]) -> CommitteeSpec {
    CommitteeSpec { members: nodes.map(who).to_vec(), threshold: 2, faults: 0 }
}

/// Returns true if this proposal would count after all statements so far.
fn is_valid(builder: &DocumentBuilder, body: &Body) -> bool {
    let proposal = signed(&identity("ann"), body, Some(builder.document()), builder.heads(), 9_000);
    let document = deliver(&[builder.statements(), std::slice::from_ref(&proposal)].concat());
    !document.is_invalid(&proposal.id())
}

fn root_at(nodes: [&str; 2]) -> Body {
    Body::ProposeRoot(RootSpec::from(vec![both(nodes)]))
}

fn reshare_to(root: RootId, nodes: [&str; 2]) -> Body {
    Body::ReshareRoot(Reshare { sharing: EpochRef { root, committee: 0, epoch: 1 }, spec: both(nodes), recovery: None })
}

#[test]
fn a_provider_may_open_alone_once_a_majority_has_accepted_it_in_a_block() {
    let mut builder = at_level_4();
    let root = now(&builder).live_root().expect("a root").id;
    let permits = |builder: &DocumentBuilder, nodes| {
        [is_valid(builder, &root_at(nodes)), is_valid(builder, &reshare_to(root, nodes))]
    };
    let (aws, gcp) = (["n1", "n2"], ["n3", "n4"]);
    let acceptance = builder.sign("ann", &accept("aws"));
    agree_on_block(&mut builder, 4);
    assert_eq!(permits(&builder, aws), [false; 2], "one of three admins");
    builder.endorse("bob", acceptance);
    assert_eq!(permits(&builder, aws), [false; 2], "not final");
    agree_on_block(&mut builder, 5);
    assert_eq!(now(&builder).accepted_providers, names(&["aws"]));
    assert_eq!(permits(&builder, aws), [true; 2]);
    assert_eq!(permits(&builder, gcp), [false; 2], "another provider");
}

#[test]
fn tenants_below_level_4_accept_no_provider() {
    let mut builder = with_first_block(1);
    agree_on_level(&mut builder, 2, Level(3));
    builder.propose_and_endorse(&MAJORITY, &accept("aws"));
    agree_on_block(&mut builder, 3);
    assert_eq!(now(&builder).accepted_providers, names(&[]));
    assert!(!is_valid(&builder, &root_at(["n1", "n2"])));
}

#[test]
fn nodes_cannot_accept_their_provider() {
    let mut builder = at_level_4();
    builder.propose_and_endorse(&NODES, &accept("aws"));
    agree_on_block(&mut builder, 4);
    assert_eq!(now(&builder).accepted_providers, names(&[]));
}
