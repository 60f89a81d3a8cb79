//! Removes a stolen node from the mesh and from all tenants, as far as the signer may.
//!
//! It signs the statements of `node remove` and `tenant displace`, so it needs as many people as they do. Their guards only warn
//! here, because a thief must not keep a node for the sake of availability.

use std::collections::BTreeSet;
use std::mem;

use keymesh_advisor::former_nodes;
use keymesh_advisor::open_work::{Outside, Past, Work};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use crate::error::AdminError;
use crate::fleet::outdated_files;
use crate::node::remove;
use crate::person::revoke::next_steps::NextStep;
use crate::person::revoke::outcome::{ChangedRight, PlaceOutcome};
use crate::person::rights::gaps;
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::outcome::StatementStatus;
use crate::report::pending::Gap;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::places::{Place, Places};
use crate::session::{author, lookup};
use crate::tenant::displace::stop_without;
use crate::text::Render;
use crate::text::format::{abridged, indent, list_words, printable};
use crate::text::ids::short;
use crate::text::names::{Names, keyring_path};
use crate::text::view::View;

/// The result of `keymesh revoke NODE`.
#[derive(Debug, Serialize)]
pub struct RevokedNode {
    node: NodeId,
    name: String,
    dry_run: bool,
    /// True if the node has left the mesh and all tenants that the caller may read, and has no vote.
    is_removed: bool,
    places: Vec<PlaceOutcome>,
    /// The people who can sign what is missing.
    awaited: BTreeSet<String>,
    /// The command that they run.
    command: String,
    thief_keeps: Vec<String>,
    unread: Vec<Gap>,
    /// Tenants that this key may not read.
    hidden: BTreeSet<String>,
}

/// Returns the present or removed node with this name or id.
pub fn named(env: &Env, text: &str) -> Option<NodeCard> {
    let [card]: [NodeCard; 1] =
        lookup::named_nodes(env.mesh_document().ok()?, &[text.to_owned()]).ok()?.try_into().ok()?;
    Some(card)
}

/// Shows what [`plan`] would do, and signs nothing.
pub fn preview(env: &Env, card: &NodeCard, typed: &str) -> Result<RevokedNode, AdminError> {
    Ok(find(env, card, typed)?.0)
}

/// Signs the user's part of the removal everywhere. A failure in one document does not stop the others.
pub fn plan(env: &Env, card: NodeCard, typed: &str) -> Result<Plan<RevokedNode>, AdminError> {
    let (mut report, places) = find(env, &card, typed)?;
    let (signer, mut signed, mut planned, mut impact) = (env.signer()?, Vec::new(), Vec::new(), Vec::new());
    for (position, (outcome, place)) in report.places.iter_mut().zip(places).enumerate() {
        let Some(what) = outcome.planned.pop() else { continue };
        impact.push(printable(&format!("{}: {what}", outcome.place)));
        impact.extend(outcome.notes.iter().cloned());
        outdated_files::before_removal(env, place.document(), &card);
        let mut changes = ChangeSet::on(place.held, place.doors, signer.clone());
        let statement = match changes.held.document.mesh() {
            Some(_) => remove::sign(env, &mut changes, card.node),
            None => changes.add(env, &Body::DisplaceNode(card.node)),
        };
        match statement {
            Ok(statement) => {
                planned.extend(PlannedChange::all(env, &changes));
                signed.push((position, changes, statement, what, place.names));
            }
            Err(error) => outcome.error = Some(error.to_string()),
        }
    }
    Ok(Draft::with(signed).changes(planned).warn(impact).then(move |env, signed| {
        for (position, changes, statement, what, names) in signed {
            let outcome = &mut report.places[position];
            match send(env, changes, (statement, what), &names, &card) {
                Ok((change, note)) => {
                    report.awaited.extend(change.can_agree.iter().cloned());
                    outcome.changes.push(change);
                    outcome.notes.extend(note);
                }
                Err(error) => outcome.error = Some(error.to_string()),
            }
        }
        let is_done = |place: &PlaceOutcome| {
            let is_ended = place.changes.iter().all(|change| change.status == StatementStatus::Effective);
            is_ended && place.blocked.is_empty() && place.error.is_none()
        };
        let is_removed = report.awaited.is_empty()
            && report.unread.is_empty()
            && env.unconfirmed().is_none()
            && report.places.iter().all(is_done);
        Ok(RevokedNode { dry_run: false, is_removed, ..report })
    }))
}

