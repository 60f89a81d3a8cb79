//! Shows which custodians lack their shares of a tenant's roots, and waits until they have them.
//!
//! This starts nothing, because a custodian that lost its share requests it from the others automatically. The
//! output is what each custodian reports about its own shares.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::EpochRef;
use keymesh_wire::ids::{DocumentId, NodeId, RootId};
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::error::AdminError;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::text::Render;
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::view::View;

/// The custodians' reports on their shares.
#[derive(Debug, Default, PartialEq, Eq)]
struct ShareReports {
    /// Custodians that lack a share, with the share.
    lacking: Vec<(NodeId, EpochRef)>,
    /// Custodians that did not answer.
    silent: BTreeSet<NodeId>,
    /// Custodians that get no shares, because two machines used their identity.
    fenced: BTreeSet<NodeId>,
}

/// Shows which custodians lack their shares. With `wait`, waits until none does.
pub fn status(env: &Env, wait: Option<Millis>) -> Result<RepairReport, AdminError> {
    let started = env.platform.instant();
    let mut last_text = String::new();
    loop {
        let read = connect::tenant_document(env, None, NodeSelection::All)?;
        let tenant = read.held.tenant();
        let names = principal_names(env, tenant);
        let doors = env.mesh_document().map_or(read.doors, |mesh| connect::all_doors(env, &mesh.document));
        let answers = connect::statuses(env, &doors, tenant.mesh).into_iter().filter_map(|(_, answer)| answer.ok());
        let document = DocumentId::from(tenant.tenant);
        // A node that waits for disk space may not report its documents.
        let lacking = answers.filter(|status| !status.documents.is_empty()).map(|status| {
            let held = status.documents.into_iter().find(|held| held.document == document);
            (status.node, held.map(|held| held.lacking))
        });
        let reports = collect_reports(tenant, &lacking.collect());
        let within = wait.map(|span| Duration::from_millis(span.0));
        let report = RepairReport::of(&reports, &names, within.map(|_| env.platform.since(started)));
        match within {
            Some(within) if !report.lacking.is_empty() => {
                let text = report.describe();
                if text != last_text {
                    env.waiting(&text);
                }
                if env.platform.since(started) >= within {
                    let hint = match report.lacking.iter().all(|share| share.fenced) {
                        true => "`keymesh root status` shows the custodians of each root",
                        false => {
                            "a threshold of the other custodians has to run and have its shares; the log of the one that \
                             lacks its share names dishonest helpers"
                        }
                    };
                    return Err(AdminError::timed_out(text, within).hint(hint));
                }
                last_text = text;
                env.platform.sleep(Duration::from_millis(200));
            }
            _ => return Ok(report),
        }
    }
}

/// Collects the nodes' reports on missing shares for the custodians that have to keep theirs. A custodian without
/// a report has lost the tenant's data, so it lacks its share, too.
fn collect_reports(tenant: &TenantState, lacking: &BTreeMap<NodeId, Option<Vec<EpochRef>>>) -> ShareReports {
    let mut reports = ShareReports { fenced: tenant.cloned.clone(), ..ShareReports::default() };
    for root in tenant.kept_roots() {
        for (place, committee) in (0u8..).zip(&root.committees) {
            for member in &committee.spec.members {
                match lacking.get(member) {
                    Some(Some(lacking)) => {
                        let here = lacking.iter().filter(|of| (of.root, of.committee) == (root.id, place));
                        reports.lacking.extend(here.map(|of| (*member, *of)));
                    }
                    Some(None) => {
                        let share = EpochRef { root: root.id, committee: place, epoch: committee.epoch };
                        reports.lacking.push((*member, share));
                    }
                    None => drop(reports.silent.insert(*member)),
                }
            }
        }
    }
    reports
}

/// The result of `keymesh root repair`.
#[derive(Debug, Serialize)]
pub struct RepairReport {
    lacking: Vec<MissingShare>,
    /// Custodians that did not answer.
    not_reached: Vec<String>,
    /// The time that the command waited, if requested.
    waited_ms: Option<u64>,
}

/// A share that a custodian lacks.
#[derive(Debug, Serialize)]
struct MissingShare {
    /// The custodian's name.
    node: String,
    root: RootId,
    /// Counted from 1.
    committee: u8,
    epoch: u32,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    fenced: bool,
}

impl RepairReport {
    fn of(reports: &ShareReports, names: &Names, waited: Option<Duration>) -> Self {
        let missing = |(node, of): &(NodeId, EpochRef)| MissingShare {
            node: names.name(node),
            root: of.root,
            committee: of.committee + 1,
            epoch: of.epoch,
            fenced: reports.fenced.contains(node),
        };
        Self {
            lacking: reports.lacking.iter().map(missing).collect(),
            not_reached: names.list(&reports.silent),
            waited_ms: waited.map(|waited| u64::try_from(waited.as_millis()).unwrap_or(u64::MAX)),
        }
    }

    fn describe(&self) -> String {
        let missing = |MissingShare { node, root, committee, epoch, fenced }: &MissingShare| {
            let next = match fenced {
                true => "it gets none, because two machines used its identity. Replace it with `keymesh node replace`",
                false => "it is requesting it from the others",
            };
            format!("{node} lacks its share of epoch {epoch} of root {root}, committee {committee}; {next}")
        };
        let mut lines: Vec<String> = self.lacking.iter().map(missing).collect();
        if lines.is_empty() {
            lines.push("every custodian that answers has its shares".to_owned());
        }
        if !self.not_reached.is_empty() {
            lines.push(format!("not reached: {}", list_words(&self.not_reached)));
        }
        lines.join("\n")
    }
}

impl Render for RepairReport {
    fn text(&self, _: &View) -> String {
        self.describe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn missing_shares() {
        let (n2, n3) = (NodeId::from_bytes([2; 32]), NodeId::from_bytes([3; 32]));
        let names = Names::default().with(n2, "n2".into()).with(n3, "n3".into());
        let share = EpochRef { root: RootId::from_bytes([2; 32]), committee: 0, epoch: 2 };
        let reports =
            ShareReports { lacking: vec![(n2, share)], silent: BTreeSet::from([n3]), fenced: BTreeSet::new() };
        assert_matches("root-repair", &RepairReport::of(&reports, &names, None));
        let waited = Some(Duration::from_millis(1500));
        assert_matches("root-repair-wait", &RepairReport::of(&ShareReports::default(), &names, waited));
    }
}
