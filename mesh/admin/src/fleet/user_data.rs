//! The user data with which a fleet's machines, or a single one, encrypt and mount their disks (`docs/guide/disks.md`).
//!
//! It is a boot hook of cloud-init, which runs at every boot and before the image's services. Waiting there could deadlock the
//! boot. So it only protects the mount points, and starts a service that installs the agent and declares the disks. Without
//! cloud-init, it is an ordinary script.

pub(super) mod advice;
pub(super) mod existing;

use std::ops::Deref;

use keymesh_client::disks::{
    DiskName, FileSystem, GROWTH_WAITS, MountPoint, NO_GROWTH, ServiceName, UNIT_FOLDERS, UNITS,
};
use keymesh_wire::body::NewFleet;
use keymesh_wire::printable::{is_hidden, shell_word};
use zeroize::Zeroizing;

use crate::error::AdminError;

/// The size of user data that AWS accepts. The other clouds accept four times as much, or more.
const AWS_BYTES: usize = 16 * 1024;

/// The clouds whose machines have ids.
const CLOUDS: [&str; 3] = ["aws", "gcp", "azure"];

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
StandardError=journal+console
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
has_agent() { keymesh-agent join --help 2> /dev/null | grep -q -e OPTION; }
debs= rpms=
need() { $1 || { debs="$debs $2"; rpms="$rpms $3"; }; }
need 'has cryptsetup' cryptsetup-bin cryptsetup
need 'test -e /lib/systemd/system-generators/systemd-cryptsetup-generator' systemd-cryptsetup systemd-udev
"#;

/// Installs what is missing. The file `installing` outlasts a power cut, which can leave a package half installed. A
/// repository that is gone must not hold back the packages of the others.
const INSTALL: &str = r#"if [ -n "$debs" ] || [ -e installing ]; then
  touch installing
  sync
  if has apt-get; then
    dpkg --configure -a || true
    [ -z "$debs" ] || apt-get update -q || true
    apt-get install -qy --fix-broken --no-install-recommends $debs
  elif [ -n "$rpms" ]; then
    dnf install -y '--setopt=*.skip_if_unavailable=1' $rpms
  fi
  sync
  rm installing
fi
"#;

/// Follows [`SETUP`] if the root is to be encrypted. dracut needs no further package.
const SETUP_OF_ROOT: &str = r#"need 'has sfdisk' fdisk util-linux
tools=/usr/share/initramfs-tools
[ ! -e $tools/hook-functions ] || need "test -e $tools/scripts/local-top/cryptroot" cryptsetup-initramfs ''
"#;

/// The file that exists once the root is encrypted. The services need it.
const ROOT_IS_ENCRYPTED: &str = "/etc/keymesh/root-encrypted";
/// The drop-in with that condition.
const WAITS_FOR_ROOT: &str = "keymesh.root.conf";

/// The disks of machines, and the source of their agent.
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
    /// True if the disks are copies, whose keys the machines only borrow.
    pub borrows: bool,
    /// True if new file systems get the files that the image has in their directories.
    pub copies_files: bool,
    /// The URL and the SHA-256 of the agent's package, for images without it.
    pub package: Option<(String, String)>,
    /// Further options for `keymesh-agent join`.
    pub agent_options: Vec<String>,
}

/// The machines that get user data.
#[derive(Clone, Copy)]
enum Reader<'r> {
    Fleet(&'r NewFleet),
    /// The machine with this name or id. Its join file has a ticket.
    Machine(&'r str),
}

impl<'r> Reader<'r> {
    /// Returns the cloud whose names for disks the agent knows.
    fn provider(self) -> Option<&'r str> {
        match self {
            Self::Fleet(fleet) => Some(fleet.cloud.provider()),
            Self::Machine(id) => id.split(':').next().filter(|cloud| id.contains(':') && CLOUDS.contains(cloud)),
        }
    }

    /// Returns the name of the join file in `/etc/keymesh`.
    fn join_file(self) -> String {
        match self {
            Self::Fleet(fleet) => format!("{}.join", fleet.name),
            Self::Machine(_) => "machine.join".to_owned(),
        }
    }

    fn title(self) -> String {
        let what = match self {
            Self::Fleet(fleet) => format!("a machine in the keymesh fleet {}. It contains no secret", fleet.name),
            Self::Machine(_) => "one machine with keymesh. It contains a secret ticket".to_owned(),
        };
        format!("#cloud-boothook\n#!/bin/sh\n# Encrypts and mounts the disks of {what}.")
    }
}

