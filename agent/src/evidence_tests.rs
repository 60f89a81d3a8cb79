use keymesh_access::Evidence;

use super::*;

#[test]
fn encodes_the_name_of_a_machine_outside_clouds() {
    let bytes = Evidence::of(vec![join(" join:Web-7 ")]).bytes();
    assert_eq!(bytes, [0x82, 0x01, 0x81, 0x65, b'w', b'e', b'b', b'-', b'7']);
}

#[test]
fn the_bytes_of_evidence_stay() {
    // An array of the variant's number and its fields; the fields are an array of one byte string.
    let of = |kind, parts: &[&[u8]]| Piece::new(kind, parts.iter().map(|part| part.to_vec()));
    let document = of(EvidenceKind::AwsInstanceIdentity, &[b"MIAG"]);
    assert_eq!(Evidence::of(vec![document]).bytes(), [0x82, 0x00, 0x81, 0x44, b'M', b'I', b'A', b'G']);
    let token = of(EvidenceKind::GcpIdentityToken, &[b"a", b"b"]);
    let bytes = Evidence::of(vec![token]).bytes();
    assert_eq!(bytes, [0x82, 0x02, 0x81, 0x81, 0x82, 0x02, 0x82, 0x41, b'a', 0x41, b'b']);
}

#[test]
fn reads_identity_documents_in_common_forms() {
    let signed: Vec<u8> = [0x30, 0x80].into_iter().chain(0..100).collect();
    let text = BASE64.encode(&signed);
    let (first, second) = text.split_at(64);
    let pem = |end: &str| format!("-----BEGIN PKCS7-----{end}{first}{end}{second}{end}-----END PKCS7-----{end}");
    let lines = |pkcs7: &[u8]| pkcs7.split(|byte| *byte == b'\n').all(|line| line.len() <= 76);
    for saved in [
        text.clone().into_bytes(),
        format!("{first}\n{second}\n").into_bytes(),
        format!("\u{feff}  {first} \r\n {second}\r\n\r\n").into_bytes(),
        pem("\n").into_bytes(),
        pem("\r\n").into_bytes(),
        format!("\n{}\n", pem("\n").replace("PKCS7", "CMS")).into_bytes(),
        signed.clone(),
    ] {
        let piece = read(None, &saved).expect("a document");
        assert_eq!(piece.kind, EvidenceKind::AwsInstanceIdentity);
        let pkcs7 = piece.parts[0].to_vec();
        let digits: Vec<u8> = pkcs7.iter().copied().filter(|byte| *byte != b'\n').collect();
        assert_eq!(BASE64.decode(&digits).as_deref(), Ok(&signed[..]), "{}", String::from_utf8_lossy(&saved));
        assert!(lines(&pkcs7) || pkcs7 == text.as_bytes());
    }
    for (saved, error) in [
        (&b"{\n  \"accountId\" : \"1\" }"[..], EvidenceFileError::Unsigned),
        (b"-----BEGIN CERTIFICATE-----\nMIAG\n-----END CERTIFICATE-----", EvidenceFileError::OtherPem),
        (b"-----BEGIN PKCS7-----\n-----END PKCS7-----", EvidenceFileError::NotBase64),
        (b"404 - Not Found", EvidenceFileError::NotBase64),
        (b"\xff\xfe", EvidenceFileError::NotBase64),
        (b"\n", EvidenceFileError::Empty),
    ] {
        assert_eq!(read(None, saved), Err(error));
    }
}

