//! The words and commands for open work.

use keymesh_wire::ids::RootId;
use keymesh_wire::printable::{count, printable, shell_word};

use super::{BackupStep, ExposedClient, Named, OpenWork, Work};
use crate::conditions::list::{OPEN_REVIEW, OPEN_WORK};
use crate::conditions::{Condition, Finding, Subject};

/// Maximum number of objects that one line names.
const MAX_IN_LINE: usize = 3;

impl Work {
    /// Returns its name for `keymesh status --dismiss`.
    pub fn topic(&self) -> &'static str {
        match self {
            Self::Removal => "removal",
            Self::Replacement => "replacement",
            Self::Root(_) => "root",
            Self::ClientSecrets(_) => "client-secrets",
            Self::BackupKey(_) => "backup-key",
            Self::Keyrings(_) => "keyrings",
            Self::Keys(_) => "keys",
            Self::Masks(_) => "masks",
            Self::Volumes(_) => "volumes",
            Self::RecoveryShares(_) => "recovery-shares",
            Self::Review => "review",
        }
    }

    /// Says what the person or node with this name has.
    pub fn problem(&self, name: &str) -> String {
        match self {
            Self::Removal => format!("node {name} has left only one of the mesh and this tenant"),
            Self::Replacement => format!("node {name} has a share of a root key"),
            Self::Root(root) => format!("{name} and other removed nodes had enough shares to open root {root}"),
            Self::ClientSecrets(clients) => {
                format!("{name} saw the secrets of {}", clients.describe("client", |client| &client.name))
            }
            Self::BackupKey(BackupStep::Remove(recipient)) => {
                format!("{name} may have had the backup key {recipient}, to which nodes still encrypt their backups")
            }
            Self::BackupKey(BackupStep::Require | BackupStep::Verify) => {
                format!(
                    "{name} verified a backup, and so had a backup key, which reads names, policies and audit records"
                )
            }
            Self::Keyrings(paths) => format!("{name} had secrets of {}", paths.describe("leased keyring", |path| path)),
            Self::Keys(paths) => format!("{name} could have known {}", paths.describe("key", |path| path)),
            Self::Masks(paths) => format!(
                "{name} had some of the secrets that protect {} against quantum computers",
                paths.describe("key", |path| path)
            ),
            Self::Volumes(paths) => {
                format!("{name} could have known the data's key of {}", paths.describe("volume", |path| path))
            }
            Self::RecoveryShares(root) => format!(
                "a recovery holder called {name} has shares of root {root}, which open it together with those of other holders"
            ),
            Self::Review => format!("what {name} did alone stays in effect, such as launching or revoking machines"),
        }
    }

    /// Introduces the commands.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::Removal => "if it was stolen, operators and admins finish its removal",
            Self::Replacement => "set up another node, and give the share to it",
            Self::Root(_) => "replace the root",
            Self::ClientSecrets(_) => "give each client a new secret, and end the old one when the client has switched",
            Self::BackupKey(BackupStep::Require) => {
                "create another key, replace the old card with its card in `[backup]` of each `node.toml` as \
                 continuous-backups.md describes, and require it"
            }
            Self::BackupKey(BackupStep::Remove(_)) => {
                "remove its card from `[backup]` of each `node.toml`, and restart the nodes in turn"
            }
            Self::BackupKey(BackupStep::Verify) => "create another key, and use only its card for all further backups",
            Self::Keyrings(_) => "once the node is no custodian, give each a new generation",
            Self::Keys(_) => "once the removal is in effect, rotate them",
            Self::Masks(_) => "once the node is no custodian and leased keyrings are renewed, rotate all keys",
            Self::Volumes(_) => "once their keys are rotated, encrypt the data again on each machine",
            Self::RecoveryShares(_) => "unless that holder's key is still safe, replace the root, with other holders",
            Self::Review => "check it; the first command lists what you can undo",
        }
    }

    /// Returns the commands that end it. `name` and `id` identify the person or node.
    pub fn commands(&self, (name, id): (&str, &str), tenant: &str) -> Vec<String> {
        let (name, tenant) = (word(name), format!("--tenant {}", word(tenant)));
        let replace = |root: &RootId, holders| {
            vec![format!("keymesh root replace {root} --to \"T of NODE ...\" {holders} {tenant}")]
        };
        let new_key = || "keymesh holder new NAME --out NAME.holder-key".to_owned();
        match self {
            Self::Removal => vec![format!("keymesh revoke {name}")],
            Self::Replacement => vec![format!("keymesh node replace {name} --with NEW/invite.json")],
            Self::Root(root) => replace(root, "--same-holders"),
            Self::RecoveryShares(root) => replace(root, "--holders CARD... --threshold T"),
            Self::ClientSecrets(clients) => {
                let renew = |ExposedClient { keyring, name, has_new }: &ExposedClient| {
                    let add = |flag| format!("keymesh client add {} {} {flag} {tenant}", word(keyring), word(name));
                    (!has_new).then(|| add("--new-secret")).into_iter().chain([add("--drop-old")])
                };
                clients.first.iter().flat_map(renew).collect()
            }
            Self::BackupKey(BackupStep::Require) => {
                vec![new_key(), format!("keymesh backup require NAME.holder {tenant}")]
            }
            Self::BackupKey(BackupStep::Remove(_)) => Vec::new(),
            Self::BackupKey(BackupStep::Verify) => {
                vec![new_key(), format!("keymesh backup --to NAME.holder --holder NAME.holder-key {tenant}")]
            }
            Self::Keyrings(paths) => {
                paths.first.iter().map(|path| format!("keymesh keyring renew {} {tenant}", word(path))).collect()
            }
            Self::Keys(_) => vec![format!("keymesh key rotate --due {tenant}")],
            Self::Masks(_) => vec![format!("keymesh key rotate --older-than 1s {tenant}")],
            Self::Volumes(_) => vec!["keymesh-agent volume reencrypt --file DISK".to_owned()],
            Self::Review => ["revoke", "history"].map(|verb| format!("keymesh person {verb} {id} {tenant}")).into(),
        }
    }
}

