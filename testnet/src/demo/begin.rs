//! From an empty directory to a tenant with a root: founders, nodes, endorsements, key generation (I1, I2).

use std::fs;
use std::time::Duration;

use super::{AWS, AZURE, DemoState, GCP};
use crate::error::{TestnetError, promised};
use crate::metadata::{CERTIFICATE_FILE, make_signer};
use crate::report::{Observed, Step};
use crate::setup::waiting;
use crate::testnet::TIMEOUT;

pub(super) const GENESIS: Step<DemoState> = Step {
    name: "genesis",
    title: "Two founders create a mesh; its id is the hash of the genesis that one of them signed",
    run: |demo, report| {
        let founded = demo.net.found("demo", &["founder-1", "founder-2"], 2)?;
        let mesh = founded.text("/mesh")?;
        report.say(format!("{mesh}\nchanges that need endorsements need both founders"));
        report.note("mesh", mesh);
        report.note("endorsements", 2);
        Ok(())
    },
};

pub(super) const NODES: Step<DemoState> = Step {
    name: "nodes",
    title: "Five nodes in three clouds are set up and started, each as a separate process",
    run: |demo, report| {
        let backups = demo.net.dir.join("backups");
        fs::create_dir(&backups).map_err(TestnetError::io("create", &backups))?;
        let options = [format!("--backup={}", backups.display()), format!("--backup-to={}", new_holder(demo, "safe")?)];
        demo.net.nodes.iter_mut().for_each(|node| node.options.extend(options.clone()));
        demo.net.init_nodes()?;
        let took = demo.net.start(&demo.net.all())?;
        for node in &demo.net.nodes {
            let (name, zone, mesh, door) = (node.place.name, node.place.zone, node.addresses.mesh, node.door());
            let pid = node.pid().unwrap_or_default();
            report.say(format!("{name:<8} {zone:<20} pid {pid:<7} nodes connect to {mesh}, clients to {door}"));
        }
        report.say(format!("all five answer {} ms after the first one was started", took.as_millis()));
        report.note("pids", demo.net.pids());
        report.note("answering_after_ms", millis(took));
        Ok(())
    },
};

pub(super) const ADMIT: Step<DemoState> = Step {
    name: "admit",
    title: "A founder proposes to admit the nodes; they are members once the other founder endorses",
    run: |demo, report| {
        let proposed = demo.net.propose_admission("founder-1")?;
        let waits = waiting(&proposed)?;
        promised!(waits.len() == 5, "five admissions should wait for the second founder, but {} do", waits.len());
        let before = demo.net.cli().json(["mesh", "show"])?;
        promised!(before.list("/nodes")?.is_empty(), "one founder alone admitted nodes: {}", before.value["nodes"]);
        report.say("founder-1 makes five proposals, each with 1 of 2 endorsements: no node is a member yet");
        demo.net.endorse_all(&proposed, &["founder-2"])?;
        let after = demo.net.cli().json(["mesh", "show"])?;
        promised!(after.list("/nodes")?.len() == 5, "five nodes should be admitted: {}", after.value["nodes"]);
        report.say("founder-2 endorses them: all five nodes are members");
        report.note("statements", waits);
        report.note("admitted", 5);
        Ok(())
    },
};

pub(super) const PEERS: Step<DemoState> = Step {
    name: "peers",
    title: "The nodes connect to each other over libp2p and have the same data",
    run: |demo, report| {
        let all = demo.net.all();
        let connected = demo.net.wait_connected(&all, TIMEOUT)?;
        demo.net.wait_equal(&all, TIMEOUT)?;
        report.say(format!("every node is connected to the four others after another {} ms", connected.as_millis()));
        report.say(demo.net.status_text()?);
        report.note("connected_after_ms", millis(connected));
        report.note("digests", demo.net.digests(&all)?);
        Ok(())
    },
};

