//! The versions of a key that were imported from Vault. They only decrypt what Vault encrypted.
//!
//! An imported key is an ordinary one, whose own versions are numbered after those of Vault. Its attributes contain Vault's
//! keys, in one [`Bundle`] for each import:
//!
//! ```text
//! bundle     = W as sealed data of the key, and AES-256-GCM(W, nonce 0; Vault's keys)      W is random
//! ciphertext = nonce (12) ‖ AEAD(K, nonce, associated data; data)                          as Vault writes it
//! K          = Vault's key; for a derived key, HKDF-SHA-256(no salt, Vault's key, info context)
//! ```
//!
//! So custodians open W for each of Vault's ciphertexts, and check, count and record this like any decryption. If Vault's keys
//! were values of versions, the gateway of a client that may only encrypt could open them.
//!
//! No number ever changes. A later import adds an own version, whose number follows all others. So an earlier own version can
//! share its number with one of Vault's, and `min_decryption_version` applies to both alike.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use aws_lc_rs::aead::{self, Aad, Algorithm, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use axum::http::StatusCode;
use hkdf::Hkdf;
use keymesh_client::system::{random_bytes, randomness};
use keymesh_wire::body::ClientOperation;
use keymesh_wire::secret::{Secret32, SecretBytes, wipe_stack_after};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use super::batch::ItemResult;
use super::data::{base64, item, text};
use super::keys::{Key, object_name};
use crate::cipher::{self, sealed::SealedData};
use crate::service::Item;
use crate::vault::answer::{Answer, Failure, Outcome};
use crate::vault::call::{Call, too_many_conflicts};
use crate::vault::fields::Fields;
use crate::vault::imports::MAX_NUMBER;
use crate::vault::record::{Bundle, Imported, Start, TransitKey};

/// The maximum number of versions in an import, because attributes are limited.
pub(in crate::vault) const MAX_KEY_VERSIONS: usize = 200;

pub(super) const INCOMPLETE: &str = "the import of this key is incomplete; repeat `keymesh-gateway import-vault`";

const LABEL: &[u8] = b"keymesh imported keys v1";

/// Vault's algorithm for a type of key.
#[derive(Clone, Copy)]
pub(in crate::vault) struct Cipher {
    algorithm: &'static Algorithm,
    is_derived: bool,
}

impl Cipher {
    /// Returns the algorithm for a type of key, or the reason why it cannot be imported.
    pub(in crate::vault) fn of(kind: &str, is_derived: bool) -> Result<Self, String> {
        let algorithm = match kind {
            "aes256-gcm96" => &aead::AES_256_GCM,
            "aes128-gcm96" => &aead::AES_128_GCM,
            "chacha20-poly1305" => &aead::CHACHA20_POLY1305,
            _ => {
                return Err(format!(
                    "keys of the type `{kind}` cannot be imported, only aes256-gcm96, aes128-gcm96 and chacha20-poly1305"
                ));
            }
        };
        Ok(Self { algorithm, is_derived })
    }

    /// Encrypts as Vault does, to test a version with which Vault no longer encrypts.
    pub(in crate::vault) fn encrypt(self, key: &[u8], context: &[u8], data: &[u8]) -> Option<Vec<u8>> {
        let (nonce, mut data) = (random_bytes::<NONCE_LEN>(), data.to_vec());
        let seal = |key: LessSafeKey| {
            key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut data)
        };
        wipe_stack_after(|| self.key(key, context).map(seal))?.ok()?;
        Some([&nonce[..], &data].concat())
    }

    fn decrypt(self, key: &[u8], item: &Item) -> Option<SecretBytes> {
        let (nonce, data) = item.data.expose_secret().split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut data) = (Nonce::assume_unique_for_key(*nonce), zeroize::Zeroizing::new(data.to_vec()));
        wipe_stack_after(|| {
            let opened = self.key(key, &item.context)?.open_in_place(nonce, Aad::from(&item.additional), &mut data[..]);
            opened.ok().map(SecretBytes::from_slice)
        })
    }

    fn key(self, key: &[u8], context: &[u8]) -> Option<LessSafeKey> {
        let mut derived = [0; 32];
        let key = if self.is_derived {
            let derived = derived.get_mut(..key.len())?;
            Hkdf::<Sha256>::new(None, key).expand(context, derived).ok()?;
            &*derived
        } else {
            key
        };
        UnboundKey::new(self.algorithm, key).ok().map(LessSafeKey::new)
    }
}

