use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use keymesh_client::client::Trust;
use keymesh_client::names::Candidate;
use keymesh_custody::hardware::SoftwareKey;
use keymesh_custody::{Capsule, Committee, Dkg, DkgMessage, KeyShare, MemberIndex, Outcome, Output, open_partial};
use keymesh_wire::body::{Contribution, HardwareTerm};
use keymesh_wire::ids::{KeyringId, RootId};
use keymesh_wire::label::PartialBinding;
use keymesh_wire::sealing::{self, SealingPublic};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::*;
use crate::fake::{self, FakeNode, Reply, identity, tenant};
use crate::keys::{self, Class};
use crate::node_pool::{NodePool, Times};

const NOW: WallTime = WallTime(1_000_000);

fn rng(seed: u64) -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(seed)
}

/// Runs a key generation of `t` of `n` among honest members.
pub(crate) fn generate(t: u8, n: u8, seed: u64) -> Vec<Outcome<Ristretto>> {
    let committee = Committee::new((1..=n).map(|i| [i; 32]).collect(), t).expect("a committee");
    let members: Vec<MemberIndex> = committee.threshold().indexes().collect();
    let (mut runs, mut queue, mut done) = (Vec::new(), Vec::new(), Vec::new());
    let mut rng = rng(seed);
    let mut sort = |from: MemberIndex, outputs: Vec<Output<Ristretto>>, queue: &mut Vec<_>| {
        for output in outputs {
            match output {
                Output::ToAll(broadcast) => queue.extend(
                    members
                        .iter()
                        .filter(|to| **to != from)
                        .map(|to| (from, *to, DkgMessage::Broadcast(broadcast.clone()))),
                ),
                Output::ToOne { to, sub_share } => queue.push((from, to, DkgMessage::SubShare(sub_share))),
                Output::Done(outcome) => done.push(*outcome),
                Output::Aborted(abort) => panic!("{abort}"),
            }
        }
    };
    for me in &members {
        let (run, outputs) = Dkg::start(committee.clone(), *me, b"test", &mut rng).expect("a run");
        runs.push(run);
        sort(*me, outputs, &mut queue);
    }
    while !queue.is_empty() {
        let (from, to, message) = queue.remove(0);
        let outputs = runs[usize::from(to.get()) - 1].handle(from, message).expect("taken");
        sort(to, outputs, &mut queue);
    }
    done.sort_by_key(|outcome| outcome.share.index());
    assert_eq!(done.len(), usize::from(n));
    done
}

/// A root of one committee with its custodians, and a key that is sealed to it.
pub(crate) struct World {
    shares: Vec<KeyShare<Ristretto>>,
    pub(crate) public: RootPublic<Ristretto>,
    pub(crate) label: CapsuleLabel,
    pub(crate) capsule: Vec<u8>,
    hardware: Vec<HardwareTerm>,
}

const KEY: KeyId = KeyId::from_bytes([3; 32]);
const VERSION: VersionId = VersionId::from_bytes([4; 16]);

impl World {
    pub(crate) fn new(mesh: MeshId) -> Self {
        let outcomes = generate(3, 5, 1);
        let public = outcomes[0].public.clone();
        let label = CapsuleLabel {
            suite: Suite::V1,
            mesh,
            tenant: tenant(),
            root: RootId::from_bytes([6; 32]),
            keyring: KeyringId::from_bytes([7; 32]),
            purpose: CapsulePurpose::Version { key: KEY, version: VERSION },
        };
        let data = DataKey::new(&SecretBytes::from_vec(vec![42; 64])).expect("a key");
        let (capsule, _) = seal_version(&label, std::slice::from_ref(&public), &data, &mut rng(2)).expect("sealed");
        let shares = outcomes.into_iter().map(|outcome| outcome.share).collect();
        Self { shares, public, label, capsule, hardware: Vec::new() }
    }

