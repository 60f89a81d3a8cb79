//! Whether a custodian contributes to a lease or a blind release.
//!
//! The decision is pure. The contribution ([`super::grant`]) requires proof that its audit record is durable, and the
//! custodian must still permit it then, because it may have stated in the meantime that it holds a denial (I6). With a
//! contribution to a lease, it names the restrictions that it knows, and the lessee uses the lease only once it knows
//! them, too. During a halt, custodians contribute to neither.
//!
//! A custodian never uses a bare point. It verifies the capsule against the label and public keys that *its own replica*
//! has for exactly this key, so that it cannot be used as an oracle.
//!
//! A node that can use the key of a hardware term decides in the same way. Its caller asks the token after the decision,
//! and adds the answer to the grant ([`PartialGrant::with_value`]).

use keymesh_custody::hardware::{StoredCapsule, TermKey};
use keymesh_custody::mask::Layers;
use keymesh_custody::{DecodeError, Ristretto, VerifiedCapsule};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{CustodyClass, EnvelopeRef, Generation};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, NodeId, RootId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, PartialPurpose};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::receipt::VerifiedReceipt;
use keymesh_wire::request::QuorumRequest;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Millis, Now, WallTime};

pub(crate) use super::grant::PartialDecision;
pub use super::grant::PartialGrant;
use super::grant::{Condition, GrantRequest, grant};
use super::mask::MaskRequest;
use super::message::{LeaseRequest, Prerequisites, Refusal, RefusalCode};
use super::work::Work;
use crate::mutant::{self, Mutant};
use crate::release::{IS_LEASED, Permitted, RefusalReason, ReleaseRequest, RequestHistory, may_lease, permit};
use crate::state::tenant::ServedTerm;
use crate::view::{TenantView, View};

/// A node that requests a lease.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lessee {
    node: NodeId,
    keyring: KeyringId,
    /// The digest of the denials that it knows.
    denials: [u8; 32],
}

impl Lessee {
    /// Returns what the node must know before it uses a lease. Without blocks of level 3, or if there is too much to name,
    /// the node must know the same denials as this custodian.
    pub(super) fn check(
        &self,
        view: &View,
        tenant: &TenantView,
        now: WallTime,
    ) -> Result<Option<Prerequisites>, Refusal> {
        if let Some(halt) = view.halt_of(tenant.tenant(), &self.keyring, now) {
            return Err(refused(Reason::Halted, halt.refusal()));
        }
        if tenant.tenant().cloned.contains(&self.node) {
            return Err(refused(Reason::NodeNotPermitted, "two machines use the node's identity"));
        }
        if !may_lease(view, tenant, &self.node) {
            return Err(refused(Reason::NodeNotPermitted, "the node may not lease for this tenant"));
        }
        if let Some(reason) = RefusalReason::after_restore(tenant.tenant()) {
            return Err(refused(reason.cause(), reason.to_string()));
        }
        let known = tenant.tenant().restrictions_of(&self.keyring);
        if let Some((block, pending)) = known.filter(|(_, pending)| pending.len() <= Prerequisites::MAX_PENDING) {
            return Ok(Some(Prerequisites { block, pending }));
        }
        if tenant.denials() != self.denials && !mutant::is(Mutant::DenialsNotCompared) {
            return Err(refusal(RefusalCode::DenialsDiffer, "the node knows other denials than this custodian"));
        }
        Ok(None)
    }
}

/// Creates a refusal, with the reason truncated to [`limits::TEXT_BYTES`].
pub fn refusal(code: RefusalCode, reason: impl Into<String>) -> Refusal {
    let mut reason: String = reason.into();
    reason.truncate(reason.floor_char_boundary(limits::TEXT_BYTES));
    Refusal { code, reason, cause: None }
}

/// Creates the refusal of a request that is not permitted.
pub(super) fn refused(cause: Reason, reason: impl Into<String>) -> Refusal {
    Refusal { cause: Some(cause), ..refusal(RefusalCode::Refused, reason) }
}

/// Returns the request for a key that policies and approvals decide about.
pub fn as_release(request: &QuorumRequest, remembered: RequestHistory) -> ReleaseRequest {
    let repeated = request.receipt.boot.as_ref().filter(|_| request.receipt.counter.is_none());
    let attempt = repeated.map(|text| BlobHash::of(text.as_bytes()));
    let link = remembered.link.filter(|_| request.receipt.is_from(&request.recipient));
    ReleaseRequest {
        agent: request.agent,
        tenant: request.tenant,
        key: request.key,
        version: request.version,
        request: request.request,
        trace: None,
        remembered: RequestHistory { attempt, link, ..remembered },
        client: None,
    }
}

