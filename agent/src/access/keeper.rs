//! Renews access to this machine's open volumes, and acts on the policies when it ends.
//!
//! This is a thin layer around [`super::heartbeat`] and [`super::round`]. It lists volumes, queries nodes, acts, and
//! stores its state, so that a restarted service can continue and `keymesh-agent status` can show it.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};
use keymesh_wire::limits;
use keymesh_wire::right::WhenRevoked;
use keymesh_wire::time::{BootTime, Millis, Now};

use super::heartbeat::{AccessTracker, End, KeyAccess};
use super::loaded::Loaded;
use super::machine::{Machine, Step, Volume, steps};
use super::round::{Finding, Peer, Reply, Round};
use super::status::{Contact, Enforcement, Event, Right, Status, VolumeStatus, advice, format_duration};

/// Time after which the machine is switched off immediately, if an orderly shutdown has not finished.
const POWER_OFF_DELAY: Millis = Millis::seconds(120);

/// Delay before a failed action on a volume is tried again.
const RETRY_DELAY: Millis = Millis::seconds(60);

/// Number of events stored for admins.
const MAX_EVENTS: usize = 8;

/// The result of querying a node.
#[derive(Debug)]
pub struct RenewalReply {
    pub reply: Reply,
    /// The delay before the next request that the node asked for.
    pub wait: Option<Millis>,
    /// The error, as text.
    pub trouble: Option<String>,
}

/// The mesh, as seen by the enforcer.
pub trait Mesh {
    /// Returns the nodes to query about keys of `volumes`, which all belong to one mesh and tenant.
    fn peers(&mut self, of: (MeshId, TenantId), volumes: &[Volume]) -> Vec<Peer>;
    /// Queries one of them, given by its index in that list. `versions` names the key versions that this machine uses.
    fn ask(&mut self, of: (MeshId, TenantId), peer: usize, keys: &[KeyId], versions: &[VersionId]) -> RenewalReply;
    /// Gets the key of a suspended volume, and resumes the volume.
    ///
    /// # Errors
    /// The error, as text.
    fn resume(&mut self, volume: &Volume) -> Result<(), String>;
}

/// Enforces this machine's access to keys.
#[derive(Debug)]
pub(crate) struct AccessEnforcer<M, N> {
    machine: M,
    mesh: N,
    rights: BTreeMap<(MeshId, TenantId), AccessTracker>,
    enforcements: BTreeMap<String, Enforcement>,
    contact: Option<Contact>,
    /// Number of renewals, so that each starts with a different node.
    rounds: usize,
    /// The last message about each volume and key, and the last state of the mesh under an empty name.
    reported: BTreeMap<String, String>,
    events: Vec<Event>,
}

impl<M: Machine, N: Mesh> AccessEnforcer<M, N> {
    /// Creates an enforcer. It continues from the state `before`, if there is one since the machine started.
    pub fn new(machine: M, mesh: N, before: Option<Status>, now: Now, luck: f64) -> Self {
        let mut enforcer = Self {
            machine,
            mesh,
            rights: BTreeMap::new(),
            enforcements: BTreeMap::new(),
            contact: None,
            // Different machines start with different nodes, too.
            rounds: (luck * 1024.0) as usize,
            reported: BTreeMap::new(),
            events: Vec::new(),
        };
        if let Some(before) = before {
            for right in &before.rights {
                let tracker = enforcer.rights.entry((right.mesh, right.tenant));
                tracker.or_insert_with(|| AccessTracker::new(now.boot, luck)).restore(right.key, right.standing());
            }
            enforcer.enforcements =
                before.volumes.into_iter().filter_map(|volume| Some((volume.uuid, volume.act?))).collect();
            enforcer.contact = before.contact;
            enforcer.events = before.events;
        }
        enforcer
    }

    /// Does what is due. Returns the new state, and the time for the next call.
    pub fn turn(
        &mut self,
        now: impl Fn() -> Now,
        mut luck: impl FnMut() -> f64,
        log: &dyn Fn(&str),
    ) -> (Status, BootTime) {
        let volumes = self.machine.volumes();
        let mut groups: BTreeMap<(MeshId, TenantId), Vec<Volume>> = BTreeMap::new();
        for volume in &volumes {
            groups.entry((volume.token.mesh, volume.token.tenant)).or_default().push(volume.clone());
        }
        let keys = self.machine.keys();
        for key in &keys {
            groups.entry((key.mesh, key.tenant)).or_default();
        }
        self.rights.retain(|of, _| groups.contains_key(of));
        for (of, volumes) in &groups {
            let start = now().boot;
            let tracker = self.rights.entry(*of).or_insert_with(|| AccessTracker::new(start, luck()));
            let loaded = keys.iter().filter(|key| (key.mesh, key.tenant) == *of).map(|key| (key.key, key.version));
            let of_volumes = volumes.iter().map(|volume| (volume.token.key, Some(volume.token.key_version)));
            let used: BTreeSet<(KeyId, Option<VersionId>)> = of_volumes.chain(loaded).collect();
            tracker.in_use(start, used.iter().map(|(key, _)| *key), luck());
            if tracker.due() <= start {
                self.renew(*of, volumes, &used, &now, luck(), log);
            }
        }
        self.enforcements.retain(|uuid, _| volumes.iter().any(|volume| volume.uuid == *uuid));
        for volume in &volumes {
            self.enforce(volume, now(), log);
        }
        let now = now();
        for key in &keys {
            self.extend_key(key, now, log);
        }
        self.reported.retain(|topic, _| {
            let is_key = || keys.iter().any(|key| topic_of(key) == *topic);
            topic.is_empty() || volumes.iter().any(|volume| volume.uuid == *topic) || is_key()
        });
        let next = self.rights.values().map(|tracker| tracker.next_change(now.boot)).min();
        // Newly opened volumes are detected at that time at the latest.
        let most = now.boot.plus(Millis::seconds(30));
        (self.status(&volumes, &keys, now), next.map_or(most, |next| next.min(most)))
    }

