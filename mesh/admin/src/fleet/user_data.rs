//! The user data with which a fleet's machines encrypt and mount their disks (`docs/guide/disks.md`).
//!
//! It is a boot hook of cloud-init, which runs at every boot and before the image's services. Waiting there could deadlock the
//! boot. So it only protects the mount points, and starts a service that installs the agent and declares the disks. Without
//! cloud-init, it is an ordinary script.

use keymesh_client::disks::{DiskName, FileSystem, MountPoint, ServiceName, UNITS};
use keymesh_wire::body::{FleetCloud, NewFleet};
use keymesh_wire::printable::{is_hidden, shell_word};
use serde_json::{Value, json};

use crate::error::AdminError;

/// The size of user data that AWS accepts. The other clouds accept four times as much, or more.
const AWS_BYTES: usize = 16 * 1024;

/// The start of the line with the join file.
const JOIN_LINE: &str = "{\"keymesh_join\"";

/// The start of the hook. `put` replaces a file with its input, so that a power cut leaves the old one or the new one.
const HOOK: &str = r#"set -eu
umask 022
action=start
put() {
  mkdir -p "${1%/*}"
  cat > "$1.new"
  if cmp -s "$1.new" "$1" 2> /dev/null; then rm "$1.new"; return; fi
  sync "$1.new"
  mv "$1.new" "$1"
  action=restart
}
"#;

/// The end of the hook. The service is enabled, because a power cut can keep cloud-init from running this again.
const START: &str = r#"put /etc/systemd/system/keymesh-setup.service <<'END'
[Unit]
Description=keymesh: installs the agent and declares the disks
StartLimitIntervalSec=0
[Service]
Type=exec
ExecStart=/bin/sh /etc/keymesh/setup
Restart=on-failure
RestartSec=10
END
mkdir -p /etc/systemd/system/multi-user.target.wants
ln -sf ../keymesh-setup.service /etc/systemd/system/multi-user.target.wants/
if [ $action = restart ]; then sync; systemctl daemon-reload; fi
systemctl $action --no-block keymesh-setup.service
"#;

/// The start of the service's script. `need` takes a test, and the package that makes it succeed for apt and for dnf.
const SETUP: &str = r#"set -eu
cd /etc/keymesh
export DEBIAN_FRONTEND=noninteractive
has() { command -v "$1" > /dev/null; }
has_agent() { keymesh-agent disk --help > /dev/null 2>&1; }
debs= rpms=
need() { $1 || { debs="$debs $2"; rpms="$rpms $3"; }; }
need 'has cryptsetup' cryptsetup-bin cryptsetup
need 'test -e /lib/systemd/system-generators/systemd-cryptsetup-generator' systemd-cryptsetup systemd-udev
"#;

/// Installs what is missing. The file `installing` outlasts a power cut, which can leave a package half installed.
const INSTALL: &str = r#"if [ -n "$debs" ] || [ -e installing ]; then
  touch installing
  sync
  if has apt-get; then
    dpkg --configure -a || true
    [ -z "$debs" ] || apt-get update -q
    apt-get install -qy --fix-broken --no-install-recommends $debs
  elif [ -n "$rpms" ]; then
    dnf install -y $rpms
  fi
  sync
  rm installing
fi
"#;

/// Follows [`SETUP`] if the root is to be encrypted. dracut needs no further package.
const SETUP_OF_ROOT: &str = r#"has_agent() { keymesh-agent join --help 2> /dev/null | grep -q -e --encrypt-root; }
tools=/usr/share/initramfs-tools
[ ! -e $tools/hook-functions ] || need "test -e $tools/scripts/local-top/cryptroot" cryptsetup-initramfs ''
"#;

/// The file that exists once the root is encrypted. The services need it.
const ROOT_IS_ENCRYPTED: &str = "/etc/keymesh/root-encrypted";

/// The disks of a fleet's machines, and the source of their agent.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Template {
    /// Each disk, as the cloud's template names it, with its mount point.
    pub disks: Vec<(String, MountPoint)>,
    /// True if each machine encrypts its root first.
    pub encrypts_root: bool,
    /// The services that need the mounts and the encrypted root.
    pub services: Vec<ServiceName>,
    pub file_system: FileSystem,
    /// True if the cloud creates the disks empty for each machine.
    pub new_disk: bool,
    /// True to accept disks that lose their data when the machine stops.
    pub temporary_disk: bool,
    /// The URL and the SHA-256 of the agent's package, for images without it.
    pub package: Option<(String, String)>,
    /// Further options for `keymesh-agent join`.
    pub agent_options: Vec<String>,
}

