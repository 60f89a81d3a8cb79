//! Decides on releases for which a policy requires approval.

mod colleagues;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_client::custodian_answers::agreed;
use keymesh_client::mutant::{self, Mutant};
use keymesh_entries::approvals::WITHOUT_DECISIONS;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Approval, Body, InstanceFacts, Role, Verdict};
use keymesh_wire::entries::{AwaitedEntry, DecisionEntry, PendingApprovals};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, PrincipalId, StatementId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;
use serde_json::json;

use self::colleagues::Colleagues;
use crate::error::{AdminError, ErrorKind, without_address};
use crate::plan::{Draft, Plan};
use crate::report::approvals::{
    ApprovalList, ApprovalRequest, Decision, InstanceApprovals, NO_REQUEST, WaitingRelease,
};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::ChangeSet;
use crate::session::clock;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::{Door, Env};
use crate::session::names::principal_names;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::subject::{self, Spelling};
use crate::text::format::{count, list_words};
use crate::text::names::key_path;
use crate::text::time::moment;
use crate::warning::WarningKind;

/// Default duration of an approval: enough for a machine that boots.
pub(crate) const DEFAULT_DURATION: Millis = Millis::seconds(15 * 60);

/// The subject and the limits of a decision.
#[derive(Debug, Clone)]
pub struct DecisionRequest {
    /// The machine, by its full id or the last part of it.
    pub instance: String,
    /// The key, by path or id. Without one, the decision is about all keys for which the machine waits.
    pub key: Option<String>,
    /// The time after which the decision ends.
    pub lasts: Millis,
    /// The number of openings. Without one, an approval is for the request that waits.
    pub uses: Option<u32>,
}

/// Lists the machines that wait for approval on any node, and the latest decisions.
pub fn list(env: &Env) -> Result<ApprovalList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| list_in(env, &mut part))
}

/// Returns the known facts about a waiting machine, and the approvers' decisions.
pub fn show(env: &Env, instance: &str) -> Result<InstanceApprovals, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| show_in(env, &mut part, instance))
}

/// Approves or denies releases to a machine.
pub fn decide(env: &Env, request: &DecisionRequest, effect: Effect) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| decide_in(env, part, request, effect))
}

/// Ends the signer's decisions about a machine, for one key or for all.
pub fn withdraw(env: &Env, instance: &str, key: Option<&str>) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| withdraw_in(env, part, instance, key))
}

/// A tenant's approvals, merged from all nodes.
struct ApprovalOverview {
    /// Requests that wait on any node.
    waiting: Vec<AwaitedEntry>,
    /// Earlier requests of machines that have their keys by now.
    received: Vec<AwaitedEntry>,
    /// The latest decisions of approvers, the newest first.
    decisions: Vec<DecisionEntry>,
    /// Nodes that did not answer, and why. Machines may wait there, too.
    silent: BTreeMap<String, String>,
    /// The requests whose facts no two nodes show alike, with a node that lists them.
    unconfirmed: BTreeMap<(PrincipalId, KeyId), String>,
    /// The requests for which nodes show different receipts.
    disputed: BTreeSet<(PrincipalId, KeyId)>,
}

impl ApprovalOverview {
    fn read(env: &Env, part: &mut PartialTenant, query: Option<&str>) -> Result<Self, AdminError> {
        let mut overview = Self::query(env, part.tenant(), part.doors(), query)?;
        overview.confirm(|agent| part.facts_of(agent).unwrap_or_default());
        Ok(overview)
    }

    /// Returns an error if a short name would select the requests or decisions of several machines.
    fn ensure_one_machine(&self, name: &str) -> Result<(), AdminError> {
        let asking = self.waiting.iter().chain(&self.received).map(|entry| entry.facts.instance.clone());
        let decided = self.decisions.iter().filter_map(|decision| decision.instance.clone());
        subject::among(asking.chain(decided), name, Spelling::Whole).map(drop)
    }

