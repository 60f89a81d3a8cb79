//! `keymesh root`: creates a tenant's roots, changes their custodians, and replaces and recovers them.

mod accept_provider;
mod change;
mod drill;
mod hardware;
mod holders;
mod recover;
mod repair;
mod replace;

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::root;
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_advisor::words::default_faults;
use keymesh_wire::time::Millis;

use self::hardware::TermFile;
use crate::input::confirm::Consent;
use crate::output::Output;

/// Manage roots.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose a root: its custodians, and how many of them open it
    #[command(after_help = "\
Examples:
  keymesh root create                  # chooses custodians for the first root, as `keymesh plan` does
  keymesh root create --tenant acme --custodians n1 n2 n3 n4 n5 --threshold 3 --as ann.key
  keymesh root create --committee \"aws: 3 of a1 a2 a3 a4 a5\" --committee \"own: 2 of c1, c2 and c3, faults 0\"

All committees are needed: here, nothing opens without three nodes at aws AND two of our own. A name before the colon
requires all nodes of the committee to be at this provider.

The smallest layouts that survive the loss of any one node:
  three providers  2 of 3, one node at each; any one provider can be lost
  two providers    3 of 4, two nodes at each; releases need both providers
  one provider     2 of 3, once you accept that it could open the root alone: keymesh root accept-provider aws
  own hardware     2 of 3, once you declare it: keymesh tenant place NODE --own

PREVIEW: --hardware bank=bank.pem requires a key in an HSM, too. Without it, nothing under the root opens, so losing the
key is final. `keymesh node hardware` writes bank.pem. Use this only for tests: later versions may not read the keys.

More than half of the admins have to endorse a root. The custodians then create it together, so no one ever has it.")]
    Create(Create),
    /// Propose to accept that one provider could open the roots alone, for a company with a single cloud
    #[command(after_help = "\
Example:
  keymesh root accept-provider aws --as ann.key

Nodes refuse a root that one provider could open alone, unless more than half of the admins have accepted this provider by
name. It could then decrypt every key under such a root, without a record. Single nodes and single admins still cannot.
`keymesh status` and `keymesh tenant trust-report` name the exception. Do not use --own for a provider's machines.")]
    AcceptProvider(accept_provider::Acceptance),
    /// Show the status of roots, their custodians and pending changes
    #[command(after_help = "Examples:\n  keymesh root status --tenant acme\n  keymesh root status --wait=2m")]
    Status {
        /// Wait at most this long until a root is live and, if that is imminent, rights are final
        #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_parser = parse_span)]
        wait: Option<Millis>,
    },
    /// Give the custodians new shares of the same root, which makes stolen old shares useless
    #[command(after_help = "\
Examples:
  keymesh root refresh --as ann.key --wait
  keymesh root refresh --of-committee 2

The public key does not change, nothing has to be resealed, and releases continue. Every custodian has to take part; the
old shares are erased once all of them have new ones.")]
    Refresh(change::Which),
    /// Move the shares to other custodians, or change how many of them open the root
    #[command(after_help = "\
Examples:
  keymesh root reshare --to \"3 of n1 n2 n3 n4 n6\" --as ann.key --wait=2m
  keymesh root reshare --of-committee 2 --to \"own: 2 of c1 c2 c4, faults 0\"

Use this to replace a lost custodian. More than half of the admins have to endorse it, and a quorum of the present
custodians has to agree: `keymesh root status` shows how many can be missing. The public key does not change, and
nothing has to be resealed.")]
    Reshare(change::ReshareTo),
    /// Move all keys of a root that may be compromised to another root
    #[command(after_help = "\
Examples:
  keymesh root replace --to \"3 of n1 n2 n3 n4 n5\" --same-holders    # to a new root
  keymesh root replace root_51f0a2c4 --with root_00112233         # to an existing one
  keymesh root replace --status                                   # what is left to do
  keymesh root replace --retire                                   # finally, erase the old root

More than half of the admins have to agree on the new root, the replacement and the retirement. Each runs the same command;
it continues with the next step. Lessees move existing keys in the background, and releases continue.

Anyone who opened the old root may know its keys, so they also need new versions: `keymesh key rotate --due`, and then
`keymesh-agent volume rotate` on the machines. If shares were stolen but too few to open the root, `keymesh root refresh`
is enough.")]
    Replace(replace::Replace),
    /// Show which custodians lack their shares; they recover them from the others automatically
    #[command(after_help = "Examples:\n  keymesh root repair\n  keymesh root repair --wait=2m")]
    Repair(repair::Repair),
    /// Name people who can recover a root together if all its custodians are lost
    #[command(after_help = "\
