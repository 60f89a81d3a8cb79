//! Merges and prunes continuous backups in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use keymesh_client::holder::HolderSecret;
use keymesh_client::platform::System;
use keymesh_client::system::randomness;
use keymesh_mesh::state::Document;
use keymesh_wire::backup::segment::{Entry, RunWriter, Series};
use keymesh_wire::body::{Body, KeyState, KeyStateChange, NewKey, NodeCard, WrappedVersion};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, MeshId, StatementId};
use keymesh_wire::time::WallTime;

use super::contents::{self, Item};
use super::file::BackupReader;
use super::merge::{self, Choices, Merge, Source};
use super::prune::prune;
use super::segments::Objects;
use crate::report::merged::{MergeReport, RunFate};
use crate::session::context::Context;
use crate::session::env::{Env, Options};
use crate::testing::document::{TestDocument, key_of, new_key};
use crate::{AdminError, ErrorKind};

/// The admitted nodes. The first one stores the tenant.
const NODES: [&str; 3] = ["n1", "p2", "q3"];

/// The content of an object that cannot be read.
const ARCHIVED: &[u8] = b"archived";

#[derive(Clone, Default)]
struct MemoryBucket {
    objects: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    /// The result of the next listing, if it is outdated.
    old_listing: Arc<Mutex<Option<Vec<String>>>>,
}

impl MemoryBucket {
    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Vec<u8>>> {
        self.objects.lock().expect("no panic")
    }
}

impl Objects for MemoryBucket {
    fn name(&self) -> String {
        "bucket".to_owned()
    }

    fn list(&self, is_wanted: &(dyn Fn(&str) -> bool + Sync)) -> (Vec<String>, Option<String>) {
        let names = self.old_listing.lock().expect("no panic").take();
        let names = names.unwrap_or_else(|| self.objects().keys().cloned().collect());
        (names.into_iter().filter(|name| is_wanted(name)).collect(), None)
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        match self.objects().get(name) {
            Some(bytes) if bytes == ARCHIVED => Err("it is archived".to_owned()),
            found => Ok(found.cloned()),
        }
    }

    fn delete(&self, name: &str) -> Result<(), String> {
        self.objects().remove(name);
        Ok(())
    }
}

/// A mesh with a tenant, and a bucket.
struct World {
    mesh: TestDocument,
    tenant: TestDocument,
    keyring: KeyringId,
    ciphertexts: Vec<Entry>,
    bucket: MemoryBucket,
}

fn secret() -> HolderSecret {
    // The test key in docs/internals/backup-format.md.
    let text = "btrxg upxbh ffkfh rrhrf npuhd dnhgh tcbnr regsu ppxdj hkpkd tpjsg dndxs jrudr rkbpk fsspp kjcrk";
    HolderSecret::parse(text).expect("a key")
}

fn env() -> Env {
    Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(key_of("ann")))
}

fn statements(document: &Document) -> Vec<Entry> {
    document.graph().entries().iter().map(|entry| Entry::Statement(entry.statement.bytes().to_vec())).collect()
}

impl World {
    fn new() -> Self {
        let mut mesh = TestDocument::mesh();
        for name in NODES {
            let (zone, provider, address) = ("aws/a".into(), "aws".into(), vec!["127.0.0.1:1".to_owned()]);
            let (node, sealing) = (key_of(name).principal(), *key_of(name).sealing().public().as_bytes());
            let card =
                NodeCard { node, sealing, name: name.into(), zone, provider, mesh: address.clone(), door: address };
            let admission = mesh.sign("ann", &Body::AdmitNode(card));
            mesh.sign("bob", &Body::Endorse(admission));
        }
        let mut tenant = TestDocument::tenant_in(mesh.document.id().into(), 1);
        tenant.make_block();
        let keyring = tenant.keyring();
        tenant.make_block();
        Self { mesh, tenant, keyring, ciphertexts: Vec::new(), bucket: MemoryBucket::default() }
    }

