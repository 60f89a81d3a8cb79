//! Gets the keys for open prompts.
//!
//! - Keys of leased keyrings that are needed together are requested in one session, and quorum keys at the same time.
//! - Later requests of one attempt reuse the connections of earlier ones, and avoid the nodes that were late.
//! - A request keeps its id while it waits, so that admins find the same id in the audit log and on the console.
//! - A token that names another mesh or tenant than the configuration is rejected.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_access::{AddressCache, Agent, Class, KeyRequest, NodePool, NodePoolError, Times};
use keymesh_client::client::{Client, Trust};
use keymesh_client::data_key::DataKey;
use keymesh_client::error::ClientError;
use keymesh_client::names::Candidate;
use keymesh_client::platform::System;
use keymesh_client::system;
use keymesh_wire::api::Release;
use keymesh_wire::ids::{NodeId, RequestId};
use keymesh_wire::request::Receipt;

use crate::config::{self, Config, Overrides};
use crate::machine_key::MachineKey;
use crate::metadata::{self, Metadata};
use crate::passphrase::Passphrase;
use crate::prompts::clone_check;
pub use crate::prompts::delay::Delay;
use crate::prompts::header::{MeshVolume, Recovery};
use crate::volume::Token;
use crate::volume::receipt::History;

/// Maximum time for the first attempt, after which the prompts are checked again.
const FIRST_ATTEMPT: Duration = Duration::from_secs(4);

/// Maximum time for later attempts. They take longer, because on a slow network short attempts would never succeed.
const MAX_ATTEMPT: Duration = Duration::from_secs(32);

/// Maximum number of quorum keys that are requested at the same time. Each needs its own connections.
const MAX_CONCURRENT: usize = 4;

/// Timeout of the metadata service, which runs on the same host.
const METADATA_WAIT: Duration = Duration::from_millis(250);

/// A request for the key of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Identifies the request until the key is released.
    pub id: RequestId,
    /// The token in the volume's header.
    pub token: Token,
    /// The passphrase that opens the volume instead of the key.
    pub recovery: Option<Recovery>,
    /// The path of the volume.
    pub volume: PathBuf,
}

impl Request {
    /// Creates a request for the key that `token` names.
    pub fn new(token: Token) -> Self {
        Self { id: RequestId::from_bytes(system::random_bytes()), token, recovery: None, volume: PathBuf::new() }
    }

    /// Creates a request for the key of the volume at `path`, which has this header.
    pub fn of(volume: MeshVolume, path: &Path) -> Self {
        Self { recovery: volume.recovery, volume: path.to_owned(), ..Self::new(volume.token) }
    }

    /// Returns the passphrase for the volume's prompt, given its key.
    fn passphrase(&self, key: &DataKey) -> Passphrase {
        let recovery = self.recovery.as_ref().and_then(|recovery| recovery.sealed.open(key, &recovery.uuid));
        recovery.map_or_else(|| Passphrase::of(key), |text| Passphrase::from_text(&text))
    }
}

/// A source of keys.
pub trait Source {
    /// Tries to get these keys, for some seconds at most. The results are in the order of the requests.
    fn get(&mut self, requests: &[Request]) -> Vec<Result<Passphrase, Delay>>;

    /// Returns the cloud's id of this machine, if known.
    fn instance(&mut self) -> Option<String>;

    /// Notes that the key for a request was wrong, so that the next one comes from another node. Returns the address of
    /// the node that released it, or `None` if that node cannot be the cause.
    fn distrust(&mut self, _: &Request) -> Option<SocketAddr> {
        None
    }
}

/// Gets keys from the mesh according to the agent's configuration and the volumes' tokens.
#[derive(Debug)]
pub struct Mesh {
    config: PathBuf,
    overrides: Overrides,
    zone: Option<String>,
    instance: Option<String>,
    attempt: Duration,
    /// The receipts in the headers of volumes that wait.
    receipts: BTreeMap<RequestId, Receipt>,
    /// The node that last released the leased key of each volume.
    lessees: BTreeMap<PathBuf, (NodeId, SocketAddr)>,
    /// The node whose key did not open the volume of a request.
    distrusted: BTreeMap<RequestId, NodeId>,
}

impl Mesh {
    /// Reads the configuration at `config` before each attempt. `identity` overrides the key file named there.
    pub fn new(config: &Path, identity: Option<&Path>) -> Self {
        Self::with_overrides(config, Overrides { identity: identity.map(Path::to_owned), ..Overrides::default() })
    }

    /// Like [`Mesh::new`], with any flags.
    pub fn with_overrides(config: &Path, overrides: Overrides) -> Self {
        let config = config.to_owned();
        let (receipts, lessees, distrusted) = Default::default();
        Self { config, overrides, zone: None, instance: None, attempt: FIRST_ATTEMPT, receipts, lessees, distrusted }
    }

