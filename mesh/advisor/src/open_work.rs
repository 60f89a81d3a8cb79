//! The work that is left after a person or a node has been removed from a tenant.
//!
//! It follows from the signed history, so that every admin sees the same, and each item ends with the statements that its advice
//! leads to. `keymesh revoke` and `keymesh status` both render these values.
//!
//! There are two steps, because a node's core thread has the statements, and must not read all keys. [`Past::of`] reads only the
//! statements about the tenant as a whole, and [`Past::open_work`] compares the result with the state.

pub mod exposed_volumes;
mod keys;
mod past;
#[cfg(test)]
mod tests;
mod words;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Root, RootCommittee};
use keymesh_wire::body::{CommitteeSpec, Credential};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use self::past::{Departure, FormerPerson, Party};
pub use self::past::{Outside, Past};
use crate::paths::keyring_path;
use crate::situation::Operation;

/// Maximum number of objects that an item names. Further ones are counted.
const MAX_NAMED: usize = 20;

/// Something that remains to be done because of one person or node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenWork {
    pub who: PrincipalId,
    pub name: String,
    /// The time of the removal.
    pub since: WallTime,
    pub work: Work,
}

/// The kinds of work, in the order in which admins should do them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    /// The node has left only one of the mesh and the tenant.
    Removal,
    /// The node is still a custodian.
    Replacement,
    /// With other nodes that left with their shares, the node had enough of them for this root.
    Root(RootId),
    /// The person generated secrets that clients can still use.
    ClientSecrets(Named<ExposedClient>),
    /// The person verified a backup, and so had a key for backups next to the signing key.
    BackupKey(BackupStep),
    /// The node had secrets of the newest generations of these leased keyrings.
    Keyrings(Named<String>),
    /// The person or node could have known the newest versions of these keys.
    Keys(Named<String>),
    /// The node had set secrets for the masks of these keys' newest versions.
    Masks(Named<String>),
    /// A version that the person or node could have known reveals the data's key of volumes with these keys.
    Volumes(Named<String>),
    /// A recovery holder with the person's name has shares of this root.
    RecoveryShares(RootId),
    /// The person could act alone, and only people can judge these actions.
    Review,
}

/// The first objects of a list, and its length.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named<T> {
    pub first: Vec<T>,
    pub total: usize,
}

/// A client with a secret that a former person saw.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposedClient {
    pub keyring: String,
    pub name: String,
    /// True if it also has a later secret.
    pub has_new: bool,
}

/// The statement or report that shows that backups have another recipient.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupStep {
    /// The admins have not required backups to a new recipient.
    Require,
    /// Nodes still encrypt their backups to this earlier recipient.
    Remove(String),
    /// The tenant required no backup, and no later one was verified.
    Verify,
}

impl<T> Default for Named<T> {
    fn default() -> Self {
        Self { first: Vec::new(), total: 0 }
    }
}

impl<T> Named<T> {
    fn push(&mut self, object: impl FnOnce() -> T) {
        self.total += 1;
        if self.first.len() < MAX_NAMED {
            self.first.push(object());
        }
    }

    fn unless_empty(self) -> Option<Self> {
        (self.total > 0).then_some(self)
    }
}

impl Past {
    /// Returns the work that is left for all former people and nodes. If there are any, this reads all keys once.
    pub fn open_work(&self, tenant: &TenantState) -> Vec<OpenWork> {
        let former = self.parties.iter().filter(|(_, party)| party.has_left);
        self.work_for(tenant, &former.map(|(who, party)| (*who, party)).collect())
    }

    /// Returns the work for one person or node, even if its removal still waits.
    pub fn work_after(&self, tenant: &TenantState, who: &PrincipalId) -> Vec<OpenWork> {
        self.work_for(tenant, &self.parties.get(who).map(|party| (*who, party)).into_iter().collect())
    }

    fn work_for(&self, tenant: &TenantState, parties: &BTreeMap<PrincipalId, &Departure>) -> Vec<OpenWork> {
        if parties.is_empty() || tenant.has_ended() {
            return Vec::new();
        }
        let (mut known, mut all) = (keys::known_to(tenant, parties), Vec::new());
        for (who, departure) in parties {
            let keys::Known { keys, masks, volumes } = known.remove(who).unwrap_or_default();
            let (before, after) = match &departure.party {
                Party::Person(person) => {
                    let backup = self.backup_step(tenant, person, departure.since).map(Work::BackupKey);
                    let secrets = self.client_secrets(tenant, who).unless_empty().map(Work::ClientSecrets);
                    let review = person.could_act_alone.then_some(Work::Review);
                    let shares = recovery_shares(tenant, &person.names);
                    (secrets.into_iter().chain(backup).collect(), shares.chain(review).collect())
                }
                Party::Node { had_share } => (self.of_node(tenant, who, *had_share), Vec::new()),
            };
            let of_keys = [
                keys.unless_empty().map(Work::Keys),
                masks.unless_empty().map(Work::Masks),
                volumes.unless_empty().map(Work::Volumes),
            ];
            let work = Vec::into_iter(before).chain(of_keys.into_iter().flatten()).chain(after);
            all.extend(work.map(|work| OpenWork {
                who: *who,
                name: departure.name.clone(),
                since: departure.since,
                work,
            }));
        }
        all
    }

