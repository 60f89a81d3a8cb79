//! Fetches the invites of planned nodes.
//!
//! An invite says which key becomes a node, so it has to come from the right machine. SSH proves that with the user's known hosts.
//! The node's own port could not, because nothing knows the node's key yet.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use keymesh_admin::error::AdminError;
use keymesh_admin::node::invite::{INVITE_BYTES, read_invite};
use keymesh_admin::report::new_node::SERVICE_DIRECTORY;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::{harmless, list_words};
use keymesh_advisor::planner::PlannedNode;
use keymesh_client::atomic_file::AtomicFile;

use crate::commands::plan::SavedPlan;
use crate::input::confirm::{self, is_asked};

/// Returns the invites of all nodes, or else what the user has to do. At a terminal, asks when to try again.
pub(super) fn collect(env: &Env, plan: &SavedPlan) -> Result<Result<Vec<PathBuf>, String>, AdminError> {
    loop {
        let mut missing = Vec::new();
        for node in &plan.mesh.nodes {
            if !file_of(node).exists() && !fetch(env, node, &plan.mesh.host(node))? {
                missing.push(node.name.clone());
            }
        }
        if missing.is_empty() {
            return plan
                .mesh
                .nodes
                .iter()
                .map(|node| check(env, node, &file_of(node)).map(|()| file_of(node)))
                .collect::<Result<_, _>>()
                .map(Ok);
        }
        let advice = format!(
            "no invite came from {}. To start the nodes, run this in another terminal, in the same directory:\n  {}\n\
             If SSH or sudo cannot work, copy {SERVICE_DIRECTORY}/invite.json of each node to NODE/invite.json here.",
            list_words(&missing),
            plan.playbook_command()
        );
        if !is_asked(env) {
            return Ok(Err(advice));
        }
        env.progress(harmless(&format!("\nwaiting: {advice}")));
        confirm::pause("Press Enter when the nodes run:")?;
    }
}

fn file_of(node: &PlannedNode) -> PathBuf {
    Path::new(&node.name).join("invite.json")
}

/// Saves a node's invite. Returns false if there is none, or if SSH has failed and shown the cause.
fn fetch(env: &Env, node: &PlannedNode, host: &str) -> Result<bool, AdminError> {
    let failed = |source| {
        AdminError::file("ssh", "run", source).hint("install OpenSSH's client, or copy each invite to NODE/invite.json")
    };
    let remote = format!("{SERVICE_DIRECTORY}/invite.json");
    let mut ssh = Command::new("ssh");
    ssh.args(["-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=10"]);
    if !is_asked(env) {
        ssh.args(["-o", "BatchMode=yes"]);
    }
    // Only a failure of sudo itself is worth a message.
    let read = format!("cat {remote} 2>/dev/null");
    let script = format!("{read} || {{ [ $(id -u) != 0 ] && sudo -n sh -c '{read}'; }}");
    env.waiting(&format!("looking for the invite on {host}"));
    let mut child =
        ssh.args(["--", host, &script]).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().map_err(failed)?;
    let mut invite = Vec::new();
    let read = child.stdout.take().expect("a pipe").take(INVITE_BYTES as u64 + 1).read_to_end(&mut invite);
    if !child.wait().map_err(failed)?.success() || read.is_err() {
        return Ok(false);
    }
    let file = file_of(node);
    let unwritable = |source| AdminError::file(&file, "write", source);
    fs::create_dir_all(&node.name).map_err(unwritable)?;
    let draft = AtomicFile::private(&file, &invite).map_err(unwritable)?;
    check(env, node, draft.path()).map_err(|error| error.hint(format!("this file came from {host}")))?;
    draft.place().map_err(unwritable).map(|()| true)
}

/// Returns an error unless the invite is that of the planned node. The tenant relies on its zone, and the user confirms no other one.
fn check(env: &Env, node: &PlannedNode, file: &Path) -> Result<(), AdminError> {
    let card = read_invite(file, env.mesh()?)?.card;
    if (&card.name, &card.zone, &card.provider) == (&node.name, &node.zone, &node.provider) {
        return Ok(());
    }
    Err(AdminError::usage(format!(
        "the invite for {} in {} is that of {} in {}, at the provider {}",
        node.name, node.zone, card.name, card.zone, card.provider
    ))
    .hint("correct the machine's name in DNS, or set its node up again as planned"))
}
