//! Describes the impact of a command that takes keys away, before the user confirms it: the object, its last users,
//! what stops, and how to undo it.
//!
//! The last users come from the audit logs of the nodes that answer. Other nodes may know of more.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
pub(crate) use keymesh_advisor::proposal::permanent_effect;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{Body, KeyState, Subject};
use keymesh_wire::entries::{ClaimEntry, InstanceEntry};
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::WallTime;

use crate::error::AdminError;
use crate::report::old_versions;
use crate::rules::layout::provider_power;
use crate::session::audit_log::MAX_SINGLE_KEYS;
use crate::session::audit_log::releases;
use crate::session::change_set::{BaseState, ChangeSet};
use crate::session::env::Env;
use crate::session::partial_tenant::PartialTenant;
use crate::text::format::{count, printable};
use crate::text::names::{key_path, keyring_path, namespace_path};
use crate::text::time::moment;
use crate::text::words::subject_words;

/// Maximum number of users of a key, or keys of an instance, in the list.
const MAX_LISTED: usize = 8;

/// The effect of a revocation.
pub const REVOKED: &str = "It gets no more keys, so its volumes do not open after its next restart. Open volumes \
                           stay open, unless the policy of their key says otherwise (@when_revoked).";

/// The releases of the keys of a change.
#[derive(Debug, Default)]
pub struct Releases {
    single_keys: Cell<usize>,
    of_tenant: OnceCell<Result<Vec<AuditRecord>, AdminError>>,
}

/// Describes what is lost with a proposal that nothing undoes.
pub(crate) fn of_permanent(env: &Env, changes: &ChangeSet, proposal: &Body) -> Vec<String> {
    of_permanent_with(env, changes, proposal, &Releases::default())
}

/// Like [`of_permanent`], for one of several proposals.
pub(crate) fn of_permanent_with(env: &Env, changes: &ChangeSet, proposal: &Body, read: &Releases) -> Vec<String> {
    match proposal {
        Body::SetKeyState(change) if change.state == KeyState::Destroyed => {
            // One line for each deleted key, so that any other key in a long list stands out.
            match changes.held.document.deleted_key(change.key) {
                Some(deleted) if deleted.is_doubtful => printed(vec![format!(
                    "WARNING: key {} was deleted through a gateway that is revoked now, perhaps by a thief. It is erased a day \
                     after enough admins have agreed, and data encrypted with it is then lost.",
                    key_path(changes.held.tenant(), &change.key)
                )]),
                Some(deleted) => printed(vec![format!(
                    "A client deleted key {} at {}. It is erased a day after enough admins have agreed, and snapshots that need \
                     it are then lost.",
                    key_path(changes.held.tenant(), &change.key),
                    moment(deleted.time)
                )]),
                None => of_key(env, changes, &change.key, change.state, read),
            }
        }
        Body::EndVersion(end) => {
            let (path, version) = (key_path(changes.held.tenant(), &end.key), end.version);
            let unless = match end.is_unused {
                true => ", unless a machine asks for it until then".to_owned(),
                false => format!(". No request stops that. To keep it: keymesh key destroy {path} --cancel"),
            };
            printed(vec![format!(
                "A day after enough admins have agreed, all data under version {version} of key {path} is lost{unless}"
            )])
        }
        Body::AcceptProvider(provider) => vec![
            format!("Roots may then have enough shares at {provider} alone. With these, {}", provider_power(provider)),
            "This cannot be undone.".to_owned(),
        ],
        Body::RetireRoot(retirement) if retirement.ends_versions => {
            let losses = old_versions::lost_versions(changes.held.tenant(), &retirement.root);
            permanent_effect(proposal).into_iter().map(str::to_owned).chain(losses).collect()
        }
        other => permanent_effect(other).into_iter().map(str::to_owned).collect(),
    }
}

/// Describes the impact of changing a key's state.
pub fn of_key<G: BaseState>(
    env: &Env,
    changes: &ChangeSet<G>,
    id: &KeyId,
    state: KeyState,
    read: &Releases,
) -> Vec<String> {
    let tenant = changes.held.tenant();
    let Some(key) = tenant.loaded_keys().get(id) else { return Vec::new() };
    let place = tenant.keyrings().get(&key.keyring).map(|keyring| namespace_path(tenant, keyring.namespace));
    let mut lines = vec![
        format!("key {} ({id})", key_path(tenant, id)),
        format!(
            "  namespace {}, keyring {}, {}",
            place.unwrap_or_default(),
            keyring_path(tenant, &key.keyring),
            count(key.versions.len(), "version")
        ),
    ];
    let user = |record: &AuditRecord| (record.key == Some(*id)).then(|| record.instance.clone())?;
    let of =
        |key| releases(env, changes.doors(), &AuditQuery { tenant: Some(tenant.id()), key, ..AuditQuery::default() });
    read.single_keys.update(|number| number + 1);
    let records = match read.single_keys.get() <= MAX_SINGLE_KEYS {
        true => &of(Some(*id)),
        false => read.of_tenant.get_or_init(|| of(None)),
    };
    lines.extend(uses(records, user, "given to", "the available logs contain no release of it"));
    let path = key_path(tenant, id);
    lines.push(match state {
        KeyState::Destroyed => {
            "Once enough admins have agreed, no instance gets it any more. Its ciphertexts are erased a day later, and \
             data encrypted with it is then lost."
        }
        _ => "No instance gets it any more, so a volume that needs it does not open after its next restart.",
    }
    .to_owned());
    lines.push(match state {
        KeyState::Destroyed => {
            how_to_undo(tenant, "Until that is final, admins can cancel it", &format!("key destroy {path} --cancel"))
        }
        KeyState::Suspended => how_to_undo(tenant, "Admins can resume it", &format!("key resume {path}")),
        KeyState::Active | KeyState::Deactivated | KeyState::Compromised => "This cannot be undone.".to_owned(),
    });
    printed(lines)
}

