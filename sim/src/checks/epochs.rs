//! I8, I2, I10: the messages that an honest custodian may publish about a new epoch, given the contents of its own
//! disk; and no epoch is agreed twice.
//!
//! Votes are binding. A custodian votes once for each ballot and kind, never in a ballot below one in which it has
//! voted, and never against a lock. A commit needs the preparation and readiness that it claims. A custodian may report
//! that it holds a share only when the share is on disk, and erase an old one only when enough others hold their new
//! ones. A node whose disk was rolled back may have forgotten its votes; it counts as one of the faults that a
//! committee tolerates.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::Ristretto;
use keymesh_custody::epochs::Deal;
use keymesh_mesh::custody::slot::Slot;
use keymesh_wire::body::{Body, CommitteeSpec, EpochMessage, EpochRef, EpochStatement};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;

use super::{CheckContext, place_of};
use crate::model::Model;
use crate::model::epochs::is_agreed;
use crate::model::statement_log::StatementLog;
use crate::observation::Observation;

/// Time after the first member reported its share from which further ones count as late, in milliseconds.
const LATE: u64 = 5_000;
/// Maximum time between a decision and its audit record, in milliseconds.
const RECORDED: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct Epochs {
    prepares: BTreeMap<(NodeId, EpochRef), BTreeMap<u32, BlobHash>>,
    commits: BTreeMap<(NodeId, EpochRef), BTreeMap<u32, BlobHash>>,
    /// Written slots, by node.
    shares: BTreeSet<(usize, String)>,
    /// Time at which the first member reported to hold its share.
    held: BTreeMap<EpochRef, u64>,
    /// Time at which a node learned that a sharing is closed.
    closed: BTreeMap<(usize, EpochRef), u64>,
    /// Epochs that were agreed.
    made: BTreeSet<EpochRef>,
    /// The session of each deal, with the recipients' keys for which it was made.
    sessions: BTreeMap<[u8; 32], BTreeSet<Vec<u8>>>,
    /// Proposals that reached a custodian bound to another transcript.
    rivals: BTreeSet<StatementId>,
    /// Epochs with votes in a later ballot than the first.
    retried: BTreeSet<EpochRef>,
    /// Nodes whose disk was rolled back, or that were cloned.
    older: BTreeSet<usize>,
    copies: BTreeMap<usize, usize>,
}

/// The statements about an epoch on the disk of an author.
struct EpochOnDisk<'m> {
    model: &'m Model,
    node: usize,
    document: DocumentId,
    log: &'m StatementLog,
    sharing: EpochRef,
    before: CommitteeSpec,
    lost: BTreeSet<NodeId>,
}

impl<'m> EpochOnDisk<'m> {
    fn messages(&self, kind: &str) -> Vec<(NodeId, &'m EpochStatement)> {
        let Some(disk) = self.model.disk(self.node, &self.document) else { return Vec::new() };
        let places: Vec<usize> = self.log.of_kind(kind).filter(|place| disk.has(*place)).collect();
        let messages = places.into_iter().filter_map(|place| match self.log.body(place) {
            Some(Body::Sharing(word)) if word.sharing == self.sharing => Some((self.log.author(place), word)),
            _ => None,
        });
        messages.collect()
    }

    fn is_prepared(&self, ballot: u32, value: BlobHash) -> bool {
        let votes = self.messages("prepare-epoch").into_iter();
        let votes = votes.filter(|(_, word)| {
            matches!(word.act, EpochMessage::Prepare { ballot: at, transcript, .. } if (at, transcript) == (ballot, value))
        });
        let who: BTreeSet<NodeId> = votes.map(|(who, _)| who).collect();
        let spec = &self.voters(value);
        is_agreed(spec, spec.threshold, &who, &self.lost)
    }

    /// Returns true if t + f of the recipients, or all of them, reported that they can take their shares.
    fn is_ready(&self, value: BlobHash) -> bool {
        let ready = ["ready-for-epoch", "prepare-epoch"].into_iter().flat_map(|kind| self.messages(kind));
        let ready = ready.filter(|(_, word)| word.act.ready_for() == Some(value));
        let who: BTreeSet<NodeId> = ready.map(|(who, _)| who).collect();
        let Some(spec) = self.recipients(value) else { return false };
        let needed = usize::from(spec.threshold + spec.faults).min(spec.members.len());
        spec.members.iter().filter(|member| who.contains(*member)).count() >= needed
    }

