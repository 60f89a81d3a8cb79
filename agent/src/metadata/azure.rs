//! Azure's instance metadata service.
//!
//! Its signed document lacks the certificate that issued the signing certificate. The agent downloads it from the URL
//! in the signing certificate and adds it to the evidence, so that custodians need no network to verify it. The
//! download need not be trusted, because custodians check the whole chain. Machines without internet rely on the
//! copy in their tenant.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use data_encoding::BASE64URL_NOPAD;
use keymesh_client::deadline_stream::DeadlineStream;
use keymesh_client::http::{self, HttpError};
use keymesh_client::names::{self, NodeName};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::{certificates, limits};
use serde_json::{Value, json};

use super::cloud::{Ask, Cloud, MetadataError};
use super::outside::DefaultAddresses;
use crate::evidence;

/// The version of the service's API.
const VERSION: &str = "api-version=2021-02-01";

/// Maximum size of a certificate, in bytes.
const CERTIFICATE_BYTES: usize = 8 * 1024;

/// Maximum number of certificates between signature and root.
const INTERMEDIATES: usize = 3;

/// Maximum number of URLs that are tried for one certificate.
const ISSUER_URLS: usize = 4;

/// The bytes in a certificate before the URL of its issuer's certificate: the access method `caIssuers`, then the tag
/// of a URI (RFC 5280 section 4.2.2.1).
const ISSUER_AT: [u8; 11] = [0x06, 8, 0x2b, 6, 1, 5, 5, 7, 48, 2, 0x86];

#[derive(Debug)]
pub(super) struct Azure;

impl Cloud for Azure {
    fn greet(&self, ask: &Ask) -> Result<String, MetadataError> {
        self.instance(ask).map(|_| String::new())
    }

    fn instance(&self, ask: &Ask) -> Result<String, MetadataError> {
        ask.name("instance id", &about(ask, "instance id", "vmId")?)
    }

    /// Returns the region, with the zone's number if there is one: `azure/westeurope-1`.
    fn zone(&self, ask: &Ask) -> Result<String, MetadataError> {
        let region = ask.name("region", &about(ask, "region", "location")?)?;
        // For machines without a zone, the service returns an empty response.
        Ok(match about(ask, "zone", "zone").and_then(|zone| ask.name("zone", &zone)) {
            Ok(zone) => format!("azure/{region}-{zone}"),
            Err(_) => format!("azure/{region}"),
        })
    }

    fn evidence(&self, ask: &Ask, challenge: &Challenge) -> Result<Piece, MetadataError> {
        let (what, address) = ("attested document", ask.address);
        let path = format!("/metadata/attested/document?{VERSION}&nonce={}", challenge.text());
        let answer = ask.text(what, "GET", &path, &[("Metadata", "true")], limits::EVIDENCE_BYTES)?;
        let message = evidence::message_of(&answer).ok_or(MetadataError::Form { address, what })?;
        Ok(Piece::new(EvidenceKind::AzureAttestedDocument, [message]))
    }
}

fn about(ask: &Ask, what: &'static str, field: &str) -> Result<String, MetadataError> {
    let path = format!("/metadata/instance/compute/{field}?{VERSION}&format=text");
    ask.text(what, "GET", &path, &[("Metadata", "true")], 4 * limits::NAME_BYTES)
}

/// Returns AMD's certificate for the chip of this confidential machine.
///
/// # Errors
/// [`MetadataError`].
pub(crate) fn amd_certificate(address: SocketAddr, within: Duration) -> Result<Vec<u8>, MetadataError> {
    let (what, ask) = ("certificate of the processor", Ask { address, within, token: String::new() });
    let path = "/metadata/THIM/amd/certification";
    let answer = ask.text(what, "GET", path, &[("Metadata", "true")], limits::EVIDENCE_BYTES)?;
    let certificate = field(&answer, "vcekCert").and_then(|text| certificates::read(text.as_bytes()).ok());
    certificate.and_then(|found| found.into_iter().next()).ok_or(MetadataError::Form { address, what })
}

