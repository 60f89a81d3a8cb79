//! Gives a root new custodians with the shares of recovery holders, after the former ones are
//! lost. The root is never in one place.
//!
//! Everything that this does is a statement or a complete file, so it continues where an earlier call ended:
//!
//! 1. [`request`] declares the former custodians lost, and places and proposes the new ones.
//! 2. Once these have called for deals, it writes the request for the holders.
//! 3. [`submit`] submits the holders' deals, and waits until the new custodians have their shares.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_advisor::situation::{Committee, is_given_up};
use keymesh_entries::custody::custody_proof;
use keymesh_mesh::masks::recovery::custodian_with_other_secrets;
use keymesh_mesh::recovery::{HolderRequest, HolderTask, NotDealt, RecoveryCall, choose_deals, dealers};
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, HolderSet, HolderSharing, Reshare};
use keymesh_wire::ids::{NodeId, RootId, StatementId};
use keymesh_wire::printable::shell_word;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;
use serde_json::json;

use super::{change, ensure_usable, layout_change, replace_lost, warnings};
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan, Procedure};
use crate::report::epoch_progress::{EpochProgress, epochs_in_progress};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::report::recovery_sets::AnswerReport;
use crate::rules::layout;
use crate::session::change_set::ChangeSet;
use crate::session::committee::{CommitteeText, matched};
use crate::session::connect::{self, FetchedDocument, NodeSelection};
use crate::session::env::Env;
use crate::session::holder_exchange::{read_answered_request, read_answers, read_request, verified_calls, write};
use crate::session::holder_set_lookup::{self, NamedSet};
use crate::session::level_gate::ensure_administered;
use crate::session::names::principal_names;
use crate::text::format::{list_words, path_text};
use crate::text::words::{holder_name, holder_names};

/// Advice if a custodian that should be lost answers.
const ANSWERS: &str = "If enough custodians are left, replace the others: keymesh root reshare --lost. Otherwise, stop \
                       this one permanently; its machine can return as a new node with a new identity";

/// Advice if it answers, and no other node could continue the tenant.
const LAST_NODES_ANSWER: &str = "If enough custodians are left, replace the others: keymesh root reshare --lost. Otherwise, \
                                 no other node stores the tenant: run `keymesh backup create`, stop the old nodes, restore \
                                 the backup on new ones, and then recover the root there";

/// The new custodians of a root.
#[derive(Debug, Clone)]
pub struct Recovery {
    /// One for each committee to recover, in their order.
    pub to: Vec<CommitteeText>,
    /// The only committee to recover, counted from 1.
    pub committee: Option<u8>,
    /// The id of the holders, unless they are the newest ones.
    pub set: Option<String>,
    /// The file for the request to the holders.
    pub request: PathBuf,
    /// The longest time to wait for the new custodians.
    pub wait: Millis,
}

/// A proposal for one committee.
struct Proposal {
    /// The statement, if it is in effect.
    in_effect: Option<StatementId>,
    reshare: Reshare,
}

/// Takes the next steps up to the request for the holders, or until one needs other admins.
pub fn request(env: &mut Env, recover: Recovery) -> Result<Procedure, AdminError> {
    let changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    if tenant.has_undone_decisions {
        // Under its present rules, the lost custodians undo earlier decisions.
        ensure_administered(tenant)?;
    }
    let (set, named) = holder_set_lookup::find(tenant, recover.set.as_deref())?;
    let (set, holders) = (*set, named.holders.clone());
    let root = &tenant.roots[&holders.root];
    let places = places(root, &recover)?;
    let names = principal_names(env, tenant);
    let is_done = |(place, text): &(&u8, &CommitteeText)| {
        let spec = text.resolve(tenant, &names).map(|spec| matched(&changes.held.document, root, **place, spec));
        spec.is_ok_and(|spec| spec == root.committees[usize::from(**place)].spec)
    };
    let open: Vec<(&u8, &CommitteeText)> = places.iter().zip(&recover.to).filter(|one| !is_done(one)).collect();
    let former = open.iter().flat_map(|(place, _)| &root.committees[usize::from(**place)].spec.members);
    let former: BTreeSet<NodeId> = former.copied().collect();
    let successors = Vec::from_iter(open.iter().map(|(_, text)| *text));
    let advice = if tenant.nodes.keys().all(|node| former.contains(node)) { LAST_NODES_ANSWER } else { ANSWERS };
    replace_lost::declare(env, changes, &former, &successors, advice)?.and_then(
        env,
        move |env, pending| match pending {
            Some(outcome) => Ok(Procedure::Done(outcome)),
            None => Ok(propose(env, recover, set, holders, places)?.into()),
        },
    )
}

