//! An object store with the API of S3, on loopback: SeaweedFS.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;

use crate::binaries::workspace;
use crate::error::TestnetError;
use crate::ports;
use crate::process::Process;

/// The name of the bucket.
const BUCKET: &str = "backups";

/// A running object store with one bucket.
#[derive(Debug)]
pub struct SeaweedFs {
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
        let write = |path: &Path, text: String| fs::write(path, text).map_err(TestnetError::io("write", path));
        let mut users = Vec::new();
        for (name, actions) in [
            ("node", vec![format!("Write:{BUCKET}")]),
            ("pruner", ["Admin", "Read", "List", "Write"].map(String::from).into()),
        ] {
            users.push(
                json!({"name": name, "credentials": [{"accessKey": name, "secretKey": "test"}], "actions": actions}),
            );
            write(&dir.join(name), format!("AWS_ACCESS_KEY_ID={name}\nAWS_SECRET_ACCESS_KEY=test\n"))?;
        }
        write(&identities, json!({"identities": users}).to_string())?;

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
    pub fn create_bucket(&self) -> Result<(), String> {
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
        format!("s3://{BUCKET}/keymesh?endpoint=http://{}&credentials={}", self.address, self.dir.join(user).display())
    }
}

/// Returns the program `weed`. Debian has no package with it, so this installs it from conda-forge if necessary.
fn program() -> Result<PathBuf, TestnetError> {
    let run = |command: &mut Command| command.stdin(Stdio::null()).output().is_ok_and(|done| done.status.success());
    let prefix = workspace().join("target/seaweedfs");
    let installed = prefix.join("bin/weed");
    if run(Command::new("weed").arg("version")) {
        return Ok("weed".into());
    }
    let mut install = Command::new("micromamba");
    install.args(["create", "-y", "-q", "-c", "conda-forge", "seaweedfs", "-p"]).arg(&prefix);
    match installed.is_file() || run(&mut install) {
        true => Ok(installed),
        false => Err(TestnetError::Unexpected(
            "`weed` is missing; install SeaweedFS, or micromamba, which can fetch it".into(),
        )),
    }
}
