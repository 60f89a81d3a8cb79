//! Tests interrupted changes of key slots: the agent is killed after each change that it makes to the volume, in turn.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use std::sync::atomic::Ordering;

use data_encoding::BASE64URL_NOPAD;

use super::{Setup, opens, stand_in};
use crate::support::{key, stderr};

/// Kills the agent after change number STEP.
const KILLER: &str = r#"
./real "$@" || exit
case "$1" in
luksAddKey | luksKillSlot | config | token) echo >> changes ;;
*) exit 0 ;;
esac
[ "$(wc -l < changes)" -ne STEP ] || kill -9 $PPID
"#;

/// Runs the agent with `words` on copies of the volume `fresh`. After each interruption, `check` examines the volume,
/// and running the same command again must complete the change. Returns the number of interruptions.
fn at_every_step(setup: &Setup, fresh: &str, file: &str, words: &[&str], check: impl Fn(&str)) -> usize {
    let changes = setup.agent.path("changes");
    for step in 1.. {
        fs::copy(fresh, file).expect("copied");
        fs::write(&changes, "").expect("written");
        let ended = stand_in::run(&setup.agent, &KILLER.replace("STEP", &step.to_string()), words);
        if ended.status.success() {
            return step - 1;
        }
        assert_eq!(ended.status.signal(), Some(9), "step {step}: {}", stderr(&ended));
        check(&format!("after step {step}"));
        let (code, completed) = setup.agent.json(words);
        assert_eq!(code, 0, "again after step {step}: {completed}");
        assert_eq!(setup.owners(file), ["key", "key-text"], "after step {step}");
    }
    unreachable!()
}

#[test]
fn a_volume_opens_after_an_interruption_at_any_step_of_adoption() {
    let setup = Setup::new();
    let (fresh, file, passphrase) =
        (setup.with_passphrase("fresh"), setup.agent.path("data.img"), setup.agent.path("passphrase"));
    let key = key();
    let adopt = ["volume", "adopt", "--file", &file, "--key", &key, "--key-file", &passphrase, "--remove-old"];
    let steps = at_every_step(&setup, &fresh, &file, &adopt, |when| {
        assert!(opens(&file, b"correct horse") || setup.unlocks(&file), "{when}");
    });
    assert!(steps >= 5, "{steps}");
    assert!(opens(&file, &[1; 32]) && !opens(&file, b"correct horse"));
}

#[test]
fn the_mesh_opens_a_volume_after_an_interruption_at_any_step_of_rotation() {
    let setup = Setup::new();
    let (fresh, file) = (setup.agent.path("fresh"), setup.agent.path("data.img"));
    let (code, made) = setup.agent.json(&["volume", "format", "--file", &fresh, "--key", &key(), "--size", "32M"]);
    assert_eq!(code, 0, "{made}");
    setup.newest.store(2, Ordering::Relaxed);
    let rotate = ["volume", "rotate", "--file", &file];
    let steps = at_every_step(&setup, &fresh, &file, &rotate, |when| {
        assert!(setup.unlocks(&file), "{when}");
        // This is the text that the agent would send to a boot prompt.
        let (_, shown) = setup.agent.json(&["volume", "show", "--file", &file]);
        let is_old = shown["token"]["key_version"] == made["key_version"];
        let text = BASE64URL_NOPAD.encode(&[if is_old { 1 } else { 2 }; 32]);
        assert!(opens(&file, text.as_bytes()), "{when}");
    });
    assert!(steps >= 8, "{steps}");
    assert!(opens(&file, &[2; 32]) && !opens(&file, &[1; 32]));
}

#[test]
fn an_interrupted_format_never_looks_complete() {
    let setup = Setup::new();
    let (fresh, file, key) = (setup.agent.path("fresh"), setup.agent.path("disk"), key());
    fs::File::create(&fresh).and_then(|file| file.set_len(32 << 20)).expect("a file");
    let format = ["volume", "format", "--overwrite", "--file", &file, "--key", &key];
    let steps = at_every_step(&setup, &fresh, &file, &format, |when| {
        let (code, shown) = setup.agent.json(&["volume", "show", "--file", &file]);
        let has_both = || opens(&file, &[1; 32]) && opens(&file, BASE64URL_NOPAD.encode(&[1; 32]).as_bytes());
        assert!(code == 5 || has_both(), "{when}: {shown}");
    });
    assert!(steps >= 4, "{steps}");
}

