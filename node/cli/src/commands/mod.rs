//! The commands: one file for each noun, with its arguments and what it does.
//!
//! A new command needs its own file and three lines here: its module, its variant of [`Command`], and its arm in [`run_in`].

pub mod admin;
pub mod agent;
pub mod approval;
pub mod audit;
pub(crate) mod backup;
pub mod client;
pub mod console;
pub mod context;
pub(crate) mod everyday;
pub mod evidence;
pub mod fleet;
pub(crate) mod halt;
pub mod holder;
pub mod instance;
pub(crate) mod issuer;
pub mod key;
pub mod keyring;
pub(crate) mod manual;
pub mod mesh;
pub mod namespace;
pub mod node;
pub mod pending;
pub mod person;
pub(crate) mod plan;
pub mod policy;
pub mod report;
mod restore;
pub mod revocation;
pub mod role;
pub mod root;
pub mod run;
mod setup;
pub mod status;
pub mod tenant;
pub(crate) mod tenant_file;
pub mod ticket;
pub mod version;
mod watch;

use std::path::PathBuf;

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::inbox::Inbox;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::right;
use keymesh_admin::text::format::to_json;
use keymesh_admin::warning::Warning;
use keymesh_manual::Shell;

use crate::input::confirm;
use crate::input::flags::Flags;
use crate::output::{Output, advice};

/// A command with its arguments.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create your key and a new mesh
    Init(everyday::init::Init),
    /// Show what waits for your decision
    #[command(after_help = "\
Example:
  keymesh inbox

It shows the proposals of the mesh and of all your tenants, and the machines of the selected tenant.")]
    Inbox,
    /// Approve a machine that waits for a key, or another admin's change
    Approve(everyday::approve::Approve),
    /// Explain why a machine gets no key
    Why(everyday::why::Why),
    /// Show which machine got which key
    Who(everyday::who::Who),
    /// End the access of a machine, person or stolen node
    Revoke(everyday::revoke::Revoke),
    /// Undo a revocation or suspension, or the destruction of a key
    Lift(everyday::lift::Lift),
    /// Continue a lost mesh on new nodes
    Restore(restore::Restore),
    /// Invite a colleague
    Invite(everyday::invite::Invite),
    /// Accept an invitation, on the colleague's computer
    Join(everyday::invite::Join),
    /// Plan nodes and custodians, and see which failures they survive
    Plan(plan::Wanted),
    /// Build a planned mesh, and wait for colleagues in between
    Setup(setup::Setup),
    /// Create key files, and show the rights and history of a person
    #[command(subcommand)]
    Person(person::Command),
    /// Found a mesh and show it
    #[command(subcommand)]
    Mesh(mesh::Command),
    /// Set up, admit and remove nodes
    #[command(subcommand)]
    Node(node::Command),
    /// Show all details of proposals, and withdraw your own
    Pending(pending::Proposals),
    /// Endorse proposals by id, without the questions of `approve`
    #[command(
        hide = true,
        after_help = "\
Examples:
  keymesh endorse stm_51f0a2c4 --as bob.key
  keymesh endorse stm_51f0a2c4 --by eve --as bob.key      # although eve was removed or suspended since"
    )]
    Endorse {
        /// Proposals by id or by a unique start of it, as `keymesh pending` lists them
        #[arg(required = true, value_name = "STATEMENT")]
        statements: Vec<String>,
        /// Also endorse proposals of this person, who lost the right to them or is suspended
        #[arg(long, value_name = "NAME|ID")]
        by: Option<String>,
        #[command(flatten)]
        consent: confirm::Consent,
    },
    /// Manage the admins of a tenant and the operators of the mesh
    #[command(subcommand)]
    Admin(admin::Command),
    /// Create and place tenants, and show who could open their keys
    #[command(subcommand)]
    Tenant(tenant::Command),
    /// Bring a tenant to what a file says
    Apply(tenant_file::Apply),
    /// Print the file of a tenant, for `apply`
    #[command(
        after_help = "Example:\n  keymesh export > tenant.toml\n\nThe file contains no secret. Applying it changes nothing."
    )]
    Export,
    /// Create, change, replace and recover a tenant's threshold root
    #[command(subcommand)]
    Root(root::Command),
    /// Create and list namespaces
    #[command(subcommand)]
    Namespace(namespace::Command),
    /// Create and list keyrings
    #[command(subcommand)]
    Keyring(keyring::Command),
    /// Create, import, rotate, expire, destroy and list keys
    #[command(subcommand)]
    Key(key::Command),
    /// Rename a namespace, keyring or key
    Rename(namespace::Rename),
    /// Set, test, explain and compare policies
    #[command(subcommand)]
    Policy(policy::Command),
    /// Register launchers, whose tickets let instances enrol
    #[command(subcommand)]
    Launcher(role::LauncherCommand),
    /// Grant, revoke and list roles
    #[command(subcommand)]
    Role(role::Command),
    /// Sign launch tickets; works without a node
    #[command(subcommand)]
    Ticket(ticket::Command),
    /// Trust certificates that sign instance identity documents
    #[command(subcommand)]
    Evidence(evidence::Command),
    /// Trust issuers of tokens, such as clusters and CI services
    #[command(subcommand)]
    Issuer(issuer::Command),
    /// Add, list and revoke machines, also called instances
    #[command(subcommand, name = "machine", visible_alias = "instance")]
    Instance(instance::Command),
    /// Let the machines of an autoscaling group enrol by a rule
    #[command(subcommand)]
    Fleet(fleet::Command),
    /// Configure and replace agents
    #[command(subcommand)]
    Agent(agent::Command),
    /// Connect Kubernetes, KMIP, Vault, Tang and AWS KMS clients
    #[command(subcommand)]
    Client(client::Command),
    /// Deny requests for keys, or approve them for longer
    #[command(subcommand)]
    Approval(approval::Command),
    /// Show the status of revocations, and lift them
    #[command(subcommand)]
    Revocation(revocation::Command),
    /// Halt key releases in an emergency, and lift halts
    Halt(halt::Halt),
    /// Show whether all is well, and whether anything waits
    Status(status::Show),
    /// Compare the documents of all nodes by digest
    Digest(status::Compare),
    /// Search, export, verify and archive the audit logs
    Audit(audit::Audit),
    /// Stream proposals, decisions, waiting machines and conditions
    Watch(watch::Watch),
    /// Report access, unused keys, unusual releases and changes
    #[command(subcommand)]
    Report(report::Command),
    /// Make and check a backup of the mesh and your tenants, or restore
    Backup(backup::Backup),
    /// Create and use the offline keys that open backups and roots
    #[command(subcommand)]
    Holder(holder::Command),
    /// Sign in to the web console of a node
    #[command(subcommand)]
    Console(console::Command),
    /// Save mesh, key, tenant and node addresses for later commands
    #[command(subcommand)]
    Context(context::Command),
    /// Run a node
    Run(run::Run),
    /// Show the version of this program and of its formats
    #[command(after_help = "Examples:\n  keymesh version\n  keymesh version --json")]
    Version,
    /// Print the script with which a shell completes commands and names
    #[command(after_help = "\
