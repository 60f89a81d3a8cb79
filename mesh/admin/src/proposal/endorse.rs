//! Endorses proposals.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::proposal::GatheredDetails;
use keymesh_advisor::proposal::fate::{Closed, Fate, Fates, Outdated, contradicts, is_too_late};
use keymesh_advisor::proposal::summary::describe;
use keymesh_advisor::trust_basis::trust_bases;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use super::{in_part, not_pending, with_source};
use crate::client::gateways;
use crate::error::{AdminError, ErrorKind};
use crate::node::remove;
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::outcome::{PROVISIONAL, SentReport, StatementStatus};
use crate::report::pending::{PendingProposal, lost_right_words};
use crate::root::replace;
use crate::session::change_set::{BaseState, ChangeSet, SubmitReport, name_of, status_of};
use crate::session::connect::NodeSelection;
use crate::session::denial_journal::replay;
use crate::session::env::Env;
use crate::session::names::{self, is_called, principal_names};
use crate::session::outdated_proposal::refusal;
use crate::session::partial_tenant::excerpts::{self, VerifiedProposal};
use crate::session::places::Places;
use crate::session::{abandoned_restores, generation, level_gate};
use crate::tenant::displace::ensure_endorsable;
use crate::tenant::retire;
use crate::text::Render;
use crate::text::format::printable;
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::view::View;
use crate::warning::WarningKind;
use crate::{disk, impact, lift, upgrade};

/// A proposal to endorse, with the details that were shown.
type Endorsed = (StatementId, Map<String, Value>);

/// Endorses proposals, given by unique prefixes of their ids, and sends the endorsements to every node. Refuses a proposal if its
/// author has lost the right to it, unless `by` names that author. Leaves out outdated and refused ones, and fails if no other remains.
pub fn endorse(env: &Env, texts: &[String], by: Option<&str>) -> Result<Plan<EndorsementReport>, AdminError> {
    endorse_in_documents(env, texts, by, &[])
}