    /// Like [`ApprovalOverview::read`], and loads the keys in the requests and decisions of one instance, or of all.
    fn with_keys(env: &Env, part: &mut PartialTenant, instance: Option<&str>) -> Result<Self, AdminError> {
        let overview = Self::read(env, part, None)?;
        let requests = overview.waiting.iter().chain(&overview.received);
        instance.map(|name| overview.ensure_one_machine(name)).transpose()?;
        let requests: Vec<_> = requests.filter(|entry| instance.is_none_or(|name| is_called(entry, name))).collect();
        let decisions =
            overview.decisions.iter().filter(|decision| instance.is_none_or(|name| is_about(decision, name)));
        part.load_ids(&requests.iter().map(|entry| entry.key).chain(decisions.map(|decision| decision.key)).collect())?;
        Ok(overview)
    }

    /// Takes the facts of unconfirmed requests from the tenant's enrolments, and drops those that it does not have. A node could
    /// otherwise list its own agent under the name of another machine.
    fn confirm(&mut self, mut facts_of: impl FnMut(&PrincipalId) -> Vec<InstanceFacts>) {
        for entries in [&mut self.waiting, &mut self.received] {
            entries.retain_mut(|entry| {
                let Some(node) = self.unconfirmed.get(&(entry.agent, entry.key)) else { return true };
                let mut enrolled = facts_of(&entry.agent);
                enrolled.sort_by_key(|facts| facts.instance == entry.facts.instance);
                let Some(facts) = enrolled.pop() else {
                    let what = format!("it lists a request of {}, whose machine no other node confirms", entry.agent);
                    self.silent.insert(node.clone(), what);
                    return false;
                };
                entry.facts = facts;
                true
            });
        }
    }

    fn query(env: &Env, state: &PartialState, doors: &[Door], query: Option<&str>) -> Result<Self, AdminError> {
        let (mesh, signer, tenant) = (env.mesh()?, env.signer()?, state.id());
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        let path = format!("/v1/documents/{}/approvals{query}", DocumentId::from(tenant));
        let answers = connect::query_all(env, doors, |door| {
            connect::open_session(env, door, mesh, &*signer, tenant)?.get_json::<PendingApprovals>(&path)
        });
        let (mut waiting, mut errors) = (BTreeMap::<(PrincipalId, KeyId), AwaitedEntry>::new(), Vec::new());
        let mut decisions: BTreeMap<StatementId, DecisionEntry> = BTreeMap::new();
        let mut receipts: BTreeMap<(PrincipalId, KeyId), BTreeSet<BlobHash>> = BTreeMap::new();
        let mut facts: BTreeMap<(PrincipalId, KeyId), BTreeMap<String, InstanceFacts>> = BTreeMap::new();
        let (mut received, mut answered, mut silent) = (Vec::new(), false, BTreeMap::new());
        for (door, answer) in answers {
            let releases = match answer {
                Ok(releases) => releases,
                Err(error) => {
                    // Nodes that do not hold the tenant refuse.
                    if !matches!(error.code(), Some(Code::Refused | Code::NotServedHere)) {
                        silent.insert(door.name, without_address(&error));
                    }
                    errors.push(error);
                    continue;
                }
            };
            answered = true;
            received.extend(releases.received);
            for entry in releases.waiting {
                facts.entry((entry.agent, entry.key)).or_default().insert(door.name.clone(), entry.facts.clone());
                receipts.entry((entry.agent, entry.key)).or_default().extend(entry.receipt);
                let known = waiting.entry((entry.agent, entry.key)).or_insert_with(|| entry.clone());
                known.combine(&entry);
            }
            for entry in releases.decisions {
                let known = decisions.entry(entry.statement).or_insert_with(|| entry.clone());
                known.used = known.used.max(entry.used);
                known.replaced |= entry.replaced;
                known.in_effect = known.in_effect.or(entry.in_effect);
            }
        }
        if !answered {
            let approvers = state.grants().iter().filter(|grant| grant.role == Role::Approver);
            let approvers: BTreeSet<PrincipalId> = approvers.map(|grant| grant.principal).collect();
            let approvers = principal_names(env, state).sorted(&approvers);
            return Err(match errors.iter().all(|error| error.code() == Some(Code::Refused)) {
                true => {
                    let what = "you do not have the role approver: only approvers see waiting machines";
                    AdminError::new(ErrorKind::Hidden, what).hint(format!("ask {}", list_words(&approvers)))
                }
                false => AdminError::no_node_succeeded("no node showed the machines that wait for approval", errors),
            });
        }
        let (mut unconfirmed, mut disputed) = (BTreeMap::new(), BTreeSet::new());
        for (of, entry) in &mut waiting {
            // If nodes show different receipts, it is unclear with which one the machine continues.
            let shown = receipts.remove(of).unwrap_or_default();
            entry.receipt = shown.first().copied().filter(|_| shown.len() == 1);
            disputed.extend((shown.len() > 1).then_some(*of));
            let shown = facts.remove(of).unwrap_or_default();
            let by_node = shown.iter().collect();
            match agreed(by_node, |nodes| nodes.len() >= 2 || mutant::is(Mutant::RequestNotConfirmed)) {
                Some(facts) => entry.facts = facts.clone(),
                None => unconfirmed.extend(shown.keys().next().map(|node| (*of, node.clone()))),
            }
        }
        let mut decisions: Vec<DecisionEntry> = decisions.into_values().collect();
        decisions.sort_by_key(|decision| Reverse((decision.time, decision.statement)));
        let (received, waiting) = waiting.into_values().partition(|entry| entry.is_received(&received));
        Ok(Self { waiting, received, decisions, silent, unconfirmed, disputed })
    }

