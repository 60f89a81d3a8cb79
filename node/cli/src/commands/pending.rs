//! `keymesh pending`: lists proposals that need endorsements, and withdraws them.

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::proposal::closed::ClosedChange;
use keymesh_admin::report::pending::PendingList;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::places::Places;
use keymesh_admin::text::format::to_json;
use keymesh_admin::text::view::Detail;
use keymesh_admin::{approval, proposal};

use crate::input::confirm;
use crate::output::Output;

/// List pending proposals.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  keymesh pending\n  keymesh pending --tenant acme")]
pub(crate) struct Proposals {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Withdraw your own proposal, or your endorsement, before it takes effect
    #[command(after_help = "\
Example:
  keymesh pending withdraw stm_51f0a2c4 --as ann.key

Others can still endorse a proposal from which you withdraw only your endorsement.")]
    Withdraw {
        /// Proposal or endorsement, by id or by a unique start of it
        #[arg(value_name = "STATEMENT")]
        statement: String,
    },
}

/// Lists the proposals, or runs the subcommand.
pub fn run(env: &Env, proposals: &Proposals) -> Result<Output, AdminError> {
    match &proposals.command {
        Some(Command::Withdraw { statement }) => confirm::apply(env, proposal::withdraw(env, statement)?),
        None => list(env),
    }
}

/// Lists the pending proposals with everything that each would change.
fn list(env: &Env) -> Result<Output, AdminError> {
    let mut places = Places::read(env)?;
    let (mut proposals, mut entries, mut closed) = (Vec::new(), Vec::new(), Vec::new());
    // Only tenants have changes, and reading one has loaded the key.
    let me = (places.read.len() > 1).then(|| env.signer()).transpose()?.map(|signer| signer.principal());
    for place in &places.read {
        closed.extend(me.iter().flat_map(|me| ClosedChange::of_author(place.document(), me, &place.names, env.now())));
        for (_, listed) in proposal::in_place(place, places.mesh(), env.now()) {
            entries.push(to_json(&listed));
            entries.extend(proposal::step_entries(place.document(), &listed));
            proposals.push(listed);
        }
    }
    // Without a key, only the mesh's document was read, so an empty list would be misleading.
    if let Some(error) = places.no_key.take_if(|_| proposals.is_empty()) {
        return Err(error);
    }
    let mut output = Output::of(&PendingList { pending: proposals, unread: places.gaps() }, Detail::Summary);
    output.json["pending"] = entries.into();
    if !closed.is_empty() {
        output.json["closed"] = to_json(&closed);
        output.text.extend(closed.iter().map(|change| format!("\nnote: {change}")));
    }
    if places.read.iter().filter_map(|place| place.document().tenant()).any(|tenant| approval::is_required(tenant)) {
        output.text.push_str("\nmachines that wait for approval are not proposals; see `keymesh inbox`");
    }
    Ok(output)
}
