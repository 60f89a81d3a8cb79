//! Conditions that no node sees alone: `keymesh status` finds them by comparing the answers of all nodes.

/// The differences between the nodes' answers, and what could not be checked. Each text is for readers of the tenants
/// that it names.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// What could not be checked, with the reason.
    pub unchecked: Vec<String>,
    /// The names of documents of which nodes have different versions.
    pub differing: Vec<String>,
    /// Nodes on which tenants are placed, but that have none of their data.
    pub without_data: Vec<String>,
    /// Nodes that do not reach others, although these answer.
    pub unconnected: Vec<String>,
    /// The command that tells nodes each other's new addresses, if they need it.
    pub reconnect: Option<String>,
    /// Nodes whose admission needs other operators.
    pub awaited: Vec<String>,
    /// Nodes that left the mesh and are still in the user's context.
    pub former: Vec<String>,
    /// Nodes that a restore replaced, and that still answer without knowing it.
    pub replaced: Vec<String>,
    /// Which tenants need which nodes that the mesh removed.
    pub needed: Vec<String>,
    /// The documents that lack denials which the user signed on this computer, with their number.
    pub forgotten: Vec<String>,
    /// The versions of the software that nodes run.
    pub versions: Vec<String>,
}

pub(super) fn unchecked(survey: &Survey) -> Vec<String> {
    survey.unchecked.clone()
}

pub(super) fn differing(survey: &Survey) -> Vec<String> {
    joined(&survey.differing)
}

pub(super) fn without_data(survey: &Survey) -> Vec<String> {
    survey.without_data.clone()
}

pub(super) fn unconnected(survey: &Survey) -> Vec<String> {
    survey.unconnected.clone()
}

pub(super) fn moved(survey: &Survey) -> Vec<String> {
    survey.reconnect.iter().cloned().collect()
}

pub(super) fn awaited(survey: &Survey) -> Vec<String> {
    joined(&survey.awaited)
}

pub(super) fn former(survey: &Survey) -> Vec<String> {
    joined(&survey.former)
}

pub(super) fn replaced(survey: &Survey) -> Vec<String> {
    joined(&survey.replaced)
}

pub(super) fn needed(survey: &Survey) -> Vec<String> {
    survey.needed.clone()
}

pub(super) fn forgotten(survey: &Survey) -> Vec<String> {
    joined(&survey.forgotten)
}

pub(super) fn versions(survey: &Survey) -> Vec<String> {
    if survey.versions.len() > 1 { joined(&survey.versions) } else { Vec::new() }
}

fn joined(names: &[String]) -> Vec<String> {
    if names.is_empty() { Vec::new() } else { vec![names.join(", ")] }
}
