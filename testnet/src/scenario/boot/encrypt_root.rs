//! Machines whose roots are encrypted in place.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::{Boot, START, TIMEOUT, opened};
use crate::error::{TestnetError, promised};
use crate::guest::Family;
use crate::guest::image::ROOT_RUNS;
use crate::guest::machine::Boot as How;
use crate::guest::plain::{Kernels, Plain};
use crate::packages;
use crate::report::{Observed, Step};

impl Boot {
    /// Runs a script on a machine that prepares the encryption of its root. ENCRYPT in the script stands for the
    /// command. Returns the file with the recovery passphrase, which the script must write to `/run/recovery`.
    fn prepare(&self, machine: &Plain, script: &str, report: &mut Observed) -> Result<PathBuf, TestnetError> {
        let doors = self.doors()?;
        let (metadata, nodes) = doors.split_last().ok_or(TestnetError::Unexpected("there are no doors".into()))?;
        let nodes: String = nodes.iter().map(|node| format!(" --node {node}")).collect();
        let key = &self.root_key;
        let encrypt = format!("keymesh-agent{nodes} --metadata {metadata} volume encrypt-root --key {key}");
        let script = format!("exec 3>&1 >&2\n{}\ncat /run/recovery >&3", script.replace("ENCRYPT", &encrypt));
        let prepared = machine.run_inside(&script)?;
        prepared.stderr.lines().for_each(|line| report.say(line));
        let recovery = self.mesh.net.dir.join("recovery");
        fs::write(&recovery, &prepared.stdout).map_err(TestnetError::io("write", &recovery))?;
        Ok(recovery)
    }
}

pub(crate) const REMOVED: Step<Boot> = Step {
    name: "removed",
    title: "`encrypt-root --undo` and `boot remove` undo everything: the machine boots as before, without the agent",
    run: |scenario, report| {
        let machine = scenario.with_builder(|builder| builder.build_plain(Family::InitramfsTools, Kernels::Apart))?;
        let script = "
            image=$(ls /boot/initrd.img-*)
            ENCRYPT --save /run/recovery
            lsinitramfs $image | grep encrypt-root/plan
            keymesh-agent volume encrypt-root --undo
            keymesh-agent boot status
            if lsinitramfs $image | grep encrypt-root/; then exit 1; fi
            echo 'data UUID=55555555-5555-4555-8555-555555555555 none luks,initramfs' >/etc/crypttab
            keymesh-agent boot install
            lsinitramfs $image | grep agent.key
            rm /etc/crypttab
            keymesh-agent boot remove
            if lsinitramfs $image | grep -e keymesh-agent -e agent.key; then exit 1; fi";
        scenario.prepare(&machine, script, report)?;
        machine.load()?;
        let mut guest = scenario.boot(&machine.image, &How::default())?;
        opened(&mut guest, report)?;
        guest.wait_for(&format!("{ROOT_RUNS} on /dev/vda1"), Duration::ZERO)?;
        promised!(guest.agent_lines().is_empty(), "the agent is still installed");
        Ok(())
    },
};

/// Does what the service `keymesh-encrypt-root` does, shows the progress, and verifies files. These guests run no
/// systemd.
const RESUME_ENCRYPTION: &str = "
    mount /boot
    keymesh-agent volume encrypt-root --go-on &
    while kill -0 $! && ! keymesh-agent boot status | grep '^the root' | tee /dev/console | grep -q ' 100 %'; do sleep 1; done
    wait $! && sha256sum --quiet -c /root/sums && echo guest: all is encrypted
    umount /boot
    mount -o remount,ro /
";

pub(crate) const ENCRYPT_ROOT: Step<Boot> = Step {
    name: "encrypt-root",
    title: "The root of a running machine is encrypted in place, and the power fails halfway",
    run: |scenario, report| {
        let machine = scenario.with_builder(|builder| builder.build_plain(Family::InitramfsTools, Kernels::Apart))?;
        let recovery = scenario.prepare(
            &machine,
            "find /usr/lib /etc/keymesh -type f -print0 | xargs -0 sha256sum >/root/sums\n\
             if ENCRYPT --save /boot/recovery; then exit 1; fi\n\
             ENCRYPT --save /run/recovery",
            report,
        )?;
        machine.load()?;

        let resume = [START, RESUME_ENCRYPTION].concat();
        let how = How { script: &resume, ..How::default() };
        let mut guest = scenario.boot(&machine.image, &how)?;
        opened(&mut guest, report)?;
        let is_halfway = |shown: &str| {
            let done =
                shown.lines().rev().find_map(|line| line.split_once("runs: ")?.1.split(' ').next()?.parse::<u8>().ok());
            done.filter(|percent| *percent >= 30)
        };
        let (until, waiting) = (Instant::now() + TIMEOUT, guest.waiting("30 % of the encryption", TIMEOUT));
        let percent = loop {
            match is_halfway(&guest.shown()) {
                Some(percent) => break percent,
                None if Instant::now() > until => {
                    guest.wait_for("30 % done", Duration::ZERO)?;
                }
                None => thread::sleep(Duration::from_millis(50)),
            }
        };
        drop(waiting);
        guest.cut_power();
        promised!(percent < 100, "the encryption was complete before the power was cut");
        machine.opens_with(&recovery)?;
        report.say(format!("power cut at {percent} %: the recovery passphrase opens the disk"));

        let mut guest = scenario.boot(&machine.image, &how)?;
        opened(&mut guest, report)?;
        // An emulated machine needs minutes to build a new initramfs.
        guest.wait_for("guest: all is encrypted", TIMEOUT * 3)?;
        guest.wait_for_end(TIMEOUT)?;
        report.say("the next boot completed the encryption, and all files are unchanged");
        machine.opens_with(&recovery)?;
        machine.load()?;
        let mut guest = scenario.boot(&machine.image, &How::default())?;
        opened(&mut guest, report)
    },
};

