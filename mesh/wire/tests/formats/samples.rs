//! A sample of every type, made with fixed keys and all optional fields.

use keymesh_wire::addresses::AddressRecord;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::*;
use keymesh_wire::envelope::Verified;
use keymesh_wire::header_copy::{HeaderChange, SignedHeaderChange, volume_identity};
use keymesh_wire::ids::*;
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, PartialBinding, PartialPurpose, VersionLabel};
use keymesh_wire::receipt::{Fork, NewHistory, SignedReceipt};
use keymesh_wire::request::{EnrolmentRequest, QuorumRequest, Receipt, SessionProof};
use keymesh_wire::sealing::hybrid::{HybridPublic, HybridSecret};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::{Level, Suite};
use keymesh_wire::ticket::Ticket;
use keymesh_wire::time::{Millis, WallTime};
use sha2::{Digest, Sha256};

/// The time at which all samples were created.
pub const TIME: WallTime = WallTime(1_700_000_000_000);

/// A fixed key.
pub fn identity(seed: u8) -> Identity {
    Identity::from_seed(Secret32::build(|bytes| bytes.fill(seed)))
}

/// A fixed principal.
pub fn who(seed: u8) -> PrincipalId {
    identity(seed).principal()
}

fn person(seed: u8, name: &str) -> Person {
    Person { principal: who(seed), name: name.into() }
}

fn placement(seed: u8) -> Placement {
    Placement {
        node: who(seed),
        sealing: [seed; 32],
        zone: "aws/eu-west-1a".into(),
        provider: "aws".into(),
        lessee: true,
        own: false,
    }
}

fn statement_id(byte: u8) -> StatementId {
    StatementId::from_bytes([byte; 32])
}

pub fn keyring() -> KeyringId {
    KeyringId::from_bytes([0x31; 32])
}

pub fn key() -> KeyId {
    KeyId::from_bytes([0x32; 32])
}

fn version() -> WrappedVersion {
    let (version, ciphertext) = (VersionId::from_bytes([0x33; 16]), BlobHash::from_bytes([0x34; 32]));
    WrappedVersion { version, generation: 1, ciphertext, opened: None, origin: None, envelope: None }
}

/// A node's card.
pub fn card(seed: u8) -> NodeCard {
    NodeCard {
        node: who(seed),
        sealing: [seed; 32],
        name: format!("node-{seed}"),
        zone: "aws/eu-west-1a".into(),
        provider: "aws".into(),
        mesh: vec!["127.0.0.1:7100".into()],
        door: vec!["127.0.0.1:7200".into(), "127.0.0.2:7200".into()],
    }
}

/// Returns a node's record of its current addresses.
pub fn address_record() -> AddressRecord {
    AddressRecord {
        suite: Suite::V1,
        mesh: MeshId::from_bytes([0x41; 32]),
        node: who(11),
        counter: 300,
        peers: vec!["127.0.0.1:7100".into(), "[::1]:7100".into()],
        door: vec!["127.0.0.1:7200".into()],
    }
}

fn facts() -> InstanceFacts {
    InstanceFacts {
        instance: "aws:123456789012:i-0abc".into(),
        provider: "aws".into(),
        account: "123456789012".into(),
        region: "eu-west-1".into(),
        zone: "aws/eu-west-1a".into(),
        image: "ami-0123".into(),
        pending: TIME,
        launched_by: "deploy".into(),
        further: None,
    }
}

