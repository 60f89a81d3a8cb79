//! An object store with the API of S3, on loopback: SeaweedFS.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;

use crate::error::TestnetError;
use crate::imitated_store::WRITER;
use crate::ports;
use crate::process::Process;

/// The name of the bucket.
const BUCKET: &str = "backups";

/// A running object store with one bucket.
#[derive(Debug)]
pub(crate) struct SeaweedFs {
    pub process: Process,
    address: SocketAddr,
    dir: PathBuf,
}

impl SeaweedFs {
    /// Starts it in a new directory. The user `node` may only write, and `pruner` may do everything.
    ///
    /// # Errors
    /// If the program cannot be installed or started.
    pub fn start(dir: &Path) -> Result<Self, TestnetError> {
        let (data, identities) = (dir.join("data"), dir.join("s3.json"));
        fs::create_dir_all(&data).map_err(TestnetError::io("create", &data))?;
        let mut users = Vec::new();
        for (name, actions) in [
            (WRITER, vec![format!("Write:{BUCKET}")]),
            ("pruner", ["Admin", "Read", "List", "Write"].map(String::from).into()),
        ] {
            users.push(
                json!({"name": name, "credentials": [{"accessKey": name, "secretKey": "test"}], "actions": actions}),
            );
        }
        fs::write(&identities, json!({"identities": users}).to_string())
            .map_err(TestnetError::io("write", &identities))?;
        write_credentials(dir)?;

        let mut command = Command::new(program()?);
        command.current_dir(dir).args([
            "server",
            "-s3",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
        ]);
        command.args(["-master.peers=none", "-master.volumeSizeLimitMB=64", "-volume.max=30", "-s3.port.iceberg=0"]);
        command.args([format!("-dir={}", data.display()), format!("-s3.config={}", identities.display())]);
        let address = ports::address(Ipv4Addr::LOCALHOST)?;
        command.arg(format!("-s3.port={}", address.port()));
        for flag in ["master.port", "volume.port", "filer.port"] {
            command.arg(format!("-{flag}={}", ports::address(Ipv4Addr::LOCALHOST)?.port()));
        }
        for service in ["master", "volume", "filer", "s3"] {
            command.arg(format!("-{service}.port.grpc={}", ports::address(Ipv4Addr::LOCALHOST)?.port()));
        }
        let process = Process::spawn("SeaweedFS", command, &dir.join("log"))?;
        Ok(Self { process, address, dir: dir.to_owned() })
    }

    /// Creates the bucket.
    ///
    /// # Errors
    /// While the program is starting.
    pub(crate) fn create_bucket(&self) -> Result<(), String> {
        TcpStream::connect(self.address).map_err(|error| error.to_string())?;
        let mut curl = Command::new("curl");
        curl.args([
            "-sSf",
            "-m",
            "10",
            "--noproxy",
            "*",
            "-X",
            "PUT",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "-u",
            "pruner:test",
        ]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).arg(format!("http://{}/{BUCKET}", self.address));
        let done = curl.output().map_err(|error| error.to_string())?;
        if done.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&done.stderr).into_owned()) }
    }

    /// Returns the location of backups, with the credentials of a user.
    pub fn location(&self, user: &str) -> String {
        location(self.address, &self.dir.join(user))
    }
}

/// Writes a file with credentials for each user.
pub(crate) fn write_credentials(dir: &Path) -> Result<(), TestnetError> {
    [WRITER, "pruner"].into_iter().try_for_each(|user| {
        let text = format!("AWS_ACCESS_KEY_ID={user}\nAWS_SECRET_ACCESS_KEY=test\n");
        fs::write(dir.join(user), text).map_err(TestnetError::io("write", dir.join(user)))
    })
}

pub(crate) fn location(address: SocketAddr, credentials: &Path) -> String {
    format!("s3://{BUCKET}/keymesh?endpoint=http://{address}&credentials={}", credentials.display())
}

/// Returns true if this machine has SeaweedFS, or the program that installs it.
pub(crate) fn is_available() -> bool {
    succeeds(Command::new("weed").arg("version")) || succeeds(Command::new("micromamba").arg("--version"))
}

fn succeeds(command: &mut Command) -> bool {
    command.stdin(Stdio::null()).output().is_ok_and(|done| done.status.success())
}

/// Returns the program `weed`. Debian has no package with it, so this installs it from conda-forge if necessary.
fn program() -> Result<PathBuf, TestnetError> {
    match succeeds(Command::new("weed").arg("version")) {
        true => Ok("weed".into()),
        false => crate::packages::from_conda("weed", "seaweedfs"),
    }
}
