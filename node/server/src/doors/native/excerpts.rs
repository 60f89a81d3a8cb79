//! Requests for excerpts of a tenant.

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::routing::{get, post};
use keymesh_entries::excerpts::inbox::InboxExcerpt;
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames};
use keymesh_entries::excerpts::policies::PolicyExcerpt;
use keymesh_entries::excerpts::summary::{Presence, Summary};

use super::answer::Json;
use super::body;
use super::entries::{Answer, Conn, Name, Node, id, parsed};
use super::routes::Route;

/// The routes of this file.
pub(super) fn routes() -> Vec<Route> {
    vec![
        ("post", "/v1/documents/{document}/summary", post(summary)),
        ("post", "/v1/documents/{document}/presence", post(presence)),
        ("get", "/v1/documents/{document}/inbox", get(inbox)),
        ("get", "/v1/documents/{document}/policies", get(policies)),
        ("get", "/v1/documents/{document}/machines", get(machine_names)),
        ("get", "/v1/documents/{document}/machine", get(machine)),
    ]
}

async fn summary(State(shared): Node, Extension(connection): Conn, Path(name): Name, body: Body) -> Answer<Summary> {
    let query = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.summary(connection.caller(&shared.node).as_ref(), id(&name)?, query).await?))
}

async fn presence(State(shared): Node, Extension(connection): Conn, Path(name): Name, body: Body) -> Answer<Presence> {
    let query = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.presence(connection.caller(&shared.node).as_ref(), id(&name)?, query).await?))
}

async fn inbox(State(shared): Node, Extension(connection): Conn, Path(name): Name) -> Answer<InboxExcerpt> {
    Ok(Json(shared.node.inbox(connection.caller(&shared.node).as_ref(), id(&name)?).await?))
}

async fn policies(State(shared): Node, Extension(connection): Conn, Path(name): Name) -> Answer<PolicyExcerpt> {
    Ok(Json(shared.node.policies(connection.caller(&shared.node).as_ref(), id(&name)?).await?))
}

async fn machine_names(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<MachineNames> {
    Ok(Json(shared.node.machine_names(connection.caller(&shared.node).as_ref(), id(&name)?, parsed(query)?).await?))
}

async fn machine(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<MachineExcerpt> {
    Ok(Json(shared.node.machine(connection.caller(&shared.node).as_ref(), id(&name)?, parsed(query)?).await?))
}
