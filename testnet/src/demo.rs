//! The demo: from an empty directory to a mesh that released keys, was partitioned, revoked an instance, crashed, and
//! was audited.
//!
//! Each step checks what it shows. An observation that contradicts a promise fails the step and ends the demo. The
//! steps name the invariants that they show (I1 to I11). Where a lease must expire, the demo uses a lease of a few
//! seconds, as the step mentions.

mod audit;
mod begin;
mod crash;
mod custodians;
mod keys;
mod partition;
mod placement;
mod refusals;

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::error::{TestnetError, promised};
use crate::instance::Instance;
use crate::report::Step;
use crate::setup::Tenant;
use crate::testnet::{TIMEOUT, Testnet};

/// The zones of the three clouds.
const AWS: &str = "aws/eu-west-1a";
const GCP: &str = "gcp/europe-west4-b";
const AZURE: &str = "azure/westeurope-1";

/// Lease time in seconds where the demo waits until the lease expires.
const SHORT_LEASE: u64 = 8;

/// A deliberate mistake, which proves that the demo detects errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sabotage {
    /// Omit the revocation on the majority's side.
    Revoke,
    /// Alter a record in the audit log of a running node before the chains are verified.
    Audit,
    /// Omit the zone from the policy.
    Deny,
    /// Keep one zone partitioned while digests are compared.
    Digest,
}

impl Sabotage {
    /// Returns the step that must detect it.
    pub fn noticed_by(self) -> &'static str {
        match self {
            Self::Revoke => "revoke-majority",
            Self::Audit => "audit",
            Self::Deny => "refused",
            Self::Digest => "heal",
        }
    }
}

impl FromStr for Sabotage {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "revoke" => Ok(Self::Revoke),
            "audit" => Ok(Self::Audit),
            "deny" => Ok(Self::Deny),
            "digest" => Ok(Self::Digest),
            _ => Err("expected revoke, audit, deny or digest".to_owned()),
        }
    }
}

/// State that the steps share.
#[derive(Debug)]
pub struct DemoState {
    pub net: Testnet,
    sabotage: Option<Sabotage>,
    tenants: BTreeMap<&'static str, Tenant>,
    ids: BTreeMap<&'static str, String>,
    instances: BTreeMap<&'static str, Instance>,
}

impl DemoState {
    /// Creates the state for a mesh whose nodes are not started yet.
    pub fn new(net: Testnet, sabotage: Option<Sabotage>) -> Self {
        Self { net, sabotage, tenants: BTreeMap::new(), ids: BTreeMap::new(), instances: BTreeMap::new() }
    }

    fn is_sabotaged(&self, by: Sabotage) -> bool {
        self.sabotage == Some(by)
    }

    fn tenant(&self, name: &'static str) -> Result<&Tenant, TestnetError> {
        self.tenants.get(name).ok_or_else(|| missing(name))
    }

    fn acme(&self) -> Result<&Tenant, TestnetError> {
        self.tenant("acme")
    }

    fn id(&self, name: &'static str) -> Result<&str, TestnetError> {
        self.ids.get(name).map(String::as_str).ok_or_else(|| missing(name))
    }

    fn instance(&self, name: &'static str) -> Result<&Instance, TestnetError> {
        self.instances.get(name).ok_or_else(|| missing(name))
    }

    /// Explains how to use the mesh from another terminal.
    pub fn commands_to_try(&self) -> String {
        let dir = self.net.dir.display();
        let (keymesh, agent) = (self.net.binaries.keymesh.display(), self.net.binaries.agent.display());
        let mut text = format!(
            "The mesh is running. To use it, enter in another terminal:\n\n  \
             export KEYMESH_CONTEXT={dir}/context.toml\n  \
             alias keymesh={keymesh}\n  alias keymesh-agent={agent}\n  \
             keymesh status\n  \
             keymesh tenant trust-report acme --as {dir}/people/admin-1.key\n  \
             keymesh key list --tenant acme --as {dir}/people/admin-1.key\n"
        );
        if let (Some(main), Some(key)) = (self.instances.get("web"), self.ids.get("key disks")) {
            let config = main.config.display();
            text.push_str(&format!(
                "  keymesh audit --tenant acme --instance {} --as {dir}/people/admin-1.key\n  \
                 keymesh-agent --config {config} status\n  \
                 keymesh-agent --config {config} volume unlock --file {}/data.img --test\n  \
                 keymesh-agent --config {config} key get {key} --reveal\n",
                main.subject,
                main.dir.display()
            ));
        }
        text.push_str(&format!("\nThe nodes' logs are in {dir}/logs, and all commands so far in {dir}/commands.log."));
        text
    }
}

