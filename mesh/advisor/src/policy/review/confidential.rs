//! Finds permits for machines with encrypted memory that prove little.
//!
//! Encrypted memory protects a key only from software outside of the machine. Unless a permit also names the firmware
//! and the image, the cloud can run its own software inside.

use std::collections::BTreeSet;

use cedar_policy::Effect;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::policy::facts::MEMORY_ENCRYPTED;
use keymesh_wire::body::EvidenceKind;
use serde_json::Value;

use super::{Finding, Rule};
use crate::policy::reading::{Reading, attribute, texts};

/// The registers that identify the firmware, the unified kernel image, and what was passed to the kernel.
const NEEDED: [&str; 3] = ["mrtd", "rtmr1", "rtmr2"];

/// Returns the permits that rely on TDX, but can apply without a known value in each of the needed registers.
pub fn unmeasured(text: &str, policy: &Policy) -> Vec<Finding> {
    let finding = |permit: &cedar_policy::Policy| {
        let json = permit.to_json().ok()?;
        let clauses = json.get("conditions")?.as_array()?.iter();
        let ways = clauses.map(|clause| Ways::of(&clause["body"], clause["kind"] == "when"));
        let required = ways.fold(Ways::any(), Ways::and).with_tdx?;
        let registers: Vec<&str> = NEEDED.into_iter().filter(|register| !required.contains(register)).collect();
        let rule = Rule::new(policy.rule(permit.id())?.1, text, &Reading::of(permit)?);
        (!registers.is_empty()).then(|| Finding::Unmeasured {
            rule: rule.label.to_owned(),
            line: rule.line(""),
            registers,
        })
    };
    let mut findings: Vec<Finding> =
        policy.policies().filter(|rule| rule.effect() == Effect::Permit).filter_map(finding).collect();
    findings.sort_by_key(Finding::line);
    findings
}

type Registers = BTreeSet<&'static str>;

/// The ways to satisfy a condition, summarised by the registers that they have in common.
struct Ways {
    /// The registers that all ways require.
    all: Registers,
    /// The registers that all ways require that rely on TDX, if there are any.
    with_tdx: Option<Registers>,
}

impl Ways {
    /// Returns the ways of a condition that says nothing about TDX.
    fn any() -> Self {
        Self { all: Registers::new(), with_tdx: None }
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
                None => Self::any(),
            },
            ("if-then-else", _) => {
                let branch = |name: &str, is| Self::of(&operands["if"], is).and(Self::of(&operands[name], wanted));
                match operands["else"]["Value"].as_bool() {
                    Some(value) if value != wanted => branch("then", true),
                    _ => branch("then", true).or(branch("else", false)),
                }
            }
            (".", true) if operands["attr"] == MEMORY_ENCRYPTED => {
                Self { with_tdx: Some(Registers::new()), ..Self::any() }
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
        let all: Registers = NEEDED.into_iter().filter(|register| name == Some(register)).collect();
        let is_tdx = !all.is_empty() || fact == "attested_by" && value == EvidenceKind::TdxQuote.to_string();
        Self { with_tdx: is_tdx.then(|| all.clone()), all }
    }

    fn and(self, other: Self) -> Self {
        let (first, second) = (self.with_tdx.map(|own| &own | &other.all), other.with_tdx.map(|own| &own | &self.all));
        Self { all: &self.all | &other.all, with_tdx: common(first, second) }
    }

    fn or(self, other: Self) -> Self {
        Self { all: &self.all & &other.all, with_tdx: common(self.with_tdx, other.with_tdx) }
    }
}

fn common(one: Option<Registers>, other: Option<Registers>) -> Option<Registers> {
    one.into_iter().chain(other).reduce(|one, other| &one & &other)
}
