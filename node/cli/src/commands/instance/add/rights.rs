//! The changes of rights and policies that a new machine needs.

use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::policy::prospect::{Candidate, Prospect};
use keymesh_admin::role;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::ensure_final_rights;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::ids::short;
use keymesh_admin::text::names::{key_path, scope_path};
use keymesh_admin::text::words::state_word;
use keymesh_advisor::policy::draft::Draft;
use keymesh_mesh::evidence::join;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot, KeyState, NewPolicy, NewRoles, Role, Scope};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};

use crate::commands::everyday::Steps;
use crate::commands::instance::permits::{self, Permit};
use crate::input::confirm::{self, Consent};

/// A machine, and what the tenant lacks to enrol it.
#[derive(Debug)]
pub struct Needs {
    instance: String,
    /// The name of the launcher.
    launcher: String,
    /// The scope in which the launcher has, or will have, its role.
    scope: Scope,
    /// True if the signer has to become a launcher.
    role: bool,
    /// True if the tenant has to accept machines without a cloud.
    join_tokens: bool,
}

impl Needs {
    /// Finds out what is missing.
    ///
    /// # Errors
    /// If admins should decide about it with a command of its own.
    pub fn of(changes: &ChangeSet, instance: &str, launcher: &PrincipalId) -> Result<Self, AdminError> {
        let tenant = changes.held.tenant();
        let others =
            || tenant.grants.iter().filter(|grant| grant.role == Role::Launcher && grant.principal != *launcher);
        let admin = tenant.admins.get(launcher).filter(|_| *launcher == changes.signer.principal());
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
        let is_trusted = tenant.evidence_roots.values().any(|(kind, _)| kind.to_string().starts_with(provider));
        if !is_trusted && provider != join::PROVIDER {
            return Err(AdminError::usage(format!("tenant {} trusts no certificate of {provider}", tenant.name))
                .hint("see `keymesh evidence trust --help`"));
        }
        if let Some(other) = others().next().filter(|_| !is_trusted) {
            return Err(AdminError::usage(format!("tenant {} accepts only machines that a cloud confirms", tenant.name))
                .hint(format!(
                    "give the machine's id in its cloud. Or let all launchers, such as {}, invent machines: keymesh evidence \
                     trust --join-tokens",
                    other.name
                )));
        }
        Ok(Self { instance: instance.to_owned(), launcher: name, scope, role, join_tokens: !is_trusted })
    }

    /// Asks before changes that outlast this machine.
    pub fn confirm(&self, env: &Env, consent: Consent) -> Result<(), AdminError> {
        let changes = self.lasting_changes();
        if changes.is_empty() || !consent.is_asked(env) {
            return Ok(());
        }
        let place = env.changed_place().unwrap_or_default();
        confirm::ask(env, &format!("In {place}, this also:\n  {}\nContinue?", changes.join("\n  ")))
    }

    fn lasting_changes(&self) -> Vec<String> {
        let role = self.role.then(|| format!("makes {} a launcher, whose tickets let machines enrol", self.launcher));
        let tokens = self.join_tokens.then(|| "accepts machines without a cloud, which only a ticket names".to_owned());
        role.into_iter().chain(tokens).collect()
    }

    /// Signs the changes, and a permit if one is needed or `is_wanted`. Returns true if all are in effect.
    pub fn grant(
        &self,
        env: &Env,
        mut changes: ChangeSet,
        key: Option<KeyId>,
        is_wanted: bool,
        steps: &mut Steps,
    ) -> Result<bool, AdminError> {
        let tenant = changes.held.tenant();
        let (mut bodies, mut words) = (Vec::new(), self.lasting_changes());
        if self.role {
            let (principal, name) = (changes.signer.principal(), self.launcher.clone());
            let new = NewRoles { principal, name, scope: self.scope, roles: vec![Role::Launcher], until: None };
            bodies.push(role::statement(env, tenant, principal, new)?);
        }
        if self.join_tokens {
            ensure_final_rights(env, tenant)?;
            let root = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
            bodies.push(Body::TrustEvidence(root));
        }
        if let Some(key) = key {
            self.ensure_available(tenant, &key)?;
            let (policy, prospect) = self.policy(env, &changes, key, is_wanted)?;
            let verdict = format!("{} get {}{}", self.instance, key_path(tenant, &key), self.condition(&prospect));
            match policy {
                Some(policy) => {
                    let scope = scope_path(tenant, &policy.scope);
                    words.push(format!("adds a permit to the policy of {scope}, to let {verdict}"));
                    bodies.push(Body::SetPolicy(policy));
                }
                None => steps.say(format!("the policies let {verdict}")),
            }
        }
        if bodies.is_empty() {
            return Ok(true);
        }
        bodies.iter().try_for_each(|body| changes.add(env, body).map(drop))?;
        let sent = changes.send(env, NodeSelection::All)?;
        steps.add("changes", sent.outcome(format!("this {}", words.join("\nthis "))).into());
        Ok(sent.is_effective())
    }

    /// Describes what a release still depends on.
    fn condition(&self, prospect: &Prospect) -> String {
        match prospect {
            Prospect::NeedsApproval => " after an approval, which its launcher cannot give".to_owned(),
            Prospect::Depends(facts) => format!(" or not, depending on its {facts}: keymesh why {}", self.instance),
            Prospect::Permitted | Prospect::Refused(_) => String::new(),
        }
    }

