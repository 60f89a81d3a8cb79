//! Merges continuous backups, backup files, directories of nodes and running nodes into one backup file.
//!
//! Statements are signed and only accumulate, so the union is at least as good as each source. Merging first leaves one
//! path for verifying, testing and restoring, and gives all new nodes the same data. The file cannot say which branch
//! of a fork counts, so it may have to omit the other one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use keymesh_advisor::situation::is_given_up;
use keymesh_client::holder::HolderSecret;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::backup::Record;
use keymesh_wire::backup::segment::{Entry, Series};
use keymesh_wire::body::KeyState;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, NodeId, StatementId, TenantId, VersionId};
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::WallTime;

use super::contents::{self, describe};
use super::create::{ensure_new, recipients};
use super::file::{BackupReader, BackupWriter, Recipient};
use super::history::{Folded, History};
use super::segments::{Objects, SegmentReader};
use super::union::Union;
use super::{audit_records, cutoff, destinations, previous_nodes};
use crate::error::{AdminError, ErrorKind};
use crate::report::backup::{BackedUpDocument, BackupReport, Beginning, MissingCause};
use crate::report::merged::{CheckedMerge, MergeReport, SourceReport};
use crate::report::old_versions::root_of;
use crate::session::change_set::name_of;
use crate::session::env::Env;
use crate::session::freshness::adds_version;
use crate::session::snapshot;
use crate::session::snapshot::needed_ciphertexts;
use crate::text::format::{count, path_text};

/// Maximum number of damaged objects and gaps that are named for one source.
const MAX_NAMED: usize = 10;

/// Passes the objects in a node's directory to its argument.
pub(crate) type DirectoryReader = Box<dyn Fn(&mut dyn FnMut(Entry)) -> Result<(), String>>;

/// A place with data of the mesh.
pub enum Source {
    /// A directory or a bucket to which nodes back up.
    Segments(Box<dyn Objects>),
    File(PathBuf),
    NodeDirectory(PathBuf, DirectoryReader),
    /// All nodes of the context that answer, as far as the user's key may read them.
    RunningNodes,
}

/// The user's decisions about the content of the sources.
#[derive(Debug, Clone, Default)]
pub struct Choices {
    /// The blocks and restores to follow at forks.
    pub follow: Vec<StatementId>,
    /// The tenants to ignore.
    pub without: Vec<TenantId>,
    /// The destinations of continuous backups that no longer exist, or `all`.
    pub lost: Vec<String>,
    /// The new nodes of a restore that has begun. It is ignored, with everything after it.
    pub before_restore_on: BTreeSet<NodeId>,
}

/// A merge to carry out.
#[derive(Default)]
pub struct Merge {
    pub sources: Vec<Source>,
    /// The keys that open the sources. They also open the result.
    pub secrets: Vec<HolderSecret>,
    /// The cards of further holders who can open the result.
    pub to: Vec<PathBuf>,
    pub choices: Choices,
    /// A new file for the audit records.
    pub audit: Option<PathBuf>,
}

/// Writes the union of all sources to the new file `out`. A source that fails makes the report incomplete, but stops nothing.
pub fn write(env: &Env, merge: &Merge, out: &Path) -> Result<MergeReport, AdminError> {
    write_checked(env, merge, out, Purpose::Test).map(|checked| checked.merged)
}

/// The use of a merged file.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// An unread destination is a failure.
    Restore,
    /// An unread destination is a warning.
    Test,
    /// Other destinations are left out on purpose.
    TestAlone,
}

