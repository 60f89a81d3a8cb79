//! Add Attribute: adds an attribute, or another value of one that can have several.

use super::{Context, respond_with};
use crate::kmip::attributes::{self, Attribute};
use crate::kmip::failure::Failure;
use crate::kmip::objects::ObjectId;
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, Writer};

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    let id = context.target(payload)?;
    let new = requested_attribute(context, id, payload).await?;
    let now = context.store.now;
    let add = context.store.change(id, |object| {
        object.check_date_change(&new.name, now)?;
        object.record.attributes.add(new).cloned()
    });
    let (_, added) = add.await?;
    let mut response = respond_with(id);
    added.write(&mut response);
    Ok(response)
}

/// Returns the attribute that a client wants to add to an object or to modify. Another object may not have the same
/// name.
pub(crate) async fn requested_attribute(
    context: &Context<'_>,
    id: ObjectId,
    payload: Structure<'_>,
) -> Result<Attribute, Failure> {
    let attribute = payload.structure(tags::ATTRIBUTE)?;
    let attribute = Attribute::read(attribute.ok_or_else(|| Failure::field("the request has no Attribute"))?)?;
    attributes::check_change(&attribute.name)?;
    if attribute.name == attributes::NAME {
        context.store.check_names(&attribute.name_value().into_iter().collect::<Vec<_>>(), Some(id)).await?;
    }
    Ok(attribute)
}
