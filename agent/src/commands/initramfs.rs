//! The tool that builds the initramfs, and the configuration file that includes the agent.
//!
//! The package contains all other files. Initramfs images of later kernels include the agent automatically.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use keymesh_agent::volume::root::fstab;

use super::failure::{Failure, Status};

/// The tool that builds the initramfs on this system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tool {
    /// Used by Debian and Ubuntu.
    InitramfsTools,
    /// Used by Fedora, RHEL and others.
    Dracut,
}

impl Tool {
    pub const ALL: [Self; 2] = [Self::InitramfsTools, Self::Dracut];

    /// Returns the installed tool. Debian's dracut also has an `update-initramfs`, but no hooks.
    pub fn find() -> Result<Self, Failure> {
        let tool = Self::ALL.into_iter().find(|tool| Path::new(tool.sign()).exists());
        tool.ok_or_else(|| {
            let text =
                "neither initramfs-tools nor dracut is installed, and no other tool is supported; install one of them";
            Failure::new(Status::Missing, text)
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::InitramfsTools => "initramfs-tools",
            Self::Dracut => "dracut",
        }
    }

    /// A file that only this tool has.
    fn sign(self) -> &'static str {
        match self {
            Self::InitramfsTools => "/usr/share/initramfs-tools/hook-functions",
            Self::Dracut => "/usr/lib/dracut/dracut-functions.sh",
        }
    }

    /// The part of the agent's package that this tool uses.
    fn part(self) -> &'static str {
        match self {
            Self::InitramfsTools => "/usr/share/initramfs-tools/hooks/keymesh",
            Self::Dracut => "/usr/lib/dracut/modules.d/60keymesh/module-setup.sh",
        }
    }

    /// The configuration file that enables this part, and its content.
    pub fn switch(self) -> (&'static str, &'static str) {
        match self {
            Self::InitramfsTools => (
                "/etc/initramfs-tools/conf.d/keymesh",
                "# Written by `keymesh-agent boot install`; `keymesh-agent boot remove` removes it.\n\
                 # The agent's key is in the initramfs, so only root may read the image.\nUMASK=0077\n",
            ),
            Self::Dracut => (
                "/etc/dracut.conf.d/60-keymesh.conf",
                "# Written by `keymesh-agent boot install`; `keymesh-agent boot remove` removes it.\n\
                 add_dracutmodules+=\" keymesh \"\n",
            ),
        }
    }

    /// The name of that file while the agent is being removed. The tools ignore hidden files.
    fn removed_switch(self) -> PathBuf {
        Path::new(self.switch().0).with_file_name(".keymesh-removed")
    }

    /// Returns the installed tool if the agent's package is installed, too.
    pub fn ready() -> Result<Self, Failure> {
        let tool = Self::find()?;
        if Path::new(tool.part()).exists() {
            return Ok(tool);
        }
        Err(Failure::new(Status::Missing, format!("{} is missing; install the package keymesh-agent", tool.part())))
    }

    /// The command that rebuilds the initramfs of all kernels.
    pub fn command(self) -> String {
        self.words().join(" ")
    }

    fn words(self) -> &'static [&'static str] {
        match self {
            Self::InitramfsTools => &["update-initramfs", "-u", "-k", "all"],
            Self::Dracut => &["dracut", "--regenerate-all", "--force"],
        }
    }
}

/// Includes the agent in every initramfs built from now on. Returns true if it was not included before.
pub fn switch_on(tool: Tool) -> Result<bool, Failure> {
    let (switch, text) = tool.switch();
    let is_new = fs::read_to_string(switch).ok().as_deref() != Some(text);
    if is_new {
        write(switch, text)?;
    }
    Ok(is_new)
}

/// Excludes the agent from every initramfs built from now on. Returns the configuration files that included it, also
/// those of an earlier call after which no [`rebuild`] has succeeded.
pub fn switch_off() -> Result<Vec<&'static str>, Failure> {
    for tool in Tool::ALL {
        let ((switch, _), removed) = (tool.switch(), tool.removed_switch());
        match fs::rename(switch, &removed).and_then(|()| sync_folder(&removed)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Failure::other(format!("cannot remove {switch}: {error}")));
            }
            _ => {}
        }
    }
    Ok(being_removed())
}

/// Returns the configuration files that are removed, although the initramfs may still contain the agent.
pub fn being_removed() -> Vec<&'static str> {
    Tool::ALL.into_iter().filter(|tool| tool.removed_switch().exists()).map(|tool| tool.switch().0).collect()
}

/// Writes the file atomically, because an empty one would include the agent's key in an image that all users can read.
fn write(path: &str, text: &str) -> Result<(), Failure> {
    let path = Path::new(path);
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fstab::replace(path, text));
    written.map_err(|error| Failure::other(format!("cannot write {}: {error}", path.display())))
}

fn sync_folder(file: &Path) -> io::Result<()> {
    File::open(file.parent().unwrap_or(Path::new("/")))?.sync_all()
}

/// Rebuilds the initramfs of all kernels.
pub fn rebuild(tool: Tool) -> Result<(), Failure> {
    let failed = |why: String| {
        Failure::other(format!("`{}` failed: {why}; the old initramfs may still be in place", tool.command()))
    };
    // This process creates files that only their owner can read, but services in the image that are not root must read
    // theirs.
    let mut command = Command::new("/bin/sh");
    command.args(["-c", "umask 022; exec \"$@\"", "sh"]).args(tool.words());
    // Show its output on standard error, because standard output is for this program's result.
    command.stdin(Stdio::null()).stdout(Stdio::from(std::io::stderr()));
    let status = command.status().map_err(|error| failed(error.to_string()))?;
    if !status.success() {
        return Err(failed(status.to_string()));
    }
    for removed in Tool::ALL.map(Tool::removed_switch).iter().filter(|removed| removed.exists()) {
        let done = fs::remove_file(removed).and_then(|()| sync_folder(removed));
        done.map_err(|error| Failure::other(format!("cannot remove {}: {error}", removed.display())))?;
    }
    Ok(())
}
