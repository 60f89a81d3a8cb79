//! Takes back the signer's own proposal or endorsement before it takes effect.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::fate::Fate;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;

use crate::change;
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, StatementStatus};
use crate::report::proposal::summary::describe;
use crate::session::change_set::{BaseState as _, ChangeSet, status_of};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;
use crate::session::places::Places;
use crate::text::ids::short;
use crate::text::names::Names;

/// Withdraws the signer's support for a proposal, given by a unique prefix of its id or of the endorsement's.
pub fn withdraw(env: &Env, text: &str) -> Result<Plan, AdminError> {
    let signer = env.signer()?;
    let places = Places::read(env)?;
    let waiting = places.read.iter().flat_map(|place| place.proposals().map(|proposal| proposal.id())).collect();
    let everything = || places.read.iter().flat_map(|place| place.document().graph().ids()).collect();
    let id = match names::statement(text, &waiting) {
        Err(AdminError { kind: ErrorKind::NotFound, .. }) => names::statement(text, &everything())?,
        found => found?,
    };
    let mut holding = places.read.into_iter().filter(|place| place.document().graph().contains(&id));
    let Some(place) = holding.next() else { unreachable!("the id was found in one of these documents") };
    let (proposal, withdrawn) = own_support(place.document(), &place.names, &signer.principal(), id)?;
    let what = describe(place.document(), &proposal, &place.names);
    let what = match withdrawn.contains(&proposal) {
        true => format!("withdrew the proposal: {what}"),
        false => format!("withdrew your endorsement of {}: {what}", short(&proposal)),
    };
    let is_mesh = place.document().mesh().is_some();
    let mut changes = ChangeSet::on(place.held, place.doors, signer);
    for statement in &withdrawn {
        changes.add(env, &Body::Withdraw(*statement))?;
    }
    Ok(Draft::of(env, changes).then(move |env, changes| {
        let mut sent = if is_mesh { changes.send_everything(env)? } else { changes.send(env, NodeSelection::All)? };
        // Others may have agreed in the meantime. Without an answer, the earlier state is all that is known.
        let _ = sent.held.reread(env);
        let (document, is_change) = (&sent.held.document, !sent.held.document.steps_of(&proposal).is_empty());
        let effect = Effect::of(document, &proposal);
        let id = short(&proposal);
        let outcome = match effect {
            Effect::Withdrawn => sent.outcome(what),
            Effect::Uncertain if is_change => ChangeOutcome::with_own_status(sent.report(), what).unreached().notes([format!(
                "WARNING: no block has this withdrawal yet, so {id} can still take effect. When the nodes are connected, repeat \
                 this command; it says whether the change took effect"
            )]),
            Effect::Uncertain => ChangeOutcome::with_own_status(sent.report(), what).unreached().notes([format!(
                "WARNING: this may be too late. Enough admins had agreed to {id}, so the nodes may still confirm it. When they \
                 are connected, repeat this command; it says whether the proposal took effect"
            )]),
            Effect::TooLate => ChangeOutcome::with_own_status(sent.report(), format!("too late: {id} has taken effect")),
        };
        Ok(outcome.facts(Withdrawal { proposal, withdrawn, effect }).bad_if(effect == Effect::TooLate))
    }))
}

/// The effect of a withdrawal on its proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Effect {
    Withdrawn,
    /// The proposal had enough support, so voters may have decided on a block with it.
    Uncertain,
    TooLate,
}

impl Effect {
    fn is_withdrawn(&self) -> bool {
        *self == Self::Withdrawn
    }

    fn of(document: &Document, proposal: &StatementId) -> Self {
        let (graph, authority) = (document.graph(), document.authority());
        let Some(index) = graph.index(proposal) else { return Self::Withdrawn };
        let signatures = [index].into_iter().chain(authority.endorsements_of(index));
        let signers: BTreeSet<PrincipalId> = signatures.map(|one| graph.entries()[one].statement.author()).collect();
        let mut statements = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
        let is_for_it = |one: &CheckedStatement| {
            let Some(Body::Withdraw(signature)) = one.body() else { return false };
            signature == proposal
                || graph.get(signature).and_then(CheckedStatement::body) == Some(&Body::Endorse(*proposal))
        };
        match authority.is_effective(index) {
            true => Self::TooLate,
            false if !authority.steps_of(index).is_empty() => {
                let is_open = statements.any(|one| is_for_it(one) && change::is_open_withdrawal(document, one));
                if is_open { Self::Uncertain } else { Self::Withdrawn }
            }
            false if signers.len() >= authority.support(index).required => Self::Uncertain,
            false => Self::Withdrawn,
        }
    }
}

