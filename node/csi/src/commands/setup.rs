//! `keymesh-csi setup`: writes the manifests for a cluster, with scripts that install and remove them. It changes nothing there.

use std::fs;
use std::path::PathBuf;

use clap::Args;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::disks::FileSystem;
use keymesh_fetcher::https::HttpsClient;
use keymesh_wire::printable::{list_words, shell_word};
use keymesh_wire::text::{self, trim_copied};
use keymesh_wire::volumes::MARK;
use serde_json::{Value, json};

use super::Report;
use super::cluster::{self, FILE_SYSTEM, Objects, Registrar, name, namespace};
use super::manifests::{self, AUTHORITY, CLASSES, CONFIG, NAMESPACE, as_list, proxy_name};
use crate::config::{Config, NewDisks, VERSION};
use crate::failure::{Failure, Result};

/// Drivers that decide in their controller whether a volume is raw, so that the node cannot ask for a device.
const UNSUPPORTED: [&str; 2] = ["csi.trident.netapp.io", "csi.vsphere.vmware.com"];
const AUTHORITY_BYTES: usize = 256 * 1024;

#[derive(Debug, Args)]
pub struct Setup {
    /// Copy this StorageClass of the driver; `kubectl get storageclasses` lists them
    #[arg(value_name = "CLASS")]
    class: String,
    /// Get keys from Vault's API at these gateways, which run outside the cluster
    #[arg(long, required = true, num_args = 1.., value_name = "URL")]
    gateway: Vec<String>,
    /// Trust the authorities in these files, such as the ca.pem of each gateway
    #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
    authority: Vec<PathBuf>,
    /// Keep each namespace's keys in this keyring, such as 'prod/volumes/{namespace}'
    #[arg(long, value_name = "PATH")]
    keyring: String,
    /// Run this image of keymesh-csi, from a registry that the workers reach
    #[arg(long)]
    image: String,
    /// Give the new class this name, which starts with keymesh
    #[arg(long, default_value = CLASSES)]
    name: String,
    /// Make this file system on new volumes: ext4 or xfs [default: that of the copied class]
    #[arg(long, value_name = "TYPE")]
    file_system: Option<FileSystem>,
    /// Format disks with this content
    #[arg(long, value_name = "CONTENT", value_enum, default_value_t)]
    new_disks: NewDisks,
    /// Patch this DaemonSet [default: the one whose socket has the driver's name in its path]
    #[arg(long, value_name = "NAMESPACE/NAME")]
    daemon_set: Option<String>,
    /// Serve metrics on this port of each pod
    #[arg(long, default_value_t = 9465, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Write the files to this directory
    #[arg(long, value_name = "DIRECTORY", default_value = "keymesh-volumes")]
    out: PathBuf,
}

impl Setup {
    pub fn run(&self) -> Result<Report> {
        let mut objects = cluster::objects("storageclasses,csidrivers,daemonsets")?;
        objects.0.extend(cluster::proxy_settings()?);
        let context = cluster::kubectl(&["config", "current-context"])?;
        let files = self.files(&objects, &context, &self.authorities()?)?;
        fs::create_dir_all(&self.out).map_err(Failure::io("create", &self.out))?;
        for (file, content) in &files {
            let path = self.out.join(file);
            AtomicFile::rewrite(&path, content.as_bytes()).map_err(Failure::io("write", &path))?;
        }
        let file = |name: &str| shell_word(&self.out.join(name).to_string_lossy());
        let lines = [
            format!(
                "Wrote the files for the class {} in the context {context}. They contain no secret. Next:",
                self.name
            ),
            format!("  sh {}    # restarts the driver's pods on all nodes; mounted volumes stay", file("install.sh")),
            format!("  keymesh-csi check --config {}", file(CONFIG)),
            format!("To remove everything again: sh {}", file("undo.sh")),
        ];
        Ok(Report { lines: lines.into(), has_problems: false })
    }

    fn authorities(&self) -> Result<String> {
        let read = |file: &PathBuf| {
            HttpsClient::new(Some(file)).map_err(Failure::refused)?;
            let content = text::read(file, AUTHORITY_BYTES).map_err(Failure::refused)?;
            match content.contains("PRIVATE KEY") {
                true => Err(Failure::refused(format!(
                    "{} contains a private key; name the gateway's ca.pem",
                    file.display()
                ))),
                false => Ok(content + "\n"),
            }
        };
        self.authority.iter().map(read).collect()
    }

