use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use keymesh_client::holder::{HolderCard, HolderSecret};
use keymesh_client::system::randomness;
use keymesh_wire::backup::segment::{Entry, Label, Segment, Series};
use keymesh_wire::body::BackupRequirement;
use keymesh_wire::ids::{BlobHash, DocumentId, MeshId, StatementId};
use keymesh_wire::sign::Identity;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::bucket::{Bucket, Retries};
use super::queue::MAX_ITEMS;
use super::run::{Base, Interruption};
use super::*;
use crate::config::{Addresses, Config};
use crate::disk::{Batch, DataDir, Store as _, remains};

const DOCUMENT: DocumentId = DocumentId::from_bytes([1; 32]);
const MESH: MeshId = MeshId::from_bytes([2; 32]);
const NOW: WallTime = WallTime(5000);

/// The disk of a node.
struct Disk {
    data: NodeData,
    _lock: DataDir,
    folder: TempDir,
}

impl Disk {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let dir = DataDir::take(&folder.path().join("data")).expect("free");
        let (store, ciphertexts) =
            (dir.store(MESH, 1).expect("a store"), dir.ciphertexts().expect("opened").ciphertexts);
        Self { data: NodeData { store: Arc::new(store), ciphertexts: Arc::new(ciphertexts) }, _lock: dir, folder }
    }

    fn statement(&self, bytes: &[u8]) -> Item {
        let id = StatementId::from_bytes(*BlobHash::of(bytes).as_bytes());
        self.data.store.commit(Batch::new().put_statement(DOCUMENT, id, bytes)).expect("stored");
        Item::Statement(DOCUMENT, id)
    }

    fn ciphertext(&self, bytes: &[u8]) -> Item {
        self.data.ciphertexts.put_all(DOCUMENT, &[(BlobHash::of(bytes), bytes)]).expect("stored");
        Item::Ciphertext(DOCUMENT, BlobHash::of(bytes))
    }
}

#[test]
fn changes_come_first_and_only_a_complete_base_has_a_reach() {
    let (disk, queue) = (Disk::new(), Queue::default());
    (0..40).for_each(|number| _ = disk.statement(&[number; 60_000]));
    disk.ciphertext(b"old key");
    let mut base = Base::begin(&disk.data, &queue).expect("listed");
    let first = base.next_content(&disk.data, &queue, NOW).expect("read");
    queue.extend(&[disk.ciphertext(b"new key")]);
    let [second, third, fourth] = [(); 3].map(|()| base.next_content(&disk.data, &queue, NOW).expect("read"));

    assert_eq!([first.reach, second.reach, third.reach], [None, None, Some(NOW)]);
    assert_eq!(second.entries[0], Entry::Ciphertext(b"new key".to_vec()));
    assert_eq!(first.entries.len() + second.entries.len() + third.entries.len(), 42);
    assert_eq!((fourth.entries, fourth.reach), (Vec::new(), Some(NOW)));
}

#[test]
fn a_full_queue_ends_the_run_and_frees_its_memory() {
    let (disk, queue) = (Disk::new(), Queue::default());
    let mut base = Base::begin(&disk.data, &queue).expect("listed");
    let item = disk.statement(b"revocation");
    queue.extend(&vec![item; MAX_ITEMS]);
    assert!(!queue.is_idle());
    queue.extend(&[item]);
    queue.extend(&[item]);
    assert!(matches!(base.next_content(&disk.data, &queue, NOW), Err(Interruption::Overflow)));

    let content = Base::begin(&disk.data, &queue).expect("listed").next_content(&disk.data, &queue, NOW).expect("read");
    assert_eq!((content.entries, content.reach), (vec![Entry::Statement(b"revocation".to_vec())], Some(NOW)));
}

#[test]
fn a_ciphertext_that_was_erased_in_the_meantime_is_left_out() {
    let (disk, queue) = (Disk::new(), Queue::default());
    disk.ciphertext(b"destroyed");
    let mut base = Base::begin(&disk.data, &queue).expect("listed");
    disk.data.ciphertexts.erase_all(DOCUMENT, &[BlobHash::of(b"destroyed")]).expect("erased");
    assert_eq!(base.next_content(&disk.data, &queue, NOW).expect("read").entries, []);
}

