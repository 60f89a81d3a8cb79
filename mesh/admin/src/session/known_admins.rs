//! The admins and roots of each tenant as this context remembers them, so that no one can show it an older or a forged
//! history (I12). [`keymesh_client::known_history`] has the rules.
//!
//! A whole document must also contain the changes that led to the known admins, because a removal voids only what it is
//! compared with. Any other document is *doubted*: commands warn, and neither seal to its roots nor pass them on. Revocations
//! and halts still work.
//!
//! The file is next to the context, because released programs reject unknown fields in it. If it cannot be written, or the
//! environment has no files, commands learn nothing new.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_client::admins_file::AdminsFile;
use keymesh_client::known_history::{CountedProof, KnownHistory, View};
use keymesh_entries::custody::custody_proof;
use keymesh_entries::overview;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::ids::TenantId;

use super::env::Env;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::{list_words, printable};
use crate::text::ids::short;
use crate::warning::WarningKind;

/// The tenants of which a command has read a doubted document, each with the reason.
#[derive(Debug, Default)]
pub(crate) struct Doubts(Mutex<BTreeMap<TenantId, AdminError>>);

impl Doubts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TenantId, AdminError>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns an error if this command has read a doubted document of the tenant.
pub(crate) fn ensure_undoubted(env: &Env, tenant: &TenantId) -> Result<(), AdminError> {
    env.doubts.lock().get(tenant).cloned().map_or(Ok(()), Err)
}

/// A tenant's entry in the context's file, as it was at one moment. The default knows and learns nothing.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    file: Option<AdminsFile>,
    pub(crate) known: Option<KnownHistory>,
}

impl Memory {
    pub(crate) fn read(env: &Env, tenant: &TenantId) -> Result<Self, AdminError> {
        let Ok(file) = file(env) else { return Ok(Self::default()) };
        Ok(Self { known: file.history(tenant)?, file: Some(file) })
    }

    pub(super) fn can_learn(&self) -> bool {
        self.file.is_some()
    }

    /// Counts a proof of the custodians, starting with the known admins.
    pub(crate) fn count(&self, tenant: TenantId, proof: &[Vec<u8>]) -> Option<CountedProof> {
        CountedProof::new(tenant, proof, self.known.as_ref()).ok()
    }

    /// Stores a history that a whole document or its custodians have confirmed.
    pub(super) fn remember(&self, tenant: TenantId, history: &KnownHistory) {
        // A context on a read-only file system has to work, without a warning for every command.
        let _ = self.file.as_ref().map(|file| file.follow(tenant, self.known.as_ref(), history));
    }

    /// Remembers the history of a document. Returns false if the admins' signatures alone do not lead to it.
    ///
    /// # Errors
    /// The doubt about the document.
    pub(crate) fn follow(&self, env: &Env, document: &Document) -> Result<bool, AdminError> {
        let history = self.compare(env, document)?;
        Ok(history.inspect(|history| self.remember(document.id().into(), history)).is_some())
    }

    /// Compares a document with this memory. Returns the history to remember, if the document confirms the count.
    fn compare(&self, env: &Env, document: &Document) -> Result<Option<KnownHistory>, AdminError> {
        let Some(state) = document.tenant().filter(|_| self.can_learn()) else { return Ok(None) };
        let ((admins, roots), proof) = (overview::trust(state), self.count(state.tenant, &custody_proof(document)));
        if let Some(known) = self.known.as_ref().map(|known| &known.admins) {
            let doubt = |what: &str| {
                let names: Vec<_> = known.admins.values().map(|name| printable(name)).collect();
                let (tenant, names) = (&state.name, list_words(&names));
                let message = format!("the nodes show a history of tenant {tenant} {what} (as known here: {names})");
                AdminError::new(ErrorKind::FalseDocument, message).hint(format!(
                    "removed admins may have forged it, or it comes from an older backup; {}",
                    how_to_confirm(&state.tenant)
                ))
            };
            let is_chosen = |root| proof.as_ref().is_some_and(|proof| proof.endorsed.knows_root(root));
            if !roots.iter().all(|root| !root.live || is_chosen(root)) {
                return Err(doubt("with custodians that its admins did not choose"));
            }
            if let Some(setback) = proof.as_ref().and_then(|proof| proof.setback(&roots)) {
                return Err(outdated(&state.tenant, &state.name, &format!("this context knows that {setback}")));
            }
            let is_restored = proof.as_ref().is_some_and(CountedProof::has_new_restore);
            if !is_restored && known.changes().any(|change| document.graph().index(change).is_none()) {
                return match env.has_node_flag() {
                    true => Ok(None),
                    false => Err(doubt("without the last change of its admins")
                        .hint("in a partition, you can rely on nodes that are behind with --node IP:PORT")),
                };
            }
        }
        let proven = proof.and_then(|proof| View { proof: &proof, admins: &admins, roots: &roots }.proven());
        Ok(proven.map(|proven| proven.history))
    }
}

/// Returns true if a document would be doubted.
pub(super) fn is_doubtful(env: &Env, document: &Document) -> bool {
    Memory::read(env, &document.id().into()).and_then(|memory| memory.compare(env, document)).is_err()
}

/// Remembers the history of a document that a command uses, or doubts it.
pub(super) fn examine(env: &Env, document: &Document) {
    let Some(tenant) = document.tenant().map(|state| state.tenant) else { return };
    if let Err(doubt) = Memory::read(env, &tenant).and_then(|memory| memory.follow(env, document)) {
        env.warn(WarningKind::DoubtedHistory, [std::slice::from_ref(&doubt.message), &doubt.hints].concat().join("; "));
        env.doubts.lock().insert(tenant, doubt);
    }
}

/// Warns if the restore of a backup would undo a replacement that this context knows.
pub(crate) fn warn_of_revived_roots(env: &Env, backup: &TenantState) {
    let known = Memory::read(env, &backup.tenant).ok().and_then(|memory| memory.known);
    for root in known.iter().flat_map(|known| known.revived_roots(&overview::trust(backup).1)) {
        let (name, root) = (printable(&backup.name), short(&root));
        env.warn(
            WarningKind::WiderAccess,
            format_args!(
                "the backup of tenant {name} is older than the replacement of {root}, so new keys will belong to that root \
                 again; if it may be stolen, repeat `keymesh root replace` directly after the restore"
            ),
        );
    }
}

/// Returns the error for nodes that show an earlier state of a root than this context has seen.
pub(super) fn outdated(tenant: &TenantId, name: &str, reason: &str) -> AdminError {
    let message = format!("the nodes show an older state of tenant {}: {reason}", printable(name));
    AdminError::new(ErrorKind::FalseDocument, message)
        .hint("they may be behind, or old copies; check with `keymesh status` that the present custodians answer")
        .hint(format!("if the tenant has gone back for good, {}", how_to_confirm(tenant)))
}

fn how_to_confirm(tenant: &TenantId) -> String {
    format!("compare it with two admins: keymesh tenant confirm {tenant}")
}

pub(crate) fn file(env: &Env) -> Result<AdminsFile, AdminError> {
    Ok(AdminsFile::new(env.context_path()?.with_extension("known-admins")))
}
