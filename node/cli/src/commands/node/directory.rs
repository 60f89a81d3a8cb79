//! Creates the files of a new node, so that the command can be repeated after an interruption at any write.
//!
//! The configuration is written first, under the name [`UNFINISHED`], and renamed last. The key is written directly before
//! that. So without a key, a repetition starts again, and with one, only the renaming is left. No key is ever replaced.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use keymesh_admin::error::AdminError;
use keymesh_admin::mesh::{read_genesis, write_new};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::path_text;
use keymesh_admin::warning::WarningKind;
use keymesh_client::system::randomness;
use keymesh_server::config::{Addresses, Config};
use keymesh_server::keyfile::{self, KeyFileError, KeyKind};
use keymesh_server::node_key::{self, NewProtection, NodeKey};
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use serde_json::json;

use super::report::NewNode;
use super::{InitArgs, card, invite};
use crate::node_error::failed;
use crate::output::Output;

const CONFIG: &str = "node.toml";
const UNFINISHED: &str = "node.toml.unfinished";
const KEY: &str = "node.key";
const GENESIS: &str = "mesh.genesis";
const INVITE: &str = "invite.json";
const STORE: &str = "data/store.redb";
/// The names in the directory that no copied file may have.
pub(super) const OWN_FILES: [&str; 6] = [CONFIG, UNFINISHED, KEY, GENESIS, INVITE, "data"];

/// Runs `keymesh node init`.
pub(crate) fn init(env: &Env, init: &InitArgs, if_new: bool) -> Result<Output, AdminError> {
    let (dir, path) = (&init.dir, init.dir.join(CONFIG));
    let mut output = if finish_interrupted(dir)? {
        let config = Config::load(&path).map_err(failed)?;
        Output::summary(&report(dir, &config, node_key::inspect(&config.key_file).map_err(failed)?.0))
    } else if if_new && path.exists() {
        let config = path_text(&path);
        Output::new(format!("{config} exists; nothing was changed"), json!({"config": config}))
    } else {
        let genesis = init.genesis.as_ref();
        let genesis = genesis.ok_or_else(|| AdminError::usage("pass the mesh's genesis with --genesis FILE"))?;
        return create(env, init, &read_genesis(genesis)?).map(|node| Output::summary(&node));
    };
    // An error would keep a container from starting the node that it has.
    output.text.extend(difference(init).map(|what| format!("\nWARNING: {what}")));
    Ok(output)
}

/// Describes how the node in the directory differs from the wanted one.
fn difference(init: &InitArgs) -> Option<String> {
    let known = match Config::load(&init.dir.join(CONFIG)) {
        Ok(known) => known,
        Err(error) => return Some(error.to_string()),
    };
    let mesh = init.genesis.as_ref().and_then(|file| read_genesis(file).ok()).map(|genesis| MeshId::from(genesis.id()));
    let is_same = mesh.is_none_or(|mesh| mesh == known.mesh) && known.name == init.name && known.zone == init.zone;
    let Config { name, zone, mesh, .. } = known;
    (!is_same)
        .then(|| format!("this is node {name} in {zone} of {mesh}; for the one in the options, use another --dir"))
}

/// Completes a node whose set-up was interrupted after its key was written. Returns false if there is none.
pub(crate) fn finish_interrupted(dir: &Path) -> Result<bool, AdminError> {
    let _lock = lock(dir);
    let has = |name: &str| dir.join(name).exists();
    let is_interrupted = has(UNFINISHED) && has(INVITE) && has(KEY) && !has(CONFIG);
    if is_interrupted {
        finish(dir)?;
    }
    Ok(is_interrupted)
}

/// Sets up a node without data.
pub fn create(env: &Env, init: &InitArgs, genesis: &CheckedStatement) -> Result<NewNode, AdminError> {
    let has_key = || init.dir.join(KEY).exists();
    if init.dir.join(STORE).exists() && !has_key() {
        return Err(AdminError::usage(format!("{} has the data of a node, but not its key", init.dir.display()))
            .hint("put that key back, or name an empty directory"));
    }
    let recovery = init.secret.recovery_file().filter(|file| !file.exists());
    let node = set_up(init, genesis, || init.protection(env)).inspect_err(|_| {
        // A passphrase for a key that does not exist would only prevent the next attempt.
        let _ = recovery.filter(|_| !has_key()).map(fs::remove_file);
    })?;
    if let Some(warning) = Config::load(&init.dir.join(CONFIG)).ok().as_ref().and_then(private_name) {
        env.warn(WarningKind::PrivateAddress, warning);
    }
    init.backups.probe(env, &init.dir)?;
    Ok(node)
}

