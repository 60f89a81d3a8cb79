//! Backups, and what is in them.

use std::collections::BTreeMap;
use std::path::Path;

use keymesh_wire::ids::{DocumentId, MeshId, StatementId, TenantId};
use keymesh_wire::printable::shell_word;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::new_node::NewNode;
use super::recovery_sets::UnrecoverableRoot;
use crate::text::Render;
use crate::text::format::{count, list_words, path_text, size};
use crate::text::table::{Table, cell};
use crate::text::time::moment;
use crate::text::view::View;

/// The result of `keymesh backup create` and `keymesh backup verify`.
#[derive(Debug, Serialize)]
pub struct BackupReport {
    pub file: String,
    pub mesh: MeshId,
    /// The time of the snapshot.
    pub time: WallTime,
    /// True if the backup is complete and contains the state that the nodes showed.
    pub complete: bool,
    pub documents: Vec<BackedUpDocument>,
    /// Tenants that it should contain but does not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingTenant>,
    /// The number of tenants on the nodes that the key may not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreadable_tenants: Option<usize>,
    /// The names of the holders who can open it, if it was just created.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// The holders whose cards are of an earlier version, so that a later quantum computer can open the backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub without_hybrid_key: Vec<String>,
    /// The recipients that have the name of a recovery holder, but another key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namesakes: Vec<String>,
    /// The size of the file, if it was just created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The documents that now show that the backup was opened completely.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recorded: Vec<String>,
    /// The documents that do not, and why.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub not_recorded: BTreeMap<String, String>,
    /// True if the command that created it also checks it, or says how to.
    #[serde(skip)]
    pub is_routine: bool,
    /// The age of the backup.
    #[serde(skip)]
    pub now: WallTime,
}

/// The first entry of a backup.
#[derive(Debug)]
pub struct Beginning {
    pub mesh: MeshId,
    /// The time of the snapshot.
    pub time: WallTime,
    /// The tenants that it should contain.
    pub expected: Vec<TenantId>,
    /// The destinations that a merge has left out; `None` if no merge has looked for any.
    pub unread: Option<Vec<String>>,
}

/// A tenant that a backup should contain but does not.
#[derive(Debug, Clone, Serialize)]
pub struct MissingTenant {
    pub tenant: TenantId,
    /// Its name, or its id if the name is unknown.
    pub name: String,
    pub cause: MissingCause,
}

/// The reason why a backup lacks a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MissingCause {
    /// The key that created it may not read the tenant.
    NoRight,
    /// No node that answered has the tenant.
    NoNode,
    /// No source of a merge has the tenant.
    NoSource,
    /// Only the command that created the backup knows.
    Unknown,
}

/// A document in a backup.
#[derive(Debug, Clone, Serialize)]
pub struct BackedUpDocument {
    pub document: DocumentId,
    pub name: String,
    /// The name without its kind, for a tenant.
    #[serde(skip)]
    pub tenant: Option<String>,
    pub statements: usize,
    /// The number of keys, for a tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<usize>,
    pub ciphertexts: usize,
    /// The number of ciphertexts that keys need but that the backup does not contain.
    pub missing_ciphertexts: usize,
    /// The number of the last block, or 0 if there is none.
    pub block: u32,
    pub last_block: Option<StatementId>,
    /// True if new nodes can replace all of its nodes, which needs final rights by the newest rules.
    pub can_continue: bool,
    /// The time of the last block.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<WallTime>,
    /// True if the state is the one that the node showed.
    pub same_state: bool,
    /// The reason why it may lack changes from before the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated: Option<Outdated>,
    /// Roots whose keys nobody could open after a restore.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unrecoverable: Vec<UnrecoverableRoot>,
}

/// The reason why a document in a backup may lack changes from before the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "cause", rename_all = "kebab-case")]
pub enum Outdated {
    /// Its node reached at most half of the nodes that store it.
    CutOff { node: String, unreached: Vec<String> },
    /// Its node did not catch up with the others.
    Behind { node: String },
    /// Its node no longer stores it, and so gets no changes.
    Left { node: String },
    /// The backup itself records one of the causes above.
    WhenCreated,
    /// The nodes have this many earlier keys, versions and denials that it lacks.
    Lacks { changes: usize },
}

impl Outdated {
    fn describe(&self) -> String {
        let may_lack = "the backup may lack keys and revocations, because";
        match self {
            Self::CutOff { node, unreached } => {
                format!("{may_lack} {node} is cut off from {}; start them, or check the network", list_words(unreached))
            }
            Self::Behind { node } => format!("{may_lack} {node} is behind the other nodes; see `keymesh status`"),
            Self::Left { node } => format!("{may_lack} {node} has left and gets no changes; use another node"),
            Self::WhenCreated => {
                format!(
                    "{may_lack} its node was cut off or behind; an earlier backup may have more, and a new one has all"
                )
            }
            Self::Lacks { changes } => format!(
                "the backup lacks {} of keys or access from before its time, so its node was cut off or behind",
                count(*changes, "change")
            ),
        }
    }
}

