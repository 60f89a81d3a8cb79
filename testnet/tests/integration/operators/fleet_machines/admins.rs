//! Admins define, explain and revoke fleets, and destroy the keys of machines that are gone.

use std::sync::Arc;
use std::{fs, thread};

use keymesh_admin::fleet::{self, FleetOptions};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::denial_journal::Journal;
use keymesh_admin::session::partial_tenant::PartialTenant;
use keymesh_admin::tenant_file::{self, Extras, State};
use keymesh_admin::{Env, Options, Unattended, policy};
use keymesh_mesh::evidence::join;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::fleet::Account;
use keymesh_testnet::metadata::Authority;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot};
use keymesh_wire::time::Millis;
use serde_json::{Value, json};

use super::{Scene, TEST, aws, fails, ok, text};

const SUBSCRIPTION: &str = "azure:d2641bed-875c-4493-bd37-a530734c7ff0";

impl Scene {
    /// Runs a command that has to end with this status, and whose text has to contain `part`. The person types `answers`.
    /// `~` stands for a space inside an argument.
    #[track_caller]
    pub(super) fn typed(&self, person: &str, line: &str, answers: &str, status: i32, part: &str) -> String {
        let net = &self.mesh.net;
        let tool = net.text_cli_as(person).working_in(&net.dir).with(["--tenant", "acme"]);
        let answer =
            tool.at_terminal(500, answers, line.split_whitespace().map(|word| word.replace('~', " "))).expect(line);
        let said = format!("{}{}", String::from_utf8_lossy(&answer.stdout), answer.stderr);
        println!("{person}$ keymesh {line}\n{said}");
        assert!(
            answer.status == Some(status) && said.contains(part),
            "{line} ended with {:?}, or lacks `{part}`",
            answer.status
        );
        net.wait_equal(&net.all(), TIMEOUT).expect("one state");
        said
    }

    #[track_caller]
    pub(super) fn says(&self, line: &str, status: i32, part: &str) -> String {
        self.typed("admin", line, "y\n", status, part)
    }

    /// Adds the admin `bob`, who has to agree to every change.
    pub(super) fn add_bob(&self) {
        self.admin(&format!("admin add bob={}", self.mesh.net.new_person("bob").expect("a key")));
        self.admin("tenant set --endorsements 2");
        self.typed("bob", "tenant set --endorsements 2", "y\n", 0, "in effect");
    }

    pub(super) fn count(&self, line: &str, list: &str) -> usize {
        self.admin(line)[list].as_array().expect(list).len()
    }
}

#[test]
fn three_commands_and_one_approval_lead_to_a_fleet() {
    let scene = Scene {
        mesh: ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh"),
        account: aws(),
    };
    let [trust, add] = scene.account.commands(&scene.mesh.net, "web").expect("files");
    scene.add_bob();
    scene.says(&add, 1, "issuer trust");
    scene.admin("evidence trust --cloud aws");
    scene.admin(&trust);
    scene.says(&format!("{add} --keyring payments/disks"), 2, "leased");
    scene.says(&format!("{add} --keyring payments/new"), 1, "--permit");
    scene.says(&add.replace("web.join", "aws.jwks"), 2, "exists already");
    assert_eq!(scene.count("keyring list", "keyrings"), 2, "refused commands leave nothing behind");
    scene.says(&add, 0, "only proposed");
    scene.says(&format!("{add} --hourly 5"), 2, "withdraw");
    scene.says("why fleet:web", 1, "not in effect yet");
    fails(&scene.start(9), &scene.account.join("web"), "keymesh why fleet:web");
    let is_repeated = |done: Value| done["plan"]["changes"] == json!([]) && done["file_changed"] == false;
    assert!(is_repeated(scene.admin(&add)));
    scene.typed("bob", "approve web", "web\n", 0, "let every instance in AWS account 123456789012 with the role");
    assert_eq!(scene.count("inbox", "for_others"), 0);
    assert!(is_repeated(scene.admin(&add)) && scene.admin("fleet file web")["file_bytes"].as_u64() < Some(2048));
    let (first, other) = (scene.start(1), scene.start(2));
    let get = format!("key get {} --reveal", text(&ok(&first, &scene.join("data.img"))["key"]));
    ok(&other, &scene.account.join("web"));
    fails(&other, &get, "refused");

    scene.says("fleet add web --hourly 2 --shared", 0, "is proposed");
    scene.typed("bob", "inbox", "", 0, "get EVERY key in default/web");
    scene.typed("bob", "fleet add web --hourly 2 --shared", "y\n", 0, "is defined");
    ok(&other, &get);
    scene.says("fleet list", 0, "full");
    assert!(scene.says("status", 0, "hourly limit").contains("no verified or continuous backup has yet: 3 keys"));

    scene.says("fleet revoke wob --reason test", 1, "fleet list");
    scene.says("revoke fleet:web --reason test", 0, "with 2 members");
    fails(&first, TEST, "refused");
    scene.says(&format!("why {}", first.instance), 1, "its fleet web was revoked");
    scene.says("lift fleet:web", 0, "proposed");
    scene.typed("bob", "lift fleet:web", "", 0, "is lifted");
    ok(&first, TEST);
}