#[test]
fn the_directory_of_a_node_is_read_without_its_lock() {
    let (disk, large) = (Disk::new(), vec![7; 5000]);
    let _ = (disk.statement(b"statement"), disk.ciphertext(b"small"), disk.ciphertext(&large));
    let (data, mut found) = (remains::data_directory(disk.folder.path()).expect("a node's directory"), Vec::new());
    remains::read(&data, |entry| found.push(entry)).expect("read");
    let expected =
        [Entry::Statement(b"statement".to_vec()), Entry::Ciphertext(b"small".to_vec()), Entry::Ciphertext(large)];
    assert_eq!(found, expected);
    assert_eq!(remains::data_directory(&data.join("cells")), None);

    fs::remove_file(data.join("store.redb")).expect("removed");
    let (data, mut found) = (remains::data_directory(&data).expect("a node's directory"), Vec::new());
    assert!(remains::read(&data, |entry| found.push(entry)).is_err());
    assert_eq!(found, expected[1..]);
}

#[test]
fn a_bad_sector_hides_only_the_objects_in_it() {
    let (disk, mut found) = (Disk::new(), Vec::new());
    disk.statement(b"statement");
    (1..=20).for_each(|number| _ = disk.ciphertext(&[number; 400]));
    let without_first_page = |file: &fs::File, offset, len| {
        let mut bytes = vec![0; len];
        let read = file.read_at(&mut bytes, offset)?;
        if offset == 0 { Err(std::io::Error::other("bad sector")) } else { Ok(bytes[..read].to_vec()) }
    };
    let read = remains::read_with(&disk.folder.path().join("data"), without_first_page, |entry| found.push(entry));
    assert!(read.is_err() && found.contains(&Entry::Statement(b"statement".to_vec())));
    assert_eq!([1, 20].map(|number| found.contains(&Entry::Ciphertext(vec![number; 400]))), [false, true]);
}

/// An audit log with three records.
struct ThreeRecords;

impl AuditLog for ThreeRecords {
    fn head(&self) -> u64 {
        3
    }

    async fn entries(&self, after: u64, _: usize) -> Vec<(u64, Entry)> {
        (after + 1..=3).map(|number| (number, Entry::AuditRecord(number, [0; 32], Vec::new()))).collect()
    }
}

/// Returns the labels and entries of all segments below a directory.
fn segments(dir: &Path, secret: &HolderSecret) -> Vec<(Label, Vec<Entry>)> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.expect("an entry").path());
    let open = |bytes: Vec<u8>| {
        let segment = Segment::verify(&bytes).ok()?;
        Some((segment.label().clone(), segment.open(&secret.sealing(), &secret.hybrid()).expect("opened")))
    };
    let read = |path: std::path::PathBuf| match path.is_dir() {
        true => segments(&path, secret),
        // A file that is being written has another name.
        false if path.to_string_lossy().contains('#') => Vec::new(),
        false => Vec::from_iter(open(fs::read(path).expect("read"))),
    };
    paths.flat_map(read).collect()
}

async fn until(what: &str, is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), done).await.expect(what);
}

/// Returns the configuration of a node in `folder` that backs up to its subdirectory `backups`.
fn config(folder: &Path, secret: &HolderSecret) -> Config {
    let (sealing, hybrid) = (*secret.sealing().public().as_bytes(), Some(secret.hybrid().public().clone()));
    let card = HolderCard { name: "safe".into(), sealing, shares: Vec::new(), hybrid };
    fs::write(folder.join("safe.holder"), serde_json::to_vec(&card).expect("JSON")).expect("written");
    let address = ([127, 0, 0, 1], 7400).into();
    let listen = Addresses { mesh: address, door: address };
    let mut config = Config::new(folder, MESH, "n1".into(), "own/a".parse().expect("a zone"), listen);
    config.backup.to.push("safe.holder".into());
    config.backup.destinations.push("backups".parse().expect("a directory"));
    config.backup.folder = folder.to_owned();
    config
}