impl BackupReport {
    /// Returns the report on a backup of these documents.
    pub fn new(file: &Path, beginning: Beginning, documents: Vec<BackedUpDocument>, now: WallTime) -> Self {
        let Beginning { mesh, time, expected, .. } = beginning;
        let is_missing = |tenant: &TenantId| documents.iter().all(|held| held.document != (*tenant).into());
        let missing = expected.into_iter().filter(is_missing);
        let missing: Vec<MissingTenant> = missing
            .map(|tenant| MissingTenant { tenant, name: tenant.to_string(), cause: MissingCause::Unknown })
            .collect();
        Self {
            file: path_text(file),
            mesh,
            time,
            complete: missing.is_empty() && documents.iter().all(BackedUpDocument::is_complete),
            documents,
            missing,
            unreadable_tenants: None,
            recipients: Vec::new(),
            without_hybrid_key: Vec::new(),
            namesakes: Vec::new(),
            bytes: None,
            recorded: Vec::new(),
            not_recorded: BTreeMap::new(),
            is_routine: false,
            now,
        }
    }
}

impl BackedUpDocument {
    /// Returns true if nothing is missing and the state is the right one.
    pub fn is_complete(&self) -> bool {
        self.missing_ciphertexts == 0 && self.same_state && self.outdated.is_none()
    }
}

/// The result of `keymesh backup restore`.
#[derive(Debug, Serialize)]
pub struct RestoredNode {
    #[serde(flatten)]
    pub node: NewNode,
    pub backup: BackupReport,
}

impl MissingTenant {
    /// Describes what is missing, why, and who can change that.
    fn describe(&self) -> String {
        let name = &self.name;
        match self.cause {
            MissingCause::NoRight => format!(
                "tenant {name} is missing, because this key may not read it; one of its admins can create the backup, or let \
                 this key do it: `keymesh role grant NAME=ID auditor`. If it should not be in your backups: --without {name}"
            ),
            MissingCause::NoNode => format!(
                "tenant {name} is missing, because no node that answered stores it; start one of its nodes. If it should not \
                 be in your backups: --without {name}"
            ),
            MissingCause::NoSource => format!(
                "tenant {name} is missing, because no source has it; add the backups of its nodes. If it should not be in this \
                 backup: --without {name}"
            ),
            MissingCause::Unknown => {
                format!("tenant {name} is missing; `keymesh backup create` said why, and who can fix it")
            }
        }
    }
}

impl Render for BackupReport {
    fn text(&self, view: &View) -> String {
        let (file, time) = (&self.file, moment(self.time));
        let mut table = Table::new(["DOCUMENT", "STATEMENTS", "KEYS", "CIPHERTEXTS", "BLOCK"]);
        for document in &self.documents {
            let keys = cell(document.keys);
            let numbers = [document.statements.to_string(), keys, document.ciphertexts.to_string()];
            table.row([document.name.clone()].into_iter().chain(numbers).chain([document.block.to_string()]));
        }
        let first = match self.bytes {
            Some(bytes) => format!(
                "{file} ({}) is encrypted to {}; each of them can open it alone",
                size(bytes),
                list_words(&self.recipients)
            ),
            None => format!("{file} is from {time}, {}", view.distance(self.now, self.time)),
        };
        let mut lines = vec![first, format!("\n{}\n", table.text(view, "no documents"))];
        lines.extend(self.missing.iter().map(|missing| format!("WARNING: {}", missing.describe())));
        lines.extend(self.documents.iter().flat_map(warnings));
        if !self.without_hybrid_key.is_empty() {
            lines.push(format!(
                "WARNING: a later quantum computer can open this backup, because of the old card of {}; each of them can \
                 replace it with the same key: keymesh holder upgrade CARD",
                list_words(&self.without_hybrid_key)
            ));
        }
        lines.extend(self.namesakes.iter().map(|name| {
            format!(
                "WARNING: the recovery holder {name} cannot open this backup, because the card with this name has another \
                 key; use the holder's own card, or a key with another name: keymesh holder new NAME"
            )
        }));
        let no_right = self.missing.iter().filter(|missing| missing.cause == MissingCause::NoRight).count();
        let unreadable = self.unreadable_tenants.map_or(0, |unreadable| unreadable.saturating_sub(no_right));
        if unreadable > 0 {
            lines.push(format!(
                "NOTE: this key may not read {}; their admins back them up, or the operator of a node: --all-tenants",
                count(unreadable, "other tenant")
            ));
        }
        lines.extend(match (self.complete, self.bytes) {
            (true, Some(_)) if self.is_routine => None,
            (true, Some(_)) => Some(format!("Next: keymesh backup verify {} --holder FILE", shell_word(file))),
            (true, None) => Some(format!("everything in it is intact{}", recorded(self))),
            (false, _) => {
                Some("WARNING: the backup is not complete; keep the last complete one, and create another".to_owned())
            }
        });
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.complete
    }
}