#[test]
fn an_azure_fleet_needs_endorsed_roots_and_a_subscription_of_its_own() {
    let scene = Scene::new(Account::Gcp, "");
    let [trust, add] = Account::Azure.commands(&scene.mesh.net, "batch").expect("files");
    scene.says(&add, 0, "--cloud azure");
    scene.admin(&format!("role grant ray={} certificate-renewer", scene.mesh.net.new_person("ray").expect("a key")));
    let first = scene.admin(&trust);
    let next = scene.mesh.net.dir.join("next");
    fs::create_dir(&next).expect("a directory");
    Authority::make(&next).expect("certificates");
    let trust = trust.replace("--cert ", "--cert next/");
    scene.typed("ray", &trust, "", 0, "trusted");
    scene.says(&add, 0, "fleets ignore 1 certificate");
    scene.admin(&format!("evidence distrust {}", text(&first["sha256"])));
    scene.says("status", 0, "only a certificate-renewer");
    scene.admin(&trust);
    assert_eq!(scene.admin("fleet show batch")["state"], "open");
    let second = add.replace("batch", "second");
    scene.says(&second, 2, "fleet batch has this subscription");
    scene.admin("fleet revoke batch");
    scene.says("why fleet:batch", 1, "apart from those for the fleet's revocation");
    scene.admin(&second);
    scene.says("lift batch", 2, "same subscription");

    let policy = "permit (principal, action, resource) when { context.launched_by == \"fleet:web\" };";
    fs::write(scene.mesh.net.dir.join("web.cedar"), policy).expect("written");
    assert!(!scene.admin("policy set default/web --file web.cedar").to_string().contains("\"attribute\""));
    let root = scene.admin("root status")["roots"][0]["root"].clone();
    scene.says(&format!("root replace {} --to 2~of~n1~n2~n3", text(&root)), 0, "keymesh fleet file web");
    scene.says("issuer distrust gcp", 0, "this can stop boots");
    scene.mesh.net.kill(&[0]);
    let revoked = scene.mesh.net.cli_as("admin").json(["--tenant", "acme", "fleet", "revoke", "web"]).expect("revoked");
    assert_eq!(revoked.value["subject"]["fleet"], "web");
}

