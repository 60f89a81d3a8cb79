//! Removes nodes, and says which of them still have votes or shares.
//!
//! It refuses a removal that stops releases, or after which the mesh or a tenant could decide nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use keymesh_mesh::state::departures::Standing;
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use crate::error::AdminError;
use crate::fleet::outdated_files;
use crate::plan::{Draft, Plan};
use crate::report::removed_nodes::{keep_running, lacking_ciphertexts};
use crate::report::{fault_tolerance, trust_report};
use crate::session::change_set::{BaseState as _, ChangeSet, SubmitReport};
use crate::session::connect::{self, FetchedDocument};
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::node_reports::query_nodes;
use crate::session::tenant_lookup::{OwnTenant, own_tenants};
use crate::session::{lost_redundancy, presence};
use crate::text::format::{list_words, printable};
use crate::warning::WarningKind;
use keymesh_advisor::situation::{Goal, Operation, Situation, Stop, Surroundings};

/// Time that the command waits until removed nodes have lost their votes.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);

const IF_STOLEN: &str = "if a node was stolen, and this may stop until it is replaced, run `keymesh revoke NODE`";

/// What `keymesh node remove` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct RemovedNode {
    node: NodeId,
    name: String,
    /// The number of shares that it is known to hold.
    shares: usize,
}

/// What the command adds to the JSON of its statements if it removes several nodes.
#[derive(Debug, Serialize)]
struct RemovedNodes {
    removed: Vec<RemovedNode>,
}

/// Proposes or endorses the removal of these nodes.
pub fn remove(env: &Env, cards: Vec<NodeCard>) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_mesh(env)?;
    let names = list_words(&cards.iter().map(|card| card.name.clone()).collect::<Vec<_>>());
    let is_member = |node: &NodeId| changes.held.mesh().nodes.contains_key(node);
    let gone: BTreeSet<NodeId> = cards.iter().map(|card| card.node).filter(is_member).collect();
    let (tenants, mut impact) = (own_tenants(env), Vec::new());
    if !gone.is_empty() {
        ensure_others_can_decide(env, &changes.held, &tenants, &gone)?;
        impact.push(format!("remove {names}"));
        warn_of_missing_ciphertexts(env, &gone);
    }
    let mut removed = Vec::new();
    let (mut shares, mut unread) = (Vec::new(), Vec::new());
    for card in &cards {
        sign(env, &mut changes, card.node)?;
        let (held, unknown) = shares_at(env, &tenants, card, &cards);
        removed.push(RemovedNode { node: card.node, name: card.name.clone(), shares: held.len() });
        shares.extend(held);
        unread.extend(unknown);
    }
    // A plan warns only of what it signs, but a removal that this operator has proposed can still take effect.
    if changes.unsent().next().is_none() {
        let waiting = Vec::from_iter(gone.into_iter().map(Body::RemoveNode));
        lost_redundancy::warn(env, changes.held.document.state(), &Vec::from_iter(&waiting));
    }
    let node = if cards.len() == 1 { &names } else { "one of them" };
    let note = shares.is_empty().then(|| {
        format!(
            "If {node} holds a share of a tenant's root, that tenant's admins should give it to another node: `keymesh \
             root status` shows them how"
        )
    });
    Ok(Draft::of(env, changes).warn(impact).then(move |env, changes| {
        let sent = changes.send_everything(env)?;
        let what = match sent.statements.is_empty() {
            true => "removed before:",
            false if sent.is_effective() => "removed",
            false => "proposed to remove",
        };
        let votes = sent.is_effective().then(|| describe_votes(env, &sent, &cards));
        let warnings: Vec<String> = shares.iter().chain(&unread).cloned().collect();
        let outcome = sent.outcome(format!("{what} {names}")).warnings(&warnings).notes(note).notes(votes);
        Ok(match removed.len() {
            1 => outcome.facts(&removed[0]),
            _ => outcome.facts(RemovedNodes { removed }),
        })
    }))
}

