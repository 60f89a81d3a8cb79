//! Real API servers of Kubernetes on loopback, with their controllers if a test needs them.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use data_encoding::BASE64;
use keymesh_clouds::{KeyType, Purpose, Signer};
use serde_json::{Value, json};

use crate::error::{TestnetError, promised};
use crate::packages;
use crate::process::Process;
use crate::protocols::TlsServer;
use crate::testnet::Testnet;
use crate::topology::local_addresses;

/// The `iss` of every cluster that kubeadm creates, which is also its own audience.
pub(crate) const ISS: &str = "https://kubernetes.default.svc.cluster.local";
const KEYS: &str = "/openid/v1/jwks";
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns a program of Kubernetes, or `etcd`, from conda-forge.
pub(crate) fn program(name: &str) -> Result<PathBuf, TestnetError> {
    let package = match name {
        "etcd" => "etcd=3.4.16",
        "kubectl" => "kubernetes-client=1.34.3",
        "kubelet" => "kubernetes-node=1.34.3",
        _ => "kubernetes-server=1.34.3",
    };
    packages::from_conda(name, package)
}

/// An API server with its own etcd and signing key. Dropping it ends both.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// The file with the authority of its certificate.
    pub authority: PathBuf,
    /// Its directory, with the admin's `kubeconfig`.
    pub dir: PathBuf,
    pub server: TlsServer,
    processes: Vec<Process>,
}

impl Cluster {
    /// Starts a cluster with the service accounts `web` and `other` in the namespace `shop`.
    pub fn start(net: &Testnet, name: &str, key: KeyType) -> Result<Self, TestnetError> {
        let (dir, [api, etcd, peer]) = (net.dir.join(name), local_addresses()?);
        let root = Signer::root(name, KeyType::P256);
        let own = root.signer("api", KeyType::P256, &Purpose { service: &["127.0.0.1"], ..Purpose::default() });
        let accounts = Signer::root("accounts", key);
        fs::create_dir(&dir).map_err(TestnetError::io("make", &dir))?;
        for (file, content) in [
            ("ca.crt", root.pem()),
            ("tls.crt", own.pem()),
            ("tls.key", own.key_pem()),
            ("sa.crt", accounts.pem()),
            ("sa.key", accounts.key_pem()),
            ("users.csv", "admin,admin,1,system:masters\n".to_owned()),
            ("kubeconfig", kubeconfig(api, &root.pem())),
        ] {
            fs::write(dir.join(file), content).map_err(TestnetError::io("write to", &dir))?;
        }
        let of_etcd = format!(
            "--listen-client-urls http://{etcd} --advertise-client-urls http://{etcd} --listen-peer-urls http://{peer} \
             --initial-advertise-peer-urls http://{peer} --initial-cluster default=http://{peer}"
        );
        let of_api = format!(
            "--etcd-servers http://{etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port {} \
             --endpoint-reconciler-type none --tls-cert-file tls.crt --tls-private-key-file tls.key --token-auth-file users.csv \
             --allow-privileged --authorization-mode RBAC --service-account-issuer {ISS} --service-account-key-file sa.crt \
             --service-account-signing-key-file sa.key",
            api.port()
        );
        let mut processes = vec![spawn(&dir, "etcd", &of_etcd)?, spawn(&dir, "kube-apiserver", &of_api)?];
        let authority = dir.join("ca.crt");
        let server = TlsServer::new(api, &authority, None)?;
        net.wait(&format!("cluster {name}"), START_TIMEOUT, || {
            processes.iter_mut().try_for_each(Process::expect_running)?;
            Ok(send(&server, "/readyz", None).map(drop).map_err(|error| error.to_string()))
        })?;
        for (list, name) in [("", "shop"), ("/shop/serviceaccounts", "web"), ("/shop/serviceaccounts", "other")] {
            send(&server, &format!("/api/v1/namespaces{list}"), Some(json!({ "metadata": { "name": name } })))?;
        }
        Ok(Self { authority, dir, server, processes })
    }

    /// Starts the scheduler, and the controllers for volumes and DaemonSets.
    pub(crate) fn start_controllers(&mut self) -> Result<(), TestnetError> {
        let common = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0";
        let controllers =
            "daemonset,serviceaccount,namespace,garbagecollector,attachdetach,persistentvolume-binder,pvc-protection";
        self.processes.push(spawn(
            &self.dir,
            "kube-controller-manager",
            &format!("{common} --controllers {controllers}"),
        )?);
        self.processes.push(spawn(&self.dir, "kube-scheduler", common)?);
        Ok(())
    }

    /// Returns a token of a service account. Without audiences, it is for the cluster itself.
    pub fn token(&self, account: &str, audiences: &[&str]) -> Result<String, TestnetError> {
        let path = format!("/api/v1/namespaces/shop/serviceaccounts/{account}/token");
        let created = send(&self.server, &path, Some(json!({ "spec": { "audiences": audiences } })))?;
        Ok(created["status"]["token"].as_str().unwrap_or_default().to_owned())
    }

    /// Returns its key set.
    pub fn keys(&self) -> Result<String, TestnetError> {
        send(&self.server, KEYS, None).map(|keys| keys.to_string())
    }

    /// Lets unauthenticated clients read its keys, and returns their address.
    pub(crate) fn publish_keys(&self) -> Result<String, TestnetError> {
        let binding = json!({
            "metadata": { "name": "public-keys" },
            "roleRef": { "kind": "ClusterRole", "name": "system:service-account-issuer-discovery" },
            "subjects": [{ "kind": "Group", "name": "system:unauthenticated" }],
        });
        send(&self.server, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", Some(binding))?;
        Ok(format!("https://{}{KEYS}", self.server.address()))
    }
}

fn spawn(dir: &Path, name: &str, options: &str) -> Result<Process, TestnetError> {
    let mut command = Command::new(program(name)?);
    command.args(options.split_whitespace()).current_dir(dir);
    Process::spawn(name, command, &dir.join(format!("{name}.log")))
}

fn kubeconfig(api: SocketAddr, authority: &str) -> String {
    let cluster = json!({ "server": format!("https://{api}"), "certificate-authority-data": BASE64.encode(authority.as_bytes()) });
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{ "name": "test", "cluster": cluster }],
        "users": [{ "name": "admin", "user": { "token": "admin" } }],
        "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "admin", "namespace": "shop" } }],
    });
    config.to_string()
}

/// Sends a request as the cluster's admin.
fn send(server: &TlsServer, path: &str, body: Option<Value>) -> Result<Value, TestnetError> {
    let (method, body) = (if body.is_some() { "POST" } else { "GET" }, body.map(|body| body.to_string()));
    let fields = [("Authorization", "Bearer admin")];
    let answer = server.send((method, path), &fields, body.as_deref().map(str::as_bytes))?;
    promised!(answer.status < 300, "{path}: status {}: {}", answer.status, String::from_utf8_lossy(&answer.body));
    Ok(serde_json::from_slice(&answer.body).unwrap_or_default())
}
