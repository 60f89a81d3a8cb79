//! Keys in the memory of agents and nodes (I10): during their use, afterwards, and in a core dump.
//!
//! Needs root, because no other user can read the memory of these processes.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use keymesh_access::keys::Class;
use keymesh_access::node_pool::{NodePool, Times};
use keymesh_access::quorum::KeyRequest;
use keymesh_agent::config::Config;
use keymesh_agent::passphrase::Passphrase;
use keymesh_client::client::Trust;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::search::{self, Needle};
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::{packages, wait};
use keymesh_wire::ids::KeyId;
use keymesh_wire::request::Receipt;

/// The environment variable that passes the configuration and the keys to the process under test.
const SUBJECT: &str = "KEYMESH_MEMORY_SUBJECT";

/// Gets keys as a service does and holds them until the test sends a line. Then drops them and waits for another line.
fn subject(config: &str, wanted: &[(KeyId, Class)]) {
    let path = Path::new(config);
    let config = Config::read(path).expect("a configuration");
    let identity = Arc::new(keyfile::load(config.identity_file().0, KeyKind::Agent).expect("a key file"));
    let mesh = config.mesh.expect("a mesh");
    let fleet = NodePool {
        candidates: config.nodes.clone(),
        trust: Trust::Mesh(mesh),
        zone: None,
        times: Times { total: TIMEOUT, ..Times::default() },
        memory: None,
        is_open: true,
    };
    let get = |(key, class): &(KeyId, Class)| {
        let tenant = config.tenant.expect("a tenant");
        let wanted = KeyRequest { mesh, tenant, key: *key, version: None, root: None, receipt: Receipt::default() };
        let got =
            keymesh_access::Agent::new(fleet.clone(), identity.clone()).unchecked_key(&wanted, *class).expect("a key");
        let text = Passphrase::of(&got.key);
        (got, text)
    };
    let held: Vec<_> = wanted.iter().map(get).collect();
    let wait = |state: &str| {
        println!("{state}");
        std::io::stdin().read_line(&mut String::new()).expect("a word");
    };
    wait("holds");
    drop(held);
    wait("used");
}

struct Subject {
    process: Child,
    says: BufReader<std::process::ChildStdout>,
}

impl Subject {
    fn start(prepared: &ReadyMesh, folder: &Path) -> Self {
        let config = prepared.instance.config.display();
        let about = format!("{config}\n{}\n{}", prepared.leased, prepared.quorum);
        // The shell enables core dumps.
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -c unlimited; exec \"$0\" \"$@\""]).arg(env::current_exe().expect("this program"));
        command.args(["--exact", "operators::memory::no_key_lies_outside_the_pages_for_secrets", "--nocapture"]);
        command.current_dir(folder).env(SUBJECT, about).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("it starts");
        let says = BufReader::new(process.stdout.take().expect("its output"));
        let mut subject = Self { process, says };
        subject.reaches("holds");
        subject
    }

    fn reaches(&mut self, state: &str) {
        let mut lines = self.says.by_ref().lines();
        let found = lines.find(|line| line.as_ref().is_ok_and(|line| line.ends_with(state)));
        found.unwrap_or_else(|| panic!("it ended before `{state}`")).expect("a line");
    }

    fn go_on(&mut self) {
        self.process.stdin.as_mut().expect("its input").write_all(b"\n").expect("told");
    }
}

#[track_caller]
fn holds_no_key(what: &str, pid: u32, needles: &[Needle], canary: &KeyId) {
    let all = [needles, &[Needle::new("the key's id", canary.as_bytes().to_vec())]].concat();
    let seen = search::memory_not_for_secrets(pid, &all)
        .expect("only root reads the memory of these processes: run this test as root");
    let (found, canaries) = seen.found.split_at(needles.len());
    println!(
        "{what}: {} MiB searched, {} mappings closed, found {found:?}, canary {canaries:?}",
        seen.bytes >> 20,
        seen.closed
    );
    assert!(canaries[0] > 0, "{what}: the search sees not even the key's id");
    let found: Vec<_> = needles.iter().zip(found).filter(|(_, times)| **times > 0).collect();
    assert!(
        found.is_empty(),
        "{what}: {:?}",
        found.iter().map(|(needle, times)| (&needle.name, times)).collect::<Vec<_>>()
    );
}

