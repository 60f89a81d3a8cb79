//! `keymesh machine add`: prepares everything that a new machine needs to get the key of its disk, and writes its file.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::fleet::Template;
use keymesh_admin::machine::add::{self, AddedMachine, Addition, KeyChoice, NewMachine, OldAgent};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::signer;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::path_text;
use keymesh_admin::text::ids::short;
use keymesh_admin::text::time::{moment, parse_span};
use keymesh_admin::text::view::View;
use keymesh_admin::text::words::machine;
use keymesh_admin::ticket::JOIN_FILE_BYTES;
use keymesh_admin::warning::WarningKind;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::printable::shell_word;
use keymesh_wire::text;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::commands::fleet::template::TemplateArgs;
use crate::input::confirm::{self, Consent};
use crate::input::flags::Terminal;
use crate::output::Output;

/// A machine to add.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh machine add db-1                    # then, on it: keymesh-agent join db-1.join --disk DISK --mount DIRECTORY
  keymesh machine add aws:123456789012:i-0abc0abc0abc0abc0 --key payments/disks/web-1
  keymesh machine add app-1 --key app-secret  # a key for a service, which your computer creates
  keymesh machine add web-7 --disk /dev/disk/by-id/virtio-data --mount /srv/data --service app  # writes web-7.user-data
  keymesh machine add db-1 --replace          # it was reinstalled, and needs its disks back

The command writes a file with a launch ticket, with which the machine creates a key for each of its disks. Treat the file like a
password until it is used. The first time, it also makes you a launcher and permits owners to get their keys. Other admins may have
to agree to that. Afterwards, it needs only the roles launcher and key-maker.

A key that the machine does not own needs a separate permit, marked `@shared`, and its owner keeps it. To move a key, see
`keymesh key assign`.

With --disk, the file is user data for cloud-init, so the machine needs no login.

With a name, only the ticket proves who the machine is. With its id in a cloud, the cloud has to confirm that, too; see `keymesh
evidence trust`.")]
pub(crate) struct Add {
    /// A new name, or the machine's id in its cloud, such as aws:123456789012:i-0abc0abc0abc0abc0
    #[arg(value_name = "NAME|ID")]
    name: String,
    /// Give it this key, and create the key if it is missing
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Let it create its own keys in this quorum keyring, so that your computer never sees them [default: default/keys]
    #[arg(long, value_name = "KEYRING", conflicts_with_all = ["key", "no_key"])]
    own_keys: Option<String>,
    /// Only let it enrol, for example as a gateway
    #[arg(long, conflicts_with_all = ["key", "permit"])]
    no_key: bool,
    /// Add a permit for this machine even if another launcher enrolled it, or a person wrote a policy for the key
    #[arg(long)]
    permit: bool,
    /// Like --permit, but let all present and future owners in the keyring bypass the conditions of that policy
    #[arg(long, conflicts_with_all = ["permit", "no_key"])]
    permit_owners: bool,
    /// Revoke the agent of a machine that was reinstalled, and give its keys to the next one. Scripts have to name the agent, so
    /// that a repetition cannot revoke the new one
    #[arg(long, value_name = "AGENT", num_args = 0..=1, require_equals = true)]
    replace: Option<Option<String>>,
    /// Sign the ticket with the key of this launcher instead of your own
    #[arg(long, value_name = "KEYFILE")]
    launcher_key: Option<PathBuf>,
    /// Let the ticket expire after this time
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_span)]
    valid: Millis,
    /// Write the file for the machine here [default: NAME.join, or NAME.user-data with --disk]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Let a machine without a TPM join, although a snapshot of its system's disk then gets its keys
    #[arg(long)]
    without_tpm: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    template: TemplateArgs,
}

/// A machine whose file was written.
#[derive(Debug, Serialize)]
struct Written {
    #[serde(flatten)]
    added: AddedMachine,
    file: String,
    #[serde(skip)]
    file_name: String,
    #[serde(rename = "user_data", skip_serializing_if = "std::ops::Not::not")]
    is_user_data: bool,
    #[serde(skip)]
    without_tpm: bool,
}

/// Runs the command.
pub fn run(env: &Env, add: &Add) -> Result<Output, AdminError> {
    add.out.as_deref().map(ensure_replaceable).transpose()?;
    let template = add.template(env)?;
    let new = NewMachine {
        name: add.name.clone(),
        key: match (add.key.clone(), add.own_keys.clone()) {
            (Some(key), _) => KeyChoice::Named(key),
            (_, Some(keyring)) => KeyChoice::CreatedIn(keyring),
            _ if add.no_key => KeyChoice::None,
            _ => KeyChoice::Own,
        },
        permit: add.permit,
        launcher: add.launcher_key.as_deref().map(|path| signer::load(path, &Terminal)).transpose()?,
        valid: add.valid,
        replace: add.replace.clone().map(|agent| agent.map_or(OldAgent::Present, OldAgent::Named)),
    };
    let Addition { instance, agent, mut plan } =
        if add.permit_owners { add::add_and_exempt_owners(env, &new)? } else { add::add(env, &new)? };
    // The id of a known machine can name a cloud that the user's word does not.
    template.iter().try_for_each(|template| template.check_for_machine(&instance).map(drop))?;
    let ending = if template.is_some() { "user-data" } else { "join" };
    let out = add.out.clone().unwrap_or_else(|| format!("{}.{ending}", machine(&instance)).into());
    ensure_replaceable(&out)?;
    match (&new.replace, agent) {
        (Some(OldAgent::Present), Some(agent)) if !add.consent.is_asked(env) => {
            let agent = short(&agent);
            return Err(AdminError::usage(format!("this would revoke {agent}, the agent of {instance}"))
                .hint(format!("if that is the one from before the reinstallation, pass --replace={agent}")));
        }
        (Some(_), Some(_)) => add.consent.agree(env, &mut plan)?,
        (None, _) | (_, None) => {
            let lasting = plan.impact(env);
            if !lasting.is_empty() && add.consent.is_asked(env) {
                let place = env.changed_place().unwrap_or_default();
                confirm::ask(env, &format!("In {place}, this also:\n  {}\nContinue?", lasting.join("\n  ")))?;
            }
        }
    }
    let without_tpm = add.without_tpm;
    confirm::apply(env, plan.and_then(move |_, added| write(&out, added, template.as_ref(), without_tpm)))
}

