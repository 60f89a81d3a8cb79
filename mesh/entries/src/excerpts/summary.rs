//! What `keymesh status` shows about a tenant.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::{self, CONDITIONS, Check, Condition, Finding};
use keymesh_advisor::fleets::FleetStatus;
use keymesh_advisor::open_work::{OpenWork, Outside, Past};
use keymesh_advisor::proposal::list::Tally;
use keymesh_advisor::situation::earlier::Survived;
use keymesh_advisor::situation::{Hindrance, Situation, Surroundings};
use keymesh_mesh::state::tenant::{Denial, Root};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, HolderSet, Subject};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId, StatementId, TenantId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::inbox::held;
use super::needs_document;

/// Maximum number of statements in a [`PresenceQuery`].
pub const MAX_STATEMENTS: usize = 500;

/// The client's own observations. All nodes use these instead of theirs, so that they return the same summary.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SummaryQuery {
    now: WallTime,
    up: BTreeSet<NodeId>,
    names: BTreeMap<NodeId, String>,
    without_share: BTreeSet<(NodeId, RootId)>,
    without_token: BTreeSet<NodeId>,
    #[serde(default)]
    levels: BTreeMap<NodeId, Level>,
    #[serde(default)]
    hindered: BTreeMap<NodeId, Hindrance>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    removed: BTreeSet<NodeId>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    backed_up: BTreeMap<NodeId, WallTime>,
    /// The agents and instances that lack approvals.
    waiting: BTreeSet<(PrincipalId, String)>,
    /// True to list the fleets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    fleets: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    situation: bool,
    /// Asks for what follows from the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outside: Option<Outside>,
}

/// Everything in a tenant that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The codes of all conditions that were checked, with the details of those that apply.
    conditions: BTreeMap<String, Option<String>>,
    /// The revocations that are not effective.
    pub revocations: Vec<UnconfirmedRevocation>,
    /// The last drill of the newest recovery holders of each needed root.
    pub drills: Vec<DrillEntry>,
    /// The number of machines that lack approvals or may have been copied, without revoked ones.
    pub machines: usize,
    /// The number of proposals that lack endorsements.
    pub proposals: usize,
    /// The number of proposals that only wait for a block.
    #[serde(default)]
    pub agreed: usize,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fleets: Vec<FleetStatus>,
    /// Absent unless it was requested, and from nodes of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub situation: Option<Situation>,
    /// Absent in the same cases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<FromHistory>,
}

/// The part of a summary that needs the tenant's statements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FromHistory {
    pub survived: Survived,
    pub open_work: Vec<OpenWork>,
}

/// A revocation that too few custodians have stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnconfirmedRevocation {
    pub statement: StatementId,
    pub subject: Subject,
    pub time: WallTime,
    /// The custodians that have to store it.
    pub missing: BTreeSet<NodeId>,
}

/// A drill that recovery holders passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillEntry {
    pub set: HolderSet,
    pub time: WallTime,
    /// The admin who reported it.
    pub by: PrincipalId,
    /// The share indexes of the holders who took part.
    pub holders: Vec<u8>,
}

impl SummaryQuery {
    pub fn new(around: &Surroundings, waiting: BTreeSet<(PrincipalId, String)>) -> Self {
        // Only conditions of the mesh read the reasons, and only nodes know of missed leases and refusals.
        let Surroundings {
            now,
            up,
            names,
            without_share,
            without_token,
            levels,
            hindered,
            removed,
            backed_up,
            is_assumed: _,
            reasons: _,
            without_lease: _,
            locked_out: _,
        } = around.clone();
        Self {
            now,
            up,
            names,
            without_share,
            without_token,
            levels,
            hindered,
            removed,
            backed_up,
            waiting,
            fleets: false,
            situation: false,
            outside: None,
        }
    }

    /// Also asks for the list of fleets.
    #[must_use]
    pub fn with_fleets(self) -> Self {
        Self { fleets: true, ..self }
    }

    /// Also asks for the tenant's situation.
    #[must_use]
    pub fn with_situation(self) -> Self {
        Self { situation: true, ..self }
    }

    /// Also asks for the losses that the tenant once survived, and for its open work.
    #[must_use]
    pub fn with_history(self, outside: Outside) -> Self {
        Self { outside: Some(outside), ..self }
    }

    /// Reads the statements that the summary needs, if it needs any.
    pub fn past(&self, document: &Document) -> Option<Past> {
        self.outside.clone().map(|outside| Past::of(document, outside))
    }

    pub fn for_fleets(now: WallTime) -> Self {
        Self { now, fleets: true, ..Self::default() }
    }

    fn surroundings(&self) -> Surroundings {
        let Self {
            now,
            up,
            names,
            without_share,
            without_token,
            levels,
            hindered,
            removed,
            backed_up,
            waiting: _,
            fleets: _,
            situation: _,
            outside: _,
        } = self.clone();
        Surroundings {
            now,
            up,
            names,
            without_share,
            without_token,
            levels,
            hindered,
            removed,
            backed_up,
            ..Surroundings::default()
        }
    }
}

