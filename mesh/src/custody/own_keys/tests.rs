use keymesh_custody::{Capsule, Ristretto, seal};
use keymesh_wire::body::*;
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{KeyId, RequestId, RootId};
use keymesh_wire::label::CapsuleLabel;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::Ticket;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::test_fleet::{DAY, HOUR, TestFleet, with_reason};
use crate::custody::test_mesh::{CUSTODIANS, DATA};
use crate::state::tests::document_builder::*;

impl TestFleet {
    /// Returns a fleet whose machine 1 has the agent `a`, and the id of its first key.
    fn with_owner() -> (Self, KeyId) {
        let mut fleet = Self::new();
        assert_eq!(fleet.enrol(&fleet.launch("a", 1)), Ok(3));
        let key = fleet.key_of("a", 1);
        (fleet, key)
    }

    pub(in crate::custody) fn owner(&self, agent: &str) -> Owner {
        Owner::of(&self.state().claim_of(&who(agent)).expect("bound").facts)
    }

    pub(in crate::custody) fn key_of(&self, agent: &str, number: u8) -> KeyId {
        OwnKey { owner: self.owner(agent), number }.id(&self.mesh.tenant_id(), &self.fleet.keyring)
    }

    /// Generates a version, a second after the previous one.
    fn generate(&mut self, agent: &str, key: KeyId) -> VersionRequest {
        self.wait(1);
        let (tenant, root, version) =
            (self.mesh.tenant_id(), self.mesh.root, version(&self.now().0.to_string()).version);
        let purpose = CapsulePurpose::Version { key, version };
        let label = CapsuleLabel {
            suite: Suite::V1,
            mesh: self.mesh.mesh_id(),
            tenant,
            root,
            keyring: self.fleet.keyring,
            purpose,
        };
        let publics = [self.mesh.public.clone()];
        let capsule: Capsule<Ristretto> =
            seal(&label.bytes(), &publics, &DATA, &mut ChaCha20Rng::seed_from_u64(1)).expect("within limits");
        VersionRequest {
            suite: Suite::V1,
            tenant,
            request: RequestId::from_bytes([3; 16]),
            agent: who(agent),
            issued: self.now(),
            key,
            version,
            generated: self.now(),
            root,
            capsule: capsule.to_bytes(),
            envelope: None,
            envelope_bytes: Vec::new(),
        }
    }

    fn vote_of(&self, custodian: &str, request: &VersionRequest) -> Result<Vote, Reason> {
        with_reason(decide_version(self.mesh.node(custodian).view(), request, &Attestation::default(), self.mesh.now))
    }

    fn submit(&mut self, request: &VersionRequest) -> Result<usize, Reason> {
        self.reachable.iter().map(|custodian| self.cast(custodian, self.vote_of(custodian, request)?)).sum()
    }

    /// Adds a version, and returns the number of new votes.
    pub(in crate::custody) fn add(&mut self, agent: &str, key: KeyId) -> Result<usize, Reason> {
        let request = self.generate(agent, key);
        self.submit(&request)
    }

    /// Returns what honest custodians would sign for a new version.
    fn honest_vote(&mut self, key: KeyId) -> KeyVote {
        let request = self.generate("a", key);
        let Ok(Vote::Key(vote, _)) = self.vote_of("n1", &request) else { panic!("no vote") };
        *vote
    }
}

#[test]
fn a_key_exists_once_a_quorum_has_stored_it_and_outlives_its_machine() {
    let (mut fleet, key) = TestFleet::with_owner();
    let request = fleet.generate("a", key);
    fleet.reachable = &["n1", "n3"];
    assert_eq!(
        (fleet.submit(&request), fleet.submit(&request), fleet.refusal("a", key)),
        (Ok(2), Ok(0), Some(Reason::NoKey))
    );
    let other = VersionRequest { generated: WallTime(request.generated.0 - 1), ..request.clone() };
    assert_eq!(fleet.submit(&other), Err(Reason::InvalidRequest), "each id gets one vote");
    assert!(fleet.mesh.blobs.iter().any(|(_, stored)| *stored == request.capsule));
    fleet.reachable = &CUSTODIANS;
    assert_eq!((fleet.submit(&request), fleet.submit(&request), fleet.refusal("a", key)), (Ok(1), Ok(0), None));
    let owner = fleet.owner("a");
    fleet.wait(31 * DAY);
    assert_eq!(fleet.add("a", key), Err(Reason::MembershipEnded));
    fleet.block();
    assert_eq!(fleet.add("a", key), Err(Reason::MembershipEnded));
    let state = fleet.state();
    assert_eq!(
        (&state.keys[&key].names[..], state.keys[&key].owner.as_deref()),
        (&["i-00000000000000001.data".to_owned()][..], Some(&owner))
    );
    assert!(state.due(&key, |_| true).is_none() && state.keys_need_blob(&BlobHash::of(&request.capsule)));
    fleet.revoke(Subject::Agent(who("a")));
    assert!(fleet.state().due(&key, |_| true).is_some());
}

