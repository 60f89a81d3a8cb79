//! The sources of `keymesh backup merge`, `prune` and `test`.

use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::backup::merge::{Choices, Source};
use keymesh_admin::backup::segments::Objects;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_client::holder::HolderSecret;
use keymesh_server::backup::bucket::{Bucket, Retries};
use keymesh_server::backup::location::Location;
use keymesh_server::disk::remains;
use keymesh_wire::backup::segment::is_list_name;
use keymesh_wire::ids::{StatementId, TenantId};
use tokio::runtime::{Builder, Runtime};

use crate::input::holder::read_secret;

/// The keys that open the sources, and the decisions about their content.
#[derive(Debug, Args)]
pub(crate) struct Reading {
    /// Open it with the holder's key in this file, or - for standard input; repeatable [default: ask for the written key]
    #[arg(long, value_name = "FILE")]
    holder: Vec<PathBuf>,
    /// Follow this block or restore if the sources continue in different ways; repeatable
    #[arg(long, value_name = "ID")]
    follow: Vec<StatementId>,
    /// Ignore the tenant with this id; repeatable
    #[arg(long, value_name = "ID")]
    without: Vec<TenantId>,
    /// Declare that this destination of continuous backups is lost, or `all` that are not read; repeatable
    #[arg(long, value_name = "DESTINATION")]
    lost: Vec<String>,
}

impl Reading {
    pub(crate) fn choices(&self) -> Choices {
        Choices {
            follow: self.follow.clone(),
            without: self.without.clone(),
            lost: self.lost.clone(),
            ..Choices::default()
        }
    }

    pub(crate) fn secrets(&self) -> Result<Vec<HolderSecret>, AdminError> {
        if self.holder.is_empty() {
            return Ok(vec![read_secret(None)?]);
        }
        self.holder.iter().map(|file| read_secret(Some(file))).collect()
    }
}

/// Finds out what kind of source a text names. This sends no request.
pub(crate) fn source(text: &Path) -> Result<Source, AdminError> {
    let is_bucket = text.to_str().is_some_and(Location::is_bucket);
    if !is_bucket && !text.metadata().map_err(|source| AdminError::file(text, "read", source))?.is_dir() {
        return Ok(Source::File(text.to_owned()));
    }
    Ok(match remains::data_directory(text) {
        Some(data) => Source::NodeDirectory(
            text.to_owned(),
            Box::new(move |take| remains::read(&data, take).map_err(|error| error.to_string())),
        ),
        None => Source::Segments(Box::new(open(text)?)),
    })
}

/// Opens a directory or a bucket to which nodes back up, without its snapshots and its lists of other destinations.
pub(crate) fn destination(text: &Path) -> Result<Box<dyn Objects>, AdminError> {
    let all = open(text)?;
    Ok(Box::new(Blocking { bucket: all.bucket.without_snapshots(), with_lists: false, ..all }))
}

fn open(text: &Path) -> Result<Blocking, AdminError> {
    let location = location(&text.to_string_lossy())?;
    let bucket = Bucket::open(&location, Path::new(""), Retries::Few);
    let bucket = bucket
        .map_err(|error| AdminError::new(ErrorKind::File, format!("cannot open {}: {error}", location.place())))?;
    Ok(Blocking { location, bucket, with_lists: true, runtime: runtime()? })
}

pub(crate) fn location(text: &str) -> Result<Location, AdminError> {
    text.parse().map_err(|expected| {
        // The rest can contain a secret by mistake.
        let scheme = text.split_once("://").map_or("", |(scheme, _)| scheme);
        AdminError::usage(format!("invalid source {scheme}://…: expected {expected}"))
            .hint("put it in quotes, because of the `&`")
    })
}

/// Starts the thread that serves connections to buckets.
pub fn runtime() -> Result<Runtime, AdminError> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.map_err(|error| AdminError::new(ErrorKind::DaemonThreads, format!("cannot start threads: {error}")))
}

/// A bucket for the library, which has no asynchronous runtime.
struct Blocking {
    location: Location,
    bucket: Bucket,
    with_lists: bool,
    runtime: Runtime,
}

impl Objects for Blocking {
    fn name(&self) -> String {
        self.location.place().to_owned()
    }

    fn list(&self, is_wanted: &(dyn Fn(&str) -> bool + Sync)) -> (Vec<String>, Option<String>) {
        let is_listed = |name: &str| is_wanted(name) && (self.with_lists || !is_list_name(name));
        let (names, error) = self.runtime.block_on(self.bucket.list(&is_listed));
        let doubt = self.location.doubt().filter(|_| names.is_empty());
        let problems: Vec<String> = error.iter().map(ToString::to_string).chain(doubt).collect();
        (names, (!problems.is_empty()).then(|| problems.join("; ")))
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        self.runtime.block_on(self.bucket.read(name)).map_err(|error| error.to_string())
    }

    fn delete(&self, name: &str) -> Result<(), String> {
        self.runtime.block_on(self.bucket.delete(name)).map_err(|error| error.to_string())
    }

    fn delete_all(&self, names: &[String]) -> (usize, Option<String>) {
        let (deleted, error) = self.runtime.block_on(self.bucket.delete_all(names));
        (deleted, error.map(|error| error.to_string()))
    }
}
