//! Emulated metadata services of Google Compute Engine and Azure, as far as an agent needs them.
//!
//! Like the real services, they refuse requests without the header that proves that the request comes from the machine
//! itself. Each nonce or audience gets a new signature.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use keymesh_clouds::azure::{self, Form};
use keymesh_clouds::{KeyType, Purpose, Signer, gcp};
use keymesh_mesh::evidence::rfc3339;
use keymesh_wire::time::{Millis, WallTime};
use serde_json::{Value, json};

use super::authority::Authority;
use super::{InstanceSpec, Running, listen_on, run, wall_now};

/// A cloud other than AWS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Cloud {
    /// Google Compute Engine.
    Gcp,
    /// Azure.
    Azure,
}

/// The path of the certificate that issues Azure's signing certificates.
const ISSUER_PATH: &str = "/issuing-authority.crt";

struct Service {
    spec: InstanceSpec,
    signer: Signer,
    /// The authority that issued the signer's certificate, if the cloud has one.
    issuer: Option<Signer>,
    files: CloudFiles,
}

/// Files that a service returns once they exist.
#[derive(Debug, Default)]
pub struct CloudFiles {
    /// The value of Google's attribute `keymesh-ticket`.
    pub ticket: Option<PathBuf>,
    /// On Azure, AMD's certificate of the chip in PEM, or the TDX quote for the paravisor's report.
    pub chip: Option<PathBuf>,
}

fn read(file: Option<&PathBuf>) -> Result<Vec<u8>, StatusCode> {
    file.and_then(|file| std::fs::read(file).ok()).ok_or(StatusCode::NOT_FOUND)
}

/// Returns a quote if the request contains a report of TDX.
fn tdx_quote(service: &Service, request: &str) -> Result<String, StatusCode> {
    let request: Value = serde_json::from_str(request).unwrap_or_default();
    let report = BASE64URL_NOPAD.decode(request["report"].as_str().unwrap_or_default().as_bytes());
    report.ok().filter(|report| report.len() == 1024).ok_or(StatusCode::BAD_REQUEST)?;
    Ok(json!({ "quote": BASE64URL_NOPAD.encode(&read(service.files.chip.as_ref())?) }).to_string())
}

/// Serves one instance's metadata on `listen` as this cloud does, in a separate thread. Port 0 selects a free port.
///
/// The account is the id of a project or a subscription, the instance a number or a machine's id.
///
/// # Errors
/// An I/O error if it cannot listen.
pub fn serve_cloud(
    cloud: Cloud,
    spec: InstanceSpec,
    authority: Authority,
    files: CloudFiles,
    listen: SocketAddr,
) -> io::Result<Running> {
    let (listener, address) = listen_on(listen)?;
    let app = match cloud {
        Cloud::Gcp => {
            let service = Service { spec, signer: authority.google, issuer: None, files };
            Router::new().fallback(google).with_state(Arc::new(service))
        }
        Cloud::Azure => {
            let issuer = authority.azure.authority("azure-issuing", KeyType::P384);
            // In tests, agents download only from loopback, also in a guest.
            let host = if address.ip().is_loopback() { address.ip() } else { Ipv4Addr::LOCALHOST.into() };
            let issuer_at = format!("http://{}{ISSUER_PATH}", SocketAddr::new(host, address.port()));
            // Azure's certificates contain the region.
            let regional = format!("{}.metadata.azure.com", spec.region);
            let service = &["metadata.azure.com", &regional];
            let purpose = Purpose { service, issuer_at: Some(&issuer_at), ..Purpose::default() };
            let signer = issuer.signer("metadata.azure.com", KeyType::Rsa, &purpose);
            Router::new().fallback(microsoft).with_state(Arc::new(Service {
                spec,
                signer,
                issuer: Some(issuer),
                files,
            }))
        }
    };
    run(listener, address, app)
}

/// Returns the value of a query parameter.
fn parameter<'u>(uri: &'u Uri, name: &str) -> Option<&'u str> {
    let pairs = uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
    pairs.into_iter().find(|(known, _)| *known == name).map(|(_, value)| value)
}

async fn google(State(service): State<Arc<Service>>, uri: Uri, headers: HeaderMap) -> Response {
    let spec = &service.spec;
    if headers.get("metadata-flavor").is_none_or(|flavor| flavor != "Google") || headers.contains_key("x-forwarded-for")
    {
        return StatusCode::FORBIDDEN.into_response();
    }
    match uri.path().strip_prefix("/computeMetadata/v1/instance/") {
        Some("id") => spec.instance.clone().into_response(),
        Some("zone") => format!("projects/123456789012/zones/{}", spec.zone).into_response(),
        Some("attributes/keymesh-ticket") => read(service.files.ticket.as_ref()).into_response(),
        Some("service-accounts/default/identity") => {
            let Some(audience) = parameter(&uri, "audience") else { return StatusCode::BAD_REQUEST.into_response() };
            // The clocks of a mesh can be ahead of this process.
            let (created, now) = (spec.pending.0 / 1000, wall_now().max(spec.pending).0 / 1000);
            let mut claims = gcp::claims(audience, &spec.account, &spec.zone, &spec.instance, created, now);
            if parameter(&uri, "format") != Some("full")
                && let Some(claims) = claims.as_object_mut()
            {
                claims.remove("google");
            }
            gcp::token(&service.signer, &claims).into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn microsoft(State(service): State<Arc<Service>>, uri: Uri, headers: HeaderMap, body: String) -> Response {
    let spec = &service.spec;
    if let Some(issuer) = service.issuer.as_ref().filter(|_| uri.path() == ISSUER_PATH) {
        return issuer.der().to_vec().into_response();
    }
    if uri.path() == "/acc/tdquote" {
        return tdx_quote(&service, &body).into_response();
    }
    let has_version = parameter(&uri, "api-version").is_some() || uri.path().starts_with("/metadata/THIM/");
    let is_meant = headers.get("metadata").is_some_and(|value| value == "true") && has_version;
    if !is_meant || headers.contains_key("x-forwarded-for") {
        return StatusCode::BAD_REQUEST.into_response();
    }
    match uri.path().strip_prefix("/metadata/") {
        Some("instance/compute/vmId") => spec.instance.clone().into_response(),
        Some("instance/compute/location") => spec.region.clone().into_response(),
        Some("instance/compute/zone") => spec.zone.clone().into_response(),
        Some("THIM/amd/certification") => {
            let answer = |pem: Vec<u8>| json!({ "vcekCert": String::from_utf8_lossy(&pem) }).to_string();
            read(service.files.chip.as_ref()).map(answer).into_response()
        }
        Some("attested/document") => {
            let nonce = parameter(&uri, "nonce").unwrap_or_default();
            if nonce.len() > 32 || !nonce.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
                return StatusCode::BAD_REQUEST.into_response();
            }
            let time = |moment: WallTime| azure::time(&rfc3339::format(moment));
            let now = wall_now();
            let expires = time(now.plus(Millis::seconds(6 * 3600)));
            let document = azure::document(nonce, &spec.account, &spec.instance, &time(now), &expires);
            let message = azure::signed(&service.signer, &document, Form::default());
            json!({ "encoding": "pkcs7", "signature": BASE64.encode(&message) }).to_string().into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}
