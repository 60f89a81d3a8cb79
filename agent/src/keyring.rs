//! Loads keys for other programs into the kernel's keyring (keyrings(7)), each for a limited time.
//!
//! A key belongs to root and is in the keyring of one user. That user's programs can read it but cannot change it or
//! extend its time. The kernel deletes the key when its time is over, even if the agent no longer runs.
//!
//! A program can use its user's keyring only if its session keyring links to it. In systemd units, `KeyringMode=shared`
//! does that.

use std::ffi::CString;
use std::fs;
use std::io;
use std::path::Path;
use std::thread;

use keymesh_client::data_key::DataKey;
use keymesh_wire::time::Millis;

/// Maximum length of a key's name, in bytes. The kernel allows up to 4,095.
pub const MAX_NAME: usize = 255;

/// Returns true if this process may load keys, which needs root.
pub fn is_permitted() -> bool {
    calls::is_root()
}

/// Loads `key` into the keyring of the user with this id and returns its serial number. Replaces a key of the same
/// name.
///
/// # Errors
/// The kernel's error.
pub fn load(key: &DataKey, name: &str, user: u32, limit: Millis) -> io::Result<i32> {
    let name = CString::new(name)?;
    // Only a process of the user can reach that user's keyring. The kernel lets a single thread change its user, and
    // this thread ends here.
    thread::scope(|scope| {
        let loading = scope.spawn(|| {
            let serial = calls::add_to_thread(&name, key.expose_secret())?;
            calls::set_permissions(serial)?;
            calls::set_timeout(serial, seconds(limit))?;
            if user != 0 {
                calls::become_user(user)?;
            }
            calls::link_to_user(serial).map(|()| serial)
        });
        loading.join().unwrap_or_else(|_| Err(io::Error::other("the thread for the keyring ended early")))
    })
}

/// Extends a loaded key's time to this long from now.
///
/// # Errors
/// The same as of [`revoke`].
pub(crate) fn prolong(serial: i32, limit: Millis) -> io::Result<()> {
    calls::set_timeout(serial, seconds(limit))
}

/// Revokes a loaded key, so that no program can read it any more.
///
/// # Errors
/// The kernel's error; see [`is_gone`].
pub fn revoke(serial: i32) -> io::Result<()> {
    calls::revoke(serial)
}

/// Removes the passphrases of volumes that systemd keeps for 150 seconds after each prompt, and tries before it asks again.
///
/// # Errors
/// The kernel's error.
pub(crate) fn clear_systemd_cache() -> io::Result<()> {
    remove_of_user(c"cryptsetup")
}

fn remove_of_user(name: &std::ffi::CStr) -> io::Result<()> {
    // Only a thread that has the key in one of its keyrings may remove it, and a login's session need not have the user's.
    calls::link_user_to_thread()?;
    match calls::find_of_user(name).and_then(calls::invalidate) {
        Err(error) if is_gone(&error) => Ok(()),
        done => done,
    }
}

/// Returns true if the error means that the key no longer exists.
pub fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOKEY | libc::EKEYEXPIRED | libc::EKEYREVOKED))
}

/// Returns the id of a user, given by name or number. Names are looked up only in `/etc/passwd`, because this program
/// is static and cannot load the modules for other user databases.
///
/// # Errors
/// A message for the user.
pub fn user(text: &str) -> Result<u32, String> {
    user_in(Path::new("/etc/passwd"), text)
}

fn user_in(passwd: &Path, text: &str) -> Result<u32, String> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let table = fs::read(passwd).map_err(|error| format!("cannot read {}: {error}", passwd.display()))?;
    let table = String::from_utf8_lossy(&table);
    let mut entries = table.lines().map(|line| line.split(':'));
    let id = entries.find_map(|mut entry| (entry.next() == Some(text)).then(|| entry.nth(1)?.parse().ok())?);
    id.ok_or_else(|| format!("there is no user `{text}` in {}; give the user's number instead", passwd.display()))
}

/// Converts a limit for the kernel, which takes whole seconds, and treats 0 as no limit.
fn seconds(limit: Millis) -> u32 {
    u32::try_from(limit.0 / 1000).unwrap_or(u32::MAX).max(1)
}

#[allow(unsafe_code)] // Keyrings are reached by system calls only.
mod calls {
    use std::ffi::CStr;
    use std::io;

    use libc::{c_int, c_long};

    // linux/keyctl.h
    const THREAD_KEYRING: c_int = -1;
    const USER_KEYRING: c_int = -4;
    const REVOKE: c_int = 3;
    const SETPERM: c_int = 5;
    const LINK: c_int = 8;
    const SEARCH: c_int = 10;
    const SET_TIMEOUT: c_int = 15;
    const INVALIDATE: c_int = 21;