/// Decides about an agent's quorum request, based on this custodian's own replica and request history.
pub fn decide_quorum(
    view: &View,
    request: &Verified<QuorumRequest>,
    hybrid: Option<&HybridPublic>,
    remembered: RequestHistory,
    now: Now,
) -> PartialDecision {
    let mut record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Refused, now.wall, view.me, request.request);
    record.tenant = Some(request.tenant);
    record.asker = Some(request.agent);
    record.key = Some(request.key);
    record.version = request.version;
    record.receipt = VerifiedReceipt::of(request).map(|shown| shown.envelope);
    let decision = quorum(view, request, hybrid, remembered, now, &mut record);
    finish(decision, record)
}

/// Decides about a node's lease request, based on this custodian's own replica.
pub fn decide_lease(
    view: &View,
    request: &Verified<LeaseRequest>,
    hybrid: Option<&HybridPublic>,
    now: Now,
) -> PartialDecision {
    let mut record = AuditRecord::new(AuditKind::LeasePartial, Outcome::Refused, now.wall, view.me, request.request);
    record.tenant = Some(request.tenant);
    record.asker = Some(request.lessee);
    record.keyring = Some(request.keyring);
    let decision = lease(view, request, hybrid, now);
    finish(decision, record)
}

/// Completes the audit record of a decision.
pub(super) fn finish(decision: Result<PartialGrant, Refusal>, mut record: AuditRecord) -> PartialDecision {
    match &decision {
        Ok(_) => record.outcome = Outcome::Allowed,
        Err(refusal) => refusal.record_in(&mut record),
    }
    (decision, record)
}

/// Checks the time at which a request was signed, and returns the time at which it expires.
pub(super) fn fresh(view: &View, issued: WallTime, now: Now) -> Result<WallTime, Refusal> {
    let life = Millis(limits::REQUEST_LIFE_MS);
    let differs = issued.distance(now.wall);
    if differs > view.clock_tolerance {
        let reason = format!("the clocks differ by {differs}, at most {} is tolerated", view.clock_tolerance);
        return Err(refusal(RefusalCode::ClockDifference, reason));
    }
    Ok(issued.plus(life))
}

fn quorum(
    view: &View,
    request: &Verified<QuorumRequest>,
    hybrid: Option<&HybridPublic>,
    remembered: RequestHistory,
    now: Now,
    record: &mut AuditRecord,
) -> Result<PartialGrant, Refusal> {
    let asked = as_release(request, remembered);
    // This completes the record, so that a machine with a wrong clock still shows that it wants its key.
    let permitted = permit(view, &asked, record);
    let expires = fresh(view, request.issued, now)?;
    let permitted = permitted.map_err(|denied| refused(denied.cause, denied.text))?;
    match &permitted.keyring.class {
        CustodyClass::Quorum => {}
        CustodyClass::Leased { .. } => {
            return Err(refused(Reason::KeyIsLeased, IS_LEASED));
        }
    }
    let root = permitted.keyring.root_of(&permitted.version.sealed_to(permitted.keyring_id));
    let root = root.unwrap_or(permitted.keyring.root);
    let subject = permitted.version.ciphertext;
    let (Layers { capsule, hardware, mask }, _) = stored_version(view, &permitted, root, request.key)?;
    grant(
        view,
        permitted.tenant,
        GrantRequest {
            root,
            work: Work::Partial(capsule),
            terms: Some(hardware),
            mask: MaskRequest::of(mask, permitted.version.envelope),
            subject,
            purpose: PartialPurpose::Release,
            request: request.request,
            suite: request.suite,
            recipient: request.recipient,
            hybrid: hybrid.cloned(),
            expires,
            condition: Condition::Release(
                permitted.tenant.clone(),
                ReleaseRequest { version: Some(permitted.version.version), ..asked },
            ),
        },
    )
}

fn lease(
    view: &View,
    request: &Verified<LeaseRequest>,
    hybrid: Option<&HybridPublic>,
    now: Now,
) -> Result<PartialGrant, Refusal> {
    let expires = fresh(view, request.issued, now)?;
    let tenant = view
        .tenant(&request.tenant)
        .ok_or_else(|| refusal(RefusalCode::NotReady, "this custodian does not hold the tenant's document"))?;
    let state = tenant.tenant();
    let lessee = Lessee { node: request.lessee, keyring: request.keyring, denials: request.denials };
    lessee.check(view, tenant, now.wall)?;
    let keyring =
        state.keyrings.get(&request.keyring).ok_or_else(|| refusal(RefusalCode::NotReady, "no such keyring here"))?;
    match &keyring.class {
        CustodyClass::Leased { .. } => {}
        CustodyClass::Quorum => return Err(refused(Reason::NodeNotPermitted, "a quorum keyring is never leased")),
    }
    let wanted = request.wanted();
    let generation =
        keyring.generation(&wanted).ok_or_else(|| refusal(RefusalCode::NotReady, "no such generation here"))?;
    // A lessee may read only generations that live keys depend on.
    if !state.is_needed(&wanted) {
        return Err(refused(Reason::NodeNotPermitted, "no live key needs this generation"));
    }
    let root = generation.root.unwrap_or(keyring.root);
    let generation = &generation.generation;
    let (subject, purpose) = (generation.capsule, generation_purpose(generation));
    let Layers { capsule, hardware, mask } =
        stored_capsule(view, tenant, request.keyring, root, (&subject, generation.envelope()), purpose)?;
    grant(
        view,
        tenant,
        GrantRequest {
            root,
            work: Work::Partial(capsule),
            terms: Some(hardware),
            mask: MaskRequest::of(mask, generation.envelope()),
            subject,
            purpose: PartialPurpose::Lease,
            request: request.request,
            suite: request.suite,
            recipient: request.recipient,
            hybrid: hybrid.cloned(),
            expires,
            condition: Condition::Lease(lessee),
        },
    )
}

