//! `keymesh init`: creates the user's key, and a mesh with the user as an operator.

use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::mesh::{self, NewMesh};
use keymesh_admin::rules::lockout::{Admins, Role};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::saved::absolute;
use keymesh_admin::session::{names, signer};
use keymesh_admin::text::format::path_text;
use keymesh_wire::ids::MeshId;
use keymesh_wire::name::new_name;
use keymesh_wire::printable::shell_word;

use super::Steps;
use crate::commands::person;
use crate::input::confirm::{Consent, is_asked};
use crate::input::new_passphrase;
use crate::output::Output;

/// The file that new nodes need.
pub(crate) const GENESIS: &str = "mesh.genesis";

/// Arguments of `keymesh init`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh init ann --mesh demo
  keymesh init ann --mesh demo --founder bob=who_51f0… --founder cleo=who_8a12…

The command writes mesh.genesis for the nodes. For real use, name two other operators, who get their ids from `keymesh person
new`. Then one lost key does not end all changes, and one stolen key can admit no node.")]
pub(crate) struct Init {
    /// Your name
    #[arg(value_parser = new_name)]
    pub name: String,
    /// Name the mesh
    #[arg(long, value_name = "NAME", default_value = "keymesh", value_parser = new_name)]
    pub mesh: String,
    /// Add another operator, as NAME=ID or NAME=KEYFILE; repeatable
    #[arg(long = "founder", value_name = "NAME=ID")]
    pub founders: Vec<String>,
    /// Require this many operators to admit a node, which cannot be changed later [default: 2, or 1 if you are alone]
    #[arg(long, value_name = "M", requires = "founders")]
    pub endorsements: Option<u8>,
    #[command(flatten)]
    pub key: OwnKey,
}

/// The key of a new user.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct OwnKey {
    /// Protect your key with a passphrase, if it is new; to use an existing key instead, pass --as
    #[arg(long, conflicts_with = "sign-as")]
    passphrase: bool,
}

impl OwnKey {
    /// Returns the key file in `--as`, the one that the context has for this `mesh`, or else the file next to the context that
    /// has the user's name. Creates that one if it is missing, and offers a passphrase to a user who joins an existing mesh.
    pub(crate) fn find_or_create(
        self,
        env: &Env,
        mesh: Option<MeshId>,
        name: &str,
        steps: &mut Steps,
    ) -> Result<PathBuf, AdminError> {
        // The context of another mesh is kept in a copy, with its key.
        let saved = env.context.key.as_ref().filter(|_| env.context.mesh.is_none() || env.context.mesh == mesh);
        let named = usual_key(env, name)?;
        let path = env.key_flag().or(saved.filter(|key| key.exists())).cloned().unwrap_or(named);
        if env.key_flag().is_none() && path.exists() {
            steps.say(format!(
                "You keep your key in {}, unchanged. If it was stolen or is not yours, create another with `keymesh person \
                 new`, and pass it with --as.",
                path.display()
            ));
        } else if env.key_flag().is_none() {
            let folder = path.parent().unwrap_or(&path);
            std::fs::create_dir_all(folder).map_err(|source| AdminError::file(folder, "create", source))?;
            let question = "New passphrase for your key, or Enter to leave it unencrypted";
            let offers = mesh.is_some() && !self.passphrase && is_asked(env);
            let typed = if offers { new_passphrase::ask_for_optional(question)? } else { None };
            match &typed {
                Some(passphrase) => person::create_protected(name, &path, passphrase)?,
                None => _ = person::create(name.to_owned(), &path, self.passphrase)?,
            }
            steps.say(format!("Your new key is in {}. Keep a copy offline: it cannot be recovered.", path.display()));
            let (has_passphrase, file) = (self.passphrase || typed.is_some(), shell_word(&path_text(&path)));
            steps.say(match has_passphrase {
                true => format!("To type its passphrase only once: ssh-add {file}"),
                false => format!("It has no passphrase, so anyone with a copy can act as you. To set one: keymesh person protect {file}"),
            });
            steps.record("has_passphrase", has_passphrase);
        }
        let used = absolute(&path)?;
        if let Some(earlier) = saved.filter(|saved| **saved != used) {
            steps.note(format!(
                "NOTE: commands no longer sign with {0}; to return to its rights: keymesh context set --key-file {0}",
                earlier.display()
            ));
        }
        steps.record("principal", signer::whose(&path)?.1.to_string());
        steps.record("key", path_text(&path));
        Ok(path)
    }
}

