//! Changes: several decisions that admins endorse as one, and that one block applies together.
//!
//! A change is a chain of [`Step`]s by one author, and a [`ChangeProposal`] at its end. The steps are in the order of their
//! [`Target`]s. So no object appears twice, and authors who want the same sign the same list.

use minicbor::{Decode, Decoder, Encode, decode};

use super::{Body, BodyError, EvidenceKind, Issuer, Role, Scope, Subject};
use crate::ids::{BlobHash, KeyId, KeyringId, PrincipalId, StatementId};

/// The number of the kind [`Body::Step`].
const STEP: u32 = 101;

/// One decision of a change.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Step {
    /// The previous step, or for the first one, the last block that its author had read. It is also a parent of the statement.
    #[n(0)]
    pub follows: StatementId,
    #[n(1)]
    #[cbor(decode_with = "decode_decision")]
    pub body: Box<Body>,
}

impl Step {
    pub fn new(follows: StatementId, body: Body) -> Self {
        Self { follows, body: Box::new(body) }
    }

    pub(super) fn check(&self) -> Result<(), BodyError> {
        let range = "about one policy, quota, role, certificate, issuer, fleet, client or owner";
        self.body.step_target().ok_or(BodyError::Range { field: "a step", range })?;
        self.body.check()
    }
}

/// Refuses a step in a step before it reads the content, because deep nesting would overflow the stack.
fn decode_decision<C>(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Box<Body>, decode::Error> {
    let mut ahead = decoder.clone();
    ahead.array()?;
    if ahead.u32()? == STEP {
        return Err(decode::Error::message("a step cannot contain another one"));
    }
    decoder.decode_with(context)
}

/// The end of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ChangeProposal {
    /// The last step. It is also a parent of the statement.
    #[n(0)]
    pub follows: StatementId,
    /// The scope of the tenant's file that the change comes from. A later run for this scope withdraws the proposal.
    #[n(1)]
    pub file: Option<Scope>,
}

impl ChangeProposal {
    /// The name of its kind.
    pub const KIND: &'static str = "propose-change";

    pub fn new(follows: StatementId, file: Option<Scope>) -> Self {
        Self { follows, file }
    }
}

/// An object that steps can change. Nodes check the order of steps, so the order of variants and fields must not change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Target {
    #[n(0)]
    Quota(#[n(0)] Scope),
    #[n(1)]
    Policy(#[n(0)] Scope),
    /// A role of a principal, by its number, because versions know different roles.
    #[n(2)]
    Role(#[n(0)] PrincipalId, #[n(1)] Scope, #[n(2)] u32),
    #[n(3)]
    Issuer(#[n(0)] String),
    /// A certificate, or one definition of an issuer, by its SHA-256.
    #[n(4)]
    Evidence(#[n(0)] BlobHash),
    #[n(5)]
    Fleet(#[n(0)] String),
    #[n(6)]
    Client(#[n(0)] KeyringId, #[n(1)] String),
    #[n(7)]
    Owner(#[n(0)] KeyId),
}

impl Body {
    /// Returns the objects that this statement changes, among those that steps can change.
    pub fn targets(&self) -> Vec<Target> {
        let roles = |who: PrincipalId, scope: Scope, roles: &[Role]| {
            roles.iter().map(|role| Target::Role(who, scope, role.number().into())).collect()
        };
        match self {
            Self::SetQuota(quota) => vec![Target::Quota(quota.scope)],
            Self::SetPolicy(policy) => vec![Target::Policy(policy.scope)],
            Self::Grant(new) => roles(new.principal, new.scope, &[new.role]),
            Self::Delegate(new) => roles(new.principal, Scope::Namespace(new.namespace), &new.roles),
            Self::AssignRoles(new) => roles(new.principal, new.scope, &new.roles),
            Self::RevokeGrant(gone) => roles(gone.principal, gone.scope, &[gone.role]),
            Self::TrustEvidence(root) => {
                let name = Issuer::name_in(&root.certificate).filter(|_| root.kind == EvidenceKind::OidcToken);
                let issuer = name.map(|name| Target::Issuer(name.to_owned()));
                issuer.into_iter().chain([Target::Evidence(BlobHash::of(&root.certificate))]).collect()
            }
            Self::DistrustEvidence(gone) => vec![Target::Evidence(*gone)],
            Self::SetFleet(new) => vec![Target::Fleet(new.name.clone())],
            Self::Revoke(revocation) => match &revocation.subject {
                Subject::Fleet(name) => vec![Target::Fleet(name.clone())],
                Subject::Instance(_) | Subject::Agent(_) => Vec::new(),
            },
            Self::AddClient(new) => vec![Target::Client(new.keyring, new.name.clone())],
            Self::RevokeClient(gone) if gone.machine.is_none() => vec![Target::Client(gone.keyring, gone.name.clone())],
            Self::SetOwner(change) => vec![Target::Owner(change.key)],
            _ => Vec::new(),
        }
    }

    /// Returns the object that gives this its place among the steps of a change, or `None` if it cannot be a step. A step
    /// assigns a single role.
    pub fn step_target(&self) -> Option<Target> {
        match self {
            Self::Grant(_) | Self::Delegate(_) => None,
            Self::AssignRoles(new) if new.roles.len() != 1 => None,
            body => body.targets().into_iter().next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::{NewRoles, Quota};
    use crate::{codec, limits};

    fn step(body: Body) -> Body {
        Body::Step(Step::new(StatementId::from_bytes([1; 32]), body))
    }

    #[test]
    fn a_step_changes_one_object_and_never_admins() {
        let principal = PrincipalId::from_bytes([2; 32]);
        let assign = |roles: &[Role]| {
            let (name, roles) = ("eve".to_owned(), roles.to_vec());
            Body::AssignRoles(NewRoles { principal, name, scope: Scope::Tenant, roles, until: None })
        };
        assert_eq!(step(assign(&[Role::Auditor])).check(), Ok(()));
        for body in [assign(&[Role::Auditor, Role::Launcher]), Body::RemoveAdmin(principal), Body::SetEndorsements(1)] {
            assert!(step(body).check().is_err());
        }
    }

    #[test]
    fn nested_steps_are_refused_at_any_depth() {
        let quota = Body::SetQuota(Quota { scope: Scope::Tenant, keys: None });
        let (inner, outer) = (codec::encode(&quota), codec::encode(&step(quota)));
        let start = outer.strip_suffix(&inner[..]).expect("the content comes last");
        for (depth, is_read) in [(1, true), (2, false), (limits::STATEMENT_BYTES / start.len() - 1, false)] {
            let bytes = [start.repeat(depth), inner.clone()].concat();
            assert_eq!(codec::decode::<Body>(&bytes, limits::STATEMENT_BYTES).is_ok(), is_read, "{depth}");
        }
    }
}
