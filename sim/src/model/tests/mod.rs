//! Tests the oracle alone, on small sets of statements for each rule.

mod differential;
mod level_3;

use keymesh_wire::body::*;
use keymesh_wire::ids::*;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};
use sha2::{Digest, Sha256};
use std::sync::Arc;

use super::facts::Facts;
use super::statement_log::NoPart;
use super::{Match, Model, Reason, ReleaseAttempt, Rule, Verdict};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const TEXT: &str = "the policy";

fn identity(name: &str) -> Identity {
    let mut seed: [u8; 32] = Sha256::digest(name.as_bytes()).into();
    Identity::from_seed(Secret32::from_array(&mut seed))
}

fn who(name: &str) -> PrincipalId {
    identity(name).principal()
}

fn person(name: &str) -> Person {
    Person { principal: who(name), name: name.to_owned() }
}

fn nonce(word: &str) -> Nonce {
    let hash: [u8; 32] = Sha256::digest(word.as_bytes()).into();
    Nonce::from_bytes(std::array::from_fn(|at| hash[at]))
}

fn placement(node: &str, provider: &str) -> Placement {
    let (node, zone) = (who(node), format!("{provider}/z1"));
    Placement { node, sealing: *node.as_bytes(), zone, provider: provider.to_owned(), lessee: true, own: false }
}

fn role_of(name: &str) -> RoleGrant {
    RoleGrant { principal: who(name), name: name.to_owned(), role: Role::Launcher, scope: Scope::Tenant }
}

fn gone_role_of(name: &str) -> Body {
    Body::RevokeGrant(RoleRevocation { principal: who(name), role: Role::Launcher, scope: Scope::Tenant })
}

fn halt(scope: Scope) -> Body {
    Body::Halt(NewHalt { scope, reason: "stolen".into() })
}

/// A mesh and one of its tenants on one disk. Any identity can sign statements with any parents.
struct Pen {
    model: Model,
    mesh: CheckedStatement,
    tenant: CheckedStatement,
    time: u64,
}

impl Pen {
    /// Creates a mesh and a tenant with the admins ann, bob and cem, two of whom a guarded change needs. Three nodes
    /// are admitted and placed.
    fn new() -> Self {
        let people = || ["ann", "bob", "cem"].map(person).to_vec();
        let sign = |body: &Body| {
            CheckedStatement::sign(body, None, Vec::new(), WallTime(1), &identity("ann")).expect("in bounds")
        };
        let mesh = sign(&Body::MeshGenesis(MeshGenesis {
            name: "mesh".into(),
            founders: people(),
            endorsements: 1,
            salt: nonce("mesh"),
        }));
        let nodes = NODES.iter().zip(["aws", "gcp", "azure"]).map(|(node, provider)| placement(node, provider));
        let tenant = sign(&Body::TenantGenesis(TenantGenesis {
            mesh: mesh.id().into(),
            name: "acme".into(),
            admins: people(),
            endorsements: 2,
            nodes: nodes.collect(),
            salt: nonce("acme"),
        }));
        let mut pen = Self { model: Model::default(), mesh, tenant, time: 1 };
        for (place, node) in NODES.iter().enumerate() {
            pen.model.node(place, who(node));
        }
        pen.model.policy(
            TEXT,
            Rule {
                permits: vec![Match {
                    zone: Some("aws/a".into()),
                    launched_by: Some("deploy".into()),
                    approvals: 0,
                    owns: false,
                }],
                forbids: vec![Match { zone: None, launched_by: Some("eve".into()), approvals: 0, owns: false }],
            },
        );
        for genesis in [pen.mesh.clone(), pen.tenant.clone()] {
            pen.model.stored(0, &genesis).expect("it has no parents");
        }
        let mut last = pen.mesh.id();
        for (number, node) in NODES.iter().enumerate() {
            let card = NodeCard {
                node: who(node),
                sealing: *who(node).as_bytes(),
                name: (*node).to_owned(),
                zone: "aws/a".into(),
                provider: "aws".into(),
                mesh: vec![format!("10.0.0.{number}:1")],
                door: vec![format!("10.0.0.{number}:2")],
            };
            let mesh = pen.mesh.id().into();
            last = pen.write("ann", mesh, &[last], &Body::AdmitNode(card));
        }
        pen
    }

