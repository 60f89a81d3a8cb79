//! Tests that the work of a fold grows with the number of statements, and not with its square, whatever an insider repeats.

use std::cell::Cell;

use keymesh_wire::body::*;
use keymesh_wire::ids::{NamespaceId, NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;
use keymesh_wire::time::Millis;

use super::approvals::raise_level_to;
use super::blocks::{settle_after, with_first_block};
use super::document_builder::*;
use super::generations::{leased, make_key};
use crate::state::assembly::assemble_by;
use crate::state::{Document, TenantState};

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Counts that the evaluation of rights looks at a statement.
pub(in crate::state) fn count_step() {
    STEPS.set(STEPS.get() + 1);
}

/// How the statements of a flood build on each other.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Shape {
    Chain,
    Concurrent,
}

/// A tenant at level 4 with a leased keyring, in which changes need two of three admins. Dan may delegate all his roles.
struct Flood {
    builder: DocumentBuilder,
    namespace: NamespaceId,
    first: GenerationRef,
    /// The statement on which the next ones build.
    last: StatementId,
    blocks: u32,
    /// The nodes whose word on the first block counts. Without any, all statements are also evaluated as if there were none.
    trusted: Vec<NodeId>,
    count: usize,
    shape: Shape,
}

impl Flood {
    fn new(count: usize, shape: Shape) -> Self {
        let mut builder = with_first_block(2);
        let namespace = builder.namespace("ann", None, "dev");
        let first = leased(&mut builder, "ann", namespace);
        for role in [Role::Delegator, Role::NamespaceAdmin, Role::Launcher] {
            builder.propose_and_endorse(&["ann", "bob"], &grant("dan", role, Scope::Tenant));
        }
        raise_level_to(&mut builder, 2, Level(4));
        let last = builder.heads()[0];
        Self { builder, namespace, first, last, blocks: 2, trusted: Vec::new(), count, shape }
    }

    fn sign(&mut self, author: &str, body: &Body) -> StatementId {
        self.last = self.builder.sign_after(author, &[self.last], body);
        self.last
    }

    /// Repeats `act`, and lets the next statement build on all that it signed.
    fn repeat(&mut self, mut act: impl FnMut(&mut Self, usize)) {
        let (start, mut tips) = (self.last, Vec::new());
        for number in 0..self.count {
            act(self, number);
            if self.shape == Shape::Concurrent {
                tips.push(std::mem::replace(&mut self.last, start));
            }
        }
        for tips in tips.chunks(15) {
            self.last = self.builder.sign_after("n5", &[tips, &[self.last]].concat(), &Body::Witness(vec![start]));
        }
    }

    fn agree_on_block(&mut self) {
        self.blocks += 1;
        self.last = settle_after(&mut self.builder, self.blocks, &[self.last]);
    }

    fn open_generation(&mut self, number: usize) -> GenerationRef {
        let (keyring, word) = (self.first.keyring, blob(&number.to_string()));
        let generation =
            Generation { number: number as u32 + 2, public: *word.as_bytes(), capsule: word, hybrid: None };
        let number = generation.number;
        let opened = self.sign("dan", &Body::OpenGeneration(NewGeneration { keyring, generation, root: None }));
        GenerationRef { keyring, number, opened: Some(opened) }
    }

    /// Folds the statements. Also returns the work, with the number of entries in the lists of earlier generations.
    fn fold(&self) -> (Document, usize) {
        STEPS.set(0);
        let document = assemble_by(self.trusted.clone(), self.builder.statements().to_vec()).expect("whole").document;
        assert_eq!(document.blocks().number(), self.blocks);
        let generations = &state(&document).keyrings[&self.first.keyring].generations;
        let work = STEPS.get() + generations.iter().map(|generation| generation.after.len()).sum::<usize>();
        (document, work)
    }
}

fn state(document: &Document) -> &TenantState {
    document.tenant().expect("a tenant")
}

fn principal(number: usize) -> PrincipalId {
    PrincipalId::from_bytes(*blob(&number.to_string()).as_bytes())
}

fn assign(principal: PrincipalId, role: Role, scope: Scope) -> Body {
    let name = principal.short().to_string();
    Body::AssignRoles(NewRoles { principal, name, roles: vec![role], scope, until: None })
}

fn unassign(principal: PrincipalId, role: Role) -> Body {
    Body::RevokeGrant(RoleRevocation { principal, role, scope: Scope::Tenant })
}