/// Returns a warning if an advertised name has a private address here, as the public name of an EC2 instance has in its network.
fn private_name(config: &Config) -> Option<String> {
    let (names, at) = (&config.advertised_names, config.advertise);
    [(&names.mesh, at.mesh.ip()), (&names.door, at.door.ip())].into_iter().find_map(|(name, address)| {
        let is_private = match address.to_canonical() {
            IpAddr::V4(address) => address.is_private() || matches!(address.octets(), [100, 64..128, ..]),
            IpAddr::V6(address) => address.is_unique_local(),
        };
        let name = name.as_ref().filter(|_| is_private && config.reachable)?;
        Some(format!(
            "{name} has the private address {address} on this machine, and the node publishes that address instead of the \
             name; if others cannot reach it, set the node up in an empty directory with its public address, before it is added"
        ))
    })
}

/// Creates the files of a new node. Gets the protection of its key after checking everything else.
pub fn set_up(
    init: &InitArgs,
    genesis: &CheckedStatement,
    protection: impl FnOnce() -> Result<Option<NewProtection>, AdminError>,
) -> Result<NewNode, AdminError> {
    let (dir, mut config) = (&init.dir, configuration(init, MeshId::from(genesis.id()))?);
    let copies = init.backups.configure(&mut config.backup, dir)?;
    if init.is_service() {
        init.backups.ensure_elsewhere(dir)?;
    }
    ensure_free(dir, genesis)?;
    let protection = protection()?;
    fs::create_dir_all(dir).map_err(|source| AdminError::file(dir, "create", source))?;
    let _lock = lock(dir);
    // Another command may have been faster.
    ensure_free(dir, genesis)?;
    copies.write()?;
    let has_genesis = dir.join(GENESIS).exists();
    let written = write(dir, &config, (!has_genesis).then_some(genesis), protection);
    if written.is_err() && !dir.join(KEY).exists() {
        discard(dir);
        if !has_genesis {
            let _ = fs::remove_file(dir.join(GENESIS));
        }
    }
    written.map(|node| report(dir, &config, node))
}

fn configuration(init: &InitArgs, mesh: MeshId) -> Result<Config, AdminError> {
    let listen = Addresses { mesh: init.mesh_listen, door: init.door_listen };
    let mut config = Config::new(&init.dir, mesh, init.name.clone(), init.zone.clone(), listen);
    config.advertise_at(init.mesh_advertise.as_deref(), init.door_advertise.as_deref()).map_err(failed)?;
    config.also.clone_from(&init.also_advertise);
    config.reachable = !init.unreachable;
    config.hints.clone_from(&init.hints);
    for (flag, address) in [("mesh", config.advertise.mesh), ("door", config.advertise.door)] {
        if config.reachable && (address.ip().is_unspecified() || address.port() == 0) {
            return Err(AdminError::usage(format!("others cannot reach {address}"))
                .hint(format!("pass a reachable address with --{flag}-advertise IP:PORT")));
        }
    }
    Ok(config)
}

/// Returns an error if the directory has a file of another node or mesh.
fn ensure_free(dir: &Path, genesis: &CheckedStatement) -> Result<(), AdminError> {
    let has = |name: &str| dir.join(name).exists();
    if has(KEY) {
        return Err(KeyFileError::Exists { path: dir.join(KEY) }.into());
    }
    let is_of_mesh = || read_genesis(&dir.join(GENESIS)).is_ok_and(|known| known.id() == genesis.id());
    let others =
        [(CONFIG, has(CONFIG)), (INVITE, has(INVITE) && !has(UNFINISHED)), (GENESIS, has(GENESIS) && !is_of_mesh())];
    match others.into_iter().find(|(_, is_there)| *is_there) {
        Some((name, _)) => Err(AdminError::usage(format!("{} exists already", dir.join(name).display()))
            .hint("move it away, or name another directory with --dir")),
        None => Ok(()),
    }
}

/// Writes the files, and returns the id of the node.
fn write(
    dir: &Path,
    config: &Config,
    genesis: Option<&CheckedStatement>,
    protection: Option<NewProtection>,
) -> Result<NodeId, AdminError> {
    discard(dir);
    config.write_new(&dir.join(UNFINISHED)).map_err(failed)?;
    genesis.map_or(Ok(()), |genesis| write_new(&dir.join(GENESIS), genesis.bytes()))?;
    let protected = protection.map(|protection| (NodeKey::generate(&mut randomness()), protection));
    let identity = match &protected {
        Some((key, _)) => key.identity.clone(),
        None => Arc::new(Identity::generate(&mut randomness())),
    };
    let card = card(config, &identity);
    write_new(&dir.join(INVITE), invite(config, &card, &identity).as_bytes())?;
    match &protected {
        Some((key, protection)) => node_key::create(&config.key_file, key, protection).map_err(failed)?,
        None => keyfile::create(&config.key_file, KeyKind::Node, &identity)?,
    }
    finish(dir).map(|()| card.node)
}

