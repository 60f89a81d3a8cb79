//! `keymesh-sim`: runs simulated scenarios from seeds.

mod cli;

use std::fs;
use std::io::{self, IsTerminal, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use cli::CliError;
use cli::failures::{self, Source};
use keymesh_mesh::mutant::Mutant;
use keymesh_mesh::replica::Replica;
use keymesh_sim::record::{Entry, EntryKind};
use keymesh_sim::run::Recorded;
use keymesh_sim::scenario::{Pins, Scenario};
use keymesh_sim::sweep::{Summary, sweep};
use keymesh_sim::{decade, scale};

/// Simulate many keymesh cores under one seed, with their clocks, network, disks, users and agents.
#[derive(Debug, Parser)]
#[command(version, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  keymesh-sim run --seed 7                     run one scenario; print its timeline and the hash over all events
  keymesh-sim run --seed 7 --nodes 9 --virtual-minutes 60
  keymesh-sim sweep --seeds 0..500 --jobs 2    run many scenarios; print the failing seeds and what was exercised
  keymesh-sim sweep --mutant all --jobs 2      check that every seeded bug of the core is detected
  keymesh-sim run --seed 7 --trace 7.trace && keymesh-sim replay 7.trace
  keymesh-sim shrink 7 --out small.trace       find a smaller scenario that fails the same check
  keymesh-sim explain small.trace --svg 7.svg  describe and draw everything that happens

Exit codes: 0 success, 1 a check failed, 2 wrong usage, or a file cannot be read or written";

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the scenario of one seed and print the hash over all events in the last line.
    Run {
        /// Use this seed
        #[arg(long)]
        seed: u64,
        /// Print only the scenario and the result, without the timeline
        #[arg(long)]
        quiet: bool,
        /// Write all events to a file for `replay`
        #[arg(long, value_name = "FILE")]
        trace: Option<PathBuf>,
        /// Run the core with this seeded bug
        #[arg(long, value_name = "NAME")]
        mutant: Option<Mutant>,
        #[command(flatten)]
        pins: Pins,
    },
    /// Run many seeds; print those that fail and what was exercised.
    Sweep {
        /// Run the seeds from A up to, but not including, B, as `A..B`; default with --mutant: 0..200
        #[arg(long, value_parser = range, required_unless_present = "mutant")]
        seeds: Option<Range<u64>>,
        /// Check that the runs detect this seeded bug of the core, or `all` that are not rare
        #[arg(long, value_name = "NAME", conflicts_with_all = ["minutes", "all_kinds", "Pins"])]
        mutant: Option<cli::mutants::Chosen>,
        /// Run this many scenarios in parallel, one in each thread
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
        jobs: u16,
        /// Start no new runs after this many minutes
        #[arg(long)]
        minutes: Option<u64>,
        /// Fail unless every simulated kind of statement takes effect in some run
        #[arg(long, requires = "rare_acts")]
        all_kinds: bool,
        /// Write the summary to a file, or to standard output with `-`
        #[arg(long)]
        json: Option<PathBuf>,
        #[command(flatten)]
        pins: Pins,
    },
    /// Run the scenario of a trace again and print the first difference.
    Replay {
        /// Read this trace, written by `run --trace` or `shrink`
        file: PathBuf,
    },
    /// Find a smaller scenario that fails the same check, and write its trace.
    Shrink {
        /// Shrink the scenario of this seed or trace
        #[arg(value_name = "SEED|FILE")]
        source: Source,
        /// Write the trace to this file; default: seed-N.trace
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Run at most N scenarios
        #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
        runs: u32,
        /// Run the core with this seeded bug
        #[arg(long, value_name = "NAME")]
        mutant: Option<Mutant>,
    },
    /// Describe everything that happens in a scenario as text, and draw it.
    Explain {
        /// Explain the scenario of this seed or trace
        #[arg(value_name = "SEED|FILE")]
        source: Source,
        /// Write a picture with one lane for each node
        #[arg(long, value_name = "FILE")]
        svg: Option<PathBuf>,
        /// Run the core with this seeded bug
        #[arg(long, value_name = "NAME")]
        mutant: Option<Mutant>,
    },
    /// Measure how the cost of the mesh grows with its size.
    Scale(scale::Arguments),
    /// Measure the memory of a node over ten years of a company's life.
    Decade(decade::Arguments),
    /// Run the real code of agents and admins against a node that lies to them; print the timeline of a single seed.
    Clients {
        /// Run the seeds from A up to, but not including, B, as `A..B`
        #[arg(long, value_parser = range)]
        seeds: Range<u64>,
        /// Let clients do this many things in each
        #[arg(long, default_value_t = 30)]
        steps: usize,
        /// Run the story of half a year instead, from founding a mesh to replacing its people and nodes
        #[arg(long, conflicts_with = "steps")]
        half_a_year: bool,
        /// Run the story of a fleet instead, in which each step launches a machine
        #[arg(long, conflicts_with = "half_a_year")]
        fleets: bool,
        /// Run the story of a hosted tenant instead, in which all nodes of the provider lie together
        #[arg(long, conflicts_with_all = ["steps", "half_a_year", "fleets"])]
        hosted: bool,
        /// Run the story of three admins and a CI instead, in which each step is a race of files
        #[arg(long, conflicts_with_all = ["half_a_year", "fleets", "hosted"])]
        races: bool,
        /// Run this many seeds in parallel, one in each thread
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
        jobs: u16,
    },
    /// Run generated lives of a root whose keys are protected against quantum computers.
    Masks {
        /// Run the seeds from A up to, but not including, B, as `A..B`
        #[arg(long, value_parser = range)]
        seeds: Range<u64>,
        /// Let this many events happen in each
        #[arg(long, default_value_t = 6)]
        events: usize,
    },
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or("write it as A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    let (from, to) = (number(from)?, number(to)?);
    if from < to { Ok(from..to) } else { Err("the second number must be larger".to_owned()) }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    match act(cli.command, &mut io::stdout().lock()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn act(command: Command, out: &mut impl Write) -> Result<bool, CliError> {
    match command {
        Command::Scale(arguments) => Ok(scale::run(&arguments, out)?),
        Command::Decade(arguments) => Ok(decade::run(&arguments, weigh, out)?),
        Command::Clients { seeds, steps, half_a_year, fleets, hosted, races, jobs } => {
            let story = |seed| match half_a_year {
                true => keymesh_sim::clients::half_a_year::run(seed),
                false if fleets => keymesh_sim::clients::fleets::run(seed, steps),
                false if hosted => keymesh_sim::clients::hosted::run(seed),
                false if races => keymesh_sim::clients::races::run(seed, steps),
                false => keymesh_sim::clients::run(seed, steps, None),
            };
            Ok(cli::clients::run(seeds, story, usize::from(jobs), out)?)
        }
        Command::Masks { seeds, events } => {
            for seed in seeds {
                writeln!(out, "seed {seed}: {:?}", keymesh_sim::masks::run(seed, events))?;
            }
            Ok(true)
        }
        Command::Run { seed, quiet, trace, mutant, pins } => {
            let subject = failures::subject(Scenario::draw(seed, &pins), mutant)?;
            writeln!(out, "{}", subject.scenario)?;
            out.flush()?;
            let run = subject.run();
            if let Some(path) = trace {
                failures::write_trace(&path, &subject, &run)?;
            }
            Ok(show(&run, quiet, out)?)
        }
        Command::Replay { file } => failures::replay(&file, out),
        Command::Shrink { source, out: path, runs, mutant } => {
            failures::shrunk(&source.subject(mutant)?, runs, path.as_deref(), out)
        }
        Command::Explain { source, svg, mutant } => failures::explain(&source.subject(mutant)?, svg.as_deref(), out),
        Command::Sweep { seeds, mutant: Some(chosen), jobs, json, .. } => {
            cli::mutants::run(&chosen, seeds, usize::from(jobs), json.as_deref(), out)
        }
        Command::Sweep { seeds, mutant: None, jobs, minutes, all_kinds, json, pins } => {
            let seeds = seeds.unwrap_or_default();
            let total = seeds.end - seeds.start;
            let over = deadline(minutes);
            let summary = sweep(seeds, usize::from(jobs), &pins, over, |summary| bar(summary, total));
            eprint!("{}", if io::stderr().is_terminal() { "\r\x1b[K" } else { "" });
            if let Some(path) = json {
                let text = serde_json::to_string_pretty(&summary).map_err(io::Error::other)?;
                match path.as_os_str() == "-" {
                    true => writeln!(out, "{text}")?,
                    false => fs::write(path, text + "\n")?,
                }
            }
            let pinned = pins != Pins::default();
            let has_passed = conclude(&summary, pinned, out)?;
            Ok((!all_kinds || check_kinds(&summary, out)?) && has_passed)
        }
    }
}

/// Drops a core, and returns the number of bytes that this frees.
fn weigh(replica: Replica) -> usize {
    usize::try_from(-allocation_counter::measure(|| drop(replica)).bytes_current).unwrap_or(0)
}

/// Returns a function that tells whether the time is up. Sweeps may use the real clock between runs; the runs
/// themselves have none.
#[allow(clippy::disallowed_methods)]
fn deadline(minutes: Option<u64>) -> impl Fn() -> bool + Sync {
    let end = minutes.map(|minutes| std::time::Instant::now() + Duration::from_secs(60 * minutes));
    move || end.is_some_and(|end| std::time::Instant::now() >= end)
}

fn bar(summary: &Summary, total: u64) {
    let Summary { runs, failures, .. } = summary;
    if io::stderr().is_terminal() {
        let filled = (runs * 40 / total) as usize;
        eprint!("\r[{}{}] {runs}/{total}, {} failed ", "#".repeat(filled), ".".repeat(40 - filled), failures.len());
    } else if runs % 25 == 0 || *runs == total {
        eprintln!("{runs}/{total}, {} failed", failures.len());
    }
}

fn conclude(summary: &Summary, pinned: bool, out: &mut impl Write) -> io::Result<bool> {
    for failure in &summary.failures {
        writeln!(out, "seed {}: {}", failure.seed, failure.first)?;
        let pins = if pinned { " with the same options" } else { "" };
        writeln!(
            out,
            "  {} violations; to reproduce: keymesh-sim run --seed {}{pins}",
            failure.violations, failure.seed
        )?;
    }
    let width = summary.coverage.counts().map(|(what, _)| what.len()).max().unwrap_or_default();
    writeln!(out, "exercised")?;
    for (what, count) in summary.coverage.counts() {
        writeln!(out, "  {what:width$}  {count:>9}")?;
    }
    let below = summary.below();
    for floor in &below {
        writeln!(out, "too few: {} {}; expected at least {} in this many runs", floor.times, floor.what, floor.floor)?;
    }
    let Summary { runs, events, time, failures, .. } = summary;
    let hours = time / 360_000;
    writeln!(
        out,
        "{runs} runs, {events} events in {}.{} virtual hours, {} failed, {} minimum counts missed",
        hours / 10,
        hours % 10,
        failures.len(),
        below.len()
    )?;
    Ok(failures.is_empty() && below.is_empty())
}

/// Names the kinds of statements that never took effect. Returns true if there are none.
fn check_kinds(summary: &Summary, out: &mut impl Write) -> io::Result<bool> {
    let missing = summary.kinds_without_effect();
    for kind in &missing {
        writeln!(out, "no effect: {}; expected from {}", kind.name, kind.origin)?;
    }
    writeln!(out, "{} required kinds of statements had no effect", missing.len())?;
    Ok(missing.is_empty())
}

fn show(run: &Recorded, quiet: bool, out: &mut impl Write) -> io::Result<bool> {
    for Entry { at, what } in run.entries.iter().filter(|_| !quiet) {
        if let EntryKind::Note { act, text } = what {
            let act = act.map(|number| format!("#{number} ")).unwrap_or_default();
            writeln!(out, "{:>8}.{:03}  {act}{text}", at / 1000, at % 1000)?;
        }
    }
    let mut wrong = 0;
    for violation in run.violations() {
        wrong += 1;
        writeln!(out, "violation: {violation}")?;
    }
    let Ok(report) = &run.outcome else { return Ok(false) };
    let counts: Vec<String> = report.coverage.counts().map(|(what, count)| format!("{count} {what}")).collect();
    writeln!(out, "{}", counts.join(", "))?;
    let seconds = report.time / 1000;
    writeln!(out, "{} events in {seconds} virtual seconds, {wrong} violations", report.events)?;
    writeln!(out, "hash {}", report.hash)?;
    Ok(wrong == 0)
}
