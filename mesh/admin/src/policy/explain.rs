//! Explains why an instance gets a key or not, and what would change that.
//!
//! The result is the nodes' own decision ([`outlook_for_client`]), combined with earlier releases in their audit logs. If it
//! depends on facts that are known only when the request is made, the output names them. For a refusal in the audit
//! log, the output explains the refused request, and notes whether policies have changed since.

use std::collections::BTreeSet;

use keymesh_advisor::access::{Machines, clients_for, heirs};
use keymesh_advisor::fleets::former_members;
use keymesh_advisor::outlook::{ApprovalLogs, MissingApprovals, Outlook, denied_by, outlook_for_client};
use keymesh_advisor::policy::draft::{Draft, with_drafts};
use keymesh_advisor::policy::explain::{Change, Explanation, PolicyAnswer, PolicyExplanation};
use keymesh_entries::excerpts::machines::{Holder, MachineExcerpt, RevocationExcerpt};
use keymesh_entries::instances::is_spelt_like;
use keymesh_mesh::policy::{Policy, PolicyRequest};
use keymesh_mesh::release::RefusalReason;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Root, RootState};
use keymesh_wire::audit::{AuditRecord, Outcome};
use keymesh_wire::body::{KeyState, Scope};
use keymesh_wire::ids::{KeyId, NodeId, StatementId};
use keymesh_wire::reason::Reason;
use serde::Serialize;

use super::approval_logs;
use super::evaluation_context::{DraftFile, DraftSource, EvaluationContext};
use super::render::way;
use super::requests::Requests;
use crate::error::AdminError;
use crate::session::audit_log::placed_doors;
use crate::session::clock;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::names;
use crate::session::partial_tenant::excerpts::{Undecided, VerifiedProposal};
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::text::Render;
use crate::text::format::{count, list_words, printable};
use crate::text::ids::short;
use crate::text::names::{key_path, scope_path};
use crate::text::one_of::OneOf;
use crate::text::time::moment;
use crate::text::view::View;

/// Maximum number of audit records that are searched for a refusal.
const MAX_SEARCHED: usize = 10_000;

const RENEWS: &str =
    "its membership has ended; this result assumes that it renews, which its agent tries when it starts";

/// An explanation with advice.
struct Answer {
    /// The result, as a word for JSON.
    kind: &'static str,
    /// The reasons.
    why: Vec<String>,
    /// Changes that would lead to another result.
    next: Vec<String>,
    explanation: Option<Explanation>,
    /// Other facts with which the policies would permit the release.
    ways: Vec<Vec<Change>>,
    is_counted: bool,
}

impl Answer {
    fn new(kind: &'static str, why: String, next: impl IntoIterator<Item = String>) -> Self {
        Self {
            kind,
            why: vec![why],
            next: next.into_iter().collect(),
            explanation: None,
            ways: Vec::new(),
            is_counted: false,
        }
    }
}

