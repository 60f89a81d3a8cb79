//! `keymesh client`: registers programs that use keys through gateways and other products' protocols.

mod add;

use clap::{Args, Subcommand};
use keymesh_admin::client::{self, revoke};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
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
  keymesh client add prod/volumes/shop volumes --gateway gw-1 gw-2 --issuer prod --kubernetes-namespace shop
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
    Revoke(Revoke),
}

/// A registered client.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The client's keyring, by path or id
    #[arg(value_name = "NAMESPACE/KEYRING")]
    keyring: String,
    /// The client's name
    name: String,
}

/// A client to revoke.
#[derive(Debug, Args)]
pub struct Revoke {
    #[command(flatten)]
    target: Target,
    /// Revoke only this machine, by its name in the URL; for Tang
    #[arg(long, value_name = "NAME")]
    machine: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Add(add) => add::run(env, add),
        Command::List { place } => Ok(Output::summary(&client::list(env, place.as_deref())?)),
        Command::Show(Target { keyring, name }) => Ok(Output::summary(&client::show(env, &keyring, &name)?)),
        Command::Revoke(Revoke { target: Target { keyring, name }, machine, consent }) => {
            consent.apply(env, revoke::plan(env, &keyring, &name, machine.as_deref())?)
        }
    }
}
