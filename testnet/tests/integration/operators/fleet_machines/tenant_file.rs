//! Admins keep a tenant in a file.

use std::fs;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::fleet::Account;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use serde_json::{Value, json};

use super::{Scene, TEST, ok, text};

impl Scene {
    fn without_fleet() -> Self {
        let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
        Self { mesh, account: Account::Gcp }
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.mesh.net.dir.join(file), text).expect("written");
    }

    /// Runs `apply`, which has to end with this status. Returns the subjects of the steps in one state.
    #[track_caller]
    fn apply(&self, person: &str, arguments: &str, status: i32, state: &str) -> Vec<String> {
        let report = self.applied(person, arguments, status);
        let steps = report["steps"].as_array().expect("steps").iter().filter(|step| step["state"] == state);
        steps.map(|step: &Value| text(&step["subject"]).to_owned()).collect()
    }

    /// Runs `apply`, which has to end with this status, and returns its report.
    #[track_caller]
    fn applied(&self, person: &str, arguments: &str, status: i32) -> Value {
        let net = &self.mesh.net;
        let tool = net.cli_as(person).working_in(&net.dir).with(["--tenant", "acme", "apply"]);
        let answer = tool.run(arguments.split(' ')).expect("it runs");
        let report = answer.printed().value;
        assert_eq!(answer.status, Some(status), "{report:#}{}", answer.stderr);
        net.wait_equal(&net.all(), TIMEOUT).expect("one state");
        report
    }

    /// Gives a new person these roles in the whole tenant.
    fn add_with_roles(&self, person: &str, roles: &str) {
        self.admin(&format!("role grant {person}={} {roles}", self.mesh.net.new_person(person).expect("a key")));
    }

    fn exported(&self) -> String {
        text(&self.admin("export")["toml"]).to_owned()
    }
}

#[test]
fn the_file_of_the_manual_needs_one_approval() {
    let (scene, page) = (Scene::without_fleet(), include_str!("../../../../../docs/reference/tenant-file.md"));
    let file = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
    scene.admin("evidence trust --join-tokens");
    scene.admin("machine add gw-1 --no-key --out gw.join");
    ok(&scene.start(1), "join ../../gw.join");
    scene.write("tenant.toml", &file.replace("token.actions.githubusercontent.com", "127.0.0.1:1"));
    scene.add_bob();
    assert!(scene.apply("admin", "tenant.toml --check", 7, "differs").contains(&"keyring shop/disks".to_owned()));
    assert_eq!(scene.apply("admin", "tenant.toml", 7, "in-effect").len(), 4, "a namespace and three keyrings");
    let pending = scene.count("pending", "pending");
    assert_eq!(scene.apply("admin", "tenant.toml", 7, "waits-for-admins").len(), 7);
    assert_eq!(scene.count("pending", "pending"), pending, "a repetition proposes nothing");
    scene.typed("bob", "approve web", "deploy web\n", 0, "fleet web");
    scene.apply("admin", "tenant.toml --check", 0, "kept");

    scene.write("exported.toml", text(&scene.admin("export")["toml"]));
    assert_eq!(scene.apply("admin", "exported.toml --prune", 0, "in-effect"), [""; 0]);
    scene.write("exported.toml", &text(&scene.admin("export")["toml"]).replace("shop/ci/deploy", "shop/ci/next"));
    assert_eq!(scene.apply("admin", "exported.toml --prune", 7, "in-effect"), [""; 0], "the removal waits, too");
    assert_eq!(
        scene.apply("bob", "exported.toml --prune", 0, "in-effect"),
        ["client shop/ci/next", "client shop/ci/deploy"]
    );
    assert_eq!(
        scene.apply("admin", "tenant.toml --check", 7, "differs"),
        ["client shop/ci/deploy"],
        "a file can bring it back"
    );
    scene.write("both.toml", &scene.exported().replace("shop/ci/next", "shop/ci/deploy"));
    scene.apply("admin", "both.toml", 7, "in-effect");
    scene.apply("bob", "both.toml", 0, "in-effect");
    assert_eq!(
        scene.apply("admin", "exported.toml --prune", 0, "in-effect"),
        ["client shop/ci/deploy"],
        "it only revokes"
    );
    scene.admin("fleet revoke web --reason misused");
    assert_eq!(scene.apply("admin", "tenant.toml", 1, "blocked"), ["fleet web", "client shop/ci/deploy"]);
    scene.write("exported.toml", text(&scene.admin("export")["toml"]));
    scene.apply("admin", "exported.toml --check --prune", 0, "kept");
}

