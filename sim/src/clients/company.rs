//! The people and machines of a story. Each person has a key file and a context, as on a computer of their own.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use keymesh_access::keys::{Known, Reading};
use keymesh_access::node_pool::{NodePool, Times};
use keymesh_access::quorum::KeyRequest;
use keymesh_access::{Agent, Evidence};
use keymesh_admin::inbox::Inbox;
use keymesh_admin::node::invite::InviteFile;
use keymesh_admin::ticket::{self, Holder};
use keymesh_admin::{AdminError, Context, ContextNode, Env, Options, Unattended, proposal};
use keymesh_client::client::Trust;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::names::Candidate;
use keymesh_client::roster_file::RosterFile;
use keymesh_wire::body::Person;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{DocumentId, KeyId, MeshId, TenantId, VersionId};
use keymesh_wire::invite::{Invite, invite_secret};
use keymesh_wire::request::Receipt;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::TicketFile;
use keymesh_wire::time::Millis;
use rand_chacha::ChaCha20Rng;
use tempfile::TempDir;

use crate::agents::Instance;
use crate::clients::liar::Liar;
use crate::clients::platform::{Crash, Ended, Host};
use crate::clients::{TENANT, count, stream};
use crate::draw;
use crate::people::Signer;
use crate::world::World;

/// The result of a step, or the promise that it broke.
pub(super) type Kept<T = ()> = Result<T, String>;

pub(super) struct Company {
    pub host: Host,
    pub rng: ChaCha20Rng,
    folder: TempDir,
    people: BTreeMap<&'static str, Person>,
    pub mesh: Option<MeshId>,
    pub tenant: Option<TenantId>,
    /// The nodes that people and machines know.
    pub nodes: Range<usize>,
    /// The number of requests of the last attempt.
    pub last_requests: u64,
    /// All random values of people. They include the keys that admins generated.
    authored: Vec<Vec<u8>>,
    /// The version of each key that a machine got first, with its bytes.
    opened: BTreeMap<KeyId, (VersionId, Vec<u8>)>,
}

/// An enrolled machine.
pub(super) struct Machine(Arc<Identity>, Known);

impl Company {
    pub fn new(seed: u64, world: World) -> Self {
        Self {
            host: Host::new(world, Liar::idle(stream(seed, 1)), stream(seed, 2)),
            rng: stream(seed, 0),
            folder: tempfile::tempdir().expect("a temporary directory"),
            people: BTreeMap::new(),
            mesh: None,
            tenant: None,
            nodes: 0..0,
            last_requests: 0,
            authored: Vec::new(),
            opened: BTreeMap::new(),
        }
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        fs::write(self.file(name), content).expect("a writable directory");
        self.file(name)
    }

    /// Returns a person, who gets a key and a context when first mentioned.
    pub fn person(&mut self, name: &'static str) -> Person {
        if !self.people.contains_key(name) {
            let signer = Signer::new(name, &mut self.rng);
            self.host.lock().world.plant_identity(&format!("{name}'s"), &signer.identity);
            keyfile::create(&self.file(&format!("{name}.key")), KeyKind::Person, &signer.identity).expect("a key file");
            self.people.insert(name, signer.person());
            self.brief(name);
        }
        self.people[name].clone()
    }

