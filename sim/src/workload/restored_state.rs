//! Compares a restored tenant with its backup: no one may do more, and nothing that had ended returns.
//!
//! Every field of the state has to be equal, unless this file names its intended difference. So a new field is compared, too.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Denial, Key, KeyVersion};
use keymesh_wire::body::{Ending, KeyState};
use keymesh_wire::time::WallTime;
use serde_json::{Value, json};

use super::disasters::Step;

/// The fields that a restore changes, because they are about nodes and blocks, or about proposals and approvals, which end.
const CHANGED: [&str; 8] = ["nodes", "lost", "roots", "block", "restored", "pending", "quarantined", "approvals"];
/// The fields that list only nodes which still serve the tenant.
const OF_NODES: [&str; 1] = ["accused_by"];

/// Returns a violation if the states differ in any other way.
pub(super) fn compare(before: &TenantState, after: &TenantState, now: WallTime) -> Step {
    let mut expected = before.clone();
    // The state lists only the forks of custodians and placed nodes.
    expected.forked.retain(|node| after.nodes.contains_key(node) || after.is_custodian(node));
    // The new block drops the halts that have ended.
    expected.halts.retain(|scope, halt| halt.is_active(now) || after.halts.contains_key(scope));
    // The backup may lack that an admin ended a waiver.
    expected.backup_waiver = None;
    let waits_for_end = |version: &KeyVersion| matches!(version.ending, Some(Ending::After(_)));
    for (id, key) in &before.keys {
        // The backup may lack that admins cancelled a destruction. The key is then suspended, unless it had ended before.
        let is_withheld = |state: KeyState| (KeyState::Suspended..KeyState::Destroyed).contains(&state);
        if let Some(now) = after.keys.get(id).filter(|now| key.state == KeyState::Destroyed && is_withheld(now.state)) {
            expected.keys.insert(*id, now.clone());
        } else if key.versions.iter().any(waits_for_end) {
            // For the same reason, no version ends.
            let mut kept = Key::clone(key);
            kept.versions.iter_mut().filter(|version| waits_for_end(version)).for_each(|version| version.ending = None);
            expected.keys.insert(*id, kept.into());
        }
    }
    for (id, denial) in &before.denials {
        // A revocation waits for no lost custodian.
        let mut denial = Denial::clone(denial);
        denial.missing.retain(|node| !after.lost.contains(node));
        denial.effective |= denial.missing.is_empty();
        expected.denials.insert(*id, denial.into());
    }
    // The time of the new block turns ended machines into former members. Their instances have to stay bound.
    let mut found = after.clone();
    found.enrolments.extend(before.enrolments.keys().filter_map(|id| Some((id.clone(), after.enrolment(id)?))));
    let [expected, found] = [expected, found].map(|state| {
        let mut fields = json!(state);
        CHANGED.iter().for_each(|name| fields[name] = Value::Null);
        fields
    });
    difference(&expected, &found)
        .map_or(Ok(()), |what| Err(format!("I11: the restore changed the tenant's state at {what}")))
}

/// Returns the path and the values of the first difference.
fn difference(expected: &Value, found: &Value) -> Option<String> {
    match (expected, found) {
        (Value::Object(one), Value::Object(other)) => {
            let mut names = one.keys().chain(other.keys()).filter(|name| !OF_NODES.contains(&name.as_str()));
            names.find_map(|name| Some(format!("/{name}{}", difference(&expected[name], &found[name])?)))
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => one
            .iter()
            .zip(other)
            .enumerate()
            .find_map(|(at, (one, other))| Some(format!("/{at}{}", difference(one, other)?))),
        _ => (expected != found).then(|| format!(": {expected} became {found}")),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{MeshId, NodeId, TenantId};

    use super::*;

    /// Found with seed 19.
    #[test]
    fn a_restore_forgets_the_fork_of_a_replaced_node_without_shares() {
        let plain = TenantState::empty(TenantId::from_bytes([1; 32]), MeshId::from_bytes([2; 32]), "acme".into(), 1);
        let mut forked = plain.clone();
        forked.forked.insert(NodeId::from_bytes([3; 32]));
        assert!(compare(&forked, &plain, WallTime(0)).is_ok());
        assert!(compare(&plain, &forked, WallTime(0)).is_err());
    }
}
