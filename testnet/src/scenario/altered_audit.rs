//! An audit log is altered in five ways, and each is detected. `keymesh audit verify` detects a broken chain. The other
//! nodes detect a log with a new end or a new chain, because they know what it contained before.

use std::fs;
use std::path::PathBuf;

use keymesh_server::disk::AuditLog;
use keymesh_server::disk::audit_log::{Options, Record, Records, log_id};
use keymesh_wire::api::PeerStatus;
use keymesh_wire::audit::{AuditKind, AuditRecord};
use keymesh_wire::codec;
use serde_json::Value;

use super::ScenarioSteps;
use super::lost_audit::{wait_copied, wait_copied_until};
use super::scenario_mesh::ScenarioMesh;
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};

/// The node whose log is altered.
const ALTERED: &str = "n2";
/// The number of bytes that a record adds to its content.
const FRAME: usize = 44;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct AlteredAudit {
    mesh: ScenarioMesh,
    key: String,
    /// The number of the last record that the other nodes have seen.
    seen: u64,
}

impl ScenarioSteps for AlteredAudit {
    const NAME: &'static str = "altered-audit";
    const ABOUT: &'static str =
        "an audit log is altered in five ways; `audit verify` or other nodes detect each of them";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[MESH, CHANGED, REMOVED, REORDERED, CUT, REWRITTEN];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: String::new(), seen: 0 }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl AlteredAudit {
    fn altered(&self) -> usize {
        self.mesh.net.at(ALTERED)
    }

    fn folder(&self) -> PathBuf {
        self.mesh.net.nodes[self.altered()].data().join("audit")
    }

    fn log_id(&self) -> Result<[u8; 32], TestnetError> {
        let net = &self.mesh.net;
        let ids = net.mesh.zip(net.nodes[self.altered()].id);
        let (mesh, node) = ids.ok_or_else(|| TestnetError::Unexpected("the mesh is not founded yet".to_owned()))?;
        Ok(log_id(&mesh, &node))
    }

    fn records(&self) -> Result<Vec<Record>, TestnetError> {
        Records::open(&self.folder(), self.log_id()?, None).and_then(Iterator::collect).map_err(unexpected)
    }

    /// Lets the node release a few keys, and stops it after the others have copies of the records and have seen the end
    /// of its log.
    fn stop_with_releases(&mut self) -> Result<(), TestnetError> {
        let (net, altered) = (&self.mesh.net, self.altered());
        let mut last = 0;
        for _ in 0..4 {
            let got = self.mesh.released(&[altered], &self.key, "leased")?;
            last = got["audit"][0]["sequence"].as_u64().unwrap_or_default();
        }
        wait_copied_until(net, altered, last)?;
        let seen = net.status(altered)?.audit_sequence;
        // Nodes know the difference between their clocks from the first message on a new connection, which also has the
        // end of the log.
        net.cut(&[&net.others(altered)])?;
        self.wait_for_peers("the loss of all connections", |peer| !peer.reachable)?;
        net.cut(&[&net.all()])?;
        self.wait_for_peers("new connections", |peer| peer.reachable && peer.clock_difference_ms.is_some())?;
        net.stop(&[altered], TIMEOUT);
        self.seen = seen;
        Ok(())
    }

    /// Waits until all other nodes see the node like this.
    fn wait_for_peers(&self, what: &str, expected: impl Fn(&PeerStatus) -> bool) -> Result<(), TestnetError> {
        let (net, altered) = (&self.mesh.net, self.altered());
        net.wait(what, TIMEOUT, || {
            for other in net.others(altered) {
                let peers = net.status(other)?.peers;
                if !peers.iter().any(|peer| Some(peer.node) == net.nodes[altered].id && expected(peer)) {
                    return Ok(Err(format!("{} sees {peers:?}", net.nodes[other].place.name)));
                }
            }
            Ok(Ok(()))
        })?;
        Ok(())
    }

    /// Changes the bytes of the log, verifies it, and restores it. Returns the reported damage.
    fn verified_with(&self, change: impl FnOnce(&[u8], &[Record]) -> Vec<u8>) -> Result<Value, TestnetError> {
        let file = self.folder().join("0001.log");
        let whole = fs::read(&file).map_err(TestnetError::io("read", &file))?;
        let write = |bytes: &[u8]| fs::write(&file, bytes).map_err(TestnetError::io("write", &file));
        write(&change(&whole, &self.records()?))?;
        let said = self.verify()?;
        write(&whole)?;
        promised!(self.verify()?["verified"] == true, "the restored log does not verify");
        promised!(said["verified"] == false, "an altered log verifies: {said}");
        Ok(said["damage"].clone())
    }

    fn verify(&self) -> Result<Value, TestnetError> {
        let dir = &self.mesh.net.nodes[self.altered()].dir;
        let ran = self.mesh.net.cli().run(["audit".as_ref(), "verify".as_ref(), "--dir".as_ref(), dir.as_os_str()])?;
        Ok(ran.printed().value)
    }

    /// Replaces the log by a new one with these contents, and removes the file with the progress of its copies. The new
    /// log verifies, because anyone who can write the files can do this.
    fn rewrite(&self, contents: Vec<Vec<u8>>) -> Result<(), TestnetError> {
        let (folder, id) = (self.folder(), self.log_id()?);
        for entry in fs::read_dir(&folder).map_err(TestnetError::io("list", &folder))? {
            let path = entry.map_err(TestnetError::io("list", &folder))?.path();
            let is_replaced = |extension| ["log", "index", "json"].iter().any(|replaced| extension == *replaced);
            if path.extension().is_some_and(is_replaced) {
                fs::remove_file(&path).map_err(TestnetError::io("remove", &path))?;
            }
        }
        let log = AuditLog::open(&folder, &Options::new(id)).map_err(unexpected)?;
        for content in contents {
            log.append_blocking(content).map_err(unexpected)?;
        }
        drop(log);
        promised!(self.verify()?["verified"] == true, "the new log does not verify on its own");
        Ok(())
    }

    /// Starts the node and waits until another node warns about its log.
    fn expect_warning(&self, what: &str, report: &mut Observed) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        net.start(&[self.altered()])?;
        let mut warning = String::new();
        net.wait("a warning by another node", TIMEOUT, || {
            for peer in net.others(self.altered()) {
                let warnings = net.status(peer)?.warnings;
                if let Some(found) = warnings.into_iter().find(|warning| warning.contains(what)) {
                    warning = format!("{}: {found}", net.nodes[peer].place.name);
                    return Ok(Ok(()));
                }
            }
            Ok(Err("no warning".to_owned()))
        })?;
        report.say(warning);
        Ok(())
    }
}

