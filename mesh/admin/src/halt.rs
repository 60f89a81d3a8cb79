//! Stops key releases in an emergency, shows halts and lifts them.

mod halted_nodes;

use std::collections::BTreeSet;

use halted_nodes::{Answer, Halted, HaltedNodes};
use keymesh_mesh::state::MeshState;
use keymesh_mesh::state::halts::{ALONE, Halt as HaltState};
use keymesh_wire::body::{Body, NewHalt, Scope};
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::halts::{HaltList, HaltReport, KnownHalt};
use crate::report::revocations::longest_lease;
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::{Door, Env};
use crate::session::names::{self, principal_names};
use crate::session::{clock, equal_proposal, partial_tenant};
use crate::text::names::{Names, scope_path};
use crate::text::time::moment;

/// The effect of a halt, before the user confirms it.
const EFFECT: &str = "No machine gets a key, so volumes do not open after a restart. Open volumes stay open.";

/// A halt that the user signed.
#[derive(Debug)]
struct SignedHalt {
    halt: Halted,
    by: PrincipalId,
    time: WallTime,
    reason: String,
    /// The path of the scope; absent for all tenants.
    path: Option<String>,
}

impl SignedHalt {
    /// Reports which nodes have it.
    fn report(self, nodes: &HaltedNodes, names: &Names) -> HaltReport {
        let halt = KnownHalt {
            halt: self.halt.statement,
            all_tenants: self.path.is_none(),
            scope: self.halt.scope,
            reason: self.reason,
            by: vec![names.name(&self.by)],
            since: self.time,
            until: (!nodes.is_lasting).then(|| self.time.plus(ALONE)),
            missing_nodes: nodes.missing_by_name(names),
            effective: nodes.is_lasting && nodes.missing.is_empty(),
            path: self.path.unwrap_or_default(),
        };
        HaltReport {
            halt,
            effective_everywhere: nodes.missing.is_empty(),
            halted_nodes: names.sorted(&nodes.reached),
            leases_end_at_latest: None,
        }
    }
}

/// Halts key releases in a scope: `/`, a namespace or a keyring.
pub fn scope(env: &Env, path: &str, reason: String) -> Result<Plan, AdminError> {
    // With a clock that is an hour behind, the halt would end at once.
    let time = clock::best(env);
    let (changes, halt) = partial_tenant::with(env, NodeSelection::First, |part| {
        let scope = names::scope(part.tenant(), path)?;
        let mut changes = ChangeSet::on_part(env, part)?;
        let statement = changes.add_at(time, &Body::Halt(NewHalt { scope, reason: reason.clone() }))?;
        let document = changes.document();
        Ok((changes, Halted { document, scope, statement }))
    })?;
    let tenant = changes.held.tenant().to_shared();
    let path = scope_path(&*tenant, &halt.scope);
    let impact = vec![format!("halt key releases in {path} of tenant {}", tenant.name()), EFFECT.to_owned()];
    Ok(Draft::of(env, changes).warn(impact).then(move |env, mut changes| {
        let is_placed = |door: &Door| door.node.is_none_or(|node| tenant.nodes().contains_key(&node));
        changes.also_to(every_door(env).into_iter().filter(is_placed));
        let (doors, by) = (changes.doors().to_vec(), changes.signer.principal());
        let sent = changes.send(env, NodeSelection::All)?.report();
        let mut nodes = HaltedNodes::wait(env, &doors, &tenant.possible_servers(), halt)?;
        if !nodes.missing.is_empty() {
            nodes.add_witnesses(&witnesses(env, &halt));
        }
        let signed = SignedHalt { halt, by, time, reason, path: Some(path) };
        let names = principal_names(env, &*tenant);
        let mut report = signed.report(&nodes, &names);
        report.halt.effective = tenant.is_stopped_by(&nodes.reached);
        if report.halt.effective {
            report.leases_end_at_latest = Some(clock::best(env).plus(longest_lease(&*tenant)));
        }
        let is_pending = tenant.live_root().is_some() && !report.halt.effective;
        Ok(report.outcome(sent).notes(nodes.unconfirmed_term(&names)).pending_if(is_pending))
    }))
}

