//! Keyrings, policy, enrolment and volumes: the keys that an instance gets, and the nodes that release them (I2, I5,
//! I7).

use std::time::{Duration, Instant};

use keymesh_access::quorum::{BlindReleaseRequest, KeyRequest};
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::system;
use keymesh_wire::ids::{KeyId, TenantId};
use keymesh_wire::request::Receipt;
use keymesh_wire::sealing::hybrid;
use serde_json::{Value, json};

use super::begin::millis;
use super::{DemoState, SHORT_LEASE, Sabotage};
use crate::error::{TestnetError, promised};
use crate::instance::NO_ANSWER;
use crate::instance::{Instance, Launch};
use crate::report::{Observed, Step};
use crate::search::{self, Needle};
use crate::testnet::{TIMEOUT, parsed};
use crate::wait;

pub(super) const KEYRINGS: Step<DemoState> = Step {
    name: "keyrings",
    title: "acme/payments gets a leased keyring (10 min), a quorum keyring, and a leased one with a short lease",
    run: |demo, report| {
        let acme = demo.acme()?.clone();
        demo.net.run_as_admin(&acme, &["namespace", "create", "payments"])?;
        let short = format!("{SHORT_LEASE}s");
        for (name, class, lease) in
            [("disks", "leased", Some("10m")), ("short", "leased", Some(short.as_str())), ("vault", "quorum", None)]
        {
            let path = format!("payments/{name}");
            let mut line = vec!["keyring", "create", &path, "--class", class];
            line.extend(lease.into_iter().flat_map(|lease| ["--lease", lease]));
            let keyring = demo.net.run_as_admin(&acme, &line)?.text("/keyring")?;
            let key = demo.net.run_as_admin(&acme, &["key", "create", &format!("{path}/web")])?.text("/key")?;
            let lease = lease.map(|lease| format!(", lease time {lease}")).unwrap_or_default();
            report.say(format!("{path:<15} {class}{lease}\n  keyring {keyring}\n  key web {key}"));
            let (ring_name, key_name) = match name {
                "disks" => ("keyring disks", "key disks"),
                "short" => ("keyring short", "key short"),
                _ => ("keyring vault", "key vault"),
            };
            report.note(name, json!({ "keyring": keyring, "key": key, "class": class }));
            demo.ids.insert(ring_name, keyring);
            demo.ids.insert(key_name, key);
        }
        Ok(())
    },
};

pub(super) const POLICY: Step<DemoState> = Step {
    name: "policy",
    title: "A Cedar policy releases keys only in zone aws/eu-west-1a and only to instances that deploy launched",
    run: |demo, report| {
        let acme = demo.acme()?.clone();
        let zone = match demo.is_sabotaged(Sabotage::Deny) {
            true => "context.zone like \"aws/*\"",
            false => "context.zone == \"aws/eu-west-1a\"",
        };
        let text = format!(
            "permit (principal, action == Action::\"release\", resource)\nwhen {{ {zone} && context.launched_by == \"deploy\" }};\n"
        );
        let file = demo.net.dir.join("payments.cedar");
        std::fs::write(&file, &text).map_err(TestnetError::io("write", &file))?;
        let set = demo.net.run_endorsed(&acme, &["policy", "set", "payments", "--file", &file.to_string_lossy()])?;
        report.say(text.trim());
        for launcher in ["deploy", "nightly"] {
            demo.net.new_person(launcher)?;
            let who = format!("{launcher}={}", demo.net.key_of(launcher).display());
            demo.net.run_endorsed(&acme, &["launcher", "add", &who])?;
        }
        report.say("the launchers deploy and nightly may sign tickets; the policy accepts only tickets from deploy");
        report.note("policy", text);
        report.note("statements", set.value["statements"].clone());
        Ok(())
    },
};

/// The instances of the demo: name, id, zone, launcher.
const INSTANCES: [(&str, &str, &str, &str); 5] = [
    ("web", "i-0aaaaaaaaaaaaaaa1", "eu-west-1a", "deploy"),
    ("batch", "i-0bbbbbbbbbbbbbbb2", "eu-west-1a", "deploy"),
    ("cache", "i-0ccccccccccccccc3", "eu-west-1a", "deploy"),
    ("elsewhere", "i-0ddddddddddddddd4", "eu-west-1b", "deploy"),
    ("stranger", "i-0eeeeeeeeeeeeeee5", "eu-west-1a", "nightly"),
];

