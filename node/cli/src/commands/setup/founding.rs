//! The steps of `keymesh setup` up to a mesh with nodes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use keymesh_admin::error::AdminError;
use keymesh_admin::holder;
use keymesh_admin::mesh::{read_genesis, write_new};
use keymesh_admin::node::admit::admit;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::holder_exchange::read_card;
use keymesh_admin::session::saved::absolute;
use keymesh_admin::session::{names, signer};
use keymesh_admin::text::format::{harmless, list_words};
use keymesh_advisor::planner::{Milestone, SetUpStep};
use keymesh_wire::body::Body;
use keymesh_wire::ids::MeshId;

use super::{Setup, Turn, card_file, invites, key_file};
use crate::commands::context::invitation::{self, INVITATION};
use crate::commands::everyday::Steps;
use crate::commands::everyday::init::{self, GENESIS, Init};
use crate::commands::plan::{SAFE, SPARE, SavedPlan};
use crate::input::confirm::{self, is_asked};
use crate::input::holder::read_secret;

/// The answer with which the user gets the spare key on the screen.
const PAPER: &str = "paper";
/// The time between two rounds of SSH logins without a user. Servers may block a client that logs in more often.
const LOGIN_PAUSE: Duration = Duration::from_secs(10);

/// Returns an error if the context or this directory belongs to another mesh than the planned one. Completes the context if the
/// founding was interrupted before it was saved.
pub(super) fn ensure_planned(env: &mut Env, plan: &SavedPlan, setup: &Setup) -> Result<(), AdminError> {
    let admins = plan.admins();
    if let Some(unknown) = names::people(&setup.founders)?.iter().find(|one| !admins[1..].contains(&one.name)) {
        return Err(AdminError::usage(format!("--founder: {} is none of the plan's other admins", unknown.name))
            .hint(format!("its admins are {}, and the first one runs this command", list_words(&admins))));
    }
    let context = env.context_path()?.display().to_string();
    let elsewhere = |mesh| {
        AdminError::usage(format!("{context} is for {mesh}, whose {GENESIS} is not here"))
            .hint("continue its set-up in the directory where it began; for another mesh, name a new context with --context FILE")
    };
    if !Path::new(GENESIS).exists() {
        return env.context.mesh.map_or(Ok(()), |mesh| Err(elsewhere(mesh)));
    }
    let statement = read_genesis(Path::new(GENESIS))?;
    let (Some(Body::MeshGenesis(genesis)), mesh) = (statement.body(), MeshId::from(statement.id())) else {
        unreachable!("`read_genesis` has checked the kind")
    };
    if let Some(other) = env.context.mesh.filter(|other| *other != mesh) {
        return Err(elsewhere(other));
    }
    let founders = BTreeSet::from_iter(genesis.founders.iter().map(|founder| &founder.name));
    if founders != admins.iter().collect() || u32::from(genesis.endorsements) != plan.mesh.answers.approvals {
        return Err(AdminError::usage(format!(
            "{GENESIS} has other admins or another number of approvals than the plan"
        ))
        .hint("correct answers.toml, or set the plan up in another directory and with another --context FILE"));
    }
    // The nodes' invites would otherwise be admitted again, even if operators have removed a node since.
    if env.context.nodes.is_empty() && is_invitation_to(mesh) {
        return Err(AdminError::usage(format!("{context} lacks the nodes of this mesh"))
            .hint(format!("first run: keymesh join {INVITATION} --as KEYFILE")));
    }
    if env.context.mesh.is_none() {
        let key = env.key_flag().or(env.context.key.as_ref()).cloned().unwrap_or(init::usual_key(env, &admins[0])?);
        if !key.exists() || signer::whose(&key)?.1 != statement.author() {
            return Err(AdminError::usage(format!("the mesh in {GENESIS} was not founded with {}", key.display()))
                .hint("pass the founder's key with --as, or set the plan up in another directory"));
        }
        (env.context.mesh, env.context.key) = (Some(mesh), Some(absolute(&key)?));
        env.save()?;
    }
    // A wrong passphrase would not end by waiting.
    env.signer().map(drop)
}

fn is_invitation_to(mesh: MeshId) -> bool {
    invitation::read(Path::new(INVITATION)).is_ok_and(|invitation| invitation.mesh == mesh)
}

pub(super) fn found(env: &mut Env, plan: &SavedPlan, setup: &Setup) -> Result<Turn, AdminError> {
    let (admins, given) = (plan.admins(), names::people(&setup.founders)?);
    let founder = |name: &String| match given.iter().find(|person| person.name == *name) {
        Some(person) => Ok(format!("{name}={}", person.principal)),
        None => ask_for_id(env, name),
    };
    let init = Init {
        name: admins[0].clone(),
        mesh: plan.mesh.answers.name.clone(),
        founders: admins[1..].iter().map(founder).collect::<Result<_, _>>()?,
        endorsements: Some(plan.approvals()),
        key: setup.key,
    };
    let mut steps = Steps::default();
    init::found(env, &init, &mut steps)?;
    Ok(Turn::Signed(format!("founded the mesh\n{}", steps.output().text)))
}

