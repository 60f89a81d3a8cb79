//! Reads the segments of continuous backups from a directory or a bucket.
//!
//! Only a segment's signed label says where it belongs, and never its name. Intact segments count even after a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use keymesh_client::holder::HolderSecret;
use keymesh_wire::backup::BackupError;
use keymesh_wire::backup::segment::{
    Entry, Label, RunId, Segment, SegmentError, Series, is_list_name, is_segment_name,
};
use keymesh_wire::ids::{BlobHash, MeshId};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sealing::hybrid::HybridSecret;
use keymesh_wire::time::WallTime;

use super::union::Union;
use crate::session::env::Env;
use crate::text::format::{count, list_words};

/// Number of objects that are read at the same time.
const PARALLEL_READS: usize = 64;
/// Number of objects after which the progress is shown.
const PROGRESS_OBJECTS: usize = 16 * PARALLEL_READS;
/// Maximum number of listings. Another one follows if pruning deleted an object, because a later run then has its content.
const LISTINGS: usize = 4;
/// Time without a readable object after which the older part of a run is given up. Each object could take until its time limit.
const PATIENCE: Duration = Duration::from_secs(20);
/// Number of lists of destinations that are read for each node, the newest first.
const LISTS: usize = 4;

/// A directory or a bucket. Errors are texts for the user.
pub trait Objects: Send + Sync {
    /// Returns the name of the place.
    fn name(&self) -> String;

    /// Returns the wanted names that it could list, and an error if there may be others.
    fn list(&self, is_wanted: &(dyn Fn(&str) -> bool + Sync)) -> (Vec<String>, Option<String>);

    /// Returns `None` if the object no longer exists.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, String>;

    fn delete(&self, name: &str) -> Result<(), String>;

    /// Deletes objects in any order. Returns how many are known to be gone, and an error if others may be left.
    fn delete_all(&self, names: &[String]) -> (usize, Option<String>) {
        let failure = names.iter().enumerate().find_map(|(deleted, name)| Some((deleted, self.delete(name).err()?)));
        failure.map_or((names.len(), None), |(deleted, error)| (deleted, Some(error)))
    }
}

/// The intact segments of a run.
#[derive(Debug)]
pub(super) struct Run {
    pub id: RunId,
    /// By number, and then by hash. A repeated attempt stores a segment twice, and a clone of a node continues its run.
    segments: BTreeMap<(u64, BlobHash), Label>,
    /// The objects, with the numbers of their segments.
    pub objects: BTreeSet<(u64, String)>,
}

impl Run {
    /// Returns the reach of the segments that form a chain from the first one.
    fn reach(&self) -> Option<WallTime> {
        let (mut chained, mut reach) = (BTreeSet::new(), None);
        for ((number, hash), label) in &self.segments {
            if label.previous.map_or(*number == 0, |previous| chained.contains(&previous)) {
                chained.insert(*hash);
                // A clock that was ahead may have been corrected.
                reach = label.reach.or(reach);
            }
        }
        reach
    }

    /// Returns the first and last number of each series of missing segments.
    pub(super) fn gaps(&self) -> Vec<(u64, u64)> {
        gaps(0, self.segments.keys().map(|(number, _)| *number))
    }
}

/// Returns the ranges from `first` on that ascending numbers leave out.
pub(super) fn gaps(first: u64, numbers: impl Iterator<Item = u64>) -> Vec<(u64, u64)> {
    let (mut gaps, mut expected) = (Vec::new(), first);
    for number in numbers {
        gaps.extend((number > expected).then(|| (expected, number - 1)));
        expected = number.saturating_add(1);
    }
    gaps
}

/// The objects of a source that could not be used.
#[derive(Debug, Default)]
pub(super) struct Unused {
    /// The names of objects that are not valid segments, with the reason.
    pub damaged: Vec<(String, String)>,
    /// The problems that may hide intact data.
    pub failures: Vec<String>,
}

/// Reads segments with the keys of recipients.
pub(super) struct SegmentReader {
    keys: Vec<(SealingSecret, HybridSecret)>,
    /// Objects whose names show another mesh are not read.
    mesh: Option<MeshId>,
    with_audit: bool,
}

enum Outcome {
    Opened(Label, BlobHash, Vec<Entry>),
    Gone,
    Invalid(SegmentError),
    Failed(String),
}

