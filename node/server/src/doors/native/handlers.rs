//! The request handlers. Each decodes a request, calls [`crate::ops`] and encodes the response.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use keymesh_advisor::conditions::health_text;
use keymesh_entries::session::no_session;
use keymesh_entries::status::{BackupSettings, NodeStatus};
use keymesh_mesh::release::{ReleaseRequest, RequestHistory};
use keymesh_wire::api::{
    Accuse, Accused, Addresses, AuditCopies, AuditPage, AuditQuery, AuditRef, Blob, CheckEvidence, ConsoleLink,
    DocumentStatements, Enrol, Enrolled, EvidenceAccepted, FirstBlock, HYBRID_KEY_HEADER, Membership, NodeInfo,
    OpenConsole, QuorumRelease, QuorumReleased, Release, Released, Renew, RenewQuery, Renewed, SessionOpen,
    SessionOpened, SessionResume, SessionResumed, Submit, Submitted,
};
use keymesh_wire::backup::confirmation::BackupConfirmed;
use keymesh_wire::disks::DiskAnswer;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::fleet::{AddOwnVersion, OwnVersionAdded, SealingKeys};
use keymesh_wire::gateway::GatewayUse;
use keymesh_wire::header_copy::HeaderCopies;
use keymesh_wire::ids::NodeId;
use keymesh_wire::membership::HistoryQuery;
use keymesh_wire::sealing::hybrid::HybridPublic;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Shared;
use super::answer::{Json, Refused, bytes_of};
use super::body;
use super::session::Connection;
use crate::node::conditions::lacking_ciphertexts;
use crate::node::crash::Plan;

type Answer<T> = Result<Json<T>, Refused>;
type Node = State<Arc<Shared>>;
type Conn = Extension<Arc<Connection>>;

/// Time that a health check waits for the node's first view.
const FIRST_VIEW_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum length of a trace, in characters.
const MAX_TRACE_CHARACTERS: usize = 64;

/// The description of this API.
const OPENAPI: &str = include_str!("../../../../../docs/openapi.json");

/// Reports whether to send agents to this node. What needs attention follows `ok`.
pub(super) async fn healthz(State(shared): Node) -> Response {
    let node = &shared.node;
    // Right after a start the node does not know yet whether it is admitted.
    let _ = tokio::time::timeout(FIRST_VIEW_TIMEOUT, node.wait_for_view()).await;
    match node.not_serving_reason() {
        None => plain(health_text(&node.health.conditions(), node.view().mesh_level)),
        Some(trouble) => Refused(WireError::new(Code::Unavailable, trouble)).into_response(),
    }
}

/// Reports whether the process should keep running. Only a stalled core fails this check, because a restart would not
/// fix any other problem.
pub(super) async fn livez(State(shared): Node) -> Response {
    match shared.node.health.core_silence() {
        None => plain("ok\n".to_owned()),
        Some(silence) => {
            let what = format!("the core has not finished a step for {silence}");
            Refused(WireError::new(Code::Unavailable, what)).into_response()
        }
    }
}

fn plain(text: String) -> Response {
    bytes_of(StatusCode::OK, "text/plain; charset=utf-8", text.into_bytes())
}

pub(super) async fn metrics(State(shared): Node) -> Response {
    let text = shared.node.metrics.text(&shared.node.gauges(), &shared.node.health.conditions());
    bytes_of(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text.into_bytes())
}

pub(super) async fn openapi() -> Response {
    bytes_of(StatusCode::OK, "application/json", OPENAPI.as_bytes().to_vec())
}

pub(super) async fn node(State(shared): Node) -> Json<NodeInfo> {
    Json(shared.node.info())
}

pub(super) async fn membership(State(shared): Node, RawQuery(query): RawQuery) -> Answer<Membership> {
    Ok(Json(shared.node.members(query_of::<HistoryQuery>(query.as_deref())?)))
}

pub(super) async fn first_block(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<Submitted> {
    let first: FirstBlock = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.pin_first_block(&connection.allowance, &first).await?))
}