impl Add {
    /// Returns the template of the user data, if the command is to write any. Warns about its options.
    fn template(&self, env: &Env) -> Result<Option<Template>, AdminError> {
        if self.without_tpm {
            let risk = "without a TPM, the agent's key is a plain file, so a snapshot of the machine's system disk gets its keys";
            env.warn(WarningKind::UserData, risk.to_owned());
        }
        let Some(mut template) = self.template.clone().template()? else { return Ok(None) };
        if self.no_key {
            return Err(AdminError::usage("a machine without a key cannot encrypt a disk").hint("leave out --no-key"));
        }
        if template.new_disk && self.replace.is_some() {
            let what =
                "a reinstalled machine has disks with data, and --new-disk could format one whose header is damaged";
            return Err(AdminError::usage(what).hint("leave out --new-disk"));
        }
        template.agent_options.extend(self.without_tpm.then(|| "--without-tpm".to_owned()));
        template.check_for_machine(&self.name)?.into_iter().for_each(|doubt| env.warn(WarningKind::UserData, doubt));
        Ok(Some(template))
    }
}

/// Returns an error if a file of another kind has this path, or if its directory is missing.
fn ensure_replaceable(out: &Path) -> Result<(), AdminError> {
    let is_one =
        || out.is_file() && text::read(out, JOIN_FILE_BYTES).is_ok_and(|text| text.contains("\"keymesh_join\""));
    if out.exists() && !is_one() {
        return Err(AdminError::usage(format!("{} exists already", out.display())).hint("name another file with --out"));
    }
    AtomicFile::create(out).map(drop).map_err(|source| AdminError::file(out, "write", source))
}

/// Writes the machine's file, readable only by its owner.
fn write(
    out: &Path,
    added: AddedMachine,
    template: Option<&Template>,
    without_tpm: bool,
) -> Result<Written, AdminError> {
    let join_file = added.join_file.expose_secret();
    let user_data = template.map(|template| template.for_machine(&added.instance, &String::from_utf8_lossy(join_file)));
    let user_data = user_data.transpose().map_err(|error| added.steps.before(error))?;
    let written = AtomicFile::create(out).and_then(|(draft, mut new)| {
        new.write_all(user_data.as_ref().map_or(join_file, |text| text.as_bytes()))?;
        draft.replace()
    });
    written.map_err(|source| added.steps.before(AdminError::file(out, "write", source)))?;
    Ok(Written {
        added,
        file: path_text(out),
        file_name: out.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        is_user_data: user_data.is_some(),
        without_tpm,
    })
}

impl Written {
    /// Returns the instructions for a join file.
    fn copy(&self) -> String {
        let Self { added, file, file_name, .. } = self;
        let when = if added.effective { "Copy" } else { "Once the changes are in effect, copy" };
        let disk = if added.key.is_some() || added.own_keys.is_some() { " --disk DISK --mount DIRECTORY" } else { "" };
        format!(
            "{when} {file} to the machine. It is secret, and works until {}. Run there:\n  keymesh-agent join {}{disk}{}",
            moment(added.expires),
            shell_word(file_name),
            if self.without_tpm { " --without-tpm" } else { "" }
        )
    }

    /// Returns the instructions for user data.
    fn launch(&self) -> String {
        let when = if self.added.effective { "Create" } else { "Once the changes are in effect, create" };
        let tpm = "\nThe machine needs a TPM, and refuses to join without one. If it has none, repeat this with --without-tpm.";
        format!(
            "{when} the machine with {} as its user data. The file is secret, and is for one machine that starts before {}.{}",
            self.file,
            moment(self.added.expires),
            if self.without_tpm { "" } else { tpm }
        )
    }
}

impl Render for Written {
    fn text(&self, _: &View) -> String {
        let added = &self.added;
        let next = if self.is_user_data { self.launch() } else { self.copy() };
        let enrolled = added.enrolled_agent.map(|agent| {
            format!(
                "NOTE: {0} is enrolled already, and the file works only with its agent's key. If the machine was \
                 reinstalled, run instead:\n  keymesh machine add {0} --replace={1}",
                added.instance,
                short(&agent)
            )
        });
        let mut lines = added.steps.lines();
        lines.extend([next.as_str()].into_iter().chain(enrolled.as_deref()));
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.added.steps.is_bad()
    }
}