/// The result if the audit logs contain no refusal to explain.
#[derive(Debug, Serialize)]
pub struct NoRefusal {
    instance: String,
    /// Always 0.
    refusals: usize,
    /// Names the nodes whose logs are missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

/// The reasons why an instance gets a key or not.
#[derive(Debug, Serialize)]
pub struct AccessExplanation {
    instance: String,
    key: KeyId,
    key_path: String,
    permitted: bool,
    /// The result, as a word.
    because: &'static str,
    /// True if the result assumes that the machine renews its ended membership.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    must_renew: bool,
    /// True if the custodians have to count approvals for it.
    #[serde(skip)]
    pub(crate) is_counted: bool,
    why: Vec<String>,
    /// Changes that would lead to another result.
    next: Vec<String>,
    policies: Option<Vec<PolicyExplanation>>,
    /// Other facts with which the policies would permit the release.
    ways: Vec<Vec<Change>>,
    /// The refusal to explain, if the user asked about the last one.
    audited: Option<AuditRecord>,
    /// The name of the node that refused it.
    #[serde(skip)]
    refused_by: Option<String>,
}

/// Explains why an instance gets a key or not; without a key, why it was last refused. A gateway asks for a `client`.
pub fn access(
    env: &Env,
    machine: &str,
    key: Option<&str>,
    client: Option<String>,
    draft: &DraftSource,
) -> Result<OneOf<AccessExplanation, NoRefusal>, AdminError> {
    let mut part = PartialTenant::of_document(connect::tenant_document(env, None, NodeSelection::All)?);
    let draft: Vec<DraftFile> = draft.read(part.tenant())?.into_iter().collect();
    let machine = part.machine(&instance(excerpts::whole(part.tenant())?, machine)?)?;
    access_of(env, &mut part, &machine, key, client, &draft)
}

/// Like [`access`], for a machine that was found in a tenant.
pub(crate) fn access_of(
    env: &Env,
    part: &mut PartialTenant,
    machine: &MachineExcerpt,
    key: Option<&str>,
    client: Option<String>,
    draft: &[DraftFile],
) -> Result<OneOf<AccessExplanation, NoRefusal>, AdminError> {
    let (id, tenant) = (machine.instance.clone(), part.tenant().id());
    let doors = placed_doors(env, part.tenant(), part.doors());
    let (key, audited) = match key {
        Some(key) => (part.find_key(key)?, None),
        None => {
            let requests = Requests::read(env, &doors, tenant, Some(&id), MAX_SEARCHED)?;
            let last = requests.records.iter().rev().find(|record| record.outcome == Outcome::Refused);
            let Some((record, key)) = last.and_then(|record| Some((record.clone(), record.key?))) else {
                let report = NoRefusal { instance: id, refusals: 0, note: requests.note() };
                return Ok(OneOf::Other(report));
            };
            part.load_ids(&[key].into())?;
            (key, Some(record))
        }
    };
    let client = client.or(audited.as_ref().and_then(|record| record.client.clone()));
    part.load_clients()?;
    let (policies, undecided) = (part.policies()?, part.undecided()?);
    let in_force = EvaluationContext::of_view(part.view(machine), policies, clock::best(env));
    let mut context = if draft.is_empty() { in_force } else { in_force.with(draft) };
    let machines = with_assumptions(part, &context, machine, key)?;
    let access = machine.holders.first().map(|holder| machines.access(holder.agent, key, &ApprovalLogs::default()));
    let (must_renew, is_heir) =
        access.as_ref().map_or((false, false), |access| (access.must_renew, access.must_inherit));
    let mut machine = machine.clone();
    if must_renew {
        context.view = machines.view;
        machine.holders.iter_mut().for_each(|holder| holder.until = None);
    }
    // A gateway asks only for its clients.
    let client = client.or_else(|| {
        let agent = machine.holders.first().filter(|_| audited.is_none())?.agent;
        access?.clients.into_iter().chain(clients_for(context.tenant(), agent, key).map(str::to_owned)).next()
    });
    (context.names, context.client) = (names::principal_names(env, part.tenant()), client);
    let audit_facts = AuditFacts {
        logs: approval_logs::read(env, &doors, context.tenant(), Some(key)),
        audited: audited.clone(),
        last: &|| {
            let requests = Requests::read(env, &doors, tenant, Some(&id), MAX_SEARCHED).ok()?;
            requests.records.into_iter().rev().find(|record| record.key == Some(key))
        },
    };
    let mut answer = answer(&context, &machine, key, &audit_facts, &undecided);
    answer.why.extend(
        context.client.iter().map(|client| printable(&format!("the machine asks as a gateway, for client {client}"))),
    );
    answer.why.extend(must_renew.then(|| RENEWS.to_owned()));
    let rule = is_heir.then(|| heirs(context.tenant(), &key)).flatten();
    answer.why.extend(rule.map(|rule| format!("it can get the key without admins: {rule}")));
    Ok(OneOf::Usual(AccessExplanation { must_renew, ..AccessExplanation::new(&context, id, key, audited, answer) }))
}

/// Returns the machines with this one's renewal and inheritance, if these can matter. Excerpts show neither.
fn with_assumptions(
    part: &PartialTenant,
    context: &EvaluationContext,
    machine: &MachineExcerpt,
    key: KeyId,
) -> Result<Machines, AdminError> {
    let owner = context.tenant().keys.get(&key).and_then(|key| key.owner.as_deref());
    let can_matter = |holder: &Holder| {
        let may_inherit =
            owner.is_some_and(|owner| owner.launcher == holder.facts.launched_by && !owner.is(&holder.facts));
        holder.facts.fleet().is_some() && (may_inherit || holder.end(context.now).is_some())
    };
    if machine.first_revocation().is_some() || !machine.holders.iter().any(can_matter) {
        return Ok(Machines::present(&context.view, context.now));
    }
    excerpts::whole(part.tenant())?;
    let machines = Machines::with_renewals(&context.view, [machine.instance.as_str()], context.now);
    Ok(machines.with_heirs(key).unwrap_or(machines))
}

/// Information from the audit logs.
struct AuditFacts<'a> {
    /// The number of times that nodes used approvals.
    logs: ApprovalLogs,
    /// The refusal to explain, if the user asked about the last one.
    audited: Option<AuditRecord>,
    /// Reads the instance's last request for the key.
    last: &'a dyn Fn() -> Option<AuditRecord>,
}

/// Finds the instance that the user named.
fn instance(tenant: &TenantState, text: &str) -> Result<String, AdminError> {
    let text = text.trim();
    let former = former_members(tenant, text);
    match super::instances(tenant, text).into_iter().chain(&former).collect::<Vec<_>>().as_slice() {
        [(id, _)] => Ok((*id).clone()),
        [] if text.starts_with("aws:") => Ok(text.to_lowercase()),
        [] => {
            let near = tenant.enrolments.keys().find(|id| is_spelt_like(id, text));
            let near = near.map(|id| format!("did you mean {id}? ")).unwrap_or_default();
            Err(AdminError::not_found("instance", text, format!("the enrolled instances of tenant {}", tenant.name))
                .hint(format!(
                    "{near}see `keymesh instance list`. An instance that never enrolled gets no key: it needs a ticket \
                     (`keymesh ticket issue`) and `keymesh-agent enrol`"
                )))
        }
        several => Err(AdminError::ambiguous("instance", text, several.iter().map(|(id, _)| (*id).clone()).collect())),
    }
}

