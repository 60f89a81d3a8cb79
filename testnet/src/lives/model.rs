//! What the people expect of their mesh. It follows from the manual, and shares no code with the core.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocols::TangBinding;

/// The operators, who are also admins. Two of them endorse a change, and three are always a majority.
pub(crate) const FOUNDERS: [&str; 3] = ["ann", "bob", "cleo"];
/// A machine and a quorum key that are never refused, for checks that need one.
pub(crate) const FIRST_MACHINE: &str = "first";
pub(crate) const FIRST_KEY: &str = "pay/disks/first";
/// The limit for [`Model::data`], because each check opens all of it.
const MOST_DATA: usize = 10;

#[derive(Debug, Clone, Default)]
pub(crate) struct Model {
    /// Keys by path.
    pub keys: BTreeMap<String, Key>,
    pub machines: BTreeMap<String, Machine>,
    /// Everything that I11 protects, by name.
    pub data: BTreeMap<String, Data>,
    /// An admin who joined later, and is no operator.
    pub colleague: Option<String>,
    pub former_admins: BTreeSet<String>,
    /// The nodes that were neither erased nor replaced after their loss.
    pub nodes: BTreeMap<String, NodeState>,
    /// The roots as `root status` showed them last, the oldest first.
    pub roots: Vec<Root>,
    /// True in the guide's production set-up, where disks wait for continuous backups.
    pub is_production: bool,
    /// True while keys wait for no backup.
    pub is_disposable: bool,
    /// True after the disaster that ends a life in that set-up.
    pub has_ended: bool,
    /// The contents of the second tenant, which is the contexts' default.
    pub second_tenant: Option<String>,
    pub has_two_committees: bool,
    pub has_clients: bool,
    /// True if one of these is the client of Tang.
    pub has_tang: bool,
    pub has_fleet: bool,
    /// The machines of the fleet, by number.
    pub members: BTreeMap<u32, Member>,
    /// True between a restore and the recovery of the roots.
    pub awaits_recovery: bool,
    /// The newest backup that `backup verify` found sufficient.
    pub backup: Option<Box<Backup>>,
    /// The number of days that have passed.
    pub day: u64,
    /// The paths of the destroyed keys whose deadline has passed.
    pub(crate) announced: BTreeSet<String>,
    /// The last day on which someone tried to verify a backup.
    pub verified_on: Option<u64>,
}

#[derive(Debug, Clone)]
pub struct Key {
    pub id: String,
    pub bytes: usize,
    pub state: KeyState,
    /// True if a restore may suspend it, because of a lifted refusal or a proposed destruction.
    pub is_in_doubt: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyState {
    Active,
    /// Its destruction is endorsed, and can be cancelled today.
    Doomed,
    Erased,
    /// Its destruction returned with a restore, as a refusal that erases nothing.
    Withheld,
}

#[derive(Debug, Clone, Default)]
pub struct Machine {
    pub revoked_by: Option<String>,
    /// True if a revocation was lifted.
    pub was_lifted: bool,
}

/// A machine of the fleet, with one volume under its own key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Member {
    pub key: String,
    /// The id of the volume's version.
    pub version: String,
    /// The public hash of that version's root.
    pub root: String,
    pub rotated_on: Option<u64>,
    pub is_revoked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    Member,
    /// Its disk is destroyed, but it still belongs to the mesh.
    Lost,
    /// It runs until `status` says that it may be erased.
    Removed,
}

#[derive(Debug, Clone)]
pub(crate) struct Root {
    pub id: String,
    pub public_hash: String,
    pub custodians: Vec<String>,
    pub is_replaced: bool,
    pub is_retired: bool,
    /// The id of its newest set of recovery holders.
    pub holders: Option<String>,
}

/// One version of a key, as a machine received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub id: String,
    /// The public hash of its root, if it is a quorum key.
    pub root: Option<String>,
    pub hex: String,
}

/// Data that depends on the mesh.
#[derive(Debug, Clone)]
pub(crate) enum Data {
    Machine(MachineData),
    /// A ciphertext of Vault's transit engine. The plaintext is its name.
    Ciphertext(String),
    /// An entry of Vault's key-value store. Its path and its password are its name.
    Secret,
    /// The key of a Kubernetes volume. It equals the name of its cluster, which signs tokens with this key.
    VolumeKey(std::sync::Arc<keymesh_clouds::Signer>),
    Tang(TangBinding),
}

/// Data that a machine encrypted with a version of a key.
#[derive(Debug, Clone)]
pub(crate) struct MachineData {
    pub machine: String,
    pub key: String,
    pub version: Version,
    /// True for a LUKS volume. Otherwise a service encrypted something with the bytes of `key get`.
    pub is_volume: bool,
    /// True if `volume rotate` warned that backups may lack the version.
    pub was_warned: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Backup {
    pub file: String,
    /// The expectations at its time.
    pub model: Model,
    /// The ids of the key versions that existed then.
    pub versions: BTreeSet<String>,
}

impl Model {
    /// Returns `weight` if a step is possible and the mesh works, and otherwise 0.
    pub(crate) fn weight(&self, is_possible: bool, weight: usize) -> usize {
        if is_possible && !self.awaits_recovery { weight } else { 0 }
    }

    /// Returns true if nodes can leave. The steps for that reshare only one committee, and only in the first tenant.
    pub(crate) fn can_change_nodes(&self) -> bool {
        self.second_tenant.is_none() && !self.has_two_committees
    }

    /// Counts the procedures that have begun and not ended. Steps that disturb them add this to their weight.
    pub(crate) fn unfinished(&self) -> usize {
        let replacements = self.roots.iter().filter(|root| root.is_replaced).count().min(2);
        let nodes = self.nodes.values().any(|state| *state != NodeState::Member);
        replacements + usize::from(nodes) + usize::from(!self.keys_in(KeyState::Doomed).is_empty())
    }

