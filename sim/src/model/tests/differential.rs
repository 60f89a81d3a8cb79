//! Compares the oracle with the core's fold on random sets of statements, in which users remove and suspend each other,
//! backdate statements, endorse twice, and exceed their rights.
//!
//! Each author knows only a part of the statements and sometimes receives those of another. The test compares the state
//! that every author sees in the end, and that of all statements together. In some documents, the nodes agree on blocks
//! from time to time, the first of which raises the document to level 3.

mod changes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use keymesh_advisor::materialise::fields_of;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::graph::Insertion;
use keymesh_wire::envelope::Verified;
use keymesh_wire::header_copy::{HeaderChange, SignedHeaderChange};
use keymesh_wire::receipt::{Fork, NewHistory, SignedReceipt};
use keymesh_wire::request::Receipt;
use keymesh_wire::suite::Suite;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::checks::agree::{differences, field_differences};
use crate::draw;

const PEOPLE: [&str; 6] = ["ann", "bob", "cem", "dan", "eve", "sly"];
const STEPS: usize = 40;
/// Number of steps between two blocks.
const STEPS_TO_BLOCK: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rules {
    WithoutBlocks,
    Level3,
    /// In every second document, the founder chooses level 4. In the others, the admins agree on it.
    Level4,
    /// Like level 4, and users also propose changes with steps.
    Level6,
}

impl Rules {
    /// Returns the level that admins have to adopt, if they have to.
    fn adopted(self) -> Option<Level> {
        match self {
            Self::WithoutBlocks | Self::Level3 => None,
            Self::Level4 => Some(Level(4)),
            Self::Level6 => Some(Level(6)),
        }
    }
}

struct Writer {
    rng: ChaCha20Rng,
    document: DocumentId,
    mesh: bool,
    rules: Rules,
    /// The number of the last block.
    block: u32,
    /// The last block and the votes for it.
    settled: BTreeSet<usize>,
    statements: Vec<CheckedStatement>,
    pasts: BTreeMap<StatementId, BTreeSet<usize>>,
    views: Vec<BTreeSet<usize>>,
    authors: Vec<Identity>,
}

fn genesis(mesh: bool) -> CheckedStatement {
    let people = PEOPLE[..4].iter().map(|name| person(name)).collect();
    let body = if mesh {
        let salt = nonce("mesh");
        Body::MeshGenesis(MeshGenesis { name: "mesh".into(), founders: people, endorsements: 2, salt })
    } else {
        let nodes = NODES.iter().zip(["aws", "gcp", "azure"]).map(|(node, provider)| placement(node, provider));
        Body::TenantGenesis(TenantGenesis {
            mesh: MeshId::from_bytes([7; 32]),
            name: "acme".into(),
            admins: people,
            endorsements: 2,
            nodes: nodes.collect(),
            salt: nonce("acme"),
        })
    };
    CheckedStatement::sign(&body, None, Vec::new(), WallTime(1), &identity("ann")).expect("in bounds")
}

impl Writer {
    fn new(seed: u64, mesh: bool, rules: Rules) -> Self {
        let genesis = genesis(mesh);
        let authors: Vec<Identity> = PEOPLE.iter().chain(&NODES).map(|name| identity(name)).collect();
        let mut writer = Self {
            rng: ChaCha20Rng::seed_from_u64(seed),
            document: genesis.document(),
            mesh,
            rules,
            block: 0,
            settled: BTreeSet::new(),
            pasts: BTreeMap::from([(genesis.id(), BTreeSet::new())]),
            statements: vec![genesis],
            views: vec![BTreeSet::from([0]); authors.len()],
            authors,
        };
        if let Some(level) = rules.adopted() {
            let proposer = usize::from(!seed.is_multiple_of(2));
            let adoption = writer.publish(proposer, &Body::AdoptLevel(level));
            if proposer > 0 {
                for admin in [0, 2] {
                    writer.publish(admin, &Body::Endorse(adoption));
                }
            }
        }
        if rules != Rules::WithoutBlocks {
            writer.prepare(seed);
        }
        writer
    }

    /// Admits all nodes to a mesh, or lets them create a root in every second tenant.
    fn prepare(&mut self, seed: u64) {
        if self.mesh {
            for node in NODES {
                let admission = self.publish(0, &admission(node));
                self.publish(1, &Body::Endorse(admission));
            }
        } else if seed.is_multiple_of(2) {
            let root = self.publish(0, &root());
            self.publish(1, &Body::Endorse(root));
            for node in 0..NODES.len() {
                self.publish(PEOPLE.len() + node, &attestation(root.into(), 0));
            }
        }
    }

