//! Reads a file of records in TOML, JSON, or as a table from a spreadsheet (CSV).
//!
//! All formats result in the same records of named texts with their lines. The caller interprets the names.
//! It also gets repeated fields and the comments of a table, so that it can notice a record that would be lost.

use std::fmt;
use std::path::{Path, PathBuf};

use keymesh_wire::carried::explain_wrapping;
use keymesh_wire::text::{self, explain_parse_error};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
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
pub(crate) struct RecordFile {
    path: PathBuf,
    pub is_table: bool,
    /// The fields outside the records.
    pub settings: Vec<Field>,
    pub records: Vec<Record>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub line: usize,
    /// True for a row of a table that starts with `#`.
    pub is_comment: bool,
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
        let mut sheet = Self { path: path.to_owned(), is_table: false, settings: Vec::new(), records: Vec::new() };
        // A table would accept the marks as parts of its cells.
        if let Some(wrapping) = explain_wrapping(&text) {
            return Err(sheet.wrong(1, wrapping));
        }
        match form(path, &text) {
            Form::Toml => sheet.toml(&Source::new(&text), lists)?,
            Form::Json => sheet.json(&Source::new(&text), lists)?,
            Form::Table(separator) => sheet.table(&Source::new(&text), separator)?,
            // Keep an empty first line, so that the line numbers stay correct.
            Form::Excel(separator) => {
                sheet.table(&Source::new(&text[text.find('\n').unwrap_or(text.len())..]), separator)?;
            }
            Form::Cedar => {
                let what = "this is a policy, not a test file; pass it with --policy FILE in addition to the tests";
                return Err(sheet.wrong(1, what));
            }
            Form::Yaml => return Err(sheet.wrong(1, "this looks like YAML; write TOML, JSON or CSV")),
        }
        if let Some(extra) = sheet.records.iter().filter(|record| !record.is_comment).nth(MAX_RECORDS) {
            return Err(sheet.wrong(extra.line, format!("more than {MAX_RECORDS} cases; split the file in several")));
        }
        Ok(sheet)
    }

    /// Returns an error for a line of the file.
    pub fn wrong(&self, line: usize, what: impl fmt::Display) -> AdminError {
        AdminError::content(&self.path, "a file of policy tests", format!("line {line}: {what}"))
    }

    fn toml(&mut self, source: &Source<'_>, lists: &[&str]) -> Result<(), AdminError> {
        let text = source.text;
        let table = DeTable::parse(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            self.wrong(source.line(at), explain_parse_error(&error.message().replace('\n', ", "), text, at))
        })?;
        for (name, value) in table.get_ref() {
            let is_list = is_one_of(name.get_ref(), lists);
            match value.get_ref() {
                DeValue::Array(items) if is_list => {
                    for item in items {
                        let line = source.line(item.span().start);
                        let DeValue::Table(table) = item.get_ref() else {
                            return Err(self.wrong(line, "a case is a table, as in `[[case]]`"));
                        };
                        let mut fields = Vec::new();
                        self.toml_fields(source, None, table, MAX_DEPTH, &mut fields)?;
                        fields.sort_by_key(|field| field.line);
                        self.records.push(Record { line, is_comment: false, fields });
                    }
                }
                DeValue::Table(_) if is_list => {
                    let line = source.line(name.span().start);
                    return Err(self.wrong(line, format!("write `[[{0}]]`, not `[{0}]`", name.get_ref())));
                }
                DeValue::Table(table) => {
                    let mut fields = Vec::new();
                    self.toml_fields(source, Some(name.get_ref()), table, 1, &mut fields)?;
                    self.settings.append(&mut fields);
                }
                _ => {
                    let field = self.toml_field(source, None, name, value)?;
                    self.settings.push(field);
                }
            }
        }
        self.settings.sort_by_key(|field| field.line);
        Ok(())
    }

    fn toml_fields(
        &self,
        source: &Source<'_>,
        group: Option<&str>,
        table: &DeTable<'_>,
        depth: usize,
        fields: &mut Vec<Field>,
    ) -> Result<(), AdminError> {
        for (name, value) in table {
            match value.get_ref() {
                DeValue::Table(inner) if depth > 1 => self.toml_fields(source, group, inner, depth - 1, fields)?,
                _ => fields.push(self.toml_field(source, group, name, value)?),
            }
        }
        Ok(())
    }

    fn toml_field(
        &self,
        source: &Source<'_>,
        group: Option<&str>,
        name: &Spanned<std::borrow::Cow<'_, str>>,
        value: &Spanned<DeValue<'_>>,
    ) -> Result<Field, AdminError> {
        let line = source.line(name.span().start);
        let value = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Array(_) | DeValue::Table(_) => return Err(self.wrong(line, not_single(name.get_ref()))),
            _ => source.text.get(value.span()).unwrap_or_default().to_owned(),
        };
        Ok(Field { line, group: group.map(str::to_owned), name: name.get_ref().to_string(), value })
    }

    fn json(&mut self, source: &Source<'_>, lists: &[&str]) -> Result<(), AdminError> {
        // The parser for values has the better messages. Raw values keep their positions and repeated fields.
        let whole =
            serde_json::from_str::<Value>(source.text).and_then(|_| serde_json::from_str::<&RawValue>(source.text));
        let whole = whole.map_err(|error| {
            let (line, message) = (error.line().max(1), error.to_string());
            let problem = message.rsplit_once(" at line ").map_or(message.as_str(), |(problem, _)| problem);
            let character = text::explain_look_alike(source.text, line);
            self.wrong(line, format!("{problem}{}", character.map(|found| format!("; {found}")).unwrap_or_default()))
        })?;
        if let Some(records) = items(whole) {
            return self.json_records(source, &records);
        }
        let Some(Members(fields)) = members(whole) else {
            return Err(self.wrong(1, "write a list of cases: [{\"key\": \"…\", \"expect\": \"permit\"}]"));
        };
        for (name, value) in fields {
            if let Some(records) = items(value).filter(|_| is_one_of(&name, lists)) {
                self.json_records(source, &records)?;
            } else if let Some(Members(inner)) = members(value) {
                for (field, value) in inner {
                    let field = self.json_field(source, Some(&name), field, value)?;
                    self.settings.push(field);
                }
            } else {
                let field = self.json_field(source, None, name, value)?;
                self.settings.push(field);
            }
        }
        Ok(())
    }

    fn json_records(&mut self, source: &Source<'_>, records: &[&RawValue]) -> Result<(), AdminError> {
        for record in records {
            let line = source.line_of(record);
            let Some(record) = members(record) else {
                return Err(self.wrong(line, "a case is an object: {\"key\": \"…\", \"expect\": \"permit\"}"));
            };
            let mut fields = Vec::new();
            self.json_fields(source, record, MAX_DEPTH, &mut fields)?;
            self.records.push(Record { line, is_comment: false, fields });
        }
        Ok(())
    }

    fn json_fields(
        &self,
        source: &Source<'_>,
        record: Members<'_>,
        depth: usize,
        fields: &mut Vec<Field>,
    ) -> Result<(), AdminError> {
        for (name, value) in record.0 {
            match members(value) {
                Some(inner) if depth > 1 => self.json_fields(source, inner, depth - 1, fields)?,
                _ if value.get() == "null" => {}
                _ => fields.push(self.json_field(source, None, name, value)?),
            }
        }
        Ok(())
    }

    fn json_field(
        &self,
        source: &Source<'_>,
        group: Option<&str>,
        name: String,
        value: &RawValue,
    ) -> Result<Field, AdminError> {
        let (line, written) = (source.line_of(value), value.get());
        if written.starts_with(['[', '{']) {
            return Err(self.wrong(line, not_single(&name)));
        }
        let value = serde_json::from_str::<String>(written).unwrap_or_else(|_| written.to_owned());
        Ok(Field { line, group: group.map(str::to_owned), name, value })
    }

    fn table(&mut self, source: &Source<'_>, separator: u8) -> Result<(), AdminError> {
        self.is_table = true;
        let rows = self.rows(source, separator)?;
        let first = || rows.iter().position(|(_, row)| !is_comment(row));
        let Some(header) = rows.iter().position(|(_, row)| is_in_table(row)).or_else(first) else { return Ok(()) };
        let names = &rows[header].1;
        // Sorting moves rows that start with `#` above the header.
        for (_, (line, row)) in rows.iter().enumerate().filter(|(place, (_, row))| *place > header || is_comment(row)) {
            let (line, is_comment) = (*line, is_comment(row));
            let mut fields = Vec::new();
            for (column, value) in row.iter().enumerate().filter(|(_, value)| is_filled(value)) {
                let name = match names.get(column).map(str::trim) {
                    Some("") | None if is_comment => format!("column {}", column + 1),
                    Some("") => return Err(self.wrong(line, format!("column {} has a value and no name", column + 1))),
                    Some(name) => name.to_owned(),
                    None => {
                        let what = format!("{} columns, but the first line names {}", row.len(), names.len());
                        return Err(self.wrong(line, what));
                    }
                };
                // Line ends stay, because they show that a cell continues over other rows.
                let value = value.trim_matches(|character: char| character.is_whitespace() && character != '\n');
                fields.push(Field { line, group: None, name, value: unquoted(value).to_owned() });
            }
            self.records.push(Record { line, is_comment, fields });
        }
        Ok(())
    }

    /// Returns the rows of a table with their lines. Stops after the first record that exceeds the limit.
    fn rows(&self, source: &Source<'_>, separator: u8) -> Result<Vec<(usize, csv::StringRecord)>, AdminError> {
        let mut reader = csv::ReaderBuilder::new()
            .delimiter(separator)
            .has_headers(false)
            .flexible(true)
            .from_reader(source.text.as_bytes());
        let line_at = |position: Option<&csv::Position>| {
            let at = position.and_then(|at| usize::try_from(at.byte()).ok()).unwrap_or_default();
            // The reader counts empty lines before a row as part of it.
            let rest = source.text.get(at..).unwrap_or_default().trim_start_matches('\n');
            source.line(source.text.len() - rest.len())
        };
        let (mut rows, mut in_table) = (Vec::new(), 0);
        for row in reader.records() {
            let row = row.map_err(|error| self.wrong(line_at(error.position()), &error))?;
            in_table += usize::from(is_in_table(&row));
            // Spreadsheets also save the empty rows below a table.
            if row.iter().any(is_filled) {
                rows.push((line_at(row.position()), row));
            }
            // The header is not a record.
            if in_table > MAX_RECORDS + 1 {
                break;
            }
        }
        Ok(rows)
    }
}

