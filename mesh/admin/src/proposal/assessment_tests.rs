//! Checks that hold for every kind of decision. Each collects the cases that fail. Give a new kind a row in [`Scene::decisions`].

mod later_decisions;
mod renames;

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_advisor::assessment::Case;
use keymesh_advisor::effects::{Affected, Warning};
use keymesh_advisor::outlook::{ApprovalLogs, may_have};
use keymesh_advisor::policy::permits::{FOR_OWNERS, for_one_owner};
use keymesh_advisor::proposal::fate::{Closed, Fate, Outdated};
use keymesh_advisor::proposal::list::decisions_of;
use keymesh_client::platform::System;
use keymesh_documents::{NODES, below, blob, identity, nonce, person, policy, version, who};
use keymesh_entries::changes;
use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::Document;
use keymesh_mesh::view::{PolicyCache, TenantView};
use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng as _;

use super::closed::ClosedChange;
use crate::client::gateways;
use crate::evidence::published::Cloud;
use crate::fleet::test_fleet::{TestFleet, day, issuer, member};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{FetchedDocument, FetchedTenant};
use crate::session::context::Context;
use crate::session::env::{Env, Options};
use crate::session::partial_tenant::PartialTenant;
use crate::session::places::Place;
use crate::testing::document::TestDocument;
use crate::text::names::Names;

const MACHINES: [&str; 3] = ["i-1", "i-2", "i-3"];
const WRITTEN: &str = "permit (principal, action, resource) when { context.owns && context.provider == \"aws\" };";

/// A tenant in which two admins decide. Of its three members, the first owns a key, and the third has borrowed it.
#[derive(Clone)]
struct Scene {
    document: Document,
    now: WallTime,
    web: NewFleet,
    client: NewClient,
    key: KeyId,
}

fn amazon() -> EvidenceRoot {
    let aws: Cloud = "aws".parse().expect("a cloud");
    EvidenceRoot { kind: aws.kind, certificate: aws.certificates().remove(0).1 }
}

fn role(name: &str, role: Role, scope: Scope) -> Body {
    Body::AssignRoles(NewRoles { principal: who(name), name: name.into(), scope, roles: vec![role], until: None })
}

impl Scene {
    fn new() -> Self {
        let (mut fleet, now) = (TestFleet::new(), System::shared().wall());
        fleet.continue_on(now.0 / day(1).0);
        MACHINES.iter().for_each(|machine| fleet.vote(machine, &NODES));
        let (state, document, web) = (fleet.state(), fleet.builder.document(), fleet.web.clone());
        let (ring, generation) = (
            &state.keyrings[&web.keyring],
            Generation { number: 1, public: [1; 32], capsule: blob("capsule"), hybrid: None },
        );
        let class = CustodyClass::Leased { generation, lease: Millis::seconds(60) };
        let (keyring, key) =
            (keyring_id(&document, &who("ann"), &nonce("fast")), key_id(&document, &who("ann"), &nonce("disk")));
        let (version, tokens) =
            (WrappedVersion { generation: 1, ..version("disk") }, web.cloud.rule().expect("a rule").clone());
        let client = NewClient {
            keyring: web.keyring,
            name: "app".into(),
            protocol: ClientProtocol::Vault,
            credentials: vec![Credential::Login(LoginRule {
                tokens,
                audience: "keys".into(),
                max_age: Millis::seconds(600),
            })],
            gateways: vec![who("gw")],
            keys: Vec::new(),
            operations: vec![ClientOperation::Read, ClientOperation::Write],
            hourly: 1,
            until: None,
            index: None,
        };
        let mut scene = Self { document: fleet.document(), now, web, client: client.clone(), key };
        scene.sign(
            "ann",
            &Body::CreateKeyring(NewKeyring {
                nonce: nonce("fast"),
                namespace: ring.namespace,
                name: "fast".into(),
                root: ring.root,
                class,
            }),
        );
        scene.sign(
            "ann",
            &Body::CreateKey(NewKey { nonce: nonce("disk"), keyring, name: "disk".into(), version, owner: None }),
        );
        for body in [
            Body::SetEndorsements(2),
            Body::TrustEvidence(issuer("sts").to_trusted()),
            Body::TrustEvidence(amazon()),
            policy(&format!("{WRITTEN}\n{}", for_one_owner(&member("i-1").instance, "fleet:web"))),
            role("gw", Role::KeyMaker, Scope::Keyring(client.keyring)),
            Body::AddClient(client),
            Body::SetOwner(OwnerChange { key, owner: Some(Owner::of(&member("i-1"))) }),
            Body::LendKey(Loan::new(key, Owner::of(&member("i-3")), now.plus(Millis::seconds(3600)))),
        ] {
            let id = scene.sign("ann", &body);
            assert_eq!(scene.endorse(id), Fate::InEffect, "{body:?}");
        }
        scene
    }

