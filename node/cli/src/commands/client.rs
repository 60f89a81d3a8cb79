//! `keymesh client`: registers programs that use keys through gateways and other products' protocols.

mod add;
mod certificate;
mod configuration;
mod credentials;
mod gateways;
mod place;
pub mod protocols;
mod revoke;
mod uses;

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::clients::{ClientDetails, ClientList, ClientReport};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::text::names::keyring_path;
use keymesh_admin::text::natural_order::natural_key;
use keymesh_admin::text::view::Detail;
use keymesh_mesh::state::tenant::Client;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::spelling::nearest;
use keymesh_wire::text::trim_copied;

use crate::output::Output;

/// Manage clients of gateways.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose to register a client, or to change its registration, and print its configuration
    #[command(after_help = "\
Examples:
  keymesh client add payments/kube api-servers --protocol kms-v2 --gateway i-0abc1234def567890
  keymesh client add payments/vmware vcenter --protocol kmip --gateway gw-1 gw-2 --certificate vcenter.crt
  keymesh client add payments/app web --protocol vault --gateway gw-1 --operations read --out web.env
  keymesh client add payments/disks fleet --protocol tang --gateway gw-1 gw-2
  keymesh client add payments/aws kms --protocol xks --gateway gw-1 --out key-store.json
  keymesh client add payments/app web --hourly 5000              # changes only this
  keymesh client add payments/app web --new-secret --out web.env # the present secret stays valid
  keymesh client add payments/app web --drop-old                 # only the newest secret stays valid

The command creates the keyring and the client's keys if they do not exist. A new secret is shown only once. The policy of
the keyring must permit the gateways, for example with: context has client && context.client == \"web\".")]
    Add(add::Add),
    /// List clients, with certificates and registrations that end within 30 days
    #[command(after_help = "\
Examples:
  keymesh client list
  keymesh client list payments
  keymesh client list payments/app")]
    List {
        /// List only the clients in this namespace or keyring, by path or id
        #[arg(value_name = "NAMESPACE[/KEYRING]")]
        place: Option<String>,
    },
    /// Show a client with its credentials, gateways and latest uses of keys
    #[command(after_help = "Example:\n  keymesh client show payments/app web")]
    Show(Target),
    /// Revoke a client at once, or one machine that uses it
    #[command(after_help = "\
Examples:
  keymesh client revoke payments/app web --as ann.key
  keymesh client revoke payments/disks fleet --machine web-1 --yes

One admin is enough. Custodians refuse the client as soon as they know the revocation.")]
    Revoke(revoke::Revoke),
}

/// A registered client.
#[derive(Debug, Args)]
pub struct Target {
    /// The client's keyring, by path or id
    #[arg(value_name = "NAMESPACE/KEYRING")]
    keyring: String,
    /// The client's name
    name: String,
}

impl Target {
    /// Finds the client.
    fn find(&self, part: &mut PartialTenant) -> Result<Client, AdminError> {
        part.load_clients()?;
        let tenant = part.tenant();
        let keyring = names::keyring(tenant, &self.keyring)?;
        let name = trim_copied(&self.name).to_lowercase();
        tenant.client(&keyring, &name).cloned().ok_or_else(|| {
            let known = tenant.clients.get(&keyring).into_iter().flat_map(|clients| clients.keys());
            let meant = nearest(&name, known.map(String::as_str)).map(|near| format!("did you mean `{near}`? "));
            AdminError::not_found("client", name, format!("keyring {}", keyring_path(tenant, &keyring)))
                .hint(format!("{}see `keymesh client list`", meant.unwrap_or_default()))
        })
    }
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Add(add) => add::run(env, &add),
        Command::List { place } => {
            partial_tenant::with(env, NodeSelection::All, |part| list(env, part, place.as_deref()))
        }
        Command::Show(target) => partial_tenant::with(env, NodeSelection::All, |part| show(env, part, &target)),
        Command::Revoke(revoke) => revoke::run(env, &revoke),
    }
}

fn list(env: &Env, mut part: PartialTenant, place: Option<&str>) -> Result<Output, AdminError> {
    part.load_clients()?;
    let place = place.map(|text| names::scope(part.tenant(), text)).transpose()?;
    let tenant = part.tenant();
    let is_asked =
        |client: &&Client| place.is_none_or(|place| tenant.covers(&place, &Scope::Keyring(client.new.keyring)));
    let all = tenant.clients.values().flat_map(|clients| clients.values());
    let mut clients: Vec<Client> = all.filter(is_asked).cloned().collect();
    clients.sort_by_cached_key(|client| {
        (natural_key(keyring_path(tenant, &client.new.keyring)), natural_key(client.new.name.clone()))
    });
    let agents: Vec<PrincipalId> = clients.iter().flat_map(|client| client.new.gateways.iter().copied()).collect();
    let keys = clients.iter().flat_map(|client| client.new.keys.iter().copied()).collect();
    let instances = gateways::instances(&mut part, agents)?;
    part.load_ids(&keys)?;
    let report = |client: &Client| ClientReport::of(part.tenant(), client, &instances, env.now());
    Ok(Output::of(&ClientList { clients: clients.iter().map(report).collect() }, Detail::Summary))
}

fn show(env: &Env, mut part: PartialTenant, target: &Target) -> Result<Output, AdminError> {
    let client = target.find(&mut part)?;
    let instances = gateways::instances(&mut part, client.new.gateways.iter().copied())?;
    part.load_ids(&client.new.keys.iter().copied().collect())?;
    let (latest_uses, unread) = match uses::latest(env, &mut part, client.new.keyring, &client.new.name) {
        Ok(uses) => (Some(uses), None),
        Err(error) => (None, Some(error.to_string())),
    };
    let client = ClientReport::of(part.tenant(), &client, &instances, env.now());
    Ok(Output::of(&ClientDetails { client, latest_uses, unread }, Detail::Summary))
}
