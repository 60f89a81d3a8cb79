//! New credentials of a client: certificates, and secrets that are generated here.

use std::fs;
use std::mem;
use std::path::{Path, PathBuf};

use keymesh_client::platform::Platform;
use keymesh_wire::body::{ClientProtocol, Credential, NewClient};
use keymesh_wire::gateway::{client_identity, client_token};
use keymesh_wire::ids::{BlobHash, KeyId, TenantId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::WallTime;

use super::certificate::{self, NewCertificate};
use super::configuration::{ClientSettings, new_access_key, new_secret};
use crate::error::AdminError;
use crate::report::clients::ClientCertificate;

/// New credentials, and what the client needs to use them.
#[derive(Debug, Default)]
pub struct Issued {
    pub certificates: Vec<ClientCertificate>,
    /// The files of a new certificate and its key.
    files: Option<(PathBuf, PathBuf)>,
    secret: Option<SecretBytes>,
    /// The id of the access key for AWS, and the key of the keyring that contains its secret.
    access_key: Option<(String, Option<KeyId>)>,
    token: Option<SecretBytes>,
}

impl Issued {
    pub fn new(certificates: Vec<ClientCertificate>) -> Self {
        Self { certificates, ..Self::default() }
    }

    /// Creates a key with its certificate, for files in `folder`.
    pub(crate) fn create_certificate(
        &mut self,
        folder: &Path,
        client: &str,
        now: WallTime,
    ) -> Result<NewCertificate, AdminError> {
        let new = certificate::create(folder, client, now)?;
        self.certificates.push(new.certificate.clone());
        self.files = Some((new.certificate_path.clone(), new.key_path.clone()));
        Ok(new)
    }

    /// Generates the secret of a client.
    pub(crate) fn create_secret(&mut self, platform: &(dyn Platform + 'static), protocol: ClientProtocol) {
        if protocol == ClientProtocol::Xks {
            let (id, secret) = new_access_key(platform);
            (self.access_key, self.secret) = (Some((id, None)), Some(secret));
        } else {
            self.secret = Some(new_secret(platform));
        }
    }

    /// Returns the name and the content of the key to create for the secret of an access key. Gateways need it as text.
    pub(crate) fn access_key_to_store(&self) -> Option<(String, SecretBytes)> {
        let ((id, _), secret) = (self.access_key.as_ref()?, self.secret.as_ref()?.expose_secret());
        Some((format!("access-key.{}", id.to_lowercase()), SecretBytes::copy_of(secret)))
    }

    /// Records the key that contains the secret of the access key.
    pub(crate) fn store_access_key(&mut self, key: KeyId) {
        if let Some((_, stored)) = &mut self.access_key {
            *stored = Some(key);
        }
    }

    /// Creates the token that contains the secret.
    pub fn create_token(&mut self, client: &NewClient) {
        let secret = self.secret.as_ref().and_then(SecretBytes::expose_str);
        let token = secret.map(|secret| client_token(&client.keyring, &client.name, secret));
        self.token = token.map(SecretBytes::from_string);
    }

    /// Returns the credentials for the registration.
    pub fn credentials(&self, tenant: &TenantId, client: &NewClient) -> Vec<Credential> {
        let secret = self.secret.as_ref().map(SecretBytes::expose_secret);
        let credential = secret.and_then(|secret| match client.protocol {
            ClientProtocol::Kmip | ClientProtocol::Vault => {
                let identity = client_identity(secret, tenant, &client.keyring, &client.name);
                Some(Credential::Secret(identity.principal()))
            }
            ClientProtocol::Tang => Some(Credential::Token(BlobHash::of(secret))),
            ClientProtocol::Xks => {
                let (id, key) = self.access_key.clone()?;
                Some(Credential::AccessKey { id, secret: key? })
            }
            ClientProtocol::KmsV2 | ClientProtocol::Other(_) => None,
        });
        let of_certificate = |new: &ClientCertificate| Credential::Certificate { key: new.key, until: new.until };
        self.certificates.iter().map(of_certificate).chain(credential).collect()
    }

    /// Returns what the client's configuration contains.
    pub fn settings<'s>(&'s self, client: &'s NewClient, key: &'s str) -> ClientSettings<'s> {
        ClientSettings {
            protocol: client.protocol,
            name: &client.name,
            key,
            files: self.files.clone(),
            access_key: self.access_key.as_ref().map(|(id, _)| id.as_str()),
            secret: self.secret.as_ref(),
            token: self.token.as_ref(),
        }
    }
}

