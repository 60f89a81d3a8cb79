//! The listeners of a gateway, one for each configured protocol, and the tasks that keep clients and certificates
//! current.
//!
//! Protocols are started here and know nothing of the configuration. To add one, write its directory and start it in
//! [`Listeners::open`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use keymesh_client::system::wall;
use keymesh_listener::{BindError, Clients, Counters, Listener, OpenListener, Protocol};
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::GatewayError;
use crate::authority::{self, Authority, IssuedCertificate, LOCAL_NAMES};
use crate::config::{Config, SecureAddress};
use crate::http::HttpProtocol;
use crate::logins::follow_issuers;
use crate::mesh::MeshService;
use crate::metrics::{MeteredService, Metrics};
use crate::monitoring::{self, Monitored};
use crate::service::KeyService;
use crate::tls::{self, CertificateSource, ClientCertificates, ListenerCertificate};
use crate::{grpc, kmip, kms2, tang, vault, xks};

/// Maximum number of connections of all clients.
const MAX_CONNECTIONS: usize = 8192;
/// Time after which an idle connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// Time that calls of Kubernetes get to finish when the gateway stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A protocol with TLS.
#[derive(Debug)]
pub(crate) enum SecureProtocol {
    Kmip {
        /// The names of the clients whose new keys are active at once.
        active: BTreeSet<String>,
    },
    Vault,
    Xks,
}

impl SecureProtocol {
    /// Returns the name of its table in the configuration.
    fn name(&self) -> &'static str {
        match self {
            Self::Kmip { .. } => "kmip",
            Self::Vault => "vault",
            Self::Xks => "xks",
        }
    }
}

/// A listener with its certificate.
#[derive(Debug)]
pub(crate) struct Certified {
    protocol: SecureProtocol,
    address: SocketAddr,
    certificate: Arc<ListenerCertificate>,
}

/// Loads the certificates of all listeners. The listeners of one protocol share the certificate that the gateway issues.
pub fn certificates(config: &Config) -> Result<Vec<Certified>, GatewayError> {
    let names = certified_names(config);
    // The gateway starts anyway, because its own clock may be the wrong one.
    let early = authority::not_valid_yet(&config.state, wall()).filter(|_| !names.is_empty());
    for warning in authority::warning_about(&config.state, &names).into_iter().chain(early) {
        tracing::warn!("{warning}");
    }
    let mut issued: BTreeMap<&str, Arc<ListenerCertificate>> = BTreeMap::new();
    let mut loaded = Vec::new();
    for (protocol, address) in secure_addresses(config) {
        let name = protocol.name();
        let open = |source| {
            ListenerCertificate::open(source).map_err(|source| GatewayError::Certificate { protocol: name, source })
        };
        let certificate = match (&address.files, issued.get(name)) {
            (Some((certificate, key)), _) => {
                open(CertificateSource::Files { certificate: certificate.clone(), key: key.clone() })?
            }
            (None, Some(certificate)) => certificate.clone(),
            (None, None) => {
                let own = secure_addresses(config).filter(|(other, _)| other.name() == name);
                let own = names_of(own.map(|(_, address)| address));
                let own = IssuedCertificate::new(Authority::open(&config.state, &names)?, &config.state, name, own);
                let certificate = open(CertificateSource::Authority(Box::new(own)))?;
                issued.insert(name, certificate.clone());
                certificate
            }
        };
        if certificate.ends_soon() {
            tracing::warn!("the certificate of [{name}] ends within 30 days; replace its file");
        }
        loaded.push(Certified { protocol, address: address.listen, certificate });
    }
    Ok(loaded)
}

fn secure_addresses(config: &Config) -> impl Iterator<Item = (SecureProtocol, &SecureAddress)> {
    let kmip = config.kmip.iter().map(|one| (SecureProtocol::Kmip { active: one.active.clone() }, &one.address));
    let vault = config.vault.iter().map(|address| (SecureProtocol::Vault, address));
    kmip.chain(vault).chain(config.xks.iter().map(|address| (SecureProtocol::Xks, address)))
}

/// Returns all names for which the gateway issues certificates.
pub(crate) fn certified_names(config: &Config) -> Vec<String> {
    names_of(secure_addresses(config).map(|(_, address)| address))
}

