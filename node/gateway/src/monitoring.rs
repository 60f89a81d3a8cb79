//! `/healthz`, `/livez` and `/metrics`, for load balancers and Prometheus.

use std::fmt::{Display, Write as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use keymesh_client::system::wall;
use keymesh_listener::Counters;
use keymesh_wire::body::Credential;
use keymesh_wire::time::WallTime;

use crate::mesh::MeshService;
use crate::metrics::Metrics;
use crate::service::{Health, KeyService as _, RegisteredClient};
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
    let mut out = String::new();
    monitored.metrics.write(&mut out);
    let version = concat!("{version=\"", env!("CARGO_PKG_VERSION"), "\"}");
    gauge(&mut out, "build_info", "The running version. Always 1.", [(version.to_owned(), 1)]);
    let health = monitored.service.health();
    gauge(
        &mut out,
        "health",
        "1 for the present state of the connection to the custodians.",
        [
            ("{state=\"serving\"}".to_owned(), u8::from(health == Health::Serving)),
            ("{state=\"unreachable\"}".to_owned(), u8::from(matches!(health, Health::Unreachable { .. }))),
            ("{state=\"rejected\"}".to_owned(), u8::from(matches!(health, Health::Rejected { .. }))),
        ],
    );
    let age = wall().0.saturating_sub(monitored.service.confirmed().0) / 1000;
    let help = "Seconds since the custodians last confirmed the list of clients.";
    gauge(&mut out, "clients_age_seconds", help, [(String::new(), age)]);
    let certificates = monitored.certificates.iter().enumerate();
    let ends = certificates.map(|(place, (protocol, certificate))| {
        (format!("{{protocol=\"{protocol}\",listener=\"{place}\"}}"), certificate.until().0 / 1000)
    });
    gauge(&mut out, "certificate_end_seconds", "End of the listeners' certificates, in seconds since 1970.", ends);
    gauge(
        &mut out,
        "client_end_seconds",
        "Earliest end of a client's registration or certificate, in seconds since 1970.",
        client_ends(&monitored.service),
    );
    let open = monitored.connections.open.load(Ordering::Relaxed);
    gauge(&mut out, "connections", "Open connections of clients.", [(String::new(), open)]);
    let refused = monitored.connections.refused.load(Ordering::Relaxed);
    let help = "Connections refused because there were too many.";
    gauge(&mut out, "connections_refused", help, [(String::new(), refused)]);
    logins(&mut out, &monitored.service);
    hourly_use(&mut out, &monitored.service);
    out
}

fn hourly_use(out: &mut String, service: &MeshService) {
    let (mut shares, mut throttled) = (Vec::new(), Vec::new());
    for client in service.all_clients() {
        let used = service.used_by(&client);
        shares.push((labels(&client), used.items as f64 / f64::from(client.hourly.max(1))));
        throttled.push((labels(&client), u8::from(used.is_throttled)));
    }
    gauge(out, "client_hourly_ratio", "Share of its hourly limit that a client used through this gateway.", shares);
    gauge(out, "client_throttled", "1 if nodes throttled a client in the last five minutes.", throttled);
}

fn labels(client: &RegisteredClient) -> String {
    // Clients' names contain no characters that need escaping.
    format!("{{client=\"{}\",keyring=\"{}\"}}", client.name, client.keyring.short())
}

fn logins(out: &mut String, service: &MeshService) {
    let report = service.logins().report();
    gauge(out, "unreachable_issuers", "Issuers whose keys cannot be fetched.", [(String::new(), report.failing)]);
    let outcomes = report.outcomes.iter().map(|(outcome, count)| (format!("{{outcome=\"{outcome}\"}}"), count));
    metric(out, "counter", "logins_total", "Logins with issuers' tokens, by outcome.", outcomes);
}

/// Returns the first time at which each client stops working unless an admin acts.
fn client_ends(service: &MeshService) -> Vec<(String, u64)> {
    let mut ends = Vec::new();
    for client in service.all_clients() {
        let certificates = client.credentials.iter().filter_map(Credential::until);
        if let Some(WallTime(end)) = certificates.chain(client.until).min() {
            ends.push((labels(&client), end / 1000));
        }
    }
    ends
}

fn gauge(out: &mut String, name: &str, help: &str, values: impl IntoIterator<Item = (String, impl Display)>) {
    metric(out, "gauge", name, help, values);
}

fn metric(
    out: &mut String,
    kind: &str,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (String, impl Display)>,
) {
    // Writing to a String cannot fail.
    let _ = writeln!(out, "# HELP keymesh_gateway_{name} {help}\n# TYPE keymesh_gateway_{name} {kind}");
    for (labels, value) in values {
        let _ = writeln!(out, "keymesh_gateway_{name}{labels} {value}");
    }
}
