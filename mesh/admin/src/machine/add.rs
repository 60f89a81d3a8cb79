//! Prepares everything that a new machine needs to get the key of its disk.
//!
//! Each step keeps what exists, so the operation can be repeated. It never weakens rules that admins wrote: it adds a permit
//! to them only with [`NewMachine::permit`]. It takes nothing from an enrolled machine, except with [`NewMachine::replace`].

mod access;
mod join_file;
mod replacement;
mod retry;
mod rights;

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::PolicyHead;
use keymesh_wire::body::{CustodyClass, Subject};
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId};
use keymesh_wire::sign::Signer;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;
use zeroize::Zeroizing;

pub use self::replacement::OldAgent;
use self::replacement::{Replacement, enrolled_agents};
use self::retry::repeated;
use self::rights::{Needs, Rights};
use crate::error::{AdminError, ErrorKind};
use crate::key::CreatedKey;
use crate::keyring::defaults;
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::outcome::ChangeOutcome;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::generation::Caution;
use crate::session::level_gate::ensure_active;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::session::sealing::{KeyBytes, Material};
use crate::session::{lookup, names, subject};
use crate::text::names::key_path;
use crate::text::words::machine;
use crate::{impact, key};

/// A machine to add.
#[derive(Debug, Clone)]
pub struct NewMachine {
    /// A new name, or the machine's id in its cloud.
    pub name: String,
    pub key: KeyChoice,
    /// True to add a permit for this machine even if admins wrote a policy for the key, or another launcher enrolled the machine.
    pub permit: bool,
    /// The launcher who signs the ticket. Without one, the user does, and becomes a launcher if necessary.
    pub launcher: Option<Arc<dyn Signer>>,
    /// The time after which the ticket expires.
    pub valid: Millis,
    /// The agent to revoke, if the machine was reinstalled. The next one gets its keys, and no key is created.
    pub replace: Option<OldAgent>,
}

impl NewMachine {
    /// Returns a machine with a key of its own, whose ticket the user signs for an hour.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            key: KeyChoice::Own,
            permit: false,
            launcher: None,
            valid: Millis::seconds(3600),
            replace: None,
        }
    }
}

/// The key that a new machine gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyChoice {
    /// The keys that the machine itself creates in `default/keys`, or in the keyring of its former agent. If that keyring is
    /// leased, a new key with the machine's name. A machine that has a key already keeps it.
    Own,
    /// The key with this path or id. It is created if it is missing.
    Named(String),
    /// The keys that the machine itself creates in the quorum keyring with this path or id.
    CreatedIn(String),
    /// No key, as for a gateway.
    None,
}

/// The plan to add a machine. Its [impact](Plan::impact) lists the changes that outlast the machine.
#[derive(Debug)]
pub struct Addition {
    /// The machine's full id.
    pub instance: String,
    /// The agent that is enrolled as this machine before the plan is applied.
    pub agent: Option<PrincipalId>,
    pub plan: Plan<AddedMachine>,
}

/// A machine that can join.
#[derive(Debug, Serialize)]
pub struct AddedMachine {
    pub instance: String,
    /// The agent that stays enrolled as this machine. The join file works only with its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enrolled_agent: Option<PrincipalId>,
    pub key: Option<KeyId>,
    /// The path of the key.
    pub path: Option<String>,
    /// The keyring in which it creates its own keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_keys: Option<KeyringId>,
    /// The time at which the ticket expires.
    pub expires: WallTime,
    /// True if all changes are in effect.
    pub effective: bool,
    #[doc(hidden)]
    #[serde(flatten)]
    pub steps: Steps,
    #[serde(skip)]
    pub join_file: JoinFile,
}

/// The file that `keymesh-agent join` reads. It contains the ticket, which is a secret.
pub struct JoinFile(Zeroizing<Vec<u8>>);

impl JoinFile {
    pub fn expose_secret(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for JoinFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinFile")
    }
}

/// The finished steps, which remain if a later one fails.
#[derive(Debug, Default, Serialize)]
pub struct Steps {
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<ChangeOutcome>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    #[serde(serialize_with = "or_no_statements")]
    changes: Option<ChangeOutcome>,
    /// The path of a key that was created with the machine's name.
    #[serde(skip)]
    own_key: Option<String>,
}

