//! `keymesh-testnet`: the demo, the scenarios, and a mesh for your own experiments.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, Parser, Subcommand};
use keymesh_advisor::planner::Plan;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::clients::{self, ClientSite};
use keymesh_testnet::demo::{AGREE, DemoState, FULL_DEMO, SHORT_DEMO, Sabotage, UNDISTURBED_STEPS};
use keymesh_testnet::error::TestnetError;
use keymesh_testnet::evaluation::Evaluation;
use keymesh_testnet::lives::{self, Script, Settings};
use keymesh_testnet::node_killer::NodeKiller;
use keymesh_testnet::outputs;
use keymesh_testnet::packages;
use keymesh_testnet::planned::{self, PlannedMesh};
use keymesh_testnet::process;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::report::{Observed, Runner, Step, StepFailed};
use keymesh_testnet::scenario;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::topology::{self, THREE_CLOUDS};
use keymesh_wire::printable::shell_word;

const STATUSES: &str = "\
Exit status:
  0  all steps passed
  1  a step failed; the output names it
  2  the command line is wrong
  3  a program is missing; the message names its package
  5  any other error, or a sabotage that no step detected

Examples:
  keymesh-testnet list
  keymesh-testnet run provider-only --json provider-only.json
  keymesh-testnet run boot --case opens
  keymesh-testnet lives --seed 7
  keymesh-testnet demo
  keymesh-testnet demo --json demo.json --keep
  keymesh-testnet demo --break revoke
  keymesh-testnet up --dir /tmp/mesh
  keymesh-testnet up --plan keymesh-plan/plan.json --test-failures
  keymesh-testnet clients /tmp/clients";

/// Run real keymesh processes on this machine, in three simulated clouds on loopback addresses
#[derive(Debug, Parser)]
#[command(name = "keymesh-testnet", version, after_help = STATUSES, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the main features: a mesh releases keys, is partitioned, revokes, crashes, and is audited
    Demo(Demo),
    /// Start an evaluation mesh with keys, machines and a web console, and print commands to try
    ///
    /// Its files remain after ctrl-c. With the same --dir, it continues where it ended.
    Up(Up),
    /// Start an evaluation mesh with two gateways, to try clients of Kubernetes KMS, KMIP, Vault, Tang and AWS XKS
    ///
    /// Everything runs until ctrl-c or SIGTERM, and is then removed.
    Clients {
        /// Write the addresses and credentials for clients to DIR/clients.env once all gateways answer
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        #[command(flatten)]
        place: Place,
    },
    /// Run a scenario and describe each step, as the demo does
    Run(Run),
    /// Let several people do random steps of the manual, and check after each that nothing in use is lost
    Lives(Lives),
    /// Record what commands print on a release's stored mesh, for compatibility tests
    Outputs(Record),
    /// List the scenarios, one per line
    List {
        /// Show the steps of each scenario
        #[arg(long)]
        steps: bool,
    },
}

/// The evaluation mesh to start.
#[derive(Debug, Args)]
struct Up {
    /// Start the mesh of this plan, or of these answers for `keymesh plan` [default: five nodes in three clouds]
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Kill all nodes that may fail according to the plan, then one more, check the effect, and end
    #[arg(long, requires = "plan")]
    test_failures: bool,
    #[command(flatten)]
    place: Place,
}

/// The life to run.
#[derive(Debug, Args)]
struct Lives {
    /// Choose the steps with this seed
    #[arg(long, value_name = "N", required_unless_present = "script")]
    seed: Option<u64>,
    /// Do this many steps
    #[arg(long, value_name = "N", default_value_t = 40)]
    steps: usize,
    /// Do these steps instead, as a failure prints them: "back-up:12 lose-everything:7 recover-roots:3"
    #[arg(long, value_name = "STEPS", conflicts_with_all = ["seed", "steps"])]
    script: Option<Script>,
    /// Do not shorten the script of a failure, which takes up to 20 more lives
    #[arg(long)]
    no_shrink: bool,
    /// Repeat a failing command or check for this many seconds before it counts
    #[arg(long, value_name = "SECONDS", default_value_t = 45)]
    patience: u64,
    #[command(flatten)]
    place: Place,
}

