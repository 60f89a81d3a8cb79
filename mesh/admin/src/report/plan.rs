//! The result of `keymesh plan`: a planned mesh, what it survives, and how to build it.

use std::collections::BTreeSet;
use std::iter;

use keymesh_advisor::planner::{BreakingPoint, Distance, NodeSize, Plan, PlannedCommittee, PlannedNode, RoundTrip};
use keymesh_advisor::situation::{Operation, Tolerance};
use serde::Serialize;

use crate::rules::layout::provider_power;
use crate::rules::lockout::{Admins, Role};
use crate::text::Render;
use crate::text::format::{count, indent, list_words};
use crate::text::table::Table;
use crate::text::view::{Detail, View};

/// The firewall of each node: direction, protocol, port and the other side.
const FIREWALL: [[&str; 4]; 9] = [
    ["in", "TCP", "7400", "the other nodes"],
    ["in", "UDP", "7400", "the other nodes"],
    ["in", "TCP", "7401", "the other nodes"],
    ["in", "TCP", "7401", "machines, gateways, admins and monitoring"],
    ["out", "TCP", "7400", "the other nodes"],
    ["out", "UDP", "7400", "the other nodes"],
    ["out", "TCP", "7401", "the other nodes"],
    ["out", "TCP", "443", "the issuers of fleets' tokens, unless a proxy reaches them"],
    ["out", "TCP", "443", "the buckets for backups, unless a proxy reaches them"],
];

const RUN_BUCKETS_FIRST: &str = "First read and run the scripts for the buckets. This command then takes the steps, and says what others have to do:";

/// A plan with everything that follows from it.
#[derive(Debug, Serialize)]
pub struct PlanReport {
    #[serde(flatten)]
    pub plan: Plan,
    /// The failures that each operation survives.
    pub tolerances: Vec<Tolerance>,
    /// The smallest failure that stops key releases.
    pub breaking_point: BreakingPoint,
    pub round_trips: Vec<RoundTrip>,
    /// The machine that each node needs.
    pub node_size: NodeSize,
    /// What to do, in order.
    pub steps: Vec<Step>,
    /// The command that starts the mesh on one machine and causes the failures.
    pub simulation: String,
    /// The command that takes the steps, if one can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup: Option<String>,
    pub warnings: Vec<String>,
    /// The files that the command wrote.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
}

/// Commands that one person runs at one place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Step {
    /// Who runs them, or on which machine.
    pub place: String,
    /// What they do, and what to know before.
    pub purpose: String,
    pub commands: Vec<String>,
    /// The `node.toml` that they write, without the id of the mesh and the comments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_toml: Option<String>,
}

impl PlanReport {
    pub fn of(plan: Plan, steps: Vec<Step>, simulation: String) -> Self {
        let admins = usize::try_from(plan.answers.admins).unwrap_or(usize::MAX);
        let accepted = plan.accepted_provider.iter().map(|provider| {
            format!(
                "WARNING: all nodes are at {provider}. {} To exclude this, add a zone of \
                 another cloud or a hall of your own.",
                provider_power(provider)
            )
        });
        Self {
            tolerances: plan.tolerances(),
            breaking_point: plan.breaking_point(),
            round_trips: plan.round_trips(),
            node_size: plan.node_size(),
            steps,
            simulation,
            setup: None,
            warnings: accepted.chain(Admins::new(admins, Role::Admin).warning()).collect(),
            files: Vec::new(),
            plan,
        }
    }
}

impl Render for PlanReport {
    fn text(&self, view: &View) -> String {
        let mut parts = vec![diagram(&self.plan)];
        let setup = self.setup.iter().map(|setup| format!("{RUN_BUCKETS_FIRST}\n  {setup}"));
        if let Some(page) = self.files.first().filter(|_| !view.is_full()) {
            parts.push(format!("What can fail:\n{}", indent(&self.failures(view))));
            parts.extend(self.warnings.iter().cloned());
            parts.push(format!(
                "{page} has the machines, their ports, and the {} steps that build the mesh.",
                self.steps.len()
            ));
            parts.extend(setup);
            let user_data: Vec<String> = self.files.iter().filter(|file| file.ends_with(".yaml")).cloned().collect();
            parts.extend(
                (!user_data.is_empty()).then(|| format!("User data for cloud-init: {}.", list_words(&user_data))),
            );
            return parts.join("\n\n");
        }
        parts.extend(self.chapters(view).map(|(title, body)| format!("{title}:\n{}", indent(&body))));
        let steps = (1..).zip(&self.steps).map(|(number, step): (u32, _)| {
            let config = step.node_toml.iter().map(|toml| format!("\n  node.toml:\n{}", indent(&indent(toml))));
            format!(
                "{number}. {}: {}\n{}{}",
                step.place,
                step.purpose,
                indent(&step.commands.join("\n")),
                config.collect::<String>()
            )
        });
        parts.extend(steps);
        parts.extend(self.warnings.iter().cloned());
        if !self.files.is_empty() {
            parts.push(format!("Written to {}.", list_words(&self.files)));
        }
        parts.extend(setup);
        parts.join("\n\n")
    }
}