#[test]
fn parallel_runs_create_each_keyring_once_and_all_succeed() {
    let scene = Scene::without_fleet();
    let keyrings: String = (1..=3).map(|number| format!("'team-{number}/disks' = {{ class = 'quorum' }}\n")).collect();
    scene.write("tenant.toml", &format!("version = 1\ntenant = 'acme'\n[keyrings]\n{keyrings}"));
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| scene.apply("admin", "tenant.toml", 0, "in-effect"));
        }
    });
    assert_eq!(scene.apply("admin", "tenant.toml --check", 0, "differs"), [""; 0]);
}

#[test]
fn a_job_applies_two_files_without_a_scope_and_endorses_all_that_is_listed() {
    let scene = Scene::without_fleet();
    scene.add_bob();
    for (team, keys) in [("shop", 1), ("bank", 1), ("shop", 2)] {
        scene.write(
            &format!("{team}.toml"),
            &format!("version = 1\ntenant = 'acme'\nnamespaces = ['{team}']\n[quotas]\n{team} = {keys}"),
        );
        scene.applied("admin", &format!("{team}.toml"), 7);
    }
    let pending = scene.admin("pending")["pending"].as_array().expect("a list").clone();
    assert_eq!(Vec::from_iter(pending.iter().map(|one| text(&one["kind"]))), ["propose-change", "set-quota"].repeat(2));
    assert_eq!(pending[1]["step_of"], pending[0]["statement"]);
    let ids = Vec::from_iter(pending.iter().map(|one| text(&one["statement"])));
    for chosen in [ids[..2].join(" "), ids[2].to_string(), ids[3].to_string()] {
        scene.typed("bob", &format!("endorse {chosen}"), "y\n", 0, "");
    }
    ["shop", "bank"].into_iter().for_each(|team| drop(scene.applied("admin", &format!("{team}.toml --check"), 0)));
}

#[test]
fn a_ci_proposes_and_admins_see_who_loses_keys() {
    let scene = Scene::new(Account::Gcp, "");
    let machine = scene.start(1);
    ok(&machine, &scene.join("data.img"));
    scene.add_with_roles("ci", "proposer auditor");
    scene.add_bob();
    let file = scene.exported();
    scene.write("tenant.toml", &file);
    scene.write("typo.toml", &file.replace("context.owns", "context.owns && context.provider == \"gpc\""));
    for arguments in ["typo.toml --check", "typo.toml"] {
        let effects = &scene.applied("ci", arguments, 7)["effects"];
        assert_eq!(
            (&effects["loses"][0]["instance"], &effects["warnings"][0]["kind"]),
            (&json!(machine.instance), &json!("policy-mistake"))
        );
    }
    scene.typed("ci", "apply typo.toml --check --markdown", "", 7, "```diff");
    let pending = &scene.admin("pending")["pending"][0];
    assert_eq!(
        (&pending["have"], &pending["details"]["effects"]["loses"][0]["instance"]),
        (&json!(0), &json!(machine.instance))
    );

    // The commit is reverted after one admin has agreed.
    let typo = text(&pending["statement"]);
    let history = scene.admin("policy history");
    let step = history["policies"].as_array().expect("policies").iter().find(|one| one["change"] == typo);
    let step = text(&step.expect("the history names the change")["statement"]);
    scene.typed("bob", &format!("endorse {step}"), "y\n", 1, &format!("is a step of change {}", &typo[..12]));
    scene.typed(
        "bob",
        "policy history",
        "",
        0,
        &format!("0 of 2 agreed to its whole change: keymesh approve {}", &typo[..12]),
    );
    scene.admin(&format!("endorse {typo}"));
    assert_eq!(scene.applied("ci", "tenant.toml --prune", 0)["other_proposals"][0]["state"], "withdrawn");
    scene.typed("bob", &format!("endorse {typo}"), "y\n", 1, "is not a pending proposal; its change was withdrawn");
    scene.typed("bob", "policy history", "", 0, "its change was withdrawn or closed");
    scene.typed("bob", "report changes", "", 0, &typo[..12]);
    ok(&machine, TEST);

    // Even the removals of a proposer wait.
    scene.write("empty.toml", "version = 1\ntenant = 'acme'");
    scene.typed("bob", "apply empty.toml --prune --check", "", 7, "act at once, without another admin");
    assert!(scene.apply("ci", "empty.toml --prune", 7, "waits-for-admins").contains(&"fleet web".to_owned()));
    ok(&machine, TEST);
    scene.typed("bob", "approve web", "no\n", 1, "would lose keys");
    // An admin who applies the same file only agrees.
    assert!(scene.apply("bob", "empty.toml --prune", 7, "waits-for-admins").contains(&"fleet web".to_owned()));
    ok(&machine, TEST);
}

