//! Releases that wait for approval, and the decisions of approvers.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use keymesh_advisor::proposal::NO_REQUEST;
use keymesh_mesh::evidence::forms::provider_of;
use keymesh_wire::body::{InstanceFacts, Verdict};
use keymesh_wire::entries::{Anomaly, AwaitedEntry, DecisionEntry};
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::text::Render;
use crate::text::format::{count, joined, list_words};
use crate::text::names::Names;
use crate::text::table::Table;
use crate::text::time::{as_moment, moment};
use crate::text::view::View;
use crate::text::words::machine;

/// The result of `keymesh approval list`.
#[derive(Debug, Serialize)]
pub struct ApprovalList {
    pub waiting: Vec<WaitingRelease>,
    /// The latest decisions, the newest first.
    pub decisions: Vec<Decision>,
    /// Nodes that did not answer, and why. Machines may wait there, too.
    pub not_reached: BTreeMap<String, String>,
    /// The time of the report.
    #[serde(skip)]
    pub now: WallTime,
}

/// A release that waits for approval.
#[derive(Debug, Clone, Serialize)]
pub struct WaitingRelease {
    /// The agent's key.
    pub agent: PrincipalId,
    pub key: KeyId,
    pub path: String,
    /// The facts about the machine that custodians verified.
    pub facts: InstanceFacts,
    pub approvals: usize,
    /// The number of approvals that it needs, if the nodes reported it.
    pub required: Option<usize>,
    #[serde(serialize_with = "as_moment")]
    pub since: WallTime,
}

impl WaitingRelease {
    pub fn of(entry: &AwaitedEntry, path: String) -> Self {
        let AwaitedEntry { agent, key, facts, approvals, required, since, .. } = entry.clone();
        Self { agent, key, path, facts, approvals, required, since }
    }
}

/// The result of `keymesh approval show`.
#[derive(Debug, Serialize)]
pub struct InstanceApprovals {
    /// The facts about the machine that custodians verified, if it waits.
    pub facts: Option<InstanceFacts>,
    /// The agent's key.
    pub agent: Option<PrincipalId>,
    /// The keys for which it waits.
    pub requests: Vec<ApprovalRequest>,
    /// All decisions about it, the newest first.
    pub decisions: Vec<Decision>,
    /// Nodes that did not answer, and why. The machine may also wait there.
    #[serde(skip)]
    pub not_reached: BTreeMap<String, String>,
    /// The time of the report.
    #[serde(skip)]
    pub now: WallTime,
}

/// A machine's request for a key, with the decisions on it.
#[derive(Debug, Clone, Serialize)]
pub struct ApprovalRequest {
    #[serde(skip)]
    pub agent: PrincipalId,
    pub key: KeyId,
    #[serde(skip)]
    pub path: String,
    #[serde(serialize_with = "as_moment")]
    pub since: WallTime,
    /// The names of what is unusual about it.
    pub unusual: Vec<String>,
    pub approvals: usize,
    /// The number of approvals that it needs, if the nodes reported it.
    pub required: Option<usize>,
    pub decisions: Vec<Decision>,
}

impl ApprovalRequest {
    pub fn of(entry: &AwaitedEntry, path: String, decisions: Vec<Decision>) -> Self {
        let AwaitedEntry { agent, key, approvals, required, since, unusual, .. } = entry.clone();
        Self { agent, key, path, since, unusual, approvals, required, decisions }
    }
}

/// A decision of an approver.
#[derive(Debug, Clone, Serialize)]
pub struct Decision {
    pub statement: StatementId,
    pub approver: PrincipalId,
    pub approver_name: String,
    pub agent: PrincipalId,
    pub instance: Option<String>,
    pub key: KeyId,
    pub path: String,
    pub verdict: Verdict,
    #[serde(serialize_with = "as_moment")]
    pub time: WallTime,
    #[serde(serialize_with = "as_moment")]
    pub until: WallTime,
    /// The number of openings that it permits, if limited.
    pub uses: Option<u32>,
    /// The number of these that are used up.
    pub used: Option<u32>,
    /// True if the same approver has decided again since.
    pub replaced: bool,
    /// True if it counts: it has not ended, and the approver still has the role. Only the list of approvals has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_effect: Option<bool>,
    /// The only request that it permits, identified by the hash of the agent's receipt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<BlobHash>,
}

