//! The state of fleets: who can enrol, what prevents that, and which machines have not renewed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use keymesh_mesh::evidence::is_azure_intermediate;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Enrolment, Fleet};
use keymesh_wire::body::{EvidenceKind, FleetCloud, NewFleet};
use keymesh_wire::time::{Millis, WallTime};
use serde::{Deserialize, Serialize};

use crate::words::exact;
use crate::words::exact_span;

/// What admins accept with a fleet's rule of inheritance.
pub const PRICE_OF_INHERITANCE: [&str; 3] = [
    "a snapshot or a header backup proves as much as the disk: a person who can copy disks, stop the owner and launch members gets \
     the data, on record",
    "a machine that has opened a disk or its copy can decrypt it until it is encrypted again",
    "a running owner loses its key if its network fails for this long while a member with a copy asks for it",
];

/// The risk of a waiver, as authors and approvers see it.
pub const PRICE_OF_WAIVERS: &str =
    "until then, a snapshot of the disks gets the keys on any computer that reaches the nodes";

/// What admins accept with a loan.
pub const PRICE_OF_LOANS: &str = "the machine can keep the key after the loan, and a copy of the disk has the same volume key as the original. No successor can prove that it has the disk until the running owner has marked it again";

/// A renewal is overdue in the last two fifths of a term. Agents start to renew after half of it.
const OVERDUE_FIFTHS: u64 = 2;

/// A fleet with the numbers of its machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetStatus {
    #[serde(flatten)]
    pub fleet: Fleet,
    /// The machines that have not ended and are not revoked.
    pub members: usize,
    /// The members that should have renewed. A machine that was terminated counts until its term ends.
    pub overdue: usize,
    /// The end of the newest membership.
    pub until: Option<WallTime>,
    pub limit_reached: bool,
    pub obstacles: Vec<Obstacle>,
    /// The silence after which members inherit keys, if the fleet has that rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherits_after: Option<Millis>,
}

/// Describes a fleet's rule of inheritance.
pub fn rule_in_words(after: Option<Millis>) -> String {
    match after {
        Some(after) => format!(
            "a member that has a disk inherits its key once the owner has been silent for {}",
            exact_span(after)
        ),
        None => "only admins move the key of a disk to another member".to_owned(),
    }
}

/// A reason why no machine can enrol in a fleet or renew.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "because", rename_all = "kebab-case")]
pub enum Obstacle {
    Revoked {
        reason: String,
    },
    /// Concurrent definitions differ.
    Conflict,
    /// Another fleet has the same Azure subscription.
    Rival {
        fleet: String,
    },
    NoIssuer {
        issuer: String,
    },
    NoRoots,
    /// Only a `certificate-renewer` vouches for the cloud's certificates.
    UnendorsedRoots,
}

impl FleetStatus {
    /// Returns the fleets of a tenant, by name. Reads all machines.
    pub fn all(tenant: &TenantState, now: WallTime) -> Vec<Self> {
        let ends = if tenant.fleets.is_empty() { BTreeMap::new() } else { membership_ends(tenant, now) };
        let status = |fleet: &Fleet| {
            let definition = &fleet.definition;
            let ends = ends.get(definition.name.as_str()).map(Vec::as_slice).unwrap_or_default();
            Self {
                fleet: fleet.clone(),
                members: ends.len(),
                overdue: ends
                    .iter()
                    .filter(|end| now.distance(**end).0 < definition.term.0 / 5 * OVERDUE_FIFTHS)
                    .count(),
                until: ends.iter().max().copied(),
                limit_reached: has_reached_limit(tenant, definition, now),
                obstacles: Obstacle::of_fleet(tenant, fleet),
                inherits_after: tenant.inheritance.get(&definition.name).copied(),
            }
        };
        tenant.fleets.values().map(status).collect()
    }

    /// Returns true if all members are overdue. Single ones prove nothing, because terminated machines never renew.
    pub fn has_stopped_renewing(&self) -> bool {
        self.members > 0 && self.overdue == self.members
    }

    pub fn is_revoked(&self) -> bool {
        self.obstacles.iter().any(|obstacle| matches!(obstacle, Obstacle::Revoked { .. }))
    }
}

/// Returns the times at which the present members end, by fleet.
fn membership_ends(tenant: &TenantState, now: WallTime) -> BTreeMap<&str, Vec<WallTime>> {
    let mut ends: BTreeMap<&str, Vec<WallTime>> = BTreeMap::new();
    for (instance, enrolment) in &tenant.enrolments {
        if let Some(claim) = enrolment.holders.values().max_by_key(|claim| claim.until)
            && let Some((fleet, until)) = claim.facts.fleet().zip(claim.until)
            && !claim.has_ended(now)
            && tenant.denial_of(&claim.agent, instance).is_none()
        {
            ends.entry(fleet).or_default().push(until);
        }
    }
    ends
}

/// Returns true if more custodians have reached a fleet's hourly limit than may be dishonest.
pub(crate) fn has_reached_limit(tenant: &TenantState, fleet: &NewFleet, now: WallTime) -> bool {
    tenant.live_roots().flat_map(|root| &root.committees).any(|committee| {
        let full = committee.spec.members.iter().filter(|custodian| tenant.has_reached_limit(custodian, fleet, now));
        full.count() > usize::from(committee.spec.faults)
    })
}

