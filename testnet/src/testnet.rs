//! A mesh of real processes on this machine, and its users.
//!
//! All work is done with the programs' own commands, on files below one directory: a directory for each node, `people/`
//! with key files, the command line's `context.toml`, `logs/`, and `commands.log` with every command that was run.
//! Dropping the [`Testnet`] ends all processes and removes the directory if it is a temporary one.

use std::fmt::Debug;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
use keymesh_wire::api::{DocumentStatus, NodeInfo, Status};
use keymesh_wire::ids::{DocumentId, MeshId, NodeId};
use keymesh_wire::membership::Members;
use serde_json::{Value, json};

use crate::binaries::Binaries;
use crate::error::TestnetError;
use crate::netns::Namespace;
use crate::process::Process;
use crate::tool::{Json, Tool};
use crate::topology::{self, Addresses, Place};
use crate::wait;

/// Time limit for what takes seconds on an idle machine, such as the start of a node or a new block. Other tests may
/// use the machine at the same time, and a long limit costs nothing if the test passes.
pub const TIMEOUT: Duration = Duration::from_secs(180);
/// Time limit of one request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The option with which the command line waits as long for a response.
pub const RESPONSE_TIME: &str = "--timeout=30s";

#[derive(Debug)]
pub struct Node {
    pub place: Place,
    pub addresses: Addresses,
    pub dir: PathBuf,
    /// The id; `None` until the directory is set up.
    pub id: Option<NodeId>,
    /// The network namespace in which it starts; `None` means the caller's.
    pub namespace: Option<Arc<Namespace>>,
    /// The program that it runs; `None` means the mesh's.
    pub program: Option<PathBuf>,
    /// Further options of the command that sets it up.
    pub options: Vec<String>,
    /// Further sections of its `node.toml`.
    pub sections: String,
    process: Slot,
}

/// A node's process, shared with the thread that kills nodes ([`crate::node_killer`]).
pub(crate) type Slot = Arc<Mutex<Option<Process>>>;

/// Locks the process in a slot. A panic in another thread leaves the process as it is.
pub(crate) fn lock_process(slot: &Slot) -> MutexGuard<'_, Option<Process>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The cases that a scenario runs if it enumerates cases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CaseSelection {
    /// Every case.
    #[default]
    Whole,
    /// A few cases, for tests that are run often.
    Sample,
}

/// A mesh of real processes.
#[derive(Debug)]
pub struct Testnet {
    /// The cases that scenarios run on it.
    pub extent: CaseSelection,
    pub binaries: Binaries,
    /// The directory that contains all files.
    pub dir: PathBuf,
    pub nodes: Vec<Node>,
    /// The mesh's id, once the mesh is founded.
    pub mesh: Option<MeshId>,
    /// The [`Node::options`] of the nodes that are added or restored from now on.
    pub node_options: Vec<String>,
    cli: Tool,
    words: Tool,
    /// Additional environment variables of commands and nodes.
    variables: Vec<(&'static str, String)>,
    /// Machines and services that end with the mesh, each with a text that explains how to use it.
    companions: Vec<(Box<dyn Debug + Send + Sync>, String)>,
    // The last field, so that all processes end before their directory is removed.
    temporary: Option<tempfile::TempDir>,
}

/// Returns the command line of a mesh, with text output and with JSON output.
fn command_line(binaries: &Binaries, dir: &Path) -> (Tool, Tool) {
    let tool = Tool::new(&binaries.keymesh, &dir.join("commands.log"));
    let context = dir.join("context.toml");
    let words = tool.with(["--context".as_ref(), context.as_os_str(), RESPONSE_TIME.as_ref()]);
    let cli = words.with(["--json"]);
    (words, cli)
}

impl Testnet {
    /// Creates directories and addresses for nodes in `places` and starts nothing. `dir` must be new or empty; without
    /// it, a temporary directory is created.
    ///
    /// # Errors
    /// [`TestnetError::Io`]; [`TestnetError::Unexpected`] if `dir` is not empty.
    pub fn new(binaries: Binaries, places: &[Place], dir: Option<&Path>) -> Result<Self, TestnetError> {
        let (dir, temporary) = match dir {
            Some(dir) => {
                fs::create_dir_all(dir).map_err(TestnetError::io("make", dir))?;
                let mut entries = fs::read_dir(dir).map_err(TestnetError::io("list", dir))?;
                if entries.next().is_some() {
                    return Err(TestnetError::Unexpected(format!("{} is not empty; use another one", dir.display())));
                }
                (dir.canonicalize().map_err(TestnetError::io("find", dir))?, None)
            }
            None => {
                let made = tempfile::Builder::new().prefix("keymesh-testnet-").tempdir();
                let made = made.map_err(TestnetError::io("make a directory in", std::env::temp_dir()))?;
                (made.path().to_owned(), Some(made))
            }
        };
        for folder in ["people", "logs", "instances"] {
            let path = dir.join(folder);
            fs::create_dir(&path).map_err(TestnetError::io("make", path))?;
        }
        let nodes = places.iter().zip(topology::addresses(places.len())?);
        let nodes = nodes.map(|(place, addresses)| Node::new(*place, addresses, &dir)).collect();
        Ok(Self { temporary, ..Self::of(binaries, dir, nodes) })
    }

