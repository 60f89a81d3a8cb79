//! `keymesh tenant`: creates tenants, places them on nodes, describes them, and reports who could open their keys.

pub mod displace;
mod post_quantum;
pub mod team;
pub mod trust_basis;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::report::final_rights::{Awaited, AwaitedUpgrade};
use keymesh_admin::report::lockout::{Admins, Role};
use keymesh_admin::report::tenant::TenantReport;
use keymesh_admin::report::tenants::{CreatedTenant, PlacedNode, TenantEntry, TenantList};
use keymesh_admin::report::trust_report::TrustReport;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::{self, NodeSelection};
use keymesh_admin::session::env::{Door, Env};
use keymesh_admin::session::final_rights::{ensure_final_rights, ensure_newest_rules, settled_document};
use keymesh_admin::session::names::{self, principal_names};
use keymesh_admin::session::node_levels::{founders_adoption, founders_choice};
use keymesh_admin::session::{author, tenant_lookup};
use keymesh_admin::tenant::placement::{placement, send_placements};
use keymesh_admin::text::format::count;
use keymesh_admin::text::natural_order::natural_key;
use keymesh_admin::text::view::Detail;
use keymesh_admin::upgrade;
use keymesh_mesh::state::MeshState;
use keymesh_wire::body::{Body, EditOp, NodeCard, Person, Placement, TenantGenesis};
use keymesh_wire::ids::{DocumentId, NodeId, Nonce, TenantId};
use keymesh_wire::name::new_name;
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;
use trust_basis::TrustBasisReport;

use crate::input::confirm::Consent;
use crate::output::Output;

/// Manage tenants.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a tenant: its admins, and the nodes that may store its data
    #[command(after_help = "\
Examples:
  keymesh tenant create acme        # on all nodes, with you as its only admin
  keymesh tenant create acme --admin ann=ann.key --admin bob=who_51f0… --endorsements 2 --nodes n1 n2 n3 n4 n5 --as ann.key
  keymesh tenant create small --admin ann=ann.key --endorsements 1 --zones aws/eu-west-1a gcp/europe-west1-b --as ann.key
  keymesh tenant create bank --admin ann=ann.key --endorsements 1 --nodes b1 b2 c1 c2 c3 --own c1 c2 c3 --as ann.key

Your signature confirms where each node runs and which hardware is your own, and the tenant relies on that: check zones
and providers.")]
    Create(Create),
    /// Show a tenant with its admins, nodes, roots and pending proposals
    #[command(after_help = "Example:\n  keymesh tenant show acme --as ann.key")]
    Show {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
    },
    /// List the tenants that the nodes store
    #[command(after_help = "Example:\n  keymesh tenant list")]
    List,
    /// Set descriptive fields, or remove them with KEY=; they have no effect on keys
    #[command(
        after_help = "Example:\n  keymesh tenant describe owner=payments-team contact/mail=ops@acme.example --as ann.key"
    )]
    Describe {
        /// Fields, as KEY=VALUE; `/` separates nested names
        #[arg(required = true, value_name = "KEY=VALUE")]
        fields: Vec<String>,
    },
    /// Propose the number of admins who have to agree to a guarded change
    #[command(after_help = "Example:\n  keymesh tenant set --endorsements 2 --as ann.key")]
    Set {
        /// Require this many admins, including the proposer
        #[arg(long, value_name = "M")]
        endorsements: u8,
    },
    /// Propose to adopt the rules of this version, with which earlier versions stop working
    #[command(after_help = "\
Examples:
  keymesh tenant upgrade acme --as ann.key
  keymesh version                                   # shows the level of this command line