fn endorse_in_documents(
    env: &Env,
    texts: &[String],
    by: Option<&str>,
    seen: &[&PendingProposal],
) -> Result<Plan<EndorsementReport>, AdminError> {
    let me = env.signer()?.principal();
    let places = Places::read(env)?;
    let targets = targets(&places, texts, &me)?;
    let (mesh, mut acts, mut warnings) = (places.mesh().clone(), Vec::new(), BTreeMap::new());
    let mut rises = BTreeMap::new();
    for place in places.read {
        let chosen = place.proposals().map(|one| one.support).filter(|pending| targets.contains(&pending.statement));
        chosen.into_iter().try_for_each(|chosen| ensure_intended(chosen, place.admins(), &place.names, by, &me))?;
        let waiting = place.proposals().map(|one| one.support).filter(|pending| !pending.persons.contains(&me));
        // A decision that too few current admins support can be endorsed, too, although it is in effect.
        let weak = trust_bases(&place.held.document).into_iter();
        let weak = weak.filter(|weak| weak.can_gain() && !weak.present.contains(&me)).map(|weak| weak.statement);
        let all = waiting.map(|pending| pending.statement).chain(weak);
        let mut mine: Vec<StatementId> = all.filter(|id| targets.contains(id)).collect();
        mine.sort_by_cached_key(|id| turn(place.document(), id));
        if mine.is_empty() {
            continue;
        }
        let (document, fates) = (place.document(), Fates::of(place.document()));
        let show = |id: &StatementId| {
            let body = document.graph().get(id).and_then(CheckedStatement::body);
            let mut details =
                with_source(GatheredDetails::among(&fates, id, Some(&mesh), &place.names).finish_at(env.now()), body);
            details.lines.extend(body.and_then(impact::permanent_effect).map(str::to_owned));
            if let Some(level) = upgrade::rise_of(document, id) {
                rises.insert(*id, (level, place.names.clone()));
            }
            warnings.insert(*id, std::mem::take(&mut details.warnings));
            announce(env, seen, id, &name_of(document), &describe(document, id, &place.names), &details.lines.texts());
            (*id, details.json)
        };
        let mine: Vec<Endorsed> = mine.iter().map(show).collect();
        acts.push((ChangeSet::on(place.held, place.doors, env.signer()?), mine));
    }
    let (mut losses, mut notes, mut refusals) = (Vec::new(), Vec::new(), BTreeMap::new());
    let mut premature = BTreeSet::new();
    for (changes, mine) in &mut acts {
        let (releases, ids) = (impact::Releases::default(), mine.iter().map(|(id, _)| *id).collect::<Vec<_>>());
        // Removals are judged together, because each changes what the others leave.
        if let Err(error) = remove::ensure_endorsable(env, &changes.held, &ids) {
            let is_removal = |id: &&StatementId| {
                matches!(changes.held.find(id).and_then(CheckedStatement::body), Some(Body::RemoveNode(_)))
            };
            let error = match ids.iter().filter(is_removal).count() {
                1 => error,
                _ => error.hint("this is the result of all these removals together; some may be possible one by one"),
            };
            refusals.extend(ids.iter().filter(is_removal).map(|id| (*id, not_endorsed(id, error.clone()))));
        }
        notes.extend(disk::checks(env, &changes.held.document, changes.doors(), &ids));
        for remaining in lift::remaining(&changes.held.document, &ids) {
            env.warn(WarningKind::LimitedEffect, remaining);
        }
        for (target, _) in mine.iter() {
            // The earlier endorsements of this command count, too.
            if let Some((proposal, outdated)) =
                changes.held.find(target).zip(why_refused(&changes.held.document, target, env.now()))
            {
                refusals.insert(
                    *target,
                    refusal(proposal, outdated, changes.held.document.tenant().map(|tenant| &tenant.name)),
                );
                continue;
            }
            let (document, body) = (&changes.held.document, changes.held.find(target).and_then(CheckedStatement::body));
            let guards = ensure_endorsable(env, document, target)
                .and_then(|()| ensure_not_abandoned(document, target))
                .and_then(|()| body.map_or(Ok(()), |body| retire::ensure_endorsable(document, body)))
                .and_then(|()| body.map_or(Ok(()), |body| level_gate::ensure_stoppable(document, target, body)));
            refusals.extend(guards.err().map(|error| (*target, not_endorsed(target, error))));
            if refusals.contains_key(target) {
                continue;
            }
            losses.extend(body.into_iter().flat_map(|body| impact::of_permanent_with(env, changes, body, &releases)));
            for warning in warnings[target].iter().filter(|warning| warning.needs_consent()) {
                notes.push(printable(&format!("WARNING: {}: {warning}", short(target))));
            }
            let unneeded = match body {
                Some(Body::AddClient(new)) => Some(gateways::unneeded(changes.held.tenant(), new)),
                _ => None,
            };
            if let Some((level, names)) = rises.get(target) {
                notes.extend(upgrade::endorse_with_marks(env, changes, *level, names)?);
            }
            if replace::is_premature(&changes.held.document, target) {
                premature.insert(*target);
                continue;
            }
            changes.add(env, &Body::Endorse(*target))?;
            unneeded.map_or(Ok(()), |roles| gateways::remove_if_agreed(env, changes, target, roles))?;
        }
        mine.retain(|(id, _)| !refusals.contains_key(id));
    }
    acts.retain(|(_, mine)| !mine.is_empty());
    if acts.is_empty()
        && let Some((_, first)) = refusals.pop_first()
    {
        return Err(refusals.values().fold(first, AdminError::hint));
    }
    notes.extend(refusals.values().map(|error| format!("WARNING: {error}")));
    let refused = refusals.into_keys().collect();
    let planned: Vec<PlannedChange> = acts.iter().flat_map(|(changes, _)| PlannedChange::all(env, changes)).collect();
    Ok(Draft::with(acts).changes(planned).warn([losses, notes.clone()].concat()).then(move |env, acts| {
        let mut report = EndorsementReport { notes, refused, ..EndorsementReport::default() };
        for (changes, mut mine) in acts {
            // The first nodes of a new mesh learn of each other only from this command.
            let is_mesh = changes.held.document.mesh().is_some();
            let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
            let resume = |held| ChangeSet::on(held, doors.clone(), signer.clone());
            let mut sent =
                if is_mesh { changes.send_everything(env)? } else { changes.send(env, NodeSelection::All)? };
            for (id, _) in &mine {
                if premature.contains(id) {
                    // An earlier replacement of this command was not endorsed yet when the plan was made.
                    if let Some((proposal, outdated)) =
                        sent.held.find(id).zip(why_refused(&sent.held.document, id, env.now()))
                    {
                        let error = refusal(proposal, outdated, sent.held.document.tenant().map(|tenant| &tenant.name));
                        report.notes.push(format!("WARNING: {error}"));
                        report.refused.push(*id);
                        continue;
                    }
                    sent = replace::endorse_when_ready(env, resume(sent.held), *id)?;
                }
                let document = &sent.held.document;
                if let Some(root) = replace::new_root_of(document, id).filter(|_| document.is_in_effect(id)) {
                    generation::open_missing(env, resume(sent.held.clone()), Some(root))?;
                }
            }
            mine.retain(|(id, _)| !report.refused.contains(id));
            let mut place = PlaceEndorsements::of(name_of(&sent.held.document), &sent, mine);
            for one in place.endorsed.iter_mut().filter(|one| one.effective) {
                if let Some((level, names)) = rises.get(&one.statement)
                    && upgrade::raised_level(env, &mut sent.held, *level) < *level
                {
                    (one.effective, one.status, report.has_failed_rise) = (false, StatementStatus::Agreed, true);
                    report.notes.extend(upgrade::not_raised(env, &sent.held.document, names));
                }
            }
            report.places.push(place);
        }
        Ok(report)
    }))
}