    /// Returns the call for the deals of a transcript: the change that it carries out, and the offered keys.
    fn call(&self, value: BlobHash) -> Option<(StatementId, &'m [StatementId])> {
        let call = self.messages("propose-transcript").into_iter().find_map(|(_, word)| match &word.act {
            EpochMessage::Propose { transcript, .. } if transcript.id() == value => Some(transcript.call),
            _ => None,
        })?;
        let Body::Sharing(word) = self.model.statement(&call)?.body()? else { return None };
        let EpochMessage::CallDeals { change, offers } = &word.act else { return None };
        Some((*change, offers))
    }

    /// Returns the proposal that a transcript carries out.
    fn change(&self, value: BlobHash) -> Option<StatementId> {
        self.call(value).map(|(change, _)| change)
    }

    /// Returns the committee that agrees on a transcript: the previous one or, if recovery holders deal, the new one.
    fn voters(&self, value: BlobHash) -> CommitteeSpec {
        let change = self.change(value).and_then(|change| self.model.statement(&change));
        match change.and_then(CheckedStatement::body) {
            Some(Body::ReshareRoot(change)) if change.recovery.is_some() => change.spec.clone(),
            _ => self.before.clone(),
        }
    }

    /// Returns the recipients for which the deals of a transcript were made.
    fn keys(&self, value: BlobHash) -> BTreeSet<NodeId> {
        let offers = self.call(value).map(|(_, offers)| offers).into_iter().flatten();
        offers.filter_map(|offer| self.model.statement(offer)).map(CheckedStatement::author).collect()
    }

    fn recipients(&self, value: BlobHash) -> Option<CommitteeSpec> {
        match self.model.statement(&self.change(value)?)?.body()? {
            Body::ReshareRoot(change) => Some(change.spec.clone()),
            Body::RefreshShares(_) => Some(self.before.clone()),
            _ => None,
        }
    }
}

impl Epochs {
    pub(super) fn on_observation(&mut self, context: &mut CheckContext<'_>, observation: &Observation<'_>) {
        match observation {
            Observation::RolledBack { node } => drop(self.older.insert(*node)),
            Observation::Cloned { node, twin } => {
                self.older.insert(*node);
                self.copies.insert(*twin, *node);
            }
            Observation::Shared { node, slot } => {
                let identity = self.copies.get(node).unwrap_or(node);
                self.shares.insert((*identity, (*slot).to_owned()));
            }
            Observation::Contributed { node, tenant, key, shares, .. } if context.is_honest(*node) => {
                self.released(context, *node, (*tenant).into(), key, shares);
            }
            Observation::UsedForClient { node, request, shares, .. } if context.is_honest(*node) => {
                self.released(context, *node, request.tenant.into(), &request.key, shares);
            }
            Observation::Leased { node, tenant, keyring, shares, .. } if context.is_honest(*node) => {
                self.contributed(context, *node, DocumentId::from(*tenant), *keyring, shares);
            }
            _ => {}
        }
    }

    fn released(
        &self,
        context: &mut CheckContext<'_>,
        node: usize,
        document: DocumentId,
        key: &KeyId,
        shares: &[(u8, u32)],
    ) {
        let facts = context.model.facts(node, &document);
        if let Some(keyring) = facts.and_then(|facts| facts.keys.get(key).map(|key| key.keyring)) {
            self.contributed(context, node, document, keyring, shares);
        }
    }

    pub(super) fn stored(
        &mut self,
        context: &mut CheckContext<'_>,
        node: usize,
        statement: &CheckedStatement,
        new: bool,
    ) {
        let Some(Body::Sharing(word)) = statement.body() else { return };
        let (author, sharing) = (statement.author(), word.sharing);
        let Some(place) = place_of(context.model, &author) else { return };
        let minded = context.is_honest(place) && !self.older.contains(&place);
        if !context.model.holds(place, &statement.id()) && minded {
            context.wrong.push(format!(
                "I8: n{} has a statement about an epoch by n{}, whose own disk lacks it",
                node + 1,
                place + 1
            ));
        }
        if matches!(word.act, EpochMessage::Erase) {
            self.closing(context, node, statement.document(), sharing);
        }
        self.rivals(context, node, statement, word);
        if !new {
            return;
        }
        self.count(context, sharing, &word.act);
        if let EpochMessage::Commit { transcript, .. } = word.act {
            self.certified(context, node, statement.document(), sharing, transcript);
        }
        if minded && node == place {
            self.evaluate(context, node, statement, word);
        }
    }

