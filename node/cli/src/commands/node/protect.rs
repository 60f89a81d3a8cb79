//! `keymesh node protect`: encrypts the key file of a node, or shows how it is encrypted.

use std::io;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::{Door, Env};
use keymesh_admin::session::saved::absolute;
use keymesh_admin::session::snapshot::Source;
use keymesh_admin::text::view::Detail;
use keymesh_client::passphrase_input::from_descriptor;
use keymesh_client::recovery;
use keymesh_client::system::randomness;
use keymesh_server::config::Config;
use keymesh_server::keyfile;
use keymesh_server::node_key::{self, NewProtection, NodeKeyError, Protection, SecretSource, TokenKey};
use keymesh_wire::secret::SecretBytes;

use super::key_access::{self, AsOwner};
use crate::commands::node::report::KeyProtection;
use crate::input::confirm::is_asked;
use crate::input::new_passphrase::{self, ensure_long};
use crate::node_error::failed;
use crate::output::Output;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh node protect --config /var/lib/keymesh/node/node.toml --with tpm
  keymesh node protect --config n1/node.toml --show
  keymesh node protect --config n1/node.toml --with passphrase       # asks for a new passphrase
  keymesh node protect --config n1/node.toml --with passphrase --passphrase-file n1.passphrase
  keymesh node protect --config n1/node.toml --with credential --credential n1.unlock \\
      --passphrase-fd 0 < secret
  keymesh node protect --config n1/node.toml --with pkcs11 --token hsm \\
      --module /usr/lib/softhsm/libsofthsm2.so --pin-file /etc/keymesh/n1.pin
  keymesh node protect --config n1/node.toml --remove

A passphrase needs at least 12 characters; `openssl rand -base64 24` creates a good one.
Run it as root, or as the user who owns the key file. Only that user may be able to read the file with the passphrase or PIN. The node
can continue to run, and uses the new protection from its next start.")]
pub(crate) struct Protect {
    /// Read this node configuration
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Encrypt the key file with this
    #[arg(long, value_name = "METHOD", required_unless_present_any = ["show", "remove"])]
    with: Option<Method>,
    /// Show the current protection without changing it
    #[arg(long, conflicts_with = "with")]
    show: bool,
    /// Remove the protection, so that everyone who can read the key file can use it
    #[arg(long, conflicts_with_all = ["with", "show"])]
    remove: bool,
    #[command(flatten)]
    secret: SecretArgs,
    /// Read the current passphrase or PIN from this file descriptor, if it is not where the last command saved it
    #[arg(long, value_name = "N")]
    current_passphrase_fd: Option<RawFd>,
}

/// The ways to protect a key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Method {
    /// This machine's TPM; needs root
    Tpm,
    /// A passphrase
    Passphrase,
    /// A systemd credential, which the TPM can encrypt
    Credential,
    /// A secret key in a PKCS#11 token, such as an HSM
    #[value(name = "pkcs11")]
    Pkcs11,
}

/// The passphrase, credential or token of a new protection.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct SecretArgs {
    /// Read the passphrase or PIN from this file, now and at every start
    #[arg(long, value_name = "FILE", visible_alias = "pin-file")]
    passphrase_file: Option<PathBuf>,
    /// Read the passphrase or PIN from this systemd credential at every start
    #[arg(long, value_name = "NAME", conflicts_with = "passphrase_file", value_parser = credential_name)]
    credential: Option<String>,
    /// Read the passphrase or PIN from this file descriptor now; if its place at every start is not given, `keymesh run`
    /// needs this option, too
    #[arg(long, value_name = "N", visible_alias = "pin-fd")]
    passphrase_fd: Option<RawFd>,
    /// Write a recovery passphrase to this new file. It opens the key if the TPM or token is lost, so move it to another place.
    /// Without it, the command shows one for a TPM, and at a terminal also for a credential or token
    #[arg(long, value_name = "FILE")]
    recovery_file: Option<PathBuf>,
    /// Use this PKCS#11 module
    #[arg(long, value_name = "FILE")]
    module: Option<PathBuf>,
    /// Use the token with this label
    #[arg(long, value_name = "LABEL")]
    token: Option<String>,
    /// Use the token's secret key with this label, or generate it [default: keymesh- and the node's name]
    #[arg(long, value_name = "LABEL")]
    token_key: Option<String>,
}

