//! Tenants with the nodes that store them.

use std::collections::BTreeMap;

use keymesh_wire::ids::{NodeId, TenantId};
use serde::Serialize;

use crate::text::Render;
use crate::text::format::count;
use crate::text::table::Table;
use crate::text::view::View;
use crate::text::words::provider_words;

/// The result of `keymesh tenant create`.
#[derive(Debug, Serialize)]
pub struct CreatedTenant {
    pub tenant: TenantId,
    pub name: String,
    /// Nodes that store it already.
    pub accepted_by: Vec<String>,
    /// The other nodes, with the reason.
    pub not_reached: BTreeMap<String, String>,
    /// Says that one lost key would prevent changes of who the admins are.
    pub warning: Option<String>,
    pub nodes: Vec<PlacedNode>,
}

/// A node on which a tenant is placed.
#[derive(Debug, Serialize)]
pub struct PlacedNode {
    pub node: NodeId,
    pub name: String,
    pub zone: String,
    pub provider: String,
    /// True if it may lease keyrings.
    pub lessee: bool,
    /// True if the hardware belongs to the tenant itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub own: bool,
}

/// The result of `keymesh tenant list`.
#[derive(Debug, Serialize)]
pub struct TenantList {
    pub tenants: Vec<TenantEntry>,
    /// The number of doors that did not answer.
    pub not_reached: usize,
    /// The number of doors that answered.
    #[serde(skip)]
    pub reached: usize,
    /// The nodes that did not answer, with the reason.
    #[serde(skip)]
    pub failed: BTreeMap<String, String>,
}

/// A tenant in a list.
#[derive(Debug, Serialize)]
pub struct TenantEntry {
    pub tenant: TenantId,
    pub name: String,
    /// The nodes that store it.
    pub nodes: Vec<String>,
    /// True if another tenant has the same name.
    pub ambiguous: bool,
    /// True if its nodes report that it is retired.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
}

/// Maximum number of nodes that are listed by name for a tenant.
const MAX_NAMED: usize = 6;

impl Render for CreatedTenant {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["NODE", "ZONE", "PROVIDER", "LEASES"]);
        for node in &self.nodes {
            let leases = if node.lessee { "yes" } else { "no" };
            let provider = provider_words(&node.provider, node.own);
            table.row([node.name.clone(), node.zone.clone(), provider, leases.to_owned()]);
        }
        let mut lines = vec![
            format!("tenant {} is {}", self.name, self.tenant),
            "You signed that its nodes run here:".to_owned(),
            table.text(view, ""),
        ];
        lines.extend(self.not_reached.iter().map(|(door, why)| format!("not at {door} yet: {why}")));
        lines.extend(self.warning.clone());
        lines.join("\n")
    }
}

impl Render for TenantList {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["TENANT", "ID", "AT", ""]);
        for entry in &self.tenants {
            let notes = [entry.retired.then_some("retired"), entry.ambiguous.then_some("ambiguous name: use the id")];
            let note = Vec::from_iter(notes.into_iter().flatten()).join("; ");
            let nodes = &entry.nodes;
            let places = if nodes.len() > MAX_NAMED { count(nodes.len(), "node") } else { nodes.join(",") };
            table.row([entry.name.clone(), entry.tenant.to_string(), places, note]);
        }
        let mut lines = vec![table.text(view, &format!("no tenants on {}", count(self.reached, "queried node")))];
        lines.extend(self.failed.iter().map(|(door, why)| format!("not answering: {door}: {why}")));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    const ACME: TenantId = TenantId::from_bytes([9; 32]);

    fn silent() -> BTreeMap<String, String> {
        BTreeMap::from([("n3".into(), "connection refused".into())])
    }

    #[test]
    fn a_new_tenant() {
        let node = |number: u8, lessee| PlacedNode {
            node: NodeId::from_bytes([number; 32]),
            name: format!("n{number}"),
            zone: format!("aws/{number}"),
            provider: "aws".into(),
            lessee,
            own: false,
        };
        let mut report = CreatedTenant {
            tenant: ACME,
            name: "acme".into(),
            accepted_by: vec!["n1".into()],
            not_reached: silent(),
            warning: None,
            nodes: vec![node(1, true), node(3, false)],
        };
        assert_matches("tenant-create", &report);
        report.warning = Some("WARNING: a lost key would prevent changes".into());
        assert_matches("tenant-create-warning", &report);
    }

    #[test]
    fn tenants() {
        let entry = |number: u8, nodes: usize, ambiguous| TenantEntry {
            retired: false,
            tenant: TenantId::from_bytes([number; 32]),
            name: "acme".into(),
            nodes: (1..=nodes).map(|number| format!("n{number}")).collect(),
            ambiguous,
        };
        let tenants = vec![entry(8, 2, true), entry(9, 7, true)];
        assert_matches("tenant-list", &TenantList { tenants, not_reached: 1, reached: 7, failed: silent() });
    }
}
