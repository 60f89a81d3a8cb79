//! Identity key files of nodes, admins and agents.
//!
//! - A key file is created atomically, never replaces a file, and can be read only by its owner.
//! - A file that other users can read or replace, or that is truncated, altered or of another kind, is rejected with an
//!   error that says what to do.
//! - The seed is read straight into locked memory and leaves no other copy (I10).
//!
//! Two kinds of files may also be open to their group. Both occur in Kubernetes, for a pod with `fsGroup`:
//!
//! - A file that belongs to root and that the group can read, such as a mounted Secret.
//! - A file on a volume. At each mount, Kubernetes lets the group read and write every file there. This is accepted only
//!   in a pod, where the group consists of the pod's own containers, and not for group 0, in which many images run
//!   everything.
//!
//! A file of version 1 has exactly these five lines. The public key exposes a flipped bit in the seed. Empty lines
//! and the wrappings of [`keymesh_wire::carried`] are accepted, too:
//!
//! ```text
//! keymesh identity key 1
//! kind: node
//! suite: ed25519
//! public: who_<64 hex digits>
//! seed: <43 characters of base64url>
//! ```

pub mod sealed;

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use data_encoding::BASE64URL_NOPAD;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;

use crate::atomic_file::AtomicFile;
use crate::passphrase_input;
use crate::tpm::sealing::SealError;

const HEADER: &str = "keymesh identity key ";
const VERSION: &str = "1";

/// First line of a node's encrypted key file. Only the node reads these files; earlier versions report version 2.
pub const PROTECTED_HEADER: &str = "keymesh identity key 2";

/// Kubernetes sets this environment variable in every container.
const IN_POD: &str = "KUBERNETES_SERVICE_HOST";

const SUITE: &str = "ed25519";
const SEED_CHARACTERS: usize = 43;

/// User id of root.
const ROOT: u32 = 0;

/// Maximum size. No version of the key file is longer.
const MAX_BYTES: u64 = 4096;

/// The kind of identity in a key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    /// A node's identity.
    Node,
    /// A person's identity, which signs statements and endorsements on the command line.
    Person,
    /// An agent's identity, which requests the keys of one instance.
    Agent,
}

impl fmt::Display for KeyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Person => "person",
            Self::Agent => "agent",
        })
    }
}

