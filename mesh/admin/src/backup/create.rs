//! Writes a backup while the nodes run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use keymesh_mesh::state::Document;
use keymesh_wire::backup::{RECIPIENTS, Record};
use keymesh_wire::ids::{BlobHash, TenantId};
use keymesh_wire::rfc3339;
use keymesh_wire::sealing::SealingPublic;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::WallTime;

use crate::backup::contents::describe;
use crate::backup::file::{BackupWriter, Recipient};
use crate::backup::last_backups::{LastBackups, Tenants};
use crate::error::AdminError;
use crate::report::backup::{BackedUpDocument, BackupReport, Beginning, MissingCause};
use crate::session::env::{Door, Env};
use crate::session::holder_exchange::read_card;
use crate::session::snapshot::{Snapshot, Source, needed_ciphertexts};
use crate::session::tenant_lookup;
use crate::text::format::count;
use crate::warning::WarningKind;

/// A backup to write.
#[derive(Debug, Clone, Default)]
pub struct NewBackup {
    /// A new file, or a directory for one whose name contains the time.
    pub file: PathBuf,
    /// The cards of the holders who can open it.
    pub to: Vec<PathBuf>,
    /// The names or ids of tenants to leave out.
    pub without: Vec<String>,
    /// The configuration of the node whose key reads the documents, unless the user's key does.
    pub config: Option<PathBuf>,
}

/// Writes the backup. Calls `source` after checking the arguments, because it may ask for a passphrase.
pub fn write<'e>(
    env: &Env,
    create: &NewBackup,
    source: impl FnOnce() -> Result<Source<'e>, AdminError>,
) -> Result<BackupReport, AdminError> {
    let file = &match create.file.is_dir() {
        true => create.file.join(format!("{}.backup", file_time(env.now()))),
        false => create.file.clone(),
    };
    ensure_new(file)?;
    let recipients = recipients(&create.to)?;
    let source = source()?;
    let mut places = source.documents()?;
    let named = env.tenant_flag().map(|_| tenant_lookup::tenant_id(env, None)).transpose()?;
    if let Some(tenant) = named {
        places.retain(|document, _| *document == tenant.into() || *document == source.mesh.into());
        if places.len() < 2 {
            return Err(
                AdminError::usage(format!("no node that answered stores {tenant}")).hint("start one of its nodes")
            );
        }
    }
    let (time, key) = (env.now(), source.signer().principal());
    let last = LastBackups::beside(create.config.as_deref().unwrap_or(env.context_path()?))?;
    let mut tenants = match named {
        Some(tenant) => Tenants::from([(tenant, String::new())]),
        None => expected(env, create, last.of(&key)),
    };
    let expected: Vec<TenantId> = tenants.keys().copied().collect();
    let mut backup = BackupWriter::create(file, &recipients)?;
    let version = env!("CARGO_PKG_VERSION").to_owned();
    backup.add(Record::Begin {
        mesh: source.mesh,
        time,
        version,
        level: LEVEL,
        expected: expected.clone(),
        unread: None,
    })?;
    let (mut documents, mut unreadable, mut holders) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let mut retired = BTreeSet::new();
    for (document, doors) in places {
        match source.read(document, &doors)? {
            Some(snapshot) if create.leaves_out(&snapshot.document) => {}
            Some(snapshot) => {
                retired
                    .extend(snapshot.document.tenant().filter(|tenant| tenant.has_ended()).map(|tenant| tenant.tenant));
                let sets = snapshot.document.tenant().into_iter().flat_map(|tenant| tenant.recovery_sets.values());
                holders.extend(sets.flat_map(|set| &set.holders.holders).map(|one| (one.name.clone(), one.sealing)));
                let saved = save(&mut backup, &source, snapshot, &doors)?;
                env.progress(format!("{}: {}", saved.name, count(saved.statements, "statement")));
                documents.push(saved);
            }
            None if named.is_some() => {
                return Err(AdminError::usage(format!("this key may not read {document}"))
                    .hint("use the key of one of its admins (--as KEYFILE)"));
            }
            None => {
                unreadable.insert(document);
            }
        }
    }
    let bytes = backup.finish()?;
    let beginning = Beginning { mesh: source.mesh, time, expected, unread: None };
    let mut report = BackupReport {
        unreadable_tenants: Some(unreadable.len()),
        without_hybrid_key: recipients.iter().filter(|one| one.hybrid.is_none()).map(|one| one.name.clone()).collect(),
        namesakes: namesakes(&recipients, &holders),
        recipients: recipients.into_iter().map(|recipient| recipient.name).collect(),
        bytes: Some(bytes),
        ..BackupReport::new(file, beginning, documents, env.now())
    };
    for missing in &mut report.missing {
        let is_refused = unreadable.contains(&missing.tenant.into());
        missing.cause = if is_refused { MissingCause::NoRight } else { MissingCause::NoNode };
        if let Some(name) = tenants.get(&missing.tenant).filter(|name| !name.is_empty()) {
            missing.name.clone_from(name);
        }
    }
    if named.is_none() {
        let contained = report.documents.iter().filter(|document| document.document != source.mesh.into());
        tenants
            .extend(contained.map(|document| (document.document.into(), document.tenant.clone().unwrap_or_default())));
        // Operators may remove the nodes of a retired tenant.
        tenants.retain(|tenant, _| !retired.contains(tenant));
        if let Err(error) = last.save(key, tenants) {
            env.warn(WarningKind::File, format_args!("the next backup will not notice if it lacks a tenant: {error}"));
        }
    }
    Ok(report)
}

