//! Tests of the replacement of a root that may be compromised: what protects existing keys meanwhile, and when the old root
//! can end.

use keymesh_wire::body::*;
use keymesh_wire::ids::*;
use keymesh_wire::suite::Level;
use keymesh_wire::time::Millis;

use super::approvals::{raise_level, raise_level_to};
use super::blocks::{agree_on_block, document, now};
use super::document_builder::*;
use super::rosters::agree;
use crate::state::TenantState;
use crate::state::tenant::{DESTROY_DELAY, DealtSharing, RecoverySet, RootState, RootUsage};

/// The custodians of the new root.
const OTHERS: [&str; 3] = ["n4", "n5", "n6"];

/// A tenant at level 3 with two live roots, and a keyring of each class under the first one.
struct Tenant {
    builder: DocumentBuilder,
    /// The number of the last block.
    block: u32,
    old: RootId,
    new: RootId,
    /// The generation of the leased keyring, which n1 and n2 have opened.
    first: GenerationRef,
    leased: KeyId,
    quorum: KeyId,
}

fn generation(capsule: &str) -> Generation {
    Generation { number: 1, public: [7; 32], capsule: blob(capsule), hybrid: None }
}

impl Tenant {
    fn new() -> Self {
        Self::with(Vec::new())
    }

    /// Like [`Tenant::new`], where the second root has hardware terms.
    fn with(hardware: Vec<HardwareTerm>) -> Self {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
        let elsewhere = Placement { zone: "ovh/z".into(), provider: "ovh".into(), ..placement("n6") };
        builder.sign("ann", &Body::PlaceNode(elsewhere));
        let old = builder.root(&["ann", "bob"], 3, 1);
        let namespace = builder.namespace("ann", None, "dev");
        let class = CustodyClass::Leased { generation: generation("original"), lease: Millis::seconds(60) };
        for (name, class) in [("disks", class), ("vault", CustodyClass::Quorum)] {
            let new = NewKeyring { nonce: nonce(name), namespace, name: name.into(), root: old, class };
            builder.sign("ann", &Body::CreateKeyring(new));
        }
        let [disks, vault] = ["disks", "vault"].map(|name| keyring_id(&builder.document(), &who("ann"), &nonce(name)));
        let first = GenerationRef { keyring: disks, number: 1, opened: None };
        for lessee in ["n1", "n2"] {
            builder.sign(lessee, &Body::AttestGeneration(first));
        }
        let [leased, quorum] = [(disks, "web", 1), (vault, "seal", 0)].map(|(keyring, name, generation)| {
            let version = WrappedVersion { generation, ..version(name) };
            builder.sign(
                "ann",
                &Body::CreateKey(NewKey { nonce: nonce(name), keyring, name: name.into(), version, owner: None }),
            );
            key_id(&builder.document(), &who("ann"), &nonce(name))
        });
        agree_on_block(&mut builder, 1);
        raise_level(&mut builder, 2);
        let committee = CommitteeSpec { members: OTHERS.map(who).to_vec(), threshold: 2, faults: 0 };
        let spec = RootSpec { committees: vec![committee], hardware };
        let new: RootId = builder.propose_and_endorse(&["ann", "bob"], &Body::ProposeRoot(spec)).0.into();
        agree_on_block(&mut builder, 3);
        for node in OTHERS {
            builder.sign(node, &attest_root(new, "other"));
        }
        Self { builder, block: 3, old, new, first, leased, quorum }
    }

    /// Lets two admins agree on a decision, and the custodians confirm it.
    fn decide(&mut self, body: &Body) -> StatementId {
        let (id, _) = self.builder.propose_and_endorse(&["ann", "bob"], body);
        self.block += 1;
        agree_on_block(&mut self.builder, self.block);
        id
    }

    fn replace(&mut self) {
        self.decide(&Body::ReplaceRoot(RootReplacement { root: self.old, by: self.new }));
    }

    /// Lets a lessee copy the generation to the new root.
    fn copy(&mut self, lessee: &str) -> GenerationRef {
        let copy = NewGeneration {
            keyring: self.first.keyring,
            generation: generation(&format!("copy of {lessee}")),
            root: Some(self.new),
        };
        let opened = Some(self.builder.sign(lessee, &Body::CopyGeneration(copy)));
        GenerationRef { opened, ..self.first }
    }

