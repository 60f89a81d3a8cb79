//! Machines own their keys, so that many can be added at once, without approvals and without sharing disks.

use std::{fs, thread};

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::tool::{Answer, Tool};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ticket::{Ticket, TicketFile};
use serde_json::{Value, json};

use super::everyday::{Fixture, text};

/// Runs these commands at the same time.
pub(super) fn at_once(tool: &Tool, lines: &[String]) -> Vec<Answer> {
    thread::scope(|scope| {
        let jobs: Vec<_> = lines.iter().map(|line| scope.spawn(move || tool.run(line.split(' ')))).collect();
        jobs.into_iter().map(|job| job.join().expect("no panic").expect("it runs")).collect()
    })
}

impl Fixture {
    /// Adds machines to `lab/disks` at the same time.
    fn add_all(&self, tool: &Tool, prefix: &str, number: usize) {
        let line = |name: String| format!("machine add {name} --key lab/disks/{name} --out {}.join", self.path(&name));
        for answer in at_once(tool, &(0..number).map(|n| line(format!("{prefix}-{n}"))).collect::<Vec<_>>()) {
            assert!(answer.succeeded() && answer.printed().value["effective"] == true, "{}", text(&answer));
        }
    }

    fn join(&self, machine: &str) {
        self.run(&self.agent(machine), 0, &format!("join @{machine}.join"));
    }

    fn get(&self, status: i32, machine: &str, key: &str) -> Value {
        let id = self.admin(0, &format!("key show {key}"))["key"].as_str().expect("an id").to_owned();
        self.run(&self.agent(machine), status, &format!("key get {id} --class quorum --reveal"))["revealed"].clone()
    }
}

#[test]
fn machines_get_the_keys_that_they_own() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    fixture.admin(0, "evidence trust --join-tokens");
    fixture.admin(0, "namespace create lab");
    for keyring in ["disks", "shared", "later"] {
        fixture.admin(0, &format!("keyring create lab/{keyring} --class quorum"));
    }
    the_first_machines_are_added_at_once(&fixture);
    a_ci_adds_machines_without_changing_the_policy(&fixture);
    a_key_moves_only_by_an_assignment(&fixture);
    a_wider_permit_is_named(&fixture);
    a_ticket_names_the_keyring_for_own_keys(&fixture);
    two_machines_need_one_round_of_approvals(&fixture);
    admins_learn_what_a_policy_bypasses_removes_and_overrides(&fixture);
    a_suspension_beats_a_waiting_resumption(&fixture);
}

fn the_first_machines_are_added_at_once(fixture: &Fixture) {
    fixture.add_all(fixture.0.net.cli(), "db", 4);
    for machine in ["db-0", "db-1", "db-2", "db-3"] {
        fixture.join(machine);
        fixture.get(0, machine, machine);
    }
    fixture.get(1, "db-0", "db-1");
}

fn a_ci_adds_machines_without_changing_the_policy(fixture: &Fixture) {
    fixture.0.net.new_person("ci").expect("a key");
    for role in ["launcher", "key-maker"] {
        fixture.admin(0, &format!("role grant ci={} {role} --scope lab", fixture.path("people/ci.key")));
    }
    let (ci, policy) = (fixture.0.net.cli_as("ci"), fixture.admin(0, "policy show lab/disks"));
    fixture.add_all(&ci, "web", 20);
    fixture.add_all(&ci, "web", 1);
    fixture.admin(0, "revoke web-1");
    assert_eq!(fixture.admin(0, "policy show lab/disks"), policy);
    fixture.join("web-0");
    fixture.get(0, "web-0", "web-0");
    assert_eq!(fixture.run(&ci, 1, "machine add web-0 --key lab/disks/db-0 --out @x.join")["kind"], "policy");
    assert_eq!(fixture.run(&ci, 0, "machine add new --key lab/later/new --out @x.join")["effective"], false);
    fixture.run(&ci, 1, "key assign lab/disks/db-0 join:web-0");
    assert_eq!(fixture.admin(2, "machine add web-2 --out @x.join")["kind"], "usage", "another launcher knows that key");
    // The name of the machine is not enough.
    fixture.admin(0, "machine add web-3 --no-key --out @web-3.join");
    fixture.join("web-3");
    fixture.get(1, "web-3", "web-3");
}

