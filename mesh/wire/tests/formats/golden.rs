//! Golden files for every format. Never edit them: such bytes are stored on disks and by other parties, and signatures
//! and ciphertexts over them must remain valid indefinitely. A new format gets a new file with a new version.
//!
//! `KEYMESH_NEW_GOLDEN=1` writes missing files and never changes existing ones.

use std::collections::BTreeSet;
use std::path::PathBuf;

use data_encoding::HEXLOWER;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::backup::{BackupOpener, BackupSealer, MAGIC, Place, Record};
use keymesh_wire::body::{
    Body, CommitteeSpec, EnrolmentVote, EpochMessage, EpochRef, EpochStatement, EvidenceKind, FurtherFacts,
    GenerationRef, HardwareTerm, InstanceFacts, KeyOrigin, NewClient, NewGeneration, NewVersion, Placement, RootSpec,
    WrappedVersion, key_id, keyring_id,
};
use keymesh_wire::codec;
use keymesh_wire::envelope::{Signable, Verified};
use keymesh_wire::header_copy::{SealedHeader, volume_identity};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, Nonce, RootId, StatementId, VersionId};
use keymesh_wire::label::{CapsuleLabel, PartialBinding, VersionLabel};
use keymesh_wire::limits;
use keymesh_wire::request::session_info;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sealing::hybrid::{self, HybridSecret};
use keymesh_wire::sealing::recipient::request_id;
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::{CheckedStatement, Content};
use keymesh_wire::suite::Level;
use keymesh_wire::tpm::TpmName;
use rand::SeedableRng;
use rand_chacha::ChaCha20Rng;

use super::samples::*;

/// The number of statement kinds about resharing. One golden file contains the ids of all of them.
const SHARING_KINDS: usize = 12;

/// Returns the content of the golden file `name`. If it is missing and `KEYMESH_NEW_GOLDEN` is set, creates it first.
fn golden_file(name: &str, current: &[u8]) -> Vec<u8> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(format!("{name}.hex"));
    if !path.exists() && std::env::var_os("KEYMESH_NEW_GOLDEN").is_some() {
        std::fs::write(&path, HEXLOWER.encode(current) + "\n").expect("written");
    }
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    HEXLOWER.decode(text.trim().as_bytes()).expect("hex")
}

fn assert_matches_golden(name: &str, current: &[u8]) -> Vec<u8> {
    let golden = golden_file(name, current);
    assert_eq!(HEXLOWER.encode(current), HEXLOWER.encode(&golden), "{name}");
    golden
}

#[test]
fn statements_of_every_kind_match_the_golden_files() {
    let mut kinds = BTreeSet::new();
    for body in bodies() {
        assert!(is_sampled(&body) && kinds.insert(body.kind()));
        let current = statement(&body);
        let golden = assert_matches_golden(&format!("statement-v1-{}", body.kind()), current.bytes());
        let read = CheckedStatement::from_bytes(&golden).expect("old statements of this format must remain readable");
        assert_eq!(read, current);
        assert_eq!(read.content(), &Content::Known(body.clone()));
        assert_eq!(read.id(), current.id());
        let encoded = codec::encode(&body);
        assert_eq!(codec::decode::<Body>(&encoded, limits::STATEMENT_BYTES), Ok(body));
    }
    assert_eq!(kinds.len(), KINDS);
}

#[test]
fn a_stored_copy_of_a_header_opens() {
    let (volume, version) =
        (volume_identity(&key(), &[0x7c; 64]).principal(), VersionId::from_bytes([5; VersionId::LEN]));
    let mut rng = <rand_chacha::ChaCha8Rng as rand_core::SeedableRng>::seed_from_u64(1);
    let current = SealedHeader::seal((&key(), &version), &[9; 32], &volume, &SecretBytes::copy_of(b"header"), &mut rng);
    let golden = golden_file("header-copy-v1", &current);
    let copy = SealedHeader::read(&golden).expect("a copy");
    assert_eq!((copy.volume, copy.version), (volume, version));
    assert_eq!(copy.open(&key(), &[9; 32]).expect("opened").expose_secret(), b"header");
}

