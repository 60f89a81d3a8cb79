//! A running node: opens its disk, steps the core, communicates with the other nodes and serves its doors.
//!
//! One thread steps the core and writes its batches ([`core`]). The runtime's workers decide about releases on the view
//! that the core publishes ([`crate::ops`]), serve other nodes as a custodian ([`crate::custodian`]) and route messages
//! ([`dispatch`]). This is the thin half of a node: `keymesh-mesh` makes the decisions.
//!
//! [`recover`] starts from a damaged store, and [`join`] finds the mesh from behind a firewall. [`health`] and
//! [`lifetimes`] check the node and its keys.

pub mod addresses;
pub mod core;
mod departure;
pub(crate) mod dispatch;
pub mod hardware;
pub mod health;
pub(crate) mod introduce;
pub mod issuers;
pub mod join;
pub mod lifetimes;
pub mod new_data;
pub mod open;
pub mod priority;
pub mod record_copies;
pub mod recover;

use std::io;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use keymesh_client::passphrase_input::from_descriptor;
use keymesh_client::roster_file::RosterFile;
use keymesh_client::system::randomness;
use keymesh_listener::{Clients, OpenListener};
use keymesh_mesh::replica::{Replica, ReplicaConfig, RestoreError};
use keymesh_wire::ids::NodeId;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use zeroize::Zeroizing;

use self::core::Core;
use self::open::{Opened, open, open_with};
use crate::backup::{Backups, NodeData, Writer};
use crate::config::{Config, ConfigError};
use crate::critical_tasks::CriticalTasks;
use crate::disk::error::DiskError;
use crate::disk::issuer_keys::IssuerKeysFile;
use crate::disk::{DataDir, Space};
use crate::doors::console::{self, ConsoleError};
use crate::doors::{BindError, Door, native};
use crate::forward::Forwarding;
use crate::hardening::Descriptors;
use crate::hardware::Hardware;
use crate::node::health::Health;
use crate::node::{Command, Node, Parts};
use crate::node_key::{self, NodeKey, NodeKeyError};
use crate::transport::{Events, Limits, Transport, TransportConfig, TransportError};
use crate::{clock, logging};

/// Maximum number of commands that wait for the core.
const COMMAND_QUEUE: usize = 1024;
/// Time limit for stopping. Work that is not finished by then is abandoned.
const STOP_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Interval at which new audit records are indexed.
const AUDIT_INDEX_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which the node checks that the audit log still accepts records.
const AUDIT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two attempts to start on a full disk.
const FULL_DISK_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Name of the invite file, as `keymesh node init` writes it.
const INVITE_FILE: &str = "invite.json";

