//! Disks for services that a package has installed, with units and files of their own.

use keymesh_testnet::loop_device::LoopDevice;
use keymesh_testnet::packages;

use super::*;

/// Installs units that are parts of `db.service` in different spellings, and others that only resemble them.
const UNITS: &str = r#"cd /usr/lib/systemd/system
    mkdir pool.service.d
    printf '[Unit]\nPartOf=db.service\n' | tee db@.service >db.socket
    printf '[Unit]\r\n PartOf = web.service db.service\r\n' >pool.service.d/group.conf
    printf '[Unit]\n#PartOf=db.service\nPartOf=mariadb.service db-service\nAfter=db.service\n' >other.service"#;

/// Lets a file stand for the open volume, because the host may have no device mapper. Also creates a package's files.
const OPENS_FILE: &str = r#"mkdir -p /dev/mapper
    mount -t tmpfs tmpfs /dev/mapper
    ln -sf mke2fs /usr/sbin/mkfs.ext4
    mv /usr/sbin/cryptsetup /usr/sbin/cryptsetup.real
    printf '#!/bin/sh\ncase "$*" in *srv_data-new*) cat >/dev/null ;; *) exec cryptsetup.real "$@" ;; esac\n' |
        install /dev/stdin /usr/sbin/cryptsetup
    truncate -s 8M /dev/mapper/srv_data-new
    install -d -o 26 -g 27 -m 700 /srv/data /srv/data/base
    echo first | install -o 26 -g 27 -m 640 /dev/stdin /srv/data/base/.rows"#;

const IS_OFFERED: &str = "test -L /run/keymesh/disks/srv_data/disk";

fn empty_disk(machine: &Machine, name: &str) -> LoopDevice {
    let file = machine.cloud.dir.join(name);
    fs::write(&file, vec![0; 20 * MIB]).expect("written");
    LoopDevice::attach(&file).expect("a device")
}

/// Declares `/srv/data`, and returns what the agent printed.
fn declare(machine: &Machine, disk: &LoopDevice, options: &str) -> String {
    let (metadata, device) = (&machine.cloud.options()[1], disk.path().display());
    machine.run(&format!(
        "keymesh-agent {metadata} join web.join --no-block --disk {device} --mount /srv/data {options} 2>&1"
    ))
}

