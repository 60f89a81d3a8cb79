//! The nodes that each operation needs. Every answer about what works follows from [`Situation::needs`].

use std::collections::BTreeSet;

use keymesh_wire::quorum::Quorum;
use serde::Serialize;

use super::{Committee, Custody, Member, Purpose, RootFacts, Situation};

/// The number of lessees from which an agent needs a leased key for a new key slot, unless the tenant has only one.
const AGREEING_LESSEES: usize = 2;

/// Something that needs nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// A node without a lease releases a key of a leased keyring. Nodes with a lease need no custodians until it ends.
    LeasedRelease,
    /// A key of a quorum keyring is released, which no node can read.
    BlindRelease,
    /// A key is released with approvals, whose openings the custodians count.
    ApprovedRelease,
    /// An older version is released that only a retired root opens.
    OldRelease,
    /// A disk gets a new key slot, for which its key may have to be in a backup.
    NewDisk,
    /// A new machine enrols.
    Enrolment,
    /// A right is granted, which takes effect in a block.
    RightsChange,
    /// The shares of the root move to other nodes.
    ShareChange,
    /// A revocation takes effect everywhere.
    Revocation,
}

impl Operation {
    /// The operations that depend only on a root's layout.
    pub const OF_LAYOUT: [Self; 6] = [
        Self::LeasedRelease,
        Self::BlindRelease,
        Self::Enrolment,
        Self::RightsChange,
        Self::ShareChange,
        Self::Revocation,
    ];

    /// Returns the number of a committee's members that it needs.
    pub fn needs(self, quorum: Quorum) -> usize {
        match self {
            Self::LeasedRelease | Self::BlindRelease | Self::OldRelease | Self::NewDisk => quorum.to_open(),
            Self::ApprovedRelease => quorum.to_enrol().max(quorum.to_open()),
            Self::Enrolment => quorum.to_enrol(),
            Self::RightsChange | Self::ShareChange => quorum.to_agree(),
            Self::Revocation => quorum.to_deny(),
        }
    }

    /// Returns true if custodians give only their parts of keys for it, and no votes.
    pub(super) fn needs_only_parts(self) -> bool {
        matches!(self, Self::LeasedRelease | Self::BlindRelease | Self::OldRelease | Self::NewDisk)
    }

    /// Says that it stops.
    pub fn stop(self) -> &'static str {
        match self {
            Self::BlindRelease => "key releases stop",
            Self::LeasedRelease => "releases of leased keys stop",
            Self::ApprovedRelease => "releases that need approvals stop",
            Self::OldRelease => "releases of older versions stop",
            Self::NewDisk => "new disks wait for their keys",
            Self::Enrolment => "enrolment stops",
            Self::RightsChange | Self::ShareChange => "changes stop",
            Self::Revocation => "revocations stay pending",
        }
    }
}

/// The answer whether an operation works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict<'s> {
    Yes,
    /// It depends on nodes that may have just failed.
    Unknown,
    No(Need<'s>),
}

/// A group of nodes, and the number of them that an operation needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need<'s> {
    pub part: Part<'s>,
    /// The number of nodes that can act.
    pub able: usize,
    pub needed: usize,
}

/// A group of nodes with one job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part<'s> {
    /// The committee of a root with this index.
    Committee(&'s RootFacts, usize),
    /// The nodes that can use the key of the hardware term with this name.
    Token(&'s RootFacts, &'s str),
    Lessees,
    /// The voters of the mesh.
    Voters,
    /// The custodians or lessees that write the required backup.
    Writers,
}

/// The failures that an operation survives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Tolerance {
    pub operation: Operation,
    /// The number of nodes that can fail together, in the worst case.
    pub nodes: usize,
    /// The zones whose loss stops the operation.
    pub stopped_by_zones: Vec<String>,
    /// The providers whose loss stops the operation.
    pub stopped_by_providers: Vec<String>,
}

impl Need<'_> {
    /// Returns the number of nodes that can fail, or `None` if too few can act now.
    pub fn spare(&self) -> Option<usize> {
        self.able.checked_sub(self.needed)
    }

    fn is_short(&self) -> bool {
        self.spare().is_none()
    }
}

impl Part<'_> {
    /// Returns true if both are the same group, possibly in different situations.
    fn is(self, other: Part<'_>) -> bool {
        match (self, other) {
            (Self::Committee(root, place), Part::Committee(of, at)) => (root.id, place) == (of.id, at),
            (Self::Token(root, name), Part::Token(of, called)) => (root.id, name) == (of.id, called),
            (one, other) => std::mem::discriminant(&one) == std::mem::discriminant(&other),
        }
    }
}

impl Situation {
    /// Returns the ways in which this tenant releases the keys that machines usually ask for.
    pub fn releases(&self) -> impl Iterator<Item = Operation> + use<> {
        let leased = self.keys.has_leased.then_some(Operation::LeasedRelease);
        let approved = self.keys.need_approvals.then_some(Operation::ApprovedRelease);
        [Operation::BlindRelease].into_iter().chain(leased).chain(approved)
    }

