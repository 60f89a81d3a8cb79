//! The custodians of the keyrings that this gateway uses, and the public keys of their roots.
//!
//! A node that returns a false public key could read what is sealed to it. So the admins' signed statements say who the
//! custodians are ([`EndorsedCommittees`]), and a public key counts if custodians that can open the root return it. If all
//! of these are dishonest, they can open the root anyway. The statements count from the admins that the gateway remembers
//! ([`AdminsPin`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_access::RootPin;
use keymesh_access::quorum::decode_committees;
use keymesh_client::client::Session;
use keymesh_client::committee_proof::EndorsedCommittees;
use keymesh_client::custodian_answers::{RootQuorums, agreed, agreed_by};
use keymesh_client::system::wall;
use keymesh_custody::hardware::TermKey;
use keymesh_custody::seats::SeatPlan;
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_opening::Authors;
use keymesh_wire::body::{CommitteeSpec, CustodyClass, HardwareTerm, MaskScope};
use keymesh_wire::entries::{KeyringEntry, RootEntry, TenantOverview};
use keymesh_wire::gateway::TaskConsent;
use keymesh_wire::ids::{DocumentId, KeyringId, NodeId, RootId, TenantId};
use keymesh_wire::label::CapsulePurpose;
use keymesh_wire::masks::SetKeys;
use tokio::sync::Mutex;

use super::admins::AdminsPin;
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
    _agreed: Agreed,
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
    /// True if all nodes know capsules with [`CapsulePurpose::Secret`].
    pub knows_secrets: bool,
}