/// Proposes the new custodians, and writes the request once that is in effect.
fn propose(
    env: &Env,
    recover: Recovery,
    set: StatementId,
    holders: HolderSet,
    places: Vec<u8>,
) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let (proposals, warnings) = proposals(env, &recover, &changes.held.document, &set, &places)?;
    let reshares: Vec<&Reshare> = proposals.iter().map(|proposal| &proposal.reshare).collect();
    ensure_same_secrets(env, &changes.held.document, changes.held.tenant(), &reshares)?;
    let losses = losses(&changes.held, &holders.root, &set, &reshares);
    let (mut impact, mut change) = (Vec::new(), None);
    if proposals.iter().any(|one| one.in_effect.is_none()) {
        impact = losses.iter().map(|loss| format!("WARNING: {loss}.")).collect();
        let (tenant, root) = (changes.held.tenant(), &changes.held.tenant().roots[&holders.root]);
        let mut after = root.specs();
        reshares.iter().for_each(|new| after[usize::from(new.sharing.committee)] = new.spec.clone());
        change = Some(layout_change::compare(tenant, root, &after));
    }
    let warnings = [warnings, losses, layout_change::warnings(change.as_ref())].concat();
    let open: Vec<Reshare> =
        proposals.into_iter().filter(|one| one.in_effect.is_none()).map(|one| one.reshare).collect();
    let is_decided = open.is_empty();
    for reshare in open {
        changes.add(env, &Body::ReshareRoot(reshare))?;
    }
    Ok(layout_change::draft(env, changes, change.as_ref()).warn(impact).then(move |env, changes| {
        let sent = if is_decided { SentReport::default() } else { changes.send(env, NodeSelection::All)?.report() };
        let mut request = None;
        if sent.is_effective() {
            let Some(calls) = await_calls(env, &recover, &set, &places)? else {
                await_present_custodians(env, &recover, &holders.root, &places)?;
                return Ok(recovered(&holders, set));
            };
            save(&recover.request, &calls)?;
            request = Some(path_text(&recover.request));
        }
        let holders = (holders.threshold, &*holder_names(&holders));
        Ok(requested(sent, set, holders, request.as_deref(), &warnings))
    }))
}

/// Returns the indexes of the committees to recover.
fn places(root: &Root, recover: &Recovery) -> Result<Vec<u8>, AdminError> {
    let all = (0u8..).zip(&root.committees).map(|(place, _)| place);
    let places: Vec<u8> =
        all.filter(|place| recover.committee.is_none_or(|committee| committee == place + 1)).collect();
    if places.is_empty() {
        let what = format!("root {} has only the committees 1 to {}", root.id, root.committees.len());
        return Err(AdminError::usage(what));
    }
    if places.len() != recover.to.len() {
        return Err(AdminError::usage(format!(
            "root {} needs new custodians for {} committees",
            root.id,
            places.len()
        ))
        .hint("name those of each with --to, or select one with --of-committee"));
    }
    Ok(places)
}

/// Returns a proposal for each committee that does not have its new custodians yet, and warnings about these.
fn proposals(
    env: &Env,
    recover: &Recovery,
    document: &Document,
    set: &StatementId,
    places: &[u8],
) -> Result<(Vec<Proposal>, Vec<String>), AdminError> {
    let (tenant, set) = holder_set_lookup::by_id(document, set)?;
    let names = principal_names(env, tenant);
    let root = &tenant.roots[&set.1.holders.root];
    let mut specs: Vec<CommitteeSpec> = root.committees.iter().map(|committee| committee.spec.clone()).collect();
    let mut proposals = Vec::new();
    for (place, text) in places.iter().zip(&recover.to) {
        let spec = matched(document, root, *place, text.resolve(tenant, &names)?);
        if specs[usize::from(*place)] == spec {
            continue;
        }
        specs[usize::from(*place)] = spec.clone();
        let epoch = root.committees[usize::from(*place)].epoch + 1;
        let sharing = EpochRef { root: root.id, committee: *place, epoch };
        let known = in_effect(document, tenant, |known| {
            let is_by_them = known.recovery.as_ref().is_some_and(|recovery| recovery.set == *set.0);
            is_by_them && known.sharing == sharing && known.spec == spec
        });
        proposals.push(match known {
            Some(known) => known,
            None => {
                ensure_usable(tenant, &names, spec.members.iter())?;
                let recovery = Some(holder_sharing(document, tenant, set, *place, env.now())?);
                Proposal { in_effect: None, reshare: Reshare { sharing, spec, recovery } }
            }
        });
    }
    let committees: Vec<Committee> = specs.iter().map(|spec| Committee::in_tenant(spec, tenant, &names)).collect();
    layout::check(&specs, &committees, &tenant.accepted_providers)?;
    Ok((proposals, warnings(&committees)))
}

