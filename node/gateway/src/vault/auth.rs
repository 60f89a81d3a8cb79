//! Logins and tokens.

use axum::http::StatusCode;
use keymesh_client::system::wall;
use keymesh_wire::body::ClientProtocol;
use keymesh_wire::gateway::LOGIN_DURATION;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::WallTime;
use keymesh_wire::token::TokenError;
use serde_json::{Value, json};

use super::answer::{Answer, Failure, Outcome};
use super::call::Call;
use super::fields::Fields;
use super::request::Verb;
use super::secret::timestamp;
use super::sessions::{Login, SESSION_DURATION, Sessions, log_in, unknown_client};
use super::token::Token;
use crate::service::{Health, KeyService, RegisteredClient};

const OTHER_LOGIN: &str = "keymesh has only the login methods `kubernetes`, `jwt` and `approle`; send `role` and `jwt`, or \
                           use AppRole with the mount path `auth/approle`";
const UNKNOWN_ROLE: &str = "invalid role name; use the full path of a client of this gateway that logs in with tokens, such \
                            as `payments/ci/deploy`";

/// Answers an AppRole login. The role's id is the client's name. `check` can refuse the client's request.
pub(super) fn login(
    service: &dyn KeyService,
    fields: &Fields,
    check: impl FnOnce(&RegisteredClient) -> Result<(), Failure>,
) -> Outcome {
    let (role, secret, now) =
        (required(fields, "role_id")?, SecretBytes::from_string(required(fields, "secret_id")?), wall());
    let login = log_in(service, &role, &secret, now)?;
    let login = login.ok_or_else(|| Failure::invalid("invalid role or secret ID"))?;
    check(&login.client)?;
    Ok(Answer::auth(describe(&login, &Token::of(&login.session), now)))
}

/// Answers a login with an issuer's token, as in Vault's methods `kubernetes` and `jwt`. The role is the client's full path,
/// because another team could register a client with the same name and rule. A keyring's path stands for all its clients.
pub(super) async fn login_with_token(
    service: &dyn KeyService,
    fields: &Fields,
    check: impl FnOnce(&RegisteredClient) -> Result<(), Failure>,
) -> Outcome {
    if fields.text("jwt")?.is_none() {
        return Err(Failure::invalid(OTHER_LOGIN));
    }
    // Its sessions would work at no gateway, so let the client log in at another one.
    if let Health::Rejected { .. } = service.health() {
        return Err(Failure::unavailable("the custodians refuse this gateway; use another one"));
    }
    let (token, role) = (SecretBytes::from_string(required(fields, "jwt")?), required(fields, "role")?);
    let clients = service.clients(ClientProtocol::Vault);
    let all = || clients.iter().filter_map(|client| Some((client, client.login.as_ref()?)));
    let mut named: Vec<_> = all().filter(|(_, login)| login.role == role).collect();
    if named.is_empty() {
        named
            .extend(all().filter(|(_, login)| login.role.rsplit_once('/').is_some_and(|(keyring, _)| keyring == role)));
    }
    let Some(first) = named.first().copied() else {
        return Err(unknown_client(service).unwrap_or_else(|| Failure::invalid(UNKNOWN_ROLE)));
    };
    if named.iter().any(|(client, _)| client.keyring != first.0.keyring) {
        return Err(Failure::invalid(
            "several keyrings have this path; have an admin rename one with `keymesh rename`",
        ));
    }
    let (logins, token) = (service.logins(), token.expose_secret());
    let (client, login) = logins.choose(&named, token).await.unwrap_or(first);
    let session = logins.log_in(client, login, token).await.map_err(|error| {
        let is_outage = matches!(error, TokenError::NoKeys { .. });
        let status = if is_outage { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::FORBIDDEN };
        Failure::new(status, format!("{}: {error}; {}", error.reason().code(), error.reason().remedy()))
    })?;
    check(client)?;
    let login = Login { client: client.clone(), session, is_permanent: false };
    Ok(Answer::auth(describe(&login, &Token::of(&login.session), wall())))
}

fn required(fields: &Fields, name: &'static str) -> Result<String, Failure> {
    let text = fields.text(name)?.unwrap_or_default().trim().to_owned();
    if text.is_empty() { Err(Failure::invalid(format!("missing {name}"))) } else { Ok(text) }
}

/// Refuses logins with other methods and at other paths. After "permission denied", users would replace credentials that
/// are valid.
pub(super) fn refuse_other_logins(verb: Verb, path: &[&str]) -> Result<(), Failure> {
    match (verb, path) {
        (Verb::Write, ["auth", _, .., "login", _]) => Err(Failure::invalid(OTHER_LOGIN)),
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
            "unsupported path; clients log in at `auth/approle/login` or `auth/jwt/login`, and admins register them",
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

fn metadata(login: &Login) -> Value {
    match login.client.login.as_ref().zip(login.session.content.login.as_ref()) {
        Some((client, token)) => json!({ "role": client.role, "sub": token.subject }),
        None => json!({ "role_name": login.client.name }),
    }
}

fn describe(login: &Login, token: &str, now: WallTime) -> Value {
    json!({
        "client_token": token,
        "accessor": accessor(login),
        "policies": ["default"],
        "token_policies": ["default"],
        "metadata": metadata(login),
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
    let (method, duration) =
        if login.client.login.is_some() { ("jwt", LOGIN_DURATION) } else { ("approle", SESSION_DURATION) };
    let issued = login.session.content.until.0.saturating_sub(duration.0);
    Answer::data(&json!({
        "id": token,
        "accessor": accessor(login),
        "display_name": format!("{method}-{}", login.client.name),
        "path": format!("auth/{method}/login"),
        "meta": metadata(login),
        "policies": ["default"],
        "creation_time": issued / 1000,
        "issue_time": timestamp(WallTime(issued)),
        "creation_ttl": if login.is_permanent { 0 } else { duration.0 / 1000 },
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