    fn renew(
        &mut self,
        of: (MeshId, TenantId),
        volumes: &[Volume],
        used: &BTreeSet<(KeyId, Option<VersionId>)>,
        now: &impl Fn() -> Now,
        luck: f64,
        log: &dyn Fn(&str),
    ) {
        let peers = self.mesh.peers(of, volumes);
        let Some(tracker) = self.rights.get_mut(&of) else { return };
        let rights: Vec<(KeyId, KeyAccess)> = tracker.rights().iter().map(|(key, right)| (*key, *right)).collect();
        let (mut findings, mut waits) = (Vec::new(), Vec::new());
        let (mut is_reached, mut is_disputed) = (false, false);
        let mut troubles = Vec::new();
        for rights in rights.chunks(limits::RENEWAL_KEYS) {
            let keys: Vec<KeyId> = rights.iter().map(|(key, _)| *key).collect();
            let versions = used.iter().filter(|(key, _)| keys.contains(key)).filter_map(|(_, version)| *version);
            let versions: Vec<VersionId> = versions.collect();
            let first = self.rounds % peers.len().max(1);
            let mut round = Round::new(peers.clone(), first, rights.iter().map(|(_, right)| right.demand).collect());
            while let Some(peer) = round.next() {
                let answer = self.mesh.ask(of, peer, &keys, &versions);
                is_reached |= matches!(answer.reply, Reply::Rights(..));
                waits.extend(answer.wait);
                troubles.extend(answer.trouble.map(|trouble| format!("\n  {trouble}")));
                round.record_reply(peer, answer.reply);
            }
            let found = round.findings();
            is_disputed |= round.is_disputed();
            findings.extend(keys.into_iter().zip(found));
        }
        self.rounds += 1;
        let is_refused = findings.iter().any(|(_, finding)| matches!(finding, Finding::Refused(_)));
        let now = now();
        tracker.conclude(now.boot, findings, waits.into_iter().min(), luck);
        if is_reached {
            self.contact = Some(Contact { boot: now.boot.0, wall: now.wall });
        }
        let text = match (is_reached, is_disputed) {
            (false, _) => {
                format!("cannot renew this machine's access to its keys; retrying{}", troubles.concat())
            }
            (_, true) => "nodes disagree about this machine's access; compare them with `keymesh status`".to_owned(),
            _ if is_refused => "the mesh refuses this machine access to a key that it uses".to_owned(),
            _ => "the mesh confirms this machine's access to its keys".to_owned(),
        };
        // Log a lasting state once, even though ports and times in the text may change.
        let kind = format!("{is_reached} {is_disputed} {is_refused}");
        if self.reported.insert(String::new(), kind.clone()) != Some(kind) {
            log(&text);
        }
    }

    /// Applies a volume's policy if access to its key has ended, and reverts that if access is restored.
    fn enforce(&mut self, volume: &Volume, now: Now, log: &dyn Fn(&str)) {
        let Some(access) = self.rights.get(&(volume.token.mesh, volume.token.tenant)) else { return };
        let Some(access) = access.rights().get(&volume.token.key).copied() else { return };
        let name = &volume.name;
        let Some(end) = access.end(now.boot) else {
            let Some(act) = self.enforcements.get(&volume.uuid) else { return };
            if !(act.is_suspended && volume.is_suspended) {
                self.enforcements.remove(&volume.uuid);
                self.report(&volume.uuid, &format!("access to the key of {name} is restored"), now, log);
                return;
            }
            match self.mesh.resume(volume) {
                Ok(()) => {
                    self.enforcements.remove(&volume.uuid);
                    self.report(
                        &volume.uuid,
                        &format!("access to the key of {name} is restored; the volume is resumed"),
                        now,
                        log,
                    );
                }
                Err(error) => self.report(&volume.uuid, &format!("cannot resume {name} yet: {error}"), now, log),
            }
            return;
        };
        let action = access.action();
        let before = self.enforcements.get(&volume.uuid);
        let is_new = before.is_none_or(|act| act.action != action);
        let first = before.filter(|_| !is_new).map_or(now.boot, |act| BootTime(act.since));
        if !is_new && before.is_some_and(|act| act.is_done || now.boot.since(BootTime(act.tried)) < RETRY_DELAY) {
            return;
        }
        let why = match end {
            End::Refused => "the mesh refuses access to its key".to_owned(),
            End::Offline => {
                format!("the mesh was unreachable for {}", format_duration(now.boot.since(access.confirmed)))
            }
        };
        let mut act = Enforcement {
            action,
            why: why.clone(),
            since: first.0,
            tried: now.boot.0,
            is_done: false,
            is_suspended: volume.is_suspended && before.is_some_and(|act| act.is_suspended),
            result: String::new(),
        };
        if volume.is_suspended && action < WhenRevoked::PowerOff {
            // The kernel no longer has its key, and unmounting it would block indefinitely.
            act.is_done = true;
            act.result = "it is suspended".to_owned();
        } else {
            self.apply(volume, &mut act, now.boot.since(first) >= POWER_OFF_DELAY, log);
        }
        self.report(&volume.uuid, &format!("{name}: {why}, and its policy says `{action}`: {}", act.result), now, log);
        self.enforcements.insert(volume.uuid.clone(), act);
    }

