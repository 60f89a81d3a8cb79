//! `keymesh pending` and `keymesh endorse`: lists proposals that need endorsements, endorses and withdraws them.

mod withdraw;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use keymesh_admin::approval;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::impact;
use keymesh_admin::proposal::{self, Endorsed, EndorsementReport, PlaceEndorsements};
use keymesh_admin::report::outcome::StatementStatus;
use keymesh_admin::report::pending::{PendingList, lost_right_words};
use keymesh_admin::report::proposal::details;
use keymesh_admin::report::proposal::summary::describe;
use keymesh_admin::session::change_set::{ChangeSet, name_of, status_of};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names::{self, is_called};
use keymesh_admin::session::places::Places;
use keymesh_admin::text::ids::short;
use keymesh_admin::text::names::Names;
use keymesh_admin::text::view::Detail;
use keymesh_advisor::trust_basis::trust_bases;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};

use crate::input::confirm::Consent;
use crate::output::Output;

/// List pending proposals.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  keymesh pending\n  keymesh pending --tenant acme")]
pub struct Proposals {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Withdraw your own proposal, or your endorsement, before it takes effect
    #[command(after_help = "\
Example:
  keymesh pending withdraw stm_51f0a2c4 --as ann.key

Others can still endorse a proposal from which you withdraw only your endorsement.")]
    Withdraw {
        /// Proposal or endorsement, by id or by a unique start of it
        #[arg(value_name = "STATEMENT")]
        statement: String,
    },
}

/// Lists the proposals, or runs the subcommand.
pub fn run(env: &Env, proposals: &Proposals) -> Result<Output, AdminError> {
    match &proposals.command {
        Some(Command::Withdraw { statement }) => withdraw::run(env, statement),
        None => list(env),
    }
}

/// Lists the pending proposals with everything that each would change.
fn list(env: &Env) -> Result<Output, AdminError> {
    let mut places = Places::read(env)?;
    let mut proposals = Vec::new();
    for place in &places.read {
        proposals.extend(place.pending().iter().map(|pending| proposal::in_place(place, pending, places.mesh())));
    }
    // Without a key, only the mesh's document was read, so an empty list would be misleading.
    if let Some(error) = places.no_key.take_if(|_| proposals.is_empty()) {
        return Err(error);
    }
    let mut output = Output::of(&PendingList { pending: proposals, unread: places.gaps() }, Detail::Summary);
    if places.read.iter().filter_map(|place| place.document().tenant()).any(approval::is_required) {
        output.text.push_str("\nmachines that wait for approval are not proposals; see `keymesh inbox`");
    }
    Ok(output)
}