    /// Returns decisions, each with the kinds of its warnings.
    fn decisions(&self) -> Vec<(Body, &'static str)> {
        let Self { web, client, key, .. } = self.clone();
        let (db, keyring) = (
            for_one_owner(&member("i-1").instance, "fleet:web"),
            self.document.tenant().expect("a tenant").keys[&key].keyring,
        );
        let other = TokenRule {
            issuer: "sts".into(),
            claims: [("sub".into(), "arn:aws:iam::123456789012:role/wbe".into())].into(),
        };
        let login = LoginRule { tokens: other.clone(), ..client.login().expect("a rule").clone() };
        let mut foreign = amazon();
        *foreign.certificate.last_mut().expect("a signature") ^= 1;
        vec![
            (policy(&db), "loses-keys"),
            (policy(WRITTEN), "permits-removed"),
            (policy(&format!("{WRITTEN}\n{}", db.replace(" when", "\n  when"))), ""),
            (policy(&format!("{WRITTEN}\n{db}\n{FOR_OWNERS}")), "bypass"),
            (policy(&format!("// routine\n{FOR_OWNERS} // too\n{WRITTEN}\n{db}")), "bypass"),
            (policy(&format!("{WRITTEN}\n{db}\npermit (principal, action, resource);")), ""),
            (Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(0) }), "no-new-keys"),
            (Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(9) }), ""),
            (role("cem", Role::Approver, Scope::Tenant), ""),
            (Body::TrustEvidence(foreign), "foreign-certificate"),
            (
                Body::TrustEvidence(Issuer { iss: "https://other.invalid".into(), ..issuer("sts") }.to_trusted()),
                "issuer-changes sessions-end",
            ),
            (
                Body::SetFleet(NewFleet { account: "123456789021".into(), ..web.clone() }),
                "cannot-renew fleet-leaves-account",
            ),
            (Body::SetFleet(NewFleet { cloud: FleetCloud::Aws(other.clone()), ..web.clone() }), "fleet-rule-narrows"),
            (
                Body::SetFleet(NewFleet {
                    name: "new".into(),
                    cloud: FleetCloud::Aws(TokenRule { issuer: "none".into(), ..other }),
                    ..web
                }),
                "fleet-closed",
            ),
            (
                Body::AddClient(NewClient { operations: vec![ClientOperation::Read], ..client.clone() }),
                "operations-end",
            ),
            (Body::AddClient(NewClient { gateways: vec![who("next")], ..client.clone() }), "gateways-end"),
            (
                Body::AddClient(NewClient { credentials: vec![Credential::Login(login)], ..client }),
                "login-rule-narrows",
            ),
            (Body::SetOwner(OwnerChange { key, owner: Some(Owner::of(&member("i-2"))) }), "loan-stays loses-keys"),
            (
                Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }),
                "owner-is-active",
            ),
            (Body::AddAdmin(person("dan")), ""),
        ]
    }

    /// Returns decisions that act at once, unless they are steps.
    fn denials(&self) -> Vec<Body> {
        vec![
            Body::DistrustEvidence(issuer("sts").fingerprint()),
            Body::Revoke(Revocation { subject: Subject::Fleet("web".into()), reason: "stolen".into() }),
            Body::RevokeClient(ClientRevocation { keyring: self.client.keyring, name: "app".into(), machine: None }),
            Body::RevokeGrant(RoleRevocation { principal: who("cem"), role: Role::Approver, scope: Scope::Tenant }),
        ]
    }

    fn insert(&mut self, author: &str, body: &Body, parent: Option<StatementId>) -> StatementId {
        let parents = self.document.graph().parents_for_new().into_iter().chain(parent).collect();
        let signed = CheckedStatement::sign(body, Some(self.document.id()), parents, self.now, &identity(author))
            .expect("valid");
        let id = signed.id();
        self.document.insert(signed);
        id
    }

    fn sign(&mut self, author: &str, body: &Body) -> StatementId {
        let id = self.insert(author, body, None);
        self.document.refold();
        id
    }

    fn change(&mut self, author: &str, mut steps: Vec<Body>) -> StatementId {
        steps.sort_by_key(Body::step_target);
        steps.dedup_by_key(|step| step.step_target());
        let block = self.document.blocks().last().expect("a block").proposal;
        let last = steps
            .into_iter()
            .fold(block, |last, step| self.insert(author, &Body::Step(Step::new(last, step)), Some(last)));
        self.sign(author, &Body::ProposeChange(ChangeProposal::new(last, Some(Scope::Tenant))))
    }

    fn make_block(&mut self) {
        self.now = self.now.plus(Millis(1));
        let number = self.document.blocks().number() + 1;
        let word = |act| Body::Block(BlockStatement { number, act });
        let block =
            self.insert(NODES[0], &word(BlockMessage::Propose { ballot: 0, block: None, prepared: None }), None);
        for act in [BlockMessage::Prepare { ballot: 0, block }, BlockMessage::Commit { ballot: 0, block }] {
            NODES[..4].iter().for_each(|voter| _ = self.insert(voter, &word(act), None));
        }
        self.document.refold();
        assert_eq!(self.document.blocks().number(), number);
    }

    /// Lets Ann and Bob endorse a proposal, whatever commands would say.
    fn endorse(&mut self, id: StatementId) -> Fate {
        ["ann", "bob"].iter().for_each(|admin| _ = self.sign(admin, &Body::Endorse(id)));
        self.make_block();
        Fate::of(&self.document, &id)
    }

    /// Returns the warnings in the approver's text, in its JSON, and in the console.
    fn shown(&self, id: StatementId) -> [BTreeSet<String>; 3] {
        let (mesh, names) = (TestDocument::mesh().document, Names::default());
        let console =
            changes::proposals(&self.document, &[id], None, &names).remove(0).1.finish_at(self.now).lines.texts();
        let place = Place { held: FetchedDocument::unread(self.document.clone()), doors: Vec::new(), names };
        let (_, listed) = super::in_place(&place, mesh.mesh().expect("a mesh"), self.now).remove(0);
        let in_text = |lines: &[String]| {
            lines.iter().filter_map(|line| Some(line.trim().strip_prefix("WARNING: ")?.to_owned())).collect()
        };
        let json = listed.details.get("warnings").and_then(|all| all.as_array()).into_iter().flatten();
        [
            in_text(&listed.lines),
            json.map(|one| one["message"].as_str().expect("text").to_owned()).collect(),
            in_text(&console),
        ]
    }

    /// Returns the machines that get the key.
    fn served(&self) -> BTreeSet<String> {
        let view = TenantView::build(self.document.state(), None, Ciphertexts::default(), &mut PolicyCache::new());
        let view = Arc::new(view.expect("a tenant"));
        let served = MACHINES
            .iter()
            .filter(|machine| may_have(&view, who(machine), self.key, self.now, &ApprovalLogs::default()));
        served.map(|machine| member(machine).instance).collect()
    }
}

