//! A test authority for the evidence of every cloud: the keys that the emulators of one network share, and the files
//! that a tenant trusts.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use keymesh_clouds::tdx::Intel;
use keymesh_clouds::{KeyType, Purpose, Signer, gcp, nitro_tpm, spiffe};
use serde_json::{Value, json};

use super::wall_now;

/// Google's certificates, in Google's format.
pub const GOOGLE_FILE: &str = "google-certs.json";
/// The root of Azure's certificates.
pub const AZURE_FILE: &str = "azure-root.pem";
/// The root of NitroTPM's certificates.
pub const NITRO_TPM_FILE: &str = "nitro-tpm-root.pem";
/// The keys of the SPIFFE trust domain `example.org`.
pub const SPIFFE_FILE: &str = "spiffe-bundle.json";

/// The private keys, readable only by their owner.
pub(crate) const KEYS_FILE: &str = "clouds.json";

const DAY: u64 = 86_400;

/// Signing keys of all clouds except AWS.
#[derive(Debug)]
pub struct Authority {
    pub(super) google: Signer,
    pub(super) azure: Signer,
    nitro_tpm: Signer,
    spiffe: Signer,
    pub intel: Intel,
}

impl Authority {
    /// Creates the keys and writes them to `dir`, with a file for each kind of evidence that a tenant can trust.
    ///
    /// # Errors
    /// An I/O error.
    pub fn make(dir: &Path) -> io::Result<Self> {
        let now = wall_now().0 / 1000;
        let valid = Some((now - DAY, now + 14 * DAY));
        let made = Self {
            google: Signer::alone("google", KeyType::Rsa, &Purpose { valid, ..Purpose::default() }),
            azure: Signer::root("azure-root", KeyType::P384),
            nitro_tpm: Signer::root("nitro-tpm-root", KeyType::P384),
            spiffe: Signer::root("spiffe-key", KeyType::P256),
            intel: Intel::default(),
        };
        let keys = json!({
            "google": made.google.key_pem(), "azure": made.azure.key_pem(), "nitro_tpm": made.nitro_tpm.key_pem(),
            "spiffe": made.spiffe.key_pem(), "intel": made.intel.keys(),
        });
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(dir.join(KEYS_FILE))?;
        file.write_all(keys.to_string().as_bytes())?;
        fs::write(dir.join(GOOGLE_FILE), gcp::published(&[&made.google]))?;
        fs::write(dir.join(AZURE_FILE), made.azure.pem())?;
        fs::write(dir.join(NITRO_TPM_FILE), made.nitro_tpm.pem())?;
        fs::write(dir.join(SPIFFE_FILE), spiffe::bundle(&made.spiffe))?;
        Ok(made)
    }

    /// Reads the keys written by [`Authority::make`].
    ///
    /// # Errors
    /// An I/O error.
    pub fn load(dir: &Path) -> io::Result<Self> {
        let keys: Value = serde_json::from_slice(&fs::read(dir.join(KEYS_FILE))?)?;
        let signer = |name: &str, field: &str| Signer::load(name, keys[field].as_str().unwrap_or_default());
        Ok(Self {
            google: signer("google", "google"),
            azure: signer("azure-root", "azure"),
            nitro_tpm: signer("nitro-tpm-root", "nitro_tpm"),
            spiffe: signer("spiffe-key", "spiffe"),
            // Earlier versions did not write these keys.
            intel: serde_json::from_value(keys["intel"].clone()).map(|keys| Intel::load(&keys)).unwrap_or_default(),
        })
    }

    /// Returns Google's key as a JSON Web Key Set.
    pub(crate) fn google_key_set(&self) -> String {
        keymesh_clouds::oidc::key_set(&[&Signer::load(gcp::KEY_ID, &self.google.key_pem())])
    }

    /// Creates an instance's NitroTPM document as `nitro-tpm-attest` prints it. One register depends on the booted
    /// software.
    pub fn nitro_tpm_document(&self, instance: &str, nonce: &[u8], booted: u8) -> Vec<u8> {
        let zone = self.nitro_tpm.authority("nitro-tpm-zone", KeyType::P384);
        let made = wall_now().0;
        let valid = Some((made / 1000 - 60, made / 1000 + 3 * 3600));
        let signer = zone.signer(instance, KeyType::P384, &Purpose { valid, ..Purpose::default() });
        let registers = &[(4, [booted; 48]), (7, [7; 48])];
        let document = nitro_tpm::Document { instance, made, nonce, registers };
        nitro_tpm::signed(&signer, &[&self.nitro_tpm, &zone], &document)
    }

    /// Creates a token for this audience, for an instance that was launched now.
    pub fn google_token(&self, project: &str, instance: &str, audience: &str) -> String {
        let now = wall_now().0 / 1000;
        gcp::token(&self.google, &gcp::claims(audience, project, "europe-west4-b", instance, now, now))
    }

    /// Creates a JWT-SVID of the trust domain `example.org`, valid for five minutes.
    pub(crate) fn spiffe_token(&self, path: &str, audience: &str) -> String {
        let now = wall_now().0 / 1000;
        let claims =
            json!({ "sub": format!("spiffe://example.org/{path}"), "aud": [audience], "iat": now, "exp": now + 300 });
        spiffe::token(&self.spiffe, &claims)
    }
}
