//! Shows which of today's admins support the decisions in a tenant, for `keymesh tenant check`.
//!
//! A statement is evaluated by its ancestors, which its author chose. So a right can depend on a former admin, on fewer
//! admins than it would need today, or on a statement that names old parents on purpose. The fold accepts all of these,
//! because every node must reach the same state. The holder of an old key can exploit that.

use std::collections::BTreeMap;

use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::graph::{Graph, Index};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::codec;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::kinds::{EndorsementRule, Order};
use keymesh_wire::quorum::majority;
use keymesh_wire::time::Millis;
use serde::Serialize;

/// Of two statements signed this far apart, one is normally an ancestor of the other. Otherwise, the mesh was partitioned,
/// or an author named old parents.
const APART: Millis = Millis::seconds(60 * 60);

/// A decision that is in effect today, and its support.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TrustBasis {
    /// The statement.
    pub statement: StatementId,
    /// Its kind.
    pub kind: &'static str,
    /// The supporters who are admins today and not suspended.
    pub present: Vec<PrincipalId>,
    /// The other supporters.
    pub former: Vec<PrincipalId>,
    /// The number of admins that it would need today: at least two, if the tenant has two.
    pub needed: usize,
    /// The number of statements about rights that were signed more than an hour earlier or later, but are neither its
    /// ancestors nor its descendants.
    pub apart: usize,
}

impl TrustBasis {
    /// Returns true if it lacks support that today's admins can still give by endorsing it.
    pub fn can_gain(&self) -> bool {
        self.needed > 1 && self.present.len() < self.needed
    }

    /// Returns true if enough of today's admins support it and its ancestors are plausible.
    pub fn is_sound(&self) -> bool {
        self.present.len() >= self.needed && self.apart == 0
    }
}

/// Returns the decisions on which the tenant's rights depend. Of several statements with the same content, returns the
/// one with the best support.
pub fn trust_bases(document: &Document) -> Vec<TrustBasis> {
    let (Some(tenant), authority) = (document.tenant(), document.authority()) else { return Vec::new() };
    let mut found: BTreeMap<Vec<u8>, TrustBasis> = BTreeMap::new();
    for index in document.graph().frame().iter().copied().filter(|index| authority.is_effective(*index)) {
        let statement = &document.graph().entries()[index].statement;
        let still_applies = |body: &&Body| tenant.follows_from(statement.id(), body) == Some(true);
        let examined = statement.body().filter(|body| body.rights().is_examined);
        let Some(body) = examined.filter(still_applies) else { continue };
        // What a team does by its roles depends on the admins' grants, which are in the result.
        if authority.is_up_to_its_author(index, body) {
            continue;
        }
        // Admins support a step through the proposal of its change.
        let index = authority.proposal_of_step(index).unwrap_or(index);
        let Some(body) = document.graph().entries()[index].statement.body() else { continue };
        if statement.is_step() && found.contains_key(&codec::encode(body)) {
            continue;
        }
        let basis = trust_basis(document.graph(), tenant, &authority, index, body);
        let best = found.entry(codec::encode(body)).or_insert_with(|| basis.clone());
        if basis.is_sound() && !best.is_sound() {
            *best = basis;
        }
    }
    found.into_values().collect()
}

fn trust_basis(
    graph: &Graph,
    tenant: &TenantState,
    authority: &Authority<'_>,
    index: Index,
    body: &Body,
) -> TrustBasis {
    let entries = graph.entries();
    let signed = |index: Index| entries[index].statement.time().0;
    // Precedence is known only for these.
    let is_pivotal = |index: Index| {
        entries[index].statement.signed_body().is_some_and(|body| body.properties().order == Order::Pivotal)
    };
    let is_apart = |other: &&Index| {
        signed(**other).abs_diff(signed(index)) > APART.0
            && is_pivotal(**other)
            && !graph.precedes(**other, index)
            && !graph.precedes(index, **other)
    };
    let mut supporters = authority.support(index).persons;
    // A denial takes effect without a block, so its signature would count as that of a waiting proposal, which expires.
    if body.endorsement_rule() == EndorsementRule::Single {
        supporters.insert(entries[index].statement.author());
    }
    let (present, former) = supporters.into_iter().partition(|who| tenant.is_admin(who));
    let admins = tenant.admins.len();
    let needed = match body.endorsement_rule() {
        EndorsementRule::Single => 1,
        EndorsementRule::Endorsed => usize::from(tenant.endorsements).max(2).min(admins),
        EndorsementRule::Majority => majority(admins),
    };
    let apart = graph.frame().iter().filter(|other| **other != index).filter(is_apart).count();
    TrustBasis { statement: entries[index].statement.id(), kind: body.kind(), present, former, needed, apart }
}

#[cfg(test)]
mod tests;
