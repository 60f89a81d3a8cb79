//! Files that commands generate again, and that users may have edited since.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;

/// Writes the file. If it exists with other content, keeps that under another name, and returns the name.
pub fn write(out: &Path, text: &str) -> io::Result<Option<PathBuf>> {
    // Reading a pipe or terminal would block, and there is nothing to keep.
    let before = if out.is_file() { fs::read(out)? } else { Vec::new() };
    let kept = if before.is_empty() || before == text.as_bytes() { None } else { Some(keep(out, &before)?) };
    fs::write(out, text)?;
    Ok(kept)
}

/// Copies the old content of `out` to the first free name of `out.old`, `out.old2` and so on.
fn keep(out: &Path, before: &[u8]) -> io::Result<PathBuf> {
    for number in 1.. {
        let mut name = out.as_os_str().to_owned();
        name.push(if number == 1 { ".old".to_owned() } else { format!(".old{number}") });
        let name = PathBuf::from(name);
        let (draft, mut file) = AtomicFile::create(&name)?;
        file.write_all(before)?;
        match draft.place() {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            placed => return placed.map(|()| name),
        }
    }
    unreachable!("the loop counts until it returns")
}

#[cfg(test)]
mod tests {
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
}
