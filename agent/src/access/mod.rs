//! Enforces a running machine's access to the keys of its open volumes.
//!
//! A released key is in the kernel, where no revocation reaches it. The agent's service therefore asks the mesh every
//! minute whether the machine would still get its keys. If not, it does what the policies that permitted them demand:
//! `@when_revoked("close")`, and `@offline_grace("12h")` for a machine that cannot reach the mesh
//! ([`keymesh_wire::right`]).
//!
//! - [`round`]: which nodes to query, and how to combine their answers. One hostile node cannot close the disks of all
//!   machines.
//! - [`heartbeat`]: when to renew, and when access has ended.
//! - [`machine`]: actions on volumes that do not hang the machine.
//! - [`loaded`]: keys that other services have in the kernel's keyring, which end with the access, too.
//! - [`keeper`]: the main loop. [`status`]: its state, for a restarted service and for admins.
//!
//! Root on the machine can stop the service, alter its state or copy the key, so nothing here can be enforced against
//! root.

pub(crate) mod heartbeat;
pub mod keeper;
pub mod loaded;
pub mod machine;
pub mod nodes;
pub mod round;
mod settings;
pub mod status;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use keymesh_access::node_pool::MAX_ADDRESSES;
use keymesh_access::{AddressCache, Agent, Known, NodePool, Opening, Times};
use keymesh_client::client::Trust;
use keymesh_client::data_key::DataKey;
use keymesh_client::names::Candidate;
use keymesh_client::system;
use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};

use crate::config::{Config, Overrides};
use crate::luks::Cryptsetup;
use crate::machine_key::MachineKey;
use crate::volume::machine::{self as devices, Mapping};
use crate::volume::receipt::History;
use crate::volume::slots::may_open;
use keeper::{AccessEnforcer, Mesh, RenewalReply};
use machine::{System, Volume};
use nodes::{KnownNode, Nodes};
use round::{Peer, Reply};
pub use settings::{Service, Settings};
use status::Status;

/// Interval between checks for newly opened volumes and loaded keys. Their access is renewed soon after.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Delay before reading an invalid configuration again.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Enforces access to this machine's volumes until the process ends.
pub fn run(service: Service) -> ! {
    run_with(service, &Overrides::default())
}

/// Like [`run`], with flags that take precedence over the configuration.
pub fn run_with(service: Service, overrides: &Overrides) -> ! {
    let (path, log) = (Path::new(status::PATH), service.log);
    let settings = Settings { service, config: Rc::default() };
    let (machine, mesh) = (System::new(settings.clone()), RemoteMesh::new(settings.clone()));
    let mut keeper = AccessEnforcer::new(machine, mesh, Status::read(path), system::now(), system::random_fraction());
    let (mut is_read, mut trouble) = (false, None);
    loop {
        let read = Config::read_if_there(&settings.service.config);
        let mut now_wrong = read.as_ref().err().map(ToString::to_string);
        if let Ok(config) = read {
            (*settings.config.borrow_mut(), is_read) = (overrides.apply(config), true);
        }
        let (mut pause, before) = (RETRY_DELAY, in_use());
        // Without a configuration, the owner of the volumes is unknown. If it becomes invalid, use the last valid one.
        if is_read {
            keep_receipts(&settings);
            let (mut status, next) = keeper.turn(system::now, system::random_fraction, &log);
            if let Err(error) = status.write(path) {
                let what = format!(
                    "cannot write {}: {error}; a restarted service will not know the last contact",
                    path.display()
                );
                now_wrong = now_wrong.or(Some(what));
            }
            pause = Duration::from_millis(next.since(system::boot()).0).max(Duration::from_secs(1));
        }
        if let Some(wrong) = now_wrong.as_ref().filter(|_| now_wrong != trouble) {
            log(wrong);
        }
        trouble = now_wrong;
        let until = Instant::now() + pause;
        while Instant::now() < until && in_use() == before {
            thread::sleep(POLL_INTERVAL.min(until.saturating_duration_since(Instant::now())));
        }
    }
}

/// Updates the receipts in the headers of open volumes, so that a restored header does not look like a clone's.
fn keep_receipts(settings: &Settings) {
    if !settings.config.borrow().without_receipts {
        let history = History::beside(&settings.identity());
        devices::Machine::default().open_devices().iter().for_each(|(_, volume)| history.synchronise(volume));
    }
}

