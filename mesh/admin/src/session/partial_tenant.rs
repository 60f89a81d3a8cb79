//! A tenant, read as far as a command needs it.
//!
//! If enough custodians answer, the command queries them for the tenant's overview and for single entries
//! ([`CustodianQuorum`]). Otherwise, in a partition or with nodes of an earlier version, it reads and folds the whole
//! document, and the rest of the command sees no difference. It also reads the signed statements if custodians
//! disagree. Only for data that is about to be sealed, it stops and names the custodians that differ.

pub mod excerpts;
mod without_quorum;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::{LoadedParts, PartialState};
use keymesh_advisor::proposal::list::Tally;
use keymesh_client::query::query;
use keymesh_entries::{self as entries, overview, revocations};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Key, Keyring};
use keymesh_wire::body::{CustodyClass, InstanceFacts, MaskScope, NewKeyring, keyring_id};
use keymesh_wire::entries::{
    InstanceEntry, InstanceQuery, KeyEntry, KeyQuery, KeyringUsage, PAGE_ENTRIES, Page, RevocationEntry,
    RevocationQuery, TenantOverview, Usage,
};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::text::trim_copied;

use super::connect::{self, FetchedDocument, FetchedTenant, NodeSelection};
use super::custodian_quorum::CustodianQuorum;
use super::env::{Door, Env};
use super::final_rights::settled_document;
use super::merged_page::most_common;
use super::names::{self, parent_and_name};
use super::tenant_lookup;
use crate::error::{AdminError, ErrorKind};
use crate::report::tenant::readers;
use crate::text::format::count;
use crate::text::ids::short;
use crate::text::natural_order::natural_key;
use crate::warning::WarningKind;

/// Up to this many keys are requested one by one.
const MAX_SINGLE_REQUESTS: usize = 100;

/// The source of a partial tenant.
#[derive(Debug)]
pub(super) enum Source {
    /// Custodians that agree.
    Quorum(Box<CustodianQuorum>),
    /// Signed statements.
    Whole(Box<FetchedDocument>),
}

/// A tenant as far as it was read.
#[derive(Debug)]
pub struct PartialTenant {
    pub(super) source: Source,
    /// The overview and the requested keys; unused with the whole document.
    state: Option<LoadedParts>,
    /// Doors that may hold the document, starting with those that were queried.
    doors: Vec<Door>,
    /// The parents of the next statement, if they are known. After the first one, it builds on the previous one.
    pub(super) parents: Option<Vec<StatementId>>,
    /// True if statements may build only on the overview that was read; see [`PartialTenant::fix_parents`].
    pub(super) has_fixed_parents: bool,
    /// True if the signer's roles show the whole tenant. Otherwise, lists of hidden objects are empty.
    is_reader: bool,
    /// True if they show machines and revocations, at least those of some namespaces.
    sees_machines: bool,
    /// True if the clients of gateways were requested.
    has_clients: bool,
    /// The pending proposals, if they were requested.
    pub(super) proposals: Option<Vec<CheckedStatement>>,
    /// The kinds of the proposals that arrived between the overview and the choice of the parents, if they were requested.
    pub(super) late_kinds: Option<BTreeSet<String>>,
    /// The proposals that were endorsed on it, with the signer.
    pub(super) endorsed: BTreeMap<StatementId, PrincipalId>,
}

/// Runs a command that displays or restricts something. If custodians disagree, it runs again on signed statements,
/// read from the nodes that `otherwise` selects.
pub fn with<T>(
    env: &Env,
    otherwise: NodeSelection,
    run: impl Fn(PartialTenant) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    if let Some(part) = PartialTenant::from_quorum(env).filter(PartialTenant::agrees) {
        match run(part.noted(env)) {
            Err(AdminError { kind: ErrorKind::Disagree, message, .. }) => {
                env.progress(format!("note: {message}; reading the whole document instead"));
            }
            Err(AdminError { kind: ErrorKind::StoppedAnswering, .. }) => {}
            done => return done,
        }
    }
    run(PartialTenant::without_quorum(env, otherwise)?)
}

