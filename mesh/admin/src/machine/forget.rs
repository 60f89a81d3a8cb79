//! Removes revoked instances from the tenant's state, which nodes keep in memory.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, Forgetting, Subject};
use keymesh_wire::entries::RevocationEntry;
use keymesh_wire::limits::FORGET_TARGETS;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::subject;
use crate::text::format::count;

/// What `keymesh instance forget` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Forgotten {
    Instances {
        instances: Vec<String>,
    },
    After {
        /// Absent for `never`.
        forget_after: Option<Millis>,
    },
}

/// Sets the time after its revocation at which every instance is forgotten.
pub fn set_delay(env: &Env, forget_after: Option<Millis>) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    changes.add(env, &Body::ForgetInstances(Forgetting::After(forget_after)))?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        let verb = sent.report().verb();
        let what = match forget_after {
            Some(span) => format!("every instance {verb} forgotten {span} after its revocation"),
            None => format!("no instance {verb} forgotten automatically"),
        };
        sent.outcome(what).facts(Forgotten::After { forget_after })
    }))
}

/// Forgets revoked instances.
pub fn now(env: &Env, named: &[String]) -> Result<Plan, AdminError> {
    let instances = partial_tenant::with(env, NodeSelection::First, |part| revoked(part, named))?;
    let instances: Vec<String> = instances.into_iter().collect();
    let mut changes = ChangeSet::on_tenant(env)?;
    for batch in instances.chunks(FORGET_TARGETS) {
        changes.add(env, &Body::ForgetInstances(Forgetting::Instances(batch.to_vec())))?;
    }
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        let verb = if sent.is_effective() { "forgot" } else { "proposed to forget" };
        let what = format!("{verb} {}: {}", count(instances.len(), "instance"), instances.join(", "));
        sent.outcome(what).facts(Forgotten::Instances { instances })
    }))
}

/// Returns the full ids of the instances. All of them must be revoked.
fn revoked(mut part: PartialTenant, named: &[String]) -> Result<BTreeSet<String>, AdminError> {
    let revocations = part.revocations()?;
    let mut instances = BTreeSet::new();
    for text in named {
        let named = subject::instance(&mut part, text)?;
        named.ensure_not_hidden(&part)?;
        ensure_revoked(&named.id, &revocations)?;
        instances.insert(named.id);
    }
    Ok(instances)
}

/// Returns an error unless the instance itself is revoked. If only its agents are, another agent can still enrol for it.
fn ensure_revoked(id: &str, revocations: &[RevocationEntry]) -> Result<(), AdminError> {
    if revocations.iter().any(|revocation| matches!(&revocation.subject, Subject::Instance(of) if of == id)) {
        return Ok(());
    }
    Err(AdminError::usage(format!("{id} is not revoked, and only revoked instances can be forgotten"))
        .hint(format!("first run: keymesh instance revoke {id} --reason TEXT")))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{PrincipalId, StatementId};
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn only_revoked_instances_can_be_forgotten() {
        let id = "aws:123456789012:i-0abc";
        let agent = PrincipalId::from_bytes([7; 32]);
        let revocation = |subject| RevocationEntry {
            statement: StatementId::from_bytes([5; 32]),
            subject,
            reason: "lost".into(),
            author: PrincipalId::from_bytes([10; 32]),
            time: WallTime(1),
            witnesses: BTreeSet::new(),
            missing: BTreeSet::new(),
            effective_since: None,
            enrolled: true,
        };
        let others = [Subject::Agent(agent), Subject::Instance("aws:123456789012:i-0abd".into())].map(revocation);
        let error = ensure_revoked(id, &others).expect_err("another agent may enrol for it").to_string();
        assert!(error.contains("keymesh instance revoke aws:123456789012:i-0abc"), "{error}");
        assert!(ensure_revoked(id, &[revocation(Subject::Instance(id.into()))]).is_ok());
    }

    #[test]
    fn forgotten_instances() {
        let instances = vec!["aws:123456789012:i-0abc".to_owned()];
        assert_json_matches("instance-forget", &Forgotten::Instances { instances });
        let forget_after = Some(Millis::seconds(3600));
        assert_json_matches("instance-forget-after", &Forgotten::After { forget_after });
    }
}
