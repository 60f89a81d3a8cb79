//! Tests a restore without any effect on the mesh.
//!
//! The first call restores the backup into a temporary directory, as for a new node, and reads it back. It computes each tenant's
//! state after the restore with the fold. For each root that keys need in this state, it writes a request for the recovery holders,
//! with a key that was made for this test. The second call evaluates their answers. Both use no real key and need no node, so an
//! abandoned test cannot affect the mesh.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use keymesh_mesh::recovery::{HolderAnswer, HolderRequest, HolderTask};
use keymesh_mesh::state::Document;
use serde::{Deserialize, Serialize};

use super::prospect::Prospect;
use crate::backup::contents::Item;
use crate::error::AdminError;
use crate::report::backup::BackupReport;
use crate::report::recovery_sets::unrecoverable_roots;
use crate::report::restore_test::{HolderTest, NextSigners, RestoreTest, TestRequest};
use crate::root::drill::new_request;
use crate::session::env::Env;
use crate::session::holder_exchange::{
    REQUEST_BYTES, invalid, other_task, read, read_answered_request, read_answers, write,
};
use crate::text::format::path_text;
use crate::text::words::holder_names;
use crate::warning::WarningKind;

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

/// Begins a test, and writes its first request to the new file `first`. `restore` restores the backup temporarily, and passes each
/// object to its argument.
pub fn begin(
    env: &Env,
    first: &Path,
    restore: impl FnOnce(&mut dyn FnMut(&Item<'_>)) -> Result<BackupReport, AdminError>,
) -> Result<RestoreTest, AdminError> {
    if first.exists() {
        let path = first.display();
        return Err(AdminError::usage(format!("{path} exists already"))
            .hint("evaluate the answers to it, delete it, or choose another file with --request"));
    }
    let (mut signers, mut prospects) = (Vec::new(), Vec::<Prospect>::new());
    let mut backup = restore(&mut |item| match item {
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
        Some(tenant) => requests(env, first, tenant, backup.complete)?.into_iter(),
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
    Ok(report)
}

/// Returns true if a tenant has recovery holders for a needed root.
fn can_be_tested(document: &Document) -> bool {
    document.tenant().is_some_and(|tenant| tenant.newest_recovery_sets().next().is_some())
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
fn requests(env: &Env, first: &Path, prospect: &Prospect, is_intact: bool) -> Result<Vec<TestRequest>, AdminError> {
    let tenant = prospect.tenant();
    let mut roots: Vec<_> = tenant.needed_roots().filter(|root| root.live).collect();
    roots.sort_by_key(|root| root.replaced_by.is_some());
    let sets = roots.into_iter().filter_map(|root| tenant.newest_recovery_set(&root.id));
    let all = sets.map(|(set, _)| new_request(env, &prospect.document, set, &BTreeSet::new()));
    let all: Vec<HolderRequest> = all.collect::<Result<_, _>>()?;
    let is_complete = is_intact && unrecoverable_roots(tenant).is_empty() && prospect.report().lost_machines.is_empty();
    let mut written = Vec::new();
    // The first request comes last, because it must not exist without the others.
    for (place, request) in all.iter().enumerate().rev() {
        let (number, requests) = (place + 1, all.len());
        let path = request_path(first, number);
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

/// Evaluates the answers in `files` to the requests of a test, and deletes all of them if it passed.
pub fn evaluate(env: &Env, first: &Path, files: &[PathBuf]) -> Result<HolderTest, AdminError> {
    let request = read_answered_request(first)?;
    let file: TestFile<Unread> = read(first, REQUEST_BYTES, "a request to recovery holders")?;
    let part = file.test.unwrap_or(TestPart { number: 1, requests: 1, is_complete: true });
    if part.number != 1 {
        return Err(AdminError::usage(format!("{} is only for one of several roots", first.display()))
            .hint("name the first request of the test with --request, and the answers to all of them"));
    }
    let mut requests = vec![(first.to_owned(), request)];
    for path in (2..=part.requests).map(|number| request_path(first, number)) {
        requests.push((path.clone(), read_answered_request(&path)?));
    }
    let answers = read_answers(files)?;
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
        for file in files.iter().chain(requests.iter().map(|(path, _)| path)) {
            if let Err(error) = fs::remove_file(file) {
                env.warn(WarningKind::File, format_args!("cannot delete {}: {error}", file.display()));
            }
        }
    }
    Ok(report)
}
