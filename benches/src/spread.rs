//! Measures gossip: the time from submitting a statement to one node until all five have it.
//!
//! The nodes are queried sequentially over kept connections, at intervals of a millisecond until they have it. The
//! figures are therefore slightly too high, but never too low.

use std::time::{Duration, Instant};

use keymesh_wire::body::{Body, EditOp};
use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples};
use crate::live::{Mesh, submit};

/// Maximum time for one statement.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The results of sending statements.
#[derive(Debug, Clone, Serialize)]
pub struct SpreadFigures {
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The number of statements.
    pub statements: usize,
}

/// Sends `statements` statements in a new tenant, one at a time.
///
/// # Errors
/// [`BenchError`].
pub fn measure(mesh: &Mesh, statements: usize) -> Result<SpreadFigures, BenchError> {
    let mut tenant = mesh.tenant("spread")?;
    let (mut client, mut watch) = (mesh.client(0)?, mesh.watch()?);
    let mut samples = Samples::default();
    for number in 0..statements.max(1) {
        let path = vec!["notes".to_owned(), format!("n{number}")];
        mesh.people.sign(&mut tenant, &Body::Edit(vec![EditOp::Put { path, value: "a line of text".to_owned() }]))?;
        let said = tenant.draft.take();
        let started = Instant::now();
        submit(&mut client, &said)?;
        watch.wait(tenant.draft.id(), tenant.draft.statement_count(), TIMEOUT)?;
        samples.add(started.elapsed());
    }
    Ok(SpreadFigures { p50_ms: samples.millis(50), p99_ms: samples.millis(99), statements: samples.len() })
}

impl Figures for SpreadFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("statement on all five nodes, p50", format!("{} ms", self.p50_ms)),
            Row::new("statement on all five nodes, p99", format!("{} ms", self.p99_ms)),
        ]
    }
}
