//! Two workers in QEMU with the real kubelet, containerd and dm-crypt run the manifests and the image of `keymesh-csi`.
//!
//! The API server runs on the host. This scenario acts as the driver's controller, which attaches, grows and clones disks.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use super::ScenarioSteps;
use super::volumes::site::VolumeSite;
use crate::csi::cluster::{IMAGE, VolumeCluster, pod_on_host};
use crate::error::{TestnetError, promised};
use crate::guest::worker::{WorkerGuest, WorkerSystem};
use crate::report::Step;
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_NODES};
use crate::{guest, kubernetes, wait};

/// Time limit for each event, on a busy emulator.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The start of all rows.
const TEXT: &str = "confidential-row";
/// SQLite of the worker, in a container. With its default, a power cut can undo the last transaction.
const SQLITE: &str =
    "env LD_LIBRARY_PATH=/host/lib/x86_64-linux-gnu /host/bin/sqlite3 -cmd 'pragma synchronous=extra' /data/ledger";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Workers {
    workers: Vec<WorkerGuest>,
    running: Option<(VolumeCluster, WorkerSystem)>,
    site: VolumeSite,
}

impl ScenarioSteps for Workers {
    const NAME: &'static str = "workers";
    const ABOUT: &'static str =
        "SQLite's volume moves, grows and is cloned on real kubelets in QEMU; needs root and micromamba";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = guest::NEEDS;
    const STEPS: &'static [Step<Self>] = &[CLUSTER, INSTALLED, WRITTEN, MOVED, GROWN, REBOOTED, OUTAGE, STALE, CLONED];

    fn new(net: Testnet) -> Self {
        Self { workers: Vec::new(), running: None, site: VolumeSite::new(net) }
    }

    fn into_net(self) -> Testnet {
        let mut net = self.site.logins.mesh.net;
        let instructions = format!("For kubectl: export KUBECONFIG={}/cluster/kubeconfig", net.dir.display());
        net.keep_running((self.workers, self.running), instructions);
        net
    }
}

impl Workers {
    fn cluster(&self) -> &VolumeCluster {
        &self.running.as_ref().expect("the first step starts it").0
    }

    fn disk(&self, volume: &str) -> PathBuf {
        self.site.net().dir.join(format!("{volume}.img"))
    }

    /// Repeats a script with `kubectl` until it succeeds, and returns its output.
    fn wait(&self, script: &str) -> Result<String, TestnetError> {
        let _waiting = guest::waiting::Waiting::start(TIMEOUT, {
            let script = script.to_owned();
            move || script.clone()
        });
        wait::until(script, TIMEOUT, || {
            std::thread::sleep(Duration::from_secs(2));
            Ok(self.cluster().run(script).map_err(|error| error.to_string()))
        })
    }

    /// Creates a volume, with the content of another one or none.
    fn create(&self, volume: &str, class: &str, file_system: &str, source: Option<&str>) -> Result<(), TestnetError> {
        let disk = self.disk(volume);
        let made = match source {
            Some(source) => fs::copy(self.disk(source), &disk).map(drop),
            None => fs::File::create(&disk).and_then(|file| file.set_len(320 << 20)),
        };
        made.map_err(TestnetError::io("create", &disk))?;
        self.cluster().apply(&self.cluster().volume(volume, class, file_system, "320Mi"))
    }