    fn write(&mut self, name: &str, document: DocumentId, after: &[StatementId], body: &Body) -> StatementId {
        self.time += 1;
        let statement =
            CheckedStatement::sign(body, Some(document), after.to_vec(), WallTime(self.time), &identity(name));
        let statement = statement.expect("in bounds");
        self.model.stored(0, &statement).expect("its parents are there");
        statement.id()
    }

    fn document(&self) -> DocumentId {
        self.tenant.id().into()
    }

    fn say(&mut self, name: &str, after: &[StatementId], body: &Body) -> StatementId {
        let document = self.document();
        self.write(name, document, after, body)
    }

    /// Submits a body signed by the first name and then the endorsements of the others. Returns the ids of the proposal
    /// and of the last endorsement.
    fn agree(&mut self, names: &[&str], after: &[StatementId], body: &Body) -> (StatementId, StatementId) {
        let said = self.say(names[0], after, body);
        let mut last = said;
        for name in &names[1..] {
            last = self.say(name, &[last], &Body::Endorse(said));
        }
        (said, last)
    }

    /// Returns the newest statements of a document.
    fn heads(&self, document: DocumentId) -> Vec<StatementId> {
        let log = self.model.log(&document).expect("a document");
        let is_head = |place: &usize| !(0..log.len()).any(|later| log.ancestors(later).has(*place));
        (0..log.len()).filter(is_head).map(|place| log.id(place)).collect()
    }

    /// Lets two of the three nodes agree on a block with everything in a document. The first one raises the level.
    fn agree_on_block(&mut self, document: DocumentId, number: u32) {
        let word = |act: BlockMessage| Body::Block(BlockStatement { number, act });
        let begins = match number {
            1 => BlockMessage::Raise { ballot: 0, level: Level(3) },
            _ => BlockMessage::Propose { ballot: 0, block: None, prepared: None },
        };
        let heads = self.heads(document);
        let block = self.write("n1", document, &heads, &word(begins));
        for node in ["n1", "n2"] {
            self.write(node, document, &[block], &word(BlockMessage::Commit { ballot: 0, block }));
        }
    }

    fn begin(&self) -> StatementId {
        self.tenant.id()
    }

    fn facts(&self) -> Arc<Facts> {
        self.model.facts(0, &self.document()).expect("the tenant is there")
    }

    /// Evaluates a release by a node at the time of the last statement.
    fn evaluate(&self, node: usize, wish: &ReleaseAttempt) -> Verdict {
        self.model.evaluate(node, wish, WallTime(self.time))
    }

    fn has_role(&self, name: &str) -> bool {
        self.facts().grants.iter().any(|(whom, ..)| *whom == who(name))
    }

    /// Creates a root, a keyring with a key, a policy, and a binding of the agent `agent` to an instance in `zone`.
    /// Returns a release to evaluate and the last statement.
    fn set_up_tenant(&mut self, class: CustodyClass, zone: &str) -> (ReleaseAttempt, StatementId) {
        let committee = CommitteeSpec { members: NODES.map(who).to_vec(), threshold: 2, faults: 0 };
        let spec = RootSpec::from(vec![committee]);
        let (root, mut last) = self.agree(&["ann", "bob"], &[self.begin()], &Body::ProposeRoot(spec));
        let blind = matches!(class, CustodyClass::Quorum);
        for node in NODES {
            let word = RootAttestation {
                root: root.into(),
                committee: 0,
                attempt: 1,
                epoch: 0,
                transcript: BlobHash::from_bytes([1; 32]),
                public: vec![1],
            };
            last = self.say(node, &[last], &Body::AttestRoot(word));
        }
        let policy = Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: TEXT.into() });
        let (_, last) = self.agree(&["ann", "bob"], &[last], &policy);
        let at = self.say("ann", &[last], &Body::CreateNamespace(NewNamespace { parent: None, name: "a".into() }));
        let keyring =
            NewKeyring { nonce: nonce("ring"), namespace: at.into(), name: "r".into(), root: root.into(), class };
        let last = self.say("ann", &[at], &Body::CreateKeyring(keyring));
        let ring = keyring_id(&self.document(), &who("ann"), &nonce("ring"));
        let version = WrappedVersion {
            version: VersionId::from_bytes([1; 16]),
            generation: u32::from(!blind),
            ciphertext: BlobHash::from_bytes([2; 32]),
            opened: None,
            origin: None,
            envelope: None,
        };
        let key = NewKey { nonce: nonce("key"), keyring: ring, name: "k".into(), version, owner: None };
        let mut last = self.say("ann", &[last], &Body::CreateKey(key));
        for node in &NODES[..2] {
            last = self.vote(node, &[last], "agent", "i-1", zone);
        }
        let key = key_id(&self.document(), &who("ann"), &nonce("key"));
        (ReleaseAttempt { agent: who("agent"), tenant: self.tenant.id().into(), key, blind }, last)
    }

    fn vote(&mut self, node: &str, after: &[StatementId], agent: &str, instance: &str, zone: &str) -> StatementId {
        let facts = InstanceFacts {
            instance: instance.to_owned(),
            provider: "aws".into(),
            account: "1".into(),
            region: "eu".into(),
            zone: zone.to_owned(),
            image: "ami".into(),
            pending: WallTime(1),
            launched_by: "deploy".into(),
            further: None,
        };
        let (agent, evidence) = (who(agent), BlobHash::from_bytes([3; 32]));
        let vote =
            EnrolmentVote { agent, facts, evidence, ticket: nonce(instance), launcher: who("deploy"), term: None };
        self.say(node, after, &Body::VoteEnrolment(vote))
    }
}