/// Returns one body of every kind, starting with those that create a document.
pub fn bodies() -> Vec<Body> {
    let people = vec![person(1, "ann"), person(2, "bob"), person(3, "cem")];
    let generation =
        Generation { number: 1, public: [0x35; 32], capsule: BlobHash::from_bytes([0x36; 32]), hybrid: None };
    let reference = GenerationRef { keyring: keyring(), number: 1, opened: None };
    let mut bodies = vec![
        Body::MeshGenesis(MeshGenesis {
            name: "mesh".into(),
            founders: people.clone(),
            endorsements: 2,
            salt: Nonce::from_bytes([0x21; 16]),
        }),
        Body::TenantGenesis(TenantGenesis {
            mesh: MeshId::from_bytes([0x22; 32]),
            name: "acme".into(),
            admins: people,
            endorsements: 2,
            nodes: vec![placement(11), placement(12)],
            salt: Nonce::from_bytes([0x23; 16]),
        }),
        Body::AdmitNode(card(11)),
        Body::RemoveNode(who(11)),
        Body::Endorse(statement_id(0x24)),
        Body::AddAdmin(person(4, "dan")),
        Body::RemoveAdmin(who(2)),
        Body::SuspendAdmin(who(2)),
        Body::LiftSuspension(who(2)),
        Body::Edit(vec![
            EditOp::Put { path: vec!["contact".into(), "mail".into()], value: "ops@example.org".into() },
            EditOp::Delete { path: vec!["note".into()] },
        ]),
        Body::PlaceNode(placement(13)),
        Body::DisplaceNode(who(13)),
        Body::ProposeRoot(RootSpec::from(vec![CommitteeSpec {
            members: vec![who(11), who(12), who(13)],
            threshold: 2,
            faults: 1,
        }])),
        Body::AttestRoot(RootAttestation {
            root: RootId::from_bytes([0x25; 32]),
            committee: 0,
            attempt: 2,
            epoch: 0,
            transcript: BlobHash::from_bytes([0x26; 32]),
            public: vec![0x27; 40],
        }),
        Body::CreateNamespace(NewNamespace { parent: Some(NamespaceId::from_bytes([0x28; 32])), name: "dev".into() }),
        Body::Grant(RoleGrant {
            principal: who(5),
            name: "deploy".into(),
            role: Role::Launcher,
            scope: Scope::Namespace(NamespaceId::from_bytes([0x28; 32])),
        }),
        Body::RevokeGrant(RoleRevocation { principal: who(5), role: Role::NamespaceAdmin, scope: Scope::Tenant }),
        Body::CreateKeyring(NewKeyring {
            nonce: Nonce::from_bytes([0x29; 16]),
            namespace: NamespaceId::from_bytes([0x28; 32]),
            name: "volumes".into(),
            root: RootId::from_bytes([0x25; 32]),
            class: CustodyClass::Leased { generation, lease: Millis::seconds(60) },
        }),
        Body::AttestGeneration(reference),
        Body::AccuseGeneration(reference),
        Body::CreateKey(NewKey {
            nonce: Nonce::from_bytes([0x2a; 16]),
            keyring: keyring(),
            name: "boot".into(),
            version: version(),
            owner: None,
        }),
        Body::AddVersion(NewVersion { key: key(), keyring: keyring(), version: version() }),
        Body::SetKeyState(KeyStateChange {
            key: key(),
            keyring: keyring(),
            state: KeyState::Destroyed,
            is_unused: false,
        }),
        Body::SetPolicy(NewPolicy {
            scope: Scope::Keyring(keyring()),
            text: "permit(principal, action, resource);".into(),
        }),
        Body::TrustEvidence(EvidenceRoot {
            kind: EvidenceKind::AwsInstanceIdentity,
            certificate: b"certificate".to_vec(),
        }),
        Body::DistrustEvidence(BlobHash::from_bytes([0x2b; 32])),
        Body::VoteEnrolment(EnrolmentVote {
            agent: who(6),
            facts: facts(),
            evidence: BlobHash::from_bytes([0x2c; 32]),
            ticket: Nonce::from_bytes([0x2d; 16]),
            launcher: who(5),
            term: None,
        }),
        Body::Revoke(Revocation {
            subject: Subject::Instance("aws:123456789012:i-0abc".into()),
            reason: "stolen".into(),
        }),
        Body::Witness(vec![statement_id(0x2e), statement_id(0x2f)]),
        Body::Rename(Renaming { object: Named::Key(key()), name: "root-volume".into() }),
    ];
    bodies.extend(sharing_bodies());
    let generation =
        Generation { number: 2, public: [0x30; 32], capsule: BlobHash::from_bytes([0x31; 32]), hybrid: None };
    bodies.push(Body::OpenGeneration(NewGeneration { keyring: keyring(), generation, root: None }));
    bodies.push(Body::AccuseCustodian(accusation()));
    let block = statement_id(0x70);
    let acts = [
        BlockMessage::Propose { ballot: 2, block: Some(block), prepared: Some(1) },
        BlockMessage::Prepare { ballot: 2, block },
        BlockMessage::Commit { ballot: 2, block },
        BlockMessage::Hold { block },
    ];
    bodies.extend(acts.map(|act| Body::Block(BlockStatement { number: 3, act })));
    bodies.push(Body::DeclareLost(vec![who(12)]));
    bodies.push(Body::Lift(vec![statement_id(0x71), statement_id(0x72)]));
    bodies.push(Body::SetEndorsements(2));
    bodies.push(Body::Delegate(Delegation {
        principal: who(5),
        name: "payments-team".into(),
        namespace: statement_id(0x73).into(),
        roles: vec![Role::KeyMaker, Role::Delegator, Role::Other(99)],
        until: Some(WallTime(1_800_000_000_000)),
    }));
    bodies.push(Body::Approve(Approval {
        agent: who(6),
        key: KeyId::from_bytes([0x74; 32]),
        keyring: KeyringId::from_bytes([0x75; 32]),
        verdict: Verdict::Deny,
        until: WallTime(1_800_000_000_000),
        uses: None,
        request: None,
    }));
    bodies.push(Body::ReportFork(fork()));
    bodies.push(Body::BeginHistory(NewHistory { agent: who(6), until: WallTime(1_800_000_000_000) }));
    bodies.push(Body::SetQuota(Quota { scope: Scope::Namespace(statement_id(0x73).into()), keys: Some(1000) }));
    bodies.push(Body::AssignRoles(NewRoles {
        principal: who(5),
        name: "deploy".into(),
        scope: Scope::Namespace(statement_id(0x73).into()),
        roles: vec![Role::Launcher, Role::CertificateRenewer],
        until: None,
    }));
    bodies.push(Body::Withdraw(statement_id(0x76)));
    bodies.push(Body::ForgetInstances(Forgetting::Instances(vec!["aws:123456789012:i-0abc".into()])));
    bodies.push(Body::NameVoters(vec![who(11), who(12), who(13)]));
    bodies.push(Body::VerifyBackup(VerifiedBackup { created: TIME, tenants: 2 }));
    bodies.push(Body::Restore(Restore {
        block: statement_id(0x79),
        nodes: vec![who(11), who(12), who(13)],
        heads: None,
    }));
    bodies.push(Body::Resubmitted(statement_id(0x79)));
    bodies.push(Body::WaiveDenials(DenialWaiver { block: statement_id(0x79), admin: who(3) }));
    let acts = [
        BlockMessage::Raise { ballot: 2, level: Level(3) },
        BlockMessage::Join { level: Level(3) },
        BlockMessage::Members { roster: BlobHash::from_bytes([0x77; 32]) },
    ];
    bodies.extend(acts.map(|act| Body::Block(BlockStatement { number: 3, act })));
    bodies.push(Body::Halt(NewHalt { scope: Scope::Tenant, reason: "stolen laptop".into() }));
    bodies.push(Body::Resume(Scope::Namespace(statement_id(0x73).into())));
    bodies.push(Body::SetMaxAge(MaxAge { scope: Scope::Tenant, age: Some(Millis::seconds(90 * 86_400)) }));
    let until = WallTime(1_800_000_000_000);
    bodies.push(Body::SetExpiry(Expiry { keyring: keyring(), key: Some(key()), until }));
    bodies.push(Body::ConfirmErasure(vec![key(), KeyId::from_bytes([0x78; 32])]));
    let (root, by) = (RootId::from_bytes([0x25; 32]), RootId::from_bytes([0x7a; 32]));
    bodies.push(Body::ReplaceRoot(RootReplacement { root, by }));
    let generation =
        Generation { number: 1, public: [0x35; 32], capsule: BlobHash::from_bytes([0x7b; 32]), hybrid: None };
    bodies.push(Body::CopyGeneration(NewGeneration { keyring: keyring(), generation, root: Some(by) }));
    bodies.push(Body::RetireRoot(RootRetirement { root, ends_versions: true }));
    bodies.extend(recovery_bodies());
    bodies.push(Body::ServeHardware(HardwareRef { root: RootId::from_bytes([0x25; 32]), term: 0 }));
    bodies.extend(client_bodies());
    bodies.push(Body::AdoptLevel(Level(4)));
    let volume = volume_identity(&key(), &[0x7c; 64]);
    let ciphertext = Some(BlobHash::from_bytes([0x7d; 32]));
    let change = HeaderChange { key: key(), volume: volume.principal(), agent: who(6), time: TIME, ciphertext };
    bodies.push(Body::CopyHeader(SignedHeaderChange::sign(change, &volume)));
    bodies.push(Body::AcceptProvider("aws".into()));
    let (root, change) = (RootId::from_bytes([0x25; 32]), statement_id(0x7b));
    let [act, ..] = set_messages();
    bodies.extend([
        Body::UseMasks(MaskScope::All),
        Body::SetSecrets(SetStatement { root, act }),
        Body::SendSetShares(RecoveryShares { root, change, holder: 2, custodian: who(11), sealed: vec![0x83; 40] }),
    ]);
    let owner = Some(Owner { instance: "join:db-1".into(), launcher: "ci".into() });
    bodies.push(Body::SetOwner(OwnerChange { key: key(), owner }));
    let rule = TokenRule { issuer: "aws-prod".into(), claims: [("sub".into(), "role/web".into())].into() };
    let own = Some(OwnKey { owner: Owner { instance: "aws:1:i-1".into(), launcher: "fleet:web".into() }, number: 1 });
    bodies.extend([
        Body::SetFleet(NewFleet {
            name: "web".into(),
            cloud: FleetCloud::Aws(rule),
            account: "1".into(),
            keyring: keyring(),
            scope: Scope::Tenant,
            hourly: 100,
            term: Millis(60_000),
        }),
        Body::VoteKey(
            KeyVote { key: key(), keyring: keyring(), own, agent: who(12), time: WallTime(7), version: version() }
                .into(),
        ),
        Body::SetName(Renaming { object: Named::Key(key()), name: "root-volume".into() }),
        Body::ReplaceAgents(ReplacedAgents::new("join:db-1", [who(12)])),
        Body::UndoDeactivations(Deactivations::new(who(12), vec![StatementId::from_bytes([8; 32])])),
        Body::CountAdditions(3),
        Body::Step(Step::new(
            StatementId::from_bytes([8; 32]),
            Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(9) }),
        )),
        Body::ProposeChange(ChangeProposal::new(StatementId::from_bytes([8; 32]), Some(Scope::Tenant))),
        Body::RequireBackup(Some(
            serde_json::from_value(
                serde_json::json!({ "committee": 1, "name": "safe", "recipient": BlobHash::of(b"card") }),
            )
            .expect("valid"),
        )),
    ]);
    bodies.extend(succession_bodies());
    bodies.push(Body::WaiveProof(ProofWaiver { subject: Subject::Fleet("web".into()), until: Some(WallTime(12)) }));
    bodies.push(Body::WaiveBackup(Some(WallTime(12))));
    bodies.push(Body::EndVersion(VersionEnd { key: key(), version: VersionId::from_bytes([15; 16]), is_unused: true }));
    bodies.push(Body::RetireTenant);
    bodies
}