/// Evaluates a request like a node, and explains the result.
fn answer(
    context: &EvaluationContext,
    machine: &MachineExcerpt,
    key: KeyId,
    audit_facts: &AuditFacts<'_>,
    undecided: &Undecided,
) -> Answer {
    let (tenant, id) = (context.tenant(), machine.instance.as_str());
    let root = tenant.keys.get(&key).and_then(|key| tenant.keyrings.get(&key.keyring)).map(|ring| ring.root);
    let enrol = || {
        format!(
            "keymesh ticket issue --instance {id} --as LAUNCHER-KEY --out launch.ticket; on the machine: keymesh-agent enrol --ticket launch.ticket"
        )
    };
    let Some(&votes) = machine.votes.iter().max() else {
        return Answer::new(
            "not-enrolled",
            "the instance has never enrolled".to_owned(),
            [format!("enrol it: {}", enrol())],
        );
    };
    let holder = machine.holders.iter().find(|holder| Some(holder.root) == root).or(machine.holders.first());
    let Some(claim) = holder else {
        let why = match machine.votes.as_slice() {
            [_, _, ..] => "several agent keys claim to be this instance, and none has enough votes".to_owned(),
            _ => format!("its enrolment is incomplete: {} voted for it, which is too few", count(votes, "custodian")),
        };
        let next = [
            "check that the custodians are running: keymesh status".to_owned(),
            format!("repeat the enrolment: {}", enrol()),
        ];
        return Answer::new("not-enrolled", why, next);
    };
    let client = context.client.as_deref();
    let mut outlook = outlook_for_client(&context.view, claim.agent, client, key, context.now, &audit_facts.logs);
    claim.add_exclusion(&mut outlook, context.now);
    let halt = tenant.keys.get(&key).and_then(|key| tenant.halt_of(&key.keyring, context.now));
    let mut answer = match (&outlook.refused, halt) {
        (None, Some(halt)) => Answer::new(
            "halted",
            format!("admins halted key releases ({})", printable(&halt.reason)),
            tenant.halts.iter().filter(|(_, one)| one.statement == halt.statement).map(|(scope, _)| {
                let option = if *scope == Scope::Tenant {
                    String::new()
                } else {
                    format!(" --scope {}", scope_path(tenant, scope))
                };
                format!("the end of the halt (keymesh halt status); once its reason is gone: keymesh halt lift{option}")
            }),
        ),
        (None, None) => by_receipt(context, claim, key, &outlook, audit_facts),
        (Some(RefusalReason::Policy(_)), _) => by_policy(context, claim, key, &outlook, audit_facts, undecided),
        (Some(other), _) => by_state(context, id, claim, key, other, &enrol()),
    };
    // An admin who wants to lift a revocation has to know whether the policies also refuse.
    if answer.explanation.is_none() {
        answer.explanation = explained(context, claim, key, true, &outlook);
        let policies = answer.explanation.as_ref().filter(|explanation| !explanation.allowed);
        if let Some(explanation) = policies {
            answer.why.push(format!("the policies refuse it, too: {}", context.short(explanation)));
        }
    }
    Answer { is_counted: outlook.is_counted, ..answer }
}

/// Explains the policies' decision on a request with the valid approvals, and with or without a receipt.
fn explained(
    context: &EvaluationContext,
    claim: &Holder,
    key: KeyId,
    receipt: bool,
    outlook: &Outlook,
) -> Option<Explanation> {
    let approvals = outlook.missing.map_or(outlook.approvals, |missing| missing.have);
    context.ask(&key, &claim.facts, |scopes, request| {
        context.explainer.explain(scopes, &PolicyRequest { approvals, receipt, ..*request })
    })
}