#[test]
fn ended_machines_are_explained_and_only_their_unshared_keys_are_destroyed() {
    let scene = Scene::new(Account::Gcp, "--term 10s --shared");
    let machines = [1, 2, 3].map(|number| scene.start(number));
    let keys = machines.each_ref().map(|machine| ok(machine, &scene.join("data.img"))["key"].clone());
    ok(&machines[0], &format!("key get {} --reveal", text(&keys[2])));
    assert!(scene.admin(&format!("key show {}", text(&keys[0])))["rotate_due"].is_null());
    scene.says("audit --kind key-vote --launcher fleet:web", 0, "key-vote");
    scene.says("fleet add web --claim sub=4711", 0, "only enrolments and renewals");
    fails(&scene.start(4), &scene.account.join("web"), "token-claim");
    scene.says("why fleet:web", 1, "claim `sub` differs");
    scene.says("why", 1, "in fleet web");

    let dry_run = "key destroy --orphaned 1s --dry-run";
    let have_ended = || {
        Ok((scene.count(dry_run, "orphans") == 2 && scene.count(dry_run, "kept") == 1)
            .then_some(())
            .ok_or_else(String::new))
    };
    scene.mesh.net.wait("the end of the term", TIMEOUT, have_ended).expect("the machines end");
    assert_eq!(scene.count("machine list", "instances"), 1);
    fails(&machines[2], "renew", "token-claim");
    scene.admin(&scene.account.commands(&scene.mesh.net, "web").expect("files")[1]);
    let short = machines[2].instance.rsplit(':').next().expect("an id");
    assert!(scene.says(&format!("why {short}"), 1, "membership").contains("claim `sub` differs"));
    assert_eq!(scene.admin(&format!("revoke {short}"))["enrolled"], true);

    assert_eq!(scene.count("key destroy --orphaned 90d", "statements"), 0);
    scene.mesh.net.stop(&[2], TIMEOUT);
    let refused =
        scene.mesh.net.cli_as("admin").run("--tenant acme key destroy --orphaned 1s".split(' ')).expect("it runs");
    assert!(!refused.succeeded() && refused.error().to_string().contains("n3"), "{}", refused.stderr);
    scene.mesh.net.start(&[2]).expect("it starts");
    scene.admin("fleet add web --term 1h");
    scene.add_bob();
    scene.says("key destroy --orphaned 1s", 0, "proposed to destroy 2 orphaned keys");
    // An owner returns before the second admin agrees.
    ok(&machines[0], TEST);
    let waiting = scene.admin("inbox")["for_others"].clone();
    assert_eq!(waiting[0]["change"], waiting[1]["change"]);
    let name = text(&waiting[0]["name"]);
    scene.typed("bob", &format!("approve {name}"), &format!("{name}\nn\n"), 1, "has neither ended nor been revoked");
    scene.typed("bob", "key destroy --orphaned 1s", "y\n", 0, "destroyed 1 orphaned key");
    assert_eq!(
        keys.map(|key| scene.admin(&format!("key show {}", text(&key)))["state"].clone()),
        ["active", "destroyed", "active"]
    );
}

#[test]
fn an_outdated_definition_of_a_fleet_is_refused() {
    let scene = Scene::new(Account::Gcp, "");
    scene.add_bob();
    scene.says("fleet add web --hourly 2", 0, "is proposed");
    scene.typed("bob", "fleet add web --hourly 3", "y\n", 0, "is proposed");
    assert!(!scene.typed("admin", "approve web", "web\n", 0, "").contains("was not endorsed"));
    scene.typed("bob", "approve web", "web\n", 1, "was not endorsed");
}

#[test]
fn an_outdated_assignment_is_refused() {
    let scene = Scene::new(Account::Gcp, "");
    let machines = [1, 2, 3].map(|number| scene.start(number));
    let keys = machines.each_ref().map(|machine| ok(machine, &scene.join("data.img"))["key"].clone());
    scene.add_bob();
    let assign = |number: usize| format!("key assign {} {}", text(&keys[0]), machines[number].instance);
    let outdated = scene.admin(&assign(1))["statements"][0]["statement"].clone();
    scene.typed("bob", &assign(2), "y\n", 0, "is proposed");
    scene.admin(&assign(2));
    let name = scene.mesh.net.cli_as("bob").json(["--tenant", "acme", "inbox"]).expect("an inbox").value["proposals"]
        [0]["name"]
        .clone();
    let answers = format!("{}\n", text(&name));
    scene.typed("bob", &format!("approve {}", text(&outdated)), &answers, 1, "was not endorsed");
}

