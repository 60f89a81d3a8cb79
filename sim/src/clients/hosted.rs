//! A story of a hosted tenant, whose root needs a committee of the provider and one of the customer. All nodes of the provider
//! drop the same element from their answers, for each list in turn.
//!
//! The provider can stop every operation. But a key that an admin reports as stored has to open with both committees, so it was not
//! sealed to the provider alone (I11, I12).

use keymesh_mesh::replica::Rises;

use super::operations::Operation;
use super::{Circumstances, KEYRINGS, Lie, NODES, Story};
use crate::fixture::Fixture;
use crate::panics;
use crate::run::Report;
use crate::world::{Plan, World};

const PROVIDER: [usize; 3] = [0, 1, 2];
const CUSTOMER: [usize; 2] = [3, 4];

/// Runs the story of a seed, which also chooses the place of the dropped elements. Returns an error if the story panics.
pub fn run(seed: u64) -> Result<Report, String> {
    panics::catch(|| {
        let _remembered = keymesh_wire::sign::signature_cache::scope();
        let mut story = Story::begin_with(seed, hosted_tenant(seed));
        {
            let liar = &mut story.host.lock().liar;
            (liar.node, liar.allies) = (PROVIDER[0], PROVIDER[1..].to_vec());
        }
        for list in 0.. {
            story.host.lock().liar.gaps.choose(list, seed as usize);
            let operation = Operation::CreateKey { keyring: KEYRINGS[1], name: format!("key-{list}") };
            story.attempt(&operation, Circumstances { lie: Some(Lie::Gap), ..Circumstances::CALM });
            if list + 1 >= story.host.lock().liar.gaps.lists() {
                break;
            }
        }
        story.finish()
    })
}

fn hosted_tenant(seed: u64) -> Fixture {
    let mut world = World::new(seed, Plan::calm(NODES));
    world.rises = Rises::Alone;
    let mut fixture = Fixture::found(world);
    let root = fixture.propose_committees(&[(&PROVIDER, 2, 0), (&CUSTOMER, 2, 0)]);
    fixture.await_root(root);
    fixture.set_up();
    fixture.await_level_3();
    fixture
}