/// Explains a key that nodes release for a volume. Policies can still refuse it to services, whose requests have no
/// receipt.
fn by_receipt(
    context: &EvaluationContext,
    claim: &Holder,
    key: KeyId,
    outlook: &Outlook,
    audit_facts: &AuditFacts<'_>,
) -> Answer {
    let is_rolled_back = |last: &AuditRecord| last.cause() == Some(Reason::RolledBack);
    if audit_facts.audited.as_ref().is_some_and(is_rolled_back) {
        let why = "the machine showed an older state of its volume than before, as after restoring a snapshot. Its next request \
                   is permitted only if it continues from the newest state";
        let next = format!(
            "if you restored it on purpose, accept the machine: keymesh instance accept {} --as KEYFILE",
            claim.facts.instance
        );
        return Answer::new("depends", why.to_owned(), [next]);
    }
    match &outlook.without_receipt {
        None => return permitted(context, claim, key, outlook),
        Some(RefusalReason::Held) => {
            let why = "nodes found a copy of another volume of this machine. Until an admin decides, only volumes that nodes have seen \
                       before get this key";
            let next = format!(
                "see what was found: keymesh instance list; then `keymesh instance accept {}` or `reject`",
                claim.facts.instance
            );
            return Answer::new("depends", why.to_owned(), [next]);
        }
        Some(_) => {}
    }
    let last = audit_facts.audited.clone().or_else(audit_facts.last);
    let without = || explained(context, claim, key, false, outlook);
    match last {
        Some(last) if last.outcome == Outcome::Refused && last.receipt.is_none() => {
            let explanation = without();
            let mut why = explanation.as_ref().map(|explanation| context.long(explanation)).unwrap_or_default();
            why.push(
                "the machine's last request for this key had no receipt: only requests for a volume do, not \
                 `keymesh-agent key get` and `key load`"
                    .to_owned(),
            );
            let next = vec![
                "a request for a volume that the key opens, such as `keymesh-agent volume unlock`".to_owned(),
                "an exception for this key in the policy, such as `unless { context.receipt || resource in Keyring::\"ring_…\" }`"
                    .to_owned(),
            ];
            Answer { kind: "receipt", why, next, explanation, ways: Vec::new(), is_counted: false }
        }
        // The last request contained a valid receipt.
        Some(last) if last.outcome == Outcome::Allowed && last.receipt.is_some() => {
            let mut answer = permitted(context, claim, key, outlook);
            answer.why.push(
                "for its volume, like the last time: a policy needs the volume's next receipt. Services do not get the key"
                    .to_owned(),
            );
            answer
        }
        _ => {
            let explanation = without();
            let refused = explanation.as_ref().map(|explanation| context.short(explanation)).unwrap_or_default();
            let why = vec![
                "a request for a volume is permitted if it shows the volume's next receipt. Only the first volume under a key \
                 has receipts that count"
                    .to_owned(),
                format!("any other request, such as `keymesh-agent key get`, is refused: {refused}"),
            ];
            Answer { kind: "depends", why, next: Vec::new(), explanation, ways: Vec::new(), is_counted: false }
        }
    }
}

fn permitted(context: &EvaluationContext, claim: &Holder, key: KeyId, outlook: &Outlook) -> Answer {
    let explanation = explained(context, claim, key, true, outlook);
    let mut why = explanation.as_ref().map(|explanation| context.long(explanation)).unwrap_or_default();
    why.extend(used_up(context, outlook));
    let borrowed = context.tenant().keys.get(&key).filter(|key| !key.is_owned_by(&claim.facts));
    let loan = borrowed.and_then(|key| key.loan_to(&claim.facts)).filter(|until| context.now < *until);
    why.extend(loan.map(|until| format!("admins have lent it the key until {}", moment(until))));
    if outlook.is_for_one_request {
        why.push("only the request that waits is approved; the next one needs new approvals".to_owned());
    }
    let next = match context.draft() {
        Some((path, scope)) => format!(
            "This is the result with the draft. To set it: keymesh policy set {} --file {} --as KEYFILE",
            scope_path(context.tenant(), scope),
            path.display()
        ),
        None => format!(
            "If it still does not get the key, check the nodes' logs: keymesh audit --instance {}, keymesh status",
            claim.facts.instance
        ),
    };
    Answer { kind: "permitted", why, next: vec![next], explanation, ways: Vec::new(), is_counted: false }
}

/// Names the nodes on which approvals are used up, and those for which it is unknown.
fn used_up(context: &EvaluationContext, outlook: &Outlook) -> Vec<String> {
    let at = |nodes: &BTreeSet<NodeId>, what: &str| {
        (!nodes.is_empty()).then(|| format!("{what} {}", list_words(&context.names.sorted(nodes))))
    };
    let used_up = at(&outlook.used_up, "approvals are used up on");
    used_up
        .into_iter()
        .chain(at(&outlook.unknown, "whether approvals are used up is unknown without the audit log of"))
        .collect()
}

/// Explains the approvers' denials of a release, and the approvals that are missing.
fn approvals(
    context: &EvaluationContext,
    claim: &Holder,
    key: KeyId,
    missing: MissingApprovals,
) -> (Vec<String>, String) {
    let denied = context.names.list(&denied_by(context.tenant(), claim.agent, key, context.now));
    let why = (!denied.is_empty())
        .then(|| format!("{} denied the release; until that ends, approvals have no effect", list_words(&denied)));
    let MissingApprovals { have, required } = missing;
    let machine = claim.facts.instance.rsplit(':').next().unwrap_or_default();
    let first = if denied.is_empty() { "" } else { "the end of the denial, and then " };
    let next = format!(
        "{first}{} ({have} of {required} count), once the machine has asked again: keymesh approval approve {machine} --as \
         KEYFILE",
        count(required - have, "further approval")
    );
    (why.into_iter().collect(), next)
}

