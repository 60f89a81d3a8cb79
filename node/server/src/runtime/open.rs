//! Opens a node's data on disk, before anything runs.
//!
//! Everything is read and verified. Data that other nodes can replace does not prevent a start: a damaged ciphertext is
//! erased and fetched again, a damaged share leaves the others usable, and every intact statement of a damaged store is
//! used ([`super::recover`]). Anything else ends the start with a [`DiskError`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{panic, thread};

use keymesh_advisor::conditions::lacks_a_share;
use keymesh_client::system::random_bytes;
use keymesh_mesh::replica::Stored;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::codec;
use keymesh_wire::ids::{DocumentId, MeshId, RequestId, StatementId};
use keymesh_wire::limits::STATEMENT_BYTES;
use keymesh_wire::membership;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;

use super::RuntimeError;
use super::addresses::own::reached_at;
use super::core::Disk;
use super::recover::{Loaded, kept_stores, open_store};
use crate::clock;
use crate::config::Config;
use crate::disk::audit_log::{AuditLog, Options, log_id};
use crate::disk::error::DiskError;
use crate::disk::{Batch, DataDir, Family, OpenedCiphertexts, RedbStore, Slots, Store, record_copies};
use crate::forward::{self, Forwarding};
use crate::node::addresses::Addresses;
use crate::node::auditor::Auditor;
use crate::node::custodian::Custodian;
use crate::node::lockouts::Lockouts;
use crate::node::metrics::Metrics;
use crate::node::record_copies::Keeper;
use crate::node::warnings::Warning;
use crate::node_key::{self, NodeKey};

/// Name of the file, next to the configuration, from which a new node reads the mesh's genesis.
pub(crate) const GENESIS_FILE: &str = "mesh.genesis";

/// A node's disk, opened and verified.
pub struct Opened {
    pub config: Config,
    pub identity: Arc<Identity>,
    /// The data from which the core is restored.
    pub stored: Stored,
    /// The storage for the core's batches.
    pub disk: Disk,
    pub audit: Auditor,
    /// Keeps copies of other nodes' audit records.
    pub keeper: Keeper,
    /// Sends copies of audit records to each collector of the configuration.
    pub forwarding: Vec<Forwarding>,
    /// The nodes' current addresses.
    pub addresses: Addresses,
    /// What the node remembers and limits as a custodian.
    pub custodian: Custodian,
    pub metrics: Arc<Metrics>,
    /// True if the node's data comes from a backup.
    pub is_restored: bool,
    /// Warnings for the operator.
    pub warnings: Vec<Warning>,
    /// Locks the data directory while the node runs.
    pub data: DataDir,
}

/// Key of the store's record of the mesh's first block, if an operator authenticated it.
pub(super) const FIRST_BLOCK: &str = "first-block";
/// Key of the store's record that the data comes from a backup.
pub(super) const RESTORED: &str = "restored";

/// Opens everything that `config` names.
///
/// # Errors
/// [`RuntimeError`].
pub fn open(config: Config) -> Result<Opened, RuntimeError> {
    let key = node_key::open(&config.key_file, None)?;
    open_with(config, &key)
}

/// Like [`open`], with the node's secrets from its key file.
///
/// # Errors
/// [`RuntimeError`].
pub fn open_with(config: Config, key: &NodeKey) -> Result<Opened, RuntimeError> {
    let identity = key.identity.clone();
    let data = DataDir::take(&config.data_dir)?;
    let whole_run = |what| Warning::lasting(what, |_| true);
    let mut warnings: Vec<Warning> = config.warnings().into_iter().map(whole_run).collect();
    let mut stored = Stored::default();
    let Loaded { store, mut statements, knows_mesh } = open_store(config.mesh, &data, &mut warnings)?;
    warnings.extend(kept_stores(&data)?);
    if !knows_mesh {
        import_genesis(&config, &store)?;
        recover_mesh(config.mesh, &data, &store)?;
        statements = 0;
        store.for_each(Family::Statements, &[], &mut |_| statements += 1)?;
    }
    // Both are read completely, which takes seconds for a large tenant.
    let (ciphertexts, archive) = thread::scope(|scope| {
        let archive = scope.spawn(|| data.archive());
        (data.ciphertexts(), archive.join().unwrap_or_else(|reason| panic::resume_unwind(reason)))
    });
    let OpenedCiphertexts { ciphertexts, warnings: unreadable } = ciphertexts?;
    let archive = archive?;
    warnings.extend(unreadable.into_iter().map(Warning::from));
    let is_restored = store.meta(RESTORED)?.is_some();
    stored.first_block = first_block(&store)?;
    let slots = key.open_shares(&data)?;
    read_shares(&slots, &mut stored, &mut warnings)?;

    let metrics = Arc::new(Metrics::default());
    metrics.statements.store(statements as u64, std::sync::atomic::Ordering::Relaxed);
    let custodian = Custodian::new(config.clock_max_difference);
    let id = log_id(&config.mesh, &identity.principal());
    let (options, lockouts, now) =
        (Options { queue: config.limits.request_queue, ..Options::new(id) }, Lockouts::default(), clock::wall());
    // Receipts, used approvals and hourly counts come from the log, so the node must not serve before it has read them.
    let log = AuditLog::open_reading(&data.audit_dir(), &options, &mut |payload| {
        if let Ok(record) = codec::decode::<AuditRecord>(payload, AuditRecord::LIMIT) {
            custodian.memory.load_record(&record, now);
            lockouts.note(&record, || None);
        }
    })?;
    if let Some(torn) = log.torn_tail() {
        let (file, offset) = (torn.file.display(), torn.offset);
        tracing::warn!(
            "{file}: removed an incomplete record at offset {offset}, as after a power cut; nothing acknowledged was \
             lost"
        );
    }
    let (forwarders, forwarding) = forward::begin(&config.forward, &config.name, &metrics, data.path(), log.head().seq);
    let mut audit = Auditor::new(log, data.audit_dir(), id, forwarders, metrics.clone());
    audit.lockouts = lockouts;
    let mut start = AuditRecord::new(
        AuditKind::Start,
        Outcome::Allowed,
        clock::wall(),
        identity.principal(),
        RequestId::from_bytes(random_bytes()),
    );
    start.reason = Some(format!("keymesh {}", env!("CARGO_PKG_VERSION")));
    audit.record_blocking(&start)?;
    let keeper = Keeper::new(data.copies_dir(), record_copies::log_id(&config.mesh, &identity.principal()));
    let own = reached_at(&config, &data.addresses(), &identity.principal(), &mut warnings)?;
    let config = Config { advertise: own.first, ..config };
    let reached_at = config.reachable.then_some(own);
    let addresses = Addresses::open(data.addresses(), identity.clone(), config.mesh, reached_at);
    let (store, archive) = (Arc::new(store), Arc::new(archive));
    let disk = Disk { store, archive, slots, ciphertexts: Arc::new(ciphertexts), mesh: data.mesh_copy() };
    Ok(Opened {
        config,
        identity,
        stored,
        disk,
        audit,
        keeper,
        forwarding,
        addresses,
        custodian,
        metrics,
        is_restored,
        warnings,
        data,
    })
}