    /// Creates a key whose ciphertext is its name, and returns what a node stores for it.
    fn key(&mut self, name: &str) -> Vec<Entry> {
        self.key_by("ann", name)
    }

    fn key_by(&mut self, author: &str, name: &str) -> Vec<Entry> {
        let Body::CreateKey(new) = new_key(self.keyring, name) else { unreachable!("it creates a key") };
        let version = WrappedVersion { ciphertext: BlobHash::of(name.as_bytes()), ..new.version };
        self.tenant.sign(author, &Body::CreateKey(NewKey { version, ..new }));
        self.ciphertexts.push(Entry::Ciphertext(name.into()));
        [statements(&self.tenant.document).pop(), self.ciphertexts.last().cloned()].into_iter().flatten().collect()
    }

    fn suspend(&mut self, name: &str) -> KeyId {
        let key = self.tenant.id_of_key("ann", name);
        self.tenant.sign(
            "ann",
            &Body::SetKeyState(KeyStateChange {
                key,
                keyring: self.keyring,
                state: KeyState::Suspended,
                is_unused: false,
            }),
        );
        key
    }

    fn base(&self) -> Vec<Entry> {
        [statements(&self.mesh.document), statements(&self.tenant.document), self.ciphertexts.clone()].concat()
    }

    /// Writes a run whose segments are a second apart, and all have a reach. Returns the names of its objects.
    fn run(&self, node: &str, started: u64, segments: &[Vec<Entry>]) -> Vec<String> {
        let reaches = (started * 1000..).step_by(1000).map(|time| Some(WallTime(time)));
        self.write(node, (Series::State, started), segments.iter().cloned().zip(reaches))
    }

    fn write(
        &self,
        node: &str,
        (series, started): (Series, u64),
        segments: impl IntoIterator<Item = (Vec<Entry>, Option<WallTime>)>,
    ) -> Vec<String> {
        let (node, rng) = (key_of(node), &mut randomness());
        let recipient = ("safe".to_owned(), secret().sealing().public(), secret().hybrid().public().clone());
        let place = (MeshId::from(self.mesh.document.id()), node.principal());
        let mut run = RunWriter::new(place, series, vec![recipient], WallTime(started * 1000), rng);
        let store = |(entries, reach): (Vec<Entry>, _)| {
            let segment = run.seal(&entries, reach, &node, rng);
            let name = segment.new_name(rng);
            self.bucket.objects().insert(name.clone(), segment.bytes().to_vec());
            name
        };
        segments.into_iter().map(store).collect()
    }

    /// Merges the bucket. Also returns the tenant and its ciphertexts as a restore reads them from the file.
    fn merge(&self, follow: &[StatementId]) -> Result<(MergeReport, Document, BTreeSet<Vec<u8>>), AdminError> {
        let folder = tempfile::tempdir().expect("a directory");
        let (file, sources) = (folder.path().join("all.backup"), vec![Source::Segments(Box::new(self.bucket.clone()))]);
        let merge = Merge {
            sources,
            secrets: vec![secret()],
            choices: Choices { follow: follow.to_vec(), ..Choices::default() },
            ..Merge::default()
        };
        let report = merge::write(&env(), &merge, &file).inspect_err(|_| assert!(!file.exists()))?;
        let (mut backup, mut tenant, mut ciphertexts) = (BackupReader::open(&file, &secret())?, None, BTreeSet::new());
        contents::begin(&mut backup)?;
        let documents = contents::documents(&mut backup, |item| {
            match item {
                Item::Document(document) => tenant = Some(document.clone()),
                Item::Ciphertext { bytes, .. } => _ = ciphertexts.insert(bytes),
            }
            Ok(())
        })?;
        assert!(documents.len() == 2 && documents.iter().all(|document| document.same_state), "{documents:?}");
        Ok((report, tenant.expect("a tenant"), ciphertexts))
    }

