//! `keymesh node hardware`: writes the public key for a hardware term, and generates the key in the token if necessary.

use std::path::PathBuf;

use clap::Args;
use data_encoding::HEXLOWER;
use keymesh_admin::error::AdminError;
use keymesh_admin::generated;
use keymesh_admin::session::hardware_key;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::path_text;
use keymesh_admin::text::view::{Detail, View};
use keymesh_server::config::Config;
use keymesh_server::hardware;
use serde::Serialize;

use crate::node_error::failed;
use crate::output::Output;

/// A key in the HSM next to a node.
#[derive(Debug, Args)]
#[command(after_help = "\
Example, on the node next to the HSM:
  keymesh node hardware --config c1/node.toml --out bank.pem

Then an admin proposes a root that needs the key:
  keymesh root create --custodians n1 n2 n3 --threshold 2 --hardware bank=bank.pem --as ann.key

This reads the section `[hardware]` of node.toml:
  [hardware]
  module = \"/usr/lib/softhsm/libsofthsm2.so\"
  token = \"hsm\"
  key = \"bank\"
  pin_file = \"/etc/keymesh/hsm.pin\"

This is a preview: use it only for tests. Run the command as the user who runs the node. The token generates a key pair if it
has none with this label. The private key never leaves the token, so make backups with the vendor's tools: without the key,
nothing under the root opens.")]
pub(crate) struct Hardware {
    /// Read this node configuration
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Write the public key to this file; a different existing file is kept as FILE.old
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

pub fn run(command: &Hardware) -> Result<Output, AdminError> {
    let config = Config::load(&command.config).map_err(failed)?;
    let Some(place) = &config.hardware else {
        return Err(AdminError::usage(format!("{} has no section `[hardware]`", command.config.display()))
            .hint("`keymesh node hardware --help` shows one"));
    };
    let (key, generated) = hardware::public_key(place, &config.key_file).map_err(failed)?;
    let out = &command.out;
    let failed = |source| AdminError::file(out, "write", source);
    let previous = generated::write(out, &hardware_key::to_pem(&key)).map_err(failed)?;
    let report = PublicKey {
        token: place.key.token.clone(),
        label: place.key.key.clone(),
        key: HEXLOWER.encode(&key.to_bytes()),
        generated,
        public: path_text(out),
        previous: previous.as_deref().map(path_text),
        preview: true,
    };
    Ok(Output::of(&report, Detail::Summary))
}

/// The result of `keymesh node hardware`.
#[derive(Debug, Serialize)]
struct PublicKey {
    token: String,
    /// The label of the key in the token.
    label: String,
    /// The public key on P-256, as a compressed point in hexadecimal.
    key: String,
    /// True if the token generated the key now.
    generated: bool,
    /// The file with the public key.
    public: String,
    /// The file to which a different earlier one was renamed.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<String>,
    preview: bool,
}

impl Render for PublicKey {
    fn text(&self, _: &View) -> String {
        let Self { token, label, key, public, .. } = self;
        let generated = if self.generated { ", which was generated there now" } else { "" };
        let mut lines =
            vec![format!("{public} has the public key of {label} in token {token}{generated}"), format!("  {key}")];
        lines.extend(self.previous.iter().map(|previous| format!("  {previous} is the previous file")));
        lines.push(
            "PREVIEW: use it only for tests. Nothing under a root with this key opens without the token".to_owned(),
        );
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_generated_key() {
        let report = PublicKey {
            token: "hsm".into(),
            label: "bank".into(),
            key: format!("02{}", "5a".repeat(32)),
            generated: true,
            public: "bank.pem".into(),
            previous: None,
            preview: true,
        };
        assert_matches("node-hardware", &report);
    }
}
