//! `keymesh node join` and `keymesh node add`: set up and start a node, then admit it and place the tenant on it.

use std::net::{AddrParseError, IpAddr, Ipv6Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::mesh::read_genesis;
use keymesh_admin::node::admit::admit;
use keymesh_admin::node::backups;
use keymesh_admin::node::invite::{START_TIMEOUT, read_invite};
use keymesh_admin::node::place::{Placing, place};
use keymesh_admin::report::new_node::SERVICE_DIRECTORY;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::view::Detail;
use keymesh_admin::warning::WarningKind;
use keymesh_server::config::{Addresses, AdvertisedHost, Config, Zone};
use keymesh_wire::ids::MeshId;
use keymesh_wire::name::new_name;
use keymesh_wire::printable::shell_word;

use super::backups::BackupArgs;
use super::protect::{Method, SecretArgs};
use super::{InitArgs, directory};
use crate::commands::context::invitation::{self, INVITATION};
use crate::commands::everyday::Steps;
use crate::input::confirm::{Consent, planned_output};
use crate::node_error::failed;
use crate::output::Output;

/// The port for other nodes, unless the user names one.
const PORT: u16 = 7400;

/// The heading of the options that most nodes do not need.
const PROTECTION: &str = "Protection of the node's key";

/// A node to set up and start.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh node join mesh.genesis --name n4 --zone azure/westeurope-1 --listen 10.0.0.4
  keymesh node join mesh.genesis --name n4 --zone azure/westeurope-1 --listen 10.0.0.4 --service --start \\
      --backup 's3://bank-backups?region=eu-west-1&credentials=aws.env' --backup-to safe.holder
  keymesh node join mesh.genesis --name n4 --zone azure/westeurope-1 --advertise n4.example.com --service    # behind NAT

Then give the file invite.json in its directory to an operator, who runs `keymesh node add`. The same command starts the node
again. For other ports and for firewalls, see `keymesh node init`.")]
pub(crate) struct Join {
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
    #[arg(long, value_name = "IP[:PORT]", value_parser = address, required_unless_present = "advertise")]
    listen: Option<SocketAddr>,
    /// Let others reach both ports at this address or name, as behind NAT; without --listen, the node listens on all addresses
    #[arg(long, value_name = "HOST")]
    advertise: Option<AdvertisedHost>,
    /// Also advertise both ports at this address or name, such as the node's private address
    #[arg(long, value_name = "HOST")]
    also_advertise: Option<AdvertisedHost>,
    /// Keep its files in this directory [default: NAME]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Only set it up, in /var/lib/keymesh/node, for the package's service
    #[arg(long, conflicts_with = "dir")]
    service: bool,
    /// Also start that service
    #[arg(long, requires = "service")]
    start: bool,
    #[command(flatten)]
    backups: BackupArgs,
    /// Encrypt the node's key with this; needs --service [default with it: tpm]
    #[arg(long, value_name = "METHOD", requires = "service", help_heading = PROTECTION)]
    protect_with: Option<Method>,
    /// Leave the service's key unencrypted, so that a copy of the disk can act as this node
    #[arg(long, conflicts_with = "protect_with", help_heading = PROTECTION)]
    plain_key: bool,
    #[command(flatten, next_help_heading = PROTECTION)]
    secret: SecretArgs,
}

/// Nodes to add.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  keymesh node add                  # writes mesh.invitation, and prints the options for backups
  keymesh node join mesh.invitation --name n4 --zone azure/westeurope-1 --listen 10.0.0.4     # on the new node
  keymesh node add n4/invite.json

The command admits the nodes to the mesh. If you are an admin of the selected tenant, it also places the tenant on them. If
others have to agree, they run the same command. It does not change who has shares of the root key, but shows how, unless
the root would then survive fewer failures.")]
pub(crate) struct Add {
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

/// Returns a host with a port, as `node.toml` has it.
fn with_port(host: &AdvertisedHost, port: u16) -> String {
    match host {
        AdvertisedHost::Address(address) => SocketAddr::new(*address, port).to_string(),
        AdvertisedHost::Name(name) => format!("{name}:{port}"),
    }
}

/// Sets up the node unless it exists, and becomes `keymesh run`.
pub fn join(env: &Env, join: Join) -> Result<Output, AdminError> {
    let Join {
        mesh,
        name,
        zone,
        listen,
        advertise,
        also_advertise,
        dir,
        service,
        start,
        backups,
        protect_with,
        plain_key,
        secret,
    } = join;
    let is_invitation = invitation::resembles(&mesh);
    let genesis = if is_invitation { invitation::read(&mesh)?.statement } else { read_genesis(&mesh)? };
    let dir = dir.unwrap_or_else(|| if service { SERVICE_DIRECTORY } else { &name }.into());
    let (config, invite) = (dir.join("node.toml"), dir.join("invite.json"));
    let listen = listen.unwrap_or_else(|| (Ipv6Addr::UNSPECIFIED, PORT).into());
    let listen = Addresses { mesh: listen, door: (listen.ip(), listen.port() + 1).into() };
    let mut output = Output::new("", serde_json::json!({"config": config.to_string_lossy()}));
    directory::finish_interrupted(&dir)?;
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
        if advertise.is_some() || also_advertise.is_some() || protect_with.is_some() || backups.is_given() {
            env.warn(WarningKind::LimitedEffect, format_args!(
                "{} exists, so its advertised addresses, its backups and the protection of its key stay as they are",
                config.display()
            ));
        }
    } else {
        let init = InitArgs {
            mesh_advertise: advertise.as_ref().map(|host| with_port(host, listen.mesh.port())),
            door_advertise: advertise.as_ref().map(|host| with_port(host, listen.door.port())),
            also_advertise,
            backups,
            protect_with,
            plain_key,
            secret,
            ..InitArgs::plain(dir, name, zone, listen)
        };
        output = Output::of(&directory::create(env, &init, &genesis)?, Detail::Summary);
    }
    let next = format!("If it is new, an operator adds it: keymesh node add {}", shell_word(&invite.to_string_lossy()));
    if start {
        start_service()?;
        output.text = format!("The node is set up, and its service has been started.\n{next}");
        return Ok(output);
    }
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

fn start_service() -> Result<(), AdminError> {
    let failure = match process::Command::new("systemctl").args(["start", "keymesh"]).status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("systemctl ended with {status}"),
        Err(error) => format!("cannot run systemctl: {error}"),
    };
    Err(AdminError::new(ErrorKind::File, format!("the node is set up, but its service did not start: {failure}"))
        .hint("correct the cause, then run `systemctl start keymesh`"))
}

/// Runs `keymesh node add`.
pub fn add(env: &mut Env, add: &Add) -> Result<Output, AdminError> {
    if add.invites.is_empty() {
        return invite_node(env);
    }
    let (mesh, until) = (env.mesh()?, Instant::now() + START_TIMEOUT);
    let invites: Vec<PathBuf> = add.invites.iter().map(|path| written_invite(path, until)).collect();
    let cards = invites.iter().map(|path| Ok(read_invite(path, mesh)?.card)).collect::<Result<Vec<_>, AdminError>>()?;
    let (admission, mut steps) = (admit(env, &invites)?, Steps::default());
    let (admitted, consequences) = add.consent.finish(env, admission)?;
    let is_admitted = admitted.sent.is_effective();
    steps.add("admission", planned_output(&admitted, &consequences));
    if !is_admitted && env.mesh_document().is_ok_and(|held| held.mesh().nodes.is_empty()) {
        steps.note(invite_founders(env, mesh));
    }
    if env.context.tenant.is_none() && env.tenant_flag().is_none() {
        let when = if is_admitted { "To" } else { "Once the nodes are admitted," };
        steps.say(format!("{when} create a tenant on the nodes: keymesh tenant create NAME"));
    } else if is_admitted {
        let Placing { plan, advice } = place(env, cards).map_err(|error| steps.before(error))?;
        if let Some(plan) = plan {
            steps.add("placement", add.consent.apply(env, plan).map_err(|error| steps.before(error))?);
        }
        advice.into_iter().for_each(|advice| steps.say(advice));
    } else {
        steps.say("When the admission is in effect, repeat this command to place the tenant there");
    }
    Ok(steps.output())
}

/// Writes the invitation for a new node, and says how to set that node up.
fn invite_node(env: &mut Env) -> Result<Output, AdminError> {
    let (mut output, options) = (invitation::write(env, Path::new(INVITATION), None)?, backups::options(env));
    let advice = options.iter().map(|(options, nodes)| {
        format!(
            "To back up like {}, add these options, and copy the files that they name:\n  {options}\n",
            list_words(nodes)
        )
    });
    output.text = format!(
        "Copy mesh.invitation, which contains no secret, to the new node's machine, and run there:\n  keymesh node join \
         mesh.invitation --name NAME --zone PROVIDER/ZONE --listen IP\n{}Then copy its invite.json here, and run:\n  keymesh node \
         add invite.json",
        String::from_iter(advice)
    );
    if !options.is_empty() {
        let entries = options.iter().map(|(options, nodes)| serde_json::json!({"options": options, "nodes": nodes}));
        output.json["backup_options"] = entries.collect();
    }
    Ok(output)
}

/// Writes the invitation with which the other founders find the first nodes, and returns what they have to do.
fn invite_founders(env: &mut Env, mesh: MeshId) -> String {
    env.forget_mesh_document();
    match invitation::write(env, Path::new(INVITATION), None) {
        Ok(_) => format!(
            "Send {INVITATION}, which contains no secret, to the other founders. Each runs: keymesh join {INVITATION} --as KEYFILE\n\
             Tell them the mesh's id separately: {mesh}"
        ),
        Err(error) => {
            format!("NOTE: the other founders need an invitation from `keymesh invite NAME --role operator`: {error}")
        }
    }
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

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::node::tests::n1;
    use crate::input::flags::Flags;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        join: Join,
    }

    #[test]
    fn a_node_behind_nat_listens_everywhere_and_advertises_its_host() {
        let parent = tempfile::tempdir().expect("a directory");
        let file = parent.path().join("mesh.genesis");
        fs::write(&file, n1(parent.path()).1.bytes()).expect("written");
        let line = "join - --name n1 --zone aws/a --advertise 2001:db8::5 --also-advertise 10.0.0.5 --service";
        let parsed = Line::try_parse_from(line.split(' ')).expect("valid").join;
        let context = Some(parent.path().join("context.toml"));
        let env = Flags { context, json: true, ..Flags::default() }.open().expect("a context");
        join(&env, Join { mesh: file, dir: Some(parent.path().join("n1")), ..parsed }).expect("set up");

        let config = Config::load(&parent.path().join("n1/node.toml")).expect("a configuration");
        let texts = |addresses: Addresses| [addresses.mesh, addresses.door].map(|address| address.to_string());
        assert_eq!(texts(config.listen), ["[::]:7400", "[::]:7401"]);
        assert_eq!(texts(config.advertise), ["[2001:db8::5]:7400", "[2001:db8::5]:7401"]);
        assert_eq!(config.also, Some(AdvertisedHost::Address([10, 0, 0, 5].into())));
        assert!(Line::try_parse_from("join - --name n1 --zone aws/a".split(' ')).is_err(), "an address is needed");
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
