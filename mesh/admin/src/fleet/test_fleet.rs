//! A tenant with five custodians and the fleet `web`.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_documents::{DocumentBuilder, NODES, nonce, version, vote, who};
use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::assembly::assemble_by;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::{
    BlockMessage, BlockStatement, Body, CustodyClass, EnrolmentVote, FleetCloud, InstanceFacts, Issuer, IssuerKeys,
    KeyAddress, KeyVote, NewFleet, NewKeyring, OwnKey, Owner, Revocation, Scope, Subject, TokenRule, VoteTerm,
    keyring_id,
};
use keymesh_wire::ids::{KeyId, KeyringId, StatementId};
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::{Millis, WallTime};

use crate::testing::values::facts;

pub const ROLE: &str = "arn:aws:iam::123456789012:role/web";

pub fn day(number: u64) -> WallTime {
    WallTime(number * 86_400_000)
}

/// Returns the definition of the fleet `web`.
pub fn web(keyring: KeyringId) -> NewFleet {
    NewFleet {
        name: "web".into(),
        cloud: FleetCloud::Aws(TokenRule { issuer: "sts".into(), claims: [("sub".into(), ROLE.into())].into() }),
        account: "123456789012".into(),
        keyring,
        scope: Scope::Keyring(keyring),
        hourly: 2,
        term: Millis(day(10).0),
    }
}

pub fn issuer(name: &str) -> Issuer {
    let keys = IssuerKeys::Published(KeyAddress { url: "https://sts.invalid/keys".into(), authority: None });
    Issuer { name: name.into(), iss: "https://sts.invalid".into(), keys }
}

/// Returns the facts of a member.
pub fn member(machine: &str) -> InstanceFacts {
    InstanceFacts { launched_by: "fleet:web".into(), ..facts(machine) }
}

/// Lets the custodians agree on the next block, which begins with this proposal.
pub fn agree(builder: &mut DocumentBuilder, number: u32, proposal: BlockMessage) {
    let word = |act| Body::Block(BlockStatement { number, act });
    let block = builder.sign(NODES[0], &word(proposal));
    for act in [BlockMessage::Prepare { ballot: 0, block }, BlockMessage::Commit { ballot: 0, block }] {
        for voter in &NODES[..4] {
            builder.sign(voter, &word(act));
        }
    }
    if number == 1 {
        builder.sign(NODES[0], &word(BlockMessage::Hold { block }));
    }
}

pub(crate) struct TestFleet {
    pub builder: DocumentBuilder,
    pub web: NewFleet,
    blocks: u32,
    today: u64,
}

impl TestFleet {
    /// Creates the fleet, but trusts neither its issuer nor its cloud.
    pub fn new() -> Self {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
        let root = builder.root(&["ann", "bob"], 3, 1);
        agree(&mut builder, 1, BlockMessage::Propose { ballot: 0, block: None, prepared: None });
        builder.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(LEVEL));
        agree(&mut builder, 2, BlockMessage::Raise { ballot: 0, level: LEVEL });
        let (namespace, nonce) = (builder.namespace("ann", None, "dev"), nonce("disks"));
        let keyring = NewKeyring { nonce, namespace, name: "disks".into(), root, class: CustodyClass::Quorum };
        builder.sign("ann", &Body::CreateKeyring(keyring));
        let web = web(keyring_id(&builder.document(), &who("ann"), &nonce));
        let mut fleet = Self { builder, web: web.clone(), blocks: 2, today: 0 };
        fleet.decide(&Body::SetFleet(web));
        fleet
    }

    /// Makes a change final.
    pub fn decide(&mut self, body: &Body) {
        self.builder.sign("ann", body);
        self.continue_on(self.today);
    }

    /// Makes a block on this day.
    pub(crate) fn continue_on(&mut self, today: u64) {
        self.builder.wait(Millis(day(today - self.today).0));
        (self.today, self.blocks) = (today, self.blocks + 1);
        agree(&mut self.builder, self.blocks, BlockMessage::Propose { ballot: 0, block: None, prepared: None });
    }

    /// Lets these custodians vote for a machine, whose agent has the same name.
    pub fn vote(&mut self, machine: &str, custodians: &[&str]) {
        let Body::VoteEnrolment(plain) = vote(machine, machine) else { panic!("another statement") };
        let term = Some(VoteTerm {
            until: day(self.today).plus(self.web.term),
            admitted: Some(day(self.today)),
            promise: None,
        });
        let vote = Body::VoteEnrolment(EnrolmentVote { facts: member(machine), term, ..plain });
        custodians.iter().for_each(|node| _ = self.builder.sign(node, &vote));
    }

    /// Enrols a machine, which creates a key.
    pub fn join(&mut self, machine: &str) -> KeyId {
        self.vote(machine, &NODES);
        let (own, keyring) = (OwnKey { owner: Owner::of(&member(machine)), number: 1 }, self.web.keyring);
        let key = own.id(&self.builder.document().into(), &keyring);
        let vote = KeyVote {
            key,
            keyring,
            own: Some(own),
            agent: who(machine),
            time: day(self.today),
            version: version(machine),
        };
        NODES.iter().for_each(|node| _ = self.builder.sign(node, &Body::VoteKey(vote.clone().into())));
        key
    }

    /// Signs a revocation, which no custodian has confirmed yet.
    pub fn revoke(&mut self, subject: Subject) -> StatementId {
        self.builder.sign("ann", &Body::Revoke(Revocation { subject, reason: "stolen".into() }))
    }

    pub fn document(&self) -> Document {
        assemble_by(vec![who(NODES[0])], self.builder.statements().to_vec()).expect("a whole document").document
    }

    /// Returns the tenant as nodes see it. The root has no real shares, so it needs none here.
    pub fn view(&self) -> Arc<TenantView> {
        let view = TenantView::build(self.document().state(), None, Ciphertexts::default(), &mut BTreeMap::new());
        let mut view = view.expect("a tenant");
        view.sharings.extend(self.state().live_roots().map(|root| (root.id, Vec::new())));
        Arc::new(view)
    }

    pub fn state(&self) -> TenantState {
        self.document().tenant().expect("a tenant").clone()
    }
}
