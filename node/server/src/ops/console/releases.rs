//! The requests for a tenant's keys, from the logs of all its nodes.
//!
//! Each node returns its newest requests. Only the period that all answers cover is used, and the next page continues
//! before it. A request that several nodes recorded, or that an agent repeated, counts once. It is one line, and so are
//! equal refusals on a page.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keymesh_advisor::former_nodes;
use keymesh_advisor::requests::{Delivery, SAME_REQUEST, SentParts};
use keymesh_mesh::state::TenantState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::NodeId;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, WallTime};

use super::{Missing, caller_of};
use crate::node::Node;
use crate::node::audit_search::day::Day;
use crate::node::audit_search::newest::{Decided, RequestFilter, RequestWindow};
use crate::node::console::Visitor;
use crate::node::console::queries::{Answer, Question};

/// Maximum number of times that the nodes are queried for one result.
const MAX_ROUNDS: usize = 20;
/// Maximum number of former nodes whose copies one round reads.
const MAX_FORMER_NODES: usize = 8;
/// Maximum number of zones or machines with a count.
const MAX_COUNTS: usize = 5;

/// Requests for keys, the newest first.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// The former nodes that could release keys in this period, if there are any.
    pub former: Option<String>,
    pub lines: Vec<Line>,
    /// The time before which there may be more.
    pub next: Option<WallTime>,
    /// The number of requests in the counts.
    pub counted: usize,
    /// The zones and machines with the most requests.
    pub zones: Vec<ReleaseCount>,
    pub machines: Vec<ReleaseCount>,
    pub missing: Missing,
    /// Descriptions of what is wrong with the audit logs.
    pub broken: BTreeMap<NodeId, String>,
}

/// A request, or several that were refused for the same reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub decided: Decided,
    pub requests: usize,
    pub first: WallTime,
    pub last: WallTime,
    /// The nodes that decided.
    pub nodes: BTreeSet<NodeId>,
    /// The result of the parts that these nodes sent, if they are custodians and allowed it.
    pub delivery: Option<Delivery>,
}

/// The requests from one zone or machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReleaseCount {
    pub name: String,
    pub released: usize,
    pub refused: usize,
}

/// One request, with all nodes that recorded it.
struct Request<'w> {
    decided: &'w Decided,
    /// The times of its first and its last record.
    first: WallTime,
    time: WallTime,
    nodes: BTreeSet<NodeId>,
}

impl Node {
    /// Returns about `most` lines with the newest requests that match the filter and that the visitor may see. It
    /// starts no further query after `patience`.
    ///
    /// # Errors
    /// [`WireError::refused`].
    pub(crate) async fn newest_releases(
        self: &Arc<Self>,
        visitor: &Visitor,
        mut filter: RequestFilter,
        (most, patience): (usize, Duration),
    ) -> Result<Releases, WireError> {
        self.readable(Some(&caller_of(visitor)), Default::default())?;
        let unpack = |answer| if let Answer::Requests(window) = answer { Some(window) } else { None };
        let (mut releases, started) = (Releases::default(), Instant::now());
        let seen = Arc::new(self.visible_tenant(&caller_of(visitor))?);
        let mut former =
            self.former_logs(&caller_of(visitor), (filter.exact.since.unwrap_or_default(), filter.exact.until)).await?;
        for _ in 0..MAX_ROUNDS {
            let (mut windows, missing) = self.ask_nodes(visitor, &Question::Requests(filter.clone()), unpack).await;
            releases.missing.extend(missing);
            let cut = cut_of(&windows);
            for log in former.iter().filter(|log| Some(log.until) > cut).take(MAX_FORMER_NODES) {
                let (copies, _) = self.ask_nodes(visitor, &Question::Copies(log.node, filter.clone()), unpack).await;
                windows
                    .extend(copies.into_iter().map(|(_, copies)| (log.node, RequestWindow { broken: None, ..copies })));
            }
            let (asked, seen) = (filter.exact.clone(), seen.clone());
            let add = move || {
                let known = releases.lines.len();
                let mut releases = releases.with(&windows, asked.until, most);
                mark_incomplete(&mut releases.lines[known..], &windows, &asked, seen.state());
                releases
            };
            releases = self.search(add).await?;
            filter.exact.until = releases.next;
            if releases.next.is_none() || releases.lines.len() >= most || started.elapsed() > patience {
                break;
            }
        }
        former.retain(|log| Some(log.until) >= releases.next);
        Ok(Releases { former: former_nodes::periods(&former), ..releases })
    }

