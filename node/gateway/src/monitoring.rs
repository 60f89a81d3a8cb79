//! `/healthz`, `/livez` and `/metrics`, for load balancers and Prometheus.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use keymesh_client::system::wall;
use keymesh_listener::Counters;
use keymesh_listener::metrics::Page;
use keymesh_wire::body::Credential;

use crate::mesh::MeshService;
use crate::metrics::Metrics;
use crate::service::{Health, KeyService as _};
use crate::tls::ListenerCertificate;

/// What the pages show.
#[derive(Debug)]
pub struct Monitored {
    pub service: Arc<MeshService>,
    pub metrics: Arc<Metrics>,
    pub connections: Arc<Counters>,
    /// The certificates, each with the name of its protocol.
    pub certificates: Vec<(&'static str, Arc<ListenerCertificate>)>,
}

/// Returns the pages.
pub fn router(monitored: Arc<Monitored>) -> Router {
    let router = Router::new().route("/healthz", get(health)).route("/metrics", get(metrics));
    // A restart helps only if the process does not answer.
    router.route("/livez", get(|| async { "ok\n" })).with_state(monitored)
}

async fn health(State(monitored): State<Arc<Monitored>>) -> (StatusCode, String) {
    match monitored.service.health() {
        Health::Serving => (StatusCode::OK, "ok\n".to_owned()),
        Health::Unreachable { reason } | Health::Rejected { reason } => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"))
        }
    }
}

async fn metrics(State(monitored): State<Arc<Monitored>>) -> String {
    let (page, service) = (Page::default(), &monitored.service);
    monitored.metrics.add_to(&page);
    let build = [([env!("CARGO_PKG_VERSION").to_owned()], 1.0)];
    page.gauges("keymesh_gateway_build_info", "The running version. Always 1.", ["version"], build);
    let present = match service.health() {
        Health::Serving => "serving",
        Health::Unreachable { .. } => "unreachable",
        Health::Rejected { .. } => "rejected",
    };
    let states = ["serving", "unreachable", "rejected"].map(|state| ([state.to_owned()], f64::from(state == present)));
    let help = "1 for the present state of the connection to the custodians.";
    page.gauges("keymesh_gateway_health", help, ["state"], states);
    let help = "Seconds since the custodians last confirmed the list of clients.";
    page.gauge("keymesh_gateway_clients_age_seconds", help, wall().0.saturating_sub(service.confirmed().0) / 1000);
    let ends = monitored.certificates.iter().enumerate().map(|(place, (protocol, certificate))| {
        ([(*protocol).to_owned(), place.to_string()], (certificate.until().0 / 1000) as f64)
    });
    let help = "End of the listeners' certificates, in seconds since 1970.";
    page.gauges("keymesh_gateway_certificate_end_seconds", help, ["protocol", "listener"], ends);
    let open = monitored.connections.open.load(Ordering::Relaxed);
    page.gauge("keymesh_gateway_connections", "Open connections of clients.", open);
    let refused = monitored.connections.refused.load(Ordering::Relaxed);
    page.gauge("keymesh_gateway_connections_refused", "Connections refused because there were too many.", refused);
    let logins = service.logins().report();
    page.gauge("keymesh_gateway_unreachable_issuers", "Issuers whose keys cannot be fetched.", logins.failing as u64);
    let outcomes = logins.outcomes.iter().map(|(outcome, count)| ([outcome.to_string()], *count as f64));
    page.counters("keymesh_gateway_logins_total", "Logins with issuers' tokens, by outcome.", ["outcome"], outcomes);
    add_clients(&page, service);
    page.text()
}

fn add_clients(page: &Page, service: &MeshService) {
    let (mut ends, mut shares, mut throttled) = (Vec::new(), Vec::new(), Vec::new());
    for client in service.all_clients() {
        let (labels, used) = ([client.name.clone(), client.keyring.short()], service.used_by(&client));
        // The client stops working at this time unless an admin acts.
        let end = client.credentials.iter().filter_map(Credential::until).chain(client.until).min();
        ends.extend(end.map(|end| (labels.clone(), (end.0 / 1000) as f64)));
        shares.push((labels.clone(), used.items as f64 / f64::from(client.hourly.max(1))));
        throttled.push((labels, f64::from(used.is_throttled)));
    }
    let labels = ["client", "keyring"];
    let help = "Earliest end of a client's registration or certificate, in seconds since 1970.";
    page.gauges("keymesh_gateway_client_end_seconds", help, labels, ends);
    let help = "Share of its hourly limit that a client used through this gateway.";
    page.gauges("keymesh_gateway_client_hourly_ratio", help, labels, shares);
    let help = "1 if nodes throttled a client in the last five minutes.";
    page.gauges("keymesh_gateway_client_throttled", help, labels, throttled);
}
