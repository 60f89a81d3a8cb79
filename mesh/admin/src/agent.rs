//! Writes the configuration of agents.
//!
//! The configuration is ready for an image. It contains no secret, only ids to pin and the addresses of the nodes that
//! may release for the tenant. The roots and lessees are in a second file ([`Pins`]).

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use keymesh_advisor::partial_state::PartialState;
use keymesh_client::pins::{self, PinnedRoot, Pins};
use keymesh_wire::body::{CustodyClass, NodeCard};
use keymesh_wire::ids::KeyId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;
use serde_json::json;

use crate::error::AdminError;
use crate::generated;
use crate::report::roots::hash_of;
use crate::session::change_set::BaseState as _;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::known_admins;
use crate::session::level_gate::ensure_active;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::text::Render;
use crate::text::format::path_text;
use crate::text::names::key_path;
use crate::text::view::View;
use crate::warning::WarningKind;

/// The number of addresses that agents accept in their configuration.
const MAX_ADDRESSES: usize = 32;

/// Returns the doors at which agents of a tenant request keys, as `ZONE=ADDRESS`.
pub fn doors(env: &Env, tenant: &PartialState) -> Result<Vec<String>, AdminError> {
    let lessees = lessees(env, tenant)?;
    let members = &env.mesh_document()?.mesh().nodes;
    if !tenant.nodes().is_empty() && !tenant.nodes().keys().any(|node| members.contains_key(node)) {
        return Err(AdminError::usage(format!("tenant {} is on no node of the mesh", tenant.name()))
            .hint("after a restore, more than half of its admins have to run `keymesh backup activate`"));
    }
    if !lessees.is_empty() && !lessees.iter().any(|card| card.is_reachable()) {
        return Err(AdminError::usage(format!(
            "agents cannot connect to any node of tenant {} that leases keyrings",
            tenant.name()
        ))
        .hint("place it on a node that accepts connections: keymesh tenant place NODE"));
    }
    let nth = |place: usize| {
        lessees.iter().filter_map(move |card| Some(format!("{}={}", card.zone, env.addresses.doors(card).get(place)?)))
    };
    let mut doors: Vec<String> = nth(0).collect();
    // An agent with two addresses expects two nodes to confirm the members of the mesh.
    if doors.len() > 1 {
        let free = MAX_ADDRESSES.saturating_sub(doors.len());
        doors.extend(nth(1).take(free));
    }
    Ok(doors)
}

fn lessees<'e>(env: &'e Env, tenant: &PartialState) -> Result<Vec<&'e NodeCard>, AdminError> {
    let members = env.mesh_document()?.mesh().nodes.values();
    Ok(members.filter(|card| tenant.nodes().get(&card.node).is_some_and(|at| at.lessee)).collect())
}

/// Returns what agents need so that no single node can give them a false key, with the classes of these keys.
pub fn pins(env: &Env, tenant: &PartialState, keys: &[KeyId]) -> Result<Pins, AdminError> {
    known_admins::ensure_undoubted(env, &tenant.id())?;
    ensure_active(tenant)?;
    // Admins may have retired a root because others know it.
    let roots = tenant.live_roots().filter(|root| !root.retired);
    let roots = roots.filter_map(|root| Some(PinnedRoot { public_hash: hash_of(root)?, committees: root.specs() }));
    let of_class = |is_quorum: bool| {
        let keyring = |key: &KeyId| tenant.keyrings().get(&tenant.loaded_keys().get(key)?.keyring);
        let has_class =
            |key: &KeyId| keyring(key).is_some_and(|ring| (ring.class == CustodyClass::Quorum) == is_quorum);
        keys.iter().copied().filter(has_class).collect()
    };
    Ok(Pins {
        keymesh_pins: pins::VERSION,
        tenant: tenant.id(),
        written: env.now(),
        roots: roots.collect(),
        lessees: lessees(env, tenant)?.iter().filter(|card| card.is_reachable()).map(|card| card.node).collect(),
        leased_keys: of_class(false),
        quorum_keys: of_class(true),
    })
}

/// Writes the pins next to the configuration at `out`, unless that is a pipe or device. Returns their path.
fn write_pins(out: &Path, new: &Pins) -> Result<Option<PathBuf>, AdminError> {
    let path = Pins::path(out);
    if !out.is_file() || out.starts_with("/dev") || path == out {
        return Ok(None);
    }
    // Tools that distribute the file should see no change if there is none.
    let before = Pins::read(&path).unwrap_or_default();
    if before.is_none_or(|before| Pins { written: new.written, ..before } != *new) {
        new.write(&path).map_err(|source| AdminError::file(&path, "write", source))?;
    }
    Ok(Some(path))
}

/// Writes the configuration to `out`, and the pins next to it. Agents may then name the `keys` by their paths.
pub fn configure(env: &Env, out: &Path, metadata: Option<&str>, keys: &[String]) -> Result<AgentConfig, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| configure_from(env, part, out, metadata, keys))
}

