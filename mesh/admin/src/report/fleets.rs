//! Fleets with their definitions and the numbers of their machines.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::fleets::{FleetStatus, Obstacle, account_of, rule_in_words, who_can_enrol};
use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::body::NewFleet;
use keymesh_wire::ids::KeyringId;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::text::Render;
use crate::text::format::{count, indent};
use crate::text::names::{keyring_path, scope_path};
use crate::text::table::Table;
use crate::text::time::exact_span;
use crate::text::view::View;

/// The state of a revoked fleet.
const REVOKED: &str = "revoked";

/// The result of `keymesh fleet list`.
#[derive(Debug, Serialize)]
pub struct FleetList {
    pub fleets: Vec<FleetReport>,
    /// The names of the fleets that have a pending definition.
    pub proposed: BTreeSet<String>,
}

/// The result of `keymesh fleet show`.
#[derive(Debug, Serialize)]
pub struct FleetReport {
    #[serde(flatten)]
    definition: DefinitionReport,
    /// `open`, `full`, `closed` or `revoked`.
    state: &'static str,
    members: usize,
    /// The members that should have renewed, including terminated machines.
    overdue: usize,
    obstacles: Vec<Obstacle>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inherits_after_ms: Option<Millis>,
    /// Concurrent definitions that differ.
    conflicts: Vec<DefinitionReport>,
    /// Everything that needs attention, each with its remedy.
    pub problems: Vec<String>,
}

/// The definition of a fleet.
#[derive(Debug, Serialize)]
pub(crate) struct DefinitionReport {
    fleet: String,
    account: String,
    issuer: Option<String>,
    claims: BTreeMap<String, String>,
    keyring: KeyringId,
    keyring_path: String,
    scope: String,
    hourly: u32,
    term_ms: Millis,
    #[serde(skip)]
    who: String,
}

impl DefinitionReport {
    pub fn of(tenant: &PartialState, fleet: &NewFleet) -> Self {
        Self {
            fleet: fleet.name.clone(),
            account: account_of(fleet),
            issuer: fleet.cloud.rule().map(|rule| rule.issuer.clone()),
            claims: fleet.cloud.rule().map(|rule| rule.claims.clone()).unwrap_or_default(),
            keyring: fleet.keyring,
            keyring_path: keyring_path(tenant, &fleet.keyring),
            scope: scope_path(tenant, &fleet.scope),
            hourly: fleet.hourly,
            term_ms: fleet.term,
            who: who_can_enrol(fleet),
        }
    }

    fn describe(&self) -> String {
        let Self { who, issuer, keyring_path, scope, hourly, term_ms, .. } = self;
        let issuer = issuer.as_ref().map(|issuer| format!(", according to issuer {issuer}")).unwrap_or_default();
        indent(&format!(
            "for {who}{issuer}\nup to {hourly} new machines an hour, each for {} at a time\n\
             they create keys in {keyring_path}, and get none outside of {scope}",
            exact_span(*term_ms)
        ))
    }
}

impl FleetReport {
    pub fn of(tenant: &PartialState, status: FleetStatus) -> Self {
        let fleet = &status.fleet.definition;
        let closed = |obstacle: &Obstacle| {
            format!("no machine can enrol or renew, because {obstacle}; {}", obstacle.remedy(fleet))
        };
        let full = status.limit_reached.then(|| {
            format!(
                "it has reached its hourly limit; check who launches machines, or run: keymesh fleet add {} --hourly N",
                fleet.name
            )
        });
        let stopped = status.has_stopped_renewing().then(|| {
            "all renewals are overdue; if a member still runs, `keymesh-agent renew` there shows the reason".to_owned()
        });
        let state = match status.obstacles.is_empty() {
            _ if status.is_revoked() => REVOKED,
            false => "closed",
            true if status.limit_reached => "full",
            true => "open",
        };
        Self {
            definition: DefinitionReport::of(tenant, fleet),
            state,
            members: status.members,
            overdue: status.overdue,
            conflicts: status.fleet.conflicts.iter().map(|other| DefinitionReport::of(tenant, other)).collect(),
            problems: status.obstacles.iter().map(closed).chain(full).chain(stopped).collect(),
            obstacles: status.obstacles,
            inherits_after_ms: status.inherits_after,
        }
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.state == REVOKED
    }
}

impl Render for FleetReport {
    fn text(&self, _: &View) -> String {
        let Self { definition, state, members, overdue, conflicts, problems, .. } = self;
        let mut lines = vec![
            format!("fleet {} is {state}, with {}", definition.fleet, count(*members, "member")),
            definition.describe(),
        ];
        lines.extend(self.inherits_after_ms.map(|after| indent(&rule_in_words(Some(after)))));
        lines.extend(
            (*overdue > 0).then(|| format!("  {overdue} did not renew in time, as is normal for terminated machines")),
        );
        lines.extend(conflicts.iter().map(|other| format!("another definition:\n{}", other.describe())));
        lines.extend(problems.iter().map(|problem| format!("WARNING: {problem}")));
        lines.join("\n")
    }
}

impl Render for FleetList {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["FLEET", "STATE", "ACCOUNT", "KEYRING", "MEMBERS", "OVERDUE"]);
        for FleetReport { definition, state, members, overdue, .. } in &self.fleets {
            let DefinitionReport { fleet, account, keyring_path, .. } = definition;
            table.row([
                fleet.clone(),
                (*state).to_owned(),
                account.clone(),
                keyring_path.clone(),
                members.to_string(),
                overdue.to_string(),
            ]);
        }
        let proposed =
            self.proposed.iter().map(|name| format!("\na definition of fleet {name} is pending; see `keymesh inbox`"));
        table.text(view, "no fleet is in effect") + &proposed.collect::<String>()
    }
}
