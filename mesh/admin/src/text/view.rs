//! How a text is shown: to a person at a terminal, or to a script that reads a file or pipe.
//!
//! A terminal gets what fits on a screen, with short ids. Everything else gets all details and complete ids, because
//! scripts read them.

use keymesh_wire::time::{Millis, WallTime};

use super::ids::Ids;
use super::time::distance;

/// The reader of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct View {
    /// The columns of the terminal; `None` for a file or pipe.
    pub width: Option<usize>,
    pub detail: Detail,
}

/// How much the user asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// What fits on a screen.
    Summary,
    /// Everything, with a flag such as `--all`.
    All,
}

impl Detail {
    /// Returns the detail that a flag asks for.
    pub fn all_if(flag: bool) -> Self {
        if flag { Self::All } else { Self::Summary }
    }
}

impl View {
    /// Returns true if the text has to contain everything that a script may read.
    pub fn is_full(&self) -> bool {
        self.width.is_none() || self.detail == Detail::All
    }

    /// Formats a duration: in one readable unit for people, unchanged for scripts.
    pub fn span(&self, span: Millis) -> String {
        if self.width.is_some() { readable(span) } else { span.to_string() }
    }

    /// Formats the distance between now and another time.
    pub fn distance(&self, now: WallTime, then: WallTime) -> String {
        match self.width {
            None => distance(now, then),
            Some(_) if then > now => format!("in {}", readable(now.distance(then))),
            Some(_) => format!("{} ago", readable(now.distance(then))),
        }
    }

    /// Shortens the ids of one list, so that each remains unique in it.
    pub fn ids<I: ToString>(&self, ids: impl IntoIterator<Item = I>) -> Ids {
        if self.width.is_some() { Ids::unique(ids) } else { Ids::complete() }
    }
}

/// Formats a duration in the largest unit of which there are at least two.
fn readable(Millis(ms): Millis) -> String {
    let units = [("d", 24 * 3600 * 1000), ("h", 3600 * 1000), ("min", 60 * 1000), ("s", 1000)];
    match units.into_iter().find(|(_, length)| ms >= 2 * length) {
        Some((unit, length)) => format!("{} {unit}", ms / length),
        None => format!("{ms} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn both() -> (View, View) {
        let view = |width| View { width, detail: Detail::Summary };
        (view(Some(80)), view(None))
    }

    #[test]
    fn people_read_durations_in_one_unit_and_scripts_exact_ones() {
        let (person, script) = both();
        let spans = [950, 6338, 119_000, 121_000, 7_300_000, 200_000_000].map(Millis);
        assert_eq!(spans.map(|span| person.span(span)), ["950 ms", "6 s", "119 s", "2 min", "2 h", "2 d"]);
        assert_eq!(script.span(Millis(6338)), "6338 ms");
        assert_eq!(person.distance(WallTime(9000), WallTime(2000)), "7 s ago");
        assert!(script.is_full(), "a pipe gets all details");
    }
}
