//! Half a year of a mesh, as the people who run it live through it: nightly backups, a restore test next to the healthy
//! mesh, a stolen key, colleagues who leave and arrive, an auditor's questions, the replacement of all nodes, an approval,
//! and a real restore.
//!
//! Single commands have their own tests. This scenario shows that each step leaves the mesh in a state from which the next
//! one works.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh, say_refused};
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::setup::Tenant;
use crate::testnet::{RESPONSE_TIME, TIMEOUT, Testnet};
use crate::tool::Tool;
use crate::topology::{Place, THREE_NODES};

/// The operators of the mesh in the first months.
const OPERATORS: [&str; 3] = ["olga", "omar", "otto"];
/// The admins of the tenant. Eve's key is stolen.
const ADMINS: [&str; 3] = ["ann", "bob", "eve"];
/// The recovery holders. Two of them are enough.
const HOLDERS: [&str; 3] = ["hana", "hugo", "hedy"];
/// The nodes of the second half of the time.
const LATER: [Place; 3] = [
    Place { name: "m1", zone: "aws/eu-west-1b" },
    Place { name: "m2", zone: "gcp/europe-west4-a" },
    Place { name: "m3", zone: "azure/northeurope-1" },
];
/// The nodes after the loss of all others.
const RESTORED: [Place; 3] = [
    Place { name: "r1", zone: "aws/eu-west-1a" },
    Place { name: "r2", zone: "gcp/europe-west4-b" },
    Place { name: "r3", zone: "azure/westeurope-1" },
];
/// The machine on which a backup is tested.
const SPARE: Place = Place { name: "spare", zone: "own/office-1" };
const INSTANCE: &str = "i-0aaaaaaaaaaaaaaa1";
const POLICY: &str = "permit (principal, action == Action::\"release\", resource) when { context.approvals >= 1 };\n";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct HalfAYear {
    mesh: ScenarioMesh,
    key: String,
    /// The number of nightly backups so far.
    nights: u32,
}

