//! `keymesh tenant`: creates tenants, places them on nodes, describes them, and reports who could open their keys.

mod displace;
mod post_quantum;

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::key;
use keymesh_admin::session::env::Env;
use keymesh_admin::tenant::{self, NewTenant};
use keymesh_admin::upgrade::{self, SharedKeys};
use keymesh_client::known_history::Fingerprint;
use keymesh_wire::body::EditOp;
use keymesh_wire::name::new_name;

use crate::input::confirm::{Consent, apply};
use crate::output::Output;

/// Manage tenants.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a tenant: its admins, and the nodes that may store its data
    #[command(after_help = "\
Examples:
  keymesh tenant create acme        # on all nodes, with you as its only admin
  keymesh tenant create lab --disposable    # its keys wait for no backup
  keymesh tenant create acme --admin ann=ann.key --admin bob=who_51f0… --endorsements 2 --nodes n1 n2 n3 n4 n5 --as ann.key
  keymesh tenant create small --admin ann=ann.key --endorsements 1 --zones aws/eu-west-1a gcp/europe-west1-b --as ann.key
  keymesh tenant create bank --admin ann=ann.key --endorsements 1 --nodes b1 b2 c1 c2 c3 --own c1 c2 c3 --as ann.key

Your signature confirms where each node runs and which hardware is your own, and the tenant relies on that: check zones
and providers.")]
    Create(Create),
    /// Show a tenant with its admins, nodes, roots and pending proposals
    #[command(after_help = "Example:\n  keymesh tenant show acme --as ann.key")]
    Show {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
    },
    /// List the tenants that the nodes store
    #[command(after_help = "Example:\n  keymesh tenant list")]
    List,
    /// Set descriptive fields, or remove them with KEY=; they have no effect on keys
    #[command(
        after_help = "Example:\n  keymesh tenant describe owner=payments-team contact/mail=ops@acme.example --as ann.key"
    )]
    Describe {
        /// Fields, as KEY=VALUE; `/` separates nested names
        #[arg(required = true, value_name = "KEY=VALUE")]
        fields: Vec<String>,
    },
    /// Propose the number of admins who have to agree to a guarded change
    #[command(after_help = "Example:\n  keymesh tenant set --endorsements 2 --as ann.key")]
    Set {
        /// Require this many admins, including the proposer
        #[arg(long, value_name = "M")]
        endorsements: u8,
    },
    /// Propose to raise a tenant of an earlier version to the rules of this one
    #[command(after_help = "\
Example:
  keymesh tenant upgrade acme --as ann.key

