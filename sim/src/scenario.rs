//! A scenario: all parameters of a run, drawn from its seed. Pinned parameters replace drawn ones and do not change the
//! others.
//!
//! Drawing a scenario uses its own stream of the seed's generator, and so does every act of the run. Removing an act,
//! as shrinking does, therefore does not change the draws of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use keymesh_wire::time::Millis;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use serde::{Deserialize, Serialize};

use crate::draw;
use crate::network::{Location, NetworkConditions};

/// Maximum number of nodes on which a tenant is placed. The cost of a tenant grows with the square of it.
const PLACED: u64 = 9;
/// Maximum number of members of a committee.
const MEMBERS: usize = 7;

/// The parameters of one committee.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitteePlan {
    /// Indices of the member nodes.
    pub members: Vec<usize>,
    /// Number of members that can open the root together.
    pub threshold: u8,
    /// Number of members that may be Byzantine.
    pub faults: u8,
}

impl CommitteePlan {
    /// Returns the number of honest members that must run for every operation: opening the root, confirming enrolments,
    /// and putting denials into effect.
    pub(crate) fn needed(&self) -> usize {
        let (n, t, f) = (self.members.len(), usize::from(self.threshold), usize::from(self.faults));
        t.max((n + 1 + f).saturating_sub(t)).max((n + f) / 2 + 1)
    }
}

/// The parameters of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantPlan {
    /// Indices of the nodes on which it is placed initially.
    pub placed: Vec<usize>,
    /// Number of admins.
    pub admins: usize,
    /// Number of admins that a guarded change needs.
    pub endorsements: u8,
    /// The committees of its root, all of which are needed to open it. Empty if every layout would let a single
    /// provider open it alone.
    pub committees: Vec<CommitteePlan>,
    /// Duration of its leases.
    pub lease: Millis,
}

/// Relative frequency of acts by users, agents and faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mix {
    pub people: u64,
    pub agents: u64,
    pub faults: u64,
}

/// Something that happens to the first tenant after the other faults have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Disaster {
    /// A committee loses as many members as it can continue without.
    LoseCustodians,
    /// A committee loses all members, so that recovery holders are needed.
    LoseCommittee,
    /// Another root replaces the one in use, which is usually retired at once.
    ReplaceRoot,
    UseMasks,
    /// All nodes are destroyed, and new ones restore a backup. Nothing follows it.
    LoseEverything,
}

/// All parameters of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scenario {
    pub seed: u64,
    pub nodes: Vec<Location>,
    /// Number of nodes, counted from the end, that are admitted only during the run.
    pub late: usize,
    pub tenants: Vec<TenantPlan>,
    /// Network conditions until the faults end.
    #[serde(rename = "weather")]
    pub conditions: NetworkConditions,
    /// Maximum error of wall clocks, in milliseconds.
    pub skew: u64,
    /// Duration of the phase with acts, in virtual milliseconds.
    pub span: u64,
    /// Mean pause between two acts, in virtual milliseconds.
    pub pause: u64,
    pub mix: Mix,
    /// Indices of the Byzantine nodes.
    #[serde(rename = "liars")]
    pub byzantine: BTreeSet<usize>,
    /// True if an admin of the first tenant is dishonest.
    pub bribed: bool,
    #[serde(default)]
    pub disasters: Vec<Disaster>,
    /// True if the first tenant has fleets.
    #[serde(default)]
    pub fleets: bool,
    /// True if the first tenant goes through rare acts between the faults and the disasters.
    #[serde(default)]
    pub rare_acts: bool,
    /// Numbers of the acts to leave out.
    #[serde(default)]
    pub skip: BTreeSet<u64>,
}

/// Parameters that are given instead of drawn.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct Pins {
    /// Use this many nodes instead of 3 to 50
    #[arg(long, value_parser = clap::value_parser!(u16).range(3..=50))]
    pub nodes: Option<u16>,
    /// Use this many zones instead of 1 to 6
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=6))]
    pub zones: Option<u8>,
    /// Use this many providers instead of 1 to 4
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=4))]
    pub providers: Option<u8>,
    /// Use this many tenants instead of 1 to 3
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub tenants: Option<u8>,
    /// Set the lease time of all keyrings, in seconds
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    pub lease: Option<u32>,
    /// Let users, agents and faults act for this many virtual minutes
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_440))]
    pub virtual_minutes: Option<u32>,
    /// Set the mean pause between acts, in virtual milliseconds
    #[arg(long, value_parser = clap::value_parser!(u32).range(10..=600_000))]
    pub pause: Option<u32>,
    /// Make about this percentage of all acts faults
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=90))]
    pub faults: Option<u8>,
    /// Make at most this many nodes Byzantine, limited by what the committees tolerate
    #[arg(long = "liars", value_name = "LIARS", value_parser = clap::value_parser!(u8).range(0..=8))]
    pub byzantine: Option<u8>,
    /// End with this many disasters, the last of which destroys all nodes
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=12))]
    pub disasters: Option<u8>,
    /// Run with or without fleets in the first tenant
    #[arg(long)]
    pub fleets: Option<bool>,
    /// Add the acts that cause rare kinds of statements to runs with fleets or disasters
    #[arg(long)]
    pub rare_acts: bool,
}

