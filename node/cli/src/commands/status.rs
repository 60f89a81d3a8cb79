//! `keymesh status` and `keymesh digest`: compare the state that every node reports.
//!
//! The list of expected nodes and documents comes from the mesh's signed document.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::founders::missing_signatures;
use keymesh_admin::report::recovery_sets::{LastDrill, recovery_sets};
use keymesh_admin::report::removed_nodes::{needed_by_tenants, removed_nodes};
use keymesh_admin::report::status::conditions::{ConditionReport, Places};
use keymesh_admin::report::status::{
    self, DigestReport, DocumentReport, MeshStatus, NodeReport, PendingRevocation, conditions as reports,
};
use keymesh_admin::session::connect::{self, FetchedDocument, FetchedTenant, NodeSelection};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::forgotten_denials;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::session::node_reports::query_nodes;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::natural_order::natural_key;
use keymesh_admin::text::view::Detail;
use keymesh_advisor::conditions::{self, Surroundings, Survey};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::api::Status;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, NodeId, TenantId};

use super::everyday::waiting::Waiting;
use crate::output::Output;

/// Arguments of `keymesh status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh status
  keymesh status --all --json

A terminal shows a summary; files and pipes get the details, too. With more than 12 nodes, the output shows zones instead,
and lists only the nodes that need attention.")]
pub struct Show {
    /// Show connections, leases and digests, every node, and every document at every node, even where all agree
    #[arg(long)]
    all: bool,
}

/// Arguments of `keymesh digest`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  keymesh digest\n  keymesh digest --check       # exit status 1 unless all nodes agree"
)]
pub struct Compare {
    /// Exit with status 1 if nodes differ or do not answer
    #[arg(long)]
    check: bool,
}

/// Runs `keymesh status`.
pub fn run(env: &Env, show: &Show) -> Result<Output, AdminError> {
    let (held, nodes) = query_nodes(env)?;
    let documents = status::compare(&nodes);
    let tenants = Tenants::read(env, &documents);
    let around = reports::surroundings(&nodes, node_names(env, held), env.now());
    let places = places(env, held, &documents)?;
    let read = tenants.read.iter().map(|read| read.held.tenant().tenant).collect();
    let mut survey = survey(env, held, &nodes, &documents, &tenants, &around);
    survey.unchecked.extend(reports::unknown_tenants(&nodes, &places, &read).map(|tenant| {
        format!("tenant {tenant}, which your key may not read and its nodes of earlier versions do not check")
    }));
    let removed_nodes = held.map(|held| removed_nodes(&held.document, &nodes, env.now())).unwrap_or_default();
    survey.needed = needed_by_tenants(&removed_nodes);
    let mut found = conditions::of_survey(&survey);
    found.extend(held.iter().flat_map(|held| conditions::of_mesh(held.mesh(), &around)));
    for tenant in tenants.read.iter().map(|read| read.held.tenant()) {
        found.extend(conditions::of_tenant(tenant, &around));
        found.extend(conditions::of_keys(tenant, &around));
    }
    let conditions = reports::reports(&nodes, &places, &read, &found);
    let releases = reports::releases(&nodes, &places, &read, &found);
    let waiting = Waiting::read(env, held, &tenants.read);
    let report = MeshStatus {
        mesh: env.mesh()?,
        warnings: conditions.iter().map(ConditionReport::line).collect(),
        conditions,
        machines_get_keys: releases.iter().map(|(tenant, releases)| (tenant.clone(), releases.name())).collect(),
        answer: conditions::answer(&releases),
        nodes,
        documents,
        pending_revocations: pending_revocations(env, &tenants.read),
        drills: drills(env, &tenants.read),
        unread: tenants.unread,
        removed_nodes,
        notes: held.and_then(|held| missing_signatures(&held.document)).into_iter().collect(),
        name: held.map(|held| held.mesh().name.clone()),
    };
    Ok(waiting.added_to(Output::summary_unless(&report, show.all)))
}

/// Returns the names of the nodes in the mesh and in the user's context.
fn node_names(env: &Env, mesh: Option<&FetchedDocument>) -> BTreeMap<NodeId, String> {
    let remembered = env.context.nodes.iter().map(|node| (node.node, node.name.clone()));
    let cards = mesh.into_iter().flat_map(|held| held.mesh().nodes.values().chain(held.mesh().former.values()));
    remembered.chain(cards.map(|card| (card.node, card.name.clone()))).collect()
}

