//! Re-key: generates a new key that takes the names and attributes of an existing one. The old key stays usable.

use super::create::generate;
use super::{Context, new_attributes, respond_with};
use crate::kmip::attributes::{self, Attributes};
use crate::kmip::enums::{KeyFormatType, LinkType, ObjectType, State};
use crate::kmip::failure::Failure;
use crate::kmip::objects::{Record, Stored, link};
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, Value, Writer};

/// Attributes that describe only the old key.
const NOT_COPIED: [&str; 4] = [
    attributes::LINK,
    attributes::COMPROMISE_DATE,
    attributes::COMPROMISE_OCCURRENCE_DATE,
    attributes::REVOCATION_REASON,
];
/// The dates that follow the activation.
const LATER_DATES: [&str; 3] =
    [attributes::PROCESS_START_DATE, attributes::PROTECT_STOP_DATE, attributes::DEACTIVATION_DATE];

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    let id = context.target(payload)?;
    context.placeholder = None;
    let old = context.store.object(id).await?;
    if !old.record.is(ObjectType::SymmetricKey) {
        return Err(Failure::field("only symmetric keys can be re-keyed"));
    }
    let new = match named_replacement(context, &old).await? {
        Some(new) => new,
        None => create_replacement(context, &old, payload).await?,
    };

    // Searches by name already return only the new key, because it replaces the old one. So this step may fail.
    let release_names = context.store.change(id, |old| {
        old.record.attributes.remove(attributes::NAME);
        old.record.attributes.combine([link(LinkType::ReplacementObject, new.id)]);
        Ok(())
    });
    if let Err(error) = release_names.await {
        tracing::warn!(%error, key = %old.object.name, "a replaced KMIP key still shows its former name");
    }
    context.placeholder = Some(new.id);
    Ok(respond_with(new.id))
}

/// Returns the key that has taken the names of the old one. A client that lost the response repeats its request. If it got
/// yet another key, it would encrypt under that one, and later find the first one by its name.
async fn named_replacement(context: &Context<'_>, old: &Stored) -> Result<Option<Stored>, Failure> {
    let is_wanted = |new: &Stored| new.replaces(old) && new.record.attributes.names().next().is_some();
    let objects = context.store.service.list_now(context.store.caller).await?;
    match objects.into_iter().filter_map(Stored::new).find(is_wanted) {
        Some(new) if new.state(context.store.now) > State::Active => {
            Err(Failure::denied(format!("the key was replaced by {}; re-key that one", new.id)))
        }
        found => Ok(found),
    }
}

async fn create_replacement(context: &Context<'_>, old: &Stored, payload: Structure<'_>) -> Result<Stored, Failure> {
    let wanted = new_attributes::read(&context.store, payload.structure(tags::TEMPLATE_ATTRIBUTE)?).await?;
    let mut attributes = old.record.attributes.clone();
    for name in NOT_COPIED {
        attributes.remove(name);
    }
    move_dates(&mut attributes, payload.interval(tags::OFFSET)?, context.store.now);
    attributes.merge(wanted);
    // The old key loses its names, so a search for them must find the new one even if it has further names.
    attributes.combine(old.record.attributes.named(attributes::NAME).cloned());
    let value = generate(&attributes)?;
    attributes.add(link(LinkType::ReplacedObject, old.id))?;
    let format = Some(KeyFormatType::Raw.number());
    let mut record = Record { format, ..Record::new(ObjectType::SymmetricKey, attributes) };
    record.set_digest(&value);
    context.store.create(record, &value, Some(old.id)).await
}

/// Sets the dates of the new key. Without an offset, it keeps those of the old key, except a Deactivation Date that has
/// passed.
fn move_dates(attributes: &mut Attributes, offset: Option<u32>, now: i64) {
    let Some(offset) = offset else {
        if attributes.date(attributes::DEACTIVATION_DATE).is_some_and(|date| date <= now) {
            attributes.remove(attributes::DEACTIVATION_DATE);
        }
        return;
    };
    let activation = now.saturating_add(offset.into());
    if let Some(before) = attributes.date(attributes::ACTIVATION_DATE) {
        for name in LATER_DATES {
            if let Some(date) = attributes.date(name) {
                attributes.set(name, Value::DateTime(date.saturating_add(activation.saturating_sub(before))));
            }
        }
    }
    attributes.set(attributes::ACTIVATION_DATE, Value::DateTime(activation));
}
