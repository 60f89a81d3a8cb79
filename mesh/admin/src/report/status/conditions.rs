//! What needs attention: the conditions that follow from the documents, from a comparison of the nodes' reports, and
//! from what nodes found themselves.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::list::{
    KEYS_WITHOUT_BACKUP, LOCKED_OUT, MISSING_CIPHERTEXTS, NEWER_TENANTS, NOT_SERVING, OPEN_WORK, REPORTED,
};
use keymesh_advisor::conditions::{Check, Condition, Finding, Releases, Severity, Stops, Subject, Survey, joined};
use keymesh_advisor::situation::{Hindrance, Observations, Surroundings};
use keymesh_wire::api::{ConditionStatus, HaltStatus, Status};
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{DocumentId, NodeId, RootId, TenantId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::connections::describe_missing_connections;
use super::{DocumentReport, NodeAnswer, NodeReport, how_to_reconnect, is_lost, missing_connections};

/// A condition that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConditionReport {
    /// Its name in the manual, in metrics and in alerts.
    pub code: String,
    /// `critical`, `warning` or `info`.
    pub severity: String,
    /// The mesh, tenant or node that it is about.
    pub subject: String,
    pub what: String,
    pub remedy: String,
}

impl ConditionReport {
    /// Describes the condition and its remedy in one line.
    pub fn line(&self) -> String {
        joined(&format!("{}: {}", self.subject, self.what), &self.remedy)
    }

    /// Sorts the most urgent conditions first. Codes of newer versions come last among those of the same severity.
    fn order(&self) -> (usize, usize) {
        let severities = [Severity::Critical, Severity::Warning, Severity::Info];
        let severity = severities.iter().position(|severity| severity.name() == self.severity);
        let place = Condition::with_code(&self.code).map_or(usize::MAX, Condition::place);
        (severity.unwrap_or(severities.len()), place)
    }
}

/// The names of the mesh and of its tenants.
#[derive(Debug, Clone, Default)]
pub struct Places {
    pub mesh: String,
    pub tenants: BTreeMap<TenantId, String>,
}

impl Places {
    fn tenant(&self, id: &TenantId) -> String {
        self.tenants.get(id).cloned().unwrap_or_else(|| id.to_string())
    }

    /// Returns what was found in the documents that the user may read, and by comparing nodes.
    fn report(&self, finding: &Finding) -> ConditionReport {
        let condition = finding.condition;
        let (subject, remedy) = match finding.subject {
            Subject::Tenant(tenant) => {
                let name = self.tenant(&tenant);
                (format!("tenant {name}"), finding.remedy(&name))
            }
            Subject::Mesh | Subject::Node => (format!("mesh {}", self.mesh), condition.remedy.to_owned()),
        };
        ConditionReport {
            code: condition.code.to_owned(),
            severity: condition.severity.name().to_owned(),
            subject,
            what: finding.text(),
            remedy,
        }
    }
}

/// Returns all conditions, the most urgent first. `found` follows from the documents that the user may read: the mesh's
/// and those of the tenants in `read`. For other tenants, the nodes' own findings count.
pub fn reports(
    nodes: &[NodeReport],
    places: &Places,
    read: &BTreeSet<TenantId>,
    found: &[Finding],
) -> Vec<ConditionReport> {
    let mut reports: Vec<ConditionReport> = found.iter().map(|finding| places.report(finding)).collect();
    for (node, status) in nodes.iter().filter_map(|node| Some((node, node.status()?))) {
        reports.extend(events(status).map(|event| ConditionReport {
            code: REPORTED.to_owned(),
            severity: Severity::Warning.name().to_owned(),
            subject: node.name.clone(),
            what: event.clone(),
            remedy: String::new(),
        }));
        let conditions = status.conditions.iter();
        reports.extend(conditions.flat_map(|condition| found_by((node, nodes), condition, places, read, found)));
    }
    // Open work comes in the order in which admins should do it.
    let text = |report: &ConditionReport| (report.code != OPEN_WORK).then(|| report.what.clone());
    reports.sort_by_cached_key(|report| (report.order(), report.subject.clone(), text(report)));
    reports.dedup();
    reports
}

