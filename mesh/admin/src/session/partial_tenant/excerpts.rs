//! The reads of the everyday commands, whose cost does not depend on the length of a tenant's history.
//!
//! They use [excerpts](keymesh_entries::excerpts) on which a quorum of custodians and all other nodes that answer agree. If
//! a node differs, or too few answer or know excerpts, the command runs again on the whole document. It then computes the
//! same excerpts itself.
//!
//! So one node can force a command to read the whole document, but cannot change its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::permits;
use keymesh_advisor::proposal::PolicyOrder;
use keymesh_advisor::proposal::fate::Fates;
use keymesh_advisor::proposal::list::decisions_of;
use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::query::query;
use keymesh_entries::excerpts::inbox::{ChangeExcerpt, DeletedInKeyring, InboxExcerpt, SignedProposal};
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames, MachineQuery, NameQuery};
use keymesh_entries::excerpts::policies::PolicyExcerpt;
use keymesh_entries::excerpts::summary::{MAX_STATEMENTS, Presence, PresenceQuery, Summary, SummaryQuery};
use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::{Body, NewPolicy};
use keymesh_wire::entries::TenantOverview;
use keymesh_wire::ids::{DocumentId, NodeId, PrincipalId, StatementId};
use keymesh_wire::limits::PARENTS;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::{PartialTenant, Source, wrong};
use crate::error::{AdminError, ErrorKind};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::text::names::Names;

/// Runs a command of a user who may read the whole tenant: the one that is `named`, or that of the flag or context.
pub fn read<T>(
    env: &Env,
    named: Option<&str>,
    run: impl Fn(PartialTenant) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    let whole = || connect::tenant_document(env, named, NodeSelection::All).map(PartialTenant::of_document);
    attempt(env, named, &run).unwrap_or_else(|| run(whole()?))
}

/// Like [`read`], for a command that signs. `run` must not send anything, because it can run twice.
pub fn edit<T>(
    env: &Env,
    otherwise: NodeSelection,
    run: impl Fn(PartialTenant) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    attempt(env, None, &run).unwrap_or_else(|| run(PartialTenant::whole(env, otherwise)?))
}

/// Like [`edit`], also for a user whose roles show only a part of the tenant. Such a user gets no excerpts.
pub(crate) fn edit_visible<T>(
    env: &Env,
    otherwise: NodeSelection,
    run: impl Fn(PartialTenant) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    match PartialTenant::from_quorum(env) {
        Some(mut part) if !part.is_reader => {
            let read = |tenant: &PartialState| {
                Some((tenant.roots().clone(), tenant.nodes().clone(), tenant.keyrings().clone()))
            };
            part.decide("the tenant's roots, nodes and keyrings", read)?;
            run(part.noted(env))
        }
        part => attempt_on(env, part, &run).unwrap_or_else(|| run(PartialTenant::without_quorum(env, otherwise)?)),
    }
}

/// Runs a command on excerpts. Returns `None` if it needs the whole document.
pub fn attempt<T>(
    env: &Env,
    named: Option<&str>,
    run: impl FnOnce(PartialTenant) -> Result<T, AdminError>,
) -> Option<Result<T, AdminError>> {
    attempt_on(env, PartialTenant::from_quorum_of(env, named), run)
}

fn attempt_on<T>(
    env: &Env,
    part: Option<PartialTenant>,
    run: impl FnOnce(PartialTenant) -> Result<T, AdminError>,
) -> Option<Result<T, AdminError>> {
    let mut part = part.filter(|part| part.is_reader && part.tenant().has_block())?;
    let Source::Quorum(quorum) = &mut part.source else { return None };
    let (mesh, placed) = (env.mesh_state()?, &quorum.overview().nodes);
    let serves = |node: NodeId| mesh.nodes.contains_key(&node) && placed.iter().any(|placed| placed.node == node);
    part.doors.retain(|door| door.node.is_none_or(serves));
    quorum.include(env, &part.doors).ok()?;
    let overview = quorum.overview().clone();
    part.rebase(overview);
    match run(part) {
        Err(AdminError { kind: ErrorKind::Disagree | ErrorKind::StoppedAnswering, .. }) => None,
        done => Some(done),
    }
}