    /// Returns the number of requests in each hour of the last day, or `None` if the visitor may see none.
    pub async fn last_day(self: &Arc<Self>, visitor: &Visitor) -> Option<(Day, Missing)> {
        self.readable(Some(&caller_of(visitor)), Default::default()).ok()?;
        let unpack = |answer| if let Answer::Day(day) = answer { Some(day) } else { None };
        let ((days, missing), mut sum) = (self.ask_nodes(visitor, &Question::Day, unpack).await, Day::default());
        days.iter().for_each(|(_, day)| sum.add(day));
        Some((sum, missing))
    }
}

impl Releases {
    /// Adds the nodes' answers about the requests before `until`, until there are `most` lines.
    fn with(mut self, windows: &[(NodeId, RequestWindow)], until: Option<WallTime>, most: usize) -> Self {
        self.broken.extend(windows.iter().filter_map(|(node, window)| Some((*node, window.broken.clone()?))));
        let cut = cut_of(windows);
        let requests = requests(windows, cut);
        if self.counted == 0 {
            self.counted = requests.len();
            self.zones = most_active(&requests, |decided| decided.zone.as_ref());
            self.machines = most_active(&requests, |decided| decided.instance.as_ref());
        }
        let refused = self.lines.iter().enumerate().filter(|(_, line)| line.decided.refusal.is_some());
        let mut refused: BTreeMap<Decided, usize> =
            refused.map(|(place, line)| (line.decided.clone(), place)).collect();
        let (mut rest, mut previous) = (cut, None);
        for Request { decided, first, time, nodes } in requests {
            let known = refused.get(decided).copied();
            // The next page starts at a time, so a page cannot end between two requests of the same time.
            if known.is_none() && self.lines.len() >= most && previous != Some(time) {
                rest = Some(time);
                break;
            }
            previous = Some(time);
            if let Some(line) = known.and_then(|place| self.lines.get_mut(place)) {
                (line.requests, line.first) = (line.requests + 1, line.first.min(first));
                line.nodes.extend(nodes);
                continue;
            }
            if decided.refusal.is_some() {
                refused.insert(decided.clone(), self.lines.len());
            }
            self.lines.push(Line { decided: decided.clone(), requests: 1, first, last: time, nodes, delivery: None });
        }
        // Whatever a node claims, the next page is older than this one.
        let latest = until.map_or(u64::MAX, |until| until.0.saturating_sub(1));
        self.next = rest.map(|time| WallTime(time.plus(Millis(1)).0.min(latest)));
        self
    }
}

/// Returns the time after which all windows are complete, if one of them ends early.
fn cut_of(windows: &[(NodeId, RequestWindow)]) -> Option<WallTime> {
    windows.iter().filter_map(|(_, window)| window.complete_after).max()
}

/// Notes for the lines from these windows whether enough custodians sent their parts.
fn mark_incomplete(lines: &mut [Line], windows: &[(NodeId, RequestWindow)], asked: &AuditQuery, state: &TenantState) {
    // The copies of a former node's records may have gaps.
    let lacks_log = |node: &NodeId| {
        !state.nodes.contains_key(node) || !windows.iter().any(|(from, window)| from == node && window.broken.is_none())
    };
    let start = cut_of(windows).max(asked.since);
    for line in lines {
        let Decided { key, client, refusal, is_shared, task, .. } = &line.decided;
        // Near the ends of the period, the other parts may be outside of it.
        let is_inside = start.is_none_or(|start| start.plus(SAME_REQUEST) < line.first)
            && asked.until.is_none_or(|until| line.last.plus(SAME_REQUEST) < until);
        // Old records do not name a gateway's task.
        if *is_shared && refusal.is_none() && client.is_some() == task.is_some() {
            let parts =
                SentParts { key: *key, version: None, task: task.as_deref(), time: line.first, senders: &line.nodes };
            line.delivery = Some(parts.delivery(state, |node| !is_inside || lacks_log(node)));
        }
    }
}

