//! Writes the configuration and the pins of a join file.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use keymesh_agent::config::{self, Config};
use keymesh_client::pins::Pins;
use keymesh_wire::ids::KeyId;
use keymesh_wire::text;
use serde_json::json;

use super::file::{DiskKey, JoinFile, MAX_BYTES};
use super::nodes;
use crate::commands::failure::Failure;
use crate::commands::files::{create_public_folder, write_public};
use crate::commands::options::Common;
use crate::commands::report::{path, path_json};

/// The name of the agent's key, next to a new configuration.
const KEY_FILE: &str = "agent.key";

/// Waits until no other `join` uses this configuration, so that two disks cannot get the same key.
pub(super) fn lock(config: &Path) -> Result<File, Failure> {
    let lock = || {
        config.parent().map(create_public_folder).transpose()?;
        let place = config.with_extension("lock");
        let created = File::options().append(true).create(true).mode(0o600).open(&place);
        // A read-only directory is no obstacle while nothing has to change, and a lock needs no right to write.
        let file = created.or_else(|error| File::open(&place).or_else(|_| File::open(config)).map_err(|_| error))?;
        file.lock().map(|()| file)
    };
    lock().map_err(|error| unwritable(config, &error))
}

/// Returns a configuration without keys. It keeps the flags that later commands need, too.
pub(super) fn first_text(file: &JoinFile, common: &Common, config: &Path) -> io::Result<String> {
    let identity = match &common.identity {
        Some(given) => std::path::absolute(given)?,
        // A relative path would find the key in the working directory, which may belong to another machine.
        None if Path::new(KEY_FILE).exists() => std::path::absolute(config.with_file_name(KEY_FILE))?,
        None => KEY_FILE.into(),
    };
    let optional = [("zone", common.zone.clone()), ("metadata", common.metadata.map(|at| at.to_string()))];
    let optional = optional.iter().filter_map(|(name, value)| Some(format!("{name} = {}\n", json!(value.as_ref()?))));
    Ok(format!(
        "{}version = {}\nmesh = \"{}\"\ntenant = \"{}\"\nnodes = {}\nidentity = {}\n{}",
        nodes::comment(&file.nodes),
        config::VERSION,
        file.mesh,
        file.tenant,
        json!(file.nodes),
        path_json(&identity),
        optional.collect::<String>()
    ))
}

/// Writes the configuration, or updates the nodes and keys in one of the same tenant. Returns warnings. All users may read a new
/// one, because a gateway does, and it has no secret.
pub(super) fn configure(common: &Common, config: &Path, file: &JoinFile) -> Result<Vec<String>, Failure> {
    let failed = |error| unwritable(config, &error);
    let before = match config.exists() {
        true => text::read(config, MAX_BYTES).map_err(config::ConfigError::File)?,
        false => first_text(file, common, config).map_err(failed)?,
    };
    let known = Config::parse(config, &before)?;
    file.ensure_same_tenant(&known, config)?;
    let (mut after, mut warnings) = (before.clone(), Vec::new());
    file.nodes.iter().try_for_each(|node| config::node(node).map(drop))?;
    if common.nodes.is_empty()
        && !is_outdated(config, file)
        && let Some([earlier, now]) = nodes::update(&mut after, file)
    {
        warnings.push(format!("{} has the nodes {now} now, instead of {earlier}", path(config)));
    }
    warnings.extend(file.keys().filter_map(|key| name_key(config, &mut after, &known, key)));
    if after != before || !config.exists() {
        Config::parse(config, &after)?;
        write_public(config, &after).map_err(failed)?;
    }
    Ok(warnings)
}

/// Returns true if the machine has newer pins than the file, as when a boot script still has the first one. The configuration
/// then has the nodes that came with these pins.
pub(super) fn is_outdated(config: &Path, file: &JoinFile) -> bool {
    let present = Pins::read(&Pins::path(config)).ok().flatten().filter(|pins| pins.tenant == file.tenant);
    present.zip(file.pins.as_ref()).is_some_and(|(present, new)| new.written < present.written)
}

/// Adds a key to an existing configuration. Returns a warning if another key has its path.
pub(super) fn add_key(config: &Path, key: &DiskKey) -> Result<Option<String>, Failure> {
    let mut text = text::read(config, MAX_BYTES).map_err(config::ConfigError::File)?;
    let known = Config::parse(config, &text)?;
    let warning = name_key(config, &mut text, &known, key);
    Config::parse(config, &text)?;
    write_public(config, &text).map(|()| warning).map_err(|error| unwritable(config, &error))
}

/// Does the same in the `text` of the configuration `known`. Volumes name their keys by id, so an entry from before a renaming
/// does no harm.
fn name_key(
    config: &Path,
    text: &mut String,
    known: &Config,
    DiskKey { id, path: name, .. }: &DiskKey,
) -> Option<String> {
    let Some(other) = known.keys.get(name) else {
        *text = with_key(text, name, id);
        return None;
    };
    (other != id).then(|| format!("in {}, {name} is {other}; change it to {id}", path(config)))
}

fn unwritable(config: &Path, error: &io::Error) -> Failure {
    Failure::other(format!("cannot write {}: {error}; run this as root, or pass --config FILE", path(config)))
}

/// Adds a key to the text of a configuration.
fn with_key(before: &str, name: &str, id: &KeyId) -> String {
    // `keys` is the only table, so it is at the end.
    let title = if before.lines().any(|line| line.trim_start().starts_with("[keys]")) { "" } else { "\n[keys]\n" };
    format!("{}\n{title}{} = \"{id}\"\n", before.trim_end(), json!(name))
}

/// Stores the pins of a join file, unless newer ones exist. Replaces a damaged file.
pub(super) fn pin(place: &Path, file: &JoinFile) -> Result<(), Failure> {
    let before = Pins::read(place).unwrap_or_default();
    let after = file.pins.clone().map(|pins| pins.merged_with(before.clone()));
    let Some(pins) = after.filter(|after| before.as_ref() != Some(after)) else { return Ok(()) };
    pins.write(place)
        .map_err(|error| Failure::other(format!("cannot write {}: {error}; run this as root", path(place))))
}
