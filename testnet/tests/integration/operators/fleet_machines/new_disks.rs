//! A new encrypted disk of a cloud reads as random bytes, and so does a volume without its header.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use keymesh_testnet::loop_device::LoopDevice;

use super::*;

pub(super) const MIB: usize = 1 << 20;

pub(super) fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    getrandom::fill(&mut bytes).expect("random bytes");
    bytes
}

/// Attaches a disk with random bytes. By chance, they have the magic number of ext4.
pub(super) fn random_disk(file: &Path) -> LoopDevice {
    let mut bytes = random(20 * MIB);
    bytes[1080..1082].copy_from_slice(b"\x53\xef");
    fs::write(file, bytes).expect("written");
    LoopDevice::attach(file).expect("a device")
}

pub(super) fn overwrite(disk: &LoopDevice, at: usize, bytes: &[u8]) {
    let file = File::options().write(true).open(disk.path()).expect("the device");
    file.write_all_at(bytes, at as u64).and_then(|()| file.sync_all()).expect("written");
}

/// Asserts that a command fails for this cause, and leaves the disk as it is.
#[track_caller]
fn keeps(disk: &LoopDevice, machine: &FleetMachine, line: &str, cause: &str) {
    let before = fs::read(disk.path()).expect("read");
    fails(machine, line, cause);
    assert!(fs::read(disk.path()).expect("read") == before, "{line} has changed the disk");
}

#[test]
fn random_bytes_are_formatted_only_once_and_only_if_the_disk_is_declared_as_new() {
    let scene = Scene::new(Account::Gcp, "");
    let (machine, other) = (&scene.start(1), &scene.start(2));
    let disk = &random_disk(&machine.dir.join("disk"));
    let plain = scene.join(&disk.path().to_string_lossy());
    let new = format!("{plain} --new-disk");
    keeps(disk, machine, &plain, "--new-disk");
    let key = ok(machine, &new)["key"].clone();
    let formatted = fs::read(disk.path()).expect("read");
    assert_eq!((&ok(machine, &new)["key"], scene.versions(&key)), (&key, 1));

    // Even a machine that has never seen the disk refuses the remains of a volume.
    overwrite(disk, 0, &random(16 * 1024));
    overwrite(disk, 20 * 1024, &random(512));
    keeps(disk, other, &new, "LUKS");
    overwrite(disk, 0, &vec![0; 16 * MIB]);
    keeps(disk, other, &new, "only a person");
    overwrite(disk, 0, &random(16 * MIB));
    keeps(disk, machine, &new, "only a person");
    overwrite(disk, 18 * MIB, &[b'x'; 512]);
    keeps(disk, other, &new, "nothing was changed");
    overwrite(disk, 0, &formatted);
    ok(machine, &new);

    // The last attempts exceed the daily limit of versions.
    for _ in 0..5 {
        overwrite(disk, 0, &random(20 * MIB));
        assert_eq!(ok(machine, &format!("{plain} --temporary-disk"))["key"], key);
    }
    assert_eq!(scene.versions(&key), 4);
}

#[test]
fn a_reinstalled_machine_never_formats_random_bytes() {
    let scene = Scene::new(Account::Gcp, "");
    scene.admin("evidence trust --join-tokens");
    let added = scene.admin("machine add rack-7 --own-keys default/web --out rack.join");
    let (first, reinstalled) = (scene.start(1), scene.start(2));
    let [joined, unwanted] =
        ["data", "old"].map(|disk| ok(&first, &format!("join ../../rack.join --size 20M --disk {disk}.img")));
    scene.admin(&format!("key destroy {}", text(&unwanted["key"])));
    let agent = joined["enrolment"]["agent"].clone();
    scene.admin(&format!(
        "machine add {} --own-keys default/web --replace={} --out new.join",
        text(&added["instance"]),
        text(&agent)
    ));
    let disk = random_disk(&first.dir.join("disk"));
    let line = format!("join ../../new.join --new-disk --temporary-disk --disk {}", disk.path().display());
    keeps(&disk, &reinstalled, &line, "only a person");

    let line = "join ../../new.join --size 20M --disk data.img";
    let key = ok(&reinstalled, line)["key"].clone();
    assert_ne!(key, joined["key"], "the earlier volume keeps its key");

    // No assignment helps the owner of a destroyed key.
    scene.admin(&format!("key destroy {}", text(&key)));
    let advice = reinstalled.agent.run(line.split(' ')).expect("it runs").printed().value.to_string();
    assert!(advice.contains("keymesh why") && !advice.contains("key assign"), "{advice}");
}

#[test]
fn a_member_joins_again_in_a_read_only_directory() {
    let scene = Scene::new(Account::Gcp, "");
    let (machine, line) = (scene.start(1), scene.join("../data.img"));
    let key = ok(&machine, &line)["key"].clone();
    let script = r#"mount --bind -o ro "$PWD" "$PWD"; cd "$PWD"; exec "$@""#;
    let agent = scene.program(&machine, "unshare").with(["-m", "sh", "-ec", script, "sh"]);
    let agent = agent.with([&scene.mesh.net.binaries.agent]).with(["--json"]).with(machine.options());
    assert_eq!(agent.json(line.split(' ')).expect("it joins").value["key"], key);
}

#[test]
fn a_machine_waits_for_the_approval_of_its_fleet() {
    let scene = Scene::new(Account::Gcp, "");
    let (machine, dir) = (scene.start(1), &scene.mesh.net.dir);
    // The file of a fleet that is only proposed names no fleet that the custodians know.
    let file = fs::read_to_string(dir.join("web.join")).expect("a file");
    fs::write(dir.join("late.join"), file.replace(r#""name":"web""#, r#""name":"late""#)).expect("written");
    fails(&machine, "join ../../late.join", "no-fleet");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| ok(&machine, "--wait 5min join ../../late.join"));
        let refusals =
            || scene.admin("audit --kind enrolment --decision refused")["records"].as_array().map_or(0, Vec::len);
        let before = refusals();
        while refusals() == before && !waiting.is_finished() {}
        let [_, add] = scene.account.commands(&scene.mesh.net, "late").expect("files");
        scene.admin(&add.replace("--out late.join", "--out other.join --keyring default/web"));
        assert_eq!(waiting.join().expect("it joins")["enrolment"]["fleet"], "late");
    });
}
