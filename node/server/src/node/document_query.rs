//! Queries that need a document's statements. The core thread has these, so it answers.

use std::collections::BTreeMap;

use keymesh_advisor::disk_requests::{self, Requests};
use keymesh_advisor::former_nodes::{self, MissingLog};
use keymesh_advisor::names::Names;
use keymesh_advisor::open_work::{Outside, Past};
use keymesh_advisor::proposal::GatheredDetails;
use keymesh_entries::changes::{self, Change};
use keymesh_entries::document::{decisions, stage, statements};
use keymesh_entries::excerpts::inbox::{InboxExcerpt, with_former};
use keymesh_entries::excerpts::policies::PolicyExcerpt;
use keymesh_entries::excerpts::summary::{Presence, PresenceQuery};
use keymesh_entries::{custody, revocations};
use keymesh_mesh::replica::Replica;
use keymesh_wire::disks::DiskRequests;
use keymesh_wire::entries::{DecisionEntry, Stage, StatementPage};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{DocumentId, NodeId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use tokio::sync::oneshot;

/// A query about a document, with the channel for the response.
#[derive(Debug)]
pub enum DocumentQuery {
    /// The statements after the first N, in order of arrival.
    Statements(u64, oneshot::Sender<StatementPage>),
    /// The stage of one statement.
    Stage(StatementId, oneshot::Sender<Stage>),
    /// The parents for this author's next statement.
    Parents(PrincipalId, oneshot::Sender<Vec<StatementId>>),
    /// The statements that prove who the custodians are.
    Custody(oneshot::Sender<Vec<Vec<u8>>>),
    /// The time since which each of these denials has been effective.
    EffectiveSince(Vec<StatementId>, oneshot::Sender<Vec<Option<WallTime>>>),
    /// The latest decisions of approvers, newest first, and all that are in effect.
    Decisions(oneshot::Sender<Vec<DecisionEntry>>),
    /// The latest changes that people made.
    Changes(Names, oneshot::Sender<Vec<Change>>),
    /// What these proposals would change.
    Proposals(Vec<StatementId>, Names, oneshot::Sender<Vec<(Change, GatheredDetails)>>),
    /// Everything that waits for the admins.
    Inbox(oneshot::Sender<Result<InboxExcerpt, WireError>>),
    /// The requests for disks in these answers of the nodes, at this time.
    Disks(BTreeMap<NodeId, DiskRequests>, WallTime, oneshot::Sender<Requests>),
    /// The former nodes that could release keys in this period.
    FormerNodes(Names, (WallTime, Option<WallTime>), oneshot::Sender<Vec<MissingLog>>),
    /// The people and nodes that have left, and the losses that the tenant once survived.
    Past(Outside, oneshot::Sender<Past>),
    /// The authors of the policies, and the keys that these name.
    Policies(oneshot::Sender<PolicyExcerpt>),
    /// The number of this author's statements that the document lacks.
    Presence(PrincipalId, PresenceQuery, oneshot::Sender<Result<Presence, WireError>>),
}

impl DocumentQuery {
    /// Answers from a replica's document. If the replica does not have it, the channel closes without a response.
    pub fn answer(self, replica: &Replica, id: &DocumentId) {
        let Some(document) = replica.document(id) else { return };
        // Sending fails only if the caller no longer waits.
        match self {
            Self::Statements(after, to) => {
                if let Some(page) = statements(replica, id, after) {
                    drop(to.send(page));
                }
            }
            Self::Stage(statement, to) => drop(to.send(stage(document, &statement))),
            Self::Parents(author, to) => drop(to.send(document.graph().parents_for(&author))),
            Self::Custody(to) => drop(to.send(custody::custody_proof(document))),
            Self::EffectiveSince(denials, to) => {
                let since = denials.iter().map(|denial| revocations::effective_since(document, denial));
                drop(to.send(since.collect()));
            }
            Self::Decisions(to) => drop(to.send(decisions(document))),
            Self::Inbox(to) => drop(to.send(InboxExcerpt::limited(document))),
            Self::Disks(answers, now, to) => {
                let Some(tenant) = document.tenant() else { return };
                drop(to.send(disk_requests::all(document, tenant, &answers, now)));
            }
            Self::FormerNodes(names, period, to) => {
                let Some(tenant) = document.tenant() else { return };
                drop(to.send(former_nodes::without_log(document, tenant, &names, period, |_| false)));
            }
            Self::Past(outside, to) => drop(to.send(Past::of(document, outside))),
            Self::Policies(to) => drop(to.send(PolicyExcerpt::of(document))),
            Self::Presence(author, query, to) => drop(to.send(Presence::of(document, &author, &query))),
            Self::Changes(names, to) => drop(to.send(changes::latest(document, &with_former(names, document)))),
            Self::Proposals(ids, names, to) => {
                let mesh = document.tenant().and_then(|tenant| replica.document(&tenant.mesh.into())?.mesh());
                drop(to.send(changes::proposals(document, &ids, mesh, &with_former(names, document))));
            }
        }
    }
}
