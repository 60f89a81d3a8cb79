//! Compares the clients' count of admins with the fold's.

use keymesh_client::committee_proof::KnownAdmins;
use keymesh_client::known_history::{CountedProof, DrillError, View, admins_after_drill};
use keymesh_mesh::state::document::RestoreRules;
use keymesh_wire::body::{
    BlockMessage, BlockStatement, CommitteeSpec, HardwareTerm, Person, Placement, RootSpec, TenantGenesis,
};
use keymesh_wire::entries::{CommitteeEntry, RootEntry};
use keymesh_wire::ids::{MeshId, Nonce, RootId, StatementId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::WallTime;
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng as _};

use super::*;

const PEOPLE: u8 = 6;
const NODES: [u8; 3] = [11, 12, 13];

fn key(number: u8) -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(number)))
}

fn person(number: u8) -> Person {
    Person { principal: key(number).principal(), name: format!("p{number}") }
}

fn add(number: u8) -> Body {
    Body::AddAdmin(person(number))
}

fn remove(number: u8) -> Body {
    Body::RemoveAdmin(key(number).principal())
}

fn root() -> Body {
    let members = BTreeSet::from(NODES.map(|node| key(node).principal())).into_iter().collect();
    Body::ProposeRoot(RootSpec::from(vec![CommitteeSpec { members, threshold: 2, faults: 0 }]))
}

/// A tenant, and what clients remembered after each of its blocks.
struct Tenant {
    document: Document,
    remembered: Vec<KnownAdmins>,
    /// The statements so far, for a failure's message.
    story: Vec<String>,
}

impl Tenant {
    /// Begins a tenant with the admins 0, 1 and so on.
    fn new(admins: u8) -> Self {
        let placement = |node| {
            let (zone, provider) = (format!("p{node}/a"), format!("p{node}"));
            Placement { node: key(node).principal(), sealing: [1; 32], zone, provider, lessee: true, own: false }
        };
        let genesis = Body::TenantGenesis(TenantGenesis {
            mesh: MeshId::from_bytes([3; 32]),
            name: "acme".into(),
            admins: (0..admins).map(person).collect(),
            endorsements: 1,
            nodes: NODES.map(placement).into(),
            salt: Nonce::from_bytes([0; 16]),
        });
        let genesis = CheckedStatement::sign(&genesis, None, Vec::new(), WallTime(0), &key(0)).expect("valid");
        let document = Document::begin(genesis).expect("a document");
        let mut tenant = Self { document, remembered: Vec::new(), story: vec![format!("{admins} admins")] };
        tenant.make_block();
        tenant
    }

    fn at_newest_level(admins: u8) -> Self {
        let mut tenant = Self::new(admins);
        tenant.agree(&Vec::from_iter(0..admins), &Body::AdoptLevel(LEVEL));
        tenant.make_block();
        tenant.make_block_with(BlockMessage::Raise { ballot: 0, level: LEVEL });
        assert_eq!(tenant.document.blocks().level(), LEVEL);
        tenant
    }

    /// Counts a proof from which a node has dropped some statements.
    fn count_without(&self, is_hidden: impl Fn(&Body) -> bool) -> EndorsedCommittees {
        let mut proof = custody_proof(&self.document);
        proof.retain(|bytes| !CheckedStatement::from_bytes(bytes).expect("valid").body().is_some_and(&is_hidden));
        EndorsedCommittees::verify(self.document.id().into(), &proof).expect("a proof")
    }

    fn heads(&self) -> Vec<StatementId> {
        self.document.graph().parents_for_new()
    }

    /// Signs as the command line does.
    fn sign_after(&mut self, parents: &[StatementId], who: u8, body: &Body) -> StatementId {
        // The count is that of the whole document, which only an author with its heads has seen.
        let Some(count) = count_before(&self.document, body).filter(|_| parents == self.heads()) else {
            return self.sign_alone(parents, who, body);
        };
        self.sign_with_count(&count, who, body)
    }

