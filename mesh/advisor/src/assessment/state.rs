//! The warnings that follow from the decisions and the present state alone.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use cedar_policy::Effect;
use data_encoding::HEXLOWER;
use keymesh_mesh::evidence::{self, forms, join};
use keymesh_mesh::policy::{Policy, PolicyRequest, evaluate};
use keymesh_mesh::release::RefusalReason;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_mesh::view::{TenantView, with_request};
use keymesh_wire::body::{Body, EvidenceRoot, InstanceFacts, KeyState, NewPolicy, Owner, OwnerChange, Quota, Scope};
use keymesh_wire::ids::{BlobHash, KeyId};
use keymesh_wire::time::WallTime;

use crate::effects::Warning;
use crate::partial_state::PartialState;
use crate::paths::{key_path, scope_path};
use crate::policy::NamedValues;
use crate::policy::explain::Explainer;
use crate::policy::permits::{self, Grantee, StandardPermit};
use crate::policy::review::other_facts;
use crate::published_roots::{has_subject, source_of};
use crate::views::Views;

/// More approvals than a policy can sensibly require.
const MANY_APPROVALS: usize = 32;
/// The number of permits that a warning names.
const MAX_PERMITS: usize = 3;

pub(super) fn warnings(
    state: &Arc<DocumentState>,
    tenant: &TenantState,
    decisions: &[Body],
    now: WallTime,
    views: &mut Views,
) -> Vec<Warning> {
    let view = LazyCell::new(|| views.of(state));
    let mut warnings = foreign_certificates(decisions);
    for decision in decisions {
        match decision {
            Body::SetPolicy(new) => warnings.extend(of_policy(tenant, new, decisions)),
            Body::SetQuota(Quota { scope, keys: Some(0) }) => {
                warnings.push(Warning::NoNewKeys { scope: scope_path(tenant, scope) })
            }
            Body::SetKeyState(new) if new.state == KeyState::Destroyed => {
                warnings.extend(of_active_owner(tenant, &new.key, now))
            }
            Body::SetOwner(new) => {
                let present = tenant.keys.get(&new.key).and_then(|key| key.owner.as_deref());
                let previous = present.filter(|owner| Some(*owner) != new.owner.as_ref());
                warnings
                    .extend(previous.and_then(|previous| of_previous_owner(view.as_ref()?, &new.key, previous, now)));
                if may_have_wider_permits(tenant, &new.key, decisions) {
                    warnings.extend(view.as_ref().and_then(|view| of_wider_permits(view, new, now)));
                }
                warnings.extend(of_loans(tenant, new, now));
            }
            _ => {}
        }
    }
    warnings
}

/// Returns the warnings about the permits of commands that a policy adds or removes. Effects miss machines that have not enrolled.
fn of_policy(tenant: &PartialState, new: &NewPolicy, decisions: &[Body]) -> Vec<Warning> {
    let text_in = |scope| permits::final_policies(tenant, scope).into_iter().cloned().collect::<Vec<_>>().join("\n");
    let (Ok(old), Ok(policy)) = (Policy::parse(&text_in(&new.scope)), Policy::parse(&new.text)) else {
        return Vec::new();
    };
    let (scope, mut warnings) = (scope_path(tenant, &new.scope), Vec::new());

    // A machine's permit is only rewritten if a new one names the machine.
    let named = LazyCell::new(|| [&old, &policy].map(NamedValues::of_permits));
    let has_fewer = |machine: &str| {
        let [before, after] =
            named.each_ref().map(|named| named.of_attribute("instance").filter(|one| *one == machine).count());
        after < before
    };
    let lost = StandardPermit::only_in(&old, &policy).into_iter().filter_map(|permit| match permit.grantee {
        Grantee::Machine(machine) => has_fewer(&machine).then_some(machine),
        Grantee::Owners | Grantee::Fleet(_) => None,
    });
    let machines = Vec::from_iter(BTreeSet::from_iter(lost));
    warnings.extend((!machines.is_empty()).then(|| Warning::PermitsRemoved { scope: scope.clone(), machines }));

    let added: BTreeSet<Grantee> =
        StandardPermit::only_in(&policy, &old).into_iter().map(|permit| permit.grantee).collect();
    let next_text = |around| {
        let others =
            decisions.iter().filter_map(|body| if let Body::SetPolicy(other) = body { Some(other) } else { None });
        others.chain([new]).find(|other| other.scope == around).map(|other| other.text.as_str())
    };
    let around = tenant.policies().keys().filter(|around| !added.is_empty() && tenant.covers(around, &new.scope));
    let written = around
        .filter(|around| has_written_permit(&text_in(around)) && next_text(**around).is_none_or(has_written_permit));
    let policies: Vec<String> = written.map(|around| scope_path(tenant, around)).collect();
    let name = |grantee| match grantee {
        Grantee::Owners => format!("all present and future owners of keys in {scope}"),
        Grantee::Fleet(fleet) => format!("all members of fleet {fleet}"),
        Grantee::Machine(machine) => machine,
    };
    warnings.extend(
        (!policies.is_empty()).then(|| Warning::Bypass { policies, exempted: added.into_iter().map(name).collect() }),
    );
    warnings
}

/// Returns true if a person wrote a permit of this policy.
fn has_written_permit(text: &str) -> bool {
    let is_written = |rule: &cedar_policy::Policy| {
        rule.effect() == Effect::Permit && (rule.annotations().next().is_some() || StandardPermit::of(rule).is_none())
    };
    permits::has_other_rules(text) && Policy::parse(text).is_ok_and(|policy| policy.policies().any(is_written))
}

