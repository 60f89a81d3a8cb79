//! The process on a worker. It starts without the driver and without gateways, because all volumes of the node depend on it.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use keymesh_gateway::http::HttpProtocol;
use keymesh_listener::{Clients, Listener};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::config::Config;
use crate::failure::{Failure, Result};
use crate::proxy::Proxy;
use crate::volume::Worker;
use crate::{grpc, monitoring};

/// kubelet opens a connection for each call. Further ones wait.
const MAX_CONNECTIONS: usize = 1024;
const MONITORING_CONNECTIONS: usize = 32;
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// Time that openings get to finish. Kubernetes kills the process after 30 seconds, which is safe, too.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves kubelet until SIGTERM or Ctrl-C.
pub async fn run(config: Config) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).map_err(Failure::failed)?;
    fs::create_dir_all(&config.work).map_err(Failure::io("create", &config.work))?;
    let (path, address) = (config.socket(), config.monitoring);
    let proxy = Arc::new(Proxy::new(Worker::new(config, Handle::current())?));
    let socket = keymesh_gateway::grpc::socket::bind(&path, 0o600).map_err(Failure::io("listen on", &path))?;
    let listener = address.map(|address| Listener::bind_plain(address, "monitoring")).transpose();
    let _monitoring = listener.map_err(Failure::failed)?.map(|listener| {
        let clients = Clients::new(MONITORING_CONNECTIONS, IDLE_TIMEOUT, Arc::default());
        listener.serve(HttpProtocol::new(monitoring::start(proxy.clone())), clients, ())
    });
    tracing::info!(socket = %path.display(), "serving kubelet");
    let ((_stop, stopped), worker) = (watch::channel(false), proxy.worker.clone());
    let answer = move |request| {
        let proxy = proxy.clone();
        grpc::answer(request, move |method, call| proxy.clone().answer(method, call))
    };
    tokio::spawn(keymesh_gateway::grpc::serve(socket, MAX_CONNECTIONS, stopped, answer));
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    tracing::info!("stopping; mounted volumes stay open");
    let _ = tokio::time::timeout(STOP_TIMEOUT, worker.finish()).await;
    Ok(())
}