    /// Returns the decisions on a request.
    fn decided(&self, request: &AwaitedEntry) -> impl Iterator<Item = &DecisionEntry> {
        let of = (request.agent, request.key);
        self.decisions.iter().filter(move |decision| (decision.agent, decision.key) == of)
    }
}

/// Returns true if a policy of the tenant may require approvals.
pub fn is_required(tenant: &PartialState) -> bool {
    keymesh_advisor::situation::reads_approvals(tenant.assume_loaded())
}

/// Returns the requests that lack approvals, and the nodes that did not answer, with the reasons.
pub(crate) fn lacking(
    env: &Env,
    part: &mut PartialTenant,
) -> Result<(Vec<AwaitedEntry>, BTreeMap<String, String>), AdminError> {
    let ApprovalOverview { waiting, silent, .. } = ApprovalOverview::read(env, part, Some(WITHOUT_DECISIONS))?;
    Ok((undecided(waiting), silent))
}

/// Returns the denials that apply now according to any node. Use them only to inform the user.
pub(crate) fn denials(env: &Env, part: &PartialTenant) -> Result<Vec<DecisionEntry>, AdminError> {
    let (mut all, now) = (ApprovalOverview::query(env, part.tenant(), part.doors(), None)?.decisions, env.now());
    all.retain(|entry| {
        entry.verdict == Verdict::Deny && !entry.replaced && entry.until > now && entry.in_effect != Some(false)
    });
    Ok(all)
}

/// Returns the agents and instances that lack approvals and have no denial, according to any node. Use them only to tell the user to look.
pub(crate) fn reported(env: &Env, part: &PartialTenant) -> Result<BTreeSet<(PrincipalId, String)>, AdminError> {
    let waiting = ApprovalOverview::query(env, part.tenant(), part.doors(), Some(WITHOUT_DECISIONS))?.waiting;
    let mut waiting = undecided(waiting);
    for denial in if waiting.is_empty() { Vec::new() } else { denials(env, part)? } {
        waiting.retain(|entry| (entry.agent, entry.key) != (denial.agent, denial.key));
    }
    Ok(waiting.into_iter().map(|entry| (entry.agent, entry.facts.instance)).collect())
}

