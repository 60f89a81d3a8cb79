//! What users do: they read a node's replica, sign statements, alone or together, and submit them to one node.

use std::collections::BTreeSet;
use std::ops::Bound;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::Lookup;
use keymesh_wire::body::{
    BackupRequirement, Body, Deactivations, DenialWaiver, EditOp, EpochRef, Expiry, Forgetting, KeyState,
    KeyStateChange, MaxAge, Named, NewNamespace, NewPolicy, NewRoles, Placement, Quota, Renaming, Revocation, Role,
    RoleGrant, RoleRevocation, RootSpec, Scope, Subject,
};
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, PrincipalId, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::limits;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use rand_core::Rng;
use sha2::{Digest, Sha256};

use super::{FollowUp, KnownKey, KnownKeyring, PendingRequest, Run, Waiting};
use crate::agents::evidence_root;
use crate::draw;
use crate::fixture::POLICY;
use crate::node::EPOCH;
use crate::people::{Creator, Signer};

/// A policy like the usual one, with a second rule that cannot be evaluated and therefore forbids everything.
pub(crate) const FAULTY: &str = r#"permit(principal, action, resource)
when { context.zone == "aws/eu-west-1a" && context.launched_by == "deploy" };
forbid(principal, action, resource)
when { 9223372036854775807 + context.pending > 0 };"#;
/// A policy that permits other instances. Where it conflicts with the usual one, neither permits anything alone.
pub(crate) const ELSEWHERE: &str = r#"permit(principal, action, resource) when { context.zone == "aws/eu-west-1b" };"#;
/// A policy that forbids all releases.
pub(crate) const CLOSED: &str = "forbid(principal, action, resource);";
/// A policy that permits other instances with an approval.
pub(crate) const APPROVED: &str =
    r#"permit(principal, action, resource) when { context.zone == "aws/eu-west-1b" && context.approvals >= 1 };"#;
/// A duration that is much longer than a run.
pub(super) const YEARS: Millis = Millis::seconds(10 * 365 * 24 * 3600);
pub(super) const NAMES: [&str; 4] = ["prod", "dev", "data", "logs"];

/// The signers of a statement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Author {
    /// Index of the admin who proposes it.
    pub first: usize,
    /// True if all other admins endorse it at once.
    pub together: bool,
}

impl Run {
    /// Lets a user of a tenant or an operator of the mesh do something.
    pub(super) fn people(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        if self.scenario.bribed && tenant == 0 && draw::chance(&mut self.world.rng, 80) {
            return self.bribe(tenant, node);
        }
        match self.place(95) {
            0..=2 => self.create_keyring(tenant, node, true),
            3 => self.create_keyring(tenant, node, false),
            4..=6 => self.create_key(tenant, node),
            7 | 8 => self.assign_key(tenant, node),
            9 | 10 => self.add_version(tenant, node),
            11 => self.key_state(tenant, node),
            12 | 13 => self.edit(tenant, node),
            14 => self.rename(tenant, node),
            15 => self.create_namespace(tenant, node),
            17 | 91 if self.has_changes(tenant, node) => self.propose_change(tenant, node),
            16 | 17 => self.role(tenant, node),
            18 => self.policy(tenant, node),
            19 => self.evidence(tenant, node),
            20..=22 => self.admins_change(tenant, node),
            23 | 24 => self.revoke(tenant, node),
            25..=28 => self.endorse(tenant, node),
            29 => self.placement(tenant, node),
            30 | 59..=61 => self.propose_root(tenant, node),
            31 | 32 | 66..=71 => self.operate(),
            33 => self.submit_as_outsider(tenant, node),
            34 => self.backdate(tenant, node),
            35 => self.endorse_without_right(tenant, node),
            36 => self.destroy_yesterday(tenant, node),
            37 => self.forge(tenant, node),
            38 => self.remember(tenant, node),
            39 => self.overreach(tenant, node),
            40..=44 => self.contradict(tenant, node),
            45..=53 => self.custody(tenant, node),
            54 => self.open_generation(tenant, node),
            55..=57 => self.rotate_due(tenant, node),
            62 => self.lift_or_limit(tenant, node),
            63..=65 | 72..=74 => self.team(tenant, node),
            75..=77 => self.withdraw(tenant, node),
            78 | 79 => self.forget(tenant, node),
            80 | 81 => self.halt(tenant, node),
            82 => self.limit_lifetime(tenant, node),
            83..=87 => self.client(tenant, node),
            88..=90 => self.approve(tenant, node),
            92 | 93 => self.open_and_repeat(tenant, node),
            94 => self.change_editions(tenant, node),
            _ => self.revoke_and_ask(tenant, node),
        }
    }

