//! Refusals: only operators learn the reason. Clients without rights learn nothing, not even which keys exist (I2, I7).

use std::time::Instant;

use keymesh_client::error::ClientError;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::system;
use keymesh_wire::ids::{KeyId, TenantId};
use serde_json::json;

use super::DemoState;
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::testnet::{TIMEOUT, parsed};

/// The number of requests of each kind. It is below the limit for failed requests on one connection.
const ROUNDS: usize = 100;

pub(super) const REFUSED: Step<DemoState> = Step {
    name: "refused",
    title: "An instance in another zone and one with another launcher are refused; only operators see the reason",
    run: |demo, report| {
        let all = demo.net.all();
        for (name, class, key) in [
            ("elsewhere", "leased", "key disks"),
            ("stranger", "leased", "key disks"),
            ("elsewhere", "quorum", "key vault"),
        ] {
            let instance = demo.instance(name)?;
            let answer = instance.get(&demo.net, &all[..1], demo.id(key)?, class, 60)?;
            let code = answer.printed().value["code"].clone();
            promised!(!answer.succeeded(), "{name} got a {class} key, which the policy forbids");
            promised!(code == "refused", "{name} got {code} instead of `refused`: {}", answer.stderr);
            let mut reasons = Vec::new();
            // The node that refused may still be restarting after a kill.
            demo.net.wait("a refusal in an audit log", TIMEOUT, || {
                reasons = refusals(demo, name)?;
                Ok(if reasons.is_empty() { Err(format!("no log says why {name} was refused")) } else { Ok(()) })
            })?;
            let Some(last) = reasons.last().cloned() else { continue };
            let told = answer.stderr.lines().last().unwrap_or_default();
            promised!(!told.contains(&last), "the instance learned the reason");
            report.say(format!("{name:<10} {class}: the instance sees \"refused\"; operators see: {last}"));
            report.note(&format!("{name} {class}"), json!({ "code": code, "reason": last, "records": reasons.len() }));
        }
        Ok(())
    },
};

/// Returns the reasons for which an instance was refused, from all audit logs.
fn refusals(demo: &DemoState, instance: &'static str) -> Result<Vec<String>, TestnetError> {
    let subject = &demo.instance(instance)?.subject;
    let audit = demo.net.run_as_admin(demo.acme()?, &["audit", "--instance", subject])?;
    let refused = audit.list("/records")?.iter().filter(|entry| entry["outcome"] == "refused");
    Ok(refused.filter_map(|entry| entry["reason"].as_str().map(str::to_owned)).collect())
}

pub(super) const OUTSIDERS: Step<DemoState> = Step {
    name: "outsiders",
    title: "A client without rights cannot distinguish an existing key from an unknown one: same status, same bytes",
    run: |demo, report| {
        let outsider = demo.instance("elsewhere")?;
        let identity = keyfile::load(&outsider.identity, KeyKind::Agent)
            .map_err(|error| TestnetError::Unexpected(format!("cannot read the agent's key file: {error}")))?;
        let tenant: TenantId = parsed(&demo.acme()?.id)?;
        let mut session = demo.net.nodes[0].client()?.open_session(&identity, tenant)?;
        let keys: [KeyId; 2] = [parsed(demo.id("key disks")?)?, KeyId::from_bytes(system::random_bytes())];
        let mut answers = [None, None];
        let mut times = [Vec::new(), Vec::new()];
        // Alternate between the keys, so that other load on the machine affects both equally.
        for round in 0..2 * ROUNDS {
            let which = round % 2;
            let started = Instant::now();
            let error = match session.release(keys[which], None) {
                Ok(_) => return Err(TestnetError::Unexpected("a client without rights got a key".into())),
                Err(ClientError::Wire { source, .. }) => source,
                Err(error) => return Err(error.into()),
            };
            times[which].push(started.elapsed());
            let body = serde_json::to_string(&error).unwrap_or_default();
            let first = answers[which].get_or_insert_with(|| body.clone());
            promised!(*first == body, "two answers to the same request differ: {first} and {body}");
        }
        let [Some(forbidden), Some(unknown)] = answers else {
            return Err(TestnetError::Unexpected("there are no answers".into()));
        };
        promised!(forbidden == unknown, "the answer for a forbidden key is {forbidden}, for an unknown one {unknown}");
        let [forbidden_us, unknown_us] = times.map(|mut times| {
            times.sort();
            u64::try_from(times[times.len() / 2].as_micros()).unwrap_or(u64::MAX)
        });
        report.say(format!("the answer for both is {forbidden}"));
        report.say(format!("median of {ROUNDS} requests each: forbidden {forbidden_us} us, unknown {unknown_us} us"));
        report.note("body", forbidden);
        report.note("median_us", json!({ "forbidden": forbidden_us, "unknown": unknown_us }));
        Ok(())
    },
};
