//! Stores, removes and finds the copies of headers on the nodes.
//!
//! A copy or its removal counts only if enough nodes acknowledge it ([`Agent::store`]).

use std::collections::BTreeMap;

use keymesh_access::{Agent, CheckedKey, Known, NodePool, NodePoolError, Stored};
use keymesh_client::client::{Client, Session};
use keymesh_client::data_key::DataKey;
use keymesh_client::error::ClientError;
use keymesh_client::system;
use keymesh_wire::api::Submitted;
use keymesh_wire::error::Code;
use keymesh_wire::header_copy::{
    FindHeaderCopies, HeaderChange, HeaderCopies, HeaderCopy as Listed, SealedHeader, SignedHeaderChange,
    StoreHeaderCopy,
};
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId, TenantId, VersionId};
use keymesh_wire::limits;
use keymesh_wire::time::{Millis, WallTime};

use super::HeaderCopy;

/// The maximum number of pages that the agent reads from one node.
const MAX_PAGES: usize = 1024;

const FIND: &str = "/v1/header-copies/find";

/// The copies under one key.
#[derive(Debug)]
pub struct Copies {
    pub agent: Agent,
    /// Determines how many nodes have to acknowledge a change.
    pub known: Known,
    pub tenant: TenantId,
    pub key: KeyId,
}

/// A copy or a removal that enough nodes have stored.
#[derive(Debug)]
pub struct Outcome {
    /// False if the nearest node had the copy already, or had none to remove.
    pub changed: bool,
    pub stored: Stored,
}

/// The result of a search for the copies under a key.
#[derive(Debug, Default)]
pub struct Found {
    /// The copies, the newest first.
    pub copies: Vec<Listed>,
    /// The reasons why the list may lack some.
    pub gaps: Vec<String>,
}

impl Copies {
    /// Returns true if enough nodes have `copy`, and this version of the key opens it.
    ///
    /// # Errors
    /// [`NodePoolError::Unacknowledged`] if too few nodes have it, and others.
    pub fn has(&self, copy: &HeaderCopy, key: &DataKey) -> Result<bool, NodePoolError> {
        let Some(last) = self.last(copy)?.filter(|last| self.is_same(last, copy, key)) else { return Ok(false) };
        let asked = self.question(Some(last.change.volume), 1);
        let shows = move |session: &mut Session| {
            let page: HeaderCopies = session.post_json(FIND, &asked)?;
            if page.copies.iter().any(|shown| shown.ciphertext == last.ciphertext) {
                return Ok(());
            }
            let (address, what) = (session.client().address(), "it does not have the copy".to_owned());
            Err(ClientError::Useless { address, what, passing: false })
        };
        self.agent.store(self.tenant, &self.known, shows).map(|_| true)
    }

    /// Stores `copy` under this version of the key.
    ///
    /// # Errors
    /// [`NodePoolError::Unacknowledged`] if too few nodes acknowledge it, and others.
    pub fn store<P>(&self, copy: &HeaderCopy, got: &CheckedKey<P>) -> Result<Outcome, NodePoolError> {
        self.store_under(copy, got.version(), got.key())
    }

    pub(crate) fn store_under(
        &self,
        copy: &HeaderCopy,
        version: VersionId,
        key: &DataKey,
    ) -> Result<Outcome, NodePoolError> {
        let (changed, time, sealed) = match self.last(copy)? {
            // One node can show a copy that it never sent to the others. Repeating its change costs nothing if they have it.
            Some(last) if self.is_same(&last, copy, key) && last.change.agent == self.agent.identity().principal() => {
                (false, last.change.time, last.ciphertext)
            }
            Some(last) if self.is_same(&last, copy, key) => (false, time_after(Some(&last)), last.ciphertext),
            last => (true, time_after(last.as_ref()), copy.seal(&self.key, &version, key)),
        };
        Ok(Outcome { changed, stored: self.change(copy, time, Some(sealed))? })
    }

    /// Removes the copy of a volume. It publishes the removal even if the nearest node knows of no copy, because the copy may
    /// not have reached that node yet.
    ///
    /// # Errors
    /// As [`Copies::store`].
    pub fn remove(&self, copy: &HeaderCopy) -> Result<Outcome, NodePoolError> {
        // The volume's signature is enough for a removal, so it also works after the access to the key has ended.
        let last =
            self.last(copy).or_else(|error| if error.code() == Some(Code::Refused) { Ok(None) } else { Err(error) })?;
        let changed = last.as_ref().is_some_and(|last| last.change.ciphertext.is_some());
        Ok(Outcome { changed, stored: self.change(copy, time_after(last.as_ref()), None)? })
    }

