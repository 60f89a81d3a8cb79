//! Gives an existing key to another owner, for example to the machine that got a disk or its snapshot.

use keymesh_advisor::effects::{Warning, warning_lines};
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::words;
use keymesh_entries::excerpts::machines::MachineExcerpt;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::launcher_scope;
use keymesh_wire::body::{Body, KeyState, Owner, OwnerChange, Role, Scope, fleet_of_launcher};
use keymesh_wire::ids::{KeyId, KeyringId};
use serde_json::json;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::policy::owners::{self, OwnersPermit};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::lookup;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::text::names::{key_path, keyring_path};
use crate::text::words::state_word;
use crate::warning::WarningKind;

/// The next owner of a key.
#[derive(Debug, Clone)]
pub struct NextOwner {
    /// The machine's name or id.
    pub machine: String,
    /// The name of its launcher. Required if the machine has not enrolled.
    pub launcher: Option<String>,
    /// True to add the permit for owners even if a person wrote a policy for the key.
    pub permit: bool,
}

/// Returns an error if no machine could get a key. A destruction for lack of use is no obstacle, because the proposal stops it.
pub(crate) fn ensure_can_be_given(env: &Env, tenant: &PartialState, id: &KeyId) -> Result<(), AdminError> {
    let (key, path) = (tenant.key(id).expect("it was found"), key_path(tenant, id));
    let can_cancel = key.erase_after.is_some_and(|after| tenant.can_cancel_erasure(after, env.now()));
    if key.state <= KeyState::Suspended {
        return Ok(());
    }
    if can_cancel && tenant.has(Rule::BLOCKS_DECIDE_ERASURES) && !key.unopposed_destructions().is_empty() {
        let what = format!(
            "key {path} is being destroyed. This proposal only stops a destruction for lack of use, and no machine gets the key \
             until admins cancel its destruction: keymesh key destroy {path} --cancel"
        );
        env.warn(WarningKind::LossOfKeys, what);
        return Ok(());
    }
    let error = AdminError::usage(format!("key {path} is {}, so no machine gets it", state_word(key.state)));
    Err(if can_cancel { error.hint(format!("to keep it: keymesh key destroy {path} --cancel")) } else { error })
}

/// Proposes that this machine owns a key, or none. The plan has an impact if another machine loses the key.
pub fn to(env: &Env, text: &str, next: Option<&NextOwner>) -> Result<Plan, AdminError> {
    // The statement has to build on all earlier assignments, which an overview does not show.
    let mut part = PartialTenant::of_document(connect::tenant_document(env, None, NodeSelection::All)?);
    let key = part.find_key(text)?;
    let (known, path) = (part.tenant().key(&key).expect("it was found"), key_path(part.tenant(), &key));
    let (owner, OwnersPermit { policy, mut warnings, has_wider_permits }) = match next {
        Some(next) => {
            ensure_can_be_given(env, part.tenant(), &key)?;
            let machine = lookup::machine(&mut part, &next.machine)?;
            let owner = owner_of(excerpts::whole(part.tenant())?, &machine, next.launcher.as_deref(), known.keyring)?;
            (Some(owner), owners::ensure_permit(env, &mut part, known.keyring, next.permit)?)
        }
        None => (None, OwnersPermit::default()),
    };
    let previous = known.owner.as_deref().filter(|previous| Some(*previous) != owner.as_ref());
    let loses = previous.map(|previous| {
        format!(
            "{previous} no longer gets {path} as its owner. It may still know the present version, which only `keymesh key \
             rotate` replaces. To try a snapshot, use `keymesh key lend` instead."
        )
    });
    let facts = json!({"key": key, "owner": owner, "previous_owner": known.owner});
    // A key without an owner can have an assignment that waits for a block, which only a later one overrides.
    let is_done = owner.is_some() && known.owner.as_deref() == owner.as_ref();
    let to = words::owner(owner.as_ref());
    if is_done && policy.is_none() {
        let outcome = ChangeOutcome::new(SentReport::default(), format!("key {path} is assigned to {to}"));
        return Ok(Plan::done(outcome.notes(warnings).facts(facts)));
    }
    let ring = keyring_path(part.tenant(), &known.keyring);
    let permits = policy.is_some().then(|| format!("  this adds the permit for owners to the policy of {ring}"));
    let mut changes = ChangeSet::on_part(env, part)?;
    changes.leave_to_command(|_| true);
    let assignment = (!is_done).then(|| Body::SetOwner(OwnerChange { key, owner: owner.clone() }));
    for body in assignment.into_iter().chain(policy.map(Body::SetPolicy)) {
        changes.add(env, &body)?;
    }
    let caused = changes
        .warnings()
        .iter()
        .filter(|warning| !has_wider_permits || !matches!(warning, Warning::OthersMayGet { .. }));
    let assessed = warning_lines(&Vec::from_iter(caused.cloned())).texts();
    warnings.extend(assessed.clone());
    Ok(Draft::of(env, changes).warn(loses.into_iter().chain(assessed).collect()).then(move |env, changes| {
        let sent = changes.send(env, NodeSelection::All)?;
        let now = sent.held.tenant().loaded_keys().get(&key).and_then(|key| key.owner.as_deref());
        if sent.is_effective() && now != owner.as_ref() {
            let what = format!("{path} was assigned twice at the same time, and {} owns it", words::owner(now));
            return Err(AdminError::new(ErrorKind::Overtaken, what).hint("agree on the owner, and assign it again"));
        }
        let what = format!("key {path} {} assigned to {to}", sent.report().verb());
        Ok(sent.outcome(what).lines(permits).notes(warnings).facts(facts))
    }))
}

/// Returns a machine as an owner, if it can get keys of this keyring.
pub(crate) fn owner_of(
    tenant: &TenantState,
    machine: &MachineExcerpt,
    launcher: Option<&str>,
    keyring: KeyringId,
) -> Result<Owner, AdminError> {
    let instance = machine.instance.clone();
    let (launcher, scopes) = match (lookup::enrolled(machine), launcher) {
        (Some(facts), Some(name)) if name != facts.launched_by => {
            let what = format!("{} launched {instance}, not {name}", facts.launched_by);
            return Err(
                AdminError::new(ErrorKind::Refused, what).hint("if that is the machine you mean, omit --launcher")
            );
        }
        (Some(facts), _) => (facts.launched_by.clone(), vec![launcher_scope(facts)]),
        (None, Some(name)) => {
            let roles = tenant.grants.iter().filter(|grant| grant.role == Role::Launcher && grant.name == name);
            let fleet = fleet_of_launcher(name).and_then(|fleet| tenant.fleets.get(fleet));
            (name.to_owned(), roles.map(|grant| grant.scope).chain(fleet.map(|fleet| fleet.definition.scope)).collect())
        }
        (None, None) => {
            return Err(AdminError::new(ErrorKind::NotFound, format!("{instance} is not enrolled")).hint(
                "see `keymesh machine list`; for a machine that enrols later, name its launcher with --launcher",
            ));
        }
    };
    if !scopes.iter().any(|scope| tenant.covers(scope, &Scope::Keyring(keyring))) {
        let what = format!("{launcher} launches no machines for {}", keyring_path(tenant, &keyring));
        return Err(AdminError::new(ErrorKind::NotEntitled, what).hint("see `keymesh role list`"));
    }
    Ok(Owner { instance, launcher })
}
