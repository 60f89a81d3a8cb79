//! Create Key Pair: generates an RSA key pair, whose halves are two objects.
//!
//! That takes three changes in the mesh: the private key, the public key, and the link from the first to the second. A
//! request can fail between them. Its repetition finishes that pair, because the names would otherwise be taken permanently.

use aws_lc_rs::rsa::KeySize;
use keymesh_wire::secret::SecretBytes;

use super::{Context, new_attributes};
use crate::kmip::attributes::{self, Attributes};
use crate::kmip::enums::{CryptographicAlgorithm, KeyFormatType, LinkType, ObjectType, ResultReason, State};
use crate::kmip::failure::Failure;
use crate::kmip::objects::{Record, Stored, link};
use crate::kmip::rsa;
use crate::kmip::tags::{self, Tag};
use crate::kmip::ttlv::{Structure, Value, Writer};

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    context.placeholder = None;
    let private = attributes_of_half(context, payload, tags::PRIVATE_KEY_TEMPLATE_ATTRIBUTE).await?;
    let public = attributes_of_half(context, payload, tags::PUBLIC_KEY_TEMPLATE_ATTRIBUTE).await?;
    let size = key_size(&private)?;
    let (private, public) = match find_unfinished(context, &private, &public).await? {
        Some((private, Some(public))) => (private, public),
        Some((private, None)) => {
            let value = context.store.service.read(context.store.caller, private.object.key, None).await?;
            let value = rsa::public_half(&value.bytes).map_err(|_| not_generated())?;
            let public = create_public(context, &private, public, &value).await?;
            (private, public)
        }
        None => create_halves(context, size, private, public).await?,
    };
    let link_halves = context.store.change(private.id, |key| {
        key.record.attributes.combine([link(LinkType::PublicKey, public.id)]);
        Ok(())
    });
    link_halves.await?;
    context.placeholder = Some(private.id);
    let mut response = Writer::default();
    response.text(tags::PRIVATE_KEY_UNIQUE_IDENTIFIER, &private.id.to_string());
    response.text(tags::PUBLIC_KEY_UNIQUE_IDENTIFIER, &public.id.to_string());
    Ok(response)
}

/// Reads the attributes that the client wants for both halves, and for this one.
async fn attributes_of_half(context: &Context<'_>, payload: Structure<'_>, tag: Tag) -> Result<Attributes, Failure> {
    let common = payload.structure(tags::COMMON_TEMPLATE_ATTRIBUTE)?;
    let mut attributes = new_attributes::read(&context.store, common).await?;
    attributes.combine(new_attributes::read(&context.store, payload.structure(tag)?).await?.iter().cloned());
    Ok(attributes)
}

fn key_size(attributes: &Attributes) -> Result<KeySize, Failure> {
    let algorithm = attributes.enumeration(attributes::CRYPTOGRAPHIC_ALGORITHM);
    let bits = attributes.integer(attributes::CRYPTOGRAPHIC_LENGTH);
    match (algorithm.and_then(CryptographicAlgorithm::from_number), bits) {
        (Some(CryptographicAlgorithm::Rsa), Some(2048)) => Ok(KeySize::Rsa2048),
        (Some(CryptographicAlgorithm::Rsa), Some(3072)) => Ok(KeySize::Rsa3072),
        (Some(CryptographicAlgorithm::Rsa), Some(4096)) => Ok(KeySize::Rsa4096),
        _ => Err(Failure::unsupported("this server generates only RSA key pairs with 2048, 3072 or 4096 bits")),
    }
}

/// Returns the private key of an equal request that has not ended, with its public key if that exists. Requests without
/// names never share a pair.
async fn find_unfinished(
    context: &Context<'_>,
    private: &Attributes,
    public: &Attributes,
) -> Result<Option<(Stored, Option<Stored>)>, Failure> {
    let is_named = |wanted: &Attributes| wanted.names().next().is_some();
    if !is_named(private) && !is_named(public) {
        return Ok(None);
    }
    let objects = context.store.service.list_now(context.store.caller).await?;
    let objects: Vec<Stored> = objects.into_iter().filter_map(Stored::new).collect();
    let is_half = |half: &Stored, object_type, wanted: &Attributes| {
        let known = &half.record.attributes;
        half.record.is(object_type)
            && !half.record.is_registered
            && half.state(context.store.now) <= State::Active
            && known.names().eq(wanted.names())
            && known.integer(attributes::CRYPTOGRAPHIC_LENGTH) == wanted.integer(attributes::CRYPTOGRAPHIC_LENGTH)
    };
    let mut unfinished = objects.iter().filter(|key| is_half(key, ObjectType::PrivateKey, private) && !has_public(key));
    Ok(unfinished.find_map(|key| {
        let is_other = |other: &&Stored| {
            is_half(other, ObjectType::PublicKey, public) && other.links_to(LinkType::PrivateKey, key)
        };
        let other = objects.iter().find(is_other);
        (is_named(private) || other.is_some()).then(|| (key.clone(), other.cloned()))
    }))
}

fn has_public(private: &Stored) -> bool {
    private.record.attributes.named(attributes::LINK).any(|link| match link.value() {
        Value::Structure(link) => link.enumeration(tags::LINK_TYPE) == Ok(Some(LinkType::PublicKey.number())),
        _ => false,
    })
}

async fn create_halves(
    context: &Context<'_>,
    size: KeySize,
    private: Attributes,
    public: Attributes,
) -> Result<(Stored, Stored), Failure> {
    // A name that is taken must not leave half a pair.
    context.store.check_names(&public.names().collect::<Vec<_>>(), None).await?;
    let pair = tokio::task::spawn_blocking(move || rsa::generate(size)).await;
    let pair = pair.map_err(|_| not_generated())?.map_err(|_| not_generated())?;
    let private = new_half(context, ObjectType::PrivateKey, private, &pair.private);
    let private = context.store.create(private, &pair.private, None).await?;
    match create_public(context, &private, public, &pair.public).await {
        Ok(public) => Ok((private, public)),
        // The public key may exist nevertheless, and the client will try again.
        Err(failure) if failure.reason == ResultReason::GeneralFailure => Err(failure),
        Err(failure) => {
            // The client gets the original error. If this fails, too, an unused private key remains.
            let _ = context.store.destroy(&private).await;
            Err(failure)
        }
    }
}

async fn create_public(
    context: &Context<'_>,
    private: &Stored,
    attributes: Attributes,
    value: &SecretBytes,
) -> Result<Stored, Failure> {
    let mut record = new_half(context, ObjectType::PublicKey, attributes, value);
    record.attributes.add(link(LinkType::PrivateKey, private.id))?;
    // Both halves can have the same name.
    context.store.create(record, value, Some(private.id)).await
}

fn new_half(context: &Context<'_>, object_type: ObjectType, attributes: Attributes, value: &SecretBytes) -> Record {
    let format = Some(KeyFormatType::Pkcs1.number());
    let mut record = Record { format, ..Record::new(object_type, attributes) };
    context.activate_new(&mut record);
    record.set_digest(value);
    record
}

fn not_generated() -> Failure {
    Failure::new(ResultReason::CryptographicFailure, "the key pair could not be generated")
}
