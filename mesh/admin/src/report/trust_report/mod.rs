//! Who could open what, according to a tenant's own signed document.
//!
//! Shows the current state of I1 and I6. The report counts shares and signatures. It cannot know who shares a building,
//! an employer or a password, and says so.

pub mod accepted_providers;
pub mod epochs;
pub mod keyrings;
pub mod layout;
pub mod own_hardware;
pub mod people;
pub mod root;
mod single_keys;
pub mod snapshots;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::ids::TenantId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::accused::Accused;
use super::fault_tolerance;
use super::halts::KnownHalt;
use super::post_quantum::QuantumReport;
use crate::rules::layout::open_alone_words;
use crate::text::Render;
use crate::text::format::{count, indent, list_words, printable};
use crate::text::names::Names;
use crate::text::table::Table;
use crate::text::view::View;
use accepted_providers::AcceptedProvider;
use keymesh_advisor::fleets::{PRICE_OF_INHERITANCE, rule_in_words};
use keyrings::KeyringReaders;
use layout::providers_together;
use own_hardware::OwnNode;
use people::People;
use root::RootTrust;
pub use root::committees;
pub(crate) use root::layout_of;
use snapshots::MachineGroup;

const LIMITS: &str = "\
This report cannot know whether custodians share an administrator, a building or another supplier than their provider.
Zones and providers are as signed by this tenant's admins. A machine that has its key keeps it.";

/// Number of keyrings in the summary.
const MAX_KEYRINGS: usize = 5;

/// The result of `keymesh tenant trust-report`.
#[derive(Debug, Serialize)]
pub struct TrustReport {
    pub tenant: TenantId,
    pub name: String,
    pub admins: Vec<String>,
    pub endorsements: u8,
    pub people: People,
    /// The nodes whose hardware belongs to the tenant itself, according to its admins.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own_hardware: Vec<OwnNode>,
    /// The providers that may open a root alone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted_providers: Vec<AcceptedProvider>,
    pub roots: Vec<RootTrust>,
    pub keyrings: Vec<KeyringReaders>,
    #[serde(skip_serializing_if = "QuantumReport::is_empty")]
    pub post_quantum: QuantumReport,
    /// Active emergency stops of key releases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub halts: Vec<KnownHalt>,
    /// The fleets whose members inherit keys, each with the silence that this needs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub inherits_after_ms: BTreeMap<String, Millis>,
    /// The machines, by what a snapshot of their disks is worth.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<MachineGroup>,
}

impl TrustReport {
    pub fn of(document: &Document, tenant: &TenantState, names: &Names, now: WallTime) -> Self {
        let active = tenant.halts.iter().filter(|(_, halt)| halt.is_active(now));
        Self {
            tenant: tenant.tenant,
            name: tenant.name.clone(),
            admins: names.sorted(tenant.admins.keys()),
            endorsements: tenant.endorsements,
            people: People::of(tenant, names),
            own_hardware: own_hardware::own_nodes(document, tenant, names),
            accepted_providers: AcceptedProvider::all(document, tenant, names),
            // An erased root cannot be opened.
            roots: (tenant.roots.values().filter(|root| root.live || !root.retired))
                .map(|root| RootTrust::of(document, root, tenant, names, now))
                .collect(),
            keyrings: keyrings::readers(tenant, names),
            post_quantum: QuantumReport::of(document, tenant, names),
            halts: active.map(|(scope, halt)| KnownHalt::of_tenant(tenant, scope, halt, names)).collect(),
            inherits_after_ms: tenant.inheritance.clone(),
            snapshots: MachineGroup::all(tenant, now),
        }
    }
}

impl Render for TrustReport {
    fn text(&self, view: &View) -> String {
        if view.is_full() { self.full(view) } else { self.summary(view) }
    }
}