    /// Publishes a removal for a volume that the nearest node has never heard of, unless any node has a copy that the user has stored.
    ///
    /// # Errors
    /// As [`Copies::store`].
    pub fn announce(&self, copy: &HeaderCopy) -> Result<(), NodePoolError> {
        let volume = copy.identity(&self.key).principal();
        if self.last(copy)?.is_some() || self.find_all()?.copies.iter().any(|stored| stored.change.volume == volume) {
            return Ok(());
        }
        self.change(copy, time_after(None), None).map(drop)
    }

    /// Returns the copies that any configured node has, so that one node cannot hide one.
    ///
    /// # Errors
    /// [`NodePoolError`] if no node returns its copies.
    pub fn find_all(&self) -> Result<Found, NodePoolError> {
        let first = self.pages(self.agent.pool())?;
        let mut answers = vec![Ok(first.1)];
        for candidate in self.agent.pool().candidates.iter().filter(|candidate| candidate.address != first.0) {
            let mut pool = NodePool {
                candidates: vec![candidate.clone()],
                memory: None,
                is_open: false,
                ..self.agent.pool().clone()
            };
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
        let mut copies: Vec<Listed> = copies.into_values().collect();
        copies.sort_by_key(|copy| std::cmp::Reverse(copy.change.time));
        Ok(Found { copies, gaps })
    }

    /// Returns the address of the nearest node of `pool`, and all of its copies.
    fn pages(&self, pool: &NodePool) -> Result<(std::net::SocketAddr, Found), NodePoolError> {
        let (agent, asked) = (self.agent.identity().clone(), self.question(None, limits::HEADER_COPIES_PAGE));
        let answered = pool.ask(move |client: Client| {
            let (address, mut asked, mut found) = (client.address(), asked.clone(), Found::default());
            let mut session = client.open_session(&agent, asked.tenant)?;
            for _ in 0..MAX_PAGES {
                let page: HeaderCopies = session.post_json(FIND, &asked)?;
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
    fn last(&self, copy: &HeaderCopy) -> Result<Option<Listed>, NodePoolError> {
        let volume = copy.identity(&self.key).principal();
        let (agent, asked) = (self.agent.identity().clone(), self.question(Some(volume), 1));
        let ask = move |client: Client| client.open_session(&agent, asked.tenant)?.post_json(FIND, &asked);
        let page: HeaderCopies = self.agent.ask(ask)?.value;
        Ok(page.copies.into_iter().find(|stored| stored.change.volume == volume))
    }

    /// Returns true if `stored` rebuilds the same header as `copy`. A new path or size is not worth a change.
    fn is_same(&self, stored: &Listed, copy: &HeaderCopy, key: &DataKey) -> bool {
        let sealed = SealedHeader::read(&stored.ciphertext).filter(|sealed| sealed.volume == stored.change.volume);
        let opened = sealed.and_then(|sealed| HeaderCopy::open(&sealed, &self.key, key));
        opened.is_some_and(|opened| opened.facts.layout == copy.facts.layout)
    }

    fn change(&self, copy: &HeaderCopy, time: WallTime, sealed: Option<Vec<u8>>) -> Result<Stored, NodePoolError> {
        let volume = copy.identity(&self.key);
        let change = HeaderChange {
            key: self.key,
            volume: volume.principal(),
            agent: self.agent.identity().principal(),
            time,
            ciphertext: sealed.as_deref().map(BlobHash::of),
        };
        let signed = SignedHeaderChange::sign(change, &volume);
        let asked = StoreHeaderCopy { tenant: self.tenant, signed, ciphertext: sealed.unwrap_or_default() };
        let send =
            move |session: &mut Session| session.post_json::<_, Submitted>("/v1/header-copies", &asked).map(drop);
        self.agent.store(self.tenant, &self.known, send)
    }

    fn question(&self, from: Option<PrincipalId>, limit: usize) -> FindHeaderCopies {
        FindHeaderCopies { tenant: self.tenant, key: self.key, from, limit }
    }
}

/// Returns the time for a change that replaces `last`.
fn time_after(last: Option<&Listed>) -> WallTime {
    system::wall().max(last.map(|last| last.change.time.plus(Millis(1))).unwrap_or_default())
}

#[cfg(test)]
#[path = "nodes_tests.rs"]
mod tests;
