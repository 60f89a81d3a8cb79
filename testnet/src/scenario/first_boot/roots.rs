//! The case in which two machines from an image like Ubuntu's encrypt their roots.

use std::thread;
use std::time::Duration;

use super::member::Member;
use super::site::{Image, Launch};
use super::workload::Service;
use super::{FirstBoot, stock_images};
use crate::error::{TestnetError, promised};
use crate::fleet::Account;
use crate::guest::cloud::{Stock, serve_addresses};
use crate::guest::cloud_disks::Provider;
use crate::metadata::wall_now;
use crate::report::{Observed, Step};

const TERM: Duration = Duration::from_secs(60);

/// Checks that only the mesh's key opens the root. Prints the id of that key, and the digest of the volume key.
const ENCRYPTED: &str = r#"test "$(findmnt --noheadings --output SOURCE /)" = /dev/mapper/root
test ! -e /var/lib/keymesh/encrypt-root
cryptsetup luksDump /dev/nvme0n1p1 >/run/header
test "$(grep -c ': luks2$' /run/header)" = 2
if grep -i -e reencrypt -e keymesh-disk /run/header; then exit 1; fi
cryptsetup luksDump --dump-json-metadata /dev/nvme0n1p1 | tr -d ' ' >/run/header
grep -o -m 1 'key_[0-9a-f]\{8,\}' /run/header
grep '"digest":' /run/header"#;

/// The number of the instance that runs the snapshot.
const THIEF: u32 = 1_000;

pub(super) const ROOTS: Step<FirstBoot> = Step {
    name: "roots",
    title: "Two machines encrypt their roots before their services start, get no key of the other, and boot after their terms; a snapshot does not",
    run: |scenario, report| {
        let ((mesh, site), image) =
            (scenario.clear()?, Image { stock: Stock::Ubuntu, ..Image::complete(Provider::Gcp, Service::Disabled) });
        let (_dhcp, options) = (serve_addresses(&mesh.net.dir)?, &format!("--encrypt-root --term {}s", TERM.as_secs()));
        let mut first = site.launch(mesh, "roots", image, Launch { options, instance: None })?;
        let of_first = encrypt(&mut first, report)?;
        let mut second = site.launch(mesh, "roots", image, Launch { options, instance: None })?;
        let of_second = encrypt(&mut second, report)?;
        promised!(of_first.iter().zip(&of_second).all(|(one, other)| one != other), "both have {of_first:?}");
        thread::sleep(TERM);
        for (member, [own, _], [other, _]) in
            [(&mut first, &of_first, &of_second), (&mut second, &of_second, &of_first)]
        {
            member.boot("")?;
            report.say(member.wait_for("keymesh: member of fleet roots until")?);
            member.expect_service(report)?;
            member.run(&format!(
                "keymesh-agent key get {own} --reveal >/dev/null\nstatus=0\nkeymesh-agent key get {other} --reveal || status=$?\n\
                 test $status = 1"
            ))?;
            member.shut_down(report)?;
        }

        // The snapshot names the address of the first machine's metadata service, so another instance has to answer there.
        let mut copy = site.launch(mesh, "roots", image, Launch { options, instance: None })?;
        copy.machine.disks.copy_system_of(&first.machine.disks)?;
        let address = first.identity().metadata_address();
        drop(first);
        let _other = Account::Gcp.start_at(&mesh.net, THIEF, wall_now(), address)?;
        copy.boot("")?;
        report.say(format!("a snapshot on another instance: {}", copy.wait_for("this disk is a copy")?));
        promised!(!copy.cut_power()?.contains("has its key"), "the snapshot has booted");
        Ok(())
    },
};

/// Lets a new machine encrypt its root, and shuts it down. Returns its key, and the digest of its volume key.
fn encrypt(member: &mut Member, report: &mut Observed) -> Result<[String; 2], TestnetError> {
    member.machine.disks.add_data();
    member.boot("")?;
    member.wait_for("restarting this machine")?;
    promised!(!member.shown()?.contains("the service reads"), "the service ran before the restart");
    member.follow_restart()?;
    member.expect_service(report)?;
    let shown = member.shown()?;
    let [encrypted, started] = ["only the mesh opens it", "the service reads"].map(|text| shown.find(text));
    promised!(encrypted.is_some() && encrypted < started, "the service started before the root was encrypted");
    stock_images::expect_full_root(member, report)?;
    let said = member.run(ENCRYPTED)?;
    let (key, digest) = said.trim().split_once('\n').unwrap_or_default();
    member.shut_down(report)?;
    Ok([key, digest].map(str::to_owned))
}
