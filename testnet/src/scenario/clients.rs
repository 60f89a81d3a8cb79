//! Clients of other products: each uses its keys through two gateways, also while nodes fail. Its uses are on record, no node
//! ever has its secrets, and a revocation ends its access.

mod failures;
mod storage;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_wire::ids::PrincipalId;
use serde_json::Value;

use self::failures::{MISSING, OWN_KEYS, RESTORED, UNKNOWN, WRONG_CLOCK};
use self::storage::{BUSY, DELETED};
use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::binaries;
use crate::clients::{self, CLUSTER_CLIENT, ClientSite};
use crate::error::{TestnetError, promised};
use crate::protocols::{ProtocolClient, RequestError};
use crate::report::Step;
use crate::search::{self, Needle};
use crate::testnet::{CaseSelection, Testnet, parsed};
use crate::topology::{Place, THREE_CLOUDS};

/// The time for which clients send requests before and after a node is killed.
const LOAD: Duration = Duration::from_secs(1);
/// The node in the gateways' zone that is killed.
const NEAREST: &str = "aws-1";
const THRESHOLD: usize = 3;
/// Gateways end some requests after less than three seconds, before their clients do.
const LATE: Duration = Duration::from_secs(2);

/// State that the steps share.
#[derive(Debug)]
pub struct Clients {
    mesh: ScenarioMesh,
    site: Option<ClientSite>,
    /// The secrets in all requests and responses so far.
    secrets: Vec<Needle>,
}

impl ScenarioSteps for Clients {
    const NAME: &'static str = "clients";
    const ABOUT: &'static str = "clients of Kubernetes KMS, KMIP, Vault, Tang and AWS XKS use keys that no node ever has, until they are revoked";
    const PLACES: &'static [Place] = &THREE_CLOUDS;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("faketime", "faketime")];
    const STEPS: &'static [Step<Self>] = &[
        GATEWAYS,
        USED,
        AUDITED,
        BUSY,
        DELETED,
        OWN_KEYS,
        UNKNOWN,
        MISSING,
        RESTORED,
        WRONG_CLOCK,
        KILLED,
        PARTITIONED,
        PROGRAMS,
        NEVER_HELD,
        REVOKED,
    ];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), site: None, secrets: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Clients {
    fn site(&self) -> Result<&ClientSite, TestnetError> {
        self.site.as_ref().ok_or_else(|| TestnetError::Unexpected("the gateways are not started yet".into()))
    }

    fn clients(&self) -> Result<Vec<Box<dyn ProtocolClient>>, TestnetError> {
        self.site()?.settings.clients()
    }

    /// Uses a key of each client.
    fn use_keys(&mut self) -> Result<(), TestnetError> {
        for client in self.clients()? {
            self.secrets.extend(use_key(client.as_ref(), self.mesh.net.extent)?);
        }
        Ok(())
    }

    /// Lets all clients use keys until `act` returns. Returns the number of uses.
    fn while_in_use(&mut self, act: impl FnOnce(&Testnet)) -> Result<usize, TestnetError> {
        let (clients, extent, ended) = (self.clients()?, self.mesh.net.extent, AtomicBool::new(false));
        let use_keys = |client: &dyn ProtocolClient| -> Result<Vec<Vec<Needle>>, TestnetError> {
            let mut secrets = Vec::new();
            while !ended.load(Ordering::SeqCst) {
                secrets.push(use_key(client, extent)?);
            }
            Ok(secrets)
        };
        let used: Vec<Result<Vec<Vec<Needle>>, TestnetError>> = thread::scope(|scope| {
            let threads: Vec<_> = clients.iter().map(|client| scope.spawn(move || use_keys(client.as_ref()))).collect();
            act(&self.mesh.net);
            ended.store(true, Ordering::SeqCst);
            let panicked = |_| Err(TestnetError::Unexpected("the thread of a client panicked".into()));
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
        });
        let mut uses = 0;
        for secrets in used {
            let secrets = secrets?;
            uses += secrets.len();
            // One use is enough for the search.
            self.secrets.extend(secrets.into_iter().next_back().unwrap_or_default());
        }
        Ok(uses)
    }

    /// Returns the records about a client, from all nodes.
    fn records(&self, client: &str) -> Result<Vec<Value>, TestnetError> {
        Ok(self.mesh.run_as_admin(&["audit", "--client", client])?.list("/records")?.to_vec())
    }
}

