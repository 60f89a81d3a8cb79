//! The agent's key, which only the machine that it was enrolled for may use.
//!
//! A copy of the machine's disk contains the key, too. Every request for a data key therefore gets the agent's key from
//! [`MachineKey::for_requests`], which checks that first ([`clone_check`]). `clippy.toml` forbids the other modules to
//! load it. That key also proves the instance of a fleet's member ([`crate::proof`]).
//!
//! While a machine changes to a sealed key, it has a second file. It uses that key once admins have bound it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keymesh_access::{Agent, Known, NodePool, NodePoolError};
use keymesh_client::keyfile::{self, KeyFileError, KeyKind};
use keymesh_wire::ids::TenantId;
use keymesh_wire::sign::Identity;

use crate::confidential::{Confidential, LocalProcessor};
use crate::metadata::{self, Metadata, MetadataError};
use crate::prompts::clone_check;
use crate::prompts::release::Delay;
use crate::proof::{CloudProver, ProofFile};

/// Timeout of the metadata service, whose response decides whether a key is requested.
const EVIDENCE_WAIT: Duration = Duration::from_secs(3);

/// Timeout of the second query. It is shorter, because machines that block the service wait for both at each request.
const SECOND_WAIT: Duration = Duration::from_secs(1);

/// Time for which a service is asked again that responds, but is busy.
const BUSY_WAIT: Duration = Duration::from_secs(15);

/// The agent's key, and what is needed to check that it belongs to this machine.
#[derive(Debug, Clone)]
pub struct MachineKey {
    file: PathBuf,
    metadata: SocketAddr,
    identity: Arc<Identity>,
    next: Option<Arc<Identity>>,
    prover: CloudProver,
}

/// Returns the file of the key that replaces the one at `identity`.
pub fn next_file(identity: &Path) -> PathBuf {
    identity.with_extension("next")
}

impl MachineKey {
    /// Reads the key file. `metadata` is the address of the cloud's metadata service, if it is not the usual one. On a
    /// `confidential` machine, the key adds a quote to each session and each request to custodians.
    ///
    /// # Errors
    /// [`KeyFileError`].
    #[allow(clippy::disallowed_methods)] // This is the module that the reason in `clippy.toml` names.
    pub fn load(
        file: &Path,
        metadata: Option<SocketAddr>,
        confidential: Option<&Confidential>,
    ) -> Result<Self, KeyFileError> {
        let (mut identity, metadata) = (keyfile::load(file, KeyKind::Agent)?, metadata.unwrap_or(metadata::DEFAULT));
        if let Some(settings) = confidential.cloned() {
            identity = identity.with_processor(Arc::new(LocalProcessor { settings, metadata }));
        }
        // A TPM that fails must not stop a machine whose old key still works.
        let next = keyfile::load(&next_file(file), KeyKind::Agent).ok().map(Arc::new);
        let prover = CloudProver { file: ProofFile::beside(file), metadata, agent: identity.principal() };
        Ok(Self { file: file.to_owned(), metadata, identity: Arc::new(identity), next, prover })
    }

    /// Uses the [`ProofFile`] next to the `original`, because this key is a copy of it.
    pub fn copied_from(self, original: &Path) -> Self {
        Self { prover: CloudProver { file: ProofFile::beside(original), ..self.prover }, ..self }
    }

    /// Returns the key that replaces this one.
    pub fn next(&self) -> Option<&Arc<Identity>> {
        self.next.as_ref()
    }

