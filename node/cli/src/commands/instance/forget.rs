//! `keymesh instance forget`: removes revoked instances from the tenant's state, which nodes keep in memory.

use std::collections::BTreeSet;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::ensure_newest_rules;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::session::subject;
use keymesh_admin::text::format::count;
use keymesh_wire::body::{Body, Forgetting, Subject};
use keymesh_wire::duration::DurationError;
use keymesh_wire::entries::RevocationEntry;
use keymesh_wire::limits::FORGET_TARGETS;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::output::Output;

/// The instances to forget.
#[derive(Debug, Args)]
pub struct Forget {
    /// Revoked instances, by their full id or their id in the cloud's console
    #[arg(value_name = "INSTANCE", required_unless_present = "after", conflicts_with = "after")]
    instances: Vec<String>,
    /// Forget every instance automatically this long after its revocation; `never` ends this
    #[arg(long = "delay", alias = "after", value_name = "TIME|never", value_parser = delay)]
    after: Option<Delay>,
}

/// Time after a revocation at which the instance is forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delay {
    After(Millis),
    Never,
}

fn delay(text: &str) -> Result<Delay, DurationError> {
    if text.trim() == "never" { Ok(Delay::Never) } else { text.parse().map(Delay::After) }
}

/// Runs the command.
pub fn run(env: &Env, forget: &Forget) -> Result<Output, AdminError> {
    match forget.after {
        Some(delay) => set_delay(env, delay),
        None => {
            let instances = partial_tenant::with(env, NodeSelection::First, |part| revoked(env, part, forget))?;
            forget_now(env, instances)
        }
    }
}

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

fn set_delay(env: &Env, delay: Delay) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    ensure_newest_rules(env, changes.held.tenant())?;
    let forget_after = match delay {
        Delay::After(span) => Some(span),
        Delay::Never => None,
    };
    changes.add(env, &Body::ForgetInstances(Forgetting::After(forget_after)))?;
    let sent = changes.send(env, NodeSelection::All)?;
    let verb = sent.report().verb();
    let what = match forget_after {
        Some(span) => format!("every instance {verb} forgotten {span} after its revocation"),
        None => format!("no instance {verb} forgotten automatically"),
    };
    Ok(sent.outcome(what).facts(Forgotten::After { forget_after }).into())
}

fn forget_now(env: &Env, instances: BTreeSet<String>) -> Result<Output, AdminError> {
    let instances: Vec<String> = instances.into_iter().collect();
    let mut changes = ChangeSet::on_tenant(env)?;
    for batch in instances.chunks(FORGET_TARGETS) {
        changes.add(env, &Body::ForgetInstances(Forgetting::Instances(batch.to_vec())))?;
    }
    let sent = changes.send(env, NodeSelection::All)?;
    let verb = if sent.is_effective() { "forgot" } else { "proposed to forget" };
    let what = format!("{verb} {}: {}", count(instances.len(), "instance"), instances.join(", "));
    Ok(sent.outcome(what).facts(Forgotten::Instances { instances }).into())
}

/// Returns the full ids of the instances. All of them must be revoked.
fn revoked(env: &Env, mut part: PartialTenant, forget: &Forget) -> Result<BTreeSet<String>, AdminError> {
    ensure_newest_rules(env, part.tenant())?;
    let revocations = part.revocations()?;
    let mut instances = BTreeSet::new();
    for text in &forget.instances {
        let named = subject::instance(&mut part, text)?;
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
    fn a_delay_is_a_duration_or_never() {
        assert_eq!(delay("30d"), Ok(Delay::After(Millis::seconds(30 * 24 * 3600))));
        assert_eq!(delay("never"), Ok(Delay::Never));
        assert!(delay("soon").is_err());
    }

    #[test]
    fn forgotten_instances() {
        let instances = vec!["aws:123456789012:i-0abc".to_owned()];
        assert_json_matches("instance-forget", &Forgotten::Instances { instances });
        let forget_after = Some(Millis::seconds(3600));
        assert_json_matches("instance-forget-after", &Forgotten::After { forget_after });
    }
}
