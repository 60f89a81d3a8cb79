//! Measures the cost of many tenants on the same nodes: creating them, one more, a restart, memory.
//!
//! Each tenant is a separate document on all five nodes, without a root. All nodes run on this machine, so the figures
//! are only for comparing numbers of tenants with each other.

use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, hundredth};
use crate::grow::largest;
use crate::live::Mesh;

/// The node that is restarted.
const RESTARTED: usize = 4;
/// Number of tenants that are created one by one after the others.
const SINGLE: usize = 25;
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The results for a number of tenants.
#[derive(Debug, Clone, Serialize)]
pub struct TenantsFigures {
    /// The number of tenants.
    pub tenants: usize,
    /// Processor time of all nodes together for each tenant.
    pub create_cpu_ms_each: f64,
    /// Median time from submitting one more tenant until all nodes had it.
    pub one_more_ms: f64,
    /// Time from starting a node's process until its HTTPS door responded.
    pub restart_s: f64,
    /// The largest resident set of the five nodes, in MB (10^6 bytes).
    pub rss_mb: f64,
}

/// Creates `many` tenants and measures with them.
///
/// # Errors
/// [`BenchError`].
pub fn measure(mesh: &Mesh, many: usize) -> Result<TenantsFigures, BenchError> {
    let cpu = mesh.cpu_time();
    for number in 0..many {
        mesh.tenant(&format!("tenant-{number}"))?;
    }
    let create = mesh.cpu_time().saturating_sub(cpu);
    eprintln!("{many} tenants are on all nodes");
    let mut one_more = Samples::default();
    for number in 0..SINGLE {
        let started = Instant::now();
        mesh.tenant(&format!("one-more-{number}"))?;
        one_more.add(started.elapsed());
    }
    let restart = restart(mesh)?;
    Ok(TenantsFigures {
        tenants: many,
        create_cpu_ms_each: hundredth(create.as_secs_f64() * 1000.0 / many as f64),
        one_more_ms: one_more.millis(50),
        restart_s: hundredth(restart.as_secs_f64()),
        rss_mb: largest(mesh)?,
    })
}

/// Kills a node and starts it again. Returns the time from the start until its HTTPS door responded.
fn restart(mesh: &Mesh) -> Result<Duration, BenchError> {
    mesh.net.kill(&[RESTARTED]);
    let started = Instant::now();
    mesh.net.start(&[RESTARTED])?;
    while mesh.client(RESTARTED).is_err() {
        if started.elapsed() > TIMEOUT {
            return Err(BenchError::Waited { what: "an open door".to_owned(), seconds: TIMEOUT.as_secs() });
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(started.elapsed())
}

impl Figures for TenantsFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("tenants", self.tenants.to_string()),
            Row::new("processor time of all nodes for one", format!("{} ms", self.create_cpu_ms_each)),
            Row::new("one more tenant, on all five nodes", format!("{} ms", self.one_more_ms)),
            Row::new("node start until it responds", format!("{} s", self.restart_s)),
            Row::new("largest node, resident memory", format!("{} MB", self.rss_mb)),
        ]
    }
}
