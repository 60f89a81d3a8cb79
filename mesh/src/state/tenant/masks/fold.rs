//! Derives the editions of set secrets from the custodians' statements.
//!
//! ```text
//! dealers Offer ─▶ all custodians Hold ─▶ all custodians Adopt ─▶ authors use it
//! ```
//!
//! An edition needs no agreement, because it needs all custodians. The second round orders it before later committees: an
//! honest custodian adopts nothing after it has committed to a reshare. So the certificate of a reshare shows its new
//! custodians every edition that could ever be used, and they take over its secrets.
//!
//! As for epochs, the committees determine whose statements count, and not the authors' later rights. Keys may depend on
//! an edition, so it never ends.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::mask::plan::{self, Known};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, SetMessage};
use keymesh_wire::ids::{BlobHash, NodeId, RootId, StatementId};
use keymesh_wire::masks::{Dealer, Edition, Masks, RootMasks, SetKeys};
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::time::WallTime;

use crate::state::TenantState;
use crate::state::authority::{Authority, Rule};
use crate::state::epochs::{CommitteeEpochs, EpochLog};
use crate::state::graph::{Entry, Graph, Index};
use crate::state::tenant::Root;

/// Number of a dealer's offers that count for one committee. A dealer offers again if it has lost its secrets.
const MAX_OFFERS: usize = 4;

/// The successive members of one committee, each with their first epoch.
type History = Vec<(u32, CommitteeSpec)>;

struct Offer<'g> {
    dealer: NodeId,
    epochs: &'g [u32],
    keys: &'g [HybridPublic],
    height: u64,
}

/// The statements about the set secrets of one root.
#[derive(Default)]
struct SetLog<'g> {
    offers: BTreeMap<StatementId, Offer<'g>>,
    /// By the offers of an edition.
    held: BTreeMap<&'g [StatementId], Known<NodeId>>,
    adopted: BTreeMap<BlobHash, BTreeMap<NodeId, WallTime>>,
    backups: BTreeMap<BlobHash, BTreeMap<StatementId, Known<NodeId>>>,
}

impl TenantState {
    /// Folds the masks, after the roots and their recovery holders.
    pub(in crate::state::tenant) fn fold_masks(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        valid: &[Index],
        epochs: &BTreeMap<EpochRef, EpochLog<'_>>,
    ) {
        self.masks = Masks::default();
        if !self.has(Rule::MASKS) {
            return;
        }
        let mut decisions = Vec::new();
        for index in valid {
            let statement = &graph.entries()[*index].statement;
            if let Some(Body::UseMasks(scope)) = statement.body() {
                decisions.push((*scope, authority.confirmed(*index).unwrap_or(statement.time()), *index));
            }
        }
        let scope = decisions.iter().map(|(scope, ..)| *scope).max();
        let since = decisions.iter().filter(|(of, ..)| Some(*of) == scope).map(|(_, time, _)| *time).min();
        let mut logs: BTreeMap<RootId, SetLog<'_>> = BTreeMap::new();
        for entry in graph.frame().iter().map(|index| &graph.entries()[*index]) {
            if let Some(Body::SetSecrets(statement)) = entry.statement.body() {
                logs.entry(statement.root).or_default().add(entry, &statement.act);
            }
        }
        let mut roots = BTreeMap::new();
        for root in self.live_roots() {
            let log = logs.remove(&root.id).unwrap_or_default();
            if scope.is_none() && log.held.is_empty() {
                continue;
            }
            let mut masks = log.evaluate(root, &histories(root, epochs));
            masks.next.take_if(|_| scope.is_none() || root.replaced_by.is_some() || root.retired);
            let proposal = graph.index(&root.id.into());
            masks.is_required =
                proposal.is_some_and(|root| decisions.iter().any(|(.., index)| graph.precedes(*index, root)));
            roots.insert(root.id, masks);
        }
        self.masks = Masks { scope, since: since.unwrap_or_default(), roots };
    }
}

fn histories(root: &Root, epochs: &BTreeMap<EpochRef, EpochLog<'_>>) -> Vec<History> {
    let firsts = root.committees.iter().filter_map(|committee| committee.specs.first());
    let history = |(place, first): (u8, &CommitteeSpec)| {
        let mut history = History::new();
        CommitteeEpochs::follow(epochs, root.id, place, first, &[], |epoch, spec, _| {
            if history.last().is_none_or(|(_, last)| last != spec) {
                history.push((epoch, spec.clone()));
            }
        });
        history
    };
    (0u8..).zip(firsts).map(history).collect()
}

