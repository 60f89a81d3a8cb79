//! The measurements of one swarm: idle traffic, spreading of statements, and recovery from partitions.
//!
//! All figures except memory are counted in virtual time, so they are the same in every run of a seed.

use super::geography;
use super::swarm::Swarm;
use super::tally::{Count, Purpose};

/// A second, in microseconds.
const SECOND: u64 = 1_000_000;
/// Time limit for events that should take much less.
const TIMEOUT: u64 = 300 * SECOND;

/// Parameters of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Plan {
    pub seed: u64,
    /// Number of nodes.
    pub nodes: usize,
    /// Number of statements that all nodes have initially.
    pub history: usize,
    /// Number of statements whose spreading is measured, one at a time.
    pub statements: usize,
}

/// The cost of a mesh of one size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Figures {
    pub plan: Plan,
    /// Maximum latency of a frame, in microseconds.
    pub diameter: u64,
    /// Traffic of a node from the start of all connections until the mesh is idle.
    pub connecting: Count,
    /// Traffic of a node in an idle minute.
    pub idle: Count,
    /// The cost of single statements.
    pub spread: Spreading,
    /// Recovery from partitions of several sizes.
    pub heals: Vec<Heal>,
    /// Memory of a real node in bytes, if measured.
    pub memory: Option<u64>,
}

/// Time and traffic until single statements have reached all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Spreading {
    /// Average size of a statement's envelope.
    pub size: u64,
    /// Average time until 99 % of the nodes have a statement, in microseconds.
    pub most: u64,
    /// Maximum time until 99 % of the nodes have a statement.
    pub most_worst: u64,
    /// Maximum time until all nodes have a statement.
    pub all_worst: u64,
    /// Average traffic of all nodes for one statement, without the regular digests.
    pub sent: Count,
    /// Average traffic of the busiest node for one statement.
    pub busiest: Count,
}

/// Time and traffic of the recovery from one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heal {
    /// Number of statements submitted during the partition, half of them on each side.
    pub statements: usize,
    /// Total size of their envelopes.
    pub difference: u64,
    /// Time from the start of the recovery until 99 % of the nodes have all statements, in microseconds.
    pub most: u64,
    /// Time until all nodes have all statements.
    pub all: u64,
    /// All traffic until one second after that.
    pub sent: Count,
    /// The digests' part of it.
    pub digests: Count,
    /// Number of reconciliations that were started.
    pub sessions: u64,
}

impl Heal {
    /// Returns the bytes for each pair of nodes, assuming that every node reconciles with one on the other side.
    pub(crate) fn per_pair(&self, nodes: usize) -> u64 {
        self.sent.bytes * 2 / nodes as u64
    }
}

impl Figures {
    /// Divides a total by the number of nodes.
    pub(crate) fn each(&self, total: u64) -> f64 {
        total as f64 / self.plan.nodes as f64
    }

    /// Converts a time to multiples of the diameter.
    pub(crate) fn diameters(&self, time: u64) -> f64 {
        time as f64 / self.diameter as f64
    }

    /// Returns the traffic of one node for a statement, as a multiple of the statement's size.
    pub(crate) fn multiple(&self) -> f64 {
        self.each(self.spread.sent.bytes) / self.spread.size as f64
    }

    /// Returns a description of each target that was missed.
    pub fn missed(&self) -> Vec<String> {
        let nodes = self.plan.nodes;
        let mut missed = Vec::new();
        let mut check = |holds: bool, what: String| {
            if !holds {
                missed.push(format!("{nodes} nodes: {what}"));
            }
        };
        let diameters = self.diameters(self.spread.most_worst);
        check(diameters <= 3.0, format!("99 % had a statement only after {diameters:.2} diameters, not 3"));
        let multiple = self.multiple();
        check(multiple <= 4.0, format!("a node sent {multiple:.2} times the statement's size, not 4"));
        for heal in &self.heals {
            let (is, may) = (heal.per_pair(nodes), heal.difference * 3 / 2 + 8192);
            let k = heal.statements;
            check(is <= may, format!("a cut of {k} statements healed with {is} bytes a pair, not {may}"));
        }
        let memory = self.memory.unwrap_or_default();
        check(memory <= 10 << 20, format!("a node takes {memory} bytes of memory, not 10 MB"));
        missed
    }
}

