//! Show the policies of a scope with their authors and
//! endorsements, and their differences.

use std::path::Path;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::history::{State, Version, history};
use keymesh_mesh::state::tenant::PolicyHead;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::StatementId;
use serde::Serialize;
use similar::TextDiff;

use super::evaluation_context;
use crate::error::{AdminError, ErrorKind};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::names::{self, principal_names};
use crate::session::partial_tenant;
use crate::text::Render;
use crate::text::format::{list_words, printable};
use crate::text::ids::short;
use crate::text::names::scope_path;
use crate::text::time::moment;
use crate::text::view::{Detail, View};

/// The past and present policies.
#[derive(Debug, Serialize)]
pub struct PolicyHistory {
    /// Sorted by scope, the newest last.
    policies: Vec<VersionReport>,
    /// Scopes with different policies in force.
    conflicts: Vec<Scope>,
}

/// A policy with its author and endorsements.
#[derive(Debug, Serialize)]
struct VersionReport {
    #[serde(flatten)]
    version: Version,
    path: String,
    author_name: String,
    /// The names of the endorsers, in the order of the endorsements.
    #[serde(skip)]
    endorsers: Vec<String>,
    /// The change that has it as a step, unless that was closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<StatementId>,
    /// True if it is a step of a change that was closed.
    #[serde(skip)]
    is_closed: bool,
    /// The number of its supporters.
    #[serde(skip)]
    have: usize,
}

/// Lists policies by scope, the newest last.
pub fn list(env: &Env, scope: Option<&str>) -> Result<PolicyHistory, AdminError> {
    let read = connect::tenant_document(env, None, NodeSelection::All)?;
    let tenant = read.held.tenant();
    let only = scope.map(|text| names::scope(tenant, text)).transpose()?;
    let names = principal_names(env, tenant);
    let (document, authority) = (&read.held.document, read.held.document.authority());
    let index = |version: &Version| document.graph().index(&version.statement);
    let report = |version: Version| VersionReport {
        change: document.change_with(&version.statement),
        is_closed: index(&version).is_some_and(|index| authority.is_closed(index)),
        have: index(&version).map_or(0, |index| authority.support(index).persons.len()),
        path: scope_path(tenant, &version.scope),
        author_name: names.name(&version.author),
        endorsers: names.list(version.endorsements.iter().map(|endorsement| &endorsement.who)),
        version,
    };
    let policies: Vec<_> = history(document, only).into_iter().map(report).collect();
    let scopes = by_scope(&policies).map(|versions| versions[0].version.scope);
    let conflicts = scopes.filter(|scope| conflicting(tenant, scope) > 0).collect();
    Ok(PolicyHistory { policies, conflicts })
}

/// Returns the number of a scope's policies that are in conflict.
fn conflicting(tenant: &PartialState, scope: &Scope) -> usize {
    let heads = tenant.policies().get(scope).filter(|heads| PolicyHead::are_in_conflict(heads));
    heads.into_iter().flatten().filter(|head| !head.waits).count()
}

fn by_scope(policies: &[VersionReport]) -> impl Iterator<Item = &[VersionReport]> {
    policies.chunk_by(|one, next| one.version.scope == next.version.scope)
}

fn in_force(versions: &[VersionReport]) -> impl Iterator<Item = &VersionReport> {
    versions.iter().filter(|report| report.version.state == State::InForce)
}

impl Render for PolicyHistory {
    fn text(&self, view: &View) -> String {
        let has_texts = view.detail == Detail::All;
        let mut parts = Vec::new();
        for versions in by_scope(&self.policies) {
            for report in versions {
                let text = if has_texts { format!("\n{}", indented(&report.version.text)) } else { String::new() };
                parts.push(format!("{}  {}{text}", report.path, report.describe()));
            }
            parts.extend(self.conflicts.contains(&versions[0].version.scope).then(|| conflict(versions)));
        }
        match parts.is_empty() {
            true => "no policy was ever set here".to_owned(),
            false => parts.join(if has_texts { "\n\n" } else { "\n" }),
        }
    }
}

/// Explains what to do about policies that were set on both sides of a partition.
fn conflict(versions: &[VersionReport]) -> String {
    let who =
        in_force(versions).map(|report| format!("{} by {}", short(&report.version.statement), report.author_name));
    let who: Vec<String> = who.collect();
    format!("{}\n  in force: {}", advice(&versions[0].path, who.len()), list_words(&who))
}

/// Explains the effect of several policies in force for one scope, and how to resolve the conflict.
pub fn advice(path: &str, heads: usize) -> String {
    format!(
        "CONFLICT: {path} has {heads} policies at once, set on both sides of a partition or at the same time. A \
         release needs a permit from each, and a forbid in any refuses it.\n  `keymesh policy diff {path}` shows how \
         they differ. To resolve the conflict, set one policy that replaces them all:\n    keymesh policy set {path} \
         --file FILE --as KEYFILE"
    )
}