/// An error that prevents a node from starting, or ends it.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// An error in the node's key file.
    #[error(transparent)]
    Key(#[from] NodeKeyError),
    /// An error in the data directory.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// An error in the mesh's genesis file.
    #[error("{path} is not the genesis of this node's mesh: {what}", path = path.display())]
    Genesis { path: PathBuf, what: String },
    /// An error in an advertised host name.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The stored data does not form a replica.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// An error in the connections to other nodes.
    #[error("for other nodes (listen.mesh): {0}")]
    Transport(#[from] TransportError),
    /// A door cannot be opened.
    #[error(transparent)]
    Door(#[from] BindError),
    /// The web console cannot be opened.
    #[error("for the web console ([console] in node.toml): {0}")]
    Console(#[from] ConsoleError),
    /// The operating system provided no threads or signals.
    #[error("cannot start the node's threads: {0}")]
    Threads(#[source] io::Error),
    /// An assertion failed in the core's thread. Its message is in the log.
    #[error("the core ended unexpectedly; nothing acknowledged is lost, so restart the node and report the log")]
    Core,
    /// A critical task ended, without which the node would not work correctly.
    #[error(
        "the task for {0} ended unexpectedly; nothing acknowledged is lost, so restart the node and report the log"
    )]
    Task(&'static str),
    /// The audit log accepts no more records in this process.
    #[error("the audit log stopped ({0}); nothing acknowledged is lost, so check the disk and restart the node")]
    Audit(String),
}

/// Runs a node until SIGTERM or ctrl-c, or until it cannot continue. Reads the passphrase or PIN of its key from the file
/// descriptor `passphrase`, if that is given.
///
/// # Errors
/// [`RuntimeError`], whose messages are complete.
pub fn run(config: Config, passphrase: Option<RawFd>) -> Result<(), RuntimeError> {
    let hardening = crate::hardening::harden();
    logging::start(config.log).map_err(RuntimeError::Threads)?;
    if hardening.is_complete() {
        tracing::info!("{hardening}");
    } else {
        tracing::warn!("{hardening}");
    }
    let outcome = run_logged(config, passphrase);
    logging::flush();
    outcome
}

fn run_logged(config: Config, passphrase: Option<RawFd>) -> Result<(), RuntimeError> {
    // Do this first, because other parts of the node open descriptors, too.
    let passphrase = passphrase.map(from_descriptor).transpose().map_err(NodeKeyError::from)?;
    if config.clock_offset_ms != 0 {
        tracing::warn!(offset_ms = config.clock_offset_ms, "testing: this node's wall clock is wrong on purpose");
        clock::set_offset(config.clock_offset_ms);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(RuntimeError::Threads)?;
    // Do this before opening the disk, which may take a while. SIGTERM still ends the process during that time, because
    // nothing is running yet.
    let hangups = {
        let _runtime = runtime.enter();
        signal(SignalKind::hangup()).map_err(RuntimeError::Threads)?
    };
    runtime.spawn(ignore_hangups(hangups));
    // Open the key once, because a token limits the number of attempts.
    let key = node_key::open(&config.key_file, passphrase.as_ref())?;
    drop(passphrase);
    let opened = open_when_there_is_space(&config, &key)?;
    drop(key);
    let outcome = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(RuntimeError::Threads)?;
        let mut running = Running::start(opened)?;
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = tokio::signal::ctrl_c() => tracing::info!("interrupted: stopping"),
            ended = running.ended() => return Err(ended),
        }
        running.stop().await
    });
    runtime.shutdown_timeout(Duration::from_millis(300));
    outcome
}

/// Ignores SIGHUP, which closing terminals and log rotation send, and which would otherwise end the process.
async fn ignore_hangups(mut hangups: Signal) {
    while hangups.recv().await.is_some() {
        tracing::info!(
            "ignoring SIGHUP; the configuration is only read at the start, so restart the node to apply changes"
        );
    }
}

/// A node that is running on the current asynchronous runtime.
#[derive(Debug)]
pub struct Running {
    node: Arc<Node>,
    /// The address of the native API.
    door: SocketAddr,
    doors: Vec<OpenListener>,
    core_ended: oneshot::Receiver<Result<(), DiskError>>,
    critical: CriticalTasks,
    tasks: Vec<JoinHandle<()>>,
    _data: DataDir,
}

impl Running {
    /// Opens the disk and starts the node, for callers on an asynchronous runtime.
    ///
    /// # Errors
    /// [`RuntimeError`].
    pub async fn open_and_start(config: Config) -> Result<Self, RuntimeError> {
        let opened = tokio::task::spawn_blocking(move || open(config)).await.map_err(|_| RuntimeError::Core)??;
        Self::start(opened)
    }

    /// Starts the core, the connections to other nodes and the doors.
    ///
    /// # Errors
    /// [`RuntimeError`]. Nothing is left running in that case.
    pub fn start(opened: Opened) -> Result<Self, RuntimeError> {
        let Opened {
            mut config,
            identity,
            stored,
            disk,
            audit,
            keeper,
            forwarding,
            addresses,
            custodian,
            metrics,
            is_restored,
            warnings,
            data,
        } = opened;
        let me = identity.principal();
        let replica_config = ReplicaConfig {
            identity: identity.clone(),
            mesh: config.mesh,
            clock_tolerance: config.clock_max_difference,
            refresh_after: config.refresh_after,
            rises: config.rises,
            tenant_keys: config.tenant_keys,
            tenant_creators: config.new_tenants,
        };
        log_addresses(&config);
        let cold_store = disk.cold_store();
        let restore = || Replica::restore_from(replica_config, stored, cold_store, clock::now(), &mut randomness());
        let (mut replica, first) = disk.archive.guard(restore)??;
        replica.set_limits(config.tenant_limits);
        let descriptors = Descriptors::of_this_process();
        limit_connections(&mut config, &descriptors);
        // Bind all ports before anything runs, so that a failure leaves nothing behind.
        let native = native::bind(&identity, &config)?;
        let door = native.address();
        let doors = [
            Some(native),
            config.console.as_ref().map(console::bind).transpose()?,
            // Other protocols for clients follow here.
        ];
        let mut transport = TransportConfig::new(Zeroizing::new(*identity.expose_seed()), vec![config.listen.mesh]);
        transport.limits = Limits { queue_frames: config.limits.peer_queue, ..Limits::default() };
        transport.limits.pending_inbound = transport.limits.pending_inbound.min(descriptors.unproven);
        let (transport, events) = Transport::start(transport)?;
        let (commands, receiver) = mpsc::channel(COMMAND_QUEUE);
        let health = Health::new(invite_of(&config), is_restored);
        // Measure this before the door opens, because monitoring would take zero for a full disk.
        if let Ok(space) = Space::of(data.path()) {
            health.keep_space(space);
        }
        let node = Arc::new(Node::new(Parts {
            me,
            identity: identity.clone(),
            mesh: config.mesh,
            clock_tolerance: config.clock_max_difference,
            metrics,
            audit,
            keeper,
            backups: Backups::of(&config.backup, data.path()),
            addresses,
            transport,
            commands,
            custodian,
            health,
            hardware: Hardware::new(&config),
            view: replica.view().clone(),
        }));
        for warning in warnings {
            node.warn(warning);
        }
        let stored = NodeData { store: disk.store.clone(), ciphertexts: disk.ciphertexts.clone() };
        let core = Core { replica, disk, node: node.clone(), commands: receiver, runtime: Handle::current() };
        core.refresh_membership();
        let (ended, core_ended) = oneshot::channel();
        let critical = CriticalTasks::new();
        std::thread::Builder::new()
            .name("core".to_owned())
            .spawn(move || {
                let outcome = core.run(first);
                // Sending fails only if the node was dropped.
                let _ = ended.send(outcome);
            })
            .map_err(RuntimeError::Threads)?;
        let tasks = start_tasks(&node, &critical, &config, &data, stored, events, forwarding);
        let idle = Duration::from_millis(config.limits.idle.0);
        let clients = Clients::new(config.limits.connections, idle, node.metrics.clients.clone());
        let open = |door: Door| door.open(node.clone(), clients.clone(), critical.watch("client connections"));
        let doors = doors.into_iter().flatten().map(open).collect();
        tracing::info!(node = %me, name = config.name, zone = %config.zone, %door, "serving");
        if let Some(console) = &config.console {
            tracing::info!(url = console.url, "serving the web console; sign in with `keymesh console login`");
        }
        Ok(Self { node, door, doors, core_ended, critical, tasks, _data: data })
    }

    /// Returns the node that the doors use.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.node.me
    }

    /// Returns the address on which the native API listens.
    pub fn door(&self) -> SocketAddr {
        self.door
    }

    /// Waits until the node cannot continue, and returns the reason.
    pub async fn ended(&mut self) -> RuntimeError {
        let error = tokio::select! {
            biased;
            core = &mut self.core_ended => match core {
                Ok(Err(error)) => error.into(),
                Ok(Ok(())) | Err(_) => RuntimeError::Core,
            },
            task = self.critical.ended() => RuntimeError::Task(task),
            why = audit_stopped(&self.node) => RuntimeError::Audit(why),
        };
        tracing::error!(%error, "the node is ending");
        error
    }

    /// Stops the node. It accepts no new requests, gives those in progress a short time to finish, and the core writes
    /// its last batch.
    ///
    /// # Errors
    /// [`RuntimeError::Disk`] if that batch could not be written.
    pub async fn stop(self) -> Result<(), RuntimeError> {
        let Self { node, door: _, doors, core_ended, critical: _, tasks, _data } = self;
        node.stop();
        let stopping = async {
            join_all(doors.into_iter().map(OpenListener::stop)).await;
            // Sending fails only if the core has already ended.
            let _ = node.commands.send(Command::Stop).await;
            let outcome = core_ended.await;
            node.transport.shutdown().await;
            outcome
        };
        let outcome = tokio::time::timeout(STOP_TIMEOUT, stopping).await;
        for task in tasks {
            task.abort();
            // The task holds the node, so the disk is only free once the task has ended.
            let _ = task.await;
        }
        match outcome {
            Ok(Ok(Err(error))) => Err(error.into()),
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Err(_)) => Err(RuntimeError::Core),
            Err(_) => {
                tracing::warn!("stopping took too long; unfinished requests were dropped");
                Ok(())
            }
        }
    }
}

