//! Tests that a confidential machine gets keys only with a fresh quote, whichever way it asks.

use std::sync::LazyLock;

use keymesh_clouds::tdx::{Chip, Intel, revocations};
use keymesh_documents::facts;
use keymesh_wire::body::{Body, EnrolmentVote, EvidenceRoot, FurtherFacts};
use keymesh_wire::gateway::{GatewayRequest, GatewayTask};
use keymesh_wire::ids::{KeyId, RequestId, StatementId};
use keymesh_wire::request::{QuorumRequest, Receipt, SessionProof};
use keymesh_wire::right::AccessStatus;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::statement::{CheckedStatement, Statement};
use keymesh_wire::suite::{Level, Suite};
use keymesh_wire::time::{Millis, Now};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::*;
use crate::custody::memory::CustodianMemory;
use crate::custody::message::CustodyMessage;
use crate::custody::partial::decide_quorum;
use crate::custody::partial::tests::{Blind, blind};
use crate::custody::request::{CustodyRequest, quote_to_forward};
use crate::custody::test_mesh::{CUSTODIANS, NOW, TestMesh};
use crate::evidence::read_trusted;
use crate::release::{Assume, Decision, ReleaseRequest, RequestHistory, access_status, decide, refusal};
use crate::state::tests::document_builder::{Folded, blob, identity, nonce, policy, who};

const KIND: EvidenceKind = EvidenceKind::TdxQuote;
const NO_QUOTE: Option<RefusalReason> = Some(RefusalReason::NoQuote { kind: KIND });

/// The time at which Intel's files were issued, in seconds, and one at which they have long expired.
const ISSUED: u64 = 1_700_000_000;
const LATER: WallTime = WallTime(1_800_000_000_000);

static INTEL: LazyLock<Intel> = LazyLock::new(Intel::default);

fn register(name: &str, byte: u8) -> String {
    format!("{name}:{}", format!("{byte:02x}").repeat(48))
}

/// Returns the vote for the machine `cvm`, which enrolled with [`Chip::default`].
fn vote() -> Body {
    let measured = [("mrtd", 0x91), ("rtmr0", 0xa0), ("rtmr1", 0xa1), ("rtmr2", 0xa2), ("rtmr3", 0)];
    let measured = measured.map(|(name, byte)| register(name, byte)).into();
    let further = Some(FurtherFacts { attested_by: vec![KIND], measured, ..FurtherFacts::default() });
    let facts = InstanceFacts { further, ..facts("i-2") };
    let (agent, evidence, ticket, launcher) = (who("cvm"), blob("quote"), nonce("cvm"), who("deploy"));
    Body::VoteEnrolment(EnrolmentVote { agent, facts, evidence, ticket, launcher, term: None })
}

fn with_register(index: usize, byte: u8) -> Chip {
    let mut chip = Chip::default();
    chip.registers[index] = [byte; 48];
    chip
}

fn quote<T: Signable>(chip: &Chip, request: &Verified<T>) -> Vec<u8> {
    codec::encode(&Piece::new(KIND, [INTEL.quote(chip, &Challenge::of_request(request).report_data())]))
}

fn recipient(seed: u64) -> [u8; 32] {
    *SealingSecret::random(&mut ChaCha20Rng::seed_from_u64(seed)).public().as_bytes()
}

struct Scene {
    fixture: TestMesh,
    quorum_key: KeyId,
    view: Arc<View>,
}

impl Scene {
    /// Creates a tenant with the machine `cvm`, which permits all keys under this condition.
    fn new(condition: &str) -> Self {
        let Blind { mut fixture, key } = blind();
        fixture.raise_to_level_4();
        for (_, file) in INTEL.files(ISSUED) {
            let certificate = read_trusted(KIND, &file, None).expect("a file").pop().expect("a file");
            fixture
                .tenant
                .propose_and_endorse(&["ann", "bob"], &Body::TrustEvidence(EvidenceRoot { kind: KIND, certificate }));
        }
        fixture.tenant.sign("ann", &policy(&format!("permit(principal, action, resource) when {{ {condition} }};")));
        for custodian in CUSTODIANS {
            fixture.tenant.sign(custodian, &vote());
        }
        fixture.agree_on_block(4);
        Self { view: fixture.node("n3").view().clone(), fixture, quorum_key: key }
    }