/// Returns what these recoveries cost the keys that are protected against quantum computers.
fn losses(held: &FetchedDocument, root: &RootId, set: &StatementId, reshares: &[&Reshare]) -> Vec<String> {
    let tenant = held.tenant();
    let weakening =
        |new: &&Reshare| change::weakening(&held.document, &tenant.roots[root], new.sharing.committee, &new.spec);
    let incomplete = tenant.editions_without_backup(root, set).next().map(|_| {
        "these holders lack shares for keys that are protected against quantum computers, so these keys would not open; \
         use the newest holders if you can"
            .to_owned()
    });
    incomplete.into_iter().chain(reshares.iter().filter_map(weakening)).collect()
}

/// Returns an error if a new custodian got other set secrets in an unfinished recovery. It would then have too many.
fn ensure_same_secrets(
    env: &Env,
    document: &Document,
    tenant: &TenantState,
    reshares: &[&Reshare],
) -> Result<(), AdminError> {
    match reshares.iter().find_map(|reshare| custodian_with_other_secrets(document, reshare)) {
        None => Ok(()),
        Some(node) => {
            let name = principal_names(env, tenant).name(&node);
            Err(AdminError::usage(format!("{name} got other set secrets in an earlier attempt to recover this root"))
                .hint("repeat that attempt, or name another node instead"))
        }
    }
}

/// Waits until the custodians of an earlier recovery can open all keys.
fn await_present_custodians(env: &Env, recover: &Recovery, root: &RootId, places: &[u8]) -> Result<(), AdminError> {
    let held = connect::tenant_document(env, None, NodeSelection::All)?.held;
    let Some(root) = held.tenant().roots.get(root) else { return Ok(()) };
    if held.tenant().custodians_without_used_secrets(root).is_empty() {
        return Ok(());
    }
    for place in places {
        let committee = &root.committees[usize::from(*place)];
        let sharing = EpochRef { root: root.id, committee: *place, epoch: committee.epoch };
        change::wait(env, Some(recover.wait), sharing, Some(&committee.spec))?;
    }
    Ok(())
}

/// Finds a recovery that is in effect.
fn in_effect(document: &Document, tenant: &TenantState, is_wanted: impl Fn(&Reshare) -> bool) -> Option<Proposal> {
    tenant.recoveries.iter().find_map(|id| match document.graph().get(id)?.body()? {
        Body::ReshareRoot(known) if is_wanted(known) => Some(Proposal { in_effect: Some(*id), reshare: known.clone() }),
        _ => None,
    })
}

/// Returns the holders' sharing that passed the last drill. Without a drill, returns that of the first valid deals.
fn holder_sharing(
    document: &Document,
    tenant: &TenantState,
    set: NamedSet<'_>,
    place: u8,
    now: WallTime,
) -> Result<HolderSharing, AdminError> {
    let tested = set.1.last_drill(now).map(|drill| &drill.deals);
    let may_use = |deal: &StatementId| tested.is_none_or(|tested| tested.contains(deal));
    let deals = choose_deals(document, tenant.mesh, set, place, may_use).map_err(not_dealt)?;
    deals.sharing((tenant.mesh, tenant.tenant), set).map_err(AdminError::usage)
}

/// Returns the newest holders of a root to whom all its committees have dealt. A disaster can come before that.
pub(crate) fn newest_dealt_set<'t>(
    document: &Document,
    tenant: &'t TenantState,
    root: &RootId,
) -> Option<NamedSet<'t>> {
    let root = tenant.roots.get(root)?;
    let is_dealt = |set: &NamedSet<'_>| {
        (0u8..)
            .zip(&root.committees)
            .all(|(place, _)| choose_deals(document, tenant.mesh, *set, place, |_| true).is_ok())
    };
    tenant.dealt_sets(root).filter(is_dealt).max_by_key(|(id, set)| (set.named, **id))
}

