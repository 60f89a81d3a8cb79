//! Defines a fleet, with its keyring and its permit, as one change.
//!
//! Its issuer and the certificates of its cloud may still be proposals. The inbox then shows them as a part of that change.

use std::path::Path;

use keymesh_advisor::effects::Warning;
use keymesh_advisor::fleets::{Obstacle, PRICE_OF_INHERITANCE, root_kind, rule_in_words, who_can_enrol};
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, EvidenceRoot, FleetCloud, Inheritance, Issuer, NewFleet, Transfer};
use keymesh_wire::ids::{KeyringId, PrincipalId};
use serde_json::json;

use super::definition::{FleetOptions, InForce, InheritAfter};
use super::join_file::{JoinFile, NO_NEW_DISKS};
use super::{Template, permit, rule};
use crate::error::{AdminError, ErrorKind};
use crate::keyring::defaults;
use crate::plan::{Draft, Plan};
use crate::report::fleets::DefinitionReport;
use crate::session::change_set::{BaseState, ChangeSet};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::final_rights::settled_document;
use crate::session::fleets::name_in;
use crate::session::fleets::proposed;
use crate::session::names;
use crate::session::partial_tenant::excerpts::{Undecided, VerifiedProposal};
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::text::format::count;
use crate::text::ids::short;

/// Defines a fleet or changes its definition, and writes its join file to `out`, by default `NAME.join`.
pub fn add(env: &Env, name: &str, options: &FleetOptions, out: Option<&Path>) -> Result<Plan, AdminError> {
    add_with(env, name, options, out, None)
}

/// Like [`add`], and also writes user data for a template, next to the join file.
pub(crate) fn add_with(
    env: &Env,
    name: &str,
    options: &FleetOptions,
    out: Option<&Path>,
    template: Option<&Template>,
) -> Result<Plan, AdminError> {
    add_with_rule(env, name, options, (out, template), None)
}

/// Like [`add_with`], and also changes whether members inherit the keys of their disks.
pub fn add_with_rule(
    env: &Env,
    name: &str,
    options: &FleetOptions,
    (out, template): (Option<&Path>, Option<&Template>),
    inherit: Option<InheritAfter>,
) -> Result<Plan, AdminError> {
    let mut checked = Checked::of(env, name, options)?;
    let has_rule = checked.set_rule(env, inherit)?;
    let Checked { changes, in_force, new, notes } = &mut checked;
    let tenant = changes.held.confirmed_tenant(env)?;
    let is_shared = options.shared || permit::is_shared(tenant, new);
    let file =
        JoinFile::prepare(env, tenant, new, out)?.with_user_data(env, new, template, is_shared)?.under_rule(has_rule);
    let permit = permit::for_fleet(env, &mut changes.held, (in_force, new), options)?;
    notes.extend(permit.warnings);
    if let Some(policy) = permit.policy {
        changes.add(env, &Body::SetPolicy(policy))?;
    }
    Ok(checked.plan(env)?.and_then(|_, outcome| {
        let hint = format!("the fleet is {}; repeat this with another --out", state_word(outcome.sent.is_effective()));
        let written = file.write().map_err(|error| error.hint(hint))?;
        let waits = (!outcome.sent.is_effective()).then_some("Machines can join only once enough admins have agreed.");
        Ok(outcome.line(&written).lines(waits).facts(written))
    }))
}

/// Like [`add`], without a permit or a join file.
pub(crate) fn define(env: &Env, name: &str, options: &FleetOptions) -> Result<Plan, AdminError> {
    Checked::of(env, name, options)?.plan(env)
}

/// Returns the definition of a fleet whose keyring exists, from options that name all of its fields.
pub(crate) fn declared(
    tenant: &TenantState,
    name: &str,
    options: &FleetOptions,
    keyring: KeyringId,
) -> Result<NewFleet, AdminError> {
    InForce::of(tenant, name).changed(tenant, options, keyring)
}

/// Returns an error if a definition does not fit the tenant's issuer, or if another fleet has its subscription.
pub(crate) fn ensure_usable(tenant: &TenantState, new: &NewFleet) -> Result<(), AdminError> {
    let nothing = Undecided::default();
    ensure_known_issuer(tenant, &nothing, new).and_then(|()| ensure_no_rival(tenant, &nothing, new))
}

/// A definition that is not signed yet.
struct Checked {
    changes: ChangeSet<PartialTenant>,
    in_force: InForce,
    new: NewFleet,
    notes: Vec<String>,
}