impl Render for RestoredNode {
    fn text(&self, view: &View) -> String {
        let Self { node, backup } = self;
        format!(
            "{}\n\n{}\nWhen all new nodes run, each operator and admin runs: keymesh restore {} …",
            backup.text(view),
            node.text(view),
            shell_word(&node.invite)
        )
    }

    /// The last node of a mesh is always cut off, and its backup may be the best one.
    fn is_bad(&self) -> bool {
        let is_damaged = |document: &BackedUpDocument| document.missing_ciphertexts > 0 || !document.same_state;
        !self.backup.missing.is_empty() || self.backup.documents.iter().any(is_damaged)
    }
}

/// Describes where the check was recorded.
fn recorded(report: &BackupReport) -> String {
    let mut text = match report.recorded.as_slice() {
        [] => String::new(),
        documents => format!("; `keymesh status` now shows that for {}", list_words(documents)),
    };
    if let Some((document, why)) = report.not_recorded.first_key_value() {
        let others = match report.not_recorded.len() {
            1 => String::new(),
            several => format!(" and {}", count(several - 1, "other document")),
        };
        text.push_str(&format!("\nNOTE: `keymesh status` does not show that for {document}{others}: {why}"));
    }
    text
}

fn warnings(document: &BackedUpDocument) -> Vec<String> {
    let BackedUpDocument { name, missing_ciphertexts, same_state, can_continue, unrecoverable, .. } = document;
    let mut warnings = Vec::new();
    if *missing_ciphertexts > 0 {
        warnings.push(format!(
            "WARNING: {name}: {} of keys are missing, because no node that answered has them; start the other nodes",
            count(*missing_ciphertexts, "ciphertext")
        ));
    }
    if !same_state {
        warnings.push(format!(
            "WARNING: {name}: the statements lead to another state than the node showed; compare the nodes with `keymesh \
             digest`"
        ));
    }
    warnings.extend(document.outdated.iter().map(|outdated| format!("WARNING: {name}: {}", outdated.describe())));
    if !can_continue {
        warnings.push(format!(
            "NOTE: {name}: its rights are not final yet, so new nodes cannot replace all of its nodes; see `keymesh \
             tenant show`"
        ));
    }
    warnings.extend(unrecoverable.iter().map(|root| format!("WARNING: {}", root.warning())));
    warnings
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::tenant::Unrecoverable;
    use keymesh_wire::ids::RootId;

    use super::*;
    use crate::text::view::Detail;

    const VIEW: View = View { width: None, detail: Detail::Summary };

    fn report(documents: Vec<BackedUpDocument>) -> BackupReport {
        let (mesh, tenant) = (MeshId::from_bytes([1; 32]), TenantId::from_bytes([2; 32]));
        let beginning = Beginning { mesh, time: WallTime(0), expected: vec![tenant], unread: None };
        BackupReport::new(Path::new("demo.backup"), beginning, documents, WallTime(0))
    }

    fn acme() -> BackedUpDocument {
        BackedUpDocument {
            document: TenantId::from_bytes([2; 32]).into(),
            name: "tenant acme".into(),
            tenant: Some("acme".into()),
            statements: 1,
            keys: Some(1),
            ciphertexts: 1,
            missing_ciphertexts: 0,
            block: 1,
            last_block: None,
            can_continue: true,
            time: None,
            same_state: true,
            outdated: None,
            unrecoverable: Vec::new(),
        }
    }

    #[test]
    fn a_backup_without_an_expected_tenant_is_not_complete() {
        let whole = report(vec![acme()]);
        assert!(whole.complete && !whole.is_bad() && whole.missing.is_empty());
        let mut partial = report(Vec::new());
        assert!(!partial.complete && partial.is_bad());
        for (cause, remedy) in [(MissingCause::NoRight, "role grant"), (MissingCause::NoNode, "start one")] {
            partial.missing[0].cause = cause;
            let text = partial.text(&VIEW);
            assert!(text.contains("is missing") && text.contains(remedy), "{text}");
        }
    }

    #[test]
    fn a_backup_from_a_node_that_is_cut_off_is_not_complete() {
        let outdated = Some(Outdated::CutOff { node: "n1".into(), unreached: vec!["n2".into(), "n3".into()] });
        let report = report(vec![BackedUpDocument { outdated, ..acme() }]);
        assert!(report.is_bad() && report.text(&VIEW).contains("n2 and n3"));
    }

    #[test]
    fn roots_that_no_backup_brings_back_are_named() {
        let (root, cause) = (RootId::from_bytes([3; 32]), Unrecoverable::NoHolders);
        let root = UnrecoverableRoot { tenant: "acme".into(), root, cause };
        let text = report(vec![BackedUpDocument { unrecoverable: vec![root], ..acme() }]).text(&VIEW);
        assert!(text.contains("WARNING: tenant acme would lose all keys") && text.contains("root holders"), "{text}");
    }
}
