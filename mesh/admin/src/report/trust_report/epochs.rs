//! The age of the shares: each committee's current epoch, and older epochs whose shares may still exist.
//!
//! The shares of a replaced epoch open capsules like the new ones, until enough of its custodians confirm that they
//! erased theirs. Until then, the report also counts these custodians among those who can open the root.

use std::collections::BTreeMap;

use keymesh_mesh::state::tenant::{Root, RootCommittee};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec};
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::root::OpeningRule;
use crate::report::fault_tolerance::of_committee;
use crate::rules::layout::open_alone_words;
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::time::moment;
use crate::text::view::View;
use keymesh_advisor::situation::{Committee, parties};

/// The current epoch of a committee, with older ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Epoch {
    number: u32,
    since: Option<WallTime>,
    frozen: bool,
    older: Vec<Older>,
    /// Earlier committees whose shares may be on the disks of lost custodians.
    on_lost_disks: Vec<Committee>,
}

/// An epoch that was replaced but is not closed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Older {
    number: u32,
    committee: Committee,
    erased: Vec<String>,
    /// The number of erasures that close it.
    closes: usize,
}

/// The age of a committee's shares.
#[derive(Debug, Clone, Serialize)]
pub struct EpochAge {
    pub number: u32,
    pub since: Option<WallTime>,
    #[serde(rename = "age_ms")]
    pub age: Option<Millis>,
    /// True if two certificates exist for the next epoch, and none is selected.
    pub frozen: bool,
    pub older: Vec<OlderShares>,
    /// Earlier committees whose shares may be on the disks of lost custodians.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub on_lost_disks: Vec<OpeningRule>,
}

/// Shares of an earlier epoch that may still exist.
#[derive(Debug, Clone, Serialize)]
pub struct OlderShares {
    pub number: u32,
    pub phrase: String,
    pub custodians: Vec<String>,
    pub t: usize,
    /// Custodians that confirmed that they erased theirs.
    pub erased: Vec<String>,
    pub erasures_that_close_it: usize,
}

impl Epoch {
    /// Reports the epoch at time `now`.
    pub fn age(&self, now: WallTime) -> EpochAge {
        let older = |older: &Older| OlderShares {
            number: older.number,
            phrase: older.committee.phrase(),
            custodians: older.committee.names(),
            t: older.committee.threshold,
            erased: older.erased.clone(),
            erasures_that_close_it: older.closes,
        };
        EpochAge {
            number: self.number,
            since: self.since,
            age: self.since.map(|since| now.distance(since)),
            frozen: self.frozen,
            older: self.older.iter().map(older).collect(),
            on_lost_disks: self.on_lost_disks.iter().map(OpeningRule::of).collect(),
        }
    }
}

/// Returns the epochs of every committee of a root, in order.
pub fn epochs(document: &Document, root: &Root, tenant: &TenantState, names: &Names) -> Vec<Epoch> {
    let committees = root.committees.iter().enumerate();
    let located = |spec: &CommitteeSpec| Committee::in_tenant(spec, tenant, names).with_former_locations(document);
    let epoch = |(place, committee): (usize, &RootCommittee)| Epoch {
        number: committee.epoch,
        // There is no agreement on the first epoch. It is in use since the last custodian attested it.
        since: committee.since.or_else(|| attested(document, root, place)).filter(|_| root.live),
        frozen: committee.frozen,
        older: committee
            .past
            .iter()
            .map(|past| Older {
                number: past.epoch,
                committee: located(&past.spec),
                erased: names.sorted(&past.erased),
                closes: past.spec.quorum().to_close(),
            })
            .collect(),
        on_lost_disks: parties::on_lost_disks(tenant, committee).into_iter().map(located).collect(),
    };
    committees.map(epoch).collect()
}

/// Returns the time at which the last custodian attested the result of key generation, as signed.
fn attested(document: &Document, root: &Root, place: usize) -> Option<WallTime> {
    let attempt = root.committees.get(place)?.attempt?;
    let mut first: BTreeMap<NodeId, WallTime> = BTreeMap::new();
    for entry in document.graph().entries() {
        let statement = &entry.statement;
        if let Some(Body::AttestRoot(attestation)) = statement.body()
            && (attestation.root, usize::from(attestation.committee), attestation.attempt) == (root.id, place, attempt)
        {
            let time = first.entry(statement.author()).or_insert(statement.time());
            *time = (*time).min(statement.time());
        }
    }
    first.into_values().max()
}

/// Returns the providers that can open a root alone if older shares count.
pub(crate) fn open_alone_with_older(layout: &[Committee], epochs: &[Epoch]) -> Vec<String> {
    let sharings = layout.iter().zip(epochs).map(|(current, epoch)| {
        let older = epoch.older.iter().map(|older| &older.committee);
        [current].into_iter().chain(older).chain(&epoch.on_lost_disks).collect()
    });
    parties::providers_with_any_sharing(&Vec::from_iter(sharings))
}