A tenant on nodes of an earlier version keeps the rules of that version until more than half of its admins agree. Nodes and
command lines of earlier versions then stop working with it. Agents and gateways continue. New tenants begin with the newest
rules.")]
    Upgrade {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Show how keys are protected against later quantum computers, or propose to protect them
    #[command(after_help = "\
Examples:
  keymesh tenant post-quantum
  keymesh tenant post-quantum --protect all --as ann.key

A thief who copies a node's disk or a backup today could open its keys with a quantum computer later. For protected keys, the
thief also needs the secrets of several custodians. More than half of the admins have to agree, and all custodians have to
run. Existing keys need a new version: keymesh key rotate --due

Exits with 1 while the custodians' secrets are incomplete.")]
    PostQuantum(post_quantum::PostQuantum),
    /// Explain who could open what: nodes, providers, zones and admins
    #[command(after_help = "\
Examples:
  keymesh tenant trust-report acme --as ann.key
  keymesh tenant trust-report acme --all

A terminal shows a summary; files and pipes get the whole explanation.")]
    TrustReport {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
        /// Explain everything, with each share and keyring
        #[arg(long)]
        all: bool,
    },
    /// Find decisions that rest on a single admin, on a former one, or on an outdated state
    #[command(after_help = "\
Example:
  keymesh tenant check acme --as ann.key

Until rights are final, an old key can act on an earlier state in which it had rights. Exits with 1 if anything is
found.")]
    Check {
        /// Tenant, by name or id [default: that of --tenant or the context]
        name: Option<String>,
    },
    /// Propose to place the tenant on a node, or to change whether the node leases keyrings or is your own
    #[command(after_help = "\
Examples:
  keymesh tenant place n6 --tenant acme --as ann.key
  keymesh tenant place c1 --own --as ann.key

No provider may be able to open a root alone. Your own hardware does not count as a provider's: declare it with --own
only if no one else controls it. For a single cloud, see `keymesh root accept-provider`.")]
    Place {
        /// Node, by name or id
        #[arg(value_name = "NODE")]
        who: String,
        /// Let the node store data and shares, but lease no keyrings
        #[arg(long)]
        no_lease: bool,
        /// Declare that its hardware belongs to the tenant itself [default: as before]
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "true|false")]
        own: Option<bool>,
    },
    /// Propose to remove the tenant from a node
    #[command(after_help = "Example:\n  keymesh tenant displace n2 --tenant acme --as ann.key")]
    Displace(displace::Displace),
}

/// A tenant to create.
#[derive(Debug, Args)]
pub struct Create {
    /// Name of the tenant
    #[arg(value_parser = new_name)]
    name: String,
    /// Add an admin, as NAME=ID or NAME=KEYFILE; repeatable; the signer must be one of them [default: you, if you are an operator]
    #[arg(long = "admin", value_name = "NAME=ID", requires_all = ["endorsements", "place"])]
    admins: Vec<String>,
    /// Require this many admins for a guarded change, including the proposer
    #[arg(long, value_name = "M")]
    endorsements: Option<u8>,
    /// Store its data on these nodes, by name or id [default without --admin: all]
    #[arg(long, num_args = 1.., value_name = "NODE", group = "place")]
    nodes: Vec<String>,
    /// Store its data on all nodes in these zones
    #[arg(long, num_args = 1.., value_name = "ZONE", group = "place")]
    zones: Vec<String>,
    /// Let only these nodes lease keyrings and release keys [default: all]
    #[arg(long = "lessee-only", num_args = 1.., value_name = "NODE")]
    lessees: Vec<String>,
    /// Declare that the hardware of these nodes belongs to the tenant itself
    #[arg(long, num_args = 1.., value_name = "NODE")]
    own: Vec<String>,
    /// Create it even if a tenant has this name; both can then be selected only by id
    #[arg(long)]
    allow_same_name: bool,
}

/// What `keymesh tenant place` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct Placed {
    node: NodeId,
}

/// What `keymesh tenant set` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct Settings {
    /// The number of admins for a guarded change.
    endorsements: u8,
}

