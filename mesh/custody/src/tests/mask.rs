//! Masks: who opens them, false values, changes of the committee, and backups.

use sha2::{Digest, Sha256};

use super::*;
use crate::hardware::StoredCapsule;
use crate::mask::plan::{self, Known, Sets};
use crate::mask::{Author, Envelope, Layers, Secret, SetValues, backup, open_version, public_key, set_secret};
use crate::{Ristretto, combine, open_partial};

const PAYLOAD: &[u8] = b"the key of a disk";

/// A committee of 3 of 5 with its set secrets, and an author's envelope for them.
struct Custodians {
    dealt: Dealt<Ristretto>,
    known: Known<u8>,
    secrets: Vec<Secret>,
    author: Author,
}

impl Custodians {
    fn new() -> Self {
        let rng = &mut rng(44);
        let known = first(3, 5);
        let secrets: Vec<Secret> = plan::each(plan::union(known.values())).map(|_| set_secret(rng)).collect();
        let keys: Vec<Vec<u8>> = secrets.iter().filter_map(|secret| public_key(secret)).collect();
        let author = Author::new(&[7; 32], &keys.iter().map(Vec::as_slice).collect::<Vec<_>>(), rng).expect("keys");
        Self { dealt: Dealt::new(3, 5, rng), known, secrets, author }
    }

    fn seal(&self, label: &[u8]) -> (StoredCapsule, Layers) {
        let publics = std::slice::from_ref(&self.dealt.public);
        let stored = self.author.seal(label, publics, &[], PAYLOAD, &mut rng(1)).expect("sealed");
        let layers = stored.verify_layers(&[b"other".to_vec(), label.to_vec()], Some(self.author.hash()), publics, &[]);
        (stored, layers.expect("its label"))
    }

    /// Returns what an attacker who knows the root finds in a capsule.
    fn inner(&self, layers: &Layers) -> Vec<u8> {
        let partial = |share| open_partial(share, &layers.capsule, b"", &mut rng(2)).expect("a share");
        let partials: Vec<_> = self.dealt.shares.iter().map(partial).collect();
        let offers: Vec<_> = partials.iter().map(|partial| BoundPartial { partial, binding: b"" }).collect();
        combine(&layers.capsule, std::slice::from_ref(&self.dealt.public), &offers).expect("all").payload.to_vec()
    }

    /// Returns the values of each member, with false ones for the sets in `altered`.
    fn values(&self, layers: &Layers, altered: [Sets; 5]) -> Vec<SetValues> {
        let envelope = Envelope::from_bytes(self.author.envelope()).expect("an envelope");
        let of = |(sets, altered): (&Sets, Sets)| {
            SetValues::collect(*sets, |set| {
                let mut value = layers.mask?.value(&*envelope.open(set, &self.secrets[usize::from(set)])?);
                value[0] ^= u8::from(altered >> set & 1 == 1);
                Some(value)
            })
        };
        self.known.values().zip(altered).filter_map(of).collect()
    }
}

fn first(threshold: usize, members: u8) -> Known<u8> {
    plan::assign(&[(&Vec::from_iter(0..members)[..], threshold)]).remove(0)
}

fn needed(known: &Known<u8>) -> usize {
    plan::custodians_needed(known.values().copied())
}

/// Returns all selections of `size` items.
fn selections<T>(items: &[T], size: usize) -> impl Iterator<Item = Vec<&T>> {
    let chosen = (0..1u64 << items.len()).filter(move |bits| bits.count_ones() as usize == size);
    chosen.map(|bits| plan::each(bits).map(|place| &items[usize::from(place)]).collect())
}

#[test]
fn the_root_opens_a_masked_capsule_only_with_the_values_of_q_custodians() {
    let custodians = Custodians::new();
    let (_, layers) = custodians.seal(b"label");
    let (inner, values) = (custodians.inner(&layers), custodians.values(&layers, [0; 5]));
    assert_eq!(inner.len(), PAYLOAD.len() + 49);
    assert!(!inner.windows(PAYLOAD.len()).any(|bytes| bytes == PAYLOAD));
    let mask = layers.mask.expect("a mask");
    assert!(selections(&values, 2).all(|two| mask.unmask(&inner, &two).is_none()));
    for three in selections(&values, 3) {
        let opened = mask.unmask(&inner, &three).expect("all sets");
        assert_eq!((opened.payload.as_slice(), opened.differing.len()), (PAYLOAD, 0));
    }
    for length in 0..inner.len() {
        assert!(mask.unmask(&inner[..length], &Vec::from_iter(&values)).is_none(), "{length} bytes");
    }
}