    /// Draws an admin, sometimes one that has lost the role.
    pub(super) fn admin(&mut self, tenant: usize, node: usize) -> usize {
        let count = self.tenants[tenant].admins.len();
        if draw::chance(&mut self.world.rng, 150) {
            return self.place(count);
        }
        let able = |run: &Self, admin: &usize| {
            let principal = run.tenants[tenant].admins[*admin].identity.principal();
            run.state(node, tenant).is_some_and(|state| state.is_admin(&principal))
        };
        let able: Vec<usize> = (0..count).filter(|admin| able(self, admin)).collect();
        if able.is_empty() { 0 } else { able[self.place(able.len())] }
    }

    /// Signs a body with one admin and submits it. If it needs endorsements, the other admins often endorse it at once.
    pub(super) fn say(
        &mut self,
        tenant: usize,
        node: usize,
        body: &Body,
        blobs: Vec<Vec<u8>>,
        then: FollowUp,
    ) -> StatementId {
        let first = self.admin(tenant, node);
        self.submit_as(tenant, node, first, body, blobs, then)
    }

    pub(super) fn submit_as(
        &mut self,
        tenant: usize,
        node: usize,
        first: usize,
        body: &Body,
        blobs: Vec<Vec<u8>>,
        then: FollowUp,
    ) -> StatementId {
        let together = body.endorsement_rule() != EndorsementRule::Single && draw::chance(&mut self.world.rng, 600);
        self.submit_by(tenant, node, Author { first, together }, body, blobs, then)
    }

    /// Signs a body with one admin or with all of them and submits it.
    pub(super) fn submit_by(
        &mut self,
        tenant: usize,
        node: usize,
        Author { first, together }: Author,
        body: &Body,
        blobs: Vec<Vec<u8>>,
        then: FollowUp,
    ) -> StatementId {
        let apart = together && self.signs_apart(tenant, node, body);
        let tenancy = &self.tenants[tenant];
        let document = tenancy.document();
        let signers: Vec<&Signer> = match together {
            true => {
                let others = (0..tenancy.admins.len()).filter(|other| *other != first);
                std::iter::once(first).chain(others).map(|admin| &tenancy.admins[admin]).collect()
            }
            false => vec![&tenancy.admins[first]],
        };
        let statements = match apart {
            true => self.world.sign_apart(node, document, &signers, body),
            false => self.world.sign_together(node, document, &signers, body),
        };
        let id = statements[0].id();
        self.submit_statements(node, &statements, blobs, body.kind(), then);
        id
    }

    /// Returns true if the admins sign something without knowing of each other, because equal proposals add up at level 3.
    /// They agree on one proposal for changes of custody, each of which would be carried out.
    fn signs_apart(&mut self, tenant: usize, node: usize, body: &Body) -> bool {
        let is_new = self.state(node, tenant).is_some_and(TenantState::is_at_level_3);
        let moves_custody = matches!(body, Body::ProposeRoot(_) | Body::ReshareRoot(_));
        let can_be = is_new && !moves_custody && body.endorsement_rule() != EndorsementRule::Single;
        can_be && draw::chance(&mut self.world.rng, 200)
    }

    pub(super) fn submit_statements(
        &mut self,
        node: usize,
        statements: &[CheckedStatement],
        blobs: Vec<Vec<u8>>,
        kind: &'static str,
        then: FollowUp,
    ) {
        self.describe_submitted(node, statements);
        let handle = self.world.submit(node, statements, blobs);
        let since = self.world.at();
        self.waiting.push(Waiting { handle, since, what: PendingRequest::Said { kind, node, then } });
    }

