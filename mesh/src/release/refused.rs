//! The reasons why an agent does not receive a key. They are for the audit log and for admins, never for the refused
//! agent.

use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{EvidenceKind, KeyState, Scope, Subject};
use keymesh_wire::ids::{PrincipalId, RootId, StatementId};
use keymesh_wire::reason::Reason;
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;

use crate::state::tenant::{Claim, Denial, TenantState};

/// The first reason that prevents a release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RefusalReason {
    /// The node does not hold the tenant's document.
    #[error("this node does not serve the tenant")]
    NotServed,
    /// The custodians have not bound the agent's key to an instance, or have bound it to two machines.
    #[error("the agent's key is not bound to an instance")]
    NotBound,
    /// The machine is confidential, but the request does not prove that.
    #[error(
        "the machine enrolled with {kind}, but sent no fresh one; either its agent's configuration lacks `confidential`, or \
         its key was copied"
    )]
    NoQuote { kind: EvidenceKind },
    /// The quote of a confidential machine is invalid.
    #[error("the machine's fresh quote is invalid: {0}")]
    InvalidQuote(String),
    /// The machine has to prove its instance, but the request does not.
    #[error(
        "the request has no proof of its instance; either the machine got no evidence from its cloud, or its disk was copied"
    )]
    NoProof,
    /// The proof of the machine's instance is invalid.
    #[error("the proof of the instance is invalid: {0}")]
    InvalidProof(String),
    /// The tenant has no key with this id.
    #[error("no such key")]
    NoKey,
    /// The keyring of the key does not exist.
    #[error("the key's keyring does not exist")]
    NoKeyring,
    /// An admin revoked the instance or its agent.
    #[error("revoked by {statement}: {reason}")]
    Revoked {
        /// The revocation.
        statement: StatementId,
        reason: String,
    },
    /// An admin revoked the machine's fleet.
    #[error("fleet {fleet} was revoked by {statement}: {reason}")]
    FleetRevoked { fleet: String, statement: StatementId, reason: String },
    /// The machine has not renewed its membership in its fleet.
    #[error("the machine's membership in its fleet ended at {}", time(.since))]
    MembershipEnded { since: WallTime },
    /// Two machines have used the agent's key.
    #[error(
        "two machines use the agent's key, or its disk was rolled back; an admin must decide with `keymesh instance`"
    )]
    Held,
    /// The tenant was restored from a backup, which may lack the newest denials.
    #[error(
        "the tenant was restored from a backup, and may lack newer revocations; its admins first have to run `keymesh backup \
         resubmit`; missing: {}", .admins.join(", ")
    )]
    Restored {
        /// The names of the admins who have not signed their denials again.
        admins: Vec<String>,
    },
    /// The instance is bound only for keys of another root.
    #[error(
        "the custodians of root {root} have not bound the instance; enrol it again with a launch ticket for this instance"
    )]
    OtherRoot { root: RootId },
    /// The machine's launcher had its role only in another part of the tenant.
    #[error("the machine gets only keys of {}, where its launcher had its role", place(.launcher_scope))]
    OtherScope {
        /// The scope in which the launcher had its role.
        launcher_scope: Scope,
    },
    /// The gateway asks for a client that is not registered for it.
    #[error("client {client} is not registered for this machine and the key's keyring, or its registration has ended")]
    NoClient {
        /// The name of the client.
        client: String,
    },
    /// A gateway asks for a key without naming a client.
    #[error("the machine is a gateway of this keyring, and gets its keys only for a registered client")]
    OnlyForClients,
    /// A machine asks for a key of gateways' clients without naming a client.
    #[error("the key belongs to clients of gateways, and is released only for them")]
    KeyOfClients,
    /// The state of the key forbids all releases.
    #[error("the key is {}", format!("{0:?}", .0).to_lowercase())]
    State(KeyState),
    /// An admin set an end for the key or its keyring, which has passed.
    #[error("the key expired at {}", time(.since))]
    Expired { since: WallTime },
    /// The key does not have the requested version, or has none.
    #[error("the key has no such version")]
    NoVersion,
    /// No node of the tenant may lease its keyrings.
    #[error("no node of the tenant may lease its keyrings; place one with `keymesh tenant place`")]
    NoLessee,
    /// Too few of the root's custodians are nodes of the tenant, or its current sharing is disputed.
    #[error("too few custodians of root {root} can open it; see `keymesh root status`")]
    NoCustodians {
        /// The key's root.
        root: RootId,
    },
    /// The key could not be prepared for policy evaluation.
    #[error("the key could not be prepared for policy evaluation")]
    Unprepared,
    /// The policies do not permit the request.
    #[error("{0}")]
    Policy(Denied),
}

/// A reason with its text for the audit log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Denied {
    pub cause: Reason,
    pub text: String,
}

impl From<RefusalReason> for Denied {
    fn from(reason: RefusalReason) -> Self {
        Self { cause: reason.cause(), text: reason.to_string() }
    }
}

fn time(at: &WallTime) -> String {
    rfc3339::format(*at)
}

