//! Measures the memory of a node over ten years of a company's life.
//!
//! Each week, machines enrol, others are revoked and forgotten a month later, and colleagues come and go. Each year, a new
//! node replaces the oldest one. In the third and the seventh year, one node is cut off for 100 days.
//!
//! At the end of a year, one node stops. Its memory is the number of bytes that this frees, so it includes neither the
//! allocator's overhead nor what a real node has outside its core. It then starts from its disk, and must have the same
//! state as before. Every third time, it has lost its archive.

mod cluster;
mod company;
mod fleet;

use std::io::{self, Write};

use keymesh_mesh::replica::Replica;
use keymesh_mesh::state::Document;
use keymesh_wire::ids::{NodeId, StatementId};

use crate::checks::restarts::Memory;
use cluster::Failure;
use company::{Company, DAY, FORGOTTEN_AFTER};

const WEEKS: usize = 52;
/// The number of weeks for which a machine runs.
const LIFETIME: usize = 4;
/// The years with a partition, and its weeks: a little more than 100 days.
const PARTITIONS: ([usize; 2], std::ops::Range<usize>) = ([3, 7], 5..20);
/// The most that memory may grow for each retired machine, and for each change of rights, in bytes.
const ALLOWED: (usize, usize) = (16, 1000);
/// The number of objects that are submitted together.
const TOGETHER: usize = 500;