/// Returns the requests after `cut`, the newest first.
fn requests(windows: &[(NodeId, RequestWindow)], cut: Option<WallTime>) -> Vec<Request<'_>> {
    let (mut all, mut places) = (Vec::<Request<'_>>::new(), BTreeMap::new());
    for (node, window) in windows {
        for (decided, times) in &window.requests {
            for (time, number) in times.iter().filter(|(time, _)| Some(*time) > cut) {
                let same = (*number, decided.agent, decided.key, decided.refusal.is_some());
                let place = *places.entry(same).or_insert(all.len());
                let Some(known) = all.get_mut(place) else {
                    all.push(Request { decided, first: *time, time: *time, nodes: BTreeSet::from([*node]) });
                    continue;
                };
                known.nodes.insert(*node);
                let is_vague = |decided: &Decided| decided.cause() == Some(Reason::RefusedByCustodians);
                // The latest refusal has the present number of approvals.
                if is_vague(known.decided) || (*time > known.time && !is_vague(decided)) {
                    known.decided = decided;
                }
                (known.first, known.time) = (known.first.min(*time), known.time.max(*time));
            }
        }
    }
    all.sort_by_key(|request| Reverse(request.time));
    all
}

/// Returns the zones or machines with the most requests.
fn most_active(requests: &[Request<'_>], name: fn(&Decided) -> Option<&String>) -> Vec<ReleaseCount> {
    let mut counts: BTreeMap<&String, (usize, usize)> = BTreeMap::new();
    // Requests from unknown machines have no name.
    for (name, decided) in requests.iter().filter_map(|request| Some((name(request.decided)?, request.decided))) {
        let (released, refused) = counts.entry(name).or_default();
        *if decided.refusal.is_some() { refused } else { released } += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, (released, refused))| Reverse(released + refused));
    let count = |(name, (released, refused)): (&String, _)| ReleaseCount { name: name.clone(), released, refused };
    counts.into_iter().take(MAX_COUNTS).map(count).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::tenant::{Root, RootCommittee};
    use keymesh_wire::body::{CommitteeSpec, Placement};
    use keymesh_wire::ids::{MeshId, RootId, TenantId};

    use super::*;
    use crate::ops::REFUSED_BY_CUSTODIANS;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    fn decided(machine: &str, refusal: Option<&str>, is_shared: bool) -> Decided {
        let agent = machine.bytes().next().map(node);
        Decided {
            agent,
            instance: Some(machine.into()),
            refusal: refusal.map(str::to_owned),
            is_shared,
            ..Decided::default()
        }
    }

    /// Returns a window in which the number of each request is its time.
    fn window(requests: &[(&Decided, &[u64])], complete_after: Option<u64>) -> RequestWindow {
        let times = |times: &[u64]| times.iter().map(|time| (WallTime(*time), *time)).collect();
        let requests = requests.iter().map(|(decided, at)| ((*decided).clone(), times(at))).collect();
        RequestWindow { requests, complete_after: complete_after.map(WallTime), broken: None }
    }

    fn summary(releases: &Releases) -> Vec<(u64, usize, usize)> {
        releases.lines.iter().map(|line| (line.last.0, line.requests, line.nodes.len())).collect()
    }

    #[test]
    fn custodians_share_a_line_and_so_do_equal_refusals() {
        let (leased, blind) = (decided("a", None, false), decided("b", None, true));
        let (vague, revoked) = (decided("c", Some(REFUSED_BY_CUSTODIANS), true), decided("c", Some("revoked"), true));
        let windows = [
            (node(1), window(&[(&leased, &[9, 2]), (&blind, &[5]), (&vague, &[7])], None)),
            (node(2), window(&[(&blind, &[5]), (&revoked, &[8, 7, 1])], None)),
        ];
        let releases = Releases::default().with(&windows, None, 100);
        assert_eq!(summary(&releases), [(9, 1, 1), (8, 3, 2), (5, 1, 2), (2, 1, 1)]);
        assert_eq!((&releases.lines[1].decided, releases.lines[1].first), (&revoked, WallTime(1)));
        assert_eq!((releases.counted, releases.next), (6, None));
        assert_eq!(releases.machines[0], ReleaseCount { name: "c".into(), released: 0, refused: 3 });
    }

    #[test]
    fn a_request_that_an_agent_repeats_counts_once() {
        let waits = |approvals| decided("a", Some(approvals), false);
        let (none, one) = (waits("0 of 2 approvals"), waits("1 of 2 approvals"));
        let at = |decided: &Decided, times: [u64; 2]| RequestWindow {
            requests: vec![(decided.clone(), times.map(|time| (WallTime(time), 7)).into())],
            ..RequestWindow::default()
        };
        let windows = [(node(1), at(&none, [3, 1])), (node(2), at(&one, [9, 8]))];
        let releases = Releases::default().with(&windows, None, 100);
        assert_eq!((summary(&releases), releases.counted), (vec![(9, 1, 2)], 1));
        assert_eq!((&releases.lines[0].decided, releases.lines[0].first), (&one, WallTime(1)));
    }

    /// Returns a tenant whose root opens with two of the nodes 1 to 3.
    fn two_of_three() -> TenantState {
        let spec = CommitteeSpec { members: [1, 2, 3].map(node).into(), threshold: 2, faults: 0 };
        let committee = RootCommittee {
            specs: vec![spec.clone()],
            spec,
            public: None,
            epoch: 0,
            since: None,
            holders: BTreeSet::new(),
            past: Vec::new(),
            before: None,
            handovers: Vec::new(),
            moving: BTreeSet::new(),
            frozen: false,
            erased: BTreeSet::new(),
            accused: Vec::new(),
            attempt: None,
            attested: BTreeSet::new(),
            claims: Vec::new(),
            conflict: false,
        };
        let root = Root {
            id: RootId::from_bytes([1; 32]),
            committees: vec![committee],
            hardware: Vec::new(),
            live: true,
            replaced_by: None,
            retired: false,
            ends_versions: false,
            erase_after: None,
        };
        let mut state =
            TenantState::empty(TenantId::from_bytes([1; 32]), MeshId::from_bytes([2; 32]), "acme".into(), 1);
        state.roots.insert(root.id, root);
        for node in [1, 2, 3].map(node) {
            let (zone, provider) = ("aws/a".to_owned(), "aws".to_owned());
            state.nodes.insert(node, Placement { node, sealing: [0; 32], zone, provider, lessee: true, own: false });
        }
        state
    }

    #[test]
    fn too_few_parts_are_a_failure_only_if_no_others_can_be_missing() {
        let blind = decided("a", None, true);
        let windows = [
            (node(1), window(&[(&blind, &[9, 5])], None)),
            (node(2), window(&[(&blind, &[5])], None)),
            (node(3), window(&[], None)),
        ];
        let marks = |windows: &[(NodeId, RequestWindow)], since| {
            let mut lines = Releases::default().with(windows, None, 100).lines;
            mark_incomplete(&mut lines, windows, &AuditQuery { since, ..AuditQuery::default() }, &two_of_three());
            lines.iter().filter_map(|line| line.delivery).collect::<Vec<_>>()
        };
        assert_eq!(marks(&windows, None), [Delivery::Failed, Delivery::Released]);
        assert_eq!(
            marks(&windows[..2], None),
            [Delivery::Uncertain, Delivery::Released],
            "the third node did not answer"
        );
        assert_eq!(
            marks(&windows, Some(WallTime(1))),
            [Delivery::Uncertain, Delivery::Released],
            "the other part may be before the period"
        );
    }

    #[test]
    fn a_page_ends_where_a_node_stopped_or_between_two_times() {
        let (one, other) = (decided("a", None, false), decided("b", None, false));
        let windows =
            [(node(1), window(&[(&one, &[9, 8, 6])], Some(6))), (node(2), window(&[(&other, &[8, 7, 3])], None))];
        let releases = Releases::default().with(&windows, None, 100);
        assert_eq!((releases.lines.len(), releases.next), (4, Some(WallTime(7))));
        let releases = Releases::default().with(&windows, None, 2);
        assert_eq!((releases.lines.len(), releases.next), (3, Some(WallTime(8))));
        let stuck = [(node(1), window(&[], Some(u64::MAX)))];
        assert_eq!(Releases::default().with(&stuck, Some(WallTime(7)), 2).next, Some(WallTime(6)));
    }

    #[test]
    fn a_refusal_counts_on_one_page_only() {
        let (refused, released) = (decided("a", Some("revoked"), false), decided("b", None, false));
        let windows =
            [(node(1), window(&[(&refused, &[9, 8, 5])], None)), (node(2), window(&[(&released, &[5])], None))];
        let releases = Releases::default().with(&windows, None, 1);
        let counted: usize = releases.lines.iter().map(|line| line.requests).sum();
        assert_eq!((counted, releases.next), (4, None));
    }
}
