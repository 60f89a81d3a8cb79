//! Adds, lists, revokes and accepts machines.

pub mod add;
pub mod forget;
pub mod fork;
pub mod replace;
pub mod revoke;
#[doc(hidden)]
pub mod waive;
pub mod why;

use keymesh_wire::entries::InstanceQuery;
use keymesh_wire::ids::RootId;

use crate::error::AdminError;
use crate::report::instances::{InstanceList, InstanceReport};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::{clock, partial_tenant};
use crate::text::page::PageRequest;

/// Lists the machines that have enrolled, without the ended members of fleets.
pub fn list(env: &Env, page: &PageRequest) -> Result<InstanceList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| {
        let asked = InstanceQuery { after: page.after()?, limit: page.limit(), ..InstanceQuery::default() };
        let (instances, next) = part.instances(&asked)?;
        part.warn_disagreement(env);
        let live: Vec<RootId> = part.tenant().live_roots().map(|root| root.id).collect();
        let now = clock::now(env)?;
        let instances = instances
            .iter()
            .filter(|entry| !entry.has_ended(now))
            .flat_map(|entry| InstanceReport::of(entry, &live))
            .collect();
        Ok(InstanceList { instances, page: page.followed_by(next.as_ref()), is_partial: !part.shows_everything() })
    })
}