    /// Signs a statement that follows all others, and lets everyone know it.
    fn publish(&mut self, author: usize, body: &Body) -> StatementId {
        let all = (0..self.statements.len()).collect();
        let said = self.say(author, &all, body).expect("a new statement");
        self.views.fill((0..=said).collect());
        self.statements[said].id()
    }

    /// Lets the nodes agree on a block with what one of them and another author know.
    fn agree_on_block(&mut self) {
        self.block += 1;
        let (number, nodes) = (self.block, PEOPLE.len()..self.authors.len());
        let (leader, other) = (PEOPLE.len() + self.pick(NODES.len()), self.pick(self.authors.len()));
        let mut known = &self.views[leader] | &self.views[other];
        known.extend(&self.settled);
        let word = |act: BlockMessage| Body::Block(BlockStatement { number, act });
        let begins = match number {
            1 => BlockMessage::Raise { ballot: 0, level: self.rules.adopted().unwrap_or(Level(3)) },
            // Without the admins' agreement, this has no effect.
            3 if self.rules != Rules::Level6 => BlockMessage::Raise { ballot: 0, level: Level(4) },
            _ => BlockMessage::Propose { ballot: 0, block: None, prepared: None },
        };
        self.views[leader].extend(&known);
        let time = WallTime(1000 + 7 * u64::from(number));
        let said = self.say_at(leader, &known, &word(begins), time).expect("a new block");
        let block = self.statements[said].id();
        let mut settled = self.pasts[&block].clone();
        settled.insert(said);
        for node in nodes.clone() {
            self.views[node].extend(&settled);
            let vote = self.say(node, &settled, &word(BlockMessage::Commit { ballot: 0, block }));
            settled.extend(vote);
        }
        nodes.for_each(|node| self.views[node].extend(&settled));
        self.settled = settled;
    }

    fn pick(&mut self, len: usize) -> usize {
        draw::place(&mut self.rng, len)
    }

    fn principal(&mut self) -> PrincipalId {
        let place = self.pick(PEOPLE.len());
        who(PEOPLE[place])
    }

