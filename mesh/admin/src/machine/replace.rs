//! Proposes that a new agent takes the instance of earlier ones, and so gets its keys.

use keymesh_advisor::proposal::summary::unserved_clients;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, ReplacedAgents};
use keymesh_wire::ids::PrincipalId;
use serde_json::json;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::{BaseState as _, ChangeSet};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::session::{level_gate, subject};

/// Proposes the replacement of a machine's revoked agents.
pub fn agents(env: &Env, machine: &str) -> Result<Plan, AdminError> {
    excerpts::edit_visible(env, NodeSelection::First, |mut part| {
        part.ensure_reader("only admins replace agents")?;
        let subject::Named { id: instance, seen, .. } = subject::instance(&mut part, machine)?;
        let mut claims = seen.iter().flat_map(|entry| &entry.claims).peekable();
        if claims.peek().is_none() {
            return Err(
                AdminError::usage(format!("{instance} has no agent to replace")).hint("see `keymesh machine list`")
            );
        }
        if let Some(claim) = claims.find(|claim| !claim.roots.is_empty() && claim.denial.is_none()) {
            return Err(AdminError::usage(format!("the agent of {instance} is not revoked"))
                .hint(format!("if its key is lost, first run: keymesh agent revoke {} --reason TEXT", claim.agent)));
        }
        let mut changes = ChangeSet::on_part(env, part)?;
        if add(env, &mut changes, &instance)?.is_none() {
            let what = format!("a new agent of {instance} needs no further endorsement");
            let outcome = ChangeOutcome::with_own_status(SentReport::default(), what);
            return Ok(Plan::done(outcome.facts(json!({ "instance": instance }))));
        }
        Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
            let verb = if sent.is_effective() { "may" } else { "will be able to" };
            let what =
                format!("a new agent {verb} enrol as {instance} with a ticket that names it, and get all its keys");
            sent.outcome(what).facts(json!({ "instance": instance }))
        }))
    })
}

/// Proposes that a running machine changes to the sealed key that `keymesh-agent identity seal` has created.
pub fn with_successor(env: &Env, machine: &str, successor: PrincipalId) -> Result<Plan, AdminError> {
    let mut part = PartialTenant::of_document(connect::tenant_document(env, None, NodeSelection::All)?);
    level_gate::ensure_rule(part.tenant(), Rule::AGENTS_HAVE_NAMED_SUCCESSORS)?;
    let (instance, tenant) = (subject::instance(&mut part, machine)?.id, excerpts::whole(part.tenant())?);
    let refused = |what: String, hint: &str| Err(AdminError::usage(what).hint(hint));
    let enrolment = tenant.enrolment(&instance);
    // A restore may have revoked the old agent.
    let Some(old) = enrolment.as_ref().and_then(|known| known.holder()) else {
        return refused(
            format!("{instance} has no agent"),
            "after a reinstallation, see `keymesh machine add --replace`",
        );
    };
    let facts = json!({ "instance": instance, "agent": successor });
    if old.agent == successor {
        let what = format!("{instance} has this agent already; repeat `keymesh-agent identity seal` there");
        return Ok(Plan::done(ChangeOutcome::with_own_status(SentReport::default(), what).facts(facts)));
    }
    if old.facts.fleet().is_some() {
        return refused(
            format!("{instance} is a member of a fleet, and proves its instance instead"),
            "see `keymesh tenant trust-report`",
        );
    }
    if tenant.enrolments_of(&successor).next().is_some() || tenant.denial_of(&successor, &instance).is_some() {
        return refused(
            format!("{successor} has enrolled before, or it or the machine is revoked"),
            "copy the command that `keymesh-agent identity seal` prints",
        );
    }
    let gateway = unserved_clients(tenant, &[old.agent]).map(|text| format!("WARNING: {text}."));
    let risk = format!(
        "{successor} gets all keys of {instance}, and the present agent loses them. Take it only from that machine itself."
    );
    let (body, mut changes) =
        (Body::ReplaceAgents(ReplacedAgents::by(&instance, old.agent, successor)), ChangeSet::on_part(env, part)?);
    changes.add(env, &body)?;
    Ok(Draft::of(env, changes).warn([risk].into_iter().chain(gateway.clone()).collect()).send(
        NodeSelection::All,
        move |_, sent| {
            let what = format!(
                "the agent of {instance} {} replaced; then repeat `keymesh-agent identity seal` there",
                sent.report().verb()
            );
            sent.outcome(what).notes(gateway).facts(facts)
        },
    ))
}

/// Adds the proposal to other changes, if the instance needs one. Returns its description, as the predicate of a sentence.
///
/// # Errors
/// [`excerpts::insufficient`], because an overview does not show replacements.
pub(super) fn add(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    instance: &str,
) -> Result<Option<String>, AdminError> {
    if !changes.held.tenant().needs_endorsements_under(Rule::NEW_AGENTS_NEED_ENDORSEMENTS) {
        return Ok(None);
    }
    let agents = changes.held.fetched().ok_or_else(excerpts::insufficient)?.tenant().agents_to_replace(instance);
    if agents.is_empty() {
        return Ok(None);
    }
    changes.add(env, &Body::ReplaceAgents(ReplacedAgents::new(instance, agents)))?;
    Ok(Some(format!("lets a new agent get all keys of {instance}")))
}