    /// Like [`Testnet::of`], but creates `dir` as a temporary directory.
    pub(crate) fn temporary_at(binaries: Binaries, dir: &Path, nodes: Vec<Node>) -> Result<Self, TestnetError> {
        let (parent, name) = (dir.parent().unwrap_or(dir), dir.file_name().unwrap_or_default());
        let made = tempfile::Builder::new().prefix(name).rand_bytes(0).tempdir_in(parent);
        let temporary = Some(made.map_err(TestnetError::io("make", dir))?);
        Ok(Self { temporary, ..Self::of(binaries, dir.to_owned(), nodes) })
    }

    /// Returns the mesh of these nodes, whose files are in `dir`. It starts nothing, and never removes the directory.
    pub fn of(binaries: Binaries, dir: PathBuf, nodes: Vec<Node>) -> Self {
        let (words, cli) = command_line(&binaries, &dir);
        let (variables, companions) = (Vec::new(), Vec::new());
        Self {
            extent: CaseSelection::Whole,
            nodes,
            mesh: None,
            node_options: Vec::new(),
            cli,
            words,
            variables,
            companions,
            temporary: None,
            dir,
            binaries,
        }
    }

    /// Uses other programs for the next commands and starts. Running nodes are not restarted.
    pub(crate) fn use_programs(&mut self, binaries: Binaries) {
        self.binaries = binaries;
        self.use_variables(self.variables.clone());
    }

