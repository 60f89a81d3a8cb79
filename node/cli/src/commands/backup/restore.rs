//! `keymesh backup restore`: sets up a new node with the documents in a backup.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::backup::contents::{self, Item};
use keymesh_admin::backup::destinations::ensure_read;
use keymesh_admin::backup::file::BackupReader;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::backup::{BackupReport, RestoredNode};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::view::Detail;
use keymesh_server::backup::location::Location;
use keymesh_server::runtime::new_data::NewData;
use keymesh_wire::ids::DocumentId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use crate::commands::node::{InitArgs, directory};
use crate::input::holder;
use crate::node_error::failed;
use crate::output::Output;

/// A backup to restore, and the new node.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Restore this backup
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Open it with the holder's key in this file, or - for standard input [default: ask for the written key]
    #[arg(long, value_name = "FILE")]
    holder: Option<PathBuf>,
    /// Declare that this destination of continuous backups is lost, or `all` that the file lacks; repeatable
    #[arg(long, value_name = "DESTINATION")]
    lost: Vec<String>,
    #[command(flatten)]
    node: InitArgs,
}

pub fn run(env: &Env, restore: &Restore) -> Result<Output, AdminError> {
    let Restore { file, holder, lost, node: init } = restore;
    if init.genesis.is_some() {
        return Err(AdminError::usage("the backup contains the mesh's genesis").hint("leave out --genesis"));
    }
    if fs::read_dir(&init.dir).is_ok_and(|mut files| files.next().is_some()) {
        return Err(AdminError::usage(format!("{} is not empty", init.dir.display()))
            .hint("name a new directory, also after an interruption, because a restored node gets a new key"));
    }
    crate::node_error::ensure_linux()?;
    if file.is_dir() || file.to_str().is_some_and(Location::is_bucket) {
        return Err(AdminError::usage("all new nodes need the same backup file")
            .hint("create it from your buckets and directories with `keymesh backup merge`"));
    }
    let secret = holder::read_secret(holder.as_deref())?;
    let unread = contents::begin(&mut BackupReader::open(file, &secret)?)?.unread;
    ensure_read(unread.as_deref(), false, lost)?;
    let mut backup = BackupReader::open(file, &secret)?;
    // The same path as in the node's configuration.
    let data = init.dir.join("data");
    fs::create_dir_all(&init.dir).map_err(|source| AdminError::file(&init.dir, "create", source))?;
    // Without a key and a configuration, nobody can start a node with a part of the data.
    let mut is_backup_required = false;
    let examine = |item: &Item<'_>| {
        if let Item::Document(document) = item {
            is_backup_required |= document.tenant().is_some_and(|tenant| tenant.required_backup.is_some());
        }
    };
    let restored = fill(&data, file, &mut backup, env.now(), examine).and_then(|(backup, genesis)| {
        ensure_read(unread.as_deref(), is_backup_required, lost)?;
        Ok(RestoredNode { backup, node: directory::set_up(init, &genesis, || init.protection(env))? })
    });
    let restored = restored.inspect_err(|_| drop(fs::remove_dir_all(&data)))?;
    init.backups.probe(env, &init.dir)?;
    Ok(Output::of(&restored, Detail::Summary))
}

/// Writes the data directory, and passes each object to `examine`. Also returns the mesh's genesis.
pub(super) fn fill(
    data: &Path,
    file: &Path,
    backup: &mut BackupReader,
    now: WallTime,
    mut examine: impl FnMut(&Item<'_>),
) -> Result<(BackupReport, CheckedStatement), AdminError> {
    let beginning = contents::begin(backup)?;
    let mesh = beginning.mesh;
    let mut new = NewData::create(data, mesh).map_err(failed)?;
    let (mut genesis, mut last) = (None, DocumentId::from(mesh));
    let documents = contents::documents(backup, |item| {
        examine(&item);
        match item {
            Item::Document(document) => {
                last = document.id();
                if last == DocumentId::from(mesh) {
                    genesis = document.graph().entries().first().map(|entry| entry.statement.clone());
                }
                new.add_document(document).map_err(failed)?;
            }
            Item::Ciphertext { hash, bytes } => new.add_ciphertext(last, hash, bytes).map_err(failed)?,
        }
        Ok(())
    })?;
    new.complete().map_err(failed)?;
    let genesis = genesis.ok_or_else(|| {
        backup.invalid("it lacks the mesh's own document; nodes can only be restored from the backup of an operator")
    })?;
    Ok((BackupReport::new(file, beginning, documents, now), genesis))
}
