//! Two gateways with a registered client of each protocol, and the settings that these clients need.
//!
//! `keymesh client add` registers them, and its output contains their secrets.

use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::printable::shell_word;
use serde_json::Value;

use crate::error::TestnetError;
use crate::gateways::GatewayMachine;
use crate::protocols::{KmipClient, KmsClient, ProtocolClient, TangClient, VaultClient, XksClient};
use crate::setup::Tenant;
use crate::testnet::{TIMEOUT, Testnet};

/// The name of the file with the settings.
pub const FILE: &str = "clients.env";
/// The name of the client for Kubernetes.
pub const CLUSTER_CLIENT: &str = "api-servers";
/// The machine in Tang's URLs.
const MACHINE: &str = "web-1";
/// The highest limit of uses per hour, so that load tests are possible.
const HOURLY: &str = "1000000";

/// A client's registration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Registration {
    keyring: &'static str,
    pub(crate) name: &'static str,
    protocol: &'static str,
}

const STORAGE: Registration = Registration { keyring: "payments/storage", name: "storage", protocol: "kmip" };
const BACKUPS: Registration = Registration { keyring: "payments/backups", name: "backups", protocol: "kmip" };
const SHOP: Registration = Registration { keyring: "payments/shop", name: "shop", protocol: "vault" };
pub(crate) const CLUSTER: Registration =
    Registration { keyring: "payments/kube", name: CLUSTER_CLIENT, protocol: "kms-v2" };
const DISKS: Registration = Registration { keyring: "payments/boot", name: "disks", protocol: "tang" };
const ORDERS: Registration = Registration { keyring: "payments/aws", name: "orders", protocol: "xks" };

/// Two running gateways with their clients. Dropping it ends the gateways.
#[derive(Debug)]
pub struct ClientSite {
    pub gateways: [GatewayMachine; 2],
    pub settings: ClientSettings,
}

/// The addresses and credentials of the clients.
#[derive(Debug)]
pub struct ClientSettings {
    /// The file with the authority that issued the certificates of the first gateway.
    ca: PathBuf,
    kmip: SocketAddr,
    /// The files of a certificate and its key.
    storage: (PathBuf, PathBuf),
    backups: (PathBuf, PathBuf),
    vault: SocketAddr,
    vault_secret: String,
    vault_token: String,
    kms_sockets: [PathBuf; 2],
    tang: [SocketAddr; 2],
    /// The part of Tang's URLs after the address.
    tang_path: String,
    xks: SocketAddr,
    /// The id and the secret of the access key.
    xks_access_key: (String, String),
}

impl ClientSite {
    /// Enrols two machines, registers the clients, and starts the gateways. The tenant needs what
    /// [`Testnet::set_up_releases`] creates.
    ///
    /// # Errors
    /// [`TestnetError`].
    pub fn start(net: &Testnet, tenant: &Tenant) -> Result<Self, TestnetError> {
        net.wait_block(tenant, 1)?;
        let mut gateways = GatewayMachine::enrol_two(net, tenant)?;
        let settings = ClientSettings::register(net, tenant, &gateways)?;
        for gateway in &mut gateways {
            gateway.start(net, CLUSTER.name)?;
        }
        Ok(Self { gateways, settings })
    }

    /// Waits until the gateways answer requests of each client.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] with the last error.
    pub fn wait_answering(&self, net: &Testnet) -> Result<(), TestnetError> {
        for client in self.settings.clients()? {
            net.wait(&format!("an answer to {}", client.name()), TIMEOUT, || {
                Ok(client.check().map_err(|error| error.to_string()))
            })?;
        }
        Ok(())
    }
}

impl ClientSettings {
    fn register(net: &Testnet, tenant: &Tenant, gateways: &[GatewayMachine; 2]) -> Result<Self, TestnetError> {
        let folder = net.dir.join("clients");
        fs::create_dir(&folder).map_err(TestnetError::io("make", &folder))?;
        let machines = gateways.each_ref().map(|gateway| gateway.instance.subject.as_str());
        let add = |client: Registration, options: &[&str]| {
            let Registration { keyring, name, protocol } = client;
            let line = ["client", "add", keyring, name, "--protocol", protocol, "--hourly", HOURLY, "--gateway"];
            net.run_as_admin(tenant, &[&line[..], &machines[..], options].concat())
        };
        let with_certificate = |client: Registration| {
            add(client, &["--new-certificate", &folder.to_string_lossy()])?;
            let file = |ending: &str| folder.join(format!("{}.{ending}", client.name));
            Ok::<_, TestnetError>((file("crt"), file("key")))
        };
        let with_secret = |client: Registration, options: &[&str]| {
            let file = folder.join(client.name);
            let path = file.to_string_lossy().into_owned();
            add(client, &[options, &["--out", path.as_str()][..]].concat())?;
            fs::read_to_string(&file).map_err(TestnetError::io("read", &file))
        };

        let storage = with_certificate(STORAGE)?;
        let backups = with_certificate(BACKUPS)?;
        let shop = with_secret(SHOP, &["--token"])?;
        add(CLUSTER, &[])?;
        let disks = with_secret(DISKS, &[])?;
        let orders = with_secret(ORDERS, &[])?;

        let [first, second] = gateways;
        Ok(Self {
            ca: first.authority(),
            kmip: first.addresses.kmip,
            storage,
            backups,
            vault: first.addresses.vault,
            vault_secret: variable(&shop, "VAULT_SECRET_ID")?,
            vault_token: variable(&shop, "VAULT_TOKEN")?,
            kms_sockets: [first.kms_socket(), second.kms_socket()],
            tang: [first.addresses.tang, second.addresses.tang],
            tang_path: format!("/{}/{MACHINE}", tang_token(&disks)?),
            xks: first.addresses.xks,
            xks_access_key: access_key(&orders)?,
        })
    }

