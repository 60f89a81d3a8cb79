//! Key files: changes of their protection, and the errors for wrong passphrases and damage.

use std::path::PathBuf;

use keymesh_client::recovery;

use super::rejected_pins::RejectedPins;
use super::*;

const PASSPHRASE: &str = "correct horse";

fn identity() -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(7)))
}

fn secret(text: &str) -> SecretBytes {
    SecretBytes::from_string(text.to_owned())
}

/// A directory with a plain key file and a passphrase file.
struct Fixture {
    folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let fixture = Self { folder: tempfile::tempdir().expect("a folder") };
        keyfile::create(&fixture.key(), KeyKind::Node, &identity()).expect("a key file");
        keyfile::create_with(&fixture.passphrase(), format!("{PASSPHRASE}\n").as_bytes()).expect("a passphrase file");
        fixture
    }

    fn key(&self) -> PathBuf {
        self.folder.path().join("node.key")
    }

    fn passphrase(&self) -> PathBuf {
        self.folder.path().join("passphrase")
    }

    fn protect(&self) {
        let protection = Protection::passphrase(SecretSource::File(self.passphrase()));
        protect(&self.key(), None, &NewProtection::new(protection, secret(PASSPHRASE))).expect("protected");
    }

    /// Returns the error of opening the key file.
    fn refusal(&self, given: Option<&SecretBytes>) -> NodeKeyError {
        open(&self.key(), given).expect_err("a refusal")
    }
}

#[test]
fn a_plain_key_file_supplies_all_secrets() {
    let fixture = Fixture::new();
    let key = open(&fixture.key(), None).expect("opens");
    assert_eq!(key.identity.principal(), identity().principal());
    assert!(key.shares.ct_eq(&identity().derive(b"keymesh share slots v1")), "as released versions derive it");
    assert_eq!(inspect(&fixture.key()).expect("readable"), (identity().principal(), None));
}

#[test]
fn a_protected_key_file_keeps_the_identity_and_opens_at_each_start() {
    let fixture = Fixture::new();
    fixture.protect();
    let key = open(&fixture.key(), None).expect("opens with the passphrase file");
    assert_eq!(key.identity.principal(), identity().principal());
    assert_eq!(key.identity.sealing().public(), identity().sealing().public());
    assert!(!key.shares.ct_eq(&identity().derive(DERIVED_SHARES)), "an old copy of the file opens no new shares");

    let (node, protection) = inspect(&fixture.key()).expect("readable");
    assert_eq!(node, identity().principal());
    assert_eq!(protection.expect("protected").source(), Some(&SecretSource::File(fixture.passphrase())));
    let seen_by_others = keyfile::load(&fixture.key(), KeyKind::Node);
    assert!(matches!(seen_by_others, Err(KeyFileError::Protected { .. })), "{seen_by_others:?}");

    let other = Protection::passphrase(SecretSource::Descriptor);
    protect(&fixture.key(), None, &NewProtection::new(other, secret("battery staple"))).expect("changed");
    assert!(matches!(fixture.refusal(None), NodeKeyError::NotGiven));
    let changed = open(&fixture.key(), Some(&secret("battery staple\n"))).expect("opens");
    assert!(changed.shares.ct_eq(&key.shares));
    let names = fs::read_dir(fixture.folder.path()).expect("a folder").count();
    assert_eq!(names, 2, "no temporary file may be left");
}

#[test]
fn a_removed_protection_leaves_a_key_file_that_opens_without_a_passphrase() {
    let fixture = Fixture::new();
    let path = fixture.folder.path().join("new.key");
    // A plain key file could not contain the secrets of this node.
    let key = NodeKey::generate(&mut randomness());
    let typed = NewProtection::new(Protection::passphrase(SecretSource::Descriptor), secret(PASSPHRASE));
    create(&path, &key, &typed).expect("created");
    let removal = NewProtection::new(Protection::Unprotected, secret(""));
    assert!(matches!(protect(&path, None, &removal), Err(NodeKeyError::NotGiven)));
    assert!(open(&path, Some(&secret(PASSPHRASE))).is_ok(), "an interrupted change leaves the old protection");

    protect(&path, Some(&secret(PASSPHRASE)), &removal).expect("removed");
    assert_eq!(inspect(&path).expect("readable"), (key.identity.principal(), None));
    assert!(is_open_to_readers(&path).expect("readable"), "`keymesh status` warns about it");
    for given in [None, Some(secret("no longer needed"))] {
        let opened = open(&path, given.as_ref()).expect("opens");
        assert!(opened.shares.ct_eq(&key.shares));
        assert_eq!(opened.identity.sealing().public(), key.identity.sealing().public());
    }
    protect(&path, None, &typed).expect("protected again");
    assert!(!is_open_to_readers(&path).expect("readable"));
    assert!(open(&path, Some(&secret(PASSPHRASE))).is_ok());
}