    /// Seals the key to a hardware term, too. Returns the key of the term.
    fn with_hardware(mesh: MeshId) -> (Self, SoftwareKey) {
        let (world, token) = (Self::new(mesh), SoftwareKey::generate(&mut rng(20)));
        let (publics, terms) = (std::slice::from_ref(&world.public), [token.public()]);
        let capsule = StoredCapsule::seal(&world.label.bytes(), publics, &terms, &[42; 64], &mut rng(21));
        let capsule = capsule.expect("within limits").to_bytes();
        let hardware = vec![HardwareTerm { name: "hsm".into(), key: token.public().to_bytes().to_vec() }];
        (Self { capsule, hardware, ..world }, token)
    }

    fn binding(&self, committee: u8, custodian: NodeId, request: &QuorumRequest) -> PartialBinding {
        PartialBinding {
            suite: Suite::V1,
            purpose: PartialPurpose::Release,
            tenant: request.tenant,
            request: request.request,
            capsule: BlobHash::of(&self.capsule),
            recipient: request.recipient,
            root: self.label.root,
            committee,
            epoch: 0,
            custodian,
            expires: request.issued.plus(keymesh_wire::time::Millis::seconds(60)),
        }
    }

    /// Returns the capsule as its recipient verifies it.
    fn verified(&self) -> Layers {
        let answer = self.answer(Vec::new());
        stored_capsule(self.label.mesh, self.label.tenant, &answer, std::slice::from_ref(&self.public)).expect("valid")
    }

    /// Returns the value that a token with this key computes for the hardware term.
    fn value(&self, token: &SoftwareKey, request: &QuorumRequest) -> SealedPartial {
        let Layers { capsule, hardware, .. } = self.verified();
        let value = token.answer(hardware.question().expect("a term")).expect("a point");
        let signer = identity(120);
        let binding = self.binding(1, signer.principal(), request);
        let (recipient, head) =
            (SealingPublic::from_bytes(request.recipient).expect("a key"), capsule.head().to_bytes());
        SealedPartial {
            custodian: binding.custodian,
            committee: binding.committee,
            epoch: binding.epoch,
            expires: binding.expires,
            sealed: Contribution::seal(&recipient, &binding, &head, value.expose(), &signer, &mut rng(22)),
            audit: AuditRef { node: binding.custodian, sequence: 1 },
        }
    }

    pub(crate) fn partial(&self, share: usize, request: &QuorumRequest) -> SealedPartial {
        self.partial_with(share, request, |_| ())
    }

    fn partial_with(
        &self,
        share: usize,
        request: &QuorumRequest,
        alter: impl Fn(&mut PartialBinding),
    ) -> SealedPartial {
        let capsule = self.verified().capsule;
        let signer = identity(100 + share as u8);
        let custodian = signer.principal();
        let mut binding = self.binding(0, custodian, request);
        let honest = binding.clone();
        alter(&mut binding);
        let partial = open_partial(&self.shares[share], &capsule, &binding.bytes(), &mut rng(9)).expect("a partial");
        let recipient = SealingPublic::from_bytes(request.recipient).expect("a key");
        // Always seal with the honest binding, so that only the proof exposes the altered one.
        let (head, bytes) = (capsule.head().to_bytes(), partial.to_bytes());
        let sealed = Contribution::seal(&recipient, &honest, &head, &bytes, &signer, &mut rng(10 + share as u64));
        SealedPartial {
            custodian,
            committee: 0,
            epoch: 0,
            expires: honest.expires,
            sealed,
            audit: AuditRef { node: custodian, sequence: 1 },
        }
    }

    pub(crate) fn answer(&self, partials: Vec<SealedPartial>) -> QuorumReleased {
        let (CapsulePurpose::Version { key, version } | CapsulePurpose::Secret { key, version }) = self.label.purpose
        else {
            panic!("no version")
        };
        QuorumReleased {
            envelope: None,
            key,
            version,
            keyring: self.label.keyring,
            root: self.label.root,
            capsule: self.capsule.clone(),
            committees: vec![self.public.to_bytes()],
            hardware: self.hardware.clone(),
            partials,
        }
    }
}

