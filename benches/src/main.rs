//! `keymesh-benches`: measures a real mesh on this machine.
//!
//! A new measurement needs a file next to this one, a command here, and its result in `docs/internals/measurements.md`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::{RangedU64ValueParser, TypedValueParser};
use clap::{Parser, Subcommand};
use keymesh_benches::error::BenchError;
use keymesh_benches::figures::{Figures, Row, show};
use keymesh_benches::live::Mesh;
use keymesh_benches::people::{Committee, Keys, Tenant};
use keymesh_benches::{
    backups, buckets, commands, dkg, enrol, epochs, fleet, gateways, grow, history, join, many, peers, plot, quorum,
    refresh, release, spread, start, storm, tenants, volumes, wan,
};
use keymesh_testnet::process::forbid_default_addresses;
use keymesh_testnet::topology::THREE_CLOUDS;
use keymesh_wire::sign::Identity;
use serde::Serialize;

/// Measure keymesh end to end, with real nodes on this machine that are reached over TLS; five unless stated otherwise
#[derive(Debug, Parser)]
#[command(version, after_help = "Times are never asserted; a release without its audit record is an error.")]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Write the figures as one line of JSON to FILE, or with - to standard output instead of the table
    #[arg(long, global = true, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Use the programs in this directory instead of building them
    #[arg(long, global = true, value_name = "FOLDER")]
    programs: Option<PathBuf>,
}

