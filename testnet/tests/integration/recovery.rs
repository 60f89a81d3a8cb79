//! Runs the commands for each case in `docs/reference/recovery.md` exactly as written, on a mesh that has lost what the
//! case says. The commands that replace a node are in `docs/reference/operations.md`.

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

/// The section of `docs/reference/operations.md` for the loss of one node.
const REPLACE_A_NODE: &str = "Replace a node";
/// The section of `docs/reference/restore.md`.
const RUNBOOK: &str = "Steps";

/// Returns the blocks of commands for a case.
fn case(heading: &str) -> Vec<String> {
    let page = manual::read(match heading {
        REPLACE_A_NODE => "operations.md",
        RUNBOOK => "restore.md",
        _ => "recovery.md",
    });
    manual::commands(&page, heading).iter().map(|block| block.replace("/var/lib/keymesh/node", "$machine")).collect()
}

/// Returns the function `back_up`, which runs the commands of the service for nightly backups on the machine of n1.
fn nightly_backup() -> String {
    let page = manual::read("recovery.md").replace("\\\n", " ");
    let commands = page.lines().filter_map(|line| line.strip_prefix("ExecStart")?.split_once('='));
    let commands: Vec<String> = commands
        .map(|(_, command)| {
            let command = command.trim_start_matches('+').replace("${KEYMESH_UNSEALED}", "unsealed");
            command.replace("/usr/bin/", "").replace("/etc/keymesh/", "").replace("*.backup", "'*.backup'")
        })
        .map(|command| command.replace("/var/lib/keymesh/backups", "backups").replace("/var/lib/keymesh/node", "n1"))
        .collect();
    assert_eq!(commands.len(), 3, "{commands:?}");
    format!("back_up() {{\n{}\n}}\nmkdir backups", commands.join("\n"))
}

/// Lets n1 back up continuously, creates a disk whose key no other backup has, and runs the commands for such backups.
fn continuous_backup() -> String {
    let page = manual::read("continuous-backups.md");
    let commands =
        ["Keys wait for the backup", "Restore and test", "Prune"].map(|heading| manual::commands(&page, heading));
    // The second block has the ways out.
    let commands = [&commands[0][..1], &commands[1], &commands[2]].concat();
    format!(
        r#"mkdir continuous
        printf '[backup]\nto = ["../safe.holder"]\ndestinations = ["../continuous"]\n' >> n1/node.toml
        machine=n1; systemctl restart
        wait_for_doors n1/invite.json
        keymesh machine add db-1 --key default/fast/late
        keymesh-agent --config db-1/agent.toml join db-1.join --disk db-1/late.img
        for _ in {{1..60}}; do
            rm -f tried.backup
            keymesh backup merge continuous --holder safe.holder-key --out tried.backup --offline --json > tried || true
            if grep -q '"keys": *3' tried && grep -q '"complete": *true' tried; then break; fi
            sleep 1
        done
        keymesh status | grep 'continuous backups'
        keymesh backup require ann.holder 2>&1 | grep 'new disks wait for their keys AT ONCE'
        {}"#,
        commands.join("\n").replace("/mnt/backups", "continuous")
    )
}

/// Returns the commands of the quickstart up to its encrypted disk.
fn quickstart() -> String {
    let page = manual::read("quickstart.md");
    format!("{MACHINES}\n{}", manual::commands(&page, "Nine commands")[..2].join("\n"))
}