impl Template {
    /// Returns the user data for a fleet with this join file.
    pub(super) fn user_data(&self, fleet: &NewFleet, join_file: &str) -> Result<String, AdminError> {
        let mut text = format!("{}\n{HOOK}", title(fleet));
        for service in self.services.iter().filter(|_| self.encrypts_root) {
            let held = format!(
                "# keymesh: the service waits for the root's encryption.\n[Unit]\nConditionPathExists={ROOT_IS_ENCRYPTED}\n"
            );
            text += &put(&format!("{UNITS}/{service}.d/keymesh.root.conf"), &held);
        }
        for (_, mount) in &self.disks {
            // Once the disk is declared, systemd may mount it at any time, and `chattr` would change the wrong directory.
            text += &format!(
                "if [ ! -e /etc/keymesh/disks/{}.json ]; then\nmkdir -p {mount}\n\
                 mountpoint -q {mount} || chattr +i {mount} || true\n",
                mount.volume()
            );
            text.extend(
                self.services.iter().map(|service| mount.drop_in(service)).map(|(file, text)| put(&file, &text)),
            );
            text += "fi\n";
        }
        text += &put(&format!("/etc/keymesh/{}.join", fleet.name), join_file);
        text += &put("/etc/keymesh/setup", &self.setup(fleet)?);
        within_limit(fleet, text + START)
    }

    /// Returns the script of the service `keymesh-setup`. systemd repeats it until it succeeds.
    fn setup(&self, fleet: &NewFleet) -> Result<String, AdminError> {
        let mut words =
            self.agent_options.iter().chain(self.package.iter().flat_map(|(url, checksum)| [url, checksum]));
        if let Some(word) = words.find(|word| word.chars().any(|letter| letter.is_control() || is_hidden(letter))) {
            return Err(AdminError::usage(format!("{word:?} has a line break or a hidden character")).hint("remove it"));
        }
        if self.encrypts_root && self.agent_options.iter().any(|option| option.starts_with("--evidence=")) {
            let what = "an initramfs cannot show further evidence, so a machine would not boot after a long stop";
            return Err(AdminError::usage(what).hint("leave out --encrypt-root, or the agent's option --evidence"));
        }
        let (maker, its_package) = self.file_system.maker();
        let mut text = format!("{SETUP}need 'has {maker}' {its_package} {its_package}\n");
        text.extend(self.encrypts_root.then_some(SETUP_OF_ROOT));
        if matches!(fleet.cloud, FleetCloud::Aws(_))
            || self.package.as_ref().is_some_and(|(url, _)| url.starts_with("https"))
        {
            text += "need 'test -d /etc/pki/ca-trust -o -s /etc/ssl/certs/ca-certificates.crt' ca-certificates ca-certificates\n";
        }
        text.extend(self.package.is_some().then_some("has_agent || need 'has curl' curl curl\n"));
        text += INSTALL;
        text += &match &self.package {
            Some((url, checksum)) => install_agent(url, checksum),
            None => format!(
                "has_agent || {{ echo 'this image has no keymesh-agent that {}; install one, or write the user data \
                 with --package-url' >&2; exit 1; }}\n",
                if self.encrypts_root { "encrypts roots" } else { "mounts disks" }
            ),
        };
        text.extend(self.encrypts_root.then(|| self.encrypt_root(fleet)));
        // A fault of one disk must not keep the others from being declared.
        text += "status=0\n";
        for (disk, mount) in self.names(fleet)? {
            let mut line =
                vec![format!("keymesh-agent join {}.join --no-block --disk {disk} --mount {mount}", fleet.name)];
            line.extend(self.services.iter().map(|service| format!("--service {service}")));
            line.push(format!("--file-system {}", self.file_system));
            line.extend(self.new_disk.then(|| NEW_DISK.to_owned()));
            line.extend(self.temporary_disk.then(|| "--temporary-disk".to_owned()));
            line.extend(self.agent_options.iter().map(|option| shell_word(option)));
            text += &format!("{} || status=1\n", line.join(" "));
        }
        Ok(text + "exit $status\n")
    }

    /// Returns the commands that end once the root is encrypted. The machine restarts in between, and runs them again.
    fn encrypt_root(&self, fleet: &NewFleet) -> String {
        let options: String = self.agent_options.iter().map(|option| format!(" {}", shell_word(option))).collect();
        let mut text =
            format!("keymesh-agent join {}.join --encrypt-root{options}\ntouch {ROOT_IS_ENCRYPTED}\n", fleet.name);
        // Otherwise, the mounts start them.
        for service in self.services.iter().filter(|_| self.disks.is_empty()) {
            text += &format!("systemctl start --no-block -- {service}\n");
        }
        text
    }