pub(super) async fn addresses(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<Addresses> {
    let theirs: Addresses = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.exchange_addresses(&connection.allowance, &theirs)?))
}

pub(super) async fn session(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<SessionOpened> {
    let open: SessionOpen = body::json(body, shared.body_bytes).await?;
    Ok(Json(connection.open(&shared.node, &shared.passes, &open).await?))
}

pub(super) async fn resume_session(
    State(shared): Node,
    Extension(connection): Conn,
    body: Body,
) -> Answer<SessionResumed> {
    let resume: SessionResume = body::json(body, shared.body_bytes).await?;
    connection.resume(&shared.node, &shared.passes, &resume)?;
    Ok(Json(SessionResumed {}))
}

pub(super) async fn enrol(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<Enrolled> {
    let enrol: Enrol = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.enrol(enrol.request, &connection.allowance).await?))
}

pub(super) async fn add_own_version(
    State(shared): Node,
    Extension(connection): Conn,
    body: Body,
) -> Answer<OwnVersionAdded> {
    let asked: AddOwnVersion = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.add_own_version(asked, &connection.allowance).await?))
}

pub(super) async fn check_evidence(
    State(shared): Node,
    Extension(connection): Conn,
    body: Body,
) -> Answer<EvidenceAccepted> {
    let asked: CheckEvidence = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.check_evidence(&asked, &connection.allowance)?))
}

pub(super) async fn release(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<Released> {
    let asked: Release = body::json(body, shared.body_bytes).await?;
    let caller = connection.signed_caller(&shared.node).ok_or_else(no_session)?;
    if caller.tenant != asked.tenant {
        return Err(WireError::new(Code::SessionInvalid, "the session is for another tenant").into());
    }
    if asked.trace.as_ref().is_some_and(|trace| trace.chars().count() > MAX_TRACE_CHARACTERS) {
        return Err(
            WireError::new(Code::Malformed, format!("a trace has at most {MAX_TRACE_CHARACTERS} characters")).into()
        );
    }
    let receipt = shared.node.sent_receipt(&asked.receipt, (asked.tenant, caller.principal, asked.key));
    let receipt = receipt.map_err(|what| WireError::new(Code::Malformed, what))?;
    let new = asked.receipt.new_use();
    let process = asked.receipt.process.unwrap_or_default();
    let link = receipt.as_ref().filter(|shown| shown.receipt.is_from(&process)).map(|shown| shown.receipt.hash());
    let request = ReleaseRequest {
        agent: caller.principal,
        tenant: asked.tenant,
        key: asked.key,
        version: asked.version,
        request: asked.request,
        trace: asked.trace,
        remembered: RequestHistory { quote: caller.quote, link, ..RequestHistory::default() },
        client: None,
    };
    let released = shared.node.release_for(&request, receipt.as_ref(), new, &connection.allowance).await?;
    Ok(Json(Released {
        key: asked.key,
        version: released.version,
        sealed: connection.seal(&asked.request, &released.key)?,
        audit: AuditRef { node: shared.node.me, sequence: released.recorded.sequence() },
    }))
}

pub(super) async fn sealing_keys(State(shared): Node, Extension(connection): Conn) -> Answer<SealingKeys> {
    let caller = connection.signed_caller(&shared.node).ok_or_else(no_session)?;
    Ok(Json(shared.node.sealing_keys(&caller, &connection.allowance)?))
}

pub(super) async fn renew(
    State(shared): Node,
    Extension(connection): Conn,
    RawQuery(query): RawQuery,
    body: Body,
) -> Answer<Renewed> {
    let versions = query_of::<RenewQuery>(query.as_deref())?.versions()?;
    let asked: Renew = body::json(body, shared.body_bytes).await?;
    let caller = connection.signed_caller(&shared.node).ok_or_else(no_session)?;
    if caller.tenant != asked.tenant {
        return Err(WireError::new(Code::SessionInvalid, "the session is for another tenant").into());
    }
    Ok(Json(shared.node.renew(&caller, &asked.keys, &versions, &connection.allowance).await?.into()))
}

pub(super) async fn report_disks(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<DiskAnswer> {
    let sent = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.report_disks(sent, &connection.allowance).await?))
}