/// Returns the warnings of a node that are not among its conditions.
fn events(status: &Status) -> impl Iterator<Item = &String> {
    let is_condition = |warning: &String| {
        // For scripts, a node that serves no agents also gives the bare reason.
        let is_reason = |one: &ConditionStatus| one.code == NOT_SERVING && one.what.ends_with(warning);
        status.conditions.iter().any(|one| joined(&one.what, &one.remedy) == *warning || is_reason(one))
    };
    status.warnings.iter().filter(move |warning| !is_condition(warning))
}

/// Returns what a node found, unless this command has found it itself, with more details. A node that is cut off releases no
/// keys although this command sees no reason, so that counts for all tenants.
fn found_by(
    (node, nodes): (&NodeReport, &[NodeReport]),
    condition: &ConditionStatus,
    places: &Places,
    read: &BTreeSet<TenantId>,
    found: &[Finding],
) -> Vec<ConditionReport> {
    let known = Condition::with_code(&condition.code);
    if known.is_some_and(|known| matches!(known.check, Check::Mesh(_)) || known.code == REPORTED) {
        return Vec::new();
    }
    let report = |subject: String, what: &str, remedy: String| ConditionReport {
        code: condition.code.clone(),
        severity: condition.severity.clone(),
        subject,
        what: what.to_owned(),
        remedy,
    };
    if condition.tenants.is_empty() {
        return vec![report(node.name.clone(), &condition.what, condition.remedy.clone())];
    }
    let of_tenant = |tenant: &TenantId| {
        let name = places.tenant(tenant);
        let what = known.map_or(condition.what.as_str(), |known| known.sentence);
        let remedy = known.map_or_else(|| condition.remedy.clone(), |known| known.remedy_for(&name));
        let at_node = if read.contains(tenant) { format!(", seen from {}", node.name) } else { String::new() };
        report(format!("tenant {name}{at_node}"), what, remedy)
    };
    let is_new = |tenant: &&TenantId| {
        let is_known = found
            .iter()
            .any(|one| one.condition.code == condition.code && one.subject.tenant().as_ref() == Some(*tenant));
        !read.contains(tenant) || (known.is_some_and(depends_on_node) && !is_known)
    };
    // A node knows only its own backup.
    let is_true = |tenant: &&TenantId| condition.code != KEYS_WITHOUT_BACKUP || !is_backed_up(nodes, **tenant);
    condition.tenants.iter().filter(is_new).filter(is_true).map(of_tenant).collect()
}

/// Returns true if a node gets all statements of a tenant, and has a current backup.
fn is_backed_up(nodes: &[NodeReport], tenant: TenantId) -> bool {
    let writers = nodes.iter().filter(|node| node.continuous_backups.iter().any(|backup| backup.is_current()));
    writers.filter_map(NodeReport::status).any(|status| keeps_up(status, nodes, tenant))
}

/// Returns true if a node has a tenant, and reaches all nodes that have more of its statements.
fn keeps_up(status: &Status, nodes: &[NodeReport], tenant: TenantId) -> bool {
    let statements =
        |of: &Status| of.documents.iter().find(|held| held.document == tenant.into()).map(|held| held.statements);
    let (own, reached) = (statements(status), reached_by(status));
    let mut others = nodes.iter().filter_map(NodeReport::status);
    own.is_some() && others.all(|other| reached.contains(&other.node) || statements(other) <= own)
}

/// Returns the nodes' backups, and the nodes that did not answer.
pub(crate) fn observations(nodes: &[NodeReport]) -> Observations {
    let mut seen = Observations::default();
    for node in nodes {
        match &node.answer {
            NodeAnswer::Status { status, .. } => _ = seen.backups.insert(status.node, node.continuous_backups.clone()),
            NodeAnswer::Error { node, .. } => seen.doubtful.extend(node),
            NodeAnswer::Inside { .. } => {}
        }
    }
    seen.doubtful.retain(|node| !seen.backups.contains_key(node));
    seen
}