#[test]
fn a_recovery_passphrase_opens_the_key_until_the_protection_is_removed() {
    let fixture = Fixture::new();
    let passphrase = recovery::Passphrase::random(&mut randomness());
    let typed = SecretBytes::from_vec([passphrase.expose_secret(), b"\n"].concat());
    let from = || Protection::passphrase(SecretSource::File(fixture.passphrase()));
    let new = NewProtection { recovery: Some(passphrase), ..NewProtection::new(from(), secret(PASSPHRASE)) };
    protect(&fixture.key(), None, &new).expect("protected");
    fs::remove_file(fixture.passphrase()).expect("lost");
    assert!(open(&fixture.key(), Some(&typed)).is_ok() && has_recovery(&fixture.key()).expect("readable"));

    let changed = NewProtection::new(Protection::passphrase(SecretSource::Descriptor), secret("battery staple"));
    protect(&fixture.key(), Some(&typed), &changed).expect("changed");
    assert!(open(&fixture.key(), Some(&typed)).is_ok(), "it stays valid");
    assert!(open(&fixture.key(), Some(&secret("battery staple"))).is_ok());
    let other = recovery::Passphrase::random(&mut randomness());
    let wrong = fixture.refusal(Some(&SecretBytes::copy_of(other.expose_secret())));
    assert!(matches!(wrong, NodeKeyError::WrongPassphrase { .. }), "{wrong}");

    let removal = NewProtection::new(Protection::Unprotected, secret(""));
    protect(&fixture.key(), Some(&typed), &removal).expect("removed");
    assert!(!has_recovery(&fixture.key()).expect("readable"));
}

#[test]
fn a_passphrase_with_accents_opens_the_key_in_both_forms_of_unicode() {
    let fixture = Fixture::new();
    let protection = Protection::passphrase(SecretSource::Descriptor);
    protect(&fixture.key(), None, &NewProtection::new(protection, secret("cr\u{e8}me br\u{fb}l\u{e9}e")))
        .expect("protected");
    assert!(open(&fixture.key(), Some(&secret("cre\u{300}me bru\u{302}le\u{301}e\n"))).is_ok());
}

#[test]
fn each_failure_has_its_own_error() {
    let fixture = Fixture::new();
    fixture.protect();
    let wrong = fixture.refusal(Some(&secret("correct house")));
    assert!(matches!(wrong, NodeKeyError::WrongPassphrase { from: SecretSource::Descriptor, .. }), "{wrong}");
    let empty = fixture.refusal(Some(&secret("\n")));
    assert!(matches!(empty, NodeKeyError::NoPassphrase { from: SecretSource::Descriptor }), "{empty}");
    let whole = fs::read_to_string(fixture.key()).expect("text");
    let is_damaged = || matches!(fixture.refusal(None), NodeKeyError::Damaged { .. });
    for end in keymesh_client::keyfile::PROTECTED_HEADER.len()..whole.len() - 1 {
        fs::write(fixture.key(), &whole[..end]).expect("written");
        assert!(is_damaged(), "{end} bytes");
    }
    fs::write(fixture.key(), whole.replacen("passphrase", "passphrasE", 1)).expect("written");
    assert!(is_damaged());
    fs::write(fixture.key(), &whole).expect("written");
    fs::remove_file(fixture.passphrase()).expect("removed");
    let missing = fixture.refusal(None);
    assert!(matches!(&missing, NodeKeyError::NoSecretFile { path } if *path == fixture.passphrase()), "{missing}");
}

#[test]
fn the_format_of_a_protected_key_file_is_stable() {
    let fixture = Fixture::new();
    fixture.protect();
    let text = fs::read_to_string(fixture.key()).expect("text");
    let file = ProtectedFile::read(&fixture.key()).expect("readable").expect("protected");
    assert_eq!(file.to_text().expect("text"), text);
    let node = identity().principal();
    let passphrase = fixture.passphrase();
    let begin = format!(
        "keymesh identity key 2\n{{\"node\":\"{node}\",\"protection\":{{\"passphrase\":{{\"from\":{{\"file\":\"{}\"}},\
         \"cost\":{{\"memory_kib\":65536,\"passes\":3}}}}}},\"salt\":\"",
        passphrase.display()
    );
    assert!(text.starts_with(&begin), "{text}");
}

#[test]
fn shares_follow_the_protection_and_return_for_earlier_versions() {
    let fixture = Fixture::new();
    let data = DataDir::take(&fixture.folder.path().join("data")).expect("a data directory");
    let share = secret("a share");
    let read = |slots: &Slots| slots.get("root").expect("opens").expect("exists").ct_eq(&share);
    let before = open(&fixture.key(), None).expect("opens").open_shares(&data).expect("a directory");
    before.put_all([("root", &share)], &mut randomness()).expect("written");

    fixture.protect();
    let key = open(&fixture.key(), None).expect("opens");
    assert!(read(&key.open_shares(&data).expect("encrypted again")));
    assert!(before.get("root").is_err(), "the old key file opens no share");
}

#[test]
fn a_new_node_has_independent_secrets() {
    let fixture = Fixture::new();
    let path = fixture.folder.path().join("new.key");
    let key = NodeKey::generate(&mut randomness());
    let protection = Protection::passphrase(SecretSource::File(fixture.passphrase()));
    let protection = NewProtection::new(protection, secret(PASSPHRASE));
    create(&path, &key, &protection).expect("created");
    let opened = open(&path, None).expect("opens");
    assert_eq!(opened.identity.sealing().public(), key.identity.sealing().public());
    let derived = Identity::from_seed(Secret32::build(|out| out.copy_from_slice(opened.identity.expose_seed())));
    assert_ne!(derived.sealing().public(), opened.identity.sealing().public());
    let again = create(&path, &key, &protection);
    assert!(matches!(again, Err(NodeKeyError::File(KeyFileError::Exists { .. }))));
}

#[test]
fn a_rejected_pin_is_recognised_until_another_one_is_accepted() {
    let fixture = Fixture::new();
    let rejected = RejectedPins::next_to(&fixture.key());
    assert!(!rejected.contains("hsm", b"1234").expect("no list"));
    rejected.add("hsm", b"1234").expect("written");
    rejected.add("hsm", b"9999").expect("written");
    assert!(rejected.contains("hsm", b"1234").expect("a list"));
    rejected.clear();
    assert!(!rejected.contains("hsm", b"1234").expect("no list"));
}