#[test]
fn author_approver_and_console_get_the_same_warnings_from_a_command_and_from_a_file() {
    let (start, mut failed) = (Scene::new(), Vec::new());
    for (body, expected) in start.decisions() {
        let env = Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(identity("ann")));
        let mut changes =
            ChangeSet::on(FetchedDocument::unread(start.document.clone()), Vec::new(), Arc::new(identity("ann")));
        let id = changes.add(&env, &body).expect("a proposal");
        let kind = |warning| serde_json::to_value(warning).expect("JSON")["kind"].as_str().expect("a kind").to_owned();
        let kinds = Vec::from_iter(BTreeSet::from_iter(changes.warnings().iter().map(kind))).join(" ");
        let of_author = BTreeSet::from_iter(env.warnings().into_iter().map(|warning| warning.message));
        let mut others = Scene { document: changes.held.document, ..start.clone() }.shown(id).to_vec();
        if body.step_target().is_some() {
            let (mut scene, steps) = (start.clone(), vec![body.clone()]);
            let of_file = Case::of_change(&scene.document, &steps, &Names::default()).assess(scene.now).all_warnings();
            let id = scene.change("ann", steps);
            others.extend(scene.shown(id).into_iter().chain([of_file.iter().map(Warning::to_string).collect()]));
        }
        others.retain(|other| *other != of_author);
        if kinds != expected || !others.is_empty() {
            failed.push(format!("{}: `{kinds}` instead of `{expected}`; {of_author:?}, but {others:?}", body.kind()));
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn a_fate_predicts_what_an_endorsement_does() {
    let (start, mut failed, mut seen) = (Scene::new(), Vec::new(), [0; 3]);
    let steps =
        Vec::from_iter(start.decisions().into_iter().map(|(body, _)| body).filter(|body| body.step_target().is_some()));
    for seed in 0..30 {
        let (mut scene, mut rng, mut ids) = (start.clone(), ChaCha8Rng::seed_from_u64(seed), Vec::new());
        for _ in 0..10 {
            let [one, other] = [(); 2].map(|()| steps[below(&mut rng, steps.len())].clone());
            let (author, earlier) =
                (["ann", "cem"][below(&mut rng, 2)], ids.get(below(&mut rng, ids.len().max(1))).copied());
            match (below(&mut rng, 16), earlier) {
                (0..4, Some(id)) if Fate::of(&scene.document, &id).can_act() => _ = scene.endorse(id),
                (4..6, _) => _ = scene.sign("bob", &start.denials()[below(&mut rng, 4)]),
                (6, Some(id)) => _ = scene.sign(author, &Body::Withdraw(id)),
                (7, _) => {
                    scene.now = scene.now.plus(Millis(day([29, 31][below(&mut rng, 2)]).0));
                    scene.make_block();
                }
                (8, _) => {
                    let removal = scene.sign("ann", &Body::RemoveAdmin(who("cem")));
                    scene.endorse(removal);
                }
                (9..13, _) => ids.push(scene.change(author, vec![one, other])),
                _ => ids.push(scene.sign(author, &one)),
            }
        }
        // Proposals that are agreed in the same block can still cross.
        if ids.iter().any(|id| Fate::of(&scene.document, id) == Fate::Agreed) {
            scene.make_block();
        }
        for id in ids {
            let (stated, real) = (Fate::of(&scene.document, &id), scene.clone().endorse(id));
            let (row, is_right) = match stated {
                Fate::Lacks { .. } => (0, real == Fate::InEffect),
                Fate::Closed(_) | Fate::Void | Fate::Outdated(Outdated::Expired) => {
                    (1, !matches!(real, Fate::InEffect | Fate::Overridden))
                }
                Fate::InEffect | Fate::Overridden => (2, real == stated),
                Fate::Outdated(_) | Fate::Agreed => continue,
            };
            seen[row] += 1;
            let kinds = Vec::from_iter(decisions_of(&scene.document, &id).into_iter().map(Body::kind));
            failed.extend((!is_right).then(|| format!("seed {seed}, {kinds:?}: {stated:?}, but then {real:?}")));
        }
    }
    assert!(failed.is_empty() && seen.iter().all(|cases| *cases > 10), "{failed:#?} in {seen:?}");
}

/// The tests of fleets' machines check the same for renewals, with real agents.
#[test]
fn the_announced_losers_and_winners_are_the_real_ones() {
    let (start, mut failed, mut totals) = (Scene::new(), Vec::new(), [0; 2]);
    let all = start.decisions().into_iter().map(|(body, _)| body).chain(start.denials());
    let all = Vec::from_iter(all.filter(|body| body.step_target().is_some()));
    for seed in 0..10 {
        let (mut scene, mut rng) = (start.clone(), ChaCha8Rng::seed_from_u64(seed));
        for _ in 0..4 {
            let id = scene.change("ann", (0..2).map(|_| all[below(&mut rng, all.len())].clone()).collect());
            let steps = Vec::from_iter(decisions_of(&scene.document, &id).into_iter().cloned());
            let effects =
                Case::of_change(&scene.document, &steps, &Names::default()).assess(scene.now).effects.expect("effects");
            let (before, _, after) = (scene.served(), scene.endorse(id), scene.served());
            let announced = [effects.loses, effects.gains]
                .map(|all| BTreeSet::from_iter(all.into_iter().map(|one: Affected| one.instance)));
            let real = [&before - &after, &after - &before];
            totals = [0, 1].map(|side| totals[side] + real[side].len());
            failed.extend((announced != real).then(|| format!("seed {seed}: {announced:?}, but then {real:?}")));
        }
    }
    assert!(failed.is_empty() && !totals.contains(&0), "{failed:#?} in {totals:?}");
}

#[test]
fn a_newer_client_outdates_the_removal_of_its_gateways_role() {
    let mut scene = Scene::new();
    let role =
        RoleRevocation { principal: who("gw"), role: Role::KeyMaker, scope: Scope::Keyring(scene.client.keyring) };
    let removal = scene.change("cem", vec![scene.denials().remove(2), Body::RevokeGrant(role)]);
    let newer = scene.sign("ann", &Body::AddClient(NewClient { name: "newer".into(), ..scene.client.clone() }));
    assert!(
        Fate::of(&scene.document, &removal).can_act()
            && scene.shown(newer)[2].iter().any(|one| one.contains("also waits"))
    );
    scene.endorse(newer);
    assert!(Fate::of(&scene.document, &removal).outdated().is_some());
}

#[test]
fn the_role_of_a_gateway_is_outdated_once_no_registration_needs_it() {
    let mut start = Scene::new();
    let moved = NewClient { gateways: vec![who("next")], ..start.client.clone() };
    let assignment = gateways::assignments(start.document.tenant().expect("a tenant"), &moved).remove(0);
    let [role, registration] = [assignment, Body::AddClient(moved)].map(|body| start.sign("ann", &body));
    let can_act = |scene: &Scene| Fate::of(&scene.document, &role).can_act();
    let mut registered = start.clone();
    registered.endorse(registration);
    let (revocation, withdrawal) = (start.denials().remove(2), Body::Withdraw(registration));
    for (mut scene, end) in [(start.clone(), &revocation), (start, &withdrawal), (registered, &revocation)] {
        assert!(can_act(&scene));
        scene.sign("ann", end);
        assert!(!can_act(&scene), "{end:?}");
    }
}

#[test]
fn the_revocation_of_a_machine_outdates_its_waiting_roles() {
    for subject in [Subject::Instance(member("i-1").instance), Subject::Agent(who("i-1"))] {
        let (mut scene, [own, other]) =
            (Scene::new(), ["i-1", "i-2"].map(|name| role(name, Role::KeyMaker, Scope::Tenant)));
        let waiting = [scene.sign("ann", &own), scene.change("ann", vec![own]), scene.sign("ann", &other)];
        scene.sign("bob", &Body::Revoke(Revocation { subject, reason: "stolen".into() }));
        assert_eq!(waiting.map(|id| Fate::of(&scene.document, &id).outdated().is_some()), [true, true, false]);
    }
}

#[test]
fn the_approvers_of_an_assignment_see_the_permits_that_need_no_ownership() {
    let mut scene = Scene::new();
    let wide = scene.sign("ann", &policy(&format!("{WRITTEN}\n@shared permit (principal, action, resource);")));
    scene.endorse(wide);
    let id = scene.sign("ann", &Body::SetOwner(OwnerChange { key: scene.key, owner: Some(Owner::of(&member("i-2"))) }));
    for shown in scene.shown(id) {
        assert!(shown.iter().any(|one| one.contains("other machines may get") && one.contains("line 2")), "{shown:?}");
    }
}

#[test]
fn commands_see_waiting_steps_until_these_are_outdated() {
    let mut scene = Scene::new();
    let is_proposed = |scene: &Scene| {
        let held = FetchedDocument::unread(scene.document.clone());
        crate::fleet::is_proposed(&mut PartialTenant::of_document(FetchedTenant { held, doors: Vec::new() }), "web")
            .expect("a document")
    };
    scene.change("cem", vec![Body::SetFleet(NewFleet { hourly: 9, ..scene.web.clone() })]);
    assert!(is_proposed(&scene));
    scene.sign("bob", &Body::DistrustEvidence(issuer("sts").fingerprint()));
    assert!(!is_proposed(&scene));
}

#[test]
fn an_author_learns_why_a_change_closed_until_it_is_made_again() {
    let mut scene = Scene::new();
    let closed =
        |scene: &Scene| ClosedChange::of_author(&scene.document, &who("cem"), &Names::default(), scene.now).len();
    let (change, by) = (scene.change("cem", vec![policy("")]), scene.sign("ann", &policy(WRITTEN)));
    scene.endorse(by);
    assert_eq!(
        (Fate::of(&scene.document, &change), closed(&scene)),
        (Fate::Closed(Closed::Changed { by, kind: "set-policy" }), 1)
    );
    scene.change("cem", vec![policy("")]);
    assert_eq!(closed(&scene), 0);
}

#[test]
fn a_long_change_has_one_line_for_each_ordinary_step() {
    let mut scene = Scene::new();
    let id =
        scene.change("ann", (0..30).map(|number| role(&format!("p{number}"), Role::Auditor, Scope::Tenant)).collect());
    let lines = keymesh_advisor::proposal::details(&scene.document, &id, None, &Names::default()).lines.texts();
    assert!(lines.len() < 35 && lines.concat().contains(&who("p7").to_string()), "{lines:#?}");
}
