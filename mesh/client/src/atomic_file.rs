//! Files that are created atomically: they appear under their name complete, or not at all.
//!
//! The content is written under a temporary name in the same directory, synced, and then renamed, so that an
//! interrupted program or machine leaves no partial file. [`AtomicFile::place`] never replaces a file, even if two
//! programs race. This also works where hard links do not exist (exFAT, directories shared with virtual machines).
//!
//! Temporary names are `.keymesh-PID-RANDOM.new`. If a process ended without removing its files, they are removed when the
//! next file is created in the same directory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::process;

use tempfile::TempPath;

/// A file under a temporary name. Dropping it deletes the file.
#[derive(Debug)]
pub struct AtomicFile {
    path: TempPath,
    target: PathBuf,
}

impl AtomicFile {
    /// Creates an empty temporary file for `target`, which only its owner can read and write, and opens it.
    ///
    /// # Errors
    /// I/O errors of creating a file in that directory.
    pub fn create(target: &Path) -> io::Result<(Self, File)> {
        Self::with_mode(target, 0o600)
    }

    /// Writes `content` to a temporary file for `target`, which only its owner can read and write.
    ///
    /// # Errors
    /// I/O errors of writing a file in that directory.
    pub fn private(target: &Path, content: &[u8]) -> io::Result<Self> {
        let (draft, mut file) = Self::create(target)?;
        file.write_all(content).map(|()| draft)
    }

    /// Like [`AtomicFile::private`], with the permissions that the process's umask gives to new files.
    ///
    /// # Errors
    /// I/O errors of writing a file in that directory.
    pub fn ordinary(target: &Path, content: &[u8]) -> io::Result<Self> {
        let (draft, mut file) = Self::with_mode(target, 0o666)?;
        file.write_all(content).map(|()| draft)
    }

    /// Creates or replaces an [ordinary](AtomicFile::ordinary) file. Keeps symbolic links to it, its permissions and, if the
    /// process may do that, its owner.
    ///
    /// # Errors
    /// I/O errors of writing a file in that directory; the old file is then unchanged.
    pub fn rewrite(target: &Path, content: &[u8]) -> io::Result<()> {
        let Ok(target) = target.canonicalize() else { return Self::ordinary(target, content)?.replace() };
        let (known, (draft, mut file)) = (fs::metadata(&target)?, Self::create(&target)?);
        let _ = fchown(&file, Some(known.uid()), Some(known.gid()));
        // Some file systems have no permissions.
        let _ = file.set_permissions(known.permissions());
        file.write_all(content)?;
        draft.replace()
    }

    fn with_mode(target: &Path, mode: u32) -> io::Result<(Self, File)> {
        let folder = folder(target);
        remove_abandoned(folder);
        // Unlike `tempfile_in`, this keeps the system's error code, from which callers derive their advice.
        let create = |path: &Path| OpenOptions::new().read(true).write(true).create_new(true).mode(mode).open(path);
        let prefix = format!(".keymesh-{}-", process::id());
        let (file, path) =
            tempfile::Builder::new().prefix(&prefix).suffix(".new").make_in(folder, create)?.into_parts();
        Ok((Self { path, target: target.to_owned() }, file))
    }

    /// Returns the temporary path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the file to its target. When this returns, file and name are on disk.
    ///
    /// # Errors
    /// [`io::ErrorKind::AlreadyExists`] if the target exists; it is not changed.
    pub fn place(self) -> io::Result<()> {
        sync(&File::open(&self.path)?)?;
        place_new(self.path, &self.target)?;
        sync_folder(folder(&self.target))
    }

    /// Renames the file to its target and replaces an existing file. Readers see the old file or the new one, never a
    /// part.
    ///
    /// # Errors
    /// I/O errors of renaming; the old file then still exists.
    pub fn replace(self) -> io::Result<()> {
        sync(&File::open(&self.path)?)?;
        self.path.persist(&self.target)?;
        sync_folder(folder(&self.target))
    }
}