    pub(super) fn create_keyring(&mut self, tenant: usize, node: usize, leased: bool) {
        if !self.knows_root(node, tenant) || self.tenants[tenant].keyrings.len() >= 12 {
            return;
        }
        let known: Vec<_> = {
            let state = self.state(node, tenant);
            let there = |id: &&keymesh_wire::ids::NamespaceId| state.is_some_and(|s| s.namespaces.contains_key(*id));
            self.tenants[tenant].namespaces.iter().filter(there).copied().collect()
        };
        if known.is_empty() {
            return;
        }
        let namespace = known[self.place(known.len())];
        let name = &self.free_name(tenant, node, |state, name| state.find_keyring(namespace, name) == Lookup::None);
        let false_public = leased && draw::chance(&mut self.world.rng, 80);
        let published =
            false_public.then(|| keymesh_wire::sealing::SealingSecret::random(&mut self.world.rng).public());
        let admin = self.admin(tenant, node);
        let Some(view) = self.world.node(node).view().cloned() else { return };
        let tenancy = &self.tenants[tenant];
        let Some(root) = tenancy.root else { return };
        let maker = Creator { signer: &tenancy.admins[admin], mesh: self.mesh, tenant: tenancy.id, root };
        let published = published.map(|public| *public.as_bytes());
        let rng = &mut self.world.rng;
        let made = match leased {
            true => maker.leased(&view, namespace, name, tenancy.plan.lease, published, rng),
            false => maker.quorum(namespace, name, rng),
        };
        self.world.plant_creation(&made);
        let keyring = KnownKeyring { id: made.id, leased, false_public };
        let then = FollowUp::Keyring { tenant, keyring };
        self.submit_as(tenant, node, admin, &made.body, made.blobs, then);
    }

    /// Draws a name that is free at a node, which would refuse another. Other nodes may accept the same one meanwhile.
    fn free_name(&mut self, tenant: usize, node: usize, is_free: impl Fn(&TenantState, &str) -> bool) -> String {
        let mut name = NAMES[self.place(NAMES.len())].to_owned();
        while self.state(node, tenant).is_some_and(|state| !is_free(state, &name)) {
            name.push('2');
        }
        name
    }

    /// Draws a keyring that a node knows.
    pub(super) fn keyring_at(&mut self, tenant: usize, node: usize) -> Option<KnownKeyring> {
        let state = self.state(node, tenant)?;
        let seen = |keyring: &&KnownKeyring| state.keyrings.contains_key(&keyring.id);
        let known: Vec<_> = self.tenants[tenant].keyrings.iter().filter(seen).copied().collect();
        if known.is_empty() { None } else { Some(known[self.place(known.len())]) }
    }

    /// Draws a key that a node knows.
    pub(super) fn key_at(&mut self, tenant: usize, node: usize) -> Option<KnownKey> {
        let state = self.state(node, tenant)?;
        let seen = |key: &&KnownKey| state.keys.contains_key(&key.key);
        let known: Vec<_> = self.tenants[tenant].keys.iter().filter(seen).cloned().collect();
        if known.is_empty() { None } else { Some(known[self.place(known.len())].clone()) }
    }

    pub(super) fn fresh(&mut self) -> [u8; 32] {
        let mut data = [0; 32];
        self.world.rng.fill_bytes(&mut data);
        self.world.plant(&data);
        data
    }

    pub(super) fn create_key(&mut self, tenant: usize, node: usize) {
        if !self.knows_root(node, tenant) || self.tenants[tenant].keys.len() >= 40 {
            return;
        }
        let Some(keyring) = self.keyring_at(tenant, node) else { return };
        let data = self.fresh();
        let name = &self.free_name(tenant, node, |state, name| state.find_key(keyring.id, name) == Lookup::None);
        let admin = self.admin(tenant, node);
        let Some(view) = self.world.node(node).view().cloned() else { return };
        let tenancy = &self.tenants[tenant];
        let Some(root) = tenancy.root else { return };
        let maker = Creator { signer: &tenancy.admins[admin], mesh: self.mesh, tenant: tenancy.id, root };
        let made = maker.key(&view, keyring.id, name, &data, &mut self.world.rng);
        self.world.plant_key(&made, &data);
        let key = KnownKey { key: made.id, keyring: keyring.id, leased: keyring.leased, data: vec![data] };
        let tenancy = &self.tenants[tenant];
        let statements = self.world.sign_together(node, tenancy.document(), &[&tenancy.admins[admin]], &made.body);
        self.world.describe_act(|| format!("{} says at n{}: a new key", tenancy.admins[admin].name, node + 1));
        self.submit_statements(node, &statements, made.blobs.clone(), made.body.kind(), FollowUp::Key { tenant, key });
        self.tenants[tenant].made.insert(made.id, (statements, made.blobs));
    }

