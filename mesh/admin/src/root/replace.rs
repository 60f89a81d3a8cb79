//! Moves the keys of a root that may be compromised to another root, and retires the old one.
//!
//! The tenant's document shows how far the replacement is. The command can therefore be interrupted, and repeated by the
//! same or another admin: it continues with the next step, and endorses what others have proposed. Lessees copy the keys'
//! generations without a command.
//!
//! From level 7 on, the first run proposes the root, its holders and the replacement, so that one approval covers all. The admin who
//! completes the replacement first waits until the root can take keys.
//!
//! A repetition looks like the wish to replace the new root, too. The command then changes nothing, and says how to name that
//! root. Once the replacement is too old for a repetition, this is an error.

mod inheritance;
mod retirement;

use std::time::Duration;

use keymesh_advisor::planner::LayoutChange;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, HardwareTerm, MaskScope, RootReplacement, RootSpec};
use keymesh_wire::ids::{RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use serde_json::json;

use self::inheritance::NewHolders;
pub use self::inheritance::{Holders, Terms};
pub use self::retirement::retire;
use super::{ensure_usable, layout_change, resolved_layout, unattested, warnings};
use crate::error::AdminError;
use crate::fleet::outdated_files;
use crate::plan::Procedure;
use crate::report::hardware_terms;
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::report::replaced_roots::{ReplacedRoot, ReplacedRoots, replaced_roots};
use crate::session::change_set::{ChangeSet, SubmitReport, status_of};
use crate::session::committee::CommitteeText;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::{generation, root_lookup};
use crate::text::format::{count, list_words};
use crate::text::ids::short;
use crate::text::time::moment;
use crate::text::words::holder_names;

/// Time between two looks at a root that is being created.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Time for which the last approver of a replacement waits for its root.
const APPROVERS_WAIT: Millis = Millis::seconds(60);

/// Time after a replacement in which the same command counts as a repetition.
const REPETITION_TIME: Millis = Millis::seconds(24 * 3600);

/// The root that takes over.
#[derive(Debug, Clone)]
pub enum Successor {
    /// A root that is created for this purpose.
    New { committees: Vec<CommitteeText>, hardware: Terms },
    /// A live root, by id.
    Existing(String),
}

/// A replacement in progress.
struct Run {
    old: RootId,
    new: RootId,
    /// True if the user named one of the two.
    is_named: bool,
    /// The time at which an earlier run decided it.
    done: Option<WallTime>,
    holders: Option<NewHolders>,
    report: Replacement,
}

/// Shows what is left to do for replaced roots.
pub fn status(env: &Env) -> Result<ReplacedRoots, AdminError> {
    let read = connect::tenant_document(env, None, NodeSelection::All)?;
    let tenant = read.held.tenant();
    Ok(ReplacedRoots { replaced_roots: replaced_roots(tenant, &principal_names(env, tenant)) })
}

/// Takes the next steps until one needs other admins. `old` is an id, if the tenant has several roots. Waits at most for `wait`
/// until the successor is live.
pub fn replace(
    env: &Env,
    old: Option<&str>,
    (by, holders): (&Successor, &Holders),
    wait: Millis,
) -> Result<Procedure, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let names = principal_names(env, tenant);
    let named = |text: &str| Ok::<_, AdminError>(root_lookup::by_id(tenant, text, &names)?.id);
    let given = old.map(named).transpose()?;
    let (known, spec, committees) = match by {
        Successor::Existing(text) => (Some(named(text)?), RootSpec::from(Vec::new()), Vec::new()),
        Successor::New { committees, hardware } => {
            let (specs, committees) = resolved_layout(tenant, &names, committees)?;
            let spec = RootSpec { committees: specs, hardware: hardware.resolve(tenant, given)? };
            (created_for(tenant, &spec, given), spec, committees)
        }
    };
    let old = given.map_or_else(|| old_root(tenant, known), Ok)?;
    if known == Some(old) {
        return Err(AdminError::usage(format!("root {old} cannot replace itself")));
    }
    ensure_replaceable(tenant, old, known)?;
    let holders = holders.resolve(tenant, old, known)?;
    outdated_files::before_root_replacement(env, tenant, old);
    let done = known.and_then(|by| decided_at(&changes.held.document, RootReplacement { root: old, by }));
    let change = tenant.roots.get(&old).filter(|root| known.is_none() || root.replaced_by != known).map(|root| {
        let after = known.and_then(|new| tenant.roots.get(&new)).map_or_else(|| spec.committees.clone(), Root::specs);
        layout_change::compare(tenant, root, &after)
    });
    let warnings = [warnings(&committees), layout_change::warnings(change.as_ref())].concat();
    let is_named = given.is_some() || matches!(by, Successor::Existing(_));
    let run =
        |new| Run { old, new, is_named, done, holders, report: Replacement { warnings, ..Replacement::default() } };
    if let Some(new) = known {
        return run(new).hand_over(env, await_live(env, changes, new, wait)?, change.as_ref());
    }
    ensure_usable(tenant, &names, spec.committees.iter().flat_map(|committee| &committee.members))?;
    let opens = hardware_terms::opens_with(&committees, &spec.hardware);
    let (is_one_approval, terms) = (tenant.has(Rule::DECISIONS_NAME_PROPOSED_ROOTS), spec.hardware.clone());
    let new = RootId::from(changes.add(env, &Body::ProposeRoot(spec))?);
    let (mut run, mut impact) = (run(new), Vec::new());
    if is_one_approval && status_of(&changes.held.document, &new.into()).missing_endorsements() > 0 {
        impact = run.decide(env, &mut changes, &terms)?;
    }
    Ok(layout_change::draft(env, changes, change.as_ref()).warn(impact).step(move |env, mut changes| {
        (run.report.sent, changes) = send(env, changes, NodeSelection::All)?;
        if !run.report.sent.is_effective() {
            let what = format!("proposed root {new}, which {opens} open, to replace root {old}");
            return Ok(Procedure::Done(run.report.output(env, &changes, &what)));
        }
        run.hand_over(env, await_live(env, changes, new, wait)?, None)
    }))
}

