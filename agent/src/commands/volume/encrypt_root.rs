//! `volume encrypt-root`: prepares a running machine so that its root is encrypted from the next restart.
//!
//! The root is not touched until the mesh has released the key and the recovery passphrase was tested with the new
//! header.

mod repeat;
mod resume;
mod saved_plan;
pub(in crate::commands) mod unattended;

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use keymesh_access::{CheckedKey, NewSlot};
use keymesh_agent::key_use;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::crypttab;
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::root::plan::{self, Plan, Stage};
use keymesh_agent::volume::root::survey::{Boot, HeaderSpace, Root};
use keymesh_agent::volume::root::{ROOM, file_system, restart, room};
use keymesh_agent::volume::{Token, VolumeError};
use keymesh_client::recovery::Passphrase;
use keymesh_client::system;
use keymesh_wire::ids::KeyId;
use serde_json::{Value, json};

use super::opener::{checked_key, fields};
use super::recovery::{check_new, hand_over};
use crate::commands::boot::{images, loader};
use crate::commands::failure::{Failure, Status};
use crate::commands::finding;
use crate::commands::fleet;
use crate::commands::initramfs::{self, Tool};
use crate::commands::join::own_key;
use crate::commands::key::{get, release_json};
use crate::commands::options::{Common, NewVolumeKey, WantedKey};
use crate::commands::report::{CommandResult, Report, path_json, print_stderr};
use crate::commands::settings::Settings;
use crate::commands::{files, programs};
use saved_plan::{delete, folder, unwritten, withdraw, write};

/// Names under `/dev/mapper` for the root; the first free one is used.
const NAMES: [&str; 3] = ["root", "cryptroot", "keymesh-root"];

/// The last line of the output.
const RESTART: &str =
    "Restart the machine when convenient; the encryption begins then, and `keymesh-agent boot status` shows it";

const UNDO_FIRST: &str =
    "An initramfs may still begin the encryption; run `keymesh-agent volume encrypt-root --undo` before a restart";

const CANCELLED: &str = "the root stays unencrypted, and the recovery passphrase is void";

/// The options of `volume encrypt-root`.
#[derive(Debug, Args)]
pub struct EncryptRoot {
    #[command(flatten)]
    key: NewVolumeKey,
    /// Write the recovery passphrase to this new file on another disk, readable only by its owner, instead of showing
    /// it
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Only show what would be changed
    #[arg(long)]
    dry_run: bool,
    /// Undo the preparation; possible until the next restart
    #[arg(long, conflicts_with_all = ["key", "save", "dry_run"])]
    undo: bool,
    /// Resume encryption after the restart; a service runs this
    #[arg(long, hide = true, conflicts_with_all = ["key", "save", "dry_run", "undo"])]
    go_on: bool,
}

pub(super) fn run(common: &Common, how: EncryptRoot) -> CommandResult {
    let EncryptRoot { key, save, dry_run, undo, go_on } = how;
    if undo {
        undo_preparation()
    } else if go_on {
        ensure_no_failed_restart()?;
        // The service repeats this after every status except that of a refusal.
        resume::resume(common).map_err(|failure| Failure { status: Status::Other, ..failure })
    } else {
        prepare(common, key.named().as_ref(), save.as_deref(), dry_run)
    }
}

fn refused(text: impl ToString) -> Failure {
    Failure::new(Status::Refused, text)
}

