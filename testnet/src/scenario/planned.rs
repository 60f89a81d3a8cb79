//! Meshes from `keymesh plan` lose everything that their plans say they survive, and then one node more.
//!
//! Each case starts its own mesh from a file of answers in `testnet/plans`.

use std::fs;

use super::ScenarioSteps;
use crate::error::TestnetError;
use crate::planned::{self, PlannedMesh, SHORT_LEASE};
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::Place;

/// The programs, and the directory for the meshes.
#[derive(Debug)]
pub(crate) struct Planned {
    net: Testnet,
}

impl ScenarioSteps for Planned {
    const NAME: &'static str = "planned";
    const ABOUT: &'static str = "planned meshes lose everything that they should survive, and then one node more";
    const PLACES: &'static [Place] = &[];
    const STEPS: &'static [Step<Self>] = &[THREE_CLOUDS, OWN_HALLS, SERVICE_PROVIDER, ONE_CLOUD];
    const PREPARES: Option<usize> = Some(0);

    fn new(net: Testnet) -> Self {
        Self { net }
    }

    fn into_net(self) -> Testnet {
        self.net
    }
}

impl Planned {
    /// Plans and starts a mesh from these answers, and causes the failures.
    fn test(&self, name: &str, answers: &str, report: &mut Observed) -> Result<(), TestnetError> {
        let file = self.net.dir.join(format!("{name}.toml"));
        fs::write(&file, answers).map_err(TestnetError::io("write", &file))?;
        let plan = planned::read(&self.net.binaries, &file)?;
        plan.committees.iter().for_each(|committee| report.say(format!("custodians: {committee}")));
        let dir = self.net.dir.join(name);
        let mut planned = PlannedMesh::start(self.net.binaries.clone(), plan, Some(&dir), SHORT_LEASE)?;
        planned.mesh.net.extent = self.net.extent;
        (planned::SURVIVED.run)(&mut planned, report)?;
        (planned::ONE_MORE.run)(&mut planned, report)
    }
}

const THREE_CLOUDS: Step<Planned> = Step {
    name: "three-clouds",
    title: "Five nodes in three clouds, any one of which can fail",
    run: |scenario, report| scenario.test("three-clouds", include_str!("../../plans/three-clouds.toml"), report),
};

const OWN_HALLS: Step<Planned> = Step {
    name: "own-halls",
    title: "Custodians in three halls of the tenant's own data centre, and a node in a cloud that serves machines there",
    run: |scenario, report| scenario.test("own-halls", include_str!("../../plans/own-halls.toml"), report),
};

const SERVICE_PROVIDER: Step<Planned> = Step {
    name: "service-provider",
    title: "A service provider and its customer, each with a committee that the root key needs",
    run: |scenario, report| {
        scenario.test("service-provider", include_str!("../../plans/service-provider.toml"), report)
    },
};

const ONE_CLOUD: Step<Planned> = Step {
    name: "one-cloud",
    title: "Three zones of a single cloud, which the admins accept by name",
    run: |scenario, report| scenario.test("one-cloud", include_str!("../../plans/one-cloud.toml"), report),
};