impl Run {
    /// Plans the step that moves the keyrings to the new root, which is live. `change` is set unless the user has accepted it.
    fn hand_over(
        mut self,
        env: &Env,
        mut changes: ChangeSet,
        change: Option<&LayoutChange>,
    ) -> Result<Procedure, AdminError> {
        let (old, new) = (self.old, self.new);
        let terms = Vec::from_iter(terms_of(changes.held.tenant(), new).cloned());
        let impact = self.decide(env, &mut changes, &terms)?;
        let plan = layout_change::draft(env, changes, change).warn(impact.clone()).then(move |env, mut changes| {
            if !impact.is_empty() {
                (self.report.sent, changes) = send(env, changes, NodeSelection::All)?;
                if !self.report.sent.is_effective() {
                    return Ok(self.report.output(
                        env,
                        &changes,
                        &format!("proposed to replace root {old} with {new}"),
                    ));
                }
            }
            self.complete(env, changes)
        });
        Ok(plan.into())
    }

    /// Signs the holders and the replacement, unless they are in effect. Returns the consequences. `terms` are those of the new root.
    fn decide(&self, env: &Env, changes: &mut ChangeSet, terms: &[HardwareTerm]) -> Result<Vec<String>, AdminError> {
        let (tenant, old, new) = (changes.held.tenant(), self.old, self.new);
        let (mut impact, mut decisions) = (Vec::new(), Vec::new());
        let set = self.holders.as_ref().map(|holders| holders.of(new));
        if let Some(set) = set.filter(|set| tenant.recovery_sets.values().all(|known| known.holders != *set)) {
            let who = list_words(&holder_names(&set));
            impact.push(format!("Any {} of {who} will be able to open everything under the new root.", set.threshold));
            decisions.push(Body::NameHolders(set));
        }
        if tenant.roots.get(&old).is_some_and(|root| root.replaced_by != Some(new)) {
            let moving = count(tenant.keyrings.values().filter(|keyring| keyring.root == old).count(), "keyring");
            impact.push(format!("{moving} will belong to root {new}, and all keys there will be due for rotation."));
            impact.push("Releases continue.".to_owned());
            impact.extend(changed_terms(&Vec::from_iter(terms_of(tenant, old).cloned()), terms));
            decisions.push(Body::ReplaceRoot(RootReplacement { root: old, by: new }));
        }
        decisions.iter().try_for_each(|decision| changes.add(env, decision).map(drop)).map(|()| impact)
    }