    fn proof(&self, agent: &str, seed: u64) -> Verified<SessionProof> {
        let (mesh, tenant, recipient) = (self.fixture.mesh_id(), self.fixture.tenant_id(), recipient(seed));
        let proof = SessionProof {
            suite: Suite::V1,
            mesh,
            node: who("n3"),
            tenant,
            agent: who(agent),
            exporter: [1; 32],
            recipient,
        };
        Verified::sign(proof, &identity(agent))
    }

    fn shown(&self, proof: &Verified<SessionProof>, quote: &[u8]) -> ShownQuote {
        ShownQuote::of(proof, self.fixture.tenant_id(), Some(quote)).expect("not too long").expect("a quote")
    }

    /// Returns a request for the leased key, in a session with a quote of this chip.
    fn in_session(&self, chip: &Chip) -> ReleaseRequest {
        let proof = self.proof("cvm", 1);
        self.request(self.shown(&proof, &quote(chip, &proof)).status(&self.view, LATER))
    }

    fn request(&self, quote: Attestation) -> ReleaseRequest {
        ReleaseRequest {
            agent: who("cvm"),
            tenant: self.fixture.tenant_id(),
            key: self.fixture.key,
            version: None,
            request: RequestId::from_bytes([1; 16]),
            trace: None,
            remembered: RequestHistory { quote, ..RequestHistory::default() },
            client: None,
        }
    }

    fn refusal(&self, request: &ReleaseRequest) -> Option<RefusalReason> {
        refusal(self.view.tenant(&request.tenant).expect("served"), request, Assume::Nothing, NOW.wall)
    }

    fn keeps(&self, request: &ReleaseRequest) -> bool {
        matches!(access_status(&self.view, request, NOW).0, AccessStatus::Holds(_))
    }

    /// Returns the request for a key that a custodian finds in a forwarded message.
    fn forwarded(&self, message: &CustodyMessage) -> ReleaseRequest {
        let message = CustodyMessage::from_frame(&message.to_frame()).expect("a message");
        let request = CustodyRequest::open(&who("n2"), &message).expect("a request");
        request.as_release(&CustodianMemory::new(Millis(0)), &self.view, LATER).expect("for a key")
    }
}

#[track_caller]
fn assert_invalid(reason: Option<RefusalReason>, words: &str) {
    assert!(matches!(&reason, Some(RefusalReason::InvalidQuote(why)) if why.contains(words)), "{reason:?}");
}

#[test]
fn a_session_needs_its_own_valid_quote_whatever_the_policy_says() {
    let scene = Scene::new("true");
    let good = scene.in_session(&Chip::default());
    assert!(matches!(decide(&scene.view, &good, NOW).0, Decision::NeedLease { .. }), "although Intel's files expired");
    let without = scene.request(Attestation::default());
    assert_eq!(scene.refusal(&without), NO_QUOTE);
    assert!(matches!(decide(&scene.view, &without, NOW).0, Decision::Refuse));
    assert!(scene.keeps(&good) && !scene.keeps(&without));
    assert_invalid(scene.refusal(&scene.in_session(&Chip { attributes: 1, ..Chip::default() })), "debug");
    assert_invalid(
        scene.refusal(&scene.in_session(&Chip { components: [4; 16], ..Chip::default() })),
        "not up to date",
    );

    let proof = scene.proof("cvm", 1);
    let of_enrolment = Challenge::new(&scene.fixture.tenant_id(), None, &who("cvm")).report_data();
    for (bytes, words) in [
        (quote(&Chip::default(), &scene.proof("cvm", 2)), "not this enrolment or request"),
        (
            codec::encode(&Piece::new(KIND, [INTEL.quote(&Chip::default(), &of_enrolment)])),
            "not this enrolment or request",
        ),
        (codec::encode(&Piece::new(EvidenceKind::JoinToken, [b"i-2".to_vec()])), "enrolled with tdx-quote"),
        (vec![0xff], "malformed"),
    ] {
        assert_invalid(scene.refusal(&scene.request(scene.shown(&proof, &bytes).status(&scene.view, LATER))), words);
    }
    let long = ShownQuote::of(&proof, scene.fixture.tenant_id(), Some(&vec![0; limits::QUOTE_BYTES + 1]));
    assert_eq!(long.expect_err("too long").code, Code::Malformed);

    let tenant = scene.view.tenant(&good.tenant).expect("served");
    assert!(good.remembered.quote.is_enough_for(tenant, &who("cvm")));
    assert!(!Attestation::default().is_enough_for(tenant, &who("cvm")));
    assert!(Attestation::default().is_enough_for(tenant, &who("agent")));
}

