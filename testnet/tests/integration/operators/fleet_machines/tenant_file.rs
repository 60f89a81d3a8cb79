//! Admins and a CI keep a tenant in a file.

use std::fs;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::fleet::Account;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use serde_json::Value;

use super::{Scene, ok, text};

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
        let net = &self.mesh.net;
        let tool = net.cli_as(person).working_in(&net.dir).with(["--tenant", "acme", "apply"]);
        let answer = tool.run(arguments.split(' ')).expect("it runs");
        let report = answer.printed().value;
        assert_eq!(answer.status, Some(status), "{report:#}{}", answer.stderr);
        net.wait_equal(&net.all(), TIMEOUT).expect("one state");
        let steps = report["steps"].as_array().expect("steps").iter().filter(|step| step["state"] == state);
        steps.map(|step: &Value| text(&step["subject"]).to_owned()).collect()
    }
}

#[test]
fn the_file_of_the_manual_needs_one_approval() {
    let (scene, page) = (Scene::without_fleet(), include_str!("../../../../../docs/tenant-file.md"));
    let file = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");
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
    assert_eq!(scene.apply("admin", "exported.toml --prune", 7, "in-effect"), ["client shop/ci/deploy"]);
    assert_eq!(scene.apply("bob", "exported.toml", 0, "in-effect"), ["client shop/ci/next"]);
    scene.admin("fleet revoke web --reason misused");
    assert_eq!(scene.apply("admin", "tenant.toml", 1, "blocked"), ["fleet web", "client shop/ci/deploy"]);
    scene.write("exported.toml", text(&scene.admin("export")["toml"]));
    scene.apply("admin", "exported.toml --check --prune", 0, "kept");
}

#[test]
fn a_ci_applies_its_file_three_times_around_a_revocation_and_a_change_by_hand() {
    let scene = Scene::without_fleet();
    let [ci, eve] = ["ci", "eve"].map(|name| scene.mesh.net.new_person(name).expect("a key"));
    scene.admin("namespace create shop");
    scene.admin(&format!("role grant ci={ci} namespace-admin policy-maker delegator key-maker --scope shop"));
    let file = format!(
        "version = 1\ntenant = 'acme'\n[keyrings.'shop/disks']\nclass = 'quorum'\n[policies.'shop/disks']\nfile = 'disks.cedar'\n\
         [[roles]]\nname = 'eve'\nid = '{eve}'\nroles = ['key-maker']\nscope = 'shop/disks'\n"
    );
    scene.write("disks.cedar", "permit (principal, action, resource) when { context.launched_by == \"deploy\" };");
    scene.write("shop.toml", &file);
    assert_eq!(scene.apply("ci", "shop.toml", 0, "in-effect").len(), 3);

    scene.write("other.cedar", "permit (principal, action, resource);");
    scene.admin("policy set shop/disks --file other.cedar");
    assert_eq!(scene.apply("ci", "shop.toml --check", 7, "differs"), ["policy of shop/disks"]);
    scene.write("more.toml", &format!("{file}[quotas]\nshop = 5\n[evidence]\nclouds = ['azure']\n"));
    assert_eq!(scene.apply("ci", "more.toml", 7, "waits-for-admins"), ["quota of shop", "roots of azure"]);
    scene.apply("ci", "shop.toml --check", 0, "kept");

    scene.admin(&format!(
        "role grant pam={} policy-maker --scope shop",
        scene.mesh.net.new_person("pam").expect("a key")
    ));
    scene.write("more.toml", &file.replace("shop/disks", "shop/new"));
    assert_eq!(scene.apply("pam", "more.toml", 7, "waits-for-admins").len(), 3, "the others need the keyring");

    scene.admin("role revoke eve key-maker --scope shop/disks");
    for person in ["ci", "admin"] {
        assert_eq!(scene.apply(person, "shop.toml", 1, "blocked"), ["role key-maker of eve in shop/disks"]);
    }
    assert!(!scene.admin("role list").to_string().contains("eve"));
}
