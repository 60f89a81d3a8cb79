//! The agent's side of confidential machines: quotes of the processor for the enrolment and for each request.
//!
//! Everything that the host returns here is untrusted, and only custodians verify it.
//!
//! | file | job |
//! |---|---|
//! | `configfs.rs` | reports of Intel TDX and AMD SEV-SNP from the kernel |
//! | `paravisor.rs` | reports on Azure, through the TPM |
//! | `kept_key.rs` | the agent's key on a partition without a file system |

mod configfs;
pub mod kept_key;
mod paravisor;

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use keymesh_client::programs::ProgramError;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece, Processor};
use keymesh_wire::sign::SigningError;
use keymesh_wire::{certificates, limits};
use serde::Deserialize;
use sha2::{Digest as _, Sha384};

use crate::metadata::MetadataError;
pub(crate) use configfs::REPORTS;

/// The file through which Linux 6.16 and later extend the register `rtmr3` of Intel TDX.
pub const RTMR3: &str = "/sys/class/misc/tdx_guest/measurements/rtmr3:sha384";

/// The way in which a machine gets its quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Technology {
    /// Intel TDX.
    Tdx,
    /// AMD SEV-SNP.
    Snp,
    /// Either of them below Azure's paravisor.
    Azure,
}

/// The settings of a confidential machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confidential {
    pub technology: Technology,
    /// The kernel's directory for reports, usually [`REPORTS`].
    pub reports: PathBuf,
    /// AMD's certificate for the chip, if the host does not supply it.
    pub certificate: Option<PathBuf>,
}

/// The processor of this machine.
#[derive(Debug)]
pub struct LocalProcessor {
    pub settings: Confidential,
    /// The address of the cloud's metadata service.
    pub metadata: SocketAddr,
}

/// An error of getting a quote.
#[derive(Debug, thiserror::Error)]
pub enum QuoteError {
    #[error(
        "cannot use {path}: {source}; a quote needs root on a confidential machine, Linux 6.7 or later, the module \
         tdx_guest or sev_guest, and configfs"
    )]
    Unavailable { path: PathBuf, source: io::Error },
    #[error("cannot get a quote through {path}: {source}; the kernel's log may say why")]
    Io { path: PathBuf, source: io::Error },
    /// The machine has another technology than the configured one.
    #[error(
        "this machine's reports come from `{found}`, and not from `{expected}`; correct `confidential` in the configuration"
    )]
    Provider { found: String, expected: &'static str },
    /// The host makes quotes, and can return anything.
    #[error("{0} contains no quote for this request; try again, and check that the host has a service for quotes")]
    NoQuote(PathBuf),
    #[error(
        "the host supplies no certificate for its processor; download the chip's VCEK from AMD, and name the file as \
         `chip_certificate` in the configuration"
    )]
    NoCertificate,
    #[error("cannot read `chip_certificate` {path}: {reason}")]
    Certificate { path: PathBuf, reason: String },
    #[error(
        "the TPM contains no report of Azure's paravisor; `confidential = \"azure\"` needs a confidential VM of Azure"
    )]
    NoParavisor,
    #[error("cannot get a quote from the TPM of Azure's confidential VM: {0}")]
    Tpm(#[from] ProgramError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

impl LocalProcessor {
    /// Returns a quote for `challenge`.
    ///
    /// # Errors
    /// [`QuoteError`].
    pub fn evidence(&self, challenge: &Challenge) -> Result<Piece, QuoteError> {
        let Confidential { technology, reports, certificate } = &self.settings;
        let certificate = certificate.as_deref().map(read_certificate).transpose()?;
        match technology {
            Technology::Tdx => Ok(Piece::new(EvidenceKind::TdxQuote, [configfs::tdx(reports, challenge)?])),
            Technology::Snp => Ok(Piece::new(EvidenceKind::SnpReport, configfs::snp(reports, challenge, certificate)?)),
            Technology::Azure => paravisor::evidence(self.metadata, challenge, certificate),
        }
    }
}

impl Processor for LocalProcessor {
    fn quote(&self, challenge: &Challenge) -> Result<Piece, SigningError> {
        self.evidence(challenge).map_err(|error| SigningError(error.to_string()))
    }
}

/// Extends the register in this file, usually [`RTMR3`]. All later quotes of this boot show that.
///
/// # Errors
/// An I/O error.
pub fn extend(register: &Path) -> io::Result<()> {
    File::options().write(true).open(register)?.write_all(&Sha384::digest(b"keymesh root opened v1"))
}

fn read_certificate(path: &Path) -> Result<Vec<u8>, QuoteError> {
    let invalid = |reason: &dyn ToString| QuoteError::Certificate { path: path.to_owned(), reason: reason.to_string() };
    let found = certificates::read(&read(path, limits::EVIDENCE_BYTES).map_err(|error| invalid(&error))?);
    found.map_err(|error| invalid(&error))?.into_iter().next().ok_or_else(|| invalid(&"it is empty"))
}

/// Reads at most `limit` bytes of a file.
fn read(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit as u64).read_to_end(&mut bytes).map(|_| bytes)
}
