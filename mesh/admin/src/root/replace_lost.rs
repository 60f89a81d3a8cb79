//! Prepares the replacement of custodians whose machines are destroyed.
//!
//! If the remaining custodians are too few to decide alone, the admins declare which ones are lost, and place the nodes
//! that take over. Both have to be in effect before new shares can be created.

use std::collections::BTreeSet;

use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::{Document, MeshState, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef};
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde_json::json;

use super::ensure_usable;
use crate::error::AdminError;
use crate::plan::{Draft, Procedure};
use crate::report::outcome::{ChangeOutcome, SentReport, StatementStatus};
use crate::rules::layout;
use crate::rules::layout::LayoutError;
use crate::rules::layout::with_obstacles;
use crate::session::change_set::{ChangeSet, status_of};
use crate::session::committee::{CommitteeText, matched};
use crate::session::env::Env;
use crate::session::names::{self, principal_names};
use crate::session::{equal_proposal, presence};
use crate::tenant::placement::{placement, send_placements};
use crate::text::format::{count, list_words};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::upgrade;
use crate::warning::WarningKind;
use keymesh_advisor::situation::{Committee, Member};

/// Returns what an earlier declaration that one of these custodians is lost still waits for.
fn pending_declaration(changes: &ChangeSet, lost: &[NodeId]) -> Option<String> {
    let document = &changes.held.document;
    let names_one = |statement: &&CheckedStatement| match statement.body() {
        Some(Body::DeclareLost(nodes)) => nodes.iter().any(|node| lost.contains(node)),
        _ => false,
    };
    let declarations = document.graph().entries().iter().map(|entry| &entry.statement).filter(names_one);
    let what = |id: StatementId| match status_of(document, &id) {
        StatementStatus::Agreed => {
            Some("the remaining custodians are confirming it; run the same command again afterwards".to_owned())
        }
        // Without any support, it was withdrawn or is too old, and has to be signed again.
        StatementStatus::Waits { have: 0, .. } | StatementStatus::Effective | StatementStatus::Void => None,
        StatementStatus::Waits { .. } => Some(format!("other admins have to agree: keymesh approve {id}")),
    };
    declarations.map(CheckedStatement::id).find_map(what)
}

/// Advice if a custodian that was named as lost answers.
const ANSWERS: &str = "Run the command without --lost, so that the node helps to replace itself; if it must go at once, \
                       stop it permanently first";

/// Ensures that custodians are declared lost and that their successors are placed. The result is the outcome of these
/// statements if they have to take effect first.
pub fn prepare(
    env: &Env,
    committee: impl FnOnce(&TenantState, &Names) -> Result<EpochRef, AdminError>,
    lost: &[String],
    to: &CommitteeText,
) -> Result<Procedure<Option<ChangeOutcome>>, AdminError> {
    let changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let names = principal_names(env, tenant);
    let gone = lost.iter().map(|text| names::placed_node_or_custodian(tenant, &names, text));
    let gone: BTreeSet<NodeId> = gone.collect::<Result<_, AdminError>>()?;
    // If the committee cannot be selected, the caller reports that after the declaration, as for a root that is not live yet.
    let (sharing, mut rivals) = (committee(tenant, &names), Vec::new());
    if let Ok(sharing @ EpochRef { root, committee, .. }) = sharing {
        let present = &tenant.roots[&root].committees[usize::from(committee)].spec;
        ensure_enough_remain(&Committee::in_tenant(present, tenant, &names), &gone)?;
        let wanted = to.resolve(tenant, &names).ok();
        let wanted = wanted.map(|spec| matched(&changes.held.document, &tenant.roots[&root], committee, spec));
        rivals = agreed_rivals(&changes.held.document, sharing, wanted.as_ref());
    }
    // A fenced or removed custodian cannot help to replace itself.
    let cannot_help = |node: &NodeId| tenant.cloned.contains(node) || names.is_removed(node);
    let advice = if gone.iter().any(cannot_help) { "Stop it permanently first" } else { ANSWERS };
    let declaration = declare(env, changes, &gone, &[to], advice)?;
    for rival in rivals.iter().map(short) {
        env.warn(WarningKind::EarlierReshare, format_args!(
            "admins agreed on the reshare {rival} earlier, and it can complete first once the loss is declared. With --wait, this \
             command then requests the next epoch; otherwise check `keymesh root status`, and repeat it"
        ));
    }
    Ok(declaration)
}

/// Returns the other reshares for this epoch that wait only for custodians.
fn agreed_rivals(document: &Document, sharing: EpochRef, wanted: Option<&CommitteeSpec>) -> Vec<StatementId> {
    let is_rival = |statement: &&CheckedStatement| match statement.body() {
        Some(Body::ReshareRoot(other)) => other.sharing == sharing && Some(&other.spec) != wanted,
        _ => false,
    };
    let is_agreed =
        |id: &StatementId| matches!(status_of(document, id), StatementStatus::Agreed | StatementStatus::Effective);
    let statements = document.graph().entries().iter().map(|entry| &entry.statement);
    statements.filter(is_rival).map(CheckedStatement::id).filter(is_agreed).collect()
}

