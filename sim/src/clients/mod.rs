//! Runs the real clients against simulated nodes, one of which lies to them.
//!
//! In each step of a story, a machine gets a key with [`keymesh_access`], or an admin runs an operation of
//! [`keymesh_admin`]. Meanwhile, the liar does what the step drew for it, an honest node may be down or the network cut,
//! and the client may crash between any two requests. The oracle checks I11, I12 and liveness (`oracle`).
//!
//! [`half_a_year`] is another story: without a liar, but with the operations that set up a mesh and replace its people and nodes.
//! [`fleets`] has the machines of a fleet, and in [`hosted`] all nodes of a provider lie together. In [`races`], three admins
//! and a CI apply files at the same time.
//!
//! To add an operation, give it a variant of `Operation` in `operations`. A route that it needs goes into `call` and `routes`.

mod admins;
mod approvers;
mod call;
mod company;
mod false_root;
pub mod fleets;
mod gaps;
pub mod half_a_year;
pub mod hosted;
mod liar;
mod machines;
mod operations;
mod oracle;
mod platform;
pub mod races;
mod routes;
mod turns;

use keymesh_wire::body::{Body, Placement};
use keymesh_wire::ids::{MeshId, TenantId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use self::liar::Liar;
pub use self::liar::Lie;
use self::machines::Machine;
use self::oracle::Oracle;
use self::platform::{Crash, Host};
use crate::disk::Disk;
use crate::fixture::Fixture;
use crate::people::Signer;
use crate::run::Report;
use crate::world::{Plan, World};
use crate::{draw, panics};

/// The start of the names under which a report's coverage counts what clients did.
pub const COUNTED: &str = "clients: ";
/// The number of nodes. All are lessees and custodians; three open the root, which tolerates one fault.
const NODES: usize = 5;
/// The time of a write to a hanging disk, in milliseconds. No client waits so long.
const HANGS_FOR: u64 = 3_600_000;
/// The name of the tenant.
const TENANT: &str = "acme";
/// The keyrings of the tenant, by path.
const KEYRINGS: [&str; 2] = ["payments/leased", "payments/quorum"];
/// First ChaCha20 stream of the story, the clients and the liar.
const STREAMS: u64 = 3 << 32;

/// Runs the story of a seed, up to its first violation. With a `lie`, the liar tells only this one, and each step has a client
/// that it affects. Returns an error if the story panics.
pub fn run(seed: u64, steps: usize, lie: Option<Lie>) -> Result<Report, String> {
    panics::catch(|| {
        let _remembered = keymesh_wire::sign::signature_cache::scope();
        let mut story = Story { only: lie, ..Story::begin(seed) };
        for _ in 0..steps {
            if story.host.lock().world.violations().is_empty() {
                story.step();
            }
        }
        story.finish()
    })
}

/// Crashes a rotation of keys before each of these requests in turn, and repeats it. Ends early if a rotation needs fewer requests.
/// Returns an error if it panics.
pub fn crash_rotations(seed: u64, requests: impl IntoIterator<Item = u64>) -> Result<Report, String> {
    panics::catch(|| {
        let _remembered = keymesh_wire::sign::signature_cache::scope();
        let mut story = Story::begin(seed);
        requests.into_iter().all(|request| story.crash_rotation(request));
        story.finish()
    })
}

/// Lets a machine get one key once and another one this often, and an admin see what suspending the first one would do. Returns an
/// error if it panics.
pub fn consider_suspension(seed: u64, other_releases: usize) -> Result<Report, String> {
    panics::catch(|| {
        let _remembered = keymesh_wire::sign::signature_cache::scope();
        let mut story = Story::begin(seed);
        let keys = Vec::from_iter(story.oracle.facts(&story.host.lock().world).keys.keys().copied());
        let mut released = [keys[0]].into_iter().chain(std::iter::repeat_n(keys[1], other_releases));
        assert!(released.all(|key| story.reads(key)), "a machine gets its keys");
        story.consider_suspension(keys[0]);
        story.finish()
    })
}

/// What happens to the honest nodes during a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    None,
    NodeDown(usize),
    /// The node answers what needs no write, until its first write begins.
    HangingDisk(usize),
    /// Each round trip to the node takes up to seconds.
    SlowNode(usize),
    /// The client reaches only the liar, and this node if there is one.
    Partition(Option<usize>),
}

