//! Machines declare their disks. They are mount namespaces with their own `/etc`, in which a script records the calls of
//! `systemctl`. The scenario `first-boot` has the real systemd.

mod packaged;

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use keymesh_testnet::manual;

use super::new_disks::{MIB, overwrite, random, random_disk};
use super::*;

/// Sets up the machine, which ends when its input does. Argument: the agent.
const MACHINE: &str = r#"
    mount -t tmpfs tmpfs /run
    for folder in /etc /usr; do
        mkdir -p "/run/layers$folder/new" "/run/layers$folder/work"
        mount -t overlay overlay -o "lowerdir=$folder,upperdir=/run/layers$folder/new,workdir=/run/layers$folder/work" "$folder"
    done
    truncate -s 8M /run/srv.img
    mke2fs -q /run/srv.img
    mount -o loop /run/srv.img /srv
    rm -rf /etc/keymesh /etc/fstab /etc/crypttab /usr/sbin/mkfs.ext4
    mkdir -p /run/systemd/system
    for file in system-generators/systemd-cryptsetup-generator system/keymesh-disk@.service; do
        install -D /dev/null "/usr/lib/systemd/$file"
    done
    printf '#!/bin/sh\necho "$*" >>/run/calls\n[ "$1" != show ] || echo not-found\n[ "$1" != is-active ]\n' >/usr/sbin/systemctl
    chmod 755 /usr/sbin/systemctl
    # No volume gets finished, whether or not this kernel can open one.
    ln -s /bin/false /usr/sbin/mkfs.ext4
    ln -s /bin/true /usr/sbin/apt-get
    ln -s /bin/true /usr/sbin/dpkg
    ln -s "$0" /usr/sbin/keymesh-agent
    echo ready
    exec cat
"#;

struct Machine {
    cloud: FleetMachine,
    shell: Tool,
    keeper: Child,
}

