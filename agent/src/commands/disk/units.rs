//! The lines and drop-ins with which systemd opens and mounts a declared disk.
//!
//! With `_netdev` and `nofail`, the machine boots and accepts logins while the mesh is down. The mount would then fail
//! permanently after 90 seconds, so the device's time-out starts only once the volume is open (`keymesh-opened@.service`).
//!
//! systemd opens the volume instead of the agent, so that `fsck`, the order at shutdown and the prompt for a recovery
//! passphrase work as for any other volume.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use keymesh_agent::prompts::crypttab;
use keymesh_agent::systemd;
use keymesh_client::disks::{MountPoint, ServiceName, UNITS};

use super::services::Services;
use super::state;
use crate::commands::failure::{Failure, Status};
use crate::commands::files;
use crate::commands::report::path;

/// The index of the options in a line of both tables.
const OPTIONS: usize = 3;

/// The configuration of systemd for one mount point.
pub(super) struct Units<'m> {
    root: &'m Path,
    mount: &'m MountPoint,
}

/// The line of a declared disk in `/etc/crypttab` or `/etc/fstab`. Its first two fields identify it.
struct Line {
    table: PathBuf,
    fields: Vec<String>,
}

impl<'m> Units<'m> {
    pub fn of_system(mount: &'m MountPoint) -> Self {
        Self { root: Path::new("/"), mount }
    }

    /// Refuses tables in which another line has the volume's name or the mount point.
    pub fn check(&self) -> Result<(), Failure> {
        self.lines().iter().try_for_each(|line| line.added().map(drop))
    }

    /// Writes what is missing, and releases other services. Returns true if anything has changed.
    pub fn write(&self, services: &[ServiceName]) -> Result<bool, Failure> {
        let drop_ins = self.drop_ins(services);
        let mut is_changed = self.release_except(&drop_ins)?;
        // The drop-ins come first, because a boot with the lines alone would give up on the disk.
        for (file, text) in drop_ins {
            is_changed |= files::update(&file, &text)?;
        }
        for line in self.lines() {
            is_changed |= files::update(&line.table, &line.added()?)?;
        }
        Ok(is_changed)
    }

    /// Returns true if a unit waits for the mount.
    pub fn holds(&self, unit: &str) -> bool {
        self.drop_in_of(unit).0.exists()
    }

    /// Lets services run without the mount, unless their drop-ins are `wanted`. Returns true if there were any.
    fn release_except(&self, wanted: &[(PathBuf, String)]) -> Result<bool, Failure> {
        let (name, _) = self.mount.drop_in_of_services();
        let present = files::entries(&self.file(UNITS)).map(|folder| folder.join(&name)).filter(|file| file.exists());
        let mut stale = present.filter(|file| wanted.iter().all(|(other, _)| other != file));
        stale.try_fold(false, |_, file| remove_drop_in(&file).map(|()| true))
    }

    pub fn remove(&self) -> Result<(), Failure> {
        for line in self.lines().iter().rev() {
            let text = read(&line.table)?;
            let others = text.lines().filter(|known| line.matches(known) != [true; 2]);
            files::update(&line.table, &others.map(|known| format!("{known}\n")).collect::<String>())?;
        }
        self.release_except(&[])?;
        self.drop_ins(&[]).iter().try_for_each(|(file, _)| remove_drop_in(file))
    }

    fn lines(&self) -> [Line; 2] {
        let (mount, volume) = (self.mount, self.mount.volume());
        let (link, opening) = (state::link(&volume), systemd::opening_unit(&volume));
        [
            (crypttab::PATH, format!("{volume} {} none luks,_netdev,nofail,tries=0", path(&link))),
            (
                crypttab::FSTAB,
                format!("/dev/mapper/{volume} {mount} auto _netdev,nofail,x-systemd.requires={opening} 0 2"),
            ),
        ]
        .map(|(table, line)| Line { table: self.file(table), fields: line.split(' ').map(str::to_owned).collect() })
    }

    fn drop_ins(&self, services: &[ServiceName]) -> Vec<(PathBuf, String)> {
        let volume = self.mount.volume();
        // With `Requires=`, a restart of the other unit would close the volume.
        let after = |unit: String| format!("Wants={unit}\nAfter={unit}\n");
        let own = [
            (systemd::opening_unit(&volume), after(systemd::disk_unit(&volume))),
            (format!("dev-mapper-{volume}.device"), after(format!("keymesh-opened@{volume}.service"))),
            (self.mount.unit(), services.iter().map(|service| format!("Wants={service}\n")).collect()),
        ];
        let own = own.map(|(unit, options)| {
            let text = format!("# keymesh: a part of the declaration of {}.\n[Unit]\n{options}", self.mount);
            (self.file(&format!("{UNITS}/{unit}.d/keymesh.conf")), text)
        });
        Services::below(self.root, services).0.iter().map(|unit| self.drop_in_of(unit)).chain(own).collect()
    }

