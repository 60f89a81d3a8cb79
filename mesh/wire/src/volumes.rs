//! The names on which gateways, admins and `keymesh-csi` agree for the volumes of Kubernetes (`docs/reference/kubernetes-volumes.md`).
//!
//! These volumes need no new kind of statement. Each key is a secret in Vault's API, and each namespace has a client there.

use std::fmt;

use serde::Serialize;

use crate::body::LoginRule;
use crate::gateway::SUBJECT_BYTES;

/// The mount of Vault's API that has the keys.
pub const MOUNT: &str = "keymesh-volumes";
/// The audience of the pods' tokens. It makes a client one for volumes.
pub const AUDIENCE: &str = "keymesh-volumes";
/// The start of the file system type of encrypted volumes, as in `keymesh-ext4`.
pub const MARK: &str = "keymesh-";

/// The start of the claim `sub` in the tokens of service accounts. The namespace and the account follow.
const ACCOUNTS: &str = "system:serviceaccount:";

/// Returns the path of a volume's secret in [`MOUNT`]. The id is one segment, because ids can contain `//` and `..`.
pub fn secret_path(driver: &str, volume: &str) -> String {
    let is_plain = |at, byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || (byte == b'.' && at > 0);
    let encoded = volume.bytes().enumerate().map(|(at, byte)| match is_plain(at, byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    });
    format!("{driver}/{}", encoded.collect::<String>())
}

/// Returns the name of the object in which gateways store the secret with this path.
pub fn object_name(secret: &str) -> String {
    format!("kv/{MOUNT}/{secret}")
}

/// Returns true if Kubernetes accepts this name for a namespace.
pub fn is_namespace(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed) && !name.starts_with('-') && !name.ends_with('-')
}

/// Returns the value of `sub` with which a rule admits all service accounts of a namespace.
pub fn all_accounts(namespace: &str) -> String {
    format!("{ACCOUNTS}{namespace}:*")
}

/// Returns the namespace and the name of the service account with this `sub`.
pub fn account(subject: &str) -> Option<(&str, &str)> {
    let (namespace, name) = subject.strip_prefix(ACCOUNTS)?.split_once(':')?;
    (is_namespace(namespace) && !name.is_empty() && !name.contains(':')).then_some((namespace, name))
}

impl LoginRule {
    /// Returns true if the client gets the keys of volumes, and nothing else.
    pub fn is_for_volumes(&self) -> bool {
        self.audience == AUDIENCE
    }

    /// Returns the namespace of Kubernetes if the rule admits all its service accounts.
    pub fn whole_namespace(&self) -> Option<&str> {
        account(self.tokens.claims.get("sub")?).filter(|(_, name)| *name == "*").map(|(namespace, _)| namespace)
    }
}

/// The pod for which a token was issued. Sessions and audit records have it in the text of their subject, which 0.5.0 keeps.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Pod {
    pub namespace: String,
    pub name: String,
    /// Absent before Kubernetes 1.30.
    pub node: Option<String>,
}

impl Pod {
    /// Returns the subject of a session of this pod. If the text is too long, the account's name is left out.
    pub fn subject(&self, account: &str) -> String {
        let node = self.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
        let text = |account: &str| format!("{ACCOUNTS}{}:{account} (pod {}{node})", self.namespace, self.name);
        Some(text(account)).filter(|text| text.len() <= SUBJECT_BYTES).unwrap_or_else(|| text("…"))
    }

    /// Finds the pod in the origin of an audit record.
    pub fn in_origin(origin: &str) -> Option<Self> {
        let (subject, rest) = origin.strip_prefix("sub ")?.split_once(" (pod ")?;
        let (place, _) = rest.split_once(')')?;
        let (name, node) = place.split_once(" on ").map_or((place, None), |(name, node)| (name, Some(node.into())));
        Some(Self { namespace: account(subject)?.0.to_owned(), name: name.to_owned(), node })
    }
}

impl fmt::Display for Pod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored keys are found by these paths, so they never change.
    #[test]
    fn every_id_is_one_distinct_segment() {
        for (id, segment) in [
            ("vol-0aB_1.x", "vol-0aB_1.x"),
            ("eu//ceph/vm-9999-pvc", "eu%2F%2Fceph%2Fvm-9999-pvc"),
            ("a%2Fb", "a%252Fb"),
            ("..", "%2E."),
            ("ü #", "%C3%BC%20%23"),
        ] {
            assert_eq!(secret_path("csi.example", id), format!("csi.example/{segment}"));
        }
    }

    #[test]
    fn only_a_service_account_has_a_namespace() {
        assert_eq!(account(&all_accounts("shop")), Some(("shop", "*")));
        for subject in ["shop:web", "shop:", "*:web", ":web", "shop:web:x"] {
            assert_eq!(account(&format!("{ACCOUNTS}{subject}")).is_some(), subject == "shop:web", "{subject}");
        }
    }

    #[test]
    fn a_record_names_a_pod_completely_or_not_at_all() {
        let pod = |name: &str, node: Option<&str>| Pod {
            namespace: "shop".into(),
            name: name.into(),
            node: node.map(Into::into),
        };
        let recorded = |pod: &Pod, account: &str| {
            let subject = pod.subject(account);
            Pod::in_origin(&format!("sub {}, 1-2 from 10.0.0.1:5", &subject[..subject.len().min(SUBJECT_BYTES)]))
        };
        for (pod, account) in [(pod("db-0", Some("w1")), "db"), (pod("db-0", None), &"a".repeat(253))] {
            assert_eq!(recorded(&pod, account), Some(pod));
        }
        assert_eq!(recorded(&pod(&"p".repeat(253), Some("w1")), "db"), None);
        assert_eq!(Pod::in_origin("sub system:serviceaccount:shop:web, 1-2"), None);
    }
}
