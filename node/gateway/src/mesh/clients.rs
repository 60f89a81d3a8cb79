//! The clients that are registered for this gateway.
//!
//! Only the gateway checks a client's certificate. So a registration counts only if as many custodians return it as open a key.
//! The list is read every few seconds and kept on disk, so that a gateway that starts without a connection still knows its clients.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::client::Session;
use keymesh_client::custodian_answers::{RootQuorums, agreed};
use keymesh_client::error::ClientError;
use keymesh_client::query::query;
use keymesh_client::system::wall;
use keymesh_wire::body::{ClientProtocol, Issuer, NewClient};
use keymesh_wire::entries::{ClientEntry, Clients, KeyEntry, KeyQuery, LoginEntry, Page};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, NodeId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::connections::{Answers, Connections};
use super::custodians::{Custodians, Custody};
use crate::logins::ClientLogin;
use crate::service::{RegisteredClient, ServiceError};

/// Interval at which the clients are read.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for reading them.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Time to wait for further custodians if the first ones disagree.
const DISPUTE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which the names of keys are read again, because admins can rename them.
const NAMES_AGE: Duration = Duration::from_secs(60);

/// The clients of this gateway.
#[derive(Debug)]
pub(crate) struct GatewayClients {
    connections: Connections,
    custodians: Arc<Custodians>,
    document: DocumentId,
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    list: ClientList,
    clients: Vec<Arc<RegisteredClient>>,
    /// When the names of keys were last read.
    named: Option<Instant>,
}

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct ClientList {
    document: Option<DocumentId>,
    /// When the custodians last confirmed the list.
    confirmed: WallTime,
    clients: Vec<ClientEntry>,
    /// The names of the keys to which clients are restricted.
    names: BTreeMap<KeyId, String>,
    /// The clients' issuers, by fingerprint.
    #[serde(default)]
    issuers: BTreeMap<BlobHash, Issuer>,
}

impl ClientList {
    /// Returns the clients that are registered at this time.
    fn registered(&self) -> Vec<Arc<RegisteredClient>> {
        let client = |entry: &ClientEntry| {
            let NewClient { keyring, name, protocol, credentials, keys, operations, hourly, until, index, .. } =
                entry.client.clone();
            let objects = keys.iter().map(|key| self.names.get(key).cloned().unwrap_or_else(|| key.to_string()));
            Arc::new(RegisteredClient {
                name,
                protocol,
                keyring,
                objects: objects.collect(),
                credentials,
                operations: operations.into_iter().collect(),
                hourly,
                until,
                index,
                login: self.login_of(entry),
            })
        };
        self.clients.iter().map(client).collect()
    }

    fn login_of(&self, entry: &ClientEntry) -> Option<ClientLogin> {
        let LoginEntry { role, terms } = entry.login.clone()?;
        let issuer = terms.issuer.and_then(|fingerprint| self.issuers.get(&fingerprint)).cloned();
        Some(ClientLogin { role, rule: entry.client.login()?.clone(), terms, issuer })
    }
}

impl GatewayClients {
    /// Reads the last list from the file at `path`, which need not exist.
    ///
    /// # Errors
    /// If the file exists but cannot be read.
    pub fn open(
        connections: Connections,
        custodians: Arc<Custodians>,
        document: DocumentId,
        path: PathBuf,
    ) -> io::Result<Self> {
        let list = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::warn!("{} is damaged and ignored: {error}", path.display());
                ClientList::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => ClientList::default(),
            Err(error) => return Err(error),
        };
        let list = if list.document == Some(document) { list } else { ClientList::default() };
        let state = Mutex::new(State { clients: list.registered(), list, named: None });
        Ok(Self { connections, custodians, document, path, state })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the present clients of a protocol.
    pub fn of(&self, protocol: ClientProtocol) -> Vec<Arc<RegisteredClient>> {
        let (now, state) = (wall(), self.lock());
        let clients = state.clients.iter().filter(|client| client.protocol == protocol);
        clients.filter(|client| client.until.is_none_or(|end| end > now)).cloned().collect()
    }

    /// Returns all clients, including those whose registration has ended.
    pub fn all(&self) -> Vec<Arc<RegisteredClient>> {
        self.lock().clients.clone()
    }

    /// Returns the keys that a client may use; none if it may use all.
    pub(crate) fn keys_of(&self, client: &RegisteredClient) -> BTreeSet<KeyId> {
        let state = self.lock();
        let mut entries = state.list.clients.iter().map(|entry| &entry.client);
        let entry = entries.find(|known| (known.keyring, &known.name) == (client.keyring, &client.name));
        entry.map(|known| known.keys.iter().copied().collect()).unwrap_or_default()
    }