/// Names the proposal in the error of a guard.
fn not_endorsed(id: &StatementId, error: AdminError) -> AdminError {
    AdminError { message: format!("{} was not endorsed: {}", short(id), error.message), ..error }
}

/// Orders the endorsements of one command.
///
/// Changes come first, because a single rival would close them. A correction comes after what it corrects, and a rise after its marks.
/// A destruction comes after the assignments and loans that outdate it.
pub(super) fn turn(document: &Document, id: &StatementId) -> impl Ord + use<> {
    let body = document.graph().get(id).and_then(CheckedStatement::body);
    let destroys = matches!(body, Some(Body::SetKeyState(_)));
    (upgrade::rise_of(document, id), destroys, document.steps_of(id).is_empty(), document.graph().index(id))
}

/// Like [`endorse`], for proposals that were just listed. For routine ones, it does not read the tenant's document.
pub fn endorse_listed(env: &Env, listed: &[&PendingProposal]) -> Result<Plan<EndorsementReport>, AdminError> {
    endorse_chosen(env, listed, &[])
}

/// Like [`endorse_listed`], after the user has read [`PendingProposal::describe`] for each. Shows only those that have changed.
#[doc(hidden)]
pub fn endorse_described(env: &Env, listed: &[&PendingProposal]) -> Result<Plan<EndorsementReport>, AdminError> {
    endorse_chosen(env, listed, listed)
}

fn endorse_chosen(
    env: &Env,
    listed: &[&PendingProposal],
    seen: &[&PendingProposal],
) -> Result<Plan<EndorsementReport>, AdminError> {
    let ids: Vec<String> = listed.iter().map(|proposal| proposal.statement.to_string()).collect();
    endorse_routine(env, listed, seen)?.map_or_else(|| endorse_in_documents(env, &ids, None, seen), Ok)
}

