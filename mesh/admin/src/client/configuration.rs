//! The secrets that keymesh generates for clients, and the configuration to paste into a client.
//!
//! Secrets are only in memory that is wiped, and in the configuration.

use std::path::PathBuf;

use data_encoding::{BASE32_NOPAD, BASE64_NOPAD, BASE64URL_NOPAD, Encoding};
use keymesh_client::platform::Platform;
use keymesh_wire::body::ClientProtocol;
use keymesh_wire::secret::{Secret32, SecretBytes};

/// The length of a secret of 32 bytes in base64. AWS accepts no shorter ones.
const SECRET_CHARACTERS: usize = 43;
/// The length of an access key's id. AWS accepts 20 to 30 letters of base32.
const ID_CHARACTERS: usize = 20;

/// Generates a secret that can be part of a URL.
pub fn new_secret(platform: &(dyn Platform + 'static)) -> SecretBytes {
    generate(platform, &BASE64URL_NOPAD)
}

/// Generates the id and the secret of an access key for AWS.
pub(crate) fn new_access_key(platform: &(dyn Platform + 'static)) -> (String, SecretBytes) {
    let digits = BASE32_NOPAD.encode(&platform.random_bytes::<12>());
    (format!("KM{}", &digits[..ID_CHARACTERS - 2]), generate(platform, &BASE64_NOPAD))
}

fn generate(platform: &(dyn Platform + 'static), encoding: &Encoding) -> SecretBytes {
    let secret = Secret32::random(&mut platform.rng());
    SecretBytes::build(SECRET_CHARACTERS, |out| encoding.encode_mut(secret.expose_secret(), out))
}

/// What a client's configuration contains.
#[derive(Debug)]
pub struct ClientSettings<'s> {
    pub protocol: ClientProtocol,
    /// The client's name.
    pub name: &'s str,
    /// The name of the client's key, for AWS.
    pub key: &'s str,
    /// The new certificate of a KMIP client and its key.
    pub files: Option<(PathBuf, PathBuf)>,
    /// The id of the access key, for AWS.
    pub access_key: Option<&'s str>,
    pub secret: Option<&'s SecretBytes>,
    /// A token that replaces the login, for Vault's API.
    pub token: Option<&'s SecretBytes>,
}

/// A client's configuration.
#[derive(Debug)]
pub(crate) enum Configuration {
    Public(String),
    /// It contains a secret.
    Secret(SecretBytes),
}

impl Configuration {
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Public(text) => text.as_bytes(),
            Self::Secret(text) => text.expose_secret(),
        }
    }
}

