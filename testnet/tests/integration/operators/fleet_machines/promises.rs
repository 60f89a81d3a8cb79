//! One admin, one key-maker or one node neither gets keys nor hides that it might.

use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};

use super::{Account, ROTATE, Scene, TEST, TIMEOUT, fails, ok, text};

impl Scene {
    /// Adds the admin `bob`, whose endorsement changes then need.
    fn with_two_admins(self) -> Self {
        self.admin("evidence trust --join-tokens");
        self.admin("person new bob --out people/bob.key");
        self.admin("admin add bob=people/bob.key");
        self.agreed("tenant set --endorsements 2");
        self
    }

    /// Runs a command as a person. Returns its result or its error.
    fn run_as(&self, person: &str, line: &str) -> (bool, Value) {
        let net = &self.mesh.net;
        let answer = net.cli_as(person).working_in(&net.dir).with(["--tenant", "acme"]).run(line.split_whitespace());
        let answer = answer.expect(line);
        (answer.succeeded(), if answer.succeeded() { answer.printed().value } else { answer.error() })
    }

    /// Lets `bob` endorse everything that waits.
    fn endorse_all(&self) {
        for proposal in self.admin("pending")["pending"].as_array().expect("proposals") {
            let (is_done, shown) = self.run_as("bob", &format!("endorse {}", text(&proposal["statement"])));
            assert!(is_done, "{shown}");
        }
        self.mesh.net.wait_equal(&self.mesh.net.all(), TIMEOUT).expect("one state");
    }

    fn agreed(&self, line: &str) -> Value {
        let proposed = self.admin(line);
        self.endorse_all();
        proposed
    }
}

#[test]
fn a_new_agent_a_new_name_and_recovery_holders_need_the_second_admin() {
    let scene = Scene::new(Account::Gcp, "").with_two_admins();
    scene.agreed("machine add db-1 --own-keys default/web --out db.join");
    let (machine, laptop) = (scene.start(1), scene.start(2));
    let joined = ok(&machine, "join ../../db.join --size 20M --disk data.img");
    let (agent, key) = (text(&joined["enrolment"]["agent"]), text(&joined["key"]));

    let replace = format!("machine add db-1 --replace={agent} --out new.join");
    assert_eq!(scene.admin(&replace)["effective"], false);
    fails(&laptop, "--wait 5s join ../../new.join", "needs-replacement");
    let (is_done, shown) = scene.run_as("bob", "agent replace db-1");
    assert!(is_done && shown["statements"][0]["state"] == "effective", "{shown}");
    ok(&laptop, "--wait 1m join ../../new.join");
    ok(&laptop, &format!("key get {key} --reveal"));
    let file = fs::read(scene.mesh.net.dir.join("new.join")).expect("written");
    let file: Value = serde_json::from_slice(&file).expect("JSON");
    assert_eq!(file["own_keys"]["path"], "default/web", "it continues to create its own keys");

    // The second agent is no easier to replace than the first.
    let second = ok(&laptop, "identity show")["agent"].clone();
    scene.admin(&format!("agent revoke {} --reason lost", text(&second)));
    assert_eq!(scene.admin("machine add db-1 --own-keys default/web --out third.join")["effective"], false);
    fails(&scene.start(3), "--wait 5s join ../../third.join", "needs-replacement");

    scene.admin(&format!("rename {key} ledger"));
    assert!(!scene.run_as("admin", "key show default/web/ledger").0);
    scene.endorse_all();
    assert!(scene.run_as("admin", "key show default/web/ledger").0);

    let cards = ["dora", "emil"]
        .map(|name| scene.admin(&format!("holder new {name} --out {name}.holder-key"))["fingerprint"].clone());
    scene.admin("root holders dora.holder emil.holder --threshold 2");
    assert_eq!(scene.admin("pending")["pending"][0]["details"]["fingerprints"], json!(cards));
}

#[test]
fn the_keys_that_a_stolen_key_deactivated_return_suspended() {
    let scene = Scene::new(Account::Gcp, "");
    scene.admin("person new ci --out people/ci.key");
    scene.admin("role grant ci=people/ci.key key-maker --scope default");
    let machine = scene.start(1);
    let key = ok(&machine, &scene.join("data.img"))["key"].clone();
    let (key, undo) = (text(&key), "revocation lift --by ci --deactivations");
    assert!(scene.run_as("ci", &format!("key compromised {key}")).0);
    assert_eq!(scene.run_as("admin", undo).1["kind"], "usage", "it still has its role");

    let revoked = scene.admin("person revoke ci");
    assert!(revoked.to_string().contains("--deactivations"), "{revoked}");
    assert_eq!(scene.admin(undo)["keys"], json!([key]));
    assert_eq!(scene.admin(&format!("key show {key}"))["state"], "suspended");
    assert_eq!(scene.admin(undo)["keys"], json!([]));
    scene.admin(&format!("lift {key}"));
    ok(&machine, &format!("--wait 1m {TEST}"));
}