#[tokio::test]
async fn only_an_acknowledged_segment_for_the_right_recipient_confirms_a_version() {
    let (disk, secret, backups) = (Disk::new(), HolderSecret::generate(&mut randomness()), Backups::new(1));
    let (folder, identity) = (disk.folder.path(), Arc::new(Identity::generate(&mut randomness())));
    let recipient = BackupRequirement::recipient((&secret.sealing().public(), secret.hybrid().public()));
    let has = |positions: &Positions| backups.reached(positions, &recipient).iter().any(|skipped| skipped.is_empty());
    let (first, other) = (backups.positions(), BlobHash::of(b"other"));
    let task = tokio::spawn(
        Writer::all(&config(folder, &secret), &backups, &disk.data, &identity).remove(0).run(ThreeRecords),
    );
    until("a failure", || backups.readiness(&recipient) == Readiness::Failing).await;
    assert!(!has(&first), "there is no base");
    fs::create_dir(folder.join("backups")).expect("created");
    until("a confirmation", || has(&first) && backups.readiness(&recipient) == Readiness::Working).await;
    assert!(backups.reached(&first, &other).is_empty() && backups.readiness(&other) == Readiness::Lacking);

    backups.note(&[disk.ciphertext(b"second")]);
    let second = backups.positions();
    assert!(has(&first) && !has(&second));
    // The node stays busy.
    until("the second version", || {
        backups.note(&[disk.statement(b"other")]);
        has(&second)
    })
    .await;
    let all = segments(&folder.join("backups"), &secret);
    assert!(all.iter().any(|(_, entries)| entries.contains(&Entry::Ciphertext(b"second".to_vec()))));

    backups.note(&[Item::Ciphertext(DOCUMENT, BlobHash::of(b"unreadable"))]);
    let third = backups.positions();
    backups.hurry();
    until("a version that does not need it", || !backups.reached(&third, &recipient).is_empty()).await;
    backups.note(&[disk.ciphertext(b"unreadable")]);
    assert!(!has(&third), "only the node has it again");
    until("the repaired ciphertext", || has(&third)).await;
    task.abort();
}

#[tokio::test]
async fn a_directory_that_disappears_is_not_complete_until_it_has_a_new_base() {
    let (disk, secret, backups) = (Disk::new(), HolderSecret::generate(&mut randomness()), Backups::new(1));
    let (folder, identity) = (disk.folder.path(), Arc::new(Identity::generate(&mut randomness())));
    let directory = folder.join("backups");
    let has = |wanted: Entry| segments(&directory, &secret).iter().any(|(_, entries)| entries.contains(&wanted));
    let is_complete = || has(Entry::Statement(b"old".to_vec())) && has(Entry::AuditRecord(3, [0; 32], Vec::new()));
    fs::create_dir(&directory).expect("created");
    disk.statement(b"old");
    let task = tokio::spawn(
        Writer::all(&config(folder, &secret), &backups, &disk.data, &identity).remove(0).run(ThreeRecords),
    );
    until("a base", || is_complete() && backups.reach().is_some()).await;

    fs::rename(&directory, folder.join("elsewhere")).expect("moved");
    backups.note(&[disk.statement(b"new")]);
    until("a failure", || backups.destinations[0].outcome().failing_since.is_some()).await;
    assert_eq!((backups.reach(), directory.exists()), (None, false));
    fs::create_dir(&directory).expect("created");
    until("a new base", || is_complete() && backups.reach().is_some()).await;
    task.abort();
}