    fn node(&mut self) -> &'static str {
        let place = self.pick(NODES.len());
        NODES[place]
    }

    fn step(&mut self) {
        // Admins act more often than others, and endorsements come in bursts, because otherwise few proposals would
        // take effect.
        let author = if draw::chance(&mut self.rng, 700) { self.pick(4) } else { self.pick(self.authors.len()) };
        if draw::chance(&mut self.rng, 500) {
            let other = self.pick(self.views.len());
            let learned = self.views[other].clone();
            self.views[author].extend(learned);
        }
        let mut view = self.views[author].clone();
        if draw::chance(&mut self.rng, 150) {
            let places: Vec<usize> = view.iter().copied().collect();
            let old = places[self.pick(places.len())];
            view = self.pasts[&self.statements[old].id()].clone();
            view.insert(old);
        }
        let said = if self.rules == Rules::Level6 && !self.mesh && draw::chance(&mut self.rng, 600) {
            self.about_changes(author, &view)
        } else {
            let body = self.body(author, &view);
            self.say(author, &view, &body)
        };
        let Some(said) = said else { return };
        let proposal = self.statements[said].id();
        for other in 0..4 {
            if draw::chance(&mut self.rng, 400) {
                let learned = self.pasts[&proposal].clone();
                self.views[other].extend(learned);
                self.views[other].insert(said);
                let view = self.views[other].clone();
                self.say(other, &view, &Body::Endorse(proposal));
            }
        }
    }

    fn say(&mut self, author: usize, view: &BTreeSet<usize>, body: &Body) -> Option<usize> {
        let time = 1000 + draw::between(&mut self.rng, 0, 50);
        // The thief of a gateway dates attributes far ahead.
        let is_postdated = matches!(body, Body::SetAttributes(_)) && time.is_multiple_of(3);
        self.say_at(author, view, body, WallTime(if is_postdated { u64::MAX } else { time }))
    }

    fn say_at(&mut self, author: usize, view: &BTreeSet<usize>, body: &Body, time: WallTime) -> Option<usize> {
        let over: BTreeSet<usize> =
            view.iter().flat_map(|place| self.pasts[&self.statements[*place].id()].clone()).collect();
        let mut heads: Vec<StatementId> =
            view.difference(&over).take(15).map(|place| self.statements[*place].id()).collect();
        if let Body::Step(Step { follows, .. }) | Body::ProposeChange(ChangeProposal { follows, .. }) = body
            && !heads.contains(follows)
        {
            heads.push(*follows);
        }
        let statement = CheckedStatement::sign(body, Some(self.document), heads, time, &self.authors[author]).ok()?;
        if self.pasts.contains_key(&statement.id()) {
            return None;
        }
        let mut past = BTreeSet::new();
        for parent in statement.parents() {
            let place = self.statements.iter().position(|known| known.id() == *parent)?;
            past.extend(self.pasts[parent].clone());
            past.insert(place);
        }
        self.pasts.insert(statement.id(), past);
        self.statements.push(statement);
        let place = self.statements.len() - 1;
        self.views[author].insert(place);
        Some(place)
    }

    /// Returns a random result of `pick` over the statements in a view.
    fn some<T>(&mut self, view: &BTreeSet<usize>, pick: impl Fn(&CheckedStatement) -> Option<T>) -> Option<T> {
        let mut found: Vec<T> = view.iter().filter_map(|place| pick(&self.statements[*place])).collect();
        if found.is_empty() {
            return None;
        }
        let place = self.pick(found.len());
        Some(found.swap_remove(place))
    }

    fn scope(&mut self, view: &BTreeSet<usize>) -> Scope {
        let namespace =
            |s: &CheckedStatement| matches!(s.body(), Some(Body::CreateNamespace(_))).then(|| s.id().into());
        match self.pick(2) {
            0 => Scope::Tenant,
            _ => self.some(view, namespace).map_or(Scope::Tenant, Scope::Namespace),
        }
    }

    fn role(&mut self) -> Role {
        [Role::NamespaceAdmin, Role::Launcher][self.pick(2)]
    }

    fn body(&mut self, author: usize, view: &BTreeSet<usize>) -> Body {
        let old = if self.mesh { 9 } else { 39 };
        let new = match self.rules {
            Rules::WithoutBlocks => 0,
            Rules::Level3 | Rules::Level4 | Rules::Level6 => old / 3,
        };
        match self.pick(old + new) {
            0 => Body::AddAdmin(person(PEOPLE[self.pick(PEOPLE.len())])),
            1 => Body::RemoveAdmin(self.principal()),
            2 => Body::SuspendAdmin(self.principal()),
            3 => Body::LiftSuspension(self.principal()),
            4 | 5 => {
                let proposal = self.some(view, |s| s.body().is_some().then(|| s.id()));
                Body::Endorse(proposal.unwrap_or(self.statements[0].id()))
            }
            6 => {
                let path: Vec<String> = [vec!["a"], vec!["a", "b"], vec!["c"]][self.pick(3)]
                    .iter()
                    .map(|name| (*name).to_owned())
                    .collect();
                let value = ["x", "y"][self.pick(2)].to_owned();
                let op = [EditOp::Put { path: path.clone(), value }, EditOp::Delete { path }];
                Body::Edit(vec![op[self.pick(2)].clone()])
            }
            choice if choice >= old => self.about_level_3(choice - old, author, view),
            choice if self.mesh => self.about_mesh(choice),
            choice => self.about_tenant(choice, view),
        }
    }

    fn about_mesh(&mut self, choice: usize) -> Body {
        let node = self.node();
        if choice == 7 { Body::RemoveNode(who(node)) } else { admission(node) }
    }

    fn about_backups(&mut self) -> Body {
        // No document has this block, so none is restored.
        let block = StatementId::from_bytes([7; 32]);
        match self.pick(3) {
            0 => Body::VerifyBackup(VerifiedBackup { created: WallTime(1000), tenants: 1 }),
            1 => Body::Restore(Restore { block, nodes: vec![who(self.node())], heads: None }),
            _ => Body::Resubmitted(block),
        }
    }

    /// Creates a statement of a kind that exists only at level 3.
    fn about_level_3(&mut self, choice: usize, author: usize, view: &BTreeSet<usize>) -> Body {
        let (document, me) = (self.document, self.authors[author].principal());
        if self.pick(8) == 0 {
            return self.about_backups();
        }
        match choice {
            0 => {
                let own = self.some(view, |s| (s.author() == me).then(|| s.id()));
                Body::Withdraw(own.unwrap_or(self.statements[0].id()))
            }
            _ if self.mesh => match self.pick(4) {
                0 => halt(Scope::Tenant),
                1 => Body::Resume(Scope::Tenant),
                _ => {
                    let count = self.pick(NODES.len() + 1);
                    Body::NameVoters(NODES[..count].iter().map(|node| who(node)).collect())
                }
            },
            1 => {
                let instances = Forgetting::Instances(vec!["i-1".into()]);
                let what = [instances, Forgetting::After(Some(Millis(10))), Forgetting::After(None)];
                Body::ForgetInstances(what[self.pick(3)].clone())
            }
            2 => Body::Revoke(Revocation { subject: Subject::Instance("i-1".into()), reason: "stolen".into() }),
            3 => {
                let scope = self.scope(view);
                [halt(scope), Body::Resume(scope)][self.pick(2)].clone()
            }
            4 => {
                let (scope, age) = (self.scope(view), [None, Some(Millis(10)), Some(Millis(20))][self.pick(3)]);
                Body::SetMaxAge(MaxAge { scope, age })
            }
            5 | 6 => {
                let key = |s: &CheckedStatement| match s.body() {
                    Some(Body::CreateKey(new)) => Some((key_id(&document, &s.author(), &new.nonce), new.keyring)),
                    _ => None,
                };
                let unknown = (KeyId::from_bytes([4; 32]), KeyringId::from_bytes([4; 32]));
                let (key, keyring) = self.some(view, key).unwrap_or(unknown);
                if choice == 5 {
                    return if self.pick(2) == 0 { Body::ConfirmErasure(vec![key]) } else { self.about_header(key) };
                }
                let until = WallTime(1000 + draw::between(&mut self.rng, 0, 50));
                Body::SetExpiry(Expiry { keyring, key: (self.pick(2) == 0).then_some(key), until })
            }
            7 | 8 => {
                let made = match self.pick(5) {
                    0 => Some(self.about_hardware(view)),
                    4 => Some(Body::AcceptProvider(["aws", "gcp"][self.pick(2)].into())),
                    1 => self.about_recovery(view),
                    _ => self.about_replacement(view),
                };
                made.unwrap_or(Body::Withdraw(self.statements[0].id()))
            }
            9 => self.about_clients(view),
            _ => {
                let keyring = |s: &CheckedStatement| match s.body() {
                    Some(Body::CreateKeyring(new)) => Some(keyring_id(&document, &s.author(), &new.nonce)),
                    _ => None,
                };
                let keyring = self.some(view, keyring).filter(|_| self.pick(3) == 0);
                let scope = keyring.map_or_else(|| self.scope(view), Scope::Keyring);
                let own = [Role::Launcher, Role::KeyMaker, Role::PolicyMaker, Role::NamespaceAdmin, Role::Approver];
                let own = own[self.pick(own.len())];
                let roles = [vec![own, Role::Delegator], vec![own]][self.pick(2)].clone();
                let until = (self.pick(3) == 0).then(|| WallTime(1000 + draw::between(&mut self.rng, 0, 50)));
                let (principal, name) = (self.principal(), PEOPLE[self.pick(2)].to_owned());
                Body::AssignRoles(NewRoles { principal, name, scope, roles, until })
            }
        }
    }

    /// Creates a change of the copy of a header. Changes often have the same time.
    fn about_header(&mut self, key: KeyId) -> Body {
        let volume = identity("volume");
        let (time, choice) = (WallTime(self.pick(3) as u64), self.pick(3) as u8);
        let ciphertext = (choice > 0).then_some(BlobHash::from_bytes([choice; 32]));
        let change = HeaderChange { key, volume: volume.principal(), agent: who("agent"), time, ciphertext };
        Body::CopyHeader(SignedHeaderChange::sign(change, &volume))
    }

    /// Creates a statement about a client of gateways, or about the attributes of a key.
    fn about_clients(&mut self, view: &BTreeSet<usize>) -> Body {
        let document = self.document;
        let keyring = |s: &CheckedStatement| match s.body() {
            Some(Body::CreateKeyring(new)) => Some(keyring_id(&document, &s.author(), &new.nonce)),
            _ => None,
        };
        let key = |s: &CheckedStatement| match s.body() {
            Some(Body::CreateKey(new)) => Some((key_id(&document, &s.author(), &new.nonce), new.keyring)),
            _ => None,
        };
        let keyring = self.some(view, keyring).unwrap_or(KeyringId::from_bytes([4; 32]));
        let (key, of_key) = self.some(view, key).unwrap_or((KeyId::from_bytes([4; 32]), keyring));
        let name = PEOPLE[self.pick(2)].to_owned();
        match self.pick(6) {
            0 | 1 => {
                let record = BlobHash::from_bytes([self.pick(3) as u8; 32]);
                Body::SetAttributes(NewAttributes { key, keyring: of_key, record })
            }
            choice @ (2 | 3) => {
                let machine = (choice == 2).then(|| "laptop".to_owned());
                Body::RevokeClient(ClientRevocation { keyring, name, machine })
            }
            _ => Body::AddClient(NewClient {
                keyring,
                name,
                protocol: ClientProtocol::Tang,
                credentials: Vec::new(),
                gateways: vec![who("dan")],
                keys: Vec::new(),
                operations: vec![ClientOperation::Exchange],
                hourly: 1,
                until: None,
                index: None,
            }),
        }
    }

    /// Creates a root with a hardware term, or confirms the key of one.
    fn about_hardware(&mut self, view: &BTreeSet<usize>) -> Body {
        let proposed =
            self.some(view, |s| matches!(s.body(), Some(Body::ProposeRoot(_))).then(|| RootId::from(s.id())));
        match (proposed, self.pick(2)) {
            (Some(root), 0) => Body::ServeHardware(HardwareRef { root, term: 0 }),
            _ => root_with(vec![HardwareTerm { name: "hsm".into(), key: vec![2; 33] }]),
        }
    }

    /// Creates a statement about the recovery holders of a root.
    fn about_recovery(&mut self, view: &BTreeSet<usize>) -> Option<Body> {
        let root = self.some(view, |s| matches!(s.body(), Some(Body::ProposeRoot(_))).then(|| RootId::from(s.id())))?;
        let named = self.some(view, |s| matches!(s.body(), Some(Body::NameHolders(_))).then(|| s.id()));
        let (Some(set), choice) = (named, self.pick(4)) else {
            let holder = |name: &str, byte| Holder {
                name: name.into(),
                sealing: [byte; 32],
                key: vec![byte],
                hybrid: None,
                card: None,
            };
            let holders = vec![holder("dan", 1), holder("eve", 2)];
            return Some(Body::NameHolders(HolderSet { root, threshold: 2, holders }));
        };
        let sharing = |epoch| EpochRef { root, committee: 0, epoch };
        Some(match choice {
            0 => Body::DealToHolders(HolderDeal { set, sharing: sharing(0), deal: vec![1] }),
            1 => Body::PassDrill(DrillPassed { set, holders: vec![1, 2], deals: vec![set] }),
            2 => Body::DealForRecovery(RecoveryDeal { sharing: sharing(1), call: set, deal: vec![1] }),
            _ => {
                let spec = CommitteeSpec { members: NODES.map(who).to_vec(), threshold: 2, faults: 0 };
                let recovery = Some(HolderSharing { set, deals: vec![set], public: vec![1] });
                Body::ReshareRoot(Reshare { sharing: sharing(1), spec, recovery })
            }
        })
    }

    /// Creates a statement about the replacement of a root.
    fn about_replacement(&mut self, view: &BTreeSet<usize>) -> Option<Body> {
        let document = self.document;
        let proposed =
            |s: &CheckedStatement| matches!(s.body(), Some(Body::ProposeRoot(_))).then(|| RootId::from(s.id()));
        let keyring = |s: &CheckedStatement| match s.body() {
            Some(Body::CreateKeyring(new)) => Some(keyring_id(&document, &s.author(), &new.nonce)),
            _ => None,
        };
        let (root, other) = (self.some(view, proposed)?, self.some(view, proposed)?);
        match self.pick(5) {
            0 | 1 => Some(Body::ReplaceRoot(RootReplacement { root, by: other })),
            2 if self.pick(4) == 0 => Some(Body::RetireTenant),
            2 => Some(Body::RetireRoot(RootRetirement { root, ends_versions: self.pick(2) == 0 })),
            choice => {
                let (keyring, number) = (self.some(view, keyring)?, 1 + self.pick(2) as u32);
                let generation =
                    Generation { number, public: [9; 32], capsule: BlobHash::from_bytes([5; 32]), hybrid: None };
                let new = NewGeneration { keyring, generation, root: Some(root) };
                Some(if choice == 3 { Body::OpenGeneration(new) } else { Body::CopyGeneration(new) })
            }
        }
    }

    fn about_tenant(&mut self, choice: usize, view: &BTreeSet<usize>) -> Body {
        let (document, word) = (self.document, format!("{}", self.pick(4)));
        let keyring = |s: &CheckedStatement| match s.body() {
            Some(Body::CreateKeyring(new)) => Some(keyring_id(&document, &s.author(), &new.nonce)),
            _ => None,
        };
        let key = |s: &CheckedStatement| match s.body() {
            Some(Body::CreateKey(new)) => Some((key_id(&document, &s.author(), &new.nonce), new.keyring)),
            _ => None,
        };
        let proposed =
            |s: &CheckedStatement| matches!(s.body(), Some(Body::ProposeRoot(_))).then(|| RootId::from(s.id()));
        let namespace =
            |s: &CheckedStatement| matches!(s.body(), Some(Body::CreateNamespace(_))).then(|| s.id().into());
        let fallback = Body::CreateNamespace(NewNamespace { parent: None, name: word.clone() });
        let made = match choice {
            7 | 8 => {
                let (name, scope) = (PEOPLE[self.pick(PEOPLE.len())], self.scope(view));
                Some(Body::Grant(RoleGrant { principal: who(name), name: name.into(), role: self.role(), scope }))
            }
            9 => {
                let (principal, scope) = (self.principal(), self.scope(view));
                // Include roles that its author may not know, so that grants and revocations can be concurrent.
                let all: BTreeSet<usize> = (0..self.statements.len()).collect();
                let given = self.some(&all, |s| match s.body() {
                    Some(Body::Grant(grant)) => Some((grant.principal, grant.role, grant.scope)),
                    Some(Body::Delegate(new)) => Some((new.principal, new.roles[0], Scope::Namespace(new.namespace))),
                    Some(Body::AssignRoles(new)) => Some((new.principal, new.roles[0], new.scope)),
                    _ => None,
                });
                let (principal, role, scope) = given.unwrap_or((principal, Role::Launcher, scope));
                Some(Body::RevokeGrant(RoleRevocation { principal, role, scope }))
            }
            10 => {
                let (node, provider) = (self.node(), ["aws", "gcp"][self.pick(2)]);
                Some(Body::PlaceNode(placement(node, provider)))
            }
            11 => Some(Body::DisplaceNode(who(self.node()))),
            12 => Some(root()),
            13 | 14 => self.some(view, proposed).map(|root| attestation(root, u8::from(self.pick(8) == 0))),
            15 | 16 => {
                let parent = self.some(view, namespace);
                Some(Body::CreateNamespace(NewNamespace { parent, name: word }))
            }
            17 => self.some(view, namespace).map(|namespace| {
                let unknown = RootId::from_bytes([1; 32]);
                let root = match self.rules {
                    Rules::WithoutBlocks => unknown,
                    Rules::Level3 | Rules::Level4 | Rules::Level6 => self.some(view, proposed).unwrap_or(unknown),
                };
                let nonce = nonce(&word);
                Body::CreateKeyring(NewKeyring { nonce, namespace, name: word, root, class: leased() })
            }),
            18 => self.some(view, keyring).map(|keyring| {
                let version = self.version();
                Body::CreateKey(NewKey { nonce: nonce(&word), keyring, name: word, version, owner: None })
            }),
            19 => self.some(view, key).map(|(key, keyring)| {
                let version = self.version();
                Body::AddVersion(NewVersion { key, keyring, version })
            }),
            20 => self.some(view, key).map(|(key, keyring)| {
                let state = [KeyState::Suspended, KeyState::Deactivated, KeyState::Destroyed][self.pick(3)];
                Body::SetKeyState(KeyStateChange { key, keyring, state, is_unused: false })
            }),
            21 => {
                let scope = self.scope(view);
                Some(Body::SetPolicy(NewPolicy { scope, text: POLICIES[self.pick(2)].into() }))
            }
            22 | 23 => {
                let (agent, instance) = (["agent", "rival"][self.pick(2)], ["i-1", "i-2"][self.pick(2)]);
                Some(Body::VoteEnrolment(vote(agent, instance)))
            }
            24 => {
                let subject = Subject::Agent(who("agent"));
                Some(Body::Revoke(Revocation { subject, reason: "stolen".into() }))
            }
            25 => self
                .some(view, |s| matches!(s.body(), Some(Body::Revoke(_))).then(|| s.id()))
                .map(|denial| Body::Witness(vec![denial])),
            26 => self
                .some(view, namespace)
                .map(|namespace| Body::Rename(Renaming { object: Named::Namespace(namespace), name: word })),
            27 => Some(Body::SetEndorsements(1 + self.pick(3) as u8)),
            28 => Some(Body::DeclareLost(vec![who(self.node())])),
            29 => self.some(view, |s| is_restriction(s).then(|| s.id())).map(|what| Body::Lift(vec![what])),
            34 | 35 => self.some(view, key).map(|(key, keyring)| {
                let until = WallTime(1000 + draw::between(&mut self.rng, 0, 50));
                let verdict = [keymesh_wire::body::Verdict::Approve, keymesh_wire::body::Verdict::Deny][self.pick(2)];
                let uses = [None, Some(1), Some(2)][self.pick(3)];
                Body::Approve(Approval { agent: who("agent"), key, keyring, verdict, until, uses, request: None })
            }),
            36 => {
                let seen = WallTime(1000 + draw::between(&mut self.rng, 0, 50));
                let receipt = |machine: u8| Receipt::after(None, "disk", "boot", [machine; 16]);
                let signed = |machine: u8| {
                    let (suite, tenant, agent) =
                        (Suite::V1, TenantId::from_bytes(*self.document.as_bytes()), who("agent"));
                    let key = KeyId::from_bytes([4; 32]);
                    let shown = SignedReceipt { suite, tenant, agent, issued: seen, key, receipt: receipt(machine) };
                    Verified::sign(shown, &identity("agent")).bytes().to_vec()
                };
                Some(Body::ReportFork(Fork { agent: who("agent"), known: signed(1), shown: signed(2) }))
            }
            37 => {
                let until = WallTime(1000 + draw::between(&mut self.rng, 0, 50));
                Some(Body::BeginHistory(NewHistory { agent: who("agent"), until }))
            }
            33 => {
                let scope = self.scope(view);
                let keys = [None, Some(1), Some(2)][self.pick(3)];
                Some(Body::SetQuota(Quota { scope, keys }))
            }
            30..=32 => self.some(view, namespace).map(|namespace| {
                let name = PEOPLE[self.pick(PEOPLE.len())];
                let own = [Role::KeyringMaker, Role::KeyMaker, Role::PolicyMaker, Role::NamespaceAdmin, Role::Approver];
                let own = own[self.pick(own.len())];
                let roles = [vec![own, Role::Delegator], vec![own]][self.pick(2)].clone();
                let until = (self.pick(3) == 0).then(|| WallTime(1000 + draw::between(&mut self.rng, 0, 50)));
                Body::Delegate(Delegation { principal: who(name), name: name.into(), namespace, roles, until })
            }),
            _ => {
                let certificate = vec![1; 8];
                let print = BlobHash::from_bytes(Sha256::digest(&certificate).into());
                let root = EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate };
                Some([Body::TrustEvidence(root), Body::DistrustEvidence(print)][self.pick(2)].clone())
            }
        };
        made.unwrap_or(fallback)
    }

    fn version(&mut self) -> WrappedVersion {
        let version = VersionId::from_bytes([self.pick(4) as u8; 16]);
        WrappedVersion {
            version,
            generation: 1,
            ciphertext: BlobHash::from_bytes([2; 32]),
            opened: None,
            origin: None,
            envelope: None,
        }
    }
}