fn undecided(mut waiting: Vec<AwaitedEntry>) -> Vec<AwaitedEntry> {
    waiting.retain(|entry| entry.required.is_none_or(|required| entry.approvals < required));
    waiting
}

fn list_in(env: &Env, part: &mut PartialTenant) -> Result<ApprovalList, AdminError> {
    let overview = ApprovalOverview::with_keys(env, part, None)?;
    let (now, names) = (clock::best(env), principal_names(env, part.tenant()));
    let path = |key| key_path(part.tenant(), key);
    let waiting = overview.waiting.iter().map(|entry| WaitingRelease::of(entry, path(&entry.key))).collect();
    let decisions = overview.decisions.iter().map(|entry| Decision::of(entry, &names, path(&entry.key))).collect();
    Ok(ApprovalList { waiting, decisions, not_reached: overview.silent, now })
}

/// Returns true if a request is from the instance that the user named.
fn is_called(entry: &AwaitedEntry, instance: &str) -> bool {
    subject::is_called(&entry.facts.instance, instance)
}

/// Returns the pending requests of an instance.
fn of_instance(waiting: Vec<AwaitedEntry>, instance: &str) -> Result<Vec<AwaitedEntry>, AdminError> {
    let found: Vec<AwaitedEntry> = waiting.into_iter().filter(|entry| is_called(entry, instance)).collect();
    let hint = "see `keymesh approval list`; nodes forget a machine 10 minutes after its last request".to_owned();
    if found.is_empty() {
        let place = "the machines that wait for approval".to_owned();
        return Err(AdminError::not_found("instance", instance, place).hint(hint));
    }
    Ok(found)
}

fn show_in(env: &Env, part: &mut PartialTenant, instance: &str) -> Result<InstanceApprovals, AdminError> {
    let overview = ApprovalOverview::with_keys(env, part, Some(instance))?;
    let (now, names) = (clock::best(env), principal_names(env, part.tenant()));
    let found = match of_instance(overview.waiting.clone(), instance) {
        Err(AdminError { kind: ErrorKind::NotFound, .. })
            if overview.decisions.iter().any(|decision| is_about(decision, instance)) =>
        {
            Vec::new()
        }
        found => found?,
    };
    let path = |key: &KeyId| key_path(part.tenant(), key);
    let decision = |entry: &DecisionEntry| Decision::of(entry, &names, path(&entry.key));
    let requests = found.iter().map(|entry| {
        let decisions = overview.decided(entry).map(decision).collect();
        ApprovalRequest::of(entry, path(&entry.key), decisions)
    });
    let requests = requests.collect();
    let decisions: Vec<Decision> =
        overview.decisions.iter().filter(|decision| is_about(decision, instance)).map(decision).collect();
    let (facts, agent) = found.first().map(|entry| (entry.facts.clone(), entry.agent)).unzip();
    let agent = agent.or(decisions.first().map(|decision| decision.agent));
    Ok(InstanceApprovals { facts, agent, requests, decisions, not_reached: overview.silent, now })
}

/// Returns true if a decision is about the instance that the user named.
fn is_about(decision: &DecisionEntry, instance: &str) -> bool {
    decision.instance.as_deref().is_some_and(|id| subject::is_called(id, instance))
}

/// The effect of a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Approves the request that waits, or the number of openings that the user named.
    Approve,
    /// Approves all requests until the end.
    ApproveAny,
    Deny,
}

/// The requests to which a decision about one key is limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct DecisionLimit {
    key: KeyId,
    /// The number of openings.
    #[serde(skip_serializing_if = "Option::is_none")]
    uses: Option<u32>,
    /// The only request, identified by the hash of the agent's receipt.
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<BlobHash>,
}

