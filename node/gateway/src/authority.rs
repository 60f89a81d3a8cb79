//! The gateway's own certificate authority, for `certificate = "auto"`.
//!
//! It exists only for this gateway. Clients trust `ca.pem`, and the gateway issues its certificates from it, and again
//! before they end ([`IssuedCertificate`]). So admins have nothing to renew for ten years. Then they replace the
//! authority. The gateway cannot do that alone, because its clients have to trust the new one.
//!
//! A new authority is limited to the names that the gateway has when it creates it. Some clients, such as Java, ignore limits
//! in the certificate that they trust. So another key signs the limited certificate and `ca.pem`, and is then forgotten. The
//! gateway sends the limited certificate with those that it issues.
//!
//! Earlier releases created authorities without limits, whose key signed `ca.pem`. These stay as they are.

mod issued;
mod permitted_names;

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use data_encoding::HEXLOWER;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::keyfile::{self, KeyFileError};
use keymesh_client::system::wall;
use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, WallTime};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

pub(crate) use self::issued::{IssuedCertificate, RENEWAL_MARGIN, end_of};
pub(crate) use self::permitted_names::LOCAL_NAMES;
use self::permitted_names::PermittedNames;

const KEY_FILE: &str = "ca.key";
const CERTIFICATE_FILE: &str = "ca.pem";

/// 1975-01-01, the start of validity in the library's default parameters, in seconds since 1970.
const LIBRARY_START: u64 = 157_766_400;
const DAY: u64 = 24 * 3600;
const AUTHORITY_DAYS: u64 = 3650;
/// Days for which an issued certificate is valid.
const ISSUED_DAYS: u64 = 90;
/// Time before the end of the authority from which the gateway warns. It issues several certificates in this time.
const WARNING_MARGIN: Millis = Millis::seconds(180 * DAY);
/// The longest common name (RFC 5280, appendix A).
const SUBJECT_BYTES: usize = 64;

/// The reason why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("cannot write {path}: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Key(#[from] KeyFileError),
    #[error("the authority's key {path} is damaged; restore it from a copy, or remove it to create another \
             authority, which every client must then trust", path = path.display())]
    Damaged { path: PathBuf },
    #[error("the gateway's authority ended at {}; unless this machine's clock is wrong, replace it: {}",
            rfc3339::format(*end), replacement(state))]
    Ended { end: WallTime, state: PathBuf },
    /// A name that no certificate can contain.
    #[error("cannot create a certificate: {0}; check `names`")]
    Names(rcgen::Error),
}

/// A certificate authority.
#[derive(Debug)]
pub struct Authority {
    key: KeyPair,
    /// The limited certificate; absent for authorities of earlier releases.
    certificate: Option<CertificateDer<'static>>,
    /// The names to which it is limited.
    permitted: Option<PermittedNames>,
    /// The state directory.
    state: PathBuf,
}

impl Authority {
    /// Reads the authority in the state directory, or creates it for these host names and addresses.
    ///
    /// # Errors
    /// [`AuthorityError`].
    pub fn open(state: &Path, names: &[String]) -> Result<Self, AuthorityError> {
        if !state.join(KEY_FILE).exists() {
            create(state, names)?;
        }
        let authority = Self::read(state)?;
        let trusted = state.join(CERTIFICATE_FILE);
        if authority.certificate.is_none() && !trusted.exists() {
            write_trusted(&trusted, &certified(&authority.params(), &authority.key)?)?;
        }
        Ok(authority)
    }

    fn read(state: &Path) -> Result<Self, AuthorityError> {
        let path = state.join(KEY_FILE);
        let damaged = || AuthorityError::Damaged { path: path.clone() };
        let file = keyfile::read(&path)?;
        let text = file.expose_str().ok_or_else(damaged)?;
        let key = KeyPair::from_pem(text).map_err(|_| damaged())?;
        let certificate = CertificateDer::from_pem_slice(text.as_bytes()).ok();
        let permitted = certificate.as_ref().and_then(PermittedNames::of);
        Ok(Self { key, certificate, permitted, state: state.to_owned() })
    }

