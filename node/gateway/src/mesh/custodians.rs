//! The custodians of the keyrings that this gateway uses, and the public keys of their roots.
//!
//! A node that returns a false public key could read what is sealed to it. So the admins' signed statements say who the
//! custodians are ([`CountedProof`]), and a public key counts if custodians that can open the root return it. If all
//! of these are dishonest, they can open the root anyway. The statements count from the admins that the gateway remembers
//! ([`AdminsPin`]).
//!
//! If all nodes that answer show an earlier root or committee than it remembers, keys still open, but nothing is sealed.

mod candidates;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use keymesh_access::RootPin;
use keymesh_client::client::Session;
use keymesh_client::custodian_answers::RootQuorums;
use keymesh_client::error::ClientError;
use keymesh_client::known_history::{ConfirmedHistory, CountedProof, KnownHistory, Setback, View};
use keymesh_client::system::wall;
use keymesh_custody::hardware::TermKey;
use keymesh_custody::seats::SeatPlan;
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_opening::Authors;
use keymesh_wire::body::CustodyClass;
use keymesh_wire::entries::TenantOverview;
use keymesh_wire::ids::{DocumentId, KeyringId, NodeId, RootId, TenantId};
use keymesh_wire::masks::SetKeys;
use tokio::sync::Mutex;

use self::candidates::{Candidates, used_roots};
use super::admins::{AdminsPin, HOW_TO_CONFIRM};
use super::connections::{Answers, Connections};
use crate::service::ServiceError;

/// Time after which the custodians are read again.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Time after which an unknown keyring or root is looked for again.
const MAX_AGE_IF_UNKNOWN: Duration = Duration::from_secs(2);
/// Time limit for reading them.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for finding a node that confirms what another one showed.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// A root with its custodians. The gateway seals and opens keys only with one, and only their agreement builds it.
#[derive(Debug)]
pub struct Root {
    pub id: RootId,
    pub quorums: RootQuorums,
    /// The public keys of its committees.
    pub committees: Vec<RootPublic<Ristretto>>,
    /// The public keys of its hardware terms.
    pub terms: Vec<TermKey>,
    /// The seats from which its custodians compute Tang keys; `None` if the root has none.
    pub seats: Option<SeatPlan>,
    /// The keys for the masks of new versions, if these get one.
    pub sets: Option<SetKeys>,
    setback: Option<Setback>,
    _agreed: Agreed,
}

impl Root {
    /// Returns an error if the gateway knows a later root or committee, so that nothing new may depend on this one.
    pub(crate) fn ensure_present(&self) -> Result<(), ServiceError> {
        self.doubt().map_or(Ok(()), |doubt| Err(ServiceError::Unavailable(doubt)))
    }

    fn doubt(&self) -> Option<String> {
        Some(format!(
            "the nodes that answer do not know that {}, so the gateway seals no new keys. {HOW_TO_CONFIRM}",
            self.setback?
        ))
    }
}

/// Keeps other modules from building a [`Root`].
#[derive(Debug)]
struct Agreed;

/// A keyring that this gateway may use.
#[derive(Debug, Clone)]
pub struct Keyring {
    pub id: KeyringId,
    /// The root for new versions.
    pub root: Arc<Root>,
    /// The root that the keyring was created under.
    pub first_root: RootId,
    /// True if all nodes know capsules with [`keymesh_wire::label::CapsulePurpose::Secret`].
    pub knows_secrets: bool,
}

impl Keyring {
    /// Returns the root to name in new versions. The one that the keyring was created under is not named.
    pub(crate) fn named_root(&self) -> Option<RootId> {
        Some(self.root.id).filter(|root| *root != self.first_root)
    }
}

/// The verified custodians.
#[derive(Debug, Clone, Default)]
pub struct Custody {
    pub roots: BTreeMap<RootId, Arc<Root>>,
    pub keyrings: BTreeMap<KeyringId, Arc<Keyring>>,
    /// Keyrings that a node shows, but whose custodians did not answer or agree, as while a root moves.
    pub unconfirmed: BTreeSet<KeyringId>,
    /// The nodes of the tenant, each of which forwards requests to the custodians.
    pub nodes: BTreeSet<NodeId>,
    /// True if all nodes know [`keymesh_wire::gateway::TaskConsent`].
    pub knows_task_consent: bool,
}

impl Custody {
    /// Adds what only `other` contains.
    fn joined(mut self, other: Self) -> Self {
        for (id, root) in other.roots {
            self.roots.entry(id).or_insert(root);
        }
        for (id, mut keyring) in other.keyrings {
            // `other` may be from before the replacement of this root.
            if let Some(root) = self.roots.get(&keyring.root.id) {
                Arc::make_mut(&mut keyring).root = root.clone();
            }
            self.keyrings.entry(id).or_insert(keyring);
        }
        self.unconfirmed.extend(other.unconfirmed);
        self.unconfirmed.retain(|id| !self.keyrings.contains_key(id));
        self.nodes.extend(other.nodes);
        self.knows_task_consent |= other.knows_task_consent;
        self
    }

