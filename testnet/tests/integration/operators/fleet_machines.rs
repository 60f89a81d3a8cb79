//! Machines join fleets in emulated clouds, and create their own keys.

mod admins;
mod declared;
mod new_disks;
mod observed;
mod promises;
mod renewals;
mod snapshots;
mod successors;
mod templates;
mod tenant_file;

use std::{fs, thread};

use keymesh_clouds::key_server::KeyServer;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::fleet::{Account, FleetMachine};
use keymesh_testnet::metadata::sts::Sts;
use keymesh_testnet::metadata::wall_now;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::tool::Tool;
use keymesh_testnet::topology::THREE_CLOUDS;
use serde_json::Value;

const TEST: &str = "volume unlock --test --file data.img";
/// A limit for commands that try until their time is over. It is long enough for one answer of a busy machine's node.
const ONE_ANSWER: &str = "--wait 20s";
const ROTATE: &str = "volume rotate --file data.img";

/// A mesh with the fleet `web`.
struct Scene {
    mesh: ReadyMesh,
    account: Account,
}

impl Scene {
    fn new(account: Account, options: &str) -> Self {
        let scene =
            Self { mesh: ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh"), account };
        let [trust, add] = scene.account.commands(&scene.mesh.net, "web").expect("files");
        scene.admin(&trust);
        scene.admin(&format!("{add} {options}"));
        scene
    }

    fn admin(&self, line: &str) -> Value {
        let net = &self.mesh.net;
        let done = net.cli_as("admin").working_in(&net.dir).with(["--tenant", "acme"]).json(line.split_whitespace());
        net.wait_equal(&net.all(), TIMEOUT).expect("one state");
        done.expect(line).value
    }

    fn start(&self, number: u32) -> FleetMachine {
        self.account.start(&self.mesh.net, number, wall_now()).expect("a machine")
    }

    fn join(&self, disk: &str) -> String {
        format!("{} --size 20M --disk {disk}", self.account.join("web"))
    }

    fn versions(&self, key: &Value) -> usize {
        let all = self.admin("key list");
        let found = all["keys"].as_array().expect("keys").iter().find(|known| known["key"] == *key).expect("the key");
        found["versions"].as_array().expect("versions").len()
    }

    /// Returns another program on a machine.
    fn program(&self, machine: &FleetMachine, name: &str) -> Tool {
        Tool::new(name.as_ref(), &self.mesh.net.dir.join("commands.log")).working_in(&machine.dir)
    }
}

fn aws() -> Account {
    Account::Aws(Sts::start().expect("STS"))
}

#[track_caller]
fn ok(machine: &FleetMachine, line: &str) -> Value {
    machine.agent.json(line.split_whitespace()).expect(line).value
}

#[track_caller]
fn fails(machine: &FleetMachine, line: &str, cause: &str) {
    let answer = machine.agent.run(line.split_whitespace()).expect(line);
    let said = format!("{}{}", answer.printed().value, answer.stderr);
    assert!(!answer.succeeded() && said.contains(cause), "{line}: {said}");
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

#[test]
fn in_each_cloud_a_machine_gets_only_its_own_key() {
    for account in [aws(), Account::Gcp, Account::Azure] {
        let scene = Scene::new(account, "");
        let (first, other) = (scene.start(1), scene.start(2));
        ok(&first, &scene.account.join("web").replacen("join", "doctor", 1));
        let joined = ok(&first, &scene.join("data.img"));
        assert_eq!(joined["enrolment"]["instance"], first.instance);
        let again = ok(&first, &scene.join("data.img"));
        assert_eq!(again["enrolment"]["membership"], joined["enrolment"]["membership"]);
        assert_eq!((&again["key"], scene.versions(&joined["key"])), (&joined["key"], 1));
        ok(&first, &format!("key get {} --reveal", text(&joined["volume"]["key_path"])));
        assert_eq!(ok(&other, &scene.account.join("web"))["key"], Value::Null);
        fails(&other, &format!("key get {} --reveal", text(&joined["key"])), "refused");

        // A copy of the whole system gets nothing, and a new agent cannot become an enrolled machine.
        let copy = scene.start(3);
        for file in ["agent.key", "agent.instance", "agent.joined", "data.img"] {
            fs::rename(first.dir.join(file), copy.dir.join(file)).expect("moved");
        }
        fails(&copy, &scene.join("data.img"), "copy");
        fails(&first, &scene.join("data.img"), "reinstalled");
    }
}

#[test]
fn custodians_fetch_the_keys_of_the_issuer() {
    let mut net = Testnet::new(Binaries::build().expect("the programs build"), &THREE_CLOUDS, None).expect("nodes");
    net.nodes.iter_mut().for_each(|node| node.sections = "\n[issuers]\nprivate = [\"127.0.0.1\"]\n".into());
    let scene = Scene { mesh: ReadyMesh::set_up(net, TIMEOUT).expect("a mesh"), account: Account::Gcp };
    let ([trust, add], dir) = (scene.account.commands(&scene.mesh.net, "web").expect("files"), &scene.mesh.net.dir);
    let server = KeyServer::start(&fs::read_to_string(dir.join("gcp.jwks")).expect("keys"));
    fs::write(dir.join("issuer.pem"), server.authority.pem()).expect("written");
    scene.admin(&trust.replace("gcp.jwks", &format!("{} --authority issuer.pem", server.url())));
    scene.admin(&add);
    ok(&scene.start(1), &scene.join("data.img"));
    let have_all = || Ok(if server.connections() >= 4 { Ok(()) } else { Err("too few connections".to_owned()) });
    scene.mesh.net.wait("each voter to fetch the keys itself", TIMEOUT, have_all).expect("all fetch them");
}

#[test]
fn disks_get_separate_keys_and_are_never_overwritten() {
    let scene = &Scene::new(Account::Gcp, "--hourly 2");
    let (first, heir) = (&scene.start(1), scene.start(2));
    let [data, logs] = thread::scope(|scope| {
        let joins =
            ["data.img", "logs.img"].map(|disk| scope.spawn(move || ok(first, &scene.join(disk))["key"].clone()));
        joins.map(|join| join.join().expect("joined"))
    });
    assert_ne!(data, logs);
    fs::write(first.dir.join("logs.img"), "precious").expect("written");
    fails(first, &scene.join("logs.img"), "nothing was changed");
    assert_eq!((fs::read(first.dir.join("logs.img")).expect("kept"), scene.versions(&logs)), (b"precious".into(), 1));
    fs::remove_file(first.dir.join("logs.img")).expect("erased");
    assert_eq!(ok(first, &scene.join("logs.img --temporary-disk"))["key"], logs);
    fs::remove_file(first.dir.join("logs.img")).expect("detached");
    assert_ne!(ok(first, &scene.join("logs.img"))["key"], logs, "the earlier volume may be on another machine");

    fs::copy(first.dir.join("data.img"), heir.dir.join("data.img")).expect("a snapshot");
    let known_to_first = ok(first, ROTATE)["key_version"].clone();
    let assign = format!("key assign {} {}", text(&data), heir.instance);
    fails(&heir, &scene.join("data.img"), &format!("keymesh approve {}", heir.instance));
    scene.admin(&assign);
    assert_eq!(ok(&heir, &scene.join("data.img"))["key"], data);
    fails(first, TEST, "refused");
    assert_ne!(ok(&heir, ROTATE)["key_version"], known_to_first);
    assert_eq!(ok(&heir, ROTATE)["changed"], true);
    ["version-limit", "a day, and try again"].into_iter().for_each(|said| fails(&heir, ROTATE, said));
    ok(&heir, TEST);
    fs::remove_file(first.dir.join("data.img")).expect("replaced");
    assert_ne!(ok(first, &scene.join("data.img"))["key"], data, "the disk's earlier key has another owner");

    fails(&scene.start(3), &format!("{} {ONE_ANSWER}", scene.join("data.img")), "fleet-limit");
    scene.admin("fleet revoke web --reason test");
    fails(&heir, TEST, "refused");
    fails(&heir, "renew", "revoked");
    fails(&heir, &scene.join("data.img"), r#""error":"the machine cannot renew"#);
}

#[test]
fn new_versions_follow_masks_and_a_replaced_root() {
    let scene = Scene::new(Account::Gcp, "");
    let (machine, late) = (scene.start(1), scene.start(2));
    let before = ok(&machine, &scene.join("data.img"))["volume"].clone();
    let root = scene.admin("root status")["roots"][0]["root"].clone();
    let replace = ["root", "replace", text(&root), "--to", "2 of n1 n2 n3"];
    scene.mesh.net.run_as_admin(&scene.mesh.tenant, &replace).expect("replaced");
    scene.admin("root status --wait=2m");
    fails(&late, &scene.join("data.img"), "root-replaced");
    fails(&machine, ROTATE, "root-replaced");

    scene.admin("fleet file web --out new.join");
    ok(&late, &scene.join("data.img").replace("web.join", "new.join"));
    ok(&machine, &scene.account.join("new"));
    // The boot script still has the old file.
    ok(&machine, &scene.join("data.img"));
    fs::copy(machine.dir.join("data.img"), machine.dir.join("behind.img")).expect("a copy");
    let after = ok(&machine, ROTATE);
    assert_ne!(after["root_public"], before["root_public"]);
    // A machine cannot tell who generated a version that none of the volume's slots has.
    let behind = ok(&machine, "volume rotate --file behind.img");
    assert!(behind["root_public"] == after["root_public"] && behind["key_version"] != after["key_version"], "{behind}");
    let statements = scene.mesh.net.statements(&scene.mesh.tenant).expect("statements");
    let is_masked = |body: &keymesh_wire::body::Body| {
        matches!(body, keymesh_wire::body::Body::VoteKey(_)) && body.envelope().is_some()
    };
    assert!(statements.iter().filter_map(|statement| statement.body()).any(is_masked));
    scene.mesh.net.kill(&[0]);
    ok(&machine, ROTATE);
    ok(&scene.start(3), &scene.join("data.img").replace("web.join", "new.join"));
}

#[test]
fn a_machine_with_a_ticket_creates_its_own_key() {
    let scene = Scene::new(Account::Gcp, "");
    scene.admin("evidence trust --join-tokens");
    scene.admin("machine add rack-7 --own-keys default/web --out rack.join");
    let machine = scene.start(1);
    let joined = ok(&machine, &scene.join("data.img").replace("web.join", "rack.join"));
    assert_eq!(joined["volume"]["key_path"], "default/web/rack-7.data");
    fs::copy(machine.dir.join("data.img"), machine.dir.join("lost.img")).expect("a copy");
    assert_eq!(ok(&machine, ROTATE)["changed"], true);
    fails(&machine, &format!("{} --wait 5s", scene.account.join("web")), "error");
    fails(&machine, "renew", "no fleet");

    // A volume whose version the machine does not get could not change to a new one.
    let cryptsetup = scene.program(&machine, "cryptsetup");
    let run = |line: &str| cryptsetup.run(line.split(' ')).expect(line).stdout;
    let mut header: Value = serde_json::from_slice(&run("luksDump --dump-json-metadata lost.img")).expect("a header");
    for (number, token) in header["tokens"].as_object_mut().expect("tokens") {
        let Some(version) = token.get_mut("key_version") else { continue };
        *version = keymesh_wire::ids::VersionId::from_bytes([7; 16]).to_string().into();
        fs::write(machine.dir.join("token.json"), token.to_string()).expect("written");
        run(&format!("token import --token-replace --token-id {number} --json-file token.json lost.img"));
    }
    fails(&machine, "volume rotate --file lost.img", "needs version");
    assert_eq!(scene.versions(&joined["key"]), 2);
}

#[test]
fn a_join_that_is_killed_at_any_step_can_be_repeated() {
    keymesh_testnet::packages::ensure("strace", "strace").expect("strace");
    let scene = Scene::new(Account::Gcp, "");
    let (line, mut machines) = (scene.join("data.img"), (1..).map(|number| scene.start(number)));
    // The agent syncs each file that it writes, and starts a thread for each request.
    for (call, step) in [("fsync", 2), ("clone3", 2)] {
        let survived = (1..200).step_by(step).find(|count| {
            let machine = machines.next().expect("a number");
            let kill = ["-o", "trace", "-e", call, "-e", &format!("inject={call}:signal=KILL:when={count}")]
                .map(str::to_owned);
            let agent = scene
                .program(&machine, "strace")
                .with(kill)
                .with([&scene.mesh.net.binaries.agent])
                .with(machine.options());
            let answer = agent.run(line.split(' ')).expect("strace runs");
            assert!(matches!(answer.status, None | Some(0)), "{}", answer.stderr);
            let joined = ok(&machine, &line);
            assert_eq!(ok(&machine, TEST)["key"], joined["key"]);
            let config = fs::read_to_string(machine.dir.join("agent.toml")).expect("a configuration");
            assert!(config.contains(&format!(".data\" = {}", joined["key"])), "{call} {count}: {config}");
            answer.succeeded()
        });
        assert!(survived > Some(8), "{call}: {survived:?}");
    }
}
