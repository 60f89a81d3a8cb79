//! Clones: the events on a machine's disks from the table in `docs/reference/instances.md`, row by row, and the
//! machines that then get the key.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::instance::Instance;
use crate::report::{Observed, Step};
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Tool;
use crate::topology::{Place, THREE_NODES};

/// State that the steps share.
#[derive(Debug)]
pub struct Copies {
    mesh: ScenarioMesh,
    /// A key of a leased keyring and one of a quorum keyring.
    keys: [String; 2],
    /// The number of machines so far.
    machines: u8,
}

impl ScenarioSteps for Copies {
    const NAME: &'static str = "copies";
    const ABOUT: &'static str = "machines restart, fail over, and are cloned or rolled back; the right ones get keys";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("cryptsetup", "cryptsetup-bin")];
    const STEPS: &'static [Step<Self>] = &[
        MESH,
        RESTART,
        CRASH,
        OTHER_HOST,
        FAILOVER,
        AT_ONCE,
        TWO_VOLUMES,
        OLDER_AGENT,
        REBOOTED_NODE,
        COPIED_DISK,
        COPIED_QUORUM,
        LIVE_COPY,
        SNAPSHOT_OPENED,
        HEADER_RESTORED,
        OTHER_VOLUME,
        ROLLED_BACK,
        ANNOUNCED,
        ACCEPTED,
        REJECTED,
        BAKED_IN,
        OTHER_MACHINES,
    ];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), keys: Default::default(), machines: 0 }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

/// An enrolled machine.
struct Machine {
    instance: Instance,
    disk: Disk,
}

/// The content of a machine's disk: the agent's key with its receipts, and an encrypted volume.
struct Disk {
    identity: PathBuf,
    volume: PathBuf,
}

impl Machine {
    /// Copies the whole disk in its current state, for another machine or to restore it later.
    fn copy(&self) -> Result<Disk, TestnetError> {
        let copies = fs::read_dir(&self.instance.dir).map_or(0, Iterator::count);
        let folder = self.instance.dir.join(format!("copy-{copies}"));
        let copied = Disk { identity: folder.join("agent.key"), volume: folder.join("disk.img") };
        let (from, to) = (receipts(&self.disk.identity), receipts(&copied.identity));
        fs::create_dir_all(&to).map_err(TestnetError::io("make", &to))?;
        for file in fs::read_dir(&from).into_iter().flatten().flatten() {
            fs::copy(file.path(), to.join(file.file_name())).map_err(TestnetError::io("copy", &file.path()))?;
        }
        for (from, to) in [(&self.disk.identity, &copied.identity), (&self.disk.volume, &copied.volume)] {
            fs::copy(from, to).map_err(TestnetError::io("copy", from))?;
        }
        Ok(copied)
    }

    /// Creates a snapshot of the volume only, which the machine can open next to the volume.
    fn snapshot(&self) -> Result<Disk, TestnetError> {
        Ok(Disk { identity: self.disk.identity.clone(), volume: self.copy()?.volume })
    }
}

/// Returns the directory in which the agent keeps its latest receipts.
fn receipts(identity: &Path) -> PathBuf {
    identity.with_extension("receipts")
}