/// Endorses proposals, given by unique prefixes of their ids, and sends the endorsements to every node. Refuses those whose
/// authors could not make them any more, except those of the person `by`.
pub fn endorse(env: &Env, texts: &[String], by: Option<&str>, consent: Consent) -> Result<Output, AdminError> {
    let me = env.signer()?.principal();
    let places = Places::read(env)?;
    let targets = targets(&places, texts)?;
    let mesh = places.mesh().clone();
    let (mut acts, mut report) = (Vec::new(), EndorsementReport::default());
    for place in places.read {
        let chosen = place.pending().iter().filter(|pending| targets.contains(&pending.statement));
        chosen.into_iter().try_for_each(|chosen| ensure_intended(chosen, place.admins(), &place.names, by, &me))?;
        let waiting = place.pending().iter().filter(|pending| !pending.persons.contains(&me));
        // A decision that too few current admins support can be endorsed, too, although it is in effect.
        let weak = trust_bases(&place.held.document).into_iter();
        let weak = weak.filter(|weak| weak.can_gain() && !weak.present.contains(&me)).map(|weak| weak.statement);
        let all = waiting.map(|pending| pending.statement).chain(weak);
        let mine: Vec<StatementId> = all.filter(|id| targets.contains(id)).collect();
        if mine.is_empty() {
            continue;
        }
        // Show what is signed before an SSH agent asks for confirmation.
        let document = &place.held.document;
        let show = |id: &StatementId| {
            let details = details(document, id, Some(&mesh), &place.names);
            proposal::announce(env, id, &name_of(document), &describe(document, id, &place.names), &details.lines);
            (*id, details.json)
        };
        let mine: Vec<Endorsed> = mine.iter().map(show).collect();
        acts.push((ChangeSet::on(place.held, place.doors, env.signer()?), mine));
    }
    let bodies = |(changes, mine): &(ChangeSet, Vec<Endorsed>)| -> Vec<Body> {
        mine.iter().filter_map(|(id, _)| changes.held.document.graph().get(id)?.body().cloned()).collect()
    };
    if acts.iter().flat_map(bodies).any(|body| impact::permanent_effect(&body).is_some()) {
        let lost = |act: &(ChangeSet, Vec<Endorsed>)| -> Vec<String> {
            bodies(act).iter().flat_map(|body| impact::of_permanent(env, &act.0, body)).collect()
        };
        consent.ask(env, || acts.iter().flat_map(lost).collect())?;
    }
    for (changes, mine) in &mut acts {
        for (target, _) in mine {
            keymesh_admin::tenant::displace::ensure_endorsable(env, &changes.held.document, target)?;
            changes.add(env, &Body::Endorse(*target))?;
        }
    }
    for (changes, mine) in acts {
        // The first nodes of a new mesh learn of each other only from this command.
        let is_mesh = changes.held.document.mesh().is_some();
        let sent = if is_mesh { changes.send_everything(env)? } else { changes.send(env, NodeSelection::All)? };
        report.places.push(PlaceEndorsements::of(name_of(&sent.held.document), &sent, mine));
    }
    Ok(Output::of(&report, Detail::Summary))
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
    Err(AdminError::usage(format!("{id} was not endorsed: {why}"))
        .hint(format!("to endorse it in spite of this: keymesh endorse {id} --by {}", short(&author))))
}

/// Finds the proposals that the user named.
fn targets(places: &Places, texts: &[String]) -> Result<BTreeSet<StatementId>, AdminError> {
    let all = &places.read;
    let waiting = all.iter().flat_map(|place| place.pending().iter().map(|pending| pending.statement)).collect();
    let everything = all.iter().flat_map(|place| place.held.document.graph().ids()).collect();
    let is_settled = |id: &StatementId| all.iter().any(|place| is_settled(&place.held.document, id));
    let body = |id: &StatementId| all.iter().find_map(|place| place.held.document.graph().get(id)?.body());
    let find = |text: &String| match names::statement(text, &waiting) {
        // Other admins were faster, so the proposal is already in effect.
        Err(AdminError { kind: ErrorKind::NotFound, .. }) => match names::statement(text, &everything) {
            Ok(statement) if matches!(body(&statement), Some(Body::Halt(_))) => {
                let what = "is a halt; to support it, run the same `keymesh halt` command as its author";
                Err(not_pending(statement, what))
            }
            Ok(id) if is_settled(&id) => Ok(id),
            Ok(statement) => Err(not_pending(statement, "is not a pending proposal")),
            Err(error) if error.kind == ErrorKind::NotFound => Err(places.gaps().iter().fold(error, AdminError::hint)),
            Err(error) => Err(error),
        },
        found => found,
    };
    texts.iter().map(find).collect()
}

/// Returns the error for a statement that cannot be endorsed or withdrawn. `why` is a predicate.
fn not_pending(statement: StatementId, why: &str) -> AdminError {
    AdminError::new(ErrorKind::NotPending, format!("{statement} {why}"))
}

fn is_settled(document: &Document, id: &StatementId) -> bool {
    document.graph().contains(id) && status_of(document, id) == StatementStatus::Effective
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::Person;

    use super::*;
    use crate::testing::document::person;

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
}
