//! The part of a tenant's upgrade that concerns machines which get keys that they do not own.

use keymesh_advisor::effects::Affected;
use keymesh_advisor::policy::sharing::Sharing;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, NewPolicy};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::printable::shell_word;

use crate::change::comparable;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::{count, list_words, printable};
use crate::text::names::scope_path;

/// Maximum number of machines that a text names.
const MAX_LINES: usize = 20;

/// The admins' choice about permits that give machines the keys of others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SharedKeys {
    /// Refuses the upgrade if there are such permits.
    #[default]
    Refuse,
    /// Marks them, so that they keep their effect.
    Keep,
    /// Leaves them unmarked, so that they apply only to owners and borrowers.
    Stop,
}

impl SharedKeys {
    /// Returns an error if the admins have to choose.
    pub(super) fn check(self, tenant: &TenantState, sharing: &Sharing) -> Result<(), AdminError> {
        if self != Self::Refuse || sharing.loses.is_empty() && sharing.marked.is_empty() {
            return Ok(());
        }
        let what =
            "the new rules give a key only to its owner and borrowers, unless a permit is marked `@shared`".to_owned();
        let command = format!("keymesh tenant upgrade {}", shell_word(&tenant.name));
        let keep = (!sharing.marked.is_empty())
            .then(|| format!("to mark permits in {}: {command} --keep-sharing", scopes(tenant, sharing)));
        let hints = keep.into_iter().chain([format!("to accept the losses: {command} --stop-sharing")]);
        Err(hints.fold(
            AdminError::new(ErrorKind::Refused, [vec![what], losses(&sharing.loses)].concat().join("\n  ")),
            AdminError::hint,
        ))
    }

    /// Describes the consequences of this choice.
    pub(super) fn effects(self, tenant: &TenantState, sharing: &Sharing) -> Vec<String> {
        let marks = self == Self::Keep && !sharing.marked.is_empty();
        let marked = marks.then(|| {
            format!(
                "Permits in {} get the mark `@shared`, so that they still give machines the keys of others",
                scopes(tenant, sharing)
            )
        });
        let untried = "There are too many machines and keys to try all pairs. Mark each permit that should give a machine the key of \
                       another one with `@shared` first";
        let lost = losses(if marks { &sharing.still_loses } else { &sharing.loses });
        marked.into_iter().chain(lost).chain((!sharing.complete).then(|| untried.to_owned())).collect()
    }
}

fn scopes(tenant: &TenantState, sharing: &Sharing) -> String {
    printable(&list_words(&Vec::from_iter(sharing.marked.iter().map(|new| scope_path(tenant, &new.scope)))))
}

fn losses(all: &[Affected]) -> Vec<String> {
    let line = |Affected { instance, client, keys, paths, .. }: &Affected| {
        let client = client.as_ref().map(|client| format!(" for client {client}")).unwrap_or_default();
        let more = Some(keys.len() - paths.len())
            .filter(|more| *more > 0)
            .map(|more| format!(" and {more} more"))
            .unwrap_or_default();
        printable(&format!("{instance} would lose {}{more}{client}", paths.join(", ")))
    };
    let more = all.len().checked_sub(MAX_LINES).filter(|more| *more > 0);
    all.iter()
        .take(MAX_LINES)
        .map(line)
        .chain(more.map(|more| format!("{} would lose keys, too", count(more, "other machine"))))
        .collect()
}

/// Returns the waiting proposals of exactly these marks, each with true if `who` has endorsed it.
pub(super) fn proposed_marks(document: &Document, sharing: &Sharing, who: &PrincipalId) -> Vec<(StatementId, bool)> {
    let is_mark = |new: &NewPolicy| {
        sharing.marked.iter().any(|own| own.scope == new.scope && comparable(&own.text) == comparable(&new.text))
    };
    let marks =
        Proposal::all_decisions(document).filter(|(_, body)| matches!(body, Body::SetPolicy(new) if is_mark(new)));
    marks.map(|(proposal, _)| (proposal.support.statement, proposal.support.persons.contains(who))).collect()
}