impl TrustReport {
    fn full(&self, view: &View) -> String {
        let mut sections = vec![format!("Tenant {} ({})\n\n{}", self.name, self.tenant, indent(&self.people.text()))];
        sections.extend(self.halt_warnings().chain(self.inheritance_warnings()));
        sections.extend(self.own_words());
        sections.extend(self.exceptions());
        for root in &self.roots {
            let state = root.decisions.state(root.live, "not live yet: nothing can be sealed to it");
            sections.push(format!("Root {} ({state})\n\n{}", root.root, indent(&root.text(view))));
        }
        if self.roots.is_empty() {
            sections.push("No root: the tenant has no keys, so there is nothing to open.".to_owned());
        }
        sections.push(keyrings::describe(&self.keyrings));
        sections.extend(self.snapshots.iter().map(MachineGroup::describe));
        sections.push(self.post_quantum.details(view));
        sections.push(LIMITS.to_owned());
        sections.join("\n\n")
    }

    /// Returns the warnings of the full text.
    fn warnings(&self) -> Vec<String> {
        let mut warnings = self.people.warnings();
        warnings.extend(self.halt_warnings().chain(self.inheritance_warnings()));
        warnings.extend(self.roots.iter().flat_map(RootTrust::warnings));
        warnings.extend(self.keyrings.iter().filter_map(keyrings::warning));
        warnings.extend(self.post_quantum.warnings());
        warnings
    }

    fn halt_warnings(&self) -> impl Iterator<Item = String> {
        self.halts.iter().map(|halt| format!("WARNING: {}", halt.describe()))
    }

    fn inheritance_warnings(&self) -> impl Iterator<Item = String> {
        self.inherits_after_ms.iter().map(|(fleet, after)| {
            let price: String = PRICE_OF_INHERITANCE.iter().map(|price| format!("\n  - {price}")).collect();
            format!("WARNING: in fleet {}, {}:{price}", printable(fleet), rule_in_words(Some(*after)))
        })
    }

    /// Names the accepted providers, and what they could do.
    fn exceptions(&self) -> impl Iterator<Item = String> {
        self.accepted_providers.iter().map(|accepted| {
            let opens =
                |root: &RootTrust| root.providers_that_open_alone_with_older_shares.contains(&accepted.provider);
            accepted.describe(self.roots.iter().any(opens))
        })
    }

    /// Names the nodes on the tenant's own hardware, and who confirmed that.
    fn own_words(&self) -> Option<String> {
        let mut signed: BTreeMap<&[String], Vec<String>> = BTreeMap::new();
        for node in &self.own_hardware {
            signed.entry(&node.confirmed_by).or_default().push(node.name.clone());
        }
        let each =
            signed.iter().map(|(people, nodes)| format!("{} (signed by {})", list_words(nodes), list_words(people)));
        let each: Vec<String> = each.collect();
        (!each.is_empty()).then(|| printable(&format!("Own hardware of the tenant: {}.", each.join("; "))))
    }