/// Runs the subcommand.
pub fn run(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create(create) => begin(env, &create),
        Command::Show { name } => {
            let known = |name: Option<&str>| env.tenant_offline(name).ok().flatten();
            let is_usual = name.is_none() || (known(None).is_some() && known(name.as_deref()) == known(None));
            let read = match settled_document(env, name.as_deref(), NodeSelection::All) {
                Err(refused @ AdminError { kind: ErrorKind::Refused, .. }) if is_usual => {
                    return team::show(env).map_err(|_| refused);
                }
                read => read?,
            };
            let tenant = read.held.tenant();
            let awaited = (tenant.block == 0).then(|| Awaited::ask(env, tenant));
            let names = principal_names(env, tenant);
            let mut report = TenantReport::of(&read.held.document, tenant, &names, awaited.as_ref(), env.now());
            let has_older_rules = awaited.is_none() && !tenant.is_at_level_3();
            report.awaited_upgrade = has_older_rules.then(|| AwaitedUpgrade::ask(env, tenant));
            Ok(Output::of(&report, Detail::Summary))
        }
        Command::List => list(env),
        Command::Describe { fields } => describe(env, &fields),
        Command::Set { endorsements } => set(env, endorsements),
        Command::Upgrade { name, consent } => consent.apply(env, upgrade::tenant(env, name.as_deref())?),
        Command::PostQuantum(command) => post_quantum::run(env, &command),
        Command::TrustReport { name, all } => {
            let read = connect::tenant_document(env, name.as_deref(), NodeSelection::All)?;
            let (document, tenant) = (&read.held.document, read.held.tenant());
            let report = TrustReport::of(document, tenant, &principal_names(env, tenant), env.now());
            Ok(Output::summary_unless(&report, all))
        }
        Command::Check { name } => {
            let read = connect::tenant_document(env, name.as_deref(), NodeSelection::All)?;
            let names = author::with_former(principal_names(env, read.held.tenant()), &read.held.document);
            let report = TrustBasisReport::of(&read.held.document, &names);
            Ok(Output::of(&report, Detail::Summary))
        }
        Command::Place { who, no_lease, own } => {
            let mesh = env.mesh_document()?;
            let card = names::node(mesh.mesh(), &who)?.clone();
            let mut changes = ChangeSet::on_tenant(env)?;
            let tenant = changes.held.tenant();
            let own = own.unwrap_or_else(|| tenant.nodes.get(&card.node).is_some_and(|placed| placed.own));
            if own {
                ensure_newest_rules(env, tenant)?;
            }
            changes.add(env, &Body::PlaceNode(Placement { own, ..placement(&card, !no_lease) }))?;
            let sent = send_placements(env, changes, std::slice::from_ref(&card))?;
            let next = format!(
                "Once this is in effect, {} gets the tenant's data from the other nodes; `keymesh status` shows when it has it",
                card.name
            );
            let placed = Placed { node: card.node };
            Ok(sent.outcome(format!("proposed to place {}", card.name)).facts(placed).line(next).into())
        }
        Command::Displace(command) => displace::run(env, &command),
    }
}

/// Returns the nodes on which a tenant is to be placed, with their placements.
fn placements(mesh: &MeshState, create: &Create) -> Result<Vec<(NodeCard, Placement)>, AdminError> {
    let cards: Vec<&NodeCard> = if create.zones.is_empty() && create.nodes.is_empty() {
        mesh.nodes.values().collect()
    } else if create.zones.is_empty() {
        names::nodes(mesh, &create.nodes)?
    } else {
        if let Some(empty) = create.zones.iter().find(|zone| !mesh.nodes.values().any(|card| card.zone == **zone)) {
            let known: BTreeSet<&str> = mesh.nodes.values().map(|card| card.zone.as_str()).collect();
            let known = known.into_iter().collect::<Vec<_>>().join(", ");
            return Err(
                AdminError::usage(format!("no node is in zone {empty}")).hint(format!("zones with nodes: {known}"))
            );
        }
        mesh.nodes.values().filter(|card| create.zones.contains(&card.zone)).collect()
    };
    let named = |flag: &str, texts: &[String]| -> Result<BTreeSet<NodeId>, AdminError> {
        let named: BTreeSet<NodeId> = names::nodes(mesh, texts)?.iter().map(|card| card.node).collect();
        match named.iter().find(|node| !cards.iter().any(|card| card.node == **node)) {
            Some(stranger) => {
                Err(AdminError::usage(format!("{flag} names {stranger}, which is not among the tenant's nodes")))
            }
            None => Ok(named),
        }
    };
    let (lessees, own) = (named("--lessee-only", &create.lessees)?, named("--own", &create.own)?);
    let placed = |card: &&NodeCard| {
        let is_lessee = lessees.is_empty() || lessees.contains(&card.node);
        let placement = Placement { own: own.contains(&card.node), ..placement(card, is_lessee) };
        ((*card).clone(), placement)
    };
    Ok(cards.iter().map(placed).collect())
}

