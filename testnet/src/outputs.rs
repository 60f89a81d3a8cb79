//! The output of a release's commands that scripts rely on: exit statuses, the keys and types of their JSON, and its
//! kinds, states and codes.
//!
//! `keymesh-testnet outputs` records it with a release's own programs on that release's stored mesh. Tests replay the
//! recording with today's programs. These may add output, but must not remove or change any.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::binaries::Binaries;
use crate::error::TestnetError;
use crate::stored::StoredMesh;
use crate::testnet::RESPONSE_TIME;
use crate::tool::Tool;

/// A command and its output.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Output {
    /// The command line, including the program's name.
    pub line: Vec<String>,
    /// The exit status.
    #[serde(default)]
    pub status: Option<i32>,
    /// The JSON on standard output, with each value replaced by the name of its type; null if there was none.
    #[serde(default)]
    pub json: Value,
    /// The values of [`SELECTORS`] in the result or the error, each as `PLACE=VALUE`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    selectors: BTreeSet<String>,
}

/// The keys whose values scripts compare with constants.
const SELECTORS: [&str; 3] = ["kind", "state", "code"];

/// Reads a recording or a list of command lines.
///
/// # Errors
/// [`TestnetError`] if a line is invalid.
pub fn read(path: &Path) -> Result<Vec<Output>, TestnetError> {
    let text = fs::read_to_string(path).map_err(TestnetError::io("read", path))?;
    let output = |line| serde_json::from_str(line).map_err(|error| TestnetError::io("parse", path)(error.into()));
    text.lines().map(output).collect()
}

/// An address in the command lines at which no node answers.
const NOWHERE: &str = "127.0.0.1:1";
/// The policy for commands that set one.
const POLICY: &str = "permit (principal, action == Action::\"release\", resource);\n";

/// Runs the command lines sequentially on a stored mesh. Each one starts with `keymesh` or `keymesh-agent`. Relative
/// paths start at the mesh's directory.
///
/// # Errors
/// [`TestnetError`] if the mesh does not start or a command exceeds its time limit.
pub fn record(binaries: &Binaries, archive: &Path, lines: &[Vec<String>]) -> Result<Vec<Output>, TestnetError> {
    let mesh = StoredMesh::start(binaries, archive)?;
    let policy = mesh.folder.join("any.cedar");
    fs::write(&policy, POLICY).map_err(TestnetError::io("write", &policy))?;
    mesh.wait_connected()?;
    lines.iter().map(|line| run(binaries, &mesh, line)).collect()
}

fn run(binaries: &Binaries, mesh: &StoredMesh, line: &[String]) -> Result<Output, TestnetError> {
    let has = |flag: &str| line.iter().any(|word| word == flag);
    let (program, mut options) = if line.first().is_some_and(|program| program == "keymesh-agent") {
        let config: &[&str] = if has("--config") { &[] } else { &["--config", "agent.toml"] };
        let wait = if has(NOWHERE) { "3" } else { "30" };
        (&binaries.agent, [&["--json", "--wait", wait], config].concat())
    } else {
        (&binaries.keymesh, vec!["--json", RESPONSE_TIME, "--context", "context.toml"])
    };
    if *program == binaries.keymesh && !has("--as") {
        options.extend(["--as", "ann.key"]);
    }
    let inside = ["-C".as_ref(), mesh.folder.as_os_str(), program.as_os_str()];
    let tool = Tool::new(Path::new("env"), &mesh.folder.join("commands.log")).with(inside).with(options);
    let answer = tool.run(line.iter().skip(1))?;
    let result = answer.printed().value;
    let selectors = &selectors(&result, "") | &selectors(&answer.error(), "error");
    Ok(Output { line: line.to_owned(), status: answer.status, json: types(&result), selectors })
}

fn selectors(value: &Value, place: &str) -> BTreeSet<String> {
    match value {
        Value::Array(all) => all.iter().flat_map(|one| selectors(one, &format!("{place}[]"))).collect(),
        Value::Object(fields) => {
            fields.iter().flat_map(|(name, one)| selectors(one, &format!("{place}/{name}"))).collect()
        }
        Value::String(text) if place.rsplit('/').next().is_some_and(|key| SELECTORS.contains(&key)) => {
            [format!("{place}={text}")].into()
        }
        _ => BTreeSet::new(),
    }
}