    /// Returns the time at which the custodians last confirmed the list.
    pub(crate) fn confirmed(&self) -> WallTime {
        self.lock().list.confirmed
    }

    /// Reads the clients again.
    ///
    /// # Errors
    /// [`ServiceError::Refused`]; [`ServiceError::Unavailable`], also if too few custodians answered to open keys.
    pub async fn refresh(&self) -> Result<(), ServiceError> {
        let read = async { self.read(&*self.custodians.refresh().await?).await };
        read.await.inspect_err(|_| self.custodians.doubt())
    }

    async fn read(&self, custody: &Custody) -> Result<(), ServiceError> {
        // These clients stay registered, so that they get a temporary error. They can use no key without their keyring.
        let known = self.lock().list.clients.clone();
        let mut waiting = known.clone();
        waiting.retain(|entry| custody.unconfirmed.contains(&entry.client.keyring));
        let quorums: BTreeMap<KeyringId, &RootQuorums> =
            custody.keyrings.iter().map(|(id, keyring)| (*id, &keyring.root.quorums)).collect();
        if quorums.is_empty() {
            let unconfirmed = custody.unconfirmed.first().and_then(|id| custody.keyring(id).err());
            return Err(unconfirmed.unwrap_or(ServiceError::Refused));
        }
        let members: BTreeSet<NodeId> = quorums.values().flat_map(|quorums| quorums.members()).collect();
        let path = format!("/v1/documents/{}/clients", self.document);
        let read = move |session: &mut Session| session.get_json::<Clients>(&path);
        let enough = |nodes: &BTreeSet<NodeId>| quorums.values().all(|quorums| quorums.can_survey(nodes));
        let can_serve = |nodes: &BTreeSet<NodeId>| enough(nodes) && quorums.values().all(|all| all.can_open(nodes));
        let answers = self.ask(&members, can_serve, read).await;
        if !enough(&answers.nodes()) {
            return Err(answers.error(&members, enough));
        }
        let names: BTreeSet<(KeyringId, &str)> = answers
            .shown
            .values()
            .flat_map(|shown| &shown.clients)
            .map(|entry| (entry.client.keyring, entry.client.name.as_str()))
            .collect();
        let own = self.connections.identity().principal();
        let mut clients = Vec::new();
        for (keyring, name) in names {
            let Some(quorums) = quorums.get(&keyring) else {
                // The client is new. Once its custodians are known, the next attempt finds it.
                drop(self.custodians.keyring(&keyring).await);
                continue;
            };
            let is_meant = |entry: &&ClientEntry| (entry.client.keyring, entry.client.name.as_str()) == (keyring, name);
            let shown = answers.shown.iter().map(|(node, shown)| (*node, shown.clients.iter().find(is_meant)));
            let entry = registration(&shown.collect(), known.iter().find(is_meant), quorums);
            clients.extend(entry.filter(|entry| entry.client.gateways.contains(&own)));
        }
        let unconfirmed = waiting.first().map(|entry| custody.keyring(&entry.client.keyring));
        clients.extend(waiting);
        let names = self.names(&clients, &quorums).await;
        let issuers = self.issuers(&clients, answers.shown.values().flat_map(|shown| &shown.issuers));
        self.replace(ClientList { document: Some(self.document), confirmed: wall(), clients, names, issuers }).await;
        unconfirmed.transpose()?;
        if can_serve(&answers.nodes()) { Ok(()) } else { Err(answers.error(&members, can_serve)) }
    }

