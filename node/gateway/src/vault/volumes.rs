//! The mount `keymesh-volumes`, in which `keymesh-csi` keeps one secret for each volume of Kubernetes.
//!
//! Guarantees: only clients for volumes reach this mount, and they reach no other one. No request changes or deletes a
//! volume's `key`, or a `header` that it has (I11). A secret that admins are destroying never looks absent.

use axum::http::StatusCode;
use keymesh_wire::volumes::{AUDIENCE, MOUNT, object_name};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::answer::{Answer, Failure, Outcome};
use super::call::Call;
use super::kv1::stored_json;
use super::kv2::{self, Data};
use super::request::Verb;
use super::secret::Secret;
use crate::service::{RegisteredClient, ServiceError};

/// The content of a volume's secret.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Volume {
    key: String,
    /// Present once the volume may contain data.
    header: Option<Value>,
}

/// Refuses a request that would mix the keys of volumes with other secrets.
pub(super) fn check_path(client: &RegisteredClient, verb: Verb, path: &[&str]) -> Result<(), Failure> {
    let is_for_volumes = client.login.as_ref().is_some_and(|login| login.rule.is_for_volumes());
    match (is_for_volumes, path) {
        // The command `vault` asks for the mount's version first.
        (true, ["sys", "internal", "ui", "mounts", MOUNT, ..]) if verb == Verb::Read => Ok(()),
        (true, [MOUNT | "auth", ..]) => Ok(()),
        (true, _) => Err(refused(format!("a client for volumes uses only the mount `{MOUNT}`"))),
        (false, [MOUNT, ..] | ["sys", "import" | "mounts", MOUNT, ..]) => Err(refused(format!(
            "the mount `{MOUNT}` is only for clients that log in with the audience `{AUDIENCE}`; choose another mount"
        ))),
        (false, _) => Ok(()),
    }
}

/// Answers a request for a path below the mount.
pub(super) async fn answer(call: &Call<'_>, path: &[&str]) -> Outcome {
    let name = |path: &[&str]| object_name(&path.join("/"));
    match (call.verb, path) {
        (Verb::List, ["metadata", path @ ..]) => call.list(&[name(&[path, &[""]].concat())]).await,
        (Verb::Read, ["metadata", path @ ..]) => Answer::data(&find(call, &name(path)).await?.describe_all()),
        (Verb::Read, ["data", path @ ..]) => read(call, &name(path)).await,
        (Verb::Write, ["data", path @ ..]) if !path.is_empty() => {
            kv2::write(call, &name(path), Data::Replace(kv2::data(call)?), Some(check_successor)).await
        }
        (Verb::Patch, ["data", path @ ..]) if !path.is_empty() => {
            kv2::write(call, &name(path), Data::Merge(kv2::data(call)?), Some(check_successor)).await
        }
        _ => Err(refused(
            "clients can only create and read the keys of volumes; admins destroy one with `keymesh key destroy`",
        )),
    }
}

async fn find(call: &Call<'_>, name: &str) -> Result<Secret, Failure> {
    match call.service.find_unless_reserved(&call.caller, name).await {
        Ok(found) => Secret::of(&found.ok_or_else(Failure::absent)?),
        Err(ServiceError::NameReserved) => Err(refused(
            "admins are destroying this key; if the volume needs it, have them run `keymesh key destroy KEY --cancel`",
        )),
        Err(error) => Err(error.into()),
    }
}

/// Returns a version. With `?confirm=true`, waits until it is in the backup that the tenant requires.
async fn read(call: &Call<'_>, name: &str) -> Outcome {
    // The secret exists, so a 404 would tell the client to create another key.
    let unreadable = || Failure::unavailable("the custodians do not have this version of the key; try again");
    let present = |error: ServiceError| if error == ServiceError::NotFound { unreadable() } else { error.into() };
    let secret = find(call, name).await?;
    let version = secret.version(call.query.version).ok_or_else(unreadable)?;
    let confirms = call.query.confirms();
    if confirms {
        call.service.confirm(&call.caller, secret.key, version.value).await.map_err(present)?;
    }
    let value = call.service.read(&call.caller, secret.key, Some(version.value)).await.map_err(present)?;
    let data = stored_json(value.bytes.expose_secret())?;
    Answer::data(&json!({ "data": data, "metadata": secret.describe(version), "confirmed": confirms }))
}

/// Accepts a first version, one that adds the header, and an equal one, which moves the secret to a new root.
fn check_successor(present: Option<&RawValue>, new: &RawValue) -> Result<(), Failure> {
    let parse = |data: &RawValue| {
        serde_json::from_str::<Volume>(data.get())
            .map_err(|_| refused("the secret of a volume has the text `key`, and can have a `header`"))
    };
    let (present, new) = (present.map(parse).transpose()?, parse(new)?);
    let loses = |present: Volume| present.key != new.key || (present.header.is_some() && present.header != new.header);
    match present.is_some_and(loses) {
        true => Err(refused("the key and the header of a volume never change, because its data would be lost")),
        false => Ok(()),
    }
}

fn refused(error: impl Into<String>) -> Failure {
    Failure::new(StatusCode::FORBIDDEN, error)
}