fn a_key_moves_only_by_an_assignment(fixture: &Fixture) {
    let key = fixture.get(0, "db-1", "db-1");
    let why = fixture.admin(1, "why web-0 db-1").to_string();
    assert!(why.contains("join:db-1 (launched by admin) owns") && why.contains("key assign"), "{why}");
    for (machine, kind) in [("typo", "not-found"), ("web-1", "refused"), ("web-0 --launcher admin", "refused")] {
        assert_eq!(fixture.admin(1, &format!("key assign db-1 {machine}"))["kind"], kind);
    }
    for _ in 0..2 {
        assert_eq!(
            fixture.admin(0, "key assign db-1 web-0")["owner"],
            json!({"instance": "join:web-0", "launcher": "ci"})
        );
    }
    assert_eq!(fixture.get(0, "web-0", "db-1"), key);
    fixture.get(1, "db-1", "db-1");
    let report = fixture.admin(0, "report access db-1")["access"].to_string();
    assert!(!report.contains("join:db-1") && report.contains("join:web-0"), "{report}");
    let cases = "key,instance,owns,expect\nlab/disks/db-1,join:web-0,,permit\nlab/disks/db-1,join:db-1,,refuse\n\
                 lab/disks/future,,true,permit\n";
    fs::write(fixture.path("cases.csv"), cases).expect("written");
    assert_eq!(fixture.admin(0, "policy test @cases.csv")["passed"], 3);
    fs::write(fixture.path("none.cedar"), "forbid (principal, action, resource) when { context.owns };")
        .expect("written");
    for line in ["policy check lab --file", "policy replay --scope lab"] {
        let answer = fixture.0.net.cli().run(line.split(' ').chain([&*fixture.path("none.cedar")])).expect("it runs");
        assert!(answer.printed().value["loses"].to_string().contains("join:web-0"), "{}", text(&answer));
    }

    fixture.admin(0, "machine add db-2 --key db-1 --out @db-2.join");
    assert_eq!([fixture.get(0, "db-2", "db-1"), fixture.get(0, "web-0", "db-1")], [key.clone(), key]);
    let warns = |line: &str| fixture.admin(0, line)["notes"].to_string().contains("without owning it");
    assert!(!warns("key assign db-1 --none"));
    fixture.get(1, "web-0", "db-1");
    fixture.admin(0, "key assign db-1 db-2");
    assert!(warns("key assign db-1 --none"), "db-2 has its own permit");
    fixture.get(0, "db-2", "db-1");
}

fn a_wider_permit_is_named(fixture: &Fixture) {
    for (name, condition, is_wider) in [("app-1", "", true), ("app-2", " && context.owns", false)] {
        let policy = format!(
            "@shared permit (principal, action, resource) when {{ context.launched_by == \"admin\"{condition} }};"
        );
        fs::write(fixture.path("shared.cedar"), policy).expect("written");
        fixture.admin(0, "policy set lab/shared --file @shared.cedar");
        let added = fixture.admin(0, &format!("machine add {name} --key lab/shared/{name} --out @x.join"));
        assert_eq!(added["notes"].to_string().contains("other machines"), is_wider, "{added}");
    }
}

fn a_ticket_names_the_keyring_for_own_keys(fixture: &Fixture) {
    for (status, flags, kind) in [
        (2, "own --own-keys payments/disks", "usage"),
        (1, "own --own-keys payments/vault", "policy"),
        (1, "own --own-keys lab/disks --launcher-key @people/deploy.key", "not-entitled"),
        (1, "db-0 --own-keys lab/disks", "refused"),
    ] {
        assert_eq!(fixture.admin(status, &format!("machine add {flags} --out @x.join"))["kind"], kind);
    }
    let ci = fixture.0.net.cli_as("ci");
    let keyring = fixture.run(&ci, 0, "machine add own --own-keys lab/disks --out @own.join")["own_keys"].clone();
    let file: Value = serde_json::from_slice(&fs::read(fixture.path("own.join")).expect("a file")).expect("JSON");
    assert!(keyring.is_string() && file["key"].is_null() && file["own_keys"]["keyring"] == keyring);
    fixture.join("own");
    fixture.admin(0, "machine add own --own-keys lab/disks --out @own.join");
    fixture.run(&ci, 0, "ticket issue --new-instance --own-keys lab/disks --out @own.ticket");
    let ticket = TicketFile::read(fs::read(fixture.path("own.ticket")).expect("a file")).expect("a ticket");
    assert_eq!(json!(Verified::<Ticket>::from_bytes(&ticket.ticket).expect("signed").keyring), keyring);
}