#[test]
fn approve_describes_each_proposal_once() {
    let scene = Scene::new(Account::Gcp, "");
    scene.add_bob();
    let proposal = scene.admin("fleet add web --hourly 2")["statements"][0]["statement"].clone();
    let said = scene.typed("bob", "approve web", "web\n", 0, "in effect");
    assert_eq!(said.lines().filter(|line| line.trim_end().ends_with(text(&proposal))).count(), 1);
}

#[test]
fn two_admins_who_add_a_fleet_at_once_create_one_keyring() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    let net = &scene.mesh.net;
    scene.admin(&scene.account.commands(net, "web").expect("files")[0]);
    scene.add_bob();
    let before = scene.count("keyring list", "keyrings");
    for (round, fleet) in ["web", "db", "jobs"].into_iter().enumerate() {
        let [_, add] = scene.account.commands(net, fleet).expect("files");
        let line = |person: &str| add.replace(".join", &format!("-{person}.join"));
        let answers = thread::scope(|scope| {
            let jobs = ["admin", "bob"].map(|person| {
                let (tool, line) = (net.cli_as(person).working_in(&net.dir).with(["--tenant", "acme"]), line(person));
                (person, scope.spawn(move || tool.run(line.split_whitespace())))
            });
            jobs.map(|(person, job)| (person, job.join().expect("no panic").expect("it runs")))
        });
        net.wait_equal(&net.all(), TIMEOUT).expect("one state");
        for (person, answer) in answers.iter().filter(|(_, answer)| !answer.succeeded()) {
            assert!(answer.error().to_string().contains("repeat yours"), "{}", answer.error());
            scene.typed(person, &line(person), "y\n", 0, "is defined");
        }
        assert_eq!(scene.count("keyring list", "keyrings"), before + round + 1);
        assert_eq!(scene.count("fleet list", "fleets"), round + 1);
    }
}

#[test]
fn two_admins_who_trust_a_cloud_at_once_leave_no_duplicates() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    let (net, line) = (&scene.mesh.net, "evidence trust --cloud aws");
    scene.add_bob();
    thread::scope(|scope| {
        for person in ["admin", "bob"] {
            let tool = net.cli_as(person).with(["--tenant", "acme"]);
            scope.spawn(move || {
                let answer = tool.run(line.split(' ')).expect("it runs");
                if !answer.succeeded() {
                    assert!(answer.error().to_string().contains("repeat yours"), "{}", answer.error());
                    tool.json(line.split(' ')).expect("the repetition agrees");
                }
            });
        }
    });
    net.wait_equal(&net.all(), TIMEOUT).expect("one state");
    assert_eq!(scene.count("pending", "pending"), 0);
}

/// Opens the library as a person, so that a test can act between the phases of a command.
fn library_of(scene: &Scene, person: &str) -> Env {
    let (context, key) = (Some(scene.mesh.net.dir.join("context.toml")), Some(scene.mesh.net.key_of(person)));
    let options = Options { context, key, timeout: Millis::seconds(60), ..Options::default() };
    Env::open(options, Arc::new(Unattended)).expect("a context")
}

#[test]
fn two_admins_who_apply_a_file_at_once_do_not_wait_for_each_other() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    let (net, file) = (&scene.mesh.net, scene.mesh.net.dir.join("tenant.toml"));
    scene.add_bob();
    scene.admin("namespace create shop");
    let eve = net.new_person("eve").expect("a key");
    let entries = [
        format!("[[roles]]\nname = 'eve'\nid = '{eve}'\nroles = ['auditor']\nscope = 'shop'"),
        "[quotas]\nshop = 5".to_owned(),
        "[policies.shop]\ntext = 'forbid (principal, action, resource);'".to_owned(),
    ];
    for (round, entry) in entries.iter().enumerate() {
        fs::write(&file, format!("version = 1\ntenant = 'acme'\n{entry}")).expect("written");
        let env = library_of(&scene, "admin");
        // Bob proposes the same after the other run has signed it. He has seen one more change, as after an earlier step.
        let overtake = |_: &mut _| {
            scene.typed("bob", &format!("namespace create other-{round}"), "", 0, "in effect");
            scene.typed("bob", "apply tenant.toml", "y\n", 7, "needs 1 more endorsement");
            Ok(())
        };
        let applied = tenant_file::compare(&env, &file, Extras::Keep).expect("a valid file").apply(&env, overtake);
        assert_eq!(applied.state, State::InEffect, "{:#?}", applied.lines());
        net.wait_equal(&net.all(), TIMEOUT).expect("one state");
        assert_eq!(scene.count("pending", "pending"), 0, "{entry}");
        scene.typed("bob", "apply tenant.toml --check", "", 0, "everything in the file is in effect");
    }
}

