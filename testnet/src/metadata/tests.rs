//! Tests the emulators over HTTP, with the code that verifies real evidence.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use keymesh_agent::metadata::Metadata;
use keymesh_mesh::evidence::{
    Evidence, EvidenceError, EvidenceExpectation, EvidenceRoots, PinnedCertificate, read_trusted,
};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::ids::{PrincipalId, TenantId};
use keymesh_wire::time::Millis;

use super::*;
use crate::testnet::TIMEOUT;

fn spec() -> InstanceSpec {
    InstanceSpec {
        account: "111122223333".into(),
        region: "eu-west-1".into(),
        zone: "eu-west-1a".into(),
        instance: "i-0123456789abcdef0".into(),
        image: "ami-0a1b2c3d4e5f60718".into(),
        instance_type: "m7g.large".into(),
        pending: WallTime(1_772_366_400_000),
    }
}

/// Returns what a custodian expects now.
fn asked() -> EvidenceExpectation {
    let challenge = Challenge::new(&TenantId::from_bytes([1; 32]), None, &PrincipalId::from_bytes([2; 32]));
    EvidenceExpectation {
        challenge,
        now: wall_now(),
        tolerance: Millis::seconds(60),
        tpm: None,
        is_enrolled: false,
        checks_platform: true,
        holds_intermediates: true,
        has_exceptions: true,
    }
}

fn roots(kind: EvidenceKind, root: &[u8]) -> EvidenceRoots {
    [(kind, root.to_vec())].into_iter().collect()
}

#[test]
fn the_agent_gets_valid_evidence_from_the_emulators_of_other_clouds() {
    let dir = tempfile::tempdir().unwrap();
    Authority::make(dir.path()).unwrap();
    let trusted = |kind, file: &str| {
        let file = std::fs::read(dir.path().join(file)).unwrap();
        roots(kind, &read_trusted(kind, &file, None).unwrap()[0])
    };
    let of = |account: &str, region: &str, zone: &str, instance: &str| InstanceSpec {
        account: account.into(),
        region: region.into(),
        zone: zone.into(),
        instance: instance.into(),
        image: String::new(),
        ..spec()
    };
    let (subscription, machine) = ("8d10da13-8125-4ba9-a717-bf7490507b3d", "02aab8a4-74ef-476e-8182-f6d2ba4166a6");
    for (cloud, spec, roots, instance, zone) in [
        (
            Cloud::Gcp,
            of("my-project", "europe-west1", "europe-west1-b", "4567"),
            trusted(EvidenceKind::GcpIdentityToken, GOOGLE_FILE),
            "gcp:my-project:4567".to_owned(),
            "gcp/europe-west1-b",
        ),
        (
            Cloud::Azure,
            of(subscription, "westeurope", "1", machine),
            trusted(EvidenceKind::AzureAttestedDocument, AZURE_FILE),
            format!("azure:{subscription}:{machine}"),
            "azure",
        ),
    ] {
        let authority = Authority::load(dir.path()).unwrap();
        let service =
            serve_cloud(cloud, spec, authority, CloudFiles::default(), "127.0.0.1:0".parse().unwrap()).unwrap();
        let metadata = Metadata::connect(service.address(), TIMEOUT).unwrap();
        let asked = asked();
        let evidence = Evidence::Pieces(vec![metadata.evidence(&asked.challenge).unwrap()]);
        let facts = evidence.verify(&roots, &asked).unwrap();
        assert_eq!((facts.instance, facts.zone.as_str()), (instance, zone));
        // Requests without the required header are refused.
        assert!(matches!(request(&service, "GET", "/metadata/instance/compute/vmId", &[]).0, 400 | 403));
    }
}

fn start(signer: &Signer) -> Running {
    serve(spec(), signer, "127.0.0.1:0".parse().unwrap()).unwrap()
}