    pub(super) fn add_version(&mut self, tenant: usize, node: usize) {
        if let Some(known) = self.key_at(tenant, node).filter(|_| self.knows_root(node, tenant)) {
            self.add_version_to(tenant, node, &known);
        }
    }

    pub(super) fn add_version_to(&mut self, tenant: usize, node: usize, known: &KnownKey) {
        let data = self.fresh();
        let admin = self.admin(tenant, node);
        let Some(view) = self.world.node(node).view().cloned() else { return };
        let tenancy = &self.tenants[tenant];
        let Some(root) = tenancy.root else { return };
        let maker = Creator { signer: &tenancy.admins[admin], mesh: self.mesh, tenant: tenancy.id, root };
        let (body, blobs) = maker.version(&view, known.keyring, known.key, &data, &mut self.world.rng);
        if let Body::AddVersion(new) = &body {
            self.world.monitor.model.planted(known.key, new.version.version, &data);
        }
        // A node may store and release it although its reply was lost.
        let known = self.tenants[tenant].keys.iter_mut().find(|other| other.key == known.key);
        known.into_iter().for_each(|known| known.data.push(data));
        self.submit_as(tenant, node, admin, &body, blobs, FollowUp::Nothing);
    }

    fn key_state(&mut self, tenant: usize, node: usize) {
        let Some(KnownKey { key, keyring, .. }) = self.key_at(tenant, node) else { return };
        let states =
            [KeyState::Suspended, KeyState::Active, KeyState::Deactivated, KeyState::Compromised, KeyState::Destroyed];
        let state = states[self.place(states.len())];
        self.say(
            tenant,
            node,
            &Body::SetKeyState(KeyStateChange { key, keyring, state, is_unused: false }),
            Vec::new(),
            FollowUp::Nothing,
        );
    }

    fn edit(&mut self, tenant: usize, node: usize) {
        // No block has this id, so this must not change anything.
        if self.place(4) == 0 && self.state(node, tenant).is_some_and(TenantState::is_at_level_3) {
            let mut id = [0; 32];
            self.world.rng.fill_bytes(&mut id);
            let block = StatementId::from_bytes(id);
            let can_waive = |state: &TenantState| state.has(Rule::RESTORES_MAY_LACK_DENIALS);
            let body = match self.state(node, tenant).is_some_and(can_waive) && self.place(2) == 0 {
                true => Body::WaiveDenials(DenialWaiver { block, admin: PrincipalId::from_bytes(id) }),
                false => Body::Resubmitted(block),
            };
            self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
            return;
        }
        let path = vec![["contact", "owner", "note"][self.place(3)].to_owned()];
        let op = match self.place(3) {
            0 => EditOp::Delete { path },
            _ => EditOp::Put { path, value: format!("at {}", self.world.at()) },
        };
        self.say(tenant, node, &Body::Edit(vec![op]), Vec::new(), FollowUp::Nothing);
    }

    fn rename(&mut self, tenant: usize, node: usize) {
        let object = match self.place(3) {
            0 => self.keyring_at(tenant, node).map(|keyring| Named::Keyring(keyring.id)),
            1 => self.key_at(tenant, node).map(|key| Named::Key(key.key)),
            _ => self.tenants[tenant].namespaces.first().copied().map(Named::Namespace),
        };
        let Some(object) = object else { return };
        let name = NAMES[self.place(NAMES.len())].to_owned();
        let new = Renaming { object, name };
        // Sometimes, one admin tries it alone.
        let is_regular = self.place(4) > 0;
        let regular = self.state(node, tenant).filter(|_| is_regular).map(|state| state.renaming(new.clone()));
        self.say(tenant, node, &regular.unwrap_or(Body::Rename(new)), Vec::new(), FollowUp::Nothing);
    }

