//! Copies of a busy node's directory, as backup programs make them while it runs. All of them open.
//!
//! Such a program reads a large store for minutes, during which the node changes it, so the store is copied slowly here.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::ScenarioSteps;
use super::scenario_mesh::ScenarioMesh;
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::testnet::{CaseSelection, Testnet};
use crate::theft::{copy_folder, restored};
use crate::topology::{Place, THREE_NODES};

/// The node whose directory is copied.
const NODE: &str = "n1";
/// The numbers of copies of the two cases.
const FEW: usize = 20;
const MANY: usize = 1_000;
/// Time after which a case makes no further copies.
const LIMIT: Duration = Duration::from_secs(30 * 60);
/// Number of programs that create keys at the same time.
const WRITERS: usize = 3;
/// The store is copied in pieces of this size, with a pause after each.
const PIECE: usize = 64 * 1024;
const PAUSE: Duration = Duration::from_millis(1);

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct CopiedFolder {
    mesh: ScenarioMesh,
}

impl ScenarioSteps for CopiedFolder {
    const NAME: &'static str = "copied-folder";
    const ABOUT: &'static str = "a thousand copies of a busy node's directory all open; `--case few` makes twenty";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[MESH, FEW_COPIES, MANY_COPIES];
    const PREPARES: Option<usize> = Some(1);

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net) }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl CopiedFolder {
    /// Copies and opens the directory this many times while keys are created.
    fn copy(&self, copies: usize, report: &mut Observed) -> Result<(), TestnetError> {
        let tenant = self.mesh.tenant()?;
        let admin = self.mesh.net.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]);
        let (end, keys, started) = (AtomicBool::new(false), AtomicUsize::new(0), Instant::now());
        let made = thread::scope(|scope| {
            for writer in 0..WRITERS {
                let (admin, end, keys) = (admin.clone(), &end, &keys);
                scope.spawn(move || {
                    let mut number = 0;
                    while !end.load(Ordering::SeqCst) {
                        number += 1;
                        let path = format!("payments/disks/k{copies}-{writer}-{number}");
                        let answer = admin.run(["key", "create", &path]);
                        keys.fetch_add(usize::from(answer.is_ok_and(|answer| answer.succeeded())), Ordering::SeqCst);
                    }
                });
            }
            let mut turns = (0..copies).take_while(|_| started.elapsed() < LIMIT);
            let made = turns.try_fold(0, |made, _| self.copy_once().map(|()| made + 1));
            end.store(true, Ordering::SeqCst);
            made
        })?;
        let (keys, seconds) = (keys.into_inner(), started.elapsed().as_secs());
        promised!(keys > 0, "the node was idle while it was copied");
        promised!(made == copies || made >= FEW, "only {made} copies within {seconds} s");
        report.say(format!("{made} copies within {seconds} s, during which {keys} keys were created; all open"));
        report.note("copies", made);
        report.note("keys", keys);
        Ok(())
    }

    fn copy_once(&self) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        let (node, copy) = (&net.nodes[net.at(NODE)], net.dir.join("copy"));
        copy_folder(&node.dir, &copy)?;
        copy_slowly(&node.data().join("store.redb"), &copy.join("data").join("store.redb"))?;
        restored(&copy).map_err(|what| {
            let place = copy.display();
            TestnetError::Unexpected(format!("the copy in {place} does not open: {what}"))
        })?;
        fs::remove_dir_all(&copy).map_err(TestnetError::io("remove", &copy))
    }
}

fn copy_slowly(from: &Path, to: &Path) -> Result<(), TestnetError> {
    let mut source = File::open(from).map_err(TestnetError::io("read", from))?;
    let mut copy = File::create(to).map_err(TestnetError::io("write", to))?;
    let mut piece = vec![0; PIECE];
    loop {
        let length = source.read(&mut piece).map_err(TestnetError::io("read", from))?;
        if length == 0 {
            return Ok(());
        }
        copy.write_all(&piece[..length]).map_err(TestnetError::io("write", to))?;
        thread::sleep(PAUSE);
    }
}

const MESH: Step<CopiedFolder> = Step {
    name: "mesh",
    title: "Three nodes with a root and a keyring",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        scenario.mesh.net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        scenario.mesh.keyring("disks", Some(60))?;
        report.note("pids", scenario.mesh.net.pids());
        Ok(())
    },
};

const FEW_COPIES: Step<CopiedFolder> = Step {
    name: "few",
    title: "Twenty copies of a node's directory, made while keys are created",
    run: |scenario, report| scenario.copy(FEW, report),
};

const MANY_COPIES: Step<CopiedFolder> = Step {
    name: "many",
    title: "A thousand more copies, or as many as fit into half an hour",
    run: |scenario, report| match scenario.mesh.net.extent {
        CaseSelection::Whole => scenario.copy(MANY, report),
        CaseSelection::Sample => Ok(()),
    },
};
