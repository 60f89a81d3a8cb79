//! `keymesh-agent boot`: puts the agent into the initramfs and runs it there.
//!
//! The package contains all files. `boot install` only writes the configuration file that enables them, and rebuilds
//! the initramfs; later kernels include the agent automatically.

use std::cell::LazyCell;
use std::fmt::Write as _;
use std::fs;
use std::mem;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use clap::Subcommand;
use keymesh_agent::network::{self, Network};
use keymesh_agent::passphrase::Passphrase;
use keymesh_agent::prompts::answerer::Answerer;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::prompts::cryptroot::Cryptroot;
use keymesh_agent::prompts::crypttab::{self, Entry};
use keymesh_agent::prompts::header;
use keymesh_agent::prompts::release::{Delay, Mesh, Request, Source};
use keymesh_agent::prompts::systemd::{self, PasswordAgent};
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::root::plan::{self, Plan};
use keymesh_agent::volume::root::{self, progress};
use serde_json::json;

use super::failure::{Failure, Status};
use super::initramfs::{self, Tool};
use super::options::Common;
use super::report::{CommandResult, Report, path_json, print_stderr};
use super::serve::{expected, mesh};
use super::settings::Settings;

/// Lists the network interfaces that the agent has configured in an initramfs.
const USED: &str = "/run/keymesh/interfaces";

/// Maximum time for the root's disk to appear.
const DISK_WAIT: Duration = Duration::from_secs(30);

/// Time to wait for a network address before the first query to the mesh.
const ADDRESS_WAIT: Duration = Duration::from_secs(2);

/// The commands of `keymesh-agent boot`.
#[derive(Debug, Subcommand)]
pub enum Boot {
    /// Have the initramfs open volumes with keys from the mesh
    Install,
    /// Show whether the initramfs contains the agent, and which volumes it opens
    Status,
    /// Remove the agent and its key from the initramfs
    Remove,
    /// In an initramfs: start to encrypt the root if that is planned, and print its line for crypttab
    #[command(hide = true)]
    Encrypt,
    /// In an initramfs: answer passphrase prompts until the root is mounted
    #[command(hide = true)]
    Answer,
    /// In an initramfs: restore the network interfaces
    #[command(hide = true)]
    Leave,
    /// List the files that the agent needs in an initramfs, one per line
    #[command(hide = true)]
    Files,
}

pub fn run(common: &Common, command: Boot) -> CommandResult {
    match command {
        Boot::Install => install(common),
        Boot::Status => status(common),
        Boot::Remove => remove(),
        Boot::Encrypt => encrypt(),
        Boot::Answer => answer(common),
        Boot::Leave => {
            network::leave(Path::new(USED));
            Ok(Report::new("", json!({}), Vec::new()))
        }
        Boot::Files => files(common),
    }
}

/// Adds the agent to the initramfs.
fn install(common: &Common) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let tool = Tool::ready()?;
    // Fail now rather than build an initramfs that cannot get a key.
    settings.machine_key()?;
    settings.mesh()?;
    if settings.config.nodes.is_empty() {
        settings.warn(Some(
            "no `nodes` are configured; the agent will only query those in the volumes' headers".to_owned(),
        ));
    }
    settings.warn(network_warning());
    let volumes = Volume::all();
    settings.warn(volumes.iter().filter_map(Volume::warning));
    if volumes.iter().all(|volume| volume.is_here && !volume.is_ours) {
        settings.warn(Some(
            "no volume in /etc/crypttab has a keymesh token yet, so the agent will open nothing at boot".to_owned(),
        ));
    }
    let (switch, _) = tool.switch();
    let is_new = initramfs::switch_on(tool)?;
    print_stderr(&format!(
        "{}rebuilding the initramfs with the agent and its key ({}); this takes a while",
        if is_new { format!("wrote {switch}; ") } else { String::new() },
        tool.command()
    ));
    initramfs::rebuild(tool)?;
    let text = format!(
        "the initramfs opens volumes with keys from the mesh\n  built by    {}\n  enabled by  {switch}\n/boot is not \
         encrypted, so anyone who can read the initramfs there has the agent's key; `keymesh-agent boot remove` undoes \
         this",
        tool.name()
    );
    let json = json!({ "tool": tool.name(), "switch": switch, "changed": is_new });
    Ok(Report::new(text, json, settings.warnings))
}

