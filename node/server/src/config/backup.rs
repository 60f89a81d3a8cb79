//! The destinations and recipients of continuous backups.

use std::path::{Path, PathBuf};

use super::fields::BackupSection;
use super::reader::Source;
use super::{ConfigError, quoted};
use crate::backup::location::Location;

const MAX_DESTINATIONS: usize = 8;
const EXAMPLE: &str = "# [backup]\n# to = [\"safe.holder\"]\n\
                       # destinations = [\"s3://BUCKET/PREFIX?region=eu-west-1&credentials=machine\", \"/mnt/backups\"]";

/// The node's continuous backups. There are none without destinations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Backup {
    /// The cards of the holders who can open them.
    pub to: Vec<PathBuf>,
    pub destinations: Vec<Location>,
    /// The directory at which the relative paths in both start.
    pub folder: PathBuf,
}

impl Backup {
    pub(super) fn read(source: &Source<'_>, section: BackupSection, folder: &Path) -> Result<Self, ConfigError> {
        let written = section.destinations;
        if !(1..=MAX_DESTINATIONS).contains(&written.get_ref().len()) {
            return Err(source.invalid(&written.span()));
        }
        let mut backup = Self { to: section.to.0, destinations: Vec::new(), folder: folder.to_owned() };
        for (number, text) in (1..).zip(written.get_ref()) {
            let wrong =
                |expected: &str| source.invalid_as(&written.span(), &format!("for destination {number} {expected}"));
            let location = text.parse::<Location>().map_err(|expected| wrong(&expected.to_string()))?;
            backup.add(location).map_err(|expected| wrong(&expected))?;
        }
        Ok(backup)
    }

    /// Adds a destination.
    ///
    /// # Errors
    /// A noun phrase that can follow "expected".
    pub fn add(&mut self, location: Location) -> Result<(), String> {
        if self.destinations.iter().any(|other| other.is_same_place(&location)) {
            return Err("a place that is not in the list yet".to_owned());
        }
        if self.destinations.len() == MAX_DESTINATIONS {
            return Err(format!("at most {MAX_DESTINATIONS} destinations"));
        }
        self.destinations.push(location);
        Ok(())
    }

    /// Returns the section as text for a new file.
    pub(super) fn commented(&self) -> String {
        if self.destinations.is_empty() {
            return EXAMPLE.to_owned();
        }
        let to: Vec<String> = self.to.iter().map(|card| quoted(&card.to_string_lossy())).collect();
        let destinations: Vec<String> = self.destinations.iter().map(|one| quoted(&one.to_string())).collect();
        format!("[backup]\nto = [{}]\ndestinations = [{}]", to.join(", "), destinations.join(", "))
    }
}