fn mesh() -> MeshId {
    MeshId::from_bytes([1; 32])
}

fn wanted(mesh: MeshId) -> KeyRequest {
    KeyRequest { mesh, tenant: tenant(), key: KEY, version: None, root: None, receipt: Receipt::default() }
}

fn question() -> BlindReleaseRequest {
    BlindReleaseRequest::new(&wanted(mesh()), &identity(5), NOW, &mut rng(3))
}

#[test]
fn any_three_of_five_partials_open_the_key() {
    let (world, question) = (World::new(mesh()), question());
    for chosen in [[0, 1, 2], [4, 2, 0], [1, 3, 4]] {
        let partials = chosen.map(|share| world.partial(share, question.request())).to_vec();
        let got = question.open(&world.answer(partials), None, NOW).expect("a key");
        assert_eq!(got.key.expose_secret(), [42; 64]);
        assert_eq!((got.version, got.audits.len(), got.warnings.len()), (VERSION, 3, 0));
        assert_eq!(got.root, RootPin::of(std::slice::from_ref(&world.public)));
    }
}

#[test]
fn a_key_under_a_hardware_term_also_needs_the_value_of_its_token() {
    let ((world, token), question) = (World::with_hardware(mesh()), question());
    let open = |value: Option<&SoftwareKey>| {
        let value = value.map(|key| world.value(key, question.request()));
        let partials = [0, 1, 2].map(|share| world.partial(share, question.request()));
        question.open(&world.answer(partials.into_iter().chain(value).collect()), None, NOW)
    };
    let got = open(Some(&token)).expect("a key");
    assert_eq!((got.key.expose_secret(), got.audits.len(), got.warnings.len()), ([42; 64].as_slice(), 4, 0));
    let missing = open(None).expect_err("a refusal");
    assert!(matches!(missing, QuorumError::Combine { source: CombineError::MissingTerm { term: 0 }, .. }));
    let other = SoftwareKey::generate(&mut rng(23));
    let QuorumError::Combine { warnings, .. } = open(Some(&other)).expect_err("a refusal") else { panic!("it opens") };
    let [warning] = warnings.as_slice() else { panic!("{warnings:?}") };
    assert_eq!(warning.custodian, identity(120).principal());
    assert_eq!(warning.fault, Fault::HardwareTerm { name: "hsm".into() });
}

#[test]
fn two_partials_are_not_enough() {
    let (world, question) = (World::new(mesh()), question());
    let partials = vec![world.partial(0, question.request()), world.partial(1, question.request())];
    let error = question.open(&world.answer(partials), None, NOW).expect_err("a refusal");
    assert!(matches!(error, QuorumError::Combine { source: CombineError::NotEnough { have: 2, need: 3, .. }, .. }));
}