/// Returns the commands that start r1, r2 and r3 from a backup.
fn restored_nodes(file: &str) -> String {
    format!(
        "providers=(- aws gcp azure); for n in 1 2 3; do
            keymesh backup restore {file} --holder safe.holder-key --dir r$n --name r$n --zone ${{providers[n]}}/a \\
                --mesh-listen 10.0.0.1$n:7400 --door-listen 10.0.0.1$n:7401
            machine=r$n; systemctl start
        done"
    )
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
    let more = "keymesh node join mesh.genesis --name n4 --zone aws/eu-west-1b --listen 127.0.0.1:7540 2> n4.log &
        keymesh node join mesh.genesis --name n5 --zone gcp/europe-west4-a --listen 127.0.0.1:7550 2> n5.log &
        keymesh node add n4/invite.json n5/invite.json";
    let mesh = quickstart().replace("keymesh node add", more);
    let (mesh, _) = mesh.split_once("keymesh root create").expect("a root");
    let mesh =
        format!("{mesh}keymesh root create --custodians n1 n2 n3 n4 n5 --threshold 3; keymesh root status --wait");
    let after = |lost: &str, heading: &str| format!("{lost}\n{}", case(heading).join("\n"));
    let said = manual::run(
        1,
        &[
            mesh,
            after("crash n5; rm -r n5/data; machine=n5", "One disk"),
            // The node runs in the background instead of as the service, and this mesh has no machine to update.
            after("crash n5; rm -r n5", REPLACE_A_NODE)
                .replace("--service\nsystemctl start keymesh", "2> n6.log &")
                .replace("\nkeymesh-agent ", "\n# "),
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
    let [merge, restore, activate, recover, inform_machines, update_header, show_history]: [String; 7] =
        [case(RUNBOOK), case("All nodes")].concat().try_into().expect("seven blocks");
    let unlock = |disk: &str| format!("keymesh-agent --config db-1/agent.toml volume unlock --file db-1/{disk} --test");
    let leased_disk = "keymesh keyring create fast --class leased
        keymesh machine add db-1 --key default/fast/logs
        keymesh-agent --config db-1/agent.toml join db-1.join --disk db-1/logs.img";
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
            quickstart(),
            leased_disk.to_owned(),
            case("Prepare").join("\n"),
            "[ -s ann-context/context.rules ]; for file in context.*; do [ -e ann-context/$file ]; done".to_owned(),
            nightly_backup(),
            "back_up; sleep 1; back_up; [ $(ls backups | wc -l) = 2 ]".to_owned(),
            continuous_backup(),
            // Only n1 has a continuous backup.
            "keymesh status | grep '; new disks of tenant .* wait for a backup$'".to_owned(),
            "keymesh machine add db-1 --key default/keys/unsaved".to_owned(),
            "if timeout 8 keymesh-agent --config db-1/agent.toml join db-1.join --disk db-1/unsaved.img 2>&1; then exit 1; fi".to_owned(),
            "crash n1 n2 n3; rm -r n1 n2 n3".to_owned(),
            merge.replace("/mnt/backups", "continuous"),
            new.map(restore_as).join("\n"),
            // The command exits with 1 while it waits for the holders.
            format!("if {{\n{activate}\n}} 2> >(tee activate.log >&2); then exit 1; fi"),
            "keymesh status | grep '^next: finish the restore'".to_owned(),
            recover,
            "if keymesh status | grep '^next: finish the restore'; then exit 1; fi".to_owned(),
            "if keymesh who | grep db-1.data; then exit 1; fi".to_owned(),
            manual::commands(&manual::read("audit.md"), "Records in backups").join("\n").replace("/mnt/backups", "continuous"),
            "keymesh who | grep db-1.data; keymesh audit | grep 'n1: .* from copies on backup'".to_owned(),
            "keymesh who --json | grep '\"complete\": false'".to_owned(),
            "keymesh tenant show | grep 'new keys wait'; keymesh backup require --off".to_owned(),
            format!("(cd db-1\n{inform_machines})"),
            format!("machine=r3\n{}", show_history.replace("n5", "r3")),
            ["data.img", "logs.img", "late.img"].map(unlock).join("\n"),
            // The lost nodes had ports from 7510 on. The header's addresses alone cause no warnings.
            format!("{} 2> warnings; if grep :7511 warnings; then exit 1; fi", unlock("data.img")),
            "cryptsetup luksDump --dump-json-metadata db-1/data.img > header; grep :7511 header".to_owned(),
            update_header
                .replace("volume rotate --file DISK", "--config db-1/agent.toml volume rotate --file db-1/data.img"),
            "cryptsetup luksDump --dump-json-metadata db-1/data.img > header; if grep :7511 header; then exit 1; fi"
                .to_owned(),
            unlock("data.img"),
            "if grep unconfirmed activate.log; then exit 1; fi".to_owned(),
        ]
        .join("\n"),
    );
    for expected in ["drill passed", "test passed", "to be in a backup", "is recovered", "may read is restored"] {
        assert!(said.contains(expected), "the commands did not print `{expected}`:\n{said}");
    }
}

