//! Finds permits for machines with encrypted memory that prove little.
//!
//! Encrypted memory protects a key only from software outside of the machine. Unless a permit also names the firmware
//! and the image, the cloud can run its own software inside.

use std::collections::BTreeSet;

use cedar_policy::Effect;
use keymesh_mesh::evidence::PARAVISOR;
use keymesh_mesh::evidence::snp::LAUNCH;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::policy::facts::MEMORY_ENCRYPTED;
use keymesh_wire::body::EvidenceKind;
use serde_json::Value;

use super::{Finding, Rule};
use crate::policy::reading::{Reading, attribute, texts};

/// For each way to get quotes, the registers that identify the firmware with the host's ACPI code, the unified kernel image,
/// and what was passed to the kernel: Intel TDX, Azure's paravisor, and AMD SEV-SNP.
const NEEDED: [&[&str]; 3] = [
    &["mrtd", "rtmr0", "rtmr1", "rtmr2"],
    &[PARAVISOR, "paravisor-pcr4", "paravisor-pcr9", "paravisor-pcr12"],
    &[LAUNCH],
];

/// Maximum number of ways that are tracked for one condition. More are merged, which can only add warnings.
const MAX_WAYS: usize = 64;

/// The clouds in which [`LAUNCH`] covers only the firmware.
const WITH_OWN_KERNEL: [&str; 2] = ["aws", "gcp"];

/// Returns the permits that rely on encrypted memory, but can apply without a known value in each of the needed registers.
pub fn unmeasured(text: &str, policy: &Policy) -> Vec<Finding> {
    let finding = |permit: &cedar_policy::Policy| {
        let json = permit.to_json().ok()?;
        let clauses = json.get("conditions")?.as_array()?.iter();
        let ways = clauses.map(|clause| Ways::of(&clause["body"], clause["kind"] == "when"));
        let ways = ways.fold(Ways::any(), Ways::and).0;
        let rule = Rule::new(policy.rule(permit.id())?.1, text, &Reading::of(permit)?);
        let (rule, line) = (rule.label.to_owned(), rule.line(""));
        match ways.iter().filter_map(Way::lacking).max_by_key(Vec::len) {
            Some(registers) => Some(Finding::Unmeasured { rule, line, registers }),
            None => {
                let is_weak = |way: &Way| way.is_in_cloud && way.registers == BTreeSet::from([LAUNCH]);
                ways.iter().any(is_weak).then_some(Finding::OnlyFirmware { rule, line })
            }
        }
    };
    let mut findings: Vec<Finding> =
        policy.policies().filter(|rule| rule.effect() == Effect::Permit).filter_map(finding).collect();
    findings.sort_by_key(Finding::line);
    findings
}

/// One way to satisfy a condition.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Way {
    /// True if it relies on encrypted memory.
    is_confidential: bool,
    /// True if it requires a cloud in [`WITH_OWN_KERNEL`].
    is_in_cloud: bool,
    /// The registers that it requires.
    registers: BTreeSet<&'static str>,
}

impl Way {
    /// Returns the registers that a way for confidential machines lacks, for the processors that it seems to be for.
    fn lacking(&self) -> Option<Vec<&'static str>> {
        let lacking =
            |needed: &[&'static str]| needed.iter().copied().filter(|name| !self.registers.contains(name)).collect();
        let lacking: [Vec<_>; 3] = NEEDED.map(lacking);
        let meant = NEEDED.iter().zip(&lacking).position(|(needed, lacking)| lacking.len() < needed.len());
        (self.is_confidential && !lacking.iter().any(Vec::is_empty)).then(|| lacking[meant.unwrap_or(0)].clone())
    }
}

/// The ways to satisfy a condition.
struct Ways(BTreeSet<Way>);

impl Ways {
    /// Returns the ways of a condition that says nothing about encrypted memory.
    fn any() -> Self {
        Self([Way::default()].into())
    }

    /// Returns the ways in which an expression, in Cedar's JSON form, has the value `wanted`.
    fn of(expression: &Value, wanted: bool) -> Self {
        let Some((operator, operands)) = expression.as_object().and_then(|fields| fields.iter().next()) else {
            return Self::any();
        };
        let (left, right) = (&operands["left"], &operands["right"]);
        match (operator.as_str(), wanted) {
            ("&&", true) | ("||", false) => Self::of(left, wanted).and(Self::of(right, wanted)),
            ("||", true) | ("&&", false) => Self::of(left, wanted).or(Self::of(right, wanted)),
            ("!", _) => Self::of(&operands["arg"], !wanted),
            ("==" | "!=", _) => match right["Value"].as_bool() {
                Some(value) => Self::of(left, (value == wanted) == (operator == "==")),
                None => {
                    let is_cloud = |(fact, value): (&Value, &Value)| {
                        attribute(fact).as_deref() == Some("provider")
                            && value["Value"].as_str().is_some_and(|name| WITH_OWN_KERNEL.contains(&name))
                    };
                    let is_in_cloud =
                        wanted == (operator == "==") && [(left, right), (right, left)].into_iter().any(is_cloud);
                    Self([Way { is_in_cloud, ..Way::default() }].into())
                }
            },
            ("if-then-else", _) => {
                let branch = |name: &str, is| Self::of(&operands["if"], is).and(Self::of(&operands[name], wanted));
                match operands["else"]["Value"].as_bool() {
                    Some(value) if value != wanted => branch("then", true),
                    _ => branch("then", true).or(branch("else", false)),
                }
            }
            (".", true) if operands["attr"] == MEMORY_ENCRYPTED => {
                Self([Way { is_confidential: true, ..Way::default() }].into())
            }
            ("contains" | "containsAll" | "containsAny", true) => {
                let (fact, mut values) = (attribute(left).unwrap_or_default(), Vec::new());
                texts(right, &mut values);
                let each = values.iter().map(|value| Self::of_member(&fact, value));
                each.reduce(if operator == "containsAny" { Self::or } else { Self::and }).unwrap_or_else(Self::any)
            }
            _ => Self::any(),
        }
    }

    /// Returns the one way in which the set `fact` contains `value`.
    fn of_member(fact: &str, value: &str) -> Self {
        let name = value.split(':').next().filter(|_| fact == "measured");
        let registers: BTreeSet<_> = NEEDED.concat().into_iter().filter(|register| name == Some(register)).collect();
        let is_confidential = !registers.is_empty()
            || name.is_some_and(|name| name.starts_with(PARAVISOR))
            || fact == "attested_by" && value.parse().is_ok_and(EvidenceKind::is_confidential);
        Self([Way { is_confidential, is_in_cloud: false, registers }].into())
    }

    fn and(self, other: Self) -> Self {
        let both = |one: &Way, other: &Way| Way {
            is_confidential: one.is_confidential || other.is_confidential,
            is_in_cloud: one.is_in_cloud || other.is_in_cloud,
            registers: &one.registers | &other.registers,
        };
        Self::limited(self.0.iter().flat_map(|one| other.0.iter().map(move |other| both(one, other))).collect())
    }

    fn or(self, other: Self) -> Self {
        Self::limited(&self.0 | &other.0)
    }

    fn limited(ways: BTreeSet<Way>) -> Self {
        let either = |one: Way, other: Way| Way {
            is_confidential: one.is_confidential || other.is_confidential,
            is_in_cloud: one.is_in_cloud || other.is_in_cloud,
            registers: &one.registers & &other.registers,
        };
        Self(if ways.len() > MAX_WAYS { ways.into_iter().reduce(either).into_iter().collect() } else { ways })
    }
}
