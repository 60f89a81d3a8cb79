//! Runs the way to production (`docs/guide/production.md`), with a directory and a terminal for each person.
//!
//! The nodes' machines are mount namespaces behind a stand-in for SSH. They back up to directories, and the fleet is in a simulated
//! Azure. The scenario `first-boot` tests its user data.

mod dialog;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::{env, fs, thread};

use data_encoding::BASE64;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::packages;
use keymesh_testnet::tpm::SocketTpm;
use tempfile::TempDir;

use self::dialog::Dialog;
use crate::manual;

const NODES: [&str; 3] = ["aws-1", "gcp-1", "azure-1"];
const HOLDERS: [&str; 3] = ["dan", "eve", "fay"];
const PASSPHRASE: &str = "a passphrase for tests";
const SUBSCRIPTION: &str = "8d10da13-8125-4ba9-a717-bf7490507b3d";
const CREDENTIAL: &str = "a-credential-for-buckets";

const APT: &str = "#!/bin/sh\ngrep -q 'the package' \"$3\" && ln -s \"$PROGRAMS/keymesh\" \"$HOME/bin\"\n";
const SYSTEMCTL: &str = r#"#!/bin/sh
[ "$*" = 'start keymesh' ] || exit 1
cd; kill -0 "$(cat pid)" 2> /dev/null && exit
export KEYMESH_UNSEALED=/run/unsealed
keymesh node unseal --config /var/lib/keymesh/node/node.toml --out $KEYMESH_UNSEALED || exit
keymesh run --config /var/lib/keymesh/node/node.toml < /dev/null > log 2>&1 &
echo $! > pid
"#;

/// Runs in Ann's directory, after the guide.
const CHECKS: &str = r#"
as() { export KEYMESH_CONTEXT="$SITE/$1/context.toml"; }
fails_with() { if "${@:2}" &> failed; then echo "$2 succeeded"; exit 1; fi; grep -e "$1" failed || { cat failed; exit 1; }; }
next_is() {
    for _ in {1..120}; do
        if keymesh status | tee status | grep "^next: .*$1"; then return; fi
        sleep 1
    done
    cat status
    return 1
}
# Scripts cannot type a passphrase.
for key in ann bob cleo; do ssh-keygen -p -P "$PASSPHRASE" -N '' -f $SITE/$key/$key.key; done
keymesh-metadata --cloud azure --authority cloud --listen 127.0.0.1:7480 --account $SUBSCRIPTION \
    --region westeurope --zone 1 --instance 02aab8a4-74ef-476e-8182-000000000001 > metadata.log &
as ann
for signer in ann bob; do keymesh evidence trust --kind azure --cert cloud/azure-root.pem --as $SITE/$signer/$signer.key; done
next_is 'with the user data in web.user-data'
keymesh-agent --config web-1/agent.toml --metadata 127.0.0.1:7480 join web.join --disk web-1/data.img
next_is 'nothing is urgent'
keymesh status --check=warnings
[ "$(sed -n '/^LOSS OF ONE/,$p' status | grep -c '  yes  ')" = 7 ] || { cat status; exit 1; }
keymesh person revoke cleo --dry-run 2>&1 | grep 'cannot spare one operator'
keymesh tenant show | grep 'new keys wait for the continuous backups of committee 1 to safe'
keymesh tenant post-quantum --json | grep '"protects": *"all"'

# A later repetition does not apply an outdated file, and works only where it began.
echo '[keyrings."default/late"]' >> keymesh-plan/tenant.toml
keymesh setup keymesh-plan --json | grep '"done": \[\]'
mkdir staging; sed 's/^name = .*/name = "staging"/' keymesh-plan/answers.toml > staging/answers.toml
fails_with 'the plan is for staging' keymesh setup staging
(mkdir elsewhere; cd elsewhere; fails_with 'in the directory where it began' keymesh setup ../keymesh-plan)

