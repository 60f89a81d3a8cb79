//! What a newcomer does first: the evaluation mesh, the steps of a plan, and the defaults of a first tenant.

use std::fs;
use std::process::Command;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::evaluation::Evaluation;
use keymesh_testnet::packages;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::tool::Tool;
use keymesh_testnet::topology::THREE_NODES;
use serde_json::Value;

use crate::manual;

fn programs() -> Binaries {
    Binaries::build().expect("the programs")
}

#[test]
fn the_evaluation_mesh_works_as_printed_and_continues_the_next_day() {
    packages::ensure("cryptsetup", "cryptsetup-bin").expect("cryptsetup");
    let folder = tempfile::tempdir().expect("a directory");
    let dir = folder.path().join("a mesh");
    let first = Evaluation::start(programs(), None, Some(&dir)).expect("a mesh");
    assert!(Evaluation::start(programs(), None, Some(&dir)).is_err(), "it runs already");
    let count =
        |line: &[&str], list: &str| first.net.cli().json(line).expect("an answer").list(list).expect(list).len();
    assert_eq!(count(&["instance", "list"], "/instances"), 3);
    assert!(count(&["audit", "--decision", "refused"], "/records") > 0);
    assert!(first.net.cli().json(["pending"]).expect("a list").value.to_string().contains("admin-3"));
    let instructions = first.instructions();
    assert!(instructions.contains("/sign-in?link="), "{instructions}");
    let commands = instructions.lines().filter_map(|line| line.strip_prefix("  "));
    // The node would run until ctrl-c, and the last indented line is the console's fingerprint.
    let commands = commands.filter(|line| line.contains(' ') && !line.starts_with("keymesh run"));
    // Its status says that the machine is refused.
    let explained = |line: &str| if line.starts_with("keymesh why") { format!("! {line}") } else { line.to_owned() };
    let commands: Vec<String> = commands.map(explained).collect();
    let script = format!("set -ex\nkeymesh() {{ command keymesh --timeout=30s \"$@\"; }}\n{}", commands.join("\n"));
    let output = Command::new("bash").args(["-c", &script]).output().expect("bash runs");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
    drop(first);

    let second = Evaluation::start(programs(), None, Some(&dir)).expect("the same mesh");
    assert!(second.is_continued && second.instructions().contains("/sign-in?link="));
    let agent = Tool::new(&programs().agent, &dir.join("commands.log")).with(["--json", "--wait=120", "--config"]);
    let unlock = |config: &str, volume: &str| {
        let agent = agent.with([dir.join(config)]).with(["volume", "unlock", "--test", "--file"]);
        agent.run([dir.join(volume)]).expect("an answer").succeeded()
    };
    assert!(unlock("mail.toml", "mail.img"), "the new machine still gets its key");
    assert!(!unlock("instances/web/agent.toml", "web.img"), "the revoked one gets none");
}

/// Gives each person an own context, and fills in what the plan tells people to replace.
const PEOPLE: &str = r#"
export PATH="$PWD/target/debug:$PATH"
cd /tmp/keymesh
mkdir bucket
as() { export KEYMESH_CONTEXT="$PWD/$1.context"; }
proposals() { keymesh --json pending | grep -o '"statement": "stm_[0-9a-f]*' | cut -d '"' -f 4; }
"#;