const PROVIDERS: [&str; 4] = ["aws", "gcp", "azure", "onprem"];

impl Scenario {
    /// Draws the scenario of a seed.
    pub fn draw(seed: u64, pins: &Pins) -> Self {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        rng.set_stream(1);
        let rng = &mut rng;
        // Most runs are small, because few nodes suffice to show most bugs, and small runs are fast.
        let drawn = match draw::between(rng, 0, 99) {
            0..=19 => draw::between(rng, 3, 5),
            20..=69 => draw::between(rng, 6, 9),
            70..=94 => draw::between(rng, 10, 14),
            _ => draw::between(rng, 15, 50),
        };
        let count = pins.nodes.map_or(drawn, u64::from) as usize;
        let drawn = if draw::chance(rng, 40) { 1 } else { draw::between(rng, 2, 4) };
        let providers = pins.providers.map_or(drawn, u64::from) as usize;
        let drawn = draw::between(rng, 1, 6);
        let zones = pins.zones.map_or(drawn, u64::from).max(1) as usize;
        let nodes: Vec<Location> = (0..count)
            .map(|number| {
                let provider = PROVIDERS[number % providers];
                Location {
                    zone: format!("{provider}/z{}", number / providers % zones + 1),
                    provider: provider.to_owned(),
                }
            })
            .collect();
        let late = if count > 4 { draw::between(rng, 0, 2) as usize } else { 0 };
        let drawn = match draw::between(rng, 0, 9) {
            0..=5 => 1,
            6..=8 => 2,
            _ => 3,
        };
        let tenants = pins.tenants.map_or(drawn, u64::from);
        let lease = pins.lease.map(|seconds| Millis::seconds(u64::from(seconds)));
        let tenants: Vec<TenantPlan> =
            (0..tenants).map(|_| TenantPlan::draw(&nodes, count - late, lease, rng)).collect();
        let conditions = NetworkConditions::draw(rng);
        let skew = draw::between(rng, 0, 20_000);
        let drawn = draw::between(rng, 2, 8);
        let minutes = pins.virtual_minutes.map_or(drawn, u64::from);
        let drawn = minutes * 60_000 / draw::between(rng, 60, 300);
        let pause = pins.pause.map_or(drawn, u64::from);
        let drawn = draw::between(rng, 5, 45);
        let faults = pins.faults.map_or(drawn, u64::from);
        let people = draw::between(rng, 20, 60) * (100 - faults) / 100;
        let mix = Mix { people, agents: 100 - faults - people, faults };
        let byzantine = byzantine(&tenants, count, pins.byzantine, rng);
        let bribed = draw::chance(rng, 250);
        let drawn = if draw::chance(rng, 300) { draw::between(rng, 2, 5) } else { 0 };
        let has_root = !tenants[0].committees.is_empty();
        let disasters = disasters(if has_root { pins.disasters.map_or(drawn, u64::from) } else { 0 }, rng);
        // Most runs without disasters are left for the rules of earlier levels.
        let drawn = draw::chance(rng, if disasters.is_empty() { 150 } else { 600 });
        let fleets = has_root && pins.fleets.unwrap_or(drawn);
        let rare_acts = pins.rare_acts && (fleets || !disasters.is_empty());
        Self {
            seed,
            nodes,
            late,
            tenants,
            conditions,
            skew,
            span: minutes * 60_000,
            pause,
            mix,
            byzantine,
            bribed,
            disasters,
            fleets,
            rare_acts,
            skip: BTreeSet::new(),
        }
    }
}

impl Scenario {
    pub(crate) fn needs_newest_rules(&self) -> bool {
        self.fleets || self.rare_acts || !self.disasters.is_empty()
    }