impl ScenarioSteps for HalfAYear {
    const NAME: &'static str = "half-a-year";
    const ABOUT: &'static str = "several people run a mesh for half a year, from nightly backups to a real restore";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] =
        &[FOUNDED, NIGHTS, TESTED, STOLEN, COLLEAGUES, AUDITED, REPLACED, APPROVED, LOST, RECOVERED];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: String::new(), nights: 0 }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl HalfAYear {
    /// Lets several people run the same command. The first one proposes a change, and the others agree to it.
    fn together(&self, people: &[&str], line: &[&str]) -> Result<Value, TestnetError> {
        let tenant = &self.mesh.tenant()?.id;
        let mut last = Value::Null;
        for person in people {
            last = self.mesh.net.cli_as(person).with(["--tenant", tenant]).json(line)?.value;
        }
        Ok(last)
    }

    /// Lets several people end all rights of another one, with the same command.
    fn end_rights(&self, people: &[&str], whom: &str) -> Result<(), TestnetError> {
        for person in people {
            // It fails while something is left to do for others.
            self.mesh.net.cli_as(person).run(["person", "revoke", whom])?;
        }
        Ok(())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.mesh.net.dir.join(name)
    }

    /// Creates the backup of a night, as a timer does, and verifies it.
    fn back_up(&mut self) -> Result<PathBuf, TestnetError> {
        self.nights += 1;
        let path = self.file(&format!("night-{}.backup", self.nights));
        let (file, card, key) = (text(&path), text(&self.file("safe.holder")), text(&self.file("safe.holder-key")));
        let net = &self.mesh.net;
        let ann = net.cli_as("ann");
        ann.json(["backup", "create", &file, "--to", &card])?;
        let verified = ann.json(["backup", "verify", &file, "--holder", &key])?;
        let documents = verified.list("/documents")?;
        let can_continue = documents.len() == 2 && documents.iter().all(|document| document["can_continue"] == true);
        promised!(can_continue, "new nodes could not continue this backup: {}", verified.value);
        Ok(path)
    }

    /// Returns the nodes that run, by the names of these places.
    fn nodes(&self, places: &[Place]) -> Vec<usize> {
        places.iter().map(|place| self.mesh.net.at(place.name)).collect()
    }

    /// Lets the machine request its key from these nodes, which wait until Ian approves this request.
    fn get_approved(&self, nodes: &[usize], report: &mut Observed) -> Result<(), TestnetError> {
        let refused = self.mesh.refused(nodes, &self.key, "quorum")?;
        promised!(refused.message.contains("approve"), "it should wait for an approval: {}", refused.message);
        say_refused(report, "before the approval", &refused);
        self.together(&["ian"], &["approval", "approve", INSTANCE])?;
        self.mesh.net.wait_equal(nodes, EQUAL)?;
        self.mesh.released(nodes, &self.key, "quorum")?;
        report.say("Ian approved the request, and the machine has its key");
        Ok(())
    }

    /// Lets two recovery holders answer a request. Returns the files with their answers.
    fn answers(&self, request: &str) -> Result<Vec<String>, TestnetError> {
        let answer = |holder: &&str| {
            let key = text(&self.file(&format!("{holder}.holder-key")));
            self.mesh.net.cli().json(["holder", "open", request, "--holder", &key])?.text("/answer")
        };
        HOLDERS[..2].iter().map(answer).collect()
    }

    fn invites(&self, places: &[Place]) -> Vec<String> {
        places.iter().map(|place| text(&self.file(place.name).join("invite.json"))).collect()
    }

    /// Returns the command line of the auditor, whose context has the address of one node only.
    fn auditor(&self, node: usize) -> Result<Tool, TestnetError> {
        let net = &self.mesh.net;
        let context = self.file("ivo.toml");
        let tool = Tool::new(&net.binaries.keymesh, &self.file("commands.log"));
        let tool = tool.with(["--json", RESPONSE_TIME, "--context", &text(&context)]);
        if !context.exists() {
            let mesh = net.mesh.map(|mesh| mesh.to_string()).unwrap_or_default();
            let door = net.nodes[node].addresses.door.to_string();
            let key = text(&net.key_of("ivo"));
            tool.json(["context", "set", "--mesh", &mesh, "--door", &door, "--key", &key])?;
            tool.json(["context", "set", "--default-tenant", &self.mesh.tenant()?.id])?;
        }
        Ok(tool)
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

const FOUNDED: Step<HalfAYear> = Step {
    name: "founded",
    title: "Three operators and three admins found a mesh with a tenant; two of them agree to each change",
    run: |scenario, report| {
        let net = &mut scenario.mesh.net;
        net.found("demo", &OPERATORS, 2)?;
        net.init_nodes()?;
        net.start(&net.all())?;
        let proposed = net.propose_admission("olga")?;
        net.endorse_all(&proposed, &["omar"])?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        let mut line: Vec<String> =
            ["tenant", "create", "acme", "--disposable", "--endorsements", "2"].map(str::to_owned).into();
        for admin in ADMINS {
            net.new_person(admin)?;
            line.push(format!("--admin={admin}={}", net.key_of(admin).display()));
        }
        line.extend(["--nodes", "n1", "n2", "n3"].map(str::to_owned));
        let id = net.cli_as("ann").json(&line)?.text("/tenant")?;
        scenario.mesh.use_tenant(Tenant { name: "acme", id, admins: vec!["ann", "bob"] });
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        (_, scenario.key) = scenario.mesh.keyring("vault", None)?;
        scenario.mesh.wait_block(1)?;
        let net = &scenario.mesh.net;
        let mut cards = Vec::new();
        for holder in HOLDERS.into_iter().chain(["safe"]) {
            let key = text(&scenario.file(&format!("{holder}.holder-key")));
            cards.push(net.cli().json(["holder", "new", holder, "--out", &key])?.text("/card")?);
        }
        let holders = ["root", "holders", &cards[0], &cards[1], &cards[2], "--threshold", "2"];
        let ann = net.cli_as("ann").with(["--tenant", &scenario.mesh.tenant()?.id]);
        // The command needs the newest rules, which apply once all nodes confirmed that they support them.
        net.wait("the recovery holders", TIMEOUT, || {
            let answer = ann.run(holders)?;
            if !answer.succeeded() {
                return Ok(Err(answer.stderr));
            }
            net.endorse_all(&answer.printed(), &["bob"])?;
            Ok(Ok(()))
        })?;
        net.wait("the deals to the recovery holders", TIMEOUT, || {
            let status = scenario.mesh.run_as_admin(&["root", "status"])?.value;
            let set = &status["roots"][0]["recovery_sets"][0];
            Ok(if set["committees_to_deal"] == json!([]) { Ok(()) } else { Err(set.to_string()) })
        })?;
        scenario.mesh.enrol("web-1", INSTANCE)?;
        scenario.mesh.released(&scenario.mesh.net.all(), &scenario.key, "quorum")?;
        report.say("the machine web-1 gets its key");
        report.note("pids", scenario.mesh.net.pids());
        Ok(())
    },
};

const NIGHTS: Step<HalfAYear> = Step {
    name: "nights",
    title: "Each night, the same command creates a backup and verifies it",
    run: |scenario, report| {
        for _ in 0..3 {
            let backup = scenario.back_up()?;
            report.say(format!("{} can be restored", backup.display()));
        }
        Ok(())
    },
};

const TESTED: Step<HalfAYear> = Step {
    name: "tested",
    title: "An operator tests the newest backup, and restores it on a spare machine; the mesh is not affected",
    run: |scenario, report| {
        let backup = scenario.file(&format!("night-{}.backup", scenario.nights));
        let (holder, request) = (scenario.file("safe.holder-key"), text(&scenario.file("test.request")));
        let (net, production) = (&scenario.mesh.net, scenario.nodes(&THREE_NODES));
        net.cli().json(["backup", "test", &text(&backup), "--holder", &text(&holder), "--request", &request])?;
        let answers = scenario.answers(&request)?;
        let line = ["backup", "test", "--request", &request, "--answers", &answers[0], &answers[1]];
        let tested = net.cli().json(line)?;
        promised!(tested.truth("/passed")?, "the holders could not open the test: {}", tested.value);
        scenario.mesh.net.restore(SPARE, &backup, &holder)?;
        let net = &scenario.mesh.net;
        let spare = net.at(SPARE.name);
        let refused = net.cli_as("olga").run(["backup", "activate", &scenario.invites(&[SPARE])[0]])?;
        promised!(refused.stderr.contains("still works"), "the spare machine replaced the mesh: {}", refused.stderr);
        net.stop(&[spare], TIMEOUT);
        scenario.mesh.released(&production, &scenario.key, "quorum")?;
        report.say("all nodes of the mesh still release keys");
        Ok(())
    },
};

const STOLEN: Step<HalfAYear> = Step {
    name: "stolen",
    title: "Eve's key is stolen and revokes the machine; her colleagues end her rights and repair the damage",
    run: |scenario, report| {
        let production = scenario.nodes(&THREE_NODES);
        scenario.together(&["eve"], &["instance", "revoke", INSTANCE, "--reason", "for fun"])?;
        scenario.mesh.net.wait_equal(&production, EQUAL)?;
        say_refused(report, "after the theft", &scenario.mesh.refused(&production, &scenario.key, "quorum")?);
        scenario.end_rights(&["ann", "bob"], "eve")?;
        scenario.together(&["ann", "bob"], &["revocation", "lift", "--by", "eve"])?;
        let thief = scenario.mesh.net.cli_as("eve").with(["--tenant", &scenario.mesh.tenant()?.id]);
        let refused = thief.run(["instance", "revoke", INSTANCE, "--reason", "again"])?;
        promised!(!refused.succeeded(), "a removed admin revoked a machine");
        scenario.mesh.net.wait_equal(&production, EQUAL)?;
        scenario.mesh.released(&production, &scenario.key, "quorum")?;
        scenario.back_up()?;
        Ok(())
    },
};

const COLLEAGUES: Step<HalfAYear> = Step {
    name: "colleagues",
    title: "An operator leaves and another one arrives; so does an admin",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        for name in ["oona", "amy"] {
            net.new_person(name)?;
        }
        let [oona, amy] = ["oona", "amy"].map(|name| format!("{name}={}", net.key_of(name).display()));
        scenario.end_rights(&["olga", "omar"], "otto")?;
        scenario.together(&["olga", "omar"], &["admin", "add", &oona, "--mesh"])?;
        scenario.together(&["ann", "bob"], &["admin", "add", &amy])?;
        net.wait_equal(&scenario.nodes(&THREE_NODES), EQUAL)?;
        report.say("operators: olga, omar and oona; admins: ann, bob and amy");
        Ok(())
    },
};

const AUDITED: Step<HalfAYear> = Step {
    name: "audited",
    title: "An auditor who knows one node asks who got keys, and who could have read one",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.new_person("ivo")?;
        let ivo = format!("ivo={}", net.key_of("ivo").display());
        scenario.together(&["ann", "bob"], &["role", "grant", &ivo, "auditor"])?;
        let production = scenario.nodes(&THREE_NODES);
        net.wait_equal(&production, EQUAL)?;
        let auditor = scenario.auditor(production[0])?;
        let got = auditor.json(["report", "instances", "--since", "1d"])?;
        let machines: Vec<&str> =
            got.list("/instances")?.iter().filter_map(|entry| entry["instance"].as_str()).collect();
        promised!(got.truth("/complete")?, "the report lacks something: {}", got.value);
        promised!(machines.len() == 1 && machines[0].ends_with(INSTANCE), "these machines got keys: {machines:?}");
        let could = auditor.json(["report", "access", &scenario.key, "--since", "1d", "--until", "1s"])?;
        let could_read = could.list("/access")?.len();
        promised!(could_read == 1, "one machine could read the key, not {could_read}: {}", could.value);
        net.kill(&production[2..]);
        let partly = auditor.json(["report", "instances", "--since", "1d"])?;
        let notes = partly.list("/notes")?.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("; ");
        promised!(!partly.truth("/complete")? && notes.contains("n3"), "n3 does not answer: {}", partly.value);
        report.say(format!("without n3: {notes}"));
        net.start(&production[2..])?;
        net.wait_connected(&production, TIMEOUT)?;
        Ok(())
    },
};

