//! A mesh of real node processes, usually five, with everything that a measurement needs.
//!
//! The processes are release builds under the test network's supervisor. Admins' statements are signed here and
//! submitted to the nodes' HTTPS doors, so that a measurement covers the client API and not the command line.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::enrol::Evidence;
use keymesh_client::client::{Client, Session, Trust};
use keymesh_client::system::{random_bytes, randomness, wall};
use keymesh_server::config::{Addresses, Config, TenantCreators};
use keymesh_server::keyfile::{self, KeyKind};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::metadata::{InstanceSpec, Signer, make_signer, sign_document, wall_now};
use keymesh_testnet::testnet::Testnet;
use keymesh_testnet::topology::Place;
use keymesh_wire::api::{DocumentStatements, Enrol, Enrolled, Status, Submit, Submitted};
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{DocumentId, MeshId, RequestId, StatementId, TenantId};
use keymesh_wire::membership::Members;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;

use crate::draft::DocumentDraft;
use crate::error::BenchError;
use crate::people::{Committee, Keys, People, Tenant, ticket};

/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for anything that is awaited.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks of a node that is not up to date yet.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
pub(crate) const ACCOUNT: &str = "123456789012";
pub(crate) const INSTANCE: &str = "i-0123456789abcdef0";

/// A mesh of connected nodes, with the identities that sign its statements.
#[derive(Debug)]
pub struct Mesh {
    /// The node processes.
    pub net: Testnet,
    pub mesh: MeshId,
    /// The mesh's signed membership.
    pub members: Arc<Members>,
    /// The admins and the launcher.
    pub people: People,
    /// The nodes' cards, as admitted.
    pub cards: Vec<NodeCard>,
    signer: Signer,
}

