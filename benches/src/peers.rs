//! Compares releases with the reads of another key manager, in turns on one machine.
//!
//! A read of a secret from [`vault`] or [`rusty_vault`] is compared with a release: both use TLS to one process and
//! return one secret to an authenticated client. A release also syncs its audit record first. Vault writes its records
//! without a sync, and RustyVault writes none. Both servers run all the time, but only one is queried at a time. The
//! short turns alternate, so that slow phases of the machine affect both.
//!
//! The same reads are compared with releases of a quorum key, for which three of five nodes each sync a record. Vault is also
//! compared with a gateway, in [`transit`].

pub(crate) mod load;
mod rusty_vault;
mod server;
mod transit;
mod vault;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use keymesh_agent::client::request_for;
use keymesh_wire::sign::Identity;
use serde::Serialize;

use self::load::{Ask, Round, turn};
use self::rusty_vault::RustyVault;
use self::transit::Gateway;
use self::vault::Vault;
use crate::error::BenchError;
use crate::figures::{Figures, Row, hundredth};
use crate::live::Mesh;
use crate::people::{Keys, Tenant};
use crate::quorum::{key_request, release_once};
use crate::release::wait_for_first_release;

/// Numbers of kept connections, each with one request in flight.
const KEPT: [usize; 3] = [1, 8, 32];
/// Number of clients that use a new connection for every secret.
const RECONNECTING_CLIENTS: usize = 8;

/// The program of the other key manager.
#[derive(Debug, Clone)]
pub enum Program {
    Vault(PathBuf),
    RustyVault(PathBuf),
}

/// Another key manager that runs, with one secret.
trait Peer: Sync {
    /// Returns its name and version.
    fn version(&self) -> &str;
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
    /// True if each secret needs a new connection, with handshake and proof.
    #[serde(rename = "anew")]
    pub reconnects: bool,
    /// The answers of keymesh.
    pub keymesh: Round,
    /// The other key manager's answers.
    pub peer: Round,
}

/// Compares keymesh with another key manager, in `rounds` turns of `length` for each.
///
/// # Errors
/// [`BenchError`].
pub fn measure(
    mesh: &Mesh,
    (tenant, keys, agent): (&Tenant, &Keys, &Arc<Identity>),
    program: &Program,
    length: Duration,
    rounds: usize,
) -> Result<PeerFigures, BenchError> {
    let turns = Turns { length, rounds };
    let compare_releases = |peer: &dyn Peer| -> Result<PeerFigures, BenchError> {
        let node = mesh.nearest()?;
        let (key, request) = (keys.leased, &key_request(&mut mesh.client(node)?, mesh, tenant, keys, agent)?);
        wait_for_first_release(&mut mesh.session(node, agent, tenant)?, key)?;
        let leased = || -> Result<Ask<'_>, BenchError> {
            let mut session = mesh.session(node, agent, tenant)?;
            Ok(Box::new(move || session.release(key, None).map(drop).map_err(BenchError::from)))
        };
        let leased_after_reconnect = || -> Result<Ask<'_>, BenchError> {
            Ok(Box::new(move || {
                let (_session, released) =
                    mesh.client(node)?.open_session_with(agent, &request_for(tenant.id, key, None))?;
                released.map(drop).map_err(BenchError::from)
            }))
        };
        let quorum = || -> Result<Ask<'_>, BenchError> {
            let mut client = mesh.client(node)?;
            Ok(Box::new(move || release_once(&mut client, request, agent).map(drop)))
        };
        let quorum_after_reconnect = || -> Result<Ask<'_>, BenchError> {
            Ok(Box::new(move || release_once(&mut mesh.client(node)?, request, agent).map(drop)))
        };
        Ok(PeerFigures {
            peer: peer.version().to_owned(),
            cpus: std::thread::available_parallelism().map_or(1, usize::from),
            seconds: length.as_secs(),
            rounds,
            sides: turns.with_reads(&leased, &leased_after_reconnect, peer)?,
            quorum: turns.with_reads(&quorum, &quorum_after_reconnect, peer)?,
            transit: Vec::new(),
        })
    };
    match program {
        Program::RustyVault(program) => compare_releases(&RustyVault::start(program, &mesh.net.dir)?),
        Program::Vault(program) => {
            let vault = Vault::start(program, &mesh.net.dir)?;
            let figures = compare_releases(&vault)?;
            let gateway = Gateway::start(mesh.net.binaries.clone())?;
            Ok(PeerFigures { transit: turns.kept(&|| gateway.decryption(), &|| vault.decryption())?, ..figures })
        }
    }
}

type Make<'m, 'a> = &'m dyn Fn() -> Result<Ask<'a>, BenchError>;

/// The length and the number of the turns that each side gets.
#[derive(Debug, Clone, Copy)]
struct Turns {
    length: Duration,
    rounds: usize,
}

impl Turns {
    /// Compares releases with reads, on kept connections and on new ones.
    fn with_reads(self, kept: Make<'_, '_>, new: Make<'_, '_>, peer: &dyn Peer) -> Result<Vec<Sides>, BenchError> {
        let mut sides = self.kept(kept, &|| peer.kept())?;
        let read_after_reconnect = || -> Result<Ask<'_>, BenchError> { Ok(Box::new(|| peer.reconnect())) };
        sides.push(Sides { reconnects: true, ..self.alternate(RECONNECTING_CLIENTS, new, &read_after_reconnect)? });
        Ok(sides)
    }

    fn kept(self, ours: Make<'_, '_>, theirs: Make<'_, '_>) -> Result<Vec<Sides>, BenchError> {
        KEPT.into_iter().map(|connections| self.alternate(connections, ours, theirs)).collect()
    }

    /// Alternates between both, and returns the median turn of each.
    fn alternate(self, connections: usize, ours: Make<'_, '_>, theirs: Make<'_, '_>) -> Result<Sides, BenchError> {
        let (mut our, mut their) = (Vec::new(), Vec::new());
        for _ in 0..self.rounds.max(1) {
            our.push(turn((0..connections).map(|_| ours()).collect::<Result<_, _>>()?, self.length)?);
            their.push(turn((0..connections).map(|_| theirs()).collect::<Result<_, _>>()?, self.length)?);
        }
        Ok(Sides { connections, reconnects: false, keymesh: median(our), peer: median(their) })
    }
}

fn median(mut turns: Vec<Round>) -> Round {
    turns.sort_by(|one, other| one.per_s.total_cmp(&other.per_s));
    turns.swap_remove(turns.len() / 2)
}

impl Figures for PeerFigures {
    fn rows(&self) -> Vec<Row> {
        let setting = format!("{} turns of {} s each, {} processors", self.rounds, self.seconds, self.cpus);
        let mut rows = vec![Row::new(format!("beside {}", self.peer), setting)];
        for (request, all) in
            [("leased key", &self.sides), ("quorum key", &self.quorum), ("transit decrypt", &self.transit)]
        {
            for sides in all {
                let how = if sides.reconnects { "connections, reopened each time" } else { "persistent connections" };
                let ratio = hundredth(sides.keymesh.per_s / sides.peer.per_s.max(f64::MIN_POSITIVE));
                rows.push(Row::new(format!("{request}, {} {how}", sides.connections), sides.keymesh.to_string()));
                rows.push(Row::new(format!("… {}", self.peer), sides.peer.to_string()));
                rows.push(Row::new("… keymesh's answers for each of these", ratio.to_string()));
            }
        }
        rows
    }
}
