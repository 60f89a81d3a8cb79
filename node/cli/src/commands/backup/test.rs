//! `keymesh backup test`: tests a restore without any effect on the mesh.
//!
//! The first call restores the backup into a temporary directory, as for a new node, and reads it back. It computes each tenant's
//! state after the restore with the fold. For each root that keys need in this state, it writes a request for the recovery holders,
//! with a key that was made for this test. The second call evaluates their answers. Both use no real key and need no node, so an
//! abandoned test cannot affect the mesh.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::backup::contents::Item;
use keymesh_admin::backup::file::BackupReader;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::backup::BackupReport;
use keymesh_admin::report::recovery_sets::unrecoverable_roots;
use keymesh_admin::report::restore_test::{HolderTest, NextSigners, RestoreTest, TestRequest};
use keymesh_admin::root::drill::new_request;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::holder_exchange::{
    REQUEST_BYTES, invalid, other_task, read, read_answered_request, read_answers, write,
};
use keymesh_admin::text::format::path_text;
use keymesh_admin::text::view::Detail;
use keymesh_admin::text::words::holder_names;
use keymesh_client::system::random_bytes;
use keymesh_mesh::recovery::{HolderAnswer, HolderRequest, HolderTask};
use keymesh_mesh::state::Document;
use keymesh_server::runtime::new_data::NewData;
use serde::{Deserialize, Serialize};

use super::prospect::Prospect;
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

/// The place of a request in its test. Holders ignore it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct TestPart {
    /// The number of the request, from 1.
    number: usize,
    /// The number of all requests.
    requests: usize,
    /// False if the restore would lose something that no answer brings back.
    is_complete: bool,
}

/// A request with its part in a test. Requests of earlier versions have none.
#[derive(Debug, Serialize, Deserialize)]
struct TestFile<R> {
    #[serde(flatten)]
    request: R,
    test: Option<TestPart>,
}

/// The fields of a request that [`TestFile`] does not read.
#[derive(Debug, Deserialize)]
struct Unread {}

pub fn run(env: &Env, test: &Test) -> Result<Output, AdminError> {
    match &test.file {
        Some(file) => begin(env, test, file),
        None => evaluate(env, test),
    }
}

fn begin(env: &Env, test: &Test, file: &Path) -> Result<Output, AdminError> {
    if test.request.exists() {
        let path = test.request.display();
        return Err(AdminError::usage(format!("{path} exists already"))
            .hint("evaluate the answers to it, delete it, or choose another file with --request"));
    }
    let secret = holder::read_secret(test.holder.as_deref())?;
    let mut backup = BackupReader::open(file, &secret)?;
    let (mut signers, mut prospects) = (Vec::new(), Vec::<Prospect>::new());
    let mut backup = restore_temporarily(env, test, file, &mut backup, |item| match item {
        Item::Document(document) => {
            signers.push(NextSigners::of(document));
            prospects.extend(Prospect::of(document, env.now()));
        }
        Item::Ciphertext { hash, .. } => prospects.iter_mut().for_each(|prospect| prospect.note_ciphertext(hash)),
    })?;
    for prospect in &prospects {
        let described = backup.documents.iter_mut().filter(|described| described.document == prospect.document.id());
        described.for_each(|described| described.unrecoverable = unrecoverable_roots(prospect.tenant()));
    }
    let tenants: Vec<&Prospect> = prospects.iter().filter(|prospect| can_be_tested(&prospect.document)).collect();
    let chosen = choose(env, &tenants)?;
    let mut requests = match chosen {
        Some(tenant) => requests(env, test, tenant, backup.complete)?.into_iter(),
        None => Vec::new().into_iter(),
    };
    let others = tenants.iter().filter(|other| chosen.is_none_or(|chosen| chosen.document.id() != other.document.id()));
    let report = RestoreTest {
        backup,
        signers,
        after_restore: prospects.iter().map(Prospect::report).collect(),
        request: requests.next(),
        further_requests: requests.collect(),
        untested: others.map(|other| other.tenant().name.clone()).collect(),
    };
    Ok(Output::of(&report, Detail::Summary))
}

/// Returns true if a tenant has recovery holders for a needed root.
fn can_be_tested(document: &Document) -> bool {
    document.tenant().is_some_and(|tenant| tenant.newest_recovery_sets().next().is_some())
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
        env.progress(format_args!("WARNING: delete {}, which contains the restored data: {error}", dir.display()));
    }
    restored
}