fn missing(name: &str) -> TestnetError {
    TestnetError::Unexpected(format!("`{name}` does not exist; an earlier step should have created it"))
}

/// The full demo.
pub const FULL_DEMO: &[Step<DemoState>] = &[
    begin::GENESIS,
    begin::NODES,
    begin::ADMIT,
    begin::PEERS,
    begin::TENANT,
    begin::ROOT,
    begin::HOLDERS,
    begin::TRUST_REPORT,
    keys::KEYRINGS,
    keys::POLICY,
    keys::ENROL,
    keys::VOLUME,
    keys::BLIND_RELEASE,
    keys::NEVER_HELD,
    custodians::PAIRS,
    custodians::TRIPLES,
    refusals::REFUSED,
    refusals::OUTSIDERS,
    partition::CUT,
    partition::REVOKE_MAJORITY,
    partition::REVOKE_MINORITY,
    partition::LEASES_END,
    partition::HEAL,
    partition::REVOKED,
    crash::KILL_ONE,
    crash::KILL_ALL,
    placement::SECOND_TENANT,
    audit::HISTORY,
    audit::TAMPERED,
];

/// The demo without its slow steps: no pairs and triples, one kill, no second tenant.
pub const SHORT_DEMO: &[Step<DemoState>] = &[
    begin::GENESIS,
    begin::NODES,
    begin::ADMIT,
    begin::PEERS,
    begin::TENANT,
    begin::ROOT,
    begin::HOLDERS,
    begin::TRUST_REPORT,
    keys::KEYRINGS,
    keys::POLICY,
    keys::ENROL,
    keys::VOLUME,
    keys::BLIND_RELEASE,
    refusals::REFUSED,
    refusals::OUTSIDERS,
    crash::KILL_ALL,
    audit::HISTORY,
    audit::TAMPERED,
];

/// Final step of a demo with random kills: all nodes agree.
pub const AGREE: Step<DemoState> = Step {
    name: "agree",
    title: "After all kills, every node has the same data (I3, I8)",
    run: |demo, report| {
        let all = demo.net.all();
        demo.net.wait_connected(&all, TIMEOUT)?;
        demo.net.wait_equal_where_held(&all, TIMEOUT)?;
        begin::say_digests(demo, report, &all)?;
        let compared = demo.net.cli().json(["digest", "--check"])?;
        promised!(compared.truth("/equal")?, "`keymesh digest` reports differences: {}", compared.value);
        Ok(())
    },
};

/// Steps that stop, partition or count nodes themselves, so no other node may be killed.
pub const UNDISTURBED_STEPS: &[&str] = &[
    "peers",
    "never-held",
    "pairs",
    "triples",
    "outsiders",
    "cut",
    "revoke-majority",
    "revoke-minority",
    "leases-end",
    "heal",
    "revoked",
    "kill-one",
    "kill-all",
    "audit",
    "tampered",
    "agree",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sabotage_has_a_step_that_detects_it() {
        for word in ["revoke", "audit", "deny", "digest"] {
            let step = word.parse::<Sabotage>().expect("a sabotage").noticed_by();
            assert!(FULL_DEMO.iter().any(|known| known.name == step), "{step}");
        }
    }

    #[test]
    fn names_of_steps_are_unique() {
        let names: std::collections::BTreeSet<_> = FULL_DEMO.iter().map(|step| step.name).collect();
        assert_eq!(names.len(), FULL_DEMO.len());
        assert!(SHORT_DEMO.iter().all(|step| names.contains(step.name)));
        assert!(UNDISTURBED_STEPS.iter().all(|calm| names.contains(calm) || *calm == AGREE.name));
    }
}