    /// Uses these environment variables for the next commands and starts. Running nodes are not restarted.
    pub fn use_variables(&mut self, variables: Vec<(&'static str, String)>) {
        let (words, cli) = command_line(&self.binaries, &self.dir);
        (self.words, self.cli) = (words.settings(&variables), cli.settings(&variables));
        self.variables = variables;
    }

    /// The additional environment variables of commands and nodes.
    pub(crate) fn variables(&self) -> &[(&'static str, String)] {
        &self.variables
    }

    /// Keeps the directory when this value is dropped.
    pub fn keep_folder(&mut self) {
        if let Some(temporary) = self.temporary.take() {
            self.dir = temporary.keep();
        }
    }

    /// Keeps `companion` alive as long as the mesh, and adds `instructions` to [`Testnet::instructions`].
    pub(crate) fn keep_running(&mut self, companion: impl Debug + Send + Sync + 'static, instructions: String) {
        self.companions.push((Box::new(companion), instructions));
    }

    /// Explains how to use the command line in this mesh from another terminal.
    pub fn instructions(&self) -> String {
        let (dir, keymesh) = (self.dir.display(), self.binaries.keymesh.display());
        let more: String = self.companions.iter().flat_map(|(_, text)| ["\n\n", text]).collect();
        format!(
            "The mesh is running. To use it, enter in another terminal:\n\n  \
             export KEYMESH_CONTEXT={dir}/context.toml\n  alias keymesh={keymesh}\n  keymesh status\n\n\
             Key files for --as are in {dir}/people, the nodes' logs in {dir}/logs, and all commands so far in \
             {dir}/commands.log.{more}"
        )
    }

    /// The command line in this mesh's context, with JSON output.
    pub fn cli(&self) -> &Tool {
        &self.cli
    }

    /// The command line as one of the users.
    pub fn cli_as(&self, person: &str) -> Tool {
        self.cli.with(["--as".as_ref(), self.key_of(person).as_os_str()])
    }

    /// The command line as one of the users, with text output.
    pub fn text_cli_as(&self, person: &str) -> Tool {
        self.words.with(["--as".as_ref(), self.key_of(person).as_os_str()])
    }

    /// Runs a command as one of the users and returns its text output.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it fails.
    pub fn text_as(&self, person: &str, line: &[&str]) -> Result<String, TestnetError> {
        self.text_cli_as(person).text(line)
    }

    /// Returns the text output of `keymesh status`.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it fails.
    pub fn status_text(&self) -> Result<String, TestnetError> {
        let answer = self.words.run(["status"])?;
        if !answer.succeeded() {
            return Err(answer.failed());
        }
        Ok(String::from_utf8_lossy(&answer.stdout).trim().to_owned())
    }

    /// The command line as one of the users, with requests to these nodes only.
    pub fn cli_at(&self, person: &str, nodes: &[usize]) -> Tool {
        let doors = nodes.iter().map(|index| format!("--node={}", self.pinned(*index)));
        self.cli_as(person).with(doors)
    }

    fn pinned(&self, index: usize) -> String {
        let node = &self.nodes[index];
        node.id.map_or_else(|| node.addresses.door.to_string(), |id| format!("{}={id}", node.addresses.door))
    }

    /// The path of a user's key file.
    pub fn key_of(&self, person: &str) -> PathBuf {
        self.dir.join("people").join(format!("{person}.key"))
    }

    /// Creates a user's key and returns the user's id.
    pub fn new_person(&self, name: &str) -> Result<String, TestnetError> {
        let file = self.key_of(name);
        self.cli
            .json(["person".as_ref(), "new".as_ref(), name.as_ref(), "--out".as_ref(), file.as_os_str()])?
            .text("/principal")
    }

    /// Founds the mesh: creates the founders' keys and the genesis, signed by the first founder.
    pub fn found(&mut self, name: &str, founders: &[&str], endorsements: usize) -> Result<Json, TestnetError> {
        let mut line: Vec<String> = ["mesh", "found", "--name", name].map(str::to_owned).into();
        for founder in founders {
            self.new_person(founder)?;
            line.push(format!("--founder={founder}={}", self.key_of(founder).display()));
        }
        line.push(format!("--endorsements={endorsements}"));
        line.push(format!("--out={}", self.genesis().display()));
        let founded = self.cli_as(founders[0]).json(&line)?;
        self.mesh = Some(parsed(&founded.text("/mesh")?)?);
        Ok(founded)
    }

    fn genesis(&self) -> PathBuf {
        self.dir.join("mesh.genesis")
    }

    /// Sets up every node's directory: configuration, key and invite. Enables injected faults, as this is a test
    /// network.
    pub fn init_nodes(&mut self) -> Result<(), TestnetError> {
        self.init_from(0)
    }

    /// Sets up, starts and admits one more node of a running mesh. Returns its index.
    pub fn join(&mut self, place: Place, operator: &str) -> Result<usize, TestnetError> {
        let index = self.launch(place)?;
        let invite = self.nodes[index].dir.join("invite.json");
        self.cli_as(operator).json(["node".as_ref(), "admit".as_ref(), invite.as_os_str()])?;
        Ok(index)
    }

    /// Sets up and starts one more node, which is not admitted yet. Returns its index.
    pub fn launch(&mut self, place: Place) -> Result<usize, TestnetError> {
        let index = self.add(place)?;
        self.init_from(index)?;
        self.start(&[index])?;
        Ok(index)
    }

    /// Sets up one more node from a backup, which the key in the file `holder` opens, and starts it.
    pub fn restore(&mut self, place: Place, backup: &Path, holder: &Path) -> Result<(), TestnetError> {
        let index = self.add(place)?;
        self.restore_node(index, backup, holder)
    }

    /// Like [`Testnet::restore`], but erases a node that has ended, and gives its addresses to the new one.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if the backup cannot be restored.
    pub(crate) fn restore_instead_of(
        &mut self,
        index: usize,
        place: Place,
        backup: &Path,
        holder: &Path,
    ) -> Result<(), TestnetError> {
        let old = &self.nodes[index];
        fs::remove_dir_all(&old.dir).map_err(TestnetError::io("remove", &old.dir))?;
        self.nodes[index] = Node { options: self.node_options.clone(), ..Node::new(place, old.addresses, &self.dir) };
        self.restore_node(index, backup, holder)
    }

    fn restore_node(&mut self, index: usize, backup: &Path, holder: &Path) -> Result<(), TestnetError> {
        let line = ["backup".to_owned(), "restore".to_owned(), backup.display().to_string()];
        let holder = format!("--holder={}", holder.display());
        let made = self.cli.json(line.into_iter().chain([holder]).chain(self.nodes[index].flags()))?;
        self.nodes[index].note_setup(&made)?;
        self.start(&[index]).map(drop)
    }

    /// Chooses a directory and addresses for one more node. Returns its index.
    fn add(&mut self, place: Place) -> Result<usize, TestnetError> {
        let index = self.nodes.len();
        let addresses = topology::addresses_of(index)?;
        self.nodes.push(Node { options: self.node_options.clone(), ..Node::new(place, addresses, &self.dir) });
        Ok(index)
    }

    fn init_from(&mut self, first: usize) -> Result<(), TestnetError> {
        let genesis = format!("--genesis={}", self.genesis().display());
        for node in &mut self.nodes[first..] {
            let line = ["node".to_owned(), "init".to_owned(), genesis.clone()];
            let made = self.cli.json(line.into_iter().chain(node.flags()))?;
            node.note_setup(&made)?;
        }
        Ok(())
    }

    /// Moves stopped nodes to another address of this machine by editing `node.toml`. They use it from their next
    /// start.
    ///
    /// # Errors
    /// [`TestnetError::Io`].
    pub fn readdress(&mut self, nodes: &[usize], host: Ipv4Addr) -> Result<(), TestnetError> {
        for index in nodes {
            let node = &mut self.nodes[*index];
            let config = node.dir.join("node.toml");
            let mut text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
            for address in [&mut node.addresses.mesh, &mut node.addresses.door] {
                let before = address.to_string();
                address.set_ip(host.into());
                text = text.replace(&format!("\"{before}\""), &format!("\"{address}\""));
            }
            fs::write(&config, text).map_err(TestnetError::io("write", &config))?;
        }
        Ok(())
    }

    /// Returns the index of the node with this name.
    ///
    /// # Panics
    /// If there is none.
    pub fn at(&self, name: &str) -> usize {
        let place = self.nodes.iter().position(|node| node.place.name == name);
        place.unwrap_or_else(|| panic!("the topology has no node {name}"))
    }

    /// Returns the indexes of all nodes.
    pub fn all(&self) -> Vec<usize> {
        (0..self.nodes.len()).collect()
    }

    /// Returns the indexes of all nodes but one.
    pub fn others(&self, than: usize) -> Vec<usize> {
        self.all().into_iter().filter(|index| *index != than).collect()
    }

    pub fn names(&self, nodes: &[usize]) -> Vec<&'static str> {
        nodes.iter().map(|index| self.nodes[*index].place.name).collect()
    }

    /// Returns a node's name by its id.
    pub(crate) fn name_of(&self, id: &NodeId) -> String {
        let node = self.nodes.iter().find(|node| node.id.as_ref() == Some(id));
        node.map_or_else(|| id.to_string(), |node| node.place.name.to_owned())
    }

    /// Returns the process ids of all nodes that were started, by name.
    pub fn pids(&self) -> Value {
        let running = self.nodes.iter().filter_map(|node| Some((node.place.name.to_owned(), node.pid()?.into())));
        Value::Object(running.collect())
    }

    /// Starts these nodes and waits until each one answers. Returns the time until the last one did.
    ///
    /// # Errors
    /// [`TestnetError::Ended`] with the last lines of the log if a node ends.
    pub fn start(&self, nodes: &[usize]) -> Result<Duration, TestnetError> {
        let started = Instant::now();
        for index in nodes {
            let start = self.starter(*index);
            *lock_process(&start.slot) = Some(start.spawn()?);
        }
        for index in nodes {
            self.starter(*index).wait_answering()?;
        }
        Ok(started.elapsed())
    }

    /// Starts a node through a shell command in which `"$@"` stands for the node's command line, such as `ulimit -n
    /// 1024; exec "$@"`, and waits until the node answers.
    ///
    /// # Errors
    /// [`TestnetError::Ended`] with the last lines of the log if the node ends.
    pub fn start_by(&self, index: usize, line: &str) -> Result<(), TestnetError> {
        let start = self.starter(index);
        let mut command = Command::new("sh");
        command.args(["-c", line, "sh"]).arg(&start.program).args(["run", "--config"]).arg(&start.config);
        *lock_process(&start.slot) = Some(Process::spawn(start.name, command, &start.log)?);
        start.wait_answering()
    }

    /// Returns the parameters for starting a node.
    pub(crate) fn starter(&self, index: usize) -> Starter {
        let node = &self.nodes[index];
        Starter {
            name: node.place.name,
            program: node.program.as_ref().unwrap_or(&self.binaries.keymesh).clone(),
            config: node.dir.join("node.toml"),
            log: self.dir.join("logs").join(format!("{}.log", node.place.name)),
            door: node.door(),
            id: node.id,
            namespace: node.namespace.clone(),
            variables: self.variables.clone(),
            slot: node.process.clone(),
        }
    }

    /// Calls `act` with the process of each of these nodes.
    ///
    /// # Panics
    /// If a node was never started.
    pub fn with_processes(&self, nodes: &[usize], mut act: impl FnMut(&mut Process)) {
        for index in nodes {
            let node = &self.nodes[*index];
            let mut slot = lock_process(&node.process);
            act(slot.as_mut().unwrap_or_else(|| panic!("{} was never started", node.place.name)));
        }
    }

    /// Pauses these nodes (`SIGSTOP`). They stop answering but keep their memory and connections.
    pub fn pause(&self, nodes: &[usize]) {
        self.with_processes(nodes, Process::pause);
    }

    /// Resumes paused nodes.
    pub fn resume(&self, nodes: &[usize]) {
        self.with_processes(nodes, Process::resume);
    }

    /// Kills these nodes (`SIGKILL`). All receive the signal before the first is reaped.
    pub fn kill(&self, nodes: &[usize]) {
        self.with_processes(nodes, Process::begin_kill);
        self.with_processes(nodes, Process::kill);
    }

    /// Stops these nodes sequentially (`SIGTERM`).
    pub fn stop(&self, nodes: &[usize], within: Duration) {
        self.with_processes(nodes, |process| {
            process.stop(within);
        });
    }

    /// Partitions the mesh: each node keeps connections only to the nodes in its own group, and nodes without a group
    /// keep none. One group with all nodes heals the partition.
    ///
    /// # Errors
    /// [`TestnetError::Client`].
    pub fn cut(&self, groups: &[&[usize]]) -> Result<(), TestnetError> {
        self.cut_among(&self.all(), groups)
    }

    /// Like [`Testnet::cut`], but tells only these nodes, because the others do not run.
    ///
    /// # Errors
    /// [`TestnetError::Client`].
    pub(crate) fn cut_among(&self, running: &[usize], groups: &[&[usize]]) -> Result<(), TestnetError> {
        for (index, node) in self.nodes.iter().enumerate().filter(|(index, _)| running.contains(index)) {
            let mine = groups.iter().find(|group| group.contains(&index)).copied().unwrap_or_default();
            let away = self.nodes.iter().enumerate().filter(|(other, _)| *other != index && !mine.contains(other));
            let away: Vec<NodeId> = away.filter_map(|(_, other)| other.id).collect();
            let _done: Value = node.client()?.post_json("/v1/testing/cut", &json!({ "nodes": away }))?;
        }
        Ok(())
    }

    /// Returns the node's own status.
    pub fn status(&self, index: usize) -> Result<Status, ClientError> {
        self.nodes[index].client()?.get_json("/v1/status")
    }

    /// Waits until these nodes are all connected to each other. Returns how long it took.
    ///
    /// # Errors
    /// [`TestnetError::Waited`].
    pub fn wait_connected(&self, nodes: &[usize], within: Duration) -> Result<Duration, TestnetError> {
        let ids: Vec<NodeId> = nodes.iter().filter_map(|index| self.nodes[*index].id).collect();
        self.wait("connections between all nodes", within, || {
            for index in nodes {
                let status = self.status(*index)?;
                let reached = |id: &NodeId| status.peers.iter().any(|peer| peer.node == *id && peer.reachable);
                if let Some(missing) = ids.iter().find(|id| Some(**id) != self.nodes[*index].id && !reached(id)) {
                    let (from, to) = (self.nodes[*index].place.name, self.name_of(missing));
                    return Ok(Err(format!("{from} does not reach {to}")));
                }
            }
            Ok(Ok(()))
        })
    }

    /// Waits until these nodes have the same documents, with the same statements. Returns how long it took.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] with the first difference.
    pub fn wait_equal(&self, nodes: &[usize], within: Duration) -> Result<Duration, TestnetError> {
        self.wait("equal digests", within, || Ok(difference(&self.documents(nodes)?)))
    }

    /// Like [`Testnet::wait_equal`], if a tenant may be placed on only some of these nodes. It compares a document among
    /// the nodes that have it, so it does not wait until a new or emptied node gets its tenants.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] with the first difference.
    pub(crate) fn wait_equal_where_held(&self, nodes: &[usize], within: Duration) -> Result<Duration, TestnetError> {
        self.wait("equal digests", within, || Ok(difference_where_held(&self.documents(nodes)?)))
    }

    /// Returns the status of every document on each of these nodes, by the node's name.
    pub fn documents(&self, nodes: &[usize]) -> Result<Vec<(&'static str, Vec<DocumentStatus>)>, ClientError> {
        nodes.iter().map(|index| Ok((self.nodes[*index].place.name, self.status(*index)?.documents))).collect()
    }

    /// Returns every document's digest on each of these nodes, as JSON.
    pub(crate) fn digests(&self, nodes: &[usize]) -> Result<Value, ClientError> {
        let of = |documents: Vec<DocumentStatus>| -> Value {
            let digest =
                |held: DocumentStatus| (held.name, json!({ "digest": held.digest, "statements": held.statements }));
            Value::Object(documents.into_iter().map(digest).collect())
        };
        let all = self.documents(nodes)?.into_iter().map(|(name, documents)| (name.to_owned(), of(documents)));
        Ok(Value::Object(all.collect()))
    }

    /// Like [`wait::until`], but also calls `look` again if a node does not answer. Returns how long it took.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] with the last observation.
    pub fn wait(
        &self,
        what: &str,
        within: Duration,
        mut look: impl FnMut() -> Result<Result<(), String>, TestnetError>,
    ) -> Result<Duration, TestnetError> {
        let started = Instant::now();
        wait::until(what, within, || match look() {
            Err(TestnetError::Client(error)) => Ok(Err(error.to_string())),
            seen => seen,
        })?;
        Ok(started.elapsed())
    }

    /// Returns the addresses of these nodes in the agent's format, `ZONE=IP:PORT`.
    pub fn doors(&self, nodes: &[usize]) -> Vec<String> {
        let door = |index: &usize| format!("{}={}", self.nodes[*index].place.zone, self.nodes[*index].addresses.door);
        nodes.iter().map(door).collect()
    }

    /// Returns the signed membership, as the first node shows it.
    pub fn members(&self) -> Result<Arc<Members>, TestnetError> {
        let mesh = self.mesh.ok_or_else(|| TestnetError::Unexpected("the mesh is not founded yet".into()))?;
        let client = Client::connect(self.nodes[0].addresses.door, &Trust::Mesh(mesh), REQUEST_TIMEOUT)?;
        client.members().cloned().ok_or_else(|| TestnetError::Unexpected("the node sent no membership".into()))
    }
}

impl Node {
    /// Returns a node of the mesh in `mesh_dir` that does not run.
    pub fn new(place: Place, addresses: Addresses, mesh_dir: &Path) -> Self {
        Self {
            place,
            addresses,
            dir: mesh_dir.join(place.name),
            id: None,
            namespace: None,
            program: None,
            options: Vec::new(),
            sections: String::new(),
            process: Slot::default(),
        }
    }

