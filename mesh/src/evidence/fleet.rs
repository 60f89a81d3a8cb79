//! The evidence of a fleet's machines. No ticket limits who can use it, so all of it must be fresh and made for one agent.
//!
//! | cloud | identifies the instance | shows its role and covers the challenge |
//! |---|---|---|
//! | AWS | the identity document, which any node could replay | a token of STS that names the same instance |
//! | Google | the identity token | the same token |
//! | Azure | the attested document | the same document, which shows no role |

use keymesh_wire::body::{EvidenceKind, FleetCloud};
use keymesh_wire::evidence::Piece;
use keymesh_wire::proof::fresh_kind;
use keymesh_wire::time::Millis;
use serde::Deserialize;

use super::error::clip;
use super::kind::Proof;
use super::{Evidence, EvidenceError, EvidenceExpectation, EvidenceRoots, Facts, combine, gcp, verify_piece};

/// The maximum age of tokens and attested documents.
pub const MAX_AGE: Millis = Millis::seconds(600);

const INSTANCE_ARN: &str = "ec2_source_instance_arn";

/// The claims by which a verified token names its instance.
#[derive(Deserialize)]
pub(crate) struct InstanceClaims {
    #[serde(rename = "https://sts.amazonaws.com/")]
    aws: Option<AwsClaims>,
    google: Option<gcp::Google>,
}

#[derive(Deserialize)]
struct AwsClaims {
    ec2_source_instance_arn: Option<String>,
}

/// The pieces of evidence of a machine in a fleet's cloud.
#[derive(Debug)]
pub(crate) struct FleetEvidence<'e> {
    pieces: &'e [Piece],
    /// The piece that covers the challenge.
    fresh: &'e Piece,
}

impl<'e> FleetEvidence<'e> {
    /// Returns `None` if the piece is missing that covers the challenge in this cloud.
    pub fn of(evidence: &'e Evidence, cloud: &FleetCloud) -> Option<Self> {
        let Evidence::Pieces(pieces) = evidence else { return None };
        let kind = fresh_kind(cloud.provider())?;
        Some(Self { pieces, fresh: pieces.iter().find(|piece| piece.kind == kind && !piece.parts.is_empty())? })
    }

    /// Returns the token, in a cloud that has one.
    pub fn token(&self) -> &'e [u8] {
        &self.fresh.parts[0]
    }

    /// Verifies all pieces but the token, whose verified `claims` the caller passes, and that they name one instance.
    ///
    /// # Errors
    /// [`EvidenceError`].
    pub fn verify(
        &self,
        mut claims: Option<InstanceClaims>,
        roots: &EvidenceRoots,
        expected: &EvidenceExpectation,
    ) -> Result<Facts, EvidenceError> {
        let facts = combine(self.pieces, expected, |piece| match claims.take_if(|_| piece.kind == self.fresh.kind) {
            Some(claims) if piece.kind == EvidenceKind::OidcToken => about_aws_instance(claims.aws),
            Some(claims) => gcp::identify(claims.google),
            None => verify_piece(piece, roots, expected),
        })?;
        if self.fresh.kind == EvidenceKind::AzureAttestedDocument {
            expected.within(facts.pending, facts.pending.plus(MAX_AGE))?;
        }
        Ok(facts)
    }
}

/// Returns the instance that one fresh piece proves. `claims` are the verified ones of a token.
///
/// # Errors
/// [`EvidenceError`].
pub(crate) fn proved_instance(
    piece: &Piece,
    claims: Option<InstanceClaims>,
    roots: &EvidenceRoots,
    expected: &EvidenceExpectation,
) -> Result<String, EvidenceError> {
    match claims {
        Some(claims) if piece.kind == EvidenceKind::OidcToken => {
            about_aws_instance(claims.aws)?.about.ok_or(EvidenceError::NoInstance)
        }
        claims => {
            let evidence = FleetEvidence { pieces: std::slice::from_ref(piece), fresh: piece };
            Ok(evidence.verify(claims, roots, expected)?.instance)
        }
    }
}

/// Reads the instance from `arn:aws:ec2:REGION:ACCOUNT:instance/ID`.
fn about_aws_instance(claims: Option<AwsClaims>) -> Result<Proof, EvidenceError> {
    let arn = claims.and_then(|claims| claims.ec2_source_instance_arn);
    let arn = arn.ok_or(EvidenceError::MissingField { field: INSTANCE_ARN })?;
    match arn.split([':', '/']).collect::<Vec<_>>().as_slice() {
        ["arn", _, "ec2", _, account, "instance", id] => {
            Ok(Proof { about: Some(format!("aws:{account}:{id}")), ..Proof::default() })
        }
        _ => Err(EvidenceError::FieldValue { field: INSTANCE_ARN, value: clip(&arn) }),
    }
}