    /// Checks that a scenario from a file can run.
    pub fn check(&self) -> Result<(), String> {
        let nodes = self.nodes.len();
        let there = |places: &[usize]| places.iter().all(|place| *place < nodes - self.late);
        if nodes < 2 || self.late >= nodes {
            return Err("too few nodes".to_owned());
        }
        if self.tenants.is_empty() || self.pause == 0 || self.mix.people + self.mix.agents + self.mix.faults == 0 {
            return Err(
                "nothing would happen; the scenario needs a tenant, a pause between acts, and a mix of acts".to_owned()
            );
        }
        for (number, tenant) in self.tenants.iter().enumerate() {
            let members = tenant.committees.iter().all(|committee| there(&committee.members));
            let admins = (2..=5).contains(&tenant.admins);
            if tenant.placed.is_empty() || !there(&tenant.placed) || !members || !admins {
                return Err(format!(
                    "tenant {} names nodes that do not exist initially, or has fewer than 2 or more than 5 admins",
                    number + 1
                ));
            }
        }
        if self.disasters.iter().rev().skip(1).any(|disaster| *disaster == Disaster::LoseEverything) {
            return Err("only the last disaster can destroy all nodes".to_owned());
        }
        match self.byzantine.iter().find(|attacker| **attacker >= nodes) {
            Some(attacker) => Err(format!("the Byzantine node n{} does not exist", attacker + 1)),
            None => Ok(()),
        }
    }
}

impl TenantPlan {
    fn draw(nodes: &[Location], admitted: usize, lease: Option<Millis>, rng: &mut ChaCha20Rng) -> Self {
        let most = PLACED.min(admitted as u64);
        let least = if draw::chance(rng, 700) { 5 } else { 3 };
        let count = draw::between(rng, most.min(least), most) as usize;
        let mut placed = some_of(&(0..admitted).collect::<Vec<_>>(), count, rng);
        let mut committees = committees(nodes, &placed, rng);
        for _ in 0..10 {
            if !committees.is_empty() {
                break;
            }
            placed = some_of(&(0..admitted).collect::<Vec<_>>(), count, rng);
            committees = self::committees(nodes, &placed, rng);
        }
        let admins = draw::between(rng, 2, 5) as usize;
        let endorsements = draw::between(rng, 1, admins.min(3) as u64) as u8;
        let drawn = Millis(draw::between(rng, 3_000, 60_000));
        Self { placed, admins, endorsements, committees, lease: lease.unwrap_or(drawn) }
    }
}

/// Draws committees that no provider can open alone: one, or sometimes two that are both needed.
fn committees(nodes: &[Location], placed: &[usize], rng: &mut ChaCha20Rng) -> Vec<CommitteePlan> {
    for _ in 0..20 {
        let both = draw::chance(rng, 200) && placed.len() >= 4;
        let pool = some_of(placed, placed.len(), rng);
        let halves: Vec<&[usize]> = if both { pool.chunks(pool.len().div_ceil(2)).collect() } else { vec![&pool] };
        let drawn: Vec<CommitteePlan> = halves
            .into_iter()
            .map(|half| {
                // Most committees tolerate a Byzantine member, and many can also spare a member without a share, if
                // there are enough nodes.
                let tolerant = half.len() >= 4 && draw::chance(rng, 700);
                let spare = tolerant && half.len() >= 5 && draw::chance(rng, 700);
                let small = half.len().min(if draw::chance(rng, 600) { 3 } else { 2 }) as u64;
                let least = if spare {
                    5
                } else if tolerant {
                    4
                } else {
                    small
                };
                let n = draw::between(rng, least, half.len().min(MEMBERS) as u64) as usize;
                let most = if spare { n - 2 } else { n } as u64;
                let threshold = draw::between(rng, (n as u64 / 2 + 1).max(if tolerant { 3 } else { 0 }), most);
                let threshold = if n > 2 { threshold.min(n as u64 - 1).max(2) } else { threshold };
                // Tolerate as many Byzantine members as can neither open the root, nor prevent others from opening it,
                // nor stop a denial from taking effect.
                let faults = ((threshold - 1) / 2).min(n as u64 - threshold);
                let faults = if draw::chance(rng, 800) { faults } else { 0 };
                CommitteePlan { members: half[..n].to_vec(), threshold: threshold as u8, faults: faults as u8 }
            })
            .collect();
        let open = |committee: &CommitteePlan| {
            let mut of: BTreeMap<&str, u8> = BTreeMap::new();
            committee.members.iter().for_each(|member| *of.entry(nodes[*member].provider.as_str()).or_default() += 1);
            let able = of.into_iter().filter(|(_, count)| *count >= committee.threshold);
            able.map(|(provider, _)| provider).collect::<BTreeSet<_>>()
        };
        let alone = drawn.iter().map(open).reduce(|a, b| a.intersection(&b).copied().collect()).unwrap_or_default();
        if alone.is_empty() {
            return drawn;
        }
    }
    Vec::new()
}