/// Returns a colleague as `NAME=ID`.
fn ask_for_id(env: &Env, name: &str) -> Result<String, AdminError> {
    let command = format!("keymesh person new {name} --passphrase --out {name}.key");
    if !is_asked(env) {
        return Err(AdminError::usage(format!("the id of {name} is missing"))
            .hint(format!("{name} gets it from `{command}`; pass it with --founder {name}=ID")));
    }
    env.progress(format!("\n{name} runs `{command}`. Make sure that the printed id comes from {name}."));
    loop {
        let answer = confirm::answer(&format!("The id of {name}:"))?;
        let text = if answer.contains('=') { answer } else { format!("{name}={answer}") };
        match names::person(&text) {
            Ok(person) if person.name == name => return Ok(text),
            Ok(person) => env.progress(format!("That is the id of {}.", person.name)),
            Err(error) => env.progress(harmless(&error.to_string())),
        }
    }
}

/// Creates the keys to which the nodes back up, and admits the nodes once they run.
pub(super) fn admit_nodes(env: &mut Env, plan: &SavedPlan, setup: &Setup) -> Result<Turn, AdminError> {
    if !card_file(SAFE).exists() {
        create_recipient(env, SAFE, Path::new(""))?;
        let file = key_file(SAFE);
        return Ok(Turn::Prepared(format!("created {}, which opens and prunes backups", file.display())));
    }
    if !card_file(SPARE).exists() {
        return create_spare(env, setup.spare.as_deref()).map(Turn::Prepared);
    }
    let invites = match invites::collect(env, plan)? {
        Ok(invites) => invites,
        Err(missing) => {
            env.platform.sleep(Duration::from_millis(setup.wait.map_or(0, |wait| wait.0)).min(LOGIN_PAUSE));
            return Ok(Turn::Waits(missing));
        }
    };
    let admission = admit(env, &invites)?;
    setup.consent.finish(env, admission)?;
    let nodes = Vec::from_iter(plan.mesh.nodes.iter().map(|node| node.name.clone()));
    Ok(Turn::Signed(format!("signed the admission of {}", list_words(&nodes))))
}

/// Creates the key in a directory, with its card there and here. An interrupted command has left the key, and perhaps the card.
fn create_recipient(env: &Env, name: &str, folder: &Path) -> Result<(), AdminError> {
    let (key, card) = (folder.join(key_file(name)), folder.join(card_file(name)));
    match (key.exists(), card.exists()) {
        (true, true) => {}
        (true, false) => holder::write_card(name, &card, &read_secret(Some(&key))?)?,
        (false, _) => _ = crate::commands::holder::create(env, name, Some(&key))?,
    }
    if card_file(name).exists() {
        return Ok(());
    }
    read_card(&card)?;
    write_new(&card_file(name), &fs::read(&card).map_err(|source| AdminError::file(&card, "read", source))?)
}

/// Creates the spare key away from this computer, so that its loss does not take both keys. Returns what it did.
fn create_spare(env: &Env, folder: Option<&Path>) -> Result<String, AdminError> {
    let create = |folder: &Path| {
        if !folder.is_dir() {
            return Err(
                AdminError::usage(format!("{} is not a directory", folder.display())).hint("mount the medium first")
            );
        }
        create_recipient(env, SPARE, folder)?;
        Ok(format!(
            "the spare key for backups is {}; remove that medium, and lock it away",
            folder.join(key_file(SPARE)).display()
        ))
    };
    if let Some(folder) = folder {
        return create(folder);
    }
    if !is_asked(env) {
        return Err(AdminError::usage("backups need a spare key, which does not stay on this computer")
            .hint("name a directory on an offline medium with --spare DIR"));
    }
    env.progress("\nA spare key opens the backups if this computer is lost. It belongs on a medium that you keep offline, or on paper.");
    loop {
        let answer = confirm::answer(&format!("A directory for the spare key, or `{PAPER}`:"))?;
        let created = match answer.as_str() {
            PAPER => crate::commands::holder::create(env, SPARE, None)
                .map(|_| "the spare key for backups is on your paper; lock it away".to_owned()),
            _ => create(Path::new(&answer)),
        };
        match created {
            Ok(done) => return Ok(done),
            Err(error) => env.progress(harmless(&error.to_string())),
        }
    }
}

/// Writes the invitation for the other admins, once the nodes know of the mesh and while proposals can follow.
pub(super) fn invite_colleagues(env: &Env, plan: &SavedPlan, step: &SetUpStep) -> Result<Option<Turn>, AdminError> {
    let (admins, has_nodes) =
        (plan.admins(), step.milestone > Milestone::Mesh && *step != SetUpStep::open(Milestone::Nodes));
    if !has_nodes || step.milestone > Milestone::Machines || is_invitation_to(env.mesh()?) {
        return Ok(None);
    }
    invitation::write_for_setup(env, &plan.mesh.answers.name)?;
    if admins.len() == 1 {
        return Ok(Some(Turn::Prepared(format!("wrote {INVITATION}, with which a new context finds the mesh"))));
    }
    Ok(Some(Turn::Prepared(format!(
        "wrote {INVITATION}, which contains no secret. Send it to {}, to run:\n  keymesh join {INVITATION} --as NAME.key\n\
         Tell them the mesh's id separately, for example by telephone: {}",
        list_words(&admins[1..]),
        env.mesh()?
    ))))
}