/// Returns the directory of a file.
pub(crate) fn folder(target: &Path) -> &Path {
    target.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Renames `draft` unless the target exists.
fn place_new(draft: TempPath, target: &Path) -> io::Result<()> {
    let draft = match draft.persist_noclobber(target) {
        Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => failed.path,
        done => return Ok(done?),
    };
    // Some file systems can neither rename to a free name nor link, so an empty file reserves the name. A crash between these two
    // lines leaves it behind.
    drop(OpenOptions::new().write(true).create_new(true).mode(0o600).open(target)?);
    Ok(draft.persist(target).inspect_err(|_| _ = fs::remove_file(target))?)
}

#[cfg(not(target_os = "macos"))]
fn sync(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Syncs a file. On macOS, `sync_all` flushes the drive's cache, too, which network shares and some removable media refuse.
#[cfg(target_os = "macos")]
#[allow(unsafe_code)] // The standard library has no plain `fsync` there.
fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOTSUP | libc::ENOTTY | libc::EINVAL)) => {
            // SAFETY: the descriptor is open.
            let is_synced = unsafe { libc::fsync(std::os::fd::AsRawFd::as_raw_fd(file)) } == 0;
            if is_synced { Ok(()) } else { Err(io::Error::last_os_error()) }
        }
        done => done,
    }
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    match sync(&File::open(folder)?) {
        // Some file systems cannot sync directories and report this error.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        done => done,
    }
}

/// Removes the temporary files of ended processes. Errors are ignored, because the next call tries again.
fn remove_abandoned(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if writer(&entry.file_name().to_string_lossy()).is_some_and(|pid| !runs(pid)) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Parses the process id in a temporary name.
fn writer(name: &str) -> Option<i32> {
    let (pid, _) = name.strip_prefix(".keymesh-")?.strip_suffix(".new")?.split_once('-')?;
    pid.parse().ok().filter(|pid| *pid > 0)
}

/// Returns true if a process with this id exists.
#[allow(unsafe_code)] // The standard library lacks this call.
fn runs(pid: i32) -> bool {
    // SAFETY: signal 0 is never delivered; the call only checks that the process exists.
    let there = unsafe { libc::kill(pid, 0) } == 0;
    there || io::Error::last_os_error().raw_os_error() != Some(libc::ESRCH)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).expect("a folder");
        let mut names: Vec<_> =
            entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_appears_complete_or_not_at_all() {
        let folder = tempfile::tempdir().expect("a folder");
        let target = folder.path().join("letter");
        let (draft, mut file) = AtomicFile::create(&target).expect("a draft");
        file.write_all(b"dear").expect("written");
        assert!(!target.exists());
        draft.place().expect("placed");
        assert_eq!(fs::read(&target).expect("the file"), b"dear");
        drop(AtomicFile::create(&target).expect("a draft that is dropped"));
        assert_eq!(names(folder.path()), ["letter"]);
    }

    #[test]
    fn place_keeps_an_existing_file_and_replace_does_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let target = folder.path().join("letter");
        fs::write(&target, "first").expect("written");
        let second = || {
            let (draft, mut file) = AtomicFile::create(&target).expect("a draft");
            file.write_all(b"second").expect("written");
            draft
        };
        assert_eq!(second().place().expect_err("taken").kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&target).expect("the file"), b"first");
        second().replace().expect("replaced");
        assert_eq!(fs::read(&target).expect("the file"), b"second");
        assert_eq!(names(folder.path()), ["letter"]);
    }

    #[test]
    fn removes_only_drafts_of_ended_processes() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut ended = process::Command::new("true").spawn().expect("a process");
        let pid = ended.id();
        ended.wait().expect("ended");
        let kept = [
            format!(".keymesh-{}-a.new", process::id()),
            format!(".keymesh-{pid}.new"),
            ".keymesh-notes.new".to_owned(),
        ];
        for name in kept.iter().chain([&format!(".keymesh-{pid}-0.new")]) {
            fs::write(folder.path().join(name), "").expect("written");
        }
        drop(AtomicFile::create(&folder.path().join("letter")).expect("a draft"));
        let mut kept = kept.to_vec();
        kept.sort();
        assert_eq!(names(folder.path()), kept);
    }

    #[test]
    fn a_rewritten_file_keeps_its_permissions_and_its_links() {
        let folder = tempfile::tempdir().expect("a folder");
        let [target, link] = ["letter", "link"].map(|name| folder.path().join(name));
        AtomicFile::rewrite(&target, b"first").expect("created");
        fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).expect("changed");
        symlink(&target, &link).expect("a link");
        AtomicFile::rewrite(&link, b"second").expect("replaced");
        assert_eq!(fs::read(&target).expect("the file"), b"second");
        assert_eq!(fs::metadata(&target).expect("the file").permissions().mode() & 0o777, 0o640);
        assert_eq!(names(folder.path()), ["letter", "link"]);
    }
}
