//! `keymesh-agent key`: gets one key and passes it to another program or a service.

mod kept_version;

use std::fs;
use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use keymesh_access::{Agent, CheckedKey, KeyRequest, NewSlot, Opening, Reading, Times};
use keymesh_agent::access::loaded::{self, Loaded};
use keymesh_agent::{access, handover, key_use, keyring};
use keymesh_client::data_key::DataKey;
use keymesh_client::system;
use keymesh_wire::ids::KeyId;
use keymesh_wire::reason::Reason;
use keymesh_wire::receipt::NewUse;
use keymesh_wire::request::Receipt;
use keymesh_wire::right::MIN_GRACE;
use keymesh_wire::time::Millis;
use serde_json::{Value, json};

use self::kept_version::KeptVersion;
use super::failure::{Failure, Status};
use super::fleet::as_member;
use super::options::{Common, WantedKey};
use super::report::{CommandResult, Report};
use super::settings::Settings;
use super::volume::opener::history;

/// The commands of `keymesh-agent key`.
#[derive(Debug, Subcommand)]
pub enum Key {
    /// Get one key, in the version that this machine got first
    Get {
        #[command(flatten)]
        wanted: ServiceKey,
        #[command(flatten)]
        to: KeyDestination,
    },
    /// Load a key into the kernel's keyring for a service, for as long as this machine may use it
    Load {
        #[command(flatten)]
        wanted: ServiceKey,
        #[command(flatten)]
        place: LoadedKey,
        /// Keep the key for this long if the mesh cannot be reached
        #[arg(long, default_value = "10min", value_name = "TIME", value_parser = limit)]
        limit: Millis,
    },
    /// Let `get` and `load` return the newest version of a key, or the named one
    ///
    /// Data that a service has encrypted still needs the previous version.
    Switch {
        #[command(flatten)]
        wanted: WantedKey,
    },
    /// Remove a loaded key
    Unload {
        #[command(flatten)]
        place: LoadedKey,
    },
}

/// Selects the key of a service.
#[derive(Debug, Args)]
pub struct ServiceKey {
    #[command(flatten)]
    wanted: WantedKey,
    /// Get the newest version, and leave the one that this machine keeps unchanged
    #[arg(long, conflicts_with = "key_version")]
    newest: bool,
}

/// A key in the kernel's keyring.
#[derive(Debug, Args)]
pub struct LoadedKey {
    /// Set the key's name in the keyring
    #[arg(value_name = "NAME", value_parser = key_name)]
    pub name: String,
    /// Use this user's keyring; takes a name or a number
    #[arg(long, default_value = "root", value_name = "USER", value_parser = keyring::user)]
    pub user: u32,
}

/// The destination of a key.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct KeyDestination {
    /// Write the key's bytes to this open descriptor, which must not be a terminal
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub out_fd: Option<i32>,
    /// Put the key into the kernel's user keyring under this description, replacing the key that has it
    #[arg(long, value_name = "DESCRIPTION", num_args = 0..=1, default_missing_value = "keymesh")]
    pub to_keyring: Option<String>,
    /// Print the key as hex, where others may see it
    #[arg(long)]
    pub reveal: bool,
}

pub fn run(common: &Common, command: Key) -> CommandResult {
    match command {
        Key::Get { wanted, to } => hand_over(common, &wanted, &to),
        Key::Load { wanted, place, limit } => load(common, &wanted, &place, limit),
        Key::Switch { wanted } => switch(common, &wanted),
        Key::Unload { place } => unload(&place),
    }
}

/// Gets a key and passes it to its destination.
fn hand_over(common: &Common, service: &ServiceKey, to: &KeyDestination) -> CommandResult {
    if to.out_fd == Some(1) && common.json {
        return Err(Failure::new(
            Status::Usage,
            "descriptor 1 cannot take both the key and --json; use another descriptor",
        ));
    }
    // Check this before anything is opened, because a new file could get this descriptor's number.
    to.out_fd.map(handover::check_descriptor).transpose()?;
    let mut settings = Settings::read(common)?;
    let key = settings.config.key(&service.wanted.key)?;
    let got = read_kept(&mut settings, key, service)?;
    let mut json = release_json(key, &got);
    let text = if let Some(fd) = to.out_fd {
        key_use::to_descriptor(&got, fd)?;
        json["out_fd"] = fd.into();
        String::new()
    } else if let Some(name) = &to.to_keyring {
        let serial = key_use::to_keyring(&got, name)?;
        json["keyring"] = json!({ "description": name, "serial": serial });
        format!("key {serial} `{name}` in the user's keyring")
    } else {
        let hex = key_use::reveal(&got);
        json["revealed"] = hex.clone().into();
        hex
    };
    settings.warn(got.warnings().to_vec());
    Ok(Report { needed: to.reveal, ..Report::new(text, json, settings.warnings) })
}