    /// Prunes the bucket, and returns the fates of the runs, the newest first.
    fn prune(&self) -> Vec<RunFate> {
        let plan =
            prune(&env(), Box::new(self.bucket.clone()), &[secret()], &Choices::default(), false).expect("a plan");
        plan.apply(&env()).expect("pruned").runs.iter().map(|run| run.fate).collect()
    }
}

fn names(names: &[&str]) -> BTreeSet<Vec<u8>> {
    names.iter().map(|name| name.as_bytes().to_vec()).collect()
}

fn reaches(report: &MergeReport) -> Vec<(&str, Option<u64>)> {
    report
        .sources
        .iter()
        .map(|one| (one.node.as_deref().unwrap_or_default(), one.reach.map(|time| time.0 / 1000)))
        .collect()
}

#[test]
fn a_merge_has_the_keys_and_restrictions_of_both_sides_of_a_partition() {
    let mut world = World::new();
    world.key("early");
    let (base, before) = (world.base(), world.tenant.document.clone());
    let late = world.key("late");
    world.run("n1", 10, &[base.clone(), late]);
    world.tenant.document = before;
    let suspended = world.suspend("early");
    world.run("p2", 20, &[base, statements(&world.tenant.document)]);

    let (report, tenant, ciphertexts) = world.merge(&[]).expect("merged");
    assert!(report.backup.complete && report.warnings.is_empty(), "{report:?}");
    assert_eq!((reaches(&report), report.backup.time), (vec![("n1", Some(11)), ("p2", Some(21))], WallTime(21_000)));
    assert_eq!(ciphertexts, names(&["early", "late"]));
    assert_eq!(tenant.tenant().expect("a tenant").keys[&suspended].state, KeyState::Suspended);
}

#[test]
fn a_gap_is_named_and_ends_the_reach_but_later_segments_count() {
    let mut world = World::new();
    let (base, late) = (world.base(), world.key("late"));
    let objects = world.run("n1", 10, &[base, Vec::new(), Vec::new(), late]);
    world.bucket.objects().remove(&objects[1]);
    world.bucket.objects().get_mut(&objects[2]).expect("stored").pop();

    let (report, _, ciphertexts) = world.merge(&[]).expect("merged");
    assert_eq!((reaches(&report), ciphertexts), (vec![("n1", Some(10))], names(&["late"])));
    let warnings = report.warnings.join("\n");
    assert!(warnings.contains(&format!("{} is damaged", objects[2])), "{warnings}");
    assert!(warnings.contains("a run of n1 lacks segments 1 to 2"), "{warnings}");
}

#[test]
fn statements_after_a_lost_one_make_the_backup_incomplete() {
    let mut world = World::new();
    let (base, lost, late) = (world.base(), world.key("gone"), world.key("late"));
    let objects = world.run("n1", 10, &[base, lost, late]);
    world.bucket.objects().remove(&objects[1]);
    let (report, ..) = world.merge(&[]).expect("merged");
    assert!(!report.backup.complete && report.failures[0].starts_with("left out 1 statement,"), "{report:?}");
}

#[test]
fn the_segments_of_a_stranger_and_invalid_statements_count_for_nothing() {
    let mut world = World::new();
    let (base, before) = (world.base(), world.tenant.document.graph().len());
    let Entry::Statement(mut forged) = world.key("forged").remove(0) else { unreachable!("it comes first") };
    world.run("stranger", 99, &[world.base()]);
    *forged.last_mut().expect("a signature") ^= 1;
    world.run("n1", 10, &[base, vec![Entry::Statement(forged)]]);

    let (report, tenant, _) = world.merge(&[]).expect("merged");
    assert_eq!((reaches(&report), tenant.graph().len()), (vec![("n1", Some(11))], before));
    assert!(report.warnings[0].contains("which was never admitted"), "{report:?}");
}

