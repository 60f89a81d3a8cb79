//! A small DHCP client that gets an address for a machine during boot.
//!
//! The tools that distributions put into an initramfs delay the boot if there is no network, need kernel arguments, or
//! both. This client runs in parallel to the boot, only when a key is needed, and only if no other program has
//! configured the network.
//!
//! - It does nothing if another program has set a default route, as with `ip=`, and ignores interfaces that have an
//!   address.
//! - It tries every interface with hardware, including those that appear late.
//! - It applies the address, routes and MTU from the network, notes its name servers, and renews the address while the boot waits.
//! - [`leave`] removes these settings, so that the system can configure its interfaces as usual.
//!
//! It supports only IPv4. Machines without DHCP use the kernel argument `ip=` and the tools of their distribution.

mod dhcp;
mod link;

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use dhcp::{Kind, Lease, ReplyMode};
use keymesh_client::system;
use link::Packets;

/// Interval between searches for new interfaces.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time to wait for a response to the first request; later requests wait longer.
const FIRST_WAIT: Duration = Duration::from_millis(500);

const MAX_WAIT: Duration = Duration::from_secs(4);

/// An MTU that every IPv6 network supports, including tunnels.
const SMALL_MTU: u16 = 1280;

/// The ending of the file with the name servers, next to the list of used interfaces.
const NAME_SERVERS: &str = "dns";

/// A network that is being brought up while this process runs.
#[derive(Debug, Clone)]
pub struct Network {
    has_address: Arc<AtomicBool>,
}

impl Network {
    /// Starts in the background. Writes the names of the interfaces that it uses to the file `used`, for [`leave`].
    ///
    /// # Errors
    /// I/O errors of starting a thread.
    pub fn start(used: &Path) -> io::Result<Self> {
        let network = Self { has_address: Arc::default() };
        let (used, this) = (used.to_owned(), network.clone());
        thread::Builder::new().name("network".into()).spawn(move || {
            let mut tried: Vec<String> = Vec::new();
            loop {
                let is_set_up = link::default_routes().iter().any(|name| !tried.contains(name));
                let new = link::interfaces().into_iter().filter(|name| !is_set_up && !tried.contains(name));
                for name in new.collect::<Vec<_>>() {
                    tried.push(name.clone());
                    let (used, this) = (used.clone(), this.clone());
                    // If the thread cannot be started, continue with the other interfaces.
                    let _ = thread::Builder::new().name("dhcp".into()).spawn(move || this.serve(&name, &used));
                }
                thread::sleep(POLL_INTERVAL);
            }
        })?;
        Ok(network)
    }

    /// Waits up to `within` for an address or a default route. Returns true if there is one.
    pub fn wait(&self, within: Duration) -> bool {
        let until = Instant::now() + within;
        let is_there = || self.has_address.load(Ordering::Relaxed) || !link::default_routes().is_empty();
        while !is_there() {
            if Instant::now() >= until {
                return false;
            }
            thread::sleep(Duration::from_millis(5));
        }
        true
    }

    /// Gets an address for an interface and renews it.
    fn serve(&self, name: &str, used: &Path) {
        let mut current: Option<Lease> = None;
        let (mut wait, mut began, mut answer_by) = (FIRST_WAIT, Instant::now(), ReplyMode::Broadcast);
        loop {
            if current.is_none() && link::has_address(name) {
                return;
            }
            let waited = u16::try_from(began.elapsed().as_secs()).unwrap_or(u16::MAX);
            let Some(lease) = request_lease(name, current.as_ref(), wait, waited, answer_by) else {
                wait = (wait * 2).min(MAX_WAIT);
                answer_by = match answer_by {
                    ReplyMode::Broadcast => ReplyMode::Unicast,
                    ReplyMode::Unicast => ReplyMode::Broadcast,
                };
                continue;
            };
            let is_new = current.is_none_or(|before| Lease { seconds: lease.seconds, ..before } != lease);
            if is_new && (record_interface(used, name).is_err() || link::configure(name, &lease).is_err()) {
                current = None;
                thread::sleep(wait);
                continue;
            }
            if !lease.name_servers.is_empty() {
                let lines: String = lease.name_servers.iter().map(|server| format!("nameserver {server}\n")).collect();
                // Nodes with addresses are still reachable without it.
                let _ = fs::write(used.with_extension(NAME_SERVERS), lines);
            }
            self.has_address.store(true, Ordering::Relaxed);
            thread::sleep(Duration::from_secs(u64::from(lease.seconds.max(60) / 2)));
            (current, wait, began) = (Some(lease), FIRST_WAIT, Instant::now());
        }
    }
}

