//! A network between hosts on this machine, each in its own namespace, that delays every packet by the distance between
//! them.
//!
//! This process is the switch. It opens a TUN device in each namespace, reads the IPv4 packets that the kernel routes
//! there, and writes each packet to the device of its destination when its delay is over. TCP handshakes, congestion
//! windows and acknowledgements therefore behave as between distant zones. Packets are lost or reordered only if a
//! buffer is full. Devices and namespaces disappear with the process.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use keymesh_testnet::netns::Namespace;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_tun::Tun;

use crate::error::BenchError;

/// The hosts' network: a /24 of the addresses for benchmarks (RFC 2544).
const NETWORK: [u8; 3] = [198, 18, 0];
const MASK: Ipv4Addr = Ipv4Addr::new(255, 255, 255, 0);
/// The last byte of the first host's address.
const FIRST: u8 = 11;
/// The MTU of Ethernet.
const MTU: u16 = 1500;
/// Maximum number of packets in flight. More are dropped, as in a router.
const UNDER_WAY: usize = 65_536;
/// Maximum number of packets that wait to be queued.
const ARRIVED: usize = 4096;
/// Position of the destination in an IPv4 header (RFC 791).
const DESTINATION: std::ops::Range<usize> = 16..20;

#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub address: Ipv4Addr,
    /// The host's network namespace. Processes that are started in it run on this host.
    pub namespace: Arc<Namespace>,
}

/// The network. Dropping it disconnects all hosts.
#[derive(Debug)]
pub(crate) struct Switch {
    pub hosts: Vec<Host>,
    end: watch::Sender<bool>,
    threads: Vec<JoinHandle<()>>,
}

/// A packet in flight. Packets are sorted by due time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Packet {
    due: Instant,
    /// Orders packets that are due at the same time.
    number: u64,
    to: usize,
    bytes: Vec<u8>,
}

impl Switch {
    /// Connects `count` hosts, at most 200. `one_way` returns the delay from one host to another.
    ///
    /// # Errors
    /// [`BenchError::Testnet`] without root, [`BenchError::Io`] if there are no TUN devices.
    ///
    /// # Panics
    /// Panics with more than 200 hosts.
    pub fn start(count: u8, one_way: impl Fn(usize, usize) -> Duration) -> Result<Self, BenchError> {
        assert!(count <= 200, "{count} hosts have no addresses");
        let runtime = Builder::new_current_thread().enable_io().build();
        let runtime = runtime.map_err(BenchError::io("start", "the switch"))?;
        let (mut hosts, mut devices) = (Vec::new(), Vec::new());
        for index in 0..count {
            let [a, b, c] = NETWORK;
            let host = Host { address: Ipv4Addr::new(a, b, c, FIRST + index), namespace: Arc::new(Namespace::new()?) };
            devices.push(Arc::new(device(&host, &runtime)?));
            hosts.push(host);
        }
        let hosts_way = |from| (0..hosts.len()).map(|to| one_way(from, to)).collect();
        let ways: Vec<Vec<Duration>> = (0..hosts.len()).map(hosts_way).collect();
        let (queue, arrived) = sync_channel(ARRIVED);
        let (end, ended) = watch::channel(false);
        let out = devices.clone();
        let threads = vec![
            thread::spawn(move || deliver(&arrived, &out)),
            thread::spawn(move || collect(&runtime, devices, ways, &queue, ended)),
        ];
        Ok(Self { hosts, end, threads })
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.end.send_replace(true);
        for thread in self.threads.drain(..) {
            // A thread that panicked has already printed its message.
            let _ = thread.join();
        }
    }
}

/// Creates the device in a host's namespace, enabled and with the host's address.
fn device(host: &Host, runtime: &Runtime) -> Result<Tun, BenchError> {
    let open = || {
        let _entered = runtime.enter();
        let builder = Tun::builder().name("wan").mtu(MTU.into()).address(host.address).netmask(MASK);
        builder.close_on_exec().up().build()
    };
    let opened = host.namespace.within(open)?.map_err(std::io::Error::other);
    let mut devices = opened.map_err(BenchError::io("open a TUN device by", "/dev/net/tun"))?;
    devices.pop().ok_or(BenchError::Unexpected("no TUN device was opened"))
}

