use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::thread;

use keymesh_wire::ids::{PrincipalId, TenantId};

use super::*;

const NONCE: &str = "nonce=";

/// Far longer than anything here takes.
const WITHIN: Duration = Duration::from_secs(60);

/// Starts a service on loopback that responds to each request according to its first line and header.
fn serve(answer: impl Fn(&str) -> (u16, String) + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address");
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let mut bytes = [0; 2048];
            let count = socket.read(&mut bytes).expect("a request");
            let (status, body) = answer(&String::from_utf8_lossy(&bytes[..count]));
            let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            socket.write_all(answer.as_bytes()).expect("answered");
        }
    });
    address
}

/// Starts AWS's metadata service for instance `i-0bbb`. It requires a token and returns `zone`.
pub(crate) fn service(zone: &'static str) -> SocketAddr {
    service_if(zone, 503, || true)
}

/// Starts the same service as [`service`], which responds with the status `failure` while `is_up` returns false.
pub(crate) fn service_if(zone: &'static str, failure: u16, is_up: fn() -> bool) -> SocketAddr {
    serve(move |text| {
        let (status, body) = if !is_up() {
            (failure, "")
        } else if text.starts_with("PUT /latest/api/token HTTP/1.1\r\n") {
            assert!(text.contains("x-aws-ec2-metadata-token-ttl-seconds: 60\r\n"), "{text}");
            (200, "tok==")
        } else if !text.contains("x-aws-ec2-metadata-token: tok==\r\n") {
            (401, "")
        } else if text.starts_with("GET /latest/dynamic/instance-identity/rsa2048 ") {
            (200, "MIAG\nAAAA")
        } else if text.starts_with("GET /latest/meta-data/placement/availability-zone ") {
            (200, zone)
        } else if text.starts_with("GET /latest/meta-data/instance-id ") {
            (200, "i-0bbb")
        } else {
            (404, "")
        };
        (status, body.to_owned())
    })
}

/// Starts Google's metadata service for instance 4567.
pub(crate) fn google() -> SocketAddr {
    serve(|text| {
        let Some(path) = text.strip_prefix("GET /computeMetadata/v1/instance/") else { return (404, String::new()) };
        if !text.contains("metadata-flavor: Google\r\n") {
            return (403, String::new());
        }
        let path = path.split(' ').next().unwrap_or_default();
        match path {
            "id" => (200, "4567".to_owned()),
            "zone" => (200, "projects/123/zones/europe-west1-b".to_owned()),
            _ => {
                let audience = path.strip_prefix("service-accounts/default/identity?audience=").expect("the token");
                (200, audience.replace("&format=full", ".b.c"))
            }
        }
    })
}

fn azure() -> SocketAddr {
    serve(|text| {
        let Some(path) = text.strip_prefix("GET /metadata/") else { return (400, String::new()) };
        assert!(text.contains("metadata: true\r\n") && path.contains("api-version="), "{text}");
        let field = path.split('?').next().unwrap_or_default();
        let body = match field {
            "instance/compute/vmId" => "02AAB8A4-74ef-476e-8182-f6d2ba4166a6".to_owned(),
            "instance/compute/location" => "westeurope".to_owned(),
            "instance/compute/zone" => "1".to_owned(),
            "attested/document" => {
                let (_, nonce) = path.split_once(NONCE).expect("a nonce");
                let message = data_encoding::BASE64.encode(nonce.split(' ').next().expect("its end").as_bytes());
                format!("{{\"encoding\":\"pkcs7\",\"signature\":\"{message}\"}}")
            }
            _ => return (404, String::new()),
        };
        (200, body)
    })
}

fn challenge() -> Challenge {
    Challenge::new(&TenantId::from_bytes([1; 32]), None, &PrincipalId::from_bytes([2; 32]))
}

fn connect(address: SocketAddr) -> Metadata {
    Metadata::connect(address, WITHIN).expect("a known cloud")
}

#[test]
fn detects_each_cloud_by_its_responses() {
    let (aws, google, azure) = (connect(service("eu-west-1a")), connect(google()), connect(azure()));
    let ids = [&aws, &google, &azure].map(|cloud| cloud.instance().expect("an id"));
    assert_eq!(ids, ["i-0bbb", "4567", "02aab8a4-74ef-476e-8182-f6d2ba4166a6"]);
    let zones = [&aws, &google, &azure].map(|cloud| cloud.zone().expect("a zone"));
    assert_eq!(zones, ["aws/eu-west-1a", "gcp/europe-west1-b", "azure/westeurope-1"]);
    let shown = |cloud: &Metadata| cloud.evidence(&challenge()).expect("evidence");
    assert_eq!(shown(&aws), Piece::new(EvidenceKind::AwsInstanceIdentity, [b"MIAG\nAAAA".to_vec()]));
    let token = format!("{}.b.c", challenge().audience());
    assert_eq!(shown(&google), Piece::new(EvidenceKind::GcpIdentityToken, [token.into_bytes()]));
    let message = challenge().text().as_bytes().to_vec();
    assert_eq!(shown(&azure), Piece::new(EvidenceKind::AzureAttestedDocument, [message]));
}