    /// Returns the time from which clients reject the authority.
    fn end(&self) -> Option<WallTime> {
        end_of(&self.own_certificate()?)
    }

    fn own_certificate(&self) -> Option<CertificateDer<'static>> {
        let trusted = || CertificateDer::from_pem_file(self.state.join(CERTIFICATE_FILE)).ok();
        self.certificate.clone().or_else(trusted)
    }

    /// Returns an error if the authority has ended, and a warning if it ends soon.
    fn check_end(&self, now: WallTime) -> Result<Option<String>, AuthorityError> {
        match self.end() {
            Some(end) if end <= now => Err(AuthorityError::Ended { end, state: self.state.clone() }),
            Some(end) if end <= now.plus(WARNING_MARGIN) => Ok(Some(format!(
                "the gateway's authority ends at {}, and clients then reject its certificates; before that, {}",
                rfc3339::format(end),
                replacement(&self.state)
            ))),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns the parameters on which the certificates that it issues depend.
    fn params(&self) -> CertificateParams {
        authority_params(&self.key, 0)
    }

    /// Returns true if the authority can certify this host name or address.
    fn permits(&self, name: &str) -> bool {
        self.permitted.as_ref().is_none_or(|permitted| permitted.permits(name))
    }

    /// Issues a certificate for these host names and addresses. Returns its new key and the certificate, in PEM.
    fn issue(&self, names: &[String], now: WallTime) -> Result<Zeroizing<String>, AuthorityError> {
        if let Some(warning) = self.check_end(now)? {
            tracing::warn!("{warning}");
        }
        let mut params = CertificateParams::new(names).map_err(AuthorityError::Names)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, subject_of(names));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyAgreement];
        // Some KMIP clients require both.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        valid_for(&mut params, ISSUED_DAYS, now);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::Names)?;
        let issuer = Issuer::new(self.params(), &self.key);
        let certificate = params.signed_by(&key, &issuer).map_err(AuthorityError::Names)?;
        Ok(with_key(&key, &certificate))
    }
}

/// Creates an authority that is limited to these names. Its key is written last, so an interruption leaves no authority.
fn create(state: &Path, names: &[String]) -> Result<(), AuthorityError> {
    let new_key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::Names);
    let (forgotten, key) = (new_key()?, new_key()?);
    let trusted = authority_params(&forgotten, 1);
    write_trusted(&state.join(CERTIFICATE_FILE), &certified(&trusted, &forgotten)?)?;
    let mut limited = authority_params(&key, 0);
    limited.name_constraints = Some(PermittedNames::new(names.iter().map(String::as_str)).constraints());
    limited.use_authority_key_identifier_extension = true;
    let limited = limited.signed_by(&key, &Issuer::new(trusted, &forgotten)).map_err(AuthorityError::Names)?;
    Ok(keyfile::create_with(&state.join(KEY_FILE), with_key(&key, &limited).as_bytes())?)
}

/// Returns a key and its certificate in PEM.
fn with_key(key: &KeyPair, certificate: &rcgen::Certificate) -> Zeroizing<String> {
    let secret = Zeroizing::new(key.serialize_pem());
    Zeroizing::new([secret.as_str(), &certificate.pem()].concat())
}

/// Returns the parameters of an authority's certificate, which permits `below` further authorities.
fn authority_params(key: &KeyPair, below: u8) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, authority_name(key));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(below));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    valid_for(&mut params, AUTHORITY_DAYS, wall());
    params
}

/// Returns the name of an authority. It follows from the key, so that two gateways have different ones.
fn authority_name(key: &KeyPair) -> String {
    format!("keymesh-gateway {}", HEXLOWER.encode(&Sha256::digest(key.der_bytes())[..4]))
}

/// Returns the common name of a certificate for these names. Veeam compares it with the name of the server.
fn subject_of(names: &[String]) -> &str {
    names.iter().map(String::as_str).find(|name| name.len() <= SUBJECT_BYTES).unwrap_or(LOCAL_NAMES[0])
}

