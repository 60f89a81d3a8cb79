//! Get Attributes: the attributes with the requested names, or all. It leaves out those that do not exist.

use super::{Context, respond_with};
use crate::kmip::attributes;
use crate::kmip::enums::ResultReason;
use crate::kmip::failure::Failure;
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, TtlvError, Value, Writer};

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    let id = context.target(payload)?;
    let object = context.store.object(id).await?;
    let mut names = Vec::new();
    for name in payload.all(tags::ATTRIBUTE_NAME) {
        let Value::Text(name) = name else { return Err(TtlvError::WrongType(tags::ATTRIBUTE_NAME).into()) };
        if names.contains(&name) {
            let message = format!("the request names the attribute `{name}` twice");
            return Err(Failure::new(ResultReason::InvalidMessage, message));
        }
        names.push(name);
    }
    if names.is_empty() {
        names = object.attribute_names();
        // PyKMIP rejects the whole response if it contains a digest in the form of KMIP 1.0.
        names.retain(|name| context.version.minor > 0 || *name != attributes::DIGEST);
    }
    let mut response = respond_with(id);
    for name in names.into_iter().filter(|name| attributes::is_known_in(name, context.version)) {
        for attribute in object.attributes(name, context.version, context.store.now) {
            attribute.write(&mut response);
        }
    }
    Ok(response)
}