/// Returns the error with which a command leaves the excerpts for the whole document.
pub(crate) fn insufficient() -> AdminError {
    AdminError::new(ErrorKind::Disagree, "the excerpts of the tenant are not enough; read its whole document")
}

/// Returns the whole state of a tenant.
///
/// # Errors
/// [`insufficient`] if it was read only in part.
pub fn whole(tenant: &PartialState) -> Result<&TenantState, AdminError> {
    tenant.whole().ok_or_else(insufficient)
}

/// Everything in a tenant that waits for its admins.
#[derive(Debug, Default)]
pub struct Undecided {
    pub proposals: Vec<VerifiedProposal>,
    /// The instances that may have been copied.
    pub held: Vec<String>,
    /// The admins for whose denials all releases wait after a restore.
    pub awaited_admins: Vec<String>,
    pub deleted: Vec<DeletedInKeyring>,
    people: BTreeMap<PrincipalId, String>,
}

/// A pending proposal. Its id, kind and author come from the signed statement.
#[derive(Debug)]
pub struct VerifiedProposal {
    pub statement: CheckedStatement,
    pub pending: Pending,
    pub order: PolicyOrder,
    /// Its only decision, or its steps. Empty if it is outdated, and absent if an excerpt has no room for the steps.
    pub(crate) decisions: Option<Vec<Body>>,
    /// The signers of a change whose later files do not ask for it.
    pub(crate) abandoned_by: Vec<PrincipalId>,
}

/// Returns the decisions in these envelopes, if they are the steps that lead to the proposal of a change.
fn steps_of(proposal: &CheckedStatement, envelopes: &[Vec<u8>]) -> Option<Vec<Body>> {
    let Body::ProposeChange(change) = proposal.body()? else { return None };
    let (mut expected, mut steps) = (change.follows, Vec::new());
    for envelope in envelopes.iter().rev() {
        let statement = CheckedStatement::from_bytes(envelope).ok().filter(|step| step.id() == expected)?;
        let Body::Step(step) = statement.signed_body()? else { return None };
        expected = step.follows;
        steps.push(Body::clone(&step.body));
    }
    steps.reverse();
    Some(steps).filter(|steps| !steps.is_empty())
}

impl Undecided {
    /// Returns the machines in policies that wait for endorsements. Their tickets exist already.
    pub(crate) fn proposed_machines(&self) -> impl Iterator<Item = String> {
        self.policies().flat_map(|(_, new)| permits::in_text(&new.text)).map(|permit| permit.instance)
    }

    /// Returns `None` if a proposal is not a signed statement of this document.
    fn verify(
        document: DocumentId,
        InboxExcerpt { proposals, held, people, awaited_admins, deleted }: InboxExcerpt,
    ) -> Option<Self> {
        let verify = |SignedProposal { envelope, persons, required, order, change }| {
            let statement = CheckedStatement::from_bytes(&envelope).ok().filter(|one| one.document() == document)?;
            let kind = statement.body().map_or("unknown", |body| body.kind());
            let pending = Pending { statement: statement.id(), kind, author: statement.author(), persons, required };
            let (decisions, abandoned_by) = match change {
                Some(ChangeExcerpt { steps, abandoned_by }) => (Some(steps_of(&statement, &steps)?), abandoned_by),
                None => ((!pending.is_change()).then(|| statement.body().into_iter().cloned().collect()), Vec::new()),
            };
            Some(VerifiedProposal { statement, pending, order, decisions, abandoned_by })
        };
        Some(Self {
            proposals: proposals.into_iter().map(verify).collect::<Option<_>>()?,
            held,
            people,
            awaited_admins,
            deleted,
        })
    }