/// Uses a key of a client.
///
/// Tests run on busy machines, where a request can reach its time limit. So they repeat such a request once or
/// twice. Refusals and other failures count everywhere.
fn use_key(client: &dyn ProtocolClient, extent: CaseSelection) -> Result<Vec<Needle>, TestnetError> {
    let mut repeats = if extent == CaseSelection::Sample { 2 } else { 0 };
    loop {
        let started = Instant::now();
        match client.use_key() {
            Err(RequestError::Failed(_)) if repeats > 0 && started.elapsed() >= LATE => repeats -= 1,
            used => return used.map_err(|error| TestnetError::Unexpected(format!("{}: {error}", client.name()))),
        }
    }
}

const GATEWAYS: Step<Clients> = Step {
    name: "gateways",
    title: "Two machines run gateways, and an admin registers a client of each protocol",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["admin"])?;
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        net.create_root(tenant, &THREE_CLOUDS.map(|place| place.name), THRESHOLD)?;
        net.set_up_releases(tenant)?;
        let site = ClientSite::start(net, tenant)?;
        site.wait_answering(net)?;
        report.say(scenario.mesh.text_as_admin(&["client", "list"])?);
        scenario.site = Some(site);
        Ok(())
    },
};

const USED: Step<Clients> = Step {
    name: "used",
    title: "Each client uses a key, and both gateways serve the same keys",
    run: |scenario, report| {
        for client in scenario.clients()? {
            let secrets = use_key(client.as_ref(), scenario.mesh.net.extent)?;
            let names: BTreeSet<&str> = secrets.iter().filter_map(|secret| secret.name.split(',').next()).collect();
            report.say(format!("{:<13} {}", client.name(), names.into_iter().collect::<Vec<_>>().join(", ")));
            scenario.secrets.extend(secrets);
        }
        Ok(())
    },
};

const AUDITED: Step<Clients> = Step {
    name: "audited",
    title: "Each use is on record at the custodians that contributed to it",
    run: |scenario, report| {
        let machines: Vec<&str> =
            scenario.site()?.gateways.iter().map(|gateway| gateway.instance.subject.as_str()).collect();
        for client in scenario.clients()? {
            let name = client.name();
            let records = scenario.records(name)?;
            let allowed: Vec<&Value> = records.iter().filter(|record| record["outcome"] == "allowed").collect();
            promised!(allowed.len() >= THRESHOLD, "{name}: {} custodians recorded its uses", allowed.len());
            let is_known = |record: &&&Value| record["instance"].as_str().is_some_and(|one| machines.contains(&one));
            let stranger = allowed.iter().find(|record| !is_known(record));
            promised!(stranger.is_none(), "{name}: a record names no gateway: {stranger:?}");
            let tasks: BTreeSet<&str> = allowed.iter().filter_map(|record| record["task"].as_str()).collect();
            let tasks: Vec<&str> = tasks.into_iter().collect();
            report.say(format!("{name:<13} {} records: {}", allowed.len(), tasks.join(", ")));
            report.note(name, allowed.len());
        }
        Ok(())
    },
};

const KILLED: Step<Clients> = Step {
    name: "killed",
    title: "The nearest node is killed while clients use their keys, and none of them notices",
    run: |scenario, report| {
        let nearest = scenario.mesh.net.at(NEAREST);
        let uses = scenario.while_in_use(|net| {
            thread::sleep(LOAD);
            net.kill(&[nearest]);
            thread::sleep(LOAD);
        })?;
        report.say(format!("{uses} uses, all successful"));
        report.note("uses", uses);
        let net = &scenario.mesh.net;
        net.start(&[nearest])?;
        net.wait_connected(&net.all(), EQUAL)?;
        Ok(())
    },
};

const PARTITIONED: Step<Clients> = Step {
    name: "partitioned",
    title: "A zone is partitioned, and the clients continue",
    run: |scenario, report| {
        if scenario.mesh.net.extent == CaseSelection::Sample {
            return Ok(());
        }
        let azure = scenario.mesh.net.at("azure-1");
        let others = scenario.mesh.net.others(azure);
        scenario.mesh.net.cut(&[&others, &[azure]])?;
        scenario.use_keys()?;
        let net = &scenario.mesh.net;
        net.cut(&[&net.all()])?;
        net.wait_connected(&net.all(), EQUAL)?;
        report.say("each client used a key without azure-1");
        Ok(())
    },
};

