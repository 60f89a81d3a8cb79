//! An Ansible playbook that installs and starts the planned nodes, and its inventory.
//!
//! The playbook is the same for all plans. Their values are in the inventory, where files of the user can override them.

use std::path::Path;

use keymesh_admin::text::format::path_text;
use keymesh_advisor::planner::{Hardware, Plan, PlannedNode};
use keymesh_wire::printable::shell_word;
use serde_json::json;

use super::continuous_backups::Buckets;

const PLAYBOOK: &str = "nodes.yml";
const INVENTORY: &str = "hosts.yml";

/// Returns the names and the texts of both files.
pub(super) fn files(plan: &Plan, buckets: &Buckets) -> [(String, String); 2] {
    [
        (PLAYBOOK.to_owned(), include_str!("ansible/nodes.yml").to_owned()),
        (INVENTORY.to_owned(), inventory(plan, buckets)),
    ]
}

/// Returns the command that runs the playbook in this directory of a plan.
pub(super) fn command(folder: &Path) -> String {
    let [inventory, playbook] = [INVENTORY, PLAYBOOK].map(|name| shell_word(&path_text(&folder.join(name))));
    format!("ansible-playbook --inventory {inventory} {playbook}")
}

/// Writes the values as JSON, which YAML reads. Valid answers have none of the characters of Ansible's templates.
fn inventory(plan: &Plan, buckets: &Buckets) -> String {
    let host = |node: &PlannedNode| {
        format!(
            "    {}: {{ ansible_host: {}, keymesh_zone: {} }}\n",
            json!(node.name),
            json!(plan.host(node)),
            json!(node.zone)
        )
    };
    // The playbook stops without this variable, so only the user can leave a key unencrypted.
    let protection = match plan.answers.hardware {
        Hardware::Tpm => "keymesh_protection: []",
        Hardware::Hsm => {
            "# keymesh_protection: [--protect-with, pkcs11, --module, MODULE, --token, LABEL, --pin-file, FILE]"
        }
        Hardware::None => {
            "# To accept that a copy of a node's disk can act as the node:\n    # keymesh_protection: [--plain-key]"
        }
    };
    format!(
        "# The planned nodes, for {PLAYBOOK}. `keymesh plan` writes this file again, so put your own values next to it, into
# group_vars/all.yml or host_vars/NODE.yml. Put SSH's users and addresses into ~/.ssh/config, because `keymesh setup` needs them, too.
keymesh:
  hosts:
{}  vars:
    keymesh_backups: {}
    keymesh_backup_to: {}
    # The files with the credentials that the destinations name.
    keymesh_credentials: {}
    # The options of `keymesh node join` that protect the node's key. Without any, it is sealed to the TPM.
    {protection}
    # Further options, such as [--also-advertise, 10.0.0.5].
    keymesh_options: []
",
        String::from_iter(plan.nodes.iter().map(host)),
        json!(buckets.destinations()),
        json!(Buckets::cards()),
        json!(buckets.credentials()),
    )
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::planner::Answers;

    use super::*;

    #[test]
    fn only_the_user_can_choose_another_protection_than_the_tpm() {
        for (hardware, is_set) in [(Hardware::Tpm, true), (Hardware::Hsm, false), (Hardware::None, false)] {
            let plan = Plan::of(&Answers { hardware, ..super::super::answers_file::example() }).expect("possible");
            let inventory = inventory(&plan, &Buckets::of(&plan));
            let values = Vec::from_iter(inventory.lines().filter(|line| !line.trim_start().starts_with('#'))).concat();
            assert_eq!(values.contains("keymesh_protection"), is_set, "{inventory}");
            assert!(!values.contains("--plain-key"), "{inventory}");
        }
    }
}