/// Sends the statements of one document. Also returns a note if the node keeps its vote.
fn send(
    env: &Env,
    changes: ChangeSet,
    (statement, what): (StatementId, String),
    names: &Names,
    card: &NodeCard,
) -> Result<(ChangedRight, Option<String>), AdminError> {
    let is_mesh = changes.held.document.mesh().is_some();
    let sent = if is_mesh { changes.send_everything(env)? } else { changes.send(env, NodeSelection::All)? };
    let mut change = ChangedRight::of(&sent.held.document, statement, what, names);
    let voting = missing_operators(&sent.held.document, &card.node);
    let note =
        voting.as_ref().map(|_| format!("{} keeps its vote until more than half of the operators agree", card.name));
    match (&change.status, voting) {
        (_, Some(operators)) => change.can_agree = names.sorted(&operators),
        (StatementStatus::Waits { .. }, None) => {}
        (_, None) => change.can_agree.clear(),
    }
    Ok((change, note))
}

/// Returns the operators who have not removed a node, if it still votes for lack of them.
fn missing_operators(document: &Document, node: &NodeId) -> Option<Vec<PrincipalId>> {
    let operators = &document.mesh()?.admins;
    let seated = document.seated_nodes().into_iter().find(|seated| seated.card.node == *node)?;
    let missing = operators.keys().filter(|operator| !seated.removed_by.contains(operator));
    (2 * seated.removed_by.len() <= operators.len()).then(|| missing.copied().collect())
}

/// Returns what would happen, with the document of each place in the report.
fn find(env: &Env, card: &NodeCard, typed: &str) -> Result<(RevokedNode, Vec<Place>), AdminError> {
    let me = env.signer()?.principal();
    let mut places = Places::read_all(env)?;
    let called = |text: &str| {
        let people = places.read.iter().flat_map(|place| author::called(place.document(), text).into_keys());
        BTreeSet::from_iter(people.filter(|who| *who != card.node))
    };
    let (namesakes, is_name_shared) = (called(typed), !called(&card.name).is_empty());
    if !namesakes.is_empty() {
        let ids = namesakes.iter().map(|who| format!("person {who}"));
        return Err(AdminError::ambiguous(
            "node or person",
            typed,
            ids.chain([format!("node {}", card.node)]).collect(),
        ));
    }
    if places.mesh().nodes.keys().eq([&card.node]) {
        return Err(AdminError::usage(format!("{} is the only node, so no other one could refuse it", card.name))
            .hint("block machines from it, and restore a backup on new nodes: keymesh restore"));
    }
    // A stolen node is not expected to answer.
    places.unread.remove(&format!("node {}", card.name));
    let argument = if is_name_shared || typed != card.name { card.node.to_string() } else { shell_word(&card.name) };
    let mut report = RevokedNode {
        node: card.node,
        name: card.name.clone(),
        dry_run: true,
        is_removed: false,
        places: Vec::new(),
        awaited: BTreeSet::new(),
        command: format!("keymesh revoke {argument}"),
        thief_keeps: Vec::new(),
        unread: places.gaps(),
        hidden: mem::take(&mut places.hidden),
    };
    let outside = Outside::of(places.read[0].document());
    for place in &places.read {
        report.add(place, &outside, &me);
    }
    report.thief_keeps.push(
        "the node's copy of names, policies, audit records and encrypted keys, and any credentials for backups in its \
         directory; replace these credentials"
            .to_owned(),
    );
    Ok((report, places.read))
}