#[test]
fn a_machine_can_use_neither_the_id_nor_the_capsule_of_another() {
    let (mut fleet, key) = TestFleet::with_owner();
    assert_eq!(fleet.enrol(&fleet.launch("b", 2)), Ok(3));
    assert_eq!(fleet.add("b", key), Err(Reason::NotOwner));
    let request = fleet.generate("a", key);
    assert_eq!((fleet.submit(&request), fleet.add("b", key)), (Ok(3), Err(Reason::NotOwner)));
    let copied = VersionRequest { agent: who("b"), key: fleet.key_of("b", 1), ..request };
    assert_eq!(fleet.submit(&copied), Err(Reason::InvalidRequest));
    assert_eq!(fleet.add("b", fleet.key_of("b", 9)), Err(Reason::NotOwner));
    assert_eq!(fleet.add("stranger", key), Err(Reason::NotEnrolled));
    assert_eq!(fleet.add("agent", fleet.key_of("agent", 1)), Err(Reason::NoOwnKeys));
    fleet.change(&Body::SetOwner(OwnerChange { key, owner: Some(fleet.owner("b")) }));
    assert_eq!((fleet.add("a", key), fleet.add("b", key)), (Err(Reason::NotOwner), Ok(3)));
}

#[test]
fn a_request_must_name_the_present_root_and_a_time_in_the_last_hour() {
    let (mut fleet, key) = TestFleet::with_owner();
    let [earlier, good] = [(); 2].map(|()| fleet.generate("a", key));
    let envelope = Some(EnvelopeRef { hash: blob("other"), edition: 1 });
    for (request, reason) in [
        (VersionRequest { root: RootId::from_bytes([1; 32]), ..good.clone() }, Reason::RootReplaced),
        (VersionRequest { generated: WallTime(u64::MAX), ..good.clone() }, Reason::InvalidRequest),
        (VersionRequest { generated: WallTime(1), ..good.clone() }, Reason::InvalidRequest),
        (VersionRequest { envelope, ..good.clone() }, Reason::InvalidRequest),
        (VersionRequest { capsule: vec![0; limits::OWN_CAPSULE_BYTES + 1], ..good.clone() }, Reason::InvalidRequest),
    ] {
        assert_eq!(fleet.submit(&request), Err(reason));
    }
    assert_eq!((fleet.submit(&good), fleet.submit(&earlier)), (Ok(3), Err(Reason::NewerVersion)));
}

#[test]
fn versions_attempts_and_keys_are_limited() {
    let (mut fleet, key) = TestFleet::with_owner();
    fleet.reachable = &["n1"];
    (0..8).for_each(|_| assert_eq!(fleet.add("a", key), Ok(1)));
    assert_eq!(fleet.add("a", key), Err(Reason::VersionLimit));
    fleet.wait(HOUR);
    fleet.reachable = &CUSTODIANS;
    (0..limits::OWN_VERSIONS_DAILY).for_each(|_| assert_eq!(fleet.add("a", key), Ok(3)));
    assert_eq!(fleet.add("a", key), Err(Reason::VersionLimit));
    fleet.wait(DAY);
    fleet.change(&Body::SetQuota(Quota { scope: Scope::Keyring(fleet.fleet.keyring), keys: Some(1) }));
    assert_eq!((fleet.add("a", key), fleet.add("a", fleet.key_of("a", 2))), (Ok(3), Err(Reason::KeyQuota)));
}

#[test]
fn denials_stop_new_versions() {
    let (mut fleet, key) = TestFleet::with_owner();
    assert_eq!(fleet.add("a", key), Ok(3));
    fleet.change(&Body::SetKeyState(KeyStateChange {
        key,
        keyring: fleet.fleet.keyring,
        state: KeyState::Destroyed,
        is_unused: false,
    }));
    assert_eq!(fleet.add("a", key), Err(Reason::KeyDestroyed));
    fleet.revoke(Subject::Fleet("web".into()));
    assert_eq!(fleet.add("a", fleet.key_of("a", 2)), Err(Reason::FleetRevoked));
}

#[test]
fn only_equal_votes_of_the_roots_custodians_for_the_derived_id_count() {
    let (mut fleet, key) = TestFleet::with_owner();
    let vote = fleet.honest_vote(key);
    let own = Some(OwnKey { owner: fleet.owner("agent"), number: 1 });
    let version = WrappedVersion { opened: Some(fleet.mesh.tenant.genesis()), ..vote.version.clone() };
    for (voters, vote) in [
        (&CUSTODIANS[..], KeyVote { own, ..vote.clone() }),
        (&CUSTODIANS[..], KeyVote { version, ..vote.clone() }),
        (&["n5"][..], KeyVote { agent: who("b"), ..vote.clone() }),
        (&["n1", "n1", "n2", "n3", "n4", "ann"][..], vote),
    ] {
        for voter in voters {
            fleet.mesh.tenant.sign(voter, &Body::VoteKey(vote.clone().into()));
        }
        assert!(!fleet.state().keys.contains_key(&key), "{voters:?}");
    }
}

