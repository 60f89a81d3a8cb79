//! A partition isolates one zone: both sides continue to work, a revocation is effective where enough custodians are,
//! and after the partition heals, both sides have the same data (I3, I4, I6).

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::begin::{millis, say_digests};
use super::keys::{released, until_refused};
use super::{AZURE, DemoState, SHORT_LEASE, Sabotage};
use crate::error::promised;
use crate::report::Step;
use crate::testnet::TIMEOUT;

/// Additional time after the end of a lease, for starting processes and for one more request.
const SLACK: Duration = Duration::from_secs(4);

/// Returns the time limit for what never happens after this sabotage.
fn limit(demo: &DemoState, sabotage: Sabotage) -> Duration {
    if demo.is_sabotaged(sabotage) { Duration::from_secs(60) } else { TIMEOUT }
}

fn sides(demo: &DemoState) -> (Vec<usize>, Vec<usize>) {
    demo.net.all().into_iter().partition(|node| demo.net.nodes[*node].place.zone != AZURE)
}

pub(super) const CUT: Step<DemoState> = Step {
    name: "cut",
    title: "Azure is partitioned: both sides still release keys, and both create a keyring of the same name",
    run: |demo, report| {
        let (most, azure) = sides(demo);
        // Get keys from both sides first, so that both have leases when the partition starts.
        for side in [&most[..1], &azure[..]] {
            for key in ["key disks", "key short"] {
                released(demo, "web", side, key, "leased")?;
            }
        }
        demo.net.cut(&[&most, &azure])?;
        demo.net.wait("the partition", TIMEOUT, || {
            let reached = demo.net.status(azure[0])?.peers.into_iter().filter(|peer| peer.reachable).count();
            Ok(if reached == 0 { Ok(()) } else { Err(format!("azure-1 is still connected to {reached} nodes")) })
        })?;
        report.say("azure-1 is connected to no other node; the other four are connected to each other");
        for (side, nodes) in [("four nodes", &most), ("azure-1", &azure)] {
            let got = released(demo, "web", nodes, "key disks", "leased")?;
            report.say(format!("the side of {side} releases a key: audit record {}", got["audit"][0]["sequence"]));
            report.note(side, json!({ "released": true, "audit": got["audit"] }));
        }
        let alone = demo.instance("web")?.get(&demo.net, &azure, demo.id("key vault")?, "quorum", 3)?;
        promised!(!alone.succeeded(), "one custodian of five opened a quorum key");
        report.say(format!("a blind release by azure-1 alone: {}", alone.printed().value["code"]));

        let tenant = demo.acme()?.id.clone();
        for (side, person, nodes, ring_name, key_name) in [
            ("four nodes", "admin-1", &most, "twin ring most", "twin key most"),
            ("azure-1", "admin-2", &azure, "twin ring azure", "twin key azure"),
        ] {
            let cli = demo.net.cli_at(person, nodes).with(["--tenant", &tenant]);
            let ring = cli.json(["keyring", "create", "payments/prod", "--class", "leased", "--lease", "60s"])?;
            // Without a quorum, no lessee can attest the new keyring's generation.
            let mut line = vec!["key", "create", "payments/prod/web"];
            line.extend((side == "azure-1").then_some("--unattested"));
            let key = cli.json(line)?;
            let (ring, key) = (ring.text("/keyring")?, key.text("/key")?);
            report.say(format!("{person} on the side of {side} creates payments/prod with key web: {ring}"));
            report.note(ring_name, ring.clone());
            report.note(key_name, key.clone());
            demo.ids.insert(ring_name, ring);
            demo.ids.insert(key_name, key);
        }
        Ok(())
    },
};

