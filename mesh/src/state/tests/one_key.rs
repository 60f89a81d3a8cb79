//! Tests of what one admin or one stolen key can no longer do at level 6.

use std::collections::BTreeSet;

use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId, StatementId};
use keymesh_wire::suite::Level;

use super::approvals::raise_level_to;
use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;

const ADMINS: [&str; 2] = ["ann", "bob"];

/// A tenant with two endorsements, in which `ci` has created a key, and is a key-maker in its keyring and in another one.
struct Fixture {
    builder: DocumentBuilder,
    keyrings: [KeyringId; 2],
    key: KeyId,
    block: u32,
}

impl Fixture {
    fn at(level: u16) -> Self {
        let mut builder = with_first_block(2);
        let namespace = builder.namespace("ann", None, "dev");
        let keyrings = ["disks", "toys"].map(|name| builder.keyring("ann", namespace, name));
        raise_level_to(&mut builder, 2, Level(level));
        for keyring in keyrings {
            builder.propose_and_endorse(&ADMINS, &grant("ci", Role::KeyMaker, Scope::Keyring(keyring)));
        }
        agree_on_block(&mut builder, 3);
        let key = builder.key("ci", keyrings[0], "db");
        agree_on_block(&mut builder, 4);
        Self { builder, keyrings, key, block: 4 }
    }

    /// Signs a statement, and makes it final.
    fn sign(&mut self, author: &str, body: &Body) -> StatementId {
        let id = self.builder.sign(author, body);
        self.block += 1;
        agree_on_block(&mut self.builder, self.block);
        id
    }

    fn agree(&mut self, body: &Body) {
        let proposal = self.builder.sign("ann", body);
        self.sign("bob", &Body::Endorse(proposal));
    }

    fn set_state(&mut self, keyring: usize, state: KeyState) -> StatementId {
        self.sign(
            "ci",
            &Body::SetKeyState(KeyStateChange {
                key: self.key,
                keyring: self.keyrings[keyring],
                state,
                is_unused: false,
            }),
        )
    }

    fn revoke_role(&mut self, keyring: usize) {
        self.sign("ann", &revoke_grant("ci", Role::KeyMaker, Scope::Keyring(self.keyrings[keyring])));
    }

    fn state(&self) -> KeyState {
        now(&self.builder).keys[&self.key].state
    }

    fn names(&self) -> Vec<String> {
        now(&self.builder).keys[&self.key].names.to_vec()
    }
}

#[test]
fn a_new_name_needs_the_endorsements_of_a_policy() {
    let renaming = |fixture: &Fixture, name: &str| Renaming { object: Named::Key(fixture.key), name: name.into() };
    let mut fixture = Fixture::at(5);
    fixture.sign("ann", &Body::Rename(renaming(&fixture, "earlier")));
    raise_level_to(&mut fixture.builder, 6, Level(6));
    fixture.block = 6;
    assert_eq!(fixture.names(), ["earlier"], "an upgrade keeps names");

    fixture.sign("ann", &Body::Rename(renaming(&fixture, "alone")));
    let proposal = fixture.sign("ann", &now(&fixture.builder).renaming(renaming(&fixture, "agreed")));
    assert_eq!(fixture.names(), ["earlier"]);
    fixture.sign("bob", &Body::Endorse(proposal));
    assert_eq!(fixture.names(), ["agreed"]);

    let keyring = fixture.keyrings[0];
    fixture.agree(&Body::SetName(Renaming { object: Named::Keyring(keyring), name: "volumes".into() }));
    assert_eq!(now(&fixture.builder).keyrings[&keyring].names, names(&["volumes"]));

    fixture.agree(&Body::SetEndorsements(1));
    fixture.sign("ann", &Body::Rename(renaming(&fixture, "alone")));
    assert_eq!(fixture.names(), ["alone"]);
}

