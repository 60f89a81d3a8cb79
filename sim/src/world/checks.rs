//! Checks that compare all nodes with each other and with the oracle.

use keymesh_advisor::materialise::fields_of;
use keymesh_mesh::custody::slot::Slot;
use keymesh_wire::body::{EpochMessage, EpochRef};

use super::*;
use crate::checks::agree;

/// A share that a custodian should hold and does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingShare {
    pub node: usize,
    pub sharing: EpochRef,
    /// True if enough honest custodians can help to restore it.
    pub helpers: bool,
}

impl std::fmt::Display for MissingShare {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let EpochRef { root, committee, epoch } = self.sharing;
        write!(f, "n{} lacks its share of epoch {epoch} of {root}, committee {}", self.node + 1, committee + 1)
    }
}

impl World {
    /// Returns the acknowledged statements, each with the node that acknowledged it and its document.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = (&StatementId, &(usize, DocumentId))> {
        self.acknowledged.iter()
    }

    /// I2, I3: every running node derives the same state from its statements as the oracle.
    pub(crate) fn check_states(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.check_state(node, false));
    }

    /// Like [`World::check_states`], including descriptive fields, which no decision depends on.
    pub(crate) fn check_fields(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.check_state(node, true));
    }

    /// Compares the state of one node with the oracle's every [`COMPARE_INTERVAL`] milliseconds.
    pub(super) fn check_next_state(&mut self) {
        if self.at < self.next_look {
            return;
        }
        let node = (self.next_look / COMPARE_INTERVAL) as usize % self.nodes.len();
        self.next_look = self.at + COMPARE_INTERVAL;
        self.check_state(node, false);
    }

    fn check_state(&mut self, node: usize, fields: bool) {
        let settled = self.nodes[node].running.as_ref().filter(|running| running.writing.is_none());
        let Some(running) = settled.filter(|_| self.monitor.checks.trusts(node)) else { return };
        let mut wrong = Vec::new();
        for status in running.replica.documents() {
            let Some(document) = running.replica.document(&status.document) else { continue };
            let id = document.id();
            let set = self.monitor.model.set(&id, &document.graph().ids().collect::<Vec<_>>());
            let facts = set.as_ref().and_then(|set| self.monitor.model.meaning_to(Some(node), &id, set));
            let (Some(set), Some(facts)) = (set, facts) else {
                wrong.push(format!("I8: n{} uses statements of {id} that are on no disk", node + 1));
                continue;
            };
            let mut found = agree::differences(&facts, &document.whole_state());
            if fields {
                found.extend(agree::field_differences(&facts, &fields_of(document)));
            }
            wrong.extend(
                found
                    .into_iter()
                    .map(|what| format!("I2: n{}'s state of {id} differs from the oracle's: {what}", node + 1)),
            );
            wrong.extend(self.monitor.checks.digest(node, id, &set, document.digest()));
            let accused = document.tenant().map(TenantState::accused).unwrap_or_default();
            let honest = accused.iter().filter_map(|id| self.index_of(id)).filter(|place| !self.is_byzantine(*place));
            wrong
                .extend(honest.map(|place| format!("I2: n{} considers the honest n{} dishonest", node + 1, place + 1)));
        }
        self.monitor.coverage.count("states compared with the oracle's");
        wrong.into_iter().for_each(|what| self.violation(what));
    }

    /// I8: nodes attest only shares that are on their disk, wherever the attestation ends up.
    pub(crate) fn check_shares(&mut self) {
        // Shares that each node attested and those that it reported as erased. The slot of a share of the first epoch
        // depends on the attempt that created it.
        let (mut held, mut erased) = (BTreeSet::new(), BTreeSet::new());
        let mut attempts: BTreeMap<_, BTreeSet<u32>> = BTreeMap::new();
        for statement in self.monitor.statements.values() {
            let author = statement.author();
            match statement.body() {
                Some(Body::AttestRoot(said)) => {
                    attempts.entry((author, said.root, said.committee)).or_default().insert(said.attempt);
                }
                Some(Body::Sharing(word)) => match word.act {
                    EpochMessage::Hold => drop(held.insert((author, word.sharing))),
                    EpochMessage::Erase => drop(erased.insert((author, word.sharing))),
                    _ => {}
                },
                _ => {}
            }
        }
        for (author, root, committee) in attempts.keys() {
            held.insert((*author, EpochRef { root: *root, committee: *committee, epoch: 0 }));
        }
        let slots = |author: &NodeId, of: &EpochRef| -> Vec<String> {
            let EpochRef { root, committee, epoch } = *of;
            let attempts = attempts.get(&(*author, root, committee)).into_iter().flatten();
            match epoch {
                0 => attempts.map(|attempt| Slot::Made { root, committee, attempt: *attempt }.to_string()).collect(),
                epoch => vec![Slot::Epoch { root, committee, epoch }.to_string()],
            }
        };
        let mut wrong = Vec::new();
        // A node that missed an epoch from start to end erases its old share without a statement.
        let is_over = |of: &EpochRef| {
            held.iter().any(|(_, other): &(NodeId, EpochRef)| {
                (other.root, other.committee) == (of.root, of.committee) && other.epoch > of.epoch
            })
        };
        for (author, of) in held.iter().filter(|(_, of)| !is_over(of)) {
            let Some(place) = self.index_of(author).filter(|place| !self.is_byzantine(*place)) else { continue };
            if erased.contains(&(*author, *of)) || self.lost_shares.contains(&place) {
                continue;
            }
            for slot in slots(author, of).iter().filter(|slot| !self.nodes[place].disk.has_share(slot)) {
                wrong.push(format!("I8: n{} attested the share in {slot}, which is not on its disk", place + 1));
            }
        }
        for (author, of) in &erased {
            let Some(place) = self.index_of(author).filter(|place| !self.is_byzantine(*place)) else { continue };
            // Shares that came back with an old copy of the disk are erased once the node has received its own
            // statements.
            if self.lost_shares.contains(&place) {
                continue;
            }
            for slot in slots(author, of).iter().filter(|slot| self.nodes[place].disk.has_share(slot)) {
                wrong.push(format!(
                    "I10: n{} stated that it erased the share in {slot}, which is on its disk",
                    place + 1
                ));
            }
        }
        wrong.extend(self.misplaced_shares());
        wrong.into_iter().for_each(|wrong| self.violation(wrong));
    }

    /// I8: for every committee of a live root, the disks of honest nodes hold a threshold of shares of one agreed
    /// sharing. Shares that were destroyed with their node count, because no custodian erased them.
    pub(crate) fn check_thresholds(&mut self) {
        let mut wrong = Vec::new();
        for document in self.monitor.model.tenants() {
            let Some(facts) = self.monitor.model.all_facts(&document) else { continue };
            for (root, of) in facts.roots.iter().filter(|(_, root)| root.live && !root.decided.retired) {
                for (number, part) in (0u8..).zip(&of.committees) {
                    let whole = (0u32..).zip(&part.sharings).any(|(epoch, spec)| {
                        let lies_here = |slot: &str| match slot.parse() {
                            Ok(Slot::Made { root: of, committee, .. }) => (of, committee, 0) == (*root, number, epoch),
                            Ok(Slot::Epoch { root: of, committee, epoch: held }) => {
                                (of, committee, held) == (*root, number, epoch)
                            }
                            Ok(Slot::Key(_) | Slot::Sets(_)) | Err(_) => false,
                        };
                        let places = spec.members.iter().filter_map(|member| self.index_of(member));
                        let honest = places.filter(|place| !self.is_byzantine(*place));
                        let held = honest
                            .filter(|at| self.is_destroyed(*at) || self.nodes[*at].disk.slots().any(lies_here))
                            .count();
                        held >= usize::from(spec.threshold)
                    });
                    if !whole {
                        wrong.push(format!("I8: no sharing of {root} has a threshold of shares on disks any more"));
                    }
                }
            }
        }
        wrong.into_iter().for_each(|wrong| self.violation(wrong));
    }

    /// I5: nodes hold only shares that are their own and belong to the epoch under which they are stored.
    fn misplaced_shares(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for place in self.honest() {
            let Some(view) = self.nodes[place].view() else { continue };
            let tenants = view.tenants.iter();
            let roots = tenants.flat_map(|(tenant, state)| state.sharings.iter().map(move |of| (tenant, of)));
            for (tenant, (root, committees)) in roots {
                for (number, sharings) in (0u8..).zip(committees) {
                    for held in view.held(tenant, *root, number) {
                        let sharing = sharings.iter().find(|sharing| sharing.epoch == held.epoch);
                        let at = |index: u8| sharing.and_then(|sharing| sharing.members.get(usize::from(index) - 1));
                        let fits = sharing.is_some_and(|sharing| held.share.matches(&sharing.public));
                        if !fits || at(held.share.index().get()) != Some(&view.me) {
                            let epoch = held.epoch;
                            wrong
                                .push(format!("I5: n{} holds a share of epoch {epoch} that is not its own", place + 1));
                        }
                    }
                }
            }
        }
        wrong
    }

    /// Returns the shares that honest custodians miss although they are still admitted and placed.
    pub fn missing_shares(&self) -> Vec<MissingShare> {
        let mut lacking = Vec::new();
        for place in self.honest() {
            let Some(replica) = self.nodes[place].replica() else { continue };
            let view = replica.view();
            for (tenant, sharing) in replica.lacking() {
                let held = view.tenant(&tenant).filter(|held| view.counts(held.tenant(), &view.me));
                // A node that was recognised as cloned requests no repairs.
                let held = held.filter(|held| !held.tenant().cloned.contains(&view.me));
                let parts = held.and_then(|held| held.sharings.get(&sharing.root));
                let current = parts.and_then(|parts| parts.get(usize::from(sharing.committee))?.last());
                let Some(current) = current.filter(|current| current.epoch == sharing.epoch) else { continue };
                let me = view.me;
                // A displaced node may not know that it was displaced, so both nodes must see each other as members.
                let has = |node: &&NodeId| {
                    let honest = self.index_of(node).filter(|place| !self.is_byzantine(*place));
                    let helper = honest.and_then(|place| self.nodes[place].view());
                    let helper = helper.filter(|helper| !helper.fenced.contains(&tenant));
                    let sees = helper.and_then(|helper| helper.tenant(&tenant));
                    let counts = held.is_some_and(|held| held.tenant().nodes.contains_key(node))
                        && sees.is_some_and(|sees| sees.tenant().nodes.contains_key(&me));
                    let shares = helper.map(|helper| helper.held(&tenant, sharing.root, sharing.committee));
                    counts && shares.unwrap_or_default().iter().any(|held| held.epoch == sharing.epoch)
                };
                let have = current.members.iter().filter(has).count();
                let helpers = have >= usize::from(current.public.threshold().t());
                lacking.push(MissingShare { node: place, sharing, helpers });
            }
        }
        lacking
    }

    /// Returns true if all honest nodes run and those that host a document hold the same data, including ciphertexts.
    pub fn is_converged(&self) -> bool {
        let mut seen: BTreeMap<DocumentId, ([u8; 32], usize)> = BTreeMap::new();
        for node in self.honest().map(|node| &self.nodes[node]) {
            let still = |running: &&Running| running.writing.is_none() && !node.is_paused();
            let Some(running) = node.running.as_ref().filter(still) else {
                return false;
            };
            for status in running.replica.documents() {
                let Some(document) = running.replica.document(&status.document) else { return false };
                let missing = document.tenant().map(TenantState::wanted_blobs).unwrap_or_default();
                if missing.iter().any(|hash| running.replica.blob(&status.document, hash).is_none()) {
                    return false;
                }
                let mine = (document.shown_digest(), document.counting_statements());
                if *seen.entry(status.document).or_insert(mine) != mine {
                    return false;
                }
            }
        }
        true
    }
}