fn by_policy(
    context: &EvaluationContext,
    claim: &Holder,
    key: KeyId,
    outlook: &Outlook,
    audit_facts: &AuditFacts<'_>,
    undecided: &Undecided,
) -> Answer {
    let explanation = explained(context, claim, key, true, outlook);
    let Some(explanation) = explanation else {
        return Answer::new("policy", "the key's keyring does not exist".to_owned(), []);
    };
    let ways = context.ask(&key, &claim.facts, |scopes, request| context.explainer.counterfactuals(scopes, request));
    let ways = ways.unwrap_or_default();
    let mut why = context.long(&explanation);
    why.extend(used_up(context, outlook));
    let mut next: Vec<String> = Vec::new();
    if let Some((owner, assign)) = super::owners::if_assigned(context, &claim.facts, &key) {
        why.push(owner);
        next.extend(assign);
    }
    if let Some(missing) = outlook.missing {
        let (denied, approve) = approvals(context, claim, key, missing);
        why.extend(denied);
        next.push(approve);
    }
    next.extend(ways.iter().map(|changes| format!("a machine with {}", way(changes))));
    next.extend(proposals(context, claim, key, audit_facts, undecided));
    let says = |wanted: fn(&PolicyAnswer) -> bool| explanation.policies.iter().find(|policy| wanted(&policy.says));
    let set = |scope: &Scope| {
        let path = scope_path(context.tenant(), scope);
        format!("try it with `keymesh policy check {path} --file FILE`, then `keymesh policy set {path} --file FILE`")
    };
    next.push(if let Some(policy) = says(|says| matches!(says, PolicyAnswer::Unreadable(_))) {
        format!(
            "a newer version of keymesh here and on the nodes, or another text instead of {}: {}",
            context.policy(policy),
            set(&policy.scope)
        )
    } else if let Some(policy) = says(|says| matches!(says, PolicyAnswer::Fails(_))) {
        format!("a text without that error instead of {}: {}", context.policy(policy), set(&policy.scope))
    } else if let Some(policy) = says(|says| *says == PolicyAnswer::Forbids) {
        format!(
            "an exception in {}, such as `unless {{ … }}` after the forbid: {}",
            context.policy(policy),
            set(&policy.scope)
        )
    } else if let Some(policy) = says(|says| *says == PolicyAnswer::Permits) {
        let path = scope_path(context.tenant(), &policy.scope);
        format!(
            "one policy that replaces both; `keymesh policy diff {path}` shows how they differ; {}",
            set(&policy.scope)
        )
    } else if let Some(policy) = says(|says| *says == PolicyAnswer::Unmarked) {
        format!("`@shared` before that permit, if its machines may get the keys of others: {}", set(&policy.scope))
    } else if let Some((policy, _)) = explanation.nearest().first() {
        format!("a permit for this machine in {}: {}", context.policy(policy), set(&policy.scope))
    } else {
        let scope = explanation.policies.first().map(|policy| policy.scope);
        let namespace = || {
            let keyring = context.tenant().keys.get(&key).and_then(|key| context.tenant().keyrings.get(&key.keyring));
            keyring.map(|keyring| Scope::Namespace(keyring.namespace))
        };
        format!("a policy with a permit: {}", set(&scope.or_else(namespace).unwrap_or(Scope::Tenant)))
    });
    // If all refusing nodes lack their logs, nothing is known about the approvals.
    let kind = if outlook.unknown.is_empty() { "policy" } else { "depends" };
    Answer { kind, why, next, explanation: Some(explanation), ways, is_counted: false }
}

/// Returns pending policies that would permit the release.
fn proposals(
    context: &EvaluationContext,
    claim: &Holder,
    key: KeyId,
    audit_facts: &AuditFacts<'_>,
    undecided: &Undecided,
) -> Vec<String> {
    let mut waiting: Vec<_> = undecided.policies().collect();
    // The others wait only for a block, or a later policy is in force.
    waiting.retain(|(one, _)| context.origin(&one.pending.statement).is_none() && one.order.later.is_empty());
    waiting.sort_by_key(|(one, new)| (new.scope, one.statement.time(), one.pending.statement));
    let helps = waiting.into_iter().filter(|(_, new)| {
        let Ok(policy) = Policy::parse(&new.text) else { return false };
        let after = with_drafts(&context.view, &[Draft { scope: new.scope, text: new.text.clone(), policy }]);
        let client = context.client.as_deref();
        outlook_for_client(&after, claim.agent, client, key, context.now, &audit_facts.logs).refused.is_none()
    });
    let lines = helps.map(|(VerifiedProposal { pending, .. }, _)| {
        format!(
            "the proposed policy {} of {} ({} of {} agreed): keymesh approve {} --as KEYFILE",
            short(&pending.statement),
            context.names.name(&pending.author),
            pending.persons.len(),
            pending.required,
            pending.statement
        )
    });
    lines.collect()
}