/// Returns the commands of a step for one machine with all nodes and people.
fn script_of(step: &Value, number: usize) -> String {
    let place = step["place"].as_str().expect("a place");
    let line = |command: &Value| {
        let command = command.as_str().expect("a command");
        let command = command
            .replace(" --passphrase", "")
            .replace("=who_…", "=bob.key")
            .replace("keymesh approve", "keymesh endorse $(proposals)")
            .replace(
                "join mesh.invitation --as bob.key",
                "join mesh.invitation --as bob.key; keymesh endorse $(proposals)",
            )
            .replace("keymesh root holders", "keymesh root status --wait; keymesh root holders")
            .replace("keymesh apply tenant.toml", "keymesh machine add first")
            .replace(
                "keymesh fleet file web --disk /dev/sdf --new-disk --mount /srv/data",
                "keymesh-agent join first.join --disk data.img",
            );
        // The other options name buckets in clouds, and the test `production` has a fleet.
        let in_background = |(start, _)| {
            format!("{start} --listen 10.0.0.{number} --backup $PWD/bucket --backup-to safe.holder 2> {place}.log &")
        };
        let command = (command.split_once(" --service").map(in_background).unwrap_or_else(|| command.clone()))
            .replace(&format!("{place}.keymesh.example"), &format!("10.0.0.{number}"))
            .replace("keymesh-agent ", "keymesh-agent --config agent.toml ");
        format!("as {}\n{command}\n", place.replace(' ', "-"))
    };
    step["commands"].as_array().expect("commands").iter().map(line).collect()
}

#[test]
fn the_steps_of_a_plan_for_one_cloud_work_in_order() {
    let folder = tempfile::tempdir().expect("a directory");
    let answers = folder.path().join("answers.toml");
    fs::write(&answers, "clouds = [\"aws/a\", \"aws/b\", \"aws/c\"]\nadmins = 2\ndishonest_nodes = 0\n")
        .expect("written");
    let keymesh = Tool::new(&programs().keymesh, &folder.path().join("log")).with(["--json", "plan", "--answers"]);
    let plan = keymesh.json([answers]).expect("a plan");
    let steps = plan.list("/steps").expect("steps").iter().zip(1..);
    let steps: String = steps.map(|(step, number)| script_of(step, number)).collect();
    let checks = "keymesh --json status; keymesh --json tenant trust-report";
    let said = manual::run(42, &format!("{PEOPLE}{steps}{checks}"));
    let said: String = said.split_whitespace().collect();
    for expected in [r#""one-provider""#, r#""accepted_by":["ann","bob"]"#, r#""providers_that_open_alone":["aws"]"#] {
        assert!(said.contains(expected), "{expected} is missing in {said}");
    }
}

#[test]
fn a_first_key_needs_only_a_name_and_every_node_knows_each_change_at_once() {
    let mut net = Testnet::new(programs(), &THREE_NODES, None).expect("a mesh");
    net.begin(&["founder"]).expect("nodes");
    let tenant = net.create_tenant("acme", &["ann"], &THREE_NODES.map(|place| place.zone)).expect("a tenant");
    let ann = net.cli_as("ann");
    let error = |line: &str| ann.run(line.split(' ')).expect("an answer").error()["kind"].clone();
    assert_eq!(error("key create web-1"), "no-root");
    let root = ann.json(["root", "create"]).expect("a root");
    assert_eq!((root.number("/committees/0/t").ok(), root.number("/committees/0/n").ok()), (Some(2), Some(3)));
    ann.json(["root", "status", &format!("--wait={}s", TIMEOUT.as_secs())]).expect("live");
    assert_eq!(ann.json(["root", "create"]).expect("nothing to do").value["root"], root.value["root"]);
    assert_eq!(
        net.run_as_admin(&tenant, &["namespace", "list"]).expect("a list").value["namespaces"],
        Value::Array(vec![])
    );

    for name in ["web-1", "web-2"] {
        let key = ann.json(["key", "create", name]).expect("a key").value;
        assert_eq!((&key["path"], &key["class"]), (&format!("default/keys/{name}").into(), &"quorum".into()));
        for node in net.all() {
            net.cli_at("ann", &[node]).json(["key", "show", key["key"].as_str().expect("an id")]).expect("it is there");
        }
    }
    assert_eq!(error("key create default/kyes/web-3"), "not-found", "a mistyped path creates nothing");
    assert_eq!(error("keyring create defautl/disks"), "not-found");
    assert_eq!(error("keyring create disks --lease 60s"), "usage", "the class is never guessed");
    assert_eq!(error("root accept-provider asw"), "not-found");
    assert_eq!(ann.json(["keyring", "create", "disks"]).expect("a keyring").value["path"], "default/disks");
}