impl Machine {
    fn start(scene: &Scene, number: u32) -> Self {
        let (cloud, mut command) = (scene.start(number), Command::new("unshare"));
        command.args(["-m", "sh", "-ec", MACHINE]).arg(&scene.mesh.net.binaries.agent).current_dir(&scene.mesh.net.dir);
        let mut keeper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a namespace");
        let ready = BufReader::new(keeper.stdout.take().expect("a pipe")).lines().next();
        assert_eq!(ready.and_then(Result::ok).as_deref(), Some("ready"));
        let enter =
            [&format!("--target={}", keeper.id()), "--mount", "--wd", "env", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"];
        Self {
            shell: scene.program(&cloud, "nsenter").with(enter).with(["KEYMESH_NO_DEFAULT_ADDRESSES=1", "bash", "-ec"]),
            cloud,
            keeper,
        }
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let answer = self.shell.run([script]).expect(script);
        assert!(answer.succeeded(), "{script}: {}", answer.stderr);
        String::from_utf8_lossy(&answer.stdout).into_owned()
    }

    #[track_caller]
    fn refuses(&self, script: &str, cause: &str) {
        let answer = self.shell.run([script]).expect(script);
        assert!(!answer.succeeded() && answer.stderr.contains(cause), "{script}: {}", answer.stderr);
    }

    /// Runs the service of the disk at `/srv/data` until a condition is true.
    #[track_caller]
    fn prepare_until(&self, condition: &str) {
        self.run(&format!(
            "rm -rf /run/keymesh; keymesh-agent disk prepare srv_data & trap 'kill $!' EXIT
             until {condition}; do [ $SECONDS -lt {} ]; sleep 0.1; done",
            TIMEOUT.as_secs()
        ));
    }

    /// Runs the service until `keymesh-agent status` would give this reason.
    #[track_caller]
    fn waits_because(&self, reason: &str) {
        self.prepare_until(&format!("grep -qsE '{reason}' /run/keymesh/disks/srv_data/state"));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        drop(self.keeper.stdin.take());
        let _ = self.keeper.wait();
    }
}

impl Scene {
    /// Waits until `keymesh status` warns of this machine's unformatted disk, or of none.
    #[track_caller]
    fn until_unformatted(&self, machine: Option<&str>) {
        let waited = self.mesh.net.wait("the warning about unformatted disks", TIMEOUT, || {
            let status = self.admin("status");
            let found =
                status["conditions"].as_array().into_iter().flatten().find(|one| one["code"] == "unformatted-disks");
            let named = found.and_then(|found| text(&found["what"]).rsplit(' ').next());
            Ok(if named == machine { Ok(()) } else { Err(format!("{found:?}")) })
        });
        waited.expect("a true status");
    }
}

/// Returns the command of the README that starts like this, without its comment.
fn in_readme(start: &str) -> String {
    let page = manual::read("../../README.md").replace("\\\n", "");
    let line = page.lines().find(|line| line.starts_with(start)).expect(start);
    line.split(" #").next().unwrap_or_default().trim_start_matches("keymesh ").to_owned()
}

#[test]
fn the_commands_of_the_readme_declare_disks() {
    let scene = Scene {
        mesh: ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh"),
        account: aws(),
    };
    let [trust, _] = scene.account.commands(&scene.mesh.net, "web").expect("files");
    scene.admin(&trust.replace("trust aws", "trust aws-prod"));
    let (member, join) =
        (Machine::start(&scene, 1), scene.account.join("web").replace("../..", &scene.mesh.net.dir.to_string_lossy()));
    let added = scene.admin(&in_readme("keymesh fleet add"));
    assert_eq!(added["role_policy"]["Statement"][0]["Action"], "sts:GetWebIdentityToken");
    member.run("bash web.user-data; sh /etc/keymesh/setup");
    member.refuses("touch /srv/data/file", "not permitted");
    assert!(member.run("cat /run/calls").contains("start --no-block -- srv-data.mount\n"));
    assert!(member.run("cat /etc/fstab").starts_with("/dev/mapper/srv_data /srv/data "));

    // The stand-ins have other addresses than the cloud's services.
    let options = join.split(" --").skip(1).map(|option| format!("--{}", option.replace(' ', "=")));
    let options = options.chain([member.cloud.options()[1].clone()]).map(|option| format!(" --agent-option={option}"));
    scene.admin(&(in_readme("keymesh fleet add") + &options.collect::<String>()));
    member.run("bash web.user-data; sh /etc/keymesh/setup");
    member.waits_because("aws:sdf does not exist");
    let status: Value = serde_json::from_str(&member.run("keymesh-agent --json status")).expect("JSON");
    assert_eq!((&status["fleet"]["name"], &status["disks"][0]["mounted"]), (&"web".into(), &false.into()));
    assert!(text(&status["disks"][0]["waits"]).contains("aws:sdf"), "{status}");
    assert!(member.run("keymesh-agent status").contains("app.service, which /srv/data is to start, does not exist"));
    let calls = member.run(": >/run/calls; bash web.user-data; sh /etc/keymesh/setup; cat /run/calls");
    assert!(!calls.contains("restart") && !calls.contains("daemon-reload"), "a later boot changes nothing: {calls}");

    let single = Machine::start(&scene, 2);
    scene.admin("evidence trust --join-tokens");
    // This tenant has other keyrings, so no command creates the default one.
    scene.admin("keyring create default/keys --class quorum");
    scene.admin(&in_readme("keymesh machine add"));
    single.run(&format!("{} --no-block", in_readme("keymesh-agent join")));
    single.waits_because("aws:sdf does not exist");
    let disk = random_disk(&single.cloud.dir.join("disk"));
    let (metadata, device) = (&single.cloud.options()[1], disk.path().display());
    single.run(&format!("keymesh-agent {metadata} join db-1.join --disk {device} --mount /srv/data --no-block"));
    single.waits_because("disk format /srv/data");
    scene.until_unformatted(Some("join:db-1"));
    let why = scene.mesh.net.cli_as("admin").run(["--tenant", "acme", "why", "db-1"]).expect("it runs").printed().value;
    assert!(why["next"].to_string().contains("disk format"), "{why}");
    scene.admin(&in_readme("keymesh revoke"));
    scene.until_unformatted(None);
    single.run("keymesh-agent disk forget /srv/data; touch /srv/data/file; ! grep srv /etc/fstab /etc/crypttab");
}

#[test]
fn systemd_gets_only_a_finished_volume_and_needs_no_mesh_for_that() {
    let scene = Scene::new(Account::Gcp, "");
    let machine = Machine::start(&scene, 1);
    let disk = random_disk(&machine.cloud.dir.join("disk"));
    let device = disk.path().display();
    let join = format!("keymesh-agent {} join web.join --disk {device} --mount /srv/data", machine.cloud.options()[1]);
    machine.refuses(&join.replace(&device.to_string(), "/dev/nvme1n1"), "another disk after a restart");
    machine.refuses(&join, "--new-disk");
    machine.run("test ! -e /etc/fstab -a ! -e /srv/data");

    machine.run(&format!("{join} --no-block"));
    machine.refuses(&join.replace("/srv/data", "/srv/other"), "is declared for /srv/data");
    let other_name = join.replace("/srv/data", "/srv/other").replace("/dev/", "/dev/../dev/");
    machine.refuses(&other_name, "is declared for /srv/data");
    machine.waits_because("disk format /srv/data");
    machine.run(&format!("{join} --no-block --new-disk"));
    let is_marked = format!("cryptsetup luksDump {device} | grep keymesh-first-use");
    machine.waits_because("mkfs.ext4|cryptsetup");
    machine.run(&format!("{is_marked}; test ! -L /run/keymesh/disks/srv_data/disk"));

    // A power cut comes after `cryptsetup` has wiped the header's area.
    overwrite(&disk, 0, &vec![0; 16 * MIB]);
    machine.waits_because("mkfs.ext4|cryptsetup");
    machine.run(&format!("{is_marked}; cryptsetup token remove --token-id 2 {device}"));
    let finished = fs::read(disk.path()).expect("read");
    machine.prepare_until("test -L /run/keymesh/disks/srv_data/disk");

    overwrite(&disk, 0, &random(16 * MIB));
    machine.waits_because("only a person");
    machine.refuses("keymesh-agent disk format /srv/data", "--yes");
    scene.until_unformatted(Some(&machine.cloud.instance));
    machine.run(&format!("keymesh-agent disk format /srv/data --yes; {is_marked}"));
    machine.refuses("keymesh-agent disk format /srv/data --yes", "already a LUKS volume");
    scene.until_unformatted(None);

    overwrite(&disk, 0, &finished);
    scene.mesh.net.kill(&scene.mesh.net.all());
    machine.prepare_until(&format!("test \"$(readlink /run/keymesh/disks/srv_data/disk)\" = {device}"));
}

#[test]
fn user_data_follows_its_join_file_and_is_refused_for_disks_that_move() {
    let scene = Scene::new(Account::Gcp, "--disk google-data --new-disk --mount /srv/data");
    let read = |ending: &str| fs::read_to_string(scene.mesh.net.dir.join(format!("web.{ending}"))).expect(ending);
    assert_eq!(scene.admin("fleet file web")["user_data_changed"], false);
    let before = read("user-data");
    scene.admin("fleet add web --keyring default/other");
    assert!(read("user-data") != before && read("user-data").contains(&read("join")));
    assert!(read("user-data").contains("--disk gcp:data --mount /srv/data"));

    let admin = scene.mesh.net.cli_as("admin").working_in(&scene.mesh.net.dir).with(["--tenant", "acme"]);
    let refused = admin.run("fleet add web --shared".split(' ')).expect("it runs");
    assert!(
        refused.status == Some(2) && format!("{}{}", refused.printed().value, refused.stderr).contains("--new-disk")
    );
    scene.admin("fleet add web --shared --disk data --mount /srv/data");
    assert!(!read("user-data").contains("--new-disk"));
}
