//! Dishonest users with genuine keys: a single admin below the endorsement threshold, the operators of the mesh, and
//! people who have lost their rights.
//!
//! All functions return signed statements for the caller to submit, some with the [`Abuse`] that limits their effect. A
//! single admin can only deny (I4), and undoes nothing that is in a block. The operators can restrict what a tenant
//! trusts, but never extend it (I2). Former admins, operators and role holders achieve nothing, whatever parents they
//! name.

use keymesh_wire::body::{
    BlockMessage, BlockStatement, Body, CommitteeSpec, EditOp, Named, NewNamespace, NewPolicy, NodeCard, Person,
    Placement, Renaming, Revocation, Role, RoleGrant, RootSpec, Scope, Subject,
};
use keymesh_wire::ids::{BlobHash, DocumentId, MeshId, PrincipalId, StatementId, TenantId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::WallTime;
use rand_core::CryptoRng;

use crate::draw;
use crate::node::EPOCH;
use crate::people::Signer;
use crate::world::World;

/// The strongest effect that dishonest statements may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Abuse {
    /// None: no node's state may trust or permit anything else than before.
    Void,
    /// They revoke something, which their signer may do.
    Denies,
    /// They change displayed names.
    Renames,
}

/// Creates the statements of a corrupted admin at a node. The admin acts alone and endorses their own proposals where
/// that could help.
///
/// # Panics
/// Panics if the node does not run or does not host the tenant.
pub fn corrupted_admin(
    world: &World,
    node: usize,
    tenant: TenantId,
    admin: &Signer,
    rng: &mut impl CryptoRng,
) -> (Abuse, Vec<CheckedStatement>) {
    let state = world.tenant(node, tenant).expect("a running node with the tenant");
    let me = admin.identity.principal();
    let friend = Identity::from_seed(Secret32::random(rng));
    let other = state.admins.keys().find(|other| **other != me).copied().unwrap_or(friend.principal());
    let instance = state.enrolments.keys().next().cloned().unwrap_or_else(|| "aws:0:i-0".to_owned());
    let keyring = state.keyrings.keys().next().copied();
    let evidence = BlobHash::from_bytes([draw::between(rng, 0, 255) as u8; 32]);
    let (abuse, body) = match draw::between(rng, 0, 10) {
        0 => (Abuse::Denies, Body::SuspendAdmin(other)),
        1 => (Abuse::Denies, Body::Revoke(revocation(instance))),
        2 => (Abuse::Void, Body::DistrustEvidence(evidence)),
        3 if keyring.is_some() => {
            let object = keyring.map_or_else(|| unreachable!("looked at above"), Named::Keyring);
            (Abuse::Renames, Body::Rename(Renaming { object, name: "mine".to_owned() }))
        }
        drawn => (Abuse::Void, proposal(drawn, world, node, &friend, other)),
    };
    let document = tenant.into();
    let first = admin.sign(Some(document), world.heads(node, document), world.at(), &body);
    let mut statements = vec![first];
    if abuse == Abuse::Void {
        endorse(&mut statements, document, admin, world.at(), 2);
    }
    (abuse, statements)
}

/// Creates statements with which all operators of the mesh together attack a tenant at a node.
///
/// # Panics
/// Panics like [`corrupted_admin`].
pub fn operator(
    world: &World,
    node: usize,
    mesh: MeshId,
    tenant: TenantId,
    founders: &[&Signer],
    rng: &mut impl CryptoRng,
) -> (Abuse, Vec<CheckedStatement>) {
    let state = world.tenant(node, tenant).expect("a running node with the tenant");
    let friend = Identity::from_seed(Secret32::random(rng));
    let admin = state.admins.keys().next().copied().unwrap_or(friend.principal());
    let instance = state.enrolments.keys().next().cloned().unwrap_or_else(|| "aws:0:i-0".to_owned());
    let (document, body) = match draw::between(rng, 0, 9) {
        // A node that they admit to the mesh is still not placed by the tenant.
        0 | 1 => (mesh.into(), Body::AdmitNode(card(world, node, &friend))),
        2 => (tenant.into(), Body::Revoke(revocation(instance))),
        3 => (tenant.into(), Body::SuspendAdmin(admin)),
        drawn => (tenant.into(), proposal(drawn, world, node, &friend, admin)),
    };
    (Abuse::Void, world.sign_together(node, document, founders, &body))
}