/// Like [`write`], and also reports what a restore would lose.
#[doc(hidden)]
pub fn write_checked(env: &Env, merge: &Merge, out: &Path, purpose: Purpose) -> Result<CheckedMerge, AdminError> {
    [out].into_iter().chain(merge.audit.as_deref()).try_for_each(ensure_new)?;
    let recipients = all_recipients(merge)?;
    let mut backup = BackupWriter::create(out, &recipients)?;
    let mut gathered = Gathered::read(env, merge);
    let history = gathered.fold(env, &merge.choices)?;
    let Gathered { union, mut failures, mut warnings, mut expected, unreadable } = gathered;
    expected.extend(env.context.tenant);
    let expected: Vec<TenantId> =
        expected.into_iter().filter(|tenant| !merge.choices.without.contains(tenant)).collect();

    // Each document is complete up to this time.
    let time = history.documents.iter().filter_map(|folded| folded.reach).min().or_else(|| last_block_time(&history));
    let (mesh, time, version) =
        (history.mesh, time.unwrap_or_default().min(env.now()), env!("CARGO_PKG_VERSION").to_owned());
    let doubt = history.documents.first().and_then(|mesh| previous_nodes::unknown_to(env, &mesh.document, &[]));
    let unread = union.destinations.unread(&history, doubt.is_some(), &merge.choices.lost);
    backup.add(Record::Begin {
        mesh,
        time,
        version,
        level: LEVEL,
        expected: expected.clone(),
        unread: Some(unread.clone()),
    })?;
    let documents = history.documents.iter().map(|folded| save(&mut backup, folded, &union));
    let documents = documents.collect::<Result<Vec<_>, _>>()?;
    if let Some(path) = &merge.audit {
        warnings.extend(audit_records::write(path, &union, &history)?);
    }
    let bytes = backup.finish()?;

    let unread_places = unread.iter().map(|place| destinations::describe(place));
    match purpose {
        Purpose::Restore => failures.extend(unread_places),
        Purpose::Test => warnings.extend(unread_places),
        Purpose::TestAlone => {}
    }
    warnings.extend(doubt);
    warnings.extend(gaps(&union, &history));
    warnings.extend(history.warnings.iter().cloned());
    failures.extend(incomplete(&history));
    warnings.extend(history.documents.iter().filter_map(|folded| rejected_versions(&folded.document, &union)));
    let mut backup =
        BackupReport::new(out, Beginning { mesh, time, expected, unread: Some(unread) }, documents, env.now());
    backup.missing.iter_mut().for_each(|missing| missing.cause = MissingCause::NoSource);
    let is_missing = |tenant: &&TenantId| history.documents.iter().all(|one| one.document.id() != (**tenant).into());
    backup.unreadable_tenants = Some(unreadable.iter().filter(is_missing).count());
    backup.complete &= failures.is_empty();
    backup.without_hybrid_key =
        recipients.iter().filter(|one| one.hybrid.is_none()).map(|one| one.name.clone()).collect();
    (backup.bytes, backup.recipients) = (Some(bytes), recipients.into_iter().map(|one| one.name).collect());
    let audit = merge.audit.as_deref().map(path_text);
    let has_segments = union.parts.iter().any(|part| part.run.is_some());
    let cutoffs = history.documents.iter().filter(|_| has_segments).map(cutoff::of).collect();
    let merged = MergeReport { sources: sources(&union, &history), cutoffs, failures, warnings, audit, backup };
    Ok(CheckedMerge::new(merged, unrecoverable_versions(&union, &history, env.now())))
}

/// Returns the versions that recovery holders cannot open, except those that admins gave up.
fn unrecoverable_versions(union: &Union, history: &History, now: WallTime) -> Vec<VersionId> {
    let mut lost = Vec::new();
    for tenant in history.documents.iter().filter_map(|folded| folded.document.tenant()) {
        let given_up = Vec::from_iter(tenant.roots.keys().copied().filter(|root| is_given_up(tenant, root)));
        for key in tenant.keys.values().filter(|key| key.state < KeyState::Destroyed) {
            let wanted = key.versions.iter().filter(|version| {
                !tenant.has_version_ended(key, version, now)
                    && given_up.iter().all(|root| root_of(tenant, key, version) != Some(*root))
            });
            let closed =
                wanted.filter(|version| !tenant.can_recover(key, version, |hash| union.ciphertexts.contains_key(hash)));
            lost.extend(closed.map(|version| version.wrapped.version));
        }
    }
    lost
}

fn all_recipients(merge: &Merge) -> Result<Vec<Recipient>, AdminError> {
    let mut all = recipients(&merge.to)?;
    for (number, secret) in (1..).zip(&merge.secrets) {
        let (key, hybrid) = (secret.sealing().public(), Some(secret.hybrid().public().clone()));
        let name = if merge.secrets.len() == 1 {
            "your holder's key".to_owned()
        } else {
            format!("your holder's key {number}")
        };
        if all.iter().all(|known| known.key != key) {
            all.push(Recipient { name, key, hybrid });
        }
    }
    Ok(all)
}

/// The data of all sources, and the problems with them.
#[derive(Default)]
pub(super) struct Gathered {
    pub union: Union,
    /// The problems that may hide intact data.
    pub failures: Vec<String>,
    pub warnings: Vec<String>,
    /// The tenants that files should have, and those that running nodes failed to show.
    expected: BTreeSet<TenantId>,
    /// The tenants on running nodes that the key may not read.
    unreadable: BTreeSet<TenantId>,
}

impl Gathered {
    pub(super) fn read(env: &Env, merge: &Merge) -> Self {
        let reader = SegmentReader::new(&merge.secrets, env.mesh().ok());
        Self::read_by(env, merge, if merge.audit.is_some() { reader.with_audit() } else { reader })
    }

