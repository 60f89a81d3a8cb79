//! Renders a report as one HTML file that works without a network. It contains no scripts and loads no fonts or images,
//! and its content security policy forbids both. maud escapes all text.

use std::collections::BTreeMap;

use keymesh_advisor::requests::Delivery;
use keymesh_mesh::state::TenantState;
use keymesh_wire::time::WallTime;
use maud::{DOCTYPE, Html, html};

use super::totals::Totals;
use super::{Report, Section};
use crate::text::format::{count, printable};
use crate::text::names::Names;
use crate::text::time::moment;

/// Maximum number of rows in a table, because browsers become slow with more.
const MAX_ROWS: usize = 5000;
/// Maximum length in bytes of a cell that is not wrapped.
const MAX_UNWRAPPED_BYTES: usize = 40;
/// Number of bars in the timeline.
const BARS: usize = 72;
/// Height of the bars and width of the timeline.
const HEIGHT: u64 = 120;
const WIDTH: usize = 1008;

/// The kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// A key was released.
    Released,
    /// A request was refused.
    Refused,
    /// An admin changed something.
    Changed,
}

/// Equal events at about the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    pub time: WallTime,
    pub event: Event,
    pub count: u64,
}

/// A zone on the map.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Zone {
    provider: String,
    name: String,
    nodes: Vec<String>,
    released: u64,
    refused: u64,
}

impl Zone {
    /// Returns the zones with nodes of the tenant or with instances that requested keys.
    pub fn all(tenant: &TenantState, names: &Names, totals: &Totals) -> Vec<Self> {
        let mut zones: BTreeMap<&str, Self> = BTreeMap::new();
        let new = |zone: &str| {
            let (provider, name) = zone.split_once('/').unwrap_or(("", zone));
            Self { provider: provider.to_owned(), name: name.to_owned(), ..Self::default() }
        };
        for placed in tenant.nodes.values() {
            let here = tenant.nodes.iter().filter(|(_, other)| other.zone == placed.zone).map(|(node, _)| node);
            zones.entry(&placed.zone).or_insert_with(|| Self { nodes: names.sorted(here), ..new(&placed.zone) });
        }
        for (request, total) in totals.groups() {
            let Some(zone) = request.zone.as_deref() else { continue };
            let zone = zones.entry(zone).or_insert_with(|| new(zone));
            zone.released += total.count * u64::from(request.delivery == Delivery::Released);
            zone.refused += total.count * u64::from(request.delivery == Delivery::Refused);
        }
        zones.into_values().collect()
    }
}

const STYLE: &str = "
:root{color-scheme:light dark;--line:#8884;--soft:#8881;--good:#2a7f62;--bad:#c2452d;--change:#3b6fb6}
body{font:15px/1.5 system-ui,sans-serif;max-width:1180px;margin:2rem auto;padding:0 1rem}
h1{font-size:1.6rem;margin-bottom:0}h2{font-size:1.1rem;margin-top:2.2rem}p.lead{opacity:.75;margin-top:.2rem}
.wide{overflow-x:auto}table{border-collapse:collapse;font-size:.85rem;min-width:100%}
th,td{text-align:left;vertical-align:top;padding:.35rem .8rem .35rem 0;border-bottom:1px solid var(--line);overflow-wrap:break-word;max-width:24rem}
th{white-space:nowrap;opacity:.75;font-weight:600}td.short{white-space:nowrap}
ul.notes{border-left:4px solid var(--change);background:var(--soft);padding:.6rem 1rem .6rem 2rem}
.map{display:flex;flex-wrap:wrap;gap:1rem}.provider{border:1px solid var(--line);border-radius:8px;padding:.6rem .8rem}
.provider>b{display:block;margin-bottom:.4rem}.zones{display:flex;flex-wrap:wrap;gap:.6rem}
.zone{background:var(--soft);border-radius:6px;padding:.5rem .8rem;min-width:9rem}.zone small{display:block;opacity:.75}
.bar{height:6px;border-radius:3px;background:var(--good);margin:.3rem 0}.refused{color:var(--bad)}
svg{width:100%;height:auto;display:block}.r{fill:var(--good)}.x{fill:var(--bad)}.c{fill:var(--change)}
svg text{fill:currentColor;font-size:12px;opacity:.75}.key i{display:inline-block;width:.8em;height:.8em;margin:0 .3em 0 1em}
";

/// Renders the page.
pub fn render(title: &str, lead: &str, report: &Report, zones: &[Zone], span: (WallTime, WallTime)) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width,initial-scale=1";
                meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                title { (title) " - keymesh" }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                h1 { (title) }
                p.lead { (printable(lead)) }
                @if !report.notes.is_empty() {
                    ul.notes { @for note in &report.notes { li { (printable(note)) } } }
                }
                (timeline(&report.marks, span))
                (map(zones))
                @for section in &report.sections { (table(section)) }
            }
        }
    };
    page.into_string()
}