#[test]
fn a_quote_does_not_make_an_ordinary_machine_confidential() {
    let scene = Scene::new("context.memory_encrypted");
    let proof = scene.proof("agent", 1);
    let status = scene.shown(&proof, &quote(&Chip::default(), &proof)).status(&scene.view, LATER);
    let request = ReleaseRequest { agent: who("agent"), ..scene.request(status) };
    assert!(matches!(scene.refusal(&request), Some(RefusalReason::Policy(_))));
}

#[test]
fn each_custodian_verifies_the_quote_of_a_blind_release_and_of_a_gateway() {
    let scene = Scene::new("true");
    let (tenant, request, key) = (scene.fixture.tenant_id(), RequestId::from_bytes([2; 16]), scene.quorum_key);
    let (suite, agent, issued, version) = (Suite::V1, who("cvm"), LATER, None);
    let now = Now { wall: LATER, ..NOW };
    let signed = |seed| {
        let (recipient, receipt) = (recipient(seed), Receipt::default());
        let request = QuorumRequest { suite, tenant, request, agent, issued, key, version, recipient, receipt };
        Verified::sign(request, &identity("cvm"))
    };
    let reason = |quote: Option<Vec<u8>>| {
        let asked =
            scene.forwarded(&CustodyMessage::QuorumAsk(signed(1).bytes().to_vec(), None, quote.map(Into::into)));
        decide_quorum(&scene.view, &signed(1), None, asked.remembered, now).0.err().map(|refusal| refusal.reason)
    };
    assert_eq!(reason(Some(quote(&Chip::default(), &signed(1)))), None);
    assert_eq!(reason(None), NO_QUOTE.map(|reason| reason.to_string()));
    let for_other_key = reason(Some(quote(&Chip::default(), &signed(2))));
    assert!(for_other_key.is_some_and(|reason| reason.contains("not this enrolment or request")));

    let (client, recipient, task) = ("web".to_owned(), recipient(1), GatewayTask::Derive(Vec::new()));
    let (proof, origin) = (None, None);
    let request =
        GatewayRequest { suite, tenant, request, agent, issued, client, key, version, recipient, task, proof, origin };
    let request = Verified::sign(request, &identity("cvm"));
    let reason = |quote: Option<Vec<u8>>| {
        scene.refusal(&scene.forwarded(&CustodyMessage::GatewayAsk(
            request.bytes().to_vec(),
            None,
            quote.map(Into::into),
        )))
    };
    assert_eq!(reason(None), NO_QUOTE);
    assert!(matches!(reason(Some(quote(&Chip::default(), &request))), Some(RefusalReason::NoClient { .. })));
}

#[test]
fn policies_read_the_measurements_of_the_fresh_quote() {
    let scene = Scene::new(&format!("context.measured.contains({:?})", register("rtmr1", 0xb1)));
    assert!(matches!(scene.refusal(&scene.in_session(&Chip::default())), Some(RefusalReason::Policy(_))));
    assert_eq!(scene.refusal(&scene.in_session(&with_register(2, 0xb1))), None);

    let scene = Scene::new(&format!("context.measured.contains({:?})", register("rtmr1", 0xa1)));
    assert_eq!(scene.refusal(&scene.in_session(&Chip::default())), None);
    assert_eq!(scene.refusal(&scene.request(Attestation::ASSUMED)), None);
    let altered = scene.in_session(&with_register(2, 0xb1));
    let reason = scene.refusal(&altered).expect("refused").to_string();
    assert!(reason.ends_with(&format!("the machine shows {}", register("rtmr1", 0xb1))), "{reason}");
    assert!(!scene.keeps(&altered));
}

#[test]
fn a_machine_that_has_opened_its_root_keeps_the_key_but_does_not_get_it_again() {
    let scene = Scene::new(&format!("context.measured.contains({:?})", register("rtmr3", 0)));
    let extended = scene.in_session(&with_register(4, 7));
    assert!(matches!(scene.refusal(&extended), Some(RefusalReason::Policy(_))));
    assert!(scene.keeps(&extended));
}