/// Returns the certificate of a key that clients trust, in PEM.
fn certified(params: &CertificateParams, key: &KeyPair) -> Result<String, AuthorityError> {
    Ok(params.self_signed(key).map_err(AuthorityError::Names)?.pem())
}

/// Writes `ca.pem`, and returns when it is on disk, because its signer is forgotten. Clients on this machine can read it,
/// whatever the process's umask.
fn write_trusted(path: &Path, certificate: &str) -> Result<(), AuthorityError> {
    let written = AtomicFile::private(path, certificate.as_bytes()).and_then(|draft| {
        fs::set_permissions(draft.path(), fs::Permissions::from_mode(0o644))?;
        draft.replace()
    });
    written.map_err(|source| AuthorityError::Io { path: path.to_owned(), source })
}

/// Returns a warning if the authority in the state directory cannot certify some of `names`.
pub(crate) fn warning_about(state: &Path, names: &[String]) -> Option<String> {
    let permitted = Authority::read(state).ok()?.permitted?;
    let others: Vec<&str> = names.iter().map(String::as_str).filter(|name| !permitted.permits(name)).collect();
    (!others.is_empty()).then(|| {
        format!(
            "clients cannot verify this gateway as {}, because its authority was created for other names; to create another \
             one, {}",
            others.join(", "),
            replacement(state)
        )
    })
}

/// Returns a warning if the authority in the state directory ends soon.
///
/// # Errors
/// [`AuthorityError::Ended`].
pub(crate) fn check_end(state: &Path, now: WallTime) -> Result<Option<String>, AuthorityError> {
    Authority::read(state).map_or(Ok(None), |authority| authority.check_end(now))
}

/// Describes the problem if the authority in the state directory is not valid yet, because the clock was ahead at its creation.
pub(crate) fn not_valid_yet(state: &Path, now: WallTime) -> Option<String> {
    let start = issued::start_of(&Authority::read(state).ok()?.own_certificate()?)?;
    (now < start).then(|| {
        format!(
            "the gateway's authority is not valid before {}, so clients reject it; unless this machine's clock is wrong, \
             replace it: {}",
            rfc3339::format(start),
            replacement(state)
        )
    })
}

/// Says how to replace the authority.
fn replacement(state: &Path) -> String {
    let key = state.join(KEY_FILE);
    format!("remove {}, restart the gateway, and give its clients the new {CERTIFICATE_FILE}", key.display())
}

