//! The lines that describe a proposal. Each has its meaning next to its text, so that no text of a user can choose its colour.

use std::fmt::Display;

/// The meaning of a line that readers should notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    Added,
    Removed,
    Warning,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub text: String,
    pub mark: Option<Mark>,
}

/// See the [module](self).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lines(pub Vec<Line>);

impl Lines {
    /// Adds a line without a mark.
    pub fn push(&mut self, text: String) {
        self.push_marked(None, text);
    }

    pub fn push_marked(&mut self, mark: Option<Mark>, text: String) {
        self.0.push(Line { text, mark });
    }

    /// Adds an entry of a list, with a sign if it is added or removed.
    pub(super) fn push_entry(&mut self, mark: Option<Mark>, entry: impl Display) {
        let sign = match mark {
            Some(Mark::Added) => '+',
            Some(Mark::Removed) => '-',
            Some(Mark::Warning) | None => ' ',
        };
        self.push_marked(mark, format!("  {sign} {entry}"));
    }

    /// Adds indented lines.
    pub(super) fn nest(&mut self, inner: Self) {
        self.0.extend(inner.0.into_iter().map(|line| Line { text: format!("  {}", line.text), ..line }));
    }

    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(|line| line.text.clone()).collect()
    }
}

impl Extend<String> for Lines {
    fn extend<T: IntoIterator<Item = String>>(&mut self, texts: T) {
        texts.into_iter().for_each(|text| self.push(text));
    }
}