impl Mesh {
    /// Builds the programs, or uses those in the directory `programs`. Then starts a node at each place and admits
    /// them.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn begin(programs: Option<&Path>, places: &[Place]) -> Result<Self, BenchError> {
        let binaries = programs.map_or_else(Binaries::build, Binaries::in_folder)?;
        Self::of(Testnet::new(binaries, places, None)?)
    }

    /// Starts the nodes of `net`, none of which may be running, and admits them.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn of(mut net: Testnet) -> Result<Self, BenchError> {
        let people = People::new();
        let mut draft = people.mesh()?;
        let mesh = MeshId::from(draft.id());
        net.mesh = Some(mesh);
        let cards = set_up(&mut net, mesh, &draft.take().statements.concat())?;
        net.start(&net.all())?;
        for card in &cards {
            draft.sign(&Body::AdmitNode(card.clone()), &people.ann, wall())?;
        }
        let admissions = draft.take();
        // Nodes do not know each other before they are admitted, so submit the admissions to each of them.
        for node in &net.nodes {
            submit(&mut node.client()?, &admissions)?;
        }
        net.wait_connected(&net.all(), TIMEOUT)?;
        let members = net.members()?;
        let signer = make_signer(&net.dir)?;
        Ok(Self { net, mesh, members, people, cards, signer })
    }

    /// Connects to a node.
    ///
    /// # Errors
    /// [`BenchError::Client`].
    pub(crate) fn client(&self, node: usize) -> Result<Client, BenchError> {
        let trust = Trust::Members(self.members.clone());
        Ok(Client::connect(self.net.nodes[node].door(), &trust, REQUEST_TIMEOUT)?)
    }

    /// Returns the total processor time of all nodes so far.
    pub(crate) fn cpu_time(&self) -> Duration {
        node_pids(&self.net).into_iter().map(cpu_time).sum()
    }

    /// Opens a session for `who` with a node.
    ///
    /// # Errors
    /// [`BenchError::Client`].
    pub fn session(&self, node: usize, who: &Identity, tenant: &Tenant) -> Result<Session, BenchError> {
        Ok(self.client(node)?.open_session(who, tenant.id)?)
    }

    /// Returns the node with the fastest connection, which an agent would choose.
    ///
    /// # Errors
    /// [`BenchError::Client`].
    pub(crate) fn nearest(&self) -> Result<usize, BenchError> {
        let mut nearest = None;
        for node in self.net.all() {
            let took = self.client(node)?.connected_in();
            if nearest.is_none_or(|(best, _)| took < best) {
                nearest = Some((took, node));
            }
        }
        nearest.map(|(_, node)| node).ok_or(BenchError::Unexpected("the mesh has no nodes"))
    }

    /// Connects to all nodes to watch them.
    ///
    /// # Errors
    /// [`BenchError::Client`].
    pub(crate) fn watch(&self) -> Result<Watch, BenchError> {
        let clients = self.net.all().into_iter().map(|node| self.client(node)).collect::<Result<_, _>>()?;
        Ok(Watch { clients })
    }

    /// Creates a tenant on all nodes, and waits until all have it.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn tenant(&self, name: &str) -> Result<Tenant, BenchError> {
        let mut tenant = self.people.tenant(self.mesh, name, &self.cards)?;
        self.submit_draft(&mut tenant.draft)?;
        Ok(tenant)
    }

    /// Submits the draft's new statements, and waits until all nodes have them.
    fn submit_draft(&self, draft: &mut DocumentDraft) -> Result<(), BenchError> {
        submit(&mut self.client(0)?, &draft.take())?;
        self.watch()?.wait(draft.id(), draft.statement_count(), TIMEOUT)
    }

    /// Inserts a node's statements of a tenant into the draft.
    ///
    /// # Errors
    /// [`BenchError`].
    pub(crate) fn catch_up(&self, tenant: &mut Tenant) -> Result<(), BenchError> {
        let mut session = self.session(0, &self.people.ann, tenant)?;
        let held: DocumentStatements = session.get_json(&format!("/v1/documents/{}", tenant.draft.id()))?;
        tenant.draft.catch_up(&held.statements)
    }

    /// Creates a root with a committee. Returns the time from submitting the last endorsement until all nodes have all
    /// attestations.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn root_of(&self, tenant: &mut Tenant, committee: Committee) -> Result<Duration, BenchError> {
        let root = self.people.propose_root(tenant, &self.cards, committee)?;
        self.submit_draft(&mut tenant.draft)?;
        self.people.endorse(tenant, StatementId::from(root))?;
        let (endorsement, mut client, mut watch) = (tenant.draft.take(), self.client(0)?, self.watch()?);
        let attested = tenant.draft.statement_count() + committee.members;
        let started = Instant::now();
        submit(&mut client, &endorsement)?;
        watch.wait(tenant.draft.id(), attested, TIMEOUT)?;
        // Some of these statements can be votes on blocks.
        loop {
            let took = started.elapsed();
            self.catch_up(tenant)?;
            if tenant.draft.tenant()?.roots.get(&root).is_some_and(|root| root.live) {
                return Ok(took);
            }
            if took > TIMEOUT {
                return Err(BenchError::Unexpected("the root did not become live in time"));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Creates keyrings, keys and the policy that permits the agent to get them ([`People::keys`]), and waits until all
    /// nodes know them.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn keys(&self, tenant: &mut Tenant) -> Result<Keys, BenchError> {
        let certificate = self.signer.certificate().der().to_vec();
        let keys = self.people.keys(tenant, certificate, |tenant, keyring| {
            self.submit_draft(&mut tenant.draft)?;
            let until = Instant::now() + TIMEOUT;
            while Instant::now() < until {
                self.catch_up(tenant)?;
                let known = tenant.draft.tenant()?.keyrings.get(&keyring);
                if known.is_some_and(|known| known.current(|_| true).is_some()) {
                    return Ok(());
                }
                thread::sleep(Duration::from_millis(50));
            }
            Err(BenchError::Unexpected("no lessee attested the keyring's generation"))
        })?;
        self.submit_draft(&mut tenant.draft)?;
        // The launcher's role and the policy take effect only with a block.
        let until = Instant::now() + TIMEOUT;
        self.catch_up(tenant)?;
        while !tenant.draft.tenant()?.pending.is_empty() {
            if Instant::now() > until {
                return Err(BenchError::Unexpected("the tenant's rights did not become final in time"));
            }
            thread::sleep(POLL_INTERVAL);
            self.catch_up(tenant)?;
        }
        // The nodes' own votes count as statements, too, so a node can have as many statements and still lack one of these.
        self.net.wait_equal(&self.net.all(), TIMEOUT)?;
        Ok(keys)
    }

    /// Enrols an agent whose instance `deploy` has just launched.
    ///
    /// # Errors
    /// [`BenchError::Client`] if it is refused.
    pub fn agent(&self, tenant: &Tenant) -> Result<Arc<Identity>, BenchError> {
        self.enrol(0, tenant, INSTANCE)
    }

    /// Enrols an agent on the instance with this id, through the given node.
    ///
    /// # Errors
    /// [`BenchError::Client`] if it is refused.
    pub(crate) fn enrol(&self, node: usize, tenant: &Tenant, instance: &str) -> Result<Arc<Identity>, BenchError> {
        enrol(self.client(node)?, (&self.signer, &self.people.deploy), tenant.id, instance)
    }
}

