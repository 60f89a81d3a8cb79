//! The pending proposals in a file's scope that the file does not ask for. If admins approve one, the tenant differs from the file.

use keymesh_advisor::proposal::fate::{Fate, Fates, Outdated};
use keymesh_advisor::proposal::list::{Proposal, file_of};
use keymesh_advisor::proposal::summary::describe;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Scope, Target};
use keymesh_wire::ids::{PrincipalId, StatementId};
use serde::Serialize;

use crate::change::{self, Change};
use crate::error::AdminError;
use crate::session::change_set::{BaseState as _, ChangeSet};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::partial_tenant::PartialTenant;

/// A proposal that the file does not ask for.
#[derive(Debug, Clone, Serialize)]
pub(super) struct OtherProposal {
    pub statement: StatementId,
    pub author: PrincipalId,
    pub author_name: String,
    pub what: String,
    pub state: ProposalState,
    /// The signer's signatures under it, if it comes from a file with the same scope.
    #[serde(skip)]
    signatures: Vec<StatementId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ProposalState {
    /// `apply` leaves it alone.
    Waits,
    /// The signer supports it, and `apply` withdraws that.
    Replaced,
    Withdrawn,
    /// The withdrawal is sent, but no block has it yet.
    WithdrawalNotFinal,
}

/// Finds the proposals in a scope, other than those for `wanted`.
pub(super) fn others(
    env: &Env,
    document: &Document,
    scope: Scope,
    wanted: &Change,
    me: &PrincipalId,
) -> Vec<OtherProposal> {
    let Some(tenant) = document.tenant() else { return Vec::new() };
    let (names, fates, mut found) = (principal_names(env, tenant), Fates::of(document), Vec::new());
    for proposal in Proposal::all(document) {
        let (statement, author) = (proposal.id(), proposal.support.author);
        let is_wanted = wanted.is_proposed_by(document, &statement)
            || proposal.statement.body().is_some_and(|body| wanted.includes(body));
        let mut signatures = change::signatures_of(document, &statement, me);
        if !signatures.iter().any(|signature| file_of(document, signature) == Some(scope)) {
            signatures.clear();
        }
        // The signer's own change is made again if it is outdated.
        if is_wanted && (signatures.is_empty() || fates.fate(&statement).can_act()) {
            continue;
        }
        if !signatures.is_empty()
            || proposal.decisions().into_iter().any(|decision| is_in_scope(tenant, scope, decision))
        {
            let state = if signatures.is_empty() { ProposalState::Waits } else { ProposalState::Replaced };
            let what = describe(document, &statement, &names);
            found.push(OtherProposal { statement, author, author_name: names.name(&author), what, state, signatures });
        }
    }
    found
}

/// The proposals that a file has made obsolete, but that do not count as a difference.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Obsolete {
    /// The changes of others from files with the same scope. `apply` marks them for their approvers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub abandons: Vec<StatementId>,
    /// The signer's single proposals that a change has carried out. `apply` withdraws them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fulfilled: Vec<StatementId>,
}

impl Obsolete {
    pub(super) fn find(document: &Document, scope: Scope, wanted: &Change, me: &PrincipalId) -> Self {
        let (mut found, fates) = (Self::default(), Fates::of(document));
        let may_mark = document.tenant().is_some_and(|tenant| change::may_propose(tenant, me));
        let is_of_others = |id: &StatementId| {
            file_of(document, id) == Some(scope)
                && document.graph().get(id).is_some_and(|change| change.author() != *me)
        };
        for proposal in Proposal::all(document) {
            let is_wanted = || proposal.decisions().into_iter().all(|decision| wanted.includes(decision));
            match fates.fate(&proposal.id()) {
                Fate::Outdated(Outdated::Fulfilled { .. }) if proposal.support.author == *me => {
                    found.fulfilled.push(proposal.id())
                }
                Fate::Lacks { .. } if may_mark && !is_wanted() && !proposal.abandoned_by().contains(me) => {
                    found.abandons.extend(proposal.equal_changes().into_iter().filter(is_of_others));
                }
                _ => {}
            }
        }
        found
    }

    pub(super) fn is_empty(&self) -> bool {
        self.abandons.is_empty() && self.fulfilled.is_empty()
    }

    /// Signs and sends the marks and withdrawals.
    pub(super) fn send(&self, env: &Env) -> Result<(), AdminError> {
        if self.is_empty() {
            return Ok(());
        }
        let mut changes = ChangeSet::on_tenant(env)?;
        self.fulfilled.iter().try_for_each(|id| changes.add(env, &Body::Withdraw(*id)).map(drop))?;
        self.abandons.iter().try_for_each(|id| changes.mark_abandoned(env, id))?;
        changes.send(env, NodeSelection::All).map(drop)
    }
}

/// Returns true if a decision is about something that a file with this scope describes.
pub(super) fn is_in_scope(tenant: &TenantState, scope: Scope, decision: &Body) -> bool {
    let place = |target: &Target| match (target, decision) {
        (Target::Quota(place) | Target::Policy(place) | Target::Role(_, place, _), _) => Some(*place),
        (Target::Client(keyring, _), _) => Some(Scope::Keyring(*keyring)),
        (_, Body::SetFleet(new)) => Some(Scope::Keyring(new.keyring)),
        (Target::Owner(_), _) => None,
        _ => Some(Scope::Tenant),
    };
    decision.targets().iter().filter_map(place).any(|place| tenant.covers(&scope, &place))
}

/// Withdraws the signer's signatures under the replaced proposals, waits for the block, and returns these proposals.
pub(super) fn withdraw(
    env: &Env,
    part: &PartialTenant,
    proposals: &[OtherProposal],
) -> Result<Vec<OtherProposal>, AdminError> {
    let mut replaced: Vec<OtherProposal> =
        proposals.iter().filter(|one| one.state == ProposalState::Replaced).cloned().collect();
    let Some(held) = part.fetched().filter(|_| !replaced.is_empty()) else { return Ok(Vec::new()) };
    let mut changes = ChangeSet::on(held.clone(), part.doors().to_vec(), env.signer()?);
    // One withdrawal ends all signatures of its author for the same steps.
    for signature in replaced.iter().filter_map(|one| one.signatures.first()) {
        changes.add(env, &Body::Withdraw(*signature))?;
    }
    let sent = changes.send(env, NodeSelection::All)?;
    let document = &sent.held.document;
    let mut withdrawals = sent.statements.iter().map(|own| document.graph().get(&own.statement));
    let is_final = withdrawals.all(|own| own.is_some_and(|own| !change::is_open_withdrawal(document, own)));
    // The next comparison shows what a change has done that was faster than its withdrawal.
    replaced.retain(|one| !document.is_in_effect(&one.statement));
    for proposal in &mut replaced {
        proposal.state = if is_final { ProposalState::Withdrawn } else { ProposalState::WithdrawalNotFinal };
    }
    Ok(replaced)
}