#[test]
fn detects_tokens_and_documents_of_other_clouds_by_content() {
    let token = |claims: &str| {
        let part = |text: &str| BASE64URL_NOPAD.encode(text.as_bytes());
        format!("{}.{}.{}", part("{}"), part(claims), part("signature"))
    };
    let (gcp, spiffe) = (token("{\"sub\":\"1\"}"), token("{\"sub\":\"spiffe://a/b\"}"));
    let message = [0x30, 0x82, 1, 2];
    let azure = format!("{{\"encoding\":\"pkcs7\",\"signature\":\"{}\"}}", BASE64.encode(&message));
    for (saved, kind, part) in [
        (format!("\u{feff}{gcp}\r\n"), EvidenceKind::GcpIdentityToken, gcp.as_bytes()),
        (format!(" {spiffe}\n"), EvidenceKind::SpiffeJwtSvid, spiffe.as_bytes()),
        (format!("{azure}\r\n"), EvidenceKind::AzureAttestedDocument, &message),
    ] {
        assert_eq!(read(None, saved.as_bytes()), Ok(Piece::new(kind, [part.to_vec()])), "{saved}");
        assert_eq!(read(Some(kind), saved.as_bytes()), Ok(Piece::new(kind, [part.to_vec()])));
    }
    assert_eq!(read(None, &[0xd2, 0x84, 0x44, 0xa1]).map(|piece| piece.kind), Ok(EvidenceKind::AwsNitroTpm));
    let pem = format!("-----BEGIN PKCS7-----\r\n{}\r\n-----END PKCS7-----\r\n", BASE64.encode(&message));
    let read_azure = read(Some(EvidenceKind::AzureAttestedDocument), pem.as_bytes());
    assert_eq!(read_azure, Ok(Piece::new(EvidenceKind::AzureAttestedDocument, [message.to_vec()])));
    for saved in [
        format!("\"{spiffe}\"\n"),
        format!("token(spiffe://a/b):\n\t{spiffe}\nbundle(spiffe://a):\n\t{{\"keys\": []}}\n"),
        format!("[{{\"svids\":[{{\"svid\":\"{spiffe}\"}}]}}]"),
    ] {
        assert_eq!(
            read(None, saved.as_bytes()),
            Ok(Piece::new(EvidenceKind::SpiffeJwtSvid, [spiffe.clone().into_bytes()]))
        );
    }
    let two = format!("{gcp}\n{spiffe}\n");
    assert_eq!(read(Some(EvidenceKind::SpiffeJwtSvid), two.as_bytes()), Err(EvidenceFileError::NotToken), "ambiguous");
    assert_eq!(read(Some(EvidenceKind::SpiffeJwtSvid), b"404"), Err(EvidenceFileError::NotToken));
    assert_eq!(read(Some(EvidenceKind::AzureAttestedDocument), b"{}"), Err(EvidenceFileError::NotAttested));
}

#[test]
fn carried_evidence_keeps_its_kind_or_is_refused() {
    let part = |text: &str| BASE64URL_NOPAD.encode(text.as_bytes());
    let token = format!("{}.{}.{}", part("{\"alg\":\"RS256\"}"), part("{\"sub\":\"1\"}"), part("signature"));
    let azure = format!("{{\n  \"signature\": \"{}\"\n}}", BASE64.encode(&[0x30, 0x82, 1, 2]));
    for (clean, kind) in [
        (token.clone(), EvidenceKind::GcpIdentityToken),
        (azure.clone(), EvidenceKind::AzureAttestedDocument),
        (BASE64.encode(&[0x30, 0x80, 1, 2]), EvidenceKind::AwsInstanceIdentity),
        (BASE64.encode(&[0xd2, 0x84, 1, 2]), EvidenceKind::AwsNitroTpm),
    ] {
        let expected = read(Some(kind), clean.as_bytes()).expect("evidence");
        for saved in [format!("> {}", clean.replace('\n', "\n> ")), format!("```text\n{clean}\n```")] {
            assert_eq!(read(None, saved.as_bytes()).as_ref(), Ok(&expected), "{saved}");
        }
    }
    assert_eq!(read(None, &token.as_bytes()[..16]), Err(EvidenceFileError::NotToken));
    assert_eq!(read(None, &azure.as_bytes()[..20]), Err(EvidenceFileError::Damaged));
    assert_eq!(read(Some(EvidenceKind::AwsNitroTpm), b"0oQBA"), Err(EvidenceFileError::Damaged));
    assert_eq!(read(None, "MIAG…AAAA".as_bytes()), Err(EvidenceFileError::Damaged));
}