    /// Asks enough custodians, and all of them if these disagree.
    async fn ask<T: PartialEq + Send + 'static>(
        &self,
        members: &BTreeSet<NodeId>,
        is_enough: impl Fn(&BTreeSet<NodeId>) -> bool + Send + Sync,
        read: impl Fn(&mut Session) -> Result<T, ClientError> + Clone + Send + 'static,
    ) -> Answers<T> {
        let mut answers = self.connections.gather(members.clone(), TIMEOUT, is_enough, read.clone()).await;
        if answers.shown.values().zip(answers.shown.values().skip(1)).any(|(one, next)| one != next) {
            let all = self.connections.gather(members.clone(), DISPUTE_TIMEOUT, |nodes| nodes == members, read).await;
            answers.shown.extend(all.shown);
        }
        answers
    }

    /// Returns the clients' issuers. One node is enough to show an issuer, because custodians agreed on its fingerprint.
    fn issuers<'i>(
        &self,
        clients: &[ClientEntry],
        shown: impl Iterator<Item = &'i Issuer>,
    ) -> BTreeMap<BlobHash, Issuer> {
        let named: BTreeSet<BlobHash> = clients.iter().filter_map(|entry| entry.login.as_ref()?.terms.issuer).collect();
        let mut issuers = self.lock().list.issuers.clone();
        issuers.extend(shown.map(|issuer| (issuer.fingerprint(), issuer.clone())));
        issuers.retain(|fingerprint, _| named.contains(fingerprint));
        issuers
    }

    /// Returns the names of the keys to which clients are restricted. Protocols find the keys by them. Custodians decide by the
    /// keys' ids.
    async fn names(
        &self,
        clients: &[ClientEntry],
        quorums: &BTreeMap<KeyringId, &RootQuorums>,
    ) -> BTreeMap<KeyId, String> {
        let keys_of =
            |entry: &ClientEntry| entry.client.keys.iter().map(|key| (*key, entry.client.keyring)).collect::<Vec<_>>();
        let keys: BTreeMap<KeyId, KeyringId> = clients.iter().flat_map(keys_of).collect();
        let (mut names, is_recent) = {
            let state = self.lock();
            (state.list.names.clone(), state.named.is_some_and(|read| read.elapsed() < NAMES_AGE))
        };
        names.retain(|key, _| keys.contains_key(key));
        for (key, keyring) in keys {
            let Some(quorums) = quorums.get(&keyring).filter(|_| !is_recent || !names.contains_key(&key)) else {
                continue;
            };
            let asked = KeyQuery { id: Some(key.to_string()), ..KeyQuery::default() };
            let path = query(&format!("/v1/documents/{}/keys", self.document), &asked);
            let read = move |session: &mut Session| Ok(session.get_json::<Page<KeyEntry, KeyId>>(&path)?.entries);
            let enough = |nodes: &BTreeSet<NodeId>| quorums.can_survey(nodes) && quorums.can_open(nodes);
            let shown = self.ask(&quorums.members(), enough, read).await.shown.into_iter().collect();
            // If too few custodians answer, the last name stays.
            names.extend(name_of(shown, quorums).map(|name| (key, name)));
        }
        if !is_recent {
            self.lock().named = Some(Instant::now());
        }
        names
    }

    async fn replace(&self, list: ClientList) {
        let is_changed = {
            let mut state = self.lock();
            let is_changed = (&state.list.clients, &state.list.names) != (&list.clients, &list.names);
            if is_changed {
                tracing::info!(clients = list.clients.len(), "the registered clients have changed");
                state.clients = list.registered();
            }
            state.list = list.clone();
            is_changed
        };
        if !is_changed && self.path.exists() {
            return;
        }
        let path = self.path.clone();
        let written = tokio::task::spawn_blocking(move || write(&path, &list)).await;
        if let Err(error) = written.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::warn!("cannot write {}: {error}", self.path.display());
        }
    }
}

/// Returns the registration on which custodians agree that can open the client's keys.
///
/// While they disagree, the `known` one stays, with the credentials that enough of them still list. Custodians that are
/// too few to open a key can only remove credentials.
fn registration(
    shown: &BTreeMap<NodeId, Option<&ClientEntry>>,
    known: Option<&ClientEntry>,
    quorums: &RootQuorums,
) -> Option<ClientEntry> {
    let entries = || shown.iter().filter_map(|(node, entry)| Some((*node, (*entry)?)));
    if let Some(entry) = agreed(entries().collect(), |nodes| quorums.can_open(nodes)) {
        return Some(entry.clone());
    }
    let is_enough = match quorums.can_open(&shown.keys().copied().collect()) {
        true => RootQuorums::can_open,
        false => RootQuorums::can_vouch,
    };
    let is_listed = |lists: &dyn Fn(&NewClient) -> bool| {
        is_enough(quorums, &entries().filter(|(_, entry)| lists(&entry.client)).map(|(node, _)| node).collect())
    };
    let mut entry = known.filter(|_| is_listed(&|_| true))?.clone();
    let had_credentials = !entry.client.credentials.is_empty();
    entry.client.credentials.retain(|credential| is_listed(&|other| other.credentials.contains(credential)));
    (!had_credentials || !entry.client.credentials.is_empty()).then_some(entry)
}

