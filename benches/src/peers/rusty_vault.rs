//! Runs a RustyVault server with one secret, which clients read with the root token.

use std::path::Path;

use serde_json::json;

use super::Peer;
use super::load::Ask;
use super::server::{SECRET, Server, secret};
use crate::error::BenchError;

/// The field of a request that contains the token.
const TOKEN: &str = "Cookie";

/// A running server. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct RustyVault {
    server: Server,
    cookie: String,
}

impl RustyVault {
    /// Starts `program` with its data below `dir`, initialises and unseals it, and stores the secret.
    pub(super) fn start(program: &Path, dir: &Path) -> Result<Self, BenchError> {
        let settings = |dir: &Path| {
            Ok(format!("storage \"file\" {{\n  path = \"{0}/data\"\n}}\nwork_dir = \"{0}/\"", dir.display()))
        };
        let server = Server::start("rusty-vault", program, dir, settings)?;
        let cookie = format!("token={}", server.initialise()?);
        server.connect()?.ask("POST", SECRET, (TOKEN, &cookie), &json!({ "key": secret() }))?;
        Ok(Self { server, cookie })
    }
}

impl Peer for RustyVault {
    fn server(&self) -> &Server {
        &self.server
    }

    fn kept(&self) -> Result<Ask<'_>, BenchError> {
        let mut connection = self.server.connect()?;
        Ok(Box::new(move || connection.read((TOKEN, &self.cookie))))
    }

    fn reconnect(&self) -> Result<(), BenchError> {
        self.server.connect()?.read((TOKEN, &self.cookie))
    }
}
