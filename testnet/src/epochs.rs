//! Observation of a resharing: its duration, from the times in the custodians' signed statements, and the slots that
//! remain on disks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use keymesh_mesh::custody::slot::Slot;
use keymesh_wire::body::{Body, EpochMessage};
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde_json::{Value, json};

use crate::error::{TestnetError, promised};
use crate::setup::Tenant;
use crate::testnet::{Node, TIMEOUT, Testnet};

/// The duration of each step of a resharing, in milliseconds since its proposal had all endorsements, by the nodes'
/// clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochDurations {
    /// Until the last deal.
    pub dealt: u64,
    /// Until a quorum had sent its second votes.
    pub agreed: u64,
    /// Until the last custodian confirmed its new share.
    pub held: u64,
    /// Until the last custodian erased its old share.
    pub erased: u64,
    /// The ballot that succeeded.
    pub ballot: u32,
}

impl EpochDurations {
    pub fn facts(&self) -> Value {
        let Self { dealt, agreed, held, erased, ballot } = self;
        json!({ "dealt_ms": dealt, "agreed_ms": agreed, "held_ms": held, "erased_ms": erased, "ballot": ballot })
    }
}

/// The statements about one epoch of a root with one committee.
#[derive(Debug, Default)]
pub struct EpochTimeline {
    /// The time at which the first proposal had all its endorsements.
    pub in_effect: Option<u64>,
    deals: Vec<u64>,
    commits: BTreeMap<(u32, String), Vec<(u64, NodeId)>>,
    holds: BTreeMap<NodeId, u64>,
    erases: BTreeMap<NodeId, u64>,
}

impl EpochTimeline {
    /// Collects the statements about `epoch` from a tenant's statements.
    pub fn of(statements: &[CheckedStatement], epoch: u32) -> Self {
        let mut timeline = Self::default();
        let mut changes: BTreeMap<StatementId, u64> = BTreeMap::new();
        for statement in statements {
            let (time, author) = (statement.time().0, statement.author());
            match statement.body() {
                Some(Body::RefreshShares(sharing)) if sharing.epoch == epoch => {
                    changes.entry(statement.id()).or_insert(time);
                }
                Some(Body::ReshareRoot(change)) if change.sharing.epoch == epoch => {
                    changes.entry(statement.id()).or_insert(time);
                }
                Some(Body::Sharing(word)) if word.sharing.epoch == epoch => match &word.act {
                    EpochMessage::Deal { .. } => timeline.deals.push(time),
                    EpochMessage::Commit { ballot, transcript } => {
                        timeline.commits.entry((*ballot, transcript.to_string())).or_default().push((time, author));
                    }
                    EpochMessage::Hold => {
                        timeline.holds.entry(author).or_insert(time);
                    }
                    _ => {}
                },
                Some(Body::Sharing(word))
                    if Some(word.sharing.epoch) == epoch.checked_sub(1) && word.act == EpochMessage::Erase =>
                {
                    timeline.erases.entry(author).or_insert(time);
                }
                _ => {}
            }
        }
        for statement in statements {
            if let Some(Body::Endorse(target)) = statement.body()
                && let Some(time) = changes.get_mut(target)
            {
                *time = statement.time().0.max(*time);
            }
        }
        timeline.in_effect = changes.into_values().min();
        timeline
    }

    /// Returns the custodians that confirmed their new shares.
    pub fn holders(&self) -> BTreeSet<NodeId> {
        self.holds.keys().copied().collect()
    }

    /// Returns the transcripts that have a certificate: `quorum` second votes in one ballot.
    pub(crate) fn certified(&self, quorum: usize) -> BTreeSet<&str> {
        let voters = |votes: &[(u64, NodeId)]| votes.iter().map(|(_, voter)| voter).collect::<BTreeSet<_>>().len();
        let enough = self.commits.iter().filter(|(_, votes)| voters(votes) >= quorum);
        enough.map(|((_, transcript), _)| transcript.as_str()).collect()
    }