impl Decision {
    pub fn of(entry: &DecisionEntry, names: &Names, path: String) -> Self {
        Self {
            statement: entry.statement,
            approver: entry.approver,
            approver_name: names.name(&entry.approver),
            agent: entry.agent,
            instance: entry.instance.clone(),
            key: entry.key,
            path,
            verdict: entry.verdict,
            time: entry.time,
            until: entry.until,
            uses: entry.uses,
            used: entry.used,
            replaced: entry.replaced,
            in_effect: entry.in_effect,
            request: entry.request,
        }
    }
}

/// Number of decisions in the text. The JSON contains all that nodes return.
const MAX_LISTED: usize = 20;

impl Render for ApprovalList {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["INSTANCE", "KEY", "ZONE", "LAUNCHED BY", "ASKED", "APPROVED"]);
        for one in &self.waiting {
            table.row([
                machine(&one.facts.instance).to_owned(),
                one.path.clone(),
                one.facts.zone.clone(),
                one.facts.launched_by.clone(),
                view.distance(self.now, one.since),
                approved(one.approvals, one.required),
            ]);
        }
        let mut text = table.text(view, "nothing waits for approval");
        let is_approved = |one: &&WaitingRelease| one.required.is_some_and(|required| one.approvals >= required);
        let approved: BTreeSet<&str> =
            self.waiting.iter().filter(is_approved).map(|one| machine(&one.facts.instance)).collect();
        if !approved.is_empty() {
            let machines = list_words(&approved.into_iter().map(str::to_owned).collect::<Vec<_>>());
            text.push_str(&format!(
                "\nnote: enough people approved {machines}; the key follows with the machine's next request, once enough \
                 custodians can count it (keymesh status)"
            ));
        }
        if !self.decisions.is_empty() {
            let agents = view.ids(self.decisions.iter().map(|decision| decision.agent));
            let mut table = Table::new(["INSTANCE", "KEY", "DECISION"]);
            for decision in self.decisions.iter().take(MAX_LISTED) {
                let instance = decision.instance.as_deref().map(|id| machine(id).to_owned());
                let instance = instance.unwrap_or_else(|| agents.show(&decision.agent));
                table.row([instance, decision.path.clone(), decision.describe(self.now)]);
            }
            text.push_str(&format!("\n\nLast decisions:\n{}", table.text(view, "")));
        }
        text.push_str(&silent_note(&self.not_reached));
        text
    }
}

impl Render for InstanceApprovals {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["FACT", ""]);
        if let Some(facts) = &self.facts {
            // Only some providers sign the launch time, and a machine that joined with a ticket has no provider.
            let signs_launch = provider_of(&facts.provider).is_some_and(|provider| provider.signs_launch);
            let since = if facts.pending == WallTime(0) { String::new() } else { moment(facts.pending) };
            for (name, value) in [
                ("instance", &facts.instance),
                ("zone", &facts.zone),
                ("region", &facts.region),
                ("account", &facts.account),
                ("image", &facts.image),
                ("launched by", &facts.launched_by),
                (if signs_launch || since.is_empty() { "started" } else { "enrolled" }, &since),
            ] {
                let value = if value.is_empty() { "not attested" } else { value };
                table.row([name, value].map(str::to_owned));
            }
        }
        for request in &self.requests {
            table.row([request.path.clone(), request.describe(self.now)]);
        }
        // Decisions on keys for which the machine does not wait any more.
        let is_waiting = |decision: &Decision| {
            self.requests.iter().any(|request| (request.agent, request.key) == (decision.agent, decision.key))
        };
        for decision in self.decisions.iter().filter(|decision| !is_waiting(decision)) {
            table.row([decision.path.clone(), format!("no pending request; {}", decision.describe(self.now))]);
        }
        let doubts: BTreeSet<&str> = self.requests.iter().flat_map(ApprovalRequest::doubts).collect();
        for doubt in doubts {
            table.row(["UNUSUAL".to_owned(), doubt.to_owned()]);
        }
        format!("{}{}", table.text(view, ""), silent_note(&self.not_reached))
    }
}

impl ApprovalRequest {
    fn describe(&self, now: WallTime) -> String {
        let approved = approved(self.approvals, self.required);
        let decisions: Vec<String> = self.decisions.iter().map(|decision| decision.describe(now)).collect();
        let decisions = joined(&decisions, "; ", "no decisions yet");
        format!("requested since {}; {approved} approvals; {decisions}", moment(self.since))
    }

