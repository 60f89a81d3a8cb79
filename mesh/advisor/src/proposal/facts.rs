//! The facts in the details of a proposal, each as a line and as JSON.

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{NodeId, PrincipalId};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Details, Mark};
use crate::names::Names;
use crate::paths::scope_path;
use crate::words::exact;

impl Details {
    /// Adds a fact whose text differs from its JSON.
    pub(super) fn fact_as(&mut self, name: &'static str, value: impl Serialize, text: String) {
        self.lines.push(format!("{}: {text}", name.replace('_', " ")));
        self.json.insert(name.to_owned(), json!(value));
    }

    /// Adds a fact that should make the reader hesitate.
    pub(super) fn warning(&mut self, name: &'static str, value: impl Serialize, text: String) {
        self.lines.push_marked(Some(Mark::Warning), format!("{}: WARNING: {text}", name.replace('_', " ")));
        self.json.insert(name.to_owned(), json!(value));
    }

    pub(super) fn fact(&mut self, name: &'static str, value: impl Serialize) {
        let value = json!(value);
        let text = text_of(&value);
        self.fact_as(name, value, text);
    }

    pub(super) fn change<T: Serialize>(&mut self, name: &'static str, before: Option<T>, after: Option<T>) {
        self.labelled_change(name, &name.replace('_', " "), before, after);
    }

    /// Adds a change whose line has another label than its key in the JSON.
    pub(super) fn labelled_change<T: Serialize>(
        &mut self,
        name: &str,
        label: &str,
        before: Option<T>,
        after: Option<T>,
    ) {
        let (before, after) = (json!(before), json!(after));
        let text = match (&before, &after) {
            (Value::Null, after) => text_of(after),
            (before, after) if before == after => format!("{} (unchanged)", text_of(after)),
            (before, after) => format!("{} -> {}", text_of(before), text_of(after)),
        };
        self.lines.push(format!("{label}: {text}"));
        self.json.insert(name.to_owned(), json!({"before": before, "after": after}));
    }

    /// Adds a list that can replace another. `none` describes an empty one.
    pub(super) fn list<T: Serialize + PartialEq>(
        &mut self,
        name: &'static str,
        before: Option<&[T]>,
        after: &[T],
        none: &str,
        describe: impl Fn(&T) -> String,
    ) {
        let words = |values: &[T]| match values.iter().map(&describe).collect::<Vec<_>>().join(", ") {
            empty if empty.is_empty() => none.to_owned(),
            text => text,
        };
        let text = match before {
            None => words(after),
            Some(before) if before == after => format!("{} (unchanged)", words(after)),
            Some(before) => format!("{} -> {}", words(before), words(after)),
        };
        self.fact_as(name, json!({"before": before, "after": after}), text);
    }

    pub(super) fn person(&mut self, name: &'static str, id: &PrincipalId, names: &Names) {
        self.fact_as(name, id, names.with_id(id));
    }

    /// Warns about other keys with the same name, because commands and policies select persons and launchers by name.
    pub(super) fn namesakes(&mut self, name: &str, id: &PrincipalId, names: &Names) {
        let others: Vec<PrincipalId> = names.called(name).filter(|other| other != id).collect();
        if !others.is_empty() {
            let each: Vec<String> = others.iter().map(ToString::to_string).collect();
            self.warning("same_name", &others, format!("another key has this name: {}", each.join(", ")));
        }
    }

    pub(super) fn node_list(&mut self, nodes: &[NodeId], names: &Names) {
        self.lines.extend(nodes.iter().map(|node| format!("node: {}", names.with_id(node))));
        self.json.insert("nodes".to_owned(), json!(nodes));
    }

    pub(super) fn scope(&mut self, tenant: &TenantState, scope: &Scope) {
        let id = match scope {
            Scope::Tenant => "the whole tenant".to_owned(),
            Scope::Namespace(id) => id.to_string(),
            Scope::Keyring(id) => id.to_string(),
        };
        self.fact_as("scope", scope, format!("{} ({id})", scope_path(tenant, scope)));
    }
}

/// Formats a value. Quotes an entry of a list that could look like several entries.
pub(super) fn text_of(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::Bool(is_so) => if *is_so { "yes" } else { "no" }.to_owned(),
        Value::String(text) => exact(text),
        Value::Array(values) if values.is_empty() => "none".to_owned(),
        Value::Array(values) => {
            let entry = |text: String| if text.contains([' ', ',']) { format!("{text:?}") } else { text };
            values.iter().map(|value| entry(text_of(value))).collect::<Vec<_>>().join(", ")
        }
        Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}