/// An error that prevented creating or using a key file.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("cannot {doing} key file {path}: {source}")]
    Io { path: PathBuf, doing: &'static str, source: io::Error },
    /// The file exists. A key never replaces a file.
    #[error(
        "{path} already exists and is not replaced, because a lost identity key cannot be recovered; use another path"
    )]
    Exists { path: PathBuf },
    /// The path is a directory, socket or device.
    #[error("{path} is not a file")]
    NotAFile { path: PathBuf },
    /// Other users can read or change the file.
    #[error(
        "key file {path} is open to other users (mode {mode:04o}); if you are sure that none of them read it: chmod \
         {better:o} '{path}'"
    )]
    Exposed {
        path: PathBuf,
        /// The file's permission bits.
        mode: u32,
        better: u32,
    },
    /// In a pod, a group can read the file to which other containers may belong, too.
    #[error(
        "key file {path} is open to other users (mode {mode:04o}) of group {group}; set `fsGroup` in the pod's \
         `securityContext` to a group of its own, not 0"
    )]
    ExposedVolume { path: PathBuf, mode: u32, group: u32 },
    /// Other users can read the file, and its mode cannot be changed because the file system is read-only.
    #[error(
        "key file {path} is open to other users (mode {mode:04o}) and on a read-only file system; mount it with \
         another mode: `defaultMode: 0400` for a Secret in Kubernetes, `mode: 0400` in Docker"
    )]
    ExposedMount { path: PathBuf, mode: u32 },
    /// The user of this process may not read the file.
    #[error(
        "key file {path} belongs to user {owner} (mode {mode:04o}) and cannot be read by user {user}, who runs this \
         program; run it as user {owner}, or give the file to user {user}; for a Secret in Kubernetes, set `fsGroup`"
    )]
    Unreadable {
        path: PathBuf,
        owner: u32,
        mode: u32,
        /// User id of this process.
        user: u32,
    },
    /// The file belongs to another user, who could replace it at any time.
    #[error(
        "key file {path} belongs to user {owner}, but this program runs as user {user}; run it as user {owner} (sudo -u \
         '#{owner}' …), or give the file to user {user}: chown {user} '{path}'"
    )]
    Owner {
        path: PathBuf,
        owner: u32,
        /// User id of this process.
        user: u32,
    },
    #[error("key file {path} is empty; restore it from a copy")]
    Empty { path: PathBuf },
    #[error("{path} is not a keymesh key file")]
    NotAKeyFile { path: PathBuf },
    #[error("{path} is the encrypted key of a node and cannot be used here; use another key file")]
    Protected { path: PathBuf },
    #[error("key file {path} is of version {found}; this program reads versions up to {}", sealed::VERSION)]
    Version {
        path: PathBuf,
        /// The version in the file, at most 20 characters.
        found: String,
    },
    /// A line is missing, truncated, superfluous or malformed.
    #[error("key file {path} is damaged at line {line}: expected {expected}; restore it from a copy")]
    Damaged {
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// The expected content.
        expected: &'static str,
    },
    #[error("{path} contains a key of kind `{found}`; use one of kind `{expected}`")]
    Kind { path: PathBuf, expected: KeyKind, found: KeyKind },
    #[error("cannot seal the agent's key to the TPM {device}: {source}; repair that, or pass --without-tpm")]
    Seal { device: PathBuf, source: SealError },
    #[error(
        "the TPM {device} does not open key file {path}: {source}. If this machine has lost its TPM, move the file away, and \
         join with a file from `keymesh machine add MACHINE --replace`"
    )]
    Unseal { path: PathBuf, device: PathBuf, source: SealError },
    /// Seed and public key do not match, because bits of one of them have changed.
    #[error("key file {path} is damaged: its seed does not match its public key {public}; restore it from a copy")]
    Mismatch { path: PathBuf, public: PrincipalId },
}

/// Writes `identity` to a new file at `path`, mode 0600. When this returns, the file is on disk. If it fails, no file
/// of that name was created.
///
/// # Errors
/// [`KeyFileError::Exists`] if `path` exists; [`KeyFileError::Io`].
pub fn create(path: &Path, kind: KeyKind, identity: &Identity) -> Result<(), KeyFileError> {
    create_with(path, encode(kind, identity).expose_secret())
}

/// Creates a key file like [`create`], with any content.
///
/// # Errors
/// As [`create`].
pub fn create_with(path: &Path, text: &[u8]) -> Result<(), KeyFileError> {
    let io = |doing| move |source| KeyFileError::Io { path: path.to_owned(), doing, source };
    if path.file_name().is_none() {
        return Err(KeyFileError::NotAFile { path: path.to_owned() });
    }
    let (draft, mut file) = AtomicFile::create(path).map_err(io("write"))?;
    file.write_all(text).map_err(io("write"))?;
    draft.place().map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => KeyFileError::Exists { path: path.to_owned() },
        _ => io("place")(error),
    })
}

/// Returns the content of a key file.
pub fn encode(kind: KeyKind, identity: &Identity) -> SecretBytes {
    let public = identity.principal();
    let head = format!("{HEADER}{VERSION}\nkind: {kind}\nsuite: {SUITE}\npublic: {public}\nseed: ");
    SecretBytes::build(head.len() + SEED_CHARACTERS + 1, |out| {
        let (front, rest) = out.split_at_mut(head.len());
        front.copy_from_slice(head.as_bytes());
        let (seed, end) = rest.split_at_mut(SEED_CHARACTERS);
        BASE64URL_NOPAD.encode_mut(identity.expose_seed(), seed);
        end[0] = b'\n';
    })
}