/// Returns what the nodes' reports say about the nodes.
pub fn surroundings(nodes: &[NodeReport], names: BTreeMap<NodeId, String>, now: WallTime) -> Surroundings {
    let statuses = || nodes.iter().filter_map(NodeReport::status);
    let answering = nodes.iter().filter(|node| node.is_up()).filter_map(NodeReport::node);
    let up = answering.chain(statuses().flat_map(reached_by)).collect();
    let not_serving = statuses().filter(|status| status.card.is_none() || has_condition(status, NOT_SERVING));
    let lacking = |status: &Status| -> Vec<(NodeId, RootId)> {
        let lacking = status.documents.iter().flat_map(|document| &document.lacking);
        lacking.map(|share| (status.node, share.root)).collect()
    };
    let reason = |node: &NodeReport| match &node.answer {
        NodeAnswer::Error { node: Some(id), error } => Some((*id, error.clone())),
        NodeAnswer::Error { node: None, .. } | NodeAnswer::Status { .. } | NodeAnswer::Inside { .. } => None,
    };
    Surroundings {
        now,
        up,
        is_assumed: false,
        names,
        reasons: nodes.iter().filter_map(reason).collect(),
        without_share: statuses().flat_map(lacking).collect(),
        without_token: statuses()
            .filter(|status| has_condition(status, "unusable-token"))
            .map(|status| status.node)
            .collect(),
        without_lease: BTreeSet::new(),
        locked_out: BTreeSet::new(),
        removed: BTreeSet::new(),
        backed_up: nodes.iter().filter_map(|node| node.node().zip(node.backup_reach())).collect(),
        levels: statuses().map(|status| (status.node, status.level)).collect(),
        hindered: not_serving.map(|status| (status.node, Hindrance::NotServing)).collect(),
    }
}

/// Returns a node, and the nodes that it reaches.
pub(crate) fn reached_by(status: &Status) -> BTreeSet<NodeId> {
    status.peers.iter().filter(|peer| !is_lost(peer)).map(|peer| peer.node).chain([status.node]).collect()
}

/// Adds what the nodes report about one tenant to their [`surroundings`].
pub fn in_tenant(around: &Surroundings, nodes: &[NodeReport], tenant: TenantId) -> Surroundings {
    let mut around = around.clone();
    for status in nodes.iter().filter_map(NodeReport::status) {
        let hindrance = match status.documents.iter().find(|held| held.document == tenant.into()) {
            Some(held) => held.fenced.then_some(Hindrance::Fenced),
            // A node that waits for disk space may not report its documents.
            None => (!status.documents.is_empty()).then_some(Hindrance::WithoutData),
        };
        if !keeps_up(status, nodes, tenant) {
            around.backed_up.remove(&status.node);
        }
        if let Some(hindrance) = hindrance {
            around.hindered.entry(status.node).or_insert(hindrance);
        }
    }
    around
}

fn has_condition(status: &Status, code: &str) -> bool {
    status.conditions.iter().any(|condition| condition.code == code)
}

/// Compares the nodes' reports. The caller adds what follows from documents.
pub(crate) fn survey(nodes: &[NodeReport], documents: &[DocumentReport], up: &BTreeSet<NodeId>) -> Survey {
    let mut survey = Survey::default();
    let mut versions: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for NodeReport { name, answer, .. } in nodes {
        let status = match answer {
            NodeAnswer::Status { status, .. } => status,
            // Other nodes reach it, so it is no silent node.
            NodeAnswer::Error { node, error } => {
                if node.is_none_or(|node| up.contains(&node)) {
                    survey.unchecked.push(format!("{name} does not answer this computer: {error}"));
                }
                continue;
            }
            NodeAnswer::Inside { .. } => continue,
        };
        versions.entry(format!("{} (level {})", status.version, status.level)).or_default().push(name.clone());
    }
    survey.differing = documents.iter().filter(|held| !held.equal).map(|held| held.name.clone()).collect();
    survey.reconnect = how_to_reconnect(nodes);
    let answers: BTreeSet<&str> = nodes.iter().filter(|node| node.is_up()).map(|node| node.name.as_str()).collect();
    let mut missing = missing_connections(nodes);
    missing.retain(|(_, to)| answers.contains(to.as_str()));
    survey.unconnected = describe_missing_connections(&missing);
    let versions = versions.into_iter().map(|(version, nodes)| format!("{version} on {}", nodes.join(", ")));
    survey.versions = versions.collect();
    survey
}