    /// Returns the arguments with which commands set up its directory.
    fn flags(&self) -> Vec<String> {
        let Self { place, addresses, dir, options, .. } = self;
        let flags = [
            format!("--dir={}", dir.display()),
            format!("--name={}", place.name),
            format!("--zone={}", place.zone),
            format!("--mesh-listen={}", addresses.mesh),
            format!("--door-listen={}", addresses.door),
        ];
        flags.into_iter().chain(options.iter().cloned()).collect()
    }

    /// Reads the node's id from the output of the command that set up the directory, and allows faults.
    fn note_setup(&mut self, made: &Json) -> Result<(), TestnetError> {
        self.id = Some(parsed(&made.text("/node")?)?);
        let config = self.dir.join("node.toml");
        let text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
        // The admins of the test tenants are not operators of the mesh.
        let allowed =
            text.replace("allow_faults = false", "allow_faults = true").replace("= \"operators\"", "= \"anyone\"");
        fs::write(&config, allowed + &self.sections).map_err(TestnetError::io("write", &config))
    }

    /// Connects to its HTTPS API and requires the node's key.
    pub fn client(&self) -> Result<Client, ClientError> {
        connect(self.place.name, self.door(), self.id)
    }

    /// The address of its HTTPS API.
    pub fn door(&self) -> SocketAddr {
        self.addresses.door
    }