impl NewBackup {
    /// Returns true if the user leaves out this document.
    fn leaves_out(&self, document: &Document) -> bool {
        document.tenant().is_some_and(|tenant| self.is_left_out(&tenant.tenant, &tenant.name))
    }

    fn is_left_out(&self, tenant: &TenantId, name: &str) -> bool {
        self.without.iter().any(|without| *without == name || *without == tenant.to_string())
    }
}

/// Returns the tenants that a backup should contain: those in the `last` one and, for a user's key, that of the context.
fn expected(env: &Env, create: &NewBackup, last: Tenants) -> Tenants {
    let mut tenants = last;
    if let Some(tenant) = env.context.tenant.filter(|_| create.config.is_none()) {
        tenants.entry(tenant).or_default();
    }
    for (name, tenant) in &env.context.tenants {
        tenants.entry(*tenant).and_modify(|known| known.clone_from(name));
    }
    tenants.retain(|tenant, name| !create.is_left_out(tenant, name));
    tenants
}

/// Returns a time for the name of a file, as in `2027-01-31T020000Z`.
fn file_time(time: WallTime) -> String {
    rfc3339::format(time).replace(':', "")
}

/// Returns an error if a file exists.
pub(super) fn ensure_new(file: &Path) -> Result<(), AdminError> {
    match file.exists() {
        true => Err(AdminError::usage(format!("{} exists already", file.display())).hint("name a new file")),
        false => Ok(()),
    }
}

/// Reads the holders' cards.
pub(super) fn recipients(cards: &[PathBuf]) -> Result<Vec<Recipient>, AdminError> {
    let mut found: BTreeMap<SealingPublic, Recipient> = BTreeMap::new();
    for path in cards {
        let card = read_card(path)?;
        let key = SealingPublic::from_bytes(card.sealing)
            .map_err(|error| AdminError::content(path, "the card of a recovery holder", error))?;
        let hybrid = card.hybrid.or_else(|| found.remove(&key)?.hybrid);
        found.insert(key, Recipient { name: card.name, key, hybrid });
    }
    if found.len() > RECIPIENTS {
        return Err(AdminError::usage(format!("a backup can have at most {RECIPIENTS} recipients")));
    }
    Ok(found.into_values().collect())
}

/// Returns the recipients that have the name of a recovery holder, but the key of no holder with this name.
fn namesakes(recipients: &[Recipient], holders: &BTreeSet<(String, [u8; 32])>) -> Vec<String> {
    let is_namesake = |one: &&Recipient| {
        holders.iter().any(|(name, _)| *name == one.name) && !holders.contains(&(one.name.clone(), *one.key.as_bytes()))
    };
    recipients.iter().filter(is_namesake).map(|one| one.name.clone()).collect()
}

/// Writes a document and the ciphertexts that it needs.
fn save(
    backup: &mut BackupWriter,
    source: &Source<'_>,
    snapshot: Snapshot,
    doors: &[Door],
) -> Result<BackedUpDocument, AdminError> {
    let Snapshot { document, node, digest, audit, mut reader, outdated } = snapshot;
    let id = document.id();
    let is_same = data_encoding::HEXLOWER.encode(&document.shown_digest()) == digest;
    backup.add(Record::Document { document: id, node, digest, audit, is_outdated: outdated.is_some() })?;
    for entry in document.graph().entries() {
        backup.add(Record::Statement { envelope: entry.statement.bytes().to_vec() })?;
    }
    let mut missing = needed_ciphertexts(&document);
    let needed = missing.len();
    reader.find_ciphertexts(&mut missing, |bytes| backup.add(Record::Ciphertext { bytes }))?;
    // A ciphertext may not have reached this node yet.
    for door in doors {
        if missing.is_empty() {
            break;
        }
        let Ok(mut reader) = source.open(id, door) else { continue };
        for hash in missing.clone() {
            if let Ok(bytes) = reader.ciphertext(hash) {
                add_ciphertext(backup, &mut missing, bytes)?;
            }
        }
    }
    Ok(BackedUpDocument { outdated, ..describe(&document, needed - missing.len(), &missing, is_same) })
}

/// Adds a ciphertext if it is missing.
fn add_ciphertext(
    backup: &mut BackupWriter,
    missing: &mut BTreeSet<BlobHash>,
    bytes: Vec<u8>,
) -> Result<(), AdminError> {
    if missing.remove(&BlobHash::of(&bytes)) { backup.add(Record::Ciphertext { bytes }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::document::key_of;

    #[test]
    fn a_recipient_with_only_the_name_of_a_recovery_holder_is_found() {
        let key = |name: &str| *key_of(name).sealing().public().as_bytes();
        let recipient = |name: &str, of: &str| Recipient {
            name: name.into(),
            key: SealingPublic::from_bytes(key(of)).expect("a key"),
            hybrid: None,
        };
        let holders = ["ann", "bob"].map(|name| (name.to_owned(), key(name))).into();
        let recipients = [recipient("ann", "other"), recipient("bob", "bob"), recipient("safe", "safe")];
        assert_eq!(namesakes(&recipients, &holders), ["ann"]);
    }
}