#[derive(Debug, Clone, Subcommand)]
enum Command {
    /// Measure releases from a leased keyring, with durable audit records
    Release {
        /// Keep this many connections open, each with one request in flight
        #[arg(long, default_value_t = 8)]
        connections: usize,
        /// Measure for this many seconds
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
    /// Measure blind releases from a quorum keyring
    Quorum {
        /// Keep this many connections open, each with one request in flight
        #[arg(long, default_value_t = 1)]
        connections: usize,
        /// Measure for this many seconds
        #[arg(long, default_value_t = 5)]
        seconds: u64,
        /// Open a new connection for each key
        #[arg(long)]
        reconnect: bool,
    },
    /// Measure how long five nodes take to create a root
    Dkg {
        /// Create this many roots
        #[arg(long, default_value_t = 5)]
        times: usize,
    },
    /// Measure moving a root from 5 of 9 custodians to 6 of 11, and back
    Reshare {
        /// Move the root this many times
        #[arg(long, default_value_t = 6)]
        times: usize,
    },
    /// Refresh the roots of many tenants twice, and measure releases to another tenant's agent in the meantime
    Refresh {
        /// Refresh the roots of this many tenants
        #[arg(long, default_value_t = 1000)]
        tenants: usize,
        /// Request this many keys per second while all roots are refreshed at once
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        per_s: u32,
    },
    /// Measure how long a statement takes to reach all five nodes
    Spread {
        /// Send this many statements, one at a time
        #[arg(long, default_value_t = 200)]
        statements: usize,
    },
    /// Measure the start of a node, and its memory when idle
    Start,
    /// Measure the start of a node with very many keys, its memory, and one more key
    Many {
        /// Store this many keys
        #[arg(long, default_value_t = 100_000, value_parser = at_least_one())]
        keys: usize,
    },
    /// Measure the time and memory that a new node needs to join a tenant with very many retired machines
    Join {
        /// Retire this many machines; a million need about 20 GB of disk space
        #[arg(long, default_value_t = 20_000, value_parser = at_least_one())]
        machines: usize,
    },
    /// Measure the cost of many keys in one tenant: creating them, one more, a restart, memory, a release
    Grow {
        /// Create this many keys
        #[arg(long, default_value_t = 10_000, value_parser = at_least_one())]
        keys: usize,
    },
    /// Measure what continuous backups cost releases, and the time to merge them and to set up a node from the result
    Backups {
        /// Create this many keys
        #[arg(long, default_value_t = 10_000, value_parser = at_least_one())]
        keys: usize,
    },
    /// Measure the time to merge and to prune a bucket in which each request takes 50 ms
    Buckets {
        /// Add an old run with this many empty segments
        #[arg(long, default_value_t = 10_000, value_parser = at_least_one())]
        segments: usize,
    },
    /// Compare status, inbox, approve, why and machine add in a tenant with 1,000 statements and with many
    Commands {
        /// Grow the tenant to this many statements
        #[arg(long, default_value_t = 300_000, value_parser = at_least_one())]
        statements: usize,
    },
    /// Time commands, console pages, gateways, a start and a restore in tenants with a long history
    History {
        /// Measure tenants with this many machines; each has 200 audit records on each of three nodes
        #[arg(long, num_args = 1.., default_values_t = [1000, 10_000], value_parser = RangedU64ValueParser::<usize>::new().range(100..))]
        machines: Vec<usize>,
        #[command(flatten)]
        options: history::Options,
    },
    /// Measure the cost of many tenants on the same nodes
    Tenants {
        /// Create this many tenants
        #[arg(long, default_value_t = 100, value_parser = at_least_one())]
        tenants: usize,
    },
    /// Measure enrolling many agents in one tenant
    Enrol {
        /// Enrol this many agents
        #[arg(long, default_value_t = 1000, value_parser = at_least_one())]
        agents: usize,
    },
    /// Start new machines of a fleet, each of which enrols, creates its own key, and later gets it again
    Fleet {
        /// Start this many machines
        #[arg(long, default_value_t = 1000, value_parser = at_least_one())]
        machines: usize,
        /// Run this many at a time
        #[arg(long, default_value_t = 50, value_parser = at_least_one())]
        concurrent: usize,
        /// Count the round trips between zones of one machine instead; needs root
        #[arg(long, conflicts_with_all = ["machines", "concurrent"])]
        round_trips: bool,
        /// Use a tenant without the protection against quantum computers, for comparison
        #[arg(long, conflicts_with = "round_trips")]
        without_masks: bool,
    },
    /// Start many agents at once, each with a new connection, proof and release
    Storm {
        /// Start this many agents; each needs an open file
        #[arg(long, default_value_t = 1000, value_parser = at_least_one())]
        agents: usize,
        /// Let the agents query this many nodes in turn; with more than five, the mesh grows to them
        #[arg(long, default_value_t = 1, value_parser = storm_nodes())]
        nodes: usize,
    },
    /// Measure opening volumes, compared with cryptsetup alone and right after all nodes restarted, and the agent's
    /// size; needs root
    Volumes {
        /// Let this many agents open their volumes at once
        #[arg(long, default_value_t = 100, value_parser = at_least_one())]
        agents: usize,
        /// Give each agent this many volumes
        #[arg(long, default_value_t = 10, value_parser = at_least_one())]
        each: usize,
        /// Compare with cryptsetup alone this many times
        #[arg(long, default_value_t = 50, value_parser = at_least_one())]
        times: usize,
        /// Measure this agent; `just agent-static` builds the one that users install [default: as built with the nodes]
        #[arg(long, value_name = "PROGRAM")]
        agent: Option<PathBuf>,
    },
    /// Measure blind releases and lease openings between distant zones; needs root
    Wan {
        /// Delay packets between zones by this time
        #[arg(long, default_value_t = 40)]
        one_way_ms: u64,
        /// Measure this many blind releases, and as many under a lease
        #[arg(long, default_value_t = 100)]
        releases: usize,
        /// Measure this many lease openings; each takes two seconds
        #[arg(long, default_value_t = 30)]
        openings: usize,
    },
    /// Compare releases with the reads of Vault or RustyVault, and transit decryptions with Vault's, in turns
    Peers {
        /// Use this Vault program, with raft storage and its file audit log
        #[arg(long, value_name = "PROGRAM", required_unless_present = "rvault")]
        vault: Option<PathBuf>,
        /// Use this RustyVault program instead; `just bench-peers` installs it
        #[arg(long, value_name = "PROGRAM", conflicts_with = "vault")]
        rvault: Option<PathBuf>,
        /// Measure for this many seconds in each turn
        #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        /// Measure each of the two this many times
        #[arg(long, default_value_t = 5, value_parser = at_least_one())]
        rounds: usize,
    },
    /// Measure a gateway's protocols, compared with PyKMIP's server and tangd
    Gateways {
        /// Use this Python, which has PyKMIP; `just bench-gateways` installs it
        #[arg(long, value_name = "PROGRAM", required_unless_present = "without_peers")]
        pykmip: Option<PathBuf>,
        /// Measure only the gateway
        #[arg(long, conflicts_with = "pykmip")]
        without_peers: bool,
        /// Let this many clients send requests in parallel
        #[arg(long, default_value_t = 8, value_parser = gateway_clients())]
        connections: usize,
        /// Measure each protocol and server for this many seconds
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=60))]
        seconds: u64,
    },
    /// Draw a chart of cost against size, from the --json output of `grow`, `enrol`, `storm` and `tenants`
    Plot {
        /// Read these files, with one line of JSON for each measurement
        #[arg(required = true, value_name = "FILE")]
        figures: Vec<PathBuf>,
        /// Write the chart to this file
        #[arg(long, default_value = "docs/internals/measurements/size.svg", value_name = "FILE")]
        svg: PathBuf,
    },
    /// Measure everything that does not need root, and show it in one table
    All,
}

