//! Runs the manual quickstart (`docs/guide/quickstart.md`) exactly as written.

use crate::manual;

#[test]
fn the_quickstart_leads_to_an_encrypted_volume_and_a_fleet() {
    let page = manual::read("quickstart.md");
    let blocks = manual::commands(&page, "Nine commands");
    let is_one_command = |line: &str| line.starts_with("keymesh") && !line.contains([';', '|']) && !line.contains("&&");
    assert!(blocks[1].lines().count() <= 9 && blocks[1].lines().all(is_one_command), "{}", blocks[1]);
    assert!(!blocks[0].contains("\nkeymesh"), "the first block only prepares the shell");
    let opens = "keymesh-agent --config db-1/agent.toml volume unlock --file db-1/data.img --test";
    // A fourth node joins and gets a share, and the machine gets a second disk.
    let growth = "keymesh node join mesh.genesis --name n4 --zone ovh/gra-1 --listen 127.0.0.1:7540 2> n4.log &
        advice=$(keymesh node add n4/invite.json | grep -o 'keymesh root reshare.*')
        eval \"$advice=10m\"
        keymesh machine add db-1 --key logs
        keymesh-agent --config db-1/agent.toml join db-1.join --disk db-1/logs.img";
    let [fleet, stop] = ["A fleet", "Stop"].map(|heading| manual::commands(&page, heading).join("\n"));
    let said = manual::run(4, &[blocks[0], blocks[1], opens, growth, opens, blocks[2], &fleet, &stop].join("\n"));
    for expected in [
        "class    quorum",
        "opens db-1/data.img",
        "4 custodians",
        "formatted db-1/logs.img",
        "refused, as it should be",
        "formatted web-1/data.img",
    ] {
        assert!(said.contains(expected), "the quickstart did not print `{expected}`:\n{said}");
    }
}