/// Replaces strings, numbers and booleans by the names of their types, and removes duplicates from arrays.
fn types(value: &Value) -> Value {
    match value {
        Value::Null => Value::Null,
        Value::Bool(_) => json!("boolean"),
        Value::Number(_) => json!("number"),
        Value::String(_) => json!("string"),
        Value::Array(all) => {
            let mut kinds: Vec<Value> = Vec::new();
            for kind in all.iter().map(types) {
                if !kinds.contains(&kind) {
                    kinds.push(kind);
                }
            }
            Value::Array(kinds)
        }
        Value::Object(fields) => {
            Value::Object(fields.iter().map(|(name, value)| (name.clone(), types(value))).collect::<Map<_, _>>())
        }
    }
}

impl Output {
    /// Returns the first part of this output that a script would miss in `today`'s.
    pub fn missing_in(&self, today: &Self) -> Option<String> {
        if self.status != today.status {
            return Some(format!("the exit status was {:?} and is {:?}", self.status, today.status));
        }
        let lost = self.selectors.difference(&today.selectors).next();
        let added = today.selectors.difference(&self.selectors);
        let with_new_kinds = Vec::from_iter(added.filter_map(|added| Some(added.split_once("[]/kind=")?.0)));
        missing(&self.json, &today.json, "", &with_new_kinds)
            .or(lost.map(|lost| format!("{lost} is not among {:?}", today.selectors)))
    }
}

fn missing(before: &Value, today: &Value, place: &str, with_new_kinds: &[&str]) -> Option<String> {
    let missing = |before, today, place: &str| missing(before, today, place, with_new_kinds);
    match (before, today) {
        // Optional values may be absent at times.
        (Value::Null, _) | (_, Value::Null) if !place.is_empty() => None,
        // The list of unreachable nodes varies.
        (Value::Object(_), Value::Object(_)) if place.ends_with("/not_reached") => None,
        (Value::Object(before), Value::Object(today)) => before.iter().find_map(|(name, kind)| {
            let place = format!("{place}/{name}");
            match today.get(name) {
                Some(today) => missing(kind, today, &place),
                None => Some(format!("{place} is missing")),
            }
        }),
        (Value::Array(before), Value::Array(today)) if before.is_empty() || today.is_empty() => None,
        // Scripts select by kind, so a new kind may have other keys.
        (Value::Array(before), Value::Array(today)) if with_new_kinds.contains(&place) => {
            before.iter().find_map(|before| {
                today
                    .iter()
                    .map(|today| missing(before, today, &format!("{place}[]")))
                    .min_by_key(Option::is_some)
                    .flatten()
            })
        }
        // Scripts must know every type of element that today's output contains.
        (Value::Array(before), Value::Array(today)) => today.iter().find_map(|today| {
            let found = before.iter().map(|before| missing(before, today, &format!("{place}[]")));
            found.min_by_key(Option::is_some).flatten()
        }),
        _ if before == today => None,
        _ => Some(format!("{place} was {before} and is {today}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(status: i32, json: &Value) -> Output {
        Output { line: Vec::new(), status: Some(status), json: types(json), selectors: selectors(json, "") }
    }

    #[test]
    fn a_kind_may_be_added_but_not_replaced() {
        let list = |kinds: &[&str]| output(0, &kinds.iter().map(|kind| json!({"kind": kind, &kind[..1]: 1})).collect());
        assert_eq!(list(&["grant"]).missing_in(&list(&["change", "grant"])), None);
        assert!(list(&["grant"]).missing_in(&list(&["gift"])).is_some_and(|lost| lost.contains("[]/kind=grant")));
    }

    #[test]
    fn removed_keys_changed_types_and_other_statuses_are_reported() {
        let before = output(0, &json!({"keys": [{"key": "a", "size": 1}], "next": null}));
        let more =
            json!({"keys": [{"key": "b", "size": 2, "new": true}, {"key": "c", "size": 3}], "next": "c", "new": 1});
        assert_eq!(before.missing_in(&output(0, &more)), None);
        assert_eq!(before.missing_in(&output(0, &json!({"keys": [], "next": null}))), None);
        for (today, what) in [
            (output(1, &more), "exit status"),
            (output(0, &json!({"next": null})), "/keys is missing"),
            (output(0, &json!({"keys": [{"key": "b"}], "next": null})), "/keys[]/size is missing"),
            (output(0, &json!({"keys": [{"key": "b", "size": "2"}], "next": null})), "/keys[]/size was"),
            (output(0, &json!(null)), "was"),
        ] {
            let missed = before.missing_in(&today).expect("a script would notice");
            assert!(missed.contains(what), "{missed}");
        }
    }
}