/// Gets a key and puts it into a user's keyring, where the agent's service renews it.
fn load(common: &Common, service: &ServiceKey, place: &LoadedKey, limit: Millis) -> CommandResult {
    if !keyring::is_permitted() {
        let text = "only root may load keys for services; in a unit, use `ExecStartPre=+`";
        return Err(Failure::new(Status::Refused, text));
    }
    let folder = Path::new(loaded::FOLDER);
    let before = loaded::read(folder);
    if before.len() >= loaded::MAX_KEYS {
        let limit = loaded::MAX_KEYS;
        return Err(Failure::new(
            Status::Refused,
            format!("{limit} keys are loaded, which is the limit; unload one first"),
        ));
    }
    let mut settings = Settings::read(common)?;
    let (mesh, tenant, key) = (settings.mesh()?, settings.tenant()?, settings.config.key(&service.wanted.key)?);
    let got = read_kept(&mut settings, key, service)?;
    let LoadedKey { name, user } = place;
    let serial = key_use::load(&got, name, *user, limit).map_err(|error| {
        let text = format!("the kernel did not add `{name}` to the keyring of user {user}: {error}");
        Failure::other(text)
    })?;
    let loaded =
        Loaded { serial, name: name.clone(), user: *user, mesh, tenant, key, version: Some(got.version()), limit };
    loaded.write(folder).map_err(|error| {
        // Without its file, the service would not renew it.
        let _ = keyring::revoke(serial);
        Failure::other(format!("the key was not loaded: cannot write to {}: {error}", folder.display()))
    })?;
    // Revoke the keys that the new one replaces.
    before.iter().filter(|old| (&old.name, old.user) == (name, *user)).for_each(|old| {
        let _ = keyring::revoke(old.serial);
        old.forget(folder);
    });
    if !is_served() {
        settings.warn(Some(format!(
            "the service keymesh-agent is not running, so nothing renews this key and it expires in {limit}; start it \
             with `systemctl start keymesh-agent`"
        )));
    }
    let mut json = release_json(key, &got);
    json["keyring"] = json!({ "description": name, "serial": serial, "user": user, "limit_ms": limit });
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(format!("key {serial} `{name}` in the keyring of user {user}"), json, settings.warnings))
}

/// Changes the version that services get, once the mesh has released it to this machine.
fn switch(common: &Common, wanted: &WantedKey) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let key = settings.config.key(&wanted.key)?;
    let (kept, got) =
        (KeptVersion::of(&settings.identity_path(), key), read(&mut settings, key, wanted, Some(NewUse::Service))?);
    let (previous, version) = (kept.read().ok().flatten(), got.version());
    kept.write(version)?;
    let text = match previous.filter(|previous| *previous != version) {
        Some(previous) => format!(
            "services get {version} from their next start\nTheir existing data needs the previous version: keymesh-agent key get \
             {key} --key-version {previous}"
        ),
        None => format!("services get {version}"),
    };
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(text, json!({ "key": key, "key_version": version, "previous": previous }), settings.warnings))
}

/// Returns true if the agent's service runs: it writes its status every 30 seconds.
fn is_served() -> bool {
    let written = fs::metadata(access::status::PATH).and_then(|file| file.modified());
    written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < Duration::from_secs(120)))
}

/// Revokes a key in a user's keyring. A missing key is not an error.
fn unload(place: &LoadedKey) -> CommandResult {
    let folder = Path::new(loaded::FOLDER);
    let LoadedKey { name, user } = place;
    let mut count = 0;
    for key in loaded::read(folder).iter().filter(|key| (&key.name, key.user) == (name, *user)) {
        match keyring::revoke(key.serial) {
            Err(error) if !keyring::is_gone(&error) => {
                let text = format!("the kernel did not revoke `{name}` of user {user}: {error}");
                return Err(Failure::other(text));
            }
            _ => {}
        }
        key.forget(folder);
        count += 1;
    }
    let text = match count {
        0 => format!("no key `{name}` was loaded for user {user}"),
        _ => format!("key `{name}` of user {user} is revoked"),
    };
    Ok(Report::new(text, json!({ "name": name, "user": user, "revoked": count }), Vec::new()))
}

/// Gets a key for a new key slot, once it is in the backup that the tenant may require.
pub(super) fn get(settings: &mut Settings, key: KeyId, wanted: &WantedKey) -> Result<CheckedKey<NewSlot>, Failure> {
    let receipt = for_new_slot(wanted.receipt.clone());
    get_at_once(settings, key, &WantedKey { receipt, ..wanted.clone() })
}