/// Returns the credentials of a client after it got new ones. Those that it has stay valid, except ended certificates that it
/// does not need any more. With `drop_old`, only the new ones of each kind remain, or the newest one if there are none.
///
/// A client that needs a certificate and a password thus never needs only one of them.
pub fn merged(known: &[Credential], new: Vec<Credential>, drop_old: bool, now: WallTime) -> Vec<Credential> {
    let public_key = |credential: &Credential| match credential {
        Credential::Certificate { key, .. } => Some(*key),
        Credential::Secret(_) | Credential::AccessKey { .. } | Credential::Token(_) | Credential::Login(_) => None,
    };
    // A renewed certificate replaces the one with the same key.
    let is_renewed = |old: &Credential| {
        public_key(old).is_some_and(|key| new.iter().any(|credential| public_key(credential) == Some(key)))
    };
    let is_valid = |old: &Credential| matches!(old, Credential::Certificate { until, .. } if *until > now);
    let has_certificate = known.iter().chain(&new).any(is_valid);
    let is_needed = |old: &Credential| public_key(old).is_none() || is_valid(old) || !has_certificate;
    let mut all: Vec<Credential> = known.iter().filter(|old| !is_renewed(old) && is_needed(old)).cloned().collect();
    if drop_old {
        let mut later = new.iter().map(mem::discriminant).collect::<Vec<_>>();
        all.reverse();
        all.retain(|old| {
            let kind = mem::discriminant(old);
            let is_newest = !later.contains(&kind);
            later.push(kind);
            is_newest
        });
        all.reverse();
    }
    all.extend(new);
    all
}

/// Returns the keys that contain the secrets of access keys.
pub(crate) fn access_keys(credentials: &[Credential]) -> Vec<KeyId> {
    let secret = |credential: &Credential| match credential {
        Credential::AccessKey { secret, .. } => Some(*secret),
        Credential::Certificate { .. } | Credential::Secret(_) | Credential::Token(_) | Credential::Login(_) => None,
    };
    credentials.iter().filter_map(secret).collect()
}

/// Removes the keys of access keys that the client had and will not have any more.
pub(crate) fn forget_access_keys(old: &[Credential], client: &mut NewClient) {
    let (old, present) = (access_keys(old), access_keys(&client.credentials));
    client.keys.retain(|key| !old.contains(key) || present.contains(key));
}

/// Files that this command wrote for a client. Dropping it removes them.
#[derive(Debug, Default)]
pub(crate) struct WrittenFiles(Vec<PathBuf>);

impl WrittenFiles {
    /// Writes a new file that only its owner can read.
    pub fn write(&mut self, path: &Path, content: &[u8]) -> Result<(), AdminError> {
        certificate::write_new(path, content)?;
        self.0.push(path.to_owned());
        Ok(())
    }

    /// Writes a certificate and its key.
    pub(crate) fn write_certificate(&mut self, new: &NewCertificate) -> Result<(), AdminError> {
        new.write()?;
        self.0.extend([new.certificate_path.clone(), new.key_path.clone()]);
        Ok(())
    }

    /// Keeps the files, because the client is registered.
    pub fn keep(mut self) {
        self.0.clear();
    }
}

