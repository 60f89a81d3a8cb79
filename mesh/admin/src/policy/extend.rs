//! Adds permits to a policy, without losing or reviving the permits of parallel commands.

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::permits;
use keymesh_advisor::policy::permits::has_line;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, NewPolicy, Scope};

use crate::change::comparable;
use crate::error::{AdminError, ErrorKind};
use crate::session::change_set::BaseState;
use crate::session::partial_tenant::PartialTenant;
use crate::session::partial_tenant::excerpts::{self, Undecided};
use crate::text::ids::short;
use crate::text::names::scope_path;

/// The end of the hint of each error that lasts only until a policy has its block.
pub(crate) const AFTER_THE_BLOCK: &str = "see `keymesh status`, and repeat this afterwards";

/// Returns the policy of a scope with these lines. Conflicting policies are merged if only commands wrote them.
///
/// # Errors
/// If the policy is full, is in another conflict, or would replace a proposal; [`excerpts::insufficient`].
pub(crate) fn with_permits(part: &mut PartialTenant, scope: Scope, lines: &[String]) -> Result<NewPolicy, AdminError> {
    // Teams see no proposals.
    let undecided = part.shows_everything().then(|| part.undecided()).transpose()?;
    if let Some(undecided) = &undecided {
        // The policy may equal a waiting change, which the command then has to find in the document.
        if undecided.proposals.iter().any(|one| one.pending.is_change()) {
            excerpts::whole(part.tenant())?;
        }
        // This marks the policies that wait for a block. In the other order, a block between both reads would hide a policy.
        part.policies()?;
    }
    let (tenant, path) = (part.tenant(), scope_path(part.tenant(), &scope));
    let mut text = match &permits::final_policies(tenant, &scope)[..] {
        [] => String::new(),
        [text] => (*text).clone(),
        several if several.iter().any(|text| permits::has_other_rules(text)) => {
            return Err(AdminError::new(ErrorKind::Policy, format!("{path} has conflicting policies"))
                .hint(format!("set one that replaces them; see `keymesh policy show {path}`")));
        }
        _ => merged(part.whole_document().ok_or_else(excerpts::insufficient)?, tenant, scope),
    };
    lines.iter().for_each(|line| append(&mut text, line));
    Policy::parse(&text).map_err(|error| {
        AdminError::new(ErrorKind::Policy, format!("the policy cannot take another permit: {error}")).hint(format!(
            "remove the permits of old machines (keymesh policy show {path}), or use another keyring. Machines that own \
             their keys share one permit; see `keymesh key assign --help`"
        ))
    })?;
    let new = NewPolicy { scope, text };
    undecided.map_or(Ok(()), |undecided| ensure_unrivalled(part, &undecided, &new)).map(|()| new)
}

fn append(text: &mut String, line: &str) {
    if !has_line(text, line) {
        *text = if text.trim().is_empty() { format!("{line}\n") } else { format!("{}\n{line}\n", text.trim_end()) };
    }
}

/// Returns the lines of a scope's conflicting policies, except those that one of them has removed.
fn merged(document: &Document, tenant: &PartialState, scope: Scope) -> String {
    let (graph, authority) = (document.graph(), document.authority());
    let heads = tenant.policies().get(&scope).into_iter().flatten().filter(|head| !head.waits);
    let heads: Vec<_> = heads.filter_map(|head| Some((graph.index(&head.statement)?, &head.text))).collect();
    let had = |head: usize, line: &str| {
        graph.frame().iter().any(|index| match graph.entries()[*index].statement.body() {
            Some(Body::SetPolicy(old)) if old.scope == scope => {
                authority.is_effective(*index) && graph.precedes(*index, head) && has_line(&old.text, line)
            }
            _ => false,
        })
    };
    let stays = |line: &&str| heads.iter().all(|(head, text)| has_line(text, line) || !had(*head, line));
    let mut text = String::new();
    let lines = heads.iter().flat_map(|(_, text)| text.lines()).map(str::trim).filter(|line| !line.is_empty());
    lines.filter(stays).for_each(|line| append(&mut text, line));
    text
}

/// Returns an error if a policy would replace a proposed text that it does not contain.
fn ensure_unrivalled(part: &PartialTenant, undecided: &Undecided, new: &NewPolicy) -> Result<(), AdminError> {
    let differs = |other: &NewPolicy| other.scope == new.scope && comparable(&other.text) != comparable(&new.text);
    let Some((proposal, _)) = undecided.policies().find(|(_, other)| differs(other)) else { return Ok(()) };
    let (path, id) = (scope_path(part.tenant(), &new.scope), short(&proposal.pending.statement));
    if proposal.pending.persons.len() >= proposal.pending.required {
        let what = format!("another policy for {path} waits until enough nodes confirm it");
        return Err(AdminError::new(ErrorKind::Policy, what).hint(AFTER_THE_BLOCK));
    }
    Err(AdminError::new(ErrorKind::Policy, format!("another policy for {path} waits for endorsements"))
        .hint(format!("one would replace the other, so approve or withdraw {id} first; see `keymesh inbox`")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::document::TestDocument;

    #[test]
    fn a_merge_keeps_additions_and_removals() {
        let policy = |text: &str| Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: text.to_owned() });
        let mut tenant = TestDocument::tenant(1);
        let first = tenant.sign("ann", &policy("a\nremoved\n"));
        tenant.sign_after("ann", &[first], &policy("a\nremoved\nb\n"));
        let removal = tenant.sign_after("bob", &[first], &policy("a\n"));
        tenant.sign_after("bob", &[removal], &policy("a\nc\n"));
        let text = merged(&tenant.document, tenant.state(), Scope::Tenant);
        assert!(["a\nb\nc\n", "a\nc\nb\n"].contains(&&*text), "{text}");
    }
}