    pub(super) fn read_by(env: &Env, merge: &Merge, reader: SegmentReader) -> Self {
        let mut gathered = Self::default();
        for source in &merge.sources {
            let failure = match source {
                Source::Segments(objects) => {
                    gathered.add_segments(env, &reader, &**objects);
                    None
                }
                Source::File(path) => gathered.add_file(path, &merge.secrets).err().map(|error| error.to_string()),
                Source::NodeDirectory(path, read) => {
                    let part = gathered.union.begin(&path_text(path), None, None);
                    read(&mut |entry| gathered.union.add(part, entry)).err()
                }
                Source::RunningNodes => {
                    let problems = gathered.add_running_nodes(env).unwrap_or_else(|error| vec![error.to_string()]);
                    gathered.warnings.extend(problems.into_iter().map(|why| format!("running nodes: {why}")));
                    None
                }
            };
            gathered.failures.extend(failure);
        }
        gathered
    }

    /// Folds the union. If that fails, the error includes the problems of the sources.
    pub(super) fn fold(&mut self, env: &Env, choices: &Choices) -> Result<History, AdminError> {
        if self.union.statements.is_empty() && !self.failures.is_empty() {
            return Err(AdminError::new(ErrorKind::NotFound, self.failures.join("; ")));
        }
        env.progress(format_args!("verifying {}", count(self.union.statements.len(), "statement")));
        History::of(&mut self.union, env.mesh().ok(), choices, env.now())
            .map_err(|error| self.failures.iter().fold(error, AdminError::hint))
    }

    pub(super) fn add_segments(&mut self, env: &Env, reader: &SegmentReader, objects: &dyn Objects) {
        let (unused, source) = (reader.read(env, objects, &mut self.union), objects.name());
        self.failures.extend(unused.failures.iter().map(|why| format!("{source}: {why}")));
        let damaged = unused.damaged.iter().map(|(name, why)| format!("{source}: {name} is damaged: {why}"));
        self.warnings.extend(abridged(damaged.collect(), &format!("{source}: more objects are damaged")));
    }

    /// Adds a backup file up to its first damage.
    fn add_file(&mut self, path: &Path, secrets: &[HolderSecret]) -> Result<(), AdminError> {
        let mut backup = BackupReader::open_with_any(path, secrets)?;
        let Beginning { mesh, time, expected, unread } = contents::begin(&mut backup)?;
        self.union.destinations.add_file(unread);
        self.expected.extend(expected);
        let mut part = None;
        while let Some(record) = backup.next_record()? {
            let entry = match record {
                Record::Document { node, .. } => {
                    part = Some(self.union.begin(&path_text(path), Some((mesh, node)), Some(time)));
                    continue;
                }
                Record::Statement { envelope } => Entry::Statement(envelope),
                Record::Ciphertext { bytes } => Entry::Ciphertext(bytes),
                Record::Begin { .. } => return Err(backup.invalid("it begins twice")),
            };
            self.union.add(part.ok_or_else(|| backup.invalid("an entry belongs to no document"))?, entry);
        }
        Ok(())
    }

    /// Adds the documents of each node that answers. Returns the problems with single nodes.
    fn add_running_nodes(&mut self, env: &Env) -> Result<Vec<String>, AdminError> {
        let (nodes, mut problems) = (snapshot::Source::all_nodes(env)?, Vec::new());
        for (document, doors) in nodes.documents()? {
            for door in doors {
                let now = env.now();
                let mut snapshot = match nodes.read_from(document, &door) {
                    Ok(snapshot) => snapshot,
                    Err(error) if error.code() == Some(Code::Refused) => {
                        self.unreadable.insert(document.into());
                        continue;
                    }
                    Err(error) => {
                        self.expected.extend((document != nodes.mesh.into()).then(|| TenantId::from(document)));
                        problems.push(format!("{} did not show {document}: {error}", door.name));
                        continue;
                    }
                };
                let part =
                    self.union.begin(&format!("running {}", door.name), Some((nodes.mesh, snapshot.node)), Some(now));
                for entry in snapshot.document.graph().entries() {
                    self.union.add(part, Entry::Statement(entry.statement.bytes().to_vec()));
                }
                let mut missing = needed_ciphertexts(&snapshot.document);
                missing.retain(|hash| !self.union.ciphertexts.contains_key(hash));
                let read = snapshot.reader.find_ciphertexts(&mut missing, |bytes| {
                    self.union.add(part, Entry::Ciphertext(bytes));
                    Ok(())
                });
                problems.extend(read.err().map(|error| format!("{}: {error}", door.name)));
            }
        }
        Ok(problems)
    }
}

/// Writes a document, and the ciphertexts that it needs.
fn save(
    backup: &mut BackupWriter,
    Folded { document, node, .. }: &Folded,
    union: &Union,
) -> Result<BackedUpDocument, AdminError> {
    let digest = HEXLOWER.encode(&document.shown_digest());
    backup.add(Record::Document { document: document.id(), node: *node, digest, audit: None, is_outdated: false })?;
    for entry in document.graph().entries() {
        backup.add(Record::Statement { envelope: entry.statement.bytes().to_vec() })?;
    }
    let (found, missing): (BTreeSet<BlobHash>, _) =
        kept_ciphertexts(document).into_iter().partition(|hash| union.ciphertexts.contains_key(hash));
    for hash in &found {
        backup.add(Record::Ciphertext { bytes: union.ciphertexts[hash].clone() })?;
    }
    Ok(describe(document, found.len(), &missing, true))
}