fn not_dealt(error: NotDealt) -> AdminError {
    AdminError::usage(format!("{error}, so these cannot recover the root")).hint("try former ones: --set ID")
}

/// Waits until the new custodians call for deals. Returns the request for the holders, or nothing if the new custodians
/// already have their shares.
fn await_calls(
    env: &Env,
    recover: &Recovery,
    set: &StatementId,
    places: &[u8],
) -> Result<Option<HolderRequest>, AdminError> {
    let (started, within) = (env.platform.instant(), Duration::from_millis(recover.wait.0));
    loop {
        let held = connect::tenant_document(env, None, NodeSelection::All)?.held;
        let (proposed, _) = proposals(env, recover, &held.document, set, places)?;
        if proposed.is_empty() {
            return Ok(None);
        }
        if let Some(request) = holder_request(&held.document, set, &proposed)? {
            return Ok(Some(request));
        }
        if env.platform.since(started) >= within {
            let names = principal_names(env, held.tenant());
            let root = held.tenant().recovery_sets[set].holders.root;
            let changes = epochs_in_progress(&held.document, held.tenant(), root, &names, env.now());
            let why = changes.iter().find_map(EpochProgress::waits_for).map(|what| format!("It {what}"));
            let why = why.unwrap_or_else(|| "Run the command again once they are running".to_owned());
            let what = "the new custodians have not offered enough keys";
            return Err(AdminError::new(ErrorKind::TimedOut, format!("{what}, after {} s. {why}", within.as_secs())));
        }
        env.platform.sleep(Duration::from_millis(200));
    }
}

/// Returns the request for the holders, once the new custodians of all proposals have called for deals.
fn holder_request(
    document: &Document,
    set: &StatementId,
    proposals: &[Proposal],
) -> Result<Option<HolderRequest>, AdminError> {
    let (tenant, set) = holder_set_lookup::by_id(document, set)?;
    let (mut committees, mut calls) = (Vec::new(), Vec::new());
    for Proposal { in_effect, reshare } in proposals {
        let call = in_effect.and_then(|change| RecoveryCall::newest(document, &change));
        let (Some(call), Some(recovery)) = (call, &reshare.recovery) else { return Ok(None) };
        let may_use = |deal: &StatementId| recovery.deals.contains(deal);
        let place = reshare.sharing.committee;
        committees.push(choose_deals(document, tenant.mesh, set, place, may_use).map_err(not_dealt)?);
        calls.push(call);
    }
    let verified: Vec<_> = calls.iter().filter_map(|call| call.verify(tenant.tenant).ok()).collect();
    let task = HolderTask::Recover { proof: custody_proof(document), calls };
    Ok(HolderRequest::new(tenant.mesh, tenant, set, committees, task).with_set_secrets(document, &verified))
}

/// Saves a request, unless the file has it already: holders may have answered that one. Replaces only a request for the
/// same recovery.
fn save(path: &Path, request: &HolderRequest) -> Result<(), AdminError> {
    let calls = |request: &HolderRequest| match &request.task {
        HolderTask::Recover { calls, .. } => Some(calls.clone()),
        HolderTask::Drill { .. } => None,
    };
    if !path.exists() {
        return write(path, request, false);
    }
    let known = read_request(path)?;
    if known.set != request.set || calls(&known).is_none() {
        let path = path.display();
        return Err(AdminError::usage(format!("{path} exists and is another request"))
            .hint("choose another file with --request"));
    }
    if calls(&known) == calls(request) { Ok(()) } else { write(path, request, true) }
}

