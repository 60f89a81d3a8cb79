//! `keymesh version`: the version of this program, and of the formats that it reads and writes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use keymesh_admin::text::Render;
use keymesh_admin::text::view::{Detail, View};
use keymesh_manual::version;
use keymesh_server::config;
use keymesh_server::disk::redb_store;
use keymesh_wire::suite::LEVEL;
use serde::Serialize;

use crate::output::Output;

/// The formats: statements and protocols (`level`), `node.toml`, and a node's store.
const FORMATS: [(&str, u64); 3] =
    [("level", LEVEL.0 as u64), ("configuration", config::VERSION), ("store", redb_store::SCHEMA)];

/// The text of `keymesh --version`.
pub(crate) static LONG: LazyLock<String> = LazyLock::new(|| version::long(&FORMATS));

/// Returns the version of this program.
pub fn show() -> Output {
    let report =
        ProgramVersion { version: version::NUMBER, commit: version::commit(), formats: BTreeMap::from(FORMATS) };
    Output::of(&report, Detail::Summary)
}

/// The result of `keymesh version`.
#[derive(Debug, Serialize)]
struct ProgramVersion {
    version: &'static str,
    /// The commit; `null` if the build did not name it.
    commit: Option<&'static str>,
    formats: BTreeMap<&'static str, u64>,
}

impl Render for ProgramVersion {
    fn text(&self, _: &View) -> String {
        format!("keymesh {}", LONG.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn scripts_can_read_the_version() {
        let formats = BTreeMap::from([("level", 3), ("configuration", 1), ("store", 1)]);
        assert_json_matches("version", &ProgramVersion { version: "0.1.0", commit: Some("51f0a2c4d3e1"), formats });
    }
}