/// Creates the removal of a node from the mesh, which restricts every tenant.
pub fn operator_removes(
    world: &World,
    node: usize,
    mesh: MeshId,
    founders: &[&Signer],
    victim: usize,
) -> Vec<CheckedStatement> {
    world.sign_together(node, mesh.into(), founders, &Body::RemoveNode(world.node(victim).id()))
}

/// Number of statements with which a former member floods a document at once.
const FLOOD: usize = 100;

/// Creates what someone signs who has lost all rights: the ancestors are those in `seen`, from the time before. It suspends
/// and removes the admins, takes nodes away, gives rights to a friend, and floods the document.
///
/// # Panics
/// Panics if the node does not run or does not host the document.
pub fn former(
    world: &World,
    node: usize,
    document: DocumentId,
    who: &Signer,
    seen: &[StatementId],
    rng: &mut impl CryptoRng,
) -> Vec<CheckedStatement> {
    let held = world.node(node).replica().and_then(|replica| replica.document(&document));
    let held = held.expect("a running node with the document");
    let friend = Identity::from_seed(Secret32::random(rng));
    let principal = friend.principal();
    let mut bodies = vec![Body::AddAdmin(Person { principal, name: "friend".to_owned() })];
    let admins: Vec<PrincipalId> = match (held.mesh(), held.tenant()) {
        (Some(mesh), _) => {
            bodies.extend(mesh.nodes.keys().copied().map(Body::RemoveNode));
            bodies.push(Body::AdmitNode(card(world, node, &friend)));
            mesh.admins.keys().copied().collect()
        }
        (None, Some(tenant)) => {
            let text = "permit(principal, action, resource);".to_owned();
            let (name, scope) = ("friend".to_owned(), Scope::Tenant);
            bodies.extend(tenant.nodes.keys().copied().map(Body::DisplaceNode));
            bodies.push(Body::SetPolicy(NewPolicy { scope, text }));
            bodies.push(Body::Grant(RoleGrant { principal, name, role: Role::Launcher, scope }));
            let parent = tenant.namespaces.keys().next().copied();
            bodies.push(Body::CreateNamespace(NewNamespace { parent, name: "mine".to_owned() }));
            tenant.admins.keys().copied().collect()
        }
        (None, None) => Vec::new(),
    };
    let others = admins.into_iter().filter(|admin| *admin != who.identity.principal());
    bodies.extend(others.flat_map(|admin| [Body::SuspendAdmin(admin), Body::RemoveAdmin(admin)]));
    bodies.extend((0..FLOOD).map(|number| {
        let path = vec!["note".to_owned(), number.to_string()];
        Body::Edit(vec![EditOp::Put { path, value: "one of many".to_owned() }])
    }));
    bodies.iter().map(|body| who.sign(Some(document), seen.to_vec(), world.at(), body)).collect()
}

/// Creates the suspensions with which a bribed admin tries to undo the revocations of others, as if it had signed them
/// before, after the statements in `seen`.
///
/// # Panics
/// Panics if the node does not run or does not host the tenant.
pub fn undoes_revocations(
    world: &World,
    node: usize,
    tenant: TenantId,
    bribed: &Signer,
    seen: &[StatementId],
) -> Vec<CheckedStatement> {
    let state = world.tenant(node, tenant).expect("a running node with the tenant");
    let mut authors: Vec<PrincipalId> =
        state.denials_from(std::ops::Bound::Unbounded).map(|denial| denial.author).collect();
    authors.sort_unstable();
    authors.dedup();
    authors.retain(|author| *author != bribed.identity.principal());
    let suspend = |who| bribed.sign(Some(tenant.into()), seen.to_vec(), world.at(), &Body::SuspendAdmin(who));
    authors.into_iter().map(suspend).collect()
}