    /// Returns the proposals that need more endorsements.
    pub fn lacking(&self) -> impl Iterator<Item = &VerifiedProposal> {
        self.proposals.iter().filter(|one| one.pending.persons.len() < one.pending.required)
    }

    /// Returns the decisions that can still take effect. Call [`Undecided::with_steps`] first if no step may be missing.
    pub(crate) fn decisions(&self) -> impl Iterator<Item = (&VerifiedProposal, &Body)> {
        self.proposals.iter().flat_map(|one| one.decisions.iter().flatten().map(move |decision| (one, decision)))
    }

    /// Fails with [`insufficient`] if a change waits whose steps were not read.
    pub(crate) fn with_steps(self) -> Result<Self, AdminError> {
        if self.proposals.iter().all(|one| one.decisions.is_some()) { Ok(self) } else { Err(insufficient()) }
    }

    /// Returns the proposed policies.
    pub fn policies(&self) -> impl Iterator<Item = (&VerifiedProposal, &NewPolicy)> {
        self.decisions().filter_map(|(proposal, decision)| match decision {
            Body::SetPolicy(policy) => Some((proposal, policy)),
            _ => None,
        })
    }

    /// Returns true if an overview has the ids of all these.
    fn is_in(&self, overview: &TenantOverview) -> bool {
        self.lacking().all(|one| overview.pending.iter().any(|known| known.statement == one.pending.statement))
    }

    /// Adds the names of persons who have lost all rights in the tenant.
    pub(crate) fn with_former(&self, names: Names) -> Names {
        self.people.iter().fold(names, |names, (id, name)| names.with(*id, name.clone()))
    }
}

impl PartialTenant {
    /// Asks the nodes for an excerpt, or computes it from the whole document.
    fn excerpt<T: PartialEq + Send>(
        &mut self,
        ask: impl Fn(&mut Session, &str) -> Result<T, ClientError> + Sync,
        compute: impl FnOnce(&Document) -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        match &mut self.source {
            Source::Quorum(quorum) => quorum.unanimous(ask),
            Source::Whole(held) => compute(&held.document),
        }
    }

    /// Returns everything in the tenant that needs attention.
    pub fn summary(&mut self, asked: &SummaryQuery) -> Result<Summary, AdminError> {
        match &mut self.source {
            Source::Quorum(quorum) => {
                quorum.unanimous(|session, path| session.post_json(&format!("{path}/summary"), asked))
            }
            Source::Whole(held) => Summary::of(held.tenant(), asked.past(&held.document), asked).map_err(wrong),
        }
    }

