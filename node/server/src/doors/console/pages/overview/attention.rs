//! What needs attention in the tenant, on this node and in the mesh.

use keymesh_advisor::conditions::list::{LOCKED_OUT, NO_LEASE, NOT_SERVING};
use keymesh_advisor::conditions::{self, Condition, Finding, Severity, joined};
use keymesh_advisor::situation::losses::{Loss, Survives};
use keymesh_advisor::situation::{Hindrance, Surroundings};
use keymesh_advisor::words::{short, shorten_ids};
use keymesh_entries::paths::{keyring_path, scope_path};
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{KeyringId, NodeId};
use keymesh_wire::printable::{list_words, shell_word};
use maud::{Html, html};

use super::Overview;
use crate::doors::console::parts::{Tone, capitalised, message, span};

/// The conditions that follow from nodes that do not answer. The first line of the page says the same in plain words.
const CONSEQUENCES: [&str; 5] = ["too-few-custodians", "no-spare-custodian", "stuck-changes", "cut-off", "silent-node"];

/// A problem, and what to do about it.
pub(super) struct Item {
    /// The condition, if it is in the list and applies to the whole tenant.
    pub(super) condition: Option<&'static Condition>,
    severity: Severity,
    /// True if the page shows it only on request.
    pub(super) is_detail: bool,
    what: String,
    remedy: String,
}

/// Returns everything that needs attention, the most urgent first.
pub(super) fn items(overview: &Overview<'_>) -> Vec<Item> {
    let Overview { state, status, .. } = overview;
    let reported = &status.conditions;
    let silent = Vec::from_iter(silent_nodes(overview).into_iter().chain(removed_nodes(overview)));
    let has_silent = !silent.is_empty();
    let is_detail = |of: &Condition| of.severity == Severity::Info || has_silent && CONSEQUENCES.contains(&of.code);
    let others = reported.iter().filter(|condition| condition.tenants.is_empty());
    let others = others.map(|reported| {
        let known = Condition::with_code(&reported.code);
        let (what, remedy) = (reported.what.clone(), reported.remedy.clone());
        let severity = known.map_or(Severity::Warning, |known| known.severity);
        // Machines use the other nodes.
        Item {
            condition: known.filter(|known| known.code != NOT_SERVING),
            is_detail: known.is_some_and(is_detail),
            severity,
            what,
            remedy,
        }
    });
    let is_new = |warning: &&String| !reported.iter().any(|of| joined(&of.what, &of.remedy) == **warning);
    let events = status.warnings.iter().filter(is_new).map(|event| warning(event.clone(), String::new()));
    let of_tenant = of_tenant(overview).into_iter().map(|finding| Item {
        condition: Some(finding.condition),
        severity: finding.condition.severity,
        is_detail: is_detail(finding.condition),
        what: finding.text(),
        remedy: finding.remedy(&state.name),
    });
    let others: Vec<Item> = of_tenant.chain(others).chain(events).collect();
    let worst = others.iter().filter(|item| item.is_detail).map(|item| item.severity).fold(Severity::Warning, Ord::min);
    let silent = silent.into_iter().map(|item| Item { severity: worst, ..item });
    let erasures = overview.erasures.iter().map(|erasure| warning(erasure.describe(), String::new()));
    let mut items: Vec<Item> =
        erasures.chain(silent).chain(sign_ins(overview)).chain(last_admins(overview)).chain(others).collect();
    // They are among the decisions.
    items.retain(|item| item.condition.is_none_or(|condition| condition.code != "proposals"));
    items.sort_by_key(|item| item.severity);
    items
}

fn warning(what: String, remedy: String) -> Item {
    Item { condition: None, severity: Severity::Warning, is_detail: false, what, remedy }
}

fn of_tenant(overview: &Overview<'_>) -> Vec<Finding> {
    let Overview { state, status, .. } = overview;
    let reported = status.conditions.iter().filter(|condition| condition.tenants.contains(&state.tenant));
    let reported = reported.filter_map(|condition| Condition::with_code(&condition.code));
    if !overview.is_whole {
        // The visitor sees a part of the tenant, from which nothing follows about the rest.
        return reported.filter_map(|condition| Finding::about(state, condition.code, String::new())).collect();
    }
    let with = |code| reported.clone().filter(|condition| condition.code == code).map(|_| state.tenant).collect();
    let around =
        Surroundings { without_lease: with(NO_LEASE), locked_out: with(LOCKED_OUT), ..overview.around.clone() };
    let of_keys = overview.of_keys.iter().filter(|finding| finding.subject.tenant() == Some(state.tenant)).cloned();
    let of_disks = conditions::of_unformatted_disks(state.tenant, overview.unformatted);
    let found = conditions::of_tenant(state, &around).into_iter().chain(of_keys).chain(of_disks);
    let mut found = Vec::from_iter(found);
    for finding in found.iter_mut().filter(|finding| finding.condition.code == LOCKED_OUT) {
        finding.details = locking_policies(overview);
    }
    found
}