/// Describes the command that undoes something. Nodes accept it once the tenant's rights are final.
pub(crate) fn how_to_undo(tenant: &PartialState, what: &str, command: &str) -> String {
    let condition =
        if tenant.has_block() { "" } else { " once the rights of the tenant are final (keymesh tenant show)" };
    format!("{what}{condition}: keymesh {command}")
}

/// Describes the impact of revoking an instance or agent. `seen` contains its enrolments.
pub(crate) fn of_subject(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    subject: &Subject,
    seen: &[InstanceEntry],
) -> Vec<String> {
    let undo =
        how_to_undo(changes.held.tenant(), "Admins can lift the revocation", &format!("revocation lift {subject}"));
    let (instance, agent) = match subject {
        Subject::Instance(id) => (Some(id.as_str()), None),
        Subject::Agent(id) => (None, Some(*id)),
        Subject::Fleet(fleet) => {
            let members: BTreeSet<_> =
                seen.iter().filter(|one| !one.has_ended(env.now())).map(|one| &one.instance).collect();
            let what = format!(
                "fleet {fleet}, with {}. No machine can enrol or renew. For each member:",
                count(members.len(), "member")
            );
            return vec![what, REVOKED.to_owned(), undo];
        }
    };
    let meant = |claim: &&ClaimEntry| instance == Some(claim.facts.instance.as_str()) || agent == Some(claim.agent);
    let mut lines = vec![subject_words(subject)];
    for claim in seen.iter().flat_map(|entry| &entry.claims).filter(meant) {
        let facts = &claim.facts;
        let image = if facts.image.is_empty() { String::new() } else { format!(", image {}", facts.image) };
        lines.push(format!(
            "  instance {}, agent who_{}, in {}{image}, launched by {}",
            facts.instance,
            claim.agent.short(),
            facts.zone,
            facts.launched_by
        ));
    }
    if lines.len() > 1 {
        let (tenant, instance) = (Some(changes.held.tenant().id()), instance.map(str::to_owned));
        let records = releases(env, changes.doors(), &AuditQuery { tenant, instance, ..AuditQuery::default() });
        let asked = |record: &&AuditRecord| agent.is_none() || record.asker == agent;
        let keys = records.iter().flatten().filter(asked).filter_map(|record| record.key).collect();
        // If their names cannot be loaded, keys are listed by id.
        let _ = changes.held.load_ids(&keys);
        let path = |record: &AuditRecord| {
            record.key.filter(|_| asked(&record)).map(|key| key_path(changes.held.tenant(), &key))
        };
        lines.extend(uses(&records, path, "had key", "the available logs contain no release to it"));
    }
    lines.extend([REVOKED.to_owned(), undo]);
    printed(lines)
}

/// Lists the last time of each use in the nodes' audit logs, the newest first.
fn uses(
    records: &Result<Vec<AuditRecord>, AdminError>,
    user: impl Fn(&AuditRecord) -> Option<String>,
    verb: &str,
    none: &str,
) -> Vec<String> {
    let records = match records {
        Ok(records) => records,
        Err(error) => return vec![format!("  its last use is unknown: {error}")],
    };
    let mut last: BTreeMap<String, WallTime> = BTreeMap::new();
    for record in records {
        if let Some(user) = user(record) {
            let time = last.entry(user).or_insert(record.time);
            *time = (*time).max(record.time);
        }
    }
    if last.is_empty() {
        return vec![format!("  {none}")];
    }
    let mut last: Vec<(String, WallTime)> = last.into_iter().collect();
    last.sort_by_key(|(user, time)| (std::cmp::Reverse(*time), user.clone()));
    let listed = last.iter().take(MAX_LISTED).map(|(user, time)| format!("  {verb} {user}, last {}", moment(*time)));
    let mut lines: Vec<String> = listed.collect();
    if last.len() > MAX_LISTED {
        lines.push(format!("  and {} more", last.len() - MAX_LISTED));
    }
    lines
}

fn printed(lines: Vec<String>) -> Vec<String> {
    lines.iter().map(|line| printable(line)).collect()
}
