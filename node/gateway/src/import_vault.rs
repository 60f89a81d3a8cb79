//! The command `import-vault`: its flags, tokens and output.

use std::env;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use keymesh_gateway::vault::importer::{Address, Entry, Import, ImportError, PAUSES, Server};
use keymesh_wire::carried::CarriedText;
use keymesh_wire::printable::printable;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::text;

/// The largest file with a token.
const TOKEN_FILE_BYTES: usize = 16 * 1024;

pub const HELP: &str = "\
Exit status:
  0  everything is copied and equal; with --dry-run, nothing stands in the way
  1  some secrets or keys differ or cannot be copied; the output names them
  2  a flag, a file, a mount or the client's rights do not fit
  4  a server does not answer, or the hourly limit is used up; repeat the command
  5  any other error

Example:
  keymesh-gateway import-vault secret --only shop/ --dry-run \\
    --from https://vault.example.com:8200 --from-token-file ~/.vault-token \\
    --to https://keys.example.com:8200 --to-token-file shop.env --to-ca ca.pem

The command changes nothing in Vault, replaces nothing at the gateway, and can be repeated. It reads no gateway.toml.";

#[derive(Debug, Args)]
pub struct ImportVault {
    /// Copy this mount of Vault, which has the engine kv or transit
    mount: String,
    /// Read from the Vault server at this address
    #[arg(long, value_name = "URL")]
    from: Address,
    /// Read Vault's token from this file [default: the variable KEYMESH_FROM_TOKEN]
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// Verify Vault's certificate with these authorities [default: those of the system]
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// Use this namespace of Vault
    #[arg(long, value_name = "NAME")]
    from_namespace: Option<String>,
    /// Write to the gateway at this address
    #[arg(long, value_name = "URL")]
    to: Address,
    /// Read the client's token from this file, such as that of `keymesh client add` [default: the variable KEYMESH_TO_TOKEN]
    #[arg(long, value_name = "FILE")]
    to_token_file: Option<PathBuf>,
    /// Verify the gateway's certificate with these authorities [default: those of the system]
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
    /// Give the mount another name at the gateway
    #[arg(long, value_name = "MOUNT")]
    to_mount: Option<String>,
    /// Copy only this secret or key, or this directory if the name ends with a slash; repeat it for several
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    only: Vec<String>,
    /// Compare, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl ImportVault {
    pub fn run(self) -> ExitCode {
        let hardening = keymesh_wire::hardening::harden();
        crate::start_log(tracing::Level::WARN);
        if !hardening.is_complete() {
            tracing::warn!("this process is not fully protected: {hardening}");
        }
        let is_json = self.json;
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return crate::fail(5, &error),
        };
        let progress = |number: usize, total: usize, entry: &Entry| {
            // The import continues without a reader.
            let _ = writeln!(io::stderr(), "[{number}/{total}] {} {}", entry.status, printable(&entry.name));
        };
        let report = match self.into_import().and_then(|import| runtime.block_on(import.run(progress))) {
            Ok(report) => report,
            Err(error) => {
                let status = match error {
                    ImportError::Unsupported(_) | ImportError::Differs(_) => 2,
                    ImportError::Unavailable(_) | ImportError::Throttled => 4,
                    ImportError::Failed(_) => 5,
                };
                return crate::fail(status, &io::Error::other(printable(&error.to_string())));
            }
        };
        let printed = match is_json.then(|| serde_json::to_string_pretty(&report)) {
            Some(Ok(json)) => crate::print(&format!("{json}\n")),
            Some(Err(error)) => crate::fail(5, &error),
            None => crate::print(&report.to_string()),
        };
        match (&report.stopped, report.has_problems()) {
            (Some(_), _) => ExitCode::from(4),
            (None, true) => ExitCode::from(1),
            (None, false) => printed,
        }
    }

    fn into_import(self) -> Result<Import, ImportError> {
        // `VAULT_TOKEN` could be meant for either server, and the other one must not see it.
        let from_token = token(self.from_token_file.as_deref(), "--from-token-file", "KEYMESH_FROM_TOKEN")?;
        let to_token = token(self.to_token_file.as_deref(), "--to-token-file", "KEYMESH_TO_TOKEN")?;
        Ok(Import {
            vault: Server::vault(self.from, self.from_ca.as_deref(), &from_token, self.from_namespace.as_deref())?,
            gateway: Server::gateway(self.to, self.to_ca.as_deref(), &to_token)?,
            to_mount: self.to_mount.as_ref().unwrap_or(&self.mount).trim_matches('/').to_owned(),
            from_mount: self.mount.trim_matches('/').to_owned(),
            only: self.only,
            is_dry_run: self.dry_run,
            pauses: &PAUSES,
        })
    }
}

/// Returns the token in a file, or else in a variable.
fn token(file: Option<&Path>, flag: &str, variable: &str) -> Result<SecretBytes, ImportError> {
    let content = match (file, env::var_os(variable)) {
        (Some(file), _) => text::read_bytes(file, TOKEN_FILE_BYTES).map_err(|error| error.to_string()),
        (None, Some(value)) => Ok(value.into_vec()),
        (None, None) => Err(format!("a token is missing; pass {flag}, or set {variable}")),
    };
    let content = SecretBytes::from_vec(content.map_err(ImportError::Unsupported)?);
    let carried = CarriedText::decode(content.expose_secret())
        .map_err(|error| ImportError::Unsupported(format!("{flag}: {error}")))?;
    let assigned =
        carried.expose_str().lines().find_map(|line| line.trim_start_matches("export ").strip_prefix("VAULT_TOKEN="));
    let token = text::trim_copied(assigned.unwrap_or(carried.expose_str())).as_bytes();
    if token.is_empty() || !token.iter().all(u8::is_ascii_graphic) {
        let place = file.map_or_else(|| variable.to_owned(), |file| file.display().to_string());
        return Err(ImportError::Unsupported(format!(
            "{place} must contain only a token, or a line `VAULT_TOKEN=…` as from `keymesh client add --token`"
        )));
    }
    Ok(SecretBytes::copy_of(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_shells_and_editors_save_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("token");
        for content in [
            "hvs.a\n",
            "\u{feff}hvs.a\r\n",
            "VAULT_TOKEN=\"hvs.a\"\n",
            "VAULT_ADDR=x\r\nexport VAULT_TOKEN='hvs.a'\r\n",
        ] {
            std::fs::write(&file, content).expect("written");
            assert_eq!(token(Some(&file), "--from-token-file", "UNSET").expect(content).expose_secret(), b"hvs.a");
        }
    }
}