/// Returns one body of every kind that concerns the successors of machines.
fn succession_bodies() -> [Body; 7] {
    let machine = |id: &str| Owner { instance: format!("aws:1:{id}"), launcher: "fleet:web".into() };
    let tenure = TenureId::new(Some(BlobHash::of(b"assignment")), Some(statement_id(8)));
    let parties = [Party::new(machine("i-1"), who(12)), Party::new(machine("i-2"), who(13))];
    [
        Body::SetInheritance(Inheritance::new("web", Some(Inheritance::SHORTEST))),
        Body::MarkDisk(SignedMark::sign(key(), tenure, WallTime(7), Some(who(14)), &identity(12)).into()),
        Body::VoteTransfer(Transfer::new(key(), (tenure, who(14)), parties, WallTime(9)).into()),
        Body::LendKey(Loan::new(key(), machine("i-3"), WallTime(11))),
        Body::DeclareUnused(vec![statement_id(8)]),
        Body::ReportNeed(statement_id(8)),
        Body::ReportUse(key()),
    ]
}

/// Does not compile if a kind is added, as a reminder to add it to [`bodies`] and to the golden files.
pub fn is_sampled(body: &Body) -> bool {
    match body {
        Body::MeshGenesis(_)
        | Body::AdmitNode(_)
        | Body::RemoveNode(_)
        | Body::Endorse(_)
        | Body::AddAdmin(_)
        | Body::RemoveAdmin(_)
        | Body::SuspendAdmin(_)
        | Body::LiftSuspension(_)
        | Body::Edit(_)
        | Body::TenantGenesis(_)
        | Body::PlaceNode(_)
        | Body::DisplaceNode(_)
        | Body::ProposeRoot(_)
        | Body::AttestRoot(_)
        | Body::CreateNamespace(_)
        | Body::Grant(_)
        | Body::RevokeGrant(_)
        | Body::CreateKeyring(_)
        | Body::AttestGeneration(_)
        | Body::AccuseGeneration(_)
        | Body::CreateKey(_)
        | Body::AddVersion(_)
        | Body::SetKeyState(_)
        | Body::SetPolicy(_)
        | Body::TrustEvidence(_)
        | Body::DistrustEvidence(_)
        | Body::VoteEnrolment(_)
        | Body::Revoke(_)
        | Body::Witness(_)
        | Body::Rename(_)
        | Body::SetName(_)
        | Body::RequireBackup(_)
        | Body::SetInheritance(_)
        | Body::MarkDisk(_)
        | Body::VoteTransfer(_)
        | Body::LendKey(_)
        | Body::DeclareUnused(_)
        | Body::ReportNeed(_)
        | Body::ReportUse(_)
        | Body::WaiveProof(_)
        | Body::WaiveBackup(_)
        | Body::EndVersion(_)
        | Body::RetireTenant
        | Body::ReplaceAgents(_)
        | Body::UndoDeactivations(_)
        | Body::CountAdditions(_)
        | Body::Step(_)
        | Body::ProposeChange(_)
        | Body::SetOwner(_)
        | Body::SetFleet(_)
        | Body::VoteKey(_)
        | Body::RefreshShares(_)
        | Body::ReshareRoot(_)
        | Body::OpenGeneration(_)
        | Body::AccuseCustodian(_)
        | Body::DeclareLost(_)
        | Body::Lift(_)
        | Body::SetEndorsements(_)
        | Body::Delegate(_)
        | Body::SetQuota(_)
        | Body::Approve(_)
        | Body::ReportFork(_)
        | Body::BeginHistory(_)
        | Body::AssignRoles(_)
        | Body::Withdraw(_)
        | Body::ForgetInstances(_)
        | Body::NameVoters(_)
        | Body::Halt(_)
        | Body::Resume(_)
        | Body::SetMaxAge(_)
        | Body::SetExpiry(_)
        | Body::ConfirmErasure(_)
        | Body::ReplaceRoot(_)
        | Body::CopyGeneration(_)
        | Body::RetireRoot(_)
        | Body::VerifyBackup(_)
        | Body::Restore(_)
        | Body::Resubmitted(_)
        | Body::NameHolders(_)
        | Body::DealToHolders(_)
        | Body::PassDrill(_)
        | Body::DealForRecovery(_)
        | Body::ServeHardware(_)
        | Body::AddClient(_)
        | Body::RevokeClient(_)
        | Body::SetAttributes(_)
        | Body::WaiveDenials(_)
        | Body::CopyHeader(_)
        | Body::AcceptProvider(_)
        | Body::UseMasks(_)
        | Body::SetSecrets(_)
        | Body::SendSetShares(_)
        | Body::AdoptLevel(_) => true,
        Body::Block(word) => match word.act {
            BlockMessage::Propose { .. }
            | BlockMessage::Prepare { .. }
            | BlockMessage::Commit { .. }
            | BlockMessage::Hold { .. }
            | BlockMessage::Raise { .. }
            | BlockMessage::Join { .. }
            | BlockMessage::Members { .. } => true,
        },
        Body::Sharing(word) => match word.act {
            EpochMessage::OfferKey { .. }
            | EpochMessage::CallDeals { .. }
            | EpochMessage::Deal { .. }
            | EpochMessage::Complain { .. }
            | EpochMessage::Propose { .. }
            | EpochMessage::Prepare { .. }
            | EpochMessage::Ready { .. }
            | EpochMessage::Commit { .. }
            | EpochMessage::Hold
            | EpochMessage::Erase => true,
        },
    }
}