#[test]
fn the_hook_and_the_agent_hold_the_same_parts_of_a_service() {
    let scene = Scene::new(Account::Gcp, "--disk data --mount /srv/data --service db");
    let machine = Machine::start(&scene, 1);
    machine.run(UNITS);
    let held_after = |script: &str| {
        machine.run(script);
        machine.run("find /etc/systemd/system -name keymesh-srv_data.conf | cut -d / -f 5 | LC_ALL=C sort | xargs")
    };
    let parts = "db.service.d db@.service.d pool.service.d\n";
    assert_eq!(held_after("sh web.user-data"), parts);
    assert_eq!(held_after("rm /etc/systemd/system/*/keymesh-srv_data.conf; sh /etc/keymesh/setup"), parts);

    machine.run(r#"sed -i '2i case "$*" in *failed*"db@*.service"*) echo db@1.service loaded failed ;; esac' /usr/sbin/systemctl"#);
    machine.refuses("keymesh-agent status", "db@1.service, which uses /srv/data, has failed");
    machine.run(r#"sed -i '2i case "$*" in *=Result*) exec echo success ;; esac' /usr/sbin/systemctl"#);
    assert!(!machine.run("keymesh-agent status 2>&1 || true").contains("has failed"), "it only waits for its next run");
    let alias = r#"2i case "$*" in *=Id*db.service) exec echo real.service ;; *active*real.service*) echo real.service ;; esac"#;
    machine
        .run(&format!("sed -i '{alias}' /usr/sbin/systemctl; sh /etc/keymesh/setup; grep 'stop -- real' /run/calls"));
    machine.run("cp /usr/lib/systemd/system/{db@,later}.service");
    machine.refuses("keymesh-agent status", "later.service does not wait for /srv/data");

    assert_eq!(
        held_after("keymesh-agent join web.join --no-block --disk gcp:data --mount /srv/data 2>/run/said"),
        "\n"
    );
    assert!(machine.run("cat /run/said").contains("drops --service db.service, --grow;"));
}

#[test]
fn only_the_first_file_system_gets_the_files_of_the_image() {
    let scene = Scene::new(Account::Gcp, "");
    let machine = Machine::start(&scene, 1);
    let [disk, other] = ["disk", "other"].map(|name| empty_disk(&machine, name));
    let in_volume = |script: &str| {
        machine.run(&format!("mount /dev/mapper/srv_data-new /mnt; trap 'umount /mnt' EXIT; (cd /mnt; {script})"))
    };
    machine.run(OPENS_FILE);
    let (metadata, device) = (&machine.cloud.options()[1], disk.path().display());
    machine.refuses(
        &format!("keymesh-agent {metadata} join web.join --disk {device} --mount /srv/data"),
        "add --copy-files",
    );
    assert!(declare(&machine, &disk, "").contains("the mount hides its files"), "a boot is never refused");
    declare(&machine, &disk, "--copy-files");

    machine
        .prepare_until("exec 7>>/srv/data/base/.rows; grep -qs 'stop that program' /run/keymesh/disks/srv_data/state");
    let unfinished = fs::read(disk.path()).expect("read");
    machine.run("printf '#!/bin/sh\necho half >$4/half; exit 1' | install /dev/stdin /usr/sbin/cp");
    machine.waits_because("cp failed");
    machine.run("rm /usr/sbin/cp");
    machine.prepare_until(IS_OFFERED);
    let copied = in_volume("ls; stat -c '%u:%g %a' . base/.rows; cat base/.rows; echo second >base/.rows");
    assert_eq!(copied, "base\nlost+found\n26:27 700\n26:27 640\nfirst\n");

    // A backup of the header brings the mark back.
    overwrite(&disk, 0, &unfinished);
    machine.prepare_until(IS_OFFERED);
    assert_eq!(in_volume("cat base/.rows"), "second\n");

    for (replacement, options, files) in
        [(&disk, "", "lost+found\n"), (&other, "", "lost+found\n"), (&disk, "--temporary-disk", "base\nlost+found\n")]
    {
        overwrite(replacement, 0, &vec![0; 20 * MIB]);
        declare(&machine, replacement, &format!("--copy-files {options}"));
        machine.prepare_until(IS_OFFERED);
        assert_eq!(in_volume("ls"), files);
        assert_eq!(machine.run("keymesh-agent status").contains("starts empty"), options.is_empty());
    }
    assert_eq!(machine.run("cat /srv/data/base/.rows"), "first\n");
}

#[test]
fn the_originals_are_deleted_once_their_copy_is_mounted() {
    let scene = Scene::new(Account::Gcp, "");
    let machine = Machine::start(&scene, 1);
    let disk = empty_disk(&machine, "disk");
    machine.run(OPENS_FILE);
    declare(&machine, &disk, "--copy-files");
    machine.prepare_until(IS_OFFERED);
    machine
        .run("test -f /srv/data/base/.rows; mount -t tmpfs /dev/mapper/srv_data /srv/data; echo copy >/srv/data/rows");
    machine
        .run("rm -rf /run/keymesh; keymesh-agent disk prepare srv_data; test ! -e /etc/keymesh/disks/srv_data.copied");
    assert_eq!(machine.run("cat /srv/data/rows; umount /srv/data; ls -A /srv/data"), "copy\n");
}

#[test]
fn a_successor_asks_for_a_disk_with_half_a_copy_and_repeats_the_copy() {
    packages::ensure("mkfs.xfs", "xfsprogs").expect("installed");
    let scene = Scene::new(Account::Gcp, "");
    for (number, kind) in [(1, "ext4"), (3, "xfs")] {
        let [first, successor] = [number, number + 1].map(|number| Machine::start(&scene, number));
        let disk = empty_disk(&first, "disk");
        for machine in [&first, &successor] {
            machine.run(&format!("{OPENS_FILE}; truncate -s 300M {kind}; ln -sf $PWD/{kind} /dev/mapper/srv_data-new"));
            declare(machine, &disk, &format!("--copy-files --file-system {kind}"));
        }
        first.run("ln -s /bin/false /usr/sbin/cp");
        first.waits_because("cp failed");
        successor.waits_because("keymesh approve");
        scene.admin(&format!("approve {}", successor.cloud.instance));
        successor.prepare_until(IS_OFFERED);
        let found =
            successor.run(&format!("blkid -p -o value -s LABEL {kind}; mount {kind} /mnt; cat /mnt/base/.rows"));
        assert_eq!(found, "first\n");
        first.run("ls /etc/keymesh/agent.disks/*.formatting; keymesh-agent disk forget /srv/data");
        assert_eq!(first.run("ls /etc/keymesh/agent.disks"), "", "the disk has data if it returns");
    }
}

#[test]
fn a_failed_growth_only_warns() {
    let scene = Scene::new(Account::Gcp, "");
    let machine = Machine::start(&scene, 1);
    let disk = empty_disk(&machine, "disk");
    machine.run(OPENS_FILE);
    declare(&machine, &disk, "");
    machine.prepare_until(IS_OFFERED);
    machine.run(
        "cd /dev/mapper; mv srv_data-new srv_data; truncate -s 24M srv_data; mount -t tmpfs $PWD/srv_data /srv/data
         ln -sf /bin/false /usr/sbin/resize2fs",
    );
    for options in ["", "--grow"] {
        declare(&machine, &disk, options);
        let said = machine.run("keymesh-agent disk prepare srv_data; keymesh-agent status");
        assert!(said.contains("/srv/data is mounted") && said.contains("cannot grow") != options.is_empty(), "{said}");
    }
}

#[test]
fn admins_hear_of_doubtful_options_and_of_user_data_that_stays_outdated() {
    let scene = Scene::new(Account::Azure, "--disk lun0 --new-disk --mount /srv/data");
    let warnings = |options: &str| scene.admin(&format!("fleet file web {options}"))["command_warnings"].to_string();
    let said = warnings("--disk lun0 --mount /mnt --disk lun1 --mount /var/lib/cloud --service dbus");
    for part in ["temporary disk", "uses /var/lib/cloud", "needs dbus.service", "drops --mount /srv/data, --new-disk"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert!(scene.admin("fleet file web --encrypt-root")["user_data_advice"].to_string().contains("Amazon Linux"));
    fs::write(scene.mesh.net.dir.join("web.user-data"), "I2Nsb3VkLWJvb3Rob29r\n").expect("written");
    assert!(warnings("").contains("web.user-data is NOT updated"));
}