/// Returns the tenant whose recovery holders are tested: the one in the flag or context, or the only one with holders.
fn choose<'t>(env: &Env, tenants: &[&'t Prospect]) -> Result<Option<&'t Prospect>, AdminError> {
    let named = env.tenant_flag();
    let wanted = env.tenant_offline(None).ok().flatten();
    let is_wanted = |prospect: &&&Prospect| {
        let tenant = prospect.tenant();
        wanted == Some(tenant.tenant) || named == Some(tenant.name.as_str())
    };
    match (tenants.iter().find(is_wanted), named, tenants) {
        (Some(tenant), ..) | (None, None, [tenant]) => Ok(Some(*tenant)),
        (None, Some(named), _) => {
            Err(AdminError::usage(format!("the backup contains no tenant {named} with recovery holders")))
        }
        (None, None, _) => Ok(None),
    }
}

/// Writes a request for the newest recovery holders of each needed root, beginning with the roots in use.
fn requests(env: &Env, test: &Test, prospect: &Prospect, is_intact: bool) -> Result<Vec<TestRequest>, AdminError> {
    let tenant = prospect.tenant();
    let mut roots: Vec<_> = tenant.needed_roots().filter(|root| root.live).collect();
    roots.sort_by_key(|root| root.replaced_by.is_some());
    let sets = roots.into_iter().filter_map(|root| tenant.newest_recovery_set(&root.id));
    let all = sets.map(|(set, _)| new_request(env, &prospect.document, set, &BTreeSet::new()));
    let all: Vec<HolderRequest> = all.collect::<Result<_, _>>()?;
    let is_complete =
        is_intact && tenant.unrecoverable_roots().is_empty() && prospect.report().lost_machines.is_empty();
    let mut written = Vec::new();
    // The first request comes last, because it must not exist without the others.
    for (place, request) in all.iter().enumerate().rev() {
        let (number, requests) = (place + 1, all.len());
        let path = request_path(&test.request, number);
        write(&path, &TestFile { request, test: Some(TestPart { number, requests, is_complete }) }, number > 1)?;
        let (root, threshold) = (request.holders.root, request.holders.threshold);
        let (tenant, holders) = (tenant.name.clone(), holder_names(&request.holders));
        written.insert(0, TestRequest { tenant, root, holders, threshold, file: path_text(&path) });
    }
    Ok(written)
}

/// Returns the file of the request with this number.
fn request_path(first: &Path, number: usize) -> PathBuf {
    let stem = first.file_stem().unwrap_or_default().to_string_lossy();
    if number == 1 { first.to_owned() } else { first.with_file_name(format!("{stem}-{number}.request")) }
}

fn evaluate(env: &Env, test: &Test) -> Result<Output, AdminError> {
    let first = read_answered_request(&test.request)?;
    let file: TestFile<Unread> = read(&test.request, REQUEST_BYTES, "a request to recovery holders")?;
    let part = file.test.unwrap_or(TestPart { number: 1, requests: 1, is_complete: true });
    if part.number != 1 {
        return Err(AdminError::usage(format!("{} is only for one of several roots", test.request.display()))
            .hint("name the first request of the test with --request, and the answers to all of them"));
    }
    let mut requests = vec![(test.request.clone(), first)];
    for path in (2..=part.requests).map(|number| request_path(&test.request, number)) {
        requests.push((path.clone(), read_answered_request(&path)?));
    }
    let answers = read_answers(&test.answers)?;
    let mut roots = Vec::new();
    for (path, request) in &requests {
        if !matches!(request.task, HolderTask::Drill { .. }) {
            return Err(other_task(path, "a test"));
        }
        let is_for_another = |answer: &&HolderAnswer| {
            requests.iter().any(|(file, other)| file != path && other.hash() == answer.request)
        };
        let own: Vec<HolderAnswer> = answers.iter().filter(|answer| !is_for_another(answer)).cloned().collect();
        let result = request.evaluate_drill(&own).map_err(|error| invalid(path, &error))?;
        roots.push(HolderTest::of(request, path_text(path), &result));
    }
    let report = roots.remove(0).with(roots, part.is_complete);
    if report.passed {
        for file in test.answers.iter().chain(requests.iter().map(|(path, _)| path)) {
            if let Err(error) = fs::remove_file(file) {
                env.progress(format_args!("cannot delete {}: {error}", file.display()));
            }
        }
    }
    Ok(Output::of(&report, Detail::Summary))
}