impl VersionReport {
    /// Describes a policy with its author, endorsements and state.
    fn describe(&self) -> String {
        let Self { version, author_name, endorsers, .. } = self;
        let agreed = endorsers.iter().zip(&version.endorsements);
        let agreed: Vec<String> = agreed.map(|(name, one)| format!("{name} at {}", moment(one.time))).collect();
        let agreed = if agreed.is_empty() { String::new() } else { format!("; endorsed by {}", list_words(&agreed)) };
        let state = match version.state {
            State::InForce => "in force".to_owned(),
            State::Agreed => "agreed; permits when the custodians have confirmed it".to_owned(),
            State::Waits => {
                let id = self.change.unwrap_or(version.statement);
                let part = if self.change.is_some() { " to its whole change" } else { "" };
                format!("{} of {} agreed{part}: keymesh approve {id} --as KEYFILE", self.have, version.required)
            }
            State::Overtaken if self.is_closed => "never in force: its change was withdrawn or closed".to_owned(),
            State::Replaced => "replaced".to_owned(),
            State::Overtaken => "never in force: another one came first".to_owned(),
            State::Void => "void: its author had no right to set it".to_owned(),
        };
        let (id, time) = (short(&version.statement), moment(version.time));
        format!("{id}  set by {author_name} at {time}{agreed}  [{state}]")
    }
}

/// Indents untrusted text.
fn indented(text: &str) -> String {
    let lines: Vec<String> =
        text.lines().map(|line| format!("    {}", printable(&line.replace('\t', "    ")))).collect();
    if lines.is_empty() { "    (empty: it permits nothing)".to_owned() } else { lines.join("\n") }
}

/// One side of a comparison.
#[derive(Debug, Serialize)]
struct Side {
    name: String,
    text: String,
    statement: Option<StatementId>,
}

/// The differences of two policies of a scope.
#[derive(Debug, Serialize)]
pub struct PolicyDiff {
    scope: Scope,
    path: String,
    from: Side,
    to: Side,
    same: bool,
    /// In the format of `diff -u`.
    diff: String,
    /// True if different policies are in force.
    conflict: bool,
    /// Number of policies in conflict.
    #[serde(skip)]
    heads: usize,
}

/// Shows how two policies of a scope differ.
pub fn diff(env: &Env, scope: &str, from: Option<&str>, to: Option<&str>) -> Result<PolicyDiff, AdminError> {
    let file = from.map(Path::new).filter(|file| to.is_none() && file.is_file());
    let read = match (connect::tenant_document(env, None, NodeSelection::All), file) {
        (Err(AdminError { kind: ErrorKind::Refused, .. }), Some(file)) => return diff_unseen(env, scope, file),
        (read, _) => read?,
    };
    let tenant = read.held.tenant();
    let scope = names::scope(tenant, scope)?;
    let path = scope_path(tenant, &scope);
    let names = principal_names(env, tenant);
    let versions = history(&read.held.document, Some(scope));
    let side = |version: &Version| Side {
        name: format!("{} ({}, {})", short(&version.statement), names.name(&version.author), moment(version.time)),
        text: version.text.clone(),
        statement: Some(version.statement),
    };
    let find = |text: &str| -> Result<Side, AdminError> {
        let ids = versions.iter().map(|version| version.statement).collect();
        match names::statement(text, &ids) {
            Ok(id) => Ok(versions.iter().find(|version| version.statement == id).map_or_else(nothing, side)),
            Err(_) if Path::new(text).is_file() => {
                let (content, _) = evaluation_context::read(Path::new(text))?;
                Ok(Side { name: text.to_owned(), text: content, statement: None })
            }
            Err(AdminError { kind: ErrorKind::NotFound, .. }) => {
                let hint = format!("see `keymesh policy history {path}`, or name a file");
                Err(AdminError::not_found("policy or file", text, &path).hint(hint))
            }
            Err(error) => Err(error),
        }
    };
    let mut heads: Vec<&Version> = versions.iter().filter(|version| version.state == State::InForce).collect();
    heads.dedup_by_key(|head| &head.text);
    let (from, to) = match (from, to, heads.as_slice()) {
        (Some(from), Some(to), _) => (find(from)?, find(to)?),
        // Compare a proposal with the policy that it would replace.
        (Some(from), None, heads) => {
            let (named, head) = (find(from)?, heads.last().map_or_else(nothing, |head| side(head)));
            let proposed = versions
                .iter()
                .any(|version| Some(version.statement) == named.statement && version.state == State::Waits);
            if proposed || named.statement.is_none() { (head, named) } else { (named, head) }
        }
        (None, _, []) => {
            let hint = "see `keymesh policy show`".to_owned();
            return Err(AdminError::not_found("policy", path, format!("tenant {}", tenant.name)).hint(hint));
        }
        (None, _, [only]) => {
            let before = only.replaces.last().and_then(|id| versions.iter().find(|version| version.statement == *id));
            (before.map_or_else(nothing, side), side(only))
        }
        (None, _, [first, .., last]) => (side(first), side(last)),
    };
    Ok(PolicyDiff::new(scope, path, from, to, conflicting(tenant, &scope)))
}