impl PartialTenant {
    /// Reads the tenant of the flag or context to seal something. If custodians disagree, the command fails.
    pub fn for_sealing(env: &Env) -> Result<Self, AdminError> {
        Self::from_quorum(env)
            .map_or_else(|| Self::without_quorum(env, NodeSelection::First), |part| Ok(part.noted(env)))
    }

    /// Remembers if the command sees only a part of the tenant, so that its errors do not deny the rest.
    fn noted(self, env: &Env) -> Self {
        if !self.is_reader {
            env.readers.get_or_init(|| readers(self.tenant()));
        }
        self
    }

    pub(super) fn from_quorum(env: &Env) -> Option<Self> {
        Self::from_quorum_of(env, None)
    }

    fn from_quorum_of(env: &Env, named: Option<&str>) -> Option<Self> {
        let tenant = tenant_lookup::tenant_id(env, named).ok()?;
        let quorum = CustodianQuorum::connect(env, tenant)?;
        let is_another = |name: &&str| !name.starts_with("ten_") && *name != quorum.overview().name;
        // Reading the whole document returns an error that explains the name.
        if named.or(env.tenant_flag()).filter(is_another).is_some() {
            return None;
        }
        Self::of_quorum(env, quorum)
    }

    fn of_quorum(env: &Env, quorum: CustodianQuorum) -> Option<Self> {
        let mut doors: Vec<Door> = quorum.doors().cloned().collect();
        for door in env.doors() {
            if !doors.iter().any(|known| known.address == door.address) {
                doors.push(door);
            }
        }
        let state = overview::state(quorum.overview().clone(), []);
        let signer = env.signer().ok()?.principal();
        let is_reader = state.may_read_document(&signer);
        let sees_machines = is_reader || !state.readable_scopes(&signer).is_empty();
        let source = Source::Quorum(Box::new(quorum));
        Some(Self {
            source,
            state: Some(LoadedParts::new(state)),
            doors,
            parents: None,
            has_fixed_parents: false,
            is_reader,
            sees_machines,
            has_clients: false,
            proposals: None,
            late_kinds: None,
            endorsed: BTreeMap::new(),
        })
    }

    fn whole(env: &Env, targets: NodeSelection) -> Result<Self, AdminError> {
        settled_document(env, None, targets).map(Self::of_document)
    }

    /// Returns a tenant whose whole document was read.
    pub fn of_document(FetchedTenant { held, doors }: FetchedTenant) -> Self {
        let source = Source::Whole(Box::new(held));
        Self {
            source,
            state: None,
            doors,
            parents: None,
            has_fixed_parents: false,
            is_reader: true,
            sees_machines: true,
            has_clients: true,
            proposals: None,
            late_kinds: None,
            endorsed: BTreeMap::new(),
        }
    }

    /// Returns an error unless the signer's roles show the whole tenant.
    ///
    /// # Errors
    /// [`ErrorKind::Hidden`].
    pub(crate) fn ensure_reader(&self, what: &'static str) -> Result<(), AdminError> {
        match self.is_reader {
            true => Ok(()),
            false => Err(AdminError::new(ErrorKind::Hidden, format!("{what}: {}", readers(self.tenant())))),
        }
    }

    /// Returns true if the signer's roles show the whole tenant, so that an empty list means that there is nothing.
    pub(crate) fn shows_everything(&self) -> bool {
        self.is_reader
    }

    /// Prints a note if the signer's roles may hide entries of a list.
    pub(crate) fn warn_hidden(&self, env: &Env, entries: &str) {
        if !self.is_reader {
            env.warn(WarningKind::Hidden, format!("your roles may hide {entries}: {}", readers(self.tenant())));
        }
    }

    fn ensure_sees_machines(&self, what: &'static str) -> Result<(), AdminError> {
        if self.sees_machines { Ok(()) } else { self.ensure_reader(what) }
    }

    fn agrees(&self) -> bool {
        match &self.source {
            Source::Quorum(quorum) => quorum.agrees(),
            Source::Whole(_) => true,
        }
    }

