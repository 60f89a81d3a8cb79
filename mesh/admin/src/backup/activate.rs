//! Lets the mesh and its tenants continue on restored nodes.
//!
//! The new nodes have the same documents and know of nobody else. The statements that name them go directly to them. Nodes
//! from before the restore learn of it from the new ones, and stop.
//!
//! A tenant below level 5 keeps its level if the restore then loses nothing. Otherwise, the restore also upgrades it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use keymesh_advisor::proposal::summary::describe_body;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::document::RestoreRules;
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{MeshId, NodeId, PrincipalId, StatementId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::quorum::majority;
use keymesh_wire::statement::CheckedStatement;

use super::lessees::{note_nodes_without_leases, without_leases};
use super::previous_nodes::{ensure_lost, ensure_no_newer_keys, unknown_to};
use crate::error::AdminError;
use crate::fleet::outdated_files;
use crate::impact::permanent_effect;
use crate::node::invite::{ensure_distinct, read_invite, wait_for_start};
use crate::plan::{Draft, PlannedChange, Procedure};
use crate::report::recovery_sets::{UnrecoverableRoot, unrecoverable_roots};
use crate::report::restored::{ActivationReport, ContinuedDocument};
use crate::session::change_set::{ChangeSet, name_of};
use crate::session::connect::{self, FetchedDocument, Reader};
use crate::session::env::{Door, Env};
use crate::session::names::principal_names;
use crate::session::retired_tenants;
use crate::session::saved::{forget_voters, remember_card};
use crate::session::{equal_proposal, known_admins};
use crate::tenant::placement::placement;
use crate::text::names::Names;
use crate::upgrade;
use crate::warning::WarningKind;

/// The last line before the question whether to continue.
const NOT_A_TEST: &str = "This is not a test of the backup; for that, use `keymesh backup test`.";

/// The tenants that do not continue on the new nodes yet, with their names.
pub(super) type WaitingTenants = BTreeMap<TenantId, String>;

/// Plans the restore on the nodes with these invites. Its step replaces the nodes in the context.
pub fn activate(env: &Env, invites: &[PathBuf]) -> Result<Procedure<ActivationReport>, AdminError> {
    activate_with(env, invites, |report, _| report)
}

/// Like [`activate`]. `result` also gets the waiting tenants that the key may read, or `None` while the mesh itself waits.
pub(super) fn activate_with<R: 'static>(
    env: &Env,
    invites: &[PathBuf],
    result: fn(ActivationReport, Option<WaitingTenants>) -> R,
) -> Result<Procedure<R>, AdminError> {
    let (mesh, signer) = (env.mesh()?, env.signer()?);
    let invited = invites.iter().map(|path| read_invite(path, mesh)).collect::<Result<Vec<_>, _>>()?;
    let (cards, doors): (Vec<NodeCard>, Vec<Vec<Door>>) =
        invited.into_iter().map(|node| (node.card, node.doors)).unzip();
    let doors = doors.concat();
    ensure_distinct(&cards)?;
    if cards.len() > limits::VOTERS {
        return Err(AdminError::usage(format!("name at most {} nodes", limits::VOTERS))
            .hint("admit the others afterwards with `keymesh node admit`"));
    }
    wait_for_start(env, &doors);
    let held = connect::read_mesh(env, &doors)?;
    if !held.failed.is_empty() {
        let silent: Vec<String> = held.failed.iter().map(ToString::to_string).collect();
        return Err(AdminError::usage(format!(
            "all new nodes have to run; start the others first: {}",
            silent.join("; ")
        )));
    }
    let mut tenants = tenants(env, &doors, mesh);
    let Prospects { irreplaceable, unrecoverable, upgraded, unchecked, planned, unrestored, newer } =
        prospects(env, &held, &doors, &tenants, &cards)?;
    tenants.retain(|tenant, _| !newer.contains(tenant));
    if !continues_on(&held.document, &cards) {
        ensure_lost(env, &held, &irreplaceable, &cards)?;
    }
    if !unrestored.is_empty() || !continues_on(&held.document, &cards) {
        ensure_no_newer_keys(env, &held.document, (&tenants, &unrestored), &cards)?;
    }
    let state = held.mesh();
    let previous = state.nodes.values().filter(|old| cards.iter().all(|card| card.node != old.node));
    let lost: Vec<String> = previous
        .map(|old| format!("{} ({}) will never count again, even if it still has data", old.name, old.node))
        .collect();
    let is_operator = state.admins.contains_key(&signer.principal());
    unrecoverable.iter().for_each(|root| env.warn(WarningKind::LossOfKeys, root.loss()));
    upgraded.values().for_each(|upgrade| env.progress(format_args!("NOTE: {upgrade}")));
    let doubt = unknown_to(env, &held.document, &cards);
    doubt.iter().for_each(|doubt| env.warn(WarningKind::LossOfKeys, doubt));
    let is_asked = !lost.is_empty() || !upgraded.is_empty() || doubt.is_some();
    let impact = if is_asked { [lost, vec![NOT_A_TEST.to_owned()]].concat() } else { Vec::new() };
    let of_mesh = planned_restore(&held.document, &cards, RestoreRules::Present, &signer.principal());
    Ok(Draft::with(held).changes(of_mesh).changes(planned).warn(impact).step(move |env, held| {
        // Later commands must not read the old nodes.
        env.context.nodes.clear();
        cards.iter().for_each(|card| remember_card(env, card));
        env.save()?;
        forget_voters(env);
        let notes = upgraded.values().cloned().collect();
        let mut report =
            ActivationReport { unrecoverable, unchecked, upgraded: notes, ..ActivationReport::new(&cards) };
        let (mut has_moved, mut waiting) = (continues_on(&held.document, &cards), WaitingTenants::new());
        if is_operator {
            let changes = ChangeSet::on(held, doors.clone(), signer.clone());
            report
                .documents
                .push(continue_on(env, changes, &cards, RestoreRules::Present, |card| Body::AdmitNode(card.clone()))?);
            has_moved = report.is_complete();
        }
        for (tenant, name) in tenants {
            // A previous node that still runs has statements that the new ones lack.
            let waits = match Reader::signed_in(env)?.all(&doors, tenant.into(), "the tenant") {
                Ok(held) if !held.tenant().admins.contains_key(&signer.principal()) => {
                    !continues_on(&held.document, &cards)
                }
                Ok(held) => {
                    let excluded = without_leases(&held.document, &cards);
                    let place = |card: &NodeCard| Body::PlaceNode(placement(card, !excluded.contains(&card.node)));
                    let (name, changes) = (name_of(&held.document), ChangeSet::on(held, doors.clone(), signer.clone()));
                    let rules =
                        if upgraded.contains_key(&tenant) { RestoreRules::Newest } else { RestoreRules::Present };
                    let continued = continue_on(env, changes, &cards, rules, place);
                    let waits = !continued.as_ref().is_ok_and(|document| document.sent.is_effective());
                    match continued {
                        Ok(document) => report.documents.push(document),
                        Err(error) => drop(report.failed.insert(name, error.to_string())),
                    }
                    waits
                }
                // Nodes refuse access to tenants of other users.
                Err(error) if error.is_denied() => false,
                Err(error) => {
                    report.failed.insert(tenant.to_string(), error.to_string());
                    true
                }
            };
            waiting.extend(waits.then_some((tenant, name)));
        }
        let waiting = (has_moved || report.is_complete()).then_some(waiting);
        Ok(Procedure::Done(result(report, waiting)))
    }))
}

