//! Describes pending proposals, from a whole document or from excerpts.

/// Returns the sets of holders among the proposals with these ids, or starts of ids.
pub fn holder_sets(env: &Env, proposals: &[String]) -> Result<Vec<HolderSet>, AdminError> {
    let places = Places::read(env)?;
    let named = endorse::targets(&places, proposals, &env.signer()?.principal())?;
    let body = |id| places.read.iter().find_map(|place| place.held.document.graph().get(id)?.body());
    let sets =
        named.iter().filter_map(|id| if let Body::NameHolders(set) = body(id)? { Some(set.clone()) } else { None });
    Ok(sets.collect())
}

#[cfg(test)]
mod assessment_tests;
pub mod closed;
mod endorse;
#[cfg(test)]
pub(crate) mod rival_tests;
mod withdraw;

use std::collections::BTreeMap;

use keymesh_advisor::assessment::Case;
use keymesh_advisor::effects::Warning;
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::permits;
use keymesh_advisor::policy::permits::{Permit, sharing_fleet};
use keymesh_advisor::proposal::fate::{Fates, Outdated};
use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::proposal::summary::{describe, describe_body, in_words, of_change};
use keymesh_advisor::proposal::{Details, GatheredDetails, details_in_overview};
use keymesh_advisor::situation::Basis;
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{Document, MeshState, TenantState};
use keymesh_wire::body::{Body, HolderSet};
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde_json::{Map, Value, json};

pub use self::endorse::{endorse, endorse_described, endorse_listed};
pub use self::withdraw::withdraw;
use crate::error::{AdminError, ErrorKind};
use crate::evidence::published;
use crate::impact::permanent_effect;
use crate::lift;
use crate::node::remove;
use crate::policy::owners::in_force;
use crate::policy::owners::permits_owners;
use crate::report::pending::PendingProposal;
use crate::session::change_set::name_of;
use crate::session::env::Env;
use crate::session::lost_redundancy;
use crate::session::partial_tenant::PartialTenant;
use crate::session::partial_tenant::excerpts::{self, VerifiedProposal};
use crate::session::places::{Place, Places};
use crate::text::format::{list_words, to_json};
use crate::text::names::{Names, key_path, scope_path};

/// The number of warnings in the sentence about a proposal. Its details have the others.
const MAX_REMARKS: usize = 3;

/// [`GatheredDetails::among`] or [`GatheredDetails::for_list`].
pub(crate) type Gather = fn(&Fates<'_>, &StatementId, Option<&MeshState>, &Names) -> GatheredDetails;

/// Refuses harmful removals of nodes among these proposals, and warns of lost redundancy. A plan does so only after an
/// approver's confirmation.
#[doc(hidden)]
pub fn check_before_asking(env: &Env, listed: &[&PendingProposal]) -> Result<(), AdminError> {
    let mesh = DocumentId::from(env.mesh()?);
    let in_mesh = Vec::from_iter(listed.iter().filter(|one| one.document == mesh).map(|one| one.statement));
    if !in_mesh.is_empty() {
        remove::ensure_endorsable(env, env.mesh_document()?, &in_mesh)?;
    }
    lost_redundancy::warn_of_listed(env, listed)
}

/// Describes the proposals in a whole document that admins should see.
pub fn in_place<'p>(place: &'p Place, mesh: &MeshState, now: WallTime) -> Vec<(Proposal<'p>, PendingProposal)> {
    among(place, place.listed(), (mesh, now), GatheredDetails::among)
}

/// Describes some proposals of a whole document, with the details that `gather` finds.
pub(crate) fn among<'p>(
    place: &'p Place,
    proposals: impl Iterator<Item = Proposal<'p>>,
    (mesh, now): (&MeshState, WallTime),
    gather: Gather,
) -> Vec<(Proposal<'p>, PendingProposal)> {
    let (document, names, fates) = (place.document(), &place.names, Fates::of(place.document()));
    let described = |proposal: Proposal<'p>| {
        let (id, body) = (proposal.id(), proposal.statement.body());
        let what = describe(document, &id, names);
        let mark = match fates.fate(&id).outdated() {
            Some(Outdated::Overtaken) => ", with NO EFFECT, because another change came first",
            Some(_) => " (OUTDATED)",
            None => "",
        };
        let mut details = with_source(gather(&fates, &id, Some(mesh), names).finish_at(now), body);
        details.lines.extend(lift::remaining(document, &[id]).iter().map(|remaining| format!("WARNING: {remaining}")));
        let content = Content {
            document: document.id(),
            place: name_of(document),
            words: body.map_or_else(|| what.clone(), |body| action(body, document.tenant(), Some(document), names))
                + mark,
            what,
            body,
            time: Some(proposal.statement.time()),
            details,
        };
        (proposal, content.with_support(proposal.support, place.admins(), names))
    };
    proposals.map(described).collect()
}

