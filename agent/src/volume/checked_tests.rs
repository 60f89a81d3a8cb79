use std::fs;
use std::os::unix::fs::FileExt as _;

use serde_json::json;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::*;
use crate::volume::testing::{blank, cryptsetup, fields, key};

/// The length of one copy of the metadata, and the start of its JSON.
const COPY: usize = METADATA as usize / 2;
const JSON: usize = 4096;

/// Returns a directory with a new volume, and the volume.
fn created() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a directory");
    let volume = folder.path().join("disk");
    blank(&volume);
    assert!(is_empty(&volume).expect("read"));
    CheckedHeader::create(&cryptsetup(), &volume, folder.path(), &key(1, 32), &Token::new(fields(1)))
        .expect("a volume");
    (folder, volume)
}

/// Changes these copies of a volume's metadata, and corrects their checksums.
fn edit(volume: &Path, copies: &[u64], change: impl Fn(&mut Value)) {
    let disk = File::options().read(true).write(true).open(volume).expect("a file");
    for at in copies.iter().map(|copy| copy * COPY as u64) {
        let mut bytes = vec![0; COPY];
        disk.read_exact_at(&mut bytes, at).expect("read");
        let text = bytes[JSON..].split(|byte| *byte == 0).next().expect("JSON");
        let mut json: Value = serde_json::from_slice(text).expect("JSON");
        change(&mut json);
        bytes.truncate(JSON);
        bytes.extend(json.to_string().bytes());
        bytes.resize(COPY, 0);
        bytes[448..512].fill(0);
        let checksum = Sha256::digest(&bytes);
        bytes[448..480].copy_from_slice(&checksum);
        disk.write_all_at(&bytes, at).expect("written");
    }
}

fn without_encryption(json: &mut Value) {
    json["segments"]["0"]["encryption"] = "cipher_null-ecb".into();
}

#[test]
fn a_new_volume_is_an_ordinary_one_and_leaves_no_copy_behind() {
    let (folder, volume) = created();
    let cryptsetup = cryptsetup();
    let (number, token) = read_token(&cryptsetup, &volume).expect("a token");
    cryptsetup.test(&volume, &key(1, 32), &number).expect("it opens");
    let header = CheckedHeader::read(&cryptsetup, &volume, folder.path()).expect("a good header");
    assert_eq!(header.token(&cryptsetup).expect("a token"), token);
    assert!(matches!(header.open(&cryptsetup, None, &key(2, 32)), Err(LuksError::WrongKey { .. })));
    drop(header);
    assert_eq!(fs::read_dir(folder.path()).expect("listed").count(), 1);
    let again = CheckedHeader::create(&cryptsetup, &volume, folder.path(), &key(2, 32), &token);
    assert!(matches!(again, Err(VolumeError::Exists { .. })), "{again:?}");
}

#[test]
fn a_change_after_the_check_has_no_effect() {
    let (folder, volume) = created();
    let header = CheckedHeader::read(&cryptsetup(), &volume, folder.path()).expect("a good header");
    blank(&volume);
    header.open(&cryptsetup(), None, &key(1, 32)).expect("the copy opens");
}

#[test]
fn every_unexpected_part_of_a_header_is_refused() {
    let (folder, original) = created();
    let data = "encryption of the data";
    for (pointer, value, part) in [
        ("/segments/0/encryption", json!("cipher_null-ecb"), data),
        ("/segments/0/encryption", json!("capi:ecb(cipher_null)-plain64"), data),
        ("/segments/0/encryption", json!("aes-ecb"), data),
        ("/segments/0/iv_tweak", json!("8"), data),
        ("/segments/0/offset", json!((HEADER + 4096).to_string()), data),
        ("/keyslots/1/area/encryption", json!("cipher_null-ecb"), "key slots"),
        ("/keyslots/0/area/key_size", json!(1), "key slots"),
        ("/keyslots/0/kdf/hash", json!("sha1"), "key slots"),
        ("/keyslots/0/af/hash", json!("sha1"), "key slots"),
        ("/digests/0/hash", json!("sha1"), "digests"),
        ("/tokens/1/type", json!("systemd-tpm2"), "tokens"),
        ("/config", json!({"json_size": "12288", "keyslots_size": "16744448", "flags": ["allow-discards"]}), "flags"),
    ] {
        let volume = folder.path().join("changed");
        fs::copy(&original, &volume).expect("copied");
        edit(&volume, &[0, 1], |json| *json.pointer_mut(pointer).expect(pointer) = value.clone());
        let refused = CheckedHeader::read(&cryptsetup(), &volume, folder.path()).expect_err(pointer).to_string();
        assert!(refused.contains(&format!("unexpected {part}")), "{pointer}: {refused}");
    }
}

#[test]
fn the_copy_of_the_metadata_that_cryptsetup_uses_is_checked() {
    let (folder, volume) = created();
    // The first copy looks good, but `cryptsetup` rejects it, because a token names a slot that does not exist.
    edit(&volume, &[0], |json| json["tokens"]["1"]["keyslots"] = json!(["9"]));
    edit(&volume, &[1], without_encryption);
    let refused = CheckedHeader::read(&cryptsetup(), &volume, folder.path()).expect_err("a refusal").to_string();
    assert!(refused.contains("unexpected encryption of the data"), "{refused}");
}

#[test]
fn a_disk_with_other_data_is_not_empty() {
    let (_folder, volume) = created();
    assert!(!is_empty(&volume).expect("read"));
    fs::write(&volume, vec![7; 1 << 20]).expect("written");
    assert!(matches!(is_empty(&volume), Err(VolumeError::Holds { .. })));
}