fn by_state(
    context: &EvaluationContext,
    id: &str,
    claim: &Holder,
    key: KeyId,
    refused: &RefusalReason,
    enrol: &str,
) -> Answer {
    let path = key_path(context.tenant(), &key);
    // Nodes of the first release cannot lift revocations.
    let once_final = match context.tenant().block {
        0 => ", as soon as the tenant's rights are final (`keymesh tenant show` says when)",
        _ => "",
    };
    let erasure = context.tenant().keys.get(&key).and_then(|key| key.erase_after);
    let is_too_late = erasure.is_some_and(|time| !context.tenant().can_cancel_erasure(time, context.now));
    match refused {
        RefusalReason::MembershipEnded { .. }
        | RefusalReason::NoProof
        | RefusalReason::InvalidProof(_)
        | RefusalReason::KeyOfClients => {
            Answer::new(refused.cause().code(), refused.to_string(), [refused.cause().remedy().to_owned()])
        }
        RefusalReason::Revoked { statement, reason } | RefusalReason::FleetRevoked { statement, reason, .. } => {
            let denial = claim.revocation.as_ref();
            let by =
                denial.map(|denial| format!(" by {} at {}", context.names.name(&denial.author), moment(denial.time)));
            let what = denial.map_or_else(|| "it".to_owned(), RevocationExcerpt::subject_words);
            let why =
                format!("{what} was revoked{} ({}): {}", by.unwrap_or_default(), short(statement), printable(reason));
            let lift = format!(
                "if that was a mistake, lift the revocation{once_final}: keymesh revocation lift {} --as KEYFILE",
                short(statement)
            );
            let replace = format!(
                "if only its agent was revoked, after a reinstallation: `keymesh agent replace {id}` admits the new one; \
                 `keymesh pending` shows whether that waits for other admins"
            );
            let is_alone = matches!(refused, RefusalReason::Revoked { .. });
            Answer::new("revoked", why, [lift].into_iter().chain(is_alone.then_some(replace)))
        }
        RefusalReason::Held => {
            let why = "two machines used its agent's key, or its disk was rolled back; an admin has to decide first";
            Answer::new(
                "held",
                why.to_owned(),
                [
                    format!(
                        "if it is one machine, such as after restoring a snapshot: keymesh instance accept {id} --as KEYFILE"
                    ),
                    format!("if one of them is a copy: keymesh instance reject {id} --as KEYFILE"),
                ],
            )
        }
        RefusalReason::Restored { .. } => {
            let next = "each of them runs, where the key was used: keymesh backup resubmit --as KEYFILE";
            Answer::new("restored", refused.to_string(), [next.to_owned()])
        }
        RefusalReason::State(KeyState::Destroyed) if is_too_late => {
            let rescue = "`keymesh-rescue` can get it from a backup from before its erasure".to_owned();
            Answer::new("key-state", "the key is destroyed, and it is too late to cancel that".to_owned(), [rescue])
        }
        RefusalReason::State(state) => {
            let (what, next) = by_key_state(*state, &path, once_final);
            Answer::new("key-state", format!("the key is {what}; no machine gets it"), next)
        }
        RefusalReason::Expired { since } => {
            let why = format!("the key expired at {}; machines that have it keep it", moment(*since));
            let postpone = format!("if it is still needed: keymesh key expire {path} --on DATE --as KEYFILE");
            Answer::new("expired", why, [postpone])
        }
        RefusalReason::OtherRoot { root } => {
            let why = format!("the custodians of root {root}, which guards this key, have not bound the instance");
            Answer::new("other-root", why, [format!("enrol it again: {enrol}")])
        }
        RefusalReason::OtherScope { launcher_scope } if claim.facts.fleet().is_some() => {
            let why = format!(
                "its fleet had the scope {} when it first enrolled",
                scope_path(context.tenant(), launcher_scope)
            );
            Answer::new(
                "launcher-scope",
                why,
                ["a new machine, after `keymesh fleet add FLEET --scope PATH`".to_owned()],
            )
        }
        RefusalReason::OtherScope { launcher_scope } => {
            let place = scope_path(context.tenant(), launcher_scope);
            let launcher = printable(&claim.facts.launched_by);
            let why =
                format!("its launcher {launcher} could start machines only for {place}, so it gets no other keys");
            Answer::new(
                "launcher-scope",
                why,
                [
                    format!("a new agent key: keymesh agent revoke {} --reason TEXT --as KEYFILE", claim.agent),
                    format!("then, with the key of a launcher for {path}: {enrol}"),
                ],
            )
        }
        RefusalReason::NoClient { .. } => {
            let list = "see which clients are registered for which machines: keymesh client list".to_owned();
            Answer::new("no-client", refused.to_string(), [list])
        }
        RefusalReason::OnlyForClients => {
            let add = "register a client of this gateway: keymesh client add --help".to_owned();
            let audit = "if it has one, see why its requests are refused: keymesh audit --client NAME".to_owned();
            Answer::new("only-for-clients", refused.to_string(), [add, audit])
        }
        RefusalReason::NotBound => {
            let why =
                format!("its agent's key {} is also bound to another instance, so it counts for neither", claim.agent);
            Answer::new(
                "not-enrolled",
                why,
                [
                    format!("a new agent key: keymesh agent revoke {} --reason TEXT --as KEYFILE", claim.agent),
                    format!("then {enrol}"),
                ],
            )
        }
        RefusalReason::NoVersion => {
            let rotate = format!("add one: keymesh key rotate {path} --as KEYFILE");
            Answer::new("no-version", "the key has no version".to_owned(), [rotate])
        }
        RefusalReason::NoLessee => {
            let why = "no node of the tenant may hold leases, which keys of leased keyrings need".to_owned();
            Answer::new("unserved", why, ["use a node that may: keymesh tenant place NODE --as KEYFILE".to_owned()])
        }
        RefusalReason::NoCustodians { root } => {
            let (tenant, next) = (context.tenant(), ["see its state: keymesh root status".to_owned()]);
            let is_open =
                |old: &Root| tenant.root_state(old, |node| !tenant.nodes.contains_key(node)) == RootState::Open;
            let has_older = tenant.keys.get(&key).is_some_and(|key| {
                let mut kept =
                    key.versions.iter().filter(|version| !tenant.has_version_ended(key, version, context.now));
                kept.any(|version| {
                    tenant.replaced_root_of(key, version).is_some_and(|old| old.id != *root && is_open(old))
                })
            });
            let why = match keymesh_advisor::situation::is_lost(tenant, root) {
                true => format!("root {root}, which guards this key, is lost"),
                false => format!("too few custodians of root {root}, which guards this key, can open it"),
            };
            match has_older {
                true => Answer::new("depends", format!("{why}; only versions under an earlier root open"), next),
                false => Answer::new("unserved", why, next),
            }
        }
        other @ (RefusalReason::NotServed
        | RefusalReason::NoKey
        | RefusalReason::NoKeyring
        | RefusalReason::NoQuote { .. }
        | RefusalReason::InvalidQuote(_)
        | RefusalReason::Unprepared
        | RefusalReason::Policy(_)) => {
            Answer::new("other", other.to_string(), [format!("keymesh audit --instance {id}")])
        }
    }
}