/// The number of kinds in [`is_sampled`].
pub const KINDS: usize = 110;

/// The number of entries in [`bodies`] when the golden file of their ids was first written.
pub const FIRST_KINDS: usize = 30;

/// Returns an agent's signed receipt on one of two machines.
pub fn signed_receipt(machine: u8) -> SignedReceipt {
    let receipt = Receipt {
        process: None,
        boot: Some(format!("boot-id/{machine}")),
        counter: Some(7),
        previous: Some("00ff".into()),
        signed: None,
    };
    SignedReceipt {
        suite: Suite::V1,
        tenant: TenantId::from_bytes([0x51; 32]),
        agent: who(6),
        issued: TIME,
        key: key(),
        receipt,
    }
}

fn fork() -> Fork {
    let signed = |machine| Verified::sign(signed_receipt(machine), &identity(6)).bytes().to_vec();
    Fork { agent: who(6), known: signed(1), shown: signed(2) }
}

/// Returns one body of every kind that concerns resharing.
fn sharing_bodies() -> Vec<Body> {
    let sharing = EpochRef { root: RootId::from_bytes([0x25; 32]), committee: 0, epoch: 3 };
    let transcript = Transcript {
        call: statement_id(0x62),
        deals: vec![statement_id(0x63), statement_id(0x64)],
        public: vec![0x65; 40],
        hash: BlobHash::from_bytes([0x66; 32]),
    };
    let id = transcript.id();
    let acts = vec![
        EpochMessage::OfferKey { change: statement_id(0x60), key: vec![0x61; 70] },
        EpochMessage::CallDeals { change: statement_id(0x60), offers: vec![statement_id(0x67), statement_id(0x68)] },
        EpochMessage::Deal { call: statement_id(0x62), deal: vec![0x69; 90] },
        EpochMessage::Complain { deal: statement_id(0x63), complaint: vec![0x6a; 60] },
        EpochMessage::Propose { ballot: 2, transcript, prepared: Some(1) },
        EpochMessage::Prepare { ballot: 2, transcript: id, ready: false },
        EpochMessage::Ready { transcript: id },
        EpochMessage::Commit { ballot: 2, transcript: id },
        EpochMessage::Hold,
        EpochMessage::Erase,
    ];
    let spec = CommitteeSpec { members: vec![who(12), who(13), who(14)], threshold: 2, faults: 1 };
    let proposals = [Body::RefreshShares(sharing), Body::ReshareRoot(Reshare { sharing, spec, recovery: None })];
    proposals.into_iter().chain(acts.into_iter().map(|act| Body::Sharing(EpochStatement { sharing, act }))).collect()
}