#[test]
fn the_next_run_keeps_a_recovery_passphrase_that_was_saved() {
    let setup = Setup::new();
    let (file, save) = (setup.agent.path("data.img"), setup.agent.path("recovery"));
    let (code, made) = setup.agent.json(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
    assert_eq!(code, 0, "{made}");
    let recovery = ["volume", "recovery", "--file", &file, "--save", &save];
    // The first token is the receipt, which is written before the mesh is queried.
    let before_token =
        r#"if [ "$1" = token ]; then [ -e ./asked ] && { kill -9 $PPID; exit 1; }; : >./asked; fi; exec ./real "$@""#;
    assert_eq!(stand_in::run(&setup.agent, before_token, &recovery).status.signal(), Some(9));
    let saved = fs::read(&save).expect("the passphrase");
    // The second of these runs has nothing left to do.
    for _ in 0..2 {
        let (code, completed) = setup.agent.json(&recovery);
        assert_eq!((code, fs::read(&save).expect("the passphrase")), (0, saved.clone()), "{completed}");
    }
    let (code, refused) = setup.agent.json(&[&recovery[..], &["--replace"]].concat());
    assert_eq!(code, 1, "a new passphrase must not overwrite the old one: {refused}");
    assert!(opens(&file, &saved));
    assert_eq!(setup.owners(&file), ["key", "key-text", "recovery"]);
}

#[test]
fn a_repeated_replacement_leaves_only_the_new_recovery_passphrase() {
    let setup = Setup::new();
    let (agent, fresh) = (&setup.agent, setup.formatted("fresh"));
    let [file, old, new] = ["data.img", "old", "new"].map(|name| agent.path(name));
    assert_eq!(agent.json(&["volume", "recovery", "--file", &fresh, "--save", &old]).0, 0);
    let replace = ["volume", "recovery", "--file", &file, "--save", &new, "--replace"];
    for step in 1.. {
        fs::copy(&fresh, &file).and_then(|_| fs::write(agent.path("changes"), "")).expect("written");
        let _ = fs::remove_file(&new);
        if stand_in::run(agent, &KILLER.replace("STEP", &step.to_string()), &replace).status.success() {
            assert!(step > 5, "{step}");
            break;
        }
        assert!(!setup.owners(&file).contains(&"other".to_owned()), "after step {step}");
        // The command refuses the existing file if nothing is left to do.
        let (code, again) = agent.json(&replace);
        assert!(code == 0 || code == 1, "after step {step}: {again}");
        assert_eq!(setup.owners(&file), ["key", "key-text", "recovery"], "after step {step}");
        let works = [&old, &new].map(|saved| opens(&file, &fs::read(saved).expect("a passphrase")));
        assert_eq!(works, [false, true], "after step {step}");
    }
}

#[test]
fn slots_of_interrupted_commands_are_removed_and_those_of_users_are_kept() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.formatted("data.img"));
    let (rotate, recovery) = (["volume", "rotate", "--file", &file], ["volume", "recovery", "--file", &file]);
    let after_new_slot = r#"./real "$@" || exit; [ "$1" != luksAddKey ] || kill -9 $PPID"#;
    setup.newest.store(2, Ordering::Relaxed);
    for words in [rotate, recovery] {
        assert_eq!(stand_in::run(agent, after_new_slot, &words).status.signal(), Some(9));
    }
    // A key file with the same quick derivation as the agent's slots.
    let [by, own] = [("by", [1; 32]), ("own", [9; 32])]
        .map(|(name, bytes)| fs::write(agent.path(name), bytes).map(|()| agent.path(name)).expect("written"));
    let mut add = Command::new("/usr/sbin/cryptsetup");
    add.args(["luksAddKey", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", "--hash=sha384"]);
    assert!(add.args(["--key-file", &by, &file, &own]).status().expect("it runs").success());
    assert_eq!(setup.owners(&file), ["key", "key-text", "unfinished", "unfinished", "other"]);

    // The version of the interrupted rotation is never used.
    setup.newest.store(3, Ordering::Relaxed);
    assert_eq!([rotate, recovery].map(|words| agent.run(&words).status.code()), [Some(0); 2]);
    assert_eq!(setup.owners(&file), ["recovery", "other", "key", "key-text"]);
    assert_eq!([1, 2, 3, 9].map(|byte| opens(&file, &[byte; 32])), [false, false, true, true]);
}

#[test]
fn an_interrupted_encryption_of_an_image_never_succeeds_without_its_recovery_passphrase() {
    let setup = Setup::new();
    let [plain, out, save] = ["plain.img", "out.img", "recovery"].map(|name| setup.agent.path(name));
    assert!(Command::new("/usr/sbin/mke2fs").args(["-q", &plain, "2M"]).output().expect("it runs").status.success());
    let (key, uuid) = (key(), "0e8b6c3a-6a52-4e0c-9a0c-6f1d1f4c2b11");
    let encrypt = ["image", "encrypt", &plain, "--key", &key, "--uuid", uuid, "--out", &out, "--save"];
    let encrypt = |save| [&encrypt[..], &[save]].concat();
    assert_eq!(setup.agent.json(&encrypt(&out)).0, 2);
    assert_eq!((setup.agent.json(&encrypt("/no/such/folder")).0, setup.releases()), (5, 0));
    let temporary = format!("LUKS2-temp-{uuid}.new");
    let while_encrypting = format!(r#"[ "$1" = reencrypt ] || exec ./real "$@"; : >{temporary}; kill -9 $PPID"#);
    assert_eq!(stand_in::run(&setup.agent, &while_encrypting, &encrypt(&save)).status.signal(), Some(9));
    let (code, done) = setup.agent.json(&encrypt(&save));
    assert!(code == 0 && opens(&out, &fs::read(&save).expect("a passphrase")), "{done}");
    // A power cut leaves only one of the two files.
    for (lost, kept) in [(&save, &out), (&out, &save)] {
        fs::write(kept, "").and_then(|()| fs::remove_file(lost)).expect("changed");
        assert_eq!(setup.agent.json(&encrypt(&save)).0, 1);
    }
}