fn prepare(common: &Common, named: Option<&WantedKey>, save: Option<&Path>, dry_run: bool) -> CommandResult {
    if common.json && save.is_none() && !dry_run {
        return Err(Failure::new(Status::Usage, "--json needs a file for the recovery passphrase; pass --save FILE"));
    }
    let mut settings = Settings::read(common)?;
    if let Some(problem) = fleet::early_boot_problem(&settings) {
        return Err(refused(problem));
    }
    let (tool, root, warnings) = survey()?;
    settings.warn(warnings);
    let left = Plan::read(folder()).map_err(Failure::other)?;
    match left.map(|plan| (plan.stage, plan)) {
        Some((Stage::Prepared, _)) => {
            ensure_no_failed_restart()?;
            return Err(refused(
                "encryption is already prepared; restart the machine. If you do not have the recovery passphrase, run \
                 `keymesh-agent volume encrypt-root --undo` first, then this command again",
            ));
        }
        Some((Stage::Preparing, plan)) if !dry_run => {
            let wanted = named.cloned().unwrap_or_else(|| WantedKey::newest(plan.token.key));
            return repeat::complete(settings, tool, &root, plan, &wanted, save);
        }
        Some((Stage::Withdrawn, _)) if !dry_run => {
            // An initramfs may still contain that plan, so rebuild it before deleting the files that the plan needs.
            print_stderr(&format!(
                "an earlier run was interrupted; rebuilding the initramfs without its plan first ({})",
                tool.command()
            ));
            initramfs::rebuild(tool)?;
            delete()?;
        }
        Some(_) | None => {}
    }
    if let Some(save) = save {
        check_place(&root, save)?;
        check_new(save)?;
    }
    let key = named.map(|wanted| checked_key(&mut settings, wanted)).transpose()?;
    if key.is_none() {
        own_key::ensure_possible(&settings)?;
    }
    let changes = describe(&root, tool);
    if dry_run {
        let text = format!("{changes}\nNothing was changed");
        return Ok(Report::new(text, json!({ "changed": false, "root": facts(&root) }), settings.warnings));
    }
    print_stderr(&changes);

    let (key, got) = match key.zip(named) {
        Some((key, wanted)) => (key, get(&mut settings, key, wanted)?),
        None => own_key::for_root(common, &mut settings)?,
    };
    carry_out(&mut settings, (tool, &root), (key, &got), |passphrase| hand_over(save, passphrase))?;
    Ok(prepared(settings, &root, key, got, save))
}

/// Checks that this machine's root can be encrypted, and changes nothing. Also returns warnings.
fn survey() -> Result<(Tool, Root, Vec<String>), Failure> {
    Cryptsetup::find()?.check()?;
    let tool = Tool::ready()?;
    let root = Root::survey().map_err(unsuitable)?;
    Ok((tool, root, check_boot(tool)?))
}

fn unsuitable(why: String) -> Failure {
    refused(format!("cannot encrypt the root in place: {why}"))
}

/// Turns unencrypted swap off, now and for later boots, because the root's data would reach it through memory.
fn end_plain_swap(root: &Root) -> Result<(), Failure> {
    for swap in &root.plain_swap {
        let swap_off = || {
            // systemd names a unit after each name of the device, whether it comes from /etc/fstab or from the partition's type.
            let links =
                files::entries(Path::new("/dev/disk")).flat_map(|folder| Vec::from_iter(files::entries(&folder)));
            let links = links.chain(files::entries(Path::new("/dev/mapper")));
            let names =
                links.filter(|link| link.canonicalize().is_ok_and(|device| device == *swap)).chain([swap.clone()]);
            let escaped = Command::new("systemd-escape").args(["--path", "--suffix=swap"]).args(names).output();
            let units = escaped.map_err(|error| Failure::other(format!("cannot run systemd-escape: {error}")))?.stdout;
            let units = String::from_utf8_lossy(&units);
            programs::run("swapoff", "mount", &["--", &swap.to_string_lossy()])?;
            programs::run(
                "systemctl",
                "systemd",
                &Vec::from_iter(["mask", "--"].into_iter().chain(units.split_whitespace())),
            )
        };
        swap_off().map_err(|failure| {
            refused(format!("cannot turn off the unencrypted swap {}: {}; do that first", swap.display(), failure.text))
        })?;
    }
    Ok(())
}

/// Makes the next restart encrypt the root. `hand_over` gets the recovery passphrase before the plan exists.
fn carry_out(
    settings: &mut Settings,
    (tool, root): (Tool, &Root),
    (key, got): (KeyId, &CheckedKey<NewSlot>),
    hand_over: impl FnOnce(&Passphrase) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let token = Token::new(fields(settings, key, got)?);
    end_plain_swap(root)?;
    let boot = root.boot.separate_boot(&root.partition).map_err(|why| {
        Failure::other(format!(
            "cannot give /boot its own partition: {why}; the machine starts as before, so run this command again"
        ))
    })?;
    let (passphrase, plan) = create_plan(&Cryptsetup::find()?, root, boot, got, token)?;
    hand_over(&passphrase)?;
    if root.room == HeaderSpace::Behind {
        root.partition.grow(ROOM).map_err(Failure::other)?;
    }
    write(&plan)?;
    make_initramfs(settings, tool, plan)
}

