//! A member of a fleet with a service that needs its data disk, and the checks that all cases share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::workload::{READ_ROW, Service};
use crate::error::{TestnetError, promised};
use crate::fleet::FleetMachine;
use crate::guest::cloud::CloudMachine;
use crate::guest::debian::Machine;
use crate::report::Observed;

/// Time limit for each event in a machine, on a busy emulator.
const TIMEOUT: Duration = Duration::from_secs(1800);

/// The start and the end of the line that the small service prints.
const READS: &str = "the service reads ";
const FILE_END: &str = " from its file";

/// Texts that the journal of a successful boot must not contain.
const ALARMS: [&str; 2] = ["ordering cycle", "found no file system"];

/// Checks a machine whose disk is not mounted.
const WAITING: &str = "set -x
systemctl is-active multi-user.target
test ! -e /run/nologin
if mountpoint $mount || touch $mount/stray || systemctl is-active $unit; then exit 1; fi
test ! -e /var/lib/started-early";

/// Checks a machine whose service runs.
const SERVING: &str = r#"set -x
systemctl is-active $unit
systemctl is-active systemd-cryptsetup@$volume.service
test "$(findmnt --noheadings --output SOURCE $mount)" = /dev/mapper/$volume
test ! -e /var/lib/started-early"#;

#[derive(Debug)]
pub(super) struct Member {
    pub machine: CloudMachine,
    service: Service,
    running: Option<Machine>,
    booted: Instant,
    /// The line that the service printed at its first start.
    written: Option<String>,
    /// Its metadata service, if it is in a fleet.
    identity: Option<Arc<FleetMachine>>,
}

impl Member {
    pub fn new(machine: CloudMachine, service: Service, identity: Option<Arc<FleetMachine>>) -> Self {
        Self { machine, service, running: None, booted: Instant::now(), written: None, identity }
    }

    /// Returns the metadata service of a fleet's machine.
    pub(crate) fn identity(&self) -> &Arc<FleetMachine> {
        self.identity.as_ref().expect("the machine is in a fleet")
    }

    /// Switches the machine on, with further kernel arguments.
    pub fn boot(&mut self, arguments: &str) -> Result<(), TestnetError> {
        self.booted = Instant::now();
        self.running = Some(self.machine.boot(arguments)?);
        Ok(())
    }

    pub(crate) fn attach_data(&mut self) -> Result<(), TestnetError> {
        self.machine.disks.attach_data(self.running.as_mut().ok_or_else(switched_off)?)
    }

    /// Shuts the machine down, which must not need one of systemd's time-outs.
    pub(crate) fn shut_down(&mut self, report: &mut Observed) -> Result<(), TestnetError> {
        let (machine, started) = (self.running()?, Instant::now());
        let before = machine.guest.shown().len();
        machine.power_off(TIMEOUT)?;
        let shown = machine.guest.shown();
        let late = shown.get(before..).unwrap_or_default().lines().find(|line| line.contains("timed out"));
        promised!(late.is_none(), "the shutdown was delayed: {}", late.unwrap_or_default());
        report.say(format!("the shutdown took {} s", started.elapsed().as_secs()));
        self.running = None;
        Ok(())
    }

    /// Waits until the machine restarts itself, and lets it boot again.
    pub(crate) fn follow_restart(&mut self) -> Result<(), TestnetError> {
        self.running()?.guest.wait_for_end(TIMEOUT)?;
        self.boot("")
    }

    /// Takes the data disk of a machine that is switched off, and expects its file there.
    pub(crate) fn take_disk(&mut self, of: &Self) -> Result<(), TestnetError> {
        self.written.clone_from(&of.written);
        self.machine.disks.add_data_of(Some(&of.machine.disks))
    }

    /// Returns the console's output in this boot.
    pub(crate) fn shown(&mut self) -> Result<String, TestnetError> {
        Ok(self.running()?.guest.shown())
    }

    /// Cuts the power, and returns the console's output.
    pub(crate) fn cut_power(&mut self) -> Result<String, TestnetError> {
        let guest = self.running.take().ok_or_else(switched_off)?.guest;
        let shown = guest.shown();
        guest.cut_power();
        Ok(shown)
    }

    /// Runs a script as root once the machine has booted, with [`Service::variables`]. Returns what it printed.
    pub fn run(&mut self, script: &str) -> Result<String, TestnetError> {
        let (variables, machine) = (self.service.variables(), self.running()?);
        machine.wait_ready()?;
        machine.run(&format!("{variables}\n{script}"))
    }

    /// Waits until a shell command succeeds in the machine.
    pub(crate) fn wait_until(&mut self, condition: &str) -> Result<(), TestnetError> {
        self.run(&format!("until {{ {condition}; }} >/dev/null 2>&1; do sleep 3; done")).map(drop)
    }

