//! The node's files: its key, its configuration, and its invite.
//!
//! The node's key is encrypted with a random text, which the TPM encrypts as a credential of the node's service. The
//! directory appears complete or not at all: `node.key` is placed last, and without it, the next start begins again.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use data_encoding::BASE64;
use keymesh_client::system::random_bytes;
use keymesh_wire::secret::SecretBytes;
use nix::unistd::User;
use serde_json::Value;
use toml::Table;

use crate::config::ApplianceConfig;
use crate::error::ApplianceError;
use crate::{programs, say};

/// The node's directory. Its service uses the same one.
pub const DIRECTORY: &str = "/var/lib/keymesh/node";
/// The random text, encrypted by the TPM.
const SEALED: &str = "/var/lib/keymesh/unlock.cred";
/// The name of the credential in the node's service.
const CREDENTIAL: &str = "node.unlock";
const USER: &str = "keymesh";
/// A copy of the invite for operators who can read the boot partition but not the console.
const PUBLISHED: &str = "/efi/invite.json";
/// The files of a new node, in the order in which they are placed.
const FILES: [&str; 4] = ["mesh.genesis", "invite.json", "node.toml", "node.key"];

/// The subdirectory for the section `[files]`.
const GIVEN: &str = "files";

/// The node's directory, and the user who owns it.
struct NodeFiles {
    directory: PathBuf,
    user: User,
}

/// Creates the node at the first start, and applies changes of the configuration.
pub fn set_up(config: &ApplianceConfig) -> Result<(), ApplianceError> {
    let files = NodeFiles::open()?;
    let mut secret = None;
    if !files.path("node.key").exists() {
        let created = create_secret()?;
        files.create_node(config, &created)?;
        secret = Some(created);
    }
    let current = files.read("node.toml")?;
    let text = config.node_toml(&field(&current, "mesh").ok_or_else(|| files.lacks("node.toml", "mesh"))?);
    if current == text && Path::new(PUBLISHED).exists() {
        return files.replace_given(config);
    }
    let secret = match secret {
        Some(secret) => secret,
        None => read_secret()?,
    };
    files.configure(&text, &secret)?;
    files.replace_given(config)?;
    publish(&files.read("invite.json")?)
}

