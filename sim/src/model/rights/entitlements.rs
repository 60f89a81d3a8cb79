//! The right that each kind of statement needs.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{
    Body, CommitteeSpec, EpochRef, HolderSet, NewHalt, Placement, Reshare, Role, RootSpec, Scope,
};
use keymesh_wire::ids::{KeyringId, NodeId, RootId, StatementId};

use super::{Needs, Rights, Viewpoint, needs, widens};
use crate::model::blocks::replaces_voters;

impl<'s> Rights<'s> {
    fn is_custodian(&self, from: Viewpoint<'s>, node: &NodeId) -> bool {
        let proposals = self.log.of_kind("propose-root").chain(self.log.of_kind("reshare-root"));
        let mut of_the_node = proposals.filter(|place| match self.log.body(*place) {
            Some(Body::ProposeRoot(spec)) => spec.committees.iter().any(|c| c.members.contains(node)),
            Some(Body::ReshareRoot(change)) => change.spec.members.contains(node),
            _ => false,
        });
        self.placed(from).contains_key(node) && of_the_node.any(|place| self.passed(from, place))
    }

    /// Returns the members that one committee of a root has or may have: the first ones, and those in valid proposals
    /// to reshare it. Returns none if the root is not in effect.
    fn sharings(&self, from: Viewpoint<'s>, of: &EpochRef) -> Vec<&'s CommitteeSpec> {
        let root = self.log.place(&StatementId::from(of.root)).filter(|root| self.passed(from, *root));
        let Some(Body::ProposeRoot(spec)) = root.and_then(|root| self.log.body(root)) else { return Vec::new() };
        let Some(first) = spec.committees.get(usize::from(of.committee)) else { return Vec::new() };
        let mut all = vec![first];
        for place in self.log.of_kind("reshare-root") {
            if let Some(Body::ReshareRoot(change)) = self.log.body(place)
                && (change.sharing.root, change.sharing.committee) == (of.root, of.committee)
                && self.sees(from, place)
                && self.holds(from.stage, place)
            {
                all.push(&change.spec);
            }
        }
        all
    }

    /// Returns true if decisions may name this root before the admins have agreed on it.
    fn is_proposed_root(&self, from: Viewpoint<'s>, root: RootId) -> bool {
        let place =
            self.log.place(&root.into()).filter(|place| self.sees(from, *place) && self.holds(from.stage, *place));
        self.is_at_level_7() && place.is_some_and(|place| matches!(self.log.body(place), Some(Body::ProposeRoot(_))))
    }

    /// Returns the recovery holders that a statement in effect names.
    fn holder_set(&self, from: Viewpoint<'s>, id: &StatementId) -> Option<&'s HolderSet> {
        let place = self.log.place(id).filter(|place| self.passed(from, *place))?;
        match self.log.body(place) {
            Some(Body::NameHolders(set)) => Some(set),
            _ => None,
        }
    }

    /// Returns the providers of the tenant's nodes, except those that the admins accepted.
    fn distrusted_providers(&self, from: Viewpoint<'s>) -> BTreeSet<String> {
        let mut providers: BTreeSet<String> = self.placed(from).into_values().map(|at| at.provider).collect();
        for place in self.log.of_kind("accept-provider").filter(|place| self.passed(from, *place)) {
            if let Some(Body::AcceptProvider(provider)) = self.log.body(place) {
                providers.remove(provider);
            }
        }
        providers
    }

    /// Returns true if, after a reshare, each distrusted provider is below the threshold of one committee, in all epochs
    /// from which it may have kept shares (I1).
    fn stays_sound(&self, from: Viewpoint<'s>, change: &Reshare) -> bool {
        let placed = self.placed(from);
        let root = self.log.place(&StatementId::from(change.sharing.root));
        let Some(Body::ProposeRoot(spec)) = root.and_then(|root| self.log.body(root)) else { return false };
        let others = (0u8..).zip(&spec.committees).map(|(place, _)| place).filter(|p| *p != change.sharing.committee);
        let mut parts: Vec<Vec<&CommitteeSpec>> =
            others.map(|committee| self.sharings(from, &EpochRef { committee, ..change.sharing })).collect();
        parts.push(vec![&change.spec]);
        self.distrusted_providers(from).iter().all(|provider| {
            parts.iter().any(|sharings| {
                sharings.iter().all(|spec| {
                    let there = |member: &&NodeId| is_held_by(placed.get(*member), provider);
                    spec.members.iter().filter(there).count() < usize::from(spec.threshold)
                })
            })
        })
    }

    /// Returns true if the author of a statement may sign one with this content.
    pub(super) fn is_entitled(&self, stage: usize, place: usize, body: &Body) -> bool {
        let from = self.before(stage, place);
        let who = self.log.author(place);
        let tenant = !self.first_nodes.is_empty();
        let may_in = |keyring: &KeyringId, role: Role| {
            self.namespace_of(from, keyring).is_some() && self.may(from, &who, role, Scope::Keyring(*keyring))
        };
        match self.log.at(place).signed_body().unwrap_or(body) {
            _ if self.is_founders_setting(place) => self.is_admin(from, &who),
            Body::Step(_) | Body::ProposeChange(_) => self.may_continue_change(stage, place),
            Body::MeshGenesis(_) | Body::TenantGenesis(_) => place == 0 && self.founders.contains(&who),
            Body::Endorse(target) => {
                let Some(target) = self.log.place(target).filter(|target| self.sees(from, *target)) else {
                    return false;
                };
                let Some(proposal) = self.log.body(target) else { return false };
                let is_admin = match proposal {
                    Body::RemoveAdmin(_) => self.admins_from(from).contains(&who),
                    _ => self.is_admin(from, &who),
                };
                self.is_proposal(target) && self.holds(stage, target) && is_admin
            }
            Body::RemoveAdmin(_) => self.admins_from(from).contains(&who),
            Body::CountAdditions(_) => self.is_at_level_6() && self.admins_from(from).contains(&who),
            Body::SuspendAdmin(whom) => {
                *whom != who && self.admins_from(from).contains(whom) && self.is_admin(from, &who)
            }
            Body::AssignRoles(new) => {
                tenant
                    && self.is_at_level_3()
                    && self.around(from, new.scope).is_some()
                    && (self.is_admin(from, &who) || self.may_alone(from, &who, body))
            }
            Body::Withdraw(target) => {
                let target = self.log.place(target).filter(|target| self.log.ancestors(place).has(*target));
                let is_own = target.is_some_and(|target| self.log.author(target) == who);
                let proposed = target.and_then(|target| self.proposal_of(target));
                let proposed = proposed.filter(|of| self.is_proposal(*of)).and_then(|of| self.log.body(of));
                let can_be = |body: &Body| widens(body) || replaces_voters(body);
                // At level 4, a removed or suspended admin can withdraw nothing.
                let has_rights = || {
                    self.is_admin(from, &who)
                        || self.placed(from).contains_key(&who)
                        || self.grants_from(from).iter().any(|given| given.what.0 == who)
                };
                let may = !self.is_at_level_4() || has_rights();
                self.is_at_level_3() && may && is_own && proposed.is_some_and(can_be)
            }
            Body::ForgetInstances(_) | Body::SetMaxAge(_) => {
                tenant && self.is_at_level_3() && self.is_admin(from, &who)
            }
            Body::Resubmitted(_) => {
                (if tenant { self.is_at_level_3() } else { self.is_at_level_4() }) && self.is_admin(from, &who)
            }
            Body::WaiveDenials(_) => self.is_at_level_4() && self.is_admin(from, &who),
            Body::AcceptProvider(_) | Body::UseMasks(_) | Body::SendSetShares(_) => {
                tenant && self.is_at_level_4() && self.is_admin(from, &who)
            }
            Body::SetOwner(_) | Body::SetFleet(_) => tenant && self.is_at_level_5() && self.is_admin(from, &who),
            Body::SetSecrets(_) => tenant && self.is_at_level_4() && self.is_custodian(from, &who),
            Body::CopyHeader(_) => tenant && self.is_at_level_4() && self.placed(from).contains_key(&who),
            Body::VerifyBackup(_) | Body::Restore(_) => self.is_at_level_3() && self.is_admin(from, &who),
            Body::SetExpiry(expiry) => tenant && self.is_at_level_3() && may_in(&expiry.keyring, Role::KeyMaker),
            Body::SetAttributes(new) => tenant && self.is_at_level_3() && may_in(&new.keyring, Role::KeyMaker),
            Body::AddClient(new) => {
                tenant
                    && self.is_at_level_3()
                    && self.namespace_of(from, &new.keyring).is_some()
                    && (self.is_admin(from, &who) || self.may_alone(from, &who, body))
            }
            Body::RevokeClient(gone) => tenant && self.is_at_level_3() && may_in(&gone.keyring, Role::NamespaceAdmin),
            Body::ConfirmErasure(_) => tenant && self.is_at_level_3() && self.placed(from).contains_key(&who),
            Body::ServeHardware(of) => {
                let sharing = EpochRef { root: of.root, committee: 0, epoch: 0 };
                let is_root = !self.sharings(from, &sharing).is_empty();
                tenant && self.is_at_level_3() && is_root && self.placed(from).contains_key(&who)
            }
            Body::NameVoters(nodes) => {
                !tenant && self.is_at_level_3() && self.is_admin(from, &who) && {
                    let members = self.admissions(from);
                    nodes.iter().all(|node| members.contains_key(node))
                }
            }
            Body::Halt(NewHalt { scope, .. }) | Body::Resume(scope) => {
                (tenant || *scope == Scope::Tenant) && self.is_at_level_3() && self.is_admin(from, &who)
            }
            Body::DeclareLost(_) => (tenant || self.is_at_level_3()) && self.is_admin(from, &who),
            Body::AddAdmin(_) | Body::LiftSuspension(_) | Body::Edit(_) | Body::AdoptLevel(_) => {
                self.is_admin(from, &who)
            }
            Body::Lift(_) | Body::SetEndorsements(_) | Body::BeginHistory(_) => tenant && self.is_admin(from, &who),
            Body::AdmitNode(_) | Body::RemoveNode(_) => !tenant && self.is_admin(from, &who),
            Body::PlaceNode(placed) if placed.own => tenant && self.is_at_level_3() && self.is_admin(from, &who),
            Body::PlaceNode(_)
            | Body::DisplaceNode(_)
            | Body::Grant(_)
            | Body::SetQuota(_)
            | Body::DistrustEvidence(_)
            | Body::Revoke(_) => tenant && self.is_admin(from, &who),
            Body::Rename(_) => {
                let needs_others = self.needed_endorsements(from).min(self.admins_from(from).len()) > 1;
                tenant && self.is_admin(from, &who) && !(self.is_at_level_6() && needs_others)
            }
            Body::SetName(_)
            | Body::ReplaceAgents(_)
            | Body::RequireBackup(_)
            | Body::SetInheritance(_)
            | Body::LendKey(_)
            | Body::DeclareUnused(_) => tenant && self.is_at_level_6() && self.is_admin(from, &who),
            Body::WaiveProof(_) | Body::WaiveBackup(_) | Body::EndVersion(_) | Body::RetireTenant => {
                tenant && self.is_at_level_7() && self.is_admin(from, &who)
            }
            Body::UndoDeactivations(undone) => {
                let has_rights = self.admins_from(from).contains(&undone.author)
                    || self.placed(from).contains_key(&undone.author)
                    || self.grants_from(from).iter().any(|given| given.what.0 == undone.author);
                tenant && self.is_at_level_6() && self.is_admin(from, &who) && (!has_rights || self.is_at_level_7())
            }
            Body::Approve(word) => {
                tenant
                    && self.namespace_of(from, &word.keyring).is_some()
                    && self.has_role(from, &who, Role::Approver, Scope::Keyring(word.keyring))
            }
            Body::SetPolicy(_) | Body::TrustEvidence(_) => {
                tenant && (self.is_admin(from, &who) || self.may_alone(from, &who, body))
            }
            Body::Delegate(new) => {
                let stands = self.namespace(from, &new.namespace).is_some();
                tenant && stands && (self.is_admin(from, &who) || self.may_alone(from, &who, body))
            }
            Body::RevokeGrant(gone) => {
                let what = (gone.principal, gone.role, gone.scope);
                tenant && (self.is_admin(from, &who) || self.gave_alone(from, &who, what))
            }
            Body::ProposeRoot(spec) => {
                let is_known = spec.hardware.is_empty() || self.is_at_level_3();
                tenant
                    && is_known
                    && self.is_admin(from, &who)
                    && is_sound(spec, &self.placed(from), &self.distrusted_providers(from))
            }
            Body::ReshareRoot(change) => {
                let placed = self.placed(from);
                tenant
                    && self.is_admin(from, &who)
                    && !self.sharings(from, &change.sharing).is_empty()
                    && change.spec.members.iter().all(|member| placed.contains_key(member))
                    && self.stays_sound(from, change)
                    && change.recovery.as_ref().is_none_or(|recovery| {
                        let set = self.holder_set(from, &recovery.set);
                        self.is_at_level_3() && set.is_some_and(|set| set.root == change.sharing.root)
                    })
            }
            Body::NameHolders(new) => {
                let sharing = EpochRef { root: new.root, committee: 0, epoch: 0 };
                let is_root = !self.sharings(from, &sharing).is_empty() || self.is_proposed_root(from, new.root);
                tenant && self.is_at_level_3() && is_root && self.is_admin(from, &who)
            }
            Body::DealToHolders(new) => {
                let set = self.holder_set(from, &new.set).filter(|set| set.root == new.sharing.root);
                let mut sharings = self.sharings(from, &new.sharing).into_iter();
                self.is_at_level_3() && set.is_some() && sharings.any(|spec| spec.members.contains(&who))
            }
            Body::PassDrill(passed) => {
                self.is_at_level_3() && self.holder_set(from, &passed.set).is_some() && self.is_admin(from, &who)
            }
            Body::DealForRecovery(new) => {
                self.is_at_level_3() && !self.sharings(from, &new.sharing).is_empty() && self.is_admin(from, &who)
            }
            Body::ReplaceRoot(new) => {
                let is_root = |root| !self.sharings(from, &EpochRef { root, committee: 0, epoch: 0 }).is_empty();
                self.is_at_level_3()
                    && is_root(new.root)
                    && (is_root(new.by) || self.is_proposed_root(from, new.by))
                    && self.is_admin(from, &who)
            }
            Body::RetireRoot(new) => {
                let is_replaced = self.log.of_kind("replace-root").any(|place| {
                    matches!(self.log.body(place), Some(Body::ReplaceRoot(known)) if known.root == new.root)
                        && self.passed(from, place)
                });
                self.is_at_level_3() && is_replaced && self.is_admin(from, &who)
            }
            Body::RefreshShares(sharing) => {
                let sharings = self.sharings(from, sharing);
                let has_a_share = sharings.iter().any(|spec| spec.members.contains(&who));
                tenant && !sharings.is_empty() && (has_a_share || self.is_admin(from, &who))
            }
            Body::Sharing(word) => {
                tenant && self.sharings(from, &word.sharing).iter().any(|spec| spec.members.contains(&who))
            }
            Body::CreateNamespace(new) => {
                let stands = new.parent.is_none_or(|parent| self.namespace(from, &parent).is_some());
                tenant
                    && stands
                    && self.may(from, &who, Role::KeyringMaker, new.parent.map_or(Scope::Tenant, Scope::Namespace))
            }
            Body::CreateKeyring(new) => {
                let stands = self.namespace(from, &new.namespace).is_some();
                tenant && stands && self.may(from, &who, Role::KeyringMaker, Scope::Namespace(new.namespace))
            }
            Body::OpenGeneration(new) => {
                let is_known = new.root.is_none() || self.is_at_level_3();
                tenant && is_known && may_in(&new.keyring, Role::KeyringMaker)
            }
            Body::CreateKey(new) => {
                let may_name = |launcher: &str| {
                    self.is_at_level_5()
                        && (self.is_admin(from, &who) || self.launches(from, &who, launcher, new.keyring))
                };
                tenant
                    && may_in(&new.keyring, Role::KeyMaker)
                    && new.owner.iter().all(|owner| may_name(&owner.launcher))
            }
            Body::AddVersion(new) => tenant && may_in(&new.keyring, Role::KeyMaker),
            Body::SetKeyState(change) if needs(body) == Needs::One => tenant && may_in(&change.keyring, Role::KeyMaker),
            Body::SetKeyState(_) => tenant && self.is_admin(from, &who),
            Body::MarkDisk(_) | Body::ReportNeed(_) | Body::ReportUse(_) => {
                tenant && self.is_at_level_6() && self.placed(from).contains_key(&who)
            }
            Body::VoteKey(_) if !self.is_at_level_5() => false,
            Body::VoteTransfer(_) if !self.is_at_level_6() => false,
            // At level 3, the last block determines who votes for machines, so that a replaced custodian does not.
            Body::VoteEnrolment(_) | Body::VoteKey(_) | Body::VoteTransfer(_)
                if self.is_at_level_3() && !self.claimed.get() =>
            {
                tenant
                    && self.placed(from).contains_key(&who)
                    && self.settled.as_ref().is_some_and(|settled| settled.enrollers.contains(&who))
            }
            Body::AttestRoot(_)
            | Body::VoteEnrolment(_)
            | Body::VoteKey(_)
            | Body::VoteTransfer(_)
            | Body::Witness(_) => tenant && self.is_custodian(from, &who),
            Body::AccuseCustodian(_) | Body::ReportFork(_) => tenant && self.placed(from).contains_key(&who),
            // Displaced and removed nodes still vote, unless more than half of the admins took their seats.
            Body::Block(_) => {
                self.settled.as_ref().is_some_and(|settled| settled.votes(&who))
                    || if tenant {
                        self.placed(from).contains_key(&who)
                    } else {
                        self.admissions(from).contains_key(&who)
                    }
            }
            Body::AttestGeneration(_) | Body::AccuseGeneration(_) | Body::CopyGeneration(_) => {
                let is_known = !matches!(body, Body::CopyGeneration(_)) || self.is_at_level_3();
                is_known && self.placed(from).get(&who).is_some_and(|placement| placement.lessee)
            }
        }
    }
}

/// Returns true if a provider can read the shares of a node. It cannot on the tenant's own hardware.
fn is_held_by(placed: Option<&Placement>, provider: &str) -> bool {
    placed.is_some_and(|at| !at.own && at.provider == provider)
}

/// Returns true if all members are placed and each of `providers` is below the threshold of some committee (I1).
fn is_sound(spec: &RootSpec, placed: &BTreeMap<NodeId, Placement>, providers: &BTreeSet<String>) -> bool {
    let members = || spec.committees.iter().flat_map(|committee| &committee.members);
    let kept_out = |name: &String| {
        spec.committees.iter().any(|committee| {
            let shares = committee.members.iter().filter(|member| is_held_by(placed.get(*member), name)).count();
            shares < usize::from(committee.threshold)
        })
    };
    members().all(|member| placed.contains_key(member)) && providers.iter().all(kept_out)
}
