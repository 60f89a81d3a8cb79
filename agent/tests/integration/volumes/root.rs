//! Tests interruptions of the commands that rebuild the initramfs, on a machine whose root is on a loop device. This
//! needs root.

use std::fs;
use std::process::Command;

use keymesh_wire::ids::KeyId;

use super::{Setup, opens};
use crate::support::{key, status, stderr};

/// Runs a script on a machine that uses the host's programs, and has its own root and `/boot`. Arguments: the agent's
/// directory, its program and the script.
///
/// In the script, `agent` is the agent. `cut_off` runs it until it rebuilds the initramfs, and clears `/run` as a power
/// cut does. `/rebuilt` has a line for each complete rebuild, and `fails STATUS` expects an exit status.
const MACHINE: &str = r#"
cd "$0"
truncate -s 120M disk
disk=$(losetup --find --show --partscan disk)
trap 'losetup --detach "$disk"' EXIT
addpart "$disk" 1 2048 32768
addpart "$disk" 2 34816 204800
mke2fs -q -t ext4 "${disk}p1"
mke2fs -q -t ext4 "${disk}p2" 60M
mkdir root
mount "${disk}p2" root
cd root
mkdir -p boot dev proc run sys usr tools ".$0"
mount "${disk}p1" boot
mount --bind "$0" ".$0"
mount --rbind -o ro /usr usr
for name in bin lib lib64 sbin; do ln -s "usr/$name" "$name"; done
for name in dev run usr/share; do mount -t tmpfs tmpfs "$name"; done
mount -t proc proc proc
mount -t sysfs sysfs sys
cp -a /dev/null /dev/random /dev/urandom "$disk" "${disk}p1" "${disk}p2" dev
mkdir -p dev/disk/by-uuid dev/disk/by-partuuid
ln -s "${disk}p1" dev/disk/by-uuid/boot
ln -s "${disk}p2" dev/disk/by-partuuid/root
for name in hook-functions hooks/keymesh scripts/local-top/cryptroot; do
    install -D /dev/null "usr/share/initramfs-tools/$name"
done
touch tools/keymesh-agent tools/update-initramfs
mount --bind "$1" tools/keymesh-agent
printf '#!/bin/sh\nif [ -n "$CUT" ]; then kill -9 $PPID; else echo >>/rebuilt; fi\n' >tools/update-initramfs
chmod 755 tools/update-initramfs
# The agent's `PATH` decides which program rebuilds the initramfs.
PATH=/tools:/usr/sbin:/usr/bin chroot . sh -exc '
    cd "$0"
    agent() { keymesh-agent --config agent.toml "$@"; }
    fails() { expected=$1 status=0; shift; "$@" || status=$?; [ $status = $expected ]; }
    cut_off() { fails 137 env CUT=1 keymesh-agent --config agent.toml "$@"; rm -rf /run/*; }
    eval "$1"' "$0" "$2"
"#;

fn on_machine(setup: &Setup, script: &str) {
    setup.agent.configure();
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", MACHINE]).arg(setup.agent.folder.path());
    let output = command.args([env!("CARGO_BIN_EXE_keymesh-agent"), script]).output().expect("it runs");
    assert_eq!(status(&output), 0, "{}", stderr(&output));
}

#[test]
fn a_repeated_preparation_of_the_root_hands_over_its_recovery_passphrase() {
    let setup = Setup::new();
    let (key, other) = (key(), KeyId::from_bytes([4; 32]));
    let script = format!(
        "encrypt='volume encrypt-root --key {key}'
        cut_off $encrypt --save /run/recovery
        fails 1 agent volume encrypt-root --key {other} --save /run/recovery
        echo dear >/run/letter
        fails 1 agent $encrypt --save /run/letter
        fails 1 agent $encrypt --save /boot/recovery
        cut_off $encrypt >shown
        cut_off $encrypt --save first
        cut_off $encrypt --save first
        [ ! -e /rebuilt ]
        agent $encrypt --save /run/recovery
        [ -e /rebuilt ]
        cp /run/recovery /var/lib/keymesh/encrypt-root/header .
        fails 1 agent $encrypt --save /run/another
        cut_off volume encrypt-root --undo
        agent volume encrypt-root --undo
        [ ! -e /var/lib/keymesh/encrypt-root ]"
    );
    on_machine(&setup, &script);
    let read = |name| fs::read(setup.agent.path(name)).expect("a passphrase");
    assert!(read("first") == read("recovery") && read("shown").trim_ascii() == read("recovery"));
    let header = fs::File::options().write(true).open(setup.agent.path("header"));
    header.and_then(|file| file.set_len(100 << 20)).expect("a header");
    assert!(opens(&setup.agent.path("header"), &read("recovery")));
}

#[test]
fn a_repeated_removal_rebuilds_the_initramfs_without_the_agent() {
    let script = "
        cut_off boot install
        agent boot install
        rm /rebuilt
        cut_off boot remove
        agent boot status | grep 'boot remove'
        agent boot remove
        rm /rebuilt
        agent boot remove
        [ ! -e /rebuilt ]
        [ -z \"$(ls -A /etc/initramfs-tools/conf.d)\" ]";
    on_machine(&Setup::new(), script);
}
