//! Requests of gateways for clients that nobody registered.

use keymesh_wire::api::AuditPage;
use keymesh_wire::body::ClientOperation;
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::gateway::{GatewayRequest, GatewayTask, GatewayUse};
use keymesh_wire::ids::RequestId;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::suite::Suite;

use crate::support::raw::Raw;
use crate::support::{admin, connect, rng, three_custodians, wall};

#[test]
fn a_gateway_without_a_registered_client_is_refused_by_the_first_node() {
    let (mesh, acme, agent) = three_custodians();
    let id = RequestId::from_bytes([7; 16]);
    let request = GatewayRequest {
        suite: Suite::V1,
        tenant: acme.tenant.id,
        request: id,
        agent: agent.principal(),
        issued: wall(),
        client: "web".into(),
        key: acme.blind.key,
        version: None,
        recipient: *SealingSecret::random(&mut rng()).public().as_bytes(),
        task: GatewayTask::Open(ClientOperation::Read),
        proof: None,
        origin: None,
    };
    let signed = Verified::sign(request, &agent).bytes().to_vec();
    let ask = |request| {
        Raw::connect(mesh.door(0)).post_json("/v1/gateway", &GatewayUse { request, without: Vec::new(), quote: None })
    };
    let said = ask(signed.clone());
    assert_eq!((said.status, said.error().code), (403, Code::Refused), "{said:?}");
    let records = |place: usize| {
        let session = connect(mesh.door(place), &mesh.trust(place)).open_session(&admin(), acme.tenant.id);
        let page: AuditPage = session.expect("a session").get_json("/v1/audit").expect("the admin may read");
        let of_request = page.records.into_iter().map(|entry| entry.record).filter(|record| record.request == id);
        of_request.map(|record| record.reason.unwrap_or_default()).collect::<Vec<_>>()
    };
    let reasons = records(0);
    assert!(matches!(&reasons[..], [reason] if reason.contains("client")), "{reasons:?}");
    assert!(records(1).is_empty() && records(2).is_empty(), "the other custodians have no work with it");

    let mut altered = signed;
    altered[40] ^= 1;
    let said = ask(altered);
    assert_eq!((said.status, said.error().code), (400, Code::Malformed), "{said:?}");
}
