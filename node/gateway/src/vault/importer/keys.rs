//! Imports the keys of the transit engine, and lets the gateway decrypt a ciphertext of each version.

use std::collections::BTreeMap;

use data_encoding::BASE64;
use keymesh_client::system::random_bytes;
use keymesh_wire::printable::shell_word;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Findings, ImportError, Run};
use crate::vault::transit::{Cipher, MAX_KEY_VERSIONS};

/// The context of test ciphertexts. Keys that are not derived ignore it.
const CONTEXT: &[u8] = b"keymesh import";
/// The data that fits into a request as Base64, with room for the other fields.
const MAX_DATA_KIB: usize = crate::vault::BODY_BYTES / 1024 * 3 / 4 - 18;

/// A key, as Vault and the gateway describe it.
#[derive(Deserialize)]
struct Described {
    #[serde(rename = "type")]
    kind: String,
    derived: bool,
    exportable: bool,
    min_decryption_version: u32,
    min_encryption_version: u32,
    kdf: Option<String>,
    convergent_encryption: Option<bool>,
    auto_rotate_period: Option<u64>,
    /// Only a gateway has this field.
    imported_versions: Option<Vec<u32>>,
}

#[derive(Deserialize)]
struct Exported {
    keys: BTreeMap<u32, String>,
}

/// The result for an item of a batch.
#[derive(Deserialize)]
struct ItemResult {
    ciphertext: Option<String>,
    plaintext: Option<String>,
    error: Option<String>,
}

/// A ciphertext of one version, with its plaintext in Base64.
struct Sample {
    number: u32,
    plaintext: String,
    ciphertext: String,
}