#[test]
fn approvers_see_that_a_later_file_has_abandoned_a_change() {
    let scene = Scene::without_fleet();
    scene.add_with_roles("ci", "proposer auditor");
    scene.add_bob();
    scene.write("old.toml", "version = 1\ntenant = 'acme'\nscope = 'shop'");
    scene.write("new.toml", "version = 1\ntenant = 'acme'\nscope = 'shop'\n[quotas]\nshop = 5");
    scene.typed("admin", "apply new.toml --prune", "y\n", 7, "the same file with --prune");
    for (person, file, status) in
        [("ci", "old", 0), ("ci", "new", 7), ("ci", "old", 0), ("ci", "new", 7), ("bob", "old", 0)]
    {
        scene.applied(person, &format!("{file}.toml --prune"), status);
        let pending = &scene.admin("pending")["pending"][0];
        let is_marked = pending["details"]["warnings"][0]["kind"] == "abandoned";
        assert_eq!((is_marked, &pending["have"]), (file == "old", &json!(1)), "{person}, {file}: {pending}");
    }
    let id = scene.admin("pending")["pending"][0]["statement"].clone();
    scene.typed("bob", &format!("endorse {}", text(&id)), "n\n", 1, "may have been reverted");
    scene.typed("bob", "apply new.toml", "n\n", 1, "may have been reverted");
    scene.applied("bob", "new.toml", 0);

    // A file agrees to an equal single proposal, and ends those that it has carried out.
    scene.admin("namespace quota shop 6");
    scene.write("new.toml", "version = 1\ntenant = 'acme'\nscope = 'shop'\n[quotas]\nshop = 6");
    scene.applied("bob", "new.toml", 0);
    scene.admin("namespace quota shop 7");
    let policy = "[policies.shop]\ntext = 'permit (principal, action, resource) when { context.owns };'";
    scene.write("new.toml", &format!("version = 1\ntenant = 'acme'\nscope = 'shop'\n[quotas]\nshop = 7\n{policy}"));
    [("admin", 7), ("bob", 0), ("admin", 0)]
        .into_iter()
        .for_each(|(person, status)| drop(scene.applied(person, "new.toml", status)));
    assert_eq!(scene.count("pending", "pending"), 0);

    // A blocked step holds the removal back, so a second run would withdraw nothing.
    scene.admin("keyring create shop/disks --class quorum");
    let blocked = "[keyrings]\n'shop/disks' = { class = 'leased', lease = '10m' }";
    scene.write("new.toml", &format!("version = 1\ntenant = 'acme'\nscope = 'shop'\n[quotas]\nshop = 8\n{blocked}"));
    assert_eq!(scene.apply("admin", "new.toml --prune", 1, "waits-for-admins"), ["quota of shop", "policy of shop"]);
    assert_eq!(scene.applied("admin", "new.toml --prune --check", 1)["other_proposals"], Value::Null);

    // Any proposer can claim that a team has a file. So only `except` keeps its rights, and the claim only causes a warning.
    for (except, is_pruned) in [("", true), ("except = ['shop']", false)] {
        scene.write("tenant.toml", &format!("version = 1\ntenant = 'acme'\n{except}"));
        let steps = scene.apply("admin", "tenant.toml --prune --check", 7, "differs");
        let warnings = scene.applied("admin", "tenant.toml --prune --check", 7)["command_warnings"].to_string();
        assert_eq!([steps.contains(&"policy of shop".to_owned()), warnings.contains("`except`")], [is_pruned; 2]);
    }
}

