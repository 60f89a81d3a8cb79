//! Proposals about roots: their custodians, recovery holders and successors.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use keymesh_mesh::state::layout::providers_that_open_alone;
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, HolderSet, Reshare, RootReplacement, RootRetirement, RootSpec};
use keymesh_wire::ids::{KeyringId, NodeId, RootId};
use serde_json::{Value, json};

use super::Details;
use super::Mark;
use crate::names::Names;
use crate::planner::LayoutChange;
use crate::words::{all_committees, holder_names, whose, with_hardware_terms};

impl Details {
    pub(super) fn new_root(&mut self, root: RootId, spec: &RootSpec, tenant: &TenantState, names: &Names) {
        self.fact("root", root);
        self.fact("live_roots", tenant.live_roots().map(|root| root.id).collect::<Vec<_>>());
        let committees = spec.committees.iter().enumerate();
        let committees: Vec<Value> = committees
            .map(|(place, committee)| {
                self.lines.push(format!("committee {}:", place + 1));
                let mut inner = Self::default();
                inner.committee(None, committee, tenant, names);
                self.lines.nest(inner.lines);
                Value::Object(inner.json)
            })
            .collect();
        self.json.insert("committees".to_owned(), committees.into());
        self.lone_providers(spec.committees.iter(), tenant);
        if !tenant.roots.contains_key(&root) {
            let harm = |who| format!("the root cannot be created with {who}; propose another");
            self.unusable_custodians(&spec.committees, tenant, names, harm);
        }
        if !spec.hardware.is_empty() {
            let each = spec.hardware.iter().map(|term| format!("{} {}", term.name, HEXLOWER.encode(&term.key)));
            self.fact_as("hardware_terms", &spec.hardware, each.collect::<Vec<_>>().join(", "));
        }
    }

    pub(super) fn reshare(
        &mut self,
        document: &keymesh_mesh::state::Document,
        change: &Reshare,
        tenant: &TenantState,
        names: &Names,
    ) {
        let sharing = change.sharing;
        let root = tenant.roots.get(&sharing.root);
        let now = root.and_then(|root| root.committees.get(usize::from(sharing.committee)));
        self.fact("root", sharing.root);
        self.fact("committee", u32::from(sharing.committee) + 1);
        self.change("epoch", now.map(|now| now.epoch), Some(sharing.epoch));
        self.committee(now.map(|now| &now.spec), &change.spec, tenant, names);
        let before = root.map(Root::specs).unwrap_or_default();
        let new = |(place, now): (u8, _)| if place == sharing.committee { &change.spec } else { now };
        let after: Vec<CommitteeSpec> = (0..).zip(&before).map(new).cloned().collect();
        self.lone_providers(after.iter(), tenant);
        self.weaknesses(&before, &after, tenant);
        self.unusable_custodians([&change.spec], tenant, names, |who| format!("{who} cannot use a share"));
        if let Some(weakening) = root.and_then(|root| tenant.weakening(root, sharing.committee, &change.spec)) {
            self.change("custodians_that_a_quantum_computer_needs", Some(weakening.before), Some(weakening.after));
        }
        let gaining = root.map(|root| document.providers_gaining_set_secrets(root, sharing.committee, &change.spec));
        if let Some(providers) = gaining.map(Vec::from_iter).filter(|providers| !providers.is_empty()) {
            self.fact_as("providers_that_then_need_only_a_quantum_computer", &providers, providers.join(", "));
        }
        if let Some(recovery) = &change.recovery {
            let set = tenant.recovery_sets.get(&recovery.set);
            let holders = set.map(|set| holder_names(&set.holders)).unwrap_or_default();
            self.fact_as("dealt_by_recovery_holders", &holders, holders.join(", "));
        }
    }

    pub(super) fn recovery_holders(&mut self, new: &HolderSet, tenant: &TenantState) {
        let holders = holder_names(new);
        self.fact("root", new.root);
        self.fact("recovery_holders_needed", new.threshold);
        self.fact_as("recovery_holders", &holders, holders.join(", "));
        let cards = keymesh_mesh::recovery::card_fingerprints(new);
        for (name, fingerprint) in &cards {
            let unknown = "unknown; to agree only to the cards that you have, run `keymesh root holders` with them";
            self.lines.push(format!("fingerprint of {name}: {}", fingerprint.as_deref().unwrap_or(unknown)));
        }
        self.json.insert("fingerprints".to_owned(), cards.into_iter().map(|(_, fingerprint)| fingerprint).collect());
        let others = tenant.recovery_sets.values().filter(|set| set.holders.root == new.root);
        self.fact("other_sets", others.count());
    }

