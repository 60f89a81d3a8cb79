//! The texts of `keymesh status` and `keymesh digest`.

use std::collections::BTreeMap;

use keymesh_advisor::conditions::Severity;
use keymesh_wire::api::Status;
use keymesh_wire::time::{Millis, WallTime};

use super::conditions::ConditionReport;
use super::connections::reach;
use super::nodes::{nodes_table, summary_table, zones_table};
use super::{DigestReport, DocumentReport, HeldDocument, MANY, MeshStatus, NodeAnswer, NodeReport};
use crate::report::recovery_sets::LastDrill;
use crate::report::removed_nodes::erasable;
use crate::text::Render;
use crate::text::format::{abridged, count, list_words, printable};
use crate::text::ids::{short, shorten_ids};
use crate::text::natural_order::{NaturalKey, natural_key};
use crate::text::table::Table;
use crate::text::time::moment;
use crate::text::view::{Detail, View};

impl Render for MeshStatus {
    fn text(&self, view: &View) -> String {
        if view.is_full() { self.full(view) } else { self.summary(view) }
    }
}

impl MeshStatus {
    /// Lists the newest verified backup of each document, the oldest first.
    fn backups(&self, view: &View) -> String {
        let mut backups: Vec<(Option<WallTime>, &str)> =
            self.documents.iter().map(|held| (held.backup.map(|backup| backup.created), held.name.as_str())).collect();
        backups.sort_unstable();
        let mut table = Table::new(["DOCUMENT", "LAST VERIFIED BACKUP"]);
        for (created, name) in backups.iter().take(MANY) {
            table.row([printable(name), created.map_or_else(|| "never".to_owned(), moment)]);
        }
        let more = backups.len().saturating_sub(MANY);
        let table = table.text(view, "no documents");
        if more > 0 { format!("{table}\nand {more} with newer backups") } else { table }
    }

    /// Describes how far the continuous backup of each node reaches, at its slowest destination.
    fn continuous_line(&self) -> Option<String> {
        let answered = || self.nodes.iter().filter(|node| node.status().is_some());
        let lag = |node: &NodeReport| {
            let slowest = node.continuous_backups.iter().max_by_key(|backup| (backup.reach.is_none(), backup.lag));
            let lag = match slowest {
                None => "none".to_owned(),
                Some(_) if node.lacks_ciphertexts() => "may lack ciphertexts".to_owned(),
                Some(backup)
                    if backup.reach.is_none() && node.continuous_backups.iter().any(|one| one.reach.is_some()) =>
                {
                    "complete at only some destinations".to_owned()
                }
                Some(backup) if backup.reach.is_none() => "no complete base yet".to_owned(),
                Some(backup) => format!("{} s ago", backup.lag.0 / 1000),
            };
            format!("{} {lag}", printable(&node.name))
        };
        let lags: Vec<String> = answered().map(lag).collect();
        let has_any = answered().any(|node| !node.continuous_backups.is_empty());
        has_any.then(|| format!("continuous backups, complete up to: {}", abridged(&lags)))
    }

    /// Describes the last drills of recovery holders.
    fn drill_lines(&self) -> impl Iterator<Item = String> {
        self.drills.iter().map(|LastDrill { tenant, last_drill, .. }| {
            let (holders, by) = (printable(&list_words(&last_drill.holders)), printable(&last_drill.by));
            let time = moment(last_drill.time);
            format!("last recovery drill of {}: {time}, by {holders}, according to {by}", printable(tenant))
        })
    }

    /// Describes the disks that may be erased, and the accepted warnings.
    fn side_notes(&self) -> impl Iterator<Item = String> {
        erasable(&self.removed_nodes).into_iter().chain(self.notes.iter().cloned()).map(|line| printable(&line))
    }

    /// Replaces the ids of nodes in a warning by their names, and shortens other ids.
    fn readable(&self, warning: &str) -> String {
        let named = self.nodes.iter().fold(warning.to_owned(), |text, node| match node.node() {
            Some(id) => text.replace(&id.to_string(), &printable(&node.name)),
            None => text,
        });
        shorten_ids(&named)
    }

    /// Describes what needs attention, the most urgent first, after a label. Equal notes share a line.
    fn attention(&self) -> Vec<String> {
        let line = |equal: &[ConditionReport]| {
            let subjects: Vec<String> = equal.iter().map(|one| one.subject.clone()).collect();
            let all = ConditionReport { subject: subjects.join(", "), ..equal[0].clone() };
            let label = if is_note(&all) { "NOTE" } else { "WARNING" };
            format!("{label}: {}", self.readable(&printable(&all.line())))
        };
        self.conditions
            .chunk_by(|one, next| is_note(one) && one.what == next.what && one.remedy == next.remedy)
            .map(line)
            .collect()
    }

