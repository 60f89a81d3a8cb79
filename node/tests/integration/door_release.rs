//! Three real nodes in one process: a root created by key generation, leases, blind releases, refusals, restarts.

use std::time::{Duration, Instant};

use crate::support::machines::instance_name;
use crate::support::raw::{Raw, Response};
use crate::support::{Acme, Mesh, POLICY, Tenant, admin, connect, eventually, files, identity, mesh_id, rng, wall};
use keymesh_access::quorum::{BlindReleaseRequest, KeyRequest};
use keymesh_client::client::{Trust, is_refusal, request_for};
use keymesh_mesh::release::RefusalReason;
use keymesh_wire::api::{AuditPage, AuditQuery, Enrol, QuorumRelease, QuorumReleased, Release, Renew, Renewed};
use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::body::{Body, EpochRef, Revocation, Subject};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{KeyId, RequestId};
use keymesh_wire::reason::texts::RENEWAL_REFUSED;
use keymesh_wire::request::{EnrolmentRequest, Receipt};
use keymesh_wire::right::{AccessTerms, WhenRevoked};
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::Millis;

fn ask(raw: &mut Raw, tenant: &Tenant, key: KeyId, number: u128) -> Response {
    let release = Release {
        tenant: tenant.id,
        key,
        version: None,
        request: RequestId::from_bytes(number.to_be_bytes()),
        receipt: Receipt::default(),
        trace: None,
    };
    raw.post_json("/v1/release", &release)
}

fn records(tenant: &Tenant) -> AuditPage {
    tenant.session(&admin()).get_json(&format!("/v1/audit?tenant={}", tenant.id)).expect("the admin may read")
}

/// Returns the number of records of one kind with this outcome.
fn count(page: &AuditPage, kind: AuditKind, outcome: Outcome) -> usize {
    page.records.iter().filter(|entry| entry.record.kind == kind && entry.record.outcome == outcome).count()
}

/// Returns the partials that a node collects for a request. If the custodians are busy, repeats the request.
fn partials(mesh: &Mesh, place: usize, question: &BlindReleaseRequest) -> QuorumReleased {
    eventually("partials", || question.send(&mut connect(mesh.door(place), &mesh.trust(place))).ok())
}