/// Reports that the next restart encrypts the root.
fn prepared<P>(mut settings: Settings, root: &Root, key: KeyId, got: CheckedKey<P>, save: Option<&Path>) -> Report {
    let recovery = match save {
        Some(save) => {
            format!("The recovery passphrase is in {}. Copy it off this machine before you restart it", save.display())
        }
        None => {
            "The recovery passphrase is above, including its spaces. It was tested and is not shown again: write it \
             down"
                .to_owned()
        }
    };
    let mut json = release_json(key, &got);
    json["changed"] = true.into();
    json["root"] = facts(root);
    json["saved"] = json!(save.map(path_json));
    settings.warn(got.warnings().to_vec());
    Report::new(format!("{recovery}.\n{RESTART}"), json, settings.warnings)
}

fn facts(root: &Root) -> Value {
    json!({
        "device": path_json(&root.partition.device),
        "bytes": root.partition.bytes,
        "grows": root.room == HeaderSpace::Behind,
        "shrinks": root.room == HeaderSpace::Inside,
        "moves_boot": matches!(root.boot, Boot::Inside(_)),
    })
}

/// Rejects a file for the recovery passphrase that is on the disk that the passphrase opens.
fn check_place(root: &Root, save: &Path) -> Result<(), Failure> {
    let is_on_disk = Machine::default().would_store(&root.partition.disk, save);
    if is_on_disk.map_err(|error| refused(format!("cannot save to {}: {error}", save.display())))? {
        return Err(refused(format!(
            "{} is on {}, the disk that the recovery passphrase opens; save it on another disk, or in memory as \
             /run/recovery.txt, and copy it away before the restart",
            save.display(),
            root.partition.disk.display()
        )));
    }
    Ok(())
}

/// Checks that the machine could boot from an encrypted root. Returns warnings.
fn check_boot(tool: Tool) -> Result<Vec<String>, Failure> {
    if !tool.has_opener() {
        let (_, package) = tool.opener();
        return Err(refused(format!("the initramfs could not open an encrypted root; install the package {package}")));
    }
    let mut findings = vec![loader::loads_initramfs()];
    findings.extend((tool == Tool::Dracut).then(loader::suits_dracut));
    finding::require(&findings, Status::Refused)
}

fn ensure_no_failed_restart() -> Result<(), Failure> {
    restart::failure(folder()).map_or(Ok(()), |why| Err(refused(format!("the root {why}; {}", restart::REMEDY))))
}

/// Rebuilds the initramfs with a plan that is already written, and inspects it.
fn make_initramfs(settings: &mut Settings, tool: Tool, plan: Plan) -> Result<(), Failure> {
    initramfs::switch_on(tool)?;
    if let Err(error) = initramfs::rebuild(tool) {
        // After a failure, no initramfs may contain the plan, not even that of the next kernel.
        return withdraw(plan).and(Err(Failure { text: format!("{}\n{UNDO_FIRST}", error.text), ..error }));
    }
    // GRUB has a new configuration if /boot has moved.
    match check_boot(tool).and_then(|_| finding::require(&images::inspect(settings, tool), Status::Other)) {
        Ok(warnings) => settings.warn(warnings),
        // Such an image could encrypt the root, and then fail to open it.
        Err(fault) => {
            let end = cancel(tool, plan)
                .map_or_else(|error| format!("{}\n{UNDO_FIRST}", error.text), |()| CANCELLED.to_owned());
            return Err(Failure { text: format!("{}\n{end}", fault.text), ..fault });
        }
    }
    restart::expect(folder()).map_err(unwritten)?;
    write(&Plan { stage: Stage::Prepared, ..plan })
}

/// Describes what will be changed, and when.
fn describe(root: &Root, tool: Tool) -> String {
    let device = root.partition.device.display();
    let mut text = format!("{device}, this machine's root, will be encrypted in place:");
    let mut now = match &root.boot {
        Boot::Apart(..) => String::new(),
        Boot::Unread(..) => "GRUB is reinstalled, so that it reads the new /boot; ".to_owned(),
        Boot::Inside(_) => format!(
            "/boot moves to a new partition of 512 MiB on {}, and GRUB is reinstalled to read it; ",
            root.partition.disk.display()
        ),
    };
    for swap in &root.plain_swap {
        let _ = write!(now, "the unencrypted swap {} is turned off, and its units are masked; ", swap.display());
    }
    if root.room == HeaderSpace::Behind {
        let _ = write!(now, "{device} grows by 32 MiB into the free space behind it; ");
    }
    let _ =
        write!(text, "\n  now           {now}the initramfs is rebuilt with the agent and its key ({})", tool.command());
    let smaller = if root.room == HeaderSpace::Inside { "the file system shrinks by 32 MiB, and " } else { "" };
    let _ = write!(text, "\n  next restart  {smaller}the root becomes an encrypted volume, which the mesh opens");
    text.push_str(
        "\n  after that    its data are encrypted while the machine runs; /etc/crypttab and /etc/fstab name the volume",
    );
    text
}

