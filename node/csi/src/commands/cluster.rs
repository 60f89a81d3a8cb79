//! Reads a cluster with `kubectl`.

use std::process::{Command, Stdio};

use keymesh_wire::secret::SecretBytes;
use keymesh_wire::volumes::{AUDIENCE, MARK};
use serde_json::Value;

use super::manifests::NAMESPACE;
use crate::config::{Config, SOCKET_ENDING};
use crate::failure::{Failure, Result};
use crate::keys::{Gateways, Session, advise_admission};

/// The parameter of a class with the file system type.
pub(super) const FILE_SYSTEM: &str = "csi.storage.k8s.io/fstype";
/// The registrar's option with the socket that kubelet calls.
const REGISTRATION: &str = "-kubelet-registration-path";

pub(super) fn kubectl(arguments: &[&str]) -> Result<String> {
    let output = Command::new("kubectl").args(arguments).stdin(Stdio::null()).output().map_err(|error| {
        Failure::refused(format!("cannot run kubectl: {error}; install it, and let its current context be the cluster"))
    })?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        let reason = reason.trim().lines().last().unwrap_or_default();
        return Err(Failure::failed(format!("`kubectl {}` failed: {reason}", arguments.join(" "))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns all objects of these kinds, which commas separate.
pub(super) fn objects(kinds: &str) -> Result<Objects> {
    get(kinds, "--all-namespaces").map(Objects)
}

/// Returns the ConfigMaps of the proxies.
pub(super) fn proxy_settings() -> Result<Vec<Value>> {
    get("configmaps", &format!("--namespace={NAMESPACE}"))
}

fn get(kinds: &str, place: &str) -> Result<Vec<Value>> {
    let list = serde_json::from_str(&kubectl(&["get", kinds, place, "--output=json"])?);
    let mut list: Value = list.map_err(|error| Failure::failed(format!("kubectl prints no JSON: {error}")))?;
    Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
}

/// Logs in for a namespace as its pods do, with a token of the account `default`.
pub(super) fn log_in<'g>(config: &Config, gateways: &'g Gateways, namespace: &str) -> Result<Session<'g>> {
    let options = [format!("--namespace={namespace}"), format!("--audience={AUDIENCE}")];
    let token = SecretBytes::from_string(kubectl(&["create", "token", "default", &options[0], &options[1]])?);
    let keyring = config.keyring.of(namespace);
    gateways.log_in(&keyring, &token).map_err(|failure| advise_admission(failure, &keyring, namespace))
}

pub(super) struct Objects(pub Vec<Value>);

impl Objects {
    pub(super) fn of(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    pub(super) fn named(&self, kind: &str, wanted: &str) -> Option<&Value> {
        self.0.iter().find(|object| object["kind"] == kind && name(object) == wanted)
    }

    /// Returns the namespaces that have encrypted volumes of this driver, or claims of its classes for them.
    pub(super) fn namespaces_with_volumes(&self, driver: &str) -> std::collections::BTreeSet<&str> {
        let classes = Vec::from_iter(self.classes_of(driver).map(name));
        let claims = self
            .of("PersistentVolumeClaim")
            .filter(|claim| classes.contains(&text(&claim["spec"]["storageClassName"])));
        let volumes = self.of("PersistentVolume").map(|volume| &volume["spec"]);
        let volumes =
            volumes.filter(|spec| spec["csi"]["driver"] == driver && text(&spec["csi"]["fsType"]).starts_with(MARK));
        let of_volumes = volumes.filter_map(|spec| spec["claimRef"]["namespace"].as_str());
        claims.map(namespace).chain(of_volumes).collect()
    }

    /// Returns the driver's classes for encrypted volumes.
    pub(super) fn classes_of(&self, driver: &str) -> impl Iterator<Item = &Value> {
        self.of("StorageClass").filter(move |class| class["provisioner"] == driver && is_marked(class))
    }

    /// Returns the registrars in all DaemonSets for Linux.
    pub(super) fn registrars(&self) -> impl Iterator<Item = Registrar<'_>> {
        self.of("DaemonSet").filter_map(Registrar::of).filter(|registrar| registrar.socket.starts_with('/'))
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn is_marked(class: &Value) -> bool {
    text(&class["parameters"][FILE_SYSTEM]).starts_with(MARK)
}

/// The container that tells kubelet the socket of a driver.
pub(super) struct Registrar<'o> {
    pub daemon_set: &'o Value,
    container: &'o Value,
    /// The list with the path, `args` or `command`, and the path's position in it.
    place: (&'static str, usize),
    /// The start of that entry, before the path.
    option: &'o str,
    /// The path, with variables replaced.
    pub socket: String,
}

impl<'o> Registrar<'o> {
    fn of(daemon_set: &'o Value) -> Option<Self> {
        let containers = list(&daemon_set["spec"]["template"]["spec"]["containers"]).iter();
        containers.flat_map(|container| ["args", "command"].map(|field| (container, field))).find_map(
            |(container, field)| {
                let words = Vec::from_iter(list(&container[field]).iter().map(text));
                let is_option = |word: &&str| {
                    word.split('=').next().is_some_and(|name| name.starts_with('-') && name.ends_with(REGISTRATION))
                };
                let at = words.iter().position(is_option)?;
                let (at, (option, path)) = match words[at].find('=') {
                    Some(sign) => (at, words[at].split_at(sign + 1)),
                    None => (at + 1, ("", *words.get(at + 1)?)),
                };
                let replace = |path: String, variable: &Value| {
                    path.replace(&format!("$({})", text(&variable["name"])), text(&variable["value"]))
                };
                let socket = list(&container["env"]).iter().rfold(path.to_owned(), replace);
                Some(Self { daemon_set, container, place: (field, at), option, socket })
            },
        )
    }

    /// Returns `NAMESPACE/NAME` of its DaemonSet.
    pub(super) fn title(&self) -> String {
        format!("{}/{}", namespace(self.daemon_set), name(self.daemon_set))
    }

    /// Returns the driver's own socket, even if the proxy's is registered already.
    pub(super) fn driver_socket(&self) -> &str {
        self.socket.strip_suffix(SOCKET_ENDING).unwrap_or(&self.socket)
    }

    /// Returns the strategic merge patch with which it registers this socket.
    pub(super) fn patch(&self, socket: &str) -> Value {
        let (field, at) = self.place;
        let mut words = self.container[field].clone();
        words[at] = format!("{}{socket}", self.option).into();
        serde_json::json!({ "spec": { "template": { "spec": { "containers": [{ "name": self.container["name"], field: words }] } } } })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_registered_socket_is_found_in_each_spelling() {
        let env = json!([{ "name": "DIR", "value": "/k/plugins/d" }, { "name": "SOCKET", "value": "$(DIR)/s" }]);
        for (field, words, patched) in [
            (
                "args",
                json!(["-v=5", "--kubelet-registration-path=/k/plugins/d/s"]),
                json!(["-v=5", "--kubelet-registration-path=/p"]),
            ),
            ("args", json!(["-kubelet-registration-path=$(SOCKET)"]), json!(["-kubelet-registration-path=/p"])),
            (
                "command",
                json!(["r", "--kubelet-registration-path", "/k/plugins/d/s.keymesh"]),
                json!(["r", "--kubelet-registration-path", "/p"]),
            ),
        ] {
            let containers =
                json!([{ "name": "driver", "args": ["--endpoint=x"] }, { "name": "r", field: words, "env": env }]);
            let objects = Objects(vec![
                json!({ "kind": "DaemonSet", "spec": { "template": { "spec": { "containers": containers } } } }),
            ]);
            let registrar = objects.registrars().next().expect("a registrar");
            assert_eq!(registrar.driver_socket(), "/k/plugins/d/s");
            assert_eq!(
                registrar.patch("/p")["spec"]["template"]["spec"]["containers"],
                json!([{ "name": "r", field: patched }])
            );
        }
    }
}
