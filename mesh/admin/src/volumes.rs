//! Keeps the volumes of each Kubernetes namespace in a separate keyring, because all clients of a keyring see its secrets.

use keymesh_wire::body::{ClientOperation, KeyState, LoginRule, Named, NewClient};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::gateway::names::key_name;
use keymesh_wire::volumes::{AUDIENCE, object_name};

use crate::error::AdminError;
use crate::session::partial_tenant::PartialTenant;
use crate::text::names::{joined, keyring_path, namespace_path};

/// The operations that a client for volumes needs.
pub(crate) const OPERATIONS: [ClientOperation; 2] = [ClientOperation::Read, ClientOperation::Write];

const OWN_KEYRING: &str = "give each namespace a new keyring, such as prod/volumes/NAMESPACE";

/// Returns the rule of a client for volumes.
pub(crate) fn rule_of(client: &NewClient) -> Option<&LoginRule> {
    client.login().filter(|rule| rule.is_for_volumes())
}

/// Returns true if a key with this name can be that of a volume.
pub(crate) fn is_key_of_volume(name: &str) -> bool {
    key_name(&object_name("")).rsplit_once('.').is_some_and(|(start, _)| name.starts_with(start))
}

pub(crate) fn can_write(client: &NewClient) -> bool {
    client.operations.contains(&ClientOperation::Write)
}