    fn files(&self, objects: &Objects, context: &str, authorities: &str) -> Result<Vec<(&'static str, String)>> {
        let (class, driver) = self.class(objects)?;
        let registrar = self.registrar(objects, name(driver))?;
        let settings = self.settings(name(driver), &registrar)?;
        let config = Config::parse(&settings)?;
        ensure_same_keyrings(objects, &config)?;
        let (socket, data) = (config.socket(), json!({ CONFIG: settings, AUTHORITY: authorities }));
        let [csi_driver, undo_csi_driver] = manifests::driver_patches(driver);
        let documents = [
            ("shared.json", as_list(&manifests::shared())),
            ("proxy.json", as_list(&manifests::proxy(&config, data, trim_copied(&self.image), registrar.daemon_set))),
            ("class.json", class),
            ("csidriver.patch.json", csi_driver),
            ("csidriver.undo.json", undo_csi_driver),
            ("daemonset.patch.json", registrar.patch(&socket.to_string_lossy())),
            ("daemonset.undo.json", registrar.patch(registrar.driver_socket())),
        ];
        let [install, undo] = scripts(context, &config.driver, registrar.daemon_set);
        let texts =
            [(CONFIG, settings), (AUTHORITY, authorities.to_owned()), ("install.sh", install), ("undo.sh", undo)];
        Ok(documents.into_iter().map(|(file, json)| (file, format!("{json:#}\n"))).chain(texts).collect())
    }

    /// Returns the new class, and its CSIDriver.
    fn class<'o>(&self, objects: &'o Objects) -> Result<(Value, &'o Value)> {
        let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
        if !self.name.starts_with(CLASSES) || !self.name.bytes().all(is_name) {
            return Err(Failure::refused(format!(
                "--name needs small letters, digits and hyphens, and has to start with {CLASSES}, because only such classes refuse \
                 plain volumes"
            )));
        }
        let plain = objects.named("StorageClass", &self.class).ok_or_else(|| {
            Failure::refused(format!(
                "the cluster has no StorageClass {}; see `kubectl get storageclasses`",
                self.class
            ))
        })?;
        let provisioner = cluster::text(&plain["provisioner"]);
        if UNSUPPORTED.contains(&provisioner) {
            return Err(Failure::refused(format!(
                "{provisioner} cannot give a node the raw device of such a volume; use another driver"
            )));
        }
        let driver = objects.named("CSIDriver", provisioner).ok_or_else(|| {
            Failure::refused(format!(
                "the cluster has no CSIDriver {provisioner}; name a class of a CSI driver for block storage"
            ))
        })?;
        let parameters = plain["parameters"].as_object().into_iter().flatten();
        let types = parameters.filter(|(name, _)| *name == FILE_SYSTEM || name.eq_ignore_ascii_case("fstype"));
        let present = types.filter_map(|(_, kind)| cluster::text(kind).trim_start_matches(MARK).parse().ok()).next();
        let class = manifests::class(plain, &self.name, self.file_system.or(present).unwrap_or_default());
        let differs = |known: &&Value| ["provisioner", "parameters"].iter().any(|field| known[field] != class[field]);
        if objects.named("StorageClass", &self.name).filter(differs).is_some() {
            return Err(Failure::refused(format!(
                "the class {} exists with other settings; pass another --name",
                self.name
            )));
        }
        Ok((class, driver))
    }

    fn registrar<'o>(&self, objects: &'o Objects, driver: &str) -> Result<Registrar<'o>> {
        let is_meant = |one: &Registrar<'_>| match &self.daemon_set {
            Some(title) => one.title() == *title,
            None => one.socket.split('/').any(|part| part == driver),
        };
        let mut found = Vec::from_iter(objects.registrars().filter(is_meant));
        found.pop().filter(|_| found.is_empty()).ok_or_else(|| {
            let all = Vec::from_iter(objects.registrars().map(|one| one.title()));
            Failure::refused(match all.is_empty() {
                true => {
                    format!("no DaemonSet registers a driver with --kubelet-registration-path; install {driver} first")
                }
                false => format!(
                    "cannot tell which DaemonSet runs {driver}; pass --daemon-set with one of {}",
                    list_words(&all)
                ),
            })
        })
    }

    fn settings(&self, driver: &str, registrar: &Registrar<'_>) -> Result<String> {
        let socket = registrar.driver_socket();
        let (kubelet, _) = socket.split_once("/plugins/").ok_or_else(|| {
            Failure::refused(format!(
                "the driver's socket {socket} is not in kubelet's directory `plugins`; move it there"
            ))
        })?;
        // TOML reads these values as JSON writes them.
        let values = [
            ("version", json!(VERSION)),
            ("driver", json!(driver)),
            ("driver-socket", json!(socket)),
            ("kubelet", json!(kubelet)),
            ("gateways", json!(self.gateway)),
            ("authority", json!(AUTHORITY)),
            ("keyring", json!(self.keyring)),
            ("new-disks", json!(self.new_disks)),
            ("monitoring", json!(format!("[::]:{}", self.port))),
        ];
        Ok(values.iter().map(|(name, value)| format!("{name} = {value}\n")).collect())
    }
}