/// Removes the agent from the initramfs.
fn remove() -> CommandResult {
    let tool = Tool::find()?;
    let removed = initramfs::switch_off()?;
    let json = json!({ "tool": tool.name(), "removed": removed });
    if removed.is_empty() {
        return Ok(Report::new("the initramfs does not contain the agent; nothing to do", json, Vec::new()));
    }
    print_stderr(&format!("removed {}; rebuilding the initramfs without the agent", removed.join(", ")));
    initramfs::rebuild(tool)?;
    let text = "removed the agent and its key from the initramfs; volumes ask for a passphrase at the next boot";
    Ok(Report::new(text, json, Vec::new()))
}

/// A volume of `/etc/crypttab`.
struct Volume {
    entry: Entry,
    /// True if its device exists. It need not: images for other machines are also prepared here.
    is_here: bool,
    /// The error that prevents reading its header.
    trouble: Option<String>,
    is_ours: bool,
    takes_text: bool,
    /// True if the initramfs opens it rather than the running system.
    is_early: bool,
    /// True if nothing starts its systemd unit at boot.
    is_forgotten: bool,
}

impl Volume {
    fn all() -> Vec<Self> {
        let machine = Machine::default();
        let is_needed = |name: &str| machine.named(name).is_some_and(|open| machine.needs(&open, &[]).is_some());
        let is_remote_off = LazyCell::new(is_remote_target_disabled);
        let mounted = crypttab::mounted(Path::new(crypttab::FSTAB));
        let volume = |entry: Entry| {
            let is_here = entry.volume.exists();
            let read = if is_here { header::read(&entry.volume) } else { Ok(None) };
            let ours = read.as_ref().ok().and_then(Option::as_ref);
            let is_early = entry.has("initramfs") || entry.has("x-initrd.attach") || is_needed(&entry.name);
            let is_remote = entry.has("_netdev") && !entry.has("noauto") && !is_early;
            Self {
                is_here,
                is_ours: ours.is_some(),
                takes_text: ours.is_some_and(|ours| ours.takes_text),
                is_early,
                is_forgotten: is_remote && !mounted.contains(&entry.name) && *is_remote_off,
                trouble: read.err(),
                entry,
            }
        };
        crypttab::read(Path::new(crypttab::PATH)).into_iter().map(volume).collect()
    }

    fn warning(&self) -> Option<String> {
        let name = &self.entry.name;
        let what = match self {
            Self { trouble: Some(trouble), .. } => return Some(format!("`{name}` cannot be checked: {trouble}")),
            Self { is_ours: false, .. } => return None,
            _ if !self.entry.asks => "has a key file or keyscript in /etc/crypttab, so the agent does not open it",
            Self { takes_text: false, .. } => {
                "has no key slot for prompts, so the mesh's key cannot open it at boot; add one with `keymesh-agent \
                 volume adopt`"
            }
            _ if !self.is_early && !self.entry.has("_netdev") => {
                "needs the option _netdev in /etc/crypttab and /etc/fstab; without it, the system waits for it before \
                 the network is up"
            }
            Self { is_forgotten: true, .. } => {
                "stays closed at boot, because /etc/fstab does not mount it and remote-cryptsetup.target is disabled; \
                 run `systemctl enable remote-cryptsetup.target`"
            }
            _ if self.entry.has_unstable_name() => {
                "has a device name in /etc/crypttab that can change at each boot; write UUID= and the id that \
                 `cryptsetup luksUUID` prints instead"
            }
            _ => return None,
        };
        Some(format!("`{name}` {what}"))
    }
}

