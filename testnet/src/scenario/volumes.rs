//! Volumes of Kubernetes on this machine: the real proxy, gateways and nodes, with loop devices. `workers` has the real kubelet.
//!
//! Every step after the first is a case, which `--case` runs alone.

mod admins;
mod faults;
mod pods;
mod refusals;
pub(super) mod site;

use std::fs;
use std::path::Path;

use keymesh_clouds::{KeyType, Signer, oidc};
use keymesh_wire::volumes::{AUDIENCE, MOUNT, secret_path};
use serde_json::{Value, json};

use self::site::{KEYRINGS, VolumeSite};
use super::ScenarioSteps;
use crate::csi::driver::NAME;
use crate::csi::worker::{Disk, ONE_WRITER, Pod, Worker};
use crate::error::{TestnetError, promised};
use crate::metadata::wall_now;
use crate::protocols::VaultClient;
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};

const ISS: &str = "https://cluster.example";
/// The script that creates a blank disk.
const BLANK: &str = "truncate --size 32M $0";
/// The file that pods write, and its content.
const FILE: (&str, &str) = ("ledger", "the balance is 4711");

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Volumes {
    worker: Option<Worker>,
    site: VolumeSite,
    /// The key with which the cluster signs tokens.
    issuer: Signer,
}

impl ScenarioSteps for Volumes {
    const NAME: &'static str = "volumes";
    const ABOUT: &'static str =
        "keymesh-csi encrypts, clones and refuses loop devices; needs root, and micromamba for `cluster`";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] =
        &[("cryptsetup", "cryptsetup-bin"), ("mkfs.ext4", "e2fsprogs"), ("mkfs.xfs", "xfsprogs"), ("jq", "jq")];
    const PREPARES: Option<usize> = Some(1);
    const STEPS: &'static [Step<Self>] = &[
        MESH,
        pods::LIFE,
        pods::CLONES,
        refusals::REFUSALS,
        faults::OUTAGE,
        faults::KILLS,
        faults::BACKUP,
        admins::RESCUE,
        admins::MISTAKES,
        pods::TIMES,
        admins::CLUSTER,
        faults::RELEASED,
        faults::REVOKED,
    ];

    fn new(net: Testnet) -> Self {
        Self { worker: None, site: VolumeSite::new(net), issuer: Signer::root("accounts", KeyType::Rsa) }
    }

    fn into_net(self) -> Testnet {
        self.site.logins.mesh.net
    }
}

impl Volumes {
    fn worker(&self) -> &Worker {
        self.worker.as_ref().expect("the first step starts it")
    }

    /// Changes the worker, and restarts its proxy and its driver.
    fn restart(&mut self, change: impl FnOnce(&mut Worker)) -> Result<(), TestnetError> {
        let worker = self.worker.as_mut().expect("the first step starts it");
        change(worker);
        worker.restart()
    }

    /// Restarts the proxy with the keyrings of this template, and with further settings.
    fn configure(&mut self, keyrings: &str, further: &str) -> Result<(), TestnetError> {
        let (gateways, authority) = (self.site.addresses(), self.site.net().dir.join("gateways.pem"));
        self.worker().run(
            "cat \"${@:1}\" >$0",
            &[&authority, &self.site.logins.gateways[0].authority(), &self.site.logins.gateways[1].authority()],
        )?;
        self.worker().configure(&format!(
            "gateways = {gateways:?}\nauthority = {authority:?}\nkeyring = {keyrings:?}\n{further}"
        ))?;
        self.restart(|_| ())
    }

    /// Returns a pod that writes to an ext4 volume.
    fn pod(&self, namespace: &str, name: &str) -> Pod {
        let mut claims =
            oidc::claims(ISS, &format!("system:serviceaccount:{namespace}:{name}"), AUDIENCE, wall_now().0 / 1000);
        claims["kubernetes.io"] = json!({ "pod": { "name": name }, "node": { "name": "worker-1" } });
        let (namespace, name, token) =
            (namespace.to_owned(), name.to_owned(), Some(oidc::token(&self.issuer, &claims)));
        Pod { namespace, name, token, file_system: "keymesh-ext4", access: ONE_WRITER, is_read_only: false }
    }

    /// Returns a new volume to which this pod has written its file. It is not mounted.
    fn used(&self, id: &str, pod: &Pod) -> Result<Disk, TestnetError> {
        // XFS needs 300 MB.
        let disk =
            self.worker().disk(id, if pod.file_system.ends_with("xfs") { "truncate --size 320M $0" } else { BLANK })?;
        write(&self.worker().publish(&disk, pod)?)?;
        self.worker().release(&disk, pod)?;
        Ok(disk)
    }

