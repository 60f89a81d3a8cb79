//! Compares releases with the reads of another key manager, in turns on one machine.
//!
//! A read of a secret from [`vault`] or [`rusty_vault`] is compared with a release: both use TLS to one process and
//! return one secret to an authenticated client. A release also syncs its audit record first. Vault writes its records
//! without a sync, and RustyVault writes none. Both servers run all the time, but only one is queried at a time. The
//! short turns alternate, so that slow phases of the machine affect both.

pub(crate) mod load;
mod rusty_vault;
mod server;
mod vault;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use keymesh_agent::client::request_for;
use keymesh_wire::sign::Identity;
use serde::Serialize;

use self::load::{Ask, Round, turn};
use self::rusty_vault::RustyVault;
use self::vault::Vault;
use crate::error::BenchError;
use crate::figures::{Figures, Row, hundredth};
use crate::live::Mesh;
use crate::people::{Keys, Tenant};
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
    /// A comparison for each way of connecting.
    pub sides: Vec<Sides>,
}

/// The median turns with one number of connections.
#[derive(Debug, Clone, Serialize)]
pub struct Sides {
    /// The number of connections, each with one request in flight.
    pub connections: usize,
    /// True if each secret needs a new connection, with handshake and proof.
    #[serde(rename = "anew")]
    pub reconnects: bool,
    /// The releases of keymesh.
    pub keymesh: Round,
    /// The other key manager's reads.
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
    let peer: &dyn Peer = match program {
        Program::Vault(program) => &Vault::start(program, &mesh.net.dir)?,
        Program::RustyVault(program) => &RustyVault::start(program, &mesh.net.dir)?,
    };
    let node = mesh.nearest()?;
    wait_for_first_release(&mut mesh.session(node, agent, tenant)?, keys.leased)?;
    let key = keys.leased;
    let release = || -> Result<Ask<'_>, BenchError> {
        let mut session = mesh.session(node, agent, tenant)?;
        Ok(Box::new(move || session.release(key, None).map(drop).map_err(BenchError::from)))
    };
    let release_after_reconnect = || -> Result<Ask<'_>, BenchError> {
        Ok(Box::new(move || {
            let (_session, released) =
                mesh.client(node)?.open_session_with(agent, &request_for(tenant.id, key, None))?;
            released.map(drop).map_err(BenchError::from)
        }))
    };
    let read = || peer.kept();
    let read_after_reconnect = || -> Result<Ask<'_>, BenchError> { Ok(Box::new(|| peer.reconnect())) };
    let mut sides = Vec::new();
    for connections in KEPT {
        let (keymesh, peer) = in_turns(connections, length, rounds, &release, &read)?;
        sides.push(Sides { connections, reconnects: false, keymesh, peer });
    }
    let (keymesh, other) =
        in_turns(RECONNECTING_CLIENTS, length, rounds, &release_after_reconnect, &read_after_reconnect)?;
    sides.push(Sides { connections: RECONNECTING_CLIENTS, reconnects: true, keymesh, peer: other });
    Ok(PeerFigures {
        peer: peer.version().to_owned(),
        cpus: std::thread::available_parallelism().map_or(1, usize::from),
        seconds: length.as_secs(),
        rounds,
        sides,
    })
}

type Make<'m, 'a> = &'m dyn Fn() -> Result<Ask<'a>, BenchError>;

/// Alternates between both, and returns the median turn of each.
fn in_turns(
    connections: usize,
    length: Duration,
    rounds: usize,
    ours: Make<'_, '_>,
    theirs: Make<'_, '_>,
) -> Result<(Round, Round), BenchError> {
    let (mut our, mut their) = (Vec::new(), Vec::new());
    for _ in 0..rounds.max(1) {
        our.push(turn((0..connections).map(|_| ours()).collect::<Result<_, _>>()?, length)?);
        their.push(turn((0..connections).map(|_| theirs()).collect::<Result<_, _>>()?, length)?);
    }
    Ok((median(our), median(their)))
}

fn median(mut turns: Vec<Round>) -> Round {
    turns.sort_by(|one, other| one.per_s.total_cmp(&other.per_s));
    turns.swap_remove(turns.len() / 2)
}

impl Figures for PeerFigures {
    fn rows(&self) -> Vec<Row> {
        let setting = format!("{} turns of {} s each, {} processors", self.rounds, self.seconds, self.cpus);
        let mut rows = vec![Row::new(format!("beside {}", self.peer), setting, "")];
        for sides in &self.sides {
            let how = if sides.reconnects { "connections, reopened each time" } else { "persistent connections" };
            let what = |what: &str| format!("{what}, {} {how}", sides.connections);
            rows.push(Row::new(what("releases"), sides.keymesh.to_string(), ""));
            rows.push(Row::new(what("reads"), sides.peer.to_string(), ""));
            let ratio = hundredth(sides.keymesh.per_s / sides.peer.per_s.max(f64::MIN_POSITIVE));
            rows.push(Row::new("releases for each read", ratio.to_string(), "1.5"));
        }
        rows
    }
}