/// Returns the purpose that a generation's capsule is bound to.
pub fn generation_purpose(generation: &Generation) -> CapsulePurpose {
    CapsulePurpose::Generation { number: generation.number, public: generation.public }
}

/// Returns the hardware terms of a root.
pub(super) fn hardware_of<'t>(tenant: &'t TenantView, root: &RootId) -> &'t [ServedTerm] {
    tenant.tenant().roots.get(root).map(|root| root.hardware.as_slice()).unwrap_or_default()
}

/// Returns the public keys of a root's hardware terms.
pub(crate) fn hardware_keys(tenant: &TenantView, root: &RootId) -> Result<Vec<TermKey>, DecodeError> {
    hardware_of(tenant, root).iter().map(|served| TermKey::from_bytes(&served.term.key)).collect()
}

/// Returns the committees' part of the capsule with this hash, which has no mask: see [`stored_capsule`].
pub fn verified_capsule(
    view: &View,
    tenant: &TenantView,
    keyring: KeyringId,
    root: RootId,
    hash: &BlobHash,
    purpose: CapsulePurpose,
) -> Result<VerifiedCapsule<Ristretto>, Refusal> {
    stored_capsule(view, tenant, keyring, root, (hash, None), purpose).map(|layers| layers.capsule)
}

/// Returns the capsule with this hash and envelope, verified for exactly this purpose against the roots of this
/// replica.
pub fn stored_capsule(
    view: &View,
    tenant: &TenantView,
    keyring: KeyringId,
    root: RootId,
    (hash, envelope): (&BlobHash, Option<EnvelopeRef>),
    purpose: CapsulePurpose,
) -> Result<Layers, Refusal> {
    let lacking = if tenant.roots.contains_key(&root) { "the capsule has not arrived yet" } else { NOT_LIVE };
    let bytes = tenant.blobs.get(hash).ok_or_else(|| refusal(RefusalCode::NotReady, lacking))?;
    verify_capsule(view, tenant, keyring, root, (&bytes, envelope), purpose)
}

const NOT_LIVE: &str = "the root is not live";

/// Like [`stored_capsule`], for one that is not stored yet.
pub(super) fn verify_capsule(
    view: &View,
    tenant: &TenantView,
    keyring: KeyringId,
    root: RootId,
    (bytes, envelope): (&[u8], Option<EnvelopeRef>),
    purpose: CapsulePurpose,
) -> Result<Layers, Refusal> {
    let publics = tenant.roots.get(&root).ok_or_else(|| refusal(RefusalCode::NotReady, NOT_LIVE))?;
    let terms = hardware_keys(tenant, &root).map_err(|error| refused(Reason::InvalidCiphertext, error.to_string()))?;
    let label =
        CapsuleLabel { suite: Suite::V1, mesh: view.mesh, tenant: tenant.tenant().tenant, root, keyring, purpose };
    let capsule = StoredCapsule::from_bytes(bytes, !terms.is_empty())
        .map_err(|error| refused(Reason::InvalidCiphertext, format!("the capsule is malformed: {error}")))?;
    capsule
        .verify_layers(&[label.bytes()], envelope.as_ref().map(|envelope| envelope.hash.as_bytes()), publics, &terms)
        .map_err(|error| {
            refused(Reason::InvalidCiphertext, format!("the capsule is invalid for this purpose: {error}"))
        })
}

/// Returns the capsule of a version in a quorum keyring, like [`stored_capsule`], and its purpose.
pub(super) fn stored_version(
    view: &View,
    permitted: &Permitted<'_>,
    root: RootId,
    key: KeyId,
) -> Result<(Layers, CapsulePurpose), Refusal> {
    let (tenant, keyring, version) = (permitted.tenant, permitted.keyring_id, &permitted.version);
    let open = |purpose: CapsulePurpose| {
        let capsule =
            stored_capsule(view, tenant, keyring, root, (&version.ciphertext, version.envelope), purpose.clone());
        capsule.map(|capsule| (capsule, purpose))
    };
    let [usual, secret] = CapsulePurpose::of_version(key, version.version);
    open(usual).or_else(|refusal| open(secret).map_err(|_| refusal))
}

#[cfg(test)]
pub(crate) mod tests;