    /// Returns the tenant's state: its overview, and the requested keys.
    pub fn tenant(&self) -> &PartialState {
        match (&self.source, &self.state) {
            (Source::Whole(held), _) => held.tenant(),
            (Source::Quorum(_), Some(state)) => state,
            (Source::Quorum(_), None) => unreachable!("made with a state"),
        }
    }

    /// Returns true if a statement of this kind waits for admins or for a block.
    pub(crate) fn has_pending(&self, kind: &str) -> bool {
        match &self.source {
            Source::Quorum(quorum) => quorum.overview().pending.iter().any(|proposal| proposal.kind == kind),
            Source::Whole(held) => Tally::of_tenant(held.tenant()).has(kind),
        }
    }

    /// Returns doors that may hold the document, starting with those that were queried.
    pub fn doors(&self) -> &[Door] {
        &self.doors
    }

    /// Returns the names of the queried nodes, and the errors of others.
    pub fn asked(&self) -> (Vec<String>, Vec<String>) {
        match &self.source {
            Source::Quorum(quorum) => {
                let failed = quorum.failed().iter().map(ToString::to_string);
                let mut asked: Vec<String> = quorum.doors().map(|door| door.name.clone()).collect();
                asked.sort_by_cached_key(|name| natural_key(name.as_str()));
                (asked, failed.collect())
            }
            Source::Whole(held) => {
                let failed = held.failed.iter().map(ToString::to_string);
                (held.doors.iter().map(|door| door.name.clone()).collect(), failed.collect())
            }
        }
    }

    /// Reads the tenant again, to see what has changed since. Keys that were loaded stay as they were.
    pub(crate) fn reread(&mut self, env: &Env) -> Result<(), AdminError> {
        (self.parents, self.has_fixed_parents, self.late_kinds) = (None, false, None);
        match &mut self.source {
            Source::Quorum(quorum) => {
                quorum.refresh()?;
                let overview = quorum.overview().clone();
                self.rebase(overview);
                if self.has_clients {
                    self.load_clients()?;
                }
            }
            Source::Whole(held) => **held = connect::tenant_document(env, None, NodeSelection::First)?.held,
        }
        Ok(())
    }

    fn rebase(&mut self, overview: TenantOverview) {
        let Some(old) = self.parts_mut() else { return };
        let mut state = overview::state(overview, old.keys.iter().map(|(id, key)| (*id, Key::clone(key))));
        for (of, until) in old.expiries.iter().filter(|((_, key), _)| key.is_some()) {
            state.expiries.insert(*of, *until);
        }
        (state.erasures, state.clients) = (old.erasures.clone(), old.clients.clone());
        *old = state;
    }

    /// Returns the state to which entries are added; `None` with the whole document.
    fn parts_mut(&mut self) -> Option<&mut TenantState> {
        self.state.as_mut().map(LoadedParts::parts_mut)
    }

    /// Adds a quorum keyring that a statement of this command creates, so that later ones can create keys in it.
    pub(super) fn expect_keyring(&mut self, creator: PrincipalId, new: &NewKeyring) {
        let Some(state) = self.parts_mut().filter(|_| new.class == CustodyClass::Quorum) else { return };
        let keyring = Keyring {
            namespace: new.namespace,
            names: BTreeSet::from([new.name.clone()]),
            root: new.root,
            first_root: None,
            class: CustodyClass::Quorum,
            creator,
            generations: Vec::new(),
        };
        state.keyrings.insert(keyring_id(&state.tenant.into(), &creator, &new.nonce), keyring);
    }

    fn take_keys(&mut self, entries: Vec<KeyEntry>) {
        if let Some(state) = self.parts_mut() {
            entries.into_iter().for_each(|entry| entries::keys::put(state, entry));
        }
    }

    /// Derives a decision from the tenant's state. Custodians that could open its roots have to lead to the same one.
    ///
    /// # Errors
    /// [`ErrorKind::Disagree`].
    pub fn decide<T: PartialEq>(
        &mut self,
        what: &str,
        decide: impl Fn(&PartialState) -> Option<T>,
    ) -> Result<Option<T>, AdminError> {
        let Source::Quorum(quorum) = &mut self.source else { return Ok(decide(self.tenant())) };
        let of_overview = |overview: &TenantOverview| decide(&LoadedParts::new(overview::state(overview.clone(), [])));
        let decided = quorum.decide(what, of_overview)?;
        let agreeing = quorum.overviews().filter(|overview| of_overview(overview).as_ref() == Some(&decided));
        // A node that agrees on the decision can still lie about the rest.
        if let Some(overview) = most_common(&Vec::from_iter(agreeing)).copied().cloned() {
            self.rebase(overview);
        }
        Ok(Some(decided))
    }