impl Summary {
    /// Returns the summary of a tenant. `past` is that of [`SummaryQuery::past`]. This can read all keys.
    ///
    /// # Errors
    /// [`Code::TooLarge`] if pending revocations are only in a node's archive.
    pub fn of(tenant: &TenantState, past: Option<Past>, query: &SummaryQuery) -> Result<Self, WireError> {
        if tenant.pending_retired_denials().0 > 0 {
            return Err(needs_document("archived revocations are pending"));
        }
        let around = query.surroundings();
        let found = conditions::of_tenant(tenant, &around).into_iter().chain(conditions::of_keys(tenant, &around));
        let found = found.map(|finding| (finding.condition.code.to_owned(), Some(finding.details)));
        let unconfirmed = |Denial { statement, subject, time, missing, .. }: &Denial| UnconfirmedRevocation {
            statement: *statement,
            subject: subject.clone(),
            time: *time,
            missing: missing.clone(),
        };
        let drill = |root: &Root| {
            let (_, set) = tenant.newest_recovery_set(&root.id)?;
            let drill = set.last_drill(query.now)?;
            let holders = drill.holders.clone();
            Some(DrillEntry { set: set.holders.clone(), time: drill.time, by: drill.by, holders })
        };
        let proposals = Tally::of_tenant(tenant);
        let waiting = query.waiting.iter().filter(|(agent, instance)| tenant.denial_of(agent, instance).is_none());
        let machines: BTreeSet<String> = waiting.map(|(_, instance)| instance.clone()).chain(held(tenant)).collect();
        Ok(Self {
            conditions: of_tenants().map(|condition| (condition.code.to_owned(), None)).chain(found).collect(),
            revocations: tenant.denials.values().filter(|one| !one.effective).map(|one| unconfirmed(one)).collect(),
            drills: tenant.needed_roots().filter(|root| root.live).filter_map(drill).collect(),
            machines: machines.len(),
            proposals: proposals.lacking().count(),
            agreed: proposals.entries().len() - proposals.lacking().count(),
            fleets: if query.fleets { FleetStatus::all(tenant, query.now) } else { Vec::new() },
            situation: query.situation.then(|| Situation::of_tenant(tenant, &around)),
            history: past.map(|past| FromHistory { open_work: past.open_work(tenant), survived: past.survived }),
        })
    }

    /// Returns the conditions that apply, or `None` if the nodes did not check all that this version knows.
    pub fn findings(&self, tenant: TenantId) -> Option<Vec<Finding>> {
        let mut found = Vec::new();
        for condition in of_tenants() {
            let (details, subject) =
                (self.conditions.get(condition.code)?.clone(), conditions::Subject::Tenant(tenant));
            found.extend(details.map(|details| Finding::new(condition, subject, details)));
        }
        let advise = |situation| found.iter().cloned().map(|finding| finding.advised(situation)).collect();
        Some(self.situation.as_ref().map(advise).unwrap_or(found))
    }
}

fn of_tenants() -> impl Iterator<Item = &'static Condition> {
    CONDITIONS
        .iter()
        .filter(|condition| matches!(condition.check, Check::Tenant(_) | Check::Situation(_) | Check::Keys(_)))
}

/// Statements that the caller signed, with their times.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PresenceQuery {
    pub statements: Vec<(StatementId, WallTime)>,
}

/// The response to a [`PresenceQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The number of statements that the document lacks, without those that the caller dealt with after a restore.
    pub missing: usize,
}

impl Presence {
    /// Looks for statements of `who` in a document.
    ///
    /// # Errors
    /// [`Code::TooLarge`] for more than [`MAX_STATEMENTS`].
    pub fn of(document: &Document, who: &PrincipalId, query: &PresenceQuery) -> Result<Self, WireError> {
        if query.statements.len() > MAX_STATEMENTS {
            return Err(WireError::new(Code::TooLarge, format!("ask for at most {MAX_STATEMENTS} statements at once")));
        }
        let missing: Vec<_> = query.statements.iter().filter(|(id, _)| !document.graph().contains(id)).collect();
        let since = if missing.is_empty() { None } else { resubmitted(document, who) };
        Ok(Self { missing: missing.iter().filter(|(_, time)| since.is_none_or(|since| *time > since)).count() })
    }
}

/// Returns the time at which `who` last ran `keymesh backup resubmit`, which decided about all earlier denials.
pub fn resubmitted(document: &Document, who: &PrincipalId) -> Option<WallTime> {
    let graph = document.graph();
    let own = graph.frame().iter().map(|index| &graph.entries()[*index].statement).filter(|one| one.author() == *who);
    own.filter(|one| matches!(one.body(), Some(Body::Resubmitted(_)))).map(|one| one.time()).max()
}