#[test]
fn names_a_custodian_with_an_invalid_partial_and_opens_with_the_others() {
    let (world, question) = (World::new(mesh()), question());
    // This partial was made for another request but sealed for this one. Combining cannot detect that, but the proof
    // can.
    let bad = world.partial_with(0, question.request(), |binding| binding.epoch = 9);
    let mut foreign = world.partial(1, question.request());
    foreign.custodian = identity(77).principal();
    let mut late = world.partial(4, question.request());
    late.expires = WallTime(NOW.0 - 1);
    let mut partials =
        vec![bad, foreign, late, world.partial(2, question.request()), world.partial(3, question.request())];
    // The maker of a capsule can compute the right value without a share, so only the proof counts.
    assert!(question.open(&world.answer(partials.clone()), None, NOW).is_err());
    partials.push(world.partial(1, question.request()));
    let got = question.open(&world.answer(partials.clone()), None, NOW).expect("a key");
    let faults: Vec<_> = got.warnings.iter().map(|warning| (warning.custodian, warning.fault.clone())).collect();
    assert_eq!(faults[..2], [(identity(77).principal(), Fault::NotForUs), (identity(104).principal(), Fault::Expired)]);
    assert!(matches!(faults[2..], [(liar, Fault::Proof(_))] if liar == identity(100).principal()), "{faults:?}");

    // Another custodian's value under this one's index does spoil the combination.
    let stolen = {
        let world = World {
            shares: generate(3, 5, 8).into_iter().map(|outcome| outcome.share).collect(),
            ..World::new(mesh())
        };
        // A share of another root cannot even be used for this capsule.
        let capsule = Capsule::<Ristretto>::from_bytes(&world.capsule).expect("a capsule");
        let capsule = capsule.verify(&world.label.bytes(), std::slice::from_ref(&world.public)).expect("verified");
        open_partial(&world.shares[0], &capsule, b"", &mut rng(1)).is_err()
    };
    assert!(stolen);
    for signs in [true, false] {
        partials = [1, 2, 3].map(|share| world.partial(share, question.request())).to_vec();
        partials.insert(0, swap_value(&world, &question, 0, signs));
        let got = question.open(&world.answer(partials), None, NOW).expect("a key");
        assert_eq!(got.key.expose_secret(), [42; 64]);
        let [warning] = got.warnings.as_slice() else { panic!("{:?}", got.warnings) };
        assert_eq!(warning.custodian, identity(100).principal());
        assert!(matches!(warning.fault, Fault::Proof(_)), "{warning}");
        let shown = warning.proof.as_ref().map(|proof| proof.claim().expect("its word").binding.custodian);
        assert_eq!(shown, signs.then_some(warning.custodian), "there must be a proof only if the custodian signed");
        assert_eq!(warning.to_string().contains("the node that forwarded it"), !signs, "{warning}");
    }
}

/// Returns a partial of custodian `share` with a wrong value: the point R of the capsule.
fn swap_value(world: &World, question: &BlindReleaseRequest, share: usize, signs: bool) -> SealedPartial {
    let mut sealed = world.partial(share, question.request());
    let binding = PartialBinding {
        suite: Suite::V1,
        purpose: PartialPurpose::Release,
        tenant: tenant(),
        request: question.request().request,
        capsule: BlobHash::of(&world.capsule),
        recipient: question.request().recipient,
        root: world.label.root,
        committee: 0,
        epoch: 0,
        custodian: sealed.custodian,
        expires: sealed.expires,
    };
    let given = Contribution::open(&question.recipient, &binding, &sealed.sealed).expect("opens");
    let point_head = [0x58, 0x20];
    let place = |bytes: &[u8]| bytes.windows(2).position(|pair| pair == point_head).expect("a point") + 2;
    let (from, to) = (place(&world.capsule), place(given.partial()));
    let mut altered = given.partial().to_vec();
    altered[to..to + 32].copy_from_slice(&world.capsule[from..from + 32]);
    let recipient = SealingPublic::from_bytes(question.request().recipient).expect("a key");
    sealed.sealed = match signs {
        true => {
            let capsule = Capsule::<Ristretto>::from_bytes(&world.capsule).expect("a capsule");
            let capsule = capsule.verify(&world.label.bytes(), std::slice::from_ref(&world.public)).expect("verified");
            let (head, signer) = (capsule.head().to_bytes(), identity(100 + share as u8));
            Contribution::seal(&recipient, &binding, &head, &altered, &signer, &mut rng(5))
        }
        false => {
            let unsigned = [&[0; 64][..], &altered].concat();
            sealing::seal_to(&recipient, &binding.bytes(), b"", &unsigned, &mut rng(5))
        }
    };
    sealed
}

#[test]
fn rejects_partials_for_another_request() {
    let world = World::new(mesh());
    let (asked, other) = (question(), BlindReleaseRequest::new(&wanted(mesh()), &identity(5), NOW, &mut rng(4)));
    let partials = [0, 1, 2].map(|share| world.partial(share, other.request())).to_vec();
    let error = asked.open(&world.answer(partials), None, NOW).expect_err("a refusal");
    let QuorumError::Combine { warnings, .. } = error else { panic!("{error}") };
    assert!(warnings.len() == 3 && warnings.iter().all(|warning| warning.fault == Fault::NotForUs));
}

