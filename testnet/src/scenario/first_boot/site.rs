//! The surroundings of a new machine: the mesh, the clouds' services and a server for packages.
//!
//! They run in one network namespace without a route out, because machines use the addresses that the nodes advertise.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use super::member::Member;
use super::workload::{APP, APP_UNIT, Service};
use crate::error::{TestnetError, promised};
use crate::fleet::{Account, FleetMachine};
use crate::guest;
use crate::guest::cloud::{CloudImage, CloudMachine, Stock, Template, create_network};
use crate::guest::cloud_disks::Provider;
use crate::metadata::sts::Sts;
use crate::metadata::{Running, serve_files, wall_now};
use crate::netns::Namespace;
use crate::scenario::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::tool::Json;

/// The address of the metadata services, of STS and of the servers for packages.
const SERVICES: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 100);
const NODES: [Ipv4Addr; 3] = [Ipv4Addr::new(10, 0, 2, 101), Ipv4Addr::new(10, 0, 2, 102), Ipv4Addr::new(10, 0, 2, 103)];

/// The path of STS's authority in a machine, relative to its root.
const STS_AUTHORITY: &str = "usr/local/share/sts.pem";

const APP_FILES: [(&str, &[u8]); 2] =
    [("etc/systemd/system/app.service", APP_UNIT.as_bytes()), ("usr/local/bin/app", APP.as_bytes())];

/// The most user data that AWS accepts, in bytes.
const USER_DATA_LIMIT: usize = 16 * 1024;

/// The variant of the image from which a machine is launched.
#[derive(Debug, Clone, Copy)]
pub(super) struct Image {
    pub provider: Provider,
    pub stock: Stock,
    /// The number of bytes by which the system's disk is larger than the image.
    pub spare_bytes: u64,
    pub service: Service,
    /// False if it lacks `cryptsetup`, `systemd-cryptsetup` and `curl`.
    pub has_programs: bool,
}

impl Image {
    /// Returns Debian's image with all programs that the agent needs, on the smallest disk that `fleet add` recommends.
    pub fn complete(provider: Provider, service: Service) -> Self {
        Self {
            provider,
            stock: Stock::Debian,
            spare_bytes: 1_000_000_000_u64.next_multiple_of(512),
            service,
            has_programs: true,
        }
    }
}

/// What differs from the first machine of an ordinary fleet.
#[derive(Debug, Default)]
pub(super) struct Launch<'a> {
    /// Further options of `fleet add`.
    pub options: &'a str,
    /// The instance, if it only gets a new system disk.
    pub instance: Option<Arc<FleetMachine>>,
}

#[derive(Debug)]
pub(super) struct Site {
    /// The network in which images are built, because that needs Debian's package servers.
    outside: Namespace,
    network: Namespace,
    repository: Running,
    _package_server: Running,
    /// The options of `fleet add` that name the agent's package.
    pub package_options: String,
    aws: Account,
    /// The commands that have made the tenant trust a cloud.
    trusted: BTreeSet<String>,
    launched: u32,
}

impl Site {
    /// Builds the image and the package. Then moves the calling thread into a new network, and starts everything there.
    pub fn start(mesh: &mut ScenarioMesh) -> Result<Self, TestnetError> {
        let log = mesh.net.dir.join("commands.log");
        let (image, package) = (CloudImage::build(Stock::Debian, &log)?, guest::package(&mesh.net)?);
        let (outside, network) = (Namespace::current()?, Namespace::new()?);
        network.enter()?;
        create_network(&[&[SERVICES][..], &NODES].concat(), &log)?;
        for (node, address) in mesh.net.nodes.iter_mut().zip(NODES) {
            node.addresses.mesh.set_ip(address.into());
            node.addresses.door.set_ip(address.into());
        }
        mesh.begin(&["founder"], "acme", &["admin"])?;
        mesh.net.create_root(mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        mesh.net.set_up_releases(mesh.tenant()?)?;

        let downloads = mesh.net.dir.join("downloads");
        let content = read(&package)?;
        fs::create_dir(&downloads)
            .and_then(|()| fs::write(downloads.join("keymesh-agent.deb"), &content))
            .map_err(TestnetError::io("fill", &downloads))?;
        let serve =
            |dir: PathBuf| serve_files(dir.clone(), (SERVICES, 0).into()).map_err(TestnetError::io("serve", dir));
        let (repository, server) = (serve(image.repository())?, serve(downloads)?);
        let hash = HEXLOWER.encode(&Sha256::digest(&content));
        Ok(Self {
            outside,
            network,
            repository,
            package_options: format!("--package-url {}/keymesh-agent.deb --package-sha256 {hash}", server.url()),
            _package_server: server,
            aws: Account::Aws(Sts::start_at(SERVICES).map_err(TestnetError::io("start", "STS"))?),
            trusted: BTreeSet::new(),
            launched: 0,
        })
    }

    /// Adds a fleet, and creates a machine with its user data.
    pub fn launch(
        &mut self,
        mesh: &ScenarioMesh,
        fleet: &str,
        image: Image,
        launch: Launch<'_>,
    ) -> Result<Member, TestnetError> {
        let account = match image.provider {
            Provider::Aws => &self.aws,
            Provider::Gcp => &Account::Gcp,
            Provider::Azure => &Account::Azure,
        };
        self.launched += 1;
        let new = || account.start_at(&mesh.net, self.launched, wall_now(), (SERVICES, 0).into()).map(Arc::new);
        let identity = launch.instance.map_or_else(new, Ok)?;
        let [trust, add] = account.commands(&mesh.net, fleet)?;
        if self.trusted.insert(trust.clone()) {
            admin(mesh, &trust)?;
        }

        // The second repository is gone.
        let sources = format!("deb [trusted=yes] {0} ./\ndeb {0}/vendor stable main\n", self.repository.url());
        let mut files = [&APP_FILES[..], &[("etc/apt/sources.list", sources.as_bytes())]].concat();
        let mut add = format!(
            "{add} --disk {} {} --new-disk {} {} --agent-option=--metadata={}",
            image.provider.data_disk(),
            image.service.options(),
            self.package_options,
            launch.options,
            identity.metadata_address(),
        );
        let mut relayed = identity.metadata_address();
        if let Account::Aws(sts) = account {
            relayed = sts.running.address();
            files.push((STS_AUTHORITY, sts.authority.as_bytes()));
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, relayed.port()));
            add.push_str(&format!(" --agent-option=--sts={address} --agent-option=--sts-authority=/{STS_AUTHORITY}"));
        }
        let user_data = read(&mesh.net.dir.join(admin(mesh, &add)?.text("/user_data")?))?;
        promised!(user_data.len() <= USER_DATA_LIMIT, "the user data has {} bytes", user_data.len());