/// Returns `None` if the document is needed: to show what is lost, for the journal of denials, for the past of an admin, a fleet or an
/// owner, for a replaced policy, a reshare, a placement or a rise, or because a proposal or its author has changed since it was listed.
fn endorse_routine(
    env: &Env,
    listed: &[&PendingProposal],
    seen: &[&PendingProposal],
) -> Result<Option<Plan<EndorsementReport>>, AdminError> {
    let Some(PendingProposal { document, place, .. }) = listed.first() else { return Ok(None) };
    if *document == env.mesh()?.into() || listed.iter().any(|other| other.document != *document) {
        return Ok(None);
    }
    let (me, place) = (env.signer()?.principal(), place.clone());
    let plan = excerpts::attempt(env, Some(&TenantId::from(*document).to_string()), |mut part| {
        let undecided = part.undecided()?;
        let names = undecided.with_former(principal_names(env, part.tenant()));
        let mut shown = Vec::new();
        for PendingProposal { statement: id, .. } in listed {
            let is_routine = |one: &&VerifiedProposal| {
                one.statement.body().is_some_and(|body| {
                    !restores_admin(body)
                        && impact::permanent_effect(body).is_none()
                        && !replay::has_background(body)
                        && !matches!(
                            body,
                            Body::SetFleet(_)
                                | Body::SetOwner(_)
                                | Body::ReshareRoot(_)
                                | Body::PlaceNode(_)
                                | Body::AdoptLevel(_)
                        )
                }) && one.pending.lost_right(part.tenant().admins()).is_none()
                    && !one.pending.persons.contains(&me)
                    && one.order.later.is_empty()
            };
            let proposal = undecided.lacking().find(|one| one.pending.statement == *id).filter(is_routine);
            let described = in_part(env, &mut part, proposal.ok_or_else(excerpts::insufficient)?, &names)?;
            shown.push(described.ok_or_else(excerpts::insufficient)?);
        }
        part.fix_parents(&me)?;
        let (mut changes, mut mine) = (ChangeSet::on_part(env, part)?, Vec::new());
        for PendingProposal { statement, what, lines, details, .. } in shown {
            announce(env, seen, &statement, &place, &what, &lines);
            changes.add(env, &Body::Endorse(statement))?;
            mine.push((statement, details));
        }
        Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| EndorsementReport {
            places: vec![PlaceEndorsements::of(place, &sent, mine)],
            ..EndorsementReport::default()
        }))
    });
    plan.transpose()
}

/// Returns true for proposals that can give a removed or suspended admin the rights again.
fn restores_admin(body: &Body) -> bool {
    matches!(body, Body::AddAdmin(_) | Body::LiftSuspension(_))
}

/// Returns the reason not to endorse a proposal. Of the decisions in effect, only a reshare that lost its epoch has one.
fn why_refused(document: &Document, id: &StatementId, now: WallTime) -> Option<Outdated> {
    match (Fate::of(document, id), document.graph().get(id)?.body()?) {
        (Fate::Overridden, Body::ReshareRoot(_)) => Some(Outdated::Overtaken),
        // Below level 7, that depends on the clock.
        (Fate::Lacks { .. }, lift) if is_too_late(document, lift, now) => Some(Outdated::TooLate),
        (fate, _) => fate.outdated(),
    }
}

/// Leaves out the steps of changes that the user has endorsed, or names, too. A script may endorse all entries of `pending --json`.
fn without_covered_steps(places: &Places, texts: &[String], me: &PrincipalId) -> Vec<String> {
    let named: BTreeSet<StatementId> = texts.iter().filter_map(|text| text.parse().ok()).collect();
    let mut covered = BTreeSet::new();
    for place in &places.read {
        let changes = place
            .proposals()
            .map(|one| one.support)
            .filter(|one| one.persons.contains(me) || named.contains(&one.statement));
        covered.extend(changes.flat_map(|one| place.document().steps_of(&one.statement)).map(CheckedStatement::id));
    }
    texts.iter().filter(|text| !text.parse::<StatementId>().is_ok_and(|id| covered.contains(&id))).cloned().collect()
}