/// Makes the volume's header and its plan. Only the plan's directory is changed, and the plan is not written yet.
fn create_plan(
    cryptsetup: &Cryptsetup,
    root: &Root,
    boot: (String, String),
    got: &CheckedKey<NewSlot>,
    token: Token,
) -> Result<(Passphrase, Plan), Failure> {
    let passphrase = Passphrase::random(&mut system::randomness());
    let bytes = root.partition.bytes + if root.room == HeaderSpace::Behind { ROOM } else { 0 };
    let uuid = random_uuid();
    // Remove the files of an interrupted run.
    let _ = fs::remove_dir_all(folder());
    fs::create_dir_all(folder()).map_err(unwritten)?;
    let blank = |name: &str| {
        let path = folder().join(name);
        File::create(&path).and_then(|file| file.set_len(bytes)).map_err(unwritten).map(|()| path)
    };
    let (whole, header) = (blank("blank")?, blank(plan::HEADER)?);
    cryptsetup.begin_encryption(&whole, &(&passphrase).into(), &uuid)?;
    let used = cryptsetup.header(&whole)?.used();
    let copy = || {
        std::io::copy(
            &mut std::io::Read::take(File::open(&whole)?, used),
            &mut File::options().write(true).open(&header)?,
        )
    };
    copy().map_err(unwritten)?;
    // Test this copy, because it is what the initramfs writes to the start of the root.
    cryptsetup.slot_of(&header, &(&passphrase).into(), None)?;
    let sealed = key_use::seal_for_plan(got, &uuid, &passphrase);
    if sealed.open(got.key(), &uuid).is_none_or(|opened| opened.expose_secret() != passphrase.expose_secret()) {
        return Err(VolumeError::Passphrase { volume: header, hint: String::new() }.into());
    }
    let file = File::options().write(true).open(&header).map_err(unwritten)?;
    file.set_len(used).and_then(|()| file.sync_all()).and_then(|()| fs::remove_file(&whole)).map_err(unwritten)?;
    let entries = crypttab::read(Path::new(crypttab::PATH));
    let is_free =
        |name: &&&str| Machine::default().named(name).is_none() && !entries.iter().any(|entry| entry.name == **name);
    let plan = Plan {
        version: plan::VERSION,
        name: (*NAMES.iter().find(is_free).unwrap_or(&NAMES[0])).to_owned(),
        uuid,
        partition: root.partition.id.clone(),
        bytes,
        file_system: root.file_system.uuid.clone(),
        boot,
        token,
        recovery: sealed,
        stage: Stage::Preparing,
    };
    Ok((passphrase, plan))
}

fn random_uuid() -> String {
    let mut bytes = system::random_bytes::<16>();
    // Version 4: random.
    (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x40, bytes[8] & 0x3f | 0x80);
    file_system::uuid_text(&bytes)
}

/// Undoes [`prepare`]. A partition that was grown keeps its size, and a new one for `/boot` stays in use.
fn undo_preparation() -> CommandResult {
    if room::Request::read(folder()).is_some() {
        delete()?;
        initramfs::rebuild(Tool::ready()?)?;
        return Ok(Report::new("the root stays unencrypted", json!({ "changed": true }), Vec::new()));
    }
    let Some(plan) = Plan::read(folder()).map_err(Failure::other)? else {
        return Ok(Report::new("nothing is prepared; nothing to do", json!({ "changed": false }), Vec::new()));
    };
    if Machine::default().with_uuid(&plan.uuid).is_some() {
        return Err(refused("the root is already encrypted or being encrypted, which cannot be undone"));
    }
    cancel(Tool::ready()?, plan)?;
    Ok(Report::new(CANCELLED, json!({ "changed": true }), Vec::new()))
}

fn cancel(tool: Tool, plan: Plan) -> Result<(), Failure> {
    print_stderr(&format!("rebuilding the initramfs without the plan ({}); this takes a while", tool.command()));
    withdraw(plan)?;
    initramfs::rebuild(tool)?;
    delete()
}
