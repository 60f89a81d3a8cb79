//! A root that needs a provider's committee AND the customer's own, attacked with everything that the provider has
//! (I1).
//!
//! The provider's five nodes alone release nothing. A thief reads their disks and node keys with keymesh's own code and
//! can open nothing, not even with one of the customer's three disks. With two of them, the same thief opens
//! everything, which proves that the attack is realistic. The command line refuses layouts that would give the provider
//! both thresholds, and all nodes ignore them.

use std::time::Duration;

use keymesh_client::keyfile::{self, KeyKind};
use keymesh_wire::api::{Submit, Submitted};
use keymesh_wire::body::{Body, CommitteeSpec, RootSpec};
use keymesh_wire::ids::{DocumentId, NodeId, RootId, StatementId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use serde_json::{Value, json};

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh, root_line, say_refused};
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::search::{self, Needle};
use crate::testnet::{TIMEOUT, Testnet, parsed};
use crate::theft::{StolenNodes, Target};
use crate::topology::{PROVIDER_AND_CUSTOMER, Place};

/// The committees, as a user writes them.
const COMMITTEES: [&str; 2] = ["provider: 3 of p1 p2 p3 p4 p5", "customer: 2 of c1, c2 and c3, faults 0"];
/// Lease time in seconds; the scenario waits until the lease ends.
const LEASE: u64 = 6;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct ProviderOnly {
    mesh: ScenarioMesh,
    /// A keyring that is leased before the customer's nodes fail, and its key.
    disks: (String, String),
    /// A leased keyring whose key was never requested, and the key. A lessee opened its generation once, to attest it.
    fresh: (String, String),
    /// A quorum keyring and its key.
    vault: (String, String),
    /// The bytes of the vault's key, as the instance got them.
    planted: Vec<u8>,
}

impl ScenarioSteps for ProviderOnly {
    const NAME: &'static str = "provider-only";
    const ABOUT: &'static str =
        "a root that needs two committees: a provider's nodes, disks and keys open nothing without the customer's";
    const PLACES: &'static [Place] = &PROVIDER_AND_CUSTOMER;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("cryptsetup", "cryptsetup-bin")];
    const STEPS: &'static [Step<Self>] =
        &[MESH, LAYOUTS, PAST_THE_CLI, ROOT, TRUST_REPORT, KEYS, ALONE, DISKS, ONE_MORE, TWO_MORE, BACK];

