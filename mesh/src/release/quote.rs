//! Fresh quotes: a confidential machine proves with each session and each request to custodians that it still is one.
//!
//! The host of such a machine can copy the agent's key from the disk. So a machine that enrolled with a quote gets nothing
//! without another quote of the same kind. That quote covers the signed request, and so the one-time key that the answer is
//! sealed to. Policies then read its measurements instead of those of the enrolment.
//!
//! The [proof of a fleet's member](super::proof) travels in the same field of a request.

use std::sync::Arc;

use keymesh_wire::body::{EvidenceKind, InstanceFacts};
use keymesh_wire::envelope::{Signable, Verified};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::ids::{PrincipalId, TenantId};
use keymesh_wire::proof::InstanceProof;
use keymesh_wire::time::WallTime;
use keymesh_wire::{codec, limits};

use super::RefusalReason;
use super::proof::ProofStatus;
use crate::evidence::tdx::Exception;
use crate::evidence::{EvidenceExpectation, EvidenceRoots, verify_quote};
use crate::state::tenant::{Claim, TenantState};
use crate::view::{BoundAgent, TenantView, View};

/// A request's evidence about the machine that sent it. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attestation {
    quote: QuoteStatus,
    proof: ProofStatus,
}

/// The result of verifying the quote that came with a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum QuoteStatus {
    /// There is none, or the machine needs none.
    #[default]
    Missing,
    /// It is invalid, for this reason.
    Invalid(Arc<str>),
    Valid(Arc<ValidQuote>),
    /// The request is hypothetical.
    Assumed,
}

/// A machine with the measurements that a quote has proved.
#[derive(Debug, PartialEq, Eq)]
struct ValidQuote {
    enrolled: Arc<Claim>,
    /// Kept, so that all releases of a session share the machine's preparation for policies.
    current: BoundAgent,
}

/// A quote that came with a signed request or the proof of a session.
#[derive(Debug, Clone)]
pub struct ShownQuote {
    tenant: TenantId,
    agent: PrincipalId,
    challenge: Challenge,
    bytes: Vec<u8>,
    /// The last result, with what the tenant trusted then, and the number of its exceptions that had not ended.
    verified: Option<(EvidenceRoots, usize, QuoteStatus)>,
    /// A valid proof lasts for its session. An invalid one is verified again, because the issuer's keys may have arrived.
    proof: ProofStatus,
}

impl ShownQuote {
    /// Accepts the quote, if there is one, that came with a request to this tenant.
    ///
    /// # Errors
    /// [`Code::Malformed`] if it is too long.
    pub fn of<T: Signable>(
        request: &Verified<T>,
        tenant: TenantId,
        quote: Option<&[u8]>,
    ) -> Result<Option<Self>, WireError> {
        let Some(bytes) = quote else { return Ok(None) };
        if bytes.len() > limits::QUOTE_BYTES {
            let what = format!("the quote has {} bytes, but at most {} are possible", bytes.len(), limits::QUOTE_BYTES);
            return Err(WireError::new(Code::Malformed, what));
        }
        let (agent, challenge) = (request.signer(), Challenge::of_request(request));
        Ok(Some(Self { tenant, agent, challenge, bytes: bytes.to_vec(), verified: None, proof: ProofStatus::Missing }))
    }

    /// Returns the bytes, for a node that forwards the request.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Verifies the quote and the proof if its agent needs them.
    pub fn status(&mut self, view: &View, now: WallTime) -> Attestation {
        let Some(tenant) = view.tenant(&self.tenant) else { return Attestation::default() };
        if !matches!(self.proof, ProofStatus::Valid(_)) {
            let mut bindings = tenant.agents.get(&self.agent).into_iter().flat_map(|bound| bound.values());
            let shown = bindings.find(|bound| bound.claim.facts.fleet().is_some()).zip(self.decode_proof());
            let verified = shown
                .map(|(member, proof)| ProofStatus::of((view, tenant), &member.claim, &proof, &self.challenge, now));
            self.proof = verified.unwrap_or_default();
        }
        Attestation { quote: self.quote_status((view, tenant), now), proof: self.proof.clone() }
    }

    fn decode_proof(&self) -> Option<InstanceProof> {
        codec::decode(&self.bytes, limits::QUOTE_BYTES).ok()
    }

    /// Verifies the quote. Later calls cost nothing, until the tenant trusts other files or an exception ends.
    fn quote_status(&mut self, (view, tenant): (&View, &TenantView), now: WallTime) -> QuoteStatus {
        let exceptions = Exception::in_force(tenant.evidence.of(EvidenceKind::TdxQuote), now).count();
        if let Some((roots, earlier, status)) = &self.verified
            && *roots == tenant.evidence
            && *earlier == exceptions
        {
            return status.clone();
        }
        let Some(binding) = confidential_binding(tenant, &self.agent) else { return QuoteStatus::Missing };
        let piece = match self.decode_proof() {
            Some(proof) => proof.quote.ok_or_else(|| "it is missing".to_owned()),
            None => codec::decode(&self.bytes, limits::EVIDENCE_BYTES).map_err(|error| error.to_string()),
        };
        let status = match piece.and_then(|piece| self.measure((view, tenant), binding, &piece, now)) {
            Ok(valid) => QuoteStatus::Valid(Arc::new(valid)),
            Err(reason) => QuoteStatus::Invalid(reason.into()),
        };
        self.verified.insert((tenant.evidence.clone(), exceptions, status)).2.clone()
    }

