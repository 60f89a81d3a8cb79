//! The keys of a tenant that a person could have known, and why.
//!
//! Whoever creates a version of a key generates its material, and whoever opens a generation knows what its versions are
//! sealed to. The machines that a person launched may also be the person's own. Nothing shows which keys a person read on a
//! node, or from a machine that others launched.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::{Key, KeyVersion};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, EnrolmentVote, KeyState};
use keymesh_wire::ids::{KeyId, PrincipalId, VersionId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::audit::reports::request_log::{RequestFilter, RequestLog};
use crate::session::audit_log::placed_doors;
use crate::session::env::{Door, Env};
use crate::text::names::{Names, key_path};
use crate::text::time::moment;

/// A machine that enrolled with a person's launch ticket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct LaunchedMachine {
    pub instance: String,
    pub agent: PrincipalId,
    /// The name under which the person launched it.
    pub launched_by: String,
    /// The time of the first custodian's vote for it.
    pub enrolled: WallTime,
    /// True if the machine still gets its keys.
    pub has_access: bool,
}

/// Returns the machines that enrolled with a person's launch tickets.
pub fn launched(document: &Document, tenant: &TenantState, who: &PrincipalId) -> Vec<LaunchedMachine> {
    let mut machines: BTreeMap<(&str, PrincipalId), LaunchedMachine> = BTreeMap::new();
    for statement in document.graph().entries().iter().map(|entry| &entry.statement) {
        let Some(Body::VoteEnrolment(vote)) = statement.body() else { continue };
        if vote.launcher != *who {
            continue;
        }
        let machine = machines.entry((vote.facts.instance.as_str(), vote.agent)).or_insert_with(|| LaunchedMachine {
            instance: vote.facts.instance.clone(),
            agent: vote.agent,
            launched_by: vote.facts.launched_by.clone(),
            enrolled: statement.time(),
            has_access: has_access(tenant, vote),
        });
        machine.enrolled = machine.enrolled.min(statement.time());
    }
    machines.into_values().collect()
}

/// Returns true if a machine that custodians voted for still gets its keys.
pub(crate) fn has_access(tenant: &TenantState, vote: &EnrolmentVote) -> bool {
    let enrolment = tenant.enrolments.get(&vote.facts.instance);
    let is_held = enrolment.is_some_and(|enrolment| enrolment.is_held_by(&vote.agent));
    is_held && tenant.denial_of(&vote.agent, &vote.facts.instance).is_none()
}

/// Returns the machines whose instance gets no keys any more.
pub(crate) fn without_access(machines: &[LaunchedMachine]) -> Vec<LaunchedMachine> {
    let active = machines.iter().filter(|machine| machine.has_access);
    let active: BTreeSet<&String> = active.map(|machine| &machine.instance).collect();
    machines.iter().filter(|machine| !active.contains(&machine.instance)).cloned().collect()
}

/// A key that one of these machines received, or a part of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReceivedKey {
    pub key: KeyId,
    pub instance: String,
    pub time: WallTime,
}

/// Returns the keys that these machines received, with notes on logs that could not be read completely.
pub fn received(
    env: &Env,
    tenant: &TenantState,
    doors: &[Door],
    machines: &[LaunchedMachine],
    (since, until): (Option<WallTime>, Option<WallTime>),
    names: &Names,
) -> (Vec<ReceivedKey>, Vec<String>) {
    let doors = placed_doors(env, tenant, doors);
    let launchers: BTreeSet<&str> = machines.iter().map(|machine| machine.launched_by.as_str()).collect();
    let (mut keys, mut notes) = (Vec::new(), BTreeSet::new());
    for launcher in launchers {
        let filter = RequestFilter { launcher: Some(launcher.to_owned()), until, ..RequestFilter::default() };
        match RequestLog::read(env, &doors, tenant, names, since.unwrap_or_default(), filter) {
            Ok(log) => {
                let is_meant = |instance: &String| {
                    machines.iter().any(|machine| machine.instance == *instance && machine.launched_by == launcher)
                };
                keys.extend(log.allowed().filter_map(|release| {
                    let (key, instance) = (release.key?, release.instance.clone().filter(is_meant)?);
                    Some(ReceivedKey { key, instance, time: release.time })
                }));
                notes.extend(log.gaps(names));
            }
            Err(error) => {
                notes.insert(format!("could not read which keys the machines of {launcher} received: {error}"));
            }
        }
    }
    (keys, notes.into_iter().collect())
}

/// Why a person could have known a version of a key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case", tag = "why")]
pub(crate) enum Knowledge {
    /// The person created the version.
    Created,
    /// The person opened the generation that it is sealed to.
    OpenedGeneration { generation: u32 },
    /// A machine that the person launched received it, or a part of it.
    Received { instance: String, time: WallTime, has_access: bool },
}

impl Knowledge {
    fn describe(&self) -> String {
        match self {
            Self::Created => "created it".to_owned(),
            Self::OpenedGeneration { generation } => format!("opened generation {generation}, which protects it"),
            Self::Received { instance, time, has_access } => {
                let access = if *has_access { "which still has access" } else { "which has no access any more" };
                format!("launched {instance}, which received it or a part of it at {}, {access}", moment(*time))
            }
        }
    }
}

/// A key that a person could have known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KnownKey {
    pub key: KeyId,
    pub path: String,
    pub state: KeyState,
    /// The last version that the person could have known.
    pub version: VersionId,
    /// True if this version is still the newest, so that it protects new data.
    pub is_newest: bool,
    pub because: BTreeSet<Knowledge>,
    /// All versions that the person could have known.
    #[serde(skip)]
    pub versions: Vec<VersionId>,
}

