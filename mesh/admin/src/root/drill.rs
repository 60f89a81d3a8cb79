//! Shows that recovery holders can use their shares.
//!
//! The first call writes a request with a capsule that was sealed only for this drill. The second one evaluates the
//! holders' answers, records the result in the tenant, and deletes the files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_entries::custody::custody_proof;
use keymesh_mesh::recovery::{DrillResult, HolderRequest, HolderTask, choose_deals};
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, DrillPassed, HolderSet};
use keymesh_wire::ids::StatementId;
use keymesh_wire::printable::shell_word;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::report::recovery_sets::AnswerReport;
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::holder_exchange::{DrillFile, invalid, other_task, read_answered_request, read_answers, write};
use crate::session::holder_set_lookup;
use crate::session::names::principal_names;
use crate::text::Render;
use crate::text::format::{list_words, path_text};
use crate::text::view::View;
use crate::text::words::{holder_name, holder_names};
use crate::warning::WarningKind;

/// Time in which the custodians deal to holders who were just named.
const DEALING_TIME: Millis = Millis::seconds(30);

/// Writes a request for the holders to the new file `path`. `set` is their id, unless they are the newest ones.
pub fn request(env: &Env, path: &Path, set: Option<&str>) -> Result<DrillRequest, AdminError> {
    if path.exists() {
        let path = path.display();
        return Err(AdminError::usage(format!("{path} exists already"))
            .hint("evaluate the answers to it, delete it, or choose another file with --request"));
    }
    let file = first_request(env, set)?;
    write(path, &file, false)?;
    let request = file.request;
    let report = DrillRequest {
        set: request.set,
        holders: holder_names(&request.holders),
        threshold: request.holders.threshold,
        request: path_text(path),
    };
    Ok(report)
}

/// Creates a request for the holders. If they were just named, waits until the custodians have dealt to them.
fn first_request(env: &Env, set: Option<&str>) -> Result<DrillFile, AdminError> {
    loop {
        let held = connect::tenant_document(env, None, NodeSelection::All)?.held;
        let (id, known) = holder_set_lookup::find(held.tenant(), set)?;
        match new_request(env, &held.document, id, &BTreeSet::new()) {
            Err(_) if env.now().distance(known.named) < DEALING_TIME => env.platform.sleep(Duration::from_millis(200)),
            result => return result.map(|request| DrillFile { request, admins: custody_proof(&held.document) }),
        }
    }
}

/// Creates a request for the holders of a set, without the deals that are known to be false.
pub(crate) fn new_request(
    env: &Env,
    document: &Document,
    set: &StatementId,
    false_deals: &BTreeSet<StatementId>,
) -> Result<HolderRequest, AdminError> {
    let (tenant, set) = holder_set_lookup::by_id(document, set)?;
    let committees = tenant.roots.get(&set.1.holders.root).map_or(0, |root| root.committees.len());
    let may_use = |deal: &StatementId| !false_deals.contains(deal);
    let deals = (0u8..).take(committees).map(|place| choose_deals(document, tenant.mesh, set, place, may_use));
    let deals = deals.collect::<Result<Vec<_>, _>>();
    let deals = deals.map_err(|error| AdminError::usage(error).hint("try again once its custodians are running"))?;
    if tenant.editions_without_backup(&set.1.holders.root, set.0).next().is_some() {
        return Err(AdminError::usage(
            "these holders lack shares for keys that are protected against quantum computers",
        )
        .hint("custodians give them only to the newest holders; see `keymesh tenant post-quantum`"));
    }
    let request = HolderRequest::drill(tenant.mesh, tenant, set, deals, false_deals, &mut env.platform.rng());
    request.map_err(AdminError::usage)
}

/// Evaluates the answers to the request at `path`.
pub fn evaluate(env: &Env, path: &Path, answers: &[PathBuf]) -> Result<Plan, AdminError> {
    let request = read_answered_request(path)?;
    let HolderTask::Drill { false_deals: known_false, .. } = &request.task else {
        return Err(other_task(path, "a drill"));
    };
    let result = request.evaluate_drill(&read_answers(answers)?).map_err(|error| invalid(path, &error))?;
    let mut changes = ChangeSet::on_named_tenant(env, Some(&request.tenant.to_string()))?;
    let mut report = DrillReport::of(&request.holders, request.set, &result);
    let (path, answers) = (path.to_owned(), answers.to_vec());
    if !result.false_deals.is_empty() {
        let names = principal_names(env, changes.held.tenant());
        let document = &changes.held.document;
        let authors = result.false_deals.iter().filter_map(|deal| document.graph().get(deal));
        let authors: BTreeSet<_> = authors.map(|statement| statement.author()).collect();
        report.dishonest_custodians = names.list(&authors);
        let false_deals = known_false.union(&result.false_deals).copied().collect();
        let request = new_request(env, document, &request.set, &false_deals)?;
        return Ok(Draft::with(DrillFile { request, admins: custody_proof(document) }).then(move |env, file| {
            write(&path, &file, true)?;
            report.new_request = Some(path_text(&path));
            answers.iter().for_each(|answer| remove(env, answer));
            Ok(report.outcome(SentReport::default()))
        }));
    }
    if !result.opened {
        return Ok(Plan::done(report.outcome(SentReport::default())));
    }
    let holders = result.passed.iter().copied().collect();
    let deals = request.committees.iter().flat_map(|dealt| dealt.statements.clone()).collect();
    changes.add(env, &Body::PassDrill(DrillPassed { set: request.set, holders, deals }))?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |env, sent| {
        answers.iter().chain([&path]).for_each(|file| remove(env, file));
        report.outcome(sent.report())
    }))
}

