//! Compares releases with the reads of another key manager, in turns on one machine.
//!
//! A read of a secret from [`vault`] or [`rusty_vault`] is compared with a release: both use TLS to one process and
//! return one secret to an authenticated client. A release also syncs its audit record first. Vault writes its records
//! without a sync, and RustyVault writes none. Both servers run all the time, but only one is queried at a time. The
//! turns alternate, so that slow phases of the machine affect both.
//!
//! The same reads are compared with releases of a quorum key, for which three of five nodes each sync a record. A login and a
//! read on a new connection are compared with a whole unlock. Vault is also compared with a gateway, in [`transit`].

pub(crate) mod load;
mod releases;
mod rusty_vault;
pub(crate) mod server;
mod transit;
mod vault;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use serde::Serialize;

use self::load::{Ask, Round, turn_with_costs};
use self::releases::{KeptConnections, Machine};
use self::rusty_vault::RustyVault;
use self::server::Server;
use self::transit::Gateway;
use self::vault::Vault;
use crate::error::BenchError;
use crate::figures::{Figures, Row, hundredth};
use crate::live::node_pids;

/// Numbers of kept connections, each with one request in flight.
const KEPT: [usize; 3] = [1, 8, 32];
/// Number of machines that unlock their volumes at the same time.
const MACHINES: usize = 8;
/// Lifetime of leases. It is short enough that a run renews them.
const LEASE: Duration = Duration::from_secs(60);

/// The program of the other key manager.
#[derive(Debug, Clone)]
pub enum Program {
    Vault(PathBuf),
    RustyVault(PathBuf),
}

/// Another key manager that runs, with one secret.
trait Peer: Sync {
    fn server(&self) -> &Server;
    /// Returns a client that reads the secret on one connection.
    fn kept(&self) -> Result<Ask<'_>, BenchError>;
    /// Connects, proves an identity, and reads the secret.
    fn reconnect(&self) -> Result<(), BenchError>;
}

/// The results of the comparison.
#[derive(Debug, Clone, Serialize)]
pub struct PeerFigures {
    /// The other key manager and its version.
    pub peer: String,
    /// The number of processors that servers and clients share.
    pub cpus: usize,
    /// The length of one turn, in seconds.
    pub seconds: u64,
    /// The number of turns for each.
    pub rounds: usize,
    /// A comparison with a leased key for each way of connecting.
    pub sides: Vec<Sides>,
    /// The same with a quorum key.
    pub quorum: Vec<Sides>,
    /// Decryptions with the transit engine; empty for RustyVault, which has none.
    pub transit: Vec<Sides>,
}

/// The median turns with one number of connections.
#[derive(Debug, Clone, Serialize)]
pub struct Sides {
    /// The number of connections, each with one request in flight.
    pub connections: usize,
    /// True for unlocks. Their rate and times include the start of the agent and of `cryptsetup`.
    #[serde(rename = "anew")]
    pub reconnects: bool,
    /// The answers of keymesh.
    pub keymesh: Round,
    /// The other key manager's answers.
    pub peer: Round,
    /// The processor time of keymesh's busiest node or gateway for each answer.
    keymesh_cpu_us: Spread,
    /// The same for the other key manager's server.
    peer_cpu_us: Spread,
    /// keymesh's rate, divided by the other key manager's rate in the following turn.
    ratio: Spread,
    /// The other server's processor time in the following turn, divided by that of keymesh's busiest one.
    cpu_ratio: Spread,
}

/// One figure over all turns.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Spread {
    min: f64,
    median: f64,
    max: f64,
}

impl Spread {
    /// Summarises at least one value.
    fn of(values: impl Iterator<Item = f64>) -> Self {
        let mut values = Vec::from_iter(values.map(hundredth));
        values.sort_by(f64::total_cmp);
        Self { min: values[0], median: values[values.len() / 2], max: values[values.len() - 1] }
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} to {})", self.median, self.min, self.max)
    }
}

/// The results of one turn, with the processor time of each server for one answer.
type Turn = (Round, Vec<f64>);

impl Sides {
    fn compare(connections: usize, ours: &[Turn], theirs: &[Turn]) -> Self {
        let busiest = |(_, costs): &Turn| costs.iter().copied().fold(0.0, f64::max);
        let ratios = ours.iter().zip(theirs).map(|((our, _), (their, _))| our.per_s / their.per_s);
        Self {
            connections,
            reconnects: false,
            keymesh: median(ours),
            peer: median(theirs),
            keymesh_cpu_us: Spread::of(ours.iter().map(busiest)),
            peer_cpu_us: Spread::of(theirs.iter().map(busiest)),
            ratio: Spread::of(ratios),
            cpu_ratio: Spread::of(ours.iter().zip(theirs).map(|(our, their)| busiest(their) / busiest(our))),
        }
    }
}