#[test]
fn an_admin_who_applies_a_file_twice_at_once_leaves_one_proposal() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    let (net, file) = (&scene.mesh.net, scene.mesh.net.dir.join("tenant.toml"));
    scene.add_bob();
    scene.admin("namespace create shop");
    fs::write(&file, "version = 1\ntenant = 'acme'\n[quotas]\nshop = 5").expect("written");
    let env = library_of(&scene, "admin");
    let overtake = |_: &mut _| {
        scene.says("apply tenant.toml", 7, "needs 1 more endorsement");
        Ok(())
    };
    let applied = tenant_file::compare(&env, &file, Extras::Keep).expect("a valid file").apply(&env, overtake);
    assert_eq!(applied.state, State::WaitsForAdmins, "{:#?}", applied.lines());
    net.wait_equal(&net.all(), TIMEOUT).expect("one state");
    let pending = scene.admin("pending")["pending"].clone();
    assert_eq!(pending.as_array().map(Vec::len), Some(2), "one change and its step: {pending}");
    assert!(json!(applied).to_string().contains(text(&pending[0]["statement"])), "the report names the remaining one");
    scene.typed("bob", "apply tenant.toml", "y\n", 0, "everything in the file is in effect");
    assert_eq!(scene.count("pending", "pending"), 0);
}

#[test]
fn two_admins_who_set_the_same_policy_at_once_cause_no_conflict() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    scene.add_bob();
    scene.admin("namespace create shop");
    let (net, file) = (&scene.mesh.net, scene.mesh.net.dir.join("all.cedar"));
    fs::write(&file, "@shared permit (principal, action, resource);\n").expect("written");
    let admins = ["admin", "bob"].map(|person| library_of(&scene, person));
    let plans = admins.each_ref().map(|env| policy::set(env, "shop", Some(&file)).expect("a plan"));
    plans.into_iter().zip(&admins).for_each(|(plan, env)| drop(plan.apply(env).expect("it is sent")));
    let is_final = || Ok((scene.count("pending", "pending") == 0).then_some(()).ok_or("a proposal waits".to_owned()));
    net.wait("the signatures add up", TIMEOUT, is_final).expect("final");
    assert_eq!(scene.count("policy show shop", "policies"), 2);
    for command in ["show", "history", "diff"] {
        let said = scene.typed("bob", &format!("policy {command} shop"), "", 0, "");
        assert!(!said.contains("CONFLICT"), "{command}");
    }
    scene.typed("bob", "policy set shop --file all.cedar", "y\n", 0, "in effect");
    let said = scene.typed(
        "bob",
        &format!("fleet add web --account {SUBSCRIPTION} --whole-subscription --keyring shop/web --permit"),
        "y\n",
        0,
        "other machines may get",
    );
    assert!(!said.contains("shop and line 1"));
}

#[test]
fn a_new_fleet_that_the_nodes_refused_is_not_in_the_journal() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    scene.add_bob();
    scene.admin("namespace create shop");
    scene.admin("keyring create shop/web --class quorum");
    let env = library_of(&scene, "admin");
    let (account, keyring) = (SUBSCRIPTION.parse().ok(), Some("shop/web".to_owned()));
    let options = FleetOptions { account, keyring, whole_subscription: true, ..FleetOptions::default() };
    let plan = fleet::add(&env, "web", &options, Some(&scene.mesh.net.dir.join("other.join"))).expect("a plan");
    scene.typed(
        "bob",
        &format!("fleet add web --account {SUBSCRIPTION} --whole-subscription --keyring shop/web --hourly 5"),
        "y\n",
        0,
        "proposed",
    );
    assert!(plan.apply(&env).expect_err("a conflict").to_string().contains("repeat yours"));
    let journal = Journal::read(&scene.mesh.net.dir.join("context.toml"), &env.signer().expect("a key").principal());
    assert!(!journal.expect("a journal").decisions.iter().any(|decision| matches!(decision.body, Body::SetFleet(_))));
}

