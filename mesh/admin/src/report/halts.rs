//! Halts of key releases, and the nodes that have them.

use std::collections::BTreeMap;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::halts::Halt;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::StatementId;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::outcome::{ChangeOutcome, SentReport, unreached};
use crate::text::Render;
use crate::text::format::{list_words, printable};
use crate::text::ids::short;
use crate::text::names::{Names, scope_path};
use crate::text::time::{distance, moment};
use crate::text::view::View;

/// What `keymesh halt` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
pub(crate) struct HaltReport {
    #[serde(flatten)]
    pub halt: KnownHalt,
    /// True if all nodes have the halt.
    pub effective_everywhere: bool,
    /// The names of the nodes that have it.
    pub halted_nodes: Vec<String>,
    /// The time when the last lease of a missing node ends. Absent if a missing node may get another one.
    pub leases_end_at_latest: Option<WallTime>,
}

/// The result of `keymesh halt status`.
#[derive(Debug, Serialize)]
pub struct HaltList {
    pub halts: Vec<KnownHalt>,
    /// The time of the report.
    #[serde(skip)]
    pub now: WallTime,
}

/// An emergency stop of key releases.
#[derive(Debug, Clone, Serialize)]
pub struct KnownHalt {
    pub halt: StatementId,
    /// True if it concerns all tenants of the mesh.
    pub all_tenants: bool,
    pub scope: Scope,
    pub reason: String,
    /// The names of the admins or operators.
    pub by: Vec<String>,
    pub since: WallTime,
    /// The end, unless it stays until it is lifted. A halt of all tenants has no effect while it has an end.
    pub until: Option<WallTime>,
    /// The nodes that lack it, and why.
    pub missing_nodes: BTreeMap<String, String>,
    /// True if so many custodians have stored it that no node gets another lease, not even a missing one. A halt of all
    /// tenants is effective once every node has it.
    pub effective: bool,
    /// The path of the scope.
    #[serde(skip)]
    pub path: String,
}

impl KnownHalt {
    /// Describes a halt of a tenant.
    pub fn of_tenant(tenant: &PartialState, scope: &Scope, halt: &Halt, names: &Names) -> Self {
        Self {
            all_tenants: false,
            scope: *scope,
            path: scope_path(tenant, scope),
            effective: tenant.is_stopped_by(&halt.witnesses),
            ..Self::of_mesh(halt, names)
        }
    }

    /// Describes the halt of the mesh.
    pub(crate) fn of_mesh(halt: &Halt, names: &Names) -> Self {
        Self {
            halt: halt.statement,
            all_tenants: true,
            scope: Scope::Tenant,
            reason: halt.reason.clone(),
            by: names.sorted(&halt.by),
            since: halt.since,
            until: halt.until,
            missing_nodes: BTreeMap::new(),
            effective: false,
            path: "/".to_owned(),
        }
    }

    /// Returns true if the halt waits for a second operator.
    pub(crate) fn is_proposed(&self) -> bool {
        self.all_tenants && self.until.is_some()
    }
}

/// Describes a halt that some nodes lack, although these cannot release keys for long.
const EFFECTIVE: &str = "  effective: enough custodians have stored it, so no node gets another lease";
/// Describes a halt that too few custodians have stored.
const NOT_EFFECTIVE: &str = "  WARNING: nodes without it may continue to release keys";

impl KnownHalt {
    fn place(&self) -> &str {
        match self.scope {
            _ if self.all_tenants => "all tenants",
            Scope::Tenant => "the whole tenant",
            Scope::Namespace(_) | Scope::Keyring(_) => &self.path,
        }
    }

    /// Describes when it ends, and what to do about that.
    fn end(&self) -> String {
        let until = self.until.map(moment);
        match (until, self.scope) {
            (Some(until), _) if self.all_tenants => {
                format!("no effect yet; a second operator has to run the same command before {until}")
            }
            (Some(until), _) => format!("ends at {until}, unless a second admin runs the same command before then"),
            (None, _) if self.all_tenants => "stays until operators lift it: keymesh halt lift --mesh".to_owned(),
            (None, Scope::Tenant) => "stays until admins lift it: keymesh halt lift".to_owned(),
            (None, _) => format!("stays until admins lift it: keymesh halt lift --scope {}", self.path),
        }
    }

    /// Describes the halt in one line.
    pub fn describe(&self) -> String {
        let verb = if self.is_proposed() { "would be" } else { "are" };
        let (place, by, reason) = (self.place(), list_words(&self.by), printable(&self.reason));
        format!("key releases in {place} {verb} halted by {by} ({reason}); {}", self.end())
    }
}