impl ClientSettings<'_> {
    /// Returns the configuration. Without a new secret, that of Vault, Tang and AWS is absent, because it would lack the
    /// present one.
    pub(crate) fn configuration_at(&self, host: &str) -> Option<Configuration> {
        let name = self.name;
        match self.protocol {
            ClientProtocol::KmsV2 => Some(Configuration::Public(kubernetes(name))),
            ClientProtocol::Kmip => {
                let file = |path: Option<&PathBuf>, ending: &str| {
                    path.map_or_else(|| format!("{name}.{ending}"), |path| path.display().to_string())
                };
                let files = self.files.as_ref();
                let certificate = file(files.map(|(certificate, _)| certificate), "crt");
                let key = file(files.map(|(_, key)| key), "key");
                let text =
                    format!("host = {host}\nport = 5696\nca = ca.pem\ncertificate = {certificate}\nkey = {key}\n");
                Some(match self.secret {
                    Some(password) => {
                        let user = format!("{text}username = {name}\npassword = ");
                        Configuration::Secret(joined(&[user.as_bytes(), password.expose_secret(), b"\n"]))
                    }
                    None => Configuration::Public(text),
                })
            }
            ClientProtocol::Vault => {
                let start = format!(
                    "VAULT_ADDR=https://{host}:8200\nVAULT_CACERT=ca.pem\nVAULT_ROLE_ID={name}\nVAULT_SECRET_ID="
                );
                let mut parts = vec![start.as_bytes(), self.secret?.expose_secret(), b"\n"];
                if let Some(token) = self.token {
                    parts.extend([b"VAULT_TOKEN=".as_slice(), token.expose_secret(), b"\n"]);
                }
                Some(Configuration::Secret(joined(&parts)))
            }
            ClientProtocol::Tang => {
                let start = format!(r#"clevis luks bind -d DEVICE tang '{{"url":"http://{host}:PORT/"#);
                // The shell inserts the name of the machine.
                let end = b"/'\"$(hostname)\"'\"}'\n";
                Some(Configuration::Secret(joined(&[start.as_bytes(), self.secret?.expose_secret(), end])))
            }
            ClientProtocol::Xks => {
                let start = format!(
                    r#"{{
  "CustomKeyStoreName": "{name}",
  "CustomKeyStoreType": "EXTERNAL_KEY_STORE",
  "XksProxyConnectivity": "PUBLIC_ENDPOINT",
  "XksProxyUriEndpoint": "https://{host}",
  "XksProxyUriPath": "/kms/xks/v1",
  "XksProxyAuthenticationCredential": {{
    "AccessKeyId": "{}",
    "RawSecretAccessKey": ""#,
                    self.access_key?
                );
                let end = b"\"\n  }\n}\n";
                Some(Configuration::Secret(joined(&[start.as_bytes(), self.secret?.expose_secret(), end])))
            }
            ClientProtocol::Other(_) => None,
        }
    }

    /// Explains what to do with the configuration.
    pub fn instructions(&self) -> String {
        match self.protocol {
            ClientProtocol::KmsV2 => {
                "Save this file on each control-plane node, and pass it to kube-apiserver with --encryption-provider-config"
                    .to_owned()
            }
            ClientProtocol::Kmip => {
                "Configure the client with these values; ca.pem is the gateway's certificate authority".to_owned()
            }
            ClientProtocol::Vault => {
                "Set these variables for the client, which logs in with AppRole; ca.pem is the gateway's certificate authority"
                    .to_owned()
            }
            ClientProtocol::Tang => {
                "Run the command on each machine whose disk the mesh should open; every machine gets its own key".to_owned()
            }
            ClientProtocol::Xks => {
                let key = self.key;
                format!(
                    "Create the key store with this file: aws kms create-custom-key-store --cli-input-json file://FILE. The \
                     external key id is {key}"
                )
            }
            ClientProtocol::Other(_) => String::new(),
        }
    }
}

fn kubernetes(name: &str) -> String {
    format!(
        "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms:
          apiVersion: v2
          name: {name}
          endpoint: unix:///run/keymesh-gateway/{name}.sock
          timeout: 3s
      - identity: {{}}
"
    )
}

fn joined(parts: &[&[u8]]) -> SecretBytes {
    SecretBytes::build(parts.iter().map(|part| part.len()).sum(), |out| {
        let mut end = 0;
        for part in parts {
            let start = end;
            end += part.len();
            out[start..end].copy_from_slice(part);
        }
    })
}

#[cfg(test)]
mod tests {
    use keymesh_client::platform::System;

    use super::*;

    fn text(settings: &ClientSettings<'_>) -> String {
        let configuration = settings.configuration_at("GATEWAY").expect("a configuration");
        String::from_utf8(configuration.as_bytes().to_vec()).expect("a text")
    }

    #[test]
    fn secrets_fit_where_clients_need_them() {
        let (id, secret) = new_access_key(&System);
        let is_base32 = |letter: u8| matches!(letter, b'A'..=b'Z' | b'2'..=b'7');
        assert!(id.len() == 20 && id.starts_with("KM") && id.bytes().all(is_base32), "{id}");
        assert_eq!((secret.len(), new_secret(&System).len()), (43, 43));
        let is_plain = |letter: &u8| letter.is_ascii_alphanumeric() || b"-_".contains(letter);
        assert!(new_secret(&System).expose_secret().iter().all(is_plain));
    }

    #[test]
    fn a_configuration_is_secret_if_it_contains_a_secret() {
        let secret = SecretBytes::from_string("s3cret".into());
        let settings = |protocol, secret| ClientSettings {
            protocol,
            name: "app",
            key: "app",
            files: None,
            access_key: Some("KM2"),
            secret,
            token: secret,
        };
        for protocol in ClientProtocol::KNOWN {
            let with = settings(*protocol, Some(&secret));
            let shows_it = text(&with).contains("s3cret");
            assert_eq!(
                matches!(with.configuration_at("GATEWAY"), Some(Configuration::Secret(_))),
                shows_it,
                "{protocol}"
            );
            assert_eq!(shows_it, *protocol != ClientProtocol::KmsV2, "{protocol}");
            let without = settings(*protocol, None).configuration_at("GATEWAY");
            assert!(!matches!(without, Some(Configuration::Secret(_))), "{protocol}");
        }
        let tang = text(&settings(ClientProtocol::Tang, Some(&secret)));
        let url = r#"tang '{"url":"http://GATEWAY:PORT/s3cret/'"$(hostname)"'"}'"#;
        assert!(tang.trim_end().ends_with(url), "{tang}");
        let aws: serde_json::Value =
            serde_json::from_str(&text(&settings(ClientProtocol::Xks, Some(&secret)))).expect("JSON");
        assert_eq!(aws["XksProxyAuthenticationCredential"]["RawSecretAccessKey"], "s3cret");
    }
}