    // Programs that have the key in a keyring may view, read, search and link it.
    const POSSESSOR: u32 = 0x1b00_0000;
    // Its owner, root, may view it and change its attributes, which includes revoking it.
    const OWNER: u32 = 0x0021_0000;

    pub(super) fn is_root() -> bool {
        // SAFETY: takes nothing and cannot fail.
        unsafe { libc::geteuid() == 0 }
    }

    fn result(returned: c_long) -> io::Result<i32> {
        i32::try_from(returned).ok().filter(|value| *value >= 0).ok_or_else(io::Error::last_os_error)
    }

    fn keyctl(operation: c_int, one: c_int, two: u32) -> io::Result<()> {
        // SAFETY: these operations take numbers only.
        result(unsafe { libc::syscall(libc::SYS_keyctl, operation, one, two) }).map(drop)
    }

    pub(super) fn add_to_thread(name: &CStr, payload: &[u8]) -> io::Result<i32> {
        // SAFETY: both texts end in zero, `payload` is valid for its length; the kernel copies all three.
        result(unsafe {
            libc::syscall(
                libc::SYS_add_key,
                c"user".as_ptr(),
                name.as_ptr(),
                payload.as_ptr(),
                payload.len(),
                THREAD_KEYRING,
            )
        })
    }

    pub(super) fn set_permissions(serial: i32) -> io::Result<()> {
        keyctl(SETPERM, serial, POSSESSOR | OWNER)
    }

    pub(super) fn set_timeout(serial: i32, seconds: u32) -> io::Result<()> {
        keyctl(SET_TIMEOUT, serial, seconds)
    }

    pub(super) fn revoke(serial: i32) -> io::Result<()> {
        keyctl(REVOKE, serial, 0)
    }

    pub(super) fn invalidate(serial: i32) -> io::Result<()> {
        keyctl(INVALIDATE, serial, 0)
    }

    pub(super) fn find_of_user(name: &CStr) -> io::Result<i32> {
        // SAFETY: both texts end in zero, and the kernel copies them.
        result(unsafe { libc::syscall(libc::SYS_keyctl, SEARCH, USER_KEYRING, c"user".as_ptr(), name.as_ptr(), 0) })
    }

    pub(super) fn link_user_to_thread() -> io::Result<()> {
        keyctl(LINK, USER_KEYRING, THREAD_KEYRING as u32)
    }

    /// Gives this thread an empty session keyring, as systemd does for services.
    #[cfg(test)]
    pub(super) fn leave_session() -> io::Result<()> {
        const JOIN_SESSION: c_int = 1;
        // SAFETY: without a name, the call reads no memory.
        result(unsafe { libc::syscall(libc::SYS_keyctl, JOIN_SESSION, std::ptr::null::<libc::c_char>()) }).map(drop)
    }

    pub(super) fn link_to_user(serial: i32) -> io::Result<()> {
        keyctl(LINK, serial, USER_KEYRING as u32)
    }

    /// Changes the user of this thread only. The C library's function would change all threads.
    pub(super) fn become_user(user: u32) -> io::Result<()> {
        // SAFETY: takes numbers only.
        result(unsafe { libc::syscall(libc::SYS_setresuid, user, user, user) }).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_users_by_name_and_number() {
        let folder = tempfile::tempdir().expect("a folder");
        let passwd = folder.path().join("passwd");
        fs::write(&passwd, "root:x:0:0:root:/root:/bin/sh\npay:x:996:996::/:/bin/false\nbroken\n").expect("written");
        assert_eq!(user_in(&passwd, "pay"), Ok(996));
        assert_eq!(user_in(&passwd, "1000"), Ok(1000));
        let error = user_in(&passwd, "pax").expect_err("unknown");
        assert!(error.contains("`pax`"), "{error}");
        assert!(user_in(&passwd, "broken").is_err());
    }

    #[test]
    fn a_key_of_the_user_is_removed_from_any_session() {
        let name = &std::ffi::CString::new(format!("keymesh-test-{}", std::process::id())).expect("a name");
        let in_thread = |work: &(dyn Fn() -> io::Result<()> + Sync)| {
            std::thread::scope(|scope| scope.spawn(work).join().expect("it ends"))
        };
        let add = || {
            calls::add_to_thread(name, b"x").and_then(|key| calls::set_timeout(key, 60).and(calls::link_to_user(key)))
        };
        in_thread(&add).expect("added");
        in_thread(&|| calls::leave_session().and_then(|()| remove_of_user(name))).expect("removed");
        assert!(calls::find_of_user(name).is_err_and(|error| is_gone(&error)));
    }

    #[test]
    fn a_limit_is_at_least_one_second() {
        assert_eq!([0, 999, 2500].map(|ms| seconds(Millis(ms))), [1, 1, 2]);
        assert_eq!(seconds(Millis(u64::MAX)), u32::MAX);
    }
}