#[tokio::test]
async fn a_directory_from_an_older_snapshot_gets_what_it_lacks_even_from_an_idle_node() {
    let (disk, secret, backups) = (Disk::new(), HolderSecret::generate(&mut randomness()), Backups::new(1));
    let (folder, identity) = (disk.folder.path(), Arc::new(Identity::generate(&mut randomness())));
    let (directory, new) = (folder.join("backups"), Entry::Statement(b"new".to_vec()));
    let with_new = || segments(&directory, &secret).into_iter().find(|(_, entries)| entries.contains(&new));
    fs::create_dir(&directory).expect("created");
    let task = tokio::spawn(
        Writer::all(&config(folder, &secret), &backups, &disk.data, &identity).remove(0).run(ThreeRecords),
    );
    until("a base and the audit records", || segments(&directory, &secret).len() == 3).await;
    backups.note(&[disk.statement(b"new")]);
    until("the change", || with_new().is_some()).await;

    let run = fs::read_dir(directory.join(with_new().expect("stored").0.run.directory())).expect("listed");
    let names = run.map(|entry| entry.expect("an entry").path()).filter(|path| !path.to_string_lossy().contains('#'));
    fs::remove_file(names.max().expect("a segment")).expect("removed");
    until("a new base", || with_new().is_some()).await;
    task.abort();
}

#[tokio::test]
async fn a_writer_lists_all_destinations_without_their_credentials() {
    let (disk, secret, backups) = (Disk::new(), HolderSecret::generate(&mut randomness()), Backups::new(2));
    let (folder, identity) = (disk.folder.path(), Arc::new(Identity::generate(&mut randomness())));
    let (mut config, directory) = (config(folder, &secret), folder.join("backups"));
    config.backup.destinations.insert(0, "az://safe/keys?credentials=secret.sas&account=bank".parse().expect("valid"));
    fs::create_dir(&directory).expect("created");
    // Only the writer of the directory runs.
    let task = tokio::spawn(Writer::all(&config, &backups, &disk.data, &identity).remove(1).run(ThreeRecords));
    until("a base", || backups.reach().is_some()).await;
    let list = segments(&directory, &secret).into_iter().find(|(label, _)| label.run.series == Series::Destinations);
    let places = [directory.display().to_string(), "az://safe/keys?account=bank".to_owned()];
    assert_eq!(list.expect("a list").1, places.map(Entry::Destination));
    task.abort();
}

#[tokio::test]
async fn a_writer_waits_for_its_directory_and_repeats_the_base_but_no_audit_records_after_a_restart() {
    let (disk, secret) = (Disk::new(), HolderSecret::generate(&mut randomness()));
    let (folder, identity) = (disk.folder.path(), Arc::new(Identity::generate(&mut randomness())));
    let config = config(folder, &secret);
    let start = || {
        let backups = Backups::new(1);
        let task = tokio::spawn(Writer::all(&config, &backups, &disk.data, &identity).remove(0).run(ThreeRecords));
        (backups, task)
    };
    let copies = |wanted: &Entry| {
        let all = segments(&folder.join("backups"), &secret).into_iter();
        all.filter(|(_, entries)| entries.contains(wanted)).map(|(label, _)| label).collect::<Vec<_>>()
    };
    let (old, new) = (Entry::Statement(b"old".to_vec()), Entry::Statement(b"new".to_vec()));
    let record = Entry::AuditRecord(3, [0; 32], Vec::new());

    disk.statement(b"old");
    let (backups, task) = start();
    until("a failure", || backups.destinations[0].outcome().failing_since.is_some()).await;
    let mut progress = backups.progress(Millis(7000));
    assert_eq!(progress[0].recipients.take().map(|all| all.len()), Some(1));
    assert_eq!(progress, [BackupProgress::new(None, Millis(7000), false)]);
    fs::create_dir(folder.join("backups")).expect("created");
    until("a base", || backups.reach().is_some()).await;
    let stored = clock::wall();
    backups.note(&[disk.statement(b"new")]);
    until("the change", || backups.reach() >= Some(stored) && !copies(&new).is_empty()).await;
    let is_saved = || {
        let files = fs::read_dir(folder.join("data")).expect("listed").map(|entry| entry.expect("an entry").path());
        files
            .filter(|path| path.extension().is_some_and(|end| end == "sent"))
            .any(|path| fs::read(path).is_ok_and(|text| text == b"3\n"))
    };
    until("the audit records", is_saved).await;
    task.abort();

    let (backups, task) = start();
    until("a second base", || backups.reach().is_some()).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    task.abort();
    let (bases, records) = (copies(&old), copies(&record));
    assert!(bases.len() == 2 && bases[0].run != bases[1].run, "{bases:?}");
    assert_eq!(records.iter().map(|label| label.run.series).collect::<Vec<_>>(), [Series::Audit]);
}