impl Template {
    /// Returns the user data for a fleet with this join file.
    pub(super) fn user_data(&self, fleet: &NewFleet, join_file: &str) -> Result<String, AdminError> {
        let (reader, mut text) = (Reader::Fleet(fleet), self.protect(Reader::Fleet(fleet)));
        text += &put(&format!("/etc/keymesh/{}", reader.join_file()), join_file);
        text += &put("/etc/keymesh/setup", &self.setup(reader)?);
        within_limit(reader, text + START)
    }

    /// Returns the user data for the machine with this name or id. It is as secret as the join file.
    #[doc(hidden)]
    pub fn for_machine(&self, machine: &str, join_file: &str) -> Result<Zeroizing<String>, AdminError> {
        let reader = Reader::Machine(machine);
        // The directory exists before the mask changes, because other users read the agent's settings there.
        let start = self.protect(reader) + &put("/etc/keymesh/setup", &self.setup(reader)?) + "umask 077\n";
        let file = format!("put /etc/keymesh/{} <<'END'\n", reader.join_file());
        within_limit(reader, Zeroizing::new([&*start, &file, join_file, "END\numask 022\n", START].concat()))
    }

    /// Returns the start of the hook, which keeps services from writing to the unencrypted disk.
    fn protect(&self, reader: Reader<'_>) -> String {
        let mut text = format!("{}\n{HOOK}", reader.title());
        text.extend((!self.services.is_empty()).then(|| self.list_units()));
        text += &if self.encrypts_root { self.hold_for_root() } else { end_holds() };
        for (_, mount) in &self.disks {
            // Once the disk is declared, systemd may mount it at any time, and `chattr` would change the wrong directory.
            text += &format!(
                "if [ ! -e /etc/keymesh/disks/{}.json ]; then\n[ -d {mount} ] || mkdir -pZ {mount}\n\
                 mountpoint -q {mount} || chattr +i {mount} || true\nfi\n",
                mount.volume()
            );
            let (name, drop_in) = mount.drop_in_of_services();
            text.extend(self.put_drop_ins(&name, &drop_in));
        }
        text
    }

    /// Returns the commands that set `units` to the services, and to those that are `PartOf=` one of them. The agent applies the
    /// same rule, but may not be installed before they start.
    fn list_units(&self) -> String {
        let names: Vec<String> = self.services.iter().map(ToString::to_string).collect();
        format!(
            "units=\"{} $(grep -RlsE '^\\s*PartOf\\s*=(.*\\s)?({})(\\s|$)' {} |\n  \
             sed -nE 's,.*/system/([^/]+[.]service)([.]d/.*[.]conf)?$,\\1,p' | sort -u)\"\n",
            names.join(" "),
            names.join("|").replace('.', "[.]"),
            UNIT_FOLDERS.join(" "),
        )
    }

    /// Returns the commands that keep the root from growing, and the services from starting, until the root is encrypted.
    fn hold_for_root(&self) -> String {
        let growth = format!("[ -e {ROOT_IS_ENCRYPTED} -o -e {NO_GROWTH} ] || echo {GROWTH_WAITS} | put {NO_GROWTH}\n");
        let held = format!(
            "# keymesh: the service waits for the root's encryption.\n[Unit]\nConditionPathExists={ROOT_IS_ENCRYPTED}\n"
        );
        format!("{growth}{}", self.put_drop_ins(WAITS_FOR_ROOT, &held).unwrap_or_default())
    }

    /// Returns the commands that give each of these units a drop-in.
    fn put_drop_ins(&self, name: &str, text: &str) -> Option<String> {
        let each = put(&format!("{UNITS}/$unit.d/{name}"), text);
        (!self.services.is_empty()).then(|| format!("for unit in $units; do\n{each}done\n"))
    }

