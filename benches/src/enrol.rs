//! Enrols many agents in one tenant, and compares the speed of the first ones with that of the last ones.
//!
//! Each agent is a new instance with its own evidence, ticket and connection. The agents use the nodes in turn. Several
//! enrol at a time, so that the nodes are always busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_wire::sign::Identity;
use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Figures, Row, hundredth, tenth};
use crate::live::Mesh;
use crate::people::Tenant;

/// Number of agents that enrol at the same time.
const CONCURRENT: usize = 8;
/// Number of agents that count as the first ones, and as the last ones.
const SOME: usize = 100;

/// The results of enrolling many agents.
#[derive(Debug, Clone, Serialize)]
pub struct EnrolFigures {
    /// The number of agents.
    pub agents: usize,
    /// Enrolments per second of the first hundred.
    pub per_s_first: f64,
    /// Enrolments per second of the last hundred.
    pub per_s_last: f64,
    /// Processor time of all nodes together for one enrolment.
    pub cpu_ms_each: f64,
}

/// Enrolled agents, with the time since the first one started.
#[derive(Debug)]
pub struct Enrolled {
    /// The agents, in the order in which they were bound.
    pub agents: Vec<(Duration, Arc<Identity>)>,
}

/// Enrols `many` agents.
///
/// # Errors
/// [`BenchError::Client`] if one is refused.
pub fn enrol(mesh: &Mesh, tenant: &Tenant, many: usize) -> Result<Enrolled, BenchError> {
    let (started, next, nodes) = (Instant::now(), AtomicUsize::new(0), mesh.net.all().len());
    let some = || {
        let mut bound = Vec::new();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= many {
                return Ok(bound);
            }
            let agent = mesh.enrol(number % nodes, tenant, &format!("i-{:017x}", number + 1))?;
            bound.push((started.elapsed(), agent));
            if number % 1000 == 999 {
                eprintln!("{} of {many} agents are enrolled", number + 1);
            }
        }
    };
    let mut agents = thread::scope(|scope| {
        let threads: Vec<_> = (0..CONCURRENT.min(many)).map(|_| scope.spawn(some)).collect();
        let bound = threads.into_iter().map(|thread| thread.join().unwrap_or(Err(BenchError::Thread)));
        bound.collect::<Result<Vec<_>, BenchError>>()
    })?
    .concat();
    agents.sort_by_key(|(bound, _)| *bound);
    Ok(Enrolled { agents })
}

/// Enrols `many` agents and measures.
///
/// # Errors
/// [`BenchError::Client`] if one is refused.
pub fn measure(mesh: &Mesh, tenant: &Tenant, many: usize) -> Result<EnrolFigures, BenchError> {
    let before = mesh.cpu_time();
    let enrolled = enrol(mesh, tenant, many)?;
    let cpu = mesh.cpu_time().saturating_sub(before);
    let times: Vec<Duration> = enrolled.agents.iter().map(|(bound, _)| *bound).collect();
    let some = SOME.min(many);
    Ok(EnrolFigures {
        agents: many,
        per_s_first: rate(&times, 0, some),
        per_s_last: rate(&times, many - some, many),
        cpu_ms_each: hundredth(cpu.as_secs_f64() * 1000.0 / many.max(1) as f64),
    })
}

/// Returns the enrolments per second from index `from` to `to`.
fn rate(times: &[Duration], from: usize, to: usize) -> f64 {
    let at = |count: usize| count.checked_sub(1).and_then(|place| times.get(place)).copied().unwrap_or_default();
    tenth((to - from) as f64 / (at(to).saturating_sub(at(from))).as_secs_f64().max(f64::MIN_POSITIVE))
}

impl Figures for EnrolFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("agents enrolled", self.agents.to_string()),
            Row::new("the first hundred", format!("{} a second", self.per_s_first)),
            Row::new("the last hundred", format!("{} a second", self.per_s_last)),
            Row::new("processor time of all nodes for one", format!("{} ms", self.cpu_ms_each)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_covers_only_its_own_range() {
        let times: Vec<Duration> = [100, 200, 300, 1300, 2300].map(Duration::from_millis).to_vec();
        assert_eq!((rate(&times, 0, 3), rate(&times, 3, 5)), (10.0, 1.0));
    }
}
