//! Evidence: an instance's claims about itself, verified against the roots that its tenant pinned.
//!
//! Guarantees: [`Evidence::verify`] is a pure function of the evidence, the tenant's own roots (I2) and the custodian's
//! expectations. Every custodian with the same tenant document therefore derives the same facts from the same bytes
//! (I5), and facts cannot be created in any other way. The time is an argument. A [`Challenge`] binds evidence that a
//! provider signs on request to one enrolment. AWS identity documents have neither nonce nor expiry; the launch ticket
//! that they must match ensures their freshness ([`fits_ticket`]). Enrolment (I9) prevents replay by another machine,
//! not this module.
//!
//! An instance can present several pieces of evidence. All must be valid, exactly one must identify the instance, and
//! none may refer to another one. On a confidential machine, only the measurements that its processor vouches for become
//! facts, because its host runs any other TPM.
//!
//! To add a kind of evidence, create a file here that implements [`Kind`](kind::Kind), and add a line to [`KINDS`](kinds::KINDS).

mod aws;
mod azure;
mod ber;
mod binding;
mod certificate;
mod chain;
mod document;
mod error;
mod expectation;
mod facts;
pub mod fleet;
pub mod forms;
mod gcp;
pub mod join;
mod kind;
mod kinds;
mod nitro_tpm;
mod oidc;
mod provider;
mod recognise;
pub mod snp;
mod spiffe;
pub mod tdx;
mod tpm;

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use gcp::ISSUERS as GOOGLE_ISSUERS;
use keymesh_wire::body::{EvidenceKind, FurtherFacts};
use keymesh_wire::evidence::{PARTS, PIECES, Piece};
pub use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, WallTime};
use minicbor::{Decode, Encode};

pub use aws::verify;
pub use binding::PARAVISOR;
pub use certificate::{CertificateError, Fingerprint, PinnedCertificate};
pub use error::EvidenceError;
pub use expectation::EvidenceExpectation;
pub use facts::Facts;
pub use keymesh_wire::token::JsonWebKey;
pub use kind::{Edition, Trusted};
pub use kinds::{
    describe, is_azure_intermediate, is_needed, is_reencoded_renewal, is_renewal, kinds, missing, read_trusted,
};
pub(crate) use kinds::{identity_kind, needs_anchor};
pub use oidc::verified_claims;
pub use recognise::recognise;
#[cfg(test)]
pub(crate) use {aws::DOCUMENT_LIMIT, certificate::CERTIFICATE_LIMIT, document::AwsDocument};

use error::clip;
use kind::Proof;

/// The evidence that an instance presents, not yet verified.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Evidence {
    /// Only an AWS instance identity document, as served under `/latest/dynamic/instance-identity/rsa2048`.
    #[n(0)]
    AwsIid {
        /// The base64 text of the PKCS#7 message, byte for byte as served by the metadata service.
        #[cbor(n(0), with = "minicbor::bytes")]
        pkcs7: Vec<u8>,
    },
    /// The name of a machine without a provider that vouches for it. The launch ticket must name it, too.
    #[n(1)]
    Join {
        #[n(0)]
        name: String,
    },
    /// Pieces of any kinds.
    #[n(2)]
    Pieces(#[n(0)] Vec<Piece>),
}

/// The roots that a tenant trusts, by kind of evidence, each in the form that its kind reads. Without roots, all
/// evidence is refused.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EvidenceRoots(Arc<BTreeMap<EvidenceKind, Vec<Vec<u8>>>>);

impl EvidenceRoots {
    /// Returns the files that count here, but not in `other`.
    pub fn beyond<'r>(&'r self, other: &'r Self) -> impl Iterator<Item = (EvidenceKind, &'r [u8])> {
        let all = self.0.iter().flat_map(|(kind, roots)| roots.iter().map(|root| (*kind, root.as_slice())));
        all.filter(|(kind, root)| other.of(*kind).iter().all(|known| known != root))
    }

    /// Returns the trusted roots for one kind.
    pub fn of(&self, kind: EvidenceKind) -> &[Vec<u8>] {
        self.0.get(&kind).map(Vec::as_slice).unwrap_or_default()
    }
}

impl FromIterator<(EvidenceKind, Vec<u8>)> for EvidenceRoots {
    fn from_iter<I: IntoIterator<Item = (EvidenceKind, Vec<u8>)>>(roots: I) -> Self {
        let mut by_kind: BTreeMap<EvidenceKind, Vec<Vec<u8>>> = BTreeMap::new();
        roots.into_iter().for_each(|(kind, root)| by_kind.entry(kind).or_default().push(root));
        let in_use = |(kind, roots)| Some((kind, kinds::find(kind)?.in_use(roots)));
        Self(Arc::new(by_kind.into_iter().filter_map(in_use).collect()))
    }
}

impl Evidence {
    /// Verifies the evidence and returns the facts that it proves to a tenant with these roots.
    pub fn verify(&self, roots: &EvidenceRoots, expected: &EvidenceExpectation) -> Result<Facts, EvidenceError> {
        match self {
            Self::AwsIid { pkcs7 } => {
                verify_pieces(&[Piece::new(EvidenceKind::AwsInstanceIdentity, [pkcs7.clone()])], roots, expected)
            }
            Self::Join { name } => {
                verify_pieces(&[Piece::new(EvidenceKind::JoinToken, [name.clone().into_bytes()])], roots, expected)
            }
            Self::Pieces(pieces) => verify_pieces(pieces, roots, expected),
        }
    }
}

