//! Gets quotes of Intel TDX from the kernel, through configfs (Linux 6.7 and later).
//!
//! The kernel makes a quote for the 64 bytes in a report's file `inblob` when a program reads its file `outblob`.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::limits;

/// The directory in which the kernel offers reports.
pub const REPORTS: &str = "/sys/kernel/config/tsm/report";

/// The agent's directory in it.
const REPORT: &str = "keymesh";

/// The kernel's driver for TDX.
const PROVIDER: &str = "tdx_guest";

/// An error of getting a quote.
#[derive(Debug, thiserror::Error)]
pub enum QuoteError {
    #[error(
        "cannot create {path}: {source}; a TDX quote needs root on a machine with Intel TDX, Linux 6.7 or later, the \
         module {PROVIDER}, and configfs"
    )]
    Unavailable { path: PathBuf, source: io::Error },
    #[error("cannot get a TDX quote through {path}: {source}; the kernel's log may say why")]
    Io { path: PathBuf, source: io::Error },
    /// The machine has another technology, such as AMD SEV-SNP.
    #[error("this machine's reports come from `{0}`, but keymesh supports only Intel TDX; use a machine with TDX")]
    Provider(String),
    /// The host makes quotes, and can return anything.
    #[error("{0} contains no quote for this enrolment; try again, and check that the host has a service for quotes")]
    NoQuote(PathBuf),
}

/// Gets a quote for `challenge`. `reports` is usually [`REPORTS`].
///
/// # Errors
/// [`QuoteError`].
pub fn evidence(reports: &Path, challenge: &Challenge) -> Result<Piece, QuoteError> {
    let report = reports.join(REPORT);
    match fs::create_dir(&report) {
        // An agent that was interrupted has left it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => created.map_err(|source| QuoteError::Unavailable { path: report.clone(), source })?,
    }
    let quote = quote(&report, &challenge.report_data());
    let _ = fs::remove_dir(&report);
    Ok(Piece::new(EvidenceKind::TdxQuote, [quote?]))
}

fn quote(report: &Path, data: &[u8; 64]) -> Result<Vec<u8>, QuoteError> {
    let read = |name: &str, limit: usize| {
        let (path, mut bytes) = (report.join(name), Vec::new());
        let read = File::open(&path).and_then(|file| file.take(limit as u64).read_to_end(&mut bytes));
        read.map(|_| bytes).map_err(|source| QuoteError::Io { path, source })
    };
    let provider = read("provider", limits::NAME_BYTES)?;
    if provider.trim_ascii() != PROVIDER.as_bytes() {
        return Err(QuoteError::Provider(provider.trim_ascii().escape_ascii().to_string()));
    }
    let path = report.join("inblob");
    // The kernel accepts the data when the file is closed.
    let written = File::options().write(true).open(&path).and_then(|mut file| file.write_all(data));
    written.map_err(|source| QuoteError::Io { path, source })?;
    let quote = read("outblob", limits::EVIDENCE_BYTES)?;
    // Another program may have written other data meanwhile.
    let is_ours = quote.windows(data.len()).any(|found| found == data);
    if is_ours { Ok(quote) } else { Err(QuoteError::NoQuote(report.join("outblob"))) }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{PrincipalId, TenantId};

    use super::*;

    #[test]
    fn only_a_tdx_quote_for_this_challenge_is_returned() {
        let folder = tempfile::tempdir().expect("a directory");
        let challenge = Challenge::new(&TenantId::from_bytes([1; 32]), None, &PrincipalId::from_bytes([2; 32]));
        let missing = evidence(&folder.path().join("none"), &challenge);
        assert!(matches!(missing, Err(QuoteError::Unavailable { .. })), "{missing:?}");
        let report = folder.path().join(REPORT);
        fs::create_dir(&report).expect("a directory");
        let ask = |provider: &str, quote: &[u8]| {
            for (name, content) in [("provider", provider.as_bytes()), ("inblob", &[]), ("outblob", quote)] {
                fs::write(report.join(name), content).expect("written");
            }
            evidence(folder.path(), &challenge)
        };
        let quote = [&[4; 568][..], &challenge.report_data(), &[7; 100]].concat();
        assert_eq!(ask("tdx_guest\n", &quote).expect("a quote").parts[0].as_slice(), quote);
        assert_eq!(fs::read(report.join("inblob")).expect("read"), challenge.report_data());
        assert!(matches!(ask("sev_guest\n", &quote), Err(QuoteError::Provider(name)) if name == "sev_guest"));
        for other in [&[][..], &[4; 5000]] {
            assert!(matches!(ask("tdx_guest\n", other), Err(QuoteError::NoQuote(_))));
        }
    }
}
