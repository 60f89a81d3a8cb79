//! The key-value engine, version 1: secrets without versions.

use keymesh_wire::body::KeyState;
use serde_json::value::RawValue;

use super::answer::{Answer, Failure, Outcome};
use super::call::{ATTEMPTS, Call, too_many_conflicts, value};
use super::mounts::Mount;
use super::record::{Record, wrong_kind};
use super::request::Verb;
use crate::service::{NewObject, Object, ServiceError};

/// Answers a request for a path below a mount.
pub(super) async fn answer(call: &Call<'_>, mount: &Mount, path: &[&str]) -> Outcome {
    match call.verb {
        Verb::List => call.list(&mount.directories(call, path)).await,
        _ if path.is_empty() => Err(Failure::invalid("missing path")),
        Verb::Read => read(call, &mount.secret(call, path).await?).await,
        Verb::Write => write(call, &mount.secret(call, path).await?).await,
        Verb::Delete => delete(call, &mount.secret(call, path).await?).await,
        Verb::Patch => Err(Failure::unsupported("unsupported operation")),
    }
}

async fn find(call: &Call<'_>, name: &str) -> Result<Option<Object>, Failure> {
    let Some(object) = call.find(name).await? else { return Ok(None) };
    if Record::of(&object)? == Record::Plain { Ok(Some(object)) } else { Err(wrong_kind(&object)) }
}

async fn read(call: &Call<'_>, name: &str) -> Outcome {
    let object = find(call, name).await?.ok_or_else(Failure::absent)?;
    let value = call.service.read(&call.caller, object.key, None).await?;
    Answer::data(&stored_json(value.bytes.expose_secret())?)
}

async fn write(call: &Call<'_>, name: &str) -> Outcome {
    if call.fields.is_empty() {
        return Err(Failure::invalid("missing data fields").like_vault());
    }
    let data = serde_json::to_string(call.fields.all()).map_err(|error| Failure::invalid(error.to_string()))?;
    let attributes = Record::Plain.to_bytes()?;
    let _lock = call.lock(name).await;
    for _ in 0..ATTEMPTS {
        let written = match find(call, name).await? {
            Some(object) => {
                call.service.add_version(&call.caller, object.key, None, value(&data), attributes.clone()).await
            }
            None => {
                let new = NewObject { name: name.to_owned(), attributes: attributes.clone(), value: value(&data) };
                call.service.create(&call.caller, new).await
            }
        };
        match written {
            Ok(_) => return Ok(Answer::done()),
            Err(ServiceError::NameTaken | ServiceError::Conflict) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(too_many_conflicts())
}

async fn delete(call: &Call<'_>, name: &str) -> Outcome {
    let _lock = call.lock(name).await;
    if let Some(object) = find(call, name).await? {
        call.service.set_state(&call.caller, object.key, KeyState::Destroyed).await?;
    }
    Ok(Answer::done())
}

/// Returns a stored value as the JSON that it was.
pub(super) fn stored_json(value: &[u8]) -> Result<Box<RawValue>, Failure> {
    serde_json::from_slice(value).map_err(|_| Failure::invalid("the stored value is no JSON object"))
}
