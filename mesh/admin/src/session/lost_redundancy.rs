//! Warns of decisions after which the mesh survives fewer losses. The warnings ask nothing, so they delay no revocation.

use std::collections::BTreeSet;

use keymesh_advisor::situation::losses::{Loss, Row, Survives};
use keymesh_advisor::situation::{Basis, Observations, Situation, Surroundings};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, TenantId};

use super::connect::{self, FetchedDocument, NodeSelection};
use super::env::Env;
use super::node_reports::query_nodes;
use super::partial_tenant::excerpts;
use super::tenant_lookup::own_tenants;
use crate::error::AdminError;
use crate::report::pending::PendingProposal;
use crate::report::status::NodeReport;
use crate::report::status::conditions::{observations, surroundings};
use crate::text::format::{abridged, list_words, printable};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::warning::WarningKind;

/// Warns of the rows that these proposals would lose.
pub(crate) fn warn_of_listed(env: &Env, listed: &[&PendingProposal]) -> Result<(), AdminError> {
    let documents = BTreeSet::from_iter(listed.iter().filter(|one| one.affects_losses).map(|one| one.document));
    documents.into_iter().try_for_each(|document| warn_in(env, document, listed))
}

/// Warns of the listed proposals that belong to this document.
fn warn_in(env: &Env, document: DocumentId, listed: &[&PendingProposal]) -> Result<(), AdminError> {
    let in_document = |held: &FetchedDocument| {
        let decisions = listed.iter().filter_map(|one| held.document.graph().get(&one.statement)?.body());
        warn(env, held.document.state(), &Vec::from_iter(decisions));
    };
    if document == env.mesh()?.into() {
        return env.mesh_document().map(in_document);
    }
    let tenant = TenantId::from(document).to_string();
    let in_part = excerpts::attempt(env, Some(&tenant), |mut part| {
        let undecided = part.undecided()?;
        let chosen =
            undecided.lacking().filter(|one| listed.iter().any(|other| other.statement == one.pending.statement));
        let state = DocumentState::Tenant(part.tenant().assume_loaded().clone());
        warn(env, &state, &Vec::from_iter(chosen.filter_map(|one| one.statement.body())));
        Ok(())
    });
    in_part.unwrap_or_else(|| {
        connect::tenant_document(env, Some(&tenant), NodeSelection::First).map(|read| in_document(&read.held))
    })
}

/// Warns of the rows of `keymesh status` that these decisions would lose in a document.
pub(crate) fn warn(env: &Env, before: &DocumentState, decisions: &[&Body]) {
    let Some(basis) = decisions.iter().filter_map(|decision| Basis::of(decision)).max() else { return };
    let nodes = (basis == Basis::Nodes).then(|| query_nodes(env).ok()).flatten().map(|(_, nodes)| nodes);
    let (around, seen) = match &nodes {
        Some(nodes) => (surroundings(nodes, Default::default(), env.now()), observations(nodes)),
        None => (Surroundings { up: before.serving_nodes(), ..Surroundings::default() }, Observations::default()),
    };
    let mut lost = Situation::of(before, &around).observing(&seen).lost_by(decisions);
    // A node that leaves the mesh also leaves its tenants.
    let removals: Vec<&Body> = decisions.iter().copied().filter(|body| matches!(body, Body::RemoveNode(_))).collect();
    if !removals.is_empty() {
        let mut checked = BTreeSet::new();
        for read in own_tenants(env).into_iter().filter_map(|(_, read)| read.ok()) {
            checked.insert(read.held.document.id());
            lost.extend(Situation::of_tenant(read.held.tenant(), &around).observing(&seen).lost_by(&removals));
        }
        warn_of_unchecked_tenants(env, &nodes.unwrap_or_default(), &checked);
    }
    // Each node has a provider, so the same result for both needs only one warning.
    lost.dedup_by(|next, one| {
        (one.loss, next.loss) == (Loss::Node, Loss::Provider)
            && one.survives == next.survives
            && one.subject == next.subject
    });
    let add_admin = match before {
        DocumentState::Mesh(_) => "; add one: keymesh invite NAME --role operator".to_owned(),
        DocumentState::Tenant(tenant) => format!("; add one: keymesh invite NAME --tenant {}", tenant.name),
    };
    let admits = decisions.iter().any(|body| matches!(body, Body::AdmitNode(_)));
    for Row { loss, survives, subject, reason, .. } in lost {
        let (kind, advice) = match (loss, survives) {
            (Loss::Operator | Loss::Admin, Survives::No) => (WarningKind::Lockout, add_admin.as_str()),
            _ if admits => {
                (WarningKind::LostRedundancy, "; if you are replacing a node, check `keymesh status` afterwards")
            }
            _ => (WarningKind::LostRedundancy, ""),
        };
        let (subject, noun) = (subject.unwrap_or_default(), loss.noun());
        env.warn(kind, printable(&format!("after this change, {subject} cannot spare one {noun}: {reason}{advice}")));
    }
}

/// Names the tenants on the nodes that a removal may harm without a warning.
fn warn_of_unchecked_tenants(env: &Env, nodes: &[NodeReport], checked: &BTreeSet<DocumentId>) {
    let mut names = BTreeSet::new();
    for status in nodes.iter().filter_map(NodeReport::status) {
        let tenants = status.documents.iter().filter(|held| held.document != status.mesh.into());
        names.extend(tenants.filter(|held| !checked.contains(&held.document)).map(|held| held.name.clone()));
    }
    let unchecked = match nodes.iter().any(|node| node.status().is_some()) {
        true => (!names.is_empty()).then(|| abridged(&Vec::from_iter(names))),
        false => Some("unknown, because no node showed its status".to_owned()),
    };
    if let Some(unchecked) = unchecked {
        let warning = format!(
            "tenants that were not checked: {unchecked}. Their keys no longer open if too few of their custodians stay. To check \
             one that you may read, add --tenant NAME; ask the admins of the others"
        );
        env.warn(WarningKind::LostRedundancy, printable(&warning));
    }
}

/// Warns about custodians that operators have removed from the mesh.
pub(crate) fn warn_of_removed_custodians(env: &Env, tenant: &TenantState, names: &Names) {
    for root in tenant.kept_roots() {
        let custodians = BTreeSet::from_iter(root.committees.iter().flat_map(|committee| &committee.spec.members));
        let removed =
            names.sorted(custodians.into_iter().filter(|node| names.is_removed(node) && !tenant.lost.contains(node)));
        if !removed.is_empty() {
            let (removed, root) = (list_words(&removed), short(&root.id));
            let warning = format!(
                "{removed} left the mesh, and can no longer help to open {root}; `keymesh root status` names the next step"
            );
            env.warn(WarningKind::LostRedundancy, warning);
        }
    }
}
