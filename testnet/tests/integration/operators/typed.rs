//! Input as users type and save it: files from any editor, copied ids and names, policies with mistakes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use data_encoding::BASE64;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::instance::{Instance, Launch};
use keymesh_testnet::metadata::{Authority, GOOGLE_FILE};
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::{Answer, Tool};
use serde_json::{Value, json};

/// Encodes a text as PowerShell and Notepad save it: UTF-16 with a byte-order mark and Windows line endings.
fn windows(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Saves a text file again as Windows programs do.
fn save_again(path: &Path) {
    let text = fs::read_to_string(path).expect("a text file");
    fs::write(path, windows(&text)).expect("written");
}

/// Saves a binary file as base64 in short lines, as users paste it into user data.
fn save_as_base64(path: &Path) {
    let text = BASE64.encode(&fs::read(path).expect("a file"));
    let lines: Vec<&str> = text.as_bytes().chunks(64).filter_map(|line| std::str::from_utf8(line).ok()).collect();
    fs::write(path, windows(&(lines.join("\n") + "\n"))).expect("written");
}

fn message(answer: &Answer) -> String {
    let error = answer.error()["message"].as_str().map(str::to_owned);
    error.unwrap_or_else(|| format!("{answer:?}"))
}

struct Fixture {
    prepared: ReadyMesh,
}

impl Fixture {
    /// Runs `keymesh` as the tenant's admin.
    fn admin(&self, line: &[&str]) -> Answer {
        let cli = self.prepared.net.cli_as("admin").with(["--tenant", &self.prepared.tenant.id]);
        cli.run(line).expect("it runs")
    }

    fn file(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path: PathBuf = self.prepared.net.dir.join(name);
        fs::write(&path, content).expect("written");
        path.display().to_string()
    }

    /// Returns true if the enrolled instance gets its key, after all nodes have the policies.
    fn opens(&self) -> bool {
        let ReadyMesh { instance, net, leased, .. } = &self.prepared;
        net.wait_equal(&net.all(), TIMEOUT).expect("equal");
        instance.get(net, &net.all(), &leased.to_string(), "leased", 60).expect("the agent runs").succeeded()
    }
}

#[test]
fn typed_and_saved_input_is_accepted_or_explained() {
    let binaries = Binaries::build().expect("the programs");
    let fixture = Fixture { prepared: ReadyMesh::small(binaries).expect("a mesh") };
    mistakes_in_policies_are_reported_before_signing(&fixture);
    files_are_read_in_every_encoding(&fixture);
    copied_ids_and_paths_are_accepted(&fixture);
    invalid_names_are_refused_immediately(&fixture);
    both_programs_accept_the_same_durations(&fixture);
    times_hashes_and_arns_are_accepted_as_programs_print_them(&fixture);
    certificates_are_trusted_for_their_own_cloud(&fixture);
    policy_tests_are_read_as_spreadsheets_save_them(&fixture);
    saved_passphrases_and_sizes_with_units_are_accepted(&fixture);
}

fn mistakes_in_policies_are_reported_before_signing(fixture: &Fixture) {
    let instance = fixture.prepared.instance.subject.as_str();
    let never =
        "permit (principal, action == Action::\"release\", resource)\nwhen { context.zone == \"eu-west-1a\" };\n";
    let (empty, never) = (fixture.file("14-empty.cedar", ""), fixture.file("14-never-true.cedar", never));
    for (file, expected) in [(&empty, json!(["empty", null])), (&never, json!(["impossible", "aws/eu-west-1a"]))] {
        let checked = fixture.admin(&["policy", "check", "payments", "--file", file]);
        assert_eq!(checked.status, Some(1), "{checked:?}");
        let found = checked.printed().value;
        let first = &found["findings"][0];
        assert_eq!(json!([first["finding"], first["near"]]), expected, "{found}");
        assert_eq!(found["loses"][0]["instance"].as_str(), Some(instance), "{found}");
    }
    assert_eq!(fixture.admin(&["policy", "check", "--file", &empty]).status, Some(1), "also without a scope");
    assert!(fixture.opens(), "checking changes nothing");

    // In a script, the command continues and returns the findings.
    let set = fixture.admin(&["policy", "set", "payments", "--file", &never]);
    assert!(set.succeeded(), "{set:?}");
    assert_eq!(set.printed().value["loses"][0]["instance"].as_str(), Some(instance));
    assert!(!fixture.opens(), "the preview was right");

    let right =
        "permit (principal, action == Action::\"release\", resource)\nwhen { context.zone == \"aws/eu-west-1a\" };\n";
    let saved = fixture.file("right.cedar", windows(right));
    let checked = fixture.admin(&["policy", "check", "payments", "--file", &saved]);
    assert_eq!((checked.status, &checked.printed().value["findings"]), (Some(0), &Value::Array(vec![])), "{checked:?}");
    assert_eq!(checked.printed().value["gains"][0]["instance"].as_str(), Some(instance));
    assert!(fixture.admin(&["policy", "set", "payments", "--file", &saved]).succeeded());
    assert!(fixture.opens());
    let shown = fixture.admin(&["policy", "show", "payments"]).printed().value;
    assert_eq!(shown["policies"][0]["text"].as_str(), Some(right), "the text is signed, not its encoding");

    let old = fixture.file("old.cedar", b"// Z\xfcrich\npermit (principal, action, resource);\n");
    let refused = message(&fixture.admin(&["policy", "set", "payments", "--file", &old]));
    assert!(refused.contains("old.cedar:1:") && refused.contains("save it as UTF-8"), "{refused}");
}

fn files_are_read_in_every_encoding(fixture: &Fixture) {
    let ReadyMesh { net, tenant, .. } = &fixture.prepared;
    let all = net.all();
    let launch = Launch {
        name: "saved",
        id: "i-0bbbbbbbbbbbbbbb2",
        zone: "eu-west-1a",
        launcher: "deploy",
        tenant: &tenant.id,
        nodes: &all,
    };
    let instance = Instance::launch(net, launch).expect("an instance");
    save_again(&instance.config);
    save_again(&instance.identity);
    save_as_base64(instance.ticket());
    instance.enrol().expect("a ticket from user data is the ticket");

    save_again(&net.key_of("admin"));
    save_again(&net.dir.join("context.toml"));
    assert!(fixture.admin(&["key", "list"]).succeeded());
    let invite = net.nodes[0].dir.join("invite.json");
    save_again(&invite);
    let admitted = net.cli_as("founder").run(["node", "admit", &invite.display().to_string()]).expect("it runs");
    assert!(admitted.succeeded(), "{admitted:?}");

    let genesis = net.dir.join("pasted.genesis");
    fs::copy(net.nodes[0].dir.join("mesh.genesis"), &genesis).expect("the genesis");
    save_as_base64(&genesis);
    let init = |genesis: &Path, name: &str| {
        let (dir, genesis) = (net.dir.join("fresh").display().to_string(), genesis.display().to_string());
        let line = ["node", "init", "--dir", &dir, "--genesis", &genesis, "--name", name, "--zone", "aws/eu-west-1a"];
        let addresses = ["--mesh-listen", "127.0.0.1:18400", "--door-listen", "127.0.0.1:18401"];
        net.cli().run(line.iter().chain(&addresses)).expect("it runs")
    };
    let refused = init(&genesis, "Node One");
    assert_eq!(refused.status, Some(1));
    assert!(refused.stderr.contains("`node-one`"), "{refused:?}");
    assert!(!net.dir.join("fresh").exists(), "nothing was created");
    assert!(init(&genesis, "fresh").succeeded());

    // A program that treats a binary file as text replaces the bytes that it cannot decode.
    let mangled =
        String::from_utf8_lossy(&fs::read(net.nodes[0].dir.join("mesh.genesis")).expect("a file")).into_owned();
    fs::write(&genesis, mangled).expect("written");
    let refused = message(&init(&genesis, "other"));
    assert!(refused.contains("base64"), "{refused}");
}

fn copied_ids_and_paths_are_accepted(fixture: &Fixture) {
    let ReadyMesh { leased, instance, net, .. } = &fixture.prepared;
    let id = leased.to_string();
    for copied in [format!(" \"{id}\",\r\n"), id.to_uppercase(), "Payments/Disks/Web ".to_owned()] {
        let shown = fixture.admin(&["key", "show", &copied]);
        assert_eq!(shown.printed().value["key"].as_str(), Some(id.as_str()), "{copied}: {shown:?}");
    }
    let got = instance.get(net, &net.all(), &format!("'{id}'\n"), "leased", 60).expect("the agent runs");
    assert!(got.succeeded(), "{got:?}");

    // An agent also accepts a path if its configuration contains the key.
    let config = net.dir.join("with-keys.toml").display().to_string();
    let metadata = instance.metadata_address().expect("a metadata service").to_string();
    let written =
        fixture.admin(&["agent", "config", "--out", &config, "--key", "payments/disks/web", "--metadata", &metadata]);
    assert!(written.succeeded(), "{written:?}");
    let agent = Tool::new(&net.binaries.agent, &net.dir.join("commands.log"));
    let agent = agent.with(["--config", &config, "--zone", "aws/eu-west-1a", "--identity"]).with([&instance.identity]);
    let got = agent.run(["key", "get", "payments/disks/web", "--out-fd", "2"]).expect("the agent runs");
    assert!(got.succeeded(), "{}", got.command);
    let other = agent.run(["key", "get", "payments/disks/wbe", "--out-fd", "2"]).expect("the agent runs");
    assert_eq!(other.status, Some(2));
    assert!(other.stderr.contains("`payments/disks/web`"), "{other:?}");
    let listed = fixture.admin(&["key", "show", &format!("{}…", &id[..12])]);
    assert_eq!(listed.printed().value["key"].as_str(), Some(id.as_str()), "ids as shortened in lists: {listed:?}");
    let short = message(&fixture.admin(&["key", "show", &format!("{}…", &id[..10])]));
    assert!(short.contains("--json"), "{short}");
    let other = message(&fixture.admin(&["key", "show", &id.replace("key_", "ring_")]));
    assert!(other.contains("keyring"), "{other}");
}

fn invalid_names_are_refused_immediately(fixture: &Fixture) {
    let admin = fixture.prepared.net.key_of("admin").display().to_string();
    let lines: [&[&str]; 6] = [
        &["tenant", "create", "Acme", "--admin", &format!("a={admin}"), "--endorsements", "1", "--nodes", "n1"],
        &["launcher", "add", &format!("CI={admin}")],
        &["namespace", "create", "payments/Dev"],
        &["keyring", "create", "payments/z\u{fc}rich", "--class", "quorum"],
        &["key", "create", "payments/disks/web 1"],
        &["rename", "payments/disks/web", "a/b"],
    ];
    for line in lines {
        let refused = fixture.admin(line);
        assert!(!refused.succeeded(), "{refused:?}");
        assert!(refused.stderr.contains("a-z, 0-9"), "{refused:?}");
    }
}

fn both_programs_accept_the_same_durations(fixture: &Fixture) {
    let ReadyMesh { net, instance, .. } = &fixture.prepared;
    for (name, lease, expected) in [("a", "90", 90_000), ("b", "1 min", 60_000), ("c", "1h30m", 5_400_000)] {
        let path = format!("payments/{name}");
        let created = fixture.admin(&["keyring", "create", &path, "--class", "leased", "--lease", lease]);
        assert_eq!(created.printed().value["lease_ms"].as_u64(), Some(expected), "{created:?}");
        let agent = instance.agent().run(["--wait", lease, "status"]).expect("the agent runs");
        assert!(agent.succeeded(), "{agent:?}");
    }
    for wrong in ["-5", "1h30", "soon"] {
        let wait = format!("--wait={wrong}");
        let (cli, agent) = (net.cli().run(["root", "status", &wait]), instance.agent().run([&wait, "status"]));
        for answer in [cli.expect("it runs"), agent.expect("it runs")] {
            assert_eq!(answer.status, Some(2), "{answer:?}");
            assert!(answer.stderr.contains("90s, 10 min"), "{answer:?}");
        }
    }
    let mode = fs::metadata(net.key_of("admin")).expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "the key file keeps its mode when it is saved again");
}