/// The mesh, the commands and the programs of a recording.
#[derive(Debug, Args)]
struct Record {
    /// Use this stored mesh, such as one in testnet/tests/integration/operators/released
    #[arg(value_name = "MESH.tar.gz")]
    mesh: PathBuf,
    /// Run these command lines: JSON Lines with a `line` each, such as an earlier recording
    #[arg(value_name = "COMMANDS")]
    commands: PathBuf,
    /// Use the release's programs in this directory
    #[arg(long, value_name = "DIR")]
    binaries: PathBuf,
}

/// The scenario to run, and its options.
#[derive(Debug, Args)]
struct Run {
    /// Run the scenario with this name; see `list`
    #[arg(value_name = "NAME")]
    scenario: String,
    /// Run only this case, if the scenario has independent cases (boot, first-boot, volumes); repeat it for more
    #[arg(long = "case", value_name = "NAME")]
    chosen: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    place: Place,
}

/// Results that remain after the run.
#[derive(Debug, Default, Args)]
struct OutputArgs {
    /// Write the observations as a JSON array, after every step
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Keep the mesh running at the end and print commands to try
    #[arg(long)]
    keep: bool,
}

/// Options of the demo.
#[derive(Debug, Default, Args)]
struct Demo {
    #[command(flatten)]
    output: OutputArgs,
    /// Make a deliberate mistake (revoke, audit, deny, digest); the demo must fail at the step that detects it
    #[arg(long = "break", value_name = "WHAT")]
    sabotage: Option<Sabotage>,
    /// Kill a node about every second, at times derived from SEED, except in steps that stop nodes themselves
    #[arg(long, value_name = "SEED", conflicts_with_all = ["sabotage", "keep"])]
    disturb: Option<u64>,
    /// Run only the short demo
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    place: Place,
}

/// Directories.
#[derive(Debug, Default, Args)]
struct Place {
    /// Store all files in this directory: new, empty, or of an earlier `up` [default: a temporary one, removed after success]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Use the programs in this directory, and compile nothing [default: build them in a checkout; otherwise use those next to this program]
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
}

/// The files and directories to remove on an interrupt.
static REMOVE: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn main() -> ExitCode {
    if let Err(error) = keymesh_testnet::process::forbid_default_addresses() {
        eprintln!("keymesh-testnet: {error}");
        return ExitCode::from(5);
    }
    let cli = Cli::parse();
    if let Err(error) = on_interrupt() {
        eprintln!("keymesh-testnet: cannot handle interrupts: {error}");
    }
    let done = match cli.command {
        Command::Demo(demo) => run_demo(&demo),
        Command::Up(wanted) => up(&wanted),
        Command::Clients { folder, place } => serve_clients(&folder, &place),
        Command::Run(run) => run_named(run),
        Command::Lives(wanted) => live(&wanted),
        Command::Outputs(wanted) => record(&wanted),
        Command::List { steps } => {
            list(steps);
            Ok(ExitCode::SUCCESS)
        }
    };
    done.unwrap_or_else(|error| {
        eprintln!("keymesh-testnet: {error}");
        match error {
            TestnetError::Missing { .. } => ExitCode::from(3),
            _ => ExitCode::from(5),
        }
    })
}

