//! Decrypt: decrypts what Encrypt returned. Old keys still decrypt, so that clients can read their data.

use super::encrypt::{find_key, read_item};
use super::{Context, respond_with};
use crate::kmip::attributes;
use crate::kmip::enums::{ResultReason, State, USE_DECRYPT};
use crate::kmip::failure::Failure;
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, Writer};
use crate::service::ServiceError;

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    let id = context.target(payload)?;
    let iv = payload.bytes(tags::IV_COUNTER_NONCE)?;
    let iv = iv.ok_or_else(|| Failure::field("the request has no IV/Counter/Nonce; send the one that Encrypt used"))?;
    let key = find_key(context, id, payload, USE_DECRYPT).await?;
    let now = context.store.now;
    let is_early = key.record.attributes.date(attributes::PROCESS_START_DATE).is_some_and(|start| start > now);
    if is_early || key.state(now) == State::PreActive {
        return Err(Failure::denied("the key is not active yet"));
    }
    let store = &context.store;
    let decrypted = store.service.decrypt(store.caller, key.object.key, vec![read_item(payload, iv)?]).await?;
    let failed = || Failure::new(ResultReason::CryptographicFailure, "the data or its IV/Counter/Nonce was altered");
    let data = match decrypted.into_iter().next() {
        Some(Err(error)) if !matches!(error, ServiceError::Invalid(_)) => return Err(error.into()),
        Some(Ok(data)) => data,
        _ => return Err(failed()),
    };
    let mut response = respond_with(id);
    response.bytes(tags::DATA, data.expose_secret());
    Ok(response)
}
