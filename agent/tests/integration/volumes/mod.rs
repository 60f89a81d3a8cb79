//! Tests volumes in plain files with the real `cryptsetup`. Tests that need device-mapper are in [`open`], tests of
//! interruptions in [`cut_off`] and [`root`], of unusable disks in [`bad_disks`], of grown ones in [`growing`], and of
//! dishonest nodes in [`header_copies`].

mod bad_disks;
mod cut_off;
mod growing;
mod header_copies;
mod open;
mod root;
mod stand_in;

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use keymesh_client::programs;
use keymesh_wire::ids::KeyId;
use serde_json::{Value, json};

use crate::fake::{self, FakeNode, identity};
use crate::packages;
use crate::support::{Agent, key, program, status, stderr};

/// Returns the path of `cryptsetup`.
fn ensure_cryptsetup() -> PathBuf {
    programs::find("cryptsetup").unwrap_or_else(|| {
        packages::install("cryptsetup-bin");
        programs::find("cryptsetup").expect("`cryptsetup` is needed: apt-get install cryptsetup-bin")
    })
}

/// An agent, and a node whose keys have versions.
struct Setup {
    agent: Agent,
    node: FakeNode,
    newest: Arc<AtomicU8>,
}

impl Setup {
    fn new() -> Self {
        ensure_cryptsetup();
        let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
        let newest = Arc::new(AtomicU8::new(1));
        let current = newest.clone();
        let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
            "POST /v1/release" => {
                talk.release_version(body, current.load(Ordering::Relaxed), |version| [version.as_bytes()[0]; 32])
            }
            _ => talk.honest(call, body, &statements),
        });
        Self { agent: Agent::new(mesh, &[&node]), node, newest }
    }

    fn releases(&self) -> usize {
        self.node.bodies("POST /v1/release").len()
    }

    /// Creates a volume of the mesh with 32 MiB.
    fn formatted(&self, name: &str) -> String {
        let file = self.agent.path(name);
        let (code, made) = self.agent.json(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
        assert_eq!(code, 0, "{made}");
        file
    }

    /// Creates an ordinary volume, which `correct horse` opens.
    fn with_passphrase(&self, name: &str) -> String {
        let (file, passphrase) = (self.agent.path(name), self.agent.path("passphrase"));
        fs::write(&passphrase, "correct horse").expect("written");
        fs::File::create(&file).and_then(|file| file.set_len(32 << 20)).expect("a file");
        let mut format = Command::new(ensure_cryptsetup());
        format.args(["luksFormat", "--batch-mode", "--type=luks2", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=2000"]);
        let output = format.args(["--key-file", &passphrase, &file]).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        file
    }

    fn owners(&self, file: &str) -> Vec<String> {
        let (code, status) = self.agent.json(&["volume", "status", "--file", file]);
        assert_eq!(code, 0, "{status}");
        let slots = status["volumes"][0]["slots"].as_array().expect("key slots").clone();
        slots.iter().map(|slot| slot["owner"].as_str().expect("an owner").to_owned()).collect()
    }

    fn unlocks(&self, file: &str) -> bool {
        self.agent.json(&["volume", "unlock", "--file", file, "--test"]).0 == 0
    }
}

/// Returns true if the bytes of `secret` open the volume.
fn opens(file: &str, secret: &[u8]) -> bool {
    let mut open = Command::new(ensure_cryptsetup());
    open.args(["open", "--test-passphrase", "--key-file=-", file]).stdin(Stdio::piped()).stderr(Stdio::null());
    let mut open = open.spawn().expect("it runs");
    open.stdin.take().expect("its input").write_all(secret).expect("written");
    open.wait().expect("it ends").success()
}

#[test]
fn creates_shows_and_opens_a_volume_through_the_nearest_node() {
    ensure_cryptsetup();
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::honest(&identity(1), &statements);
    let agent = Agent::new(mesh, &[&node]);
    let file = agent.path("data.img");

    let (code, made) = agent.json(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
    assert_eq!((code, &made["ok"]), (0, &true.into()), "cryptsetup-bin must be installed: {made}");
    assert_eq!(made["token"]["key_version"], made["key_version"]);

    let (code, shown) = agent.json(&["volume", "show", "--file", &file]);
    assert_eq!((code, &shown["token"]), (0, &made["token"]));

    let (code, opened) = agent.json(&["volume", "unlock", "--file", &file, "--test"]);
    assert_eq!((code, &opened["node"]), (0, &node.address.to_string().into()), "{opened}");
    let asked = node.bodies("POST /v1/release");
    assert!(String::from_utf8_lossy(&asked[1]).contains(made["key_version"].as_str().expect("a version")));

    let again = agent.run(&["volume", "format", "--file", &file, "--key", &key()]);
    assert_eq!(status(&again), 1, "{}", stderr(&again));
    assert!(stderr(&again).contains("--overwrite"), "{}", stderr(&again));
    assert_eq!(node.bodies("POST /v1/release").len(), 2, "a mistake must cause no release");

    // The token alone suffices, without a configuration that names mesh, tenant or nodes.
    let bare = program().args(["--config", "/dev/null"]).output().expect("it runs");
    assert_eq!(status(&bare), 2);
    let only = ["volume", "unlock", "--file", &file, "--test", "--identity", &agent.path("agent.key")];
    let alone = program().args(only).output().expect("it runs");
    assert_eq!(status(&alone), 0, "{}", stderr(&alone));
}

#[test]
fn adopts_a_volume_and_removes_its_passphrase_on_request() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.with_passphrase("data.img"));
    let adopt = |more: &[&str]| agent.json(&[&["volume", "adopt", "--file", &file, "--key", &key()], more].concat());

    let wrong = agent.path("wrong");
    fs::write(&wrong, "battery staple").expect("written");
    let (code, refused) = adopt(&["--key-file", &wrong]);
    assert_eq!((code, setup.releases()), (5, 0), "a mistake must cause no release: {refused}");
    let next = format!("keymesh-agent volume status --file {file}");
    assert!(refused["error"].as_str().expect("a text").contains(&next), "{refused}");
    let (code, refused) = adopt(&["--key-file", &agent.path("none")]);
    assert_eq!(code, 5, "{refused}");

    // Editors and `echo` add a line end.
    let with_line_end = agent.path("with-line-end");
    fs::write(&with_line_end, "correct horse\n").expect("written");
    let (code, adopted) = adopt(&["--key-file", &with_line_end]);
    assert_eq!((code, &adopted["changed"]), (0, &true.into()), "{adopted}");
    assert!(adopted["warnings"].to_string().contains("line break"), "{adopted}");
    assert!(setup.unlocks(&file) && opens(&file, b"correct horse"));
    assert_eq!(setup.owners(&file), ["other", "key", "key-text"]);

    let before = setup.releases();
    let (code, again) = adopt(&[]);
    assert_eq!((code, &again["changed"], setup.releases()), (0, &false.into(), before), "{again}");
    let other = KeyId::from_bytes([4; 32]).to_string();
    let (code, refused) = agent.json(&["volume", "adopt", "--file", &file, "--key", &other]);
    assert_eq!(code, 1, "{refused}");
    assert!(refused["error"].as_str().expect("a text").contains("volume rotate"), "{refused}");

    for removed in [json!([0]), json!([])] {
        let (code, done) = adopt(&["--remove-old", "--key-file", &with_line_end]);
        assert_eq!((code, &done["removed"]), (0, &removed), "{done}");
    }
    assert!(setup.unlocks(&file) && !opens(&file, b"correct horse"));
    assert_eq!(setup.owners(&file), ["key", "key-text"]);
}

#[test]
fn a_rotated_key_replaces_the_old_one() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.agent.path("data.img"));
    let (code, made) = agent.json(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
    assert_eq!(code, 0, "{made}");
    let (code, same) = agent.json(&["volume", "rotate", "--file", &file]);
    assert_eq!((code, &same["changed"]), (0, &false.into()), "{same}");

    setup.newest.store(2, Ordering::Relaxed);
    let (_, checked) = agent.json(&["volume", "status", "--file", &file, "--check"]);
    let checked = &checked["volumes"][0];
    assert_eq!(checked["key_version"], made["key_version"]);
    assert_ne!(checked["newest_version"], made["key_version"], "{checked}");
    let told = String::from_utf8(agent.run(&["volume", "status", "--file", &file, "--check"]).stdout).expect("text");
    assert!(told.contains("keymesh-agent volume rotate --file") && told.contains("recovery passphrase"), "{told}");

    let (code, rotated) = agent.json(&["volume", "rotate", "--file", &file]);
    assert_eq!((code, &rotated["changed"], &rotated["key_version"]), (0, &true.into(), &checked["newest_version"]));
    assert!(setup.unlocks(&file) && opens(&file, &[2; 32]) && !opens(&file, &[1; 32]));
    assert_eq!(setup.owners(&file), ["key", "key-text"]);
}

