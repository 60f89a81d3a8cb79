//! `keymesh-agent boot`: puts the agent into the initramfs and runs it there.
//!
//! The package contains all files. `boot install` only writes the configuration file that enables them, rebuilds
//! the initramfs and inspects it; later kernels include the agent automatically.

pub(super) mod images;
pub(super) mod loader;
pub(super) mod status;
pub(super) mod volumes;

use std::fs;
use std::mem;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use clap::Subcommand;
use keymesh_agent::network::{self, Network};
use keymesh_agent::passphrase::Passphrase;
use keymesh_agent::prompts::answerer::Answerer;
use keymesh_agent::prompts::cryptroot::Cryptroot;
use keymesh_agent::prompts::crypttab;
use keymesh_agent::prompts::release::{Delay, Request, Source};
use keymesh_agent::prompts::systemd::{self, PasswordAgent};
use keymesh_agent::volume::root::plan::{self, Plan};
use keymesh_agent::volume::root::{self, restart, room};
use keymesh_client::keyfile;
use serde_json::json;

use self::volumes::Volume;
use super::failure::{Failure, Status};
use super::finding::{self, Verdict};
use super::fleet::service::Renewing;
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
    /// In an initramfs: shrink the root if `join --encrypt-root` needs room for /boot
    #[command(hide = true)]
    MakeRoom,
    /// In an initramfs: answer passphrase prompts until the root is mounted
    #[command(hide = true)]
    Answer,
    /// In an initramfs: restore the network interfaces
    #[command(hide = true)]
    Leave,
    /// List the files that the agent needs in an initramfs, one per line
    #[command(hide = true)]
    Files,
    /// List the kernel modules of the network interfaces in use and of the TPM, one per line
    #[command(hide = true)]
    Drivers,
}

pub fn run(common: &Common, command: Boot) -> CommandResult {
    match command {
        Boot::Install => install(common),
        Boot::Status => status::show(common),
        Boot::Remove => remove(),
        Boot::Encrypt => encrypt(),
        Boot::MakeRoom => make_room(),
        Boot::Answer => answer(common),
        Boot::Leave => {
            network::leave(Path::new(USED));
            Ok(Report::new("", json!({}), Vec::new()))
        }
        Boot::Files => files(common),
        Boot::Drivers => {
            let drivers = Vec::from_iter(images::network_drivers().into_iter().chain(images::tpm_drivers()));
            Ok(Report::new(drivers.join("\n"), json!({ "drivers": drivers }), Vec::new()))
        }
    }
}

/// Adds the agent to the initramfs.
fn install(common: &Common) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let volumes = Volume::all();
    finding::require(status::fleet_problem(&settings, &volumes).as_slice(), Status::Refused)?;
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
    settings.warn(volumes.iter().filter_map(Volume::fault).map(|fault| fault.to_string()));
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
    let findings = status::early_findings(&settings, tool, &volumes);
    settings.warn(finding::require(&findings, Status::Other)?);
    let result = match findings.iter().all(|finding| finding.verdict == Verdict::Ok) {
        _ if findings.is_empty() => "the agent is enabled, but no volume needs it in the initramfs yet",
        true => "the initramfs opens volumes with keys from the mesh",
        false => "the agent is enabled for the initramfs; see the warnings",
    };
    let exposure = match keyfile::sealed::exists(&settings.identity_path()) {
        true => "",
        false => "/boot is not encrypted, so anyone who can read the initramfs there has the agent's key; ",
    };
    let text = format!(
        "{result}\n  built by    {}\n  enabled by  {switch}\n{exposure}`keymesh-agent boot remove` undoes this",
        tool.name()
    );
    let json = json!({ "tool": tool.name(), "switch": switch, "changed": is_new });
    Ok(Report::new(text, json, settings.warnings))
}

