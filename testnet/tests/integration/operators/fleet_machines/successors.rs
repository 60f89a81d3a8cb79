//! Disks outlive their machines. The scenario `first-boot` has the fleet's rule, which needs five minutes.

use std::time::{Duration, Instant};
use std::{fs, thread};

use keymesh_testnet::fleet::{Account, FleetMachine};
use keymesh_testnet::testnet::TIMEOUT;
use serde_json::Value;

use super::{ROTATE, Scene, TEST, fails, ok, text};

impl Scene {
    /// Returns a new machine with a copy of another one's disk.
    fn with_copy(&self, number: u32, of: &FleetMachine) -> FleetMachine {
        let machine = self.start(number);
        fs::copy(of.dir.join("data.img"), machine.dir.join("data.img")).expect("a snapshot");
        machine
    }

    /// Waits until the inbox has a request of a machine, and returns it.
    fn request_of(&self, machine: &FleetMachine) -> Value {
        let until = Instant::now() + TIMEOUT;
        loop {
            let inbox = self.admin("inbox");
            let mut all = inbox["disks"].as_array().into_iter().flatten();
            if let Some(found) = all.find(|request| request["machine"]["instance"] == machine.instance) {
                return found.clone();
            }
            assert!(Instant::now() < until, "{inbox}");
            thread::sleep(Duration::from_millis(300));
        }
    }

    fn approve(&self, machine: &FleetMachine) {
        self.admin(&format!("approve {}", machine.instance));
    }
}

#[test]
fn a_successor_waits_in_the_inbox_and_continues_after_one_decision() {
    let scene = &Scene::new(Account::Gcp, "");
    let (first, join) = (scene.start(1), scene.join("data.img"));
    let key = ok(&first, &join)["key"].clone();
    let (next, thief) = (&scene.with_copy(2, &first), scene.with_copy(3, &first));
    let header =
        scene.program(&thief, "cryptsetup").run(["luksDump", "--dump-json-metadata", "data.img"]).expect("a header");
    let header: Value = serde_json::from_slice(&header.stdout).expect("JSON");
    let mut tokens = header["tokens"].as_object().expect("tokens").iter();
    let (secret, _) = tokens.find(|(_, token)| token["type"] == "keymesh-disk").expect("a secret");
    scene.program(&thief, "cryptsetup").run(["token", "remove", "--token-id", secret, "data.img"]).expect("removed");
    fails(&thief, &join, "keymesh approve");
    assert!(scene.request_of(&thief)["doubts"].to_string().contains("has not proved"));

    thread::scope(|scope| {
        let joining = scope.spawn(|| ok(next, &format!("{join} --wait 3m")));
        let request = scene.request_of(next);
        assert_eq!(request["owner"]["facts"]["instance"], first.instance);
        let doubts = request["doubts"].to_string();
        assert!(doubts.contains("was running") && !doubts.contains("has not proved"), "{request}");
        let cli = scene.mesh.net.cli_as("admin").with(["--tenant", "acme"]);
        assert!(!cli.run(["approve", "--disks"]).expect("it runs").succeeded(), "the owner is not silent");
        scene.approve(next);
        assert_eq!(joining.join().expect("joined")["key"], key);
    });
    fails(&first, TEST, "refused");
    fails(&thief, TEST, "refused");
}

#[test]
fn a_reinstalled_member_needs_a_decision_even_after_a_revocation() {
    let scene = Scene::new(Account::Gcp, "");
    let (machine, join) = (scene.start(1), scene.join("data.img"));
    let key = ok(&machine, &join)["key"].clone();
    for file in fs::read_dir(&machine.dir).expect("files").flatten().filter(|file| file.file_name() != "data.img") {
        fs::remove_file(file.path()).or_else(|_| fs::remove_dir_all(file.path())).expect("removed");
    }
    fails(&machine, &join, "reinstalled");
    let request = scene.request_of(&machine);
    assert_eq!(request["wants"], "new-agent");
    let why = scene.mesh.net.cli_as("admin").run(["--tenant", "acme", "why", &machine.instance]).expect("it runs");
    let why = why.printed().value.to_string();
    assert!(why.contains("only admins") && !why.contains("machine add"), "{why}");
    scene.admin(&format!("agent revoke {} --reason lost", text(&request["owner"]["agent"])));
    fails(&machine, &join, "reinstalled");
    scene.approve(&machine);
    assert_eq!(ok(&machine, &format!("{join} --wait 2m"))["key"], key);
    assert_eq!(scene.admin("inbox")["disks"], Value::Null);
    scene.admin(&format!("key destroy {}", text(&key)));
    // The first attempt creates a key, but does not get it.
    let set_policy = |policy: &str| {
        fs::write(scene.mesh.net.dir.join("new.cedar"), policy).expect("written");
        scene.admin("policy set default/web --file new.cedar --yes");
    };
    set_policy("forbid (principal, action, resource);");
    fails(&machine, &scene.join("new.img"), "refused");
    set_policy("permit (principal, action, resource) when { context.owns };");
    let new = ok(&machine, &scene.join("new.img"));
    assert!(new["key"] != key && text(&new["volume"]["key_path"]).ends_with(".data-2"), "{new}");
}

