//! Files that commands generate again, and that users may have edited since. None of them replaces a key file.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::holder::{HolderSecret, PROTECTED_TITLE};
use zeroize::Zeroizing;

/// Number of bytes at the start of a file that show whether it contains a key.
const KEY_BYTES: usize = 4096;

/// Writes the file. If it exists with other content, keeps that under another name, and returns the name.
pub fn write(out: &Path, text: &str) -> io::Result<Option<PathBuf>> {
    ensure_no_key(out)?;
    // Reading a pipe or terminal would block, and there is nothing to keep.
    let before = if out.is_file() { fs::read(out)? } else { Vec::new() };
    if !before.is_empty() && before == text.as_bytes() {
        return Ok(None);
    }
    let kept = if before.is_empty() { None } else { Some(keep(out, &before)?) };
    put(out, text).map(|()| kept)
}

/// Writes a file whose earlier content is not worth keeping, such as a report.
pub fn replace(out: &Path, text: &str) -> io::Result<()> {
    ensure_no_key(out)?;
    put(out, text)
}

/// Replaces a file in one step. Writes to pipes and open descriptors directly.
fn put(out: &Path, text: &str) -> io::Result<()> {
    let is_stream = out.starts_with("/dev") || out.starts_with("/proc") || (out.exists() && !out.is_file());
    if is_stream { fs::write(out, text) } else { AtomicFile::rewrite(out, text.as_bytes()) }
}

/// Returns an error if the file contains the key of a person, node, agent, client or recovery holder.
fn ensure_no_key(out: &Path) -> io::Result<()> {
    if !out.is_file() {
        return Ok(());
    }
    let mut start = Zeroizing::new([0u8; KEY_BYTES]);
    let length = File::open(out)?.read(&mut start[..])?;
    let text = start[..length].utf8_chunks().next().map_or("", |chunk| chunk.valid());
    if ["keymesh identity key ", "PRIVATE KEY-----", PROTECTED_TITLE].iter().any(|title| text.contains(title))
        || HolderSecret::parse(text).is_ok()
    {
        return Err(io::Error::other("it contains a key, which is never overwritten; name another file"));
    }
    Ok(())
}

/// Copies the old content of `out` to the first free name of `out.old`, `out.old2` and so on.
fn keep(out: &Path, before: &[u8]) -> io::Result<PathBuf> {
    for number in 1.. {
        let mut name = out.as_os_str().to_owned();
        name.push(if number == 1 { ".old".to_owned() } else { format!(".old{number}") });
        let name = PathBuf::from(name);
        match AtomicFile::private(&name, before)?.place() {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            placed => return placed.map(|()| name),
        }
    }
    unreachable!("the loop counts until it returns")
}

#[cfg(test)]
mod tests {
    use keymesh_client::keyfile::{self, KeyKind};
    use keymesh_client::system::randomness;
    use keymesh_wire::sign::Identity;

    use super::*;

    #[test]
    fn an_edited_file_is_kept_under_another_name() {
        let folder = tempfile::tempdir().expect("a folder");
        let out = folder.path().join("agent.toml");
        let read = |name: &str| fs::read_to_string(folder.path().join(name)).expect("a file");
        assert_eq!(write(&out, "one").expect("written"), None);
        assert_eq!(write(&out, "one").expect("written"), None, "nothing changed");
        fs::write(&out, "edited").expect("written");
        assert_eq!(write(&out, "two").expect("written"), Some(folder.path().join("agent.toml.old")));
        assert_eq!(write(&out, "three").expect("written"), Some(folder.path().join("agent.toml.old2")));
        assert_eq!([read("agent.toml"), read("agent.toml.old"), read("agent.toml.old2")], ["three", "edited", "two"]);
    }

    #[test]
    fn a_key_file_is_never_overwritten() {
        let folder = tempfile::tempdir().expect("a folder");
        let out = folder.path().join("mistaken");
        let person = keyfile::encode(KeyKind::Person, &Identity::generate(&mut randomness()));
        let holder = HolderSecret::generate(&mut randomness()).to_text();
        let openssh = "-----BEGIN OPENSSH PRIVATE KEY-----\n".as_bytes();
        for key in [person.expose_secret(), holder.expose_secret(), openssh] {
            fs::write(&out, key).expect("written");
            assert!(write(&out, "text").is_err() && replace(&out, "text").is_err());
            assert_eq!(fs::read(&out).expect("a file"), key);
        }
        assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 1, "no copy of a key is made");
    }
}