impl HaltReport {
    pub fn outcome(&self, sent: SentReport) -> ChangeOutcome {
        let Self { halt, halted_nodes, .. } = self;
        let (place, id, nodes) = (halt.place(), short(&halt.halt), list_words(halted_nodes));
        let mut lines = match halt.is_proposed() {
            true => vec![format!("proposed to halt key releases in {place} ({id})"), format!("  stored by {nodes}")],
            false => vec![format!("halted key releases in {place} ({id}); open volumes stay open")],
        };
        if !halt.is_proposed() {
            lines.extend(match (self.effective_everywhere, halt.effective) {
                (true, _) => vec![format!("  effective everywhere: {nodes}")],
                (false, true) => vec![EFFECTIVE.to_owned(), format!("  stored by {nodes}")],
                (false, false) => vec![format!("  NOT EFFECTIVE yet; stored by {nodes}")],
            });
        }
        lines.extend(unreached(&halt.missing_nodes));
        if !halt.is_proposed() && !self.effective_everywhere {
            lines.push(match self.leases_end_at_latest {
                Some(end) => format!("  the last lease of a node without it ends by {}", moment(end)),
                None => NOT_EFFECTIVE.to_owned(),
            });
        }
        lines.push(format!("  {}", halt.end()));
        ChangeOutcome::with_own_status(sent, lines.join("\n")).facts(self)
    }
}

impl Render for HaltList {
    fn text(&self, _: &View) -> String {
        if self.halts.is_empty() {
            return "nothing is halted".to_owned();
        }
        let describe = |halt: &KnownHalt| {
            let state = if halt.is_proposed() { "PROPOSED" } else { "HALTED" };
            let mut lines = vec![
                format!("{}: {state}", halt.place()),
                format!(
                    "  {} by {}, {} ({})",
                    short(&halt.halt),
                    list_words(&halt.by),
                    distance(self.now, halt.since),
                    printable(&halt.reason)
                ),
            ];
            lines.extend(unreached(&halt.missing_nodes));
            if !halt.is_proposed() && !halt.missing_nodes.is_empty() {
                lines.push(if halt.effective { EFFECTIVE } else { NOT_EFFECTIVE }.to_owned());
            }
            lines.push(format!("  {}", halt.end()));
            lines.join("\n")
        };
        self.halts.iter().map(describe).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::ids::KeyringId;

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    const NOW: WallTime = WallTime(1_790_000_000_000);

    fn known() -> KnownHalt {
        KnownHalt {
            halt: StatementId::from_bytes([5; 32]),
            all_tenants: false,
            scope: Scope::Tenant,
            reason: "key stolen".into(),
            by: vec!["ann".into()],
            since: NOW,
            until: Some(WallTime(NOW.0 + 3_600_000)),
            missing_nodes: BTreeMap::new(),
            effective: true,
            path: "/".into(),
        }
    }

    fn report(halt: KnownHalt) -> HaltReport {
        HaltReport {
            effective_everywhere: halt.missing_nodes.is_empty(),
            halt,
            halted_nodes: vec!["n1".into(), "n2".into()],
            leases_end_at_latest: None,
        }
    }

    #[test]
    fn halts() {
        let assert_matches =
            |name, report: &HaltReport| assert_matches(name, &report.outcome(sent("halt", StatementStatus::Effective)));
        assert_matches("halt", &report(known()));
        let missing_nodes = BTreeMap::from([("n3".to_owned(), "no answer".to_owned())]);
        let apart = KnownHalt { missing_nodes: missing_nodes.clone(), until: None, ..known() };
        let end = Some(WallTime(NOW.0 + 60_000));
        assert_matches("halt-apart", &HaltReport { leases_end_at_latest: end, ..report(apart) });
        let alone = KnownHalt { missing_nodes, effective: false, ..known() };
        assert_matches("halt-not-effective", &report(alone));
        assert_matches("halt-mesh", &report(KnownHalt { all_tenants: true, effective: false, ..known() }));
    }

    #[test]
    fn active_halts() {
        assert_matches("halt-status-nothing", &HaltList { halts: Vec::new(), now: NOW });
        let keyring = KnownHalt {
            scope: Scope::Keyring(KeyringId::from_bytes([3; 32])),
            path: "payments/volumes".into(),
            by: vec!["ann".into(), "bob".into()],
            until: None,
            missing_nodes: BTreeMap::from([("n3".to_owned(), "no answer".to_owned())]),
            ..known()
        };
        let halts = vec![KnownHalt { all_tenants: true, effective: false, ..known() }, known(), keyring];
        assert_matches("halt-status", &HaltList { halts, now: WallTime(NOW.0 + 300_000) });
    }

    #[test]
    fn a_halt_is_described_with_its_end() {
        let end = moment(WallTime(NOW.0 + 3_600_000));
        let described = known().describe();
        assert!(described.contains("ann (key stolen)") && described.contains(&end), "{described}");
        assert_snapshot!("known-halts", KnownHalt { until: None, all_tenants: true, ..known() }.describe());
    }
}
