//! Prepares the restore of a document, and computes its state afterwards without signing anything with a real key.

use std::collections::BTreeSet;

use keymesh_wire::body::{BlockMessage, BlockStatement, Body, KeyState, Restore};
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::Document;
use crate::state::TenantState;
use crate::state::authority::{ChainLink, Rule};

/// The rules under which a tenant below level 5 continues after a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreRules {
    /// Its present rules, so that earlier programs keep working.
    Present,
    /// The rules of level 5, which keep everything in the backup.
    Newest,
}

impl Document {
    /// Returns the blocks and restores that the document follows, in order. It must have no archive.
    pub fn chain(&self) -> Vec<ChainLink> {
        self.judgement.chain()
    }

    /// Returns the statement that continues this document on these nodes, or `None` if its rights are not final.
    pub fn restore_on(&self, nodes: &BTreeSet<NodeId>, rules: RestoreRules) -> Option<Restore> {
        let last = self.blocks().last().filter(|_| self.blocks().has(Rule::RESTORES))?;
        let names_heads = rules == RestoreRules::Newest || self.blocks().has(Rule::RESTORES_RETURN_TO_THE_BACKUP);
        let heads = self.tenant().filter(|_| names_heads).map(|tenant| {
            let authors = self.open().into_iter().map(|index| self.graph.entries()[index].statement.author());
            let is_previous =
                |node: &NodeId| !nodes.contains(node) && (tenant.nodes.contains_key(node) || tenant.is_custodian(node));
            let previous: BTreeSet<NodeId> = authors.filter(is_previous).collect();
            previous.iter().flat_map(|node| self.graph.heads_of_author(node)).collect()
        });
        Some(Restore { block: last.proposal, nodes: nodes.iter().copied().collect(), heads })
    }

    /// Returns the document as it would be after a restore and the first block of the new nodes, at the time `now`.
    ///
    /// A stand-in signs both. The fold follows the restore as one that it remembers, so it needs no admin's signature.
    pub fn after_restore(&self, rules: RestoreRules, now: WallTime) -> Option<Self> {
        let stand_in = Identity::from_seed(Secret32::build(|seed| seed.fill(0)));
        let restore = self.restore_on(&BTreeSet::from([stand_in.principal()]), rules)?;
        let (mut document, number) = (self.clone(), self.blocks().number() + 1);
        let sign = |document: &mut Self, body: Body| {
            let parents = document.graph.parents_for_saying(&stand_in.principal(), &body);
            let statement = CheckedStatement::sign(&body, Some(document.id()), parents, now, &stand_in).ok()?;
            let id = statement.id();
            document.insert(statement);
            Some(id)
        };
        let next = sign(&mut document, Body::Restore(restore))?;
        document.remember(&[ChainLink { after: document.judgement.last_followed(), next }]);
        document.refold();
        let vote = |act| Body::Block(BlockStatement { number, act });
        let block = sign(&mut document, vote(BlockMessage::Propose { ballot: 0, block: None, prepared: None }))?;
        sign(&mut document, vote(BlockMessage::Commit { ballot: 0, block }))?;
        document.refold();
        (document.blocks().number() == number).then_some(document)
    }

    /// Returns the rules that a restore of this document needs: the newest ones if its present ones would lose something.
    pub fn rules_for_restore(&self, now: WallTime) -> RestoreRules {
        if self.tenant().is_none() || self.blocks().has(Rule::RESTORES_RETURN_TO_THE_BACKUP) {
            return RestoreRules::Present;
        }
        let after = |rules| self.after_restore(rules, now).and_then(|document| document.tenant().cloned());
        match (after(RestoreRules::Present), after(RestoreRules::Newest)) {
            (Some(present), Some(newest)) if !keeps_as_much(&present, &newest) => RestoreRules::Newest,
            _ => RestoreRules::Present,
        }
    }

    /// Returns true if a statement destroys a key, but only suspends it, because a restore or a machine came before the erasure.
    pub fn is_interrupted_destruction(&self, id: &StatementId) -> bool {
        let destroys = |index: &usize| {
            let body = self.graph.entries()[*index].statement.body();
            matches!(body, Some(Body::SetKeyState(change)) if change.state == KeyState::Destroyed)
        };
        let index = self.graph.index(id).filter(destroys).filter(|_| self.is_in_effect(id));
        index.is_some_and(|index| self.fold_cache.is_interrupted(&self.graph, &self.authority(), index))
    }
}

/// Returns true if two states of a tenant are equal in everything that machines need to get their keys.
fn keeps_as_much(one: &TenantState, other: &TenantState) -> bool {
    let holders = |tenant: &TenantState| {
        tenant.enrolments.iter().map(|(instance, votes)| (instance.clone(), votes.holders.clone())).collect::<Vec<_>>()
    };
    (&one.roots, &one.recovery_sets, &one.masks) == (&other.roots, &other.recovery_sets, &other.masks)
        && (&one.keyrings, &one.keys) == (&other.keyrings, &other.keys)
        && (&one.header_copies, &one.histories) == (&other.header_copies, &other.histories)
        && holders(one) == holders(other)
}
