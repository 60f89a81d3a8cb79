//! The commands for admins. Those about a cluster read it with `kubectl`, in its current context.

pub mod check;
mod cluster;
pub mod header;
mod manifests;
pub mod move_keys;
pub mod setup;

/// The lines that a command prints.
#[derive(Debug, Default)]
pub struct Report {
    pub lines: Vec<String>,
    pub has_problems: bool,
}

impl Report {
    fn of(line: String) -> Self {
        Self { lines: vec![line], has_problems: false }
    }

    /// Adds the result of a check. `fine` is the text for a check that has passed.
    fn add(&mut self, fine: &str, result: crate::failure::Result<()>) {
        self.has_problems |= result.is_err();
        self.lines.push(result.map_or_else(|failure| format!("PROBLEM: {}", failure.text), |()| format!("ok: {fine}")));
    }
}