const PROGRAMS: Step<Clients> = Step {
    name: "programs",
    title: "Real clients of each protocol, such as PyKMIP, sops and clevis, use their keys",
    run: |scenario, report| {
        // Installing them takes minutes.
        if scenario.mesh.net.extent == CaseSelection::Sample {
            return Ok(());
        }
        let settings = scenario.mesh.net.dir.join(clients::FILE);
        scenario.site()?.settings.write(&settings)?;
        let run = binaries::workspace().join("testnet/clients/run.sh");
        let output = Command::new(&run).arg(&settings).output().map_err(TestnetError::io("run", &run))?;
        let results = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        promised!(output.status.success(), "not all real clients work:\n{results}{errors}");
        results.lines().for_each(|line| report.say(line));
        Ok(())
    },
};

const NEVER_HELD: Step<Clients> = Step {
    name: "never-held",
    title: "None of the keys, values and credentials is in any node's memory or on its disk",
    run: |scenario, report| {
        let gateway: PrincipalId = parsed(&scenario.site()?.gateways[0].instance.agent_id)?;
        let mut needles = scenario.secrets.clone();
        let canary = needles.len();
        needles.push(Needle::new("the gateway's id", *gateway.as_bytes()));
        for node in &scenario.mesh.net.nodes {
            let name = node.place.name;
            let (sightings, bytes) = search::files(&node.dir, &needles)?;
            let (canaries, secrets): (Vec<_>, Vec<_>) =
                sightings.into_iter().partition(|sighting| sighting.needle == needles[canary].name);
            promised!(secrets.is_empty(), "the disk of {name} contains {secrets:?}");
            promised!(!canaries.is_empty(), "the search of {name}'s disk did not even find the gateway's id");
            let Some(pid) = node.pid() else { continue };
            let memory = match search::memory(pid, &needles) {
                Err(TestnetError::Io { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
                    report.say(format!("{name:<8} {} KiB of disk; only root can search its memory", bytes >> 10));
                    continue;
                }
                searched => searched?,
            };
            let found = needles.iter().zip(&memory.found[..canary]).filter(|(_, times)| **times > 0);
            let held: Vec<&str> = found.map(|(needle, _)| needle.name.as_str()).collect();
            promised!(held.is_empty(), "the memory of {name} contains {held:?}");
            promised!(memory.found[canary] > 0, "the search of {name}'s memory did not even find the gateway's id");
            let (disk, memory) = (bytes >> 10, memory.bytes >> 20);
            report.say(format!("{name:<8} {disk} KiB of disk and {memory} MiB of memory searched"));
        }
        report.note("secrets", canary);
        Ok(())
    },
};

const REVOKED: Step<Clients> = Step {
    name: "revoked",
    title: "An admin revokes the clients, and no request succeeds any more",
    run: |scenario, report| {
        let listed = scenario.mesh.run_as_admin(&["client", "list"])?;
        for client in scenario.clients()? {
            let name = client.name();
            let entry = listed.list("/clients")?.iter().find(|entry| entry["client"] == name);
            let keyring = entry.and_then(|entry| entry["keyring_path"].as_str()).unwrap_or_default();
            let revoked = scenario.mesh.run_as_admin(&["client", "revoke", keyring, name])?;
            promised!(revoked.truth("/effective")?, "{name}: too few custodians know the revocation");
            let mut refusal = String::new();
            // A request can reach its time limit, but it never succeeds. Vault's API has none.
            scenario.mesh.net.wait(&format!("a refusal of {name}"), EQUAL, || match client.use_key() {
                Ok(_) => Err(TestnetError::Unexpected(format!("{name} still uses its key"))),
                Err(RequestError::Refused(said)) => {
                    refusal = said;
                    Ok(Ok(()))
                }
                Err(RequestError::Failed(error)) if entry.is_some_and(|entry| entry["protocol"] == "vault") => {
                    Err(error)
                }
                Err(RequestError::Failed(error)) => Ok(Err(error.to_string())),
            })?;
            report.say(format!("{name:<13} {refusal}"));
        }
        Ok(())
    },
};
