//! Checks how well a node can act as a custodian.

use std::collections::BTreeSet;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Root, RootCommittee};
use keymesh_mesh::view::View;

/// The number of tenants for which custody is limited on this node, by the kind of limit.
#[derive(Debug, Default)]
pub struct NodeCustody {
    /// This node waits for other custodians before it contributes.
    pub silent: usize,
    /// Another machine has used this node's identity.
    pub replaced: usize,
    /// This node is a custodian but lacks its share.
    pub without_share: usize,
    /// The tenant needs a newer version of the software than this node has.
    pub newer: usize,
    /// The names of hardware terms whose key this node can use, as far as its token answers.
    pub own_terms: BTreeSet<String>,
}

impl NodeCustody {
    pub fn of(view: &View) -> Self {
        let mut custody = Self::default();
        for (id, held) in view.tenants.iter() {
            let tenant = held.tenant();
            if !view.counts(tenant, &view.me) || tenant.has_ended() {
                continue;
            }
            if held.above.is_some() {
                custody.newer += 1;
                continue;
            }
            let roots = tenant.kept_roots();
            let own =
                roots.flat_map(|root| &root.hardware).filter(|served| tenant.servers_of(served).contains(&view.me));
            custody.own_terms.extend(own.map(|served| served.term.name.clone()));
            if view.fenced.contains(id) {
                match tenant.cloned.contains(&view.me) {
                    true => custody.replaced += 1,
                    false => custody.silent += 1,
                }
                continue;
            }
            custody.without_share += usize::from(missing_shares_of(view, tenant) > 0);
        }
        custody
    }
}

/// Returns true if this node lacks a share that it should hold.
pub fn lacks_a_share(view: &View) -> bool {
    missing_shares(view) > 0
}

/// Returns the number of shares that this node should hold but lacks.
pub fn missing_shares(view: &View) -> usize {
    let tenants = view.tenants.values().map(|held| held.tenant());
    tenants.filter(|tenant| view.counts(tenant, &view.me)).map(|tenant| missing_shares_of(view, tenant)).sum()
}

fn missing_shares_of(view: &View, tenant: &TenantState) -> usize {
    let is_missing = |root: &Root, place: u8, committee: &RootCommittee| {
        let has = |epoch| view.held(&tenant.tenant, root.id, place).iter().any(|share| share.epoch == epoch);
        !committee.frozen && committee.spec.members.contains(&view.me) && !has(committee.epoch)
    };
    let roots = tenant.kept_roots();
    let missing = roots.map(|root| {
        (0u8..).zip(&root.committees).filter(|(place, committee)| is_missing(root, *place, committee)).count()
    });
    missing.sum()
}