/// Writes a plan as a page in Markdown, with a diagram in Mermaid.
pub fn markdown(report: &PlanReport) -> String {
    let view = View { width: None, detail: Detail::All };
    let mut page = format!("# The mesh {}\n\n```mermaid\n{}```\n", report.plan.answers.name, mermaid(&report.plan));
    report.warnings.iter().for_each(|warning| page.push_str(&format!("\n{warning}\n")));
    for (title, body) in report.chapters(&view) {
        page.push_str(&format!("\n## {title}\n\n```text\n{body}\n```\n"));
    }
    page.push_str("\n## Steps\n");
    if let Some(setup) = &report.setup {
        page.push_str(&format!("\n{RUN_BUCKETS_FIRST} `{setup}`\n\nThese are the single commands:\n"));
    }
    for (number, Step { place, purpose, commands, node_toml }) in (1..).zip(&report.steps) {
        page.push_str(&format!("\n### {number}. {place}\n\n{purpose}\n\n```sh\n{}\n```\n", commands.join("\n")));
        if let Some(toml) = node_toml {
            page.push_str(&format!(
                "\nThis writes `node.toml` with comments, the id of the mesh and:\n\n```toml\n{toml}```\n"
            ));
        }
    }
    page
}

impl PlanReport {
    /// Returns the title and the text of everything between the diagram and the steps.
    fn chapters(&self, view: &View) -> impl Iterator<Item = (&'static str, String)> {
        [
            ("What can fail", self.failures(view)),
            ("Machines", self.machines(view)),
            ("Firewall", firewall(view)),
            ("Distance", self.distances(view)),
        ]
        .into_iter()
    }

    fn failures(&self, view: &View) -> String {
        let mut table = Table::new(["FUNCTION", "NODES", "ONE ZONE", "ONE PROVIDER"]);
        for tolerance in &self.tolerances {
            let Tolerance { operation, nodes, stopped_by_zones, stopped_by_providers } = tolerance;
            table.row([
                function(*operation).to_owned(),
                nodes.to_string(),
                survived(&self.plan, stopped_by_zones, |node| &node.zone),
                survived(&self.plan, stopped_by_providers, |node| &node.provider),
            ]);
        }
        let disks = self.plan.committees.iter().map(|c| c.quorum().to_lose());
        format!(
            "{}\n\nKeys are still released without {}. If {} fails, too, releases stop when the leases end.\n\
             The root key is lost if {} of one committee lose their disks.\n\
             To try these failures on one machine: {}",
            table.text(view, ""),
            list_words(&self.breaking_point.survived),
            self.breaking_point.one_more,
            count(disks.min().unwrap_or_default(), "custodian"),
            self.simulation
        )
    }

    fn machines(&self, view: &View) -> String {
        let mut table = Table::new(["NODE", "ZONE", "ROLE", "HOST NAME"]);
        for node in &self.plan.nodes {
            let host = format!("{}.{}", node.name, self.plan.answers.domain);
            table.row([node.name.clone(), node.zone.clone(), role(&self.plan, node), host]);
        }
        let size = &self.node_size;
        format!(
            "{}\n\nEach needs {} processors and {} GB of memory. The node uses about {} MB for {}.\nIf all machines restart at \
             once, one node serves them within about {} s.",
            table.text(view, ""),
            size.processors,
            size.memory_gb,
            size.used_mb,
            count(usize::try_from(self.plan.answers.keys).unwrap_or(usize::MAX), "key"),
            size.restart_s
        )
    }

    fn distances(&self, view: &View) -> String {
        let mut table = Table::new(["ZONE OF THE MACHINE", "LAST CUSTODIAN THAT A RELEASE NEEDS"]);
        for trip in &self.round_trips {
            let place = match trip.custodians {
                Distance::SameZone => "in the same zone",
                Distance::SameProvider => "in another zone of the same provider",
                Distance::OtherProvider => "at another provider",
            };
            table.row([trip.zone.clone(), place.to_owned()]);
        }
        format!(
            "{}\n\nA release takes one round trip to the node in the machine's zone, and one from there to this custodian.\n\
             Keys of leased keyrings need the second one only when a lease begins.",
            table.text(view, "")
        )
    }
}

