//! Warns if the loss of one more admin's key would make changes of a tenant or mesh impossible.
//!
//! Changes of admins and roots need more than half of all admins. Suspended admins count in "all" but cannot agree
//! (`keymesh_mesh::state::authority`). With two admins, a single lost key or suspension therefore prevents these
//! changes permanently. The same rule applies to the operators of a mesh.

use std::collections::BTreeMap;

use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::quorum::majority;

use crate::text::format::count;

/// The number of admins, and how many of them can act.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admins {
    all: usize,
    active: usize,
    role: Role,
}

/// The kind of admins, which determines their name and the command that adds one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// An admin of a tenant.
    Admin,
    /// An operator of the mesh.
    Operator,
}

impl Role {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Operator => "operator",
        }
    }

    pub(crate) fn add(self) -> &'static str {
        match self {
            Self::Admin => "keymesh admin add NAME=KEYFILE",
            Self::Operator => "keymesh admin add NAME=KEYFILE --mesh",
        }
    }
}

impl Admins {
    /// Creates a count without suspended admins.
    pub fn new(all: usize, role: Role) -> Self {
        Self { all, active: all, role }
    }

    /// Counts the admins of a document.
    pub fn of(admins: &BTreeMap<PrincipalId, Admin>, role: Role) -> Self {
        let active = admins.values().filter(|admin| !admin.suspended).count();
        Self { all: admins.len(), active, role }
    }

    /// Returns the count after `more` suspensions.
    pub(crate) fn with_suspended(self, more: usize) -> Self {
        Self { active: self.active.saturating_sub(more), ..self }
    }

    fn majority(self) -> usize {
        majority(self.all)
    }

    /// Returns true if too few admins can act to change who the admins are.
    pub(crate) fn is_stuck(self) -> bool {
        self.active < self.majority()
    }

    /// Returns true if one more lost key would make these changes impossible.
    pub(crate) fn depends_on_each(self) -> bool {
        self.active <= self.majority()
    }

    /// Returns a warning if changes of who the admins are have become impossible, or would after one lost key.
    pub fn warning(self) -> Option<String> {
        let (all, noun, add) = (self.all, self.role.noun(), self.role.add());
        let needed = self.majority();
        if self.is_stuck() {
            return Some(format!(
                "WARNING: only {} can act, but adding or removing an {noun} or lifting a suspension needs {needed}. \
                 Suspended {noun}s can only agree to remove an {noun} (keymesh approve)",
                count(self.active, noun)
            ));
        }
        match all {
            1 => Some(format!(
                "WARNING: there is only one {noun}. If this key is lost, no further changes are possible; have at \
                 least three: {add}"
            )),
            2 => Some(format!(
                "WARNING: there are only two {noun}s, and adding or removing one needs both keys. If one key is lost or one \
                 {noun} refuses, this can no longer be changed; have at least three: {add}"
            )),
            _ if self.depends_on_each() => Some(format!(
                "WARNING: adding or removing an {noun} needs all {needed} {noun}s who can act. If one more key is \
                 lost, this can no longer be changed"
            )),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn fewer_than_three_admins_are_warned_of_a_lost_key() {
        let warning = |all| Admins::new(all, Role::Admin).warning().unwrap_or_default();
        assert_snapshot!("few-admins", warning(1), warning(2));
        assert_eq!(warning(3), "");
        assert!(Admins::new(2, Role::Operator).warning().is_some_and(|words| words.contains("--mesh")));
    }

    #[test]
    fn a_suspension_that_could_not_be_lifted_is_detected() {
        assert!(Admins::new(2, Role::Admin).with_suspended(1).is_stuck(), "one of two cannot lift it");
        let three = Admins::new(3, Role::Admin).with_suspended(1);
        assert!(!three.is_stuck() && three.depends_on_each());
        assert!(three.warning().is_some_and(|words| words.contains("all 2")), "{:?}", three.warning());
        assert!(three.with_suspended(1).is_stuck());
    }
}
