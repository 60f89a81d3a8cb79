//! Adds `--tenant` and `--context` to the commands that messages advise, so that these act where the user's command did.
//!
//! A message has to put a command between backticks, or after one of the [`INTRODUCTIONS`] and at the end of a clause. Advice
//! about another tenant than the selected one has to name that tenant itself.

use std::ops::Range;
use std::path;
use std::sync::{Mutex, PoisonError};

use keymesh_admin::session::context::Context;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::printable;
use keymesh_wire::printable::shell_word;
use serde_json::{Map, Value};

const PROGRAM: &str = "keymesh ";

/// The texts after which the program's name starts a command. The start of a line counts, too.
const INTRODUCTIONS: &[&str] = &["`", "(", ": ", "; ", ", ", "  ", "- ", " or ", " then ", " see ", " run "];

/// The JSON keys whose values are data, which must not change even if it quotes a command.
const DATA: &[&str] =
    &["configuration", "conflicts", "description", "diff", "reason", "records", "rules", "text", "toml"];

/// The commands and flags that need no context, or that run on another computer.
const WITHOUT_CONTEXT: &[&str] = &[
    "--config",
    "--help",
    "--invitation",
    "backup probe",
    "completions",
    "holder",
    "join",
    "node hardware",
    "node init",
    "node invite",
    "node join",
    "node protect",
    "person new",
    "person protect",
    "plan",
    "run",
    "version",
];

/// The commands and flags that are about the mesh or all tenants, except those in [`WITH_TENANT`].
const WITHOUT_TENANT: &[&str] = &[
    "--accept-losses",
    "--all-tenants",
    "--dismiss",
    "--mesh",
    "backup",
    "context",
    "digest",
    "init",
    "mesh",
    "node",
    "person show",
    "restore",
    "setup",
    "tenant create",
    "tenant list",
];
const WITH_TENANT: &[&str] = &["backup require", "backup test", "backup waive", "node add"];

static SELECTED: Mutex<Selection> = Mutex::new(Selection { tenant: None, context: None, is_command: |_| false });

/// The tenant and context of the running command, as far as they are not the defaults.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    tenant: Option<String>,
    context: Option<String>,
    /// Returns true for the first word of a command.
    is_command: fn(&str) -> bool,
}

/// Sets the selection for all further output. `named` is a tenant in the command's own arguments.
pub fn select(env: &Env, named: Option<&str>, is_command: fn(&str) -> bool) {
    let is_default = env.tenant_offline(named).is_ok_and(|tenant| tenant.is_some() && tenant == env.context.tenant);
    let default_file = path::absolute(Context::path(None)).ok();
    let context = env.context_path().ok().filter(|file| path::absolute(file).ok() != default_file);
    *SELECTED.lock().unwrap_or_else(PoisonError::into_inner) = Selection {
        tenant: named.or(env.tenant_flag()).filter(|_| !is_default).map(str::to_owned),
        context: context.map(|file| file.display().to_string()),
        is_command,
    };
}

pub(crate) fn selected() -> Selection {
    SELECTED.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

impl Selection {
    /// Completes the commands in a message.
    pub fn message(&self, text: &str) -> String {
        self.text(text, &Value::Null)
    }

    /// Completes the commands in the text of a result, except where it shows the data in the result's `json`.
    pub(crate) fn text(&self, text: &str, json: &Value) -> String {
        if self.is_default() || !text.contains(PROGRAM) {
            return text.to_owned();
        }
        let mut data = data_lines(json, false);
        data.sort_unstable();
        data.dedup();
        text.split('\n').map(|line| self.line(line, &data)).collect::<Vec<_>>().join("\n")
    }

    /// Formats JSON, with completed commands in all strings that are not data.
    pub fn json(&self, json: &Value, format: impl Fn(&Value) -> String) -> String {
        let text = format(json);
        // Long lists have no advice, and are not copied.
        if self.is_default() || !text.contains(PROGRAM) {
            return text;
        }
        let mut json = json.clone();
        self.complete(&mut json);
        format(&json)
    }

    fn complete(&self, json: &mut Value) {
        match json {
            Value::String(text) if text.contains(PROGRAM) => *text = self.message(text),
            Value::Array(values) => values.iter_mut().for_each(|value| self.complete(value)),
            Value::Object(fields) => {
                let data = data_keys(fields);
                fields
                    .iter_mut()
                    .filter(|(key, _)| !data.contains(&key.as_str()))
                    .for_each(|(_, value)| self.complete(value));
            }
            _ => {}
        }
    }

    fn is_default(&self) -> bool {
        self.tenant.is_none() && self.context.is_none()
    }

    fn line(&self, line: &str, data: &[&str]) -> String {
        let (mut completed, mut copied) = (String::new(), 0);
        for Range { start, end } in line.match_indices(PROGRAM).filter_map(|(start, _)| command_at(line, start)) {
            let mut shown = data.iter().flat_map(|data| line.match_indices(data));
            if start >= copied && !shown.any(|(at, data)| at <= start && end <= at + data.len()) {
                completed.push_str(&line[copied..end]);
                completed.push_str(&self.missing_options(&line[start..end]));
                copied = end;
            }
        }
        completed + &line[copied..]
    }

    fn missing_options(&self, command: &str) -> String {
        let all: Vec<&str> = command.split(' ').skip(1).collect();
        let mut words = &all[..];
        while let ["--node" | "--as" | "--tenant" | "--context", _, rest @ ..] = words {
            words = rest;
        }
        let has = |part: &&str| match part.starts_with("--") {
            true => all.iter().any(|word| word.split('=').next() == Some(part)),
            false => words.starts_with(&part.split(' ').collect::<Vec<_>>()),
        };
        // A new colleague sends this command to the admin.
        let is_reply = matches!(words, ["invite", person, ..] if person.contains('='));
        if !words.first().is_some_and(|word| (self.is_command)(word)) || is_reply || WITHOUT_CONTEXT.iter().any(has) {
            return String::new();
        }
        let names_tenant = matches!(
            words,
            ["tenant", "check" | "confirm" | "retire" | "show" | "trust-report" | "upgrade", name, ..] if !name.starts_with('-')
        );
        let needs_tenant = !names_tenant && (WITH_TENANT.iter().any(has) || !WITHOUT_TENANT.iter().any(has));
        let option = |flag: &str, value: Option<&String>| match value.filter(|_| !has(&flag)) {
            Some(value) => {
                let separator = if value.starts_with('-') { '=' } else { ' ' };
                format!(" {flag}{separator}{}", shell_word(&printable(value)))
            }
            None => String::new(),
        };
        option("--tenant", self.tenant.as_ref().filter(|_| needs_tenant)) + &option("--context", self.context.as_ref())
    }
}

/// Returns the extent of the command whose program name is at `start`, or `None` if that is prose or part of a policy.
fn command_at(line: &str, start: usize) -> Option<Range<usize>> {
    let (before, rest) = line.split_at(start);
    // Policies have free text only in comments and strings.
    let is_comment = before.replace("://", "").contains("//");
    let is_string = before.replace("\\\"", "").matches('"').count() % 2 == 1 && rest.contains('"');
    if is_comment || is_string || !(before.is_empty() || INTRODUCTIONS.iter().any(|text| before.ends_with(text))) {
        return None;
    }
    if before.ends_with('`') {
        return Some(start..start + rest.find('`')?);
    }
    let (mut quote, mut previous) = (None, ' ');
    for (at, letter) in rest.char_indices() {
        let next = rest[at + letter.len_utf8()..].chars().next().unwrap_or(' ');
        match (quote, letter, next) {
            (Some(open), ..) if open == letter => quote = None,
            (None, '"' | '\'', _) if previous != '\\' => quote = Some(letter),
            // An ellipsis stands for more arguments.
            (None, '.', _) if previous == '.' => {}
            (None, ';' | ')' | '`', _) | (None, ',' | ':' | '.' | ' ', ' ') | (None, ' ', '(') => {
                return Some(start..start + at);
            }
            _ => {}
        }
        previous = letter;
    }
    quote.is_none().then_some(start..line.len())
}

fn data_keys(object: &Map<String, Value>) -> &'static [&'static str] {
    // The `reason` of a step of `apply` is a message.
    if ["subject", "change", "state"].iter().all(|key| object.contains_key(*key)) { &[] } else { DATA }
}