    fn of_node(&self, tenant: &TenantState, node: &NodeId, had_share: bool) -> Vec<Work> {
        let is_member = self.outside.members.contains(node);
        let is_half_removed = if tenant.nodes.contains_key(node) { !is_member } else { is_member && had_share };
        let is_custodian = tenant.kept_roots().any(|root| root.has_custodian(node));
        let is_taken = |other: &&NodeId| {
            let departure = self.parties.get(*other).filter(|departure| departure.has_left || *other == node);
            departure.is_some_and(|departure| departure.party == Party::Node { had_share: true })
        };
        let is_enough = |spec: &CommitteeSpec| {
            spec.members.iter().filter(is_taken).count() >= Operation::BlindRelease.needs(spec.quorum())
        };
        let is_opened = |root: &&Root| {
            let all_of = |committee: &RootCommittee| committee.specs.iter().any(is_enough);
            let mut specs = root.committees.iter().flat_map(|committee| &committee.specs);
            had_share && specs.any(|spec| spec.members.contains(node)) && root.committees.iter().all(all_of)
        };
        let roots = present_roots(tenant).filter(is_opened).map(|root| Work::Root(root.id));
        let keyrings = keys::keyrings_known_to(tenant, node, had_share, &self.outside).unless_empty();
        let first = [is_half_removed.then_some(Work::Removal), is_custodian.then_some(Work::Replacement)];
        first.into_iter().flatten().chain(roots).chain(keyrings.map(Work::Keyrings)).collect()
    }

    fn client_secrets(&self, tenant: &TenantState, who: &PrincipalId) -> Named<ExposedClient> {
        let mut exposed = Named::default();
        for client in tenant.clients.values().flat_map(BTreeMap::values).map(|client| &client.new) {
            let authors = client.credentials.iter().filter_map(|credential: &Credential| self.secrets.get(credential));
            if authors.clone().any(|author| author == who) {
                let (name, has_new) = (client.name.clone(), authors.clone().next_back() != Some(who));
                exposed.push(|| ExposedClient { keyring: keyring_path(tenant, &client.keyring), name, has_new });
            }
        }
        exposed
    }

    /// No statement says which key the person had. So this waits for the decision with which admins change the recipient.
    fn backup_step(&self, tenant: &TenantState, person: &FormerPerson, left: WallTime) -> Option<BackupStep> {
        if !person.had_backup_key {
            return None;
        }
        let earlier = &self.required_backups[..person.required_backups.unwrap_or(self.required_backups.len())];
        // A first requirement may name the very key that the person had.
        let Some(required) = tenant.required_backup.as_ref().filter(|_| !earlier.is_empty()) else {
            return tenant.backup.is_none_or(|backup| backup.created <= left).then_some(BackupStep::Verify);
        };
        if earlier.iter().any(|earlier| earlier.recipient == required.recipient) {
            return Some(BackupStep::Require);
        }
        // The keys of recovery holders stay offline.
        let holders = || tenant.recovery_sets.values().flat_map(|set| &set.holders.holders);
        let mut online = earlier.iter().filter(|earlier| holders().all(|holder| holder.name != earlier.name));
        let used = online.find(|earlier| self.outside.recipients.contains(&earlier.recipient))?;
        Some(BackupStep::Remove(used.name.clone()))
    }
}

/// Returns the work for each root that a recovery holder with one of these names could help to open. Holders have keys of their
/// own, so the name is the only link.
pub fn recovery_shares(tenant: &TenantState, names: &BTreeSet<String>) -> impl Iterator<Item = Work> + use<> {
    let has_shares = |root: &RootId| {
        let sets = tenant.recovery_sets.values().map(|set| &set.holders).filter(|set| set.root == *root);
        sets.flat_map(|set| &set.holders).any(|holder| names.contains(&holder.name))
    };
    Vec::from_iter(present_roots(tenant).map(|root| root.id).filter(has_shares).map(Work::RecoveryShares)).into_iter()
}

/// Returns the roots that get new keys. Other conditions cover the keys under a replaced one.
fn present_roots(tenant: &TenantState) -> impl Iterator<Item = &Root> {
    tenant.kept_roots().filter(|root| root.replaced_by.is_none())
}