impl Copies {
    /// Creates a machine whose volume opens with the key of this class.
    fn machine(&mut self, class: &str) -> Result<Machine, TestnetError> {
        self.machines += 1;
        // Instances need names with a static lifetime.
        let name = format!("m{}", self.machines).leak();
        let id = format!("i-0aaaaaaaaaaaaaa{:02}", self.machines).leak();
        let instance = self.mesh.launch(name, id)?;
        instance.enrol()?;
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL)?;
        let disk = Disk { identity: instance.identity.clone(), volume: instance.dir.join("disk.img") };
        self.format(&instance.agent(), &disk.volume, class)?;
        Ok(Machine { instance, disk })
    }

    /// Creates a machine whose volume's header names only this node. Otherwise, the agent could use a faster one, which
    /// may not know the machine's last receipt yet.
    fn machine_with_header(&mut self, node: usize) -> Result<Machine, TestnetError> {
        let mut machine = self.machine("leased")?;
        machine.disk.volume = machine.instance.dir.join("one-node.img");
        let agent = machine.instance.agent_at(&self.mesh.net, &[node], 60);
        self.format(&agent, &machine.disk.volume, "leased")?;
        Ok(machine)
    }

    /// Creates a volume that opens with the key of this class.
    fn format(&self, agent: &Tool, disk: &Path, class: &str) -> Result<(), TestnetError> {
        let (key, file) = (&self.keys[usize::from(class == "quorum")], disk.display().to_string());
        let line = ["volume", "format", "--file", &file, "--key", key, "--class", class, "--size", "32M"];
        agent.json(line).map(drop)
    }

    /// Opens a disk on a machine with the key from these nodes. Returns the agent's error if the key is refused, which
    /// ends the agent's retries.
    fn opens(&self, machine: &Machine, disk: &Disk, nodes: &[usize]) -> Result<Result<(), String>, TestnetError> {
        let agent = machine.instance.agent_at(&self.mesh.net, nodes, 60);
        let agent = agent.with(["--identity".as_ref(), disk.identity.as_os_str()]);
        let answer = agent.run([
            "volume".as_ref(),
            "unlock".as_ref(),
            "--test".as_ref(),
            "--file".as_ref(),
            disk.volume.as_os_str(),
        ])?;
        let said = answer.printed().value;
        Ok(if answer.succeeded() { Ok(()) } else { Err(said["error"].as_str().unwrap_or_default().to_owned()) })
    }

    fn must_open(&self, machine: &Machine, disk: &Disk, nodes: &[usize]) -> Result<(), TestnetError> {
        let opened = self.opens(machine, disk, nodes)?;
        promised!(opened.is_ok(), "{} does not open: {opened:?}", disk.volume.display());
        Ok(())
    }

    /// Waits until neither disk opens.
    fn both_are_withheld(
        &self,
        machine: &Machine,
        disks: [&Disk; 2],
        report: &mut Observed,
    ) -> Result<(), TestnetError> {
        let all = self.mesh.net.all();
        let took = self.mesh.net.wait("the alarm", TIMEOUT, || {
            Ok(if self.state(machine)?.contains("two machines") { Ok(()) } else { Err("no alarm yet".to_owned()) })
        })?;
        self.mesh.net.wait_equal(&all, EQUAL)?;
        for disk in disks {
            let opened = self.opens(machine, disk, &all)?;
            promised!(opened.is_err(), "{} opens, although two machines use its key", disk.volume.display());
        }
        report.say(format!("all nodes withhold the key after {:.1} s: {}", took.as_secs_f32(), self.state(machine)?));
        Ok(())
    }

    /// Returns a machine's state in `keymesh instance list`.
    fn state(&self, machine: &Machine) -> Result<String, TestnetError> {
        let listed = self.mesh.run_as_admin(&["instance", "list"])?.value;
        let entries = listed["instances"].as_array().cloned().unwrap_or_default();
        let entry = entries.into_iter().find(|entry| entry["instance"] == machine.instance.subject.as_str());
        Ok(entry.unwrap_or(Value::Null)["state"].as_str().unwrap_or_default().to_owned())
    }

    /// Accepts a machine whose keys are withheld, or which is about to be rolled back.
    fn accept(&self, machine: &Machine) -> Result<(), TestnetError> {
        let line = ["instance", "accept", &machine.instance.subject, "--yes"];
        self.mesh.net.run_endorsed(self.mesh.tenant()?, &line)?;
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL)?;
        Ok(())
    }
}

const MESH: Step<Copies> = Step {
    name: "mesh",
    title: "A tenant with a leased key, and one that two of three custodians open together",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        scenario.keys = [scenario.mesh.keyring("volumes", Some(60))?.1, scenario.mesh.keyring("vault", None)?.1];
        scenario.mesh.wait_block(1)?;
        report.say("each machine has its own disk, which also contains the agent's key");
        Ok(())
    },
};

const RESTART: Step<Copies> = Step {
    name: "restart",
    title: "A machine restarts several times",
    run: |scenario, _| {
        for class in ["leased", "quorum"] {
            let machine = scenario.machine(class)?;
            for _ in 0..3 {
                scenario.must_open(&machine, &machine.disk, &scenario.mesh.net.all())?;
            }
        }
        Ok(())
    },
};

const CRASH: Step<Copies> = Step {
    name: "crash",
    title: "It crashes after it has saved the receipt for its next request, and before it gets the key",
    run: |scenario, _| {
        let machine = scenario.machine("leased")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        // No node is reachable, so the receipt is saved but never sent.
        let nowhere = machine.instance.agent().with(["--node=127.0.0.1:1", "--wait=1"]);
        let file = machine.disk.volume.display().to_string();
        let answer = nowhere.run(["volume", "unlock", "--test", "--file", &file])?;
        promised!(!answer.succeeded() || answer.printed().value["node"].is_string(), "a key came from no node");
        scenario.must_open(&machine, &machine.disk, &[0])
    },
};

