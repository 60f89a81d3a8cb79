//! The lines of `keymesh status` about everything that waits for a decision.

use std::collections::BTreeSet;

use keymesh_admin::session::connect::{FetchedDocument, FetchedTenant, NodeSelection};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::partial_tenant;
use keymesh_admin::text::format::{count, list_words, printable, to_json};
use keymesh_mesh::state::document::Pending;
use serde::Serialize;

use super::inbox;
use crate::commands::approval;
use crate::output::Output;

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
    pub fn read(env: &Env, mesh: Option<&FetchedDocument>, tenants: &[FetchedTenant]) -> Self {
        let lacking = |pending: &[Pending]| pending.iter().filter(|one| one.persons.len() < one.required).count();
        let of_tenant = |tenant: &keymesh_mesh::state::TenantState, doors: &[_], may_wait: bool| {
            // Other lines name the nodes that do not answer.
            let requests = may_wait.then(|| approval::reported(env, tenant, doors).ok()).flatten().unwrap_or_default();
            let machines: BTreeSet<String> = requests.into_iter().chain(inbox::held(tenant)).collect();
            InPlace {
                tenant: Some(tenant.name.clone()),
                machines: machines.len(),
                proposals: lacking(&tenant.pending),
                needs_flag: env.context.tenant != Some(tenant.tenant),
            }
        };
        let proposals = mesh.map_or(0, |held| lacking(&held.mesh().pending));
        let mut all = vec![InPlace { tenant: None, machines: 0, proposals, needs_flag: false }];
        let states = tenants.iter().map(|read| (read.held.tenant(), &read.doors));
        all.extend(states.map(|(tenant, doors)| of_tenant(tenant, doors, approval::is_required(tenant))));
        if tenants.is_empty() && env.context.tenant.is_some() && env.key_file().is_ok() {
            all.extend(partial_tenant::with(env, NodeSelection::First, |part| {
                Ok(of_tenant(part.tenant(), part.doors(), true))
            }));
        }
        all.retain(|place| place.machines + place.proposals > 0);
        Self(all)
    }

    /// Adds the numbers to the JSON, and to the text below its first line.
    pub fn added_to(&self, mut status: Output) -> Output {
        status.json["waiting"] = to_json(self);
        let lines: String = self.0.iter().map(|place| format!("\n{}", printable(&place.describe()))).collect();
        status.text.insert_str(status.text.find('\n').unwrap_or(status.text.len()), &lines);
        status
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
