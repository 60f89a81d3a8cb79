//! Random changes with steps. They concern few objects, so they often equal or contradict each other and single proposals.

use super::*;

/// The limits of keys that only steps set.
pub(super) const QUOTAS: [u64; 2] = [100, 200];

impl Writer {
    /// Proposes or withdraws a change, or signs one of its operations as a single statement.
    pub(super) fn about_changes(&mut self, author: usize, view: &BTreeSet<usize>) -> Option<usize> {
        let me = self.authors[author].principal();
        let signs = |s: &CheckedStatement| matches!(s.body(), Some(Body::ProposeChange(_) | Body::Endorse(_)));
        let body = match self.pick(6) {
            0 => Body::Withdraw(self.some(view, |s| (s.author() == me && signs(s)).then(|| s.id()))?),
            1 => self.about_proposer(),
            _ => return self.propose_change(author, view),
        };
        self.say(author, view, &body)
    }

    fn about_proposer(&mut self) -> Body {
        let (principal, role, scope) = (who("eve"), Role::Proposer, Scope::Tenant);
        match self.pick(3) {
            0 => Body::RevokeGrant(RoleRevocation { principal, role, scope }),
            _ => Body::AssignRoles(NewRoles { principal, name: "eve".into(), scope, roles: vec![role], until: None }),
        }
    }

    fn propose_change(&mut self, author: usize, view: &BTreeSet<usize>) -> Option<usize> {
        let scope = Scope::Tenant;
        let mut steps = vec![Body::SetQuota(Quota { scope, keys: Some(QUOTAS[self.pick(QUOTAS.len())]) })];
        match self.pick(4) {
            0 => steps.push(Body::SetPolicy(NewPolicy { scope, text: POLICIES[self.pick(2)].into() })),
            1 => steps.push(self.about_proposer()),
            _ => {}
        }
        if self.pick(10) == 0 {
            // Steps in the wrong order form no change.
            steps.reverse();
        }
        let begins_block = |s: &&CheckedStatement| matches!(s.body(), Some(Body::Block(word)) if !matches!(word.act, BlockMessage::Commit { .. }));
        let mut follows = view.iter().map(|place| &self.statements[*place]).rfind(begins_block)?.id();
        let mut view = view.clone();
        for step in steps {
            let said = self.say(author, &view, &Body::Step(Step::new(follows, step)))?;
            follows = self.statements[said].id();
            view.insert(said);
        }
        self.say(author, &view, &Body::ProposeChange(ChangeProposal::new(follows, None)))
    }
}
