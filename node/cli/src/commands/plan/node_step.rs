//! The commands that start a planned node on its machine.

pub(crate) use keymesh_admin::report::new_node::SERVICE_DIRECTORY as DIR;
use keymesh_admin::report::plan::Step;
use keymesh_advisor::planner::{Hardware, Plan, PlannedNode};

use super::continuous_backups::Buckets;

/// Returns the commands for a node's machine. They leave out the `backups` for user data, which must not contain credentials.
pub fn start(plan: &Plan, node: &PlannedNode, backups: Option<&Buckets>) -> Step {
    let PlannedNode { name, zone, .. } = node;
    let host = plan.host(node);
    let join = format!("keymesh node join mesh.genesis --name {name} --zone {zone} --advertise {host} --service");
    let (protection, hint) = match plan.answers.hardware {
        Hardware::None => (" --plain-key".to_owned(), String::new()),
        // Logs of cloud-init are on the disk, so they must not get the passphrase.
        Hardware::Tpm if backups.is_none() => (
            format!(" --recovery-file /run/{name}.recovery"),
            format!(" Then move /run/{name}.recovery to a safe place outside of this machine."),
        ),
        Hardware::Tpm => {
            (String::new(), " Keep the recovery passphrase that it prints outside of this machine.".to_owned())
        }
        Hardware::Hsm => (
            format!(
                " --protect-with pkcs11 --module /usr/lib/softhsm/libsofthsm2.so --token hsm --pin-file \
                 /run/secrets/{name}.pin"
            ),
            " Insert the module, the token and the PIN file of your HSM.".to_owned(),
        ),
    };
    let commands = match backups {
        Some(backups) => vec![format!("{join} --start{}{protection}", backups.options())],
        None => vec![format!("{join}{protection}"), "systemctl start keymesh".to_owned()],
    };
    let files = backups.map(|backups| format!(", {}", backups.files().join(", "))).unwrap_or_default();
    let purpose = format!(
        "Install the package, open ports 7400 and 7401, and let {host} resolve to this machine. Copy these files here: \
         mesh.genesis{files}. Run this as root, and send {DIR}/invite.json to the person who admits the nodes.{hint}"
    );
    let section = backups.map(Buckets::section).unwrap_or_default();
    Step { place: name.clone(), purpose, commands, node_toml: Some(node_toml(node, &host) + &section) }
}

/// Returns the configuration that `keymesh node join` writes, without the id of the mesh and the comments.
fn node_toml(node: &PlannedNode, host: &str) -> String {
    format!(
        "version = 1\ndata_dir = \"data\"\nname = \"{}\"\nzone = \"{}\"\nnew_tenants = \"operators\"\n\n\
         [listen]\nmesh = \"[::]:7400\"\ndoor = \"[::]:7401\"\n\n\
         [advertise]\nmesh = \"{host}:7400\"\ndoor = \"{host}:7401\"\n",
        node.name, node.zone
    )
}