impl Drop for WrittenFiles {
    fn drop(&mut self) {
        for path in &self.0 {
            // The error that led here matters more than a failed removal.
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_client::platform::System;
    use keymesh_wire::ids::{KeyringId, PrincipalId};

    use super::*;

    fn client(protocol: ClientProtocol) -> NewClient {
        NewClient {
            keyring: KeyringId::from_bytes([3; 32]),
            name: "app".into(),
            protocol,
            credentials: Vec::new(),
            gateways: Vec::new(),
            keys: Vec::new(),
            operations: Vec::new(),
            hourly: 1,
            until: None,
            index: None,
        }
    }

    fn secret(number: u8) -> Credential {
        Credential::Secret(PrincipalId::from_bytes([number; 32]))
    }

    #[test]
    fn old_credentials_stay_until_they_are_dropped() {
        let (now, known) = (WallTime(5), [secret(1), secret(2)]);
        assert_eq!(merged(&known, vec![secret(3)], false, now), [secret(1), secret(2), secret(3)]);
        assert_eq!(merged(&known, vec![secret(3)], true, now), [secret(3)]);
        assert_eq!(merged(&known, Vec::new(), true, now), [secret(2)]);
        assert_eq!(merged(&known, Vec::new(), false, now), known);
        assert!(merged(&[], Vec::new(), true, now).is_empty());
    }

    #[test]
    fn renewed_and_ended_certificates_are_replaced() {
        let certificate = |number, until| {
            let key = BlobHash::from_bytes([number; 32]);
            Credential::Certificate { key, until: WallTime(until) }
        };
        let known = [certificate(1, 9), certificate(2, 9), certificate(3, 5)];
        let new = vec![certificate(2, 99)];
        assert_eq!(merged(&known, new, false, WallTime(5)), [certificate(1, 9), certificate(2, 99)]);
    }

    #[test]
    fn a_client_that_needs_a_certificate_and_a_password_keeps_needing_both() {
        let certificate =
            |number| Credential::Certificate { key: BlobHash::from_bytes([number; 32]), until: WallTime(9) };
        let known = [certificate(1), secret(1), certificate(2)];
        assert_eq!(merged(&known, Vec::new(), true, WallTime(5)), [secret(1), certificate(2)]);
        assert_eq!(merged(&known, vec![secret(3)], true, WallTime(5)), [certificate(2), secret(3)]);
        assert_eq!(merged(&known, vec![certificate(3)], true, WallTime(5)), [secret(1), certificate(3)]);
        // Its certificates have ended.
        assert_eq!(merged(&known, Vec::new(), false, WallTime(9)), known);
    }

    #[test]
    fn a_dropped_access_key_cannot_be_opened_any_more() {
        let [first, second, own] = [1, 2, 3].map(|number| KeyId::from_bytes([number; 32]));
        let access_key = |secret| Credential::AccessKey { id: "KM".into(), secret };
        let known = [access_key(first), access_key(second)];
        let credentials = merged(&known, Vec::new(), true, WallTime(5));
        let mut aws = NewClient { credentials, keys: vec![own, first, second], ..client(ClientProtocol::Xks) };
        forget_access_keys(&known, &mut aws);
        assert_eq!(aws.keys, [own, second]);
    }

    #[test]
    fn custodians_can_verify_what_a_client_sends() {
        let tenant = TenantId::from_bytes([9; 32]);
        for protocol in [ClientProtocol::Vault, ClientProtocol::Tang, ClientProtocol::Xks] {
            let client = client(protocol);
            let mut issued = Issued::default();
            issued.create_secret(&System, protocol);
            issued.store_access_key(KeyId::from_bytes([7; 32]));
            let text = issued.secret.as_ref().expect("a secret").expose_secret();
            let expected = match issued.credentials(&tenant, &client).as_slice() {
                [Credential::Secret(key)] => *key == client_identity(text, &tenant, &client.keyring, "app").principal(),
                [Credential::Token(hash)] => *hash == BlobHash::of(text),
                [Credential::AccessKey { id, secret }] => id.starts_with("KM") && secret.as_bytes() == &[7; 32],
                others => panic!("{others:?}"),
            };
            assert!(expected, "{protocol}");
        }
    }

    #[test]
    fn files_are_removed_unless_the_client_is_registered() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("web.env");
        for is_registered in [false, true] {
            let mut written = WrittenFiles::default();
            written.write(&path, b"secret").expect("written");
            assert!(written.write(&path, b"another").is_err());
            if is_registered {
                written.keep();
            } else {
                drop(written);
            }
            assert_eq!(path.exists(), is_registered);
        }
    }
}