    /// Returns the answer first, then every warning of the full text.
    fn summary(&self, view: &View) -> String {
        // With older shares, more providers can open a root alone, never fewer.
        let alone = self.roots.iter().flat_map(|root| &root.providers_that_open_alone_with_older_shares);
        let alone: BTreeSet<String> = alone.cloned().collect();
        let alone: Vec<String> = alone.into_iter().collect();
        let name = printable(&self.name);
        let mut lines = vec![match (self.roots.as_slice(), alone.as_slice()) {
            ([], _) => format!("Tenant {name} has no root, so there is nothing to open."),
            (_, []) => format!("No single provider can open the root of tenant {name}."),
            (_, alone) => {
                format!("WARNING: {}.", printable(&open_alone_words(alone, &format!("the root of tenant {name}"))))
            }
        }];
        lines.extend(self.warnings().iter().map(|warning| printable(warning)));
        lines.extend(self.roots.iter().flat_map(|root| root.accused.iter().flatten().map(Accused::describe)));
        lines.extend(self.own_words());
        lines.extend(self.exceptions());
        let ids = view.ids(self.roots.iter().map(|root| root.root));
        for root in &self.roots {
            let state = root.decisions.describe(root.live).or_else(|| (!root.live).then(|| "not live yet".to_owned()));
            let state = state.map(|state| format!(" ({state})")).unwrap_or_default();
            lines.push(String::new());
            lines.push(printable(&format!("{}{state} opens with {}.", ids.show(&root.root), root.opens_with)));
            let together = providers_together(&root.provider_sets_that_open);
            lines.extend(together.map(|together| format!("  {}", printable(&together))));
            lines.extend(
                root.situation.committees().map(|committee| format!("  {}", fault_tolerance::line(committee, &[]))),
            );
            lines.extend(root.hardware.iter().map(|term| format!("  Also needs {}", term.describe())));
            lines.extend(root.recovery_sets.iter().map(|set| format!("  Recovery holders: {}", set.describe())));
        }
        lines.push(String::new());
        lines.push(format!("To decide who gets keys: {}", self.people.deciders()));
        lines.push(format!("To change admins and roots: {}", self.people.change_admins.admins()));
        lines.extend(self.post_quantum.facts());
        lines.extend(self.snapshots.iter().map(MachineGroup::describe));
        if !self.keyrings.is_empty() {
            let mut table = Table::new(["KEYRING", "CLASS", "NODES THAT CAN READ ALL ITS KEYS"]);
            for keyring in self.keyrings.iter().take(MAX_KEYRINGS) {
                let may = match keyring.may_lease.as_slice() {
                    [] => "none".to_owned(),
                    nodes => format!("{} while they lease it", nodes.join(", ")),
                };
                table.row([keyring.path.clone(), keyring.class.to_owned(), may]);
            }
            lines.extend([String::new(), table.text(view, "")]);
            let more = self.keyrings.len().saturating_sub(MAX_KEYRINGS);
            lines.extend((more > 0).then(|| format!("and {}", count(more, "other keyring"))));
        }
        lines.extend([String::new(), "`keymesh tenant trust-report --all` explains this in full.".to_owned()]);
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{KeyringId, RootId};
    use keymesh_wire::time::Millis;

    use super::epochs::tests::first;
    use super::*;
    use crate::testing::golden::{assert_fits_on_a_screen, assert_matches};
    use crate::testing::reports::committee;
    use crate::testing::values::{NOW, before, words};

    /// The layout of the demo: three of five custodians at three providers.
    const PLACES: [&str; 5] = ["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"];

    #[test]
    fn trust_report() {
        let keyring = |path: &str, lease: Option<Millis>| KeyringReaders {
            keyring: KeyringId::from_bytes([3; 32]),
            path: path.into(),
            class: if lease.is_some() { "leased" } else { "quorum" },
            root: RootId::from_bytes([2; 32]),
            lease,
            readers: if lease.is_some() { words(&["n1"]) } else { Vec::new() },
            may_lease: if lease.is_some() { words(&["n1", "n2"]) } else { Vec::new() },
            providers_that_may_lease: if lease.is_some() { words(&["aws"]) } else { Vec::new() },
            accusers: Vec::new(),
            creator: "ann".into(),
        };
        let root = (RootId::from_bytes([2; 32]), true);
        let report = TrustReport {
            inherits_after_ms: BTreeMap::new(),
            snapshots: Vec::new(),
            tenant: TenantId::from_bytes([9; 32]),
            name: "acme".into(),
            admins: words(&["ann", "bob", "cal"]),
            endorsements: 2,
            people: People::new(words(&["ann", "bob", "cal"]), Vec::new(), 2),
            own_hardware: Vec::new(),
            accepted_providers: Vec::new(),
            roots: vec![RootTrust::new(
                root,
                keymesh_advisor::situation::Situation::of_layout(&[committee(&PLACES, 3, 1)]),
                &[first(before(90))],
                vec![Vec::new()],
                NOW,
            )],
            keyrings: vec![keyring("payments/disks", Some(Millis::seconds(60))), keyring("payments/vault", None)],
            post_quantum: QuantumReport::default(),
            halts: Vec::new(),
        };
        assert_matches("trust-report", &report);
        assert_fits_on_a_screen(&report);
    }
}
