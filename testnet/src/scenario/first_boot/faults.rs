//! Cases in which something interrupts a machine: power cuts, a lost mesh and a revocation.
//!
//! They use Google Cloud's machines, which boot fastest because they have no cloud-init.

use std::fs;

use super::FirstBoot;
use super::member::Member;
use super::site::{Image, admin};
use super::workload::Service;
use crate::error::TestnetError;
use crate::guest::cloud_disks::Provider;
use crate::report::{Observed, Step};

/// The lines that the agent logs before its steps, in their order.
const STEPS: [&str; 5] = [
    "enrolling this machine",
    "formatting /dev/",
    "making the file system",
    "finishing the volume",
    "mounting /srv/data",
];

pub(super) const POWER_CUTS: Step<FirstBoot> = Step {
    name: "power-cuts",
    title: "The power fails at each of the agent's steps and after the first write: the disk is mounted, with the file",
    run: |scenario, report| {
        let (_, member) = scenario.launch("power-cuts", Image::complete(Provider::Gcp, Service::Disabled))?;
        member.machine.disks.add_data();
        let mut next = 0;
        while let Some(step) = STEPS.get(next) {
            member.boot("")?;
            member.wait_for(step)?;
            let shown = member.cut_power()?;
            // A short step can end before the cut, and the next boot does not repeat it.
            next = STEPS.iter().rposition(|step| shown.contains(step)).unwrap_or(next);
            report.say(format!("cut at `{}`", STEPS[next]));
            next += 1;
        }
        member.boot("")?;
        member.wait_for_file(report)?;
        member.cut_power()?;
        member.boot("")?;
        member.expect_service(report)
    },
};

const POLICY: &str = r#"@when_revoked("close")
@shared permit (principal, action == Action::"release", resource) when { context.launched_by == "fleet:recovery" };
"#;

const CLOSE: &str = "systemctl stop srv-data.mount\nkeymesh-agent volume close srv_data";

/// Checks that the volume is closed, and that systemd knows it.
const IS_CLOSED: &str = "test ! -e /dev/mapper/srv_data
if mountpoint /srv/data || systemctl is-active app.service systemd-cryptsetup@srv_data.service; then exit 1; fi";

/// Types the recovery passphrase at systemd's prompt, which needs a terminal.
const ANSWER: &str = r#": >/run/prompt
{
    until grep -qi passphrase /run/prompt; do sleep 1; done
    printf '%s\n' "$(cat recovery.txt)"
    until [ -e /dev/mapper/srv_data ]; do sleep 1; done
} | script --quiet --flush --command 'systemd-tty-ask-password-agent --query' /run/prompt >/dev/null"#;

pub(super) const RECOVERY: Step<FirstBoot> = Step {
    name: "recovery",
    title: "A closed volume opens again, also after a revocation; without the mesh, a recovery passphrase mounts it",
    run: |scenario, report| {
        let (mesh, member) = scenario.launch("recovery", Image::complete(Provider::Gcp, Service::Disabled))?;
        let policy = mesh.net.dir.join("closing.cedar");
        fs::write(&policy, POLICY).map_err(TestnetError::io("write", &policy))?;
        admin(mesh, "policy set default/recovery --file closing.cedar")?;
        member.machine.disks.add_data();
        member.boot("")?;
        member.expect_service(report)?;
        let (device, _) = member.volume()?;
        member.run(&format!(
            "recovery='keymesh-agent volume recovery --file {device} --save'
            if $recovery recovery.txt || $recovery /srv/data/recovery.txt; then exit 1; fi
            $recovery /run/recovery.txt; cp /run/recovery.txt ."
        ))?;

        member.run(&format!("{CLOSE}\n{IS_CLOSED}"))?;
        member.run("sleep 3; if grep ' cryptsetup: ' /proc/keys; then exit 1; fi")?;
        member.run("systemctl start srv-data.mount")?;
        expect_reopened(member, "after `volume close`", report)?;

        // The agent learns the policy's annotations with its first renewal.
        member.wait_for("the mesh confirms this machine's access to its keys")?;
        admin(mesh, "fleet revoke recovery --reason stolen")?;
        member.wait_for("its policy says `close`")?;
        // The volume stays closed only if systemd asks for its key again, instead of using a cached one.
        member.wait_for("the volume waits for its key")?;
        member.run(IS_CLOSED)?;
        member.expect_waiting(report)?;
        admin(mesh, "lift fleet:recovery")?;
        expect_reopened(member, "after the revocation was lifted", report)?;

        mesh.net.kill(&mesh.net.all());
        member.shut_down(report)?;
        member.boot("")?;
        // A shutdown also ends while the mount waits for the mesh.
        member.wait_for_prompt()?;
        member.shut_down(report)?;
        member.boot("")?;
        member.wait_for_prompt()?;
        member.expect_waiting(report)?;
        member.run(ANSWER)?;
        member.expect_service(report)?;
        mesh.net.start(&mesh.net.all()).map(drop)
    },
};

/// Waits until the service runs again in the same boot.
fn expect_reopened(member: &mut Member, when: &str, report: &mut Observed) -> Result<(), TestnetError> {
    member.wait_until("systemctl is-active app.service")?;
    member.run("mountpoint /srv/data\ntest -s /srv/data/file\ntest ! -e /var/lib/started-early")?;
    report.say(format!("the disk is mounted again {when}"));
    Ok(())
}
