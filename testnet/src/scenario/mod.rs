//! Scenarios on real processes, each with its own steps.
//!
//! A scenario is one file with a type for the state that its steps share. That type implements [`ScenarioSteps`], which
//! names the scenario, its nodes and its steps in order. Add a line to [`ALL`] to list and run it. [`scenario_mesh`]
//! has what most scenarios need: users, a tenant, a root, keys, and instances that request them.

pub(crate) mod altered_audit;
pub mod appliance;
pub mod approvals;
pub(crate) mod backup_units;
pub mod bastion;
pub mod boot;
pub mod clients;
pub mod confidential;
pub(crate) mod confidential_image;
pub mod continuous_backup;
pub(crate) mod copied_folder;
pub mod copies;
pub(crate) mod custody_changes;
pub(crate) mod custody_kills;
pub mod evidence;
pub(crate) mod first_boot;
pub(crate) mod half_a_year;
pub mod halt;
pub(crate) mod hardware_root;
pub(crate) mod keys_in_memory;
pub mod logins;
pub(crate) mod long_cut;
pub(crate) mod lost_audit;
pub(crate) mod lost_custodians;
pub(crate) mod lying_custodian;
pub(crate) mod old_keys;
pub mod packages;
pub mod planned;
pub mod pods;
pub(crate) mod post_quantum;
pub(crate) mod provider_only;
pub mod recovery;
pub(crate) mod replace_root;
pub mod restore;
pub(crate) mod restored_backup;
pub(crate) mod scenario_mesh;
pub mod sealers;
pub mod teams;
pub mod tenant_file;
pub mod turnover;
pub mod upgrade;
pub(crate) mod volumes;
pub(crate) mod workers;

use crate::error::TestnetError;
use crate::report::{Runner, Step, StepFailed};
use crate::testnet::Testnet;
use crate::topology::Place;

/// The steps of a scenario, with the state that they share.
pub trait ScenarioSteps: Sized + 'static {
    /// Its name on the command line.
    const NAME: &'static str;
    /// A one-line description.
    const ABOUT: &'static str;
    const PLACES: &'static [Place];
    /// Programs of the operating system that it needs, each with its Debian package.
    const NEEDS: &'static [(&'static str, &'static str)] = &[];
    const STEPS: &'static [Step<Self>];
    /// The number of initial steps that prepare the cases. Each later step is a case that can run alone. `None` if
    /// there are no cases.
    const PREPARES: Option<usize> = None;

    /// Creates the state for a mesh whose nodes are not started yet.
    fn new(net: Testnet) -> Self;

    /// Returns the mesh in the state after the last step.
    fn into_net(self) -> Testnet;
}

/// The mesh after a scenario, and the result.
pub(crate) type ScenarioResult = (Testnet, Result<(), StepFailed>);

/// A scenario without the type of its state.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    pub places: &'static [Place],
    /// Programs of the operating system that it needs, each with its Debian package.
    pub needs: &'static [(&'static str, &'static str)],
    /// The name and the title of every step.
    pub steps: fn() -> Vec<(&'static str, &'static str)>,
    /// Runs it on a mesh whose nodes are not started yet. Returns the mesh, which keeps running, and the result.
    pub run: fn(Testnet, &mut Runner) -> ScenarioResult,
    /// The names of the cases that can run alone.
    pub cases: fn() -> Vec<&'static str>,
    /// Like `run`, but runs only the cases with these names.
    pub run_cases: fn(Testnet, &mut Runner, &[String]) -> ScenarioResult,
}

impl Scenario {
    /// Creates the scenario for a type of state.
    pub const fn of<S: ScenarioSteps>() -> Self {
        Self {
            name: S::NAME,
            about: S::ABOUT,
            places: S::PLACES,
            needs: S::NEEDS,
            steps: steps::<S>,
            run: run_all::<S>,
            cases: cases::<S>,
            run_cases: run_cases::<S>,
        }
    }
}