fn after_theft() -> String {
    "if a stolen key did this, remove it, then: keymesh revocation lift --by NAME --deactivations".to_owned()
}

/// Describes the state of a key that is not released, and how to continue. `once_final` limits when that is possible.
fn by_key_state(state: KeyState, path: &str, once_final: &str) -> (&'static str, Vec<String>) {
    match state {
        KeyState::Active => ("active", Vec::new()),
        KeyState::Suspended => {
            ("suspended", vec![format!("resume it{once_final}: keymesh key resume {path} --as KEYFILE")])
        }
        KeyState::Deactivated => (
            "permanently deactivated",
            vec!["another key: keymesh key create PATH --as KEYFILE".to_owned(), after_theft()],
        ),
        KeyState::Compromised => (
            "permanently marked as compromised",
            vec!["a new key, and re-encrypt the data: keymesh key create PATH --as KEYFILE".to_owned(), after_theft()],
        ),
        KeyState::Destroyed => (
            "being destroyed",
            vec![format!(
                "cancel that, before it is erased{once_final}: keymesh key destroy {path} \
                 --cancel --as KEYFILE"
            )],
        ),
    }
}

impl AccessExplanation {
    /// Returns the key if the policies refuse it.
    pub(crate) fn refused_by_policy(&self) -> Option<KeyId> {
        (self.because == "policy").then_some(self.key)
    }

    pub(crate) fn key(&self) -> KeyId {
        self.key
    }

    pub(crate) fn is_permitted(&self) -> bool {
        self.permitted
    }

    /// Withdraws the assumption that the machine renews, because it ran and did not.
    pub(crate) fn note_failed_renewal(&mut self) {
        if std::mem::take(&mut self.must_renew) {
            let ended = Reason::MembershipEnded;
            self.why.retain(|why| why != RENEWS);
            self.add_obstacle("membership-ended", vec![ended.problem().to_owned()], vec![ended.remedy().to_owned()]);
        }
    }

    /// Adds lines that do not change the result.
    pub(crate) fn add_notes(&mut self, notes: Vec<String>) {
        self.why.extend(notes);
    }

    /// Replaces the advice, because a request of the machine waits for a decision.
    pub(crate) fn await_decision(&mut self, why: Vec<String>, next: Vec<String>) {
        self.why.extend(why);
        self.next = next;
    }

    /// Adds an obstacle that the tenant's rules do not show. It becomes the result, unless these refuse the request.
    pub(crate) fn add_obstacle(&mut self, because: &'static str, mut why: Vec<String>, mut next: Vec<String>) {
        if self.permitted {
            self.next.clear();
        }
        if self.permitted || self.because == "depends" {
            (self.permitted, self.because) = (false, because);
            std::mem::swap(&mut self.why, &mut why);
            std::mem::swap(&mut self.next, &mut next);
        }
        self.why.append(&mut why);
        self.next.append(&mut next);
    }