#[test]
fn no_key_lies_outside_the_pages_for_secrets() {
    if let Ok(about) = env::var(SUBJECT) {
        let mut lines = about.lines();
        let config = lines.next().expect("a configuration");
        let key = |line: Option<&str>| line.expect("a key").parse().expect("an id");
        return subject(config, &[(key(lines.next()), Class::Leased), (key(lines.next()), Class::Quorum)]);
    }
    let prepared = ReadyMesh::found_small(Binaries::find().expect("the programs")).expect("a mesh");
    let agent = |words: &[&str]| {
        let mut command = Command::new(&prepared.net.binaries.agent);
        command.arg("--config").arg(&prepared.instance.config).arg("--wait=60").args(words);
        command
    };
    // Let the agent reveal the keys, because the search needs their bytes.
    let mut needles = Vec::new();
    for (name, key, class) in [("leased", prepared.leased, "leased"), ("quorum", prepared.quorum, "quorum")] {
        let got =
            agent(&["key", "get", &key.to_string(), "--class", class, "--out-fd", "1"]).output().expect("it runs");
        assert_eq!(got.stdout.len(), 32, "{got:?}");
        needles.extend(Needle::forms(name, &got.stdout));
        // Half of a key is also a leak, for example after an incomplete overwrite.
        needles.push(Needle::new(format!("half of {name}"), &got.stdout[..16]));
        needles.push(Needle::new(format!("other half of {name}"), &got.stdout[16..]));
    }

    // The node that released the key. The key is on its stack for some microseconds while the node seals it, and
    // nowhere afterwards.
    let nearest = format!("--node={}", prepared.net.doors(&[0])[0]);
    for _ in 0..20 {
        let line = [nearest.as_str(), "key", "get", &prepared.leased.to_string(), "--out-fd", "1"];
        let got = agent(&line).output().expect("it runs");
        assert_eq!(got.stdout.len(), 32, "{got:?}");
    }
    let nearest = prepared.net.nodes[0].pid().expect("it runs");
    holds_no_key("a node that released", nearest, &needles, &prepared.leased);

    // The agent's program, which holds a key while its reader does not read.
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    writer.write_all(&[0; 65_536]).expect("a pipe has this capacity");
    let mut waiting = agent(&["key", "get", &prepared.leased.to_string(), "--out-fd", "1"]);
    let mut waiting = waiting.stdout(writer).spawn().expect("it starts");
    let stat = format!("/proc/{}/wchan", waiting.id());
    // Some kernels do not say where a process waits, and the agent has its key by then anyway.
    let _ = wait::until("a blocked agent", Duration::from_secs(30), || {
        let place = fs::read_to_string(&stat).unwrap_or_default();
        Ok(if place.contains("pipe") { Ok(()) } else { Err(place) })
    });
    holds_no_key("the agent with a key", waiting.id(), &needles, &prepared.leased);
    drop(reader);
    waiting.wait().expect("it ends");

    // A service that uses the library.
    let folder = tempfile::tempdir().expect("a directory");
    let mut service = Subject::start(&prepared, folder.path());
    holds_no_key("a service with keys", service.process.id(), &needles, &prepared.leased);
    service.go_on();
    service.reaches("used");
    holds_no_key("a service that used keys", service.process.id(), &needles, &prepared.leased);
    service.go_on();
    service.process.wait().expect("it ends");

    // A core dump of a service that has not disabled them, if the system writes core dumps to the working directory.
    let mut service = Subject::start(&prepared, folder.path());
    packages::ensure("kill", "procps").expect("kill is here or can be installed");
    let killed = Command::new("kill").args(["-ABRT", &service.process.id().to_string()]).status().expect("it runs");
    assert!(killed.success());
    service.process.wait().expect("it ends");
    let dumped = fs::read_dir(folder.path())
        .expect("the directory")
        .flatten()
        .find(|file| file.file_name().as_encoded_bytes().starts_with(b"core"));
    match dumped {
        Some(core) => {
            let bytes = fs::read(core.path()).expect("the dump");
            let mut found = search::count(&bytes, &needles);
            println!("a core dump of {} MiB: found {found:?}", bytes.len() >> 20);
            found.retain(|times| *times > 0);
            assert!(bytes.len() > 1 << 20 && found.is_empty(), "a key is in the core dump");
        }
        None => println!(
            "this system writes core dumps elsewhere, or none: {:?}",
            fs::read_to_string("/proc/sys/kernel/core_pattern")
        ),
    }
}
