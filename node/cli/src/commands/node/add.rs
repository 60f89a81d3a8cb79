//! `keymesh node join` and `keymesh node add`: set up and start a node, then admit it and place the tenant on it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{AddrParseError, IpAddr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::node::invite::{START_TIMEOUT, read_invite};
use keymesh_admin::report::fault_tolerance::default_faults;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::committee;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::tenant::placement::{placement, send_placements};
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::view::Detail;
use keymesh_advisor::planner::LayoutChange;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::layout::lone_provider;
use keymesh_server::config::{Addresses, Config, Zone};
use keymesh_wire::body::{Body, CommitteeSpec, NodeCard, Placement, RootSpec};
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::name::new_name;
use keymesh_wire::quorum::majority;

use super::{InitArgs, admit, set_up};
use crate::commands::context::invitation;
use crate::commands::everyday::Steps;
use crate::commands::mesh::read_genesis;
use crate::input::confirm::Consent;
use crate::node_error::failed;
use crate::output::Output;

/// The port for other nodes, unless the user names one.
const PORT: u16 = 7400;

/// The directory of the node that the package's service runs.
const OF_SERVICE: &str = "/var/lib/keymesh/node";

/// A node to set up and start.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh node join mesh.genesis --name n4 --zone azure/westeurope-1 --listen 10.0.0.4
  keymesh node join mesh.genesis --name n4 --zone azure/westeurope-1 --listen 10.0.0.4 --service

Then give the file invite.json in its directory to an operator, who runs `keymesh node add`. The same command starts the node
again. For other addresses, firewalls and an encrypted key, see `keymesh node init`.")]
pub struct Join {
    /// Read the mesh from this file: mesh.genesis, or an invitation from `keymesh node add`
    #[arg(value_name = "FILE")]
    mesh: PathBuf,
    /// Name the node
    #[arg(long, value_parser = new_name)]
    name: String,
    /// Set its location, as provider/zone
    #[arg(long)]
    zone: Zone,
    /// Listen at this address for other nodes, and at the next port for machines and users [default port: 7400]
    #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
    listen: SocketAddr,
    /// Keep its files in this directory [default: NAME]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Only set it up, in /var/lib/keymesh/node, for the package's service
    #[arg(long, conflicts_with = "dir")]
    service: bool,
}

/// Nodes to add.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  keymesh node add                  # writes mesh.invitation; unnecessary if you have mesh.genesis
  keymesh node join mesh.invitation --name n4 --zone azure/westeurope-1 --listen 10.0.0.4     # on the new node
  keymesh node add n4/invite.json

The command admits the nodes to the mesh. If you are an admin of the selected tenant, it also places the tenant on them. If
others have to agree, they run the same command. It does not change who has shares of the root key, but shows how, unless
the root would then survive fewer failures.")]
pub struct Add {
    /// The files invite.json of running nodes, or their directories
    #[arg(value_name = "INVITE")]
    invites: Vec<PathBuf>,
    #[command(flatten)]
    consent: Consent,
}

fn address(text: &str) -> Result<SocketAddr, String> {
    let address: Result<SocketAddr, AddrParseError> =
        text.parse::<IpAddr>().map(|ip| (ip, PORT).into()).or(text.parse());
    let is_usable = |address: &SocketAddr| !address.ip().is_unspecified() && (1..u16::MAX).contains(&address.port());
    address
        .ok()
        .filter(is_usable)
        .ok_or_else(|| "write the address at which others reach this machine, such as 10.0.0.4".into())
}