const REPLACED: Step<HalfAYear> = Step {
    name: "replaced",
    title: "A founder and a later operator replace all nodes; known and new machines get their keys",
    run: |scenario, report| {
        let operators = ["oona", "olga"];
        for place in LATER {
            let index = scenario.mesh.net.join(place, operators[0])?;
            let invite = text(&scenario.mesh.net.nodes[index].dir.join("invite.json"));
            scenario.together(&operators[1..], &["node", "admit", &invite])?;
        }
        let (before, after) = (scenario.nodes(&THREE_NODES), scenario.nodes(&LATER));
        let all = [before.clone(), after.clone()].concat();
        scenario.mesh.net.wait_connected(&all, TIMEOUT)?;
        let admins = ["ann", "amy"];
        for place in LATER {
            scenario.together(&admins, &["tenant", "place", place.name])?;
        }
        scenario.mesh.net.wait_equal(&all, EQUAL)?;
        scenario.together(&admins, &["root", "reshare", "--to", "2 of m1 m2 m3"])?;
        scenario.mesh.net.wait_epoch(scenario.mesh.tenant()?, &all, 1, None, TIMEOUT)?;
        for place in THREE_NODES {
            scenario.together(&admins, &["tenant", "displace", place.name])?;
        }
        for place in THREE_NODES {
            scenario.together(&operators, &["node", "remove", place.name])?;
        }
        scenario.mesh.net.wait_equal(&after, EQUAL)?;
        scenario.mesh.net.stop(&before, TIMEOUT);
        scenario.mesh.released(&after, &scenario.key, "quorum")?;
        let late = scenario.mesh.launch("web-2", "i-0bbbbbbbbbbbbbbb2")?;
        late.enrol()?;
        scenario.mesh.net.wait_equal(&after, EQUAL)?;
        late.get(&scenario.mesh.net, &after, &scenario.key, "quorum", 60)?.done()?;
        report.say("the first three nodes are gone, and web-2 enrolled without them");
        Ok(())
    },
};