#[test]
fn a_fork_stops_the_merge_until_a_branch_is_chosen() {
    let mut world = World::new();
    let before = world.tenant.document.clone();
    let mut blocks = Vec::new();
    for (node, key) in [("n1", "true"), ("p2", "false")] {
        world.tenant.document = before.clone();
        world.key(key);
        world.tenant.make_block();
        blocks.extend(world.tenant.document.blocks().last().map(|block| block.proposal));
        world.run(node, 10, &[world.base()]);
    }

    let error = world.merge(&[]).map(drop).expect_err("a fork");
    assert!(
        error.kind == ErrorKind::Disagree && blocks.iter().all(|id| error.message.contains(&id.to_string())),
        "{error}"
    );
    let (report, tenant, ciphertexts) = world.merge(&blocks[..1]).expect("merged");
    assert_eq!((tenant.blocks().last().map(|block| block.proposal), ciphertexts), (Some(blocks[0]), names(&["true"])));
    assert!(report.warnings[0].contains("left out 3 statements that only the other branch has"), "{report:?}");
}

#[test]
fn a_merge_lists_again_if_pruning_deletes_what_it_has_listed() {
    let mut world = World::new();
    world.key("disk");
    let old = world.run("n1", 10, &[world.base()]);
    world.run("n1", 20, &[world.base()]);
    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Covered]);
    *world.bucket.old_listing.lock().expect("no panic") = Some(old);
    assert_eq!(world.merge(&[]).expect("merged").2, names(&["disk"]));
}

#[test]
fn a_key_for_other_recipients_names_them() {
    let (world, folder) = (World::new(), tempfile::tempdir().expect("a directory"));
    world.run("n1", 10, &[world.base()]);
    let (sources, secrets) =
        (vec![Source::Segments(Box::new(world.bucket))], vec![HolderSecret::generate(&mut randomness())]);
    let merged = merge::write(&env(), &Merge { sources, secrets, ..Merge::default() }, &folder.path().join("all"));
    assert_eq!(
        merged.expect_err("locked").message,
        "bucket: no given key opens 1 segment; add the key of safe with --holder"
    );
}

#[test]
fn pruning_keeps_the_only_copy_of_a_key_that_a_rolled_back_disk_has_lost() {
    let mut world = World::new();
    let (old_disk, key) = (world.base(), world.key("disk"));
    world.run("n1", 10, &[old_disk.clone(), key]);
    world.run("n1", 20, std::slice::from_ref(&old_disk));
    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Needed]);

    // One other node could be dishonest.
    world.run("p2", 30, &[world.base()]);
    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Newest, RunFate::Needed]);
    world.run("q3", 40, &[world.base()]);
    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Newest, RunFate::Newest, RunFate::Covered]);
    assert_eq!(world.bucket.objects().len(), 3);
    assert_eq!(world.merge(&[]).expect("merged").2, names(&["disk"]));
}

#[test]
fn only_later_and_complete_runs_replace_one() {
    let mut world = World::new();
    let (old_disk, _) = (world.base(), world.key("disk"));
    world.run("p2", 1, &[world.base()]);
    world.run("q3", 2, &[world.base()]);
    world.run("n1", 10, &[world.base()]);
    world.run("n1", 20, &[old_disk]);
    world.write("n1", (Series::State, 30), [(world.base(), None)]);
    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Newest, RunFate::Needed, RunFate::Newest, RunFate::Newest]);
}

#[test]
fn pruning_keeps_audit_records_and_objects_that_it_cannot_read() {
    let world = World::new();
    let old = world.run("n1", 10, &[world.base(), Vec::new()]);
    world.bucket.objects().insert(old[1].clone(), b"damaged".to_vec());
    let audit = world.write("n1", (Series::Audit, 10), [(vec![Entry::AuditRecord(1, [0; 32], Vec::new())], None)]);
    // The label counts, and not the name.
    let moved = old[0].replace("00000000-", "00000009-");
    let record = world.bucket.objects()[&audit[0]].clone();
    world.bucket.objects().insert(moved.clone(), record);
    let new = world.run("n1", 20, &[world.base()]);

    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Covered]);
    let left: BTreeSet<String> = world.bucket.objects().keys().cloned().collect();
    assert_eq!(left, [&old[1], &audit[0], &moved, &new[0]].into_iter().cloned().collect());
}