pub(super) async fn store_header_copy(
    State(shared): Node,
    Extension(connection): Conn,
    body: Body,
) -> Answer<Submitted> {
    let asked = body::json(body, shared.body_bytes).await?;
    let caller = connection.signed_caller(&shared.node).ok_or_else(no_session)?;
    Ok(Json(shared.node.store_header_copy(&caller, asked, &connection.allowance).await?))
}

pub(super) async fn find_header_copies(
    State(shared): Node,
    Extension(connection): Conn,
    body: Body,
) -> Answer<HeaderCopies> {
    let asked = body::json(body, shared.body_bytes).await?;
    let caller = connection.signed_caller(&shared.node).ok_or_else(no_session)?;
    Ok(Json(shared.node.find_header_copies(&caller, asked, &connection.allowance).await?))
}

pub(super) async fn confirm_backup(
    State(shared): Node,
    Extension(connection): Conn,
    body: Body,
) -> Answer<BackupConfirmed> {
    let asked = body::json(body, shared.body_bytes).await?;
    let caller = connection.signed_caller(&shared.node).ok_or_else(no_session)?;
    Ok(Json(shared.node.confirm_backup(&caller.tenant, asked).await?))
}

pub(super) async fn quorum_release(
    State(shared): Node,
    Extension(connection): Conn,
    headers: HeaderMap,
    body: Body,
) -> Answer<QuorumReleased> {
    let asked: QuorumRelease = body::json(body, shared.body_bytes).await?;
    let (caller, key) = (connection.signed_caller(&shared.node), hybrid_key(&headers)?);
    let answer = shared.node.quorum_release(asked, key, caller.as_ref(), &connection.allowance);
    Ok(Json(answer.await?))
}

pub(super) async fn gateway(
    State(shared): Node,
    Extension(connection): Conn,
    headers: HeaderMap,
    body: Body,
) -> Answer<QuorumReleased> {
    let asked: GatewayUse = body::json(body, shared.body_bytes).await?;
    let (caller, key) = (connection.signed_caller(&shared.node), hybrid_key(&headers)?);
    let answer = shared.node.use_for_client(asked, key, caller.as_ref(), &connection.allowance);
    Ok(Json(answer.await?))
}

/// Returns the hybrid one-time key that came with a request to custodians.
fn hybrid_key(headers: &HeaderMap) -> Result<Option<HybridPublic>, WireError> {
    let key = headers.get(HYBRID_KEY_HEADER).map(|key| key.to_str().unwrap_or_default().parse()).transpose();
    key.map_err(|error| {
        WireError::new(Code::Malformed, format!("the header {HYBRID_KEY_HEADER} is {error}; send it as base64url"))
    })
}

pub(super) async fn accusations(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<Accused> {
    let accuse: Accuse = body::json(body, shared.body_bytes).await?;
    let caller = connection.signed_caller(&shared.node).ok_or_else(no_session)?;
    Ok(Json(shared.node.accuse(&caller, &accuse, &connection.allowance).await?))
}

pub(super) async fn statements(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<Submitted> {
    let submit: Submit = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.submit(&connection.allowance, submit.statements, submit.blobs).await?))
}

pub(super) async fn document(
    State(shared): Node,
    Extension(connection): Conn,
    Path(document): Path<String>,
) -> Answer<DocumentStatements> {
    let document = id(&document)?;
    Ok(Json(shared.node.document(connection.caller(&shared.node).as_ref(), document).await?))
}

pub(super) async fn blob(
    State(shared): Node,
    Extension(connection): Conn,
    Path((document, blob)): Path<(String, String)>,
) -> Answer<Blob> {
    let (document, blob) = (id(&document)?, id(&blob)?);
    Ok(Json(shared.node.blob(connection.caller(&shared.node).as_ref(), document, blob).await?))
}

