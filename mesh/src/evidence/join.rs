//! Machines without a provider that could vouch for them. Only the launch ticket names them.
//!
//! Anyone with a launcher's key can therefore invent machines. A tenant accepts them only if its admins allowed it, and
//! policies recognise them by `context.provider == "join"`.

use keymesh_wire::body::EvidenceKind;
use keymesh_wire::name;
use keymesh_wire::time::WallTime;

use super::certificate::CertificateError;
use super::error::EvidenceError;
use super::expectation::EvidenceExpectation;
use super::facts::Facts;
use super::kind::{Kind, Proof, Trusted};

/// The trusted "certificate" of a tenant that accepts such machines.
pub const TRUSTED: &[u8] = b"keymesh: machines that a launcher's ticket names";

/// The provider of such machines, which is also the prefix of their ids.
pub const PROVIDER: &str = "join";

/// The rule for the names of such machines, for error messages.
pub(super) const INSTANCE: &str =
    "a machine without a cloud is called join:NAME, where NAME has 1 to 64 of a-z, 0-9, `.`, `_` and `-`";

/// Evidence of a machine that only a launch ticket names; see the [module](self).
pub(super) struct JoinToken;

impl Kind for JoinToken {
    fn kind(&self) -> EvidenceKind {
        EvidenceKind::JoinToken
    }

    fn verify(&self, parts: &[&[u8]], roots: &[Vec<u8>], _: &EvidenceExpectation) -> Result<Proof, EvidenceError> {
        let name = match parts {
            [name] => str::from_utf8(name).unwrap_or_default(),
            _ => "",
        };
        Ok(Proof::of(facts(name, !roots.is_empty())?))
    }

    fn read_trusted(&self, _: &[u8], _: Option<&str>) -> Result<Vec<Vec<u8>>, CertificateError> {
        Err(CertificateError::UnknownKind)
    }

    fn describe(&self, _: &[u8]) -> Result<Trusted, CertificateError> {
        let subject = "machines that a launcher's ticket names".to_owned();
        Ok(Trusted { subject, validity: None, ends: false, edition: None })
    }
}

/// Returns the facts that follow from a machine's name. The launch time is 0, before any ticket was issued, so the
/// ticket must name the machine.
fn facts(name: &str, is_trusted: bool) -> Result<Facts, EvidenceError> {
    if !name::is_valid(name) {
        return Err(EvidenceError::Malformed { part: "the machine's name" });
    }
    if !is_trusted {
        return Err(EvidenceError::NoJoins);
    }
    Ok(Facts {
        instance: format!("{PROVIDER}:{name}"),
        provider: PROVIDER.to_owned(),
        account: String::new(),
        region: String::new(),
        zone: PROVIDER.to_owned(),
        image: String::new(),
        instance_type: String::new(),
        pending: WallTime(0),
        further: None,
    })
}
