//! Clients of the metadata services of AWS, Google Cloud and Azure, which describe an instance to itself.
//!
//! The agent detects the cloud by querying its service, within the time of one query. It connects only to literal
//! addresses and follows no redirects, so that no name service decides who responds. Sizes and times are limited.
//! Responses are hints or evidence and never trusted: custodians verify what is signed, and a zone only decides which
//! node is tried first.
//!
//! To add a cloud, add a file with its `Cloud` here, and a line to `CLOUDS`.

mod aws;
mod azure;
mod cloud;
mod gcp;
pub mod nitro_tpm;
mod outside;
mod sts;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::http::HttpError;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};

pub(crate) use azure::{amd_certificate, issuer_of};
pub use azure::{tdx_quote, with_intermediates};
pub use cloud::MetadataError;
use cloud::{Ask, Cloud};
pub use outside::NO_DEFAULT_ADDRESSES;
pub use sts::Sts;

/// Address of the metadata service, which is the same in all of these clouds.
pub const DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)), 80);

/// Maximum delay between two attempts.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Calls `ask` until it succeeds, fails permanently, or the next attempt would start after `until`. Reports the first
/// failure to `waiting`.
///
/// # Errors
/// The error of the last attempt.
pub fn ask_until<T>(
    until: Instant,
    ask: impl Fn() -> Result<T, MetadataError>,
    waiting: impl FnOnce(&MetadataError),
) -> Result<T, MetadataError> {
    let (mut pause, mut waiting) = (Duration::from_millis(100), Some(waiting));
    loop {
        match ask() {
            Err(error) if error.is_temporary() && Instant::now() + pause < until => {
                if let Some(waiting) = waiting.take() {
                    waiting(&error);
                }
            }
            done => return done,
        }
        thread::sleep(pause);
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

/// Every supported cloud, with the kind of evidence that identifies its instances.
const CLOUDS: &[(EvidenceKind, &dyn Cloud)] = &[
    (EvidenceKind::AwsInstanceIdentity, &aws::Aws),
    (EvidenceKind::GcpIdentityToken, &gcp::Gcp),
    (EvidenceKind::AzureAttestedDocument, &azure::Azure),
];

/// Returns true if a cloud's metadata service issues this kind of evidence.
pub fn issues_evidence(kind: EvidenceKind) -> bool {
    CLOUDS.iter().any(|(known, _)| *known == kind)
}

/// Returns true if a cloud's metadata service can report the id of this instance, named as in evidence.
pub fn identifies(instance: &str) -> bool {
    ["aws:", "gcp:", "azure:"].iter().any(|provider| instance.starts_with(provider))
}

/// Returns the launch ticket that the launcher has put into the attribute `keymesh-ticket` of an instance of Google.
///
/// # Errors
/// [`MetadataError`].
pub fn ticket(address: SocketAddr, within: Duration) -> Result<String, MetadataError> {
    gcp::ticket(&Ask { address, within, token: String::new() })
}

/// The metadata service of a cloud.
#[derive(Debug)]
pub struct Metadata {
    ask: Ask,
    cloud: &'static dyn Cloud,
}

impl Metadata {
    /// Detects which cloud's metadata service responds. `within` limits this and each later query.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn connect(address: SocketAddr, within: Duration) -> Result<Self, MetadataError> {
        Self::connect_to(address, within, None)
    }

    /// Connects like [`Metadata::connect`], but accepts only the cloud that issues this kind of evidence.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn connect_to(
        address: SocketAddr,
        within: Duration,
        kind: Option<EvidenceKind>,
    ) -> Result<Self, MetadataError> {
        let until = Instant::now() + within;
        let mut busy = None;
        for (_, cloud) in CLOUDS.iter().filter(|(known, _)| kind.is_none_or(|kind| kind == *known)) {
            let mut ask =
                Ask { address, within: until.saturating_duration_since(Instant::now()), token: String::new() };
            match cloud.greet(&ask) {
                Ok(token) => {
                    (ask.token, ask.within) = (token, within);
                    return Ok(Self { ask, cloud: *cloud });
                }
                // No service responds at this address, so the other clouds need not be tried.
                Err(error @ MetadataError::Http { source: HttpError::Io(_), .. }) => return Err(error),
                Err(error) if error.is_temporary() => busy = busy.or(Some(error)),
                Err(_) => {}
            }
        }
        Err(busy.unwrap_or(MetadataError::Stranger { address, kind }))
    }

    /// Returns the evidence that identifies this instance, made for `challenge`.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn evidence(&self, challenge: &Challenge) -> Result<Piece, MetadataError> {
        let piece = self.document(challenge)?;
        if piece.kind != EvidenceKind::AzureAttestedDocument {
            return Ok(piece);
        }
        // If the download fails, the tenant may still have the issuer.
        Ok(with_intermediates(piece.parts[0].to_vec(), &[], self.ask.within).unwrap_or(piece))
    }

    /// Like [`Metadata::evidence`], but downloads no certificates.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn document(&self, challenge: &Challenge) -> Result<Piece, MetadataError> {
        self.cloud.evidence(&self.ask, challenge)
    }

    /// Returns a token for the IAM role of an instance of AWS, made for `challenge`.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn role_token(&self, sts: &Sts, challenge: &Challenge) -> Result<Piece, MetadataError> {
        sts.token(&self.ask, challenge)
    }

    /// Returns the instance's zone with its provider, such as `aws/eu-west-1a`.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn zone(&self) -> Result<String, MetadataError> {
        self.cloud.zone(&self.ask)
    }

    /// Returns the instance's id, which is the last part of the id in evidence: `i-0abc…`.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn instance(&self) -> Result<String, MetadataError> {
        self.cloud.instance(&self.ask)
    }
}

#[cfg(test)]
pub(crate) mod tests;