    /// Returns a small client for each registration.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if a file with certificates cannot be used.
    pub fn clients(&self) -> Result<Vec<Box<dyn ProtocolClient>>, TestnetError> {
        let (certificate, key) = &self.backups;
        let clients: Vec<Box<dyn ProtocolClient>> = vec![
            Box::new(self.kmip_client()?),
            Box::new(KmipClient::new(BACKUPS.name, self.kmip, &self.ca, (certificate, key))?),
            Box::new(self.vault_client()?),
            Box::new(self.kms_client()),
            Box::new(self.tang_client()),
            Box::new(self.xks_client()?),
        ];
        Ok(clients)
    }

    /// Returns the first KMIP client.
    ///
    /// # Errors
    /// As [`ClientSettings::clients`].
    pub fn kmip_client(&self) -> Result<KmipClient, TestnetError> {
        self.kmip_client_of(self.kmip, &self.ca)
    }

    /// Returns a client with the certificate of the first KMIP client, for a server whose authority is in the file `ca`.
    ///
    /// # Errors
    /// As [`ClientSettings::clients`].
    pub fn kmip_client_of(&self, server: SocketAddr, ca: &Path) -> Result<KmipClient, TestnetError> {
        let (certificate, key) = &self.storage;
        KmipClient::new(STORAGE.name, server, ca, (certificate, key))
    }

    /// Returns the file with the certificate of the first KMIP client, which it signed itself.
    pub fn kmip_certificate(&self) -> &Path {
        &self.storage.0
    }

    /// Returns the client of Vault's API.
    ///
    /// # Errors
    /// As [`ClientSettings::clients`].
    pub fn vault_client(&self) -> Result<VaultClient, TestnetError> {
        VaultClient::new(SHOP.name, &self.vault_secret, self.vault, &self.ca)
    }

    pub fn kms_client(&self) -> KmsClient {
        KmsClient::new(CLUSTER.name, self.kms_sockets.clone())
    }

    pub fn tang_client(&self) -> TangClient {
        TangClient::new(DISKS.name, self.tang, &self.tang_path)
    }

    /// Returns the client of the external key store.
    ///
    /// # Errors
    /// As [`ClientSettings::clients`].
    pub fn xks_client(&self) -> Result<XksClient, TestnetError> {
        let (id, secret) = &self.xks_access_key;
        XksClient::new(ORDERS.name, (id, secret), self.xks, &self.ca)
    }