impl<'g> SetLog<'g> {
    fn add(&mut self, entry: &'g Entry, message: &'g SetMessage) {
        let (author, time) = (entry.statement.author(), entry.statement.time());
        match message {
            SetMessage::Offer { epochs, keys } => {
                self.offers
                    .insert(entry.statement.id(), Offer { dealer: author, epochs, keys, height: entry.height() });
            }
            SetMessage::Hold { offers, sets } => {
                *self.held.entry(offers).or_default().entry(author).or_default() |= sets
            }
            SetMessage::Adopt { edition } => {
                let first = self.adopted.entry(*edition).or_default().entry(author).or_insert(time);
                *first = time.min(*first);
            }
            SetMessage::ConfirmBackups { holders, edition, sets } => {
                *self.backups.entry(*edition).or_default().entry(*holders).or_default().entry(author).or_default() |=
                    sets;
            }
            SetMessage::BackUp { .. } | SetMessage::AwaitShares { .. } => {}
        }
    }

    fn evaluate(&self, root: &Root, histories: &[History]) -> RootMasks {
        let epochs: Vec<u32> = histories.iter().filter_map(|history| Some(history.last()?.0)).collect();
        // One node alone completes no edition, so its lists cost nothing.
        let lists = self.held.iter().filter(|(_, held)| held.len() > 1).map(|(offers, _)| *offers);
        let mut editions: Vec<Edition> = lists.filter_map(|offers| self.edition(root, histories, offers)).collect();
        editions.sort_by_key(|edition| (edition.number(), edition.id));
        let in_use = editions.iter().rfind(|edition| edition.adopted.is_some()).and_then(|edition| self.keys(edition));
        let is_complete = editions.iter().any(|edition| edition.epochs == epochs);
        let next = if is_complete { None } else { self.next(root.id, histories, &epochs) };
        RootMasks { is_required: false, epochs, editions, next, in_use }
    }

    /// Returns the edition of these offers, if all its custodians held it and authors could use it.
    fn edition(&self, root: &Root, histories: &[History], offers: &[StatementId]) -> Option<Edition> {
        let epochs = self.offers.get(offers.first()?)?.epochs;
        let since = since(histories, epochs)?;
        let mut edition = self.with_offers(root.id, planned(&since), offers.iter().copied().map(Some));
        let is_held = edition.undecided.iter().all(|member| edition.unconfirmed(member) == 0);
        if edition.offers().as_deref() != Some(offers) || !is_held {
            return None;
        }
        let none = BTreeMap::new();
        let adopted = self.adopted.get(&edition.id).unwrap_or(&none);
        for (place, history) in since.iter().enumerate() {
            // At least t − f honest custodians voted for a later committee. If they had not adopted it, they never will.
            let first = &history[0].1;
            let adopters = first.members.iter().filter(|member| adopted.contains_key(member)).count();
            if history.len() > 1 && adopters < usize::from(first.threshold.saturating_sub(first.faults)) {
                return None;
            }
            history.windows(2).for_each(|pair| hand_over(&mut edition, place, &pair[0].1, &pair[1].1));
        }
        let times: Option<Vec<&WallTime>> = edition.undecided.iter().map(|member| adopted.get(member)).collect();
        edition.adopted = times.and_then(|times| times.into_iter().max().copied());
        edition.undecided.retain(|member| !adopted.contains_key(member));
        edition.needed = needed(&edition);
        edition.held = self.confirmed(&edition, self.held.get(offers));
        for (holders, confirmed) in self.backups.get(&edition.id).into_iter().flatten() {
            let confirmed = self.confirmed(&edition, Some(confirmed));
            if !confirmed.is_empty() {
                edition.backed_up.extend(is_backed_up(root, &edition, &confirmed).then_some(*holders));
                edition.backups.insert(*holders, confirmed);
            }
        }
        Some(edition)
    }

    /// Returns the edition that the present custodians work on, with the newest offer of each dealer.
    fn next(&self, root: RootId, histories: &[History], epochs: &[u32]) -> Option<Edition> {
        let edition = planned(&since(histories, epochs)?);
        let newest = |dealer: &Dealer| {
            let own = self.offers.iter().filter(|(_, offer)| offer.fits(dealer, epochs));
            let own: BTreeSet<(u64, StatementId)> = own.map(|(id, offer)| (offer.height, *id)).collect();
            own.into_iter().take(MAX_OFFERS).next_back().map(|(_, id)| id)
        };
        let offers: Vec<Option<StatementId>> = edition.dealers.iter().map(newest).collect();
        let mut edition = self.with_offers(root, edition, offers);
        edition.needed = needed(&edition);
        Some(edition)
    }