/// Returns the file of a user's key, unless the user chooses another one.
pub(crate) fn usual_key(env: &Env, name: &str) -> Result<PathBuf, AdminError> {
    Ok(env.context_path()?.with_file_name(format!("{name}.key")))
}

/// Runs the command.
pub fn run(env: &mut Env, init: &Init) -> Result<Output, AdminError> {
    let mut steps = Steps::default();
    found(env, init, &mut steps)?;
    steps.say(format!(
        "Next, copy {GENESIS} to the machines of at least three nodes, and run on each:\n  \
         keymesh node join {GENESIS} --name NAME --zone PROVIDER/ZONE --listen IP"
    ));
    Ok(steps.output())
}

/// Creates the key and the mesh.
pub(crate) fn found(env: &mut Env, init: &Init, steps: &mut Steps) -> Result<(), AdminError> {
    if let Some(mesh) = env.context.mesh {
        return Err(AdminError::usage(format!("{} is for {mesh} already", env.context_path()?.display()))
            .hint("for another mesh, name a new context with --context FILE"));
    }
    mesh::ensure_no_genesis(Path::new(GENESIS), "for a new mesh, run this in another directory")?;
    let endorsements = init.endorsements.unwrap_or(if init.founders.is_empty() { 1 } else { 2 });
    // A mistake in these options should not leave a new key behind.
    let people = names::people(&init.founders)?.len() + 1;
    names::ensure_endorsements(endorsements, people)?;
    let key = init.key.find_or_create(env, None, &init.name, steps)?;
    let founder = format!("{}={}", init.name, signer::whose(&key)?.1);
    env.context.key = Some(key);
    let new = NewMesh {
        name: init.mesh.clone(),
        founders: [founder].into_iter().chain(init.founders.iter().cloned()).collect(),
        endorsements,
        out: GENESIS.into(),
        allow_same_name: false,
    };
    let founded = mesh::found(env, new).and_then(|procedure| Consent::GIVEN.follow(env, procedure));
    let founded = founded.map_err(|error| steps.before(error))?;
    steps.say(format!("mesh {} is {}", init.mesh, env.mesh()?));
    if people == 1 {
        steps.note(
            "WARNING: you are its only operator. If your key is lost, no further changes are possible; once its nodes run, add \
             two more: keymesh invite NAME --role operator",
        );
    } else {
        steps.say(format!("It has {people} operators, and an admission needs {endorsements} of them."));
        if let Some(warning) = Admins::new(people, Role::Operator).warning() {
            steps.note(warning);
        }
    }
    steps.record("mesh", founded.json);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::flags::Flags;

    #[test]
    fn the_key_in_the_context_is_kept_or_named() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name: &str| folder.path().join(name);
        let [mesh, other] = [1, 2].map(|byte| MeshId::from_bytes([byte; 32]));
        let find = |saved: &str, mesh_to_join| {
            let mut env = Flags { context: Some(file("context.toml")), json: true, ..Flags::default() }
                .open()
                .expect("a context");
            (env.context.mesh, env.context.key) = (Some(mesh), Some(file(saved)));
            let mut steps = Steps::default();
            let key = OwnKey { passphrase: false }.find_or_create(&env, Some(mesh_to_join), "bob", &mut steps);
            (key.expect("a key"), steps.output().text)
        };
        person::create("bob".into(), &file("operator.key"), false).expect("a key");
        assert_eq!(find("operator.key", mesh).0, file("operator.key"));
        assert!(!file("bob.key").exists());

        let (key, said) = find("unplugged.key", mesh);
        assert!(key == file("bob.key") && said.contains("unplugged.key"), "{said}");
        assert_eq!(find("operator.key", other).0, file("bob.key"));
    }
}
