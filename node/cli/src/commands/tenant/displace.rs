//! `keymesh tenant displace`.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::tenant::displace;

use crate::input::confirm::apply;
use crate::output::Output;

/// The node to displace.
#[derive(Debug, Args)]
pub(crate) struct Displace {
    /// Node, by name or id
    #[arg(value_name = "NODE")]
    who: String,
    /// Displace it even if keys cannot be opened without its share, for example because it was stolen
    #[arg(long)]
    force: bool,
}

pub fn run(env: &Env, command: &Displace) -> Result<Output, AdminError> {
    apply(env, displace::propose(env, &command.who, command.force)?)
}