    /// Returns people as `NAME=ID`.
    pub(crate) fn with_ids(&mut self, names: &[&'static str]) -> Vec<String> {
        names.iter().map(|name| format!("{name}={}", self.person(name).principal)).collect()
    }

    /// Writes the mesh, the tenant and the present nodes to all contexts.
    pub(crate) fn brief_all(&self) {
        self.people.keys().for_each(|name| self.brief(name));
    }

    fn brief(&self, name: &str) {
        let world = &self.host.lock().world;
        let node = |node: usize| {
            let card = &world.node(node).card;
            ContextNode { name: card.name.clone(), node: card.node, door: card.door[0].parse().expect("an address") }
        };
        let tenants = self.tenant.map(|tenant| (TENANT.to_owned(), tenant)).into_iter().collect();
        let (nodes, key) = (self.nodes.clone().map(node).collect(), Some(self.file(&format!("{name}.key"))));
        let context = Context { mesh: self.mesh, tenant: self.tenant, tenants, nodes, key, ..Context::default() };
        context.save(&self.file(&format!("{name}/context.toml"))).expect("a context");
    }

    /// Starts nodes, and returns their invites.
    pub fn start(&self, nodes: Range<usize>) -> Vec<PathBuf> {
        let (world, mesh) = (&mut self.host.lock().world, self.mesh.expect("a mesh"));
        let invite = |node: usize| {
            world.start(node);
            let (card, identity) = (world.node(node).card.clone(), &*world.node(node).identity);
            let signed = Verified::sign(Invite { suite: Suite::V1, mesh, card: card.clone() }, identity);
            let secret = Some(BASE64URL_NOPAD.encode(invite_secret(identity).expose_secret()));
            let file = InviteFile { mesh, card, signed: BASE64URL_NOPAD.encode(signed.bytes()), secret, door: None };
            self.write(&format!("n{}.invite", node + 1), serde_json::to_vec(&file).expect("JSON"))
        };
        nodes.map(invite).collect()
    }

    /// Lets a person run an operation once.
    pub fn attempt<T>(
        &mut self,
        (who, what): (&'static str, &str),
        crash: Option<Crash>,
        operation: &impl Fn(&mut Env) -> Result<T, AdminError>,
    ) -> Result<Result<T, AdminError>, Ended> {
        self.person(who);
        {
            let world = &mut self.host.lock().world;
            world.run(draw::between(&mut self.rng, 0, 300));
            world.trace.note(world.at(), format!("{who} runs `{what}`"));
        }
        let options = self.options(who);
        let (result, process) =
            self.host.run(crash, |platform| operation(&mut Env::open_on(platform, options, Arc::new(Unattended))?));
        self.last_requests = process.requests;
        self.authored.extend(process.drawn);
        result
    }

    /// Lets several people run an operation at the same time. It gets the place of its person. All start within `spread`
    /// milliseconds.
    pub(crate) fn race<T: Send>(
        &mut self,
        people: &[&'static str],
        spread: u64,
        operation: impl Fn(usize, &mut Env) -> Result<T, AdminError> + Sync,
    ) -> Kept<Vec<Result<T, AdminError>>> {
        let now = self.host.lock().world.at();
        let starts: Vec<u64> = people.iter().map(|_| now + draw::between(&mut self.rng, 0, spread)).collect();
        let options: Vec<Options> = people.iter().map(|who| self.options(who)).collect();
        let results = self.host.run_together(&starts, |place, platform| {
            operation(place, &mut Env::open_on(platform, options[place].clone(), Arc::new(Unattended))?)
        });
        let ended =
            results.into_iter().zip(people).map(|(result, who)| result.map_err(|_| format!("{who} does not end")));
        let results: Kept<Vec<_>> = ended.collect();
        self.settle().and(results)
    }

    fn options(&self, who: &str) -> Options {
        Options { context: Some(self.file(&format!("{who}/context.toml"))), ..Options::default() }
    }

    /// Runs an operation that may crash between any two requests, and then repeats it. Also returns true if it crashed.
    fn despite_crash<T>(
        &mut self,
        (who, what): (&'static str, &str),
        operation: &impl Fn(&mut Env) -> Result<T, AdminError>,
    ) -> Kept<(Result<T, AdminError>, bool)> {
        let crash = match draw::place(&mut self.rng, 6) {
            0 => Some(Crash::BeforeRequest(draw::between(&mut self.rng, 1, 60))),
            1 => Some(Crash::AfterSubmission(draw::between(&mut self.rng, 1, 4))),
            _ => None,
        };
        let mut result = self.attempt((who, what), crash, operation);
        let has_crashed = matches!(result, Err(Ended::Crashed));
        if has_crashed {
            count(&mut self.host.lock().world, "crashes of admins");
            result = self.attempt((who, what), None, operation);
        }
        count(&mut self.host.lock().world, "operations done");
        result.map(|result| (result, has_crashed)).map_err(|_| format!("`{what}` of {who} does not end"))
    }

    /// Runs an operation that has to succeed, also when it is repeated after a crash.
    pub fn run<T>(
        &mut self,
        who: &'static str,
        what: &str,
        operation: impl Fn(&mut Env) -> Result<T, AdminError>,
    ) -> Kept<T> {
        self.despite_crash((who, what), &operation)?.0.map_err(|error| format!("`{what}` of {who} fails: {error}"))
    }

    /// Runs an operation that creates something. After a crash, it may fail because that exists; later steps need it.
    pub fn create<T>(
        &mut self,
        who: &'static str,
        what: &str,
        operation: impl Fn(&mut Env) -> Result<T, AdminError>,
    ) -> Kept {
        match self.despite_crash((who, what), &operation)? {
            (Err(error), false) => Err(format!("`{what}` of {who} fails: {error}")),
            _ => self.settle(),
        }
    }

    /// Lets one person propose a change. The other one runs the same operation, or approves what is in the inbox.
    pub fn agree<T>(
        &mut self,
        [first, second]: [&'static str; 2],
        what: &str,
        operation: impl Fn(&mut Env) -> Result<T, AdminError>,
    ) -> Kept {
        self.run(first, what, &operation)?;
        match draw::chance(&mut self.rng, 500) {
            true => self.run(second, what, &operation).map(drop),
            false => self.run(second, "approve", approve_all),
        }?;
        self.settle()
    }

    /// Waits until the present nodes have the same documents, and nothing in them waits for a block.
    pub fn settle(&mut self) -> Kept {
        let documents: Vec<DocumentId> =
            self.mesh.map(Into::into).into_iter().chain(self.tenant.map(Into::into)).collect();
        let is_settled = |world: &World| {
            documents.iter().all(|id| {
                let mut held = self.nodes.clone().filter_map(|node| world.document(node, *id));
                let first = held.next().filter(|first| !first.blocks().is_awaited());
                first.is_some_and(|first| held.all(|other| other.shown_digest() == first.shown_digest()))
            })
        };
        self.wait("the nodes to agree", is_settled)
    }

    pub fn wait(&self, what: &str, is_done: impl FnMut(&World) -> bool) -> Kept {
        self.host
            .lock()
            .world
            .run_until(120_000, is_done)
            .then_some(())
            .ok_or(format!("two minutes of waiting for {what}"))
    }

    /// Enrols a machine with a ticket of the launcher `deploy`.
    pub fn enrol(&mut self, instance: Instance) -> Kept<Machine> {
        let identity = Arc::new(crate::agents::Agent::new(instance, &mut self.rng).identity);
        self.host.lock().world.plant_identity("an agent's", &identity);
        let (tenant, agent) = (self.tenant.expect("a tenant"), Some(identity.principal()));
        let (ticket, _) = self.run("deploy", "ticket issue", |env| {
            let holder = Holder { instance: Some(instance.name()), agent, tpm: None, keyring: None };
            ticket::sign(env, tenant, holder, &*env.signer()?, Millis::seconds(3600))
        })?;
        let (pool, evidence) = (self.pool(&identity), Evidence::AwsIid { pkcs7: instance.document().to_vec() });
        let ticket = TicketFile { ticket: ticket.bytes().to_vec(), bearer: None, sealed: None };
        match self
            .host
            .run(None, |platform| Agent::on(platform, pool, identity.clone()).enrol(tenant, &evidence, ticket))
            .0
        {
            Ok(Ok(_)) => self.settle().map(|()| Machine(identity, Known::new(None).with_configured_nodes())),
            failed => Err(format!("{instance:?} cannot enrol: {failed:?}")),
        }
    }

    /// Lets a machine ask for a key. Returns the refusal, if it gets none.
    pub fn ask(&mut self, Machine(identity, known): &Machine, key: KeyId) -> Kept<Result<(), String>> {
        let (mesh, tenant, pool) = (self.mesh.expect("a mesh"), self.tenant.expect("a tenant"), self.pool(identity));
        let version = self.opened.get(&key).map(|(version, _)| *version);
        let wanted = KeyRequest { mesh, tenant, key, version, root: None, receipt: Receipt::default() };
        let ask = |platform| Agent::on(platform, pool, identity.clone()).key(&wanted, None, Reading, known);
        let checked = match self.host.run(None, ask).0.map_err(|_| "a machine does not stop asking")? {
            Ok(checked) => checked,
            Err(error) => return Ok(Err(error.to_string())),
        };
        let (version, data) = (checked.version(), checked.key().expose_secret().to_vec());
        if !self.authored.contains(&data) {
            return Err("I12: a machine accepts a key that no admin created".to_owned());
        }
        let world = &mut self.host.lock().world;
        world.monitor.model.planted(key, version, &data);
        world.plant(&data);
        count(world, "keys accepted");
        match *self.opened.entry(key).or_insert((version, data.clone())) == (version, data) {
            true => Ok(Ok(())),
            false => Err("I11: a key opens with other bytes than before".to_owned()),
        }
    }

    /// Lets a machine get a key.
    pub fn get(&mut self, machine: &Machine, key: KeyId) -> Kept {
        self.ask(machine, key)?.map_err(|refusal| format!("a machine gets no key: {refusal}"))
    }

    fn pool(&self, agent: &Identity) -> NodePool {
        let world = &self.host.lock().world;
        let candidate = |node: usize| {
            let card = &world.node(node).card;
            Candidate { address: card.door[0].parse().expect("an address"), zone: Some(card.zone.clone()) }
        };
        let roster = RosterFile::new(self.file(&format!("{}.roster", agent.principal())), self.mesh.expect("a mesh"));
        let (candidates, trust) = (self.nodes.clone().map(candidate).collect(), Trust::Remembered(roster));
        NodePool { candidates, trust, zone: None, times: Times::default(), memory: None, is_open: false }
    }
}

/// Agrees to every change that waits for the user.
pub(super) fn approve_all(env: &mut Env) -> Result<(), AdminError> {
    for change in Inbox::read(env)?.changes() {
        let listed: Vec<_> = change.proposals().iter().map(|proposal| &proposal.pending).collect();
        match proposal::endorse_listed(env, &listed) {
            Err(error) if error.kind == keymesh_admin::ErrorKind::Overtaken => {}
            plan => drop(plan?.apply(env)?),
        }
    }
    Ok(())
}