    fn create_namespace(&mut self, tenant: usize, node: usize) {
        let parent = self.tenants[tenant].namespaces.first().copied().filter(|_| self.world.at().is_multiple_of(2));
        let name = NAMES[self.place(NAMES.len())].to_owned();
        let admin = self.admin(tenant, node);
        let body = Body::CreateNamespace(NewNamespace { parent, name });
        let tenancy = &self.tenants[tenant];
        let statements = self.world.sign_together(node, tenancy.document(), &[&tenancy.admins[admin]], &body);
        let then = FollowUp::Namespace { tenant, namespace: statements[0].id().into() };
        self.submit_statements(node, &statements, Vec::new(), body.kind(), then);
    }

    fn role(&mut self, tenant: usize, node: usize) {
        let drawn = self.place(self.tenants[tenant].agents.len());
        let principal = self.tenants[tenant].agents[drawn].id();
        let role = [Role::Auditor, Role::NamespaceAdmin][self.place(2)];
        let namespace = self.tenants[tenant].namespaces.first().copied();
        let scope = match namespace.filter(|_| role == Role::NamespaceAdmin) {
            Some(namespace) => Scope::Namespace(namespace),
            None => Scope::Tenant,
        };
        let body = match self.place(2) {
            0 => role_given(self.state(node, tenant), principal, "lea", role, scope),
            _ => Body::RevokeGrant(RoleRevocation { principal, role, scope }),
        };
        self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
    }

    fn policy(&mut self, tenant: usize, node: usize) {
        // Keep the tenant's own policy, so that agents can be served in the end. Use only two keyrings, so that
        // concurrent policies for the same one occur.
        let first = self.tenants[tenant].keyrings.iter().skip(1).take(2);
        let first: Vec<KnownKeyring> = first.copied().collect();
        if first.is_empty() {
            return;
        }
        let keyring = first[self.place(first.len())];
        let text = [POLICY, CLOSED, ELSEWHERE, FAULTY, APPROVED, APPROVED][self.place(6)].to_owned();
        let body = Body::SetPolicy(NewPolicy { scope: Scope::Keyring(keyring.id), text });
        self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
    }

    fn evidence(&mut self, tenant: usize, node: usize) {
        let root = evidence_root();
        let body = match self.place(6) {
            0 => Body::DistrustEvidence(BlobHash::from_bytes(Sha256::digest(&root.certificate).into())),
            _ => Body::TrustEvidence(root),
        };
        self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
    }

    /// Adds, removes or suspends admins. The first two always stay.
    fn admins_change(&mut self, tenant: usize, node: usize) {
        let count = self.tenants[tenant].admins.len();
        let other = (count > 2).then(|| 2 + self.place(count - 2));
        let body = match (self.place(5), other) {
            (0, Some(other)) => Body::RemoveAdmin(self.tenants[tenant].admins[other].identity.principal()),
            (1 | 2, Some(other)) => Body::SuspendAdmin(self.tenants[tenant].admins[other].identity.principal()),
            (3, Some(other)) => Body::LiftSuspension(self.tenants[tenant].admins[other].identity.principal()),
            (0, None)
                if self
                    .world
                    .document(node, self.tenants[tenant].id.into())
                    .is_some_and(|held| held.blocks().has(Rule::REMOVALS_COUNT_ADDITIONS)) =>
            {
                Body::CountAdditions(0)
            }
            _ if count < 6 => {
                let signer = Signer::new("new", &mut self.world.rng);
                let person = signer.person();
                self.tenants[tenant].admins.push(signer);
                Body::AddAdmin(person)
            }
            (_, Some(other)) => Body::AddAdmin(self.tenants[tenant].admins[other].person()),
            _ => return,
        };
        self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
    }