    /// Returns the settings as variables.
    fn variables(&self) -> [(&'static str, String); 19] {
        let path = |path: &Path| path.to_string_lossy().into_owned();
        let [tang, other_tang] = self.tang.map(|address| format!("http://{address}{}", self.tang_path));
        let (xks_id, xks_secret) = self.xks_access_key.clone();
        [
            ("CA", path(&self.ca)),
            ("KMIP_HOST", self.kmip.ip().to_string()),
            ("KMIP_PORT", self.kmip.port().to_string()),
            ("KMIP_CERT", path(&self.storage.0)),
            ("KMIP_KEY", path(&self.storage.1)),
            ("KMIP_OTHER_CERT", path(&self.backups.0)),
            ("KMIP_OTHER_KEY", path(&self.backups.1)),
            ("VAULT_URL", format!("https://{}", self.vault)),
            ("VAULT_ROLE", SHOP.name.to_owned()),
            ("VAULT_SECRET", self.vault_secret.clone()),
            ("VAULT_TOKEN", self.vault_token.clone()),
            ("KMS2_SOCKET", path(&self.kms_sockets[0])),
            ("KMS2_SOCKET_2", path(&self.kms_sockets[1])),
            ("TANG_URL", tang),
            ("TANG_URL_2", other_tang),
            ("XKS_URL", format!("https://{}", self.xks)),
            ("XKS_ACCESS_KEY", xks_id),
            ("XKS_SECRET", xks_secret),
            ("XKS_KEY", ORDERS.name.to_owned()),
        ]
    }

    /// Writes the settings to a new file, as assignments in the syntax of shells. Only the owner can read it.
    ///
    /// # Errors
    /// [`TestnetError::Io`], also if the file exists.
    pub fn write(&self, file: &Path) -> Result<(), TestnetError> {
        let lines = self.variables().map(|(name, value)| format!("{name}={}\n", shell_word(&value)));
        let written = AtomicFile::create(file).and_then(|(draft, mut content)| {
            content.write_all(lines.concat().as_bytes())?;
            draft.place()
        });
        written.map_err(TestnetError::io("write", file))
    }
}

fn unusable(what: &str) -> TestnetError {
    TestnetError::Unexpected(format!("`keymesh client add` wrote a configuration without {what}"))
}

/// Returns the value of a variable in the configuration of a Vault client.
pub(crate) fn variable(configuration: &str, name: &str) -> Result<String, TestnetError> {
    let mut values = configuration.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    values.next().map(str::to_owned).ok_or_else(|| unusable(name))
}

/// Returns the token in the command that binds a disk, whose URL is `http://GATEWAY:PORT/TOKEN/MACHINE`.
pub(crate) fn tang_token(configuration: &str) -> Result<String, TestnetError> {
    let url = configuration.split_once("http://").map(|(_, url)| url);
    url.and_then(|url| url.split('/').nth(1)).map(str::to_owned).ok_or_else(|| unusable("a URL"))
}

/// Returns the id and the secret in the configuration of an external key store.
fn access_key(configuration: &str) -> Result<(String, String), TestnetError> {
    let store: Value = serde_json::from_str(configuration).unwrap_or_default();
    let credential = &store["XksProxyAuthenticationCredential"];
    let field = |name: &str| credential[name].as_str().map(str::to_owned).ok_or_else(|| unusable(name));
    Ok((field("AccessKeyId")?, field("RawSecretAccessKey")?))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn settings() -> ClientSettings {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let files = |name: &str| (PathBuf::from(format!("/t/{name}.crt")), PathBuf::from(format!("/t/{name}.key")));
        ClientSettings {
            ca: "/my tests/ca.pem".into(),
            kmip: address(1),
            storage: files("storage"),
            backups: files("backups"),
            vault: address(2),
            vault_secret: "s3cret".into(),
            vault_token: "hvs.Ag-_".into(),
            kms_sockets: ["/t/1.sock".into(), "/t/2.sock".into()],
            tang: [address(3), address(4)],
            tang_path: "/token/web-1".into(),
            xks: address(5),
            xks_access_key: ("KMABC".into(), "a+b/c".into()),
        }
    }

    #[test]
    fn only_the_owner_reads_the_settings_and_a_shell_understands_them() {
        let folder = tempfile::tempdir().expect("a directory");
        let file = folder.path().join(FILE);
        settings().write(&file).expect("written");
        assert_eq!(fs::metadata(&file).expect("a file").permissions().mode() & 0o777, 0o600);
        let text = fs::read_to_string(&file).expect("a text");
        for line in
            ["CA='/my tests/ca.pem'", "KMIP_PORT=1", "TANG_URL_2=http://127.0.0.1:4/token/web-1", "XKS_SECRET=a+b/c"]
        {
            assert!(text.lines().any(|found| found == line), "{line} is missing:\n{text}");
        }
        let refused = settings().write(&file).expect_err("the file exists").to_string();
        assert!(refused.contains("clients.env"), "{refused}");
    }

    #[test]
    fn secrets_are_read_from_the_configurations_of_new_clients() {
        let shop = "VAULT_ADDR=https://GATEWAY:8200\nVAULT_SECRET_ID=s3cret\nVAULT_TOKEN=hvs.Ag\n";
        assert_eq!(variable(shop, "VAULT_TOKEN").expect("a token"), "hvs.Ag");
        assert!(variable(shop, "VAULT_ROLE_ID").is_err());
        let disks = r#"clevis luks bind -d DEVICE tang '{"url":"http://GATEWAY:PORT/s3cret/'"$(hostname)"'"}'"#;
        assert_eq!(tang_token(disks).expect("a token"), "s3cret");
        let orders = r#"{"XksProxyAuthenticationCredential": {"AccessKeyId": "KM2", "RawSecretAccessKey": "s3cret"}}"#;
        assert_eq!(access_key(orders).expect("a key"), ("KM2".to_owned(), "s3cret".to_owned()));
        assert!(access_key("{}").is_err());
    }
}