    fn drop_in_of(&self, unit: &str) -> (PathBuf, String) {
        let (name, text) = self.mount.drop_in_of_services();
        (self.file(&format!("{UNITS}/{unit}.d/{name}")), text)
    }

    fn file(&self, absolute: &str) -> PathBuf {
        self.root.join(absolute.trim_start_matches('/'))
    }
}

impl Line {
    /// Compares the first two fields with those of a line of the table.
    fn matches(&self, known: &str) -> [bool; 2] {
        let mut fields = known.split_whitespace().filter(|_| !known.trim_start().starts_with('#'));
        [0, 1].map(|index| fields.next().is_some_and(|field| field.trim_end_matches('/') == self.fields[index]))
    }

    /// Returns the table with this line. One that is there keeps what an admin has changed, and gets the options that it lacks.
    fn added(&self) -> Result<String, Failure> {
        let mut lines: Vec<String> = read(&self.table)?.lines().map(str::to_owned).collect();
        if let Some(rival) = lines.iter().position(|known| matches!(self.matches(known), [true, false] | [false, true]))
        {
            let (table, known) = (path(&self.table), &lines[rival]);
            let text = format!(
                "line {} of {table} is in the way: `{known}`; remove it, or choose another directory",
                rival + 1
            );
            return Err(Failure::new(Status::Refused, text));
        }
        match lines.iter_mut().find(|known| self.matches(known) == [true; 2]) {
            None => lines.push(self.fields.join(" ")),
            Some(known) => {
                let mut fields: Vec<String> = known.split_whitespace().map(str::to_owned).collect();
                fields.extend(self.fields.iter().skip(fields.len()).cloned());
                for option in self.fields[OPTIONS].split(',') {
                    if !fields[OPTIONS].split(',').any(|present| present == option) {
                        fields[OPTIONS] += &format!(",{option}");
                    }
                }
                if !known.split_whitespace().eq(&fields) {
                    *known = fields.join(" ");
                }
            }
        }
        Ok(lines.join("\n") + "\n")
    }
}

/// Reads a table. Only a missing one counts as empty, because the result replaces it.
fn read(table: &Path) -> Result<String, Failure> {
    match fs::read_to_string(table) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(|error| Failure::other(format!("cannot read {}: {error}", path(table)))),
    }
}

fn remove_drop_in(file: &Path) -> Result<(), Failure> {
    // The directory stays if it has other drop-ins.
    files::remove(file).inspect(|()| _ = file.parent().map(fs::remove_dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FSTAB: &str = "# /dev/sdb /srv/my-data ext4\nUUID=1\t/\text4\tdefaults 0 1\n";

    #[test]
    fn a_declaration_keeps_other_lines_and_the_admins_options_and_can_be_undone() {
        let (root, mount) = (tempfile::tempdir().expect("a folder"), "/srv/my-data".parse().expect("valid"));
        let (units, services) = (Units { root: root.path(), mount: &mount }, ["app".parse().expect("valid")]);
        let fstab = units.file(crypttab::FSTAB);
        files::update(&fstab, FSTAB.trim_end()).expect("written");
        assert_eq!([(); 2].map(|()| units.write(&services).expect("written")), [true, false]);
        let entries = crypttab::read(&units.file(crypttab::PATH));
        assert!(matches!(&entries[..], [entry] if entry.name == "srv_my_data" && entry.asks && entry.has("nofail")));
        assert!(read(&fstab).expect("read").starts_with(FSTAB));
        let wants = units.file(&format!("{UNITS}/srv-my\\x2ddata.mount.d/keymesh.conf"));
        assert!(read(&wants).expect("read").ends_with("Wants=app.service\n"));

        files::update(&fstab, &format!("{FSTAB}/dev/mapper/srv_my_data\t/srv/my-data/ xfs noatime,_netdev\n"))
            .expect("edited");
        assert!(units.write(&services).expect("written"));
        let line = "/dev/mapper/srv_my_data /srv/my-data/ xfs noatime,_netdev,nofail,x-systemd.requires=systemd-cryptsetup@srv_my_data.service 0 2";
        assert_eq!(read(&fstab).expect("read"), format!("{FSTAB}{line}\n"));

        units.remove().expect("removed");
        assert_eq!(read(&fstab).expect("read"), FSTAB);
        assert_eq!(fs::read_dir(units.file(UNITS)).expect("a folder").count(), 0);
    }

    #[test]
    fn lines_of_others_are_never_replaced() {
        let (root, mount) = (tempfile::tempdir().expect("a folder"), "/data".parse().expect("valid"));
        let units = Units { root: root.path(), mount: &mount };
        for (table, line) in [(crypttab::PATH, "data UUID=1 none luks"), (crypttab::FSTAB, "/dev/sdb /data/ ext4")] {
            files::update(&units.file(table), line).expect("written");
            assert!(units.check().is_err_and(|failure| failure.text.contains(line)));
            files::remove(&units.file(table)).expect("removed");
        }
        fs::write(units.file(crypttab::FSTAB), b"# S\xfcd\n").expect("written");
        assert!(units.check().is_err(), "a table that cannot be read would be lost");
    }
}
