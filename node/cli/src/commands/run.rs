//! `keymesh run`: runs a node.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::text::Render;
use keymesh_admin::text::view::{Detail, View};
use keymesh_server::config::Config;
use serde::Serialize;

use crate::commands::node::protect::PassphraseArgs;
use crate::node_error::{ensure_linux, failed};
use crate::output::Output;

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  keymesh run --config /var/lib/keymesh/node/node.toml

Runs until it receives SIGTERM or SIGINT. After a restart, the node needs no manual step.")]
pub(crate) struct Run {
    /// Read the node's configuration, as written by `keymesh node init`, from FILE
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

pub fn run(run: &Run) -> Result<Output, AdminError> {
    ensure_linux()?;
    let config = Config::load(&run.config).map_err(failed)?;
    let report = StoppedNode { stopped: config.name.clone() };
    keymesh_server::runtime::run(config, run.passphrase.passphrase_fd).map_err(failed)?;
    Ok(Output::of(&report, Detail::Summary))
}

/// The result of `keymesh run`.
#[derive(Debug, Serialize)]
struct StoppedNode {
    /// The node's name.
    stopped: String,
}

impl Render for StoppedNode {
    fn text(&self, _: &View) -> String {
        format!("node {} stopped", self.stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_stopped_node() {
        assert_matches("run", &StoppedNode { stopped: "n1".into() });
    }
}