#[test]
fn rejects_a_capsule_for_another_key_mesh_or_root() {
    let (world, question) = (World::new(mesh()), question());
    let partials: Vec<_> = [0, 1, 2].map(|share| world.partial(share, question.request())).to_vec();
    let mut answer = world.answer(partials.clone());
    answer.keyring = KeyringId::from_bytes([8; 32]);
    assert!(matches!(question.open(&answer, None, NOW), Err(QuorumError::Capsule(CapsuleError::ProofRefused))));
    let mut answer = world.answer(partials.clone());
    answer.key = KeyId::from_bytes([8; 32]);
    assert!(matches!(question.open(&answer, None, NOW), Err(QuorumError::Other { .. })));
    let mut answer = world.answer(partials.clone());
    answer.committees = vec![generate(3, 5, 20)[0].public.to_bytes()];
    assert!(matches!(question.open(&answer, None, NOW), Err(QuorumError::Capsule(_))));
    let pin = RootPin::of(std::slice::from_ref(&world.public));
    assert!(
        matches!(question.open(&answer, Some(pin), NOW), Err(QuorumError::RootChanged { expected, .. }) if expected == pin)
    );
    for committees in [vec![], vec![vec![1, 2, 3]], vec![world.public.to_bytes(); 9]] {
        let mut answer = world.answer(partials.clone());
        answer.committees = committees;
        assert!(matches!(question.open(&answer, None, NOW), Err(QuorumError::Malformed { part: "committees", .. })));
    }
    let elsewhere = BlindReleaseRequest::new(&wanted(MeshId::from_bytes([2; 32])), &identity(5), NOW, &mut rng(3));
    assert!(matches!(elsewhere.open(&world.answer(partials), None, NOW), Err(QuorumError::Capsule(_))));
}

#[test]
fn a_pin_can_be_parsed_from_its_text() {
    let pin = RootPin([0xab; 32]);
    assert_eq!(pin.to_string().parse(), Ok(pin));
    assert_eq!("AB".repeat(32).parse(), Ok(pin));
    assert_eq!("ab".repeat(31).parse::<RootPin>(), Err(RootPinError));
    assert_eq!(serde_json::to_string(&pin).expect("JSON"), format!("\"{pin}\""));
}

#[test]
fn accuses_a_dishonest_custodian_and_still_opens_the_key() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let world = Arc::new(World::new(mesh));
    let shown = Arc::new(std::sync::Mutex::new(Vec::new()));
    let (served, seen) = (world.clone(), shown.clone());
    let question = Arc::new(BlindReleaseRequest::new(&wanted(mesh), &identity(5), NOW, &mut rng(3)));
    let asked = question.clone();
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/accusations" => {
            let accuse: Accuse = serde_json::from_slice(body).expect("an accusation");
            let accusation: CustodianAccusation = codec::decode(&accuse.accusation, 8192).expect("one");
            let custodian = accusation.claim().expect("signed").binding.custodian;
            seen.lock().expect("no panic").push(custodian);
            Reply::ok(&Accused { custodian, statement: keymesh_wire::ids::StatementId::from_bytes([9; 32]) })
        }
        _ => talk.honest(call, body, &statements),
    });
    let mut partials = [1, 2, 3].map(|share| served.partial(share, asked.request())).to_vec();
    partials.insert(0, swap_value(&served, &asked, 0, true));
    let got = question.open(&served.answer(partials), None, NOW).expect("a key");
    let client = Client::connect(node.address, &Trust::Mesh(mesh), Duration::from_secs(60)).expect("connected");
    let told = keys::accuse_custodians(client, &identity(5), tenant(), &got.warnings);
    assert_eq!(*shown.lock().expect("no panic"), [identity(100).principal()]);
    assert!(told.len() == 1 && told[0].contains(&identity(100).principal().to_string()), "{told:?}");
}