impl RefusalReason {
    /// Returns the reason without its details.
    pub fn cause(&self) -> Reason {
        match self {
            Self::NotServed => Reason::NotServed,
            Self::NotBound => Reason::NotEnrolled,
            Self::NoQuote { .. } => Reason::QuoteMissing,
            Self::InvalidQuote(_) => Reason::QuoteInvalid,
            Self::NoProof => Reason::ProofMissing,
            Self::InvalidProof(_) => Reason::ProofInvalid,
            Self::KeyOfClients => Reason::KeyOfClients,
            Self::NoKey => Reason::NoKey,
            Self::NoKeyring => Reason::NoKeyring,
            Self::Revoked { .. } => Reason::Revoked,
            Self::FleetRevoked { .. } => Reason::FleetRevoked,
            Self::MembershipEnded { .. } => Reason::MembershipEnded,
            Self::Held => Reason::Cloned,
            Self::Restored { .. } => Reason::Restored,
            Self::OtherRoot { .. } => Reason::OtherRoot,
            Self::OtherScope { .. } => Reason::OtherScope,
            Self::NoClient { .. } => Reason::NoClient,
            Self::OnlyForClients => Reason::OnlyForClients,
            Self::State(KeyState::Suspended) => Reason::KeySuspended,
            Self::State(KeyState::Destroyed) => Reason::KeyDestroyed,
            Self::State(_) => Reason::KeyInactive,
            Self::Expired { .. } => Reason::KeyExpired,
            Self::NoVersion => Reason::NoVersion,
            Self::NoLessee => Reason::NoLessee,
            Self::NoCustodians { .. } => Reason::NoCustodians,
            Self::Unprepared => Reason::Unprepared,
            Self::Policy(denied) => denied.cause,
        }
    }

    /// Returns the reason for a machine that a revocation blocks.
    pub fn by(denial: &Denial) -> Self {
        let (statement, reason) = (denial.statement, denial.reason.clone());
        match &denial.subject {
            Subject::Fleet(fleet) => Self::FleetRevoked { fleet: fleet.clone(), statement, reason },
            Subject::Instance(_) | Subject::Agent(_) => Self::Revoked { statement, reason },
        }
    }

    /// Returns the reason why a bound machine gets no keys at all: it is revoked, or its membership has ended.
    pub fn of_machine(tenant: &TenantState, claim: &Claim, now: WallTime) -> Option<Self> {
        let denial = tenant.denial_of(&claim.agent, &claim.facts.instance);
        denial.as_deref().map(Self::by).or_else(|| Self::of_membership(tenant, claim, now))
    }

    pub(super) fn of_membership(tenant: &TenantState, claim: &Claim, now: WallTime) -> Option<Self> {
        claim.until.filter(|_| claim.has_ended(now.max(tenant.last_block))).map(|since| Self::MembershipEnded { since })
    }

    /// Returns the reason for an agent that the view has not bound. Adds a former member's instance to the record.
    pub(crate) fn of_unbound(tenant: &TenantState, agent: &PrincipalId, record: &mut AuditRecord) -> Self {
        let Some(claim) = tenant.former_claim_of(agent) else { return Self::NotBound };
        (record.instance, record.launched_by) =
            (Some(claim.facts.instance.clone()), Some(claim.facts.launched_by.clone()));
        Self::of_machine(tenant, &claim, record.time).unwrap_or(Self::NotBound)
    }

    /// Returns the reason why a restored tenant releases no keys yet.
    pub(crate) fn after_restore(tenant: &TenantState) -> Option<Self> {
        let admins = tenant.awaited_denials();
        (!admins.is_empty()).then_some(Self::Restored { admins })
    }
}

fn place(scope: &Scope) -> String {
    match scope {
        Scope::Tenant => "the whole tenant".to_owned(),
        Scope::Namespace(id) => format!("namespace {id}"),
        Scope::Keyring(id) => format!("keyring {id}"),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::reason::texts;

    use super::RefusalReason::*;
    use super::*;
    use crate::custody::receipts::ReceiptConflict;

    #[test]
    fn the_text_of_a_refusal_shows_its_reason_whatever_names_it_contains() {
        let (root, statement) = (RootId::from_bytes([1; 32]), StatementId::from_bytes([2; 32]));
        for name in ["", "no such key", "is not a registered launcher", "of 2 approvals"] {
            let name = || name.to_owned();
            for reason in [
                NotServed,
                NotBound,
                NoQuote { kind: EvidenceKind::TdxQuote },
                InvalidQuote(name()),
                NoKey,
                NoKeyring,
                Revoked { statement, reason: name() },
                Held,
                Restored { admins: vec![name()] },
                OtherRoot { root },
                OtherScope { launcher_scope: Scope::Tenant },
                NoClient { client: name() },
                OnlyForClients,
                KeyOfClients,
                State(KeyState::Suspended),
                State(KeyState::Compromised),
                State(KeyState::Destroyed),
                Expired { since: WallTime(0) },
                NoVersion,
                NoLessee,
                NoCustodians { root },
                Unprepared,
            ] {
                assert_eq!(texts::of_record(&reason.to_string()), Some(reason.cause()), "{reason}");
            }
        }
        assert_eq!(texts::of_record(ReceiptConflict::Past.reason()), Some(ReceiptConflict::Past.cause()));
    }
}