#[test]
fn a_former_creator_neither_deactivates_nor_names_its_key_from_another_keyring() {
    let mut fixture = Fixture::at(5);
    fixture.revoke_role(0);
    fixture.sign("ci", &new_key(fixture.keyrings[1], "other", "db"));
    fixture.set_state(1, KeyState::Deactivated);
    assert_eq!((fixture.state(), fixture.names().len()), (KeyState::Deactivated, 2), "the rule of level 5 stays");

    raise_level_to(&mut fixture.builder, fixture.block + 1, Level(6));
    assert_eq!((fixture.state(), fixture.names()), (KeyState::Active, vec!["db".to_owned()]));
}

#[test]
fn a_second_creation_is_no_way_to_rename() {
    for (level, count) in [(5, 2), (6, 1)] {
        let mut fixture = Fixture::at(level);
        let keyring = fixture.keyrings[0];
        fixture.sign("ci", &new_key(keyring, "aaa", "db"));
        fixture.sign("ann", &new_keyring(now(&fixture.builder).keyrings[&keyring].namespace, "aaa", "disks"));
        let of_keyring = now(&fixture.builder).keyrings[&keyring].names.clone();
        assert_eq!((fixture.names().len(), of_keyring.len()), (count, count), "level {level}");
        assert!(fixture.names().contains(&"db".to_owned()) && of_keyring.contains("disks"));
    }
}

#[test]
fn a_majority_turns_the_deactivations_of_a_removed_key_into_suspensions() {
    let mut fixture = Fixture::at(6);
    let stolen = [KeyState::Deactivated, KeyState::Compromised].map(|state| fixture.set_state(0, state)).to_vec();
    let undo = |author| Body::UndoDeactivations(Deactivations::new(who(author), stolen.clone()));
    fixture.agree(&undo("ci"));
    assert_eq!(fixture.state(), KeyState::Compromised, "its author still has roles");
    fixture.agree(&undo("eve"));
    assert_eq!(fixture.state(), KeyState::Compromised, "another person has no roles");
    fixture.agree(&Body::Lift(stolen.clone()));
    assert_eq!(fixture.state(), KeyState::Compromised, "a lift is not enough");

    (0..2).for_each(|keyring| fixture.revoke_role(keyring));
    let proposal = fixture.sign("ann", &undo("ci"));
    assert_eq!(fixture.state(), KeyState::Compromised);
    fixture.sign("bob", &Body::Endorse(proposal));
    assert_eq!(fixture.state(), KeyState::Suspended, "the earlier lift does not count");
    fixture.agree(&Body::Lift(stolen.clone()));
    assert_eq!(fixture.state(), KeyState::Active);
}

#[test]
fn undoing_deactivations_reverses_nothing_else() {
    let mut fixture = Fixture::at(6);
    let state = KeyState::Destroyed;
    let destruction = fixture.sign(
        "ann",
        &Body::SetKeyState(KeyStateChange { key: fixture.key, keyring: fixture.keyrings[0], state, is_unused: false }),
    );
    fixture.sign("bob", &Body::Endorse(destruction));
    let revocation = fixture.sign("ann", &revoke("i-1"));
    fixture.agree(&Body::UndoDeactivations(Deactivations::new(who("eve"), vec![destruction, revocation])));
    assert_eq!((fixture.state(), now(&fixture.builder).denials.len()), (state, 1));
}

#[test]
fn a_revoked_agent_waits_for_endorsements_before_another_replaces_it() {
    for (level, waiting) in [(5, BTreeSet::new()), (6, BTreeSet::from([who("agent")]))] {
        let mut fixture = Fixture::at(level);
        let to_replace = |fixture: &Fixture| now(&fixture.builder).agents_to_replace("i-1");
        fixture.sign(NODES[0], &vote("agent", "i-1"));
        assert_eq!(to_replace(&fixture), BTreeSet::new());
        fixture.sign("ann", &Body::Revoke(Revocation { subject: Subject::Agent(who("agent")), reason: "lost".into() }));
        fixture.agree(&Body::ReplaceAgents(ReplacedAgents::new("i-2", [who("agent")])));
        let proposal = fixture.sign("ann", &Body::ReplaceAgents(ReplacedAgents::new("i-1", [who("agent")])));
        assert_eq!(to_replace(&fixture), waiting);
        fixture.sign("bob", &Body::Endorse(proposal));
        assert_eq!(to_replace(&fixture), BTreeSet::new());
    }
}