fn table(section: &Section) -> Html {
    let more = section.rows.len().saturating_sub(MAX_ROWS);
    html! {
        h2 { (section.title) }
        @if section.rows.is_empty() {
            p { (section.empty) }
        } @else {
            div.wide {
                table {
                    thead { tr { @for title in &section.columns { th { (title) } } } }
                    tbody {
                        @for row in section.rows.iter().take(MAX_ROWS) {
                            tr {
                                @for cell in row { td.short[cell.len() <= MAX_UNWRAPPED_BYTES] { (printable(cell)) } }
                            }
                        }
                    }
                }
            }
        }
        @if more > 0 { p { (count(more, "more row")) ": use --json, or a shorter period" } }
    }
}

/// Counts the events of each kind in each bar.
fn bars(marks: &[Mark], (from, to): (WallTime, WallTime)) -> Vec<[u64; 3]> {
    let mut bars = vec![[0; 3]; BARS];
    let length = to.0.saturating_sub(from.0).max(1);
    for mark in marks.iter().filter(|mark| mark.time >= from) {
        // A node's clock may be ahead of this machine's.
        let place = (u128::from(mark.time.0 - from.0) * BARS as u128 / u128::from(length)).min(BARS as u128 - 1);
        bars[place as usize][mark.event as usize] += mark.count;
    }
    bars
}

fn timeline(marks: &[Mark], span: (WallTime, WallTime)) -> Html {
    let (bars, wide) = (bars(marks, span), WIDTH / BARS);
    let most = bars.iter().map(|bar| bar.iter().sum()).max().unwrap_or(0u64).max(1);
    let begin = |bar: usize| WallTime(span.0.0 + (span.1.0.saturating_sub(span.0.0)) / BARS as u64 * bar as u64);
    // Every event is visible, even next to many others.
    let high = |number: u64| if number == 0 { 0 } else { (number * HEIGHT / most).max(2) };
    html! {
        h2 { "Timeline" }
        p.key {
            i style="background:var(--good)" {} "released"
            i style="background:var(--bad)" {} "refused"
            i style="background:var(--change)" {} "changed by admins"
        }
        svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT + 30) } role="img" aria-label="Timeline" {
            @for (place, bar) in bars.iter().enumerate() {
                g {
                    title {
                        "from " (moment(begin(place))) ": " (bar[0]) " released, " (bar[1]) " refused, " (bar[2]) " changes"
                    }
                    @for (event, class) in ["r", "x", "c"].into_iter().enumerate() {
                        @let below: u64 = bar[..event].iter().map(|number| high(*number)).sum();
                        rect class=(class) x=(place * wide) width=(wide - 2) height=(high(bar[event]))
                            y=(HEIGHT + 6 - (below + high(bar[event])).min(HEIGHT + 6)) {}
                    }
                }
            }
            line x1="0" x2=(WIDTH) y1=(HEIGHT + 7) y2=(HEIGHT + 7) stroke="currentColor" stroke-opacity=".3" {}
            text x="0" y=(HEIGHT + 24) { (moment(span.0)) }
            text x=(WIDTH) y=(HEIGHT + 24) text-anchor="end" { (moment(span.1)) }
        }
    }
}

fn map(zones: &[Zone]) -> Html {
    let mut providers: BTreeMap<&str, Vec<&Zone>> = BTreeMap::new();
    for zone in zones {
        providers.entry(&zone.provider).or_default().push(zone);
    }
    let most = zones.iter().map(|zone| zone.released).max().unwrap_or(0).max(1);
    html! {
        h2 { "Zones" }
        div.map {
            @for (provider, zones) in &providers {
                div.provider {
                    b { (printable(provider)) }
                    div.zones {
                        @for zone in zones {
                            div.zone {
                                (printable(&zone.name))
                                div.bar style={ "width:" (zone.released * 100 / most) "%" } {}
                                small { (count(zone.released as usize, "release")) }
                                @if zone.refused > 0 { small.refused { (zone.refused) " refused" } }
                                small {
                                    @if zone.nodes.is_empty() { "no node" } @else { (printable(&zone.nodes.join(", "))) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}
