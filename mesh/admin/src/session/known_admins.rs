//! The admins of each tenant as this context remembers them, so that removed ones cannot show it another history (I12).
//!
//! Custodians count only if these admins or their successors chose them. A whole document must also contain the changes that
//! led to them, because a removal voids only what it is compared with. Any other document is *doubted*: commands warn, and
//! neither seal to its roots nor pass them on. Revocations and halts still work.
//!
//! The file is next to the context, because released programs reject unknown fields in it. If it cannot be written, or the
//! environment has no files, commands learn nothing new.

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_client::admins_file::AdminsFile;
use keymesh_client::committee_proof::{EndorsedCommittees, KnownAdmins};
use keymesh_entries::custody::custody_proof;
use keymesh_entries::overview;
use keymesh_mesh::state::Document;
use keymesh_wire::ids::TenantId;

use super::env::Env;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::{list_words, path_text, printable};
use crate::warning::WarningKind;

/// The tenants of which a command has read a doubted document, each with the reason.
#[derive(Debug, Default)]
pub struct Doubts(Mutex<BTreeMap<TenantId, AdminError>>);

impl Doubts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TenantId, AdminError>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns an error if this command has read a doubted document of the tenant.
pub fn ensure_undoubted(env: &Env, tenant: &TenantId) -> Result<(), AdminError> {
    env.doubts.lock().get(tenant).cloned().map_or(Ok(()), Err)
}

/// Forgets the admins of all tenants, after a restore. The backup may be older than their last change.
pub fn forget(env: &Env) {
    let _ = file(env).map(|file| fs::remove_file(file.path()));
    env.doubts.lock().clear();
}

/// Counts a node's proof of the custodians, starting with the known admins.
pub(super) fn count(env: &Env, tenant: TenantId, proof: &[Vec<u8>]) -> Option<EndorsedCommittees> {
    EndorsedCommittees::verify_after(tenant, proof, known(env, &tenant).ok()?.as_ref()).ok()
}

/// Stores admins that a whole document or its custodians have confirmed.
pub(super) fn remember(env: &Env, tenant: TenantId, admins: &KnownAdmins) {
    // A context on a read-only file system has to work, without a warning for every command.
    let _ = file(env).map(|file| file.advance(tenant, admins));
}

/// Returns true if a document would be doubted.
pub(super) fn is_doubtful(env: &Env, document: &Document) -> bool {
    compare(env, document).is_err()
}

/// Remembers the admins of a document that a command uses, or doubts it.
pub(super) fn examine(env: &Env, document: &Document) {
    let tenant = document.id().into();
    match compare(env, document) {
        Ok(Some(admins)) => remember(env, tenant, &admins),
        Ok(None) => {}
        Err(doubt) => {
            env.warn(
                WarningKind::DoubtedHistory,
                [std::slice::from_ref(&doubt.message), &doubt.hints].concat().join("; "),
            );
            env.doubts.lock().insert(tenant, doubt);
        }
    }
}

/// Compares a document with the known admins. Returns the admins to remember, if the document confirms the count.
fn compare(env: &Env, document: &Document) -> Result<Option<KnownAdmins>, AdminError> {
    let (Some(state), Some(file)) = (document.tenant(), file(env)) else { return Ok(None) };
    let (known, (_, roots)) = (known(env, &state.tenant)?, overview::trust(state));
    let endorsed = EndorsedCommittees::verify_after(state.tenant, &custody_proof(document), known.as_ref()).ok();
    if let Some(known) = &known {
        let doubt = |what: &str| {
            let names: Vec<_> = known.admins.values().map(|name| printable(name)).collect();
            let (tenant, names, path) = (&state.name, list_words(&names), path_text(file.path()));
            let message = format!("the nodes show a history of tenant {tenant} {what} (as known here: {names})");
            AdminError::new(ErrorKind::FalseDocument, message).hint(format!(
                "removed admins may have forged it, or it comes from an older backup; only if two admins confirm that it is \
                 right, delete {path}"
            ))
        };
        if !roots.iter().all(|root| !root.live || endorsed.as_ref().is_some_and(|endorsed| endorsed.knows_root(root))) {
            return Err(doubt("with custodians that its admins did not choose"));
        }
        if known.changes().any(|change| document.graph().index(change).is_none()) {
            return match env.has_node_flag() {
                true => Ok(None),
                false => Err(doubt("without the last change of its admins")
                    .hint("in a partition, you can rely on nodes that are behind with --node IP:PORT")),
            };
        }
    }
    let confirmed = endorsed.filter(|endorsed| endorsed.leads_to(state.admins.keys(), &roots));
    Ok(confirmed.map(|endorsed| endorsed.admins().clone()))
}

fn known(env: &Env, tenant: &TenantId) -> Result<Option<KnownAdmins>, AdminError> {
    file(env).map_or(Ok(None), |file| Ok(file.read(tenant)?))
}

fn file(env: &Env) -> Option<AdminsFile> {
    env.context_path().ok().map(|context| AdminsFile::new(context.with_extension("known-admins")))
}