/// Returns an error if the custodians that are not `lost` could not agree on new shares and deal them.
fn ensure_enough_remain(committee: &Committee, lost: &BTreeSet<NodeId>) -> Result<(), AdminError> {
    let after = committee.declaring(lost);
    if after.can_reshare() {
        return Ok(());
    }
    let unable = Vec::from_iter(after.members.iter().filter(|member| !member.is_lost && member.is_out()));
    let (why, mute) = (with_obstacles(unable.iter().copied()), after.nodes(|one| !one.is_lost && !one.votes()));
    let can_return = unable.iter().any(|member| !member.is_cloned());
    let bring_back = if can_return { ", and bring back those that left unless they were stolen" } else { "" };
    let first = format!("nothing was declared. Start the lost nodes if they can start{bring_back}");
    if !after.declaring(&mute).can_reshare() {
        let besides = if unable.is_empty() { String::new() } else { format!(" besides {why}") };
        let what =
            format!("{} would be left{besides}, which cannot create new shares", count(after.able(), "custodian"));
        return Err(AdminError::usage(what).hint(format!("{first}; otherwise see `keymesh root status`")));
    }
    let mute = Vec::from_iter(unable.iter().filter(|one| mute.contains(&one.node)).map(|one| one.name.clone()));
    Err(AdminError::usage(format!("all remaining custodians would have to agree, including {why}")).hint(format!(
        "{first}. Otherwise stop every copy of {}, destroy their disks, and add {} to --lost. Anyone with a copy can then help \
         others to decide against you",
        list_words(&mute),
        mute.join(" ")
    )))
}

/// Like [`prepare`], for custodians by id. `if_it_answers` is the advice for a custodian that is not lost.
pub fn declare(
    env: &Env,
    mut changes: ChangeSet,
    gone: &BTreeSet<NodeId>,
    committees: &[&CommitteeText],
    if_it_answers: &str,
) -> Result<Procedure<Option<ChangeOutcome>>, AdminError> {
    let mesh = env.mesh_document()?;
    let tenant = changes.held.tenant();
    let names = principal_names(env, tenant);
    let successors = Vec::from_iter(committees.iter().flat_map(|committee| &committee.nodes));
    let unknown: Vec<NodeId> = gone.difference(&tenant.lost).copied().collect();
    if !unknown.is_empty() {
        // The reshare refuses these, too, but by then the declaration cannot be undone.
        let placed = successors.iter().filter_map(|text| names::placed_node(tenant, &names, text).ok());
        let placed = BTreeSet::from_iter(placed);
        ensure_usable(tenant, &names, placed.iter())?;
        ensure_none_is_lost(&placed, gone.iter().chain(&tenant.lost), &names)?;
    }
    if let Some(reason) = presence::running(env, mesh, gone)?.into_values().next() {
        return Err(AdminError::usage(format!("{reason}, so it is not lost. {if_it_answers}")));
    }
    let authority = changes.held.document.authority();
    if authority.losses_undo_decisions(gone) && !authority.is_adopting(Rule::PAST_DECISIONS_STAY.level()) {
        return Ok(upgrade::before_loss(env, changes, gone)?.map(Some).into());
    }
    let (signer, declaration) = (changes.signer.principal(), Body::DeclareLost(unknown.clone()));
    let equal = equal_proposal::find(&changes.held.document, &signer, &declaration);
    let can_endorse = equal.is_some_and(|equal| !equal.persons.contains(&signer));
    if let Some(what) = pending_declaration(&changes, &unknown).filter(|_| !can_endorse) {
        return Err(AdminError::usage(format!(
            "already declared lost: {}; this is not in effect yet: {what}",
            list_words(&names.list(&unknown))
        )));
    }
    let mut new = Vec::new();
    for text in successors {
        if names::placed_node(tenant, &names, text).is_err() {
            new.push(names::node(mesh.mesh(), text)?.clone());
        }
    }
    if !unknown.is_empty() {
        committees.iter().try_for_each(|committee| ensure_possible(tenant, (&names, mesh.mesh()), committee))?;
    }
    if unknown.is_empty() && new.is_empty() {
        return Ok(Procedure::Done(None));
    }
    let (mut done, mut impact) = (Vec::new(), Vec::new());
    if !unknown.is_empty() {
        impact = vec![
                format!("declare {} permanently lost", list_words(&names.list(&unknown))),
                "They never vote or get a share again. If one of them still runs, or someone has its disk, it still has its \
                 old share, and can help others to decide against you."
                    .to_owned(),
                "This cannot be undone.".to_owned(),
];
        changes.add(env, &declaration)?;
        done.push(format!("{} declared lost", list_words(&names.list(&unknown))));
    }
    for card in &new {
        changes.add(env, &Body::PlaceNode(placement(card, true)))?;
        done.push(format!("{} placed", card.name));
    }
    Ok(Draft::of(env, changes).warn(impact).step(move |env, changes| {
        let sent = send_placements(env, changes, &new)?;
        if sent.is_effective() {
            env.progress(done.join("; "));
            return Ok(Procedure::Done(None));
        }
        let placed: Vec<NodeId> = new.iter().map(|card| card.node).collect();
        Ok(Procedure::Done(Some(proposed(sent.report(), &unknown, &placed, &done))))
    }))
}

