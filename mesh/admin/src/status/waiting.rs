//! The lines of `keymesh status` about everything that waits for a decision.

use std::collections::BTreeSet;

use keymesh_advisor::conditions::WantedErasure;
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::fate::Fates;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use serde::Serialize;

use super::CheckedTenant;
use crate::approval;
use crate::session::abandoned_restores;
use crate::session::connect::{FetchedDocument, NodeSelection};
use crate::session::env::Env;
use crate::session::partial_tenant;
use crate::text::format::{count, list_words, printable};

/// The numbers of machines and proposals that wait, where there are any.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct Waiting {
    places: Vec<InPlace>,
    /// True during a restore, whose command signs its proposals in the right order.
    #[serde(skip)]
    is_restoring: bool,
}

#[derive(Debug, Default, Serialize)]
struct InPlace {
    /// The name of the tenant; absent for the mesh.
    tenant: Option<String>,
    /// Machines that lack approvals or the key of a disk, or may have been copied.
    machines: usize,
    proposals: usize,
    /// The number of these proposals that no one should approve.
    #[serde(skip_serializing_if = "is_zero")]
    outdated: usize,
    /// Proposals that only wait for a block.
    #[serde(skip_serializing_if = "is_zero")]
    agreed: usize,
    /// Keys that nodes will erase although machines ask for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    erasures: Vec<WantedErasure>,
    /// True if commands need `--tenant` for it.
    #[serde(skip)]
    needs_flag: bool,
}

impl Waiting {
    /// Counts in the documents that were read, and in the user's tenant if the user sees only a part of it.
    pub(super) fn read(
        env: &Env,
        mesh: Option<&FetchedDocument>,
        tenants: &[CheckedTenant],
        is_restoring: bool,
    ) -> Self {
        let in_tenant = |tenant: &PartialState, machines, proposals, agreed| InPlace {
            tenant: Some(tenant.name().clone()),
            machines,
            proposals,
            outdated: 0,
            agreed,
            erasures: Vec::new(),
            needs_flag: env.context.tenant != Some(tenant.id()) || env.tenant_flag().is_some(),
        };
        let withdrawn = mesh.map(|held| abandoned_restores::withdrawn(&held.document)).unwrap_or_default();
        // A restore has already ended the membership of the lost nodes.
        let is_needless = |one: &Proposal<'_>| match (one.statement.body(), mesh) {
            (Some(Body::RemoveNode(node)), Some(held)) => held.mesh().replaced.contains_key(node),
            _ => withdrawn.contains(&one.id()),
        };
        let pending = || mesh.iter().flat_map(|held| Proposal::all(&held.document)).filter(|one| !is_needless(one));
        let proposals = pending().filter(Proposal::lacks_endorsements).count();
        let agreed = pending().count() - proposals;
        let outdated = mesh.map_or(0, |held| count_outdated(&held.document, pending()));
        let mut all = vec![InPlace { proposals, outdated, agreed, ..InPlace::default() }];
        all.extend(tenants.iter().map(|CheckedTenant { state, summary, disks, erasures, outdated, .. }| InPlace {
            outdated: *outdated,
            erasures: erasures.clone(),
            ..in_tenant(&**state, summary.machines + disks, summary.proposals, summary.agreed)
        }));
        if tenants.is_empty() && env.context.tenant.is_some() && env.key_file().is_ok() {
            all.extend(partial_tenant::with(env, NodeSelection::First, |part| {
                let requests = approval::reported(env, &part).unwrap_or_default();
                let machines: BTreeSet<String> = requests.into_iter().map(|(_, instance)| instance).collect();
                Ok(in_tenant(part.tenant(), machines.len(), 0, 0))
            }));
        }
        all.retain(|place| place.machines + place.proposals + place.agreed + place.erasures.len() > 0);
        Self { places: all, is_restoring }
    }

    /// Returns the command that shows the first of the decisions that wait.
    pub(super) fn command(&self) -> Option<String> {
        let place = self.places.iter().find(|place| place.machines + place.approvable() > 0)?;
        Some(format!("keymesh approve{}", place.flag()))
    }

    /// Describes what waits for people and for nodes in each place.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.places.iter().flat_map(|place| place.describe(self.is_restoring)).map(|line| printable(&line))
    }
}

impl InPlace {
    fn flag(&self) -> String {
        self.tenant.iter().filter(|_| self.needs_flag).map(|name| format!(" --tenant {name}")).collect()
    }

    fn approvable(&self) -> usize {
        self.proposals.saturating_sub(self.outdated)
    }

    fn describe(&self, is_restoring: bool) -> impl Iterator<Item = String> {
        let numbers = [(self.machines, "machine"), (self.approvable(), "proposal")];
        let what: Vec<String> =
            numbers.iter().filter(|(number, _)| *number > 0).map(|(number, noun)| count(*number, noun)).collect();
        let verb = if self.machines + self.approvable() == 1 { "waits" } else { "wait" };
        let place = self.tenant.as_ref().map_or_else(|| "the mesh".to_owned(), |name| format!("tenant {name}"));
        let flag = self.flag();
        let advice =
            if is_restoring { "; finish the restore first".to_owned() } else { format!(": keymesh approve{flag}") };
        let for_people = format!("{} {verb} for a decision in {place}{advice}", list_words(&what));
        let outdated = format!("{place} has {}: keymesh inbox{flag}", count(self.outdated, "outdated proposal"));
        let agreed = count(self.agreed, "agreed change");
        let for_nodes = format!("too few nodes have confirmed {agreed} in {place}: keymesh inbox{flag}");
        let erasures = self.erasures.iter().map(|erasure| format!("WARNING: {}", erasure.describe()));
        erasures
            .chain((!what.is_empty()).then_some(for_people))
            .chain((self.agreed > 0).then_some(for_nodes))
            .chain((self.outdated > 0).then_some(outdated))
    }
}

/// Counts the proposals that lack endorsements, and that `keymesh approve` refuses.
pub(super) fn count_outdated<'d>(document: &Document, proposals: impl Iterator<Item = Proposal<'d>>) -> usize {
    let fates = Fates::of(document);
    proposals.filter(|one| one.lacks_endorsements() && fates.fate(&one.id()).outdated().is_some()).count()
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Quota, Scope};

    use super::*;
    use crate::testing::document::TestDocument;

    #[test]
    fn approval_is_advised_neither_for_an_outdated_proposal_nor_during_a_restore() {
        let waiting = |document: &Document, is_restoring| {
            let (proposals, outdated) =
                (Proposal::all(document).count(), count_outdated(document, Proposal::all(document)));
            Waiting { places: vec![InPlace { proposals, outdated, ..InPlace::default() }], is_restoring }
        };
        let advises = |waiting: Waiting| Vec::from_iter(waiting.lines().map(|line| line.contains("keymesh approve")));
        let quota = |keys| Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(keys) });
        let mut tenant = TestDocument::tenant(2);
        tenant.sign("ann", &quota(1));
        assert_eq!(advises(waiting(&tenant.document, false)), [true]);
        assert_eq!(advises(waiting(&tenant.document, true)), [false]);
        let later = tenant.sign("bob", &quota(2));
        tenant.sign("cem", &Body::Endorse(later));
        assert_eq!(advises(waiting(&tenant.document, false)), [false]);
        assert_eq!(waiting(&tenant.document, false).command(), None);
    }
}