pub(super) const ENROL: Step<DemoState> = Step {
    name: "enrol",
    title: "Instances enrol with their AWS identity documents and launch tickets; this binds agent and instance (I9)",
    run: |demo, report| {
        let (tenant, all) = (demo.acme()?.id.clone(), demo.net.all());
        for (name, id, zone, launcher) in INSTANCES {
            let launch = Launch { name, id, zone, launcher, tenant: &tenant, nodes: &all };
            let instance = Instance::launch(&demo.net, launch)?;
            let started = Instant::now();
            let enrolled = instance.enrol()?;
            let took = started.elapsed();
            let (instance_zone, by) = (enrolled.text("/facts/zone")?, enrolled.text("/facts/launched_by")?);
            let votes = enrolled.number("/votes")?;
            promised!(by == launcher, "{name} was launched by {launcher}, but is bound as launched by {by}");
            report.say(format!(
                "{name:<10} {} in {instance_zone}, launched by {by}: {votes} custodians voted, {} ms",
                instance.subject,
                took.as_millis()
            ));
            report.note(name, json!({ "facts": enrolled.value["facts"], "votes": votes, "ms": millis(took), "metadata_pid": instance.metadata_pid() }));
            demo.instances.insert(name, instance);
        }
        report.say(
            "each instance has its own metadata service (IMDSv2, PKCS#7 documents signed by the pinned certificate)",
        );
        // Votes are statements, and the next steps send requests to nodes that may not have received all of them yet.
        demo.net.wait_equal(&all, TIMEOUT)?;
        Ok(())
    },
};

pub(super) const VOLUME: Step<DemoState> = Step {
    name: "volume",
    title: "The agent creates a real LUKS2 volume with a mesh key and opens it with the key from the nearest node",
    run: |demo, report| volume(demo, report, "data.img", demo.id("key disks")?, "leased"),
};

pub(super) const BLIND_RELEASE: Step<DemoState> = Step {
    name: "blind-release",
    title: "The same with the quorum keyring: custodians encrypt their answers for the agent's one-time key (I5)",
    run: |demo, report| volume(demo, report, "vault.img", demo.id("key vault")?, "quorum"),
};

fn volume(demo: &DemoState, report: &mut Observed, name: &str, key: &str, class: &str) -> Result<(), TestnetError> {
    let web = demo.instance("web")?;
    let file = web.dir.join(name);
    let file = file.to_string_lossy();
    let agent = web.agent();
    let made = agent.run(["volume", "format", "--file", &file, "--key", key, "--class", class, "--size", "32M"])?;
    let format_ms = millis(made.took);
    let made = made.done()?;
    let token = &made.value["token"];
    report.say(format!("formatted {file} in {format_ms} ms; its LUKS2 token: {token}"));
    let opened = agent.run(["volume", "unlock", "--file", &file, "--test"])?;
    let unlock_ms = millis(opened.took);
    let opened = opened.done()?;
    let node = opened.value["node"].as_str().unwrap_or_default();
    let nearest = demo.net.nodes.iter().find(|known| known.door().to_string() == node);
    let nearest =
        nearest.ok_or_else(|| TestnetError::Unexpected(format!("the key came from {node}, which is not a node")))?;
    let audits = opened.value["audit"].as_array().map_or(0, Vec::len);
    report.say(format!(
        "opened in {unlock_ms} ms with the key from {} ({}); {audits} audit records",
        nearest.place.name, nearest.place.zone
    ));
    report.note("token", token.clone());
    report.note("format_ms", format_ms);
    report.note("unlock_ms", unlock_ms);
    report.note("from", nearest.place.name);
    report.note("audit", opened.value["audit"].clone());
    if class == "quorum" {
        promised!(audits >= 3, "each custodian in a quorum release must write an audit record, but there are {audits}");
    }
    Ok(())
}