/// Returns the tenants that the new nodes have, with their names. Retired ones need no restore.
fn tenants(env: &Env, doors: &[Door], mesh: MeshId) -> BTreeMap<TenantId, String> {
    let statuses = Vec::from_iter(connect::statuses(env, doors, mesh).into_iter().map(|(_, status)| status.ok()));
    let retired = retired_tenants::among(statuses.iter().map(Option::as_ref));
    let documents = statuses.into_iter().flatten().flat_map(|status| status.documents);
    let documents = documents.filter(|held| held.document != mesh.into() && !retired.contains(&held.document.into()));
    let named = |tenant: TenantId, name: String| (tenant, if name.is_empty() { tenant.to_string() } else { name });
    documents.map(|held| named(held.document.into(), held.name)).collect()
}

/// The consequences of the restore for the tenants.
#[derive(Default)]
struct Prospects {
    /// The tenants with roots that only the previous nodes can open.
    irreplaceable: Vec<FetchedDocument>,
    /// These roots.
    unrecoverable: Vec<UnrecoverableRoot>,
    /// The tenants that get the rules of this version, each with an explanation.
    upgraded: BTreeMap<TenantId, String>,
    /// The names of the tenants that this key may not check.
    unchecked: Vec<String>,
    /// The restores that this key signs.
    planned: Vec<PlannedChange>,
    /// The tenants that do not continue on the new nodes yet.
    unrestored: Vec<Document>,
    /// The tenants that were created after the restore, and so need none.
    newer: BTreeSet<TenantId>,
}