    /// Returns true if the tenant has all these statements of `who`, except those from before a resubmission.
    pub(crate) fn has_all(
        &mut self,
        who: &PrincipalId,
        statements: &[(StatementId, WallTime)],
    ) -> Result<bool, AdminError> {
        for statements in statements.chunks(MAX_STATEMENTS) {
            let asked = PresenceQuery { statements: statements.to_vec() };
            let presence = self.excerpt(
                |session, path| session.post_json(&format!("{path}/presence"), &asked),
                |document| Presence::of(document, who, &asked).map_err(wrong),
            )?;
            if presence.missing > 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Chooses parents for the next statement that stand for exactly the overview that was read. A policy replaces those among
    /// its ancestors, so newer parents could remove a rule that the user never saw, and older ones would leave two policies.
    /// If the command needs the whole document afterwards, signing fails with [`insufficient`], so that it starts again.
    ///
    /// # Errors
    /// [`insufficient`] if a node lacks one of them, or if the overview has changed.
    pub fn fix_parents(&mut self, signer: &PrincipalId) -> Result<(), AdminError> {
        let Source::Quorum(quorum) = &mut self.source else { return Ok(()) };
        let parents: Vec<StatementId> =
            if self.is_reader { quorum.all_parents()?.into_iter().collect() } else { quorum.parents()? };
        let undated: Vec<_> = parents.iter().map(|parent| (*parent, WallTime(u64::MAX))).collect();
        if self.is_reader && (parents.len() + 1 >= PARENTS || !self.has_all(signer, &undated)?) {
            return Err(insufficient());
        }
        let Source::Quorum(quorum) = &mut self.source else { return Ok(()) };
        let now: TenantOverview = quorum.unanimous(|session, path| session.get_json(&format!("{path}/frame")))?;
        if now != *quorum.overview() {
            return Err(insufficient());
        }
        (self.parents, self.has_fixed_parents) = (Some(parents), true);
        Ok(())
    }

    /// Returns everything in the tenant that waits for its admins.
    pub fn undecided(&mut self) -> Result<Undecided, AdminError> {
        let excerpt = self.excerpt(
            |session, path| session.get_json(&format!("{path}/inbox")),
            |document| Ok(InboxExcerpt::of(document)),
        )?;
        let mut undecided = Undecided::verify(self.tenant().id().into(), excerpt).ok_or_else(insufficient)?;
        if let Source::Whole(held) = &self.source {
            let fates = Fates::of(&held.document);
            for VerifiedProposal { pending: Pending { statement: id, .. }, decisions, .. } in &mut undecided.proposals {
                let can_act = fates.fate(id).can_act();
                *decisions = Some(decisions_of(&held.document, id).into_iter().filter(|_| can_act).cloned().collect());
            }
        }
        if matches!(&self.source, Source::Quorum(quorum) if !undecided.is_in(quorum.overview())) {
            return Err(insufficient());
        }
        self.proposals = Some(undecided.proposals.iter().map(|one| one.statement.clone()).collect());
        Ok(undecided)
    }

    /// Returns the authors of the policies and the keys that these name, and marks the policies that wait for a block.
    pub fn policies(&mut self) -> Result<PolicyExcerpt, AdminError> {
        let excerpt = self.excerpt(
            |session, path| session.get_json(&format!("{path}/policies")),
            |document| Ok(PolicyExcerpt::of(document)),
        )?;
        for head in self.parts_mut().into_iter().flat_map(|state| state.policies.values_mut().flatten()) {
            head.waits = excerpt.origins.get(&head.statement).is_some_and(|origin| origin.waits);
        }
        Ok(excerpt)
    }

    /// Returns the full ids that a text may stand for.
    pub fn machine_names(&mut self, asked: &NameQuery) -> Result<MachineNames, AdminError> {
        match &mut self.source {
            Source::Quorum(quorum) => {
                quorum.unanimous(|session, path| session.get_json(&query(&format!("{path}/machines"), asked)))
            }
            Source::Whole(held) => Ok(MachineNames::of(held.tenant(), asked)),
        }
    }

    /// Returns everything about one machine that decisions read.
    pub fn machine(&mut self, instance: &str) -> Result<MachineExcerpt, AdminError> {
        let asked = MachineQuery { instance: instance.to_owned() };
        self.excerpt(
            |session, path| session.get_json(&query(&format!("{path}/machine"), &asked)),
            |document| Ok(MachineExcerpt::of(&view_of(document), instance)),
        )
    }

    /// Like [`PartialTenant::machine`]. For a user who gets no excerpts, every machine is unknown.
    pub(crate) fn visible_machine(&mut self, instance: &str) -> Result<MachineExcerpt, AdminError> {
        if self.is_reader { self.machine(instance) } else { Ok(MachineExcerpt::unknown(instance)) }
    }

    /// Prepares the tenant for decisions about a machine and the keys that were loaded.
    pub fn view(&self, machine: &MachineExcerpt) -> Arc<TenantView> {
        Arc::new(match &self.source {
            Source::Quorum(_) => {
                machine.view_in(self.tenant().assume_loaded().clone()).expect("a tenant's state has a view")
            }
            Source::Whole(held) => view_of(&held.document),
        })
    }
}

fn view_of(document: &Document) -> TenantView {
    let view = TenantView::build(document.state(), None, Ciphertexts::default(), &mut BTreeMap::new());
    view.expect("fetched as a tenant's document and checked to be one")
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Quota, Scope};

    use super::*;
    use crate::proposal::rival_tests;
    use crate::testing::document::{TestDocument, person};

    #[test]
    fn a_proposal_counts_only_with_its_signature_and_in_its_document() {
        let mut tenant = TestDocument::tenant(2);
        let id = tenant.sign("ann", &Body::AddAdmin(person("dan")));
        let (document, mut excerpt) = (tenant.document.id(), InboxExcerpt::of(&tenant.document));
        let undecided = Undecided::verify(document, excerpt.clone()).expect("valid");
        assert_eq!(undecided.lacking().map(|one| &one.pending).collect::<Vec<_>>(), [&tenant.state().pending[0]]);
        assert_eq!(undecided.proposals[0].pending.statement, id);
        assert!(Undecided::verify(TestDocument::mesh().document.id(), excerpt.clone()).is_none());

        let envelope = &mut excerpt.proposals[0].envelope;
        let name = envelope.windows(3).position(|bytes| bytes == b"dan").expect("the name");
        envelope[name] = b'j';
        assert!(Undecided::verify(document, excerpt).is_none());
    }

    #[test]
    fn the_steps_in_an_excerpt_must_lead_to_its_proposal() {
        let mut tenant = rival_tests::tenant();
        let quota = Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(9) });
        let steps = vec![quota, rival_tests::policy("forbid")];
        rival_tests::change(&mut tenant, steps.clone());
        let decisions = |alter: fn(&mut Vec<Vec<u8>>)| {
            let mut excerpt = InboxExcerpt::of(&tenant.document);
            alter(&mut excerpt.proposals[0].change.as_mut().expect("a change").steps);
            Undecided::verify(tenant.document.id(), excerpt)?.proposals.remove(0).decisions
        };
        assert_eq!(decisions(|_| {}), Some(steps));
        assert_eq!(decisions(|steps| steps.reverse()), None);
        assert_eq!(decisions(|steps| steps.truncate(1)), None);
        assert_eq!(decisions(Vec::clear), None);
    }

    #[test]
    fn a_summary_without_a_condition_of_this_version_is_not_used() {
        let tenant = TestDocument::tenant(1);
        let summary = Summary::of(tenant.state(), None, &SummaryQuery::default()).expect("a summary");
        let found = summary.findings(tenant.state().tenant).expect("all conditions");
        assert!(found.iter().any(|finding| finding.condition.code == "old-backup"));
        let mut of_older_node = serde_json::to_value(&summary).expect("JSON");
        of_older_node["conditions"].as_object_mut().expect("an object").remove("old-backup");
        let of_older_node: Summary = serde_json::from_value(of_older_node).expect("a summary");
        assert!(of_older_node.findings(tenant.state().tenant).is_none());
    }

    #[test]
    fn a_lost_statement_is_missing_and_a_stored_one_is_not() {
        let (mut tenant, ann) = (TestDocument::tenant(1), person("ann").principal);
        let stored = tenant.sign("ann", &Body::AddAdmin(person("dan")));
        let missing = |ids: Vec<StatementId>| {
            let statements = ids.into_iter().map(|id| (id, WallTime(5))).collect();
            Presence::of(&tenant.document, &ann, &PresenceQuery { statements }).ok().map(|presence| presence.missing)
        };
        assert_eq!(missing(vec![stored]), Some(0));
        assert_eq!(missing(vec![stored, StatementId::from_bytes([7; 32])]), Some(1));
        assert_eq!(missing(vec![stored; MAX_STATEMENTS + 1]), None);
    }
}
