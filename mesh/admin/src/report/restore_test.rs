//! Tests of restores: what a backup can bring back, who has to sign that, and whether recovery holders can open its keys.

use keymesh_mesh::recovery::{DrillResult, HolderRequest};
use keymesh_mesh::state::Document;
use keymesh_wire::ids::RootId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use super::backup::BackupReport;
use super::recovery_sets::AnswerReport;
use crate::text::Render;
use crate::text::format::{count, list_words};
use crate::text::view::View;
use crate::text::words::holder_name;

/// The result of `keymesh backup test` with a backup.
#[derive(Debug, Serialize)]
pub struct RestoreTest {
    #[serde(flatten)]
    pub backup: BackupReport,
    /// Those who could let the mesh and each tenant continue on new nodes.
    pub signers: Vec<NextSigners>,
    /// The tenants as they would be after the restore.
    pub after_restore: Vec<AfterRestore>,
    /// The request for recovery holders. Absent without any, or if several tenants have some and none was chosen.
    pub request: Option<TestRequest>,
    /// The requests for the tenant's further roots.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub further_requests: Vec<TestRequest>,
    /// Other tenants with recovery holders.
    pub untested: Vec<String>,
}

/// A tenant after a restore.
#[derive(Debug, Serialize)]
pub struct AfterRestore {
    pub tenant: String,
    /// True if it gets the rules of this version, because its earlier ones would lose a part of the backup.
    pub is_upgraded: bool,
    /// The number of enrolled machines that are not revoked.
    pub machines: usize,
    /// The number of roots that have to be recovered.
    pub roots: usize,
    /// Machines that are enrolled in the backup, but not afterwards.
    pub lost_machines: Vec<String>,
    /// Keys whose destruction waited, and that return as suspended.
    pub suspended_keys: Vec<String>,
    /// Keys whose destruction waited, and whose ciphertexts the backup lacks.
    pub destroyed_keys: Vec<String>,
}

impl AfterRestore {
    fn lines(&self) -> Vec<String> {
        let Self { tenant, machines, roots, .. } = self;
        let (machines, roots) = (count(*machines, "machine"), count(*roots, "root"));
        let mut lines = vec![format!("after a restore, tenant {tenant} has {machines}, and {roots} to recover")];
        if self.is_upgraded {
            lines.push("  it gets newer rules, so restore it with this version or a later one".to_owned());
        }
        for (objects, what) in [
            (&self.suspended_keys, "these keys were waiting for their destruction, and return as suspended"),
            (&self.destroyed_keys, "WARNING: these keys were waiting for their destruction, and are not in the backup"),
            (&self.lost_machines, "WARNING: these machines would have to enrol again"),
        ] {
            lines.extend((!objects.is_empty()).then(|| format!("  {what}: {}", list_words(objects))));
        }
        lines
    }
}

/// The operators or admins who could let a document continue on new nodes.
#[derive(Debug, Serialize)]
pub struct NextSigners {
    /// The name of the mesh or tenant.
    pub document: String,
    pub admins: Vec<String>,
    /// The number of them who have to sign.
    pub needed: usize,
}

/// A request for recovery holders to open a key that was made for the test.
#[derive(Debug, Serialize)]
pub struct TestRequest {
    pub tenant: String,
    pub root: RootId,
    pub holders: Vec<String>,
    pub threshold: u8,
    pub file: String,
}

/// The result of `keymesh backup test` with the holders' answers.
#[derive(Debug, Serialize)]
pub struct HolderTest {
    /// The tenant's name.
    pub tenant: String,
    /// True if the holders opened the keys of all roots, and the restore would lose nothing else.
    pub passed: bool,
    pub root: RootId,
    /// The file with the request for this root.
    pub request: String,
    /// True if the holders opened the key of this root.
    pub opened: bool,
    pub answers: Vec<AnswerReport>,
    /// Holders who have not answered.
    pub not_tested: Vec<String>,
    pub threshold: u8,
    /// True if custodians gave holders false shares.
    pub has_false_shares: bool,
    /// The results for the tenant's further roots.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub further_roots: Vec<HolderTest>,
}

impl NextSigners {
    pub fn of(document: &Document) -> Self {
        let (name, admins) = match (document.mesh(), document.tenant()) {
            (Some(mesh), _) => (format!("mesh {}", mesh.name), Some(&mesh.admins)),
            (_, Some(tenant)) => (format!("tenant {}", tenant.name), Some(&tenant.admins)),
            (None, None) => (document.id().to_string(), None),
        };
        let all = admins.into_iter().flat_map(|admins| admins.values());
        let active = all.clone().filter(|admin| !admin.suspended).map(|admin| admin.person.name.clone());
        Self { document: name, needed: all.count() / 2 + 1, admins: active.collect() }
    }
}

