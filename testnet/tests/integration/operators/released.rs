//! Every later release opens the data that the earlier ones stored, and scripts written for them keep working.
//!
//! `released/RELEASE.tar.*` is a mesh as that release left it on disk: three nodes with keyrings of both classes,
//! rotated keys, a refreshed root, revocations, an enrolled agent, the test keys of its users, and the output of its
//! command line. `released/RELEASE.jsonl` records the output of its commands ([`keymesh_testnet::outputs`]).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::outputs;
use keymesh_testnet::stored::StoredMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::Tool;
use keymesh_testnet::wait;
use serde_json::Value;

use crate::manual;

const INSTANCE: &str = "aws:123456789012:i-0abc0abc0abc0abc0";
/// The setting that makes the nodes vote on new rules a second after they are connected, and the one that prevents it.
const NO_VOTE: (&str, &str) = ("final_after_ms = 1000", "final_after_ms = 0");

/// The tenants of the stored meshes, oldest first, each with the file that lists its keys.
const TENANTS: [(&str, &str); 6] = [
    ("acme", "expected-keys.json"),
    ("other", "expected-keys-other.json"),
    ("third", "expected-keys-third.json"),
    ("fourth", "expected-keys-fourth.json"),
    ("fifth", "expected-keys-fifth.json"),
    ("sixth", "expected-keys-sixth.json"),
];

/// The stored approvals last at least until this time after 1970, which is 2027-01-21.
const APPROVED_UNTIL: Duration = Duration::from_secs(1_800_489_600);

/// A stored mesh that runs with today's programs.
struct Stored(StoredMesh);

impl Stored {
    /// Asserts that the mesh has the digests that the release showed. Then starts it again, and lets its nodes vote on
    /// today's rules, under which the stored data has to work, too.
    ///
    /// Every statement of a node changes the digests, so the nodes do not vote before. If they make another statement
    /// before they answer, the comparison is repeated.
    fn start(binaries: &Binaries, release: &str) -> Self {
        let mut attempts = 0..5;
        loop {
            let started = StoredMesh::start_with(binaries, &archive(release), &[NO_VOTE]);
            let stored = Self(started.expect("the stored mesh starts"));
            let mut digests = stored.expected("expected-digests.json");
            if release == "9ccb58a" {
                // Two nodes add to the mesh's own document while the third still derives its key from a passphrase.
                digests["documents"][1] = serde_json::json!({ "name": "demo" });
            }
            let Err(differs) = stored.as_before(&["digest"], &digests, Duration::from_secs(20)) else { break };
            assert!(attempts.next().is_some(), "{differs}");
        }
        Self(StoredMesh::start(binaries, &archive(release)).expect("the stored mesh starts"))
    }

    fn expected(&self, file: &str) -> Value {
        let text = fs::read(self.0.folder.join(file)).expect("what the release said");
        serde_json::from_slice(&text).expect("JSON")
    }

    /// Waits until today's programs give the release's answer. They may add fields, but not change any.
    fn until_as_before(&self, line: &[&str], expected: &Value) {
        self.as_before(line, expected, TIMEOUT).expect("the release's answer");
    }

    /// Like [`Stored::until_as_before`], but returns the difference if there is still one after this time.
    fn as_before(&self, line: &[&str], expected: &Value, within: Duration) -> Result<(), String> {
        let waited = wait::until("the release's answer", within, || {
            let answer = self.0.people.run(line)?;
            let Some(differs) = difference(expected, &answer.printed().value, "") else { return Ok(Ok(())) };
            Ok(Err(format!("`keymesh {}`: {differs}; {}", line.join(" "), answer.stderr)))
        });
        waited.map_err(|error| error.to_string())
    }

