//! `keymesh person`: manages key files, shows what a person may do and did, and ends it. A person is a key, to which each
//! document gives a name.

mod history;
pub mod revoke;

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::person::rights::{self, PersonList};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::{right, signer};
use keymesh_admin::text::Render;
use keymesh_admin::text::format::{path_text, printable};
use keymesh_admin::text::view::{Detail, View};
use keymesh_admin::warning::Warning;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_server::keyfile::{self, KeyFileError, KeyKind};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::Identity;
use keymesh_wire::text::trim_copied;
use serde::Serialize;

use crate::input::flags::Flags;
use crate::input::new_passphrase;
use crate::output::Output;

/// Manage people's keys and rights.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a key file for a person and print the person's id
    #[command(after_help = "\
Examples:
  keymesh person new ann --out ann.key
  keymesh person new ann --out ann.key --passphrase

Existing keys work, too: `--as` accepts OpenSSH Ed25519 keys, and with a public key, an SSH agent signs.")]
    New {
        /// The person's name, a label that grants no rights
        name: String,
        /// Write the key to this new file, readable only by you
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Protect the key with a passphrase; writes an OpenSSH key, and its public key next to it
        #[arg(long)]
        passphrase: bool,
    },
    /// Show the rights of a person in the mesh and in all tenants, or the id in a key file
    #[command(after_help = "\
Examples:
  keymesh person show bob                    # all rights of all persons called bob
  keymesh person show who_51f0a2c4
  keymesh person show bob.key --rights
  keymesh person show bob.key                # only the id; works without a node")]
    Show {
        /// The person, by name or id, or a key file
        #[arg(value_name = "NAME|ID|KEYFILE")]
        file: PathBuf,
        /// Also show the rights of a key file's owner
        #[arg(long)]
        rights: bool,
    },
    /// Show everything that a person or key did, and the keys that the person could have known
    #[command(after_help = history::HELP)]
    History(history::History),
    /// End all rights of a person whose key was stolen or who leaves, and rotate the keys that the person could have known
    #[command(hide = true, after_help = revoke::HELP)]
    Revoke(revoke::Revoke),
    /// Protect a key file with a passphrase; the key does not change
    #[command(after_help = "\
Example:
  keymesh person protect ann.key

The file becomes an OpenSSH private key, with its public key next to it. Then
  ssh-add ann.key             an SSH agent signs, and you type the passphrase once
  ssh-keygen -p -f ann.key    another passphrase
Copies of the old file still work without a passphrase.")]
    Protect {
        /// The key file
        file: PathBuf,
    },
}

/// Runs the subcommand.
pub fn run(flags: Flags, command: Command, warnings: &mut Vec<Warning>) -> Result<Output, AdminError> {
    match command {
        Command::New { name, out, passphrase } => create(name, &out, passphrase),
        Command::Show { file, rights } => match signer::whose(&file) {
            Ok((kind, id)) => {
                let key = KeyFile { principal: id, kind: kind.to_string(), file: path_text(&file) };
                if !rights {
                    return Ok(Output::of(&key, Detail::Summary));
                }
                let env = super::open(flags)?;
                let rights = rights::of_key(&env, id).map_err(|error| right::explained(&env, error))?;
                Ok(Output::of(&KeyFileWithRights { key, rights }, Detail::Summary))
            }
            Err(error) => match fs::metadata(&file) {
                Err(source) if source.kind() == io::ErrorKind::NotFound => show_named(flags, &file, source),
                _ => Err(error),
            },
        },
        Command::History(history) => super::with_context(flags, warnings, |env| history::run(env, &history)),
        Command::Revoke(revoke) => super::with_context(flags, warnings, |env| revoke::run(env, &revoke)),
        Command::Protect { file } => protect(&file),
    }
}

/// Creates a key file, with a passphrase or without.
pub fn create(name: String, out: &Path, passphrase: bool) -> Result<Output, AdminError> {
    let identity = Identity::generate(&mut keymesh_client::system::randomness());
    if passphrase {
        // Otherwise, the error would be about the public key of the existing file.
        if out.exists() {
            return Err(KeyFileError::Exists { path: out.to_owned() }.into());
        }
        expect_no_other(out, identity.principal())?;
        write_protected(&identity, &name, out, &new_passphrase::ask()?)?;
    } else {
        keyfile::create(out, KeyKind::Person, &identity)?;
    }
    Ok(Output::of(&NewKey { name, principal: identity.principal(), file: path_text(out) }, Detail::Summary))
}

/// Creates a key file with a passphrase that the user has typed already.
pub(super) fn create_protected(name: &str, out: &Path, passphrase: &SecretBytes) -> Result<(), AdminError> {
    let identity = Identity::generate(&mut keymesh_client::system::randomness());
    expect_no_other(out, identity.principal())?;
    write_protected(&identity, name, out, passphrase)
}

fn write_protected(identity: &Identity, name: &str, out: &Path, passphrase: &SecretBytes) -> Result<(), AdminError> {
    let (private, public) = signer::protect(identity, &printable(name), passphrase)?;
    keyfile::create_with(out, private.expose_secret())?;
    write_public(out, &public)
}