#[test]
fn values_and_capsules_are_for_one_label_and_one_envelope() {
    let custodians = Custodians::new();
    let ((stored, one), (_, other)) = (custodians.seal(b"one"), custodians.seal(b"two"));
    let values = custodians.values(&other, [0; 5]);
    assert!(one.mask.expect("a mask").unmask(&custodians.inner(&one), &Vec::from_iter(&values)).is_none());
    let publics = std::slice::from_ref(&custodians.dealt.public);
    for envelope in [None, Some(&[0; 32])] {
        assert!(stored.verify_layers(&[b"one".to_vec()], envelope, publics, &[]).is_err());
    }
}

#[test]
fn false_values_are_found_even_if_they_would_cancel_out() {
    let custodians = Custodians::new();
    let (_, layers) = custodians.seal(b"label");
    let inner = custodians.inner(&layers);
    for (altered, expected) in [([Sets::MAX, 0, 0, 0, 0], vec![0]), ([Sets::MAX, Sets::MAX, 0, 0, 0], vec![0, 1])] {
        let values = custodians.values(&layers, altered);
        let opened = layers.mask.expect("a mask").unmask(&inner, &Vec::from_iter(&values)).expect("three are right");
        assert_eq!((opened.payload.as_slice(), opened.differing), (PAYLOAD, expected));
    }
}

#[test]
fn values_survive_their_encoding_and_truncated_ones_are_refused() {
    let values = SetValues::collect(0b101, |set| Some([set; 32].into())).expect("all");
    let bytes = values.expose_before(b"rest");
    let (read, rest) = SetValues::split(&bytes).expect("complete");
    assert_eq!((Vec::from_iter(read.iter()), rest), (vec![(0, &[0; 32]), (2, &[2; 32])], &b"rest"[..]));
    assert!((0..8 + 64).all(|length| SetValues::split(&bytes[..length]).is_none()));
    assert!(SetValues::split(&[0xff; 4096]).is_none(), "more sets than a root has");
}

#[test]
fn q_is_the_threshold_up_to_4_of_7() {
    for (threshold, members, q, sets) in [(2, 3, 2, 3), (3, 5, 3, 10), (4, 7, 4, 35), (5, 9, 3, 36), (32, 63, 1, 1)] {
        let known = first(threshold, members);
        assert_eq!((needed(&known), plan::union(known.values()).count_ones()), (q, sets), "{threshold} of {members}");
        let dealers = plan::spread(&known);
        assert_eq!(dealers.values().map(|sets| sets.count_ones()).sum::<u32>(), sets);
        assert!(dealers.iter().all(|(member, sets)| sets & !known[member] == 0));
    }
    let seven = Vec::from_iter(0..7u8);
    let both = plan::assign(&[(&seven[..], 4), (&seven[..3], 2)]);
    assert_eq!(both.iter().map(needed).collect::<Vec<_>>(), [3, 2], "two committees share the limit");
    assert_eq!(plan::union(both[0].values()) & plan::union(both[1].values()), 0);
}

#[test]
fn changes_keep_as_much_protection_as_the_old_secrets_allow() {
    let after = |threshold, members: u8, steps: &[(usize, &[u8])]| {
        let (mut known, mut old) = (first(threshold, members), Vec::from_iter(0..members));
        for (threshold, new) in steps {
            plan::hand_over(&mut known, &old, new, *threshold);
            old = new.to_vec();
        }
        needed(&known)
    };
    assert_eq!(after(3, 5, &[(3, &[0, 1, 2, 3, 9])]), 3, "a successor and its predecessor count once");
    assert_eq!(after(3, 5, &[(3, &[5, 6, 7, 8, 9]), (3, &[4, 3, 2, 1, 0])]), 3, "all return in another order");
    assert_eq!(after(3, 5, &[(3, &[0, 1, 2, 3]), (3, &[0, 1, 2, 3, 9])]), 3, "a successor comes later");
    assert_eq!(after(3, 5, &[(2, &[0, 1, 2])]), 2);
    assert_eq!(after(3, 5, &[(3, &[0, 1, 2, 3, 4, 5])]), 2);
    assert_eq!(after(2, 3, &[(3, &[0, 1, 2, 3, 4])]), 2);
    assert_eq!(after(2, 3, &[(2, &[0, 1, 2, 3])]), 1, "any two of four must open old keys");
    assert_eq!(after(3, 5, &[(3, &[9, 1, 2, 3, 4]), (3, &[9, 0, 2, 3, 4])]), 2, "one returns to another place");
}

