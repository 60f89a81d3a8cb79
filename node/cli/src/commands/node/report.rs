//! Nodes that are set up, and the protection of their keys.

use std::path::Path;

pub(crate) use keymesh_admin::report::new_node::NewNode;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::path_text;
use keymesh_admin::text::view::View;
use keymesh_server::node_key::{Protection, SecretSource, TokenKey};
use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;

/// The result of `keymesh node invite`.
#[derive(Debug, Serialize)]
pub(crate) struct NodeInvite {
    /// The file that was written.
    pub invite: String,
    pub node: NodeId,
    pub card: NodeCard,
    /// The new name of a different file that was there before.
    #[serde(skip)]
    pub previous: Option<String>,
}

/// The result of `keymesh node protect`.
#[derive(Debug, Serialize)]
pub(crate) struct KeyProtection {
    pub node: NodeId,
    /// The key file.
    pub key: String,
    /// `none`, `tpm`, `passphrase`, `credential` or `pkcs11`.
    pub protection: &'static str,
    /// The place from which the node reads the passphrase or PIN.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passphrase_from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<TokenKey>,
    /// True if a recovery passphrase opens the key, too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_recovery: bool,
    /// True if the command changed the protection.
    pub changed: bool,
}

impl KeyProtection {
    pub fn new(node: NodeId, key: &Path, protection: Option<Protection>, has_recovery: bool, changed: bool) -> Self {
        let passphrase_from = protection.as_ref().and_then(Protection::source).map(ToString::to_string);
        let (protection, token) = match protection {
            None | Some(Protection::Unprotected) => ("none", None),
            Some(Protection::Passphrase { from: SecretSource::Credential(_), .. }) => ("credential", None),
            Some(Protection::Passphrase { from: SecretSource::Tpm(_), .. }) => ("tpm", None),
            Some(Protection::Passphrase { .. }) => ("passphrase", None),
            Some(Protection::Pkcs11 { key, .. }) => ("pkcs11", Some(key)),
        };
        Self { node, key: path_text(key), protection, passphrase_from, token, has_recovery, changed }
    }

    /// Returns the risks of this protection.
    pub(crate) fn notes(&self) -> Vec<String> {
        let Self { protection, passphrase_from, has_recovery, changed, .. } = self;
        let can_be_lost = match *protection {
            _ if *has_recovery => None,
            "credential" => Some(
                "Only this machine and the passphrase in its credential open the key. Keep a copy of the passphrase",
            ),
            "pkcs11" => Some("Only the token opens the key. Keep a copy of the token's key"),
            _ => None,
        };
        let mut lines = Vec::from_iter(can_be_lost.map(|what| {
            format!(
                "WARNING: {what} elsewhere, or add a recovery passphrase with `keymesh node protect --recovery-file`."
            )
        }));
        if *changed && *passphrase_from == Some(SecretSource::Descriptor.to_string()) {
            lines.push(
                "WARNING: the node now asks for this secret at every start, so it cannot start as a service. For unattended starts, \
                 repeat the command with --passphrase-file or --credential."
                    .to_owned(),
            );
        }
        lines
    }
}

impl Render for NodeInvite {
    fn text(&self, _: &View) -> String {
        let Self { invite, card, previous, .. } = self;
        let (nodes, users) = (card.mesh.join(", "), card.door.join(", "));
        let place = match card.is_reachable() {
            true => format!("at {nodes} (nodes) and {users} (agents and users)"),
            false => "without an address, because it accepts no connections".to_owned(),
        };
        let mut lines = vec![
            format!("{invite} invites {} {place}", card.name),
            format!("Next, as an operator: keymesh node admit {}", shell_word(invite)),
        ];
        lines.extend(previous.iter().map(|kept| format!("The previous file is now {kept}")));
        lines.join("\n")
    }
}

impl Render for KeyProtection {
    fn text(&self, _: &View) -> String {
        let Self { key, passphrase_from, token, has_recovery, changed, .. } = self;
        let mut lines = match (token, passphrase_from) {
            (Some(token), from) => vec![
                format!("{key} is encrypted with the key {} in token {}", token.key, token.token),
                format!("  PIN from {}", from.as_deref().unwrap_or_default()),
            ],
            (None, Some(from)) => vec![format!("{key} is encrypted with the passphrase from {from}")],
            (None, None) => vec![format!(
                "{key} is not encrypted; to protect it with a passphrase, a TPM or an HSM, see `keymesh node protect --help`"
            )],
        };
        if *has_recovery {
            lines.push("  a recovery passphrase opens it, too".to_owned());
        }
        lines.extend(self.notes());
        if *changed {
            lines.push(
                "This applies from the next start of the node. Copies of the old file still open as before.".to_owned(),
            );
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::ids::MeshId;
    use serde_json::json;

    use super::*;
    use crate::testing::golden::assert_matches;

    const N1: NodeId = NodeId::from_bytes([1; 32]);

    fn card() -> NodeCard {
        NodeCard {
            node: N1,
            sealing: [1; 32],
            name: "n1".into(),
            zone: "aws/a".into(),
            provider: "aws".into(),
            mesh: vec!["10.0.0.1:7400".into()],
            door: vec!["10.0.0.1:7401".into()],
        }
    }

    #[test]
    fn a_new_node() {
        let report = NewNode {
            node: N1,
            name: "n1".into(),
            mesh: MeshId::from_bytes([1; 32]),
            config: "n1/node.toml".into(),
            invite: "n1/invite.json".into(),
            genesis: "n1/mesh.genesis".into(),
            key: "n1/node.key".into(),
        };
        assert_matches("node-init", &report);
        let of_service = NewNode { config: "/var/lib/keymesh/node/node.toml".into(), ..report };
        let text = of_service.text(&View { width: None, detail: keymesh_admin::text::view::Detail::Summary });
        assert!(text.contains("Next: systemctl start keymesh"), "{text}");
    }

    #[test]
    fn an_invite() {
        let previous = Some("invite.json.1".into());
        assert_matches("node-invite", &NodeInvite { invite: "invite.json".into(), node: N1, card: card(), previous });
    }

    #[test]
    fn a_protected_key() {
        let report = |protection, changed| KeyProtection::new(N1, Path::new("n1/node.key"), protection, false, changed);
        let view = View { width: None, detail: keymesh_admin::text::view::Detail::Summary };
        let plain = report(None, false);
        assert_snapshot!("protected-node-keys", plain.text(&view));
        let node = N1.to_string();
        let json = json!({"node": node, "key": "n1/node.key", "protection": "none", "changed": false});
        assert_eq!(serde_json::to_value(&plain).expect("JSON"), json);

        let credential = report(Some(Protection::passphrase(SecretSource::Credential("n1.unlock".into()))), false);
        assert_eq!(credential.protection, "credential");
        let typed = report(Some(Protection::passphrase(SecretSource::Descriptor)), true).text(&view);
        assert!(typed.contains("cannot start as a service"), "{typed}");

        let key = TokenKey { module: "/usr/lib/hsm.so".into(), token: "hsm".into(), key: "keymesh-n1".into() };
        let token = report(Some(Protection::Pkcs11 { key, pin: SecretSource::File("/etc/pin".into()) }), true);
        assert_snapshot!("encrypted-node-keys", credential.text(&view), token.text(&view));
        let json = serde_json::to_value(&token).expect("JSON");
        assert_eq!((&json["protection"], &json["token"]["key"]), (&json!("pkcs11"), &json!("keymesh-n1")));
    }
}
