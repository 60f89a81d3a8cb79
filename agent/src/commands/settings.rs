//! The settings of a command: flags, then the configuration file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use keymesh_access::node_pool::OnDelay;
use keymesh_access::{AddressCache, Agent, Known, NodePool, Times, enrol};
use keymesh_agent::config::{self, Config};
use keymesh_agent::machine_key::MachineKey;
use keymesh_agent::metadata::{self, Metadata, MetadataError, Sts};
use keymesh_agent::prompts::clone_check;
use keymesh_agent::space;
use keymesh_client::client::Trust;
use keymesh_client::error::ClientError;
use keymesh_client::names::Candidate;
use keymesh_client::pins::Pins;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::ids::{MeshId, TenantId};
use keymesh_wire::sign::Identity;

use super::failure::{Failure, Status};
use super::finding::{Check, Finding};
use super::options::Common;
use super::report::print_stderr;

/// Timeout of one query to the metadata service.
pub(super) const METADATA_WAIT: Duration = Duration::from_secs(3);

/// Timeout of each of the two queries for the zone. The service runs on the same host, so it responds quickly.
const ZONE_WAIT: Duration = Duration::from_millis(250);

/// The value of `zone` that takes the zone from the metadata service.
pub(super) const ZONE_FROM_METADATA: &str = "metadata";

/// The configuration, with flags taking precedence over the file.
pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) wait: Option<Duration>,
    pub(super) warnings: Vec<String>,
    /// The nodes that only a volume's header names, although the configuration has others. They may have left the mesh.
    pub(super) fallbacks: Vec<SocketAddr>,
    /// True if the command line names nodes. Then others are only queried to confirm a key.
    names_nodes: bool,
    /// The file with the admin's pins, which need not exist.
    pins: PathBuf,
    /// True if a script reads the result, so that progress would be noise.
    is_json: bool,
    /// The first agent of this command. Later ones continue with its connections.
    first_agent: OnceLock<Agent>,
}

impl Settings {
    pub(super) fn read(common: &Common) -> Result<Self, Failure> {
        let file = match &common.config {
            Some(path) => Config::read(path)?,
            None => Config::read_if_there(Path::new(config::PATH))?,
        };
        Ok(Self::new(common, file))
    }

    pub(super) fn new(common: &Common, file: Config) -> Self {
        let config = common.overrides().apply(file);
        let wait = common.wait.map(|span| Duration::from_millis(span.0));
        let pins = Pins::path(common.config_path());
        let (names_nodes, is_json) = (!common.nodes.is_empty(), common.json);
        Self {
            config,
            wait,
            warnings: Vec::new(),
            fallbacks: Vec::new(),
            names_nodes,
            pins,
            is_json,
            first_agent: OnceLock::new(),
        }
    }

    pub(super) fn mesh(&self) -> Result<MeshId, Failure> {
        self.config.mesh.ok_or_else(|| missing("mesh", "--mesh"))
    }

    pub(super) fn tenant(&self) -> Result<TenantId, Failure> {
        self.config.tenant.ok_or_else(|| missing("tenant", "--tenant"))
    }

    pub(super) fn identity_path(&mut self) -> PathBuf {
        let (path, warning) = self.config.identity_file();
        let path = path.to_owned();
        self.warn(warning);
        path
    }

    pub(super) fn machine_key(&mut self) -> Result<MachineKey, Failure> {
        Ok(MachineKey::load(&self.identity_path(), self.config.metadata, self.config.confidential.as_ref())?)
    }

    /// Returns what the agent knows about the keys of a tenant.
    pub(super) fn known(&mut self, tenant: TenantId) -> Result<Known, Failure> {
        let pins = Pins::read(&self.pins)?.filter(|pins| pins.tenant == tenant);
        let known = Known::read(&self.identity_path(), tenant, pins);
        // One name can lead to many nodes.
        Ok(if self.names_nodes || !self.config.names.is_empty() { known } else { known.with_configured_nodes() })
    }

    /// Warns if a machine has no usable pins. It must not learn them from nodes, because they protect it from these.
    pub(super) fn missing_pins(&self) -> Option<Finding> {
        let (tenant, file) = (self.config.tenant?, self.pins.display());
        let what = match Pins::read(&self.pins) {
            Ok(Some(pins)) if pins.tenant == tenant => return None,
            Ok(Some(_)) => format!("{file} has the pins of another tenant"),
            Ok(None) => format!("{file} is missing"),
            Err(error) => return Some(Check::Configuration.warning("the pins cannot be read", error)),
        };
        Some(Check::Configuration.warning(
            format!(
                "{what}; without pins, this machine can refuse a key that only one node releases, and trusts any two"
            ),
            "have an admin run `keymesh agent config --out agent.toml`, and copy its agent.pins there; or repeat \
             `keymesh-agent join` with a new file",
        ))
    }

    /// Returns the cached addresses that requests use in addition to `nodes`.
    pub(super) fn other_nodes(&self, mesh: MeshId, nodes: &[Candidate]) -> Vec<Candidate> {
        let cache = AddressCache::beside(self.config.identity_file().0, mesh);
        let mut others = [cache.candidates(), cache.reserve()].concat();
        others.retain(|other| !self.names_nodes && nodes.iter().all(|node| node.address != other.address));
        others
    }