impl DecisionLimit {
    /// Returns the limit of a decision on a request that waits. `names_requests` is true if the tenant's nodes support
    /// approvals of one request.
    fn of(entry: &AwaitedEntry, effect: Effect, uses: Option<u32>, names_requests: bool) -> Self {
        let request = entry.receipt.filter(|_| names_requests && effect == Effect::Approve && uses.is_none());
        let uses = if effect == Effect::Approve && request.is_none() { uses.or(Some(1)) } else { uses };
        Self { key: entry.key, uses, request }
    }

    fn is_unlimited(&self) -> bool {
        self.uses.is_none() && self.request.is_none()
    }

    /// Describes it after the path of the key.
    fn describe(&self) -> String {
        match (self.request, self.uses) {
            (Some(_), _) => " (this request)".to_owned(),
            (None, Some(uses)) => format!(" ({})", count(uses as usize, "opening")),
            (None, None) => String::new(),
        }
    }
}

fn decide_in(env: &Env, mut part: PartialTenant, word: &DecisionRequest, effect: Effect) -> Result<Plan, AdminError> {
    let overview = ApprovalOverview::with_keys(env, &mut part, Some(&word.instance))?;
    let key = word.key.as_deref().map(|text| part.find_key(text)).transpose()?;
    let meant = requests_meant(&overview, &word.instance, key, effect)?;
    let is_disputed = |entry: &AwaitedEntry| overview.disputed.contains(&(entry.agent, entry.key));
    if effect == Effect::Approve && word.uses.is_none() && meant.iter().any(is_disputed) {
        let what =
            format!("the nodes show different requests of {}, so it is unclear which one to approve", word.instance);
        return Err(AdminError::new(ErrorKind::Refused, what).hint(
            "if the machine just restarted, try again; `--uses 1` approves its next opening, whichever that is",
        ));
    }
    let until = clock::now(env)?.plus(if word.lasts.0 == 0 { DEFAULT_DURATION } else { word.lasts });
    let verdict = if effect == Effect::Deny { Verdict::Deny } else { Verdict::Approve };
    let (names, me) = (principal_names(env, part.tenant()), env.signer()?.principal());
    let colleagues = Colleagues {
        tenant: part.tenant(),
        names: &names,
        decisions: &overview.decisions,
        me,
        machine: &word.instance,
        now: clock::now(env)?,
    };
    let (mut denials, mut other_limits) = (Vec::new(), Vec::new());
    if effect != Effect::Deny {
        if meant.iter().any(|entry| colleagues.is_launched_by_me(entry)) {
            let what = format!("your approval would not count: you launched {}, or the one who did", word.instance);
            return Err(AdminError::new(ErrorKind::Refused, what).hint("ask another approver; see `keymesh role list`"));
        }
        let mine = if effect == Effect::ApproveAny { None } else { Some(word.uses.unwrap_or(1)) };
        denials = colleagues.denials(meant.iter().map(|entry| (entry.agent, entry.key)));
        if denials.is_empty() {
            other_limits = colleagues.other_limits(&meant, mine);
        }
    }
    let mut changes = ChangeSet::on_part(env, part)?;
    let (mut paths, mut limits) = (Vec::new(), Vec::new());
    for entry in &meant {
        let tenant = changes.held.tenant();
        let limit = DecisionLimit::of(entry, effect, word.uses, tenant.is_at_level_3());
        paths.push(format!("{}{}", key_path(tenant, &entry.key), limit.describe()));
        let Some(keyring) = tenant.loaded_keys().get(&entry.key).map(|key| key.keyring) else { continue };
        let DecisionLimit { key, uses, request } = limit;
        // Only a counted opening ends after two minutes. Below level 5, custodians count none that an approval names.
        let uses = uses.or((request.is_some() && tenant.has(Rule::NAMED_OPENINGS_ARE_COUNTED)).then_some(1));
        let approval = Approval { agent: entry.agent, key, keyring, verdict, until, uses, request };
        changes.add(env, &Body::Approve(approval))?;
        limits.push(limit);
    }
    limits.retain(|limit| !limit.is_unlimited());
    if effect == Effect::Approve && word.uses.is_none() && word.lasts > DEFAULT_DURATION {
        env.warn(
            WarningKind::LimitedEffect,
            "later requests need new approvals; `--any` approves all of them until the end",
        );
    }
    let (instance, name) = (meant[0].facts.instance.clone(), word.instance.clone());
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        let outcome = decided(sent.report(), (&instance, &name), &paths, verdict, until, &limits);
        with_denials(outcome.notes(other_limits), &denials)
    }))
}

