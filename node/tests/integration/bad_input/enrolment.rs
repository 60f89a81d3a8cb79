//! Invalid identity documents and launch tickets, sent to three real custodians. The emulated metadata service's signer
//! signs the documents as AWS does. The agent only learns a code, and the operator finds the exact reason in each
//! custodian's audit log. The instance can still enrol with valid evidence.

use data_encoding::BASE64;
use keymesh_testnet::metadata::{make_signer, sign_document, wall_now};
use keymesh_wire::api::{AuditPage, Enrol, Enrolled};
use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::TenantId;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::{Ticket, Voucher};
use keymesh_wire::time::Millis;

use crate::support::machines::{self, ago, instance, instance_name, launcher, signed};
use crate::support::raw::{Raw, Response};
use crate::support::{Acme, Mesh, admin, connect, eventually, identity};

struct Cloud {
    mesh: Mesh,
    acme: Acme,
}

impl Cloud {
    fn begin() -> Self {
        let mesh = Mesh::of(3);
        let acme = Acme::begin(&mesh);
        mesh.until_equal(&[0, 1, 2], 2);
        Self { mesh, acme }
    }

    fn ticket(&self, id: &str, agent: &Identity) -> Ticket {
        machines::ticket(self.acme.tenant.id, id, agent, &launcher())
    }

    fn request(&self, document: &[u8], ticket: &Ticket, by: &Identity, agent: &Identity) -> Verified<EnrolmentRequest> {
        machines::enrolment(self.acme.tenant.id, document, ticket, by, agent)
    }

    /// Sends an enrolment to the first node. Repeats it if the custodians are too busy to answer in time.
    fn post(&self, envelope: &[u8]) -> Response {
        eventually("an answer of enough custodians", || {
            let enrol = Enrol { request: envelope.to_vec() };
            let said = Raw::connect(self.mesh.door(0)).post_json("/v1/enrol", &enrol);
            (said.status != Code::QuorumUnavailable.status()).then_some(said)
        })
    }

    /// Sends an enrolment that must be refused with `code` and `hint`. Every custodian's audit log must have a reason
    /// for it, and the response must not contain the reason.
    fn refused(&self, request: &Verified<EnrolmentRequest>, code: Code, hint: impl Into<Option<Reason>>) {
        let said = self.post(request.bytes());
        assert_eq!((said.status, said.error().code), (code.status(), code), "{said:?}");
        let hint = hint.into();
        if let Some(hint) = hint {
            assert_eq!(said.error(), WireError::because(code, hint));
        }
        for place in 0..3 {
            let found = eventually("the custodian's record", || {
                let client = connect(self.mesh.door(place), &self.mesh.trust(place));
                let mut session = client.open_session(&admin(), self.acme.tenant.id).expect("a session");
                let page: AuditPage = session.get_json("/v1/audit").expect("the admin may read");
                assert!(page.verified);
                page.records.into_iter().map(|entry| entry.record).find(|record| record.request == request.request)
            });
            assert_eq!((found.kind, found.outcome), (AuditKind::Enrolment, Outcome::Refused));
            assert!(found.reason_code.is_some() && hint.is_none_or(|hint| found.cause() == Some(hint)), "{found:?}");
            let reason = found.reason.filter(|reason| !reason.is_empty()).expect("a reason");
            assert!(!said.error().message.contains(&reason), "the caller learns too much: {said:?}");
        }
    }

    /// Sends an enrolment that must succeed.
    fn enrolled(&self, request: &Verified<EnrolmentRequest>) -> Enrolled {
        let said = self.post(request.bytes());
        assert_eq!(said.status, 200, "{said:?}");
        serde_json::from_slice(&said.body).expect("facts")
    }
}

