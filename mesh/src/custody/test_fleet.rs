//! A [`TestMesh`] with the fleet `web`, whose custodians decide, vote and store like running nodes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use keymesh_clouds::{KeyType, Signer, oidc};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::*;
use keymesh_wire::envelope::Verified;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::fleet::Application;
use keymesh_wire::ids::{KeyId, KeyringId, RequestId, StatementId};
use keymesh_wire::reason::Reason;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::{Level, Suite};
use keymesh_wire::time::{Millis, WallTime};
use keymesh_wire::token::read_key_set;
use keymesh_wire::{codec, rfc3339};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use serde_json::{Value, json};

use super::enrolment::{EnrolmentDecision, decide_enrolment};
use super::memory::CustodianMemory;
use super::message::{Refusal, Verdict};
use super::test_mesh::{CUSTODIANS, TestMesh};
use super::voting::{Vote, vote_response};
use crate::evidence::{Evidence, fixture};
use crate::release::{Assume, ReleaseRequest, RequestHistory, refusal};
use crate::replica::{Effect, Input, ReplyTo, Write};
use crate::state::TenantState;
use crate::state::tests::document_builder::*;

pub(super) const HOUR: u64 = 3600;
pub(super) const DAY: u64 = 24 * HOUR;
pub(super) const ACCOUNT: &str = "111122223333";
pub(super) const ISS: &str = "https://accounts.google.com";
pub(super) const ROLE: &str = "arn:aws:iam::111122223333:role/web";
pub(super) const AWS_CLAIMS: &str = "https://sts.amazonaws.com/";

pub(super) static ISSUER: LazyLock<Signer> = LazyLock::new(|| Signer::root("issuer", KeyType::Rsa));

pub(super) struct TestFleet {
    pub(super) mesh: TestMesh,
    pub(super) fleet: NewFleet,
    /// The custodians that receive requests.
    pub(super) reachable: &'static [&'static str],
    blocks: u32,
    pub(super) memories: BTreeMap<&'static str, CustodianMemory>,
    /// The audit records of all custodians.
    records: RefCell<Vec<AuditRecord>>,
}

/// An instance on AWS, with the name of its agent.
#[derive(Clone, Copy)]
pub(super) struct Machine {
    pub(super) agent: &'static str,
    pub(super) number: u8,
    pub(super) image: &'static str,
    pub(super) launched: WallTime,
}

impl Machine {
    fn id(&self) -> String {
        format!("i-{:017x}", self.number)
    }

    pub(super) fn instance(&self) -> String {
        format!("aws:{ACCOUNT}:{}", self.id())
    }

    pub(super) fn document(&self) -> Piece {
        let document = fixture::identity_document(&self.id(), self.image, &rfc3339::format(self.launched));
        Piece::new(EvidenceKind::AwsInstanceIdentity, [document])
    }
}

impl TestFleet {
    /// Creates a fleet on AWS that admits two machines an hour for 30 days.
    pub(super) fn new() -> Self {
        let mut fleet = Self::without_roots();
        fleet.change(&Body::TrustEvidence(EvidenceRoot {
            kind: EvidenceKind::AwsInstanceIdentity,
            certificate: fixture::pinnable(),
        }));
        fleet
    }