/// Checks in both shapes that three times as many statements need less than four times the work. `check` gets the result.
/// `KEYMESH_FLOOD=N` sets the larger number. The times are only printed.
#[allow(clippy::disallowed_methods)]
fn assert_linear(write: impl Fn(&mut Flood), check: impl Fn(&Flood, &Document)) {
    let count = std::env::var("KEYMESH_FLOOD").ok().and_then(|count| count.parse().ok()).unwrap_or(300);
    for shape in [Shape::Chain, Shape::Concurrent] {
        let [few, many] = [count / 3, count].map(|count| {
            let mut flood = Flood::new(count, shape);
            write(&mut flood);
            let started = std::time::Instant::now();
            let (document, work) = flood.fold();
            document.fingerprint();
            println!("{shape:?} of {count}: {work} steps in {:.2?}", started.elapsed());
            check(&flood, &document);
            work
        });
        assert!(many < 4 * few, "{shape:?}: {few} steps, and {many} for three times as many statements");
    }
}

#[test]
fn generations_of_one_keyring() {
    assert_linear(
        |flood| {
            flood.repeat(|flood, number| {
                let generation = flood.open_generation(number);
                flood.sign("n1", &Body::AttestGeneration(generation));
            });
            let last = flood.open_generation(flood.count);
            flood.sign("n2", &Body::AttestGeneration(last));
            flood.open_generation(flood.count + 1);
        },
        |flood, document| {
            let keyring = &state(document).keyrings[&flood.first.keyring];
            let [current, awaited] = [keyring.current(|_| true), keyring.awaited(|_| true)];
            let numbers = [current, awaited].map(|generation| generation.map(|found| found.id.number as usize));
            assert_eq!(numbers, [Some(flood.count + 2), Some(flood.count + 3)]);
        },
    );
}

#[test]
fn a_large_keyring_has_the_current_generation_of_complete_lists_in_every_order_of_delivery() {
    let mut flood = Flood::new(0, Shape::Chain);
    let mut all: Vec<GenerationRef> = Vec::new();
    for number in 0..80 {
        // Three branches, which sometimes continue from an earlier generation.
        let earlier = all.iter().rev().nth(if number % 7 == 0 { 10 } else { 2 });
        flood.last = earlier.and_then(|earlier| earlier.opened).unwrap_or(flood.last);
        all.push(flood.open_generation(number));
        if number % 5 < 2 {
            flood.sign("n1", &Body::AttestGeneration(all[number]));
        }
    }
    let document = flood.builder.document_now();
    let index =
        |generation: &GenerationRef| generation.opened.and_then(|id| document.graph().index(&id)).expect("here");
    let attested = || all.iter().enumerate().filter(|(number, _)| number % 5 < 2).map(|(_, generation)| generation);
    let newest = attested().filter(|one| !attested().any(|other| document.graph().precedes(index(one), index(other))));
    let keyring = &state(&document).keyrings[&flood.first.keyring];
    assert_eq!(keyring.current(|_| true).map(|current| &current.id), newest.min_by_key(|newest| newest.opened));
    assert!(keyring.generations.iter().map(|generation| generation.after.len()).sum::<usize>() < 2 * all.len());
}

#[test]
fn equal_proposals_count_together() {
    for body in [grant("eve", Role::Auditor, Scope::Tenant), Body::RemoveAdmin(who("cem"))] {
        assert_linear(
            |flood| {
                let before = flood.last;
                flood.repeat(|flood, _| _ = flood.sign("ann", &body));
                let other = flood.builder.sign_after("bob", &[before], &body);
                flood.last = flood.builder.sign_after("ann", &[flood.last, other], &revoke("i-1"));
                flood.agree_on_block();
            },
            |flood, document| {
                let state = state(document);
                assert!(state.admins.len() == 2 || state.holds(&who("eve"), Role::Auditor, Scope::Tenant));
                // In a chain, only the first one is signed on the same state as that of bob.
                assert_eq!(state.pending.len(), if flood.shape == Shape::Chain { flood.count - 1 } else { 0 });
            },
        );
    }
}

#[test]
fn proposals_that_no_other_admin_supports_in_time() {
    let bodies: [fn(usize) -> Body; 4] = [
        |_| Body::RemoveAdmin(who("cem")),
        |_| Body::DisplaceNode(who("n1")),
        |_| Body::SetEndorsements(1),
        |number| Body::AddAdmin(Person { principal: principal(number), name: "eve".into() }),
    ];
    for body in bodies {
        assert_linear(
            |flood| {
                flood.repeat(|flood, number| _ = flood.sign("ann", &body(number)));
                flood.agree_on_block();
                flood.builder.wait(Millis::seconds(31 * 24 * 3600));
                flood.agree_on_block();
            },
            |flood, document| {
                let pending = &state(document).pending;
                assert!(pending.len() == flood.count && pending.iter().all(|proposal| proposal.persons.is_empty()));
            },
        );
    }
}

#[test]
fn new_admins_that_wait_for_a_block() {
    assert_linear(
        |flood| {
            flood.trusted = vec![who("n1")];
            flood.repeat(|flood, number| {
                let new =
                    flood.sign("ann", &Body::AddAdmin(Person { principal: principal(number), name: "eve".into() }));
                flood.sign("bob", &Body::Endorse(new));
            });
            flood.agree_on_block();
        },
        |flood, document| assert_eq!(state(document).admins.len(), flood.count + 3),
    );
}