/// The arguments of `keymesh-sim decade`.
#[derive(Debug, Clone, clap::Args)]
pub struct Arguments {
    /// Simulate this many years
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub years: u8,
    /// Enrol and retire this many machines each week
    #[arg(long, default_value_t = 136, value_parser = clap::value_parser!(u16).range(2..=1000))]
    pub machines: u16,
    /// Change this many rights each week
    #[arg(long, default_value_t = 14, value_parser = clap::value_parser!(u16).range(1..=500))]
    pub changes: u16,
    /// Instead, measure the memory for each kind of object, with N times 500 of them
    #[arg(long, value_name = "N", conflicts_with_all = ["years", "machines", "changes"])]
    pub objects: Option<u8>,
    /// Instead, simulate a year of a fleet with N new machines a day, each with its own key
    #[arg(long, value_name = "N", conflicts_with_all = ["years", "machines", "changes", "objects"], value_parser = clap::value_parser!(u8).range(1..=140))]
    pub fleet: Option<u8>,
    /// Use this seed
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// Drops a core, and returns the number of bytes that this frees.
pub(crate) type Weigh = fn(Replica) -> usize;

/// Runs the simulation and prints its figures. Returns true if all checks passed.
///
/// # Errors
/// Returns an error if `out` cannot be written.
pub fn run(arguments: &Arguments, weigh: Weigh, out: &mut impl Write) -> io::Result<bool> {
    let mut written = Ok(());
    let mut print = |line: String| {
        if written.is_ok() {
            written = writeln!(out, "{line}").and_then(|()| out.flush());
        }
    };
    let outcome = Company::found(arguments.seed).and_then(|mut company| match (arguments.objects, arguments.fleet) {
        (Some(parts), _) => objects(&mut company, usize::from(parts.max(1)), weigh, &mut print),
        (None, Some(daily)) => fleet::year(&mut company, usize::from(daily), weigh, &mut print),
        (None, None) => years(&mut company, arguments, weigh, &mut print),
    });
    if let Err(failure) = &outcome {
        print(format!("failed: {failure}"));
    }
    written.map(|()| outcome.is_ok())
}

/// The totals at the end of a year.
#[derive(Debug, Clone, Copy)]
struct Year {
    retired: usize,
    changes: usize,
    memory: usize,
}

fn years(
    company: &mut Company,
    arguments: &Arguments,
    weigh: Weigh,
    print: &mut impl FnMut(String),
) -> Result<(), Failure> {
    print("year  retired machines  changes of rights  statements  memory in kB".to_owned());
    let mut all = Vec::new();
    for number in 1..=usize::from(arguments.years) {
        live_a_year(company, number, arguments)?;
        let node = company.nodes[0].node;
        let statements = company.document(node).graph().len();
        let memory = restart(company, node, weigh, number.is_multiple_of(3))?;
        let (retired, changes) = (company.retired, company.changes_of_rights);
        print(format!("{number:>4}  {retired:>16}  {changes:>17}  {statements:>10}  {:>12}", memory / 1000));
        all.push(Year { retired, changes, memory });
        refuse_first_machine(company)?;
    }
    let [_, second, .., last] = all[..] else { return Ok(()) };
    let grown = last.memory.saturating_sub(second.memory);
    let allowed = ALLOWED.0 * (last.retired - second.retired) + ALLOWED.1 * (last.changes - second.changes);
    print(format!("after the second year, memory grew by {} kB; {} kB are allowed", grown / 1000, allowed / 1000));
    if grown <= allowed { Ok(()) } else { Err("memory grows too fast".to_owned()) }
}

fn live_a_year(company: &mut Company, year: usize, arguments: &Arguments) -> Result<(), Failure> {
    let machines = usize::from(arguments.machines);
    for week in 0..WEEKS {
        let is_partitioned = PARTITIONS.0.contains(&year) && PARTITIONS.1.contains(&week);
        let cut_off = is_partitioned.then(|| company.nodes[0].node);
        company.cluster.cut_off(cut_off);
        company.wait(7)?;
        company.enrol(machines)?;
        let old = company.machines.len().saturating_sub(LIFETIME * machines);
        // Denials work on both sides of a partition.
        let apart = old.min(usize::from(is_partitioned));
        company.retire(cut_off.unwrap_or(company.reachable()), apart)?;
        company.retire(company.reachable(), old - apart)?;
        company.change_rights(usize::from(arguments.changes))?;
        if week == WEEKS / 2 {
            company.replace_node()?;
        }
    }
    Ok(())
}

/// Stops a node and starts it again. Returns the memory that it had.
fn restart(company: &mut Company, node: NodeId, weigh: Weigh, loses_archive: bool) -> Result<usize, Failure> {
    // Let it archive what is due, and free what it shares with earlier states.
    let quiet = company.cluster.at + 30_000;
    company.cluster.run_until("half a minute", |cluster| cluster.at > quiet)?;
    let memory = company.cluster.stop(node).map_or(0, weigh);
    // The comparison reads everything, which would count as memory. So the state before is that of another node.
    let before = Memory::of(company.cluster.replica(company.reachable()));
    if loses_archive {
        company.cluster.delete_archive(node);
    }
    company.cluster.start(node)?;
    let compared = before.compare_with(company.cluster.replica(node));
    let differences: Vec<&str> = compared.iter().flat_map(|(_, parts)| parts.iter().copied()).collect();
    if compared.len() < 2 || !differences.is_empty() {
        return Err(format!("after its start, a node has other statements, or other {}", differences.join(", ")));
    }
    company.settle().map(|()| memory)
}

/// Checks that every node still refuses the first machine that was retired, and its ticket.
fn refuse_first_machine(company: &Company) -> Result<(), Failure> {
    let first = company.first_retired.as_ref().ok_or("no machine was retired")?;
    for node in company.nodes.iter().map(|card| card.node) {
        let tenant = company.document(node).tenant().ok_or("no tenant")?;
        let is_revoked = tenant.denial_of(&first.agent, &first.facts.instance).is_some_and(|denial| denial.effective);
        let is_used = tenant.ticket_used_by_another(&first.ticket, "another instance", &node);
        if !is_revoked || !is_used || tenant.enrolments.contains_key(&first.facts.instance) {
            return Err("a retired machine or its ticket could enrol again".to_owned());
        }
    }
    Ok(())
}

/// Prints the memory for each kind of object, with `parts` times [`TOGETHER`] of them.
fn objects(company: &mut Company, parts: usize, weigh: Weigh, print: &mut impl FnMut(String)) -> Result<(), Failure> {
    let (node, keyring) = (company.nodes[0].node, company.create_keyring()?);
    let measure = |company: &mut Company| {
        // This makes everything before it final.
        company.change_rights(1)?;
        restart(company, node, weigh, false)
    };
    let mut row = |what: &str, before: usize, after: usize| {
        print(format!("{what:<16} {:>6} bytes", after.saturating_sub(before) / (parts * TOGETHER)));
    };
    // The first objects also pay for what the node needs only once.
    company.create_keys(keyring, TOGETHER)?;
    let empty = measure(company)?;
    (0..parts).try_for_each(|_| paced(company).enrol(TOGETHER))?;
    row("live machine", empty, measure(company)?);
    (0..parts).try_for_each(|_| paced(company).retire(node, TOGETHER))?;
    company.wait(FORGOTTEN_AFTER / DAY + 1)?;
    company.change_rights(1)?;
    let before_keys = measure(company)?;
    row("retired machine", empty, before_keys);
    let keys = (0..parts).map(|_| paced(company).create_keys(keyring, TOGETHER)).collect::<Result<Vec<_>, _>>()?;
    row("live key", before_keys, measure(company)?);
    let proposals =
        keys.iter().map(|keys| paced(company).destroy_keys(keyring, keys)).collect::<Result<Vec<_>, _>>()?;
    company.wait_for_erasures()?;
    let last = keys.concat();
    company.wait_for("the erasure of all keys", |tenant| last.iter().all(|key| tenant.erased_by(key).len() == 3))?;
    // A few statements confirm many erasures, so they stay in memory until there are enough others to archive.
    company.enrol(TOGETHER)?;
    company.retire(node, TOGETHER)?;
    company.wait(FORGOTTEN_AFTER / DAY + 1)?;
    company.change_rights(1)?;
    row("destroyed key", before_keys, measure(company)?);
    check_archived_proposal(company.document(node), &proposals[0][0])
}

/// Lets a second pass, so that many parts in a row stay below the rate at which nodes accept statements from each other.
fn paced(company: &mut Company) -> &mut Company {
    company.cluster.at += 1000;
    company
}

/// Checks that a proposal has left memory, and that the node still knows its two supporters and when it took effect.
fn check_archived_proposal(document: &Document, proposal: &StatementId) -> Result<(), Failure> {
    let (graph, authority) = (document.graph(), document.authority());
    let index = graph.index(proposal).filter(|_| graph.resident(proposal).is_none());
    let index = index.ok_or("the destruction of a key is not archived")?;
    let support = authority.support(index);
    match (support.persons.len(), support.required, authority.took_effect(index)) {
        (2, 2, Some(_)) => Ok(()),
        _ => Err("a node forgot how the destruction of a key took effect".to_owned()),
    }
}
