//! The gateway of a life, with one client of Vault's API and one of Tang.

use std::net::SocketAddr;
use std::process::Command;

use super::fault::Fault;
use super::life::Life;
use super::steps::time;
use crate::clients::{tang_token, variable};
use crate::error::TestnetError;
use crate::process::Process;
use crate::protocols::{TangClient, VaultClient};
use crate::topology::local_addresses;

/// The clients, as keyring, name and protocol.
pub(crate) const CLIENTS: [[&str; 3]; 2] = [["pay/app", "shop", "vault"], ["pay/tang", "clevis", "tang"]];

/// A running gateway.
#[derive(Debug)]
pub struct Gateway {
    /// Its machine, which is also the start of the names of its clients' files.
    pub machine: String,
    /// Its state directory, in that of the machine.
    state: String,
    vault: SocketAddr,
    pub tang: SocketAddr,
    process: Process,
}

impl Gateway {
    pub fn expect_running(&mut self) -> Result<(), TestnetError> {
        self.process.expect_running()
    }
}

impl Life {
    /// Starts the gateway on a machine, with the nodes in `agent.toml`.
    pub(crate) fn start_gateway(&mut self, machine: &str) -> Result<(), Fault> {
        self.gateway = None;
        self.gateway = Some(self.spawn_gateway(machine, "")?);
        Ok(())
    }

    /// Starts a gateway whose files have this prefix, so that a machine can run several.
    pub(crate) fn spawn_gateway(&mut self, machine: &str, prefix: &str) -> Result<Gateway, Fault> {
        self.say(format!("{machine}$ keymesh-gateway --config {prefix}gateway.toml"));
        let [vault, tang] = local_addresses()?;
        let agent = self.read("agent.toml")?;
        let is_shared =
            |line: &&str| ["version ", "mesh ", "tenant ", "nodes "].iter().any(|key| line.starts_with(key));
        let shared = agent.lines().filter(is_shared).collect::<Vec<_>>().join("\n");
        let (config, metadata) = (format!("instances/{machine}/{prefix}gateway.toml"), self.metadata);
        let state = format!("{prefix}state");
        let own = format!("identity = \"agent.key\"\nstate = \"{state}\"\nmetadata = \"{metadata}\"");
        self.write(&config, &format!("{shared}\n{own}\n[vault]\nlisten = \"{vault}\"\n[tang]\nlisten = \"{tang}\"\n"))?;
        let mut command = Command::new(&self.net.binaries.gateway);
        command.arg("--config").arg(self.net.dir.join(config)).envs(self.net.variables().iter().cloned());
        let process = Process::spawn(machine, command, &self.net.dir.join(format!("logs/{prefix}{machine}.log")))?;
        Ok(Gateway { machine: machine.to_owned(), state, vault, tang, process })
    }

    /// Restarts the gateway if there is one, and ends it if the model has no clients.
    pub(crate) fn restart_gateway(&mut self) -> Result<(), Fault> {
        match self.gateway.take().map(|gateway| gateway.machine) {
            Some(machine) if self.model.has_clients => self.start_gateway(&machine),
            Some(_) | None => Ok(()),
        }
    }

    /// # Panics
    /// If the model has no clients.
    pub(crate) fn running_gateway(&self) -> &Gateway {
        self.gateway.as_ref().expect("clients have a gateway")
    }

    pub fn vault(&self) -> Result<VaultClient, Fault> {
        self.vault_at(self.running_gateway())
    }

    pub(crate) fn vault_at(&self, gateway: &Gateway) -> Result<VaultClient, Fault> {
        let (Gateway { machine, state, vault, .. }, [_, name, _]) = (gateway, CLIENTS[0]);
        let secret = variable(&self.read(&format!("{machine}-{name}.out"))?, "VAULT_SECRET_ID")?;
        let authority = self.net.dir.join(format!("instances/{machine}/{state}/ca.pem"));
        let mut client = VaultClient::new(name, &secret, *vault, &authority)?;
        client.set_clock_ahead(time::days(self.model.day));
        Ok(client)
    }

    /// Returns the client of Tang on the machine with this name.
    pub fn tang(&self, host: &str) -> Result<TangClient, Fault> {
        let (Gateway { machine, tang, .. }, [_, name, _]) = (self.running_gateway(), CLIENTS[1]);
        let token = tang_token(&self.read(&format!("{machine}-{name}.out"))?)?;
        Ok(TangClient::new(name, [*tang; 2], &format!("/{token}/{host}")))
    }
}
