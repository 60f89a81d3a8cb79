//! `keymesh-csi check`: reports missing settings and programs, in a cluster or on one worker. It changes nothing.

use std::path::Path;

use clap::Args;
use keymesh_client::programs;
use keymesh_wire::printable::list_words;
use keymesh_wire::volumes::AUDIENCE;
use serde_json::Value;

use super::Report;
use super::cluster::{self, Objects, is_marked, list, name, namespace};
use super::manifests::{CLASSES, NAMESPACE, POLICY, proxy_name};
use super::setup::installed;
use crate::config::Config;
use crate::failure::{Failure, Result};
use crate::keys::advise_audit;
use crate::volume::{Worker, mounts};

const KINDS: &str = "storageclasses,csidrivers,daemonsets,persistentvolumes,persistentvolumeclaims,\
                     validatingadmissionpolicies,validatingadmissionpolicybindings";
const PROGRAMS: [&str; 8] =
    ["cryptsetup", "blkid", "mount", "umount", "mkfs.ext4", "resize2fs", "mkfs.xfs", "xfs_growfs"];
const INSTALL: &str = "run install.sh of `keymesh-csi setup`";

#[derive(Debug, Args)]
pub struct Check {
    /// Also try the logins of these namespaces, which have no encrypted volumes yet
    #[arg(long, num_args = 1.., value_name = "NAME")]
    namespace: Vec<String>,
    /// Check this worker instead of the cluster; run it in a pod of keymesh-csi
    #[arg(long, conflicts_with = "namespace")]
    node: bool,
}

impl Check {
    pub fn run(&self, worker: &Worker) -> Result<Report> {
        let (mut report, Worker { config, gateways, .. }) = (Report::default(), worker);
        for address in &gateways.addresses {
            report.add(&format!("gateway {} serves this computer", address.authority()), gateways.probe(address));
        }
        if self.node {
            check_node(worker, &mut report);
            return Ok(report);
        }
        let mut objects = cluster::objects(KINDS)?;
        objects.0.extend(cluster::proxy_settings()?);
        check_cluster(config, &objects, &mut report);
        let mut namespaces = objects.namespaces_with_volumes(&config.driver);
        namespaces.extend(self.namespace.iter().map(String::as_str));
        if namespaces.is_empty() {
            report.lines.push("No namespace has encrypted volumes yet; to try one, pass --namespace NAME".to_owned());
        }
        for namespace in namespaces {
            let keyring = config.keyring.of(namespace);
            for gateway in gateways.each() {
                let title = format!("namespace {namespace} at {}", gateway.addresses[0].authority());
                let listed = cluster::log_in(config, &gateway, namespace)
                    .and_then(|session| session.list().map(drop).map_err(|failure| advise_audit(failure, &keyring)));
                let listed = listed.map_err(|failure| failure.reworded(|text| format!("{title}: {text}")));
                report.add(&format!("{title} logs in, and lists the keys in {keyring}"), listed);
            }
        }
        let proxy = proxy_name(&config.driver);
        report.lines.push(format!(
            "To check a worker: kubectl exec --namespace {NAMESPACE} daemonset/{proxy} -- keymesh-csi check --node"
        ));
        Ok(report)
    }
}

fn require(is_true: bool, problem: impl FnOnce() -> String) -> Result<()> {
    if is_true { Ok(()) } else { Err(Failure::refused(problem())) }
}

fn check_node(worker: &Worker, report: &mut Report) {
    let missing =
        Vec::from_iter(PROGRAMS.into_iter().filter(|program| programs::find(program).is_none()).map(str::to_owned));
    let programs =
        require(missing.is_empty(), || format!("the image lacks {}; use that of keymesh-csi", list_words(&missing)));
    report.add("all programs are installed", programs);
    let mapper = std::fs::File::open("/dev/mapper/control").map(drop).map_err(|error| {
        Failure::refused(format!("cannot use the device mapper: {error}; run `modprobe dm-crypt` on the worker"))
    });
    report.add("the kernel has the device mapper", mapper);
    report.add("kubelet sees the proxy's mounts", mounts::ensure_shared(&worker.config.kubelet.join("pods")));
    report.add(&format!("{} answers", worker.config.driver), worker.probe_driver());
}