/// What `keymesh pending withdraw` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct Withdrawal {
    proposal: StatementId,
    /// The withdrawn statements: the proposal, or the signer's endorsements of it.
    withdrawn: Vec<StatementId>,
    #[serde(skip_serializing_if = "Effect::is_withdrawn")]
    effect: Effect,
}

/// Returns true if a withdrawal of the proposal is in no block yet.
fn has_open_withdrawal(document: &Document, proposal: &StatementId) -> bool {
    let (graph, withdrawal) = (document.graph(), Body::Withdraw(*proposal));
    let mut open = graph.frame().iter().filter(|index| !document.blocks().is_final(**index));
    open.any(|index| graph.entries()[*index].statement.body() == Some(&withdrawal))
}

/// Returns the pending proposal that `id` is or endorses, and the statements by which `who` supports it.
fn own_support(
    document: &Document,
    names: &Names,
    who: &PrincipalId,
    id: StatementId,
) -> Result<(StatementId, Vec<StatementId>), AdminError> {
    let refuse = |what: &str| Err(super::not_pending(id, what));
    let graph = document.graph();
    let body = |id: &StatementId| graph.get(id).and_then(CheckedStatement::body);
    let proposal = match body(&id) {
        Some(Body::Endorse(proposal)) => *proposal,
        _ => id,
    };
    let Some(Proposal { support: pending, .. }) = Proposal::find(document, &proposal) else {
        return match status_of(document, &proposal) {
            StatementStatus::Effective => refuse("is in effect, so it cannot be withdrawn"),
            StatementStatus::Void if Effect::of(document, &proposal) == Effect::Uncertain => {
                refuse("is withdrawn, but no block has that yet, so it may still take effect")
            }
            _ if Effect::of(document, &proposal) == Effect::Uncertain && has_open_withdrawal(document, &proposal) => {
                refuse("had enough endorsements, and its withdrawal is not final, so it may still take effect")
            }
            _ => match Fate::of(document, &proposal) {
                Fate::Closed(why) => refuse(&format!("is not pending any more, and has not taken effect: it {why}")),
                _ => refuse("is not pending any more, and has not taken effect"),
            },
        };
    };
    if !body(&proposal).is_some_and(Body::can_be_withdrawn) {
        return refuse(
            "cannot be withdrawn, because a removal takes effect as soon as it has its endorsements; tell the others not to approve it",
        );
    }
    let own = || {
        let statements = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
        statements.filter(|statement| statement.author() == *who)
    };
    let withdrawn: BTreeSet<StatementId> = own()
        .filter_map(|statement| match statement.body()? {
            Body::Withdraw(target) => Some(*target),
            _ => None,
        })
        .collect();
    let supports = |statement: &&CheckedStatement| {
        statement.id() == proposal || matches!(statement.body(), Some(Body::Endorse(target)) if *target == proposal)
    };
    let support = own().filter(supports).map(CheckedStatement::id).filter(|id| !withdrawn.contains(id));
    let support: Vec<StatementId> =
        if pending.is_change() { change::signatures_of(document, &proposal, who) } else { support.collect() };
    if support.is_empty() {
        return Err(AdminError::usage(format!(
            "{} is a proposal of {}, and you have not endorsed it; only those who support a proposal can withdraw from it",
            short(&proposal),
            names.with_id(&pending.author)
        )));
    }
    Ok((proposal, support))
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::testing::golden::assert_json_matches;

    fn support(tenant: &TestDocument, name: &str, id: StatementId) -> Result<Vec<StatementId>, String> {
        let names = Names::of_admins(&tenant.state().admins);
        let found = own_support(&tenant.document, &names, &key_of(name).principal(), id);
        found.map(|(_, support)| support).map_err(|error| error.to_string())
    }

    #[test]
    fn only_the_own_support_of_a_pending_proposal_can_be_withdrawn() {
        let mut tenant = TestDocument::tenant(3);
        tenant.make_block();
        let proposed = tenant.sign("ann", &Body::SetEndorsements(2));
        assert_eq!(support(&tenant, "ann", proposed), Ok(vec![proposed]));
        let error = support(&tenant, "bob", proposed).expect_err("bob has not endorsed it");
        assert!(error.contains(&format!("a proposal of ann ({})", key_of("ann").principal())), "{error}");

        let lifted = tenant.sign("ann", &Body::Lift(vec![proposed]));
        let endorsed = tenant.sign("bob", &Body::Endorse(lifted));
        assert_eq!(support(&tenant, "bob", lifted), Ok(vec![endorsed]));
        assert_eq!(support(&tenant, "bob", endorsed), Ok(vec![endorsed]), "by the id of the endorsement");
        tenant.sign("bob", &Body::Withdraw(endorsed));
        assert!(support(&tenant, "bob", lifted).is_err(), "it is withdrawn");
        let again = tenant.sign("bob", &Body::Endorse(lifted));
        assert_eq!(support(&tenant, "bob", lifted), Ok(vec![again]));

        tenant.sign("ann", &Body::Withdraw(proposed));
        assert_snapshot!("withdrawn-proposal", support(&tenant, "ann", proposed).expect_err("withdrawn"));
    }

    #[test]
    fn what_takes_effect_at_once_or_is_in_effect_cannot_be_withdrawn() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let removal = tenant.sign("ann", &Body::RemoveAdmin(key_of("cem").principal()));
        let immediate = support(&tenant, "ann", removal).expect_err("a removal");
        let lost = tenant.sign("ann", &Body::DeclareLost(vec![key_of("n1").principal()]));
        assert_eq!(support(&tenant, "ann", lost), Ok(vec![lost]), "unlike other restrictions");
        let addition = tenant.sign("ann", &Body::AddAdmin(person("dan")));
        tenant.sign("bob", &Body::Endorse(addition));
        assert!(support(&tenant, "ann", addition).is_ok(), "it waits for a block");
        tenant.make_block();
        assert_snapshot!("not-withdrawable", immediate, support(&tenant, "ann", addition).expect_err("in effect"));
    }

    #[test]
    fn a_withdrawal_after_enough_endorsements_is_not_promised() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let [alone, agreed] = ["dan", "eve"].map(|name| tenant.sign("ann", &Body::AddAdmin(person(name))));
        tenant.sign("ann", &Body::Withdraw(alone));
        assert_eq!(Effect::of(&tenant.document, &alone), Effect::Withdrawn);
        tenant.sign("bob", &Body::Endorse(agreed));
        let mut decided = TestDocument { document: tenant.document.clone() };
        let before = tenant.heads();
        tenant.sign("ann", &Body::Withdraw(agreed));
        assert_eq!(Effect::of(&tenant.document, &agreed), Effect::Uncertain);
        decided.make_block();
        decided.sign_after("ann", &before, &Body::Withdraw(agreed));
        assert_eq!(Effect::of(&decided.document, &agreed), Effect::TooLate);
    }

    #[test]
    fn a_withdrawal() {
        let [proposal, endorsement] = [4, 6].map(|byte| StatementId::from_bytes([byte; 32]));
        assert_json_matches(
            "pending-withdraw",
            &Withdrawal { proposal, withdrawn: vec![endorsement], effect: Effect::Withdrawn },
        );
    }

    #[test]
    fn a_repeated_withdrawal_promises_nothing_until_it_is_final() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let proposal = tenant.sign("ann", &Body::AddAdmin(person("dan")));
        tenant.sign("bob", &Body::Endorse(proposal));
        tenant.sign("ann", &Body::Withdraw(proposal));
        let may_come = |tenant: &TestDocument| {
            let ann = person("ann").principal;
            let error = own_support(&tenant.document, &Names::default(), &ann, proposal).expect_err("withdrawn");
            error.to_string().contains("may still")
        };
        assert!(may_come(&tenant));
        tenant.make_block();
        assert!(!may_come(&tenant));
    }
}
