//! Guests: Debian machines with an encrypted root, booted in QEMU against the nodes of a test network.
//!
//! Guests are built as users build images: from Debian's packages and the agent's package, with the agent's own
//! commands.
//!
//! - [`base`] builds the systems without the agent, once, and caches them below `target/`.
//! - `package` builds the packages of agent, node and gateway.
//! - [`image`] installs the agent and encrypts the disk.
//! - [`plain`] builds an unencrypted machine.
//! - [`machine`] boots the machines.
//! - [`debian`] boots machines with systemd, which run the commands of the manual.
//! - [`cloud`] launches machines with user data, and [`cloud_disks`] gives them the disks of a cloud.
//! - [`worker`] boots workers of Kubernetes.
//! - [`appliance`] boots the appliance.
//! - [`waiting`] says what a slow step is waiting for.
//!
//! The host needs root, but neither device mapper nor KVM.
//!
//! A guest reaches only the nodes' HTTPS APIs and its metadata service. QEMU's own network is closed (`restrict=on`),
//! and each of these addresses is forwarded separately.

pub mod appliance;
pub mod base;
pub mod cloud;
pub(crate) mod cloud_disks;
pub(crate) mod debian;
pub mod image;
pub mod machine;
mod package;
pub mod plain;
pub mod waiting;
pub(crate) mod worker;

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use keymesh_mesh::evidence::rfc3339;
use keymesh_wire::time::WallTime;

use crate::error::TestnetError;
use crate::metadata::wall_now;
use crate::tool::{Answer, Tool};

pub use package::package;
pub(crate) use package::{gateway_package, node_package};
use waiting::{Waiting, abridged};

/// Time limit for a program of the operating system.
const PROGRAM_LIMIT: Duration = Duration::from_secs(1800);

/// The tool that builds a guest's initramfs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Debian 12 and 13, Ubuntu up to 25.04.
    InitramfsTools,
    /// Fedora, RHEL, Amazon Linux, newer Ubuntu; guests use it on Debian.
    Dracut,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::InitramfsTools, Self::Dracut];

    /// Returns the tool's usual name.
    pub fn name(self) -> &'static str {
        match self {
            Self::InitramfsTools => "initramfs-tools",
            Self::Dracut => "dracut",
        }
    }
}

/// The programs that guests need on the host, with their Debian packages.
pub(crate) const NEEDS: &[(&str, &str)] = &[
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("mmdebstrap", "mmdebstrap"),
    ("cryptsetup", "cryptsetup-bin"),
    ("xz", "xz-utils"),
    ("mke2fs", "e2fsprogs"),
    ("sfdisk", "fdisk"),
    ("socat", "socat"),
    ("dpkg-deb", "dpkg"),
    ("systemd-ask-password", "systemd"),
    ("dnsmasq", "dnsmasq-base"),
    ("nft", "nftables"),
    ("ip", "iproute2"),
    ("ssh", "openssh-client"),
];

/// Runs a program of the operating system, which must succeed.
pub(crate) fn run<S: AsRef<OsStr>>(
    transcript: &Path,
    program: &str,
    arguments: impl IntoIterator<Item = S>,
) -> Result<Answer, TestnetError> {
    let arguments: Vec<S> = arguments.into_iter().collect();
    let words: Vec<_> = arguments.iter().map(|argument| argument.as_ref().to_string_lossy()).collect();
    let command = abridged(&format!("{program} {}", words.join(" ")));
    let _waiting = Waiting::start(PROGRAM_LIMIT, move || format!("the end of `{command}`"));
    let answer = Tool::new(Path::new(program), transcript).within(PROGRAM_LIMIT).run(&arguments)?;
    if answer.succeeded() { Ok(answer) } else { Err(answer.failed()) }
}

/// Returns the time 24 hours ago, in QEMU's format.
pub(crate) fn day_before() -> String {
    let before = WallTime(wall_now().0.saturating_sub(86_400_000));
    let text = rfc3339::format(before);
    text.trim_end_matches('Z').split('.').next().unwrap_or_default().to_owned()
}
