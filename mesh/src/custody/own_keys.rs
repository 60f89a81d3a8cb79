//! Own keys: each custodian votes for a version that a machine generated, after its own checks (I5).
//!
//! The custodian derives the ids that the machine may create from its enrolment, and verifies the capsule for that id. So a
//! machine cannot submit another's ciphertext and then have it opened as its own.
//!
//! A vote gives no access. The machine requests the key like any other, and policies decide.
//!
//! A machine has eight fixed ids, so its limit needs no counter, even across partitions. An interrupted machine has to
//! generate another version, so the daily limit is four versions instead of one.

use std::sync::Arc;

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{CustodyClass, KeyVote, OwnKey, Owner, Scope, WrappedVersion};
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::ids::{BlobHash, KeyringId};
use keymesh_wire::label::CapsulePurpose;
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, Now, WallTime};

use super::message::{Refusal, RefusalCode};
use super::partial::verify_capsule;
use super::voting::{Refused, Vote, because, check_own_seat, finish, not_now, note_facts, refused, tenant_of};
use crate::release::{Attestation, RefusalReason};
use crate::state::authority::Rule;
use crate::state::tenant::{Claim, TenantState, launcher_scope};
use crate::view::{TenantView, View, releasable};

const DAY: Millis = Millis::seconds(24 * 3600);

/// Decides about a version, based on this custodian's own replica. `quote` is the result for the one in the request.
pub(crate) fn decide_version(
    view: &View,
    request: &VersionRequest,
    quote: &Attestation,
    now: Now,
) -> (Result<Vote, Refusal>, AuditRecord) {
    let mut record = AuditRecord::new(AuditKind::KeyVote, Outcome::Refused, now.wall, view.me, request.request);
    (record.tenant, record.asker) = (Some(request.tenant), Some(request.agent));
    (record.key, record.version) = (Some(request.key), Some(request.version));
    finish(decide(view, request, quote, now, &mut record), record)
}

fn decide(
    view: &View,
    request: &VersionRequest,
    quote: &Attestation,
    now: Now,
    record: &mut AuditRecord,
) -> Result<Vote, Refused> {
    // This refusal is not recorded, because earlier versions could not read the record.
    if !view.tenant(&request.tenant).is_some_and(|tenant| tenant.tenant().has(Rule::KEYS_HAVE_OWNERS)) {
        return Err(not_now(RefusalCode::NotReady, "the tenant is unknown here, or its rules are too old"));
    }
    let tenant = tenant_of(view, &request.tenant, request.issued, now)?;
    let state = tenant.tenant();
    check_own_seat(view, state)?;
    let (machine, keyring) = entitled_machine(tenant, request, quote, now.wall, record)?;
    if !state.roots.get(&request.root).is_some_and(|root| root.has_custodian(&view.me)) {
        return Err(not_now(RefusalCode::NotReady, "this node is no custodian of the root"));
    }
    let owner = Owner::of(&machine.facts);
    let mut possible =
        OwnKey::all(&owner).filter(|own| !own.needs_level_7() || state.has(Rule::MACHINES_HAVE_MORE_KEYS));
    let own = possible.find(|own| own.id(&request.tenant, &keyring) == request.key);
    let owns = match state.key(&request.key) {
        Some(key) => key.keyring == keyring && key.owner.as_deref() == Some(&owner),
        None => own.is_some(),
    };
    if !owns || state.belongs_to_client(&request.key) || state.is_for_tang(&keyring, &request.key) {
        return Err(because(RefusalCode::Refused, Reason::NotOwner));
    }
    let version = verified_version(view, tenant, keyring, request)?;
    let vote = KeyVote { key: request.key, keyring, own, agent: request.agent, time: request.generated, version };
    check_room(state, &vote, None, now.wall)?;
    let envelope = request.envelope.map(|_| request.envelope_bytes.clone());
    Ok(Vote::Key(Box::new(vote), [request.capsule.clone()].into_iter().chain(envelope).collect()))
}