    /// Creates a volume with `key` and a token from the release, and opens it.
    fn opens_a_volume(&self, token: &str) {
        let written = self.expected(token);
        let key = written["key"].as_str().expect("a key id");
        let class = written["class"].as_str().expect("a class");
        let version = written["key_version"].as_str().expect("a version");
        let got = self
            .0
            .agent
            .run(["key", "get", key, "--key-version", version, "--class", class, "--reveal"])
            .expect("the agent runs");
        assert!(got.succeeded(), "{}", got.stderr);
        let (volume, secret) = (self.0.folder.join("volume.img"), self.0.folder.join("volume.key"));
        let text = String::from_utf8(got.stdout).expect("text");
        let bytes = data_encoding::HEXLOWER.decode(text.trim().as_bytes()).expect("a key in hexadecimal digits");
        fs::write(&secret, bytes).expect("written");
        fs::File::create(&volume).and_then(|file| file.set_len(32 << 20)).expect("an image");
        let format =
            "luksFormat -q --type luks2 --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --key-size 512 --key-file";
        cryptsetup(format, &[&secret, &volume]);
        cryptsetup("token import --json-file", &[&self.0.folder.join(token), &volume]);
        let file = volume.to_string_lossy();
        let opened = self.0.agent.run(["volume", "unlock", "--test", "--file", &file]).expect("the agent runs");
        assert!(opened.succeeded(), "{token}: {}", opened.stderr);
    }
}

/// Returns the archive of a release's stored mesh.
fn archive(release: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/operators/released");
    let file = |ending: &str| folder.join(format!("{release}.tar.{ending}"));
    Some(file("xz")).filter(|file| file.exists()).unwrap_or_else(|| file("gz"))
}