/// Parses a number that must be at least one.
fn at_least_one() -> impl TypedValueParser<Value = usize> {
    RangedU64ValueParser::<usize>::new().range(1..)
}

/// Parses the number of nodes in a storm.
fn storm_nodes() -> impl TypedValueParser<Value = usize> {
    RangedU64ValueParser::<usize>::new().range(1..=epochs::ELEVEN.len() as u64)
}

/// Parses the number of a gateway's clients.
fn gateway_clients() -> impl TypedValueParser<Value = usize> {
    RangedU64ValueParser::<usize>::new().range(1..=64)
}

/// A mesh with an agent that may get keys.
struct Prepared {
    mesh: Mesh,
    tenant: Tenant,
    keys: Keys,
    agent: Arc<Identity>,
}

impl Prepared {
    fn on(mesh: Mesh) -> Result<Self, BenchError> {
        let mut tenant = mesh.tenant("acme")?;
        mesh.root_of(&mut tenant, Committee::FIVE)?;
        let keys = mesh.keys(&mut tenant)?;
        let agent = mesh.agent(&tenant)?;
        Ok(Self { mesh, tenant, keys, agent })
    }

    fn release(&self, connections: usize, seconds: u64) -> Result<release::ReleaseFigures, BenchError> {
        let length = Duration::from_secs(seconds);
        release::measure(&self.mesh, &self.tenant, &self.keys, &self.agent, connections, length)
    }

    fn quorum(
        &self,
        connections: usize,
        load: quorum::Load,
        seconds: u64,
    ) -> Result<quorum::QuorumFigures, BenchError> {
        let until = std::time::Instant::now() + Duration::from_secs(seconds);
        let is_over = || std::time::Instant::now() >= until;
        quorum::measure_until(&self.mesh, (&self.tenant, &self.keys, &self.agent), connections, load, is_over)
    }
}

#[derive(Debug, Serialize)]
struct Everything {
    release_1: release::ReleaseFigures,
    release_8: release::ReleaseFigures,
    quorum: quorum::QuorumFigures,
    dkg: dkg::DkgFigures,
    spread: spread::SpreadFigures,
    start: start::StartFigures,
}

impl Figures for Everything {
    fn rows(&self) -> Vec<Row> {
        let parts: [&dyn Fn() -> Vec<Row>; 6] = [
            &|| self.release_1.rows(),
            &|| self.release_8.rows(),
            &|| self.quorum.rows(),
            &|| self.dkg.rows(),
            &|| self.spread.rows(),
            &|| self.start.rows(),
        ];
        parts.iter().flat_map(|rows| rows()).collect()
    }
}

fn everything(mesh: Mesh) -> Result<Everything, BenchError> {
    let (dkg, spread, start) = (dkg::measure(&mesh, 5)?, spread::measure(&mesh, 200)?, start::measure(&mesh)?);
    let prepared = Prepared::on(mesh)?;
    Ok(Everything {
        quorum: prepared.quorum(1, quorum::Load::Closed, 5)?,
        release_1: prepared.release(1, 10)?,
        release_8: prepared.release(8, 10)?,
        dkg,
        spread,
        start,
    })
}