/// The circumstances of one run of a client.
#[derive(Debug, Clone, Copy)]
struct Circumstances {
    lie: Option<Lie>,
    trouble: Trouble,
    crash: Option<Crash>,
}

impl Circumstances {
    const CALM: Self = Self { lie: None, trouble: Trouble::None, crash: None };
}

struct Story {
    host: Host,
    rng: ChaCha20Rng,
    mesh: MeshId,
    tenant: TenantId,
    admins: [Signer; 2],
    machines: Vec<Machine>,
    oracle: Oracle,
    /// The only lie of this story, if it has just one.
    only: Option<Lie>,
    /// The number of keys that admins tried to create, for their names.
    names: usize,
}

impl Story {
    /// Creates a tenant with a key in each keyring, and enrols its machines.
    fn begin(seed: u64) -> Self {
        Self::begin_with(seed, Fixture::at_level_3(seed, Plan::calm(NODES), 3, 1))
    }

    fn begin_with(seed: u64, mut fixture: Fixture) -> Self {
        let stream = |number| stream(seed, number);
        let leased = fixture.leased_keyring(0, "leased", Millis::seconds(300), None);
        let keyrings = [leased, fixture.quorum_keyring(0, "quorum")];
        let keys = keyrings.map(|keyring| fixture.key(0, keyring, "first").1.to_vec());
        fixture.raise();
        let Fixture { world, mesh, tenant, admins, launcher, .. } = fixture;
        let mut rng = stream(0);
        let liar = Liar::new(&world, draw::place(&mut rng, NODES), (mesh, &admins[0]), stream(1));
        let oracle = Oracle::new(tenant, liar.node, keys);
        let host = Host::new(world, liar, stream(2));
        let mut story = Self { host, rng, mesh, tenant, admins, machines: Vec::new(), oracle, only: None, names: 0 };
        story.settle();
        story.let_liar_remember();
        story.enrol_machines(&launcher);
        story.settle();
        story
    }

    fn step(&mut self) {
        loop {
            match draw::place(&mut self.rng, 11) {
                0 if self.only.is_none() => return self.expel_lessee(),
                10 if self.only.is_none_or(|only| only == Lie::FalseRequest) => return self.approve_machine(),
                1..6 => {
                    let operation = self.draw_operation();
                    if let Some(circumstances) = self.draw_circumstances(operation.lies()) {
                        self.complete(&operation, circumstances);
                        return;
                    }
                }
                _ => {
                    if let Some(circumstances) = self.draw_circumstances(&Lie::TO_AGENTS) {
                        return self.get_key(circumstances);
                    }
                }
            }
        }
    }

    fn finish(mut self) -> Report {
        if self.host.lock().world.violations().is_empty() {
            self.open_reported_versions();
        }
        let world = &mut self.host.lock().world;
        world.check_states();
        world.check_secrets();
        Report::of(world)
    }

    /// Ends the leases of a node and permits new ones, so that it knows the present generation. The liar keeps the state
    /// from before, in which that generation is still fit.
    fn expel_lessee(&mut self) {
        self.let_liar_remember();
        let node = draw::place(&mut self.rng, NODES);
        for lessee in [false, true] {
            let placement = {
                let world = &mut self.host.lock().world;
                world.trace.note(world.at(), format!("the admins decide that n{} may lease: {lessee}", node + 1));
                Placement { lessee, ..world.node(node).placement() }
            };
            self.decide(&Body::PlaceNode(placement));
        }
    }

    fn let_liar_remember(&mut self) {
        let around = &mut *self.host.lock();
        around.liar.remember(&around.world, self.tenant);
    }

