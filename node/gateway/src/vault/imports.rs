//! The paths below `sys/import`, which only keymesh has. [`super::importer`] is their client.
//!
//! They store what Vault's API cannot express: a version of a secret with its number, and the versions of a transit key. They
//! need the client's usual operations, and never replace a version.

use axum::http::StatusCode;
use keymesh_client::system::wall;
use keymesh_wire::body::ClientOperation;
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use serde_json::json;

use super::answer::{Answer, Failure, Outcome};
use super::call::{Call, value};
use super::mounts::{self, Engine};
use super::record::{Record, Settings, Versioned};
use super::request::Verb;
use super::secret::{MAX_VERSIONS, Secret};
use super::{declarations, kv2, transit};
use crate::service::NewObject;

/// The largest number of an imported version. Later versions still have room.
pub(super) const MAX_NUMBER: u32 = 1_000_000_000;

/// Answers a request for `MOUNT`, `MOUNT/data/PATH` or `MOUNT/keys/KEY`.
pub(super) async fn answer(call: &Call<'_>, path: &[&str]) -> Outcome {
    let unknown = || Failure::unknown_path("unsupported path");
    let (_, mount, below) = mounts::split_as(path, Engine::Kv2).ok_or_else(unknown)?;
    let declared = declarations::find(call, path[0]).await?;
    let engine = declared.unwrap_or_else(|| Engine::usual(path[0]));
    match (call.verb, below) {
        (Verb::Read, []) => {
            let may = |operation| call.caller.client.operations.contains(&operation);
            Answer::data(&json!({
                "declared": declared.is_some(),
                "version": match engine { Engine::Kv1 => Some(1), Engine::Kv2 => Some(2), Engine::Transit => None },
                "operations": {
                    "read": may(ClientOperation::Read),
                    "write": may(ClientOperation::Write),
                    "encrypt": may(ClientOperation::Encrypt),
                    "decrypt": may(ClientOperation::Decrypt),
                },
            }))
        }
        (Verb::Write, ["data", secret @ ..]) if engine == Engine::Kv2 && !secret.is_empty() => {
            add_version(call, mount.secret(call, secret).await?).await
        }
        (Verb::Write, ["keys", name]) if engine != Engine::Kv1 && Engine::usual(path[0]) != Engine::Kv1 => {
            transit::import(call, mount.as_str(), name).await
        }
        (Verb::Write, ["data" | "keys", _, ..]) => {
            Err(Failure::invalid("the mount has another engine; choose another one"))
        }
        _ => Err(unknown()),
    }
}

/// Creates a secret whose first version has any number, or adds the next version. One write stores the version with its
/// state, so that no client reads the placeholder of a destroyed one. Settings apply only to a new secret.
async fn add_version(call: &Call<'_>, name: String) -> Outcome {
    let fields = &call.fields;
    let number = fields.number("version")?.filter(|number| (1..=MAX_NUMBER).contains(number));
    let number = number.ok_or_else(|| Failure::invalid(format!("`version` must be between 1 and {MAX_NUMBER}")))?;
    let (data, destroyed) = match (fields.object("data")?, fields.flag("destroyed")?.unwrap_or_default()) {
        (Some(data), false) => (value(data.get()), false),
        (None, true) => (value("{}"), true),
        _ => return Err(Failure::invalid("a version needs either `data` or `destroyed`")),
    };
    let time =
        |text: String| parse_time(&text).ok_or_else(|| Failure::invalid("`deletion_time` must be a time in UTC"));
    let deleted = fields.text("deletion_time")?.filter(|text| !text.is_empty()).map(time).transpose()?;
    let attributes = |mut record: Versioned| {
        if let Some(version) = record.versions.last_mut() {
            (version.deleted, version.destroyed) = (deleted, destroyed);
        }
        Record::Versioned(record).to_bytes()
    };
    let _lock = call.lock(&name).await;
    match kv2::find(call, &name).await? {
        None => {
            let settings = kv2::changed_settings(Settings::default(), call)?;
            let attributes = attributes(Secret::first_record(number, settings, wall()))?;
            call.service.create(&call.caller, NewObject { name: name.clone(), attributes, value: data }).await?;
        }
        Some(mut secret) if secret.latest == number - 1 => {
            // After `max_versions` was lowered, Vault keeps more versions until the next write.
            let settings = secret.settings.clone();
            secret.settings.max_versions = MAX_VERSIONS;
            let attributes = attributes(Versioned { settings, ..secret.record_with_new_version(wall()) })?;
            call.service.add_version(&call.caller, secret.key, Some(secret.newest), data, attributes).await?;
        }
        Some(secret) => {
            let error = format!("the secret has version {}, so it cannot get version {number}", secret.latest);
            return Err(Failure::new(StatusCode::CONFLICT, error));
        }
    }
    Ok(Answer::done())
}

/// Parses a time as Vault writes it, without the fraction of a second.
pub(super) fn parse_time(text: &str) -> Option<WallTime> {
    let text = text.strip_suffix('Z')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    rfc3339::parse(&format!("{seconds}Z")).filter(|_| fraction.bytes().all(|byte| byte.is_ascii_digit()))
}
