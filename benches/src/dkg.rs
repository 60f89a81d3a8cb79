//! Creating a root with five real nodes: from submitting the last endorsement until the root is live on all five, with
//! shares on disk.

use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples};
use crate::live::Mesh;
use crate::people::Committee;

/// The results of key generations.
#[derive(Debug, Clone, Serialize)]
pub struct DkgFigures {
    /// The median.
    pub p50_ms: f64,
    /// The maximum.
    pub max_ms: f64,
    /// The number of key generations.
    pub times: usize,
}

/// Creates `times` roots, each for its own tenant.
///
/// # Errors
/// [`BenchError`].
pub fn measure(mesh: &Mesh, times: usize) -> Result<DkgFigures, BenchError> {
    let mut samples = Samples::default();
    for number in 0..times.max(1) {
        let mut tenant = mesh.tenant(&format!("dkg-{number}"))?;
        samples.add(mesh.root_of(&mut tenant, Committee::FIVE)?);
    }
    Ok(DkgFigures { p50_ms: samples.millis(50), max_ms: samples.millis(100), times: samples.len() })
}

impl Figures for DkgFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("root of five by DKG, p50", format!("{} ms", self.p50_ms)),
            Row::new("root of five by DKG, longest", format!("{} ms", self.max_ms)),
        ]
    }
}
