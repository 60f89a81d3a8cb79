//! Reads a file of records in TOML, JSON, or as a table from a spreadsheet (CSV).
//!
//! All formats result in the same records of named texts with their lines. The caller interprets the names.

use std::path::{Path, PathBuf};

use keymesh_wire::text::{self, explain_parse_error, line_of};
use serde_json::Value;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::error::AdminError;

/// Maximum size of a file in bytes. UTF-16 needs two for each letter.
const MAX_BYTES: usize = 8 << 20;
/// Maximum number of records in a file.
pub const MAX_RECORDS: usize = 10_000;
/// Maximum nesting of a record's fields, as in `facts = { zone = "…" }`.
const MAX_DEPTH: usize = 4;

#[derive(Debug)]
pub struct RecordFile {
    path: PathBuf,
    /// The fields outside the records.
    pub settings: Vec<Field>,
    pub records: Vec<Record>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub line: usize,
    pub fields: Vec<Field>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    pub line: usize,
    /// For a setting, the table that contains it, such as `policies`.
    pub group: Option<String>,
    /// Its name, as written in the file.
    pub name: String,
    pub value: String,
}

impl RecordFile {
    /// Reads a file. In TOML and JSON files, the list of records may have any of the names in `lists`.
    ///
    /// # Errors
    /// With the line of the problem.
    pub fn read(path: &Path, lists: &[&str]) -> Result<Self, AdminError> {
        let text = text::read(path, MAX_BYTES)?;
        let mut sheet = Self { path: path.to_owned(), settings: Vec::new(), records: Vec::new() };
        match form(path, &text) {
            Form::Toml => sheet.toml(&text, lists)?,
            Form::Json => sheet.json(&text, lists)?,
            Form::Table(separator) => sheet.table(&text, separator)?,
            // Keep an empty first line, so that the line numbers stay correct.
            Form::Excel(separator) => sheet.table(&text[text.find('\n').unwrap_or(text.len())..], separator)?,
            Form::Cedar => {
                let what = "this is a policy, not a test file; pass it with --policy FILE in addition to the tests";
                return Err(sheet.wrong(1, what));
            }
            Form::Yaml => return Err(sheet.wrong(1, "this looks like YAML; write TOML, JSON or CSV")),
        }
        if sheet.records.len() > MAX_RECORDS {
            return Err(sheet.wrong(
                sheet.records[MAX_RECORDS].line,
                format!("more than {MAX_RECORDS} cases; split the file in several"),
            ));
        }
        Ok(sheet)
    }

    /// Returns an error for a line of the file.
    pub fn wrong(&self, line: usize, what: impl std::fmt::Display) -> AdminError {
        AdminError::content(&self.path, "a file of policy tests", format!("line {line}: {what}"))
    }

