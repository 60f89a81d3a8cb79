//! Clients as a tenant's file declares them. They get no new secret, so everyone who reads the file derives the same registration.

use std::collections::BTreeSet;

use keymesh_wire::body::{ClientOperation, ClientProtocol, Credential, LoginRule, NewClient};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::{KeyringId, PrincipalId};

use super::place::Place;
use super::protocols::has_own_key;
use crate::error::AdminError;
use crate::key;
use crate::plan::{Draft, Plan};
use crate::report::outcome::SentReport;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant::PartialTenant;
use crate::session::sealing::{KeyBytes, Material};
use crate::volumes;

/// The part of a registration that a file describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Client {
    pub protocol: ClientProtocol,
    pub gateways: BTreeSet<PrincipalId>,
    pub operations: BTreeSet<ClientOperation>,
    pub hourly: u32,
    pub login: Option<LoginRule>,
}

/// A registration, as far as its keys exist.
#[derive(Debug)]
pub(crate) struct Registration {
    /// Absent while the client lacks its own key, because a registration without keys permits all keys of the keyring.
    pub client: Option<NewClient>,
    /// The names of the keys that have to be created in the keyring first.
    pub missing_keys: Vec<String>,
}

impl Client {
    /// Returns the registration under this name. Credentials, keys and the end stay as they are.
    pub(crate) fn registration(
        &self,
        part: &mut PartialTenant,
        keyring: KeyringId,
        name: &str,
    ) -> Result<Registration, AdminError> {
        if name == INDEX_KEY {
            return Err(
                AdminError::usage(format!("gateways use the name {INDEX_KEY} themselves")).hint("choose another one")
            );
        }
        if self.login.is_some() && self.protocol != ClientProtocol::Vault {
            return Err(AdminError::usage("logins with tokens are for Vault's API").hint("remove `login`"));
        }
        let place = Place::existing(part.tenant(), keyring)
            .ok_or_else(|| AdminError::usage(format!("{keyring} is unknown")))?;
        place.check_root(part.tenant(), self.protocol)?;
        let known = part.tenant().client(&keyring, name).map(|client| client.new.clone());
        let (credentials, keys, until) =
            known.map(|known| (known.credentials, known.keys, known.until)).unwrap_or_default();
        let mut client = NewClient {
            keyring,
            name: name.to_owned(),
            protocol: self.protocol,
            credentials: self.login.clone().map_or(credentials, |rule| vec![Credential::Login(rule)]),
            gateways: self.gateways.iter().copied().collect(),
            keys,
            operations: self.operations.iter().copied().collect(),
            hourly: self.hourly,
            until,
            index: place.index_key(part)?,
        };
        volumes::check_keys(part, &client)?;
        let mut missing_keys = Vec::from_iter(client.index.is_none().then(|| INDEX_KEY.to_owned()));
        if client.keys.is_empty() && has_own_key(self.protocol) {
            let Some(key) = place.find_key(part, name)? else {
                missing_keys.push(name.to_owned());
                return Ok(Registration { client: None, missing_keys });
            };
            client.keys.push(key);
        }
        Ok(Registration { client: Some(client), missing_keys })
    }
}

/// Creates keys that the clients of a keyring need.
pub(crate) fn create_keys(env: &Env, keyring: &str, names: &BTreeSet<String>) -> Result<Plan<SentReport>, AdminError> {
    let changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let (mut changes, place) = Place::find(env, changes, keyring, None)?;
    for name in names {
        key::add_new(
            env,
            &mut changes,
            (place.keyring, None),
            name.clone(),
            &Material::Generated(KeyBytes::Short),
            None,
        )?;
    }
    Ok(Draft::of(env, changes.raced()).send(NodeSelection::All, |_, sent| sent.report()))
}