pub(super) async fn status(State(shared): Node) -> Answer<NodeStatus> {
    let (status, continuous_backups) = (shared.node.status().await?, shared.node.backup_progress());
    let missing_ciphertexts = lacking_ciphertexts(&shared.node.view()).map(|tenant| tenant.tenant).collect();
    let status = NodeStatus { status, continuous_backups, missing_ciphertexts };
    Ok(Json(status))
}

pub(super) async fn backup_settings(State(shared): Node, Extension(connection): Conn) -> Answer<BackupSettings> {
    Ok(Json(shared.node.backup_settings(&connection.caller(&shared.node).ok_or_else(no_session)?)?))
}

pub(super) async fn audit(
    State(shared): Node,
    Extension(connection): Conn,
    RawQuery(query): RawQuery,
) -> Answer<AuditPage> {
    let query: AuditQuery = query_of(query.as_deref())?;
    Ok(Json(shared.node.audit_page(connection.caller(&shared.node).as_ref(), query).await?))
}

pub(super) async fn audit_copies(
    State(shared): Node,
    Extension(connection): Conn,
    RawQuery(query): RawQuery,
) -> Answer<AuditCopies> {
    let query: AuditQuery = query_of(query.as_deref())?;
    Ok(Json(shared.node.audit_copies(connection.caller(&shared.node).as_ref(), query).await?))
}

pub(super) async fn console(State(shared): Node, Extension(connection): Conn, body: Body) -> Answer<ConsoleLink> {
    let OpenConsole {} = body::json(body, shared.body_bytes).await?;
    Ok(Json(shared.node.open_console(connection.caller(&shared.node).as_ref())?))
}

fn query_of<Q: DeserializeOwned>(query: Option<&str>) -> Result<Q, WireError> {
    axum::extract::Query::try_from_uri(&uri(query))
        .map(|axum::extract::Query(query)| query)
        .map_err(|error| WireError::new(Code::Malformed, format!("the query: {error}")))
}

/// Returns the query as a URI, which the extractor needs.
fn uri(query: Option<&str>) -> axum::http::Uri {
    let whole = format!("/?{}", query.unwrap_or_default());
    whole.parse().unwrap_or_default()
}

/// The nodes to cut off.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cut {
    nodes: Vec<NodeId>,
}

/// An empty response.
#[derive(Debug, Serialize)]
pub(super) struct Nothing {}

pub(super) async fn cut(State(shared): Node, body: Body) -> Answer<Nothing> {
    let cut: Cut = body::json(body, shared.body_bytes).await?;
    shared.node.warn(format!("testing: cut off from {} nodes on request", cut.nodes.len()));
    shared.node.transport.cut(cut.nodes);
    Ok(Json(Nothing {}))
}

pub(super) async fn crash(State(shared): Node, body: Body) -> Answer<Nothing> {
    let plan: Plan = body::json(body, shared.body_bytes).await?;
    shared.node.warn(format!("testing: this process ends at a write on request: {plan:?}"));
    shared.node.crash.plan(plan);
    Ok(Json(Nothing {}))
}

/// The false data that this node sends as a custodian.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lie {
    /// False partials.
    lies: bool,
    /// A public key of its own for every generation.
    #[serde(default)]
    publics: bool,
}

pub(super) async fn lie(State(shared): Node, body: Body) -> Answer<Nothing> {
    let lie: Lie = body::json(body, shared.body_bytes).await?;
    if lie.lies {
        shared.node.warn("testing: this custodian sends false partials on request".to_owned());
    }
    if lie.publics {
        shared.node.warn("testing: this custodian sends false public keys on request".to_owned());
    }
    shared.node.sends_false_partials.store(lie.lies, Ordering::Relaxed);
    shared.node.show_false_publics(lie.publics);
    Ok(Json(Nothing {}))
}

fn id<T: FromStr>(text: &str) -> Result<T, WireError>
where
    T::Err: std::fmt::Display,
{
    text.parse().map_err(|error| WireError::new(Code::Malformed, format!("the path: {error}")))
}
