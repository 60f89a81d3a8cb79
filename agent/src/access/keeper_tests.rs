use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use keymesh_access::Class;
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::ids::{NodeId, VersionId};
use keymesh_wire::right::{AccessStatus, AccessTerms};
use keymesh_wire::time::WallTime;

use super::super::round::Voter;
use super::*;
use crate::volume::{Token, TokenFields};

const OF: (MeshId, TenantId) = (MeshId::from_bytes([1; 32]), TenantId::from_bytes([2; 32]));

/// A machine on which every action succeeds unless a test prevents it.
#[derive(Debug, Default)]
struct FakeMachine {
    volumes: Vec<Volume>,
    needed: BTreeSet<String>,
    busy: BTreeSet<String>,
    keys: Vec<Loaded>,
    /// The remaining lifetime of each key in the kernel.
    ends: BTreeMap<i32, Millis>,
    done: Vec<String>,
}

impl FakeMachine {
    fn needed(&self, volume: &Volume) -> Result<(), String> {
        let is_needed = self.needed.contains(&volume.name);
        if is_needed { Err("the system needs /, which is on it".to_owned()) } else { Ok(()) }
    }
}

type Shared = Rc<RefCell<FakeMachine>>;

impl Machine for Shared {
    fn volumes(&mut self) -> Vec<Volume> {
        self.borrow().volumes.clone()
    }

    fn suspend(&mut self, volume: &Volume) -> Result<(), String> {
        let mut machine = self.borrow_mut();
        machine.needed(volume)?;
        machine.done.push(format!("suspend {}", volume.name));
        machine.volumes.iter_mut().filter(|open| open.uuid == volume.uuid).for_each(|open| open.is_suspended = true);
        Ok(())
    }

    fn close(&mut self, volume: &Volume) -> Result<(), String> {
        let mut machine = self.borrow_mut();
        machine.needed(volume)?;
        if machine.busy.contains(&volume.name) {
            return Err("`umount` failed: target is busy".to_owned());
        }
        machine.done.push(format!("close {}", volume.name));
        machine.volumes.retain(|open| open.uuid != volume.uuid);
        Ok(())
    }

    fn power_off(&mut self, is_late: bool) -> Result<(), String> {
        self.borrow_mut().done.push(format!("off{}", if is_late { " at once" } else { "" }));
        Ok(())
    }

    fn keys(&mut self) -> Vec<Loaded> {
        self.borrow().keys.clone()
    }

    fn keep(&mut self, key: &Loaded, last: Option<Millis>) -> Result<(), String> {
        let mut machine = self.borrow_mut();
        match last {
            Some(last) => _ = machine.ends.insert(key.serial, last),
            None => {
                machine.keys.retain(|other| other != key);
                machine.done.push(format!("revoke {}", key.name));
            }
        }
        Ok(())
    }
}

/// Two nodes in two zones with the same answer.
struct FakeMesh {
    machine: Shared,
    says: Rc<Cell<Answer>>,
}

#[derive(Debug, Clone, Copy)]
enum Answer {
    Right(AccessStatus),
    Silence,
}

impl Mesh for FakeMesh {
    fn peers(&mut self, _: (MeshId, TenantId), _: &[Volume]) -> Vec<Peer> {
        ["a", "b"].map(|zone| Peer { zone: Some(zone.to_owned()) }).to_vec()
    }

    fn ask(&mut self, _: (MeshId, TenantId), peer: usize, keys: &[KeyId], _: &[VersionId]) -> RenewalReply {
        let zone = Some(["a", "b"][peer].to_owned());
        let voter = Voter { node: NodeId::from_bytes([u8::try_from(peer).expect("two"); 32]), zone };
        let reply = match self.says.get() {
            Answer::Right(right) => Reply::Rights(voter, vec![right; keys.len()]),
            Answer::Silence => Reply::Silent,
        };
        RenewalReply { reply, wait: None, trouble: None }
    }

    fn resume(&mut self, volume: &Volume) -> Result<(), String> {
        let mut machine = self.machine.borrow_mut();
        machine.done.push(format!("resume {}", volume.name));
        machine.volumes.iter_mut().for_each(|open| open.is_suspended = false);
        Ok(())
    }
}