/// Reads the identity of a `kind` from the key file at `path`, following symbolic links to it.
///
/// # Errors
/// Any [`KeyFileError`] except `Exists`. The file is not changed.
pub fn load(path: &Path, kind: KeyKind) -> Result<Identity, KeyFileError> {
    let file = read(path)?;
    if file.expose_secret().trim_ascii().is_empty() {
        return Err(KeyFileError::Empty { path: path.to_owned() });
    }
    let text =
        CarriedText::decode(file.expose_secret()).map_err(|_| KeyFileError::NotAKeyFile { path: path.to_owned() })?;
    decode(path, kind, passphrase_input::plain(text.expose_str()).expose_secret())
}

/// Reads a key file of any format, after checking that no other user can read or replace it.
///
/// # Errors
/// Any [`KeyFileError`] about files.
pub fn read(path: &Path) -> Result<SecretBytes, KeyFileError> {
    let io = |doing| move |source| KeyFileError::Io { path: path.to_owned(), doing, source };
    // Without O_NONBLOCK, opening a named pipe would wait for a writer indefinitely.
    let opened = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path);
    let mut file = opened.map_err(|error| refusal(path, &error).unwrap_or_else(|| io("open")(error)))?;
    // Check the open file, not the path, so that the checked file is the one that is read.
    let facts = file.metadata().map_err(io("examine"))?;
    if !facts.is_file() {
        return Err(KeyFileError::NotAFile { path: path.to_owned() });
    }
    let (user, owner, mode) = (calls::user(), facts.uid(), facts.mode() & 0o7777);
    // Root can read and replace every file anyway.
    if owner != user && owner != ROOT {
        return Err(KeyFileError::Owner { path: path.to_owned(), owner, user });
    }
    // If root lets a group read its file, that is intended. If root itself runs this program, it is certain only for a
    // read-only mount, whose mode was chosen on purpose.
    let mounted = calls::is_read_only(&file);
    let better = if owner == ROOT && (user != ROOT || mounted) { 0o640 } else { 0o600 };
    let of_pod = if is_group_of_pod(facts.gid()) { 0o060 } else { 0 };
    if mode & 0o077 & !(better | of_pod) != 0 {
        let path = path.to_owned();
        return Err(match mounted {
            true => KeyFileError::ExposedMount { path, mode },
            // Kubernetes would undo a `chmod` at the next mount.
            false if is_in_pod() && mode & 0o007 == 0 => KeyFileError::ExposedVolume { path, mode, group: facts.gid() },
            false => KeyFileError::Exposed { path, mode, better },
        });
    }
    let len = usize::try_from(facts.len().min(MAX_BYTES + 1)).unwrap_or(usize::MAX);
    if facts.len() > MAX_BYTES {
        return Err(KeyFileError::NotAKeyFile { path: path.to_owned() });
    }
    let mut result = Ok(());
    let text = SecretBytes::build(len, |out| result = file.read_exact(out));
    result.map_err(io("read"))?;
    Ok(text)
}

/// Returns true if only the containers of this pod are in a group.
fn is_group_of_pod(group: u32) -> bool {
    group != ROOT && is_in_pod() && calls::is_member(group)
}

fn is_in_pod() -> bool {
    std::env::var_os(IN_POD).is_some()
}

/// Explains why this user cannot open an existing file.
fn refusal(path: &Path, error: &io::Error) -> Option<KeyFileError> {
    let facts = fs::metadata(path).ok().filter(|_| error.kind() == io::ErrorKind::PermissionDenied)?;
    let (owner, mode, user) = (facts.uid(), facts.mode() & 0o7777, calls::user());
    Some(KeyFileError::Unreadable { path: path.to_owned(), owner, mode, user })
}