/// Serialises an empty list of statements if the machine needed no change, because scripts read that list.
fn or_no_statements<S: serde::Serializer>(changes: &Option<ChangeOutcome>, serializer: S) -> Result<S::Ok, S::Error> {
    match changes {
        Some(changes) => changes.serialize(serializer),
        None => crate::report::outcome::SentReport::default().serialize(serializer),
    }
}

impl Steps {
    /// Describes each step.
    pub fn lines(&self) -> Vec<&str> {
        let [created, changes] = [&self.created, &self.changes].map(|step| step.as_ref().map(ChangeOutcome::as_text));
        created.into_iter().chain(self.notes.iter().map(String::as_str)).chain(changes).map(str::trim_end).collect()
    }

    /// Returns true if the result of a step is a problem.
    pub fn is_bad(&self) -> bool {
        self.created.iter().chain(&self.changes).any(crate::text::Render::is_bad)
    }

    /// Adds the steps to the error of a later one.
    pub fn before(&self, error: AdminError) -> AdminError {
        let repeat = self.own_key.iter().map(|path| format!("when you repeat this, pass --key {path}"));
        let done = Some(self.lines()).filter(|lines| !lines.is_empty());
        repeat.chain(done.map(|lines| format!("done so far:\n{}", lines.join("\n")))).fold(error, AdminError::hint)
    }
}

/// Gives a machine keys that it owns, makes sure that a policy permits them, and signs a launch ticket.
pub fn add(env: &Env, new: &NewMachine) -> Result<Addition, AdminError> {
    add_with(env, new, Exemption::OneMachine)
}

/// Like [`add`] with [`NewMachine::permit`], but all owners in the key's keyring bypass the conditions of its policy.
pub fn add_and_exempt_owners(env: &Env, new: &NewMachine) -> Result<Addition, AdminError> {
    add_with(env, &NewMachine { permit: true, ..new.clone() }, Exemption::AllOwners)
}

/// The machines that a new permit exempts from a written policy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exemption {
    OneMachine,
    AllOwners,
}

fn add_with(env: &Env, new: &NewMachine, exemption: Exemption) -> Result<Addition, AdminError> {
    if new.valid.0 == 0 {
        return Err(AdminError::usage("with --valid 0, the ticket would expire at once").hint("pass a time such as 1h"));
    }
    let old = Cell::new(None);
    let planned = repeated(env, || {
        excerpts::edit_visible(env, NodeSelection::First, |part| plan(env, new, exemption, part, &old))
    });
    planned.map_err(|error| old.get().iter().map(replacement::still_bound).fold(error, AdminError::hint))
}

