//! `keymesh completions` and `keymesh man`: scripts and pages that are generated from the definition of the commands.

use std::path::Path;

use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::partial_tenant::PartialTenant;
use keymesh_admin::session::signer;
use keymesh_admin::text::format::{count, path_text};
use keymesh_admin::text::names::{key_path, keyring_path, namespace_path};
use keymesh_admin::text::words::machine;
use keymesh_manual::{Shell, Typing};
use keymesh_wire::entries::{InstanceQuery, KeyQuery};
use keymesh_wire::time::Millis;
use serde_json::json;

use crate::input::flags::Flags;
use crate::output::Output;

/// Time that a user waits for each node after pressing the tab key.
const TIMEOUT: Millis = Millis::seconds(2);

/// Maximum number of keys, and of machines, that are read for a completion.
const MAX_READ: usize = 2000;

/// Returns the script with which a shell completes commands.
pub(crate) fn completions(shell: Shell) -> Output {
    let script = keymesh_manual::completions(&crate::definition(), shell);
    let json = json!({"script": script});
    Output::new(script, json)
}

/// Returns the names that fit the last of these words.
pub fn complete(mut flags: Flags, words: &[String]) -> Result<Output, AdminError> {
    let Some(typing) = Typing::of(crate::definition(), words) else { return Ok(Output::printed()) };
    flags.context = typing.value_of("--context").map(Into::into).or(flags.context);
    flags.key = typing.value_of("--as").map(Into::into).or(flags.key);
    flags.tenant = typing.value_of("--tenant").map(Into::into).or(flags.tenant);
    // The scripts pass no flags, so only a longer time than the default was given on purpose.
    flags.timeout = if flags.timeout > Millis::seconds(5) { flags.timeout } else { TIMEOUT };
    let names = typing.offer(names(&flags.open()?, &typing.argument)?);
    Ok(if names.is_empty() { Output::printed() } else { Output::new(&names, names.lines().collect()) })
}

/// Returns the names that an argument accepts.
fn names(env: &Env, argument: &clap::Arg) -> Result<Vec<String>, AdminError> {
    let id = argument.get_id().as_str();
    if argument.get_value_names().is_some_and(|names| names.iter().any(|name| name == "NODE")) {
        return Ok(env.context.nodes.iter().map(|node| node.name.clone()).collect());
    }
    if id == "about-tenant" {
        return Ok(env.context.tenants.keys().cloned().collect());
    }
    let keys = ["key", "keys", "key_or_machine"].contains(&id);
    let machines = ["instance", "instances", "machine", "key_or_machine"].contains(&id);
    let (keyrings, namespaces) = (["keyring", "scope"].contains(&id), ["namespace", "scope"].contains(&id));
    if !(keys || machines || keyrings || namespaces) || signer::may_ask(&env.key_file()?) {
        return Ok(Vec::new());
    }
    let (mut part, mut names) = (PartialTenant::for_sealing(env)?, Vec::new());
    if machines {
        let (instances, _) = part.instances(&InstanceQuery { limit: Some(MAX_READ), ..InstanceQuery::default() })?;
        names.extend(instances.iter().map(|entry| machine(&entry.instance).to_owned()));
    }
    if keys {
        let (ids, _) = part.load_page(&KeyQuery { limit: Some(MAX_READ), ..KeyQuery::default() })?;
        names.extend(ids.iter().map(|id| key_path(part.tenant(), id)));
    }
    let tenant = part.tenant();
    names.extend(tenant.keyrings().keys().filter(|_| keyrings).map(|id| keyring_path(tenant, id)));
    names.extend(tenant.namespaces().keys().filter(|_| namespaces).map(|id| namespace_path(tenant, *id)));
    Ok(names)
}

/// Writes the man pages, and the completions for all shells that packages support.
pub fn write(folder: &Path) -> Result<Output, AdminError> {
    let pages = keymesh_manual::write(&crate::definition(), folder)
        .map_err(|source| AdminError::file(folder, "write to", source))?;
    let folder = path_text(folder);
    Ok(Output::new(
        format!("wrote {} to {folder}", count(pages, "man page")),
        json!({"folder": folder, "pages": pages}),
    ))
}