#[test]
fn a_version_that_the_mesh_rejected_is_named_and_survives_pruning() {
    let mut world = World::new();
    let ciphertext = world.key_by("stranger", "void").remove(1);
    world.run("n1", 10, &[world.base()]);
    let mut repaired = world.base();
    repaired.retain(|entry| *entry != ciphertext);
    world.run("n1", 20, &[repaired]);
    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Needed]);
    let (report, ..) = world.merge(&[]).expect("merged");
    assert!(report.warnings[0].contains("left out 1 version of keys whose authors lacked the right"), "{report:?}");
}

#[test]
fn pruning_keeps_the_live_run_of_a_node_whose_clock_was_ahead() {
    let world = World::new();
    let tomorrow = env().now().0 / 1000 + 24 * 3600;
    world.run("n1", tomorrow, &[world.base()]);
    world.run("n1", 11, &[world.base()]);
    world.run("n1", 10, &[world.base(), Vec::new(), Vec::new()]);
    world.run("n1", 5, &[world.base()]);
    assert_eq!(world.prune(), [RunFate::Newest, RunFate::Newest, RunFate::Newest, RunFate::Covered]);
}

#[test]
fn unreadable_objects_hide_no_other_segment_of_their_run() {
    let mut world = World::new();
    world.run("p2", 5, &[world.base()]);
    let mut segments = vec![Vec::new(); 70];
    segments[35] = world.key("disk");
    for (_, name) in world.run("n1", 10, &segments).into_iter().enumerate().filter(|(place, _)| *place != 35) {
        world.bucket.objects().insert(name, ARCHIVED.to_vec());
    }
    assert_eq!(world.merge(&[]).expect("merged").2, names(&["disk"]));
}

#[test]
fn a_destination_that_a_member_has_listed_is_named_until_a_source_has_its_content() {
    let world = World::new();
    world.run("n1", 10, &[world.base()]);
    let list = |node, started, places: &[&str]| {
        let entries = places.iter().map(|place| Entry::Destination((*place).to_owned())).collect();
        world.write(node, (Series::Destinations, started), [(entries, None)]);
    };
    list("n1", 5, &["/east", "/former"]);
    list("n1", 10, &["/east", "/west"]);
    list("stranger", 10, &["/east", "/trap"]);
    let (report, ..) = world.merge(&[]).expect("merged");
    assert!(
        report.backup.complete && matches!(&report.warnings[..], [one] if one.contains("--lost /west")),
        "{report:?}"
    );
    list("n1", 11, &["/west", "/east"]);
    assert_eq!(world.merge(&[]).expect("merged").0.warnings, [""; 0]);
}

#[test]
fn a_clock_that_was_ahead_does_not_move_the_cutoff() {
    let mut world = World::new();
    let cutoff = |world: &World| world.merge(&[]).expect("merged").0.cutoffs[1].time.map(|time| time.0 / 1000);
    world.write(
        "n1",
        (Series::State, 10),
        [(world.base(), Some(WallTime(900_000))), (Vec::new(), Some(WallTime(20_000)))],
    );
    assert_eq!(cutoff(&world), Some(20), "the clock was corrected within a run");
    world.run("n1", env().now().0 / 1000 + 86_400, &[world.base()]);
    assert_eq!(cutoff(&world), Some(20), "a run claims the future");
    world.run("n1", 800, &[world.base()]);
    world.tenant.make_block();
    world.run("n1", 30, &[world.base()]);
    assert_eq!(cutoff(&world), Some(30), "the claimed time has passed since");
}

#[test]
fn an_unreadable_run_hides_no_other() {
    let mut world = World::new();
    for name in world.run("n1", 10, &vec![Vec::new(); 40]) {
        world.bucket.objects().insert(name, ARCHIVED.to_vec());
    }
    world.key("disk");
    world.run("n1", 90, &[world.base()]);
    let (report, _, ciphertexts) = world.merge(&[]).expect("merged");
    assert_eq!(
        (report.failures, ciphertexts),
        (vec!["bucket: cannot read 40 objects: it is archived".to_owned()], names(&["disk"]))
    );
}

