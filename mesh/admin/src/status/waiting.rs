//! The lines of `keymesh status` about everything that waits for a decision.

use std::collections::BTreeSet;

use keymesh_mesh::state::TenantState;
use serde::Serialize;

use super::CheckedTenant;
use crate::approval;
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
    /// Machines that lack approvals, or may have been copied.
    machines: usize,
    proposals: usize,
    /// True if commands need `--tenant` for it.
    #[serde(skip)]
    needs_flag: bool,
}

impl Waiting {
    /// Counts in the documents that were read, and in the user's tenant if the user sees only a part of it.
    pub(super) fn read(env: &Env, mesh: Option<&FetchedDocument>, tenants: &[CheckedTenant]) -> Self {
        let in_tenant = |tenant: &TenantState, machines, proposals| InPlace {
            tenant: Some(tenant.name.clone()),
            machines,
            proposals,
            needs_flag: env.context.tenant != Some(tenant.tenant),
        };
        let pending = mesh.iter().flat_map(|held| &held.mesh().pending);
        let proposals = pending.filter(|one| one.persons.len() < one.required).count();
        let mut all = vec![InPlace { tenant: None, machines: 0, proposals, needs_flag: false }];
        all.extend(tenants.iter().map(|read| in_tenant(&read.state, read.summary.machines, read.summary.proposals)));
        if tenants.is_empty() && env.context.tenant.is_some() && env.key_file().is_ok() {
            all.extend(partial_tenant::with(env, NodeSelection::First, |part| {
                let requests = approval::reported(env, &part).unwrap_or_default();
                let machines: BTreeSet<String> = requests.into_iter().map(|(_, instance)| instance).collect();
                Ok(in_tenant(part.tenant(), machines.len(), 0))
            }));
        }
        all.retain(|place| place.machines + place.proposals > 0);
        Self(all)
    }

    /// Describes each place in one line.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|place| printable(&place.describe()))
    }
}

impl InPlace {
    fn describe(&self) -> String {
        let numbers = [(self.machines, "machine"), (self.proposals, "proposal")];
        let what: Vec<String> =
            numbers.iter().filter(|(number, _)| *number > 0).map(|(number, noun)| count(*number, noun)).collect();
        let verb = if self.machines + self.proposals == 1 { "waits" } else { "wait" };
        let place = self.tenant.as_ref().map_or_else(|| "the mesh".to_owned(), |name| format!("tenant {name}"));
        let flag: String =
            self.tenant.iter().filter(|_| self.needs_flag).map(|name| format!(" --tenant {name}")).collect();
        format!("{} {verb} for a decision in {place}: keymesh approve{flag}", list_words(&what))
    }
}