    pub(super) fn root_replacement(
        &mut self,
        new: &RootReplacement,
        (document, tenant): (Option<&Document>, &TenantState),
        names: &Names,
    ) {
        self.fact("root", new.root);
        let now = tenant.roots.get(&new.root).and_then(|root| root.replaced_by);
        self.change("replaced_by", now, Some(new.by));
        let provider = |node: NodeId| tenant.nodes.get(&node).map_or("unknown", |placed| placed.provider.as_str());
        let proposed = || match document?.graph().get(&new.by.into())?.body()? {
            Body::ProposeRoot(spec) => Some((spec.committees.clone(), spec.hardware.clone())),
            _ => None,
        };
        let terms = |root: &Root| root.hardware.iter().map(|served| served.term.clone()).collect();
        let by = tenant.roots.get(&new.by).map(|root| (root.specs(), terms(root))).or_else(proposed);
        let committee = |spec: &CommitteeSpec| {
            let providers = spec.members.iter().copied().map(provider);
            (format!("{} of {}", spec.threshold, whose(providers)), names.list(&spec.members))
        };
        let opens = by.as_ref().map(|(specs, terms)| {
            with_hardware_terms(all_committees(&specs.iter().map(committee).collect::<Vec<_>>()), terms)
        });
        self.fact("opens_the_new_root", opens);
        let moving = moving_keyrings(tenant, new);
        let fleets = tenant.fleets.iter().filter(|(_, fleet)| moving.contains(&fleet.definition.keyring));
        let fleets: Vec<&str> = fleets.map(|(name, _)| name.as_str()).collect();
        if !fleets.is_empty() {
            self.fact("fleets_that_need_a_new_join_file", fleets.join(", "));
        }
        if let (Some(old), Some((specs, _))) = (tenant.roots.get(&new.root), &by) {
            self.weaknesses(&old.specs(), specs, tenant);
        }
        self.fact("keyrings", moving.len());
    }

    pub(super) fn root_retirement(&mut self, new: &RootRetirement, tenant: &TenantState) {
        self.fact("root", new.root);
        self.fact("replaced_by", tenant.roots.get(&new.root).and_then(|root| root.replaced_by));
        self.fact("ends_older_versions", new.ends_versions);
        self.fact("older_versions", tenant.usage_of(&new.root).old_versions);
    }

    pub(super) fn accepted_provider(&mut self, provider: &str, tenant: &TenantState, names: &Names) {
        self.fact("provider", provider);
        let there = tenant.nodes.values().filter(|placed| placed.provider == provider && !placed.own);
        let nodes: Vec<NodeId> = there.map(|placed| placed.node).collect();
        self.fact_as("its_nodes", &nodes, names.sorted(&nodes).join(", "));
    }

    /// Names the providers that could open a root with these committees alone, so that no admin overlooks it.
    fn lone_providers<'s>(&mut self, specs: impl Iterator<Item = &'s CommitteeSpec>, tenant: &TenantState) {
        let alone = providers_that_open_alone(&specs.collect::<Vec<_>>(), &tenant.nodes);
        if !alone.is_empty() {
            self.fact_as("providers_that_open_it_alone", &alone, alone.join(", "));
        }
    }

    /// Warns of the members whose identity two machines used, and of those that have left the mesh. `harm` gets their names.
    fn unusable_custodians<'s>(
        &mut self,
        specs: impl IntoIterator<Item = &'s CommitteeSpec>,
        tenant: &TenantState,
        names: &Names,
        harm: impl Fn(String) -> String,
    ) {
        let members: BTreeSet<NodeId> = specs.into_iter().flat_map(|spec| &spec.members).copied().collect();
        let removed = members.iter().copied().filter(|node| names.is_removed(node)).collect();
        for (key, nodes) in
            [("fenced_custodians", &members & &tenant.cloned), ("custodians_that_left_the_mesh", removed)]
        {
            if !nodes.is_empty() {
                self.warning(key, &nodes, harm(names.sorted(&nodes).join(", ")));
            }
        }
    }

    /// Names the failures that only the present layout survives, because an endorsement needs no other command.
    fn weaknesses(&mut self, before: &[CommitteeSpec], after: &[CommitteeSpec], tenant: &TenantState) {
        let weaknesses = LayoutChange::of(before, after, &tenant.nodes).weaknesses();
        if !weaknesses.is_empty() {
            self.fact_as("weaker_than_before", &weaknesses, weaknesses.join("; "));
        }
    }

    /// Adds a committee, and its differences from the present one.
    fn committee(&mut self, now: Option<&CommitteeSpec>, then: &CommitteeSpec, tenant: &TenantState, names: &Names) {
        self.change("threshold", now.map(|now| now.threshold), Some(then.threshold));
        self.change("faults", now.map(|now| now.faults), Some(then.faults));
        let before = now.map(|now| now.members.as_slice());
        let gone = before.unwrap_or_default().iter().filter(|node| !then.members.contains(node));
        let placed = |node: &NodeId| {
            let place = tenant.nodes.get(node).map_or("not placed", |placed| placed.zone.as_str());
            format!("{}, {place}", names.with_id(node))
        };
        self.lines.push("custodians:".to_owned());
        gone.for_each(|node| self.lines.push_entry(Some(Mark::Removed), placed(node)));
        for node in &then.members {
            let is_new = before.is_some_and(|before| !before.contains(node));
            self.lines.push_entry(is_new.then_some(Mark::Added), placed(node));
        }
        self.json.insert("custodians".to_owned(), json!({"before": before, "after": then.members}));
    }
}

/// Returns the keyrings that would have another root after a replacement. Each follows the replacements from its first root, so
/// these include the keyrings that an earlier replacement of the same root has moved.
fn moving_keyrings(tenant: &TenantState, new: &RootReplacement) -> BTreeSet<KeyringId> {
    if new.root == new.by || tenant.roots.get(&new.by).is_some_and(|root| root.retired) {
        return BTreeSet::new();
    }
    let next = |root: &RootId| match *root == new.root {
        true => Some(new.by),
        false => tenant.roots.get(root)?.replaced_by.filter(|_| *root != new.by),
    };
    let moving = tenant.keyrings.iter().filter(|(_, keyring)| {
        std::iter::successors(Some(keyring.first_root.unwrap_or(keyring.root)), next).last() != Some(keyring.root)
    });
    moving.map(|(id, _)| *id).collect()
}