/// Returns true if a lift can take a statement back.
fn is_restriction(statement: &CheckedStatement) -> bool {
    matches!(statement.body(), Some(Body::Revoke(_) | Body::SetKeyState(_) | Body::SetExpiry(_)))
}

fn admission(node: &str) -> Body {
    Body::AdmitNode(NodeCard {
        node: who(node),
        sealing: *who(node).as_bytes(),
        name: node.to_owned(),
        zone: "aws/a".into(),
        provider: "aws".into(),
        mesh: vec!["10.0.0.1:1".into()],
        door: vec!["10.0.0.1:2".into()],
    })
}

fn root() -> Body {
    root_with(Vec::new())
}

fn root_with(hardware: Vec<HardwareTerm>) -> Body {
    let committee = CommitteeSpec { members: NODES.map(who).to_vec(), threshold: 2, faults: 0 };
    Body::ProposeRoot(RootSpec { committees: vec![committee], hardware })
}

fn attestation(root: RootId, public: u8) -> Body {
    let (transcript, public) = (BlobHash::from_bytes([1; 32]), vec![public]);
    Body::AttestRoot(RootAttestation { root, committee: 0, attempt: 1, epoch: 0, transcript, public })
}

const POLICIES: [&str; 2] = ["permit(principal, action, resource);", "forbid(principal, action, resource);"];