fn prospects(
    env: &Env,
    mesh: &FetchedDocument,
    doors: &[Door],
    tenants: &BTreeMap<TenantId, String>,
    cards: &[NodeCard],
) -> Result<Prospects, AdminError> {
    let (reader, mut prospects) = (Reader::signed_in(env)?, Prospects::default());
    for (tenant, name) in tenants {
        let held = match reader.all(doors, (*tenant).into(), "the tenant") {
            Ok(held) => held,
            Err(error) if error.is_denied() => {
                prospects.unchecked.push(name.clone());
                continue;
            }
            Err(error) => return Err(error),
        };
        if continues_on(&mesh.document, cards) && is_newer_than_restore(&held.document, mesh) {
            prospects.newer.insert(*tenant);
            continue;
        }
        if let Some(door) = doors.iter().find(|door| lacks_keys(&held, door)) {
            let (node, name) = (&door.name, name_of(&held.document));
            env.warn(WarningKind::LossOfKeys, format_args!(
                "{node} lacks keys of {name} that another new node has, so they come from different backups. It gets \
                 them only after the restore; it is safer to restore all nodes from the newest backup"
            ));
        }
        known_admins::warn_of_revived_roots(env, held.tenant());
        let mut after = None;
        if !continues_on(&held.document, cards) {
            outdated_files::before_restore(env, held.tenant());
            note_nodes_without_leases(env, &held, cards);
            let rules = held.document.rules_for_restore(env.now());
            if rules == RestoreRules::Newest {
                let effects = upgrade::effects(&held.document, &principal_names(env, held.tenant())).join(". ");
                let name = name_of(&held.document);
                let why = "gets newer rules, because its earlier ones would lose a part of the backup";
                prospects.upgraded.insert(*tenant, format!("{name} {why}. {effects}"));
            }
            prospects.planned.extend(planned_restore(&held.document, cards, rules, &env.signer()?.principal()));
            after = held.document.after_restore(rules, env.now());
            prospects.unrestored.push(held.document.clone());
        }
        let mut roots = unrecoverable_roots(after.as_ref().and_then(Document::tenant).unwrap_or(held.tenant()));
        if continues_on(&held.document, cards) {
            // The new nodes may have created a root since.
            roots.retain(|one| held.tenant().lost_roots().any(|lost| lost.id == one.root));
        }
        if !roots.is_empty() {
            prospects.unrecoverable.extend(roots);
            prospects.irreplaceable.push(held);
        }
    }
    Ok(prospects)
}

/// Returns true if a tenant was created after the mesh's last restore. Its time alone could be wrong.
fn is_newer_than_restore(tenant: &Document, mesh: &FetchedDocument) -> bool {
    let genesis = &tenant.graph().entries()[0].statement;
    let Some(nodes) = tenant.tenant().map(|tenant| &tenant.nodes) else { return false };
    let statements = mesh.document.graph().entries().iter().map(|entry| &entry.statement);
    let mut restores = statements.filter(|one| matches!(one.body(), Some(Body::Restore(_))));
    restores.all(|restore| restore.time() < genesis.time())
        && tenant.followed_restores().next().is_none()
        && nodes.keys().any(|node| mesh.mesh().nodes.contains_key(node))
        && nodes.keys().all(|node| !mesh.document.blocks().restores().left_behind().contains(node))
}

/// Describes the restore of a document, if `me` has to sign it. That happens later, because the document is read again first.
fn planned_restore(
    document: &Document,
    cards: &[NodeCard],
    rules: RestoreRules,
    me: &PrincipalId,
) -> Option<PlannedChange> {
    let admins = document.mesh().map(|mesh| &mesh.admins).or(document.tenant().map(|tenant| &tenant.admins))?;
    if !admins.contains_key(me) || continues_on(document, cards) {
        return None;
    }
    let body = Body::Restore(document.restore_on(&cards.iter().map(|card| card.node).collect(), rules)?);
    let missing_endorsements = match equal_proposal::find(document, me, &body) {
        Some(equal) if equal.persons.contains(me) => return None,
        Some(equal) => equal.required.saturating_sub(equal.persons.len() + 1),
        None => majority(admins.len()) - 1,
    };
    let names = cards.iter().fold(Names::of_admins(admins), |names, card| names.with(card.node, card.name.clone()));
    let summary = describe_body(&body, document.tenant(), Some(document), &names);
    Some(PlannedChange { kind: body.kind(), summary, missing_endorsements, irreversible: permanent_effect(&body) })
}