fn times_hashes_and_arns_are_accepted_as_programs_print_them(fixture: &Fixture) {
    let ReadyMesh { net, instance, .. } = &fixture.prepared;
    let since = |moment: &str| {
        let shown = fixture.admin(&["audit", "--kind", "release", "--since", moment]);
        assert!(shown.succeeded(), "{shown:?}");
        shown.printed().value["records"].as_array().map_or(0, Vec::len)
    };
    assert!(since("1w") > 0 && since("20260101") > 0);
    assert_eq!([since("2099-06-30T18:00:00.000Z"), since("2099-06-30T20:00:00+02:00"), since("4086525600")], [0; 3]);
    let shown = fixture.admin(&["audit", "--kind", "release", "--zone", "eu-west-1a"]).printed().value;
    assert!(
        shown["records"].as_array().is_some_and(|records| !records.is_empty()),
        "a zone without its provider: {shown}"
    );
    let refused = fixture.admin(&["audit", "--since", "01/02/2027"]);
    assert_eq!(refused.status, Some(2));
    assert!(refused.stderr.contains("2027-02-01") && refused.stderr.contains("2027-01-02"), "{refused:?}");

    let Some((_, id)) = instance.subject.rsplit_once(':') else { panic!("{}", instance.subject) };
    let account = instance.subject.split(':').nth(1).unwrap_or_default();
    let arn = format!("arn:aws:ec2:eu-west-1:{account}:instance/{id}");
    let facts = fixture.admin(&["evidence", "facts", &arn]).printed().value;
    assert_eq!(facts["facts"]["instance"].as_str(), Some(instance.subject.as_str()), "{facts}");
    let ticket = net.dir.join("arn.ticket").display().to_string();
    let deploy = net.key_of("deploy").display().to_string();
    let issued = fixture.admin(&["ticket", "issue", "--instance", &arn, "--out", &ticket, "--as", &deploy]);
    assert_eq!(issued.printed().value["instance"].as_str(), Some(instance.subject.as_str()), "{issued:?}");

    let empty = fixture.file("empty.ticket", "\n");
    let refused = instance.agent_plain().run(["enrol", "--ticket", &empty]).expect("it runs");
    assert_eq!(refused.status, Some(2));
    assert!(refused.stderr.contains("empty.ticket"), "{refused:?}");
}

