//! The terminal that the user sees.

use std::io::{self, IsTerminal as _};

/// Returns the width in columns of the terminal that standard output goes to, or `None` for a file or pipe.
pub(crate) fn width() -> Option<usize> {
    let out = io::stdout();
    let (terminal_size::Width(columns), _) = terminal_size::terminal_size_of(&out).filter(|_| out.is_terminal())?;
    Some(usize::from(columns))
}

/// Returns true if warnings may be coloured: not with `NO_COLOR` (<https://no-color.org>) or on a simple terminal.
pub(crate) fn has_colour() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|kind| kind != "dumb")
}