    /// Opens generations under the new root, once the replacement is in effect.
    fn complete(self, env: &Env, mut changes: ChangeSet) -> Result<ChangeOutcome, AdminError> {
        let Self { old, new, is_named, done, mut report, .. } = self;
        (report.generations_opened, changes) = generation::open_missing(env, changes, Some(new))?;
        let Some(time) = done else {
            return Ok(report.output(env, &changes, &format!("root {old} is replaced by {new}")));
        };
        let what = format!("root {old} was already replaced by {new}, at {}", moment(time));
        let is_retired = changes.held.tenant().roots.get(&old).is_some_and(|root| root.retired);
        if !is_named && (is_retired || env.now() > time.plus(REPETITION_TIME)) {
            return Err(AdminError::usage(what).hint(how_to_replace(&new)));
        }
        Ok(report.output(env, &changes, &format!("{what}; {}", how_to_replace(&new))))
    }
}

/// Returns an error if the statement that replaces `old` would not do what the admins want.
fn ensure_replaceable(tenant: &TenantState, old: RootId, new: Option<RootId>) -> Result<(), AdminError> {
    // The keyrings that were created under its successor would stay there.
    if let Some(successor) = tenant.roots.get(&old).and_then(|root| root.replaced_by).filter(|by| Some(*by) != new) {
        let what = format!("root {old} was already replaced by {successor}");
        return Err(AdminError::usage(what).hint(how_to_replace(&successor)));
    }
    let is_done = tenant.roots.get(&old).is_some_and(|root| root.replaced_by.is_some());
    match new.and_then(|new| tenant.roots.get(&new)).filter(|new| new.retired && !is_done) {
        Some(new) => Err(AdminError::usage(format!("root {} is retired", new.id)).hint("create a new one with --to")),
        None => Ok(()),
    }
}

fn how_to_replace(root: &RootId) -> String {
    let root = short(root);
    format!("to replace {root} as well, name it: keymesh root replace {root} --to \"T of NODE ...\" --same-holders")
}

/// Returns the time of the last signature for a replacement, if it is in effect.
fn decided_at(document: &Document, replacement: RootReplacement) -> Option<WallTime> {
    document.tenant()?.roots.get(&replacement.root).filter(|root| root.replaced_by == Some(replacement.by))?;
    let (graph, proposal) = (document.graph(), Body::ReplaceRoot(replacement));
    let is_for_it = |statement: &&CheckedStatement| match statement.body() {
        Some(Body::Endorse(id)) => graph.get(id).and_then(CheckedStatement::body) == Some(&proposal),
        body => body == Some(&proposal),
    };
    graph.entries().iter().map(|entry| &entry.statement).filter(is_for_it).map(|statement| statement.time()).max()
}

fn terms_of(tenant: &TenantState, root: RootId) -> impl Iterator<Item = &HardwareTerm> {
    tenant.roots.get(&root).into_iter().flat_map(|root| &root.hardware).map(|served| &served.term)
}

/// Describes the hardware terms that only one of two roots has.
fn changed_terms(before: &[HardwareTerm], after: &[HardwareTerm]) -> Vec<String> {
    let only_in = |terms: &[HardwareTerm], others: &[HardwareTerm]| -> Vec<String> {
        let is_shared = |term: &&HardwareTerm| others.iter().any(|other| other.key == term.key);
        terms.iter().filter(|term| !is_shared(term)).map(|term| term.name.clone()).collect()
    };
    let (dropped, added) = (only_in(before, after), only_in(after, before));
    let dropped =
        (!dropped.is_empty()).then(|| format!("They will open without hardware term {}.", list_words(&dropped)));
    let added = (!added.is_empty())
        .then(|| format!("PREVIEW: nothing there will open without hardware term {}.", list_words(&added)));
    dropped.into_iter().chain(added).collect()
}