fn certificates_are_trusted_for_their_own_cloud(fixture: &Fixture) {
    let ReadyMesh { net, .. } = &fixture.prepared;
    let list =
        || fixture.admin(&["evidence", "list"]).printed().value["evidence"].as_array().cloned().unwrap_or_default();
    let before = list();
    let (sha256, certificate) =
        (before[0]["sha256"].as_str().unwrap_or_default(), net.dir.join("metadata-certificate.pem"));

    // The test cloud's AWS certificate is already trusted. Every format of the file must be recognised.
    let pem = fs::read_to_string(&certificate).expect("a certificate");
    let digits: String = pem.lines().filter(|line| !line.starts_with("-----")).collect();
    for (name, content) in [("plain.txt", digits), ("quoted.json", Value::from(pem).to_string())] {
        let again = fixture.admin(&["evidence", "trust", "--cert", &fixture.file(name, content)]).printed().value;
        assert_eq!(
            (again["sha256"].as_str(), again["kind"].as_str()),
            (Some(sha256), Some("aws-instance-identity")),
            "{again}"
        );
    }
    let page = fixture.file("page.pem", "<!DOCTYPE html><html></html>");
    let refused = fixture.admin(&["evidence", "trust", "--cert", &page]).error();
    assert!(refused["kind"] == "certificate" && refused.to_string().contains("page.pem"), "{refused}");

    // Google's file must be trusted for Google only. This needs final rights, which a new mesh may not have yet.
    Authority::make(&net.dir).expect("certificates of other clouds");
    let google = net.dir.join(GOOGLE_FILE).display().to_string();
    let trusted = fixture.admin(&["evidence", "trust", "--cert", &google]);
    let is_refused = !trusted.succeeded() && message(&trusted).contains("final");
    assert!(is_refused || trusted.printed().value["kind"] == "gcp-identity-token", "{trusted:?}");
    let of_aws = |list: &[Value]| list.iter().filter(|entry| entry["kind"] == "aws-instance-identity").count();
    assert_eq!(of_aws(&list()), of_aws(&before), "no certificate was trusted as AWS's");

    let unknown = message(&fixture.admin(&["evidence", "distrust", &format!("SHA256:{}", "AB:".repeat(32))]));
    assert!(unknown.contains("keymesh evidence list"), "{unknown}");
}

