//! Whether the state contains what a decision in effect has set.

use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, Ending, Forgetting, KeyState, ReplacedAgents};
use keymesh_wire::ids::{BlobHash, PrincipalId};
use keymesh_wire::statement::CheckedStatement;

use super::Fates;
use crate::partial_state::PartialState;
use crate::proposal::list::Proposal;

/// Returns true if a tenant has another value than a decision sets. Returns false for kinds that the state does not show.
pub fn contradicts(tenant: &PartialState, decision: &Body) -> bool {
    match decision {
        Body::ReshareRoot(new) => {
            let root = tenant.roots().get(&new.sharing.root);
            root.and_then(|root| root.committees.get(usize::from(new.sharing.committee))).is_some_and(|present| {
                let was_completed = present.epoch > new.sharing.epoch && present.specs.contains(&new.spec);
                present.epoch >= new.sharing.epoch && present.spec != new.spec && !was_completed
            })
        }
        Body::SetOwner(new) => tenant.key(&new.key).is_some_and(|key| key.owner.as_deref() != new.owner.as_ref()),
        Body::SetFleet(new) => {
            let present = tenant.whole().and_then(|whole| whole.fleets.get(&new.name));
            present.is_some_and(|fleet| fleet.definition != *new || !fleet.conflicts.is_empty())
        }
        Body::SetPolicy(_) => tenant.shows(decision) == Some(false),
        other => tenant.whole().is_some() && tenant.shows(other) == Some(false),
    }
}

/// Returns true if the state still follows from a statement that took effect, so that repeating it would change nothing.
pub fn holds(document: &Document, statement: &CheckedStatement) -> bool {
    let Some(body) = statement.body() else { return false };
    let is_latest = || Fates::of(document).is_latest(&statement.id());
    let admins = document.mesh().map(|mesh| &mesh.admins).or(document.tenant().map(|tenant| &tenant.admins));
    let admin = |who: &PrincipalId| admins.and_then(|admins| admins.get(who));
    match (body, document.mesh(), document.tenant()) {
        (Body::AddAdmin(new), ..) => admin(&new.principal).is_some_and(|admin| admin.person == *new),
        (Body::RemoveAdmin(who), ..) => admin(who).is_none(),
        (Body::LiftSuspension(who), ..) => admin(who).is_some_and(|admin| !admin.suspended),
        (Body::AdmitNode(card), Some(mesh), _) => mesh.nodes.get(&card.node) == Some(card),
        (Body::RemoveNode(node), Some(mesh), _) => !mesh.nodes.contains_key(node),
        (Body::NameVoters(_), Some(_), _) => is_latest(),
        (Body::Resume(_), Some(mesh), _) => mesh.halt.is_none(),
        (Body::SetEndorsements(number), _, Some(tenant)) => tenant.endorsements == *number,
        (Body::RequireBackup(None), _, Some(tenant)) => tenant.is_disposable,
        (Body::WaiveBackup(until), _, Some(tenant)) => tenant.backup_waiver == *until,
        (Body::RequireBackup(required), _, Some(tenant)) => tenant.required_backup == *required,
        (Body::SetInheritance(rule), _, Some(tenant)) => tenant.inheritance.get(&rule.fleet).copied() == rule.after,
        (Body::LendKey(_), _, Some(_)) => is_latest(),
        (Body::WaiveProof(waiver), _, Some(tenant)) => tenant.waivers.get(&waiver.subject).copied() == waiver.until,
        (Body::PlaceNode(placement), _, Some(tenant)) => tenant.nodes.get(&placement.node) == Some(placement),
        (Body::DisplaceNode(node), _, Some(tenant)) => !tenant.nodes.contains_key(node),
        (Body::DeclareLost(_), Some(_), _) => true,
        // The state lists the nodes only after a block, which takes longer if one of them should lead it.
        (Body::DeclareLost(nodes), _, Some(tenant)) => {
            let index = document.graph().index(&statement.id());
            index.is_some_and(|index| document.authority().block_of_effect(index).is_none())
                || nodes.iter().all(|node| tenant.lost.contains(node))
        }
        (Body::SetPolicy(new), _, Some(tenant)) => {
            let heads = tenant.policies.get(&new.scope).filter(|heads| !heads.is_empty());
            heads.is_some_and(|heads| heads.iter().all(|head| head.text == new.text && !head.waits))
        }
        (Body::SetFleet(new), _, Some(tenant)) => {
            tenant.fleets.get(&new.name).is_some_and(|fleet| fleet.definition == *new && fleet.conflicts.is_empty())
        }
        // Fleets use a renewer's file only after admins have trusted it, too.
        (Body::TrustEvidence(root), _, Some(tenant))
            if tenant.has(Rule::KEYS_HAVE_OWNERS)
                && tenant.unendorsed_roots.contains(&BlobHash::of(&root.certificate)) =>
        {
            false
        }
        (Body::SetKeyState(change), _, Some(tenant)) => {
            tenant.keys.get(&change.key).is_some_and(|key| key.state == change.state)
                && (change.state != KeyState::Destroyed || document.is_active_destruction(&statement.id()))
        }
        (Body::EndVersion(end), _, Some(tenant)) => tenant.keys.get(&end.key).is_some_and(|key| {
            let version = key.versions.iter().find(|version| version.wrapped.version == end.version);
            version.is_some_and(|version| version.ending > Some(Ending::Stopped)) && is_latest()
        }),
        (Body::ForgetInstances(Forgetting::After(after)), _, Some(tenant)) => tenant.forget_after == *after,
        (Body::SetOwner(new), _, Some(tenant)) => {
            is_latest()
                && tenant.follows_from(statement.id(), body) == Some(true)
                && !Proposal::all_decisions(document)
                    .any(|(_, other)| matches!(other, Body::SetOwner(other) if other.key == new.key))
        }
        (Body::RetireTenant, _, Some(tenant)) => tenant.is_retired,
        (Body::AcceptProvider(provider), _, Some(tenant)) => tenant.accepted_providers.contains(provider),
        (Body::NameHolders(named), _, Some(tenant)) => {
            let newest = tenant.newest_recovery_set(&named.root);
            newest.is_some_and(|(id, _)| *id == statement.id())
        }
        // Of several reshares for one epoch, custodians carry out the newest.
        (Body::ReshareRoot(_), _, Some(_)) => !is_corrected(document, statement),
        // A machine can return to its earlier system disk, and leave it again.
        (Body::ReplaceAgents(ReplacedAgents { instance, successor: Some(agent), .. }), _, Some(tenant)) => {
            tenant.enrolment(instance).is_some_and(|enrolment| enrolment.is_held_by(agent))
        }
        // It names what it changes, which happens only once.
        (Body::Lift(_) | Body::ReplaceAgents(_) | Body::UndoDeactivations(_), _, Some(_)) => true,
        (_, _, Some(tenant)) => tenant.shows(body) == Some(true),
        _ => false,
    }
}

/// Returns true if the admins agreed on other custodians for the same epoch after this reshare.
fn is_corrected(document: &Document, reshare: &CheckedStatement) -> bool {
    let graph = document.graph();
    let (Some(Body::ReshareRoot(change)), Some(earlier)) = (reshare.body(), graph.index(&reshare.id())) else {
        return false;
    };
    graph.frame().iter().any(|later| {
        let statement = &graph.entries()[*later].statement;
        matches!(statement.body(), Some(Body::ReshareRoot(other)) if other.sharing == change.sharing && other != change)
            && graph.precedes(earlier, *later)
            && document.is_in_effect(&statement.id())
    })
}
