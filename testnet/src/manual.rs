//! The commands in the manual, for tests that run them as written.

use std::fs;

use crate::binaries;

/// Returns a page of the manual, from whichever part has it.
///
/// # Panics
/// If it cannot be read.
pub fn read(page: &str) -> String {
    let paths =
        ["guide", "reference", "internals"].map(|part| binaries::workspace().join("docs").join(part).join(page));
    let path = paths.into_iter().find(|path| path.exists()).unwrap_or_else(|| panic!("the manual has no page {page}"));
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

/// Returns the shell blocks below a heading of a page, in order.
///
/// # Panics
/// If the page has no such heading.
pub fn commands<'p>(page: &'p str, heading: &str) -> Vec<&'p str> {
    let section = page.split(&format!("\n## {heading}\n")).nth(1).expect("the page has this section");
    let section = section.split("\n## ").next().expect("something");
    section.split("```sh\n").skip(1).map(|block| block.split("```").next().expect("a block ends")).collect()
}