/// Writes the name servers that [`Network::start`] has learnt to the resolver's configuration, unless that has some.
pub fn use_name_servers(used: &Path, configuration: &Path) {
    let Ok(servers) = fs::read(used.with_extension(NAME_SERVERS)) else { return };
    if !fs::read_to_string(configuration).is_ok_and(|text| text.lines().any(|line| line.starts_with("nameserver"))) {
        // It can be a link to a file that only the running system has. A failure shows in the next look-up.
        let _ = fs::remove_file(configuration);
        let _ = fs::write(configuration, servers);
    }
}

/// Limits the interfaces listed in `used` to small packets. Some networks lose larger ones, although neither DHCP nor a
/// router announces a limit.
pub fn send_small_packets(used: &Path) {
    for line in fs::read_to_string(used).unwrap_or_default().lines() {
        let name = line.split(' ').next().unwrap_or_default();
        if link::mtu(name).is_some_and(|mtu| mtu > SMALL_MTU) {
            // Ignore errors, because the next attempt may succeed anyway.
            let _ = link::set_mtu(name, SMALL_MTU);
        }
    }
}

/// Restores the interfaces that [`Network::start`] listed in `used`.
pub fn leave(used: &Path) {
    for line in fs::read_to_string(used).unwrap_or_default().lines() {
        let mut fields = line.split(' ');
        let Some(name) = fields.next() else { continue };
        // Ignore errors, because the interface may no longer exist.
        let _ = link::clear(name);
        if let Some(mtu) = fields.next().and_then(|mtu| mtu.parse().ok()) {
            let _ = link::set_mtu(name, mtu);
        }
    }
    let _ = fs::remove_file(used.with_extension(NAME_SERVERS));
    let _ = fs::remove_file(used);
}

/// Requests an address: renews the current lease, or gets an offer and has it confirmed.
fn request_lease(
    name: &str,
    current: Option<&Lease>,
    wait: Duration,
    waited: u16,
    answer_by: ReplyMode,
) -> Option<Lease> {
    let pause = || -> Option<Lease> {
        thread::sleep(POLL_INTERVAL);
        None
    };
    let (Some(mac), Ok(())) = (link::mac(name), link::up(name)) else { return pause() };
    let Ok(packets) = Packets::open(name) else { return pause() };
    let transaction = system::random_bytes();
    let exchange = |offer: Option<&Lease>, expected: Kind| {
        // This fails while the driver is not ready.
        packets.broadcast(&dhcp::request_packet(mac, transaction, offer, waited, answer_by)).ok()?;
        let until = Instant::now() + wait;
        let mut packet = [0; 2048];
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            let Some(len) = packets.receive(&mut packet, left) else { continue };
            match dhcp::parse_reply(&packet[..len], mac, transaction) {
                Some((kind, lease)) if kind == expected => return Some(lease),
                Some((Kind::Refusal, _)) => return None,
                Some(_) | None => {}
            }
        }
        None
    };
    let renewed = current.and_then(|current| exchange(Some(current), Kind::Ack));
    renewed.or_else(|| exchange(None, Kind::Offer).and_then(|offer| exchange(Some(&offer), Kind::Ack))).or_else(|| {
        // Wait, because `broadcast` may have failed immediately.
        thread::sleep(POLL_INTERVAL);
        None
    })
}

/// Records an interface with its MTU before either is changed.
fn record_interface(used: &Path, name: &str) -> io::Result<()> {
    let noted = fs::read_to_string(used).unwrap_or_default();
    if noted.lines().any(|line| line.split(' ').next() == Some(name)) {
        return Ok(());
    }
    used.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mtu = link::mtu(name).map(|mtu| format!(" {mtu}")).unwrap_or_default();
    writeln!(OpenOptions::new().create(true).append(true).open(used)?, "{name}{mtu}")
}
