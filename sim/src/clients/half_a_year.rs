//! The scenario `half-a-year` of the testnet up to its restore, with the real operations on simulated nodes.
//!
//! Operators found a mesh, and admins a tenant. They back it up, test the backup, repair a theft, change colleagues, answer an
//! auditor, replace all nodes, and require approvals. A third of the operations can crash between two requests, and are then
//! repeated. All checks of the world run meanwhile.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use keymesh_admin::approval::{self, DecisionRequest, Effect};
use keymesh_admin::audit::reports::{self, Topic};
use keymesh_admin::backup::create::NewBackup;
use keymesh_admin::backup::file::BackupReader;
use keymesh_admin::backup::{self, contents};
use keymesh_admin::mesh::NewMesh;
use keymesh_admin::report::backup::BackupReport;
use keymesh_admin::root::change::Selection;
use keymesh_admin::rules::lockout;
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::session::generation::Caution;
use keymesh_admin::session::sealing::{KeyBytes, Material};
use keymesh_admin::session::snapshot::Source;
use keymesh_admin::tenant::NewTenant;
use keymesh_admin::text::period::Period;
use keymesh_admin::{
    AdminError, Env, Procedure, admins, evidence, holder, key, keyring, lift, machine, mesh, namespace, node, person,
    policy, role, root, tenant,
};
use keymesh_client::holder::HolderSecret;
use keymesh_mesh::replica::Rises;
use keymesh_wire::body::Role;
use keymesh_wire::ids::KeyId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;
use serde::Serialize;
use serde_json::Value;

use super::TENANT;
use super::approvers::{NEEDS_APPROVAL, explain_policy};
use super::company::{Company, Kept, Machine};
use crate::agents::{Instance, evidence_root};
use crate::fixture::{self, POLICY};
use crate::panics;
use crate::run::Report;
use crate::world::{Plan, World};

/// The nodes of the first months, and those that replace them.
const FIRST: Range<usize> = 0..3;
const LATER: Range<usize> = 3..6;
/// The recovery holders. Two of them are enough.
const HOLDERS: [&str; 3] = ["hana", "hugo", "hedy"];
const KEY: &str = "payments/vault/disk";
const WEB: Instance = Instance::A1;

/// Runs the story of a seed, up to its first violation. Returns an error if it panics.
pub fn run(seed: u64) -> Result<Report, String> {
    run_story(seed, live)
}

/// Runs a story of a company whose nodes have not started yet.
pub(super) fn run_story(seed: u64, story: impl FnOnce(&mut Company) -> Kept) -> Result<Report, String> {
    panics::catch(|| {
        let _remembered = keymesh_wire::sign::signature_cache::scope();
        let mut world = World::new(seed, Plan::calm(LATER.end));
        world.rises = Rises::Alone;
        fixture::explain_policies(&mut world);
        explain_policy(&mut world);
        let mut company = Company::new(seed, world);
        let result = story(&mut company);
        let world = &mut company.host.lock().world;
        if let Err(broken) = result {
            world.violation(broken);
        }
        world.check_states();
        world.check_secrets();
        Report::of(world)
    })
}

fn live(company: &mut Company) -> Kept {
    found_mesh(company)?;
    let key = found_tenant(company)?;
    name_holders(company)?;
    let web = company.enrol(WEB)?;
    company.get(&web, key)?;
    back_up(company, 1)?;
    back_up(company, 2)?;
    let backup = back_up(company, 3)?;
    test_backup(company, &backup)?;
    repair_theft(company, &web, key)?;
    back_up(company, 4)?;
    change_colleagues(company)?;
    answer_auditor(company)?;
    replace_nodes(company)?;
    company.get(&web, key)?;
    let late = company.enrol(Instance::A2)?;
    company.get(&late, key)?;
    require_approval(company, &web, key)?;
    back_up(company, 5).map(drop)
}

