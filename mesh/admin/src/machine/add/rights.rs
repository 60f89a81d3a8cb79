//! The changes of rights and policies that a new machine needs.

use keymesh_advisor::effects::Warning;
use keymesh_advisor::partial_state::PartialState;
use keymesh_entries::excerpts::machines::MachineExcerpt;
use keymesh_mesh::evidence::join;
use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot, InstanceFacts, NewRoles, Owner, Role, Scope};
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId};

use super::replacement::{Replacement, enrolled_agents};
use crate::error::{AdminError, ErrorKind};
use crate::machine::{replace, revoke};
use crate::plan::PlannedChange;
use crate::session::change_set::ChangeSet;
use crate::session::env::Env;
use crate::session::level_gate::ensure_administered;
use crate::session::lookup;
use crate::session::partial_tenant::PartialTenant;
use crate::text::ids::short;
use crate::{role, ticket};

/// A machine, and what the tenant lacks to enrol it.
#[derive(Debug)]
pub struct Needs {
    pub instance: String,
    /// The name of the launcher.
    pub launcher: String,
    /// The scope in which the launcher has, or will have, its role.
    pub scope: Scope,
    /// True if the signer has to become a launcher.
    role: bool,
    /// True if the tenant has to accept machines without a cloud.
    join_tokens: bool,
    pub replacement: Option<Replacement>,
    /// True if it had an agent, and gets another one.
    is_reinstalled: bool,
    /// The facts of its enrolment, unless it gets a new one.
    pub enrolled: Option<InstanceFacts>,
    /// See [`super::NewMachine::permit`].
    pub is_wanted: bool,
    /// True if a permit may exempt all owners from a policy that a person wrote.
    pub exempts_owners: bool,
    /// The keyring in which it creates its own keys.
    pub own_keyring: Option<KeyringId>,
}

/// The statements that a machine needs. They are signed, and not sent yet.
#[derive(Debug)]
pub struct Rights {
    pub changes: ChangeSet<PartialTenant>,
    /// Describes each statement, as the predicate of a sentence.
    pub words: Vec<String>,
    /// Describes what the policies in force do where they need no change, and what else a revocation ends.
    pub notes: Vec<String>,
    /// The further keys that a replaced agent had.
    pub other_keys: Vec<KeyId>,
    /// The scopes whose policies change.
    pub policies: Vec<Scope>,
    /// False if the machine needs a permit that the user cannot see.
    pub is_known: bool,
}

impl Needs {
    /// Finds out what is missing.
    ///
    /// # Errors
    /// If admins should decide about it with a command of its own.
    pub fn of(
        part: &PartialTenant,
        machine: &MachineExcerpt,
        launcher: &PrincipalId,
        signer: &PrincipalId,
        replacement: Option<Replacement>,
        is_wanted: bool,
    ) -> Result<Self, AdminError> {
        let (tenant, instance) = (part.tenant(), machine.instance.clone());
        ensure_administered(tenant)?;
        let others =
            || tenant.grants().iter().filter(|grant| grant.role == Role::Launcher && grant.principal != *launcher);
        let admin = tenant.admins().get(launcher).filter(|_| launcher == signer);
        let (name, scope, role) = match (tenant.launcher(launcher), admin) {
            (Some(role), _) => (role.name.clone(), role.scope, false),
            // Policies trust launchers by name.
            (None, Some(admin)) if others().all(|other| other.name != admin.person.name) => {
                (admin.person.name.clone(), Scope::Tenant, true)
            }
            (None, _) => {
                return Err(AdminError::new(ErrorKind::NotEntitled, format!("{launcher} is not a launcher"))
                    .hint("pass a launcher's key with --launcher-key, or see `keymesh launcher add`"));
            }
        };
        let provider = instance.split(':').next().unwrap_or_default();
        // Teams see no certificates, and cannot add any.
        let is_trusted = !part.shows_everything()
            || tenant.evidence_roots().values().any(|(kind, _)| kind.to_string().starts_with(provider));
        if !is_trusted && provider != join::PROVIDER {
            return Err(AdminError::usage(format!("tenant {} trusts no certificate of {provider}", tenant.name()))
                .hint("see `keymesh evidence trust --help`"));
        }
        if let Some(other) = others().next().filter(|_| !is_trusted) {
            return Err(AdminError::usage(format!("tenant {} accepts only machines that a cloud confirms", tenant.name()))
                .hint(format!(
                    "give the machine's id in its cloud. Or let all launchers, such as {}, invent machines: keymesh evidence \
                     trust --join-tokens",
                    other.name
                )));
        }
        let enrolled = lookup::enrolled(machine).filter(|_| replacement.is_none()).cloned();
        Ok(Self {
            instance,
            launcher: name,
            scope,
            role,
            join_tokens: !is_trusted,
            is_reinstalled: !machine.votes.is_empty()
                && (replacement.is_some() || enrolled_agents(&machine.holders).is_empty()),
            replacement,
            enrolled,
            is_wanted,
            exempts_owners: false,
            own_keyring: None,
        })
    }