fn configure_from(
    env: &Env,
    mut part: PartialTenant,
    out: &Path,
    metadata: Option<&str>,
    keys: &[String],
) -> Result<AgentConfig, AdminError> {
    let keys: Vec<KeyId> = keys.iter().map(|key| part.find_key(key)).collect::<Result<_, _>>()?;
    let pins = pins(env, part.tenant(), &keys)?;
    if part.confirmed_tenant(env).is_err() {
        env.warn(
            WarningKind::OneNode,
            "only one node shows the tenant, and it may be out of date; write the files again when more answer",
        );
    }
    let tenant = part.tenant();
    let nodes = doors(env, tenant)?;
    let mut text = format!(
        "# An agent of tenant {}. No secret is in here; the agent's own key is in the identity file.\nversion = 1\nmesh = \"{}\"\ntenant = \"{}\"\nnodes = {}\n",
        tenant.name(),
        tenant.mesh(),
        tenant.id(),
        json!(nodes)
    );
    text.push_str(&format!("{}\n", pins.comment()));
    // The agent resolves a relative path from the directory of its configuration, so that both files can be moved
    // together.
    let stem = out.file_stem().and_then(OsStr::to_str).unwrap_or("agent");
    let key = format!("{stem}.key");
    let identity = out.with_file_name(&key);
    let identity_written = if out.is_absolute() { identity.to_str().unwrap_or(&key) } else { &key };
    text.push_str(&format!("identity = {}\n", json!(identity_written)));
    text.push_str(
        "# zone = \"aws/eu-west-1a\"   # nodes of this zone are asked first; without it, the one that answers first\n",
    );
    if let Some(metadata) = metadata {
        text.push_str(&format!("metadata = {}\n", json!(metadata)));
    }
    // Older agents reject this section, so write it only on request.
    if !keys.is_empty() {
        text.push_str("\n# Paths that may stand for ids on the agent's command line.\n[keys]\n");
    }
    for id in &keys {
        text.push_str(&format!("{} = \"{id}\"\n", json!(key_path(tenant, id))));
    }
    let kept = generated::write(out, &text).map_err(|source| AdminError::file(out, "write", source))?;
    let before = kept.as_deref().map(|kept| fs::read_to_string(kept).unwrap_or_default());
    let report = AgentConfig {
        omitted: before.map(|before| omitted(&before, &text)).unwrap_or_default(),
        config: path_text(out),
        pins: write_pins(out, &pins)?.as_deref().map(path_text),
        identity: path_text(&identity),
        nodes,
        node_count: lessees(env, tenant)?.iter().filter(|card| !env.addresses.doors(card).is_empty()).count(),
        previous: kept.as_deref().map(path_text),
        tenant: tenant.name().clone(),
    };
    Ok(report)
}

/// Returns the settings of the previous configuration that the new one lacks, because nodes do not know them.
fn omitted(before: &str, now: &str) -> Vec<String> {
    let read = |text: &str| toml::from_str::<toml::Table>(text).unwrap_or_default();
    let (before, now) = (read(before), read(now));
    let is_omitted = |name: &str, value: &toml::Value| match (value, now.get(name)) {
        (_, None) => true,
        (toml::Value::Table(before), Some(toml::Value::Table(now))) => before.keys().any(|key| !now.contains_key(key)),
        _ => false,
    };
    let omitted = before.iter().filter(|(name, value)| is_omitted(name, value));
    let mut omitted: Vec<String> = omitted.map(|(name, _)| name.clone()).collect();
    omitted.sort_unstable();
    omitted
}

/// The result of `keymesh agent config`.
#[derive(Debug, Serialize)]
pub struct AgentConfig {
    /// The file that was written.
    config: String,
    /// The file with the roots and lessees, which belongs next to it.
    pins: Option<String>,
    /// The file in which the agent will keep its key.
    identity: String,
    /// The doors of lessees, as `ZONE=ADDRESS`.
    nodes: Vec<String>,
    /// The number of these lessees, which can have two doors each.
    #[serde(skip)]
    node_count: usize,
    /// The new name of a different file that was there before.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<String>,
    /// The settings that only the previous file has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    omitted: Vec<String>,
    /// The tenant's name.
    #[serde(skip)]
    tenant: String,
}

impl Render for AgentConfig {
    fn text(&self, _: &View) -> String {
        let Self { config, pins, identity, nodes: _, node_count, previous, omitted, tenant } = self;
        let mut lines = vec![format!(
            "{config} is for agents of {tenant}: {node_count} nodes, the agent's key will be in {identity}"
        )];
        lines.extend(
            pins.iter().map(|pins| format!("{pins} pins the tenant's roots; copy it along with the configuration")),
        );
        lines.extend(previous.iter().map(|kept| format!("The previous file is now {kept}")));
        if !omitted.is_empty() {
            lines.push(format!(
                "NOTE: the new file lacks these settings of the previous one; copy them if agents need them: {}",
                omitted.join(", ")
            ));
        }
        if previous.is_none() {
            lines.push(format!(
                "On a machine without a key: keymesh-agent --config {} identity new",
                shell_word(config)
            ));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_configuration() {
        let mut report = AgentConfig {
            config: "agent.toml".into(),
            pins: Some("agent.pins".into()),
            identity: "agent.key".into(),
            nodes: vec!["aws/a=10.0.0.1:7401".into(), "gcp/a=10.0.0.2:7401".into()],
            node_count: 2,
            previous: None,
            omitted: Vec::new(),
            tenant: "acme".into(),
        };
        assert_matches("agent-config", &report);
        report.previous = Some("agent.toml.1".into());
        assert_matches("agent-config-again", &report);
    }

    #[test]
    fn settings_of_a_previous_configuration_are_not_lost_silently() {
        let before = "version = 1\nmetadata = \"127.0.0.1:80\"\n[keys]\n\"a/b/c\" = \"key_1\"\n\"a/b/d\" = \"key_2\"\n";
        assert_eq!(omitted(before, "version = 1\n"), ["keys", "metadata"]);
        assert_eq!(
            omitted(before, "version = 1\nmetadata = \"127.0.0.1:81\"\n[keys]\n\"a/b/c\" = \"key_1\"\n"),
            ["keys"]
        );
        assert_eq!(omitted(before, before), Vec::<String>::new());
        assert_eq!(omitted("not TOML", before), Vec::<String>::new());
    }
}