/// Returns one body of every kind that concerns recovery holders.
fn recovery_bodies() -> [Body; 4] {
    let sharing = EpochRef { root: RootId::from_bytes([0x25; 32]), committee: 0, epoch: 3 };
    let holder = |name: &str, byte: u8| Holder {
        name: name.into(),
        sealing: [byte; 32],
        key: vec![byte; 107],
        hybrid: None,
        card: None,
    };
    let holders = vec![holder("ann", 0x78), holder("bob", 0x79), holder("carl", 0x7a)];
    let (set, deal) = (statement_id(0x7b), vec![0x7c; 90]);
    [
        Body::NameHolders(HolderSet { root: sharing.root, threshold: 2, holders }),
        Body::DealToHolders(HolderDeal { set, sharing, deal: deal.clone() }),
        Body::PassDrill(DrillPassed { set, holders: vec![1, 3], deals: vec![statement_id(0x7e), statement_id(0x7f)] }),
        Body::DealForRecovery(RecoveryDeal { sharing, call: statement_id(0x62), deal }),
    ]
}

pub fn hybrid_key() -> HybridPublic {
    HybridSecret::from_secret(Secret32::from_array(&mut [0x84; 32])).public().clone()
}

/// Returns every step in the life of an edition.
pub fn set_messages() -> [SetMessage; 6] {
    let (holders, edition) = (statement_id(0x85), BlobHash::from_bytes([0x86; 32]));
    [
        SetMessage::Hold { offers: vec![statement_id(0x87), statement_id(0x88)], sets: 0b101 },
        SetMessage::Offer { epochs: vec![3], keys: vec![hybrid_key()] },
        SetMessage::Adopt { edition },
        SetMessage::BackUp { holders, edition, set: 2, shares: vec![0x89; 40] },
        SetMessage::ConfirmBackups { holders, edition, sets: 0b101 },
        SetMessage::AwaitShares { change: holders, plan: edition, key: hybrid_key() },
    ]
}