pub(super) fn found_mesh(company: &mut Company) -> Kept {
    let (founders, out) = (company.with_ids(&["olga", "omar", "otto"]), company.file("mesh.genesis"));
    let new = NewMesh { name: "demo".into(), founders, endorsements: 2, out: out.clone(), allow_same_name: false };
    company.run("olga", "mesh found", |env| finish(mesh::found(env, new.clone()), env))?;
    let genesis = CheckedStatement::from_bytes(&fs::read(out).expect("the genesis")).expect("a statement");
    {
        let world = &mut company.host.lock().world;
        world.start_all(&genesis);
        LATER.for_each(|node| world.crash(node));
    }
    company.mesh = Some(genesis.id().into());
    company.brief_all();
    let invites = company.start(FIRST);
    for operator in ["olga", "omar"] {
        company.run(operator, "node admit", |env| finish(node::admit::admit(env, &invites), env))?;
    }
    company.nodes = FIRST;
    company.brief_all();
    company.settle()
}

/// Creates a tenant in which two of ann, bob and eve decide, and returns its only key.
pub(super) fn found_tenant(company: &mut Company) -> Kept<KeyId> {
    let (admins, both) = (company.with_ids(&["ann", "bob", "eve"]), ["ann", "bob"]);
    let new =
        NewTenant { name: TENANT.into(), admins, endorsements: Some(2), is_disposable: true, ..NewTenant::default() };
    company.create("ann", "tenant create", |env| finish(tenant::create(env, new.clone()), env))?;
    let tenants = |world: &World| -> Vec<_> {
        world.node(0).view().iter().flat_map(|view| view.tenants.keys().copied()).collect()
    };
    company.wait("the tenant", |world| !tenants(world).is_empty())?;
    let [id] = tenants(&company.host.lock().world)[..] else { return Err("there are two tenants".to_owned()) };
    company.tenant = Some(id);
    company.brief_all();
    company.agree(both, "root create", |env| root::create(env, vec![committee(FIRST)], Vec::new())?.apply(env))?;
    company.run("ann", "root status --wait", |env| root::status(env, Some(Millis::seconds(60))))?;
    let (certificate, text) =
        (company.write("aws.der", evidence_root().certificate), company.write("tenant.cedar", POLICY));
    company.agree(both, "evidence trust", |env| evidence::trust::file(env, &certificate, None, None)?.apply(env))?;
    company.agree(both, "policy set", |env| policy::set(env, "/", Some(&text))?.apply(env))?;
    grant(company, both, "deploy", Role::Launcher)?;
    company.create("ann", "namespace create", |env| namespace::create(env, "payments")?.apply(env))?;
    company.create("ann", "keyring create", |env| keyring::create(env, "payments/vault", None, None)?.apply(env))?;
    company.create("ann", "key create", |env| {
        key::create(env, KEY, Material::Generated(KeyBytes::Short), Caution::Attested)?.apply(env)
    })?;
    let world = &company.host.lock().world;
    match world.tenant(0, id).iter().flat_map(|state| state.keys.iter()).collect::<Vec<_>>()[..] {
        [(key, _)] => Ok(*key),
        ref keys => Err(format!("there are {} keys instead of one", keys.len())),
    }
}

fn name_holders(company: &mut Company) -> Kept {
    let (id, both) = (company.tenant.expect("a tenant"), ["ann", "bob"]);
    for name in HOLDERS.into_iter().chain(["safe"]) {
        let out = company.file(&format!("{name}.holder-key"));
        company.run("ann", "holder new", |env| holder::create(env, name, Some(&out), |_| Ok(())))?;
    }
    let cards = HOLDERS.map(|name| company.file(&format!("{name}.holder")));
    company.agree(both, "root holders", |env| root::holders::propose(env, &cards, 2, None)?.apply(env))?;
    company.wait("the deals to the holders", |world| {
        FIRST.into_iter().all(|node| world.tenant(node, id).is_some_and(|state| state.unrecoverable_roots().is_empty()))
    })
}

/// Creates the backup of a night, and verifies it.
fn back_up(company: &mut Company, night: u32) -> Kept<PathBuf> {
    let file = company.file(&format!("night-{night}.backup"));
    let new = NewBackup { file: file.clone(), to: vec![company.file("safe.holder")], ..NewBackup::default() };
    let key = company.file("safe.holder-key");
    company.run("ann", "backup create", |env| backup::create::write(env, &new, || Source::all_nodes(env)))?;
    let report =
        company.run("ann", "backup verify", |env| backup::verify::verify(env, &file, &secret(&key))?.apply(env))?;
    let shown = json(&report);
    let documents = shown["documents"].as_array().map(Vec::as_slice).unwrap_or_default();
    let is_good = report.complete && documents.len() == 2 && documents.iter().all(|one| one["can_continue"] == true);
    is_good.then_some(file).ok_or(format!("I11: new nodes could not continue this backup: {shown}"))
}