/// Returns what is in use, only from sysfs and `/run`, so that frequent checks do not keep disks awake.
fn in_use() -> (Vec<Mapping>, Option<SystemTime>) {
    let loaded = fs::metadata(loaded::FOLDER).and_then(|folder| folder.modified());
    (devices::Machine::default().mappings(), loaded.ok())
}

/// The mesh, accessed over the network.
struct RemoteMesh {
    settings: Settings,
    nodes: BTreeMap<MeshId, Nodes>,
    /// The nodes of the current renewal.
    known: Vec<KnownNode>,
}

impl RemoteMesh {
    fn new(settings: Settings) -> Self {
        Self { settings, nodes: BTreeMap::new(), known: Vec::new() }
    }

    /// Reads the agent's key each time, because an agent can enrol again with another key.
    fn key(&self) -> Result<MachineKey, String> {
        let (file, config) = (self.settings.identity(), self.settings.config.borrow());
        MachineKey::load(&file, config.metadata, config.confidential.as_ref()).map_err(|error| error.to_string())
    }

    /// Returns the addresses that are known without a query.
    fn candidates(&self, mesh: MeshId, volumes: &[Volume]) -> Vec<Candidate> {
        let (mut all, _) = self.settings.config.borrow().all_nodes();
        let remembered = AddressCache::beside(&self.settings.identity(), mesh).candidates();
        let named = volumes.iter().flat_map(|volume| &volume.token.addresses);
        for candidate in remembered.into_iter().chain(named.map(|address| Candidate { address: *address, zone: None }))
        {
            if !all.iter().any(|known| known.address == candidate.address) {
                all.push(candidate);
            }
        }
        all.truncate(MAX_ADDRESSES);
        all
    }
}

impl Mesh for RemoteMesh {
    fn peers(&mut self, (mesh, _): (MeshId, TenantId), volumes: &[Volume]) -> Vec<Peer> {
        let candidates = self.candidates(mesh, volumes);
        let cache = AddressCache::beside(&self.settings.identity(), mesh);
        let trust = Trust::Remembered(cache.roster_file().with_known_nodes(candidates.len()));
        self.known = self.nodes.entry(mesh).or_insert_with(|| Nodes::with_trust(trust)).known_with(&candidates, &cache);
        self.known.iter().map(|known| known.peer.clone()).collect()
    }

    fn ask(
        &mut self,
        (mesh, tenant): (MeshId, TenantId),
        peer: usize,
        keys: &[KeyId],
        versions: &[VersionId],
    ) -> RenewalReply {
        let silent = |trouble| RenewalReply { reply: Reply::Silent, wait: None, trouble: Some(trouble) };
        let key = match self.key() {
            Ok(key) => key,
            Err(error) => return silent(error),
        };
        let (Some(nodes), Some(known)) = (self.nodes.get_mut(&mesh), self.known.get(peer)) else {
            return silent("this node is unknown".to_owned());
        };
        let answer = nodes.ask(known, key.without_check(), tenant, keys, versions);
        let Some(next) = key.next().filter(|_| answer.reply.ends_access()) else { return answer };
        // Admins may have changed to the next key, so the refusal counts only if that is refused, too.
        let later = nodes.ask(known, next, tenant, keys, versions);
        RenewalReply { reply: answer.reply.or(later.reply), ..later }
    }

    fn resume(&mut self, volume: &Volume) -> Result<(), String> {
        let key = self.key()?;
        let token = &volume.token;
        let pool = NodePool {
            candidates: self.candidates(token.mesh, std::slice::from_ref(volume)),
            trust: Trust::Mesh(token.mesh),
            zone: None,
            times: Times::default(),
            memory: Some(AddressCache::beside(&self.settings.identity(), token.mesh)),
            is_open: true,
        };
        let identity = key.for_requests(&pool, token.tenant).map_err(|error| error.to_string())?;
        let cryptsetup = Cryptsetup::find().map_err(|error| error.to_string())?;
        let purpose = Opening(|key: &DataKey| may_open(&cryptsetup, &volume.on, key));
        let got = Agent::new(pool, identity).key(&token.wanted(), Some(token.class), purpose, &Known::default());
        let got = got.map_err(|error| error.to_string())?;
        cryptsetup.resume(&volume.name, got.key()).map_err(|error| error.to_string())
    }
}
