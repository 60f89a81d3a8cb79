//! Reads certificates from files, in the formats that providers, browsers and Windows use.
//!
//! Accepts PEM with any surrounding text, the base64 of PEM alone, DER, PKCS#7 (`.p7b`), and JSON with PEM strings.
//! Text may have the wrappings that [`CarriedText`] removes.
//!
//! This module only finds the boundaries of each certificate; the caller parses and validates the content.

use serde_json::Value;

use crate::carried::CarriedText;
use crate::text::from_base64;

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const OBJECT_ID: u8 = 0x06;
/// The tag of an optional element with the number 0.
const FIRST: u8 = 0xa0;

/// The object identifier of signed data in PKCS#7, 1.2.840.113549.1.7.2.
const SIGNED_DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07, 0x02];

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END";

/// The reason why a file contains no readable certificates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificatesError {
    #[error("the file is empty")]
    Empty,
    /// A key store protected by a passphrase.
    #[error("the file is a PKCS#12 key store; `openssl pkcs12 -in FILE -nokeys` prints its certificates")]
    KeyStore,
    /// PEM with another content.
    #[error("the file has a {label} but no certificate")]
    Other {
        /// The label in the first line, in lower case.
        label: String,
    },
    /// The start, the end or another part of a certificate is missing.
    #[error("a certificate in the file is cut short or damaged; download it again")]
    Damaged,
    /// Nothing that resembles a certificate.
    #[error("the file has no certificate; save it as PEM, which begins with -----BEGIN CERTIFICATE-----")]
    Missing,
}

/// Returns the certificates in a file, in DER and in the order of the file.
///
/// # Errors
/// [`CertificatesError`].
pub fn read(file: &[u8]) -> Result<Vec<Vec<u8>>, CertificatesError> {
    if file.trim_ascii().is_empty() {
        return Err(CertificatesError::Empty);
    }
    let Ok(carried) = CarriedText::decode(file) else { return in_der(file) };
    let text = carried.expose_str();
    if let Ok(json @ (Value::Array(_) | Value::Object(_))) = serde_json::from_str::<Value>(text) {
        let armoured: Vec<&str> = texts(&json).into_iter().filter(|text| text.contains(BEGIN)).collect();
        return if armoured.is_empty() { Err(CertificatesError::Missing) } else { in_pem(&armoured.join("\n")) };
    }
    if text.contains(BEGIN) {
        return in_pem(text);
    }
    // The base64 of a certificate starts with these letters.
    let is_part = text.trim_start().starts_with("MII") || text.contains(END) || carried.is_like_json();
    match from_base64(text).map_or(Err(CertificatesError::Missing), |der| in_der(&der)) {
        Err(CertificatesError::Missing) if is_part => Err(CertificatesError::Damaged),
        found => found,
    }
}

/// Returns the certificates in a text with blocks of PEM.
fn in_pem(text: &str) -> Result<Vec<Vec<u8>>, CertificatesError> {
    // A block without a complete first line would pass as surrounding text.
    let last = text.trim_end().lines().next_back().unwrap_or_default();
    if text.matches(END).count() > text.matches(BEGIN).count() || last.starts_with("-----B") && BEGIN.starts_with(last)
    {
        return Err(CertificatesError::Damaged);
    }
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for block in text.split(BEGIN).skip(1) {
        // If the dashes after a label are lost, it would include the block, and an error would quote a private key.
        let is_label = |(label, _): &(&str, &str)| label.len() <= 40;
        let (label, rest) = block.split_once("-----").filter(is_label).ok_or(CertificatesError::Damaged)?;
        if !matches!(label, "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" | "PKCS7" | "CMS") {
            others.push(label);
            continue;
        }
        let (body, _) = rest.split_once("-----END ").ok_or(CertificatesError::Damaged)?;
        let der = from_base64(body).ok_or(CertificatesError::Damaged)?;
        match label {
            // OpenSSL appends its own settings to the certificate.
            "TRUSTED CERTIFICATE" => found.push(element(&der).ok_or(CertificatesError::Damaged)?.whole.to_vec()),
            _ => found.append(&mut in_der(&der)?),
        }
    }
    match others.first() {
        Some(label) if found.is_empty() => Err(CertificatesError::Other { label: label.to_lowercase() }),
        _ => Ok(found),
    }
}