/// Returns the settings with which a driver's proxy runs in the cluster.
pub(super) fn installed(objects: &Objects, driver: &str) -> Option<Config> {
    let own = objects.of("ConfigMap").find(|map| namespace(map) == NAMESPACE && name(map) == proxy_name(driver))?;
    Config::parse(cluster::text(&own["data"][CONFIG])).ok()
}

/// Refuses other keyrings than the running proxy has, because its volumes would not find their keys.
fn ensure_same_keyrings(objects: &Objects, new: &Config) -> Result<()> {
    match installed(objects, &new.driver).filter(|present| present.keyring != new.keyring) {
        None => Ok(()),
        Some(present) => Err(Failure::refused(format!(
            "the cluster's volumes have their keys in {}, and would not open with another --keyring; pass that one, or first run undo.sh",
            present.keyring.of("{namespace}")
        ))),
    }
}

/// Returns the scripts that install and remove everything. The driver uses the proxy only while that runs.
fn scripts(context: &str, driver: &str, daemon_set: &Value) -> [String; 2] {
    let start = format!(
        "set -eu\ncd \"$(dirname \"$0\")\"\nkubectl() {{ command kubectl --context {} \"$@\"; }}\n",
        shell_word(context)
    );
    let (proxy, theirs) =
        (proxy_name(driver), format!("--namespace {} daemonset/{}", namespace(daemon_set), name(daemon_set)));
    let patch = |step: &str| {
        [
            format!("kubectl patch csidriver {driver} --type merge --patch-file csidriver.{step}.json\n"),
            format!(
                "kubectl patch {theirs} --patch-file daemonset.{step}.json\nkubectl rollout status {theirs} --timeout 30m\n"
            ),
        ]
    };
    let ([tokens, socket], [no_tokens, own_socket]) = (patch("patch"), patch("undo"));
    let install = format!(
        "#!/bin/sh\n# Puts keymesh-csi between kubelet and {driver}. It can be repeated.\n{start}\
         kubectl apply --filename shared.json --filename proxy.json\n\
         kubectl rollout status --namespace {NAMESPACE} daemonset/{proxy} --timeout 30m\n\
         {socket}{tokens}kubectl apply --filename class.json\n"
    );
    let undo = format!(
        "#!/bin/sh\n# Removes keymesh-csi for {driver}. Keys and disks stay. With --force, encrypted volumes may exist, and no longer mount.\n\
         {start}volumes=$(kubectl get persistentvolumes --output jsonpath='{{range .items[*]}}{{.spec.csi.driver}} {{.spec.csi.fsType}}{{\"\\n\"}}{{end}}')\n\
         if [ \"${{1:-}}\" != --force ] && echo \"$volumes\" | grep -q '^{driver} {MARK}'; then\n  \
         echo 'encrypted volumes exist, and would no longer mount; delete them, or stop their pods and pass --force' >&2\n  exit 1\nfi\n\
         kubectl delete --ignore-not-found --filename class.json\n{no_tokens}{own_socket}\
         kubectl delete --ignore-not-found --filename proxy.json\n\
         others=$(kubectl get --namespace {NAMESPACE} daemonsets --output name)\n\
         [ -n \"$others\" ] || kubectl delete --ignore-not-found --filename shared.json\n"
    );
    [install, undo]
}