impl HolderTest {
    pub fn of(request: &HolderRequest, file: String, result: &DrillResult) -> Self {
        let holders = &request.holders;
        let passed = result.passed.iter().map(|index| AnswerReport::of(holders, *index, None));
        let wrong = result.wrong.iter().map(|(index, why)| AnswerReport::of(holders, *index, Some(*why)));
        let answers: Vec<AnswerReport> = passed.chain(wrong).collect();
        let all = (1u8..).zip(&holders.holders).map(|(index, _)| holder_name(holders, index));
        let opened = result.opened && result.false_deals.is_empty();
        Self {
            tenant: request.name.clone(),
            passed: opened,
            root: holders.root,
            request: file,
            opened,
            not_tested: all.filter(|name| answers.iter().all(|answer| answer.holder != *name)).collect(),
            answers,
            threshold: holders.threshold,
            has_false_shares: !result.false_deals.is_empty(),
            further_roots: Vec::new(),
        }
    }

    /// Adds the results for the other roots. `is_complete` is false if the restore would lose something anyway.
    pub fn with(self, further_roots: Vec<Self>, is_complete: bool) -> Self {
        let passed = self.opened && is_complete && further_roots.iter().all(|root| root.opened);
        Self { passed, further_roots, ..self }
    }
}

impl Render for RestoreTest {
    fn text(&self, view: &View) -> String {
        let mut lines = vec![self.backup.text(view), "a new node can start from it".to_owned()];
        lines.extend(self.signers.iter().map(|NextSigners { document, admins, needed }| {
            format!("to continue on new nodes, {document} needs {needed} of {}", list_words(admins))
        }));
        lines.extend(self.after_restore.iter().flat_map(AfterRestore::lines));
        if let Some(TestRequest { tenant, holders, threshold, file, .. }) = &self.request {
            lines.push(format!(
                "\nThe recovery holders of tenant {tenant} are not tested yet. {file} asks them to open a key that was made \
                 for this test. Let at least {threshold} of {} answer it, offline:\n  keymesh holder open {}",
                list_words(holders),
                shell_word(file)
            ));
            lines.extend(self.further_requests.iter().map(|TestRequest { root, holders, threshold, file, .. }| {
                let holders = list_words(holders);
                format!("Keys also need root {root}. Let at least {threshold} of {holders} answer:\n  keymesh holder open {}", shell_word(file))
            }));
            lines.push(format!(
                "Then evaluate the answers:\n  keymesh backup test --request {} --answers ANSWER ...",
                shell_word(file)
            ));
        }
        if !self.untested.is_empty() {
            let tenants = list_words(&self.untested);
            lines.push(format!("NOTE: to test the recovery holders of {tenants}, run the command again with --tenant"));
        }
        lines.join("\n")
    }

    /// Returns true if the backup could not bring back everything.
    fn is_bad(&self) -> bool {
        self.backup.is_bad()
            || self.after_restore.iter().any(|tenant| !tenant.lost_machines.is_empty())
            || self.backup.documents.iter().any(|document| !document.unrecoverable.is_empty())
    }
}

impl Render for HolderTest {
    fn text(&self, _: &View) -> String {
        let (tenant, roots) = (&self.tenant, || std::iter::once(self).chain(&self.further_roots));
        let mut lines = vec![match roots().find(|root| !root.opened) {
            None if self.passed => {
                format!("test passed: the recovery holders can open the keys of tenant {tenant} from the backup")
            }
            None => format!(
                "TEST FAILED: the answers are correct, but a restore would lose a part of tenant {tenant}; see the warnings of \
                 `keymesh backup test FILE`"
            ),
            Some(failed) if failed.has_false_shares => {
                "TEST FAILED: custodians gave recovery holders false shares. Run `keymesh root drill` on the mesh, which names \
                 these custodians, and then create a new backup"
                    .to_owned()
            }
            Some(Self { threshold, request, .. }) => {
                format!("TEST FAILED: it needs {threshold} correct answers to {request}; run the command again with all")
            }
        }];
        for root in roots() {
            lines
                .extend((!self.further_roots.is_empty()).then(|| format!("{}, for root {}:", root.request, root.root)));
            lines.extend(root.answers.iter().map(|answer| format!("  {}", answer.describe())));
            if !root.not_tested.is_empty() {
                lines.push(format!("  not tested: {}", list_words(&root.not_tested)));
            }
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.passed
    }
}