    fn erase(&mut self, custodians: &[&str]) {
        let sharing = EpochRef { root: self.old, committee: 0, epoch: 0 };
        for custodian in custodians {
            self.builder.sign(custodian, &Body::Sharing(EpochStatement { sharing, act: EpochMessage::Erase }));
        }
    }

    fn state(&self) -> TenantState {
        now(&self.builder)
    }
}

#[test]
fn a_replacement_makes_keys_due_and_leaves_them_readable() {
    let mut tenant = Tenant::new();
    let (old, new, first) = (tenant.old, tenant.new, tenant.first);
    assert_eq!(tenant.state().exposed_keys().count(), 0);
    let replacement = Body::ReplaceRoot(RootReplacement { root: old, by: new });
    let (proposal, _) = tenant.builder.propose_and_endorse(&["ann", "bob"], &replacement);
    assert_eq!(tenant.state().keyrings[&first.keyring].root, old, "{proposal} waits for a block");
    tenant.block += 1;
    agree_on_block(&mut tenant.builder, tenant.block);
    let state = tenant.state();
    for keyring in state.keyrings.values() {
        assert_eq!((keyring.root, keyring.first_root, keyring.named_root()), (new, Some(old), Some(new)));
    }
    assert_eq!(state.exposed_keys().count(), 2);
    let keyring = &state.keyrings[&first.keyring];
    assert!(keyring.current(|_| true).is_none() && keyring.awaited(|_| true).is_none(), "a new generation is needed");
    assert_eq!((keyring.root_of(&first), state.to_lease(&first)), (Some(old), first));
    assert!(state.is_needed(&first));
}

#[test]
fn keyrings_move_to_a_root_with_a_hardware_term_once_a_node_can_use_its_key() {
    let mut tenant = Tenant::with(vec![HardwareTerm { name: "hsm".into(), key: vec![2; 33] }]);
    tenant.replace();
    let root = |tenant: &Tenant| tenant.state().keyrings[&tenant.first.keyring].root;
    assert_eq!(root(&tenant), tenant.old, "nothing can be sealed to the new root yet");
    tenant.builder.sign("n3", &Body::ServeHardware(HardwareRef { root: tenant.new, term: 0 }));
    assert_eq!(root(&tenant), tenant.new);
}

#[test]
fn nodes_use_a_copy_once_more_lessees_confirmed_it_than_may_be_dishonest() {
    let mut tenant = Tenant::new();
    tenant.replace();
    let first = tenant.first;
    let copy = tenant.copy("n1");
    let waiting = |state: &TenantState| {
        let keyring = &state.keyrings[&first.keyring];
        (state.uncopied(keyring).count(), state.unconfirmed_copies(keyring).count())
    };
    for lessee in [None, Some("n1")] {
        if let Some(lessee) = lessee {
            tenant.builder.sign(lessee, &Body::AttestGeneration(copy));
        }
        let state = tenant.state();
        assert_eq!((state.to_lease(&first), waiting(&state)), (first, (1, 1)), "only its maker confirmed it");
        assert!(state.is_needed(&copy) && state.wanted_blobs().contains(&blob("copy of n1")));
    }
    tenant.builder.sign("n2", &Body::AttestGeneration(copy));
    let state = tenant.state();
    assert_eq!((state.to_lease(&first), waiting(&state)), (copy, (0, 0)));
    assert_eq!(state.usage_of(&tenant.old), RootUsage { generations: 0, keys: 1, old_versions: 0 });
    assert!(state.keyrings[&first.keyring].current(|_| true).is_none(), "no version is sealed to a copy");
    assert_eq!(state.due(&tenant.leased, |_| true).expect("due").replaced_root, Some(tenant.old));
    tenant.builder.sign("n3", &Body::AccuseGeneration(copy));
    assert_eq!(tenant.state().to_lease(&first), first, "a lessee found it to be false");
}

#[test]
fn former_lessees_confirm_no_copies() {
    let mut tenant = Tenant::new();
    let before = tenant.builder.heads();
    tenant.decide(&Body::DisplaceNode(who("n5")));
    tenant.replace();
    let (first, copy) = (tenant.first, tenant.copy("n1"));
    tenant.builder.sign_after("n5", &before, &Body::AttestGeneration(copy));
    assert_eq!(tenant.state().to_lease(&first), first);
    tenant.builder.sign("n2", &Body::AttestGeneration(copy));
    assert_eq!(tenant.state().to_lease(&first), copy);
}