fn check_cluster(config: &Config, objects: &Objects, report: &mut Report) {
    let (driver, proxy) = (&config.driver, proxy_name(&config.driver));
    let is_same = installed(objects, driver).is_some_and(|present| {
        (&present.keyring, &present.driver_socket, present.new_disks)
            == (&config.keyring, &config.driver_socket, config.new_disks)
    });
    report.add(
        "the cluster has these keyrings and this socket",
        require(is_same, || format!("the cluster lacks these settings; {INSTALL}")),
    );

    let own = objects.of("DaemonSet").find(|set| namespace(set) == NAMESPACE && name(set) == proxy);
    report.add(
        "the proxy is ready on its nodes",
        own.ok_or_else(|| Failure::refused(format!("the proxy is missing; {INSTALL}"))).and_then(is_ready),
    );

    let registrars =
        Vec::from_iter(objects.registrars().filter(|one| Path::new(one.driver_socket()) == config.driver_socket));
    if registrars.is_empty() {
        let socket = config.driver_socket.display();
        report
            .add("", Err(Failure::refused(format!("no DaemonSet registers {socket}; run `keymesh-csi setup` again"))));
    }
    for registrar in registrars {
        let title = registrar.title();
        let nodes = |set: &Value| set["status"]["desiredNumberScheduled"].as_u64();
        let uses = require(Path::new(&registrar.socket) == config.socket(), || {
            format!(
                "{title} bypasses the proxy, perhaps since an upgrade, so encrypted volumes do not mount; run `keymesh-csi setup` and install.sh again"
            )
        });
        let covers = || {
            require(own.is_none_or(|own| nodes(own) >= nodes(registrar.daemon_set)), || {
                format!(
                    "{title} runs on nodes without the proxy, where no volume mounts; run `keymesh-csi setup` and install.sh again"
                )
            })
        };
        report.add(
            &format!("{title} registers the proxy"),
            uses.and_then(|()| covers()).and_then(|()| is_ready(registrar.daemon_set)),
        );
    }

    let spec = objects.named("CSIDriver", driver).map_or(&Value::Null, |driver| &driver["spec"]);
    let sends =
        spec["podInfoOnMount"] == true && list(&spec["tokenRequests"]).iter().any(|one| one["audience"] == AUDIENCE);
    report.add(
        "kubelet sends the pods' tokens",
        require(sends, || format!("the CSIDriver {driver} requests no token for {AUDIENCE}; {INSTALL}")),
    );

    let has_policy = ["ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"]
        .iter()
        .all(|kind| objects.named(kind, POLICY).is_some());
    report.add(
        "the admission policy exists",
        require(has_policy, || {
            format!("raw block claims would be plain, because the admission policy is missing; {INSTALL}")
        }),
    );

    if objects.classes_of(driver).next().is_none() {
        report.add("", Err(Failure::refused(format!("{driver} has no class for encrypted volumes; {INSTALL}"))));
    }
    for class in objects.of("StorageClass").filter(|class| class["provisioner"] == *driver) {
        let title = name(class);
        match (title.starts_with(CLASSES), is_marked(class)) {
            (false, false) => {}
            (true, true) => report.add(&format!("class {title} encrypts its volumes"), Ok(())),
            (true, false) => report.add(
                "",
                Err(Failure::refused(format!(
                    "class {title} does not encrypt; replace it with `keymesh-csi setup --name {title}`"
                ))),
            ),
            (false, true) => report.add(
                "",
                Err(Failure::refused(format!(
                    "class {title} accepts raw block claims, which are plain; give it a name that starts with {CLASSES}"
                ))),
            ),
        }
    }
}

fn is_ready(set: &Value) -> Result<()> {
    let number = |field: &str| set["status"][field].as_u64().unwrap_or_default();
    let (ready, wanted) =
        (number("numberReady").min(number("updatedNumberScheduled")), number("desiredNumberScheduled"));
    require(ready == wanted && wanted > 0, || {
        let (namespace, name) = (namespace(set), name(set));
        format!(
            "{namespace}/{name} is ready and up to date on {ready} of {wanted} nodes; see `kubectl get pods --namespace {namespace}`"
        )
    })
}