/// Sets up the node unless it exists, and becomes `keymesh run`.
pub fn join(env: &Env, join: Join) -> Result<Output, AdminError> {
    let Join { mesh, name, zone, listen, dir, service } = join;
    let is_invitation = keymesh_wire::text::read(&mesh, invitation::MAX_BYTES).is_ok_and(|text| text.starts_with('{'));
    let genesis = if is_invitation { invitation::read(&mesh)?.statement } else { read_genesis(&mesh)? };
    let dir = dir.unwrap_or_else(|| if service { OF_SERVICE } else { &name }.into());
    let (config, invite) = (dir.join("node.toml"), dir.join("invite.json"));
    let listen = Addresses { mesh: listen, door: (listen.ip(), listen.port() + 1).into() };
    let mut output = Output::new("", serde_json::json!({"config": config.to_string_lossy()}));
    if config.exists() {
        let known = Config::load(&config).map_err(failed)?;
        if (known.mesh, known.name, known.zone, known.listen.mesh)
            != (MeshId::from(genesis.id()), name, zone, listen.mesh)
        {
            return Err(AdminError::usage(format!(
                "{} is a node with another mesh, name, zone or address",
                config.display()
            ))
            .hint("start that one with `keymesh run --config FILE`, or name another directory with --dir"));
        }
    } else {
        let init = InitArgs::plain(dir, name, zone, listen);
        output = Output::of(&set_up(&init, &genesis, || init.protection(env))?, Detail::Summary);
    }
    let next = format!("If it is new, an operator adds it: keymesh node add {}", invite.display());
    if service {
        output.text = format!("The node is set up. Start it: systemctl start keymesh\n{next}");
        return Ok(output);
    }
    env.progress(format_args!("The node starts, and runs until ctrl-c. {next}"));
    let failed = match std::env::current_exe() {
        Ok(program) => process::Command::new(program).args(["run", "--config"]).arg(&config).exec(),
        Err(error) => error,
    };
    Err(AdminError::file(&config, "start the node of", failed))
}

/// Runs `keymesh node add`.
pub fn add(env: &mut Env, add: &Add) -> Result<Output, AdminError> {
    if add.invites.is_empty() {
        let mut output = invitation::write(env, Path::new("mesh.invitation"), None)?;
        output.text = "Copy mesh.invitation, which contains no secret, to the new node's machine, and run there:\n  keymesh node \
                       join mesh.invitation --name NAME --zone PROVIDER/ZONE --listen IP\nThen copy its invite.json here, and \
                       run:\n  keymesh node add invite.json"
            .to_owned();
        return Ok(output);
    }
    let (mesh, until) = (env.mesh()?, Instant::now() + START_TIMEOUT);
    let invites: Vec<PathBuf> = add.invites.iter().map(|path| written_invite(path, until)).collect();
    let cards = invites.iter().map(|path| Ok(read_invite(path, mesh)?.card)).collect::<Result<Vec<_>, AdminError>>()?;
    let (admitted, mut steps) = (admit(env, &invites)?, Steps::default());
    let is_admitted = admitted.sent.is_effective();
    steps.add("admission", admitted.into());
    if env.context.tenant.is_none() && env.tenant_flag().is_none() {
        steps.say("To create a tenant on the nodes: keymesh tenant create NAME");
    } else if is_admitted {
        place(env, &cards, add.consent, &mut steps).map_err(|error| steps.before(error))?;
    } else {
        steps.say("When the admission is in effect, repeat this command to place the tenant there");
    }
    Ok(steps.output())
}