    /// Its process id, if it was started.
    pub fn pid(&self) -> Option<u32> {
        lock_process(&self.process).as_ref().map(Process::pid)
    }

    /// Performs a health check. Returns the text of a 200 response, or as an error the reason of a 503 response.
    ///
    /// # Errors
    /// [`ClientError`] if the node does not answer.
    pub fn health(&self) -> Result<Result<String, String>, ClientError> {
        match self.client()?.get_text("/healthz") {
            Ok(text) => Ok(Ok(text)),
            Err(ClientError::Wire { source, .. }) => Ok(Err(source.message)),
            Err(error) => Err(error),
        }
    }

    /// Its data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }
}

/// The parameters for starting a node, also from another thread.
#[derive(Debug)]
pub(crate) struct Starter {
    name: &'static str,
    program: PathBuf,
    config: PathBuf,
    log: PathBuf,
    door: SocketAddr,
    id: Option<NodeId>,
    namespace: Option<Arc<Namespace>>,
    variables: Vec<(&'static str, String)>,
    pub(crate) slot: Slot,
}

impl Starter {
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Starts the node without waiting for it.
    pub(crate) fn spawn(&self) -> Result<Process, TestnetError> {
        let mut command = Command::new(&self.program);
        command.arg("run").arg("--config").arg(&self.config).envs(self.variables.iter().cloned());
        let spawn = || Process::spawn(self.name, command, &self.log);
        match &self.namespace {
            Some(namespace) => namespace.within(spawn)?,
            None => spawn(),
        }
    }