    pub fn admins(&self) -> Vec<String> {
        FOUNDERS.map(str::to_owned).into_iter().chain(self.colleague.clone()).collect()
    }

    pub(crate) fn keys_in(&self, state: KeyState) -> Vec<String> {
        names(&self.keys, |key| key.state == state)
    }

    pub(crate) fn nodes_in(&self, state: NodeState) -> Vec<String> {
        names(&self.nodes, |node| *node == state)
    }

    pub(crate) fn running_nodes(&self) -> Vec<String> {
        names(&self.nodes, |node| *node != NodeState::Lost)
    }

    pub(crate) fn has_lost_node(&self) -> bool {
        !self.nodes_in(NodeState::Lost).is_empty()
    }

    pub(crate) fn permitted_machines(&self) -> Vec<String> {
        names(&self.machines, |machine| machine.revoked_by.is_none())
    }

    pub(crate) fn revoked_machines(&self) -> Vec<String> {
        names(&self.machines, |machine| machine.revoked_by.is_some())
    }

    /// Returns the volumes that have to open now.
    pub fn volumes(&self) -> Vec<String> {
        names(&self.data, |data| matches!(data, Data::Machine(data) if data.is_volume && self.permits(data)))
    }

    pub(crate) fn has_room(&self) -> bool {
        self.data.len() < MOST_DATA
    }

    /// Returns true if neither the machine nor the key is refused.
    pub(crate) fn permits(&self, data: &MachineData) -> bool {
        self.machines[&data.machine].revoked_by.is_none() && self.keys[&data.key].state == KeyState::Active
    }

    /// Returns the root of new keys.
    pub fn root(&self) -> &Root {
        self.roots.iter().find(|root| !root.is_replaced).expect("every look at the roots checks that there is one")
    }

    /// Lets days pass without blocks. The next block announces the erasure of keys that admins destroyed by name, or makes it final.
    pub(crate) fn pass(&mut self, days: u64) {
        self.day += days;
        for (path, key) in self.keys.iter_mut().filter(|(_, key)| key.state == KeyState::Doomed) {
            if !self.announced.insert(path.clone()) {
                key.state = KeyState::Erased;
            }
        }
        self.forget_orphans();
    }

    /// Forgets the data whose machine or key no longer exists.
    fn forget_orphans(&mut self) {
        self.data.retain(|_, data| {
            let Data::Machine(data) = data else { return true };
            let has_key = self.keys.get(&data.key).is_some_and(|key| key.state != KeyState::Erased);
            has_key && self.machines.contains_key(&data.machine)
        });
    }

    /// Forgets what is newer than a restored backup. Refusals stay, and so do the cancellations of destructions.
    pub fn restore(&mut self, backup: &Backup) {
        let then = &backup.model;
        self.keys.retain(|path, _| then.keys.contains_key(path));
        for key in self.keys.values_mut().filter(|key| key.state == KeyState::Doomed) {
            key.state = KeyState::Withheld;
        }
        self.machines.retain(|name, _| then.machines.contains_key(name));
        self.data.retain(|name, data| match data {
            // A volume in the backup may be lost to a later rotation only after a warning.
            Data::Machine(data) => {
                backup.versions.contains(&data.version.id) || (then.data.contains_key(name) && !data.was_warned)
            }
            Data::Ciphertext(_) | Data::Secret | Data::VolumeKey(_) | Data::Tang(_) => then.data.contains_key(name),
        });
        self.forget_orphans();
        self.has_clients &= then.has_clients;
        self.has_tang &= then.has_tang;
        self.has_fleet = then.has_fleet;
        self.members.retain(|_, member| backup.versions.contains(&member.version));
        self.awaits_recovery = true;
    }
}

fn names<T>(map: &BTreeMap<String, T>, keep: impl Fn(&T) -> bool) -> Vec<String> {
    map.iter().filter(|(_, value)| keep(value)).map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(version: &str, was_warned: bool) -> Data {
        let version = Version { id: version.into(), root: None, hex: String::new() };
        Data::Machine(MachineData { machine: "m".into(), key: "k".into(), version, is_volume: true, was_warned })
    }

    fn model(state: KeyState, data: Data) -> Model {
        Model {
            keys: [("k".into(), Key { id: String::new(), bytes: 32, state, is_in_doubt: false })].into(),
            machines: [("m".into(), Machine::default())].into(),
            data: [("v".into(), data)].into(),
            ..Model::default()
        }
    }

    /// Restores a backup with the version `old`, and lets two days pass.
    fn restored(then: KeyState, mut now: Model) -> Model {
        let model = model(then, volume("old", false));
        now.restore(&Backup { file: String::new(), model, versions: ["old".into()].into() });
        now.pass(2);
        now
    }

    #[test]
    fn a_restore_erases_nothing_and_keeps_a_cancellation() {
        let cancelled = restored(KeyState::Doomed, model(KeyState::Active, volume("old", false)));
        assert_eq!(cancelled.volumes(), ["v"]);
        let destroyed = restored(KeyState::Active, model(KeyState::Doomed, volume("old", false)));
        assert_eq!((destroyed.keys["k"].state, destroyed.data.len()), (KeyState::Withheld, 1));
    }

    #[test]
    fn a_rotated_volume_may_be_lost_only_after_a_warning() {
        let left = |warned| restored(KeyState::Active, model(KeyState::Active, volume("new", warned))).data.len();
        assert_eq!((left(true), left(false)), (0, 1));
    }
}