/// A text with an index of its lines, so that finding the line of each field does not take quadratic time.
struct Source<'t> {
    text: &'t str,
    line_ends: Vec<usize>,
}

impl<'t> Source<'t> {
    fn new(text: &'t str) -> Self {
        Self { text, line_ends: text.match_indices('\n').map(|(at, _)| at).collect() }
    }

    /// Returns the line of the byte at position `at`, starting from 1.
    fn line(&self, at: usize) -> usize {
        self.line_ends.partition_point(|end| *end < at) + 1
    }

    /// Returns the first line of a value that was borrowed from the text.
    fn line_of(&self, value: &RawValue) -> usize {
        self.line(value.get().as_ptr().addr() - self.text.as_ptr().addr())
    }
}

/// The fields of a JSON object in their order. A map would keep only the last one of each name.
struct Members<'t>(Vec<(String, &'t RawValue)>);

impl<'t> Deserialize<'t> for Members<'t> {
    fn deserialize<D: Deserializer<'t>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'t> Visitor<'t> for Members<'t> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry::<String, &'t RawValue>()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// Returns the fields of a value if it is an object.
fn members(value: &RawValue) -> Option<Members<'_>> {
    serde_json::from_str(value.get()).ok()
}

/// Returns the elements of a value if it is a list.
fn items(value: &RawValue) -> Option<Vec<&RawValue>> {
    serde_json::from_str(value.get()).ok()
}

