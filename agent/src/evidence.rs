//! Reads evidence files.

use data_encoding::{BASE64, BASE64URL_NOPAD};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::evidence::Piece;
use keymesh_wire::{certificates, text};
use serde_json::Value;

/// Returns the piece that names a machine that no provider identifies.
pub fn join(name: &str) -> Piece {
    let name = name.trim().trim_start_matches("join:").to_lowercase();
    Piece::new(EvidenceKind::JoinToken, [name.into_bytes()])
}

/// An error in an evidence file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EvidenceFileError {
    #[error("is empty; check the command that should have written it")]
    Empty,
    /// The document alone. It proves nothing, because anyone can write it.
    #[error("is the identity document without its signature; {FETCH}")]
    Unsigned,
    #[error("is a PEM file, but does not contain a PKCS7 signature; {FETCH}")]
    OtherPem,
    #[error("is not the signed identity document in base64; {FETCH}")]
    NotBase64,
    #[error("is not a signed token, which has three parts separated by dots; check that it is complete")]
    NotToken,
    #[error(
        "is not an attested document; save the response of the metadata service to /metadata/attested/document, with \
         the nonce that `keymesh-agent enrol --print-challenge nonce` prints"
    )]
    NotAttested,
    #[error("cannot be evidence of this kind, which has no files")]
    NoFile,
    #[error("is cut short or damaged; save it again")]
    Damaged,
}

const FETCH: &str = "save the response of the metadata service to /latest/dynamic/instance-identity/rsa2048";

/// Reads an evidence file in any common form: with the wrappings that [`CarriedText`] removes,
/// with the PEM header and footer that providers' instructions add, or decoded. If `kind` is `None`, it is detected
/// from the content. An attested document of Azure is returned without its certificates.
///
/// # Errors
/// [`EvidenceFileError`], whose text follows the file's name.
pub fn read(kind: Option<EvidenceKind>, bytes: &[u8]) -> Result<Piece, EvidenceFileError> {
    if bytes.trim_ascii().is_empty() {
        return Err(EvidenceFileError::Empty);
    }
    let carried = CarriedText::decode(bytes).ok();
    let text = carried.as_ref().map(|text| text.expose_str().trim());
    let kind = kind.unwrap_or_else(|| guess(&text::decode_armour(bytes.to_vec()), text));
    // The advice for the kind would mislead, because the kind of a damaged file is unknown.
    let is_damaged = |text: &CarriedText| text.is_shortened() || text.is_like_json() && text.json::<Value>().is_err();
    match content(kind, bytes, text) {
        Ok(part) => Ok(Piece::new(kind, [part])),
        Err(_) if carried.as_ref().is_some_and(is_damaged) => Err(EvidenceFileError::Damaged),
        Err(error) => Err(error),
    }
}

/// Returns the evidence in a file of a known kind.
fn content(kind: EvidenceKind, bytes: &[u8], text: Option<&str>) -> Result<Vec<u8>, EvidenceFileError> {
    Ok(match kind {
        EvidenceKind::AwsInstanceIdentity => identity_document(bytes, text)?,
        EvidenceKind::GcpIdentityToken | EvidenceKind::SpiffeJwtSvid => {
            let (token, _) = text.and_then(token).ok_or(EvidenceFileError::NotToken)?;
            token.into_bytes()
        }
        EvidenceKind::AzureAttestedDocument if is_der(bytes) => bytes.to_vec(),
        EvidenceKind::AzureAttestedDocument => {
            let text = text.ok_or(EvidenceFileError::NotAttested)?;
            let decoded = || BASE64.decode(unarmoured(text)?.as_bytes()).ok().filter(|message| !message.is_empty());
            message_of(text).or_else(decoded).ok_or(EvidenceFileError::NotAttested)?
        }
        EvidenceKind::AwsNitroTpm | EvidenceKind::TdxQuote => match text::decode_armour(bytes.to_vec()) {
            // Both are binary, so this is text that is not base64.
            same if text.is_some() && same == bytes => return Err(EvidenceFileError::Damaged),
            binary => binary,
        },
        EvidenceKind::JoinToken
        | EvidenceKind::TpmQuote
        | EvidenceKind::SnpReport
        | EvidenceKind::OidcToken
        | EvidenceKind::Other(_) => {
            return Err(EvidenceFileError::NoFile);
        }
    })
}