/// The passphrase or PIN of an existing key file.
#[derive(Debug, Default, Args)]
pub(crate) struct PassphraseArgs {
    /// Read the passphrase or PIN of the node's key from this file descriptor, if it is not where `keymesh node protect`
    /// saved it
    #[arg(long, value_name = "N", visible_alias = "pin-fd")]
    pub passphrase_fd: Option<RawFd>,
}

impl PassphraseArgs {
    /// Reads the passphrase or PIN, if the user passes one.
    pub fn read(&self) -> Result<Option<SecretBytes>, AdminError> {
        read_given(self.passphrase_fd)
    }

    /// Returns a source that reads only the node with this configuration, with the node's own key.
    pub(crate) fn own_node<'e>(&self, env: &'e Env, config: &Path) -> Result<Source<'e>, AdminError> {
        let secret = self.read()?;
        let config = Config::load(config).map_err(failed)?;
        let identity = key_access::open(&config.key_file, secret)?.identity;
        let door = Door { address: config.local_door(), node: Some(identity.principal()), name: config.name };
        Ok(Source::own_node(env, config.mesh, door, identity))
    }
}

fn read_given(descriptor: Option<RawFd>) -> Result<Option<SecretBytes>, AdminError> {
    descriptor.map(from_descriptor).transpose().map_err(|error| failed(NodeKeyError::from(error)))
}

fn credential_name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.starts_with('.') || text.contains('/') {
        return Err("write the credential's name as in `LoadCredentialEncrypted=NAME`".to_owned());
    }
    Ok(text.to_owned())
}

impl SecretArgs {
    pub(crate) fn recovery_file(&self) -> Option<&Path> {
        self.recovery_file.as_deref()
    }

    /// Returns true if the flags name no other secret.
    pub(crate) fn suits_tpm(&self) -> bool {
        *self == Self { recovery_file: self.recovery_file.clone(), ..Self::default() }
    }

    /// Returns the protection that these flags describe for the key of `node`, with its passphrase or PIN. Asks for a new
    /// passphrase if none is given.
    pub fn read(&self, env: &Env, method: Method, node: &str) -> Result<NewProtection, AdminError> {
        if method == Method::Tpm {
            return match self.suits_tpm() {
                true => self.with_recovery(
                    env,
                    method,
                    NewProtection::by_tpm().map_err(|error| failed(error).hint(OTHER_METHODS))?,
                ),
                false => {
                    Err(AdminError::usage("a TPM needs no passphrase, credential or token; leave these options out"))
                }
            };
        }
        if method == Method::Credential && self.credential.is_none() {
            return Err(AdminError::usage("--with credential needs the credential's name (--credential NAME)"));
        }
        if method != Method::Pkcs11 && (&self.module, &self.token, &self.token_key) != (&None, &None, &None) {
            return Err(AdminError::usage("--module, --token and --token-key belong to --with pkcs11"));
        }
        let from = match (&self.passphrase_file, &self.credential, self.passphrase_fd) {
            (Some(file), _, _) => SecretSource::File(absolute(file)?),
            (None, Some(name), _) => SecretSource::Credential(name.clone()),
            (None, None, Some(_)) => SecretSource::Descriptor,
            (None, None, None) if method == Method::Passphrase && is_asked(env) => {
                let protection = Protection::passphrase(SecretSource::Descriptor);
                return self.with_recovery(env, method, NewProtection::new(protection, new_passphrase::ask()?));
            }
            (None, None, None) => {
                return Err(AdminError::usage(
                    "pass the passphrase or PIN with --passphrase-file, --credential or --passphrase-fd",
                ));
            }
        };
        let secret = match read_given(self.passphrase_fd)? {
            Some(secret) => secret,
            None => from.read().map_err(failed)?,
        };
        let protection = match method {
            Method::Passphrase | Method::Credential | Method::Tpm => {
                ensure_long(&secret)?;
                Protection::passphrase(from)
            }
            Method::Pkcs11 => {
                let (Some(module), Some(token)) = (&self.module, &self.token) else {
                    return Err(AdminError::usage("--with pkcs11 needs --module FILE and --token LABEL"));
                };
                let key = self.token_key.clone().unwrap_or_else(|| format!("keymesh-{node}"));
                let key = TokenKey { module: absolute(module)?, token: token.clone(), key };
                Protection::Pkcs11 { key, pin: from }
            }
        };
        self.with_recovery(env, method, NewProtection::new(protection, secret))
    }