/// Returns the user under the name that the mesh knows.
fn own_person(env: &Env) -> Result<Person, AdminError> {
    let operator = env.mesh_document()?.mesh().admins.get(&env.signer()?.principal());
    operator.map(|operator| operator.person.clone()).ok_or_else(|| {
        AdminError::usage("you are not an operator, so the mesh has no name for you")
            .hint("pass --admin NAME=KEYFILE, --endorsements and --nodes")
    })
}

fn begin(env: &mut Env, create: &Create) -> Result<Output, AdminError> {
    let (mesh, signer) = (env.mesh()?, env.signer()?);
    let admins = if create.admins.is_empty() { vec![own_person(env)?] } else { names::people(&create.admins)? };
    let endorsements = create.endorsements.unwrap_or(1);
    if !admins.iter().any(|admin| admin.principal == signer.principal()) {
        return Err(AdminError::usage(format!(
            "the key that signs, {}, belongs to none of the admins",
            signer.principal()
        ))
        .hint(format!("sign as one of them (--as KEYFILE) or add it (--admin NAME={})", signer.principal())));
    }
    names::ensure_endorsements(endorsements, admins.len())?;
    let namesakes = tenant_lookup::namesakes(env, &create.name);
    if !namesakes.is_empty() && !create.allow_same_name {
        return Err(tenant_lookup::taken(env, &create.name, &namesakes));
    }
    let warning = Admins::new(admins.len(), Role::Admin).warning();
    let known = env.mesh_document()?;
    let placed = placements(known.mesh(), create)?;
    let genesis = TenantGenesis {
        mesh,
        name: create.name.clone(),
        admins,
        endorsements,
        nodes: placed.iter().map(|(_, placement)| placement.clone()).collect(),
        salt: Nonce::from_bytes(keymesh_client::system::random_bytes()),
    };
    let statement = CheckedStatement::sign_by(&Body::TenantGenesis(genesis), None, Vec::new(), env.now(), &*signer)?;
    let tenant = TenantId::from(statement.id());
    let doors: Vec<Door> = if env.has_node_flag() {
        env.doors()
    } else {
        placed.iter().flat_map(|(card, _)| connect::doors_of(card)).collect()
    };
    let mut statements = vec![statement.bytes().to_vec()];
    if let Some(adoption) = founders_adoption(env, &doors) {
        statements.push(founders_choice(env, &statement, &adoption)?.bytes().to_vec());
    }
    let delivery = connect::deliver(env, &doors, |_| statements.clone(), &[], NodeSelection::All)?;
    // A name that several tenants have is not saved, so that every use looks it up and reports the ambiguity.
    match namesakes.is_empty() {
        true => env.context.tenants.insert(create.name.clone(), tenant),
        false => env.context.tenants.remove(&create.name),
    };
    env.context.tenant.get_or_insert(tenant);
    env.save()?;
    let nodes = placed.into_iter().map(|(card, placement)| PlacedNode {
        node: card.node,
        name: card.name,
        zone: card.zone,
        provider: card.provider,
        lessee: placement.lessee,
        own: placement.own,
    });
    let report = CreatedTenant {
        tenant,
        name: create.name.clone(),
        accepted_by: delivery.accepted.iter().map(|door| door.name.clone()).collect(),
        not_reached: connect::unreached(&delivery.failed),
        warning,
        nodes: nodes.collect(),
    };
    Ok(Output::of(&report, Detail::Summary))
}

