//! The pending proposals in a file's scope that the file does not ask for. If admins approve one, the tenant differs from the file.

use keymesh_advisor::proposal::outdated::Outdated;
use keymesh_advisor::proposal::summary::describe;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Scope, Target};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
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
    let (names, mut found) = (principal_names(env, tenant), Vec::new());
    for pending in &tenant.pending {
        let statement = pending.statement;
        let Some(body) = document.graph().get(&statement).and_then(CheckedStatement::body) else { continue };
        let is_wanted = wanted.is_proposed_by(document, &statement) || wanted.includes(body);
        let mut signatures = change::signatures_of(document, &statement, me);
        if !signatures.iter().any(|signature| file_of(document, signature) == Some(scope)) {
            signatures.clear();
        }
        // The signer's own change is made again if it is outdated.
        if is_wanted && (signatures.is_empty() || Outdated::of(document, &statement).is_none()) {
            continue;
        }
        let steps = document.steps_of(&statement).into_iter().filter_map(CheckedStatement::body);
        if !signatures.is_empty() || steps.chain([body]).any(|decision| is_in_scope(tenant, scope, decision)) {
            let state = if signatures.is_empty() { ProposalState::Waits } else { ProposalState::Replaced };
            let (author, what) = (pending.author, describe(document, &statement, &names));
            found.push(OtherProposal { statement, author, author_name: names.name(&author), what, state, signatures });
        }
    }
    found
}

/// Returns the scope of the file from which the change under a signature comes.
fn file_of(document: &Document, signature: &StatementId) -> Option<Scope> {
    match document.graph().get(signature)?.body()? {
        Body::Endorse(proposal) => file_of(document, proposal),
        Body::ProposeChange(proposal) => proposal.file,
        _ => None,
    }
}

/// Returns true if a decision is about something that a file with this scope describes.
fn is_in_scope(tenant: &TenantState, scope: Scope, decision: &Body) -> bool {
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
