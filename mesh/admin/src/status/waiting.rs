//! The lines of `keymesh status` about everything that waits for a decision.

use std::collections::BTreeSet;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::list::Proposal;
use serde::Serialize;

use super::CheckedTenant;
use crate::approval;
use crate::disk::WantedErasure;
use crate::session::abandoned_restores;
use crate::session::connect::{FetchedDocument, NodeSelection};
use crate::session::env::Env;
use crate::session::partial_tenant;
use crate::text::format::{count, list_words, printable};

/// The numbers of machines and proposals that wait, where there are any.
#[derive(Debug, Serialize)]
pub struct Waiting(Vec<InPlace>);

#[derive(Debug, Serialize)]
struct InPlace {
    /// The name of the tenant; absent for the mesh.
    tenant: Option<String>,
    /// Machines that lack approvals or the key of a disk, or may have been copied.
    machines: usize,
    proposals: usize,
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
    pub(super) fn read(env: &Env, mesh: Option<&FetchedDocument>, tenants: &[CheckedTenant]) -> Self {
        let in_tenant = |tenant: &PartialState, machines, proposals, agreed| InPlace {
            tenant: Some(tenant.name().clone()),
            machines,
            proposals,
            agreed,
            erasures: Vec::new(),
            needs_flag: env.context.tenant != Some(tenant.id()) || env.tenant_flag().is_some(),
        };
        let withdrawn = mesh.map(|held| abandoned_restores::withdrawn(&held.document)).unwrap_or_default();
        let pending =
            || mesh.iter().flat_map(|held| Proposal::all(&held.document)).filter(|one| !withdrawn.contains(&one.id()));
        let proposals = pending().filter(Proposal::lacks_endorsements).count();
        let agreed = pending().count() - proposals;
        let mut all =
            vec![InPlace { tenant: None, machines: 0, proposals, agreed, erasures: Vec::new(), needs_flag: false }];
        all.extend(tenants.iter().map(|CheckedTenant { state, summary, disks, erasures, .. }| InPlace {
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
        Self(all)
    }

    /// Returns the command that shows the first of the decisions that wait.
    pub(super) fn command(&self) -> Option<String> {
        let place = self.0.iter().find(|place| place.machines + place.proposals > 0)?;
        Some(format!("keymesh approve{}", place.flag()))
    }

    /// Describes what waits for people and for nodes in each place.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(InPlace::describe).map(|line| printable(&line))
    }
}

impl InPlace {
    fn flag(&self) -> String {
        self.tenant.iter().filter(|_| self.needs_flag).map(|name| format!(" --tenant {name}")).collect()
    }

    fn describe(&self) -> impl Iterator<Item = String> {
        let numbers = [(self.machines, "machine"), (self.proposals, "proposal")];
        let what: Vec<String> =
            numbers.iter().filter(|(number, _)| *number > 0).map(|(number, noun)| count(*number, noun)).collect();
        let verb = if self.machines + self.proposals == 1 { "waits" } else { "wait" };
        let place = self.tenant.as_ref().map_or_else(|| "the mesh".to_owned(), |name| format!("tenant {name}"));
        let flag = self.flag();
        let for_people = format!("{} {verb} for a decision in {place}: keymesh approve{flag}", list_words(&what));
        let agreed = count(self.agreed, "agreed change");
        let for_nodes = format!("too few nodes have confirmed {agreed} in {place}: keymesh inbox{flag}");
        let erasures = self.erasures.iter().map(|erasure| format!("WARNING: {}", erasure.describe()));
        erasures.chain((!what.is_empty()).then_some(for_people)).chain((self.agreed > 0).then_some(for_nodes))
    }
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}
