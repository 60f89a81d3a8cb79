//! Parses committees as users write them: `3 of n1 n2 n3 n4 n5`, `aws: 2 of a1 a2 a3, faults 0`.
//!
//! ```text
//! [PROVIDER:] T of NODE … [, faults F]
//! ```
//!
//! Nodes can be separated by spaces, commas or the word `and`. A provider before the colon is not a name but an
//! assertion: all nodes have to be at that provider.

use std::str::FromStr;

use keymesh_advisor::situation::last_placement;
use keymesh_advisor::words::{committee_text, default_faults};
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::limits;

use crate::error::AdminError;
use crate::session::names;
use crate::text::names::Names;

/// A parsed committee, not yet compared with a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitteeText {
    /// The provider at which all nodes have to be.
    pub provider: Option<String>,
    /// The number of nodes that open the root.
    pub threshold: u8,
    /// The nodes by name or id, in the order of the shares.
    pub nodes: Vec<String>,
    /// The number of nodes that may be dishonest.
    pub faults: u8,
}

/// A syntax error in a committee.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitteeTextError {
    /// Empty, or only a provider.
    #[error("the committee names no nodes; write it as in `3 of n1 n2 n3 n4 n5`")]
    Empty,
    /// A colon without a provider.
    #[error("expected a provider before the colon; write `aws: 3 of n1 n2 n3 n4 n5`, or remove the colon")]
    NoProvider,
    /// No number in the position of the threshold.
    #[error("expected a threshold, found `{found}`; write it as in `3 of n1 n2 n3 n4 n5`")]
    Threshold { found: String },
    /// No `of` after the threshold.
    #[error("expected `of` after {threshold}, {}; write `{threshold} of n1 n2 n3`", found_instead(.found.as_deref()))]
    Of { threshold: u8, found: Option<String> },
    /// No node after `of`.
    #[error("expected nodes after `{threshold} of`; name the custodians, as in `{threshold} of n1 n2 n3`")]
    NoNodes { threshold: u8 },
    /// More nodes than a committee may have.
    #[error("{count} nodes are too many; a committee has at most {}", limits::COMMITTEE)]
    TooMany { count: usize },
    /// No number after `faults`.
    #[error(
        "expected the number of dishonest nodes after `faults`, {}; write `faults 1`",
        found_instead(.found.as_deref())
    )]
    Faults { found: Option<String> },
    /// More text after the faults.
    #[error("unexpected `{found}` after `faults {faults}`; name another committee with another --committee")]
    Trailing { found: String, faults: u8 },
}

fn found_instead(found: Option<&str>) -> String {
    found.map_or_else(|| "found nothing".to_owned(), |found| format!("found `{found}`"))
}

impl FromStr for CommitteeText {
    type Err = CommitteeTextError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (provider, rest) = match text.split_once(':') {
            Some((provider, _)) if provider.trim().is_empty() => return Err(CommitteeTextError::NoProvider),
            Some((provider, rest)) if provider.split_whitespace().count() == 1 => {
                (Some(provider.trim().to_owned()), rest)
            }
            // The colon belongs to a node's name.
            Some(_) | None => (None, text),
        };
        let mut words = rest.split(|c: char| c.is_whitespace() || c == ',').filter(|word| !word.is_empty()).peekable();
        let first = words.next().ok_or(CommitteeTextError::Empty)?;
        let threshold: u8 = first.parse().map_err(|_| CommitteeTextError::Threshold { found: first.to_owned() })?;
        match words.next() {
            Some("of") => {}
            found => return Err(CommitteeTextError::Of { threshold, found: found.map(str::to_owned) }),
        }
        let mut nodes = Vec::new();
        while let Some(word) = words.next_if(|word| *word != "faults") {
            if word != "and" {
                nodes.push(word.to_owned());
            }
        }
        let faults = match words.next() {
            Some(_) => {
                let found = words.next();
                let faults = found.and_then(|found| found.parse().ok());
                faults.ok_or_else(|| CommitteeTextError::Faults { found: found.map(str::to_owned) })?
            }
            None => default_faults(nodes.len()),
        };
        if let Some(found) = words.next() {
            return Err(CommitteeTextError::Trailing { found: found.to_owned(), faults });
        }
        match nodes.len() {
            0 => Err(CommitteeTextError::NoNodes { threshold }),
            count if count > limits::COMMITTEE => Err(CommitteeTextError::TooMany { count }),
            _ => Ok(Self { provider, threshold, nodes, faults }),
        }
    }
}

