//! Definitions about evidence that instances and custodians share: its pieces, and the challenge that a provider signs.

use data_encoding::BASE32_NOPAD;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::body::EvidenceKind;
use crate::envelope::{Signable, Verified};
use crate::fleet::Application;
use crate::ids::{Nonce, PrincipalId, TenantId};
use crate::sign::SigningError;

/// The maximum number of pieces of evidence in an enrolment.
pub const PIECES: usize = 8;
/// The maximum number of parts of a piece.
pub const PARTS: usize = 8;

/// Returns the kind of evidence with this name or common abbreviation.
pub fn kind_named(text: &str) -> Option<EvidenceKind> {
    let text = text.trim().to_lowercase();
    let kind = match text.as_str() {
        "aws" => EvidenceKind::AwsInstanceIdentity,
        "gcp" => EvidenceKind::GcpIdentityToken,
        "azure" => EvidenceKind::AzureAttestedDocument,
        "nitro-tpm" | "nitrotpm" => EvidenceKind::AwsNitroTpm,
        "tpm" => EvidenceKind::TpmQuote,
        "tdx" => EvidenceKind::TdxQuote,
        "snp" | "sev-snp" => EvidenceKind::SnpReport,
        "spiffe" => EvidenceKind::SpiffeJwtSvid,
        "join" => EvidenceKind::JoinToken,
        text => return text.parse().ok().filter(|kind| EvidenceKind::KNOWN.contains(kind)),
    };
    Some(kind)
}

/// The names that [`kind_named`] accepts, for help texts and errors.
pub const KIND_NAMES: &str = "aws, gcp, azure, nitro-tpm, tpm, tdx, snp, spiffe";

/// One piece of evidence.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Piece {
    #[n(0)]
    pub kind: EvidenceKind,
    /// The signed data, followed by data needed to verify it, such as intermediate certificates.
    #[n(1)]
    pub parts: Vec<ByteVec>,
}

impl Piece {
    /// Creates a piece from its parts.
    pub fn new(kind: EvidenceKind, parts: impl IntoIterator<Item = Vec<u8>>) -> Self {
        Self { kind, parts: parts.into_iter().map(ByteVec::from).collect() }
    }
}

/// The processor of a confidential machine, which signs the machine's measurements together with a challenge.
pub trait Processor: std::fmt::Debug + Send + Sync + std::panic::RefUnwindSafe {
    /// Returns a quote for `challenge`.
    ///
    /// # Errors
    /// [`SigningError`] if the processor cannot be used.
    fn quote(&self, challenge: &Challenge) -> Result<Piece, SigningError>;
}

/// A challenge that an agent has its provider sign, so that the signed document is valid for only one enrolment. It is
/// a hash over the tenant, the launch ticket's nonce and the agent's key, which custodians compute, too.
///
/// It has 160 bits, written as 32 capital letters and digits, because Azure signs no more than that.
///
/// The processor of a confidential machine also signs one for each request ([`Challenge::of_request`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Challenge {
    text: String,
    report_data: [u8; 64],
}

impl Challenge {
    /// Computes the challenge of an enrolment. Without a ticket, which means that the agent's key is already bound, the
    /// nonce is all zeros.
    pub fn new(tenant: &TenantId, ticket: Option<&Nonce>, agent: &PrincipalId) -> Self {
        let mut hash = Sha256::new();
        hash.update(b"keymesh evidence challenge v1");
        hash.update(tenant.as_bytes());
        hash.update(ticket.map_or([0; 16], |nonce| *nonce.as_bytes()));
        hash.update(agent.as_bytes());
        Self::of_enrolment(hash)
    }

    /// Computes the challenge of an enrolment in a fleet, or of a renewal.
    pub fn of_fleet(tenant: &TenantId, application: &Application, agent: &PrincipalId) -> Self {
        let mut hash = Sha256::new();
        hash.update(b"keymesh fleet challenge v1");
        hash.update(tenant.as_bytes());
        hash.update(application.nonce.as_bytes());
        hash.update(agent.as_bytes());
        // No name of a fleet has a space. A node that has the agent's key must not turn a renewal into a promise.
        hash.update(if application.promise.is_some() { "promise " } else { "" });
        hash.update(&application.fleet);
        Self::of_enrolment(hash)
    }

    /// Computes the challenge with which a member proves its instance. `key` is the one in [`crate::proof::InstanceProof`].
    pub fn of_instance(agent: &PrincipalId, key: &PrincipalId) -> Self {
        let mut hash = Sha256::new();
        hash.update(b"keymesh instance challenge v1");
        hash.update(agent.as_bytes());
        hash.update(key.as_bytes());
        Self::of_enrolment(hash)
    }

    fn of_enrolment(hash: Sha256) -> Self {
        let text = BASE32_NOPAD.encode(&hash.finalize()[..20]);
        Self { report_data: padded(text.as_bytes(), b"keymesh enrolment"), text }
    }

    /// Computes the challenge of a session's proof or of a request to custodians. It covers the whole request, and so the
    /// one-time key that the answers are sealed to.
    pub fn of_request<T: Signable>(request: &Verified<T>) -> Self {
        let digest = request.digest();
        Self { text: BASE32_NOPAD.encode(&digest[..20]), report_data: padded(digest, b"keymesh request") }
    }

    /// Returns the text, for providers that sign a nonce.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the audience, for providers that sign tokens.
    pub fn audience(&self) -> String {
        format!("keymesh:{}", self.text)
    }

    /// Returns the report data, for processors that sign 64 bytes. Its label keeps it apart from other uses of quotes.
    pub fn report_data(&self) -> [u8; 64] {
        self.report_data
    }

    /// Returns the hash of the report data, for the TPM of a confidential machine, which signs fewer bytes.
    pub fn report_hash(&self) -> [u8; 32] {
        Sha256::digest(self.report_data).into()
    }
}

fn padded(hash: &[u8], label: &[u8]) -> [u8; 64] {
    let mut data = [0; 64];
    data.iter_mut().zip(hash.iter().chain(label)).for_each(|(to, byte)| *to = *byte);
    data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_challenge_depends_on_tenant_ticket_and_agent_and_fits_all_providers() {
        let of = |tenant, ticket: Option<u8>, agent| {
            let ticket = ticket.map(|byte| Nonce::from_bytes([byte; 16]));
            let tenant = TenantId::from_bytes([tenant; 32]);
            Challenge::new(&tenant, ticket.as_ref(), &PrincipalId::from_bytes([agent; 32]))
        };
        let this = of(1, Some(2), 3);
        // Custodians of all versions must compute this text.
        assert_eq!(this.text(), "HJTMKU53TU5MIJPD6QJPCDWN2J4TXUPI");
        assert_eq!(this.audience(), "keymesh:HJTMKU53TU5MIJPD6QJPCDWN2J4TXUPI");
        assert_eq!(
            this.report_data()[..],
            [b"HJTMKU53TU5MIJPD6QJPCDWN2J4TXUPIkeymesh enrolment", &[0; 15][..]].concat()
        );
        assert!(this.text().len() == 32 && this.text().bytes().all(|byte| byte.is_ascii_alphanumeric()));
        for other in [of(9, Some(2), 3), of(1, Some(9), 3), of(1, None, 3), of(1, Some(2), 9)] {
            assert_ne!(other, this);
        }
        assert_eq!(of(1, None, 3), of(1, Some(0), 3));
    }
}
