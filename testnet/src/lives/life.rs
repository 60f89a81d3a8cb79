//! One life: its processes and files, its model, and what it has done so far.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::net::TcpSocket;

use super::fault::{Check, Fault};
use super::gateway::Gateway;
use super::model::{FIRST_MACHINE, Model, Root, Version};
use super::script::{Action, Dice};
use super::{Role, Settings};
use crate::error::TestnetError;
use crate::testnet::{RESPONSE_TIME, Testnet};
use crate::tool::{Json, Tool};
use crate::topology::Place;

/// The pause before a command or a check is repeated.
pub const PAUSE: Duration = Duration::from_millis(700);

/// The file with the passphrase of those holders' keys that have one.
pub(crate) const HOLDERS_PASSPHRASE: &str = "holders.passphrase";

#[derive(Debug)]
pub(crate) struct Life {
    // Before `net`, so that it ends before the directory is removed.
    pub gateway: Option<Gateway>,
    pub net: Testnet,
    pub model: Model,
    /// The choices of the current step.
    pub dice: Dice,
    pub patience: Duration,
    /// The time after which the next repeatable command is killed.
    pub interruption: Option<Duration>,
    /// The steps so far, each with its commands.
    pub story: Vec<String>,
    /// The `metadata` address of all machines, which have no cloud.
    pub metadata: SocketAddr,
    /// Keeps other programs from using that address, and refuses connections.
    _reserved: TcpSocket,
    role: Role,
}

impl Life {
    /// Creates the directory, and starts nothing.
    pub fn new(settings: &Settings, role: Role) -> Result<Self, TestnetError> {
        let net = Testnet::new(settings.binaries.clone(), &[], settings.dir.as_deref())?;
        if settings.dir.is_none() {
            (settings.on_directory)(&net.dir);
        }
        let reserve = || -> std::io::Result<_> {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            Ok((socket.local_addr()?, socket))
        };
        let (metadata, _reserved) = reserve().map_err(TestnetError::io("find a free port on", "127.0.0.1"))?;
        let (gateway, model, dice, interruption, story) = Default::default();
        Ok(Self {
            gateway,
            net,
            model,
            dice,
            patience: settings.patience,
            interruption,
            story,
            metadata,
            _reserved,
            role,
        })
    }

    /// Begins the step at this position of the script.
    pub fn begin(&mut self, position: usize, action: Action) {
        self.dice = action.dice;
        self.record(format!("{position:>3}. {action}"));
    }

    /// Adds a line to the story of the current step.
    pub fn say(&mut self, line: impl AsRef<str>) {
        // Every life has the same founding.
        if !self.story.is_empty() {
            self.record(format!("       {}", line.as_ref()));
        }
    }

    fn record(&mut self, line: String) {
        if self.role == Role::First {
            println!("{line}");
        }
        self.story.push(line);
    }

    /// Repeats `attempt` until it succeeds, or returns its last fault when the patience ends.
    pub(crate) fn soon<T>(&self, attempt: impl FnMut() -> Result<T, Fault>) -> Result<T, Fault> {
        repeat(self.patience, attempt)
    }

    /// Returns the command line on a person's computer, which has its own context and journal of denials.
    pub fn keymesh(&self, person: &str) -> Tool {
        self.keymesh_within(person, RESPONSE_TIME)
    }

    /// Returns the same command line with another option for the time to wait.
    pub(crate) fn keymesh_within(&self, person: &str, timeout: &str) -> Tool {
        let context = format!("--context=people/{person}.toml");
        let tenant = self.model.second_tenant.as_ref().map(|_| "--tenant=acme");
        let tool = self.tool(&self.net.binaries.keymesh).setting("KEYMESH_HOLDER_PASSPHRASE_FILE", HOLDERS_PASSPHRASE);
        tool.with([&context, timeout]).with(tenant)
    }

    /// Returns the command line without options that select anything. Its default context is Ann's.
    pub(crate) fn plain_keymesh(&self) -> Tool {
        self.tool(&self.net.binaries.keymesh).setting("KEYMESH_CONTEXT", "people/ann.toml").with([RESPONSE_TIME])
    }

    /// Returns the agent of a machine. All machines have the same `agent.toml`.
    pub fn agent(&self, machine: &str) -> Tool {
        self.agent_with(machine, "agent.toml")
    }

    /// Returns the agent of a machine with another configuration.
    pub(crate) fn agent_with(&self, machine: &str, config: &str) -> Tool {
        let identity = format!("--identity=instances/{machine}/agent.key");
        let metadata = format!("--metadata={}", self.metadata);
        self.tool(&self.net.binaries.agent).with([&identity, &metadata, &format!("--config={config}"), "--wait=5s"])
    }