impl Obstacle {
    pub fn of_fleet(tenant: &TenantState, fleet: &Fleet) -> Vec<Self> {
        let conflict = (!fleet.conflicts.is_empty()).then_some(Self::Conflict);
        Self::of_definition(tenant, &fleet.definition).into_iter().chain(conflict).collect()
    }

    /// Returns the obstacles that remain once this is the fleet's only definition.
    pub fn of_definition(tenant: &TenantState, fleet: &NewFleet) -> Vec<Self> {
        let revoked = tenant.denial_of_fleet(&fleet.name).map(|denial| Self::Revoked { reason: denial.reason.clone() });
        let rival = tenant.rival_of(fleet).map(|other| Self::Rival { fleet: other.name.clone() });
        let untrusted = fleet.cloud.rule().filter(|rule| tenant.issuer(&rule.issuer).is_none());
        let issuer = untrusted.map(|rule| Self::NoIssuer { issuer: rule.issuer.clone() });
        let roots = root_kind(&fleet.cloud).and_then(|needed| {
            let all = tenant.evidence_roots.iter();
            let roots = all.filter(|(_, (kind, file))| *kind == needed && !is_azure_intermediate(needed, file));
            match roots.map(|(hash, _)| tenant.unendorsed_roots.contains(hash)).min() {
                None => Some(Self::NoRoots),
                Some(are_unendorsed) => are_unendorsed.then_some(Self::UnendorsedRoots),
            }
        });
        [revoked, rival, issuer, roots].into_iter().flatten().collect()
    }

    /// Returns what admins do about it.
    pub fn remedy(&self, fleet: &NewFleet) -> String {
        let (name, provider) = (&fleet.name, fleet.cloud.provider());
        match self {
            Self::Revoked { .. } => format!("if that was a mistake: keymesh lift fleet:{name}"),
            Self::Conflict => format!("define it again with `keymesh fleet add {name}`"),
            Self::Rival { .. } => "revoke one of them with `keymesh fleet revoke`".to_owned(),
            Self::NoIssuer { issuer } => format!("trust it with `keymesh issuer trust {issuer}`"),
            Self::NoRoots => format!("run `keymesh evidence trust --cloud {provider}`"),
            Self::UnendorsedRoots => "trust them as admins, with `keymesh evidence trust --cert FILE`".to_owned(),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revoked { reason } => write!(f, "it is revoked ({})", exact(reason)),
            Self::Conflict => f.write_str("it has several definitions"),
            Self::Rival { fleet } => write!(f, "fleet {fleet} has the same subscription"),
            Self::NoIssuer { issuer } => write!(f, "issuer {issuer} is not trusted, or has several definitions"),
            Self::NoRoots => f.write_str("the tenant trusts no certificate of its cloud"),
            Self::UnendorsedRoots => {
                f.write_str("only a certificate-renewer vouches for the certificates of its cloud")
            }
        }
    }
}

/// Returns the kind of certificates that a fleet needs. Google's token is enough without any.
pub fn root_kind(cloud: &FleetCloud) -> Option<EvidenceKind> {
    match cloud {
        FleetCloud::Aws(_) => Some(EvidenceKind::AwsInstanceIdentity),
        FleetCloud::Gcp(_) => None,
        FleetCloud::Azure => Some(EvidenceKind::AzureAttestedDocument),
    }
}

/// Returns a fleet's account as the start of its machines' ids.
pub fn account_of(fleet: &NewFleet) -> String {
    format!("{}:{}", fleet.cloud.provider(), fleet.account)
}

/// Describes the machines that can enrol in a fleet.
pub fn who_can_enrol(fleet: &NewFleet) -> String {
    let account = exact(&fleet.account);
    let (place, subject, rule) = match &fleet.cloud {
        FleetCloud::Aws(rule) => ("AWS account", "the role", rule),
        FleetCloud::Gcp(rule) => ("Google project", "the service account", rule),
        FleetCloud::Azure => return format!("EVERY machine in Azure subscription {account}"),
    };
    let claims = rule.claims.iter().rev().map(|(claim, value)| match claim.as_str() {
        "sub" => format!("{subject} {}", exact(value)),
        _ => format!("{}={}", exact(claim), exact(value)),
    });
    format!("every instance in {place} {account} with {}", claims.collect::<Vec<_>>().join(" and "))
}

/// Finds the former members of fleets that have this full id, or this id in the present account of a fleet.
pub fn former_members(tenant: &TenantState, text: &str) -> BTreeMap<String, Arc<Enrolment>> {
    let text = text.to_ascii_lowercase();
    let in_accounts = tenant.fleets.values().map(|fleet| format!("{}:{text}", account_of(&fleet.definition)));
    let ids: BTreeSet<String> =
        in_accounts.chain([text.clone()]).filter(|id| !tenant.enrolments.contains_key(id)).collect();
    ids.into_iter().filter_map(|id| tenant.enrolment(&id).map(|enrolment| (id, enrolment))).collect()
}
