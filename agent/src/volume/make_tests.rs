use keymesh_snapshots::assert_snapshot;

use super::*;
use crate::luks::{LuksError, is_marked_unfinished};
use crate::volume::forget_interruption;
use crate::volume::key_slots::{Owner, owners};
use crate::volume::testing::{blank, cryptsetup, fields, key};

fn token() -> Token {
    Token::new(fields(4))
}

#[test]
fn a_new_volume_opens_with_its_key_and_names_the_nodes() {
    let cryptsetup = cryptsetup();
    let folder = tempfile::tempdir().expect("a folder");
    for len in [32, 64] {
        let path = folder.path().join(format!("-data{len}.img"));
        let place = NewVolume::prepare(&path, 32 << 20, false).expect("a place");
        // These bytes could not be a text passphrase, because they contain line ends.
        place.format(&cryptsetup, &key(b'\n', len), &token()).expect("formatted");
        let (number, found) = read_token(&cryptsetup, &path).expect("a token");
        assert_eq!(found, token());
        cryptsetup.test(&path, &key(b'\n', len), &number).expect("its key opens it");
        let text = Passphrase::of(&key(b'\n', len));
        assert_eq!(cryptsetup.slot_of(&path, &(&text).into(), None).expect("its text opens it"), TEXT_SLOT);
        let header = cryptsetup.header(&path).expect("a header");
        assert_eq!(owners(&header), [(0, Owner::Bytes), (1, Owner::Text)]);
        let wrong = cryptsetup.test(&path, &key(1, len), &number).expect_err("another does not");
        assert!(matches!(wrong, LuksError::WrongKey { .. }), "{wrong}");
        let header = fs::read(&path).expect("the file");
        assert!(!header.windows(16).any(|bytes| bytes == [b'\n'; 16]), "the file must not contain the key");
    }
}

#[test]
fn overwrites_nothing_without_a_request() {
    let cryptsetup = cryptsetup();
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("data.img");
    NewVolume::prepare(&path, 32 << 20, false)
        .expect("a place")
        .format(&cryptsetup, &key(7, 32), &token())
        .expect("formatted");
    let again = NewVolume::prepare(&path, 32 << 20, false);
    assert!(matches!(again, Err(VolumeError::Exists { .. })), "{again:?}");
    let text = folder.path().join("letter.txt");
    fs::write(&text, "dear").expect("written");
    assert!(matches!(NewVolume::prepare(&text, 32 << 20, false), Err(VolumeError::Exists { what: "exists", .. })));
    assert!(matches!(NewVolume::prepare(folder.path(), 32 << 20, true), Err(VolumeError::Unfit { .. })));
    assert!(matches!(NewVolume::prepare(&folder.path().join("new"), 1 << 20, false), Err(VolumeError::Unfit { .. })));
    NewVolume::prepare(&path, 0, true).expect("a place").format(&cryptsetup, &key(8, 32), &token()).expect("formatted");
    let (number, _) = read_token(&cryptsetup, &path).expect("a token");
    cryptsetup.test(&path, &key(8, 32), &number).expect("the new key opens it");
}

#[test]
fn the_mark_for_a_file_system_precedes_the_key_and_ends_with_the_first_use() {
    let (cryptsetup, folder) = (cryptsetup(), tempfile::tempdir().expect("a folder"));
    let (path, terms) = (folder.path().join("data.img"), Terms { needs_file_system: true, ..Terms::default() });
    let is_marked = || first_use::is_marked(&cryptsetup.header(&path).expect("a header"));
    blank(&path);
    cryptsetup.format(&path, &key(7, 32)).expect("a header");
    cryptsetup.import_token(&path, &first_use::token()).expect("marked");
    assert!(cryptsetup.is_unfinished(&path).expect("read"), "an attempt that ended here can be repeated");

    let place = NewVolume::prepare_with(&path, 0, terms).expect("a place");
    place.format(&cryptsetup, &key(7, 32), &token()).expect("formatted");
    assert!(is_marked() && NewVolume::prepare_with(&path, 0, terms).is_err());
    forget_interruption(&cryptsetup, &path);
    assert!(!is_marked());
}