#[test]
fn a_surviving_node_keeps_a_restore_from_losing_its_keys_and_lost_policies_are_named() {
    let activate = "keymesh backup activate r1/invite.json r2/invite.json r3/invite.json";
    let said = manual::run(
        9,
        &[
            quickstart(),
            case("Prepare")[..2].join("\n"),
            "keymesh holder new safe --out safe.holder-key; keymesh backup create night.backup --to safe.holder".to_owned(),
            "keymesh key create default/keys/late; keymesh digest --check || sleep 5".to_owned(),
            "crash n3; cp -r n3 dead; crash n2; rm -r n2 n3".to_owned(),
            restored_nodes("night.backup"),
            format!("if {activate} 2>&1; then exit 1; fi; crash r1 r2 r3; rm -r r1 r2 r3"),
            // Each of the survivor and the directory has the key.
            "keymesh backup merge night.backup dead --holder safe.holder-key --out disk.backup --offline --json | grep '\"keys\": *2'".to_owned(),
            "keymesh backup merge night.backup --holder safe.holder-key --out all.backup".to_owned(),
            "echo 'forbid (principal, action, resource);' > none.cedar".to_owned(),
            "command keymesh --timeout=2s policy set / --file none.cedar --yes || true".to_owned(),
            "next=$(keymesh-agent --identity next.key identity new --without-tpm)".to_owned(),
            "command keymesh --timeout=2s agent replace db-1 --with $next --yes || true".to_owned(),
            restored_nodes("all.backup"),
            format!("{activate}; keymesh backup resubmit; keymesh key show late"),
            case("Recover a root").join("\n"),
            // Snapshots have the replaced key.
            "if keymesh why db-1 db-1.data; then exit 1; fi; keymesh agent replace db-1 --with $next --yes; keymesh why db-1 db-1.data".to_owned(),
            "keymesh restore r?/invite.json --yes | grep 'everything else that'".to_owned(),
            // Each new node has taken over the secrets of the one at its own provider.
            "if keymesh tenant trust-report | grep 'have had all secrets'; then exit 1; fi".to_owned(),
        ]
        .join("\n"),
    );
    for expected in [
        "n1 still runs, and has 1 newer key of tenant acme that the new nodes lack: default/keys/late",
        "acme continues on r1, r2 and r3",
        "the backup lacks your proposal to",
        "is recovered",
    ] {
        assert!(said.contains(expected), "the commands did not print `{expected}`:\n{said}");
    }
}

#[test]
fn a_restore_without_recovery_holders_ends_and_names_the_loss() {
    let said = manual::run(
        57,
        &[
            &quickstart(),
            "keymesh keyring create quick --class leased",
            "keymesh holder new safe --out safe.holder-key; keymesh backup create night.backup --to safe.holder",
            "crash n1 n2 n3",
            &restored_nodes("night.backup"),
            "if keymesh restore r1/invite.json r2/invite.json r3/invite.json --yes; then exit 1; fi",
            "if keymesh key create default/quick/late 2> refusal; then exit 1; fi; grep 'has lost its custodians' refusal",
            "for name in dan eve; do keymesh holder new $name --out $name.holder-key; done",
            "if keymesh root holders dan.holder eve.holder --threshold 2; then exit 1; fi",
            "if keymesh machine add late 2> refusal; then exit 1; fi; grep 'has lost its custodians' refusal",
            "keymesh root status > roots; grep LOST roots",
            "keymesh why join:late > why || true; grep 'never open' why; if grep 'join file' why; then exit 1; fi",
            "keymesh status | tee status; if grep 'finish the restore' status; then exit 1; fi",
            "keymesh node join mesh.genesis --name n4 --zone aws/eu-west-1b --listen 127.0.0.1:7540 2> n4.log &",
            "keymesh node add n4/invite.json; keymesh tenant create next",
            "keymesh --tenant next root create --custodians r1 r2 r3 --threshold 2; keymesh --tenant next root status --wait",
            "keymesh --tenant next key create data; keymesh --tenant next tenant displace n4; keymesh node remove n4",
            "keymesh --tenant acme restore r?/invite.json 2>&1 | tee again; if grep 'tenant next' again; then exit 1; fi",
        ]
        .join("\n"),
    );
    for expected in
        ["so its keys are lost", "everything else that your key may read is restored", "create another tenant"]
    {
        assert!(said.contains(expected), "the commands did not print `{expected}`:\n{said}");
    }
}