/// Logs how other nodes and agents reach this one, unless they use the addresses on which it listens.
fn log_addresses(config: &Config) {
    if !config.reachable {
        tracing::info!("others cannot connect to this node ([advertise] in node.toml), so it connects to them");
    }
    if let Some(host) = config.also.as_ref().filter(|_| config.reachable) {
        tracing::info!(%host, "this node has a second host");
    }
    if config.advertise != config.listen {
        let (advertised, bound) = (config.advertise, config.listen);
        tracing::info!(
            "advertising this node at {} and {} ([advertise] in node.toml); it listens on {} and {}",
            advertised.mesh,
            advertised.door,
            bound.mesh,
            bound.door
        );
    }
}

/// Lowers the limit on connections to what the process can open.
fn limit_connections(config: &mut Config, descriptors: &Descriptors) {
    if config.limits.connections > descriptors.door {
        tracing::warn!(
            "limits.connections is {}, but this process may open only {} files, so the door accepts {} connections; \
             allow more with LimitNOFILE= (systemd), --ulimit nofile= (containers) or `ulimit -n`",
            config.limits.connections,
            descriptors.limit,
            descriptors.door
        );
        config.limits.connections = descriptors.door;
    }
}

/// Starts the tasks that run as long as the node.
fn start_tasks(
    node: &Arc<Node>,
    critical: &CriticalTasks,
    config: &Config,
    data: &DataDir,
    stored: NodeData,
    events: Events,
    forwarding: Vec<Forwarding>,
) -> Vec<JoinHandle<()>> {
    let (dir, key) = (data.path().to_path_buf(), config.key_file.clone());
    let files = health::Files { dir, key, store: stored.store.clone() };
    let own_addresses = addresses::own::follow(node.clone(), config.clone());
    let mut tasks = vec![
        critical.spawn("messages of other nodes", dispatch::events(node.clone(), events)),
        critical.spawn("hellos to other nodes", dispatch::hellos(node.clone(), stored.store.clone())),
        critical.spawn("addresses of other nodes", addresses::keep(node.clone())),
        critical.spawn("own addresses", own_addresses),
        critical.spawn("queries to the core", health::watch_core(node.clone())),
        critical.spawn("health", health::watch(node.clone(), files)),
        critical.spawn("ages of keys", lifetimes::watch(node.clone())),
        critical.spawn(
            "keys of issuers",
            issuers::follow(node.clone(), config.issuers.clone(), IssuerKeysFile::in_directory(data.path())),
        ),
        critical.spawn("introduction of new nodes", introduce::run(node.clone())),
        critical.spawn("index of the audit log", index_audit(node.clone())),
        critical.spawn("copies of audit records", record_copies::writer::run(node.clone())),
        critical.spawn("audit records of other nodes", record_copies::keeper::open(node.clone())),
    ];
    tasks.push(tokio::spawn(departure::check(node.clone())));
    if let Some(token) = &node.hardware {
        tasks.push(critical.spawn("hardware term", hardware::watch(node.clone(), token.clone())));
    }
    for forwarding in forwarding {
        tasks.push(critical.spawn("forwarding of audit records", forwarding.run(node.clone())));
    }
    if !config.backup.destinations.is_empty() {
        tasks.push(critical.spawn("versions in backups", crate::node::confirm_versions::run(node.clone())));
    }
    for writer in Writer::all(config, &node.backups, &stored, &node.identity) {
        tasks.push(critical.spawn("continuous backups", writer.run(node.clone())));
    }
    if !config.hints.is_empty() {
        let roster = RosterFile::new(data.path().join("hints.roster"), config.mesh);
        tasks.push(critical.spawn("hints", addresses::follow_hints(node.clone(), config.hints.clone(), roster)));
    }
    tasks
}

