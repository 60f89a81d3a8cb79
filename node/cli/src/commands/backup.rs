//! `keymesh backup`: encrypted backups of the mesh and its tenants.

mod activate;
mod create;
mod merge;
pub(super) mod probe;
mod prune;
mod require;
mod restore;
mod resubmit;
pub(crate) mod routine;
pub(super) mod sources;
mod test;
mod verify;

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use crate::output::Output;

/// Arguments of `keymesh backup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh backup
  keymesh backup --out /mnt/backups --holder /media/safe/ann-backup.holder-key

The first backup creates a key that opens backups, in a directory next to the context. Move that key offline, and leave its
card there. Without the key, the command cannot check the backup, and says so.")]
pub(crate) struct Backup {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    routine: routine::Routine,
}

/// Manage backups.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write an encrypted backup of everything that the key may read, while the nodes run
    #[command(after_help = "\
Examples:
  keymesh backup create demo-2027-01-31.backup --to ann.holder --to bob.holder --as ann.key
  keymesh backup create node.backup --to ann.holder --all-tenants \\
      --config /var/lib/keymesh/node/node.toml

An operator's key reads the mesh, and an admin's also the tenant. Each recipient can open the backup alone. With it, only enough
recovery holders of a root together can open volumes.")]
    Create(create::Create),
    /// Merge continuous backups and other sources into one backup file
    #[command(after_help = "\
Examples:
  keymesh backup merge /mnt/backups --holder safe.holder-key --out all.backup
  keymesh backup merge 's3://safe/keymesh?region=eu-west-1&credentials=reader.env' night.backup /mnt/n1/node \\
      --holder safe.holder-key --out all.backup

Name every source that you have, because each one can only add to the others. The command also reads the nodes that still run.
It exits with 1 if a source could not be read completely, but writes the file anyway.")]
    Merge(merge::Merge),
    /// Write one small object to each destination of continuous backups, and look for it as a merge would
    #[command(after_help = "\
Examples:
  keymesh backup probe      # on a node's machine, as the user keymesh
  keymesh backup probe 's3://safe?region=eu-west-1&credentials=aws.env' \\
      --read-from 's3://safe?region=eu-west-1&credentials=reader.env'

It is no error if a node's credentials may not read. The object stays in a bucket, and contains no data. The command exits with 1
if it warns about a destination.")]
    Probe(probe::Probe),
    /// Delete the parts of a continuous backup whose contents later parts have
    #[command(after_help = "\
Examples:
  keymesh backup prune /mnt/backups --holder safe.holder-key --check
  keymesh backup prune 's3://safe/keymesh?region=eu-west-1&credentials=pruner.env' --holder safe.holder-key

The command opens and compares all segments, and never deletes audit records. It refuses the key of a recovery holder.")]
    Prune(prune::Prune),
    /// Propose the continuous backup that new keys wait for
    #[command(after_help = "\
Examples:
  keymesh backup require safe.holder
  keymesh backup require safe.holder --committee 2
  keymesh backup require --off

`keymesh root holders` usually proposes it. While too few custodians can write their backups, no machine gets a new volume, and no
gateway stores a secret. Existing ones still open.")]
    Require(require::Require),
    /// Propose that new keys wait for no backup for a few hours, in an emergency
    #[command(after_help = "\
Examples:
  keymesh backup waive --for 4h
  keymesh backup waive --end

A disaster can lose the keys that are created meanwhile, until backups work again. A waiver needs endorsements, but no block, so it also
works in a partition. One admin can end it.")]
    Waive(require::Waive),
    /// Open a backup completely, check everything in it, and show what it contains
    #[command(after_help = "\
Examples:
  keymesh backup verify demo-2027-01-31.backup --holder ann.holder-key
  keymesh backup verify demo-2027-01-31.backup        # asks for the written key")]
    Verify(verify::Verify),
    /// Test a restore without any effect on the mesh: recovery holders open a key that was made for the test
    #[command(after_help = "\
Example, on a spare machine:
  keymesh backup test demo.backup --holder safe.holder-key      # writes test.request
  keymesh holder open test.request --holder ann.holder-key      # each holder; writes test-ann.answer
  keymesh backup test --answers test-ann.answer test-carl.answer

The command needs no node, signs nothing, and deletes the data that it restored. Nobody gets a share of a root key.")]
    Test(test::Test),
    /// Set up a new node with the documents in a backup, after the loss of all nodes
    #[command(after_help = "\
Example, on the machine of the new node:
  keymesh backup restore demo.backup --holder ann.holder-key --dir /var/lib/keymesh/node \\
      --name r1 --zone aws/eu-west-1a --mesh-listen 10.0.0.5:7400 --door-listen 10.0.0.5:7401

The node gets a new key, so every node can be restored from the same backup. It has no shares of root keys. Recover these at the
end with `keymesh root recover`.")]
    Restore(restore::Restore),
    /// Let the mesh and its tenants continue on restored nodes
    #[command(after_help = "\
Example, when all restored nodes run:
  keymesh backup activate r1/invite.json r2/invite.json r3/invite.json --as ann.key

More than half of the operators, and of each tenant's admins, run this. It excludes all nodes from before the
restore permanently; if one returns, it stops. So it refuses while enough of them answer to make decisions. To test a backup,
use `keymesh backup test`.")]
    Activate(activate::Activate),
    /// Sign the revocations, removals and suspensions again that a restored mesh lacks
    #[command(after_help = "\
Examples:
  keymesh backup resubmit --as ann.key
  keymesh backup resubmit --waive carl      # if carl cannot run the command

Every command that takes something away saves its statement next to the context. Run this after a restore, on each machine
where the key is used. A tenant releases no keys until every admin has done so, or more than half of them waive the others by
name. Machines that these revoked after the backup then get keys again.

Lifts, assignments of keys and changes of fleets return as proposals, which this command endorses for the other admins. All
admins repeat it in turn until it signs nothing more, and only then decide by hand about what remains in the inbox. It withdraws
obsolete proposals, and does not sign one again that you withdrew.

It warns and exits with 1 if one of your changes has not returned. If that stays after the last round, repeat the change.")]
    Resubmit(resubmit::Resubmit),
}

pub fn run(env: &mut Env, backup: Backup) -> Result<Output, AdminError> {
    let Some(command) = backup.command else { return routine::run(env, &backup.routine) };
    if backup.routine.has_flags() {
        return Err(AdminError::usage("--out, --to and --holder belong after the subcommand"));
    }
    match command {
        Command::Create(create) => create::run(env, create),
        Command::Merge(merge) => merge::run(env, merge),
        Command::Probe(probe) => probe::run(&probe),
        Command::Prune(prune) => prune::run(env, &prune),
        Command::Require(require) => require::run(env, &require),
        Command::Waive(waive) => waive.run(env),
        Command::Verify(verify) => verify::run(env, &verify),
        Command::Test(test) => test::run(env, &test),
        Command::Restore(restore) => restore::run(env, &restore),
        Command::Activate(activate) => activate::run(env, &activate),
        Command::Resubmit(resubmit) => resubmit::run(env, &resubmit),
    }
}
