//! Machines that enrol as on AWS. A test key signs their identity documents.

use std::sync::LazyLock;

use keymesh_access::enrol::Evidence;
use keymesh_testnet::metadata::{InstanceSpec, Signer, make_signer, sign_document, wall_now};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{Nonce, RequestId, TenantId};
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::Ticket;
use keymesh_wire::time::{Millis, WallTime};

use super::{identity, rng};

const ACCOUNT: &str = "123456789012";

/// The signer of all identity documents that these tenants trust.
pub fn aws() -> &'static Signer {
    static SIGNER: LazyLock<Signer> = LazyLock::new(|| {
        let folder = tempfile::tempdir().expect("a folder");
        make_signer(folder.path()).expect("a signer")
    });
    &SIGNER
}

/// Returns the launcher of all machines, unless a test has another one.
pub fn launcher() -> Identity {
    identity(202)
}

/// Returns the name of an instance in keymesh: `aws:ACCOUNT:ID`.
pub fn instance_name(id: &str) -> String {
    format!("aws:{ACCOUNT}:{id}")
}

/// Returns an instance that starts now.
pub fn instance(id: &str, zone: &str) -> InstanceSpec {
    InstanceSpec {
        account: ACCOUNT.into(),
        region: "eu-west-1".into(),
        zone: zone.into(),
        instance: id.into(),
        image: "ami-0a1b2c3d4e5f60718".into(),
        instance_type: "m7g.large".into(),
        pending: wall_now(),
    }
}

/// Returns an instance's identity document as its metadata service does.
pub fn signed(spec: &InstanceSpec) -> Vec<u8> {
    sign_document(aws(), &spec.document()).expect("signed").into_bytes()
}

pub fn ago(seconds: u64) -> WallTime {
    WallTime(wall_now().0 - seconds * 1000)
}

/// Returns a ticket for one instance and one agent, valid for ten minutes.
pub fn ticket(tenant: TenantId, id: &str, agent: &Identity, launcher: &Identity) -> Ticket {
    Ticket {
        suite: Suite::V1,
        tenant,
        launcher: launcher.principal(),
        nonce: Nonce::from_bytes(random()),
        instance: Some(instance_name(id)),
        agent: Some(agent.principal()),
        issued: ago(1),
        expires: wall_now().plus(Millis::seconds(600)),
        tpm: None,
        keyring: None,
    }
}

/// Returns an enrolment with this document and a ticket that `by` signs.
pub fn enrolment(
    tenant: TenantId,
    document: &[u8],
    ticket: &Ticket,
    by: &Identity,
    agent: &Identity,
) -> Verified<EnrolmentRequest> {
    let request = EnrolmentRequest {
        suite: Suite::V1,
        tenant,
        request: RequestId::from_bytes(random()),
        agent: agent.principal(),
        issued: wall_now(),
        evidence: Evidence::AwsIid { pkcs7: document.to_vec() }.bytes(),
        ticket: Verified::sign(ticket.clone(), by).bytes().to_vec(),
        voucher: None,
        fleet: None,
    };
    Verified::sign(request, agent)
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand_core::Rng::fill_bytes(&mut rng(), &mut bytes);
    bytes
}