#[test]
fn a_copy_has_the_key_of_another_generation_and_is_made_by_a_lessee() {
    let mut tenant = Tenant::new();
    tenant.replace();
    let other = Generation { public: [8; 32], ..generation("other") };
    let copy = |generation| NewGeneration { keyring: tenant.first.keyring, generation, root: Some(tenant.new) };
    let (strange, by_admin) = (Body::CopyGeneration(copy(other)), Body::CopyGeneration(copy(generation("copy"))));
    tenant.builder.sign("n1", &strange);
    tenant.builder.sign("ann", &by_admin);
    assert_eq!(tenant.state().keyrings[&tenant.first.keyring].generations.len(), 1);
}

#[test]
fn a_version_in_a_quorum_keyring_stays_under_its_root_until_it_is_rotated() {
    let mut tenant = Tenant::new();
    tenant.replace();
    let keyring = tenant.state().keys[&tenant.quorum].keyring;
    let due = |tenant: &Tenant| tenant.state().due(&tenant.quorum, |_| true).map(|due| due.replaced_root);
    assert_eq!(due(&tenant), Some(Some(tenant.old)));
    let version = WrappedVersion { opened: Some(tenant.new.into()), ..version("seal, again") };
    tenant.builder.sign("ann", &Body::AddVersion(NewVersion { key: tenant.quorum, keyring, version }));
    assert_eq!(due(&tenant), None);
    let usage = tenant.state().usage_of(&tenant.old);
    assert_eq!((usage.keys, usage.old_versions), (0, 1));
}

#[test]
fn a_retired_root_ends_when_nothing_needs_it_and_its_custodians_erased_their_shares() {
    let mut tenant = Tenant::new();
    let retire = |ends_versions| RootRetirement { root: tenant.old, ends_versions };
    let (early, late) = (Body::RetireRoot(retire(false)), Body::RetireRoot(retire(true)));
    let refused = tenant.decide(&early);
    assert!(document(&tenant.builder).is_invalid(&refused), "no other root protects its keyrings");
    tenant.replace();
    let copy = tenant.copy("n1");
    let keyring = tenant.state().keys[&tenant.quorum].keyring;
    let version = WrappedVersion { opened: Some(tenant.new.into()), ..version("seal, again") };
    tenant.builder.sign("ann", &Body::AddVersion(NewVersion { key: tenant.quorum, keyring, version }));
    tenant.decide(&late);
    let state = tenant.state();
    let root = &state.roots[&tenant.old];
    assert!(root.live && root.retired && !state.may_erase_root(root), "the copy is not confirmed yet");
    assert_eq!(root.erase_after, Some(state.last_block.plus(DESTROY_DELAY)));
    let voters: Vec<NodeId> = document(&tenant.builder).blocks().voters()[0].members.clone();
    assert_eq!(voters, OTHERS.map(who), "the custodians of the new root agree on the next block");
    tenant.builder.sign("n2", &Body::AttestGeneration(copy));
    let state = tenant.state();
    assert!(state.may_erase_root(&state.roots[&tenant.old]));
    tenant.erase(&["n1", "n2", "n3"]);
    assert!(tenant.state().roots[&tenant.old].live, "with a dishonest custodian, three shares may be left");
    tenant.erase(&["n4"]);
    let state = tenant.state();
    assert!(!state.roots[&tenant.old].live && !state.is_needed(&tenant.first));
    let wanted = state.wanted_blobs();
    assert!(!wanted.contains(&blob("original")) && wanted.contains(&blob("copy of n1")));
    assert_eq!(state.to_lease(&tenant.first), copy);
    tenant.builder.sign("n3", &Body::AccuseGeneration(copy));
    assert_eq!(
        tenant.state().to_lease(&tenant.first),
        copy,
        "nothing else opens the keys, so one lessee cannot stop it"
    );
}

#[test]
fn a_retired_root_needs_its_custodians_and_recovery_holders_until_its_older_versions_end() {
    let mut tenant = Tenant::new();
    tenant.replace();
    let copy = tenant.copy("n1");
    tenant.builder.sign("n2", &Body::AttestGeneration(copy));
    let keyring = tenant.state().keys[&tenant.quorum].keyring;
    let version = WrappedVersion { opened: Some(tenant.new.into()), ..version("seal, again") };
    tenant.builder.sign("ann", &Body::AddVersion(NewVersion { key: tenant.quorum, keyring, version }));
    for ends_versions in [false, true] {
        let retirement = RootRetirement { root: tenant.old, ends_versions };
        tenant.builder.propose_and_endorse(&["ann", "bob"], &Body::RetireRoot(retirement));
        tenant.block += 1;
        // The custodians of the new root vote once the old one is retired.
        let voters: &[&str] = if ends_versions { &OTHERS } else { &NODES };
        agree(&mut tenant.builder, tenant.block, voters);
        let (state, is_needed) = (tenant.state(), !ends_versions);
        assert!(state.roots[&tenant.old].retired);
        assert_eq!(document(&tenant.builder).needed_nodes().contains(&who("n1")), is_needed);
        assert_eq!(state.unrecoverable_roots().contains_key(&tenant.old), is_needed);
        assert_eq!(state.kept_roots().any(|root| root.id == tenant.old), is_needed);
    }
}

