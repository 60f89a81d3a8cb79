//! The custodians that `keymesh root create` chooses for a tenant's first root if the user names none.
//!
//! The choice depends only on the nodes of the tenant and the mesh, so that admins who run the same command endorse the same proposal.

use std::collections::BTreeSet;

use keymesh_advisor::planner::committee_among;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Placement};

use crate::error::{AdminError, ErrorKind};
use crate::report::fault_tolerance;
use crate::rules::layout::{self, SMALLEST, how_to_accept};
use crate::session::abandoned_restores;
use crate::session::committee::CommitteeText;
use crate::text::format::{count, list_words};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::natural_order::natural_key;
use keymesh_advisor::situation::{Committee, Situation};

/// Returns the planner's committee for the tenant's nodes.
pub fn committee(document: &Document, tenant: &TenantState, names: &Names) -> Result<CommitteeText, AdminError> {
    let erased = abandoned_restores::nodes(document);
    let can_act = |at: &&Placement| {
        !erased.contains(&at.node)
            && !tenant.lost.contains(&at.node)
            && !tenant.cloned.contains(&at.node)
            && !names.is_removed(&at.node)
    };
    let mut nodes: Vec<&Placement> = tenant.nodes.values().filter(can_act).collect();
    nodes.sort_by_cached_key(|at| natural_key(names.name(&at.node)));
    let spec = committee_among(&nodes, &tenant.accepted_providers).ok_or_else(|| no_layout(tenant, &nodes))?;
    let nodes = spec.members.iter().map(ToString::to_string).collect();
    Ok(CommitteeText { provider: None, threshold: spec.threshold, nodes, faults: spec.faults })
}

/// Explains why these nodes are not enough.
fn no_layout(tenant: &TenantState, nodes: &[&Placement]) -> AdminError {
    let providers: BTreeSet<&String> = nodes.iter().map(|at| &at.provider).collect();
    let helps = |provider: &&String| committee_among(nodes, &BTreeSet::from([(*provider).clone()])).is_some();
    match providers.into_iter().find(helps) {
        Some(provider) => {
            let there = nodes.iter().filter(|at| at.provider == *provider).count();
            let what = format!(
                "{there} of the {} of tenant {} are at {provider}, which could open the root alone",
                count(nodes.len(), "node"),
                tenant.name
            );
            AdminError::new(ErrorKind::Layout, what)
                .hint(format!("add nodes elsewhere. {SMALLEST}\n{}", how_to_accept(provider)))
        }
        None => {
            let what = format!(
                "no root on the {} of tenant {} survives the loss of one",
                count(nodes.len(), "node"),
                tenant.name
            );
            AdminError::new(ErrorKind::Layout, what).hint(format!(
                "add nodes with `keymesh tenant place`, or name --custodians and --threshold. {SMALLEST}"
            ))
        }
    }
}

/// Returns an error if the tenant has another root, or a proposal of one. A second root is never a default.
pub(crate) fn ensure_first(document: &Document, proposal: &Body) -> Result<(), AdminError> {
    let Some(tenant) = document.tenant() else { return Ok(()) };
    let another = "to add another one, name --custodians and --threshold";
    if let Some(root) = tenant.roots.values().find(|root| !root.retired) {
        return Err(AdminError::usage(format!("tenant {} has a root already: {}", tenant.name, root.id))
            .hint(format!("`keymesh root status` shows it; {another}")));
    }
    let is_another = |body: &Body| matches!(body, Body::ProposeRoot(_)) && body != proposal;
    match Proposal::all_decisions(document).find(|(_, decision)| is_another(decision)) {
        Some((other, _)) => {
            Err(AdminError::usage(format!("a root with other custodians is proposed already: {}", short(&other.id())))
                .hint(format!("`keymesh pending` shows it; {another}")))
        }
        None => Ok(()),
    }
}

/// Describes the choice for the user who has to confirm it.
pub fn describe(committees: &[Committee], warnings: &[String]) -> Vec<String> {
    let members = committees.iter().flat_map(|committee| &committee.members);
    let members: Vec<String> = members.map(|member| format!("{} ({})", member.name, member.zone)).collect();
    let mut lines = vec![
        format!("The custodians of the root key will be {}.", list_words(&members)),
        format!("{} open it.", layout::phrase(committees)),
        fault_tolerance::describe(&Situation::of_layout(committees)),
    ];
    lines.extend(warnings.iter().map(|warning| format!("WARNING: {warning}")));
    lines
}
