//! Runs the way to production (`docs/guide/production.md`), with one context for each person and Bob at a terminal.
//!
//! The nodes back up to directories, and the fleet is in a simulated Azure. The scenario `first-boot` tests its user data.

use keymesh_testnet::packages;

use crate::manual;

const PREPARATION: &str = r#"
export PATH="$PWD/target/debug:$PATH"
cd /tmp/keymesh
as() { mkdir -p "$1"; export KEYMESH_CONTEXT="$PWD/$1/context.toml"; }
typing() { printf '%s\n' $1 '' | script -qec "exec keymesh --timeout=30s ${*:2}" /dev/null; }
# Agrees to the first change that a command lists. The first attempt only learns the word that confirms it.
agree() {
    asked() { { typing "1 $cards no" "$@" || true; } | sed -n 's/.*To agree, type `\([^`]*\)`.*/\1/p; s/.*gave you personally.*/cards/p'; }
    cards=; word=$(asked "$@")
    if [[ $word = cards* ]]; then cards='dan.holder eve.holder fay.holder'; word="$cards $(asked "$@" | tail -n 1) yes"; fi
    typing "1 $word" "$@"
}
fails_with() { if "${@:2}" &> failed; then echo "$2 succeeded"; exit 1; fi; grep -e "$1" failed || { cat failed; exit 1; }; }
# Waits until `keymesh status` names this step.
next_is() {
    for _ in {1..120}; do
        if keymesh status | tee status | grep "^next: .*$1"; then return; fi
        sleep 1
    done
    cat status
    return 1
}
SUBSCRIPTION=8d10da13-8125-4ba9-a717-bf7490507b3d
keymesh-metadata --new-authority cloud
keymesh-metadata --cloud azure --authority cloud --listen 127.0.0.1:7480 --account $SUBSCRIPTION \
    --region westeurope --zone 1 --instance 02aab8a4-74ef-476e-8182-000000000001 > metadata.log &
mkdir bucket-1 bucket-2
echo 'clouds = ["azure/westeurope-1", "aws/eu-west-1a", "gcp/europe-west4-b"]
dishonest_nodes = 0' > answers.toml
"#;

const FILL_IN: &str = r#"keymesh apply keymesh-plan/tenant.toml 2>&1 | grep 'line [0-9]*: <SUBSCRIPTION> is a placeholder'
sed -i "s/<SUBSCRIPTION>/$SUBSCRIPTION/; /^clouds/d" keymesh-plan/tenant.toml
for signer in Ann/ann.key bob.key; do keymesh evidence trust --kind azure --cert cloud/azure-root.pem --as $signer; done"#;

const CHECKS: &str = r#"
next_is 'with the user data in web.user-data'
keymesh-agent --config web-1/agent.toml --metadata 127.0.0.1:7480 join web.join --disk web-1/data.img
next_is 'nothing is urgent'
keymesh status --check=warnings
[ "$(sed -n '/^LOSS OF ONE/,$p' status | grep -c '  yes  ')" = 6 ] || { cat status; exit 1; }
grep '^backup recipient *partly .*only one key can prune' status
keymesh person revoke cleo --dry-run 2>&1 | grep 'cannot spare one operator'
keymesh tenant show | grep 'new keys wait for the continuous backups of committee 1 to fay'
keymesh tenant post-quantum --json | grep '"protects": *"all"'
fails_with 'wrote to .*bucket-2' keymesh backup merge bucket-1 --holder safe.holder-key --offline --out merged.backup
restore() { keymesh backup restore "$@" --holder safe.holder-key --dir r1 --name r1 --zone aws/a --mesh-listen 10.0.0.9:1 --door-listen 10.0.0.9:2; }
fails_with "add --lost $PWD/bucket-2" restore merged.backup
fails_with 'add --lost all' restore ./20*.backup
restore merged.backup --lost $PWD/bucket-2
keymesh backup merge bucket-2 --holder safe.holder-key --offline --alone --out alone.backup &> alone
if grep 'no source has' alone; then exit 1; fi
keymesh node add > options; grep 'like aws-1, azure-1 and gcp-1' options; grep -e "--backup $PWD/bucket-2 --backup-to safe" options
keymesh person new guest --out guest.key
keymesh node add --as guest.key > options; if grep bucket options; then echo 'only operators may see them'; exit 1; fi
as Bob; keymesh fleet list | grep web
grep '^tenant = "ten_' "$KEYMESH_CONTEXT"
sed -i '/^tenant = /d' "$KEYMESH_CONTEXT"
if keymesh --node 10.0.0.1:7401 fleet list 2> refused.txt; then echo 'one node chose the default tenant'; exit 1; fi
grep 'only 1 of 3 nodes answered' refused.txt
keymesh fleet list | grep web
as Cleo; keymesh join mesh.invitation --as cleo.key; keymesh root status

