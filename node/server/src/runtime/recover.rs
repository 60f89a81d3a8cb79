//! Opens a store that is damaged, or older than what the node acknowledged.
//!
//! A node starts in both cases. It uses every intact statement in the file, and gets the rest from other nodes.
//! Refusing to start would not help: after a restore from backups, every node of the mesh is in this state, and each
//! would wait for the others. Two rules make this safe:
//!
//! - Nothing is deleted. A damaged file stays next to the new store, because other nodes may not have its contents.
//! - A custodian contributes nothing before its committee confirms that it has its own newest statements
//!   ([`keymesh_mesh::replica`], fencing), so it never votes twice.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use keymesh_mesh::state::assembly::assemble;
use keymesh_wire::ids::{DocumentId, MeshId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;

use crate::disk::error::DiskError;
use crate::disk::redb_store::RolledBack;
use crate::disk::store::statement_of_key;
use crate::disk::{Batch, DataDir, Family, Record, RedbStore, Store};
use crate::node::warnings::Warning;

/// The level in the store's header. Its format has never changed.
const STORE_LEVEL: u32 = 1;

/// Time for which operators see the warning that the store was older.
const ROLLBACK_WARNING_TIME: Millis = Millis::seconds(24 * 3600);

/// A store that was verified.
pub(crate) struct Loaded {
    pub store: RedbStore,
    /// The number of statements in it.
    pub statements: usize,
    /// True if they include statements of the mesh's own document.
    pub knows_mesh: bool,
}

/// Opens the store and verifies all statements. Adds warnings for the operator to `warnings`.
///
/// # Errors
/// [`DiskError`] if the store belongs to another mesh or a newer program, or cannot be read.
pub(crate) fn open_store(mesh: MeshId, data: &DataDir, warnings: &mut Vec<Warning>) -> Result<Loaded, DiskError> {
    let own = DocumentId::from(mesh);
    let (mut statements, mut knows_mesh) = (0, false);
    let opened = data.store_reading(mesh, STORE_LEVEL, &mut |family, key, _| {
        if family == Family::Statements {
            knows_mesh |= key.starts_with(own.as_bytes());
            statements += 1;
        }
    });
    let store = match opened {
        Ok(store) => {
            let Some(rolled_back) = store.rolled_back() else { return Ok(Loaded { store, statements, knows_mesh }) };
            add_newer(data, &store)?;
            warnings.push(Warning::shown_for(ROLLBACK_WARNING_TIME, older(data, rolled_back)));
            store
        }
        Err(DiskError::StoreDamaged { path, what }) => {
            let found = with_ancestors(data.salvage()?);
            let count = found.len();
            let kept = data.replace_store(mesh, STORE_LEVEL, found)?;
            tracing::warn!(
                "{}: the store was damaged ({what}); this node read {count} statements from it and gets the rest from \
                 other nodes; the damaged file is now {}",
                path.display(),
                kept.display()
            );
            data.store(mesh, STORE_LEVEL)?
        }
        Err(error) => return Err(error),
    };
    (statements, knows_mesh) = (0, false);
    store.for_each(Family::Statements, &[], &mut |record| {
        knows_mesh |= record.key.starts_with(own.as_bytes());
        statements += 1;
    })?;
    Ok(Loaded { store, statements, knows_mesh })
}

/// Returns a warning for each damaged store that is still there, with what to do about it.
pub(crate) fn kept_stores(data: &DataDir) -> Result<Vec<Warning>, DiskError> {
    let warning = |kept: PathBuf| {
        let what = format!(
            "{} is a damaged store, from which this node has read the intact statements; keep it until `keymesh \
             digest` shows every tenant of this node, equal on all nodes, and then delete it",
            kept.display()
        );
        Warning::lasting(what, move |_| kept.exists())
    };
    Ok(data.kept_stores()?.into_iter().map(warning).collect())
}

fn older(data: &DataDir, RolledBack { found, acknowledged }: RolledBack) -> String {
    format!(
        "{}: the store was rolled back to commit {found} of {acknowledged}, as after a restore from a copy; this node \
         gets the missing data from other nodes; if those were restored, too, the newest changes are lost, so check \
         with `keymesh revocation status` that recent revocations are still there",
        data.path().display()
    )
}

/// Adds the statements in the file that the last intact commit lacks.
fn add_newer(data: &DataDir, store: &RedbStore) -> Result<(), DiskError> {
    let mut batch = Batch::new();
    for Record { key, value } in with_ancestors(data.salvage()?) {
        if store.get(Family::Statements, &key)?.is_none() {
            batch.put(Family::Statements, key, value);
        }
    }
    store.commit(&batch).map(drop)
}

/// Omits statements whose ancestors are missing, because a document cannot be read with them. Gossip delivers them
/// again, with their ancestors.
fn with_ancestors(found: Vec<Record>) -> Vec<Record> {
    let mut documents: BTreeMap<DocumentId, Vec<CheckedStatement>> = BTreeMap::new();
    for statement in found.iter().filter_map(|record| CheckedStatement::from_own_store(&record.value).ok()) {
        documents.entry(statement.document()).or_default().push(statement);
    }
    let mut usable: BTreeSet<StatementId> = BTreeSet::new();
    for statements in documents.into_values() {
        let ids: Vec<StatementId> = statements.iter().map(CheckedStatement::id).collect();
        if let Some(assembled) = assemble(statements) {
            let orphans: BTreeSet<StatementId> = assembled.orphans.iter().map(CheckedStatement::id).collect();
            usable.extend(ids.into_iter().filter(|id| !orphans.contains(id)));
        }
    }
    found
        .into_iter()
        .filter(|record| statement_of_key(&record.key).is_some_and(|(_, id)| usable.contains(&id)))
        .collect()
}