const APPROVED: Step<HalfAYear> = Step {
    name: "approved",
    title: "A policy now requires an approval; the machine waits until Ian approves one opening",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.new_person("ian")?;
        let ian = format!("ian={}", net.key_of("ian").display());
        let file = scenario.file("approvals.cedar");
        fs::write(&file, POLICY).map_err(TestnetError::io("write", &file))?;
        let admins = ["ann", "amy"];
        scenario.together(&admins, &["role", "grant", &ian, "approver"])?;
        scenario.together(&admins, &["policy", "set", "payments", "--file", &text(&file), "--yes"])?;
        let nodes = scenario.nodes(&LATER);
        net.wait_equal(&nodes, EQUAL)?;
        scenario.get_approved(&nodes, report)
    },
};

const LOST: Step<HalfAYear> = Step {
    name: "lost",
    title: "All nodes are lost; a founder and a later operator continue the mesh on new ones from the last backup",
    run: |scenario, report| {
        let backup = scenario.back_up()?;
        scenario.mesh.net.kill(&scenario.nodes(&LATER));
        let holder = scenario.file("safe.holder-key");
        for place in RESTORED {
            scenario.mesh.net.restore(place, &backup, &holder)?;
        }
        let invites = scenario.invites(&RESTORED);
        for person in ["oona", "omar", "ann", "amy"] {
            let line = ["backup".to_owned(), "activate".to_owned()].into_iter().chain(invites.clone());
            scenario.mesh.net.cli_as(person).json(line)?;
        }
        let new = scenario.nodes(&RESTORED);
        scenario.mesh.net.wait_connected(&new, TIMEOUT)?;
        scenario.mesh.net.wait_equal(&new, EQUAL)?;
        for person in ["olga", "omar", "oona", "ann", "bob", "amy"] {
            scenario.mesh.net.cli_as(person).json(["backup", "resubmit"])?;
        }
        report.say("the tenant has its keys, but no custodian of its root");
        Ok(())
    },
};

