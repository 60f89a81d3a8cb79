//! First boots: from the user data of `keymesh fleet add` to a mounted disk and a running service.
//!
//! Every step after the first is an independent case with its own fleet and machine, which `--case` runs alone. Boots
//! are slow in an emulator, so each cloud gets one kind of restart. With `--keep`, the last machine keeps running.

mod faults;
mod member;
mod reencryption;
mod roots;
mod site;
mod stock_images;
mod successors;
mod tickets;
mod workload;

use std::fs;
use std::thread;
use std::time::Duration;

use member::Member;
use site::{Image, Launch, Site};
use workload::Service;

use super::ScenarioSteps;
use super::scenario_mesh::ScenarioMesh;
use crate::error::{TestnetError, promised};
use crate::guest;
use crate::guest::cloud_disks::Provider;
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_NODES};

/// Replaces systemd's time-outs of 90 seconds during an outage. With less, an emulator's disks can be too late.
const SHORT_TIMEOUT: Duration = Duration::from_secs(45);

/// The number of bytes by which a disk grows.
const GROWTH: u64 = 16 << 20;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct FirstBoot {
    mesh: ScenarioMesh,
    site: Option<Site>,
    /// The machine of the current case.
    member: Option<Member>,
}

impl ScenarioSteps for FirstBoot {
    const NAME: &'static str = "first-boot";
    const ABOUT: &'static str = "a fleet's user data leads to a mounted disk in each cloud, at every boot; needs root";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = guest::NEEDS;
    const PREPARES: Option<usize> = Some(1);
    const STEPS: &'static [Step<Self>] = &[
        MESH,
        LAUNCH,
        AWS,
        GCP,
        AZURE,
        faults::POWER_CUTS,
        faults::RECOVERY,
        reencryption::REENCRYPTION,
        successors::APPROVALS,
        successors::INHERITANCE,
        tickets::TERRAFORM,
        tickets::ANSIBLE,
        roots::ROOTS,
        stock_images::DEBIAN,
        stock_images::RHEL,
        stock_images::REFUSAL,
    ];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), site: None, member: None }
    }

    fn into_net(self) -> Testnet {
        let mut net = self.mesh.net;
        if let Some(site) = self.site {
            let instructions = site.instructions();
            net.keep_running(site, instructions);
        }
        if let Some(member) = self.member {
            let instructions = member.instructions();
            net.keep_running(member, instructions);
        }
        net
    }
}

impl FirstBoot {
    /// Ends the previous machine, adds a fleet, and creates a machine with its user data, which is still switched off.
    fn launch(&mut self, fleet: &str, image: Image) -> Result<(&ScenarioMesh, &mut Member), TestnetError> {
        let (mesh, site) = self.clear()?;
        let member = site.launch(mesh, fleet, image, Launch::default())?;
        Ok((&self.mesh, self.member.insert(member)))
    }

    /// Ends the previous machine, and returns what launches others.
    fn clear(&mut self) -> Result<(&ScenarioMesh, &mut Site), TestnetError> {
        self.member = None;
        Ok((&self.mesh, self.site.as_mut().ok_or_else(|| TestnetError::Unexpected("the mesh does not exist".into()))?))
    }
}

const MESH: Step<FirstBoot> = Step {
    name: "mesh",
    title: "Three nodes and a server for packages run in a network without a route out",
    run: |scenario, _| {
        scenario.site = Some(Site::start(&mut scenario.mesh)?);
        Ok(())
    },
};

/// Checks that `doctor` notices a failed cluster, although the service that groups it stays active.
const DOCTOR: &str = r#"keymesh-agent doctor
systemctl kill --signal KILL $unit
until systemctl is-failed $unit; do sleep 1; done
systemctl is-active postgresql.service
if keymesh-agent doctor >findings; then exit 1; fi
grep "$unit.*has failed" findings
systemctl start $unit"#;

const LAUNCH: Step<FirstBoot> = Step {
    name: "launch",
    title: "AWS: cloud-init runs the user data, an EBS volume with random bytes comes late, and PostgreSQL stores a row",
    run: |scenario, report| {
        let (_, member) = scenario.launch("web", Image::complete(Provider::Aws, Service::PostgreSql))?;
        first_boot(member, report)?;
        member.run(DOCTOR).map(drop)
    },
};

const AWS: Step<FirstBoot> = Step {
    name: "aws",
    title: "AWS: the service reads its file after a restart with renumbered and grown disks",
    run: |scenario, report| {
        let (_, member) = scenario.launch("aws", Image::complete(Provider::Aws, Service::Disabled))?;
        first_boot(member, report)?;
        let (device, size) = member.volume()?;
        member.shut_down(report)?;
        member.machine.disks.grow_data(GROWTH)?;
        let other = member.machine.disks.add_other();
        let read_other = || fs::read(&other).map_err(TestnetError::io("read", &other));
        let untouched = read_other()?;
        member.boot("")?;
        member.expect_service(report)?;
        let (new_device, new_size) = member.volume()?;
        promised!(new_device != device, "the data disk is still {device}");
        promised!(new_size == size + GROWTH, "the volume had {size} bytes, and now has {new_size}");
        promised!(read_other()? == untouched, "a disk that is not declared was changed");
        report.say(format!("{device} with {size} bytes became {new_device} with {new_size}"));
        Ok(())
    },
};

const GCP: Step<FirstBoot> = Step {
    name: "gcp",
    title: "Google Cloud: a startup script installs the missing programs, and the service reads its file after a restart",
    run: |scenario, report| {
        let image = Image { has_programs: false, ..Image::complete(Provider::Gcp, Service::Disabled) };
        let (_, member) = scenario.launch("gcp", image)?;
        first_boot(member, report)?;
        member.shut_down(report)?;
        member.boot("")?;
        member.expect_service(report)
    },
};

const AZURE: Step<FirstBoot> = Step {
    name: "azure",
    title: "Azure: the machine restarts while the mesh is down for longer than systemd's time-outs, and mounts later",
    run: |scenario, report| {
        let (mesh, member) = scenario.launch("azure", Image::complete(Provider::Azure, Service::Enabled))?;
        first_boot(member, report)?;
        member.shut_down(report)?;
        mesh.net.kill(&mesh.net.all());
        let seconds = SHORT_TIMEOUT.as_secs();
        member.boot(&format!(
            "systemd.default_device_timeout_sec={seconds} systemd.default_timeout_start_sec={seconds}"
        ))?;
        member.wait_for_prompt()?;
        thread::sleep(SHORT_TIMEOUT + Duration::from_secs(10));
        member.expect_waiting(report)?;
        member.run("systemctl is-active cloud-final.service")?;
        mesh.net.start(&mesh.net.all())?;
        member.expect_service(report)
    },
};

/// Boots a new machine, attaches its data disk once the agent waits for it, and waits for the service.
fn first_boot(member: &mut Member, report: &mut Observed) -> Result<(), TestnetError> {
    member.boot("")?;
    member.wait_for("attach the disk")?;
    member.expect_waiting(report)?;
    member.attach_data()?;
    member.expect_service(report)?;
    let disk = member.disk_status()?;
    promised!(disk["mounted"] == true && disk["waits"].is_null(), "the agent's status shows {disk}");
    Ok(())
}