    fn toml(&mut self, text: &str, lists: &[&str]) -> Result<(), AdminError> {
        let table = DeTable::parse(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            self.wrong(line_of(text, at), explain_parse_error(&error.message().replace('\n', ", "), text, at))
        })?;
        for (name, value) in table.get_ref() {
            let is_list = is_one_of(name.get_ref(), lists);
            match value.get_ref() {
                DeValue::Array(items) if is_list => {
                    for item in items {
                        let line = line_of(text, item.span().start);
                        let DeValue::Table(table) = item.get_ref() else {
                            return Err(self.wrong(line, "a case is a table, as in `[[case]]`"));
                        };
                        let mut fields = Vec::new();
                        self.toml_fields(text, None, table, MAX_DEPTH, &mut fields)?;
                        self.records.push(Record { line, fields });
                    }
                }
                DeValue::Table(_) if is_list => {
                    let line = line_of(text, name.span().start);
                    return Err(self.wrong(line, format!("write `[[{0}]]`, not `[{0}]`", name.get_ref())));
                }
                DeValue::Table(table) => {
                    let mut fields = Vec::new();
                    self.toml_fields(text, Some(name.get_ref()), table, 1, &mut fields)?;
                    self.settings.append(&mut fields);
                }
                _ => {
                    let field = self.toml_field(text, None, name, value)?;
                    self.settings.push(field);
                }
            }
        }
        self.settings.sort_by_key(|field| field.line);
        Ok(())
    }

    fn toml_fields(
        &self,
        text: &str,
        group: Option<&str>,
        table: &DeTable<'_>,
        depth: usize,
        fields: &mut Vec<Field>,
    ) -> Result<(), AdminError> {
        for (name, value) in table {
            match value.get_ref() {
                DeValue::Table(inner) if depth > 1 => self.toml_fields(text, group, inner, depth - 1, fields)?,
                _ => fields.push(self.toml_field(text, group, name, value)?),
            }
        }
        fields.sort_by_key(|field| field.line);
        Ok(())
    }

    fn toml_field(
        &self,
        text: &str,
        group: Option<&str>,
        name: &Spanned<std::borrow::Cow<'_, str>>,
        value: &Spanned<DeValue<'_>>,
    ) -> Result<Field, AdminError> {
        let line = line_of(text, name.span().start);
        let value = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Array(_) | DeValue::Table(_) => return Err(self.wrong(line, not_single(name.get_ref()))),
            _ => text.get(value.span()).unwrap_or_default().to_owned(),
        };
        Ok(Field { line, group: group.map(str::to_owned), name: name.get_ref().to_string(), value })
    }

    fn json(&mut self, text: &str, lists: &[&str]) -> Result<(), AdminError> {
        let value: Value = serde_json::from_str(text).map_err(|error| {
            let (line, message) = (error.line().max(1), error.to_string());
            let problem = message.rsplit_once(" at line ").map_or(message.as_str(), |(problem, _)| problem);
            let character = text::explain_look_alike(text, line).map(|found| format!("; {found}")).unwrap_or_default();
            self.wrong(line, format!("{problem}{character}"))
        })?;
        let places = objects_in_lists(text);
        let mut records = Vec::new();
        match &value {
            Value::Array(items) => records.extend(items),
            Value::Object(fields) => {
                for (name, value) in fields {
                    let line = line_of(text, find_name(text, 0, name));
                    match value {
                        Value::Array(items) if is_one_of(name, lists) => records.extend(items),
                        Value::Object(inner) => {
                            for (field, value) in inner {
                                let field = self.json_field(text, 0, Some(name), field, value)?;
                                self.settings.push(field);
                            }
                        }
                        Value::Array(_) => return Err(self.wrong(line, not_single(name))),
                        _ => {
                            let field = self.json_field(text, 0, None, name, value)?;
                            self.settings.push(field);
                        }
                    }
                }
            }
            _ => return Err(self.wrong(1, "write a list of cases: [{\"key\": \"…\", \"expect\": \"permit\"}]")),
        }
        for (place, record) in records.into_iter().enumerate() {
            let at = places.get(place).copied().unwrap_or_default();
            let Value::Object(record) = record else {
                return Err(
                    self.wrong(line_of(text, at), "a case is an object: {\"key\": \"…\", \"expect\": \"permit\"}")
                );
            };
            let mut fields = Vec::new();
            self.json_fields(text, at, record, MAX_DEPTH, &mut fields)?;
            fields.sort_by_key(|field| field.line);
            self.records.push(Record { line: line_of(text, at), fields });
        }
        Ok(())
    }

    fn json_fields(
        &self,
        text: &str,
        at: usize,
        record: &serde_json::Map<String, Value>,
        depth: usize,
        fields: &mut Vec<Field>,
    ) -> Result<(), AdminError> {
        for (name, value) in record {
            match value {
                Value::Object(inner) if depth > 1 => self.json_fields(text, at, inner, depth - 1, fields)?,
                Value::Null => {}
                _ => fields.push(self.json_field(text, at, None, name, value)?),
            }
        }
        Ok(())
    }

    fn json_field(
        &self,
        text: &str,
        at: usize,
        group: Option<&str>,
        name: &str,
        value: &Value,
    ) -> Result<Field, AdminError> {
        let line = line_of(text, find_name(text, at, name));
        let value = match value {
            Value::String(text) => text.clone(),
            Value::Array(_) | Value::Object(_) => return Err(self.wrong(line, not_single(name))),
            other => other.to_string(),
        };
        Ok(Field { line, group: group.map(str::to_owned), name: name.to_owned(), value })
    }

    fn table(&mut self, text: &str, separator: u8) -> Result<(), AdminError> {
        let mut reader = csv::ReaderBuilder::new()
            .delimiter(separator)
            .comment(Some(b'#'))
            .trim(csv::Trim::All)
            .has_headers(false)
            .flexible(true)
            .from_reader(text.as_bytes());
        let line_at =
            |position: Option<&csv::Position>| position.map_or(1, |at| usize::try_from(at.line()).unwrap_or(1));
        let mut rows = Vec::new();
        for row in reader.records() {
            let row = row.map_err(|error| self.wrong(line_at(error.position()), &error))?;
            // The reader counts comments and empty lines before a row as part of it.
            let is_skipped = |line: &&str| line.trim().is_empty() || line.starts_with('#');
            let begins = line_at(row.position());
            let line = begins + text.lines().skip(begins - 1).take_while(is_skipped).count();
            let is_comment = row.get(0).is_some_and(|first| first.starts_with('#'));
            // Spreadsheets also save the empty rows below a table.
            if !is_comment && row.iter().any(|cell| !cell.is_empty()) {
                rows.push((line, row));
            }
        }
        // A title above the table has one cell, whereas a table of cases has at least two columns.
        let is_header = |(_, row): &(usize, csv::StringRecord)| row.iter().filter(|cell| !cell.is_empty()).count() > 1;
        let header = rows.iter().position(is_header).unwrap_or(0);
        let mut rows = rows.into_iter().skip(header);
        let Some((_, names)) = rows.next() else { return Ok(()) };
        for (line, row) in rows {
            let mut fields = Vec::new();
            for (column, value) in row.iter().enumerate().filter(|(_, value)| !value.is_empty()) {
                let name = match names.get(column) {
                    Some("") => return Err(self.wrong(line, format!("column {} has a value and no name", column + 1))),
                    Some(name) => name.to_owned(),
                    None => {
                        let what = format!("{} columns, but the first line names {}", row.len(), names.len());
                        return Err(self.wrong(line, what));
                    }
                };
                fields.push(Field { line, group: None, name, value: unquoted(value).to_owned() });
            }
            self.records.push(Record { line, fields });
        }
        Ok(())
    }
}

