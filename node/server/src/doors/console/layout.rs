//! The frame of all pages. Tests in browsers rely on the ids of elements.

use keymesh_wire::error::WireError;
use keymesh_wire::printable::printable;
use maud::{DOCTYPE, Html, html};

use super::command::ShellCommand;
use super::icons::Icon;
use super::parts::{Tone, command, name, problem};

/// The pages in the navigation, with their ids.
const PAGES: [(&str, &str, &str); 10] = [
    ("overview", "/", "Overview"),
    ("nodes", "/nodes", "Nodes"),
    ("machines", "/machines", "Machines"),
    ("fleets", "/fleets", "Fleets"),
    ("releases", "/releases", "Key releases"),
    ("pending", "/pending", "Pending"),
    ("keys", "/keys", "Keys"),
    ("clients", "/clients", "Clients"),
    ("rights", "/rights", "Rights"),
    ("tenants", "/tenants", "Tenants"),
];

/// A page for a visitor.
#[derive(Debug)]
pub(super) struct Page {
    /// Its id in the navigation.
    pub(super) id: &'static str,
    pub(super) title: &'static str,
    /// The commands that show the same.
    pub(super) commands: Vec<ShellCommand>,
    pub(super) content: Html,
    /// What is wrong with the request. The page shows it above its content, so that a form keeps its values.
    pub(super) problem: Option<WireError>,
    pub(super) banner: Option<Banner>,
}

impl Page {
    pub(super) fn new(id: &'static str, title: &'static str, commands: Vec<ShellCommand>, content: Html) -> Self {
        Self { id, title, commands, content, problem: None, banner: None }
    }
}

/// A state that replaces the heading of a page. The browser's tab shows it, too.
#[derive(Debug)]
pub(super) struct Banner {
    pub(super) tone: Tone,
    pub(super) title: String,
    /// The number of seconds after which the page reloads itself.
    pub(super) refresh: Option<u32>,
    pub(super) content: Html,
}

/// The visitor and place that every page names.
#[derive(Debug)]
pub(super) struct Frame<'f> {
    pub(super) tenant: &'f str,
    pub(super) person: &'f str,
    pub(super) node: &'f str,
}

/// Renders a page with the navigation.
pub(super) fn page(page: &Page, frame: &Frame<'_>) -> String {
    let body = html! {
        header {
            p #place {
                span.brand { (Icon::Logo) "keymesh" }
                span { strong { (name(frame.tenant)) } " on node " (name(frame.node)) }
            }
            form #sign-out method="post" action="/sign-out" {
                span #person { (name(frame.person)) } " "
                button type="submit" { "Sign out" }
            }
        }
        nav #navigation aria-label="Pages" {
            @for (id, path, title) in PAGES {
                a id={ "nav-" (id) } href=(path) aria-current=[(id == page.id).then_some("page")] { (title) }
            }
        }
        main id={ "page-" (page.id) } {
            @match &page.banner {
                Some(banner) => (banner.content),
                None => h1 { (page.title) },
            }
            @if let Some(error) = &page.problem { (problem(error)) }
            (page.content)
            @if !page.commands.is_empty() {
                section #commands {
                    h2 { "The same on the command line" }
                    @for shown in &page.commands { (command(shown)) }
                }
            }
        }
    };
    document(page.title, page.banner.as_ref(), &body)
}

/// Renders a page for people who have not signed in.
pub(super) fn outside(title: &str, id: &str, content: &Html) -> String {
    document(title, None, &html! { main id={ "page-" (id) } .card { (Icon::Logo) h1 { (title) } (content) } })
}

fn document(title: &str, banner: Option<&Banner>, body: &Html) -> String {
    let colour = match banner.map(|banner| banner.tone) {
        Some(Tone::Good) => "green",
        Some(Tone::Warn) => "orange",
        Some(Tone::Bad) => "red",
        Some(Tone::Quiet) | None => "slategray",
    };
    let icon =
        format!("<svg xmlns='http://www.w3.org/2000/svg' viewBox='-1 -1 2 2'><circle r='.9' fill='{colour}'/></svg>");
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                @if let Some(seconds) = banner.and_then(|banner| banner.refresh) {
                    meta http-equiv="refresh" content=(seconds);
                }
                title { (printable(banner.map_or(title, |banner| &banner.title))) " - keymesh" }
                link rel="icon" href={ "data:image/svg+xml," (icon) };
                link rel="stylesheet" href="/style.css";
            }
            body { (body) }
        }
    };
    document.into_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doors::console::parts::table;

    #[test]
    fn names_stay_text() {
        let wrong = "\"><script>alert(1)</script>\u{202e}'";
        let shown = page(
            &Page::new(
                "nodes",
                "Nodes",
                vec![ShellCommand::new("status").option("tenant", wrong)],
                table("list", ["Name"], &[[name(wrong)]], "none"),
            ),
            &Frame { tenant: wrong, person: wrong, node: wrong },
        );
        assert!(!shown.contains("<script") && !shown.contains('\u{202e}'), "{shown}");
        // The tenant, the person, the node and the row.
        assert_eq!(shown.matches("<bdi>&quot;&gt;&lt;script&gt;alert(1)&lt;/script&gt;\u{fffd}'</bdi>").count(), 4);
        assert!(shown.contains("<a id=\"nav-nodes\" href=\"/nodes\" aria-current=\"page\">Nodes</a>"), "{shown}");
        assert!(shown.contains("<a id=\"nav-keys\" href=\"/keys\">Keys</a>"));
    }
}