/// Shows the rights of a person named `file`, because no file has this name.
fn show_named(flags: Flags, file: &Path, source: io::Error) -> Result<Output, AdminError> {
    let missing = || {
        let doing = "find a person with this name, or read the";
        AdminError::from(KeyFileError::Io { path: file.to_owned(), doing, source })
    };
    let Some(text) = file.to_str().map(trim_copied) else { return Err(missing()) };
    let find = |env: Env| rights::of_named(&env, text).map_err(|error| right::explained(&env, error));
    match super::open(flags).and_then(find) {
        Ok(Some(found)) => Ok(Output::of(&found, Detail::Summary)),
        Ok(None) => Err(missing()),
        // Text that looks like a path was meant as one.
        Err(_) if text.contains(['/', '.']) => Err(missing()),
        Err(error) => Err(error),
    }
}

fn protect(file: &Path) -> Result<Output, AdminError> {
    let identity = signer::plain(file)?;
    let id = identity.principal();
    expect_no_other(file, id)?;
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    let (private, public) = signer::protect(&identity, &name, &new_passphrase::ask()?)?;
    write_public(file, &public)?;
    let failed = |source| AdminError::file(file, "write", source);
    // Replace the target of a symbolic link.
    let (draft, mut new) = file.canonicalize().and_then(|file| AtomicFile::create(&file)).map_err(failed)?;
    new.write_all(private.expose_secret()).and_then(|()| draft.replace()).map_err(failed)?;
    let report = ProtectedKey { principal: id, file: path_text(file), public: path_text(&public_path(file)) };
    Ok(Output::of(&report, Detail::Summary))
}

/// The result of `keymesh person new`.
#[derive(Debug, Serialize)]
struct NewKey {
    name: String,
    principal: PrincipalId,
    file: String,
}

/// The result of `keymesh person show FILE`.
#[derive(Debug, Serialize)]
struct KeyFile {
    principal: PrincipalId,
    kind: String,
    file: String,
}

/// The result of `keymesh person show FILE --rights`.
#[derive(Debug, Serialize)]
struct KeyFileWithRights {
    #[serde(flatten)]
    key: KeyFile,
    #[serde(flatten)]
    rights: PersonList,
}

/// The result of `keymesh person protect`.
#[derive(Debug, Serialize)]
struct ProtectedKey {
    principal: PrincipalId,
    file: String,
    /// The file with the public key.
    public: String,
}

impl Render for NewKey {
    fn text(&self, _: &View) -> String {
        let Self { name, principal, file } = self;
        format!("{name}={principal}\nThe key is in {file}. Keep a copy offline: it cannot be recovered.")
    }
}

impl Render for KeyFile {
    fn text(&self, _: &View) -> String {
        self.principal.to_string()
    }
}

impl Render for KeyFileWithRights {
    fn text(&self, view: &View) -> String {
        self.rights.text(view)
    }
}

impl Render for ProtectedKey {
    fn text(&self, _: &View) -> String {
        let Self { file, public, .. } = self;
        format!(
            "{file} now needs its passphrase; its public key is in {public}.\nCopies of the old file still work \
             without one."
        )
    }
}

/// Returns the path at which `ssh-add` and `ssh-keygen` expect the public key.
fn public_path(private: &Path) -> PathBuf {
    let mut name = private.as_os_str().to_owned();
    name.push(".pub");
    name.into()
}

/// Returns an error if the path for the public key contains anything else.
fn expect_no_other(private: &Path, id: PrincipalId) -> Result<(), AdminError> {
    let path = public_path(private);
    if path.exists() && signer::whose(&path).ok() != Some((KeyKind::Person, id)) {
        let path = path.display();
        return Err(AdminError::usage(format!("{path} exists already and does not belong to this key"))
            .hint("move it away first"));
    }
    Ok(())
}

fn write_public(private: &Path, line: &str) -> Result<(), AdminError> {
    let path = public_path(private);
    if path.exists() { Ok(()) } else { Ok(keyfile::create_with(&path, line.as_bytes())?) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn key_files() {
        let (principal, file) = (PrincipalId::from_bytes([10; 32]), || "ann.key".to_owned());
        assert_matches("person-new", &NewKey { name: "ann".into(), principal, file: file() });
        assert_matches("person-protect", &ProtectedKey { principal, file: file(), public: "ann.key.pub".into() });
        let key = || KeyFile { principal, kind: KeyKind::Person.to_string(), file: file() };
        assert_matches("person-show-file", &key());
        let people = BTreeMap::from([(principal, Vec::new())]);
        let rights = PersonList::new(people, Vec::new(), Vec::new(), BTreeSet::new());
        assert_matches("person-show-file-rights", &KeyFileWithRights { key: key(), rights });
    }

    #[test]
    fn a_repeated_creation_names_the_existing_key() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("bob.key");
        create("bob".into(), &file, false).expect("a key");
        std::fs::write(public_path(&file), "its public key").expect("written");
        let [plain, protected] =
            [false, true].map(|passphrase| create("bob".into(), &file, passphrase).err().map(|error| error.message));
        assert!(plain.is_some() && plain == protected, "{protected:?}");
    }
}