fn places(env: &Env, mesh: Option<&FetchedDocument>, documents: &[DocumentReport]) -> Result<Places, AdminError> {
    let id = DocumentId::from(env.mesh()?);
    let tenants = documents.iter().filter(|held| held.document != id);
    Ok(Places {
        mesh: mesh.map_or_else(|| id.to_string(), |held| held.mesh().name.clone()),
        tenants: tenants.map(|held| (held.document.into(), held.name.clone())).collect(),
    })
}

/// Compares the nodes' reports with each other and with the documents.
fn survey(
    env: &Env,
    mesh: Option<&FetchedDocument>,
    nodes: &[NodeReport],
    documents: &[DocumentReport],
    tenants: &Tenants,
    around: &Surroundings,
) -> Survey {
    let mut survey = reports::survey(nodes, documents, &around.up);
    survey.unchecked.extend(tenants.unread.iter().map(|(what, why)| format!("{what}, which could not be read: {why}")));
    if mesh.is_none() {
        survey
            .unchecked
            .push("the mesh's operators, voters and backups, because no node showed its document".to_owned());
    }
    survey.without_data =
        tenants.read.iter().filter_map(|read| without_data(read.held.tenant(), nodes, around)).collect();
    survey.awaited = mesh.map(|held| awaited_nodes(&held.document)).unwrap_or_default();
    let read = mesh.into_iter().chain(tenants.read.iter().map(|read| &read.held));
    survey.forgotten = forgotten_denials::describe(env, read.map(|held| &held.document));
    if !env.has_node_flag() {
        survey.former = mesh.map(|held| former_nodes(&held.document, nodes)).unwrap_or_default();
    }
    survey
}

/// Runs `keymesh digest`.
pub fn digest(env: &Env, compare: &Compare) -> Result<Output, AdminError> {
    let (_, nodes) = query_nodes(env)?;
    let mut documents = status::compare(&nodes);
    record_missing(env, &mut documents, &nodes);
    let report = DigestReport {
        equal: documents.iter().all(|document| document.equal && document.missing.is_empty()),
        unreachable: nodes.iter().filter(|node| !node.is_up()).map(|node| node.name.clone()).collect(),
        documents,
        check: compare.check,
    };
    Ok(Output::of(&report, Detail::Summary))
}

/// Records where documents are missing. The placement is part of the tenant's own document, so this needs a key.
fn record_missing(env: &Env, documents: &mut [DocumentReport], nodes: &[NodeReport]) {
    let tenants = Tenants::read(env, documents).read;
    let placed = |document: &DocumentId, node: &NodeId| match env.mesh() {
        Ok(mesh) if *document == mesh.into() => true,
        _ => tenants.iter().any(|read| {
            let tenant = read.held.tenant();
            DocumentId::from(tenant.tenant) == *document && tenant.nodes.contains_key(node)
        }),
    };
    for document in documents {
        let lacks = |node: &NodeReport| {
            let status = node.status()?;
            let is_here = status.documents.iter().any(|held| held.document == document.document);
            (!is_here && placed(&document.document, &status.node)).then(|| node.name.clone())
        };
        document.missing = nodes.iter().filter_map(lacks).collect();
    }
}

/// The tenants that the user's key may read.
#[derive(Debug, Default)]
struct Tenants {
    read: Vec<FetchedTenant>,
    /// Tenants that could not be read although the key may have access, with the reason.
    unread: BTreeMap<String, String>,
}

impl Tenants {
    /// Reads the documents of all tenants; none without a key.
    fn read(env: &Env, documents: &[DocumentReport]) -> Self {
        let mut tenants = Self::default();
        let (Ok(mesh), true) = (env.mesh(), env.key_file().is_ok()) else { return tenants };
        if let Err(error) = env.signer() {
            tenants.unread.insert("the tenants".to_owned(), error.to_string());
            return tenants;
        }
        for document in documents.iter().filter(|document| document.document != mesh.into()) {
            let id = TenantId::from(document.document).to_string();
            match connect::tenant_document(env, Some(&id), NodeSelection::All) {
                Ok(read) => tenants.read.push(read),
                // Nodes refuse access to tenants of other users.
                Err(error) if error.is_denied() => {}
                Err(error) => drop(tenants.unread.insert(format!("tenant {}", document.name), error.to_string())),
            }
        }
        tenants
    }
}