fn vote(agent: &str, instance: &str) -> EnrolmentVote {
    let facts = InstanceFacts {
        instance: instance.to_owned(),
        provider: "aws".into(),
        account: "1".into(),
        region: "eu".into(),
        zone: "aws/a".into(),
        image: "ami".into(),
        pending: WallTime(1),
        launched_by: "deploy".into(),
        further: None,
    };
    let (evidence, ticket) = (BlobHash::from_bytes([3; 32]), nonce(agent));
    EnrolmentVote { agent: who(agent), facts, evidence, ticket, launcher: who("deploy"), term: None }
}

/// Returns the differences between the oracle and the core for all statements together and for the views of some
/// authors. Also returns the oracle's facts about all statements.
fn compared(seed: u64, mesh: bool, rules: Rules) -> (Vec<String>, Arc<Facts>) {
    let mut writer = Writer::new(seed, mesh, rules);
    for step in 1..=STEPS {
        writer.step();
        if rules != Rules::WithoutBlocks && step % STEPS_TO_BLOCK == 0 {
            writer.agree_on_block();
        }
    }
    compare(&writer)
}

/// Returns the differences between the model and the core, and the facts that follow from all statements.
fn compare(writer: &Writer) -> (Vec<String>, Arc<Facts>) {
    let mut model = Model::default();
    writer.statements.iter().for_each(|statement| model.stored(0, statement).expect("parents come first"));
    let all: BTreeSet<usize> = (0..writer.statements.len()).collect();
    let mut found = Vec::new();
    // A few of the authors' views suffice.
    for view in writer.views.iter().step_by(3).chain([&all]) {
        let known = || view.iter().map(|place| &writer.statements[*place]);
        let mut document = Document::begin(writer.statements[0].clone()).expect("a genesis");
        for statement in known().skip(1) {
            assert!(matches!(document.insert(statement.clone()), Insertion::New(_)));
        }
        document.refold();
        let ids: Vec<StatementId> = known().map(CheckedStatement::id).collect();
        let set = model.set(&writer.document, &ids).expect("all are stored");
        let facts = model.meaning(&writer.document, &set).expect("a beginning");
        found.extend(differences(&facts, document.state()));
        if view.len() == all.len() {
            found.extend(field_differences(&facts, &fields_of(&document)));
        }
        if writer.rules != Rules::WithoutBlocks {
            let mut other = Document::begin(writer.statements[0].clone()).expect("a genesis");
            for statement in known().skip(1) {
                other.insert(statement.clone());
                other.refold();
            }
            if other.digest() != document.digest() {
                found.push("a node that evaluates each statement at once has another state".to_owned());
            }
        }
    }
    let facts = model.facts(0, &writer.document).expect("all of it");
    (found, facts)
}