/// Returns an error for a proposal that is left from an abandoned restore.
fn ensure_not_abandoned(document: &Document, id: &StatementId) -> Result<(), AdminError> {
    if !abandoned_restores::proposals(document).contains(id) {
        return Ok(());
    }
    Err(AdminError::usage("it belongs to an abandoned restore, and its nodes may not exist any more")
        .hint(format!("let its author run: keymesh pending withdraw {}", short(id))))
}

/// Shows a proposal that is about to be endorsed, before an SSH agent asks for confirmation, unless the user has `seen` all of it.
fn announce(env: &Env, seen: &[&PendingProposal], id: &StatementId, place: &str, what: &str, details: &[String]) {
    let is_same = |one: &&PendingProposal| {
        let lines = one.lines.iter().map(String::as_str).chain(one.irreversible);
        one.statement == *id && one.place == place && one.what == what && lines.eq(details.iter().map(String::as_str))
    };
    if seen.iter().any(is_same) {
        return;
    }
    let lines: String = details.iter().map(|line| format!("\n    {line}")).collect();
    env.progress(format_args!("{id}\n  {place}: {what}{lines}"));
}

/// Returns an error if the author of a proposal could not make it any more, unless the user named the author with `by`.
/// Suspended admins can only endorse removals, and those are often proposed by others who were suspended with them.
fn ensure_intended(
    proposal: &Pending,
    admins: &BTreeMap<PrincipalId, Admin>,
    names: &Names,
    by: Option<&str>,
    me: &PrincipalId,
) -> Result<(), AdminError> {
    let author = proposal.author;
    let is_named = by.is_some_and(|by| is_called(by, &names.name(&author), &author));
    let is_suspended = admins.get(me).is_some_and(|admin| admin.suspended);
    let Some(lost) = proposal.lost_right(admins).filter(|_| !is_named && !is_suspended) else { return Ok(()) };
    let (id, why) = (short(&proposal.statement), lost_right_words(&names.with_id(&author), lost));
    Err(AdminError::usage(format!("{id} was not endorsed: {why}")).hint(format!(
        "to approve it in spite of this: keymesh approve {} --by {}",
        proposal.statement,
        short(&author)
    )))
}

/// Finds the proposals that the user named.
pub(crate) fn targets(
    places: &Places,
    texts: &[String],
    me: &PrincipalId,
) -> Result<BTreeSet<StatementId>, AdminError> {
    let all = &places.read;
    let waiting: BTreeSet<StatementId> = all.iter().flat_map(|place| place.proposals().map(|one| one.id())).collect();
    let everything = all.iter().flat_map(|place| place.held.document.graph().ids()).collect();
    let is_settled = |id: &StatementId| all.iter().any(|place| is_settled(&place.held.document, id));
    let body = |id: &StatementId| all.iter().find_map(|place| place.held.document.graph().get(id)?.body());
    // Equal changes are listed under one id.
    let listed_as =
        |id: &StatementId| all.iter().map(|place| place.held.document.listed_as(id)).find(|first| first != id);
    let find = |text: &String| match names::statement(text, &waiting) {
        // Other admins were faster, so the proposal is already in effect.
        Err(AdminError { kind: ErrorKind::NotFound, .. }) => match names::statement(text, &everything) {
            Ok(statement) if matches!(body(&statement), Some(Body::Halt(_))) => {
                let what = "is a halt; to support it, run the same `keymesh halt` command as its author";
                Err(not_pending(statement, what))
            }
            Ok(id) if is_settled(&id) => Ok(id),
            Ok(id) => listed_as(&id).ok_or_else(|| not_pending(id, &why_not_pending(places, &id))),
            Err(error) if error.kind == ErrorKind::NotFound => Err(places.gaps().iter().fold(error, AdminError::hint)),
            Err(error) => Err(error),
        },
        found => found,
    };
    let mut named = without_covered_steps(places, texts, me).iter().map(find).collect::<Result<BTreeSet<_>, _>>()?;
    // A replacement shows its new root, and has no effect without it.
    let roots = all.iter().flat_map(|place| named.iter().filter_map(|id| replace::new_root_of(place.document(), id)));
    named.extend(Vec::from_iter(roots.map(StatementId::from).filter(|root| waiting.contains(root))));
    Ok(named)
}

