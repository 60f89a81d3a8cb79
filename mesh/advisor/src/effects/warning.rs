//! All warnings about decisions.

use keymesh_wire::body::{ClientOperation, Role};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::Affected;
use crate::fleets::Obstacle;
use crate::policy::review::Finding;

/// A consequence of a decision that admins may not expect. Scopes, keys and clients are named by their paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Warning {
    /// A new policy looks like a mistake.
    PolicyMistake {
        scope: String,
        finding: Finding,
    },
    /// This version cannot read a new policy. Nodes refuse all releases under such a policy.
    UnreadablePolicy {
        scope: String,
    },
    ForbidRemoved {
        scope: String,
        forbid: String,
    },
    /// A rename can change which forbids apply, also to machines that have not enrolled.
    PolicyReadsNames {
        scope: String,
    },
    /// A forbid refuses a machine only under the old name.
    EscapesForbid(Affected),
    /// No machine can enrol in a fleet or renew.
    FleetClosed {
        fleet: String,
        obstacle: Obstacle,
    },
    /// Only a lift undoes this.
    FleetRevoked {
        fleet: String,
    },
    /// A client's issuer is no longer trusted.
    LoginsFail {
        client: String,
        issuer: String,
    },
    /// A client's issuer is replaced.
    SessionsEnd {
        client: String,
        issuer: String,
    },
    /// A client's secrets and certificates stop working.
    CredentialsEnd {
        client: String,
    },
    /// A rule for tokens admits more than its author may expect, or nothing.
    TokenRule {
        client: String,
        doubt: String,
    },
    /// A role ends that no step names, for example with that of its delegator.
    RoleEnds {
        name: String,
        role: Role,
        scope: String,
    },
    /// New ratings can refuse confidential machines.
    StricterRatings {
        lockout: String,
    },
    /// A fleet gets another account, so its present members cannot renew.
    FleetLeavesAccount {
        fleet: String,
        account: String,
    },
    /// A machine or client loses keys at once.
    LosesKeys(Affected),
    /// A member of a fleet loses its keys when its term ends.
    CannotRenew {
        instance: String,
    },
    /// A fleet's new rule refuses tokens that the present one accepts.
    FleetRuleNarrows {
        fleet: String,
    },
    /// The same, for a client.
    LoginRuleNarrows {
        client: String,
    },
    /// An issuer's name no longer stands for this `iss`.
    IssuerChanges {
        issuer: String,
        iss: String,
    },
    OperationsEnd {
        client: String,
        operations: Vec<ClientOperation>,
    },
    GatewaysEnd {
        client: String,
        gateways: Vec<PrincipalId>,
    },
    FleetWithoutPolicy {
        fleet: String,
    },
    /// A quota is 0.
    NoNewKeys {
        scope: String,
    },
    /// A policy lacks the permits that commands wrote for these machines.
    PermitsRemoved {
        scope: String,
        machines: Vec<String>,
    },
    /// New permits lack the conditions of the handwritten permits in these scopes.
    Bypass {
        policies: Vec<String>,
        exempted: Vec<String>,
    },
    /// A certificate could pass for a built-in one.
    ForeignCertificate {
        sha256: String,
    },
    /// The owner of a key to destroy still has access.
    OwnerIsActive {
        key: String,
        owner: String,
    },
    /// A machine has asked for a key since it was declared unused.
    KeyInUseAgain {
        tenant: String,
        key: String,
    },
    PreviousOwnerKeepsKey {
        key: String,
        instance: String,
    },
    /// These permits do not require ownership, so an assignment does not keep other machines from the key.
    OthersMayGet {
        key: String,
        permits: Vec<String>,
    },
    /// A borrower keeps a key that gets another owner.
    LoanStays {
        key: String,
        instance: String,
        until: WallTime,
    },
    /// A returning admin's signature under an unfinished proposal counts again.
    SignatureRevives {
        name: String,
        proposal: StatementId,
        what: String,
    },
    /// Another waiting proposal changes something that the decision relies on.
    Rival {
        proposal: StatementId,
        what: String,
    },
    /// Later files of these signers do not ask for the change.
    Abandoned {
        by: Vec<String>,
    },
    /// A proposal that commands never refuse does not build on this decision.
    Predates {
        decision: StatementId,
        harm: Harm,
    },
    /// With fewer endorsements, the signatures under a waiting proposal are enough.
    Completes {
        proposal: StatementId,
        what: String,
        outdated: bool,
    },
}

/// The worst result of a proposal that does not build on a decision in effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Harm {
    NoEffect,
    ClosesFleet,
    LeavesNoOwner,
}

impl Warning {
    /// Returns true if the decision may do something else than it says, so that a person at a terminal has to confirm it.
    pub fn needs_consent(&self) -> bool {
        matches!(
            self,
            Self::OwnerIsActive { .. }
                | Self::KeyInUseAgain { .. }
                | Self::PreviousOwnerKeepsKey { .. }
                | Self::SignatureRevives { .. }
                | Self::Abandoned { .. }
                | Self::Predates { .. }
                | Self::Completes { .. }
        )
    }

    /// Returns true if machines or clients can lose access in a way that no release shows today.
    pub(super) fn hides_losses(&self) -> bool {
        matches!(
            self,
            Self::FleetLeavesAccount { .. }
                | Self::FleetRuleNarrows { .. }
                | Self::IssuerChanges { .. }
                | Self::StricterRatings { .. }
        )
    }
}
