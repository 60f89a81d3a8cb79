//! Every later release opens the data that the earlier ones stored, raises it to the newest level, and runs the scripts of 0.5.0.
//!
//! `released/RELEASE.tar.*` is a mesh as that release left it on disk: three nodes with keyrings of both classes,
//! rotated keys, a refreshed root, revocations, an enrolled agent, the test keys of its users, and the output of its
//! command line. `released/91dab61.jsonl` records the output of 0.5.0's commands ([`keymesh_testnet::outputs`]).

use std::collections::BTreeSet;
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
use keymesh_wire::suite::LEVEL;
use serde_json::Value;

use crate::manual;

const INSTANCE: &str = "aws:123456789012:i-0abc0abc0abc0abc0";
/// The changes to `node.toml` with which nodes vote on new rules only after an upgrade.
const NO_VOTE: &[(&str, &str)] = &[("final_after_ms = 1000\n", ""), ("[custody]\n", "[custody]\nfinal_after_ms = 0\n")];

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
            let started = StoredMesh::start_with(binaries, &archive(release), NO_VOTE);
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

    /// Returns `keymesh` for one of the mesh's users.
    fn user(&self, name: &str) -> Tool {
        let path = |name: &str| self.0.folder.join(name).display().to_string();
        let options =
            ["--json", "--timeout=30s", "--context", &path("context.toml"), "--as", &path(&format!("{name}.key"))];
        Tool::new(&Binaries::build().expect("the programs").keymesh, &self.0.folder.join("commands.log")).with(options)
    }

    /// Lets ann and, if necessary, bob run an upgrade, which takes two rounds below level 6. Asserts that it reports the newest level.
    fn raise(&self, upgrade: &[&str]) {
        let upgrade = [upgrade, if upgrade[0] == "tenant" { &["--disposable"] } else { &[] }].concat();
        let is_raised = |admin| {
            let answer = self.user(admin).json(&upgrade).or_else(|error| {
                assert!(error.to_string().contains("keymesh holder upgrade"), "{admin}: {upgrade:?}: {error}");
                self.renew_holders();
                self.user(admin).json(&upgrade)
            });
            let answer = answer.expect("an upgrade with new cards");
            answer.value["level"] == LEVEL.0
        };
        assert!(["ann", "ann", "bob", "ann", "bob"].into_iter().any(is_raised), "{upgrade:?}");
    }

    /// Names the holders again, with cards that can restore masks.
    fn renew_holders(&self) {
        let user = |name| self.user(name).working_in(&self.0.folder);
        for name in ["hanna", "hugo"] {
            let line = format!("holder upgrade {name}.holder --holder {name}.holder-key");
            user("ann").json(line.split(' ')).expect("a new card");
        }
        for admin in ["ann", "bob"] {
            user(admin).json("root holders hanna.holder hugo.holder --threshold 2".split(' ')).expect("named");
        }
    }

    /// Raises the mesh and its tenants.
    fn raise_all(&self, tenants: &[(&str, &str)]) {
        self.0.wait_connected().expect("connected nodes");
        self.raise(&["mesh", "upgrade"]);
        for (tenant, _) in tenants {
            self.raise(&["tenant", "upgrade", tenant]);
        }
    }

    /// Asserts that the first release's keys have not changed, and that its tokens open volumes.
    fn opens_the_first_release(&self) {
        let keys = self.expected("expected-keys.json");
        for key in keys["keys"].as_array().expect("keys") {
            // The list may have another order.
            self.until_as_before(&["key", "show", key["key"].as_str().expect("an id")], key);
        }
        self.opens_a_volume("data.token.json");
        self.opens_a_volume("quorum.token.json");
    }

    /// Asserts that a later release's keys have not changed, and that its volumes open.
    fn opens(&self, tenants: &[(&str, &str)]) {
        for (tenant, file) in tenants {
            self.until_as_before(&["--tenant", tenant, "key", "list"], &self.expected(file));
        }
        for volume in ["data.img", "adopted.img"] {
            let path = |name: &str| self.0.folder.join(name).display().to_string();
            let line = ["volume", "unlock", "--test", "--file", &path(volume)];
            if volume == "adopted.img" && SystemTime::now() > UNIX_EPOCH + APPROVED_UNTIL {
                let options = ["--wait=10", "--config", &path("agent.toml"), "--identity", &path("agent.key")];
                let (agent, log) = (Binaries::build().expect("the programs").agent, self.0.folder.join("commands.log"));
                if Tool::new(&agent, &log).with(options).run(line).expect("the agent runs").succeeded() {
                    continue;
                }
                // Without `--uses`, the approval can be for the request that has just ended.
                self.user("lea").json(["approval", "approve", INSTANCE, "--uses=1"]).expect("approved");
            }
            let opened = self.0.agent.run(line).expect("the agent runs");
            assert!(opened.succeeded(), "{volume}: {}", opened.stderr);
        }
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
        // Nodes confirm an overdue erasure a minute after their start.
        _ if place.ends_with("/erasure") && erasing_nodes(expected) == erasing_nodes(found) => {
            let kept = found["confirmed"].as_array().into_iter().flatten().collect::<Vec<_>>();
            let lost = expected["confirmed"].as_array()?.iter().find(|confirmation| !kept.contains(confirmation))?;
            Some(format!("{place} lacks {lost}"))
        }
        (Value::Object(expected), Value::Object(found)) => expected.iter().find_map(|(name, value)| {
            let place = format!("{place}/{name}");
            difference(value, found.get(name).unwrap_or(&Value::Null), &place)
        }),
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            let mut pairs = expected.iter().zip(found).enumerate();
            pairs.find_map(|(index, (expected, found))| difference(expected, found, &format!("{place}/{index}")))
        }
        _ if expected == found => None,
        // With level 7, generations without a mask become due.
        (Value::Null, _) if place.ends_with("/rotate_due") && found.get("weak_protection").is_some() => None,
        _ => Some(format!("{place} was {expected} and is {found}")),
    }
}