impl Run<'_> {
    pub(super) async fn copy_key(&self, name: &str, findings: &mut Findings) -> Result<(), ImportError> {
        let super::Import { vault, gateway, from_mount, to_mount, .. } = self.import;
        let path = format!("{from_mount}/keys/{name}");
        let key: Described = vault.read_existing(&path).await?;
        let cipher = key.cipher(&path).map_err(ImportError::Unsupported)?;
        let Exported { keys } = vault.read_existing(&format!("{from_mount}/export/encryption-key/{name}")).await?;
        if !(1..=MAX_KEY_VERSIONS).contains(&keys.len()) {
            return Err(ImportError::Unsupported(format!(
                "it has {} versions, and the limit is {MAX_KEY_VERSIONS}; rewrap old data in Vault, and raise \
                 min_decryption_version",
                keys.len()
            )));
        }
        if let oldest @ 2.. = key.min_decryption_version {
            findings.notes.insert(format!("Vault neither exports nor decrypts versions before {oldest}"));
        }
        if key.auto_rotate_period.is_some_and(|period| period > 0) {
            findings.notes.insert("Vault rotates this key automatically, but the gateway does not".to_owned());
        }
        // Vault stores no ciphertexts, so only the user can know whether there are larger ones.
        findings.notes.insert(format!(
            "the gateway cannot decrypt more than about {MAX_DATA_KIB} KiB at once; keep Vault while you have larger ciphertexts"
        ));
        let samples = self.samples(name, &key, cipher, &keys).await?;
        let copy_path = format!("{to_mount}/keys/{name}");
        let (present, oldest) = match gateway.read::<Described>(&copy_path).await? {
            None => (Vec::new(), 0),
            Some(copy) => {
                let oldest = copy.min_decryption_version;
                if oldest < key.min_decryption_version {
                    findings.notes.insert(format!("the gateway still decrypts from version {oldest} on"));
                }
                let is_alike = (&copy.kind, copy.derived) == (&key.kind, key.derived);
                let present = copy.imported_versions.filter(|_| is_alike);
                (present.ok_or_else(|| differs("the gateway has another key"))?, oldest)
            }
        };
        if present.last().is_some_and(|newest| !keys.contains_key(newest)) {
            return Err(differs("Vault does not export the newest version that the gateway has"));
        }
        let (old, new): (Vec<Sample>, Vec<Sample>) =
            samples.into_iter().partition(|sample| present.contains(&sample.number));
        self.compare_key(name, &old, oldest, findings).await?;
        findings.was_missing |= !new.is_empty();
        // If no version could be tested, the request still makes the gateway compare the newest one.
        let is_tested = old.iter().any(|sample| sample.number >= oldest);
        if (new.is_empty() && is_tested) || self.import.is_dry_run {
            return Ok(());
        }
        let fields = json!({ "type": key.kind, "derived": key.derived, "keys": keys });
        gateway.write(&format!("sys/import/{to_mount}/keys/{name}"), &fields).await?;
        let copy: Described = gateway.read_existing(&copy_path).await?;
        self.compare_key(name, &new, copy.min_decryption_version, findings).await
    }

    /// Returns a ciphertext of each version, oldest first. Vault encrypts it, unless `min_encryption_version` forbids that.
    async fn samples(
        &self,
        name: &str,
        key: &Described,
        cipher: Cipher,
        versions: &BTreeMap<u32, String>,
    ) -> Result<Vec<Sample>, ImportError> {
        let (mut samples, mut requested, mut items) = (Vec::new(), Vec::new(), Vec::new());
        for (&number, exported) in versions {
            let data: [u8; 16] = random_bytes();
            let plaintext = BASE64.encode(&data);
            if number >= key.min_encryption_version {
                items.push(json!({ "plaintext": plaintext, "context": BASE64.encode(CONTEXT), "key_version": number }));
                requested.push((number, plaintext));
                continue;
            }
            let encrypted =
                BASE64.decode(exported.as_bytes()).ok().and_then(|key| cipher.encrypt(&key, CONTEXT, &data));
            let encrypted =
                encrypted.ok_or_else(|| ImportError::Failed(format!("Vault exports an invalid version {number}")))?;
            samples.push(Sample {
                number,
                plaintext,
                ciphertext: format!("vault:v{number}:{}", BASE64.encode(&encrypted)),
            });
        }
        let path = format!("{}/encrypt/{name}", self.import.from_mount);
        let results: Vec<ItemResult> = self.import.vault.batch(&path, &items).await?;
        for ((number, plaintext), ItemResult { ciphertext, error, .. }) in requested.into_iter().zip(results) {
            let ciphertext =
                ciphertext.filter(|text| text.starts_with(&format!("vault:v{number}:"))).ok_or_else(|| {
                    ImportError::Failed(format!(
                        "Vault does not encrypt with version {number}: {}",
                        error.unwrap_or_default()
                    ))
                })?;
            samples.push(Sample { number, plaintext, ciphertext });
        }
        Ok(samples)
    }

    /// Lets the gateway decrypt the samples from its `oldest` version on.
    async fn compare_key(
        &self,
        name: &str,
        samples: &[Sample],
        oldest: u32,
        findings: &mut Findings,
    ) -> Result<(), ImportError> {
        let (excluded, samples) = samples.split_at(samples.partition_point(|sample| sample.number < oldest));
        if !excluded.is_empty() {
            findings.notes.insert(format!(
                "versions before {oldest} are not tested, because they do not decrypt unless you lower \
                 min_decryption_version at the gateway"
            ));
        }
        if samples.is_empty() {
            return Ok(());
        }
        let item = |sample: &Sample| json!({ "ciphertext": sample.ciphertext, "context": BASE64.encode(CONTEXT) });
        let items: Vec<Value> = samples.iter().map(item).collect();
        let path = format!("{}/decrypt/{name}", self.import.to_mount);
        let results: Vec<ItemResult> = self.import.gateway.batch(&path, &items).await?;
        for (Sample { number, plaintext, .. }, result) in samples.iter().zip(results) {
            if result.plaintext.as_ref() != Some(plaintext) {
                let error = result.error.unwrap_or_else(|| "it returns other data".to_owned());
                return Err(differs(&format!("the gateway does not decrypt version {number} ({error})")));
            }
        }
        Ok(())
    }
}

impl Described {
    /// Returns the algorithm, or the reason why the key at this path cannot be imported. Users learn of all other obstacles before
    /// they make a key exportable.
    fn cipher(&self, path: &str) -> Result<Cipher, String> {
        let cipher = Cipher::of(&self.kind, self.derived)?;
        if self.convergent_encryption == Some(true) {
            return Err(
                "keymesh has no convergent encryption, so equal data would get different ciphertexts".to_owned()
            );
        }
        if let Some(kdf) = self.kdf.as_ref().filter(|kdf| self.derived && *kdf != "hkdf_sha256") {
            return Err(format!("keys that are derived with `{kdf}` cannot be imported, only those with hkdf_sha256"));
        }
        if !self.exportable {
            return Err(format!(
                "the key is not exportable; `vault write {} exportable=true` changes that, and Vault cannot undo it",
                shell_word(&format!("{path}/config"))
            ));
        }
        Ok(cipher)
    }
}

fn differs(what: &str) -> ImportError {
    ImportError::Differs(format!("{what}; check the key at the gateway, or choose another mount with --to-mount"))
}