pub(super) const TENANT: Step<DemoState> = Step {
    name: "tenant",
    title: "Tenant acme has two admins; a change that needs both waits for the second one",
    run: |demo, report| {
        let acme = demo.net.create_tenant_with("acme", &["admin-1", "admin-2"], &[AWS, GCP, AZURE], &[])?;
        report.say(format!("acme is {}", acme.id));
        make_signer(&demo.net.dir)?;
        let certificate = demo.net.dir.join(CERTIFICATE_FILE);
        let certificate = certificate.to_string_lossy();
        let proposed = demo.net.run_as_admin(&acme, &["evidence", "trust", "--cert", &certificate])?;
        let listed = demo.net.run_as_admin(&acme, &["pending"])?;
        let waits = waiting(&proposed)?;
        let known = listed.list("/pending")?.iter().filter(|entry| waits.iter().any(|id| entry["statement"] == **id));
        promised!(known.count() == 1 && waits.len() == 1, "the change should wait: {}", listed.value);
        let trusted = |demo: &DemoState| -> Result<usize, TestnetError> {
            Ok(demo.net.run_as_admin(&acme, &["evidence", "list"])?.list("/evidence")?.len())
        };
        promised!(trusted(demo)? == 0, "one admin alone could make the tenant trust a certificate");
        report.say("admin-1 proposes to trust the certificate that signs instance identities: the change is pending");
        demo.net.endorse_all(&proposed, &["admin-2"])?;
        promised!(trusted(demo)? == 1, "both admins agreed, but the certificate is not trusted");
        report.say("admin-2 endorses it: the certificate is trusted");
        report.note("tenant", acme.id.clone());
        report.note("waited", waits);
        demo.tenants.insert("acme", acme);
        Ok(())
    },
};

pub(super) const ROOT: Step<DemoState> = Step {
    name: "root",
    title: "The five nodes generate acme's root together, with a threshold of 3; no node ever has the whole key (I1)",
    run: |demo, report| {
        let names = demo.net.names(&demo.net.all());
        let refused = demo.net.cli_as("admin-1").with(["--tenant", &demo.acme()?.id]).run([
            "root",
            "create",
            "--threshold",
            "2",
            "--custodians",
            "aws-1",
            "aws-2",
            "gcp-1",
        ])?;
        promised!(!refused.succeeded(), "a layout that lets one provider open the root was accepted");
        report.say("2 of 3 with two shares at aws: refused, because one provider could open the root alone");
        let (root, took) = demo.net.create_root(demo.acme()?, &names, 3)?;
        report.say(format!(
            "{root}\nevery custodian attested it within {} ms of the second admin's endorsement",
            took.as_millis()
        ));
        report.note("root", root.clone());
        report.note("generated_ms", millis(took));
        demo.ids.insert("root", root);
        Ok(())
    },
};

pub(super) const HOLDERS: Step<DemoState> = Step {
    name: "holders",
    title: "Two recovery holders get shares of the root, and new keys wait for the nodes' backups (I11)",
    run: |demo, report| {
        let (acme, hanna, hugo) = (demo.acme()?, new_holder(demo, "hanna")?, new_holder(demo, "hugo")?);
        let line = ["root", "holders", &hanna, &hugo, "--threshold", "2"];
        demo.net.run_endorsed(acme, &line)?;
        let shown = demo.net.text_as("admin-1", &["tenant", "show", "--tenant", &acme.id])?;
        let wait = shown.lines().find(|line| line.contains("wait for the continuous backups"));
        promised!(wait.is_some(), "new keys should wait for a backup: {shown}");
        report.say(wait.unwrap_or_default());
        report.note("holders", 2);
        Ok(())
    },
};

/// Creates the key of a holder, and returns the path of its card.
fn new_holder(demo: &DemoState, name: &str) -> Result<String, TestnetError> {
    let card = demo.net.dir.join(format!("{name}.holder")).display().to_string();
    demo.net.cli().json(["holder", "new", name, "--out", &format!("{card}-key")]).map(|_| card)
}

pub(super) const TRUST_REPORT: Step<DemoState> = Step {
    name: "trust-report",
    title: "`keymesh tenant trust-report acme` explains who could open which keys",
    run: |demo, report| {
        let trust_report = demo.net.run_as_admin(demo.acme()?, &["tenant", "trust-report", "acme"])?;
        let alone = trust_report.list("/roots/0/providers_that_open_alone")?;
        promised!(alone.is_empty(), "a provider could open the root alone: {alone:?}");
        let words = demo.net.text_as("admin-1", &["tenant", "trust-report", "acme"])?;
        report.say(words);
        report.note("report", trust_report.value);
        Ok(())
    },
};

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Prints and records the digests of all documents on these nodes.
pub(super) fn say_digests(demo: &DemoState, report: &mut Observed, nodes: &[usize]) -> Result<(), TestnetError> {
    for (node, documents) in demo.net.documents(nodes)? {
        for document in documents {
            let digest = document.digest.get(..16).unwrap_or(&document.digest);
            report.say(format!("{node:<8} {:<12} {:>4} statements  {digest}…", document.name, document.statements));
        }
    }
    report.note("digests", demo.net.digests(nodes)?);
    Ok(())
}
