//! Decides which permits and assignments a machine needs to get its keys.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::draft::Draft;
use keymesh_advisor::policy::permits;
use keymesh_advisor::policy::permits::{FOR_OWNERS, Permit};
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{KeyState, NewPolicy, Owner, OwnerChange, Scope};
use keymesh_wire::ids::KeyId;

use super::rights::Needs;
use crate::error::{AdminError, ErrorKind};
use crate::policy::evaluation_context::EvaluationContext;
use crate::policy::extend::AFTER_THE_BLOCK;
use crate::policy::prospect::{Candidate, Prospect};
use crate::policy::{extend, owners};
use crate::session::change_set::BaseState;
use crate::session::env::Env;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::text::names::{key_path, scope_path};
use crate::text::words::state_word;

/// The changes that give a machine its keys. See [`super::rights::Rights`] for the descriptions.
#[derive(Debug, Default)]
pub struct Access {
    pub policies: BTreeMap<Scope, NewPolicy>,
    pub assignments: Vec<OwnerChange>,
    pub words: Vec<String>,
    pub notes: Vec<String>,
    pub other_keys: Vec<KeyId>,
    /// True if only a policy that the user cannot see could permit a key.
    pub is_hidden: bool,
}

/// A machine's way to one key.
struct Way {
    key: KeyId,
    machine: Candidate,
    /// The line that the policy of the key's keyring lacks.
    permit: Option<String>,
}

impl Needs {
    /// Returns what the machine needs for this key, and for the others that a replaced agent had.
    pub fn access(&self, env: &Env, part: &mut PartialTenant, key: Option<KeyId>) -> Result<Access, AdminError> {
        let mut access = Access::default();
        let mut lines: BTreeMap<Scope, Vec<String>> = BTreeMap::new();
        if let Some(keyring) = self.own_keyring {
            let (permit, scope) = (owners::ensure_permit(env, part, keyring, self.is_wanted)?, Scope::Keyring(keyring));
            let written = permits::scopes_with_rules_around(part.tenant(), &scope);
            let is_exception = permit.policy.is_some() && self.is_exception(part, &written);
            access.notes = permit.warnings;
            if is_exception {
                let launcher = self.enrolled.as_ref().map_or(&self.launcher, |facts| &facts.launched_by);
                let (line, path) =
                    (permits::for_one_owner(&self.instance, launcher), scope_path(part.tenant(), &scope));
                if !permits::final_policies(part.tenant(), &scope).iter().any(|text| permits::has_line(text, &line)) {
                    access.words.push(format!(
                        "adds a permit to the policy of {path}, to let {} get its own keys",
                        self.instance
                    ));
                    lines.insert(scope, vec![line]);
                }
            } else if permit.policy.is_some() {
                if !part.shows_everything() && !self.is_wanted {
                    return Ok(Access::hidden(part.tenant(), &scope));
                }
                access
                    .words
                    .push(format!("adds a permit for owners to the policy of {}", scope_path(part.tenant(), &scope)));
                lines.insert(scope, vec![FOR_OWNERS.to_owned()]);
            }
        } else if key.is_none() {
            return Ok(access);
        }
        let known = part.visible_machine(&self.instance)?;
        let named = permits::all(part.tenant()).filter(|permit| permit.instance == self.instance);
        let earlier = named.map(|permit| permit.key).chain(known.keys.iter().copied());
        // In a fixed order, so that a repetition proposes the same texts.
        let mut keys: BTreeSet<KeyId> = earlier.filter(|_| self.replacement.is_some()).chain(key).collect();
        part.load_ids(&keys)?;
        let mut policies = part.shows_everything().then(|| part.policies()).transpose()?.unwrap_or_default();
        // The reason for a refusal has one line, without authors.
        policies.origins.clear();
        let context = EvaluationContext::of_view(part.view(&known), policies, env.now());
        keys.retain(|other| Some(*other) == key || self.was_available(&context, other));
        access.other_keys = keys.iter().copied().filter(|other| Some(*other) != key).collect();
        let (tenant, is_admin) = (context.tenant(), context.tenant().is_admin(&env.signer()?.principal()));
        let ways =
            keys.into_iter().map(|key| self.way(part, &context, key, is_admin)).collect::<Result<Vec<Way>, _>>()?;
        for Way { key, permit, .. } in &ways {
            let (Some(permit), scope) = (permit, tenant.place_of_key(key)) else { continue };
            if !part.shows_everything() && !self.is_wanted {
                return match permit == FOR_OWNERS {
                    true => Ok(Access::hidden(tenant, &scope)),
                    false => {
                        Err(self.refused(tenant, key, "it does not own the key").hint("name a new one with --key"))
                    }
                };
            }
            lines.entry(scope).or_default().push(permit.clone());
        }
        for (scope, lines) in lines {
            access.policies.insert(scope, extend::with_permits(part, scope, &lines)?);
        }
        ways.iter().try_for_each(|way| self.describe(&context, way, &mut access))?;
        // An overview does not show assignments.
        if !access.assignments.is_empty() && part.whole_document().is_none() {
            return Err(excerpts::insufficient());
        }
        Ok(access)
    }