/// Returns all strings in a JSON value.
fn texts(json: &Value) -> Vec<&str> {
    match json {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(fields) => fields.values().flat_map(texts).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

/// Returns certificates in DER that are concatenated or in a PKCS#7 message.
fn in_der(mut der: &[u8]) -> Result<Vec<Vec<u8>>, CertificatesError> {
    if der.first() != Some(&SEQUENCE) {
        return Err(CertificatesError::Missing);
    }
    let mut found = Vec::new();
    while !der.trim_ascii().is_empty() {
        let certificate = element(der).filter(|found| found.tag == SEQUENCE).ok_or(CertificatesError::Damaged)?;
        match element(certificate.content) {
            Some(Element { tag: OBJECT_ID, content: SIGNED_DATA, rest, .. }) => {
                found.append(&mut in_message(rest).ok_or(CertificatesError::Damaged)?);
            }
            Some(Element { tag: INTEGER, content: [3], .. }) => return Err(CertificatesError::KeyStore),
            Some(Element { tag: SEQUENCE, .. }) => found.push(certificate.whole.to_vec()),
            _ => return Err(CertificatesError::Missing),
        }
        der = certificate.rest;
    }
    if found.is_empty() { Err(CertificatesError::Missing) } else { Ok(found) }
}

/// Returns the certificates in a PKCS#7 message (RFC 5652, section 5.1), which follow its version, algorithms and
/// content.
fn in_message(content: &[u8]) -> Option<Vec<Vec<u8>>> {
    let signed = element(element(content)?.content)?;
    let mut rest = signed.content;
    for _ in 0..3 {
        rest = element(rest)?.rest;
    }
    let mut certificates = element(rest).filter(|found| found.tag == FIRST)?.content;
    let mut found = Vec::new();
    while !certificates.is_empty() {
        let certificate = element(certificates)?;
        found.push(certificate.whole.to_vec());
        certificates = certificate.rest;
    }
    Some(found)
}

struct Element<'a> {
    tag: u8,
    content: &'a [u8],
    /// The element including its tag and length.
    whole: &'a [u8],
    /// The bytes after the element.
    rest: &'a [u8],
}

/// Parses the first element of `der`, which must have a definite length.
fn element(der: &[u8]) -> Option<Element<'_>> {
    let [tag, first, after @ ..] = der else { return None };
    let (length, after) = match first {
        0..=0x7f => (usize::from(*first), after),
        0x81..=0x83 => {
            let (digits, after) = after.split_at_checked(usize::from(first - 0x80))?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), after)
        }
        _ => return None,
    };
    let (content, rest) = after.split_at_checked(length)?;
    Some(Element { tag: *tag, content, whole: &der[..der.len() - rest.len()], rest })
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE64;
    use keymesh_snapshots::assert_snapshot;
    use proptest::prelude::*;

    use super::*;

    fn tlv(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let length = u8::try_from(content.len()).expect("short");
        [&[tag, 0x81, length][..], &content].concat()
    }

    /// Returns a value with the structure of a certificate.
    fn certificate(serial: u8) -> Vec<u8> {
        tlv(SEQUENCE, &[&tlv(SEQUENCE, &[&[INTEGER, 1, serial]]), &tlv(SEQUENCE, &[]), &[3, 2, 0, 7]])
    }

    fn pem(label: &str, der: &[u8]) -> String {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(der))
    }

    /// Returns a message as `openssl crl2pkcs7 -nocrl` creates it.
    fn message(certificates: &[&[u8]]) -> Vec<u8> {
        let signed = [&[INTEGER, 1, 1][..], &tlv(0x31, &[]), &tlv(SEQUENCE, &[]), &tlv(FIRST, certificates)].concat();
        let id = [&[OBJECT_ID, 9][..], SIGNED_DATA].concat();
        tlv(SEQUENCE, &[&id, &tlv(FIRST, &[&tlv(SEQUENCE, &[&signed])])])
    }

    #[test]
    fn certificates_are_found_in_all_supported_formats() {
        let (one, two) = (certificate(1), certificate(2));
        let both = pem("CERTIFICATE", &one) + &pem("CERTIFICATE", &two);
        let json = serde_json::json!({ "a": pem("CERTIFICATE", &one), "b": { "pem": [pem("CERTIFICATE", &two)] } });
        for (form, file) in [
            ("PEM", both.clone().into_bytes()),
            ("PEM with text", format!("\u{feff}subject=C = US\r\n{}", both.replace('\n', "\r\n")).into_bytes()),
            ("PEM as jq prints it", Value::from(both.clone()).to_string().into_bytes()),
            ("JSON", json.to_string().into_bytes()),
            ("with a key", (pem("PRIVATE KEY", b"secret") + &both).into_bytes()),
            ("DER", [&one[..], &two, b"\n"].concat()),
            ("PKCS#7", message(&[&one, &two])),
            ("PKCS#7 in PEM", pem("PKCS7", &message(&[&one, &two])).into_bytes()),
            ("PKCS#7 in base64", BASE64.encode(&message(&[&one, &two])).into_bytes()),
        ] {
            assert_eq!(read(&file), Ok(vec![one.clone(), two.clone()]), "{form}");
        }
        let trusted = pem("TRUSTED CERTIFICATE", &[&one[..], &tlv(SEQUENCE, &[])].concat());
        for file in [BASE64.encode(&one), trusted] {
            assert_eq!(read(file.as_bytes()), Ok(vec![one.clone()]), "{file}");
        }
    }

    #[test]
    fn other_files_are_named() {
        let refusal = |file: &[u8]| read(file).expect_err("no certificate").to_string();
        assert_snapshot!(
            "certificate-files",
            refusal(b" \n"),
            refusal(b"PK\x03\x04\x14\0"),
            refusal(b"<!DOCTYPE html><html>"),
            refusal(pem("RSA PRIVATE KEY", b"secret").as_bytes()),
            refusal(&tlv(SEQUENCE, &[&[INTEGER, 1, 3], &tlv(SEQUENCE, &[])])),
            refusal(b"hello")
        );
        let one = certificate(1);
        assert_eq!(read(&one[..one.len() - 1]), Err(CertificatesError::Damaged));
        let cut = pem("CERTIFICATE", &one);
        assert_eq!(read(&cut.as_bytes()[..cut.len() - 30]), Err(CertificatesError::Damaged));
    }

    #[test]
    fn no_certificate_of_a_damaged_file_is_skipped() {
        let one = pem("CERTIFICATE", &certificate(1));
        for file in [
            format!("{}{one}", &one[8..]),
            format!("{one}{}", &one[..8]),
            pem("PRIVATE KEY", &[7; 32]).replacen("KEY-----", "KEY\u{2014}", 1),
            "{\"keys\": [".to_owned(),
        ] {
            assert_eq!(read(file.as_bytes()), Err(CertificatesError::Damaged), "{file}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(8), ..ProptestConfig::default() })]

        #[test]
        fn any_file_gets_an_answer(serial: u8, cut in 0usize..80, place in 0usize..80, value: u8) {
            let mut file = message(&[&certificate(serial)]);
            let length = file.len();
            file[place % length] = value;
            file.truncate(length - cut % length);
            let _ = read(&file);
        }
    }
}
