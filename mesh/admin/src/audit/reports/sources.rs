//! The data of which reports consist: the tenant's document and the audit logs, and which nodes did not return theirs.

use keymesh_advisor::former_nodes::{self, MissingLog};
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::WallTime;

use super::request_log::{RequestFilter, RequestLog, of_nodes};
use super::totals::Totals;
use crate::error::AdminError;
use crate::session::audit_log::placed_doors;
use crate::session::audit_log::slices::Slices;
use crate::session::author::with_former;
use crate::session::connect::{self, FetchedDocument, NodeSelection, Reader};
use crate::session::env::{Door, Env};
use crate::session::names::principal_names;
use crate::text::format::list_words;
use crate::text::names::Names;

/// The data for reports.
#[derive(Debug)]
pub struct Sources {
    pub held: FetchedDocument,
    /// The nodes that did not return the document.
    unread: Vec<String>,
    /// Former nodes of the tenant that did not return their logs.
    pub(super) former: Vec<MissingLog>,
    pub names: Names,
    /// The state of the audit logs.
    pub ledger: RequestLog,
    /// Their requests.
    pub totals: Totals,
    /// The start of the period.
    pub since: WallTime,
    /// Its end, if it is in the past.
    pub until: Option<WallTime>,
    pub now: WallTime,
}

impl Sources {
    /// Reads the tenant's document from all its nodes, of which the context may contain only some. Also returns their doors.
    pub fn open(
        env: &Env,
        (since, until): (WallTime, Option<WallTime>),
        now: WallTime,
    ) -> Result<(Self, Vec<Door>), AdminError> {
        let (held, doors) = read_document(env)?;
        let names = with_former(principal_names(env, held.tenant()), &held.document);
        let unread = unread(env, &held, &names);
        let (ledger, former) = (RequestLog::default(), Vec::new());
        Ok((Self { held, unread, former, names, ledger, totals: Totals::default(), since, until, now }, doors))
    }

    /// Reads the audit logs of the period.
    pub fn read(&mut self, env: &Env, doors: &[Door], asked: RequestFilter) -> Result<(), AdminError> {
        let asked = RequestFilter { until: self.until, ..asked };
        let tenant = self.held.tenant();
        let signer = env.signer()?;
        let gather = of_nodes(env, Slices::new(env, (env.mesh()?, &*signer), doors), tenant, &self.names);
        let add = &mut |request| self.totals.add(request, self.since);
        self.ledger = RequestLog::stream(tenant, self.since, asked, gather, add)?;
        let has_log = |node: &NodeId| self.ledger.has_log_of(node);
        self.former =
            former_nodes::without_log(&self.held.document, tenant, &self.names, (self.since, self.until), has_log);
        Ok(())
    }

    /// Returns true if every node returned everything that belongs to the period.
    pub fn is_complete(&self) -> bool {
        self.unread.is_empty() && self.former.is_empty() && self.ledger.is_complete()
    }

    /// Returns true if every present node returned the document and its log.
    pub(crate) fn has_all_nodes(&self) -> bool {
        self.unread.is_empty() && self.ledger.silent().is_empty()
    }

    /// Returns notes on data that may be missing.
    pub fn gaps(&self) -> Vec<String> {
        let mut unread = self.unread.clone();
        unread.retain(|node| !self.ledger.silent().contains(node));
        let changes = (!unread.is_empty()).then(|| {
            format!("no answer from {}: changes that others do not have yet are missing", list_words(&unread))
        });
        let former = former_nodes::note(&self.former);
        changes.into_iter().chain(self.ledger.notes(&self.names)).chain(former).collect()
    }

    /// Returns true if a time is in the period.
    pub fn covers(&self, time: WallTime) -> bool {
        time >= self.since && self.until.is_none_or(|until| time < until)
    }
}

fn read_document(env: &Env) -> Result<(FetchedDocument, Vec<Door>), AdminError> {
    let first = connect::tenant_document(env, None, NodeSelection::All)?;
    let tenant = first.held.tenant();
    let doors = placed_doors(env, tenant, &first.doors);
    if doors.len() == first.doors.len() {
        return Ok((first.held, doors));
    }
    let held = Reader::signed_in(env)?.all(&doors, tenant.tenant.into(), "the tenant's document to this key")?;
    Ok((held, doors))
}

/// Returns the tenant's nodes that did not return its document.
fn unread(env: &Env, held: &FetchedDocument, names: &Names) -> Vec<String> {
    let mesh = env.mesh_state();
    let has_answered = |node: &&NodeId| {
        let card = mesh.and_then(|mesh| mesh.nodes.get(*node));
        let own: Vec<Door> = card.into_iter().flat_map(connect::doors_of).collect();
        held.doors.iter().any(|door| match door.node {
            Some(known) => known == **node,
            None => own.iter().any(|own| own.address == door.address),
        })
    };
    names.sorted(held.tenant().nodes.keys().filter(|node| !has_answered(node)))
}
