//! `keymesh machine add`: prepares everything that a new machine needs to get the key of its disk.
//!
//! Each step keeps what exists, so the command can be repeated. It never weakens rules that admins wrote:
//! it adds a permit to them only with `--permit`.

mod join_file;
mod rights;

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::{self, NodeSelection};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::subject::{self, Spelling};
use keymesh_admin::session::{names, signer};
use keymesh_admin::text::format::path_text;
use keymesh_admin::text::names::key_path;
use keymesh_admin::text::time::{moment, parse_span};
use keymesh_admin::text::words::machine;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::Subject;
use keymesh_wire::ids::KeyId;
use keymesh_wire::name;
use keymesh_wire::printable::shell_word;
use keymesh_wire::time::Millis;

use self::rights::Needs;
use super::permits;
use crate::commands::everyday::{Steps, call};
use crate::input::confirm::Consent;
use crate::input::flags::Terminal;
use crate::output::Output;

/// A machine to add.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh machine add db-1                    # then, on it: keymesh-agent join db-1.join --disk DEVICE
  keymesh machine add aws:123456789012:i-0abc0abc0abc0abc0 --key payments/disks/web-1
  keymesh machine add db-1 --key db-1-logs    # a second disk

The command creates the key, lets the policy permit it for this machine alone, and writes a file with a launch ticket. Treat
the file like a password until it is used. The first time, it also makes you a launcher. Other admins may have to agree.

With a name, only the ticket proves who the machine is. With its id in a cloud, the cloud has to confirm that, too; see `keymesh
evidence trust`.")]
pub struct Add {
    /// A new name, or the machine's id in its cloud, such as aws:123456789012:i-0abc0abc0abc0abc0
    #[arg(value_name = "NAME|ID")]
    name: String,
    /// Give it this key, and create the key if it is missing [default: a new key with the machine's name]
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Only let it enrol, for example as a gateway
    #[arg(long, conflicts_with_all = ["key", "permit"])]
    no_key: bool,
    /// Add a permit even if admins wrote a policy for the key, whose conditions it bypasses, or another launcher enrolled the
    /// machine
    #[arg(long)]
    permit: bool,
    /// Sign the ticket with the key of this launcher instead of your own
    #[arg(long, value_name = "KEYFILE")]
    launcher_key: Option<PathBuf>,
    /// Let the ticket expire after this time
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_span)]
    valid: Millis,
    /// Write the file for the machine here [default: NAME.join]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
}

/// Runs the command.
pub fn run(env: &mut Env, add: &Add) -> Result<Output, AdminError> {
    if add.valid.0 == 0 {
        return Err(AdminError::usage("with --valid 0, the ticket would expire at once").hint("pass a time such as 1h"));
    }
    let mut changes = ChangeSet::on_tenant(env)?;
    let launcher = add.launcher_key.as_deref().map_or_else(|| env.signer(), |path| signer::load(path, &Terminal))?;
    let instance = instance(changes.held.tenant(), &add.name)?;
    let out = add.out.clone().unwrap_or_else(|| format!("{}.join", machine(&instance)).into());
    join_file::ensure_replaceable(&out)?;
    let needs = Needs::of(&changes, &instance, &launcher.principal())?;
    let mut key = if add.no_key { None } else { known_key(&changes, add, &instance)? };
    needs.confirm(env, add.consent)?;

    let mut steps = Steps::default();
    let is_new = key.is_none() && !add.no_key;
    if is_new {
        key = Some(create_key(env, add, &instance, &mut steps)?);
        // The node that is read first may not have the key yet.
        let read = connect::tenant_document(env, None, NodeSelection::All)?;
        changes = ChangeSet::on(read.held, read.doors, env.signer()?);
    }
    let tenant = changes.held.tenant().clone();
    let path = key.map(|key| key_path(&tenant, &key));
    let done = needs.grant(env, changes, key, add.permit, &mut steps).and_then(|is_effective| {
        Ok((is_effective, join_file::write(env, &out, &tenant, (&instance, key), &*launcher, add.valid)?))
    });
    let (is_effective, expires) =
        done.map_err(|error| match path.as_ref().filter(|_| is_new && add.key.is_none()) {
            Some(path) => steps.before(error.hint(format!("when you repeat this, pass --key {path}"))),
            None => steps.before(error),
        })?;

    let (file, when) = (path_text(&out), if is_effective { "Copy" } else { "Once the changes are in effect, copy" });
    let name = shell_word(&out.file_name().unwrap_or_default().to_string_lossy());
    steps.say(format!("{when} {file} to the machine. It is secret, and works until {}. Run there:", moment(expires)));
    steps.say(format!("  keymesh-agent join {name}{}", if add.no_key { "" } else { " --disk DEVICE" }));
    steps.record("instance", instance);
    steps.record("key", key.map(|key| key.to_string()));
    steps.record("path", path);
    steps.record("file", file);
    steps.record("expires", expires.0);
    steps.record("effective", is_effective);
    Ok(steps.output())
}