    /// Returns a keyring.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`] if it is unconfirmed, because clients treat a refusal as final; [`ServiceError::Refused`].
    pub fn keyring(&self, id: &KeyringId) -> Result<Arc<Keyring>, ServiceError> {
        match self.keyrings.get(id) {
            Some(keyring) => Ok(keyring.clone()),
            None if self.unconfirmed.contains(id) => {
                Err(ServiceError::Unavailable(format!("too few custodians of {id} answer or agree")))
            }
            None => Err(ServiceError::Refused),
        }
    }

    /// Returns the reason why a keyring gets no new keys, if its root is outdated.
    pub(crate) fn doubt(&self) -> Option<String> {
        self.keyrings.values().find_map(|keyring| keyring.root.doubt())
    }

    /// Returns true if it has all keyrings of `other`.
    fn has_keyrings_of(&self, other: &Self) -> bool {
        other.keyrings.keys().all(|id| self.keyrings.contains_key(id))
    }
}

/// Finds the custodians and remembers them for a while.
#[derive(Debug)]
pub struct Custodians {
    connections: Connections,
    tenant: TenantId,
    /// The only root that this gateway may use, if the configuration names one.
    pin: Option<RootPin>,
    admins: Arc<AdminsPin>,
    known: std::sync::Mutex<Option<(Instant, Arc<Custody>)>>,
    is_doubted: AtomicBool,
    /// Held while they are read.
    reading: Mutex<()>,
    /// The envelopes for the roots' sets.
    pub authors: Authors,
}

/// What a node shows first.
#[derive(Debug)]
struct First {
    overview: TenantOverview,
    proof: CountedProof,
}

fn view<'v>(overview: &'v TenantOverview, proof: &'v CountedProof) -> View<'v> {
    View { proof, admins: &overview.admins, roots: &overview.roots }
}

impl Custodians {
    pub fn new(connections: Connections, tenant: TenantId, pin: Option<RootPin>, admins: AdminsPin) -> Self {
        Self {
            connections,
            tenant,
            pin,
            admins: Arc::new(admins),
            known: Default::default(),
            is_doubted: AtomicBool::new(false),
            reading: Mutex::default(),
            authors: Authors::default(),
        }
    }

    /// Returns the custodians that were read last.
    ///
    /// # Errors
    /// [`ServiceError::Refused`] if nodes refuse this gateway; [`ServiceError::Unavailable`].
    pub async fn all(&self) -> Result<Arc<Custody>, ServiceError> {
        let known = self.lock().as_ref().map(|(_, custody)| custody.clone());
        match known {
            Some(custody) => Ok(custody),
            None => self.younger_than(MAX_AGE).await,
        }
    }

    /// Notes that the known custodians did not serve this gateway. The root may have moved to other nodes.
    pub(crate) fn doubt(&self) {
        self.is_doubted.store(true, Ordering::Relaxed);
    }

    /// Reads the custodians again if that was long ago, or after [`Custodians::doubt`].
    ///
    /// # Errors
    /// As [`Custodians::all`].
    pub async fn refresh(&self) -> Result<Arc<Custody>, ServiceError> {
        self.authors.forget_old(wall());
        let is_doubted = self.is_doubted.swap(false, Ordering::Relaxed);
        self.younger_than(if is_doubted { MAX_AGE_IF_UNKNOWN } else { MAX_AGE }).await
    }

    /// Returns a keyring.
    ///
    /// # Errors
    /// As [`Custodians::all`]; [`ServiceError::Refused`] if the custodians do not show the keyring to this gateway.
    pub async fn keyring(&self, id: &KeyringId) -> Result<Arc<Keyring>, ServiceError> {
        if let Some(keyring) = self.all().await?.keyrings.get(id) {
            return Ok(keyring.clone());
        }
        self.younger_than(MAX_AGE_IF_UNKNOWN).await?.keyring(id)
    }

    /// Returns a root.
    ///
    /// # Errors
    /// As [`Custodians::all`]; [`ServiceError::Unavailable`] if too few custodians show it.
    pub async fn root(&self, id: &RootId) -> Result<Arc<Root>, ServiceError> {
        if let Some(root) = self.all().await?.roots.get(id) {
            return Ok(root.clone());
        }
        let newer = self.younger_than(MAX_AGE_IF_UNKNOWN).await?;
        let unknown = || ServiceError::Unavailable(format!("the custodians of {id} are unknown"));
        newer.roots.get(id).cloned().ok_or_else(unknown)
    }

