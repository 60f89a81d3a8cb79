//! Which requests of gateways a custodian answers, and what the answers are good for.

mod logins;

use keymesh_custody::derive::{DerivedPartial, combine_derived};
use keymesh_custody::seats::PublicShare;
use keymesh_custody::{BoundPartial, Partial, Ristretto, combine, seal};
use keymesh_wire::body::{
    Body, ClientOperation, ClientProtocol, ClientRevocation, Credential, NewClient, NewVersion, WrappedVersion,
};
use keymesh_wire::gateway::{
    ClientConsent, ClientSession, ClientSignature, GatewayAnswers, SignedShare, TaskConsent, client_identity,
};
use keymesh_wire::ids::{KeyId, KeyringId, RequestId};
use keymesh_wire::label::PartialBinding;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::partial::tests::{Blind, blind};
use crate::custody::seats::SeatSeeds;
use crate::custody::test_mesh::assert_code_fits_text;
use crate::custody::test_mesh::{DATA, NOW, TestMesh};
use crate::release::Recorded;
use crate::state::tests::document_builder::{Folded, halt, identity, new_key, revoke, version, who};

const SECRET: [u8; 32] = [7; 32];

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(8)
}

/// The gateway's one-time key.
fn one_time() -> SealingSecret {
    SealingSecret::random(&mut rng())
}

/// A tenant with a key in a quorum keyring and the client `web`, for which `agent` is the gateway.
struct Scene {
    fixture: TestMesh,
    keyring: KeyringId,
    key: KeyId,
}

impl Scene {
    fn new() -> Self {
        Self::with(|_| {})
    }

    /// Changes the client before it is registered.
    fn with(change: impl FnOnce(&mut NewClient)) -> Self {
        let Blind { mut fixture, key } = blind();
        let keyring = fixture.tenant.tenant_now().keys[&key].keyring;
        let mut client = NewClient {
            keyring,
            name: "web".into(),
            protocol: ClientProtocol::KmsV2,
            credentials: Vec::new(),
            gateways: vec![who("agent")],
            keys: vec![key],
            operations: vec![ClientOperation::Read, ClientOperation::Decrypt],
            hourly: 100,
            until: None,
            index: None,
        };
        change(&mut client);
        fixture.agree_on_block(1);
        fixture.tenant.propose_and_endorse(&["ann", "bob"], &Body::AddClient(client));
        fixture.agree_on_block(2);
        Self { fixture, keyring, key }
    }

    fn with_secret() -> Self {
        Self::with(|client| {
            client.protocol = ClientProtocol::Vault;
            // The tenant's id does not depend on its clients.
            let tenant = blind().fixture.tenant_id();
            let key = client_identity(&SECRET, &tenant, &client.keyring, &client.name);
            client.credentials = vec![Credential::Secret(key.principal())];
        })
    }

    fn with_token() -> Self {
        Self::with(|client| {
            client.protocol = ClientProtocol::Tang;
            client.credentials = vec![Credential::Token(BlobHash::of(b"token"))];
            client.operations = vec![ClientOperation::Exchange];
        })
    }

    fn request(&self, task: GatewayTask) -> GatewayRequest {
        GatewayRequest {
            suite: Suite::V1,
            tenant: self.fixture.tenant_id(),
            request: RequestId::from_bytes([3; 16]),
            agent: who("agent"),
            issued: NOW.wall,
            client: "web".into(),
            key: self.key,
            version: None,
            recipient: *one_time().public().as_bytes(),
            task,
            proof: None,
            origin: None,
        }
    }

    fn open(&self) -> GatewayRequest {
        self.request(GatewayTask::Open(ClientOperation::Read))
    }

    fn decide(&self, request: &GatewayRequest) -> PartialDecision {
        let view = self.fixture.node("n3").view().clone();
        let signed = Verified::sign(request.clone(), &identity("agent"));
        decide_gateway(&view, &signed, None, RequestHistory::default(), NOW)
    }