/// Returns the names in a certificate that the gateway issues for these addresses, each once: first those in the
/// configuration, then those of this machine.
fn names_of<'c>(addresses: impl Iterator<Item = &'c SecureAddress>) -> Vec<String> {
    let addresses: Vec<_> = addresses.filter(|address| address.files.is_none()).collect();
    if addresses.is_empty() {
        return Vec::new();
    }
    let mut names: Vec<String> = addresses.iter().flat_map(|address| address.names.clone()).collect();
    // The service may not see the first file.
    let host = ["/proc/sys/kernel/hostname", "/etc/hostname"].iter().find_map(|path| fs::read_to_string(path).ok());
    let host = host.unwrap_or_default();
    names.extend(Some(host.trim().to_owned()).filter(|host| !host.is_empty() && host.is_ascii()));
    let listening = addresses.iter().map(|address| address.listen.ip()).filter(|ip| !ip.is_unspecified());
    names.extend(listening.map(|ip| ip.to_string()));
    names.extend(LOCAL_NAMES.map(str::to_owned));
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

/// The open listeners of a gateway, and its tasks.
#[derive(Debug)]
pub(crate) struct Listeners {
    open: Vec<OpenListener>,
    /// Tasks that never end while the gateway works.
    tasks: JoinSet<&'static str>,
    stop: watch::Sender<bool>,
    sockets: Vec<PathBuf>,
}

impl Listeners {
    /// Opens all configured listeners.
    pub fn open(config: &Config, service: Arc<MeshService>, files: u64, hangups: Signal) -> Result<Self, GatewayError> {
        let (metrics, counters) = (Arc::new(Metrics::default()), Arc::new(Counters::default()));
        let metered: Arc<dyn KeyService> = Arc::new(MeteredService::new(service.clone(), metrics.clone()));
        // Connections to nodes, files and sockets need descriptors, too.
        let connections = MAX_CONNECTIONS.min(usize::try_from(files / 2).unwrap_or(MAX_CONNECTIONS)).max(16);
        let clients = Clients::new(connections, IDLE_TIMEOUT, counters.clone());
        let certified = certificates(config)?;
        let mut listeners =
            Self { open: Vec::new(), tasks: JoinSet::new(), stop: watch::Sender::new(false), sockets: Vec::new() };
        for listener in &certified {
            let service = metered.clone();
            match &listener.protocol {
                SecureProtocol::Kmip { active } => {
                    let server = kmip::Server::new(service).activate_keys_of(active.clone());
                    listeners.secure(listener, server, &clients)?;
                }
                SecureProtocol::Vault => {
                    listeners.secure(listener, HttpProtocol::new(vault::router(service)), &clients)?;
                }
                SecureProtocol::Xks => {
                    listeners.secure(listener, HttpProtocol::new(xks::router(service)), &clients)?;
                }
            }
        }
        for address in &config.tang {
            listeners.plain("tang", *address, tang::router(metered.clone()), &clients)?;
        }
        for socket in &config.kms_v2 {
            let listener = grpc::socket::bind(&socket.socket, socket.mode);
            let listener = listener.map_err(|source| GatewayError::File { path: socket.socket.clone(), source })?;
            listeners.sockets.push(socket.socket.clone());
            let serving = kms2::serve(metered.clone(), socket.client.clone(), listener, listeners.stop.subscribe());
            listeners.tasks.spawn(async move {
                serving.await;
                "[kms-v2]"
            });
            tracing::info!(socket = %socket.socket.display(), client = socket.client, "listening for [kms-v2]");
        }
        if let Some(address) = config.monitoring {
            let certificates = certified.iter().map(|one| (one.protocol.name(), one.certificate.clone()));
            let (service, certificates) = (service.clone(), certificates.collect());
            let monitored = Monitored { service, metrics, connections: counters, certificates };
            listeners.plain("monitoring", address, monitoring::router(Arc::new(monitored)), &clients)?;
        }
        let issuers = follow_issuers(service.clone(), config.issuers.clone());
        listeners.tasks.spawn(async move {
            issuers.await;
            "the keys of issuers"
        });
        listeners.tasks.spawn(async move {
            service.follow_clients().await;
            "the list of clients"
        });
        let certificates = certified.into_iter().map(|one| one.certificate).collect();
        listeners.tasks.spawn(refresh(certificates, hangups));
        Ok(listeners)
    }

    fn secure(
        &mut self,
        Certified { protocol, address, certificate }: &Certified,
        server: impl Protocol,
        clients: &Clients,
    ) -> Result<(), GatewayError> {
        let (requested, alpn) = match protocol {
            SecureProtocol::Kmip { .. } => (ClientCertificates::Requested, None),
            SecureProtocol::Vault | SecureProtocol::Xks => (ClientCertificates::Ignored, Some("http/1.1")),
        };
        let (protocol, address) = (protocol.name(), *address);
        let failed = |what: String| GatewayError::Listen { protocol, address, what };
        let config = tls::config(certificate.clone(), requested, alpn).map_err(|error| failed(error.to_string()))?;
        let listener = Listener::bind(address, protocol, config).map_err(|error| failed(explain(error)))?;
        tracing::info!(address = %listener.address(), "listening for [{protocol}]");
        self.open.push(listener.serve(server, clients.clone(), ()));
        Ok(())
    }

    fn plain(
        &mut self,
        protocol: &'static str,
        address: SocketAddr,
        router: Router,
        clients: &Clients,
    ) -> Result<(), GatewayError> {
        let listener = Listener::bind_plain(address, protocol);
        let listener = listener.map_err(|error| GatewayError::Listen { protocol, address, what: explain(error) })?;
        tracing::info!(address = %listener.address(), "listening for [{protocol}]");
        self.open.push(listener.serve(HttpProtocol::new(router), clients.clone(), ()));
        Ok(())
    }

    /// Waits until a task ends, which happens only after an error in this program.
    pub async fn ended(&mut self) -> GatewayError {
        match self.tasks.join_next().await {
            Some(Ok(task)) => GatewayError::Task(task),
            Some(Err(_)) | None => GatewayError::Task("a protocol"),
        }
    }

    /// Accepts no more connections, and gives requests in progress a short time to finish.
    pub async fn stop(self) {
        let Self { open, mut tasks, stop, sockets } = self;
        stop.send_replace(true);
        let mut closing: JoinSet<()> = open.into_iter().map(OpenListener::stop).collect();
        while closing.join_next().await.is_some() {}
        // Only the task of each socket ends.
        let others = tasks.len().saturating_sub(sockets.len());
        let finished = async { while tasks.len() > others && tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(STOP_TIMEOUT, finished).await.is_err() {
            tracing::warn!("stopping took too long; unfinished requests were dropped");
        }
        sockets.iter().for_each(|socket| _ = fs::remove_file(socket));
    }
}

fn explain(error: BindError) -> String {
    match error {
        BindError::AddressInUse { .. } => {
            "the address is in use; stop the process that uses it, or change `listen`".to_owned()
        }
        BindError::Listen { source, .. } => source.to_string(),
        BindError::Certificate(what) => what,
    }
}

/// Loads changed certificates, regularly and after each SIGHUP. Never ends.
async fn refresh(certificates: Vec<Arc<ListenerCertificate>>, mut hangups: Signal) -> &'static str {
    loop {
        tokio::select! {
            () = tokio::time::sleep(tls::CHECK_INTERVAL) => {}
            _ = hangups.recv() => tracing::info!("SIGHUP: looking for changed certificates"),
        }
        let certificates = certificates.clone();
        let refreshed = tokio::task::spawn_blocking(move || certificates.iter().for_each(|one| one.refresh())).await;
        if refreshed.is_err() {
            return "certificates";
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateways_certificate_names_the_machine() {
        let listen = "10.0.0.5:8200".parse().expect("an address");
        let address = SecureAddress { listen, files: None, names: vec!["vault.example".to_owned()] };
        let names = names_of([&address].into_iter());
        assert_eq!(names[0], "vault.example", "it becomes the subject");
        for name in ["10.0.0.5", "localhost"] {
            assert!(names.contains(&name.to_owned()), "{names:?}");
        }
    }

    #[tokio::test]
    async fn an_idle_gateway_waits_for_no_task_when_it_stops() {
        let tasks = (0..3).map(|_| std::future::pending()).collect();
        let listeners = Listeners { open: Vec::new(), tasks, stop: watch::Sender::new(false), sockets: Vec::new() };
        assert!(tokio::time::timeout(STOP_TIMEOUT / 2, listeners.stop()).await.is_ok());
    }
}
