//! The result of an operation that has two kinds of results.

use serde::Serialize;

use super::Render;
use super::view::View;

/// One of two reports. Text and JSON are those of the report alone.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum OneOf<U, O> {
    Usual(U),
    Other(O),
}

impl<U: Render, O: Render> Render for OneOf<U, O> {
    fn text(&self, view: &View) -> String {
        match self {
            Self::Usual(report) => report.text(view),
            Self::Other(report) => report.text(view),
        }
    }

    fn is_bad(&self) -> bool {
        match self {
            Self::Usual(report) => report.is_bad(),
            Self::Other(report) => report.is_bad(),
        }
    }
}