/// Detects the kind of evidence in a file. Anything unknown is treated as an AWS identity document.
fn guess(bytes: &[u8], text: Option<&str>) -> EvidenceKind {
    // COSE_Sign1 starts with its tag or with an array of four.
    if matches!(bytes, [0xd2 | 0x84, ..]) {
        return EvidenceKind::AwsNitroTpm;
    }
    // A quote starts with its version, the type of its key, and the number of TDX.
    if matches!(bytes, [_, 0, 2, 0, 0x81, 0, 0, 0, ..]) {
        return EvidenceKind::TdxQuote;
    }
    let Some(text) = text else { return EvidenceKind::AwsInstanceIdentity };
    match token(text) {
        Some((_, claims)) if claims["sub"].as_str().is_some_and(|subject| subject.starts_with("spiffe://")) => {
            EvidenceKind::SpiffeJwtSvid
        }
        Some(_) => EvidenceKind::GcpIdentityToken,
        // A token starts with the base64 of a JSON object, even if it is incomplete.
        None if text.starts_with("eyJ") => EvidenceKind::GcpIdentityToken,
        None if message_of(text).is_some() => EvidenceKind::AzureAttestedDocument,
        None => EvidenceKind::AwsInstanceIdentity,
    }
}

/// Finds the signed token in a text and returns it with its claims. The token is the whole text, possibly with line
/// breaks or quotes, or the only word that is a token, as in SPIRE's output.
fn token(text: &str) -> Option<(String, Value)> {
    let whole: String = text::trim_copied(text).split_whitespace().collect();
    if let Some(claims) = claims(&whole) {
        return Some((whole, claims));
    }
    let words = text.split(|end: char| end.is_whitespace() || "\"',".contains(end));
    let mut found = words.filter_map(|word| Some((word.to_owned(), claims(word)?)));
    found.next().filter(|_| found.next().is_none())
}

/// Reads the claims of a token without checking its signature.
fn claims(token: &str) -> Option<Value> {
    let parts: Option<Vec<Vec<u8>>> =
        token.split('.').map(|part| BASE64URL_NOPAD.decode(part.as_bytes()).ok()).collect();
    let [_, claims, _] = <[Vec<u8>; 3]>::try_from(parts?).ok()?;
    serde_json::from_slice(&claims).ok()
}

/// Returns true for DER, which starts with a sequence. Its tag is the digit 0 in ASCII, and none of the text formats
/// starts with that.
fn is_der(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x30, 0x80]) || bytes.starts_with(&[0x30, 0x82])
}

/// Returns the base64 digits of a signed message without its PEM lines, or `None` if the PEM label is another one.
fn unarmoured(text: &str) -> Option<String> {
    let body = match text.split_once("-----BEGIN ") {
        None => text,
        Some((_, armoured)) => {
            let (label, rest) = armoured.split_once("-----")?;
            if !matches!(label, "PKCS7" | "PKCS #7 SIGNED DATA" | "CMS") {
                return None;
            }
            rest.split_once("-----END ").map_or(rest, |(body, _)| body)
        }
    };
    Some(body.split_whitespace().collect())
}

/// Returns an AWS instance identity document in the form that nodes of all versions accept.
fn identity_document(bytes: &[u8], text: Option<&str>) -> Result<Vec<u8>, EvidenceFileError> {
    if is_der(bytes) {
        return Ok(BASE64.encode(bytes).into_bytes());
    }
    let text = text.ok_or(EvidenceFileError::NotBase64)?;
    if text.starts_with('{') {
        return Err(EvidenceFileError::Unsigned);
    }
    let digits = unarmoured(text).ok_or(EvidenceFileError::OtherPem)?;
    match BASE64.decode(digits.as_bytes()) {
        Ok(decoded) if !decoded.is_empty() => {}
        _ => return Err(EvidenceFileError::NotBase64),
    }
    let lines: Vec<&[u8]> = digits.as_bytes().chunks(76).collect();
    Ok(lines.join(&b'\n'))
}

/// Extracts the signed message from an attested document, as Azure's metadata service returns it.
pub(crate) fn message_of(answer: &str) -> Option<Vec<u8>> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    let text: String = answer["signature"].as_str()?.split_whitespace().collect();
    BASE64.decode(text.as_bytes()).ok().filter(|message| !message.is_empty())
}

/// Returns the first certificate in a file as DER, or the unchanged bytes if there is none.
pub(crate) fn certificate_of(bytes: Vec<u8>) -> Vec<u8> {
    certificates::read(&bytes).ok().and_then(|found| found.into_iter().next()).unwrap_or(bytes)
}

#[cfg(test)]
#[path = "evidence_tests.rs"]
mod tests;