#[test]
fn the_nearest_node_collects_partials_and_the_agent_combines_them() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let world = Arc::new(World::new(mesh));
    let served = world.clone();
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/quorum-release" => {
            let asked: QuorumRelease = serde_json::from_slice(body).expect("a request");
            let request = Verified::<QuorumRequest>::from_bytes(&asked.request).expect("signed");
            let partials = [0, 2, 4].map(|share| served.partial(share, &request)).to_vec();
            Reply::ok(&served.answer(partials))
        }
        _ => talk.honest(call, body, &statements),
    });
    let pool = NodePool {
        candidates: vec![Candidate { address: node.address, zone: None }],
        trust: Trust::Mesh(mesh),
        zone: None,
        times: Times { total: Duration::from_secs(60), ..Times::default() },
        memory: None,
        is_open: true,
    };
    let agent = crate::Agent::new(pool, Arc::new(identity(5)));
    let got = agent.unchecked_key(&wanted(mesh), Class::Quorum).expect("a key");
    assert_eq!(got.key.expose_secret(), [42; 64]);
    let pin = got.root.expect("a root");
    let pinned = KeyRequest { root: Some(pin), ..wanted(mesh) };
    assert!(agent.unchecked_key(&pinned, Class::Quorum).is_ok());
    let wrong = KeyRequest { root: Some(RootPin([0; 32])), ..wanted(mesh) };
    let error = agent.unchecked_key(&wrong, Class::Quorum).expect_err("a refusal").to_string();
    assert!(error.contains(&RootPin([0; 32]).to_string()) && error.contains("--root-public"), "{error}");
}

/// Queries a node that returns partials of `shares` and an invalid one of custodian `liar`. If `obeys` is set, it omits
/// that one when the agent excludes the custodian. Returns the result, and the number of requests.
fn query_with_dishonest_custodian(
    liar: usize,
    obeys: bool,
    shares: &'static [usize],
) -> (Result<QuorumKey, QuorumError>, usize) {
    let (mesh, _) = fake::mesh(&[(&identity(1), "aws/a")]);
    let world = Arc::new(World::new(mesh));
    let (served, asked) = (world.clone(), Arc::new(AtomicUsize::new(0)));
    let count = asked.clone();
    let question = BlindReleaseRequest::new(&wanted(mesh), &identity(5), NOW, &mut rng(3));
    let bad = swap_value(&world, &question, liar, true);
    let node = FakeNode::start(&identity(1), move |_, _, body| {
        count.fetch_add(1, Ordering::Relaxed);
        let asked: QuorumRelease = serde_json::from_slice(body).expect("a request");
        let request = Verified::<QuorumRequest>::from_bytes(&asked.request).expect("signed");
        let mut partials: Vec<_> = shares.iter().map(|share| served.partial(*share, &request)).collect();
        if !obeys || !asked.without.contains(&bad.custodian) {
            partials.truncate(2);
            partials.push(bad.clone());
        }
        Reply::ok(&served.answer(partials))
    });
    let trust = Trust::Pinned(identity(1).principal());
    let mut client = Client::connect(node.address, &trust, Duration::from_secs(60)).expect("a connection");
    (question.ask(&mut client, None, || NOW), asked.load(Ordering::Relaxed))
}

#[test]
fn queries_again_without_the_custodian_of_an_invalid_partial() {
    let (got, asked) = query_with_dishonest_custodian(0, true, &[1, 2, 3]);
    let got = got.expect("a key");
    assert_eq!((got.key.expose_secret(), asked), (&[42; 64][..], 2));
    let named: Vec<_> = got.warnings.iter().map(|warning| warning.custodian).collect();
    assert_eq!(named, [identity(100).principal()]);
}

#[test]
fn stops_querying_a_node_that_keeps_sending_invalid_partials() {
    let (got, asked) = query_with_dishonest_custodian(0, false, &[1, 2, 3]);
    let error = got.expect_err("no key");
    assert!(matches!(&error, QuorumError::Combine { warnings, .. } if warnings.len() == 2), "{error}");
    assert_eq!(asked, 2);
}