    /// Verifies that custodians that could open the tenant's roots return the same public key for this root, in states
    /// where `is_meant` returns true because the data to seal belongs to the root.
    ///
    /// # Errors
    /// [`ErrorKind::Disagree`].
    pub fn agree_on_root(&mut self, root: RootId, is_meant: impl Fn(&PartialState) -> bool) -> Result<(), AdminError> {
        let publics = |tenant: &PartialState| {
            let root = tenant.roots().get(&root).filter(|_| is_meant(tenant))?;
            let committees: Vec<_> = root.committees.iter().map(|committee| committee.public.clone()).collect();
            let terms: Vec<_> = root.hardware.iter().map(|served| served.term.key.clone()).collect();
            let sets =
                [MaskScope::Leased, MaskScope::All].map(|scope| tenant.masks().keys_for(&root.id, scope).cloned());
            Some((committees, terms, sets))
        };
        self.decide(&format!("the public half of root {root}"), publics).map(drop)
    }

    /// Finds a key by path or id, like [`names::key`].
    ///
    /// # Errors
    /// Like [`names::key`]; [`ErrorKind::Disagree`].
    pub fn find_key(&mut self, text: &str) -> Result<KeyId, AdminError> {
        let Source::Quorum(_) = &self.source else { return names::key(self.tenant(), text) };
        let keyring = self.load_meant(text)?;
        match names::key(self.tenant(), text) {
            // Look for similar names among the first keys of the same keyring.
            Err(AdminError { kind: ErrorKind::NotFound, .. }) => {
                self.load_page(&KeyQuery { keyring, ..KeyQuery::default() })?;
                names::key(self.tenant(), text)
            }
            found => found,
        }
    }

    /// Loads the keys that a path or id can stand for. Returns the keyring in the path.
    pub(crate) fn load_meant(&mut self, text: &str) -> Result<Option<KeyringId>, AdminError> {
        if let Some(id) = names::id_prefix(text, KeyId::PREFIX) {
            self.load(&KeyQuery { id: Some(id), ..KeyQuery::default() })?;
        }
        let path = trim_copied(text).trim_end_matches('/').to_lowercase();
        let place = parent_and_name(&path).ok();
        let place = place.and_then(|(parent, name)| Some((names::keyring(self.tenant(), parent).ok()?, name)));
        if let Some((keyring, name)) = place {
            self.load_named(keyring, name)?;
        } else if keymesh_wire::name::is_valid(&path) && names::id_prefix(text, KeyId::PREFIX).is_none() {
            self.load_called(&path)?;
        }
        Ok(place.map(|(keyring, _)| keyring))
    }

    /// Loads the keys with this name in all keyrings.
    fn load_called(&mut self, name: &str) -> Result<(), AdminError> {
        let keyrings: Vec<KeyringId> = self.tenant().keyrings().keys().copied().collect();
        if keyrings.len() > MAX_SINGLE_REQUESTS {
            return self.load_keys(None);
        }
        keyrings.into_iter().try_for_each(|keyring| self.load_named(keyring, name))
    }

    /// Loads the keys with this name in a keyring; several, if it is ambiguous.
    pub(crate) fn load_named(&mut self, keyring: KeyringId, name: &str) -> Result<(), AdminError> {
        self.load(&KeyQuery { keyring: Some(keyring), name: Some(name.to_owned()), ..KeyQuery::default() })
    }