fn list(with_steps: bool) {
    let show = |name: &str, about: &str, steps: Vec<(&str, &str)>| {
        println!("{name:<16} {about}");
        if with_steps {
            steps.iter().for_each(|(name, title)| println!("  {name:<16} {title}"));
            println!();
        }
    };
    let of = |steps: &[Step<DemoState>]| steps.iter().map(|step| (step.name, step.title)).collect();
    show(
        "demo",
        "Main features: a mesh releases keys, is partitioned, revokes, crashes, and is audited",
        of(FULL_DEMO),
    );
    show("demo --short", "The demo without its slow steps", of(SHORT_DEMO));
    for scenario in scenario::ALL {
        show(scenario.name, scenario.about, (scenario.steps)());
    }
}

fn binaries(place: &Place) -> Result<Binaries, TestnetError> {
    match &place.binaries {
        Some(folder) => Binaries::in_folder(folder),
        None => Binaries::find(),
    }
}

/// Creates a mesh without starting nodes. An interrupt removes its directory unless `keep` or `--dir` is set.
fn set_up(nodes: &[topology::Place], place: &Place, keep: bool) -> Result<Testnet, TestnetError> {
    let net = Testnet::new(binaries(place)?, nodes, place.dir.as_deref())?;
    if place.dir.is_none() && !keep {
        remove_on_interrupt(&net.dir);
    }
    Ok(net)
}

/// Runs a life. After a failure, prints a script that fails in the same way.
fn live(wanted: &Lives) -> Result<ExitCode, TestnetError> {
    let folder = wanted.place.binaries.as_deref();
    let settings = Settings {
        binaries: folder.map_or_else(Binaries::find, Binaries::without_clouds)?,
        patience: Duration::from_secs(wanted.patience),
        dir: wanted.place.dir.clone(),
        on_directory: remove_on_interrupt,
    };
    let started = Instant::now();
    let failure = match &wanted.script {
        Some(script) => lives::replay(&settings, script)?,
        None => lives::run(&settings, wanted.seed.unwrap_or_default(), wanted.steps)?,
    };
    let Some(mut failure) = failure else {
        println!("\nall steps passed in {} s", started.elapsed().as_secs());
        return Ok(ExitCode::SUCCESS);
    };
    println!("\n{failure}");
    if !wanted.no_shrink {
        // The failure's directory has to survive an interrupt.
        REMOVE.lock().unwrap_or_else(PoisonError::into_inner).clear();
        failure = lives::shrink(&settings, failure)?;
        println!("\nThe shortened script:\n{}\n\n{failure}", failure.story.join("\n"));
    }
    let programs = folder.map(|folder| format!(" --binaries {}", shell_word(&folder.to_string_lossy())));
    let (script, programs) = (failure.script, programs.unwrap_or_default());
    println!("To reproduce it: keymesh-testnet lives --no-shrink{programs} --script '{script}'");
    Ok(ExitCode::from(1))
}

/// Prints the recording as JSON Lines.
fn record(wanted: &Record) -> Result<ExitCode, TestnetError> {
    let programs = Binaries::in_folder(&wanted.binaries)?;
    let lines: Vec<_> = outputs::read(&wanted.commands)?.into_iter().map(|output| output.line).collect();
    for output in outputs::record(&programs, &wanted.mesh, &lines)? {
        println!("{}", serde_json::to_string(&output).expect("an output is JSON"));
    }
    Ok(ExitCode::SUCCESS)
}