    /// Adds a recovery passphrase if the user wants one, or needs one because the machine can lose its protection.
    fn with_recovery(&self, env: &Env, method: Method, new: NewProtection) -> Result<NewProtection, AdminError> {
        let is_needed = method == Method::Tpm || method != Method::Passphrase && is_asked(env);
        if self.recovery_file.is_none() && !is_needed {
            return Ok(new);
        }
        let passphrase = recovery::Passphrase::random(&mut randomness());
        match &self.recovery_file {
            Some(file) => keyfile::create_with(file, &[passphrase.expose_secret(), b"\n"].concat())?,
            None => show(&passphrase, is_asked(env))?,
        }
        Ok(NewProtection { recovery: Some(passphrase), ..new })
    }
}

const OTHER_METHODS: &str = "for an HSM or a passphrase in a file, see `keymesh node protect --help`";

/// Shows a recovery passphrase. Writes it directly, because other output is copied in memory. A script may parse the standard output.
fn show(passphrase: &recovery::Passphrase, is_asked: bool) -> Result<(), AdminError> {
    let text =
        b"Recovery passphrase, which opens the key if the TPM or token is lost. Keep it outside of this machine:\n\n  ";
    let mut out: Box<dyn io::Write> = if is_asked { Box::new(io::stdout()) } else { Box::new(io::stderr()) };
    let shown = [&text[..], passphrase.expose_secret(), b"\n\n"].iter().try_for_each(|part| out.write_all(part));
    shown
        .and_then(|()| out.flush())
        .map_err(|source| AdminError::file("the output", "show the recovery passphrase on", source))
}

/// Changes, removes or shows the protection.
pub fn run(env: &Env, protect: &Protect) -> Result<Output, AdminError> {
    let config = Config::load(&protect.config).map_err(failed)?;
    let path = &config.key_file;
    let present = key_access::protection(path)?;
    let current = match (read_given(protect.current_passphrase_fd)?, present.as_ref().and_then(Protection::source)) {
        _ if protect.show => None,
        // Ask for it before the new one.
        (None, Some(typed @ SecretSource::Descriptor)) if is_asked(env) => Some(typed.read().map_err(failed)?),
        (None, _) => key_access::unsealed(path)?,
        (given, _) => given,
    };
    let mut owner = AsOwner::of(path);
    if !protect.show {
        // Report a wrong passphrase before asking for a new one.
        node_key::open(path, current.as_ref()).map_err(failed)?;
    }
    let new = match protect.with {
        Some(Method::Tpm) => {
            drop(owner);
            let new = protect.secret.read(env, Method::Tpm, &config.name)?;
            owner = AsOwner::of(path);
            Some(new)
        }
        Some(method) => Some(protect.secret.read(env, method, &config.name)?),
        None if protect.remove && present.is_some() => {
            Some(NewProtection::new(Protection::Unprotected, SecretBytes::from_vec(Vec::new())))
        }
        None => None,
    };
    if let Some(new) = &new {
        node_key::protect(path, current.as_ref(), new).map_err(failed)?;
    }
    let (node, protection) = node_key::inspect(path).map_err(failed)?;
    let has_recovery = node_key::has_recovery(path).map_err(failed)?;
    drop(owner);
    let report = KeyProtection::new(node, path, protection, has_recovery, new.is_some());
    let (mut output, notes) = (Output::of(&report, Detail::Summary), report.notes());
    if !notes.is_empty() {
        output.json["notes"] = notes.into();
    }
    Ok(output)
}
