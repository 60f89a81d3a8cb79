//! Stores, removes and finds the copies of headers on the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_client::system;
use keymesh_wire::api::Submitted;
use keymesh_wire::error::Code;
use keymesh_wire::header_copy::{
    FindHeaderCopies, HeaderChange, HeaderCopies, HeaderCopy as Stored, SealedHeader, SignedHeaderChange,
    StoreHeaderCopy,
};
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;

use super::HeaderCopy;
use crate::keys::ReleasedKey;
use crate::node_pool::{NodePool, NodePoolError};

/// The maximum number of pages that the agent reads from one node.
const MAX_PAGES: usize = 1024;

/// The copies under one key.
#[derive(Debug, Clone)]
pub struct CopyStore {
    pub pool: NodePool,
    pub agent: Arc<Identity>,
    pub tenant: TenantId,
    pub key: KeyId,
}

/// The result of a search for the copies under a key.
#[derive(Debug, Default)]
pub struct Found {
    /// The copies, the newest first.
    pub copies: Vec<Stored>,
    /// The reasons why the list may lack some.
    pub gaps: Vec<String>,
}

impl CopyStore {
    /// Returns true if the mesh has `copy`, and the released version of the key opens it.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn has(&self, copy: &HeaderCopy, got: &ReleasedKey) -> Result<bool, NodePoolError> {
        Ok(self.last(copy)?.is_some_and(|last| self.is_same(&last, copy, got)))
    }

    /// Stores `copy` under the released version of the key. Returns false if the mesh had it already.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn store(&self, copy: &HeaderCopy, got: &ReleasedKey) -> Result<bool, NodePoolError> {
        let last = self.last(copy)?;
        if last.as_ref().is_some_and(|last| self.is_same(last, copy, got)) {
            return Ok(false);
        }
        self.change(copy, last, Some(copy.seal(&self.key, &got.version, &got.key))).map(|()| true)
    }

    /// Removes the copy of a volume. Returns false if the node knew of none. Even then it publishes the removal, because
    /// the copy may not have reached it yet.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn remove(&self, copy: &HeaderCopy) -> Result<bool, NodePoolError> {
        // The volume's signature is enough for a removal, so it also works after the access to the key has ended.
        let last =
            self.last(copy).or_else(|error| if error.code() == Some(Code::Refused) { Ok(None) } else { Err(error) })?;
        let existed = last.as_ref().is_some_and(|last| last.change.ciphertext.is_some());
        self.change(copy, last, None).map(|()| existed)
    }

    /// Returns the copies that any configured node has, so that one node cannot hide one.
    ///
    /// # Errors
    /// [`NodePoolError`] if no node returns its copies.
    pub fn find_all(&self) -> Result<Found, NodePoolError> {
        let first = self.pages(&self.pool)?;
        let mut answers = vec![Ok(first.1)];
        for candidate in self.pool.candidates.iter().filter(|candidate| candidate.address != first.0) {
            let mut pool =
                NodePool { candidates: vec![candidate.clone()], memory: None, is_open: false, ..self.pool.clone() };
            pool.times.total = pool.times.connect;
            let gap = |error: NodePoolError| format!("{} did not list its copies: {error}", candidate.address);
            answers.push(self.pages(&pool).map(|(_, found)| found).map_err(gap));
        }
        let (mut copies, mut gaps) = (BTreeMap::new(), Vec::new());
        for answer in answers {
            let found = answer.unwrap_or_else(|gap| Found { copies: Vec::new(), gaps: vec![gap] });
            gaps.extend(found.gaps);
            copies.extend(found.copies.into_iter().map(|copy| (BlobHash::of(&copy.ciphertext), copy)));
        }
        let mut copies: Vec<Stored> = copies.into_values().collect();
        copies.sort_by_key(|copy| std::cmp::Reverse(copy.change.time));
        Ok(Found { copies, gaps })
    }

    /// Returns the address of the nearest node of `pool`, and all of its copies.
    fn pages(&self, pool: &NodePool) -> Result<(std::net::SocketAddr, Found), NodePoolError> {
        let (agent, asked) = (self.agent.clone(), self.question(None, limits::HEADER_COPIES_PAGE));
        let answered = pool.ask(move |client: Client| {
            let (address, mut asked, mut found) = (client.address(), asked.clone(), Found::default());
            let mut session = client.open_session(&agent, asked.tenant)?;
            for _ in 0..MAX_PAGES {
                let page: HeaderCopies = session.post_json("/v1/header-copies/find", &asked)?;
                for copy in page.copies.into_iter().take(asked.limit).filter(|copy| copy.change.ciphertext.is_some()) {
                    if SealedHeader::is_of(&copy.ciphertext, &copy.change.volume) {
                        found.copies.push(copy);
                    } else if found.gaps.is_empty() {
                        found.gaps.push(format!("{address} knows of a copy that has not reached it yet"));
                    }
                }
                asked.from = page.next;
                if asked.from.is_none() {
                    return Ok(found);
                }
            }
            found.gaps.push(format!("{address} has more copies under this key than the agent reads"));
            Ok::<_, ClientError>(found)
        })?;
        Ok((answered.address, answered.value))
    }

    /// Returns the last change of a volume's copy.
    fn last(&self, copy: &HeaderCopy) -> Result<Option<Stored>, NodePoolError> {
        let volume = copy.identity(&self.key).principal();
        let page: HeaderCopies = self.post("/v1/header-copies/find", self.question(Some(volume), 1))?;
        Ok(page.copies.into_iter().find(|stored| stored.change.volume == volume))
    }

    /// Returns true if `stored` rebuilds the same header as `copy`. A new path or size is not worth a change.
    fn is_same(&self, stored: &Stored, copy: &HeaderCopy, got: &ReleasedKey) -> bool {
        let sealed = SealedHeader::read(&stored.ciphertext).filter(|sealed| sealed.volume == stored.change.volume);
        let opened = sealed.and_then(|sealed| HeaderCopy::open(&sealed, &self.key, &got.key));
        opened.is_some_and(|opened| opened.facts.layout == copy.facts.layout)
    }

    fn change(&self, copy: &HeaderCopy, last: Option<Stored>, sealed: Option<Vec<u8>>) -> Result<(), NodePoolError> {
        let volume = copy.identity(&self.key);
        let after_last = last.map(|last| last.change.time.plus(Millis(1))).unwrap_or_default();
        let change = HeaderChange {
            key: self.key,
            volume: volume.principal(),
            agent: self.agent.principal(),
            time: system::wall().max(after_last),
            ciphertext: sealed.as_deref().map(BlobHash::of),
        };
        let signed = SignedHeaderChange::sign(change, &volume);
        let asked = StoreHeaderCopy { tenant: self.tenant, signed, ciphertext: sealed.unwrap_or_default() };
        self.post::<_, Submitted>("/v1/header-copies", asked).map(drop)
    }

    fn question(&self, from: Option<PrincipalId>, limit: usize) -> FindHeaderCopies {
        FindHeaderCopies { tenant: self.tenant, key: self.key, from, limit }
    }

    fn post<Q, A>(&self, path: &'static str, asked: Q) -> Result<A, NodePoolError>
    where
        Q: serde::Serialize + Send + Sync + 'static,
        A: serde::de::DeserializeOwned + Send + 'static,
    {
        let (agent, tenant) = (self.agent.clone(), self.tenant);
        Ok(self.pool.ask(move |client: Client| client.open_session(&agent, tenant)?.post_json(path, &asked))?.value)
    }
}