/// Lets the host turn a report of Intel TDX into a quote, which others can verify.
///
/// # Errors
/// [`MetadataError`].
pub fn tdx_quote(address: SocketAddr, within: Duration, report: &[u8]) -> Result<Vec<u8>, MetadataError> {
    let (what, ask) = ("TDX quote", Ask { address, within, token: String::new() });
    let (body, host) = (json!({ "report": BASE64URL_NOPAD.encode(report) }).to_string(), address.to_string());
    let fields = &[("Content-Type", "application/json")];
    let request =
        http::Request { method: "POST", path: "/acc/tdquote", host: &host, fields, body: Some(body.as_bytes()) };
    let quote = field(&ask.send(what, &request, limits::EVIDENCE_BYTES)?, "quote");
    let quote = quote.and_then(|text| BASE64URL_NOPAD.decode(text.trim_end_matches('=').as_bytes()).ok());
    quote.ok_or(MetadataError::Form { address, what })
}

fn field(json: &str, name: &str) -> Option<String> {
    serde_json::from_str::<Value>(json).ok()?[name].as_str().map(str::to_owned)
}

/// Adds the certificates between a signed message and its root: the given ones, or those downloaded from the URLs in
/// the certificates.
///
/// # Errors
/// [`MetadataError::Intermediate`].
pub fn with_intermediates(message: Vec<u8>, given: &[Vec<u8>], within: Duration) -> Result<Piece, MetadataError> {
    let mut parts = vec![message];
    parts.extend(given.iter().cloned());
    while given.is_empty() && parts.len() <= INTERMEDIATES {
        match parts.last().and_then(|last| fetch_issuer(last, within)) {
            Some(Ok(certificate)) if !parts.contains(&certificate) => parts.push(certificate),
            // Only the first certificate is needed; those above it lead to other roots.
            Some(Err(error)) if parts.len() == 1 => return Err(error),
            _ => break,
        }
    }
    Ok(Piece::new(EvidenceKind::AzureAttestedDocument, parts))
}

/// Downloads the issuer's certificate from the first of its URLs that works. Returns `None` if `der` names none.
fn fetch_issuer(der: &[u8], within: Duration) -> Option<Result<Vec<u8>, MetadataError>> {
    let mut failure = None;
    for address in issuer_urls(der).take(ISSUER_URLS) {
        match fetch(address, within) {
            Ok(certificate) => return Some(Ok(certificate)),
            Err(source) => failure = Some(MetadataError::Intermediate { address: address.to_owned(), source }),
        }
    }
    failure.map(Err)
}

/// Returns the URL of the certificate that has issued the one in a signed message.
pub(crate) fn issuer_of(message: &[u8]) -> Option<&str> {
    issuer_urls(message).next()
}

/// Returns the URLs of issuers' certificates in `der`, starting with those in its last certificate.
fn issuer_urls(der: &[u8]) -> impl Iterator<Item = &str> {
    (0..der.len()).rev().filter_map(|at| {
        let ([length @ 0..=0x7f, rest @ ..] | [0x81, length, rest @ ..]) = der[at..].strip_prefix(&ISSUER_AT)? else {
            return None;
        };
        str::from_utf8(rest.get(..usize::from(*length))?).ok().filter(|address| address.starts_with("http://"))
    })
}

/// Downloads a certificate. Its URL comes from the provider's own certificate.
fn fetch(address: &str, within: Duration) -> Result<Vec<u8>, HttpError> {
    let deadline = Instant::now() + within;
    let rest = address.trim_start_matches("http://");
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let named = if host.contains(':') { host.to_owned() } else { format!("{host}:80") };
    DefaultAddresses::of_environment().check_download(&named)?;
    let (found, unresolved) = names::look_up(&[NodeName { host: named, zone: None }], within);
    let mut stream = Err(io::Error::other(unresolved.concat()));
    for server in found {
        stream = stream.or_else(|_| DeadlineStream::connect(server.address, deadline));
    }
    let mut stream = stream?;
    let path = format!("/{path}");
    let request = http::Request { method: "GET", path: &path, host, fields: &[], body: None };
    let answer = http::exchange(&mut stream, &request, CERTIFICATE_BYTES)?;
    if answer.status != 200 {
        return Err(io::Error::other(format!("the answer is {}", answer.status)).into());
    }
    Ok(evidence::certificate_of(answer.body))
}
