//! How a node stores, replaces and erases the copies of volumes' headers.

use keymesh_wire::body::{BlockMessage, Body, KeyState, KeyStateChange};
use keymesh_wire::error::Code;
use keymesh_wire::header_copy::{HeaderChange, SealedHeader, SignedHeaderChange, StoreHeaderCopy, volume_identity};
use keymesh_wire::ids::{BlobHash, VersionId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, Now, WallTime};

use super::tests::{reply, rng};
use crate::custody::test_mesh::{NOW, TestMesh};
use crate::replica::{Input, Replica, ReplyTo, Step, Write};
use crate::state::tenant::DESTROY_DELAY;
use crate::state::tests::document_builder::who;

fn mesh() -> TestMesh {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(Level(4)));
    mesh.agree_on(2, BlockMessage::Raise { ballot: 0, level: Level(4) });
    mesh
}

/// Returns the request of a volume that stores `content` at `time`, or removes its copy.
fn request(mesh: &TestMesh, volume_key: &str, time: WallTime, content: Option<&str>) -> StoreHeaderCopy {
    let (key, identity) = (mesh.key, volume_identity(&mesh.key, volume_key.as_bytes()));
    let (volume, version) = (identity.principal(), VersionId::from_bytes([0; VersionId::LEN]));
    let seal = |text: &str| {
        SealedHeader::seal((&key, &version), b"key", &volume, &SecretBytes::copy_of(text.as_bytes()), &mut rng())
    };
    let sealed = content.map(seal);
    let change =
        HeaderChange { key, volume, agent: who("agent"), time, ciphertext: sealed.as_deref().map(BlobHash::of) };
    let signed = SignedHeaderChange::sign(change, &identity);
    StoreHeaderCopy { tenant: mesh.tenant_id(), signed, ciphertext: sealed.unwrap_or_default() }
}

fn erased(step: &Step) -> Vec<BlobHash> {
    let erased = step.batch.writes.iter().filter_map(|write| match write {
        Write::EraseBlob { hash, .. } => Some(*hash),
        _ => None,
    });
    erased.collect()
}

/// Sends a request. Returns the number of new statements and the erased ciphertexts.
fn send(node: &mut Replica, asked: &StoreHeaderCopy) -> Result<(usize, Vec<BlobHash>), Code> {
    let step = node.step(NOW, &mut rng(), Input::CopyHeader { asked: Box::new(asked.clone()), reply: ReplyTo(1) });
    let erased = erased(&step);
    reply(step).map(|submitted| (submitted.statements.len(), erased)).map_err(|error| error.code)
}

#[test]
fn a_node_erases_a_copy_as_soon_as_it_is_replaced_or_removed() {
    let mesh = mesh();
    let mut node = mesh.node("n2");
    let at = |time, content| request(&mesh, "volume", WallTime(time), content);
    let (first, second, removal) = (at(1, Some("first")), at(2, Some("second")), at(3, None));
    let hash = |asked: &StoreHeaderCopy| BlobHash::of(&asked.ciphertext);
    assert_eq!(send(&mut node, &first), Ok((1, Vec::new())));
    assert_eq!(send(&mut node, &first), Ok((0, Vec::new())), "a repeated request changes nothing");
    assert!(node.blob(&mesh.tenant.document(), &hash(&first)).is_some());
    assert_eq!(send(&mut node, &second), Ok((1, vec![hash(&first)])));
    assert_eq!(send(&mut node, &first), Err(Code::Stale));
    assert_eq!(send(&mut node, &removal), Ok((1, vec![hash(&second)])));
}

#[test]
fn invalid_changes_are_refused() {
    let mesh = mesh();
    let mut node = mesh.node("n2");
    let (good, other) = (request(&mesh, "volume", NOW.wall, Some("copy")), request(&mesh, "other", NOW.wall, None));
    let mut forged = other.clone();
    forged.signed.change.volume = good.signed.change.volume;
    assert_eq!(send(&mut node, &forged), Err(Code::Malformed));
    assert_eq!(send(&mut node, &StoreHeaderCopy { ciphertext: b"other".to_vec(), ..good }), Err(Code::Malformed));
    assert_eq!(send(&mut node, &request(&mesh, "volume", NOW.wall, Some(&"x".repeat(3000)))), Err(Code::TooLarge));
    assert_eq!(send(&mut node, &request(&mesh, "volume", WallTime(u64::MAX), None)), Err(Code::ClockDifference));

    let mut older = TestMesh::new();
    older.agree_on_block(1);
    assert_eq!(send(&mut older.node("n2"), &request(&older, "volume", NOW.wall, None)), Err(Code::UpgradeRequired));
}

#[test]
fn an_agent_cannot_fill_a_document() {
    let mesh = mesh();
    let mut node = mesh.node("n2");
    let refused = (1..=300)
        .find_map(|time| Some((time, send(&mut node, &request(&mesh, "volume", WallTime(time), None)).err()?)));
    assert_eq!(refused, Some((257, Code::Throttled)));
}

#[test]
fn a_destroyed_key_loses_its_copies_after_the_delay_and_no_ciphertext_before() {
    let mut mesh = mesh();
    let stored = request(&mesh, "volume", WallTime(1), Some("copy"));
    let copy = BlobHash::of(&stored.ciphertext);
    mesh.tenant.sign("n1", &Body::CopyHeader(stored.signed));
    mesh.blobs.push((copy, stored.ciphertext));
    // A dishonest node names the key's own ciphertext as the copy of an invented volume, and removes that.
    let of_key =
        mesh.node("n2").view().tenant(&mesh.tenant_id()).expect("held").tenant().keys[&mesh.key].ciphertexts().next();
    let invented = volume_identity(&mesh.key, b"invented");
    for (time, ciphertext) in [(1, of_key), (2, None)] {
        let (key, volume, agent, time) = (mesh.key, invented.principal(), who("agent"), WallTime(time));
        let change = HeaderChange { key, volume, agent, time, ciphertext };
        mesh.tenant.sign("n3", &Body::CopyHeader(SignedHeaderChange::sign(change, &invented)));
    }
    let destroy = KeyStateChange { key: mesh.key, keyring: mesh.keyring, state: KeyState::Destroyed, is_unused: false };
    mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::SetKeyState(destroy));
    mesh.agree_on_block(3);

    let (mut node, step) = mesh.start("n2");
    assert_eq!(erased(&step), [], "the destruction can still be cancelled");
    let delay = Millis(2 * DESTROY_DELAY.0);
    let later = Now { wall: NOW.wall.plus(delay), boot: NOW.boot.plus(delay) };
    let erased = erased(&node.step(later, &mut rng(), Input::Tick));
    assert!(erased.contains(&copy) && erased.contains(&of_key.expect("a ciphertext")), "{erased:?}");
}
