//! The commands that start a planned node on its machine.

pub(crate) use keymesh_admin::report::new_node::SERVICE_DIRECTORY as DIR;
use keymesh_admin::report::plan::Step;
use keymesh_advisor::planner::{Hardware, Plan, PlannedNode};

use super::continuous_backups::Buckets;

/// Returns the commands for a node's machine. They leave out the `backups` for user data, which must not contain credentials.
pub fn start(plan: &Plan, node: &PlannedNode, backups: Option<&Buckets>) -> Step {
    let PlannedNode { name, zone, .. } = node;
    let host = format!("{name}.{}", plan.answers.domain);
    let join = format!("keymesh node join mesh.genesis --name {name} --zone {zone} --advertise {host} --service");
    let (before, protection, after) = match plan.answers.hardware {
        Hardware::None => (Vec::new(), String::new(), Vec::new()),
        Hardware::Tpm => (
            vec![
                format!("umask 077; head -c 32 /dev/urandom | base64 > /run/{name}.unlock"),
                format!(
                    "systemd-creds encrypt --with-key=tpm2 --tpm2-pcrs=7 --name={name}.unlock /run/{name}.unlock \
                     /etc/keymesh-{name}.cred"
                ),
            ],
            format!(" --protect-with credential --credential {name}.unlock --passphrase-fd 0 < /run/{name}.unlock"),
            vec![
                "mkdir -p /etc/systemd/system/keymesh.service.d".to_owned(),
                format!(
                    "printf '[Service]\\nLoadCredentialEncrypted={name}.unlock:/etc/keymesh-{name}.cred\\n' > \
                     /etc/systemd/system/keymesh.service.d/unlock.conf"
                ),
                "systemctl daemon-reload".to_owned(),
            ],
        ),
        Hardware::Hsm => (
            Vec::new(),
            format!(
                " --protect-with pkcs11 --module /usr/lib/softhsm/libsofthsm2.so --token hsm --pin-file \
                 /run/secrets/{name}.pin"
            ),
            Vec::new(),
        ),
    };
    let hint = match plan.answers.hardware {
        Hardware::None => {
            " If it asks for a passphrase, press Enter, so that the node can start unattended.".to_owned()
        }
        Hardware::Tpm => format!(" Then move /run/{name}.unlock to a safe place outside of this machine."),
        Hardware::Hsm => " Insert the module, the token and the PIN file of your HSM.".to_owned(),
    };
    let options = backups.map(Buckets::options).unwrap_or_default();
    let commands = match after.is_empty() && backups.is_some() {
        true => vec![format!("{join} --start{options}{protection}")],
        false => {
            [before, vec![format!("{join}{options}{protection}")], after, vec!["systemctl start keymesh".to_owned()]]
                .concat()
        }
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