#[test]
fn one_decision_grants_a_loan_and_a_move() {
    let scene = Scene::new(Account::Gcp, "");
    let (first, joins) = (scene.start(1), [scene.join("data.img"), scene.join("copy.img --loan")]);
    for disk in ["data.img", "copy.img"] {
        fails(&first, &scene.join(&format!("{disk} --loan")), "never formats");
        ok(&first, &scene.join(disk));
    }
    let next = scene.with_copy(2, &first);
    fs::copy(first.dir.join("copy.img"), next.dir.join("copy.img")).expect("a snapshot");
    joins.iter().for_each(|join| fails(&next, join, "keymesh approve"));
    scene.approve(&next);
    joins.iter().for_each(|join| _ = ok(&next, &format!("{join} --wait 2m")));
}

#[test]
fn both_admins_see_the_checks_and_remember_the_move_for_a_restore() {
    let scene = Scene::new(Account::Gcp, "");
    let (first, join, net) = (scene.start(1), scene.join("data.img"), &scene.mesh.net);
    ok(&first, &join);
    scene.admin(&format!("admin add bob={}", net.new_person("bob").expect("a key")));
    scene.admin("tenant set --endorsements 2");
    let bob = net.cli_as("bob").with(["--tenant", "acme"]);
    bob.json(["tenant", "set", "--endorsements", "2"]).expect("agreed");
    let next = scene.with_copy(2, &first);
    fails(&next, &join, "keymesh approve");
    let journaled = || {
        let journals = fs::read_dir(&net.dir).expect("files").flatten().map(|file| file.path());
        let journals = journals.filter(|file| file.extension().is_some_and(|ending| ending == "denials"));
        journals.map(|file| fs::read(file).expect("a journal").len()).sum::<usize>()
    };
    let before = journaled();
    scene.approve(&next);
    assert!(journaled() > before, "the proposer would not sign the move again");
    let inbox = bob.json(["inbox"]).expect("an inbox").value;
    assert!(inbox["proposals"][0]["disks"].to_string().contains("was running"), "{inbox}");
    let endorsed = bob.json(["endorse", text(&inbox["proposals"][0]["statement"])]).expect("endorsed").value;
    assert!(endorsed["notes"].to_string().contains("was running"), "{endorsed}");
}

#[test]
fn a_drill_borrows_the_key_and_production_keeps_it() {
    let scene = Scene::new(Account::Gcp, "");
    let (production, join) = (scene.start(1), scene.join("data.img"));
    let key = ok(&production, &join)["key"].clone();
    let drill = scene.with_copy(2, &production);
    fails(&drill, &format!("{join} --loan"), "borrow");
    assert_eq!(scene.request_of(&drill)["wants"], "loan");
    let cli = scene.mesh.net.cli_as("admin").with(["--tenant", "acme"]);
    let why = || cli.run(["why", &drill.instance]).expect("it runs").printed().value;
    let advice = why()["next"].to_string();
    assert!(advice.contains("keymesh approve") && !advice.contains("key assign"), "{advice}");
    scene.approve(&drill);
    ok(&drill, &format!("{join} --loan --wait 2m"));
    ok(&production, TEST);
    assert_eq!(why()["permitted"], true);
    assert_eq!(scene.admin(&format!("key show {}", text(&key)))["loans"][0]["machine"]["instance"], drill.instance);
    drill.agent.run(ROTATE.split(' ')).expect("it runs");
    assert_eq!(scene.versions(&key), 1);
    scene.admin(&format!("key lend {} {} --end", text(&key), drill.instance));
    fails(&drill, TEST, "refused");
    ok(&production, TEST);
    assert_eq!(scene.admin("inbox")["disks"], Value::Null, "the granted request does not return");

    // The owner encrypts the disk again, which must not look like a second volume.
    let hex = ok(&production, &format!("key get {} --reveal", text(&key)))["revealed"].clone();
    let bytes = data_encoding::HEXLOWER.decode(text(&hex).as_bytes()).expect("a key");
    fs::write(production.dir.join("key"), bytes).expect("written");
    let line = "reencrypt -q --disable-locks --force-offline-reencrypt --key-file key --key-slot 0 data.img";
    let encrypted = scene.program(&production, "cryptsetup").run(line.split(' ')).expect("it runs");
    assert!(encrypted.succeeded(), "{}", encrypted.stderr);
    [ROTATE, &join].into_iter().for_each(|line| _ = ok(&production, line));
    let next = scene.with_copy(3, &production);
    fails(&next, &join, "keymesh approve");
    let request = scene.request_of(&next);
    assert!(!request["doubts"].to_string().contains("several volumes"), "{request}");

    scene.admin(&format!("key destroy {}", text(&key)));
    fails(&production, TEST, "refused");
    assert_eq!(scene.admin("inbox")["erasures"][0]["key"], key);
    assert!(scene.admin("status").to_string().contains("erase_after"));
}
