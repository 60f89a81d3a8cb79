//! What other approvers' decisions mean for the machine, so that no approver believes that theirs alone decides.

use std::collections::BTreeMap;

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::body::{Role, Scope, Verdict};
use keymesh_wire::entries::{AwaitedEntry, DecisionEntry};
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId};
use keymesh_wire::time::WallTime;

use crate::text::format::{count, list_words};
use crate::text::names::{Names, key_path, scope_path};
use crate::text::time::moment;

/// The decisions of other approvers about one machine.
pub(crate) struct Colleagues<'a> {
    pub tenant: &'a PartialState,
    pub names: &'a Names,
    /// The decisions about the tenant's machines.
    pub decisions: &'a [DecisionEntry],
    /// The approver who runs the command.
    pub me: PrincipalId,
    /// The machine, as the user named it.
    pub machine: &'a str,
    pub now: WallTime,
}

impl Colleagues<'_> {
    /// Returns the decisions of others about a key that are in effect.
    fn about(&self, agent: PrincipalId, key: KeyId) -> impl Iterator<Item = &DecisionEntry> {
        let others = self.decisions.iter().filter(move |said| (said.agent, said.key) == (agent, key));
        others.filter(move |said| said.approver != self.me && self.is_in_effect(said))
    }

    /// Returns true if a decision counts. Only the list of approvals says so itself.
    pub fn is_in_effect(&self, said: &DecisionEntry) -> bool {
        let may_approve = || self.tenant.holds(&said.approver, Role::Approver, self.tenant.place_of_key(&said.key));
        said.in_effect.unwrap_or_else(|| !said.replaced && said.until > self.now && may_approve())
    }

    /// Returns a warning for each colleague whose denials keep these keys from the machine, with the commands that end
    /// them.
    pub fn denials(&self, keys: impl IntoIterator<Item = (PrincipalId, KeyId)>) -> Vec<String> {
        let mut denied: BTreeMap<PrincipalId, (Vec<String>, KeyId, WallTime)> = BTreeMap::new();
        for (agent, key) in keys {
            for said in self.about(agent, key).filter(|said| said.verdict == Verdict::Deny) {
                let (paths, _, until) = denied.entry(said.approver).or_insert_with(|| (Vec::new(), key, said.until));
                paths.push(key_path(self.tenant, &key));
                *until = said.until.max(*until);
            }
        }
        let warning = |(who, (paths, key, until)): (PrincipalId, (Vec<String>, KeyId, WallTime))| {
            let (name, machine) = (self.names.name(&who), self.machine);
            format!(
                "{machine} still does not get {}: {name} denied it until {}, which outweighs all approvals; {name} can end \
                 that with `keymesh approval withdraw {machine}`, or an admin with `{}`",
                list_words(&paths),
                moment(until),
                self.revocation(&who, &name, &key)
            )
        };
        denied.into_iter().map(warning).collect()
    }

    /// Returns the command that takes the role from an approver.
    fn revocation(&self, who: &PrincipalId, name: &str, key: &KeyId) -> String {
        let place = self.tenant.place_of_key(key);
        let roles = self.tenant.grants().iter().filter(|grant| grant.principal == *who && grant.role == Role::Approver);
        let scope = roles.map(|grant| grant.scope).find(|scope| self.tenant.covers(scope, &place));
        let scope = scope.filter(|scope| *scope != Scope::Tenant);
        let scope = scope.map(|scope| format!(" --scope {}", scope_path(self.tenant, &scope))).unwrap_or_default();
        format!("keymesh role revoke {name} approver{scope}")
    }

    /// Returns a note for each key that the machine can open more or less often than this approver permits, because
    /// others approved it for another number of openings. `mine` is `None` for any number.
    pub(crate) fn other_limits(&self, waiting: &[AwaitedEntry], mine: Option<u32>) -> Vec<String> {
        let note = |entry: &AwaitedEntry| {
            let approvals = self.about(entry.agent, entry.key).filter(|said| said.verdict == Verdict::Approve);
            let others: Vec<(&DecisionEntry, Option<u32>)> =
                approvals.map(|said| (said, openings_left(said))).collect();
            let required = entry.required.unwrap_or(1).max(1);
            let total = common_limit(others.iter().map(|(_, left)| *left).chain([mine]).collect(), required)?;
            if total == mine {
                return None;
            }
            let names: Vec<String> = others.iter().map(|(said, _)| self.names.name(&said.approver)).collect();
            let often = total.map_or_else(|| "any number of times".to_owned(), |total| count(total as usize, "time"));
            let (path, needed) = (key_path(self.tenant, &entry.key), count(required, "approval"));
            Some(format!(
                "note: {} approved it, too, and the policy needs {needed}, so {} can get {path} {often}",
                list_words(&names),
                self.machine
            ))
        };
        waiting.iter().filter_map(note).collect()
    }

    /// Returns true if this approver cannot approve for a machine because they launched it.
    pub(crate) fn is_launched_by_me(&self, entry: &AwaitedEntry) -> bool {
        let keyring: Option<KeyringId> = self.tenant.loaded_keys().get(&entry.key).map(|key| key.keyring);
        keyring.is_some_and(|keyring| self.tenant.has_launched(&self.me, keyring, &entry.facts.launched_by))
    }
}

/// Returns the number of openings that an approval still permits, or `None` for any number.
fn openings_left(said: &DecisionEntry) -> Option<u32> {
    let most = if said.request.is_some() { Some(1) } else { said.uses };
    most.map(|most| most.saturating_sub(said.used.unwrap_or(0)))
}

/// Returns the number of openings that so many approvals permit together, or nothing if there are fewer. `None` stands
/// for any number.
fn common_limit(mut limits: Vec<Option<u32>>, required: usize) -> Option<Option<u32>> {
    limits.sort_by_key(|limit| std::cmp::Reverse(limit.unwrap_or(u32::MAX)));
    limits.get(required - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_approval_that_ends_first_among_those_needed_decides() {
        let limits = || vec![Some(1), None, Some(5)];
        assert_eq!(common_limit(limits(), 1), Some(None));
        assert_eq!(common_limit(limits(), 2), Some(Some(5)));
        assert_eq!(common_limit(limits(), 3), Some(Some(1)));
        assert_eq!(common_limit(limits(), 4), None);
    }
}