impl Keyring {
    /// Returns the root to name in new versions. The one that the keyring was created under is not named.
    pub fn named_root(&self) -> Option<RootId> {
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
    /// True if all nodes know [`TaskConsent`].
    pub knows_task_consent: bool,
}

impl Custody {
    /// Adds what only `other` contains.
    fn joined(mut self, other: Self) -> Self {
        for (id, root) in other.roots {
            self.roots.entry(id).or_insert(root);
        }
        for (id, keyring) in other.keyrings {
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
    endorsed: EndorsedCommittees,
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
    pub fn doubt(&self) {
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
        let before = known.map(|(_, custody)| custody);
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
        let (node, First { overview, endorsed }) = self.first(except).await?;
        let candidates = Candidates::new(&overview, &endorsed);
        let path = format!("/v1/documents/{}/frame", DocumentId::from(self.tenant));
        let read = move |session: &mut Session| session.get_json::<TenantOverview>(&path);
        let answers =
            self.connections.gather(candidates.members(), TIMEOUT, |nodes| candidates.are_read_by(nodes), read).await;
        let mut custody = candidates.agreed(&answers);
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
        self.remember_admins(endorsed, &answers, candidates.members()).await;
        Ok((node, custody))
    }

    /// Remembers the admins that these custodians show. If the first node's proof leads to others, asks all `members` for their
    /// admins and proofs, because one node could otherwise hide a removal indefinitely.
    async fn remember_admins(
        &self,
        first: EndorsedCommittees,
        answers: &Answers<TenantOverview>,
        members: BTreeSet<NodeId>,
    ) {
        let mut confirmed =
            Some(first).filter(|first| first.is_confirmed_by(answers.shown.iter().map(|(node, one)| (*node, one))));
        if confirmed.is_none() {
            let (admins, path) =
                (self.admins.clone(), format!("/v1/documents/{}/frame", DocumentId::from(self.tenant)));
            let read = move |session: &mut Session| {
                Ok(First { overview: session.get_json(&path)?, endorsed: admins.read_proof(session, &[])? })
            };
            let all = self
                .connections
                .gather(members.clone(), CONFIRMATION_TIMEOUT, |read| *read == members, read)
                .await
                .shown;
            let overviews = || all.iter().map(|(node, shown)| (*node, &shown.overview));
            confirmed = all.values().map(|shown| &shown.endorsed).find(|one| one.is_confirmed_by(overviews())).cloned();
        }
        if let Some(endorsed) = confirmed {
            self.admins.advance(endorsed.admins());
        }
    }

    /// Returns the nearest node that serves the tenant, with its overview and the committees that the admins endorsed.
    async fn first(&self, except: Option<NodeId>) -> Result<(NodeId, First), ServiceError> {
        let within = if except.is_some() { CONFIRMATION_TIMEOUT } else { TIMEOUT };
        let members = self.connections.members(TIMEOUT).await?;
        let nodes = members.nodes().map(|card| card.node).filter(|node| Some(*node) != except).collect();
        let (admins, path) = (self.admins.clone(), format!("/v1/documents/{}", DocumentId::from(self.tenant)));
        let read = move |session: &mut Session| {
            let overview = session.get_json(&format!("{path}/frame"))?;
            let endorsed = admins.read_proof(session, &used_roots(&overview))?;
            Ok(First { overview, endorsed })
        };
        let mut answers = self.connections.gather(nodes, within, |nodes| !nodes.is_empty(), read).await;
        match answers.shown.pop_first() {
            Some(first) => Ok(first),
            // Nodes that do not serve the tenant refuse, too, so one that cannot be reached may be the one that does.
            None if !answers.failed.is_empty() && answers.refusing().len() == answers.failed.len() => {
                Err(ServiceError::Refused)
            }
            None => Err(ServiceError::Unavailable(answers.failures())),
        }
    }
}

/// The roots in a node's overview whose committees the admins endorsed.
struct Candidates {
    quorums: BTreeMap<RootId, RootQuorums>,
    seats: BTreeMap<RootId, SeatPlan>,
}

impl Candidates {
    fn new(overview: &TenantOverview, endorsed: &EndorsedCommittees) -> Self {
        let mut roots = used_roots(overview);
        roots.retain(|root| endorsed.knows_root(root));
        let quorums = roots.iter().filter_map(|root| Some((root.root, RootQuorums::of(root)?))).collect();
        // The committee that generated the root determines its seats, whatever changed since.
        let seats = roots.iter().filter(|root| root.committees.len() == 1 && root.hardware.is_empty());
        let seats = seats.filter_map(|root| {
            let first = endorsed.first(root.root, 0)?;
            Some((root.root, SeatPlan::new(first.threshold.into(), first.members.len())?))
        });
        Self { quorums, seats: seats.collect() }
    }

    fn members(&self) -> BTreeSet<NodeId> {
        self.quorums.values().flat_map(RootQuorums::members).collect()
    }

    fn are_read_by(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.quorums.values().all(|quorums| quorums.can_open(nodes))
    }

    /// Returns the nodes that may forward requests: the custodians, and the nodes that an honest one of them lists. One node
    /// alone could list only itself, and then drop every request.
    fn forwarders(&self, lists: BTreeMap<NodeId, Vec<NodeId>>) -> BTreeSet<NodeId> {
        let mut listed_by: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        for (custodian, list) in &lists {
            list.iter().for_each(|node| _ = listed_by.entry(*node).or_default().insert(*custodian));
        }
        listed_by.retain(|_, by| self.quorums.values().any(|quorums| quorums.can_vouch(by)));
        listed_by.into_keys().chain(lists.into_keys()).collect()
    }

    /// Returns the roots and keyrings on which enough custodians agree.
    fn agreed(&self, answers: &Answers<TenantOverview>) -> Custody {
        let mut custody = Custody::default();
        for (id, quorums) in &self.quorums {
            let shown = answers.shown.iter().filter_map(|(node, overview)| {
                let root = overview.roots.iter().find(|root| root.root == *id && root.live)?;
                let sets = overview.masks.as_ref().and_then(|masks| masks.keys_for(id, MaskScope::All));
                Some((*node, RootFacts::of(root, sets.cloned())?))
            });
            let agreed = agreed(shown.collect(), |nodes| quorums.can_open(nodes));
            if let Some(root) = agreed.and_then(|facts| facts.into_root(*id, self.seats.get(id).copied())) {
                custody.roots.insert(*id, Arc::new(root));
            }
        }
        // The custodians raise a document's level only once all of its nodes support it.
        let showing = |level| -> BTreeSet<NodeId> {
            answers.shown.iter().filter(|(_, overview)| overview.level >= Some(level)).map(|(node, _)| *node).collect()
        };
        let (raised, newest) = (showing(CapsulePurpose::SECRET_LEVEL), showing(TaskConsent::LEVEL));
        custody.knows_task_consent = self.quorums.values().any(|quorums| quorums.can_open(&newest));
        let known = answers.shown.values().flat_map(|overview| &overview.keyrings).map(|keyring| keyring.keyring);
        for id in known.collect::<BTreeSet<KeyringId>>() {
            let shown = answers.shown.iter().filter_map(|(node, overview)| {
                let keyring = overview.keyrings.iter().find(|keyring| keyring.keyring == id)?;
                let facts = (keyring.root, keyring.first_root, keyring.class == CustodyClass::Quorum);
                Some((*node, facts))
            });
            let is_enough = |nodes: &BTreeSet<NodeId>, root: &RootId| {
                self.quorums.get(root).is_some_and(|quorums| quorums.can_open(nodes))
            };
            let Some((root, first_root, true)) = agreed_by(shown.collect(), |nodes, facts| is_enough(nodes, &facts.0))
            else {
                continue;
            };
            if let Some(known) = custody.roots.get(&root) {
                let knows_secrets = known.quorums.can_vouch(&raised);
                let first_root = first_root.unwrap_or(root);
                let keyring = Keyring { id, root: known.clone(), first_root, knows_secrets };
                custody.keyrings.insert(id, Arc::new(keyring));
            }
        }
        custody
    }
}

/// Returns the live roots that versions in the overview's keyrings can be sealed to.
fn used_roots(overview: &TenantOverview) -> Vec<&RootEntry> {
    let mut used: BTreeSet<RootId> = overview.keyrings.iter().flat_map(roots_of).collect();
    // Older versions can be sealed to roots that were replaced since.
    let is_older = |root: &&RootEntry, used: &BTreeSet<RootId>| {
        !used.contains(&root.root) && root.replaced_by.is_some_and(|by| used.contains(&by))
    };
    while let Some(older) = overview.roots.iter().find(|root| is_older(root, &used)) {
        used.insert(older.root);
    }
    overview.roots.iter().filter(|root| root.live && used.contains(&root.root)).collect()
}

fn roots_of(keyring: &KeyringEntry) -> impl Iterator<Item = RootId> {
    [Some(keyring.root), keyring.first_root].into_iter().flatten()
}

fn specs(root: &RootEntry) -> Vec<CommitteeSpec> {
    root.committees.iter().map(|committee| committee.spec.clone()).collect()
}

/// What custodians must agree on about a root. A refresh changes the rest of its public keys.
#[derive(Debug, PartialEq)]
struct RootFacts {
    specs: Vec<CommitteeSpec>,
    terms: Vec<HardwareTerm>,
    committees: PublicKeys,
    sets: Option<SetKeys>,
}

/// Public keys that are equal if they seal to the same root, whatever their epochs.
#[derive(Debug)]
struct PublicKeys(Vec<RootPublic<Ristretto>>);

impl PartialEq for PublicKeys {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().map(RootPublic::group_key).eq(other.0.iter().map(RootPublic::group_key))
    }
}

impl RootFacts {
    fn of(root: &RootEntry, sets: Option<SetKeys>) -> Option<Self> {
        let publics: Vec<Vec<u8>> = root.committees.iter().map(|committee| committee.public.clone()).collect();
        let committees = PublicKeys(decode_committees(&publics).ok()?);
        Some(Self { specs: specs(root), terms: root.hardware.clone(), committees, sets })
    }