/// Adds a warning for each colleague's denial that keeps the keys from the machine.
fn with_denials(outcome: ChangeOutcome, denials: &[String]) -> ChangeOutcome {
    if denials.is_empty() { outcome } else { outcome.warnings(denials) }
}

/// Returns the requests of an instance about which to decide: those that wait, or that for the named key even if the
/// machine got it since. If none waits, a denial is about the keys that the machine got.
fn requests_meant(
    overview: &ApprovalOverview,
    instance: &str,
    key: Option<KeyId>,
    effect: Effect,
) -> Result<Vec<AwaitedEntry>, AdminError> {
    let waiting = of_instance(overview.waiting.clone(), instance);
    let received = of_instance(overview.received.clone(), instance).unwrap_or_default();
    let Some(key) = key else {
        return waiting.or_else(|error| match effect {
            _ if received.is_empty() => Err(error),
            Effect::Deny => Ok(received),
            Effect::Approve | Effect::ApproveAny => {
                let what = format!("{instance} does not wait: it got the keys that it requested");
                Err(AdminError::usage(what).hint("to approve its next request for a key, name the key with --key"))
            }
        });
    };
    let all = match waiting {
        Err(error) if received.is_empty() => return Err(error),
        waiting => waiting.unwrap_or_default().into_iter().chain(received),
    };
    let meant: Vec<AwaitedEntry> = all.filter(|entry| entry.key == key).collect();
    if meant.is_empty() {
        return Err(AdminError::usage(format!("{instance} does not wait for that key")));
    }
    Ok(meant)
}

/// Returns the outcome of `keymesh approval approve` and `keymesh approval deny`. `name` is the instance as the user typed it,
/// and `paths` are those of the keys, with their limits.
fn decided(
    sent: SentReport,
    (instance, name): (&str, &str),
    paths: &[String],
    verdict: Verdict,
    until: WallTime,
    limits: &[DecisionLimit],
) -> ChangeOutcome {
    let what = if verdict == Verdict::Approve { "approved" } else { "denied" };
    let (keys, until) = (list_words(paths), moment(until));
    ChangeOutcome::new(sent, format!("{what} {keys} for {name} until {until}"))
        .facts(json!({"instance": instance, "verdict": verdict, "until": until}))
        .facts((!limits.is_empty()).then(|| json!({ "limits": limits })))
}