const RECOVERED: Step<HalfAYear> = Step {
    name: "recovered",
    title: "Two recovery holders give the root to the new nodes, and the machine gets its key again",
    run: |scenario, report| {
        let request = scenario.file("recover.request");
        let file = text(&request);
        let net = &scenario.mesh.net;
        let cli = net.cli_as("ann").with(["--tenant", &scenario.mesh.tenant()?.id]);
        net.wait("the recovery of the root", TIMEOUT, || {
            let begun = cli.run(["root", "recover", "--to", "2 of r1 r2 r3", "--request", &file, "--wait", "15s"])?;
            if begun.succeeded() {
                net.endorse_all(&begun.printed(), &["amy"])?;
            }
            if !request.exists() {
                return Ok(Err(begun.stderr));
            }
            let answers = scenario.answers(&file)?;
            let line = ["root", "recover", &answers[0], &answers[1], "--request", &file, "--wait", "15s"];
            let ended = cli.run(line)?;
            Ok(if ended.printed().value["recovered"] == true { Ok(()) } else { Err(ended.stderr) })
        })?;
        // The machine remembers the voters before the restore.
        let roster = scenario.mesh.instance()?.identity.with_file_name("agent.roster");
        fs::remove_file(&roster).map_err(TestnetError::io("remove", &roster))?;
        scenario.get_approved(&scenario.nodes(&RESTORED), report)
    },
};
