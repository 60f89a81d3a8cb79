//! `keymesh.toml`: the fields of `node.toml`, and those that only the appliance has.

use std::collections::BTreeMap;

use keymesh_wire::toml_file;
use toml::{Table, Value};

use crate::network::Network;

/// Fields of `node.toml` that the appliance sets itself, or that have no use in it.
const UNSUPPORTED: [&str; 5] = ["data_dir", "key_file", "mesh", "hardware", "testing"];

/// The configuration of an appliance.
#[cfg_attr(test, derive(Debug))]
pub struct ApplianceConfig {
    /// The genesis of the mesh as base64 text. Only the first start needs it.
    pub genesis: Option<String>,
    /// The version of the image to keep; `None` means the newest.
    pub image: Option<String>,
    pub network: Network,
    /// The contents of cards, credentials and certificates, by their names.
    pub files: BTreeMap<String, String>,
    /// The fields of `node.toml`.
    node: Table,
}

impl ApplianceConfig {
    /// Checks a configuration, except the node's fields, which the node checks.
    ///
    /// # Errors
    /// The problem, with the field.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut node: Table = toml_file::parse_released(text)?;
        if let Some(field) = UNSUPPORTED.iter().find(|field| node.contains_key(**field)) {
            return Err(format!("remove the field `{field}`, which has no use in the appliance"));
        }
        let genesis = take_text(&mut node, "genesis", "the content of mesh.genesis as base64")?;
        let image = take_text(&mut node, "image", "a version of the appliance, such as \"0.2.0\"")?;
        if image.as_deref().is_some_and(|version| !is_version(version)) {
            return Err("`image` must be a version of the appliance, such as \"0.2.0\"".to_owned());
        }
        let network = match node.remove("network") {
            Some(section) => {
                let is_table = section.is_table();
                let network = section.try_into().map_err(|error| format!("[network]: {error}"));
                let network = network.and_then(|network: Network| network.check().map(|()| network));
                network.map_err(|problem| if is_table { problem } else { "[network]: expected a table".to_owned() })?
            }
            None => Network::default(),
        };
        Ok(Self { genesis, image, network, files: take_files(&mut node)?, node })
    }

    /// Returns the content of `node.toml` for a node of this mesh.
    pub fn node_toml(&self, mesh: &str) -> String {
        let mut node = self.node.clone();
        for (field, value) in [("data_dir", "data"), ("key_file", "node.key"), ("mesh", mesh)] {
            node.insert(field.to_owned(), Value::String(value.to_owned()));
        }
        // A table that was read from TOML can be written as TOML.
        let fields = toml::to_string(&Value::Table(node)).unwrap_or_default();
        format!("# The appliance writes this file from keymesh.toml.\n{fields}")
    }
}

fn take_text(table: &mut Table, field: &str, expected: &str) -> Result<Option<String>, String> {
    match table.remove(field) {
        Some(Value::String(text)) => Ok(Some(text)),
        Some(_) => Err(format!("`{field}` must be a text: {expected}")),
        None => Ok(None),
    }
}

fn take_files(table: &mut Table) -> Result<BTreeMap<String, String>, String> {
    let Some(section) = table.remove("files") else { return Ok(BTreeMap::new()) };
    // The library's error could quote credentials.
    let files: BTreeMap<String, String> = section
        .try_into()
        .map_err(|_| "[files]: expected a name in quotes and a text, as in \"safe.holder\" = '''…'''")?;
    let is_valid = |name: &String| {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        is_plain && (1..=100).contains(&name.len()) && !name.starts_with('.')
    };
    match files.keys().all(is_valid) {
        true => Ok(files),
        false => {
            Err("[files]: a name has at most 100 letters, digits and `-_.`, and does not start with a dot".to_owned())
        }
    }
}

/// Returns true for a version as `appliance/build` accepts it.
fn is_version(text: &str) -> bool {
    let is_valid = |letter: u8| letter.is_ascii_alphanumeric() || b".~^-".contains(&letter);
    (1..=32).contains(&text.len()) && text.bytes().all(is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
        #cloud-config
        version = 1
        name = "n1"
        zone = "own/hall-1"
        genesis = "AAAA"
        image = "0.2.0"

        [listen]
        mesh = "10.0.0.1:7400"
        door = "10.0.0.1:7401"

        [network]
        addresses = ["10.0.0.1/24"]

        [files]
        "aws.env" = "secret"
    "#;

    #[test]
    fn the_nodes_fields_become_its_configuration() {
        let config = ApplianceConfig::parse(TEXT).expect("valid");
        assert_eq!((config.genesis.as_deref(), config.image.as_deref()), (Some("AAAA"), Some("0.2.0")));
        let node: Table = toml::from_str(&config.node_toml("mesh_00")).expect("TOML");
        assert_eq!(node["mesh"].as_str(), Some("mesh_00"));
        assert_eq!(node["listen"]["door"].as_str(), Some("10.0.0.1:7401"));
        assert_eq!(node["version"].as_integer(), Some(1));
        assert_eq!(config.files["aws.env"], "secret");
        for field in ["genesis", "image", "network", "files"] {
            assert!(!node.contains_key(field), "{field}");
        }
    }

    #[test]
    fn an_error_names_the_field() {
        for (text, expected) in [
            ("data_dir = \"/tmp\"", "`data_dir`"),
            ("[testing]\nallow_faults = true", "`testing`"),
            ("genesis = 3", "`genesis`"),
            ("image = \"0.2*\\ntimeout 9\"", "`image`"),
            ("[network]\naddress = \"10.0.0.1/24\"", "`address`"),
            ("network = [1]", "[network]: expected a table"),
            ("network = [\"10.0.0.1/24\"]", "[network]: expected a table"),
            ("network = 1987-06-05", "[network]: expected a table"),
            ("[files]\naws.env = 'a'", "in quotes"),
            ("[files]\n'../node.key' = 'a'", "[files]: a name"),
            ("name = ", "line 1"),
        ] {
            let error = ApplianceConfig::parse(text).expect_err("refused");
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn an_error_quotes_nothing_of_other_user_data() {
        let error = ApplianceConfig::parse("#cloud-config\npassword: SECRET\n").expect_err("no TOML");
        assert!(error.contains("line 2") && !error.contains("SECRET"), "{error}");
    }
}
