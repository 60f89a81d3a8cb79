//! Lets members of fleets get keys without proving their instances, while their cloud issues no evidence.

use keymesh_advisor::fleets::PRICE_OF_WAIVERS;
use keymesh_advisor::proposal::summary::waived;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, ProofWaiver, Subject, fleet_of_launcher};
use keymesh_wire::time::Millis;
use serde_json::json;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::session::{clock, level_gate, lookup};
use crate::text::time::moment;

/// Proposes a waiver for a machine, or for `fleet:NAME`, that `lasts` this long. Without a time, ends it, which one admin can do.
pub fn proof(env: &Env, whom: &str, lasts: Option<Millis>) -> Result<Plan, AdminError> {
    if lasts.is_some_and(|lasts| lasts == Millis(0) || lasts > ProofWaiver::LONGEST) {
        return Err(AdminError::usage(format!("a waiver lasts from a second to {}", ProofWaiver::LONGEST))
            .hint("pass another time with --for"));
    }
    // The statement has to build on all earlier waivers, which an overview does not show.
    let mut part = PartialTenant::of_document(connect::tenant_document(env, None, NodeSelection::All)?);
    level_gate::ensure_rule(part.tenant(), Rule::MEMBERS_PROVE_INSTANCES)?;
    let mut fleet_waiver = None;
    let subject = match fleet_of_launcher(whom) {
        Some(fleet) if excerpts::whole(part.tenant())?.fleets.contains_key(fleet) => Subject::Fleet(fleet.to_owned()),
        Some(fleet) => return Err(AdminError::not_found("fleet", fleet, part.tenant().name().to_owned())),
        None => {
            let machine = lookup::machine(&mut part, whom)?;
            let Some(fleet) = lookup::enrolled(&machine).and_then(|facts| facts.fleet().map(str::to_owned)) else {
                return Err(AdminError::usage(format!(
                    "{} is not a member of a fleet, so it needs no proof",
                    machine.instance
                ))
                .hint("name a member, or a whole fleet as fleet:NAME"));
            };
            let until = excerpts::whole(part.tenant())?.waivers.get(&Subject::Fleet(fleet.clone())).copied();
            fleet_waiver = until.filter(|until| clock::best(env) < *until).map(|_| fleet);
            Subject::Instance(machine.instance)
        }
    };
    if let Some(fleet) = fleet_waiver.filter(|_| lasts.is_none()) {
        return Err(AdminError::usage(format!(
            "the waiver for its whole fleet would still cover {}",
            waived(&subject)
        ))
        .hint(format!("first run: keymesh machine waive-proof fleet:{fleet} --end")));
    }
    let tenant = excerpts::whole(part.tenant())?;
    let is_member = |instance: &str| {
        let facts = tenant.enrolment(instance).and_then(|known| Some(known.holder()?.facts.clone()));
        facts.is_some_and(|facts| facts.fleet().is_some_and(|fleet| subject == Subject::Fleet(fleet.to_owned())))
    };
    let own_waivers = tenant.waivers.iter().filter_map(|(other, until)| match other {
        Subject::Instance(instance) if lasts.is_none() && clock::best(env) < *until && is_member(instance) => {
            Some(format!("{} still has a separate waiver, until {}", waived(other), moment(*until)))
        }
        _ => None,
    });
    let remaining = Vec::from_iter(own_waivers);
    let until = lasts.map(|lasts| clock::now(env).map(|now| now.plus(lasts))).transpose()?;
    let (waiver, mut changes) = (ProofWaiver { subject, until }, ChangeSet::on_part(env, part)?);
    changes.add(env, &Body::WaiveProof(waiver.clone()))?;
    let impact = Vec::from_iter(
        until.map(|until| format!("WARNING: the waiver ends at {}; {PRICE_OF_WAIVERS}.", moment(until))),
    );
    Ok(Draft::of(env, changes).warn(impact).send(NodeSelection::All, move |_, sent| {
        let (verb, whom) = (sent.report().verb(), waived(&waiver.subject));
        let what = match until {
            Some(until) => format!("the proof of the instance {verb} waived for {whom} until {}", moment(until)),
            None => format!("the waiver for {whom} {verb} ended"),
        };
        sent.outcome(what).notes(remaining).facts(json!({ "waiver": waiver }))
    }))
}
