//! Remembers from which file each waiting change came, next to the context.
//!
//! A change records only its file's scope. Jobs for 0.3.0 apply several files without one, which must not withdraw each other.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use keymesh_wire::ids::StatementId;
use keymesh_wire::time::{Millis, WallTime};
use serde::{Deserialize, Serialize};

use crate::session::env::Env;
use crate::session::holder_exchange::{read, write};

const EXTENSION: &str = "files";
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// The time for which an entry is kept, which is longer than signatures count.
const KEPT: Millis = Millis::seconds(31 * 24 * 3600);

#[derive(Serialize, Deserialize)]
struct Origin {
    resolved: PathBuf,
    time: WallTime,
}

/// Notes the file of a change. If that fails, the next file withdraws the change, and reports that.
pub(super) fn note(env: &Env, change: StatementId, file: &Path) {
    let (Ok(context), Ok(resolved), time) = (env.context_path(), file.canonicalize(), env.now()) else { return };
    let mut origins = all(env);
    origins.retain(|_, origin| origin.time.plus(KEPT) > time);
    origins.insert(change, Origin { resolved, time });
    let _ = write(&context.with_extension(EXTENSION), &origins, true);
}

/// Returns the changes that came from files with other names, if those still exist. A CI may use a new directory for each run.
pub(super) fn of_other_files(env: &Env, file: &Path) -> BTreeMap<StatementId, PathBuf> {
    let Ok(resolved) = file.canonicalize() else { return BTreeMap::new() };
    let is_other = |origin: &Origin| origin.resolved.file_name() != resolved.file_name() && origin.resolved.is_file();
    all(env)
        .into_iter()
        .filter(|(_, origin)| is_other(origin))
        .map(|(change, origin)| (change, origin.resolved))
        .collect()
}

fn all(env: &Env) -> BTreeMap<StatementId, Origin> {
    env.context_path()
        .and_then(|context| read(&context.with_extension(EXTENSION), MAX_BYTES, "a note"))
        .unwrap_or_default()
}