Examples:
  keymesh root holders ann.holder bob.holder carl.holder --threshold 2 --as ann.key

Each holder creates a card with `keymesh holder new` and keeps the key offline. More than half of the admins have to agree, so
the others run the same command with the cards that they got from the holders themselves. This endorses the proposal only if
the cards are equal. The custodians then deal shares to the holders, and keep their own. Enough holders together can open
everything under the root, and nothing can revoke this.

In a new tenant, this also proposes the backup that keys wait for: the one that the custodians write to one of these cards, or to another
card in their directory.")]
    Holders(holders::NameHolders),
    /// Show that recovery holders can use their shares
    #[command(after_help = "\
Examples:
  keymesh root drill                                       # writes drill.request
  keymesh holder open drill.request                        # each holder, offline
  keymesh root drill drill-ann.answer drill-carl.answer    # evaluates the answers

The second command writes an answer such as drill-ann.answer. After a successful drill, the last one deletes the files. The
holders open only a capsule that was made for the drill. Repeat it regularly; `keymesh root status` shows the last one.")]
    Drill(drill::Drill),
    /// Give a root new custodians with the help of recovery holders, after all custodians are lost
    #[command(after_help = "\
Examples:
  keymesh root recover --to \"3 of m1 m2 m3 m4 m5\"             # writes recover.request
  keymesh holder open recover.request                         # each holder, offline
  keymesh root recover recover-ann.answer recover-carl.answer

More than half of the admins have to agree. The root is never in one place, and its public key does not change. After an
interruption, run the same command again. If enough custodians are left, use `keymesh root reshare --lost` instead.")]
    Recover(recover::Recover),
    /// Show the keys in hardware security modules that roots need in addition to their custodians (preview)
    #[command(subcommand)]
    Hardware(hardware::Command),
}

/// A root to propose.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Add a committee, as in "3 of n1 n2 n3 n4 n5" or "own: 2 of c1 c2 c3, faults 0"; all committees are needed to
    /// open the root
    #[arg(long = "committee", value_name = "T of NODE ...", conflicts_with_all = ["custodians", "threshold", "faults"])]
    committees: Vec<CommitteeText>,
    /// Use these nodes as the only committee, in the order of the shares [default: chosen from the tenant's nodes]
    #[arg(long, num_args = 1.., requires = "threshold", value_name = "NODE")]
    custodians: Vec<String>,
    /// Require this many of them to open the root
    #[arg(long, value_name = "T", requires = "custodians")]
    threshold: Option<u8>,
    /// Tolerate this many dishonest custodians, which cannot hide a revocation [default: 1, or 0 with fewer than four
    /// custodians]
    #[arg(long, value_name = "F", requires = "custodians")]
    faults: Option<u8>,
    /// Preview: also require the key in an HSM whose public key is in this file; repeatable
    #[arg(long, value_name = "NAME=PUBLIC.pem", value_parser = hardware::term_file)]
    hardware: Vec<TermFile>,
    #[command(flatten)]
    consent: Consent,
}

impl Create {
    fn texts(&self) -> Vec<CommitteeText> {
        match self.threshold {
            Some(threshold) => vec![CommitteeText {
                provider: None,
                threshold,
                nodes: self.custodians.clone(),
                faults: self.faults.unwrap_or(default_faults(self.custodians.len())),
            }],
            None => self.committees.clone(),
        }
    }
}

pub fn run(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create(create) => {
            let hardware = hardware::read_terms(&create.hardware)?;
            create.consent.apply(env, root::create(env, create.texts(), hardware)?)
        }
        Command::AcceptProvider(acceptance) => accept_provider::run(env, &acceptance),
        Command::Status { wait } => Ok(Output::summary(&root::status(env, wait)?)),
        Command::Refresh(which) => change::refresh(env, which),
        Command::Reshare(reshare) => change::reshare(env, reshare),
        Command::Replace(command) => replace::run(env, command),
        Command::Repair(command) => repair::run(env, &command),
        Command::Holders(new) => holders::run(env, &new),
        Command::Drill(drill) => drill::run(env, &drill),
        Command::Recover(recover) => recover::run(env, recover),
        Command::Hardware(hardware::Command::Show) => Ok(Output::summary(&root::hardware(env)?)),
    }
}
