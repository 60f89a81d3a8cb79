//! Creates tenants, places them on nodes, describes them, and reports who could open their keys.

pub mod confirm;
pub mod displace;
pub mod placement;
pub mod post_quantum;
pub mod retire;
pub mod sealing_check;
pub(crate) mod trust_basis;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::MeshState;
use keymesh_wire::body::{Body, EditOp, MaskScope, NodeCard, Person, Placement, TenantGenesis};
use keymesh_wire::ids::{DocumentId, NodeId, Nonce, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::{LEVEL, Level};
use serde::Serialize;

use self::placement::{placement, send_placements};
use self::trust_basis::TrustBasisReport;
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan, PlannedChange, Procedure};
use crate::report::final_rights::Awaited;
use crate::report::tenant::{PartialTenantReport, TenantReport};
use crate::report::tenants::{CreatedTenant, PlacedNode, TenantEntry, TenantList};
use crate::report::trust_report::TrustReport;
use crate::rules::lockout::{Admins, Role};
use crate::session::change_set::ChangeSet;
use crate::session::confirmation::Confirmation;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::{Door, Env};
use crate::session::final_rights::settled_document;
use crate::session::names::{self, principal_names};
use crate::session::node_levels::node_levels;
use crate::session::retired_tenants;
use crate::session::{author, lost_redundancy, partial_tenant, tenant_lookup};
use crate::text::Render;
use crate::text::format::{count, list_words};
use crate::text::natural_order::natural_key;
use crate::text::view::View;

/// A tenant to create. Nodes are given by name or id.
#[derive(Debug, Clone, Default)]
pub struct NewTenant {
    pub name: String,
    /// Each as `NAME=ID` or `NAME=KEYFILE`. Without any, the signer is the only admin.
    pub admins: Vec<String>,
    /// The number of admins for a guarded change. Without it, three or more admins need two.
    pub endorsements: Option<u8>,
    /// Without nodes and zones, all nodes store it.
    pub nodes: Vec<String>,
    pub zones: Vec<String>,
    /// The only nodes that lease keyrings. Without any, all do.
    pub lessees: Vec<String>,
    /// The nodes on the tenant's own hardware.
    pub own: Vec<String>,
    pub allow_same_name: bool,
    /// True if its keys wait for no backup.
    pub is_disposable: bool,
}