/// Explains why a known statement cannot be endorsed.
fn why_not_pending(places: &Places, id: &StatementId) -> String {
    let document = places.read.iter().map(|place| place.document()).find(|document| document.graph().contains(id));
    match document.map(|document| (document.change_with(id), Fate::of(document, id))) {
        Some((Some(change), _)) => format!("is a step of change {}, which admins endorse as a whole", short(&change)),
        Some((None, Fate::Closed(why))) => format!("is not a pending proposal; its change {why}"),
        _ => "is not a pending proposal".to_owned(),
    }
}

fn is_settled(document: &Document, id: &StatementId) -> bool {
    document.graph().contains(id) && status_of(document, id) == StatementStatus::Effective
}

/// The result of `keymesh endorse`.
#[derive(Debug, Default)]
pub struct EndorsementReport {
    places: Vec<PlaceEndorsements>,
    /// Warnings that a proposal may do something else than it says. Scripts see them only here.
    notes: Vec<String>,
    /// The outdated and refused proposals, which were not endorsed.
    refused: Vec<StatementId>,
    /// True if enough admins agreed on a rise, but the level has not risen.
    has_failed_rise: bool,
}

/// Serialises the lists of all places as one. `accepted_by` is absent if there was nothing to endorse.
impl Serialize for EndorsementReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (places, sent) = (&self.places, self.places.iter().map(|place| &place.sent));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("endorsed", &places.iter().flat_map(|place| &place.endorsed).collect::<Vec<_>>())?;
        map.serialize_entry("statements", &sent.clone().flat_map(|sent| &sent.statements).collect::<Vec<_>>())?;
        if !places.is_empty() {
            map.serialize_entry("accepted_by", &sent.flat_map(|sent| &sent.accepted_by).collect::<Vec<_>>())?;
        }
        if !self.notes.is_empty() {
            map.serialize_entry("notes", &self.notes)?;
        }
        if !self.refused.is_empty() {
            map.serialize_entry("refused", &self.refused)?;
        }
        map.end()
    }
}

impl Render for EndorsementReport {
    fn is_bad(&self) -> bool {
        self.has_failed_rise
            || !self.refused.is_empty()
            || self.places.iter().flat_map(|place| &place.endorsed).any(|one| one.closed.is_some())
    }