fails_with 'wrote to .*bucket-2' keymesh backup merge $BUCKETS/bucket-1 --holder $SITE/stick/spare.holder-key --offline --out merged.backup
restore() { keymesh backup restore "$@" --holder $SITE/stick/spare.holder-key --dir r1 --name r1 --zone aws/a --mesh-listen 10.0.0.9:1 --door-listen 10.0.0.9:2; }
fails_with "add --lost $BUCKETS/bucket-2" restore merged.backup
fails_with 'add --lost all' restore ./20*.backup
restore merged.backup --lost $BUCKETS/bucket-2
keymesh backup merge $BUCKETS/bucket-2 --holder safe.holder-key --offline --alone --out alone.backup &> alone
if grep 'no source has' alone; then exit 1; fi
keymesh node add > options; grep 'like aws-1, azure-1 and gcp-1' options; grep -e "--backup $BUCKETS/bucket-2 --backup-to safe" options
keymesh person new guest --out guest.key
keymesh node add --as guest.key > options; if grep bucket options; then echo 'only operators may see them'; exit 1; fi
as bob; keymesh fleet list | grep web
grep '^tenant = "ten_' "$KEYMESH_CONTEXT"
sed -i '/^tenant = /d' "$KEYMESH_CONTEXT"
if keymesh --node 10.0.0.1:7401 fleet list 2> refused.txt; then echo 'one node chose the default tenant'; exit 1; fi
grep 'only 1 of 3 nodes answered' refused.txt
keymesh fleet list | grep web
as cleo; keymesh join mesh.invitation --as $SITE/cleo/cleo.key; keymesh root status

# Backups fail, and the nodes restart. The machine's service still gets its first key, but a new disk waits.
agent() { command keymesh-agent --config web-1/agent.toml --metadata 127.0.0.1:7480 "$@"; }
key=$(cryptsetup luksDump --dump-json-metadata web-1/data.img | grep -om 1 'key_[0-9a-f]\{64\}')
for bucket in $BUCKETS/bucket-{1,2}; do mv $bucket $bucket.away; touch $bucket; done
for node in aws-1 gcp-1 azure-1; do
    pid=$(cat $MACHINES/$node/pid); kill -9 $pid; rm $MACHINES/$node/pid
    while [ -e /proc/$pid/exe ] || [ "$(ls /proc/$pid/task 2> /dev/null | wc -l)" -gt 1 ]; do sleep 0.1; done
    ssh $node 'systemctl start keymesh'
done
agent --wait=120 key get $key --reveal > /dev/null
fails_with 'cannot write its own.*keymesh backup waive' agent --wait=2 join web.join --disk web-1/second.img
[ "$(keymesh key list --json | grep -c '\.data-2')" = 0 ]
"#;

/// The computers of the people, and the machines of the nodes.
struct Site {
    folder: TempDir,
    /// In memory, because a node refuses to back up to its own file system.
    buckets: TempDir,
    programs: PathBuf,
    /// The files that have gone from one computer to another, each with its receiver.
    carried: Mutex<BTreeSet<(String, String)>>,
    _tpms: Vec<SocketTpm>,
}

impl Site {
    fn new() -> Self {
        for (program, package) in
            [("script", "bsdutils"), ("ansible-playbook", "ansible-core"), ("ssh-keygen", "openssh-client")]
        {
            packages::ensure(program, package).expect(package);
        }
        let programs = Binaries::build().expect("the programs build").keymesh.parent().expect("a directory").to_owned();
        let (folder, buckets) =
            (tempfile::tempdir().expect("a directory"), tempfile::tempdir_in("/dev/shm").expect("a directory"));
        let machines = folder.path().join("machines");
        let (mut hosts, mut tpms) = (String::new(), Vec::new());
        for (node, number) in NODES.into_iter().zip(1..) {
            let machine = machines.join(node);
            hosts += &format!("127.0.43.{number} {node}.keymesh.example\n");
            write(&machine.join("bin/apt-get"), APT);
            write(&machine.join("bin/systemctl"), SYSTEMCTL);
            for name in ["lib", "run"] {
                fs::create_dir(machine.join(name)).expect("a directory");
            }
            tpms.push(SocketTpm::start(&machine.join("tpm"), &machine.join("tpm.socket")).expect("a TPM"));
        }
        write(&machines.join("hosts"), &hosts);
        write(&folder.path().join("bin/ssh"), include_str!("ssh"));
        for name in ["ann", "bob", "cleo", "stick"].into_iter().chain(HOLDERS) {
            fs::create_dir(folder.path().join(name)).expect("a directory");
        }
        for bucket in ["bucket-1", "bucket-2"] {
            fs::create_dir(buckets.path().join(bucket)).expect("a directory");
        }
        Self { folder, buckets, programs, carried: Mutex::default(), _tpms: tpms }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        let text = |path: &Path| path.display().to_string();
        let search =
            format!("{}:{}:{}", text(&self.path("bin")), text(&self.programs), env::var("PATH").expect("a path"));
        vec![
            ("PATH", search),
            ("SITE", text(self.folder.path())),
            ("MACHINES", text(&self.path("machines"))),
            ("BUCKETS", text(self.buckets.path())),
            ("PROGRAMS", text(&self.programs)),
            ("PASSPHRASE", PASSPHRASE.to_owned()),
            ("SUBSCRIPTION", SUBSCRIPTION.to_owned()),
        ]
    }

