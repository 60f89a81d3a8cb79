//! Logins and tokens.

use keymesh_client::system::wall;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::WallTime;
use serde_json::{Value, json};

use super::answer::{Answer, Failure, Outcome};
use super::call::Call;
use super::fields::Fields;
use super::request::Verb;
use super::secret::timestamp;
use super::sessions::{Login, SESSION_DURATION, Sessions, log_in};
use super::token::Token;
use crate::service::{KeyService, RegisteredClient};

/// Answers an AppRole login. The role's id is the client's name. `check` can refuse the client's request.
pub(super) fn login(
    service: &dyn KeyService,
    fields: &Fields,
    check: impl FnOnce(&RegisteredClient) -> Result<(), Failure>,
) -> Outcome {
    let field = |name| -> Result<String, Failure> {
        let text = fields.text(name)?.unwrap_or_default().trim().to_owned();
        if text.is_empty() { Err(Failure::invalid(format!("missing {name}"))) } else { Ok(text) }
    };
    let (role, secret, now) = (field("role_id")?, SecretBytes::from_string(field("secret_id")?), wall());
    let login = log_in(service, &role, &secret, now)?;
    let login = login.ok_or_else(|| Failure::invalid("invalid role or secret ID"))?;
    check(&login.client)?;
    Ok(Answer::auth(describe(&login, &Token::of(&login.session), now)))
}

/// Refuses logins with other methods and at other paths. After "permission denied", users would replace credentials that
/// are valid.
pub(super) fn refuse_other_logins(verb: Verb, path: &[&str]) -> Result<(), Failure> {
    match (verb, path) {
        (Verb::Write, ["auth", _, .., "login"] | ["auth", _, .., "login", _]) => Err(Failure::invalid(
            "keymesh has only AppRole logins; set the client's method to `approle` and its mount path to `auth/approle`",
        )),
        _ => Ok(()),
    }
}

/// Answers a request of a client about its own token.
pub(super) fn answer(call: &Call<'_>, sessions: &Sessions, token: &str, path: &[&str]) -> Outcome {
    let now = wall();
    match (call.verb, path) {
        (Verb::Read, ["token", "lookup-self"]) => look_up(&call.login, token, now),
        // A session cannot be extended without the client's secret, so clients see the time that is left.
        (Verb::Write, ["token", "renew-self"]) => Ok(Answer::auth(describe(&call.login, token, now))),
        (Verb::Write, ["token", "revoke-self"]) => sessions.revoke(&call.login, now).map(|()| Answer::done()),
        (Verb::Write, ["token", "create" | "create-orphan", ..]) => Err(Failure::invalid(
            "keymesh creates no child tokens; use this token itself. For Terraform, set `skip_child_token = true` in the \
             provider",
        )),
        (_, ["token", "lookup-self" | "renew-self" | "revoke-self"] | ["approle", "login"]) => {
            Err(Failure::unsupported("unsupported operation"))
        }
        _ => Err(Failure::unknown_path(
            "unsupported path; clients log in at `auth/approle/login`, and admins register them",
        )),
    }
}

/// Returns the seconds until a token ends; 0 if it does not.
fn seconds_left(login: &Login, now: WallTime) -> u64 {
    login.until().map_or(0, |until| until.0.saturating_sub(now.0).div_ceil(1000))
}

fn accessor(login: &Login) -> String {
    login.session.content.session.short()
}

fn describe(login: &Login, token: &str, now: WallTime) -> Value {
    json!({
        "client_token": token,
        "accessor": accessor(login),
        "policies": ["default"],
        "token_policies": ["default"],
        "metadata": { "role_name": login.client.name },
        "lease_duration": seconds_left(login, now),
        "renewable": !login.is_permanent,
        "entity_id": "",
        "token_type": "service",
        "orphan": true,
        "num_uses": 0,
    })
}

fn look_up(login: &Login, token: &str, now: WallTime) -> Outcome {
    let until = login.until();
    let issued = login.session.content.until.0.saturating_sub(SESSION_DURATION.0);
    Answer::data(&json!({
        "id": token,
        "accessor": accessor(login),
        "display_name": format!("approle-{}", login.client.name),
        "path": "auth/approle/login",
        "meta": { "role_name": login.client.name },
        "policies": ["default"],
        "creation_time": issued / 1000,
        "issue_time": timestamp(WallTime(issued)),
        "creation_ttl": if login.is_permanent { 0 } else { SESSION_DURATION.0 / 1000 },
        "ttl": seconds_left(login, now),
        "expire_time": until.map(timestamp),
        "explicit_max_ttl": 0,
        "renewable": !login.is_permanent,
        "entity_id": "",
        "type": "service",
        "orphan": true,
        "num_uses": 0,
    }))
}