#[test]
fn a_retired_root_stays_until_those_who_read_the_originals_have_opened_the_copies() {
    let mut tenant = Tenant::new();
    tenant.replace();
    let copy = tenant.copy("n3");
    tenant.builder.sign("n4", &Body::AttestGeneration(copy));
    tenant.decide(&Body::RetireRoot(RootRetirement { root: tenant.old, ends_versions: true }));
    let keyring = tenant.state().keys[&tenant.quorum].keyring;
    let version = WrappedVersion { opened: Some(tenant.new.into()), ..version("seal, again") };
    tenant.builder.sign("ann", &Body::AddVersion(NewVersion { key: tenant.quorum, keyring, version }));
    let waits_for = |tenant: &Tenant| {
        let state = tenant.state();
        assert_eq!(state.to_lease(&tenant.first), copy, "two lessees confirmed it");
        let missing: Vec<NodeId> = state.missing_checks(&tenant.old).into_iter().collect();
        assert_eq!(state.may_erase_root(&state.roots[&tenant.old]), missing.is_empty());
        missing
    };
    let mut readers = vec![who("n1"), who("n2")];
    readers.sort_unstable();
    assert_eq!(waits_for(&tenant), readers);
    tenant.builder.sign("n1", &Body::AttestGeneration(copy));
    assert_eq!(waits_for(&tenant), [who("n2")]);
    tenant.builder.sign("ann", &Body::DisplaceNode(who("n2")));
    assert!(waits_for(&tenant).is_empty());
}

#[test]
fn a_retired_root_stays_while_the_destruction_of_a_key_can_be_cancelled() {
    let mut tenant = Tenant::new();
    tenant.replace();
    for key in [tenant.leased, tenant.quorum] {
        let keyring = tenant.state().keys[&key].keyring;
        tenant.decide(&Body::SetKeyState(KeyStateChange {
            key,
            keyring,
            state: KeyState::Destroyed,
            is_unused: false,
        }));
    }
    tenant.decide(&Body::RetireRoot(RootRetirement { root: tenant.old, ends_versions: false }));
    let may_erase = |tenant: &Tenant| {
        let state = tenant.state();
        state.may_erase_root(&state.roots[&tenant.old])
    };
    assert_eq!(tenant.state().usage_of(&tenant.old), RootUsage::default());
    assert!(!may_erase(&tenant));
    tenant.builder.wait(DESTROY_DELAY);
    agree(&mut tenant.builder, tenant.block + 1, &OTHERS);
    assert!(may_erase(&tenant));
}

/// Adds recovery holders to whom all custodians have dealt.
fn add_holders(state: &mut TenantState, root: RootId) {
    let (spec, named) = (state.roots[&root].committees[0].spec.clone(), state.last_block);
    let deals = spec.members.iter().map(|member| (*member, root.into())).collect();
    let sharing = EpochRef { root, committee: 0, epoch: 0 };
    let dealt = vec![DealtSharing { sharing, spec, public: Vec::new(), deals, completed: None }];
    let holders = HolderSet { root, threshold: 2, holders: Vec::new() };
    state.recovery_sets.insert(root.into(), RecoverySet { holders, named, dealt, drills: Vec::new() });
}

