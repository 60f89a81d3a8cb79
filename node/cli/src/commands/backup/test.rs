//! `keymesh backup test`: tests a restore without any effect on the mesh.
//!
//! The first call restores the backup into a temporary directory, as for a new node, and reads it back. Then it writes a
//! request for the recovery holders in the backup, with a key that was made for this test. The second call evaluates their
//! answers. Both sign nothing and need no node, so an abandoned test cannot affect the mesh.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_client::system::random_bytes;
use keymesh_mesh::recovery::HolderTask;
use keymesh_mesh::state::Document;
use keymesh_server::runtime::new_data::NewData;

use super::restore::fill;
use crate::backup::file::BackupReader;
use crate::commands::root::drill::new_request;
use crate::error::CliError;
use crate::report::backup::BackupReport;
use crate::report::restore_test::{HolderTest, NextSigners, RestoreTest, TestRequest};
use crate::session::env::Env;
use crate::session::holder;
use crate::session::holder_exchange::{invalid, other_task, read_answered_request, read_answers, write};
use crate::session::holder_set_lookup;
use crate::text::output::{Output, path_text};
use crate::text::view::Detail;
use crate::text::words::holder_names;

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
    /// The file with the request for the recovery holders
    #[arg(long, value_name = "FILE", default_value = "test.request")]
    request: PathBuf,
}

pub fn run(env: &Env, test: &Test) -> Result<Output, CliError> {
    match &test.file {
        Some(file) => begin(env, test, file),
        None => evaluate(env, test),
    }
}

fn begin(env: &Env, test: &Test, file: &Path) -> Result<Output, CliError> {
    if test.request.exists() {
        let path = test.request.display();
        return Err(CliError::usage(format!("{path} exists already"))
            .hint("evaluate the answers to it, delete it, or choose another file with --request"));
    }
    let secret = holder::read_secret(test.holder.as_deref())?;
    let mut backup = BackupReader::open(file, &secret)?;
    let (mut signers, mut tenants) = (Vec::new(), Vec::new());
    let backup = restore_temporarily(env, test, file, &mut backup, |document| {
        signers.push(NextSigners::of(document));
        tenants.extend(can_be_tested(document).then(|| document.clone()));
    })?;
    let request = match choose(env, &tenants)? {
        Some(tenant) => Some(request(test, tenant)?),
        None => None,
    };
    let tested = request.as_ref().map(|request: &TestRequest| request.tenant.clone());
    let names = tenants.iter().filter_map(|document| Some(document.tenant()?.name.clone()));
    let untested = names.filter(|name| Some(name) != tested.as_ref()).collect();
    Ok(Output::of(&RestoreTest { backup, signers, request, untested }, Detail::Summary))
}

/// Returns true if a tenant has recovery holders for a root in use.
fn can_be_tested(document: &Document) -> bool {
    document.tenant().is_some_and(|tenant| tenant.newest_recovery_sets().next().is_some())
}

/// Restores a backup as for a new node, reads the data back, and deletes it.
fn restore_temporarily(
    env: &Env,
    test: &Test,
    file: &Path,
    backup: &mut BackupReader,
    examine: impl FnMut(&Document),
) -> Result<BackupReport, CliError> {
    let name = format!("restore-test-{}", data_encoding::HEXLOWER.encode(&random_bytes::<8>()));
    let dir = test.request.with_file_name(name);
    fs::create_dir(&dir).map_err(|source| CliError::file(&dir, "create", source))?;
    let data = dir.join("data");
    let restored = fill(&data, file, backup, env.now(), examine).and_then(|(report, _)| {
        let statements = NewData::read_back(&data, report.mesh)?;
        let expected: usize = report.documents.iter().map(|document| document.statements).sum();
        if statements == expected {
            return Ok(report);
        }
        Err(CliError::file(&data, "read back", std::io::Error::other(format!("{statements} of {expected} statements"))))
    });
    if let Err(error) = fs::remove_dir_all(&dir) {
        env.progress(format_args!("WARNING: delete {}, which contains the restored data: {error}", dir.display()));
    }
    restored
}

/// Returns the tenant whose recovery holders are tested: the one in the flag or context, or the only one with holders.
fn choose<'t>(env: &Env, tenants: &'t [Document]) -> Result<Option<&'t Document>, CliError> {
    let named = env.tenant_flag();
    let wanted = env.tenant_offline(None).ok().flatten();
    let is_wanted = |document: &&Document| {
        let name = document.tenant().map(|tenant| tenant.name.as_str());
        wanted.is_some_and(|wanted| document.id() == wanted.into()) || (named.is_some() && name == named)
    };
    match (tenants.iter().find(is_wanted), named, tenants) {
        (Some(tenant), ..) | (None, None, [tenant]) => Ok(Some(tenant)),
        (None, Some(named), _) => {
            Err(CliError::usage(format!("the backup contains no tenant {named} with recovery holders")))
        }
        (None, None, _) => Ok(None),
    }
}

/// Writes the request for the recovery holders of a tenant.
fn request(test: &Test, document: &Document) -> Result<TestRequest, CliError> {
    let Some(tenant) = document.tenant() else { unreachable!("only tenants are chosen") };
    let (set, named) = holder_set_lookup::find(tenant, None)?;
    write(&test.request, &new_request(document, set, &BTreeSet::new())?, false)?;
    Ok(TestRequest {
        tenant: tenant.name.clone(),
        holders: holder_names(&named.holders),
        threshold: named.holders.threshold,
        file: path_text(&test.request),
    })
}

fn evaluate(env: &Env, test: &Test) -> Result<Output, CliError> {
    let path = &test.request;
    let request = read_answered_request(path)?;
    if !matches!(request.task, HolderTask::Drill { .. }) {
        return Err(other_task(path, "a test"));
    }
    let result = request.evaluate_drill(&read_answers(&test.answers)?).map_err(|error| invalid(path, &error))?;
    let report = HolderTest::of(&request, &result);
    if report.passed {
        for file in test.answers.iter().chain([path]) {
            if let Err(error) = fs::remove_file(file) {
                env.progress(format_args!("cannot delete {}: {error}", file.display()));
            }
        }
    }
    Ok(Output::of(&report, Detail::Summary))
}
