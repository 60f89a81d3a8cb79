//! The options with which a new node backs up continuously from its first start.
//!
//! The package's service can read only the node's directory, so cards and credentials are copied there.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::holder_exchange::read_card;
use keymesh_admin::warning::WarningKind;
use keymesh_advisor::conditions::FailureCause;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_server::backup::bucket::{Bucket, Retries};
use keymesh_server::backup::location::Location;
use keymesh_server::config::Backup;
use keymesh_wire::printable::shell_word;
use keymesh_wire::text::read_bytes;
use zeroize::Zeroizing;

use super::directory::OWN_FILES;
use crate::commands::backup::probe::{self, Search};

/// The maximum size of a card or of a file of credentials.
const MAX_BYTES: usize = 64 * 1024;

/// The continuous backups of a new node.
#[derive(Debug, Default, Args)]
pub(crate) struct BackupArgs {
    /// Back up continuously to this bucket or directory; repeatable. Credentials in the current directory are copied to the node's
    #[arg(long = "backup", value_name = "DESTINATION", requires = "backup_to", value_parser = destination)]
    backup_destinations: Vec<Location>,
    /// Encrypt these backups to the holder with this card; repeatable
    #[arg(long, value_name = "CARD", requires = "backup_destinations")]
    backup_to: Vec<PathBuf>,
}

/// The contents of cards and credentials, by their paths in the node's directory.
pub struct Copies(BTreeMap<PathBuf, Zeroizing<Vec<u8>>>);

impl BackupArgs {
    pub(crate) fn is_given(&self) -> bool {
        !self.backup_destinations.is_empty()
    }

    /// Fills in the section of a node in `dir`, and reads the files that it needs there.
    pub(crate) fn configure(&self, section: &mut Backup, dir: &Path) -> Result<Copies, AdminError> {
        let mut copies = BTreeMap::new();
        let mut copy = |file: &Path| -> Result<PathBuf, AdminError> {
            let (content, name) = (Zeroizing::new(read_bytes(file, MAX_BYTES)?), file.file_name().unwrap_or_default());
            let path = dir.join(name);
            let is_taken = OWN_FILES.iter().any(|own| name == *own)
                || fs::read(&path).is_ok_and(|present| Zeroizing::new(present) != content)
                || copies.get(&path).is_some_and(|other| *other != content);
            if is_taken {
                return Err(AdminError::usage(format!("{} would replace {}", file.display(), path.display()))
                    .hint("rename it; to correct an existing node, edit its own copy"));
            }
            copies.insert(path, content);
            Ok(name.into())
        };
        for card in &self.backup_to {
            read_card(card)?;
            section.to.push(copy(card)?);
        }
        for destination in &self.backup_destinations {
            let place = destination.place();
            if !Location::is_bucket(place) && !Path::new(place).is_dir() {
                return Err(
                    AdminError::usage(format!("--backup: {place} is not a directory")).hint("create or mount it first")
                );
            }
            for file in destination.files().filter(|file| file.is_relative()) {
                copy(file)?;
            }
            // Other problems can end before the node starts.
            if let Err(error) = Bucket::open(destination, Path::new(""), Retries::None)
                && error.failure().cause == FailureCause::MalformedCredentials
            {
                return Err(AdminError::usage(format!("--backup {place}: {error}")));
            }
            section
                .add(destination.clone())
                .map_err(|expected| AdminError::usage(format!("--backup: expected {expected}")))?;
        }
        Ok(Copies(copies))
    }

    /// Refuses a directory that would be lost together with the node in `dir`.
    pub(crate) fn ensure_elsewhere(&self, dir: &Path) -> Result<(), AdminError> {
        let file_system = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let own = dir.ancestors().find_map(file_system);
        let mut places =
            self.backup_destinations.iter().map(Location::place).filter(|place| !Location::is_bucket(place));
        places.find(|place| file_system(Path::new(place)) == own).map_or(Ok(()), |place| {
            Err(AdminError::usage(format!(
                "--backup: {place} is on the node's own file system, and would be lost with it"
            ))
            .hint("mount a directory of another machine there, or name a bucket"))
        })
    }

    /// Tries the destinations of the node that was set up in `dir`, and warns about their problems.
    pub(crate) fn probe(&self, env: &Env, dir: &Path) -> Result<(), AdminError> {
        if !self.is_given() {
            return Ok(());
        }
        env.progress("Trying the destinations for backups, which can take 30 seconds for each");
        let mut section = Backup::default();
        (section.destinations, section.folder) = (self.backup_destinations.clone(), dir.to_owned());
        for probed in probe::of_node(&section, Search::None)?.destinations {
            probed.problems.iter().for_each(|problem| env.warn(WarningKind::Destination, problem));
            probed.note.iter().for_each(|note| env.warn(WarningKind::LimitedEffect, note.trim_start_matches("NOTE: ")));
        }
        if env.warnings().iter().any(|warning| warning.kind == WarningKind::Destination) {
            let config = dir.join("node.toml");
            env.progress(format_args!(
                "The node uses the settings and credentials in {}. After a correction, run: keymesh backup probe --config {}",
                dir.display(),
                shell_word(&config.to_string_lossy())
            ));
        }
        Ok(())
    }
}

impl Copies {
    /// Writes the files that are missing, readable only by their owner.
    pub fn write(&self) -> Result<(), AdminError> {
        self.0.iter().filter(|(path, _)| !path.exists()).try_for_each(|(path, content)| {
            AtomicFile::private(path, content)
                .and_then(AtomicFile::place)
                .map_err(|source| AdminError::file(path, "write", source))
        })
    }
}

fn destination(text: &str) -> Result<Location, String> {
    let location = text.parse::<Location>().map_err(|expected| format!("expected {expected}"))?;
    // The node would start a relative path at its own directory.
    if !Location::is_bucket(text) && Path::new(text).is_relative() {
        return Err("write the directory's absolute path".to_owned());
    }
    if location.files().any(|file| file.is_relative() && file.file_name() != Some(file.as_os_str())) {
        return Err("for credentials and authorities, write an absolute path, or only a name in the current directory"
            .to_owned());
    }
    Ok(location)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_that_the_node_would_read_differently_are_refused() {
        let bucket = |credentials| format!("s3://backups?region=eu-west-1&credentials={credentials}");
        for usable in ["/mnt/backups".to_owned(), bucket("aws.env"), bucket("/etc/aws.env"), bucket("machine")] {
            assert!(destination(&usable).is_ok(), "{usable}");
        }
        for other in ["backups".to_owned(), bucket("../aws.env"), bucket("keys/aws.env"), bucket("")] {
            assert!(destination(&other).is_err(), "{other}");
        }
    }

    #[test]
    fn a_directory_has_to_exist() {
        let folder = tempfile::tempdir().expect("a folder");
        let configure = |directory: &Path| {
            let backup_destinations = vec![destination(&directory.to_string_lossy()).expect("a destination")];
            BackupArgs { backup_destinations, backup_to: Vec::new() }
                .configure(&mut Backup::default(), folder.path())
                .is_ok()
        };
        assert!(configure(folder.path()) && !configure(&folder.path().join("mistyped")));
    }
}