/// Marks a request as one for a new key slot. A receipt with a counter gets that mark when it is written.
pub(super) fn for_new_slot(receipt: Receipt) -> Receipt {
    if receipt.counter.is_some() { receipt } else { receipt.for_new_slot(system::random_bytes(), &[]) }
}

/// Gets a key that no trusted volume can confirm, and that no disk will newly depend on.
pub(super) fn get_at_once(
    settings: &mut Settings,
    key: KeyId,
    wanted: &WantedKey,
) -> Result<CheckedKey<NewSlot>, Failure> {
    as_member(settings, |settings| {
        let (agent, request) = prepare(settings, key, wanted)?;
        Ok(agent.key(&request, wanted.class, NewSlot, &settings.known(request.tenant)?)?)
    })
}

/// Gets the key of an existing volume. If a node's key is not one that `opens` it, asks the others.
pub(super) fn get_opening(
    settings: &mut Settings,
    key: KeyId,
    wanted: &WantedKey,
    opens: impl Fn(&DataKey) -> bool,
) -> Result<CheckedKey<Opening>, Failure> {
    as_member(settings, |settings| {
        let (agent, request) = prepare(settings, key, wanted)?;
        // A volume confirms its own key, so damaged pins must not keep it closed.
        let known = settings.known(request.tenant).unwrap_or_default();
        Ok(agent.key(&request, wanted.class, Opening(&opens), &known)?)
    })
}

/// Gets the version that a service has used before, unless the user selects another one. A first version is recorded before its use.
fn read_kept(settings: &mut Settings, key: KeyId, service: &ServiceKey) -> Result<CheckedKey<Reading>, Failure> {
    let ServiceKey { wanted, newest } = service;
    let kept = KeptVersion::of(&settings.identity_path(), key);
    if *newest || wanted.key_version.is_some() {
        return read(settings, key, wanted, kept.use_of(wanted.key_version));
    }
    let Some(version) = kept.read()? else {
        let got = read(settings, key, wanted, Some(NewUse::Service))?;
        return kept.write(got.version()).map(|()| got);
    };
    read(settings, key, &WantedKey { key_version: Some(version), ..wanted.clone() }, None).map_err(|mut failure| {
        if failure.status == Status::Refused && failure.reason.is_none_or(|reason| reason == Reason::NoVersion) {
            failure.text += &format!(
                "\nThis machine keeps the version {version}; if that has ended, see `keymesh-agent key switch`"
            );
        }
        failure
    })
}

/// Gets a key for another program. A version that is `new` to it has to be in a backup.
fn read(
    settings: &mut Settings,
    key: KeyId,
    wanted: &WantedKey,
    new: Option<NewUse>,
) -> Result<CheckedKey<Reading>, Failure> {
    let receipt = history(settings).and_then(|history| history.write_next_of_key(key, new));
    let marked = || Some(Receipt::default().for_new_use(new?, system::random_bytes(), &[]));
    let receipt = receipt.or_else(marked).unwrap_or_default();
    let wanted = &WantedKey { receipt, ..wanted.clone() };
    as_member(settings, |settings| {
        let (agent, request) = prepare(settings, key, wanted)?;
        Ok(agent.key(&request, wanted.class, Reading, &settings.known(request.tenant)?)?)
    })
}

fn prepare(settings: &mut Settings, key: KeyId, wanted: &WantedKey) -> Result<(Agent, KeyRequest), Failure> {
    let agent = settings.agent(Times::default().total)?;
    let request = KeyRequest {
        mesh: settings.mesh()?,
        tenant: settings.tenant()?,
        key,
        version: wanted.key_version,
        root: wanted.root_public,
        receipt: wanted.receipt.clone(),
    };
    Ok((agent, request))
}

pub(super) fn release_json<P>(key: KeyId, got: &CheckedKey<P>) -> Value {
    json!({
        "key": key,
        "key_version": got.version(),
        "class": got.class(),
        "root_public": got.root(),
        "node": got.address(),
        "audit": got.audits(),
    })
}

fn limit(text: &str) -> Result<Millis, String> {
    let span = text.parse::<Millis>().map_err(|error| error.to_string())?;
    let range = MIN_GRACE..=Millis::seconds(7 * 24 * 3600);
    if range.contains(&span) { Ok(span) } else { Err("must be from 5 minutes to 7 days".to_owned()) }
}

fn key_name(text: &str) -> Result<String, String> {
    let is_name = (1..=keyring::MAX_NAME).contains(&text.len()) && !text.chars().any(char::is_control);
    is_name.then(|| text.to_owned()).ok_or_else(|| format!("must have 1 to {} bytes, all printable", keyring::MAX_NAME))
}
