//! The configuration, which `keymesh-csi setup` writes.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use keymesh_gateway::vault::connection::Address;
use keymesh_wire::volumes::is_namespace;
use keymesh_wire::{name, text, toml_file};
use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Result};

pub const PATH: &str = "/etc/keymesh/csi.toml";
pub const VERSION: u32 = 1;
/// The ending that turns the path of the driver's socket into that of the proxy's.
pub const SOCKET_ENDING: &str = ".keymesh";

const FILE_BYTES: usize = 64 * 1024;
const MAX_GATEWAYS: usize = 8;
/// The longest path of a Unix socket.
const SOCKET_BYTES: usize = 107;
const PLACEHOLDER: &str = "{namespace}";

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    version: u32,
    /// The driver's name. It is a part of each secret's path.
    pub driver: String,
    pub driver_socket: PathBuf,
    #[serde(default = "usual_kubelet")]
    pub kubelet: PathBuf,
    gateways: Vec<String>,
    /// The file with the gateways' certificate authorities.
    pub authority: PathBuf,
    pub keyring: Keyrings,
    #[serde(default)]
    pub new_disks: NewDisks,
    /// A directory that only the proxy uses, for copies of headers and temporary mounts.
    #[serde(default = "usual_work")]
    pub work: PathBuf,
    pub monitoring: Option<SocketAddr>,
}

/// The content of a disk that was never written to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum NewDisks {
    /// New disks read as zeros
    #[default]
    Zeros,
    /// They can also read as random bytes, as encrypted EBS volumes do
    Random,
}

/// The path of each namespace's keyring, such as `prod/volumes/{namespace}`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Keyrings {
    start: String,
    end: String,
}

impl Keyrings {
    pub fn of(&self, namespace: &str) -> String {
        [&self.start, namespace, &self.end].concat()
    }

    /// Returns true if some namespace has this keyring.
    pub fn contains(&self, keyring: &str) -> bool {
        keyring.strip_prefix(&self.start).and_then(|rest| rest.strip_suffix(&self.end)).is_some_and(is_namespace)
    }
}

impl TryFrom<String> for Keyrings {
    type Error = &'static str;

    fn try_from(text: String) -> std::result::Result<Self, Self::Error> {
        let split = text.split_once(PLACEHOLDER).map(|(start, end)| Self { start: start.into(), end: end.into() });
        let is_path = |path: String| path.contains('/') && path.split('/').all(name::is_valid);
        split
            .filter(|keyrings| is_path(keyrings.of("a")))
            .ok_or("write the path of a keyring with {namespace} in it once, such as prod/volumes/{namespace}")
    }
}

fn usual_kubelet() -> PathBuf {
    "/var/lib/kubelet".into()
}

fn usual_work() -> PathBuf {
    "/run/keymesh-csi".into()
}

impl Config {
    pub fn read(path: &Path) -> Result<Self> {
        let content = text::read(path, FILE_BYTES).map_err(|error| {
            Failure::refused(format!("{error}; pass --config with the csi.toml that `keymesh-csi setup` wrote"))
        })?;
        let config =
            Self::parse(&content).map_err(|error| error.reworded(|text| format!("{}: {text}", path.display())))?;
        Ok(Self { authority: path.with_file_name("").join(&config.authority), ..config })
    }

    pub(crate) fn parse(content: &str) -> Result<Self> {
        let config: Self = toml_file::parse(content).map_err(Failure::refused)?;
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
        let problem = if config.version != VERSION {
            format!("this program reads only `version = {VERSION}`; run `keymesh-csi setup` again")
        } else if !(config.driver.bytes().all(is_name) && config.driver.starts_with(char::is_alphanumeric)) {
            "`driver` is no name of a CSI driver; `kubectl get csidrivers` lists them".to_owned()
        } else if ![&config.driver_socket, &config.kubelet, &config.work].iter().all(|path| path.is_absolute()) {
            "`driver-socket`, `kubelet` and `work` need paths that start with a slash".to_owned()
        } else if config.socket().as_os_str().len() > SOCKET_BYTES {
            format!("{} is too long for a socket; give the driver's socket a shorter path", config.socket().display())
        } else if !(1..=MAX_GATEWAYS).contains(&config.gateways.len()) {
            format!("name 1 to {MAX_GATEWAYS} gateways")
        } else {
            return config.gateways().map(|_| config);
        };
        Err(Failure::refused(problem))
    }

    pub fn gateways(&self) -> Result<Vec<Address>> {
        let parse = |text: &String| {
            let address = text.parse().ok().filter(Address::has_tls);
            address.ok_or_else(|| {
                Failure::refused(format!(
                    "{text:?} is no address of a gateway; write it like https://gw-1.example.com:8200"
                ))
            })
        };
        self.gateways.iter().map(parse).collect()
    }

    /// Returns the proxy's socket. It is next to the driver's, because registrars write to that directory.
    pub fn socket(&self) -> PathBuf {
        let mut path = self.driver_socket.clone().into_os_string();
        path.push(SOCKET_ENDING);
        path.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "version = 1\ndriver = \"csi.example\"\ndriver-socket = \"/k/csi.sock\"\n\
        gateways = [\"https://gw:8200\"]\nauthority = \"ca.pem\"\nkeyring = \"prod/volumes/{namespace}\"\n";

    #[test]
    fn an_invalid_setting_is_named() {
        assert_eq!(Config::parse(FILE).expect("valid").socket(), Path::new("/k/csi.sock.keymesh"));
        for (old, new, named) in [
            ("{namespace}", "all", "{namespace}"),
            ("volumes/", "{namespace}/", "once"),
            ("prod/volumes/", "", "path of a keyring"),
            ("https://gw:8200", "http://127.0.0.1:8200", "no address"),
            ("\"https://gw:8200\"", "", "1 to 8"),
            ("csi.example", "../a", "`driver`"),
            ("/k/", "k/", "slash"),
            ("/k/", &format!("/{}/", "k".repeat(100)), "too long"),
            ("version = 1", "version = 2", "version"),
            ("authority", "ca", "ca"),
        ] {
            let failure = Config::parse(&FILE.replace(old, new)).expect_err(new);
            assert!(failure.text.contains(named), "{failure:?}");
        }
    }

    #[test]
    fn a_template_has_only_the_keyrings_of_namespaces() {
        let keyrings = Keyrings::try_from("prod/{namespace}/disks".to_owned()).expect("valid");
        assert!(keyrings.contains(&keyrings.of("shop")));
        for other in ["prod/disks", "prod//disks", "prod/a/b/disks", "test/shop/disks", "prod/shop/disks/client"] {
            assert!(!keyrings.contains(other), "{other}");
        }
    }
}
