//! Measures merging and pruning a distant bucket with the segments of an idle node. The bucket is an imitation of S3.

use std::fs;
use std::time::{Duration, Instant};

use keymesh_client::holder::HolderSecret;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::system::randomness;
use keymesh_testnet::imitated_store::{CREDENTIALS, ImitatedStore};
use keymesh_wire::backup::segment::{RunWriter, Series};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::backups::back_up;
use crate::error::BenchError;
use crate::figures::{Figures, Row, hundredth};
use crate::live::Mesh;

/// The time that each request takes.
const DELAY: Duration = Duration::from_millis(50);
/// Time limit for each step.
const PATIENCE: Duration = Duration::from_secs(1800);

#[derive(Debug, Clone, Serialize)]
pub struct BucketFigures {
    /// Time of `keymesh backup merge`.
    pub merge_s: f64,
    /// Time of `keymesh backup prune`.
    pub prune_s: f64,
    /// The number of objects that it deleted.
    pub deleted: u64,
}

/// Lets the nodes back up, adds an earlier run with this many empty segments, and measures.
///
/// # Errors
/// [`BenchError`].
pub fn measure(mesh: &Mesh, segments: usize) -> Result<BucketFigures, BenchError> {
    let (net, secret) = (&mesh.net, HolderSecret::generate(&mut randomness()));
    let store = ImitatedStore::start().map_err(BenchError::io("start a store for", &net.dir))?;
    for dir in net.nodes.iter().map(|node| &node.dir).chain([&net.dir]) {
        fs::write(dir.join("aws.env"), CREDENTIALS).map_err(BenchError::io("write to", dir))?;
    }
    let (cli, location) = (net.cli().working_in(&net.dir).within(PATIENCE), store.location("http"));
    cli.json(["holder", "new", "safe", "--out", "safe.holder-key"])?;
    back_up(mesh, &location, PATIENCE)?;
    net.kill(&net.all());

    keyfile::create_with(&net.dir.join("earlier.holder-key"), secret.to_text().expose_secret())?;
    let node = keyfile::load(&net.nodes[0].dir.join("node.key"), KeyKind::Node)?;
    let recipients = vec![("earlier".to_owned(), secret.sealing().public(), secret.hybrid().public().clone())];
    let mut run =
        RunWriter::new((mesh.mesh, node.principal()), Series::State, recipients, WallTime(1), &mut randomness());
    for _ in 0..segments {
        let segment = run.seal(&[], Some(WallTime(1)), &node, &mut randomness());
        store.state().objects.insert(segment.new_name(&mut randomness()), segment.bytes().to_vec());
    }
    store.state().delay = DELAY;
    let time = |command: &str| {
        let line = format!("backup {command} {location} --holder earlier.holder-key --holder safe.holder-key");
        let started = Instant::now();
        cli.json(line.split(' ')).map(|report| (hundredth(started.elapsed().as_secs_f64()), report))
    };
    let ((merge_s, _), (prune_s, pruned)) = (time("merge --offline --out all.backup")?, time("prune")?);
    Ok(BucketFigures { merge_s, prune_s, deleted: pruned.number("/deleted")? })
}

impl Figures for BucketFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("backup merge", format!("{} s", self.merge_s)),
            Row::new("backup prune", format!("{} s", self.prune_s)),
            Row::new("deleted objects", self.deleted.to_string()),
        ]
    }
}