/// Returns one body of every kind that concerns gateways and their clients.
fn client_bodies() -> [Body; 3] {
    let until = WallTime(1_800_000_000_000);
    let client = NewClient {
        keyring: keyring(),
        name: "vcenter".into(),
        protocol: ClientProtocol::Kmip,
        credentials: vec![
            Credential::Certificate { key: BlobHash::from_bytes([0x80; 32]), until },
            Credential::Secret(who(7)),
            Credential::AccessKey { id: "BETWTD7MLBNNLWLL2UVQWZGP".into(), secret: key() },
            Credential::Token(BlobHash::from_bytes([0x81; 32])),
        ],
        gateways: vec![who(6)],
        keys: vec![key()],
        operations: vec![ClientOperation::Read, ClientOperation::Write, ClientOperation::Other(99)],
        hourly: 1000,
        until: Some(until),
        index: None,
    };
    let gone = ClientRevocation { keyring: keyring(), name: "laptops".into(), machine: Some("ann-1".into()) };
    let record = BlobHash::from_bytes([0x82; 32]);
    [
        Body::AddClient(client),
        Body::RevokeClient(gone),
        Body::SetAttributes(NewAttributes { key: key(), keyring: keyring(), record }),
    ]
}

/// Returns a claim for a partial that is invalid.
pub fn partial_claim() -> PartialClaim {
    let [binding, ..] = partial_bindings();
    let capsule = BlobHash::from_bytes(Sha256::digest(CAPSULE).into());
    PartialClaim::new(PartialBinding { capsule, ..binding }, HEAD, PARTIAL)
}