/// Halts the key releases of all tenants, once a second operator does the same.
pub fn mesh(env: &Env, reason: String) -> Result<Plan, AdminError> {
    let time = clock::best(env);
    let mut changes = ChangeSet::on_mesh(env)?;
    let scope = Scope::Tenant;
    let statement = changes.add_at(time, &Body::Halt(NewHalt { scope, reason: reason.clone() }))?;
    let halt = Halted { document: changes.document(), scope, statement };
    let mesh = changes.held.mesh().clone();
    let impact = vec![format!("halt the key releases of all tenants of mesh {}", mesh.name), EFFECT.to_owned()];
    Ok(Draft::of(env, changes).warn(impact).then(move |env, mut changes| {
        changes.also_to(every_door(env));
        let (doors, by) = (changes.doors().to_vec(), changes.signer.principal());
        let sent = changes.send_everything(env)?.report();
        let nodes = HaltedNodes::wait(env, &doors, &mesh.nodes.keys().copied().collect(), halt)?;
        let signed = SignedHalt { halt, by, time, reason, path: None };
        let names = Names::of_mesh(&mesh);
        Ok(signed.report(&nodes, &names).outcome(sent).notes(nodes.unconfirmed_term(&names)))
    }))
}

/// Shows the halts of the tenant, and that of all tenants.
pub fn status(env: &Env) -> Result<HaltList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| {
        let (tenant, now) = (part.tenant(), clock::now(env)?);
        let names = principal_names(env, tenant);
        let answers = connect::statuses(env, &every_door(env), tenant.mesh());
        let known = |(scope, halt): (&Scope, &HaltState)| {
            let place = Halted { document: tenant.id().into(), scope: *scope, statement: halt.statement };
            let mut nodes = HaltedNodes::new(&tenant.possible_servers(), place, &answers);
            nodes.add_witnesses(&halt.witnesses);
            KnownHalt {
                missing_nodes: nodes.missing_by_name(&names),
                effective: tenant.is_stopped_by(&nodes.reached),
                ..KnownHalt::of_tenant(tenant, scope, halt, &names)
            }
        };
        let of_tenant = tenant.halts().iter().filter(|(_, halt)| halt.is_active(now)).map(known);
        let of_mesh = env.mesh_state().and_then(|mesh| halt_of_mesh(mesh, &answers, now));
        Ok(HaltList { halts: of_mesh.into_iter().chain(of_tenant).collect(), now })
    })
}

/// Shows the halt of all tenants.
pub fn status_of_mesh(env: &Env) -> Result<HaltList, AdminError> {
    let held = env.mesh_document()?;
    let (mesh, now) = (held.mesh(), clock::now(env)?);
    let answers = connect::statuses(env, &connect::every_door(env, &held.document), mesh.mesh);
    let halts = halt_of_mesh(mesh, &answers, now).into_iter().collect();
    Ok(HaltList { halts, now })
}

fn halt_of_mesh(mesh: &MeshState, answers: &[Answer], now: WallTime) -> Option<KnownHalt> {
    let halt = mesh.halt.as_ref().filter(|halt| halt.is_active(now))?;
    let place = Halted { document: mesh.mesh.into(), scope: Scope::Tenant, statement: halt.statement };
    let nodes = HaltedNodes::new(&mesh.nodes.keys().copied().collect(), place, answers);
    let names = Names::of_mesh(mesh);
    Some(KnownHalt {
        missing_nodes: nodes.missing_by_name(&names),
        effective: nodes.is_lasting && nodes.missing.is_empty(),
        ..KnownHalt::of_mesh(halt, &names)
    })
}

/// Returns the custodians that have told others that they stored a halt. Returns none if no node shows the tenant.
fn witnesses(env: &Env, halt: &Halted) -> BTreeSet<NodeId> {
    let witnesses = partial_tenant::with(env, NodeSelection::First, |part| {
        let known = part.tenant().halts().get(&halt.scope);
        let known = known.filter(|known| known.statement == halt.statement || known.until.is_none());
        Ok(known.map(|known| known.witnesses.clone()).unwrap_or_default())
    });
    witnesses.unwrap_or_default()
}