/// Returns true if systemd opens a volume with `_netdev` only when something mounts it, as on Debian.
fn is_remote_target_disabled() -> bool {
    let mut command = Command::new("systemctl");
    // With `--root`, systemctl reads files and needs no running systemd, so this also works in a chroot.
    let state = command.args(["--root=/", "is-enabled", "remote-cryptsetup.target"]).stderr(Stdio::null()).output();
    state.is_ok_and(|state| state.stdout.trim_ascii() == b"disabled")
}

/// Returns a warning if it is unclear whether the initramfs will have a network.
fn network_warning() -> Option<String> {
    let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let has_network = routes.lines().nth(1).is_some();
    (!has_network).then(|| {
        "this system has no IPv4 network now; at boot, the agent gets an address by DHCP or from the kernel argument \
         `ip=`"
            .to_owned()
    })
}

/// Shows what will happen at the next boot.
fn status(common: &Common) -> CommandResult {
    let settings = Settings::read(common)?;
    let tool = Tool::find()?;
    let (switch, _) = tool.switch();
    let is_on = Path::new(switch).exists();
    let volumes = Volume::all();
    let root = progress(Path::new(plan::FOLDER));
    // dracut includes the agent in any case.
    let is_needed = tool == Tool::Dracut || root.is_some() || volumes.iter().any(|volume| volume.is_early);
    let agent = match (is_on, is_needed) {
        (true, true) => "with the agent",
        (true, false) => "without the agent, because no volume is opened there",
        (false, _) if !initramfs::being_removed().is_empty() => {
            "perhaps still with the agent and its key, because `keymesh-agent boot remove` did not finish; run it again"
        }
        (false, _) => "without the agent (`keymesh-agent boot install` adds it)",
    };
    let mut text = format!("initramfs  {}, {agent}\n", tool.name());
    let mut warnings = Vec::new();
    let images = images();
    if is_on {
        let needed = needed(&settings);
        // The agent updates its list of addresses itself, and an old list does no harm. The plan for the root has its
        // own status.
        let is_checked =
            |path: &&PathBuf| path.extension() != Some("nodes".as_ref()) && !path.starts_with(plan::FOLDER);
        let written = needed.iter().filter(is_checked);
        let newest = written.filter_map(|path| Some((fs::metadata(path).ok()?.modified().ok()?, path))).max();
        for (image, made) in &images {
            if let Some((_, path)) = newest.filter(|(changed, _)| changed > made) {
                warnings.push(format!(
                    "{} is older than {}: run `keymesh-agent boot install` again",
                    image.display(),
                    path.display()
                ));
            }
        }
    }
    for volume in &volumes {
        let what = match (volume.is_ours, volume.is_early) {
            (false, _) if !volume.is_here => "state unknown, because its device does not exist",
            (false, _) if volume.trouble.is_some() => "its header cannot be read; see the warning",
            (false, _) => "no keymesh token, so the agent ignores it",
            (true, true) => "opened in the initramfs",
            (true, false) if volume.is_forgotten => "not opened at boot; see the warning",
            (true, false) => "opened in the running system by the service keymesh-agent",
        };
        let _ = writeln!(text, "{:<10} {what}", volume.entry.name);
    }
    warnings.extend(volumes.iter().filter_map(Volume::warning));
    if let Some(root) = &root {
        let _ = writeln!(text, "the root   {root}");
    }
    let listed: Vec<_> = volumes
        .iter()
        .map(|volume| json!({ "name": volume.entry.name, "ours": volume.is_ours, "early": volume.is_early }))
        .collect();
    let images: Vec<_> = images.iter().map(|(path, _)| path_json(path)).collect();
    let json =
        json!({ "tool": tool.name(), "installed": is_on, "images": images, "volumes": listed, "encrypt_root": root });
    Ok(Report::new(text, json, warnings))
}