/// Ends the signer's decisions about an instance by replacing them with approvals that permit nothing.
fn withdraw_in(env: &Env, mut part: PartialTenant, instance: &str, key: Option<&str>) -> Result<Plan, AdminError> {
    let overview = ApprovalOverview::with_keys(env, &mut part, Some(instance))?;
    let key = key.map(|text| part.find_key(text)).transpose()?;
    let (now, who) = (clock::now(env)?, env.signer()?.principal());
    let may_approve = |key: &KeyId| part.tenant().holds(&who, Role::Approver, part.tenant().place_of_key(key));
    let mut own = in_effect(&overview.decisions, instance, &who, now, may_approve);
    own.retain(|decision| key.is_none_or(|key| key == decision.key));
    let names = principal_names(env, part.tenant());
    let colleagues = Colleagues {
        tenant: part.tenant(),
        names: &names,
        decisions: &overview.decisions,
        me: who,
        machine: instance,
        now,
    };
    let about = overview.decisions.iter().filter(|said| is_about(said, instance));
    let about: BTreeSet<(PrincipalId, KeyId)> = about.map(|said| (said.agent, said.key)).collect();
    let denials = colleagues.denials(about.into_iter().filter(|(_, about)| key.is_none_or(|key| key == *about)));
    if own.is_empty() {
        let error = AdminError::usage(format!(
            "the latest decisions contain no approval or denial of yours that is in effect for {instance}"
        ));
        let error = error.hint(format!("see `keymesh approval show {instance}`"));
        return Err(denials.into_iter().fold(error, AdminError::hint));
    }
    let name = instance.to_owned();
    let instance = own.iter().find_map(|decision| decision.instance.clone()).unwrap_or_else(|| name.clone());
    let mut changes = ChangeSet::on_part(env, part)?;
    let mut paths = Vec::new();
    for DecisionEntry { agent, key, .. } in own {
        let tenant = changes.held.tenant();
        let Some(keyring) = tenant.loaded_keys().get(key).map(|key| key.keyring) else { continue };
        paths.push(key_path(tenant, key));
        // A node whose clock is behind does not know yet that the approval has ended. So also limit it to a request
        // that does not exist, or to one opening if the tenant does not support that.
        let request = tenant.is_at_level_3().then_some(NO_REQUEST);
        let uses = request.is_none().then_some(1);
        let verdict = Verdict::Approve;
        let ended = Approval { agent: *agent, key: *key, keyring, verdict, until: now, uses, request };
        changes.add(env, &Body::Approve(ended))?;
    }
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        with_denials(withdrawn(sent.report(), (&instance, &name), &paths), &denials)
    }))
}

/// Returns an approver's decisions about an instance that are in effect. Those about keys that it may not approve any
/// more have no effect, and it has no right to withdraw them.
fn in_effect<'d>(
    decisions: &'d [DecisionEntry],
    instance: &str,
    approver: &PrincipalId,
    now: WallTime,
    may_approve: impl Fn(&KeyId) -> bool,
) -> Vec<&'d DecisionEntry> {
    let own = decisions.iter().filter(|decision| decision.approver == *approver && is_about(decision, instance));
    own.filter(|decision| !decision.replaced && decision.until > now && may_approve(&decision.key)).collect()
}

