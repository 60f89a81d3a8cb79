//! Verifies AWS's Signature Version 4, as far as AWS KMS uses it: in the `Authorization` header, without a query.

#[cfg(test)]
pub mod tests;

use axum::http::HeaderMap;
use data_encoding::HEXLOWER;
pub(crate) use keymesh_client::sigv4::DayKey;
use keymesh_client::sigv4::{ALGORITHM, Covered, TERMINATOR};
use keymesh_wire::rfc3339;
use keymesh_wire::secret::Secret32;
use keymesh_wire::time::{Millis, WallTime};
use subtle::ConstantTimeEq as _;

/// The maximum difference between the clocks.
const CLOCK_DIFFERENCE: Millis = Millis::seconds(5 * 60);

/// The reason why a request is not authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unauthenticated {
    #[error("the header {0} is missing, occurs twice, or is not plain text")]
    Header(&'static str),
    #[error("the header Authorization is not a signature of the type AWS4-HMAC-SHA256")]
    Format,
    #[error("the signed headers must be sorted, in lower case and in the request, and include host and x-amz-date")]
    SignedHeaders,
    #[error("the header X-Amz-Date is not a time such as 20270630T180000Z on the day of the credential")]
    Time,
    #[error("the clocks of AWS KMS and the gateway differ by more than 5 minutes")]
    Clock,
    #[error("the header X-Amz-Content-Sha256 is not the hash of the body")]
    BodyHash,
    #[error("the signature is not that of a registered access key")]
    Signature,
}

/// The parts of a request that its signature covers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SignedRequest<'r> {
    pub method: &'r str,
    /// The path, whose characters need no encoding.
    pub path: &'r str,
    pub headers: &'r HeaderMap,
    pub body: &'r [u8],
}

/// A parsed signature, which is not verified yet.
#[derive(Debug, PartialEq, Eq)]
pub struct Authorization<'r> {
    /// The id of the access key.
    pub key_id: &'r str,
    /// The day in UTC whose key signed the request, such as `20270630`.
    pub date: &'r str,
    pub region: &'r str,
    pub service: &'r str,
    signed_headers: Vec<&'r str>,
    signature: [u8; 32],
    /// The text of `X-Amz-Date`.
    time: &'r str,
}

impl<'r> Authorization<'r> {
    /// Parses the signature of a request that arrives at the time `now`.
    ///
    /// # Errors
    /// All except [`Unauthenticated::BodyHash`] and [`Unauthenticated::Signature`].
    pub(crate) fn from_headers(headers: &'r HeaderMap, now: WallTime) -> Result<Self, Unauthenticated> {
        let time = single(headers, "x-amz-date")?;
        let parsed = Self::parse(single(headers, "authorization")?, time).ok_or(Unauthenticated::Format)?;
        let names = &parsed.signed_headers;
        let is_canonical = names.is_sorted_by(|one, next| one < next)
            && !names.iter().any(|name| name.bytes().any(|byte| byte.is_ascii_uppercase()));
        if !is_canonical || !names.contains(&"host") || !names.contains(&"x-amz-date") {
            return Err(Unauthenticated::SignedHeaders);
        }
        let signed = parse_time(time).filter(|_| time.starts_with(parsed.date)).ok_or(Unauthenticated::Time)?;
        if signed.distance(now) > CLOCK_DIFFERENCE { Err(Unauthenticated::Clock) } else { Ok(parsed) }
    }

    /// Parses the value of `Authorization`. Its fields can be in any order.
    fn parse(value: &'r str, time: &'r str) -> Option<Self> {
        let fields = value.strip_prefix(ALGORITHM)?.strip_prefix(' ')?;
        let (mut credential, mut signed_headers, mut signature) = (None, None, None);
        for field in fields.split(',') {
            let (name, value) = field.trim().split_once('=')?;
            let place = match name {
                "Credential" => &mut credential,
                "SignedHeaders" => &mut signed_headers,
                "Signature" => &mut signature,
                _ => return None,
            };
            if place.replace(value).is_some() {
                return None;
            }
        }
        let parts: Vec<&str> = credential?.split('/').collect();
        let [key_id, date, region, service, TERMINATOR] = parts[..] else { return None };
        if [key_id, date, region, service].contains(&"") {
            return None;
        }
        let signed_headers = signed_headers?.split(';').collect();
        let signature = HEXLOWER.decode(signature?.as_bytes()).ok()?.try_into().ok()?;
        Some(Self { key_id, date, region, service, signed_headers, signature, time })
    }

    /// Verifies the signature with the access key's key for this day.
    ///
    /// # Errors
    /// [`Unauthenticated::BodyHash`], [`Unauthenticated::SignedHeaders`], [`Unauthenticated::Signature`].
    pub fn verify(&self, request: SignedRequest<'_>, key: &DayKey) -> Result<(), Unauthenticated> {
        let expected = self.expected_signature(request, key)?;
        let is_equal = expected.expose_secret().ct_eq(&self.signature);
        if bool::from(is_equal) { Ok(()) } else { Err(Unauthenticated::Signature) }
    }

    fn expected_signature(&self, request: SignedRequest<'_>, key: &DayKey) -> Result<Secret32, Unauthenticated> {
        let body_hash = HEXLOWER.encode(&crate::cipher::hash(request.body));
        // Clients can write here that they did not sign the body.
        let mut declared = request.headers.get_all("x-amz-content-sha256").iter();
        if declared.any(|declared| declared.as_bytes() != body_hash.as_bytes()) {
            return Err(Unauthenticated::BodyHash);
        }
        let (Self { date, region, service, time, .. }, SignedRequest { method, path, body, .. }) = (self, request);
        let names = self.signed_headers.iter().copied();
        let values: Option<Vec<String>> = names.clone().map(|name| header_value(request.headers, name)).collect();
        let values = values.ok_or(Unauthenticated::SignedHeaders)?;
        let headers: Vec<_> = names.zip(values.iter().map(String::as_str)).collect();
        Ok(Covered { method, path, headers: &headers, body, time, date, region, service }.signature(key))
    }
}

/// Returns the value of a header that must occur once.
fn single<'h>(headers: &'h HeaderMap, name: &'static str) -> Result<&'h str, Unauthenticated> {
    let mut values = headers.get_all(name).iter();
    let value = values.next().filter(|_| values.next().is_none());
    value.and_then(|value| value.to_str().ok()).ok_or(Unauthenticated::Header(name))
}

/// Returns a header's text in the canonical request: all its values in order, without repeated spaces.
fn header_value(headers: &HeaderMap, name: &str) -> Option<String> {
    let text = |value: &str| value.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
    let values = headers.get_all(name).iter().map(|value| value.to_str().ok().map(text));
    let values = values.collect::<Option<Vec<_>>>().filter(|values| !values.is_empty())?;
    Some(values.join(","))
}

/// Parses a time such as `20270630T180000Z`.
fn parse_time(text: &str) -> Option<WallTime> {
    let is_basic = text.len() == 16 && text.is_ascii();
    let (day, time) = is_basic.then(|| text.split_at(8))?;
    let day = format!("{}-{}-{}", &day[..4], &day[4..6], &day[6..]);
    rfc3339::parse(&format!("{day}{}:{}:{}", &time[..3], &time[3..5], &time[5..]))
}