    /// Adds a warning to the report unless it is already there.
    pub(super) fn warn(&mut self, warning: impl IntoIterator<Item = String>) {
        for warning in warning {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }

    pub(super) fn metadata_address(&self) -> SocketAddr {
        self.config.metadata.unwrap_or(metadata::DEFAULT)
    }

    /// Gets evidence that identifies this instance, of `kind` if given. Retries until `until`.
    pub(super) fn identity_evidence(
        &self,
        kind: Option<EvidenceKind>,
        challenge: &Challenge,
        until: Instant,
    ) -> Result<Piece, Failure> {
        ask_until(until, || Metadata::connect_to(self.metadata_address(), METADATA_WAIT, kind)?.document(challenge))
    }

    /// Gets a token for the role of this instance of AWS. Retries until `until`.
    pub(super) fn role_token(&self, sts: &Sts, challenge: &Challenge, until: Instant) -> Result<Piece, Failure> {
        let aws = Some(EvidenceKind::AwsInstanceIdentity);
        ask_until(until, || {
            Metadata::connect_to(self.metadata_address(), METADATA_WAIT, aws)?.role_token(sts, challenge)
        })
    }

    /// Gets the launch ticket from the metadata service.
    pub(super) fn ticket(&self) -> Result<String, Failure> {
        let until = Instant::now() + self.wait.unwrap_or(enrol::WAIT);
        ask_until(until, || metadata::ticket(self.metadata_address(), METADATA_WAIT))
    }

    /// Returns a directory in memory, where the host of a confidential machine can change nothing.
    pub(super) fn folder_in_memory(&mut self) -> Result<PathBuf, Failure> {
        let swap = "this machine has swap, through which keys can reach a disk; turn it off, or encrypt it";
        self.warn(space::has_swap().then(|| swap.to_owned()));
        let of_key = self.identity_path().canonicalize().ok().and_then(|file| Some(file.parent()?.to_owned()));
        let mut folders = of_key.into_iter().chain(["/run", "/dev/shm"].map(PathBuf::from));
        let none = "neither the directory of the agent's key nor /run nor /dev/shm is in memory; mount a tmpfs there";
        folders.find(|folder| space::is_in_memory(folder)).ok_or_else(|| Failure::other(none))
    }

    /// Returns the zone whose nodes are tried first, if one is configured.
    pub(super) fn zone(&mut self) -> Option<String> {
        let configured = self.config.zone.as_deref()?;
        if configured != ZONE_FROM_METADATA {
            return Some(configured.to_owned());
        }
        if self.config.nodes.len() < 2 || clone_check::is_outside_clouds(self.config.identity_file().0) {
            return None;
        }
        let asked = Metadata::connect(self.metadata_address(), ZONE_WAIT).and_then(|metadata| metadata.zone());
        // Also store an unknown zone, so that one command queries only once.
        self.config.zone = asked.as_ref().ok().cloned();
        if let Err(error) = asked {
            self.warn(Some(format!(
                "{error}; without its zone, this instance uses the node that responds first; set `zone` in the \
                 configuration"
            )));
        }
        self.config.zone.clone()
    }

    /// Resolves the names of configured nodes and adds their addresses.
    pub(super) fn look_up(&mut self) {
        let (nodes, failed) = self.config.all_nodes();
        self.config.nodes = nodes;
        self.warn(failed);
    }

    /// Returns the agent for requests that need its access to keys, and that may take `total`.
    pub(super) fn agent(&mut self, total: Duration) -> Result<Agent, Failure> {
        let (mesh, tenant, machine_key) = (self.mesh()?, self.tenant()?, self.machine_key()?);
        let pool = self.pool(mesh, total);
        let identity = machine_key.for_requests(&pool, tenant)?;
        Ok(self.agent_of(pool, identity))
    }

    /// Returns an agent that tells the user why it waits.
    pub(super) fn agent_of(&self, pool: NodePool, identity: Arc<Identity>) -> Agent {
        let agent = Agent::new(pool, identity).with_progress((!self.is_json).then_some(show_delay as OnDelay));
        let agent = agent.with_backup_wait(self.wait.is_none().then_some(show_backup_wait));
        let agent = agent.with_fallbacks(self.fallbacks.clone());
        let first = self.first_agent.get_or_init(|| agent.clone());
        agent.with_contacts_of(first)
    }

    /// Returns the configured nodes. A request to them may take `total`, unless the user set another time.
    pub(super) fn pool(&mut self, mesh: MeshId, total: Duration) -> NodePool {
        let times = Times { total: self.wait.unwrap_or(total), ..Times::default() };
        let memory = Some(AddressCache::beside(&self.identity_path(), mesh).with_names(self.config.names.clone()));
        self.look_up();
        let (candidates, trust, is_open) = (self.config.nodes.clone(), Trust::Mesh(mesh), !self.names_nodes);
        NodePool { zone: self.zone(), candidates, trust, times, memory, is_open }
    }
}

fn show_backup_wait(cause: &ClientError) {
    print_stderr(&format!("waiting without a time limit: {cause}"));
}

fn show_delay(failure: Option<&ClientError>, left: Duration) {
    let why = failure.map_or_else(|| "no result yet".to_owned(), ClientError::to_string);
    print_stderr(&format!("{why}; retrying for up to {} s", left.as_secs().max(1)));
}

/// Queries the metadata service until it responds, and says once that it is waiting.
fn ask_until<T>(until: Instant, ask: impl Fn() -> Result<T, MetadataError>) -> Result<T, Failure> {
    let seconds = until.saturating_duration_since(Instant::now()).as_secs();
    let waiting = |error: &MetadataError| print_stderr(&format!("{error}; retrying for up to {seconds} s"));
    Ok(metadata::ask_until(until, ask, waiting)?)
}

fn missing(what: &str, flag: &str) -> Failure {
    Failure::new(
        Status::Usage,
        format!("the {what} is not set; pass {flag}, or set `{what}` in the configuration ({})", config::PATH),
    )
}
