//! Activate: permits the use of a key.

use super::{Context, respond_with};
use crate::kmip::attributes;
use crate::kmip::enums::State;
use crate::kmip::failure::Failure;
use crate::kmip::ttlv::{Structure, Value, Writer};

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    let id = context.target(payload)?;
    let (now, activates_new_keys) = (context.store.now, context.activates_new_keys);
    let activate = context.store.change(id, |key| match key.state(now) {
        _ if !key.has_state() => Err(Failure::denied("this kind of object cannot be activated")),
        State::PreActive => {
            key.record.attributes.set(attributes::ACTIVATION_DATE, Value::DateTime(now));
            Ok(())
        }
        // The client cannot know that the server has activated the key for it.
        State::Active if activates_new_keys => Ok(()),
        State::Active => Err(Failure::denied("the key is Active already")),
        state => Err(Failure::denied(format!("the key is {state:?} and cannot become active again"))),
    });
    activate.await?;
    Ok(respond_with(id))
}
