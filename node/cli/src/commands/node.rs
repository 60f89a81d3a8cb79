//! `keymesh node`: sets up a node's directory, and admits and removes nodes.

mod add;
mod backups;
pub(crate) mod can_restart;
pub mod directory;
pub(crate) mod hardware;
mod key_access;
pub(crate) mod protect;
mod replace;
mod report;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use data_encoding::BASE64URL_NOPAD;
use keymesh_admin::error::AdminError;
use keymesh_admin::generated;
use keymesh_admin::node::admit::admit;
use keymesh_admin::node::invite::InviteFile;
use keymesh_admin::node::reconnect::reconnect;
use keymesh_admin::node::remove::remove;
use keymesh_admin::report::new_node::SERVICE_DIRECTORY;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::lookup::named_nodes;
use keymesh_admin::text::format::path_text;
use keymesh_admin::text::view::Detail;
use keymesh_server::config::{Addresses, AdvertisedHost, Config, Zone, is_hint};
use keymesh_server::node_key::{NewProtection, Protection, SecretSource};
use keymesh_wire::body::{NO_ADDRESS, NodeCard};
use keymesh_wire::envelope::Verified;
use keymesh_wire::invite::{Invite, invite_secret};
use keymesh_wire::name::new_name;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;

use self::protect::{Method, PassphraseArgs, SecretArgs};
use crate::commands::node::report::NodeInvite;
use crate::input::confirm::{Consent, is_asked};
use crate::input::new_passphrase;
use crate::node_error::{ensure_linux, failed};
use crate::output::Output;

/// Manage nodes.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set up and start a node on this machine
    Join(add::Join),
    /// Add nodes to the mesh and to your tenant
    Add(add::Add),
    /// Replace nodes, or leave a provider: move their tenants and shares to other nodes, and remove them
    Replace(replace::Replace),
    /// Set up a node's directory: configuration, key, genesis, and the invite for the operators who admit it
    #[command(after_help = "\
Example:
  keymesh node init --dir /var/lib/keymesh/node --genesis mesh.genesis --name n1 --zone aws/eu-west-1a \\
      --mesh-listen 10.0.0.5:7400 --door-listen 10.0.0.5:7401

Then start it (keymesh run --config /var/lib/keymesh/node/node.toml) and give invite.json to an operator.

Example behind a firewall that blocks inbound connections, with the door of a node elsewhere:
  keymesh node init --dir c1 --genesis mesh.genesis --name c1 --zone bank/dc-1 --mesh-listen 10.0.0.21:7400 \\
      --door-listen 10.0.0.21:7401 --unreachable --hint 192.0.2.11:7401")]
    Init {
        #[command(flatten)]
        node: InitArgs,
        /// Do nothing if the directory contains a complete node, so that a container can run this at every start
        #[arg(long)]
        if_new: bool,
    },
    /// Propose to admit nodes by their invites, and inform the nodes
    #[command(after_help = "\
Example:
  keymesh node admit n1/invite.json n2/invite.json --as ann.key

Start the invited nodes first: a new node learns the members of the mesh from this command. If a node followed a false
history of the mesh, admit it again with its invite.")]
    Admit {
        /// Invite files, as written by `keymesh node init`
        #[arg(required = true, value_name = "INVITE")]
        invites: Vec<PathBuf>,
    },
    /// Tell nodes the new addresses of the others, after all of them changed
    #[command(after_help = "\
Example, with the current doors of some nodes:
  keymesh --node 10.0.1.5:7401 --node 10.0.2.5:7401 node reconnect

This is needed only if no node can reach any other; otherwise, they find each other automatically. To avoid it, name
other nodes as `hints` in node.toml.")]
    Reconnect,
    /// Write a new invite from a node's configuration, to change its addresses, name or zone
    #[command(after_help = "\
Example, on the node's machine and then as an operator:
  keymesh node invite --config n1/node.toml --out n1/invite.json
  keymesh node admit n1/invite.json --as ann.key