    /// Returns true if the user wants to exempt only this machine from the policies that a person has `written`, or may have
    /// written where the user cannot see them.
    fn is_exception(&self, part: &PartialTenant, written: &[Scope]) -> bool {
        self.is_wanted && !self.exempts_owners && (!written.is_empty() || !part.shows_everything())
    }

    /// Finds out what the machine lacks for a key.
    fn way(
        &self,
        part: &PartialTenant,
        context: &EvaluationContext,
        key: KeyId,
        is_admin: bool,
    ) -> Result<Way, AdminError> {
        let tenant = context.tenant();
        let missing = || AdminError::new(ErrorKind::Disagree, format!("the nodes do not show {key}"));
        let owner = tenant.key(&key).ok_or_else(missing)?.owner.clone();
        self.ensure_available(tenant, &key)?;
        let new = || Candidate::new(&self.instance, &self.launcher, context.now);
        let mut machine = self.enrolled.clone().map_or_else(new, Candidate::enrolled);
        let (launcher, before) = (machine.facts.launched_by.clone(), machine.prospect(context, None, &key));
        // A launcher could have taken the name first, to get the key.
        let is_meant = launcher == self.launcher || self.is_wanted;
        let owner = owner.filter(|owner| owner.instance == self.instance);
        let has_new_launcher = owner.as_ref().is_some_and(|owner| owner.launcher != launcher);
        machine.is_assigned = has_new_launcher && is_meant && is_admin && before != Prospect::Permitted;
        let is_owner = machine.is_assigned || (owner.is_some() && !has_new_launcher);
        let written = permits::scopes_with_other_rules(tenant, &key);
        match if machine.is_assigned { machine.prospect(context, None, &key) } else { before } {
            Prospect::Permitted => return Ok(Way { key, machine, permit: None }),
            _ if self.is_wanted || written.is_empty() => {}
            Prospect::Refused(reason) => {
                let waits = written.iter().flat_map(|scope| &tenant.policies[scope]).any(|head| head.waits);
                return Err(self.refused(tenant, &key, &reason).hint(match waits {
                    true => format!("a new policy waits for the nodes; {AFTER_THE_BLOCK}"),
                    false => format!(
                        "change the policy of {}, sign with a launcher that it permits (--launcher-key), or make an \
                         exception for this machine: pass --permit",
                        owners::paths(tenant, &written),
                    ),
                }));
            }
            Prospect::NeedsApproval | Prospect::Depends(_) => return Ok(Way { key, machine, permit: None }),
        }
        if !is_meant {
            let what = format!("{} is enrolled already, and {launcher} launched it", self.instance);
            return Err(
                AdminError::new(ErrorKind::Refused, what).hint("if that is the machine you mean, pass --permit")
            );
        }
        let single = Permit { key, instance: self.instance.clone(), launcher };
        let permit = match is_owner {
            true if self.is_exception(part, &written) => single.text_for_owner(),
            true => FOR_OWNERS.to_owned(),
            false if tenant.keys.get(&key).is_some_and(|key| key.is_reserved) => single.text_for_sharing(),
            false => single.text(),
        };
        Ok(Way { key, machine, permit: Some(permit) })
    }