    fn text(&self, _: &View) -> String {
        if self.places.is_empty() {
            return "nothing to do; you have endorsed all of these already, or enough others have".to_owned();
        }
        self.places
            .iter()
            .flat_map(PlaceEndorsements::lines)
            .chain(self.notes.iter().cloned())
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// The endorsements in one mesh or tenant.
#[derive(Debug)]
struct PlaceEndorsements {
    /// The name of the mesh or tenant.
    place: String,
    endorsed: Vec<EndorsedProposal>,
    sent: SentReport,
}

impl PlaceEndorsements {
    /// Reports the endorsements of `targets` that were sent to the mesh or tenant with the name `place`.
    fn of<G: BaseState>(place: String, sent: &SubmitReport<G>, targets: Vec<Endorsed>) -> Self {
        let endorsed = targets.into_iter().map(|(id, details)| {
            let proposal = sent.held.find(&id);
            let status = proposal.map_or(StatementStatus::Void, |proposal| sent.held.status(proposal));
            let fate = sent.held.whole_document().map(|document| Fate::of(document, &id));
            let is_contradicted =
                || proposal.and_then(CheckedStatement::body).is_some_and(|body| contradicts(sent.held.tenant(), body));
            let overridden = status == StatementStatus::Effective
                && fate.map_or_else(is_contradicted, |fate| fate == Fate::Overridden);
            EndorsedProposal {
                closed: match fate {
                    Some(Fate::Closed(why)) => Some(why),
                    Some(Fate::Outdated(Outdated::Expired)) => Some(Closed::Expired),
                    _ => None,
                },
                statement: id,
                kind: proposal.and_then(CheckedStatement::body).map_or("unknown", Body::kind),
                effective: status == StatementStatus::Effective && !overridden,
                provisional: proposal.is_some_and(|proposal| sent.held.is_provisional(proposal)),
                overridden,
                missing_endorsements: status.missing_endorsements(),
                details,
                status,
            }
        });
        Self { place, endorsed: endorsed.collect(), sent: sent.report() }
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let endorsed = self.endorsed.iter().map(
            |EndorsedProposal { statement, kind, status, provisional, overridden, closed, .. }| {
                let status = match (provisional, overridden) {
                    (true, _) => PROVISIONAL.to_owned(),
                    (_, true) => "agreed, but another decision overrides it".to_owned(),
                    _ => closed.map_or_else(|| status.describe(statement), |why| format!("no effect; it {why}")),
                };
                format!("endorsed {kind} {} in {}: {status}", short(statement), self.place)
            },
        );
        endorsed.chain(self.sent.unreached())
    }
}

/// A proposal that was endorsed.
#[derive(Debug, Serialize)]
struct EndorsedProposal {
    statement: StatementId,
    kind: &'static str,
    effective: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    provisional: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    overridden: bool,
    /// Set if it closed before the endorsement counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    closed: Option<Closed>,
    missing_endorsements: usize,
    /// The facts that it would change, by name.
    details: Map<String, Value>,
    #[serde(skip)]
    status: StatementStatus,
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::effects::Warning;
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::{KeyState, KeyStateChange, Person, Restore};
    use keymesh_wire::ids::{KeyId, KeyringId};

    use super::*;
    use crate::proposal::rival_tests::{self, change, decide, policy};
    use crate::session::connect::FetchedDocument;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    fn warnings(tenant: &TestDocument, id: &StatementId) -> Vec<Warning> {
        GatheredDetails::of(&tenant.document, id, None, &Names::default()).finish().warnings
    }

    #[test]
    fn proposals_of_former_admins_are_endorsed_only_on_purpose() {
        let [ann, bob, eve] = ["ann", "bob", "eve"].map(person);
        let admin = |person: &Person, suspended| (person.principal, Admin { person: person.clone(), suspended });
        let names = Names::default().with(eve.principal, eve.name.clone());
        let (statement, author) = (StatementId::from_bytes([5; 32]), eve.principal);
        let proposal = Pending { statement, kind: "grant", author, persons: Vec::new(), required: 2 };
        let check = |admins: &[(PrincipalId, Admin)], by, me: &Person| {
            let admins = admins.iter().cloned().collect();
            ensure_intended(&proposal, &admins, &names, by, &me.principal).map_err(|error| error.to_string())
        };
        let (without, suspended) = ([admin(&ann, false), admin(&bob, true)], [admin(&ann, false), admin(&eve, true)]);
        assert_eq!(check(&[admin(&ann, false), admin(&eve, false)], None, &ann), Ok(()));
        let id = author.to_string();
        for by in ["eve", &id] {
            assert_eq!(check(&without, Some(by), &ann), Ok(()));
        }
        assert!(check(&without, Some("bob"), &ann).is_err());
        assert_eq!(check(&without, None, &bob), Ok(()), "bob is suspended, too");
        let [removed, suspended] = [&without, &suspended].map(|admins| check(admins, None, &ann).expect_err("refused"));
        assert_snapshot!("proposals-of-former-admins", removed, suspended);
    }

    #[test]
    fn the_past_of_a_removed_admin_is_checked_before_an_addition() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let addition = Body::AddAdmin(person("cem"));
        let stale = tenant.sign("ann", &addition);
        let revenge = tenant.sign("cem", &Body::RemoveAdmin(person("bob").principal));
        let removal = tenant.sign("ann", &Body::RemoveAdmin(person("cem").principal));
        tenant.sign("bob", &Body::Endorse(removal));
        tenant.make_block();
        let fresh = tenant.sign("ann", &addition);
        assert_eq!([stale, fresh].map(|id| why_refused(&tenant.document, &id, WallTime(0)).is_none()), [false, true]);
        let warnings = warnings(&tenant, &fresh);
        assert!(
            matches!(&warnings[..], [Warning::SignatureRevives { proposal, .. }] if *proposal == revenge),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_destruction_from_before_a_restore_is_refused() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let (key, keyring) = (KeyId::from_bytes([2; 32]), KeyringId::from_bytes([3; 32]));
        let destruction =
            Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false });
        let (block, nodes) = (tenant.heads()[0], vec![key_of("n1").principal()]);
        let stale = tenant.sign("ann", &destruction);
        assert_eq!(warnings(&tenant, &stale), []);
        let restore = tenant.sign("ann", &Body::Restore(Restore { block, nodes, heads: None }));
        tenant.sign("bob", &Body::Endorse(restore));
        let fresh = tenant.sign("ann", &destruction);
        assert_eq!([stale, fresh].map(|id| why_refused(&tenant.document, &id, WallTime(0)).is_some()), [true, false]);
    }