const OTHER_HOST: Step<Copies> = Step {
    name: "other-host",
    title: "It is stopped, and started on another host of the cloud",
    run: |scenario, _| {
        let mut machine = scenario.machine("leased")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        machine.instance.restart(&scenario.mesh.net, crate::metadata::wall_now())?;
        scenario.must_open(&machine, &machine.disk, &[0])
    },
};

const FAILOVER: Step<Copies> = Step {
    name: "failover",
    title: "Its node fails, and it uses the other nodes",
    run: |scenario, _| {
        let machine = scenario.machine("leased")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        scenario.mesh.net.kill(&[0]);
        scenario.must_open(&machine, &machine.disk, &[0, 1, 2])?;
        scenario.must_open(&machine, &machine.disk, &[2])?;
        scenario.mesh.net.start(&[0])?;
        scenario.mesh.net.wait_connected(&scenario.mesh.net.all(), EQUAL)?;
        scenario.must_open(&machine, &machine.disk, &[0])
    },
};

const AT_ONCE: Step<Copies> = Step {
    name: "at-once",
    title: "Two programs on it request the key at the same time",
    run: |scenario, _| {
        let machine = scenario.machine("leased")?;
        for _ in 0..3 {
            let both = std::thread::scope(|scope| {
                let asks =
                    [0, 1].map(|_| scope.spawn(|| scenario.opens(&machine, &machine.disk, &scenario.mesh.net.all())));
                asks.map(|ask| ask.join().unwrap_or_else(|_| Ok(Err("the thread panicked".to_owned()))))
            });
            for opened in both {
                let opened = opened?;
                promised!(opened.is_ok(), "{opened:?}");
            }
        }
        Ok(())
    },
};

const TWO_VOLUMES: Step<Copies> = Step {
    name: "two-volumes",
    title: "It has two volumes under the same key",
    run: |scenario, _| {
        let machine = scenario.machine("leased")?;
        let second = Disk { volume: machine.instance.dir.join("second.img"), identity: machine.disk.identity.clone() };
        scenario.format(&machine.instance.agent(), &second.volume, "leased")?;
        for disk in [&machine.disk, &second, &machine.disk, &second] {
            scenario.must_open(&machine, disk, &scenario.mesh.net.all())?;
        }
        Ok(())
    },
};

const OLDER_AGENT: Step<Copies> = Step {
    name: "older-agent",
    title: "It boots once with an older agent without receipts, as from an old kernel's boot image",
    run: |scenario, _| {
        let machine = scenario.machine("leased")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        let got = machine.instance.get(&scenario.mesh.net, &[0], &scenario.keys[0], "leased", 60)?;
        promised!(got.succeeded(), "an older agent gets no key");
        scenario.must_open(&machine, &machine.disk, &[0])
    },
};

const REBOOTED_NODE: Step<Copies> = Step {
    name: "node-restart",
    title: "A clone uses the node that served the machine before both were restarted",
    run: |scenario, report| {
        let machine = scenario.machine_with_header(1)?;
        let copy = machine.copy()?;
        scenario.must_open(&machine, &machine.disk, &[1])?;
        scenario.mesh.net.stop(&[1], TIMEOUT);
        scenario.mesh.net.start(&[1])?;
        scenario.mesh.net.wait_connected(&scenario.mesh.net.all(), EQUAL)?;
        let opened = scenario.opens(&machine, &copy, &[1])?;
        promised!(opened.is_err(), "the node forgot the machine's receipts");
        scenario.both_are_withheld(&machine, [&machine.disk, &copy], report)
    },
};

const COPIED_DISK: Step<Copies> = Step {
    name: "copied-disk",
    title: "Its disk is copied, and the clone sends the first request, to another node",
    run: |scenario, report| {
        let machine = scenario.machine("leased")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        let copy = machine.copy()?;
        let first = scenario.opens(&machine, &copy, &[1])?;
        let then = scenario.opens(&machine, &machine.disk, &[2])?;
        report.say(format!("first the clone: {first:?}; then the machine: {then:?}"));
        scenario.both_are_withheld(&machine, [&machine.disk, &copy], report)
    },
};

const COPIED_QUORUM: Step<Copies> = Step {
    name: "copied-quorum",
    title: "The same with a key of a quorum keyring: the second machine never gets it",
    run: |scenario, report| {
        let machine = scenario.machine("quorum")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        let copy = machine.copy()?;
        scenario.must_open(&machine, &machine.disk, &[1])?;
        let then = scenario.opens(&machine, &copy, &[2])?;
        promised!(then.is_err(), "the custodians released one key to two machines");
        scenario.both_are_withheld(&machine, [&machine.disk, &copy], report)
    },
};

