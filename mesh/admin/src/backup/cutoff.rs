//! Determines the time before which continuous backups have every effective revocation and every final change.
//!
//! Enough members of a committee have stored each of these. So a large enough set of members includes an honest one that has, and its
//! backup has everything before its reach. Only signed segments count, because nothing proves the node and the time of a file.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::situation::is_lost;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec};
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;

use super::history::Folded;
use crate::report::merged::Cutoff;
use crate::session::change_set::name_of;

/// Returns a document's cutoff, which is the earliest one among its committees.
pub(super) fn of(Folded { document, signed_reaches, .. }: &Folded) -> Cutoff {
    let of_committee = |committee: CommitteeSpec| {
        let members = committee.members.iter().filter(|member| !document.blocks().lost().contains(*member));
        let mut reaches: Vec<_> = members.filter_map(|member| signed_reaches.get(member).copied()).collect();
        reaches.sort_unstable();
        let needed = committee.quorum().to_open().max(committee.quorum().to_survey());
        (reaches.iter().nth_back(needed.saturating_sub(1)).copied(), needed.saturating_sub(reaches.len()))
    };
    let all: Vec<_> = match document.tenant().is_some_and(TenantState::has_ended) {
        // Nothing can follow that a restore would need, so one node's backup is enough.
        true => vec![(signed_reaches.values().max().copied(), usize::from(signed_reaches.is_empty()))],
        false => committees(document).into_iter().map(of_committee).collect(),
    };
    Cutoff {
        document: document.id(),
        name: name_of(document),
        time: all.iter().map(|(time, _)| *time).min().flatten(),
        missing_nodes: all.iter().map(|(_, missing)| *missing).max().unwrap_or(0),
    }
}

/// Returns the committees that can have made something effective, including proposed ones, which may have taken over since.
fn committees(document: &Document) -> Vec<CommitteeSpec> {
    let mut all = document.voters();
    let Some(tenant) = document.tenant() else { return all };
    all.extend(tenant.needed_roots().filter(|root| !is_lost(tenant, &root.id)).flat_map(|root| root.specs()));
    let pending: BTreeSet<StatementId> = Proposal::all(document).map(|proposal| proposal.id()).collect();
    let may_count =
        |statement: &CheckedStatement| pending.contains(&statement.id()) || document.is_in_effect(&statement.id());
    for statement in document.graph().entries().iter().map(|entry| &entry.statement) {
        match statement.body() {
            Some(Body::ReshareRoot(change)) if may_count(statement) => {
                let present = tenant
                    .roots
                    .get(&change.sharing.root)
                    .and_then(|root| root.committees.get(usize::from(change.sharing.committee)));
                all.extend(present.filter(|present| present.epoch < change.sharing.epoch).map(|_| change.spec.clone()));
            }
            Some(Body::ProposeRoot(root)) if tenant.live_root().is_none() && may_count(statement) => {
                all.extend(root.committees.clone())
            }
            _ => {}
        }
    }
    all
}
