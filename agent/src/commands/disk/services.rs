//! The units that need a mount: the declared services, and the services that are `PartOf=` one of them.
//!
//! Debian's `postgresql.service` does nothing itself, and only groups the instances of `postgresql@.service`. This module reads the
//! units' files instead of asking systemd, so that it also covers instances that do not exist yet. The boot hook of a fleet applies
//! the same rule.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use keymesh_agent::systemd;
use keymesh_client::disks::{ServiceName, UNIT_FOLDERS};

use crate::commands::failure::Failure;
use crate::commands::files::entries;
use crate::commands::report::texts;

/// The names of units and of templates.
pub(super) struct Services(pub BTreeSet<String>);

impl Services {
    pub fn of_system(declared: &[ServiceName]) -> Self {
        Self::below(Path::new("/"), declared)
    }

    pub fn below(root: &Path, declared: &[ServiceName]) -> Self {
        let groups = texts(declared);
        let names_group = |file: &PathBuf| {
            let text = String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned();
            let lists = text.lines().filter_map(|line| line.split_once('=')).filter(|(key, _)| key.trim() == "PartOf");
            lists.flat_map(|(_, list)| list.split_whitespace()).any(|unit| groups.iter().any(|group| group == unit))
        };
        let as_part = |entry: PathBuf| {
            let unit = entry.file_name()?.to_str()?.trim_end_matches(".d").to_owned();
            let drop_ins = entries(&entry).filter(|file| file.extension().is_some_and(|end| end == "conf"));
            (unit.ends_with(".service") && drop_ins.chain([entry]).any(|file| names_group(&file))).then_some(unit)
        };
        let all = UNIT_FOLDERS.iter().flat_map(|folder| entries(&root.join(&folder[1..])));
        Self(all.filter_map(as_part).chain(groups.clone()).collect())
    }

    /// Returns the units that may have processes.
    pub fn running(&self) -> Result<Vec<String>, Failure> {
        self.in_states("active,activating,deactivating,reloading")
    }

    pub fn failed(&self) -> Result<Vec<String>, Failure> {
        // A service with `Restart=` can fail again and again without reaching the state `failed`.
        Ok(self.in_states("failed,auto-restart")?.into_iter().filter(|unit| !systemd::has_succeeded(unit)).collect())
    }

    fn in_states(&self, states: &str) -> Result<Vec<String>, Failure> {
        systemd::units_in(states, &Vec::from_iter(self.0.iter().map(String::as_str))).map_err(Failure::other)
    }
}

/// Stops units, and waits for that.
pub(super) fn stop(units: &[String]) -> Result<(), Failure> {
    units.iter().try_for_each(|unit| systemd::control(&["stop", "--", unit])).map_err(Failure::other)
}
