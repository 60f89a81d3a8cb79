//! A running gateway: it reads its key, opens its service and listeners, and runs until it is stopped.

mod listeners;

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use keymesh_access::{AddressCache, NodePool, Times};
use keymesh_agent::machine_key::{CheckError, MachineKey};
use keymesh_client::client::Trust;
use keymesh_client::keyfile::KeyFileError;
use keymesh_client::known_history::Fingerprint;
use keymesh_client::system::wall;
use tokio::signal::unix::{SignalKind, signal};

use self::listeners::{Listeners, certificates, certified_names};
use crate::authority::{self, AuthorityError};
use crate::config::Config;
use crate::logins::check_issuers;
use crate::mesh::{MeshService, MeshSettings, THREADS, admins_file};
use crate::service::{Health, KeyService as _};
use crate::tls::CertificateError;

/// Time limit for finding a node.
const FIND_NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a gateway cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// The machine is not enrolled yet.
    #[error(
        "there is no agent's key in {path}, so this machine is not enrolled; run `keymesh-agent identity new` and \
         `keymesh-agent enrol --ticket FILE`, or set `identity`", path = path.display()
    )]
    NotEnrolled { path: PathBuf },
    #[error(transparent)]
    Key(#[from] KeyFileError),
    #[error("cannot use {path}: {source}", path = path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error("[{protocol}]: {source}")]
    Certificate { protocol: &'static str, source: CertificateError },
    #[error("[{protocol}]: cannot listen on {address}: {what}")]
    Listen { protocol: &'static str, address: SocketAddr, what: String },
    #[error("cannot start the gateway's threads: {0}")]
    Threads(#[source] io::Error),
    /// A task ended without which the gateway would not work correctly.
    #[error("the task for {0} ended unexpectedly; restart the gateway and report the log")]
    Task(&'static str),
    /// The custodians do not serve the gateway.
    #[error("{0}")]
    NotServed(String),
}

impl GatewayError {
    /// Returns true if the configuration or the machine must change before another attempt.
    pub fn is_configuration(&self) -> bool {
        !matches!(self, Self::Threads(_) | Self::Task(_) | Self::NotServed(_))
    }
}

/// Runs a gateway until SIGTERM or Ctrl-C. The process may open `files` at a time.
///
/// # Errors
/// [`GatewayError`].
pub fn run(config: &Config, files: u64) -> Result<(), GatewayError> {
    block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(GatewayError::Threads)?;
        let hangups = signal(SignalKind::hangup()).map_err(GatewayError::Threads)?;
        let service = open_service(config)?;
        let mut gateway = Listeners::open(config, service, files, hangups)?;
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = tokio::signal::ctrl_c() => tracing::info!("interrupted: stopping"),
            ended = gateway.ended() => return Err(ended),
        }
        gateway.stop().await;
        Ok(())
    })
}

/// Replaces the admins and roots that the gateway remembers by those that the custodians show, if they have this fingerprint.
///
/// # Errors
/// [`GatewayError`].
pub fn confirm(config: &Config, fingerprint: Fingerprint) -> Result<String, GatewayError> {
    let folder = temporary_state(config)?;
    let without_memory = Config { state: folder.path().to_owned(), ..config.clone() };
    let refused = |reason: &str| GatewayError::NotServed(format!("nothing was changed: {reason}"));
    let shown = block_on(async {
        open_service(&without_memory)?.learn_history().await.map_err(|error| {
            refused(&format!("the custodians cannot be read ({error}); `keymesh-gateway check` tells more"))
        })
    })?;
    let shown = shown
        .ok_or_else(|| refused("too few custodians of this gateway's keyrings show the same history; try again"))?;
    if shown.fingerprints.history != fingerprint {
        return Err(refused(
            "the history that the nodes show has another fingerprint; ask again for the fingerprint for gateways. If it still \
             differs, this gateway and that admin see different histories",
        ));
    }
    let unusable = |error| GatewayError::File { path: config.state.clone(), source: io::Error::other(error) };
    admins_file(&config.state).overrule(config.tenant, &shown.history).map_err(unusable)?;
    Ok(format!("The gateway now follows the history {fingerprint}. If it is running, that takes up to a minute."))
}

/// Creates a state directory for a command that runs next to the service.
fn temporary_state(config: &Config) -> Result<tempfile::TempDir, GatewayError> {
    // Files that root creates in the state directory would be unreadable for the service.
    let folder = tempfile::tempdir();
    let folder = folder.map_err(|source| GatewayError::File { path: std::env::temp_dir(), source })?;
    // The service trusts only nodes that follow from the roster that it remembers.
    let [remembered, copy] =
        [config.state.as_path(), folder.path()].map(|state| address_cache(config, state).roster_file());
    if let Some(pin) = remembered.read() {
        copy.write(&pin);
    }
    Ok(folder)
}

/// Checks the configuration, its files, and whether custodians serve this gateway. Returns a summary.
///
/// # Errors
/// [`GatewayError`].
pub fn check(config: &Config) -> Result<String, GatewayError> {
    let folder = temporary_state(config)?;
    let names = certified_names(config);
    if let Some(problem) = authority::not_valid_yet(&config.state, wall()).filter(|_| !names.is_empty()) {
        return Err(GatewayError::File { path: config.state.clone(), source: io::Error::other(problem) });
    }
    let ending = if names.is_empty() { None } else { authority::check_end(&config.state, wall())? };
    let warnings = authority::warning_about(&config.state, &names).into_iter().chain(ending);
    // The service accepts only custodians that follow from the history that it remembers.
    let [admins, copy_of_admins] = [config.state.as_path(), folder.path()].map(admins_file);
    let unusable = |error| GatewayError::File { path: config.state.clone(), source: io::Error::other(error) };
    if let Some(known) = admins.history(&config.tenant).map_err(unusable)? {
        copy_of_admins.overrule(config.tenant, &known).map_err(unusable)?;
    }
    let state = config.state.display().to_string();
    let config = Config { state: folder.path().to_owned(), ..config.clone() };
    block_on(async {
        let service = open_service(&config)?;
        certificates(&config)?;
        service.read_clients().await;
        match service.health() {
            Health::Serving => {}
            Health::Unreachable { reason } | Health::Rejected { reason } => {
                // The user has to change the originals of these files.
                return Err(GatewayError::NotServed(reason.replace(&config.state.display().to_string(), &state)));
            }
        }
        let names: Vec<String> =
            service.all_clients().iter().map(|client| format!("{} ({})", client.name, client.protocol)).collect();
        let summary = match names.is_empty() {
            true => {
                "The configuration is valid and custodians serve this gateway, but it has no clients yet.".to_owned()
            }
            false => {
                format!("The configuration is valid and custodians serve this gateway.\nClients: {}", names.join(", "))
            }
        };
        let warnings = warnings.chain(service.doubt().await).chain(check_issuers(&*service, &config.issuers).await);
        Ok(warnings.map(|warning| format!("WARNING: {warning}")).chain([summary]).collect::<Vec<_>>().join("\n"))
    })
}

fn block_on<T>(work: impl Future<Output = Result<T, GatewayError>>) -> Result<T, GatewayError> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.enable_all().max_blocking_threads(THREADS + 64).build().map_err(GatewayError::Threads)?;
    let done = runtime.block_on(work);
    // Do not wait for requests whose callers are gone.
    runtime.shutdown_background();
    done
}