More than half of the admins have to agree. If a machine would lose a key that it does not own, the command lists it and stops.
It also stops unless the tenant requires a backup, or is declared disposable. A tenant below level 6 first rises to that level, without
conditions. New tenants begin with the newest rules.")]
    Upgrade {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
        /// Mark the permits that give machines the keys of others, so that they keep their effect
        #[arg(long)]
        keep_sharing: bool,
        /// Accept that machines lose the keys that they neither own nor have borrowed
        #[arg(long, conflicts_with = "keep_sharing")]
        stop_sharing: bool,
        /// Let its keys wait for no backup, unless it requires one; a disaster can then lose them
        #[arg(long)]
        disposable: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Show how keys are protected against later quantum computers, or propose to protect them
    #[command(after_help = "\
Examples:
  keymesh tenant post-quantum
  keymesh tenant post-quantum --protect all --as ann.key

A thief who copies a node's disk or a backup today could open its keys with a quantum computer later. For protected keys, the
thief also needs the secrets of several custodians. More than half of the admins have to agree, and all custodians have to
run. Existing keys need a new version: keymesh key rotate --due

Exits with 1 while the custodians' secrets are incomplete.")]
    PostQuantum(post_quantum::PostQuantum),
    /// Explain who could open what: nodes, providers, zones and admins
    #[command(after_help = "\
Examples:
  keymesh tenant trust-report acme --as ann.key
  keymesh tenant trust-report acme --all

A terminal shows a summary; files and pipes get the whole explanation.")]
    TrustReport {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
        /// Explain everything, with each share and keyring
        #[arg(long)]
        all: bool,
    },
    /// Find decisions that rest on a single admin, on a former one, or on an outdated state
    #[command(after_help = "\
Examples:
  keymesh tenant check acme --as ann.key
  keymesh tenant check acme --keys --pins agent.pins

Until rights are final, an old key can act on an earlier state in which it had rights. Exits with 1 if anything is
found.")]
    Check {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
        /// Instead, find keys that are not sealed to all committees and HSMs of their root
        #[arg(long)]
        keys: bool,
        /// Also check the roots in these files of agents
        #[arg(long, value_name = "FILE", num_args = 1.., requires = "keys")]
        pins: Vec<std::path::PathBuf>,
    },
    /// Show the fingerprints of the tenant's admins and roots, or accept a history that this context doubts
    #[command(after_help = "\
Examples:
  keymesh tenant confirm acme
  keymesh tenant confirm acme --fingerprint 51f0-9c2e-77ab-03d4-e816-4b5a-c09f-2d31

Clients remember admins and roots, and refuse an older or forged history. If a tenant has really gone back, ask two admins
for the fingerprint that this command shows them. Gateways take it with `keymesh-gateway confirm`, and recovery holders
with `keymesh holder confirm`.")]
    Confirm {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
        /// Accept the history that the nodes show, if it has this fingerprint
        #[arg(long)]
        fingerprint: Option<Fingerprint>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Propose to place the tenant on a node, or to change whether the node leases keyrings or is your own
    #[command(after_help = "\
Examples:
  keymesh tenant place n6 --tenant acme --as ann.key
  keymesh tenant place c1 --own --as ann.key

No provider may be able to open a root alone. Your own hardware does not count as a provider's: declare it with --own
only if no one else controls it. For a single cloud, see `keymesh root accept-provider`.")]
    Place {
        /// Node, by name or id
        #[arg(value_name = "NODE")]
        who: String,
        /// Let the node store data and shares, but lease no keyrings
        #[arg(long)]
        no_lease: bool,
        /// Declare that its hardware belongs to the tenant itself [default: as before]
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false")]
        own: Option<bool>,
    },
    /// Propose to remove the tenant from a node
    #[command(after_help = "Example:\n  keymesh tenant displace n2 --tenant acme --as ann.key")]
    Displace(displace::Displace),
    /// Propose to end a tenant whose keys are all erased
    #[command(after_help = "\
Examples:
  keymesh tenant retire lab --destroy-keys    # first, if it has keys
  keymesh tenant retire lab                   # about 25 hours later

More than half of the admins have to agree. The tenant then needs no nodes and no backups, and its custodians erase its roots.
This cannot be undone.")]
    Retire {
        /// Tenant, by name or id
        name: String,
        /// Instead, propose to destroy its keys, up to 200 at a time
        #[arg(long)]
        destroy_keys: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

/// A tenant to create.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Name of the tenant
    #[arg(value_parser = new_name)]
    name: String,
    /// Add an admin, as NAME=ID, NAME=KEYFILE or an operator's name; repeatable; the signer must be one of them [default: you, if you are an operator]
    #[arg(long = "admin", value_name = "NAME=ID", requires = "place")]
    admins: Vec<String>,
    /// Require this many admins for a guarded change, including the proposer [default: 2 from three admins on, otherwise 1]
    #[arg(long, value_name = "M")]
    endorsements: Option<u8>,
    /// Store its data on these nodes, by name or id [default without --admin: all]
    #[arg(long, num_args = 1.., value_name = "NODE", group = "place")]
    nodes: Vec<String>,
    /// Store its data on all nodes in these zones
    #[arg(long, num_args = 1.., value_name = "ZONE", group = "place")]
    zones: Vec<String>,
    /// Let only these nodes lease keyrings and release keys [default: all]
    #[arg(long = "lessee-only", num_args = 1.., value_name = "NODE")]
    lessees: Vec<String>,
    /// Declare that the hardware of these nodes belongs to the tenant itself
    #[arg(long, num_args = 1.., value_name = "NODE")]
    own: Vec<String>,
    /// Create it even if a tenant has this name; both can then be selected only by id
    #[arg(long)]
    allow_same_name: bool,
    /// Let its keys wait for no backup, as for a test; a disaster can then lose them
    #[arg(long)]
    disposable: bool,
}

/// Runs the subcommand.
pub fn run(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    if let Command::Show { name }
    | Command::Upgrade { name, .. }
    | Command::TrustReport { name, .. }
    | Command::Check { name, .. }
    | Command::Confirm { name, .. } = &command
    {
        super::advise_for(env, name.as_deref());
    }
    match command {
        Command::Create(Create {
            name,
            admins,
            endorsements,
            nodes,
            zones,
            lessees,
            own,
            allow_same_name,
            disposable,
        }) => {
            // The first tenant becomes the default.
            if env.context.tenant.is_some() {
                super::advise_for(env, Some(&name));
            }
            let new = NewTenant {
                name,
                admins,
                endorsements,
                nodes,
                zones,
                lessees,
                own,
                allow_same_name,
                is_disposable: disposable,
            };
            let procedure = tenant::create(env, new)?;
            Consent::GIVEN.follow(env, procedure)
        }
        Command::Show { name } => tenant::show(env, name.as_deref(), |report| Output::summary(&report)),
        Command::List => Ok(Output::summary(&tenant::list(env)?)),
        Command::Describe { fields } => {
            let edits = fields.iter().map(|field| edit(field)).collect::<Result<_, _>>()?;
            apply(env, tenant::describe(env, edits)?)
        }
        Command::Set { endorsements } => apply(env, tenant::set_endorsements(env, endorsements)?),
        Command::Upgrade { name, keep_sharing, stop_sharing, disposable, consent } => {
            let shared = match (keep_sharing, stop_sharing) {
                (true, _) => SharedKeys::Keep,
                (_, true) => SharedKeys::Stop,
                _ => SharedKeys::Refuse,
            };
            consent.apply(
                env,
                upgrade::tenant_with(env, name.as_deref(), upgrade::Choices { shared, is_disposable: disposable })?,
            )
        }
        Command::PostQuantum(command) => post_quantum::run(env, &command),
        Command::TrustReport { name, all } => {
            Ok(Output::summary_unless(&tenant::trust_report(env, name.as_deref())?, all))
        }
        Command::Check { name, keys: true, pins } => {
            Ok(Output::summary(&tenant::sealing_check::check(env, name.as_deref(), &pins)?))
        }
        Command::Check { name, .. } => Ok(Output::summary(&tenant::check(env, name.as_deref())?)),
        Command::Confirm { name, fingerprint, consent } => {
            consent.apply(env, tenant::confirm::confirm(env, name.as_deref(), fingerprint)?)
        }
        Command::Place { who, no_lease, own } => apply(env, tenant::place(env, &who, !no_lease, own)?),
        Command::Displace(command) => displace::run(env, &command),
        Command::Retire { name, destroy_keys, consent } => {
            super::advise_for(env, Some(&name));
            let plan = if destroy_keys { key::last::destroy } else { tenant::retire::propose };
            consent.apply(env, plan(env, &name)?)
        }
    }
}

/// Parses `KEY=VALUE`.
fn edit(field: &str) -> Result<EditOp, AdminError> {
    let (key, value) = field.split_once('=').ok_or_else(|| {
        AdminError::usage(format!("`{field}` is not KEY=VALUE, such as contact/mail=ops@acme.example"))
    })?;
    let path = key.split('/').map(str::to_owned).collect();
    Ok(if value.is_empty() { EditOp::Delete { path } } else { EditOp::Put { path, value: value.to_owned() } })
}
