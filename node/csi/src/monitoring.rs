//! `/healthz`, `/livez` and `/metrics`. A thread probes the driver and the gateways, so that an alert comes before a pod moves.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use keymesh_listener::metrics::{Page, VALID};
use prometheus::{IntCounterVec, Opts};

use crate::failure::{Failure, Kind, Result};
use crate::messages::{EXPAND, PUBLISH, STAGE, STATS, UNPUBLISH, UNSTAGE};
use crate::proxy::Proxy;
use crate::volume::Worker;

const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Counts kubelet's calls about volumes.
pub struct Calls(IntCounterVec);

impl Default for Calls {
    fn default() -> Self {
        let options = Opts::new("keymesh_csi_calls_total", "Calls of kubelet about volumes, by outcome.");
        let calls = Self(IntCounterVec::new(options, &["call", "volume", "outcome"]).expect(VALID));
        // Prometheus sees no increase in a series that begins with 1.
        for method in [STAGE, PUBLISH, UNPUBLISH, UNSTAGE, EXPAND, STATS] {
            for failure in Kind::ALL.map(Some).into_iter().chain([None]) {
                [false, true].into_iter().for_each(|is_encrypted| _ = calls.counter(method, is_encrypted, failure));
            }
        }
        calls
    }
}

impl Calls {
    pub fn count(&self, method: &str, is_encrypted: bool, failure: Option<Kind>) {
        self.counter(method, is_encrypted, failure).inc();
    }

    fn counter(&self, method: &str, is_encrypted: bool, failure: Option<Kind>) -> prometheus::IntCounter {
        let (call, volume) =
            (method.rsplit('/').next().unwrap_or(method), if is_encrypted { "encrypted" } else { "plain" });
        self.0.with_label_values(&[call, volume, failure.map_or("ok", Kind::name)])
    }
}

/// The results of the last probes.
#[derive(Clone)]
struct Probes {
    driver: Result<()>,
    gateways: Vec<Result<()>>,
}

impl Probes {
    fn take(worker: &Worker) -> Self {
        let gateways = worker.gateways.addresses.iter().map(|address| worker.gateways.probe(address));
        Self { driver: worker.probe_driver(), gateways: gateways.collect() }
    }
}

struct Monitored {
    proxy: Arc<Proxy>,
    probes: Mutex<Probes>,
}

impl Monitored {
    fn probes(&self) -> Probes {
        self.probes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Starts to probe, and returns the pages.
pub fn start(proxy: Arc<Proxy>) -> Router {
    let unknown = Err(Failure::unavailable("keymesh-csi has just started"));
    let probes = Probes { driver: unknown.clone(), gateways: vec![unknown; proxy.worker.gateways.addresses.len()] };
    let monitored = Arc::new(Monitored { proxy, probes: Mutex::new(probes) });
    let probed = monitored.clone();
    thread::spawn(move || {
        loop {
            let probes = Probes::take(&probed.proxy.worker);
            *probed.probes.lock().unwrap_or_else(PoisonError::into_inner) = probes;
            thread::sleep(PROBE_INTERVAL);
        }
    });
    // A restart helps only if the process does not answer.
    let router = Router::new().route("/livez", get(|| async { "ok\n" }));
    router.route("/healthz", get(health)).route("/metrics", get(metrics)).with_state(monitored)
}

async fn health(State(monitored): State<Arc<Monitored>>) -> (StatusCode, String) {
    let Probes { driver, gateways } = monitored.probes();
    let serves = driver.is_ok() && gateways.iter().any(Result::is_ok);
    let problems: String =
        gateways.into_iter().chain([driver]).filter_map(|probe| Some(probe.err()?.text + "\n")).collect();
    if serves { (StatusCode::OK, format!("ok\n{problems}")) } else { (StatusCode::SERVICE_UNAVAILABLE, problems) }
}

async fn metrics(State(monitored): State<Arc<Monitored>>) -> String {
    let (page, proxy, Probes { driver, gateways }) = (Page::default(), &monitored.proxy, monitored.probes());
    page.add(&proxy.calls.0);
    let build = [([env!("CARGO_PKG_VERSION").to_owned()], 1.0)];
    page.gauges("keymesh_csi_build_info", "The running version. Always 1.", ["version"], build);
    page.gauge("keymesh_csi_driver_up", "1 if the driver answered the last probe.", driver.is_ok().into());
    let addresses = proxy.worker.gateways.addresses.iter().map(|address| [address.authority().to_owned()]);
    let up = addresses.zip(gateways.iter().map(|probe| f64::from(probe.is_ok())));
    page.gauges("keymesh_csi_gateway_up", "1 if the gateway was serving at the last probe.", ["gateway"], up);
    if let Ok(mounted) = proxy.worker.mounted() {
        page.gauge("keymesh_csi_mounted_volumes", "Encrypted volumes that are mounted on this worker.", mounted as u64);
    }
    page.text()
}
