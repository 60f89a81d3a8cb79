//! Encrypt: encrypts data under a key that never leaves the mesh.
//!
//! Clients request AES-CBC with PKCS5, and only return the result to Decrypt. So the server may encrypt in another way:
//! custodians take part in each decryption, and altered data is refused. The initialisation vector is only authenticated
//! with the data, so a repeated one is harmless, and there is no padding whose errors could reveal data. Other modes are
//! refused, because their clients rely on the length of the result.
//!
//! The key's value alone cannot decrypt the result, so Get refuses a key that has encrypted with a random vector. A key that
//! has encrypted with a client's vector stays readable: ceph-csi can also wrap passphrases itself under the same key, and
//! those volumes would never open again.

use keymesh_client::system::random_bytes;
use keymesh_wire::body::ClientOperation;
use keymesh_wire::secret::SecretBytes;

use super::{Context, respond_with};
use crate::kmip::attributes;
use crate::kmip::enums::{CBC, PKCS5, ResultReason, State, USE_ENCRYPT};
use crate::kmip::failure::Failure;
use crate::kmip::objects::{ObjectId, Stored};
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, TtlvError, Value, Writer};
use crate::service::Item;

/// The block size of AES.
const IV_BYTES: usize = 16;

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    let id = context.target(payload)?;
    let key = find_key(context, id, payload, USE_ENCRYPT).await?;
    let own_iv = read_own_iv(payload, read_parameters(payload, &key)?)?;
    let now = context.store.now;
    if key.state(now) != State::Active {
        return Err(Failure::denied(format!("the key is {:?}, not Active", key.state(now))));
    }
    if key.record.attributes.date(attributes::PROTECT_STOP_DATE).is_some_and(|stop| stop <= now) {
        return Err(Failure::denied("the key's Protect Stop Date has passed"));
    }
    let iv = own_iv.unwrap_or_else(random_bytes::<IV_BYTES>);
    let item = read_item(payload, &iv)?;
    let store = &context.store;
    // A client that may not write cannot mark the key.
    let may_mark = store.caller.client.operations.contains(&ClientOperation::Write);
    if own_iv.is_none() && !key.record.is_delegated && may_mark {
        let mark = store.change(id, |key| {
            key.record.is_delegated = true;
            Ok(())
        });
        mark.await?;
    }
    let encrypted = store.service.encrypt(store.caller, key.object.key, vec![item]).await?;
    let failed = || Failure::new(ResultReason::CryptographicFailure, "the data could not be encrypted");
    let encrypted = encrypted.first().ok_or_else(failed)?;
    let mut response = respond_with(id);
    response.bytes(tags::DATA, &encrypted.ciphertext);
    if own_iv.is_none() {
        response.bytes(tags::IV_COUNTER_NONCE, &iv);
    }
    Ok(response)
}

/// Returns the key for a request to encrypt or decrypt, after checking that it permits this use.
pub(crate) async fn find_key(
    context: &Context<'_>,
    id: ObjectId,
    payload: Structure<'_>,
    usage: i32,
) -> Result<Stored, Failure> {
    if [tags::CORRELATION_VALUE, tags::INIT_INDICATOR, tags::FINAL_INDICATOR]
        .iter()
        .any(|tag| payload.find(*tag).is_some())
    {
        return Err(Failure::unsupported("this server does not encrypt streams; send the data in one request"));
    }
    let key = context.store.object(id).await?;
    let attributes = &key.record.attributes;
    if !key.record.can_encrypt() {
        return Err(Failure::unsupported(
            "only AES keys with 256 bits that this server created can be used on the server",
        ));
    }
    if attributes.integer(attributes::CRYPTOGRAPHIC_USAGE_MASK).is_some_and(|mask| mask & usage == 0) {
        return Err(Failure::denied("the key's Cryptographic Usage Mask does not permit this"));
    }
    if let Some(parameters) = read_parameters(payload, &key)? {
        check_parameters(parameters)?;
    }
    Ok(key)
}

/// Returns the Cryptographic Parameters of the request, or else those of the key.
fn read_parameters<'p>(payload: Structure<'p>, key: &'p Stored) -> Result<Option<Structure<'p>>, Failure> {
    let of_key = match key.record.attributes.value(attributes::CRYPTOGRAPHIC_PARAMETERS) {
        Some(Value::Structure(parameters)) => Some(parameters),
        _ => None,
    };
    Ok(payload.structure(tags::CRYPTOGRAPHIC_PARAMETERS)?.or(of_key))
}

/// Returns an error if the parameters name another mode or padding.
fn check_parameters(parameters: Structure<'_>) -> Result<(), Failure> {
    let is_cbc = parameters.enumeration(tags::BLOCK_CIPHER_MODE)?.is_none_or(|mode| mode == CBC);
    let is_padded = parameters.enumeration(tags::PADDING_METHOD)?.is_none_or(|method| method == PKCS5);
    if is_cbc && is_padded {
        return Ok(());
    }
    Err(Failure::unsupported("the server encrypts only with the parameters CBC and PKCS5"))
}

/// Returns the client's initialisation vector; `None` if the server chooses one.
fn read_own_iv(payload: Structure<'_>, parameters: Option<Structure<'_>>) -> Result<Option<[u8; IV_BYTES]>, Failure> {
    let wants_random = parameters.map(|parameters| parameters.boolean(tags::RANDOM_IV)).transpose()?.flatten();
    let iv = match (payload.bytes(tags::IV_COUNTER_NONCE)?, wants_random) {
        (None, None | Some(true)) => return Ok(None),
        (Some(iv), None | Some(false)) => iv,
        (None, Some(false)) | (Some(_), Some(true)) => {
            return Err(Failure::field(
                "Random IV contradicts the request; set it to true, or send an IV/Counter/Nonce, but not both",
            ));
        }
    };
    // A client that names no mode could mean GCM or CTR.
    let names = |tag| parameters.is_some_and(|parameters| parameters.find(tag).is_some());
    if !names(tags::BLOCK_CIPHER_MODE) || !names(tags::PADDING_METHOD) {
        return Err(Failure::unsupported("an IV/Counter/Nonce needs the parameters CBC and PKCS5; name both"));
    }
    let invalid = |_| Failure::field(format!("the IV/Counter/Nonce has {} bytes; CBC needs {IV_BYTES}", iv.len()));
    <[u8; IV_BYTES]>::try_from(iv).map(Some).map_err(invalid)
}

/// Returns the data of a request, bound to its initialisation vector.
pub(crate) fn read_item(payload: Structure<'_>, iv: &[u8]) -> Result<Item, Failure> {
    let data = payload.bytes(tags::DATA)?.ok_or(TtlvError::Invalid(tags::DATA))?;
    let additional = payload.bytes(tags::AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA)?.unwrap_or_default();
    Ok(Item {
        context: b"kmip".to_vec(),
        additional: [&(iv.len() as u64).to_be_bytes()[..], iv, additional].concat(),
        data: SecretBytes::copy_of(data),
    })
}
