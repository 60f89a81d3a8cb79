//! Requests for parts of a tenant's document.

use std::str::FromStr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Path, Query, RawQuery, State};
use axum::http::Uri;
use axum::routing::get;
use keymesh_wire::entries::{
    CiphertextPage, CiphertextQuery, Clients, CustodyProof, InstanceEntry, InstanceQuery, KeyEntry, KeyQuery, Page,
    Parents, PendingApprovals, RevocationEntry, RevocationQuery, StatementPage, StatementProgress, StatementQuery,
    TenantOverview, Usage,
};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{IdError, KeyId, StatementId};
use serde::de::DeserializeOwned;

use super::Shared;
use super::answer::{Json, Refused};
use super::routes::Route;
use super::session::Connection;
use keymesh_entries::key_lengths::KeyLength;
use keymesh_wire::disks::DiskRequests;

pub(super) type Answer<T> = Result<Json<T>, Refused>;
pub(super) type Node = State<Arc<Shared>>;
pub(super) type Conn = Extension<Arc<Connection>>;
pub(super) type Name = Path<String>;

/// The routes of this file.
pub(super) fn routes() -> Vec<Route> {
    vec![
        ("get", "/v1/documents/{document}/frame", get(overview)),
        ("get", "/v1/documents/{document}/custody", get(custody)),
        ("get", "/v1/documents/{document}/keys", get(keys)),
        ("get", "/v1/documents/{document}/keys/{key}/length", get(key_length)),
        ("get", "/v1/documents/{document}/clients", get(clients)),
        ("get", "/v1/documents/{document}/usage", get(usage)),
        ("get", "/v1/documents/{document}/instances", get(instances)),
        ("get", "/v1/documents/{document}/revocations", get(revocations)),
        ("get", "/v1/documents/{document}/approvals", get(approvals)),
        ("get", "/v1/documents/{document}/disks", get(disks)),
        ("get", "/v1/documents/{document}/parents", get(parents)),
        ("get", "/v1/documents/{document}/statements", get(statements)),
        ("get", "/v1/documents/{document}/statements/{statement}", get(progress)),
        ("get", "/v1/documents/{document}/blobs", get(ciphertexts)),
    ]
}

async fn overview(State(shared): Node, Extension(connection): Conn, Path(name): Name) -> Answer<TenantOverview> {
    Ok(Json(shared.node.overview(connection.caller(&shared.node).as_ref(), id(&name)?)?))
}

async fn custody(State(shared): Node, Extension(connection): Conn, Path(name): Name) -> Answer<CustodyProof> {
    Ok(Json(shared.node.custody(connection.caller(&shared.node).as_ref(), id(&name)?).await?))
}

async fn keys(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<Page<KeyEntry, KeyId>> {
    let query: KeyQuery = parsed(query)?;
    Ok(Json(shared.node.keys(connection.caller(&shared.node).as_ref(), id(&name)?, query).await?))
}

async fn clients(State(shared): Node, Extension(connection): Conn, Path(name): Name) -> Answer<Clients> {
    Ok(Json(shared.node.clients(connection.caller(&shared.node).as_ref(), id(&name)?).await?))
}

async fn usage(State(shared): Node, Extension(connection): Conn, Path(name): Name) -> Answer<Usage> {
    Ok(Json(shared.node.usage(connection.caller(&shared.node).as_ref(), id(&name)?).await?))
}

async fn instances(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<Page<InstanceEntry, String>> {
    let query: InstanceQuery = parsed(query)?;
    Ok(Json(shared.node.instances(connection.caller(&shared.node).as_ref(), id(&name)?, query).await?))
}

async fn revocations(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<Page<RevocationEntry, StatementId>> {
    let query: RevocationQuery = parsed(query)?;
    Ok(Json(shared.node.revocations(connection.caller(&shared.node).as_ref(), id(&name)?, query).await?))
}

async fn disks(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<DiskRequests> {
    Ok(Json(shared.node.disk_requests(connection.caller(&shared.node).as_ref(), id(&name)?, parsed(query)?).await?))
}

async fn approvals(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<PendingApprovals> {
    let (caller, document) = (connection.caller(&shared.node), id(&name)?);
    Ok(Json(match query.as_deref() {
        Some(keymesh_entries::approvals::WITHOUT_DECISIONS) => {
            shared.node.awaited_requests(caller.as_ref(), document)?
        }
        _ => shared.node.awaited_releases(caller.as_ref(), document).await?,
    }))
}

async fn parents(State(shared): Node, Extension(connection): Conn, Path(name): Name) -> Answer<Parents> {
    Ok(Json(shared.node.parents(connection.caller(&shared.node).as_ref(), id(&name)?).await?))
}

async fn statements(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<StatementPage> {
    let query: StatementQuery = parsed(query)?;
    let after = query.after.unwrap_or_default();
    Ok(Json(shared.node.statements(connection.caller(&shared.node).as_ref(), id(&name)?, after).await?))
}

async fn progress(State(shared): Node, Path((name, statement)): Path<(String, String)>) -> Answer<StatementProgress> {
    Ok(Json(shared.node.progress(id(&name)?, id(&statement)?).await?))
}

async fn key_length(
    State(shared): Node,
    Extension(connection): Conn,
    Path((name, key)): Path<(String, String)>,
) -> Answer<KeyLength> {
    Ok(Json(shared.node.key_length(connection.caller(&shared.node).as_ref(), id(&name)?, id(&key)?).await?))
}

async fn ciphertexts(
    State(shared): Node,
    Extension(connection): Conn,
    Path(name): Name,
    RawQuery(query): RawQuery,
) -> Answer<CiphertextPage> {
    let query: CiphertextQuery = parsed(query)?;
    Ok(Json(shared.node.ciphertexts(connection.caller(&shared.node).as_ref(), id(&name)?, query.after).await?))
}

pub(super) fn id<T: FromStr<Err = IdError>>(text: &str) -> Result<T, WireError> {
    text.parse().map_err(|error| WireError::new(Code::Malformed, format!("the path: {error}")))
}

/// Decodes a query. The extractor needs a whole URI.
pub(super) fn parsed<Q: DeserializeOwned>(query: Option<String>) -> Result<Q, WireError> {
    let wrong = |what: String| WireError::new(Code::Malformed, format!("the query: {what}"));
    let uri: Uri = format!("/?{}", query.unwrap_or_default()).parse().map_err(|error| wrong(format!("{error}")))?;
    Query::try_from_uri(&uri).map(|Query(query)| query).map_err(|error| wrong(error.to_string()))
}
