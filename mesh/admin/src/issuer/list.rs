//! The issuers that a tenant trusts, and the clients that use them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::paths::client_path;
use keymesh_wire::body::Issuer;
use keymesh_wire::printable::printable;
use serde::Serialize;

use crate::error::AdminError;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant;
use crate::text::Render;
use crate::text::table::Table;
use crate::text::view::View;

/// The result of `keymesh issuer list`.
#[derive(Debug, Serialize)]
pub struct IssuerList {
    issuers: Vec<IssuerReport>,
    warnings: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
struct IssuerReport {
    #[serde(flatten)]
    issuer: Issuer,
    /// The paths of the clients that log in with its tokens, as far as the signer sees them.
    clients: Vec<String>,
}

/// Lists the trusted issuers.
pub fn list(env: &Env) -> Result<IssuerList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| {
        part.load_clients()?;
        let tenant = part.tenant();
        let report = |(_, issuer): (_, Issuer)| IssuerReport { clients: clients_of(tenant, &issuer.name), issuer };
        let mut issuers: Vec<IssuerReport> = tenant.issuers().map(report).collect();
        issuers.sort_by(|one, other| one.issuer.name.cmp(&other.issuer.name));
        let shared = issuers.windows(2).filter(|pair| pair[0].issuer.name == pair[1].issuer.name);
        let warnings = shared.map(|pair| {
            let name = &pair[0].issuer.name;
            format!(
                "several issuers are named {name}, so none counts; run `keymesh issuer trust {name}` with the right one"
            )
        });
        Ok(IssuerList { warnings: warnings.collect(), issuers })
    })
}

/// Returns the paths of the clients that log in with an issuer's tokens.
pub(super) fn clients_of(tenant: &PartialState, issuer: &str) -> Vec<String> {
    let all = tenant.loaded_clients().values().flat_map(BTreeMap::values).map(|client| &client.new);
    let its = all.filter(|client| client.login().is_some_and(|login| login.tokens.issuer == issuer));
    its.map(|client| client_path(tenant, client)).collect()
}

impl Render for IssuerList {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["NAME", "ISS", "KEYS", "CLIENTS"]);
        for IssuerReport { issuer, clients } in &self.issuers {
            table.row([
                issuer.name.clone(),
                printable(&issuer.iss),
                issuer.keys.to_string(),
                clients.len().to_string(),
            ]);
        }
        let table = table.text(view, "no issuer is trusted; see `keymesh issuer trust --help`");
        self.warnings.iter().fold(table, |text, warning| format!("{text}\nWARNING: {warning}"))
    }
}