fn run_named(run: Run) -> Result<ExitCode, TestnetError> {
    if run.scenario == "demo" {
        return run_demo(&Demo { output: run.output, place: run.place, ..Demo::default() });
    }
    let scenario = match scenario::find(&run.scenario) {
        Ok(scenario) => scenario,
        Err(error) => {
            eprintln!("keymesh-testnet: {error}");
            return Ok(ExitCode::from(2));
        }
    };
    let cases = (scenario.cases)();
    if let Some(case) = run.chosen.iter().find(|case| !cases.contains(&case.as_str())) {
        let there = if cases.is_empty() { "none".to_owned() } else { cases.join(", ") };
        eprintln!("keymesh-testnet: `{}` has no independent case `{case}`; available cases: {there}", scenario.name);
        return Ok(ExitCode::from(2));
    }
    for (program, package) in scenario.needs {
        packages::ensure(program, package)?;
    }
    let net = set_up(scenario.places, &run.place, run.output.keep)?;
    println!("{}\nall files are in {}", scenario.about, net.dir.display());
    let started = Instant::now();
    let mut runner = Runner::new(run.output.json);
    let (mut net, result) = if run.chosen.is_empty() {
        (scenario.run)(net, &mut runner)
    } else {
        (scenario.run_cases)(net, &mut runner, &run.chosen)
    };
    let steps = runner.records().len();
    print_result(&result, &mut net, steps, started);
    if run.output.keep {
        net.keep_folder();
        println!("\n{}\n\nThe nodes run until you press ctrl-c here.", net.instructions());
        wait_forever();
    }
    Ok(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

/// Prints the result. Keeps the directory of a failed run.
fn print_result(result: &Result<(), StepFailed>, net: &mut Testnet, steps: usize, started: Instant) {
    let took = started.elapsed().as_secs();
    match result {
        Ok(()) => println!("\nall {steps} steps passed in {took} s"),
        Err(failed) => {
            net.keep_folder();
            println!("\nFAILED at step `{}` after {took} s: {}", failed.step, failed.source);
            println!("Logs, commands and data are in {}", net.dir.display());
        }
    }
}

fn run_demo(demo: &Demo) -> Result<ExitCode, TestnetError> {
    packages::ensure("cryptsetup", "cryptsetup-bin")?;
    let net = set_up(&THREE_CLOUDS, &demo.place, demo.output.keep)?;
    println!("five nodes in three clouds; all files are in {}", net.dir.display());
    let mut state = DemoState::new(net, demo.sabotage);
    let mut steps: Vec<&Step<DemoState>> = if demo.short { SHORT_DEMO } else { FULL_DEMO }.iter().collect();
    steps.extend(demo.disturb.map(|_| &AGREE));
    let started = Instant::now();
    let mut killer = None;
    let mut runner = Runner::new(demo.output.json.clone());
    let result = runner.run_through(&mut state, &steps, |step, state, report| {
        match &killer {
            Some(killer) => run_while_killing(killer, step, state, report)?,
            None => (step.run)(state, report)?,
        }
        if let (Some(seed), "nodes") = (demo.disturb, step.name) {
            killer = Some(NodeKiller::start(&state.net, seed));
        }
        Ok(())
    });
    print_result(&result, &mut state.net, steps.len(), started);
    if let (Err(failed), Some(sabotage)) = (&result, demo.sabotage) {
        let right = if failed.step == sabotage.noticed_by() { "as expected" } else { "but another step should have" };
        println!("Step `{}` detected the sabotage `{sabotage:?}`, {right}.", failed.step);
    }
    if demo.output.keep {
        state.net.keep_folder();
        println!("\n{}\n\nThe nodes run until you press ctrl-c here.", state.commands_to_try());
        wait_forever();
    }
    Ok(match (result, demo.sabotage) {
        (Err(_), _) => ExitCode::from(1),
        (Ok(()), Some(sabotage)) => {
            println!("No step detected the sabotage `{sabotage:?}`.");
            ExitCode::from(5)
        }
        (Ok(()), None) => ExitCode::SUCCESS,
    })
}

/// Runs a step while nodes are killed. Steps that stop nodes themselves run undisturbed.
fn run_while_killing(
    killer: &NodeKiller,
    step: &Step<DemoState>,
    state: &mut DemoState,
    report: &mut Observed,
) -> Result<(), TestnetError> {
    if !UNDISTURBED_STEPS.contains(&step.name) {
        killer.resume();
        return (step.run)(state, report);
    }
    // Kill nothing between two undisturbed steps either, because a partition, for example, lasts for several steps.
    if killer.pause() {
        state.net.wait_connected(&state.net.all(), TIMEOUT)?;
    }
    if step.name == AGREE.name {
        let killed = killer.killed();
        report.say(format!("{} kills so far", killed.len()));
        report.note("killed", killed);
    }
    (step.run)(state, report)
}

fn up(wanted: &Up) -> Result<ExitCode, TestnetError> {
    let binaries = binaries(&wanted.place)?;
    let plan = wanted.plan.as_ref().map(|file| planned::read(&binaries, file)).transpose()?;
    let dir = wanted.place.dir.as_deref();
    match plan {
        Some(plan) if wanted.test_failures => test_failures(binaries, plan, dir),
        plan => {
            // Only some of the commands to try need it.
            if let Err(error) = packages::ensure("cryptsetup", "cryptsetup-bin") {
                eprintln!("keymesh-testnet: {error}");
            }
            println!("starting the mesh");
            let mesh = Evaluation::start(binaries, plan.as_ref(), dir)?;
            println!("\n{}", mesh.instructions());
            wait_forever();
        }
    }
}

/// Starts a planned mesh, and causes the failures that the plan names.
fn test_failures(binaries: Binaries, plan: Plan, dir: Option<&Path>) -> Result<ExitCode, TestnetError> {
    println!("starting {} nodes as planned", plan.nodes.len());
    let mut planned = PlannedMesh::start(binaries, plan, dir, planned::SHORT_LEASE)?;
    planned.mesh.set_defaults()?;
    let steps = [&planned::SURVIVED, &planned::ONE_MORE];
    let started = Instant::now();
    let result = Runner::new(None).run(&mut planned, &steps);
    print_result(&result, &mut planned.mesh.net, steps.len(), started);
    Ok(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

/// Starts a mesh with gateways and writes the settings for their clients.
fn serve_clients(folder: &Path, place: &Place) -> Result<ExitCode, TestnetError> {
    fs::create_dir_all(folder).map_err(TestnetError::io("make", folder))?;
    let folder = folder.canonicalize().map_err(TestnetError::io("find", folder))?;
    let file = folder.join(clients::FILE);
    if file.exists() {
        let used = format!("{} exists already; stop the run that uses it, or remove the file", file.display());
        return Err(TestnetError::Unexpected(used));
    }
    let net = set_up(&THREE_CLOUDS, place, false)?;
    println!("starting five nodes in three clouds; all files are in {}", net.dir.display());
    let mesh = ReadyMesh::set_up(net, Duration::from_secs(60))?;
    mesh.set_defaults()?;
    println!("enrolling two gateways and registering their clients");
    let site = ClientSite::start(&mesh.net, &mesh.tenant)?;
    println!("waiting until both gateways answer all clients");
    site.wait_answering(&mesh.net)?;
    remove_on_interrupt(&file);
    site.settings.write(&file)?;
    println!(
        "ready: {}\n\n{}\n\nEverything runs until you press ctrl-c here, and is then removed.",
        file.display(),
        mesh.net.instructions()
    );
    wait_forever();
}

fn remove_on_interrupt(path: &Path) {
    REMOVE.lock().unwrap_or_else(PoisonError::into_inner).push(path.to_owned());
}

fn wait_forever() -> ! {
    loop {
        thread::park();
    }
}

/// On ctrl-c and SIGTERM, ends the child processes, removes the temporary directory, and exits.
fn on_interrupt() -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    thread::Builder::new().name("interrupts".into()).spawn(move || {
        runtime.block_on(async {
            use tokio::signal::unix::{SignalKind, signal};
            let Ok(mut terminate) = signal(SignalKind::terminate()) else { return };
            tokio::select! {
                _ = tokio::signal::ctrl_c() => {}
                _ = terminate.recv() => {}
            }
            process::kill_all();
            for path in REMOVE.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
                // What does not exist yet needs no removal.
                let _ = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            }
            std::process::exit(130);
        });
    })?;
    Ok(())
}