    /// Waits until the console has shown `text` in this boot. Returns the rest of its line.
    pub fn wait_for(&mut self, text: &str) -> Result<String, TestnetError> {
        self.running()?.guest.wait_for(text, TIMEOUT)
    }

    /// Waits until systemd asks for the volume's passphrase.
    pub(crate) fn wait_for_prompt(&mut self) -> Result<(), TestnetError> {
        self.wait_until("ls /run/systemd/ask-password/ask.*")
    }

    /// Checks that the machine accepts SSH without its disk, that nothing writes to the directory, and that the agent gives a
    /// reason.
    pub(crate) fn expect_waiting(&mut self, report: &mut Observed) -> Result<(), TestnetError> {
        self.run(WAITING)?;
        let user = self.machine.log_in()?;
        promised!(user == "debian", "a login by SSH printed {user}");
        let until = Instant::now() + TIMEOUT;
        loop {
            let disk = self.disk_status()?;
            if let Some(reason) = disk["waits"].as_str() {
                promised!(disk["mounted"] == false, "the agent's status shows {disk}");
                report.say(format!("after {} s, the disk waits: {reason}", self.booted.elapsed().as_secs()));
                return Ok(());
            }
            promised!(Instant::now() < until, "the agent's status gives no reason why the disk waits: {disk}");
        }
    }

    /// Waits until the service runs on the encrypted disk, and checks that it reads what it wrote at its first start.
    pub(crate) fn expect_service(&mut self, report: &mut Observed) -> Result<(), TestnetError> {
        if self.service == Service::PostgreSql {
            self.wait_for(&format!("{} is mounted", self.service.mount()))?;
            let row = self.run(READ_ROW)?;
            self.expect_same(format!("PostgreSQL returns the row {}", row.trim()), report)?;
        } else {
            self.wait_for_file(report)?;
        }
        self.run(SERVING)?;
        let shown = self.run("journalctl --boot --output cat _PID=1 + SYSLOG_IDENTIFIER=keymesh-agent")?;
        let alarm = shown.lines().find(|line| ALARMS.iter().any(|alarm| line.contains(alarm)));
        promised!(alarm.is_none(), "the journal has the line {}", alarm.unwrap_or_default());
        Ok(())
    }

    /// Like [`Member::expect_service`], but only reads the console.
    pub(crate) fn wait_for_file(&mut self, report: &mut Observed) -> Result<(), TestnetError> {
        self.wait_for(FILE_END)?;
        let read = self.wait_for(READS)?;
        self.expect_same(read, report)
    }

    fn expect_same(&mut self, read: String, report: &mut Observed) -> Result<(), TestnetError> {
        let written = self.written.get_or_insert_with(|| read.clone());
        promised!(*written == read, "data is lost: at first {written}, and now {read}");
        report.say(format!("after {} s, {read}", self.booted.elapsed().as_secs()));
        Ok(())
    }

    /// Returns the data disk's entry in `keymesh-agent status`.
    pub(crate) fn disk_status(&mut self) -> Result<Value, TestnetError> {
        // The command also fails if it has a status to show, such as that of a machine that is not enrolled.
        let said = self.run("keymesh-agent --json status 2>/dev/null || true")?;
        let status = serde_json::Deserializer::from_str(&said).into_iter::<Value>().next().and_then(Result::ok);
        let disk = status.unwrap_or_default()["disks"][0].clone();
        promised!(disk["mount"] == self.service.mount(), "the agent's status does not show the disk: {said}");
        Ok(disk)
    }

    /// Returns the device of the open volume, and the volume's size in bytes.
    pub fn volume(&mut self) -> Result<(String, u64), TestnetError> {
        let said = self
            .run("cryptsetup status $volume | sed -n 's/^ *device: *//p'\nblockdev --getsize64 /dev/mapper/$volume")?;
        let parsed = said.trim().split_once('\n').and_then(|(device, size)| Some((device.into(), size.parse().ok()?)));
        parsed.ok_or_else(|| TestnetError::Unexpected(format!("expected a device and a size, found {said}")))
    }

    /// Explains how to get a shell in the machine.
    pub fn instructions(&self) -> String {
        let socket = self.machine.root_shell();
        format!(
            "For a root shell in the machine, which ctrl-] leaves:\n\n  socat -,rawer,escape=29 {}",
            socket.display()
        )
    }

    fn running(&mut self) -> Result<&mut Machine, TestnetError> {
        self.running.as_mut().ok_or_else(switched_off)
    }
}

fn switched_off() -> TestnetError {
    TestnetError::Unexpected("the machine is switched off".into())
}