#[test]
fn invalid_documents_and_tickets_are_refused_and_only_operators_learn_why() {
    let mut cloud = Cloud::begin();
    let (web, agent) = ("i-0aaaaaaaaaaaaaaa1", identity(110));
    let spec = instance(web, "eu-west-1a");
    let (good, ticket) = (signed(&spec), cloud.ticket(web, &agent));
    let by = launcher();

    // Documents.
    let stranger = make_signer(tempfile::tempdir().expect("a folder").path()).expect("another signer");
    let forged = sign_document(&stranger, &spec.document()).expect("signed").into_bytes();
    let request = cloud.request(&forged, &ticket, &by, &agent);
    cloud.refused(&request, Code::EvidenceInvalid, Reason::EvidenceUntrusted);
    let mut der =
        BASE64.decode(&good.iter().copied().filter(|byte| *byte != b'\n').collect::<Vec<_>>()).expect("base64");
    let at = der.windows(10).position(|window| window == b"eu-west-1a").expect("the zone is in it");
    der[at + 9] = b'b';
    let altered = BASE64.encode(&der).into_bytes();
    cloud.refused(&cloud.request(&altered, &ticket, &by, &agent), Code::EvidenceInvalid, Reason::EvidenceUntrusted);
    cloud.refused(
        &cloud.request(&good[..good.len() / 2], &ticket, &by, &agent),
        Code::EvidenceInvalid,
        Reason::EvidenceUnreadable,
    );
    cloud.refused(&cloud.request(b"", &ticket, &by, &agent), Code::EvidenceInvalid, Reason::EvidenceUnreadable);
    let mut old = instance(web, "eu-west-1a");
    old.pending = ago(3600);
    let old = signed(&old);
    let general = Ticket { instance: None, ..ticket.clone() };
    cloud.refused(&cloud.request(&old, &general, &by, &agent), Code::EvidenceInvalid, Reason::TicketTooLate);
    let mut late = instance(web, "eu-west-1a");
    late.pending = wall_now().plus(Millis::seconds(3600));
    let late = signed(&late);
    cloud.refused(&cloud.request(&late, &ticket, &by, &agent), Code::EvidenceInvalid, Reason::TicketTooEarly);

    // Tickets.
    let elsewhere = Ticket { tenant: TenantId::from_bytes([9; 32]), ..ticket.clone() };
    cloud.refused(&cloud.request(&good, &elsewhere, &by, &agent), Code::TicketInvalid, Reason::TicketTenant);
    let unknown = identity(111);
    let unregistered = Ticket { launcher: unknown.principal(), ..ticket.clone() };
    let request = cloud.request(&good, &unregistered, &unknown, &agent);
    cloud.refused(&request, Code::TicketInvalid, Reason::TicketLauncher);
    let expired = Ticket { issued: ago(700), expires: ago(60), ..ticket.clone() };
    let mut earlier = instance(web, "eu-west-1a");
    earlier.pending = ago(650);
    let earlier = signed(&earlier);
    cloud.refused(&cloud.request(&earlier, &expired, &by, &agent), Code::TicketInvalid, Reason::TicketExpired);
    let other = Ticket { instance: Some(instance_name("i-0bbbbbbbbbbbbbbb2")), ..ticket.clone() };
    cloud.refused(&cloud.request(&good, &other, &by, &agent), Code::TicketInvalid, Reason::TicketInstance);
    let open = Ticket { instance: None, agent: None, ..ticket.clone() };
    cloud.refused(&cloud.request(&good, &open, &by, &agent), Code::TicketInvalid, Reason::TicketAgent);
    // With an invalid signature.
    let mut request = cloud.request(&good, &ticket, &by, &agent).into_payload();
    request.ticket[40] ^= 1;
    cloud.refused(&Verified::sign(request, &agent), Code::TicketInvalid, Reason::TicketUnreadable);
    // A stolen ticket. A thief who intercepts the document and the ticket does not have the agent's key.
    let thief = identity(112);
    cloud.refused(&cloud.request(&good, &ticket, &by, &thief), Code::TicketInvalid, Reason::TicketAgent);
    let mut stolen = cloud.request(&good, &ticket, &by, &agent).bytes().to_vec();
    *stolen.last_mut().expect("bytes") ^= 1;
    let said = cloud.post(&stolen);
    assert_eq!(
        (said.status, said.error().code),
        (400, Code::Malformed),
        "a request with an invalid signature: {said:?}"
    );

    // A ticket with a one-time key. What its agent sent is worthless to the party that forwarded it, which has another
    // key.
    let bearer = identity(113);
    let carried = Ticket { agent: Some(bearer.principal()), ..ticket.clone() };
    let voucher = Voucher {
        suite: Suite::V1,
        bearer: bearer.principal(),
        tenant: carried.tenant,
        ticket: carried.nonce,
        agent: agent.principal(),
    };
    let mut request = cloud.request(&good, &carried, &by, &thief).into_payload();
    request.voucher = Some(Verified::sign(voucher, &bearer).bytes().to_vec());
    cloud.refused(&Verified::sign(request, &thief), Code::TicketInvalid, Reason::TicketAgent);

    // A request that is too old.
    let mut aged = cloud.request(&good, &ticket, &by, &agent).into_payload();
    aged.issued = ago(600);
    cloud.refused(&Verified::sign(aged, &agent), Code::ClockDifference, None);

    // None of this used up the ticket or bound an instance.
    let state = cloud.acme.tenant.read();
    assert!(state.enrolments.is_empty() && state.tickets.is_empty(), "{:?}", state.enrolments);
    let enrolled = cloud.enrolled(&cloud.request(&good, &ticket, &by, &agent));
    assert_eq!(enrolled.facts.instance, instance_name(web));
    assert_eq!(enrolled.facts.launched_by, "deploy");
    assert!(enrolled.votes >= 2);
}