/// Returns the nodes that have erased a key, or still have to.
fn erasing_nodes(erasure: &Value) -> BTreeSet<&str> {
    let list = |name: &str| erasure[name].as_array().into_iter().flatten();
    list("confirmed").map(|one| &one["node"]).chain(list("missing")).filter_map(Value::as_str).collect()
}

#[test]
fn an_erasure_may_only_progress() {
    let waiting = serde_json::json!({ "confirmed": [], "missing": ["n1", "n2"] });
    let confirmed = serde_json::json!({ "confirmed": [{ "node": "n1", "time": 1 }], "missing": ["n2"] });
    assert_eq!(difference(&waiting, &confirmed, "/erasure"), None);
    assert!(difference(&confirmed, &waiting, "/erasure").is_some());
    assert!(difference(&waiting, &Value::Null, "/erasure").is_some());
}

/// A script that a user starts at a terminal must not stop at one.
fn a_script_at_a_terminal_is_not_asked(stored: &Stored, binaries: &Binaries) {
    let (folder, keymesh) = (stored.0.folder.display(), binaries.keymesh.display());
    let script = format!(
        "cd {folder} && {keymesh} --context context.toml --as ann.key key destroy payments/volumes/k18; exit $?"
    );
    let shell = Tool::new(Path::new("/bin/sh"), &stored.0.folder.join("commands.log")).with(["-c"]);
    let answer = shell.at_terminal(100, "", [&script]).expect("the script runs");
    assert!(answer.succeeded(), "{}", String::from_utf8_lossy(&answer.stdout));
}

/// Asserts that scripts which ran the recorded commands with 0.5.0 can run them with today's programs.
fn scripts_still_work(binaries: &Binaries) {
    let stored = archive("91dab61");
    let before = outputs::read(&stored.with_extension("").with_extension("jsonl")).expect("a recording");
    let mut lines: Vec<_> = before.iter().map(|output| output.line.clone()).collect();
    // This is an upgrade step in the changelog.
    for merge in lines.iter_mut().filter(|line| line.iter().any(|word| word == "merge")) {
        merge.push("--lost=all".to_owned());
    }
    let today = outputs::record(binaries, &stored, &lines).expect("the commands run");
    let differences = before.iter().zip(&today);
    let broken = differences
        .filter_map(|(before, today)| Some(format!("{}: {}", before.line.join(" "), before.missing_in(today)?)));
    let broken: Vec<String> = broken.collect();
    assert!(broken.is_empty(), "scripts for 0.5.0 break:\n{}", broken.join("\n"));
}

#[test]
fn the_first_release_is_compatible() {
    let binaries = Binaries::build().expect("the programs");
    let stored = Stored::start(&binaries, "cbd1a4e");
    stored.opens_the_first_release();
    let history = stored.0.people.json(["audit", "--instance", INSTANCE]).expect("the audit logs open");
    let records = history.list("/records").expect("records");
    assert!(records.len() > 9, "nine records were stored and two keys were released now: {records:?}");
    stored.raise_all(&TENANTS[..1]);
    stored.opens_the_first_release();
    a_script_at_a_terminal_is_not_asked(&stored, &binaries);
}