/// Writes a committee as users do.
pub fn text_of(spec: &CommitteeSpec, names: &Names) -> String {
    committee_text(spec.threshold.into(), &names.list(&spec.members), spec.faults.into())
}

/// Orders a new committee as [`TenantState::with_matched_successors`] does. That needs the providers of the present custodians, also
/// of those that were displaced, as in a restore.
pub(crate) fn matched(document: &Document, root: &Root, committee: u8, new: CommitteeSpec) -> CommitteeSpec {
    let Some(mut tenant) = document.tenant().cloned() else { return new };
    let present = root.committees.iter().flat_map(|committee| &committee.spec.members);
    let former = Vec::from_iter(
        present.filter(|node| !tenant.nodes.contains_key(node)).filter_map(|node| last_placement(document, node)),
    );
    tenant.nodes.extend(former.into_iter().map(|placed| (placed.node, placed.clone())));
    tenant.with_matched_successors(root, committee, new)
}

impl CommitteeText {
    /// Resolves the names to nodes of this tenant.
    ///
    /// # Errors
    /// If a node does not belong to the tenant, or not to the given provider.
    pub fn resolve(&self, tenant: &TenantState, names: &Names) -> Result<CommitteeSpec, AdminError> {
        let find = |text: &String| names::placed_node(tenant, names, text);
        let members = self.nodes.iter().map(find).collect::<Result<Vec<_>, _>>()?;
        if let Some(lost) = members.iter().find(|node| tenant.lost.contains(*node)) {
            let name = names.name(lost);
            return Err(AdminError::usage(format!("{name} was declared lost, so its shares count as erased"))
                .hint("name another node, or give that machine a new identity"));
        }
        if let Some(required) = &self.provider {
            let provider = |node| tenant.nodes.get(node).map(|placed| placed.provider.as_str());
            if let Some(stray) = members.iter().find(|node| provider(node) != Some(required)) {
                let (name, at) = (names.name(stray), provider(stray).unwrap_or("nowhere"));
                return Err(AdminError::usage(format!(
                    "--committee `{required}: …` requires all nodes to be at {required}, but {name} is at {at}"
                ))
                .hint(format!("name another node, or remove `{required}:`")));
            }
        }
        Ok(CommitteeSpec { members, threshold: self.threshold, faults: self.faults })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> CommitteeText {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn committees_are_parsed() {
        let plain = read("3 of n1 n2 n3 n4 n5");
        assert_eq!((plain.threshold, plain.faults, plain.nodes.len(), plain.provider), (3, 1, 5, None));
        let named = read("own: 2 of c1, c2 and c3, faults 1");
        assert_eq!((named.threshold, named.faults), (2, 1));
        assert_eq!((read("2 of c1 c2 c3").faults, read("3 of c1 c2 c3 c4").faults), (0, 1));
        assert_eq!(
            (named.provider.as_deref(), named.nodes.as_slice()),
            (Some("own"), ["c1", "c2", "c3"].map(String::from).as_slice())
        );
    }

    #[test]
    fn errors_show_the_correct_syntax() {
        let many = format!("2 of {}", (0..100).map(|n| format!("n{n} ")).collect::<String>());
        for (text, says) in [
            ("", "names no nodes"),
            ("aws:", "names no nodes"),
            (": 2 of a b", "expected a provider before the colon"),
            ("n1 n2 n3", "expected a threshold, found `n1`"),
            ("300 of n1 n2", "expected a threshold, found `300`"),
            ("2", "expected `of` after 2, found nothing"),
            ("2 n1 n2", "expected `of` after 2, found `n1`"),
            ("2 of", "expected nodes after `2 of`"),
            ("2 of faults 1", "expected nodes after `2 of`"),
            ("2 of n1 n2, faults", "expected the number of dishonest nodes after `faults`, found nothing"),
            ("2 of n1 n2, faults none", "found `none`; write `faults 1`"),
            ("2 of n1 n2, faults 0, n3", "unexpected `n3` after `faults 0`"),
            (&many, "100 nodes are too many"),
        ] {
            let error = text.parse::<CommitteeText>().expect_err(text).to_string();
            assert!(error.contains(says), "{text}: {error}");
        }
    }
}