    fn summary(&self, view: &View) -> String {
        let inside = self.nodes.iter().filter(|node| matches!(node.answer, NodeAnswer::Inside { .. })).count();
        let (all, answered) = (self.nodes.len() - inside, self.nodes.iter().filter(|node| node.reachable).count());
        let name = self.name.clone().unwrap_or_else(|| view.ids([self.mesh]).show(&self.mesh));
        let attention = self.attention();
        let warnings = match self.conditions.iter().filter(|one| !is_note(one)).count() {
            0 => "no warnings".to_owned(),
            warnings => count(warnings, "warning"),
        };
        let inside = if inside > 0 { format!(", and {inside} are connected to them") } else { String::new() };
        let mut parts = vec![format!(
            "{}\nmesh {name}: {warnings}; {answered} of {} answered{inside}",
            printable(&self.answer),
            count(all, "node")
        )];
        if !attention.is_empty() {
            parts.push(attention.join("\n"));
        }
        parts.push(match all > MANY {
            true => zones_table(&self.nodes).text(view, ""),
            false => summary_table(&self.nodes, view).text(view, ""),
        });
        parts.push(self.backups(view));
        // Documents that differ are among the warnings.
        let equal = self.documents.iter().filter(|document| document.equal);
        let equal: Vec<String> = equal.map(|document| document.name.clone()).collect();
        let mut lines = Vec::new();
        if !equal.is_empty() {
            lines.push(format!("documents with the same content on all their nodes: {}", printable(&abridged(&equal))));
        }
        lines.extend(self.continuous_line());
        lines.extend(self.drill_lines());
        lines.extend(self.side_notes());
        let leases: usize = self.nodes.iter().filter_map(NodeReport::status).map(|status| status.leases.len()).sum();
        lines.push(format!("{}; `keymesh status --all` shows them, connections and digests", count(leases, "lease")));
        parts.push(lines.join("\n"));
        parts.join("\n\n")
    }

    fn full(&self, view: &View) -> String {
        // The flag lists every node and every document at every node, also for scripts.
        let summed = self.nodes.len() > MANY && view.detail != Detail::All;
        let reached: Vec<(&NodeReport, &Status)> =
            self.nodes.iter().filter_map(|node| Some((node, node.status()?))).collect();
        let title = match &self.name {
            Some(name) => format!("mesh {name}, {}", self.mesh),
            None => format!("mesh {}", self.mesh),
        };
        let nodes = count(self.nodes.len(), "node");
        let mut parts = vec![format!("{}\n{title}\n{nodes}, {} answered", printable(&self.answer), reached.len())];
        let attention: Vec<String> = self.attention().iter().map(|line| format!("  {line}")).collect();
        parts.push(match attention.is_empty() {
            true => "no warnings".to_owned(),
            false => format!("warnings\n{}", attention.join("\n")),
        });
        if summed {
            parts.push(zones_table(&self.nodes).text(view, ""));
            let attention = |node: &&NodeReport| match node.status() {
                Some(status) => status.card.is_none(),
                None => !node.is_up(),
            };
            let attention: Vec<&NodeReport> = self.nodes.iter().filter(attention).collect();
            parts.extend((!attention.is_empty()).then(|| nodes_table(&attention, view)));
        } else {
            parts.push(nodes_table(&self.nodes.iter().collect::<Vec<_>>(), view));
        }
        parts.push(reach(&self.nodes, summed, view));
        parts.push(documents_table(&self.documents, view.detail == Detail::All).text(view, "no documents"));
        parts.push(self.backups(view));
        parts.extend(self.continuous_line());
        parts.extend(self.drill_lines());
        parts.extend(self.side_notes().reduce(|lines, line| format!("{lines}\n{line}")));
        parts.push(leases_table(&reached, &self.documents, summed, view).text(view, "no leases"));
        if !self.pending_revocations.is_empty() {
            let lines = self.pending_revocations.iter().map(|one| format!("  {}: {}", one.name, one.describe()));
            parts.push(format!("pending revocations\n{}", lines.collect::<Vec<_>>().join("\n")));
        }
        parts.join("\n\n")
    }
}

