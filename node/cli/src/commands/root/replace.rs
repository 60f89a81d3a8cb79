//! `keymesh root replace`: moves the keys of a root that may be compromised to another root, and retires the old one.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use keymesh_admin::error::AdminError;
use keymesh_admin::root::replace::{self, Holders, Successor, Terms};
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use super::hardware::{self, TermFile};
use crate::input::confirm::Consent;
use crate::output::Output;

/// The root to replace, and by what.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("step").required(true).args(["to", "with", "status", "retire"]))]
pub(crate) struct Replace {
    /// The old root, if the tenant has several; see `keymesh root status`
    #[arg(value_name = "ROOT")]
    old: Option<String>,
    /// Create the new root with this committee, as in "3 of n1 n2 n3 n4 n5"; repeat the flag for several committees
    #[arg(long, value_name = "T of NODE ...")]
    to: Vec<CommitteeText>,
    /// Preview: the new root also needs the key in an HSM whose public key is in this file; repeatable
    #[arg(long, value_name = "NAME=PUBLIC.pem", group = "terms", conflicts_with_all = ["with", "status", "retire"], value_parser = hardware::term_file)]
    hardware: Vec<TermFile>,
    /// Give the new root the hardware terms of the old one
    #[arg(long, group = "terms", requires = "to")]
    same_hardware: bool,
    /// Let the new root open without the hardware terms of the old one
    #[arg(long, group = "terms", requires = "to")]
    without_hardware: bool,
    /// Name the recovery holders of the new root by their cards
    #[arg(long, num_args = 1.., value_name = "CARD", requires = "threshold", conflicts_with_all = ["status", "retire"])]
    holders: Vec<PathBuf>,
    /// Let this many of them recover the root together
    #[arg(long, value_name = "T", requires = "holders")]
    threshold: Option<u8>,
    /// Give the new root the recovery holders of the old one, unless their keys may be stolen
    #[arg(long, conflicts_with_all = ["holders", "status", "retire"])]
    same_holders: bool,
    /// Use this live root instead of a new one
    #[arg(long, value_name = "ROOT")]
    with: Option<String>,
    /// Show what is left to do, and who could read keys under replaced roots
    #[arg(long)]
    status: bool,
    /// Let the custodians erase the old root as soon as nothing needs it
    #[arg(long)]
    retire: bool,
    /// Give up older versions of keys that only the old root opens, unless a machine asks for them within a day
    #[arg(long, conflicts_with_all = ["to", "with", "status"])]
    end_old_versions: bool,
    /// Wait at most this long until the new root is live
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_span)]
    wait: Millis,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &mut Env, command: Replace) -> Result<Output, AdminError> {
    let Replace {
        old,
        to,
        hardware,
        same_hardware,
        without_hardware,
        holders,
        threshold,
        same_holders,
        with,
        status,
        retire,
        end_old_versions,
        wait,
        consent,
    } = command;
    if status {
        return Ok(Output::summary(&replace::status(env)?));
    }
    if retire {
        return consent.apply(env, replace::retire(env, old.as_deref(), end_old_versions)?);
    }
    let successor = match with {
        Some(root) => Successor::Existing(root),
        None if same_hardware => Successor::New { committees: to, hardware: Terms::Same },
        None if hardware.is_empty() && !without_hardware => {
            Successor::New { committees: to, hardware: Terms::Undecided }
        }
        None => Successor::New { committees: to, hardware: Terms::These(hardware::read_terms(&hardware)?) },
    };
    let holders = match threshold {
        Some(threshold) => Holders::Cards { cards: holders, threshold },
        None if same_holders => Holders::Same,
        None => Holders::Undecided,
    };
    let procedure = replace::replace(env, old.as_deref(), (&successor, &holders), wait)?;
    consent.follow(env, procedure)
}
