//! The trust in one root: which sets of nodes and providers can open it, and where its shares are stored.

use std::collections::BTreeMap;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::ids::{NodeId, RootId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::epochs::{Epoch, EpochAge, epoch_text, epoch_warnings, epochs, open_alone_with_older};
use super::layout::{displaced, layout_text, layout_warnings, never_alone, stop_releases};
use crate::report::accused::{Accused, accused};
use crate::report::hardware_terms::{self, HardwareTermReport};
use crate::report::recovery_sets::{RecoverySetReport, recovery_sets};
use crate::report::replaced_roots::RootDecisions;
use crate::rules::layout::{choose, phrase};
use crate::rules::minimal_quorums::node_sets;
use crate::text::names::Names;
use crate::text::view::View;
use keymesh_advisor::situation::Margins;
use keymesh_advisor::situation::parties::{custodians_of_several, provider_sets_that_open, providers_that_open_alone};
use keymesh_advisor::situation::{Committee, Operation, Situation, Surroundings};

/// Who can open a root, and which losses stop what.
#[derive(Debug, Serialize)]
pub struct RootTrust {
    pub root: RootId,
    pub live: bool,
    #[serde(flatten)]
    pub decisions: RootDecisions,
    pub opens_with: String,
    pub committees: Vec<CommitteeReport>,
    /// The epochs of each committee.
    pub epochs: Vec<EpochAge>,
    pub providers_that_open_alone_with_older_shares: Vec<String>,
    pub sealing: Sealing,
    pub node_sets_that_open: OpeningSets,
    pub largest_node_set_that_opens_nothing: usize,
    pub custodians_no_longer_placed: Vec<String>,
    pub custodians_of_several_committees: Vec<String>,
    pub providers_that_open_alone: Vec<String>,
    pub providers_that_never_open_alone: Vec<String>,
    pub provider_sets_that_open: Vec<Vec<String>>,
    pub providers_whose_loss_stops_opening: Vec<String>,
    pub zones_whose_loss_stops_opening: Vec<String>,
    pub zones_whose_loss_stops_enrolment: Vec<String>,
    pub zones_whose_loss_delays_revocation: Vec<String>,
    /// The accused custodians of each committee.
    pub accused: Vec<Vec<Accused>>,
    /// All recovery holders that the root ever had, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recovery_sets: Vec<RecoverySetReport>,
    /// Keys that are needed in addition to the custodians.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hardware: Vec<HardwareTermReport>,
    /// The situation of this root, from which all this follows.
    #[serde(skip)]
    pub situation: Situation,
}

/// How shares are stored. This is the same on all nodes, except for what only a node's operator knows.
#[derive(Debug, Clone, Serialize)]
pub struct Sealing {
    pub shares: &'static str,
    pub under: &'static str,
    /// Not in the tenant's document.
    pub node_key_guarded_by: Option<String>,
}

/// The sets of custodians that open a root.
#[derive(Debug, Clone, Serialize)]
pub struct OpeningSets {
    /// The condition of each committee; all have to hold.
    pub rule: Vec<OpeningRule>,
    /// The size of the smallest set, if it could be computed.
    pub smallest: Option<usize>,
    /// The number of minimal sets, if it could be computed.
    pub count: Option<String>,
    /// The minimal sets, unless there are too many.
    pub sets: Option<Vec<Vec<String>>>,
}

/// Any `any` custodians `of` these.
#[derive(Debug, Clone, Serialize)]
pub struct OpeningRule {
    pub any: usize,
    pub of: Vec<String>,
}

impl OpeningRule {
    pub(super) fn of(committee: &Committee) -> Self {
        Self { any: committee.threshold, of: committee.names() }
    }
}

/// A committee with its members and quorums.
#[derive(Debug, Clone, Serialize)]
pub struct CommitteeReport {
    pub phrase: String,
    pub members: Vec<Shareholder>,
    pub n: usize,
    pub t: usize,
    pub f: usize,
    pub opening_sets: String,
    pub denial_quorum: usize,
    pub vote_quorum: usize,
    pub change_quorum: usize,
    pub can_be_lost: Margins,
    pub shares_by_provider: BTreeMap<String, usize>,
    pub shares_by_zone: BTreeMap<String, usize>,
}

/// A custodian with the number of its share.
#[derive(Debug, Clone, Serialize)]
pub struct Shareholder {
    pub share: usize,
    pub node: NodeId,
    pub name: String,
    pub zone: String,
    pub provider: String,
}

impl RootTrust {
    pub fn of(document: &Document, root: &Root, tenant: &TenantState, names: &Names, now: WallTime) -> Self {
        let accused = root.committees.iter().map(|committee| accused(committee, tenant, names)).collect();
        let epochs = epochs(document, root, tenant, names);
        let situation = Situation::of_root(tenant, root, &Surroundings::of_document(tenant, names));
        let situation = situation.with_former_locations(document);
        let layout = Vec::from_iter(situation.committees().cloned());
        Self {
            decisions: RootDecisions::of(tenant, root),
            opens_with: hardware_terms::opens_with(&layout, root.hardware.iter().map(|served| &served.term)),
            hardware: hardware_terms::terms(tenant, root, names),
            recovery_sets: recovery_sets(tenant, root, names, now),
            ..Self::new((root.id, root.live), situation, &epochs, accused, now)
        }
    }

    /// Evaluates a layout.
    pub fn new(
        (root, live): (RootId, bool),
        situation: Situation,
        epochs: &[Epoch],
        accused: Vec<Vec<Accused>>,
        now: WallTime,
    ) -> Self {
        let layout = Vec::from_iter(situation.committees().cloned());
        let sets = node_sets(&layout);
        let rule = layout.iter().map(OpeningRule::of);
        Self {
            root,
            live,
            decisions: RootDecisions::default(),
            opens_with: phrase(&layout),
            committees: committees(&layout),
            epochs: epochs.iter().map(|epoch| epoch.age(now)).collect(),
            providers_that_open_alone_with_older_shares: open_alone_with_older(&layout, epochs),
            sealing: Sealing {
                shares: "aes-256-gcm",
                under: "a key derived from the node's own",
                node_key_guarded_by: None,
            },
            node_sets_that_open: OpeningSets {
                rule: rule.collect(),
                smallest: sets.smallest,
                count: sets.count.map(|count| count.to_string()),
                sets: sets.listed,
            },
            largest_node_set_that_opens_nothing: sets.largest_that_fails,
            custodians_no_longer_placed: displaced(&layout),
            custodians_of_several_committees: custodians_of_several(&layout),
            providers_that_open_alone: providers_that_open_alone(&layout),
            providers_that_never_open_alone: never_alone(&layout),
            provider_sets_that_open: provider_sets_that_open(&layout),
            providers_whose_loss_stops_opening: stop_releases(&situation, |one| one.stopped_by_providers),
            zones_whose_loss_stops_opening: stop_releases(&situation, |one| one.stopped_by_zones),
            zones_whose_loss_stops_enrolment: situation.tolerance(Operation::Enrolment).stopped_by_zones,
            zones_whose_loss_delays_revocation: situation.tolerance(Operation::Revocation).stopped_by_zones,
            accused,
            recovery_sets: Vec::new(),
            hardware: Vec::new(),
            situation,
        }
    }
}

/// Returns a root's committees with the tenant's records of their members.
pub(crate) fn layout_of(root: &Root, tenant: &PartialState, names: &Names) -> Vec<Committee> {
    let committee = |spec| Committee::in_tenant(spec, tenant, names);
    root.committees.iter().map(|held| committee(&held.spec)).collect()
}

/// Reports the committees of a layout.
pub fn committees(committees: &[Committee]) -> Vec<CommitteeReport> {
    let committee = |committee: &Committee| {
        let shares = |of: BTreeMap<String, Vec<String>>| -> BTreeMap<String, usize> {
            of.into_iter().map(|(place, held)| (place, held.len())).collect()
        };
        let members = (1..).zip(&committee.members).map(|(share, member)| Shareholder {
            share,
            node: member.node,
            name: member.name.clone(),
            zone: member.zone.clone(),
            provider: member.provider.clone(),
        });
        let quorum = committee.quorum();
        CommitteeReport {
            phrase: committee.phrase(),
            members: members.collect(),
            n: quorum.members,
            t: quorum.threshold,
            f: quorum.faults,
            opening_sets: choose(committee.members.len(), committee.threshold).to_string(),
            denial_quorum: committee.needs(Operation::Revocation),
            vote_quorum: committee.needs(Operation::Enrolment),
            change_quorum: committee.needs(Operation::ShareChange),
            can_be_lost: committee.margins(),
            shares_by_provider: shares(committee.shares_by(|m| &m.provider)),
            shares_by_zone: shares(committee.shares_by(|m| &m.zone)),
        }
    };
    committees.iter().map(committee).collect()
}

/// Explains how shares are sealed. This is the same on all nodes, except for what only a node's operator knows.
const SEALED: &str = "\
Each share is stored outside the database, sealed with AES-256-GCM under a key derived from the node's own key.
How a node protects its own key (file, passphrase, TPM, HSM) is not in the tenant's document: ask its operator.";

impl RootTrust {
    /// Returns the warnings in [`RootTrust::text`].
    pub fn warnings(&self) -> Vec<String> {
        let of_epochs = epoch_warnings(&self.epochs, &self.providers_that_open_alone_with_older_shares);
        [layout_warnings(&Vec::from_iter(self.situation.committees().cloned())), of_epochs].concat()
    }

    /// Describes who can open the root, and how its shares are protected.
    pub fn text(&self, view: &View) -> String {
        let mut parts = vec![
            layout_text(&self.situation, view),
            epoch_text(&self.epochs, &self.providers_that_open_alone_with_older_shares, view),
        ];
        parts.extend(self.accused.iter().flatten().map(Accused::describe));
        parts.extend(self.hardware.iter().map(|term| format!("Also needs {}", term.describe())));
        parts.extend(recovery_text(&self.recovery_sets));
        parts.push(SEALED.to_owned());
        parts.join("\n")
    }
}

/// Describes who can recover a root without its custodians. These people can also open it.
fn recovery_text(sets: &[RecoverySetReport]) -> Option<String> {
    let lines: Vec<String> = sets.iter().map(|set| format!("  {}", set.describe())).collect();
    let title = "Recovery holders, who can open the root without its custodians:";
    (!lines.is_empty()).then(|| format!("{title}\n{}", lines.join("\n")))
}
