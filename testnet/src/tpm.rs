//! An emulated TPM: the program `swtpm`, which uses the same protocol as hardware.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::TestnetError;
use crate::process::Process;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Tool;
use crate::{packages, ports, wait};

/// A TPM on a socket, which the agent uses without other programs.
#[derive(Debug)]
pub struct SocketTpm {
    pub socket: PathBuf,
    _process: Process,
}

impl SocketTpm {
    /// Starts the TPM whose seeds are in the directory `state`, or a new one.
    pub fn start(state: &Path, socket: &Path) -> Result<Self, TestnetError> {
        packages::ensure("swtpm", "swtpm")?;
        fs::create_dir_all(state).map_err(TestnetError::io("make", state))?;
        let mut command = Command::new("swtpm");
        command.args(["socket", "--tpm2", "--flags", "not-need-init,startup-clear"]);
        command.arg("--tpmstate").arg(format!("dir={}", state.display()));
        command.arg("--server").arg(format!("type=unixio,path={}", socket.display()));
        let process = Process::spawn("tpm", command, &state.with_extension("log"))?;
        wait::until("the socket of the TPM", TIMEOUT, || {
            Ok(UnixStream::connect(socket).map_err(|error| error.to_string()))
        })?;
        Ok(Self { socket: socket.to_owned(), _process: process })
    }
}

#[derive(Debug)]
pub struct Tpm {
    address: String,
    transcript: PathBuf,
    _process: Process,
}

impl Tpm {
    /// Programs that the emulator and the agent need, each with its Debian package.
    pub(crate) const NEEDS: &'static [(&'static str, &'static str)] =
        &[("swtpm", "swtpm"), ("tpm2_quote", "tpm2-tools")];

    /// Starts a new TPM, and installs the emulator if it is missing.
    pub fn start(net: &Testnet, name: &str) -> Result<Self, TestnetError> {
        Self::NEEDS.iter().try_for_each(|(program, package)| packages::ensure(program, package))?;
        let state = net.dir.join("instances").join(format!("{name}-tpm"));
        fs::create_dir(&state).map_err(TestnetError::io("make", &state))?;
        // The emulator uses the second port for control.
        let port = ports::consecutive(Ipv4Addr::LOCALHOST.into(), 2)?;
        let mut command = Command::new("swtpm");
        command.args(["socket", "--tpm2", "--flags", "not-need-init,startup-clear"]);
        command.arg("--tpmstate").arg(format!("dir={}", state.display()));
        command.arg("--server").arg(format!("type=tcp,port={port}"));
        command.arg("--ctrl").arg(format!("type=tcp,port={}", port + 1));
        let process =
            Process::spawn(&format!("tpm-{name}"), command, &net.dir.join("logs").join(format!("tpm-{name}.log")))?;
        let tpm = Self {
            address: format!("swtpm:host=127.0.0.1,port={port}"),
            transcript: net.dir.join("commands.log"),
            _process: process,
        };
        wait::until("an answer of the TPM", TIMEOUT, || {
            Ok(tpm.tool("tpm2_getcap").run(["properties-fixed"])?.done().map_err(|error| error.to_string()))
        })?;
        Ok(tpm)
    }

    /// Extends a register with a measurement, as firmware does for the software that it starts.
    pub fn measure(&self, register: u8, digest: [u8; 32]) -> Result<(), TestnetError> {
        let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        self.run("tpm2_pcrextend", &[&format!("{register}:sha256={digest}")])
    }

    /// Creates an attestation key where Azure's paravisor has it, and stores what `report` returns for its modulus. Uses
    /// `dir` for files.
    pub(crate) fn act_as_paravisor(
        &self,
        dir: &Path,
        report: impl FnOnce(&[u8]) -> Vec<u8>,
    ) -> Result<(), TestnetError> {
        let [key, public, stored] = ["ak.context", "ak.pub", "report"].map(|name| dir.join(name).display().to_string());
        let attributes = "fixedtpm|fixedparent|sensitivedataorigin|userwithauth|restricted|sign";
        self.run("tpm2_createprimary", &["-Q", "-G", "rsa2048:rsassa-sha256:null", "-a", attributes, "-c", &key])?;
        self.run("tpm2_evictcontrol", &["-Q", "-c", &key, "0x81000003"])?;
        self.flush()?;
        self.run("tpm2_readpublic", &["-Q", "-c", "0x81000003", "-o", &public])?;
        let public = fs::read(&public).map_err(TestnetError::io("read", &public))?;
        let report = report(&public[public.len().saturating_sub(256)..]);
        fs::write(&stored, &report).map_err(TestnetError::io("write", &stored))?;
        self.run(
            "tpm2_nvdefine",
            &["-Q", "-s", &report.len().to_string(), "-a", "ownerread|ownerwrite", "0x01400001"],
        )?;
        self.run("tpm2_nvwrite", &["-Q", "-C", "o", "-i", &stored, "0x01400001"])
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Result<(), TestnetError> {
        let answer = self.tool(program).run(arguments)?;
        if answer.succeeded() { Ok(()) } else { Err(answer.failed()) }
    }

    /// Returns its address in the form that all programs with the TPM2 software stack accept.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Unloads the keys and sessions that other programs left, because the TPM has space for three. On a real machine, the
    /// kernel does this.
    pub fn flush(&self) -> Result<(), TestnetError> {
        for kind in ["-t", "-l", "-s"] {
            // It also fails if there is nothing to unload.
            self.tool("tpm2_flushcontext").run([kind])?;
        }
        Ok(())
    }

    /// Returns the same tool, on a machine with this TPM.
    pub(crate) fn plugged_into(&self, tool: &Tool) -> Tool {
        tool.setting("TPM2TOOLS_TCTI", &self.address)
    }

    fn tool(&self, program: &str) -> Tool {
        self.plugged_into(&Tool::new(Path::new(program), &self.transcript))
    }
}
