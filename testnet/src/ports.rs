//! Ports for programs that listen on them later, or again after a restart.
//!
//! A port that the kernel chose is free for everyone as soon as its socket closes. So these ports are below the kernel's
//! range, each process reserves its own blocks of them, and it gives out each port once.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use tokio::net::TcpSocket;

use crate::error::TestnetError;

/// Stored meshes and the manual use lower ports. Linux gives out those from 32,768.
const FIRST: u16 = 10_000;
const BLOCK: u16 = 100;
const BLOCKS: u32 = 220;

/// The blocks of one process.
#[derive(Debug)]
struct Reserved {
    /// A listener on the first port of each block, which keeps other processes from reserving it.
    locks: Vec<TcpListener>,
    unused: Range<u16>,
}

static RESERVED: Mutex<Reserved> = Mutex::new(Reserved::NONE);

/// Returns an address at `ip` that is free for TCP and UDP. No other address of a running test network has its port.
///
/// # Errors
/// [`TestnetError::Io`] if no port is free.
pub fn address(ip: impl Into<IpAddr>) -> Result<SocketAddr, TestnetError> {
    let ip = ip.into();
    Ok((ip, consecutive(ip, 1)?).into())
}

/// Like [`address`], for a few consecutive ports. Returns the first one.
pub(crate) fn consecutive(ip: IpAddr, count: u16) -> Result<u16, TestnetError> {
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    reserved.take(ip, count).map_err(TestnetError::io("find a free port on", ip.to_string()))
}

impl Reserved {
    const NONE: Self = Self { locks: Vec::new(), unused: 0..0 };

    fn take(&mut self, ip: IpAddr, count: u16) -> io::Result<u16> {
        loop {
            let wanted = self.unused.start..self.unused.start + count;
            if wanted.end > self.unused.end {
                self.reserve_block()?;
                continue;
            }
            self.unused.start = wanted.end;
            match wanted.clone().try_for_each(|port| check((ip, port).into())) {
                Ok(()) => return Ok(wanted.start),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn reserve_block(&mut self) -> io::Result<()> {
        // Processes start at different blocks, so that a mesh that was stopped most likely finds its ports free.
        let blocks = (0..BLOCKS).map(|block| ((block + std::process::id()) % BLOCKS) as u16);
        let lock = |first| Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
        let (first, lock) = blocks.map(|block| FIRST + block * BLOCK).find_map(lock).ok_or(io::ErrorKind::AddrInUse)?;
        self.locks.push(lock);
        self.unused = first + 1..first + BLOCK;
        Ok(())
    }
}

/// Returns an error if another program has this address.
fn check(address: SocketAddr) -> io::Result<()> {
    // A child process that starts now has a copy of this socket for a moment. Unlike a listener, it blocks no port.
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    UdpSocket::bind(address).map(drop)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn processes_never_get_the_same_port() {
        let mut processes = [Reserved::NONE; 2];
        let ports: BTreeSet<u16> = (0..500).map(|turn| processes[turn % 2].take(LOCAL, 1).expect("a port")).collect();
        assert_eq!(ports.len(), 500);
        assert!(ports.iter().all(|port| (FIRST..32_768).contains(port)), "{ports:?}");
    }

    #[test]
    fn the_ports_of_other_programs_are_skipped() {
        let mut process = Reserved::NONE;
        let first = process.take(LOCAL, 1).expect("a port");
        let _others = (TcpListener::bind((LOCAL, first + 2)), UdpSocket::bind((LOCAL, first + 3)));
        assert!(process.take(LOCAL, 2).expect("two ports") > first + 3);
    }
}