    fn sign_with_count(&mut self, count: &Body, who: u8, body: &Body) -> StatementId {
        let count = self.sign_alone(&self.heads(), who, count);
        self.sign_alone(&[self.document.id().into(), count], who, body)
    }

    fn sign_alone(&mut self, parents: &[StatementId], who: u8, body: &Body) -> StatementId {
        let signed = CheckedStatement::sign(body, Some(self.document.id()), parents.to_vec(), WallTime(1), &key(who));
        let signed = signed.expect("valid");
        let id = signed.id();
        self.document.insert(signed);
        self.document.refold();
        let index = |id| self.document.graph().index(id);
        let about = match body {
            Body::Endorse(target) | Body::Withdraw(target) => index(target),
            _ => (0..PEOPLE).position(|number| [add(number), remove(number)].contains(body)),
        };
        let parents: Vec<_> = parents.iter().filter_map(index).collect();
        self.story.push(format!("{:?} after {parents:?}: {who} signs {} {about:?}", index(&id), body.kind()));
        id
    }

    fn sign(&mut self, who: u8, body: &Body) -> StatementId {
        self.sign_after(&self.heads(), who, body)
    }

    /// Lets the first of these people propose something, and the others endorse it.
    fn agree(&mut self, people: &[u8], body: &Body) -> StatementId {
        let proposal = self.sign(people[0], body);
        people[1..].iter().for_each(|who| _ = self.sign(*who, &Body::Endorse(proposal)));
        proposal
    }

    fn admins(&self) -> Vec<u8> {
        let admins = self.document.authority().all_admins();
        (0..PEOPLE).filter(|number| admins.contains(&key(*number).principal())).collect()
    }

    /// Makes everything final, and checks a new client and those that remember any earlier block.
    fn make_block(&mut self) {
        self.make_block_with(match self.document.blocks().number() {
            0 => BlockMessage::Raise { ballot: 0, level: LEVEL },
            _ => BlockMessage::Propose { ballot: 0, block: None, prepared: None },
        });
    }

    fn make_block_with(&mut self, act: BlockMessage) {
        let number = self.document.blocks().number() + 1;
        let message = |act| Body::Block(BlockStatement { number, act });
        // Any node can be the leader.
        let is_made = NODES.into_iter().any(|leader| {
            let block = self.sign(leader, &message(act));
            NODES.into_iter().for_each(|node| _ = self.sign(node, &message(BlockMessage::Commit { ballot: 0, block })));
            self.document.blocks().number() == number
        });
        assert!(is_made, "no block: {:#?}", self.story);

        let (state, proof) = (self.document.tenant().expect("a tenant"), custody_proof(&self.document));
        let count = |known| {
            let endorsed = EndorsedCommittees::verify_after(state.tenant, &proof, known).expect("a proof");
            let knows_roots = state.roots.keys().all(|root| endorsed.first(*root, 0).is_some());
            let (counted, real) = (endorsed.admins().admins.values(), self.admins());
            assert!(
                endorsed.leads_to(state.admins.keys(), &[]) && knows_roots,
                "{counted:?}, {real:?}: {:#?}",
                self.story
            );
            let of_holder = admins_after_drill(state.tenant, &proof, known);
            assert_eq!(of_holder.as_ref(), Ok(endorsed.admins()), "{:#?}", self.story);
            endorsed.admins().clone()
        };
        let mut counts: Vec<KnownAdmins> =
            [None].into_iter().chain(self.remembered.iter().map(Some)).map(count).collect();
        self.remembered.extend(counts.pop());
    }
}

