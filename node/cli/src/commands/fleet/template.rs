//! The options with which `fleet add`, `fleet file` and `machine add` write user data.

use clap::{ArgGroup, Args};
use keymesh_admin::error::AdminError;
use keymesh_admin::fleet::Template;
use keymesh_client::disks::{FileSystem, MountPoint, ServiceName};

use crate::commands::plan::user_data::{checksum, package_url};

/// The disks of machines.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "User data", group = ArgGroup::new("volumes").args(["disks", "encrypt_root"]).multiple(true))]
pub(crate) struct TemplateArgs {
    /// Also write user data that encrypts this disk, named as in the template: /dev/sdf on AWS, its device name on Google Cloud,
    /// lun0 on Azure, or a link in /dev/disk; repeat it with --mount for more
    #[arg(long = "disk", value_name = "NAME", requires = "mounts")]
    disks: Vec<String>,
    /// Mount the disk at this directory
    #[arg(long = "mount", value_name = "DIRECTORY", requires = "disks")]
    mounts: Vec<MountPoint>,
    /// Also write user data with which each machine encrypts its root, and restarts for that
    #[arg(long)]
    encrypt_root: bool,
    /// Start this systemd service and its parts after the encryption, and let them run only while the mounts last; repeat it for more
    #[arg(long = "service", value_name = "NAME", requires = "volumes")]
    services: Vec<ServiceName>,
    /// Declare that the template creates the disks empty, so that each is formatted once even if it reads as random bytes, as
    /// encrypted EBS volumes do
    #[arg(long, requires = "disks")]
    new_disk: bool,
    /// Accept disks that lose their data when the machine stops, and format them again each time
    #[arg(long, requires = "disks")]
    temporary_disk: bool,
    /// Let the machines only borrow the keys of their disks, because these are snapshots; choose another file with --out
    #[arg(long, requires = "disks", requires = "out")]
    loan: bool,
    /// Copy the files that the image has in each directory to its new disk, such as the data of a packaged database
    #[arg(long, requires = "disks")]
    copy_files: bool,
    /// Make this file system on new disks: ext4 or xfs
    #[arg(long, value_name = "TYPE", default_value_t, requires = "disks")]
    file_system: FileSystem,
    /// Install the agent from this .deb or .rpm package [default: the image has it]
    #[arg(long, value_name = "URL", requires_all = ["volumes", "package_sha256"], value_parser = package_url)]
    package_url: Option<String>,
    /// Install the package only if it has this checksum
    #[arg(long, value_name = "HEX", requires = "package_url", value_parser = checksum)]
    package_sha256: Option<String>,
    /// Pass this option to `keymesh-agent join`, as in --agent-option=--sts=HOST; repeat it for more
    #[arg(long = "agent-option", value_name = "OPTION", requires = "volumes", allow_hyphen_values = true, value_parser = agent_option)]
    agent_options: Vec<String>,
}

impl TemplateArgs {
    /// Returns the template, or `None` if nothing is to be encrypted.
    pub(crate) fn template(self) -> Result<Option<Template>, AdminError> {
        if self.disks.len() != self.mounts.len() {
            return Err(
                AdminError::usage("the numbers of --disk and --mount differ").hint("give each disk one --mount")
            );
        }
        let mut template = Template::default();
        template.disks = self.disks.into_iter().zip(self.mounts).collect();
        (template.services, template.file_system) = (self.services, self.file_system);
        (template.new_disk, template.temporary_disk) = (self.new_disk, self.temporary_disk);
        (template.package, template.agent_options) = (self.package_url.zip(self.package_sha256), self.agent_options);
        (template.encrypts_root, template.copies_files) = (self.encrypt_root, self.copy_files);
        template.borrows = self.loan;
        Ok(Some(template).filter(|template| template.encrypts_root || !template.disks.is_empty()))
    }
}

/// Accepts the options that the agent stores with a declared disk. A machine would report any other only after its launch.
fn agent_option(text: &str) -> Result<String, String> {
    const KNOWN: [&str; 6] = ["--evidence", "--intermediate", "--sts", "--sts-authority", "--metadata", "--zone"];
    let is_known = text.split_once('=').is_some_and(|(name, value)| KNOWN.contains(&name) && !value.is_empty());
    is_known.then(|| text.to_owned()).ok_or_else(|| format!("write OPTION=VALUE, with one of {}", KNOWN.join(", ")))
}