#[test]
fn rejects_services_of_other_and_unknown_clouds() {
    let other = Metadata::connect_to(google(), WITHIN, Some(EvidenceKind::AzureAttestedDocument));
    assert!(matches!(other, Err(MetadataError::Stranger { .. })));
    let none = serve(|_| (404, String::new()));
    assert!(matches!(Metadata::connect(none, WITHIN), Err(MetadataError::Stranger { .. })));
    // A service that is not ready yet must be retried.
    let busy = Metadata::connect(serve(|_| (503, String::new())), WITHIN).expect_err("busy");
    assert!(busy.is_temporary());
}

#[test]
fn reports_the_status_of_a_service_that_rejects_the_token() {
    let mut metadata = connect(service("eu-west-1a"));
    metadata.ask.token = "other".into();
    let error = metadata.zone().expect_err("a refusal").to_string();
    assert!(error.contains("401") && error.contains("zone"), "{error}");
}

#[test]
fn rejects_an_invalid_zone() {
    let metadata = connect(service("eu west"));
    assert!(matches!(metadata.zone(), Err(MetadataError::Form { what: "zone", .. })));
}

#[test]
fn a_missing_service_is_reported_with_what_to_do() {
    let closed = crate::fake::closed_address();
    let error = Metadata::connect(closed, WITHIN).expect_err("nobody").to_string();
    assert!(error.contains(&closed.to_string()) && error.contains("--metadata"), "{error}");
}

#[test]
fn downloads_azures_intermediate_certificates_unless_they_are_given() {
    /// Returns the bytes around the URL of an issuer's certificate.
    fn with_address(address: &str) -> Vec<u8> {
        let start = [0x06, 8, 0x2b, 6, 1, 5, 5, 7, 48, 2, 0x86, address.len() as u8];
        [b"certificate", &start[..], address.as_bytes(), b"rest"].concat()
    }
    let served = serve(|text| {
        assert!(text.starts_with("GET /issuer%2007.crt "), "{text}");
        (200, "the issuer's".to_owned())
    });
    let message = with_address(&format!("http://{served}/issuer%2007.crt"));
    let piece = with_intermediates(message.clone(), &[], WITHIN).expect("fetched");
    assert_eq!(piece.parts[1].as_slice(), b"the issuer's");
    let dead = with_address(&format!("http://{}/x", crate::fake::closed_address()));
    for both in [[&message[..], &dead].concat(), [&dead[..], &message].concat()] {
        assert_eq!(with_intermediates(both, &[], WITHIN).expect("one URL works").parts[1].as_slice(), b"the issuer's");
    }
    let given = with_intermediates(message, &[b"given".to_vec()], WITHIN).expect("given");
    assert_eq!(given.parts.iter().map(|part| part.as_slice()).collect::<Vec<_>>()[1..], [b"given"]);
    let none = with_address(&format!("http://{}/x", serve(|_| (404, String::new()))));
    let error = with_intermediates(none, &[], WITHIN).expect_err("missing").to_string();
    assert!(error.contains("--intermediate"), "{error}");
}

#[test]
fn retries_a_service_that_comes_up_late_but_not_one_that_refuses() {
    let late = TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("its address");
    let error = |status| MetadataError::Status { address: late, what: "zone", status };
    let asked = std::cell::Cell::new(0);
    let answers = |errors: u32, status| {
        asked.set(asked.get() + 1);
        if asked.get() > errors { Ok(asked.get()) } else { Err(error(status)) }
    };
    let until = Instant::now() + Duration::from_secs(60);
    let mut told = 0;
    assert_eq!(ask_until(until, || answers(2, 503), |_| told += 1).expect("an answer"), 3);
    assert_eq!(told, 1);
    // Azure's service returns 410 for some time after a start.
    asked.set(0);
    assert_eq!(ask_until(until, || answers(1, 410), |_| {}).expect("an answer"), 2);
    told = 0;
    asked.set(0);
    ask_until(until, || answers(2, 403), |_| told += 1).expect_err("switched off");
    ask_until(Instant::now(), || answers(9, 503), |_| told += 1).expect_err("no time left");
    assert_eq!((asked.get(), told), (2, 0));
}