    pub fn works(&self, operation: Operation) -> Verdict<'_> {
        match self.shortfall(operation) {
            Some(need) => Verdict::No(need),
            None if self.seen.doubtful.is_empty() => Verdict::Yes,
            None => self.at_worst().shortfall(operation).map_or(Verdict::Yes, |_| Verdict::Unknown),
        }
    }

    /// Returns the first group that is known to have too few nodes for an operation.
    pub fn shortfall(&self, operation: Operation) -> Option<Need<'_>> {
        self.needs(operation).into_iter().find(Need::is_short)
    }

    /// Returns the first group that had enough nodes for an operation in an `earlier` situation, and has too few in this one.
    pub fn new_shortfall(&self, earlier: &Self, operation: Operation) -> Option<Need<'_>> {
        let before = earlier.needs(operation);
        let was_short = |need: &Need<'_>| before.iter().any(|old| old.is_short() && old.part.is(need.part));
        self.needs(operation).into_iter().find(|need| need.is_short() && !was_short(need))
    }

    /// Returns the number of nodes that can fail while an operation works, in the worst case; `None` if it does not work now.
    pub fn spare(&self, operation: Operation) -> Option<usize> {
        if operation == Operation::Revocation {
            // Each committee has to lose one more than it can spare.
            let to_stop = |root: &RootFacts| -> usize {
                root.committees.iter().filter_map(|one| one.spare(operation)).map(|spare| spare + 1).sum()
            };
            return self.roots_for(operation).into_iter().map(to_stop).min()?.checked_sub(1);
        }
        self.needs(operation).iter().map(Need::spare).min()?
    }

    /// Returns the failures that an operation survives.
    pub fn tolerance(&self, operation: Operation) -> Tolerance {
        let stopped_by = |part: fn(&Member) -> &String| {
            let custodians = self.committees().flat_map(|one| &one.members);
            let names = BTreeSet::from_iter(self.nodes().chain(custodians).map(part)).into_iter();
            let stops = |name: &&String| self.without(|node| part(node) == *name).shortfall(operation).is_some();
            names.filter(stops).cloned().collect()
        };
        Tolerance {
            operation,
            nodes: self.spare(operation).unwrap_or_default(),
            stopped_by_zones: stopped_by(|node| &node.zone),
            stopped_by_providers: stopped_by(|node| &node.provider),
        }
    }

    /// Returns all groups of nodes that an operation needs.
    pub fn needs(&self, operation: Operation) -> Vec<Need<'_>> {
        let mut needs = Vec::new();
        for root in self.roots_for(operation) {
            let committees = root.committees.iter().enumerate().map(|(place, committee)| Need {
                part: Part::Committee(root, place),
                able: committee.able_for(operation),
                needed: committee.needs(operation),
            });
            match operation {
                // One committee that knows of it is enough, because nothing opens without it.
                Operation::Revocation => needs.extend(committees.max_by_key(Need::spare)),
                Operation::Enrolment | Operation::RightsChange | Operation::ShareChange => needs.extend(committees),
                Operation::LeasedRelease
                | Operation::BlindRelease
                | Operation::ApprovedRelease
                | Operation::OldRelease
                | Operation::NewDisk => needs.extend(committees.chain(self.tokens(root))),
            }
        }
        match operation {
            Operation::LeasedRelease => needs.push(self.lessees(1)),
            Operation::NewDisk => {
                needs.extend(self.formats_leased_keys().then(|| self.lessees(self.agreeing_lessees())));
                needs.extend(self.writers(1));
            }
            Operation::RightsChange if !self.voters.is_empty() => {
                let remaining = || self.nodes().filter(|node| self.voters.contains(&node.node) && !node.is_lost);
                // After a declared loss, all remaining voters may agree instead.
                let needed = Quorum::of_voters(self.voters.len()).to_agree().min(remaining().count().max(1));
                needs.push(Need { part: Part::Voters, able: remaining().filter(|node| node.serves()).count(), needed });
            }
            _ => {}
        }
        needs
    }

    /// Returns the roots on which an operation depends. One without custodians counts only if no other one is left, because its
    /// own condition reports it.
    pub fn roots_for(&self, operation: Operation) -> Vec<&RootFacts> {
        type Test = fn(&RootFacts) -> bool;
        let (is_meant, is_over): (Test, Test) = match operation {
            Operation::OldRelease => {
                (|root| root.purpose == Purpose::OldVersions && root.custody != Custody::Lost, |_| false)
            }
            // A root does not vote once a restore has left it behind.
            Operation::RightsChange | Operation::ShareChange => {
                (|root| !root.is_retired, |root| root.custody != Custody::Held)
            }
            Operation::Enrolment | Operation::NewDisk => {
                (|root| root.purpose == Purpose::Keys && !root.is_retired, |root| root.custody == Custody::Lost)
            }
            Operation::LeasedRelease | Operation::BlindRelease | Operation::ApprovedRelease | Operation::Revocation => {
                (|root| root.purpose == Purpose::Keys, |root| root.custody == Custody::Lost)
            }
        };
        let (over, left): (Vec<_>, Vec<_>) =
            self.roots.iter().filter(|root| is_meant(root)).partition(|root| is_over(root));
        if left.is_empty() { over } else { left }
    }

    /// Returns the committees of all roots.
    pub fn committees(&self) -> impl Iterator<Item = &Committee> {
        self.roots.iter().flat_map(|root| &root.committees)
    }

    /// Returns the situation if all nodes in doubt have failed.
    pub(super) fn at_worst(&self) -> Self {
        self.without(|node| self.seen.doubtful.contains(&node.node))
    }

    pub(super) fn formats_leased_keys(&self) -> bool {
        self.keys.has_leased || self.keys.are_all_leased
    }

    pub(super) fn agreeing_lessees(&self) -> usize {
        self.nodes().filter(|node| node.is_lessee).count().min(AGREEING_LESSEES)
    }

    fn lessees(&self, needed: usize) -> Need<'_> {
        Need { part: Part::Lessees, able: self.nodes().filter(|node| node.is_lessee && node.serves()).count(), needed }
    }

    fn tokens<'s>(&'s self, root: &'s RootFacts) -> impl Iterator<Item = Need<'s>> {
        root.terms.iter().map(move |(name, servers)| {
            let able = self.nodes().filter(|node| servers.contains(&node.node) && node.hindrance.is_none()).count();
            Need { part: Part::Token(root, name), able, needed: 1 }
        })
    }
}