#[test]
fn a_key_stays_with_its_agent_if_a_voter_was_displaced_meanwhile() {
    let mut fleet = TestFleet::new();
    let (heads, machine) = (fleet.mesh.tenant.heads(), fleet.launch("a", 1));
    assert_eq!(fleet.enrol(&machine), Ok(3));
    let key = fleet.key_of("a", 1);
    assert_eq!(fleet.add("a", key), Ok(3));
    fleet.mesh.tenant.sign_after("ann", &heads, &Body::DisplaceNode(who("n5")));
    fleet.block();
    fleet.change(&Body::PlaceNode(placement("n5")));
    assert_eq!((fleet.state().keys[&key].versions[0].late, fleet.refusal("a", key)), (true, Some(Reason::NotEnrolled)));
    fleet.wait(DAY);
    fleet.reachable = &["n5"];
    assert_eq!(fleet.enrol(&fleet.launch("intruder", 1)), Err(Reason::OtherKey));
    assert_eq!((fleet.enrol(&machine), fleet.refusal("a", key)), (Ok(1), None));
}

#[test]
fn a_ticket_names_a_keyring_only_if_its_launcher_may_create_keys_there() {
    let mut fleet = TestFleet::new();
    fleet.change(&grant("ci", Role::Launcher, Scope::Tenant));
    let (machine, keyring) = (fleet.launch("a", 1), fleet.fleet.keyring);
    let ticket = Ticket {
        suite: Suite::V1,
        tenant: fleet.mesh.tenant_id(),
        launcher: who("ci"),
        nonce: nonce("launch"),
        instance: Some(machine.instance()),
        agent: Some(who("a")),
        issued: fleet.now(),
        expires: fleet.now().plus(Millis::seconds(HOUR)),
        tpm: None,
        keyring: Some(keyring),
    };
    let evidence = codec::encode(&crate::evidence::Evidence::Pieces(vec![machine.document()]));
    let ticket = Verified::sign(ticket, &identity("ci")).bytes().to_vec();
    let request = EnrolmentRequest { evidence, ticket, fleet: None, ..fleet.request(&machine, |_| ()) };
    assert_eq!(fleet.send("a", request.clone()), Err(Reason::NoOwnKeys));
    fleet.change(&grant("ci", Role::KeyMaker, Scope::Keyring(keyring)));
    assert_eq!((fleet.send("a", request.clone()), fleet.send("a", request)), (Ok(3), Ok(0)));
    assert_eq!((fleet.add("a", fleet.key_of("a", 1)), fleet.enrol(&machine)), (Ok(3), Err(Reason::OtherLauncher)));
}

#[test]
fn no_author_replaces_a_version_by_using_its_id_again() {
    let (mut fleet, own) = TestFleet::with_owner();
    let (keyring, document, before) = (fleet.fleet.keyring, fleet.mesh.tenant.document(), fleet.mesh.tenant.heads());
    assert_eq!(fleet.add("a", own), Ok(3));
    let created = NewKey { nonce: nonce("db"), keyring, name: "db".into(), version: version("db"), owner: None };
    let first = fleet.change(&Body::CreateKey(created.clone()));
    let keys = [own, key_id(&document, &who("ann"), &created.nonce)];
    let versions = |fleet: &TestFleet| keys.map(|key| fleet.state().keys[&key].versions.clone());
    let real = versions(&fleet);
    let backdated = |body: &Body, time| signed(&identity("ann"), body, Some(document), before.clone(), time);
    let forged = |place: usize| WrappedVersion { ciphertext: blob("forged"), ..real[place][0].wrapped.clone() };
    let again = Body::CreateKey(NewKey { version: version("other"), ..created });
    let again = (1..).map(|time| backdated(&again, time)).find(|statement| statement.id() < first);
    let added = [0, 1]
        .map(|place| backdated(&Body::AddVersion(NewVersion { key: keys[place], keyring, version: forged(place) }), 1));
    let unchanged = again.into_iter().chain(added).map(|statement| {
        fleet.mesh.tenant.add(statement);
        fleet.block();
        let now = versions(&fleet);
        [now[0] == real[0], now[1] == real[1]]
    });
    assert_eq!(unchanged.collect::<Vec<_>>(), [[true; 2]; 3]);
}

#[test]
fn a_final_keyring_is_not_replaced_by_another_with_its_nonce() {
    let mut fleet = TestFleet::new();
    let (document, before) = (fleet.mesh.tenant.document(), fleet.mesh.tenant.heads());
    let namespace = fleet.state().keyrings[&fleet.fleet.keyring].namespace;
    let new = NewKeyring {
        nonce: nonce("more"),
        namespace,
        name: "more".into(),
        root: fleet.mesh.root,
        class: CustodyClass::Quorum,
    };
    let first = fleet.change(&Body::CreateKeyring(new.clone()));
    let again = Body::CreateKeyring(NewKeyring { root: RootId::from_bytes([1; 32]), ..new });
    let mut again = (1..).map(|time| signed(&identity("ann"), &again, Some(document), before.clone(), time));
    fleet.mesh.tenant.add(again.find(|statement| statement.id() < first).expect("a lower id"));
    fleet.block();
    assert_eq!(fleet.state().keyrings[&keyring_id(&document, &who("ann"), &nonce("more"))].root, fleet.mesh.root);
}