/// Returns true if a node did not show keys or versions that another one did.
fn lacks_keys(held: &FetchedDocument, door: &Door) -> bool {
    let mut lacking = held.lacking(door).into_iter().filter_map(|bytes| CheckedStatement::from_bytes(&bytes).ok());
    held.doors.contains(door) && lacking.any(|one| one.body().is_some_and(crate::session::freshness::adds_version))
}

/// Returns true if enough admins have agreed before that a document continues on these nodes.
fn continues_on(document: &Document, cards: &[NodeCard]) -> bool {
    let nodes: BTreeSet<NodeId> = cards.iter().map(|card| card.node).collect();
    document.blocks().restores().last().is_some_and(|done| done.nodes.iter().eq(&nodes))
}

/// Signs that a document continues on these nodes, from its last block, and that they belong to it.
fn continue_on(
    env: &Env,
    changes: ChangeSet,
    cards: &[NodeCard],
    rules: RestoreRules,
    add: impl Fn(&NodeCard) -> Body,
) -> Result<ContinuedDocument, AdminError> {
    let (doors, signer, id) = (changes.doors().to_vec(), changes.signer.clone(), changes.document());
    let restores_of_others = |document: &Document| {
        let statements = document.graph().entries().iter().map(|entry| &entry.statement);
        statements
            .filter(|one| one.author() != signer.principal() && matches!(one.body(), Some(Body::Restore(_))))
            .count()
    };
    let before = restores_of_others(&changes.held.document);
    let first = sign(env, changes, cards, rules, &add)?;
    // Two admins who sign at the same time see only their own proposals. The later one sees both now, and endorses.
    match Reader::signed_in(env)?.all(&doors, id, "the restored document") {
        Ok(held) if restores_of_others(&held.document) > before => {
            sign(env, ChangeSet::on(held, doors, signer), cards, rules, &add)
        }
        _ => Ok(first),
    }
}

/// Returns a document's last restore, if `me` is an active admin from its backup and has not signed it.
fn unsigned_restore(document: &Document, me: &PrincipalId) -> Option<StatementId> {
    let (graph, restore) = (document.graph(), document.followed_restores().last()?);
    let (authority, index) = (document.authority(), graph.index(&restore)?);
    let mut signatures = authority.endorsements_of(index).chain([index]);
    let may_sign = authority.active_admins().contains(me) && document.blocks().restores().admins().contains(me);
    (may_sign && signatures.all(|one| graph.entries()[one].statement.author() != *me)).then_some(restore)
}

/// Returns the nodes that were removed from a document. A repeated restore must not bring them back.
fn removed_nodes(document: &Document) -> BTreeSet<NodeId> {
    let removed = document.graph().entries().iter().filter_map(|entry| match entry.statement.body()? {
        Body::RemoveNode(node) | Body::DisplaceNode(node) => {
            document.is_in_effect(&entry.statement.id()).then_some(*node)
        }
        _ => None,
    });
    removed.collect()
}

fn sign(
    env: &Env,
    mut changes: ChangeSet,
    cards: &[NodeCard],
    rules: RestoreRules,
    add: impl Fn(&NodeCard) -> Body,
) -> Result<ContinuedDocument, AdminError> {
    let document = &changes.held.document;
    let name = name_of(document);
    let Some(restore) = document.restore_on(&cards.iter().map(|card| card.node).collect(), rules) else {
        return Err(AdminError::usage(format!(
            "{name} cannot continue on new nodes, because its rights were not final at the time of the backup"
        )));
    };
    let members: BTreeSet<NodeId> = match (document.mesh(), document.tenant()) {
        (Some(mesh), _) => mesh.nodes.keys().copied().collect(),
        (_, Some(tenant)) => tenant.nodes.keys().copied().collect(),
        (None, None) => BTreeSet::new(),
    };
    // Another admin may have completed this already.
    let (is_done, unsigned) = (continues_on(document, cards), unsigned_restore(document, &changes.signer.principal()));
    let removed = if is_done { removed_nodes(document) } else { BTreeSet::new() };
    for card in cards.iter().filter(|card| !members.contains(&card.node) && !removed.contains(&card.node)) {
        changes.add(env, &add(card))?;
    }
    if !is_done {
        changes.add(env, &Body::Restore(restore))?;
    } else if let Some(restore) = unsigned {
        // Clients that remember more admins than the backup has need more signatures than the nodes.
        changes.add(env, &Body::Endorse(restore))?;
    }
    Ok(ContinuedDocument { name, sent: changes.send_everything(env)?.report() })
}
