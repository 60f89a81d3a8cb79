//! The order of commands in `--help`, the text below the options, and the answers to commands that do not exist.

use clap::Command;
use keymesh_manual::guesses::Guesses;
use keymesh_manual::help::Group;

pub(crate) const GROUPS: &[Group] = &[
    (
        "Every day",
        &["status", "inbox", "approve", "why", "machine add", "revoke", "who", "invite", "node add", "backup"],
    ),
    ("Getting started", &["plan", "setup", "init", "node join", "join", "context", "console"]),
    ("Machines and clients", &["machine", "fleet", "client", "agent", "launcher", "ticket", "evidence", "issuer"]),
    ("Keys and policies", &["key", "keyring", "namespace", "rename", "policy", "approval"]),
    ("A tenant as a file", &["apply", "export"]),
    ("People", &["person", "admin", "role", "pending"]),
    ("Emergencies and records", &["halt", "lift", "restore", "revocation", "audit", "watch", "report", "holder"]),
    ("Nodes and tenants", &["mesh", "node", "run", "tenant", "root", "digest"]),
];

pub(crate) const GUESSES: Guesses = Guesses {
    meanings: &[
        ("health, check, doctor, ping, info, mesh status, mesh health, node status, node health, cluster", "status"),
        ("todo, waiting, requests, proposals, proposal, approvals, pending list, approval pending", "inbox"),
        ("accept, allow, confirm, sign, machine approve, pending approve, pending endorse, pending accept", "approve"),
        ("explain, debug, diagnose, troubleshoot, machine explain, machine why, machine status", "why"),
        ("log, logs, history, events, access, usage, audit list, audit show, audit log, audit search, key who", "who"),
        ("add, enrol, enroll, register, machine create, machine new, machine register, machine join", "machine add"),
        ("machine enrol, machine enroll, agent add, agent join, agent enrol, disk, volume, encrypt", "machine add"),
        ("machines, instances, hosts, host, vm, agents, agent list, list machines", "machine list"),
        ("fleets, fleet status", "fleet list"),
        ("autoscaling, fleet create, fleet new, fleet set, fleet update", "fleet add --help"),
        ("machine show, machine info, machine get", "evidence facts MACHINE"),
        ("undo, unrevoke, unsuspend, resume, machine restore, machine lift, machine resume, machine unrevoke", "lift"),
        (
            "admin lift, admin resume, key lift, key restore, key undelete, key enable, person restore, fleet lift",
            "lift",
        ),
        ("user, user add, colleague, person add, person invite, person create, admin invite, admin create", "invite"),
        ("whoami, me, config, context list, context get", "context show"),
        ("login", "console login"),
        ("users, people, admins, user list, admin list, person list, tenant status", "tenant show"),
        ("nodes, node list, node ls, node show, list nodes, peers, members, zones, mesh list", "mesh show"),
        ("node create, node new, node start, server, serve, start", "node join"),
        ("bootstrap, mesh create, mesh init, mesh new", "init"),
        ("keys, list keys, list, ls, secrets", "key list"),
        ("key add, key new, key generate", "key create"),
        ("key get, key export, key read", "key show"),
        ("policies, policy list, policy get", "policy show"),
        ("policy add, policy create, policy apply, policy write", "policy set --help"),
        ("launchers, launcher list, roles", "role list"),
        ("role add, role assign, grant", "role grant --help"),
        ("kubernetes, k8s, kmip, vault, tang, gateway, connect", "client add --help"),
        ("snapshot, backup now, backup run, backup new", "backup"),
        ("backup check", "backup verify"),
        ("backup list, backup status, backup show", "status"),
        // Those who really want to take something away read about it first.
        ("delete, remove, rm, ban, block, machine delete, machine remove, machine rm", "revoke --help"),
        ("user remove, user delete, person remove, person delete, admin delete, admin revoke", "revoke --help"),
        ("key delete, key remove, key rm, key disable, key revoke", "key suspend --help"),
        ("node delete, node rm", "node remove --help"),
        ("node revoke", "revoke --help"),
        ("fleet delete, fleet remove, fleet rm", "fleet revoke --help"),
        ("destroy", "key destroy --help"),
        ("deny, reject", "approval deny --help"),
        ("recover", "restore --help"),
    ],
    destructive: &[
        "deny", "displace", "distrust", "expire", "forget", "remove", "replace", "reshare", "restore", "revoke",
        "rotate", "suspend", "withdraw", "lift", "recover", "archive",
    ],
};

/// Joins the lines of each paragraph in the help of a command and its subcommands. The sources have fixed line ends, but only
/// whole paragraphs fit every terminal.
pub(crate) fn with_whole_paragraphs(command: Command) -> Command {
    let help = command.get_after_help().map(|help| whole_paragraphs(&help.to_string()));
    let command = command.mut_subcommands(with_whole_paragraphs);
    match help {
        Some(help) => command.after_help(help),
        None => command,
    }
}

/// Joins lines, except indented ones and those after a full stop or colon.
fn whole_paragraphs(text: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let mut joined = String::new();
    let mut last = "";
    for line in text.lines() {
        if !joined.is_empty() {
            let continues = is_prose(last) && is_prose(line) && !last.ends_with(['.', ':']);
            joined.push(if continues { ' ' } else { '\n' });
        }
        joined.push_str(line);
        last = line;
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_of_a_paragraph_are_joined() {
        let text = "Examples:\n  keymesh one\n  keymesh two\n\nThis continues\nhere. It ends\nhere.\nleased: a list";
        let joined = "Examples:\n  keymesh one\n  keymesh two\n\nThis continues here. It ends here.\nleased: a list";
        assert_eq!(whole_paragraphs(text), joined);
    }

    #[test]
    fn subcommands_are_included() {
        let inner = Command::new("inner").after_help("one\ntwo");
        let command = with_whole_paragraphs(Command::new("outer").subcommand(inner));
        let help = command.get_subcommands().find_map(Command::get_after_help).map(ToString::to_string);
        assert_eq!(help.as_deref(), Some("one two"));
    }
}