/// Adds the signer's part of a removal, without any check. Returns the removal.
pub(crate) fn sign(env: &Env, changes: &mut ChangeSet, node: NodeId) -> Result<StatementId, AdminError> {
    let seated = changes.held.document.seated_nodes().into_iter().find(|seated| seated.card.node == node);
    let Some(seated) = seated else { return changes.add(env, &Body::RemoveNode(node)) };
    // Its vote ends once more than half of the operators agree.
    if !seated.removed_by.contains(&changes.signer.principal()) {
        changes.add(env, &Body::Endorse(seated.removal))?;
    }
    Ok(seated.removal)
}

/// Gives an approver the refusals and warnings of [`remove`] for these proposals. The nodes may have become necessary since they
/// were proposed.
pub(crate) fn ensure_endorsable(
    env: &Env,
    held: &FetchedDocument,
    proposals: &[StatementId],
) -> Result<(), AdminError> {
    let Some(mesh) = held.document.mesh() else { return Ok(()) };
    let removed = |id: &StatementId| match held.find(id)?.body()? {
        Body::RemoveNode(node) if mesh.nodes.contains_key(node) => Some(*node),
        _ => None,
    };
    let gone: BTreeSet<NodeId> = proposals.iter().filter_map(removed).collect();
    if gone.is_empty() {
        return Ok(());
    }
    let (tenants, cards) = (own_tenants(env), Vec::from_iter(gone.iter().map(|node| mesh.nodes[node].clone())));
    ensure_others_can_decide(env, held, &tenants, &gone)?;
    warn_of_missing_ciphertexts(env, &gone);
    for card in &cards {
        let (shares, unread) = shares_at(env, &tenants, card, &cards);
        shares.iter().chain(&unread).for_each(|warning| env.warn(WarningKind::LostRedundancy, printable(warning)));
    }
    Ok(())
}

/// Returns an error if the nodes that stay could not decide about the mesh, release keys or change a root, although they can now.
fn ensure_others_can_decide(
    env: &Env,
    mesh: &FetchedDocument,
    tenants: &[OwnTenant],
    gone: &BTreeSet<NodeId>,
) -> Result<(), AdminError> {
    let state = mesh.mesh();
    if state.nodes.keys().all(|node| gone.contains(node)) {
        return Err(AdminError::usage("the mesh would have no nodes left, and nobody could admit others")
            .hint("admit other nodes first: keymesh node admit"));
    }
    let all: BTreeSet<NodeId> = state.nodes.keys().chain(state.former.keys()).copied().collect();
    let around =
        Surroundings { up: presence::running(env, mesh, &all)?.into_keys().collect(), ..Surroundings::default() };
    let removals = Vec::from_iter(gone.iter().copied().map(Body::RemoveNode));
    // If no voter stays, other members vote.
    let before = Situation::of_mesh(state, &around);
    if before.after(&removals).new_shortfall(&before, Operation::RightsChange).is_some() {
        return Err(AdminError::usage("too few of the other nodes that vote on changes of the mesh answer")
            .hint("start them, or remove those first; see `keymesh mesh voters`")
            .hint(IF_STOLEN));
    }
    // The command reports tenants that it cannot read.
    for (name, read) in tenants.iter().filter_map(|(name, read)| Some((name, read.as_ref().ok()?))) {
        let tenant = read.held.tenant();
        let known = Surroundings::of_document(tenant, &principal_names(env, tenant));
        let before = Situation::of_tenant(tenant, &Surroundings { up: around.up.clone(), ..known });
        let operations = before.releases().chain([Operation::OldRelease, Operation::ShareChange]);
        let option = format!(" --tenant {}", shell_word(name));
        if let Some(stop) = Stop::by(&before, &removals, operations) {
            return Err(AdminError::usage(format!("too few {} of tenant {name} would be left", stop.nodes()))
                .hint(stop.remedy(&option))
                .hint(IF_STOLEN));
        }
    }
    Ok(())
}