/// Deletes a file of the drill.
fn remove(env: &Env, file: &Path) {
    if let Err(error) = fs::remove_file(file) {
        env.warn(WarningKind::File, format!("cannot delete {}: {error}", file.display()));
    }
}

/// The result of `keymesh root drill` without answers.
#[derive(Debug, Serialize)]
pub struct DrillRequest {
    set: StatementId,
    holders: Vec<String>,
    threshold: u8,
    /// The file for the holders.
    request: String,
}

impl Render for DrillRequest {
    fn text(&self, _: &View) -> String {
        let Self { holders, threshold, request, .. } = self;
        format!(
            "{request} is ready. Let at least {threshold} of {} answer it, offline:\n  keymesh holder open {word}\nThen \
             evaluate the answers:\n  keymesh root drill ANSWER ... --request {word}",
            list_words(holders),
            word = shell_word(request)
        )
    }
}

/// What `keymesh root drill` with answers adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct DrillReport {
    set: StatementId,
    passed: bool,
    answers: Vec<AnswerReport>,
    /// Holders who have not answered.
    not_tested: Vec<String>,
    threshold: u8,
    /// Custodians that dealt false values, according to proofs in the answers.
    dishonest_custodians: Vec<String>,
    /// The file with a new request, without the deals of these custodians.
    new_request: Option<String>,
}

impl DrillReport {
    fn of(holders: &HolderSet, set: StatementId, result: &DrillResult) -> Self {
        let passed = result.passed.iter().map(|index| AnswerReport::of(holders, *index, None));
        let wrong = result.wrong.iter().map(|(index, why)| AnswerReport::of(holders, *index, Some(*why)));
        let answers: Vec<AnswerReport> = passed.chain(wrong).collect();
        let all = (1u8..).zip(&holders.holders).map(|(index, _)| holder_name(holders, index));
        Self {
            set,
            passed: result.opened && result.false_deals.is_empty(),
            not_tested: all.filter(|name| answers.iter().all(|answer| answer.holder != *name)).collect(),
            answers,
            threshold: holders.threshold,
            dishonest_custodians: Vec::new(),
            new_request: None,
        }
    }

    fn outcome(&self, sent: SentReport) -> ChangeOutcome {
        let who = list_words(&self.dishonest_custodians);
        let failed = |why| format!("DRILL FAILED: {why}");
        let (outcome, next) = match &self.new_request {
            _ if self.passed => {
                let untested = format!("  not tested: {}", list_words(&self.not_tested));
                let outcome = ChangeOutcome::new(sent, "drill passed: the holders can recover the root");
                (outcome, (!self.not_tested.is_empty()).then_some(untested))
            }
            Some(request) => {
                let next = format!(
                    "{request} is a new request without these values; let the holders answer it. Replace {who}: keymesh \
                     root reshare"
                );
                let why = format!("{who} dealt false values to recovery holders");
                (ChangeOutcome::with_own_status(sent, failed(why)), Some(next))
            }
            None => {
                let next = "Run the command again with all answers, once there are enough".to_owned();
                let why = format!("it needs {} correct answers", self.threshold);
                (ChangeOutcome::with_own_status(sent, failed(why)), Some(next))
            }
        };
        let answers = self.answers.iter().map(|answer| format!("  {}", answer.describe()));
        outcome.lines(answers).lines(next).facts(self).bad_if(!self.passed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use keymesh_mesh::recovery::WrongAnswer;
    use keymesh_wire::body::Holder;
    use keymesh_wire::ids::RootId;

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    fn holders() -> HolderSet {
        let holder =
            |name: &str| Holder { name: name.into(), sealing: [1; 32], key: Vec::new(), hybrid: None, card: None };
        HolderSet {
            root: RootId::from_bytes([2; 32]),
            threshold: 2,
            holders: ["dan", "eve", "fay"].map(holder).to_vec(),
        }
    }

    #[test]
    fn drills() {
        let set = StatementId::from_bytes([6; 32]);
        let request =
            DrillRequest { set, holders: holder_names(&holders()), threshold: 2, request: "drill.request".into() };
        assert_matches("root-drill-request", &request);

        let result = DrillResult { passed: BTreeSet::from([1, 3]), opened: true, ..DrillResult::default() };
        let sent = sent("pass-drill", StatementStatus::Effective);
        assert_matches("root-drill-passed", &DrillReport::of(&holders(), set, &result).outcome(sent));

        let wrong = BTreeMap::from([(2, WrongAnswer::Invalid)]);
        let result = DrillResult { passed: BTreeSet::from([1]), wrong, ..DrillResult::default() };
        let failed = DrillReport::of(&holders(), set, &result);
        assert_matches("root-drill-failed", &failed.outcome(SentReport::default()));

        let false_deals = BTreeSet::from([StatementId::from_bytes([5; 32])]);
        let result = DrillResult { passed: BTreeSet::from([1]), false_deals, ..DrillResult::default() };
        let report = DrillReport {
            dishonest_custodians: vec!["n3".into()],
            new_request: Some("drill.request".into()),
            ..DrillReport::of(&holders(), set, &result)
        };
        assert_matches("root-drill-false-deal", &report.outcome(SentReport::default()));
    }
}