#[test]
fn a_root_counts_only_with_all_its_committees_and_hardware_terms() {
    let committee = |nodes: [u8; 2]| {
        let members = BTreeSet::from(nodes.map(|node| key(node).principal())).into_iter().collect();
        CommitteeSpec { members, threshold: 2, faults: 0 }
    };
    let term = HardwareTerm { name: "hsm".into(), key: [vec![2], vec![7; 32]].concat() };
    let spec = RootSpec { committees: vec![committee([11, 12]), committee([13, 14])], hardware: vec![term] };
    let mut tenant = Tenant::new(1);
    let (genesis, proposal) = (tenant.document.id(), tenant.sign(0, &Body::ProposeRoot(spec.clone())));
    let proof = [genesis.into(), proposal].map(|id| tenant.document.graph().envelope(&id).expect("signed"));
    let endorsed = EndorsedCommittees::verify(genesis.into(), &proof).expect("a proof");

    let entry = |spec: &CommitteeSpec| CommitteeEntry { spec: spec.clone(), epoch: 0, public: Vec::new() };
    let knows = |committees: &[CommitteeSpec], hardware: &[HardwareTerm]| {
        endorsed.knows_root(&RootEntry {
            root: proposal.into(),
            live: true,
            committees: committees.iter().map(entry).collect(),
            hardware: hardware.to_vec(),
            replaced_by: None,
            retired: false,
            seats: Vec::new(),
            seat_threshold: None,
        })
    };
    let other = HardwareTerm { key: [vec![3], vec![7; 32]].concat(), ..spec.hardware[0].clone() };
    assert!(knows(&spec.committees, &spec.hardware));
    assert!(!knows(&spec.committees[..1], &spec.hardware), "the customer's committee is hidden");
    assert!(!knows(&spec.committees, &[]) && !knows(&spec.committees, &[other]));
}

#[test]
fn an_addition_from_before_a_removal_adds_no_one() {
    let mut tenant = Tenant::new(3);
    let stale = tenant.sign(2, &add(3));
    tenant.agree(&[0, 1], &add(3));
    tenant.make_block();
    tenant.agree(&[0, 1, 2], &remove(3));
    tenant.make_block();
    tenant.sign(1, &Body::Endorse(stale));
    tenant.make_block();
    assert_eq!(tenant.admins(), [0, 1, 2]);
}

#[test]
fn equal_changes_of_admins_at_the_same_time_count_together() {
    let mut tenant = Tenant::new(3);
    let heads = tenant.heads();
    for (who, new) in [(0, 3), (1, 3), (0, 4), (1, 4)] {
        tenant.sign_after(&heads, who, &add(new));
    }
    tenant.make_block();
    assert_eq!(tenant.admins(), [0, 1, 2, 3, 4]);
}

#[test]
fn the_only_admin_adds_two_in_one_block() {
    let mut tenant = Tenant::new(1);
    for body in [add(1), add(2), root()] {
        tenant.sign(0, &body);
    }
    tenant.make_block();
    assert_eq!(tenant.admins(), [0, 1, 2]);
}

#[test]
fn a_proposal_that_waited_during_a_removal_needs_only_the_remaining_admins() {
    let mut tenant = Tenant::new(4);
    // Two of four are too few for both.
    let root = tenant.agree(&[0, 1], &root());
    tenant.agree(&[0, 1], &remove(2));
    tenant.make_block();
    tenant.agree(&[0, 1, 2], &remove(3));
    tenant.make_block();
    assert_eq!(tenant.admins(), [0, 1]);
    assert!(tenant.document.tenant().is_some_and(|state| state.roots.contains_key(&RootId::from(root))));
}

#[test]
fn a_withdrawn_addition_from_a_released_node_supports_no_other() {
    let mut tenant = Tenant::new(3);
    let withdrawn = tenant.sign(0, &add(3));
    tenant.sign(0, &Body::Withdraw(withdrawn));
    tenant.sign(1, &add(3));
    let all: Vec<_> = tenant.document.graph().entries().iter().map(|entry| entry.statement.bytes().to_vec()).collect();
    let endorsed = EndorsedCommittees::verify(tenant.document.id().into(), &all).expect("a proof");
    assert_eq!(endorsed.admins().admins.len(), 3);
}