fn locking_policies(overview: &Overview<'_>) -> String {
    let mut named = Vec::new();
    for (scope, heads) in &overview.state.policies {
        for head in heads.iter().filter(|head| overview.locking_policies.contains(&head.statement)) {
            let place =
                if *scope == Scope::Tenant { "the whole tenant".to_owned() } else { scope_path(overview.state, scope) };
            named.push(format!("the policy of {place} ({})", short(&head.statement)));
        }
    }
    named.join(", ")
}

fn silent_nodes(overview: &Overview<'_>) -> Option<Item> {
    let silent = overview.situation.nodes().filter(|node| node.hindrance == Some(Hindrance::Silent));
    let mut names: Vec<String> = silent.map(|node| overview.name(&node.node)).collect();
    names.sort();
    let (what, them) = match names.as_slice() {
        [] => return None,
        [one] => (format!("node {one} does not answer"), "it"),
        several => (format!("nodes {} do not answer", list_words(several)), "them"),
    };
    Some(warning(what, format!("an operator has to start {them}, or repair the network to {them}")))
}

fn removed_nodes(overview: &Overview<'_>) -> impl Iterator<Item = Item> {
    overview.state.nodes.keys().filter(|node| overview.around.removed.contains(node)).map(|node| {
        warning(
            format!(
                "operators removed node {} from the mesh, but this tenant is still placed on it",
                overview.name(node)
            ),
            "`keymesh status` shows whether the root has to move before the node is erased".to_owned(),
        )
    })
}

/// Warns if the other admins could not replace one whose key is lost. A single admin has a condition of its own.
fn last_admins(overview: &Overview<'_>) -> Option<Item> {
    let mut rows =
        overview.situation.rows().into_iter().filter(|_| overview.is_whole && overview.state.admins.len() > 1);
    let row = rows.find(|row| (row.loss, row.survives) == (Loss::Admin, Survives::No))?;
    let remedy = format!("add another with `keymesh invite NAME --tenant {}`", shell_word(&overview.state.name));
    Some(warning(format!("the tenant cannot spare one admin: {}", row.reason), remedy))
}

/// Returns the sign-ins that failed because a reader still has no role.
fn sign_ins(overview: &Overview<'_>) -> impl Iterator<Item = Item> {
    overview.turned_away.iter().map(|(visitor, time)| {
        let (account, ago) = (visitor.account.as_deref().unwrap_or_default(), span(overview.now.distance(*time)));
        let (reader, tenant) = (visitor.principal, shell_word(&overview.state.name));
        warning(
            format!("a sign-in was refused {ago} ago, because the reader for the account {account} has no role"),
            format!("if that is not intended: `keymesh role grant readers={reader} auditor --tenant {tenant}`"),
        )
    })
}

pub(super) fn list<'i>(overview: &Overview<'_>, id: &str, items: impl Iterator<Item = &'i Item>) -> Html {
    let tone = |item: &Item| match item.severity {
        Severity::Critical => Tone::Bad,
        Severity::Warning => Tone::Warn,
        Severity::Info => Tone::Quiet,
    };
    html! {
        ul id=(id) .items {
            @for item in items {
                li {
                    span class={ "mark " (tone(item).class()) } { (tone(item).icon()) }
                    div {
                        p { (message(&capitalised(&with_names(overview, &item.what)))) }
                        @if !item.remedy.is_empty() { p.meta { (message(&capitalised(&item.remedy))) } }
                    }
                }
            }
        }
    }
}

/// Replaces ids in a warning by names that the visitor sees, and shortens the others.
fn with_names(overview: &Overview<'_>, warning: &str) -> String {
    let state = overview.state;
    let find = |id: &str| {
        if let Ok(node) = NodeId::from_text(id) {
            return overview.members.get(&node).cloned();
        }
        let keyring = KeyringId::from_text(id).ok().filter(|keyring| state.keyrings.contains_key(keyring))?;
        Some(keyring_path(state, &keyring))
    };
    let word = |word: &str| {
        let id = word.trim_end_matches([':', ',', ';']);
        find(id).map_or_else(|| word.to_owned(), |known| word.replace(id, &known))
    };
    shorten_ids(&warning.split(' ').map(word).collect::<Vec<_>>().join(" "))
}