/// Removes the notation `="0123"`, which keeps a spreadsheet from treating the text as a number.
fn unquoted(value: &str) -> &str {
    value.strip_prefix("=\"").and_then(|value| value.strip_suffix('"')).unwrap_or(value)
}

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Toml,
    Json,
    Table(u8),
    /// A table after a line such as `sep=;`, which tells Excel the separator.
    Excel(u8),
    Cedar,
    Yaml,
}

/// Detects the format from the content, and from the file's name only if the content is ambiguous.
fn form(path: &Path, text: &str) -> Form {
    let is_called = |ends: &[&str]| {
        let end = path.extension().and_then(|end| end.to_str()).unwrap_or_default().to_lowercase();
        ends.contains(&end.as_str())
    };
    let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    let mark = text
        .lines()
        .next()
        .and_then(|line| line.trim_start_matches('"').to_lowercase().strip_prefix("sep=")?.bytes().next());
    if let Some(mark) = mark {
        return Form::Excel(mark);
    }
    let inside = text.trim_start().strip_prefix('[').map(str::trim_start);
    if is_called(&["json"])
        || first.starts_with('{')
        || inside.is_some_and(|inside| inside.starts_with('{') || inside.starts_with(']'))
    {
        return Form::Json;
    }
    if is_called(&["yaml", "yml"]) || first == "---" || first.starts_with("- ") {
        return Form::Yaml;
    }
    if is_called(&["cedar"]) || ["permit", "forbid", "@", "//"].iter().any(|word| first.starts_with(word)) {
        return Form::Cedar;
    }
    let separator =
        [b'\t', b';', b','].into_iter().max_by_key(|mark| first.bytes().filter(|byte| byte == mark).count());
    match separator {
        Some(mark) if is_called(&["csv", "tsv"]) => Form::Table(mark),
        Some(mark) if !first.starts_with('[') && !first.contains('=') && first.contains(char::from(mark)) => {
            Form::Table(mark)
        }
        _ if !first.starts_with('[') && !first.contains('=') && first.ends_with(':') => Form::Yaml,
        _ => Form::Toml,
    }
}

/// Returns the positions of objects that are direct elements of the list of records, in a valid JSON text.
fn objects_in_lists(text: &str) -> Vec<usize> {
    let (mut open, mut found) = (Vec::new(), Vec::new());
    let (mut quoted, mut escaped) = (false, false);
    for (at, character) in text.char_indices() {
        if quoted {
            (quoted, escaped) = (escaped || character != '"', !escaped && character == '\\');
            continue;
        }
        match character {
            '"' => quoted = true,
            '{' | '[' => {
                if character == '{' && (open == ['['] || open == ['{', '[']) {
                    found.push(at);
                }
                open.push(character);
            }
            '}' | ']' => {
                open.pop();
            }
            _ => {}
        }
    }
    found
}

/// Returns the position of a field's name after `at` in a JSON text.
fn find_name(text: &str, at: usize, name: &str) -> usize {
    let quoted = Value::from(name).to_string();
    text.get(at..).and_then(|rest| rest.find(&quoted)).map_or(at, |place| at + place)
}

