//! Golden files of reports: `node/cli/tests/golden/NAME.json` with the JSON, and `NAME.txt` with the text at a terminal.
//!
//! Scripts rely on the keys and types of the JSON, so a change of these files should surprise the reader of a diff. New
//! keys may be added. `KEYMESH_NEW_GOLDEN=1` writes missing files and never changes existing ones. The texts are for
//! people and may improve: `KEYMESH_UPDATE=1` writes the current ones.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;

use keymesh_admin::text::Render;
use keymesh_admin::text::view::{Detail, View};

/// The smallest usual terminal.
const COLUMNS: usize = 80;
const LINES: usize = 24;

pub fn summary(report: &impl Render) -> String {
    report.text(&View { width: Some(COLUMNS), detail: Detail::Summary })
}

/// Asserts that a report matches its golden files.
pub fn assert_matches(name: &str, report: &impl Render) {
    assert_json_matches(name, report);
    let (path, text) = (path(&format!("{name}.txt")), summary(report));
    write_if_missing(&path, &text);
    keymesh_snapshots::compare_file(&path, &text);
}

/// Asserts that the JSON of a report matches its golden file. This is enough for what a command adds to the JSON of
/// sent statements, because that has no text of its own.
pub fn assert_json_matches(name: &str, report: &impl Serialize) {
    let (path, json) = (path(&format!("{name}.json")), serde_json::to_value(report).expect("JSON"));
    let current = format!("{json:#}");
    write_if_missing(&path, &current);
    let golden = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(golden.trim_end() == current, "{} differs from this:\n{current}", path.display());
}

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/cli/tests/golden").join(file)
}

fn write_if_missing(path: &Path, current: &str) {
    if !path.exists() && std::env::var_os("KEYMESH_NEW_GOLDEN").is_some() {
        fs::write(path, format!("{current}\n")).expect("written");
    }
}

/// Asserts that the summary of a report fits on one screen.
pub(crate) fn assert_fits_on_a_screen(report: &impl Render) {
    let text = summary(report);
    let lines: usize = text.lines().map(|line| line.chars().count().div_ceil(COLUMNS).max(1)).sum();
    assert!(lines < LINES, "{lines} lines and a prompt:\n{text}");
}
