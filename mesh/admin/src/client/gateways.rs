//! The machines that request keys for clients: finds those that the user names, and assigns their roles.
//!
//! A gateway signs the keys that its clients create, so it needs the role `key-maker` in their keyring. The role's name shows
//! that a registration assigned it, so that the last revocation can remove it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use keymesh_advisor::names::gateway_name;
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::fate::Fates;
use keymesh_wire::body::{Body, ClientOperation, NewClient, NewRoles, Role, RoleRevocation, Scope};
use keymesh_wire::entries::{InstanceEntry, InstanceQuery};
use keymesh_wire::ids::{KeyringId, PrincipalId, StatementId};
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::WallTime;

use crate::error::{AdminError, ErrorKind};
use crate::session::change_set::{BaseState, ChangeSet};
use crate::session::env::Env;
use crate::session::names::beginning;
use crate::session::partial_tenant::PartialTenant;
use crate::session::revoked_rights;
use crate::session::right::Right;
use crate::session::subject::{self, Named};
use crate::text::format::list_words;
use crate::text::ids::short;
use crate::text::names::Names;

/// Finds the agent of a machine by the instance's id or the last part of it, or by the agent's id or key file. The clients have
/// to be loaded.
pub fn find(part: &mut PartialTenant, names: &Names, text: &str) -> Result<PrincipalId, AdminError> {
    let text = trim_copied(text);
    let clients = part.tenant().loaded_clients().values().flat_map(BTreeMap::values);
    let in_use: BTreeSet<PrincipalId> = clients.flat_map(|client| client.new.gateways.iter().copied()).collect();
    if text.starts_with("who_") || Path::new(text).is_file() {
        // `keymesh client list` shows the start of the agent's id if the signer's roles hide the machine.
        let whole = beginning("agent", text, PrincipalId::PREFIX, in_use.into_iter())?.map(|agent| agent.to_string());
        return Ok(subject::agent(part, names, whole.as_deref().unwrap_or(text))?.id);
    }
    let is_partial = !part.shows_everything();
    let Named { id, seen, .. } = match subject::instance(part, text) {
        Ok(found) if is_partial && !found.is_known() => return Err(hidden(text, &in_use)),
        Err(error) if is_partial && error.kind == ErrorKind::NotFound => return Err(hidden(text, &in_use)),
        found => found?,
    };
    let mut claims = seen.iter().flat_map(|entry| &entry.claims);
    let bound = claims.find(|claim| !claim.roots.is_empty() && claim.denial.is_none());
    bound.map(|claim| claim.agent).ok_or_else(|| {
        AdminError::usage(format!("{id} is not enrolled or is revoked (`keymesh instance list`)"))
            .hint("enrol the gateway's agent first, or name it by the agent's id")
    })
}

/// Returns the error for a machine that the signer's roles may hide. `in_use` are the gateways of the clients that they show.
fn hidden(machine: &str, in_use: &BTreeSet<PrincipalId>) -> AdminError {
    let what =
        format!("your roles show no machine `{machine}`, because they show only those of launchers in their scope");
    let error = AdminError::new(ErrorKind::Hidden, what)
        .hint("give --gateway the id of its agent; an admin finds it with `keymesh instance list`");
    let agents: Vec<String> = in_use.iter().map(short).collect();
    if agents.is_empty() { error } else { error.hint(format!("your other clients use {}", list_words(&agents))) }
}

/// Returns the instances of these agents, without those that are not enrolled or that the signer's roles hide.
pub fn instances(
    part: &mut PartialTenant,
    agents: impl IntoIterator<Item = PrincipalId>,
) -> Result<BTreeMap<PrincipalId, String>, AdminError> {
    let mut found = BTreeMap::new();
    for agent in agents {
        if let Entry::Vacant(place) = found.entry(agent) {
            let asked = InstanceQuery { agent: Some(agent.to_string()), ..InstanceQuery::default() };
            place.insert(instance_of(&part.instances(&asked)?.0, &agent));
        }
    }
    Ok(found.into_iter().filter_map(|(agent, instance)| Some((agent, instance?))).collect())
}

fn instance_of(seen: &[InstanceEntry], agent: &PrincipalId) -> Option<String> {
    let is_its = |entry: &&InstanceEntry| {
        entry.claims.iter().any(|claim| claim.agent == *agent && !claim.roots.is_empty() && claim.denial.is_none())
    };
    seen.iter().find(is_its).map(|entry| entry.instance.clone())
}

/// Returns true if the client creates, changes or destroys keys.
pub fn writes(client: &NewClient) -> bool {
    client.operations.iter().any(is_writing)
}