/// Describes the age of the shares. `alone` are the providers that can open the root alone if older shares count.
pub(crate) fn epoch_text(epochs: &[EpochAge], alone: &[String], view: &View) -> String {
    let mut lines = Vec::new();
    for (place, epoch) in epochs.iter().enumerate() {
        let of = of_committee(place, epochs.len());
        lines.push(match epoch.since.zip(epoch.age) {
            Some((since, age)) => format!(
                "The shares{of} are of epoch {}, in use since {} ({} ago), as signed by the custodians.",
                epoch.number,
                moment(since),
                view.span(age)
            ),
            None => format!("No shares{of} are in use yet."),
        });
        lines.extend(warnings_of(epoch, &of));
        for older in &epoch.older {
            lines.push(format!(
                "Shares of epoch {}{of} may still exist, and {} can open the root with them, until {} confirm that \
                 they erased theirs. So far: {}.",
                older.number,
                older.phrase,
                older.erasures_that_close_it,
                list_words(&older.erased)
            ));
        }
    }
    lines.extend(older_words(epochs, alone));
    lines.join("\n")
}

/// Returns the warnings in [`epoch_text`].
pub(crate) fn epoch_warnings(epochs: &[EpochAge], alone: &[String]) -> Vec<String> {
    let own =
        epochs.iter().enumerate().flat_map(|(place, epoch)| warnings_of(epoch, &of_committee(place, epochs.len())));
    own.chain(older_words(epochs, alone)).collect()
}

fn warnings_of(epoch: &EpochAge, of: &str) -> Vec<String> {
    let on_disks = epoch.on_lost_disks.iter().map(|OpeningRule { any, of: nodes }| {
        format!(
            "WARNING: the disks of lost custodians may still have shares{of}, and any {any} of {} are enough. Unless you know \
             that these disks are destroyed, replace the root: keymesh root replace --help",
            list_words(nodes)
        )
    });
    let frozen = epoch.frozen.then(|| {
        format!(
            "WARNING: two certificates exist for the epoch after {}{of}, and none is selected; check its custodians.",
            epoch.number
        )
    });
    frozen.into_iter().chain(on_disks).collect()
}

fn older_words(epochs: &[EpochAge], alone: &[String]) -> Option<String> {
    (epochs.iter().any(|epoch| !epoch.older.is_empty() || !epoch.on_lost_disks.is_empty()) && !alone.is_empty())
        .then(|| format!("WARNING: with shares of older epochs, {}.", open_alone_words(alone, "it")))
}

#[cfg(test)]
pub mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::reports::named;
    use crate::text::view::Detail;

    const NOW: WallTime = WallTime(1_000_000);

    fn epoch(number: u32, older: Vec<Older>) -> Epoch {
        Epoch { number, since: Some(WallTime(940_000)), frozen: false, older, on_lost_disks: Vec::new() }
    }

    /// Returns the first epoch of a committee.
    pub fn first(since: WallTime) -> Epoch {
        Epoch { number: 0, since: Some(since), frozen: false, older: Vec::new(), on_lost_disks: Vec::new() }
    }

    fn describe(layout: &[Committee], epochs: &[Epoch], now: WallTime) -> String {
        let ages: Vec<EpochAge> = epochs.iter().map(|epoch| epoch.age(now)).collect();
        let view = View { width: None, detail: Detail::Summary };
        epoch_text(&ages, &open_alone_with_older(layout, epochs), &view)
    }

    #[test]
    fn the_first_epoch_has_only_a_start_time() {
        let layout = [named("n", &["aws/a", "gcp/a", "azure/a"], 2, 0)];
        let words = describe(&layout, &[epoch(0, Vec::new())], NOW);
        let begins = "The shares are of epoch 0, in use since 1970-01-01T00:15:40Z (60 s ago)";
        assert!(words.starts_with(begins) && words.lines().count() == 1, "{words}");
    }

    #[test]
    fn remaining_shares_of_an_older_epoch_cause_a_warning() {
        let current =
            [named("n", &["aws/a", "gcp/a", "azure/a"], 2, 0), named("c", &["own/a", "own/b", "own/c"], 2, 0)];
        let left = |committee| {
            let older = Older { number: 0, committee, erased: vec!["o1".into()], closes: 2 };
            epoch(1, vec![older])
        };
        let own = named("o", &["own/a", "own/b", "aws/a"], 2, 0);
        let epochs = [left(own), epoch(0, Vec::new())];
        assert_eq!(open_alone_with_older(&current, &epochs), ["own"], "of the old first and the second committee");
        let words = describe(&current, &epochs, NOW);
        assert_snapshot!("shares-of-older-epochs", words);
        let none = [epoch(1, Vec::new()), epoch(0, Vec::new())];
        assert_eq!(open_alone_with_older(&current, &none), Vec::<String>::new());
        assert_eq!(epochs[0].age(NOW).older[0].erasures_that_close_it, 2);
    }

    #[test]
    fn shares_on_the_disks_of_lost_custodians_count() {
        let (lost, present) =
            (named("a", &["aws/a", "aws/b", "gcp/a"], 2, 0), named("n", &["x/a", "y/a", "z/a"], 2, 0));
        let epochs = [Epoch { on_lost_disks: vec![lost], ..first(NOW) }];
        let alone = open_alone_with_older(&[present], &epochs);
        let [disks, provider] = &epoch_warnings(&[epochs[0].age(NOW)], &alone)[..] else { panic!("two warnings") };
        assert!(disks.contains("any 2 of a1, a2 and a3") && provider.contains("aws can open it alone"));
    }
}