/// Returns an accusation with the custodian's signed claim.
pub fn accusation() -> CustodianAccusation {
    CustodianAccusation {
        claim: Verified::sign(partial_claim(), &identity(11)).bytes().to_vec(),
        partial: PARTIAL.to_vec(),
    }
}

const PARTIAL: &[u8] = b"a partial";
const CAPSULE: &[u8] = b"a capsule";
/// A substitute for a capsule's head in tests that do not decode it.
pub const HEAD: &[u8] = b"a head";

/// Returns a statement with this body.
pub fn statement(body: &Body) -> CheckedStatement {
    let (document, parents) = if body.begins_document() {
        (None, Vec::new())
    } else {
        (Some(DocumentId::from_bytes([0x41; 32])), vec![statement_id(0x42), statement_id(0x43)])
    };
    CheckedStatement::sign(body, document, parents, TIME, &identity(1)).expect("within the limits")
}

/// A launch ticket.
pub fn ticket() -> Ticket {
    Ticket {
        suite: Suite::V1,
        tenant: TenantId::from_bytes([0x51; 32]),
        launcher: who(5),
        nonce: Nonce::from_bytes([0x52; 16]),
        instance: Some("aws:123456789012:i-0abc".into()),
        agent: Some(who(6)),
        issued: TIME,
        expires: TIME.plus(Millis::seconds(600)),
        tpm: None,
        keyring: None,
    }
}

/// A session proof.
pub fn session_proof() -> SessionProof {
    SessionProof {
        suite: Suite::V1,
        mesh: MeshId::from_bytes([0x53; 32]),
        node: who(11),
        tenant: TenantId::from_bytes([0x51; 32]),
        agent: who(6),
        exporter: [0x54; 32],
        recipient: [0x55; 32],
    }
}

/// An enrolment request.
pub fn enrolment_request() -> EnrolmentRequest {
    EnrolmentRequest {
        suite: Suite::V1,
        tenant: TenantId::from_bytes([0x51; 32]),
        request: RequestId::from_bytes([0x56; 16]),
        agent: who(6),
        issued: TIME,
        evidence: b"evidence".to_vec(),
        ticket: b"ticket".to_vec(),
        voucher: None,
        fleet: None,
    }
}

