//! A tenant with two gateways for volumes, whose keys have to be in a backup.

use std::path::PathBuf;

use serde_json::Value;

use crate::csi::cluster::{IMAGE, VolumeCluster};
use crate::error::TestnetError;
use crate::kubernetes::ISS;
use crate::scenario::logins::LoginSite;
use crate::scenario::scenario_mesh::EQUAL;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Tool;

pub(super) const KEYRINGS: &str = "payments/volumes/{namespace}";

#[derive(Debug)]
pub(in crate::scenario) struct VolumeSite {
    pub logins: LoginSite,
}

impl VolumeSite {
    pub fn new(net: Testnet) -> Self {
        Self { logins: LoginSite::new(net) }
    }

    pub fn net(&self) -> &Testnet {
        &self.logins.mesh.net
    }

    /// Returns the directory to which the nodes back up.
    pub(super) fn bucket(&self) -> PathBuf {
        self.net().dir.join("bucket")
    }

    /// Starts the nodes. The backups open with `safe.holder-key`, and the root with `dora.holder-key` and `emil.holder-key`.
    pub fn begin(&mut self) -> Result<(), TestnetError> {
        let (bucket, net) = (self.bucket(), &mut self.logins.mesh.net);
        std::fs::create_dir(&bucket).map_err(TestnetError::io("make", &bucket))?;
        for holder in ["safe", "dora", "emil"] {
            net.cli().working_in(&net.dir).json(["holder", "new", holder, "--out", &format!("{holder}.holder-key")])?;
        }
        let sections = format!("[backup]\nto = [{:?}]\ndestinations = [{bucket:?}]\n", net.dir.join("safe.holder"));
        net.nodes.iter_mut().for_each(|node| node.sections.clone_from(&sections));
        self.logins.begin()?;
        self.admin("namespace create payments/volumes")?;
        self.admin("root holders dora.holder emil.holder --threshold 2")?;
        let require = || Ok(self.admin("backup require safe.holder").map(drop).map_err(|error| error.to_string()));
        self.net().wait("the holders' shares", TIMEOUT, require).map(drop)
    }

    /// Runs a command as the admin in the mesh's directory, and returns its text once all nodes have the result.
    pub fn admin(&self, line: &str) -> Result<String, TestnetError> {
        let text = self.as_admin(self.net().text_cli_as("admin"))?.text(line.split_whitespace())?;
        self.net().wait_equal(&self.net().all(), EQUAL).map(|_| text)
    }

    fn as_admin(&self, cli: Tool) -> Result<Tool, TestnetError> {
        Ok(cli.working_in(&self.net().dir).with(["--tenant", &self.logins.mesh.tenant()?.id]))
    }

    /// Adds a client of both gateways.
    pub(in crate::scenario) fn admit(&self, options: &str) -> Result<String, TestnetError> {
        let machines = Vec::from_iter(self.logins.gateways.iter().map(|gateway| gateway.instance.subject.as_str()));
        self.admin(&format!("client add {options} --gateway {}", machines.join(" ")))
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.logins.gateways.iter().map(|gateway| format!("https://{}", gateway.addresses.vault)).collect()
    }

    /// Trusts a cluster as the issuer `real`, admits `shop`, and writes the files of `keymesh-csi setup`.
    pub(in crate::scenario) fn set_up(
        &mut self,
        cluster: &VolumeCluster,
        keyrings: &str,
    ) -> Result<String, TestnetError> {
        let keys = self.logins.write("real.json", &cluster.cluster.keys()?)?;
        self.admin(&format!("issuer trust real --iss {ISS} --keys {keys}"))?;
        self.admit(&format!(
            "{} volumes --issuer real --kubernetes-namespace shop",
            keyrings.replace("{namespace}", "shop")
        ))?;
        self.logins.start_gateways()?;
        let authorities =
            Vec::from_iter(self.logins.gateways.iter().map(|gateway| gateway.authority().display().to_string()));
        let (gateways, authorities) = (self.addresses().join(" "), authorities.join(" "));
        cluster.run(&format!("keymesh-csi setup disks --gateway {gateways} --authority {authorities} --keyring '{keyrings}' --image {IMAGE}"))
    }

    /// Returns the keys of an issuer's volumes, as `key compare` shows them for a list of `kubectl`.
    pub(in crate::scenario) fn compare(&self, issuer: &str, list: &str) -> Result<Vec<Value>, TestnetError> {
        let file = self.logins.write("volumes.json", list)?;
        self.net().wait_equal(&self.net().all(), EQUAL)?;
        let compared =
            self.as_admin(self.net().cli_as("admin"))?.json(["key", "compare", &file, "--issuer", issuer])?;
        Ok(compared.list("/keys")?.to_vec())
    }

    /// Destroys the key that the only volume in a list needs.
    pub(in crate::scenario) fn destroy_key(&self, issuer: &str, list: &str) -> Result<(), TestnetError> {
        let keys = self.compare(issuer, list)?;
        let needed = keys.iter().find(|key| key["secret"].is_string()).and_then(|key| key["path"].as_str());
        let path = needed.ok_or_else(|| TestnetError::Unexpected(format!("no key is needed: {keys:?}")))?;
        self.admin(&format!("key destroy {path} --yes")).map(drop)
    }
}