pub(super) const REVOKE_MAJORITY: Step<DemoState> = Step {
    name: "revoke-majority",
    title: "An instance is revoked on the majority's side: effective, because four custodians have the revocation (I6)",
    run: |demo, report| {
        let (most, azure) = sides(demo);
        let subject = demo.instance("batch")?.subject.clone();
        let cli = demo.net.cli_at("admin-1", &most).with(["--tenant", &demo.acme()?.id]);
        for side in [&most, &azure] {
            released(demo, "batch", side, "key disks", "leased")?;
        }
        if !demo.is_sabotaged(Sabotage::Revoke) {
            cli.json(["instance", "revoke", &subject, "--reason", "image compromised"])?;
        }
        let started = Instant::now();
        let mut last = Value::Null;
        demo.net.wait("an effective revocation", limit(demo, Sabotage::Revoke), || {
            last = revocation(&cli.json(["revocation", "status"])?.value, &subject);
            Ok(if last["state"] == "effective" { Ok(()) } else { Err(last.to_string()) })
        })?;
        let took = started.elapsed();
        report.say(format!("{subject}: effective after {} ms, known to {}", took.as_millis(), last["witnesses"]));
        let refused = demo.instance("batch")?.get(&demo.net, &most, demo.id("key disks")?, "leased", 30)?;
        promised!(!refused.succeeded(), "an instance got a key on the side on which it was revoked");
        released(demo, "batch", &azure, "key disks", "leased")?;
        report.say("this side refuses it immediately; azure-1 cannot know, and serves it until its lease ends");
        report.note("status", last);
        report.note("effective_after_ms", millis(took));
        Ok(())
    },
};

pub(super) const REVOKE_MINORITY: Step<DemoState> = Step {
    name: "revoke-minority",
    title: "Another instance is revoked on azure's side: pending, with the names of the missing custodians (I6)",
    run: |demo, report| {
        let (most, azure) = sides(demo);
        let subject = demo.instance("cache")?.subject.clone();
        let cli = demo.net.cli_at("admin-2", &azure).with(["--tenant", &demo.acme()?.id]);
        cli.json(["instance", "revoke", &subject, "--reason", "left the fleet"])?;
        let mut last = Value::Null;
        demo.net.wait("azure-1's statement that it has the revocation", TIMEOUT, || {
            last = revocation(&cli.json(["revocation", "status"])?.value, &subject);
            let held = last["witnesses"].as_array().is_some_and(|witnesses| !witnesses.is_empty());
            Ok(if held { Ok(()) } else { Err(last.to_string()) })
        })?;
        let missing = last["missing"].as_array().map_or(0, Vec::len);
        promised!(last["state"] == "pending", "one custodian of five made a revocation effective: {last}");
        promised!(missing == most.len(), "four custodians are missing, but these are named: {}", last["missing"]);
        report.say(format!("{subject}: pending; missing {}", last["missing"]));
        let refused = demo.instance("cache")?.get(&demo.net, &azure, demo.id("key disks")?, "leased", 30)?;
        promised!(!refused.succeeded(), "azure-1 released a key to an instance that it knows is revoked");
        released(demo, "cache", &most, "key disks", "leased")?;
        report.say("azure-1 refuses it; the other four cannot know and still release keys to it, hence `pending`");
        report.note("status", last);
        Ok(())
    },
};

pub(super) const LEASES_END: Step<DemoState> = Step {
    name: "leases-end",
    title: "Azure cannot renew its leases and stops releasing keys within the lease time, 8 s for keyring `short` (I6)",
    run: |demo, report| {
        let (_, azure) = sides(demo);
        let lease = Duration::from_secs(SHORT_LEASE);
        let (took, code) = until_refused(demo, "batch", &azure, "key short", "leased", lease + SLACK)?;
        report.say(format!(
            "azure's side stopped releasing keys after {} ms ({code}); the lease time is {} s",
            took.as_millis(),
            lease.as_secs()
        ));
        report.note("stopped_after_ms", millis(took));
        report.note("lease_ms", millis(lease));
        report.note("code", code);
        Ok(())
    },
};

