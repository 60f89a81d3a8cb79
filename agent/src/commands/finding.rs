//! The result of one check of a machine. `doctor` lists all of them, and other commands stop at those that concern them.

use std::fmt;

use serde::Serialize;

use super::failure::{Failure, Status};

/// The subject of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub enum Check {
    Configuration,
    Names,
    Nodes,
    Clock,
    Metadata,
    Evidence,
    Fleet,
    Cryptsetup,
    Volumes,
    Disks,
    Initramfs,
    BootLoader,
    Root,
}

impl From<Check> for &str {
    fn from(check: Check) -> Self {
        match check {
            Check::Configuration => "configuration",
            Check::Names => "names",
            Check::Nodes => "nodes",
            Check::Clock => "clock",
            Check::Metadata => "metadata",
            Check::Evidence => "evidence",
            Check::Fleet => "fleet",
            Check::Cryptsetup => "cryptsetup",
            Check::Volumes => "volumes",
            Check::Disks => "disks",
            Check::Initramfs => "initramfs",
            Check::BootLoader => "boot-loader",
            Check::Root => "root",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Ok,
    /// The check is impossible here, or does not apply.
    NotChecked,
    /// The machine works as it is used now, but a reserve or a further use is missing.
    Warning,
    Problem,
}

#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    pub check: Check,
    pub verdict: Verdict,
    pub text: String,
    /// Present for each warning and problem.
    pub remedy: Option<String>,
}

impl Check {
    pub fn ok(self, text: impl ToString) -> Finding {
        Finding { check: self, verdict: Verdict::Ok, text: text.to_string(), remedy: None }
    }

    pub fn not_checked(self, why: impl ToString) -> Finding {
        Finding { verdict: Verdict::NotChecked, ..self.ok(why) }
    }

    pub fn problem(self, text: impl ToString, remedy: impl ToString) -> Finding {
        Finding { verdict: Verdict::Problem, remedy: Some(remedy.to_string()), ..self.ok(text) }
    }

    pub fn warning(self, text: impl ToString, remedy: impl ToString) -> Finding {
        Finding { verdict: Verdict::Warning, ..self.problem(text, remedy) }
    }
}

impl Finding {
    pub fn is_problem(&self) -> bool {
        self.verdict == Verdict::Problem
    }

    /// Turns a problem into a warning unless it `matters` for this machine.
    pub fn warning_unless(self, matters: bool) -> Self {
        if self.is_problem() && !matters { Self { verdict: Verdict::Warning, ..self } } else { self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "; {remedy}"))
    }
}

/// Returns the texts of all findings that are not ok.
pub fn warnings(findings: &[Finding]) -> Vec<String> {
    findings.iter().filter(|finding| finding.verdict != Verdict::Ok).map(Finding::to_string).collect()
}

/// Fails with this status if there are problems. Otherwise, returns the warnings.
pub fn require(findings: &[Finding], status: Status) -> Result<Vec<String>, Failure> {
    let problems: Vec<String> = findings.iter().filter(|found| found.is_problem()).map(Finding::to_string).collect();
    if problems.is_empty() { Ok(warnings(findings)) } else { Err(Failure::new(status, problems.join("\n"))) }
}