/// Its root has the layout `2 of 3, faults 1`, so the first block needs all custodians that are not declared lost.
#[test]
fn a_tenant_of_the_first_release_rises_after_it_has_lost_a_custodian() {
    let binaries = Binaries::build().expect("the programs");
    let mut stored = Stored(StoredMesh::start_with(&binaries, &archive("cbd1a4e"), NO_VOTE).expect("it starts"));
    stored.0.wait_connected().expect("connected nodes");
    stored.0.lose_node(2);
    stored.user("ann").json(["tenant", "displace", "n3"]).expect("displaced");
    let status = stored.user("ann").run(["status"]).expect("it runs").printed().value;
    assert!(status.to_string().contains("older-rules"), "{status}");
    let proposed = stored.user("ann").json(["tenant", "upgrade", "acme"]).expect("proposed");
    let proposal = proposed.text("/statements/0/statement").expect("a proposal");
    let approved = stored.user("bob").run(["approve", &proposal]).expect("it runs");
    let said = approved.printed().value;
    assert_eq!((approved.status, &said["endorsed"][0]["effective"]), (Some(1), &false.into()), "{said}");
    assert!(said["notes"].to_string().contains("declare n3 lost with"), "{said}");
    let stuck = stored.user("bob").run(["tenant", "upgrade", "acme"]).expect("it runs");
    assert_eq!((stuck.status, &stuck.printed().value["level"]), (Some(1), &2.into()));
    for admin in ["ann", "bob", "ann"] {
        let reshared =
            stored.user(admin).run(["root", "reshare", "--lost", "n3", "--to", "2 of n1 n2"]).expect("it runs");
        assert!(reshared.succeeded(), "{admin}: {}", reshared.failed());
    }
    stored.raise(&["tenant", "upgrade", "acme"]);
    stored.opens_a_volume("quorum.token.json");
}

#[test]
fn an_old_tenant_accepts_only_denials_until_it_rises_even_if_its_nodes_do_not_vote_alone() {
    let binaries = Binaries::build().expect("the programs");
    let stored = Stored(StoredMesh::start_with(&binaries, &archive("9ccb58a"), NO_VOTE).expect("it starts"));
    stored.0.wait_connected().expect("connected nodes");
    let create = ["key", "create", "payments/volumes/new"];
    let refused = stored.0.people.run(create).expect("it runs");
    assert!(refused.error().to_string().contains("keymesh tenant upgrade acme"), "{}", refused.error());
    stored.0.people.json(["machine", "revoke", "join:gone-9", "--reason", "stolen"]).expect("revoked");
    stored.raise(&["tenant", "upgrade", "acme"]);
    stored.0.people.json(create).expect("created");
}

#[test]
fn the_second_release_is_compatible() {
    drop(opens_completely("bcc8842", &TENANTS[..2]));
}

/// Restores `$backup` on three new nodes without the admin cid, and recovers and raises `$tenants`. The stored agents then use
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
if [ "$backup" = demo.backup ]; then
    for admin in ann bob; do keymesh tenant upgrade --as $admin.key; done
    for admin in ann bob; do keymesh root holders hanna.holder hugo.holder --threshold 2 --as $admin.key; done
fi
for tenant in $tenants; do
    for admin in ann ann bob ann bob; do
        keymesh tenant upgrade $tenant --disposable --as $admin.key --json > $tenant.level
        ! grep -q '"level": *7' $tenant.level || break
    done
    grep -q '"level": *7' $tenant.level
done
keymesh-agent --config agent.toml volume unlock --test --file data.img
"#;

/// Asserts that a stored mesh shows its keys and opens its volumes, before and after it rises. Returns it without its nodes.
fn opens_completely(release: &str, tenants: &[(&str, &str)]) -> Stored {
    let binaries = Binaries::build().expect("the programs");
    let mut stored = Stored::start(&binaries, release);
    stored.opens(tenants);
    stored.raise_all(tenants);
    stored.opens(tenants);
    stored.0.lose_nodes();
    stored
}

/// Merges a continuous backup of a stored mesh, and returns the path of the result.
fn merge(stored: &Stored, directory: &str) -> String {
    let [source, holder, out] =
        [directory, "safe.holder-key", "merged.backup"].map(|name| stored.0.folder.join(name).display().to_string());
    let line = ["backup", "merge", &source, "--holder", &holder, "--out", &out, "--offline", "--lost", "all"];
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
    scripts_still_work(&Binaries::build().expect("the programs"));
}
