//! The parts that several pages use.
//!
//! maud escapes all text. [`name`] also keeps names that other people chose from hiding or reordering what is around
//! them.

use std::fmt::Display;

use keymesh_wire::error::WireError;
use keymesh_wire::printable::{count, printable};
use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, WallTime};
use maud::{Html, html};

use super::command::ShellCommand;
use super::fields::link;
use super::icons::Icon;
use keymesh_entries::instances;

/// How good a state is. Colours never say that alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Good,
    Warn,
    Bad,
    Quiet,
}

impl Tone {
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
            Self::Quiet => "quiet",
        }
    }

    pub(super) fn icon(self) -> Icon {
        match self {
            Self::Good => Icon::Check,
            Self::Warn => Icon::Warning,
            Self::Bad => Icon::Cross,
            Self::Quiet => Icon::Info,
        }
    }
}

/// Shows text that other people chose.
pub(super) fn name(text: &str) -> Html {
    html! { bdi { (printable(text)) } }
}

/// Shows a name on one line. The stylesheet shortens a long one, and the pointer reveals the rest.
pub(super) fn short_name(text: &str) -> Html {
    html! { @if !text.is_empty() { bdi.short title=(printable(text)) { (printable(text)) } } }
}

/// Shows a machine as its cloud does, with a link to its requests.
pub(super) fn machine(id: &str) -> Html {
    let last = instances::machine(id);
    html! {
        a.machine href=(link("/releases", &[("machine", Some(id))])) title=(printable(id)) {
            bdi.short.prefix { (printable(&id[..id.len() - last.len()])) } bdi.short { (printable(last)) }
        }
    }
}

/// Shows a message. What it has between backticks becomes code.
pub(super) fn message(text: &str) -> Html {
    html! {
        @for (place, part) in text.split('`').enumerate() {
            @if place.is_multiple_of(2) { (name(part)) } @else { code { (name(part)) } }
        }
    }
}

pub(super) fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// Shows a description that starts with a word of this program, and contains names.
pub(super) fn sentence(text: &str) -> Html {
    name(&capitalised(text))
}

/// Shows an error.
pub(super) fn problem(error: &WireError) -> Html {
    html! { p #problem .notice.bad role="alert" { (message(&capitalised(&error.message))) } }
}

/// Shows what is missing on a page.
pub(super) fn gaps(gaps: &[String]) -> Html {
    html! { @for gap in gaps { p.notice.warn.gap { (message(gap)) } } }
}

/// Shows a command to copy.
pub(super) fn command(command: &ShellCommand) -> Html {
    html! { pre { code.command { (command.as_str()) } } }
}

/// Formats a number with commas between thousands.
pub(super) fn number(value: impl Display) -> String {
    let mut digits = value.to_string();
    (1..=digits.len().saturating_sub(1) / 3).fold(digits.len(), |end, _| {
        digits.insert(end - 3, ',');
        end - 3
    });
    digits
}

/// Like [`count`], with commas between thousands.
pub(super) fn counted(amount: usize, noun: &str) -> String {
    count(amount, noun).replacen(&amount.to_string(), &number(amount), 1)
}

/// Formats a duration roughly.
pub(super) fn span(span: Millis) -> String {
    match span.0 / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} hours", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

fn distance(time: WallTime, now: WallTime) -> String {
    // Clocks of other machines can be slightly ahead.
    let is_future = time > now.plus(Millis::seconds(5));
    if is_future {
        format!("in {}", span(now.distance(time)))
    } else {
        format!("{} ago", span(now.distance(time.min(now))))
    }
}

/// Formats the day and the time in UTC.
fn day_and_time(time: WallTime) -> String {
    rfc3339::format(time).replace('T', " ").replace('Z', " UTC")
}

/// Shows a time in UTC, with its distance from now.
pub(super) fn moment(time: WallTime, now: WallTime) -> Html {
    html! { time datetime=(rfc3339::format(time)) { (day_and_time(time)) } small { " " (distance(time, now)) } }
}

/// Shows the distance of a time from now.
pub(super) fn ago(time: WallTime, now: WallTime) -> Html {
    html! { time datetime=(rfc3339::format(time)) title=(day_and_time(time)) { (distance(time, now)) } }
}

/// Shows a time of a list's row, which may be empty, with [`moment`] or [`ago`].
pub(super) fn time_in(text: &str, now: WallTime, show: fn(WallTime, WallTime) -> Html) -> Html {
    rfc3339::parse(text).map(|time| show(time, now)).unwrap_or_default()
}

/// Shows the time at which a page was made.
pub(super) fn clock(now: WallTime) -> Html {
    let text = day_and_time(now);
    let (day, time) = text.split_once(' ').unwrap_or_default();
    html! { time datetime=(rfc3339::format(now)) { b { (time) } " " (day) } }
}

/// Shows links to the previous and the next page, each with its label.
pub(super) fn pager(previous: Option<(&str, String)>, next: Option<(&str, String)>) -> Html {
    html! {
        @if previous.is_some() || next.is_some() {
            p.pager {
                @if let Some((label, link)) = previous { a #previous .button rel="prev" href=(link) { (label) } }
                @if let Some((label, link)) = next { a #next .button rel="next" href=(link) { (label) } }
            }
        }
    }
}

/// Shows the link to a list as a file.
pub(super) fn download(link: &str) -> Html {
    html! { " " a.download href=(link) download { "Download CSV" } }
}

/// Shows text in the colour of errors if `is_bad`.
pub(super) fn flagged(text: &str, is_bad: bool) -> Html {
    html! { span.bad[is_bad] { (text) } }
}

/// Shows a state.
pub(super) fn badge(text: &str, tone: Tone) -> Html {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

/// Shows a table, or a message if it has no rows.
pub(super) fn table<const N: usize>(id: &str, titles: [&str; N], rows: &[[Html; N]], empty: &str) -> Html {
    if rows.is_empty() {
        return html! { p id=(id) .empty { (message(empty)) } };
    }
    table_with(id, &html! { @for title in &titles { th scope="col" { (title) } } }, titles, rows)
}

/// Shows a table with these cells in its head. On narrow screens, the stylesheet shows each row as a list, with the
/// titles from `data-title`.
pub(super) fn table_with<const N: usize>(id: &str, head: &Html, titles: [&str; N], rows: &[[Html; N]]) -> Html {
    html! {
        div.wide {
            table id=(id) {
                thead { tr { (head) } }
                tbody {
                    @for row in rows {
                        tr { @for (title, cell) in titles.iter().zip(row) { td data-title=(title) { (cell) } } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_shows_commands_as_code() {
        let shown = message("run `keymesh <b>` first").into_string();
        assert_eq!(shown, "<bdi>run </bdi><code><bdi>keymesh &lt;b&gt;</bdi></code><bdi> first</bdi>");
    }

    #[test]
    fn a_time_has_its_distance() {
        let shown = moment(WallTime(0), WallTime(3 * 86_400_000)).into_string();
        assert_eq!(
            shown,
            "<time datetime=\"1970-01-01T00:00:00Z\">1970-01-01 00:00:00 UTC</time><small> 3 days ago</small>"
        );
        assert_eq!([60_000, 900].map(|time| distance(WallTime(time), WallTime(0))), ["in 60 s", "0 s ago"]);
    }

    #[test]
    fn large_numbers_have_commas() {
        assert_eq!([0, 999, 1000, 123_456, 1_234_567].map(number), ["0", "999", "1,000", "123,456", "1,234,567"]);
        assert_eq!((counted(1, "key"), counted(10_000, "key")), ("1 key".into(), "10,000 keys".into()));
    }
}