#[test]
fn leased_keys_depend_on_the_old_root_until_the_new_one_has_holders() {
    let mut tenant = Tenant::new();
    let (old, new, first) = (tenant.old, tenant.new, tenant.first);
    tenant.replace();
    let copy = tenant.copy("n1");
    tenant.builder.sign("n2", &Body::AttestGeneration(copy));
    let (key, keyring) = (tenant.quorum, tenant.state().keys[&tenant.quorum].keyring);
    let version = WrappedVersion { generation: 0, opened: Some(new.into()), ..version("second") };
    tenant.builder.sign("ann", &Body::AddVersion(NewVersion { key, keyring, version }));
    tenant.decide(&Body::RetireRoot(RootRetirement { root: old, ends_versions: true }));
    let after_disaster = |state: &TenantState| {
        let mut state = state.clone();
        state.lost = state.nodes.keys().copied().collect();
        let recovers_old = state.lost_roots().any(|root| root.id == old);
        (state.to_lease(&first), recovers_old, state.root_state(&state.roots[&new], |_| false))
    };

    let mut state = tenant.state();
    assert!(state.may_erase_root(&state.roots[&old]), "a tenant without holders does not wait");
    let leased = state.keys.values().find(|key| key.keyring == first.keyring).expect("a leased key").clone();
    let capsule = state.capsules_of(&old).next().expect("a capsule");
    let opens = |state: &TenantState| {
        [None, Some(capsule)].map(|lost| state.can_recover(&leased, &leased.versions[0], |hash| Some(*hash) != lost))
    };
    assert_eq!(opens(&state), [false, false]);
    add_holders(&mut state, old);
    assert_eq!(opens(&state), [true, false]);
    let (quorum, end) = (&state.keys[&key], state.roots[&old].erase_after.expect("retired"));
    let ended = |now| quorum.versions.iter().filter(|version| state.has_version_ended(quorum, version, now)).count();
    assert_eq!([state.last_block, end].map(ended), [0, 1], "the older version ends although its root stays");
    assert!(!state.may_erase_root(&state.roots[&old]) && state.to_lease(&first) == copy);
    assert_eq!(after_disaster(&state), (first, true, RootState::Lost));
    add_holders(&mut state, new);
    assert!(state.may_erase_root(&state.roots[&old]));
    assert_eq!(after_disaster(&state), (copy, false, RootState::Recoverable));
    assert_eq!(opens(&state), [true, true]);
    state.recovery_sets.get_mut(&StatementId::from(new)).expect("holders").dealt.clear();
    assert_eq!(after_disaster(&state), (first, true, RootState::Lost), "its holders have no shares");
}

#[test]
fn a_root_that_replaces_its_successor_is_in_use_again() {
    let mut tenant = Tenant::new();
    tenant.replace();
    tenant.decide(&Body::ReplaceRoot(RootReplacement { root: tenant.new, by: tenant.old }));
    let state = tenant.state();
    assert_eq!(state.roots[&tenant.old].replaced_by, None);
    assert_eq!(state.roots[&tenant.new].replaced_by, Some(tenant.old));
    assert_eq!(state.exposed_keys().count(), 0);
}

#[test]
fn instances_keep_their_access_under_the_new_root() {
    let mut tenant = Tenant::new();
    for custodian in &NODES[..4] {
        tenant.builder.sign(custodian, &vote("agent", "i-1"));
    }
    let holders =
        |tenant: &Tenant| -> Vec<RootId> { tenant.state().enrolments["i-1"].holders.keys().copied().collect() };
    assert_eq!(holders(&tenant), [tenant.old], "the new root's admins had not seen the votes");
    tenant.replace();
    let mut both = vec![tenant.old, tenant.new];
    both.sort_unstable();
    assert_eq!(holders(&tenant), both);
    tenant.copy("n1");
    tenant.decide(&Body::RetireRoot(RootRetirement { root: tenant.old, ends_versions: false }));
    tenant.erase(&NODES);
    assert_eq!(holders(&tenant), [tenant.new], "also after the old root has ended");
}

#[test]
fn a_displaced_lessee_does_not_confirm_its_concurrent_copy_from_level_4_on() {
    for (level, confirmed) in [(Level(3), vec![who("n1")]), (Level(4), vec![])] {
        let mut tenant = Tenant::new();
        tenant.replace();
        tenant.block += 1;
        raise_level_to(&mut tenant.builder, tenant.block, level);
        let before = tenant.builder.heads();
        let copy = tenant.copy("n1");
        tenant.builder.sign_after("ann", &before, &Body::DisplaceNode(who("n1")));
        assert!(!tenant.state().nodes.contains_key(&who("n1")));
        for is_final in [false, true] {
            if is_final {
                tenant.block += 1;
                agree_on_block(&mut tenant.builder, tenant.block);
            }
            let state = tenant.state();
            let known = state.keyrings[&copy.keyring].generation(&copy).expect("the copy may be the only one");
            assert_eq!(known.vouched_by.iter().copied().collect::<Vec<_>>(), confirmed, "{level}, {is_final}");
        }
    }
}
