//! A chart of the requests for keys in each hour of the last day.

use keymesh_wire::time::WallTime;
use maud::{Html, html};

use crate::doors::console::parts::{gaps, number};
use crate::node::audit_search::day::{Day, HOUR, HOURS};

/// The height of the plot, in the units of the picture.
const HEIGHT: f64 = 100.0;
/// The height of the smallest bar, so that a single refusal among thousands of releases is visible.
const MIN_HEIGHT: f64 = 2.5;
/// The number of hours between two labels.
const LABEL_HOURS: usize = 4;

/// Draws the chart. `missing` says whose requests are not in it.
pub(super) fn chart(day: &Day, missing: &[String], now: WallTime) -> Html {
    let first = Day::first_hour(now);
    let of_hour = |number| day.hours.get(&number).map_or([0, 0], |hour| [hour.allowed.total(), hour.refused.total()]);
    let hours: Vec<(u64, [u64; 2])> = (first..first + HOURS).map(|number| (number % 24, of_hour(number))).collect();
    let [allowed, refused] = [0, 1].map(|kind| hours.iter().fold(0, |sum: u64, (_, of)| sum.saturating_add(of[kind])));
    let top = round_up(hours.iter().map(|(_, [allowed, refused])| allowed.saturating_add(*refused)).max().unwrap_or(0));
    let height = |count: u64| if count == 0 { 0.0 } else { (count as f64 / top as f64 * HEIGHT).max(MIN_HEIGHT) };
    let is_estimate = day.hours.values().any(|hour| hour.allowed.is_estimate() || hour.refused.is_estimate());
    let about = if is_estimate { "about " } else { "" };
    let partial = day.is_partial.then(|| "A node has not counted all of its records yet.".to_owned());
    html! {
        p.totals {
            a #allowed .allowed href="/releases?since=24h&decision=allowed" { (about) b { (number(allowed)) } " allowed" }
            a #refused .refused href="/releases?since=24h&decision=refused" { (about) b { (number(refused)) } " refused" }
        }
        div.chart {
            div.scale aria-hidden="true" { span { (number(top)) } span { (number(top / 2)) } span { "0" } }
            svg viewBox={ "0 0 " (HOURS * 10) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label="Allowed and refused requests in each of the last 24 hours" {
                path.grid d={ "M0 0H240M0 50H240M0 100H240" } {}
                @for (place, (hour, [allowed, refused])) in hours.iter().enumerate() {
                    @let (x, lower, upper) = (place * 10 + 1, height(*allowed), height(*refused));
                    g {
                        title { (format!("{hour:02}:00 UTC: ")) (number(allowed)) " allowed, " (number(refused)) " refused" }
                        (bar("allowed", x, HEIGHT - lower, lower))
                        (bar("refused", x, HEIGHT - lower - upper, upper))
                    }
                }
            }
            div.hours aria-hidden="true" {
                @for (hour, _) in hours.iter().step_by(LABEL_HOURS) { span { (format!("{hour:02}:00")) } }
            }
        }
        (gaps(&missing.iter().cloned().chain(partial).collect::<Vec<_>>()))
    }
}

fn bar(class: &str, x: usize, y: f64, height: f64) -> Html {
    html! { rect class=(class) x=(x) width="8" y=(format!("{y:.1}")) height=(format!("{height:.1}")) {} }
}

/// Returns a sentence if all requests of this hour and the previous one were refused, as after a wrong policy.
pub(super) fn only_refusals(day: &Day, now: WallTime) -> Option<String> {
    let first = (now.0 / HOUR).saturating_sub(1);
    let mut hours = day.hours.range(first..).map(|(_, hour)| hour).peekable();
    let is_so = !day.is_partial && hours.peek().is_some() && hours.all(|hour| hour.allowed.total() == 0);
    is_so.then(|| format!("Every request since {:02}:00 UTC was refused; Key releases says why.", first % 24))
}

/// Returns the next round number that can be halved, for the top of the scale.
fn round_up(number: u64) -> u64 {
    let unit = 10_u64.pow(number.max(1).ilog10());
    let steps = [1, 2, 4, 6, 8, 10].map(|step| unit.saturating_mul(step));
    steps.into_iter().find(|top| *top >= number.max(2)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_with_nothing_but_refusals_is_noted() {
        let tally = |alone: u64| serde_json::json!({"alone": alone, "shared": 0, "samples": []});
        let hour =
            |allowed| serde_json::from_value(serde_json::json!({"allowed": tally(allowed), "refused": tally(9)}));
        let day =
            Day { hours: [(5, hour(1).expect("an hour")), (6, hour(0).expect("an hour"))].into(), is_partial: false };
        assert_eq!([6, 7, 8].map(|hour| only_refusals(&day, WallTime(hour * HOUR)).is_some()), [false, true, false]);
    }

    #[test]
    fn the_scale_is_round_and_contains_every_bar() {
        assert_eq!([0, 1, 3, 10, 11, 999, 10_400, u64::MAX].map(round_up), [2, 2, 4, 10, 20, 1000, 20_000, u64::MAX]);
    }
}