pub(crate) fn is_writing(operation: &ClientOperation) -> bool {
    matches!(operation, ClientOperation::Write | ClientOperation::Destroy)
}

/// Returns the statements that let the gateways of a client create keys, as far as they may not yet.
pub fn assignments(tenant: &PartialState, client: &NewClient) -> Vec<Body> {
    let scope = Scope::Keyring(client.keyring);
    let lasts = |end: Option<WallTime>| end.is_none_or(|end| client.until.is_some_and(|until| until <= end));
    let has_role = |agent: &PrincipalId| {
        tenant.grants().iter().any(|held| {
            held.principal == *agent
                && matches!(held.role, Role::KeyMaker | Role::NamespaceAdmin)
                && tenant.covers(&held.scope, &scope)
                && lasts(held.until)
        })
    };
    let assignment = |agent: &PrincipalId| {
        let (principal, name, roles) = (*agent, gateway_name(agent), vec![Role::KeyMaker]);
        Body::AssignRoles(NewRoles { principal, name, scope, roles, until: client.until })
    };
    let gateways = client.gateways.iter().filter(|agent| writes(client) && !has_role(agent));
    gateways.map(assignment).collect()
}

/// Applies [`revoked_rights::check`] to the [`assignments`] for gateways that lost their role although a client still needs it.
/// A role that ended with its last client was not taken from the gateway.
pub(crate) fn check_revoked_roles(
    env: &Env,
    tenant: &PartialState,
    signer: &PrincipalId,
    client: &NewClient,
) -> Result<(), AdminError> {
    let mut serving = client.clone();
    serving.gateways.retain(|agent| {
        clients_in(tenant, &client.keyring).any(|known| writes(known) && known.gateways.contains(agent))
    });
    let check = |role: &Body| revoked_rights::check(env, tenant, signer, role, "a gateway's right to change keys");
    assignments(tenant, &serving).iter().try_for_each(check)
}

/// Adds a remedy to the error if the signer may not make one of these assignments. `path` is that of the keyring.
pub(crate) fn with_remedy(error: AdminError, assignment: &Body, path: &str) -> AdminError {
    let Body::AssignRoles(NewRoles { principal, name, .. }) = assignment else { return error };
    let Some((namespace, _)) = path.rsplit_once('/').filter(|_| error.kind == ErrorKind::NotEntitled) else {
        return error;
    };
    error.hint(format!(
        "the gateway creates keys for this client; an admin can allow that once for all of them: keymesh role grant \
         {name}={principal} key-maker --scope {namespace}"
    ))
}

/// Returns the statements that remove the roles that gateways need only for this client.
pub fn removals(tenant: &PartialState, client: &NewClient) -> Vec<Body> {
    let scope = Scope::Keyring(client.keyring);
    let serves_others = |agent: &PrincipalId| {
        let mut others = clients_in(tenant, &client.keyring).filter(|other| other.name != client.name);
        others.any(|other| writes(other) && other.gateways.contains(agent))
    };
    let has_role = |agent: &PrincipalId| {
        let wanted = (*agent, Role::KeyMaker, scope);
        let mut roles = tenant.grants().iter().filter(|held| (held.principal, held.role, held.scope) == wanted);
        roles.any(|held| held.name == gateway_name(agent))
    };
    let gateways = client.gateways.iter().filter(|agent| has_role(agent) && !serves_others(agent));
    let removal = |agent: &PrincipalId| RoleRevocation { principal: *agent, role: Role::KeyMaker, scope };
    gateways.map(|agent| Body::RevokeGrant(removal(agent))).collect()
}

/// Returns the present registration that `new` replaces, with only those gateways that would no longer write for it.
pub(crate) fn replaced(tenant: &PartialState, new: &NewClient) -> Option<NewClient> {
    let mut old = tenant.client(&new.keyring, &new.name)?.new.clone();
    old.gateways.retain(|agent| !writes(new) || !new.gateways.contains(agent));
    Some(old)
}

/// Returns the statements that remove the roles that no client needs once this registration is in effect.
pub(crate) fn unneeded(tenant: &PartialState, new: &NewClient) -> Vec<Body> {
    replaced(tenant, new).map(|old| removals(tenant, &old)).unwrap_or_default()
}