    /// Loads what shows whether a key belongs to a client of gateways: its attributes, and the clients.
    pub(crate) fn load_owner(&mut self, id: &KeyId) -> Result<(), AdminError> {
        let tenant = self.tenant();
        let keyring = tenant.loaded_keys().get(id).and_then(|key| tenant.keyrings().get(&key.keyring));
        if !tenant.is_at_level_3() || !keyring.is_some_and(|keyring| keyring.class == CustodyClass::Quorum) {
            return Ok(());
        }
        let known = tenant.loaded_keys().get(id).map(|key| Key::clone(key));
        self.load(&KeyQuery { id: Some(id.to_string()), attributes: Some(true), ..KeyQuery::default() })?;
        // That entry lacks the versions whose ciphertexts are missing.
        if let (Some(state), Some(known)) = (self.parts_mut(), known) {
            let attributes = state.keys.get(id).and_then(|key| key.attributes);
            state.put_key(*id, Some(Key { attributes, ..known }));
        }
        self.load_clients()
    }

    /// Loads the keys of one keyring, or all keys.
    pub(crate) fn load_keys(&mut self, keyring: Option<KeyringId>) -> Result<(), AdminError> {
        self.load(&KeyQuery { keyring, ..KeyQuery::default() })
    }

    /// Loads the keys with these ids that exist.
    pub fn load_ids(&mut self, ids: &BTreeSet<KeyId>) -> Result<(), AdminError> {
        // A request for each key is faster than reading all pages, unless there are many.
        if ids.len() > MAX_SINGLE_REQUESTS {
            return self.load_keys(None);
        }
        ids.iter().try_for_each(|id| self.load(&KeyQuery { id: Some(id.to_string()), ..KeyQuery::default() }))
    }

    fn load(&mut self, asked: &KeyQuery) -> Result<(), AdminError> {
        let mut all = Vec::new();
        if let Source::Quorum(quorum) = &mut self.source {
            let mut asked = asked.clone();
            loop {
                let Page { mut entries, next } = match is_list(&asked) {
                    true => quorum.list::<KeyEntry>((&query("/keys", &asked), asked.after.as_ref()))?,
                    false => key_page(quorum, &asked)?,
                };
                all.append(&mut entries);
                asked.after = next;
                if next.is_none() {
                    break;
                }
            }
        }
        self.take_keys(all);
        Ok(())
    }

    /// Loads one page of keys. Returns their ids in order, and the id after which the next page starts.
    pub fn load_page(&mut self, asked: &KeyQuery) -> Result<(Vec<KeyId>, Option<KeyId>), AdminError> {
        let limit = asked.limit.unwrap_or(PAGE_ENTRIES);
        let (mut asked, mut found) = (asked.clone(), Vec::new());
        loop {
            asked.limit = Some((limit - found.len()).min(PAGE_ENTRIES));
            let Page { mut entries, next } = match &mut self.source {
                Source::Quorum(quorum) => quorum.list::<KeyEntry>((&query("/keys", &asked), asked.after.as_ref()))?,
                Source::Whole(held) => entries::keys::page(held.tenant(), &asked).map_err(wrong)?,
            };
            found.append(&mut entries);
            asked.after = next;
            if next.is_none() || found.len() >= limit {
                break;
            }
        }
        let ids = found.iter().map(|entry| entry.key).collect();
        self.take_keys(found);
        Ok((ids, asked.after))
    }

    /// Loads the clients of gateways.
    pub(crate) fn load_clients(&mut self) -> Result<(), AdminError> {
        if let Source::Quorum(quorum) = &mut self.source {
            let clients = quorum.clients()?;
            if let Some(state) = self.parts_mut() {
                entries::clients::put(state, clients);
            }
            self.has_clients = true;
        }
        Ok(())
    }

    /// Returns the number of keys in each keyring. If custodians differ, returns the highest, because keys may be
    /// created during the query.
    pub fn usage(&mut self) -> Result<BTreeMap<KeyringId, KeyringUsage>, AdminError> {
        let usages = match &mut self.source {
            Source::Quorum(quorum) => quorum.usages()?,
            Source::Whole(held) => vec![entries::keys::usage(held.tenant())],
        };
        let mut most: BTreeMap<KeyringId, KeyringUsage> = BTreeMap::new();
        for usage in usages.into_iter().flat_map(|Usage { keyrings }| keyrings) {
            let known = most.entry(usage.keyring).or_insert_with(|| usage.clone());
            if usage.keys > known.keys {
                *known = usage;
            }
        }
        Ok(most)
    }