    /// Returns the reason for a refusal.
    fn refusal(&self, request: &GatewayRequest) -> String {
        let (decision, record) = self.decide(request);
        let refusal = decision.expect_err("refused");
        assert_eq!((refusal.code, record.outcome), (RefusalCode::Refused, Outcome::Refused));
        assert_eq!(record.reason.as_deref(), Some(refusal.reason.as_str()));
        assert_code_fits_text(&record);
        refusal.reason
    }

    /// Returns a custodian's answers, and what their proofs are bound to.
    fn answers(&self, custodian: &str, request: &GatewayRequest) -> (Vec<ByteVec>, PartialBinding) {
        self.answers_with(custodian, request, |grant| grant)
    }

    /// Does the same after `complete` has added what the grant needs.
    fn answers_with(
        &self,
        custodian: &str,
        request: &GatewayRequest,
        complete: impl FnOnce(PartialGrant) -> PartialGrant,
    ) -> (Vec<ByteVec>, PartialBinding) {
        let view = self.fixture.node(custodian).view().clone();
        let signed = Verified::sign(request.clone(), &identity("agent"));
        let grant = decide_gateway(&view, &signed, None, RequestHistory::default(), NOW).0.expect("permitted");
        let made = complete(grant).contribute(
            &Recorded::danger_unwritten(7),
            &view,
            NOW.wall,
            &identity(custodian),
            &mut rng(),
        );
        let part = made.expect("still permitted").remove(0);
        let capsule = match &request.task {
            GatewayTask::Open(_) => self.fixture.tenant.tenant_now().keys[&self.key].versions[0].wrapped.ciphertext,
            task => BlobHash::of(&codec::encode(task)),
        };
        let binding = PartialBinding {
            suite: Suite::V1,
            purpose: PartialPurpose::Gateway,
            tenant: request.tenant,
            request: request.request,
            capsule,
            recipient: request.recipient,
            root: self.fixture.root,
            committee: part.committee,
            epoch: part.epoch,
            custodian: who(custodian),
            expires: part.expires,
        };
        let answers = GatewayAnswers::open(&one_time(), &binding, &part.sealed).expect("sealed to it");
        (answers.0.clone(), binding)
    }

    fn label(&self, purpose: CapsulePurpose) -> Vec<u8> {
        let (mesh, tenant, root) = (self.fixture.mesh_id(), self.fixture.tenant_id(), self.fixture.root);
        CapsuleLabel { suite: Suite::V1, mesh, tenant, root, keyring: self.keyring, purpose }.bytes()
    }

    /// Combines the answers of two custodians to one item.
    fn opened(&self, request: &GatewayRequest, item: u32, capsule: &[u8], label: &[u8]) -> Vec<u8> {
        let publics = [self.fixture.public.clone()];
        let capsule = keymesh_custody::Capsule::<Ristretto>::from_bytes(capsule).expect("a capsule");
        let capsule = capsule.verify(label, &publics).expect("valid");
        let parts = ["n1", "n5"].map(|custodian| {
            let (answers, binding) = self.answers(custodian, request);
            (Partial::<Ristretto>::from_bytes(&answers[item as usize]).expect("a partial"), binding.item_bytes(item))
        });
        let offers = parts.each_ref().map(|(partial, binding)| BoundPartial { partial, binding });
        combine(&capsule, &publics, &offers).expect("two are enough").payload.to_vec()
    }
}