#[test]
fn statement_ids_match_the_golden_files() {
    let ids =
        |bodies: &[Body]| -> Vec<u8> { bodies.iter().flat_map(|body| *statement(body).id().as_bytes()).collect() };
    let bodies = bodies();
    let (first, later) = bodies.split_at(FIRST_KINDS);
    assert_matches_golden("statement-ids-v1", &ids(first));
    let (sharing, later) = later.split_at(SHARING_KINDS);
    assert_matches_golden("statement-ids-sharing-v1", &ids(sharing));
    for body in later {
        assert_matches_golden(&format!("statement-id-v1-{}", body.kind()), statement(body).id().as_bytes());
    }
}

fn check_signed<T: Signable + PartialEq + std::fmt::Debug + Clone>(name: &str, payload: &T, signer: &Identity) {
    let current = Verified::sign(payload.clone(), signer);
    let golden = assert_matches_golden(name, current.bytes());
    let read = Verified::<T>::from_bytes(&golden).expect("old files must remain readable");
    assert_eq!(*read, *payload);
    assert_eq!(Verified::sign(read.into_payload(), signer).bytes(), golden);
}

#[test]
fn tickets_and_requests_match_the_golden_files() {
    check_signed("ticket-v1", &ticket(), &identity(5));
    let bare = keymesh_wire::ticket::Ticket { instance: None, agent: None, ..ticket() };
    check_signed("ticket-v1-bare", &bare, &identity(5));
    let tpm =
        Some(TpmName { endorsement: BlobHash::from_bytes([0x53; 32]), attestation: BlobHash::from_bytes([0x54; 32]) });
    check_signed("ticket-v1-tpm", &keymesh_wire::ticket::Ticket { tpm, ..ticket() }, &identity(5));
    check_signed("address-record-v1", &address_record(), &identity(11));
    check_signed("partial-claim-v1", &partial_claim(), &identity(11));
    check_signed("session-proof-v1", &session_proof(), &identity(6));
    check_signed("enrolment-request-v1", &enrolment_request(), &identity(6));
    check_signed("quorum-request-v1", &quorum_request(), &identity(6));
    check_signed("signed-receipt-v1", &signed_receipt(1), &identity(6));
    let newest =
        keymesh_wire::request::QuorumRequest { version: None, receipt: Default::default(), ..quorum_request() };
    check_signed("quorum-request-v1-newest", &newest, &identity(6));
}

#[test]
fn statements_about_later_generations_match_the_golden_files() {
    let opened = Some(StatementId::from_bytes([0x37; 32]));
    for body in bodies() {
        let later = match body {
            Body::AttestGeneration(of) => Body::AttestGeneration(GenerationRef { number: 2, opened, ..of }),
            Body::AddVersion(new) => {
                let version = WrappedVersion { generation: 2, opened, ..new.version };
                Body::AddVersion(NewVersion { version, ..new })
            }
            _ => continue,
        };
        let current = statement(&later);
        let golden = assert_matches_golden(&format!("statement-v1-{}-later-generation", later.kind()), current.bytes());
        assert_eq!(
            CheckedStatement::from_bytes(&golden).expect("old files must remain readable").content(),
            &Content::Known(later)
        );
    }
}

#[test]
fn statements_with_masks_match_the_golden_files_and_need_level_4() {
    use keymesh_wire::body::{EnvelopeRef, HybridGeneration};
    assert_matches_golden("set-messages-v1", &codec::encode(&set_messages()));
    let (key, envelope) = (hybrid_key(), EnvelopeRef { hash: BlobHash::from_bytes([0x8a; 32]), edition: 4 });
    let protect = |mut body: Body| {
        match &mut body {
            Body::CreateKey(new) => new.version.envelope = Some(envelope),
            Body::NameHolders(set) => set.holders[0].hybrid = Some(key.clone()),
            Body::OpenGeneration(new) => {
                new.generation.hybrid = Some(HybridGeneration { key: key.clone(), envelope });
                assert!(Body::OpenGeneration(new.clone()).check().is_err(), "its public half is another key's");
                new.generation.public = HybridGeneration::id_of(&key);
                assert!(keymesh_wire::sealing::SealingPublic::from_bytes(new.generation.public).is_err());
            }
            _ => return None,
        }
        Some(body)
    };
    let protected: Vec<Body> = bodies().into_iter().filter_map(protect).collect();
    assert!(protected.len() == 3 && protected.iter().all(|body| body.level() == Level(4) && body.check().is_ok()));
    assert_matches_golden("bodies-with-masks-v1", &codec::encode(&protected));
}