/// Refuses a registration that would share the keys of volumes. `all` are the clients of its keyring.
pub(crate) fn check_neighbours<'c>(
    client: &NewClient,
    all: impl IntoIterator<Item = &'c NewClient>,
) -> Result<(), AdminError> {
    let own = rule_of(client);
    if own.is_some_and(|rule| rule.whole_namespace().is_none()) {
        return Err(AdminError::usage(format!("the audience {AUDIENCE} is for all pods of a Kubernetes namespace"))
            .hint(
                "pass --kubernetes-namespace NAME; in a file, write the claim sub = \"system:serviceaccount:NAME:*\"",
            ));
    }
    let fits = client.operations.contains(&ClientOperation::Read)
        && client.operations.iter().all(|operation| OPERATIONS.contains(operation));
    if own.is_some() && !(fits && client.keys.is_empty()) {
        return Err(AdminError::usage("a client for volumes reads all keys of its keyring, and can only add others")
            .hint("give it the operations `read write`, or only `read` for clones, and name no keys"));
    }
    for other in all.into_iter().filter(|other| other.name != client.name) {
        let name = &other.name;
        match (own, rule_of(other)) {
            (Some(_), None) => {
                let what = format!("the keyring has the client {name}, which would see the keys of the volumes");
                return Err(AdminError::usage(what).hint(OWN_KEYRING));
            }
            (None, Some(_)) => {
                let what = format!("the keyring has the keys of Kubernetes volumes, for its client {name}");
                return Err(AdminError::usage(what).hint("name another keyring"));
            }
            (Some(own), Some(its))
                if can_write(client) && can_write(other) && own.whole_namespace() != its.whole_namespace() =>
            {
                let namespace = its.whole_namespace().unwrap_or_default();
                let what = format!("the keyring has the volumes of the namespace {namespace}, for its client {name}");
                return Err(AdminError::usage(what)
                    .hint(OWN_KEYRING)
                    .hint("to let another namespace open clones of these volumes, give it only the operation `read`"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Refuses the first client for volumes in a keyring with other keys, and the first other client in one with keys of volumes.
pub(crate) fn check_keys(part: &mut PartialTenant, client: &NewClient) -> Result<(), AdminError> {
    let (tenant, is_for_volumes) = (part.tenant(), rule_of(client).is_some());
    let mut present = tenant.loaded_clients().get(&client.keyring).into_iter().flat_map(|all| all.values());
    if !tenant.keyrings().contains_key(&client.keyring)
        || present.any(|other| rule_of(&other.new).is_some() == is_for_volumes)
    {
        return Ok(());
    }
    part.load_keys(Some(client.keyring))?;
    let keys = part.tenant().loaded_keys().values();
    let mut keys = keys.filter(|key| key.keyring == client.keyring && key.state != KeyState::Destroyed);
    let fits = |name: &String| name == INDEX_KEY || is_key_of_volume(name) == is_for_volumes;
    let Some(other) = keys.find(|key| !key.names.iter().any(fits)) else { return Ok(()) };
    let (path, name) = (keyring_path(part.tenant(), &client.keyring), joined(&other.names));
    Err(match is_for_volumes {
        true => AdminError::usage(format!("keyring {path} has keys that are not for volumes, such as {name}"))
            .hint(OWN_KEYRING),
        false => AdminError::usage(format!("keyring {path} has the keys of Kubernetes volumes, such as {name}"))
            .hint(format!("name another keyring; a client for these volumes needs the audience {AUDIENCE}")),
    })
}

/// Refuses a new name for a namespace or keyring, if the path of a keyring for volumes would change.
pub(crate) fn check_renaming(part: &mut PartialTenant, object: Named) -> Result<(), AdminError> {
    let start = match object {
        Named::Namespace(id) => namespace_path(part.tenant(), id),
        Named::Keyring(id) => keyring_path(part.tenant(), &id),
        Named::Key(_) => return Ok(()),
    };
    part.load_clients()?;
    let clients = part.tenant().loaded_clients().values().flat_map(|all| all.values()).map(|client| &client.new);
    let mut paths =
        clients.filter(|client| rule_of(client).is_some()).map(|client| keyring_path(part.tenant(), &client.keyring));
    paths.find(|path| format!("{path}/").starts_with(&format!("{start}/"))).map_or(Ok(()), |path| {
        Err(AdminError::usage(format!(
            "keymesh-csi finds the keyring {path} by its path, so its volumes would no longer mount"
        ))
        .hint("keep the name, or pass --force to restore the one that keymesh-csi expects"))
    })
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{ClientProtocol, Credential, TokenRule};
    use keymesh_wire::ids::KeyringId;
    use keymesh_wire::time::Millis;
    use keymesh_wire::volumes::all_accounts;

    use super::*;

    fn client(name: &str, (subject, audience): (String, &str), operations: &[ClientOperation]) -> NewClient {
        let tokens = TokenRule { issuer: "prod".into(), claims: [("sub".into(), subject)].into() };
        let rule = LoginRule { tokens, audience: audience.into(), max_age: Millis::seconds(600) };
        NewClient {
            keyring: KeyringId::from_bytes([1; 32]),
            name: name.into(),
            protocol: ClientProtocol::Vault,
            credentials: vec![Credential::Login(rule)],
            gateways: Vec::new(),
            keys: Vec::new(),
            operations: operations.to_vec(),
            hourly: 1,
            until: None,
            index: None,
        }
    }

    #[test]
    fn a_keyring_has_the_volumes_of_one_namespace_and_nothing_else() {
        let of = |name, namespace, operations| client(name, (all_accounts(namespace), AUDIENCE), operations);
        let (shop, app) = (of("volumes", "shop", &OPERATIONS), client("app", ("web".into(), "keys"), &OPERATIONS));
        for (new, is_accepted) in [
            (of("volumes", "renamed", &OPERATIONS), true),
            (of("second-cluster", "shop", &OPERATIONS), true),
            (of("clones", "velero", &[ClientOperation::Read]), true),
            (of("other", "blog", &OPERATIONS), false),
            (of("volumes", "shop", &[ClientOperation::Read, ClientOperation::Destroy]), false),
            (of("volumes", "shop", &[ClientOperation::Write]), false),
            (client("volumes", ("system:serviceaccount:shop:web".into(), AUDIENCE), &OPERATIONS), false),
            (app.clone(), false),
        ] {
            assert_eq!(check_neighbours(&new, [&shop]).is_ok(), is_accepted, "{new:?}");
        }
        assert!(check_neighbours(&shop, [&app]).is_err());
    }

    #[test]
    fn the_key_of_a_volume_is_recognised_by_its_name() {
        assert!(is_key_of_volume(&key_name(&object_name("csi.example/1"))));
        assert!(!is_key_of_volume(&key_name("kv/secret/app")) && !is_key_of_volume("web-1"));
    }
}
