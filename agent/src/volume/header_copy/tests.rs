//! Rebuilds the headers of real volumes.

use std::fs;
use std::process::Command;

use super::matching::{Disk, Match};
use super::*;
use crate::volume::NewVolume;
use crate::volume::testing::{cryptsetup, fields, key};

const HEADER: usize = 16 << 20;

/// Creates a volume with zeros as its data, as `cryptsetup` encrypts them with these options.
fn volume_with_data(path: &Path, options: &[&str]) {
    File::create(path).and_then(|file| file.set_len(33 << 20)).expect("a file");
    let key_file = path.with_extension("key");
    fs::write(&key_file, key(7, 32).expose_secret()).expect("written");
    let mut command = Command::new(cryptsetup().program());
    command.args(["reencrypt", "--encrypt", "--reduce-device-size=32M", "--batch-mode", "--type=luks2"]);
    command.args(["--resilience=none", "--disable-locks", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000"]);
    command.args(options).arg("--key-file").args([&key_file, path]).current_dir(path.parent().expect("a directory"));
    assert!(command.status().expect("started").success());
    complete_volume(&cryptsetup(), path, &key(7, 32), &Token::new(fields(4))).expect("completed");
}

fn erase(path: &Path, range: std::ops::Range<usize>) {
    let file = OpenOptions::new().write(true).open(path).expect("opened");
    file.write_all_at(&vec![0; range.len()], range.start as u64).expect("written");
}

fn matches(path: &Path, copy: &HeaderCopy) -> Match {
    Disk::open(path).expect("opened").matches(copy)
}

#[test]
fn a_copy_finds_its_disk_and_rebuilds_an_equivalent_header() {
    let folder = tempfile::tempdir().expect("a directory");
    let (cryptsetup, key, token) = (cryptsetup(), key(7, 32), Token::new(fields(4)));
    let kinds = [
        ["--sector-size=512", "--key-size=256", "--label=Süd 1"],
        ["--sector-size=4096", "--key-size=512", "--label="],
    ];
    let volumes = [0, 1].map(|number| {
        let path = folder.path().join(format!("disk-{number}"));
        volume_with_data(&path, &kinds[number]);
        let sealed =
            HeaderCopy::read(&cryptsetup, &path, &key).expect("read").seal(&token.key, &token.key_version, &key);
        assert!(sealed.len() <= keymesh_wire::limits::HEADER_COPY_BYTES);
        let copy = HeaderCopy::open(&SealedHeader::read(&sealed).expect("a copy"), &token.key, &key).expect("opened");
        erase(&path, 0..HEADER);
        (path, copy)
    });
    for (number, (path, copy)) in volumes.iter().enumerate() {
        assert_eq!((matches(path, copy), matches(path, &volumes[1 - number].1)), (Match::Data, Match::None));
        let before = fs::read(path).expect("read");
        copy.rebuild(&cryptsetup, path, &key, &token).expect("rebuilt");
        let rebuilt = HeaderCopy::read(&cryptsetup, path, &key).expect("read");
        assert!(rebuilt.facts == copy.facts && rebuilt.volume_key.ct_eq(&copy.volume_key), "{:?}", rebuilt.facts);
        assert!(fs::read(path).expect("read")[HEADER..] == before[HEADER..], "the data must not change");
    }
}

#[test]
fn a_volume_without_data_is_recognised_only_by_its_id() {
    let folder = tempfile::tempdir().expect("a directory");
    let (cryptsetup, key, token, path) = (cryptsetup(), key(7, 32), Token::new(fields(4)), folder.path().join("disk"));
    NewVolume::prepare(&path, 32 << 20, false).expect("prepared").format(&cryptsetup, &key, &token).expect("formatted");
    let copy = HeaderCopy::read(&cryptsetup, &path, &key).expect("read");
    erase(&path, 0..8192);
    assert_eq!(matches(&path, &copy), Match::Id);
    erase(&path, 0..HEADER);
    assert_eq!(matches(&path, &copy), Match::None);

    let short = folder.path().join("short");
    fs::write(&short, b"something else").expect("written");
    assert!(matches!(copy.rebuild(&cryptsetup, &short, &key, &token), Err(VolumeError::Unfit { .. })));
    assert_eq!(fs::read(&short).expect("read"), b"something else");
}
