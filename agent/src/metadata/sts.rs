//! Gets a token for an instance's role from AWS's Security Token Service. Unlike the identity document, it covers a challenge.
//!
//! The role's secret key only signs the request, and no error contains credentials.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use keymesh_client::http::{self, Answer, HttpError};
use keymesh_client::names::{self, NodeName};
use keymesh_client::query::escaped;
use keymesh_client::sigv4::Covered;
use keymesh_client::system;
use keymesh_client::web_tls::{Authorities, system_authorities};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::{limits, rfc3339};
use serde::{Deserialize, Serialize};

use super::aws::get;
use super::cloud::{Ask, MetadataError, StsError};
use super::outside::DefaultAddresses;

/// Time limit for each address of the service.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESSES: usize = 3;
const MAX_BYTES: usize = 32 * 1024;
const ROLES: &str = "/latest/meta-data/iam/security-credentials/";

/// The partitions of AWS with a domain of their own, by the start of their regions' names. GovCloud has the usual one.
const DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// The way to the service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sts {
    /// `HOST:PORT`; by default the endpoint of the instance's region.
    pub server: Option<String>,
    /// A file with the authorities of its certificate; by default, the system's authorities apply.
    pub authority: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Credentials {
    access_key_id: String,
    secret_access_key: String,
    token: String,
}

impl Sts {
    pub(super) fn token(&self, ask: &Ask, challenge: &Challenge) -> Result<Piece, MetadataError> {
        let region =
            ask.name("region", &get(ask, "region", "/latest/meta-data/placement/region", limits::NAME_BYTES)?)?;
        let server = self.server.clone().unwrap_or_else(|| endpoint(&region));
        let answer = self.call(&server, &region, credentials(ask)?, &challenge.audience());
        let token =
            answer.and_then(|answer| token_in(&answer)).map_err(|source| MetadataError::Sts { server, source })?;
        Ok(Piece::new(EvidenceKind::OidcToken, [token]))
    }

    fn call(&self, server: &str, region: &str, credentials: Credentials, audience: &str) -> Result<Answer, StsError> {
        let secret = SecretBytes::from_string(credentials.secret_access_key);
        // The token has the default lifetime of five minutes, to which IAM policies often limit it.
        let body = format!(
            "Action=GetWebIdentityToken&Version=2011-06-15&Audience.member.1={}&SigningAlgorithm=RS256&DurationSeconds=300",
            escaped(audience)
        );
        let (host, time) =
            (server.strip_suffix(":443").unwrap_or(server), &rfc3339::format(system::wall()).replace(['-', ':'], ""));
        let headers = &[
            ("content-type", "application/x-www-form-urlencoded"),
            ("host", host),
            ("x-amz-date", time),
            ("x-amz-security-token", &credentials.token),
        ];
        let (method, path, body) = ("POST", "/", body.as_bytes());
        let covered = Covered { method, path, headers, body, time, date: &time[..8], region, service: "sts" };
        let authorization = covered.authorization(&credentials.access_key_id, &secret);
        let fields =
            &headers.map(|field| if field.0 == "host" { ("authorization", authorization.as_str()) } else { field });
        self.send(server, &http::Request { method, path, host, fields, body: Some(body) })
    }

    fn send(&self, server: &str, request: &http::Request<'_>) -> Result<Answer, StsError> {
        DefaultAddresses::of_environment().check_download(server).map_err(StsError::Local)?;
        let none =
            || io::Error::other("this system has no certificate authorities; install the package ca-certificates");
        let file = self.authority.as_deref().or(system_authorities()).ok_or_else(none);
        let authorities = file.and_then(Authorities::read).map_err(StsError::Local)?;
        let name = server.rsplit_once(':').map_or(server, |(name, _)| name).trim_matches(['[', ']']);
        let (found, failed) = names::look_up(&[NodeName { host: server.to_owned(), zone: None }], names::LOOK_UP);
        let unresolved = Err(HttpError::Io(io::Error::other(failed.concat())));
        let exchange = |address| {
            http::exchange(&mut authorities.connect(name, address, Instant::now() + TIMEOUT)?, request, MAX_BYTES)
        };
        let mut answer = unresolved;
        for candidate in found.iter().take(MAX_ADDRESSES) {
            answer = answer.or_else(|_| exchange(candidate.address));
        }
        answer.map_err(StsError::Http)
    }
}

