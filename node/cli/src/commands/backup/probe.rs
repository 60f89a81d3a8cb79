//! `keymesh backup probe`: tries destinations while a person watches. The set-up of a node does that, too.
//!
//! The object has no segment's name, so merges ignore it. It needs no subdirectory, which could belong to the wrong user.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::HEXLOWER;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::new_node::SERVICE_DIRECTORY;
use keymesh_admin::session::holder_exchange::read_card;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::printable;
use keymesh_admin::text::time::moment;
use keymesh_admin::text::view::View;
use keymesh_advisor::conditions::{BackupFailure, FailureCause};
use keymesh_client::system::random_bytes;
use keymesh_server::backup::bucket::{Bucket, BucketError, Retries};
use keymesh_server::backup::location::Location;
use keymesh_server::config::{Backup, Config};
use serde::Serialize;

use super::sources::{location, runtime};
use crate::node_error::failed;
use crate::output::Output;

const CONTENT: &[u8] = b"keymesh has tried this destination. You can delete this object.\n";

/// Destinations to try.
#[derive(Debug, Args)]
pub(crate) struct Probe {
    /// Try this bucket or directory [default: the destinations of the node on this machine]
    #[arg(value_name = "DESTINATION")]
    destination: Option<String>,
    /// Try the destinations of the node with this node.toml
    #[arg(long, value_name = "FILE", conflicts_with = "destination")]
    config: Option<PathBuf>,
    /// Look for the object in this source, named as for a merge
    #[arg(long, value_name = "SOURCE", requires = "destination", conflicts_with = "config")]
    read_from: Option<String>,
}

/// The way to look for the object.
#[derive(Clone, Copy)]
pub(crate) enum Search<'s> {
    None,
    /// With the credentials that wrote it.
    IfPermitted,
    In(&'s Location),
}

#[derive(Debug, Serialize)]
pub(crate) struct ProbeReport {
    pub destinations: Vec<ProbedDestination>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct ProbedDestination {
    destination: String,
    written: bool,
    /// True if the object was listed and read back.
    found: bool,
    failure: Option<BackupFailure>,
    pub problems: Vec<String>,
    pub note: Option<String>,
}

pub fn run(command: &Probe) -> Result<Output, AdminError> {
    let report = if let Some(text) = &command.destination {
        let (place, source) = (location(text)?, command.read_from.as_deref().map(location).transpose()?);
        let search = source.as_ref().map_or(Search::IfPermitted, Search::In);
        ProbeReport { destinations: vec![runtime()?.block_on(probe(&place, Path::new(""), search))] }
    } else {
        let file = command.config.clone().unwrap_or_else(|| Path::new(SERVICE_DIRECTORY).join("node.toml"));
        let section = Config::load(&file)
            .map_err(|error| failed(error).hint("name a destination, or a node with --config"))?
            .backup;
        if section.destinations.is_empty() {
            return Err(
                AdminError::usage(format!("{} has no section `[backup]`", file.display())).hint("name a destination")
            );
        }
        of_node(&section, Search::IfPermitted)?
    };
    Ok(Output::summary(&report))
}

/// Tries the destinations of a node.
pub(crate) fn of_node(section: &Backup, search: Search<'_>) -> Result<ProbeReport, AdminError> {
    let (runtime, own) = (runtime()?, Path::new(".").join(&section.folder).canonicalize().ok());
    let try_one = |location: &Location| {
        let (mut probed, place) = (runtime.block_on(probe(location, &section.folder, search)), location.place());
        let (cards, in_folder) = (|| section.to.iter().map(PathBuf::as_path), |file: &Path| section.folder.join(file));
        cards().filter_map(|card| read_card(&in_folder(card)).err()).for_each(|error| probed.add(&error.to_string()));
        for file in
            location.files().chain(cards()).map(in_folder).filter(|file| is_closed_to_node(file, &section.folder))
        {
            probed.add(&format!("the node's user may be unable to read {}; make that user its owner", file.display()));
        }
        let directory = section.folder.join(place).canonicalize().ok().filter(|_| !Location::is_bucket(place));
        match directory.zip(own.as_ref()) {
            Some((directory, own)) if directory.starts_with(own) => {
                probed.add(
                    "it is in the node's own directory, and would be lost with the node; use one on another machine",
                );
            }
            Some(_) if section.folder == Path::new(SERVICE_DIRECTORY) => {
                probed.note = Some(printable(&format!(
                    "NOTE: {place} was tried with your rights. The service writes as the user keymesh, and needs \
                     `ReadWritePaths=-{place}`; see continuous-backups.md"
                )));
            }
            Some((_, own)) if owner(own) != Some(nix::unistd::geteuid().as_raw()) => {
                probed.note = Some(printable(&format!("NOTE: {place} was tried as your user, not as the node's user")));
            }
            _ => {}
        }
        probed
    };
    Ok(ProbeReport { destinations: section.destinations.iter().map(try_one).collect() })
}

fn owner(path: &Path) -> Option<u32> {
    Some(Path::new(".").join(path).metadata().ok()?.uid())
}

/// Returns true if a file's mode excludes the user of the node in `folder`. Root would read it anyway.
fn is_closed_to_node(file: &Path, folder: &Path) -> bool {
    let Ok(found) = file.metadata() else { return false };
    let is_shared = found.mode() & 0o004 != 0 || (found.mode() & 0o040 != 0 && found.gid() != 0);
    let is_foreign = match owner(folder) {
        // The service takes over its directory at its first start.
        Some(0) => folder == Path::new(SERVICE_DIRECTORY) && !file.starts_with(folder) && found.uid() == 0,
        user => user != Some(found.uid()),
    };
    is_foreign && !is_shared
}

async fn probe(location: &Location, folder: &Path, search: Search<'_>) -> ProbedDestination {
    let mut probed = ProbedDestination { destination: location.place().to_owned(), ..ProbedDestination::default() };
    if let Err(error) = probed.write_and_find(location, folder, search).await {
        probed.add(&format!("cannot {}: {error}", if probed.written { "read it" } else { "write to it" }));
        probed.failure = Some(error.failure().clone());
    }
    if let Some(doubt) = location.doubt().filter(|_| !probed.found) {
        probed.add(&doubt);
    }
    probed
}

impl ProbedDestination {
    fn add(&mut self, problem: &str) {
        self.problems.push(printable(&format!("{}: {problem}", self.destination)));
    }

