//! The state of this gateway, and its mounts.
//!
//! Every name is a mount. Unless it is declared, `kv` and names that start with `kv1-` have the key-value engine's version 1. All
//! others have version 2 and the transit engine.

use axum::http::{HeaderMap, StatusCode, header};
use keymesh_client::system::wall;
use keymesh_wire::body::ClientOperation;
use serde_json::{Value, json};

use super::answer::{Answer, Failure, Outcome};
use super::call::Call;
use super::declarations;
use super::mounts::{self, Engine};
use super::request::{Query, Verb};
use crate::service::{Health, KeyService};

/// The version of Vault's API that clients should expect, and the version of this program.
const VERSION: &str = concat!("1.15.0+keymesh.", env!("CARGO_PKG_VERSION"));
/// The mounts that clients see in lists, in addition to the declared ones.
const USUAL: [&str; 3] = ["kv", "secret", "transit"];
/// Vault's own default, in seconds.
const LEASE_SECONDS: u64 = 768 * 3600;

/// Answers requests that need no token; `None` for all others.
pub(super) fn answer_anyone(service: &dyn KeyService, verb: Verb, query: &Query, path: &[&str]) -> Option<Outcome> {
    let (Verb::Read, ["sys", area]) = (verb, path) else { return None };
    let is_sealed = service.health() != Health::Serving;
    let state = match *area {
        "health" => return Some(health(is_sealed, query)),
        "seal-status" => json!({ "type": "keymesh", "initialized": true, "sealed": is_sealed, "version": VERSION }),
        "init" => json!({ "initialized": true }),
        "leader" => json!({ "ha_enabled": false, "is_self": false, "leader_address": "" }),
        _ => return None,
    };
    Some(Ok(Answer::plain(StatusCode::OK, state)))
}

/// Describes the gateway as a Vault server that is sealed while reads fail. The client can choose the status.
fn health(is_sealed: bool, query: &Query) -> Outcome {
    let status = |name: &str, wanted: Option<u16>, usual: StatusCode| {
        let status = StatusCode::from_u16(wanted.unwrap_or(usual.as_u16())).ok();
        let status = status.filter(|status| !status.is_informational());
        status.ok_or_else(|| Failure::invalid(format!("`{name}` must be between 200 and 999")))
    };
    let active = status("activecode", query.activecode, StatusCode::OK)?;
    let sealed = status("sealedcode", query.sealedcode, StatusCode::SERVICE_UNAVAILABLE)?;
    let state = json!({
        "initialized": true,
        "sealed": is_sealed,
        "standby": false,
        "performance_standby": false,
        "replication_performance_mode": "disabled",
        "replication_dr_mode": "disabled",
        "server_time_utc": wall().0 / 1000,
        "version": VERSION,
    });
    Ok(Answer::plain(if is_sealed { sealed } else { active }, state))
}

/// Answers a request below `sys`.
pub(super) async fn answer(call: &Call<'_>, headers: &HeaderMap, path: &[&str]) -> Outcome {
    match (call.verb, path) {
        (Verb::Read, ["mounts"]) => Answer::system(listed_mounts(call).await?),
        (Verb::Read, ["mounts", mount @ .., "tune"]) if !mount.is_empty() => {
            let mut description = lease_settings(LEASE_SECONDS);
            description["description"] = "".into();
            description["options"] = kv_options(engine_of(call, mount[0]).await?);
            Answer::system(description)
        }
        (Verb::Read, ["mounts", mount @ ..]) => {
            Answer::system(describe(&mount.join("/"), engine_of(call, mount[0]).await?))
        }
        (Verb::Write, ["mounts", mount]) => declarations::declare(call, mount).await,
        (Verb::Read, ["internal", "ui", "mounts"]) => {
            Answer::data(&json!({ "secret": listed_mounts(call).await?, "auth": {} }))
        }
        (Verb::Read, ["internal", "ui", "mounts", path @ ..]) => {
            let engine = engine_of(call, path[0]).await?;
            let mount =
                if is_from_command(headers) { mounts::announced_to_commands(path, engine) } else { path[0].to_owned() };
            let mut description = describe(path[0], engine);
            description["path"] = format!("{mount}/").into();
            Answer::data(&description)
        }
        (Verb::Write, ["capabilities-self"]) => capabilities(call),
        (_, ["mounts", ..]) => Err(Failure::unsupported(
            "unsupported operation; only mounts with one part can be declared, and none can be changed or removed",
        )),
        _ => Err(Failure::unknown_path("unsupported path")),
    }
}

/// Returns true if a request can be from the command `vault` or `bao`. They use Go's client without a name of their own.
fn is_from_command(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).map(|agent| agent.as_bytes()).unwrap_or_default();
    headers.contains_key("x-vault-request") && agent.starts_with(b"Go-http-client/")
}

async fn listed_mounts(call: &Call<'_>) -> Result<Value, Failure> {
    let mut mounts = declarations::all(call).await?;
    for mount in USUAL {
        mounts.entry(mount.to_owned()).or_insert_with(|| undeclared(mount));
    }
    Ok(mounts.iter().map(|(mount, engine)| (format!("{mount}/"), describe(mount, *engine))).collect())
}

async fn engine_of(call: &Call<'_>, mount: &str) -> Result<Engine, Failure> {
    Ok(declarations::find(call, mount).await?.unwrap_or_else(|| undeclared(mount)))
}

/// Returns the engine that clients see for an undeclared mount.
fn undeclared(mount: &str) -> Engine {
    if mount == "transit" { Engine::Transit } else { Engine::usual(mount) }
}

fn lease_settings(seconds: u64) -> Value {
    json!({ "default_lease_ttl": seconds, "max_lease_ttl": seconds, "force_no_cache": false })
}

/// Returns the version of the key-value engine, as text. Clients choose their paths by it.
fn kv_options(engine: Engine) -> Value {
    json!({ "version": if engine == Engine::Kv1 { "1" } else { "2" } })
}

fn describe(mount: &str, engine: Engine) -> Value {
    let (kind, options) = if engine == Engine::Transit && !mount.contains('/') {
        ("transit", Value::Null)
    } else {
        ("kv", kv_options(engine))
    };
    json!({
        "type": kind,
        "description": "",
        "accessor": format!("keymesh_{mount}"),
        "config": lease_settings(0),
        "options": options,
        "local": false,
        "seal_wrap": false,
        "external_entropy_access": false,
    })
}

/// Returns what the client may do with each path. It may do the same with all.
fn capabilities(call: &Call<'_>) -> Outcome {
    let operations = &call.caller.client.operations;
    let may = |operation| operations.contains(&operation);
    let writes = may(ClientOperation::Write);
    let uses = may(ClientOperation::Encrypt) || may(ClientOperation::Decrypt);
    let reads = may(ClientOperation::Read);
    let capabilities = [
        ("create", writes),
        ("delete", writes || may(ClientOperation::Destroy)),
        ("list", reads),
        ("patch", writes),
        ("read", reads),
        ("update", writes || uses),
    ];
    let mut names: Vec<&str> =
        capabilities.iter().filter(|(_, is_permitted)| *is_permitted).map(|(name, _)| *name).collect();
    if names.is_empty() {
        names.push("deny");
    }
    let paths = call.fields.names("paths")?;
    let mut answer: Value = paths.into_iter().map(|path| (path, json!(names))).collect();
    answer["capabilities"] = json!(names);
    Answer::system(answer)
}
