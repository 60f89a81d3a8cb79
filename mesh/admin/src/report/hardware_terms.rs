//! The hardware terms of roots: keys in hardware security modules without which a root opens nothing. A preview.

use data_encoding::HEXLOWER;
use keymesh_advisor::words::with_hardware_terms;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Root, ServedTerm};
use keymesh_wire::body::HardwareTerm;
use keymesh_wire::ids::{RootId, TenantId};
use serde::Serialize;

use super::replaced_roots::RootDecisions;
use crate::rules::layout;
use crate::text::Render;
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::view::View;
use keymesh_advisor::situation::Committee;

/// A hardware term.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HardwareTermReport {
    pub name: String,
    /// The public key on P-256, as a compressed point in hexadecimal.
    pub key: String,
    /// The nodes next to the token, without those that the tenant has displaced.
    pub nodes: Vec<String>,
    /// Always true, because a later version can change the format of capsules for these terms.
    pub preview: bool,
}

/// The result of `keymesh root hardware show`.
#[derive(Debug, Serialize)]
pub struct HardwareTerms {
    pub tenant: TenantId,
    #[serde(skip)]
    pub name: String,
    /// The roots with hardware terms.
    pub roots: Vec<RootTerms>,
}

/// A root with its hardware terms.
#[derive(Debug, Serialize)]
pub struct RootTerms {
    pub root: RootId,
    pub live: bool,
    #[serde(flatten)]
    pub decisions: RootDecisions,
    pub hardware: Vec<HardwareTermReport>,
}

impl HardwareTerms {
    pub fn of(tenant: &TenantState, names: &Names) -> Self {
        let roots = tenant.roots.values().filter(|root| !root.hardware.is_empty());
        let report = |root: &Root| RootTerms {
            root: root.id,
            live: root.live,
            decisions: RootDecisions::of(tenant, root),
            hardware: terms(tenant, root, names),
        };
        Self { tenant: tenant.tenant, name: tenant.name.clone(), roots: roots.map(report).collect() }
    }
}

impl Render for HardwareTerms {
    fn text(&self, view: &View) -> String {
        if self.roots.is_empty() {
            return format!(
                "no root of tenant {} has hardware terms (preview); `keymesh root create --help` explains them",
                self.name
            );
        }
        let ids = view.ids(self.roots.iter().map(|root| root.root));
        let lines = |root: &RootTerms| {
            let state = root.decisions.state(root.live, "being created");
            let terms =
                root.hardware.iter().map(|term| format!("\n  {}\n    public key {}", term.describe(), term.key));
            format!("root {}: {state}{}", ids.show(&root.root), terms.collect::<String>())
        };
        self.roots.iter().map(lines).collect::<Vec<_>>().join("\n")
    }
}

impl HardwareTermReport {
    /// Describes the term and the nodes on which it depends.
    pub fn describe(&self) -> String {
        let name = &self.name;
        match self.nodes.as_slice() {
            [] => format!(
                "hardware term {name} (preview): NO NODE can use its key; configure `[hardware]` in the node.toml of a node \
                 next to the token"
            ),
            nodes => {
                format!("hardware term {name} (preview): nothing opens without the token at {}", list_words(nodes))
            }
        }
    }
}

/// Reports the hardware terms of a root.
pub fn terms(tenant: &TenantState, root: &Root, names: &Names) -> Vec<HardwareTermReport> {
    let report = |served: &ServedTerm| HardwareTermReport {
        name: served.term.name.clone(),
        key: HEXLOWER.encode(&served.term.key),
        nodes: names.sorted(&tenant.servers_of(served)),
        preview: true,
    };
    root.hardware.iter().map(report).collect()
}

/// Describes what opens a root: its committees, and its hardware terms.
pub fn opens_with<'t>(committees: &[Committee], terms: impl IntoIterator<Item = &'t HardwareTerm>) -> String {
    with_hardware_terms(layout::phrase(committees), terms)
}

#[cfg(test)]
pub mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::golden::assert_matches;

    /// Returns a term whose token is next to these nodes.
    pub fn term(nodes: &[&str]) -> HardwareTermReport {
        let nodes = nodes.iter().map(|node| (*node).to_owned()).collect();
        HardwareTermReport { name: "bank".into(), key: format!("02{}", "5a".repeat(32)), nodes, preview: true }
    }

    #[test]
    fn the_nodes_on_which_a_root_depends_are_described() {
        assert_snapshot!("hardware-terms", term(&["c1", "c2"]).describe(), term(&[]).describe());
    }

    #[test]
    fn shown_terms() {
        let (root, decisions) = (RootId::from_bytes([5; 32]), RootDecisions::default());
        let root = RootTerms { root, live: true, decisions, hardware: vec![term(&["c1"])] };
        let mut report =
            HardwareTerms { tenant: TenantId::from_bytes([9; 32]), name: "acme".into(), roots: vec![root] };
        assert_matches("root-hardware-show", &report);
        report.roots.clear();
        assert_matches("root-hardware-show-none", &report);
    }
}