/// Removes the agent from the initramfs.
fn remove() -> CommandResult {
    let tool = Tool::find()?;
    if tool == Tool::InitramfsTools && tool.is_switched_on() && Volume::all().iter().any(|volume| volume.is_early) {
        initramfs::keep_root_reachable()?;
    }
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

/// Lists the agent's files for the hooks that build the initramfs.
fn files(common: &Common) -> CommandResult {
    let settings = Settings::read(common)?;
    let files = images::needed(&settings);
    let text: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
    let json = json!({ "files": files.iter().map(|path| path_json(path)).collect::<Vec<_>>() });
    Ok(Report { needed: true, ..Report::new(text.join("\n"), json, Vec::new()) })
}

/// Reports why the root stays as it is, also to the running system.
fn stays(why: String) -> Failure {
    restart::note_obstacle(&why);
    Failure::new(Status::Refused, format!("keymesh: the root is not encrypted: {why}"))
}

/// Prints a line on a console to which other programs write, too.
fn say_with_name(line: &str) {
    print_stderr(&format!("keymesh: {line}"));
}

fn make_room() -> CommandResult {
    let request = room::Request::read(Path::new(plan::FOLDER)).ok_or_else(|| stays("nothing is planned".to_owned()))?;
    request.carry_out(say_with_name).map_err(stays)?;
    Ok(Report::new("keymesh: there is room for /boot", json!({}), Vec::new()))
}

/// Starts to encrypt the root in place, as planned by `volume encrypt-root`.
fn encrypt() -> CommandResult {
    let folder = Path::new(plan::FOLDER);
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
    let source = |say: fn(&str)| Networked {
        source: Renewing::new(mesh(common), common).reporting(say),
        is_started: false,
        say,
    };
    match Cryptroot::find() {
        Some(prompts) => {
            Answerer::new(prompts, source(say_with_name), expected(Path::new(crypttab::INITRAMFS)), say_with_name).run()
        }
        None => {
            let prompts = PasswordAgent::new(Path::new(systemd::FOLDER));
            Answerer::new(prompts, source(print_stderr), expected(Path::new(crypttab::PATH)), print_stderr).run()
        }
    }
}

/// A mesh whose network is brought up only when the first key is needed, so that other boots keep their network as it
/// is.
struct Networked<S> {
    source: S,
    is_started: bool,
    say: fn(&str),
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the source")]
impl<S: Source> Source for Networked<S> {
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
        network::use_name_servers(Path::new(USED), Path::new("/etc/resolv.conf"));
        let answers = self.source.get(requests);
        if answers.iter().any(|answer| matches!(answer, Err(Delay::Unreachable(_)))) {
            network::send_small_packets(Path::new(USED));
        }
        answers
    }

    fn instance(&mut self) -> Option<String> {
        self.source.instance()
    }

    fn distrust(&mut self, request: &Request) -> Option<SocketAddr> {
        self.source.distrust(request)
    }
}

#[cfg(test)]
mod tests {
    use keymesh_access::Class;
    use keymesh_agent::volume::{Token, TokenFields};
    use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};

    use super::*;

    /// A source whose last key came from this node.
    struct Lessee(SocketAddr);

    impl Source for Lessee {
        fn get(&mut self, _: &[Request]) -> Vec<Result<Passphrase, Delay>> {
            Vec::new()
        }

        fn instance(&mut self) -> Option<String> {
            None
        }

        fn distrust(&mut self, _: &Request) -> Option<SocketAddr> {
            Some(self.0)
        }
    }

    #[test]
    fn an_initramfs_distrusts_the_node_that_sent_a_wrong_key() {
        let liar = SocketAddr::from(([127, 0, 0, 1], 1));
        let token = Token::new(TokenFields {
            mesh: MeshId::from_bytes([1; 32]),
            tenant: TenantId::from_bytes([2; 32]),
            key: KeyId::from_bytes([3; 32]),
            key_version: VersionId::from_bytes([4; 16]),
            class: Class::Leased,
            addresses: Vec::new(),
            root_public: None,
        });
        let mut source = Networked { source: Lessee(liar), is_started: true, say: print_stderr };
        assert_eq!(source.distrust(&Request::new(token)), Some(liar));
    }
}