impl SegmentReader {
    pub(super) fn new(secrets: &[HolderSecret], mesh: Option<MeshId>) -> Self {
        let keys = secrets.iter().map(|secret| (secret.sealing(), secret.hybrid())).collect();
        Self { keys, mesh, with_audit: false }
    }

    /// Also reads audit records.
    pub(super) fn with_audit(self) -> Self {
        Self { with_audit: true, ..self }
    }

    /// Adds a part to the union for each run.
    pub(super) fn read(&self, env: &Env, objects: &dyn Objects, union: &mut Union) -> Unused {
        let mut reading = Reading { source: objects.name(), ..Reading::default() };
        for _ in 0..LISTINGS {
            let (names, error) = objects.list(&|name| self.is_wanted(name));
            reading.unused.failures.extend(error.map(|error| format!("cannot list it: {error}")));
            let (lists, names) = names.into_iter().partition(|name| is_list_name(name));
            self.read_new(env, (objects, names), &mut reading, union);
            if !reading.runs.is_empty() {
                self.read_lists(objects, lists, union);
            }
            if !std::mem::take(&mut reading.has_lost_objects) {
                break;
            }
        }
        reading.finish(union)
    }

    /// Adds the newest lists of each node's destinations. No key depends on them, so unreadable ones are skipped.
    fn read_lists(&self, objects: &dyn Objects, mut names: Vec<String>, union: &mut Union) {
        names.sort_unstable();
        let of_nodes = names.chunk_by(|one, next| directory(directory(one)) == directory(directory(next)));
        for name in of_nodes.flat_map(|names| names.iter().rev().take(LISTS)) {
            if let Outcome::Opened(label, _, entries) = self.open(objects, name) {
                union.destinations.add(label.run, entries);
            }
        }
    }

    fn read_new(
        &self,
        env: &Env,
        (objects, mut names): (&dyn Objects, Vec<String>),
        reading: &mut Reading,
        union: &mut Union,
    ) {
        names.retain(|name| reading.seen.insert(name.clone()));
        // The newest segments of a run come first, because stores archive the oldest.
        names.sort_unstable_by(|one, other| directory(one).cmp(directory(other)).then(other.cmp(one)));
        let (mut rest, mut shown, mut progressed) = (names.as_slice(), 0, env.platform.instant());
        while let Some(first) = rest.first() {
            let done = names.len() - rest.len();
            if done >= shown + PROGRESS_OBJECTS {
                env.progress(format_args!("{}: read {done} of {}", reading.source, count(names.len(), "segment")));
                shown = done;
            }
            let in_run = rest.partition_point(|name| directory(name) == directory(first)).max(1);
            let names_at_once = &rest[..in_run.min(PARALLEL_READS)];
            let outcomes: Vec<Outcome> = thread::scope(|scope| {
                let reads = names_at_once.iter().map(|name| scope.spawn(move || self.open(objects, name)));
                let reads: Vec<_> = reads.collect();
                reads.into_iter().map(|read| read.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
            });
            let is_down = outcomes.iter().all(|one| matches!(one, Outcome::Failed(_)));
            names_at_once.iter().zip(outcomes).for_each(|(name, outcome)| reading.note(name, outcome, union));
            let skipped =
                if is_down && env.platform.since(progressed) >= PATIENCE { in_run - names_at_once.len() } else { 0 };
            if !is_down || names_at_once.len() + skipped == in_run {
                progressed = env.platform.instant();
            }
            reading.unread.0 += skipped;
            rest = &rest[names_at_once.len() + skipped..];
        }
    }

    fn is_wanted(&self, name: &str) -> bool {
        let mut directories = name.rsplit('/').skip(1);
        let is_audit = directories.clone().nth(1) == Some("audit");
        let mesh = directories
            .find_map(|directory| directory.parse::<MeshId>().ok().filter(|_| directory.starts_with("mesh_")));
        (is_segment_name(name) || is_list_name(name))
            && (self.with_audit || !is_audit)
            && mesh.zip(self.mesh).is_none_or(|(its, ours)| its == ours)
    }

    fn open(&self, objects: &dyn Objects, name: &str) -> Outcome {
        let bytes = match objects.read(name) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Outcome::Gone,
            Err(error) => return Outcome::Failed(error),
        };
        let open = |segment: Segment<'_>| {
            let mut error = SegmentError::Container(BackupError::OtherRecipients(Vec::new()));
            for (sealing, hybrid) in &self.keys {
                match segment.open(sealing, hybrid) {
                    Ok(entries) => return Outcome::Opened(segment.label().clone(), segment.hash(), entries),
                    Err(other) => error = other,
                }
            }
            Outcome::Invalid(error)
        };
        Segment::verify(&bytes).map_or_else(Outcome::Invalid, open)
    }
}

