//! `keymesh backup verify`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::contents::{self, Item};
use keymesh_admin::backup::file::BackupReader;
use keymesh_admin::backup::freshness;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::backup::{BackedUpDocument, BackupReport};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::view::Detail;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_wire::body::{Body, VerifiedBackup};
use keymesh_wire::ids::{DocumentId, StatementId, TenantId};

use crate::input::holder;
use crate::output::Output;

/// A backup to check.
#[derive(Debug, Args)]
pub struct Verify {
    /// Check this backup
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Open it with the holder's key in this file, or - for standard input [default: ask for the written key]
    #[arg(long, value_name = "FILE")]
    holder: Option<PathBuf>,
}

pub fn run(env: &Env, verify: &Verify) -> Result<Output, AdminError> {
    let secret = holder::read_secret(verify.holder.as_deref())?;
    let mut backup = BackupReader::open(&verify.file, &secret)?;
    let beginning = contents::begin(&mut backup)?;
    let mut contained = BTreeSet::new();
    let documents = contents::documents(&mut backup, |item| {
        if let Item::Document(document) = item {
            contained.extend(document.graph().ids());
        }
        Ok(())
    })?;
    let mut report = BackupReport::new(&verify.file, beginning, documents, env.now());
    // Backups are often checked on a machine without a key or without access to the nodes.
    if report.complete && env.key_file().is_ok() && env.mesh().is_ok_and(|known| known == report.mesh) {
        record(env, &mut report, &contained);
    }
    Ok(Output::of(&report, Detail::Summary))
}

/// Records in each document that this backup of it was opened completely, so that every node shows it. Records nothing if the
/// nodes have earlier changes that are not among the `contained` statements.
fn record(env: &Env, report: &mut BackupReport, contained: &BTreeSet<StatementId>) {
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
            let lacks = freshness::of_backup(contained, verified.created, &changes.held.document);
            document.outdated = lacks.or(document.outdated.take());
        }
        present.push((document.name.clone(), changes));
    }
    report.complete = report.documents.iter().all(BackedUpDocument::is_complete);
    if !report.complete {
        return;
    }
    for (name, changes) in present {
        match changes.and_then(|changes| record_in(env, changes, verified)) {
            Ok(()) => report.recorded.push(name),
            Err(error) => drop(report.not_recorded.insert(name, error.to_string())),
        }
    }
}

fn record_in(env: &Env, mut changes: ChangeSet, verified: VerifiedBackup) -> Result<(), AdminError> {
    let document = &changes.held.document;
    if document.state().backup() == Some(verified) {
        return Ok(());
    }
    if document.blocks().level() < EVERY_DOCUMENT {
        return Err(AdminError::usage("not all of its nodes run this version"));
    }
    changes.add(env, &Body::VerifyBackup(verified))?;
    changes.send(env, NodeSelection::First).map(drop)
}
