//! Gets keys from a mesh that the command line has set up, so its tenant has today's level, masks and hybrid answers.
//!
//! An unlock runs the agent's program on a volume, with its connections, its receipt and `cryptsetup`.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use keymesh_access::quorum::KeyRequest;
use keymesh_client::client::{Client, Trust};
use keymesh_server::keyfile::{self, KeyKind};
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_wire::membership::Members;
use keymesh_wire::request::Receipt;
use keymesh_wire::sign::Identity;

use super::load::Ask;
use crate::error::BenchError;
use crate::volumes::done;
use crate::{quorum, release};

/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An enrolled agent that asks the first node, on connections that stay open.
pub(super) struct KeptConnections<'m> {
    mesh: &'m ReadyMesh,
    members: Arc<Members>,
    agent: Identity,
    /// The request for the quorum key.
    request: KeyRequest,
}

impl<'m> KeptConnections<'m> {
    /// Waits until both keys are released.
    pub(super) fn to(mesh: &'m ReadyMesh) -> Result<Self, BenchError> {
        let (members, agent) = (mesh.net.members()?, keyfile::load(&mesh.instance.identity, KeyKind::Agent)?);
        let request = KeyRequest {
            mesh: members.mesh(),
            tenant: mesh.tenant.id.parse().map_err(|_| BenchError::Unexpected("the tenant has no valid id"))?,
            key: mesh.quorum,
            version: None,
            root: None,
            receipt: Receipt::default(),
        };
        let mut kept = Self { mesh, members, agent, request };
        let mut session = kept.client()?.open_session(&kept.agent, kept.request.tenant)?;
        release::wait_for_first_release(&mut session, mesh.leased)?;
        kept.request.root = Some(quorum::wait_for_first_release(&mut kept.client()?, &kept.request, &kept.agent)?);
        Ok(kept)
    }

    pub(super) fn leased(&self) -> Result<Ask<'_>, BenchError> {
        let mut session = self.client()?.open_session(&self.agent, self.request.tenant)?;
        Ok(Box::new(move || Ok(session.release(self.mesh.leased, None).map(drop)?)))
    }

    pub(super) fn quorum(&self) -> Result<Ask<'_>, BenchError> {
        let mut client = self.client()?;
        Ok(Box::new(move || quorum::release_once(&mut client, &self.request, &self.agent).map(drop)))
    }

    fn client(&self) -> Result<Client, BenchError> {
        Ok(Client::connect(self.mesh.net.nodes[0].door(), &Trust::Members(self.members.clone()), REQUEST_TIMEOUT)?)
    }
}

/// A machine from `keymesh machine add`, with one volume in a file.
pub(super) struct Machine {
    program: PathBuf,
    dir: PathBuf,
}

impl Machine {
    /// Adds a machine with a new key in this keyring, and formats its volume.
    pub(super) fn add(mesh: &ReadyMesh, name: &str, keyring: &str) -> Result<Self, BenchError> {
        packages::ensure("cryptsetup", "cryptsetup-bin")?;
        let machine = Self { program: mesh.net.binaries.agent.clone(), dir: mesh.net.dir.join(name) };
        fs::create_dir(&machine.dir).map_err(BenchError::io("make", &machine.dir))?;
        let key = format!("{keyring}/{name}");
        let out = format!("--out={}", machine.dir.join("join").display());
        let launcher = format!("--launcher-key={}", mesh.net.key_of("deploy").display());
        mesh.net.run_as_admin(&mesh.tenant, &["machine", "add", name, "--key", &key, &launcher, &out])?;
        mesh.net.wait_equal(&mesh.net.all(), TIMEOUT)?;
        machine.agent(&["join", "join"])?;
        machine.agent(&["volume", "format", "--size", "32M", "--file", "volume", "--key", &key])?;
        Ok(machine)
    }

    pub(super) fn unlock(&self) -> Result<(), BenchError> {
        self.agent(&["volume", "unlock", "--test", "--file", "volume"])
    }

    fn agent(&self, arguments: &[&str]) -> Result<(), BenchError> {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.dir).arg("--config").arg(self.dir.join("agent.toml")).stdin(Stdio::null());
        done(command.args(arguments)).map(drop)
    }
}
