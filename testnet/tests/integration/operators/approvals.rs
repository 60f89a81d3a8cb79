//! Approvals and the rights of teams, as users see them: nodes do what the commands promise.

use std::fs;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::metadata::{Authority, GOOGLE_FILE};
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{RESPONSE_TIME, TIMEOUT};
use keymesh_testnet::tool::{Answer, Tool};
use keymesh_wire::error::AWAITS_APPROVAL;
use serde_json::Value;

const KEY: &str = "payments/vault/web";
const ASKS: &str = "permit (principal, action == Action::\"release\", resource) when { context.approvals >= 2 };\n";
const RECEIPTS: &str = "permit (principal, action, resource);\n\
                        forbid (principal, action, resource) unless { context.receipt };\n";

struct Fixture(ReadyMesh);

impl Fixture {
    /// The command line with a user's key and text output.
    fn person(&self, name: &str) -> Tool {
        self.0.net.text_cli_as(name).with(["--tenant", "acme"])
    }

    /// Runs a command as a user. It must end with this status. Returns all its output.
    fn run(&self, status: i32, who: &str, line: &[&str]) -> String {
        text_of(&self.person(who).run(line).expect("it runs"), status)
    }

    fn json(&self, status: i32, who: &str, line: &[&str]) -> Value {
        let answer = self.0.net.cli_as(who).with(["--tenant", "acme"]).run(line).expect("it runs");
        assert_eq!(answer.status, Some(status), "{answer:?}");
        answer.printed().value
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.0.net.dir.join(name);
        fs::write(&path, text).expect("written");
        path.display().to_string()
    }

    fn set_policy(&self, text: &str) {
        let file = self.file("set.cedar", text);
        self.run(0, "admin", &["policy", "set", "payments", "--file", &file, "--yes"]);
        self.settle();
    }

    fn settle(&self) {
        let net = &self.0.net;
        net.wait_equal(&net.all(), TIMEOUT).expect("all nodes know the same");
    }

    /// Requests the machine's key for at most this many seconds, as a service does.
    fn ask(&self, seconds: u32) -> Answer {
        let ReadyMesh { instance, net, quorum, .. } = &self.0;
        instance.get(net, &net.all(), &quorum.to_string(), "quorum", seconds).expect("the agent runs")
    }

    /// Requests the machine's key, which is not released, until the agent prints these parts.
    fn awaits(&self, parts: &[&str]) {
        let wait = self.0.net.wait("the number of approvals", TIMEOUT, || {
            let answer = self.ask(3);
            assert!(!answer.succeeded(), "the key was released");
            let said = format!("{}\n{}", String::from_utf8_lossy(&answer.stdout), answer.stderr);
            let is_expected = answer.status == Some(5) && parts.iter().all(|part| said.contains(part));
            Ok(if is_expected { Ok(()) } else { Err(said) })
        });
        wait.expect("the agent says what is missing");
    }

    fn machine(&self) -> &str {
        self.0.instance.subject.rsplit(':').next().expect("a machine")
    }

    /// Creates users with these roles in `payments`.
    fn team(&self, people: &[(&str, &[&str])]) {
        for (name, roles) in people {
            self.0.net.new_person(name).expect("a person");
            let who = format!("{name}={}", self.0.net.key_of(name).display());
            let line = ["role", "grant", &who].into_iter().chain(roles.iter().copied()).chain(["--scope", "payments"]);
            self.run(0, "admin", &line.collect::<Vec<_>>());
        }
        self.settle();
    }

    /// Waits until the tenant's rights are final, which approvals require.
    fn wait_for_final_rights(&self) {
        let net = &self.0.net;
        let wait = net.wait("final rights", TIMEOUT, || {
            let block = self.json(0, "admin", &["tenant", "show"])["block"].as_u64().unwrap_or_default();
            Ok(if block > 0 { Ok(()) } else { Err("no block".to_owned()) })
        });
        wait.expect("a block");
    }
}

fn text_of(answer: &Answer, status: i32) -> String {
    let text = format!("{}\n{}", String::from_utf8_lossy(&answer.stdout), answer.stderr);
    assert_eq!(answer.status, Some(status), "{}\n{text}", answer.command);
    text
}

fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` in\n{text}");
    }
}

#[test]
fn approvals_and_rights_have_the_effect_that_commands_promise() {
    packages::ensure("faketime", "faketime").expect("faketime is installed or can be installed");
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh"));
    fixture.wait_for_final_rights();
    fixture.team(&[
        ("lea", &["approver"]),
        ("mo", &["approver"]),
        ("dora", &["delegator", "key-maker", "approver"]),
        ("paula", &["policy-maker"]),
        ("tim", &["namespace-admin"]),
    ]);
    delegators_assign_the_roles_that_they_have(&fixture);
    a_policy_maker_checks_policies_before_setting_them(&fixture);
    a_machine_waits_and_every_approver_sees_the_decisions(&fixture);
    used_up_approvals_are_reported_as_refusals(&fixture);
    a_denial_is_shown_to_colleagues(&fixture);
    a_policy_that_needs_receipts_is_explained_for_services(&fixture);
    a_certificate_renewer_needs_no_admin(&fixture);
    a_team_is_not_told_that_hidden_things_do_not_exist(&fixture);
    a_revoked_machine_leaves_the_inbox(&fixture);
}

fn a_revoked_machine_leaves_the_inbox(fixture: &Fixture) {
    fixture.set_policy(&ASKS.replace(">= 2", ">= 3"));
    fixture.awaits(&[AWAITS_APPROVAL, "of 3"]);
    let waiting = || fixture.json(0, "mo", &["inbox"])["machines"].as_array().map(Vec::len);
    assert_eq!(waiting(), Some(1));
    fixture.run(0, "admin", &["machine", "revoke", fixture.machine(), "--reason", "stolen", "--yes"]);
    fixture.settle();
    assert_eq!(waiting(), Some(0), "an approval would not help");
}

fn a_team_is_not_told_that_hidden_things_do_not_exist(fixture: &Fixture) {
    let machine = fixture.0.instance.subject.as_str();
    let add = |status, who: &str, client: &str, gateway: &str| {
        let (keyring, out) = (format!("payments/{client}"), fixture.0.net.dir.join(client).display().to_string());
        let line = ["client", "add", &keyring, client, "--protocol", "vault", "--gateway", gateway, "--out", &out];
        fixture.run(status, who, &line)
    };
    add(0, "admin", "first", machine);
    fixture.run(0, "admin", &["namespace", "create", "other"]);
    fixture.settle();
    let shown = fixture.json(0, "tim", &["client", "show", "payments/first", "first"]);
    let agent = &shown["gateways"][0]["agent"].as_str().expect("an id")[..12];
    for name in [machine, fixture.machine()] {
        has(&add(1, "tim", "second", name), &["your roles show no machine", agent]);
    }
    let refused = add(1, "tim", "second", agent);
    let (_, remedy) = refused.split_once("all of them: keymesh ").expect("a command");
    fixture.run(0, "admin", &remedy.split_whitespace().take(6).collect::<Vec<_>>());
    fixture.settle();
    add(0, "tim", "second", agent);

    let text = fixture.run(0, "tim", &["client", "show", "payments/first", "first"]);
    assert!(!text.contains("not enrolled"), "{text}");
    let text = fixture.run(0, "tim", &["audit", "--instance", machine]);
    assert!(!text.contains("has enrolled"), "{text}");
    has(&fixture.run(1, "tim", &["evidence", "facts", machine]), &["your roles", "ask admin"]);
    has(&fixture.run(1, "tim", &["policy", "show", "other"]), &["as far as your roles show it", "ask admin"]);
}

fn delegators_assign_the_roles_that_they_have(fixture: &Fixture) {
    fixture.0.net.new_person("second").expect("a person");
    let second = format!("second={}", fixture.0.net.key_of("second").display());
    for role in ["keyring-maker", "launcher"] {
        let refused = fixture.run(1, "dora", &["role", "grant", &second, role, "--scope", "payments"]);
        has(&refused, &[role, "payments", "admin"]);
    }
    fixture.run(0, "dora", &["role", "grant", &second, "key-maker", "approver", "--scope", "payments"]);
    fixture.settle();
    let roles = fixture.json(0, "admin", &["role", "list"])["roles"].as_array().cloned().unwrap_or_default();
    let of = |name: &str| roles.iter().filter(|role| role["name"] == name).cloned().collect::<Vec<_>>();
    let (dora, second) = (of("dora"), of("second"));
    assert_eq!(second.len(), 2, "{roles:?}");
    assert!(second.iter().all(|role| role["sponsor"] == dora[0]["principal"]), "{roles:?}");
    assert!(dora.iter().all(|role| role["sponsor"].is_null()), "{roles:?}");
    has(&fixture.run(0, "admin", &["role", "list"]), &["SPONSOR"]);
    fixture.run(0, "dora", &["role", "revoke", "second", "approver", "--scope", "payments"]);
    fixture.settle();
}

fn a_certificate_renewer_needs_no_admin(fixture: &Fixture) {
    fixture.0.net.new_person("ci").expect("a person");
    let ci = format!("ci={}", fixture.0.net.key_of("ci").display());
    fixture.run(0, "admin", &["role", "grant", &ci, "certificate-renewer"]);
    // Google publishes a new certificate every two weeks.
    let files = ["google-before", "google-after"].map(|name| {
        let dir = fixture.0.net.dir.join(name);
        fs::create_dir(&dir).expect("a directory");
        Authority::make(&dir).expect("certificates");
        dir.join(GOOGLE_FILE).display().to_string()
    });
    let trust = |status, who, file: &str| fixture.run(status, who, &["evidence", "trust", "--cert", file]);
    has(&trust(1, "ci", &files[0]), &["certificate", "admin"]);
    trust(0, "admin", &files[0]);
    fixture.settle();
    has(&trust(0, "ci", &files[1]), &["trusted: "]);
    fixture.settle();
    for who in ["ci", "admin"] {
        has(&trust(0, who, &files[1]), &["trusted already: "]);
    }
    assert_eq!(fixture.json(0, "ci", &["evidence", "list"])["evidence"].as_array().map(Vec::len), Some(3));
}

fn a_policy_maker_checks_policies_before_setting_them(fixture: &Fixture) {
    let file = fixture.file("asks.cedar", ASKS);
    let checked = fixture.run(0, "paula", &["policy", "check", "payments", "--file", &file]);
    has(&checked, &["ask admin"]);
    has(&fixture.run(0, "paula", &["policy", "diff", "payments", &file]), &["+permit", "context.approvals >= 2"]);
    has(&fixture.run(1, "paula", &["policy", "history", "payments"]), &["ask admin"]);
    has(&fixture.run(1, "paula", &["key", "create", "payments/vault/new"]), &["key-maker", "payments", "dora"]);
}

fn a_machine_waits_and_every_approver_sees_the_decisions(fixture: &Fixture) {
    fixture.set_policy(ASKS);
    let tests = format!(
        "[[case]]\nkey = \"{KEY}\"\nexpect = \"refuse\"\n[[case]]\nkey = \"{KEY}\"\napprovals = 2\nexpect = \"permit\"\n"
    );
    let tested = fixture.run(0, "admin", &["policy", "test", &fixture.file("approvals.toml", &tests)]);
    has(&tested, &["`approvals = 2`"]);
    fixture.awaits(&[AWAITS_APPROVAL, "0 of 2", "keymesh approval approve"]);

    // The clock of Lea's laptop is five hours slow. Her approval still lasts for 15 minutes by the nodes' clocks.
    let (keymesh, key) = (&fixture.0.net.binaries.keymesh, fixture.0.net.key_of("lea"));
    let context = fixture.0.net.dir.join("context.toml");
    let clock = keymesh_testnet::clock::behind(std::time::Duration::from_secs(5 * 3600)).expect("faketime");
    let slow = Tool::new(keymesh, &fixture.0.net.dir.join("commands.log")).settings(&clock);
    let slow = slow.with(["--context".as_ref(), context.as_os_str()]);
    let slow = slow.with(["--as".as_ref(), key.as_os_str(), "--tenant".as_ref(), "acme".as_ref()]);
    let slow = slow.with([RESPONSE_TIME]);
    let approved = text_of(&slow.run(["approval", "approve", fixture.machine(), "--uses", "1"]).expect("it runs"), 0);
    has(&approved, &["clock"]);
    let clock = keymesh_testnet::clock::ahead(std::time::Duration::from_secs(9 * 3600)).expect("faketime");
    let fast = fixture.0.net.cli_as("admin").with(["--tenant", "acme"]).settings(&clock);
    let recent = fast.json(["audit", "--since", "1h"]).expect("the audit log");
    assert!(!recent.list("/records").expect("records").is_empty(), "a fast clock hides the last hour");
    let in_words = Tool::new(keymesh, &fixture.0.net.dir.join("commands.log")).settings(&clock);
    let in_words = in_words.with([
        "--context".as_ref(),
        context.as_os_str(),
        "--as".as_ref(),
        fixture.0.net.key_of("admin").as_os_str(),
    ]);
    let in_words = in_words.with(["--tenant", "acme", RESPONSE_TIME]);
    for list in ["machine list", "client list", "evidence list", "halt status"] {
        has(&text_of(&in_words.run(list.split(' ')).expect("it runs"), 0), &["this machine's clock"]);
    }
    fixture.settle();

    fixture.awaits(&["1 of 2"]);
    has(&fixture.run(0, "mo", &["approval", "show", fixture.machine()]), &["1 of 2", "approved by lea"]);
    let door = fixture.0.net.nodes[0].door().to_string();
    has(&fixture.run(0, "mo", &["approval", "list", "--node", &door]), &["approved by lea"]);
    let explained = fixture.run(1, "admin", &["policy", "explain", fixture.machine(), KEY]);
    has(&explained, &["REFUSED", "approvals is 1"]);
    fixture.run(0, "mo", &["approval", "approve", fixture.machine(), "--uses", "1"]);
    fixture.settle();
    has(&fixture.run(0, "admin", &["policy", "explain", fixture.machine(), KEY]), &["PERMITTED"]);
    has(&fixture.run(0, "admin", &["report", "access", KEY]), &[fixture.machine()]);
    assert!(fixture.ask(60).succeeded(), "both approved");
}

fn used_up_approvals_are_reported_as_refusals(fixture: &Fixture) {
    assert!(!fixture.ask(3).succeeded(), "for one opening");
    let explained = fixture.run(1, "admin", &["policy", "explain", fixture.machine(), KEY]);
    has(&explained, &["REFUSED", "used up"]);
    let access = fixture.json(0, "admin", &["report", "access", KEY]);
    assert_eq!(access["access"], Value::Array(Vec::new()), "{access:#}");
    has(
        &fixture.run(0, "mo", &["approval", "list"]),
        &["approved by lea", "approved by mo", "used for 1 of 1 opening"],
    );
}

fn a_denial_is_shown_to_colleagues(fixture: &Fixture) {
    fixture.run(0, "lea", &["approval", "deny", fixture.machine()]);
    fixture.settle();
    has(&fixture.run(0, "mo", &["approval", "show", fixture.machine()]), &["denied by lea"]);
    let explained = fixture.run(1, "admin", &["policy", "explain", fixture.machine(), KEY]);
    has(&explained, &["lea", "denied"]);
    let approved = fixture.run(0, "mo", &["approval", "approve", fixture.machine()]);
    has(&approved, &["WARNING", "lea denied it", "keymesh approval withdraw", "keymesh role revoke lea approver"]);
}

fn a_policy_that_needs_receipts_is_explained_for_services(fixture: &Fixture) {
    fixture.set_policy(RECEIPTS);
    let asked = fixture.ask(60);
    assert!(!asked.succeeded() && !asked.stderr.contains("approve"), "an approval would not help: {asked:?}");
    for line in [["policy", "explain", fixture.machine()].as_slice(), &["policy", "explain", fixture.machine(), KEY]] {
        has(&fixture.run(1, "admin", line), &["REFUSED", "receipt is false"]);
    }
    let unused = fixture.run(1, "admin", &["policy", "explain", fixture.machine(), "payments/disks/web"]);
    has(&unused, &["DEPENDS", "volume"]);
    let access = fixture.json(0, "admin", &["report", "access", KEY]);
    assert_eq!(access["access"][0]["use"], "volumes", "{access:#}");
}