/// A dishonest node chooses the order of statements, repeats them, and begins rounds anywhere.
#[test]
fn no_arrangement_gives_a_minority_the_majority() {
    let mut tenant = Tenant::new(3);
    tenant.agree(&[0, 1], &add(3));
    tenant.make_block();
    tenant.agree(&[0, 1, 2], &remove(3));
    tenant.make_block();
    let known = tenant.remembered.last().expect("admins").clone();
    let [.., root] = [add(3), add(3), add(4), remove(1), root()].map(|body| tenant.agree(&[0, 0, 3, 4], &body));
    let statements = tenant.document.graph().entries().iter().map(|entry| &entry.statement);
    let all: Vec<_> =
        statements.filter(|one| !matches!(one.body(), Some(Body::Block(_)))).map(|one| one.bytes().to_vec()).collect();
    let mut rng = ChaCha20Rng::seed_from_u64(0);
    for _ in 0..50 {
        let drawn = (0..80).map(|_| all[rng.next_u32() as usize % all.len()].clone());
        let proof: Vec<_> = [all[0].clone()].into_iter().chain(drawn).collect();
        let endorsed =
            EndorsedCommittees::verify_after(tenant.document.id().into(), &proof, Some(&known)).expect("a proof");
        assert!(endorsed.admins().admins == known.admins && endorsed.first(root.into(), 0).is_none());
    }
}

#[test]
fn removals_without_the_additions_give_a_minority_no_majority() {
    let mut tenant = Tenant::at_newest_level(4);
    for new in [4, 5] {
        tenant.agree(&[0, 1, 2], &add(new));
        tenant.make_block();
    }
    tenant.agree(&[0, 1, 2, 4], &remove(3));
    tenant.make_block();
    // Two of five admins sign a root, and would be two of three without the additions.
    let root = tenant.agree(&[0, 1], &root());
    tenant.make_block();
    assert!(tenant.count_without(|_| false).first(root.into(), 0).is_none());

    let without_additions = tenant.count_without(|body| matches!(body, Body::AddAdmin(_)));
    let without_counts = tenant.count_without(|body| matches!(body, Body::AddAdmin(_) | Body::CountAdditions(_)));
    for shown in [without_additions, without_counts] {
        assert_eq!((shown.admins().admins.len(), shown.first(root.into(), 0)), (3, None));
    }
}

#[test]
fn a_holder_keeps_its_admins_if_a_proof_lacks_any_one_change() {
    let mut tenant = Tenant::at_newest_level(3);
    let known = tenant.remembered.last().expect("admins").clone();
    let changes = [(&[0, 1][..], add(3)), (&[0, 1, 2], add(4)), (&[0, 2, 3], remove(1)), (&[0, 2, 3], remove(2))];
    let changes = changes.map(|(signers, body)| {
        let change = tenant.agree(signers, &body);
        tenant.make_block();
        change
    });
    for hidden in changes {
        let is_hidden = |one: CheckedStatement| one.id() == hidden || one.body() == Some(&Body::Endorse(hidden));
        let mut proof = custody_proof(&tenant.document);
        proof.retain(|bytes| !is_hidden(CheckedStatement::from_bytes(bytes).expect("valid")));
        assert_eq!(admins_after_drill(tenant.document.id().into(), &proof, Some(&known)), Err(DrillError::Incomplete));
    }
}

#[test]
fn a_restore_leads_a_client_back_to_the_admins_of_the_backup() {
    let mut tenant = Tenant::at_newest_level(3);
    let backup = tenant.document.clone();
    let learn = |document: &Document, known| {
        let proof = CountedProof::new(document.id().into(), &custody_proof(document), known).expect("a proof");
        let (admins, roots) = crate::overview::trust(document.tenant().expect("a tenant"));
        View { proof: &proof, admins: &admins, roots: &roots }.proven().map(|proven| proven.history)
    };
    tenant.agree(&[0, 1], &remove(2));
    tenant.make_block();
    let known = learn(&tenant.document, None);
    let nodes = [21, 22, 23].map(|node| key(node).principal()).into();
    let restore = Body::Restore(backup.restore_on(&nodes, RestoreRules::Present).expect("a block"));
    for (signers, admins) in [(&[0][..], None), (&[0, 2], None), (&[0, 1], Some(3))] {
        tenant.document = backup.clone();
        tenant.agree(signers, &restore);
        assert_eq!(learn(&tenant.document, known.as_ref()).map(|after| after.admins.admins.len()), admins);
    }
}

