//! The outcome of commands that sign something: the statements with their status, and what the command did.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use keymesh_wire::ids::StatementId;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::text::Render;
use crate::text::format::{count, to_json};
use crate::text::ids::short;
use crate::text::view::View;

/// The status of a statement that acts before it is final.
pub(crate) const PROVISIONAL: &str =
    "in effect, but not final until enough nodes confirm it; then check that `keymesh pending` does not list it";

/// The outcome of a command that signed something.
#[derive(Debug, Serialize)]
pub struct ChangeOutcome {
    #[serde(flatten)]
    pub sent: SentReport,
    /// What the command adds to the JSON of the statements.
    #[serde(flatten)]
    pub facts: Map<String, Value>,
    #[serde(skip)]
    text: String,
    #[serde(skip)]
    is_bad: bool,
    #[serde(skip)]
    is_pending: bool,
}

impl ChangeOutcome {
    /// Returns the outcome of statements that did `what`. The text shows the status of each, and the nodes that did not
    /// accept them.
    pub fn new(sent: SentReport, what: impl Display) -> Self {
        let text = sent.below(&what.to_string());
        Self { text, ..Self::with_own_status(sent, "") }
    }

    /// Returns an outcome whose text shows the status of the effect instead of that of the statements.
    pub fn with_own_status(sent: SentReport, text: impl Display) -> Self {
        Self { sent, facts: Map::new(), text: text.to_string(), is_bad: false, is_pending: false }
    }

    /// Adds the fields of `facts` to the JSON.
    pub fn facts(mut self, facts: impl Serialize) -> Self {
        if let Value::Object(facts) = to_json(&facts) {
            self.facts.extend(facts);
        }
        self
    }

    /// Adds a line to the text only. Scripts do not see it, so it must not be the only place of a warning.
    pub fn line(mut self, line: impl Display) -> Self {
        self.text.push_str(&format!("\n{line}"));
        self
    }

    /// Adds lines to the text.
    pub fn lines(self, lines: impl IntoIterator<Item = impl Display>) -> Self {
        lines.into_iter().fold(self, Self::line)
    }

    /// Adds lines to the text, and to the list `notes` in the JSON.
    pub(crate) fn notes(self, notes: impl IntoIterator<Item = impl Display>) -> Self {
        notes.into_iter().fold(self, |mut outcome, note| {
            if let Value::Array(all) = outcome.facts.entry("notes").or_insert_with(|| json!([])) {
                all.push(note.to_string().trim_start().into());
            }
            outcome.line(note)
        })
    }

    /// Adds a line for each node that did not accept the statements.
    pub fn unreached(self) -> Self {
        let unreached = self.sent.unreached();
        self.lines(unreached)
    }

    /// Adds warnings to the text and to the JSON.
    pub fn warnings(self, warnings: &[String]) -> Self {
        let lines = warnings.iter().map(|warning| format!("WARNING: {warning}"));
        self.lines(lines).facts(json!({ "warnings": warnings }))
    }

    /// Returns the warnings and notes, for a command that includes this one as a step.
    pub(crate) fn remarks(&self) -> impl Iterator<Item = &str> {
        ["warnings", "notes"]
            .into_iter()
            .filter_map(|key| self.facts.get(key)?.as_array())
            .flatten()
            .filter_map(Value::as_str)
    }

    /// Returns true if f + 1 nodes have acknowledged the change, or all nodes that the options name.
    pub fn is_confirmed(&self) -> bool {
        self.sent.unconfirmed.is_none()
    }

    /// Returns the text, which is the same for every reader.
    pub(crate) fn as_text(&self) -> &str {
        &self.text
    }

    /// Adds a value for programs.
    pub fn with<T>(self, value: T) -> Outcome<T> {
        Outcome { value, change: self }
    }

    /// Marks the outcome as a problem if `bad`, so that the exit status is 1.
    pub fn bad_if(self, bad: bool) -> Self {
        Self { is_bad: bad, ..self }
    }

    /// Marks a denial that too few custodians have, so that the exit status is 7.
    pub(crate) fn pending_if(self, is_pending: bool) -> Self {
        Self { is_pending, ..self }
    }
}

impl Render for ChangeOutcome {
    fn text(&self, _: &View) -> String {
        self.text.clone()
    }

    fn is_bad(&self) -> bool {
        self.is_bad
    }

    fn is_pending(&self) -> bool {
        self.is_pending
    }
}

/// The outcome of an operation, with what it created.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Outcome<T> {
    #[serde(skip)]
    pub value: T,
    #[serde(flatten)]
    pub change: ChangeOutcome,
}