#[test]
fn a_proposal_that_arrives_after_a_command_read_the_tenant_is_endorsed() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    scene.add_bob();
    let env = library_of(&scene, "admin");
    let part = PartialTenant::for_sealing(&env).expect("the tenant");

    scene.typed("bob", "evidence trust --join-tokens", "y\n", 0, "1 of 2");
    let root = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
    let mut changes = ChangeSet::on_part(&env, part).expect("a signer");
    changes.add(&env, &Body::TrustEvidence(root)).expect("an admin");
    assert!(changes.send(&env, NodeSelection::All).expect("it is sent").is_effective());
    assert_eq!(scene.count("pending", "pending"), 0);
}

#[test]
fn admins_can_tell_the_roots_of_a_cloud_apart() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let scene = Scene { mesh, account: Account::Gcp };
    scene.add_bob();
    scene.admin("evidence trust --cloud aws");
    assert_eq!(scene.typed("bob", "inbox", "", 0, "acme").matches("Amazon Web Services").count(), 1);
    scene.typed("bob", "pending", "", 0, "built into your program: region eu-west-1");
    scene.typed("bob", "evidence trust --cloud aws", "", 0, "trusted");
    assert!(scene.admin("evidence list").to_string().contains("region eu-west-1"));
}

#[test]
fn advice_follows_the_revocations_that_are_in_force() {
    let scene = Scene::new(Account::Gcp, "");
    let (machine, join) = (scene.start(1), scene.join("data.img"));
    ok(&machine, &join);
    let mut wrong = Vec::new();
    for subject in ["fleet:web", &machine.instance] {
        scene.admin(&format!("revoke {subject} --reason test"));
        let said = machine.agent.run(join.split(' ')).expect("it runs").printed().value.to_string();
        wrong.extend(Some(said).filter(|said| said.contains("key assign")));
        if subject == "fleet:web" {
            let said = scene.says(&format!("lift {}", machine.instance), 1, "");
            wrong.extend(Some(said).filter(|said| !said.contains("keymesh lift fleet:web")));
        }
        scene.admin(&format!("lift {subject}"));
        ok(&machine, TEST);
        for asked in ["fleet:web", &machine.instance] {
            let why = scene.mesh.net.cli_as("admin").run(["--tenant", "acme", "why", asked]).expect("it runs");
            wrong.extend(Some(why.printed().value.to_string()).filter(|said| said.contains("revoked\"")));
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn a_client_can_name_an_issuer_that_waits_for_endorsements() {
    let scene = Scene::new(Account::Azure, "");
    let gateway = scene.start(1);
    ok(&gateway, &scene.account.join("web"));
    scene.add_bob();
    scene.admin("issuer trust ci --iss https://ci.example --keys https://127.0.0.1:1/keys");
    let rule = "--issuer ci --audience keys --claim sub=job";
    let add = format!("client add default/app job --protocol vault --gateway {} --host ::1 {rule}", gateway.instance);
    let configuration = scene.admin(&add)["configuration"].to_string();
    assert!(configuration.contains("VAULT_ADDR=https://[::1]:8200"), "{configuration}");
}

#[test]
fn admins_see_the_end_and_the_risk_of_an_exception() {
    let scene = Scene::new(Account::Gcp, "");
    scene.admin("evidence trust --cloud intel");
    scene.add_bob();
    scene.admin("evidence trust --tdx-exception 00806F050000 --until 2099-01-01");
    assert!(scene.typed("bob", "inbox", "", 0, "until 2099-01-01").contains("known flaws"));
}