impl NodeFiles {
    fn open() -> Result<Self, ApplianceError> {
        let user = User::from_name(USER).ok().flatten();
        let user = user.ok_or_else(|| ApplianceError::Lacking { path: "/etc/passwd".into(), field: USER })?;
        let files = Self { directory: DIRECTORY.into(), user };
        let parent = files.directory.parent().unwrap_or(&files.directory);
        fs::create_dir_all(parent).map_err(ApplianceError::file("create", parent))?;
        if !files.directory.exists() {
            let created = DirBuilder::new().mode(0o700).create(&files.directory);
            created.map_err(ApplianceError::file("create", &files.directory))?;
        }
        files.set_owner(&files.directory)?;
        Ok(files)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn read(&self, name: &str) -> Result<String, ApplianceError> {
        fs::read_to_string(self.path(name)).map_err(ApplianceError::file("read", self.path(name)))
    }

    /// Writes a file that belongs to the node's user.
    fn write(&self, name: &str, text: &str) -> Result<(), ApplianceError> {
        let path = self.path(name);
        fs::write(&path, text).map_err(ApplianceError::file("write", &path))?;
        self.set_owner(&path)
    }

    /// Replaces the files from an earlier configuration. Each start repeats this before the node runs.
    fn replace_given(&self, config: &ApplianceConfig) -> Result<(), ApplianceError> {
        let directory = self.path(GIVEN);
        if directory.exists() {
            fs::remove_dir_all(&directory).map_err(ApplianceError::file("remove", &directory))?;
        }
        DirBuilder::new().mode(0o700).create(&directory).map_err(ApplianceError::file("create", &directory))?;
        config.files.iter().try_for_each(|(name, text)| self.write(&format!("{GIVEN}/{name}"), text))?;
        self.set_owner(&directory)
    }

    fn set_owner(&self, path: &Path) -> Result<(), ApplianceError> {
        let (user, group) = (self.user.uid.as_raw(), self.user.gid.as_raw());
        chown(path, Some(user), Some(group)).map_err(ApplianceError::file("change the owner of", path))
    }

    fn lacks(&self, name: &str, field: &'static str) -> ApplianceError {
        ApplianceError::Lacking { path: self.path(name), field }
    }

    /// Runs `keymesh` as the node's user, with the secret on standard input.
    fn keymesh(&self, arguments: &[&str], secret: &SecretBytes) -> Result<(), ApplianceError> {
        let mut command = Command::new("keymesh");
        command.args(arguments).uid(self.user.uid.as_raw()).gid(self.user.gid.as_raw());
        command.current_dir(&self.directory).env("HOME", &self.directory);
        programs::run(&mut command, secret.expose_secret()).map(drop)
    }

    /// Creates the files of a new node in a separate directory, and then moves them into place.
    fn create_node(&self, config: &ApplianceConfig, secret: &SecretBytes) -> Result<(), ApplianceError> {
        let genesis = config.genesis.as_deref().ok_or_else(|| ApplianceError::Invalid {
            path: "keymesh.toml".into(),
            problem: "the field `genesis` is missing; write the output of `base64 -w0 mesh.genesis`".to_owned(),
        })?;
        let new = self.path("new");
        if new.exists() {
            fs::remove_dir_all(&new).map_err(ApplianceError::file("remove", &new))?;
        }
        self.write("genesis", genesis)?;
        // Name, zone and addresses are those of the configuration, which replaces this one.
        let init = "node init --dir new --genesis genesis --name new --zone new/new --mesh-listen 127.0.0.1:7400 \
                    --door-listen 127.0.0.1:7401 --protect-with credential --passphrase-fd 0 --credential";
        let arguments: Vec<&str> = init.split(' ').chain([CREDENTIAL]).collect();
        self.keymesh(&arguments, secret)?;
        for name in FILES {
            fs::rename(new.join(name), self.path(name)).map_err(ApplianceError::file("place", self.path(name)))?;
        }
        Ok(())
    }

    /// Replaces the node's configuration if the node accepts it, and writes the invite that belongs to it.
    fn configure(&self, text: &str, secret: &SecretBytes) -> Result<(), ApplianceError> {
        self.write("node.toml.new", text)?;
        let invite = ["node", "invite", "--config", "node.toml.new", "--out", "invite.json", "--passphrase-fd", "0"];
        self.keymesh(&invite, secret)?;
        let path = self.path("node.toml");
        fs::rename(self.path("node.toml.new"), &path).map_err(ApplianceError::file("place", path))
    }
}

/// Creates a random text, which the TPM encrypts. The encryption is valid while Secure Boot does not change (PCR 7).
fn create_secret() -> Result<SecretBytes, ApplianceError> {
    let secret = SecretBytes::from_string(BASE64.encode(&random_bytes::<32>()));
    let options = ["--with-key=tpm2", "--tpm2-device=auto", "--tpm2-pcrs=7"];
    let mut command = credentials();
    command.args(options).args(["encrypt", "-", SEALED]);
    programs::run(&mut command, secret.expose_secret())?;
    Ok(secret)
}

fn read_secret() -> Result<SecretBytes, ApplianceError> {
    programs::run(credentials().args(["decrypt", SEALED, "-"]), b"").map(SecretBytes::from_vec)
}

fn credentials() -> Command {
    let mut command = Command::new("systemd-creds");
    command.arg(format!("--name={CREDENTIAL}"));
    command
}

/// Shows the invite on the console and on the boot partition.
fn publish(invite: &str) -> Result<(), ApplianceError> {
    // One line is easier to copy, and no other message can interrupt it.
    let line = serde_json::from_str::<Value>(invite).map_or_else(|_| invite.to_owned(), |value| value.to_string());
    say("admit this node with `keymesh node admit invite.json`. The content of invite.json is the next line:");
    println!("{line}");
    fs::write(PUBLISHED, invite).map_err(ApplianceError::file("write", PUBLISHED))
}

/// Returns a text in a TOML document.
fn field(text: &str, name: &str) -> Option<String> {
    let table: Table = toml::from_str(text).ok()?;
    Some(table.get(name)?.as_str()?.to_owned())
}