/// Warns if nodes that stay may still be fetching keys from those that go. A stolen node cannot wait for that.
fn warn_of_missing_ciphertexts(env: &Env, gone: &BTreeSet<NodeId>) {
    let Ok((_, reports)) = query_nodes(env) else { return };
    let lacking =
        lacking_ciphertexts(reports.iter().filter(|one| one.node().is_some_and(|node| !gone.contains(&node))));
    if !lacking.is_empty() {
        let warning = format!(
            "ciphertexts are missing on {}, and cannot be fetched from a removed node; unless a node was stolen, keep it \
             in the mesh until they have arrived",
            list_words(&lacking)
        );
        env.warn(WarningKind::LossOfKeys, warning);
    }
}

/// Waits until the removed nodes have lost their votes, unless more operators have to agree, and says which is the case.
fn describe_votes(env: &Env, sent: &SubmitReport, cards: &[NodeCard]) -> String {
    let until = env.platform.instant() + VOTE_TIMEOUT;
    let mut held: Option<FetchedDocument> = None;
    loop {
        let mesh = &held.as_ref().unwrap_or(&sent.held).document;
        let votes = |node: &NodeId| matches!(mesh.standing(node), Standing::Member | Standing::StillVotes);
        if !cards.iter().any(|card| votes(&card.node)) {
            return "Their votes in the mesh have ended. `keymesh status` shows which removed nodes may be erased"
                .to_owned();
        }
        let operators = mesh.mesh().map_or(0, |state| state.admins.len());
        let mut seated = mesh.seated_nodes();
        seated.retain(|seated| 2 * seated.removed_by.len() <= operators);
        if !seated.is_empty() || env.platform.instant() > until {
            let missing = keep_running(mesh, &seated).map(|warning| format!("WARNING: {warning}"));
            return missing.unwrap_or_else(|| {
                "The other voters of the mesh have not confirmed this yet. Keep the removed nodes running until `keymesh \
                 status` shows that they may be erased"
                    .to_owned()
            });
        }
        env.platform.sleep(Duration::from_millis(200));
        held = connect::read_mesh(env, &sent.held.doors).ok().or(held);
    }
}

/// Describes the fault tolerance of each root with a share on a node, after `all` of these nodes are removed. Checks only the
/// user's own tenants, because an operator of the mesh need not be an admin of any tenant. The second list names those that
/// could not be read. Also warns about the join files of fleets.
fn shares_at(env: &Env, tenants: &[OwnTenant], card: &NodeCard, all: &[NodeCard]) -> (Vec<String>, Vec<String>) {
    let (mut shares, mut unread) = (Vec::new(), Vec::new());
    for (name, read) in tenants {
        let read = match read {
            Ok(read) => read,
            Err(error) => {
                unread.push(format!("could not check whether {} holds a share of tenant {name}: {error}", card.name));
                continue;
            }
        };
        outdated_files::before_removal(env, &read.held.document, card);
        let tenant = read.held.tenant();
        let names = principal_names(env, tenant).with_removed_nodes(all.iter().map(|gone| gone.node));
        let situation = Situation::of_document(tenant, &names, |_| false);
        for root in tenant.kept_roots() {
            for (place, committee) in trust_report::layout_of(root, tenant, &names).into_iter().enumerate() {
                if committee.members.iter().all(|member| member.node != card.node) {
                    continue;
                }
                let next = situation.next(Goal::complete(root.id, place));
                let option = format!(" --tenant {}", shell_word(name));
                let remedy = next.map(|next| format!(". Now {}", next.words(&option))).unwrap_or_default();
                let (node, tolerance) = (&card.name, fault_tolerance::line(&committee, &[]));
                let gone = if all.len() == 1 { "it" } else { "the removed nodes" };
                shares.push(format!(
                    "{node} holds a share of root {} of tenant {name}. Without {gone}, {tolerance}{remedy}",
                    root.id
                ));
            }
        }
    }
    (shares, unread)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn a_removed_node() {
        assert_json_matches(
            "node-remove",
            &RemovedNode { node: NodeId::from_bytes([1; 32]), name: "n1".into(), shares: 1 },
        );
    }
}