    /// Returns the nodes for a token: the configured ones, and those that it names.
    fn pool(&mut self, config: &Config, identity: &Path, token: &Token) -> NodePool {
        let (mut candidates, _) = config.all_nodes();
        for address in &token.addresses {
            if !candidates.iter().any(|node| node.address == *address) {
                candidates.push(Candidate { address: *address, zone: None });
            }
        }
        let zone = match config.zone.as_deref() {
            Some("metadata") if candidates.len() > 1 && !clone_check::is_outside_clouds(identity) => {
                let ask = || Metadata::connect(address_of(config), METADATA_WAIT)?.zone();
                self.zone = self.zone.take().or_else(|| ask().ok());
                self.zone.clone()
            }
            configured => configured.filter(|zone| *zone != "metadata").map(str::to_owned),
        };
        let (trust, memory) = (Trust::Mesh(token.mesh), Some(AddressCache::beside(identity, token.mesh)));
        let times = Times { connect: self.attempt * 3 / 4, total: self.attempt, ..Times::default() };
        NodePool { candidates, trust, zone, times, memory, is_open: true }
    }

    /// Gives the next attempt more time if no node responded in the one with these results. Returns the results.
    fn adapt_attempt(&mut self, answers: Vec<Result<Passphrase, Delay>>) -> Vec<Result<Passphrase, Delay>> {
        let is_silent = answers.iter().any(|answer| matches!(answer, Err(Delay::Unreachable(_))));
        self.attempt = if is_silent { (self.attempt * 2).min(MAX_ATTEMPT) } else { FIRST_ATTEMPT };
        answers
    }

    fn prepare(&mut self) -> Result<(Config, PathBuf, MachineKey), Delay> {
        let here = |error: &dyn ToString| Delay::Here(error.to_string());
        let config = self.overrides.apply(Config::read_if_there(&self.config).map_err(|error| here(&error))?);
        let path = config.identity_file().0.to_owned();
        let key =
            MachineKey::load(&path, config.metadata, config.confidential.as_ref()).map_err(|error| here(&error))?;
        Ok((config, path, key))
    }
}

fn address_of(config: &Config) -> SocketAddr {
    config.metadata.unwrap_or(metadata::DEFAULT)
}

impl Default for Mesh {
    fn default() -> Self {
        Self::new(Path::new(config::PATH), None)
    }
}

impl Source for Mesh {
    fn get(&mut self, requests: &[Request]) -> Vec<Result<Passphrase, Delay>> {
        let (config, path, key) = match self.prepare() {
            Ok(prepared) => prepared,
            Err(delay) => return requests.iter().map(|_| Err(delay.clone())).collect(),
        };
        let mut answers: Vec<Option<Result<Passphrase, Delay>>> = requests.iter().map(|_| None).collect();
        for (place, request) in requests.iter().enumerate() {
            if let Some(other) = belongs_elsewhere(&config, &request.token) {
                answers[place] = Some(Err(other));
            }
        }
        let Some(first) = answers.iter().position(Option::is_none) else {
            return answers.into_iter().flatten().collect();
        };
        let token = &requests[first].token;
        let pool = self.pool(&config, &path, token);
        let first = match key.for_requests(&pool, token.tenant) {
            Ok(identity) => Agent::new(pool, identity),
            Err(error) => {
                let delay = Delay::from(error);
                return self.adapt_attempt(requests.iter().map(|_| Err(delay.clone())).collect());
            }
        };
        let agent_for = |pool: NodePool| Agent::new(pool, first.identity().clone()).with_contacts_of(&first);
        // A receipt does not change until its key is released.
        self.receipts.retain(|id, _| requests.iter().any(|request| request.id == *id));
        self.distrusted.retain(|id, _| requests.iter().any(|request| request.id == *id));
        let history = History::beside(&path);
        for request in requests.iter().filter(|_| !config.without_receipts) {
            self.receipts.entry(request.id).or_insert_with(|| history.write_next(&request.volume).unwrap_or_default());
        }
        let receipt = |request: &Request| self.receipts.get(&request.id).cloned().unwrap_or_default();
        let receipts: Vec<Receipt> = requests.iter().map(receipt).collect();
        let is_blind = |place: &usize| answers[*place].is_none() && requests[*place].token.class == Class::Quorum;
        for batch in Vec::from_iter((0..requests.len()).filter(is_blind)).chunks(MAX_CONCURRENT) {
            let agent = |place: usize| agent_for(self.pool(&config, &path, &requests[place].token));
            let agents = Vec::from_iter(batch.iter().copied().map(agent));
            let ask = |(place, agent): (&usize, Agent)| (*place, quorum(&agent, &requests[*place], &receipts[*place]));
            for (place, answer) in System::shared().map_all(batch.iter().zip(agents), ask) {
                answers[place] = Some(answer);
            }
        }
        while let Some(first) = answers.iter().position(Option::is_none) {
            let token = &requests[first].token;
            let agent = agent_for(self.pool(&config, &path, token));
            let except = self.distrusted.get(&requests[first].id).copied();
            let is_alike = |Request { token: other, id, .. }: &Request| {
                (other.class, other.mesh, other.tenant) == (Class::Leased, token.mesh, token.tenant)
                    && self.distrusted.get(id) == except.as_ref()
            };
            let together: Vec<usize> =
                (0..requests.len()).filter(|place| answers[*place].is_none() && is_alike(&requests[*place])).collect();
            let releases = together.iter().map(|place| release(&requests[*place], &receipts[*place])).collect();
            let mut accept = |place: usize, (key, from): LeasedKey| {
                self.lessees.insert(requests[place].volume.clone(), from);
                requests[place].passphrase(&key)
            };
            match leased(&agent, releases, except) {
                Ok(keys) => {
                    for (at, key) in keys {
                        answers[together[at]] = Some(Ok(accept(together[at], key)));
                    }
                }
                Err(error) if together.len() == 1 || !matches!(error, NodePoolError::Refused { .. }) => {
                    let delay = Delay::from(error);
                    together.iter().for_each(|place| answers[*place] = Some(Err(delay.clone())));
                }
                // One refusal may not apply to all keys, so request them one by one.
                Err(_) => {
                    for place in together {
                        let got = leased(&agent, vec![release(&requests[place], &receipts[place])], except);
                        let key = got.map(|mut keys| keys.pop().map(|(_, key)| accept(place, key)));
                        answers[place] = Some(match key {
                            Ok(Some(key)) => Ok(key),
                            Ok(None) => Err(Delay::Unreachable("no key was returned".to_owned())),
                            Err(error) => Err(error.into()),
                        });
                    }
                }
            }
        }
        let explain = |answer| match answer {
            // The proof may be possible in a moment, so this must not wait as long as a refusal.
            Err(Delay::Refused(why)) => Err(key.missing_proof().map_or(Delay::Refused(why), Delay::NotYet)),
            answer => answer,
        };
        self.adapt_attempt(answers.into_iter().flatten().map(explain).collect())
    }