proptest! {
    #[test]
    fn after_any_changes_any_threshold_of_members_has_all_secrets(seed: u64, (t, n) in sizes()) {
        let rng = &mut rng(seed);
        let (mut known, mut old) = (first(t.into(), n), Vec::from_iter(0..n));
        let all = plan::union(known.values());
        for _ in 0..4 {
            let new = any_t(2 + (rng.next_u32() % 7) as u8, 12, rng);
            let threshold = 2 + rng.next_u32() as usize % (new.len() - 1);
            let before = known.clone();
            plan::hand_over(&mut known, &old, &new, threshold);
            prop_assert!(before.iter().all(|(member, sets)| sets & !known[member] == 0));
            for members in selections(&new, threshold) {
                prop_assert_eq!(plan::union(members.into_iter().map(|member| &known[member])), all);
            }
            let mut again = known.clone();
            plan::hand_over(&mut again, &new, &new, threshold);
            prop_assert_eq!(&again, &known);
            old = new;
        }
    }
}

#[test]
fn a_threshold_of_holders_restores_a_secret_and_fewer_do_not() {
    let rng = &mut rng(3);
    let (secret, seeds) = (set_secret(rng), [(); 4].map(|()| set_secret(rng)));
    let keys = seeds.each_ref().map(|seed| public_key(seed).expect("a scalar"));
    let create = |context| backup::create(&secret, context, 3, &keys.each_ref().map(Vec::as_slice)).expect("valid");
    let made = create(b"set 1");
    assert!(made == create(b"set 1") && made != create(b"set 2"));
    let open = |(holder, seed): (u8, &Secret)| (holder, *backup::open(seed, b"set 1", holder, &made).expect("its own"));
    let shares: Vec<(u8, [u8; 32])> = (1..).zip(&seeds).map(open).collect();
    for size in 1..=4 {
        for chosen in selections(&shares, size) {
            let chosen: Vec<_> = chosen.into_iter().map(|(holder, share)| (*holder, share)).collect();
            assert_eq!(backup::combine(&chosen).as_deref() == Some(&*secret), size >= 3);
        }
    }
    for (context, holder) in [(b"set 2", 1), (b"set 1", 2), (b"set 1", 0), (b"set 1", 5)] {
        assert!(backup::open(&seeds[0], context, holder, &made).is_none());
    }
    assert!(public_key(&[0xff; 32]).is_none(), "holders could have no shares of it");
}

#[test]
fn a_leased_version_opens_only_for_its_label_and_envelope() {
    let seed = set_secret(&mut rng(4));
    let author = Author::new(&[1; 32], &[&public_key(&seed).expect("a key")], &mut rng(5)).expect("an envelope");
    let sealed = author.seal_version(b"label", PAYLOAD);
    let secret = Envelope::from_bytes(author.envelope()).and_then(|envelope| envelope.open(0, &seed)).expect("one set");
    assert_eq!(open_version(&secret, b"label", author.hash(), &sealed).expect("its own").as_slice(), PAYLOAD);
    assert_eq!(sealed.len(), PAYLOAD.len() + 28);
    assert!(open_version(&secret, b"other", author.hash(), &sealed).is_none());
    assert!(open_version(&secret, b"label", &[0; 32], &sealed).is_none());
    assert!(Envelope::from_bytes(&author.envelope()[..1152]).is_none() && Envelope::from_bytes(&[]).is_none());
}

/// Stored keys depend on these bytes, and on who has which set. A change of a digest is a change of the format.
#[test]
fn the_formats_never_change() {
    let custodians = Custodians::new();
    let (_, layers) = custodians.seal(b"label");
    let key = public_key(&custodians.secrets[1]).expect("a key");
    let mut known = first(4, 7);
    plan::hand_over(&mut known, &[0, 1, 2, 3, 4, 5, 6], &[8, 1, 2, 9, 7, 10], 3);
    let parts = [
        custodians.inner(&layers),
        custodians.author.seal_version(b"label", PAYLOAD),
        backup::create(&custodians.secrets[0], b"context", 2, &[&key, &key]).expect("valid"),
        format!("{:?} {known:?}", plan::spread(&custodians.known)).into_bytes(),
    ];
    let digests = parts.map(|bytes| data_encoding::HEXLOWER.encode(&Sha256::digest(bytes)[..8]));
    assert_eq!(digests, ["472f29984d066373", "19d3742ed4a6a98d", "cb83479baaac0db1", "8b2f48fb55b8b434"]);
}