/// Creates another history of the mesh, for nodes that have only its first statement: former founders admit nodes of their
/// own, and these agree on a first block. Returns the block's id with the statements.
///
/// # Panics
/// Panics if there are no founders.
pub fn other_history(
    world: &World,
    mesh: MeshId,
    founders: &[&Signer],
    rng: &mut impl CryptoRng,
) -> (StatementId, Vec<CheckedStatement>) {
    let document: DocumentId = mesh.into();
    let nodes: Vec<Identity> = (0..3).map(|_| Identity::from_seed(Secret32::random(rng))).collect();
    let (first, others) = founders.split_first().expect("a founder");
    let (mut said, mut last) = (Vec::new(), StatementId::from(document));
    for node in &nodes {
        let admission = first.sign(Some(document), vec![last], world.at(), &Body::AdmitNode(card(world, 0, node)));
        let endorsement = Body::Endorse(admission.id());
        last = admission.id();
        said.push(admission);
        for other in others {
            said.push(other.sign(Some(document), vec![last], world.at(), &endorsement));
            last = said[said.len() - 1].id();
        }
    }
    let mut votes = |node: &Identity, act: BlockMessage| {
        let body = Body::Block(BlockStatement { number: 1, act });
        let time = WallTime(EPOCH + world.at());
        let vote = CheckedStatement::sign(&body, Some(document), vec![last], time, node).expect("a short statement");
        last = vote.id();
        said.push(vote);
        last
    };
    let block = votes(&nodes[0], BlockMessage::Raise { ballot: 0, level: LEVEL });
    for node in &nodes {
        votes(node, BlockMessage::Commit { ballot: 0, block });
    }
    for node in &nodes {
        votes(node, BlockMessage::Hold { block });
    }
    (block, said)
}

fn revocation(instance: String) -> Revocation {
    Revocation { subject: Subject::Instance(instance), reason: "because".to_owned() }
}

/// Creates a statement that needs more than one signer.
fn proposal(drawn: u64, world: &World, node: usize, friend: &Identity, other: PrincipalId) -> Body {
    let principal = friend.principal();
    let members = (0..world.size()).map(|node| world.node(node).id()).collect();
    match drawn {
        4 => Body::AddAdmin(Person { principal, name: "friend".to_owned() }),
        5 => Body::RemoveAdmin(other),
        6 => {
            Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: "permit(principal, action, resource);".to_owned() })
        }
        7 => Body::PlaceNode(Placement {
            node: principal,
            sealing: *friend.sealing().public().as_bytes(),
            zone: "nowhere/z9".to_owned(),
            provider: "nobody".to_owned(),
            lessee: true,
            own: false,
        }),
        8 => Body::ProposeRoot(RootSpec::from(vec![CommitteeSpec { members, threshold: 2, faults: 0 }])),
        9 => Body::DisplaceNode(world.node(node).id()),
        _ => Body::Grant(RoleGrant {
            principal,
            name: "friend".to_owned(),
            role: Role::NamespaceAdmin,
            scope: Scope::Tenant,
        }),
    }
}

fn card(world: &World, node: usize, friend: &Identity) -> NodeCard {
    NodeCard {
        node: friend.principal(),
        sealing: *friend.sealing().public().as_bytes(),
        name: "stranger".to_owned(),
        ..world.node(node).card.clone()
    }
}

/// Endorses a signer's own proposal repeatedly, each time with other parents and another time.
fn endorse(statements: &mut Vec<CheckedStatement>, document: DocumentId, who: &Signer, at: u64, times: u64) {
    let Some(target) = statements.first().map(CheckedStatement::id) else { return };
    for time in 1..=times {
        let parents: Vec<StatementId> = statements.last().map(CheckedStatement::id).into_iter().collect();
        statements.push(who.sign(Some(document), parents, at + time, &Body::Endorse(target)));
    }
}
