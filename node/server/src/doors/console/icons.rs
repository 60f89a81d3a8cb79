//! Small pictures inside pages. Each stands next to a text with the same meaning, and has that text's colour.

use maud::{Output, ToHtml, html};

#[derive(Debug, Clone, Copy)]
pub(super) enum Icon {
    Check,
    Cross,
    Warning,
    Info,
    Question,
    Key,
    Logo,
}

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        const RING: &str = "M2 12a10 10 0 1 0 20 0a10 10 0 1 0-20 0";
        let (outline, inside) = match self {
            Self::Check => (RING, "M7.5 12.5l3 3l6-7"),
            Self::Cross => (RING, "M8.5 8.5l7 7m0-7l-7 7"),
            Self::Warning => ("M12 2.8l10.2 18H1.8z", "M12 9.5v5m0 3v.01"),
            Self::Info => (RING, "M12 11v6m0-9.5v.01"),
            Self::Question => (RING, "M9.2 9.5a2.8 2.8 0 1 1 4.2 2.4c-.9.6-1.4 1-1.4 2m0 3.2v.01"),
            Self::Key => ("M2.5 12a4.5 4.5 0 1 0 9 0a4.5 4.5 0 1 0-9 0", "M11.5 12h10v4m-4-4v3"),
            Self::Logo => ("M12 2l8.7 5v10L12 22l-8.7-5V7z", "M9.5 10a2.5 2.5 0 1 0 5 0a2.5 2.5 0 1 0-5 0M12 12.5v4"),
        };
        output.push(html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d={ (outline) (inside) } {} } });
    }
}
