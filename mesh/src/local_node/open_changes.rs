//! Limits the open changes of a proposer, so that a stolen key of a CI cannot fill the admins' inbox.

use std::collections::BTreeMap;

use keymesh_wire::body::Body;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::limits::OPEN_CHANGES;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::LocalNode;
use super::ingest::is_copied;

impl LocalNode {
    /// Refuses a client's statements if they propose one change too many. Admins have no such limit.
    pub(super) fn check_open_changes(&self, statements: &[CheckedStatement], now: WallTime) -> Result<(), WireError> {
        let mut open = BTreeMap::new();
        for proposal in statements.iter().filter(|one| matches!(one.body(), Some(Body::ProposeChange(_)))) {
            let (id, author) = (proposal.document(), proposal.author());
            let Some(document) = self.document_store.document(&id) else { continue };
            let Some(tenant) = document.tenant().filter(|tenant| !tenant.is_admin(&author)) else { continue };
            // A copied document also brings the endorsements and blocks that closed the old changes in it.
            let is_decision = |other: &CheckedStatement| {
                let by = other.author();
                other.document() == id
                    && (tenant.admins.contains_key(&by) || tenant.nodes.contains_key(&by))
                    && !document.graph().contains(&other.id())
            };
            let is_history = is_copied(proposal, now) && statements.iter().any(is_decision);
            if is_history || document.graph().contains(&proposal.id()) {
                continue;
            }
            let own = || tenant.pending.iter().filter(|one| one.is_change() && one.author == author).count();
            let count = open.entry((id, author)).or_insert_with(own);
            *count += 1;
            if *count > OPEN_CHANGES {
                let what = format!(
                    "a proposer may have {OPEN_CHANGES} open changes; ask admins to approve them, or withdraw one with \
                     `keymesh pending withdraw`"
                );
                return Err(WireError::new(Code::NotAuthorised, what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{BlockMessage, Quota, Role, Scope};
    use keymesh_wire::suite::Level;
    use keymesh_wire::time::Millis;

    use super::*;
    use crate::custody::test_mesh::TestMesh;
    use crate::local_node::assignments::tests::submitted;
    use crate::state::tests::document_builder::grant;

    #[test]
    fn a_proposer_has_a_limited_number_of_open_changes() {
        let mut fixture = TestMesh::new();
        fixture.tenant.propose_and_endorse(&["ann", "bob"], &grant("ci", Role::Proposer, Scope::Tenant));
        fixture.tenant.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(Level(6)));
        fixture.agree_on_block(1);
        let block = fixture.agree_on(2, BlockMessage::Raise { ballot: 0, level: Level(6) });
        let propose = |keys: std::ops::Range<usize>| {
            move |fixture: &mut TestMesh| {
                for keys in keys {
                    let quota = Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(keys as u64) });
                    fixture.tenant.change_after("ci", block, &fixture.tenant.heads(), &[quota]);
                }
            }
        };
        submitted(&mut fixture, propose(0..OPEN_CHANGES)).expect("within the limit");
        let refused = submitted(&mut fixture, propose(OPEN_CHANGES..OPEN_CHANGES + 1)).expect_err("one too many");
        assert!(refused.message.contains("16 open changes"), "{refused}");

        // A thief dates a change back, and adds a node's statement from another document.
        fixture.now.wall = fixture.now.wall.plus(Millis::seconds(2 * 3600));
        let disguised = |fixture: &mut TestMesh| {
            propose(OPEN_CHANGES + 1..OPEN_CHANGES + 2)(fixture);
            fixture.mesh.sign("n1", &Body::Witness(vec![fixture.mesh.genesis()]));
        };
        let refused = submitted(&mut fixture, disguised).expect_err("it is no copy of the tenant");
        assert!(refused.message.contains("16 open changes"), "{refused}");
    }
}
