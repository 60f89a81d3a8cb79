//! `keymesh init`: creates the user's key, and a mesh with the user as its only operator.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::mesh::{self, NewMesh};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::signer;
use keymesh_admin::text::format::path_text;
use keymesh_wire::name::new_name;

use super::Steps;
use crate::commands::person;
use crate::input::confirm::Consent;
use crate::output::Output;

/// The file that new nodes need.
const GENESIS: &str = "mesh.genesis";

/// Arguments of `keymesh init`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  keymesh init ann --mesh demo

The command writes mesh.genesis for the nodes. You are the only operator, so a lost key ends all changes: add two more with
`keymesh invite NAME --role operator`. To begin with several, and to let them check each other, use `keymesh mesh found`.")]
pub struct Init {
    /// Your name
    #[arg(value_parser = new_name)]
    name: String,
    /// Name the mesh
    #[arg(long, value_name = "NAME", default_value = "keymesh", value_parser = new_name)]
    mesh: String,
    #[command(flatten)]
    key: OwnKey,
}

/// The key of a new user.
#[derive(Debug, Args)]
pub struct OwnKey {
    /// Protect your new key with a passphrase; to use an existing key instead, pass --as
    #[arg(long, conflicts_with = "sign-as")]
    passphrase: bool,
}

impl OwnKey {
    /// Returns the key file in `--as`, or else the file next to the context that has the user's name. Creates that one if it
    /// is missing.
    pub fn find_or_create(&self, env: &Env, name: &str, steps: &mut Steps) -> Result<PathBuf, AdminError> {
        let path = env.key_flag().cloned().unwrap_or(env.context_path()?.with_file_name(format!("{name}.key")));
        if env.key_flag().is_none() && !path.exists() {
            let folder = path.parent().unwrap_or(&path);
            std::fs::create_dir_all(folder).map_err(|source| AdminError::file(folder, "create", source))?;
            person::create(name.to_owned(), &path, self.passphrase)?;
            steps.say(format!("Your new key is in {}. Keep a copy offline: it cannot be recovered.", path.display()));
        }
        steps.record("principal", signer::whose(&path)?.1.to_string());
        steps.record("key", path_text(&path));
        Ok(path)
    }
}

/// Runs the command.
pub fn run(env: &mut Env, init: &Init) -> Result<Output, AdminError> {
    if let Some(mesh) = env.context.mesh {
        return Err(AdminError::usage(format!("{} is for {mesh} already", env.context_path()?.display()))
            .hint("for another mesh, name a new context with --context FILE"));
    }
    if std::path::Path::new(GENESIS).exists() {
        return Err(AdminError::usage(format!("{GENESIS} exists already")).hint("run this in another directory"));
    }
    let mut steps = Steps::default();
    let key = init.key.find_or_create(env, &init.name, &mut steps)?;
    let founder = format!("{}={}", init.name, signer::whose(&key)?.1);
    env.context.key = Some(key);
    let new = NewMesh {
        name: init.mesh.clone(),
        founders: vec![founder],
        endorsements: 1,
        out: GENESIS.into(),
        allow_same_name: false,
    };
    let founded = mesh::found(env, new).and_then(|procedure| Consent::GIVEN.follow(env, procedure));
    let founded = founded.map_err(|error| steps.before(error))?;
    steps.say(format!(
        "mesh {} is {}\n\
         WARNING: you are its only operator. If your key is lost, no further changes are possible; once its nodes run, add two \
         more: keymesh invite NAME --role operator\n\
         Next, copy {GENESIS} to the machines of at least three nodes, and run on each:\n  \
         keymesh node join {GENESIS} --name NAME --zone PROVIDER/ZONE --listen IP",
        init.mesh,
        env.mesh()?
    ));
    steps.record("mesh", founded.json);
    Ok(steps.output())
}