#[test]
fn a_gateway_opens_a_key_for_its_client() {
    let scene = Scene::new();
    let request = GatewayRequest { origin: Some("10.0.0.1".into()), ..scene.open() };
    let (decision, record) = scene.decide(&request);
    assert!(decision.is_ok(), "{:?}", record.reason);
    assert_eq!(
        (record.kind, record.outcome, record.key),
        (AuditKind::QuorumPartial, Outcome::Allowed, Some(scene.key))
    );
    let claimed = (record.client.as_deref(), record.task.as_deref(), record.items, record.origin.as_deref());
    assert_eq!(claimed, (Some("web"), Some("open"), Some(1), Some("10.0.0.1")));

    let version = scene.fixture.tenant.tenant_now().keys[&scene.key].versions[0].wrapped.clone();
    let capsule = scene.fixture.blobs.iter().find(|(hash, _)| *hash == version.ciphertext).expect("stored").1.clone();
    let label = scene.label(CapsulePurpose::Version { key: scene.key, version: version.version });
    assert_eq!(scene.opened(&request, 0, &capsule, &label), DATA);
}

#[test]
fn each_condition_of_a_registration_is_checked() {
    let scene = Scene::new();
    let other_client = GatewayRequest { client: "db".into(), ..scene.open() };
    assert_eq!(scene.refusal(&other_client), ClientRefusal::NoClient.to_string());
    let other_keyring = GatewayRequest { key: scene.fixture.key, ..scene.open() };
    assert_eq!(scene.refusal(&other_keyring), ClientRefusal::NoClient.to_string());
    let write = scene.request(GatewayTask::Open(ClientOperation::Write));
    assert_eq!(scene.refusal(&write), ClientRefusal::OtherOperation.to_string());
    for task in [GatewayTask::Unseal(Vec::new()), GatewayTask::Derive(vec![vec![1u8; SELECTOR_BYTES + 1].into()])] {
        assert_eq!(scene.refusal(&scene.request(task)), MALFORMED_TASK);
    }
    let expected = |change: fn(&mut NewClient), reason: ClientRefusal| {
        let scene = Scene::with(change);
        assert_eq!(scene.refusal(&scene.open()), reason.to_string());
    };
    expected(|client| client.gateways = vec![who("other")], ClientRefusal::OtherGateway);
    expected(|client| client.keys = vec![KeyId::from_bytes([1; 32])], ClientRefusal::OtherKey);
    expected(|client| client.until = Some(NOW.wall), ClientRefusal::RegistrationEnded);
}

#[test]
fn a_client_without_the_operation_does_not_help_a_gateway_to_read_or_decrypt() {
    let refused = ClientRefusal::OtherOperation.to_string();
    let unseal = || GatewayTask::Unseal(vec![vec![1u8].into()]);
    let encrypts = Scene::with(|client| client.operations = vec![ClientOperation::Encrypt]);
    assert!(encrypts.decide(&encrypts.request(GatewayTask::Open(ClientOperation::Encrypt))).0.is_ok());
    assert_eq!(encrypts.refusal(&encrypts.request(unseal())), refused);
    let writes = Scene::with(|client| client.operations = vec![ClientOperation::Write, ClientOperation::Destroy]);
    for operation in ClientOperation::KNOWN {
        assert_eq!(writes.refusal(&writes.request(GatewayTask::Open(*operation))), refused, "{operation}");
    }
    assert_eq!(writes.refusal(&writes.request(unseal())), refused);
}

#[test]
fn a_secret_is_opened_only_for_clients_that_read_it() {
    let mut scene = Scene::with(|client| client.operations = vec![ClientOperation::Read, ClientOperation::Encrypt]);
    let new = version("a password");
    let label = scene.label(CapsulePurpose::Secret { key: scene.key, version: new.version });
    let sealed =
        seal::<Ristretto>(&label, &[scene.fixture.public.clone()], &DATA, &mut rng()).expect("short").to_bytes();
    let new = WrappedVersion { ciphertext: BlobHash::of(&sealed), ..new };
    let wanted = Some(new.version);
    scene.fixture.blobs.push((new.ciphertext, sealed));
    let added = NewVersion { key: scene.key, keyring: scene.keyring, version: new };
    scene.fixture.tenant.sign("ann", &Body::AddVersion(added));

    let open = |operation| GatewayRequest { version: wanted, ..scene.request(GatewayTask::Open(operation)) };
    let (read, record) = scene.decide(&open(ClientOperation::Read));
    assert!(read.is_ok(), "{:?}", record.reason);
    assert!(scene.refusal(&open(ClientOperation::Encrypt)).contains("secret"));
    let earlier = scene.request(GatewayTask::Open(ClientOperation::Encrypt));
    let state = scene.fixture.tenant.tenant_now();
    let first = state.keys[&scene.key].versions.iter().find(|known| Some(known.wrapped.version) != wanted);
    let earlier = GatewayRequest { version: first.map(|known| known.wrapped.version), ..earlier };
    assert!(scene.decide(&earlier).0.is_ok(), "existing capsules still open for this");
}

