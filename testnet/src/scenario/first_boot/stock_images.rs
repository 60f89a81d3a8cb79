//! Cases in which PostgreSQL runs on an encrypted data disk below an encrypted root, on guests like the clouds' images.
//!
//! These consoles do not show the journal, so each awaited line is one that a cloud would show.

use super::member::Member;
use super::site::{Image, Launch, admin};
use super::workload::Service;
use super::{FirstBoot, GROWTH};
use crate::error::{TestnetError, promised};
use crate::guest::cloud::{ROOT_PARTITION, Stock, serve_addresses};
use crate::guest::cloud_disks::Provider;
use crate::report::{Observed, Step};

const RESTARTS: &str = "restarting this machine";

/// Checks that the root is a volume, and that less than 20 MiB of its partition and of the disk are unused.
const FULL_ROOT: &str = r#"test "$(findmnt --noheadings --output SOURCE /)" = /dev/mapper/root
mountpoint -q /boot
test ! -e /etc/growroot-disabled
disk=/dev/$(lsblk --nodeps --noheadings --output PKNAME $partition)
unused=$(lsblk --bytes --raw --output TYPE,SIZE $disk | awk '$1 == "disk" { n += $2 } $1 == "part" { n -= $2 } END { print int(n / 2^20) }')
blocks=$({ xfs_growfs -n / || dumpe2fs -h /dev/mapper/root; } 2>&1 | sed -nE 's/^(data .* blocks=|Block count: *)([0-9]+).*/\2/p')
size=$((blocks * 4096 >> 20))
unused=$((unused + ($(blockdev --getsize64 $partition) >> 20) - size))
echo "the root has $size MiB; $unused MiB of the disk are headers or unused"
test $unused -lt 20"#;

/// Checks that the files have the labels that the policy wants, and that it would deny PostgreSQL nothing on the new disk.
const LABELS: &str = r#"set -x
selinuxenabled
grep postgresql_t /proc/$(head -n 1 $mount/17/main/postmaster.pid)/attr/current
stat -c %C $mount | grep postgresql_db_t
test -z "$(restorecon -nvR $mount)"
journalctl --boot --output cat | grep 'avc: *denied' >denials || true
if grep -e 'scontext=[^ ]*postgresql_t.*tcontext=[^ ]*\(unlabeled_t\|postgresql_db_t\)' denials; then exit 1; fi"#;

pub(super) const DEBIAN: Step<FirstBoot> = Step {
    name: "debian",
    title: "Like Debian's image: the grown root shrinks despite a power cut; a row survives a larger disk and a new machine",
    run: |scenario, report| keep_row(scenario, ("debian", Stock::Debian), report),
};

pub(super) const RHEL: Step<FirstBoot> = Step {
    name: "rhel",
    title: "Like RHEL's image: XFS grows after its encryption, and files keep their labels; a row survives in the same way",
    run: |scenario, report| keep_row(scenario, ("rhel", Stock::Rhel), report),
};

pub(super) const REFUSAL: Step<FirstBoot> = Step {
    name: "refusal",
    title: "A machine whose disk is no larger than its image says so on its console, and keeps PostgreSQL stopped",
    run: |scenario, report| {
        let (mesh, site) = scenario.clear()?;
        let member = site.launch(mesh, "small", Image { spare_bytes: 0, ..image(Stock::Debian) }, with_root())?;
        let member = scenario.member.insert(member);
        member.boot("")?;
        member.wait_for("1 GB larger than the image")?;
        report.say(member.wait_for("cannot encrypt the root")?);
        member.run("if systemctl is-active $unit; then exit 1; fi").map(drop)
    },
};

fn image(stock: Stock) -> Image {
    Image { stock, ..Image::complete(Provider::Aws, Service::PostgreSql) }
}

fn with_root() -> Launch<'static> {
    Launch { options: "--encrypt-root", instance: None }
}

fn keep_row(
    scenario: &mut FirstBoot,
    (fleet, stock): (&str, Stock),
    report: &mut Observed,
) -> Result<(), TestnetError> {
    let (mesh, site) = scenario.clear()?;
    let _dhcp = serve_addresses(&mesh.net.dir)?;
    let [first, successor] = [(); 2].map(|()| site.launch(mesh, fleet, image(stock), with_root()));
    let (mesh, first, mut successor) = (&scenario.mesh, scenario.member.insert(first?), successor?);
    first.machine.disks.add_data();
    first.boot("")?;
    follow_restart(first)?;
    if stock == Stock::Debian {
        first.wait_for("writing the shrunk root")?;
        promised!(!first.cut_power()?.contains("there is room"), "the power was cut too late");
        first.boot("")?;
        follow_restart(first)?;
    }
    expect_database(first, stock, report)?;
    restart_with_larger_disk(first, report)?;

    first.wait_until("cryptsetup luksDump /run/keymesh/disks/$volume/disk | grep keymesh-disk")?;
    mesh.net.kill(&mesh.net.all());
    first.run("systemctl stop $mount\nkeymesh-agent volume close $volume\nsystemctl start --no-block $mount")?;
    first.wait_until("grep 'too few nodes answer' /run/keymesh/disks/$volume/state")?;
    first.wait_for("too few nodes answer")?;
    first.expect_waiting(report)?;
    first.shut_down(report)?;
    mesh.net.start(&mesh.net.all())?;

    successor.take_disk(first)?;
    let successor = scenario.member.insert(successor);
    successor.boot("")?;
    for _ in 0..if stock == Stock::Debian { 2 } else { 1 } {
        follow_restart(successor)?;
    }
    successor.wait_for("keymesh approve aws:")?;
    admin(mesh, &format!("approve {}", successor.identity().instance))?;
    expect_database(successor, stock, report)
}

fn follow_restart(member: &mut Member) -> Result<(), TestnetError> {
    member.wait_for(RESTARTS)?;
    member.follow_restart()
}

fn expect_database(member: &mut Member, stock: Stock, report: &mut Observed) -> Result<(), TestnetError> {
    member.expect_service(report)?;
    expect_full_root(member, report)?;
    member.run("test $(grep -c 'starting PostgreSQL' /var/log/postgresql/*.log) = 1\nkeymesh-agent doctor")?;
    // The check of the packages shows that neither the shrink nor the encryption has changed a file.
    member.run(
        "cd /; cat var/lib/dpkg/info/*.md5sums | grep '  usr/s\\?bin/' | md5sum --check --quiet --ignore-missing",
    )?;
    if stock == Stock::Rhel { member.run(LABELS).map(drop) } else { Ok(()) }
}

pub(super) fn expect_full_root(member: &mut Member, report: &mut Observed) -> Result<(), TestnetError> {
    report.say(member.run(&format!("partition=/dev/disk/by-partuuid/{ROOT_PARTITION}\n{FULL_ROOT}"))?.trim());
    Ok(())
}

fn restart_with_larger_disk(member: &mut Member, report: &mut Observed) -> Result<(), TestnetError> {
    const SIZE: &str = "$(findmnt --bytes --noheadings --output SIZE $mount)";
    let before = member.run(&format!("echo {SIZE}"))?;
    member.shut_down(report)?;
    member.machine.disks.grow_data(2 * GROWTH)?;
    member.boot("")?;
    member.expect_service(report)?;
    member.run(&format!("test {SIZE} -gt $(({} + {GROWTH}))", before.trim())).map(drop)
}