fn list(env: &Env) -> Result<Output, AdminError> {
    let mesh = env.mesh()?;
    let answers = connect::statuses(env, &env.doors(), mesh);
    let mut held: BTreeMap<DocumentId, (String, BTreeSet<String>)> = BTreeMap::new();
    let (mut failed, mut reached) = (Vec::new(), 0);
    for (door, answer) in answers {
        match answer {
            Ok(status) => {
                reached += 1;
                for document in status.documents.into_iter().filter(|document| document.document != mesh.into()) {
                    let entry = held.entry(document.document).or_insert_with(|| (document.name, BTreeSet::new()));
                    entry.1.insert(door.name.clone());
                }
            }
            Err(error) => failed.push((door, error)),
        }
    }
    if reached == 0 {
        let failed = failed.into_iter().map(|(_, error)| error).collect();
        return Err(AdminError::no_node_succeeded("no node listed its tenants", failed));
    }
    let mut aliases: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, _) in held.values() {
        *aliases.entry(name).or_default() += 1;
    }
    let mut tenants: Vec<_> = held.iter().collect();
    tenants.sort_by_cached_key(|(id, (name, _))| (natural_key(name.as_str()), **id));
    let entry = |(id, (name, at)): (&DocumentId, &(String, BTreeSet<String>))| {
        let mut nodes: Vec<String> = at.iter().cloned().collect();
        nodes.sort_by_cached_key(|node| natural_key(node.as_str()));
        let ambiguous = aliases.get(name.as_str()).is_some_and(|uses| *uses > 1);
        TenantEntry { tenant: TenantId::from(*id), name: name.clone(), nodes, ambiguous }
    };
    let report = TenantList {
        tenants: tenants.into_iter().map(entry).collect(),
        not_reached: failed.len(),
        reached,
        failed: connect::unreached(&failed),
    };
    Ok(Output::of(&report, Detail::Summary))
}

fn set(env: &Env, endorsements: u8) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    ensure_final_rights(env, tenant)?;
    let admins = tenant.admins.len();
    if endorsements == 0 || usize::from(endorsements) > admins {
        return Err(AdminError::usage(format!(
            "--endorsements has to be 1 to {admins}, because tenant {} has {}",
            tenant.name,
            count(admins, "admin")
        )));
    }
    changes.add(env, &Body::SetEndorsements(endorsements))?;
    let sent = changes.send(env, NodeSelection::All)?;
    let verb = if sent.is_effective() { "need" } else { "are proposed to need" };
    let what = format!("guarded changes {verb} {}", count(endorsements.into(), "admin"));
    Ok(sent.outcome(what).facts(Settings { endorsements }).into())
}

fn describe(env: &Env, fields: &[String]) -> Result<Output, AdminError> {
    let op = |field: &String| {
        let (key, value) = field.split_once('=').ok_or_else(|| {
            AdminError::usage(format!("`{field}` is not KEY=VALUE, such as contact/mail=ops@acme.example"))
        })?;
        let path = key.split('/').map(str::to_owned).collect();
        Ok(if value.is_empty() { EditOp::Delete { path } } else { EditOp::Put { path, value: value.to_owned() } })
    };
    let ops = fields.iter().map(op).collect::<Result<Vec<_>, AdminError>>()?;
    let mut changes = ChangeSet::on_tenant(env)?;
    changes.add(env, &Body::Edit(ops))?;
    Ok(changes.send(env, NodeSelection::First)?.outcome(format!("described {}", count(fields.len(), "field"))).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn changes_of_tenants() {
        let node = NodeId::from_bytes([1; 32]);
        assert_json_matches("tenant-place", &Placed { node });
        assert_json_matches("tenant-displace", &displace::Displaced { node, shares: 1 });
        assert_json_matches("tenant-set", &Settings { endorsements: 2 });
    }
}