fn directory(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// The progress of reading one source.
#[derive(Default)]
struct Reading {
    source: String,
    seen: BTreeSet<String>,
    /// Each run, with the index of its part.
    runs: BTreeMap<RunId, (usize, Run)>,
    has_lost_objects: bool,
    /// The number of objects that could not be fetched, and the first error.
    unread: (usize, Option<String>),
    /// The number of segments for other recipients, and the names of these.
    locked: (usize, BTreeSet<String>),
    unused: Unused,
}

impl Reading {
    fn note(&mut self, name: &str, outcome: Outcome, union: &mut Union) {
        match outcome {
            Outcome::Opened(label, hash, entries) => {
                let (id, number) = (label.run, label.number);
                let (part, run) = self.runs.entry(id).or_insert_with(|| {
                    let part = union.begin(&self.source, Some((id.mesh, id.node)), None);
                    (part, Run { id, segments: BTreeMap::new(), objects: BTreeSet::new() })
                });
                run.objects.insert((number, name.to_owned()));
                if run.segments.insert((number, hash), label).is_none() {
                    entries.into_iter().for_each(|entry| union.add(*part, entry));
                }
            }
            Outcome::Gone => self.has_lost_objects = true,
            Outcome::Invalid(SegmentError::Container(BackupError::OtherRecipients(names))) => {
                self.locked.0 += 1;
                self.locked.1.extend(names.into_iter().take(64usize.saturating_sub(self.locked.1.len())));
            }
            Outcome::Invalid(error) => self.unused.damaged.push((name.to_owned(), error.to_string())),
            Outcome::Failed(error) => self.unread = (self.unread.0 + 1, self.unread.1.take().or(Some(error))),
        }
    }

    fn finish(mut self, union: &mut Union) -> Unused {
        if let (objects, Some(error)) = self.unread {
            self.unused.failures.push(format!("cannot read {}: {error}", count(objects, "object")));
        }
        if let (segments @ 1.., names) = self.locked {
            let (segments, names) = (count(segments, "segment"), list_words(&Vec::from_iter(names)));
            self.unused.failures.push(format!("no given key opens {segments}; add the key of {names} with --holder"));
        }
        if self.runs.is_empty() && self.unused.failures.is_empty() {
            self.unused.failures.push("it has no intact segments of this mesh".to_owned());
        }
        let runs = || self.runs.values().map(|(_, run)| run).filter(|run| run.id.series == Series::State);
        if runs().all(|run| run.reach().is_none()) && self.unused.failures.is_empty() {
            self.unused
                .failures
                .push("it has no complete run; restart its nodes, so that they write new bases".to_owned());
        }
        // No later segment needs the last one of a run, so nothing else shows that its content is missing.
        let is_lost_end = |name: &str| {
            let is_its = |run: &&Run| run.objects.first().is_some_and(|(_, first)| directory(first) == directory(name));
            let is_repeated = |run: &Run| {
                runs().any(|later| {
                    later.id.node == run.id.node && later.id.started > run.id.started && later.reach().is_some()
                })
            };
            runs()
                .filter(is_its)
                .any(|run| run.objects.last().is_some_and(|(_, last)| last.as_str() < name) && !is_repeated(run))
        };
        if let ends @ 1.. = self.unused.damaged.iter().filter(|(name, _)| is_lost_end(name)).count() {
            self.unused.failures.push(format!("its newest changes may be lost in {}", count(ends, "damaged segment")));
        }
        for (part, run) in self.runs.into_values() {
            let part = &mut union.parts[part];
            part.reach = run.reach().filter(|_| run.id.series == Series::State);
            part.run = Some(run);
        }
        self.unused
    }
}