#[test]
fn a_new_file_appears_only_when_the_volume_is_complete() {
    let cryptsetup = cryptsetup();
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("data.img");
    let place = NewVolume::prepare(&path, 32 << 20, false).expect("a place");
    assert!(!path.exists());
    assert_eq!(place.abandon("refused"), "refused");
    assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 0);

    let place = NewVolume::prepare(&path, 32 << 20, false).expect("a place");
    fs::write(&path, "made by another program").expect("written");
    let error = place.format(&cryptsetup, &key(7, 32), &token()).expect_err("a refusal");
    assert!(matches!(error, VolumeError::Exists { .. }), "{error}");
    assert_eq!(fs::read(&path).expect("the file"), b"made by another program");
}

#[test]
fn detects_an_interrupted_format_and_can_repeat_it() {
    let cryptsetup = cryptsetup();
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("disk");
    blank(&path);
    cryptsetup.format(&path, &key(1, 32)).expect("formatted");
    let error = read_token(&cryptsetup, &path).expect_err("no token");
    assert!(matches!(error, VolumeError::Unfinished { .. }), "{error}");
    let again = NewVolume::prepare(&path, 0, false).expect("nothing to lose");
    again.format(&cryptsetup, &key(2, 32), &token()).expect("formatted");
    assert!(matches!(NewVolume::prepare(&path, 0, false), Err(VolumeError::Exists { .. })), "now there is");
    // Simulate a stop before the mark was removed: the volume is complete, and in use after it was opened.
    cryptsetup.format(&path, &key(3, 32)).expect("formatted");
    cryptsetup.import_token(&path, &serde_json::json!(token())).expect("imported");
    assert!(matches!(NewVolume::prepare(&path, 0, false), Err(VolumeError::Exists { .. })));
    forget_interruption(&cryptsetup, &path);
    assert!(!is_marked_unfinished(&path).expect("read"));
}

#[test]
fn rejects_unusable_names_before_a_key_is_requested() {
    let folder = tempfile::tempdir().expect("a folder");
    let link = folder.path().join("link");
    std::os::unix::fs::symlink(folder.path().join("none"), &link).expect("a link");
    assert!(matches!(NewVolume::prepare(&link, 32 << 20, false), Err(VolumeError::Unfit { .. })));
    let error = NewVolume::prepare(Path::new("/dev/no-such-disk"), 32 << 20, false).expect_err("a refusal");
    assert_snapshot!("missing-device", error);
}

#[test]
fn the_key_token_has_number_0_and_is_written_last() {
    let cryptsetup = cryptsetup();
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("disk");
    blank(&path);
    NewVolume::prepare(&path, 0, true).expect("a place").format(&cryptsetup, &key(7, 32), &token()).expect("formatted");
    let kinds = |path: &Path| -> Vec<(u8, String)> {
        let tokens = cryptsetup.header(path).expect("a header").tokens.into_iter();
        tokens.map(|(number, token)| (number, token["type"].as_str().unwrap_or_default().to_owned())).collect()
    };
    assert_eq!(kinds(&path), [(0, "keymesh".to_owned()), (1, "keymesh-slots".to_owned())]);
    // Simulate a stop between the two tokens.
    cryptsetup.format(&path, &key(7, 32)).expect("formatted");
    cryptsetup.import_token_as(&path, Some(ROLES_TOKEN), &Roles::default().token()).expect("imported");
    assert!(cryptsetup.is_unfinished(&path).expect("read"));
}

#[test]
fn keeps_data_that_was_written_after_an_interruption_or_while_the_key_was_requested() {
    use std::os::unix::fs::FileExt as _;
    let cryptsetup = cryptsetup();
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("disk");
    blank(&path);
    cryptsetup.format(&path, &key(1, 32)).expect("formatted");
    let place = NewVolume::prepare(&path, 0, false).expect("nothing to lose");
    let file = File::options().write(true).open(&path).expect("the file");
    file.write_all_at(&[0; 512], 0).and_then(|()| file.write_all_at(b"rows", 20 << 20)).expect("written");
    assert!(matches!(place.format(&cryptsetup, &key(2, 32), &token()), Err(VolumeError::Holds { .. })));
    assert!(matches!(NewVolume::prepare(&path, 0, false), Err(VolumeError::Holds { .. })));
}
