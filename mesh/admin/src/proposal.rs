//! Describes pending proposals, from a whole document or from excerpts, and endorses them.

use std::collections::BTreeMap;

use keymesh_advisor::proposal::summary::{describe, describe_body};
use keymesh_advisor::proposal::{Details, details, details_in_overview};
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{MeshState, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use crate::error::AdminError;
use crate::impact;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{SentReport, StatementStatus};
use crate::report::pending::PendingProposal;
use crate::session::change_set::{BaseState, ChangeSet, SubmitReport, name_of};
use crate::session::connect::NodeSelection;
use crate::session::denial_journal::replay;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::partial_tenant::PartialTenant;
use crate::session::partial_tenant::excerpts::{self, VerifiedProposal};
use crate::session::places::Place;
use crate::text::Render;
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::view::View;

/// Describes a proposal in a whole document.
pub fn in_place(place: &Place, pending: &Pending, mesh: &MeshState) -> PendingProposal {
    let (document, names, id) = (place.document(), &place.names, &pending.statement);
    let content = Content {
        document: document.id(),
        place: name_of(document),
        what: describe(document, id, names),
        time: document.graph().get(id).map(CheckedStatement::time),
        details: details(document, id, Some(mesh), names),
    };
    content.with_support(pending, place.admins(), names)
}

/// Describes a proposal of a tenant that was read in part.
///
/// # Errors
/// [`excerpts::insufficient`] for kinds that need the whole document.
pub(crate) fn in_part(
    env: &Env,
    part: &mut PartialTenant,
    VerifiedProposal { statement, pending, order }: &VerifiedProposal,
    names: &Names,
) -> Result<PendingProposal, AdminError> {
    let body = statement.body().ok_or_else(excerpts::insufficient)?;
    if let Body::SetKeyState(change) = body {
        part.load_ids(&[change.key].into())?;
    }
    let (tenant, mesh) = (part.tenant(), env.mesh_document()?.mesh());
    let content = Content {
        document: tenant.tenant.into(),
        place: name_of_tenant(tenant),
        what: describe_body(body, Some(tenant), None, names),
        time: Some(statement.time()),
        details: details_in_overview((statement, order), tenant, mesh, names).ok_or_else(excerpts::insufficient)?,
    };
    Ok(content.with_support(pending, &tenant.admins, names))
}

fn name_of_tenant(tenant: &TenantState) -> String {
    format!("tenant {}", tenant.name)
}

/// The changes that a proposal would make.
struct Content {
    document: DocumentId,
    place: String,
    what: String,
    time: Option<WallTime>,
    details: Details,
}

impl Content {
    fn with_support(self, pending: &Pending, admins: &BTreeMap<PrincipalId, Admin>, names: &Names) -> PendingProposal {
        let Self { document, place, what, time, details } = self;
        let agreed = pending.persons.iter().map(|person| match *person == pending.author {
            true => names.name(person),
            false => names.with_id(person),
        });
        PendingProposal {
            statement: pending.statement,
            document,
            place,
            kind: pending.kind,
            what,
            author: pending.author,
            persons: pending.persons.clone(),
            have: pending.persons.len(),
            required: pending.required,
            missing_endorsements: pending.required.saturating_sub(pending.persons.len()),
            time,
            author_lost_right: pending.lost_right(admins),
            details: details.json,
            lines: details.lines,
            by: names.with_id(&pending.author),
            agreed: agreed.collect(),
        }
    }
}

/// Endorses a routine proposal of a tenant without reading its document. Returns `None` if the document is needed: to show
/// what is lost, for the journal of denials, or because the proposal or its author has changed since it was listed.
pub fn endorse_routine(env: &Env, listed: &PendingProposal) -> Result<Option<Plan<EndorsementReport>>, AdminError> {
    if listed.document == env.mesh()?.into() {
        return Ok(None);
    }
    let (id, me) = (listed.statement, env.signer()?.principal());
    let plan = excerpts::attempt(env, Some(&TenantId::from(listed.document).to_string()), |mut part| {
        let undecided = part.undecided()?;
        let is_routine = |one: &&VerifiedProposal| {
            one.statement
                .body()
                .is_some_and(|body| impact::permanent_effect(body).is_none() && !replay::has_background(body))
                && one.pending.lost_right(&part.tenant().admins).is_none()
                && !one.pending.persons.contains(&me)
        };
        let proposal = undecided.lacking().find(|one| one.pending.statement == id).filter(is_routine);
        let proposal = proposal.ok_or_else(excerpts::insufficient)?;
        let names = undecided.with_former(principal_names(env, part.tenant()));
        let PendingProposal { place, what, lines, details, .. } = in_part(env, &mut part, proposal, &names)?;
        part.fix_parents(&me)?;
        announce(env, &id, &place, &what, &lines);
        let mut changes = ChangeSet::on_part(env, part)?;
        changes.add(env, &Body::Endorse(id))?;
        Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| EndorsementReport {
            places: vec![PlaceEndorsements::of(place, &sent, vec![(id, details)])],
        }))
    });
    plan.transpose()
}