/// Names the nodes on which a tenant is placed, but that have none of its data.
fn without_data(tenant: &TenantState, nodes: &[NodeReport], around: &Surroundings) -> Option<String> {
    let id = DocumentId::from(tenant.tenant);
    // A node that waits for disk space may not report its documents.
    let answers = nodes.iter().filter_map(NodeReport::status).filter(|status| !status.documents.is_empty());
    let lacks = |status: &&Status| {
        tenant.nodes.contains_key(&status.node) && !status.documents.iter().any(|held| held.document == id)
    };
    let lacking: Vec<String> =
        answers.filter(lacks).filter_map(|status| around.names.get(&status.node).cloned()).collect();
    (!lacking.is_empty()).then(|| format!("tenant {} on {}", tenant.name, list_words(&lacking)))
}

/// Returns the names of the nodes that are not in the mesh yet, because other operators have to agree to their
/// admission. The nodes themselves only report that they are not admitted.
fn awaited_nodes(mesh: &Document) -> Vec<String> {
    let Some(state) = mesh.mesh() else { return Vec::new() };
    // An admission with enough operators only waits for the next block.
    let lacking = state.pending.iter().filter(|proposal| proposal.persons.len() < proposal.required);
    let cards = lacking.filter_map(|proposal| match mesh.graph().get(&proposal.statement)?.body()? {
        Body::AdmitNode(card) => Some(card),
        _ => None,
    });
    let awaited = cards.filter(|card| !state.nodes.contains_key(&card.node));
    let mut names: Vec<String> = awaited.map(|card| card.name.clone()).collect();
    names.sort_by_cached_key(|name| natural_key(name.as_str()));
    names.dedup();
    names
}

/// Returns the names of silent nodes that the context still contains although they are not in the mesh. Without this
/// hint, a removed node looks like one that should be started.
fn former_nodes(mesh: &Document, nodes: &[NodeReport]) -> Vec<String> {
    let expected: BTreeSet<NodeId> = connect::expected_nodes(mesh).into_iter().map(|card| card.node).collect();
    let silent = nodes.iter().filter(|node| !node.is_up());
    let former = silent.filter(|node| node.node().is_some_and(|id| !expected.contains(&id)));
    former.map(|node| node.name.clone()).collect()
}

/// Returns the last drill of the newest recovery holders of each needed root.
fn drills(env: &Env, tenants: &[FetchedTenant]) -> Vec<LastDrill> {
    let mut drills = Vec::new();
    for tenant in tenants.iter().map(|read| read.held.tenant()) {
        let names = principal_names(env, tenant);
        for root in tenant.needed_roots().filter(|root| root.live) {
            let newest = recovery_sets(tenant, root, &names, env.now()).into_iter().next();
            if let Some(last_drill) = newest.and_then(|newest| newest.last_drill) {
                drills.push(LastDrill { tenant: tenant.name.clone(), root: root.id, last_drill });
            }
        }
    }
    drills
}

/// Returns the pending revocations of these tenants.
fn pending_revocations(env: &Env, tenants: &[FetchedTenant]) -> Vec<PendingRevocation> {
    let mut pending = Vec::new();
    for tenant in tenants.iter().map(|read| read.held.tenant()) {
        if tenant.denials.values().all(|denial| denial.effective) {
            continue;
        }
        let names = principal_names(env, tenant);
        pending.extend(tenant.denials.values().filter(|denial| !denial.effective).map(|denial| PendingRevocation {
            tenant: tenant.tenant,
            name: tenant.name.clone(),
            statement: denial.statement,
            subject: denial.subject.clone(),
            missing: names.sorted(&denial.missing),
            time: denial.time,
        }));
    }
    pending
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::NodeCard;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::reports::{answering, silent};

    #[test]
    fn nodes_whose_admission_needs_other_operators_are_named() {
        let mut mesh = TestDocument::mesh();
        assert!(awaited_nodes(&mesh.document).is_empty());
        for name in ["two", "one"] {
            let card = NodeCard {
                node: key_of(name).principal(),
                sealing: [1; 32],
                name: name.into(),
                zone: "aws/a".into(),
                provider: "aws".into(),
                mesh: vec!["127.0.0.1:1".into()],
                door: vec!["127.0.0.1:2".into()],
            };
            mesh.sign("ann", &Body::AdmitNode(card));
        }
        assert_eq!(awaited_nodes(&mesh.document), ["one", "two"]);
    }

    #[test]
    fn silent_nodes_that_are_not_in_the_mesh_are_named() {
        let mesh = TestDocument::mesh();
        assert!(former_nodes(&mesh.document, &[answering(1, "aa", vec![])]).is_empty());
        assert_eq!(former_nodes(&mesh.document, &[answering(1, "aa", vec![]), silent(2)]), ["n2"]);
    }
}
