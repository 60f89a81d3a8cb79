//! Runs the program as an admin does, for the tests of its commands.

use std::net::SocketAddr;
use std::process::{Command, Output};

use keymesh_client::keyfile::{self, KeyKind};
use keymesh_wire::ids::{KeyId, MeshId};
use serde_json::Value;

use crate::fake::{self, FakeNode, identity, tenant};

/// An agent with its identity and configuration in a temporary directory.
pub struct Agent {
    pub folder: tempfile::TempDir,
    mesh: MeshId,
    nodes: Vec<String>,
    /// An address of this process, so that no test queries the cloud that it runs in.
    metadata: SocketAddr,
    /// Time limit of a command for trying nodes, in seconds. A busy machine may need many, but a test in which no node
    /// answers always takes this long.
    pub wait: &'static str,
}

impl Agent {
    pub fn new(mesh: MeshId, nodes: &[&FakeNode]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        keyfile::create(&folder.path().join("agent.key"), KeyKind::Agent, &identity(5)).expect("a key file");
        Self {
            folder,
            mesh,
            nodes: nodes.iter().map(|node| node.address.to_string()).collect(),
            metadata: fake::closed_address(),
            wait: "30",
        }
    }

    pub fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub fn configure(&self) -> String {
        let path = self.path("agent.toml");
        let text = format!(
            "version = 1\nmesh = \"{}\"\ntenant = \"{}\"\nnodes = {:?}\nidentity = {:?}\nmetadata = \"{}\"\n",
            self.mesh,
            tenant(),
            self.nodes,
            self.path("agent.key"),
            self.metadata
        );
        std::fs::write(&path, text).expect("written");
        path
    }

    pub fn run(&self, words: &[&str]) -> Output {
        let config = self.configure();
        program().args(["--config", &config, "--wait", self.wait]).args(words).output().expect("it runs")
    }

    /// Runs with `--json`. Returns the exit status and the printed JSON.
    pub fn json(&self, words: &[&str]) -> (i32, Value) {
        let output = self.run(&[words, &["--json"]].concat());
        let printed = serde_json::from_slice(&output.stdout);
        (status(&output), printed.unwrap_or_else(|error| panic!("{error}: {output:?}")))
    }
}

pub fn program() -> Command {
    Command::new(env!("CARGO_BIN_EXE_keymesh-agent"))
}

pub fn status(output: &Output) -> i32 {
    output.status.code().expect("an exit status")
}

pub fn key() -> String {
    KeyId::from_bytes([3; 32]).to_string()
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
