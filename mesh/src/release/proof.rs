//! Proofs of instances: a fleet's member shows with each request that it is the enrolled instance, so a snapshot gets nothing (I9).
//!
//! Each lessee and custodian verifies the proof alone, with the checks of a renewal. It checks issuer, age and instance. The fleet's
//! rule does not count, because a narrower rule ends no membership before its term.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_wire::body::{EvidenceKind, TokenRule};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::proof::{InstanceProof, fresh_kind};
use keymesh_wire::time::WallTime;
use keymesh_wire::token::TokenError;

use super::RefusalReason;
use crate::evidence::EvidenceExpectation;
use crate::evidence::fleet::{InstanceClaims, proved_instance};
use crate::state::tenant::{Claim, TenantState};
use crate::view::{TenantView, View};

/// The result of verifying the proof that came with a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum ProofStatus {
    /// There is none, or the machine needs none.
    #[default]
    Missing,
    /// It is invalid, for this reason.
    Invalid(Arc<str>),
    /// It is valid for this instance.
    Valid(Arc<str>),
    /// The request is hypothetical.
    Assumed,
}

impl ProofStatus {
    /// Verifies the proof for a request of a `member` with this challenge.
    pub(super) fn of(
        (view, tenant): (&View, &TenantView),
        member: &Claim,
        proof: &InstanceProof,
        request: &Challenge,
        now: WallTime,
    ) -> Self {
        if !proof.is_for(request) {
            return Self::Invalid("it was made for another request".into());
        }
        match instance_in((view, tenant), member, proof, now) {
            Ok(instance) => Self::Valid(instance.into()),
            Err(reason) => Self::Invalid(reason.into()),
        }
    }

    /// Returns the reason why a request with this status does not count as one of this machine.
    pub(super) fn obstacle(&self, state: &TenantState, machine: &Claim, now: WallTime) -> Option<RefusalReason> {
        if !machine.must_prove || state.waiver_of(&machine.facts, now).is_some() {
            return None;
        }
        match self {
            Self::Assumed => None,
            Self::Valid(instance) if **instance == machine.facts.instance => None,
            Self::Valid(other) => {
                Some(RefusalReason::InvalidProof(format!("it is from {other}, which has a copy of the disk")))
            }
            Self::Invalid(reason) => Some(RefusalReason::InvalidProof(reason.to_string())),
            Self::Missing => Some(RefusalReason::NoProof),
        }
    }
}

/// Returns the instance for which the cloud made the evidence in a proof.
fn instance_in(
    (view, tenant): (&View, &TenantView),
    member: &Claim,
    InstanceProof { key, evidence, .. }: &InstanceProof,
    now: WallTime,
) -> Result<String, String> {
    let first = evidence.parts.first().filter(|_| fresh_kind(&member.facts.provider) == Some(evidence.kind));
    let first = first.ok_or_else(|| format!("it has no evidence of {}", member.facts.provider))?;
    let expected = tenant.expectation(Challenge::of_instance(&member.agent, key), now, view.clock_tolerance);
    let expected = EvidenceExpectation { is_enrolled: true, ..expected };
    let claims = (evidence.kind != EvidenceKind::AzureAttestedDocument)
        .then(|| claims_of((view, tenant), member, first, &expected));
    proved_instance(evidence, claims.transpose()?, &tenant.endorsed_evidence, &expected)
        .map_err(|error| error.to_string())
}

/// Verifies a token with the issuers of the member's fleet. Other issuers, such as a cluster, could invent the claims of any instance.
fn claims_of(
    (view, tenant): (&View, &TenantView),
    member: &Claim,
    token: &[u8],
    expected: &EvidenceExpectation,
) -> Result<InstanceClaims, String> {
    let fleet = member.facts.fleet().and_then(|name| tenant.tenant().fleets.get(name));
    let verify = |issuer: &String| {
        let rule = TokenRule { issuer: issuer.clone(), claims: BTreeMap::new() };
        view.verify_token(tenant, &rule, token, expected)?.read()
    };
    // The error of the issuer that has signed the token says most.
    let rank = |result: &Result<InstanceClaims, TokenError>| match result {
        Ok(_) => 0,
        Err(TokenError::Untrusted { .. } | TokenError::UnknownKey { .. } | TokenError::Signature { .. }) => 2,
        Err(_) => 1,
    };
    let best = fleet.iter().flat_map(|fleet| &fleet.issuers).map(verify).min_by_key(rank);
    best.ok_or("the machine's fleet names no issuer")?.map_err(|error| format!("token: {error}"))
}