/// Opens the disk. If it is full, waits for free space, because the supervisor might give up restarting the node.
fn open_when_there_is_space(config: &Config, key: &NodeKey) -> Result<Opened, RuntimeError> {
    let mut is_logged = false;
    loop {
        match open_with(config.clone(), key) {
            Err(RuntimeError::Disk(error)) if error.is_full() => {
                if !is_logged {
                    tracing::error!(%error, "the disk is full; this node starts when there is free space");
                }
                is_logged = true;
                std::thread::sleep(FULL_DISK_RETRY_DELAY);
            }
            outcome => return outcome,
        }
    }
}

/// Waits until the audit log accepts no more records in this process, and returns the reason. Only a new process can
/// determine what reached the disk.
async fn audit_stopped(node: &Node) -> String {
    loop {
        if let Some(why) = node.audit.stopped() {
            return why;
        }
        tokio::time::sleep(AUDIT_CHECK_INTERVAL).await;
    }
}

/// Keeps the index of the audit log up to date, so that the first query does not have to wait until a long log has been
/// read.
async fn index_audit(node: Arc<Node>) {
    while node.index_audit().await.is_ok() {
        tokio::time::sleep(AUDIT_INDEX_INTERVAL).await;
    }
    std::future::pending().await
}

/// Returns the path of the file with which operators admit this node. It is next to the data directory if the key is
/// elsewhere, for example among the service's credentials.
fn invite_of(config: &Config) -> PathBuf {
    let [next_to_key, next_to_data] = [&config.key_file, &config.data_dir].map(|path| path.with_file_name(INVITE_FILE));
    let path = if next_to_key.is_file() { next_to_key } else { next_to_data };
    std::path::absolute(&path).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::MeshId;

    use super::*;
    use crate::config::Addresses;

    #[test]
    fn the_invite_is_found_if_the_key_is_a_credential() {
        let folder = tempfile::tempdir().expect("a folder");
        let address = SocketAddr::from(([127, 0, 0, 1], 7400));
        let (mesh, zone) = (MeshId::from_bytes([1; 32]), "own/hall-1".parse().expect("a zone"));
        let listen = Addresses { mesh: address, door: address };
        let mut config = Config::new(folder.path(), mesh, "n1".into(), zone, listen);
        assert_eq!(invite_of(&config), folder.path().join("invite.json"));
        config.key_file = "/run/credentials/keymesh.service/node.key".into();
        assert_eq!(invite_of(&config), folder.path().join("invite.json"));
    }
}
