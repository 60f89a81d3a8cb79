use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use keymesh_client::recovery::Passphrase;
use keymesh_snapshots::assert_snapshot;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;
use tempfile::TempDir;

use super::*;
use crate::volume::Token;
use crate::volume::testing::{cryptsetup, fields, key};

const ID: &str = "0e8b6c3a-6a52-4e0c-9a0c-6f1d1f4c2b11";
const FILE_SYSTEM: &str = "5f3d3c34-3d4c-4a3e-8a52-0d7a8b7e6c22";

/// Creates a partition with a file system that leaves space for the header, and a plan for it.
fn set_up() -> (TempDir, std::path::PathBuf, Plan, Passphrase) {
    let folder = tempfile::tempdir().expect("a folder");
    let disk = folder.path().join("disk");
    let bytes = 60 << 20;
    File::create(&disk).and_then(|file| file.set_len(bytes)).expect("a file");
    let made = Command::new("mke2fs").args(["-q", "-t", "ext4", "-U", FILE_SYSTEM]).arg(&disk).arg("28M").output();
    assert!(made.expect("mke2fs runs").status.success());
    let passphrase = Passphrase::random(&mut ChaCha20Rng::seed_from_u64(1));
    let header = folder.path().join(plan::HEADER);
    File::create(&header).and_then(|file| file.set_len(bytes)).expect("a file");
    let cryptsetup = cryptsetup();
    cryptsetup.begin_encryption(&header, &(&passphrase).into(), ID).expect("a header");
    let used = cryptsetup.header(&header).expect("a header").used();
    File::options().write(true).open(&header).and_then(|file| file.set_len(used)).expect("cut");
    let plan = Plan {
        version: plan::VERSION,
        name: "root".to_owned(),
        uuid: ID.to_owned(),
        partition: String::new(),
        bytes,
        file_system: FILE_SYSTEM.to_owned(),
        boot: (String::new(), String::new()),
        token: Token::new(fields(1)),
        recovery: plan::Sealed::new(&key(7, 32), ID, &passphrase),
        stage: plan::Stage::Prepared,
    };
    plan.write(folder.path()).expect("written");
    assert_eq!(Plan::read(folder.path()), Ok(Some(plan.clone())));
    (folder, disk, plan, passphrase)
}

#[test]
fn the_recovery_passphrase_opens_a_planned_root_and_the_meshs_key_unseals_it() {
    let (folder, disk, plan, passphrase) = set_up();
    start_encryption(&plan, folder.path(), &disk).expect("begun");
    let cryptsetup = cryptsetup();
    assert_eq!(cryptsetup.slot_of(&disk, &(&passphrase).into(), None).expect("it opens"), 0);
    let header = cryptsetup.header(&disk).expect("a header");
    assert_eq!((header.uuid.as_str(), header.requirements.len(), header.unencrypted), (ID, 1, 28 << 20));
    start_encryption(&plan, folder.path(), &disk).expect("nothing to do at the next boot");

    let opened = plan.recovery.open(&key(7, 32), ID).expect("the passphrase");
    assert_eq!(opened.expose_secret(), passphrase.expose_secret());
    assert!(plan.recovery.open(&key(8, 32), ID).is_none() && plan.recovery.open(&key(7, 32), "other").is_none());
}

#[test]
fn does_not_change_a_root_that_does_not_match_the_plan() {
    let (folder, disk, plan, _) = set_up();
    let before = fs::read(&disk).expect("read");
    let refused = |plan: &Plan| start_encryption(plan, folder.path(), &disk).expect_err("refused");
    let other_file_system = refused(&Plan { file_system: ID.to_owned(), ..plan.clone() });
    let other_size = refused(&Plan { bytes: 1, ..plan.clone() });
    assert!(before == fs::read(&disk).expect("read"));
    // Simulate a machine that lost power, so that the journal must be replayed.
    let file = File::options().read(true).write(true).open(&disk).expect("open");
    let mut features = [0; 1];
    file.read_exact_at(&mut features, 1024 + 96).expect("read");
    file.write_all_at(&[features[0] | 4], 1024 + 96).expect("written");
    assert_snapshot!("changed-root", other_file_system, other_size, refused(&plan));
}

#[test]
fn reports_an_unusable_plan_and_keeps_it_out_of_the_initramfs() {
    let (folder, _, plan, _) = set_up();
    assert_eq!(Plan::files(folder.path()).len(), 2);
    Plan { stage: plan::Stage::Withdrawn, ..plan }.write(folder.path()).expect("written");
    assert!(Plan::files(folder.path()).is_empty());
    File::create(folder.path().join("plan.json")).and_then(|mut file| file.write_all(b"{")).expect("written");
    assert!(Plan::read(folder.path()).is_err_and(|why| why.contains("plan.json")));
}

#[test]
fn each_boot_counts_as_one_failed_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("failed-restarts");
    let count = || restart::count_failure(&file).expect("written");
    assert_eq!([count(), count()], [1, 1]);
    fs::write(&file, "an earlier boot\n").expect("written");
    assert_eq!([count(), count()], [2, 2]);
}
