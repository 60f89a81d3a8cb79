//! Inspects the initramfs images that were built. The tools exit with 0 even if they leave out the agent or what it needs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use keymesh_agent::config::Config;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::proof::ProofFile;
use keymesh_agent::volume::root::plan::{self, Plan};
use keymesh_agent::volume::root::{dracut, room};
use keymesh_agent::{config, machine_key};

use super::volumes::Volume;
use crate::commands::finding::{Check, Finding, Verdict};
use crate::commands::fleet;
use crate::commands::identity::sealing;
use crate::commands::initramfs::Tool;
use crate::commands::settings::Settings;

const MODULES: &str = "/lib/modules";
const INSTALL: &str = "run `keymesh-agent boot install`";

/// Returns the files that the agent needs in an initramfs.
pub fn needed(settings: &Settings) -> Vec<PathBuf> {
    let key = settings.config.identity_file().0.to_owned();
    let (nodes, instance) = (key.with_extension("nodes"), key.with_extension(clone_check::ENDING));
    let folder = Path::new(plan::FOLDER);
    let plan = Plan::files(folder).into_iter().chain([room::Request::file(folder)]);
    let (next, proof) = (machine_key::next_file(&key), ProofFile::beside(&key));
    let all =
        [config::PATH.into(), key, next, proof, nodes, instance].into_iter().chain(fleet::early_boot_files(settings));
    all.chain(plan).filter(|path| path.exists()).collect()
}

/// Returns the files without which an image is faulty. The agent writes its list of addresses at any time, and works without it.
fn essential(settings: &Settings) -> Vec<PathBuf> {
    needed(settings).into_iter().filter(|file| file.extension() != Some("nodes".as_ref())).collect()
}

/// Returns true if one of the agent's files has changed since an image was built.
pub fn are_outdated(settings: &Settings) -> bool {
    let files = essential(settings);
    Image::all().iter().any(|image| newer_file(&image.path, &files).is_some())
}

/// Returns the tool that includes the agent with this key in the initramfs, if one does.
pub fn tool_in_use(settings: &Settings) -> Option<Tool> {
    let included = Config::read_if_there(Path::new(config::PATH)).ok()?;
    Tool::find()
        .ok()
        .filter(|tool| tool.is_switched_on() && included.identity_file().0 == settings.config.identity_file().0)
}

/// Returns the finding about an image that opens volumes, but may lack one of the agent's present files.
pub fn first_outdated(settings: &Settings, tool: Tool) -> Option<Finding> {
    let is_needed =
        tool == Tool::Dracut || Volume::all().iter().any(|volume| volume.is_early) || Path::new(plan::FOLDER).exists();
    is_needed.then(|| inspect(settings, tool))?.into_iter().find(|finding| finding.verdict != Verdict::Ok)
}

/// Returns the kernel modules of the TPM, which are often built in.
pub fn tpm_drivers() -> BTreeSet<String> {
    fs::read_link("/sys/class/tpm/tpm0/device/driver/module")
        .ok()
        .and_then(|module| Some(module.file_name()?.to_str()?.to_owned()))
        .into_iter()
        .collect()
}

/// Returns the kernel modules that drive the wired network interfaces in use.
pub fn network_drivers() -> BTreeSet<String> {
    let is_used = |interface: &PathBuf| {
        let state = fs::read_to_string(interface.join("operstate"));
        state.is_ok_and(|state| state.trim() != "down") && !interface.join("phy80211").exists()
    };
    let interfaces = fs::read_dir("/sys/class/net").into_iter().flatten().flatten().map(|entry| entry.path());
    let modules = interfaces.filter(is_used).filter_map(|at| fs::read_link(at.join("device/driver/module")).ok());
    modules.filter_map(|module| Some(module.file_name()?.to_str()?.to_owned())).collect()
}

/// The initramfs of an installed kernel. Images for rescue and for crash dumps have other names.
pub struct Image {
    pub path: PathBuf,
    kernel: String,
}

impl Image {
    pub fn all() -> Vec<Self> {
        let image = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let kernel =
                name.strip_prefix("initrd.img-").or_else(|| name.strip_prefix("initramfs-")?.strip_suffix(".img"))?;
            let is_installed = Path::new(MODULES).join(kernel).join("modules.dep").exists();
            is_installed.then(|| Self { path: entry.path(), kernel: kernel.to_owned() })
        };
        let mut all: Vec<Self> = fs::read_dir("/boot").into_iter().flatten().flatten().filter_map(image).collect();
        all.sort_by(|one, other| one.path.cmp(&other.path));
        all
    }

    fn listing(&self, tool: Tool) -> Result<String, Finding> {
        let (path, lister) = (self.path.display(), tool.lister());
        let output =
            fs::File::open(&self.path).and_then(|_| Command::new(lister).arg(&self.path).stdin(Stdio::null()).output());
        match output {
            Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            Ok(_) => Err(Check::Initramfs.problem(
                format!("{path} may be damaged, because `{lister}` fails on it"),
                format!("make sure that /boot and /tmp have free space, then {INSTALL}"),
            )),
            Err(error) => Err(Check::Initramfs.not_checked(format!("cannot inspect {path} with `{lister}`: {error}"))),
        }
    }

    /// Selects the modules that the kernel loads from files, leaving out built-in ones.
    fn loadable(&self, modules: &BTreeSet<String>) -> Vec<String> {
        let index = fs::read_to_string(Path::new(MODULES).join(&self.kernel).join("modules.dep")).unwrap_or_default();
        let all = index.lines().filter_map(|line| module_name(line.split(':').next()?));
        all.filter(|name| modules.contains(name)).collect()
    }
}