impl Render for DigestReport {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["DOCUMENT", "NODE", "STATEMENTS", "DIGEST", ""]);
        for document in &self.documents {
            for (node, held) in &document.nodes {
                table.row([
                    document.name.clone(),
                    node.name().to_owned(),
                    held.statements.to_string(),
                    held.digest.clone(),
                    verdict(document),
                ]);
            }
        }
        let mut text = table.text(view, "no documents");
        for node in &self.unreachable {
            text.push_str(&format!("\n{node} does not answer"));
        }
        for document in self.documents.iter().filter(|document| !document.missing.is_empty()) {
            let (missing, name) = (list_words(&document.missing), &document.name);
            text.push_str(&format!("\n{name} is placed on {missing}, but missing there"));
        }
        text
    }

    fn is_bad(&self) -> bool {
        self.check && (!self.equal || !self.unreachable.is_empty())
    }
}

fn is_note(condition: &ConditionReport) -> bool {
    condition.severity == Severity::Info.name()
}

fn verdict(document: &DocumentReport) -> String {
    let verdict = match (document.equal, document.nodes.len()) {
        (false, _) => "DIFFERENT",
        (true, 1) => "only here",
        (true, _) if !document.missing.is_empty() => "MISSING elsewhere",
        (true, _) => "equal",
    };
    match document.nodes.values().map(|held| held.block).max() {
        None | Some(0) => verdict.to_owned(),
        Some(block) => format!("{verdict}, rights final (block {block})"),
    }
}

fn documents_table(documents: &[DocumentReport], all: bool) -> Table {
    let mut table = Table::new(["DOCUMENT", "AT", "STATEMENTS", "WAITING", "DIGEST", ""]);
    for document in documents {
        if document.equal && !all {
            let any = document.nodes.values().next();
            let waiting: usize = document.nodes.values().map(|held| held.waiting).sum();
            table.row([
                document.name.clone(),
                count(document.nodes.len(), "node"),
                any.map_or(0, |held| held.statements).to_string(),
                waiting.to_string(),
                any.map_or_else(String::new, |held| held.digest.chars().take(16).collect()),
                verdict(document),
            ]);
            continue;
        }
        // With many nodes, those with equal data share a row, unless the user passed --all.
        let mut groups: Vec<(Vec<String>, &HeldDocument)> = Vec::new();
        for (node, held) in &document.nodes {
            let same = |(_, known): &&mut (Vec<String>, &HeldDocument)| known.digest == held.digest;
            match groups.iter_mut().find(same).filter(|_| !all && document.nodes.len() > MANY) {
                Some((nodes, _)) => nodes.push(node.name().to_owned()),
                None => groups.push((vec![node.name().to_owned()], held)),
            }
        }
        for (nodes, held) in groups {
            table.row([
                document.name.clone(),
                abridged(&nodes),
                held.statements.to_string(),
                held.waiting.to_string(),
                held.digest.chars().take(16).collect(),
                verdict(document),
            ]);
        }
    }
    table
}

/// The key by which leases are grouped into rows.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Leased {
    tenant: NaturalKey,
    keyring: NaturalKey,
    generation: u32,
    /// Separates keyrings with the same name, and nodes if each has its own row.
    apart: String,
}