impl KnownKey {
    /// Describes why the person could have known it.
    pub(crate) fn reasons(&self) -> String {
        self.because.iter().map(Knowledge::describe).collect::<Vec<_>>().join("; ")
    }

    /// Returns true if a new version would protect new data from the person. `has_rights` is true as long as the person is
    /// an admin, even a suspended one: then, the generations that the person opened are still in use.
    pub(crate) fn needs_rotation(&self, has_rights: bool) -> bool {
        let ends = |knowledge: &Knowledge| match knowledge {
            Knowledge::Created => true,
            Knowledge::OpenedGeneration { .. } => !has_rights,
            // A machine with access would get the new version, too.
            Knowledge::Received { has_access, .. } => !has_access,
        };
        self.is_newest && self.state < KeyState::Deactivated && self.because.iter().any(ends)
    }
}

/// Returns the keys that a person could have known, as far as `covers` includes the time. Leaves out destroyed ones.
pub(crate) fn known_keys(
    tenant: &TenantState,
    who: &PrincipalId,
    machines: &[LaunchedMachine],
    received: &[ReceivedKey],
    covers: impl Fn(WallTime) -> bool,
) -> Vec<KnownKey> {
    let mut by_machines: BTreeMap<KeyId, Vec<&ReceivedKey>> = BTreeMap::new();
    for release in received {
        by_machines.entry(release.key).or_default().push(release);
    }
    let knowledge = |id: &KeyId, key: &Key, version: &KeyVersion| -> BTreeSet<Knowledge> {
        let created = (version.author.as_ref() == Some(who) && covers(version.time)).then_some(Knowledge::Created);
        let sealed_to = version.wrapped.sealed_to(key.keyring);
        let generation = tenant.keyrings.get(&key.keyring).and_then(|keyring| keyring.generation(&sealed_to));
        let opened = generation.filter(|generation| generation.creator == *who && covers(version.time));
        let opened = opened.map(|generation| Knowledge::OpenedGeneration { generation: generation.id.number });
        // The log does not name the version of most releases. It is the newest one at that time.
        let next = key.versions.iter().map(|other| other.time).filter(|time| *time > version.time).min();
        let got = by_machines.get(id).into_iter().flatten();
        let got = got.filter(|got| got.time >= version.time && next.is_none_or(|next| got.time < next));
        let mut last: BTreeMap<&str, WallTime> = BTreeMap::new();
        for release in got {
            let known = last.entry(&release.instance).or_default();
            *known = release.time.max(*known);
        }
        let received = last.into_iter().map(|(instance, time)| {
            let has_access = machines.iter().any(|machine| machine.instance == instance && machine.has_access);
            Knowledge::Received { instance: instance.to_owned(), time, has_access }
        });
        created.into_iter().chain(opened).chain(received).collect()
    };
    let known = tenant.keys.iter().filter(|(_, key)| key.state != KeyState::Destroyed).filter_map(|(id, key)| {
        let newest = key.newest()?;
        let older = key.versions.iter().rev().filter(|version| *version != newest);
        let last = std::iter::once(newest).chain(older).map(|version| (version, knowledge(id, key, version)));
        let known: Vec<_> = last.filter(|(_, because)| !because.is_empty()).collect();
        let versions = known.iter().map(|(version, _)| version.wrapped.version).collect();
        let (version, because) = known.into_iter().next()?;
        Some(KnownKey {
            key: *id,
            path: key_path(tenant, id),
            state: key.state,
            version: version.wrapped.version,
            is_newest: version == newest,
            because,
            versions,
        })
    });
    known.collect()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::NewVersion;

    use super::*;
    use crate::testing::document::{TestDocument, key_of, version};

    #[test]
    fn who_created_a_version_or_launched_a_machine_knows_its_keys() {
        let mut tenant = TestDocument::tenant(1);
        let keyring = tenant.keyring();
        let [old, web, db] =
            [("bob", "old"), ("ann", "web"), ("ann", "db")].map(|(author, name)| tenant.key(author, keyring, name));
        let rotate = |key, number| Body::AddVersion(NewVersion { key, keyring, version: version(number) });
        tenant.sign_at("ann", 5, &rotate(old, 3));
        tenant.sign_at("bob", 5, &rotate(web, 4));
        let bob = key_of("bob").principal();
        let machine = |has_access| LaunchedMachine {
            instance: "i-1".into(),
            agent: key_of("x").principal(),
            launched_by: "ci".into(),
            enrolled: WallTime(1),
            has_access,
        };
        let received = [ReceivedKey { key: db, instance: "i-1".into(), time: WallTime(9) }];
        let known = |has_access| {
            let keys = known_keys(tenant.state(), &bob, &[machine(has_access)], &received, |_| true);
            let keys = keys.into_iter().map(|known| (known.key, (known.is_newest, known.needs_rotation(false))));
            keys.collect::<BTreeMap<_, _>>()
        };
        assert_eq!(known(false), BTreeMap::from([(old, (false, false)), (web, (true, true)), (db, (true, true))]));
        assert_eq!(known(true)[&db], (true, false), "the machine would get the new version, too");
        assert_eq!(without_access(&[machine(false)]), [machine(false)]);
        assert!(without_access(&[machine(false), machine(true)]).is_empty(), "it has enrolled again");
        let later = known_keys(tenant.state(), &bob, &[], &[], |time| time > WallTime(1));
        assert_eq!(later.iter().map(|known| known.key).collect::<Vec<_>>(), [web]);
        assert!(known_keys(tenant.state(), &key_of("cem").principal(), &[], &[], |_| true).is_empty());
    }
}