    /// Returns the last history that custodians confirmed to this process.
    pub(crate) fn learned(&self) -> Option<ConfirmedHistory> {
        self.admins.learned()
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Arc<Custody>)>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn younger_than(&self, age: Duration) -> Result<Arc<Custody>, ServiceError> {
        // Other requests wait for the result.
        let _reading = self.reading.lock().await;
        let known = self.lock().clone();
        if let Some((read, custody)) = &known
            && read.elapsed() < age
        {
            return Ok(custody.clone());
        }
        self.admins.reload();
        let before = known.map(|(_, custody)| custody);
        let was_doubted = before.as_ref().is_some_and(|before| before.doubt().is_some());
        let custody = match (self.read(None).await, before) {
            (Ok((_, custody)), Some(before)) if custody.has_keyrings_of(&before) => Arc::new(custody),
            (Ok((node, custody)), before) => {
                if before.is_none() {
                    // Requests do not wait for the confirmation.
                    *self.lock() = Some((Instant::now(), Arc::new(custody.clone())));
                }
                Arc::new(self.confirm(node, custody, before).await)
            }
            (Err(ServiceError::Unavailable(reason)), Some(custody)) => {
                tracing::warn!("cannot read the custodians; using those known before: {reason}");
                custody
            }
            (Err(error), _) => return Err(error),
        };
        if let Some(doubt) = custody.doubt() {
            if !was_doubted {
                tracing::warn!("{doubt}");
            }
            self.doubt();
        }
        *self.lock() = Some((Instant::now(), custody.clone()));
        Ok(custody)
    }

    /// Asks another node for keyrings that `node` did not show. One node alone could hide them, and thereby their clients.
    async fn confirm(&self, node: NodeId, custody: Custody, before: Option<Arc<Custody>>) -> Custody {
        match (self.read(Some(node)).await, before) {
            (Ok((_, other)), _) => custody.joined(other),
            // Without an answer, nothing disappears.
            (Err(ServiceError::Unavailable(_)), Some(before)) => custody.joined((*before).clone()),
            (Err(_), _) => custody,
        }
    }

    /// Reads the custodians, starting with the nearest node other than `except`, and returns that node, too.
    async fn read(&self, except: Option<NodeId>) -> Result<(NodeId, Custody), ServiceError> {
        let (node, First { overview, mut proof }) = self.first(except).await?;
        let candidates = Candidates::new(&overview, &proof.endorsed);
        let path = format!("/v1/documents/{}/frame", DocumentId::from(self.tenant));
        let read = move |session: &mut Session| session.get_json::<TenantOverview>(&path);
        let answers =
            self.connections.gather(candidates.members(), TIMEOUT, |nodes| candidates.are_read_by(nodes), read).await;
        let custody = self.agreed(&overview, &candidates, &answers, &proof)?;
        let Some(learned) = self.learn(&proof, &answers, candidates.members()).await else {
            return Ok((node, custody));
        };
        proof.update(&learned);
        Ok((node, self.agreed(&overview, &candidates, &answers, &proof)?))
    }

    /// Returns what enough custodians confirm of the first node's `overview`.
    fn agreed(
        &self,
        overview: &TenantOverview,
        candidates: &Candidates,
        answers: &Answers<TenantOverview>,
        proof: &CountedProof,
    ) -> Result<Custody, ServiceError> {
        let mut custody = candidates.agreed(answers, proof);
        let placed = |overview: &TenantOverview| overview.nodes.iter().map(|placement| placement.node).collect();
        custody.nodes =
            candidates.forwarders(answers.shown.iter().map(|(node, shown)| (*node, placed(shown))).collect());
        let shown = overview.keyrings.iter().filter(|keyring| keyring.class == CustodyClass::Quorum);
        custody.unconfirmed =
            shown.map(|keyring| keyring.keyring).filter(|id| !custody.keyrings.contains_key(id)).collect();
        if custody.roots.is_empty() && !candidates.quorums.is_empty() {
            return Err(ServiceError::Unavailable(format!("custodians of the roots: {}", answers.failures())));
        }
        let is_pinned = |root: &Root| self.pin.is_none_or(|pin| pin == RootPin::of(&root.committees));
        if let Some(other) = custody.keyrings.values().find(|keyring| !is_pinned(&keyring.root)) {
            let found = RootPin::of(&other.root.committees);
            tracing::error!(
                keyring = %other.id,
                "the root is {found}, but the configuration pins another; ask an admin for the public hash (`keymesh root \
                 status`) and correct `root`"
            );
            return Err(ServiceError::Refused);
        }
        Ok(custody)
    }