    /// Returns the durations, or `None` if no ballot has `quorum` second votes yet.
    pub fn made(&self, quorum: usize) -> Option<EpochDurations> {
        let begun = self.in_effect?;
        let since = |time: u64| time.saturating_sub(begun);
        let ((ballot, _), votes) = self.commits.iter().find(|(_, votes)| votes.len() >= quorum)?;
        let mut votes: Vec<u64> = votes.iter().map(|(time, _)| *time).collect();
        votes.sort_unstable();
        let latest = |times: &BTreeMap<NodeId, u64>| times.values().max().copied().map_or(0, since);
        Some(EpochDurations {
            dealt: self.deals.iter().max().copied().map_or(0, since),
            agreed: since(votes[quorum - 1]),
            held: latest(&self.holds),
            erased: latest(&self.erases),
            ballot: *ballot,
        })
    }
}

impl Testnet {
    /// Waits until the tenant's root reaches `epoch` and every custodian except `exempt` has confirmed its new share,
    /// as the nodes `asked` show it. Returns their view of the committee.
    ///
    /// # Errors
    /// [`TestnetError::Waited`], or [`TestnetError::Unexpected`] if the root is frozen.
    pub fn wait_epoch(
        &self,
        tenant: &Tenant,
        asked: &[usize],
        epoch: u64,
        exempt: Option<&str>,
        within: Duration,
    ) -> Result<Value, TestnetError> {
        let cli = self.cli_at(tenant.admins[0], asked).with(["--tenant", &tenant.id]);
        let mut committee = Value::Null;
        self.wait(&format!("epoch {epoch}"), within, || {
            let shown = cli.run(["root", "status"])?;
            if !shown.succeeded() {
                return Ok(Err(shown.failed().to_string()));
            }
            let shown = shown.printed().value;
            let root = &shown["roots"][0];
            committee = root["committees"][0].clone();
            promised!(committee["frozen"] == false, "the committee is frozen: {committee}");
            let missing = committee["missing"].as_array().map(Vec::as_slice).unwrap_or_default();
            let holds = missing.iter().all(|name| name.as_str() == exempt && exempt.is_some());
            if committee["epoch"] == epoch && holds {
                return Ok(Ok(()));
            }
            Ok(Err(format!("epoch {}, missing {:?}, changes {}", committee["epoch"], missing, root["changes"])))
        })?;
        Ok(committee)
    }

    /// Waits until the disks of these nodes contain only the slots that they need after `epoch` is complete: on
    /// custodians the share of that epoch and set secrets, on other nodes nothing.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] with the existing slots.
    pub fn wait_slots(&self, nodes: &[usize], custodians: &[&str], epoch: u32) -> Result<Duration, TestnetError> {
        self.wait("the erasure of old shares and one-time keys", TIMEOUT, || {
            for index in nodes {
                let node = &self.nodes[*index];
                let (mut slots, is_custodian) = (node.slots()?, custodians.contains(&node.place.name));
                slots.retain(|slot| !is_custodian || !matches!(slot, Slot::Sets(_)));
                let epochs = Vec::from_iter(slots.iter().map(|slot| slot.share().map(|_| slot.epoch())));
                let wanted = if is_custodian { vec![Some(epoch)] } else { Vec::new() };
                if epochs != wanted {
                    return Ok(Err(format!("{} has {:?}", node.place.name, node.slots()?)));
                }
            }
            Ok(Ok(()))
        })
    }
}

impl Node {
    /// Lists the slots on its disk.
    ///
    /// # Errors
    /// [`TestnetError::Io`].
    pub fn slots(&self) -> Result<Vec<Slot>, TestnetError> {
        let dir = self.data().join("slots");
        let entries = fs::read_dir(&dir).map_err(TestnetError::io("list", &dir))?;
        let mut slots = Vec::new();
        for entry in entries {
            let name = entry.map_err(TestnetError::io("list", &dir))?.file_name();
            if let Some(slot) = name.to_string_lossy().strip_suffix(".slot") {
                slots.push(slot.parse().map_err(|error| TestnetError::Unexpected(format!("{error}")))?);
            }
        }
        slots.sort_unstable();
        Ok(slots)
    }
}

/// Returns the median.
pub fn median(mut values: Vec<u64>) -> Option<u64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}