#[test]
fn the_advice_for_a_lost_new_root_leads_to_its_confirmed_loss() {
    const LOSS: &str = r#"
        for name in safe dan eve; do keymesh holder new $name --out $name.holder-key; done
        keymesh keyring create fast --class leased
        first=$(keymesh root status --json | grep -om 1 'root_[0-9a-f]*')
        keymesh root replace --to '2 of n1 n2 n3' --yes
        keymesh root holders dan.holder eve.holder --threshold 2 --root $first; keymesh root drill
        keymesh machine add db-1 --key default/fast/late
        keymesh backup create night.backup --to safe.holder; crash n1 n2 n3; mkdir continuous"#;
    const ADVICE: &str = r#"
        says() { keymesh "${@:2}" > said 2>&1 || true; cat said; grep -q "$1" said; }
        keymesh restore r?/invite.json --yes || true
        for name in dan eve; do keymesh holder open recover-*.request --holder $name.holder-key; done
        says 'everything else' restore r?/invite.json --yes
        lost=$(keymesh root status | grep LOST | grep -o 'root_[0-9a-f]*')
        keymesh root replace $lost --to '2 of r1 r2 r3' --yes
        keymesh root holders dan.holder eve.holder --threshold 2
        says lost-versions status --json
        says 'lost root was replaced\|guards this key, is lost' why db-1 default/fast/late
        says 'previous versions are under a lost root' key rotate --due
        says 'default/fast/late ver_' root replace $lost --retire --end-old-versions --json
        if says lost-versions status --json; then exit 1; fi
        keymesh restore r?/invite.json --yes
        for try in {1..60}; do
            says 'cutoff of tenant acme' backup merge continuous --holder safe.holder-key --out $try.backup &&
                ! grep 'unable to open\|would lose all' said && exit
            sleep 1
        done
        exit 1"#;
    manual::run(
        61,
        &[
            &quickstart(),
            LOSS,
            &restored_nodes("night.backup --backup $PWD/continuous --backup-to safe.holder"),
            ADVICE,
        ]
        .join("\n"),
    );
}

#[test]
fn one_restore_recovers_the_roots_of_all_tenants_of_a_person() {
    let said = manual::run(
        60,
        &[
            &quickstart(),
            "for name in safe dan eve; do keymesh holder new $name --out $name.holder-key; done",
            "keymesh tenant create next; keymesh --tenant next root create; keymesh --tenant next key create data",
            "for name in acme next; do keymesh --tenant $name root holders dan.holder eve.holder --threshold 2; done",
            "for name in acme next; do keymesh root drill --tenant $name --request $name.request; done",
            "keymesh person new absent --out absent.key; keymesh tenant create stalled",
            "keymesh --tenant stalled admin add absent=absent.key; keymesh --tenant stalled tenant set --endorsements 1",
            "for name in acme next stalled; do keymesh backup create $name.backup --to safe.holder --tenant $name; done",
            "crash n1 n2 n3; keymesh backup merge *.backup --holder safe.holder-key --offline --out night.backup",
            &restored_nodes("night.backup"),
            "if keymesh restore r?/invite.json --yes; then exit 1; fi; test $(ls recover-*.request | wc -l) = 2",
            "for request in recover-*.request; do
                for name in dan eve; do keymesh holder open $request --holder $name.holder-key; done
            done",
            "keymesh restore r?/invite.json --yes --as absent.key || true; keymesh backup resubmit --tenant stalled",
            "if keymesh restore r?/invite.json --yes --tenant acme; then exit 1; fi",
            "keymesh tenant displace r3 --tenant stalled",
            "keymesh restore r?/invite.json --yes > last; cat last; if grep place-node last; then exit 1; fi",
            "merge() { keymesh backup merge night.backup --holder safe.holder-key \"$@\" 2>&1; }",
            "merge --out old.backup --offline | grep 'none of the nodes in your context: r1, r2 and r3'",
            "merge --out new.backup > merged; if grep 'none of the nodes' merged; then exit 1; fi",
        ]
        .join("\n"),
    );
    assert!(said.contains("everything that your key may read is restored"), "{said}");
}