fn cryptsetup(line: &str, files: &[&Path]) {
    let mut command = Command::new("cryptsetup");
    command.args(line.split(' ')).args(files).stdin(Stdio::null());
    let output = command.output().expect("cryptsetup runs");
    assert!(output.status.success(), "cryptsetup {line}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Describes the first value in `expected` that `found` lacks or that differs.
fn difference(expected: &Value, found: &Value, place: &str) -> Option<String> {
    match (expected, found) {
        (Value::Object(expected), Value::Object(found)) => expected.iter().find_map(|(name, value)| {
            let place = format!("{place}/{name}");
            difference(value, found.get(name).unwrap_or(&Value::Null), &place)
        }),
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            let mut pairs = expected.iter().zip(found).enumerate();
            pairs.find_map(|(index, (expected, found))| difference(expected, found, &format!("{place}/{index}")))
        }
        _ if expected == found => None,
        _ => Some(format!("{place} was {expected} and is {found}")),
    }
}

/// The first release asked for no confirmations, so a script that a user starts at a terminal must not stop at one.
fn a_script_at_a_terminal_is_not_asked(stored: &Stored, binaries: &Binaries) {
    let (folder, keymesh) = (stored.0.folder.display(), binaries.keymesh.display());
    let script = format!(
        "cd {folder} && {keymesh} --context context.toml --as ann.key key destroy payments/volumes/k18; exit $?"
    );
    let shell = Tool::new(Path::new("/bin/sh"), &stored.0.folder.join("commands.log")).with(["-c"]);
    let answer = shell.at_terminal(100, "", [&script]).expect("the script runs");
    assert!(answer.succeeded(), "{}", String::from_utf8_lossy(&answer.stdout));
}

/// A command whose result was wrong in a release, with today's exit status.
struct Corrected {
    line: &'static str,
    status: i32,
    /// The mistake in the release.
    _why: &'static str,
}

const CORRECTED: &[Corrected] = &[
    Corrected { line: "keymesh tenant create small ", status: 2, _why: "made a second tenant of the same name" },
    Corrected { line: "keymesh ticket issue --instance nonsense ", status: 2, _why: "no instance can enrol with it" },
    Corrected { line: "keymesh instance revoke nonsense ", status: 2, _why: "revoked nothing" },
    Corrected { line: "keymesh audit --instance nonsense", status: 2, _why: "a typing error read as no records" },
    Corrected {
        line: "keymesh node init --dir n7 --genesis mesh.genesis --name Bad ",
        status: 1,
        _why: "no mesh admits it",
    },
    Corrected { line: "keymesh keyring create lab/l3 ", status: 1, _why: "numbers are seconds, and 0 s is too short" },
    Corrected {
        line: "keymesh-agent key get key_42cd09f6eb9f879ec2d5bd4e73211eecb3e77557b4f1116829686f0661b0a8d8 --reveal",
        status: 0,
        _why: "quorum keys needed --class quorum",
    },
    Corrected {
        line: "keymesh approval show i-0abc0abc0abc0abc0 ",
        status: 0,
        _why: "earlier decisions were not shown",
    },
    Corrected {
        line: "keymesh key resume payments/volumes/new --as bob.key",
        status: 0,
        _why: "the second admin's equal change waited for a third one, and did not complete the first admin's",
    },
    Corrected { line: "keymesh key destroy payments/volumes/new --cancel --as bob.key", status: 0, _why: "the same" },
    Corrected { line: "keymesh node remove n3", status: 2, _why: "left a tenant with too few custodians" },
    Corrected {
        line: "keymesh evidence trust --join-tokens",
        status: 0,
        _why: "proposed again what was already in effect",
    },
    // The second release returned 2 where the first returned 5 or 1.
    Corrected { line: "keymesh key list --as none.key", status: 5, _why: "a file error" },
    Corrected { line: "keymesh key list --as agent.key", status: 1, _why: "another kind of key" },
    Corrected { line: "keymesh namespace create Lab", status: 1, _why: "an invalid name" },
    Corrected { line: "keymesh-agent key get payments/vault/db-1 --out-fd 9", status: 5, _why: "a closed descriptor" },
];

/// From level 6 on, a file's steps share one statement. Scripts for 0.4.0 rely on its kind.
const SINGLE_PROPOSAL_OF_A_FILE: &str = ": /steps[]/statements[]/kind=set-quota is not among";

/// The commands of the second release's scripts whose results change when its stored approval ends.
const WITH_THE_APPROVAL: [&str; 4] = [
    "keymesh tenant show",
    "keymesh policy explain i-0abc0abc0abc0abc0",
    "keymesh-agent key get payments/vault/db-1 --reveal --class quorum",
    "keymesh-agent volume unlock --file adopted.img --test",
];

/// Commands that a release did not accept may work today.
const REFUSED_LINE: i32 = 2;

/// Asserts that scripts which ran these commands with the release can run them with today's programs, after the commands in
/// `upgrade`.
fn scripts_still_work(binaries: &Binaries, release: &str, upgrade: &[&str]) {
    let recording = archive(release).with_extension("").with_extension("jsonl");
    let before = outputs::read(&recording).expect("a recording");
    let first = upgrade.iter().map(|line| line.split(' ').map(str::to_owned).collect());
    let lines: Vec<_> = first.chain(before.iter().map(|output| output.line.clone())).collect();
    let today = outputs::record(binaries, &archive(release), &lines).expect("the commands run");
    let (upgraded, today) = today.split_at(upgrade.len());
    assert!(upgraded.iter().all(|one| one.status == Some(0)), "{upgraded:?}");
    let has_no_approval = release == "bcc8842" && SystemTime::now() > UNIX_EPOCH + APPROVED_UNTIL;
    let broken = before.iter().zip(today).filter_map(|(before, today)| {
        let line = before.line.join(" ");
        let is_corrected = CORRECTED.iter().any(|one| line.starts_with(one.line) && today.status == Some(one.status));
        let is_new = before.status == Some(REFUSED_LINE) && today.status == Some(0);
        let is_outdated = has_no_approval && WITH_THE_APPROVAL.contains(&line.as_str());
        if is_corrected || is_new || is_outdated {
            None
        } else {
            Some(format!("{line}: {}", before.missing_in(today)?))
        }
    });
    let broken: Vec<String> = broken.filter(|broken| !broken.contains(SINGLE_PROPOSAL_OF_A_FILE)).collect();
    assert!(broken.is_empty(), "scripts for {release} break:\n{}", broken.join("\n"));
}

#[test]
fn the_first_release_is_compatible() {
    let binaries = Binaries::build().expect("the programs");
    let stored = Stored::start(&binaries, "cbd1a4e");
    let keys = stored.expected("expected-keys.json");
    for key in keys["keys"].as_array().expect("keys") {
        // The list may have another order.
        let id = key["key"].as_str().expect("an id");
        stored.until_as_before(&["key", "show", id], key);
    }
    stored.opens_a_volume("data.token.json");
    stored.opens_a_volume("quorum.token.json");
    let history = stored.0.people.json(["audit", "--instance", INSTANCE]).expect("the audit logs open");
    let records = history.list("/records").expect("records");
    assert!(records.len() > 9, "nine records were stored and two keys were released now: {records:?}");
    a_script_at_a_terminal_is_not_asked(&stored, &binaries);
    drop(stored);
    scripts_still_work(&binaries, "cbd1a4e", &[]);
}

#[test]
fn the_second_release_is_compatible() {
    let binaries = Binaries::build().expect("the programs");
    drop(opens_completely("bcc8842", &TENANTS[..2]));
    scripts_still_work(&binaries, "bcc8842", &[]);
}

/// Restores `$backup` on three new nodes without the admin cid, and recovers the roots of `$tenants`. The stored agents then use
/// the new nodes.
const RESTORE: &str = r#"
export KEYMESH_CONTEXT=$PWD/context.toml
for node in 1:aws/a 2:gcp/b 3:azure/c; do
    keymesh backup restore "$backup" --holder safe.holder-key --dir "r${node%:*}" --name "r${node%:*}" --zone "${node#*:}" \
        --mesh-listen "127.0.0.1:77${node%:*}0" --door-listen "127.0.0.1:77${node%:*}1"
    keymesh run --config "r${node%:*}/node.toml" 2> "r${node%:*}.log" &
done
for admin in ann bob; do keymesh backup activate r?/invite.json --as $admin.key; done
for admin in ann bob; do keymesh backup resubmit --waive cid --as $admin.key; done
for tenant in $tenants; do
    request=(--tenant $tenant root recover --to "2 of r1 r2 r3" --request $tenant.request)
    # Of several roots, this recovers the newest.
    [ ! -e $tenant/holders.id ] || request+=(--set "$(cat $tenant/holders.id)")
    keymesh "${request[@]}"
    [ -e $tenant.request ] || keymesh "${request[@]}" --as bob.key
    for holder in hanna hugo; do keymesh holder open $tenant.request --holder $holder.holder-key; done
    keymesh --tenant $tenant root recover --request $tenant.request $tenant-*.answer
done
for config in $(find . -name agent.toml); do
    sed -i 's/127[.]0[.]0[.]1:76\([123]\)1/127.0.0.1:77\11/g' "$config"
    rm -f "${config%toml}roster" "${config%toml}nodes"
done
keymesh-agent --config agent.toml volume unlock --test --file data.img
# A restore ends approvals.
if command keymesh-agent --config agent.toml volume unlock --test --file adopted.img; then exit 1; fi
keymesh approval approve i-0abc0abc0abc0abc0 --as lea.key
keymesh-agent --config agent.toml volume unlock --test --file adopted.img
"#;

/// Asserts that a stored mesh shows its keys and opens its volumes. Returns it without its nodes.
fn opens_completely(release: &str, tenants: &[(&str, &str)]) -> Stored {
    let binaries = Binaries::build().expect("the programs");
    let mut stored = Stored::start(&binaries, release);
    for (tenant, file) in tenants {
        stored.until_as_before(&["--tenant", tenant, "key", "list"], &stored.expected(file));
    }
    for volume in ["data.img", "adopted.img"] {
        let path = |name: &str| stored.0.folder.join(name).display().to_string();
        let line = ["volume", "unlock", "--test", "--file", &path(volume)];
        let log = stored.0.folder.join("commands.log");
        if volume == "adopted.img" && SystemTime::now() > UNIX_EPOCH + APPROVED_UNTIL {
            let options = ["--wait=10", "--config", &path("agent.toml"), "--identity", &path("agent.key")];
            if Tool::new(&binaries.agent, &log).with(options).run(line).expect("the agent runs").succeeded() {
                continue;
            }
            // Without `--uses`, the approval can be for the request that has just ended.
            let options = ["--timeout=30s", "--context", &path("context.toml"), "--as", &path("lea.key")];
            let approver = Tool::new(&binaries.keymesh, &log).with(options);
            let approved = approver.run(["approval", "approve", INSTANCE, "--uses=1"]).expect("the command runs");
            assert!(approved.succeeded(), "{}", approved.stderr);
        }
        let opened = stored.0.agent.run(line).expect("the agent runs");
        assert!(opened.succeeded(), "{volume}: {}", opened.stderr);
    }
    stored.0.lose_nodes();
    stored
}

/// Merges a continuous backup of a stored mesh, and returns the path of the result.
fn merge(stored: &Stored, directory: &str) -> String {
    let [source, holder, out] =
        [directory, "safe.holder-key", "merged.backup"].map(|name| stored.0.folder.join(name).display().to_string());
    let line = ["backup", "merge", &source, "--holder", &holder, "--out", &out, "--offline"];
    stored.0.people.json(line).expect("merged");
    out
}

/// Restores a backup of a stored mesh, and then runs `checks`.
fn restore(stored: &Stored, backup: &str, tenants: &str, checks: &str) {
    let programs = r#"PATH="$PWD/target/debug:$PATH""#;
    let folder = stored.0.folder.display();
    manual::run(20, &format!("{programs}; cd {folder}; backup={backup}; tenants='{tenants}'\n{RESTORE}\n{checks}"));
}

#[test]
fn the_third_release_is_compatible_and_its_backup_restores() {
    let stored = opens_completely("9ccb58a", &TENANTS[..2]);
    restore(&stored, "demo.backup", "acme", "");
}

#[test]
fn the_fourth_release_is_compatible_and_its_backup_restores() {
    let stored = opens_completely("a10ec0a", &TENANTS[..3]);
    let with_masks = r#"
for class in leased quorum; do
    keymesh-agent --config masked/agent.toml --metadata 127.0.0.1:9 key get "$(cat masked/$class.id)" --reveal | cmp - masked/$class.value
done"#;
    restore(&stored, "masked.backup", "acme third", with_masks);
}

#[test]
fn the_fifth_release_is_compatible_and_its_backup_restores() {
    let stored = opens_completely("ff7d16e", &TENANTS[..4]);
    let of_owners = r#"
for machine in fourth/db-1 fourth/db-2; do
    keymesh-agent --config $machine/agent.toml --metadata 127.0.0.1:9 key get "$(cat $machine/disk.id)" --reveal | cmp - $machine/disk.value
done"#;
    restore(&stored, "fourth.backup", "acme fourth", of_owners);
    drop(stored);
    let upgrade = ["keymesh tenant upgrade fourth", "keymesh tenant upgrade fourth --as bob.key"];
    scripts_still_work(&Binaries::build().expect("the programs"), "ff7d16e", &upgrade);
}

#[test]
fn the_sixth_release_is_compatible_and_its_continuous_backup_restores() {
    let stored = opens_completely("45b5bd4", &TENANTS[..5]);
    // Only the later segments have this disk's key. With its cloud, the machine can renew a membership that has ended.
    let latest_disk = r#"
keymesh-metadata --authority authority --cloud azure --listen 127.0.0.1:7651 --region westeurope --zone 1 \
    --account 00000000-1111-4222-8333-555555555555 --instance 00000000-1111-4222-8333-000000000051 &> vm-1.log &
keymesh-agent --config fifth/vm-1/agent.toml --metadata 127.0.0.1:7651 volume unlock --test --file fifth/vm-1/disk.img"#;
    restore(&stored, &merge(&stored, "continuous"), "acme fifth", latest_disk);
    drop(stored);
    scripts_still_work(&Binaries::build().expect("the programs"), "45b5bd4", &[]);
}

/// This is the sixth release's mesh after an upgrade, with the new tenant `sixth`. Its root was replaced, and its holders passed a
/// drill. The volume of `sixth/db-6` moved to the new root. `context.audit` has the log of the removed node n4, and
/// `sixth/declared` has the files that declare a disk with `--grow` and `--copy-files`. The programs of 330e5ec wrote the data;
/// the release differs from them only in checks, reports and advice.
#[test]
fn the_seventh_release_is_compatible_and_its_continuous_backup_restores() {
    let stored = opens_completely("91dab61", &TENANTS);
    let under_the_new_root = r#"
keymesh-agent --config sixth/db-6/agent.toml volume unlock --test --file sixth/db-6/disk.img
keymesh-agent --config sixth/db-6/agent.toml key get "$(cat sixth/db-6/disk.id)" --reveal | cmp - sixth/db-6/disk.value"#;
    restore(&stored, &merge(&stored, "sixth/continuous"), "acme sixth", under_the_new_root);
    drop(stored);
    scripts_still_work(&Binaries::build().expect("the programs"), "91dab61", &[]);
}

#[test]
fn machines_that_are_added_at_once_below_level_5_keep_their_permits() {
    let binaries = Binaries::build().expect("the programs");
    let stored = Stored(StoredMesh::start(&binaries, &archive("a10ec0a")).expect("the stored mesh starts"));
    let admin = stored.0.people.with(["--tenant", "other"]);
    stored.until_as_before(&["status"], &serde_json::json!({"machines_get_keys": {"other": "yes"}}));
    let must = |line: &str| admin.json(line.split(' ')).expect("it succeeds").value;
    for line in ["evidence trust --join-tokens", "namespace create lab", "keyring create lab/disks --class quorum"] {
        must(line);
    }
    let add = |n| format!("machine add m{n} --key lab/disks/m{n} --permit --out {}/m{n}", stored.0.folder.display());
    let lines = [0, 1, 2, 3].map(add);
    for (line, answer) in lines.iter().zip(super::owners::at_once(&admin, &lines)) {
        if !answer.succeeded() {
            must(line);
        }
    }
    let refused = admin.run(["key", "assign", "lab/disks/m0", "--none"]).expect("it runs");
    assert!(refused.error().to_string().contains("tenant upgrade"), "{}", refused.error());
    let changes_nothing = |line: &String| must(line)["changes"]["statements"] == serde_json::json!([]);
    let all_are_permitted = || lines.iter().all(changes_nothing);
    assert!(all_are_permitted());
    let status = must("status");
    assert!(status["notes"].to_string().contains("Machines can own keys"), "{}", status["notes"]);
    assert!(status["conditions"].to_string().contains("older-mesh-rules"), "{}", status["conditions"]);
    must("tenant upgrade other");
    assert_eq!(must(&add(4))["effective"], true);
    assert!(changes_nothing(&add(5)) && all_are_permitted());
}

#[test]
fn a_tenant_with_the_rules_of_a_release_admits_no_confidential_machines() {
    let binaries = Binaries::build().expect("the programs");
    let stored = StoredMesh::start(&binaries, &archive("bcc8842")).expect("the stored mesh starts");
    let (root, policy) = (stored.folder.join("intel.der"), stored.folder.join("confidential.cedar"));
    fs::write(&root, keymesh_clouds::tdx::Intel::default().root.der()).expect("written");
    fs::write(&policy, "forbid (principal, action, resource) unless { context.memory_encrypted };").expect("written");
    let (root, policy) = (root.to_string_lossy(), policy.to_string_lossy());
    for line in [
        &["evidence", "trust", "--cert", &root][..],
        &["evidence", "trust", "--amd-firmware", "genoa:23:84"],
        &["policy", "set", "payments", "--file", &policy],
    ] {
        // Until the nodes have agreed on their first block, the command has another reason.
        let advised = wait::until("the advice to upgrade", TIMEOUT, || {
            let answer = stored.people.with(["--tenant", "acme"]).run(line)?;
            let said = format!("{} {}", answer.error(), answer.stderr);
            assert!(!answer.succeeded(), "{line:?}: {said}");
            Ok(if said.contains("keymesh tenant upgrade acme") { Ok(()) } else { Err(said) })
        });
        advised.unwrap_or_else(|error| panic!("{line:?}: {error}"));
    }
}