#[test]
fn oracle_and_core_derive_the_same_state_from_random_tenants() {
    let (mut removed, mut suspended, mut roles, mut keys, mut waiting) = (0, 0, 0, 0, 0);
    for seed in 0..50 {
        let (found, facts) = compared(seed, false, Rules::WithoutBlocks);
        assert_eq!(found, [] as [String; 0], "seed {seed}");
        removed += usize::from(facts.admins.len() < 4);
        suspended += usize::from(facts.admins.values().any(|suspended| *suspended));
        roles += facts.grants.len();
        keys += facts.keys.len();
        waiting += facts.waiting.len();
    }
    // The random statements must lead to enough interesting states.
    assert!(
        removed > 5 && suspended > 5 && roles > 10 && keys > 2 && waiting > 10,
        "{removed} {suspended} {roles} {keys} {waiting}"
    );
}

#[test]
fn oracle_and_core_derive_the_same_state_from_random_meshes() {
    for seed in 1000..1020 {
        let (found, _) = compared(seed, true, Rules::WithoutBlocks);
        assert_eq!(found, [] as [String; 0], "seed {seed}");
    }
}

#[test]
fn oracle_and_core_derive_the_same_state_from_random_documents_at_level_3() {
    compare_with_blocks(2000..2040, Rules::Level3);
}