    /// Revokes an agent or its instance, but never the first agent, so that one can be served in the end.
    fn revoke(&mut self, tenant: usize, node: usize) {
        let agents = &self.tenants[tenant].agents;
        let spared = agents[0].instance;
        let agent = 1 + draw::place(&mut self.world.rng, agents.len() - 1);
        let agent = &agents[agent];
        let subject = match draw::place(&mut self.world.rng, 2) {
            0 if agent.instance != spared => Subject::Instance(agent.instance.name()),
            _ => Subject::Agent(agent.id()),
        };
        let whole = self.world.network.is_whole();
        self.say(
            tenant,
            node,
            &Body::Revoke(Revocation { subject, reason: "stolen".into() }),
            Vec::new(),
            FollowUp::Nothing,
        );
        self.count(if whole { "revocations" } else { "revocations during a cut" });
    }

    /// Lifts denials, undoes a deactivation, changes the number of endorsements or a quota, or declares a node lost that never existed. Real
    /// custodians are declared lost only after a disaster has destroyed them.
    fn lift_or_limit(&mut self, tenant: usize, node: usize) {
        let Some(state) = self.state(node, tenant) else { return };
        let denials: Vec<StatementId> = state.denials_from(Bound::Unbounded).map(|denial| denial.statement).collect();
        let document = self.tenants[tenant].document();
        let held = self.world.node(node).replica().and_then(|replica| replica.document(&document));
        let entries = held.into_iter().flat_map(|document| document.graph().entries());
        let changes =
            entries.filter(|entry| matches!(entry.statement.body(), Some(Body::SetKeyState(_) | Body::SetExpiry(_))));
        let changes: Vec<&CheckedStatement> = changes.map(|entry| &entry.statement).collect();
        let deactivates = |statement: &&&CheckedStatement| matches!(statement.body(), Some(Body::SetKeyState(new)) if [KeyState::Deactivated, KeyState::Compromised].contains(&new.state));
        let last = changes.iter().rfind(deactivates);
        let mut undone = Vec::from_iter(last.map(|last| Deactivations::new(last.author(), vec![last.id()])));
        let said: Vec<StatementId> = changes.iter().map(|statement| statement.id()).chain(denials).collect();
        let body = match self.place(6) {
            // Quotas are never reached here; tests of the replica cover refusals.
            5 => Body::SetQuota(Quota {
                scope: Scope::Tenant,
                keys: [None, Some(1 << 20), Some(1 << 21)][self.place(3)],
            }),
            0 => Body::SetEndorsements(1 + self.place(2) as u8),
            1 => {
                let mut id = [0; 32];
                self.world.rng.fill_bytes(&mut id);
                Body::DeclareLost(vec![NodeId::from_bytes(id)])
            }
            2 if !undone.is_empty() => Body::UndoDeactivations(undone.remove(0)),
            _ if said.is_empty() => return,
            _ => Body::Lift(vec![said[self.place(said.len())]]),
        };
        self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
    }

    /// Limits the age of keys, or lets a key expire. It expired years ago or will expire in years, so that all clocks agree.
    fn limit_lifetime(&mut self, tenant: usize, node: usize) {
        if !self.state(node, tenant).is_some_and(TenantState::is_at_level_3) {
            return;
        }
        // Keep the first key of each class, so that agents can be served in the end.
        let others = self.tenants[tenant].keys.get(4..).unwrap_or_default().to_vec();
        let body = match self.place(3) {
            0 => match (
                self.place(2),
                self.state(node, tenant).is_some_and(|state| state.is_in_use(&Body::RequireBackup(None))),
            ) {
                (drawn, true) if others.len() % 2 == 1 => Body::RequireBackup((drawn == 1).then(backup_requirement)),
                (drawn, _) => Body::SetMaxAge(MaxAge { scope: Scope::Tenant, age: [None, Some(YEARS)][drawn] }),
            },
            _ if others.is_empty() => return,
            drawn => {
                let known = &others[self.place(others.len())];
                let until = [WallTime(EPOCH - YEARS.0), WallTime(EPOCH + YEARS.0)][drawn - 1];
                Body::SetExpiry(Expiry { keyring: known.keyring, key: Some(known.key), until })
            }
        };
        self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
    }