    /// Returns the disks as the agent names them.
    fn names(&self, fleet: &NewFleet) -> Result<Vec<(DiskName, &MountPoint)>, AdminError> {
        let mut all: Vec<(DiskName, &MountPoint)> = Vec::new();
        for (text, mount) in &self.disks {
            let cloud = fleet.cloud.provider();
            let name = DiskName::in_template(cloud, text).map_err(|remedy| {
                AdminError::usage(format!("{text:?} does not name a data disk on {cloud}")).hint(remedy)
            })?;
            if name.is_temporary() && !self.temporary_disk {
                return Err(AdminError::usage(name.warn_of_loss()));
            }
            for (other, its_mount) in &all {
                if *other == name {
                    return Err(AdminError::usage(format!("{name} is named twice")).hint("give each disk one --mount"));
                }
                mount.ensure_apart_from(its_mount).map_err(AdminError::usage)?;
            }
            all.push((name, mount));
        }
        Ok(all)
    }
}

/// The agent's option that lets it format random bytes.
const NEW_DISK: &str = "--new-disk";

/// Returns true if this text is user data of the fleet.
pub(super) fn is_of(fleet: &NewFleet, text: &str) -> bool {
    text.lines().take(3).eq(title(fleet).lines()) && text.lines().any(|line| line.starts_with(JOIN_LINE))
}

/// Returns true if this user data lets machines format random bytes.
pub(super) fn declares_new_disks(text: &str) -> bool {
    text.split_whitespace().any(|word| word == NEW_DISK)
}

/// Returns what admins have to know if this user data encrypts roots.
pub(super) fn price_of_roots(text: &str) -> Option<&'static str> {
    text.contains(ROOT_IS_ENCRYPTED).then_some(
        "Each machine restarts once to encrypt its root. It has no recovery passphrase, so it boots only while it reaches the mesh.",
    )
}

/// Puts another join file into user data, and keeps the rest. A shell would not run it with the line ends of Windows.
pub(super) fn with_join_file(fleet: &NewFleet, text: &str, join_file: &str) -> Result<String, AdminError> {
    let lines = text.lines().map(|line| if line.starts_with(JOIN_LINE) { join_file.trim_end() } else { line });
    within_limit(fleet, lines.flat_map(|line| [line, "\n"]).collect())
}

/// Returns the IAM policy that the role of a fleet on AWS needs.
pub(super) fn role_policy(cloud: &FleetCloud) -> Option<Value> {
    let statement = json!({ "Effect": "Allow", "Action": "sts:GetWebIdentityToken", "Resource": "*" });
    matches!(cloud, FleetCloud::Aws(_)).then(|| json!({ "Version": "2012-10-17", "Statement": [statement] }))
}

/// Says where the user data belongs, and what else the cloud's template needs.
pub(super) fn instructions(cloud: &FleetCloud) -> String {
    match (cloud, role_policy(cloud)) {
        (_, Some(policy)) => format!("Make it the user data of the launch template. Its role needs this permission:\n  {policy}"),
        (FleetCloud::Gcp(_), _) => {
            "Make it the metadata `startup-script` of the instance template, or `user-data` if the image has cloud-init. The \
             template needs the fleet's service account, but that needs no permissions."
                .to_owned()
        }
        _ => "Make it the custom data of the scale set, whose image needs cloud-init. The machines need no permissions.".to_owned(),
    }
}

fn title(fleet: &NewFleet) -> String {
    format!(
        "#cloud-boothook\n#!/bin/sh\n# Encrypts and mounts the disks of a machine in the keymesh fleet {}. It contains no secret.",
        fleet.name
    )
}

fn put(file: &str, text: &str) -> String {
    format!("put {file} <<'END'\n{text}END\n")
}

/// Returns the commands that install the agent's package. Its file exists until that is complete.
fn install_agent(url: &str, checksum: &str) -> String {
    let (file, install) = match url.ends_with(".rpm") {
        true => ("agent.rpm", "rpm --upgrade --replacepkgs --oldpackage"),
        false => ("agent.deb", "dpkg --install"),
    };
    let (url, check) = (shell_word(url), shell_word(&format!("{checksum}  {file}")));
    format!(
        "if [ -e {file} ] || ! has_agent; then\n  curl -fsSL --globoff --connect-timeout 20 --speed-time 60 -o {file} {url}\n  \
         echo {check} | sha256sum --check\n  sync\n  {install} {file}\n  sync\n  rm {file}\nfi\n"
    )
}

fn within_limit(fleet: &NewFleet, text: String) -> Result<String, AdminError> {
    if matches!(fleet.cloud, FleetCloud::Aws(_)) && text.len() > AWS_BYTES {
        let what = format!("the user data would have {} bytes, and AWS accepts only {AWS_BYTES}", text.len());
        return Err(AdminError::usage(what).hint(
            "write only the join file, put it into the image, and run `keymesh-agent join --mount --no-block` there",
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests;