/// Stores an object at a server that fails. Returns the heads of the requests, and the error.
async fn failed_write(location: &str, credentials: &str) -> (Vec<String>, String) {
    let (folder, listener) =
        (tempfile::tempdir().expect("a directory"), TcpListener::bind("127.0.0.1:0").await.expect("bound"));
    fs::write(folder.path().join("secret"), credentials).expect("written");
    let location =
        format!("{location}credentials=secret&endpoint=http://{}", listener.local_addr().expect("an address"));
    let bucket = Bucket::open(&location.parse().expect("valid"), folder.path(), Retries::None).expect("opened");
    let mut requests = Vec::new();
    let serve = async {
        loop {
            let (mut stream, mut request) = (listener.accept().await.expect("a connection").0, Vec::new());
            while !request.ends_with(b"segment") {
                assert_ne!(stream.read_buf(&mut request).await.expect("a request"), 0);
            }
            requests.push(String::from_utf8_lossy(&request).to_lowercase());
            let answer = b"HTTP/1.1 503 Busy\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
            stream.write_all(answer).await.expect("sent");
        }
    };
    let error = tokio::select! {
        written = bucket.create("run/1", b"segment".to_vec()) => written.expect_err("refused").to_string(),
        never = serve => never,
    };
    (requests, error)
}

#[tokio::test]
async fn each_provider_gets_one_request_that_cannot_overwrite_and_errors_show_no_secret() {
    let google =
        r#"{"private_key": "hidden", "private_key_id": "1", "client_email": "a@example.org", "disable_oauth": true}"#;
    for (location, credentials, condition) in [
        ("s3://safe/keys?", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hidden", "if-none-match: *"),
        ("az://safe/keys?account=bank&", "sp=c&sig=hidden", "if-none-match: *"),
        ("gs://safe/keys?", google, "x-goog-if-generation-match: 0"),
    ] {
        let (requests, error) = failed_write(location, credentials).await;
        let [request] = requests.as_slice() else { panic!("{location}: {requests:?}, {error}") };
        assert!(request.starts_with("put /safe/keys") && request.contains(condition), "{request}");
        assert!(error.contains("503") && !error.contains("hidden"), "{error}");
    }
}

#[tokio::test]
async fn an_invalid_name_and_a_cycle_hide_no_objects() {
    let folder = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::open(&".".parse().expect("a directory"), folder.path(), Retries::None).expect("opened");
    let names: Vec<String> = (1..=8).map(|node| format!("mesh/n{node}/run/1")).collect();
    for name in names.iter().map(String::as_str).chain(["mesh/liar/run/1", "mesh/n1/audit/1"]) {
        bucket.create(name, Vec::new()).await.expect("stored");
    }
    fs::write(folder.path().join("mesh/liar/run/\u{1}"), "").expect("written");
    std::os::unix::fs::symlink(folder.path(), folder.path().join("mesh/liar/cycle")).expect("linked");
    let (listed, error) = bucket.list(&|name| !name.contains("audit") && !name.contains("liar")).await;
    assert!(listed == names && error.is_none(), "{listed:?}, {error:?}");
}

#[test]
fn tests_cannot_ask_a_metadata_service() {
    let location = "gs://safe?credentials=machine".parse().expect("valid");
    let error = Bucket::open(&location, Path::new(""), Retries::None).expect_err("forbidden").to_string();
    assert!(error.contains("KEYMESH_NO_DEFAULT_ADDRESSES forbids"), "{error}");
}