    pub(super) fn without_roots() -> Self {
        let mut mesh = TestMesh::new();
        mesh.agree_on_block(1);
        mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(Level(5)));
        mesh.agree_on_block(2);
        mesh.agree_on(3, BlockMessage::Raise { ballot: 0, level: Level(5) });
        let (namespace, nonce) = (mesh.tenant.namespace("ann", None, "web"), nonce("disks"));
        let new = NewKeyring { nonce, namespace, name: "disks".into(), root: mesh.root, class: CustodyClass::Quorum };
        mesh.tenant.sign("ann", &Body::CreateKeyring(new));
        let keyring: KeyringId = keyring_id(&mesh.tenant.document(), &who("ann"), &nonce);
        let fleet = NewFleet {
            name: "web".into(),
            cloud: FleetCloud::Aws(rule(ROLE)),
            account: ACCOUNT.into(),
            keyring,
            scope: Scope::Tenant,
            hourly: 2,
            term: Millis::seconds(30 * DAY),
        };
        let (memories, records) = Default::default();
        let mut test = Self { mesh, fleet, reachable: &CUSTODIANS, blocks: 3, memories, records };
        test.restart();
        test.wait(1_772_366_400);
        test.change(&Body::TrustEvidence(issuer().to_trusted()));
        test.redefine(|_| ());
        test
    }

    pub(super) fn raise_to(&mut self, level: Level) {
        self.mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(level));
        self.block();
        self.blocks += 1;
        self.mesh.agree_on(self.blocks, BlockMessage::Raise { ballot: 0, level });
    }

    /// Leaves the custodians only what their audit logs show.
    pub(super) fn restart(&mut self) {
        for custodian in CUSTODIANS {
            let (memory, records) = (CustodianMemory::new(Millis(0)), self.records.borrow());
            let own = records.iter().filter(|record| record.node == who(custodian));
            own.for_each(|record| memory.load_record(record, self.mesh.now.wall));
            self.memories.insert(custodian, memory);
        }
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        self.mesh.tenant.wait(Millis::seconds(seconds));
        self.mesh.now.wall = self.now().plus(Millis::seconds(seconds));
    }

    pub(super) fn now(&self) -> WallTime {
        self.mesh.now.wall
    }

    pub(super) fn state(&self) -> TenantState {
        self.mesh.tenant.tenant_now()
    }

    pub(super) fn block(&mut self) {
        self.blocks += 1;
        self.mesh.agree_on_block(self.blocks);
    }

    /// Lets an admin make a change final.
    pub(super) fn change(&mut self, body: &Body) -> StatementId {
        let id = self.mesh.tenant.sign("ann", body);
        self.block();
        id
    }

    pub(super) fn revoke(&mut self, subject: Subject) -> StatementId {
        self.change(&Body::Revoke(Revocation { subject, reason: "test".into() }))
    }

    pub(super) fn redefine(&mut self, change: impl FnOnce(&mut NewFleet)) {
        change(&mut self.fleet);
        self.change(&Body::SetFleet(self.fleet.clone()));
    }

    pub(super) fn launch(&self, agent: &'static str, number: u8) -> Machine {
        Machine { agent, number, image: "ami-0a1b2c3d4e5f60718", launched: self.now() }
    }

    /// Returns a request whose evidence `pieces` makes for the challenge.
    pub(super) fn request_with(&self, agent: &str, pieces: impl FnOnce(&Challenge) -> Vec<Piece>) -> EnrolmentRequest {
        let (tenant, application) = (
            self.mesh.tenant_id(),
            Application { fleet: self.fleet.name.clone(), nonce: nonce("fresh"), promise: None },
        );
        EnrolmentRequest {
            suite: Suite::V1,
            tenant,
            request: RequestId::from_bytes([1; 16]),
            agent: who(agent),
            issued: self.now(),
            evidence: codec::encode(&Evidence::Pieces(pieces(&Challenge::of_fleet(
                &tenant,
                &application,
                &who(agent),
            )))),
            ticket: Vec::new(),
            voucher: None,
            fleet: Some(application),
        }
    }

    /// Returns the request of a machine, with a token whose claims `alter` has changed.
    pub(super) fn request(&self, machine: &Machine, alter: impl FnOnce(&mut Value)) -> EnrolmentRequest {
        self.request_with(machine.agent, |challenge| {
            let mut claims = oidc::claims(ISS, ROLE, &challenge.audience(), self.now().0 / 1000);
            let arn = format!("arn:aws:ec2:eu-west-1:{ACCOUNT}:instance/{}", machine.id());
            claims[AWS_CLAIMS] = json!({ "ec2_source_instance_arn": arn });
            alter(&mut claims);
            vec![machine.document(), Piece::new(EvidenceKind::OidcToken, [oidc::token(&ISSUER, &claims).into_bytes()])]
        })
    }

    /// Enrols or renews a machine, and returns the number of new votes.
    pub(super) fn enrol(&mut self, machine: &Machine) -> Result<usize, Reason> {
        self.send(machine.agent, self.request(machine, |_| ()))
    }

    pub(super) fn send(&mut self, agent: &str, request: EnrolmentRequest) -> Result<usize, Reason> {
        let votes =
            self.reachable.iter().map(|custodian| Ok((*custodian, self.decide(custodian, agent, request.clone())?)));
        // Each custodian decides, even if another one refuses.
        let votes: Vec<Result<(&str, Option<Vote>), Reason>> = votes.collect();
        let votes: Vec<(&str, Option<Vote>)> = votes.into_iter().collect::<Result<_, _>>()?;
        votes.into_iter().filter_map(|(custodian, vote)| Some(self.cast(custodian, vote?))).sum()
    }

    pub(super) fn decide(
        &self,
        custodian: &str,
        agent: &str,
        request: EnrolmentRequest,
    ) -> Result<Option<Vote>, Reason> {
        let request = Verified::sign(request, &identity(agent));
        let decided =
            decide_enrolment(&self.memories[custodian], self.mesh.node(custodian).view(), &request, self.mesh.now);
        self.records.borrow_mut().push(decided.1.clone());
        Ok(match with_reason(decided)? {
            EnrolmentDecision::Vote(vote) => Some(Vote::Enrolment(vote)),
            EnrolmentDecision::Known(_) => None,
        })
    }

    /// Passes a vote to a custodian's core, and what this stores to all nodes. Returns the number of new votes.
    pub(super) fn cast(&mut self, custodian: &str, vote: Vote) -> Result<usize, Reason> {
        let input = Input::Vote { tenant: self.mesh.tenant_id(), vote, reply: ReplyTo(1) };
        let mut node = self.mesh.node(custodian);
        let step = node.step(self.mesh.now, &mut ChaCha20Rng::seed_from_u64(1), input);
        let stored = step.batch.persist(|writes| {
            for write in writes {
                if let Write::Blob { hash, bytes, .. } = write {
                    self.mesh.blobs.push((hash, bytes.to_vec()));
                }
            }
            Ok::<_, ()>(())
        });
        for bytes in node.statements(&self.mesh.tenant.document()).expect("the tenant") {
            let statement = CheckedStatement::from_own_store(&bytes).expect("a statement");
            if self.mesh.tenant.statements().iter().all(|known| known.id() != statement.id()) {
                self.mesh.tenant.add(statement);
            }
        }
        let mut effects = step.effects.release(&stored.expect("stored")).into_iter();
        let result =
            effects.find_map(|effect| if let Effect::Reply { result, .. } = effect { Some(result) } else { None });
        let result = result.expect("a reply");
        match vote_response(&result) {
            Verdict::No(refusal) => Err(refusal.hint().unwrap_or(Reason::NotReady)),
            _ => Ok(result.expect("voted").statements.len()),
        }
    }

    /// Returns the reason why an agent does not get a key. The tenant's policy permits everything.
    pub(super) fn refusal(&self, agent: &str, key: KeyId) -> Option<Reason> {
        self.refusal_if(agent, key, Assume::Nothing)
    }

    pub(super) fn refusal_if(&self, agent: &str, key: KeyId, assumed: Assume) -> Option<Reason> {
        let (tenant, request, remembered) =
            (self.mesh.tenant_id(), RequestId::from_bytes([2; 16]), RequestHistory::default());
        let asked = ReleaseRequest {
            agent: who(agent),
            tenant,
            key,
            version: None,
            request,
            trace: None,
            remembered,
            client: None,
        };
        let node = self.mesh.node("n2");
        refusal(node.view().tenant(&tenant).expect("the tenant"), &asked, assumed, self.now()).map(|no| no.cause())
    }
}

pub(super) fn issuer() -> Issuer {
    let keys = read_key_set(oidc::key_set(&[&ISSUER]).as_bytes()).expect("keys");
    Issuer { name: "cloud".into(), iss: ISS.into(), keys: IssuerKeys::Endorsed(keys) }
}

pub(super) fn rule(subject: &str) -> TokenRule {
    TokenRule { issuer: "cloud".into(), claims: [("sub".into(), subject.into())].into() }
}

/// Replaces a refusal with the reason in its record.
pub(super) fn with_reason<T>((decision, record): (Result<T, Refusal>, AuditRecord)) -> Result<T, Reason> {
    decision.map_err(|_| record.cause().expect("a reason"))
}