/// Sends one request on a new connection. Returns the status and the body.
fn request(service: &Running, method: &str, path: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let mut stream = TcpStream::connect(service.address()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let head = format!("{method} {path} HTTP/1.1\r\nHost: metadata\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.into())
}

fn token(service: &Running, ttl: &str) -> String {
    let (status, token) = request(service, "PUT", TOKEN_PATH, &[("X-aws-ec2-metadata-token-ttl-seconds", ttl)]);
    assert_eq!(status, 200);
    token
}

fn get(service: &Running, token: &str, path: &str) -> (u16, String) {
    request(service, "GET", path, &[("X-aws-ec2-metadata-token", token)])
}

#[test]
fn the_served_document_is_evidence_if_the_certificate_is_pinned() {
    let dir = tempfile::tempdir().unwrap();
    let signer = make_signer(dir.path()).unwrap();
    let service = start(&signer);
    let token = token(&service, "60");

    let (status, served) = get(&service, &token, "/latest/dynamic/instance-identity/rsa2048");
    assert_eq!(status, 200);
    let evidence = Evidence::AwsIid { pkcs7: served.into_bytes() };
    let pinned = std::fs::read_to_string(dir.path().join(CERTIFICATE_FILE)).unwrap();
    let pinned = PinnedCertificate::from_pem(&pinned).unwrap();
    let facts = evidence.verify(&roots(EvidenceKind::AwsInstanceIdentity, pinned.der()), &asked()).unwrap();
    assert_eq!(facts.instance, "aws:111122223333:i-0123456789abcdef0");
    assert_eq!(facts.zone, "aws/eu-west-1a");
    assert_eq!(facts.pending, spec().pending);

    let stranger = make_signer(tempfile::tempdir().unwrap().path()).unwrap();
    let roots = roots(EvidenceKind::AwsInstanceIdentity, stranger.certificate().der());
    assert!(matches!(evidence.verify(&roots, &asked()), Err(EvidenceError::UnknownSigner { .. })));
}

#[test]
fn a_stored_signer_can_be_loaded_and_only_its_owner_can_read_it() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let made = make_signer(dir.path()).unwrap();
    let path = dir.path().join(SIGNER_FILE);
    let loaded = Signer::load(&path).unwrap();
    assert_eq!(loaded.certificate(), made.certificate());
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let text = sign_document(&loaded, &spec().document()).unwrap();
    keymesh_mesh::evidence::verify(text.as_bytes(), &[made.certificate().clone()]).unwrap();

    let certificate_alone = Signer::load(&dir.path().join(CERTIFICATE_FILE));
    assert!(matches!(certificate_alone, Err(SignerError::Pem { label: "PRIVATE KEY" })));
}

#[test]
fn requests_need_a_valid_session_token() {
    let signer = make_signer(tempfile::tempdir().unwrap().path()).unwrap();
    let service = start(&signer);
    for path in ["/latest/dynamic/instance-identity/rsa2048", "/latest/meta-data/instance-id", "/latest/nowhere"] {
        assert_eq!(request(&service, "GET", path, &[]), (401, String::new()));
        assert_eq!(get(&service, "wrong", path).0, 401);
    }

    let short = token(&service, "1");
    let long = token(&service, "21600");
    let deadline = Instant::now() + TIMEOUT;
    while get(&service, &short, "/latest/meta-data/instance-id").0 != 401 {
        assert!(Instant::now() < deadline, "a token with a lifetime of one second is still valid");
        std::thread::sleep(Duration::from_millis(100));
    }
    for (path, body) in [
        ("/latest/meta-data/instance-id", "i-0123456789abcdef0"),
        ("/latest/meta-data/placement/availability-zone", "eu-west-1a"),
        ("/latest/dynamic/instance-identity/document", &spec().document()),
    ] {
        assert_eq!(get(&service, &long, path), (200, body.into()));
    }
    assert_eq!(get(&service, &long, "/latest/dynamic/instance-identity/pkcs7").0, 404);
}

#[test]
fn proxies_and_invalid_requests_get_no_tokens() {
    let signer = make_signer(tempfile::tempdir().unwrap().path()).unwrap();
    let service = start(&signer);
    let ttl = "X-aws-ec2-metadata-token-ttl-seconds";
    let put = |headers: &[(&str, &str)]| request(&service, "PUT", TOKEN_PATH, headers).0;
    assert_eq!(put(&[(ttl, "60"), ("X-Forwarded-For", "10.0.0.1")]), 403);
    for headers in [&[][..], &[(ttl, "0")], &[(ttl, "21601")], &[(ttl, "soon")], &[(ttl, "-1")]] {
        assert_eq!(put(headers), 400, "{headers:?}");
    }
    assert_eq!(request(&service, "POST", TOKEN_PATH, &[(ttl, "60")]).0, 405);
}

#[test]
fn a_dropped_emulator_stops_listening() {
    let signer = make_signer(tempfile::tempdir().unwrap().path()).unwrap();
    // No other test has this address, so none can take the port.
    let service = serve(spec(), &signer, "127.0.0.8:0".parse().unwrap()).unwrap();
    let address = service.address();
    let idle = TcpStream::connect(address).unwrap();
    drop(service);
    // A process that another test is just starting holds a copy of the socket for a moment.
    let is_closed = || Ok(TcpStream::connect(address).err().ok_or_else(|| "it accepts connections".to_owned()));
    crate::wait::until("the end of the emulator", TIMEOUT, is_closed).unwrap();
    drop(idle);
}