/// Returns the path of an invite. Waits for it, because its node may have been started in the background just now.
fn written_invite(path: &Path, until: Instant) -> PathBuf {
    loop {
        let file = if path.is_dir() { path.join("invite.json") } else { path.to_owned() };
        if fs::metadata(&file).is_ok_and(|facts| facts.len() > 0) || Instant::now() >= until {
            return file;
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// Places the selected tenant on the nodes if the user is its admin.
fn place(env: &Env, cards: &[NodeCard], consent: Consent, steps: &mut Steps) -> Result<(), AdminError> {
    let mut changes = match ChangeSet::on_tenant(env) {
        Ok(changes) if changes.held.tenant().is_admin(&changes.signer.principal()) => changes,
        Err(error) if !error.is_denied() => return Err(error),
        Ok(_) | Err(_) => {
            steps.say("To use a node, an admin of a tenant runs: keymesh tenant place NODE");
            return Ok(());
        }
    };
    let tenant = changes.held.tenant().clone();
    let new: Vec<&NodeCard> = cards.iter().filter(|card| !tenant.nodes.contains_key(&card.node)).collect();
    if !new.is_empty() {
        let nodes = list_words(&new.iter().map(|card| format!("{} in {}", card.name, card.zone)).collect::<Vec<_>>());
        let what = format!("place tenant {} on {nodes}", tenant.name);
        consent.ask(env, || vec![format!("{what}. Root there can then read the keys of leased keyrings.")])?;
        new.iter().try_for_each(|card| changes.add(env, &Body::PlaceNode(placement(card, true))).map(drop))?;
        steps.add("placement", send_placements(env, changes, cards)?.outcome(format!("proposed to {what}")).into());
    }
    shares_advice(env, &tenant, cards).into_iter().for_each(|advice| steps.say(advice));
    Ok(())
}

/// Explains how the nodes become custodians, or why they should not. Returns `None` if they are.
fn shares_advice(env: &Env, tenant: &TenantState, cards: &[NodeCard]) -> Option<String> {
    let root = tenant.live_roots().find(|root| root.replaced_by.is_none())?;
    let new: Vec<&NodeCard> = cards.iter().filter(|card| !root.has_custodian(&card.node)).collect();
    if new.is_empty() {
        return None;
    }
    let mut placed = tenant.nodes.clone();
    new.iter().for_each(|card| _ = placed.entry(card.node).or_insert_with(|| placement(card, true)));
    let names = new.iter().fold(principal_names(env, tenant), |names, card| names.with(card.node, card.name.clone()));
    let new: Vec<NodeId> = new.iter().map(|card| card.node).collect();
    let who = list_words(&names.list(&new));
    let command = match &root.committees[..] {
        [only] => match larger_committee(&only.spec, &new, &placed, &tenant.accepted_providers) {
            Ok(spec) => format!("--to \"{}\" --wait", committee::text_of(&spec, &names)),
            Err(why) => {
                return Some(format!(
                    "Keep the shares of the root key where they are until you have nodes elsewhere. A layout with {who} \
                     would be weaker: {why}"
                ));
            }
        },
        _ => "--help".to_owned(),
    };
    Some(format!("To give {who} a share of the root key, too: keymesh root reshare {command}"))
}

/// Returns a committee with the `new` nodes that survives as much as the `old` one, or what speaks against the usual one.
fn larger_committee(
    old: &CommitteeSpec,
    new: &[NodeId],
    placed: &BTreeMap<NodeId, Placement>,
    accepted: &BTreeSet<String>,
) -> Result<CommitteeSpec, String> {
    let members = [&old.members, new].concat();
    let threshold = u8::try_from(majority(members.len())).unwrap_or(u8::MAX).max(old.threshold);
    let spec = CommitteeSpec { threshold, faults: default_faults(members.len()).max(old.faults), members };
    let after = RootSpec::from(vec![spec.clone()]);
    let weaknesses = LayoutChange::of(std::slice::from_ref(old), &after.committees, placed).weaknesses();
    let lone = lone_provider(&after, placed, accepted).map(|lone| lone.to_string());
    lone.or(weaknesses.into_iter().next()).map_or(Ok(spec), Err)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::values::node_card;

    #[test]
    fn only_a_committee_that_is_not_weaker_is_advised() {
        let advised = |providers: &[&str]| {
            let place = |(number, provider): (u8, &&str)| {
                let (zone, provider) = (format!("{provider}/{number}"), (*provider).to_owned());
                let card = NodeCard { zone, provider, ..node_card(number) };
                (card.node, placement(&card, true))
            };
            let placed: BTreeMap<NodeId, Placement> =
                (1..).zip(["aws", "gcp", "azure"].iter().chain(providers)).map(place).collect();
            let nodes: Vec<NodeId> = placed.keys().copied().collect();
            let old = CommitteeSpec { members: nodes[..3].to_vec(), threshold: 2, faults: 0 };
            let spec = larger_committee(&old, &nodes[3..], &placed, &BTreeSet::new());
            spec.ok().map(|spec| (spec.threshold, spec.members.len()))
        };
        assert_eq!(advised(&["ovh"]), Some((3, 4)));
        assert_eq!(advised(&["ovh", "hetzner"]), Some((3, 5)));
        assert_eq!(advised(&["azure"]), None, "the root would be lost with azure");
        assert_eq!(advised(&["azure", "azure"]), None, "azure could open it alone");
    }

    #[test]
    fn an_address_needs_a_host_and_room_for_the_door() {
        assert_eq!(address("10.0.0.4"), Ok(([10, 0, 0, 4], PORT).into()));
        assert_eq!(address("[::1]:9000").map(|address| address.port()), Ok(9000));
        for wrong in ["0.0.0.0", "10.0.0.4:0", "10.0.0.4:65535", "node.example", ""] {
            assert!(address(wrong).is_err(), "{wrong}");
        }
    }
}
