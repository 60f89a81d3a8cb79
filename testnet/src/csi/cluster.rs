//! A cluster with a CSI driver, as an admin finds it before `keymesh-csi setup`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs};

use keymesh_clouds::KeyType;
use serde_json::{Value, json};

use crate::error::TestnetError;
use crate::kubernetes::{self, Cluster};
use crate::testnet::Testnet;
use crate::tool::Tool;

/// The variable that names a directory with `proxmox-csi-node` and `csi-node-driver-registrar`, which then replace the tests' driver.
const PROXMOX: &str = "KEYMESH_PROXMOX_DRIVER";

pub(crate) const IMAGE: &str = concat!("localhost/keymesh-csi:", env!("CARGO_PKG_VERSION"));

#[derive(Debug)]
pub(crate) struct VolumeCluster {
    pub cluster: Cluster,
    pub driver: &'static str,
    /// The programs of the driver and of its registrar, which workers need in `/root`.
    pub programs: [PathBuf; 2],
    shell: Tool,
}

impl VolumeCluster {
    /// Starts a cluster with the namespaces `shop` and `shop2`, and with a driver whose class is `disks`.
    pub fn start(net: &Testnet) -> Result<Self, TestnetError> {
        let mut cluster = Cluster::start(net, "cluster", KeyType::Rsa)?;
        cluster.start_controllers()?;
        let bin = cluster.dir.join("bin");
        fs::create_dir(&bin).map_err(TestnetError::io("make", &bin))?;
        for program in [kubernetes::program("kubectl")?, net.binaries.of_package("keymesh-csi")?] {
            symlink(&program, bin.join(program.file_name().unwrap_or_default()))
                .map_err(TestnetError::io("link", &program))?;
        }
        let shell = Tool::new("bash".as_ref(), &net.dir.join("commands.log")).looking_in(&bin).working_in(&cluster.dir);
        let shell = shell.setting("HOME", &cluster.dir.to_string_lossy());
        let shell = shell.setting("KUBECONFIG", &cluster.dir.join("kubeconfig").to_string_lossy());
        let (driver, programs, option) = match env::var_os(PROXMOX).map(PathBuf::from) {
            Some(dir) => (
                "csi.proxmox.sinextra.dev",
                ["proxmox-csi-node", "csi-node-driver-registrar"].map(|name| dir.join(name)),
                "-v=5",
            ),
            None => (
                super::driver::NAME,
                [(); 2].map(|()| net.binaries.metadata.with_file_name("keymesh-test-driver")),
                "--without-staging-on=worker-2",
            ),
        };
        let started = Self { cluster, driver, programs, shell: shell.with(["-eo", "pipefail", "-c"]) };
        started.apply(&started.manifests(option))?;
        Ok(started)
    }

    /// Runs a script with `kubectl` and `keymesh-csi`, and returns its output.
    pub fn run(&self, script: &str) -> Result<String, TestnetError> {
        self.shell.text([script])
    }

    pub(crate) fn apply(&self, items: &[Value]) -> Result<(), TestnetError> {
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": items });
        self.run(&format!("kubectl apply --filename - <<'END'\n{list}\nEND")).map(drop)
    }

    /// Returns a volume of a class, as the driver's controller would create it, and its claim in `shop`.
    pub(crate) fn volume(&self, name: &str, class: &str, file_system: &str, size: &str) -> [Value; 2] {
        let csi = json!({ "driver": self.driver, "volumeHandle": format!("eu/a/disks/{name}"), "fsType": file_system });
        let (modes, size) = (json!(["ReadWriteOnce"]), json!({ "storage": size }));
        let volume = json!({ "storageClassName": class, "accessModes": modes, "capacity": size, "csi": csi });
        let claim = json!({ "storageClassName": class, "accessModes": modes, "resources": { "requests": size }, "volumeName": name });
        [
            json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name }, "spec": volume }),
            json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name, "namespace": "shop" }, "spec": claim }),
        ]
    }

    fn manifests(&self, option: &str) -> [Value; 4] {
        let (name, plugin) = (self.driver, format!("/var/lib/kubelet/plugins/{}", self.driver));
        let [driver, registrar] =
            self.programs.each_ref().map(|path| Path::new("/root").join(path.file_name().unwrap_or_default()));
        let folders = [
            ("programs", "/root", "/root"),
            ("devices", "/dev", "/dev"),
            ("sys", "/sys", "/sys"),
            ("socket", &plugin, "/csi"),
            ("registration", "/var/lib/kubelet/plugins_registry", "/registration"),
            ("kubelet", "/var/lib/kubelet", "/var/lib/kubelet"),
        ];
        let mounts = folders.map(|(name, _, path)| {
            json!({ "name": name, "mountPath": path, "mountPropagation": if name == "kubelet" { "Bidirectional" } else { "None" } })
        });
        let container = |name: &str, program: PathBuf, arguments: Value| {
            json!({
                "name": name,
                "image": IMAGE,
                "command": [program],
                "args": arguments,
                "env": [{ "name": "NODE", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } }],
                "securityContext": { "privileged": true },
                "volumeMounts": mounts,
            })
        };
        let address = "--csi-address=unix:///csi/csi.sock";
        let mut pod = pod_on_host(json!([
            container("driver", driver, json!([address, "--node-id=$(NODE)", "--kubeconfig=/root/kubeconfig", option])),
            container(
                "registrar",
                registrar,
                json!([address, format!("--kubelet-registration-path={plugin}/csi.sock")])
            ),
        ]));
        pod["volumes"] =
            json!(folders.map(
                |(name, path, _)| json!({ "name": name, "hostPath": { "path": path, "type": "DirectoryOrCreate" } })
            ));
        let labels = json!({ "app": "driver" });
        let set = json!({ "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } });
        let storage = "storage.k8s.io/v1";
        [
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "shop2" } }),
            json!({ "apiVersion": storage, "kind": "CSIDriver", "metadata": { "name": name }, "spec": {} }),
            json!({ "apiVersion": storage, "kind": "StorageClass", "metadata": { "name": "disks" }, "provisioner": name, "allowVolumeExpansion": true }),
            json!({ "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": { "name": "driver", "namespace": "kube-system" }, "spec": set }),
        ]
    }
}

/// Returns the spec of a pod for workers that have no network plug-in, and so are never ready.
pub(crate) fn pod_on_host(containers: Value) -> Value {
    json!({
        "hostNetwork": true,
        "tolerations": [{ "operator": "Exists" }],
        "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": 1,
        "containers": containers,
    })
}