    fn instance(&mut self) -> Option<String> {
        if self.instance.is_none() {
            let config = self.overrides.apply(Config::read_if_there(&self.config).ok()?);
            if clone_check::is_outside_clouds(config.identity_file().0) {
                return None;
            }
            self.instance = Metadata::connect(address_of(&config), METADATA_WAIT).and_then(|it| it.instance()).ok();
        }
        self.instance.clone()
    }

    fn distrust(&mut self, request: &Request) -> Option<SocketAddr> {
        // Custodians prove a quorum key, so only lessees are recorded.
        let (node, address) = self.lessees.remove(&request.volume)?;
        self.distrusted.insert(request.id, node);
        Some(address)
    }
}

/// Returns the reason for rejecting a token if it names another mesh or tenant than the configuration.
fn belongs_elsewhere(config: &Config, token: &Token) -> Option<Delay> {
    let other = |what: &str, its: String| {
        Some(Delay::Here(format!("the volume is for {what} {its}, but this agent is configured for another")))
    };
    match (config.mesh, config.tenant) {
        (Some(mesh), _) if mesh != token.mesh => other("mesh", token.mesh.to_string()),
        (_, Some(tenant)) if tenant != token.tenant => other("tenant", token.tenant.to_string()),
        _ => None,
    }
}

fn release(request: &Request, receipt: &Receipt) -> Release {
    let token = &request.token;
    Release {
        tenant: token.tenant,
        key: token.key,
        version: Some(token.key_version),
        request: request.id,
        receipt: receipt.clone(),
        trace: None,
    }
}

/// A key, and the node that released it.
type LeasedKey = (DataKey, (NodeId, SocketAddr));

/// Requests several keys in one session with any node but `except`. Returns those that were released, at least one, with
/// their indexes in `releases`.
fn leased(
    agent: &Agent,
    releases: Vec<Release>,
    except: Option<NodeId>,
) -> Result<Vec<(usize, LeasedKey)>, NodePoolError> {
    let signer = agent.clone();
    let answered = agent.ask(move |client: Client| {
        let from @ (node, address) = (client.node(), client.address());
        if except == Some(node) {
            return Err(ClientError::Useless { address, what: "its key was wrong".to_owned(), passing: false });
        }
        let Some(first) = releases.first() else { return Ok(Vec::new()) };
        let (mut session, first) = client.open_session_with(signer.identity(), &signer.with_receipt(first))?;
        let (mut first, mut keys, mut failure) = (Some(first), Vec::new(), None);
        for (place, release) in releases.iter().enumerate() {
            match first.take().unwrap_or_else(|| session.release_as(&signer.with_receipt(release))) {
                Ok((key, _)) => keys.push((place, (key, from))),
                Err(error @ ClientError::Wire { .. }) => failure = Some(error),
                // The connection can no longer be used.
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        match failure {
            Some(error) if keys.is_empty() => Err(error),
            _ => Ok(keys),
        }
    })?;
    Ok(answered.value)
}

fn quorum(agent: &Agent, request: &Request, receipt: &Receipt) -> Result<Passphrase, Delay> {
    let wanted = KeyRequest { receipt: receipt.clone(), ..request.token.wanted() };
    let got = agent.unchecked_key(&wanted, Class::Quorum)?;
    Ok(request.passphrase(&got.key))
}

#[cfg(test)]
#[path = "release_tests.rs"]
mod tests;