#[test]
fn the_gateways_machine_and_the_halts_matter_as_for_a_release() {
    for denial in [revoke("i-1"), halt(keymesh_wire::body::Scope::Tenant)] {
        let mut scene = Scene::new();
        assert!(scene.decide(&scene.open()).0.is_ok());
        scene.fixture.tenant.sign("ann", &denial);
        scene.refusal(&scene.open());
    }
}

/// Signs a request as the client with this secret, after a change to the session and the consent.
fn signed_by_client(
    scene: &Scene,
    secret: &[u8],
    change: impl FnOnce(&mut ClientSession, &mut ClientConsent),
) -> GatewayRequest {
    certified_by(scene, &client_identity(secret, &scene.fixture.tenant_id(), &scene.keyring, "web"), change)
}

fn certified_by(
    scene: &Scene,
    key: &Identity,
    change: impl FnOnce(&mut ClientSession, &mut ClientConsent),
) -> GatewayRequest {
    let request = scene.open();
    let sessions: Identity = identity("session");
    let mut session = ClientSession {
        suite: Suite::V1,
        tenant: request.tenant,
        keyring: scene.keyring,
        client: "web".into(),
        credential: key.principal(),
        session: sessions.principal(),
        until: WallTime(NOW.wall.0 + 1),
        login: None,
    };
    let mut consent = ClientConsent {
        session: sessions.principal(),
        request: request.request,
        key: request.key,
        recipient: request.recipient,
    };
    change(&mut session, &mut consent);
    let session = Verified::sign(session, key).bytes().to_vec();
    let consent = Verified::sign(consent, &sessions).bytes().to_vec();
    GatewayRequest { proof: Some(ClientSignature { session, consent }), ..request }
}

#[test]
fn a_client_with_a_secret_consents_to_exactly_one_request() {
    let scene = Scene::with_secret();
    let valid = signed_by_client(&scene, &SECRET, |_, _| {});
    let (decision, record) = scene.decide(&valid);
    assert!(decision.is_ok(), "{:?}", record.reason);
    assert_eq!(scene.refusal(&scene.open()), ClientRefusal::Unsigned.to_string());

    let other = ClientRefusal::OtherRequest.to_string();
    let recipient = *SealingSecret::random(&mut ChaCha20Rng::seed_from_u64(9)).public().as_bytes();
    assert_eq!(scene.refusal(&GatewayRequest { recipient, ..valid.clone() }), other, "a replay by a custodian");
    assert_eq!(scene.refusal(&GatewayRequest { request: RequestId::from_bytes([4; 16]), ..valid }), other);

    let ended = signed_by_client(&scene, &SECRET, |session, _| session.until = NOW.wall);
    assert_eq!(scene.refusal(&ended), ClientRefusal::SessionEnded.to_string());
    let renamed = signed_by_client(&scene, &SECRET, |session, _| session.client = "db".into());
    assert_eq!(scene.refusal(&renamed), ClientRefusal::OtherSession.to_string());
    let guessed = signed_by_client(&scene, &[8; 32], |_, _| {});
    assert_eq!(scene.refusal(&guessed), ClientRefusal::WrongSecret.to_string());
}