impl OpenWork {
    /// Returns the argument of `keymesh status --dismiss`.
    pub fn label(&self) -> String {
        format!("{}/{}", self.name, self.work.topic())
    }

    /// Returns the item as a condition of the tenant with this name.
    pub fn finding(&self, subject: Subject, tenant: &str) -> Option<Finding> {
        let (code, otherwise) = match self.work {
            Work::Review => (OPEN_REVIEW, "then"),
            Work::RecoveryShares(_) => (OPEN_REVIEW, "otherwise"),
            _ => (OPEN_WORK, "if nothing was stolen"),
        };
        let all = self.work.commands((&self.name, &self.who.to_string()), tenant);
        let shown = Vec::from_iter(all.iter().take(2 * MAX_IN_LINE).map(|command| format!("`{command}`")));
        let commands = if shown.is_empty() { String::new() } else { format!(": {}", shown.join(", ")) };
        let more = if all.len() > shown.len() { ", and so on" } else { "" };
        let dismiss = format!("{otherwise}: `keymesh status --dismiss {}`", word(&self.label()));
        let remedy = format!("{}{commands}{more}; {dismiss}", self.work.advice());
        Some(Finding::new(Condition::with_code(code)?, subject, self.work.problem(&self.name)).with_remedy(remedy))
    }
}

impl<T> Named<T> {
    /// Counts the objects, and names the first ones.
    fn describe(&self, noun: &str, name: impl Fn(&T) -> &String) -> String {
        let names = Vec::from_iter(self.first.iter().take(MAX_IN_LINE).map(|object| name(object).as_str()));
        let more = if self.total > names.len() { ", …" } else { "" };
        format!("{} ({}{more})", count(self.total, noun), names.join(", "))
    }
}

/// Returns a name as one word for a shell.
fn word(name: &str) -> String {
    shell_word(&printable(name))
}
