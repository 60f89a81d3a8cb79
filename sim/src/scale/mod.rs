//! Measures how the cost of the mesh grows with its size.
//!
//! `keymesh-sim scale --nodes 10,30,100` runs the real gossip protocol between this many nodes ([`swarm`]). It measures
//! the traffic of an idle node, the time until a statement reaches 99 % of the nodes and its cost for each of them, the
//! recovery from a partition, and the memory of a real node ([`memory`]). It writes a CSV file and a plot to
//! `docs/internals/simulation`. The figures that serve as targets are verified ([`Figures::missed`]), for small meshes
//! also in `cargo test`.
//!
//! Not covered: lost frames and hostile nodes, which the other simulations cover, computing time, and the overhead of a
//! transport.

mod geography;
mod measure;
mod memory;
mod plot;
mod swarm;
mod table;
mod tally;

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

pub(crate) use measure::Heal;
pub use measure::{Figures, Plan, measure};

/// The arguments of `keymesh-sim scale`.
#[derive(Debug, Clone, clap::Args)]
pub struct Arguments {
    /// Measure meshes with these numbers of nodes
    #[arg(long, value_delimiter = ',', default_value = "10,30,100,300,1000")]
    pub nodes: Vec<usize>,
    /// Use this seed
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Start with this many statements in the document
    #[arg(long, default_value_t = 1000)]
    pub history: usize,
    /// Measure how this many statements spread
    #[arg(long, default_value_t = 30)]
    pub statements: usize,
    /// Measure partitions during which this many statements are submitted
    #[arg(long, value_delimiter = ',', default_value = "10,100")]
    pub cuts: Vec<usize>,
    /// Write `scale.csv` and `scale.svg` to this directory
    #[arg(long, default_value = "docs/internals/simulation")]
    pub out: PathBuf,
    /// Also write the figures to this file as JSON
    #[arg(long)]
    pub json: Option<PathBuf>,
}

/// Measures every size and writes the results. Returns true if all targets are met.
///
/// # Errors
/// Returns an error if a file cannot be written.
pub fn run(arguments: &Arguments, out: &mut impl Write) -> io::Result<bool> {
    let Arguments { seed, history, statements, .. } = *arguments;
    // Measure memory first, because later the process would reuse freed memory.
    let mut kept = memory::Kept::default();
    let mut memories = Vec::new();
    for nodes in &arguments.nodes {
        eprintln!("{nodes:>5} nodes: memory");
        memories.push(memory::measure(seed, (*nodes).max(2), history, &mut kept));
    }
    drop(kept);
    let mut all = Vec::new();
    for (nodes, memory) in arguments.nodes.iter().zip(memories) {
        let plan = Plan { seed, nodes: (*nodes).max(2), history, statements };
        let mut tell = |what: &str| eprintln!("{nodes:>5} nodes: {what}");
        all.push(Figures { memory, ..measure(plan, &arguments.cuts, &mut tell) });
    }
    fs::create_dir_all(&arguments.out)?;
    fs::write(arguments.out.join("scale.csv"), table::csv(&all))?;
    fs::write(arguments.out.join("scale.svg"), plot::svg(&all))?;
    if let Some(file) = &arguments.json {
        fs::write(file, table::json(&all))?;
    }
    write!(out, "{}", table::text(&all))?;
    let missed: Vec<String> = all.iter().flat_map(Figures::missed).collect();
    missed.iter().try_for_each(|line| writeln!(out, "missed: {line}"))?;
    Ok(missed.is_empty())
}