# Backups fail, and the nodes restart. The machine's service still gets its first key, but a new disk waits.
agent() { command keymesh-agent --config web-1/agent.toml --metadata 127.0.0.1:7480 "$@"; }
key=$(cryptsetup luksDump --dump-json-metadata web-1/data.img | grep -om 1 'key_[0-9a-f]\{64\}')
for bucket in bucket-1 bucket-2; do mv $bucket $bucket.away; touch $bucket; done
for node in aws-1 gcp-1 azure-1; do kill -9 $(cat $node.pid); wait $(cat $node.pid) || true; keymesh run --config $node/node.toml 2> $node.log & done
agent --wait=120 key get $key --reveal > /dev/null
fails_with 'cannot write its own.*keymesh backup waive' agent --wait=2 join web.join --disk web-1/second.img
[ "$(keymesh key list --json | grep -c '\.data-2')" = 0 ]
"#;

/// Returns the commands of the page with the people who run them, and the command of the nodes once for each node.
fn commands() -> Vec<(String, String)> {
    let page = manual::read("production.md").replace("\\\n", " ");
    let (page, _) = page.split_once("## Afterwards").expect("a section that the scenario `backup-units` runs");
    let lines = page.split("```sh\n").skip(1).flat_map(|block| block.split("```").next().expect("a block").lines());
    let for_each_person = |line: &str| -> Vec<(String, String)> {
        let (command, person) = line.split_once(" # ").expect("a comment that names the person");
        let (command, person) = (command.trim(), person.split(',').next().expect("a name"));
        if person != "each node" {
            return vec![(person.to_owned(), command.to_owned())];
        }
        let node = |(cloud, number): (&str, u8)| {
            let command = command.replace("aws-1.keymesh.example", &format!("10.0.0.{number}"));
            let command = command.replace("aws-1", &format!("{cloud}-1")).replace("aws/", &format!("{cloud}/"));
            let words = command.split_whitespace().filter(|word| !["--service", "--start"].contains(word));
            let words = words.map(|word| match word.get(..3) {
                Some("'s3") => "$PWD/bucket-1",
                Some("'az") => "$PWD/bucket-2",
                _ => word,
            });
            let command = words.collect::<Vec<_>>().join(" ");
            (cloud.to_owned(), format!("{command} --listen 10.0.0.{number} 2> {cloud}.log &"))
        };
        ["aws", "gcp", "azure"].into_iter().zip(1..).map(node).collect()
    };
    lines.flat_map(for_each_person).collect()
}

#[test]
fn twenty_five_commands_lead_to_a_fleet_and_status_names_each_step() {
    packages::ensure("script", "bsdutils").expect("script");
    let commands = commands();
    assert_eq!(commands.len(), 25, "{commands:#?}");
    let mut changes_per_approval = [1, 1, 2].into_iter();
    let mut script = PREPARATION.to_owned();
    for (person, command) in commands {
        let command =
            command.replace(" --passphrase", "").replace("who_51f0…", "bob.key").replace("who_8a12…", "cleo.key");
        let arguments = command.strip_prefix("keymesh ").expect("a command of keymesh");
        let words: Vec<&str> = arguments.split(' ').collect();
        let after = |next: &str| format!("next_is '{next}'\n{command}");
        let lines = match words[..] {
            ["plan"] => format!("{command} --answers answers.toml --out keymesh-plan"),
            ["join" | "approve", ..] => {
                let changes = changes_per_approval.next().expect("at most three approvals");
                format!(
                    "as Ann; next_is 'keymesh approve'; as {person}{}",
                    format!("\nagree {arguments}").repeat(changes)
                )
            }
            ["tenant", ..] => after("keymesh tenant create NAME --admin ann --admin bob --admin cleo --nodes"),
            ["root", "create"] => after("keymesh root create"),
            ["root", "holders", ..] => after("keymesh root holders"),
            ["apply", ..] => format!("{FILL_IN}\n{command} || [ $? = 7 ]"),
            ["root", "drill"] => after("keymesh root drill"),
            ["backup", ..] => after("keymesh backup"),
            ["fleet", ..] => after("keymesh fleet file web").replace("/dev/sdf", "lun0"),
            _ => command.clone(),
        };
        script.push_str(&format!("as {person}\n{lines}\n"));
    }
    let said = manual::run(43, &(script + CHECKS));
    for expected in ["drill passed", "formatted web-1/data.img", "You are the operator cleo"] {
        assert!(said.contains(expected), "`{expected}` is missing in:\n{said}");
    }
}