/// Verifies all pieces, and that they refer to the same instance.
fn verify_pieces(
    pieces: &[Piece],
    roots: &EvidenceRoots,
    expected: &EvidenceExpectation,
) -> Result<Facts, EvidenceError> {
    combine(pieces, expected, |piece| verify_piece(piece, roots, expected))
}

/// Lets `verify` check each piece, and returns the facts about the one instance to which all refer.
fn combine(
    pieces: &[Piece],
    expected: &EvidenceExpectation,
    mut verify: impl FnMut(&Piece) -> Result<Proof, EvidenceError>,
) -> Result<Facts, EvidenceError> {
    if pieces.len() > PIECES || pieces.iter().any(|piece| piece.parts.is_empty() || piece.parts.len() > PARTS) {
        return Err(EvidenceError::Malformed { part: "the list of evidence" });
    }
    let mut proofs: Vec<(EvidenceKind, Proof)> = Vec::new();
    for piece in pieces {
        if proofs.iter().any(|(kind, _)| *kind == piece.kind) {
            return Err(EvidenceError::Repeated(piece.kind));
        }
        proofs.push((piece.kind, verify(piece)?));
    }
    let processors = pieces.iter().filter(|piece| piece.kind.is_confidential()).count();
    if processors > 1 {
        return Err(EvidenceError::TwoProcessors);
    }
    if expected.tpm.is_some() && !pieces.iter().any(|piece| piece.kind == EvidenceKind::TpmQuote) {
        return Err(EvidenceError::NoQuote);
    }
    let mut identities = proofs.iter().filter_map(|(kind, proof)| Some((*kind, proof.identity.clone()?)));
    let (first, mut facts) = identities.next().ok_or(EvidenceError::NoInstance)?;
    if let Some((second, _)) = identities.next() {
        return Err(EvidenceError::TwoIdentities { first, second });
    }
    for (kind, proof) in &proofs {
        expect_instance(*kind, proof, &facts.instance)?;
    }
    if !matches!(proofs.as_slice(), [(EvidenceKind::AwsInstanceIdentity | EvidenceKind::JoinToken, _)]) {
        let mut further = FurtherFacts::default();
        for (kind, proof) in proofs {
            further.attested_by.push(kind);
            if processors == 0 || kind.is_confidential() {
                further.measured.extend(proof.measured);
            }
            further.boot_count = further.boot_count.or(proof.boot_count);
            further.spiffe_id = further.spiffe_id.or(proof.spiffe_id);
        }
        further.attested_by.sort_unstable();
        further.measured.sort_unstable();
        facts.further = Some(further);
    }
    Ok(facts)
}

/// Verifies the quote that an enrolled confidential machine sent with a request, and returns its sorted measurements.
///
/// # Errors
/// [`EvidenceError`].
pub(crate) fn verify_quote(
    quote: &Piece,
    instance: &str,
    roots: &EvidenceRoots,
    expected: &EvidenceExpectation,
) -> Result<Vec<String>, EvidenceError> {
    let mut proof = verify_piece(quote, roots, expected)?;
    expect_instance(quote.kind, &proof, instance)?;
    proof.measured.sort_unstable();
    Ok(proof.measured)
}

fn verify_piece(piece: &Piece, roots: &EvidenceRoots, expected: &EvidenceExpectation) -> Result<Proof, EvidenceError> {
    let kind = kinds::find(piece.kind).ok_or(EvidenceError::UnknownKind(piece.kind))?;
    let parts: Vec<&[u8]> = piece.parts.iter().map(|part| part.as_slice()).collect();
    kind.verify(&parts, roots.of(piece.kind), expected)
}

/// Fails if a proof refers to another instance. Kinds that do not know the account name it by its last part.
fn expect_instance(kind: EvidenceKind, proof: &Proof, instance: &str) -> Result<(), EvidenceError> {
    match proof.about.as_deref() {
        Some(about) if about != instance && instance.rsplit(':').next() != Some(about) => {
            Err(EvidenceError::OtherInstance { kind, found: clip(about), instance: instance.to_owned() })
        }
        _ => Ok(()),
    }
}

/// Checks that an instance launched at `pending` can be the one that a launch ticket was issued for.
///
/// The launch must be within the ticket's validity, extended by `skew` at both ends because launcher and provider have
/// different clocks. A machine that started before the ticket was issued cannot use it.
pub(crate) fn fits_ticket(
    pending: WallTime,
    issued: WallTime,
    expires: WallTime,
    skew: Millis,
) -> Result<(), TicketMismatch> {
    if pending.plus(skew) < issued {
        Err(TicketMismatch::LaunchedBefore { pending, issued })
    } else if pending > expires.plus(skew) {
        Err(TicketMismatch::LaunchedAfter { pending, expires })
    } else {
        Ok(())
    }
}

/// A launch time outside the validity of the ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TicketMismatch {
    /// The instance is older than the ticket.
    #[error("the instance was launched at {}, before its ticket was issued at {}", rfc3339::format(*pending), rfc3339::format(*issued))]
    LaunchedBefore { pending: WallTime, issued: WallTime },
    /// The instance was launched after the ticket had expired.
    #[error("the instance was launched at {}, after its ticket expired at {}", rfc3339::format(*pending), rfc3339::format(*expires))]
    LaunchedAfter { pending: WallTime, expires: WallTime },
}