fn decode(path: &Path, kind: KeyKind, text: &[u8]) -> Result<Identity, KeyFileError> {
    let damaged = |line, expected| KeyFileError::Damaged { path: path.to_owned(), line, expected };
    // Editors and configuration tools add spaces and empty lines. The length of the seed shows whether it is complete.
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
    let mut line = |number, prefix: &str, expected| {
        let line = lines.next().and_then(|line| line.strip_prefix(prefix.as_bytes()));
        line.ok_or_else(|| damaged(number, expected))
    };

    let version = line(1, HEADER, "the header").map_err(|_| KeyFileError::NotAKeyFile { path: path.to_owned() })?;
    if PROTECTED_HEADER.as_bytes().strip_prefix(HEADER.as_bytes()) == Some(version) {
        return Err(KeyFileError::Protected { path: path.to_owned() });
    }
    if !version.iter().all(u8::is_ascii_digit) {
        return Err(damaged(1, "the version and the end of the line"));
    }
    let is_sealed = version == sealed::VERSION.as_bytes();
    if version != VERSION.as_bytes() && !is_sealed {
        let found = String::from_utf8_lossy(version).chars().take(20).collect();
        return Err(KeyFileError::Version { path: path.to_owned(), found });
    }
    let expected = "`kind: ` and node, person or agent";
    let found = match line(2, "kind: ", expected)? {
        b"node" => KeyKind::Node,
        b"person" => KeyKind::Person,
        b"agent" => KeyKind::Agent,
        _ => return Err(damaged(2, expected)),
    };
    let expected = "`suite: ed25519`";
    if line(3, "suite: ", expected)? != SUITE.as_bytes() {
        return Err(damaged(3, expected));
    }
    let expected = "`public: ` and the public key";
    let public =
        std::str::from_utf8(line(4, "public: ", expected)?).ok().and_then(|text| PrincipalId::from_text(text).ok());
    let public = public.ok_or_else(|| damaged(4, expected))?;
    let seed = if is_sealed {
        sealed::open(
            path,
            [line(5, "tpm: ", "`tpm: ` and a device")?, line(6, "sealed: ", "`sealed: ` and base64url")?],
        )?
    } else {
        let expected = "`seed: ` and 43 characters of base64url";
        let characters = line(5, "seed: ", expected)?;
        if characters.len() != SEED_CHARACTERS {
            return Err(damaged(5, expected));
        }
        Secret32::try_build(|out| BASE64URL_NOPAD.decode_mut(characters, out).map(|_| ()))
            .map_err(|_| damaged(5, expected))?
    };
    if lines.next().is_some() {
        return Err(damaged(6 + usize::from(is_sealed), "the end of the file"));
    }

    if found != kind {
        return Err(KeyFileError::Kind { path: path.to_owned(), expected: kind, found });
    }
    let identity = Identity::from_seed(seed);
    if identity.principal() != public {
        return Err(KeyFileError::Mismatch { path: path.to_owned(), public });
    }
    Ok(identity)
}

#[allow(unsafe_code)] // The standard library can ask neither for the effective user and groups nor about a file system.
mod calls {
    use std::fs::File;
    use std::mem::MaybeUninit;
    use std::os::fd::AsRawFd as _;

    pub(super) fn user() -> u32 {
        // SAFETY: takes nothing, returns a number, cannot fail.
        unsafe { libc::geteuid() }
    }

    /// Returns true if this process belongs to a group.
    pub(super) fn is_member(group: u32) -> bool {
        // SAFETY: takes nothing, returns a number, cannot fail.
        if unsafe { libc::getegid() } == group {
            return true;
        }
        // SAFETY: for a size of 0, the call writes nothing and returns the number of groups.
        let count = unsafe { libc::getgroups(0, std::ptr::null_mut()) };
        let mut groups: Vec<libc::gid_t> = vec![0; usize::try_from(count).unwrap_or_default()];
        // SAFETY: there is room for `count` groups. If there are more by now, the call fails.
        let found = unsafe { libc::getgroups(count, groups.as_mut_ptr()) };
        let found = usize::try_from(found).ok().and_then(|found| groups.get(..found));
        found.is_some_and(|groups| groups.contains(&group))
    }

    /// Returns true if the file is on a file system that was mounted read-only.
    pub(super) fn is_read_only(file: &File) -> bool {
        let mut facts = MaybeUninit::<libc::statvfs>::uninit();
        // SAFETY: the descriptor is open, and `facts` has room for what the call writes.
        let known = unsafe { libc::fstatvfs(file.as_raw_fd(), facts.as_mut_ptr()) } == 0;
        // SAFETY: the call succeeded, so it filled `facts`.
        known && unsafe { facts.assume_init() }.f_flag & libc::ST_RDONLY != 0
    }
}

#[cfg(test)]
#[path = "keyfile_tests.rs"]
mod tests;