fn leased() -> CustodyClass {
    let generation = Generation { number: 1, public: [9; 32], capsule: BlobHash::from_bytes([4; 32]), hybrid: None };
    CustodyClass::Leased { generation, lease: Millis::seconds(10) }
}

#[test]
fn a_statement_whose_parent_is_missing_on_the_disk_is_rejected() {
    let mut pen = Pen::new();
    let first = pen.say("ann", &[pen.begin()], &gone_role_of("deploy"));
    let child =
        CheckedStatement::sign(&gone_role_of("x"), Some(pen.document()), vec![first], WallTime(9), &identity("ann"));
    let genesis = pen.tenant.clone();
    pen.model.stored(1, &genesis).expect("it has no parents");
    assert_eq!(pen.model.stored(1, &child.expect("in bounds")), Err(NoPart::Parent(first)));
}

#[test]
fn a_role_needs_two_admins_and_a_second_endorsement_by_one_does_not_count() {
    let mut pen = Pen::new();
    let grant = pen.say("ann", &[pen.begin()], &Body::Grant(role_of("deploy")));
    let own = pen.say("ann", &[grant], &Body::Endorse(grant));
    assert!(!pen.has_role("deploy"));
    assert!(pen.facts().waiting.contains(&grant));
    pen.say("eve", &[own], &Body::Endorse(grant));
    assert!(!pen.has_role("deploy"), "endorsements of others than admins do not count");
    pen.say("bob", &[own], &Body::Endorse(grant));
    assert!(pen.has_role("deploy"));
    assert!(pen.facts().waiting.is_empty());
}

#[test]
fn an_endorsement_is_evaluated_at_its_own_position() {
    let mut pen = Pen::new();
    let grant = pen.say("ann", &[pen.begin()], &Body::Grant(role_of("deploy")));
    let removal = Body::RemoveAdmin(who("bob"));
    let (_, removed) = pen.agree(&["ann", "cem"], &[grant], &removal);
    pen.say("bob", &[removed], &Body::Endorse(grant));
    assert!(!pen.has_role("deploy"), "bob was an admin only when the role was proposed");
    pen.say("cem", &[removed], &Body::Endorse(grant));
    assert!(pen.has_role("deploy"));
}

#[test]
fn a_revocation_wins_over_a_concurrent_grant() {
    let mut pen = Pen::new();
    let (grant, granted) = pen.agree(&["ann", "bob"], &[pen.begin()], &Body::Grant(role_of("deploy")));
    let gone = pen.say("cem", &[pen.begin()], &gone_role_of("deploy"));
    assert!(!pen.has_role("deploy"));
    pen.say("cem", &[granted, gone], &Body::Endorse(grant));
    assert!(!pen.has_role("deploy"), "a later endorsement does not put the proposal above the revocation");
    pen.agree(&["ann", "bob"], &[gone], &Body::Grant(role_of("deploy")));
    assert!(pen.has_role("deploy"), "a new grant after the revocation does");
}