#[test]
fn a_recovery_passphrase_is_saved_once_and_opens_the_volume_without_the_mesh() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.agent.path("data.img"));
    agent.json(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
    let save = agent.path("recovery");
    let (code, refused) = agent.json(&["volume", "recovery", "--file", &file]);
    assert_eq!(code, 2, "a secret must not be written to JSON: {refused}");

    let (code, made) = agent.json(&["volume", "recovery", "--file", &file, "--save", &save]);
    assert_eq!((code, &made["slot"]), (0, &2.into()), "{made}");
    let passphrase = fs::read(&save).expect("the file");
    assert_eq!(fs::metadata(&save).expect("the file").permissions().mode() & 0o777, 0o600);
    assert!(opens(&file, &passphrase));
    assert_eq!(setup.owners(&file), ["key", "key-text", "recovery"]);

    let again = agent.run(&["volume", "recovery", "--file", &file]);
    assert_eq!(status(&again), 1, "{}", stderr(&again));
    assert!(stderr(&again).contains("--replace") && again.stdout.is_empty());
    let letter = agent.path("letter");
    fs::write(&letter, "dear").expect("written");
    let (code, refused) = agent.json(&["volume", "recovery", "--file", &file, "--replace", "--save", &letter]);
    assert_eq!((code, fs::read(&letter).expect("the file")), (1, b"dear".to_vec()), "{refused}");

    // The mesh is lost. Another mesh adopts the volume, with the passphrase copied from paper.
    let copied = agent.path("copied");
    let text = String::from_utf8(passphrase.clone()).expect("text").to_uppercase().replace(' ', "-");
    let mistyped = text.replacen(&text[7..8], if &text[7..8] == "B" { "C" } else { "B" }, 1);
    let second = Setup::new();
    let adopt = |typed: &str| {
        fs::write(&copied, typed).expect("written");
        let key = KeyId::from_bytes([8; 32]).to_string();
        second.agent.json(&["volume", "adopt", "--file", &file, "--key", &key, "--replace", "--key-file", &copied])
    };
    let (code, refused) = adopt(&mistyped);
    assert_eq!(code, 5);
    assert!(refused["error"].as_str().expect("a text").contains("recovery passphrase"), "{refused}");
    second.newest.store(9, Ordering::Relaxed);
    let (code, adopted) = adopt(&text);
    assert_eq!(code, 0, "{adopted}");
    assert!(second.unlocks(&file) && opens(&file, &passphrase) && !opens(&file, &[1; 32]));

    let shown = second.agent.run(&["volume", "recovery", "--file", &file, "--replace"]);
    assert_eq!(status(&shown), 0, "{}", stderr(&shown));
    let shown = String::from_utf8(shown.stdout).expect("text");
    let line = shown.lines().next().expect("a passphrase");
    assert!(opens(&file, line.as_bytes()) && !opens(&file, &passphrase), "{shown}");

    // The old passphrase is enough to create a new one.
    let (old, new) = (second.agent.path("old"), second.agent.path("new"));
    fs::write(&old, line).expect("written");
    let replace = ["volume", "recovery", "--file", &file, "--replace", "--key-file", &old, "--save", &new];
    let (code, replaced) = second.agent.json(&replace);
    assert_eq!(code, 0, "{replaced}");
    assert!(opens(&file, &fs::read(&new).expect("the passphrase")) && !opens(&file, line.as_bytes()));
    assert_eq!(second.owners(&file).iter().filter(|owner| *owner == "recovery").count(), 1);
}

