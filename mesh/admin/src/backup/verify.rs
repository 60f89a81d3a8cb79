//! Checks a backup, and records that in its documents.

use std::collections::BTreeSet;
use std::path::Path;

use keymesh_client::holder::HolderSecret;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_wire::body::{Body, VerifiedBackup};
use keymesh_wire::ids::{DocumentId, StatementId, TenantId};

use crate::backup::contents::{self, Item};
use crate::backup::file::BackupReader;
use crate::error::AdminError;
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::backup::{BackedUpDocument, BackupReport};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::freshness;

/// Opens a backup completely. If it is complete, the plan records that.
pub fn verify(env: &Env, file: &Path, secret: &HolderSecret) -> Result<Plan<BackupReport>, AdminError> {
    let mut backup = BackupReader::open(file, secret)?;
    let beginning = contents::begin(&mut backup)?;
    let mut contained = BTreeSet::new();
    let documents = contents::documents(&mut backup, |item| {
        if let Item::Document(document) = item {
            contained.extend(document.graph().ids());
        }
        Ok(())
    })?;
    let report = BackupReport::new(file, beginning, documents, env.now());
    // Backups are often checked on a machine without a key or without access to the nodes.
    if report.complete && env.key_file().is_ok() && env.mesh().is_ok_and(|known| known == report.mesh) {
        return Ok(record(env, report, &contained));
    }
    Ok(Plan::done(report))
}

/// Records in each document that this backup of it was opened completely, so that every node shows it. Records nothing if the
/// nodes have earlier changes that are not among the `contained` statements.
fn record(env: &Env, mut report: BackupReport, contained: &BTreeSet<StatementId>) -> Plan<BackupReport> {
    let mesh = DocumentId::from(report.mesh);
    let tenants = report.documents.iter().filter(|document| document.document != mesh).count();
    let verified = VerifiedBackup { created: report.time, tenants: u32::try_from(tenants).unwrap_or(u32::MAX) };
    let mut present = Vec::new();
    for document in &mut report.documents {
        let changes = match document.document == mesh {
            true => ChangeSet::on_mesh(env),
            false => ChangeSet::on_named_tenant(env, Some(&TenantId::from(document.document).to_string())),
        };
        if let Ok(changes) = &changes {
            if changes.held.document.tenant().is_some_and(TenantState::has_ended) {
                continue;
            }
            let lacks = freshness::of_backup(contained, verified.created, &changes.held.document);
            document.outdated = lacks.or(document.outdated.take());
        }
        present.push((document.name.clone(), changes));
    }
    report.complete = report.documents.iter().all(BackedUpDocument::is_complete);
    if !report.complete {
        return Plan::done(report);
    }
    let sign = |(name, changes): (String, Result<ChangeSet, _>)| {
        (name, changes.and_then(|changes| signed(env, changes, verified)))
    };
    let records: Vec<_> = present.into_iter().map(sign).collect();
    let unsent = records.iter().filter_map(|(_, changes)| changes.as_ref().ok()?.as_ref());
    let planned: Vec<_> = unsent.flat_map(|changes| PlannedChange::all(env, changes)).collect();
    Draft::with(records).changes(planned).then(move |env, records| {
        let send = |changes: ChangeSet| changes.send(env, NodeSelection::First).map(drop);
        for (name, changes) in records {
            match changes.and_then(|changes| changes.map_or(Ok(()), send)) {
                Ok(()) => report.recorded.push(name),
                Err(error) => drop(report.not_recorded.insert(name, error.to_string())),
            }
        }
        Ok(report)
    })
}

/// Signs the record. Returns `None` if the document has it already.
fn signed(env: &Env, mut changes: ChangeSet, verified: VerifiedBackup) -> Result<Option<ChangeSet>, AdminError> {
    let document = &changes.held.document;
    if document.state().backup() == Some(verified) {
        return Ok(None);
    }
    if document.blocks().level() < EVERY_DOCUMENT {
        return Err(AdminError::usage("not all of its nodes run this version"));
    }
    changes.add(env, &Body::VerifyBackup(verified))?;
    Ok(Some(changes))
}
