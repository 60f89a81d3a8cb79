//! The connections between nodes in `keymesh status`, one by one or by zone.

use std::collections::BTreeMap;

use keymesh_wire::ids::NodeId;

use super::nodes::zones;
use super::{MANY, NodeReport, is_lost};
use crate::text::format::abridged;
use crate::text::natural_order::{NaturalKey, natural_key};
use crate::text::table::{Table, cell};
use crate::text::view::View;

/// Formats the connections between nodes if that fits, else those between zones, else one line for each zone.
pub fn reach(nodes: &[NodeReport], summed: bool, view: &View) -> String {
    let fits = |table: &Table| view.width.is_none_or(|limit| table.width() <= limit);
    let matrix = matrix(nodes);
    if !summed && fits(&matrix) {
        return format!("connections between nodes (from row to column, round trip)\n{}", matrix.text(view, ""));
    }
    let zones = zone_matrix(nodes);
    if zones.height() <= MANY && fits(&zones) {
        return format!("connections between zones (from row to column, median round trip)\n{}", zones.text(view, ""));
    }
    format!("connections from each zone\n{}", reach_table(nodes).text(view, ""))
}

/// The connections from one group of nodes to another.
#[derive(Debug, Default)]
pub struct Links {
    /// Number of pairs of different nodes in which the first node answered.
    pub pairs: usize,
    pub reached: usize,
    /// Measured round trips of reached nodes, in microseconds.
    round_trips: Vec<u64>,
}

impl Links {
    pub fn between(from: &[&NodeReport], to: &[&NodeReport]) -> Self {
        let mut links = Self::default();
        for status in from.iter().filter_map(|node| node.status()) {
            for node in to.iter().filter_map(|node| node.node()).filter(|node| *node != status.node) {
                links.pairs += 1;
                if let Some(peer) = status.peers.iter().find(|peer| peer.node == node && !is_lost(peer)) {
                    links.reached += 1;
                    links.round_trips.extend(peer.round_trip_us);
                }
            }
        }
        links.round_trips.sort_unstable();
        links
    }

    fn describe(&self, alone: &str) -> String {
        match (self.pairs, self.reached) {
            (0, _) => alone.to_owned(),
            (_, 0) => "NO".to_owned(),
            (pairs, reached) if reached < pairs => format!("{reached} of {pairs}"),
            _ => self
                .round_trips
                .get(self.round_trips.len() / 2)
                .map_or_else(|| "yes".to_owned(), |us| milliseconds(*us)),
        }
    }

    pub(crate) fn slowest(&self) -> String {
        cell(self.round_trips.last().map(|us| milliseconds(*us)))
    }
}

fn milliseconds(us: u64) -> String {
    format!("{}.{} ms", us / 1000, us % 1000 / 100)
}

fn zone_matrix(nodes: &[NodeReport]) -> Table {
    let zones = zones(nodes);
    let titles = std::iter::once(String::new()).chain(zones.iter().map(|(zone, _)| zone.clone())).collect();
    let mut table = Table::with_titles(titles);
    for (zone, from) in &zones {
        let silent = from.iter().all(|node| !node.reachable);
        let cells = zones.iter().map(|(_, to)| Links::between(from, to).describe(if silent { "?" } else { "." }));
        table.row(std::iter::once(zone.clone()).chain(cells));
    }
    table
}

fn reach_table(nodes: &[NodeReport]) -> Table {
    let all: Vec<&NodeReport> = nodes.iter().collect();
    let mut table = Table::new(["ZONE", "CONNECTIONS", "SLOWEST"]);
    for (zone, from) in zones(nodes) {
        let links = Links::between(&from, &all);
        table.row([zone, format!("{} of {}", links.reached, links.pairs), links.slowest()]);
    }
    table
}