/// Measures a mesh of one size. `cuts` are the numbers of statements submitted during partitions. Calls `tell` at the
/// start of every phase.
pub fn measure(plan: Plan, cuts: &[usize], tell: &mut impl FnMut(&str)) -> Figures {
    let mut swarm = Swarm::new(plan.seed, plan.nodes, plan.history);
    let each =
        |count: Count| Count { frames: count.frames / plan.nodes as u64, bytes: count.bytes / plan.nodes as u64 };
    tell("connecting");
    swarm.connect();
    // First, a node compares documents with each new peer, four in a second.
    swarm.run((15 + plan.nodes as u64 / 4) * SECOND);
    let connecting = each(swarm.tally.all());
    tell("idling");
    swarm.run(15 * SECOND);
    swarm.tally.clear();
    swarm.run(60 * SECOND);
    let idle = each(swarm.tally.all());
    tell("spreading");
    let spread = spread(&mut swarm, plan.statements);
    let heals = cuts
        .iter()
        .map(|statements| {
            tell(&format!("a cut of {statements} statements"));
            heal(&mut swarm, *statements)
        })
        .collect();
    assert_eq!(swarm.reports, Vec::<String>::new(), "honest nodes complained about one another");
    Figures { plan, diameter: geography::diameter(plan.nodes), connecting, idle, spread, heals, memory: None }
}

fn spread(swarm: &mut Swarm, statements: usize) -> Spreading {
    let mut sum = Spreading::default();
    for _ in 0..statements {
        swarm.forget();
        swarm.tally.clear();
        let (begun, node) = (swarm.at(), swarm.any());
        sum.size += swarm.submit(node);
        swarm.run_until(TIMEOUT, |swarm| swarm.complete().is_some());
        let (most, all) = swarm.complete().map_or((TIMEOUT, TIMEOUT), |(most, all)| (most - begun, all - begun));
        swarm.run(2 * SECOND);
        sum.most += most;
        sum.most_worst = sum.most_worst.max(most);
        sum.all_worst = sum.all_worst.max(all);
        for purpose in [Purpose::Spreading, Purpose::Mending] {
            sum.sent.add(swarm.tally.total(purpose));
        }
        sum.busiest.add(swarm.tally.busiest());
    }
    let count = statements.max(1) as u64;
    let mean = |of: Count| Count { frames: of.frames / count, bytes: of.bytes / count };
    let (sent, busiest) = (mean(sum.sent), mean(sum.busiest));
    Spreading { size: sum.size / count, most: sum.most / count, sent, busiest, ..sum }
}

fn heal(swarm: &mut Swarm, statements: usize) -> Heal {
    swarm.cut();
    swarm.run(SECOND);
    swarm.forget();
    let mut difference = 0;
    for number in 0..statements {
        let node = swarm.any_on(number % 2 == 1);
        difference += swarm.submit(node);
        swarm.run(SECOND / 20);
    }
    swarm.run(15 * SECOND);
    swarm.tally.clear();
    let begun = swarm.at();
    swarm.heal();
    swarm.run_until(TIMEOUT, |swarm| swarm.complete().is_some());
    let (most, all) = swarm.complete().map_or((TIMEOUT, TIMEOUT), |(most, all)| (most - begun, all - begun));
    swarm.run(SECOND);
    let (sent, digests) = (swarm.tally.all(), swarm.tally.total(Purpose::Comparing));
    let sessions = swarm.tally.sessions();
    swarm.run(60 * SECOND);
    Heal { statements, difference, most, all, sent, digests, sessions }
}
