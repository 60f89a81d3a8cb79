//! Encrypts and decrypts data.
//!
//! A ciphertext is `vault:vN:` and Base64. N is the number of the key's version, for users; the data itself contains the
//! version's id.

use axum::http::StatusCode;
use data_encoding::BASE64;
use keymesh_client::system::randomness;
use keymesh_wire::secret::SecretBytes;
use rand_core::Rng as _;
use serde_json::{Map, Value};

use super::batch::{Batch, ItemResult, reunite, separate};
use super::imported;
use super::keys::{Key, new_settings};
use crate::cipher::sealed::SealedData;
use crate::service::{Encrypted, Item, ServiceError};
use crate::vault::answer::{Answer, Failure, Outcome};
use crate::vault::call::Call;
use crate::vault::fields::Fields;
use crate::vault::record::TransitKey;

const MISSING_CONTEXT: &str = "missing 'context' for key derivation; the key was created using a derived key, which means \
                               additional, per-request information must be included in order to perform operations with \
                               the key";

/// Encrypts data, and creates the key if necessary.
pub(super) async fn encrypt(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let batch = Batch::of(&call.fields)?;
    let is_derived = batch.has_context()?;
    if batch.items().iter().all(|item| item.raw("plaintext").is_none()) {
        return Err(Failure::invalid("missing plaintext to encrypt"));
    }
    let key = match Key::find_to_encrypt(call, mount, name).await? {
        Some(key) => key,
        None => {
            let settings = TransitKey { derived: is_derived, ..new_settings(call.fields.text("type")?)? };
            Key::find_or_create(call, mount, name, settings).await?.0
        }
    };
    let input = |fields: &Fields| {
        let plaintext = text(fields, "plaintext")?.ok_or("missing plaintext to encrypt")?;
        let data = base64(&plaintext).ok_or("failed to base64-decode plaintext")?;
        item(&key, fields, data)
    };
    let results = encrypt_items(call, &key, batch.items(), batch.items().iter().map(input).collect()).await?;
    batch.respond(results)
}

pub(super) async fn decrypt(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let batch = Batch::of(&call.fields)?;
    batch.has_context()?;
    let describe = |data: SecretBytes| fields_of([("plaintext", BASE64.encode(data.expose_secret()).into())]);
    let (_, plaintexts) = find_and_decrypt(call, mount, name, batch.items()).await?;
    batch.respond(plaintexts.into_iter().map(|result| result.map(describe)).collect())
}

/// Encrypts data under the newest version that an earlier one encrypted. Clients do not see the data.
pub(super) async fn rewrap(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let batch = Batch::of(&call.fields)?;
    batch.has_context()?;
    let (key, plaintexts) = find_and_decrypt(call, mount, name, batch.items()).await?;
    let inputs = plaintexts.into_iter().zip(batch.items());
    let inputs = inputs.map(|(data, fields)| data.and_then(|data| item(&key, fields, data))).collect();
    let answer = batch.respond(encrypt_items(call, &key, batch.items(), inputs).await?)?;
    // Unlike other requests, this one succeeds even if items are invalid.
    Ok(answer.with_status(StatusCode::OK))
}

/// Returns a new random key, encrypted and, if `kind` is `plaintext`, also as it is.
pub(super) async fn data_key(call: &Call<'_>, mount: &str, kind: &str, name: &str) -> Outcome {
    if !matches!(kind, "plaintext" | "wrapped") {
        return Err(Failure::invalid("Invalid path, must be 'plaintext' or 'wrapped'"));
    }
    let len = match call.fields.number("bits")? {
        None | Some(256) => 32,
        Some(128) => 16,
        Some(512) => 64,
        Some(_) => return Err(Failure::invalid("invalid bit length")),
    };
    let key = Key::find_to_encrypt(call, mount, name).await?.ok_or_else(missing)?;
    let data_key = SecretBytes::build(len, |out| randomness().fill_bytes(out));
    let plaintext = BASE64.encode(data_key.expose_secret());
    let input = item(&key, &call.fields, data_key);
    let fields = std::slice::from_ref(&call.fields);
    let results = encrypt_items(call, &key, fields, vec![input]).await?;
    let result = results.into_iter().next().unwrap_or_else(|| Err("no result".to_owned()));
    let mut fields = result.map_err(Failure::invalid)?;
    if kind == "plaintext" {
        fields.insert("plaintext".to_owned(), plaintext.into());
    }
    Answer::data(&fields)
}

fn missing() -> Failure {
    Failure::invalid("encryption key not found")
}

async fn encrypt_items(
    call: &Call<'_>,
    key: &Key,
    fields: &[Fields],
    inputs: Vec<ItemResult<Item>>,
) -> Result<Vec<ItemResult>, Failure> {
    let check = |(input, fields): (ItemResult<Item>, &Fields)| match fields
        .number("key_version")
        .map_err(|error| error.to_string())?
    {
        None | Some(0) => input,
        Some(number) if number as usize == key.latest() => input,
        Some(_) => Err("keymesh encrypts only with the latest key version; leave out `key_version`".to_owned()),
    };
    let (items, errors) = separate(inputs.into_iter().zip(fields).map(check).collect());
    let encrypted =
        if items.is_empty() { Vec::new() } else { call.service.encrypt(&call.caller, key.object.key, items).await? };
    let names_latest = fields.iter().any(|fields| matches!(fields.number("key_version"), Ok(Some(1..))));
    let is_outdated = |Encrypted { version, .. }: &Encrypted| {
        key.is_too_old_to_encrypt(*version)
            || (names_latest && key.number(*version).is_some_and(|own| own < key.latest()))
    };
    if encrypted.iter().any(is_outdated) {
        return Err(Failure::unavailable(
            "this gateway cannot use the latest key version yet, and the key's minimum versions or `key_version` forbid an \
             earlier one; try again, and have an admin run `keymesh status` if this lasts",
        ));
    }
    let describe = |encrypted: Encrypted| {
        // Another gateway can have added the version a moment ago.
        let number = key.number(encrypted.version).unwrap_or(key.latest() + 1);
        let ciphertext = format!("vault:v{number}:{}", BASE64.encode(&encrypted.ciphertext));
        Ok(fields_of([("ciphertext", ciphertext.into()), ("key_version", number.into())]))
    };
    Ok(reunite(encrypted.into_iter().map(describe).collect(), errors))
}