pub(super) const HEAL: Step<DemoState> = Step {
    name: "heal",
    title: "The partition heals: all nodes have the same data, and the name of the two keyrings is ambiguous (I3)",
    run: |demo, report| {
        let (most, azure) = sides(demo);
        let all = demo.net.all();
        if demo.is_sabotaged(Sabotage::Digest) {
            demo.net.cut(&[&most, &azure])?;
        } else {
            demo.net.cut(&[&all])?;
        }
        let equal = demo.net.wait_equal(&all, limit(demo, Sabotage::Digest));
        say_digests(demo, report, &all)?;
        let equal = equal?;
        demo.net.wait_connected(&all, TIMEOUT)?;
        let compared = demo.net.cli().json(["digest", "--check"])?;
        promised!(compared.truth("/equal")?, "`keymesh digest` reports differences: {}", compared.value);
        report.say(format!("all nodes are equal {} ms after the partition ended", equal.as_millis()));
        report.note("equal_after_ms", millis(equal));

        let acme = demo.acme()?;
        let cli = demo.net.cli_as("admin-1").with(["--tenant", &acme.id]);
        let by_name = cli.run(["key", "create", "payments/prod/other"])?;
        promised!(!by_name.succeeded(), "a name that two keyrings share was accepted");
        let said = by_name.error();
        promised!(said["kind"] == "ambiguous", "the name should be reported as ambiguous: {said}");
        for ring in ["twin ring most", "twin ring azure"] {
            let id = demo.id(ring)?;
            promised!(said["message"].as_str().is_some_and(|text| text.contains(id)), "{id} is not named: {said}");
        }
        report.say(format!("payments/prod: {}", said["message"].as_str().unwrap_or_default()));
        report.note("ambiguous", said);
        for key in ["twin key most", "twin key azure"] {
            released(demo, "web", &all, key, "leased")?;
        }
        report.say("both keys are released by their ids");
        Ok(())
    },
};

pub(super) const REVOKED: Step<DemoState> = Step {
    name: "revoked",
    title: "Both revocations are now effective, and no node releases keys to either instance after the lease time",
    run: |demo, report| {
        let all = demo.net.all();
        let cli = demo.net.cli_as("admin-1").with(["--tenant", &demo.acme()?.id]);
        let mut last = Vec::new();
        let started = Instant::now();
        let subjects = ["batch", "cache"];
        demo.net.wait("effective revocations of both instances", TIMEOUT, || {
            let status = cli.json(["revocation", "status"])?.value;
            last.clear();
            for name in subjects {
                last.push(revocation(&status, &demo.instance(name)?.subject));
            }
            let waits = last.iter().find(|entry| entry["state"] != "effective");
            Ok(waits.map_or(Ok(()), |entry| Err(entry.to_string())))
        })?;
        report.say(format!("both are effective {} ms after the nodes were equal", started.elapsed().as_millis()));
        for name in subjects {
            for node in &all {
                for (key, class) in [("key short", "leased"), ("key disks", "leased"), ("key vault", "quorum")] {
                    let within = Duration::from_secs(SHORT_LEASE);
                    let (_, code) = until_refused(demo, name, &[*node], key, class, within)?;
                    promised!(
                        code == "refused",
                        "{name} at {} got {code} instead of a refusal",
                        demo.net.nodes[*node].place.name
                    );
                }
            }
        }
        report.say("every node refuses both instances, for all three keyrings; instance web is not affected:");
        let got = released(demo, "web", &all, "key short", "leased")?;
        report.say(format!("web got its key, audit record {}", got["audit"][0]["sequence"]));
        report.note("revocations", last);
        Ok(())
    },
};

/// Returns the revocation of a subject.
fn revocation(status: &Value, subject: &str) -> Value {
    let all = status["revocations"].as_array().map(Vec::as_slice).unwrap_or_default();
    all.iter().find(|entry| entry["subject"].to_string().contains(subject)).cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_is_found_by_its_subject() {
        let status = json!({ "revocations": [
            { "subject": { "instance": "aws:1:i-1" }, "state": "pending" },
            { "subject": { "instance": "aws:1:i-2" }, "state": "effective" },
        ] });
        assert_eq!(revocation(&status, "aws:1:i-2")["state"], "effective");
        assert_eq!(revocation(&status, "aws:1:i-3"), Value::Null);
    }
}