fn is_one_of(name: &str, lists: &[&str]) -> bool {
    lists.iter().any(|list| list.eq_ignore_ascii_case(name))
}

fn not_single(name: &str) -> String {
    format!("`{name}` has one value, not a list of them; write a case for each")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read(name: &str, content: &[u8]) -> Result<RecordFile, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join(name);
        fs::write(&path, content).expect("written");
        RecordFile::read(&path, &["case", "cases"]).map_err(|error| error.to_string())
    }

    /// Formats the records as `LINE NAME=VALUE …`.
    fn records(name: &str, content: &str) -> Vec<String> {
        let sheet = read(name, content.as_bytes()).unwrap_or_else(|error| panic!("{error}"));
        let field = |field: &Field| format!("{}={}", field.name, field.value);
        let record = |record: &Record| {
            let mut fields: Vec<String> = record.fields.iter().map(field).collect();
            fields.sort();
            format!("{} {}", record.line, fields.join(" "))
        };
        sheet.records.iter().map(record).collect()
    }

    #[test]
    fn toml_json_and_tables_have_the_same_records() {
        let toml = "[[case]]\nkey = \"a/b/c\"\nexpect = true\n\n[[case]]\nkey = \"a/b/d\"\nfacts = { account = 123456789012 }\n";
        assert_eq!(records("a.toml", toml), ["1 expect=true key=a/b/c", "5 account=123456789012 key=a/b/d"]);
        let json = "{\"cases\": [\n {\"key\": \"a/b/c\", \"expect\": true},\n {\"key\": \"a/b/d\",\n  \"facts\": {\"account\": \
                    123456789012}}]}";
        assert_eq!(records("a.json", json), ["2 expect=true key=a/b/c", "3 account=123456789012 key=a/b/d"]);
        for (name, mark) in [("a.csv", ","), ("a.txt", ";"), ("a.tsv", "\t")] {
            let table = "key,expect,account\n# a comment\na/b/c,true,\na/b/d,,123456789012\n,,\n".replace(',', mark);
            assert_eq!(
                records(name, &table),
                ["3 expect=true key=a/b/c", "4 account=123456789012 key=a/b/d"],
                "{name}"
            );
        }
    }

    #[test]
    fn tables_from_spreadsheets_are_read() {
        for table in [
            "sep=;\nkey;expect;account\na/b/c;true;\na/b/d;;123456789012\n",
            "key,expect,account\na/b/c,true\na/b/d,,123456789012,,\n,,\n",
            "key,expect,account\na/b/c,true,\n  \n  # a comment\na/b/d,,\"=\"\"123456789012\"\"\"\n",
            "Tests of May,,\n,,\nkey,expect,account\na/b/c,true,\na/b/d,,123456789012\n",
        ] {
            let found: Vec<String> = records("a.csv", table).iter().map(|record| record[2..].to_owned()).collect();
            assert_eq!(found, ["expect=true key=a/b/c", "account=123456789012 key=a/b/d"], "{table}");
        }
        assert_eq!(records("a.csv", "sep=,\nkey,expect\n\na,b\n"), ["4 expect=b key=a"], "lines keep their numbers");
    }

    #[test]
    fn errors_name_the_line() {
        for (name, content, expected) in [
            ("a.toml", "[[case]]\nkey = \u{201c}a\u{201d}\n", "line 2: "),
            ("a.toml", "[case]\nkey = \"a\"\n", "line 1: write `[[case]]`, not `[case]`"),
            ("a.toml", "[[case]]\nkey = [\"a\"]\n", "line 2: `key` has one value"),
            ("a.json", "[\n{\"key\": 1,}]", "line 2: trailing comma"),
            ("a.json", "[\n3]", "a case is an object"),
            ("a.csv", "key,expect\na,b,c\n", "line 2: 3 columns, but the first line names 2"),
            ("a.csv", "key,,expect\na,b,c\n", "line 2: column 2 has a value and no name"),
            ("a.csv", "PK\u{3}\u{4}", "a zip archive or an Office document"),
            ("a.txt", "permit (principal, action, resource);", "line 1: this is a policy, not a test file"),
            ("a.yaml", "cases:\n  - key: a\n", "line 1: this looks like YAML"),
        ] {
            let error = read(name, content.as_bytes()).expect_err(content);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_file_with_too_many_records_is_refused() {
        let table = "key,expect\n".to_owned() + &"a,b\n".repeat(MAX_RECORDS + 1);
        let error = read("a.csv", table.as_bytes()).expect_err("too many");
        assert!(error.contains("10000"), "{error}");
    }
}