/// Describes a proposal of a tenant that was read in part. Returns `None` if its details need the whole document.
pub(crate) fn in_part(
    env: &Env,
    part: &mut PartialTenant,
    VerifiedProposal { statement, pending, order, .. }: &VerifiedProposal,
    names: &Names,
) -> Result<Option<PendingProposal>, AdminError> {
    let Some(body) = statement.body() else { return Ok(None) };
    if let Body::SetKeyState(change) = body {
        part.load_ids(&[change.key].into())?;
    }
    if let Some(permit) = added_permit(body, part.tenant()) {
        part.load_ids(&[permit.key].into())?;
    }
    let (tenant, mesh) = (part.tenant(), env.mesh_document()?.mesh());
    let Some(details) = details_in_overview((statement, order), tenant.assume_loaded(), mesh, names) else {
        return Ok(None);
    };
    let content = Content {
        document: tenant.id().into(),
        place: name_of_tenant(tenant),
        what: describe_body(body, Some(tenant.assume_loaded()), None, names),
        words: action(body, Some(tenant.assume_loaded()), None, names),
        body: Some(body),
        time: Some(statement.time()),
        details: with_source(details, Some(body)),
    };
    Ok(Some(content.with_support(pending, tenant.admins(), names)))
}

/// Describes a proposal of a tenant that was read in part for a list: with its sentence, but without details.
///
/// # Errors
/// [`excerpts::insufficient`] if that sentence needs the whole document.
pub(crate) fn outline(
    tenant: &PartialState,
    VerifiedProposal { statement, pending, decisions, abandoned_by, .. }: &VerifiedProposal,
    names: &Names,
) -> Result<PendingProposal, AdminError> {
    let is_outlined = |decision: &Body| {
        matches!(
            decision,
            Body::SetPolicy(_)
                | Body::SetQuota(_)
                | Body::AssignRoles(_)
                | Body::RevokeGrant(_)
                | Body::TrustEvidence(_)
        )
    };
    let decisions = decisions.as_ref().filter(|all| all.iter().all(is_outlined)).ok_or_else(excerpts::insufficient)?;
    let (body, state) = (statement.body().ok_or_else(excerpts::insufficient)?, Some(tenant.assume_loaded()));
    let (what, words) = if pending.is_change() {
        let words = of_change(&Vec::from_iter(decisions), |step| in_words(step, state, None, names));
        (words.clone(), words)
    } else {
        (describe_body(body, state, None, names), action(body, state, None, names))
    };
    let abandoned = (!abandoned_by.is_empty()).then(|| Warning::Abandoned { by: names.sorted(abandoned_by) });
    let mut details = Details::default();
    details.warnings.extend(abandoned);
    details.warnings.extend(Case::in_part(tenant, decisions.clone()).assess(WallTime(0)).warnings);
    let (document, place, time) = (tenant.id().into(), name_of_tenant(tenant), Some(statement.time()));
    let content = Content { document, place, what, words, body: Some(body), time, details };
    Ok(content.with_support(pending, tenant.admins(), names))
}

/// Describes a proposal with names instead of ids, as the end of a sentence.
fn action(body: &Body, tenant: Option<&TenantState>, document: Option<&Document>, names: &Names) -> String {
    if let Some(path) = tenant.and_then(|tenant| permits_owners(body, tenant)) {
        return format!("let machines get the keys that they own in {path}");
    }
    if let (Body::SetPolicy(new), Some(tenant)) = (body, tenant)
        && let Some(fleet) =
            in_force(tenant, &new.scope).and_then(|text| sharing_fleet(permits::added_text(text, &new.text)?))
    {
        return format!("let every machine of fleet {fleet} get EVERY key in {}", scope_path(tenant, &new.scope));
    }
    match tenant.and_then(|tenant| Some((tenant, added_permit(body, tenant)?))) {
        Some((tenant, Permit { key, instance, launcher })) => {
            format!("let {instance}, launched by {launcher}, get the key {}", key_path(tenant, &key))
        }
        None => in_words(body, tenant, document, names),
    }
}

/// Returns the permit that a proposal adds to a policy, if it changes nothing else.
pub(crate) fn added_permit(body: &Body, tenant: &PartialState) -> Option<Permit> {
    let Body::SetPolicy(new) = body else { return None };
    permits::added(in_force(tenant, &new.scope)?, &new.text)
}