    /// Remembers and returns the history that the `members` confirm, unless the first proof and the answers show nothing new.
    async fn learn(
        &self,
        first: &CountedProof,
        answers: &Answers<TenantOverview>,
        members: BTreeSet<NodeId>,
    ) -> Option<KnownHistory> {
        let views: Vec<_> = answers.shown.iter().map(|(node, overview)| (*node, view(overview, first))).collect();
        if self.admins.known().is_some_and(|known| known.is_shown_by(views.clone())) {
            return None;
        }
        let (admins, path) = (self.admins.clone(), format!("/v1/documents/{}/frame", DocumentId::from(self.tenant)));
        let read = move |session: &mut Session| {
            Ok(First { overview: session.get_json(&path)?, proof: admins.read_proof(session, &[])? })
        };
        // Those that have just answered are usually enough, and a silent member then causes no delay.
        for nodes in [answers.nodes(), members] {
            let all =
                self.connections.gather(nodes.clone(), CONFIRMATION_TIMEOUT, |read| *read == nodes, read.clone()).await;
            let views = all.shown.iter().map(|(node, shown)| (*node, view(&shown.overview, &shown.proof)));
            if let Some(confirmed) = KnownHistory::confirmed(views) {
                self.admins.advance(confirmed);
                return self.admins.known();
            }
        }
        None
    }

    /// Returns the nearest node that serves the tenant, with its overview and its proof. One that is behind this gateway's
    /// memory counts only if no other one answers.
    async fn first(&self, except: Option<NodeId>) -> Result<(NodeId, First), ServiceError> {
        let within = if except.is_some() { CONFIRMATION_TIMEOUT } else { TIMEOUT };
        let members = self.connections.members(TIMEOUT).await?;
        let nodes = members.nodes().map(|card| card.node).filter(|node| Some(*node) != except).collect();
        let (admins, path) = (self.admins.clone(), format!("/v1/documents/{}", DocumentId::from(self.tenant)));
        let (keep, behind) = mpsc::channel();
        let read = move |session: &mut Session| {
            let overview = session.get_json(&format!("{path}/frame"))?;
            let proof = admins.read_proof(session, &used_roots(&overview))?;
            let Some(setback) = proof.setback(&overview.roots) else { return Ok(First { overview, proof }) };
            let _ = keep.send((session.client().node(), First { overview, proof }));
            Err(ClientError::Useless { address: session.client().address(), what: setback.to_string(), passing: false })
        };
        let mut answers = self.connections.gather(nodes, within, |nodes| !nodes.is_empty(), read).await;
        match answers.shown.pop_first().or_else(|| behind.try_recv().ok()) {
            Some(first) => Ok(first),
            // Nodes that do not serve the tenant refuse, too, so one that cannot be reached may be the one that does.
            None if !answers.failed.is_empty() && answers.refusing().len() == answers.failed.len() => {
                Err(ServiceError::Refused)
            }
            None => Err(ServiceError::Unavailable(answers.failures())),
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::CommitteeSpec;

    use super::*;

    #[test]
    fn one_node_cannot_hide_a_keyring_that_another_one_shows() {
        let node = NodeId::from_bytes([1; 32]);
        let custody = |names: &[u8]| {
            let committee = CommitteeSpec { members: vec![node], threshold: 1, faults: 0 };
            let id = RootId::from_bytes([2; 32]);
            let quorums = RootQuorums::new(vec![committee]).expect("sound");
            let root = Arc::new(Root {
                id,
                quorums,
                committees: Vec::new(),
                terms: Vec::new(),
                seats: None,
                sets: None,
                setback: None,
                _agreed: Agreed,
            });
            let keyring = |byte: &u8| {
                let keyring = Keyring {
                    id: KeyringId::from_bytes([*byte; 32]),
                    root: root.clone(),
                    first_root: id,
                    knows_secrets: false,
                };
                (keyring.id, Arc::new(keyring))
            };
            let keyrings = names.iter().map(keyring).collect();
            Custody { roots: BTreeMap::from([(id, root.clone())]), keyrings, ..Custody::default() }
        };
        let (whole, part) = (custody(&[3, 4]), custody(&[3]));
        assert!(whole.has_keyrings_of(&part) && !part.has_keyrings_of(&whole));
        assert!(part.clone().joined(whole.clone()).has_keyrings_of(&whole));

        let id = KeyringId::from_bytes([4; 32]);
        assert_eq!(part.keyring(&id).err(), Some(ServiceError::Refused));
        let moving = Custody { unconfirmed: BTreeSet::from([id]), ..part };
        assert!(matches!(moving.keyring(&id), Err(ServiceError::Unavailable(_))));
        assert!(moving.joined(whole).unconfirmed.is_empty());
    }
}
