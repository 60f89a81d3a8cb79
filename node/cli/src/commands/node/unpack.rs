//! `keymesh node unpack`: converts a node's directory so that an earlier version can use it.

use std::collections::BTreeMap;
use std::path::Path;

use keymesh_admin::error::AdminError;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::{count, list_words, path_text};
use keymesh_admin::text::view::{Detail, View};
use keymesh_mesh::state::assembly::assemble;
use keymesh_server::config::Config;
use keymesh_server::disk::{DataDir, Family, OpenedCiphertexts, Store};
use keymesh_server::node_key;
use keymesh_server::runtime::recover::open_store;
use keymesh_wire::ids::DocumentId;
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;

use super::protect::PassphraseArgs;
use crate::node_error::failed;
use crate::output::Output;

/// Writes each small ciphertext to its own file, decrypts the key file, and names the tenants that 0.1.0 cannot serve.
/// Fails while the node runs.
pub fn run(config: &Path, passphrase: &PassphraseArgs) -> Result<Output, AdminError> {
    let config = Config::load(config).map_err(failed)?;
    let data = DataDir::take(&config.data_dir).map_err(failed)?;
    let mut statements = Vec::new();
    let store = open_store(config.mesh, &data, &mut Vec::new()).map_err(failed)?.store;
    store.for_each(Family::Statements, &[], &mut |record| statements.push(record.value)).map_err(failed)?;
    let beyond = with_final_rights(statements);
    let OpenedCiphertexts { ciphertexts, warnings } = data.ciphertexts().map_err(failed)?;
    let unpacked = ciphertexts.unpack().map_err(failed)?;
    let key_decrypted = node_key::unprotect(&config.key_file, passphrase.read()?.as_ref(), &data).map_err(failed)?;
    let data_dir = path_text(&config.data_dir);
    let report = UnpackedNode { data_dir, unpacked, key_decrypted, warnings, not_served: beyond };
    Ok(Output::of(&report, Detail::Summary))
}

/// The result of `keymesh node unpack`.
#[derive(Debug, Serialize)]
struct UnpackedNode {
    data_dir: String,
    /// The number of ciphertexts that were written to separate files.
    unpacked: usize,
    /// True if the key file was encrypted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    key_decrypted: bool,
    /// Damage that was found in the directory.
    warnings: Vec<String>,
    /// Tenants that 0.1.0 does not support.
    #[serde(rename = "not_served_by_0.1.0")]
    not_served: Vec<String>,
}

impl Render for UnpackedNode {
    fn text(&self, _: &View) -> String {
        let mut lines = vec![format!(
            "{}: {} written to separate files, where 0.1.0 expects them",
            self.data_dir,
            count(self.unpacked, "ciphertext")
        )];
        if self.key_decrypted {
            lines.push("WARNING: the node's key file is no longer encrypted".to_owned());
        }
        if !self.not_served.is_empty() {
            lines.push(format!(
                "WARNING: 0.1.0 cannot serve {}: it does not support final rights. Machines there get no keys from \
                 this node until the newer version runs again",
                list_words(&self.not_served)
            ));
        }
        lines.extend(self.warnings.iter().map(|warning| format!("WARNING: {warning}")));
        lines.join("\n")
    }
}

/// Returns the names of tenants whose rights are final.
fn with_final_rights(envelopes: Vec<Vec<u8>>) -> Vec<String> {
    let mut documents: BTreeMap<DocumentId, Vec<CheckedStatement>> = BTreeMap::new();
    for statement in envelopes.iter().filter_map(|envelope| CheckedStatement::from_own_store(envelope).ok()) {
        documents.entry(statement.document()).or_default().push(statement);
    }
    let name = |statements| {
        let assembled = assemble(statements)?;
        let tenant = assembled.document.tenant()?;
        (tenant.block > 0).then(|| format!("tenant {}", tenant.name))
    };
    documents.into_values().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn an_unpacked_node() {
        let report = UnpackedNode {
            data_dir: "/var/lib/keymesh/n1/data".into(),
            unpacked: 2,
            key_decrypted: false,
            warnings: vec!["erased a damaged ciphertext".into()],
            not_served: vec!["tenant acme".into()],
        };
        assert_matches("node-unpack", &report);
    }
}
