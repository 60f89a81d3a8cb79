//! One comparison of a file with its tenant: the differences, the change that resolves them, and the other proposals.

use std::path::{Path, PathBuf};

use keymesh_advisor::proposal::list::Proposal;
use keymesh_wire::body::{Body, Scope};
use keymesh_wire::ids::PrincipalId;

use super::difference::{self, Action, Direction, Extras, Step};
use super::draft::Draft;
use super::origins;
use super::proposals::{self, Obsolete, OtherProposal, ProposalState};
use super::read::TenantFile;
use super::setup::Present;
use super::team_files;
use crate::change::{self, Change};
use crate::error::AdminError;
use crate::session::change_set::BaseState as _;
use crate::session::env::Env;
use crate::session::right::Right;
use crate::text::format::printable;
use crate::text::ids::short;
use crate::warning::WarningKind;

#[derive(Debug)]
pub(super) struct Comparison {
    pub present: Present,
    /// The file's scope; absent while it does not exist.
    pub scope: Option<Scope>,
    /// The path of a file that may be one of several for the whole tenant.
    pub partial_file: Option<PathBuf>,
    pub steps: Vec<Step>,
    /// Absent if the signer's roles hide a part of the tenant.
    pub draft: Option<Draft>,
    pub proposals: Vec<OtherProposal>,
}

impl Comparison {
    pub(super) fn read(env: &Env, file: &TenantFile, extras: Extras) -> Result<Self, AdminError> {
        Self::of(env, file, Present::read(env)?, extras)
    }

    pub(super) fn of(env: &Env, file: &TenantFile, mut present: Present, extras: Extras) -> Result<Self, AdminError> {
        let wanted = file.for_tenant(env, &mut present)?;
        if extras == Extras::Prune {
            team_files::warn_of_pruning(env, &wanted, &present);
        }
        let steps = difference::between(&wanted, &present, extras, env.now());
        let draft = Draft::of(&mut present, &steps.iter().collect::<Vec<_>>(), env.signer()?.principal(), env.now());
        let partial_file = file.unscoped_path().filter(|_| matches!(extras, Extras::Keep)).map(Path::to_owned);
        let mut comparison = Self {
            scope: present.scope(&wanted.scope),
            partial_file,
            present,
            steps,
            draft: None,
            proposals: Vec::new(),
        };
        // If a step cannot be taken, `apply` proposes no removals.
        let is_held_back =
            comparison.steps.iter().any(|step| matches!(step.action, Action::Blocked(_) | Action::Hidden));
        let (others, signer) = (
            Vec::from_iter(comparison.steps.iter().filter(|step| step.direction != Direction::Remove)),
            env.signer()?.principal(),
        );
        let possible = is_held_back.then(|| Draft::of(&mut comparison.present, &others, signer, env.now())).flatten();
        possible
            .as_ref()
            .or(draft.as_ref())
            .iter()
            .try_for_each(|draft| comparison.find_proposals(env, &draft.change))?;
        Ok(Self { draft, ..comparison })
    }

    /// Finds the proposals in the file's scope, other than those for this change.
    pub(super) fn find_proposals(&mut self, env: &Env, wanted: &Change) -> Result<(), AdminError> {
        if let Some((document, scope)) = self.present.part.whole_document().zip(self.scope) {
            self.proposals = proposals::others(env, document, scope, wanted, &env.signer()?.principal());
        }
        let kept = self.partial_file.as_ref().map(|file| origins::of_other_files(env, file)).unwrap_or_default();
        for proposal in self.proposals.iter_mut().filter(|one| one.state == ProposalState::Replaced) {
            let Some(file) = kept.get(&proposal.statement) else { continue };
            let (id, file) = (short(&proposal.statement), printable(&file.to_string_lossy()));
            let warning = format!(
                "your change from {file} still waits; if this file reverts it, run: keymesh pending withdraw {id}"
            );
            env.warn(WarningKind::WiderAccess, warning);
            proposal.state = ProposalState::Waits;
        }
        Ok(())
    }

    /// Finds the proposals that the whole file makes obsolete.
    pub(super) fn obsolete(&self, env: &Env, signer: &PrincipalId) -> Obsolete {
        let (Some(document), Some(scope), Some(draft)) = (self.present.part.whole_document(), self.scope, &self.draft)
        else {
            return Obsolete::default();
        };
        let kept = self.partial_file.as_ref().map(|file| origins::of_other_files(env, file)).unwrap_or_default();
        let mut obsolete = Obsolete::find(document, scope, &draft.change, signer);
        obsolete.abandons.retain(|change| !kept.contains_key(change));
        obsolete
    }

    pub(super) fn has_replaced_proposals(&self) -> bool {
        self.proposals.iter().any(|proposal| proposal.state == ProposalState::Replaced)
    }

    /// Returns true if the signer proposes the steps as one change.
    pub(super) fn is_one_change(&self, signer: &PrincipalId) -> bool {
        self.draft.is_some() && change::may_propose(self.present.tenant(), signer) && !self.revokes_at_once(signer)
    }

    /// Returns true if the file only revokes, and the signer may do that alone. A revocation must not wait (I4). But if the same
    /// change is already proposed, the signer only wants to agree to it.
    pub(super) fn revokes_at_once(&self, signer: &PrincipalId) -> bool {
        let (Some(document), Some(draft)) = (self.present.part.whole_document(), &self.draft) else { return false };
        let Some(tenant) = document.tenant() else { return false };
        let is_equal = |one: Proposal<'_>| draft.change.is_proposed_by(document, &one.id());
        self.steps.iter().all(|step| step.operation().is_none() || step.direction == Direction::Remove)
            && draft.change.steps.iter().any(Body::restricts)
            && draft.change.steps.iter().all(|step| Right::to(tenant, step).is_held(tenant, signer))
            && !(change::may_propose(tenant, signer) && Proposal::all(document).any(is_equal))
    }
}
