//! Checks the metadata service, and the evidence that this machine would show.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keymesh_access::{Agent, Evidence, EvidenceCheck, NodePool, Times};
use keymesh_agent::metadata::{self, Metadata};
use keymesh_agent::prompts::clone_check;
use keymesh_client::client::Trust;
use keymesh_client::names::Candidate;
use keymesh_client::system;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::ids::TenantId;
use keymesh_wire::reason::Reason;
use keymesh_wire::sign::Identity;

use crate::commands::evidence::{self, EvidenceArgs};
use crate::commands::finding::{Check, Finding};
use crate::commands::joined::Fleet;
use crate::commands::settings::{METADATA_WAIT, Settings};

/// Time limit for retrying a busy metadata service.
const BUSY_WAIT: Duration = Duration::from_secs(3);

const OWN_FILE: &str = "each machine needs its own agent key and its own file from `keymesh machine add`";

/// The machine that this one should be.
pub struct Machine {
    /// The name in its join file or enrolment.
    pub instance: Option<String>,
    pub is_enrolled: bool,
    pub fleet: Option<Fleet>,
}

impl Machine {
    pub fn check(&self, settings: &Settings, shown: &EvidenceArgs, nodes: Vec<Candidate>) -> [Finding; 2] {
        let metadata = match shown.join {
            Some(_) => Check::Metadata.not_checked("a ticket identifies this machine, not a cloud"),
            None => self.metadata(settings),
        };
        let evidence = match (settings.config.mesh.zip(settings.config.tenant), &self.fleet) {
            _ if metadata.remedy.is_some() => Check::Evidence.not_checked("see the metadata service"),
            (Some((_, tenant)), Some(fleet)) => fleet_evidence(settings, fleet, tenant),
            (Some((mesh, tenant)), None) if !nodes.is_empty() => {
                let (trust, times) = (Trust::Mesh(mesh), Times::default());
                let pool = NodePool { candidates: nodes, trust, zone: None, times, memory: None, is_open: false };
                // Only confidential machines show evidence again after their enrolment.
                let matters = !self.is_enrolled || settings.config.confidential.is_some();
                self.evidence(settings, shown, pool, tenant).warning_unless(matters)
            }
            _ => Check::Evidence.not_checked("there is no node to ask"),
        };
        [metadata, evidence]
    }

    fn metadata(&self, settings: &Settings) -> Finding {
        let ask = || Metadata::connect(settings.metadata_address(), METADATA_WAIT)?.instance();
        match (metadata::ask_until(Instant::now() + BUSY_WAIT, ask, |_| {}), &self.instance) {
            (Ok(here), Some(instance)) if !clone_check::is_same(instance, &here) => {
                Check::Metadata.problem(format!("the cloud calls this machine {here}, not {instance}"), OWN_FILE)
            }
            (Ok(here), _) => Check::Metadata.ok(format!("the cloud calls this machine {here}")),
            (Err(error), instance) => Check::Metadata
                .problem(
                    error,
                    "in a cloud, enable the service for this machine; enrolment and the check for copied disks need it",
                )
                .warning_unless(self.fleet.is_some() || instance.is_some() && !self.is_enrolled),
        }
    }

    fn evidence(&self, settings: &Settings, shown: &EvidenceArgs, pool: NodePool, tenant: TenantId) -> Finding {
        // The machine may have no key yet.
        let identity = Arc::new(Identity::generate(&mut system::randomness()));
        let challenge = Challenge::new(&tenant, None, &identity.principal());
        let mut collected = match evidence::collect(settings, shown, &challenge, Instant::now() + BUSY_WAIT) {
            Ok(collected) => collected,
            Err(failure) => return Check::Evidence.problem("this machine cannot get its evidence", failure.text),
        };
        // Only a ticket can vouch for a TPM.
        collected.pieces.retain(|piece| piece.kind != EvidenceKind::TpmQuote);
        match Agent::new(pool, identity).check_evidence(tenant, &Evidence::of(collected.pieces)) {
            Ok(EvidenceCheck::Accepted { instance }) => {
                match self.instance.as_ref().filter(|named| **named != instance) {
                    Some(named) => Check::Evidence.problem(format!("it shows {instance}, not {named}"), OWN_FILE),
                    None => Check::Evidence.ok(format!("a node accepts it for {instance}")),
                }
            }
            // The usual remedy points to the audit log, which has no record of this check.
            Ok(EvidenceCheck::Refused { reason: Some(reason @ Reason::EvidenceUntrusted) }) => Check::Evidence.problem(
                reason.problem(),
                "have an admin trust this cloud: `keymesh evidence trust --cloud NAME`, or its current certificate with --cert",
            ),
            Ok(EvidenceCheck::Refused { reason: Some(reason) }) => {
                let download = collected.failed_download.map(|error| format!(" ({error})")).unwrap_or_default();
                Check::Evidence.problem(format!("{}{download}", reason.problem()), reason.remedy())
            }
            Ok(EvidenceCheck::Refused { reason: None }) => Check::Evidence
                .problem("the nodes refuse it, for a reason that this agent does not know", "update the agent"),
            Ok(EvidenceCheck::NodesTooOld) => {
                Check::Evidence.not_checked("the nodes are too old to check it without a ticket")
            }
            Err(error) => Check::Evidence.not_checked(error),
        }
    }
}

/// Checks only that the cloud issues the evidence, because nodes compare it with a fleet's rule only when they vote.
fn fleet_evidence(settings: &Settings, fleet: &Fleet, tenant: TenantId) -> Finding {
    let challenge = Challenge::new(&tenant, None, &Identity::generate(&mut system::randomness()).principal());
    match fleet.evidence(settings, &challenge, Instant::now() + BUSY_WAIT) {
        Ok(_) => Check::Evidence.ok("the cloud issues it; only `join` and `renew` show whether the fleet accepts it"),
        Err(failure) => Check::Evidence.problem("this machine cannot get its evidence", failure.text),
    }
}
