//! Runs PyKMIP's server on loopback, with one key.

use std::fs;
use std::path::Path;
use std::process::Command;

use keymesh_testnet::clients::ClientSettings;
use keymesh_testnet::error::TestnetError;
use keymesh_testnet::process::Process;
use keymesh_testnet::protocols::{KmipClient, RequestError};
use keymesh_testnet::topology::local_addresses;

use super::first_answer;
use crate::error::BenchError;

const VERSION: &str = "from importlib.metadata import version; print(version('PyKMIP'))";
const SERVER: &str = "from kmip.services.server.server import main; main()";

/// A running server. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct PyKmip {
    client: KmipClient,
    /// The id of its key.
    key: String,
    process: Process,
}

/// Returns the version of PyKMIP that `python` has.
pub(super) fn version(python: &Path) -> Result<String, BenchError> {
    let output = Command::new(python).args(["-c", VERSION]).output().map_err(BenchError::io("start", python))?;
    if !output.status.success() {
        let missing = format!(
            "{} has no PyKMIP; run `just bench-gateways`, which installs it, or use --without-peers",
            python.display()
        );
        return Err(TestnetError::Unexpected(missing).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl PyKmip {
    /// Starts the server with its data below `dir`, for the first KMIP client in `settings`, and creates a key.
    pub(super) fn start(python: &Path, dir: &Path, settings: &ClientSettings) -> Result<Self, BenchError> {
        let dir = dir.join("pykmip");
        let policies = dir.join("policies");
        fs::create_dir_all(&policies).map_err(BenchError::io("make", &policies))?;
        let [address] = local_addresses()?;
        let made = crate::peers::server::certificate_for(address)?;
        let config = format!(
            "[server]\nhostname={ip}\nport={port}\ncertificate_path={dir}/cert.pem\nkey_path={dir}/key.pem\n\
             ca_path={client}\nauth_suite=TLS1.2\npolicy_path={dir}/policies\nenable_tls_client_auth=True\n\
             logging_level=WARNING\ndatabase_path={dir}/keys.sqlite\n",
            ip = address.ip(),
            port = address.port(),
            dir = dir.display(),
            client = settings.kmip_certificate().display(),
        );
        for (name, text) in
            [("cert.pem", made.cert.pem()), ("key.pem", made.signing_key.serialize_pem()), ("server.conf", config)]
        {
            let path = dir.join(name);
            fs::write(&path, text).map_err(BenchError::io("write", &path))?;
        }
        let log = dir.join("server.log");
        let mut command = Command::new(python);
        command.args(["-c", SERVER, "-f"]).arg(dir.join("server.conf")).arg("-l").arg(&log);
        let mut process = Process::spawn("pykmip", command, &log)?;
        let client = settings.kmip_client_of(address, &dir.join("cert.pem"))?;
        let key = first_answer("PyKMIP", &mut process, || client.create())?;
        Ok(Self { client, key, process })
    }

    /// Gets the key over a new connection.
    pub(super) fn get(&self) -> Result<(), RequestError> {
        self.client.get(&self.key).map(drop)
    }
}

impl Drop for PyKmip {
    /// Also ends the processes that the server started, which would otherwise outlive it.
    fn drop(&mut self) {
        self.process.kill_with_children();
    }
}
