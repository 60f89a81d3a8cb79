//! Chooses the engine for a request: the one that was declared for its mount, or else the one that the mount's name implies.

use axum::http::StatusCode;

use super::answer::{Failure, Outcome};
use super::call::Call;
use super::mounts::{self, Engine, Mount};
use super::request::Verb;
use super::{declarations, kv1, kv2, transit};

/// Answers a request for a path in a mount.
pub(super) async fn answer(call: &Call<'_>, path: &[&str]) -> Outcome {
    let (usual, mount, below) = mounts::split(path).ok_or_else(Failure::absent)?;
    let first = path[0];
    if usual == Engine::Transit {
        if is_directory_of_secrets(call, first, &mount, below).await? {
            return answer_as(call, Engine::Kv1, path).await;
        }
        // Clients of version 1 would take success in these areas for a stored secret. The others need no declaration, so
        // that encryption continues during an outage.
        let is_ambiguous = call.verb == Verb::Write && matches!(below, ["keys" | "random" | "hash", ..]);
        let needs_no_key = !matches!(below, ["keys", ..]) && call.fields.all().keys().all(|name| is_tool_field(name));
        if is_ambiguous && !needs_no_key && declarations::find(call, first).await? == Some(Engine::Kv1) {
            return Err(refused(format!("`{}` is a word of the transit engine; choose another path", below[0])));
        }
        return transit::answer(call, mount.as_str(), below).await;
    }
    // A secret shows by its type that the engine is right, so most reads save the search for a declaration.
    if call.verb == Verb::Read && (usual == Engine::Kv1 || matches!(below, ["data", ..])) {
        let failure = match answer_as(call, usual, path).await {
            Err(failure) if !failure.is_unavailable() => failure,
            outcome => return outcome,
        };
        return match declarations::find(call, first).await? {
            Some(engine) if engine != usual && engine != Engine::Transit => answer_as(call, engine, path).await,
            _ => Err(failure),
        };
    }
    match declarations::find(call, first).await? {
        Some(Engine::Transit) if call.verb == Verb::Write => {
            Err(refused(format!("`{first}/` is declared with the transit engine; store secrets in another mount")))
        }
        None if usual == Engine::Kv1
            && looks_like_version_2(call, below)
            && call.find(&mount.secret(call, below).await?).await?.is_none() =>
        {
            Err(refused(format!(
                "this path can mean version 1 or 2 of the key-value engine; declare the mount with \
                 `vault secrets enable -path={first} -version=1 kv`, or with `-version=2`"
            )))
        }
        None | Some(Engine::Transit) => answer_as(call, usual, path).await,
        Some(engine) => answer_as(call, engine, path).await,
    }
}

/// Returns true for a path such as `ssh/keys/web` in a mount that is declared with version 1, unless a transit key has this name.
async fn is_directory_of_secrets(call: &Call<'_>, first: &str, mount: &Mount, below: &[&str]) -> Result<bool, Failure> {
    let ["keys", rest @ ..] = below else { return Ok(false) };
    if declarations::find(call, first).await? != Some(Engine::Kv1) {
        return Ok(false);
    }
    match rest.first().map(|name| format!("transit/{}/{name}", mount.as_str())) {
        Some(key) if call.caller.client.may_use(&key) => Ok(call.find(&key).await?.is_none()),
        _ => Ok(true),
    }
}

/// Answers with this version of the key-value engine.
async fn answer_as(call: &Call<'_>, engine: Engine, path: &[&str]) -> Outcome {
    match mounts::split_as(path, engine).ok_or_else(Failure::absent)? {
        (Engine::Kv1, mount, path) => kv1::answer(call, &mount, path).await,
        (Engine::Kv2 | Engine::Transit, mount, path) => kv2::answer(call, &mount, path).await,
    }
}

/// Returns true if a change in a mount of version 1 can be from a client that expects version 2.
fn looks_like_version_2(call: &Call<'_>, path: &[&str]) -> bool {
    let Some((_, directories)) = path.split_last() else { return false };
    let has_data = directories.contains(&"data") && matches!(call.fields.object("data"), Ok(Some(_)));
    matches!(call.verb, Verb::Write | Verb::Delete)
        && (has_data || directories.first().is_some_and(|area| kv2::has(area)))
}

/// Returns true for the fields of `random` and `hash`, which work without custodians.
fn is_tool_field(name: &str) -> bool {
    matches!(name, "algorithm" | "bytes" | "format" | "input" | "source")
}

fn refused(error: String) -> Failure {
    Failure::new(StatusCode::FORBIDDEN, error)
}