/// Returns the agent's machine and its keyring, if it may create versions there under the request's root.
fn entitled_machine(
    tenant: &TenantView,
    request: &VersionRequest,
    quote: &Attestation,
    now: WallTime,
    record: &mut AuditRecord,
) -> Result<(Arc<Claim>, KeyringId), Refused> {
    let (state, agent) = (tenant.tenant(), &request.agent);
    let bound = tenant.agents.get(agent);
    let here = bound.and_then(|bound| bound.get(&request.root));
    let Some(machine) = here.or_else(|| bound?.values().next()) else {
        return Err(match RefusalReason::of_unbound(state, agent, record) {
            // The votes for a new machine may not have arrived yet.
            RefusalReason::NotBound => because(RefusalCode::NotReady, Reason::NotEnrolled),
            other => other.into(),
        });
    };
    let facts = &machine.claim.facts;
    note_facts(record, facts);
    (record.launched_by, record.keyring) = (Some(facts.launched_by.clone()), facts.own_keyring());
    quote.machine(machine)?;
    let is_cloned = || state.is_withheld(agent, &request.key, false).then_some(RefusalReason::Held);
    let obstacle = RefusalReason::of_machine(state, &machine.claim, now)
        .or_else(|| quote.doubt(state, &machine.claim, now))
        .or_else(is_cloned);
    if let Some(reason) = obstacle.or_else(|| RefusalReason::after_restore(state)) {
        return Err(reason.into());
    }
    let named = facts.own_keyring().filter(|id| state.covers(&launcher_scope(facts), &Scope::Keyring(*id)));
    let keyring = named.and_then(|id| state.keyrings.get(&id)).filter(|keyring| keyring.class == CustodyClass::Quorum);
    let (id, keyring) = named.zip(keyring).ok_or_else(|| because(RefusalCode::Refused, Reason::NoOwnKeys))?;
    if keyring.root != request.root {
        // An agent seals nothing to a root that is not in its join file. It sends an empty capsule, so that admins learn of it.
        let reason = match request.capsule.is_empty() {
            true => {
                "the machine reports that its join file names another root or keyring, so it creates no key".to_owned()
            }
            false => format!("the version is sealed to root {}, but the keyring has {}", request.root, keyring.root),
        };
        return Err(refused(RefusalCode::Refused, Reason::RootReplaced, reason));
    }
    Ok((here.ok_or(RefusalReason::OtherRoot { root: keyring.root })?.claim.clone(), id))
}

/// Returns the version in a request, if custodians can open it as that version of that key.
fn verified_version(
    view: &View,
    tenant: &TenantView,
    keyring: KeyringId,
    request: &VersionRequest,
) -> Result<WrappedVersion, Refused> {
    let invalid = |what: &str| refused(RefusalCode::Refused, Reason::InvalidRequest, what);
    if !(request.generated..=request.generated.plus(Millis(limits::OWN_VERSION_AGE_MS))).contains(&request.issued) {
        return Err(invalid("the version was not generated in the hour before the request"));
    }
    if request.capsule.len() > limits::OWN_CAPSULE_BYTES {
        return Err(invalid("the capsule is too large for a key"));
    }
    if request.envelope.is_some_and(|envelope| envelope.hash != BlobHash::of(&request.envelope_bytes)) {
        return Err(invalid("the envelope is not the one that the request names"));
    }
    let purpose = CapsulePurpose::Version { key: request.key, version: request.version };
    match verify_capsule(view, tenant, keyring, request.root, (&request.capsule, request.envelope), purpose) {
        Err(refusal) if refusal.code.is_temporary() => Err(not_now(refusal.code, refusal.reason)),
        Err(refusal) => Err(invalid(&refusal.reason)),
        Ok(_) => Ok(WrappedVersion {
            version: request.version,
            generation: 0,
            ciphertext: BlobHash::of(&request.capsule),
            opened: tenant.tenant().keyrings.get(&keyring).and_then(|known| known.named_root()).map(Into::into),
            origin: None,
            envelope: request.envelope,
        }),
    }
}

/// Returns true if the key has this version already.
pub(crate) fn is_added(state: &TenantState, vote: &KeyVote) -> bool {
    state.keys.get(&vote.key).is_some_and(|key| key.versions.iter().any(|known| known.wrapped == vote.version))
}

/// Checks the key's state and the limits. The core repeats this before it signs, with the node's limit of keys in `whole`.
pub(crate) fn check_room(
    state: &TenantState,
    vote: &KeyVote,
    whole: Option<u64>,
    now: WallTime,
) -> Result<(), Refused> {
    let no = |cause| Err(because(RefusalCode::Refused, cause));
    let Some(key) = state.key(&vote.key) else {
        if state.is_retired {
            return no(Reason::RetiredTenant);
        }
        return if state.has_room_for_key(vote.keyring, whole) { Ok(()) } else { no(Reason::KeyQuota) };
    };
    if !releasable(key.state) {
        return Err(RefusalReason::State(key.state).into());
    }
    if is_added(state, vote) {
        return Ok(());
    }
    if key.versions.iter().any(|known| known.wrapped.version == vote.version.version) {
        return Err(refused(RefusalCode::Refused, Reason::InvalidRequest, "another version has this id"));
    }
    if key.newest().is_some_and(|newest| !newest.late && newest.time >= vote.time) {
        return no(Reason::NewerVersion);
    }
    let today = key.versions.iter().filter(|known| known.is_own && !known.late && now < known.time.plus(DAY));
    if today.count() >= limits::OWN_VERSIONS_DAILY && state.due(&vote.key, |_| true).is_none() {
        return no(Reason::VersionLimit);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