#[test]
fn a_machine_puts_only_its_own_versions_into_a_slot() {
    let scene = Scene::new(Account::Gcp, "");
    let machine = scene.start(1);
    let key = ok(&machine, &scene.join("data.img"))["key"].clone();
    let known = scene.mesh.net.dir.join("known.bin");
    let line = "key rotate --older-than 1ms --keyring default/web --tenant acme".split(' ');
    let rotated = scene.mesh.net.cli_as("admin").run(line).expect("it runs").printed().value;
    assert_eq!((&rotated["of_machines"][0]["key"], scene.versions(&key)), (&key, 1));

    fs::write(&known, (0..32).map(|byte| byte * 7 + 1).collect::<Vec<u8>>()).expect("written");
    scene.admin(&format!("key rotate {} --import known.bin", text(&key)));
    ok(&machine, ROTATE);
    let line = format!("open --test-passphrase --disable-external-tokens --key-file {} data.img", known.display());
    assert!(!scene.program(&machine, "cryptsetup").run(line.split(' ')).expect("it runs").succeeded());
    assert_eq!(scene.versions(&key), 3);
    ok(&machine, TEST);
}

#[test]
fn an_exception_from_a_written_policy_is_for_one_machine() {
    let scene = Scene::new(Account::Gcp, "");
    scene.admin("evidence trust --join-tokens");
    scene.admin("namespace create pay");
    scene.admin("keyring create pay/disks --class quorum");
    let approved = r#"permit (principal, action == Action::"release", resource) when { context.approvals >= 1 };"#;
    fs::write(scene.mesh.net.dir.join("approved.cedar"), approved).expect("written");
    scene.admin("policy set pay/disks --file approved.cedar");
    let machines = [
        ("ledger", "--key pay/disks/ledger"),
        ("test-1", "--key pay/disks/test-1 --permit"),
        ("test-2", "--own-keys pay/disks --permit"),
    ];
    let [ledger, first, second] = [1, 2, 3].map(|number| {
        let (machine, (name, flags)) = (scene.start(number), machines[number as usize - 1]);
        scene.admin(&format!("machine add {name} {flags} --out {name}.join"));
        ok(&machine, &format!("join ../../{name}.join"));
        machine
    });
    ok(&first, "key get pay/disks/test-1 --reveal");
    ok(&second, "join ../../test-2.join --size 20M --disk data.img");
    fails(&ledger, "--wait 5s key get pay/disks/ledger --reveal", "approv");

    scene.admin("key assign pay/disks/test-1 --none");
    fails(&first, "--wait 5s key get pay/disks/test-1 --reveal", "approv");

    scene.admin("machine add test-3 --key pay/disks/test-3 --permit-owners --out test-3.join");
    ok(&ledger, "--wait 1m key get pay/disks/ledger --reveal");
}

#[test]
fn a_former_owner_is_not_reported_as_locked_out() {
    let scene = Scene::new(Account::Gcp, "");
    let [former, next] = [1, 2].map(|number| scene.start(number));
    let [key, _] = [&former, &next].map(|machine| ok(machine, &scene.join("data.img"))["key"].clone());
    let get = format!("key get {} --reveal", text(&key));
    ok(&former, &get);
    scene.admin(&format!("key assign {} {}", text(&key), next.instance));
    ok(&next, &get);
    fails(&former, &get, "refused");
    let is_reported = || scene.admin("status")["conditions"].to_string().contains("locked-out-machines");
    // Nodes report the condition after ten seconds.
    thread::sleep(Duration::from_secs(15));
    assert!(!is_reported());

    fs::write(scene.mesh.net.dir.join("none.cedar"), "forbid (principal, action, resource);").expect("written");
    scene.admin("policy set default/web --file none.cedar");
    fails(&next, &get, "refused");
    let reported = scene.mesh.net.wait("the warning about the owner", TIMEOUT, || {
        Ok(if is_reported() { Ok(()) } else { Err("no warning".to_owned()) })
    });
    reported.expect("a wrong policy is still reported");
}

#[test]
fn keys_and_pins_are_checked_against_their_whole_root() {
    let scene = Scene::new(Account::Gcp, "");
    scene.admin("key create default/web/db");
    scene.admin("agent config --out agent.toml");
    let checked = scene.admin("tenant check --keys --pins agent.pins");
    assert!(checked["checked"].as_u64() >= Some(1) && checked.get("command_warnings").is_none(), "{checked}");

    let path = scene.mesh.net.dir.join("agent.pins");
    let mut pins: Value = serde_json::from_slice(&fs::read(&path).expect("pins")).expect("JSON");
    pins["roots"][0]["public_hash"] = "0".repeat(64).into();
    fs::write(&path, pins.to_string()).expect("written");
    let net = &scene.mesh.net;
    let line = "tenant check acme --keys --pins agent.pins".split(' ');
    let answer = net.cli_as("admin").working_in(&net.dir).run(line).expect("it runs");
    assert!(!answer.succeeded() && answer.printed().value["false_pins"] == json!(["agent.pins"]));

    // Scripts learn that one node could hide changes.
    net.stop(&net.others(0), TIMEOUT);
    for line in ["machine list", "agent config --out agent.toml"] {
        let (_, shown) = scene.run_as("admin", line);
        assert_eq!(shown["command_warnings"][0]["kind"], "one-node", "{line}: {shown}");
    }
}