/// Lets two holders show that they can open the root in a backup.
fn test_backup(company: &mut Company, file: &Path) -> Kept {
    let (request, key) = (company.file("test.request"), company.file("safe.holder-key"));
    company.run("olga", "backup test", |env| {
        backup::test::begin(env, &request, |examine| {
            let mut backup = BackupReader::open(file, &secret(&key))?;
            let beginning = contents::begin(&mut backup)?;
            let documents = contents::documents(&mut backup, |item| {
                examine(&item);
                Ok(())
            })?;
            Ok(BackupReport::new(file, beginning, documents, env.now()))
        })
    })?;
    let mut answers = Vec::new();
    for name in &HOLDERS[..2] {
        let (key, out) = (company.file(&format!("{name}.holder-key")), company.file(&format!("{name}.answer")));
        let files = holder::open::Files {
            request: request.clone(),
            holder: Some(key.clone()),
            out: Some(out.clone()),
            admins: None,
        };
        company.run(name, "holder open", |env| {
            let key = key.clone();
            holder::open::answer(files.clone(), move || Ok(secret(&key)))?.apply(env)
        })?;
        answers.push(out);
    }
    let tested = company.run("olga", "backup test --answers", |env| backup::test::evaluate(env, &request, &answers))?;
    tested.passed.then_some(()).ok_or(format!("I11: the holders cannot open the backup: {}", json(&tested)))
}

/// Eve's key is stolen, and revokes the machine. Her colleagues end her rights, and undo that.
fn repair_theft(company: &mut Company, web: &Machine, key: KeyId) -> Kept {
    let revoke = |env: &mut Env| machine::revoke::instance(env, &WEB.name(), "for fun")?.apply(env);
    company.run("eve", "machine revoke", revoke)?;
    company.settle()?;
    if company.ask(web, key)?.is_ok() {
        return Err("I6: a revoked machine gets its key".to_owned());
    }
    end_rights(company, ["ann", "bob"], "eve")?;
    company.agree(["ann", "bob"], "revocation lift --by", |env| lift::by_author(env, "eve")?.apply(env))?;
    if let Ok(Ok(_)) = company.attempt(("eve", "machine revoke"), None, &revoke) {
        return Err("I2: a removed admin revokes a machine".to_owned());
    }
    company.get(web, key)
}

fn change_colleagues(company: &mut Company) -> Kept {
    let [oona, amy] = ["oona", "amy"].map(|name| company.person(name));
    end_rights(company, ["olga", "omar"], "otto")?;
    company.agree(["olga", "omar"], "admin add --mesh", |env| {
        admins::add(env, lockout::Role::Operator, &oona, false)?.apply(env)
    })?;
    company.agree(["ann", "bob"], "admin add", |env| admins::add(env, lockout::Role::Admin, &amy, false)?.apply(env))
}

/// An auditor asks who got keys and who could have read one, and again while a node is down.
fn answer_auditor(company: &mut Company) -> Kept {
    grant(company, ["ann", "bob"], "ivo", Role::Auditor)?;
    let report = |company: &mut Company, topic: &dyn Fn() -> Topic| {
        let period = Period { since: None, until: None };
        company.run("ivo", "report", |env| reports::create(env, topic(), &period, None)).map(|report| json(&report))
    };
    let instances = || Topic::Instances { instance: None, key: None };
    let got = report(company, &instances)?;
    if got["complete"] != true || got["instances"][0]["instance"] != WEB.name() || !got["instances"][1].is_null() {
        return Err(format!("one machine got keys, but the report is {got}"));
    }
    let could = report(company, &|| Topic::Access { keys: vec![KEY.to_owned()] })?;
    if could["access"].as_array().is_none_or(Vec::is_empty) {
        return Err(format!("a machine could read the key, but the report is {could}"));
    }
    company.host.lock().world.crash(2);
    let partly = report(company, &instances)?;
    company.host.lock().world.start(2);
    if partly["complete"] != false || !partly["notes"].to_string().contains("n3") {
        return Err(format!("I12: n3 is down, but the report is {partly}"));
    }
    company.wait("the return of n3", |world| FIRST.into_iter().all(|node| node == 2 || world.is_linked(node, 2)))
}