/// Returns the first block of the mesh that an operator authenticated.
fn first_block(store: &RedbStore) -> Result<Option<StatementId>, DiskError> {
    let stored = store.meta(FIRST_BLOCK)?;
    Ok(stored.and_then(|bytes| Some(StatementId::from_bytes(bytes.try_into().ok()?))))
}

/// Reads the mesh's genesis from its file on the first start. If there is no file, restoring the replica reports what
/// is missing.
fn import_genesis(config: &Config, store: &RedbStore) -> Result<(), RuntimeError> {
    let Some(path) = genesis_file(config) else { return Ok(()) };
    let wrong = |what: String| RuntimeError::Genesis { path: path.clone(), what };
    let bytes = std::fs::read(&path).map_err(|error| wrong(error.to_string()))?;
    let statement = read_genesis(&bytes, config.mesh).map_err(wrong)?;
    let mut batch = Batch::new();
    batch.put_statement(statement.document(), statement.id(), statement.bytes());
    store.commit(&batch)?;
    tracing::info!(path = %path.display(), mesh = %config.mesh, "read the mesh's genesis");
    Ok(())
}

/// Reads the mesh's document from its copy if the store was lost, because the node must know its peers to get the rest
/// from them. Omits invalid statements, and statements whose parents are missing.
fn recover_mesh(mesh: MeshId, data: &DataDir, store: &RedbStore) -> Result<(), RuntimeError> {
    let mut known = BTreeSet::new();
    store.for_each(Family::Statements, DocumentId::from(mesh).as_bytes(), &mut |record| {
        known.extend(CheckedStatement::from_history(&record.value).map(|statement| statement.id()));
    })?;
    let mut batch = Batch::new();
    for bytes in data.mesh_copy().read()? {
        let Ok(statement) = CheckedStatement::from_history(&bytes) else { continue };
        let grounded = statement.parents().iter().all(|parent| known.contains(parent));
        if statement.document() == DocumentId::from(mesh) && grounded && known.insert(statement.id()) {
            batch.put_statement(statement.document(), statement.id(), statement.bytes());
        }
    }
    if !batch.is_empty() {
        store.commit(&batch)?;
        tracing::warn!(%mesh, "the store is new; the list of nodes was read from mesh.copy, and the rest comes from \
                               other nodes");
    }
    Ok(())
}

/// Reads the genesis from the contents of a file: its envelope, as bytes or as base64 text.
fn read_genesis(bytes: &[u8], mesh: MeshId) -> Result<CheckedStatement, String> {
    if bytes.len() > 4 * STATEMENT_BYTES {
        return Err("too long to be a statement".to_owned());
    }
    let genesis = membership::read_genesis(bytes.to_vec()).map_err(|error| error.to_string())?;
    let begins = MeshId::from(genesis.id());
    if begins == mesh { Ok(genesis) } else { Err(format!("it is the genesis of {begins}")) }
}

/// Returns the path of the genesis file. It is next to the configuration file, in the directory that contains the data
/// directory or the key.
fn genesis_file(config: &Config) -> Option<PathBuf> {
    let folders = [config.key_file.parent(), config.data_dir.parent(), Some(&config.data_dir)];
    let here = |folder: &Path| if folder.as_os_str().is_empty() { PathBuf::from(".") } else { folder.to_path_buf() };
    folders.into_iter().flatten().map(|folder| here(folder).join(GENESIS_FILE)).find(|path| path.is_file())
}

fn read_shares(slots: &Slots, stored: &mut Stored, warnings: &mut Vec<Warning>) -> Result<(), DiskError> {
    for name in slots.names()? {
        match slots.get(&name) {
            Ok(Some(share)) => stored.shares.push((name, share)),
            Ok(None) => {}
            Err(error @ DiskError::SlotDamaged { .. }) => {
                warnings.push(Warning::lasting(error.to_string(), |node| lacks_a_share(&node.view())));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