/// Removes what an attempt wrote for a key that it never stored. The invite goes first, because only the unfinished
/// configuration shows that it is such a rest. A file that remains causes an error when it is written again.
fn discard(dir: &Path) {
    for name in [INVITE, UNFINISHED] {
        let _ = fs::remove_file(dir.join(name));
    }
}

/// Gives the configuration its name.
fn finish(dir: &Path) -> Result<(), AdminError> {
    let path = dir.join(CONFIG);
    fs::rename(dir.join(UNFINISHED), &path).map_err(|source| AdminError::file(&path, "write", source))?;
    // Some file systems cannot sync directories. If the new name is lost, a repetition renames the file again.
    let _ = File::open(dir).and_then(|folder| folder.sync_all());
    Ok(())
}

/// Keeps other commands out of the directory until the result is dropped, if the file system has locks.
fn lock(dir: &Path) -> io::Result<File> {
    File::open(dir).and_then(|folder| folder.lock().map(|()| folder))
}

fn report(dir: &Path, config: &Config, node: NodeId) -> NewNode {
    let file = |name: &str| path_text(&dir.join(name));
    NewNode {
        node,
        name: config.name.clone(),
        mesh: config.mesh,
        config: file(CONFIG),
        invite: file(INVITE),
        genesis: file(GENESIS),
        key: file(KEY),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_admin::node::invite::read_invite;

    use super::*;
    use crate::commands::node::tests::n1;
    use crate::input::flags::Flags;

    /// Runs `node init --if-new` for the node `n1` below `parent`, with this name.
    fn run(parent: &Path, name: &str) -> Result<Output, AdminError> {
        let ((arguments, genesis), file) = (n1(parent), parent.join(GENESIS));
        fs::write(&file, genesis.bytes()).expect("written");
        let context = Some(parent.join("context.toml"));
        let env = Flags { context, json: true, ..Flags::default() }.open().expect("a context");
        init(&env, &InitArgs { genesis: Some(file), name: name.to_owned(), ..arguments }, true)
    }

    #[test]
    fn a_repetition_completes_the_node_after_an_interruption_at_any_write() {
        let order = [UNFINISHED, GENESIS, INVITE, KEY];
        for written in 0..=order.len() {
            let parent = tempfile::tempdir().expect("a folder");
            let file = |name: &str| parent.path().join("n1").join(name);
            let first = run(parent.path(), "n1").expect("set up").json;
            fs::rename(file(CONFIG), file(UNFINISHED)).expect("renamed");
            order.iter().skip(written).for_each(|name| fs::remove_file(file(name)).expect("removed"));
            if written == 1 {
                fs::write(file(UNFINISHED), "vers").expect("written");
            }

            let second = run(parent.path(), "n1").expect("repeated").json;
            assert_eq!(first["node"] == second["node"], written == order.len(), "a key is kept");
            let config = Config::load(&file(CONFIG)).expect("a configuration");
            let identity = keyfile::load(&config.key_file, KeyKind::Node).expect("a key");
            assert_eq!(read_invite(&file(INVITE), config.mesh).expect("an invite").card, card(&config, &identity));
            assert!(read_genesis(&file(GENESIS)).is_ok() && !file(UNFINISHED).exists());
        }
    }

    #[test]
    fn files_of_another_node_are_kept_and_nothing_is_added() {
        for name in [KEY, INVITE, GENESIS, STORE] {
            let parent = tempfile::tempdir().expect("a folder");
            let dir = parent.path().join("n1");
            let file = dir.join(name);
            fs::create_dir_all(file.parent().expect("a folder")).expect("created");
            fs::write(&file, "another").expect("written");
            assert!(run(parent.path(), "n1").is_err(), "{name}");
            assert_eq!(fs::read(&file).expect("a file"), b"another");
            assert_eq!(fs::read_dir(&dir).expect("a folder").count(), 1, "{name}");
        }
    }

    #[test]
    fn an_existing_node_is_reported_if_it_differs() {
        let parent = tempfile::tempdir().expect("a folder");
        run(parent.path(), "n1").expect("set up");
        let warns = |name: &str| run(parent.path(), name).expect("it exists").text.contains("WARNING");
        assert_eq!((warns("n1"), warns("n2")), (false, true));
    }

    #[test]
    fn a_name_with_a_private_address_gets_a_warning() {
        let parent = tempfile::tempdir().expect("a folder");
        let mut config = configuration(&n1(parent.path()).0, MeshId::from_bytes([1; 32])).expect("valid");
        for (address, is_private) in
            [("172.31.0.5", true), ("100.64.0.5", true), ("fd00::5", true), ("192.0.2.5", false)]
        {
            config.advertise.door.set_ip(address.parse().expect("an address"));
            for name in [None, Some("n1.example:7401")] {
                config.advertised_names.door = name.map(str::to_owned);
                assert_eq!(private_name(&config).is_some(), is_private && name.is_some(), "{address}");
            }
        }
    }
}
