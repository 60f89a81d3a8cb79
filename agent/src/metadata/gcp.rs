//! The metadata service of Google Compute Engine.

use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::limits;
use keymesh_wire::ticket::TicketFile;

use super::cloud::{Ask, Cloud, MetadataError};

#[derive(Debug)]
pub(super) struct Gcp;

impl Cloud for Gcp {
    fn greet(&self, ask: &Ask) -> Result<String, MetadataError> {
        self.instance(ask).map(|_| String::new())
    }

    fn instance(&self, ask: &Ask) -> Result<String, MetadataError> {
        ask.name("instance id", &get(ask, "instance id", "/computeMetadata/v1/instance/id", limits::NAME_BYTES)?)
    }

    /// Returns the last part of the service's response, `projects/NUMBER/zones/europe-west1-b`.
    fn zone(&self, ask: &Ask) -> Result<String, MetadataError> {
        let zone = get(ask, "zone", "/computeMetadata/v1/instance/zone", 4 * limits::NAME_BYTES)?;
        Ok(format!("gcp/{}", ask.name("zone", zone.rsplit('/').next().unwrap_or_default())?))
    }

    fn evidence(&self, ask: &Ask, challenge: &Challenge) -> Result<Piece, MetadataError> {
        let path = format!(
            "/computeMetadata/v1/instance/service-accounts/default/identity?audience={}&format=full",
            challenge.audience()
        );
        let token = get(ask, "identity token (the instance needs a service account)", &path, limits::EVIDENCE_BYTES)?;
        Ok(Piece::new(EvidenceKind::GcpIdentityToken, [token.trim().as_bytes().to_vec()]))
    }
}

pub(super) fn ticket(ask: &Ask) -> Result<String, MetadataError> {
    let path = "/computeMetadata/v1/instance/attributes/keymesh-ticket";
    get(ask, "launch ticket (the instance needs the attribute keymesh-ticket)", path, TicketFile::TEXT_LIMIT)
}

fn get(ask: &Ask, what: &'static str, path: &str, limit: usize) -> Result<String, MetadataError> {
    ask.text(what, "GET", path, &[("Metadata-Flavor", "Google")], limit)
}