#[test]
fn three_nodes_create_a_root_and_release_keys_to_authorised_agents() {
    let mut mesh = Mesh::of(3);
    let Acme { mut tenant, root, leased, blind } = Acme::begin(&mesh);
    let (agent, elsewhere, revoked) = (identity(100), identity(101), identity(102));
    tenant.bind(&agent, "i-1", "a");
    tenant.bind(&elsewhere, "i-2", "b");
    tenant.bind(&revoked, "i-3", "a");
    let denial = Revocation { subject: Subject::Instance(instance_name("i-3")), reason: "stolen".into() };
    tenant.say(&Body::Revoke(denial), &admin(), vec![]);
    mesh.until_equal(&[0, 1, 2], 2);

    // The first release requests a lease, which also serves the next ones. On a busy machine, a request may end before
    // the node has the lease.
    let mut session = tenant.session(&agent);
    let mut requests = 0;
    let mut release = || {
        eventually("a release", || {
            requests += 1;
            let released = session.release(leased.key, None);
            if released.is_err() {
                session = tenant.session(&agent);
            }
            released.ok()
        })
    };
    let started = Instant::now();
    let (key, released) = release();
    println!("first release, with its lease: {:?}", started.elapsed());
    assert_eq!(key.expose_secret(), leased.data_key);
    assert_eq!(released.audit.node, mesh.id(0));
    let mut times: Vec<Duration> = (0..200)
        .map(|_| {
            let started = Instant::now();
            release();
            started.elapsed()
        })
        .collect();
    times.sort();
    println!("leased release in a debug build: p50 {:?}, p99 {:?}", times[100], times[198]);

    // The signed membership alone is enough to trust a node.
    let (key, _) = eventually("a release by another node", || {
        let by_members = connect(mesh.door(1), &Trust::Mesh(mesh_id()));
        by_members.open_session(&agent, tenant.id).expect("a session").release(leased.key, None).ok()
    });
    assert_eq!(key.expose_secret(), leased.data_key);

    // The first key arrives in the same round trip as its session. Whether it is refused depends only on the agent.
    let request = request_for(tenant.id, leased.key, None);
    let fetch = |agent: &Identity| {
        let client = connect(mesh.door(1), &mesh.trust(1));
        client.open_session_with(agent, &request).expect("a session").1.map(|(key, _)| key)
    };
    let key = eventually("a release with the session", || fetch(&agent).ok());
    assert_eq!(key.expose_secret(), leased.data_key);
    assert_eq!(fetch(&elsewhere).expect_err("a refusal").code(), Some(Code::Refused));

    // Blind releases: only the agent can open the partials.
    let wanted = KeyRequest {
        mesh: mesh_id(),
        tenant: tenant.id,
        key: blind.key,
        version: None,
        root: None,
        receipt: Receipt::default(),
    };
    let started = Instant::now();
    for place in 0..3 {
        let question = BlindReleaseRequest::new(&wanted, &agent, wall(), &mut rng());
        let answer = partials(&mesh, place, &question);
        assert!(answer.partials.len() >= 2);
        let opened = question.open(&answer, None, wall()).expect("opened");
        assert_eq!(opened.key.expose_secret(), blind.data_key);
        // The same request again is a retry.
        let again = partials(&mesh, place, &question);
        assert_eq!(question.open(&again, None, wall()).expect("opened").key.expose_secret(), blind.data_key);
    }
    println!("three blind releases and their retries: {:?}", started.elapsed());

    let keys = OneTimeKeys::hybrid(&mut rng());
    let request = BlindReleaseRequest::new(&wanted, &agent, wall(), &mut rng()).request().clone();
    let asked =
        QuorumRelease { request: Verified::sign(request, &agent).bytes().to_vec(), without: Vec::new(), quote: None };
    let other_key = connect(mesh.door(0), &mesh.trust(0)).post_to_custodians("/v1/quorum-release", &asked, &keys);
    assert_eq!(other_key.expect_err("not the request's key").code(), Some(Code::Malformed));

    // A request that one sharing answered is answered by the next one once that has taken over.
    let question = BlindReleaseRequest::new(&wanted, &agent, wall(), &mut rng());
    partials(&mesh, 1, &question);
    // The others may have been faster than the first node, whose records are counted below.
    eventually("a record of each blind release", || {
        (count(&records(&tenant), AuditKind::QuorumPartial, Outcome::Allowed) == 4).then_some(())
    });
    let next = EpochRef { root, committee: 0, epoch: 1 };
    tenant.say(&Body::RefreshShares(next), &admin(), vec![]);
    eventually("the next epoch, with the previous one erased", || {
        let committee = &tenant.read().roots[&root].committees[0];
        (committee.epoch == 1 && committee.past.is_empty()).then_some(())
    });
    mesh.until_equal(&[0, 1, 2], 2);
    let answer = partials(&mesh, 1, &question);
    assert!(answer.partials.iter().all(|part| part.epoch == 1), "{answer:?}");
    assert_eq!(question.open(&answer, None, wall()).expect("opened").key.expose_secret(), blind.data_key);
    let question = BlindReleaseRequest::new(&wanted, &elsewhere, wall(), &mut rng());
    let error = question.send(&mut connect(mesh.door(2), &Trust::Pinned(mesh.id(2)))).unwrap_err();
    assert!(is_refusal(&error), "{error}");

    // An unknown key, a forbidden key, a revoked instance and an unknown agent get the same bytes.
    let unknown = ask(&mut mesh.raw_session(0, tenant.id, &agent), &tenant, KeyId::from_bytes([1; 32]), 1);
    assert_eq!((unknown.status, unknown.error().code), (403, Code::Refused));
    for (number, who) in [(2, &elsewhere), (3, &revoked), (4, &identity(103))] {
        assert_eq!(ask(&mut mesh.raw_session(0, tenant.id, who), &tenant, leased.key, number).bytes(), unknown.bytes());
    }
    // An agent that may have a quorum key learns how to request it. Others do not.
    let other_class = ask(&mut mesh.raw_session(0, tenant.id, &agent), &tenant, blind.key, 5).error();
    assert_eq!(other_class.code, Code::Refused);
    assert!(other_class.message.contains("--class quorum"), "{other_class}");
    assert_eq!(ask(&mut mesh.raw_session(0, tenant.id, &elsewhere), &tenant, blind.key, 6).bytes(), unknown.bytes());

    // A renewal covers all keys at once. It causes no record while nothing changes, and one for each key without
    // access.
    let renew = |tenant: &Tenant, who: &Identity, keys: &[KeyId]| {
        let question = Renew { tenant: tenant.id, keys: keys.to_vec() };
        mesh.raw_session(0, tenant.id, who).post_json("/v1/renew", &question)
    };
    let renewed = |tenant: &Tenant, who: &Identity, keys: &[KeyId]| {
        serde_json::from_slice::<Renewed>(&renew(tenant, who, keys).body).expect("rights")
    };
    let rights = |tenant: &Tenant, who: &Identity, keys: &[KeyId]| renewed(tenant, who, keys).rights;
    let stranger = identity(103);
    let keys = [leased.key, blind.key, KeyId::from_bytes([1; 32])];
    for _ in 0..3 {
        assert_eq!(rights(&tenant, &agent, &keys), [Some(AccessTerms::default()), Some(AccessTerms::default()), None]);
        for who in [&elsewhere, &revoked, &stranger] {
            assert_eq!(rights(&tenant, who, &keys), [None; 3]);
        }
    }
    // Only a revoked agent learns what the policies currently demand, and not for keys that do not exist.
    assert_eq!(
        renewed(&tenant, &revoked, &keys).ended,
        [Some(AccessTerms::default()), Some(AccessTerms::default()), None]
    );
    assert!([&elsewhere, &stranger].iter().all(|who| renewed(&tenant, who, &keys).ended.is_empty()));
    let is_renewal = |entry: &&keymesh_wire::api::AuditEntry| {
        entry.record.reason.as_ref().is_some_and(|reason| reason.starts_with(RENEWAL_REFUSED))
    };
    assert_eq!(records(&tenant).records.iter().filter(is_renewal).count(), 1 + 3 * 3);
    tenant.policy(&format!("@when_revoked(\"close\") @offline_grace(\"12h\") {POLICY}"));
    let demand = AccessTerms { when_revoked: WhenRevoked::Close, offline_grace: Some(Millis::seconds(12 * 3600)) };
    eventually("the new policy", || (rights(&tenant, &agent, &keys)[0] == Some(demand)).then_some(()));
    let many = renew(&tenant, &agent, &[leased.key; 129]);
    assert_eq!((many.status, many.error().code), (413, Code::TooLarge));

    // The custodians evaluate the evidence, not the node that gets the request. Their most common answer is
    // returned.
    let without_evidence = RequestId::from_bytes([77; 16]);
    let enrolment = EnrolmentRequest {
        suite: Suite::V1,
        tenant: tenant.id,
        request: without_evidence,
        agent: agent.principal(),
        issued: wall(),
        evidence: b"none".to_vec(),
        ticket: vec![],
        voucher: None,
        fleet: None,
    };
    let enrol = Enrol { request: Verified::sign(enrolment, &agent).bytes().to_vec() };
    let mut enrolments = 0;
    let said = eventually("the custodians' answer", || {
        enrolments += 1;
        let said = Raw::connect(mesh.door(1)).post_json("/v1/enrol", &enrol);
        (said.status != Code::QuorumUnavailable.status()).then_some(said)
    });
    assert_eq!((said.status, said.error().code), (400, Code::EvidenceInvalid));

    // A custodian may also have refused an earlier enrolment, because it did not know the launcher yet.
    let refused_enrolments = |page: &AuditPage| {
        let records = page.records.iter().map(|entry| &entry.record).filter(|one| one.request == without_evidence);
        records.filter(|one| (one.kind, one.outcome) == (AuditKind::Enrolment, Outcome::Refused)).count()
    };

    // The operator sees the reasons. There is one record for each blind release and none for its retries, except for
    // the one that another sharing answered.
    let page = eventually("the records of all requests", || {
        let page = records(&tenant);
        let is_complete = count(&page, AuditKind::QuorumPartial, Outcome::Allowed) > 4 && refused_enrolments(&page) > 0;
        is_complete.then_some(page)
    });
    assert!(page.verified, "{page:?}");
    let reason = |number: u128| {
        let request = RequestId::from_bytes(number.to_be_bytes());
        let found = page.records.iter().find(|entry| entry.record.request == request);
        found.expect("a record").record.reason.clone().unwrap_or_default()
    };
    assert_eq!(reason(1), RefusalReason::NoKey.to_string());
    // A filter selects from the same records.
    let asked = format!("/v1/audit?outcome=refused&kind=release&zone=aws%2Fa&since=1&key={}", leased.key);
    let chosen: AuditPage = tenant.session(&admin()).get_json(&asked).expect("the admin may read");
    let wanted = AuditQuery {
        outcome: Some(Outcome::Refused),
        kind: Some(AuditKind::Release),
        zone: Some("aws/a".to_owned()),
        key: Some(leased.key),
        ..AuditQuery::default()
    };
    let expected: Vec<_> = page.records.iter().filter(|entry| wanted.wants(&entry.record)).cloned().collect();
    assert!(!expected.is_empty() && chosen.records == expected, "{chosen:?}");
    let state = tenant.read();
    let revocation = state.denial_of(&identity(102).principal(), &instance_name("i-3")).expect("revoked");
    assert!(reason(3).contains(&revocation.statement.to_string()), "{}", reason(3));
    assert_eq!(reason(4), RefusalReason::NotBound.to_string());
    assert!((1..=enrolments).contains(&refused_enrolments(&page)), "{page:?}");
    assert!((201..=requests).contains(&count(&page, AuditKind::Release, Outcome::Allowed)));
    assert_eq!(count(&page, AuditKind::QuorumPartial, Outcome::Allowed), 4 + 1);

    // All nodes stop and start again: there is no ceremony, and nothing is lost.
    mesh.stop_all();
    (0..3).for_each(|place| mesh.start(place));
    let agent = identity(100);
    let started = Instant::now();
    let key = eventually("a release after the restart", || {
        tenant.session(&agent).release(leased.key, None).ok().map(|(key, _)| key)
    });
    println!("a release after all nodes came back: {:?}", started.elapsed());
    assert_eq!(key.expose_secret(), leased.data_key);
    // A running node replaces files while they are read.
    mesh.stop_all();
    let secrets = [leased.data_key, blind.data_key];
    for (path, bytes) in files(mesh.dir.path()) {
        for secret in &secrets {
            assert!(!bytes.windows(32).any(|window| window == secret), "a data key is in {}", path.display());
        }
    }
}