/// Decrypts with the key as this gateway last saw it, while it reads the key again, which saves a round trip. The result counts only
/// if the key has not changed. Otherwise, it is wiped, and the audit log has one decryption that no client got.
async fn find_and_decrypt(
    call: &Call<'_>,
    mount: &str,
    name: &str,
    fields: &[Fields],
) -> Result<(Key, Vec<ItemResult<SecretBytes>>), Failure> {
    let known = Key::last_seen(call, mount, name);
    let early = async {
        let Some(known) = &known else { return Ok(None) };
        Ok(Some(decrypt_items(call, known, fields).await))
    };
    let (found, early) = tokio::try_join!(biased; Key::find(call, mount, name), early)?;
    let key = found.ok_or_else(missing)?;
    let plaintexts = match early.filter(|_| known.is_some_and(|known| known.object == key.object)) {
        Some(plaintexts) => plaintexts?,
        None => decrypt_items(call, &key, fields).await?,
    };
    Ok((key, plaintexts))
}

async fn decrypt_items(call: &Call<'_>, key: &Key, fields: &[Fields]) -> Result<Vec<ItemResult<SecretBytes>>, Failure> {
    let input = |fields: &Fields| {
        let ciphertext = text(fields, "ciphertext")?.ok_or("missing ciphertext to decrypt")?;
        match imported::item_for(key, &ciphertext)? {
            Some(item) => Ok(item),
            None => item(key, fields, sealed_data(key, &ciphertext)?),
        }
    };
    let (items, errors) = separate(fields.iter().map(input).collect());
    let decrypted =
        if items.is_empty() { Vec::new() } else { call.service.decrypt(&call.caller, key.object.key, items).await? };
    let mut results = Vec::new();
    for result in decrypted {
        results.push(match result {
            Ok(data) => Ok(data),
            // The text is that of Go's AES-GCM.
            Err(ServiceError::Invalid(_) | ServiceError::NotFound) => {
                Err("cipher: message authentication failed".to_owned())
            }
            // The item may be valid, so the client has to repeat the request.
            Err(error) => return Err(error.into()),
        });
    }
    Ok(imported::finish(key, fields, reunite(results, errors)))
}

/// Returns the data in a ciphertext's text.
fn sealed_data(key: &Key, ciphertext: &str) -> Result<SecretBytes, String> {
    let text = ciphertext.strip_prefix("vault:v").ok_or("invalid ciphertext: no prefix")?;
    let (number, encoded) = text.split_once(':').ok_or("invalid ciphertext: wrong number of fields")?;
    let number = number.parse().map_err(|_| "invalid ciphertext: version number could not be decoded")?;
    let data = base64(encoded);
    let version = data.as_ref().and_then(|data| Some(SealedData::from_bytes(data.expose_secret())?.version));
    // The numbers of an imported key are lost with its attributes, but its own versions still decrypt.
    let may_lack_numbers = key.object.gaps.attributes || key.settings.imported.is_some();
    let is_own = version.and_then(|version| key.number(version)).is_some();
    if key.is_too_new(number) && !(may_lack_numbers && is_own) {
        return Err("invalid ciphertext: version is too new".to_owned());
    }
    let data = data.ok_or("invalid ciphertext: could not decode base64")?;
    if key.is_too_old(version.ok_or("invalid ciphertext: not from keymesh")?) {
        return Err("ciphertext or signature version is disallowed by policy (too old)".to_owned());
    }
    Ok(data)
}

/// Returns an item with the context and associated data of these fields. Keys that are not derived ignore the context.
pub(super) fn item(key: &Key, fields: &Fields, data: SecretBytes) -> ItemResult<Item> {
    let decoded = |name| match text(fields, name)? {
        Some(text) => match base64(&text) {
            Some(bytes) => Ok(bytes.expose_secret().to_vec()),
            None => Err(format!("failed to base64-decode {name}")),
        },
        None => Ok(Vec::new()),
    };
    let context = if key.settings.derived { decoded("context")? } else { Vec::new() };
    if key.settings.derived && context.is_empty() {
        return Err(MISSING_CONTEXT.to_owned());
    }
    Ok(Item { context, additional: decoded("associated_data")?, data })
}

pub(super) fn text(fields: &Fields, name: &'static str) -> ItemResult<Option<String>> {
    fields.text(name).map_err(|error| error.to_string())
}

/// Decodes Base64, with or without line breaks.
pub(super) fn base64(text: &str) -> Option<SecretBytes> {
    let text = SecretBytes::from_vec(text.bytes().filter(|byte| !b"\r\n".contains(byte)).collect());
    BASE64.decode(text.expose_secret()).ok().map(SecretBytes::from_vec)
}

fn fields_of<const N: usize>(fields: [(&str, Value); N]) -> Map<String, Value> {
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
