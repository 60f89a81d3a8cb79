//! The providers that may open a root alone, and the admins who accepted that.

use std::collections::BTreeSet;

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;
use serde::Serialize;

use crate::rules::layout::provider_power;
use crate::text::format::{list_words, printable};
use crate::text::names::Names;

/// A provider that the admins accepted.
#[derive(Debug, Serialize)]
pub struct AcceptedProvider {
    pub provider: String,
    /// The admins who signed.
    pub accepted_by: Vec<String>,
}

impl AcceptedProvider {
    /// Returns the accepted providers of a tenant.
    pub fn all(document: &Document, tenant: &TenantState, names: &Names) -> Vec<Self> {
        let (graph, authority) = (document.graph(), document.authority());
        let of = |provider: &String| {
            let acceptance = Body::AcceptProvider(provider.clone());
            let accepts = |index: &usize| {
                graph.entries()[*index].statement.body() == Some(&acceptance) && authority.is_effective(*index)
            };
            let acceptances = graph.frame().iter().copied().filter(accepts);
            let people: BTreeSet<PrincipalId> =
                acceptances.flat_map(|index| authority.support(index).persons).collect();
            Self { provider: provider.clone(), accepted_by: names.sorted(&people) }
        };
        tenant.accepted_providers.iter().map(of).collect()
    }

    /// Describes the exception. `opens` is true if the provider has enough shares of a root.
    pub fn describe(&self, opens: bool) -> String {
        let Self { provider, accepted_by } = self;
        let effect = match opens {
            true => provider_power(provider),
            false => "It has too few shares now, but may have kept those that it had.".to_owned(),
        };
        printable(&format!(
            "Exception: {} accepted that {provider} may open a root alone. {effect}",
            list_words(accepted_by)
        ))
    }
}