/// The fields that `keymesh halt lift` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct Lifted {
    scope: Scope,
    all_tenants: bool,
}

/// Proposes to lift the halts of a scope and of everything in it.
pub fn lift(env: &Env, path: &str) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let (tenant, now) = (changes.held.tenant(), env.now());
    let scope = names::scope(tenant, path)?;
    let halted: Vec<&Scope> =
        tenant.halts.iter().filter(|(_, halt)| halt.is_active(now)).map(|(scope, _)| scope).collect();
    let is_lifted = || equal_proposal::done(&changes.held.document, &Body::Resume(scope)).is_some();
    if !halted.iter().any(|halted| tenant.covers(&scope, halted)) && !is_lifted() {
        let wider = halted.into_iter().find(|halted| tenant.covers(halted, &scope));
        return Err(AdminError::usage(match wider {
            Some(wider) => {
                let wider = scope_path(tenant, wider);
                format!("{path} is halted as a part of {wider}; to lift that, run: keymesh halt lift --scope {wider}")
            }
            None => {
                let inside = tenant.halts.iter().filter(|(halted, _)| tenant.covers(&scope, halted));
                nothing_to_lift(path, inside.map(|(_, halt)| halt))
            }
        }));
    }
    let path = scope_path(tenant, &scope);
    changes.add(env, &Body::Resume(scope))?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        let verb = sent.report().verb();
        sent.outcome(format!("the halt of {path} {verb} lifted")).facts(Lifted { scope, all_tenants: false })
    }))
}

/// Proposes to lift the halt of all tenants.
pub fn lift_in_mesh(env: &Env) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_mesh(env)?;
    let halt = changes.held.mesh().halt.as_ref();
    let scope = Scope::Tenant;
    let is_lifted = || equal_proposal::done(&changes.held.document, &Body::Resume(scope)).is_some();
    if !halt.is_some_and(|halt| halt.is_active(env.now())) && !is_lifted() {
        return Err(AdminError::usage(nothing_to_lift("all tenants", halt)));
    }
    changes.add(env, &Body::Resume(scope))?;
    Ok(Draft::of(env, changes).then(move |env, changes| {
        let sent = changes.send_everything(env)?;
        let verb = sent.report().verb();
        Ok(sent.outcome(format!("the halt of all tenants {verb} lifted")).facts(Lifted { scope, all_tenants: true }))
    }))
}

/// Explains why there is nothing to lift in `place`. `ended` are the halts there, none of which is active.
fn nothing_to_lift<'h>(place: &str, ended: impl IntoIterator<Item = &'h HaltState>) -> String {
    match ended.into_iter().filter_map(|halt| halt.until).max() {
        Some(end) => format!("the halt of {place} ended at {}, so there is nothing to lift", moment(end)),
        None => format!("there is no halt of {place}; see `keymesh halt status`"),
    }
}

/// Returns the doors of all nodes, even with `--node`. A node that lacks a halt may release keys.
fn every_door(env: &Env) -> Vec<Door> {
    env.mesh_document().map_or_else(|_| env.doors(), |held| connect::every_door(env, &held.document))
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn a_halt_that_has_ended_is_not_lifted() {
        let ended = HaltState {
            statement: StatementId::from_bytes([5; 32]),
            reason: "key stolen".into(),
            by: BTreeSet::new(),
            since: WallTime(0),
            until: Some(WallTime(0).plus(ALONE)),
            witnesses: BTreeSet::new(),
        };
        assert_snapshot!(
            "nothing-to-lift",
            nothing_to_lift("all tenants", [&ended]),
            nothing_to_lift("payments", None)
        );
    }

    #[test]
    fn lifted_halts() {
        assert_json_matches("halt-lift", &Lifted { scope: Scope::Tenant, all_tenants: false });
    }
}