/// Kills the agent when it runs the given program of the operating system.
const KILL_AT_PROGRAM: &str = "
    cut_off() {
        printf '#!/bin/sh\\nkill -9 $PPID\\n' >/run/cut
        chmod 755 /run/cut
        program=$(command -v $1)
        shift
        mount --bind /run/cut $program
        status=0
        \"$@\" || status=$?
        [ $status = 137 ]
        umount $program
    }
";

pub(crate) const CLOUD_IMAGE: Step<Boot> = Step {
    name: "cloud-image",
    title: "On a typical cloud image, /boot moves to a partition that GRUB reads, and the root is encrypted",
    run: |scenario, report| {
        let machine = scenario.with_builder(|builder| builder.build_plain(Family::InitramfsTools, Kernels::Inside))?;
        let script = "if ENCRYPT --save /run/recovery; then exit 1; fi; echo none >/run/recovery";
        scenario.prepare(&machine, script, report)?;
        machine.enlarge(600)?;
        // Kill the agent while GRUB is being installed.
        let script = "cut_off grub-install ENCRYPT --save /run/recovery; echo none >/run/recovery";
        scenario.prepare(&machine, &[KILL_AT_PROGRAM, script].concat(), report)?;
        let script = "
            findmnt /boot
            ENCRYPT --save /run/first
            cut_off update-initramfs keymesh-agent volume encrypt-root --undo
            ENCRYPT --save /run/recovery";
        let recovery = scenario.prepare(&machine, &[KILL_AT_PROGRAM, script].concat(), report)?;

        let mut guest = scenario.boot(&machine.image, &How { by_loader: true, ..How::default() })?;
        opened(&mut guest, report)?;
        guest.wait_for(&format!("{ROOT_RUNS} on /dev/mapper/root"), Duration::ZERO)?;
        guest.cut_power();
        machine.opens_with(&recovery)
    },
};

pub(crate) const DRACUT: Step<Boot> = Step {
    name: "dracut",
    title: "With dracut, an ext4 root is shrunk and becomes a volume, which opens again after a power cut",
    run: |scenario, report| {
        let machine = scenario.with_builder(|builder| builder.build_plain(Family::Dracut, Kernels::Apart))?;
        // This machine has no boot loader, so the agent reads the arguments of the running kernel.
        let script = format!(
            "echo root=/dev/vda1 >/run/arguments
            mount --bind /run/arguments /proc/cmdline
            if ENCRYPT --save /run/recovery; then exit 1; fi
            echo '{}' >/run/arguments
            ENCRYPT --save /run/recovery",
            machine.image.arguments
        );
        let recovery = scenario.prepare(&machine, &script, report)?;
        machine.load()?;
        for _ in 0..2 {
            let mut guest = scenario.boot(&machine.image, &How::default())?;
            opened(&mut guest, report)?;
            guest.wait_for(&format!("{ROOT_RUNS} on /dev/mapper/root"), Duration::ZERO)?;
            guest.cut_power();
        }
        machine.opens_with(&recovery)
    },
};

const OVMF: &str = "/usr/share/ovmf/OVMF.fd";

pub(crate) const UEFI: Step<Boot> = Step {
    name: "uefi",
    title: "With dracut, UEFI and XFS, /boot moves, the whole root is encrypted, and the next initramfs opens it",
    run: |scenario, report| {
        for (file, package) in
            [("mkfs.xfs", "xfsprogs"), ("mkfs.vfat", "dosfstools"), ("mcopy", "mtools"), (OVMF, "ovmf")]
        {
            packages::ensure(file, package)?;
        }
        let machine = scenario.with_builder(|builder| builder.build_plain(Family::Dracut, Kernels::InsideXfs))?;
        // This is enough for /boot, but not for the header.
        machine.enlarge(520)?;
        let script = "ENCRYPT --save /run/recovery 2>&1 | grep 'XFS cannot shrink'; echo none >/run/recovery";
        scenario.prepare(&machine, script, report)?;
        machine.enlarge(80)?;
        let script =
            "find /usr/bin /etc/keymesh -type f -print0 | xargs -0 sha256sum >/root/sums\nENCRYPT --save /run/recovery";
        let recovery = scenario.prepare(&machine, script, report)?;

        let how = How { by_loader: true, firmware: Some(Path::new(OVMF)), ..How::default() };
        let mut guest =
            scenario.boot(&machine.image, &How { script: &[START, RESUME_ENCRYPTION].concat(), ..how.clone() })?;
        opened(&mut guest, report)?;
        guest.wait_for(&format!("{ROOT_RUNS} on /dev/mapper/root"), Duration::ZERO)?;
        guest.wait_for("guest: all is encrypted", TIMEOUT * 3)?;
        guest.wait_for_end(TIMEOUT)?;
        machine.opens_with(&recovery)?;
        opened(&mut scenario.boot(&machine.image, &how)?, report)
    },
};
