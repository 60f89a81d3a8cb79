//! Text tables: columns are padded to their widest cell and separated by two spaces, without trailing spaces.
//!
//! On a narrow terminal, columns that do not fit continue on indented lines below each row. Output to a file or pipe
//! always has one line for each row.

use std::ops::Range;
use std::sync::OnceLock;

use super::format::{joined, printable};
use super::view::View;

/// Indentation of the continuation lines of a row.
const INDENT: usize = 4;
/// Spaces between two columns.
const GAP: usize = 2;

/// The columns for [`Table::render`]. A program sets this once, if it prints to a terminal.
pub static TERMINAL_WIDTH: OnceLock<usize> = OnceLock::new();

/// Rows below a header.
#[derive(Debug, Clone)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

/// Formats a value for a cell: `-` if there is none.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a list for a cell: `-` if it is empty.
pub(crate) fn list_cell(values: &[String]) -> String {
    joined(values, ", ", "-")
}

impl Table {
    pub fn new<const N: usize>(titles: [&str; N]) -> Self {
        Self { rows: vec![titles.map(str::to_owned).to_vec()] }
    }

    /// Creates a table with a variable number of columns.
    pub(crate) fn with_titles(titles: Vec<String>) -> Self {
        Self { rows: vec![titles] }
    }

    /// Adds a row. Replaces characters in cells that could control the terminal.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| printable(&cell)).collect());
    }

    /// Returns true if the table has no rows below the titles.
    pub fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }

    /// Formats the table, or returns `otherwise` if it has no rows.
    pub fn or(&self, otherwise: &str) -> String {
        if self.is_empty() { otherwise.to_owned() } else { self.render() }
    }

    /// Formats the table for a reader, or returns `otherwise` if it has no rows.
    pub fn text(&self, view: &View, otherwise: &str) -> String {
        if self.is_empty() { otherwise.to_owned() } else { self.render_within(view.width) }
    }

    /// Formats the table for the width of the terminal.
    pub fn render(&self) -> String {
        self.render_within(TERMINAL_WIDTH.get().copied())
    }

    /// Returns the number of rows below the titles.
    pub fn height(&self) -> usize {
        self.rows.len() - 1
    }

    /// Returns the width of the table with one line for each row.
    pub fn width(&self) -> usize {
        let widths = self.widths();
        widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1)
    }

    fn widths(&self) -> Vec<usize> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widest = |column: usize| self.rows.iter().filter_map(|row| row.get(column)).map(|cell| width(cell)).max();
        (0..columns).map(|column| widest(column).unwrap_or(0)).collect()
    }

    fn render_within(&self, limit: Option<usize>) -> String {
        let widths = self.widths();
        let lines = lines(&widths, limit.unwrap_or(usize::MAX));
        let mut text = Vec::new();
        for row in &self.rows {
            for (place, columns) in lines.iter().enumerate() {
                let cells = columns.clone().filter_map(|column| Some((row.get(column)?, widths[column])));
                let padded: Vec<String> =
                    cells.map(|(cell, wide)| format!("{cell}{}", " ".repeat(wide - width(cell)))).collect();
                let line = padded.join(&" ".repeat(GAP));
                match (place, line.trim_end()) {
                    (0, line) => text.push(line.to_owned()),
                    (_, "") => {}
                    (_, line) => text.push(format!("{}{line}", " ".repeat(INDENT))),
                }
            }
        }
        text.join("\n")
    }
}

/// Distributes columns over the lines of a row: each line takes as many as fit, at least one.
fn lines(widths: &[usize], limit: usize) -> Vec<Range<usize>> {
    let mut lines = Vec::new();
    let (mut first, mut used) = (0, 0);
    for (column, wide) in widths.iter().enumerate() {
        if column > first && used + GAP + wide > limit {
            lines.push(first..column);
            (first, used) = (column, INDENT + wide);
        } else {
            used += wide + if column > first { GAP } else { 0 };
        }
    }
    lines.push(first..widths.len());
    lines
}

fn width(cell: &str) -> usize {
    cell.chars().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(["NAME", "ZONE"]);
        table.row(["n1".to_owned(), "aws/eu-west-1a".to_owned()]);
        table.row(["longer".to_owned(), "é".to_owned()]);
        assert_eq!(table.render(), "NAME    ZONE\nn1      aws/eu-west-1a\nlonger  é");
        assert_eq!(Table::new(["A"]).or("nothing"), "nothing");
    }

    #[test]
    fn on_a_narrow_terminal_a_row_continues_on_the_next_line() {
        let mut table = Table::new(["KEY", "STATE", "ID", ""]);
        table.row(["a/b/c", "active", "key_0123456789", ""].map(str::to_owned));
        table.row(["a/b/d", "active", "key_9876543210", "ambiguous"].map(str::to_owned));
        assert_eq!(table.width(), 40);
        assert_eq!(table.render_within(Some(40)), table.render_within(None));
        let narrow =
            "KEY    STATE\n    ID\na/b/c  active\n    key_0123456789\na/b/d  active\n    key_9876543210\n    ambiguous";
        assert_eq!(table.render_within(Some(20)), narrow);
    }
}