impl<T> Render for Outcome<T> {
    fn text(&self, view: &View) -> String {
        self.change.text(view)
    }

    fn is_bad(&self) -> bool {
        self.change.is_bad
    }

    fn is_pending(&self) -> bool {
        self.change.is_pending
    }
}

/// Sent statements, as part of the report of the command that signed them.
#[derive(Debug, Clone, Default, Serialize)]
pub struct SentReport {
    pub statements: Vec<SentStatement>,
    /// The names of the nodes that accepted them.
    pub accepted_by: Vec<String>,
    /// The nodes that did not, and why.
    pub not_reached: BTreeMap<String, String>,
    /// Set if too few nodes acknowledged them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<Unconfirmed>,
}

/// Too few nodes have acknowledged a change. If they are dishonest or fail, it is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Unconfirmed {
    pub acknowledged: usize,
    pub needed: usize,
}

impl Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, needed } = self;
        write!(
            f,
            "this change is unconfirmed: {acknowledged} of the {needed} necessary nodes acknowledged it. When more nodes answer, \
             check that it is in effect"
        )
    }
}

/// A sent statement.
#[derive(Debug, Clone, Serialize)]
pub struct SentStatement {
    pub statement: StatementId,
    pub kind: &'static str,
    #[serde(flatten)]
    pub status: StatementStatus,
    /// True if it acts, but can need another endorsement until it is final.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub provisional: bool,
    /// Set if the statement is an equal proposal that was pending before.
    #[serde(flatten)]
    pub supported: Option<SupportedProposal>,
}

/// An equal proposal that a command found instead of proposing the same. The command endorsed it if it was pending.
#[derive(Debug, Clone, Serialize)]
pub struct SupportedProposal {
    /// The name of its author.
    pub proposed_by: String,
    /// The signer's endorsement. Absent if the signer proposed or endorsed it before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endorsement: Option<StatementId>,
    /// True if the signer is its author.
    #[serde(skip)]
    pub is_own: bool,
    /// The number of admins who support it, and the number that it needs.
    #[serde(skip)]
    pub support: (usize, usize),
}

/// The status of a statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(into = "StatusFields")]
pub enum StatementStatus {
    /// It is in effect.
    Effective,
    /// It needs more endorsements.
    Waits {
        /// Admins who agreed, including the author.
        have: usize,
        /// Admins who have to agree.
        required: usize,
    },
    /// Enough admins agreed, and the document's voters are about to make it final.
    Agreed,
    /// It has no authority.
    Void,
}

impl StatementStatus {
    /// Returns the number of endorsements that the statement still needs.
    pub fn missing_endorsements(&self) -> usize {
        match self {
            Self::Waits { have, required } => required.saturating_sub(*have),
            Self::Effective | Self::Agreed | Self::Void => 0,
        }
    }

    /// Describes the status, and what to do about it. The command has the complete id, because scripts need that.
    pub fn describe(&self, id: &StatementId) -> String {
        match self {
            Self::Effective => "in effect".to_owned(),
            Self::Waits { have, required } => format!(
                "{have} of {required} agreed, {} missing: keymesh approve {id} --as KEYFILE",
                count(self.missing_endorsements(), "endorsement")
            ),
            Self::Agreed => "agreed; in effect as soon as enough nodes confirm it (keymesh status)".to_owned(),
            Self::Void => "not valid".to_owned(),
        }
    }
}

/// The fields of a [`StatementStatus`] in JSON.
#[derive(Debug, Default, Serialize)]
struct StatusFields {
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    waits_for: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    have: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    required: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_endorsements: Option<usize>,
}

impl From<StatementStatus> for StatusFields {
    fn from(status: StatementStatus) -> Self {
        let missing_endorsements = Some(status.missing_endorsements());
        match status {
            StatementStatus::Effective => Self { state: "effective", missing_endorsements, ..Self::default() },
            StatementStatus::Waits { have, required } => Self {
                state: "waits",
                have: Some(have),
                required: Some(required),
                missing_endorsements,
                ..Self::default()
            },
            StatementStatus::Agreed => {
                Self { state: "waits", waits_for: Some("custodians"), missing_endorsements, ..Self::default() }
            }
            StatementStatus::Void => Self { state: "void", ..Self::default() },
        }
    }
}

impl SentReport {
    /// Returns `what` with a line below it for each statement, and for each node that did not accept them.
    pub fn below(&self, what: &str) -> String {
        let waiting = self.statements.iter().filter(|sent| sent.status.missing_endorsements() > 0).count();
        let together = (waiting > 1).then(|| "  others can agree to all of these at once: keymesh approve".to_owned());
        self.listed(what, SentStatement::describe, together)
    }

