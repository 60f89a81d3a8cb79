//! The operations of admins: how to run each with [`keymesh_admin`], what it reports, and when it may fail.

use std::collections::BTreeSet;
use std::fmt;

use keymesh_admin::key::rotate::Which;
use keymesh_admin::key::{self, KeyVersion};
use keymesh_admin::machine::revoke;
use keymesh_admin::report::outcome::Outcome;
use keymesh_admin::session::clock;
use keymesh_admin::session::generation::Caution;
use keymesh_admin::session::sealing::{KeyBytes, Material};
use keymesh_admin::session::snapshot::Source;
use keymesh_admin::text::Render as _;
use keymesh_admin::text::page::PageRequest;
use keymesh_admin::{AdminError, Env, ErrorKind};
use keymesh_wire::body::Subject;
use keymesh_wire::ids::{KeyId, TenantId, VersionId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::liar::Lie;
use super::{Circumstances, Trouble};

#[derive(Debug, Clone)]
pub(super) enum Operation {
    CreateKey {
        keyring: &'static str,
        name: String,
    },
    RotateKey(KeyId),
    RotateDue,
    ListKeys,
    Revoke(Subject),
    /// Reads the statements that a backup would contain.
    Snapshot(TenantId),
    /// Reads the time with which admins date halts and approvals.
    ReadClock,
}

/// What an operation reports.
#[derive(Debug)]
pub(super) enum Reported {
    Stored(Vec<(KeyId, VersionId)>),
    /// All versions of all keys.
    Shown(BTreeSet<VersionId>),
    Revoked(Subject),
    Time(WallTime),
    /// The operation warns that its change may be lost, or that its result may be incomplete.
    Unconfirmed,
}

impl Operation {
    pub(crate) fn perform(&self, env: &Env) -> Result<Reported, AdminError> {
        Ok(match self {
            Self::CreateKey { keyring, name } => {
                let (path, material) = (format!("{keyring}/{name}"), Material::Generated(KeyBytes::Short));
                stored(&key::create(env, &path, material, Caution::Attested)?.apply(env)?)
            }
            Self::RotateKey(id) => stored(&key::rotate(env, &id.to_string(), None, Caution::Attested)?.apply(env)?),
            Self::RotateDue => {
                let report = key::rotate::several(env, Which::default(), None)?.apply(env)?;
                let json = serde_json::to_value(&report).and_then(serde_json::from_value);
                let Rotated { rotated } = json.expect("the JSON of a rotation");
                match report.is_bad() || is_unconfirmed(&report) {
                    true => Reported::Unconfirmed,
                    false => Reported::Stored(rotated.iter().map(|new| (new.key, new.version)).collect()),
                }
            }
            Self::ListKeys => {
                let keys = key::list(env, None, &PageRequest::default())?.keys;
                Reported::Shown(keys.iter().flat_map(|key| &key.versions).map(|shown| shown.version).collect())
            }
            Self::Revoke(subject) => {
                let plan = match subject {
                    Subject::Agent(agent) => revoke::agent(env, &agent.to_string(), "stolen"),
                    Subject::Instance(instance) => revoke::instance(env, instance, "stolen"),
                    Subject::Fleet(_) => unreachable!("this story has no fleets"),
                };
                let revoked = plan?.apply(env)?;
                if is_unconfirmed(&revoked) { Reported::Unconfirmed } else { Reported::Revoked(subject.clone()) }
            }
            Self::Snapshot(tenant) => snapshot(env, *tenant)?,
            Self::ReadClock => Reported::Time(clock::now(env)?),
        })
    }

    /// Returns the lies that can affect it.
    pub(crate) fn lies(&self) -> &'static [Lie] {
        match self {
            Self::CreateKey { .. } | Self::RotateKey(_) | Self::RotateDue | Self::Revoke(_) => &Lie::TO_WRITERS,
            Self::ListKeys | Self::Snapshot(_) => &Lie::TO_READERS,
            Self::ReadClock => &[Lie::FalseTime],
        }
    }

    /// Returns true if the operation may end with this error, or without one but unconfirmed.
    pub(crate) fn may_fail(
        &self,
        error: Option<&AdminError>,
        Circumstances { lie, trouble, .. }: Circumstances,
    ) -> bool {
        // Admins seal nothing while a custodian contradicts the others.
        let is_disputed = error
            .is_some_and(|error| matches!(error.kind, ErrorKind::Disagree | ErrorKind::StoppedAnswering))
            && matches!(lie, Some(Lie::OldState | Lie::Gap | Lie::FalsePublics | Lie::EndlessPages));
        match (self, trouble) {
            (_, Trouble::Partition(None)) => true,
            // One honest node cannot confirm a revocation alone, but must get it.
            (Self::Revoke(_) | Self::Snapshot(_), Trouble::Partition(Some(_))) => error.is_none(),
            (Self::CreateKey { .. } | Self::RotateKey(_) | Self::RotateDue, Trouble::Partition(_)) => true,
            (Self::CreateKey { .. } | Self::RotateKey(_), _) => is_disputed,
            (Self::RotateDue | Self::ListKeys | Self::Revoke(_) | Self::Snapshot(_) | Self::ReadClock, _) => false,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateKey { keyring, name } => write!(f, "key create {keyring}/{name}"),
            Self::RotateKey(key) => write!(f, "key rotate {key}"),
            Self::RotateDue => write!(f, "key rotate --due"),
            Self::ListKeys => write!(f, "key list"),
            Self::Revoke(Subject::Agent(agent)) => write!(f, "agent revoke {agent}"),
            Self::Revoke(Subject::Fleet(fleet)) => write!(f, "fleet revoke {fleet}"),
            Self::Revoke(Subject::Instance(instance)) => write!(f, "instance revoke {instance}"),
            Self::Snapshot(_) => write!(f, "the snapshot of a backup"),
            Self::ReadClock => write!(f, "the query for the time"),
        }
    }
}

/// The part of a rotation's JSON that names the new versions.
#[derive(Deserialize)]
struct Rotated {
    rotated: Vec<NewVersion>,
}

#[derive(Deserialize)]
struct NewVersion {
    key: KeyId,
    version: VersionId,
}

fn stored(outcome: &Outcome<KeyVersion>) -> Reported {
    let KeyVersion { key, version } = outcome.value;
    if is_unconfirmed(outcome) { Reported::Unconfirmed } else { Reported::Stored(vec![(key, version)]) }
}

/// Returns true if a result tells scripts that its change may be lost.
fn is_unconfirmed(result: &impl Serialize) -> bool {
    !serde_json::to_value(result).expect("results are JSON")["unconfirmed"].is_null()
}

fn snapshot(env: &Env, tenant: TenantId) -> Result<Reported, AdminError> {
    let source = Source::all_nodes(env)?;
    let doors = source.documents()?.remove(&tenant.into()).unwrap_or_default();
    let snapshot = source.read(tenant.into(), &doors)?.filter(|snapshot| snapshot.outdated.is_none());
    let Some(state) = snapshot.as_ref().and_then(|snapshot| snapshot.document.tenant()) else {
        return Ok(Reported::Unconfirmed);
    };
    let versions = state.keys.iter().flat_map(|(_, key)| &key.versions);
    Ok(Reported::Shown(versions.map(|version| version.wrapped.version).collect()))
}