/// Returns the tenants about which nothing is known: the user may not read them, and none of their nodes answers.
pub(crate) fn unknown_tenants<'p>(
    nodes: &[NodeReport],
    places: &'p Places,
    read: &BTreeSet<TenantId>,
) -> impl Iterator<Item = &'p String> {
    let reporting = nodes.iter().filter_map(NodeReport::status);
    let known: BTreeSet<DocumentId> =
        reporting.flat_map(|status| &status.documents).map(|held| held.document).collect();
    let is_unknown = move |tenant: &TenantId| !read.contains(tenant) && !known.contains(&(*tenant).into());
    let unknown: Vec<&String> =
        places.tenants.iter().filter(|(tenant, _)| is_unknown(tenant)).map(|(_, name)| name).collect();
    unknown.into_iter()
}

/// Returns the nodes that did not answer, although a peer reports a connection to them.
pub(crate) fn silent_but_connected(nodes: &[NodeReport]) -> BTreeSet<NodeId> {
    &observations(nodes).doubtful & &nodes.iter().filter_map(NodeReport::status).flat_map(reached_by).collect()
}

/// Returns whether machines get the keys of each tenant. `found` follows from the documents that the user may read, which
/// are the mesh's and those of the tenants in `read`.
pub fn releases(
    nodes: &[NodeReport],
    places: &Places,
    read: &BTreeSet<TenantId>,
    found: &[Finding],
) -> Vec<(String, Releases)> {
    let of_tenant = |(tenant, name): (&TenantId, &String)| {
        let leases = nodes.iter().filter_map(NodeReport::status).flat_map(|status| &status.leases);
        let leases: Option<Millis> = leases.filter(|lease| lease.tenant == *tenant).map(|lease| lease.remaining).max();
        let concerns = |finding: &&Finding| finding.subject.tenant().is_none_or(|about| about == *tenant);
        let refusals = Condition::with_code(LOCKED_OUT).filter(|_| has_locked_out_machines(nodes, tenant));
        let own =
            Releases::under(found.iter().filter(concerns).map(|finding| finding.condition).chain(refusals), leases);
        // One node that releases the keys is enough.
        let holders = nodes.iter().filter_map(NodeReport::status).filter(|status| {
            status.documents.is_empty() || status.documents.iter().any(|held| held.document == (*tenant).into())
        });
        // Nodes count all custodians that are connected. Without the tenant, it is unknown whether enough of them serve.
        let hindered = holders.clone().filter(|status| has_condition(status, NOT_SERVING)).count();
        let is_doubtful = !read.contains(tenant) && 2 * hindered > holders.clone().count();
        let own = if is_doubtful { own.max(Releases::Unknown) } else { own };
        let best = holders.map(|status| seen_by(status, tenant, read.contains(tenant), leases)).min();
        (name.clone(), own.max(best.unwrap_or(Releases::Unknown)))
    };
    places.tenants.iter().map(of_tenant).collect()
}

/// Returns true if any node reports that a tenant's policies lock out machines. Only the nodes that they asked know it.
pub(crate) fn has_locked_out_machines(nodes: &[NodeReport], tenant: &TenantId) -> bool {
    let mut reported = nodes.iter().filter_map(NodeReport::status).flat_map(|status| status.conditions.iter());
    reported.any(|one| one.code == LOCKED_OUT && one.tenants.contains(tenant))
}

/// Returns true if nodes can differ in a condition. All others follow from the documents.
fn depends_on_node(condition: &Condition) -> bool {
    condition.stops == Some(Stops::AfterLeases)
        || [LOCKED_OUT, MISSING_CIPHERTEXTS].contains(&condition.code)
        || matches!(condition.check, Check::Node(_) | Check::Limit(_))
}

/// Returns whether machines get the keys of a tenant from this node. If the user has read the tenant, a node of an earlier
/// version, which reports no conditions, counts as serving.
fn seen_by(status: &Status, tenant: &TenantId, is_read: bool, leases: Option<Millis>) -> Releases {
    if status.card.is_none() {
        return Releases::Stopped;
    }
    // It does not say which tenants it cannot serve.
    if !is_read && has_condition(status, NEWER_TENANTS) {
        return Releases::Unknown;
    }
    let concerns = |condition: &&ConditionStatus| condition.tenants.is_empty() || condition.tenants.contains(tenant);
    let known = status.conditions.iter().filter(concerns).filter_map(|one| Condition::with_code(&one.code));
    // The documents that the user has read can be newer than what the node found.
    Releases::under(known.filter(|condition| !is_read || depends_on_node(condition)), leases).max(halts(status, tenant))
}