In a container, `--out -` prints it.")]
    Invite {
        /// Read this node configuration; its key file must be readable
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Write the invite to this file, or to standard output if it is `-`; a different existing file is kept as FILE.old
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        #[command(flatten)]
        passphrase: PassphraseArgs,
    },
    /// Encrypt a node's key file with the TPM, a passphrase or an HSM, or show its protection
    Protect(protect::Protect),
    /// Write the passphrase of a key that is sealed to the TPM to a new file, for the service
    #[command(
        hide = true,
        after_help = "Example:\n  keymesh node unseal --config n1/node.toml --out /run/keymesh-node/unsealed"
    )]
    Unseal {
        /// Read this node configuration
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Create this file, for the owner of its directory
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Write the public key in the HSM next to a node, for a root that needs it, and generate it if necessary (preview)
    Hardware(hardware::Hardware),
    /// Wait until a restart of this node interrupts nothing, because no other node is missing
    CanRestart(can_restart::CanRestart),
    /// Propose to remove nodes
    #[command(after_help = "\
Example:
  keymesh node remove n3 --as ann.key

A node votes on changes of the mesh until more than half of the operators have run this command. Keep it running until
`keymesh status` shows that it may be erased.")]
    Remove {
        /// Nodes, by name or id
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// A node to set up.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Create the node's files in this directory
    #[arg(long)]
    pub dir: PathBuf,
    /// Read the mesh's genesis from this file, as written by `keymesh mesh found`
    #[arg(long, value_name = "FILE")]
    pub genesis: Option<PathBuf>,
    /// Name the node
    #[arg(long, value_parser = new_name)]
    name: String,
    /// Set its location, as provider/zone
    #[arg(long)]
    zone: Zone,
    /// Listen at this address for other nodes
    #[arg(long, value_name = "IP:PORT")]
    mesh_listen: SocketAddr,
    /// Listen at this address for agents and users
    #[arg(long, value_name = "IP:PORT")]
    door_listen: SocketAddr,
    /// Advertise this address to other nodes instead of --mesh-listen
    #[arg(long, value_name = "HOST:PORT", value_parser = hint)]
    mesh_advertise: Option<String>,
    /// Advertise this address to agents and users instead of --door-listen
    #[arg(long, value_name = "HOST:PORT", value_parser = hint)]
    door_advertise: Option<String>,
    /// Also advertise the listening ports at this address or name, such as the node's private address
    #[arg(long, value_name = "HOST", conflicts_with = "unreachable")]
    also_advertise: Option<AdvertisedHost>,
    /// Let the node connect to others only, because a firewall stops connections to it; needs the door of another node as
    /// --hint
    #[arg(long, requires = "hints", conflicts_with_all = ["mesh_advertise", "door_advertise"])]
    unreachable: bool,
    /// Look for another node at this address or name if all addresses change; repeatable
    #[arg(long = "hint", value_name = "HOST:PORT", value_parser = hint)]
    hints: Vec<String>,
    #[command(flatten)]
    pub backups: backups::BackupArgs,
    /// Encrypt the node's key with this [default in /var/lib/keymesh/node: tpm]
    #[arg(long, value_name = "METHOD")]
    protect_with: Option<Method>,
    /// Leave the key in /var/lib/keymesh/node unencrypted, so that a copy of the disk can act as this node
    #[arg(long, conflicts_with = "protect_with")]
    plain_key: bool,
    #[command(flatten)]
    secret: SecretArgs,
}

impl InitArgs {
    /// Returns the arguments of a node that others reach where it listens.
    fn plain(dir: PathBuf, name: String, zone: Zone, listen: Addresses) -> Self {
        Self {
            dir,
            genesis: None,
            name,
            zone,
            mesh_listen: listen.mesh,
            door_listen: listen.door,
            mesh_advertise: None,
            door_advertise: None,
            also_advertise: None,
            unreachable: false,
            hints: Vec::new(),
            backups: backups::BackupArgs::default(),
            protect_with: None,
            plain_key: false,
            secret: SecretArgs::default(),
        }
    }

    /// Returns true if the package's service will run the node.
    fn is_service(&self) -> bool {
        std::path::absolute(&self.dir).is_ok_and(|dir| dir == Path::new(SERVICE_DIRECTORY))
    }

    /// Returns the protection of the key. The service needs one, and a user who runs another node is offered one.
    pub(crate) fn protection(&self, env: &Env) -> Result<Option<NewProtection>, AdminError> {
        match self.protect_with {
            Some(method) => self.secret.read(env, method, &self.name).map(Some),
            None if self.is_service() && !self.plain_key && self.secret.suits_tpm() => {
                let plain = "to accept that a copy of the disk can act as this node, add --plain-key";
                self.secret.read(env, Method::Tpm, &self.name).map(Some).map_err(|error| error.hint(plain))
            }
            None if self.secret != SecretArgs::default() => {
                Err(AdminError::usage("add --protect-with to encrypt the node's key"))
            }
            None if is_asked(env) && !self.plain_key => {
                env.progress(
                    "Anyone with a copy of the node's key can act as the node and read its shares of root keys. With a \
                     passphrase, the node asks for it at every start.",
                );
                let question = "New passphrase for the key, or Enter to leave it unencrypted";
                let passphrase = new_passphrase::ask_for_optional(question)?;
                let protection = Protection::passphrase(SecretSource::Descriptor);
                Ok(passphrase.map(|passphrase| NewProtection::new(protection, passphrase)))
            }
            None => Ok(None),
        }
    }
}

fn hint(text: &str) -> Result<String, String> {
    let words = "write an address or a name with a port, such as 10.0.0.6:7400 or keymesh-0.example:7400";
    if is_hint(text) { Ok(text.to_owned()) } else { Err(words.to_owned()) }
}

/// Runs the subcommand.
pub fn run(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    if matches!(command, Command::Init { .. } | Command::Join(_)) {
        ensure_linux()?;
    }
    match command {
        Command::Init { node, if_new } => directory::init(env, &node, if_new),
        Command::Join(join) => add::join(env, join),
        Command::Add(add) => add::add(env, &add),
        Command::Replace(replace) => replace::run(env, replace),
        Command::Admit { invites } => {
            let procedure = admit(env, &invites)?;
            Consent::GIVEN.follow(env, procedure)
        }
        Command::Reconnect => Ok(Output::summary(&reconnect(env)?)),
        Command::Invite { config, out, passphrase } => rewrite_invite(&config, &out, &passphrase),
        Command::Protect(protect) => protect::run(env, &protect),
        Command::Unseal { config, out } => key_access::hand_over(&config, &out),
        Command::Hardware(command) => hardware::run(&command),
        Command::CanRestart(command) => can_restart::run(&command),
        Command::Remove { nodes, consent } => {
            consent.apply(env, remove(env, named_nodes(env.mesh_document()?, &nodes)?)?)
        }
    }
}

/// Writes the invite of a node that is already set up.
fn rewrite_invite(config: &Path, out: &Path, passphrase: &PassphraseArgs) -> Result<Output, AdminError> {
    let mut config = Config::load(config).map_err(failed)?;
    config.advertise = config.advertised_names.look_up(config.advertise, config.listen).map_err(failed)?;
    let identity = key_access::open(&config.key_file, passphrase.read()?)?.identity;
    let card = card(&config, &identity);
    let text = invite(&config, &card, &identity);
    if out == Path::new("-") {
        let json = serde_json::from_str(&text).unwrap_or_default();
        return Ok(Output::new(text, json));
    }
    let kept = generated::write(out, &text).map_err(|source| AdminError::file(out, "write", source))?;
    let report = NodeInvite { invite: path_text(out), node: card.node, card, previous: kept.as_deref().map(path_text) };
    Ok(Output::of(&report, Detail::Summary))
}

/// Formats an invite file.
fn invite(config: &Config, card: &NodeCard, identity: &Identity) -> String {
    let mesh = config.mesh;
    let signed = Verified::sign(Invite { suite: Suite::V1, mesh, card: card.clone() }, identity);
    let secret = BASE64URL_NOPAD.encode(invite_secret(identity).expose_secret());
    let signed = BASE64URL_NOPAD.encode(signed.bytes());
    let door = (!config.reachable).then_some(config.listen.door);
    let file = InviteFile { mesh, card: card.clone(), signed, secret: Some(secret), door };
    format!("{}\n", serde_json::to_string_pretty(&file).unwrap_or_default())
}

/// Creates the card with which a node wants to be admitted.
fn card(config: &Config, identity: &Identity) -> NodeCard {
    let address = |address: SocketAddr| if config.reachable { address.to_string() } else { NO_ADDRESS.to_owned() };
    NodeCard {
        node: identity.principal(),
        sealing: *identity.sealing().public().as_bytes(),
        name: config.name.clone(),
        zone: config.zone.to_string(),
        provider: config.provider.clone(),
        mesh: vec![address(config.advertise.mesh)],
        door: vec![address(config.advertise.door)],
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use keymesh_admin::node::invite::read_invite;
    use keymesh_server::keyfile::{self, KeyKind};
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::ids::MeshId;
    use keymesh_wire::statement::CheckedStatement;

    use super::*;
    use crate::testing::document::TestDocument;

    /// Returns the arguments for the node `n1` in a new directory below `parent`, and the genesis of its mesh.
    pub(super) fn n1(parent: &Path) -> (InitArgs, CheckedStatement) {
        let listen = Addresses { mesh: ([127, 0, 0, 1], 7400).into(), door: ([127, 0, 0, 1], 7401).into() };
        let init = InitArgs::plain(parent.join("n1"), "n1".into(), "aws/eu-west-1a".parse().expect("a zone"), listen);
        let mesh = TestDocument::mesh().document;
        (init, mesh.graph().entries().first().expect("a genesis").statement.clone())
    }

    fn init(parent: &Path) -> (PathBuf, MeshId) {
        let (init, genesis) = n1(parent);
        directory::set_up(&init, &genesis, || Ok(None)).expect("set up");
        (init.dir, MeshId::from(genesis.id()))
    }

    #[test]
    fn the_error_for_a_missing_invite_says_how_to_write_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let error = read_invite(&folder.path().join("none.json"), MeshId::from_bytes([9; 32])).expect_err("missing");
        assert!(error.to_string().contains("keymesh node invite --config"), "{error}");
        assert_eq!(error.kind.status(), 5);
    }

    #[test]
    fn a_new_directory_loads_and_its_invite_is_valid() {
        let folder = tempfile::tempdir().expect("a folder");
        let (node, mesh) = init(folder.path());
        let config = Config::load(&node.join("node.toml")).expect("loads");
        let identity = keyfile::load(&config.key_file, KeyKind::Node).expect("a key");
        assert_eq!(config.mesh, mesh);
        let invited = read_invite(&node.join("invite.json"), mesh).expect("holds");
        assert_eq!(invited.card, super::card(&config, &identity));
        assert!(invited.secret.expect("a secret").ct_eq(&invite_secret(&identity)));
        let error = read_invite(&node.join("invite.json"), MeshId::from_bytes([9; 32])).expect_err("other mesh");
        assert!(error.to_string().contains(&mesh.to_string()), "{error}");
    }

    #[test]
    fn an_unreachable_node_has_a_door_only_in_its_invite() {
        let folder = tempfile::tempdir().expect("a folder");
        let (node, mesh) = init(folder.path());
        let mut config = Config::load(&node.join("node.toml")).expect("loads");
        config.reachable = false;
        let identity = keyfile::load(&config.key_file, KeyKind::Node).expect("a key");
        let path = folder.path().join("invite.json");
        fs::write(&path, invite(&config, &super::card(&config, &identity), &identity)).expect("written");
        let invited = read_invite(&path, mesh).expect("holds");
        assert!(!invited.card.is_reachable());
        let doors: Vec<SocketAddr> = invited.doors.iter().map(|door| door.address).collect();
        assert_eq!(doors, [config.listen.door]);
    }

    #[test]
    fn an_altered_invite_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let (node, mesh) = init(folder.path());
        let path = node.join("invite.json");
        let text = fs::read_to_string(&path).expect("text").replace("127.0.0.1:7401", "127.0.0.1:9999");
        fs::write(&path, text).expect("written");
        assert_snapshot!("altered-invite", read_invite(&path, mesh).expect_err("refused"));
    }

    #[test]
    fn an_invite_without_a_secret_is_valid_and_a_damaged_secret_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let (node, mesh) = init(folder.path());
        let path = node.join("invite.json");
        let mut file: serde_json::Value = serde_json::from_slice(&fs::read(&path).expect("read")).expect("JSON");
        for damaged in ["", "AAAA", "no base64!"] {
            file["secret"] = damaged.into();
            fs::write(&path, file.to_string()).expect("written");
            let error = read_invite(&path, mesh).expect_err("refused").to_string();
            assert!(error.contains("`secret`"), "{error}");
        }
        file.as_object_mut().expect("fields").remove("secret");
        fs::write(&path, file.to_string()).expect("written");
        assert!(read_invite(&path, mesh).expect("as earlier versions write it").secret.is_none());
    }
}
