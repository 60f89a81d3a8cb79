//! Memberships end and are renewed.

use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use keymesh_testnet::fleet::{Account, FleetMachine};
use keymesh_testnet::metadata::wall_now;
use keymesh_testnet::process::Process;
use keymesh_testnet::testnet::TIMEOUT;

use super::{ONE_ANSWER, Scene, TEST, aws, fails, ok};

/// Runs a command with the machine's own `/etc` and `/run`, without block devices, and with a `systemctl` that only logs.
const MACHINE: &str = r#"
    mkdir -p etc run bin none
    mount --bind etc /etc
    mount --bind run /run
    mount --bind none /sys/class/block
    printf '#!/bin/sh\necho "$*" >>systemctl.log\n' >bin/systemctl
    chmod 755 bin/systemctl
    PATH=$PWD/bin:$PATH exec "$@"
"#;

/// Returns a command of the agent with the default configuration, unless `line` names another.
fn isolated(scene: &Scene, machine: &FleetMachine, line: &str) -> Command {
    let (mut command, [_, metadata]) = (Command::new("unshare"), machine.options());
    command.current_dir(&machine.dir).args(["-m", "sh", "-ec", MACHINE, "sh"]).arg(&scene.mesh.net.binaries.agent);
    command.arg(metadata).args(line.split(' '));
    command
}

fn end(machine: &FleetMachine) -> u64 {
    ok(machine, "status")["fleet"]["membership"]["until"].as_u64().expect("a time")
}

#[test]
fn an_ended_membership_is_renewed_by_commands_and_by_the_service() {
    let scene = Scene::new(aws(), "--term 10s");
    let Account::Aws(sts) = &scene.account else { unreachable!() };
    let [typed, booted] = [1, 2].map(|number| scene.start(number));
    let false_authority = scene.join("data.img").replace("sts.pem", "azure-root.pem");
    fails(&typed, &format!("{false_authority} --wait 1s"), "UnknownIssuer");
    for machine in [&typed, &booted] {
        assert!(ok(machine, &scene.join("data.img"))["warnings"].to_string().contains("no service renews"));
    }
    sts.set_enabled(false);
    thread::sleep(Duration::from_millis((end(&booted) + 500).saturating_sub(wall_now().0)));
    for line in [TEST, "renew", "doctor", "join ../../web.join"] {
        fails(&typed, line, "enable outbound identity federation");
    }
    sts.set_enabled(true);
    ok(&typed, TEST);

    // systemd prompts for the volume while the membership is over.
    let (prompts, socket) = (booted.dir.join("run/systemd/ask-password"), booted.dir.join("s"));
    fs::create_dir_all(&prompts).expect("a directory");
    let answers = UnixDatagram::bind(&socket).expect("a socket");
    let prompt = format!("[Ask]\nSocket={}\nId=cryptsetup:{}/data.img\n", socket.display(), booted.dir.display());
    fs::write(prompts.join("ask.1"), prompt).expect("a prompt");
    let serve = isolated(&scene, &booted, "--config=agent.toml serve");
    let _service = Process::spawn("serve", serve, &booted.dir.join("serve.log")).expect("the service");
    answers.set_read_timeout(Some(TIMEOUT)).expect("a limit");
    assert!(answers.recv(&mut [0; 256]).expect("a passphrase") > 32);
    fs::remove_file(prompts.join("ask.1")).expect("answered");
    let later = wall_now().0 + 12_000;
    let renewed = || Ok((end(&booted) > later).then_some(()).ok_or_else(String::new));
    scene.mesh.net.wait("another renewal", TIMEOUT, renewed).expect("the service renews");
    assert_eq!([&booted, &typed].map(|machine| ok(machine, "status")["fleet"]["service"].clone()), [true, false]);
}

#[test]
fn exactly_the_announced_members_lose_their_keys_after_a_term() {
    let scene = Scene::new(Account::Gcp, "--term 10s");
    let machine = scene.start(1);
    ok(&machine, &scene.join("data.img"));
    for (option, loses) in [("--hourly 7", false), ("--account gcp:exmaple-project", true)] {
        ok(&machine, "renew");
        let warnings = scene.admin(&format!("fleet add web {option}"))["command_warnings"].to_string();
        let end = end(&machine);
        assert_eq!(warnings.contains(&machine.instance), loses, "{warnings}");
        thread::sleep(Duration::from_millis((end + 500).saturating_sub(wall_now().0)));
        let report = scene.admin("report access");
        assert_eq!(report["access"].to_string().contains("must_renew"), !loses, "{report}");
        let why = scene.mesh.net.cli_as("admin").run(["--tenant", "acme", "why", &machine.instance]).expect("it runs");
        assert_eq!(why.succeeded(), !loses, "{}", why.failed());
        fs::write(scene.mesh.net.dir.join("none.cedar"), "forbid (principal, action, resource);").expect("written");
        let check = ["--tenant", "acme", "policy", "check", "default/web", "--file", "none.cedar"];
        let effects =
            scene.mesh.net.cli_as("admin").working_in(&scene.mesh.net.dir).run(check).expect("it runs").printed().value;
        assert_eq!(effects.to_string().contains(&machine.instance), !loses, "{effects}");
        if loses { fails(&machine, TEST, "fleet-account") } else { drop(ok(&machine, TEST)) }
    }
}