struct Bench {
    machine: Shared,
    says: Rc<Cell<Answer>>,
    keeper: AccessEnforcer<Shared, FakeMesh>,
    now: Cell<u64>,
    log: RefCell<Vec<String>>,
}

fn volume(name: &str) -> Volume {
    let token = Token::new(TokenFields {
        mesh: OF.0,
        tenant: OF.1,
        key: KeyId::from_bytes([name.as_bytes()[0]; 32]),
        key_version: VersionId::from_bytes([1; 16]),
        class: Class::Leased,
        addresses: vec!["127.0.0.1:1".parse().expect("an address")],
        root_public: None,
    });
    Volume { uuid: format!("00-{name}"), name: name.to_owned(), on: "/dev/sdb".into(), is_suspended: false, token }
}

fn clocks(at: u64) -> Now {
    Now { boot: BootTime(at), wall: WallTime(at) }
}

impl Bench {
    fn new(names: &[&str], says: Answer) -> Self {
        let machine = Shared::default();
        machine.borrow_mut().volumes = names.iter().map(|name| volume(name)).collect();
        let says = Rc::new(Cell::new(says));
        let mesh = FakeMesh { machine: machine.clone(), says: says.clone() };
        let enforcer = AccessEnforcer::new(machine.clone(), mesh, None, clocks(0), 0.0);
        Self { machine, says, keeper: enforcer, now: Cell::new(0), log: RefCell::default() }
    }

    /// Lets this many seconds pass, and runs the enforcer whenever it is due.
    fn pass(&mut self, seconds: u64) -> Status {
        let end = self.now.get() + seconds * 1000;
        loop {
            let log = |text: &str| self.log.borrow_mut().push(text.to_owned());
            let (status, next) = self.keeper.turn(|| clocks(self.now.get()), || 0.5, &log);
            if next.0 > end {
                self.now.set(end);
                return status;
            }
            self.now.set(next.0.max(self.now.get() + 1000));
        }
    }

    fn done(&self) -> Vec<String> {
        std::mem::take(&mut self.machine.borrow_mut().done)
    }
}

fn right(when_revoked: WhenRevoked, grace: Option<u64>) -> Answer {
    Answer::Right(AccessStatus::Holds(AccessTerms { when_revoked, offline_grace: grace.map(Millis::seconds) }))
}

#[test]
fn a_revoked_machine_closes_its_volumes_within_two_minutes_and_logs_why() {
    let mut bench = Bench::new(&["data", "logs"], right(WhenRevoked::Close, None));
    bench.pass(3600);
    assert!(bench.done().is_empty());
    bench.says.set(Answer::Right(AccessStatus::Ended(None)));
    let status = bench.pass(100);
    assert_eq!(bench.done(), ["close data", "close logs"]);
    let events: Vec<&str> = status.events.iter().map(|event| event.text.as_str()).collect();
    assert_snapshot!("access-ended", events.join("\n"), bench.log.borrow().join("\n"));
}

#[test]
fn a_machine_revoked_before_its_first_renewal_closes_its_volumes() {
    let close = AccessTerms { when_revoked: WhenRevoked::Close, offline_grace: None };
    let mut bench = Bench::new(&["data"], Answer::Right(AccessStatus::Ended(Some(close))));
    bench.pass(30);
    assert_eq!(bench.done(), ["close data"]);
}

#[test]
fn suspends_a_volume_in_use_and_resumes_it_when_access_is_restored() {
    let mut bench = Bench::new(&["data"], right(WhenRevoked::Close, Some(3600)));
    bench.machine.borrow_mut().busy.insert("data".to_owned());
    bench.pass(600);
    bench.says.set(Answer::Silence);
    bench.pass(3400);
    assert!(bench.done().is_empty(), "the grace period is not over");
    bench.pass(300);
    assert_eq!(bench.done(), ["suspend data"]);
    bench.pass(3600);
    assert!(bench.done().is_empty(), "an action must not be repeated");
    bench.says.set(right(WhenRevoked::Close, Some(3600)));
    bench.pass(100);
    assert_eq!(bench.done(), ["resume data"]);
}

#[test]
fn does_not_resume_a_volume_that_an_admin_suspended() {
    let mut bench = Bench::new(&["data"], right(WhenRevoked::Close, None));
    bench.machine.borrow_mut().volumes[0].is_suspended = true;
    bench.pass(600);
    bench.says.set(Answer::Right(AccessStatus::Ended(None)));
    bench.pass(600);
    bench.says.set(right(WhenRevoked::Close, None));
    bench.pass(600);
    assert!(bench.done().is_empty(), "{:?}", bench.log);
}