#[test]
fn a_consent_that_names_the_task_permits_no_other() {
    let scene = Scene::with_secret();
    let mut request = signed_by_client(&scene, &SECRET, |_, _| {});
    let consent = Verified::sign(TaskConsent::new(identity("session").principal(), &request), &identity("session"));
    request.proof.as_mut().expect("a proof").consent = consent.bytes().to_vec();
    assert!(scene.decide(&request).0.is_ok());

    let version = Some(scene.fixture.tenant.tenant_now().keys[&scene.key].versions[0].wrapped.version);
    let others = [
        GatewayRequest { task: GatewayTask::Unseal(vec![vec![1; 8].into()]), ..request.clone() },
        GatewayRequest { version: if request.version.is_some() { None } else { version }, ..request },
    ];
    for other in others {
        assert_eq!(scene.refusal(&other), ClientRefusal::OtherRequest.to_string());
    }
}

#[test]
fn a_gateway_opens_the_index_before_any_client_has_logged_in() {
    let mut scene = Scene::with_secret();
    let index = scene.fixture.tenant.key("ann", scene.keyring, ".index");
    let (decision, _) = scene.decide(&GatewayRequest { key: index, ..scene.open() });
    let refusal = decision.expect_err("the key's capsule is not here");
    assert_eq!(refusal.code, RefusalCode::NotReady, "{}", refusal.reason);
}

#[test]
fn a_gateway_cannot_make_another_key_the_index() {
    let mut scene = Scene::with_secret();
    // A key that is created twice has both names.
    scene.fixture.tenant.sign("ann", &new_key(scene.keyring, ".index", "secret"));
    let names = scene.fixture.tenant.tenant_now().keys[&scene.key].names.clone();
    assert_eq!(*names, [".index".to_owned(), "secret".to_owned()]);
    assert_eq!(scene.refusal(&scene.open()), ClientRefusal::Unsigned.to_string());
}

#[test]
fn sealed_data_opens_and_a_capsule_of_a_key_does_not_pass_as_data() {
    let scene = Scene::new();
    let version = scene.fixture.tenant.tenant_now().keys[&scene.key].versions[0].wrapped.clone();
    let label = scene.label(CapsulePurpose::Sealed { key: scene.key, version: version.version });
    let sealed =
        seal::<Ristretto>(&label, std::slice::from_ref(&scene.fixture.public), b"data key", &mut rng()).expect("short");
    let sealed = sealed.to_bytes();
    let stolen = scene.fixture.blobs.iter().find(|(hash, _)| *hash == version.ciphertext).expect("stored").1.clone();
    let request = scene.request(GatewayTask::Unseal(vec![stolen.into(), sealed.clone().into()]));
    let (answers, _) = scene.answers("n3", &request);
    assert!(answers[0].is_empty() && !answers[1].is_empty());
    assert_eq!(scene.opened(&request, 1, &sealed, &label), b"data key");
}

#[test]
fn any_two_custodians_derive_the_same_key() {
    let scene = Scene::new();
    let selector = vec![5u8; SELECTOR_BYTES];
    let request = scene.request(GatewayTask::Derive(vec![vec![4u8; SELECTOR_BYTES].into(), selector.clone().into()]));
    let version = scene.fixture.tenant.tenant_now().keys[&scene.key].versions[0].wrapped.version;
    let purpose = DerivationPurpose::Selector { key: scene.key, version, selector };
    let (tenant, root) = (scene.fixture.tenant_id(), scene.fixture.root);
    let input = DerivationInput { suite: Suite::V1, tenant, root, purpose }.bytes();
    let derived = |custodians: [&str; 2]| {
        let parts = custodians.map(|custodian| {
            let (answers, binding) = scene.answers(custodian, &request);
            (DerivedPartial::<Ristretto>::from_bytes(&answers[1]).expect("a partial"), binding.item_bytes(1))
        });
        let partials = parts.each_ref().map(|(partial, binding)| (partial, binding.as_slice()));
        combine_derived(&scene.fixture.public, &input, &partials).expect("two are enough").value.to_vec()
    };
    assert_eq!(derived(["n1", "n3"]), derived(["n5", "n3"]));
}