fn firewall(view: &View) -> String {
    let mut table = Table::new(["DIRECTION", "PROTOCOL", "PORT", "FROM OR TO"]);
    for rule in FIREWALL {
        table.row(rule.map(str::to_owned));
    }
    format!(
        "{}\n\nAllow these connections on each node, and open no inbound port to the whole internet. Nodes also need DNS and a time server. \
         Reserve each node's address at its provider, so that it outlasts the machine: after a restore, machines look for the nodes there.",
        table.text(view, "")
    )
}

fn function(operation: Operation) -> &'static str {
    match operation {
        Operation::LeasedRelease => "leased keys are released",
        Operation::BlindRelease => "quorum keys are released",
        Operation::ApprovedRelease => "approved keys are released",
        Operation::OldRelease => "older versions are released",
        Operation::NewDisk => "new disks get their keys",
        Operation::Enrolment => "machines enrol",
        Operation::RightsChange => "rights are granted",
        Operation::ShareChange => "shares move to other nodes",
        Operation::Revocation => "revocations take effect",
    }
}

/// Describes which zones or providers can fail.
fn survived(plan: &Plan, stopped_by: &[String], part: fn(&PlannedNode) -> &str) -> String {
    let all: BTreeSet<&str> = plan.nodes.iter().map(part).collect();
    match stopped_by {
        [] => "any".to_owned(),
        stopping if stopping.len() == all.len() => "none".to_owned(),
        stopping => format!("any but {}", list_words(stopping)),
    }
}

fn role(plan: &Plan, node: &PlannedNode) -> String {
    let committee = plan.committees.iter().position(|committee| committee.nodes.contains(&node.name));
    match committee {
        Some(place) if plan.committees.len() > 1 => format!("custodian of committee {}", place + 1),
        Some(_) => "custodian".to_owned(),
        None => "serves machines".to_owned(),
    }
}

/// Describes what opens keys, as far as this committee is concerned.
fn opens(committee: &PlannedCommittee) -> String {
    format!("any {} of {}", committee.threshold, committee.nodes.len())
}

/// Draws the nodes of each zone, and lines from the custodians to the root key.
///
/// ```text
/// aws/eu-west-1a      [aws-1] [aws-2] ─┐
/// gcp/europe-west4-b  [gcp-1] [gcp-2] ─┼─ root key: any 3 of 5
/// azure/westeurope-1  [azure-1] ───────┘
/// ```
fn diagram(plan: &Plan) -> String {
    let mut zones: Vec<(&str, Vec<&PlannedNode>)> = Vec::new();
    for node in &plan.nodes {
        match zones.last_mut().filter(|(zone, _)| *zone == node.zone) {
            Some((_, nodes)) => nodes.push(node),
            None => zones.push((&node.zone, vec![node])),
        }
    }
    let widest = zones.iter().map(|(zone, _)| zone.len()).max().unwrap_or_default();
    let boxed =
        |node: &&PlannedNode| if node.custodian { format!("[{}]", node.name) } else { format!("({})", node.name) };
    let rows: Vec<String> = zones
        .iter()
        .map(|(zone, nodes)| {
            let nodes: Vec<String> = nodes.iter().map(boxed).collect();
            format!("{zone:widest$}  {} ", nodes.join(" "))
        })
        .collect();
    let width = rows.iter().map(String::len).max().unwrap_or_default() + 1;
    let committee_of = |nodes: &[&PlannedNode]| {
        let holds = |committee: &PlannedCommittee| nodes.iter().any(|node| committee.nodes.contains(&node.name));
        plan.committees.iter().position(holds)
    };
    let held: Vec<Option<usize>> = zones.iter().map(|(_, nodes)| committee_of(nodes)).collect();
    let mut lines = Vec::new();
    for (place, row) in rows.iter().enumerate() {
        // The committee whose custodians are in this zone, or in zones above and below it.
        let around = (0..plan.committees.len()).find(|committee| {
            let is_in = |held: &Option<usize>| *held == Some(*committee);
            held[..=place].iter().any(is_in) && held[place..].iter().any(is_in)
        });
        let Some(committee) = around else {
            lines.push(row.trim_end().to_owned());
            continue;
        };
        let members: Vec<usize> = (0..held.len()).filter(|zone| held[*zone] == Some(committee)).collect();
        let is_labelled = place == members[members.len() / 2];
        let (has_above, has_below) = (members[0] < place, members[members.len() - 1] > place);
        let corner = match (has_above, has_below, held[place].is_some(), is_labelled) {
            (false, false, ..) => '─',
            (false, true, _, false) => '┐',
            (false, true, _, true) => '┬',
            (true, false, _, false) => '┘',
            (true, false, _, true) => '┴',
            (true, true, true, false) => '┤',
            (true, true, true, true) => '┼',
            (true, true, false, _) => '│',
        };
        let line = if held[place].is_some() { '─' } else { ' ' };
        let line: String = iter::repeat_n(line, width - row.len()).collect();
        let label = match is_labelled {
            true => format!("─ root key: {}", opens(&plan.committees[committee])),
            false => String::new(),
        };
        lines.push(format!("{row}{line}{corner}{label}"));
    }
    if plan.committees.len() > 1 {
        lines.push("\nThe root key needs both committees.".to_owned());
    }
    lines.join("\n")
}

