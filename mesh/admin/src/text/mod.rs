//! How results are printed: text for people, JSON for scripts, and the parts from which texts are made.
//!
//! Nothing here knows what a report is about.

pub mod format;
pub mod ids;
pub mod names;
pub(crate) mod one_of;
pub mod page;
pub mod period;
pub mod table;
pub mod time;
pub mod view;
pub mod words;

pub(crate) use keymesh_advisor::natural_order;
use serde::Serialize;

use view::View;

/// The result of a command. Scripts rely on the names and types of its fields; the text is rendered from the same ones.
pub trait Render: Serialize {
    /// Returns the text, without the last newline.
    fn text(&self, view: &View) -> String;

    /// Returns true if the result is a problem, so that the exit status is 1 although the command ran.
    fn is_bad(&self) -> bool {
        false
    }

    /// Returns true if too few nodes have a denial for it to take effect, so that the exit status is 7.
    fn is_pending(&self) -> bool {
        false
    }
}