fn create_key(env: &mut Env, add: &Add, instance: &str, steps: &mut Steps) -> Result<KeyId, AdminError> {
    let created = call(env, &[&"key", &"create", &"--", &add.key.as_deref().unwrap_or(machine(instance))]);
    let created = created.map_err(|error| match error.kind {
        ErrorKind::Usage if add.key.is_none() => error.hint("pass it with --key"),
        _ => error,
    })?;
    let key = created.json["key"].as_str().unwrap_or_default().parse().map_err(AdminError::usage)?;
    steps.add("created", created);
    Ok(key)
}

/// Returns the full id of the machine: a known one with this name, or a new one.
fn instance(tenant: &TenantState, text: &str) -> Result<String, AdminError> {
    let known = tenant.enrolments.keys().cloned().chain(permits::machines(tenant));
    // A ticket is valid only in the account that it names, so the usual one can be assumed.
    let in_account = format!("{}:{text}", subject::aws_account(tenant.enrolments.keys().map(String::as_str)));
    let full = names::instance(text)
        .or_else(|problem| names::instance(&in_account).ok().filter(|id| subject::is_full_id(id)).ok_or(problem));
    let id = match (subject::among(known, text, Spelling::Whole)?, full) {
        (Some(id), _) | (None, Ok(id)) => id,
        (None, Err(_)) if !text.contains([':', '/']) && !text.starts_with("i-") => {
            format!("join:{}", name::new_name(text)?)
        }
        (None, Err(problem)) => {
            return Err(AdminError::usage(format!("`{text}` is not the id of a machine: {problem}")));
        }
    };
    if tenant.denials.values().any(|denial| matches!(&denial.subject, Subject::Instance(revoked) if *revoked == id)) {
        return Err(AdminError::new(ErrorKind::Refused, format!("{id} is revoked"))
            .hint(format!("give a new machine another name; if the revocation was a mistake: keymesh lift {id}")));
    }
    Ok(id)
}

/// Returns the key for the machine if it exists. Without `--key`, a key that only has the machine's name may belong to
/// another machine.
fn known_key(changes: &ChangeSet, add: &Add, instance: &str) -> Result<Option<KeyId>, AdminError> {
    let tenant = changes.held.tenant();
    let proposed = rights::proposed_policies(changes).flat_map(|(_, policy)| permits::in_text(&policy.text));
    let mut own = permits::all(tenant).chain(proposed).filter(|permit| permit.instance == instance);
    let is_id = add.key.as_deref().is_some_and(|text| names::id_prefix(text, KeyId::PREFIX).is_some());
    match names::key(tenant, add.key.as_deref().unwrap_or(machine(instance))) {
        Ok(key) if add.key.is_some() || own.any(|permit| permit.key == key) => Ok(Some(key)),
        Ok(key) => {
            let path = key_path(tenant, &key);
            Err(AdminError::usage(format!("a key with this name exists already: {path}"))
                .hint(format!("to give it to the machine, pass --key {path}; for a new key, another name")))
        }
        Err(error) if error.kind == ErrorKind::Ambiguous => Err(error.hint("name the key with --key")),
        Err(error) if is_id => Err(error),
        Err(_) => Ok(own.next().filter(|_| add.key.is_none()).map(|permit| permit.key)),
    }
}
