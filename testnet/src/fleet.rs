//! The emulated cloud accounts of fleets, and their machines.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use keymesh_wire::time::WallTime;

use crate::error::TestnetError;
use crate::metadata::sts::{self, Sts};
use crate::metadata::{
    self, AZURE_FILE, Authority, Cloud, CloudFiles, InstanceSpec, KEYS_FILE, Running, SIGNER_FILE, Signer,
};
use crate::testnet::Testnet;
use crate::tool::Tool;

/// An account in a cloud. Its keys are in the mesh's directory.
#[derive(Debug)]
pub enum Account {
    /// The tenant must trust the signer of [`Testnet::set_up_releases`].
    Aws(Sts),
    Gcp,
    Azure,
}

/// A running machine.
#[derive(Debug)]
pub struct FleetMachine {
    /// Its name in the mesh.
    pub instance: String,
    /// The directory with its configuration, in which its agent runs.
    pub dir: PathBuf,
    pub agent: Tool,
    metadata: Running,
}

impl FleetMachine {
    /// Returns the agent's options for the configuration and the metadata service.
    pub fn options(&self) -> [String; 2] {
        ["--config=agent.toml".to_owned(), format!("--metadata={}", self.metadata_address())]
    }

    pub fn metadata_address(&self) -> SocketAddr {
        self.metadata.address()
    }
}

impl Account {
    /// Returns the provider and the account's id.
    pub fn id(&self) -> [&'static str; 2] {
        match self {
            Self::Aws(_) => ["aws", "123456789012"],
            Self::Gcp => ["gcp", "example-project"],
            Self::Azure => ["azure", "8d10da13-8125-4ba9-a717-bf7490507b3d"],
        }
    }

    /// Writes the files to trust, and returns the two commands of `keymesh` that add a fleet with this name. They run in the
    /// mesh's directory.
    pub fn commands(&self, net: &Testnet, fleet: &str) -> Result<[String; 2], TestnetError> {
        let write =
            |file: &str, text: &str| fs::write(net.dir.join(file), text).map_err(TestnetError::io("write", file));
        let ([provider, id], authority) = (self.id(), authority(net)?);
        let add = format!("fleet add {fleet} --account {provider}:{id} --out {fleet}.join");
        let (iss, keys, subject) = match self {
            Self::Azure => {
                return Ok([
                    format!("evidence trust --cert {AZURE_FILE} --kind azure"),
                    format!("{add} --whole-subscription"),
                ]);
            }
            Self::Gcp => {
                ("https://accounts.google.com", authority.google_key_set(), keymesh_clouds::gcp::SUBJECT.to_owned())
            }
            Self::Aws(sts) => {
                write("sts.pem", &sts.authority)?;
                (sts::ISSUER, sts.key_set(), format!("arn:aws:iam::{id}:role/{}", sts::ROLE))
            }
        };
        write(&format!("{provider}.jwks"), &keys)?;
        Ok([
            format!("issuer trust {provider} --iss {iss} --keys {provider}.jwks"),
            format!("{add} --issuer {provider} --claim sub={subject}"),
        ])
    }

    /// Returns the agent's command that joins this fleet.
    pub fn join(&self, fleet: &str) -> String {
        match self {
            Self::Aws(sts) => {
                format!("join ../../{fleet}.join --sts {} --sts-authority ../../sts.pem", sts.running.address())
            }
            Self::Gcp | Self::Azure => format!("join ../../{fleet}.join"),
        }
    }

    /// Starts the machine with this number at the time `pending`. It keeps its files between starts.
    pub fn start(&self, net: &Testnet, number: u32, pending: WallTime) -> Result<FleetMachine, TestnetError> {
        self.start_at(net, number, pending, (Ipv4Addr::LOCALHOST, 0).into())
    }

    /// Like [`Account::start`], with the metadata service on this address.
    pub(crate) fn start_at(
        &self,
        net: &Testnet,
        number: u32,
        pending: WallTime,
        listen: SocketAddr,
    ) -> Result<FleetMachine, TestnetError> {
        let (cloud, instance, region, zone) = match self {
            Self::Aws(_) => (None, format!("i-{number:017x}"), "eu-west-1", "eu-west-1a"),
            Self::Gcp => (Some(Cloud::Gcp), format!("7{number:018}"), "europe-west1", "europe-west1-b"),
            Self::Azure => (Some(Cloud::Azure), format!("02aab8a4-74ef-476e-8182-{number:012x}"), "westeurope", "1"),
        };
        let (dir, name) = (net.dir.join("instances").join(&instance), format!("{}:{instance}", self.id().join(":")));
        fs::create_dir_all(&dir).map_err(TestnetError::io("make", &dir))?;
        let [account, region, zone, image, instance_type] =
            [self.id()[1], region, zone, "ami-0123456789abcdef0", "m7g.large"].map(str::to_owned);
        let spec = InstanceSpec { account, region, zone, instance, image, instance_type, pending };
        let served = match cloud {
            Some(cloud) => metadata::serve_cloud(cloud, spec, authority(net)?, CloudFiles::default(), listen),
            None => metadata::serve(spec, &Signer::load(&net.dir.join(SIGNER_FILE))?, listen),
        };
        let served = served.map_err(TestnetError::io("serve the metadata of", &dir))?;
        let agent =
            Tool::new(&net.binaries.agent, &net.dir.join("commands.log")).working_in(&dir).settings(net.variables());
        let machine = FleetMachine { instance: name, dir, agent, metadata: served };
        Ok(FleetMachine { agent: machine.agent.with(["--json"]).with(machine.options()), ..machine })
    }
}

/// Returns the keys of the clouds, which the first call creates.
pub fn authority(net: &Testnet) -> Result<Authority, TestnetError> {
    let file = net.dir.join(KEYS_FILE);
    let keys = if file.exists() { Authority::load(&net.dir) } else { Authority::make(&net.dir) };
    keys.map_err(TestnetError::io("use", file))
}