/// Enrols an agent with evidence from `signer` and a ticket from `deploy`.
pub(crate) fn enrol(
    mut client: Client,
    (signer, deploy): (&Signer, &Identity),
    tenant: TenantId,
    instance: &str,
) -> Result<Arc<Identity>, BenchError> {
    let agent = Arc::new(Identity::generate(&mut randomness()));
    let facts = InstanceSpec {
        account: ACCOUNT.to_owned(),
        region: "eu-west-1".to_owned(),
        zone: "eu-west-1a".to_owned(),
        instance: instance.to_owned(),
        image: "ami-0abcdef1234567890".to_owned(),
        instance_type: "m7g.large".to_owned(),
        pending: wall_now(),
    };
    let pkcs7 = sign_document(signer, &facts.document())?.into_bytes();
    let ticket = ticket(deploy, tenant, &format!("aws:{ACCOUNT}:{instance}"), &agent);
    let request = EnrolmentRequest {
        suite: Suite::V1,
        tenant,
        request: RequestId::from_bytes(random_bytes()),
        agent: agent.principal(),
        issued: wall(),
        evidence: Evidence::AwsIid { pkcs7 }.bytes(),
        ticket: Verified::sign(ticket, deploy).bytes().to_vec(),
        voucher: None,
        fleet: None,
    };
    let enrol = Enrol { request: Verified::sign(request, &agent).bytes().to_vec() };
    let until = Instant::now() + TIMEOUT;
    loop {
        match client.post_json::<_, Enrolled>("/v1/enrol", &enrol) {
            Ok(_) => return Ok(agent),
            Err(error) if error.retryable() && Instant::now() < until => thread::sleep(Duration::from_millis(50)),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns the process ids of the nodes that run.
pub(crate) fn node_pids(net: &Testnet) -> Vec<u32> {
    net.nodes.iter().filter_map(|node| node.pid()).collect()
}

/// Returns the processor time of all threads of a process so far, rounded to 10 ms, or zero if the kernel does not
/// report it.
pub(crate) fn cpu_time(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The second field is the program's name in brackets, which may contain anything. User and system time are the 14th
    // and 15th.
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ').skip(11).take(2);
    let ticks: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * 10)
}

/// Creates every node's directory like `keymesh node init`, and returns the cards for their admission.
fn set_up(net: &mut Testnet, mesh: MeshId, genesis: &[u8]) -> Result<Vec<NodeCard>, BenchError> {
    let mut cards = Vec::new();
    for node in &mut net.nodes {
        fs::create_dir(&node.dir).map_err(BenchError::io("make", &node.dir))?;
        let zone = node.place.zone.parse();
        let zone = zone.map_err(|_| BenchError::Unexpected("the topology contains an invalid zone"))?;
        let listen = Addresses { mesh: node.addresses.mesh, door: node.addresses.door };
        let mut config = Config::new(&node.dir, mesh, node.place.name.to_owned(), zone, listen);
        config.new_tenants = TenantCreators::Anyone;
        let identity = Identity::generate(&mut randomness());
        keyfile::create(&config.key_file, KeyKind::Node, &identity)?;
        config.write_new(&node.dir.join("node.toml"))?;
        let file = node.dir.join("mesh.genesis");
        fs::write(&file, genesis).map_err(BenchError::io("write", &file))?;
        node.id = Some(identity.principal());
        cards.push(NodeCard {
            node: identity.principal(),
            sealing: *identity.sealing().public().as_bytes(),
            name: config.name.clone(),
            zone: config.zone.to_string(),
            provider: config.provider.clone(),
            mesh: vec![listen.mesh.to_string()],
            door: vec![listen.door.to_string()],
        });
    }
    Ok(cards)
}

/// Submits statements to a node.
///
/// # Errors
/// [`BenchError::Client`] if they are refused.
pub(crate) fn submit(client: &mut Client, submit: &Submit) -> Result<(), BenchError> {
    let _taken: Submitted = client.post_json("/v1/statements", submit)?;
    Ok(())
}

/// A connection to each node, for checking how many statements it has. Each check is one small response.
#[derive(Debug)]
pub(crate) struct Watch {
    clients: Vec<Client>,
}

impl Watch {
    /// Returns how many statements of a document each node has.
    ///
    /// # Errors
    /// [`BenchError::Client`].
    pub(crate) fn held(&mut self, document: DocumentId) -> Result<Vec<usize>, BenchError> {
        let held = self.clients.iter_mut().map(|client| {
            let status: Status = client.get_json("/v1/status")?;
            let held = status.documents.iter().find(|held| held.document == document);
            Ok(held.map_or(0, |held| held.statements))
        });
        held.collect()
    }

    /// Waits until every node has at least `statements` of a document. Checks the nodes sequentially, to leave the
    /// processors to the nodes.
    ///
    /// # Errors
    /// [`BenchError::Waited`], [`BenchError::Client`].
    pub(crate) fn wait(&mut self, document: DocumentId, statements: usize, within: Duration) -> Result<(), BenchError> {
        let until = Instant::now() + within;
        for client in &mut self.clients {
            loop {
                let status: Status = client.get_json("/v1/status")?;
                let held = status.documents.iter().find(|held| held.document == document);
                if held.is_some_and(|held| held.statements >= statements) {
                    break;
                }
                if Instant::now() > until {
                    let what = format!("{statements} statements of {document} at {}", client.address());
                    return Err(BenchError::Waited { what, seconds: within.as_secs() });
                }
                thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }
}