/// Makes a certificate valid from yesterday, because clients' clocks can be behind.
fn valid_for(params: &mut CertificateParams, days: u64, WallTime(now): WallTime) {
    let yesterday = (now / 1000).saturating_sub(LIBRARY_START + DAY);
    let start = params.not_before + Duration::from_secs(yesterday);
    params.not_before = start;
    params.not_after = start + Duration::from_secs((days + 1) * DAY);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls_pki_types::{ServerName, UnixTime};

    use super::*;

    const OWN: [&str; 2] = ["gw-1.example", "10.0.0.1"];

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    /// Verifies a certificate that the authority issues, as a client does that trusts the `ca.pem` in `state`.
    fn is_trusted(state: &Path, authority: Authority, host: &str) -> bool {
        let mut roots = rustls::RootCertStore::empty();
        let trusted = CertificateDer::from_pem_file(state.join(CERTIFICATE_FILE)).expect("a certificate");
        roots.add(trusted).expect("an authority");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().expect("roots");
        let certificate = IssuedCertificate::new(authority, state, host, names(&[OWN[0], host]));
        let (chain, _) = certificate.load(wall()).expect("issued");
        let host = ServerName::try_from(host.to_owned()).expect("a name");
        let now = UnixTime::since_unix_epoch(Duration::from_millis(wall().0));
        verifier.verify_server_cert(&chain[0], &chain[1..], &host, &[], now).is_ok()
    }

    fn open(state: &Path) -> Authority {
        Authority::open(state, &names(&OWN)).expect("an authority")
    }

    #[test]
    fn the_authority_stays_the_same_after_a_restart() {
        let folder = tempfile::tempdir().expect("a folder");
        let first = Authority::open(folder.path(), &names(&OWN)).expect("created");
        let certificate = fs::read(folder.path().join(CERTIFICATE_FILE)).expect("a certificate");
        let second = Authority::open(folder.path(), &names(&OWN)).expect("read");
        assert_eq!(first.key.der_bytes(), second.key.der_bytes());
        assert_eq!(fs::read(folder.path().join(CERTIFICATE_FILE)).expect("a certificate"), certificate);
        assert!(OWN.iter().all(|name| is_trusted(folder.path(), open(folder.path()), name)));
    }

    #[test]
    fn a_stolen_authority_cannot_impersonate_another_gateway() {
        let folder = tempfile::tempdir().expect("a folder");
        for other in ["gw-2.example", "10.0.0.2", "fd00::2"] {
            let thief = Authority { permitted: None, ..open(folder.path()) };
            assert!(!is_trusted(folder.path(), thief, other), "{other}");
        }
    }

    #[test]
    fn a_gateway_with_another_name_keeps_its_clients_and_warns() {
        let folder = tempfile::tempdir().expect("a folder");
        let now = names(&[OWN[0], "vault.example"]);
        assert_eq!(warning_about(folder.path(), &now), None, "there is no authority yet");
        Authority::open(folder.path(), &names(&OWN)).expect("created");
        let gateway = || Authority::open(folder.path(), &now).expect("read");
        assert!(is_trusted(folder.path(), gateway(), OWN[0]) && !is_trusted(folder.path(), gateway(), "vault.example"));
        assert!(warning_about(folder.path(), &now).is_some_and(|warning| warning.contains("as vault.example,")));
        assert_eq!(warning_about(folder.path(), &names(&OWN)), None);
    }

    #[test]
    fn an_authority_of_an_earlier_release_stays_valid_for_all_names() {
        let folder = tempfile::tempdir().expect("a folder");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        keyfile::create_with(&folder.path().join(KEY_FILE), key.serialize_pem().as_bytes()).expect("written");
        let gateway = Authority::open(folder.path(), &[]).expect("read");
        assert!(is_trusted(folder.path(), gateway, "new.example"));
        assert_eq!(warning_about(folder.path(), &names(&["new.example"])), None);
    }

    #[test]
    fn an_authority_from_the_future_is_reported() {
        let folder = tempfile::tempdir().expect("a folder");
        let (state, last_month) = (folder.path(), WallTime(wall().0 - Millis::seconds(30 * DAY).0));
        assert_eq!(not_valid_yet(state, last_month), None, "there is no authority");
        open(state);
        assert_eq!(not_valid_yet(state, wall()), None);
        assert!(not_valid_yet(state, last_month).is_some_and(|problem| problem.contains(KEY_FILE)));
    }

    #[test]
    fn a_damaged_key_is_not_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        keyfile::create_with(&folder.path().join(KEY_FILE), b"no key").expect("written");
        let error = Authority::open(folder.path(), &[]).expect_err("damaged");
        assert!(matches!(error, AuthorityError::Damaged { .. }), "{error}");
    }

    #[test]
    fn an_authority_warns_before_its_end_and_issues_nothing_afterwards() {
        let (limited, earlier) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        keyfile::create_with(&earlier.path().join(KEY_FILE), key.serialize_pem().as_bytes()).expect("written");
        let after = |days: u64| wall().plus(Millis::seconds(days * DAY));
        for state in [limited.path(), earlier.path()] {
            let issued = IssuedCertificate::new(open(state), state, "kmip", names(&OWN));
            assert!(matches!(check_end(state, after(AUTHORITY_DAYS - 181)), Ok(None)));
            assert!(matches!(check_end(state, after(AUTHORITY_DAYS - 179)), Ok(Some(_))));
            issued.load(after(AUTHORITY_DAYS - 70)).expect("issued");
            assert!(issued.authority_end().is_some_and(|end| end > after(AUTHORITY_DAYS - 1)));
            let ended = issued.load(after(AUTHORITY_DAYS + 1));
            assert!(matches!(ended, Err(AuthorityError::Ended { .. })), "{:?}", ended.err());
        }
    }
}