    /// Like [`SentReport::below`], but does not advise to endorse the statements that wait.
    pub(crate) fn below_without_advice(&self, what: &str) -> String {
        let status = |sent: &SentStatement| match sent.status {
            StatementStatus::Waits { have, required } => format!("{have} of {required} agreed"),
            _ => sent.describe(),
        };
        self.listed(what, status, None)
    }

    fn listed(&self, what: &str, status: impl Fn(&SentStatement) -> String, advice: Option<String>) -> String {
        let line = |sent: &SentStatement| format!("  {} {}: {}", sent.kind, short(&sent.statement), status(sent));
        let lines = self.statements.iter().map(line).chain(advice).chain(self.unreached());
        std::iter::once(what.to_owned()).chain(lines).collect::<Vec<_>>().join("\n")
    }

    /// A line for each node that did not accept the statements.
    pub fn unreached(&self) -> Vec<String> {
        unreached(&self.not_reached).collect()
    }

    /// Returns true if all statements are in effect.
    pub fn is_effective(&self) -> bool {
        self.statements.iter().all(|sent| sent.status == StatementStatus::Effective)
    }

    /// Returns the verb for what the statements do: `is`, or `is proposed to be` while they are not in effect.
    pub(crate) fn verb(&self) -> &'static str {
        if self.is_effective() { "is" } else { "is proposed to be" }
    }
}

/// Returns a line for each node that lacks a statement, with the reason.
pub fn unreached(nodes: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    nodes.iter().map(|(node, why)| format!("  not at {node}: {why}"))
}

impl SentStatement {
    fn describe(&self) -> String {
        let status = if self.provisional { PROVISIONAL.to_owned() } else { self.status.describe(&self.statement) };
        let Some(SupportedProposal { proposed_by, endorsement, is_own, support: (have, required) }) = &self.supported
        else {
            return status;
        };
        let known = match (is_own, endorsement) {
            (true, _) => "you proposed the same before".to_owned(),
            (false, Some(_)) => format!("{proposed_by} proposed the same; endorsed it"),
            (false, None) if self.status == StatementStatus::Effective => format!("{proposed_by} proposed the same"),
            (false, None) => format!("{proposed_by} proposed the same, and you endorsed it before"),
        };
        match self.status {
            // The admins may have changed since it took effect.
            StatementStatus::Effective if have < required => format!("{known}: {status}"),
            StatementStatus::Effective => format!("{known}: {have} of {required} agreed, {status}"),
            StatementStatus::Agreed => format!("{known}: {have} of {required} {status}"),
            StatementStatus::Waits { .. } | StatementStatus::Void => format!("{known}: {status}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn sent_statements() {
        let status = |status| sent("create-key", status).statements;
        let statements = [
            StatementStatus::Effective,
            StatementStatus::Waits { have: 1, required: 3 },
            StatementStatus::Agreed,
            StatementStatus::Void,
        ];
        let sent = SentReport {
            statements: statements.into_iter().flat_map(status).collect(),
            accepted_by: vec!["n1".into(), "n2".into()],
            not_reached: BTreeMap::from([("n3".into(), "no answer".into())]),
            unconfirmed: None,
        };
        assert_matches("sent-statements", &ChangeOutcome::new(sent, "done").facts(json!({"number": 1, "none": null})));
    }

    #[test]
    fn a_supported_proposal_is_described_with_its_author() {
        let described = |is_own, endorsement, status| {
            let support = (2, 2);
            let supported = Some(SupportedProposal { proposed_by: "bob".into(), endorsement, is_own, support });
            let mut sent = sent("grant", status);
            sent.statements[0].supported = supported;
            sent
        };
        let endorsement = Some(StatementId::from_bytes([6; 32]));
        let line = |sent: &SentReport| sent.statements[0].describe();
        let endorsed = described(false, endorsement, StatementStatus::Effective);
        let json = serde_json::to_value(&endorsed.statements[0]).expect("JSON");
        assert_eq!((&json["proposed_by"], &json["state"]), (&json!("bob"), &json!("effective")));
        assert_eq!(json["endorsement"], json!(endorsement));
        let mut repeated = described(false, None, StatementStatus::Effective);
        repeated.statements[0].supported.as_mut().expect("set").support = (1, 3);
        assert!(!line(&repeated).contains("1 of 3"), "{}", line(&repeated));
        let waits = StatementStatus::Waits { have: 2, required: 3 };
        assert_snapshot!(
            "supported-proposals",
            line(&endorsed),
            line(&described(true, None, waits)),
            line(&described(false, None, StatementStatus::Agreed)),
            line(&described(false, None, StatementStatus::Effective))
        );
    }
}
