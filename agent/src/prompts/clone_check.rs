//! Detects that this machine runs from a copy of another machine's disk.
//!
//! The agent's key is on the disk, so a copy has it, too. Enrolment records next to the key which instance it belongs
//! to. If the cloud now reports another instance, the agent sends the mesh its evidence before it requests a key. The
//! mesh refuses, and its audit log contains an alarm with both instances. [`crate::machine_key`] does this before every
//! request.
//!
//! This does not detect copies that were altered to avoid it. An admin has to revoke those.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use keymesh_access::{Agent, Evidence, NodePool, NodePoolError, enrol};
use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::ids::TenantId;
use keymesh_wire::sign::Identity;
use keymesh_wire::ticket::TicketFile;

use super::delay::Delay;
use crate::metadata::Metadata;

/// Extension of the file that records the instance; its name is otherwise that of the key file.
pub const ENDING: &str = "instance";

/// Records that the agent's key at `identity` belongs to `instance`, named as in evidence: `aws:ACCOUNT:i-…`.
///
/// # Errors
/// I/O errors of writing the file.
pub fn record_instance(identity: &Path, instance: &str) -> io::Result<()> {
    let (draft, mut file) = AtomicFile::create(&identity.with_extension(ENDING))?;
    writeln!(file, "{instance}")?;
    draft.replace()
}

/// Returns the instance that the key at `identity` belongs to, if it is known.
pub fn instance(identity: &Path) -> Option<String> {
    let noted = fs::read_to_string(identity.with_extension(ENDING)).ok()?;
    Some(noted.trim().to_owned()).filter(|noted| !noted.is_empty())
}

/// Returns the instance that the key at `identity` belongs to, if it is known and not `here`, the id that the cloud
/// reports.
pub fn original(identity: &Path, here: &str) -> Option<String> {
    instance(identity).filter(|noted| !is_same(noted, here))
}

/// Returns true if `instance`, named as in evidence, has the id that a cloud reports.
pub fn is_same(instance: &str, id: &str) -> bool {
    instance.rsplit(':').next() == Some(id)
}

/// Returns true if the key at `identity` was enrolled without a cloud. Anything could answer at the metadata address there.
pub fn is_outside_clouds(identity: &Path) -> bool {
    instance(identity).is_some_and(|instance| !crate::metadata::identifies(&instance))
}

/// Sends the mesh the evidence of this machine, which is not `original`. Returns the reason why there is no key, or
/// `None` if the mesh has bound the agent's key to this machine.
pub fn report(
    pool: &NodePool,
    identity: &Arc<Identity>,
    tenant: TenantId,
    metadata: &Metadata,
    original: &str,
) -> Option<Delay> {
    // The agent's key is already bound, so nodes do not check the ticket.
    let ticket = TicketFile { ticket: Vec::new(), bearer: None, sealed: None };
    let evidence = match metadata.evidence(&enrol::challenge(tenant, &ticket, &identity.principal())) {
        Ok(piece) => Evidence::of(vec![piece]),
        Err(error) => return Some(Delay::Here(error.to_string())),
    };
    match Agent::new(pool.clone(), identity.clone()).enrol(tenant, &evidence, ticket) {
        Ok(_) => None,
        Err(NodePoolError::Refused { source, .. }) => {
            Some(Delay::Refused(format!("this disk is a copy of the disk of {original}: {source}")))
        }
        Err(error) => Some(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use keymesh_access::Times;
    use keymesh_client::client::Trust;
    use keymesh_client::names::Candidate;
    use keymesh_wire::api::Enrol;
    use keymesh_wire::envelope::Verified;
    use keymesh_wire::error::Code;
    use keymesh_wire::request::EnrolmentRequest;

    use super::*;
    use crate::fake::{self, FakeNode, Reply, tenant};
    use crate::metadata;

    #[test]
    fn a_clone_in_google_cloud_sends_a_token_for_its_own_key() {
        let (mesh, statements) = fake::mesh(&[(&fake::identity(1), "gcp/a")]);
        let node = FakeNode::start(&fake::identity(1), move |talk, call, body| match call {
            "POST /v1/enrol" => Reply::error(Code::AlreadyBound),
            _ => talk.honest(call, body, &statements),
        });
        let candidates = vec![Candidate { address: node.address, zone: None }];
        let times = Times { total: Duration::from_secs(60), ..Times::default() };
        let pool = NodePool { candidates, trust: Trust::Mesh(mesh), zone: None, times, memory: None, is_open: true };
        let service = Metadata::connect(metadata::tests::google(), Duration::from_secs(60)).expect("a cloud");
        let identity = Arc::new(fake::identity(5));
        let delay = report(&pool, &identity, tenant(), &service, "gcp:p:1");
        assert!(matches!(&delay, Some(Delay::Refused(why)) if why.contains("gcp:p:1")), "{delay:?}");
        let sent: Enrol = serde_json::from_slice(&node.bodies("POST /v1/enrol")[0]).expect("JSON");
        let sent = Verified::<EnrolmentRequest>::from_bytes(&sent.request).expect("signed by the agent");
        let audience = keymesh_wire::evidence::Challenge::new(&tenant(), None, &identity.principal()).audience();
        let shown = String::from_utf8_lossy(&sent.evidence).into_owned();
        assert!(shown.contains(&audience), "custodians must compute the same audience without a ticket");
    }

    #[test]
    fn recognises_the_original_machine_in_every_cloud() {
        let folder = tempfile::tempdir().expect("a folder");
        let key = folder.path().join("agent.key");
        let machine = "02aab8a4-74ef-476e-8182-f6d2ba4166a6";
        for (noted, here) in [
            ("aws:123456789012:i-0abc".to_owned(), "i-0abc"),
            ("gcp:example.com:my-project:4567".to_owned(), "4567"),
            (format!("azure:8d10da13-8125-4ba9-a717-bf7490507b3d:{machine}"), machine),
        ] {
            record_instance(&key, &noted).expect("noted");
            assert_eq!(original(&key, here), None);
            assert_eq!(original(&key, "another"), Some(noted));
        }
    }
}