    /// Waits until the node answers.
    pub(crate) fn wait_answering(&self) -> Result<(), TestnetError> {
        wait::until(&format!("a response of {}", self.name), TIMEOUT, || {
            if let Some(process) = lock_process(&self.slot).as_mut() {
                process.expect_running()?;
            }
            let client = connect(self.name, self.door, self.id);
            let answer = client.and_then(|mut client| client.get_json::<NodeInfo>("/v1/node"));
            Ok(answer.map(drop).map_err(|error| error.to_string()))
        })
    }
}

fn connect(name: &str, door: SocketAddr, id: Option<NodeId>) -> Result<Client, ClientError> {
    let id = id.unwrap_or_else(|| panic!("{name} was not set up"));
    Client::connect(door, &Trust::Pinned(id), REQUEST_TIMEOUT)
}

/// Compares the documents of several nodes and describes the first difference.
pub(crate) fn difference(held: &[(&'static str, Vec<DocumentStatus>)]) -> Result<(), String> {
    difference_where_held(held)?;
    for wanted in held.iter().flat_map(|(_, documents)| documents) {
        let has_it = |documents: &[DocumentStatus]| documents.iter().any(|own| own.document == wanted.document);
        if let Some((name, _)) = held.iter().find(|(_, documents)| !has_it(documents)) {
            return Err(format!("{name} lacks the document of {}", wanted.name));
        }
    }
    Ok(())
}

/// Like [`difference`], but a node needs only one of the documents.
fn difference_where_held(held: &[(&'static str, Vec<DocumentStatus>)]) -> Result<(), String> {
    let mut seen: Vec<(DocumentId, &str, &DocumentStatus)> = Vec::new();
    for (name, documents) in held {
        if documents.is_empty() {
            return Err(format!("{name} has no documents"));
        }
        for document in documents {
            match seen.iter().find(|(id, ..)| *id == document.document) {
                Some((_, other, first)) if first.digest != document.digest => {
                    let name = (&document.name, name);
                    return Err(format!(
                        "{} differs: {other} has {} statements, {} has {}",
                        name.0, first.statements, name.1, document.statements
                    ));
                }
                Some(_) => {}
                None => seen.push((document.document, name, document)),
            }
        }
    }
    Ok(())
}

/// Parses an id that a command printed.
///
/// # Errors
/// [`TestnetError::Unexpected`] with the text.
pub(crate) fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, TestnetError> {
    text.parse().map_err(|error| TestnetError::Unexpected(format!("`{text}` is not a valid id: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(id: u8, digest: &str) -> DocumentStatus {
        DocumentStatus {
            document: DocumentId::from_bytes([id; 32]),
            name: format!("d{id}"),
            statements: 3,
            digest: digest.to_owned(),
            heads: Vec::new(),
            waiting: 0,
            lacking: Vec::new(),
            fenced: false,
            block: 0,
            awaited_rights: None,
            halts: Vec::new(),
            backup: None,
            needs_removed: Vec::new(),
        }
    }

    #[test]
    fn a_node_that_lacks_a_document_differs() {
        let both = || vec![document(1, "x"), document(2, "y")];
        assert_eq!(difference(&[("a", both()), ("b", both())]), Ok(()));
        let mut held = [("a", both()), ("b", vec![document(1, "x")])];
        for _ in 0..2 {
            assert_eq!(difference(&held), Err("b lacks the document of d2".to_owned()));
            assert_eq!(difference_where_held(&held), Ok(()));
            held.reverse();
        }
    }

    #[test]
    fn a_node_with_another_digest_or_without_documents_differs() {
        for compare in [difference, difference_where_held] {
            let differ = [("a", vec![document(1, "x")]), ("b", vec![document(1, "z")])];
            assert!(compare(&differ).is_err_and(|seen| seen.starts_with("d1 differs: a")));
            assert!(compare(&[("a", Vec::new())]).is_err());
        }
    }
}