impl Checked {
    fn of(env: &Env, name: &str, options: &FleetOptions) -> Result<Self, AdminError> {
        let name = names::new_name(&name_in(name))?;
        // A definition replaces only those that its author has seen.
        let mut part = PartialTenant::of_document(settled_document(env, None, NodeSelection::All)?);
        let (in_force, undecided) = (InForce::of(excerpts::whole(part.tenant())?, &name), part.undecided()?);
        let mut changes = ChangeSet::on_part(env, part)?;
        changes.leave_to_command(|warning| matches!(warning, Warning::FleetClosed { .. }));
        let (keyring, created) = keyring(env, &mut changes, &in_force, options)?;
        let tenant = excerpts::whole(changes.held.confirmed_tenant(env)?)?;
        let new = in_force.changed(tenant, options, keyring)?;
        ensure_known_issuer(tenant, &undecided, &new)?;
        ensure_no_rival(tenant, &undecided, &new)?;
        let mut notes = Vec::from_iter(created.map(|path| format!("note: {path} is a new quorum keyring")));
        ensure_nothing_undone(&undecided, &new, &changes.signer.principal())?;
        notes.extend(missing_trust(tenant, &undecided, &new));
        notes.extend(in_force.unaffected_members(&new));
        Ok(Self { changes, in_force, new, notes })
    }

    /// Adds a change of the rule of inheritance, with its price. Returns true if the fleet then has the rule.
    fn set_rule(&mut self, env: &Env, inherit: Option<InheritAfter>) -> Result<bool, AdminError> {
        let tenant = excerpts::whole(self.changes.held.tenant())?;
        let before = tenant.inheritance.get(&self.new.name).copied();
        let after = inherit.map_or(before, |InheritAfter(after)| after);
        if after != before {
            self.changes.add(env, &Body::SetInheritance(Inheritance::new(&self.new.name, after)))?;
            self.notes.push(format!("note: {}", rule_in_words(after)));
            self.notes.extend(after.iter().flat_map(|_| PRICE_OF_INHERITANCE).map(|price| format!("WARNING: {price}")));
        }
        self.notes.extend(after.map(|after| {
            format!(
                "note: let the group's health check wait {} minutes longer than a boot takes, because a replaced successor \
                 starts the wait again",
                (after.0 + Transfer::LIFE.0).div_ceil(60_000)
            )
        }));
        self.notes.extend(after.map(|_| format!("WARNING: {NO_NEW_DISKS}")));
        Ok(after.is_some())
    }

    fn plan(self, env: &Env) -> Result<Plan, AdminError> {
        let Self { mut changes, new, notes, .. } = self;
        let (name, report) = (new.name.clone(), DefinitionReport::of(changes.held.tenant(), &new));
        let who = format!("{} can enrol, {} an hour", who_can_enrol(&new), new.hourly);
        changes.add(env, &Body::SetFleet(new))?;
        let is_new = changes.unsent().next().is_some();
        let impact = if is_new { [vec![format!("fleet {name}: {who}")], notes.clone()].concat() } else { Vec::new() };
        Ok(Draft::of(env, changes.raced()).warn(impact).send(NodeSelection::All, move |_, sent| {
            let outcome = sent.outcome(format!("fleet {name} is {}: {who}", state_word(sent.is_effective())));
            outcome.lines(&notes).facts(report).facts(json!({"effective": sent.is_effective(), "notes": notes}))
        }))
    }
}

fn state_word(is_effective: bool) -> &'static str {
    if is_effective { "defined" } else { "proposed" }
}

/// Finds the fleet's keyring, or adds it to `changes` and also returns its path.
fn keyring(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    in_force: &InForce,
    options: &FleetOptions,
) -> Result<(KeyringId, Option<String>), AdminError> {
    let named = in_force.value("--keyring", options.keyring.clone(), |fleet| Some(fleet.keyring.to_string()))?;
    let text = named.unwrap_or_else(|| defaults::keyring_path(&in_force.name));
    match names::keyring(changes.held.tenant(), &text) {
        Err(error) if error.kind != ErrorKind::Ambiguous && names::id_prefix(&text, KeyringId::PREFIX).is_none() => {
            let path = defaults::keyring_path(&text);
            Ok((defaults::add_quorum_keyring(env, changes, &path)?, Some(path)))
        }
        found => Ok((found?, None)),
    }
}