#[test]
fn prompts_for_a_passphrase_without_echo() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.with_passphrase("data.img"));
    let (config, key) = (agent.configure(), key());
    let words =
        [env!("CARGO_BIN_EXE_keymesh-agent"), "--config", &config, "volume", "adopt", "--file", &file, "--key", &key];
    // `script` gives the program a terminal.
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", &words.join(" "), "/dev/null"]);
    let mut script =
        script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("`script` of bsdutils is installed");
    let (mut input, mut output) = (script.stdin.take().expect("input"), script.stdout.take().expect("output"));
    let (mut seen, mut piece) = (Vec::new(), [0; 1024]);
    while !String::from_utf8_lossy(&seen).contains(&format!("Passphrase that opens {file}: ")) {
        let count = output.read(&mut piece).expect("read");
        assert!(count > 0, "{}", String::from_utf8_lossy(&seen));
        seen.extend_from_slice(&piece[..count]);
    }
    input.write_all(b"correct horse\r").expect("typed");
    output.read_to_end(&mut seen).expect("read");
    assert!(script.wait().expect("it ends").success(), "{}", String::from_utf8_lossy(&seen));
    assert!(!String::from_utf8_lossy(&seen).contains("horse"));
    assert!(setup.unlocks(&file));

    let mut unasked = program();
    unasked.args(["--config", &config, "volume", "adopt", "--file", &setup.with_passphrase("other"), "--key", &key]);
    let unasked = Command::new("setsid").arg("--wait").arg(unasked.get_program()).args(unasked.get_args()).output();
    let unasked = unasked.expect("`setsid` of util-linux is installed");
    assert_eq!(status(&unasked), 2);
    assert!(stderr(&unasked).contains("--key-file"), "{}", stderr(&unasked));
}