/// Submits the answers in `files` to the request at `path`. If they are enough, waits until the new custodians have their shares.
pub fn submit(env: &Env, path: &Path, files: &[PathBuf], wait: Millis) -> Result<Plan, AdminError> {
    let request = read_answered_request(path)?;
    let calls = verified_calls(path, &request)?;
    let mut changes = ChangeSet::on_tenant(env)?;
    if changes.held.tenant().tenant != request.tenant {
        let (path, tenant) = (path.display(), request.tenant);
        return Err(AdminError::usage(format!("{path} is for another tenant"))
            .hint(format!("select it with --tenant {tenant}")));
    }
    let (mut answers, mut deals) = (Vec::new(), Vec::new());
    for answer in read_answers(files)? {
        let verified = request.verify_deals(&answer, &calls).and_then(|deals| {
            let shares = request.set_shares(&answer, &calls)?.into_iter().map(Body::SendSetShares);
            Ok(shares.chain(deals.into_iter().map(Body::DealForRecovery)).collect::<Vec<Body>>())
        });
        answers.push(AnswerReport::of(&request.holders, answer.holder, verified.as_ref().err().copied()));
        deals.extend(verified.unwrap_or_default());
    }
    let is_known = |deal: &Body| {
        let mut bodies = changes.held.document.graph().entries().iter().filter_map(|entry| entry.statement.body());
        bodies.any(|body| body == deal)
    };
    deals.retain(|deal| !is_known(deal));
    let mut dealt = dealers(&changes.held.document, &calls);
    for deal in &deals {
        changes.add(env, deal)?;
    }
    Ok(Draft::of(env, changes).then(move |env, changes| {
        let mut sent = SentReport::default();
        if !deals.is_empty() {
            let submitted = changes.send(env, NodeSelection::All)?;
            dealt = dealers(&submitted.held.document, &calls);
            sent = submitted.report();
        }
        let mut report = RecoveryReport {
            root: request.holders.root,
            answers,
            dealt: dealt.iter().map(|index| holder_name(&request.holders, *index)).collect(),
            threshold: request.holders.threshold,
            recovered: false,
        };
        if dealt.len() >= usize::from(request.holders.threshold) {
            for call in &calls {
                change::wait(env, Some(wait), call.reshare.sharing, Some(&call.reshare.spec))?;
            }
            report.recovered = true;
        }
        let others = if report.recovered { others_to_recover(env, &report.root)? } else { Vec::new() };
        Ok(report.outcome(sent).warnings(&others))
    }))
}

/// Returns advice for each other needed root that has lost too many custodians.
fn others_to_recover(env: &Env, recovered: &RootId) -> Result<Vec<String>, AdminError> {
    let held = connect::tenant_document(env, None, NodeSelection::All)?.held;
    let tenant = held.tenant();
    let advice = |root: &Root| {
        let remedy = match tenant.newest_recovery_set(&root.id).filter(|_| root.live) {
            Some((set, _)) => {
                format!(
                    "recover it, too: keymesh root recover --set {set} --request recover-{}.request --to ...",
                    set.short()
                )
            }
            None if tenant.has_undone_decisions => format!("first run: keymesh tenant upgrade {}", tenant.name),
            None => "no recovery holders can bring it back".to_owned(),
        };
        format!("keys also need root {}, whose custodians are lost; {remedy}", root.id)
    };
    Ok(tenant.lost_roots().filter(|root| root.id != *recovered && !is_given_up(tenant, &root.id)).map(advice).collect())
}

/// Returns the outcome of `keymesh root recover --to`. `request` is the file for the holders; absent until the proposals are
/// in effect.
fn requested(
    sent: SentReport,
    set: StatementId,
    (threshold, holders): (u8, &[String]),
    request: Option<&str>,
    warnings: &[String],
) -> ChangeOutcome {
    let outcome = match request {
        None => ChangeOutcome::new(sent, "proposed the new custodians")
            .line("Run the same command again once this is in effect"),
        Some(request) => ChangeOutcome::with_own_status(
            sent,
            format!(
                "{request} is ready. Let {threshold} of {} answer it, offline:\n  keymesh holder open {word}\nThen submit \
                 the answers, together or one by one:\n  keymesh root recover ANSWER ... --request {word}",
                list_words(holders),
                word = shell_word(request)
            ),
        ),
    };
    let facts = json!({"set": set, "holders": holders, "threshold": threshold, "request": request});
    outcome.facts(facts).warnings(warnings)
}

/// Returns the outcome of `keymesh root recover --to` if an earlier call has given the root to these custodians.
fn recovered(holders: &HolderSet, set: StatementId) -> ChangeOutcome {
    let root = holders.root;
    let text = format!("root {root} already has these custodians");
    let (names, threshold) = (holder_names(holders), holders.threshold);
    let facts = json!({"set": set, "holders": names, "threshold": threshold, "request": null, "recovered": true});
    ChangeOutcome::with_own_status(SentReport::default(), text).facts(facts)
}

/// What `keymesh root recover ANSWER` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct RecoveryReport {
    root: RootId,
    answers: Vec<AnswerReport>,
    /// The holders whose shares the new custodians have.
    dealt: Vec<String>,
    threshold: u8,
    recovered: bool,
}

