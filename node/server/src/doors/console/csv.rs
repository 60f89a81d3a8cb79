//! Lists as CSV files (RFC 4180) for spreadsheets.
//!
//! Guarantee: a spreadsheet reads no text that people or machines chose as a formula or a number. Such text gets a
//! leading apostrophe.

use csv::{QuoteStyle, Terminator, WriterBuilder};
use keymesh_wire::printable::printable;

use super::list::Column;

/// A file to download.
#[derive(Debug)]
pub(super) struct Csv {
    /// Its name, without the extension.
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
}

impl Csv {
    /// Writes a list. `gaps` say what is missing in it; they become the last rows, and change the file's name.
    pub(super) fn new<const N: usize>(
        name: &str,
        columns: &[Column; N],
        rows: &[[String; N]],
        gaps: &[String],
    ) -> Self {
        // Excel recognises UTF-8 only by this mark.
        let start = Vec::from("\u{feff}");
        let mut file =
            WriterBuilder::new().quote_style(QuoteStyle::Always).terminator(Terminator::CRLF).from_writer(start);
        let cell = |(column, value): (&Column, &String)| if column.is_text { as_text(value) } else { value.clone() };
        let rows = rows.iter().map(|row| columns.iter().zip(row).map(cell).collect::<Vec<_>>());
        let gap = |gap: &String| {
            let mut row = vec![as_text(&format!("Incomplete: {gap}"))];
            row.resize(N, String::new());
            row
        };
        let titles = columns.iter().map(|column| column.title.to_owned()).collect();
        for row in std::iter::once(titles).chain(rows).chain(gaps.iter().map(gap)) {
            // Rows of equal length can always be written to memory.
            let _ = file.write_record(row);
        }
        let name = if gaps.is_empty() { format!("keymesh-{name}") } else { format!("keymesh-{name}-incomplete") };
        Self { name, bytes: file.into_inner().unwrap_or_default() }
    }
}

fn as_text(text: &str) -> String {
    let escape = |(place, part): (usize, &str)| {
        let is_plain = match part.trim_start().chars().next() {
            None => true,
            Some(first) => first.is_alphabetic() || place > 0 && (first.is_numeric() || ['\'', '`'].contains(&first)),
        };
        if is_plain { part.to_owned() } else { format!("'{part}") }
    };
    // In many countries, spreadsheets start a new cell at each semicolon.
    printable(text).split(';').enumerate().map(escape).collect::<Vec<_>>().join(";")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_a_formula_or_a_number() {
        for text in ["=1+1", "+1", "-1", "@SUM(A1)", " =1", "\"=1", "007", "5520817363410278194", "\u{ff1d}1"] {
            assert_eq!(as_text(text), format!("'{text}"));
        }
        assert_eq!(as_text("\t=1\r\n=2"), "'\u{fffd}=1\u{fffd}\u{fffd}=2");
        assert_eq!(as_text("a;=1; b; 2"), "a;'=1; b; 2");
        assert_eq!((as_text("aws:1:i-0"), as_text("")), ("aws:1:i-0".into(), String::new()));
    }

    #[test]
    fn a_file_says_what_it_lacks() {
        let columns = [Column::text("Name"), Column::value("Count")];
        let rows = [["=a,\"b\"".to_owned(), "-3".to_owned()]];
        assert_eq!(Csv::new("list", &columns, &rows, &[]).name, "keymesh-list");
        let file = Csv::new("list", &columns, &rows, &["n2 is silent".to_owned()]);
        let expected =
            "\u{feff}\"Name\",\"Count\"\r\n\"'=a,\"\"b\"\"\",\"-3\"\r\n\"Incomplete: n2 is silent\",\"\"\r\n";
        assert_eq!((file.name.as_str(), &*String::from_utf8_lossy(&file.bytes)), ("keymesh-list-incomplete", expected));
    }
}
