//! Machines with a gateway: enrolled instances that run `keymesh-gateway` for all protocols.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use crate::error::TestnetError;
use crate::instance::{Instance, Launch};
use crate::process::Process;
use crate::protocols::get_plain;
use crate::setup::Tenant;
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::local_addresses;

/// The machines, by name and instance id.
const MACHINES: [(&str, &str); 2] = [("gateway-1", "i-0ccccccccccccccc1"), ("gateway-2", "i-0ccccccccccccccc2")];

/// The addresses of a gateway, one for each protocol.
#[derive(Debug, Clone, Copy)]
pub struct GatewayAddresses {
    pub kmip: SocketAddr,
    pub vault: SocketAddr,
    pub tang: SocketAddr,
    pub xks: SocketAddr,
    /// For health checks and metrics.
    pub monitoring: SocketAddr,
}

/// A machine with a gateway.
#[derive(Debug)]
pub struct GatewayMachine {
    pub name: &'static str,
    pub instance: Instance,
    pub addresses: GatewayAddresses,
    process: Option<Process>,
}

impl GatewayMachine {
    /// Launches and enrols two machines, whose gateways are not started yet.
    ///
    /// # Errors
    /// [`TestnetError`] if the nodes refuse them.
    pub fn enrol_two(net: &Testnet, tenant: &Tenant) -> Result<[Self; 2], TestnetError> {
        let nodes = net.all();
        let enrol = |(name, id)| {
            let launch = Launch { name, id, zone: "eu-west-1a", launcher: "deploy", tenant: &tenant.id, nodes: &nodes };
            let instance = Instance::launch(net, launch)?;
            instance.enrol()?;
            Ok::<_, TestnetError>(instance)
        };
        let [one, two] = MACHINES;
        let (first, second) = (enrol(one)?, enrol(two)?);
        // Commands about the machines may query nodes that have not received all votes yet.
        net.wait_equal(&nodes, TIMEOUT)?;
        // Choose all ports at once, so that the gateways get different ones. The metadata services of the machines have
        // theirs already.
        let ports: [SocketAddr; 10] = local_addresses()?;
        let (of_first, of_second) = ports.split_at(5);
        Ok([Self::new(one.0, first, of_first), Self::new(two.0, second, of_second)])
    }

    /// Prepares a gateway on a machine that is enrolled already.
    ///
    /// # Errors
    /// [`TestnetError::Io`] if there are no free ports.
    pub fn on(name: &'static str, instance: Instance) -> Result<Self, TestnetError> {
        Ok(Self::new(name, instance, &local_addresses::<5>()?))
    }

    fn new(name: &'static str, instance: Instance, ports: &[SocketAddr]) -> Self {
        let &[kmip, vault, tang, xks, monitoring] = ports else { unreachable!("each gateway has five addresses") };
        let addresses = GatewayAddresses { kmip, vault, tang, xks, monitoring };
        Self { name, instance, addresses, process: None }
    }

    /// Its process id, if it was started.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// The directory with what the gateway remembers.
    fn state(&self) -> PathBuf {
        self.instance.dir.join("gateway")
    }

    /// The certificate of the authority that issued the gateway's certificates.
    pub fn authority(&self) -> PathBuf {
        self.state().join("ca.pem")
    }

    /// The socket for kube-apiserver.
    pub(crate) fn kms_socket(&self) -> PathBuf {
        self.instance.dir.join("kms.sock")
    }

    /// Starts the gateway and waits until custodians serve it. Its socket for kube-apiserver serves the client
    /// `kms_client`.
    ///
    /// # Errors
    /// [`TestnetError::Ended`] with the last lines of the log if the gateway ends.
    pub fn start(&mut self, net: &Testnet, kms_client: &str) -> Result<(), TestnetError> {
        self.spawn(net, kms_client, &[])?;
        let monitoring = self.addresses.monitoring;
        net.wait(&format!("service by {}", self.name), TIMEOUT, || {
            self.process.as_mut().map(Process::expect_running).transpose()?;
            Ok(has_health(monitoring, 200))
        })?;
        Ok(())
    }

    /// Kills the gateway.
    pub(crate) fn stop(&mut self) {
        self.process = None;
    }

    /// Waits until `/healthz` has this status.
    ///
    /// # Errors
    /// [`TestnetError::Waited`].
    pub(crate) fn wait_health(&self, net: &Testnet, status: u16) -> Result<(), TestnetError> {
        let what = format!("status {status} from {}", self.name);
        net.wait(&what, TIMEOUT, || Ok(has_health(self.addresses.monitoring, status))).map(drop)
    }

    /// Starts the gateway with these environment variables, without waiting for it. Ends a running one first.
    ///
    /// # Errors
    /// [`TestnetError::NoProgram`], [`TestnetError::Io`].
    pub fn spawn(&mut self, net: &Testnet, kms_client: &str, variables: &[(&str, &str)]) -> Result<(), TestnetError> {
        self.stop();
        let program = &net.binaries.gateway;
        if !program.is_file() {
            return Err(TestnetError::NoProgram { program: "keymesh-gateway", path: program.clone() });
        }
        let config = self.instance.dir.join("gateway.toml");
        fs::write(&config, self.configuration(kms_client)?).map_err(TestnetError::io("write", &config))?;
        let mut command = Command::new(program);
        command.arg("--config").arg(&config).envs(variables.iter().copied());
        let log = net.dir.join("logs").join(format!("{}.log", self.name));
        self.process = Some(Process::spawn(self.name, command, &log)?);
        Ok(())
    }

    /// Returns the gateway's configuration. The agent's settings are repeated in it, because the gateway would look for them
    /// in `/etc`.
    fn configuration(&self, kms_client: &str) -> Result<String, TestnetError> {
        let agent =
            fs::read_to_string(&self.instance.config).map_err(TestnetError::io("read", &self.instance.config))?;
        let GatewayAddresses { kmip, vault, tang, xks, monitoring } = self.addresses;
        Ok(format!(
            "{}\nstate = {:?}\n[kms-v2]\nsocket = {:?}\nclient = \"{kms_client}\"\n[kmip]\nlisten = \"{kmip}\"\n\
             [vault]\nlisten = \"{vault}\"\n[tang]\nlisten = \"{tang}\"\n[xks]\nlisten = \"{xks}\"\n\
             [monitoring]\nlisten = \"{monitoring}\"\n[issuers]\nprivate = [\"127.0.0.1\"]\n",
            agent.trim_end(),
            self.state(),
            self.kms_socket(),
        ))
    }
}

/// Returns what `/healthz` says if it has another status.
fn has_health(monitoring: SocketAddr, expected: u16) -> Result<(), String> {
    let (status, reason) = get_plain(monitoring, "/healthz").map_err(|error| error.to_string())?;
    if status == expected { Ok(()) } else { Err(reason) }
}