    /// Gives each dealer its offer if that fits, and adds who holds the result.
    fn with_offers(
        &self,
        root: RootId,
        mut edition: Edition,
        offers: impl IntoIterator<Item = Option<StatementId>>,
    ) -> Edition {
        for (dealer, offer) in edition.dealers.iter_mut().zip(offers) {
            dealer.offer =
                offer.filter(|id| self.offers.get(id).is_some_and(|offer| offer.fits(dealer, &edition.epochs)));
        }
        let offers = edition.offers().unwrap_or_default();
        edition.id = Edition::id_of(&root, &offers);
        edition.held = self.confirmed(&edition, self.held.get(offers.as_slice()));
        edition
    }

    /// Keeps what nodes confirmed about their own sets.
    fn confirmed(&self, edition: &Edition, stated: Option<&Known<NodeId>>) -> Known<NodeId> {
        let own = stated.into_iter().flatten().map(|(node, sets)| (*node, sets & edition.sets_of(node)));
        own.filter(|(_, sets)| *sets != 0).collect()
    }

    fn keys(&self, edition: &Edition) -> Option<SetKeys> {
        let mut keys = BTreeMap::new();
        for dealer in &edition.dealers {
            keys.extend(plan::each(dealer.sets).zip(self.offers.get(&dealer.offer?)?.keys.iter().cloned()));
        }
        Some(SetKeys { edition: edition.id, number: edition.number(), keys: keys.into_values().collect() })
    }
}

impl Offer<'_> {
    fn fits(&self, dealer: &Dealer, epochs: &[u32]) -> bool {
        (self.dealer, self.epochs, self.keys.len()) == (dealer.node, epochs, dealer.sets.count_ones() as usize)
    }
}

/// Returns the history of each committee from these epochs on, if its members changed in them.
fn since<'h>(histories: &'h [History], epochs: &[u32]) -> Option<Vec<&'h [(u32, CommitteeSpec)]>> {
    let rest =
        |(history, epoch): (&'h History, &u32)| history.get(history.iter().position(|(first, _)| first == epoch)?..);
    (histories.len() == epochs.len()).then(|| histories.iter().zip(epochs).map(rest).collect())?
}

/// Returns an edition of the first committees in these histories, before any statement.
fn planned(since: &[&[(u32, CommitteeSpec)]]) -> Edition {
    let specs = since.iter().map(|history| (history[0].1.members.as_slice(), usize::from(history[0].1.threshold)));
    let committees = plan::assign(&specs.collect::<Vec<_>>());
    let members = merged(&committees);
    Edition {
        id: BlobHash::from_bytes([0; 32]),
        epochs: since.iter().map(|history| history[0].0).collect(),
        dealers: plan::spread(&members).into_iter().map(|(node, sets)| Dealer { node, sets, offer: None }).collect(),
        committees,
        needed: 0,
        held: BTreeMap::new(),
        undecided: members.into_keys().collect(),
        adopted: None,
        backups: BTreeMap::new(),
        backed_up: BTreeSet::new(),
    }
}

/// Returns the sets of each node, which can be in several committees.
fn merged(committees: &[Known<NodeId>]) -> Known<NodeId> {
    let mut merged = Known::new();
    committees.iter().flatten().for_each(|(node, sets)| *merged.entry(*node).or_default() |= sets);
    merged
}

/// Applies a change of one committee to an edition.
pub(super) fn hand_over(edition: &mut Edition, committee: usize, old: &CommitteeSpec, new: &CommitteeSpec) {
    if let Some(known) = edition.committees.get_mut(committee) {
        plan::hand_over(known, &old.members, &new.members, new.threshold.into());
    }
}

/// Computes [`Edition::needed`].
pub(super) fn needed(edition: &Edition) -> u8 {
    u8::try_from(plan::custodians_needed(merged(&edition.committees).into_values())).unwrap_or(u8::MAX)
}

/// Returns true if f + 1 custodians confirmed the backup of each set, or as many as have its secret.
fn is_backed_up(root: &Root, edition: &Edition, confirmed: &Known<NodeId>) -> bool {
    root.committees.iter().zip(&edition.committees).all(|(committee, known)| {
        plan::each(plan::union(known.values())).all(|set| {
            let has = |sets: &&u64| *sets >> set & 1 == 1;
            let members = committee.spec.members.iter().filter_map(|member| known.get(member)).filter(has).count();
            confirmed.values().filter(has).count() >= members.min(committee.spec.quorum().to_vouch())
        })
    })
}
