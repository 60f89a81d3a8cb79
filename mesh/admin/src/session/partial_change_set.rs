//! Statements on a tenant that was read in part.
//!
//! A custodian provides their parents. The signer's right is checked against the tenant's overview, so that the user
//! learns of a missing right at once; every node checks it again when it receives the statement.

use keymesh_advisor::assessment::{follows_from_part, is_assessed};
use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::graph::Insertion;
use keymesh_wire::body::{Body, ChangeProposal};
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::limits::PARENTS;
use keymesh_wire::quorum::majority;
use keymesh_wire::sign::Signer;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::change_set::{BaseState, not_entitled};
use super::connect::{self, FetchedDocument, NodeSelection};
use super::env::Env;
use super::equal_proposal::EqualProposal;
use super::partial_tenant::{PartialTenant, Source, excerpts};
use super::right::Right;
use crate::error::AdminError;
use crate::report::outcome::StatementStatus;

impl PartialTenant {
    /// Returns true if a proposal of this kind arrived after the overview was read. The parents are chosen first: a new proposal
    /// that builds on an equal one is no conflict for the nodes, and the signatures of the two do not add up.
    fn may_have_missed(&mut self, body: &Body) -> Result<bool, AdminError> {
        let has_colleagues = Self::tenant(self).admins().len() > 1;
        if let Source::Quorum(quorum) = &mut self.source
            && has_colleagues
            && self.late_kinds.is_none()
        {
            if self.parents.is_none() {
                self.parents = Some(quorum.parents()?);
            }
            self.late_kinds = Some(quorum.kinds_of_new_proposals()?);
        }
        Ok(self.late_kinds.as_ref().is_some_and(|kinds| kinds.contains(body.kind())))
    }
}

impl BaseState for PartialTenant {
    fn id(&self) -> DocumentId {
        Self::tenant(self).id().into()
    }

    fn tenant(&self) -> &PartialState {
        Self::tenant(self)
    }

    fn confirmed_tenant(&self, env: &Env) -> Result<&PartialState, AdminError> {
        match &self.source {
            Source::Whole(held) => held.confirmed_tenant(env),
            Source::Quorum(_) => Ok(Self::tenant(self)),
        }
    }

    fn sign(&mut self, signer: &dyn Signer, time: WallTime, body: &Body) -> Result<CheckedStatement, AdminError> {
        let quorum = match &mut self.source {
            // The document was read later, and can have statements that the command has not considered.
            Source::Whole(_) if self.has_fixed_parents => return Err(excerpts::insufficient()),
            Source::Whole(held) => return held.sign(signer, time, body),
            Source::Quorum(quorum) => quorum,
        };
        // A statement builds on the previous one, and so on everything that the previous one had seen.
        let mut parents = match self.parents.clone() {
            Some(parents) => parents,
            None => quorum.parents()?,
        };
        // Unless the list of parents is full, it covers everything, including the namespace that the right depends on.
        let needed = body.references().needs.into_iter().next();
        if let Some(place) = needed.filter(|place| parents.len() + 1 >= PARENTS && !parents.contains(place)) {
            parents.truncate(PARENTS - 1);
            parents.push(place);
        }
        let (who, tenant) = (signer.principal(), Self::tenant(self));
        if !Right::to(tenant, body).is_held(tenant, &who) {
            return Err(not_entitled(tenant, who, body));
        }
        let statement = CheckedStatement::sign_by(body, Some(self.id()), parents, time, signer)?;
        self.parents = Some(vec![statement.id()]);
        if let Body::CreateKeyring(new) = body {
            self.expect_keyring(who, new);
        }
        if let Body::Endorse(proposal) = body {
            self.endorsed.insert(*proposal, who);
        }
        Ok(statement)
    }

