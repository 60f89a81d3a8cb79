//! Copies a context with all the files that commands keep next to it.
//!
//! These have the context's name with another extension. No list names them, so that a new kind of file cannot be forgotten.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use keymesh_wire::ids::MeshId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use super::env::Env;
use super::saved::absolute;
use crate::error::AdminError;
use crate::text::Render;
use crate::text::format::{list_words, path_text, printable};
use crate::text::view::View;

/// The result of `keymesh context copy`.
#[derive(Debug, Serialize)]
pub struct CopiedContext {
    /// The copy of the context's own file.
    context: String,
    /// The names of the copied files and directories.
    files: Vec<String>,
    /// The key file, which is not copied.
    key: Option<String>,
}

impl Render for CopiedContext {
    fn text(&self, _: &View) -> String {
        let mut lines = vec![
            format!("copied {}", list_words(&self.files)),
            format!("To use the copy, add --context {}", shell_word(&self.context)),
        ];
        lines.extend(self.key.iter().map(|key| format!("NOTE: it has no key file, so keep a copy of {key}, too")));
        Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
    }
}

/// Returns the directory with the cards to which `keymesh backup` encrypts. Each mesh has its own, because a context can change its
/// mesh.
pub fn holders_folder(context: &Path, mesh: MeshId) -> PathBuf {
    context.with_file_name(format!("holders-{}", mesh.short()))
}

/// Copies the context into a new directory, which appears only when it is complete.
pub fn copy(env: &Env, to: &Path) -> Result<CopiedContext, AdminError> {
    let (context, key) = (absolute(env.context_path()?)?, env.context.key.as_deref());
    let Some(mesh) = env.context.mesh.filter(|_| context.is_file()) else {
        return Err(AdminError::usage(format!("{} names no mesh, so there is nothing to copy", context.display()))
            .hint("name another context with --context FILE"));
    };
    let files = copy_files(&context, mesh, key, &absolute(to)?)?;
    let context = path_text(&to.join(context.file_name().unwrap_or_default()));
    Ok(CopiedContext { context, files, key: key.map(path_text) })
}

fn copy_files(context: &Path, mesh: MeshId, key: Option<&Path>, to: &Path) -> Result<Vec<String>, AdminError> {
    if to.symlink_metadata().is_ok() {
        return Err(AdminError::usage(format!("{} exists, and may have an earlier copy", to.display()))
            .hint("name a new directory, for example with today's date"));
    }
    let folder = context.parent().unwrap_or(Path::new("/"));
    // Other commands hold this lock while they change the context or its journals.
    let _lock = File::open(folder).and_then(|folder| folder.lock().map(|()| folder)).ok();
    let holders = holders_folder(context, mesh);
    let mut sources = entries(folder).map_err(|source| AdminError::file(folder, "read", source))?;
    sources.retain(|path| (path.file_stem() == context.file_stem() || *path == holders) && Some(path.as_path()) != key);

    let draft = to.with_added_extension(format!("{}.part", std::process::id()));
    create_folder(&draft).map_err(|source| AdminError::file(to, "create", source))?;
    let copied = sources.iter().try_for_each(|source| copy_into(source, &draft, true)).and_then(|()| {
        let placed = File::open(&draft).and_then(|folder| folder.sync_all()).and_then(|()| fs::rename(&draft, to));
        let synced = placed.and_then(|()| File::open(to.parent().unwrap_or(to))?.sync_all());
        synced.map_err(|source| AdminError::file(to, "create", source))
    });
    if copied.is_err() {
        // The first error matters more than a failed removal.
        let _ = fs::remove_dir_all(&draft);
    }
    let name = |path: &PathBuf| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    copied.map(|()| sources.iter().map(name).collect())
}

/// Returns the entries of a directory in order, except the keys of people and holders.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let is_key = |name: &str| name.split('.').skip(1).any(|extension| extension.ends_with("key"));
    paths.retain(|path| !path.file_name().and_then(OsStr::to_str).is_some_and(is_key));
    paths.sort();
    Ok(paths)
}

/// Copies a file, or a directory next to the context with its files. No command creates deeper ones.
fn copy_into(source: &Path, folder: &Path, is_top: bool) -> Result<(), AdminError> {
    let (target, failed) =
        (folder.join(source.file_name().unwrap_or_default()), |error| AdminError::file(source, "copy", error));
    let kind = fs::metadata(source).map_err(failed)?;
    if kind.is_file() {
        let mut copy = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&target).map_err(failed)?;
        File::open(source)
            .and_then(|mut file| io::copy(&mut file, &mut copy))
            .and_then(|_| copy.sync_all())
            .map_err(failed)
    } else if kind.is_dir() && is_top {
        create_folder(&target).map_err(failed)?;
        entries(source).map_err(failed)?.iter().try_for_each(|inner| copy_into(inner, &target, false))?;
        File::open(&target).and_then(|folder| folder.sync_all()).map_err(failed)
    } else {
        Err(AdminError::usage(format!("{} is no file of a context", source.display()))
            .hint("move it to another directory"))
    }
}

fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_every_file_of_its_context_and_no_key_and_is_whole_or_absent() {
        let (folder, mesh) = (tempfile::tempdir().expect("a folder"), MeshId::from_bytes([1; 32]));
        let at = |name: &str| folder.path().join(name);
        let [card, secret] = [".holder", ".holder-key"].map(|end| format!("holders-{}/safe{end}", mesh.short()));
        let own = ["ann.toml", "ann.denials", "ann.rules", "ann.of-a-later-version", "ann.audit/n1.jsonl", &card];
        let others = ["ann.key", "ann.holder-key", "ann.ssh", "bob.toml", "ann-2.toml", &secret];
        for name in own.iter().chain(&others) {
            fs::create_dir_all(at(name).parent().expect("a folder"))
                .and_then(|()| fs::write(at(name), name))
                .expect("written");
        }
        let copy = |to| copy_files(&at("ann.toml"), mesh, Some(&at("ann.ssh")), &at(to));
        copy("copy").expect("copied");
        let copied = |name: &str| fs::read_to_string(at("copy").join(name)).ok();
        assert_eq!(own.map(copied), own.map(|name| Some(name.to_owned())));
        assert_eq!(others.map(copied), [const { None }; 6]);
        assert!(copy("copy").is_err(), "an earlier copy stays");

        fs::create_dir(at("ann.audit/deeper")).expect("created");
        let before = entries(folder.path()).expect("listed");
        assert!(copy("second").is_err());
        assert_eq!(entries(folder.path()).expect("listed"), before);
    }
}
