//! Finds what has happened in a tenant and its mesh since the last look.
//!
//! Guarantees:
//!
//! - Proposals, decisions and revocations follow from statements that are verified here, and merged from all nodes that answer. So
//!   a reader that was away misses none, and one node can neither invent nor hide one. A [doubted](known_admins) history gives none.
//! - Machines and conditions are those of the inbox and of the status. They have no history, so only a reader that looks sees them.
//! - What cannot be read is a condition itself, and ends no other condition.

pub mod journal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::Severity;
use keymesh_advisor::news::{self, Change, Told};
use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::proposal::summary::describe;
use keymesh_mesh::state::Document;
use keymesh_wire::ids::{DocumentId, StatementId, TenantId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use self::journal::Journal;
use crate::error::AdminError;
use crate::inbox::Inbox;
use crate::report::status::MeshStatus;
use crate::report::status::conditions::ConditionReport;
use crate::session::author::{with_departed, with_former};
use crate::session::change_set::name_of;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::{known_admins, saved};
use crate::status;
use crate::text::format::{list_words, printable, to_json};
use crate::text::names::Names;
use crate::text::words::machine;

/// The code of the condition under which events may be late.
const UNREAD: &str = "unread";
/// The codes of conditions that would only repeat the events about proposals.
const ABOUT_PROPOSALS: [&str; 2] = ["proposals", "mesh-proposals"];
/// Maximum length of each text that users or nodes influence, in bytes.
const MAX_TEXT: usize = 600;
/// Maximum number of machines, and of conditions, that are followed at a time.
const MAX_PRESENT: usize = 2_000;

/// The kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The first event of a journal. Earlier ones are unknown.
    Start,
    Waiting,
    WaitingEnded,
    Condition,
    ConditionEnded,
    #[serde(untagged)]
    Change(news::Event),
}

/// Something that has happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its number in the journal, from 1 and without gaps.
    pub sequence: u64,
    /// The time at which it was noticed.
    pub time: WallTime,
    pub event: Kind,
    /// The mesh, tenant or node that it is about.
    pub place: String,
    /// A description in one line. Its wording can change.
    pub text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<Condition>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub code: String,
    pub severity: String,
}

impl Event {
    /// Creates an event, to which the journal gives its number and time.
    fn new(event: Kind, place: &str, text: String) -> Self {
        let (sequence, time, change, machine, condition) = Default::default();
        Self { sequence, time, event, place: line(place), text, change, machine, condition }
    }

    fn of_change(document: &Document, names: &Names, (event, change): (news::Event, Change)) -> Self {
        let (what, author) = (line(&describe(document, &change.statement, names)), line(&names.name(&change.author)));
        let text = match event {
            news::Event::Proposal => {
                let support = Proposal::find(document, &change.statement).map(|proposal| proposal.support);
                let support = support.map(|one| format!("; {} of {} agreed", one.persons.len(), one.required));
                format!("{author} proposes: {what}{}; see keymesh inbox", support.unwrap_or_default())
            }
            news::Event::Decision | news::Event::Revocation => {
                let signers = [vec![author], names.sorted(&change.endorsed_by)].concat();
                format!("{} decided: {what}", line(&list_words(&signers)))
            }
            news::Event::Void => format!("withdrawn, overtaken or without the right, by {author}: {what}"),
        };
        Self { change: Some(change), ..Self::new(Kind::Change(event), &name_of(document), text) }
    }

    fn of_condition(report: &ConditionReport) -> Self {
        let text = keymesh_advisor::conditions::joined(&line(&report.what), &line(&report.remedy));
        let condition = Condition { code: line(&report.code), severity: line(&report.severity) };
        Self { condition: Some(condition), ..Self::new(Kind::Condition, &report.subject, text) }
    }

    /// Returns true if a person should look at it soon.
    pub fn is_warning(&self) -> bool {
        match self.event {
            Kind::Change(event) => event == news::Event::Revocation,
            Kind::Condition => self.condition.as_ref().is_some_and(|one| one.severity != Severity::Info.name()),
            Kind::Start | Kind::Waiting | Kind::WaitingEnded | Kind::ConditionEnded => false,
        }
    }
}

/// Makes one short and printable line of a text.
fn line(text: &str) -> String {
    let text = printable(&Vec::from_iter(text.split_whitespace()).join(" "));
    if text.len() <= MAX_TEXT { text } else { format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT)]) }
}

/// Machines or conditions, each under a key that stays the same while it lasts.
type Present = BTreeMap<String, Event>;

/// Returns a condition with its key. The key ignores counts and times, but not names such as `n2`.
fn keyed(report: &ConditionReport) -> (String, Event) {
    let what = line(&report.what);
    let words = what.split(' ').filter(|word| !word.trim_start_matches('(').starts_with(|c: char| c.is_ascii_digit()));
    let words = Vec::from_iter(words.map(|word| word.trim_end_matches('s'))).join(" ");
    (line(&format!("{} {} {}", report.code, report.severity, report.subject)) + &words, Event::of_condition(report))
}