    /// Returns an error if no policy could give the key to the machine.
    fn ensure_available(&self, tenant: &TenantState, key: &KeyId) -> Result<(), AdminError> {
        let path = key_path(tenant, key);
        if let Some(state) = tenant.keys.get(key).map(|key| key.state).filter(|state| *state != KeyState::Active) {
            return Err(
                AdminError::usage(format!("key {path} is {}", state_word(state))).hint("name another with --key")
            );
        }
        if !tenant.covers(&self.scope, &tenant.place_of_key(key)) {
            let (name, scope) = (&self.launcher, scope_path(tenant, &self.scope));
            return Err(AdminError::new(ErrorKind::NotEntitled, format!("{name} launches machines only for {scope}"))
                .hint(format!("for {path}, pass another launcher's key with --launcher-key")));
        }
        Ok(())
    }

    /// Returns the new policy of the key's keyring if it needs one, and what the machine can expect then.
    fn policy(
        &self,
        env: &Env,
        changes: &ChangeSet,
        key: KeyId,
        is_wanted: bool,
    ) -> Result<(Option<NewPolicy>, Prospect), AdminError> {
        let (tenant, state, now) = (changes.held.tenant(), changes.held.document.state(), env.now());
        // A machine keeps the facts of its enrolment, and so its launcher, until its agent is revoked.
        let mut bound = tenant.enrolments.get(&self.instance).into_iter().flat_map(|known| known.holders.values());
        let machine = match bound.find(|claim| tenant.denial_of(&claim.agent, &self.instance).is_none()) {
            Some(claim) => Candidate::enrolled(claim.facts.clone()),
            None => Candidate::new(&self.instance, &self.launcher, now),
        };
        let refused = |reason: &str| {
            AdminError::new(
                ErrorKind::Policy,
                format!("{} would not get {}: {reason}", self.instance, key_path(tenant, &key)),
            )
        };
        let others = permits::scopes_with_other_rules(tenant, &key);
        match machine.prospect(state, None, &key, now) {
            Prospect::Permitted => return Ok((None, Prospect::Permitted)),
            _ if is_wanted || others.is_empty() => {}
            Prospect::Refused(reason) => {
                let scopes: Vec<String> = others.iter().map(|scope| scope_path(tenant, scope)).collect();
                return Err(refused(&reason).hint(format!(
                    "change the policy of {}, sign with a launcher that it permits (--launcher-key), or make an exception \
                     for this machine: pass --permit",
                    list_words(&scopes)
                )));
            }
            prospect => return Ok((None, prospect)),
        }
        // A launcher could have taken the name first, to get the key.
        if machine.facts.launched_by != self.launcher && !is_wanted {
            let what = format!("{} is enrolled already, and {} launched it", self.instance, machine.facts.launched_by);
            return Err(
                AdminError::new(ErrorKind::Refused, what).hint("if that is the machine you mean, pass --permit")
            );
        }
        let permit = Permit { key, instance: self.instance.clone(), launcher: machine.facts.launched_by.clone() };
        let new = extended(changes, tenant.place_of_key(&key), &permit)?;
        let policy = Policy::parse(&new.text).map_err(|error| {
            refused(&format!("the policy cannot take another permit: {error}"))
                .hint("remove the permits of old machines (keymesh policy show), or use another keyring")
        })?;
        match machine.prospect(state, Some(Draft { scope: new.scope, text: new.text.clone(), policy }), &key, now) {
            Prospect::Refused(reason) => {
                Err(refused(&reason).hint("a permit does not change that; see `keymesh policy show`"))
            }
            prospect => Ok((Some(new), prospect)),
        }
    }
}

/// Returns the policy of a scope with one more permit.
///
/// # Errors
/// If it would replace a text that it does not contain.
fn extended(changes: &ChangeSet, scope: Scope, permit: &Permit) -> Result<NewPolicy, AdminError> {
    let tenant = changes.held.tenant();
    let path = scope_path(tenant, &scope);
    let text = match tenant.policies.get(&scope).map(Vec::as_slice).unwrap_or_default() {
        [] => format!("{}\n", permit.text()),
        [head] if permits::in_text(&head.text).any(|known| known == *permit) => head.text.clone(),
        [head] => format!("{}\n{}\n", head.text.trim_end(), permit.text()),
        _ => {
            return Err(AdminError::new(ErrorKind::Policy, format!("{path} has conflicting policies"))
                .hint(format!("set one that replaces them; see `keymesh policy show {path}`")));
        }
    };
    if let Some((id, _)) = proposed_policies(changes).find(|(_, other)| other.scope == scope && other.text != text) {
        return Err(AdminError::new(ErrorKind::Policy, format!("another policy for {path} waits for endorsements"))
            .hint(format!(
                "one would replace the other, so approve or withdraw {} first; see `keymesh inbox`",
                short(&id)
            )));
    }
    Ok(NewPolicy { scope, text })
}

/// Returns the policies that wait for endorsements.
pub fn proposed_policies(changes: &ChangeSet) -> impl Iterator<Item = (StatementId, &NewPolicy)> {
    let graph = changes.held.document.graph();
    changes.held.tenant().pending.iter().filter_map(|pending| match graph.get(&pending.statement)?.body()? {
        Body::SetPolicy(policy) => Some((pending.statement, policy)),
        _ => None,
    })
}