impl RecoveryReport {
    fn outcome(&self, sent: SentReport) -> ChangeOutcome {
        let (root, have, needed) = (self.root, self.dealt.len(), self.threshold);
        let what = match self.recovered {
            true => format!("root {root} is recovered: all new custodians have their shares"),
            false => format!("{have} of {needed} holders dealt to the new custodians; submit more answers"),
        };
        let wrong = self.answers.iter().filter(|answer| answer.problem.is_some()).count();
        let is_in_vain = wrong > 0 && wrong == self.answers.len();
        let advice = "None of these answers counts. If they are for another root, name its request with --request";
        ChangeOutcome::with_own_status(sent, what)
            .lines(self.answers.iter().map(|answer| format!("  {}", answer.describe())))
            .lines(is_in_vain.then_some(advice))
            .unreached()
            .facts(self)
            .bad_if(is_in_vain || (wrong > 0 && !self.recovered))
    }
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::tenant::{RecoverySet, RootCommittee};

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::document::TestDocument;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;
    use crate::text::Render as _;
    use crate::text::view::{Detail, View};

    /// Returns a live root with one committee.
    fn root(id: RootId) -> Root {
        let committee = RootCommittee {
            spec: CommitteeSpec { members: Vec::new(), threshold: 2, faults: 0 },
            public: None,
            epoch: 0,
            since: None,
            holders: BTreeSet::new(),
            past: Vec::new(),
            before: None,
            specs: Vec::new(),
            handovers: Vec::new(),
            moving: BTreeSet::new(),
            frozen: false,
            erased: BTreeSet::new(),
            accused: Vec::new(),
            attempt: None,
            attested: BTreeSet::new(),
            claims: Vec::new(),
            conflict: false,
        };
        let (hardware, replaced_by, retired, ends_versions, erase_after) = Default::default();
        Root { id, committees: vec![committee], hardware, live: true, replaced_by, retired, ends_versions, erase_after }
    }

    #[test]
    fn holders_without_shares_are_not_chosen() {
        let (tenant, id) = (TestDocument::tenant(1), RootId::from_bytes([2; 32]));
        let (mut state, holders) = (tenant.state().clone(), HolderSet { root: id, threshold: 2, holders: Vec::new() });
        let set = RecoverySet { holders, named: WallTime(0), dealt: Vec::new(), drills: Vec::new() };
        state.roots.insert(id, root(id));
        state.recovery_sets.insert(id.into(), set);
        assert!(state.newest_recovery_set(&id).is_some());
        assert!(newest_dealt_set(&tenant.document, &state, &id).is_none());
    }

    #[test]
    fn recoveries() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let request = |sent, request| {
            let warnings = ["the loss of aws/a alone keeps revocations pending".to_owned()];
            requested(sent, StatementId::from_bytes([6; 32]), (2, &names(&["dan", "eve", "fay"])), request, &warnings)
        };
        let waits = sent("reshare-root", StatementStatus::Waits { have: 1, required: 2 });
        assert_matches("root-recover-proposed", &request(waits, None));
        let effective = sent("reshare-root", StatementStatus::Effective);
        assert_matches("root-recover-request", &request(effective, Some("recover.request")));
        let holders = HolderSet { root: RootId::from_bytes([2; 32]), threshold: 2, holders: Vec::new() };
        assert_matches("root-recover-repeated", &recovered(&holders, StatementId::from_bytes([6; 32])));

        let answer = |holder: &str, problem: Option<&str>| AnswerReport {
            holder: holder.into(),
            problem: problem.map(str::to_owned),
        };
        let report = |dealt: &[&str], recovered: bool| RecoveryReport {
            root: RootId::from_bytes([2; 32]),
            answers: vec![
                answer("dan", None),
                answer("eve", (!recovered).then_some("the answer is for another request")),
            ],
            dealt: names(dealt),
            threshold: 2,
            recovered,
        };
        let dealt = || sent("deal-for-recovery", StatementStatus::Effective);
        assert_matches("root-recover-waits", &report(&["dan"], false).outcome(dealt()));
        assert_matches("root-recover", &report(&["dan", "eve"], true).outcome(dealt()));
    }

    #[test]
    fn answers_for_another_root_are_no_success_if_this_one_is_recovered() {
        let answers = vec![AnswerReport { holder: "dan".into(), problem: Some("it is for another request".into()) }];
        let root = RootId::from_bytes([2; 32]);
        let report = RecoveryReport { root, answers, dealt: Vec::new(), threshold: 2, recovered: true };
        let outcome = report.outcome(SentReport::default());
        assert!(outcome.is_bad() && outcome.text(&View { width: None, detail: Detail::Summary }).contains("--request"));
    }
}