/// Returns the name of the module in a file such as `kernel/md/dm-crypt.ko.xz`.
fn module_name(path: &str) -> Option<String> {
    Some(path.rsplit('/').next()?.split_once(".ko")?.0.replace('-', "_"))
}

/// Checks that each image can get a key and open a volume with it.
pub fn inspect(settings: &Settings, tool: Tool) -> Vec<Finding> {
    let files = essential(settings);
    let mut modules = network_drivers();
    modules.extend(sealing::is_used(settings).then(tpm_drivers).unwrap_or_default());
    modules.extend(["dm_crypt", "xts", "af_packet"].map(str::to_owned));
    let inspect = |image: Image| {
        let path = image.path.display();
        match image.listing(tool).map(|listing| lack(tool, &listing, &files, &image.loadable(&modules))) {
            Err(finding) => finding,
            Ok(Some((what, remedy))) => Check::Initramfs.problem(format!("{path} lacks {what}"), remedy),
            Ok(None) => match newer_file(&image.path, &files) {
                Some(file) => Check::Initramfs.warning(format!("{path} is older than {}", file.display()), INSTALL),
                None => {
                    Check::Initramfs.ok(format!("{path} has the agent, its files and this machine's network drivers"))
                }
            },
        }
    };
    let findings: Vec<Finding> = Image::all().into_iter().map(inspect).collect();
    let none = "cannot inspect the initramfs, because /boot has no image for an installed kernel";
    if findings.is_empty() { vec![Check::Initramfs.not_checked(none)] } else { findings }
}

/// Returns the first thing that an image lacks, and the remedy.
fn lack(tool: Tool, listing: &str, files: &[PathBuf], modules: &[String]) -> Option<(String, String)> {
    // Links such as /sbin change the start of a path, and `lsinitrd` adds the target of a link.
    let paths = || listing.lines().flat_map(|line| line.split(" -> "));
    let has = |end: &str| paths().any(|path| path.ends_with(end));
    let (opener, package) = tool.opener();
    if !has(opener) {
        return Some((
            "the program that opens volumes".into(),
            format!("install the package {package}, then {INSTALL}"),
        ));
    }
    if !has("bin/keymesh-agent") {
        return Some(("the agent".into(), format!("{INSTALL}, and read the warnings of {}", tool.name())));
    }
    if let Some(file) = files.iter().find(|file| !has(&format!("/{}", file.file_name().unwrap_or_default().display())))
    {
        return Some((
            file.display().to_string(),
            format!("make sure that the configuration is in {}, then {INSTALL}", config::PATH),
        ));
    }
    if tool == Tool::Dracut && Path::new(dracut::MODULE).exists() && !has("etc/crypttab") {
        let remedy = format!("make sure that dracut does not omit the module encrypted-root, then {INSTALL}");
        return Some(("the root's line of crypttab".into(), remedy));
    }
    let included: BTreeSet<String> = paths().filter_map(module_name).collect();
    let module = modules.iter().find(|module| !included.contains(*module))?;
    Some((
        format!("the kernel module {module}"),
        format!("make sure that {} does not omit it, then {INSTALL}", tool.name()),
    ))
}

/// Returns a file that has changed since an image was built. The plan for the root has its own status.
fn newer_file<'a>(image: &Path, files: &'a [PathBuf]) -> Option<&'a PathBuf> {
    let changed = |path: &Path| fs::metadata(path).ok()?.modified().ok();
    files.iter().find(|file| !file.starts_with(plan::FOLDER) && changed(file) > changed(image))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_part_is_named() {
        let parts = [
            (
                "lrwxrwxrwx 1 root root 9 usr/lib/systemd/systemd-cryptsetup -> ../../bin/systemd-cryptsetup",
                "opens volumes",
            ),
            ("usr/bin/keymesh-agent", "the agent"),
            ("var/lib/keymesh/agent.key", "agent.key"),
            ("usr/lib/modules/6.1/kernel/drivers/amazon/net/ena/ena.ko", "module ena"),
            ("usr/lib/modules/6.1/kernel/drivers/md/dm-crypt.ko.xz", "module dm_crypt"),
        ];
        let (files, modules) = ([config::IDENTITY.into()], ["ena", "dm_crypt"].map(str::to_owned));
        let complete = parts.map(|(line, _)| line).join("\n") + "\netc/crypttab";
        assert_eq!(lack(Tool::Dracut, &complete, &files, &modules), None);
        for (line, name) in parts {
            let (what, _) = lack(Tool::Dracut, &complete.replace(line, ""), &files, &modules).expect(name);
            assert!(what.contains(name), "{what}");
        }
    }
}