    /// Checks that a pod finds the file, and ends it.
    fn expect_file(&self, disk: &Disk, pod: &Pod) -> Result<(), TestnetError> {
        expect_file_in(&self.worker().publish(disk, pod)?)?;
        Ok(self.worker().release(disk, pod)?)
    }

    /// Checks that a pod gets an error with this text, and that the disk stays as it is. Returns the error.
    fn expect_refusal(&self, disk: &Disk, pod: &Pod, text: &str) -> Result<tonic::Status, TestnetError> {
        let (before, id) = (disk.fingerprint(), &disk.id);
        let Err(refusal) = self.worker().publish(disk, pod) else {
            return Err(TestnetError::Unexpected(format!("{id} is mounted, instead of an error with `{text}`")));
        };
        promised!(refusal.message().contains(text), "{id}: expected `{text}`, but got: {}", refusal.message());
        promised!(disk.fingerprint() == before, "{id} was changed, although it was refused: {}", refusal.message());
        self.worker().release(disk, pod)?;
        Ok(refusal)
    }

    /// Sends a request about the secret of a volume in `shop`, and returns its status and its data.
    fn about_secret(&self, id: &str, method: &str, body: Option<&Value>) -> Result<(u16, Value), TestnetError> {
        let (gateway, token) = (&self.site.logins.gateways[0], self.pod("shop", "test").token.unwrap_or_default());
        let client = VaultClient::new("", "", gateway.addresses.vault, &gateway.authority())?;
        let client = client.with_token(&KEYRINGS.replace("{namespace}", "shop"), &token);
        let path = format!("/v1/{MOUNT}/data/{}", secret_path(NAME, id).replace('%', "%25"));
        let answer = client.send((method, &path), Some(&client.log_in()?), body)?;
        Ok((answer.status, serde_json::from_slice::<Value>(&answer.body).unwrap_or_default()["data"].take()))
    }

    /// Repeats a check until it passes, because gateways learn of changes with a delay.
    fn soon(&self, what: &str, check: impl Fn() -> Result<(), TestnetError>) -> Result<(), TestnetError> {
        self.site.net().wait(what, TIMEOUT, || Ok(check().map_err(|error| error.to_string()))).map(drop)
    }

    /// Checks that no mapping, mount or folder of a volume is left.
    fn expect_nothing_left(&self) -> Result<(), TestnetError> {
        let left = self.worker().run(
            "find /dev/mapper -name 'keymesh-*'; findmnt -rno TARGET -R kubelet | tail -n +2; find kubelet -path '*/keymesh/*'",
            &[],
        )?;
        promised!(left.is_empty(), "the worker still has {left}");
        Ok(())
    }
}

/// Returns what `kubectl` lists for a cluster with only this volume.
fn list_of(disk: &Disk) -> String {
    let csi = json!({ "driver": NAME, "volumeHandle": disk.id, "fsType": "keymesh-ext4" });
    json!({ "items": [{ "kind": "PersistentVolume", "spec": { "csi": csi } }] }).to_string()
}

fn write(mounted: &Path) -> Result<(), TestnetError> {
    fs::write(mounted.join(FILE.0), FILE.1).map_err(TestnetError::io("write to", mounted))
}

fn expect_file_in(mounted: &Path) -> Result<(), TestnetError> {
    let content = fs::read_to_string(mounted.join(FILE.0)).map_err(TestnetError::io("read the file in", mounted))?;
    promised!(content == FILE.1, "the file has `{content}`");
    Ok(())
}

const MESH: Step<Volumes> = Step {
    name: "mesh",
    title: "A tenant that requires backups trusts a cluster, and admits two namespaces",
    run: |scenario, _| {
        let site = &mut scenario.site;
        site.begin()?;
        let keys = site.logins.write("keys.json", &oidc::key_set(&[&scenario.issuer]))?;
        site.admin(&format!("issuer trust prod --iss {ISS} --keys {keys}"))?;
        for namespace in ["shop", "mail"] {
            site.admit(&format!(
                "payments/volumes/{namespace} volumes --issuer prod --kubernetes-namespace {namespace}"
            ))?;
        }
        site.logins.start_gateways()?;
        scenario.worker = Some(Worker::new(site.net())?);
        scenario.configure(KEYRINGS, "")
    },
};