/// Looks at one tenant and its mesh again and again, and adds the events to a journal.
#[derive(Debug)]
pub struct Watcher {
    pub journal: Journal,
    tenant: TenantId,
    /// The tenant in events.
    place: String,
    /// The newest statements that each node showed before the tenant was last read without any problem.
    heads: Option<Vec<(String, DocumentId, Vec<StatementId>)>>,
    /// The problems with reading in this round.
    problems: Vec<ConditionReport>,
    /// The keys of the conditions in the last round.
    last_round: Option<BTreeSet<String>>,
}

impl Watcher {
    pub fn new(env: &Env, tenant: TenantId, journal: Journal) -> Self {
        let name = env.context.tenants.iter().find_map(|(name, id)| (*id == tenant).then(|| name.clone()));
        let place = format!("tenant {}", name.unwrap_or_else(|| tenant.to_string()));
        Self { journal, tenant, place, heads: None, problems: Vec::new(), last_round: None }
    }

    /// Begins a round with the proposals, decisions and revocations. A new journal gets the waiting proposals, and what was signed
    /// after `since`.
    ///
    /// # Errors
    /// If a new journal cannot begin. Later failures become conditions.
    pub fn read_changes(&mut self, env: &mut Env, since: Option<WallTime>) -> Result<(), AdminError> {
        env.begin_round();
        self.problems.clear();
        match self.add_changes(env, since) {
            Err(error) if self.journal.is_new() => return Err(error),
            Err(error) => self.note_unread("proposals, decisions and revocations", &error),
            Ok(()) => {}
        }
        for warning in env.warnings() {
            let code = to_json(&warning.kind).as_str().unwrap_or(UNREAD).to_owned();
            self.note_problem(code, warning.message, String::new());
        }
        Ok(())
    }

    fn add_changes(&mut self, env: &mut Env, since: Option<WallTime>) -> Result<(), AdminError> {
        learn_nodes(env)?;
        let (env, mesh) = (&*env, env.mesh()?);
        // A large tenant takes long to read. A node that has a new statement shows other heads.
        let statuses = connect::statuses(env, &env.doors(), mesh).into_iter().filter_map(|(door, status)| {
            Some(status.ok()?.documents.into_iter().map(move |held| (door.name.clone(), held.document, held.heads)))
        });
        let tenant = DocumentId::from(self.tenant);
        let heads = Vec::from_iter(statuses.flatten().filter(|(_, document, _)| *document == tenant));
        let is_unchanged = self.heads.take().is_some_and(|last| last == heads && !last.is_empty());
        let mut documents = Vec::new();
        let read = (!is_unchanged).then(|| {
            let read = connect::tenant_document(env, Some(&self.tenant.to_string()), NodeSelection::All)?;
            known_admins::ensure_undoubted(env, &self.tenant).map(|()| read.held)
        });
        let of_mesh = env.mesh_document()?;
        let operators = with_departed(Names::of_mesh(of_mesh.mesh()), env);
        documents.push((&of_mesh.document, operators));
        match &read {
            Some(Ok(held)) => {
                self.place = name_of(&held.document);
                documents.push((&held.document, with_former(principal_names(env, held.tenant()), &held.document)));
            }
            Some(Err(error)) if self.journal.is_new() => return Err(error.clone()),
            Some(Err(_)) | None => {}
        }
        if self.journal.is_new() {
            let text = format!("keymesh now watches this tenant and {}", line(&name_of(&of_mesh.document)));
            self.journal.add(Event::new(Kind::Start, &self.place, text), env.now());
        }
        for (document, names) in documents {
            self.add_news((document, &names), since, env.now());
        }
        // A node can show its heads, and then fail to return the document.
        let has_all = read.transpose()?.is_none_or(|held| held.doors.len() >= heads.len());
        self.heads = (has_all && env.warnings().is_empty() && !self.journal.is_full()).then_some(heads);
        Ok(())
    }

    fn add_news(&mut self, (document, names): (&Document, &Names), since: Option<WallTime>, now: WallTime) {
        let known = self.journal.state.told.remove(&document.id());
        let (is_first, mut told): (bool, Told) = (known.is_none(), known.unwrap_or_default());
        for index in 0..document.graph().len() {
            let signed = || document.graph().entries()[index].statement.time();
            let is_history = is_first && since.is_none_or(|since| signed() < since);
            if !is_history && self.journal.is_full() {
                continue;
            }
            let news =
                told.examine(document, index).filter(|(event, _)| !is_history || *event == news::Event::Proposal);
            if let Some(news) = news {
                self.journal.add(Event::of_change(document, names, news), now);
            }
        }
        self.journal.state.told.insert(document.id(), told);
    }

