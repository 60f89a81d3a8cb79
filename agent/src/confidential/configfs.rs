//! Gets reports of Intel TDX and AMD SEV-SNP from the kernel, through configfs (Linux 6.7 and later).
//!
//! The kernel makes a report for the 64 bytes in the file `inblob` when a program reads the file `outblob`. On AMD's
//! processors, `auxblob` then has the certificates that the host supplies.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keymesh_wire::evidence::Challenge;
use keymesh_wire::limits;

use super::QuoteError;

/// The directory in which the kernel offers reports.
pub(crate) const REPORTS: &str = "/sys/kernel/config/tsm/report";

/// The agent's directory in it.
const REPORT: &str = "keymesh";

/// The ids of a chip's certificate (VCEK) and of a cloud's (VLEK) in the table of `auxblob`.
const CERTIFICATES: [u128; 2] = [0x63da758d_e664_4564_adc5_f4b93be8accd, 0xa8074bc2_a25a_483e_aae6_39c045a0b8a1];

/// Returns a quote of Intel TDX. `reports` is usually [`REPORTS`].
pub(super) fn tdx(reports: &Path, challenge: &Challenge) -> Result<Vec<u8>, QuoteError> {
    Report::create(reports)?.request("tdx_guest", challenge)
}

/// Returns a report of AMD SEV-SNP and the certificate of its signer: the given one, or the one that the host supplies.
pub(super) fn snp(reports: &Path, challenge: &Challenge, given: Option<Vec<u8>>) -> Result<[Vec<u8>; 2], QuoteError> {
    let report = Report::create(reports)?;
    let signed = report.request("sev_guest", challenge)?;
    let certificate = match given {
        Some(certificate) => certificate,
        None => signer_in(&report.read("auxblob")?, &signed).ok_or(QuoteError::NoCertificate)?.to_vec(),
    };
    Ok([signed, certificate])
}

/// Returns the certificate of the key that a report names. Each entry of the table has an id, an offset and a length.
fn signer_in<'t>(table: &'t [u8], report: &[u8]) -> Option<&'t [u8]> {
    let id = CERTIFICATES.get(usize::from(report.get(0x48)? >> 2 & 7))?.to_be_bytes();
    let mut entries = table.as_chunks::<24>().0.iter().take_while(|entry| **entry != [0; 24]);
    let entry = entries.find(|entry| entry.starts_with(&id))?;
    let [offset, length] = [16, 20].map(|at| u32::from_le_bytes(std::array::from_fn(|byte| entry[at + byte])) as usize);
    table.get(offset..)?.get(..length)
}

/// The agent's directory, which only this thread uses until it drops it.
struct Report {
    path: PathBuf,
    _lock: File,
}

impl Report {
    fn create(reports: &Path) -> Result<Self, QuoteError> {
        let unavailable = |source| QuoteError::Unavailable { path: reports.to_owned(), source };
        let lock = File::open(reports).and_then(|lock| lock.lock().map(|()| lock)).map_err(unavailable)?;
        let path = reports.join(REPORT);
        match fs::create_dir(&path) {
            // An agent that was interrupted has left it.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created.map_err(unavailable)?,
        }
        Ok(Self { path, _lock: lock })
    }

    fn request(&self, expected: &'static str, challenge: &Challenge) -> Result<Vec<u8>, QuoteError> {
        let provider = self.read("provider")?;
        if provider.trim_ascii() != expected.as_bytes() {
            return Err(QuoteError::Provider { found: provider.trim_ascii().escape_ascii().to_string(), expected });
        }
        let (path, data) = (self.path.join("inblob"), challenge.report_data());
        // The kernel accepts the data when the file is closed.
        let written = File::options().write(true).open(&path).and_then(|mut file| file.write_all(&data));
        written.map_err(|source| QuoteError::Io { path, source })?;
        let report = self.read("outblob")?;
        let is_ours = report.windows(data.len()).any(|found| found == data);
        if is_ours { Ok(report) } else { Err(QuoteError::NoQuote(self.path.join("outblob"))) }
    }

    fn read(&self, name: &str) -> Result<Vec<u8>, QuoteError> {
        let path = self.path.join(name);
        super::read(&path, limits::EVIDENCE_BYTES).map_err(|source| QuoteError::Io { path, source })
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        // The next request can use a directory that is left.
        let _ = fs::remove_dir(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{PrincipalId, TenantId};

    use super::*;

    fn challenge() -> Challenge {
        Challenge::new(&TenantId::from_bytes([1; 32]), None, &PrincipalId::from_bytes([2; 32]))
    }

    fn offer(reports: &Path, provider: &str, report: &[u8], table: &[u8]) {
        fs::create_dir_all(reports.join(REPORT)).expect("a directory");
        for (name, content) in
            [("provider", provider.as_bytes()), ("inblob", &[]), ("outblob", report), ("auxblob", table)]
        {
            fs::write(reports.join(REPORT).join(name), content).expect("written");
        }
    }

    #[test]
    fn only_a_tdx_quote_for_this_challenge_is_returned() {
        let (folder, challenge) = (tempfile::tempdir().expect("a directory"), challenge());
        let missing = tdx(&folder.path().join("none"), &challenge);
        assert!(matches!(missing, Err(QuoteError::Unavailable { .. })), "{missing:?}");
        let ask = |provider: &str, quote: &[u8]| {
            offer(folder.path(), provider, quote, &[]);
            tdx(folder.path(), &challenge)
        };
        let quote = [&[4; 568][..], &challenge.report_data(), &[7; 100]].concat();
        assert_eq!(ask("tdx_guest\n", &quote).expect("a quote"), quote);
        assert_eq!(fs::read(folder.path().join(REPORT).join("inblob")).expect("read"), challenge.report_data());
        assert!(matches!(ask("sev_guest\n", &quote), Err(QuoteError::Provider { found, .. }) if found == "sev_guest"));
        for other in [&[][..], &[4; 5000]] {
            assert!(matches!(ask("tdx_guest\n", other), Err(QuoteError::NoQuote(_))));
        }
    }

    #[test]
    fn a_report_of_amd_comes_with_the_certificate_of_the_key_that_it_names() {
        let (folder, challenge) = (tempfile::tempdir().expect("a directory"), challenge());
        let entry =
            |id: u128, at: u32, length: u32| [&id.to_be_bytes()[..], &at.to_le_bytes(), &length.to_le_bytes()].concat();
        let table =
            [entry(CERTIFICATES[0], 72, 4), entry(CERTIFICATES[1], 76, 5), vec![0; 24], b"chipcloud".to_vec()].concat();
        let ask = |flags: u8, table: &[u8], given: Option<&[u8]>| {
            let report = [&[0; 0x48][..], &[flags], &[0; 7], &challenge.report_data()].concat();
            offer(folder.path(), "sev_guest\n", &report, table);
            snp(folder.path(), &challenge, given.map(<[u8]>::to_vec)).map(|[_, certificate]| certificate)
        };
        assert_eq!(ask(0, &table, None).expect("a report"), b"chip");
        assert_eq!(ask(4, &table, None).expect("a report"), b"cloud");
        assert_eq!(ask(0, &[], Some(b"file")).expect("a report"), b"file");
        for (flags, table) in [(0, &[][..]), (28, &table), (4, &table[..80])] {
            assert!(matches!(ask(flags, table, None), Err(QuoteError::NoCertificate)));
        }
    }
}