/// Compares a file with the policy in force, for a user whose roles show one namespace and no history.
fn diff_unseen(env: &Env, scope: &str, file: &Path) -> Result<PolicyDiff, AdminError> {
    let (text, _) = evaluation_context::read(file)?;
    partial_tenant::with(env, NodeSelection::First, |part| {
        let tenant = part.tenant();
        let place = names::scope(tenant, scope)?;
        let heads = tenant.policies().get(&place).map(Vec::as_slice).unwrap_or_default();
        let old = heads.last().map_or_else(nothing, |head| Side {
            name: short(&head.statement),
            text: head.text.clone(),
            statement: Some(head.statement),
        });
        let new = Side { name: file.display().to_string(), text: text.clone(), statement: None };
        let diff = PolicyDiff::new(place, scope_path(tenant, &place), old, new, conflicting(tenant, &place));
        Ok(diff)
    })
}

fn nothing() -> Side {
    Side { name: "no policy".to_owned(), text: String::new(), statement: None }
}

impl PolicyDiff {
    /// Compares two policies of a scope, which has `heads` policies in conflict.
    fn new(scope: Scope, path: String, from: Side, to: Side, heads: usize) -> Self {
        let (old, new) = (ended(&from.text), ended(&to.text));
        let changes = TextDiff::from_lines(&old, &new);
        let shown = changes.unified_diff().context_radius(3).header(&from.name, &to.name).to_string();
        let shown: Vec<String> = shown.lines().map(|line| printable(&line.replace('\t', "    "))).collect();
        let (same, diff) = (shown.is_empty(), shown.join("\n"));
        Self { scope, path, from, to, same, diff, conflict: heads > 1, heads }
    }
}

impl Render for PolicyDiff {
    fn text(&self, _: &View) -> String {
        let text = match self.same {
            true => format!("{} and {} are the same", self.from.name, self.to.name),
            false => self.diff.clone(),
        };
        if self.conflict { format!("{}\n\n{text}", advice(&self.path, self.heads)) } else { text }
    }
}

/// Makes texts comparable that differ only in the last newline.
fn ended(text: &str) -> String {
    let text = text.trim_end_matches('\n');
    if text.is_empty() { String::new() } else { format!("{text}\n") }
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::policy::history::Endorsement;
    use keymesh_wire::ids::PrincipalId;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::golden::assert_matches;

    const TIME: WallTime = WallTime(1_790_000_000_000);
    const ALL: &str = "permit (principal, action, resource);\n";

    fn version(number: u8, state: State) -> VersionReport {
        let version = Version {
            scope: Scope::Tenant,
            statement: StatementId::from_bytes([number; 32]),
            author: PrincipalId::from_bytes([10; 32]),
            time: TIME,
            endorsements: vec![Endorsement { who: PrincipalId::from_bytes([11; 32]), time: TIME }],
            required: 3,
            confirmed: None,
            state,
            replaces: vec![StatementId::from_bytes([9; 32])],
            text: ALL.into(),
        };
        let (path, author_name, endorsers) = ("/".into(), "ann".into(), vec!["bob".into()]);
        VersionReport { version, path, author_name, endorsers, change: None, is_closed: false, have: 2 }
    }

    #[test]
    fn past_and_present_policies() {
        let states = [State::Replaced, State::InForce, State::InForce, State::Waits];
        let policies = (1..).zip(states).map(|(number, state)| version(number, state)).collect();
        let history = PolicyHistory { policies, conflicts: vec![Scope::Tenant] };
        assert_matches("policy-history", &history);
        let text = history.text(&View { width: None, detail: Detail::All });
        assert_eq!(text.matches("\n    permit (principal, action, resource);\n\n").count(), 4, "{text}");
    }

    #[test]
    fn differences() {
        let side = |name: &str, text: &str| Side { name: name.into(), text: text.into(), statement: None };
        let (from, to) = (side("no policy", ""), side("payments.cedar", ALL));
        assert_matches("policy-diff", &PolicyDiff::new(Scope::Tenant, "/".into(), from, to, 2));
    }
}