    /// Describes what is unusual about the request.
    fn doubts(&self) -> impl Iterator<Item = &'static str> {
        let named = Anomaly::ALL.into_iter().filter(|what| self.unusual.iter().any(|name| name == what.name()));
        named.map(Anomaly::describe)
    }
}

impl Decision {
    /// Describes it, for example `approved by lea until 2026-05-04T09:12:33Z, used for 1 of 2 openings`, or `…, for one
    /// request`.
    pub fn describe(&self, now: WallTime) -> String {
        if self.request == Some(NO_REQUEST) {
            return format!("withdrawn by {} at {}", self.approver_name, moment(self.until));
        }
        let verb = if self.verdict == Verdict::Deny { "denied" } else { "approved" };
        let state = if self.replaced {
            ", replaced since".to_owned()
        } else if self.until <= now {
            format!(", ended at {}", moment(self.until))
        } else if self.in_effect == Some(false) {
            ", without effect, because this person is no approver any more".to_owned()
        } else {
            format!(" until {}", moment(self.until))
        };
        let used = self.used.unwrap_or(0);
        let limit = match (self.request, self.uses) {
            _ if self.verdict != Verdict::Approve => String::new(),
            (Some(_), _) if used > 0 => ", for one request, which was permitted".to_owned(),
            (Some(_), _) => ", for one request".to_owned(),
            (None, Some(most)) => format!(", used for {used} of {}", count(most as usize, "opening")),
            (None, None) => String::new(),
        };
        format!("{verb} by {}{state}{limit}", self.approver_name)
    }
}

/// Formats the number of approvals, and how many are needed, if the nodes reported it.
fn approved(approvals: usize, required: Option<usize>) -> String {
    required.map_or_else(|| approvals.to_string(), |required| format!("{approvals} of {required}"))
}

/// Returns a line that names the nodes that did not answer, if any, with the reasons.
pub(crate) fn silent_note(silent: &BTreeMap<String, String>) -> String {
    let nodes: Vec<String> = silent.iter().map(|(name, why)| format!("{name} ({why})")).collect();
    let note = format!("\nnote: machines may also wait at nodes that did not answer: {}", nodes.join(", "));
    if nodes.is_empty() { String::new() } else { note }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::{NOW, before, facts, words};

    #[test]
    fn approvals() {
        let (agent, key) = (PrincipalId::from_bytes([11; 32]), KeyId::from_bytes([7; 32]));
        let waiting = AwaitedEntry {
            agent,
            key,
            facts: facts("i-0abc"),
            approvals: 1,
            required: Some(2),
            since: before(5),
            last: None,
            unusual: Vec::new(),
            receipt: None,
        };
        let lea = PrincipalId::from_bytes([13; 32]);
        let decision = DecisionEntry {
            statement: StatementId::from_bytes([5; 32]),
            approver: lea,
            agent,
            instance: Some(facts("i-0abc").instance),
            key,
            verdict: Verdict::Approve,
            time: before(4),
            until: WallTime(NOW.0 + 660_000),
            uses: Some(2),
            used: Some(1),
            replaced: false,
            in_effect: None,
            request: None,
        };
        let path = || "payments/vault/web".to_owned();
        let list = ApprovalList {
            waiting: vec![WaitingRelease::of(&waiting, path())],
            decisions: vec![Decision::of(&decision, &Names::default().with(lea, "lea".into()), path())],
            not_reached: BTreeMap::from([("n3".into(), "connection refused".into())]),
            now: NOW,
        };
        assert_matches("approval-list", &list);
        let waiting = AwaitedEntry { unusual: words(&["only-image"]), ..waiting };
        let other_key =
            Decision { path: "payments/vault/db".into(), key: KeyId::from_bytes([8; 32]), ..list.decisions[0].clone() };
        let withdrawn = Decision { request: Some(NO_REQUEST), until: before(1), ..list.decisions[0].clone() };
        assert!(withdrawn.describe(NOW).starts_with("withdrawn by lea"), "a withdrawn denial is not an approval");
        let instance = InstanceApprovals {
            facts: Some(waiting.facts.clone()),
            agent: Some(agent),
            requests: vec![ApprovalRequest::of(&waiting, path(), list.decisions.clone())],
            decisions: vec![list.decisions[0].clone(), other_key],
            not_reached: list.not_reached,
            now: NOW,
        };
        assert_matches("approval-show", &instance);
    }
}