/// Draws the same as [`diagram`] in the language of Mermaid.
fn mermaid(plan: &Plan) -> String {
    let mut text = "flowchart LR\n".to_owned();
    let mut zone = "";
    for (number, node) in plan.nodes.iter().enumerate() {
        if node.zone != zone {
            text.push_str(if zone.is_empty() { "" } else { "  end\n" });
            zone = &node.zone;
            text.push_str(&format!("  subgraph z{number}[\"{zone}\"]\n"));
        }
        let (open, close) = if node.custodian { ("[", "]") } else { ("(", ")") };
        text.push_str(&format!("    n{number}{open}\"{}\"{close}\n", node.name));
    }
    text.push_str("  end\n  root((\"root key\"))\n");
    for (place, committee) in plan.committees.iter().enumerate() {
        text.push_str(&format!("  c{place}{{{{\"{}\"}}}} ==> root\n", opens(committee)));
        for (number, node) in plan.nodes.iter().enumerate() {
            if committee.nodes.contains(&node.name) {
                text.push_str(&format!("  n{number} --- c{place}\n"));
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::planner::Answers;
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    fn report(clouds: &[&str], own: &[&str], service_provider: &[&str], dishonest_nodes: u32) -> PlanReport {
        let zones = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let answers = Answers {
            clouds: zones(clouds),
            own: zones(own),
            service_provider: zones(service_provider),
            dishonest_nodes,
            ..Answers::default()
        };
        PlanReport::of(Plan::of(&answers).expect("possible"), Vec::new(), "keymesh-testnet up".to_owned())
    }

    #[test]
    fn lines_lead_from_the_custodians_to_the_root_key() {
        let clouds = report(&["aws/eu-west-1a", "gcp/europe-west4-b", "azure/westeurope-1"], &[], &[], 1);
        let hosted = report(&["aws/a"], &["bank/1", "bank/2", "bank/3"], &["host/1", "host/2", "host/3"], 0);
        assert_snapshot!("plan-diagrams", diagram(&clouds.plan), diagram(&hosted.plan));
    }

    #[test]
    fn a_zone_between_custodians_may_have_none() {
        let gap = report(&["aws/a", "aws/b", "gcp/a", "azure/a"], &[], &[], 0);
        assert_snapshot!("plan-diagram-with-a-gap", diagram(&gap.plan));
    }

    #[test]
    fn the_text_says_what_can_fail_and_what_not() {
        let text = report(&["aws/a", "gcp/a", "azure/a"], &[], &[], 1).text(&View { width: None, detail: Detail::All });
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [
            "leased keys are released 2 any any quorum",
            "in UDP 7400 the other nodes",
            "out TCP 443 the issuers",
            "gcp-1 gcp/a custodian gcp-1.keymesh.example",
            "rights are granted 1 any but aws/a and gcp/a any but aws and gcp",
            "Keys are still released without aws-1 and aws-2. If gcp-1 fails, too, releases stop when the leases end.",
            "The root key is lost if 3 custodians of one committee lose their disks.",
            "To try these failures on one machine: keymesh-testnet up",
        ] {
            assert!(text.contains(expected), "`{expected}` in\n{text}");
        }
    }

    #[test]
    fn a_terminal_gets_one_screen_if_the_steps_are_in_a_file() {
        let mut report = report(&["aws/a", "aws/b", "aws/c"], &[], &[], 1);
        report.files = vec!["keymesh-plan/plan.md".to_owned()];
        let text = report.text(&View { width: Some(120), detail: Detail::Summary });
        assert!(text.lines().count() <= 24 && text.contains("keymesh-plan/plan.md"), "{text}");
        assert!(text.contains(&provider_power("aws")) && markdown(&report).contains(&provider_power("aws")));
    }

    #[test]
    fn the_page_has_a_diagram_of_all_nodes() {
        let report = report(&["aws/a", "aws/b", "gcp/a", "azure/a"], &[], &[], 0);
        let page = markdown(&report);
        let diagram = page.split("```mermaid\n").nth(1).and_then(|rest| rest.split("```").next()).expect("a diagram");
        assert!(diagram.starts_with("flowchart LR\n  subgraph z0[\"aws/a\"]\n    n0[\"aws-1\"]\n  end\n"), "{diagram}");
        assert_eq!(diagram.matches("subgraph").count(), diagram.matches("  end\n").count());
        assert!(diagram.contains("  c0{{\"any 2 of 3\"}} ==> root\n  n0 --- c0\n  n2 --- c0\n"), "{diagram}");
    }
}
