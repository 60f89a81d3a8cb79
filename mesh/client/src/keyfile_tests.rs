use std::os::unix::fs::PermissionsExt as _;

use super::*;

fn identity() -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(7)))
}

fn made(kind: KeyKind) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("id.key");
    create(&path, kind, &identity()).expect("a key file");
    (folder, path)
}

/// Returns the error of `load` for a file with this text.
fn refusal(text: &str) -> KeyFileError {
    let (_folder, path) = made(KeyKind::Node);
    fs::write(&path, text).expect("to write over it");
    load(&path, KeyKind::Node).expect_err("a refusal")
}

#[test]
fn a_created_key_file_can_be_loaded_and_only_its_owner_can_read_it() {
    for kind in [KeyKind::Node, KeyKind::Person, KeyKind::Agent] {
        let (folder, path) = made(kind);
        assert_eq!(load(&path, kind).expect("its own form").principal(), identity().principal());
        assert_eq!(fs::metadata(&path).expect("a file").permissions().mode() & 0o7777, 0o600);
        let names: Vec<_> =
            fs::read_dir(folder.path()).expect("a folder").map(|e| e.expect("an entry").file_name()).collect();
        assert_eq!(names, ["id.key"], "no temporary file may be left");
    }
}

#[test]
fn the_format_of_version_1_is_stable() {
    let (_folder, path) = made(KeyKind::Node);
    let text = fs::read_to_string(path).expect("text");
    assert_eq!(
        text,
        "keymesh identity key 1\nkind: node\nsuite: ed25519\n\
         public: who_ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c\n\
         seed: BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc\n"
    );
}

#[test]
fn creating_a_key_never_replaces_a_file() {
    let (_folder, path) = made(KeyKind::Node);
    let before = fs::read(&path).expect("the file");
    let other = Identity::from_seed(Secret32::build(|out| out.fill(8)));
    assert!(matches!(create(&path, KeyKind::Node, &other), Err(KeyFileError::Exists { .. })));
    assert_eq!(fs::read(&path).expect("the file"), before);
}

#[test]
fn rejects_a_file_that_others_can_read_and_suggests_a_command() {
    let (_folder, path) = made(KeyKind::Node);
    for mode in [0o640, 0o604, 0o620, 0o644] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("the owner may");
        let error = load(&path, KeyKind::Node).expect_err("a refusal").to_string();
        assert!(error.contains(&format!("mode {mode:04o}")), "{error}");
        assert!(error.ends_with(&format!("chmod 600 '{}'", path.display())), "{error}");
    }
}

#[test]
fn rejects_a_file_of_another_user() {
    let (_folder, path) = made(KeyKind::Node);
    if std::os::unix::fs::chown(&path, Some(12_345), None).is_ok() {
        let error = load(&path, KeyKind::Node).expect_err("a refusal");
        assert!(matches!(error, KeyFileError::Owner { owner: 12_345, .. }), "{error}");
    } else {
        // Only root can give files away. Otherwise use a file of another user that exists on every system and is
        // readable for all.
        let error = load(Path::new("/etc/hostname"), KeyKind::Node).expect_err("a refusal").to_string();
        assert!(error.contains("chmod 640"), "{error}");
    }
}

#[test]
fn rejects_a_key_of_another_kind_and_names_both_kinds() {
    let (_folder, path) = made(KeyKind::Person);
    let error = load(&path, KeyKind::Node).expect_err("a refusal");
    assert!(matches!(error, KeyFileError::Kind { expected: KeyKind::Node, found: KeyKind::Person, .. }), "{error}");
    assert!(error.to_string().contains("`node`") && error.to_string().contains("`person`"), "{error}");
}

#[test]
fn rejects_truncated_files() {
    let (_folder, path) = made(KeyKind::Node);
    let whole = fs::read(&path).expect("the file");
    // The final line end is not needed.
    for len in 0..whole.len() - 1 {
        fs::write(&path, &whole[..len]).expect("to write over it");
        assert!(load(&path, KeyKind::Node).is_err(), "{len} bytes of {}", whole.len());
    }
}

#[test]
fn accepts_files_that_an_editor_reformatted() {
    let (_folder, path) = made(KeyKind::Person);
    let whole = fs::read_to_string(&path).expect("text");
    let wide = format!("\u{feff}{}", whole.replace('\n', "\r\n"));
    let forms = [
        wide.clone().into_bytes(),
        wide.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        whole.trim_end().as_bytes().to_vec(),
        whole.replace('\n', "  \n").into_bytes(),
        format!("{whole}\n\n").into_bytes(),
        format!("\n    {}", whole.replace('\n', "\n\n    ")).into_bytes(),
        whole.replace(' ', "\u{a0}").into_bytes(),
    ];
    for form in forms {
        fs::write(&path, &form).expect("to write over it");
        assert_eq!(load(&path, KeyKind::Person).expect("a key").principal(), identity().principal());
    }
}

#[test]
fn no_flipped_bit_gives_another_identity() {
    let (_folder, path) = made(KeyKind::Node);
    let whole = fs::read(&path).expect("the file");
    for bit in 0..whole.len() * 8 {
        let mut altered = whole.clone();
        altered[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&path, KeyKind::Node, &altered).is_err(), "bit {bit}");
    }
}

#[test]
fn reports_damage_with_its_line() {
    let head = "keymesh identity key 1\nkind: node\nsuite: ed25519\n";
    let public = "public: who_ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c\n";
    let seed = "seed: CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg\n";
    let damaged_line = |text: String| match refusal(&text) {
        KeyFileError::Damaged { line, .. } => line,
        other => panic!("{other}"),
    };
    assert!(matches!(refusal("-----BEGIN PRIVATE KEY-----\n"), KeyFileError::NotAKeyFile { .. }));
    assert!(matches!(refusal("keymesh identity key 4\n"), KeyFileError::Version { found, .. } if found == "4"));
    assert!(matches!(refusal(PROTECTED_HEADER), KeyFileError::Protected { .. }));
    assert_eq!(damaged_line(format!("{head}{public}seed: AAAA\n")), 5);
    assert_eq!(damaged_line(format!("{head}{public}")), 5);
    assert_eq!(damaged_line(format!("{head}{public}{seed}").replace('\n', " ")), 1);
    assert_eq!(damaged_line(format!("{head}{public}{seed}more\n")), 6);
    let error = refusal(&format!("{head}{public}{seed}"));
    assert!(matches!(error, KeyFileError::Mismatch { public, .. } if public == identity().principal()), "{error}");
    assert!(matches!(refusal(&"x".repeat(5000)), KeyFileError::NotAKeyFile { .. }));
}

#[test]
fn distinguishes_a_directory_from_a_missing_file() {
    let folder = tempfile::tempdir().expect("a folder");
    assert!(matches!(load(folder.path(), KeyKind::Node), Err(KeyFileError::NotAFile { .. })));
    let error = load(&folder.path().join("none"), KeyKind::Node).expect_err("a refusal");
    assert!(matches!(&error, KeyFileError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound), "{error}");
}