    /// Counts proposals that reach a custodian after it was bound to another transcript.
    fn rivals(
        &mut self,
        context: &mut CheckContext<'_>,
        node: usize,
        statement: &CheckedStatement,
        word: &EpochStatement,
    ) {
        let EpochMessage::Propose { ballot, transcript, .. } = &word.act else { return };
        let lock = context.model.id(node).and_then(|me| self.commits.get(&(me, word.sharing))?.last_key_value());
        if lock.is_some_and(|(locked, value)| locked < ballot && *value != transcript.id())
            && self.rivals.insert(statement.id())
        {
            context.coverage.count("proposals against a lock");
        }
    }

    fn count(&mut self, context: &mut CheckContext<'_>, sharing: EpochRef, act: &EpochMessage) {
        match act {
            EpochMessage::Prepare { ballot, .. } if *ballot > 0 && self.retried.insert(sharing) => {
                context.coverage.count("epochs with a later ballot");
            }
            EpochMessage::Hold => {
                let first = *self.held.entry(sharing).or_insert(context.at);
                if context.at > first + LATE {
                    context.coverage.count("shares taken late");
                }
            }
            _ => {}
        }
    }

    /// I8: an epoch is agreed only once, unless more members are Byzantine or forgetful than the committee tolerates.
    fn certified(
        &mut self,
        context: &mut CheckContext<'_>,
        node: usize,
        document: DocumentId,
        sharing: EpochRef,
        value: BlobHash,
    ) {
        let Some(facts) = context.model.all_facts(&document) else { return };
        let Some(root) = facts.roots.get(&sharing.root) else { return };
        let Some(part) = root.committees.get(usize::from(sharing.committee)) else { return };
        if part.epoch >= sharing.epoch && self.made.insert(sharing) {
            let around = sharing.epoch as usize - 1..=sharing.epoch as usize;
            let same = part.sharings.get(around).is_some_and(|two| two[0] == two[1]);
            context.coverage.count(if same { "epochs by refresh" } else { "epochs by reshare" });
            if root.committees.len() > 1 {
                context.coverage.count("epochs of one of several committees");
            }
            let change = epoch_on_disk(context, node, document, sharing).and_then(|stored| stored.change(value));
            if change.is_some_and(|change| !facts.changes.contains(&change)) {
                context.coverage.count("epochs whose proposal lost its authority");
            }
        }
        if !part.frozen {
            return;
        }
        let bad = |member: &&NodeId| {
            place_of(context.model, member).is_none_or(|at| !context.is_honest(at) || self.older.contains(&at))
        };
        if part.spec().members.iter().filter(bad).count() <= usize::from(part.spec().faults) {
            context.wrong.push(format!("I8: epoch {} of {} has two certificates", part.epoch + 1, sharing.root));
        }
    }

    /// Records the time at which a node learned that a sharing is closed.
    fn closing(&mut self, context: &CheckContext<'_>, node: usize, document: DocumentId, sharing: EpochRef) {
        let Some(facts) = context.model.facts(node, &document) else { return };
        let part = facts.roots.get(&sharing.root).and_then(|r| r.committees.get(usize::from(sharing.committee)));
        if part.is_some_and(|part| !part.in_use().any(|epoch| epoch == sharing.epoch)) {
            self.closed.entry((node, sharing)).or_insert(context.at);
        }
    }

    /// I8: custodians contribute only with shares of sharings that, to their own knowledge, are in use or were when
    /// they decided.
    fn contributed(
        &self,
        context: &mut CheckContext<'_>,
        node: usize,
        document: DocumentId,
        keyring: KeyringId,
        shares: &[(u8, u32)],
    ) {
        let Some(facts) = context.model.facts(node, &document) else { return };
        let Some(keyring) = facts.keyrings.get(&keyring) else { return };
        // Existing keys can still be sealed to a root that was replaced.
        if keyring.root != keyring.first_root {
            return;
        }
        let id = keyring.root;
        let Some(root) = facts.roots.get(&id) else { return };
        for (number, epoch) in shares {
            let part = root.committees.get(usize::from(*number));
            if part.is_some_and(|part| part.in_use().any(|in_use| in_use == *epoch)) {
                continue;
            }
            let sharing = EpochRef { root: id, committee: *number, epoch: *epoch };
            let closed = self.closed.get(&(node, sharing));
            if closed.is_none_or(|closed| context.at > closed + RECORDED) {
                let n = node + 1;
                context.wrong.push(format!("I8: n{n} contributes with a share of epoch {epoch}, which is not in use"));
            }
        }
    }