/// Returns the words that a warning adds to the sentence about its proposal.
fn remark(warning: &Warning) -> Option<String> {
    match warning {
        Warning::Bypass { policies, .. } => {
            Some(format!(", WITHOUT the conditions of the permits of {}", list_words(policies)))
        }
        Warning::Abandoned { .. } => Some(" (a LATER FILE does not ask for this)".to_owned()),
        _ => None,
    }
}

/// Returns the error for a statement that cannot be endorsed or withdrawn. `why` is a predicate.
fn not_pending(statement: StatementId, why: &str) -> AdminError {
    AdminError::new(ErrorKind::NotPending, format!("{statement} {why}"))
}

fn name_of_tenant(tenant: &PartialState) -> String {
    format!("tenant {}", tenant.name())
}

/// Adds the source of a proposed certificate if the reader's own program contains it, so that no fingerprint needs comparing.
fn with_source(mut details: Details, body: Option<&Body>) -> Details {
    if let Some(Body::TrustEvidence(root)) = body
        && let Some(source) = published::source_of(root.kind, &root.certificate)
    {
        details.lines.push(format!("built into your program: {source}"));
        details.json.insert("built_in".to_owned(), source.into());
    }
    details
}

/// Returns the entries of `keymesh pending --json` for the steps of a change. They have the form of single proposals.
#[doc(hidden)]
pub fn step_entries(document: &Document, change: &PendingProposal) -> Vec<Value> {
    let described = change.details.get("steps").and_then(Value::as_array).into_iter().flatten();
    let shared = to_json(&PendingProposal { details: Map::new(), ..change.clone() });
    let entry = |(step, described): (&CheckedStatement, &Value)| {
        let mut entry = shared.clone();
        (entry["statement"], entry["step_of"]) = (json!(step.id()), json!(change.statement));
        ["kind", "what", "details"].into_iter().for_each(|key| entry[key] = described[key].clone());
        entry
    };
    document.steps_of(&change.statement).into_iter().zip(described).map(entry).collect()
}

/// The changes that a proposal would make.
struct Content<'p> {
    document: DocumentId,
    place: String,
    what: String,
    words: String,
    body: Option<&'p Body>,
    time: Option<WallTime>,
    details: Details,
}