    fn tool(&self, program: &Path) -> Tool {
        Tool::new(program, &self.net.dir.join("commands.log")).working_in(&self.net.dir).settings(self.net.variables())
    }

    /// Returns the JSON of a command that changes nothing.
    pub(crate) fn look(&self, line: &str) -> Result<Json, Fault> {
        Ok(self.keymesh("ann").with(["--json"]).json(line.split(' '))?)
    }

    /// Gets a version of a key as a machine, or else the newest.
    pub fn get(&self, machine: &str, key: &str, version: Option<&str>) -> Result<Version, Fault> {
        let version = version.map_or_else(|| "--newest".to_owned(), |id| format!("--key-version={id}"));
        let line = ["key", "get", &self.model.keys[key].id, "--reveal", "--json", &version];
        let got = self.agent(machine).json(line)?;
        Ok(Version { id: got.text("/key_version")?, root: got.text("/root_public").ok(), hex: got.text("/revealed")? })
    }

    /// Gets the newest version of an active key, and checks its length.
    pub(crate) fn newest(&self, key: &str) -> Result<Version, Fault> {
        let version = self.soon(|| self.get(FIRST_MACHINE, key, None))?;
        let (found, bytes) = (version.hex.len() / 2, self.model.keys[key].bytes);
        Check::Effect
            .require(found == bytes, format!("{key} had {bytes} bytes, but its newest version has {found}"))?;
        Ok(version)
    }

    /// Reads the roots into the model.
    pub(crate) fn read_roots(&mut self) -> Result<(), Fault> {
        let status = self.soon(|| self.look("root status"))?;
        let mut roots: Vec<Root> =
            status.list("/roots")?.iter().filter(|root| root["live"] == true).map(root).collect();
        let known = &self.model.roots;
        roots.sort_by_key(|root| known.iter().position(|old| old.id == root.id).unwrap_or(known.len()));
        Check::Lost.require(roots.iter().any(|root| !root.is_replaced), "`root status` shows no root for new keys")?;
        self.model.roots = roots;
        Ok(())
    }

    /// Reads the roots until they show the effect of a command. `otherwise` describes the fault.
    pub(crate) fn await_roots(&mut self, otherwise: &str, has_effect: impl Fn(&Model) -> bool) -> Result<(), Fault> {
        repeat(self.patience, || {
            self.read_roots()?;
            Check::Effect.require(has_effect(&self.model), otherwise)
        })
    }

    /// Returns the place of the next node. Each has its own provider, so that every layout is permitted.
    pub(crate) fn next_place(&self) -> Place {
        let number = self.net.nodes.len() + 1;
        Place::named(&format!("n{number}"), &format!("cloud-{number}/zone-a"))
    }

    /// Returns the indexes of these nodes in [`Life::net`].
    pub fn indexes(&self, nodes: &[String]) -> Vec<usize> {
        nodes.iter().map(|name| self.net.at(name)).collect()
    }

    pub fn read(&self, file: &str) -> Result<String, TestnetError> {
        let path = self.net.dir.join(file);
        fs::read_to_string(&path).map_err(TestnetError::io("read", &path))
    }

    pub fn write(&self, file: &str, text: &str) -> Result<(), TestnetError> {
        let path = self.net.dir.join(file);
        fs::write(&path, text).map_err(TestnetError::io("write", &path))
    }

    /// Removes a file if it exists.
    pub fn remove(&self, file: &str) {
        let _ = fs::remove_file(self.net.dir.join(file));
    }
}

/// Returns the elements of a JSON array; a missing one is empty.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a JSON string; a missing one is empty.
pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn repeat<T>(patience: Duration, mut attempt: impl FnMut() -> Result<T, Fault>) -> Result<T, Fault> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < patience => thread::sleep(PAUSE),
            result => return result,
        }
    }
}

fn root(shown: &Value) -> Root {
    let holders = list(&shown["recovery_sets"]).iter().find(|set| set["replaced"] != true);
    let mut custodians: Vec<String> = list(&shown["committees"][0]["members"]).iter().map(text).collect();
    custodians.sort();
    Root {
        id: text(&shown["root"]),
        public_hash: text(&shown["public_hash"]),
        custodians,
        is_replaced: shown["replaced_by"].is_string(),
        is_retired: shown["retired"] == true,
        holders: holders.map(|set| text(&set["set"])),
    }
}