#[test]
fn roles_with_as_many_revocations() {
    let holders: [fn(usize) -> PrincipalId; 2] = [principal, |_| who("eve")];
    for (author, holder) in ["ann", "dan"].into_iter().flat_map(|author| holders.map(|holder| (author, holder))) {
        assert_linear(
            |flood| {
                flood.repeat(|flood, number| {
                    let proposal = flood.sign(author, &assign(holder(number), Role::KeyMaker, Scope::Tenant));
                    if author == "ann" {
                        flood.sign("bob", &Body::Endorse(proposal));
                    }
                });
                flood.agree_on_block();
                flood.repeat(|flood, number| _ = flood.sign(author, &unassign(holder(number), Role::KeyMaker)));
            },
            |_, document| assert!(state(document).grants.iter().all(|grant| grant.principal == who("dan"))),
        );
    }
}

#[test]
fn a_role_that_is_used_and_revoked_in_each_block() {
    assert_linear(
        |flood| {
            for number in 0..flood.count / 3 {
                flood.sign("dan", &unassign(who("eve"), Role::KeyMaker));
                flood.sign("dan", &assign(who("eve"), Role::KeyMaker, Scope::Tenant));
                flood.agree_on_block();
                flood.sign("eve", &make_key(flood.first, &number.to_string()));
            }
        },
        |flood, document| assert_eq!(state(document).keys.len(), flood.count / 3),
    );
}

#[test]
fn roles_from_a_delegate() {
    assert_linear(
        |flood| {
            for role in [Role::Delegator, Role::Launcher] {
                flood.sign("dan", &assign(who("eve"), role, Scope::Tenant));
            }
            flood.agree_on_block();
            let scope = Scope::Namespace(flood.namespace);
            flood.repeat(|flood, number| _ = flood.sign("eve", &assign(principal(number), Role::Launcher, scope)));
            flood.agree_on_block();
        },
        |flood, document| {
            let delegated = state(document).grants.iter().filter(|grant| grant.sponsor == Some(who("dan")));
            assert_eq!(delegated.count(), flood.count + 2);
            assert_eq!(document.authority().first_sponsors().get(&principal(0)), Some(&who("dan")));
        },
    );
}

#[test]
fn suspensions_of_one_admin_and_its_statements() {
    assert_linear(
        |flood| {
            flood.repeat(|flood, number| _ = flood.sign("cem", &revoke(&number.to_string())));
            flood.repeat(|flood, _| _ = flood.sign("ann", &Body::SuspendAdmin(who("cem"))));
            flood.repeat(|flood, _| _ = flood.sign("cem", &revoke("void")));
        },
        |flood, document| assert_eq!(state(document).denials.len(), flood.count),
    );
}

#[test]
fn suspensions_by_an_admin_who_was_removed_for_them() {
    assert_linear(
        |flood| {
            flood.repeat(|flood, _| _ = flood.sign("cem", &Body::SuspendAdmin(who("ann"))));
            flood.last = flood.builder.together_after(&["ann", "bob"], &[flood.last], &Body::RemoveAdmin(who("cem"))).1;
            flood.agree_on_block();
            flood.repeat(|flood, number| _ = flood.sign("ann", &revoke(&number.to_string())));
        },
        |flood, document| assert_eq!(state(document).denials.len(), flood.count),
    );
}

#[test]
fn new_statements_about_keys_are_evaluated_as_in_the_document() {
    let mut flood = Flood::new(0, Shape::Chain);
    let mut parents = vec![flood.last];
    let acts = [
        ("dan", assign(who("eve"), Role::KeyMaker, Scope::Tenant)),
        ("ann", unassign(who("dan"), Role::Delegator)),
        ("ann", Body::SuspendAdmin(who("cem"))),
    ];
    let (keyring, mut results) = (flood.first.keyring, Vec::new());
    let key = key_id(&flood.builder.document(), &who("ann"), &nonce("key"));
    let bodies = [
        make_key(flood.first, "key"),
        Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Suspended, is_unused: false }),
    ];
    for act in acts.iter().flat_map(|act| [Some(act), None]) {
        match act {
            Some((author, body)) => _ = flood.sign(author, body),
            None => flood.agree_on_block(),
        }
        parents.push(flood.last);
        let document = flood.fold().0;
        for (author, body) in
            ["eve", "cem"].into_iter().flat_map(|author| bodies.iter().map(move |body| (author, body)))
        {
            for parent in &parents {
                let new: CheckedStatement = signed(&identity(author), body, Some(document.id()), vec![*parent], 9);
                let mut with = document.clone();
                with.insert(new.clone());
                with.refold();
                results.push(with.is_invalid(&new.id()));
                assert_eq!(document.first_invalid(&[&new]).is_some(), with.is_invalid(&new.id()), "{author}, {body:?}");
            }
        }
    }
    assert!(results.contains(&true) && results.contains(&false));
}
