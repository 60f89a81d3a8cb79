//! Tests that hashes and RSA leave no copy of a secret on the stack (I10). A thread may never use that part of its stack
//! again, so the copy would stay.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::hint::black_box;
use std::os::unix::fs::FileExt as _;

use aws_lc_rs::rsa::KeySize;
use keymesh_wire::gateway::client_identity;
use keymesh_wire::ids::{KeyringId, TenantId};
use keymesh_wire::secret::{Secret32, SecretBytes, wipe_deep_stack_after};
use keymesh_wire::sign::Identity;

use super::{derive, mac};
use crate::kmip::attributes::Attributes;
use crate::kmip::enums::ObjectType;
use crate::kmip::objects::Record;
use crate::kmip::rsa;

const DEPTH: usize = 64 * 1024;

/// Runs `work` so deep in the stack that the search does not overwrite what it leaves. Returns the address of its frame.
#[inline(never)]
fn run_deep(work: &dyn Fn()) -> usize {
    let padding = [0_u8; DEPTH];
    let address = black_box(&padding).as_ptr().addr();
    work();
    black_box(&padding);
    address
}

/// Returns true if `work` leaves a part of a new secret on the stack.
fn leaves_a_trace(work: impl Fn(&SecretBytes)) -> bool {
    let secret = SecretBytes::copy_of(Secret32::random(&mut keymesh_client::system::randomness()).expose_secret());
    has_a_part_of(&stack_after(&|| work(&secret)), secret.expose_secret())
}

/// Returns the part of the stack that `work` used.
fn stack_after(work: &dyn Fn()) -> Vec<u8> {
    let top = run_deep(work);
    let mut stack = vec![0; DEPTH];
    let memory = File::open("/proc/self/mem").expect("this process's memory");
    memory.read_exact_at(&mut stack, (top - DEPTH) as u64).expect("the stack");
    stack
}

/// Returns true if `stack` contains 16 bytes of the secret. Arithmetic keeps large numbers in reverse order.
fn has_a_part_of(stack: &[u8], secret: &[u8]) -> bool {
    let reversed: Vec<u8> = secret.iter().rev().copied().collect();
    let parts: BTreeSet<&[u8]> = secret.windows(16).chain(reversed.windows(16)).collect();
    stack.windows(16).any(|bytes| parts.contains(bytes))
}

#[test]
fn the_search_finds_a_copy() {
    assert!(leaves_a_trace(|secret| {
        let mut copy = [0; 1024];
        copy[..32].copy_from_slice(secret.expose_secret());
        black_box(&copy);
    }));
}

#[test]
fn the_digest_of_a_key_leaves_none() {
    assert!(!leaves_a_trace(|key| Record::new(ObjectType::SymmetricKey, Attributes::default()).set_digest(key)));
}

#[test]
fn a_mac_leaves_none() {
    assert!(!leaves_a_trace(|key| mac(key.expose_secret(), &[b"data"], &mut [0; 32])));
    assert!(!leaves_a_trace(|data| mac(b"key", &[data.expose_secret()], &mut [0; 32])));
}

#[test]
fn a_derivation_leaves_none() {
    assert!(!leaves_a_trace(|secret| derive(b"salt", secret.expose_secret(), &[b"use"], &mut [0; 64])));
}

#[test]
fn a_derivation_from_an_identity_leaves_none() {
    assert!(!leaves_a_trace(|seed| {
        let seed = Secret32::from_secret_bytes(seed).expect("32 bytes");
        wipe_deep_stack_after(|| Box::new(Identity::from_seed(seed))).derive(b"use");
    }));
}

#[test]
fn the_login_of_a_client_leaves_none() {
    let (tenant, keyring) = (TenantId::from_bytes(Default::default()), KeyringId::from_bytes(Default::default()));
    assert!(!leaves_a_trace(|secret| drop(client_identity(secret.expose_secret(), &tenant, &keyring, "ci"))));
}

#[test]
fn an_rsa_key_leaves_none() {
    for size in [KeySize::Rsa2048, KeySize::Rsa3072, KeySize::Rsa4096] {
        let pair = OnceCell::new();
        let generated = stack_after(&|| _ = pair.set(rsa::generate(size).expect("a key pair")));
        let pair = pair.get().expect("a key pair");
        // The private key starts with the public one.
        let secret = &pair.private.expose_secret()[pair.public.len() + 16..];
        assert!(!has_a_part_of(&generated, secret), "generating {size:?}");
        let parsed = stack_after(&|| drop(rsa::public_half(&pair.private).expect("a private key")));
        assert!(!has_a_part_of(&parsed, secret), "parsing {size:?}");
    }
}
