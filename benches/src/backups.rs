//! Measures continuous backups: their cost for releases, and the steps of a restore that depend on the number of keys.
//!
//! All five nodes back up to one directory. They restart before each measurement of releases, so that both begin alike.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::time::{Duration, Instant};

use keymesh_wire::sign::Identity;
use serde::Serialize;
use serde_json::Value;

use crate::bulk::KeyMaker;
use crate::error::BenchError;
use crate::figures::{Figures, Row, hundredth};
use crate::grow::{most_statements, patience, releases, wait_for_all};
use crate::live::Mesh;
use crate::people::{Keys, Tenant};

/// The results for a number of keys.
#[derive(Debug, Clone, Serialize)]
pub struct BackupFigures {
    pub keys: usize,
    /// Median time of a release on one kept connection, without backups.
    pub release_p50_us: f64,
    /// The same with backups.
    pub backed_up_release_p50_us: f64,
    /// Time of `keymesh backup merge`.
    pub merge_s: f64,
    /// Time of `keymesh backup restore`.
    pub set_up_s: f64,
}

/// Creates `many` keys in a tenant that has its first ones, and measures with them.
///
/// # Errors
/// [`BenchError`].
pub fn measure(
    mesh: &Mesh,
    tenant: &Tenant,
    keys: &Keys,
    agent: &Identity,
    many: usize,
) -> Result<BackupFigures, BenchError> {
    let (net, document, patience) = (&mesh.net, tenant.draft.id(), patience(many));
    let before = most_statements(mesh, document)?;
    let ids = KeyMaker::new(&mesh.people, tenant, keys).create_keys(mesh, 0, many)?;
    wait_for_all(mesh, document, before + many, patience)?;
    restart(mesh, patience)?;
    let without = releases(mesh, tenant, agent, &ids)?;

    let cli = net.cli().working_in(&net.dir).within(10 * patience);
    cli.json(["holder", "new", "safe", "--out", "safe.holder-key"])?;
    let directory = net.dir.join("backups");
    fs::create_dir(&directory).map_err(BenchError::io("make", &directory))?;
    back_up(mesh, "../backups", patience)?;
    let with = releases(mesh, tenant, agent, &ids)?;

    net.kill(&net.all());
    let time = |line: &str| {
        let started = Instant::now();
        cli.json(line.split(' ').chain(["--holder", "safe.holder-key"]))
            .map(|_| hundredth(started.elapsed().as_secs_f64()))
    };
    let merge_s = time("backup merge backups --offline --out all.backup")?;
    let set_up_s = time(
        "backup restore all.backup --dir r1 --name r1 --zone aws/a --mesh-listen 127.0.0.1:7400 --door-listen 127.0.0.1:7401",
    )?;
    Ok(BackupFigures {
        keys: many,
        release_p50_us: without.micros(50),
        backed_up_release_p50_us: with.micros(50),
        merge_s,
        set_up_s,
    })
}

fn restart(mesh: &Mesh, patience: Duration) -> Result<(), BenchError> {
    let net = &mesh.net;
    net.stop(&net.all(), patience);
    net.start(&net.all())?;
    net.wait_connected(&net.all(), patience)?;
    Ok(())
}

/// Turns the backups on, and waits for their bases.
pub(crate) fn back_up(mesh: &Mesh, destination: &str, patience: Duration) -> Result<(), BenchError> {
    let net = &mesh.net;
    for config in net.nodes.iter().map(|node| node.dir.join("node.toml")) {
        let section = format!("\n[backup]\nto = [\"../safe.holder\"]\ndestinations = [\"{destination}\"]\n");
        let appended =
            OpenOptions::new().append(true).open(&config).and_then(|mut file| file.write_all(section.as_bytes()));
        appended.map_err(BenchError::io("write", &config))?;
    }
    restart(mesh, patience)?;
    net.wait("complete bases", patience, || {
        let status = |node: usize| mesh.client(node).ok()?.get_json::<Value>("/v1/status").ok();
        let lacking = net
            .all()
            .into_iter()
            .find(|node| status(*node).is_none_or(|all| !all["continuous_backups"][0]["reach"].is_u64()));
        Ok(lacking.map_or(Ok(()), |node| Err(format!("{} has none", net.nodes[node].place.name))))
    })?;
    Ok(())
}

impl Figures for BackupFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("keys", self.keys.to_string()),
            Row::new("release, p50 without backups", format!("{} µs", self.release_p50_us)),
            Row::new("release, p50 with backups", format!("{} µs", self.backed_up_release_p50_us)),
            Row::new("backup merge", format!("{} s", self.merge_s)),
            Row::new("backup restore", format!("{} s", self.set_up_s)),
        ]
    }
}
