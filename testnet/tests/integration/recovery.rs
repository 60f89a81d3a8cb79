//! Runs the commands for each case in `docs/recovery.md` exactly as written, on a mesh that has lost what the case says.
//! The commands that replace a node are in `docs/operations.md`.

use crate::manual;

/// Lets the commands run on one machine: each machine is a directory here, and its service is a process. Commands for a
/// node's machine use `$machine`.
const MACHINES: &str = r#"
systemctl() {
    if [ "$1" = restart ]; then crash "$machine"; fi
    keymesh run --config "$machine/node.toml" 2>> "$machine.log" &
}
crash() {
    for node; do
        kill -9 "$(cat "$node.pid")"
        wait "$(cat "$node.pid")" || true
    done
}
"#;

/// The section of `docs/operations.md` for the loss of one node.
const REPLACE_A_NODE: &str = "Replace a node";

/// Returns the blocks of commands for a case.
fn case(heading: &str) -> Vec<String> {
    let page = manual::read(if heading == REPLACE_A_NODE { "operations.md" } else { "recovery.md" });
    manual::commands(&page, heading).iter().map(|block| block.replace("/var/lib/keymesh/node", "$machine")).collect()
}

/// Returns the function `back_up`, which runs the commands of the service for nightly backups on the machine of n1.
fn nightly_backup() -> String {
    let page = manual::read("recovery.md").replace("\\\n", " ");
    let commands = page.lines().filter_map(|line| line.strip_prefix("ExecStart")?.split_once('='));
    let commands: Vec<String> = commands
        .map(|(_, command)| {
            command.replace("/usr/bin/", "").replace("/etc/keymesh/", "").replace("*.backup", "'*.backup'")
        })
        .map(|command| command.replace("/var/lib/keymesh/backups", "backups").replace("/var/lib/keymesh/node", "n1"))
        .collect();
    assert_eq!(commands.len(), 2, "{commands:?}");
    format!("back_up() {{\n{}\n}}\nmkdir backups", commands.join("\n"))
}

/// Returns the first blocks of the quickstart, which set up the mesh.
fn quickstart(blocks: usize) -> String {
    let page = manual::read("quickstart.md");
    format!("{MACHINES}\n{}", manual::commands(&page, "By hand")[..blocks].join("\n"))
}

#[test]
fn every_case_is_tested() {
    let page = manual::read("recovery.md");
    let cases = page.split("\n## ").skip(1).filter(|section| section.contains("```sh\n"));
    let cases: Vec<&str> = cases.filter_map(|section| section.lines().next()).collect();
    assert_eq!(cases, ["One disk", "Several custodians", "All nodes", "Recover a root", "Prepare"]);
}

#[test]
fn a_disk_a_node_and_several_custodians_are_replaced_as_written() {
    // The mesh, the tenant and its root, with five nodes instead of three.
    let mesh = quickstart(4)
        .replace("3:azure/westeurope-1", "3:azure/westeurope-1 4:aws/eu-west-1b 5:gcp/europe-west4-a")
        .replace("n3/invite.json", "n3/invite.json n4/invite.json n5/invite.json")
        .replace("n1 n2 n3", "n1 n2 n3 n4 n5")
        .replace("--threshold 2", "--threshold 3");
    let after = |lost: &str, heading: &str| format!("{lost}\n{}", case(heading).join("\n"));
    let said = manual::run(
        1,
        &[
            mesh,
            after("crash n5; rm -r n5/data; machine=n5", "One disk"),
            after("crash n5; rm -r n5; machine=n6", REPLACE_A_NODE),
            // These changes wait for a block, after which n6 votes instead of n5.
            "keymesh mesh voters --auto; keymesh tenant set --endorsements 1".to_owned(),
            after("crash n4 n5; rm -r n4 n5", "Several custodians").replace("n5", "n6"),
        ]
        .join("\n"),
    );
    for expected in
        ["every custodian that answers has its shares", "n5 may be erased", "epoch 2 is complete: all 3 custodians"]
    {
        assert!(said.contains(expected), "the commands did not print `{expected}`:\n{said}");
    }
}

#[test]
fn a_lost_mesh_is_restored_as_written() {
    let [restore, activate, inform_machines, show_history]: [String; 4] =
        case("All nodes").try_into().expect("four blocks");
    let restore_as = |(name, zone, address): (&str, &str, &str)| {
        let block = restore.replace("r1", name).replace("aws/eu-west-1a", zone).replace("10.0.0.11", address);
        format!("machine={name}\n{block}")
    };
    let new = [
        ("r1", "aws/eu-west-1a", "10.0.0.11"),
        ("r2", "gcp/europe-west4-b", "10.0.0.12"),
        ("r3", "azure/westeurope-1", "10.0.0.13"),
    ];
    let said = manual::run(
        2,
        &[
            quickstart(7),
            case("Prepare").join("\n"),
            nightly_backup(),
            "back_up; sleep 1; back_up; [ $(ls backups | wc -l) = 2 ]".to_owned(),
            "crash n1 n2 n3; rm -r n1 n2 n3".to_owned(),
            new.map(restore_as).join("\n"),
            format!("{{\n{activate}\n}} 2> >(tee activate.log >&2)"),
            case("Recover a root").join("\n"),
            inform_machines,
            format!("machine=r3\n{}", show_history.replace("n5", "r3")),
            "keymesh-agent --config agent.toml volume unlock --file data.img --test".to_owned(),
            "if grep unconfirmed activate.log; then exit 1; fi".to_owned(),
        ]
        .join("\n"),
    );
    for expected in ["drill passed", "test passed", "is recovered"] {
        assert!(said.contains(expected), "the commands did not print `{expected}`:\n{said}");
    }
}