#[test]
fn a_member_boots_without_its_cloud_under_a_waiver_and_its_initramfs_can_renew() {
    let scene = Scene::new(aws(), "");
    let Account::Aws(sts) = &scene.account else { unreachable!() };
    let machine = scene.start(1);
    let run = |line: &str, status, part: &str| {
        let output = isolated(&scene, &machine, line).output().expect("it runs");
        assert!(
            output.status.code() == Some(status) && String::from_utf8_lossy(&output.stderr).contains(part),
            "{output:?}"
        );
    };
    run(&scene.join("data.img"), 0, "no service renews");
    let calls = fs::read_to_string(machine.dir.join("systemctl.log")).expect("calls");
    assert!(calls.contains("enable") && calls.contains("restart"), "{calls}");
    sts.set_enabled(false);
    run(&scene.join("data.img"), 5, "keymesh machine waive-proof");
    scene.admin("machine waive-proof fleet:web --for 1h --yes");
    run(&scene.join("data.img"), 0, "cannot renew");

    let files =
        String::from_utf8(isolated(&scene, &machine, "boot files").output().expect("it runs").stdout).expect("text");
    assert!(["agent.joined", "agent.pins", "sts.pem"].iter().all(|file| files.contains(file)), "{files}");

    // An initramfs could not show further evidence.
    let record = machine.dir.join("etc/keymesh/agent.joined");
    let joined = fs::read_to_string(&record).expect("a record");
    fs::write(record, joined.replace(r#""evidence": []"#, r#""evidence": ["nitro-tpm"]"#)).expect("written");
    run("volume encrypt-root --dry-run --key data", 1, "fleet web");
    fs::write(
        machine.dir.join("etc/crypttab"),
        format!("data {}/data.img none luks,initramfs\n", machine.dir.display()),
    )
    .expect("written");
    run("boot install", 1, "fleet web");
}

#[test]
fn a_membership_that_ends_in_an_outage_is_no_lasting_refusal() {
    let scene = Scene::new(Account::Gcp, "--term 10s");
    let (net, machine) = (&scene.mesh.net, scene.start(1));
    ok(&machine, &scene.join("data.img"));
    net.kill(&[1, 2]);
    thread::sleep(Duration::from_millis((end(&machine) + 500).saturating_sub(wall_now().0)));
    let answer = machine.agent.run(format!("{ONE_ANSWER} {TEST}").split(' ')).expect("it runs");
    assert_eq!(answer.status, Some(5), "{}", answer.printed().value);
}

#[test]
fn a_renewal_settles_the_refusals_of_an_ended_member() {
    let scene = Scene::new(Account::Gcp, "--term 10s");
    let machine = scene.start(1);
    ok(&machine, &scene.join("data.img"));
    thread::sleep(Duration::from_millis((end(&machine) + 500).saturating_sub(wall_now().0)));
    scene.admin("fleet add web --claim sub=4711 --term 1h");
    fails(&machine, TEST, "token-claim");
    scene.admin(&scene.account.commands(&scene.mesh.net, "web").expect("files")[1]);
    ok(&machine, "renew");
    assert_eq!(scene.admin("why fleet:web")["refusals"], serde_json::json!([]));
}

#[test]
fn doctor_counts_the_pinned_custodians_and_reports_a_missing_configuration() {
    let scene = Scene::new(Account::Gcp, "");
    let machine = scene.start(1);
    let doctor =
        |line: &str| machine.agent.run(line.split(' ')).expect("it runs").printed().value["findings"].to_string();
    assert!(doctor("doctor").contains("doctor JOIN-FILE"));
    ok(&machine, &scene.account.join("web"));
    let (config, without) = (machine.dir.join("agent.toml"), |line: &&str| !line.starts_with("nodes"));
    let text = fs::read_to_string(&config).expect("a configuration");
    fs::write(&config, text.lines().filter(without).collect::<Vec<_>>().join("\n")).expect("written");
    assert!(doctor("doctor").contains("every node with a known address answers"), "the agent remembers the addresses");
    for (node, is_too_few) in [(2, false), (1, true)] {
        scene.mesh.net.kill(&[node]);
        assert_eq!(doctor("doctor ../../web.join").contains("may be too few"), is_too_few, "without node {node}");
    }
}
