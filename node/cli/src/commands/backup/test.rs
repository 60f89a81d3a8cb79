//! `keymesh backup test`: tests a restore without any effect on the mesh.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::backup::contents::Item;
use keymesh_admin::backup::file::BackupReader;
use keymesh_admin::backup::test::{begin, evaluate};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::backup::BackupReport;
use keymesh_admin::session::env::Env;
use keymesh_admin::warning::WarningKind;
use keymesh_client::system::random_bytes;
use keymesh_server::runtime::new_data::NewData;

use super::restore::fill;
use crate::input::holder;
use crate::node_error::failed;
use crate::output::Output;

/// A test of a backup, or the holders' answers.
#[derive(Debug, Args)]
pub struct Test {
    /// Test this backup
    #[arg(value_name = "FILE", required_unless_present = "answers")]
    file: Option<PathBuf>,
    /// Open it with the holder's key in this file, or - for standard input [default: ask for the written key]
    #[arg(long, value_name = "FILE", conflicts_with = "answers")]
    holder: Option<PathBuf>,
    /// Evaluate these answers of the recovery holders
    #[arg(long, value_name = "ANSWER", num_args = 1.., conflicts_with = "file")]
    answers: Vec<PathBuf>,
    /// The file with the request for the recovery holders; requests for further roots are next to it, as in test-2.request
    #[arg(long, value_name = "FILE", default_value = "test.request")]
    request: PathBuf,
}

pub fn run(env: &Env, test: &Test) -> Result<Output, AdminError> {
    match &test.file {
        Some(file) => {
            let report = begin(env, &test.request, |examine| {
                let secret = holder::read_secret(test.holder.as_deref())?;
                let mut backup = BackupReader::open(file, &secret)?;
                restore_temporarily(env, test, file, &mut backup, examine)
            });
            Ok(Output::summary(&report?))
        }
        None => Ok(Output::summary(&evaluate(env, &test.request, &test.answers)?)),
    }
}

/// Restores a backup as for a new node, reads the data back, and deletes it.
fn restore_temporarily(
    env: &Env,
    test: &Test,
    file: &Path,
    backup: &mut BackupReader,
    examine: impl FnMut(&Item<'_>),
) -> Result<BackupReport, AdminError> {
    let name = format!("restore-test-{}", data_encoding::HEXLOWER.encode(&random_bytes::<8>()));
    let dir = test.request.with_file_name(name);
    fs::create_dir(&dir).map_err(|source| AdminError::file(&dir, "create", source))?;
    let data = dir.join("data");
    let restored = fill(&data, file, backup, env.now(), examine).and_then(|(report, _)| {
        let statements = NewData::read_back(&data, report.mesh).map_err(failed)?;
        let expected: usize = report.documents.iter().map(|document| document.statements).sum();
        if statements == expected {
            return Ok(report);
        }
        Err(AdminError::file(
            &data,
            "read back",
            std::io::Error::other(format!("{statements} of {expected} statements")),
        ))
    });
    if let Err(error) = fs::remove_dir_all(&dir) {
        env.warn(
            WarningKind::File,
            format_args!("delete {}, which contains the restored data: {error}", dir.display()),
        );
    }
    restored
}