fn is_comment(row: &csv::StringRecord) -> bool {
    row.get(0).is_some_and(|first| first.trim_start().starts_with('#'))
}

fn is_filled(cell: &str) -> bool {
    !cell.trim().is_empty()
}

/// Returns true unless a row is a comment or could be a title, which has one cell.
fn is_in_table(row: &csv::StringRecord) -> bool {
    !is_comment(row) && row.iter().filter(|cell| is_filled(cell)).count() > 1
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
    let separator = b"\t;,".iter().copied().max_by_key(|mark| first.bytes().filter(|byte| byte == mark).count());
    match separator {
        Some(mark) if is_called(&["csv", "tsv"]) => Form::Table(mark),
        Some(mark) if !first.starts_with('[') && !first.contains('=') && first.contains(char::from(mark)) => {
            Form::Table(mark)
        }
        _ if !first.starts_with('[') && !first.contains('=') && first.ends_with(':') => Form::Yaml,
        _ => Form::Toml,
    }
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
        sheet.records.iter().filter(|record| !record.is_comment).map(record).collect()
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
            ("a.csv", "PK\u{3}\u{4}\u{14}\0", "not UTF-8 text"),
            ("a.txt", "permit (principal, action, resource);", "line 1: this is a policy, not a test file"),
            ("a.csv", "> key,expect\n> a,b\n", "quoted mail"),
            ("a.csv", "```csv\nkey,expect\na,b\n", "code fence"),
            ("a.yaml", "cases:\n  - key: a\n", "line 1: this looks like YAML"),
        ] {
            let error = read(name, content.as_bytes()).expect_err(content);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_file_with_too_many_records_is_refused() {
        // These files take minutes if the time is quadratic.
        let many = 5 * MAX_RECORDS;
        for (name, content, line) in [
            ("a.csv", "key,expect\n".to_owned() + &"a,b\n".repeat(many), MAX_RECORDS + 2),
            ("a.toml", "[[case]]\nkey = \"a\"\n".repeat(many), 2 * MAX_RECORDS + 1),
            ("a.json", format!("[{}{{}}]", "{\"key\": \"a\"},\n".repeat(many)), MAX_RECORDS + 1),
        ] {
            let error = read(name, content.as_bytes()).expect_err("too many");
            assert!(error.contains(&format!("line {line}: more than 10000")), "{error}");
        }
        let most = "key,expect\n# a, b\n".to_owned() + &"a,b\n".repeat(MAX_RECORDS);
        assert_eq!(records("a.csv", &most).len(), MAX_RECORDS);
    }
}