/// Signs these removals if the set completes the registration. They act at once, so an earlier signature would stop the client.
pub(crate) fn remove_if_agreed<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    registration: &StatementId,
    mut removals: Vec<Body>,
) -> Result<(), AdminError> {
    let (tenant, signer) = (changes.held.tenant(), changes.signer.principal());
    let is_agreed =
        changes.unsent().any(|one| one.id() == *registration && changes.held.status(one).missing_endorsements() == 0);
    // A waiting registration can need the role, too.
    let is_needed = |removal: &Body| {
        changes.held.whole_document().is_some_and(|document| !Fates::of(document).rivals(&[removal]).is_empty())
    };
    removals.retain(|removal| is_agreed && !is_needed(removal) && Right::to(tenant, removal).is_held(tenant, &signer));
    removals.iter().try_for_each(|removal| changes.add(env, removal).map(drop))
}

fn clients_in<'t>(tenant: &'t PartialState, keyring: &KeyringId) -> impl Iterator<Item = &'t NewClient> {
    tenant.loaded_clients().get(keyring).into_iter().flat_map(|clients| clients.values().map(|client| &client.new))
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::TenantState;
    use std::sync::Arc;

    use keymesh_client::platform::System;
    use keymesh_mesh::state::tenant::{Client, GrantedRole};
    use keymesh_wire::body::ClientProtocol;
    use keymesh_wire::entries::RevokedRight;
    use keymesh_wire::ids::{BlobHash, MeshId, StatementId, TenantId};

    use super::*;
    use crate::error::ErrorKind;
    use crate::session::context::Context;
    use crate::session::env::Options;
    use crate::testing::document::key_of;

    const RING: KeyringId = KeyringId::from_bytes([3; 32]);
    const GATEWAY: PrincipalId = PrincipalId::from_bytes([11; 32]);

    fn client(name: &str, operation: ClientOperation) -> NewClient {
        NewClient {
            keyring: RING,
            name: name.into(),
            protocol: ClientProtocol::Vault,
            credentials: Vec::new(),
            gateways: vec![GATEWAY],
            keys: Vec::new(),
            operations: vec![operation],
            hourly: 1,
            until: None,
            index: None,
        }
    }

    /// Returns a tenant with these clients, after its roles were assigned.
    fn tenant(clients: &[NewClient]) -> TenantState {
        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let mut named = BTreeMap::new();
        for new in clients {
            for body in assignments(&tenant, new) {
                let Body::AssignRoles(NewRoles { principal, name, scope, until, .. }) = body else {
                    panic!("another statement")
                };
                let role = GrantedRole { principal, role: Role::KeyMaker, scope, name, until, sponsor: None };
                tenant.grants.insert(role);
            }
            let (statement, revoked_machines) = (StatementId::from_bytes([5; 32]), Default::default());
            named.insert(new.name.clone(), Client { statement, new: new.clone(), revoked_machines });
        }
        tenant.clients.insert(RING, named);
        tenant
    }

    #[test]
    fn only_gateways_of_writing_clients_can_create_keys() {
        let (reader, writer) = (client("web", ClientOperation::Read), client("app", ClientOperation::Write));
        assert!(tenant(std::slice::from_ref(&reader)).grants.is_empty());
        let both = tenant(&[reader.clone(), writer.clone()]);
        assert_eq!(both.grants.len(), 1);
        assert!(assignments(&both, &writer).is_empty(), "it has the role");
        assert_eq!(removals(&both, &writer).len(), 1);
        let other = client("api", ClientOperation::Destroy);
        assert!(removals(&tenant(&[writer.clone(), other]), &writer).is_empty(), "another client needs the role");
    }

    #[test]
    fn a_delegate_gives_a_gateway_its_role_again_only_if_it_ended_with_the_last_client() {
        let env = Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(key_of("dora")));
        let writer = client("app", ClientOperation::Write);
        let refusal = |clients: &[NewClient]| {
            let mut state = tenant(clients);
            state.grants.clear();
            let (holder, by) = (BlobHash::from_bytes(*GATEWAY.as_bytes()), key_of("ann").principal());
            state.revoked.insert(RevokedRight { holder, role: Some(Role::KeyMaker), scope: Scope::Keyring(RING), by });
            check_revoked_roles(&env, &state, &key_of("dora").principal(), &writer).err().map(|error| error.kind)
        };
        assert_eq!(refusal(std::slice::from_ref(&writer)), Some(ErrorKind::NotEntitled));
        assert_eq!(refusal(&[]), None);
    }

    #[test]
    fn a_role_that_ends_before_the_client_is_assigned_again() {
        let short = NewClient { until: Some(WallTime(5)), ..client("app", ClientOperation::Write) };
        let state = tenant(std::slice::from_ref(&short));
        assert!(assignments(&state, &short).is_empty());
        assert_eq!(assignments(&state, &NewClient { until: Some(WallTime(6)), ..short.clone() }).len(), 1);
        assert_eq!(assignments(&state, &NewClient { until: None, ..short }).len(), 1);
    }
}