/// Returns the ciphertexts that a restore brings back. Old segments still have erased keys, and one node cannot erase a key alone.
pub(super) fn kept_ciphertexts(document: &Document) -> BTreeSet<BlobHash> {
    let mut kept = needed_ciphertexts(document);
    let Some(tenant) = document.tenant() else { return kept };
    let is_erased = |id| tenant.erasures.get(id).is_some_and(|nodes| nodes.len() > most_faults(tenant));
    for (_, key) in tenant.destroyed().filter(|(id, _)| is_erased(*id)) {
        for hash in
            key.versions.iter().map(|version| version.wrapped.ciphertext).filter(|hash| !tenant.wants_blob(hash))
        {
            kept.remove(&hash);
        }
    }
    kept
}

/// Returns the number of dishonest nodes that the strictest committee of a tenant tolerates.
pub(super) fn most_faults(tenant: &TenantState) -> usize {
    let committees = tenant.live_roots().flat_map(|root| &root.committees);
    committees.map(|committee| usize::from(committee.spec.faults)).max().unwrap_or(0)
}

/// Counts the versions of keys that the sources have, but that a restore lacks because the mesh rejected them.
fn rejected_versions(document: &Document, union: &Union) -> Option<String> {
    let statements = document.graph().entries().iter().map(|entry| &entry.statement);
    let void =
        statements.filter(|statement| document.is_invalid(&statement.id())).filter_map(|statement| statement.body());
    let mut hashes: BTreeSet<BlobHash> =
        void.filter(|body| adds_version(body)).filter_map(|body| body.references().ciphertext).collect();
    hashes.retain(|hash| {
        union.ciphertexts.contains_key(hash) && !document.tenant().is_some_and(|tenant| tenant.wants_blob(hash))
    });
    (!hashes.is_empty()).then(|| {
        format!(
            "{}: left out {} of keys whose authors lacked the right, such as replaced nodes; if a disk needs one, \
             keymesh-rescue can read it from the segments",
            name_of(document),
            count(hashes.len(), "version")
        )
    })
}

fn last_block_time(history: &History) -> Option<WallTime> {
    history.documents.iter().filter_map(|folded| folded.document.blocks().last().map(|block| block.time)).max()
}

/// Describes the signs that the union lacks data.
fn incomplete(history: &History) -> Vec<String> {
    let orphans = (!history.orphans.is_empty()).then(|| {
        let statements = count(history.orphans.len(), "statement");
        format!("left out {statements}, because no source has all earlier ones; add the other destinations and nodes")
    });
    let stuck = history.documents.iter().filter(|folded| folded.document.blocks().has_rivals()).map(|Folded { document, .. }| {
        let (name, number) = (name_of(document), document.blocks().number() + 1);
        format!("{name}: its voters' keys signed two blocks with the number {number}, so later changes of rights are lost")
    });
    orphans.into_iter().chain(stuck).collect()
}

/// Names the segments that are missing before later ones.
fn gaps(union: &Union, history: &History) -> Vec<String> {
    let runs = union.parts.iter().filter_map(|part| Some((&part.source, part.run.as_ref()?)));
    let gaps = runs.flat_map(|(source, run)| {
        run.gaps().into_iter().map(move |(first, last)| {
            let numbers =
                if first == last { format!("segment {first}") } else { format!("segments {first} to {last}") };
            format!(
                "{source}: a run of {} lacks {numbers}, in {}",
                history.names.name(&run.id.node),
                run.id.directory()
            )
        })
    });
    abridged(gaps.collect(), "more segments are missing")
}

fn abridged(mut lines: Vec<String>, more: &str) -> Vec<String> {
    let rest = lines.split_off(lines.len().min(MAX_NAMED)).len();
    lines.extend((rest > 0).then(|| format!("{more} ({rest})")));
    lines
}

/// Returns how far each node reaches in each source.
fn sources(union: &Union, history: &History) -> Vec<SourceReport> {
    let mut reaches: BTreeMap<(&str, Option<String>), Option<WallTime>> = BTreeMap::new();
    for part in union.parts.iter().filter(|part| part.run.as_ref().is_none_or(|run| run.id.series == Series::State)) {
        let node = part.run.as_ref().map(|run| history.names.name(&run.id.node));
        let reach = reaches.entry((&part.source, node)).or_default();
        *reach = part.reach.max(*reach);
    }
    reaches.into_iter().map(|((source, node), reach)| SourceReport { source: source.to_owned(), node, reach }).collect()
}