/// All scenarios except the demo, which has its own options.
pub const ALL: &[Scenario] = &[
    Scenario::of::<provider_only::ProviderOnly>(),
    Scenario::of::<custody_changes::CustodyChanges>(),
    Scenario::of::<custody_kills::CustodyKills>(),
    Scenario::of::<restored_backup::RestoredBackup>(),
    Scenario::of::<copied_folder::CopiedFolder>(),
    Scenario::of::<restore::Restore>(),
    Scenario::of::<continuous_backup::ContinuousBackup>(),
    Scenario::of::<lying_custodian::LyingCustodian>(),
    Scenario::of::<old_keys::OldKeys>(),
    Scenario::of::<lost_custodians::LostCustodians>(),
    Scenario::of::<recovery::Recovery>(),
    Scenario::of::<post_quantum::PostQuantum>(),
    Scenario::of::<half_a_year::HalfAYear>(),
    Scenario::of::<turnover::Turnover>(),
    Scenario::of::<replace_root::ReplaceRoot>(),
    Scenario::of::<lost_audit::LostAudit>(),
    Scenario::of::<altered_audit::AlteredAudit>(),
    Scenario::of::<long_cut::LongCut>(),
    Scenario::of::<teams::Teams>(),
    Scenario::of::<halt::Halt>(),
    Scenario::of::<approvals::Approvals>(),
    Scenario::of::<copies::Copies>(),
    Scenario::of::<evidence::Evidence>(),
    Scenario::of::<confidential::Confidential>(),
    Scenario::of::<clients::Clients>(),
    Scenario::of::<logins::Logins>(),
    Scenario::of::<tenant_file::TenantFile>(),
    Scenario::of::<pods::Pods>(),
    Scenario::of::<volumes::Volumes>(),
    Scenario::of::<workers::Workers>(),
    Scenario::of::<keys_in_memory::KeysInMemory>(),
    Scenario::of::<sealers::Sealers>(),
    Scenario::of::<hardware_root::HardwareRoot>(),
    Scenario::of::<upgrade::Upgrade>(),
    Scenario::of::<bastion::Bastion>(),
    Scenario::of::<planned::Planned>(),
    Scenario::of::<boot::Boot>(),
    Scenario::of::<first_boot::FirstBoot>(),
    Scenario::of::<packages::Packages>(),
    Scenario::of::<backup_units::BackupUnits>(),
    Scenario::of::<appliance::Appliance>(),
    Scenario::of::<confidential_image::ConfidentialImage>(),
];

/// Returns the scenario with this name.
///
/// # Errors
/// [`TestnetError::Unexpected`] with the existing names.
pub fn find(name: &str) -> Result<&'static Scenario, TestnetError> {
    ALL.iter().find(|scenario| scenario.name == name).ok_or_else(|| {
        let names: Vec<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        TestnetError::Unexpected(format!("there is no scenario `{name}`; available: demo, {}", names.join(", ")))
    })
}

fn steps<S: ScenarioSteps>() -> Vec<(&'static str, &'static str)> {
    S::STEPS.iter().map(|step| (step.name, step.title)).collect()
}

fn run_all<S: ScenarioSteps>(net: Testnet, runner: &mut Runner) -> ScenarioResult {
    run_steps(net, runner, &S::STEPS.iter().collect::<Vec<_>>())
}

fn cases<S: ScenarioSteps>() -> Vec<&'static str> {
    S::PREPARES.map_or_else(Vec::new, |first| S::STEPS[first..].iter().map(|step| step.name).collect())
}

fn run_cases<S: ScenarioSteps>(net: Testnet, runner: &mut Runner, chosen: &[String]) -> ScenarioResult {
    let first = S::PREPARES.unwrap_or(S::STEPS.len());
    let steps =
        S::STEPS.iter().enumerate().filter(|(at, step)| *at < first || chosen.iter().any(|name| name == step.name));
    run_steps(net, runner, &steps.map(|(_, step)| step).collect::<Vec<_>>())
}

fn run_steps<S: ScenarioSteps>(net: Testnet, runner: &mut Runner, steps: &[&Step<S>]) -> ScenarioResult {
    let mut scenario = S::new(net);
    let result = runner.run(&mut scenario, steps);
    (scenario.into_net(), result)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_of_scenarios_and_steps_are_unique_and_descriptions_have_one_line() {
        let names: BTreeSet<_> = ALL.iter().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), ALL.len());
        assert!(!names.contains("demo"));
        for scenario in ALL {
            assert!(!scenario.about.is_empty() && !scenario.about.contains('\n'), "{}", scenario.name);
            let steps = (scenario.steps)();
            let apart: BTreeSet<_> = steps.iter().map(|(name, _)| name).collect();
            assert_eq!(apart.len(), steps.len(), "{}", scenario.name);
            assert_eq!(find(scenario.name).map(|found| found.name).ok(), Some(scenario.name));
        }
        assert!(find("nothing").is_err_and(|error| error.to_string().contains("provider-only")));
    }
}
