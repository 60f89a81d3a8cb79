//! Lists that people filter by parts of names, sort as a whole, page through and download.
//!
//! A page supplies each entry as a row of texts. The same rows are searched, sorted, shown and written to the file.

use std::cmp::Reverse;

use keymesh_advisor::words::MIN_ID_DIGITS;
use maud::{Html, html};

use super::csv::Csv;
use super::fields::{Fields, link};
use super::parts::{self, message, number};
use crate::ops::console::PAGE;

/// Maximum number of rows that are sorted or downloaded.
const MAX_ROWS: usize = 100_000;
/// Maximum number of words in a filter.
const MAX_WORDS: usize = 10;

/// A column of a list.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    pub(super) title: &'static str,
    /// True for names and other words, which the filter searches.
    pub(super) is_text: bool,
}

impl Column {
    pub(super) const fn text(title: &'static str) -> Self {
        Self { title, is_text: true }
    }

    /// Returns a column of numbers, times or ids that the node formats itself.
    pub(super) const fn value(title: &'static str) -> Self {
        Self { title, is_text: false }
    }

    /// Returns its name in links.
    fn name(&self) -> String {
        self.title.to_lowercase().replace(' ', "-")
    }
}

/// The description of a list. Without another choice, it is sorted by its first column.
#[derive(Debug)]
pub(super) struct List<const N: usize> {
    /// The id of its table, and the name of its file.
    pub(super) id: &'static str,
    pub(super) path: &'static str,
    /// The name of the filter's field, its label, and an example.
    pub(super) filter: [&'static str; 3],
    /// The noun for a row, in the singular.
    pub(super) noun: &'static str,
    pub(super) columns: [Column; N],
}

/// The part of a list that a visitor asked for.
#[derive(Debug, Clone)]
pub(super) struct Selection<const N: usize> {
    list: &'static List<N>,
    /// A field that all links keep.
    kept: Option<(&'static str, String)>,
    filter: Option<String>,
    /// The words of the filter in lower case.
    words: Vec<String>,
    sort: usize,
    is_descending: bool,
    from: usize,
    pub(super) is_download: bool,
}

/// The selected rows.
#[derive(Debug)]
pub(super) struct Rows<const N: usize> {
    selection: Selection<N>,
    pub(super) rows: Vec<[String; N]>,
    /// The number of rows on all pages.
    matching: usize,
    /// Sentences about what the list lacks.
    pub(super) gaps: Vec<String>,
}

impl<const N: usize> List<N> {
    /// Reads the fields of a request. People type only the filter, so invalid values of the others are ignored.
    pub(super) fn selection(&'static self, fields: &Fields) -> Selection<N> {
        let (filter, sort) = (fields.text(self.filter[0]), fields.text("sort").unwrap_or_default());
        let sorted = self.columns.iter().position(|column| column.name() == sort.trim_start_matches('-'));
        Selection {
            list: self,
            kept: None,
            filter: filter.map(str::to_owned),
            words: filter.unwrap_or_default().split_whitespace().take(MAX_WORDS).map(str::to_lowercase).collect(),
            sort: sorted.unwrap_or(0),
            is_descending: sort.starts_with('-'),
            from: fields.text("from").and_then(|from| from.parse().ok()).unwrap_or(0),
            is_download: fields.is_download(),
        }
    }
}

impl<const N: usize> Selection<N> {
    /// Keeps a field in all links and in the form.
    pub(super) fn keeping(self, name: &'static str, value: String) -> Self {
        Self { kept: Some((name, value)), ..self }
    }

    /// Returns true if each word of the filter is a part of one of these texts.
    pub(super) fn wants<'t>(&self, texts: impl Iterator<Item = &'t String> + Clone) -> bool {
        self.words.iter().all(|word| texts.clone().any(|text| text.to_lowercase().contains(word)))
    }

    /// Filters all rows, and then works like [`Selection::sort`].
    pub(super) fn select(self, all: impl Iterator<Item = [String; N]>) -> Rows<N> {
        let (filter, columns) = (self.clone(), &self.list.columns);
        self.sort(
            all.filter(|row| filter.wants(row.iter().zip(columns).filter(|(_, of)| of.is_text).map(|(text, _)| text))),
        )
    }