/// Creates a key with versions that Vault exported, or adds those that an imported key lacks. It never replaces one.
pub(in crate::vault) async fn import(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    // A client that chooses a version can create ciphertexts.
    let needed = [ClientOperation::Write, ClientOperation::Encrypt];
    if !needed.iter().all(|operation| call.caller.client.operations.contains(operation)) {
        return Err(Failure::denied());
    }
    let kind = call.fields.text("type")?.unwrap_or_default();
    let derived = call.fields.flag("derived")?.unwrap_or_default();
    let (numbers, versions) = exported(&call.fields, Cipher::of(&kind, derived).map_err(Failure::invalid)?)?;
    let (first, last) = numbers.into_inner();
    let pending = Imported {
        latest: last,
        check: check(&versions[&last]),
        min_decryption: 0,
        bundles: Vec::new(),
        starts: vec![Start { after: None, number: last + 1 }],
    };
    let new = TransitKey { kind: kind.clone(), derived, imported: Some(pending.clone()), ..TransitKey::default() };
    Key::find_or_create(call, mount, name, new).await?;

    let _lock = call.lock(&object_name(mount, name)).await;
    let mut key = Key::find(call, mount, name).await?.ok_or_else(too_many_conflicts)?;
    // Only a client that knows the newest imported version can add others.
    let is_known = |imported: &Imported| {
        versions.get(&imported.latest).is_some_and(|version| check(version).ct_eq(&imported.check).into())
    };
    let is_alike = (&key.settings.kind, key.settings.derived) == (&kind, derived);
    let Some(mut imported) = key.settings.imported.clone().filter(|imported| is_alike && is_known(imported)) else {
        let error = "a key with this name exists, and its newest imported version is not among those in the request; \
                     import into another mount, or delete that key";
        return Err(Failure::new(StatusCode::CONFLICT, error));
    };
    let missing = [first..=imported.oldest() - 1, imported.latest + 1..=last];
    if missing.iter().any(|numbers| !numbers.is_empty()) {
        let is_later = !imported.bundles.is_empty() || last > imported.latest;
        if is_later {
            imported.starts.push(Start { after: key.newest(), number: last + 1 });
        }
        for numbers in missing.into_iter().filter(|numbers| !numbers.is_empty()) {
            imported.bundles.push(bundle(call, &key, numbers, &versions).await?);
        }
        key.settings.imported = Some(Imported { latest: last, check: pending.check, ..imported });
        if !is_later {
            key.store(call).await?;
        } else if !key.store_with_new_version(call).await? {
            return Err(too_many_conflicts());
        }
    }
    Answer::data(&key.describe(name))
}

type Versions = BTreeMap<u32, SecretBytes>;

/// Returns the versions in a request. There is at least one, and their numbers have no gap.
fn exported(fields: &Fields, cipher: Cipher) -> Result<(RangeInclusive<u32>, Versions), Failure> {
    let len = cipher.algorithm.key_len();
    let invalid = || {
        Failure::invalid(format!(
            "`keys` must have 1 to {MAX_KEY_VERSIONS} consecutive numbers, each with {len} bytes in Base64"
        ))
    };
    let texts = fields.inner("keys")?.unwrap_or_default().texts("keys")?;
    let parse = |(number, key): (&String, &Option<String>)| {
        let number = number.parse::<u32>().ok().filter(|number| (1..=MAX_NUMBER).contains(number))?;
        Some((number, base64(key.as_ref()?).filter(|key| key.len() == len)?))
    };
    if texts.len() > MAX_KEY_VERSIONS {
        return Err(invalid());
    }
    let versions: Versions = texts.iter().map(parse).collect::<Option<_>>().ok_or_else(invalid)?;
    let (first, last) =
        versions.keys().next().copied().zip(versions.keys().next_back().copied()).ok_or_else(invalid)?;
    let is_complete = versions.len() == texts.len() && versions.len() == (last - first + 1) as usize;
    if is_complete { Ok((first..=last, versions)) } else { Err(invalid()) }
}

/// Returns a value that identifies a version without revealing it.
fn check(version: &SecretBytes) -> Vec<u8> {
    let mut check = [0; 32];
    cipher::mac(version.expose_secret(), &[LABEL], &mut check);
    check.to_vec()
}

