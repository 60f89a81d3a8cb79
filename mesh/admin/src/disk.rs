//! Machines that wait for a decision about a disk: successors, borrowers, reinstalled members and owners that have returned.
//!
//! Nodes only list the requests. Each claim is signed, and is examined here on the tenant's document, so that one node cannot make
//! a request look safe (I12).

mod decide;
mod key_status;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::WantedErasure;
use keymesh_advisor::disk_requests::{self, Requests};
pub(crate) use keymesh_advisor::disk_requests::{DiskRequest, Note};
use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, Owner};
use keymesh_wire::disks::{DiskReport, DiskRequests};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{DocumentId, KeyId, NodeId, StatementId};

pub use self::decide::{DEFAULT_LOAN, grant, lend};
pub(crate) use self::key_status::about_key;
#[doc(hidden)]
pub use self::key_status::show_key;
use crate::error::AdminError;
use crate::session::clock;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::{Door, Env};
use crate::session::partial_tenant::PartialTenant;

/// Returns the requests. Only users who may read the whole tenant see any.
pub(crate) fn waiting(env: &Env, part: &PartialTenant) -> Result<Requests, AdminError> {
    let answers = ask(env, part.tenant(), part.doors(), "")?;
    if answers.values().all(DiskRequests::is_empty) {
        return Ok(Requests::default());
    }
    let held = connect::tenant_document(env, None, NodeSelection::All)?.held;
    Ok(disk_requests::all(&held.document, held.tenant(), &answers, clock::best(env)))
}

/// Returns what the endorser of these proposals has to check about the disks that they grant.
pub(crate) fn checks(env: &Env, document: &Document, doors: &[Door], proposals: &[StatementId]) -> Vec<String> {
    let statements = proposals.iter().flat_map(|id| document.steps_of(id).into_iter().chain(document.graph().get(id)));
    let mut bodies = statements.filter_map(|statement| statement.body());
    let grants = bodies.any(|body| matches!(body, Body::SetOwner(_) | Body::LendKey(_) | Body::ReplaceAgents(_)));
    let Some(tenant) = document.tenant().filter(|_| grants) else { return Vec::new() };
    disk_requests::all(document, tenant, &ask(env, tenant, doors, "").unwrap_or_default(), clock::best(env))
        .checks_of(proposals)
}

/// The nodes' unverified news of disks. Use it only to tell the user to look.
pub(crate) struct Reported {
    /// The number of machines that wait for a decision at the busiest node.
    pub requests: usize,
    /// The erasures of keys that machines ask for.
    pub erasures: Vec<WantedErasure>,
    /// The machines that refuse to format a disk.
    pub unformatted: BTreeSet<String>,
}

pub(crate) fn reported(env: &Env, part: &mut PartialTenant) -> Result<Reported, AdminError> {
    let answers = ask(env, part.tenant(), part.doors(), "").unwrap_or_default();
    let keys: BTreeSet<KeyId> =
        answers.values().flat_map(|one| one.doomed.keys().chain(&one.needed)).copied().collect();
    if !keys.is_empty() {
        part.load_ids(&keys)?;
    }
    let count = |answer: &DiskRequests| {
        let reports: Vec<_> =
            answer.claims.iter().filter_map(|seen| Verified::<DiskReport>::from_bytes(&seen.report).ok()).collect();
        let claimed: BTreeSet<KeyId> = reports.iter().filter_map(|report| Some(report.claim()?.key)).collect();
        let agents = reports.iter().map(|report| report.agent).chain(answer.applicants.iter().map(|seen| seen.agent));
        let unclaimed = answer.needed.iter().filter(|key| !claimed.contains(key));
        let owners = unclaimed.filter_map(|key| part.tenant().loaded_keys().get(key)?.owner.as_ref());
        agents.collect::<BTreeSet<_>>().len() + owners.collect::<BTreeSet<_>>().len()
    };
    Ok(Reported {
        requests: answers.values().map(count).max().unwrap_or(0),
        erasures: WantedErasure::all(part.tenant(), answers.values(), env.now()),
        unformatted: answers.into_values().flat_map(|answer| answer.unformatted).collect(),
    })
}

/// Returns true if a machine refuses to format a disk according to any node.
pub(crate) fn is_unformatted(env: &Env, tenant: &PartialState, doors: &[Door], instance: &str) -> bool {
    ask(env, tenant, doors, "").unwrap_or_default().values().any(|answer| answer.unformatted.contains(instance))
}

/// Returns the keys that a machine has lost by its fleet's rule according to any node, with their present owners.
/// Returns `None` if no node has answered.
pub(crate) fn successors(env: &Env, part: &PartialTenant, instance: &str) -> Option<BTreeSet<(KeyId, Owner)>> {
    let escaped: String = instance.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let query = format!("?predecessor={escaped}");
    let answers = ask(env, part.tenant(), part.doors(), &query).ok()?;
    let is_known = !answers.is_empty() || !part.tenant().has(Rule::DISKS_HAVE_SUCCESSORS);
    is_known.then(|| answers.into_values().flat_map(|answer| answer.successors).collect())
}

/// Returns the answers of the nodes that gave one.
fn ask(
    env: &Env,
    tenant: &PartialState,
    doors: &[Door],
    query: &str,
) -> Result<BTreeMap<NodeId, DiskRequests>, AdminError> {
    if !tenant.has(Rule::DISKS_HAVE_SUCCESSORS) {
        return Ok(BTreeMap::new());
    }
    let (mesh, signer, id) = (env.mesh()?, env.signer()?, tenant.id());
    let path = format!("/v1/documents/{}/disks{query}", DocumentId::from(id));
    let answers = connect::query_all(env, doors, |door| {
        let mut session = connect::open_session(env, door, mesh, &*signer, id)?;
        Ok((session.client_mut().node(), session.get_json::<DiskRequests>(&path)?))
    });
    Ok(answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect())
}