impl Content<'_> {
    fn with_support(self, pending: &Pending, admins: &BTreeMap<PrincipalId, Admin>, names: &Names) -> PendingProposal {
        let Self { document, place, what, words, body, time, details } = self;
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
            words: words + &details.warnings.iter().filter_map(remark).take(MAX_REMARKS).collect::<String>(),
            irreversible: body.and_then(permanent_effect),
            affects_losses: body.and_then(Basis::of).is_some(),
            author: pending.author,
            persons: pending.persons.clone(),
            have: pending.persons.len(),
            required: pending.required,
            missing_endorsements: pending.required.saturating_sub(pending.persons.len()),
            time,
            author_lost_right: pending.lost_right(admins),
            details: details.json,
            lines: details.lines.texts(),
            by: names.with_id(&pending.author),
            author_name: names.name(&pending.author),
            agreed: agreed.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::proposal::details;
    use keymesh_advisor::proposal::fate::contradicts;
    use keymesh_documents::DocumentBuilder;
    use keymesh_entries::excerpts::inbox::InboxExcerpt;
    use keymesh_entries::overview;
    use keymesh_mesh::state::assembly::assemble;
    use keymesh_wire::body::{CommitteeSpec, EpochRef, NewPolicy, Reshare, Role, RoleGrant, Scope};

    use super::*;
    use crate::session::connect::FetchedDocument;
    use crate::testing::document::{TestDocument, key_of, person};

    /// Describes the only proposal of a document.
    fn listed(document: Document) -> PendingProposal {
        let place = Place { held: FetchedDocument::unread(document), doors: Vec::new(), names: Names::default() };
        in_place(&place, TestDocument::mesh().document.mesh().expect("a mesh"), WallTime(0)).remove(0).1
    }

    #[test]
    fn a_permit_for_owners_names_the_policy_that_it_bypasses() {
        let policy = |text: &str| Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: text.to_owned() });
        for written in ["", "permit (principal, action, resource) when { context.approvals >= 1 };\n"] {
            let mut tenant = TestDocument::tenant(2);
            let first = tenant.sign("ann", &policy(written));
            tenant.sign("bob", &Body::Endorse(first));
            tenant.sign("ann", &policy(&format!("{written}{}\n", permits::FOR_OWNERS)));
            let said = listed(tenant.document).words;
            assert_eq!(said.contains("WITHOUT the conditions"), !written.is_empty(), "{said}");
        }
    }

    #[test]
    fn a_policy_names_the_machines_whose_permits_it_lacks() {
        let policy = |text: String| Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text });
        let [kept, dropped] = ["join:db-1", "join:db-2"].map(|machine| permits::for_one_owner(machine, "ann"));
        let mut tenant = TestDocument::tenant(2);
        let first = tenant.sign("ann", &policy(format!("{kept}\n{dropped}\n")));
        tenant.sign("bob", &Body::Endorse(first));
        tenant.sign("ann", &policy(kept));
        let warning = listed(tenant.document).details["warnings"].to_string();
        assert!(warning.contains("join:db-2") && !warning.contains("join:db-1"), "{warning}");
    }

    #[test]
    fn a_reshare_is_marked_once_another_change_has_taken_its_epoch() {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
        let root = builder.root(&["ann", "bob"], 3, 1);
        let document = assemble(builder.statements().to_vec()).expect("a whole document").document;
        let present = &document.tenant().expect("a tenant").roots[&root].committees[0].spec;
        let is_marked = |(epoch, threshold)| {
            let (sharing, spec) =
                (EpochRef { root, committee: 0, epoch }, CommitteeSpec { threshold, ..present.clone() });
            let reshare = Body::ReshareRoot(Reshare { sharing, spec, recovery: None });
            contradicts(document.tenant().expect("a tenant"), &reshare)
        };
        assert_eq!([(0, 4), (1, 4), (0, 3)].map(is_marked), [true, false, false]);

        // A later reshare does not mark a completed one.
        let mut later = document.tenant().expect("a tenant").clone();
        let committee = &mut later.roots.get_mut(&root).expect("the root").committees[0];
        (committee.epoch, committee.spec.threshold) = (2, 4);
        let sharing = EpochRef { root, committee: 0, epoch: 1 };
        assert!(!contradicts(&later, &Body::ReshareRoot(Reshare { sharing, spec: present.clone(), recovery: None })));
    }

    #[test]
    fn overview_and_document_give_the_same_details() {
        [false, true].into_iter().for_each(compare_overview_and_document);
    }

    fn compare_overview_and_document(has_rivals: bool) {
        let (mut tenant, mesh, names) = (TestDocument::tenant(2), TestDocument::mesh(), Names::default());
        let policy = |zone: &str| {
            let text = format!("permit (principal, action, resource) when {{ context.zone == {zone:?} }};");
            Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text })
        };
        let early = tenant.heads();
        if has_rivals {
            tenant.sign("cem", &policy("overtaken"));
        }
        let in_force = tenant.sign("ann", &policy("in force"));
        tenant.sign("bob", &Body::Endorse(in_force));
        let text = format!("{}\n{}", tenant.state().policies[&Scope::Tenant][0].text, permits::FOR_OWNERS);
        tenant.sign("ann", &Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text }));
        if has_rivals {
            tenant.sign("ann", &policy("next"));
            tenant.sign_after("bob", &early, &policy("concurrent"));
        }
        tenant.sign("ann", &Body::AddAdmin(person("dan")));
        let principal = key_of("eve").principal();
        tenant.sign(
            "ann",
            &Body::Grant(RoleGrant { principal, name: "eve".into(), role: Role::Launcher, scope: Scope::Tenant }),
        );
        let (part, mesh) = (overview::state(overview::of(tenant.state()), []), mesh.document.mesh().expect("a mesh"));
        let proposals = InboxExcerpt::of(&tenant.document).proposals;
        assert!(proposals.len() >= 3);
        for proposal in proposals {
            let statement = CheckedStatement::from_bytes(&proposal.envelope).expect("valid");
            let whole = details(&tenant.document, &statement.id(), Some(mesh), &names);
            let shown = details_in_overview((&statement, &proposal.order), &part, mesh, &names);
            let is_everyday = ["effects", "outdated"].iter().all(|key| !whole.json.contains_key(*key));
            if whole.warnings.iter().any(|warning| matches!(warning, Warning::Rival { .. })) {
                assert!(has_rivals && InboxExcerpt::limited(&tenant.document).is_err(), "nodes refer to the document");
                continue;
            }
            assert_eq!(shown.map(|shown| (shown.lines, shown.json)), is_everyday.then_some((whole.lines, whole.json)));
        }
    }
}