/// As much of a tenant as the signer may read.
#[derive(Serialize)]
#[serde(untagged)]
pub enum ShownTenant<'t> {
    Whole(TenantReport<'t>),
    /// For users who have roles in single namespaces only.
    Part(PartialTenantReport<'t>),
}

impl Render for ShownTenant<'_> {
    fn text(&self, view: &View) -> String {
        match self {
            Self::Whole(report) => report.text(view),
            Self::Part(report) => report.text(view),
        }
    }

    fn is_bad(&self) -> bool {
        match self {
            Self::Whole(report) => report.is_bad(),
            Self::Part(report) => report.is_bad(),
        }
    }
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

/// Reads a tenant, and passes the report to `present`, because it borrows from the document.
pub fn show<T>(env: &Env, name: Option<&str>, present: impl Fn(ShownTenant<'_>) -> T) -> Result<T, AdminError> {
    let known = |name: Option<&str>| env.tenant_offline(name).ok().flatten();
    let is_usual = name.is_none() || (known(None).is_some() && known(name) == known(None));
    let read = match settled_document(env, name, NodeSelection::All) {
        Err(refused @ AdminError { kind: ErrorKind::Refused, .. }) if is_usual => {
            return show_part(env, present).map_err(|_| refused);
        }
        read => read?,
    };
    let tenant = read.held.tenant();
    let awaited = (tenant.block == 0).then(|| Awaited::ask(env, tenant));
    let names = principal_names(env, tenant);
    let report = TenantReport::of(&read.held.document, tenant, &names, awaited.as_ref(), env.now());
    Ok(present(ShownTenant::Whole(report)))
}

/// Shows the part of the tenant that the signer's roles allow.
fn show_part<T>(env: &Env, present: impl Fn(ShownTenant<'_>) -> T) -> Result<T, AdminError> {
    let me = env.signer()?.principal();
    partial_tenant::with(env, NodeSelection::First, |part| {
        let tenant = part.tenant();
        Ok(present(ShownTenant::Part(PartialTenantReport {
            tenant: tenant.assume_loaded(),
            partial: true,
            names: principal_names(env, tenant),
            me,
        })))
    })
}

/// Explains who could open what.
pub fn trust_report(env: &Env, name: Option<&str>) -> Result<TrustReport, AdminError> {
    let read = connect::tenant_document(env, name, NodeSelection::All)?;
    let (document, tenant) = (&read.held.document, read.held.tenant());
    let names = principal_names(env, tenant);
    lost_redundancy::warn_of_removed_custodians(env, tenant, &names);
    Ok(TrustReport::of(document, tenant, &names, env.now()))
}

/// Finds decisions that the current admins do not support.
pub fn check(env: &Env, name: Option<&str>) -> Result<TrustBasisReport, AdminError> {
    let read = connect::tenant_document(env, name, NodeSelection::All)?;
    let names = author::with_former(principal_names(env, read.held.tenant()), &read.held.document);
    Ok(TrustBasisReport::of(&read.held.document, &names))
}

/// Proposes to place the tenant on a node. Without `own`, the claim about its hardware stays as it is.
pub fn place(env: &Env, who: &str, leases: bool, own: Option<bool>) -> Result<Plan, AdminError> {
    let mesh = env.mesh_document()?;
    let card = names::node(mesh.mesh(), who)?.clone();
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let own = own.unwrap_or_else(|| tenant.nodes.get(&card.node).is_some_and(|placed| placed.own));
    changes.add(env, &Body::PlaceNode(Placement { own, ..placement(&card, leases) }))?;
    Ok(Draft::of(env, changes).then(move |env, changes| {
    let sent = send_placements(env, changes, std::slice::from_ref(&card))?;
            let next = format!(
                "Once this is in effect, {} gets the tenant's data from the other nodes; `keymesh status` shows when it has it",
                card.name
            );
            let placed = Placed { node: card.node };
            Ok(sent.outcome(format!("proposed to place {}", card.name)).facts(placed).line(next))
}))
}

/// Returns an error if one of these nodes has reported that it could not serve a new tenant.
fn ensure_upgraded<'c>(
    nodes: impl Iterator<Item = &'c NodeCard>,
    levels: &BTreeMap<NodeId, Level>,
) -> Result<(), AdminError> {
    let old = nodes.filter(|card| levels.get(&card.node).is_some_and(|level| *level < LEVEL));
    let old: Vec<String> = old.map(|card| card.name.clone()).collect();
    if old.is_empty() {
        return Ok(());
    }
    let what = format!("a new tenant has the newest rules, which the software of {} does not know", list_words(&old));
    Err(AdminError::new(ErrorKind::Refused, what).hint("first upgrade these nodes"))
}

/// Returns the nodes on which a tenant is to be placed, with their placements.
fn placements(mesh: &MeshState, create: &NewTenant) -> Result<Vec<(NodeCard, Placement)>, AdminError> {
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

/// Parses the admins of a new tenant. An operator's name needs no id.
fn admins(env: &Env, texts: &[String]) -> Result<Vec<Person>, AdminError> {
    let with_id = |text: &String| -> Result<String, AdminError> {
        if text.contains('=') {
            return Ok(text.clone());
        }
        let operators = env.mesh_document()?.mesh().admins.values().filter(|operator| !operator.suspended);
        let named: Vec<_> = operators.filter(|operator| operator.person.name == *text).collect();
        Ok(if let [only] = named[..] { format!("{text}={}", only.person.principal) } else { text.clone() })
    };
    names::people(&texts.iter().map(with_id).collect::<Result<Vec<_>, _>>()?)
}

/// Returns the user under the name that the mesh knows.
fn own_person(env: &Env) -> Result<Person, AdminError> {
    let operator = env.mesh_document()?.mesh().admins.get(&env.signer()?.principal());
    operator.map(|operator| operator.person.clone()).ok_or_else(|| {
        AdminError::usage("you are not an operator, so the mesh has no name for you")
            .hint("pass --admin NAME=KEYFILE, --endorsements and --nodes")
    })
}

/// Creates a tenant. Its step saves the tenant to the context.
pub fn create(env: &Env, create: NewTenant) -> Result<Procedure<CreatedTenant>, AdminError> {
    let (mesh, signer) = (env.mesh()?, env.signer()?);
    let admins = if create.admins.is_empty() { vec![own_person(env)?] } else { admins(env, &create.admins)? };
    let endorsements = create.endorsements.unwrap_or_else(|| names::usual_endorsements(admins.len()));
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
    let placed = placements(known.mesh(), &create)?;
    ensure_upgraded(placed.iter().map(|(card, _)| card), &node_levels(env))?;
    let genesis = TenantGenesis {
        mesh,
        name: create.name.clone(),
        admins,
        endorsements,
        nodes: placed.iter().map(|(_, placement)| placement.clone()).collect(),
        salt: Nonce::from_bytes(env.platform.random_bytes()),
    };
    let genesis = Body::TenantGenesis(genesis);
    let planned = PlannedChange::later(genesis.kind(), format!("creates tenant {}", create.name), 0);
    let statement = CheckedStatement::sign_by(&genesis, None, Vec::new(), env.now(), &*signer)?;
    let tenant = TenantId::from(statement.id());
    let doors: Vec<Door> = if env.has_node_flag() {
        env.doors()
    } else {
        placed.iter().flat_map(|(card, _)| connect::doors_of(card)).collect()
    };
    // The founder's choice of rules and settings needs no other admin.
    let (document, parents) = (Some(statement.document()), vec![statement.id()]);
    let adoption = CheckedStatement::sign_by(&Body::AdoptLevel(LEVEL), document, parents, env.now(), &*signer)?;
    let settings = [
        Some(Body::UseMasks(MaskScope::All)),
        create.is_disposable.then_some(Body::RequireBackup(None)),
        // A third admin then does not change it.
        create.endorsements.filter(|number| *number == 1).map(Body::SetEndorsements),
    ];
    let mut statements = vec![statement.bytes().to_vec(), adoption.bytes().to_vec()];
    for setting in settings.iter().flatten() {
        let signed = CheckedStatement::sign_by(setting, document, vec![adoption.id()], env.now(), &*signer)?;
        statements.push(signed.bytes().to_vec());
    }
    Ok(Draft::with(statements).changes([planned]).step(move |env, statements| {
        let mesh = env.mesh()?;
        let send = |door: &_| connect::deliver_to(env, door, mesh, &statements, &[]);
        let delivery = connect::deliver(env, &doors, send, NodeSelection::All)?;
        Confirmation::of(env, placed.iter().map(|(card, _)| card.node).collect()).conclude(env, &delivery);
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
        Ok(Procedure::Done(report))
    }))
}

/// Lists the tenants that the nodes store.
pub fn list(env: &Env) -> Result<TenantList, AdminError> {
    let mesh = env.mesh()?;
    let answers = connect::statuses(env, &env.doors(), mesh);
    let mut held: BTreeMap<DocumentId, (String, BTreeSet<String>)> = BTreeMap::new();
    let retired = retired_tenants::among(answers.iter().map(|(_, answer)| answer.as_ref().ok()));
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
        let tenant = TenantId::from(*id);
        TenantEntry { tenant, name: name.clone(), nodes, ambiguous, retired: retired.contains(&tenant) }
    };
    let report = TenantList {
        tenants: tenants.into_iter().map(entry).collect(),
        not_reached: failed.len(),
        reached,
        failed: connect::unreached(&failed),
    };
    Ok(report)
}

/// Proposes the number of admins who have to agree to a guarded change.
pub fn set_endorsements(env: &Env, endorsements: u8) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let admins = tenant.admins.len();
    if endorsements == 0 || usize::from(endorsements) > admins {
        return Err(AdminError::usage(format!(
            "--endorsements has to be 1 to {admins}, because tenant {} has {}",
            tenant.name,
            count(admins, "admin")
        )));
    }
    changes.add(env, &Body::SetEndorsements(endorsements))?;
    let completion = changes.completion_of_others();
    Ok(Draft::of(env, changes).warn(completion).send(NodeSelection::All, move |_, sent| {
        let verb = if sent.is_effective() { "need" } else { "are proposed to need" };
        let what = format!("guarded changes {verb} {}", count(endorsements.into(), "admin"));
        sent.outcome(what).facts(Settings { endorsements })
    }))
}

/// Sets or removes descriptive fields.
pub fn describe(env: &Env, edits: Vec<EditOp>) -> Result<Plan, AdminError> {
    let what = format!("described {}", count(edits.len(), "field"));
    let mut changes = ChangeSet::on_tenant(env)?;
    changes.add(env, &Body::Edit(edits))?;
    Ok(Draft::of(env, changes).send(NodeSelection::First, move |_, sent| sent.outcome(what)))
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;
    use crate::testing::values::node_card;

    #[test]
    fn a_tenant_is_not_created_on_a_node_with_older_rules() {
        let cards = [1, 2].map(node_card);
        let levels = BTreeMap::from([(cards[0].node, LEVEL), (cards[1].node, Level(6))]);
        assert!(ensure_upgraded(cards[..1].iter(), &levels).is_ok());
        let error = ensure_upgraded(cards.iter(), &levels).expect_err("refused");
        assert!(error.kind == ErrorKind::Refused && error.to_string().contains("n2"), "{error}");
    }

    #[test]
    fn changes_of_tenants() {
        let node = NodeId::from_bytes([1; 32]);
        assert_json_matches("tenant-place", &Placed { node });
        assert_json_matches("tenant-displace", &displace::Displaced { node, shares: 1 });
        assert_json_matches("tenant-set", &Settings { endorsements: 2 });
    }
}
