//! Certificates of KMIP clients: reads those that an admin registers, and creates new ones.
//!
//! Only the public key counts, because gateways accept exactly the registered keys, whoever signed the certificate.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::certificates;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::text;
use keymesh_wire::time::{Millis, WallTime};
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose};
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::der::{self, Decode as _, Encode as _};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};
use x509_cert::{Certificate, TbsCertificate, Version};
use zeroize::Zeroize as _;

use crate::error::AdminError;
use crate::report::clients::ClientCertificate;
use crate::text::format::path_text;
use crate::text::time::moment;

/// The maximum size of a file with certificates.
const MAX_BYTES: usize = 256 * 1024;
/// The lifetime of new certificates.
const LIFETIME: Millis = Millis::seconds(2 * 365 * 86_400);
/// The time by which the clock of a client may be behind.
const CLOCK_SKEW: Millis = Millis::seconds(86_400);

/// The purpose `clientAuth` of a certificate's key.
const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");

/// The algorithm of RSA keys, and the sizes in bytes that TLS accepts for them.
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const RSA_BYTES: RangeInclusive<usize> = 256..=1024;

/// Reads the clients' certificates in a file. Ignores those of the authorities that signed them.
pub fn read(path: &Path, now: WallTime) -> Result<Vec<ClientCertificate>, AdminError> {
    let refused = |what: String| AdminError::content(path, "a usable certificate of a client", what);
    let mut bytes = text::read_bytes(path, MAX_BYTES)?;
    if has_private_key(&bytes) {
        bytes.zeroize();
        return Err(refused(format!(
            "it contains a private key, which only the client needs; save the certificate alone: openssl x509 -in {} -out \
             client.crt",
            path.display()
        )));
    }
    let found = certificates::read(&bytes).map_err(|error| refused(error.to_string()))?;
    let damaged = |error: der::Error| refused(format!("a certificate in it is damaged ({error})"));
    let parsed: Vec<_> =
        found.iter().map(|der| Certificate::from_der(der)).collect::<Result<_, _>>().map_err(damaged)?;
    let mut clients = Vec::new();
    for (der, certificate) in found.iter().zip(&parsed) {
        let content = &certificate.tbs_certificate;
        // Authorities with certificates of version 1 cannot mark themselves.
        let has_issued = |other: &Certificate| other != certificate && other.tbs_certificate.issuer == content.subject;
        if content.version != Version::V3 && parsed.iter().any(has_issued) {
            continue;
        }
        let Some(client) = parse(path, der).map_err(damaged)? else { continue };
        if let Some(problem) = problem_in_tls(der, content) {
            return Err(refused(format!(
                "gateways cannot accept the certificate of {}, because {problem}",
                client.subject
            )));
        }
        clients.push(client);
    }
    if clients.is_empty() {
        return Err(refused(
            "it contains only certificates of authorities; pass the one that the client presents. If a client presents one \
             that it signed itself, create that with `basicConstraints = CA:FALSE`"
                .to_owned(),
        ));
    }
    if let Some(ended) = clients.iter().find(|certificate| certificate.until <= now) {
        return Err(refused(format!("the certificate of {} ended at {}", ended.subject, moment(ended.until))));
    }
    Ok(clients)
}