/// Warns of the certificates that could pass for built-in ones, by their subject or their neighbours.
fn foreign_certificates(decisions: &[Body]) -> Vec<Warning> {
    let roots =
        decisions.iter().filter_map(|body| if let Body::TrustEvidence(root) = body { Some(root) } else { None });
    let (built_in, others): (Vec<&EvidenceRoot>, Vec<_>) =
        roots.partition(|root| source_of(root.kind, &root.certificate).is_some());
    let resembles = |other: &&EvidenceRoot| {
        built_in.iter().any(|root| root.kind == other.kind)
            || evidence::describe(other.kind, &other.certificate).is_ok_and(|trusted| has_subject(&trusted.subject))
    };
    let hashes = others.into_iter().filter(resembles).map(|root| BlobHash::of(&root.certificate));
    hashes.map(|hash| Warning::ForeignCertificate { sha256: HEXLOWER.encode(hash.as_bytes()) }).collect()
}

/// Warns if the owner of a key has access. An orphan's owner can renew at any time.
fn of_active_owner(tenant: &TenantState, key: &KeyId, now: WallTime) -> Option<Warning> {
    let owner = tenant.keys.get(key)?.owner.as_deref()?;
    let mut claims = tenant.enrolments.get(&owner.instance)?.holders.values();
    let is_active = claims.any(|claim| RefusalReason::of_machine(tenant, claim, now).is_none());
    is_active.then(|| Warning::OwnerIsActive { key: key_path(tenant, key), owner: owner.to_string() })
}

/// Warns if the policies give a key to its previous owner even after an assignment.
fn of_previous_owner(view: &TenantView, key: &KeyId, previous: &Owner, now: WallTime) -> Option<Warning> {
    let tenant = view.tenant();
    let facts = match tenant.enrolment(&previous.instance) {
        Some(enrolment) => {
            let mut claims = enrolment.holders.values();
            claims.find(|claim| tenant.denial_of(&claim.agent, &previous.instance).is_none())?.facts.clone()
        }
        None => expected_facts(&previous.instance, &previous.launcher, now),
    };
    let target = view.target(key)?;
    let is_permitted = with_request(tenant, key, &facts, now, |request| {
        let request = PolicyRequest { is_owner: false, receipt: true, approvals: MANY_APPROVALS, ..*request };
        evaluate(&view.heads_for(&target), &request).allowed
    });
    is_permitted?
        .then(|| Warning::PreviousOwnerKeepsKey { key: key_path(tenant, key), instance: previous.instance.clone() })
}

/// Returns true if a key's policies have more than the permit for owners, and these decisions leave them as they are.
fn may_have_wider_permits(tenant: &TenantState, key: &KeyId, decisions: &[Body]) -> bool {
    let covers = |scope: &Scope| tenant.covers(scope, &tenant.place_of_key(key));
    let mut heads = tenant.policies.iter().filter(|(scope, _)| covers(scope)).flat_map(|(_, heads)| heads);
    heads.any(|head| head.text.trim() != permits::FOR_OWNERS)
        && !decisions.iter().any(|body| matches!(body, Body::SetPolicy(new) if covers(&new.scope)))
}

/// Warns of the permits that give a key to machines other than its new owner.
fn of_wider_permits(view: &TenantView, new: &OwnerChange, now: WallTime) -> Option<Warning> {
    let (tenant, owner, target) = (view.tenant(), new.owner.as_ref()?, view.target(&new.key)?);
    let explainer = Explainer::new(tenant.policies.values().flatten().map(|head| (head.statement, head.text.clone())));
    let facts = expected_facts(&owner.instance, &owner.launcher, now);
    let explanation =
        with_request(tenant, &new.key, &facts, now, |request| explainer.explain(&view.heads_for(&target), request))?;
    let places: BTreeSet<_> = explanation.wider_permits().map(|(policy, rule)| (policy.scope, rule.line)).collect();
    let words = |(scope, line)| format!("line {line} of the policy of {}", scope_path(tenant, &scope));
    let permits: Vec<String> = places.into_iter().take(MAX_PERMITS).map(words).collect();
    (!permits.is_empty()).then(|| Warning::OthersMayGet { key: key_path(tenant, &new.key), permits })
}

fn of_loans(tenant: &TenantState, new: &OwnerChange, now: WallTime) -> Vec<Warning> {
    let loans =
        tenant.keys.get(&new.key).and_then(|key| key.tenure.as_deref()).into_iter().flat_map(|tenure| &tenure.loans);
    let lasting = loans.filter(|(machine, until)| now < **until && Some(*machine) != new.owner.as_ref());
    let key = || key_path(tenant, &new.key);
    lasting
        .map(|(machine, until)| Warning::LoanStays { key: key(), instance: machine.instance.clone(), until: *until })
        .collect()
}

/// Returns the facts of a machine that has not enrolled, as far as its id shows them.
pub fn expected_facts(instance: &str, launcher: &str, now: WallTime) -> InstanceFacts {
    let mut facts = InstanceFacts { instance: instance.to_owned(), launched_by: launcher.to_owned(), ..other_facts() };
    if let Some((provider, account, _)) = forms::parts(instance) {
        (facts.provider, facts.account, facts.pending) = (provider.to_owned(), account.to_owned(), now);
    } else {
        (facts.provider, facts.zone) = (join::PROVIDER.to_owned(), join::PROVIDER.to_owned());
        (facts.account, facts.region, facts.image) = Default::default();
    }
    facts
}