const LIVE_COPY: Step<Copies> = Step {
    name: "live-copy",
    title: "It is cloned while it runs, including its memory, and both machines continue for a while",
    run: |scenario, report| {
        let machine = scenario.machine("leased")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        let copy = machine.copy()?;
        // Each uses a different node, until one of these nodes learns of the other machine.
        for _ in 0..2 {
            scenario.opens(&machine, &copy, &[1]).map(drop)?;
            scenario.opens(&machine, &machine.disk, &[2]).map(drop)?;
        }
        scenario.both_are_withheld(&machine, [&machine.disk, &copy], report)
    },
};

const SNAPSHOT_OPENED: Step<Copies> = Step {
    name: "snapshot-beside",
    title: "It opens an older snapshot of its volume next to the volume, to recover a file",
    run: |scenario, _| {
        for class in ["leased", "quorum"] {
            let machine = scenario.machine(class)?;
            scenario.must_open(&machine, &machine.disk, &[0])?;
            let snapshot = machine.snapshot()?;
            for disk in [&machine.disk, &snapshot, &machine.disk, &snapshot] {
                scenario.must_open(&machine, disk, &scenario.mesh.net.all())?;
            }
            promised!(scenario.state(&machine)? == "bound", "{}", scenario.state(&machine)?);
        }
        Ok(())
    },
};

const HEADER_RESTORED: Step<Copies> = Step {
    name: "header-restored",
    title: "The header of its volume is restored from a backup",
    run: |scenario, _| {
        let machine = scenario.machine("leased")?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        let (volume, backup) = (machine.disk.volume.as_os_str(), machine.instance.dir.join("header.backup"));
        let header = |action: &str| {
            let mut command = Command::new("cryptsetup");
            command.args([action, "--batch-mode", "--header-backup-file"]).arg(&backup).arg(volume);
            let output = command.output().map_err(TestnetError::io("run", Path::new("cryptsetup")))?;
            promised!(output.status.success(), "{action}: {}", String::from_utf8_lossy(&output.stderr));
            Ok::<(), TestnetError>(())
        };
        header("luksHeaderBackup")?;
        for _ in 0..3 {
            scenario.must_open(&machine, &machine.disk, &[0])?;
        }
        header("luksHeaderRestore")?;
        for node in scenario.mesh.net.all() {
            scenario.must_open(&machine, &machine.disk, &[node])?;
        }
        Ok(())
    },
};

const OTHER_VOLUME: Step<Copies> = Step {
    name: "other-volume",
    title: "The same without the agent's receipts, as with an older agent: its other volumes still open",
    run: |scenario, report| {
        let machine = scenario.machine("leased")?;
        let other = Disk { volume: machine.instance.dir.join("other.img"), identity: machine.disk.identity.clone() };
        scenario.format(&machine.instance.agent(), &other.volume, "quorum")?;
        scenario.must_open(&machine, &other, &scenario.mesh.net.all())?;
        let snapshot = machine.snapshot()?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        let lost = receipts(&machine.disk.identity);
        fs::remove_dir_all(&lost).map_err(TestnetError::io("remove", &lost))?;
        scenario.opens(&machine, &snapshot, &[0]).map(drop)?;
        scenario.both_are_withheld(&machine, [&machine.disk, &snapshot], report)?;
        for _ in 0..2 {
            scenario.must_open(&machine, &other, &scenario.mesh.net.all())?;
        }
        // Otherwise the request would continue the receipts of the other volume.
        fs::remove_dir_all(&lost).map_err(TestnetError::io("remove", &lost))?;
        let got = machine.instance.get(&scenario.mesh.net, &[0], &scenario.keys[1], "quorum", 3)?;
        promised!(!got.succeeded(), "a withheld key was released without a receipt");
        Ok(())
    },
};

const ROLLED_BACK: Step<Copies> = Step {
    name: "set-back",
    title: "Its whole disk is rolled back to an older snapshot, without an admin's acceptance",
    run: |scenario, report| {
        let machine = scenario.machine_with_header(0)?;
        let snapshot = machine.copy()?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        let opened = scenario.opens(&machine, &snapshot, &[0])?;
        promised!(opened.is_err(), "the machine got its key");
        scenario.both_are_withheld(&machine, [&machine.disk, &snapshot], report)?;
        let tool = scenario.mesh.net.cli_as("ann").with(["--tenant", &scenario.mesh.tenant()?.id]);
        let told = tool.run(["policy", "explain", &machine.instance.subject, "payments/volumes/web"])?.printed().value;
        promised!(told["decided_by"] == "held" || told.to_string().contains("instance accept"), "no advice: {told}");
        Ok(())
    },
};