    /// Returns the script of the service `keymesh-setup`. systemd repeats it until it succeeds.
    fn setup(&self, reader: Reader<'_>) -> Result<String, AdminError> {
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
        // An agent without this option would keep a machine's key in a plain file, and not ask.
        let (option, agent) = match reader {
            Reader::Fleet(_) => ("--grow", "of 0.5.0 or later"),
            Reader::Machine(_) => ("--without-tpm", "that is newer than 0.5.0"),
        };
        let mut text = format!("{}need 'has {maker}' {its_package} {its_package}\n", SETUP.replace("OPTION", option));
        text.extend(self.encrypts_root.then_some(SETUP_OF_ROOT));
        if reader.provider() == Some("aws") || self.package.as_ref().is_some_and(|(url, _)| url.starts_with("https")) {
            text += "need 'test -d /etc/pki/ca-trust -o -s /etc/ssl/certs/ca-certificates.crt' ca-certificates ca-certificates\n";
        }
        text.extend(self.package.is_some().then_some("has_agent || need 'has curl' curl curl\n"));
        text += INSTALL;
        text.extend(self.package.iter().map(|(url, checksum)| install_agent(url, checksum)));
        text += &format!(
            "has_agent || {{ echo 'this machine has no keymesh-agent {agent}; put one into the image, or name one with \
             --package-url' >&2; exit 1; }}\n"
        );
        text.extend(self.encrypts_root.then(|| self.encrypt_root(reader)));
        // A fault of one disk must not keep the others from being declared.
        text += "status=0\n";
        for (disk, mount) in self.names(reader)? {
            let mut line = vec![format!(
                "keymesh-agent join {} --no-block --grow --disk {disk} --mount {mount}",
                reader.join_file()
            )];
            line.extend(self.services.iter().map(|service| format!("--service {service}")));
            line.push(format!("--file-system {}", self.file_system));
            line.extend(self.new_disk.then(|| NEW_DISK.to_owned()));
            line.extend(self.borrows.then(|| "--loan".to_owned()));
            line.extend(self.copies_files.then(|| COPY_FILES.to_owned()));
            line.extend(self.temporary_disk.then(|| "--temporary-disk".to_owned()));
            line.extend(self.agent_options.iter().map(|option| shell_word(option)));
            text += &format!("{} || status=1\n", line.join(" "));
        }
        Ok(text + "exit $status\n")
    }

    /// Returns the commands that end once the root is encrypted. The machine restarts in between, and runs them again.
    fn encrypt_root(&self, reader: Reader<'_>) -> String {
        let options: String = self.agent_options.iter().map(|option| format!(" {}", shell_word(option))).collect();
        let mut text =
            format!("keymesh-agent join {} --encrypt-root{options}\ntouch {ROOT_IS_ENCRYPTED}\n", reader.join_file());
        text += &let_root_grow();
        // Otherwise, the mounts start them.
        for service in self.services.iter().filter(|_| self.disks.is_empty()) {
            text += &format!("systemctl start --no-block -- {service}\n");
        }
        text
    }

    /// Returns the disks as the agent names them.
    fn names(&self, reader: Reader<'_>) -> Result<Vec<(DiskName, &MountPoint)>, AdminError> {
        let mut all: Vec<(DiskName, &MountPoint)> = Vec::new();
        for (text, mount) in &self.disks {
            let name = match reader.provider() {
                Some(cloud) => DiskName::in_template(cloud, text).map_err(|remedy| {
                    AdminError::usage(format!("{text:?} does not name a data disk on {cloud}")).hint(remedy)
                })?,
                None => DiskName::link(text).ok_or_else(|| {
                    AdminError::usage(format!("{text:?} may not name the same disk at every boot"))
                        .hint("name a link in /dev/disk, such as /dev/disk/by-id/virtio-data")
                })?,
            };
            if name.is_temporary() && !self.temporary_disk {
                return Err(AdminError::usage(name.warn_of_loss()));
            }
            for (other, its_mount) in &all {
                if *other == name {
                    return Err(AdminError::usage(format!("{name} is named twice")).hint("give each disk one --mount"));
                }
                if other.may_equal(&name) {
                    return Err(AdminError::usage(format!(
                        "{other} and {name} are the same disk on some instance types"
                    ))
                    .hint("give each disk another letter"));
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
const COPY_FILES: &str = "--copy-files";

/// Returns the commands that undo [`Template::hold_for_root`], on a machine whose earlier user data had it.
fn end_holds() -> String {
    format!("! rm {UNITS}/*/{WAITS_FOR_ROOT} 2> /dev/null || action=restart\n{}", let_root_grow())
}

fn let_root_grow() -> String {
    format!("! grep -qsx '{GROWTH_WAITS}' {NO_GROWTH} || rm {NO_GROWTH}\n")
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

fn within_limit<T: Deref<Target: AsRef<str>>>(reader: Reader<'_>, whole: T) -> Result<T, AdminError> {
    let text: &str = (*whole).as_ref();
    if reader.provider() == Some("aws") && text.len() > AWS_BYTES {
        let what = format!("the user data would have {} bytes, and AWS accepts only {AWS_BYTES}", text.len());
        return Err(AdminError::usage(what).hint(
            "write only the join file, put it into the image, and run `keymesh-agent join --mount --no-block` there",
        ));
    }
    Ok(whole)
}

#[cfg(test)]
mod tests;