/// Returns the lines of data that contain the program's name.
fn data_lines(json: &Value, is_data: bool) -> Vec<&str> {
    match json {
        Value::String(text) if is_data => text.lines().filter(|line| line.contains(PROGRAM)).map(str::trim).collect(),
        Value::Array(values) => values.iter().flat_map(|value| data_lines(value, is_data)).collect(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(key, value)| data_lines(value, is_data || data_keys(fields).contains(&key.as_str())))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn selection(tenant: &str, context: &str) -> Selection {
        Selection { tenant: Some(tenant.into()), context: Some(context.into()), is_command: |word| word != "cannot" }
    }

    #[test]
    fn commands_get_the_options_that_they_lack() {
        for marked in [
            "see `keymesh status<T><C>`, or run: keymesh key resume a/b --as KEYFILE<T><C>",
            "logs: keymesh audit --instance aws:1:i-0<T><C>, keymesh status<T><C>. Then wait",
            "replace it (keymesh root reshare --to \"own: 2 of a b, faults 0\"<T><C>), or not",
            "then:\n  keymesh root recover ANSWER ...<T><C>\nkeymesh why é…<T><C>; on it: keymesh-agent status",
            r"run: keymesh apply 'ann'\''s; file'<T><C>",
            "`keymesh inbox --tenant acme<C>`, `keymesh inbox --context=x<T>`",
            "`keymesh tenant upgrade acme<C>`, `keymesh tenant confirm<T><C>`, `keymesh node add n1<T><C>`",
            "`keymesh halt lift --mesh<C>`, `keymesh context set --refresh<C>`, `keymesh --node a:1 node reconnect<C>`",
            "run `keymesh status --accept-losses<C>`",
            "`keymesh holder open x`, `keymesh root recover --help`, `keymesh invite bob=who_01`",
            "keymesh cannot see that; it is not a keymesh context\n### keymesh apply",
            "+ // see `keymesh why`\n+ @note(\"run: keymesh approve; soon\")",
        ] {
            let expected = marked.replace("<T>", " --tenant beta").replace("<C>", " --context c.toml");
            let selection = selection("beta", "c.toml");
            assert_eq!(selection.message(&marked.replace("<T>", "").replace("<C>", "")), expected);
            assert_eq!(selection.message(&expected), expected);
        }
    }

    #[test]
    fn values_are_safe_in_a_shell() {
        let completed = selection("$(a b)", "-c").message("keymesh why");
        assert_eq!(completed, "keymesh why --tenant '$(a b)' --context=-c");
    }

    #[test]
    fn data_stays_as_it_is() {
        let result = |next: &str| {
            let step = json!({"subject": "fleet web", "change": "add", "state": "blocked", "reason": next});
            json!({"halts": [{"reason": "see `keymesh who`"}], "steps": [step]})
        };
        let (selection, mut json) = (selection("b", "c"), result("keymesh who"));
        let text = selection.text("halted (see `keymesh who`): keymesh who", &json);
        assert_eq!(text, "halted (see `keymesh who`): keymesh who --tenant b --context c");
        selection.complete(&mut json);
        assert_eq!(json, result("keymesh who --tenant b --context c"));
    }
}
