//! Gets the evidence of a confidential machine on Azure, where only Microsoft's paravisor can ask the processor.
//!
//! The paravisor stores the processor's report in its TPM, together with claims that name the TPM's attestation key.

use std::net::SocketAddr;
use std::time::Duration;

use keymesh_client::tpm;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};

use super::QuoteError;
use crate::metadata;

/// Timeout of a query to the metadata service, which may have to make a quote.
const WAIT: Duration = Duration::from_secs(8);

/// The lengths of the header, of the space for the processor's report, and of a report of Intel TDX.
const HEADER: usize = 32;
const REPORT: usize = 1184;
const TDX_REPORT: usize = 1024;

/// The processor's report in what the paravisor has stored.
#[derive(Debug, PartialEq, Eq)]
enum Report<'s> {
    Snp(&'s [u8]),
    Tdx(&'s [u8]),
}

/// Returns the evidence for `challenge`. `certificate` replaces the one that Azure supplies for AMD's processors.
pub(super) fn evidence(
    service: SocketAddr,
    challenge: &Challenge,
    certificate: Option<Vec<u8>>,
) -> Result<Piece, QuoteError> {
    let stored = tpm::paravisor_report()?;
    let (report, claims) = split(&stored).ok_or(QuoteError::NoParavisor)?;
    let (kind, signed) = match report {
        Report::Snp(report) => {
            let certificate = certificate.map_or_else(|| metadata::amd_certificate(service, WAIT), Ok)?;
            (EvidenceKind::SnpReport, vec![report.to_vec(), certificate])
        }
        Report::Tdx(report) => (EvidenceKind::TdxQuote, vec![metadata::tdx_quote(service, WAIT, report)?]),
    };
    Ok(Piece::new(kind, signed.into_iter().chain([claims.to_vec()]).chain(tpm::paravisor_quote(challenge)?)))
}

/// Returns the processor's report and the claims.
fn split(stored: &[u8]) -> Option<(Report<'_>, &[u8])> {
    let (report, rest) = stored.get(HEADER..).filter(|_| stored.starts_with(b"HCLA"))?.split_at_checked(REPORT)?;
    // The numbers are: the length of this part, its version, the type of the report, the hash, the length of the claims.
    let number = |index: usize| Some(u32::from_le_bytes(*rest.as_chunks().0.get(index)?) as usize);
    let claims = rest.get(number(0)?.checked_sub(number(4)?)?..number(0)?)?;
    match number(2)? {
        2 => Some((Report::Snp(report), claims)),
        4 => Some((Report::Tdx(&report[..TDX_REPORT]), claims)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_report_and_the_claims_unless_a_length_or_type_is_wrong() {
        let stored = |numbers: [u32; 5]| {
            [b"HCLA", &[0; 28][..], &[7; REPORT], numbers.map(u32::to_le_bytes).as_flattened(), b"{}\0\0"].concat()
        };
        assert_eq!(split(&stored([22, 1, 2, 1, 2])), Some((Report::Snp(&[7; REPORT]), &b"{}"[..])));
        assert_eq!(split(&stored([22, 1, 4, 1, 2])), Some((Report::Tdx(&[7; TDX_REPORT]), &b"{}"[..])));
        for numbers in [[22, 1, 3, 1, 2], [25, 1, 2, 1, 2], [22, 1, 2, 1, 23]] {
            assert_eq!(split(&stored(numbers)), None, "{numbers:?}");
        }
        let good = stored([22, 1, 2, 1, 2]);
        assert!((0..good.len() - 2).all(|length| split(&good[..length]).is_none()));
    }
}
