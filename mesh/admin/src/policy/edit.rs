//! A shared draft that several admins write before one of them proposes it.

use std::collections::BTreeMap;
use std::path::Path;

use keymesh_advisor::policy::edit::{Rules, edits, merged, named};
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, EditOp, Scope};
use keymesh_wire::limits::{EDIT_OPS, STATEMENT_BYTES, TEXT_BYTES};
use serde::Serialize;

use super::evaluation_context::read;
use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::ChangeOutcome;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;
use crate::text::Render;
use crate::text::format::{count, list_words};
use crate::text::one_of::OneOf;
use crate::text::view::View;

/// The shared text of a scope.
#[derive(Debug, Serialize)]
pub struct SharedText {
    path: String,
    rules: Rules,
    /// The texts of rules that several admins changed.
    conflicts: BTreeMap<String, Vec<String>>,
}

/// The result of changing a shared text.
#[derive(Debug, Serialize)]
pub struct ChangedText {
    scope: Scope,
    /// Number of changed rules.
    changed: usize,
    #[serde(skip)]
    path: String,
}

/// Number of edits that fit into one statement.
const OPS: usize =
    if EDIT_OPS < STATEMENT_BYTES / (2 * TEXT_BYTES) { EDIT_OPS } else { STATEMENT_BYTES / (2 * TEXT_BYTES) };

/// Returns the field name for a scope's text. Ids are shortened, because the longest would exceed the limit.
fn thing(scope: &Scope) -> String {
    let id = match scope {
        Scope::Tenant => "tenant".to_owned(),
        Scope::Namespace(id) => id.to_string(),
        Scope::Keyring(id) => id.to_string(),
    };
    format!("policy-{}", id.get(..40).unwrap_or(&id))
}

/// Returns the rules in a scope's text, and those that have several versions.
fn rules(document: &Document, scope: &Scope) -> (Rules, BTreeMap<String, Vec<String>>) {
    let thing = thing(scope);
    merged(&thing, document)
}

/// Returns the text for a scope, to set it as the policy.
pub fn written(document: &Document, scope: &Scope, path: &str) -> Result<String, AdminError> {
    let (rules, several) = rules(document, scope);
    if rules.is_empty() {
        return Err(AdminError::usage(format!("there is no text for {path} yet"))
            .hint(format!("share one: keymesh policy edit {path} --file FILE")));
    }
    if !several.is_empty() {
        let names: Vec<String> = several.into_keys().collect();
        return Err(AdminError::usage(format!("two admins changed {}", list_words(&names)))
            .hint(format!("see `keymesh policy edit {path}`, and resolve it with --file")));
    }
    Ok(text(&rules))
}

fn text(rules: &Rules) -> String {
    rules.values().map(|rule| format!("{rule}\n")).collect::<Vec<_>>().join("\n")
}

/// Returns the text of a scope.
pub fn show(env: &Env, path: &str) -> Result<SharedText, AdminError> {
    let changes = ChangeSet::on_tenant(env)?;
    let (rules, conflicts) = rules(&changes.held.document, &names::scope(changes.held.tenant(), path)?);
    Ok(SharedText { path: path.to_owned(), rules, conflicts })
}

/// Replaces the text of a scope with a file. Without a file, discards it.
pub fn replace(
    env: &Env,
    path: &str,
    file: Option<&Path>,
) -> Result<Plan<OneOf<ChangeOutcome, ChangedText>>, AdminError> {
    let written = file.map(read).transpose()?;
    let mut changes = ChangeSet::on_tenant(env)?;
    let scope = names::scope(changes.held.tenant(), path)?;
    let (known, several) = rules(&changes.held.document, &scope);
    let ops =
        match &written {
            None if known.is_empty() => Vec::new(),
            None => vec![EditOp::Delete { path: vec![thing(&scope)] }],
            Some((new, _)) => {
                let new = named(new, &known);
                let mut ops = edits(&thing(&scope), &known, &new).map_err(AdminError::usage)?;
                // A rule with several versions is resolved by an author who has seen them, even if the author keeps the
                // current one.
                let settled = several.keys().filter_map(|name| Some((name, new.get(name)?, known.get(name)?)));
                let settled = settled.filter(|(_, new, known)| new == known);
                ops.extend(settled.map(|(name, rule, _)| EditOp::Put {
                    path: vec![thing(&scope), name.clone()],
                    value: rule.clone(),
                }));
                ops
            }
        };
    let changed = ChangedText { scope, changed: ops.len(), path: path.to_owned() };
    if ops.is_empty() {
        return Ok(Plan::done(OneOf::Other(changed)));
    }
    for ops in ops.chunks(OPS) {
        changes.add(env, &Body::Edit(ops.to_vec()))?;
    }
    let what = match written.is_none() {
        true => format!("discarded the text for {path}; the policy in force does not change"),
        false => {
            format!("changed {} of {path}; `keymesh policy set {path} --edited` proposes it", count(ops.len(), "rule"))
        }
    };
    Ok(Draft::of(env, changes).send(NodeSelection::First, |_, sent| OneOf::Usual(sent.outcome(what).facts(changed))))
}

impl Render for SharedText {
    fn text(&self, _: &View) -> String {
        if self.rules.is_empty() {
            return format!("there is no text for {} yet", self.path);
        }
        let mut shown = text(&self.rules);
        for (name, texts) in &self.conflicts {
            for other in texts.iter().filter(|text| self.rules.get(name) != Some(text)) {
                let commented: Vec<String> = other.lines().map(|line| format!("// {line}")).collect();
                shown.push_str(&format!("\n// {name} was concurrently changed to:\n{}\n", commented.join("\n")));
            }
        }
        shown.trim_end().to_owned()
    }
}

/// The text if nothing changed. Otherwise, the sent statements are shown.
impl Render for ChangedText {
    fn text(&self, _: &View) -> String {
        format!("the text for {} is already the same", self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn shared_text() {
        let rule = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        let all = "permit (principal, action, resource);";
        let other = "forbid (principal, action, resource);";
        let shared = SharedText {
            path: "payments".into(),
            rules: Rules::from([rule("permit 1", all), rule("permit 2", all)]),
            conflicts: BTreeMap::from([("permit 2".into(), vec![all.into(), other.into()])]),
        };
        assert_matches("policy-edit-show", &shared);
        assert_matches("policy-edit", &ChangedText { scope: Scope::Tenant, changed: 0, path: "payments".into() });
    }
}