#[test]
fn a_machine_that_knows_later_operators_follows_a_restore_and_gets_the_header_of_a_saved_key() {
    const LOSS: &str = r#"
        agent() { keymesh-agent --config db-1/agent.toml "$@"; }
        for name in safe dan eve; do keymesh holder new $name --out $name.holder-key; done
        keymesh root holders dan.holder eve.holder --threshold 2; keymesh root drill
        keymesh machine add db-1 --key default/keys/saved; agent join db-1.join --disk db-1/saved.img
        keymesh key destroy saved --yes
        for name in bob cem fay; do keymesh person new $name --out $name.key; done
        add() { keymesh admin add --mesh $1=$1.key "${@:2}"; }
        add bob; add cem; add cem --as bob.key
        keymesh backup create night.backup --to safe.holder
        agent volume unlock --file db-1/data.img --test; cp db-1/agent.roster before
        add fay; add fay --as bob.key
        for _ in {1..60}; do
            agent volume unlock --file db-1/data.img --test
            cmp -s before db-1/agent.roster || break
            sleep 1
        done
        crash n1 n2 n3"#;
    // The nodes need two of three operators, and the machine three of four.
    const RESTORE: &str = r#"
        restore() { keymesh restore r?/invite.json --yes --waive fay "$@"; }
        for signer in '' '--as bob.key' '--as cem.key' ''; do restore $signer || true; done
        for name in dan eve; do keymesh holder open recover-*.request --holder $name.holder-key; done
        restore; keymesh key resume saved
        keymesh agent config --key default/keys/saved --metadata 127.0.0.1:1 --out db-1/agent.toml
        agent volume unlock --file db-1/data.img --test
        uuid=$(cryptsetup luksUUID db-1/saved.img); dd if=/dev/zero of=db-1/saved.img bs=1M count=2 conv=notrunc
        agent volume header restore --file db-1/saved.img --key default/keys/saved --uuid $uuid --overwrite"#;
    manual::run(167, &[&quickstart(), LOSS, &restored_nodes("night.backup"), RESTORE].join("\n"));
}

#[test]
fn a_node_that_later_operators_admitted_does_not_restart_while_another_is_down() {
    // The quotes keep `manual::run` from lengthening the wait.
    const STEPS: &str = r#"
        for name in bob cem; do keymesh person new $name --out $name.key; done
        add() { keymesh admin add --mesh $1=$1.key "${@:2}"; }
        add bob; add cem; add cem --as bob.key
        keymesh node join mesh.genesis --name n4 --zone aws/eu-west-1b --listen 127.0.0.1:7540 > n4.log 2>&1 &
        until [ -e n4/invite.json ]; do sleep 1; done
        for operator in bob cem; do keymesh node add n4/invite.json --as $operator.key; done
        crash n1
        for _ in {1..30}; do
            if command keymesh node can-restart --config n4/node.toml --"wait" 1s > answer; then cat answer; exit 1; fi
            ! grep -q 'not connected to n1$' answer || break
        done
        grep 'not connected to n1$' answer
        crash n4
        command keymesh node can-restart --config n4/node.toml"#;
    manual::run(168, &[&quickstart(), STEPS].join("\n"));
}

#[test]
fn a_holder_answers_a_confirmed_recovery_whose_signers_are_no_majority_any_more() {
    let said = manual::run(
        58,
        &[
            &quickstart(),
            "for name in safe dan eve; do keymesh holder new $name --out $name.holder-key; done",
            "keymesh root holders dan.holder eve.holder --threshold 2; keymesh root drill",
            "keymesh backup create night.backup --to safe.holder",
            "keymesh root replace --to '2 of n1 n2 n3' --same-holders --yes; crash n1 n2 n3",
            &restored_nodes("night.backup"),
            "keymesh restore r?/invite.json --yes 2>&1 || true",
            "keymesh person new bob --out bob.key; keymesh admin add bob=bob.key",
            "rm recover-*.request; keymesh restore r?/invite.json --yes || true",
            "fingerprint=$(keymesh tenant confirm | sed -n 's/.*for recovery holders: *//p')",
            "keymesh holder confirm recover-*.request --admins dan.admins --fingerprint $fingerprint",
            "keymesh holder open recover-*.request --holder dan.holder-key",
        ]
        .join("\n"),
    );
    for expected in ["is older than the replacement", "You have confirmed the signatures"] {
        assert!(said.contains(expected), "the commands did not print `{expected}`:\n{said}");
    }
}

#[test]
fn a_new_node_without_the_backups_of_the_others_is_admitted_with_a_warning() {
    let said = manual::run(
        59,
        &[
            &quickstart(),
            "keymesh holder new safe --out safe.holder-key; mkdir continuous",
            r#"printf '[backup]\nto = ["../safe.holder"]\ndestinations = ["../continuous"]\n' >> n1/node.toml"#,
            "machine=n1; systemctl restart; wait_for_doors n1/invite.json",
            "keymesh node join mesh.genesis --name n4 --zone aws/eu-west-1b --listen 127.0.0.1:7540 2> n4.log &",
            "keymesh node add n4/invite.json 2>&1",
            "keymesh status --json > status; grep 'has or had one: n2 and n3' status",
            "keymesh node replace n1 --with n4/invite.json --yes",
            "keymesh status --json > status; grep 'has or had one: n2, n3 and n4' status",
        ]
        .join("\n"),
    );
    assert!(said.contains("n4 writes no continuous backup, although n1 does"), "{said}");
}