Example:
  keymesh completions bash > ~/.local/share/bash-completion/completions/keymesh

The packages install this for bash, zsh and fish. These shells also complete nodes, and keys and machines unless your key
needs a passphrase.")]
    Completions {
        /// Complete commands in this shell
        shell: Shell,
    },
    /// Print the names that fit the last word, for completion scripts
    #[command(hide = true, after_help = "Example:\n  keymesh complete -- key show web")]
    Complete { words: Vec<String> },
    /// Write the man pages and completions that packages contain
    #[command(hide = true, after_help = "Example:\n  keymesh man target/manual")]
    Man {
        /// Create the files in this directory
        folder: PathBuf,
    },
}

/// Runs a command, and adds its warnings to `warnings`, even if it fails.
pub fn run(flags: Flags, command: Command, warnings: &mut Vec<Warning>) -> Result<Output, AdminError> {
    let command = match command {
        // A node has its own configuration, and the others need none.
        Command::Run(run) => return run::run(&run),
        Command::Version => return Ok(version::show()),
        Command::Completions { shell } => return Ok(manual::completions(shell)),
        Command::Man { folder } => return manual::write(&folder),
        command => command,
    };
    // Best effort for a command; a node logs how well it is protected.
    let _ = keymesh_server::hardening::harden();
    if let Command::Plan(wanted) = &command {
        return plan::run(wanted);
    }
    if let Command::Person(command) = command {
        return person::run(flags, command, warnings);
    }
    if let Command::Complete { words } = &command {
        return manual::complete(flags, words);
    }
    // Its events contain the warnings, which would otherwise be printed in each round.
    let flags = Flags { json: flags.json || matches!(command, Command::Watch(_)), ..flags };
    with_context(flags, warnings, |env| run_in(env, command))
}

/// Opens the context, and lets advice refer to it.
fn open(flags: Flags) -> Result<Env, AdminError> {
    flags.open().inspect(|env| advise_for(env, None))
}

