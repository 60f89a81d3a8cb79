//! When the rights of a tenant become final.

use std::collections::BTreeSet;

use keymesh_wire::api::FinalityConditions;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use crate::text::format::{count, list_words};
use crate::text::names::Names;
use crate::text::time::moment;

/// Time after the creation of a tenant in which its first block is expected. Nodes wait up to ten seconds for a node that
/// they have not reached yet.
pub(crate) const FIRST_BLOCK_TIME: Millis = Millis::seconds(12);

/// The condition under which the rights of a tenant become final.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Awaited {
    /// These nodes have to run a version that supports final rights.
    Nodes(BTreeSet<NodeId>),
    /// This time has to come. If it is past, the nodes are confirming the rights.
    Time(WallTime),
    /// These nodes are configured to agree only after an upgrade.
    Never(BTreeSet<NodeId>),
    /// No node reported a reason.
    Unknown,
}

impl Awaited {
    /// Combines the answers of the nodes that decide.
    pub(crate) fn from_answers(answers: &[(NodeId, FinalityConditions)]) -> Self {
        let missing: BTreeSet<NodeId> = answers.iter().flat_map(|(_, awaited)| &awaited.missing).copied().collect();
        let never =
            answers.iter().filter(|(_, awaited)| *awaited == FinalityConditions::default()).map(|(node, _)| *node);
        let never: BTreeSet<NodeId> = never.collect();
        let latest = answers.iter().filter_map(|(_, awaited)| awaited.at).max();
        match latest {
            _ if !never.is_empty() => Self::Never(never),
            _ if !missing.is_empty() => Self::Nodes(missing),
            Some(latest) => Self::Time(latest),
            None => Self::Unknown,
        }
    }

    /// Returns true if the nodes are confirming the rights now.
    pub(crate) fn is_imminent(&self, now: WallTime) -> bool {
        matches!(self, Self::Time(at) if *at <= now)
    }

    /// Explains in a sentence when rights become final, and what to do.
    pub fn describe(&self, names: &Names, now: WallTime) -> String {
        match self {
            Self::Nodes(missing) => {
                let list = list_words(&names.list(missing));
                format!(
                    "They wait for {list}: every node of the tenant has to run a current version and be connected. \
                     Remove a node that is permanently gone with `keymesh tenant displace`"
                )
            }
            Self::Time(_) if self.is_imminent(now) => {
                "The nodes are confirming them now. If this takes longer than a few seconds, `keymesh status` shows \
                 which nodes do not answer"
                    .to_owned()
            }
            Self::Time(at) if now.distance(*at) < FIRST_BLOCK_TIME => {
                let seconds = usize::try_from(now.distance(*at).0.div_ceil(1000)).unwrap_or(usize::MAX);
                format!("They become final in {}; then try again", count(seconds, "second"))
            }
            Self::Time(at) => {
                format!("They become final at {}, or once the tenant's nodes run this version", moment(*at))
            }
            Self::Never(nodes) => {
                let list = list_words(&names.list(nodes));
                format!(
                    "They wait for `keymesh tenant upgrade`, because node.toml of {list} contains `final_after_ms = 0`"
                )
            }
            Self::Unknown => {
                "No node reports when they become final; `keymesh status` shows which nodes answer".to_owned()
            }
        }
    }

    /// Reports the condition, with the names of nodes.
    pub fn report(&self, names: &Names) -> AwaitedReport {
        match self {
            Self::Nodes(missing) => AwaitedReport::Nodes { nodes: names.list(missing) },
            Self::Time(at) => AwaitedReport::Time { at: *at },
            Self::Never(nodes) => AwaitedReport::Configuration { nodes: names.list(nodes) },
            Self::Unknown => AwaitedReport::Custodians,
        }
    }
}

/// The same condition for a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "waits_for", rename_all = "kebab-case")]
pub enum AwaitedReport {
    Nodes {
        nodes: Vec<String>,
    },
    Time {
        at: WallTime,
    },
    /// These nodes are configured to agree only after an upgrade.
    Configuration {
        nodes: Vec<String>,
    },
    Custodians,
}

#[cfg(test)]
mod tests {

    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn rights_wait_for_missing_nodes_first_and_then_for_the_last_custodian() {
        let node = |number: u8| NodeId::from_bytes([number; 32]);
        let at = |time| FinalityConditions { missing: vec![], at: Some(WallTime(time)) };
        let missing = FinalityConditions { missing: vec![node(4)], at: None };
        assert_eq!(Awaited::from_answers(&[]), Awaited::Unknown);
        let latest = Awaited::from_answers(&[(node(1), at(5)), (node(2), at(9))]);
        assert_eq!(latest, Awaited::Time(WallTime(9)));
        assert!(latest.is_imminent(WallTime(9)) && !latest.is_imminent(WallTime(8)));
        assert_eq!(
            Awaited::from_answers(&[(node(1), at(5)), (node(2), missing.clone())]),
            Awaited::Nodes([node(4)].into())
        );
        let never = Awaited::from_answers(&[(node(1), missing), (node(2), FinalityConditions::default())]);
        assert_eq!(never, Awaited::Never([node(2)].into()));
    }

    #[test]
    fn the_time_is_relative_only_if_it_is_near() {
        let (names, now) = (Names::default(), WallTime(1_790_000_000_000));
        let described = |at: u64| Awaited::Time(WallTime(at)).describe(&names, now);
        assert_snapshot!("awaited-rights", described(now.0), described(now.0 + 4001), described(now.0 + 86_400_000));
    }
}