/// Draws the Byzantine nodes: in every committee at most as many as it tolerates.
fn byzantine(tenants: &[TenantPlan], count: usize, pinned: Option<u8>, rng: &mut ChaCha20Rng) -> BTreeSet<usize> {
    let drawn = if draw::chance(rng, 700) { draw::between(rng, 1, 3) } else { 0 };
    let wanted = pinned.map_or(drawn, u64::from) as usize;
    let mut byzantine = BTreeSet::new();
    // The first node creates the mesh and must be honest. Most Byzantine nodes are custodians.
    let mut places = some_of(&(1..count).collect::<Vec<_>>(), count - 1, rng);
    if draw::chance(rng, 900) {
        let committees = || tenants.iter().flat_map(|tenant| &tenant.committees);
        places.sort_by_key(|place| !committees().any(|part| part.faults > 0 && part.members.contains(place)));
    }
    for place in places {
        if byzantine.len() == wanted {
            break;
        }
        byzantine.insert(place);
        let tolerated = tenants.iter().flat_map(|tenant| &tenant.committees).all(|committee| {
            committee.members.iter().filter(|member| byzantine.contains(member)).count()
                <= usize::from(committee.faults)
        });
        if !tolerated || byzantine.len() * 3 > count {
            byzantine.remove(&place);
        }
    }
    byzantine
}

/// Draws `count` disasters. The last one is a restore, which shows what the others have done to backups.
fn disasters(count: u64, rng: &mut ChaCha20Rng) -> Vec<Disaster> {
    use Disaster::*;
    let choices = [LoseCustodians, LoseCustodians, LoseCustodians, LoseCommittee, ReplaceRoot, UseMasks];
    let draw = |number| if number == count { LoseEverything } else { choices[draw::place(rng, choices.len())] };
    (1..=count).map(draw).collect()
}

/// Returns up to `count` elements of a list in random order.
pub(crate) fn some_of(list: &[usize], count: usize, rng: &mut ChaCha20Rng) -> Vec<usize> {
    let mut left = list.to_vec();
    let mut taken = Vec::with_capacity(count);
    while taken.len() < count && !left.is_empty() {
        taken.push(left.swap_remove(draw::place(rng, left.len())));
    }
    taken
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let zones: BTreeSet<&str> = self.nodes.iter().map(|node| node.zone.as_str()).collect();
        let providers: BTreeSet<&str> = self.nodes.iter().map(|node| node.provider.as_str()).collect();
        writeln!(f, "seed {}", self.seed)?;
        write!(f, "nodes     {} in {} zones of {} providers", self.nodes.len(), zones.len(), providers.len())?;
        writeln!(f, ", {} of them admitted later", self.late)?;
        for (number, tenant) in self.tenants.iter().enumerate() {
            write!(f, "tenant {}  on {}, ", number + 1, names(&tenant.placed))?;
            write!(f, "{} of {} admins for a guarded change, ", tenant.endorsements, tenant.admins)?;
            for (number, committee) in tenant.committees.iter().enumerate() {
                let CommitteePlan { members, threshold, faults } = committee;
                let and = if number > 0 { " AND " } else { "root " };
                write!(f, "{and}{threshold} of {} (f = {faults})", names(members))?;
            }
            if tenant.committees.is_empty() {
                write!(f, "no root")?;
            }
            writeln!(f, ", leases of {}", tenant.lease)?;
        }
        writeln!(f, "network   {}", self.conditions)?;
        writeln!(f, "clocks    up to {} ms off", self.skew)?;
        let Mix { people, agents, faults } = self.mix;
        write!(f, "acts      for {} s, about every {} ms: ", self.span / 1000, self.pause)?;
        writeln!(f, "{people} % users, {agents} % agents, {faults} % faults")?;
        let byzantine: Vec<usize> = self.byzantine.iter().copied().collect();
        write!(f, "byzantine {}", if byzantine.is_empty() { "none".to_owned() } else { names(&byzantine) })?;
        if self.bribed {
            write!(f, ", and an admin of tenant 1")?;
        }
        if !self.disasters.is_empty() {
            write!(f, "\ndisasters {}", self.disasters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))?;
        }
        if self.fleets {
            write!(f, "\nfleets    in tenant 1")?;
        }
        if self.rare_acts {
            write!(f, "\nrare acts in tenant 1")?;
        }
        if !self.skip.is_empty() {
            write!(f, "\nskipped   {} of the acts", self.skip.len())?;
        }
        Ok(())
    }
}

impl fmt::Display for Disaster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LoseCustodians => "custodians are lost",
            Self::LoseCommittee => "a committee is lost",
            Self::ReplaceRoot => "the root is replaced",
            Self::UseMasks => "masks are turned on",
            Self::LoseEverything => "all nodes are lost",
        })
    }
}

fn names(places: &[usize]) -> String {
    let mut places = places.to_vec();
    places.sort_unstable();
    places.iter().map(|place| format!("n{}", place + 1)).collect::<Vec<_>>().join(" ")
}