#[test]
fn a_volume_that_the_system_needs_stays_open_with_a_warning() {
    let mut bench = Bench::new(&["root", "data"], right(WhenRevoked::Suspend, None));
    bench.machine.borrow_mut().needed.insert("root".to_owned());
    bench.pass(100);
    bench.says.set(Answer::Right(AccessStatus::Ended(None)));
    let status = bench.pass(3600);
    assert_eq!(bench.done(), ["suspend data"]);
    let log = bench.log.borrow();
    let warnings = log.iter().filter(|text| text.contains("the system needs /"));
    assert_eq!(warnings.count(), 1, "{log:?}");
    assert!(status.lines(clocks(bench.now.get())).iter().any(|line| line.contains("the system needs /")), "{status:?}");
}

#[test]
fn a_machine_that_does_not_shut_down_is_switched_off_immediately() {
    let mut bench = Bench::new(&["root"], right(WhenRevoked::PowerOff, None));
    bench.machine.borrow_mut().needed.insert("root".to_owned());
    bench.pass(100);
    bench.says.set(Answer::Right(AccessStatus::Ended(None)));
    bench.pass(400);
    let done = bench.done();
    assert_eq!(done[0], "off");
    assert_eq!(done.last().map(String::as_str), Some("off at once"), "{done:?}");
}

fn loaded(name: &str) -> Loaded {
    let key = KeyId::from_bytes([5; 32]);
    Loaded {
        serial: 7,
        name: name.to_owned(),
        user: 996,
        mesh: OF.0,
        tenant: OF.1,
        key,
        version: None,
        limit: Millis::seconds(600),
    }
}

#[test]
fn a_services_key_lasts_as_long_as_access_to_it() {
    let mut bench = Bench::new(&[], right(WhenRevoked::Nothing, None));
    bench.machine.borrow_mut().keys = vec![loaded("db")];
    let rest = |bench: &Bench| bench.machine.borrow().ends[&7];
    let status = bench.pass(3600);
    assert!(rest(&bench) > Millis::seconds(500), "every confirmation must extend it");
    assert!(status.lines(clocks(bench.now.get())).iter().any(|line| line.contains("db") && line.contains("996")));
    // No node can be reached. The kernel drops the key when its time is over, and so does the service.
    bench.says.set(Answer::Silence);
    bench.pass(500);
    assert!(rest(&bench) < Millis::seconds(160) && bench.done().is_empty());
    bench.pass(200);
    assert_eq!(bench.done(), ["revoke db"]);
    // A refusal ends it immediately, even though the policy demands nothing for volumes.
    bench.says.set(right(WhenRevoked::Nothing, None));
    bench.machine.borrow_mut().keys = vec![loaded("db")];
    bench.pass(100);
    assert!(bench.done().is_empty());
    bench.says.set(Answer::Right(AccessStatus::Ended(None)));
    bench.pass(100);
    assert_eq!(bench.done(), ["revoke db"]);
}

#[test]
fn a_restarted_service_does_not_extend_a_grace_period_or_repeat_actions() {
    let mut bench = Bench::new(&["data"], right(WhenRevoked::Suspend, Some(3600)));
    bench.pass(60);
    bench.says.set(Answer::Silence);
    let restart = |bench: &mut Bench, status: Status| {
        let mesh = FakeMesh { machine: bench.machine.clone(), says: bench.says.clone() };
        let now = clocks(bench.now.get());
        bench.keeper = AccessEnforcer::new(bench.machine.clone(), mesh, Some(status), now, 0.0);
    };
    let status = bench.pass(3000);
    restart(&mut bench, status);
    bench.pass(400);
    assert!(bench.done().is_empty());
    let status = bench.pass(400);
    assert_eq!(bench.done(), ["suspend data"]);
    restart(&mut bench, status);
    bench.pass(4000);
    assert!(bench.done().is_empty());
    bench.says.set(right(WhenRevoked::Suspend, Some(3600)));
    bench.pass(100);
    assert_eq!(bench.done(), ["resume data"], "the service must know that it suspended the volume itself");
}