/// Reads packets from all hosts until the switch ends.
fn collect(
    runtime: &Runtime,
    devices: Vec<Arc<Tun>>,
    ways: Vec<Vec<Duration>>,
    queue: &SyncSender<Packet>,
    mut ended: watch::Receiver<bool>,
) {
    runtime.block_on(async move {
        let mut readers = JoinSet::new();
        for (device, ways) in devices.into_iter().zip(ways) {
            readers.spawn(read(device, ways, queue.clone()));
        }
        // An error means that the switch was dropped, which also ends this.
        let _ = ended.wait_for(|ended| *ended).await;
    });
}

/// Reads packets from one host. Drops packets without a route, or if the queue is full.
async fn read(device: Arc<Tun>, ways: Vec<Duration>, queue: SyncSender<Packet>) {
    let mut buffer = vec![0; usize::from(MTU)];
    let mut number = 0;
    // A device fails only when its namespace is deleted.
    while let Ok(length) = device.recv(&mut buffer).await {
        let now = Instant::now();
        let bytes = buffer.get(..length).unwrap_or_default();
        let Some(to) = destination(bytes) else { continue };
        let Some(way) = ways.get(to) else { continue };
        number += 1;
        let _ = queue.try_send(Packet { due: now + *way, number, to, bytes: bytes.to_vec() });
    }
}

/// Returns the index of an IPv4 packet's destination.
fn destination(packet: &[u8]) -> Option<usize> {
    let is_ipv4 = packet.first().is_some_and(|first| first >> 4 == 4);
    let address = packet.get(DESTINATION).filter(|_| is_ipv4)?;
    let last = address.strip_prefix(&NETWORK)?.first()?;
    last.checked_sub(FIRST).map(usize::from)
}

/// Writes packets to their hosts when they are due, until no host is read any more.
fn deliver(arrived: &Receiver<Packet>, devices: &[Arc<Tun>]) {
    let mut under_way: BinaryHeap<Reverse<Packet>> = BinaryHeap::new();
    loop {
        let now = Instant::now();
        while under_way.peek().is_some_and(|Reverse(next)| next.due <= now) {
            if let Some(Reverse(packet)) = under_way.pop()
                && let Some(device) = devices.get(packet.to)
            {
                // Ignore errors: a packet that a host does not accept is lost, as on any network.
                let _ = device.try_send(&packet.bytes);
            }
        }
        let next = match under_way.peek() {
            Some(Reverse(next)) => arrived.recv_timeout(next.due.saturating_duration_since(now)),
            None => arrived.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        match next {
            Ok(packet) if under_way.len() < UNDER_WAY => under_way.push(Reverse(packet)),
            Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ipv4(to: [u8; 4]) -> Vec<u8> {
        let mut packet = vec![0; 20];
        packet[0] = 0x45;
        packet[DESTINATION].copy_from_slice(&to);
        packet
    }

    #[test]
    fn routes_packets_only_to_hosts_of_this_network() {
        assert_eq!(destination(&ipv4([198, 18, 0, FIRST])), Some(0));
        assert_eq!(destination(&ipv4([198, 18, 0, FIRST + 3])), Some(3));
        assert_eq!(destination(&ipv4([198, 18, 0, FIRST - 1])), None);
        assert_eq!(destination(&ipv4([198, 18, 1, FIRST])), None);
        let mut ipv6 = ipv4([198, 18, 0, FIRST]);
        ipv6[0] = 0x60;
        assert_eq!((destination(&ipv6), destination(&[0x45; 19]), destination(&[])), (None, None, None));
    }

    #[test]
    fn delivers_packets_by_due_time_and_then_in_order() {
        let now = Instant::now();
        let packet = |ms, number| Packet { due: now + Duration::from_millis(ms), number, to: 0, bytes: Vec::new() };
        let mut heap: BinaryHeap<_> = [packet(2, 1), packet(1, 3), packet(1, 2)].map(Reverse).into();
        let order: Vec<u64> = std::iter::from_fn(|| heap.pop()).map(|Reverse(packet)| packet.number).collect();
        assert_eq!(order, [2, 3, 1]);
    }
}