pub(super) const NEVER_HELD: Step<DemoState> = Step {
    name: "never-held",
    title: "The quorum key is in no node's memory and in no message; the demo knows the key and searches for it",
    run: |demo, report| {
        let key = demo.id("key vault")?;
        let web = demo.instance("web")?;
        // Let the agent reveal the key, because the search needs the bytes that no node may ever have.
        let got = web.agent_plain().run(["key", "get", key, "--class", "quorum", "--out-fd", "1"])?;
        if !got.succeeded() {
            return Err(got.failed());
        }
        let planted = got.stdout;
        promised!(planted.len() == 32, "the key has {} bytes, not 32", planted.len());
        let (message, opened_here) = whole_answer(demo, key)?;
        promised!(opened_here == planted, "the answer contains another key than the agent got");
        let needles = Needle::forms("the key", &planted);
        let seen_in_message = search::count(&message, &needles);
        promised!(seen_in_message.iter().all(|times| *times == 0), "the answer contains the key in clear");
        report.say(format!(
            "the answer of {} bytes opens only with the one-time key and contains the data key in no readable form",
            message.len()
        ));

        let canary: KeyId = parsed(key)?;
        let mut all = needles.clone();
        all.push(Needle::new("the key's id", canary.as_bytes().to_vec()));
        let (mut found, mut searched) = (Vec::new(), Vec::new());
        for node in &demo.net.nodes {
            let Some(pid) = node.pid() else { continue };
            let memory = match search::memory(pid, &all) {
                Ok(memory) => memory,
                Err(TestnetError::Io { source, .. }) if source.kind() == std::io::ErrorKind::PermissionDenied => {
                    report
                        .say("memory is not searched: run this as root, because only root can read the nodes' memory");
                    report.note("memory_searched", false);
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            let (canaries, hits) = (memory.found[3], memory.found[..3].iter().sum::<usize>());
            promised!(canaries > 0, "the search of {} did not even find the key's id", node.place.name);
            let mib = memory.bytes >> 20;
            let closed = memory.closed;
            report.say(format!(
                "{:<8} {mib:>4} MiB searched: 0 copies of the key, {canaries} of its id",
                node.place.name
            ));
            found.push((node.place.name, hits));
            searched.push(json!({ "node": node.place.name, "pid": pid, "bytes": memory.bytes, "closed_mappings": closed, "key": hits, "key_id": canaries }));
        }
        report.note("memory_searched", true);
        report.note("nodes", searched);
        let held: Vec<_> = found.iter().filter(|(_, hits)| *hits > 0).collect();
        promised!(held.is_empty(), "the quorum key is in the memory of {held:?}");
        report.say("(only the process itself can read its memfd_secret pages, so they are not searched)");
        Ok(())
    },
};

/// Sends a request as the agent does. Returns the answer's bytes and the key in it.
fn whole_answer(demo: &DemoState, key: &str) -> Result<(Vec<u8>, Vec<u8>), TestnetError> {
    let web = demo.instance("web")?;
    let identity = keyfile::load(&web.identity, KeyKind::Agent)
        .map_err(|error| TestnetError::Unexpected(format!("cannot read the agent's key file: {error}")))?;
    let mesh = demo.net.mesh.ok_or_else(|| TestnetError::Unexpected("the mesh is not founded yet".into()))?;
    let (tenant, key): (TenantId, KeyId) = (parsed(&demo.acme()?.id)?, parsed(key)?);
    let wanted = KeyRequest { mesh, tenant, key, version: None, root: None, receipt: Receipt::default() };
    let question = BlindReleaseRequest::new(&wanted, &identity, system::wall(), &mut system::randomness());
    let answer = question.send(&mut demo.net.nodes[0].client()?)?;
    let opened = question
        .open(&answer, None, system::wall())
        .map_err(|error| TestnetError::Unexpected(format!("cannot open the answer: {error}")))?;
    let is_hybrid = answer.partials.iter().all(|partial| partial.sealed.len() > hybrid::ENCAPSULATED);
    promised!(is_hybrid, "a custodian did not seal its partial to the agent's hybrid key");
    let message = serde_json::to_vec(&answer).unwrap_or_default();
    // The sealed parts are sent as base64url, so search their decoded bytes, too.
    let mut bytes = message;
    for partial in &answer.partials {
        bytes.extend_from_slice(&partial.sealed);
    }
    bytes.extend_from_slice(&answer.capsule);
    Ok((bytes, opened.key.expose_secret().to_vec()))
}

/// Requests a key until a node releases it, for at most a minute, because a node that just started is not ready
/// immediately.
pub(super) fn released(
    demo: &DemoState,
    instance: &'static str,
    nodes: &[usize],
    key: &'static str,
    class: &str,
) -> Result<Value, TestnetError> {
    let answer = demo.instance(instance)?.get(&demo.net, nodes, demo.id(key)?, class, 60)?;
    Ok(answer.done()?.value)
}

/// Requests a key repeatedly until it is refused. Returns the time at which that request was sent, and the error's
/// code.
pub(super) fn until_refused(
    demo: &DemoState,
    instance: &'static str,
    nodes: &[usize],
    key: &'static str,
    class: &str,
    within: Duration,
) -> Result<(Duration, String), TestnetError> {
    let started = Instant::now();
    wait::until("a refusal", TIMEOUT, || {
        // The time before the request counts, so that a slow machine breaks no promise.
        let asked = started.elapsed();
        // Wait longer than a node waits for custodians, so that the node's answer arrives before this timeout.
        let answer = demo.instance(instance)?.get(&demo.net, nodes, demo.id(key)?, class, 3)?;
        if answer.status == Some(NO_ANSWER) {
            return Ok(Err(answer.failed().to_string()));
        }
        if !answer.succeeded() {
            return Ok(Ok((asked, answer.printed().value["code"].as_str().unwrap_or("none").to_owned())));
        }
        promised!(
            asked < within,
            "{instance} still got a key from {} {} s later",
            demo.net.names(nodes).join(", "),
            within.as_secs()
        );
        Ok(Err("a key".to_owned()))
    })
}
