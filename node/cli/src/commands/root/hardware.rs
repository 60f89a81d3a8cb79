//! Hardware terms of roots: keys in hardware security modules without which a root opens nothing. A preview.

use std::path::PathBuf;

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::hardware_key;
use keymesh_wire::body::HardwareTerm;
use keymesh_wire::name::new_name;

/// Show hardware terms.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the hardware terms of roots, and the nodes that can use their keys (preview)
    #[command(after_help = "\
Examples:
  keymesh root hardware show --tenant acme
  keymesh root hardware show --json

Nothing under such a root opens without the token. The key is shown as a compressed point; compare it with
`openssl ec -pubin -in bank.pem -conv_form compressed -text`.")]
    Show,
}

/// The name of a new hardware term, and the file with its public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TermFile {
    name: String,
    path: PathBuf,
}

/// Parses `NAME=PUBLIC.pem`.
pub(crate) fn term_file(text: &str) -> Result<TermFile, String> {
    let parts = text.split_once('=').filter(|(_, path)| !path.is_empty());
    let (name, path) = parts.ok_or("write a name and the file with the public key, such as bank=bank.pem")?;
    Ok(TermFile { name: new_name(name).map_err(|error| error.to_string())?, path: path.into() })
}

/// Reads the public keys. The terms are in the order of their names, so that equal proposals of several admins are equal.
pub(crate) fn read_terms(files: &[TermFile]) -> Result<Vec<HardwareTerm>, AdminError> {
    let term = |file: &TermFile| -> Result<HardwareTerm, AdminError> {
        Ok(HardwareTerm { name: file.name.clone(), key: hardware_key::read(&file.path)?.to_bytes().to_vec() })
    };
    let mut terms = files.iter().map(term).collect::<Result<Vec<_>, _>>()?;
    terms.sort();
    Ok(terms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_needs_a_valid_name_and_a_file() {
        let bank = TermFile { name: "bank".to_owned(), path: "a=b.pem".into() };
        assert_eq!(term_file("bank=a=b.pem"), Ok(bank));
        for wrong in ["bank", "bank=", "=b.pem", "a bank=b.pem"] {
            assert!(term_file(wrong).is_err(), "{wrong}");
        }
    }
}