/// Returns the root that an earlier run of the command created: it has these committees and hardware terms, and no keyrings
/// except those that moved there from `old`.
fn created_for(tenant: &TenantState, spec: &RootSpec, old: Option<RootId>) -> Option<RootId> {
    let fits = |root: &&Root| {
        let first = root.committees.iter().map(|committee| committee.specs.first());
        let is_used = || tenant.keyrings.values().any(|keyring| keyring.root == root.id);
        let replaced = || tenant.roots.values().filter(|other| other.replaced_by == Some(root.id));
        let is_fresh = replaced().next().is_none() && !is_used();
        Some(root.id) != old
            && root.replaced_by.is_none()
            && first.eq(spec.committees.iter().map(Some))
            && root.hardware.iter().map(|served| &served.term).eq(&spec.hardware)
            && (is_fresh || replaced().any(|other| old.is_none_or(|old| old == other.id)))
    };
    // Admins who start at the same moment can create two such roots. All continue with the same one.
    let is_spare = |root: &&Root| tenant.roots.values().all(|other| other.replaced_by != Some(root.id));
    tenant.roots.values().filter(fits).min_by_key(is_spare).map(|root| root.id)
}

/// Returns the root to replace if the user named none: the one that `new` has replaced already, or the only other one in
/// use.
fn old_root(tenant: &TenantState, new: Option<RootId>) -> Result<RootId, AdminError> {
    let replaced = tenant.roots.values().filter(|root| new.is_some() && root.replaced_by == new);
    let (retired, replaced): (Vec<&Root>, Vec<&Root>) = replaced.partition(|root| root.retired);
    let mut others: Vec<&Root> =
        tenant.live_roots().filter(|root| root.replaced_by.is_none() && Some(root.id) != new).collect();
    // A twin of the new root, from a parallel run, has no keyrings.
    let has_keyrings = |root: &&Root| tenant.keyrings.values().any(|keyring| keyring.root == root.id);
    let is_twin =
        |root: &&Root| new.and_then(|new| tenant.roots.get(&new)).is_some_and(|new| new.specs() == root.specs());
    if others.iter().any(has_keyrings) {
        others.retain(|root| has_keyrings(root) || !is_twin(root));
    }
    let found = [replaced, others, retired].into_iter().find(|roots| !roots.is_empty()).unwrap_or_default();
    only(&found, "the tenant has no other live root; `keymesh root status` shows why")
}

/// Returns the only root in a list. `if_none` is the error for an empty one.
fn only(roots: &[&Root], if_none: &str) -> Result<RootId, AdminError> {
    match roots {
        [one] => Ok(one.id),
        [] => Err(AdminError::usage(if_none)),
        several => {
            let ids: Vec<String> = several.iter().map(|root| short(&root.id)).collect();
            Err(AdminError::usage(format!("name the old root: {}", list_words(&ids))).hint("see `keymesh root status`"))
        }
    }
}

/// Sends the statements, and continues on the document with them.
fn send(env: &Env, changes: ChangeSet, to: NodeSelection) -> Result<(SentReport, ChangeSet), AdminError> {
    let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
    let sent = changes.send(env, to)?;
    Ok((sent.report(), ChangeSet::on(sent.held, doors, signer)))
}

/// Returns true if a root can take keys, with the masks that the tenant uses.
fn is_ready(tenant: &TenantState, root: &RootId) -> bool {
    tenant.roots.get(root).is_some_and(|root| root.live) && !tenant.masks.is_awaited(root, MaskScope::Leased)
}

/// Returns the new root of a proposed replacement.
pub(crate) fn new_root_of(document: &Document, proposal: &StatementId) -> Option<RootId> {
    if let Body::ReplaceRoot(new) = document.graph().get(proposal)?.body()? { Some(new.by) } else { None }
}

/// Returns true if one more endorsement would complete a replacement whose root cannot take keys yet.
pub(crate) fn is_premature(document: &Document, proposal: &StatementId) -> bool {
    let is_early = |root| document.tenant().is_some_and(|tenant| !is_ready(tenant, &root));
    new_root_of(document, proposal).is_some_and(is_early) && status_of(document, proposal).missing_endorsements() == 1
}

