//! What a snapshot of a machine's disks is worth, for each group of machines.

use std::collections::BTreeMap;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Claim;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::text::format::{abridged, count, printable};

/// Machines whose snapshots are worth the same.
#[derive(Debug, Serialize)]
pub struct MachineGroup {
    pub protection: Protection,
    pub machines: Vec<String>,
}

/// The thing that distinguishes a machine from its snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protection {
    /// A member from before level 7 that has not promised to prove its instance.
    None,
    /// A member whose proof admins have waived.
    Waived,
    /// A member that serves clients. Its agent's key also signs their logins and their new keys.
    ProofOfGateway,
    Proof,
    /// The quote of a confidential machine, which shows its software, but not its instance.
    Quote,
    /// A machine with a ticket. Nodes cannot see whether its key is sealed.
    TpmIfSealed,
}

impl Protection {
    fn of(tenant: &TenantState, machine: &Claim, now: WallTime) -> Self {
        let is_gateway = || tenant.gateways.values().any(|agents| agents.contains(&machine.agent));
        match machine.facts.fleet() {
            Some(_) if machine.must_prove && tenant.waiver_of(&machine.facts, now).is_some() => Self::Waived,
            Some(_) if machine.must_prove && is_gateway() => Self::ProofOfGateway,
            Some(_) if machine.must_prove => Self::Proof,
            _ if machine.facts.confidential_kind().is_some() => Self::Quote,
            Some(_) => Self::None,
            None => Self::TpmIfSealed,
        }
    }
}

impl MachineGroup {
    /// Returns the groups of the machines that are not revoked.
    pub(super) fn all(tenant: &TenantState, now: WallTime) -> Vec<Self> {
        let mut groups: BTreeMap<Protection, Vec<String>> = BTreeMap::new();
        for (instance, enrolment) in &tenant.enrolments {
            let holders = enrolment.holders.values().filter(|claim| tenant.denial_of(&claim.agent, instance).is_none());
            if let Some(weakest) = holders.map(|claim| Protection::of(tenant, claim, now)).min() {
                groups.entry(weakest).or_default().push(instance.clone());
            }
        }
        groups.into_iter().map(|(protection, machines)| Self { protection, machines }).collect()
    }

    pub(super) fn describe(&self) -> String {
        let worth = match self.protection {
            Protection::None => {
                "gets their keys on any computer. After `keymesh tenant upgrade`, members prove their instances once their agents \
                 are current; `keymesh-agent renew` says what one lacks"
            }
            Protection::Waived => "gets their keys on any computer until the waiver of their proof ends",
            Protection::ProofOfGateway => {
                "gets no key from the nodes, but can change the keys of the gateway's clients, and sign their logins"
            }
            Protection::Proof => "gets no key, because they prove their instances with each request",
            Protection::Quote => "gets their keys only on a confidential machine that the policies accept",
            Protection::TpmIfSealed => {
                "gets their keys on any computer, unless the agent's key is sealed to a TPM; `keymesh-agent identity seal` makes sure \
                 of that. Some hypervisors copy a virtual TPM with a clone"
            }
        };
        let is_exposed = matches!(self.protection, Protection::None | Protection::Waived | Protection::ProofOfGateway);
        let (start, number) = (if is_exposed { "WARNING: a" } else { "A" }, count(self.machines.len(), "machine"));
        printable(&format!("{start} snapshot of {number} ({}) {worth}.", abridged(&self.machines)))
    }
}