    /// Draws the circumstances for a client to which the liar can tell these lies. Returns `None` if this story has none of them.
    fn draw_circumstances(&mut self, lies: &[Lie]) -> Option<Circumstances> {
        let (liar, rng) = (self.host.lock().liar.node, &mut self.rng);
        let lie = match self.only {
            Some(only) if !lies.contains(&only) => return None,
            Some(only) => Some(only),
            None => {
                let lie = lies[draw::place(rng, lies.len())];
                draw::chance(rng, 900).then_some(lie)
            }
        };
        if lie == Some(Lie::Gap) {
            self.host.lock().liar.draw_gap();
        }
        let honest = (liar + 1 + draw::place(rng, NODES - 1)) % NODES;
        let trouble = match draw::place(rng, 10) {
            0 => Trouble::NodeDown(honest),
            1 => Trouble::Partition(draw::chance(rng, 500).then_some(honest)),
            2 if honest.is_multiple_of(2) => Trouble::HangingDisk(honest),
            2 => Trouble::SlowNode(honest),
            _ => Trouble::None,
        };
        let crash = match draw::place(rng, 10) {
            0 => Some(Crash::BeforeRequest(draw::between(rng, 1, 80))),
            1 => Some(Crash::AfterSubmission(draw::between(rng, 1, 3))),
            // Machines send only a few requests.
            2 => Some(Crash::BeforeRequest(draw::between(rng, 1, 8))),
            _ => None,
        };
        Some(Circumstances { lie, trouble, crash })
    }

    /// Starts the lie and the trouble, and describes the step.
    fn arrange(&mut self, what: &str, circumstances: Circumstances) {
        let around = &mut *self.host.lock();
        let (world, liar) = (&mut around.world, around.liar.node);
        let lie = circumstances.lie.map(|lie| format!("; n{} lies: {lie:?}", liar + 1)).unwrap_or_default();
        world.trace.note(world.at(), format!("{what}{lie}"));
        if circumstances.lie == Some(Lie::Gap) {
            world.trace.note(world.at(), format!("it drops {}", around.liar.gaps.describe()));
        }
        circumstances.lie.inspect(|lie| count(world, &format!("lies {lie:?}")));
        around.liar.lie = circumstances.lie;
        around.trouble = circumstances.trouble;
        match circumstances.trouble {
            Trouble::None => {}
            Trouble::NodeDown(node) => world.crash(node),
            Trouble::HangingDisk(node) => world.set_write_latency(node, (HANGS_FOR, HANGS_FOR)),
            Trouble::SlowNode(_) => count(world, "slow nodes"),
            Trouble::Partition(other) => world.cut(&other.into_iter().chain([liar]).collect::<Vec<_>>()),
        }
    }

    /// Ends all lies and trouble, and waits until the nodes have the same statements and nothing waits for a block.
    fn settle(&mut self) {
        let around = &mut *self.host.lock();
        around.liar.lie = None;
        let (world, tenant) = (&mut around.world, self.tenant);
        if let Trouble::HangingDisk(node) = std::mem::replace(&mut around.trouble, Trouble::None) {
            world.crash(node);
            world.set_write_latency(node, Disk::QUICK);
        }
        if !world.network.is_whole() {
            world.heal();
        }
        if let Some(node) = (0..NODES).find(|node| world.node(*node).running.is_none()) {
            world.start(node);
        }
        let is_settled = |world: &World| {
            let digest = |node| world.document(node, tenant.into()).map(|document| document.shown_digest());
            (0..NODES).all(|node| {
                let is_ready = world.node(node).running.as_ref().is_some_and(|running| {
                    let is_unfenced = running.view.as_ref().is_some_and(|view| view.fenced.is_empty());
                    running.writing.is_none() && running.linked.len() == NODES - 1 && is_unfenced
                });
                is_ready
                    && digest(node) == digest(0)
                    && world.tenant(node, tenant).is_some_and(|state| state.pending.is_empty())
            })
        };
        if !world.run_until(60_000, |world| is_settled(world) && world.is_converged()) {
            world.violation("liveness: the nodes do not agree after a step");
        }
    }
}

fn stream(seed: u64, number: u64) -> ChaCha20Rng {
    let mut rng = ChaCha20Rng::seed_from_u64(seed);
    rng.set_stream(STREAMS + number);
    rng
}

fn count(world: &mut World, what: &str) {
    world.monitor.coverage.count(format!("{COUNTED}{what}"));
}

/// Returns the same identity, for a client to own.
fn copy_of(identity: &Identity) -> Identity {
    Identity::from_seed(Secret32::build(|seed| seed.copy_from_slice(identity.expose_seed())))
}