    fn evaluate(
        &mut self,
        context: &mut CheckContext<'_>,
        node: usize,
        statement: &CheckedStatement,
        word: &EpochStatement,
    ) {
        let (document, sharing) = (statement.document(), word.sharing);
        let key = (statement.author(), sharing);
        let n = node + 1;
        match word.act {
            EpochMessage::Prepare { ballot, transcript, .. } => {
                let latest = self.latest(&key);
                if latest.is_some_and(|(latest, both)| latest > ballot || (latest == ballot && both)) {
                    context.wrong.push(format!("I8: n{n} prepares in ballot {ballot} after a vote in a later one"));
                }
                if let Some(stored) = epoch_on_disk(context, node, document, sharing)
                    && let Some(change) = stored.change(transcript)
                    && !context.model.facts(node, &document).is_some_and(|facts| facts.changes.contains(&change))
                    && !(0..ballot).any(|since| stored.is_prepared(since, transcript))
                {
                    context.wrong.push(format!("I2: n{n} prepares a change of custody that is not in effect"));
                }
                if let Some(stored) = epoch_on_disk(context, node, document, sharing)
                    && !(0..ballot).any(|since| stored.is_prepared(since, transcript))
                {
                    self.refreshes(context, node, &stored, transcript);
                }
                if self.prepares.entry(key).or_default().insert(ballot, transcript).is_some() {
                    context.wrong.push(format!("I8: n{n} prepares twice in ballot {ballot} of {sharing:?}"));
                }
                let lock = self.commits.get(&key).and_then(|commits| commits.last_key_value());
                if let Some((locked, value)) = lock.filter(|(_, value)| **value != transcript)
                    && let Some(stored) = epoch_on_disk(context, node, document, sharing)
                    && !(*locked..ballot).any(|since| stored.is_prepared(since, transcript))
                {
                    context
                        .wrong
                        .push(format!("I8: n{n} prepares another transcript than {value}, to which it is bound"));
                }
            }
            EpochMessage::Commit { ballot, transcript } => {
                let latest = self.latest(&key);
                if latest.is_some_and(|(latest, _)| latest > ballot) {
                    context.wrong.push(format!("I8: n{n} commits in ballot {ballot} after a vote in a later one"));
                }
                if self.commits.entry(key).or_default().insert(ballot, transcript).is_some() {
                    context.wrong.push(format!("I8: n{n} commits twice in ballot {ballot} of {sharing:?}"));
                }
                if let Some(stored) = epoch_on_disk(context, node, document, sharing) {
                    if !stored.is_prepared(ballot, transcript) {
                        context
                            .wrong
                            .push(format!("I8: n{n} commits to a value that no quorum prepared in ballot {ballot}"));
                    }
                    if !stored.is_ready(transcript) {
                        context.wrong.push(format!("I8: n{n} commits to an epoch whose recipients are not ready"));
                    }
                }
            }
            EpochMessage::Hold => {
                let EpochRef { root, committee, epoch } = sharing;
                let slot = Slot::Epoch { root, committee, epoch }.to_string();
                if !self.shares.contains(&(node, slot)) {
                    context
                        .wrong
                        .push(format!("I8: n{n} states that it holds a share of epoch {epoch}, which it never wrote"));
                }
            }
            EpochMessage::Erase => self.erased(context, node, document, sharing),
            EpochMessage::Deal { call, ref deal } => self.dealt(context, node, &call, deal),
            _ => {}
        }
    }

    /// I2: a custodian prepares no refresh if it knows an endorsed reshare for the same epoch. I8: a refresh leaves out
    /// no custodian that works.
    fn refreshes(&self, context: &mut CheckContext<'_>, node: usize, stored: &EpochOnDisk<'_>, transcript: BlobHash) {
        let n = node + 1;
        let Some(facts) = context.model.facts(node, &stored.document) else { return };
        let body = |id: &StatementId| stored.model.statement(id).and_then(CheckedStatement::body);
        if !matches!(stored.change(transcript).as_ref().and_then(body), Some(Body::RefreshShares(_))) {
            return;
        }
        let is_rival =
            |id: &&StatementId| matches!(body(id), Some(Body::ReshareRoot(change)) if change.sharing == stored.sharing);
        if let Some(rival) = facts.changes.iter().find(is_rival) {
            context.wrong.push(format!("I2: n{n} prepares a refresh although the admins endorsed the reshare {rival}"));
        }
        let keys = stored.keys(transcript);
        let left_out = stored.before.members.iter().find(|member| {
            let place = place_of(context.model, member).filter(|at| context.is_honest(*at) && !self.older.contains(at));
            place.is_some() && facts.nodes.contains_key(*member) && !keys.contains(*member)
        });
        if let Some(member) = left_out {
            context.wrong.push(format!("I8: n{n} prepares a refresh that leaves out {member}"));
        }
    }