#[test]
fn issuers_and_logins_need_level_5() {
    use keymesh_wire::body::{ClientProtocol, Credential, Issuer, IssuerKeys, KeyAddress, LoginRule, TokenRule};

    let trust = |keys| Body::TrustEvidence(Issuer { name: "ci".into(), iss: "iss".into(), keys }.to_trusted());
    let key =
        serde_json::from_str(r#"{"kty":"EC","kid":"a","crv":"b","x":"c","y":"d","n":"e","e":"f"}"#).expect("a key");
    let address = KeyAddress { url: "https://ci.example".into(), authority: Some(vec![1]) };
    let tokens = TokenRule { issuer: "ci".into(), claims: [("sub".into(), "job".into())].into() };
    let login =
        Credential::Login(LoginRule { tokens, audience: "keys".into(), max_age: "2h".parse().expect("a duration") });
    let plain = bodies().into_iter().find_map(|body| if let Body::AddClient(new) = body { Some(new) } else { None });
    let plain = plain.expect("a client");
    let client = |protocol, credentials| Body::AddClient(NewClient { protocol, credentials, ..plain.clone() });
    assert!(client(ClientProtocol::Kmip, vec![login.clone()]).check().is_err());
    assert!(client(ClientProtocol::Vault, vec![login.clone(), plain.credentials[0].clone()]).check().is_err());
    for (name, body) in [
        ("statement-v1-trust-issuer-keys", trust(IssuerKeys::Endorsed(vec![key]))),
        ("statement-v1-trust-issuer-address", trust(IssuerKeys::Published(address))),
        ("statement-v1-add-client-login", client(ClientProtocol::Vault, vec![login])),
    ] {
        let read = CheckedStatement::from_bytes(&assert_matches_golden(name, statement(&body).bytes()));
        assert_eq!((body.level(), read.expect("old files must remain readable").body()), (Level(5), Some(&body)));
    }
}

#[test]
fn only_registrations_that_name_a_key_for_attributes_need_level_4() {
    let plain = bodies().into_iter().find_map(|body| match body {
        Body::AddClient(new) => Some(new),
        _ => None,
    });
    let plain = plain.expect("a client");
    let naming = Body::AddClient(NewClient { index: Some(KeyId::from_bytes([0x83; 32])), ..plain.clone() });
    assert_eq!((Body::AddClient(plain).level(), naming.level()), (Level(3), Level(4)));
    let current = statement(&naming);
    let golden = assert_matches_golden("statement-v1-add-client-index", current.bytes());
    let read = CheckedStatement::from_bytes(&golden).expect("old files must remain readable");
    assert_eq!(read.content(), &Content::Known(naming));
}

#[test]
fn a_restore_with_heads_matches_the_golden_file_and_needs_level_5() {
    let plain = bodies().into_iter().find_map(|body| match body {
        Body::Restore(restore) => Some(restore),
        _ => None,
    });
    let mut restore = plain.expect("a restore");
    assert_eq!(Body::Restore(restore.clone()).level(), Level(3));
    for heads in [Vec::new(), vec![restore.block]] {
        restore.heads = Some(heads);
        let body = Body::Restore(restore.clone());
        assert_eq!(body.level(), Level(5));
        assert_eq!(codec::decode::<Body>(&codec::encode(&body), limits::STATEMENT_BYTES), Ok(body));
    }
    let body = Body::Restore(restore);
    let golden = assert_matches_golden("statement-v1-restore-heads", statement(&body).bytes());
    let read = CheckedStatement::from_bytes(&golden).expect("old files must remain readable");
    assert_eq!(read.content(), &Content::Known(body));
}

#[test]
fn a_key_with_an_owner_matches_the_golden_file_and_needs_level_5() {
    let plain = bodies().into_iter().find(|body| matches!(body, Body::CreateKey(_))).expect("a key");
    let owned_by = |instance: &str| {
        let Body::CreateKey(mut new) = plain.clone() else { unreachable!("a key") };
        new.owner = Some(Box::new(keymesh_wire::body::Owner { instance: instance.into(), launcher: "ci".into() }));
        Body::CreateKey(new)
    };
    assert_eq!((plain.level(), owned_by("join:db-1").level()), (Level(1), Level(5)));
    assert_matches_golden("statement-v1-create-key-owner", statement(&owned_by("join:db-1")).bytes());
    assert!(["", "a\nb", &"a".repeat(257)].iter().all(|instance| owned_by(instance).check().is_err()));
}

#[test]
fn holders_with_their_cards_match_the_golden_file_and_need_level_6() {
    let set = bodies().into_iter().find_map(|body| if let Body::NameHolders(set) = body { Some(set) } else { None });
    let mut set = set.expect("holders");
    set.holders[0].card = Some(vec![9; 40].into());
    let body = Body::NameHolders(set);
    let golden = assert_matches_golden("statement-v1-name-holders-cards", statement(&body).bytes());
    assert_eq!(
        (body.level(), CheckedStatement::from_bytes(&golden).expect("readable").body()),
        (Level(6), Some(&body))
    );
}

#[test]
fn only_generations_under_another_root_need_level_3() {
    let plain = bodies().into_iter().find_map(|body| match body {
        Body::OpenGeneration(new) => Some(new),
        _ => None,
    });
    let plain = plain.expect("a generation");
    let moved = Body::OpenGeneration(NewGeneration { root: Some(RootId::from_bytes([0x7a; 32])), ..plain.clone() });
    assert_eq!((Body::OpenGeneration(plain).level(), moved.level()), (Level(1), Level(3)));
    let encoded = codec::encode(&moved);
    assert_eq!(codec::decode::<Body>(&encoded, limits::STATEMENT_BYTES), Ok(moved));
}

#[test]
fn an_imported_version_matches_the_golden_file_and_needs_level_3() {
    let plain = bodies().into_iter().find_map(|body| match body {
        Body::AddVersion(new) => Some(new),
        _ => None,
    });
    let plain = plain.expect("a version");
    let version = WrappedVersion { origin: Some(KeyOrigin::Imported), ..plain.version.clone() };
    let imported = Body::AddVersion(NewVersion { version, ..plain });
    assert_eq!(imported.level(), Level(3));
    let golden = assert_matches_golden("statement-v1-add-version-imported", statement(&imported).bytes());
    assert_eq!(
        CheckedStatement::from_bytes(&golden).expect("old files must remain readable").content(),
        &Content::Known(imported)
    );
}

#[test]
fn a_root_with_a_hardware_term_matches_the_golden_file_and_needs_level_3() {
    let plain = RootSpec::from(vec![CommitteeSpec { members: vec![who(11), who(12)], threshold: 2, faults: 0 }]);
    let hardware = vec![HardwareTerm { name: "hsm".into(), key: vec![0x02; 33] }];
    let body = Body::ProposeRoot(RootSpec { hardware, ..plain.clone() });
    assert_eq!((Body::ProposeRoot(plain).level(), body.level()), (Level(1), Level(3)));
    let golden = assert_matches_golden("statement-v1-propose-root-hardware", statement(&body).bytes());
    assert_eq!(
        CheckedStatement::from_bytes(&golden).expect("old files must remain readable").content(),
        &Content::Known(body)
    );
}

#[test]
fn enrolment_votes_with_further_facts_match_the_golden_file_and_need_level_2() {
    let plain = bodies().into_iter().find_map(|body| match body {
        Body::VoteEnrolment(vote) => Some(vote),
        _ => None,
    });
    let plain = plain.expect("a vote");
    let further = FurtherFacts {
        attested_by: vec![EvidenceKind::AwsInstanceIdentity, EvidenceKind::AwsNitroTpm],
        measured: vec!["pcr7:0123".into()],
        boot_count: None,
        spiffe_id: Some("spiffe://example.org/web".into()),
        launcher_scope: None,
        own_keyring: None,
    };
    let facts = InstanceFacts { further: Some(further), ..plain.facts.clone() };
    let vote = Body::VoteEnrolment(EnrolmentVote { facts, ..plain.clone() });
    // The first release would reject the additional facts as malformed, so it must not try to read the statement.
    assert_eq!((Body::VoteEnrolment(plain).level(), vote.level()), (Level(1), Level(2)));
    let golden = assert_matches_golden("statement-v1-vote-enrolment-further-facts", statement(&vote).bytes());
    assert_eq!(
        CheckedStatement::from_bytes(&golden).expect("old files must remain readable").content(),
        &Content::Known(vote)
    );
}

#[test]
fn a_prepare_vote_that_is_also_ready_matches_the_golden_file() {
    let sharing = EpochRef { root: RootId::from_bytes([0x25; 32]), committee: 0, epoch: 3 };
    let vote = |ready| {
        let act = EpochMessage::Prepare { ballot: 2, transcript: BlobHash::from_bytes([0x66; 32]), ready };
        Body::Sharing(EpochStatement { sharing, act })
    };
    let golden = assert_matches_golden("statement-v1-prepare-epoch-ready", statement(&vote(true)).bytes());
    assert_eq!(
        CheckedStatement::from_bytes(&golden).expect("old files must remain readable").content(),
        &Content::Known(vote(true))
    );
    // An explicit `false` differs from an absent field and is not canonical, so it is rejected.
    let (short, long) = (codec::encode(&vote(false)), codec::encode(&vote(true)));
    assert_eq!(long.len(), short.len() + 1);
    let mut explicit = long;
    assert_eq!(explicit.pop(), Some(0xf5), "true comes last");
    explicit.push(0xf4);
    assert!(codec::decode::<Body>(&explicit, limits::STATEMENT_BYTES).is_err());
}

#[test]
fn only_placements_on_own_hardware_have_another_form_and_need_level_3() {
    let plain = bodies().into_iter().find_map(|body| match body {
        Body::PlaceNode(placement) => Some(placement),
        _ => None,
    });
    let plain = plain.expect("a placement");
    let own = Placement { own: true, ..plain.clone() };
    assert_eq!(codec::encode(&own).len(), codec::encode(&plain).len() + 1);
    assert!(!serde_json::to_string(&plain).expect("written").contains("\"own\""));
    assert_eq!((Body::PlaceNode(plain).level(), Body::PlaceNode(own).level()), (Level(1), Level(3)));
}

#[test]
fn labels_of_ciphertexts_match_the_golden_files() {
    for (label, purpose) in capsule_labels().iter().zip(["generation", "version", "sealed", "secret"]) {
        let golden = assert_matches_golden(&format!("capsule-label-v1-{purpose}"), &label.bytes());
        let encoded = golden.strip_prefix(b"keymesh capsule label v1").expect("its domain comes first");
        assert_eq!(codec::decode::<CapsuleLabel>(encoded, 1024).as_ref(), Ok(label));
    }
    for (binding, purpose) in partial_bindings().iter().zip(["lease", "release", "gateway", "seeds"]) {
        let golden = assert_matches_golden(&format!("partial-binding-v1-{purpose}"), &binding.bytes());
        let encoded = golden.strip_prefix(b"keymesh partial binding v1").expect("its domain comes first");
        assert_eq!(codec::decode::<PartialBinding>(encoded, 1024).as_ref(), Ok(binding));
    }
    let label = version_label();
    let golden = assert_matches_golden("version-label-v1", &label.bytes());
    let encoded = golden.strip_prefix(b"keymesh version label v1").expect("its domain comes first");
    assert_eq!(codec::decode::<VersionLabel>(encoded, 1024), Ok(label));
    assert_matches_golden("session-info-v1", &session_info(&session_proof()));
}

#[test]
fn audit_records_match_the_golden_files() {
    for (record, name) in audit_records().iter().zip(["whole", "bare", "receipt", "client", "code"]) {
        let golden = assert_matches_golden(&format!("audit-record-v1-{name}"), &codec::encode(record));
        let read = codec::decode::<AuditRecord>(&golden, AuditRecord::LIMIT);
        assert_eq!(read.as_ref(), Ok(record));
        let text = serde_json::to_string(record).expect("written");
        assert_eq!(serde_json::from_str::<AuditRecord>(&text).expect("read"), *record);
    }
}

#[test]
fn ids_of_keyrings_and_keys_match_the_golden_file() {
    let (document, nonce) = (DocumentId::from_bytes([0x41; 32]), Nonce::from_bytes([0x29; 16]));
    let keyring = keyring_id(&document, &who(1), &nonce);
    let key = key_id(&document, &who(1), &nonce);
    assert_matches_golden("claimed-ids-v1", &[*keyring.as_bytes(), *key.as_bytes()].concat());
}

#[test]
fn messages_of_fleets_match_the_golden_files() {
    use keymesh_wire::body::{EnrolmentVote, OwnKey, Owner, Revocation, Subject, VoteTerm};
    use keymesh_wire::fleet::{Application, VersionRequest};
    use keymesh_wire::request::EnrolmentRequest;

    let application = Application { fleet: "web".into(), nonce: Nonce::from_bytes([0x29; 16]), promise: None };
    let EnrolmentRequest { suite, tenant, request, agent, issued, .. } = enrolment_request();
    let key = OwnKey { owner: Owner { instance: "aws:1:i-1".into(), launcher: "fleet:web".into() }, number: 1 }
        .id(&tenant, &keyring());
    let challenge = keymesh_wire::evidence::Challenge::of_fleet(&tenant, &application, &agent);
    let evidence = challenge.audience().into_bytes();
    let joining = EnrolmentRequest { evidence, fleet: Some(application), ..enrolment_request() };
    check_signed("enrolment-request-v1-fleet", &joining, &identity(6));
    let adding = VersionRequest {
        suite,
        tenant,
        request,
        agent,
        issued,
        key,
        version: VersionId::from_bytes([1; 16]),
        generated: issued,
        root: RootId::from_bytes([2; 32]),
        capsule: vec![3; 8],
        envelope: None,
        envelope_bytes: Vec::new(),
    };
    check_signed("version-request-v1", &adding, &identity(6));

    let vote =
        bodies().into_iter().find_map(|body| if let Body::VoteEnrolment(vote) = body { Some(vote) } else { None });
    let term = Some(VoteTerm { until: issued, admitted: Some(issued), promise: None });
    let mut vote = EnrolmentVote { term, ..vote.expect("a vote") };
    let further = vote.facts.further.get_or_insert_default();
    (further.attested_by, further.own_keyring) = (vec![keymesh_wire::body::EvidenceKind::OidcToken], Some(keyring()));
    let revocation = Revocation { subject: Subject::Fleet("web".into()), reason: "gone".into() };
    for body in [Body::VoteEnrolment(vote), Body::Revoke(revocation)] {
        let golden = assert_matches_golden(&format!("statement-v1-{}-fleet", body.kind()), statement(&body).bytes());
        assert_eq!(body.level(), Level(5));
        assert_eq!(CheckedStatement::from_bytes(&golden).expect("readable").content(), &Content::Known(body));
    }
}

#[test]
fn every_golden_file_is_checked_by_a_test() {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let files = std::fs::read_dir(directory).expect("the directory exists").count();
    assert_eq!(files, KINDS + 120);
}

fn hybrid_secret() -> HybridSecret {
    HybridSecret::from_secret(Secret32::from_array(&mut [1; 32]))
}

#[test]
fn hybrid_sealing_matches_the_golden_files() {
    let secret = hybrid_secret();
    assert_matches_golden("hybrid-request-id-v2", request_id(secret.public()).as_bytes());
    let sealed = hybrid::seal_to(secret.public(), b"info", b"", b"a key", &mut ChaCha20Rng::seed_from_u64(2));
    let golden = assert_matches_golden("hybrid-sealed-v2", &sealed);
    assert_eq!(hybrid::open_with(&secret, b"info", b"", &golden).expect("opens").expose_secret(), b"a key");
}

#[test]
fn backups_of_both_suites_match_the_golden_files() {
    let (classical, hybrid) = (SealingSecret::from_secret(Secret32::from_array(&mut [3; 32])), hybrid_secret());
    let mut rng = ChaCha20Rng::seed_from_u64(4);
    let (name, key) = ("ann".to_owned(), classical.public());
    let records = vec![Record::Ciphertext { bytes: vec![5; 8] }];
    for (file, (mut sealer, first)) in [
        ("backup-v1", BackupSealer::new(&[(name.clone(), key)], &mut rng)),
        ("backup-v2", BackupSealer::hybrid(&[(name, key, hybrid.public().clone())], &mut rng)),
    ] {
        let part = sealer.seal(records.clone(), Place::Last, &mut rng);
        let golden = assert_matches_golden(file, &[&first[..], &part].concat());
        let (header, part) = (&golden[MAGIC.len() + 4..first.len()], &golden[first.len() + 5..]);
        let mut opener = BackupOpener::with_keys(header, &classical, Some(&hybrid)).expect("its recipient");
        assert_eq!(opener.open(Place::Last, part).as_ref(), Ok(&records));
    }
}

#[test]
fn an_issuer_keeps_its_name_in_entries() {
    use keymesh_wire::body::EvidenceKind;
    use keymesh_wire::entries::EvidenceEntry;

    let issuer =
        EvidenceEntry { hash: BlobHash::of(b""), kind: EvidenceKind::OidcToken, der: Vec::new(), unendorsed: false };
    let json = serde_json::to_value(&issuer).expect("JSON");
    assert_eq!(json["kind"], "evidence-9");
    assert_eq!(serde_json::from_str(&json.to_string()).ok(), Some(issuer));
}
