//! Who could open a tenant's keys with a later quantum computer.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::{EditionDelay, Root};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{CustodyClass, KeyState, MaskScope};
use keymesh_wire::ids::{KeyringId, RootId};
use serde::Serialize;

use crate::text::Render;
use crate::text::format::{count, list_words};
use crate::text::names::{Names, keyring_path};
use crate::text::table::Table;
use crate::text::view::View;

/// The result of `keymesh tenant post-quantum`, and a part of the trust report.
#[derive(Debug, Default, Serialize)]
pub struct QuantumReport {
    /// The keyrings whose new keys are protected.
    pub protects: Option<MaskScope>,
    pub roots: Vec<RootProtection>,
    pub keyrings: Vec<KeyringProtection>,
    /// The number of keys whose next version would be protected better.
    pub due: usize,
}

/// The set secrets of a root in use.
#[derive(Debug, Serialize)]
pub struct RootProtection {
    pub root: RootId,
    /// The number of custodians whose secrets a quantum computer needs for new keys, or 0 if there are no secrets yet.
    pub q: u8,
    /// The number of custodians that open the root today.
    pub threshold: usize,
    /// Custodians that have not created, confirmed or taken over their secrets.
    pub waits_for: Vec<String>,
    /// True if the recovery holders need cards with hybrid keys first.
    pub needs_new_cards: bool,
    /// Former custodians that had secrets, and may have kept them.
    pub former_custodians: Vec<String>,
    /// The providers whose present and former nodes have had all secrets for some keys.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub providers_with_all_secrets: Vec<String>,
}

/// The protection of one keyring's keys.
#[derive(Debug, Serialize)]
pub struct KeyringProtection {
    pub keyring: KeyringId,
    pub path: String,
    /// Who can open its weakest version without a quantum computer.
    pub today: String,
    /// The number of versions, by the number of custodians whose secrets a quantum computer needs for them.
    pub versions: BTreeMap<u8, usize>,
}

/// A line of the summary. The trust report shows warnings in another place.
enum Line {
    Fact(String),
    Warning(String),
}

impl Line {
    fn into_text(self) -> String {
        match self {
            Self::Fact(text) => text,
            Self::Warning(text) => format!("WARNING: {text}"),
        }
    }
}

/// Names what an attacker with a quantum computer has to steal if it needs the secrets of this many custodians.
pub fn loot(custodians: u8) -> String {
    match custodians {
        0 => "any disk or backup".to_owned(),
        needed => format!("the secrets of {}", count(needed.into(), "custodian")),
    }
}

impl QuantumReport {
    pub fn of(document: &Document, tenant: &TenantState, names: &Names) -> Self {
        let mut versions: BTreeMap<KeyringId, BTreeMap<u8, usize>> = BTreeMap::new();
        let (mut due, mut roots_of) = (0, BTreeMap::<KeyringId, BTreeSet<RootId>>::new());
        for (id, key) in tenant.keys.iter().filter(|(_, key)| key.state < KeyState::Destroyed) {
            for version in &key.versions {
                let protection = match tenant.is_for_tang(&key.keyring, id) {
                    true => 0,
                    false => tenant.protection_of(key.keyring, &version.wrapped),
                };
                *versions.entry(key.keyring).or_default().entry(protection).or_default() += 1;
                let sealed_to = version.wrapped.sealed_to(key.keyring);
                let root = tenant.keyrings.get(&key.keyring).and_then(|keyring| keyring.root_of(&sealed_to));
                roots_of.entry(key.keyring).or_default().extend(root);
            }
            due += usize::from(tenant.due(id, |_| true).is_some_and(|due| due.weak_protection.is_some()));
        }
        let keyring = |(id, versions): (KeyringId, BTreeMap<u8, usize>)| {
            let keyring = tenant.keyrings.get(&id)?;
            // Older versions can be sealed to a replaced root.
            let roots = roots_of.get(&id)?.iter().chain([&keyring.root]).filter_map(|root| tenant.roots.get(root));
            let custodians = count(roots.map(threshold).min()?, "custodian");
            let today =
                if keyring.class == CustodyClass::Quorum { custodians } else { format!("{custodians} or a lessee") };
            Some(KeyringProtection { keyring: id, path: keyring_path(tenant, &id), today, versions })
        };
        let mut keyrings: Vec<KeyringProtection> = versions.into_iter().filter_map(keyring).collect();
        keyrings.sort_by(|one, other| one.path.cmp(&other.path));
        let roots = tenant.live_roots().filter(|root| root.replaced_by.is_none() && tenant.masks.scope.is_some());
        Self {
            protects: tenant.masks.scope,
            roots: roots.map(|root| RootProtection::of(document, tenant, root, names)).collect(),
            keyrings,
            due,
        }
    }

    /// Returns true if there are neither keys nor a decision to report.
    pub fn is_empty(&self) -> bool {
        self.protects.is_none() && self.keyrings.is_empty()
    }

