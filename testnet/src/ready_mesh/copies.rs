//! Lets tests start from a copy of a ready mesh, instead of founding one with some twenty commands.
//!
//! Admissions contain the nodes' addresses, and configurations contain paths. So a copy runs at the place of its
//! original, and only one at a time. A process founds as many originals as it has tests that run at once.

use std::cell::RefCell;
use std::fs::File;
use std::io::Seek as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};

use keymesh_wire::ids::{KeyId, MeshId, NodeId};

use super::ReadyMesh;
use crate::binaries::Binaries;
use crate::error::{TestnetError, promised};
use crate::instance::StoppedInstance;
use crate::process::describe;
use crate::setup::Tenant;
use crate::testnet::{Node, TIMEOUT, Testnet};
use crate::topology::{Addresses, Place};

/// A ready mesh that was stopped.
#[derive(Debug)]
struct Original {
    /// The program that wrote the files.
    program: PathBuf,
    /// The place of its files, which exists only while a copy runs.
    dir: PathBuf,
    /// A tar archive of `dir`. It has no name, so it disappears with this process.
    archive: File,
    mesh: Option<MeshId>,
    nodes: Vec<(Place, Addresses, Option<NodeId>)>,
    instance: StoppedInstance,
    tenant: Tenant,
    leased: KeyId,
    quorum: KeyId,
}

static ORIGINALS: Mutex<Vec<Arc<Original>>> = Mutex::new(Vec::new());

thread_local! {
    /// The originals that this thread has copied. They are free again when it ends, and its processes with it.
    static IN_USE: RefCell<Vec<Arc<Original>>> = const { RefCell::new(Vec::new()) };
}

/// Starts a copy of a mesh that `found` returns. It calls `found` only if all earlier originals are in use.
pub(super) fn start(
    binaries: Binaries,
    found: fn(Binaries) -> Result<ReadyMesh, TestnetError>,
) -> Result<ReadyMesh, TestnetError> {
    let originals = || ORIGINALS.lock().unwrap_or_else(PoisonError::into_inner);
    // A test may have kept its directory, or left something mounted in it.
    let is_free = |original: &&Arc<Original>| Arc::strong_count(original) == 1 && !original.dir.exists();
    let free = originals().iter().filter(is_free).find(|original| original.program == binaries.keymesh).cloned();
    let original = match free {
        Some(original) => original,
        None => {
            let original = Arc::new(Original::of(found(binaries.clone())?)?);
            originals().push(original.clone());
            original
        }
    };
    IN_USE.with_borrow_mut(|used| used.push(original.clone()));
    original.start_copy(binaries)
}

impl Original {
    fn of(ready: ReadyMesh) -> Result<Self, TestnetError> {
        let ReadyMesh { instance, tenant, leased, quorum, net } = ready;
        let instance = instance.stop();
        net.stop(&net.all(), TIMEOUT);
        let archive = tempfile::tempfile().map_err(TestnetError::io("make", "a temporary file"))?;
        // Tests search the logs for what they have caused.
        let create = ["--create", "--sparse", "--exclude=./logs/*", "."];
        tar(&net.dir, Command::new("tar").args(create).stdout(rewound(&archive)?))?;
        Ok(Self {
            program: net.binaries.keymesh.clone(),
            dir: net.dir.clone(),
            archive,
            mesh: net.mesh,
            nodes: net.nodes.iter().map(|node| (node.place, node.addresses, node.id)).collect(),
            instance,
            tenant,
            leased,
            quorum,
        })
    }

    fn start_copy(&self, binaries: Binaries) -> Result<ReadyMesh, TestnetError> {
        let nodes = self.nodes.iter().map(|(place, addresses, id)| {
            let mut node = Node::new(*place, *addresses, &self.dir);
            node.id = *id;
            node
        });
        let mut net = Testnet::temporary_at(binaries, &self.dir, nodes.collect())?;
        net.mesh = self.mesh;
        tar(&net.dir, Command::new("tar").args(["--extract", "--same-permissions"]).stdin(rewound(&self.archive)?))?;
        let all = net.all();
        net.start(&all)?;
        let instance = self.instance.start(&net)?;
        net.wait_connected(&all, TIMEOUT)?;
        for node in &net.nodes {
            net.wait("a node that serves", TIMEOUT, || Ok(node.health()?.map(drop)))?;
        }
        net.wait_equal(&all, TIMEOUT)?;
        Ok(ReadyMesh { instance, tenant: self.tenant.clone(), leased: self.leased, quorum: self.quorum, net })
    }
}

/// Returns the archive from its start, for a child process.
fn rewound(mut archive: &File) -> Result<Stdio, TestnetError> {
    let opened = archive.rewind().and_then(|()| archive.try_clone());
    Ok(opened.map_err(TestnetError::io("open", "a temporary file"))?.into())
}

fn tar(dir: &Path, command: &mut Command) -> Result<(), TestnetError> {
    let status = command.arg("--file=-").current_dir(dir).status().map_err(TestnetError::io("start", "tar"))?;
    promised!(status.success(), "tar ended with {} in {}", describe(status), dir.display());
    Ok(())
}
