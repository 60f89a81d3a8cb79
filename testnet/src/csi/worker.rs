//! This machine as a worker of Kubernetes: the real proxy and the [driver](super::driver), with kubelet's calls and loop devices.
//!
//! The proxy has its own mount namespace, as in a pod. `stand_in.sh` replaces dm-crypt, which many machines for tests lack.

use std::fs::{self, File};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use data_encoding::HEXLOWER;
use nix::sched::{CloneFlags, unshare};
use prost::Message;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::driver::NAME;
use super::messages::{Capability, DEVICE, Map, Number, Publish, Stage, Stats, Texts};
use crate::error::TestnetError;
use crate::loop_device::LoopDevice;
use crate::process::Process;
use crate::protocols::grpc;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Tool;
use crate::wait;

/// CSI's numbers of access modes.
pub(crate) const ONE_WRITER: i32 = 1;
pub(crate) const ONE_READER: i32 = 2;
pub(crate) const MANY_WRITERS: i32 = 5;

const PREPARE: &str = r#"mount --make-rprivate /
mkdir -p kubelet real programs /dev/mapper
mount -t tmpfs mappings /dev/mapper
mount -t tmpfs kubelet kubelet
mount --make-shared kubelet
mkdir kubelet/plugins
for program in cryptsetup mount; do
    cp "$(PATH=/usr/sbin:/sbin:$PATH command -v $program)" real/
    install stand_in.sh programs/$program
done"#;

/// Arguments: the proxy's command line.
const START_PROXY: &str = r#"mount --bind "$STAND_INS/programs/cryptsetup" "$(PATH=/usr/sbin:/sbin:$PATH command -v cryptsetup)"
PATH=$STAND_INS/programs:$PATH exec "$0" "$@""#;

const CLEAN_UP: &str =
    "umount --lazy kubelet; for mapping in /dev/mapper/keymesh-csi-*; do losetup --detach $mapping; done";

/// A disk of the driver, which is attached to the worker.
#[derive(Debug)]
pub(crate) struct Disk {
    pub id: String,
    pub device: LoopDevice,
}

/// A pod's use of a volume.
#[derive(Debug, Clone)]
pub(crate) struct Pod {
    pub namespace: String,
    pub name: String,
    /// Absent if the driver requests none.
    pub token: Option<String>,
    pub file_system: &'static str,
    pub access: i32,
    pub is_read_only: bool,
}

#[derive(Debug)]
pub(crate) struct Worker {
    dir: PathBuf,
    pub program: PathBuf,
    driver_program: PathBuf,
    /// True if the driver stages its volumes, from its next start.
    pub stages: bool,
    /// False if kubelet calls the driver directly.
    pub uses_proxy: bool,
    processes: Vec<Process>,
    shell: Tool,
}

impl Worker {
    /// Moves the calling thread into a new mount namespace, and prepares the worker there.
    pub fn new(net: &Testnet) -> Result<Self, TestnetError> {
        let (dir, program) = (net.dir.join("worker"), net.binaries.of_package("keymesh-csi")?);
        unshare(CloneFlags::CLONE_NEWNS)
            .map_err(|errno| TestnetError::io("make a mount namespace for", &dir)(errno.into()))?;
        let written =
            fs::create_dir(&dir).and_then(|()| fs::write(dir.join("stand_in.sh"), include_str!("stand_in.sh")));
        written.map_err(TestnetError::io("fill", &dir))?;
        let shell =
            Tool::new("bash".as_ref(), &net.dir.join("commands.log")).working_in(&dir).with(["-eo", "pipefail", "-c"]);
        shell.json([PREPARE])?;
        let driver_program = net.binaries.metadata.with_file_name("keymesh-test-driver");
        Ok(Self { dir, program, driver_program, stages: true, uses_proxy: true, processes: Vec::new(), shell })
    }

    /// Writes the proxy's configuration. `settings` name its gateways and keyrings.
    pub(crate) fn configure(&self, settings: &str) -> Result<(), TestnetError> {
        let (socket, kubelet, work) = (self.driver_socket(), self.dir.join("kubelet"), self.dir.join("work"));
        let own = format!(
            "version = 1\ndriver = {NAME:?}\ndriver-socket = {socket:?}\nkubelet = {kubelet:?}\nwork = {work:?}\n"
        );
        fs::write(self.dir.join("csi.toml"), own + settings).map_err(TestnetError::io("write to", &self.dir))
    }

    /// Kills the proxy and the driver, and starts them.
    pub(crate) fn restart(&mut self) -> Result<(), TestnetError> {
        self.processes.clear();
        let (mut proxy, mut driver) = (Command::new("unshare"), Command::new(&self.driver_program));
        proxy.args(["--mount", "--propagation=unchanged", "sh", "-ec", START_PROXY]).arg(&self.program);
        proxy.arg("--config").arg(self.dir.join("csi.toml")).env("STAND_INS", &self.dir);
        driver.arg("--csi-address").arg(self.driver_socket()).args((!self.stages).then_some("--without-staging-on="));
        for (name, command, socket) in [("proxy", proxy, self.proxy_socket()), ("driver", driver, self.driver_socket())]
        {
            let mut process = Process::spawn(name, command, &self.dir.join(format!("../logs/{name}.log")))?;
            wait::until(name, TIMEOUT, || {
                process.expect_running()?;
                Ok(UnixStream::connect(&socket).map_err(|error| error.to_string()))
            })?;
            self.processes.push(process);
        }
        Ok(())
    }

