//! Keys of services: the example of `keymesh-access`, and the manual's units. These checks use the meshes of other tests, to save time.

#[allow(dead_code, reason = "`main` only prints the result")]
#[path = "../../../../mesh/access/examples/service_key.rs"]
mod example;

use std::fs;
use std::path::Path;
use std::process::Command;

use keymesh_access::Class;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::Tool;

use super::everyday::Fixture;
use super::people::run;

pub(super) fn the_example_gets_the_same_keys_as_the_agent(mesh: &ReadyMesh, admin: &Tool) {
    let [config, pins] = ["service.toml", "service.pins"].map(|name| mesh.net.dir.join(name).display().to_string());
    run(admin, &["agent", "config", "--out", &config], 0);
    let (identity, id) = (mesh.instance.identity.display().to_string(), mesh.net.mesh.expect("a mesh").to_string());
    for (key, class) in [(mesh.leased.to_string(), Class::Leased), (mesh.quorum.to_string(), Class::Quorum)] {
        let mut arguments = vec![identity.clone(), pins.clone(), id.clone(), key.clone(), format!("{pins}.{key}")];
        arguments.extend(mesh.net.nodes.iter().map(|node| node.addresses.door.to_string()));
        let got = example::get_key(&arguments).expect("a key");
        let expected = mesh.instance.agent_plain().run(["key", "get", &key, "--out-fd", "1"]).expect("it runs").stdout;
        assert_eq!((got.class(), got.key().expose_secret()), (class, &expected[..]));
        run(admin, &["key", "rotate", &key], 0);
        mesh.net.wait_equal(&mesh.net.all(), TIMEOUT).expect("all nodes know");
        assert_eq!(example::get_key(&arguments).expect("a key").version(), got.version());
    }
}

pub(super) fn a_service_keeps_its_version(fixture: &Fixture) {
    fixture.0.net.new_person("lee").expect("a key");
    fixture.admin(0, &format!("role grant lee={} key-maker --scope default", fixture.path("people/lee.key")));
    fixture.run(&fixture.0.net.cli_as("lee"), 0, "key create default/keys/main");
    fixture.admin(0, "machine add app --out @app.join --key default/keys/main --permit");
    let on_app = |line: &str| fixture.run(&fixture.agent("app"), 0, line);
    on_app("join @app.join");
    let get = |options: &str| on_app(&format!("key get default/keys/main --reveal{options}"))["revealed"].clone();
    let (first, revoke) = (get(""), || fixture.admin(0, "person revoke lee --yes"));
    assert!(revoke().to_string().contains(r#""service_keys":["default/keys/main"]"#));
    assert_eq!(get(" --newest"), first, "the key was rotated");
    fixture.admin(0, "key rotate default/keys/main");
    let second = get(" --newest");
    assert!(second != first && get("") == first);
    on_app("key switch default/keys/main");
    assert_eq!((get(""), &revoke()["complete"]), (second, &true.into()));

    assert_eq!(key_length_in_the_manuals_service(fixture).as_deref(), Some("32"));
    fixture.admin(0, "revoke app --reason stolen");
    assert_eq!(key_length_in_the_manuals_service(fixture), None, "the service starts without its key");
    // systemd starts no service after a failed `ExecStartPre`, unless that has the prefix `-`.
    let load =
        manual().lines().find_map(|line| line.strip_prefix("ExecStartPre=+/usr/bin/keymesh-agent ").map(str::to_owned));
    let load = load
        .expect("the unit")
        .replace("payments/app/main", "default/keys/main")
        .replace("--user payments", "--user 65534");
    fixture.run(&fixture.agent("app"), 1, &load);
}

fn manual() -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/services.md")).expect("the manual")
}

/// Runs the commands of the manual's units as systemd does, which takes the output of a failed command for a credential, too.
fn key_length_in_the_manuals_service(fixture: &Fixture) -> Option<String> {
    let page = manual();
    let section = page.split("\n## ").find(|section| section.starts_with("From a file")).expect("the section");
    let mut commands =
        section.lines().filter(|line| line.starts_with("Exec")).filter_map(|line| Some(line.split_once('=')?.1));
    let get = commands.next().expect("the socket's service").replace("payments/app/main", "default/keys/main");
    let agent = Tool::new(&fixture.0.net.binaries.agent, &fixture.0.net.dir.join("commands.log"));
    let credential =
        agent.with(["--config", &fixture.path("app/agent.toml")]).run(get.split(' ').skip(1)).expect("it runs").stdout;
    fs::write(fixture.path("key"), credential).expect("written");
    let script = Vec::from_iter(commands).join(" && ").replace("/usr/local/bin/payments --key-file", "wc -c <");
    let ran = Command::new("sh").args(["-c", &script]).env("CREDENTIALS_DIRECTORY", &fixture.0.net.dir).output();
    ran.ok().filter(|ran| ran.status.success()).map(|ran| String::from_utf8_lossy(&ran.stdout).trim().to_owned())
}