/// Returns the initramfs images in `/boot` with their modification times.
fn images() -> Vec<(PathBuf, SystemTime)> {
    let entries = fs::read_dir("/boot").into_iter().flatten().flatten();
    let is_image = |name: &str| name.starts_with("initrd.img-") || name.starts_with("initramfs-");
    let images = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_image));
    images.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?.modified().ok()?))).collect()
}

/// Returns the files that the agent needs in an initramfs.
fn needed(settings: &Settings) -> Vec<PathBuf> {
    let key = settings.config.identity_file().0.to_owned();
    let config = PathBuf::from(keymesh_agent::config::PATH);
    let (nodes, instance) = (key.with_extension("nodes"), key.with_extension(clone_check::ENDING));
    let plan = Plan::files(Path::new(plan::FOLDER));
    [config, key, nodes, instance].into_iter().chain(plan).filter(|path| path.exists()).collect()
}

/// Lists these files for the hooks that build the initramfs.
fn files(common: &Common) -> CommandResult {
    let settings = Settings::read(common)?;
    let files = needed(&settings);
    let text: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
    let json = json!({ "files": files.iter().map(|path| path_json(path)).collect::<Vec<_>>() });
    Ok(Report { needed: true, ..Report::new(text.join("\n"), json, Vec::new()) })
}

/// Starts to encrypt the root in place, as planned by `volume encrypt-root`.
fn encrypt() -> CommandResult {
    let folder = Path::new(plan::FOLDER);
    let stays = |why: String| Failure::new(Status::Refused, format!("keymesh: the root is not encrypted: {why}"));
    let plan = Plan::read(folder).map_err(stays)?.ok_or_else(|| stays("nothing is planned".to_owned()))?;
    let device = plan.device();
    let until = Instant::now() + DISK_WAIT;
    while !device.exists() && Instant::now() < until {
        thread::sleep(Duration::from_millis(100));
    }
    let device = fs::canonicalize(&device).map_err(|_| stays(format!("{} does not exist", device.display())))?;
    root::start_encryption(&plan, folder, &device).map_err(stays)?;
    let line = format!("{} UUID={} none luks", plan.name, plan.uuid);
    Ok(Report { needed: true, ..Report::new(line, json!({ "device": path_json(&device) }), Vec::new()) })
}

/// Answers the prompts of an initramfs until the process is ended.
fn answer(common: &Common) -> CommandResult {
    let source = |say: fn(&str)| Networked { source: mesh(common), is_started: false, say };
    match Cryptroot::find() {
        Some(prompts) => {
            // Other programs write to this console, too.
            let say = |line: &str| print_stderr(&format!("keymesh: {line}"));
            Answerer::new(prompts, source(say), expected(Path::new(crypttab::INITRAMFS)), say).run()
        }
        None => {
            let prompts = PasswordAgent::new(Path::new(systemd::FOLDER));
            Answerer::new(prompts, source(print_stderr), expected(Path::new(crypttab::PATH)), print_stderr).run()
        }
    }
}

/// A mesh whose network is brought up only when the first key is needed, so that other boots keep their network as it
/// is.
struct Networked {
    source: Mesh,
    is_started: bool,
    say: fn(&str),
}

impl Source for Networked {
    fn get(&mut self, requests: &[Request]) -> Vec<Result<Passphrase, Delay>> {
        if !mem::replace(&mut self.is_started, true) {
            let began = Instant::now();
            match Network::start(Path::new(USED)) {
                Ok(network) if network.wait(ADDRESS_WAIT) => {
                    (self.say)(&format!("the network was up after {:.2} s", began.elapsed().as_secs_f32()));
                }
                Ok(_) => {}
                Err(error) => (self.say)(&format!("cannot bring the network up: {error}")),
            }
        }
        let answers = self.source.get(requests);
        if answers.iter().any(|answer| matches!(answer, Err(Delay::Unreachable(_)))) {
            network::send_small_packets(Path::new(USED));
        }
        answers
    }

    fn instance(&mut self) -> Option<String> {
        self.source.instance()
    }
}
