//! A mesh that a release left on disk: an archive with three stopped nodes, the files of their users, and one agent.
//!
//! The nodes listen on the loopback ports in their configurations. So the thread that starts a mesh enters a new
//! network namespace until the mesh ends. Without that right, only one stored mesh runs at a time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use tempfile::TempDir;

use crate::binaries::Binaries;
use crate::error::TestnetError;
use crate::netns::{Entered, Namespace};
use crate::process::Process;
use crate::testnet::{RESPONSE_TIME, TIMEOUT};
use crate::tool::Tool;
use crate::{packages, wait};

#[derive(Debug)]
pub struct StoredMesh {
    /// The directory with its files.
    pub folder: PathBuf,
    /// `keymesh` in the mesh's context, as the admin ann.
    pub people: Tool,
    /// `keymesh-agent` with the enrolled agent's configuration.
    pub agent: Tool,
    nodes: Vec<Process>,
    _metadata: Process,
    _temporary: TempDir,
    _ports: Ports,
}

/// The exclusive use of the ports of stored meshes.
#[derive(Debug)]
enum Ports {
    Isolated { _namespace: Entered },
    Shared { _lock: MutexGuard<'static, ()> },
}

impl Ports {
    fn reserve() -> Result<Self, TestnetError> {
        static SHARED: Mutex<()> = Mutex::new(());
        match Namespace::new() {
            Err(TestnetError::Unprivileged { .. }) => {
                Ok(Self::Shared { _lock: SHARED.lock().unwrap_or_else(PoisonError::into_inner) })
            }
            namespace => {
                packages::ensure("ip", "iproute2")?;
                let entered = namespace?.enter_temporarily()?;
                let answer = Tool::new(Path::new("ip"), Path::new("/dev/null")).run(["link", "set", "lo", "up"])?;
                if answer.succeeded() { Ok(Self::Isolated { _namespace: entered }) } else { Err(answer.failed()) }
            }
        }
    }
}

impl StoredMesh {
    /// Unpacks `archive` and starts its nodes and its metadata service with `binaries`.
    ///
    /// # Errors
    /// [`TestnetError`] if the archive cannot be unpacked or a program cannot be started.
    pub fn start(binaries: &Binaries, archive: &Path) -> Result<Self, TestnetError> {
        Self::start_with(binaries, archive, &[])
    }

    /// Like [`StoredMesh::start`], with other settings: each pair has a line of `node.toml` and its replacement.
    ///
    /// # Errors
    /// As [`StoredMesh::start`].
    pub fn start_with(binaries: &Binaries, archive: &Path, settings: &[(&str, &str)]) -> Result<Self, TestnetError> {
        packages::ensure("cryptsetup", "cryptsetup-bin")?;
        packages::ensure("xz", "xz-utils")?;
        let ports = Ports::reserve()?;
        let temporary = tempfile::tempdir().map_err(TestnetError::io("make", "a temporary directory"))?;
        let folder = temporary.path().to_owned();
        let log = folder.join("commands.log");
        let unpack = ["-xf".as_ref(), archive.as_os_str(), "-C".as_ref(), folder.as_os_str()];
        let unpacked = Tool::new(Path::new("tar"), &log).run(unpack)?;
        if !unpacked.succeeded() {
            return Err(unpacked.failed());
        }
        let (metadata, mut nodes) = (metadata(binaries, &folder)?, Vec::new());
        for name in ["n1", "n2", "n3"] {
            let config = folder.join(name).join("node.toml");
            let text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
            // The shares are due for a scheduled refresh, whose statements would change the digests.
            let text = text.replace("refresh_after_ms = 2592000000", "refresh_after_ms = 0");
            let text = settings.iter().fold(text, |text, (before, now)| text.replace(before, now));
            fs::write(&config, text).map_err(TestnetError::io("write", &config))?;
            let passphrase = folder.join(format!("{name}.passphrase"));
            let unlock = if passphrase.exists() { r#"--passphrase-fd 3 3< "$2""# } else { "" };
            let mut command = Command::new("sh");
            command.args(["-c", &format!(r#"exec "$0" run --config "$1" {unlock}"#)]);
            command.args([&binaries.keymesh, &config, &passphrase]);
            nodes.push(Process::spawn(name, command, &folder.join(format!("{name}.log")))?);
        }
        let (context, config) = (folder.join("context.toml"), folder.join("agent.toml"));
        let (ann, identity) = (folder.join("ann.key"), folder.join("agent.key"));
        let people = ["--context".as_ref(), context.as_os_str(), "--as".as_ref(), ann.as_os_str()];
        let agent = ["--config".as_ref(), config.as_os_str(), "--identity".as_ref(), identity.as_os_str()];
        Ok(Self {
            people: Tool::new(&binaries.keymesh, &log).with(["--json", RESPONSE_TIME]).with(people),
            agent: Tool::new(&binaries.agent, &log).with(["--wait=60"]).with(agent),
            folder,
            nodes,
            _metadata: metadata,
            _temporary: temporary,
            _ports: ports,
        })
    }

    /// Kills a node, counted from 0.
    pub fn lose_node(&mut self, node: usize) {
        self.nodes[node].kill();
    }

    /// Kills all nodes.
    pub fn lose_nodes(&mut self) {
        self.nodes.iter_mut().for_each(Process::kill);
    }

    /// Waits until each node answers and is connected to the two others.
    ///
    /// # Errors
    /// [`TestnetError`] with the last answer if this takes longer than [`TIMEOUT`].
    pub fn wait_connected(&self) -> Result<(), TestnetError> {
        wait::until("connections between all nodes", TIMEOUT, || {
            let answer = self.people.run(["status"])?;
            let nodes = answer.printed().value["nodes"].as_array().cloned().unwrap_or_default();
            let reaches_all = |node: &Value| {
                let peers = node["peers"].as_array().map_or(&[][..], Vec::as_slice);
                peers.iter().filter(|peer| peer["reachable"] == true).count() == 2
            };
            let are_connected = nodes.len() == 3 && nodes.iter().all(reaches_all);
            Ok(if are_connected { Ok(()) } else { Err(answer.failed().to_string()) })
        })
    }
}

/// Starts the metadata service of the agent's machine, at the address in the agent's configuration.
fn metadata(binaries: &Binaries, folder: &Path) -> Result<Process, TestnetError> {
    let config = folder.join("agent.toml");
    let text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
    let address = text.lines().find_map(|line| line.strip_prefix("metadata = \"")?.split('"').next());
    let mut command = Command::new(&binaries.metadata);
    command.arg("--key-file").arg(folder.join("signer/metadata-signer.pem"));
    command.args(["--listen", address.unwrap_or_default(), "--account", "123456789012", "--region", "eu-west-1"]);
    command.args(["--zone", "eu-west-1a", "--instance", "i-0abc0abc0abc0abc0", "--image", "ami-0123456789abcdef0"]);
    Process::spawn("metadata", command, &folder.join("metadata.log"))
}