    fn apply(&mut self, volume: &Volume, act: &mut Enforcement, is_late: bool, log: &dyn Fn(&str)) {
        let (steps, mut failures) = (steps(act.action), Vec::new());
        for step in steps {
            let (done, result) = match step {
                Step::Suspend => (self.machine.suspend(volume), "it is suspended"),
                Step::Close => (self.machine.close(volume), "it is closed"),
                Step::PowerOff => {
                    log(&format!("{}: {}; switching this machine off", volume.name, act.why));
                    (self.machine.power_off(is_late), "the machine is being switched off")
                }
            };
            match done {
                Ok(()) => {
                    // If the machine is still running after a while, it is switched off immediately.
                    act.is_done = *step != Step::PowerOff;
                    act.is_suspended = *step == Step::Suspend;
                    failures.push(result.to_owned());
                    act.result = failures.join("; ");
                    return;
                }
                Err(error) => failures.push(error),
            }
        }
        act.is_done = steps.is_empty();
        act.result =
            if act.is_done { "nothing is done".to_owned() } else { format!("it stays open: {}", failures.join("; ")) };
    }

    /// Extends the lifetime of a service's key while access lasts. The key ends with it, whatever policies demand for
    /// volumes.
    fn extend_key(&mut self, key: &Loaded, now: Now, log: &dyn Fn(&str)) {
        let Some(access) = self.rights.get(&(key.mesh, key.tenant)) else { return };
        let Some(access) = access.rights().get(&key.key).copied() else { return };
        let rest = key.limit.0.saturating_sub(now.boot.since(access.confirmed).0);
        let last = if access.end(now.boot).is_none() && rest > 0 { Some(Millis(rest)) } else { None };
        let kept = self.machine.keep(key, last);
        let text = match (last, kept) {
            (Some(_), Ok(())) => return,
            (None, Ok(())) => "access has ended, so the key was removed from the keyring".to_owned(),
            (_, Err(error)) => format!("the kernel did not update it: {error}"),
        };
        self.report(&topic_of(key), &format!("key `{}` of user {}: {text}", key.name, key.user), now, log);
    }

    /// Logs a message about a volume or key, unless it repeats the last one.
    fn report(&mut self, topic: &str, text: &str, now: Now, log: &dyn Fn(&str)) {
        if self.reported.insert(topic.to_owned(), text.to_owned()).as_deref() != Some(text) {
            log(text);
            self.events.push(Event { time: now.wall, text: text.to_owned() });
            let old = self.events.len().saturating_sub(MAX_EVENTS);
            self.events.drain(..old);
        }
    }

    fn status(&self, volumes: &[Volume], keys: &[Loaded], now: Now) -> Status {
        let rights = self.rights.iter().flat_map(|((mesh, tenant), tracker)| {
            tracker.rights().iter().map(|(key, access)| Right::new(*mesh, *tenant, *key, access))
        });
        let volumes = volumes.iter().map(|volume| {
            let tracker = self.rights.get(&(volume.token.mesh, volume.token.tenant));
            let access = tracker.and_then(|tracker| tracker.rights().get(&volume.token.key));
            VolumeStatus {
                uuid: volume.uuid.clone(),
                name: volume.name.clone(),
                device: volume.on.clone(),
                key: volume.token.key,
                act: self.enforcements.get(&volume.uuid).cloned(),
                next: access.map(|access| advice(access, now)).unwrap_or_default(),
            }
        });
        Status {
            version: 1,
            boot: String::new(),
            contact: self.contact.clone(),
            volumes: volumes.collect(),
            keys: keys.to_vec(),
            rights: rights.collect(),
            events: self.events.clone(),
        }
    }
}

/// Returns the topic of messages about a key.
fn topic_of(key: &Loaded) -> String {
    format!("key {}", key.serial)
}

#[cfg(test)]
#[path = "keeper_tests.rs"]
mod tests;
