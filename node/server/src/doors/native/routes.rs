//! The routes of the API.

use std::sync::Arc;

use axum::Router;
use axum::routing::{MethodRouter, get, post};

use super::Shared;
use super::answer::{unknown_path, unsupported_method};
use super::{entries, excerpts, handlers};

/// Path of releases from leased keyrings.
pub(super) const RELEASE: &str = "/v1/release";

pub(super) type Route = (&'static str, &'static str, MethodRouter<Arc<Shared>>);

fn routes() -> Vec<Route> {
    let mut routes = vec![
        ("get", "/healthz", get(handlers::healthz)),
        ("get", "/livez", get(handlers::livez)),
        ("get", "/metrics", get(handlers::metrics)),
        ("get", "/v1/openapi.json", get(handlers::openapi)),
        ("get", "/v1/node", get(handlers::node)),
        ("get", "/v1/membership", get(handlers::membership)),
        ("post", "/v1/first-block", post(handlers::first_block)),
        ("post", "/v1/addresses", post(handlers::addresses)),
        ("post", "/v1/session", post(handlers::session)),
        ("post", "/v1/session/resume", post(handlers::resume_session)),
        ("post", "/v1/enrol", post(handlers::enrol)),
        ("post", "/v1/own-keys", post(handlers::add_own_version)),
        ("post", "/v1/check-evidence", post(handlers::check_evidence)),
        ("post", RELEASE, post(handlers::release)),
        ("post", "/v1/renew", post(handlers::renew)),
        ("post", keymesh_wire::disks::PATH, post(handlers::report_disks)),
        ("get", "/v1/sealing-keys", get(handlers::sealing_keys)),
        ("post", "/v1/header-copies", post(handlers::store_header_copy)),
        ("post", "/v1/header-copies/find", post(handlers::find_header_copies)),
        ("post", "/v1/quorum-release", post(handlers::quorum_release)),
        ("post", "/v1/gateway", post(handlers::gateway)),
        ("post", keymesh_wire::backup::confirmation::PATH, post(handlers::confirm_backup)),
        ("post", "/v1/accusations", post(handlers::accusations)),
        ("post", "/v1/statements", post(handlers::statements)),
        ("get", "/v1/documents/{document}", get(handlers::document)),
        ("get", "/v1/documents/{document}/blobs/{blob}", get(handlers::blob)),
        ("get", "/v1/status", get(handlers::status)),
        ("get", keymesh_entries::status::BackupSettings::PATH, get(handlers::backup_settings)),
        ("get", "/v1/audit", get(handlers::audit)),
        ("get", "/v1/audit/copies", get(handlers::audit_copies)),
        ("post", "/v1/console", post(handlers::console)),
    ];
    routes.extend(entries::routes());
    routes.extend(excerpts::routes());
    routes
}

/// Returns the routes that exist only if the configuration allows faults.
fn testing_routes() -> Vec<Route> {
    vec![
        ("post", "/v1/testing/cut", post(handlers::cut)),
        ("post", "/v1/testing/crash", post(handlers::crash)),
        ("post", "/v1/testing/lie", post(handlers::lie)),
    ]
}

/// Returns all methods and paths, including those for testing.
pub fn paths() -> Vec<(&'static str, &'static str)> {
    routes().into_iter().chain(testing_routes()).map(|(method, path, _)| (method, path)).collect()
}

pub(super) fn router(shared: Arc<Shared>, allow_faults: bool) -> Router {
    let testing = if allow_faults { testing_routes() } else { Vec::new() };
    let mut router = Router::new();
    for (_, path, method) in routes().into_iter().chain(testing) {
        router = router.route(path, method);
    }
    router.method_not_allowed_fallback(unsupported_method).fallback(unknown_path).with_state(shared)
}