/// Endorses a [premature](is_premature) replacement once its root is ready.
pub(crate) fn endorse_when_ready(
    env: &Env,
    changes: ChangeSet,
    proposal: StatementId,
) -> Result<SubmitReport, AdminError> {
    let mut changes = match new_root_of(&changes.held.document, &proposal) {
        Some(root) => await_live(env, changes, root, APPROVERS_WAIT)?,
        None => changes,
    };
    changes.add(env, &Body::Endorse(proposal))?;
    changes.send(env, NodeSelection::All)
}

/// Waits until the custodians have created the new root.
fn await_live(env: &Env, mut changes: ChangeSet, root: RootId, span: Millis) -> Result<ChangeSet, AdminError> {
    let (started, within) = (env.platform.instant(), Duration::from_millis(span.0));
    while !is_ready(changes.held.tenant(), &root) {
        let tenant = changes.held.tenant();
        let awaited = tenant.roots.get(&root).into_iter().flat_map(unattested);
        ensure_usable(tenant, &principal_names(env, tenant), awaited)?;
        if env.platform.since(started) >= within {
            let what = format!("root {root} did not become live");
            let hint = "`keymesh root status` shows what is missing. Run this command again to continue";
            return Err(AdminError::timed_out(what, within).hint(hint));
        }
        env.platform.sleep(POLL_INTERVAL);
        changes.reread(env)?;
    }
    Ok(changes)
}

/// What `keymesh root replace` did.
#[derive(Debug, Default)]
struct Replacement {
    sent: SentReport,
    /// Warnings about the new root's layout.
    warnings: Vec<String>,
    /// The number of generations that were opened under the new root.
    generations_opened: usize,
    /// The data that ends with a proposed retirement.
    losses: Vec<String>,
}

impl Replacement {
    fn output(self, env: &Env, changes: &ChangeSet, what: &str) -> ChangeOutcome {
        let tenant = changes.held.tenant();
        self.outcome(what, &replaced_roots(tenant, &principal_names(env, tenant)))
    }

    fn outcome(self, what: &str, replaced_roots: &[ReplacedRoot]) -> ChangeOutcome {
        let is_effective = self.sent.is_effective();
        let facts = json!({"generations_opened": self.generations_opened, "replaced_roots": replaced_roots});
        let outcome = ChangeOutcome::new(self.sent, what).warnings(&self.warnings).facts(facts);
        match is_effective {
            true => outcome.lines(replaced_roots.iter().flat_map(ReplacedRoot::lines)),
            false => outcome.notes(&self.losses).line(
                "Once this is in effect, run the same command again; it does what is left, and shows the next step",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::report::replaced_roots::Progress;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::{replaced, sent};

    #[test]
    fn a_replacement() {
        let roots = [ReplacedRoot {
            generations_to_copy: 12,
            keys_to_rotate: 40,
            quorum_keys_to_rotate: 2,
            ..replaced(Progress::Moving)
        }];
        let report = |status| {
            let warnings = vec!["the loss of aws/a alone keeps revocations pending".into()];
            let replacement =
                Replacement { sent: sent("replace-root", status), warnings, generations_opened: 1, losses: Vec::new() };
            replacement.outcome("root a is replaced by b", &roots)
        };
        assert_matches("root-replace-proposed", &report(StatementStatus::Waits { have: 1, required: 2 }));
        assert_matches("root-replace", &report(StatementStatus::Effective));
    }

    #[test]
    fn replaced_roots_are_listed_with_what_is_left_to_do() {
        let retired = ReplacedRoot { shares_left_at: vec!["n3".into()], ..replaced(Progress::Erasing) };
        let replaced_roots = vec![replaced(Progress::Moved), retired, replaced(Progress::Erased)];
        assert_matches("root-replace-status", &ReplacedRoots { replaced_roots });
        assert_matches("root-replace-status-empty", &ReplacedRoots { replaced_roots: Vec::new() });
    }
}