#[test]
fn a_former_gateway_loses_its_role_with_the_last_endorsement() {
    let scene = Scene::without_fleet();
    let [old, new] = ["old", "new"].map(|name| scene.mesh.net.new_person(name).expect("a key").to_string());
    scene.admin("keyring create payments/app --class quorum");
    scene.admin(&format!(
        "client add payments/app web --protocol vault --operations write --gateway {old} --out web.env"
    ));
    scene.add_bob();
    let (file, holders) =
        (scene.exported(), || [&old, &new].map(|agent| scene.admin("role list").to_string().contains(agent)));
    scene.admin(&format!("client add payments/app web --gateway {new}"));
    assert_eq!(holders(), [true, false]);
    for proposal in scene.admin("pending")["pending"].as_array().expect("a list") {
        scene.typed("bob", &format!("endorse {}", text(&proposal["statement"])), "y\n", 0, "in effect");
    }
    assert_eq!(holders(), [false, true]);
    scene.write("tenant.toml", &file);
    [("admin", 7), ("bob", 0)]
        .into_iter()
        .for_each(|(person, status)| drop(scene.applied(person, "tenant.toml", status)));
    assert_eq!(holders(), [true, false]);
}

#[test]
fn a_renamed_issuer_stays_until_its_successor_is_in_effect() {
    let scene = Scene::without_fleet();
    let file = |issuer: &str| {
        format!(
            "version = 1\ntenant = 'acme'\n[keyrings]\n'shop/disks' = {{ class = 'quorum' }}\n[issuers.{issuer}]\n\
             iss = 'https://accounts.google.com'\nkeys = 'https://127.0.0.1:1/keys'\n[fleets.web]\naccount = 'gcp:example-project'\n\
             issuer = '{issuer}'\nclaims = {{ sub = '100000000000000000001' }}\nkeyring = 'shop/disks'\n"
        )
    };
    ["old", "new"].into_iter().for_each(|issuer| scene.write(&format!("{issuer}.toml"), &file(issuer)));
    scene.add_with_roles("ci", "auditor namespace-admin");
    assert_eq!(scene.apply("ci", "old.toml", 7, "waits-for-admins"), ["issuer old", "fleet web"], "it is no proposer");
    scene.apply("admin", "old.toml", 0, "in-effect");
    scene.add_bob();
    let issuers = || {
        scene.admin("issuer list")["issuers"]
            .as_array()
            .expect("issuers")
            .iter()
            .map(|one| one["name"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(scene.apply("admin", "new.toml --prune", 7, "in-effect"), [""; 0]);
    assert_eq!(issuers(), ["old"]);
    scene.apply("bob", "new.toml --prune", 0, "in-effect");
    assert_eq!(issuers(), ["new"]);
    scene.apply("admin", "old.toml --prune", 7, "in-effect");
    scene.apply("bob", "old.toml --prune", 0, "in-effect");
    assert_eq!(issuers(), ["old"], "a revert brings it back");

    // A waiting rotation does not undo the distrust of its issuer.
    scene.write("old.toml", &file("old").replace("/keys", "/next"));
    scene.applied("admin", "old.toml", 7);
    let rotation = scene.admin("pending")["pending"][0]["statement"].clone();
    let trusted = scene.admin("evidence list")["evidence"].take();
    let issuer =
        trusted.as_array().expect("a list").iter().find(|one| one["kind"] == "oidc-token").expect("the issuer");
    scene.admin(&format!("evidence distrust {}", text(&issuer["sha256"])));
    scene.typed("bob", &format!("endorse {}", text(&rotation)), "y\n", 1, "distrust-evidence");
    assert!(issuers().is_empty());
}

#[test]
fn a_signer_who_acts_alone_removes_nothing_while_the_rest_waits() {
    let scene = Scene::without_fleet();
    scene.admin("namespace create shop");
    let (ci, eve) = (scene.mesh.net.new_person("ci").expect("a key"), scene.mesh.net.new_person("eve").expect("a key"));
    scene.admin(&format!("role grant ci={ci} delegator key-maker --scope shop"));
    scene.typed("ci", &format!("role grant eve={eve} key-maker --scope shop"), "", 0, "in effect");
    let own = format!("[[roles]]\nname = 'ci'\nid = '{ci}'\nroles = ['delegator', 'key-maker']\nscope = 'shop'\n");
    scene.write("shop.toml", &format!("version = 1\ntenant = 'acme'\nscope = 'shop'\n{own}[quotas]\nshop = 5"));
    assert_eq!(
        scene.apply("ci", "shop.toml --prune", 7, "waits-for-admins"),
        ["quota of shop", "role key-maker of eve in shop"]
    );
    scene.admin("namespace quota shop 5");
    assert_eq!(scene.apply("ci", "shop.toml --prune", 0, "in-effect"), ["role key-maker of eve in shop"]);
}

#[test]
fn a_command_and_a_file_build_the_same_change_and_their_signatures_add_up() {
    let scene = Scene::without_fleet();
    scene.admin("namespace create shop");
    scene.add_with_roles("ci", "proposer auditor");
    scene.add_bob();
    scene.write("tenant.toml", "version = 1\ntenant = 'acme'\n[quotas]\nshop = 5");
    let change = &scene.applied("ci", "tenant.toml --check", 7)["change"];
    assert_eq!(change["operations"][0]["set-quota"]["keys"], 5, "{change}");
    scene.typed("ci", "namespace quota shop 5", "", 0, "0 of 2 agreed");
    assert_eq!(scene.admin("namespace quota shop 5")["plan"]["change"]["id"], change["id"]);
    assert_eq!(scene.count("pending", "pending"), 2, "one change and its step");
    assert_eq!(scene.apply("bob", "tenant.toml", 0, "in-effect"), ["quota of shop"]);
    scene.typed("ci", "namespace quota shop 5", "", 0, "may hold at most 5 keys");

    // An admin is faster than the CI.
    scene.admin("namespace quota shop 8");
    scene.typed("ci", "namespace quota shop 8", "", 0, "1 of 2 agreed");
    scene.typed("bob", "namespace quota shop 8", "", 0, "may hold at most 8 keys");

    // A file drops the last line end of a policy.
    scene.write("shop.cedar", "forbid (principal, action, resource);\n");
    scene.write("tenant.toml", "version = 1\ntenant = 'acme'\n[policies.shop]\nfile = 'shop.cedar'");
    scene.typed("ci", "policy set shop --file shop.cedar --yes", "", 0, "0 of 2 agreed");
    scene.apply("admin", "tenant.toml", 7, "waits-for-admins");
    scene.typed("bob", "policy set shop --file shop.cedar --yes", "", 0, "2 of 2 agreed");
    assert_eq!(scene.count("pending", "pending"), 0);

    scene.typed("ci", "role revoke ci auditor", "", 1, "propose it with a file");
    let dan = scene.mesh.net.new_person("dan").expect("a key");
    scene.typed("bob", &format!("role grant dan={dan} proposer"), "", 0, "without the role auditor");
}

#[test]
fn a_file_creates_many_places_and_revokes_many_roles() {
    let scene = Scene::without_fleet();
    let each = |line: &dyn Fn(u8) -> String| (1..=20).map(line).collect::<String>();
    let keyrings = each(&|team| format!("'team-{team}/disks' = {{ class = 'quorum' }}\n"));
    let places = format!(
        "version = 1\ntenant = 'acme'\n[keyrings]\n'a/b/cache' = {{ class = 'leased', lease = '1m' }}\n{keyrings}"
    );
    let eve = scene.mesh.net.new_person("eve").expect("a key");
    let roles =
        each(&|team| format!("[[roles]]\nname = 'eve'\nid = '{eve}'\nroles = ['key-maker']\nscope = 'team-{team}'\n"));
    scene.write("places.toml", &places);
    scene.write("roles.toml", &format!("{places}{roles}"));
    assert_eq!(scene.apply("admin", "roles.toml", 0, "in-effect").len(), 63);
    scene.admin("key create a/b/cache/first");
    let removed = scene.apply("admin", "places.toml --prune", 0, "in-effect");
    assert_eq!(removed.iter().filter(|subject| subject.contains("of eve")).count(), 20);
    assert_eq!(scene.apply("admin", "roles.toml", 1, "blocked").len(), 20, "they were revoked");
}

#[test]
fn adding_a_machine_always_lists_its_statements() {
    let scene = Scene::without_fleet();
    scene.admin("evidence trust --join-tokens");
    scene.admin("keyring create keys");
    for machine in ["db-1", "db-2"] {
        let added = scene.admin(&format!("machine add {machine}"));
        assert!(added["changes"]["statements"].is_array(), "{added}");
    }
}
