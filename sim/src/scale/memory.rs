//! Measures the memory of a real node in a mesh of a given size.
//!
//! It builds a few complete replicas ([`keymesh_mesh::replica`]) and keeps them. Each has the mesh document with an
//! admission of every node and a tenant's document with many revocations, is connected to all other nodes, and has
//! received their digests. The result is the growth of the process (resident pages from `/proc`), so this figure varies
//! slightly between runs, and it is missing on systems without `/proc`. It does not include memory outside the core,
//! such as connections and the database's cache.

use std::fs;
use std::sync::Arc;

use keymesh_mesh::replica::Rises;
use keymesh_mesh::replica::{Channel, Effect, Input, Replica, ReplicaConfig, Step, Stored, TenantCreators};
use keymesh_wire::body::{Body, MeshGenesis, NodeCard, Placement, Revocation, Subject, TenantGenesis};
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::limits;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng, SeedableRng};

use crate::node::EPOCH;
use crate::people::{Signer, nonce};

/// Number of complete replicas to build; the result is their average.
const SAMPLE: usize = 10;
/// Size of a memory page in bytes.
const PAGE: u64 = 4096;

/// Replicas that stay alive, so that later ones do not reuse their memory.
#[derive(Debug, Default)]
pub(crate) struct Kept(Vec<Replica>);

fn resident() -> Option<u64> {
    let pages = fs::read_to_string("/proc/self/statm").ok()?;
    Some(pages.split_whitespace().nth(1)?.parse::<u64>().ok()? * PAGE)
}

fn card(identity: &Identity, number: usize) -> NodeCard {
    let host = format!("10.0.{}.{}", number / 250, number % 250 + 1);
    NodeCard {
        node: identity.principal(),
        sealing: *identity.sealing().public().as_bytes(),
        name: format!("n{number}"),
        zone: format!("aws/z{}", number % 6),
        provider: "aws".into(),
        mesh: vec![format!("{host}:7400")],
        door: vec![format!("{host}:7401")],
    }
}

fn placement(card: &NodeCard) -> Placement {
    let NodeCard { node, sealing, zone, provider, .. } = card.clone();
    Placement { node, sealing, zone, provider, lessee: true, own: false }
}

/// Creates the statements of a mesh whose nodes have these cards, and of a tenant on as many of them as possible.
fn statements(cards: &[NodeCard], history: usize, rng: &mut ChaCha20Rng) -> (MeshId, Vec<CheckedStatement>) {
    let (founder, admin) = (Signer::new("fay", rng), Signer::new("ann", rng));
    let founders = vec![founder.person()];
    let genesis = Body::MeshGenesis(MeshGenesis { name: "mesh".into(), founders, endorsements: 1, salt: nonce(rng) });
    let mut all = vec![founder.sign(None, Vec::new(), 0, &genesis)];
    let mesh = MeshId::from(all[0].id());
    let mut last = all[0].id();
    for card in cards {
        all.push(founder.sign(Some(mesh.into()), vec![last], 0, &Body::AdmitNode(card.clone())));
        last = all[all.len() - 1].id();
    }
    let tenant = admin.sign(
        None,
        Vec::new(),
        0,
        &Body::TenantGenesis(TenantGenesis {
            mesh,
            name: "acme".into(),
            admins: vec![admin.person()],
            endorsements: 1,
            nodes: cards.iter().take(limits::TENANT_NODES).map(placement).collect(),
            salt: nonce(rng),
        }),
    );
    let document = tenant.document();
    last = tenant.id();
    all.push(tenant);
    for _ in 0..history {
        let mut agent = [0; 32];
        rng.fill_bytes(&mut agent);
        let subject = Subject::Agent(NodeId::from_bytes(agent));
        let revocation = Body::Revoke(Revocation { subject, reason: "the key was found".into() });
        all.push(admin.sign(Some(document), vec![last], 0, &revocation));
        last = all[all.len() - 1].id();
    }
    (mesh, all)
}

/// Returns the first frame with digests that a step sends.
fn digests(step: Step) -> Option<Vec<u8>> {
    let written: Result<_, std::convert::Infallible> = step.batch.persist(|_| Ok(()));
    let Ok(durable) = written;
    step.effects.release(&durable).into_iter().find_map(|effect| match effect {
        Effect::Send { channel: Channel::Spread, frame, .. } => Some(frame),
        _ => None,
    })
}

/// Returns the bytes of memory for each node in a mesh of `nodes`.
///
/// # Panics
/// Panics if a replica cannot be built, which is a bug in this file.
pub fn measure(seed: u64, nodes: usize, history: usize, kept: &mut Kept) -> Option<u64> {
    let mut rng = ChaCha20Rng::seed_from_u64(seed);
    let identities: Vec<Arc<Identity>> =
        (0..nodes).map(|_| Arc::new(Identity::from_seed(Secret32::random(&mut rng)))).collect();
    let cards: Vec<NodeCard> = identities.iter().enumerate().map(|(number, of)| card(of, number)).collect();
    let (mesh, statements) = statements(&cards, history, &mut rng);
    let now = Now { wall: WallTime(EPOCH), boot: BootTime(1000) };
    let before = resident()?;
    let sample = nodes.min(SAMPLE);
    for identity in &identities[..sample] {
        let config = ReplicaConfig {
            identity: identity.clone(),
            mesh,
            clock_tolerance: Millis::seconds(2),
            refresh_after: None,
            rises: Rises::Never,
            tenant_keys: None,
            tenant_creators: TenantCreators::Anyone,
        };
        let envelopes = statements.iter().map(|statement| statement.bytes().to_vec()).collect();
        let stored = Stored { statements: envelopes, ..Stored::default() };
        let (mut replica, _) = Replica::restore(config, stored, now, &mut rng).expect("what was stored is whole");
        let peers = || cards.iter().map(|card| card.node).filter(|peer| *peer != identity.principal());
        for peer in peers() {
            replica.step(now, &mut rng, Input::PeerUp(peer));
        }
        // These peers send no greeting, for which the replica waits at first.
        let mut times =
            (0..60).map(Millis::seconds).map(|pause| Now { wall: now.wall.plus(pause), boot: now.boot.plus(pause) });
        let sent = times.find_map(|now| Some((now, digests(replica.step(now, &mut rng, Input::Tick))?)));
        let (now, frame) = sent.expect("new peers get digests");
        for from in peers() {
            replica.step(now, &mut rng, Input::Spread { from, frame: frame.clone() });
        }
        kept.0.push(replica);
    }
    Some(resident()?.saturating_sub(before) / sample as u64)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn replicas_exchange_digests_and_are_kept() {
        let mut kept = Kept::default();
        assert!(measure(1, 3, 5, &mut kept).is_some());
        assert_eq!(kept.0.len(), 3);
    }
}