impl RevokedNode {
    /// Adds what is to do in one document.
    fn add(&mut self, place: &Place, outside: &Outside, me: &PrincipalId) {
        let (document, name, mut outcome) = (place.document(), self.name.clone(), PlaceOutcome::of(place));
        let what = match document.tenant() {
            None => {
                let is_member = place.held.mesh().nodes.contains_key(&self.node);
                (is_member || missing_operators(document, &self.node).is_some()).then(|| format!("remove node {name}"))
            }
            Some(tenant) => {
                let (id, work) =
                    (self.node.to_string(), Past::of(document, outside.clone()).work_after(tenant, &self.node));
                let work = work.iter().map(|item| &item.work).filter(|work| **work != Work::Removal);
                outcome.next = work.map(|work| NextStep::of(work, (&name, &id), tenant)).collect();
                if tenant.nodes.contains_key(&self.node) || former_nodes::of(document, tenant).contains_key(&self.node)
                {
                    self.thief_keeps.extend(kept_in(tenant, &self.node));
                }
                let stop = stop_without(tenant, &place.names, &[Body::DisplaceNode(self.node)]);
                outcome
                    .notes
                    .extend(stop.map(|stop| printable(&format!("WARNING: without {name}, {}", stop.effect()))));
                tenant.nodes.contains_key(&self.node).then(|| format!("displace node {name}"))
            }
        };
        let signers = Vec::from_iter(place.admins().iter().filter(|(_, admin)| !admin.suspended).map(|(who, _)| who));
        match what {
            Some(what) if signers.contains(&me) => outcome.planned.push(what),
            Some(what) => {
                let signers = place.names.sorted(signers);
                outcome.blocked.push(format!("this key may not {what}; ask {}", list_words(&signers)));
                self.awaited.extend(signers);
            }
            None => {}
        }
        self.places.push(outcome);
    }
}

/// Describes the secrets of a tenant that no removal takes from a node.
fn kept_in(tenant: &TenantState, node: &NodeId) -> Vec<String> {
    let mut kept = Vec::new();
    for root in tenant.kept_roots() {
        for committee in root.committees.iter().filter(|committee| committee.spec.members.contains(node)) {
            let (id, needed) = (short(&root.id), committee.spec.threshold);
            kept.push(format!("one of the {needed} shares that open {id}, until the node is replaced"));
        }
    }
    let leased = tenant.keyrings.iter().filter(|(_, keyring)| keyring.lessees().contains(node));
    let leased = Vec::from_iter(leased.map(|(id, _)| keyring_path(tenant, id)));
    if !leased.is_empty() {
        kept.push(format!("all present versions of the keys in {}, which the node has leased", abridged(&leased)));
    }
    // A dishonest node need not attest what it opens.
    let mut others = tenant.keyrings.values().filter(|keyring| !keyring.lessees().contains(node));
    if tenant.nodes.get(node).is_none_or(|placed| placed.lessee)
        && others.any(|keyring| !keyring.generations.is_empty())
    {
        kept.push(
            "the keys of any other leased keyring, if the node could lease and the thief ran it before its removal"
                .to_owned(),
        );
    }
    kept.into_iter().map(|what| printable(&format!("tenant {}: {what}", tenant.name))).collect()
}

impl Render for RevokedNode {
    fn text(&self, view: &View) -> String {
        let has_news = |place: &&PlaceOutcome| {
            !(place.planned.is_empty() && place.changes.is_empty() && place.blocked.is_empty() && place.error.is_none())
        };
        let mut parts = Vec::from_iter(self.places.iter().filter(has_news).map(|place| place.text(&self.name, view)));
        if !self.awaited.is_empty() {
            let awaited = Vec::from_iter(self.awaited.iter().cloned()).join(" or ");
            parts.push(format!("To continue, {awaited} runs the same command: {}", self.command));
        } else if self.is_removed {
            parts.push(format!("{} has left the mesh, and all tenants that this key may read", self.name));
        }
        parts.push(format!("The thief keeps:\n{}", indent(&self.thief_keeps.join("\n"))));
        let next = Vec::from_iter(self.places.iter().flat_map(|place| &place.next).map(NextStep::text));
        if !next.is_empty() {
            parts.push("After the removal, `keymesh status` lists the following until it is done:".to_owned());
            parts.extend(next);
        }
        parts.extend(gaps(&self.unread, &self.hidden));
        if !self.hidden.is_empty() {
            parts.push(format!("If they are on this node, their admins have to run: {}", self.command));
        }
        parts.join("\n")
    }

    fn is_bad(&self) -> bool {
        let is_blocked = self.places.iter().any(|place| !place.blocked.is_empty());
        let has_signed = self.places.iter().any(|place| !place.changes.is_empty());
        self.places.iter().any(|place| place.error.is_some()) || is_blocked && !has_signed && !self.dry_run
    }
}