/// Returns the name of a key on which enough of these custodians agree.
fn name_of(shown: Vec<(NodeId, Vec<KeyEntry>)>, quorums: &RootQuorums) -> Option<String> {
    let named = shown.into_iter().filter_map(|(node, keys)| Some((node, keys.into_iter().next()?.names.pop_first()?)));
    agreed(named.collect(), |nodes| quorums.can_open(nodes))
}

fn write(path: &std::path::Path, list: &ClientList) -> io::Result<()> {
    let (draft, mut file) = AtomicFile::create(path)?;
    file.write_all(&serde_json::to_vec(list).map_err(io::Error::other)?)?;
    draft.replace()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{ClientOperation, CommitteeSpec, Credential, KeyState};
    use keymesh_wire::ids::StatementId;

    use super::*;

    fn two_of_three() -> (Vec<NodeId>, RootQuorums) {
        let members: Vec<NodeId> = (0..3).map(|byte| NodeId::from_bytes([byte; 32])).collect();
        let committee = CommitteeSpec { members: members.clone(), threshold: 2, faults: 0 };
        (members, RootQuorums::new(vec![committee]).expect("sound"))
    }

    fn entry(keys: Vec<KeyId>, credentials: &[u8]) -> ClientEntry {
        let client = NewClient {
            keyring: KeyringId::from_bytes([3; 32]),
            name: "etcd".to_owned(),
            protocol: ClientProtocol::KmsV2,
            credentials: credentials.iter().map(|byte| Credential::Token(BlobHash::from_bytes([*byte; 32]))).collect(),
            gateways: vec![NodeId::from_bytes([4; 32])],
            keys,
            operations: vec![ClientOperation::Encrypt],
            hourly: 5,
            until: None,
            index: None,
        };
        ClientEntry {
            client,
            statement: StatementId::from_bytes([5; 32]),
            revoked_machines: BTreeSet::new(),
            login: None,
        }
    }

    #[test]
    fn one_custodian_neither_adds_nor_keeps_a_credential() {
        let (members, quorums) = two_of_three();
        let [old, both, new] = [&[1][..], &[1, 2], &[2]].map(|credentials| entry(Vec::new(), credentials));
        let counts = |shown: &[Option<&ClientEntry>], known| {
            registration(&members.iter().copied().zip(shown.iter().copied()).collect(), known, &quorums)
        };
        assert_eq!(counts(&[Some(&old), Some(&new), Some(&new)], Some(&old)).as_ref(), Some(&new));
        assert_eq!(counts(&[Some(&both), Some(&new)], Some(&both)).as_ref(), Some(&new), "the third is down");
        assert_eq!(counts(&[Some(&both), Some(&old)], Some(&old)).as_ref(), Some(&old));
        assert_eq!(counts(&[Some(&old), Some(&new)], Some(&old)), None);
        assert_eq!(counts(&[Some(&old), None, None], Some(&old)), None, "revoked");
        assert_eq!(counts(&[Some(&old), None], None), None, "invented");
    }

    #[test]
    fn one_custodian_cannot_rename_a_key() {
        let (members, quorums) = two_of_three();
        let key = |name: &str| KeyEntry {
            key: KeyId::from_bytes([1; 32]),
            keyring: KeyringId::from_bytes([2; 32]),
            names: BTreeSet::from([name.to_owned()]),
            state: KeyState::Active,
            erase_after: None,
            erasure_is_final: false,
            expires: None,
            erased_by: BTreeMap::new(),
            versions: Vec::new(),
            attributes: None,
            owner: None,
            missing_versions: 0,
            missing_attributes: false,
        };
        let name = |shown: [&str; 3]| {
            name_of(members.iter().copied().zip(shown.map(|name| vec![key(name)])).collect(), &quorums)
        };
        assert_eq!(name(["false", "disks", "disks"]).as_deref(), Some("disks"));
        assert_eq!(name(["false", "disks", "other"]), None);
    }

    #[test]
    fn a_list_reads_back_and_names_the_keys_of_its_clients() {
        let (known, unknown) = (KeyId::from_bytes([1; 32]), KeyId::from_bytes([2; 32]));
        let entry = entry(vec![known, unknown], &[]);
        let names = BTreeMap::from([(known, "seeds".to_owned())]);
        let list = ClientList {
            document: None,
            confirmed: WallTime(6),
            clients: vec![entry],
            names,
            issuers: BTreeMap::new(),
        };
        let read: ClientList = serde_json::from_slice(&serde_json::to_vec(&list).expect("JSON")).expect("a list");
        assert_eq!(read, list);
        assert_eq!(read.registered()[0].objects, BTreeSet::from(["seeds".to_owned(), unknown.to_string()]));
    }
}