#[test]
fn used_documents_and_tickets_are_worthless_to_other_agents() {
    let mut cloud = Cloud::begin();
    let (web, agent, by) = ("i-0aaaaaaaaaaaaaaa1", identity(110), launcher());
    // Not bound to an instance, so that only its earlier use can prevent another one.
    let ticket = Ticket { instance: None, ..cloud.ticket(web, &agent) };
    let document = signed(&instance(web, "eu-west-1a"));
    let first = cloud.request(&document, &ticket, &by, &agent);
    let facts = cloud.enrolled(&first).facts;

    // The same request again, and a new one of the same agent, are retries and reboots.
    assert_eq!(cloud.enrolled(&first).facts, facts);
    assert_eq!(cloud.enrolled(&cloud.request(&document, &ticket, &by, &agent)).facts, facts);
    cloud.mesh.until_equal(&[0, 1, 2], 2);

    // The document with another agent's key, even with a new ticket from the launcher. This raises an alarm, and the
    // first binding stays.
    let thief = identity(112);
    let fresh = cloud.ticket(web, &thief);
    cloud.refused(&cloud.request(&document, &fresh, &by, &thief), Code::AlreadyBound, Reason::OtherKey);

    // The ticket with another instance.
    let second = signed(&instance("i-0bbbbbbbbbbbbbbb2", "eu-west-1a"));
    let request = cloud.request(&second, &ticket, &by, &agent);
    cloud.refused(&request, Code::AlreadyBound, Reason::OtherInstance);
    let shared = Ticket { instance: None, agent: None, ..ticket.clone() };
    let request = cloud.request(&second, &shared, &by, &thief);
    cloud.refused(&request, Code::TicketInvalid, Reason::TicketAgent);
    let named_again =
        Ticket { instance: Some(instance_name("i-0bbbbbbbbbbbbbbb2")), agent: Some(thief.principal()), ..ticket };
    let request = cloud.request(&second, &named_again, &by, &thief);
    cloud.refused(&request, Code::TicketInvalid, Reason::TicketUsed);

    let state = cloud.acme.tenant.read();
    assert_eq!(state.enrolments.len(), 1);
    let holder = state.enrolments[&instance_name(web)].holder().expect("bound").agent;
    assert_eq!(holder, agent.principal());
    assert!(cloud.acme.release(&cloud.mesh, 1, &thief).is_err());
}

#[test]
fn one_agents_key_cannot_enrol_a_second_instance() {
    let mut cloud = Cloud::begin();
    let (agent, by) = (identity(110), launcher());
    let (one, two) = ("i-0aaaaaaaaaaaaaaa1", "i-0bbbbbbbbbbbbbbb2");
    let document = signed(&instance(one, "eu-west-1a"));
    cloud.enrolled(&cloud.request(&document, &cloud.ticket(one, &agent), &by, &agent));
    cloud.mesh.until_equal(&[0, 1, 2], 2);
    let document = signed(&instance(two, "eu-west-1a"));
    let request = cloud.request(&document, &cloud.ticket(two, &agent), &by, &agent);
    cloud.refused(&request, Code::AlreadyBound, Reason::OtherInstance);
    let state = cloud.acme.tenant.read();
    assert_eq!(state.enrolments.keys().collect::<Vec<_>>(), [&instance_name(one)]);
}