    async fn write_and_find(
        &mut self,
        location: &Location,
        folder: &Path,
        search: Search<'_>,
    ) -> Result<(), BucketError> {
        let bucket = Bucket::open(location, folder, Retries::None)?;
        if let Some(end) = bucket.near_end() {
            self.add(&format!("its credentials are only valid until {}; issue new ones", moment(end)));
        }
        let name = format!("keymesh-probe-{}.txt", HEXLOWER.encode(&random_bytes::<8>()));
        bucket.create(&name, CONTENT.to_vec()).await?;
        self.written = true;
        let searched = match search {
            Search::None => Ok(()),
            Search::In(source) => self.find(source, folder, &name).await,
            Search::IfPermitted => match self.find(location, folder, &name).await {
                Err(error) if error.failure().cause == FailureCause::Denied => Ok(()),
                searched => searched,
            },
        };
        if !Location::is_bucket(location.place()) {
            // A file that stays does no harm.
            let _ = bucket.delete(&name).await;
        }
        searched
    }

    async fn find(&mut self, source: &Location, folder: &Path, name: &str) -> Result<(), BucketError> {
        let bucket = Bucket::open(source, folder, Retries::Few)?.without_snapshots();
        let (names, error) = bucket.list(&|listed| listed.ends_with(name)).await;
        if let Some(listed) = names.first() {
            self.found = bucket.read(listed).await?.as_deref() == Some(CONTENT);
        }
        if !self.found && error.is_none() {
            self.add(&format!("it accepted {name}, but {} does not return that; check both addresses", source.place()));
        }
        error.map_or(Ok(()), Err)
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let result = match self.found {
            true => "written, listed and read back",
            false if self.problems.is_empty() => {
                "written. These credentials may not read; to check that, too, name the destination and add --read-from"
            }
            false => "written",
        };
        let result = self.written.then(|| format!("{}: {result}", printable(&self.destination)));
        result
            .into_iter()
            .chain(self.problems.iter().map(|problem| format!("WARNING: {problem}")))
            .chain(self.note.clone())
    }
}

impl Render for ProbeReport {
    fn text(&self, _: &View) -> String {
        Vec::from_iter(self.destinations.iter().flat_map(ProbedDestination::lines)).join("\n")
    }

    fn is_bad(&self) -> bool {
        self.destinations.iter().any(|probed| !probed.problems.is_empty())
    }
}
