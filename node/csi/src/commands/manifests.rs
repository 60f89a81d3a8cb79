//! The objects that `keymesh-csi setup` adds to a cluster.

use data_encoding::HEXLOWER;
use keymesh_client::disks::FileSystem;
use keymesh_wire::volumes::{AUDIENCE, MARK};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::cluster::{FILE_SYSTEM, list};
use crate::config::{self, Config};
use crate::volume::MAX_OPENINGS;

/// The namespace of the proxies.
pub(super) const NAMESPACE: &str = "keymesh-csi";
/// The name of the admission policy and of its binding.
pub(super) const POLICY: &str = "keymesh-csi";
/// The start of the names of the classes that the policy protects.
pub(super) const CLASSES: &str = "keymesh";
pub(super) const CONFIG: &str = "csi.toml";
pub(super) const AUTHORITY: &str = "authority.pem";

/// Returns the name of a driver's proxy.
pub(super) fn proxy_name(driver: &str) -> String {
    driver.to_lowercase()
}

pub(super) fn as_list(items: &[Value]) -> Value {
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

/// Returns the objects that the proxies of all drivers share. The policy refuses volumes of our classes that would be plain.
pub(super) fn shared() -> [Value; 3] {
    let labels = json!({ "pod-security.kubernetes.io/enforce": "privileged" });
    // The old annotation overrides the field. An object that was admitted earlier can still be changed, and so be deleted.
    let class = |object: &str| {
        format!(
            "{object}.metadata.?annotations[?'volume.beta.kubernetes.io/storage-class'].orValue({object}.spec.?storageClassName.orValue(''))"
        )
    };
    let applies = format!(
        "{new}.startsWith('{CLASSES}') && (oldObject == null || {} != {new})",
        class("oldObject"),
        new = class("object")
    );
    let resources = json!({
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CREATE", "UPDATE"],
        "resources": ["persistentvolumeclaims", "persistentvolumes"],
    });
    let validations = json!([
        {
            "expression": "object.spec.?volumeMode.orValue('') != 'Block'",
            "message": "keymesh does not encrypt raw block volumes; use volumeMode Filesystem, or a class without encryption",
        },
        {
            "expression": format!("request.kind.kind != 'PersistentVolume' || dyn(object.spec).?csi.?fsType.orValue('').startsWith('{MARK}')"),
            "message": format!("this volume of a keymesh class would not be encrypted; set csi.fsType to {MARK}ext4 or {MARK}xfs"),
        },
    ]);
    let admission = |kind: &str, spec: Value| json!({ "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": { "name": POLICY }, "spec": spec });
    [
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": NAMESPACE, "labels": labels } }),
        admission(
            "ValidatingAdmissionPolicy",
            json!({
                "matchConstraints": { "resourceRules": [resources] },
                "matchConditions": [{ "name": "keymesh-class", "expression": applies }],
                "validations": validations,
            }),
        ),
        admission("ValidatingAdmissionPolicyBinding", json!({ "policyName": POLICY, "validationActions": ["Deny"] })),
    ]
}

/// Returns the proxy's ConfigMap with these `files`, and its DaemonSet. That runs on the same nodes as the `driver`'s.
pub(super) fn proxy(config: &Config, files: Value, image: &str, driver: &Value) -> [Value; 2] {
    let name = proxy_name(&config.driver);
    let labels = json!({ "app.kubernetes.io/name": "keymesh-csi", "app.kubernetes.io/instance": name });
    let metadata = json!({ "name": name, "namespace": NAMESPACE, "labels": labels });
    let probe =
        json!({ "httpGet": { "path": "/livez", "port": "monitoring" }, "timeoutSeconds": 10, "failureThreshold": 6 });
    let container = json!({
        "name": "proxy",
        "image": image,
        "securityContext": { "privileged": true, "runAsUser": 0 },
        "ports": [{ "name": "monitoring", "containerPort": config.monitoring.map(|address| address.port()) }],
        "resources": { "requests": { "cpu": "10m", "memory": "32Mi" } },
        "livenessProbe": probe,
        "readinessProbe": probe,
        "volumeMounts": [
            { "name": "configuration", "mountPath": std::path::Path::new(config::PATH).parent(), "readOnly": true },
            { "name": "kubelet", "mountPath": config.kubelet, "mountPropagation": "Bidirectional" },
            { "name": "devices", "mountPath": "/dev" },
            { "name": "sys", "mountPath": "/sys" },
            { "name": "modules", "mountPath": "/lib/modules", "readOnly": true },
            { "name": "work", "mountPath": config.work },
        ],
    });
    let mut pod = json!({
        "priorityClassName": "system-node-critical",
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        // The cluster's own DNS may need a volume.
        "dnsPolicy": "Default",
        "containers": [container],
        "volumes": [
            { "name": "configuration", "configMap": { "name": name } },
            { "name": "kubelet", "hostPath": { "path": config.kubelet, "type": "Directory" } },
            { "name": "devices", "hostPath": { "path": "/dev" } },
            { "name": "sys", "hostPath": { "path": "/sys" } },
            { "name": "modules", "hostPath": { "path": "/lib/modules" } },
            { "name": "work", "emptyDir": { "medium": "Memory", "sizeLimit": format!("{}Mi", 20 * MAX_OPENINGS) } },
        ],
    });
    for field in ["nodeSelector", "affinity", "tolerations", "hostNetwork"] {
        if let Some(value) = driver["spec"]["template"]["spec"].get(field) {
            pod[field] = value.clone();
        }
    }
    // The proxy reads its files once, so other files have to replace its pods.
    let annotations = json!({ "keymesh/configuration": HEXLOWER.encode(&Sha256::digest(files.to_string())) });
    let template = json!({ "metadata": { "labels": labels, "annotations": annotations }, "spec": pod });
    let spec = json!({ "selector": { "matchLabels": labels }, "template": template });
    [
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": files }),
        json!({ "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": spec }),
    ]
}

/// Returns a copy of the `plain` class whose volumes are encrypted.
pub(super) fn class(plain: &Value, name: &str, file_system: FileSystem) -> Value {
    let mut class = plain.clone();
    class["metadata"] = json!({ "name": name });
    if let Some(parameters) = class["parameters"].as_object_mut() {
        parameters.retain(|name, _| !name.eq_ignore_ascii_case("fstype"));
    }
    class["parameters"][FILE_SYSTEM] = format!("{MARK}{file_system}").into();
    class
}

/// Returns the patches with which kubelet sends a CSIDriver the pod's token, and with which it stops that.
pub(super) fn driver_patches(driver: &Value) -> [Value; 2] {
    let others = Vec::from_iter(
        list(&driver["spec"]["tokenRequests"]).iter().filter(|one| one["audience"] != AUDIENCE).cloned(),
    );
    // Ten minutes are the minimum.
    let all = [&others[..], &[json!({ "audience": AUDIENCE, "expirationSeconds": 600 })]].concat();
    [
        json!({ "spec": { "podInfoOnMount": true, "tokenRequests": all } }),
        json!({ "spec": { "podInfoOnMount": driver["spec"]["podInfoOnMount"] == true, "tokenRequests": others } }),
    ]
}