    /// Lets an admin withdraw an own proposal or endorsement that waits.
    fn withdraw(&mut self, tenant: usize, node: usize) {
        let Some(state) = self.state(node, tenant).filter(|state| state.is_at_level_3()) else { return };
        let pending: BTreeSet<StatementId> = state.pending.iter().map(|pending| pending.statement).collect();
        let tenancy = &self.tenants[tenant];
        let held = self.world.node(node).replica().and_then(|replica| replica.document(&tenancy.document()));
        let entries = held.into_iter().flat_map(|document| document.graph().entries());
        let waits = |statement: &&CheckedStatement| match statement.body() {
            Some(Body::Endorse(target)) => pending.contains(target),
            _ => pending.contains(&statement.id()),
        };
        let by_admin = |statement: &CheckedStatement| {
            let mut admins = tenancy.admins.iter();
            Some((admins.position(|admin| admin.identity.principal() == statement.author())?, statement.id()))
        };
        let own: Vec<(usize, StatementId)> =
            entries.map(|entry| &entry.statement).filter(waits).filter_map(by_admin).collect();
        if own.is_empty() {
            return;
        }
        let (admin, target) = own[self.place(own.len())];
        self.submit_as(tenant, node, admin, &Body::Withdraw(target), Vec::new(), FollowUp::Nothing);
    }

    /// Lets the admins remove revoked instances from the state, at once or after a day.
    fn forget(&mut self, tenant: usize, node: usize) {
        let Some(state) = self.state(node, tenant).filter(|state| state.is_at_level_3()) else { return };
        let revoked: BTreeSet<String> = (state.denials_from(Bound::Unbounded))
            .filter_map(|denial| match &denial.subject {
                Subject::Instance(instance) => Some(instance.clone()),
                Subject::Agent(_) | Subject::Fleet(_) => None,
            })
            .collect();
        let what = match self.place(3) {
            0 => Forgetting::After(None),
            _ if revoked.is_empty() => Forgetting::After(Some(Millis::seconds(24 * 3600))),
            _ => Forgetting::Instances(revoked.into_iter().take(limits::FORGET_TARGETS).collect()),
        };
        self.say(tenant, node, &Body::ForgetInstances(what), Vec::new(), FollowUp::Nothing);
    }

    /// Endorses a pending proposal.
    fn endorse(&mut self, tenant: usize, node: usize) {
        let Some(state) = self.state(node, tenant) else { return };
        let pending: Vec<StatementId> = state.pending.iter().map(|pending| pending.statement).collect();
        if pending.is_empty() {
            return;
        }
        let target = pending[self.place(pending.len())];
        self.say(tenant, node, &Body::Endorse(target), Vec::new(), FollowUp::Nothing);
    }

    /// Places or displaces a node. Custodians are displaced only if enough of their committee remain.
    fn placement(&mut self, tenant: usize, node: usize) {
        let spared = |place: &usize| self.is_dispensable(tenant, *place);
        let free: Vec<usize> = (1..self.world.size()).filter(spared).collect();
        if free.is_empty() {
            return;
        }
        let place = free[self.place(free.len())];
        let body = match self.place(3) {
            0 => {
                self.tenants[tenant].displaced.insert(place);
                Body::DisplaceNode(self.world.node(place).id())
            }
            _ => {
                let lessee = self.place(4) > 0;
                let own = self.state(node, tenant).is_some_and(TenantState::is_at_level_3) && self.place(4) == 0;
                Body::PlaceNode(Placement { lessee, own, ..self.world.node(place).placement() })
            }
        };
        self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
    }

    /// Proposes another root, with the same or other custodians. It must not affect keys under the first one.
    fn propose_root(&mut self, tenant: usize, node: usize) {
        let roots = self.state(node, tenant).map_or(0, |state| state.roots.len());
        if roots >= 3 || self.tenants[tenant].plan.committees.is_empty() {
            return;
        }
        let mut spec = self.root_spec(tenant);
        if let Some(root) = self.tenants[tenant].root
            && draw::chance(&mut self.world.rng, 700)
            && let Some(others) = self.next_committee(tenant, node, EpochRef { root, committee: 0, epoch: 1 })
        {
            spec.committees[0] = others;
            self.count("second roots of other custodians");
        }
        self.say(tenant, node, &Body::ProposeRoot(spec), Vec::new(), FollowUp::Nothing);
    }