    /// Returns the instances that match, at most `asked.limit`, and the id after which more follow.
    pub fn instances(&mut self, asked: &InstanceQuery) -> Result<(Vec<InstanceEntry>, Option<String>), AdminError> {
        self.ensure_sees_machines("your roles do not show machines")?;
        self.read_instances(asked)
    }

    /// Returns the facts that custodians verified about an agent's machine. Approvers may read these, too.
    pub(crate) fn facts_of(&mut self, agent: &PrincipalId) -> Result<Vec<InstanceFacts>, AdminError> {
        let (instances, _) =
            self.read_instances(&InstanceQuery { agent: Some(agent.to_string()), ..InstanceQuery::default() })?;
        let claims = instances.into_iter().flat_map(|instance| instance.claims);
        Ok(claims.filter(|claim| claim.agent == *agent && !claim.roots.is_empty()).map(|claim| claim.facts).collect())
    }

    fn read_instances(&mut self, asked: &InstanceQuery) -> Result<(Vec<InstanceEntry>, Option<String>), AdminError> {
        let (mut asked, limit) = (asked.clone(), asked.limit.unwrap_or(usize::MAX));
        let mut found = Vec::new();
        loop {
            asked.limit = Some((limit - found.len()).min(PAGE_ENTRIES));
            let Page { mut entries, next } = match &mut self.source {
                Source::Quorum(quorum) => {
                    let path = (&*query("/instances", &asked), asked.after.as_ref());
                    match asked.named.is_none() && asked.agent.is_none() {
                        true => quorum.list::<InstanceEntry>(path)?,
                        false => quorum.page::<InstanceEntry>(path, |id| format!("instance {id}"))?,
                    }
                }
                Source::Whole(held) => entries::instances::page(held.tenant(), &asked).map_err(wrong)?,
            };
            found.append(&mut entries);
            asked.after = next;
            if asked.after.is_none() || found.len() >= limit {
                return Ok((found, asked.after));
            }
        }
    }

    /// Returns all revocations.
    pub fn revocations(&mut self) -> Result<Vec<RevocationEntry>, AdminError> {
        self.ensure_sees_machines("your roles do not show revocations")?;
        let (mut asked, mut found) = (RevocationQuery::default(), Vec::new());
        loop {
            let Page { mut entries, next } = match &mut self.source {
                Source::Quorum(quorum) => {
                    let what = |id: &StatementId| format!("revocation {}", short(id));
                    quorum.page::<RevocationEntry>((&query("/revocations", &asked), asked.after.as_ref()), what)?
                }
                Source::Whole(held) => {
                    let mut page = revocations::page(held.tenant(), &asked).map_err(wrong)?;
                    for entry in &mut page.entries {
                        entry.effective_since = revocations::effective_since(&held.document, &entry.statement);
                    }
                    page
                }
            };
            found.append(&mut entries);
            asked.after = next;
            if next.is_none() {
                return Ok(found);
            }
        }
    }

    /// Prints a note if custodians did not agree on all entries of a list.
    pub(crate) fn warn_disagreement(&self, env: &Env) {
        if let Source::Quorum(quorum) = &self.source
            && quorum.disagreements() > 0
        {
            let entries = count(quorum.disagreements(), "entry").replace("entrys", "entries");
            env.warn(
                WarningKind::Disagreement,
                format!(
                    "the nodes do not agree yet on {entries} of this list; `keymesh status` shows which are behind"
                ),
            );
        }
    }
}

/// Returns true if the keys are only displayed. The command does not act on one of them.
fn is_list(asked: &KeyQuery) -> bool {
    asked.id.is_none() && asked.name.is_none()
}

fn key_page(quorum: &mut CustodianQuorum, asked: &KeyQuery) -> Result<Page<KeyEntry, KeyId>, AdminError> {
    quorum.page::<KeyEntry>((&query("/keys", asked), asked.after.as_ref()), |id| format!("key {id}"))
}

fn wrong(error: WireError) -> AdminError {
    AdminError::usage(error.message)
}