async fn bundle(
    call: &Call<'_>,
    key: &Key,
    numbers: RangeInclusive<u32>,
    versions: &Versions,
) -> Result<Bundle, Failure> {
    let (first, last) = (*numbers.start(), *numbers.end());
    let keys: Vec<&[u8]> = versions.range(numbers).map(|(_, key)| key.expose_secret()).collect();
    let (keys, wrapping) = (SecretBytes::from_vec(keys.concat()), Secret32::random(&mut randomness()));
    let item = wrapping_item(key, first, last, wrapping.expose_secret());
    let sealed = call.service.encrypt(&call.caller, key.object.key, vec![item]).await?.pop();
    let sealed = sealed.ok_or_else(|| Failure::unavailable("the service returned too few results"))?.ciphertext;
    let keys = cipher::encrypt(wrapping.expose_secret(), [0; 12], &[], keys.expose_secret());
    Ok(Bundle { first, last, sealed, keys })
}

/// Returns the item that encrypts or decrypts W. Clients cannot choose its context, because theirs is empty unless the key is
/// derived, and never empty otherwise.
fn wrapping_item(key: &Key, first: u32, last: u32, data: &[u8]) -> Item {
    let context = if key.settings.derived { Vec::new() } else { LABEL.to_vec() };
    let additional = [LABEL, &first.to_be_bytes(), &last.to_be_bytes()].concat();
    Item { context, additional, data: SecretBytes::copy_of(data) }
}

/// A ciphertext of an imported version.
struct FromVault<'k> {
    number: u32,
    bundle: &'k Bundle,
    data: SecretBytes,
}

impl<'k> FromVault<'k> {
    /// Parses a ciphertext; `None` if it belongs to no imported version.
    fn parse(key: &'k Key, ciphertext: &str) -> ItemResult<Option<Self>> {
        let Some(imported) = &key.settings.imported else { return Ok(None) };
        let parts = ciphertext.strip_prefix("vault:v").and_then(|text| text.split_once(':'));
        let parts = parts.and_then(|(number, encoded)| Some((number.parse::<u32>().ok()?, encoded)));
        let Some((number, encoded)) = parts.filter(|(number, _)| *number <= imported.latest) else { return Ok(None) };
        let Some(data) = base64(encoded) else { return Ok(None) };
        // An own version can have the same number.
        if SealedData::from_bytes(data.expose_secret()).is_some_and(|parts| key.number(parts.version).is_some()) {
            return Ok(None);
        }
        // The first releases of Vault counted from zero.
        let number = number.max(1);
        if imported.bundles.is_empty() {
            return Err(INCOMPLETE.to_owned());
        }
        match imported.bundles.iter().find(|bundle| (bundle.first..=bundle.last).contains(&number)) {
            Some(bundle) if number as usize >= key.min_decryption() => Ok(Some(Self { number, bundle, data })),
            _ => Err("ciphertext or signature version is disallowed by policy (too old)".to_owned()),
        }
    }
}

/// Returns the item that custodians have to decrypt for a ciphertext of Vault; `None` for all other ciphertexts.
pub(super) fn item_for(key: &Key, ciphertext: &str) -> ItemResult<Option<Item>> {
    let item = |FromVault { bundle, .. }| wrapping_item(key, bundle.first, bundle.last, &bundle.sealed);
    Ok(FromVault::parse(key, ciphertext)?.map(item))
}

/// Replaces the results for the items of [`item_for`] by the plaintexts of Vault's ciphertexts.
pub(super) fn finish(
    key: &Key,
    fields: &[Fields],
    results: Vec<ItemResult<SecretBytes>>,
) -> Vec<ItemResult<SecretBytes>> {
    if key.settings.imported.is_none() {
        return results;
    }
    let finish = |(result, fields): (ItemResult<SecretBytes>, &Fields)| {
        let opened = result?;
        let ciphertext = text(fields, "ciphertext")?.unwrap_or_default();
        let Some(FromVault { number, bundle, data }) = FromVault::parse(key, &ciphertext)? else { return Ok(opened) };
        let (cipher, item) = (Cipher::of(&key.settings.kind, key.settings.derived)?, item(key, fields, data)?);
        let decrypt = || {
            let keys = cipher::decrypt(opened.expose_secret().try_into().ok()?, [0; 12], &[], &bundle.keys)?;
            let mut keys = keys.expose_secret().chunks(cipher.algorithm.key_len());
            cipher.decrypt(keys.nth((number - bundle.first) as usize)?, &item)
        };
        decrypt().ok_or_else(|| "cipher: message authentication failed".to_owned())
    };
    results.into_iter().zip(fields).map(finish).collect()
}