    fn new(net: Testnet) -> Self {
        let (disks, fresh, vault) = Default::default();
        Self { mesh: ScenarioMesh::new(net), disks, fresh, vault, planted: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl ProviderOnly {
    fn of(&self, provider: &str) -> Vec<usize> {
        let net = &self.mesh.net;
        net.all().into_iter().filter(|node| net.nodes[*node].place.provider() == provider).collect()
    }

    fn tenant(&self) -> Result<TenantId, TestnetError> {
        parsed(&self.mesh.tenant()?.id)
    }
}

const MESH: Step<ProviderOnly> = Step {
    name: "mesh",
    title: "Eight nodes, five at a provider and three of the customer's own, with the customer's tenant on all of them",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder-1", "founder-2"], "acme", &["admin-1", "admin-2"])?;
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        for node in &scenario.mesh.net.nodes {
            let pid = node.pid().unwrap_or_default();
            report.say(format!("{:<3} {:<16} pid {pid}", node.place.name, node.place.zone));
        }
        report.note("pids", scenario.mesh.net.pids());
        report.note("tenant", scenario.mesh.tenant()?.id.clone());
        Ok(())
    },
};

/// Layouts that must be refused: a description, the committees, and a part of the expected message.
const REFUSED: [(&str, &[&str], &str); 4] = [
    ("the provider's committee alone", &COMMITTEES_ALONE, "provider provider would hold 5 shares"),
    (
        "both thresholds at the provider",
        &["3 of p1 p2 p3 c1 c2", "2 of p4 p5 c3, faults 0"],
        "3 shares (p1, p2, p3) where 3 are enough for committee 1 and 2 shares (p4, p5) where 2 are enough for",
    ),
    (
        "a node that belongs to another provider",
        &["provider: 3 of p1 p2 p3 p4 p5", "customer: 2 of c1 c2 p5"],
        "p5 is at provider",
    ),
    ("a threshold of one", &["provider: 3 of p1 p2 p3 p4 p5", "customer: 1 of c1 c2 c3, faults 0"], "use 2 to 3"),
];
const COMMITTEES_ALONE: [&str; 1] = [COMMITTEES[0]];

const LAYOUTS: Step<ProviderOnly> = Step {
    name: "layouts",
    title: "Layouts that give the provider too much are refused with the reason",
    run: |scenario, report| {
        let mut said = Vec::new();
        for (what, committees, reason) in REFUSED {
            let error = scenario.mesh.refused_command(&root_line(committees))?;
            let message = error["message"].as_str().unwrap_or_default();
            promised!(message.contains(reason), "{what}: refused for another reason: {error}");
            report.say(format!("{what}:\n  {message}"));
            said.push(json!({ "layout": committees, "error": error }));
        }
        report.note("refused", said);
        // This layout is valid but has a weakness that admins should know: 2 of 3 with f = 1 needs all three votes.
        let proposed = scenario.mesh.propose_root(&[COMMITTEES[0], "customer: 2 of c1 c2 c3, faults 1"])?;
        let warnings = proposed.list("/warnings")?;
        let zones = "customer/hall-1, customer/hall-2 and customer/hall-3";
        promised!(
            warnings.len() == 2
                && warnings[0].as_str().is_some_and(|text| text.contains(zones))
                && warnings[1].as_str().is_some_and(|text| text.contains("Changes stop")),
            "the command should warn about the layout's weakness: {}",
            proposed.value
        );
        report.say(format!("2 of 3 with one dishonest custodian is proposed with a warning: {}", warnings[0]));
        let pending = scenario.mesh.text_as_admin(&["pending"])?;
        let asked = "create a root: 3 of 5 (p1, p2, p3, p4 and p5), f = 1 AND 2 of 3 (c1, c2 and c3), f = 1";
        promised!(pending.contains(asked), "an admin who endorses it should read `{asked}`:\n{pending}");
        report.say(format!("it is not endorsed; admin-2 would see\n  {asked}"));
        report.note("warned", proposed.value);
        Ok(())
    },
};

const PAST_THE_CLI: Step<ProviderOnly> = Step {
    name: "past-the-cli",
    title: "Both admins sign such a layout without the command line: every node refuses it with the reason",
    run: |scenario, report| {
        let (net, tenant) = (&scenario.mesh.net, scenario.tenant()?);
        let id = |name: &str| -> Result<NodeId, TestnetError> {
            let node = &net.nodes[net.at(name)];
            node.id.ok_or_else(|| TestnetError::Unexpected(format!("{name} was not set up")))
        };
        let members = |names: &[&str]| names.iter().map(|name| id(name)).collect::<Result<Vec<_>, _>>();
        let spec = RootSpec::from(vec![
            CommitteeSpec { members: members(&["p1", "p2", "p3", "c1", "c2"])?, threshold: 3, faults: 1 },
            CommitteeSpec { members: members(&["p4", "p5", "c3"])?, threshold: 2, faults: 0 },
        ]);
        let newest = net.statements(scenario.mesh.tenant()?)?.last().map(CheckedStatement::id);
        let newest = newest.ok_or_else(|| TestnetError::Unexpected("the tenant has no statements".into()))?;
        let proposed = signed(net, "admin-1", tenant, newest, &Body::ProposeRoot(spec))?;
        let endorsed = signed(net, "admin-2", tenant, proposed.id(), &Body::Endorse(proposed.id()))?;
        let submit =
            Submit { statements: vec![proposed.bytes().to_vec(), endorsed.bytes().to_vec()], blobs: Vec::new() };
        for node in &net.nodes {
            let name = node.place.name;
            let answer: Result<Submitted, _> = node.client()?.post_json("/v1/statements", &submit);
            let Err(error) = answer else {
                return Err(TestnetError::Unexpected(format!("{name} accepted a root that the provider opens alone")));
            };
            let said = error.to_string();
            promised!(said.contains("3 shares"), "{name} refused it for another reason: {said}");
            if name == "p1" {
                report.say(format!("each of the eight nodes answers: {said}"));
            }
        }
        net.wait_equal(&net.all(), EQUAL)?;
        let status = scenario.mesh.run_as_admin(&["root", "status"])?;
        promised!(status.list("/roots")?.is_empty(), "a root that the provider opens alone exists: {}", status.value);
        let refused = status.list("/refused")?;
        let reason = refused.first().and_then(|entry| entry["reason"].as_str()).unwrap_or_default();
        promised!(
            refused.len() == 1 && reason.contains("3 shares"),
            "the status should show the statement and why it is ignored: {}",
            status.value
        );
        let root = RootId::from(proposed.id());
        for index in net.all() {
            let share = net.nodes[index].data().join("slots").join(format!("{root}-0-0.slot"));
            promised!(!share.exists(), "{} created a share of it", net.nodes[index].place.name);
        }
        report.say(scenario.mesh.text_as_admin(&["root", "status"])?);
        report.note("status", status.value);
        Ok(())
    },
};

/// Signs a statement that follows another one.
fn signed(
    net: &Testnet,
    person: &str,
    tenant: TenantId,
    parent: StatementId,
    body: &Body,
) -> Result<CheckedStatement, TestnetError> {
    let wrong = |what: String| TestnetError::Unexpected(format!("cannot sign as {person}: {what}"));
    let identity = keyfile::load(&net.key_of(person), KeyKind::Person).map_err(|error| wrong(error.to_string()))?;
    let now = keymesh_client::system::wall();
    CheckedStatement::sign(body, Some(DocumentId::from(tenant)), vec![parent], now, &identity)
        .map_err(|error| wrong(error.to_string()))
}

const ROOT: Step<ProviderOnly> = Step {
    name: "root",
    title: "All eight nodes generate the root together: it needs 3 of the provider's 5 AND 2 of the customer's 3",
    run: |scenario, report| {
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        let proposed = scenario.mesh.propose_root(&COMMITTEES)?;
        promised!(proposed.list("/warnings")?.is_empty(), "this layout should cause no warning: {}", proposed.value);
        let (root, took) = net.agree_on_root(tenant, &proposed)?;
        report.say(scenario.mesh.text_as_admin(&["root", "status"])?);
        report.say(format!(
            "every custodian attested it within {} ms of the second admin's endorsement",
            took.as_millis()
        ));
        let status = scenario.mesh.run_as_admin(&["root", "status"])?;
        let opens = status.text("/roots/0/opens_with")?;
        promised!(opens == "3 of the 5 of provider AND 2 of the 3 of customer", "the root opens with {opens}");
        report.note("root", root);
        report.note("generated_ms", u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        report.note("status", status.value);
        Ok(())
    },
};

const TRUST_REPORT: Step<ProviderOnly> = Step {
    name: "trust-report",
    title: "`keymesh tenant trust-report acme` explains who can open the root and who never can",
    run: |scenario, report| {
        let trust_report = scenario.mesh.run_as_admin(&["tenant", "trust-report", "acme"])?;
        let root = &trust_report.value["roots"][0];
        for (field, expected) in [
            ("providers_that_open_alone", json!([])),
            ("providers_that_never_open_alone", json!(["customer", "provider"])),
            ("provider_sets_that_open", json!([["customer", "provider"]])),
            ("zones_whose_loss_stops_opening", json!([])),
            ("largest_node_set_that_opens_nothing", json!(6)),
        ] {
            promised!(root[field] == expected, "`{field}` is {}, but should be {expected}", root[field]);
        }
        let sets = &root["node_sets_that_open"];
        promised!(sets["smallest"] == 5 && sets["count"] == "30", "the number of node sets is wrong: {sets}");
        let ages = root["epochs"].as_array().map(Vec::as_slice).unwrap_or_default();
        promised!(
            ages.len() == 2 && ages.iter().all(|epoch| epoch["since"].is_u64() && epoch["number"] == 0),
            "the age of the shares is missing: {}",
            root["epochs"]
        );
        let never = trust_report.value["people"]["never"].to_string();
        promised!(never.contains("admin") && never.contains("operators"), "never: {never}");
        report.say(scenario.mesh.text_as_admin(&["tenant", "trust-report", "acme"])?);
        report.note("report", trust_report.value);
        Ok(())
    },
};

const KEYS: Step<ProviderOnly> = Step {
    name: "keys",
    title: "With all nodes up, an instance enrols with the votes of both committees and gets its keys",
    run: |scenario, report| {
        scenario.disks = scenario.mesh.keyring("disks", Some(LEASE))?;
        scenario.fresh = scenario.mesh.keyring("fresh", Some(LEASE))?;
        scenario.vault = scenario.mesh.keyring("vault", None)?;
        let enrolled = scenario.mesh.enrol("web", "i-0aaaaaaaaaaaaaaa1")?;
        report.say(format!("web enrolled with {} votes", enrolled["votes"]));
        let provider = scenario.of("provider");
        scenario.mesh.released(&provider, &scenario.disks.1, "leased")?;
        let got = scenario.mesh.released(&provider, &scenario.vault.1, "quorum")?;
        let records = got["audit"].as_array().map_or(0, Vec::len);
        promised!(records >= 5, "three and two custodians take part in a release, but there are {records} records");
        report
            .say(format!("keys released from a leased and a quorum keyring; {records} custodians recorded the latter"));
        let (file, agent) = (volume(scenario)?, scenario.mesh.instance()?.agent());
        agent.json([
            "volume",
            "format",
            "--file",
            &file,
            "--key",
            &scenario.vault.1,
            "--class",
            "quorum",
            "--size",
            "32M",
        ])?;
        agent.json(["volume", "unlock", "--file", &file, "--test"])?;
        report.say("a LUKS2 volume with the quorum key opens");
        // Let the agent reveal the key, because the search needs the bytes that a thief must not find.
        let told = scenario.mesh.instance()?.agent_plain().run([
            "key",
            "get",
            &scenario.vault.1,
            "--class",
            "quorum",
            "--out-fd",
            "1",
        ])?;
        if !told.succeeded() {
            return Err(told.failed());
        }
        scenario.planted = told.stdout;
        report.note("enrolled", enrolled);
        report.note("records", records);
        Ok(())
    },
};

const ALONE: Step<ProviderOnly> = Step {
    name: "alone",
    title: "The customer's three nodes fail: the provider's five release nothing, and each says what is missing",
    run: |scenario, report| {
        let (provider, customer) = (scenario.of("provider"), scenario.of("customer"));
        let net = &scenario.mesh.net;
        net.kill(&customer);
        for node in &provider {
            net.wait("the loss of all connections to the customer's nodes", EQUAL, || {
                let up = net.status(*node)?.peers.iter().filter(|peer| peer.reachable).count();
                Ok(if up == provider.len() - 1 { Ok(()) } else { Err(format!("{up} peers")) })
            })?;
        }
        let vault = &scenario.vault.1;
        for node in &provider {
            let refused = scenario.mesh.refused(&[*node], vault, "quorum")?;
            promised!(
                refused.code == "quorum-unavailable" && names_customer(&refused.message),
                "a blind release failed for another reason: {refused:?}"
            );
            if node == &provider[0] {
                say_refused(report, "blind release", &refused);
            }
        }
        // The lessee that attested the generation still has a lease, which ends soon.
        net.wait("the end of the lease from the attestation", Duration::from_secs(3 * LEASE), || {
            let answer = scenario.mesh.instance()?.get(net, &provider, &scenario.fresh.1, "leased", 3)?;
            Ok(if answer.succeeded() { Err("a key is still released".to_owned()) } else { Ok(()) })
        })?;
        let refused = scenario.mesh.refused(&provider, &scenario.fresh.1, "leased")?;
        promised!(
            refused.code == "quorum-unavailable" && names_customer(&refused.message),
            "a lease failed for another reason: {refused:?}"
        );
        say_refused(report, "opening a lease", &refused);
        let file = volume(scenario)?;
        let opened = scenario
            .mesh
            .instance()?
            .agent_at(net, &provider, 3)
            .run(["volume", "unlock", "--file", &file, "--test"])?;
        promised!(!opened.succeeded(), "the volume opened");
        report.say("the volume does not open");
        // An existing lease remains valid until it ends.
        let disks = &scenario.disks.1;
        let ended = net.wait("the end of the existing lease", Duration::from_secs(3 * LEASE), || {
            let answer = scenario.mesh.instance()?.get(net, &provider, disks, "leased", 3)?;
            Ok(if answer.succeeded() { Err("a key is still released".to_owned()) } else { Ok(()) })
        })?;
        report.say(format!(
            "under the existing lease of {LEASE} s, the last key was released less than {} s later",
            ended.as_secs() + 1
        ));
        let stranger = scenario.mesh.launch("stranger", "i-0bbbbbbbbbbbbbbb2")?;
        let enrolled = stranger.agent_at(net, &provider, 3).run([
            "enrol".as_ref(),
            "--ticket".as_ref(),
            stranger.ticket().as_os_str(),
        ])?;
        promised!(!enrolled.succeeded(), "one committee alone bound an instance");
        report.say(format!(
            "enrolling another instance: {}",
            enrolled.printed().value["error"].as_str().unwrap_or_default()
        ));
        // One committee is enough to make a revocation effective, because nothing opens without it.
        let cli = net.cli_at("admin-1", &provider).with(["--tenant", &scenario.mesh.tenant()?.id]);
        cli.json(["instance", "revoke", &stranger.subject, "--reason", "never enrolled"])?;
        let mut last = Value::Null;
        net.wait("an effective revocation by the provider's committee alone", EQUAL, || {
            last = cli.json(["revocation", "status"])?.value["revocations"][0].take();
            Ok(if last["state"] == "effective" { Ok(()) } else { Err(last.to_string()) })
        })?;
        let holders = &last["committees"];
        promised!(holders[1]["witnesses"] == 0 && holders[0]["needed"] == 4, "wrong witnesses: {holders}");
        report.say(format!(
            "a revocation is still effective, with {} of the provider's custodians",
            holders[0]["witnesses"]
        ));
        // Writing needs no custodians, so the tenant's users can continue.
        let made = cli.json(["key", "create", "payments/vault/made-meanwhile"])?.text("/key")?;
        report.say(format!("a new key can still be created, and opened later: {made}"));
        scenario.mesh.refused(&provider, &made, "quorum")?;
        Ok(())
    },
};

const DISKS: Step<ProviderOnly> = Step {
    name: "disks",
    title: "A thief uses the provider's five disks and node keys with keymesh's own code: nothing opens",
    run: |scenario, report| {
        let provider = scenario.of("provider");
        scenario.mesh.net.kill(&provider);
        let shares = expect_useless_theft(scenario, report, "provider", &provider)?;
        promised!(shares == [(5, 3), (0, 2)], "the thief should have all five shares of one committee: {shares:?}");
        let key: keymesh_wire::ids::KeyId = parsed(&scenario.vault.1)?;
        let mut needles = Needle::forms("the key", &scenario.planted);
        needles.push(Needle::new("its id", key.as_bytes().to_vec()));
        let (mut bytes, mut canaries) = (0, 0);
        for node in &provider {
            let (sightings, read) = search::files(&scenario.mesh.net.nodes[*node].dir, &needles)?;
            let found: Vec<_> = sightings.iter().filter(|report| report.needle != "its id").collect();
            promised!(found.is_empty(), "a disk contains the key itself: {found:?}");
            bytes += read;
            canaries += usize::from(!sightings.is_empty());
        }
        promised!(canaries == provider.len(), "the search did not even find the key's id on every disk");
        report.say(format!("{} KiB searched: no disk contains the key, all five contain its id", bytes >> 10));
        report.note("searched_bytes", bytes);
        Ok(())
    },
};

const ONE_MORE: Step<ProviderOnly> = Step {
    name: "one-more",
    title: "With one of the customer's disks in addition, one short of the threshold: nothing opens",
    run: |scenario, report| {
        let disks = [scenario.of("provider"), scenario.of("customer")[..1].to_vec()].concat();
        let shares = expect_useless_theft(scenario, report, "provider-and-one", &disks)?;
        promised!(shares == [(5, 3), (1, 2)], "the thief should lack one share: {shares:?}");
        Ok(())
    },
};

const TWO_MORE: Step<ProviderOnly> = Step {
    name: "two-more",
    title: "The proof that the attack works: with two of the customer's disks, the same code opens both keyrings",
    run: |scenario, report| {
        let disks = [scenario.of("provider"), scenario.of("customer")[..2].to_vec()].concat();
        let net = &scenario.mesh.net;
        let loot = StolenNodes::steal(net, &disks, &net.dir.join("stolen").join("provider-and-two"))?;
        let tenant = scenario.tenant()?;
        let attempt = loot.open(tenant, Target::Key(parsed(&scenario.vault.1)?))?;
        let opened =
            attempt.opened.map_err(|why| TestnetError::Unexpected(format!("3 and 2 shares did not open it: {why}")))?;
        promised!(opened == scenario.planted, "the thief opened another key than the instance's");
        let attempt = loot.open(tenant, Target::Generation(parsed(&scenario.disks.0)?))?;
        promised!(attempt.opened.is_ok(), "the generation did not open: {attempt:?}");
        report.say("with 3 of the 5 AND 2 of the 3, the thief opens the instance's key");
        Ok(())
    },
};

const BACK: Step<ProviderOnly> = Step {
    name: "back",
    title: "The provider's nodes and two of the customer's restart: everything works again without further steps",
    run: |scenario, report| {
        let (provider, customer) = (scenario.of("provider"), scenario.of("customer"));
        let up = [provider.clone(), customer[..2].to_vec()].concat();
        let net = &scenario.mesh.net;
        net.start(&up)?;
        net.wait_connected(&up, TIMEOUT)?;
        net.wait_equal(&up, EQUAL)?;
        for (key, class) in
            [(&scenario.disks.1, "leased"), (&scenario.fresh.1, "leased"), (&scenario.vault.1, "quorum")]
        {
            scenario.mesh.released(&provider, key, class)?;
        }
        scenario.mesh.instance()?.agent_at(net, &up, 10).json([
            "volume",
            "unlock",
            "--file",
            &volume(scenario)?,
            "--test",
        ])?;
        report.say("keys are released from all three keyrings, and the volume opens");
        let late = scenario.mesh.launch("late", "i-0ccccccccccccccc3")?;
        let votes = late.enrol()?.number("/votes")?;
        report.say(format!("another instance enrolled with {votes} votes"));
        net.start(&customer[2..])?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        net.wait_equal(&net.all(), EQUAL)?;
        report.say("all eight nodes have the same data");
        report.note("digests", net.digests(&net.all())?);
        Ok(())
    },
};

/// Returns true if a node refused a request because no custodian of the customer answered.
fn names_customer(refusal: &str) -> bool {
    refusal.contains("0 of the 2") && refusal.contains("committee 2")
}

/// Returns the path of the volume's image.
fn volume(scenario: &ProviderOnly) -> Result<String, TestnetError> {
    Ok(scenario.mesh.instance()?.dir.join("data.img").to_string_lossy().into_owned())
}

/// Steals these disks and tries to open the quorum key and both leased keyrings' generations, which must all fail.
/// Returns the number of stolen shares and the threshold of each committee.
fn expect_useless_theft(
    scenario: &ProviderOnly,
    report: &mut Observed,
    to: &str,
    disks: &[usize],
) -> Result<Vec<(usize, usize)>, TestnetError> {
    let net = &scenario.mesh.net;
    let loot = StolenNodes::steal(net, disks, &net.dir.join("stolen").join(to))?;
    let tenant = scenario.tenant()?;
    let (mut shares, mut tried) = (Vec::new(), Vec::<Value>::new());
    for (what, target) in [
        ("the quorum key", Target::Key(parsed(&scenario.vault.1)?)),
        ("the leased keyring", Target::Generation(parsed(&scenario.disks.0)?)),
        ("the keyring whose key was never requested", Target::Generation(parsed(&scenario.fresh.0)?)),
    ] {
        let attempt = loot.open(tenant, target)?;
        let Err(why) = attempt.opened else {
            return Err(TestnetError::Unexpected(format!("{} opened {what}", net.names(disks).join(", "))));
        };
        let had = (1..).zip(&attempt.shares).map(|(committee, (have, needed)): (usize, _)| {
            format!("{have} shares of committee {committee} where {needed} are needed")
        });
        report.say(format!("{what} does not open with {}", had.collect::<Vec<_>>().join(" and ")));
        tried.push(json!({ "target": what, "shares": attempt.shares, "why": why }));
        shares = attempt.shares;
    }
    report.note("disks", net.names(disks));
    report.note("tried", tried);
    Ok(shares)
}