    /// Continues the round with the machines that wait for a key or for a decision about a disk.
    pub fn read_machines(&mut self, env: &Env) {
        let inbox = match Inbox::machines(env) {
            Ok(inbox) => inbox,
            Err(error) => return self.note_unread("waiting machines", &error),
        };
        let event = |instance: &str, text: String| Event {
            machine: Some(line(instance)),
            ..Event::new(Kind::Waiting, &self.place, format!("{}; see keymesh inbox", line(&text)))
        };
        let for_keys = inbox.machines.iter().map(|one| {
            (format!("{} {}", one.request.agent, one.request.key), event(&one.request.facts.instance, one.describe()))
        });
        let for_disks = inbox.disks.iter().map(|one| {
            (format!("{} {}", one.agent, to_json(&one.wants)), event(&one.machine.instance, one.describe()))
        });
        let mut present: Present = for_keys.chain(for_disks).collect();
        let doubt = if inbox.unread.is_empty() { "" } else { ", as far as the nodes answer" };
        let mut known = std::mem::take(&mut self.journal.state.machines);
        for (_, old) in
            known.extract_if(.., |key, _| present.remove(key).is_none() && !self.journal.is_full()).collect::<Vec<_>>()
        {
            let text = format!("{} no longer waits{doubt}", machine(old.machine.as_deref().unwrap_or_default()));
            self.journal.add(Event { event: Kind::WaitingEnded, text, ..old }, env.now());
        }
        self.begin_all(&mut known, present, env.now());
        self.journal.state.machines = known;
    }

    /// Ends the round with the conditions.
    pub fn read_conditions(&mut self, env: &Env) {
        let status = status::read(env, None).inspect_err(|error| self.note_unread("conditions", error));
        self.add_conditions(status.as_ref().ok().map(|status| &status.mesh), env.now());
    }

    /// Adds the conditions that have begun or ended. Two rounds have to agree, because nodes differ briefly after each change.
    fn add_conditions(&mut self, status: Option<&MeshStatus>, now: WallTime) {
        let reports = status.iter().flat_map(|status| &status.conditions).chain(&self.problems);
        let mut present: Present = reports.filter(|one| !ABOUT_PROPOSALS.contains(&&*one.code)).map(keyed).collect();
        let last = self.last_round.replace(present.keys().cloned().collect());
        present.retain(|key, _| last.as_ref().is_none_or(|last| last.contains(key)));
        let lasts = |key: &String| [&self.last_round, &last].into_iter().flatten().any(|keys| keys.contains(key));
        let is_checked = |old: &Event| {
            let is_silent = |name: &String| old.place == *name || old.place.ends_with(&format!(" from {name}"));
            status.is_some_and(|status| {
                let mut silent = status.nodes.iter().filter(|node| !node.is_up());
                status.name.is_some() && status.unread.is_empty() && !silent.any(|node| is_silent(&node.name))
            })
        };
        let mut known = std::mem::take(&mut self.journal.state.conditions);
        present.retain(|key, _| !known.contains_key(key));
        let is_same = |one: &Event, other: &Event| {
            one.place == other.place
                && one.condition.as_ref().map(|it| &it.code) == other.condition.as_ref().map(|it| &it.code)
        };
        let is_full = self.journal.is_full();
        let gone = Vec::from_iter(known.extract_if(.., |key, old| !is_full && !lasts(key) && is_checked(old)));
        for (_, old) in gone {
            // A condition with other details has changed, and not ended.
            if !present.values().chain(known.values()).any(|new| is_same(new, &old)) {
                self.journal
                    .add(Event { event: Kind::ConditionEnded, text: format!("ended: {}", old.text), ..old }, now);
            }
        }
        self.begin_all(&mut known, present, now);
        self.journal.state.conditions = known;
    }

    fn begin_all(&mut self, known: &mut Present, new: Present, now: WallTime) {
        for (key, event) in new {
            if self.journal.is_full() || known.len() >= MAX_PRESENT {
                return;
            }
            self.journal.add(event.clone(), now);
            known.insert(key, event);
        }
    }

    fn note_unread(&mut self, what: &str, error: &AdminError) {
        // The key of a condition has its text but not its remedy, so other errors for the same cause are no news.
        self.note_problem(UNREAD.to_owned(), format!("keymesh watch cannot read the {what}"), error.to_string());
    }

    fn note_problem(&mut self, code: String, what: String, remedy: String) {
        let (severity, subject) = (Severity::Warning.name().to_owned(), self.place.clone());
        self.problems.push(ConditionReport { code, severity, subject, what, remedy });
    }

    /// Returns true if a part of this round could not be read.
    pub fn has_gaps(&self) -> bool {
        self.problems.iter().any(|problem| problem.code == UNREAD)
    }
}

/// Adds new members of the mesh to the context, so that a service outlives the nodes with which it began.
fn learn_nodes(env: &mut Env) -> Result<(), AdminError> {
    let is_known = |node| env.has_node_flag() || env.context.nodes.iter().any(|known| known.node == node);
    let cards = env.mesh_document()?.mesh().nodes.values().filter(|card| card.is_reachable() && !is_known(card.node));
    let new = Vec::from_iter(cards.cloned());
    new.iter().for_each(|card| saved::remember_card(env, card));
    if !new.is_empty() {
        // A context on a read-only file system has to work.
        let _ = env.save();
    }
    Ok(())
}