    /// Creates the pod of a volume, and attaches the disk when the cluster asks for it. Pod and container have the volume's name.
    fn schedule(&mut self, volume: &str, worker: usize) -> Result<(), TestnetError> {
        let mounts = json!([{ "name": "data", "mountPath": "/data" }, { "name": "host", "mountPath": "/host" }]);
        let mut spec = pod_on_host(
            json!([{ "name": volume, "image": IMAGE, "command": ["sleep", "infinity"], "volumeMounts": mounts }]),
        );
        spec["nodeName"] = self.workers[worker].name.into();
        spec["securityContext"] = json!({ "runAsUser": 1000, "fsGroup": 1000 });
        spec["volumes"] = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": volume } }, { "name": "host", "hostPath": { "path": "/usr" } }]);
        self.cluster()
            .apply(&[json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": volume }, "spec": spec })])?;
        let attachment =
            self.wait(&format!("kubectl get volumeattachments --no-headers | grep -w {volume} | cut -d ' ' -f 1"))?;
        let disk = self.disk(volume);
        let status = json!({ "status": { "attached": true, "attachmentMetadata": { "DevicePath": self.workers[worker].plug(&disk)? } } });
        self.cluster()
            .run(&format!(
                "kubectl patch volumeattachment {attachment} --subresource status --type merge --patch '{status}'"
            ))
            .map(drop)
    }

    /// Deletes the pod of a volume, and detaches the disk when the cluster permits it.
    fn end(&mut self, volume: &str, worker: usize) -> Result<(), TestnetError> {
        self.cluster().run(&format!("kubectl delete pod {volume} --wait=false"))?;
        self.wait(&format!("all=$(kubectl get pods,volumeattachments); ! grep -w {volume} <<<$all"))?;
        let disk = self.disk(volume);
        self.workers[worker].unplug(&disk)
    }

    /// Lets SQLite add a row, and checks that it then has this many.
    fn add_row(&mut self, volume: &str, worker: usize, expected: usize) -> Result<(), TestnetError> {
        let statements = format!(
            "create table if not exists rows (text); insert into rows values ('{TEXT}'); select text from rows"
        );
        let rows = self.workers[worker].exec(volume, &format!("{SQLITE} \"{statements}\""))?;
        promised!(
            rows.lines().eq(std::iter::repeat_n(TEXT, expected)),
            "expected {expected} rows, but SQLite prints {rows}"
        );
        let disk = fs::read(self.disk(volume)).map_err(TestnetError::io("read", self.disk(volume)))?;
        let is_shown = memchr::memmem::find(&disk, TEXT.as_bytes()).is_some();
        promised!(is_shown == (volume == "plain"), "is the text on the raw disk of {volume}? {is_shown}");
        Ok(())
    }

    fn install(&self) -> Result<String, TestnetError> {
        self.wait("sh keymesh-volumes/install.sh")?;
        self.wait("keymesh-csi check --config keymesh-volumes/csi.toml --namespace shop")
    }
}

const CLUSTER: Step<Workers> = Step {
    name: "cluster",
    title: "Two workers join a cluster, and SQLite writes to a plain volume of the driver",
    run: |scenario, report| {
        let site = &mut scenario.site;
        site.begin()?;
        let cluster = VolumeCluster::start(site.net())?;
        report.say(format!("the driver is {}", cluster.driver));
        site.set_up(&cluster, "payments/volumes/{namespace}")?;
        let (net, mut services) = (site.net(), vec![cluster.cluster.server.address()]);
        services.extend(site.logins.gateways.iter().map(|gateway| gateway.addresses.vault));
        let files = [&cluster.programs[..], &[kubernetes::program("kubelet")?, cluster.cluster.dir.join("kubeconfig")]]
            .concat();
        let proxy = net.binaries.of_package("keymesh-csi")?;
        let system =
            WorkerSystem::install(&net.dir.join("workers"), &proxy, &files, &services, &net.dir.join("commands.log"))?;
        scenario.workers = vec![system.boot("worker-1")?, system.boot("worker-2")?];
        scenario.running = Some((cluster, system));
        scenario.workers.iter_mut().try_for_each(|worker| worker.machine.wait_ready())?;
        scenario.wait("test $(kubectl get csinodes --no-headers | awk '$2 == 1' | wc -l) = 2")?;
        scenario.create("plain", "disks", "ext4", None)?;
        scenario.schedule("plain", 0)?;
        scenario.add_row("plain", 0, 1)
    },
};

const INSTALLED: Step<Workers> = Step {
    name: "installed",
    title: "The proxy is installed while that volume is mounted, which then moves through it",
    run: |scenario, report| {
        report.say(scenario.install()?);
        report.say(scenario.workers[0].exec("proxy", "keymesh-csi check --node")?);
        scenario.end("plain", 0)?;
        scenario.schedule("plain", 1)?;
        scenario.add_row("plain", 1, 2)
    },
};

const WRITTEN: Step<Workers> = Step {
    name: "written",
    title: "SQLite writes to an encrypted volume, whose raw disk does not show the text",
    run: |scenario, report| {
        scenario.create("data", "keymesh", "keymesh-ext4", None)?;
        scenario.schedule("data", 0)?;
        scenario.add_row("data", 0, 1)?;
        let who = scenario.site.admin("who")?;
        promised!(who.contains("shop/data") && who.contains("worker-1"), "`who` shows no pod or no node:\n{who}");
        report.say(who);
        // Every token begins like this.
        scenario.workers[0].machine.run("if grep -r eyJhbGci /var/log/pods; then exit 1; fi").map(drop)
    },
};

const MOVED: Step<Workers> = Step {
    name: "moved",
    title: "The pod moves to the other worker, and leaves no mapping behind",
    run: |scenario, _| {
        scenario.end("data", 0)?;
        scenario.workers[0].machine.run("if ls /dev/mapper/keymesh-*; then exit 1; fi")?;
        scenario.schedule("data", 1)?;
        scenario.add_row("data", 1, 2)
    },
};

/// Does what a driver's resizer does once the disk has grown, and waits for kubelet.
const RESIZE: &str = r#"size='{"storage":"640Mi"}'
kubectl patch pvc data --patch '{"spec":{"resources":{"requests":'$size'}}}'
kubectl patch pvc data --subresource status --patch '{"status":{"allocatedResources":'$size',"allocatedResourceStatuses":{"storage":"NodeResizePending"}}}'
kubectl patch pv data --patch '{"spec":{"capacity":'$size'}}'
kubectl get pvc data --output jsonpath={.status.capacity.storage} | grep 640Mi"#;

const GROWN: Step<Workers> = Step {
    name: "grown",
    title: "The mounted volume grows while no gateway runs",
    run: |scenario, report| {
        scenario.site.logins.gateways.iter_mut().for_each(|gateway| gateway.stop());
        let (disk, (request, done)) = (scenario.disk("data"), RESIZE.rsplit_once('\n').unwrap_or_default());
        scenario.workers[1].grow(&disk, "640M")?;
        scenario.cluster().run(request)?;
        scenario.wait(done)?;
        let size = scenario.workers[1].exec("data", "df --block-size 1M --output=size /data")?;
        let size = size.split_whitespace().last().and_then(|size| size.parse::<u64>().ok());
        promised!(size > Some(500), "the file system has {size:?} MiB");
        report.say(format!("the file system has {} MiB", size.unwrap_or_default()));
        scenario.add_row("data", 1, 3)
    },
};

const REBOOTED: Step<Workers> = Step {
    name: "rebooted",
    title: "After a power cut, the pod's events say that it waits for a gateway, and it starts once one runs",
    run: |scenario, report| {
        let (worker, (_, system)) =
            (scenario.workers.remove(1), scenario.running.as_ref().expect("the first step starts it"));
        scenario.workers.push(system.reboot(worker)?);
        report.say(scenario.wait("kubectl events --for pod/data | grep 'does not answer' | tail -n 1")?);
        scenario.add_row("plain", 1, 3)?;
        scenario.site.logins.start_gateways()?;
        scenario.add_row("data", 1, 4)
    },
};

/// Kills the containers of proxy and driver, and restarts kubelet.
const RESTART: &str = r#"for name in proxy driver; do
    for id in $(ctr -n k8s.io containers list -q "labels.\"io.kubernetes.container.name\"==$name"); do
        ctr -n k8s.io tasks kill --signal KILL $id || true
    done
done
systemctl restart kubelet"#;

const OUTAGE: Step<Workers> = Step {
    name: "outage",
    title: "Proxy, driver and kubelet restart while no gateway runs, and the volume stays usable",
    run: |scenario, _| {
        scenario.site.logins.gateways.iter_mut().for_each(|gateway| gateway.stop());
        scenario.workers[1].machine.run(RESTART)?;
        ["proxy", "driver"].iter().try_for_each(|container| scenario.workers[1].exec(container, "true").map(drop))?;
        scenario.add_row("data", 1, 5)?;
        scenario.site.logins.start_gateways()
    },
};

const STALE: Step<Workers> = Step {
    name: "stale",
    title: "The proxy is removed below an open volume, which is written to elsewhere and returns; its old mapping is not used",
    run: |scenario, _| {
        scenario.wait("sh keymesh-volumes/undo.sh --force")?;
        scenario.end("data", 1)?;
        scenario.workers[1].machine.run("ls /dev/mapper/keymesh-*")?;
        scenario.install()?;
        scenario.schedule("data", 0)?;
        scenario.add_row("data", 0, 6)?;
        scenario.end("data", 0)?;
        scenario.schedule("data", 1)?;
        scenario.add_row("data", 1, 7)
    },
};

const CLONED: Step<Workers> = Step {
    name: "cloned",
    title: "A clone of an XFS volume mounts next to its source, and opens after the source's key was destroyed",
    run: |scenario, _| {
        scenario.create("source", "keymesh", "keymesh-xfs", None)?;
        scenario.schedule("source", 0)?;
        scenario.add_row("source", 0, 1)?;
        scenario.create("clone", "keymesh", "keymesh-xfs", Some("source"))?;
        scenario.schedule("clone", 0)?;
        scenario.add_row("clone", 0, 2)?;
        scenario.site.destroy_key(
            "real",
            &scenario.cluster().run("kubectl get pv --field-selector metadata.name=source --output json")?,
        )?;
        scenario.end("clone", 0)?;
        scenario.schedule("clone", 1)?;
        scenario.add_row("clone", 1, 3)
    },
};