/// Lets advice refer to the context, and to this tenant or else that of `--tenant`.
fn advise_for(env: &Env, tenant: Option<&str>) {
    advice::select(env, tenant, |word| word == "instance" || Command::has_subcommand(word));
}

/// Opens the context for a command, and completes its result.
fn with_context(
    flags: Flags,
    warnings: &mut Vec<Warning>,
    run: impl FnOnce(&mut Env) -> Result<Output, AdminError>,
) -> Result<Output, AdminError> {
    let env = &mut open(flags)?;
    let done = run(env);
    env.save_new_doors();
    warnings.extend(env.warnings());
    let mut output = done.map_err(|error| right::explained(env, error))?;
    // A command with several steps may report only some of them.
    output.is_pending |= env.unconfirmed().is_some();
    if let (Some(fields), Some(unconfirmed)) = (output.json.as_object_mut(), env.unconfirmed()) {
        fields.insert("unconfirmed".to_owned(), to_json(&unconfirmed));
    }
    Ok(output)
}

/// Runs a command that needs the context.
fn run_in(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Run(_)
        | Command::Plan(_)
        | Command::Version
        | Command::Completions { .. }
        | Command::Complete { .. }
        | Command::Man { .. }
        | Command::Person(_) => unreachable!("these need no context"),
        Command::Init(init) => everyday::init::run(env, &init),
        Command::Setup(setup) => setup::run(env, &setup),
        Command::Inbox => Ok(Output::summary(&Inbox::list(env)?)),
        Command::Approve(approve) => everyday::approve::run(env, &approve),
        Command::Why(why) => everyday::why::run(env, why),
        Command::Who(who) => everyday::who::run(env, &who),
        Command::Revoke(revoke) => everyday::revoke::run(env, &revoke),
        Command::Restore(restore) => restore::run(env, restore),
        Command::Lift(lift) => everyday::lift::run(env, &lift),
        Command::Invite(invite) => everyday::invite::invite(env, &invite),
        Command::Join(join) => everyday::invite::join(env, &join),
        Command::Mesh(command) => mesh::run(env, command),
        Command::Node(command) => node::run(env, command),
        Command::Pending(proposals) => pending::run(env, &proposals),
        Command::Endorse { statements, by, consent } => {
            consent.confirm_holders(env, &statements)?;
            consent.apply(env, keymesh_admin::proposal::endorse(env, &statements, by.as_deref())?)
        }
        Command::Admin(command) => admin::run(env, command),
        Command::Tenant(command) => tenant::run(env, command),
        Command::Apply(apply) => tenant_file::apply(env, &apply),
        Command::Export => tenant_file::export(env),
        Command::Root(command) => root::run(env, command),
        Command::Namespace(command) => namespace::run(env, command),
        Command::Keyring(command) => keyring::run(env, command),
        Command::Key(command) => key::run(env, command),
        Command::Rename(rename) => namespace::rename(env, &rename),
        Command::Policy(command) => policy::run(env, command),
        Command::Launcher(command) => role::run_launcher(env, command),
        Command::Role(command) => role::run(env, command),
        Command::Ticket(command) => ticket::run(env, command),
        Command::Evidence(command) => evidence::run(env, command),
        Command::Issuer(command) => issuer::run(env, command),
        Command::Instance(command) => instance::run(env, command),
        Command::Fleet(command) => fleet::run(env, command),
        Command::Agent(command) => agent::run(env, command),
        Command::Client(command) => client::run(env, command),
        Command::Approval(command) => approval::run(env, command),
        Command::Revocation(command) => revocation::run(env, command),
        Command::Halt(halt) => halt::run(env, halt),
        Command::Status(show) => status::run(env, &show),
        Command::Digest(compare) => status::digest(env, &compare),
        Command::Audit(audit) => audit::run(env, audit),
        Command::Watch(watch) => watch::run(env, watch),
        Command::Report(command) => report::run(env, command),
        Command::Backup(command) => backup::run(env, command),
        Command::Holder(command) => holder::run(env, command),
        Command::Console(command) => console::run(env, command),
        Command::Context(command) => context::run(env, command),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_list_of_nouns_is_complete() {
        let command = crate::Cli::command();
        let nouns: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
        assert_eq!(
            nouns.join(" "),
            "init inbox approve why who revoke lift restore invite join plan setup person mesh node pending endorse admin tenant apply export root namespace \
             keyring key rename policy launcher role ticket evidence issuer machine fleet agent client approval revocation halt status digest \
             audit watch report backup holder console context run version completions complete man"
        );
    }
}