    /// Sorts all rows, and returns one page of them, or all for a download.
    pub(super) fn sort(mut self, all: impl Iterator<Item = [String; N]>) -> Rows<N> {
        let (mut rows, mut gaps) = (all.take(MAX_ROWS + 1).collect::<Vec<_>>(), Vec::new());
        if rows.len() > MAX_ROWS {
            rows.truncate(MAX_ROWS);
            gaps.push(format!("A list has at most {} entries, and more match. Narrow the filter.", number(MAX_ROWS)));
        }
        let key = |row: &[String; N], column: usize| sort_key(&row[column]);
        if self.sort != 0 {
            rows.sort_by_cached_key(|row| key(row, 0));
        }
        match self.is_descending {
            true => rows.sort_by_cached_key(|row| Reverse(key(row, self.sort))),
            false => rows.sort_by_cached_key(|row| key(row, self.sort)),
        }
        let matching = rows.len();
        if !self.is_download {
            self.from = self.from.min(matching.saturating_sub(1) / PAGE * PAGE);
            rows = rows.into_iter().skip(self.from).take(PAGE).collect();
        }
        Rows { selection: self, rows, matching, gaps }
    }

    /// Returns the value of the field `sort`, unless it is the default.
    fn order(&self, column: usize, is_descending: bool) -> Option<String> {
        let sign = if is_descending { "-" } else { "" };
        (column != 0 || is_descending).then(|| format!("{sign}{}", self.list.columns[column].name()))
    }

    fn link(&self, order: Option<&str>, last: (&str, Option<&str>)) -> String {
        let kept = self.kept.as_ref().map_or(("", None), |(name, value)| (*name, Some(value.as_str())));
        link(self.list.path, &[kept, (self.list.filter[0], self.filter.as_deref()), ("sort", order), last])
    }
}

impl<const N: usize> Rows<N> {
    /// Returns the file, if the visitor asked for one.
    pub(super) fn download(&self) -> Option<Csv> {
        let List { id, columns, .. } = self.selection.list;
        self.selection.is_download.then(|| Csv::new(id, columns, &self.rows, &self.gaps))
    }

    /// Shows the first `M` columns as a table. `empty` describes a list without entries, if there is no filter.
    pub(super) fn table<const M: usize>(&self, empty: &str, cells: impl Fn(&[String; N]) -> [Html; M]) -> Html {
        let (selection, list) = (&self.selection, self.selection.list);
        let head = |column: usize| {
            let is_sorted = column == selection.sort;
            let direction = is_sorted.then_some(if selection.is_descending { "descending" } else { "ascending" });
            let order = selection.order(column, is_sorted && !selection.is_descending);
            let target = selection.link(order.as_deref(), ("", None));
            html! { th scope="col" aria-sort=[direction] { a href=(target) { (list.columns[column].title) } } }
        };
        let titles: [&str; M] = std::array::from_fn(|column| list.columns[column].title);
        let rows: Vec<[Html; M]> = self.rows.iter().map(cells).collect();
        self.around(
            empty,
            &parts::table_with(list.id, &html! { @for column in 0..M { (head(column)) } }, titles, &rows),
        )
    }