    /// Runs a script in the worker's directory, with these arguments from `$0` on. Returns its output.
    pub fn run(&self, script: &str, arguments: &[&Path]) -> Result<String, TestnetError> {
        self.shell.with([script]).text(arguments)
    }

    /// Attaches a new disk, whose file `$0` the script creates.
    pub(crate) fn disk(&self, id: &str, script: &str) -> Result<Disk, TestnetError> {
        let file = self.dir.join(format!("{}.img", id.replace('/', "_")));
        self.run(&format!("rm -f \"$0\"; {script}"), &[&file])?;
        Ok(Disk { id: id.to_owned(), device: LoopDevice::attach(&file)? })
    }

    /// Attaches a snapshot of a disk.
    pub(crate) fn copy(&self, id: &str, of: &Disk) -> Result<Disk, TestnetError> {
        self.disk(id, &format!("cp --sparse=always {} $0", of.device.path().display()))
    }

    /// Stages and publishes a volume. Returns its directory in the pod.
    pub(crate) fn publish(&self, disk: &Disk, pod: &Pod) -> Result<PathBuf, Status> {
        let (volume, attached) =
            (disk.id.clone(), Map::from([(DEVICE.into(), disk.device.path().display().to_string())]));
        let mount = Some(Texts { first: pod.file_system.into(), second: "noatime".into() });
        let capability = Some(Capability { block: None, mount, access: Some(Number { value: pod.access }) });
        let (staging, target) = (self.staging(disk), self.target(disk, pod));
        fs::create_dir_all(Path::new(&target).with_file_name(""))?;
        if self.stages {
            fs::create_dir_all(&staging)?;
            let (volume, attached, staging, capability) =
                (volume.clone(), attached.clone(), staging.clone(), capability.clone());
            self.call::<_, ()>("Stage", Stage { volume, attached, staging, capability, ..Stage::default() })?;
        }
        let tokens = pod.token.as_ref().map(|token| json!({ "keymesh-volumes": { "token": token } }).to_string());
        let entries = [("pod.namespace", Some(pod.namespace.clone())), ("serviceAccount.tokens", tokens)];
        let context = entries
            .into_iter()
            .filter_map(|(name, value)| Some((format!("csi.storage.k8s.io/{name}"), value?)))
            .collect();
        let (is_read_only, secrets) = (pod.is_read_only, Map::new());
        let request =
            Publish { volume, attached, staging, target: target.clone(), capability, is_read_only, secrets, context };
        self.call("Publish", request).map(|()| target.into())
    }

    /// Ends a pod's use of a volume.
    pub(crate) fn unpublish(&self, disk: &Disk, pod: &Pod) -> Result<(), Status> {
        self.call("Unpublish", Texts { first: disk.id.clone(), second: self.target(disk, pod) })
    }

    /// Ends the use of a volume by its last pod.
    pub(crate) fn release(&self, disk: &Disk, pod: &Pod) -> Result<(), Status> {
        self.unpublish(disk, pod)?;
        if self.stages { self.unstage(disk) } else { Ok(()) }
    }

    pub(crate) fn unstage(&self, disk: &Disk) -> Result<(), Status> {
        self.call("Unstage", Texts { first: disk.id.clone(), second: self.staging(disk) })
    }

    /// Returns the size of a mounted volume's file system, in bytes.
    pub(crate) fn size(&self, disk: &Disk, pod: &Pod) -> Result<u64, Status> {
        let request = Texts { first: disk.id.clone(), second: self.target(disk, pod) };
        let stats: Stats = grpc::call(&self.proxy_socket(), "/csi.v1.Node/NodeGetVolumeStats", request)?;
        Ok(stats.usage.first().map_or(0, |bytes| bytes.total))
    }

    fn call<Q: Message + 'static, A: Message + Default + 'static>(&self, verb: &str, request: Q) -> Result<A, Status> {
        let socket = if self.uses_proxy { self.proxy_socket() } else { self.driver_socket() };
        grpc::call(&socket, &format!("/csi.v1.Node/Node{verb}Volume"), request)
    }

    fn driver_socket(&self) -> PathBuf {
        self.dir.join("kubelet/plugins/csi.sock")
    }

    fn proxy_socket(&self) -> PathBuf {
        self.driver_socket().with_added_extension("keymesh")
    }

    fn staging(&self, disk: &Disk) -> String {
        format!("{}/kubelet/plugins/{}/globalmount", self.dir.display(), disk.id)
    }

    fn target(&self, disk: &Disk, pod: &Pod) -> String {
        format!("{}/kubelet/pods/{}-{}/{}/mount", self.dir.display(), pod.namespace, pod.name, disk.id)
    }
}

impl Disk {
    /// Returns the hash of the disk's content, or the error with which it cannot be read.
    pub(crate) fn fingerprint(&self) -> String {
        let hash = |mut file: File| {
            let (mut hash, mut bytes) = (Sha256::new(), vec![0; 1 << 20]);
            while let length @ 1.. = std::io::Read::read(&mut file, &mut bytes)? {
                hash.update(&bytes[..length]);
            }
            Ok(HEXLOWER.encode(&hash.finalize()))
        };
        File::open(self.device.path()).and_then(hash).unwrap_or_else(|error| error.to_string())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.processes.clear();
        // Loop devices outlast the namespace.
        let _ = self.shell.run([format!("set +e; {CLEAN_UP}")]);
    }
}