    #[test]
    fn an_endorsement_that_crosses_another_decision_is_not_reported_as_effective() {
        let mut tenant = rival_tests::tenant();
        let (single, whole) = (tenant.sign("cem", &policy("permit")), change(&mut tenant, vec![policy("permit")]));
        decide(&mut tenant, &policy("forbid"));
        for (id, is_closed) in [(whole, true), (single, false)] {
            tenant.sign("bob", &Body::Endorse(id));
            tenant.make_block();
            let held = FetchedDocument::unread(tenant.document.clone());
            let sent = SubmitReport { statements: Vec::new(), delivery: Default::default(), unconfirmed: None, held };
            let places = vec![PlaceEndorsements::of(String::new(), &sent, vec![(id, Map::new())])];
            let report = EndorsementReport { places, ..EndorsementReport::default() };
            let EndorsedProposal { effective, overridden, .. } = report.places[0].endorsed[0];
            assert_eq!((effective, overridden, report.is_bad()), (false, !is_closed, is_closed));
        }
    }

    #[test]
    fn endorsements() {
        let place = |place: &str, status: StatementStatus| {
            let details = serde_json::json!({"person": "who_0b", "name": "bob"});
            let endorsed = EndorsedProposal {
                statement: StatementId::from_bytes([6; 32]),
                kind: "add-admin",
                effective: status == StatementStatus::Effective,
                provisional: false,
                overridden: false,
                closed: None,
                missing_endorsements: status.missing_endorsements(),
                details: details.as_object().expect("an object").clone(),
                status,
            };
            let sent = sent("endorse", StatementStatus::Effective);
            PlaceEndorsements { place: place.to_owned(), endorsed: vec![endorsed], sent }
        };
        let waits = StatementStatus::Waits { have: 2, required: 3 };
        let places = vec![place("mesh demo", StatementStatus::Effective), place("tenant acme", waits)];
        assert_matches("endorse", &EndorsementReport { places, ..EndorsementReport::default() });
        assert_matches("endorse-nothing", &EndorsementReport::default());
    }
}
