//! `keymesh backup test`: tests a restore without any effect on the mesh.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::backup::contents::Item;
use keymesh_admin::backup::file::BackupReader;
use keymesh_admin::backup::merge::{self, Merge, Source};
use keymesh_admin::backup::test::{begin, evaluate};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::backup::BackupReport;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::printable;
use keymesh_admin::text::view::{Detail, View};
use keymesh_admin::warning::WarningKind;
use keymesh_client::holder::HolderSecret;
use keymesh_client::system::random_bytes;
use keymesh_server::runtime::new_data::NewData;

use super::restore::fill;
use super::sources::{Reading, source};
use crate::node_error::failed;
use crate::output::Output;

/// A test of a backup, or the holders' answers.
#[derive(Debug, Args)]
pub(crate) struct Test {
    /// Test this backup file, or the union of these sources, as `keymesh backup merge` reads them
    #[arg(value_name = "SOURCE", required_unless_present = "answers")]
    sources: Vec<PathBuf>,
    #[command(flatten)]
    reading: Reading,
    /// Evaluate these answers of the recovery holders
    #[arg(long, value_name = "ANSWER", num_args = 1.., conflicts_with_all = ["sources", "holder", "follow", "without"])]
    answers: Vec<PathBuf>,
    /// The file with the request for the recovery holders; requests for further roots are next to it, as in test-2.request
    #[arg(long, value_name = "FILE", default_value = "test.request")]
    request: PathBuf,
}

pub fn run(env: &Env, test: &Test) -> Result<Output, AdminError> {
    if test.sources.is_empty() {
        return Ok(Output::summary(&evaluate(env, &test.request, &test.answers)?));
    }
    Ok(Output::summary(&begin(env, &test.request, |examine| restore_temporarily(env, test, examine))?))
}

/// Restores the sources in a temporary directory, and deletes it.
fn restore_temporarily(env: &Env, test: &Test, examine: impl FnMut(&Item<'_>)) -> Result<BackupReport, AdminError> {
    let sources = test.sources.iter().map(|text| source(text)).collect::<Result<_, _>>()?;
    let merge =
        Merge { sources, secrets: test.reading.secrets()?, choices: test.reading.choices(), ..Merge::default() };
    let name = format!("restore-test-{}", data_encoding::HEXLOWER.encode(&random_bytes::<8>()));
    let dir = test.request.with_file_name(name);
    fs::create_dir(&dir).map_err(|source| AdminError::file(&dir, "create", source))?;
    let restored = match merge.sources.as_slice() {
        [Source::File(file)] if merge.choices.without.is_empty() => restore(env, (file, &merge.secrets), &dir, examine),
        _ => merge::write(env, &merge, &dir.join("merged.backup")).and_then(|mut merged| {
            let problems: Vec<String> = merged.failures.drain(..).chain(merged.warnings.drain(..)).collect();
            env.progress(merged.sources_text(&View { width: None, detail: Detail::Summary }));
            problems.iter().for_each(|problem| env.warn(WarningKind::Damage, printable(problem)));
            let mut report = restore(env, (Path::new(&merged.backup.file), &merge.secrets), &dir, examine)?;
            (report.file, report.complete) =
                ("the merged backup".to_owned(), report.complete && merged.backup.complete);
            Ok(report)
        }),
    };
    if let Err(error) = fs::remove_dir_all(&dir) {
        env.warn(
            WarningKind::File,
            format_args!("delete {}, which contains the restored data: {error}", dir.display()),
        );
    }
    restored
}

/// Restores a backup as for a new node, and reads the data back.
fn restore(
    env: &Env,
    (file, secrets): (&Path, &[HolderSecret]),
    dir: &Path,
    examine: impl FnMut(&Item<'_>),
) -> Result<BackupReport, AdminError> {
    let data = dir.join("data");
    let (report, _) = fill(&data, file, &mut BackupReader::open_with_any(file, secrets)?, env.now(), examine)?;
    let statements = NewData::read_back(&data, report.mesh).map_err(failed)?;
    let expected: usize = report.documents.iter().map(|document| document.statements).sum();
    if statements == expected {
        return Ok(report);
    }
    Err(AdminError::file(&data, "read back", std::io::Error::other(format!("{statements} of {expected} statements"))))
}
