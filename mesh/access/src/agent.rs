//! One process of a machine, with all that its requests need.

use std::net::SocketAddr;
use std::sync::Arc;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_client::platform::{Platform, System};
use keymesh_wire::sign::Identity;

use crate::contacts::Contacts;
use crate::node_pool::{Answered, NodePool, NodePoolError, OnDelay, Progress};
use crate::process_key::ProcessKey;
use crate::tally::{First, Tally};

/// One process of a machine, which sends requests with the machine's identity.
///
/// Keep it for further requests: it remembers which nodes are near and which were late, and keeps a few connections open.
///
/// It does not check whether the disk with this identity was copied to another machine; `keymesh-agent` does that first.
#[derive(Debug, Clone)]
pub struct Agent {
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) pool: NodePool,
    pub(crate) identity: Arc<Identity>,
    pub(crate) process: ProcessKey,
    pub(crate) contacts: Contacts,
    /// Addresses that may be outdated, so that a failure there is no reason for a warning.
    pub(crate) fallbacks: Vec<SocketAddr>,
    progress: Progress,
}

impl Agent {
    /// Returns this process as an agent.
    pub fn new(pool: NodePool, identity: Arc<Identity>) -> Self {
        let (process, contacts) = (ProcessKey::current().clone(), Contacts::default());
        Self {
            platform: System::shared(),
            pool,
            identity,
            process,
            contacts,
            fallbacks: Vec::new(),
            progress: Progress::default(),
        }
    }

    /// Starts a process on another platform. Nodes distinguish it from all other processes with this identity.
    pub fn on(platform: Arc<dyn Platform>, pool: NodePool, identity: Arc<Identity>) -> Self {
        let (process, contacts) = (ProcessKey::random(&*platform), Contacts::default());
        Self { platform, pool, identity, process, contacts, fallbacks: Vec::new(), progress: Progress::default() }
    }

    /// Lets this agent use the connections of another one, and what that has learned about the nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn with_contacts_of(self, other: &Self) -> Self {
        Self { contacts: other.contacts.clone(), ..self }
    }

    /// Names the candidates whose silence causes no warning if another node releases the key.
    #[doc(hidden)]
    #[must_use]
    pub fn with_fallbacks(self, fallbacks: Vec<SocketAddr>) -> Self {
        Self { fallbacks, ..self }
    }

    /// Sets the function that tells a user about requests that take long.
    #[doc(hidden)]
    #[must_use]
    pub fn with_progress(self, on_delay: Option<OnDelay>) -> Self {
        Self { progress: Progress { on_delay, ..self.progress }, ..self }
    }

    /// Lets requests wait without a time limit for a required backup. `announce` tells the user each cause.
    #[doc(hidden)]
    #[must_use]
    pub fn with_backup_wait(self, announce: Option<fn(&ClientError)>) -> Self {
        Self { progress: Progress { on_backup_wait: announce, ..self.progress }, ..self }
    }

    #[doc(hidden)]
    pub fn pool(&self) -> &NodePool {
        &self.pool
    }

    #[doc(hidden)]
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Does the same as [`NodePool::ask`] on the agent's platform. Nothing verifies the answer.
    ///
    /// # Errors
    /// [`NodePoolError`].
    #[doc(hidden)]
    pub fn ask<T, F>(&self, ask: F) -> Result<Answered<T>, NodePoolError>
    where
        T: Send + 'static,
        F: Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    {
        self.ask_until(ask, &mut First)
    }

    /// Like [`Agent::ask`], but continues until `tally` has a result.
    pub(crate) fn ask_until<T, F>(&self, ask: F, tally: &mut dyn Tally<T>) -> Result<Answered<T>, NodePoolError>
    where
        T: Send + 'static,
        F: Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    {
        self.pool.ask_until((&self.platform, &self.contacts), self.progress, ask, tally)
    }
}