/// Lists leases by tenant, keyring and generation. If `summed`, all nodes with the same lease share a row.
fn leases_table(reached: &[(&NodeReport, &Status)], documents: &[DocumentReport], summed: bool, view: &View) -> Table {
    let mut leases: BTreeMap<Leased, (Vec<String>, Millis)> = BTreeMap::new();
    for (node, status) in reached {
        for lease in &status.leases {
            let document = documents.iter().find(|held| held.document == lease.tenant.into());
            let tenant = document.map_or_else(|| short(&lease.tenant), |held| held.name.clone());
            let apart = if summed { lease.keyring.to_string() } else { format!("{} {}", lease.keyring, node.name) };
            let keyring = natural_key(lease.name.as_str());
            let row = Leased { tenant: natural_key(tenant), keyring, generation: lease.generation, apart };
            let (nodes, remaining) = leases.entry(row).or_insert_with(|| (Vec::new(), lease.remaining));
            nodes.push(node.name.clone());
            *remaining = (*remaining).max(lease.remaining);
        }
    }
    let mut table = Table::new(["LEASE", "AT", "GENERATION", "REMAINING", "TENANT"]);
    for (Leased { tenant, keyring, generation, .. }, (nodes, remaining)) in leases {
        let (keyring, tenant) = (keyring.name().to_owned(), tenant.name().to_owned());
        table.row([keyring, abridged(&nodes), generation.to_string(), view.span(remaining), tenant]);
    }
    table
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use keymesh_advisor::conditions::{Condition, Finding, Subject, answer, of_survey, public};
    use keymesh_wire::api::ConditionStatus;
    use keymesh_wire::body::Subject as Revoked;
    use keymesh_wire::ids::{MeshId, StatementId, TenantId};

    use super::*;
    use crate::report::status::conditions::{Places, releases, reports, surroundings, survey};
    use crate::report::status::tests::healthy;
    use crate::report::status::{self, PendingRevocation, compare};
    use crate::testing::golden::{assert_fits_on_a_screen, assert_matches};
    use crate::testing::reports::{answering, silent};
    use crate::testing::values::{before, facts, words};

    #[test]
    fn documents_that_differ_are_listed_by_node() {
        let same = compare(&[answering(1, "aa", vec![]), answering(2, "aa", vec![])]);
        assert!(same[0].equal);
        let differ = compare(&[answering(1, "aa", vec![]), answering(2, "bb", vec![])]);
        assert_eq!(verdict(&differ[0]), "DIFFERENT");
        let table = documents_table(&differ, false).text(&View { width: None, detail: Detail::All }, "");
        assert!(table.contains("n1") && table.contains("n2"), "{table}");
    }

    /// Returns the status of a mesh with these nodes, as if the user could read no document.
    fn mesh(nodes: Vec<NodeReport>, pending_revocations: Vec<PendingRevocation>) -> MeshStatus {
        let documents = status::compare(&nodes);
        let around = surroundings(&nodes, BTreeMap::new(), WallTime(1));
        let found = of_survey(&survey(&nodes, &documents, &around.up));
        let tenants = documents.iter().map(|held| (held.document.into(), held.name.clone())).collect();
        let places = Places { mesh: "demo".into(), tenants };
        let conditions = reports(&nodes, &places, &BTreeSet::new(), &found);
        let releases = releases(&nodes, &places, &BTreeSet::new(), &found);
        MeshStatus {
            mesh: MeshId::from_bytes([1; 32]),
            documents,
            warnings: conditions.iter().map(ConditionReport::line).collect(),
            conditions,
            machines_get_keys: releases.iter().map(|(tenant, releases)| (tenant.clone(), releases.name())).collect(),
            answer: answer(&releases),
            nodes,
            pending_revocations,
            drills: Vec::new(),
            unread: BTreeMap::new(),
            removed_nodes: Vec::new(),
            notes: Vec::new(),
            name: Some("demo".into()),
        }
    }

    #[test]
    fn status_of_a_healthy_mesh() {
        let status = mesh(healthy(5), Vec::new());
        assert_matches("status", &status);
        assert_fits_on_a_screen(&status);
    }

    #[test]
    fn status_of_a_mesh_with_problems() {
        let mut nodes = healthy(2);
        nodes.push(silent(3));
        for node in nodes.iter_mut().take(2) {
            let NodeAnswer::Status { status, .. } = &mut node.answer else { continue };
            let condition = Condition::with_code("old-backup").expect("a row");
            let finding = Finding::new(condition, Subject::Tenant(TenantId::from_bytes([9; 32])), String::new());
            status.conditions = public(&[finding]).iter().map(ConditionStatus::from).collect();
            status.warnings.push("cannot decode a message".to_owned());
        }
        let revocation = PendingRevocation {
            tenant: TenantId::from_bytes([9; 32]),
            name: "acme".into(),
            statement: StatementId::from_bytes([5; 32]),
            subject: Revoked::Instance(facts("i-0abc").instance),
            missing: words(&["n3"]),
            time: before(1),
        };
        assert_matches("status-problems", &mesh(nodes, vec![revocation]));
    }

    #[test]
    fn digests() {
        let nodes = healthy(2);
        let documents = status::compare(&nodes);
        assert_matches("digest", &DigestReport { equal: true, unreachable: words(&["n3"]), documents, check: false });
    }

    #[test]
    fn equal_notes_share_a_line_and_are_no_warnings() {
        let note = |node: &str| {
            let [code, severity, subject, what, remedy] =
                ["unprotected-key", "info", node, "plain key", ""].map(str::to_owned);
            ConditionReport { code, severity, subject, what, remedy }
        };
        let status = MeshStatus { conditions: ["n1", "n2"].map(note).into(), ..mesh(healthy(2), Vec::new()) };
        assert_eq!(status.attention(), ["NOTE: n1, n2: plain key"]);
        assert!(status.summary(&View { width: Some(100), detail: Detail::Summary }).contains("no warnings"));
    }
}
