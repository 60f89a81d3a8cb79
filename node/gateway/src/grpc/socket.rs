//! The Unix socket of a plug-in.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

/// Binds a Unix socket with these permissions. Replaces one that an earlier process left behind.
pub fn bind(path: &Path, mode: u32) -> io::Result<tokio::net::UnixListener> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    match fs::symlink_metadata(path) {
        Ok(facts) if !facts.file_type().is_socket() => {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file is not a socket; change `socket`"));
        }
        Ok(_) if UnixStream::connect(path).is_ok() => {
            return Err(io::Error::new(io::ErrorKind::AddrInUse, "another process serves this socket"));
        }
        Ok(_) => fs::remove_file(path)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    listener.set_nonblocking(true)?;
    tokio::net::UnixListener::from_std(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_replaces_an_abandoned_one_but_no_file_and_no_served_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let socket = folder.path().join("run/kms.sock");
        let first = bind(&socket, 0o660).expect("bound");
        let mode = fs::metadata(&socket).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o660);
        assert_eq!(bind(&socket, 0o660).expect_err("served").kind(), io::ErrorKind::AddrInUse);
        drop(first);
        drop(bind(&socket, 0o660).expect("abandoned"));
        fs::remove_file(&socket).expect("removed");
        fs::write(&socket, "text").expect("written");
        assert_eq!(bind(&socket, 0o660).expect_err("a file").kind(), io::ErrorKind::AlreadyExists);
    }
}
