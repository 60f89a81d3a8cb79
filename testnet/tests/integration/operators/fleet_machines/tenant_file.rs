//! Admins keep a tenant in a file.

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
    assert_eq!(scene.apply("admin", "exported.toml --prune", 7, "in-effect"), ["client shop/ci/deploy"]);
    assert_eq!(scene.apply("bob", "exported.toml", 0, "in-effect"), ["client shop/ci/next"]);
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