    fn status(&self, statement: &CheckedStatement) -> StatementStatus {
        let (tenant, overview) = match &self.source {
            Source::Whole(held) => return held.status(statement),
            Source::Quorum(quorum) => (Self::tenant(self), quorum.overview()),
        };
        let endorser = self.endorsed.get(&statement.id());
        if let Some(pending) = overview.pending.iter().find(|pending| pending.statement == statement.id()) {
            let have = pending.persons.len() + usize::from(endorser.is_some_and(|who| !pending.persons.contains(who)));
            let required = pending.required;
            return if have < required { StatementStatus::Waits { have, required } } else { StatementStatus::Agreed };
        }
        let admins = tenant.admins().len().max(1);
        let acts_by_role = statement.body().is_some_and(Body::can_be_proposed_by_role)
            && !tenant.admins().contains_key(&statement.author());
        // An endorsed proposal that is no longer pending needs no one else.
        let rule = statement.body().map(Body::endorsement_rule).filter(|_| !acts_by_role && endorser.is_none());
        let required = match rule {
            None | Some(EndorsementRule::Single) => 1,
            Some(EndorsementRule::Endorsed) => usize::from(tenant.endorsements()).min(admins),
            Some(EndorsementRule::Majority) => majority(admins),
        };
        let waits_for_block = tenant.has_block() && statement.body().and_then(|body| tenant.shows(body)) == Some(false);
        match required {
            ..=1 if waits_for_block => StatementStatus::Agreed,
            ..=1 => StatementStatus::Effective,
            _ => StatementStatus::Waits { have: 1, required },
        }
    }

    fn is_agreed(&self, statement: &CheckedStatement) -> bool {
        match &self.source {
            Source::Whole(held) => held.is_agreed(statement),
            Source::Quorum(_) => {
                let endorsed = match statement.body() {
                    Some(Body::Endorse(proposal)) => self.find(proposal),
                    _ => None,
                };
                self.status(endorsed.unwrap_or(statement)) == StatementStatus::Agreed
            }
        }
    }

    fn fetched(&self) -> Option<&FetchedDocument> {
        match &self.source {
            Source::Whole(held) => Some(held),
            Source::Quorum(_) => None,
        }
    }

    fn has_open_change(&self) -> bool {
        self.has_pending(ChangeProposal::KIND)
    }

    fn read_whole(&mut self, env: &Env) -> Result<&mut Document, AdminError> {
        if let Source::Quorum(_) = &self.source {
            let tenant = Self::tenant(self).id().to_string();
            self.source =
                Source::Whole(Box::new(connect::tenant_document(env, Some(&tenant), NodeSelection::First)?.held));
        }
        let Source::Whole(held) = &mut self.source else { unreachable!("it was just read") };
        Ok(&mut held.document)
    }

    /// An overview contains the kinds of pending proposals, but not their contents. If one may be equal, or if the
    /// overview shows the effect of the statement already, the command continues with the whole document. It also does
    /// that if only the document shows what the approvers will see.
    fn equal_proposal(
        &mut self,
        env: &Env,
        who: &PrincipalId,
        body: &Body,
        unsent: &[&CheckedStatement],
    ) -> Option<EqualProposal> {
        if let Source::Quorum(quorum) = &self.source {
            let may_endorse = body.endorsement_rule() != EndorsementRule::Single && Self::tenant(self).is_admin(who);
            let is_pending = || match &self.proposals {
                Some(proposals) => proposals.iter().any(|proposal| proposal.body() == Some(body)),
                None => quorum.overview().pending.iter().any(|proposal| proposal.kind == body.kind()),
            };
            let may_be_equal = may_endorse && (is_pending() || Self::tenant(self).shows(body) == Some(true));
            let has_effects =
                is_assessed(body) && Self::tenant(self).is_admin(who) && !follows_from_part(body, Self::tenant(self));
            if !(may_be_equal || has_effects || may_endorse && self.may_have_missed(body).unwrap_or(true)) {
                return None;
            }
            let tenant = Self::tenant(self).id().to_string();
            let mut held = connect::tenant_document(env, Some(&tenant), NodeSelection::First).ok()?.held;
            for statement in unsent {
                if let Insertion::Missing(_) = held.document.insert((*statement).clone()) {
                    // This node is behind the custodians, so what was signed cannot build on its document.
                    return None;
                }
            }
            held.document.refold();
            self.source = Source::Whole(Box::new(held));
        }
        match &mut self.source {
            Source::Whole(held) => held.equal_proposal(env, who, body, unsent),
            Source::Quorum(_) => None,
        }
    }

    fn find(&self, id: &StatementId) -> Option<&CheckedStatement> {
        match &self.source {
            Source::Whole(held) => held.find(id),
            Source::Quorum(_) => self.proposals.iter().flatten().find(|proposal| proposal.id() == *id),
        }
    }

    fn reread(&mut self, env: &Env) -> Result<(), AdminError> {
        Self::reread(self, env)
    }
}
