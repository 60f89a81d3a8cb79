//! To a caller without access, an unknown key and a forbidden one look the same: same status, same bytes, same times.
//! This is tested for both custody classes, with an unknown agent and with a bound instance in the wrong zone.

use std::time::{Duration, Instant};

use keymesh_wire::api::{QuorumRelease, Release};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{KeyId, RequestId};
use keymesh_wire::request::{QuorumRequest, Receipt};
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;

use crate::support::raw::{Raw, Response};
use crate::support::{Acme, Mesh, eventually, identity, rng, wall};

/// Number of requests of each kind in one measurement. A connection may be refused 256 times in a row.
const EACH: usize = 120;
/// Maximum ratio between the medians of the two kinds. The times are dominated by a write to the disk and vary, so if
/// the ratio is exceeded, more are measured. All of them count, which shows a real difference more and more clearly.
const RATIO: f64 = 1.25;
/// Maximum number of measurements.
const MOST: usize = 12;

fn ask(raw: &mut Raw, acme: &Acme, who: &Identity, key: KeyId, quorum: bool) -> Response {
    let mut id = [0; 16];
    rand_core::Rng::fill_bytes(&mut rng(), &mut id);
    let request = RequestId::from_bytes(id);
    if quorum {
        let request = QuorumRequest {
            suite: Suite::V1,
            tenant: acme.tenant.id,
            request,
            agent: who.principal(),
            issued: wall(),
            key,
            version: None,
            recipient: [9; 32],
            receipt: Receipt::default(),
        };
        let request = Verified::sign(request, who).bytes().to_vec();
        raw.post_json("/v1/quorum-release", &QuorumRelease { request, without: Vec::new(), quote: None })
    } else {
        let (tenant, receipt) = (acme.tenant.id, Receipt::default());
        raw.post_json("/v1/release", &Release { tenant, key, version: None, request, receipt, trace: None })
    }
}

/// The times of requests.
#[derive(Default)]
struct Times {
    unknown: Vec<Duration>,
    forbidden: Vec<Duration>,
}

fn median(times: &mut [Duration]) -> Duration {
    times.sort();
    times[times.len() / 2]
}

/// Requests an unknown and a forbidden key alternately on one connection, and adds the times.
fn measure(mesh: &Mesh, acme: &Acme, who: &Identity, (forbidden, quorum): (KeyId, bool), times: &mut Times) {
    let mut raw = mesh.raw_session(0, acme.tenant.id, who);
    let mut answer = None;
    for round in 0..2 * EACH {
        // The order is a b b a a b b a …, so that neither kind always follows the other.
        let unknown = matches!(round % 4, 0 | 3);
        let key = if unknown { KeyId::from_bytes([round as u8 | 1; 32]) } else { forbidden };
        let started = Instant::now();
        let said = ask(&mut raw, acme, who, key, quorum);
        let took = started.elapsed();
        assert_eq!((said.status, said.error().code), (403, Code::Refused));
        assert_eq!(*answer.get_or_insert_with(|| said.bytes()), said.bytes());
        if unknown { &mut times.unknown } else { &mut times.forbidden }.push(took);
    }
}

#[test]
fn an_unknown_key_and_a_forbidden_one_look_the_same_and_take_the_same_time() {
    let mesh = Mesh::of(3);
    let mut acme = Acme::begin(&mesh);
    let (stranger, elsewhere) = (identity(150), identity(151));
    acme.tenant.bind(&elsewhere, "i-151", "b");
    mesh.until_equal(&[0, 1, 2], 2);
    for (who, who_is) in [(&stranger, "a stranger"), (&elsewhere, "an instance in the wrong zone")] {
        for key in [(acme.leased.key, false), (acme.blind.key, true)] {
            let kind = if key.1 { "quorum" } else { "leased" };
            let (mut times, mut seen) = (Times::default(), Vec::new());
            let alike = (0..MOST).any(|_| {
                measure(&mesh, &acme, who, key, &mut times);
                let (unknown, forbidden) = (median(&mut times.unknown), median(&mut times.forbidden));
                seen.push((unknown, forbidden));
                let ratio = unknown.as_secs_f64() / forbidden.as_secs_f64();
                (1.0 / RATIO..RATIO).contains(&ratio)
            });
            println!("{who_is}, {kind}: medians for an unknown and a forbidden key {seen:?}");
            assert!(alike, "{who_is} can tell an unknown {kind} key from a forbidden one: {seen:?}");
        }
    }
}

#[test]
fn neither_side_of_a_partition_refuses_a_key_finally_to_an_enrolled_machine() {
    let mut mesh = Mesh::of(5);
    let mut acme = Acme::begin(&mesh);
    let (stranger, elsewhere, unknown) = (identity(150), identity(151), KeyId::from_bytes([3; 32]));
    acme.tenant.bind(&elsewhere, "i-151", "b");
    mesh.until_equal(&[0, 1, 2, 3, 4], 2);
    // The first node is on the larger side, and then on the smaller one.
    for stopped in [[3, 4], [1, 2]] {
        for node in stopped {
            mesh.stop(node);
        }
        let answer = |who, key, quorum| ask(&mut mesh.raw_session(0, acme.tenant.id, who), &acme, who, key, quorum);
        for (forbidden, quorum) in [(acme.leased.key, false), (acme.blind.key, true)] {
            let said = eventually("an answer that is not final", || {
                Some(answer(&elsewhere, unknown, quorum)).filter(|said| said.error().code == Code::Unavailable)
            });
            assert_eq!(said.bytes(), answer(&elsewhere, forbidden, quorum).bytes());
            assert_eq!(answer(&stranger, unknown, quorum).error().code, Code::Refused);
        }
    }
}