fn matrix(nodes: &[NodeReport]) -> Table {
    let columns: Vec<(Option<NodeId>, String)> = nodes.iter().map(|node| (node.node(), node.name.clone())).collect();
    let titles = std::iter::once(String::new()).chain(columns.iter().map(|(_, name)| name.clone())).collect();
    let mut table = Table::with_titles(titles);
    for row in nodes {
        let cell = |(node, _): &(Option<NodeId>, String)| match (row.status(), node) {
            (None, _) | (_, None) => "?".to_owned(),
            (Some(status), Some(node)) if status.node == *node => ".".to_owned(),
            (Some(status), Some(node)) => match status.peers.iter().find(|peer| peer.node == *node) {
                Some(peer) if peer.reachable => match peer.round_trip_us {
                    Some(us) => milliseconds(us),
                    None => "yes".to_owned(),
                },
                Some(peer) if peer.relayed => "relayed".to_owned(),
                Some(_) => "NO".to_owned(),
                None => "-".to_owned(),
            },
        };
        table.row(std::iter::once(row.name.clone()).chain(columns.iter().map(cell)));
    }
    table
}

/// Describes missing connections in one line for each unreachable node.
pub(crate) fn describe_missing_connections(missing: &[(String, String)]) -> Vec<String> {
    let mut lost: BTreeMap<NaturalKey, Vec<String>> = BTreeMap::new();
    for (from, to) in missing {
        lost.entry(natural_key(to.as_str())).or_default().push(from.clone());
    }
    let line = |(to, from): (NaturalKey, Vec<String>)| match from.as_slice() {
        [one] => format!("{one} does not reach {}", to.name()),
        several => format!("{} do not reach {}", abridged(several), to.name()),
    };
    lost.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::report::status::missing_connections;
    use crate::report::status::nodes::zones_table;
    use crate::report::status::tests::peer;
    use crate::testing::reports::{answering, silent};
    use crate::text::view::Detail;

    fn view(width: Option<usize>) -> View {
        View { width, detail: Detail::All }
    }

    #[test]
    fn the_matrix_shows_connections_and_silent_nodes() {
        let nodes = [answering(1, "aa", vec![peer(2, true), peer(3, false)]), answering(2, "aa", vec![]), silent(3)];
        assert_eq!(
            matrix(&nodes).text(&view(None), ""),
            "    n1  n2      n3\nn1  .   1.2 ms  NO\nn2  -   .       -\nn3  ?   ?       ?"
        );
        assert_snapshot!("missing-connections", describe_missing_connections(&missing_connections(&nodes)).join("\n"));
    }

    /// Returns 24 nodes in four zones. All of them reach each other, except that none reaches the last one.
    fn many() -> Vec<NodeReport> {
        let peers = |me: u8| (1..=24).filter(|other| *other != me).map(|other| peer(other, other != 24)).collect();
        let mut nodes: Vec<NodeReport> = (1..=24).map(|number| answering(number, "aa", peers(number))).collect();
        for (place, node) in nodes.iter_mut().enumerate() {
            node.zone = Some(format!("aws/eu-west-{}", place % 4 + 1));
        }
        nodes
    }

    #[test]
    fn many_nodes_are_shown_by_zone_and_no_wider_than_the_terminal() {
        let nodes = many();
        for width in [Some(80), None] {
            let shown = reach(&nodes, true, &view(width));
            assert!(shown.lines().all(|line| line.len() <= 80), "{shown}");
            assert!(shown.contains("aws/eu-west-1  1.2 ms") && shown.contains("30 of 36"), "{shown}");
        }
        let narrow = reach(&nodes, true, &view(Some(40)));
        assert!(narrow.lines().all(|line| line.len() <= 40) && narrow.contains("132 of 138"), "{narrow}");
        assert!(
            reach(&nodes, false, &view(None)).lines().all(|line| line.starts_with("connections") || line.len() > 150),
            "--all"
        );
        assert_eq!(zones_table(&nodes).height(), 4);
    }

    #[test]
    fn many_warnings_about_one_node_are_one_line() {
        let missing = missing_connections(&many());
        assert_snapshot!("many-missing-connections", describe_missing_connections(&missing).join("\n"));
    }
}
