//! The one model of what works in a mesh or a tenant: now, after a decision, and after a loss.
//!
//! A [`Situation`] combines a document with the nodes' reports. Conditions, guards, warnings, reports, the planner and the console
//! only render its answers, so they cannot disagree.
//!
//! | question | function | module |
//! |---|---|---|
//! | Does an operation work, and if not, why? | [`Situation::works`] | `operations` |
//! | Which failures does it survive? | [`Situation::tolerance`] | `operations` |
//! | What is the situation after a decision or a loss? | [`Situation::after`], [`Situation::without`] | `events` |
//! | What would a decision stop, and what has to come first? | [`Stop::by`] | `stop` |
//! | What should admins do next? | [`Situation::next`] | `next` |
//! | Which losses of people, nodes and backups does it survive? | [`Situation::rows`] | [`losses`] |
//! | Which of these did it once survive? | | [`earlier`] |
//! | Who could open a root? | | [`parties`] |
//! | Why does a node do nothing? | [`Hindrance`] | `surroundings` |

mod backups;
mod committee;
pub mod earlier;
mod events;
mod facts;
pub mod losses;
mod next;
mod operations;
mod outages;
pub mod parties;
mod stop;
mod surroundings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::BackupRequirement;
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId, RootId, StatementId};
use serde::{Deserialize, Serialize};

pub use self::committee::{Committee, Margins, Member, UNKNOWN_PLACE, last_placement};
pub use self::events::Basis;
pub use self::facts::{is_given_up, is_lost, reads_approvals};
use self::losses::Loss;
pub use self::next::{Action, Goal, Step};
pub use self::operations::{Need, Operation, Part, Tolerance, Verdict};
pub use self::stop::Stop;
pub use self::surroundings::{Hindrance, Observations, Surroundings};

/// The signers, holders and nodes that a mesh or tenant has, and the numbers that it needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Situation {
    subject: String,
    signers: Signers,
    nodes: BTreeMap<NodeId, Member>,
    /// Empty in a tenant, where the custodians vote.
    voters: BTreeSet<NodeId>,
    /// The roots whose custodians have to keep their shares.
    roots: Vec<RootFacts>,
    pub keys: KeyKinds,
    has_backup_file: bool,
    required_backup: Option<BackupRequirement>,
    /// The recovery holders' keys, as recipients of backups. They have to stay offline.
    offline_keys: BTreeSet<BlobHash>,
    /// Each client adds its own, with [`Situation::observing`].
    #[serde(skip)]
    seen: Observations,
}

/// The operators of a mesh, or the admins of a tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Signers {
    role: Loss,
    all: BTreeSet<PrincipalId>,
    suspended: BTreeSet<PrincipalId>,
    endorsements: u8,
}

/// The kinds of keys in a tenant, which need different nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyKinds {
    pub has_leased: bool,
    /// True if it has keyrings, and all are leased.
    pub are_all_leased: bool,
    /// True if a policy asks for approvals.
    pub need_approvals: bool,
}

/// A root with the nodes that open it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootFacts {
    /// Absent for a planned or proposed root.
    pub id: Option<RootId>,
    pub committees: Vec<Committee>,
    /// The name of each hardware term, with the nodes that can use its key.
    terms: Vec<(String, BTreeSet<NodeId>)>,
    pub purpose: Purpose,
    pub custody: Custody,
    pub is_replaced: bool,
    /// True if its custodians only open keys.
    pub is_retired: bool,
    /// The number of its newest holders and their threshold, if it can be recovered.
    holders: Option<(usize, usize)>,
    /// The newest holders with enough shares for a recovery. They may be earlier ones, or lack the shares of some custodians.
    holder_set: Option<StatementId>,
    /// True if the tenant has other live roots, so that commands have to select this one.
    has_others: bool,
}

/// The keys that depend on a root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// New keys, or versions that machines usually ask for.
    #[default]
    Keys,
    /// Only older versions, or keys that a cancellation or a restore can bring back.
    OldVersions,
    /// It was replaced, and only waits for its retirement.
    Nothing,
}

/// The state of a root's shares, according to the document.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Custody {
    #[default]
    Held,
    /// Too many custodians are lost, so that only recovery holders can open it.
    Recoverable,
    Lost,
}

impl Situation {
    /// Adds the facts that only the nodes' answers show.
    #[must_use]
    pub fn observing(self, seen: &Observations) -> Self {
        Self { seen: seen.clone(), ..self }
    }

    /// Returns the roots whose custodians have to keep their shares.
    pub fn roots(&self) -> &[RootFacts] {
        &self.roots
    }

    /// Returns the nodes of the mesh, or those on which the tenant is placed.
    pub fn nodes(&self) -> impl Iterator<Item = &Member> {
        self.nodes.values()
    }
}