/// Returns an error unless the rule's issuer is trusted or proposed, and fits the cloud.
fn ensure_known_issuer(tenant: &TenantState, undecided: &Undecided, new: &NewFleet) -> Result<(), AdminError> {
    let Some(name) = new.cloud.rule().map(|rule| &rule.issuer) else { return Ok(()) };
    let all = tenant.issuers().map(|(_, issuer)| issuer).chain(proposed_issuers(undecided));
    let named: Vec<Issuer> = all.filter(|issuer| issuer.name == *name).collect();
    if named.is_empty() {
        return Err(AdminError::not_found("issuer", name, format!("tenant {}", tenant.name))
            .hint("see `keymesh issuer list`, or propose it first with `keymesh issuer trust`"));
    }
    named.iter().try_for_each(|issuer| rule::ensure_fitting_issuer(&new.cloud, issuer))
}

/// Returns an error if another fleet has the same Azure subscription, or is proposed for it. That would close both.
fn ensure_no_rival(tenant: &TenantState, undecided: &Undecided, new: &NewFleet) -> Result<(), AdminError> {
    let waiting = proposed(undecided).map(|(_, other)| other).find(|other| {
        (&other.cloud, &other.account) == (&FleetCloud::Azure, &new.account)
            && other.name != new.name
            && tenant.denial_of_fleet(&other.name).is_none()
    });
    tenant.rival_of(new).or(waiting).map_or(Ok(()), |NewFleet { name, .. }| {
        Err(AdminError::usage(format!(
            "fleet {name} has this subscription, and every machine there could choose between both"
        ))
        .hint(format!("use fleet {name}, or another subscription")))
    })
}

/// Returns an error if a definition would silently undo one that the user supports, or on which the admins have agreed.
fn ensure_nothing_undone(undecided: &Undecided, new: &NewFleet, me: &PrincipalId) -> Result<(), AdminError> {
    let mut others = proposed(undecided).filter(|(_, other)| other.name == new.name && *other != new);
    others.try_for_each(|(VerifiedProposal { pending, .. }, _)| {
        let id = short(&pending.statement);
        let error = AdminError::usage(format!("another definition of fleet {} is pending ({id})", new.name));
        match pending.persons.contains(me) {
            _ if pending.persons.len() >= pending.required => {
                Err(error.hint("repeat this when enough nodes have confirmed it; see `keymesh status`"))
            }
            true => Err(error.hint(format!("wait for the other admins, or run: keymesh pending withdraw {id}"))),
            false => Ok(()),
        }
    })
}

/// Describes what else the fleet's machines need.
fn missing_trust(tenant: &TenantState, undecided: &Undecided, new: &NewFleet) -> Vec<String> {
    let (kind, obstacles) = (root_kind(&new.cloud), Obstacle::of_definition(tenant, new));
    let describe = |obstacle: &Obstacle| match obstacle {
        Obstacle::NoIssuer { issuer } if proposed_issuers(undecided).any(|other| other.name == *issuer) => {
            format!("note: machines also need issuer {issuer}, which is only proposed; see `keymesh inbox`")
        }
        Obstacle::NoRoots | Obstacle::UnendorsedRoots
            if proposed_trust(undecided).any(|root| Some(root.kind) == kind) =>
        {
            "note: machines also need the certificates of their cloud, which are only proposed; see `keymesh inbox`"
                .to_owned()
        }
        _ => format!("WARNING: no machine can enrol in the fleet yet, because {obstacle}; {}", obstacle.remedy(new)),
    };
    let unendorsed = tenant.unendorsed_roots.iter().filter_map(|hash| tenant.evidence_roots.get(hash));
    let ignored = unendorsed.filter(|(of, _)| Some(*of) == kind).count();
    let partly = (ignored > 0 && !obstacles.contains(&Obstacle::UnendorsedRoots)).then(|| {
        let (ignored, remedy) = (count(ignored, "certificate"), Obstacle::UnendorsedRoots.remedy(new));
        format!("note: fleets ignore {ignored} that only a certificate-renewer added; {remedy}")
    });
    obstacles.iter().map(describe).chain(partly).collect()
}

fn proposed_trust(undecided: &Undecided) -> impl Iterator<Item = &EvidenceRoot> {
    undecided.decisions().filter_map(|(_, decision)| match decision {
        Body::TrustEvidence(root) => Some(root),
        _ => None,
    })
}

fn proposed_issuers(undecided: &Undecided) -> impl Iterator<Item = Issuer> {
    proposed_trust(undecided).filter_map(|root| Issuer::from_trusted(root.kind, &root.certificate))
}