fn run(cli: Cli) -> Result<(), BenchError> {
    let (json, programs) = (cli.json.as_deref(), cli.programs.as_deref());
    let five = || Mesh::begin(programs, &THREE_CLOUDS);
    match cli.command {
        Command::Release { connections, seconds } => show(&Prepared::on(five()?)?.release(connections, seconds)?, json),
        Command::Quorum { connections, seconds, reconnect } => {
            let load = if reconnect { quorum::Load::Reconnecting } else { quorum::Load::Closed };
            show(&Prepared::on(five()?)?.quorum(connections, load, seconds)?, json)
        }
        Command::Dkg { times } => show(&dkg::measure(&five()?, times)?, json),
        Command::Reshare { times } => show(&epochs::reshare(&Mesh::begin(programs, &epochs::ELEVEN)?, times)?, json),
        Command::Refresh { tenants, per_s } => {
            let Prepared { mesh, tenant, keys, agent } = Prepared::on(five()?)?;
            show(&refresh::measure(&mesh, (&tenant, &keys, &agent), tenants, per_s)?, json)
        }
        Command::Spread { statements } => show(&spread::measure(&five()?, statements)?, json),
        Command::Start => show(&start::measure(&five()?)?, json),
        Command::Many { keys } => show(&many::measure(programs, keys)?, json),
        Command::Join { machines } => show(&join::measure(programs, machines)?, json),
        Command::Grow { keys: many } => {
            let Prepared { mesh, tenant, keys, agent } = Prepared::on(five()?)?;
            show(&grow::measure(&mesh, &tenant, &keys, &agent, many)?, json)
        }
        Command::Backups { keys: many } => {
            let Prepared { mesh, tenant, keys, agent } = Prepared::on(five()?)?;
            show(&backups::measure(&mesh, &tenant, &keys, &agent, many)?, json)
        }
        Command::Buckets { segments } => show(&buckets::measure(&five()?, segments)?, json),
        Command::Commands { statements } => {
            let Prepared { mesh, tenant, keys, .. } = Prepared::on(five()?)?;
            show(&commands::measure(&mesh, &tenant, &keys, statements)?, json)
        }
        Command::History { machines, options } => show(&history::measure(programs, &machines, options)?, json),
        Command::Tenants { tenants } => show(&tenants::measure(&five()?, tenants)?, json),
        Command::Enrol { agents } => {
            let Prepared { mesh, tenant, .. } = Prepared::on(five()?)?;
            show(&enrol::measure(&mesh, &tenant, agents)?, json)
        }
        Command::Fleet { round_trips: true, .. } => show(&fleet::round_trips(programs)?, json),
        Command::Fleet { machines, concurrent, without_masks, .. } => {
            show(&fleet::measure(programs, machines, concurrent, !without_masks)?, json)
        }
        Command::Storm { agents, nodes } => {
            storm::check(agents)?;
            let mesh =
                if nodes > THREE_CLOUDS.len() { Mesh::begin(programs, &epochs::ELEVEN[..nodes]) } else { five() };
            let Prepared { mesh, tenant, keys, .. } = Prepared::on(mesh?)?;
            show(&storm::measure(&mesh, &tenant, &keys, agents, nodes)?, json)
        }
        Command::Peers { vault, rvault, seconds, rounds } => {
            let program = vault.map(peers::Program::Vault).or(rvault.map(peers::Program::RustyVault));
            let program = program.ok_or(BenchError::Unexpected("name a program with --vault or --rvault"))?;
            show(&peers::measure(programs, &program, Duration::from_secs(seconds), rounds)?, json)
        }
        Command::Gateways { pykmip, without_peers: _, connections, seconds } => {
            let length = Duration::from_secs(seconds);
            show(&gateways::measure(programs, pykmip.as_deref(), connections, length)?, json)
        }
        Command::Wan { one_way_ms, releases, openings } => {
            show(&wan::measure(programs, Duration::from_millis(one_way_ms), releases, openings)?, json)
        }
        Command::Volumes { agents, each, times, agent } => {
            let Prepared { mesh, tenant, keys, .. } = Prepared::on(five()?)?;
            show(&volumes::measure(&mesh, (&tenant, &keys), (agents, each, times), agent.as_deref())?, json)
        }
        Command::Plot { figures, svg } => plot::draw(&figures, &svg),
        Command::All => show(&everything(five()?)?, json),
    }
}

fn main() -> ExitCode {
    match forbid_default_addresses().map_err(BenchError::from).and_then(|()| run(Cli::parse())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("keymesh-benches: {error}");
            ExitCode::FAILURE
        }
    }
}