#[test]
fn a_tenant_shrinks_to_one_admin() {
    let mut tenant = Tenant::at_newest_level(2);
    for (signers, body) in [(&[0, 1][..], add(2)), (&[0, 1], remove(2)), (&[0, 1], remove(1)), (&[0], root())] {
        tenant.agree(signers, &body);
        tenant.make_block();
    }
    assert_eq!((tenant.admins(), tenant.document.tenant().map(|state| state.roots.len())), (vec![0], Some(1)));
}

#[test]
fn a_false_count_does_not_matter_next_to_a_majority_of_true_ones() {
    let mut tenant = Tenant::at_newest_level(4);
    let removal = tenant.sign_with_count(&Body::CountAdditions(9), 3, &remove(3));
    (0..3).for_each(|who| _ = tenant.sign(who, &Body::Endorse(removal)));
    tenant.make_block();
    let root = tenant.agree(&[0, 1], &root());
    tenant.make_block();
    assert!(tenant.count_without(|_| false).first(root.into(), 0).is_some());
}

#[test]
fn a_later_admin_cannot_use_the_majority_of_the_founder() {
    let mut tenant = Tenant::new(1);
    let [first, second] = [1, 2].map(|new| tenant.sign(0, &add(new)));
    let consent = tenant.sign(1, &Body::Endorse(second));
    let root = tenant.sign(2, &root());
    let endorsement = tenant.sign(2, &Body::Endorse(root));
    let genesis = tenant.document.id();
    let proof = [genesis.into(), root, first, second, consent, endorsement]
        .map(|id| tenant.document.graph().envelope(&id).expect("signed"));
    let endorsed = EndorsedCommittees::verify(genesis.into(), &proof).expect("a proof");
    assert_eq!((endorsed.admins().admins.len(), endorsed.first(root.into(), 0)), (3, None));
}

#[test]
fn clients_count_the_admins_of_random_histories_as_the_fold_does() {
    let seeds = std::env::var("PROPTEST_CASES").map_or(30, |cases| cases.parse().expect("a number"));
    let mut changes = 0;
    for seed in 0..seeds {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let mut below = |end: usize| rng.next_u32() as usize % end;
        let mut tenant = [Tenant::new, Tenant::at_newest_level][seed as usize % 2](1 + below(4) as u8);
        tenant.story.push(format!("seed {seed}"));
        let (mut proposals, mut heads, mut admins) = (Vec::<(StatementId, u8)>::new(), tenant.heads(), tenant.admins());
        for _ in 0..30 {
            // Otherwise, the next authors have not seen the last changes.
            if below(3) > 0 {
                (heads, admins) = (tenant.heads(), tenant.admins());
            }
            if admins.is_empty() {
                break;
            }
            let (who, other) = (admins[below(admins.len())], admins[below(admins.len())]);
            let earlier = proposals.get(below(proposals.len().max(1))).copied();
            let body = match (below(16), earlier) {
                (0..4, _) => {
                    tenant.make_block();
                    continue;
                }
                (4..7, Some((proposal, _))) => Body::Endorse(proposal),
                (7, Some((proposal, author))) if author == who => Body::Withdraw(proposal),
                (8, _) if other != who => Body::SuspendAdmin(key(other).principal()),
                (9, _) => root(),
                (10..13, _) if admins.len() > 1 => remove(other),
                _ => add(below(PEOPLE.into()) as u8),
            };
            let id = tenant.sign_after(&heads, who, &body);
            proposals.extend(is_proposal(&body).then_some((id, who)));
            for colleague in admins.iter().copied().filter(|colleague| *colleague != who && is_proposal(&body)) {
                match below(4) {
                    0 => proposals.push((tenant.sign_after(&heads, colleague, &body), colleague)),
                    1 => _ = tenant.sign_after(&[id], colleague, &Body::Endorse(id)),
                    _ => {}
                }
            }
        }
        tenant.make_block();
        changes += tenant.remembered.windows(2).filter(|pair| pair[0].admins != pair[1].admins).count() as u64;
    }
    assert!(changes > seeds, "only {changes} blocks changed the admins");
}
