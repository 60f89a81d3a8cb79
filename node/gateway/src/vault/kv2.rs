//! The key-value engine, version 2: secrets with numbered versions.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use keymesh_client::system::wall;
use keymesh_wire::body::{ClientOperation, KeyState};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::answer::{Answer, Failure, Outcome};
use super::call::{ATTEMPTS, Call, too_many_conflicts, value};
use super::kv1::stored_json;
use super::merge::merge;
use super::mounts::Mount;
use super::record::{Record, Settings};
use super::request::Verb;
use super::secret::{MAX_VERSIONS, NumberedVersion, Secret, deletion};
use crate::service::{NewObject, ServiceError};

/// A new version's data.
#[derive(Clone, Copy)]
pub(super) enum Data<'a> {
    Replace(&'a RawValue),
    /// Changes of the newest version.
    Merge(&'a RawValue),
}

/// Decides whether data may follow that of the newest version, if there is one.
type Succession = fn(Option<&RawValue>, &RawValue) -> Result<(), Failure>;

/// A change of existing versions.
#[derive(Clone, Copy)]
enum Mark {
    Delete,
    Undelete,
    Destroy,
}

/// Returns true if this engine has an area for secrets with this name.
pub(super) fn has(area: &str) -> bool {
    matches!(area, "data" | "metadata" | "delete" | "undelete" | "destroy")
}

/// Answers a request for a path below a mount: an area such as `data`, and the path of a secret.
pub(super) async fn answer(call: &Call<'_>, mount: &Mount, path: &[&str]) -> Outcome {
    let (area, path) = path.split_first().map_or(("", path), |(area, path)| (*area, path));
    match (area, call.verb) {
        ("metadata", Verb::List) => call.list(&mount.directories(call, path)).await,
        ("config", Verb::Read) if path.is_empty() => mount_settings(),
        ("config", Verb::Write) if path.is_empty() => {
            Err(Failure::unsupported("mounts have no settings; set them for each secret, with `metadata/PATH`"))
        }
        ("config", _) => Err(Failure::unsupported("unsupported operation")),
        _ if !has(area) => Err(Failure::unknown_path(format!(
            "unsupported path; secrets are at `{0}/data/PATH`, and keys for encryption at `{0}/keys/KEY`",
            mount.as_str()
        ))),
        _ if !mount.has_secret_at(path) => Err(Failure::invalid("missing path")),
        _ => answer_for_secret(call, area, mount.secret(call, path).await?).await,
    }
}

async fn answer_for_secret(call: &Call<'_>, area: &str, name: String) -> Outcome {
    match (area, call.verb) {
        ("data", Verb::Read) => read(call, &name).await,
        ("data", Verb::Write) => write(call, &name, Data::Replace(data(call)?), None).await,
        ("data", Verb::Patch) => write(call, &name, Data::Merge(data(call)?), None).await,
        ("data", Verb::Delete) => mark(call, &name, &[0], Mark::Delete).await,
        ("delete", Verb::Write) => mark(call, &name, &versions(call)?, Mark::Delete).await,
        ("undelete", Verb::Write) => mark(call, &name, &versions(call)?, Mark::Undelete).await,
        ("destroy", Verb::Write) => mark(call, &name, &versions(call)?, Mark::Destroy).await,
        ("metadata", Verb::Read) => {
            let secret = find(call, &name).await?.ok_or_else(Failure::absent)?;
            Answer::data(&secret.describe_all())
        }
        ("metadata", Verb::Write | Verb::Patch) => change_settings(call, &name).await,
        ("metadata", Verb::Delete) => delete_all(call, &name).await,
        _ => Err(Failure::unsupported("unsupported operation")),
    }
}

pub(super) async fn find(call: &Call<'_>, name: &str) -> Result<Option<Secret>, Failure> {
    call.find(name).await?.map(|object| Secret::of(&object)).transpose()
}

pub(super) fn data<'a>(call: &'a Call<'_>) -> Result<&'a RawValue, Failure> {
    call.fields.object("data")?.ok_or_else(|| Failure::invalid("no data provided").like_vault())
}

fn versions(call: &Call<'_>) -> Result<Vec<u32>, Failure> {
    // Version 0 means the newest elsewhere, but not here.
    let versions: Vec<u32> = call.fields.numbers("versions")?.into_iter().filter(|number| *number > 0).collect();
    if versions.is_empty() { Err(Failure::invalid("No version number provided").like_vault()) } else { Ok(versions) }
}

fn mount_settings() -> Outcome {
    Answer::data(&json!({ "max_versions": 0, "cas_required": false, "delete_version_after": "0s" }))
}

async fn read(call: &Call<'_>, name: &str) -> Outcome {
    /// A version with its data.
    #[derive(Serialize)]
    struct Found {
        data: Box<RawValue>,
        metadata: Value,
    }
    let secret = find(call, name).await?.ok_or_else(Failure::absent)?;
    let version = secret.version(call.query.version).ok_or_else(Failure::absent)?;
    let metadata = secret.describe(version);
    if version.is_gone(wall()) {
        return gone(&json!({ "data": null, "metadata": metadata }));
    }
    let value = call.service.read(&call.caller, secret.key, Some(version.value)).await?;
    Answer::data(&Found { data: stored_json(value.bytes.expose_secret())?, metadata })
}

/// Returns the response for a deleted version, whose metadata clients can still read.
fn gone(data: &Value) -> Outcome {
    Answer::data(data).map(|answer| answer.with_status(StatusCode::NOT_FOUND))
}

/// Adds a version, and creates the secret if necessary.
pub(super) async fn write(call: &Call<'_>, name: &str, data: Data<'_>, rule: Option<Succession>) -> Outcome {
    let options = call.fields.inner("options")?.unwrap_or_default();
    let cas = options.number("cas")?;
    let _lock = call.lock(name).await;
    for _ in 0..ATTEMPTS {
        let found = find(call, name).await?;
        let (latest, is_required) =
            found.as_ref().map_or((0, false), |found| (found.latest, found.settings.cas_required));
        match cas {
            Some(cas) if cas != latest => {
                return Err(Failure::invalid("check-and-set parameter did not match the current version").like_vault());
            }
            None if is_required => {
                return Err(Failure::invalid("check-and-set parameter required for this call").like_vault());
            }
            _ => {}
        }
        let written = match (&found, data) {
            (None, Data::Merge(_)) => return Err(Failure::absent().like_vault()),
            (None, Data::Replace(data)) => {
                rule.map_or(Ok(()), |rule| rule(None, data))?;
                let record = Secret::first_record(1, Settings::default(), wall());
                let attributes = Record::Versioned(record).to_bytes()?;
                let new = NewObject { name: name.to_owned(), attributes, value: value(data.get()) };
                call.service.create(&call.caller, new).await
            }
            (Some(secret), data) => {
                let new = match (data, rule) {
                    (Data::Replace(data), None) => value(data.get()),
                    _ => {
                        let version = secret.version(0).ok_or_else(|| Failure::absent().like_vault())?;
                        if version.is_gone(wall()) {
                            return gone(&secret.describe(version));
                        }
                        let old = call.service.read(&call.caller, secret.key, Some(version.value)).await?;
                        let old = stored_json(old.bytes.expose_secret())?;
                        let new = match data {
                            Data::Replace(data) => data.to_owned(),
                            Data::Merge(patch) => merge(&old, patch)?,
                        };
                        rule.map_or(Ok(()), |rule| rule(Some(&old), &new))?;
                        value(new.get())
                    }
                };
                let attributes = Record::Versioned(secret.record_with_new_version(wall())).to_bytes()?;
                call.service.add_version(&call.caller, secret.key, Some(secret.newest), new, attributes).await
            }
        };
        match written {
            Ok(object) => {
                let secret = Secret::of(&object)?;
                return match secret.version(0) {
                    Some(version) => Answer::data(&secret.describe(version)),
                    None => Err(too_many_conflicts()),
                };
            }
            Err(ServiceError::NameTaken | ServiceError::Conflict) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(too_many_conflicts())
}

/// Changes versions of a secret; 0 means the newest. Versions that do not exist are ignored, as in Vault.
async fn mark(call: &Call<'_>, name: &str, numbers: &[u32], mark: Mark) -> Outcome {
    // Custodians see only a change of attributes.
    if matches!(mark, Mark::Destroy) && !call.caller.client.operations.contains(&ClientOperation::Destroy) {
        return Err(Failure::denied());
    }
    let _lock = call.lock(name).await;
    let Some(mut secret) = find(call, name).await? else { return Ok(Answer::done()) };
    let (now, latest) = (wall(), secret.latest);
    let restored = deletion(&secret.settings, now);
    for number in numbers {
        let number = if *number == 0 { latest } else { *number };
        if let Some(version) = secret.version_mut(number).filter(|version| !version.destroyed) {
            mark.apply(version, restored, now);
        }
    }
    store(call, &secret, now).await
}

impl Mark {
    /// Changes a version that is not destroyed. `restored` is the time at which a new version would be deleted.
    fn apply(self, version: &mut NumberedVersion, restored: Option<WallTime>, now: WallTime) {
        match self {
            Self::Delete if version.is_gone(now) => {}
            Self::Delete => version.deleted = Some(now),
            Self::Undelete => version.deleted = restored,
            Self::Destroy => version.destroyed = true,
        }
    }
}

async fn store(call: &Call<'_>, secret: &Secret, now: WallTime) -> Outcome {
    let attributes = Record::Versioned(secret.record(now)).to_bytes()?;
    call.service.set_attributes(&call.caller, secret.key, attributes).await?;
    Ok(Answer::done())
}

/// Changes a secret's settings. The secret can get them before its first version.
async fn change_settings(call: &Call<'_>, name: &str) -> Outcome {
    let now = wall();
    let _lock = call.lock(name).await;
    match find(call, name).await? {
        Some(mut secret) => {
            secret.settings = changed_settings(secret.settings, call)?;
            if call.fields.number("max_versions")?.is_some() {
                secret.restore_hidden();
            }
            store(call, &secret, now).await
        }
        None if call.verb == Verb::Patch => Err(Failure::absent().like_vault()),
        None => {
            let record = Secret::first_record(0, changed_settings(Settings::default(), call)?, now);
            let attributes = Record::Versioned(record).to_bytes()?;
            let new = NewObject { name: name.to_owned(), attributes, value: value("{}") };
            call.service.create(&call.caller, new).await?;
            Ok(Answer::done())
        }
    }
}

/// Returns the settings with the request's changes. A patch keeps custom fields that it does not name.
pub(super) fn changed_settings(mut settings: Settings, call: &Call<'_>) -> Result<Settings, Failure> {
    if let Some(number) = call.fields.number("max_versions")? {
        if number > MAX_VERSIONS {
            return Err(Failure::invalid(format!("max_versions is at most {MAX_VERSIONS}")));
        }
        settings.max_versions = number;
    }
    if let Some(is_required) = call.fields.flag("cas_required")? {
        settings.cas_required = is_required;
    }
    if let Some(text) = call.fields.text("delete_version_after")? {
        let after: Result<Millis, _> = text.parse();
        settings.delete_after = after.map_err(|error| Failure::invalid(error.to_string()))?.0 / 1000;
    }
    if let Some(custom) = call.fields.inner("custom_metadata")? {
        if call.verb == Verb::Write {
            settings.custom.clear();
        }
        for (name, text) in custom.texts("custom_metadata")? {
            match text {
                Some(text) => settings.custom.insert(name, text),
                None => settings.custom.remove(&name),
            };
        }
        check_custom(&settings.custom)?;
    }
    Ok(settings)
}

/// Applies Vault's limits for custom fields.
fn check_custom(custom: &BTreeMap<String, String>) -> Result<(), Failure> {
    let is_valid = |text: &str, limit| (1..=limit).contains(&text.len()) && !text.chars().any(char::is_control);
    let invalid = custom.iter().find(|(name, text)| !is_valid(name, 128) || !is_valid(text, 512));
    let problem = match invalid {
        Some((name, _)) => format!("`{name}` needs a name of 1 to 128 and a text of 1 to 512 printable bytes"),
        None if custom.len() > 64 => format!("it has {} fields; the limit is 64", custom.len()),
        None => return Ok(()),
    };
    Err(Failure::invalid(format!("custom_metadata validation failed: {problem}")).like_vault())
}

async fn delete_all(call: &Call<'_>, name: &str) -> Outcome {
    let _lock = call.lock(name).await;
    if let Some(secret) = find(call, name).await? {
        call.service.set_state(&call.caller, secret.key, KeyState::Destroyed).await?;
    }
    Ok(Answer::done())
}
