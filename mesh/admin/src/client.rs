//! Registers programs that use keys through gateways and other products' protocols.

pub mod add;
mod certificate;
mod configuration;
mod credentials;
pub(crate) mod declared;
pub(crate) mod gateways;
pub mod login;
mod place;
pub mod protocols;
pub mod revoke;
mod uses;

use keymesh_mesh::state::tenant::Client;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::spelling::nearest;
use keymesh_wire::text::trim_copied;

use crate::error::AdminError;
use crate::report::clients::{ClientDetails, ClientList, ClientReport};
use crate::session::clock;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::text::names::keyring_path;
use crate::text::natural_order::natural_key;

/// Lists the clients of the tenant, or those in a namespace or keyring.
pub fn list(env: &Env, place: Option<&str>) -> Result<ClientList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| list_in(env, part, place))
}

/// Returns a client with its latest uses of keys.
pub fn show(env: &Env, keyring: &str, name: &str) -> Result<ClientDetails, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| show_in(env, part, keyring, name))
}

fn list_in(env: &Env, mut part: PartialTenant, place: Option<&str>) -> Result<ClientList, AdminError> {
    part.load_clients()?;
    let place = place.map(|text| names::scope(part.tenant(), text)).transpose()?;
    let tenant = part.tenant();
    let is_asked =
        |client: &&Client| place.is_none_or(|place| tenant.covers(&place, &Scope::Keyring(client.new.keyring)));
    let all = tenant.loaded_clients().values().flat_map(|clients| clients.values());
    let mut clients: Vec<Client> = all.filter(is_asked).cloned().collect();
    clients.sort_by_cached_key(|client| {
        (natural_key(keyring_path(tenant, &client.new.keyring)), natural_key(client.new.name.clone()))
    });
    let agents: Vec<PrincipalId> = clients.iter().flat_map(|client| client.new.gateways.iter().copied()).collect();
    let keys = clients.iter().flat_map(|client| client.new.keys.iter().copied()).collect();
    let instances = gateways::instances(&mut part, agents)?;
    part.load_ids(&keys)?;
    part.warn_hidden(env, "clients");
    let now = clock::now(env)?;
    let report = |client: &Client| ClientReport::of(part.tenant(), client, &instances, now);
    Ok(ClientList { clients: clients.iter().map(report).collect() })
}

fn show_in(env: &Env, mut part: PartialTenant, keyring: &str, name: &str) -> Result<ClientDetails, AdminError> {
    let client = find(&mut part, keyring, name)?;
    let instances = gateways::instances(&mut part, client.new.gateways.iter().copied())?;
    part.load_ids(&client.new.keys.iter().copied().collect())?;
    let (latest_uses, unread) = match uses::latest(env, &mut part, client.new.keyring, &client.new.name) {
        Ok(uses) => (Some(uses), None),
        Err(error) => (None, Some(error.to_string())),
    };
    let client = ClientReport::of(part.tenant(), &client, &instances, clock::now(env)?);
    Ok(ClientDetails { client, latest_uses, unread, is_partial: !part.shows_everything() })
}

/// Finds a client by its keyring and its name.
fn find(part: &mut PartialTenant, keyring: &str, name: &str) -> Result<Client, AdminError> {
    part.load_clients()?;
    let tenant = part.tenant();
    let keyring = names::keyring(tenant, keyring)?;
    let name = trim_copied(name).to_lowercase();
    tenant.client(&keyring, &name).cloned().ok_or_else(|| {
        let known = tenant.loaded_clients().get(&keyring).into_iter().flat_map(|clients| clients.keys());
        let meant = nearest(&name, known.map(String::as_str)).map(|near| format!("did you mean `{near}`? "));
        AdminError::not_found("client", name, format!("keyring {}", keyring_path(tenant, &keyring)))
            .hint(format!("{}see `keymesh client list`", meant.unwrap_or_default()))
    })
}
