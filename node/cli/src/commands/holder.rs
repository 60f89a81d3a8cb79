//! `keymesh holder`: the keys of recovery holders, and their answers to requests.

mod open;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::holder;
use keymesh_admin::session::env::Env;
use keymesh_client::holder::HolderSecret;
use keymesh_client::known_history::Fingerprint;

use crate::input::confirm::Consent;
use crate::input::confirm::is_asked;
use crate::input::holder::{StoredKey, first_passphrase, read_secret, read_stored, unlock};
use crate::input::new_passphrase;
use crate::output::Output;

/// Number of times that a holder can type the copy of a new key.
const ATTEMPTS: usize = 3;

/// Manage the keys of recovery holders.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a recovery holder's key, and the public card NAME.holder for the admins
    #[command(after_help = "\
Examples:
  keymesh holder new ann                        # shows the key once, to write it down
  keymesh holder new ann --out ann.holder-key --passphrase

The key opens backups and, together with those of other holders, recovers roots. Nothing can revoke its access to existing
backups and shares, so keep it offline and locked away. Typing errors in a written key are detected.")]
    New {
        /// The holder's name, as admins will see it
        name: String,
        /// Write the key to this new file, readable only by you, instead of showing it; the card is next to it
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Ask for a passphrase that encrypts the file
        #[arg(long, requires = "out")]
        passphrase: bool,
    },
    /// Set, change or remove the passphrase of a holder's key file; the key does not change
    #[command(after_help = "\
Examples:
  keymesh holder protect ann.holder-key
  keymesh holder protect ann.holder-key --remove

Commands ask for the passphrase at the terminal, or read it from the file that KEYMESH_HOLDER_PASSPHRASE_FILE names. A
forgotten passphrase is a lost key.")]
    Protect {
        /// The holder's key file, which is replaced
        #[arg(value_name = "KEYFILE")]
        file: PathBuf,
        /// Store the key without a passphrase
        #[arg(long)]
        remove: bool,
    },
    /// Show a holder's card with its fingerprint, or check that a key belongs to it
    #[command(after_help = "\
Examples:
  keymesh holder show ann.holder
  keymesh holder show ann.holder --holder -      # checks the key on standard input
  keymesh holder show ann.holder --check         # asks for the written key

An admin who received a card compares the fingerprint with its holder, for example by telephone.")]
    Show {
        /// The holder's card, NAME.holder
        #[arg(value_name = "CARD")]
        card: PathBuf,
        /// Check the key in this file, or - for standard input
        #[arg(long, alias = "key", value_name = "FILE")]
        holder: Option<PathBuf>,
        /// Ask for the written key and check it
        #[arg(long, conflicts_with = "holder")]
        check: bool,
    },
    /// Add the key that protects against quantum computers to a card of an earlier version
    #[command(after_help = "\
Examples:
  keymesh holder upgrade ann.holder                            # asks for the written key
  keymesh holder upgrade ann.holder --holder ann.holder-key

The holder's key stays the same, and still opens earlier backups. The card gets a new fingerprint.")]
    Upgrade {
        /// The holder's card, NAME.holder, which is replaced
        #[arg(value_name = "CARD")]
        card: PathBuf,
        /// Read the holder's key from this file, or - for standard input
        #[arg(long, value_name = "FILE")]
        holder: Option<PathBuf>,
    },
    /// Answer an admin's request with a holder's key; works offline
    #[command(after_help = "\
Examples:
  keymesh holder open drill.request                            # asks for the written key
  keymesh holder open recover.request --holder ann.holder-key

Take the request to a machine without a network, and only the answer back. The answer is not secret.")]
    Open(open::Open),
    /// Compare the admins in a request with a holder's list, or accept them; works offline
    #[command(after_help = "\
Examples:
  keymesh holder confirm drill.request --admins ann.admins
  keymesh holder confirm drill.request --admins ann.admins --fingerprint 51f0-9c2e-77ab-03d4-e816-4b5a-c09f-2d31

Ask two admins for the fingerprint, for example by telephone. `keymesh tenant confirm` shows it to them. Never use one that
came with the request.")]
    Confirm {
        /// The request, as `keymesh root drill` or `keymesh root recover` wrote it
        #[arg(value_name = "REQUEST")]
        request: PathBuf,
        /// Use the list of admins in this file, which `holder open` keeps next to the key
        #[arg(long, value_name = "FILE")]
        admins: PathBuf,
        /// Replace the list by the request's admins, if they have this fingerprint
        #[arg(long)]
        fingerprint: Option<Fingerprint>,
        #[command(flatten)]
        consent: Consent,
    },
}

pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::New { name, out: Some(out), passphrase: true } => {
            Ok(Output::summary(&holder::create_protected(env, &name, &out, first_passphrase)?))
        }
        Command::New { name, out, .. } => create(env, &name, out.as_deref()),
        Command::Protect { file, remove } => protect(env, &file, remove),
        Command::Show { card, holder, check } => {
            let secret = || (holder.is_some() || check).then(|| read_secret(holder.as_deref())).transpose();
            Ok(Output::summary(&holder::show(&card, secret)?))
        }
        Command::Upgrade { card, holder } => {
            Ok(Output::summary(&holder::upgrade(&card, || read_secret(holder.as_deref()))?))
        }
        Command::Open(open) => open::run(env, open),
        Command::Confirm { request, admins, fingerprint, consent } => {
            consent.apply(env, holder::confirm::confirm(&request, &admins, fingerprint)?)
        }
    }
}

/// Creates a holder's key in the file `out`, or shows it.
pub fn create(env: &Env, name: &str, out: Option<&Path>) -> Result<Output, AdminError> {
    let show = |secret: &HolderSecret| {
        print(secret).map_err(|source| AdminError::file("standard output", "show the key on", source))?;
        if is_asked(env) { check_copy(env, secret) } else { Ok(()) }
    };
    Ok(Output::summary(&holder::create(env, name, out, show)?))
}

fn protect(env: &Env, file: &Path, remove: bool) -> Result<Output, AdminError> {
    if file == Path::new("-") || (file.exists() && !file.is_file()) {
        return Err(AdminError::usage(format!("{} is not a file", file.display())).hint("name the holder's key file"));
    }
    let (secret, passphrase) = match read_stored(Some(file))? {
        StoredKey::Plain(secret) => (secret, (!remove).then(first_passphrase)),
        // The environment can only name the old passphrase.
        StoredKey::Protected(key) => (unlock(&key, file)?, (!remove).then(new_passphrase::ask)),
    };
    Ok(Output::summary(&holder::protect(env, file, &secret, passphrase.transpose()?.as_ref())?))
}

/// Has the holder type the key, because a wrong copy would otherwise be noticed in a disaster.
fn check_copy(env: &Env, secret: &HolderSecret) -> Result<(), AdminError> {
    env.progress("Write this key on paper. Then type it from that paper, to check your copy.");
    for _ in 0..ATTEMPTS {
        match read_secret(None) {
            Ok(copy) if copy.to_text().ct_eq(&secret.to_text()) => return Ok(()),
            Ok(_) => env.progress("That is another key."),
            Err(error) => env.progress(error),
        }
    }
    Err(AdminError::usage("your copy is wrong, so there is no card for this key")
        .hint("destroy the paper, and repeat the command"))
}

/// Shows a key. Writes it directly, because other output is copied in memory.
fn print(secret: &HolderSecret) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(secret.to_text().expose_secret())?;
    stdout.write_all(b"\n\n")?;
    stdout.flush()
}