/// Returns the outcome of `keymesh approval withdraw`.
fn withdrawn(sent: SentReport, (instance, name): (&str, &str), paths: &[String]) -> ChangeOutcome {
    ChangeOutcome::new(sent, format!("ended your decisions on {} for {name}", list_words(paths)))
        .facts(json!({"instance": instance, "keys": paths}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn decisions() {
        let (instance, paths) = (("aws:123456789012:i-0abc", "i-0abc"), ["payments/vault/web".to_owned()]);
        let sent = || sent("approve", StatementStatus::Effective);
        let decision = |verdict| decided(sent(), instance, &paths, verdict, WallTime(1_790_000_000_000), &[]);
        assert_matches("approval-approve", &decision(Verdict::Approve));
        assert_matches("approval-deny", &decision(Verdict::Deny));
        assert_matches("approval-withdraw", &withdrawn(sent(), instance, &paths));
    }

    #[test]
    fn one_node_cannot_list_an_agent_under_the_name_of_another_machine() {
        use crate::testing::values::facts;
        let (agent, key) = (|number| PrincipalId::from_bytes([number; 32]), KeyId::from_bytes([3; 32]));
        let claimed = |number| AwaitedEntry {
            agent: agent(number),
            key,
            facts: facts("i-db"),
            approvals: 0,
            required: Some(1),
            since: WallTime(1),
            last: None,
            unusual: Vec::new(),
            receipt: None,
        };
        let mut overview = ApprovalOverview {
            waiting: [1, 2].map(claimed).into(),
            received: Vec::new(),
            decisions: Vec::new(),
            silent: BTreeMap::new(),
            unconfirmed: [1, 2].map(|number| ((agent(number), key), "n1".to_owned())).into(),
            disputed: BTreeSet::new(),
        };
        overview.confirm(|asked| (*asked == agent(1)).then(|| facts("i-thief")).into_iter().collect());
        let listed: Vec<&str> = overview.waiting.iter().map(|entry| entry.facts.instance.as_str()).collect();
        assert_eq!((listed, overview.silent.contains_key("n1")), (vec!["aws:123456789012:i-thief"], true));

        // Nor can a launcher have a machine approved by giving it the short name of another one.
        let mut namesake = claimed(3);
        namesake.facts.instance = "join:i-thief".into();
        overview.waiting.push(namesake);
        assert_eq!(overview.ensure_one_machine("i-thief").map_err(|error| error.kind), Err(ErrorKind::Ambiguous));
        assert_eq!(overview.ensure_one_machine("join:i-thief"), Ok(()));
    }

    #[test]
    fn only_own_decisions_that_are_in_effect_can_be_withdrawn() {
        let (lea, agent) = (PrincipalId::from_bytes([5; 32]), PrincipalId::from_bytes([2; 32]));
        let approval = DecisionEntry {
            statement: StatementId::from_bytes([1; 32]),
            approver: lea,
            agent,
            instance: Some("join:rack-7".into()),
            key: KeyId::from_bytes([3; 32]),
            verdict: Verdict::Approve,
            time: WallTime(1),
            until: WallTime(100),
            uses: None,
            used: None,
            replaced: false,
            in_effect: None,
            request: None,
        };
        let found = |decision: &DecisionEntry, now: u64, may_approve: bool| {
            in_effect(std::slice::from_ref(decision), "rack-7", &lea, WallTime(now), |_| may_approve).len()
        };
        assert_eq!(found(&approval, 99, true), 1);
        assert_eq!(found(&DecisionEntry { verdict: Verdict::Deny, ..approval.clone() }, 99, true), 1);
        assert_eq!(found(&approval, 100, true), 0, "it has ended");
        assert_eq!(found(&approval, 99, false), 0, "lea may not approve this key any more");
        assert_eq!(found(&DecisionEntry { replaced: true, ..approval.clone() }, 99, true), 0);
        assert_eq!(found(&DecisionEntry { approver: agent, ..approval }, 99, true), 0, "another approver's");
    }

    #[test]
    fn an_approval_is_limited_to_the_waiting_request_unless_the_user_names_another_limit() {
        let waiting = |receipt| AwaitedEntry {
            agent: PrincipalId::from_bytes([2; 32]),
            key: KeyId::from_bytes([3; 32]),
            facts: InstanceFacts {
                instance: "join:rack-7".into(),
                provider: "join".into(),
                account: String::new(),
                region: String::new(),
                zone: "join".into(),
                image: String::new(),
                pending: WallTime(0),
                launched_by: "ci".into(),
                further: None,
            },
            approvals: 0,
            required: Some(1),
            since: WallTime(0),
            last: None,
            unusual: Vec::new(),
            receipt,
        };
        let receipt = Some(BlobHash::from_bytes([4; 32]));
        for (shown, effect, named, names_requests, expected) in [
            (receipt, Effect::Approve, None, true, " (this request)"),
            (receipt, Effect::Approve, None, false, " (1 opening)"),
            (None, Effect::Approve, None, true, " (1 opening)"),
            (receipt, Effect::Approve, Some(3), true, " (3 openings)"),
            (receipt, Effect::ApproveAny, None, true, ""),
            (receipt, Effect::Deny, None, true, ""),
        ] {
            let limit = DecisionLimit::of(&waiting(shown), effect, named, names_requests);
            assert_eq!(limit.describe(), expected, "{effect:?} {named:?}");
            assert_eq!(limit.is_unlimited(), expected.is_empty());
        }
    }
}