#[test]
fn a_tang_client_proves_its_token_and_one_of_its_machines_can_be_revoked() {
    let mut scene = Scene::with_token();
    let use_by = |scene: &Scene, name: &str, token: &[u8]| {
        let machine = TangMachine { name: name.to_owned(), token: token.to_vec() };
        scene.request(GatewayTask::Exchange(machine, vec![2; POINT_BYTES]))
    };
    assert_eq!(scene.refusal(&use_by(&scene, "web-1", b"guess")), ClientRefusal::WrongToken.to_string());
    let (decision, record) = scene.decide(&use_by(&scene, "web-1", b"token"));
    assert_eq!(record.origin.as_deref(), Some("machine web-1"));
    let seat = decision.expect("permitted").seat();
    assert_eq!(seat, Some(SeatRef { tenant: scene.fixture.tenant_id(), root: scene.fixture.root, seat: 2 }));

    let revoked = ClientRevocation { keyring: scene.keyring, name: "web".into(), machine: Some("web-1".into()) };
    scene.fixture.tenant.sign("ann", &Body::RevokeClient(revoked));
    assert_eq!(scene.refusal(&use_by(&scene, "web-1", b"token")), ClientRefusal::MachineRevoked.to_string());
    assert!(scene.decide(&use_by(&scene, "web-2", b"token")).0.is_ok());
}

#[test]
fn a_custodian_signs_its_public_share_of_a_tang_key() {
    let scene = Scene::with_token();
    let machine = TangMachine { name: "web-1".into(), token: b"token".to_vec() };
    let request = scene.request(GatewayTask::Advertise(machine));
    let state = scene.fixture.tenant.tenant_now();
    let table = SeatTable::from_root(&state.roots[&scene.fixture.root]).expect("a root with seats");
    let seeds = table.sets_of(2).into_iter().map(|set| (set, Secret32::build(|out| out.fill(set as u8)))).collect();
    let seeds = Arc::new(SeatSeeds::new(table, 2, seeds));
    let (answers, binding) = scene.answers_with("n3", &request, |grant| grant.with_seeds(Ok(seeds)));
    let share = SignedShare::open(&binding, &answers[0]).expect("signed by n3");
    assert_eq!(PublicShare::from_bytes(&share).expect("a share").seat(), 2);
    let by_other = PartialBinding { custodian: who("n1"), ..binding };
    assert_eq!(SignedShare::open(&by_other, &answers[0]), None);
}

#[test]
fn nothing_is_sent_if_the_client_is_revoked_after_the_decision() {
    let mut scene = Scene::new();
    let before = scene.fixture.node("n3").view().clone();
    let [unchanged, revoked] = [(); 2].map(|()| scene.decide(&scene.open()).0.expect("permitted"));
    assert_eq!(unchanged.client_items().map(|items| (items.items, items.hourly)), Some((1, 100)));
    let all = ClientRevocation { keyring: scene.keyring, name: "web".into(), machine: None };
    scene.fixture.tenant.sign("ann", &Body::RevokeClient(all));
    let after = scene.fixture.node("n3").view().clone();
    let sent = |grant: PartialGrant, view: &View| {
        let made = grant.contribute(&Recorded::danger_unwritten(7), view, NOW.wall, &identity("n3"), &mut rng());
        made.map(|parts| parts.len()).map_err(|refusal| refusal.code)
    };
    assert_eq!((sent(unchanged, &before), sent(revoked, &after)), (Ok(1), Err(RefusalCode::Refused)));
}