/// Plans the addition. Sets `replaced` to the agent that it is to revoke, even if it fails afterwards.
fn plan(
    env: &Env,
    new: &NewMachine,
    exemption: Exemption,
    mut part: PartialTenant,
    replaced: &Cell<Option<PrincipalId>>,
) -> Result<Addition, AdminError> {
    ensure_active(part.tenant())?;
    let signer = env.signer()?;
    let launcher = new.launcher.clone().unwrap_or_else(|| signer.clone());
    if new.replace.is_some() {
        part.ensure_reader("only admins replace agents")?;
    }
    let known = lookup::machine(&mut part, &new.name)?;
    let instance = known.instance.clone();
    if new.replace.is_some() && known.holders.is_empty() && !known.votes.is_empty() {
        return Err(replacement::unfinished(&instance, &subject::instance(&mut part, &instance)?.seen));
    }
    let replacement = new.replace.as_ref().map(|old| Replacement::of(&instance, &known.holders, old)).transpose()?;
    let (agent, replaces) = (enrolled_agents(&known.holders).first().copied(), replacement.is_some());
    replaced.set(agent.filter(|_| replaces));
    let mut needs = Needs::of(&part, &known, &launcher.principal(), &signer.principal(), replacement, new.permit)?;
    needs.exempts_owners = exemption == Exemption::AllOwners;
    // Otherwise, a new agent would put versions that others know into the machine's volumes.
    let own_keyring = known.holders.iter().find_map(|holder| holder.facts.own_keyring());
    let choice = match own_keyring.filter(|_| new.key == KeyChoice::Own) {
        Some(keyring) => KeyChoice::CreatedIn(keyring.to_string()),
        None => new.key.clone(),
    };
    if let KeyChoice::CreatedIn(keyring) = &choice {
        needs.create_keys_in(part.tenant(), keyring, &launcher.principal())?;
    }
    let enrolled_agent = agent.filter(|_| !replaces);
    let is_reinstalled = enrolled_agent.is_none() && !known.holders.is_empty();
    let ticket = Ticket { instance: instance.clone(), enrolled_agent, is_reinstalled, launcher, valid: new.valid };
    let (named, lasting) = (choice.named(), needs.lasting_changes());
    let gets_key = matches!(choice, KeyChoice::Own | KeyChoice::Named(_));
    let key = if gets_key { lookup::key(&mut part, named, &known, &needs.trusted_launchers())? } else { None };
    // A key that this computer creates can outlast its admin's rights. An enrolled machine cannot get the right to create any.
    let may_create = choice == KeyChoice::Own && key.is_none() && agent.is_none();
    let usual = names::keyring(part.tenant(), defaults::KEYRING).ok();
    if may_create && usual.is_some_and(|id| part.tenant().keyrings()[&id].class == CustodyClass::Quorum) {
        let allowed = needs.create_keys_in(part.tenant(), defaults::KEYRING, &ticket.launcher.principal());
        allowed.map_err(|error| error.hint("or name another keyring with --own-keys, or a key with --key"))?;
    } else if may_create && usual.is_none() {
        let plan = with_first_keyring(env, part, needs, ticket)?;
        return Ok(Addition { instance, agent, plan });
    }
    if key.is_some() || !gets_key || needs.own_keyring.is_some() {
        let rights = needs.sign(env, part, key)?;
        let (unsent, id) = ((PlannedChange::all(env, &rights.changes), rights.changes.as_change()), instance.clone());
        let draft = Draft::with(rights).sending(unsent);
        let draft = match agent.filter(|_| replaces) {
            Some(old) => draft.impact(move |env, rights| replacement_impact(env, rights, &id, old)),
            None => draft.warn(lasting),
        };
        let plan = draft.then(move |env, rights| ticket.finish(env, needs, Some(rights), key, Steps::default()));
        return Ok(Addition { instance, agent, plan });
    }
    if replaces {
        return Err(AdminError::new(ErrorKind::NotFound, format!("cannot find the key of the disks of {instance}"))
            .hint(format!("pass it with --key, or else --no-key; `keymesh who {instance}` shows its keys")));
    }
    let (later, owner) = (needs.planned(part.tenant()), needs.first_owner(part.tenant(), &signer.principal()));
    // A team has read the tenant as sealing requires it.
    let part = Some(part).filter(|part| !part.shows_everything());
    let (path, is_own) = (named.unwrap_or(machine(&instance)).to_owned(), named.is_none());
    // A repetition finds a key by its owner.
    let needs_flag = is_own && owner.is_none();
    let with_hint = move |error: AdminError| match error.kind {
        ErrorKind::Usage if is_own => error.hint("pass it with --key"),
        _ => error,
    };
    let create = move |env: &Env, part: Option<PartialTenant>| {
        let part = part.map_or_else(|| PartialTenant::for_sealing(env), Ok)?;
        key::create_for(env, part, &path, Material::Generated(KeyBytes::Short), Caution::Attested, owner.clone())
    };
    let first = create(env, part).map_err(with_hint)?;
    let changes = [first.consequences().changes.clone(), later].concat();
    let plan = Draft::with(Some(first)).changes(changes).warn(lasting).then(move |env, mut first| {
        let created =
            repeated(env, || first.take().map_or_else(|| create(env, None), Ok)?.apply(env)).map_err(with_hint)?;
        let CreatedKey { first, path } = created.value;
        let steps = Steps { created: Some(created.change), own_key: needs_flag.then_some(path), ..Steps::default() };
        ticket.finish(env, needs, None, Some(first.key), steps)
    });
    Ok(Addition { instance, agent, plan })
}