/// Returns the effect of the halts that a node knows. It reports them at once, but as conditions only seconds later.
fn halts(status: &Status, tenant: &TenantId) -> Releases {
    let held = status.documents.iter().filter(|held| held.document == (*tenant).into());
    let active = held.flat_map(|held| &held.halts).filter(|halt| halt.until.is_none_or(|until| status.time < until));
    let effect = |halt: &HaltStatus| if halt.scope == Scope::Tenant { Releases::Stopped } else { Releases::Part };
    active.map(effect).max().unwrap_or(Releases::Work)
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::conditions;
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::report::status::compare;
    use crate::report::status::tests::peer;
    use crate::testing::reports::{answering, silent};

    /// The tenant in the reports of [`answering`].
    const ACME: TenantId = TenantId::from_bytes([9; 32]);

    fn places() -> Places {
        Places { mesh: "demo".into(), tenants: BTreeMap::from([(ACME, "acme".into())]) }
    }

    /// Returns a node that reports a condition.
    fn reporting(number: u8, code: &str, tenants: Vec<TenantId>) -> NodeReport {
        let condition = Condition::with_code(code).expect("a row");
        let what = if tenants.is_empty() { "this node is limited" } else { "1 tenant: …" };
        let mut node = answering(number, "aa", vec![]);
        if let NodeAnswer::Status { status, .. } = &mut node.answer {
            status.card = Some(crate::report::status::tests::card(number));
            status.warnings = vec![joined(what, condition.remedy), "an event".into()];
            status.conditions = vec![ConditionStatus {
                code: code.into(),
                severity: condition.severity.name().into(),
                what: what.into(),
                remedy: condition.remedy.into(),
                tenants,
            }];
        }
        node
    }

    #[test]
    fn a_silent_node_is_missing_unless_others_reach_it() {
        let around = |reaches| {
            let nodes = [answering(1, "aa", vec![peer(2, true), peer(3, reaches)]), silent(3)];
            let around = surroundings(&nodes, BTreeMap::new(), WallTime(1));
            let survey = survey(&nodes, &compare(&nodes), &around.up);
            (around.up.len(), survey.unchecked.len(), around.reasons.len())
        };
        assert_eq!(around(false), (2, 0, 1));
        assert_eq!(around(true), (3, 1, 1), "its own conditions are unknown");
    }

    #[test]
    fn nodes_that_answer_but_do_nothing_for_a_tenant_are_known() {
        let mut nodes = [1, 2, 3].map(|number| reporting(number, "old-backup", vec![ACME]));
        nodes[0] = reporting(1, NOT_SERVING, vec![]);
        if let NodeAnswer::Status { status, .. } = &mut nodes[1].answer {
            status.documents[0].fenced = true;
        }
        let around = surroundings(&nodes, BTreeMap::new(), WallTime(1));
        assert_eq!(around.levels.len(), 3);
        let hindered = |tenant| in_tenant(&around, &nodes, tenant).hindered.into_values().collect::<Vec<_>>();
        assert_eq!(hindered(ACME), [Hindrance::NotServing, Hindrance::Fenced]);
        let of_other = hindered(TenantId::from_bytes([8; 32]));
        assert_eq!(of_other, [Hindrance::NotServing, Hindrance::WithoutData, Hindrance::WithoutData]);
    }

    #[test]
    fn what_nodes_found_is_reported_once_and_only_for_unread_tenants() {
        let nodes = [reporting(1, "old-backup", vec![ACME]), reporting(2, "old-backup", vec![ACME])];
        let unread = reports(&nodes, &places(), &BTreeSet::new(), &[]);
        let subjects: Vec<&str> = unread.iter().map(|report| report.subject.as_str()).collect();
        assert_eq!(subjects, ["n1", "n2", "tenant acme"], "an event of each node, and the condition once");
        assert!(unread[2].remedy.contains("--tenant acme"), "{}", unread[2].remedy);
        assert_eq!(reports(&nodes, &places(), &BTreeSet::from([ACME]), &[]).len(), 2);
        let cut_off = [reporting(3, "too-few-custodians", vec![ACME])];
        let reports = reports(&cut_off, &places(), &BTreeSet::from([ACME]), &[]);
        assert_eq!(reports[0].subject, "tenant acme, seen from n3");
        assert_eq!(unread.last().map(|report| report.code.as_str()), Some("old-backup"));
    }

    #[test]
    fn machines_get_keys_as_long_as_one_node_releases_them() {
        let of = |nodes: &[NodeReport], found: &[Finding]| releases(nodes, &places(), &BTreeSet::new(), found)[0].1;
        let (cut_off, well) = (reporting(1, "too-few-custodians", vec![ACME]), reporting(2, "old-backup", vec![ACME]));
        assert_eq!(of(&[cut_off, well], &[]), Releases::Work);
        assert_eq!(of(&[reporting(1, "too-few-custodians", vec![ACME])], &[]), Releases::Stopped);
        assert_eq!(of(&[reporting(1, "not-serving", vec![])], &[]), Releases::Stopped);
        let hanging = [
            reporting(1, NOT_SERVING, vec![]),
            reporting(2, NOT_SERVING, vec![]),
            reporting(3, "old-backup", vec![ACME]),
        ];
        assert_eq!((of(&hanging, &[]), of(&hanging[1..], &[])), (Releases::Unknown, Releases::Work));
        assert_eq!(of(&[reporting(1, NEWER_TENANTS, vec![])], &[]), Releases::Unknown);
        let condition = Condition::with_code("releases-halted").expect("a row");
        let halt = Finding::new(condition, Subject::Tenant(ACME), String::new());
        assert_eq!(of(&[reporting(2, "old-backup", vec![ACME])], &[halt]), Releases::Stopped);
        let mut node = reporting(2, "old-backup", vec![ACME]);
        if let NodeAnswer::Status { status, .. } = &mut node.answer {
            let statement = StatementId::from_bytes([5; 32]);
            status.documents[0].halts = vec![HaltStatus { scope: Scope::Tenant, statement, until: None }];
        }
        assert_eq!(of(&[node], &[]), Releases::Stopped, "the node has not reported it as a condition yet");
    }

    #[test]
    fn nothing_is_claimed_about_tenants_that_neither_user_nor_nodes_checked() {
        assert_eq!(unknown_tenants(&[], &places(), &BTreeSet::new()).collect::<Vec<_>>(), ["acme"]);
        assert_eq!(unknown_tenants(&[], &places(), &BTreeSet::from([ACME])).count(), 0);
    }

    #[test]
    fn the_most_urgent_condition_comes_first() {
        let survey = Survey { former: vec!["n9".into()], unchecked: vec!["n1".into()], ..Survey::default() };
        let nodes = [reporting(1, "too-few-custodians", vec![ACME])];
        let reports = reports(&nodes, &places(), &BTreeSet::new(), &conditions::of_survey(&survey));
        let codes: Vec<&str> = reports.iter().map(|report| report.code.as_str()).collect();
        assert_eq!(codes, ["too-few-custodians", "unchecked", "reported-problems", "former-nodes"]);
        assert_eq!(compare(&nodes)[0].document, DocumentId::from(ACME));
    }

    #[test]
    fn a_silent_node_is_in_doubt_while_a_peer_reports_a_connection() {
        let mut nodes = [reporting(1, "old-backup", vec![ACME]), silent(2), silent(3)];
        if let NodeAnswer::Status { status, .. } = &mut nodes[0].answer {
            status.peers = vec![peer(2, true), peer(3, false)];
        }
        assert_eq!(silent_but_connected(&nodes), BTreeSet::from_iter(nodes[1].node()));
    }

    #[test]
    fn the_backup_of_another_node_counts_unless_that_node_is_cut_off_and_behind() {
        for is_connected in [true, false] {
            let mut nodes =
                [reporting(1, KEYS_WITHOUT_BACKUP, vec![ACME]), answering(2, "bb", vec![peer(1, is_connected)])];
            nodes[1].continuous_backups = vec![conditions::BackupProgress::new(Some(WallTime(1)), Millis(0), false)];
            if let NodeAnswer::Status { status, .. } = &mut nodes[0].answer {
                status.documents[0].statements += 1;
            }
            let of_operator = reports(&nodes, &places(), &BTreeSet::new(), &[]);
            assert_eq!(of_operator.iter().all(|one| one.code != KEYS_WITHOUT_BACKUP), is_connected);
            let of_admin = in_tenant(&surroundings(&nodes, BTreeMap::new(), WallTime(1)), &nodes, ACME);
            assert_eq!(of_admin.backed_up.len(), usize::from(is_connected));
        }
    }
}