    /// Adds the assignment of a key, and what the machine can expect under the new policies.
    fn describe(&self, context: &EvaluationContext, way: &Way, access: &mut Access) -> Result<(), AdminError> {
        let (tenant, Way { key, machine, permit }) = (context.tenant(), way);
        let (scope, path) = (tenant.place_of_key(key), key_path(tenant, key));
        let draft =
            |new: &NewPolicy| Some(Draft { scope, text: new.text.clone(), policy: Policy::parse(&new.text).ok()? });
        let prospect = machine.prospect(context, access.policies.get(&scope).and_then(draft), key);
        if let Prospect::Refused(reason) = &prospect {
            return Err(self
                .refused(tenant, key, reason)
                .hint("a permit does not change that; see `keymesh policy show`"));
        }
        if machine.is_assigned {
            let owner = Owner::of(&machine.facts);
            access.words.push(format!("assigns {path} to {owner}"));
            access.assignments.push(OwnerChange { key: *key, owner: Some(owner) });
        }
        let (verdict, ring) =
            (format!("{} get {path}{}", self.instance, self.condition(&prospect)), scope_path(tenant, &scope));
        match permit.as_deref() {
            Some(FOR_OWNERS) => {
                access.words.push(format!("adds a permit for owners to the policy of {ring}, to let {verdict}"));
            }
            Some(_) => access.words.push(format!("adds a permit to the policy of {ring}, to let {verdict}")),
            None if machine.is_assigned => access.notes.push(format!("as its owner, the policies let {verdict}")),
            None => access.notes.push(format!("the policies let {verdict}")),
        }
        let other = tenant.keys.get(key).and_then(|key| key.owner.as_ref()).filter(|one| one.instance != self.instance);
        access.notes.extend(other.map(|owner| format!("note: {owner} still owns {path}; see `keymesh key assign`")));
        let explanation =
            context.ask(key, &machine.facts, |scopes, request| context.explainer.explain(scopes, request));
        access.notes.extend(explanation.and_then(|explanation| context.wider_permits(&explanation, &path)));
        Ok(())
    }

    fn refused(&self, tenant: &TenantState, key: &KeyId, reason: &str) -> AdminError {
        AdminError::new(
            ErrorKind::Policy,
            format!("{} would not get {}: {reason}", self.instance, key_path(tenant, key)),
        )
    }

    /// Returns true if a key is active, and the policies did not refuse it to the replaced agent.
    fn was_available(&self, context: &EvaluationContext, id: &KeyId) -> bool {
        let key = context.tenant().keys.get(id).filter(|key| key.state == KeyState::Active);
        let Some((key, old)) = key.zip(self.replacement.as_ref()) else { return false };
        let mut old = Candidate::enrolled(old.facts.clone());
        // An earlier attempt may have assigned it already.
        old.is_assigned = key.is_owned_by(&Candidate::new(&self.instance, &self.launcher, context.now).facts);
        !matches!(old.prospect(context, None, id), Prospect::Refused(_))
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
}

impl Access {
    /// Returns the result for a user who sees no permit for owners. Another one could bypass a policy further out.
    fn hidden(tenant: &PartialState, keyring: &Scope) -> Self {
        let warning = format!(
            "WARNING: no policy that your roles show lets owners get their keys in {}. Unless one further out does, an admin \
             has to add a machine there first, or a policy-maker has to pass --permit or --permit-owners",
            scope_path(tenant, keyring)
        );
        Self { notes: vec![warning], is_hidden: true, ..Self::default() }
    }
}