    /// Starts a command at a person's terminal. It gets more time than users need, because tests run on busy machines.
    fn start(&self, person: &str, line: &str) -> Dialog {
        let mut shell = Command::new("script");
        shell.current_dir(self.path(person)).envs(self.variables()).env_remove("SSH_AUTH_SOCK");
        shell.env("HOME", self.path(person)).env("KEYMESH_CONTEXT", self.path(person).join("context.toml"));
        shell.envs([("SHELL", "/bin/sh"), ("LC_ALL", "C.UTF-8"), ("NO_COLOR", "1")]);
        Dialog::start(
            shell,
            &line.strip_prefix("keymesh ").map_or(line.to_owned(), |rest| format!("keymesh --timeout=30s {rest}")),
        )
    }

    /// Runs a command that asks at most for passphrases and for consent.
    fn run(&self, person: &str, line: &str) -> String {
        let mut dialog = self.start(person, line);
        while let Some(prompt) = dialog.next(&PASSPHRASES_AND_CONSENT) {
            answer_routine(&mut dialog, prompt);
        }
        dialog.finish()
    }

    fn carry(&self, file: &str, from: &str, to: &str) {
        if self.carried.lock().expect("a lock").insert((file.to_owned(), to.to_owned())) {
            fs::copy(self.path(from).join(file), self.path(to).join(file)).expect(file);
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for pid in NODES.map(|node| fs::read_to_string(self.path("machines").join(node).join("pid"))).iter().flatten() {
            dialog::kill(pid);
        }
    }
}

fn write(file: &Path, text: &str) {
    fs::create_dir_all(file.parent().expect("a directory")).expect("a directory");
    fs::write(file, text).and_then(|()| fs::set_permissions(file, fs::Permissions::from_mode(0o700))).expect("written");
}

const CONSENT: &str = "[y/N]";
const PASSPHRASES_AND_CONSENT: [&str; 4] = [CONSENT, "New passphrase", "Repeat the passphrase", "Passphrase of"];

fn answer_routine(dialog: &mut Dialog, prompt: &str) {
    dialog.enter(if prompt == CONSENT { "y" } else { PASSPHRASE });
}

/// Returns the commands of the page with the people who run them.
fn commands() -> Vec<(String, String)> {
    let page = manual::read("production.md");
    let (page, _) = page.split_once("## Afterwards").expect("a section that the scenario `backup-units` runs");
    let lines = page.split("```sh\n").skip(1).flat_map(|block| block.split("```").next().expect("a block").lines());
    let with_person = |line: &str| {
        let (command, person) = line.split_once(" # ").expect("a comment that names the person");
        (person.split(',').next().expect("a name").to_lowercase(), command.trim().to_owned())
    };
    lines.map(with_person).collect()
}

/// Answers the questions of `keymesh plan`, and does what the scripts for the buckets would do.
fn plan(site: &Site, command: &str) {
    let mut dialog = site.start("ann", command);
    for question in 0.. {
        if dialog.next(&["\n["]).is_none() || question == 15 {
            break;
        }
        dialog.enter(match question {
            2 => "azure/westeurope-1 aws/eu-west-1a gcp/europe-west4-b",
            10 => "0",
            _ => "",
        });
    }
    assert!(dialog.finish().contains("keymesh setup keymesh-plan"));
    site.run("ann", "keymesh-metadata --new-authority cloud");
    for file in ["backups-aws.env", "backups-azure.sas"] {
        write(&site.path("ann").join(file), CREDENTIAL);
    }
    write(&site.path("ann/keymesh_1.0.0-1_all.deb"), "the package");
    let buckets = site.buckets.path().display();
    write(
        &site.path("ann/keymesh-plan/group_vars/all.yml"),
        &format!("keymesh_backups: [{buckets}/bucket-1, {buckets}/bucket-2]"),
    );
    for (node, number) in NODES.into_iter().zip(1..) {
        write(
            &site.path(&format!("ann/keymesh-plan/host_vars/{node}.yml")),
            &format!("keymesh_options: [--listen, 127.0.43.{number}]"),
        );
    }
}

/// Runs the playbook with all the output that Ansible can give, and then again for one node.
fn start_nodes(site: &Site, command: &str) {
    let ansible =
        "env ANSIBLE_REMOTE_USER=root ANSIBLE_PIPELINING=1 ANSIBLE_SSH_TRANSFER_METHOD=piped ANSIBLE_NOCOLOR=1";
    let shown = site.run("ann", &format!("{ansible} ANSIBLE_LOG_PATH=ansible.log {command} -vvvv --diff"));
    let logged = shown + &site.read("ann/ansible.log");
    assert!(!logged.contains(CREDENTIAL) && !logged.contains("--plain-key\","), "{logged}");
    for node in NODES {
        let passphrase = site.read(&format!("ann/{node}.recovery"));
        let forms = [passphrase.trim().to_owned(), BASE64.encode(passphrase.as_bytes())];
        assert!(
            passphrase.len() > 20 && forms.iter().all(|form| !logged.contains(form)),
            "{node}'s passphrase is logged"
        );
        let left = fs::read_dir(site.path(&format!("machines/{node}/run"))).expect("a directory").flatten();
        assert!(left.map(|file| file.file_name()).all(|name| !name.to_string_lossy().starts_with("keymesh")));
    }
    // The saved passphrase opens the key.
    let protect = "keymesh node protect --config /var/lib/keymesh/node/node.toml --current-passphrase-fd 0 --with tpm";
    site.run("ann", &format!("ssh aws-1 '{protect}' < aws-1.recovery"));
    assert!(site.run("ann", &format!("{ansible} {command} --limit aws-1")).contains("changed=0"));
    // A node that kept an earlier card would write backups that the new key cannot open.
    let card = site.read("ann/spare.holder");
    write(&site.path("ann/spare.holder"), "another card");
    let refused = site.run("ann", &format!("sh -c '! {ansible} {command} --limit aws-1'"));
    assert!(refused.contains("the node uses another spare.holder;"), "{refused}");
    write(&site.path("ann/spare.holder"), &card);
}

/// Approves what `keymesh join` lists until it ends. Returns the screen, and the words that Bob had to type.
fn approve(site: &Site, command: &str, fingerprints: &BTreeMap<String, String>) -> (String, Vec<String>) {
    const PROMPTS: [&str; 3] = ["Which one?", "the fingerprint that ", "To agree, type `"];
    let (mut dialog, mut typed) = (site.start("bob", command), Vec::new());
    while let Some(prompt) = dialog.next(&[&PROMPTS[..], &PASSPHRASES_AND_CONSENT].concat()) {
        let answer = match prompt {
            "Which one?" => "1".to_owned(),
            // A mistake must neither approve anything nor end the command.
            "the fingerprint that " if !typed.contains(&"0".repeat(32)) => "0".repeat(32),
            "the fingerprint that " => fingerprints[&dialog.up_to(" gave you")].clone(),
            "To agree, type `" => dialog.up_to("`"),
            routine => {
                answer_routine(&mut dialog, routine);
                continue;
            }
        };
        dialog.enter(&answer);
        typed.push(answer);
    }
    (dialog.finish(), typed)
}

#[test]
fn twelve_commands_lead_to_a_fleet_although_setup_is_killed_after_each_step() {
    let (site, commands) = (Site::new(), commands());
    let [(_, planning), keys @ .., (_, setup), (_, playbook), (_, join), dan, eve, (_, fleet)] = &commands[..] else {
        panic!("{commands:#?}")
    };
    assert!(commands.len() <= 12, "{commands:#?}");
    plan(&site, planning);
    let mut told = BTreeMap::new();
    for (person, command) in keys {
        let screen = site.run(person, command);
        let id = screen.lines().find(|line| line.contains("=who_"));
        let fingerprint = screen.split_once("its fingerprint is ").map(|(_, rest)| rest.trim());
        told.insert(person.clone(), id.or(fingerprint).expect("an id or a fingerprint").to_owned());
    }
    let status_names = |step: &str| {
        let status = site.run("ann", "keymesh status");
        assert!(status.lines().any(|line| line.starts_with("next: ") && line.contains(step)), "{status}");
    };

    let events = [
        "done: ",
        "The id of ",
        "or `paper`:",
        "Press Enter",
        "waiting: 1 more",
        "waiting: copy",
        "is a placeholder",
        "waiting: carry",
    ];
    let (end, steps, (screen, typed)) = thread::scope(|scope| {
        let (mut dialog, mut steps, mut bob) = (site.start("ann", setup), Vec::new(), None);
        while let Some(event) = dialog.next(&[&events[..], &PASSPHRASES_AND_CONSENT].concat()) {
            match event {
                "done: " => {
                    steps.push(dialog.up_to("\n"));
                    dialog.kill();
                    dialog = site.start("ann", setup);
                }
                "The id of " => {
                    let name = dialog.up_to(":");
                    dialog.enter(&told[&name]);
                }
                "or `paper`:" => dialog.enter("../stick"),
                "Press Enter" => {
                    start_nodes(&site, playbook);
                    dialog.enter("");
                }
                "waiting: 1 more" if bob.is_none() => {
                    site.carry("mesh.invitation", "ann", "bob");
                    bob = Some(scope.spawn(|| approve(&site, join, &told)));
                }
                "waiting: 1 more" => {}
                "waiting: copy" if !site.path("ann/fay.holder").exists() => {
                    status_names("keymesh root holders");
                    HOLDERS.into_iter().for_each(|name| site.carry(&format!("{name}.holder"), name, "ann"));
                }
                "waiting: copy" => {}
                "is a placeholder" => {
                    status_names("keymesh apply");
                    let file = site.read("ann/keymesh-plan/tenant.toml").replace("<SUBSCRIPTION>", SUBSCRIPTION);
                    write(&site.path("ann/edited"), &file);
                    fs::rename(site.path("ann/edited"), site.path("ann/keymesh-plan/tenant.toml")).expect("saved");
                }
                "waiting: carry" => {
                    status_names("keymesh root drill");
                    for (holder, command) in [dan, eve] {
                        site.carry("drill.request", "ann", holder);
                        site.run(holder, command);
                        site.carry(&format!("drill-{holder}.answer"), holder, "ann");
                    }
                }
                routine => answer_routine(&mut dialog, routine),
            }
        }
        (dialog.finish(), steps, bob.expect("an approval").join().expect("Bob approves"))
    });
    assert!(
        steps.len() >= 9 && BTreeSet::from_iter(&steps).len() == steps.len(),
        "each step is taken once: {steps:#?}"
    );
    assert!(end.contains("All steps of the plan are taken") && end.contains("aws-1.recovery"), "{end}");
    assert!(screen.contains("nothing was endorsed") && screen.contains("needs no further approval"), "{screen}");
    assert!(HOLDERS.iter().all(|name| typed.contains(&told[*name])), "{typed:?}");
    assert_eq!(screen.matches("To agree, type").count(), 4, "{screen}");
    assert!(!site.path("ann/spare.holder-key").exists());
    site.run("ann", &fleet.replace("/dev/sdf", "lun0"));
    // The spare key's medium counts, too.
    assert!(site.carried.lock().expect("a lock").len() < 10);

    let variables =
        String::from_iter(site.variables().iter().map(|(name, value)| format!("export {name}='{value}'\n")));
    let said = manual::run(43, &format!("{variables}cd $SITE/ann\n{CHECKS}"));
    for expected in ["formatted web-1/data.img", "You are the operator cleo"] {
        assert!(said.contains(expected), "`{expected}` is missing in:\n{said}");
    }
}