/// Returns an error if a new committee would contain a custodian that is lost after the declaration.
fn ensure_none_is_lost<'n>(
    successors: &BTreeSet<NodeId>,
    lost: impl Iterator<Item = &'n NodeId>,
    names: &Names,
) -> Result<(), AdminError> {
    let both = BTreeSet::from_iter(lost.filter(|node| successors.contains(node)));
    if both.is_empty() {
        return Ok(());
    }
    let both = list_words(&names.sorted(both));
    Err(AdminError::usage(format!("{both} would count as lost, and so cannot get a share; nothing was declared"))
        .hint(format!("name a committee without {both}")))
}

/// Returns an error if no root could get this committee, once its nodes are placed.
fn ensure_possible(
    tenant: &TenantState,
    (names, mesh): (&Names, &MeshState),
    text: &CommitteeText,
) -> Result<(), AdminError> {
    let mut members = Vec::new();
    for name in &text.nodes {
        let placed = match names::placed_node(tenant, names, name) {
            Ok(node) => tenant.nodes[&node].clone(),
            Err(_) => placement(names::node(mesh, name)?, true),
        };
        members.push(Member::new(placed.node, name.clone(), Some(&placed)));
    }
    let nodes = members.iter().map(|member| member.node).collect();
    let spec = CommitteeSpec { members: nodes, threshold: text.threshold, faults: text.faults };
    let committee =
        Committee { members, threshold: spec.threshold.into(), faults: spec.faults.into(), is_frozen: false };
    match layout::check(&[spec], &[committee], &tenant.accepted_providers) {
        // Another committee of the root can keep that provider out.
        Err(LayoutError::OneProvider { .. }) if tenant.roots.values().any(|root| root.committees.len() > 1) => Ok(()),
        checked => Ok(checked?),
    }
}

/// Returns the outcome of `keymesh root reshare --lost` if these statements have to take effect first. `done` describes
/// each.
fn proposed(sent: SentReport, lost: &[NodeId], placed: &[NodeId], done: &[String]) -> ChangeOutcome {
    ChangeOutcome::new(sent, format!("proposed: {}", done.join("; ")))
        .line("New shares can be created once this is in effect; run the same command again then")
        .facts(json!({"lost": lost, "placed": placed}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::{committee, sent};
    use keymesh_advisor::situation::Hindrance;

    #[test]
    fn a_fenced_custodian_does_not_count_among_the_remaining_ones() {
        let check = |threshold, faults, is_fenced: bool, lost: usize| {
            let mut five = committee(&["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"], threshold, faults);
            five.members[4].hindrance = is_fenced.then_some(Hindrance::Cloned);
            let lost = five.members[..lost].iter().map(|member| member.node).collect();
            ensure_enough_remain(&five, &lost).map_err(|error| error.to_string())
        };
        assert_eq!(check(3, 1, false, 2), Ok(()));
        assert!(check(3, 1, true, 2).is_err_and(|error| error.contains("2 custodians would be left besides n5")));
        assert!(check(3, 1, true, 1).is_err_and(|error| error.contains("including n5 (permanently fenced)")));
        // These three are a quorum, so they do not need the fenced one.
        assert_eq!(check(3, 0, true, 1), Ok(()));
        assert!(check(3, 2, false, 2).is_err(), "with two faults, three cannot rule out an earlier agreement");
    }

    #[test]
    fn a_removed_custodian_does_not_count_among_the_remaining_ones() {
        let mut five = committee(&["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"], 3, 1);
        five.members[4].hindrance = Some(Hindrance::Removed);
        let (lost, removed) = (five.members[0].node, five.members[4].node);
        let refusal = ensure_enough_remain(&five, &[lost].into()).expect_err("n5 cannot agree").to_string();
        assert!(refusal.contains("including n5 (displaced or removed)"), "{refusal}");
        assert!(ensure_enough_remain(&five, &[lost, removed].into()).is_ok());
        five.members[4].hindrance = Some(Hindrance::Displaced);
        assert!(ensure_enough_remain(&five, &[lost].into()).is_ok(), "a displaced one votes");
        assert!(ensure_enough_remain(&five, &[lost, five.members[1].node].into()).is_err(), "but it deals no share");
    }

    #[test]
    fn no_custodian_is_both_lost_and_a_successor() {
        let [first, second, third] = [1, 2, 3].map(|number| NodeId::from_bytes([number; 32]));
        let check = |lost: NodeId| ensure_none_is_lost(&[first, second].into(), [&lost].into_iter(), &Names::default());
        assert!(check(third).is_ok() && check(second).is_err());
    }

    #[test]
    fn a_proposed_replacement() {
        let sent = sent("declare-lost", StatementStatus::Waits { have: 1, required: 2 });
        let [lost, placed] = [3, 6].map(|number| [NodeId::from_bytes([number; 32])]);
        let done = ["n3 declared lost".to_owned(), "n6 placed".to_owned()];
        assert_matches("root-reshare-lost", &proposed(sent, &lost, &placed, &done));
    }
}