#[test]
fn oracle_and_core_derive_the_same_state_from_random_documents_at_level_4() {
    compare_with_blocks(3000..3040, Rules::Level4);
}

#[test]
fn oracle_and_core_derive_the_same_state_from_random_changes() {
    let (mut applied, mut found) = (0, Vec::new());
    for seed in 4000..4060 {
        let (wrong, facts) = compared(seed, false, Rules::Level6);
        found.extend(wrong.first().map(|first| format!("seed {seed}: {first}")));
        applied += usize::from(facts.quotas.get(&Scope::Tenant).is_some_and(|keys| changes::QUOTAS.contains(keys)));
    }
    assert_eq!(found, [] as [String; 0]);
    assert!(applied > 12, "{applied}");
}

#[test]
fn oracle_and_core_permit_a_root_only_at_the_accepted_provider() {
    for (provider, roots) in [("aws", 1), ("gcp", 0)] {
        let mut writer = Writer::new(0, false, Rules::Level4);
        // Two of the three custodians are then at aws.
        for body in [Body::PlaceNode(placement(NODES[1], "aws")), Body::AcceptProvider(provider.into()), root()] {
            let proposal = writer.publish(0, &body);
            for admin in [1, 2] {
                writer.publish(admin, &Body::Endorse(proposal));
            }
            writer.agree_on_block();
        }
        let (found, facts) = compare(&writer);
        assert_eq!(found, [] as [String; 0], "{provider}");
        assert_eq!((facts.accepted_providers.len(), facts.roots.len()), (1, roots), "{provider}");
    }
}

fn compare_with_blocks(seeds: Range<u64>, rules: Rules) {
    let (mut blocks, mut roles, mut found) = (0, 0, Vec::new());
    for (seed, mesh) in seeds.map(|seed| (seed, seed % 4 == 3)) {
        let (wrong, facts) = compared(seed, mesh, rules);
        found.extend(wrong.first().map(|first| format!("seed {seed}: {first}")));
        blocks += facts.blocks;
        roles += facts.grants.len();
    }
    assert_eq!(found, [] as [String; 0]);
    assert!(blocks > 150 && roles > 10, "{blocks} {roles}");
}

#[cfg(feature = "mutants")]
#[test]
fn the_oracle_detects_a_seeded_bug_of_the_fold() {
    use keymesh_mesh::mutant::{Mutant, with};
    let is_detected =
        |seed| !with(Some(Mutant::GrantBeatsRevoke), || compared(seed, false, Rules::WithoutBlocks)).0.is_empty();
    assert!((0..150).any(is_detected));
}