fn policy_tests_are_read_as_spreadsheets_save_them(fixture: &Fixture) {
    let table = "sep=;\nTests of May;;;\nkey;zone;expect;comment\npayments/disks/web;eu-west-1a;allow;as in\n  \npayments/disks/web;us-gov-west-1a;deny\n";
    let passed = fixture.admin(&["policy", "test", &fixture.file("tests.csv", windows(table))]);
    assert_eq!(passed.printed().value["passed"].as_u64(), Some(2), "{passed:?}");
    let short = fixture.file("short.csv", "key,account,expect\npayments/disks/web,12345678901,deny\n");
    let refused = message(&fixture.admin(&["policy", "test", &short]));
    assert!(refused.contains("line 2:") && refused.contains("`12345678901`"), "{refused}");
    let emoji = fixture.file("emoji.cedar", "// \u{1f469}\u{200d}\u{1f4bb}\npermit (principal, action, resource);\n");
    let refused = message(&fixture.admin(&["policy", "check", "--file", &emoji]));
    assert!(refused.contains("emoji"), "{refused}");
}

fn saved_passphrases_and_sizes_with_units_are_accepted(fixture: &Fixture) {
    packages::ensure("cryptsetup", "cryptsetup-bin").expect("cryptsetup is here or can be installed");
    let ReadyMesh { net, instance, leased, .. } = &fixture.prepared;
    let (key, path) = (leased.to_string(), |name: &str| net.dir.join(name).display().to_string());
    let agent = |line: &[&str]| instance.agent().run(line).expect("it runs");
    let (disk, saved) = (path("typed.img"), path("recovery"));
    let made = agent(&["volume", "format", "--file", &disk, "--size", "32MB", "--key", &key]);
    assert!(made.succeeded(), "{made:?}");
    assert_eq!(fs::metadata(&disk).expect("a disk").len(), 32_000_000);

    // `volume adopt` must keep a recovery passphrase. It recognises one because it opens the volume.
    let recovery = agent(&["volume", "recovery", "--file", &disk, "--save", &saved]);
    assert!(recovery.succeeded(), "{recovery:?}");
    let text = fs::read_to_string(&saved).expect("a passphrase").replace(' ', "\u{a0}") + "\n";
    let saved = fixture.file("recovery.txt", windows(&text));
    let kept = agent(&["volume", "adopt", "--file", &disk, "--key", &key, "--key-file", &saved, "--remove-old"]);
    assert!(kept.stderr.contains("key slot"), "{kept:?}");

    let (old, passphrase) = (path("old.img"), fixture.file("passphrase", "correct horse"));
    fs::File::create(&old).and_then(|file| file.set_len(32 << 20)).expect("a file");
    let format =
        ["luksFormat", "--batch-mode", "--type=luks2", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", "--key-file"];
    let made = Command::new("cryptsetup").args(format).args([&passphrase, &old]).status().expect("it runs");
    assert!(made.success(), "{made}");
    let saved = fixture.file("passphrase.txt", windows("correct\u{a0}horse\n"));
    let adopted = agent(&["volume", "adopt", "--file", &old, "--key", &key, "--key-file", &saved]);
    assert!(adopted.succeeded(), "{adopted:?}");
}
