//! Cases in which a data disk outlives first its machine's system disk, and then the machine.

use super::FirstBoot;
use super::member::Member;
use super::site::{Image, Launch, admin};
use super::workload::Service;
use crate::error::{TestnetError, promised};
use crate::guest::cloud_disks::Provider;
use crate::report::{Observed, Step};
use crate::scenario::scenario_mesh::ScenarioMesh;

pub(super) const APPROVALS: Step<FirstBoot> = Step {
    name: "approvals",
    title: "A file survives a new system disk and a new instance, each after an admin's decision",
    run: |scenario, report| {
        replace_twice(scenario, ("approvals", ""), report, |mesh, member, waits| {
            member.wait_for(waits)?;
            admin(mesh, &format!("approve {}", member.identity().instance)).map(drop)
        })
    },
};

pub(super) const INHERITANCE: Step<FirstBoot> = Step {
    name: "inheritance",
    title: "The file survives both without a person, after five minutes of silence each",
    run: |scenario, report| {
        replace_twice(scenario, ("inheritance", "--inherit-after 5m"), report, |_, _, _| Ok(()))?;
        let records = admin(&scenario.mesh, "audit --kind transfer")?.value.to_string();
        promised!(records.contains("takes over from"), "the audit log names no previous owner: {records}");
        let previous =
            records.split("takes over from ").last().and_then(|rest| rest.split(',').next()).unwrap_or_default();
        let net = &scenario.mesh.net;
        let revoked =
            net.cli_as("admin").run(["--tenant", "acme", "machine", "revoke", previous, "--reason", "replaced"])?;
        let said = String::from_utf8_lossy(&revoked.stdout);
        promised!(
            said.contains("has inherited its key"),
            "the revocation names no successor: {said}{}",
            revoked.stderr
        );
        Ok(())
    },
};

/// `decide` gets each new machine, with the text that shows that it waits.
fn replace_twice(
    scenario: &mut FirstBoot,
    (fleet, options): (&str, &str),
    report: &mut Observed,
    decide: impl Fn(&ScenarioMesh, &mut Member, &str) -> Result<(), TestnetError>,
) -> Result<(), TestnetError> {
    let ((mesh, site), image) = (scenario.clear()?, Image::complete(Provider::Gcp, Service::Disabled));
    let mut member = site.launch(mesh, fleet, image, Launch { options, instance: None })?;
    member.machine.disks.add_data_of(None)?;
    member.boot("")?;
    member.expect_service(report)?;
    for (is_same_instance, waits) in [(true, "system disk is replaced"), (false, "keymesh approve gcp:")] {
        member.wait_until("cryptsetup luksDump /dev/sda | grep keymesh-disk")?;
        member.shut_down(report)?;
        let instance = is_same_instance.then(|| member.identity().clone());
        let mut next = site.launch(mesh, fleet, image, Launch { options, instance })?;
        next.take_disk(&member)?;
        member = next;
        member.boot("")?;
        decide(mesh, &mut member, waits)?;
        member.expect_service(report)?;
    }
    scenario.member = Some(member);
    Ok(())
}
