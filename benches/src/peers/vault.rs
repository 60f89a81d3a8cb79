//! Runs a Vault server with raft storage, the file audit log and one secret, which machines read after a login with
//! AppRole.
//!
//! The secret is in version 1 of the key-value engine, which is the faster one. Logins return batch tokens, which Vault does not
//! store. Other settings are the defaults.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::load::Ask;
use super::server::{Connection, NO_TOKEN, SECRET, Server, free_address, secret, text};
use super::{Peer, transit};
use crate::error::BenchError;

/// The field of a request that contains the token.
pub(super) const TOKEN: &str = "X-Vault-Token";
/// Maximum time for an unsealed server to elect itself.
const ELECTION: Duration = Duration::from_secs(60);
const ROLE: &str = "/v1/auth/approle/role/machine";

/// A running server. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Vault {
    server: Server,
    /// The role's id and secret, with which a machine logs in.
    credentials: Value,
    /// The token of all connections that decrypt.
    token: String,
}

impl Vault {
    /// Starts `program` with its data below `dir`, initialises and unseals it, and sets up the log, the secret and the
    /// role.
    pub(super) fn start(program: &Path, dir: &Path) -> Result<Self, BenchError> {
        let server = Server::start("vault", program, dir, settings)?;
        let root = server.initialise()?;
        let (mut connection, root, until) = (server.connect()?, (TOKEN, root.as_str()), Instant::now() + ELECTION);
        while let Err(error) = connection.ask("GET", "/v1/sys/health", NO_TOKEN, &Value::Null) {
            if Instant::now() > until {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(100));
        }
        let policy = format!(
            r#"path "{}" {{ capabilities = ["read"] }}
               path "transit/+/{}" {{ capabilities = ["update"] }}"#,
            SECRET.trim_start_matches("/v1/"),
            transit::KEY
        );
        for (path, body) in [
            ("/v1/sys/audit/file", json!({ "type": "file", "options": { "file_path": server.dir.join("audit.log") } })),
            ("/v1/sys/mounts/secret", json!({ "type": "kv" })),
            (SECRET, json!({ "key": secret() })),
            ("/v1/sys/mounts/transit", json!({ "type": "transit" })),
            (&format!("/v1/transit/keys/{}", transit::KEY), json!({})),
            ("/v1/sys/policies/acl/machine", json!({ "policy": policy })),
            ("/v1/sys/auth/approle", json!({ "type": "approle" })),
            (ROLE, json!({ "token_policies": ["machine"], "token_type": "batch" })),
        ] {
            connection.ask("POST", path, root, &body)?;
        }
        let role = connection.ask("GET", &format!("{ROLE}/role-id"), root, &Value::Null)?;
        let secret = connection.ask("POST", &format!("{ROLE}/secret-id"), root, &json!({}))?;
        let credentials = json!({ "role_id": role["data"]["role_id"], "secret_id": secret["data"]["secret_id"] });
        let vault = Self { server, credentials, token: String::new() };
        Ok(Self { token: vault.log_in()?.1, ..vault })
    }

    pub(super) fn decryption(&self) -> Result<Ask<'_>, BenchError> {
        transit::decryption(self.server.connect()?, &self.token)
    }

    /// Connects and logs in. Returns the connection and the token.
    fn log_in(&self) -> Result<(Connection, String), BenchError> {
        let mut connection = self.server.connect()?;
        let answer = connection.ask("POST", "/v1/auth/approle/login", NO_TOKEN, &self.credentials)?;
        Ok((connection, text(&answer["auth"]["client_token"])?))
    }
}

impl Peer for Vault {
    fn server(&self) -> &Server {
        &self.server
    }

    fn kept(&self) -> Result<Ask<'_>, BenchError> {
        let (mut connection, token) = self.log_in()?;
        Ok(Box::new(move || connection.read((TOKEN, &token))))
    }

    fn reconnect(&self) -> Result<(), BenchError> {
        let (mut connection, token) = self.log_in()?;
        connection.read((TOKEN, &token))
    }
}

fn settings(dir: &Path) -> Result<String, BenchError> {
    let (data, cluster) = (dir.join("data"), free_address()?);
    fs::create_dir_all(&data).map_err(BenchError::io("make", &data))?;
    let storage = format!("storage \"raft\" {{\n  path = \"{}\"\n  node_id = \"one\"\n}}", data.display());
    Ok(format!("{storage}\ncluster_addr = \"https://{cluster}\"\ndisable_mlock = true"))
}