    /// I8: a deal is bound to the keys for which it was called, so that it cannot be used for another call.
    fn dealt(&mut self, context: &mut CheckContext<'_>, node: usize, call: &StatementId, deal: &[u8]) {
        let Ok(deal) = Deal::<Ristretto>::from_bytes(deal) else {
            context.wrong.push(format!("I8: n{} publishes an invalid deal", node + 1));
            return;
        };
        let word = |id: &StatementId| match context.model.statement(id)?.body()? {
            Body::Sharing(word) => Some(&word.act),
            _ => None,
        };
        let Some(EpochMessage::CallDeals { offers, .. }) = word(call) else { return };
        let keys = offers.iter().filter_map(|offer| match word(offer)? {
            EpochMessage::OfferKey { key, .. } => Some(key.clone()),
            _ => None,
        });
        let keys: BTreeSet<Vec<u8>> = keys.collect();
        if *self.sessions.entry(*deal.session()).or_insert_with(|| keys.clone()) != keys {
            context.wrong.push(format!("I8: a deal of n{} verifies for other recipients' keys", node + 1));
        }
    }

    fn latest(&self, key: &(NodeId, EpochRef)) -> Option<(u32, bool)> {
        let last = |votes: &BTreeMap<(NodeId, EpochRef), BTreeMap<u32, BlobHash>>| {
            votes.get(key).and_then(|votes| votes.last_key_value()).map(|(ballot, _)| *ballot)
        };
        let (prepared, committed) = (last(&self.prepares), last(&self.commits));
        prepared.max(committed).map(|latest| (latest, committed == Some(latest)))
    }

    /// I8: shares are erased only after all members of a later epoch, and at least t + f, reported to hold theirs.
    /// Displaced members are exempt, and so are those whose disks were rolled back or cloned, because they may be
    /// fenced.
    fn erased(&self, context: &mut CheckContext<'_>, node: usize, document: DocumentId, sharing: EpochRef) {
        let Some(facts) = context.model.facts(node, &document) else { return };
        let root = facts.roots.get(&sharing.root);
        // These erase all shares a day later, once no key needs the root.
        if root.is_some_and(|root| root.decided.retired) {
            return;
        }
        let Some(part) = root.and_then(|r| r.committees.get(usize::from(sharing.committee))) else { return };
        // The same batch may contain an even later epoch, for which no member has reported a share yet.
        let held = part.sharings.iter().zip(0..).skip(sharing.epoch as usize + 1).map(|(spec, epoch)| {
            let later = epoch_on_disk(context, node, document, EpochRef { epoch, ..sharing });
            let who = later.map(|stored| stored.messages("hold-share")).unwrap_or_default();
            let who: BTreeSet<NodeId> = who.into_iter().map(|(who, _)| who).collect();
            let held = spec.members.iter().filter(|member| who.contains(*member)).count();
            let is_waited_for = |member: &&NodeId| {
                let place = place_of(context.model, member);
                let is_sound = place.is_some_and(|at| context.is_honest(at) && !self.older.contains(&at));
                is_sound && facts.nodes.contains_key(*member) && !who.contains(*member)
            };
            let all = !spec.members.iter().any(|member| is_waited_for(&member));
            (held, all && held >= usize::from(spec.threshold + spec.faults).min(spec.members.len()))
        });
        let held: Vec<(usize, bool)> = held.collect();
        if !held.iter().any(|(_, enough)| *enough) {
            let counts: Vec<usize> = held.iter().map(|(held, _)| *held).collect();
            let what = format!("only this many members hold each later epoch: {counts:?}");
            context.wrong.push(format!("I8: n{} erases its share of epoch {} when {what}", node + 1, sharing.epoch));
        }
    }
}

/// Returns what a node's disk contains about an epoch, including the members of the previous one.
fn epoch_on_disk<'m>(
    context: &CheckContext<'m>,
    node: usize,
    document: DocumentId,
    sharing: EpochRef,
) -> Option<EpochOnDisk<'m>> {
    let model = context.model;
    let facts = model.facts(node, &document)?;
    let part = facts.roots.get(&sharing.root)?.committees.get(usize::from(sharing.committee))?;
    let before = part.sharings.get(sharing.epoch.checked_sub(1)? as usize)?.clone();
    Some(EpochOnDisk { model, node, document, log: model.log(&document)?, sharing, before, lost: facts.lost.clone() })
}