        let relay = relay_units(relayed);
        files.extend(relay.iter().map(|(path, unit)| (*path, unit.as_bytes())));
        let mut commands = format!("systemctl enable stand-in.socket\n{}\n", image.service.installation());
        if !image.has_programs {
            commands.push_str("dpkg --purge cryptsetup-bin systemd-cryptsetup curl\n");
        }
        let template = Template {
            uses_grub: launch.options.contains("--encrypt-root"),
            spare_bytes: image.spare_bytes,
            provider: image.provider,
            user_data: &user_data,
            files: &files,
            commands: &commands,
        };
        Ok(Member::new(self.create(mesh, fleet, image.stock, &template)?, image.service, Some(identity)))
    }

    /// Creates a machine without a metadata service, whose empty data disk is attached.
    pub(crate) fn launch_single(
        &mut self,
        mesh: &ScenarioMesh,
        name: &str,
        user_data: &[u8],
    ) -> Result<Member, TestnetError> {
        self.launched += 1;
        let (service, provider) = (Service::Disabled, Provider::Aws);
        let template = Template {
            uses_grub: false,
            spare_bytes: 0,
            provider,
            user_data,
            files: &APP_FILES,
            commands: service.installation(),
        };
        let mut machine = self.create(mesh, name, Stock::Debian, &template)?;
        machine.disks.add_data_of(None)?;
        Ok(Member::new(machine, service, None))
    }

    /// Runs `act` in the network that reaches the servers for packages.
    pub(crate) fn outside<T>(&self, act: impl FnOnce() -> Result<T, TestnetError>) -> Result<T, TestnetError> {
        self.outside.within(act)?
    }

    fn create(
        &self,
        mesh: &ScenarioMesh,
        name: &str,
        stock: Stock,
        template: &Template<'_>,
    ) -> Result<CloudMachine, TestnetError> {
        let (dir, log) =
            (mesh.net.dir.join(format!("machines/{name}-{}", self.launched)), mesh.net.dir.join("commands.log"));
        self.outside(|| CloudImage::build(stock, &log))?.launch(template, &dir, &log)
    }

    /// Explains how to reach the nodes from another terminal.
    pub fn instructions(&self) -> String {
        format!(
            "The nodes have their own network. Enter it first:\n\n  nsenter --net={}",
            self.network.path().display()
        )
    }
}

/// Runs a command of `keymesh` as the admin, in the mesh's directory, and waits until all nodes have the result.
pub(super) fn admin(mesh: &ScenarioMesh, line: &str) -> Result<Json, TestnetError> {
    let (net, tenant) = (&mesh.net, mesh.tenant()?);
    let cli = net.cli_as(tenant.admins[0]).working_in(&net.dir).with(["--tenant", &tenant.id]);
    let done = cli.json(line.split_whitespace())?;
    net.wait_equal(&net.all(), EQUAL)?;
    Ok(done)
}

/// Returns the units that offer a stand-in on the same port of a machine's loopback. With `KEYMESH_NO_DEFAULT_ADDRESSES`,
/// the agent accepts STS and the server of Azure's certificates only there.
fn relay_units(stand_in: SocketAddr) -> [(&'static str, String); 2] {
    let socket =
        format!("[Socket]\nListenStream=127.0.0.1:{}\n\n[Install]\nWantedBy=sockets.target\n", stand_in.port());
    let service = format!("[Service]\nExecStart=/usr/lib/systemd/systemd-socket-proxyd {stand_in}\n");
    [("etc/systemd/system/stand-in.socket", socket), ("etc/systemd/system/stand-in.service", service)]
}

fn read(path: &Path) -> Result<Vec<u8>, TestnetError> {
    fs::read(path).map_err(TestnetError::io("read", path))
}
