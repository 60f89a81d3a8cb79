//! `keymesh-agent update-nodes`: takes the nodes and pins from the files of `keymesh agent config`, as `join` does from its file.

use std::path::Path;

use keymesh_agent::config::Config;
use keymesh_client::pins::Pins;
use keymesh_wire::ids::TenantId;
use keymesh_wire::text;
use serde::Deserialize;
use serde_json::json;

use super::file::{JoinFile, MAX_BYTES};
use super::{configuration, nodes};
use crate::commands::failure::{Failure, Status};
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, path, path_json};

pub fn run(common: &Common, from: &Path) -> CommandResult {
    if !common.nodes.is_empty() {
        return Err(Failure::new(Status::Usage, "the nodes come from the file; leave out --node"));
    }
    let (file, config) = (JoinFile::of_configuration(from)?, common.config_path());
    let known = Config::read(config)?;
    if file.ensure_same_tenant(&known, config).is_err() {
        let text = format!(
            "{} and {} name different meshes or tenants; ask an admin for this tenant's file",
            path(from),
            path(config)
        );
        return Err(Failure::new(Status::Refused, text));
    }
    let _lock = configuration::lock(config)?;
    if configuration::is_outdated(config, &file) {
        let text = format!(
            "this machine has newer pins than {}; have an admin run `keymesh agent config` in an empty directory",
            path(from)
        );
        return Err(Failure::new(Status::Refused, text));
    }
    let changes = configuration::configure(common, config, &file)?;
    configuration::pin(&Pins::path(config), &file)?;
    let nodes = if changes.is_empty() { format!("{} keeps its nodes", path(config)) } else { changes.join("\n") };
    let text = format!("{nodes}\nThe pins are stored. If disks open at boot, run: keymesh-agent boot install");
    Ok(Report::new(
        text,
        json!({"config": path_json(config), "nodes_changed": !changes.is_empty()}),
        Vec::from_iter(outdated_gateway(config, &file)),
    ))
}

/// Returns a warning if the gateway next to the configuration lists its own nodes, and lacks one of the new ones.
fn outdated_gateway(config: &Path, file: &JoinFile) -> Option<String> {
    #[derive(Deserialize)]
    struct Gateway {
        tenant: Option<TenantId>,
        nodes: Vec<String>,
    }
    let place = config.with_file_name("gateway.toml");
    let gateway: Gateway = toml::from_str(&text::read(&place, MAX_BYTES).ok()?).ok()?;
    let lacks_node = !gateway.nodes.is_empty() && !file.nodes.iter().all(|node| nodes::contains(&gateway.nodes, node));
    (lacks_node && gateway.tenant.is_none_or(|tenant| tenant == file.tenant)).then(|| {
        format!(
            "{} has its own list of nodes, and is NOT updated; unless that list names a proxy, write there: nodes = {}",
            path(&place),
            json!(file.nodes)
        )
    })
}