fn address_cache(config: &Config, state: &Path) -> AddressCache {
    AddressCache::beside(&state.join("gateway.key"), config.mesh).with_names(config.names.clone())
}

fn open_service(config: &Config) -> Result<Arc<MeshService>, GatewayError> {
    let key = MachineKey::load(&config.identity, config.metadata, config.confidential.as_ref())
        .map_err(|error| match error {
            KeyFileError::Io { path, source, .. } if source.kind() == io::ErrorKind::NotFound => {
                GatewayError::NotEnrolled { path }
            }
            error => error.into(),
        })?
        .copied_from(&config.original_identity);
    let state = config.state.as_path();
    let unusable = |source| GatewayError::File { path: state.to_owned(), source };
    fs::create_dir_all(state).map_err(unusable)?;
    let memory = address_cache(config, state);
    let pool = NodePool {
        candidates: config.nodes.clone(),
        trust: Trust::Mesh(config.mesh),
        zone: config.zone.clone(),
        times: Times { total: FIND_NODE_TIMEOUT, ..Times::default() },
        memory: Some(memory),
        is_open: true,
    };
    let (mesh, tenant, root) = (config.mesh, config.tenant, config.root);
    let identity = match key.for_requests(&pool, tenant) {
        Ok(identity) => identity,
        Err(CheckError::Copy(reason)) => return Err(GatewayError::NotServed(reason.to_string())),
        // A gateway has to start while the mesh is down. A cloud that identifies machines would have responded.
        Err(CheckError::Nodes(_)) => key.with_proofs(),
    };
    let service = MeshService::new(MeshSettings { mesh, tenant, identity, pool, root, state });
    service.map(Arc::new).map_err(unusable)
}