#[test]
fn a_session_is_verified_once_and_again_after_intel_has_revoked_its_host() {
    let mut scene = Scene::new("true");
    let (chip, proof) = (with_register(2, 0xb1), scene.proof("cvm", 1));
    let mut shown = scene.shown(&proof, &quote(&chip, &proof));
    let tenant = scene.view.tenant(&proof.tenant).expect("served").clone();
    let mut prepared = || {
        let bound = tenant.agents[&who("cvm")].values().next().expect("bound");
        tenant.subject(&shown.status(&scene.view, LATER).machine(bound).expect("valid"))
    };
    assert!(Arc::ptr_eq(&prepared(), &prepared()), "a second release verifies and prepares nothing");
    let certificate = revocations(&INTEL.authority, ISSUED + 1, 30, &[chip.serial]);
    let trust = Body::TrustEvidence(EvidenceRoot { kind: KIND, certificate });
    scene.fixture.tenant.propose_and_endorse(&["ann", "bob"], &trust);
    scene.fixture.agree_on_block(5);
    scene.view = scene.fixture.node("n3").view().clone();
    assert_invalid(scene.refusal(&scene.request(shown.status(&scene.view, LATER))), "revoked");
}

#[test]
fn the_quote_of_an_old_request_is_not_verified() {
    let scene = Scene::new("true");
    let proof = scene.proof("cvm", 1);
    let shown = scene.shown(&proof, &quote(&Chip::default(), &proof));
    let status = |issued| Attestation::of(Some(shown.clone()), issued, &scene.view, LATER);
    assert!(matches!(status(LATER).quote, QuoteStatus::Valid(_)));
    assert_eq!(status(WallTime(LATER.0 - scene.view.clock_tolerance.0 - 1)), Attestation::default());
}

#[test]
fn a_vote_that_names_level_3_is_read_as_earlier_versions_read_it() {
    let statement = Statement {
        suite: Suite::V1,
        level: Level(3),
        author: who("n1"),
        document: Some(TestMesh::new().tenant_id().into()),
        parents: vec![StatementId::from_bytes([1; 32])],
        time: LATER,
        body: codec::encode(&vote()),
    };
    let signed = Verified::sign(statement, &identity("n1"));
    let read = CheckedStatement::from_bytes(signed.bytes()).expect("level 3 accepts any kind of evidence");
    let Some(Body::VoteEnrolment(vote)) = read.body() else { panic!("not a vote") };
    assert_eq!(vote.facts.further.as_ref().expect("further facts").attested_by, [EvidenceKind::Other(KIND.number())]);
}

#[test]
fn nodes_of_earlier_versions_get_neither_the_binding_nor_quotes() {
    assert_eq!(vote().level(), Level(4));
    let mut fixture = TestMesh::new();
    let amd = Body::TrustEvidence(EvidenceRoot { kind: EvidenceKind::SnpReport, certificate: vec![1] });
    let intel = Body::TrustEvidence(EvidenceRoot { kind: KIND, certificate: vec![2] });
    for body in [&amd, &intel] {
        fixture.tenant.propose_and_endorse(&["ann", "bob"], body);
    }
    for custodian in CUSTODIANS {
        fixture.tenant.sign(custodian, &vote());
    }
    fixture.agree_on_block(1);
    let state = fixture.tenant.tenant_now();
    assert!(!state.enrolments.contains_key(&facts("i-2").instance), "earlier versions ignore these votes");
    assert!(state.evidence_roots.is_empty(), "so no confidential machine can enrol");
    assert_eq!(quote_to_forward(&state, Some(vec![1])), None);
}

#[test]
fn an_exception_needs_level_5_and_also_ends_for_an_open_session() {
    use crate::cold_store::Ciphertexts;
    use crate::custody::test_mesh::copy;
    use crate::state::DocumentState;
    let scene = Scene::new("true");
    let proof = scene.proof("cvm", 1);
    let exception = Exception { platform: "00806F050000".parse().expect("a family"), until: LATER };
    for (level, counts) in [(4, false), (5, true)] {
        let mut state = scene.view.tenant(&proof.tenant).expect("served").tenant().clone();
        state.level = Some(Level(level));
        state.evidence_roots.insert(blob("exception"), (KIND, exception.to_trusted()));
        let document = Arc::new(DocumentState::Tenant(state));
        let held = TenantView::build(&document, None, Ciphertexts::default(), &mut Default::default());
        let tenants = [(proof.tenant, Arc::new(held.expect("a tenant")))].into_iter().collect();
        let view = View { tenants, ..copy(&scene.view) };
        let mut shown = scene.shown(&proof, &quote(&Chip { components: [4; 16], ..Chip::default() }, &proof));
        assert_eq!(matches!(shown.status(&view, LATER).quote, QuoteStatus::Valid(_)), counts, "{level}");
        assert!(matches!(shown.status(&view, WallTime(LATER.0 + 1)).quote, QuoteStatus::Invalid(_)));
    }
}