    /// Verifies the quote of a machine that `enrolled` with one of this kind.
    fn measure(
        &self,
        (view, tenant): (&View, &TenantView),
        (kind, enrolled): (EvidenceKind, &Arc<Claim>),
        piece: &Piece,
        now: WallTime,
    ) -> Result<ValidQuote, String> {
        if piece.kind != kind {
            return Err(format!("it is of kind {}, but the machine enrolled with {kind}", piece.kind));
        }
        let expected = tenant.expectation(self.challenge.clone(), now, view.clock_tolerance);
        let expected = EvidenceExpectation { is_enrolled: true, ..expected };
        let measured = verify_quote(piece, &enrolled.facts.instance, &tenant.evidence, &expected);
        let current = with_measured(enrolled, &measured.map_err(|error| error.to_string())?);
        Ok(ValidQuote { enrolled: enrolled.clone(), current })
    }
}

impl Attestation {
    /// That of a hypothetical request, which comes from the enrolled instance, and shows the measurements of its enrolment.
    pub const ASSUMED: Self = Self { quote: QuoteStatus::Assumed, proof: ProofStatus::Assumed };

    /// Returns what came with a single request, signed at `issued`. A request that is too old is refused anyway, so replaying it
    /// causes no verification.
    pub fn of(shown: Option<ShownQuote>, issued: WallTime, view: &View, now: WallTime) -> Self {
        let shown = shown.filter(|_| issued.distance(now) <= view.clock_tolerance);
        shown.map_or_else(Self::default, |mut shown| shown.status(view, now))
    }

    /// Returns false if `agent` is a confidential machine of the tenant, and this lacks its valid quote.
    pub fn is_enough_for(&self, tenant: &TenantView, agent: &PrincipalId) -> bool {
        matches!(self.quote, QuoteStatus::Valid(_)) || confidential_binding(tenant, agent).is_none()
    }

    /// Returns the reason why the request may come from a copy of this machine's disk.
    pub(crate) fn doubt(&self, state: &TenantState, machine: &Claim, now: WallTime) -> Option<RefusalReason> {
        self.proof.obstacle(state, machine, now)
    }

    /// Returns the machine as policies see it in this request.
    pub(crate) fn machine(&self, bound: &BoundAgent) -> Result<BoundAgent, RefusalReason> {
        let facts = &bound.claim.facts;
        let Some(kind) = facts.confidential_kind() else { return Ok(bound.clone()) };
        match &self.quote {
            QuoteStatus::Assumed => Ok(bound.clone()),
            QuoteStatus::Valid(quote) if quote.enrolled.facts == *facts => Ok(quote.current.clone()),
            // Custodians of another root may have bound the machine at another time.
            QuoteStatus::Valid(quote) if quote.enrolled.facts.confidential_kind() == Some(kind) => {
                Ok(with_measured(&bound.claim, measured(&quote.current.claim.facts)))
            }
            QuoteStatus::Valid(_) | QuoteStatus::Missing => Err(RefusalReason::NoQuote { kind }),
            QuoteStatus::Invalid(reason) => Err(RefusalReason::InvalidQuote(reason.to_string())),
        }
    }
}

/// Returns a machine as it was before it extended `rtmr3`, if it did. It does that after it has opened its root, so that it
/// cannot get this key again. It may still keep it.
pub(super) fn before_extension(machine: &BoundAgent) -> Option<BoundAgent> {
    let reset = |fact: &String| match fact.strip_prefix("rtmr3:") {
        Some(value) => format!("rtmr3:{}", "0".repeat(value.len())),
        None => fact.clone(),
    };
    let now = measured(&machine.claim.facts);
    let before: Vec<String> = now.iter().map(reset).collect();
    (before != now).then(|| with_measured(&machine.claim, &before))
}

/// Adds the measurements that have changed since the enrolment to the reason of a refusal, because only it shows them.
pub(super) fn with_changes(reason: String, enrolled: &InstanceFacts, current: &InstanceFacts) -> String {
    let new = measured(current).iter().filter(|fact| !measured(enrolled).contains(fact));
    match new.map(String::as_str).collect::<Vec<_>>().as_slice() {
        [] => reason,
        new => format!("{reason}; unlike at its enrolment, the machine shows {}", new.join(", ")),
    }
}

/// Returns a binding of the agent to a confidential machine, and the kind of its quotes.
fn confidential_binding<'t>(tenant: &'t TenantView, agent: &PrincipalId) -> Option<(EvidenceKind, &'t Arc<Claim>)> {
    tenant.agents.get(agent)?.values().find_map(|bound| Some((bound.claim.facts.confidential_kind()?, &bound.claim)))
}

fn measured(facts: &InstanceFacts) -> &[String] {
    facts.further.as_ref().map(|further| further.measured.as_slice()).unwrap_or_default()
}

fn with_measured(claim: &Arc<Claim>, shown: &[String]) -> BoundAgent {
    let mut claim = claim.clone();
    if measured(&claim.facts) != shown {
        Arc::make_mut(&mut claim).facts.further.get_or_insert_default().measured = shown.to_vec();
    }
    BoundAgent { claim }
}

#[cfg(test)]
mod tests;
