//! The progress of `keymesh node replace`: what is done, and who has to do what next.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use crate::text::Render;
use crate::text::format::list_words;
use crate::text::view::View;

/// A fact that the command cannot check, so that the user has to confirm it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Readiness {
    Machines,
    Tenants,
}

/// Formats the option that confirms it.
impl fmt::Display for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Machines => "--machines-ready",
            Self::Tenants => "--tenants-ready",
        })
    }
}

/// The result of `keymesh node replace`.
#[derive(Debug, Default, Serialize)]
pub struct HandoverReport {
    /// The names of the nodes that leave.
    pub leaving: Vec<String>,
    /// The steps that are done, and for each document the first one that is not.
    pub steps: Vec<Step>,
    /// True if all steps are done, so that nothing depends on these nodes.
    pub may_be_erased: bool,
    pub warnings: Vec<String>,
    /// The command with which everyone continues.
    pub command: String,
    /// Advice for the time after the last step.
    pub afterwards: Vec<String>,
    /// The confirmations that blocked steps need.
    #[serde(skip)]
    pub(crate) unconfirmed: BTreeSet<Readiness>,
}

/// One step in the mesh or in a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The name of the mesh or tenant, with its kind.
    pub document: String,
    pub what: String,
    #[serde(flatten)]
    pub state: StepState,
}

/// The state of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum StepState {
    Done,
    /// This many of these people have to run the command.
    Signatures {
        of: Vec<String>,
        missing: usize,
    },
    /// The nodes continue automatically.
    Nodes {
        why: String,
    },
    /// Someone has to do something else first.
    Blocked {
        why: String,
    },
}

impl Step {
    pub(crate) fn text(&self) -> String {
        let line = |mark: &str| format!("{mark}  {}: {}", self.document, self.what);
        let why = match &self.state {
            StepState::Done => return line("done "),
            StepState::Signatures { of, missing } if *missing >= of.len() => {
                format!("{} must run the command", list_words(of))
            }
            StepState::Signatures { of, missing } => format!("{missing} of {} must run the command", list_words(of)),
            StepState::Nodes { why } | StepState::Blocked { why } => why.clone(),
        };
        format!("{}\n       {why}", line("WAITS"))
    }
}

impl Render for HandoverReport {
    fn text(&self, _: &View) -> String {
        let mut lines: Vec<String> = self.steps.iter().map(Step::text).collect();
        lines.extend(self.warnings.iter().map(|warning| format!("WARNING: {warning}")));
        let leaving = list_words(&self.leaving);
        if self.may_be_erased {
            lines.push("\nAfterwards:".to_owned());
            lines.extend(self.afterwards.iter().map(|advice| format!("  - {advice}")));
            lines.push(format!("\n{leaving} may be erased"));
        } else {
            // The field `command` lacks these options, so that a script that repeats it confirms nothing.
            let options: String = self.unconfirmed.iter().map(|option| format!(" {option}")).collect();
            let when = if options.is_empty() { "" } else { ", ONLY AFTER the work above is done" };
            lines.push(format!(
                "\nNot finished: do not stop or erase {leaving}. To continue{when}:\n  {}{options}",
                self.command
            ));
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.may_be_erased
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::words;

    #[test]
    fn an_unfinished_and_a_finished_replacement() {
        let step = |document: &str, what: &str, state| Step { document: document.into(), what: what.into(), state };
        let mut report = HandoverReport {
            leaving: words(&["n3"]),
            steps: vec![
                step("mesh demo", "admit n4", StepState::Done),
                step("tenant acme", "place it on n4", StepState::Signatures { of: words(&["bob", "cem"]), missing: 1 }),
                step("tenant bank", "displace n3", StepState::Nodes { why: "the voters are confirming it".into() }),
                step("tenant shop", "read it", StepState::Blocked { why: "start one of its nodes".into() }),
            ],
            command: "keymesh node replace n3 --with n4".into(),
            ..HandoverReport::default()
        };
        assert!(report.is_bad());
        assert_matches("node-replace-waits", &report);
        report.steps.truncate(1);
        (report.may_be_erased, report.afterwards) = (true, words(&["rotate keys"]));
        assert_matches("node-replace", &report);
    }

    #[test]
    fn the_next_command_has_the_option_that_a_step_needs() {
        let state = StepState::Blocked { why: "a node's error that ends with --tenants-ready".into() };
        let steps = vec![Step { document: "tenant acme".into(), what: "displace n3".into(), state }; 2];
        let (command, unconfirmed) = ("keymesh node replace n3".into(), [Readiness::Machines].into());
        let report = HandoverReport { steps, command, unconfirmed, ..HandoverReport::default() };
        let text = report.text(&View { width: None, detail: crate::text::view::Detail::Summary });
        assert!(text.ends_with("is done:\n  keymesh node replace n3 --machines-ready"), "{text}");
    }
}