    fn into_root(self, id: RootId, seats: Option<SeatPlan>) -> Option<Root> {
        let terms: Option<Vec<TermKey>> = self.terms.iter().map(|term| TermKey::from_bytes(&term.key).ok()).collect();
        Some(Root {
            id,
            quorums: RootQuorums::new(self.specs)?,
            committees: self.committees.0,
            terms: terms?,
            seats,
            sets: self.sets,
            _agreed: Agreed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_can_neither_hide_nor_add_a_forwarder() {
        let nodes = |numbers: &[u8]| numbers.iter().map(|number| NodeId::from_bytes([*number; 32])).collect::<Vec<_>>();
        let committee = CommitteeSpec { members: nodes(&[1, 2, 3, 4, 5]), threshold: 3, faults: 1 };
        let quorums = [(RootId::from_bytes([2; 32]), RootQuorums::new(vec![committee]).expect("sound"))].into();
        let lists = nodes(&[1, 2, 3]).into_iter().zip([&[1, 9][..], &[1, 2, 3, 6], &[1, 2, 3, 6]].map(nodes)).collect();
        let forwarders = Candidates { quorums, seats: BTreeMap::new() }.forwarders(lists);
        assert_eq!(Vec::from_iter(forwarders), nodes(&[1, 2, 3, 6]));
    }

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
