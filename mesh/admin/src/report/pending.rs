//! Proposals that need endorsements, and what could not be searched for them.

use std::fmt;

use keymesh_mesh::state::document::LostRight;
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::text::Render;
use crate::text::format::list_words;
use crate::text::ids::short;
use crate::text::time::moment;
use crate::text::view::View;

/// The result of `keymesh pending`.
#[derive(Debug, Serialize)]
pub struct PendingList {
    pub pending: Vec<PendingProposal>,
    /// Documents that could not be read.
    pub unread: Vec<Gap>,
}

/// A node or tenant that could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    pub what: String,
    pub reason: String,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "could not read {}: {}", self.what, self.reason)
    }
}

/// A proposal with everything that it would change.
#[derive(Debug, Clone, Serialize)]
pub struct PendingProposal {
    pub statement: StatementId,
    pub document: DocumentId,
    /// The name of the mesh or tenant.
    pub place: String,
    pub kind: &'static str,
    /// What it would do, in one line.
    pub what: String,
    /// The same with names instead of ids.
    #[serde(skip)]
    pub words: String,
    /// The effect that no later change can undo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub irreversible: Option<&'static str>,
    pub author: PrincipalId,
    /// Who agreed, the author included.
    pub persons: Vec<PrincipalId>,
    pub have: usize,
    pub required: usize,
    pub missing_endorsements: usize,
    pub time: Option<WallTime>,
    /// Set if its author could not make it any more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author_lost_right: Option<LostRight>,
    /// The facts that it would change, by name.
    pub details: Map<String, Value>,
    /// The same facts, one in each line.
    #[serde(skip)]
    pub lines: Vec<String>,
    /// The author's name with the complete id, because the proposer chooses names.
    #[serde(skip)]
    pub by: String,
    #[serde(skip)]
    pub author_name: String,
    /// The names of those who agreed.
    #[serde(skip)]
    pub agreed: Vec<String>,
    /// True if its kind can change which losses the mesh or tenant survives.
    #[serde(skip)]
    pub(crate) affects_losses: bool,
}

impl PendingProposal {
    /// Returns true if commands refuse to endorse it.
    #[doc(hidden)]
    pub fn is_outdated(&self) -> bool {
        self.details.contains_key("outdated")
    }

    /// Describes its support, as in `1 of 2 agreed (ann)`. `list` joins the names.
    pub(crate) fn support(&self, list: impl Fn(&[String]) -> String) -> String {
        let names = if self.agreed.is_empty() { String::new() } else { format!(" ({})", list(&self.agreed)) };
        format!("{} of {} agreed{names}", self.have, self.required)
    }

    /// Describes it with complete ids, for a user who decides about it.
    pub fn describe(&self) -> String {
        let Self { statement, place, what, lines, by, .. } = self;
        let warning = self.author_lost_right.map(|lost| format!("WARNING: {}", lost_right_words(by, lost)));
        let lines = lines.iter().cloned().chain(self.irreversible.map(str::to_owned));
        let lines = lines.chain([format!("proposed by {by}")]).chain(warning);
        format!("{statement}\n  {place}: {what}{}", lines.map(|line| format!("\n    {line}")).collect::<String>())
    }
}

impl Render for PendingList {
    fn text(&self, view: &View) -> String {
        let ids = view.ids(self.pending.iter().map(|proposal| proposal.statement));
        let mut lines = Vec::new();
        for proposal in &self.pending {
            let id = ids.show(&proposal.statement);
            lines.push(format!("{id}  {}: {}", proposal.place, proposal.what));
            lines.extend(proposal.lines.iter().map(|line| format!("    {line}")));
            lines.extend(proposal.irreversible.map(|effect| format!("    {effect}")));
            let mut endorse = format!("keymesh approve {}", proposal.statement);
            if let Some(lost) = proposal.author_lost_right {
                lines.push(format!("    WARNING: {}", lost_right_words(&proposal.by, lost)));
                endorse.push_str(&format!(" --by {}", short(&proposal.author)));
            }
            if proposal.is_outdated() {
                endorse = format!("its author runs: keymesh pending withdraw {id}");
            }
            lines.push(format!(
                "    by {} at {}; {}; {endorse} --as KEYFILE",
                proposal.by,
                proposal.time.map_or_else(|| "?".to_owned(), moment),
                proposal.support(list_words),
            ));
        }
        if lines.is_empty() {
            let what = if self.unread.is_empty() { "" } else { " in the documents that could be read" };
            lines.push(format!("no pending proposals{what}"));
        }
        lines.extend(self.unread.iter().map(ToString::to_string));
        lines.join("\n")
    }
}

/// Explains that the author of a proposal could not make it any more.
pub(crate) fn lost_right_words(author: &str, lost: LostRight) -> String {
    match lost {
        LostRight::Suspended => format!("{author} is suspended; do not approve this unless you know why it is needed"),
        LostRight::Ended => {
            format!("{author} no longer has the right to this; do not approve it unless you know why it is needed")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::{before, words};

    #[test]
    fn pending() {
        let (ann, details) =
            (PrincipalId::from_bytes([10; 32]), serde_json::json!({"person": "who_0b", "name": "bob"}));
        let proposal = PendingProposal {
            statement: StatementId::from_bytes([5; 32]),
            document: DocumentId::from_bytes([9; 32]),
            place: "tenant acme".into(),
            kind: "add-admin",
            what: "add admin bob (who_0b)".into(),
            words: "make bob an admin".into(),
            irreversible: None,
            author: ann,
            persons: vec![ann],
            have: 1,
            required: 2,
            missing_endorsements: 1,
            time: Some(before(5)),
            author_lost_right: None,
            details: details.as_object().expect("an object").clone(),
            lines: words(&["person: who_0b", "name: bob"]),
            by: format!("ann ({ann})"),
            author_name: "ann".into(),
            agreed: words(&["ann"]),
            affects_losses: true,
        };
        let former = PendingProposal { author_lost_right: Some(LostRight::Ended), ..proposal.clone() };
        assert_matches("pending-of-former-admin", &PendingList { pending: vec![former], unread: Vec::new() });
        let unread = vec![Gap { what: "node n3".into(), reason: "connection refused".into() }];
        assert_matches("pending", &PendingList { pending: vec![proposal], unread });
    }
}