const ANNOUNCED: Step<Copies> = Step {
    name: "announced",
    title: "The same, after an admin has accepted the machine",
    run: |scenario, _| {
        let machine = scenario.machine("leased")?;
        let snapshot = machine.copy()?;
        for _ in 0..3 {
            scenario.must_open(&machine, &machine.disk, &[0])?;
        }
        scenario.accept(&machine)?;
        for node in scenario.mesh.net.all() {
            scenario.must_open(&machine, &snapshot, &[node])?;
        }
        Ok(())
    },
};

const ACCEPTED: Step<Copies> = Step {
    name: "accepted",
    title: "A machine's key is withheld and the machine is accepted; it continues, and a clone is detected again",
    run: |scenario, report| {
        let machine = scenario.machine("leased")?;
        let copy = machine.copy()?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        scenario.opens(&machine, &copy, &[0]).map(drop)?;
        scenario.both_are_withheld(&machine, [&machine.disk, &copy], report)?;
        scenario.accept(&machine)?;
        for node in scenario.mesh.net.all() {
            scenario.must_open(&machine, &machine.disk, &[node])?;
        }
        scenario.opens(&machine, &copy, &[1]).map(drop)?;
        scenario.both_are_withheld(&machine, [&machine.disk, &copy], report)
    },
};

const REJECTED: Step<Copies> = Step {
    name: "rejected",
    title: "A machine is rejected: neither clone gets the key, and the right machine enrols with a new one",
    run: |scenario, report| {
        let mut machine = scenario.machine("leased")?;
        let copy = machine.copy()?;
        scenario.must_open(&machine, &machine.disk, &[0])?;
        scenario.opens(&machine, &copy, &[0]).map(drop)?;
        scenario.both_are_withheld(&machine, [&machine.disk, &copy], report)?;
        let rejected = scenario.mesh.run_as_admin(&["instance", "reject", &machine.instance.subject, "--yes"])?;
        promised!(rejected.value["forks"].is_array(), "the output lacks the detected clones: {}", rejected.value);
        scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
        promised!(scenario.opens(&machine, &machine.disk, &[1])?.is_err(), "a rejected machine got its key");
        scenario.mesh.net.run_endorsed(scenario.mesh.tenant()?, &["agent", "replace", &machine.instance.subject])?;
        machine.instance.replace_key()?;
        let subject = machine.instance.subject.clone();
        let agent = machine.instance.agent_id.clone();
        let whom = ["--instance", &subject, "--agent", &agent];
        machine.instance.take_ticket(&scenario.mesh.net, &scenario.mesh.tenant()?.id, &whom)?;
        machine.instance.enrol()?;
        scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
        scenario.must_open(&machine, &machine.disk, &[1])
    },
};

const BAKED_IN: Step<Copies> = Step {
    name: "baked-in",
    title: "An image contains an agent's key, and a second machine is started from it",
    run: |scenario, report| {
        let machine = scenario.machine("leased")?;
        let second = scenario.mesh.launch("second", "i-0aaaaaaaaaaaaaa99")?;
        fs::copy(&machine.instance.identity, &second.identity).map_err(TestnetError::io("copy", &second.identity))?;
        let answer = second.agent().run(["enrol".as_ref(), "--ticket".as_ref(), second.ticket().as_os_str()])?;
        promised!(!answer.succeeded(), "two machines enrolled with one key");
        let said = answer.printed().value["error"].as_str().unwrap_or_default().to_owned();
        report.say(said.lines().next().unwrap_or_default().to_owned());
        Ok(())
    },
};

const OTHER_MACHINES: Step<Copies> = Step {
    name: "others",
    title: "All this has no effect on other machines",
    run: |scenario, _| {
        let machine = scenario.machine("quorum")?;
        scenario.must_open(&machine, &machine.disk, &scenario.mesh.net.all())?;
        promised!(scenario.state(&machine)? == "bound", "{}", scenario.state(&machine)?);
        Ok(())
    },
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_match_the_rows_of_the_manual() {
        let manual = include_str!("../../../docs/reference/instances.md");
        let rows = manual.lines().filter_map(|line| line.strip_suffix("` |")?.rsplit_once('`').map(|(_, case)| case));
        let mut rows: Vec<&str> = rows.collect();
        let mut cases: Vec<&str> = Copies::STEPS[1..].iter().map(|step| step.name).collect();
        rows.sort_unstable();
        cases.sort_unstable();
        assert_eq!(rows, cases);
    }
}