#[test]
fn commands_for_open_volumes_report_errors() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.agent.path("data.img"));
    agent.json(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
    let releases = setup.releases();
    for command in ["close", "suspend", "resume", "grow"] {
        let missing = agent.run(&["volume", command, "no-such-name"]);
        assert_eq!(status(&missing), 5, "{command}");
        assert!(stderr(&missing).contains("/dev/mapper/no-such-name"), "{}", stderr(&missing));
        assert_eq!(status(&agent.run(&["volume", command])), 2);
        let (code, closed) = agent.json(&["volume", command, "--file", &file]);
        assert_eq!((code, &closed["open"]), (0, &false.into()), "{command}: {closed}");
    }
    let grow = |size: &str| agent.json(&["volume", "grow", "--file", &file, "--size", size]);
    assert_eq!((grow("48M").0, fs::metadata(&file).expect("the file").len()), (0, 48 << 20));
    assert_eq!((grow("32M").0, fs::metadata(&file).expect("the file").len()), (1, 48 << 20));
    assert!(setup.unlocks(&file));
    assert_eq!(setup.releases(), releases + 1);
    let (code, listed): (i32, Value) = agent.json(&["volume", "list"]);
    assert!(code == 0 && listed["volumes"].is_array(), "{listed}");
}

#[test]
fn printed_commands_work_for_names_with_spaces_and_umlauts() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.formatted("Jörg's Daten Süd.img"));
    let follow = |printed: &[u8], start: &str| {
        let printed = String::from_utf8_lossy(printed);
        let command = printed.split('`').find_map(|part| part.strip_prefix(&format!("keymesh-agent volume {start}")));
        let script = format!("\"$0\" --config \"$1\" volume {start}{}", command.expect("a command"));
        let mut shell = Command::new("sh");
        let output = shell.args(["-c", &script, env!("CARGO_BIN_EXE_keymesh-agent"), &agent.configure()]).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{script}: {output:?}");
    };
    setup.newest.store(2, Ordering::Relaxed);
    let shown = agent.run(&["volume", "status", "--check", "--file", &file]).stdout;
    follow(&shown, "rotate");
    follow(&shown, "recovery");
    let wrong = ["volume", "recovery", "--replace", "--key-file", &agent.configure(), "--file", &file];
    follow(&agent.run(&wrong).stderr, "status");
    assert!(opens(&file, &[2; 32]) && setup.owners(&file).contains(&"recovery".to_owned()));
}