#[test]
fn statements_concurrent_with_their_authors_removal_are_void() {
    let mut pen = Pen::new();
    let before = pen.say("bob", &[pen.begin()], &gone_role_of("a"));
    let (_, removed) = pen.agree(&["ann", "cem"], &[before], &Body::RemoveAdmin(who("bob")));
    let denial = Body::Revoke(Revocation { subject: Subject::Agent(who("agent")), reason: "x".into() });
    pen.say("bob", &[pen.begin()], &denial);
    pen.say("bob", &[removed], &denial);
    assert!(pen.facts().denials.is_empty(), "neither the backdated nor the later one counts");
    assert_eq!(pen.facts().admins.keys().copied().collect::<Vec<_>>().len(), 2);
    pen.agree(&["bob", "cem"], &[pen.begin()], &Body::RemoveAdmin(who("ann")));
    assert_eq!(pen.facts().admins.len(), 1, "both removals have a majority of the admins in their past");
}

#[test]
fn a_suspended_admin_cannot_act_until_a_majority_lifts_the_suspension() {
    let mut pen = Pen::new();
    let suspended = pen.say("ann", &[pen.begin()], &Body::SuspendAdmin(who("bob")));
    assert!(pen.facts().admins[&who("bob")]);
    let denial = Body::Revoke(Revocation { subject: Subject::Agent(who("agent")), reason: "x".into() });
    pen.say("bob", &[pen.begin()], &denial);
    assert!(pen.facts().denials.is_empty());
    let (_, lifted) = pen.agree(&["ann", "cem"], &[suspended], &Body::LiftSuspension(who("bob")));
    assert!(!pen.facts().admins[&who("bob")]);
    pen.say("bob", &[lifted], &denial);
    assert!(!pen.facts().denials.is_empty());
}

#[test]
fn the_most_restrictive_key_state_wins_and_destruction_needs_two_admins() {
    let mut pen = Pen::new();
    let (wish, last) = pen.set_up_tenant(CustodyClass::Quorum, "aws/a");
    let keyring = pen.facts().keys[&wish.key].keyring;
    let to = |state| Body::SetKeyState(KeyStateChange { key: wish.key, keyring, state, is_unused: false });
    pen.say("ann", &[last], &to(KeyState::Deactivated));
    pen.say("bob", &[last], &to(KeyState::Suspended));
    assert_eq!(pen.facts().keys[&wish.key].state, KeyState::Deactivated);
    pen.say("ann", &[last], &to(KeyState::Destroyed));
    assert_eq!(pen.facts().keys[&wish.key].state, KeyState::Deactivated, "destruction needs two admins");
    assert_eq!(pen.evaluate(0, &wish), Verdict::MustNot(Reason::State(KeyState::Deactivated)));
}

#[test]
fn a_release_needs_a_binding_and_a_policy_and_no_denial() {
    let mut pen = Pen::new();
    let (wish, last) = pen.set_up_tenant(leased(), "aws/a");
    assert_eq!(pen.evaluate(0, &wish), Verdict::May);
    assert_eq!(pen.evaluate(1, &wish), Verdict::MustNot(Reason::NoTenant));
    assert_eq!(pen.evaluate(0, &ReleaseAttempt { blind: true, ..wish }), Verdict::MustNot(Reason::Class));
    assert_eq!(pen.evaluate(0, &ReleaseAttempt { agent: who("eve"), ..wish }), Verdict::MustNot(Reason::NotBound));
    let other = Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: "who knows".into() });
    let (_, last) = pen.agree(&["ann", "bob"], &[last], &other);
    assert!(matches!(pen.evaluate(0, &wish), Verdict::Either(_)));
    pen.agree(&["ann", "bob"], &[last], &Body::DisplaceNode(who("n1")));
    assert_eq!(pen.evaluate(0, &wish), Verdict::MustNot(Reason::NoLessee));
    let subject = Subject::Instance("i-1".into());
    let denial = pen.say("cem", &[last], &Body::Revoke(Revocation { subject, reason: "stolen".into() }));
    assert_eq!(pen.evaluate(0, &wish), Verdict::MustNot(Reason::Denied(denial)));
}

