//! Measures the everyday commands on a tenant with a short history, and again with a long one.
//!
//! They should take equally long, because they read only excerpts of the tenant.

use std::fmt::Write as _;
use std::fs;

use keymesh_server::keyfile::{self, KeyKind};
use keymesh_testnet::tool::Tool;
use serde::Serialize;

use crate::bulk::KeyMaker;
use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, hundredth};
use crate::grow::{most_statements, patience, wait_for_all};
use crate::live::{ACCOUNT, INSTANCE, Mesh};
use crate::people::{Keys, Tenant};

/// Number of statements in the short history.
pub(crate) const SHORT: usize = 1000;
/// Number of runs of each command for each history.
const RUNS: usize = 7;

/// The results for two lengths of history.
#[derive(Debug, Clone, Serialize)]
pub struct CommandFigures {
    /// The number of statements in the short history, and in the long one.
    pub statements: [usize; 2],
    pub commands: Vec<CommandTimes>,
}

/// The times of one command.
#[derive(Debug, Clone, Serialize)]
pub struct CommandTimes {
    pub command: &'static str,
    /// The median with each history.
    pub median_ms: [f64; 2],
    /// The second one divided by the first.
    pub factor: f64,
}

/// Grows a tenant with an enrolled agent to [`SHORT`] statements and then to `long`, and runs the commands each time.
///
/// # Errors
/// [`BenchError`], also if a command fails.
pub fn measure(mesh: &Mesh, tenant: &Tenant, keys: &Keys, long: usize) -> Result<CommandFigures, BenchError> {
    let (cli, document) = (command_line(mesh, tenant)?, tenant.draft.id());
    let mut maker = KeyMaker::new(&mesh.people, tenant, keys);
    let mut measure_at = |round: usize, size: usize| -> Result<_, BenchError> {
        maker.follow(mesh, 0)?;
        maker.create_keys(mesh, 0, size.saturating_sub(most_statements(mesh, document)?))?;
        wait_for_all(mesh, document, size, patience(size))?;
        mesh.net.wait_equal(&mesh.net.all(), patience(size))?;
        Ok((most_statements(mesh, document)?, medians(&cli, keys, round)?))
    };
    let ((short, before), (long, after)) = (measure_at(0, SHORT)?, measure_at(1, long)?);
    let compare = |((command, before), (_, after)): ((_, f64), (_, f64))| CommandTimes {
        command,
        median_ms: [before, after],
        factor: hundredth(after / before),
    };
    Ok(CommandFigures { statements: [short, long], commands: before.into_iter().zip(after).map(compare).collect() })
}

/// Returns the command line of the tenant's first admin.
fn command_line(mesh: &Mesh, tenant: &Tenant) -> Result<Tool, BenchError> {
    let dir = &mesh.net.dir;
    keyfile::create(&dir.join("ann.key"), KeyKind::Person, &mesh.people.ann)?;
    keyfile::create(&dir.join("deploy.key"), KeyKind::Person, &mesh.people.deploy)?;
    let mut context = format!("version = 1\nmesh = \"{}\"\ntenant = \"{}\"\n", mesh.mesh, tenant.id);
    for (card, node) in mesh.cards.iter().zip(&mesh.net.nodes) {
        // Writing to a String cannot fail.
        let _ = write!(
            context,
            "[[nodes]]\nname = \"{}\"\nnode = \"{}\"\ndoor = \"{}\"\n",
            card.name,
            card.node,
            node.door()
        );
    }
    let path = dir.join("context.toml");
    fs::write(&path, context).map_err(BenchError::io("write", path))?;
    Ok(mesh.net.cli().working_in(dir).with(["--as", "ann.key"]))
}

/// Returns the median time of each command, in milliseconds.
fn medians(cli: &Tool, keys: &Keys, round: usize) -> Result<Vec<(&'static str, f64)>, BenchError> {
    let lines = |run: usize| {
        let (key, new) = (keys.leased, format!("aws:{ACCOUNT}:i-{:017x}", round * RUNS + run));
        [
            ("status", "status".to_owned()),
            ("inbox", "inbox".to_owned()),
            ("approve", "approve".to_owned()),
            ("why", "why".to_owned()),
            ("why MACHINE KEY", format!("why {INSTANCE} {key}")),
            ("machine add", format!("machine add {new} --key {key} --permit --launcher-key deploy.key")),
        ]
    };
    let mut all = lines(0).map(|(command, _)| (command, Samples::default()));
    // `machine add` leaves proposals, which other commands show. They must see equally many with both histories, so it runs first
    // with the short one, and last with the long one.
    let mut order: Vec<usize> = (0..all.len()).collect();
    order.rotate_right(usize::from(round == 0));
    for command in order {
        for run in 0..RUNS {
            let answer = cli.run(lines(run)[command].1.split(' '))?;
            // `status` exits with 1 because of its warnings.
            if !answer.error().is_null() || answer.stdout.is_empty() {
                return Err(answer.failed().into());
            }
            all[command].1.add(answer.took);
        }
    }
    Ok(all.into_iter().map(|(command, samples)| (command, samples.millis(50))).collect())
}

impl Figures for CommandFigures {
    fn rows(&self) -> Vec<Row> {
        let [short, long] = self.statements;
        let row = |CommandTimes { command, median_ms: [before, after], factor }: &CommandTimes| {
            Row::new(*command, format!("{before} ms, {after} ms: × {factor}"))
        };
        [Row::new("statements", format!("{short}, {long}"))].into_iter().chain(self.commands.iter().map(row)).collect()
    }
}