    fn new(context: &EvaluationContext, id: String, key: KeyId, audited: Option<AuditRecord>, answer: Answer) -> Self {
        let Answer { kind, why, next, explanation, ways, is_counted } = answer;
        Self {
            instance: id,
            key,
            key_path: key_path(context.tenant(), &key),
            permitted: kind == "permitted",
            because: kind,
            must_renew: false,
            is_counted,
            why,
            next,
            policies: explanation.map(|explanation| explanation.policies),
            ways,
            refused_by: audited.as_ref().map(|record| context.names.name(&record.node)),
            audited,
        }
    }

    /// Returns true if a policy that decided at that time is no longer in force.
    fn is_outdated(&self, decided: &[StatementId]) -> bool {
        let now: Vec<StatementId> = self.policies.iter().flatten().map(|policy| policy.statement).collect();
        decided.iter().any(|statement| !now.contains(statement))
    }
}

impl Render for AccessExplanation {
    fn text(&self, _: &View) -> String {
        let Self { instance, key_path, permitted, .. } = self;
        let mut lines = Vec::new();
        if let Some((record, node)) = self.audited.as_ref().zip(self.refused_by.as_ref()) {
            let reason = record.reason.as_deref().map(|reason| format!(": {}", printable(reason))).unwrap_or_default();
            lines.push(format!("{key_path} was refused at {} by {node}{reason}", moment(record.time)));
            if *permitted {
                lines.push("It would be released now.".to_owned());
            } else if self.is_outdated(&record.policies) {
                lines.push("Policies have changed since. The current result is:".to_owned());
            }
        }
        let word = match self.because {
            "permitted" => "PERMITTED",
            "depends" => "DEPENDS",
            "unavailable" => "UNAVAILABLE",
            _ => "REFUSED",
        };
        lines.push(format!("{word} {instance} {key_path}"));
        lines.extend(self.why.iter().map(|why| format!("  {why}")));
        if !self.next.is_empty() && !permitted {
            lines.push("What would change it:".to_owned());
        }
        lines.extend(self.next.iter().map(|next| if *permitted { next.clone() } else { format!("  - {next}") }));
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.permitted
    }
}

impl Render for NoRefusal {
    fn text(&self, _: &View) -> String {
        let Self { instance, note, .. } = self;
        let note = note.as_ref().map(|note| format!("\n{note}")).unwrap_or_default();
        format!("no refusal of {instance} is on record; name a key to see whether the instance would get it{note}")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::policy::explain::{Condition, Fact, Rule};
    use keymesh_wire::audit::AuditKind;
    use keymesh_wire::ids::RequestId;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn explanations() {
        let instance = || "aws:123456789012:i-0abc".to_owned();
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([6; 16]));
        let time = WallTime(1_790_000_000_000);
        let mut record = AuditRecord::new(AuditKind::Release, Outcome::Refused, time, node, request);
        record.policies = vec![StatementId::from_bytes([4; 32])];
        let zone = Fact { name: "zone".into(), value: "aws/eu-west-1b".into() };
        let text = "context.zone == \"aws/eu-west-1a\"".into();
        let condition = Condition { line: 2, text, holds: false, facts: vec![zone] };
        let rule = Rule {
            name: "permit 1".into(),
            line: 1,
            permits: true,
            is_for_owners: false,
            applies: false,
            conditions: vec![condition],
        };
        let policy = PolicyExplanation {
            scope: Scope::Tenant,
            statement: StatementId::from_bytes([5; 32]),
            says: PolicyAnswer::Nothing,
            rules: vec![rule],
        };
        let report = AccessExplanation {
            instance: instance(),
            key: KeyId::from_bytes([7; 32]),
            key_path: "payments/disks/web".into(),
            permitted: false,
            because: "policy",
            must_renew: false,
            is_counted: false,
            why: vec!["permit 1 does not apply".into()],
            next: vec!["a machine with zone aws/eu-west-1a".into()],
            policies: Some(vec![policy]),
            ways: vec![vec![Change { fact: "zone", to: Some("aws/eu-west-1a".into()) }]],
            audited: Some(record),
            refused_by: Some("n1".into()),
        };
        assert_matches("policy-explain", &report);
        let report = AccessExplanation {
            permitted: true,
            because: "permitted",
            policies: None,
            ways: Vec::new(),
            audited: None,
            refused_by: None,
            ..report
        };
        assert_matches("policy-explain-permitted", &report);
        let mut report = report;
        report.add_obstacle("unavailable", vec!["n2 is missing".into()], vec!["start it".into()]);
        report.add_obstacle("halted", vec!["a halt".into()], Vec::new());
        assert_eq!((report.permitted, report.because), (false, "unavailable"));
        assert!(report.why[0] == "n2 is missing" && report.next == ["start it"], "{report:?}");
        assert_matches("policy-explain-no-refusal", &NoRefusal { instance: instance(), refusals: 0, note: None });
    }
}