/// A founder and a later operator replace all nodes.
fn replace_nodes(company: &mut Company) -> Kept {
    let (operators, admins, invites) = (["oona", "olga"], ["ann", "amy"], company.start(LATER));
    for operator in operators {
        company.run(operator, "node admit", |env| finish(node::admit::admit(env, &invites), env))?;
    }
    company.nodes = FIRST.start..LATER.end;
    company.settle()?;
    for name in LATER.map(name_of) {
        company.agree(admins, "tenant place", |env| tenant::place(env, &name, true, None)?.apply(env))?;
    }
    let reshare = |env: &mut Env, wait| {
        let which = Selection { root: None, committee: 1, wait };
        finish(root::change::reshare(env, which, committee(LATER), &[]), env)
    };
    company.agree(admins, "root reshare", |env| reshare(env, None))?;
    company.run("ann", "root reshare --wait", |env| reshare(env, Some(Millis::seconds(120))))?;
    for node in FIRST {
        // A displaced node keeps an old state.
        company.nodes = node + 1..LATER.end;
        company.agree(admins, "tenant displace", |env| {
            tenant::displace::propose(env, &name_of(node), false)?.apply(env)
        })?;
    }
    for name in FIRST.map(name_of) {
        company.agree(operators, "node remove", |env| {
            let cards = keymesh_admin::session::lookup::named_nodes(env.mesh_document()?, std::slice::from_ref(&name))?;
            node::remove::remove(env, cards)?.apply(env)
        })?;
    }
    FIRST.for_each(|node| company.host.lock().world.crash(node));
    company.brief_all();
    Ok(())
}

fn require_approval(company: &mut Company, web: &Machine, key: KeyId) -> Kept {
    let (admins, text) = (["ann", "amy"], company.write("approvals.cedar", NEEDS_APPROVAL));
    grant(company, admins, "ian", Role::Approver)?;
    company.agree(admins, "policy set", |env| policy::set(env, "/", Some(&text))?.apply(env))?;
    if company.ask(web, key)?.is_ok() {
        return Err("a machine gets a key without an approval".to_owned());
    }
    let request = DecisionRequest { instance: WEB.name(), key: None, lasts: Millis::seconds(900), uses: None };
    company.run("ian", "approval approve", |env| approval::decide(env, &request, Effect::Approve)?.apply(env))?;
    company.settle()?;
    company.get(web, key)
}

pub(super) fn grant(company: &mut Company, admins: [&'static str; 2], whom: &'static str, what: Role) -> Kept {
    let whom = company.person(whom);
    company.agree(admins, "role grant", |env| role::grant(env, &whom, &[what], "/", None)?.apply(env))
}

/// Lets two people end all rights of a third one. For the second, nothing may be left to do.
fn end_rights(company: &mut Company, [first, second]: [&'static str; 2], whom: &str) -> Kept {
    let revoke = |env: &mut Env| person::revoke::plan(env, whom)?.apply(env);
    company.run(first, "person revoke", revoke)?;
    let report = company.run(second, "person revoke", revoke)?;
    report.complete.then_some(()).ok_or(format!("{whom} still has rights: {}", json(&report)))?;
    company.settle()
}

/// Applies all steps of a procedure.
fn finish<T>(procedure: Result<Procedure<T>, AdminError>, env: &mut Env) -> Result<T, AdminError> {
    procedure?.finish(env, |_, _| Ok(()))
}

fn name_of(node: usize) -> String {
    format!("n{}", node + 1)
}

fn committee(nodes: Range<usize>) -> CommitteeText {
    format!("2 of {}", nodes.map(name_of).collect::<Vec<_>>().join(" ")).parse().expect("a committee")
}

fn secret(file: &Path) -> HolderSecret {
    HolderSecret::parse(&fs::read_to_string(file).expect("a holder's key")).expect("a holder's key")
}

fn json(report: &impl Serialize) -> Value {
    serde_json::to_value(report).expect("reports are JSON")
}