fn two_machines_need_one_round_of_approvals(fixture: &Fixture) {
    let bob = fixture.colleague("bob");
    fixture.admin(0, &fixture.invite("bob", ""));
    fixture.admin(0, "tenant set --endorsements 2");
    fixture.run(&bob, 0, "tenant set --endorsements 2");
    let add = |name: &str| fixture.admin(0, &format!("machine add {name} --key lab/later/{name} --out @{name}.join"));
    assert_eq!(["a", "b"].map(|name| add(name)["effective"].clone()), [false, false]);
    let proposals = fixture.run(&bob, 0, "inbox")["proposals"].clone();
    assert_eq!(proposals.as_array().map(Vec::len), Some(1), "{proposals}");
    fixture.run(&bob, 0, &format!("approve {}", proposals[0]["statement"].as_str().expect("an id")));
    assert_eq!(add("c")["effective"], true);
    fixture.join("b");
    fixture.admin(0, "key assign lab/later/a b");
    fixture.get(1, "b", "lab/later/a");
    fixture.run(&bob, 0, "key assign lab/later/a b");
    for key in ["lab/later/a", "lab/later/b"] {
        fixture.get(0, "b", key);
    }

    for admin in [fixture.0.net.cli(), &bob] {
        fixture.run(admin, 0, "key assign db-1 db-2");
    }
    let proposal = fixture.admin(0, "key assign db-1 --none")["statements"][0]["statement"].clone();
    let approved = fixture.run(&bob, 0, &format!("approve {}", proposal.as_str().expect("an id")));
    assert!(approved["notes"].to_string().contains("without owning it"), "{approved}");
}

fn admins_learn_what_a_policy_bypasses_removes_and_overrides(fixture: &Fixture) {
    let endorse = |proposal: &Value| {
        let id = proposal["statements"][0]["statement"].as_str().expect("an id");
        fixture.run(&fixture.colleague("bob"), 0, &format!("endorse {id}"))["endorsed"][0].clone()
    };
    let propose = |zone: &str| {
        let policy = format!("permit (principal, action, resource) when {{ context.zone == {zone:?} }};");
        fs::write(fixture.path("zone.cedar"), policy).expect("written");
        fixture.admin(0, "policy set lab/shared --file @zone.cedar --yes")
    };
    endorse(&propose("first"));
    let exception =
        endorse(&fixture.admin(0, "machine add x-1 --key lab/shared/x-1 --permit --out @x.join")["changes"]);
    let [earlier, later] = ["earlier", "later"].map(propose);
    let warns = [(&exception["details"], "bypasses"), (&earlier["command_warnings"], "join:x-1")]
        .map(|(said, word)| said.to_string().contains(word));
    let overridden = &earlier["statements"][0]["statement"];
    assert!(endorse(&later)["details"]["effects"].is_object(), "the approver sees who loses keys");
    fixture.run(&fixture.colleague("bob"), 1, &format!("endorse {}", overridden.as_str().expect("an id")));
    assert_eq!(warns, [true, true], "{exception}\n{earlier}");
    let destruction = fixture.admin(0, "key destroy lab/later/a");
    assert!(
        destruction["command_warnings"].to_string().contains("neither ended"),
        "the author is warned, too: {destruction}"
    );
}

fn a_suspension_beats_a_waiting_resumption(fixture: &Fixture) {
    let [_, lift, _] =
        ["suspend", "resume", "suspend"].map(|verb| fixture.admin(0, &format!("key {verb} lab/later/b")));
    fixture.run(
        &fixture.colleague("bob"),
        0,
        &format!("endorse {}", lift["statements"][0]["statement"].as_str().expect("an id")),
    );
    fixture.get(1, "b", "lab/later/b");
}