/// Returns the regional endpoint, because the global one does not issue these tokens.
fn endpoint(region: &str) -> String {
    let domain = DOMAINS.iter().find(|(start, _)| region.starts_with(start));
    format!("sts.{region}.{}:443", domain.map_or("amazonaws.com", |(_, domain)| domain))
}

fn credentials(ask: &Ask) -> Result<Credentials, MetadataError> {
    let role = get(ask, "IAM role (the instance needs an instance profile)", ROLES, 256)?;
    let what = "access key of the IAM role";
    let text = SecretBytes::from_string(get(ask, what, &format!("{ROLES}{}", role.trim()), MAX_BYTES)?);
    serde_json::from_slice(text.expose_secret()).map_err(|_| MetadataError::Form { address: ask.address, what })
}

/// Reads the token or the error code. The message of an error is dropped, because it can quote the signed headers.
fn token_in(answer: &Answer) -> Result<Vec<u8>, StsError> {
    let xml = String::from_utf8_lossy(&answer.body);
    let word = |name: &str, limit: usize| {
        let text = xml.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"))?.0.trim();
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        (is_plain && (1..=limit).contains(&text.len())).then(|| text.to_owned())
    };
    match answer.status {
        200 => word("WebIdentityToken", limits::EVIDENCE_BYTES).map(String::into_bytes).ok_or(StsError::NoToken),
        status => Err(StsError::Refused { status, code: word("Code", 80).unwrap_or_else(|| "no code".to_owned()) }),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(status: u16, body: &str) -> Result<Vec<u8>, StsError> {
        token_in(&Answer { status, body: body.into(), keeps: false, retry_after: None })
    }

    #[test]
    fn each_region_has_its_endpoint_which_tests_may_not_use() {
        for (region, domain) in [
            ("eu-west-1", "amazonaws.com"),
            ("us-gov-west-1", "amazonaws.com"),
            ("cn-north-1", "amazonaws.com.cn"),
            ("eusc-de-east-1", "amazonaws.eu"),
            ("us-iso-east-1", "c2s.ic.gov"),
            ("us-isob-east-1", "sc2s.sgov.gov"),
            ("eu-isoe-west-1", "cloud.adc-e.uk"),
            ("us-isof-south-1", "csp.hci.ic.gov"),
        ] {
            assert_eq!(endpoint(region), format!("sts.{region}.{domain}:443"));
        }
        assert!(DefaultAddresses::Forbidden.check_download(&endpoint("eu-west-1")).is_err());
    }

    #[test]
    fn only_a_complete_token_of_limited_size_is_read() {
        let answer = |token: &str| format!("<R><WebIdentityToken>\n {token}</WebIdentityToken></R>");
        assert_eq!(read(200, &answer("a.b-c.d_e")).expect("a token"), b"a.b-c.d_e");
        for body in
            [answer(""), answer("a b"), answer(&"a".repeat(limits::EVIDENCE_BYTES + 1)), "<WebIdentityToken>a.b".into()]
        {
            assert!(matches!(read(200, &body), Err(StsError::NoToken)));
        }
    }

    #[test]
    fn errors_have_a_remedy_and_no_credentials() {
        for (status, code, remedy, is_temporary) in [
            (403, "AccessDenied", "sts:GetWebIdentityToken", false),
            (403, "OutboundWebIdentityFederationDisabledException", "enable outbound", false),
            (403, "SignatureDoesNotMatch", "clock", true),
            (400, "Throttling", "try again", true),
            (503, "", "try again", true),
        ] {
            let error = read(status, &format!("<Code>{code}</Code><Message>SESSION</Message>")).expect_err(code);
            assert!(error.to_string().contains(remedy) && !error.to_string().contains("SESSION"), "{error}");
            assert_eq!(error.is_temporary(), is_temporary, "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_response_gives_printable_text(status in 200..202u16, body in "(</?Code>|</?WebIdentityToken>|.{0,3}){0,8}") {
            let text = read(status, &body).unwrap_or_else(|error| error.to_string().into_bytes());
            prop_assert!(text.iter().all(|byte| (0x20..0x7f).contains(byte)));
        }
    }
}