fn unexpected(error: impl std::fmt::Display) -> TestnetError {
    TestnetError::Unexpected(error.to_string())
}

/// Returns the position of a record in the file.
fn place(record: &Record) -> std::ops::Range<usize> {
    let begin = usize::try_from(record.offset).unwrap_or_default();
    begin..begin + FRAME + record.payload.len()
}

const MESH: Step<AlteredAudit> = Step {
    name: "mesh",
    title: "Three nodes, an instance that gets its key from n2, and copies of all records of n2",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        (_, scenario.key) = scenario.mesh.keyring("disks", Some(60))?;
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        scenario.mesh.released(&[scenario.altered()], &scenario.key, "leased")?;
        wait_copied(&scenario.mesh.net, scenario.altered())?;
        scenario.stop_with_releases()?;
        report.say(format!("{ALTERED} is stopped with {} records", scenario.records()?.len()));
        Ok(())
    },
};

const CHANGED: Step<AlteredAudit> = Step {
    name: "changed",
    title: "A record is changed: the verification names it",
    run: |scenario, report| {
        let damage = scenario.verified_with(|whole, records| {
            let mut bytes = whole.to_vec();
            bytes[place(&records[3]).end - 1] ^= 1;
            bytes
        })?;
        promised!(damage["sequence"] == 4, "record 4 was changed: {damage}");
        report.say(damage.to_string());
        Ok(())
    },
};

const REMOVED: Step<AlteredAudit> = Step {
    name: "removed",
    title: "A record is removed and the others move up: the verification names the position",
    run: |scenario, report| {
        let damage = scenario.verified_with(|whole, records| {
            let place = place(&records[3]);
            [&whole[..place.start], &whole[place.end..]].concat()
        })?;
        promised!(damage["sequence"] == 4, "record 4 was removed: {damage}");
        report.say(damage.to_string());
        Ok(())
    },
};

const REORDERED: Step<AlteredAudit> = Step {
    name: "reordered",
    title: "Two records are swapped: the verification names the first of them",
    run: |scenario, report| {
        let damage = scenario.verified_with(|whole, records| {
            let (first, second) = (place(&records[3]), place(&records[4]));
            let swapped = [&whole[second.clone()], &whole[first.clone()]].concat();
            [&whole[..first.start], &swapped, &whole[second.end..]].concat()
        })?;
        promised!(damage["sequence"] == 4, "records 4 and 5 were swapped: {damage}");
        report.say(damage.to_string());
        Ok(())
    },
};

const CUT: Step<AlteredAudit> = Step {
    name: "cut",
    title: "The end is removed: the verification detects it, or, for a log rewritten to end there, the other nodes",
    run: |scenario, report| {
        let damage =
            scenario.verified_with(|whole, records| whole[..place(&records[records.len() - 3]).start].to_vec())?;
        let text = damage["what"].as_str().unwrap_or_default();
        promised!(text.contains("missing"), "three records are missing at the end: {damage}");
        report.say(damage.to_string());
        let mut records = scenario.records()?;
        records.retain(|record| record.seq + 3 <= scenario.seen);
        scenario.rewrite(records.into_iter().map(|record| record.payload).collect())?;
        scenario.expect_warning("records were lost or removed", report)
    },
};

const REWRITTEN: Step<AlteredAudit> = Step {
    name: "rewritten",
    title: "The whole log is rewritten without one release: the other nodes detect it and still show the release",
    run: |scenario, report| {
        scenario.stop_with_releases()?;
        let records = scenario.records()?;
        // Replace a release by another record, so that the log keeps its length.
        let is_release = |record: &Record| {
            let decoded = codec::decode::<AuditRecord>(&record.payload, AuditRecord::LIMIT);
            decoded.is_ok_and(|decoded| decoded.kind == AuditKind::Release)
        };
        let place = records[..records.len() - 1].iter().rposition(is_release);
        let place = place.ok_or_else(|| unexpected("the log contains no release"))?;
        let removed = records[place].seq;
        let mut contents: Vec<Vec<u8>> = records.into_iter().map(|record| record.payload).collect();
        contents[place] = contents[0].clone();
        scenario.rewrite(contents)?;
        scenario.expect_warning("was altered", report)?;
        let shown = scenario.mesh.run_as_admin(&["audit", "--kind", "release"])?;
        let mut of_node = shown.list("/records")?.iter().filter(|record| record["node_name"] == ALTERED);
        let copy = of_node.find(|record| record["sequence"] == removed && record["copied_on"].is_array());
        promised!(copy.is_some(), "the removed release {removed} is not shown from its copy");
        report.say(format!(
            "the removed record {removed} is shown from its copy on {}",
            copy.unwrap_or(&Value::Null)["copied_on"]
        ));
        Ok(())
    },
};