    /// Returns the lines of the summary that are warnings.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.summary().into_iter().filter(|line| matches!(line, Line::Warning(_))).map(Line::into_text)
    }

    /// Returns the other lines of the summary.
    pub fn facts(&self) -> impl Iterator<Item = String> {
        self.summary().into_iter().filter(|line| matches!(line, Line::Fact(_))).map(Line::into_text)
    }

    /// Returns all lines of the summary.
    pub fn lines(&self) -> Vec<String> {
        self.summary().into_iter().map(Line::into_text).collect()
    }

    /// Returns one line with the answer, and one for each thing to do.
    fn summary(&self) -> Vec<Line> {
        let Some(scope) = self.protects else {
            return vec![Line::Fact(format!(
                "A later quantum computer opens all keys with {}: see `keymesh tenant post-quantum`.",
                loot(0)
            ))];
        };
        let keys = if scope == MaskScope::All { "new keys" } else { "new keys in leased keyrings" };
        let mut lines: Vec<Line> =
            self.roots.iter().flat_map(|root| root.describe(keys, self.roots.len() > 1)).collect();
        if self.roots.is_empty() {
            lines.push(Line::Fact(format!("Under a live root, {keys} are protected against quantum computers.")));
        }
        if self.due > 0 {
            let due = count(self.due, "key");
            lines.push(Line::Fact(format!("A new version would protect {due} better: keymesh key rotate --due")));
        }
        lines
    }

    /// Returns the summary, and what is needed to open each keyring.
    pub(crate) fn details(&self, view: &View) -> String {
        let mut sections = vec![self.lines().join("\n")];
        if self.protects.is_none() {
            return sections.remove(0);
        }
        let mut table = Table::new(["KEYRING", "VERSIONS", "OPEN TODAY WITH", "WITH A QUANTUM COMPUTER, ALSO WITH"]);
        for keyring in &self.keyrings {
            for (needed, versions) in &keyring.versions {
                table.row([keyring.path.clone(), versions.to_string(), keyring.today.clone(), loot(*needed)]);
            }
        }
        sections.extend((!self.keyrings.is_empty()).then(|| table.text(view, "")));
        let former: Vec<String> = self.roots.iter().flat_map(|root| root.former_custodians.clone()).collect();
        if !former.is_empty() {
            let former = list_words(&former);
            sections.push(format!("Former custodians count, too, because they may have kept their secrets: {former}."));
        }
        sections.join("\n\n")
    }
}

impl RootProtection {
    fn of(document: &Document, tenant: &TenantState, root: &Root, names: &Names) -> Self {
        let (delay, mut awaited) = (tenant.edition_delay(&root.id), tenant.custodians_without_used_secrets(root));
        if let Some(EditionDelay::Custodians(more)) = &delay {
            awaited.extend(more);
        }
        let known = tenant.masks.editions(&root.id).iter().flat_map(|edition| edition.held.keys());
        let former: BTreeSet<_> = known.filter(|node| !root.has_custodian(node)).collect();
        let keys = tenant.masks.keys_for(&root.id, MaskScope::Leased);
        Self {
            root: root.id,
            q: keys.map_or(0, |keys| tenant.masks.protection(&root.id, keys.number)),
            threshold: threshold(root),
            waits_for: names.sorted(&awaited),
            needs_new_cards: delay == Some(EditionDelay::HolderCards),
            former_custodians: names.sorted(former),
            providers_with_all_secrets: document.providers_with_all_set_secrets(root, None).into_iter().collect(),
        }
    }

    /// Returns true if nothing is in progress.
    pub fn is_ready(&self) -> bool {
        self.q > 0 && self.waits_for.is_empty() && !self.needs_new_cards
    }

    fn describe(&self, keys: &str, is_named: bool) -> Vec<Line> {
        let keys = if is_named { format!("{keys} under {}", self.root) } else { keys.to_owned() };
        let mut lines = vec![match self.q {
            0 => Line::Warning(format!("{keys} are not protected against quantum computers yet.")),
            q => Line::Fact(format!("To open {keys}, a later quantum computer also needs {} (q = {q}).", loot(q))),
        }];
        lines.extend(self.providers_with_all_secrets.iter().map(|provider| {
            Line::Fact(format!(
                "Nodes at {provider} have had all secrets for some keys, so {provider} needs only a quantum computer for these."
            ))
        }));
        if self.needs_new_cards {
            lines.push(Line::Warning(format!(
                "the custodians wait for new cards of the recovery holders; {NEW_CARDS}."
            )));
        }
        if !self.waits_for.is_empty() {
            lines.push(Line::Warning(format!("the custodians' secrets wait for {}.", list_words(&self.waits_for))));
        }
        lines
    }
}

/// The steps after which recovery holders can have shares of set secrets.
pub(crate) const NEW_CARDS: &str =
    "each holder runs `keymesh holder upgrade`, then the admins run `keymesh root holders` again";

fn threshold(root: &Root) -> usize {
    root.committees.iter().map(|committee| usize::from(committee.spec.threshold)).sum()
}

impl Render for QuantumReport {
    fn text(&self, view: &View) -> String {
        match self.protects {
            None => format!(
                "No key is protected: a later quantum computer opens all of them with {}.\nTo protect new keys, run: keymesh \
                 tenant post-quantum --protect all",
                loot(0)
            ),
            Some(_) => self.details(view),
        }
    }

    fn is_bad(&self) -> bool {
        !self.roots.iter().all(RootProtection::is_ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::words;

    #[test]
    fn reports() {
        assert_matches("post-quantum-off", &QuantumReport::default());
        let root = RootProtection {
            root: RootId::from_bytes([2; 32]),
            q: 3,
            threshold: 3,
            waits_for: words(&["n6"]),
            needs_new_cards: false,
            former_custodians: words(&["n2"]),
            providers_with_all_secrets: words(&["aws"]),
        };
        let keyring = KeyringProtection {
            keyring: KeyringId::from_bytes([3; 32]),
            path: "payments/disks".into(),
            today: "3 custodians".into(),
            versions: BTreeMap::from([(0, 12), (3, 40)]),
        };
        let report =
            QuantumReport { protects: Some(MaskScope::All), roots: vec![root], keyrings: vec![keyring], due: 2 };
        assert_matches("post-quantum", &report);
    }
}