    /// Lets the machine create its own keys in a keyring.
    pub(crate) fn create_keys_in(
        &mut self,
        tenant: &PartialState,
        text: &str,
        launcher: &PrincipalId,
    ) -> Result<(), AdminError> {
        self.own_keyring = Some(ticket::own_keyring(tenant, text, launcher, &self.scope)?);
        match self.enrolled.as_ref().map(|facts| facts.further.as_ref().and_then(|further| further.own_keyring)) {
            Some(known) if known != self.own_keyring => {
                let what = format!("{} enrolled without the right to create keys there", self.instance);
                Err(AdminError::new(ErrorKind::Refused, what)
                    .hint("give it a key with --key, or a new agent with --replace"))
            }
            _ => Ok(()),
        }
    }

    /// Describes the changes that outlast this machine.
    pub(crate) fn lasting_changes(&self) -> Vec<String> {
        self.lasting().map(|(_, words)| words).collect()
    }

    /// Lists the same for a plan that can sign them only later.
    pub fn planned(&self, tenant: &PartialState) -> Vec<PlannedChange> {
        let others = usize::from(tenant.endorsements()).min(tenant.admins().len()).saturating_sub(1);
        self.lasting().map(|(kind, words)| PlannedChange::later(kind, words, others)).collect()
    }

    fn lasting(&self) -> impl Iterator<Item = (&'static str, String)> {
        let role = ("assign-roles", format!("makes {} a launcher, whose tickets let machines enrol", self.launcher));
        let tokens = ("trust-evidence", "accepts machines without a cloud, which only a ticket names".to_owned());
        self.role.then_some(role).into_iter().chain(self.join_tokens.then_some(tokens))
    }

    /// Returns the launchers whose keys for this instance the user means.
    pub(crate) fn trusted_launchers(&self) -> Vec<&str> {
        let old = self.replacement.as_ref().map(|old| &old.facts).or(self.enrolled.as_ref().filter(|_| self.is_wanted));
        old.map(|facts| &*facts.launched_by).into_iter().chain([&*self.launcher]).collect()
    }

    /// Returns the owner of a new key, if the signer can name it.
    pub(crate) fn first_owner(&self, tenant: &PartialState, signer: &PrincipalId) -> Option<Owner> {
        // Another launcher could have taken the name first, to get the key.
        let launcher = self.enrolled.as_ref().filter(|_| self.is_wanted).map_or(&self.launcher, |old| &old.launched_by);
        let may = tenant.is_admin(signer) || tenant.launcher(signer).is_some_and(|role| role.name == *launcher);
        let owner = Owner { instance: self.instance.clone(), launcher: launcher.clone() };
        may.then_some(owner)
    }

    /// Leaves only the machine's access to its keys for a further attempt.
    pub(crate) fn note_sent(&mut self) {
        (self.role, self.join_tokens, self.is_reinstalled) = (false, false, false);
        self.replacement.iter_mut().for_each(|old| old.agents.clear());
    }

    /// Signs the changes, and what the machine needs for its keys. Revokes an agent only if its successor can get all its
    /// keys.
    pub fn sign(&self, env: &Env, mut part: PartialTenant, key: Option<KeyId>) -> Result<Rights, AdminError> {
        let signer = env.signer()?.principal();
        let revoked = self.replacement.as_ref().map(|old| old.agents.clone()).unwrap_or_default();
        let mut words: Vec<String> =
            revoked.iter().map(|agent| format!("revokes agent {} of {}", short(agent), self.instance)).collect();
        words.extend(self.lasting_changes());
        let mut bodies = Vec::new();
        if self.role {
            let name = self.launcher.clone();
            let new = NewRoles { principal: signer, name, scope: self.scope, roles: vec![Role::Launcher], until: None };
            bodies.push(role::statement(env, part.tenant(), signer, new)?);
        }
        if self.join_tokens {
            let root = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
            bodies.push(Body::TrustEvidence(root));
        }
        let access = self.access(env, &mut part, key)?;
        let (policies, mut notes) = (access.policies.keys().copied().collect(), access.notes);
        words.extend(access.words);
        bodies.extend(access.assignments.into_iter().map(Body::SetOwner));
        bodies.extend(access.policies.into_values().map(Body::SetPolicy));
        if !part.shows_everything() {
            notes.push(format!("note: your roles do not show whether {} can enrol, nor all policies", self.instance));
        }
        let may_replace = self.is_reinstalled && part.tenant().is_admin(&signer);
        if !bodies.is_empty() {
            part.fix_parents(&signer)?;
        }
        let mut changes = ChangeSet::on_part(env, part)?;
        changes.leave_to_command(|warning| matches!(warning, Warning::OthersMayGet { .. }));
        if !revoked.is_empty() {
            notes.extend(revoke::add_agents(env, &mut changes, &revoked, "the machine was reinstalled")?);
        }
        if may_replace {
            words.extend(replace::add(env, &mut changes, &self.instance)?);
        }
        bodies.iter().try_for_each(|body| changes.add(env, body).map(drop))?;
        Ok(Rights { changes, words, notes, other_keys: access.other_keys, policies, is_known: !access.is_hidden })
    }
}
