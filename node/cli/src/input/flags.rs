//! The flags that every command accepts, and the user at the terminal.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::{DoorFlag, Env, Options, User};
use keymesh_admin::session::signer;
use keymesh_admin::text::time::parse_span;
use keymesh_client::passphrase_input::{self, PassphraseError};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::Millis;

use crate::output::advice;

/// Flags that every command accepts. Each has an explicit id, because clap distinguishes them from a command's own
/// arguments by id.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Flags {
    /// Read mesh, nodes, key file and tenant from this context [default: ~/.config/keymesh/context.toml, or
    /// $KEYMESH_CONTEXT]
    #[arg(id = "context-file", long = "context", global = true, value_name = "FILE", help_heading = "Global options")]
    pub context: Option<PathBuf>,
    /// Use this node instead of those in the context: HOST:PORT of its door, with =NODE-ID to pin its key; repeatable
    #[arg(id = "ask-nodes", long = "node", global = true, value_name = "HOST:PORT", help_heading = "Global options")]
    pub nodes: Vec<DoorFlag>,
    /// Sign with this key file
    #[arg(id = "sign-as", long = "as", global = true, value_name = "KEYFILE", help_heading = "Global options")]
    pub key: Option<PathBuf>,
    /// Use this tenant, by name or id
    #[arg(
        id = "about-tenant",
        long = "tenant",
        global = true,
        value_name = "NAME|ID",
        help_heading = "Global options"
    )]
    pub tenant: Option<String>,
    /// Print one JSON value instead of text
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Wait at most this long for a response from a node
    #[arg(long, global = true, value_name = "TIME", default_value = "5s", value_parser = parse_span, help_heading = "Global options")]
    pub timeout: Millis,
}

impl Flags {
    /// Reads the context that the flags name.
    pub fn open(self) -> Result<Env, AdminError> {
        let Self { context, nodes, key, tenant, json, timeout } = self;
        Env::open(Options { context, nodes, key, tenant, json, timeout }, Arc::new(Terminal))
    }
}

/// The user who runs the command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terminal;

impl User for Terminal {
    fn progress(&self, text: &str) {
        // Continue even if standard error was closed.
        let _ = writeln!(io::stderr().lock(), "{}", advice::selected().message(text));
    }

    fn waiting(&self, text: &str) {
        if io::stderr().is_terminal() {
            self.progress(&format!("  {text}"));
        }
    }

    fn passphrase(&self, key_file: &Path, tries: usize) -> Result<SecretBytes, AdminError> {
        let again = if tries == 0 { "" } else { "Wrong. " };
        let typed = passphrase_input::at_terminal(&format!("{again}Passphrase of {}", key_file.display()));
        typed.map_err(|error| match error {
            PassphraseError::NoTerminal => signer::cannot_ask(key_file),
            other => AdminError::usage(other),
        })
    }
}