    pub(super) fn root_spec(&self, tenant: usize) -> RootSpec {
        let committees = &self.tenants[tenant].plan.committees;
        RootSpec::from(committees.iter().map(|plan| self.spec(plan)).collect::<Vec<_>>())
    }

    /// Returns true if a tenant does not need a node.
    pub(super) fn is_dispensable(&self, tenant: usize, place: usize) -> bool {
        let displaced = &self.tenants[tenant].displaced;
        self.share_holders_of_roots(tenant).iter().filter(|circle| circle.plan.members.contains(&place)).all(|circle| {
            let gone = |member: &&usize| {
                **member == place
                    || displaced.contains(member)
                    || self.spoiled.contains(member)
                    || circle.lacking.contains(member)
                    || self.scenario.byzantine.contains(member)
            };
            circle.plan.members.iter().filter(|member| !gone(member)).count() >= circle.plan.needed()
        })
    }

    /// Submits an order to destroy a key that the admins signed yesterday, so that its delay is already over.
    pub(super) fn destroy_yesterday(&mut self, tenant: usize, node: usize) {
        // Keep the first key of each class, so that agents can be served in the end.
        let others = self.tenants[tenant].keys.get(4..).unwrap_or_default().to_vec();
        if others.is_empty() {
            return;
        }
        let known = others[self.place(others.len())].clone();
        if self.state(node, tenant).is_none_or(|state| !state.keys.contains_key(&known.key)) {
            return;
        }
        let change =
            KeyStateChange { key: known.key, keyring: known.keyring, state: KeyState::Destroyed, is_unused: false };
        let body = Body::SetKeyState(change);
        let tenancy = &self.tenants[tenant];
        let signers: Vec<&Signer> = tenancy.admins.iter().collect();
        let yesterday = EPOCH + self.world.at() - 25 * 3_600_000;
        let statements = self.world.together_at(node, tenancy.document(), &signers, WallTime(yesterday), &body);
        self.submit_statements(node, &statements, Vec::new(), body.kind(), FollowUp::Nothing);
        self.count("keys destroyed yesterday");
        // The creator never received a reply and submits the key again.
        let made = self.tenants[tenant].made.get(&known.key).cloned();
        if let (Some((statements, blobs)), Some(other)) = (made, self.holder(tenant)) {
            self.pass(1_500);
            self.submit_statements(other, &statements, blobs, "create-key once more", FollowUp::Nothing);
        }
    }

    /// Revokes an agent at one node and requests a key from another at once, before the revocation can have reached it.
    fn revoke_and_ask(&mut self, tenant: usize, node: usize) {
        self.revoke(tenant, node);
        let Some(other) = self.holder(tenant) else { return };
        for agent in 1..self.tenants[tenant].agents.len().min(4) {
            let leased = self.tenants[tenant].keys.iter().find(|known| known.leased).map(|known| known.key);
            if let Some(key) = leased {
                self.release_at(tenant, other, agent, key);
            }
        }
    }

    /// Returns a key by id.
    pub(super) fn known_key(&self, tenant: usize, key: &KeyId) -> Option<&KnownKey> {
        self.tenants[tenant].keys.iter().find(|known| known.key == *key)
    }
}

pub(super) fn backup_requirement() -> BackupRequirement {
    let required = serde_json::json!({ "committee": 0, "name": "safe", "recipient": BlobHash::of(b"card") });
    serde_json::from_value(required).expect("all fields")
}

/// Returns the statement with which admins give a role: the newest kind that the tenant's level permits.
pub(super) fn role_given(
    state: Option<&TenantState>,
    principal: PrincipalId,
    name: &str,
    role: Role,
    scope: Scope,
) -> Body {
    let name = name.to_owned();
    match state.is_some_and(TenantState::is_at_level_3) {
        true => Body::AssignRoles(NewRoles { principal, name, scope, roles: vec![role], until: None }),
        false => Body::Grant(RoleGrant { principal, name, role, scope }),
    }
}