#[test]
fn a_backup_is_as_old_as_its_oldest_document() {
    let world = World::new();
    world.run("n1", 10, &[world.base()]);
    world.run("p2", 99, &[statements(&world.mesh.document)]);
    assert_eq!(world.merge(&[]).expect("merged").0.backup.time, WallTime(10_000));
}

#[test]
fn the_tenant_of_the_context_is_expected() {
    let (world, folder, mut env) = (World::new(), tempfile::tempdir().expect("a directory"), env());
    world.run("p2", 10, &[statements(&world.mesh.document)]);
    env.context.tenant = Some(world.tenant.document.id().into());
    let is_complete = |file: &str, without| {
        let (sources, choices) =
            (vec![Source::Segments(Box::new(world.bucket.clone()))], Choices { without, ..Choices::default() });
        let merge = Merge { sources, secrets: vec![secret()], choices, ..Merge::default() };
        merge::write(&env, &merge, &folder.path().join(file)).expect("merged").backup.complete
    };
    assert!(!is_complete("first", Vec::new()) && is_complete("second", Vec::from_iter(env.context.tenant)));
}

#[test]
fn nodes_count_that_an_operator_admitted_on_another_branch() {
    let mut world = World::new();
    let before = world.mesh.heads();
    let admission = world.mesh.document.graph().entries()[1].statement.body().cloned();
    let Some(Body::AdmitNode(card)) = admission else { unreachable!("the first statement admits a node") };
    let removal = world.mesh.sign("bob", &Body::RemoveAdmin(key_of("ann").principal()));
    world.mesh.sign("cem", &Body::Endorse(removal));
    let new = NodeCard { node: key_of("r4").principal(), name: "r4".into(), ..card };
    world.mesh.sign_after("ann", &before, &Body::AdmitNode(new));
    world.run("r4", 10, &[world.base()]);
    assert_eq!(reaches(&world.merge(&[]).expect("merged").0), [("r4", Some(10))]);
}

#[test]
fn a_source_without_a_complete_run_fails_even_if_nothing_seems_to_be_missing() {
    let world = World::new();
    world.write("n1", (Series::State, 100), [(world.base(), None)]);
    let (report, ..) = world.merge(&[]).expect("merged");
    assert!(!report.backup.complete && report.failures[0].contains("no complete run"), "{:?}", report.failures);
}

#[test]
fn a_damaged_last_segment_fails_until_its_node_has_written_a_new_base() {
    let mut world = World::new();
    let segments = [world.base(), world.key("db")];
    let objects = world.run("n1", 100, &segments);
    world.bucket.objects().get_mut(&objects[1]).expect("stored").truncate(100);
    let (report, ..) = world.merge(&[]).expect("merged");
    assert_eq!(report.failures, ["bucket: its newest changes may be lost in 1 damaged segment"]);
    world.run("n1", 200, &[world.base()]);
    assert_eq!(world.merge(&[]).expect("merged").0.failures, [""; 0]);
}

#[test]
fn the_cutoff_is_the_reach_of_enough_different_voters() {
    let world = World::new();
    let cutoff = || {
        let mesh = world.merge(&[]).expect("merged").0.cutoffs.remove(0);
        (mesh.time.map(|time| time.0 / 1000), mesh.missing_nodes)
    };
    let voters = world.mesh.document.voters().remove(0);
    assert_eq!((voters.members.len(), voters.quorum().to_survey()), (3, 2));
    world.run("n1", 300, &[world.base()]);
    world.run("n1", 400, &[world.base()]);
    world.run("stranger", 500, &[world.base()]);
    assert_eq!(cutoff(), (None, 1), "a node counts once");
    world.run("p2", 100, &[world.base()]);
    assert_eq!(cutoff(), (Some(100), 0));
    world.run("q3", 200, &[world.base()]);
    assert_eq!(cutoff(), (Some(200), 0));
}