    /// Shows the filter, the rows as `shown`, and links to the other pages and the file.
    pub(super) fn around(&self, empty: &str, shown: &Html) -> Html {
        let Selection { list, kept, filter, from, sort, is_descending, .. } = &self.selection;
        let ([field, label, example], order) = (list.filter, self.selection.order(*sort, *is_descending));
        let page = |from: usize| self.selection.link(order.as_deref(), ("from", Some(from.to_string().as_str())));
        let end = from + self.rows.len();
        html! {
            @if self.matching > 0 || filter.is_some() {
                form #find .filter action=(list.path) {
                    @if let Some((name, value)) = kept { input type="hidden" name=(name) value=(value); }
                    label { (label) input type="search" name=(field) placeholder=(example) value=[filter]; }
                    @if let Some(order) = &order { input type="hidden" name="sort" value=(order); }
                    button type="submit" { "Filter" }
                }
            }
            (parts::gaps(&self.gaps))
            @if self.matching == 0 {
                p id=(list.id) .empty {
                    @if filter.is_some() { "No " (list.noun) " matches this filter." } @else { (message(empty)) }
                }
            } @else {
                p.summary {
                    span #count {
                        @if self.matching > PAGE { (number(from + 1)) " to " (number(end)) " of " }
                        (parts::counted(self.matching, list.noun))
                    }
                    (parts::download(&self.selection.link(order.as_deref(), ("format", Some("csv")))))
                }
                (shown)
                (parts::pager(
                    (*from > 0).then(|| ("Previous page", page(from.saturating_sub(PAGE)))),
                    (end < self.matching).then(|| ("Next page", page(end))),
                ))
            }
        }
    }
}

/// Returns a text that sorts `web-2` before `Web-10`. Ids in hexadecimal keep the order of their digits.
fn sort_key(text: &str) -> String {
    let mut key = String::new();
    for word in text.to_lowercase().split_inclusive(|letter: char| !letter.is_alphanumeric()) {
        let is_id = word.bytes().take_while(u8::is_ascii_hexdigit).count() >= MIN_ID_DIGITS;
        let mut rest = word;
        while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()).filter(|_| !is_id) {
            let length = rest[start..].bytes().take_while(u8::is_ascii_digit).count();
            key.push_str(&format!("{}{:0>10}", &rest[..start], &rest[start..start + length]));
            rest = &rest[start + length..];
        }
        key.push_str(rest);
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    static LIST: List<3> = List {
        id: "machines",
        path: "/machines",
        filter: ["machine", "Machine", "db"],
        noun: "machine",
        columns: [Column::text("Machine"), Column::text("Zone"), Column::value("Id")],
    };

    fn select(query: &str) -> Rows<3> {
        let row = |number: usize| [format!("DB-{number}"), format!("aws/{}", number % 3), "ffff".to_owned()];
        LIST.selection(&Fields::parse(query).expect("fields")).select((0..250).map(|place| row(place * 7 % 250)))
    }

    fn names(query: &str) -> Vec<String> {
        select(query).rows.into_iter().map(|[name, ..]| name).collect()
    }

    #[test]
    fn a_list_is_sorted_as_a_whole() {
        let pages = ["", "from=100", "from=200"].map(names).concat();
        assert_eq!(pages, (0..250).map(|number| format!("DB-{number}")).collect::<Vec<_>>());
        assert_eq!(names("format=csv&from=100"), pages);
        assert_eq!(names("sort=-machine")[0], "DB-249");
        assert_eq!(names("sort=-zone")[..2], ["DB-2", "DB-5"]);
        assert_eq!(names("from=99999999"), names("from=200"));
        assert_eq!(names("from=x&sort=y"), names(""));
    }

    #[test]
    fn numbers_sort_by_value_and_ids_by_digit() {
        let sorted = ["i-04b8d6e2f1", "i-0c1f2a9be4", "i-10000000aa", "n2b", "n10a", "web-2", "Web-10", "é"];
        assert!(sorted.is_sorted_by_key(|name| sort_key(name)));
    }

    #[test]
    fn every_word_of_a_filter_is_a_part_of_some_name() {
        assert_eq!(names("machine=b-24+AWS/0"), ["DB-24", "DB-240", "DB-243", "DB-246", "DB-249"]);
        assert!(names("machine=ffff").is_empty());
        let shown = select("machine=db&sort=-zone").table("", |[name, ..]| [html! { (name) }]).into_string();
        for link in ["from=100", "format=csv"] {
            assert!(shown.contains(&format!("href=\"/machines?machine=db&amp;sort=-zone&amp;{link}\"")), "{shown}");
        }
        assert!(select("machine=web").around("", &html! {}).into_string().contains("value=\"web\""));
    }
}