/// Compares keymesh with another key manager, in `rounds` turns of `length` for each.
///
/// # Errors
/// [`BenchError`].
pub fn measure(
    programs: Option<&Path>,
    program: &Program,
    length: Duration,
    rounds: usize,
) -> Result<PeerFigures, BenchError> {
    let mesh = ReadyMesh::start(programs.map_or_else(Binaries::build, Binaries::in_folder)?, None, LEASE)?;
    mesh.net.run_as_admin(&mesh.tenant, &["evidence", "trust", "--join-tokens"])?;
    let machines = |class: &str, keyring: &str| -> Result<Vec<Machine>, BenchError> {
        (1..=MACHINES).map(|number| Machine::add(&mesh, &format!("{class}-{number}"), keyring)).collect()
    };
    let (leased, quorum) = (machines("leased", "payments/disks")?, machines("quorum", "payments/vault")?);
    let kept = KeptConnections::to(&mesh)?;
    let turns = |our_pids: Vec<u32>, their_pid: u32| Turns { length, rounds, our_pids, their_pid };
    let compare_releases = |peer: &dyn Peer| -> Result<PeerFigures, BenchError> {
        let turns = turns(node_pids(&mesh.net), peer.server().process.pid());
        Ok(PeerFigures {
            peer: peer.server().version.clone(),
            cpus: std::thread::available_parallelism().map_or(1, usize::from),
            seconds: length.as_secs(),
            rounds,
            sides: turns.with_reads(&|_| kept.leased(), &leased, peer)?,
            quorum: turns.with_reads(&|_| kept.quorum(), &quorum, peer)?,
            transit: Vec::new(),
        })
    };
    match program {
        Program::RustyVault(program) => compare_releases(&RustyVault::start(program, &mesh.net.dir)?),
        Program::Vault(program) => {
            let vault = Vault::start(program, &mesh.net.dir)?;
            let figures = compare_releases(&vault)?;
            let gateway = Gateway::start(&mesh)?;
            let turns = turns([gateway.pids(), node_pids(&mesh.net)].concat(), vault.server().process.pid());
            Ok(PeerFigures { transit: turns.kept(&|_| gateway.decryption(), &|_| vault.decryption())?, ..figures })
        }
    }
}

/// Returns the client with this index.
type Make<'m, 'a> = &'m dyn Fn(usize) -> Result<Ask<'a>, BenchError>;

/// The length and the number of the turns that each side gets, and the servers of both sides.
#[derive(Debug)]
struct Turns {
    length: Duration,
    rounds: usize,
    our_pids: Vec<u32>,
    their_pid: u32,
}

impl Turns {
    /// Compares releases with reads on kept connections, and unlocks with reads on new ones.
    fn with_reads(&self, kept: Make<'_, '_>, machines: &[Machine], peer: &dyn Peer) -> Result<Vec<Sides>, BenchError> {
        let mut sides = self.kept(kept, &|_| peer.kept())?;
        let unlock = |index: usize| -> Result<Ask<'_>, BenchError> { Ok(Box::new(move || machines[index].unlock())) };
        let read_after_reconnect = |_| -> Result<Ask<'_>, BenchError> { Ok(Box::new(|| peer.reconnect())) };
        sides.push(Sides { reconnects: true, ..self.alternate(machines.len(), &unlock, &read_after_reconnect)? });
        Ok(sides)
    }

    fn kept(&self, ours: Make<'_, '_>, theirs: Make<'_, '_>) -> Result<Vec<Sides>, BenchError> {
        KEPT.into_iter().map(|connections| self.alternate(connections, ours, theirs)).collect()
    }

    /// Alternates between both, and returns the median turn of each.
    fn alternate(&self, connections: usize, ours: Make<'_, '_>, theirs: Make<'_, '_>) -> Result<Sides, BenchError> {
        let (mut our, mut their) = (Vec::new(), Vec::new());
        let turn = |make: Make<'_, '_>, pids: &[u32]| {
            turn_with_costs((0..connections).map(make).collect::<Result<_, _>>()?, self.length, pids)
        };
        for _ in 0..self.rounds.max(1) {
            our.push(turn(ours, &self.our_pids)?);
            their.push(turn(theirs, &[self.their_pid])?);
        }
        Ok(Sides::compare(connections, &our, &their))
    }
}

fn median(turns: &[Turn]) -> Round {
    let mut rounds = Vec::from_iter(turns.iter().map(|(round, _)| round));
    rounds.sort_by(|one, other| one.per_s.total_cmp(&other.per_s));
    rounds[rounds.len() / 2].clone()
}

impl Figures for PeerFigures {
    fn rows(&self) -> Vec<Row> {
        let setting = format!("{} turns of {} s each, {} processors", self.rounds, self.seconds, self.cpus);
        let mut rows = vec![Row::new(format!("beside {}", self.peer), setting)];
        for (request, all) in
            [("leased key", &self.sides), ("quorum key", &self.quorum), ("transit decrypt", &self.transit)]
        {
            for sides in all {
                let how = if sides.reconnects { "machines that unlock" } else { "persistent connections" };
                rows.push(Row::new(format!("{request}, {} {how}", sides.connections), sides.keymesh.to_string()));
                rows.push(Row::new(format!("… {}", self.peer), sides.peer.to_string()));
                if !sides.reconnects {
                    rows.push(Row::new("… keymesh's answers for each of these", sides.ratio.to_string()));
                }
                let costs = format!("{} against {}", sides.keymesh_cpu_us, sides.peer_cpu_us);
                rows.push(Row::new("… busiest server's processor time per answer, µs", costs));
                rows.push(Row::new("… the second, divided by the first", sides.cpu_ratio.to_string()));
            }
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_compare_adjacent_turns_and_costs_count_the_busiest_server() {
        let turn = |per_s, costs: &[f64]| (Round { per_s, p50_us: 0.0, p99_us: 0.0 }, costs.to_vec());
        let ours = [turn(400.0, &[5.0, 30.0]), turn(100.0, &[20.0, 5.0]), turn(300.0, &[10.0, 5.0])];
        let theirs = [200.0, 25.0, 300.0].map(|per_s| turn(per_s, &[70.0]));
        let sides = Sides::compare(8, &ours, &theirs);
        assert_eq!(sides.ratio, Spread { min: 1.0, median: 2.0, max: 4.0 });
        assert_eq!(sides.keymesh_cpu_us, Spread { min: 10.0, median: 20.0, max: 30.0 });
        assert_eq!(sides.cpu_ratio, Spread { min: 2.33, median: 3.5, max: 7.0 });
    }
}