/// Returns the reason why a client with this certificate could never connect, and the remedy.
fn problem_in_tls(der: &[u8], content: &TbsCertificate) -> Option<String> {
    let remedy = "issue another one, or use --new-certificate";
    if content.version != Version::V3 {
        let version = content.version as u8 + 1;
        return Some(format!(
            "it has version {version} of X.509, and TLS needs version 3; {remedy}. OpenSSL writes version 3 if the \
             certificate has an extension, such as `extendedKeyUsage = clientAuth`"
        ));
    }
    if let Err(error) = webpki::EndEntityCert::try_from(&der.into()) {
        return Some(format!("TLS cannot read it ({error}); {remedy}"));
    }
    let key = &content.subject_public_key_info;
    let algorithm =
        [key.algorithm.oid.to_der(), key.algorithm.parameters.to_der()].map(Result::unwrap_or_default).concat();
    let is_known = webpki::ALL_VERIFICATION_ALGS.iter().any(|known| *known.public_key_alg_id() == algorithm);
    let has_size = |[modulus, _]: [UintRef<'_>; 2]| RSA_BYTES.contains(&modulus.as_bytes().len());
    let is_strong =
        key.algorithm.oid != RSA || <[_; 2]>::from_der(key.subject_public_key.raw_bytes()).is_ok_and(has_size);
    (!is_known || !is_strong)
        .then(|| format!("its key is not RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519; {remedy}"))
}

fn has_private_key(bytes: &[u8]) -> bool {
    let Ok(mut text) = text::decode(bytes) else { return false };
    let has_one = text.contains("PRIVATE KEY-----");
    text.zeroize();
    has_one
}

/// Returns the certificate in `der`, or `None` if it belongs to an authority.
fn parse(path: &Path, der: &[u8]) -> Result<Option<ClientCertificate>, der::Error> {
    let certificate = Certificate::from_der(der)?.tbs_certificate;
    let is_authority = certificate.get::<BasicConstraints>()?.is_some_and(|(_, limits)| limits.ca);
    // Some clients mark the certificate that they signed themselves as one of an authority.
    let is_for_clients = certificate.get::<ExtendedKeyUsage>()?.is_some_and(|(_, uses)| uses.0.contains(&CLIENT_AUTH))
        || certificate.get::<KeyUsage>()?.is_some_and(|(_, uses)| uses.digital_signature() && !uses.key_cert_sign());
    if is_authority && !is_for_clients {
        return Ok(None);
    }
    Ok(Some(ClientCertificate {
        file: path_text(path),
        subject: certificate.subject.to_string(),
        key: BlobHash::of(&certificate.subject_public_key_info.to_der()?),
        until: WallTime(certificate.validity.not_after.to_unix_duration().as_secs() * 1000),
    }))
}

/// A new key with its certificate.
pub(crate) struct NewCertificate {
    pub certificate: ClientCertificate,
    pub certificate_path: PathBuf,
    pub key_path: PathBuf,
    /// The content of the two files.
    pem: (String, SecretBytes),
}

/// Creates a key and a certificate that it signs itself, for the new files `NAME.key` and `NAME.crt` in `folder`.
pub fn create(folder: &Path, name: &str, now: WallTime) -> Result<NewCertificate, AdminError> {
    let (key_path, certificate_path) = (folder.join(format!("{name}.key")), folder.join(format!("{name}.crt")));
    for path in [&key_path, &certificate_path] {
        ensure_new(path)?;
    }
    let (key, certificate) =
        generate(name, now).map_err(|error| AdminError::file(&key_path, "generate", io::Error::other(error)))?;
    let parsed = parse(&certificate_path, certificate.der()).ok().flatten();
    let Some(parsed) = parsed else { unreachable!("a certificate of a client was just created") };
    Ok(NewCertificate { certificate: parsed, certificate_path, key_path, pem: (certificate.pem(), key) })
}

impl NewCertificate {
    /// Writes both files or none. Replaces no file.
    pub fn write(&self) -> Result<(), AdminError> {
        let Self { certificate_path, key_path, pem: (certificate, key), .. } = self;
        let folder = key_path.parent().unwrap_or(key_path);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
        created.map_err(|source| AdminError::file(folder, "create", source))?;
        write_new(key_path, key.expose_secret())?;
        write_new(certificate_path, certificate.as_bytes()).inspect_err(|_| drop(fs::remove_file(key_path)))
    }
}

/// Generates a key in PEM, and its certificate. Many appliances support only RSA.
fn generate(name: &str, now: WallTime) -> Result<(SecretBytes, rcgen::Certificate), rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?;
    let mut params = CertificateParams::new(Vec::<String>::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    // Some clients refuse a certificate without both.
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let start = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = start + Duration::from_secs(now.0.saturating_sub(CLOCK_SKEW.0) / 1000);
    params.not_after = start + Duration::from_secs(now.plus(LIFETIME).0 / 1000);
    let certificate = params.self_signed(&key)?;
    Ok((SecretBytes::from_string(key.serialize_pem()), certificate))
}

/// Returns an error if a file exists that the command would have to replace.
pub(crate) fn ensure_new(path: &Path) -> Result<(), AdminError> {
    match path.exists() {
        true => Err(AdminError::usage(format!("{} exists already", path.display()))
            .hint("choose another path, or move it away")),
        false => Ok(()),
    }
}

/// Writes a new file that only its owner can read.
pub fn write_new(path: &Path, content: &[u8]) -> Result<(), AdminError> {
    let failed = |source| AdminError::file(path, "write", source);
    let (draft, mut file) = AtomicFile::create(path).map_err(failed)?;
    file.write_all(content).map_err(failed)?;
    draft.place().map_err(failed)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use keymesh_snapshots::assert_snapshot;

    use super::*;

    const NOW: WallTime = WallTime(1_790_000_000_000);

    fn refusal(path: &Path, now: WallTime) -> String {
        read(path, now).expect_err("refused").to_string()
    }

    #[test]
    fn a_new_certificate_can_be_registered_until_it_ends() {
        let folder = tempfile::tempdir().expect("a directory");
        let folder = folder.path().join("certificates");
        let new = create(&folder, "vcenter", NOW).expect("created");
        new.write().expect("written");
        assert_eq!(new.certificate.subject, "CN=vcenter");
        assert_eq!(read(&new.certificate_path, NOW).expect("a certificate"), std::slice::from_ref(&new.certificate));
        assert!(refusal(&new.certificate_path, new.certificate.until).contains("CN=vcenter"));
        let mode = fs::metadata(&new.key_path).expect("the key").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(create(&folder, "vcenter", NOW).is_err_and(|error| error.to_string().contains("vcenter")));
    }

    /// Writes a file with certificates that differ from a usable one. Their signatures do not count.
    fn write_changed(folder: &Path, changes: &[fn(&mut TbsCertificate)]) -> PathBuf {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let usable = CertificateParams::new(["array".to_owned()]).and_then(|params| params.self_signed(&key));
        let usable = Certificate::from_der(usable.expect("a certificate").der()).expect("valid");
        let pem = |change: &fn(&mut TbsCertificate)| {
            let mut certificate = usable.clone();
            change(&mut certificate.tbs_certificate);
            let text = data_encoding::BASE64_MIME.encode(&certificate.to_der().expect("encoded"));
            format!("-----BEGIN CERTIFICATE-----\n{text}-----END CERTIFICATE-----\n")
        };
        let path = folder.join("array.crt");
        fs::write(&path, changes.iter().map(pem).collect::<String>()).expect("written");
        path
    }

    fn version_1(content: &mut TbsCertificate) {
        (content.version, content.extensions) = (Version::V1, None);
    }

    #[test]
    fn certificates_that_could_never_connect_are_refused() {
        let folder = tempfile::tempdir().expect("a directory");
        let unknown_extension: fn(&mut TbsCertificate) = |content| {
            let extension = &mut content.extensions.as_mut().expect("a name")[0];
            (extension.extn_id, extension.critical) = (ObjectIdentifier::new_unwrap("1.2.3.4"), true);
        };
        let other_curve: fn(&mut TbsCertificate) = |content| {
            let secp256k1 = ObjectIdentifier::new_unwrap("1.3.132.0.10");
            content.subject_public_key_info.algorithm.parameters = Some(secp256k1.into());
        };
        let short_key: fn(&mut TbsCertificate) = |content| {
            let numbers = [&[0xff; 128][..], &[1, 0, 1]].map(|number| UintRef::new(number).expect("a number"));
            let key = &mut content.subject_public_key_info;
            (key.algorithm.oid, key.algorithm.parameters) = (RSA, Some(der::Any::null()));
            key.subject_public_key = der::asn1::BitString::new(0, numbers.to_der().expect("encoded")).expect("bits");
        };
        let [old, unknown, curve, short] = [version_1, unknown_extension, other_curve, short_key]
            .map(|change| refusal(&write_changed(folder.path(), &[change]), NOW));
        assert_snapshot!("client-certificates-for-tls", old, unknown, curve, short);
    }

    #[test]
    fn an_authority_of_version_1_is_no_client() {
        let folder = tempfile::tempdir().expect("a directory");
        let client: fn(&mut TbsCertificate) = |content| content.subject = "CN=array".parse().expect("a name");
        let found = read(&write_changed(folder.path(), &[client, version_1]), NOW).expect("the client's certificate");
        assert_eq!(found.iter().map(|client| client.subject.as_str()).collect::<Vec<_>>(), ["CN=array"]);
    }

    #[test]
    fn private_keys_and_authorities_are_refused() {
        let folder = tempfile::tempdir().expect("a directory");
        let new = create(folder.path(), "vcenter", NOW).expect("created");
        new.write().expect("written");
        let both = folder.path().join("both.pem");
        let files = [&new.key_path, &new.certificate_path].map(|path| fs::read(path).expect("a file"));
        fs::write(&both, files.concat()).expect("written");

        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("no names");
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let authority = params.self_signed(&key).expect("a certificate").pem();
        let path = folder.path().join("ca.crt");
        fs::write(&path, &authority).expect("written");
        assert_snapshot!("client-certificates", refusal(&new.key_path, NOW), refusal(&both, NOW), refusal(&path, NOW));
        let chain = folder.path().join("chain.crt");
        fs::write(&chain, [files[1].as_slice(), authority.as_bytes()].concat()).expect("written");
        assert_eq!(read(&chain, NOW).expect("the client's one").len(), 1);
    }
}