/// Plans the addition of a machine that creates its keys in the tenant's first keyring.
fn with_first_keyring(
    env: &Env,
    part: PartialTenant,
    mut needs: Needs,
    ticket: Ticket,
) -> Result<Plan<AddedMachine>, AdminError> {
    let (later, lasting) = (needs.planned(part.tenant()), needs.lasting_changes());
    let mut changes = ChangeSet::on_part(env, part)?;
    let Some(keyring) = defaults::add_first_keyring(env, &mut changes)? else {
        return Err(AdminError::usage(format!(
            "tenant {} has no keyring {}",
            changes.held.tenant().name(),
            defaults::KEYRING
        ))
        .hint("name a quorum keyring for the machine's own keys with --own-keys, or a key with --key"));
    };
    needs.create_keys_in(changes.held.tenant(), &keyring.to_string(), &ticket.launcher.principal())?;
    let planned = [PlannedChange::all(env, &changes), later].concat();
    Ok(Draft::with(changes).changes(planned).warn(lasting).then(move |env, changes| {
        let sent = changes.raced().send(env, NodeSelection::All)?;
        let steps =
            Steps { created: Some(sent.outcome(defaults::first_keyring_note(defaults::KEYRING))), ..Steps::default() };
        ticket.finish(env, needs, None, None, steps)
    }))
}

/// Returns the impact of replacing an agent: its last releases show whether the machine still uses it.
fn replacement_impact(env: &Env, rights: &mut Rights, instance: &str, agent: PrincipalId) -> Vec<String> {
    let seen = subject::instance(&mut rights.changes.held, instance).map(|named| named.seen).unwrap_or_default();
    let mut lines = impact::of_subject(env, &mut rights.changes, &Subject::Agent(agent), &seen);
    lines.extend(rights.words.iter().map(|words| format!("This {words}.")));
    lines.extend(rights.notes.iter().cloned());
    lines
}

impl KeyChoice {
    fn named(&self) -> Option<&str> {
        match self {
            Self::Named(text) => Some(text),
            Self::Own | Self::CreatedIn(_) | Self::None => None,
        }
    }
}

/// A launch ticket that is not signed yet.
struct Ticket {
    instance: String,
    /// The agent that stays enrolled.
    enrolled_agent: Option<PrincipalId>,
    /// True if the ticket is for another agent than the one that the machine had.
    is_reinstalled: bool,
    launcher: Arc<dyn Signer>,
    valid: Millis,
}

impl Ticket {
    /// Sends the machine's rights, which may be `signed` already, and signs the ticket.
    fn finish(
        self,
        env: &Env,
        mut needs: Needs,
        mut signed: Option<Rights>,
        key: Option<KeyId>,
        mut steps: Steps,
    ) -> Result<AddedMachine, AdminError> {
        let sent = repeated(env, || {
            // The node that is read first may not have the key yet.
            let sign = || excerpts::edit_visible(env, NodeSelection::All, |part| needs.sign(env, part, key));
            let rights = signed.take().map_or_else(sign, Ok)?;
            send(env, rights, &mut needs, &mut steps)
        });
        let (tenant, other_keys, effective) = sent.map_err(|error| steps.before(error))?;
        let own_keys = needs.own_keyring;
        let content = join_file::content(env, &*tenant, &self, (key, &other_keys), own_keys);
        let (bytes, expires) = content.map_err(|error| steps.before(error))?;
        let path = key.map(|key| key_path(&*tenant, &key));
        let Self { instance, enrolled_agent, .. } = self;
        Ok(AddedMachine {
            instance,
            enrolled_agent,
            key,
            path,
            own_keys,
            expires,
            effective,
            steps,
            join_file: JoinFile(bytes),
        })
    }
}

/// Sends the rights of a machine. Returns the tenant, the machine's further keys, and whether everything is in effect.
fn send(
    env: &Env,
    Rights { changes, words, notes, other_keys, policies, is_known }: Rights,
    needs: &mut Needs,
    steps: &mut Steps,
) -> Result<(Arc<PartialState>, Vec<KeyId>, bool), AdminError> {
    let tenant = changes.held.tenant().to_shared();
    steps.notes = notes;
    if words.is_empty() {
        return Ok((tenant, other_keys, is_known));
    }
    let sent = changes.raced().send(env, NodeSelection::All)?;
    steps.changes = Some(sent.outcome(format!("this {}", words.join("\nthis "))));
    needs.note_sent();
    // Two nodes can accept conflicting policies. The next attempt merges them.
    let mut changed = policies.iter().filter_map(|scope| sent.held.tenant().policies().get(scope));
    if sent.is_effective() && changed.any(|heads| PolicyHead::are_in_conflict(heads)) {
        let what = "another command changed the policy at the same time";
        return Err(AdminError::new(ErrorKind::Overtaken, what).hint("repeat this one"));
    }
    Ok((tenant, other_keys, sent.is_effective()))
}