/// A quorum request.
pub fn quorum_request() -> QuorumRequest {
    QuorumRequest {
        suite: Suite::V1,
        tenant: TenantId::from_bytes([0x51; 32]),
        request: RequestId::from_bytes([0x56; 16]),
        agent: who(6),
        issued: TIME,
        key: key(),
        version: Some(VersionId::from_bytes([0x33; 16])),
        recipient: [0x55; 32],
        receipt: Receipt {
            process: None,
            boot: Some("boot-id".into()),
            counter: Some(7),
            previous: Some("00ff".into()),
            signed: None,
        },
    }
}

/// A capsule's label for each purpose.
pub fn capsule_labels() -> [CapsuleLabel; 4] {
    let label = |purpose| CapsuleLabel {
        suite: Suite::V1,
        mesh: MeshId::from_bytes([0x53; 32]),
        tenant: TenantId::from_bytes([0x51; 32]),
        root: RootId::from_bytes([0x25; 32]),
        keyring: keyring(),
        purpose,
    };
    [
        label(CapsulePurpose::Generation { number: 1, public: [0x35; 32] }),
        label(CapsulePurpose::Version { key: key(), version: VersionId::from_bytes([0x33; 16]) }),
        label(CapsulePurpose::Sealed { key: key(), version: VersionId::from_bytes([0x33; 16]) }),
        label(CapsulePurpose::Secret { key: key(), version: VersionId::from_bytes([0x33; 16]) }),
    ]
}

/// A version's label.
pub fn version_label() -> VersionLabel {
    VersionLabel {
        suite: Suite::V1,
        mesh: MeshId::from_bytes([0x53; 32]),
        tenant: TenantId::from_bytes([0x51; 32]),
        keyring: keyring(),
        generation: 1,
        key: key(),
        version: VersionId::from_bytes([0x33; 16]),
    }
}

/// A partial's binding for each purpose.
pub fn partial_bindings() -> [PartialBinding; 4] {
    let purposes = [PartialPurpose::Lease, PartialPurpose::Release, PartialPurpose::Gateway, PartialPurpose::Seeds];
    purposes.map(|purpose| PartialBinding {
        suite: Suite::V1,
        purpose,
        tenant: TenantId::from_bytes([0x51; 32]),
        request: RequestId::from_bytes([0x56; 16]),
        capsule: BlobHash::from_bytes([0x36; 32]),
        recipient: [0x55; 32],
        root: RootId::from_bytes([0x25; 32]),
        committee: 1,
        epoch: 3,
        custodian: who(11),
        expires: TIME,
    })
}

/// Returns an audit record with every field of the first release, one with only the required fields, one with a receipt,
/// one about a gateway's client, and one with the code of its reason.
pub fn audit_records() -> [AuditRecord; 5] {
    let request = RequestId::from_bytes([0x56; 16]);
    let whole = AuditRecord {
        reason: Some("policy".into()),
        tenant: Some(TenantId::from_bytes([0x51; 32])),
        asker: Some(who(6)),
        instance: Some("aws:123456789012:i-0abc".into()),
        zone: Some("aws/eu-west-1a".into()),
        image: Some("ami-0123".into()),
        launched_by: Some("deploy".into()),
        keyring: Some(keyring()),
        class: Some("leased".into()),
        key: Some(key()),
        version: Some(VersionId::from_bytes([0x33; 16])),
        policies: vec![statement_id(0x61)],
        approvers: vec![who(1)],
        custodians: vec![who(11), who(12)],
        trace: Some("trace-1".into()),
        ..AuditRecord::new(AuditKind::Release, Outcome::Refused, TIME, who(11), request)
    };
    let receipt = Some(Verified::sign(signed_receipt(1), &identity(6)).bytes().to_vec());
    let with_receipt = AuditRecord { receipt, ..whole.clone() };
    let of_client = AuditRecord {
        client: Some("vcenter".into()),
        task: Some("unseal".into()),
        items: Some(3),
        origin: Some("10.0.0.7, request 12".into()),
        ..whole.clone()
    };
    let with_code = AuditRecord { reason_code: Some("no-permit".into()), ..whole.clone() };
    let bare = AuditRecord::new(AuditKind::Start, Outcome::Allowed, TIME, who(11), request);
    [whole, bare, with_receipt, of_client, with_code]
}