/// Shows a proposal that is about to be endorsed, before an SSH agent asks for confirmation.
pub fn announce(env: &Env, id: &StatementId, place: &str, what: &str, details: &[String]) {
    let lines: String = details.iter().map(|line| format!("\n    {line}")).collect();
    env.progress(format_args!("{id}\n  {place}: {what}{lines}"));
}

/// A proposal to endorse, with the details that were shown.
pub type Endorsed = (StatementId, Map<String, Value>);

/// The result of `keymesh endorse`.
#[derive(Debug, Default)]
pub struct EndorsementReport {
    pub places: Vec<PlaceEndorsements>,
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
        map.end()
    }
}

impl Render for EndorsementReport {
    fn text(&self, _: &View) -> String {
        if self.places.is_empty() {
            return "nothing to do; you have endorsed all of these already, or they are in effect".to_owned();
        }
        self.places.iter().flat_map(PlaceEndorsements::lines).collect::<Vec<_>>().join("\n")
    }
}

/// The endorsements in one mesh or tenant.
#[derive(Debug)]
pub struct PlaceEndorsements {
    /// The name of the mesh or tenant.
    place: String,
    endorsed: Vec<EndorsedProposal>,
    sent: SentReport,
}

impl PlaceEndorsements {
    /// Reports the endorsements of `targets` that were sent to the mesh or tenant with the name `place`.
    pub fn of<G: BaseState>(place: String, sent: &SubmitReport<G>, targets: Vec<Endorsed>) -> Self {
        let endorsed = targets.into_iter().map(|(id, details)| {
            let proposal = sent.held.find(&id);
            let status = proposal.map_or(StatementStatus::Void, |proposal| sent.held.status(proposal));
            EndorsedProposal {
                statement: id,
                kind: proposal.and_then(CheckedStatement::body).map_or("unknown", Body::kind),
                effective: status == StatementStatus::Effective,
                missing_endorsements: status.missing_endorsements(),
                details,
                status,
            }
        });
        Self { place, endorsed: endorsed.collect(), sent: sent.report() }
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let endorsed = self.endorsed.iter().map(|EndorsedProposal { statement, kind, status, .. }| {
            format!("endorsed {kind} {} in {}: {}", short(statement), self.place, status.describe(statement))
        });
        endorsed.chain(self.sent.unreached())
    }
}

/// A proposal that was endorsed.
#[derive(Debug, Serialize)]
struct EndorsedProposal {
    statement: StatementId,
    kind: &'static str,
    effective: bool,
    missing_endorsements: usize,
    /// The facts that it would change, by name.
    details: Map<String, Value>,
    #[serde(skip)]
    status: StatementStatus,
}

#[cfg(test)]
mod tests {
    use keymesh_entries::excerpts::inbox::InboxExcerpt;
    use keymesh_entries::overview;
    use keymesh_wire::body::{NewPolicy, Role, RoleGrant, Scope};

    use super::*;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn overview_and_document_give_the_same_details() {
        let (mut tenant, mesh, names) = (TestDocument::tenant(2), TestDocument::mesh(), Names::default());
        let policy = |zone: &str| {
            let text = format!("permit (principal, action, resource) when {{ context.zone == {zone:?} }};");
            Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text })
        };
        let early = tenant.heads();
        tenant.sign("cem", &policy("overtaken"));
        let in_force = tenant.sign("ann", &policy("in force"));
        tenant.sign("bob", &Body::Endorse(in_force));
        tenant.sign("ann", &policy("next"));
        tenant.sign_after("bob", &early, &policy("concurrent"));
        tenant.sign("ann", &Body::AddAdmin(person("dan")));
        let principal = key_of("eve").principal();
        tenant.sign(
            "ann",
            &Body::Grant(RoleGrant { principal, name: "eve".into(), role: Role::Launcher, scope: Scope::Tenant }),
        );
        let (part, mesh) = (overview::state(overview::of(tenant.state()), []), mesh.document.mesh().expect("a mesh"));
        let proposals = InboxExcerpt::of(&tenant.document).proposals;
        assert!(proposals.len() >= 4);
        for proposal in proposals {
            let statement = CheckedStatement::from_bytes(&proposal.envelope).expect("valid");
            let whole = details(&tenant.document, &statement.id(), Some(mesh), &names);
            let shown =
                details_in_overview((&statement, &proposal.order), &part, mesh, &names).expect("an everyday kind");
            assert_eq!((shown.lines, shown.json), (whole.lines, whole.json));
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
                missing_endorsements: status.missing_endorsements(),
                details: details.as_object().expect("an object").clone(),
                status,
            };
            let sent = sent("endorse", StatementStatus::Effective);
            PlaceEndorsements { place: place.to_owned(), endorsed: vec![endorsed], sent }
        };
        let waits = StatementStatus::Waits { have: 2, required: 3 };
        let places = vec![place("mesh demo", StatementStatus::Effective), place("tenant acme", waits)];
        assert_matches("endorse", &EndorsementReport { places });
        assert_matches("endorse-nothing", &EndorsementReport::default());
    }
}