#[test]
fn all_concurrent_policies_of_a_scope_must_permit_a_release() {
    let mut pen = Pen::new();
    let (wish, _) = pen.set_up_tenant(leased(), "aws/b");
    assert_eq!(pen.evaluate(0, &wish), Verdict::MustNot(Reason::Policy));
    let mut pen = Pen::new();
    let (wish, _) = pen.set_up_tenant(leased(), "aws/a");
    let narrow = Match { zone: Some("aws/c".into()), launched_by: None, approvals: 0, owns: false };
    pen.model.policy("narrow", Rule { permits: vec![narrow], forbids: Vec::new() });
    let policy = Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: "narrow".into() });
    pen.agree(&["ann", "bob"], &[pen.begin()], &policy);
    assert_eq!(pen.evaluate(0, &wish), Verdict::MustNot(Reason::Policy), "one policy permits, the other does not");
}

#[test]
fn two_of_three_votes_bind_an_instance_and_votes_for_two_agents_bind_neither() {
    let mut pen = Pen::new();
    let (wish, last) = pen.set_up_tenant(leased(), "aws/a");
    let one = pen.vote("n1", &[last], "other", "i-2", "aws/a");
    let binds = |pen: &Pen, instance: &str| pen.facts().bound.keys().any(|(_, bound)| bound == instance);
    assert!(binds(&pen, "i-1") && !binds(&pen, "i-2"));
    pen.vote("n1", &[one], "other", "i-2", "aws/a");
    assert!(!binds(&pen, "i-2"), "a custodian has only one vote");
    for node in ["n2", "n3"] {
        pen.vote(node, &[last], "rival", "i-1", "aws/a");
    }
    assert!(!binds(&pen, "i-1") && pen.evaluate(0, &wish) == Verdict::MustNot(Reason::Rival));
}

#[test]
fn a_denial_is_effective_when_every_quorum_contains_a_holder() {
    let mut pen = Pen::new();
    let (_, last) = pen.set_up_tenant(leased(), "aws/a");
    let subject = Subject::Agent(who("agent"));
    let denial = pen.say("ann", &[last], &Body::Revoke(Revocation { subject, reason: "stolen".into() }));
    let one = pen.say("n1", &[denial], &Body::Witness(vec![denial]));
    pen.say("n1", &[one], &Body::Witness(vec![denial]));
    assert!(!pen.facts().denials[&denial].effective, "n - t + 1 + f is two");
    pen.say("n3", &[denial], &Body::Witness(vec![denial]));
    assert!(pen.facts().denials[&denial].effective);
}

#[test]
fn a_text_stays_until_a_later_edit_replaces_or_deletes_it() {
    let mut pen = Pen::new();
    let path = || vec!["contact".to_owned(), "mail".to_owned()];
    let put = |value: &str| Body::Edit(vec![EditOp::Put { path: path(), value: value.into() }]);
    let first = pen.say("ann", &[pen.begin()], &put("a"));
    pen.say("bob", &[pen.begin()], &put("b"));
    assert_eq!(pen.facts().fields[&path()].len(), 2);
    pen.say("cem", &[first], &Body::Edit(vec![EditOp::Delete { path: vec!["contact".into()] }]));
    assert_eq!(pen.facts().fields[&path()].iter().collect::<Vec<_>>(), ["b"]);
}

#[test]
fn one_of_an_approvers_concurrent_decisions_counts_until_its_own_end() {
    let mut pen = Pen::new();
    let (wish, last) = pen.set_up_tenant(leased(), "aws/a");
    let keyring = pen.facts().keys[&wish.key].keyring;
    let approval = |uses, until| {
        let (agent, key, verdict) = (wish.agent, wish.key, keymesh_wire::body::Verdict::Approve);
        Body::Approve(Approval { agent, key, keyring, verdict, until: WallTime(until), uses, request: None })
    };
    let role = Body::Grant(RoleGrant { role: Role::Approver, ..role_of("lea") });
    let (_, last) = pen.agree(&["ann", "bob"], &[last], &role);
    pen.say("lea", &[last], &approval(Some(2), 0));
    let longer = pen.say("lea", &[last], &approval(Some(1), u64::MAX));
    assert!(pen.facts().approvals.is_empty(), "the one with more uses has ended");
    pen.say("lea", &[longer], &approval(Some(1), u64::MAX));
    assert_eq!(pen.facts().approvals.len(), 1);
}