    /// Returns true if enough nodes confirm that admins have bound the next key.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn is_next_bound(&self, pool: &NodePool, tenant: TenantId, known: &Known) -> Result<bool, NodePoolError> {
        self.next.clone().map_or(Ok(false), |next| Agent::new(pool.clone(), next).is_enrolled(tenant, known))
    }

    /// Returns the key with a member's proofs, but without the check for a copy.
    pub fn with_proofs(&self) -> Arc<Identity> {
        Arc::new(self.identity.with_prover(Arc::new(self.prover.clone())))
    }

    /// Gets the evidence for a member's proofs, unless it is there. Returns the reason if that fails.
    pub fn missing_proof(&self) -> Option<String> {
        self.prover
            .prepare()
            .err()
            .map(|why| format!("this machine cannot prove that it is the enrolled instance: {why}"))
    }

    /// Returns the key for requests that return no data keys: enrolments and renewals.
    pub fn without_check(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Returns the key for requests for data keys of this tenant.
    ///
    /// If the cloud reports another machine than the one that was enrolled, this sends the mesh evidence of that first.
    /// The mesh refuses, and its audit log contains an alarm. If the cloud does not respond although a node does, the
    /// machine counts as the enrolled one, and a warning goes to the standard error.
    ///
    /// # Errors
    /// The reason why there is no key.
    pub fn for_requests(&self, pool: &NodePool, tenant: TenantId) -> Result<Arc<Identity>, CheckError> {
        let bound = self.is_next_bound(pool, tenant, &Known::default()).map_err(CheckError::Nodes)?;
        let identity = self.next.clone().filter(|_| bound).unwrap_or_else(|| self.with_proofs());
        self.refuse_copy(pool, tenant, &identity)?;
        // The cloud may be slow, and each request to a node has a time limit.
        let _ = self.prover.prepare();
        Ok(identity)
    }

    fn refuse_copy(&self, pool: &NodePool, tenant: TenantId, identity: &Arc<Identity>) -> Result<(), CheckError> {
        // Only a cloud can report another machine, so others need not wait for its service.
        if !clone_check::instance(&self.file).is_some_and(|instance| metadata::identifies(&instance)) {
            return Ok(());
        }
        let ask = |within| Metadata::connect(self.metadata, within).and_then(|cloud| Ok((cloud.instance()?, cloud)));
        let mut answer = ask(EVIDENCE_WAIT);
        if answer.is_err() {
            // At boot, the network may come up only while the agent tries the nodes. A copy would then get its key.
            pool.ask(|_| Ok(())).map_err(CheckError::Nodes)?;
            answer = ask(SECOND_WAIT);
        }
        if matches!(answer, Err(MetadataError::Status { .. })) {
            answer = metadata::ask_until(Instant::now() + BUSY_WAIT, || ask(SECOND_WAIT), |_| {});
        }
        let (here, cloud) = match answer {
            Ok(answer) => answer,
            Err(error) => {
                eprintln!("warning: did not check whether this disk is a copy on another machine: {error}");
                return Ok(());
            }
        };
        let original = clone_check::original(&self.file, &here);
        let copied = original.and_then(|original| clone_check::report(pool, identity, tenant, &cloud, &original));
        copied.map_or(Ok(()), |delay| Err(CheckError::Copy(delay)))
    }
}

/// The reason why the agent's key may not be used for requests.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// Neither the cloud nor a node responded.
    #[error(transparent)]
    Nodes(NodePoolError),
    /// The key belongs to another machine, and the mesh has not bound it to this one.
    #[error("{0}")]
    Copy(Delay),
}

impl From<CheckError> for Delay {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Nodes(error) => error.into(),
            CheckError::Copy(delay) => delay,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use keymesh_access::Times;
    use keymesh_client::client::Trust;
    use keymesh_client::names::Candidate;
    use keymesh_wire::error::Code;

    use super::*;
    use crate::fake::{self, FakeNode, Reply, identity, tenant};
    use crate::metadata::tests::{service, service_if};

    #[test]
    fn only_the_enrolled_machine_gets_the_key_for_requests() {
        let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
        static NODE_WAS_REACHED: AtomicBool = AtomicBool::new(false);
        let node = FakeNode::start(&identity(1), move |talk, call, body| {
            NODE_WAS_REACHED.store(true, Ordering::Relaxed);
            match call {
                "POST /v1/enrol" => Reply::error(Code::AlreadyBound),
                _ => talk.honest(call, body, &statements),
            }
        });
        let candidates = vec![Candidate { address: node.address, zone: None }];
        let times = Times { total: Duration::from_secs(60), ..Times::default() };
        let pool = NodePool { candidates, trust: Trust::Mesh(mesh), zone: None, times, memory: None, is_open: false };
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("agent.key");
        keyfile::create(&file, KeyKind::Agent, &identity(5)).expect("a key file");
        // This cloud reports instance `i-0bbb`.
        let key = MachineKey::load(&file, Some(service("eu-west-1a")), None).expect("a key");
        let request = || key.for_requests(&pool, tenant());
        assert!(request().is_ok(), "without a record, nothing is known about the key");
        clone_check::record_instance(&file, "aws:1:i-0aaa").expect("recorded");
        assert!(matches!(request(), Err(CheckError::Copy(Delay::Refused(why))) if why.contains("aws:1:i-0aaa")));
        assert_eq!(node.bodies("POST /v1/enrol").len(), 1, "admins must learn of the copy");
        for own in ["aws:1:i-0bbb", "join:rack-7"] {
            clone_check::record_instance(&file, own).expect("recorded");
            assert!(request().is_ok(), "{own}");
        }
        assert_eq!(node.bodies("POST /v1/enrol").len(), 1);

        // The cloud can be reached only from the time at which the nodes can.
        NODE_WAS_REACHED.store(false, Ordering::Relaxed);
        let late = service_if("eu-west-1a", 503, || NODE_WAS_REACHED.load(Ordering::Relaxed));
        clone_check::record_instance(&file, "aws:1:i-0aaa").expect("recorded");
        let key = MachineKey::load(&file, Some(late), None).expect("a key");
        assert!(matches!(key.for_requests(&pool, tenant()), Err(CheckError::Copy(_))));

        // The cloud limits its load for longer than two attempts, each of which greets it as three clouds.
        static REQUESTS: AtomicUsize = AtomicUsize::new(0);
        let busy = service_if("eu-west-1a", 429, || REQUESTS.fetch_add(1, Ordering::Relaxed) >= 9);
        let key = MachineKey::load(&file, Some(busy), None).expect("a key");
        assert!(matches!(key.for_requests(&pool, tenant()), Err(CheckError::Copy(_))), "a busy service is asked again");
    }
}
