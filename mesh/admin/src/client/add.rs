//! Registers a client of gateways, creates what it needs in the same change, and writes its
//! configuration.
//!
//! Guarantees: secrets are generated here and appear only in the client's configuration. Files that were written for the
//! client are removed if no node accepted the change.

use std::collections::BTreeSet;
use std::path::PathBuf;

use keymesh_advisor::effects::Warning;
use keymesh_advisor::token_rules::login_warnings;
use keymesh_wire::body::{Body, ClientOperation, ClientProtocol, Credential, NewClient, Scope};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::secret::SecretBytes;

use super::certificate;
use super::configuration::Configuration;
use super::credentials::{self, Issued, WrittenFiles};
use super::gateways;
use super::login::{self, LoginOptions};
use super::place::Place;
use super::protocols::{defaults, has_own_key, needs_secret};
use crate::error::AdminError;
use crate::key;
use crate::plan::{Draft, Plan};
use crate::report::clients::{AddedClient, ClientCertificate, Gateway};
use crate::report::outcome::Outcome;
use crate::session::change_set::ChangeSet;
use crate::session::clock;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::level_gate::ensure_administered;
use crate::session::names::{self, principal_names};
use crate::session::partial_tenant::PartialTenant;
use crate::session::sealing::{KeyBytes, Material};
use crate::text::format::path_text;
use crate::text::names::joined;
use crate::text::time::moment;
use crate::volumes;

/// A client to register. The fields are the options of `keymesh client add`. Empty ones keep their values if it exists.
#[derive(Debug, Default)]
pub struct Registration {
    pub keyring: String,
    pub name: String,
    pub protocol: Option<ClientProtocol>,
    pub gateway: Vec<String>,
    pub operations: Vec<ClientOperation>,
    pub hourly: Option<u32>,
    pub until: Option<TimeInput>,
    pub keys: Vec<String>,
    pub certificate: Vec<PathBuf>,
    pub new_certificate: Option<PathBuf>,
    pub new_secret: bool,
    pub drop_old: bool,
    pub token: bool,
    pub login: LoginOptions,
    pub out: Option<PathBuf>,
    pub root: Option<String>,
}

/// A registration that was checked, but not signed yet.
struct Checked {
    place: Place,
    client: NewClient,
    /// The present registration.
    known: Option<NewClient>,
    certificates: Vec<ClientCertificate>,
    /// The names of keys to create: for the client, and for the attributes of all keys in the keyring.
    missing_keys: Vec<String>,
    gateways: Vec<Gateway>,
    /// The gateways' host name, or a placeholder for it.
    host: String,
}

/// Registers a client or changes its registration. The value of the outcome is a configuration with a new secret, unless that
/// goes to a file.
pub fn plan(env: &Env, add: &Registration) -> Result<Plan<Outcome<Option<SecretBytes>>>, AdminError> {
    plan_for_host(env, add, None)
}

/// Like [`plan`], with the gateways' host name for the configuration.
#[doc(hidden)]
pub fn plan_for_host(
    env: &Env,
    add: &Registration,
    host: Option<&str>,
) -> Result<Plan<Outcome<Option<SecretBytes>>>, AdminError> {
    let name = names::new_name(&add.name)?;
    if name == INDEX_KEY {
        return Err(
            AdminError::usage(format!("gateways use the name {INDEX_KEY} themselves")).hint("choose another one")
        );
    }
    let certificates = add.certificate.iter().map(|path| certificate::read(path, env.now()));
    let certificates = certificates.collect::<Result<Vec<_>, _>>()?.concat();
    let changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    ensure_administered(changes.held.tenant())?;
    let (mut changes, place) = Place::find(env, changes, &add.keyring, add.root.as_deref())?;
    changes.held.load_clients()?;
    let known = changes.held.tenant().client(&place.keyring, &name).map(|client| client.new.clone());
    let mut client = add.registration(env, &mut changes.held, &place, (name.as_str(), known.as_ref()))?;
    match login::rule_after(add, &changes.held, &client)? {
        Some(rule) => client.credentials = vec![Credential::Login(rule)],
        None => client.credentials.retain(|known| !matches!(known, Credential::Login(_))),
    }
    if add.operations.is_empty() && known.is_none() && volumes::rule_of(&client).is_some() {
        client.operations = volumes::OPERATIONS.into();
    }
    let neighbours =
        changes.held.tenant().loaded_clients().get(&place.keyring).into_iter().flat_map(|all| all.values());
    volumes::check_neighbours(&client, neighbours.map(|other| &other.new))?;
    volumes::check_keys(&mut changes.held, &client)?;
    add.check_credentials(env, &client, known.is_none())?;
    place.check_root(changes.held.tenant(), client.protocol)?;
    let mut missing_keys = Vec::new();
    client.index = place.index_key(&mut changes.held)?;
    if client.index.is_none() {
        missing_keys.push(INDEX_KEY.to_owned());
    }
    if client.keys.is_empty() && has_own_key(client.protocol) {
        match place.find_key(&mut changes.held, &name)? {
            Some(key) => client.keys.push(key),
            None => missing_keys.push(name),
        }
    }
    let mut instances = gateways::instances(&mut changes.held, client.gateways.iter().copied())?;
    let gateways = client.gateways.iter().map(|agent| Gateway { agent: *agent, instance: instances.remove(agent) });
    let gateways = gateways.collect();
    let host = host.unwrap_or("GATEWAY").to_owned();
    register(env, add, changes, Checked { place, client, known, certificates, missing_keys, gateways, host })
}

/// Signs everything that the client needs.
fn register(
    env: &Env,
    add: &Registration,
    mut changes: ChangeSet<PartialTenant>,
    checked: Checked,
) -> Result<Plan<Outcome<Option<SecretBytes>>>, AdminError> {
    let Checked { place, mut client, known, certificates, missing_keys, gateways, host } = checked;
    let mut issued = Issued::new(certificates);
    let mut created: Vec<String> = place.create(env, &mut changes)?.into_iter().collect();
    let mut create_key = |changes: &mut ChangeSet<PartialTenant>, name: String, material: &Material| {
        created.push(format!("{}/{name}", place.path));
        key::add_new(env, changes, (place.keyring, None), name, material, None).map(|(key, _)| key)
    };
    for name in missing_keys {
        let is_index = name == INDEX_KEY;
        let key = create_key(&mut changes, name, &Material::Generated(KeyBytes::Short))?;
        if is_index {
            client.index = Some(key);
        } else {
            client.keys.push(key);
        }
    }
    if add.creates_secret(&client, known.is_none()) {
        issued.create_secret(&*env.platform, client.protocol);
    }
    if let Some((name, secret)) = issued.access_key_to_store() {
        let key = create_key(&mut changes, name, &Material::Text(secret))?;
        issued.store_access_key(key);
        // The gateway opens it to verify AWS's signatures.
        client.keys.push(key);
    }
    if add.token {
        issued.create_token(&client);
    }
    let create = |folder| issued.create_certificate(folder, &client.name, env.now());
    let certificate = add.new_certificate.as_deref().map(create).transpose()?;
    let new = issued.credentials(&changes.held.tenant().id(), &client);
    let old = std::mem::take(&mut client.credentials);
    client.credentials = credentials::merged(&old, new, add.drop_old, env.now());
    credentials::forget_access_keys(&old, &mut client);
    let roles = gateways::assignments(changes.held.tenant(), &client);
    if known.as_ref() == Some(&client) && roles.is_empty() {
        let (name, path) = (&client.name, &place.path);
        return Err(AdminError::usage(format!("client {name} of {path} is registered like this already")));
    }
    let (signer, registration) = (changes.signer.principal(), Body::AddClient(client.clone()));
    crate::session::revoked_rights::check(env, changes.held.tenant(), &signer, &registration, "this certificate")?;
    gateways::check_revoked_roles(env, changes.held.tenant(), &signer, &client)?;
    for role in roles {
        changes.add(env, &role).map_err(|error| gateways::with_remedy(error, &role, &place.path))?;
    }
    changes.leave_to_command(|warning| matches!(warning, Warning::TokenRule { .. }));
    let unneeded = gateways::unneeded(changes.held.tenant(), &client);
    let proposal = changes.add(env, &registration)?;
    gateways::remove_if_agreed(env, &mut changes, &proposal, unneeded)?;

    let tenant = changes.held.tenant();
    let scope = Scope::Keyring(client.keyring);
    let has_policy =
        !changes.held.shows_everything() || tenant.policies().keys().any(|around| tenant.covers(around, &scope));
    let known_key = client.keys.first().and_then(|key| tenant.loaded_keys().get(key));
    let key = known_key.map_or_else(|| client.name.clone(), |key| joined(&key.names));
    let role = client.login().map(|_| format!("{}/{}", place.path, client.name));
    let warnings = client.login().map(|rule| login_warnings(tenant, rule)).unwrap_or_default();
    let (configuration, instructions) = if let Some(rule) = volumes::rule_of(&client) {
        (None, login::for_volumes(rule, &client, &place.path))
    } else if let Some(role) = &role {
        login::configuration(role, &host)
    } else {
        let settings = issued.settings(&client, &key);
        (settings.configuration_at(&host), settings.instructions())
    };
    let out = add.out.clone();
    Ok(Draft::of(env, changes).warn([place.impact(), warnings.clone()].concat()).then(move |env, changes| {
        let mut written = WrittenFiles::default();
        if let Some(certificate) = &certificate {
            written.write_certificate(certificate)?;
        }
        if let (Some(out), Some(configuration)) = (&out, &configuration) {
            written.write(out, configuration.as_bytes())?;
        }
        let sent = changes.send(env, NodeSelection::First)?.report();
        written.keep();
        let (configuration, secret) = match (configuration, &out) {
            (Some(Configuration::Public(text)), None) => (Some(text), None),
            (Some(Configuration::Secret(text)), None) => (None, Some(text)),
            (None, _) | (_, Some(_)) => (None, None),
        };
        let added = AddedClient {
            client: client.name,
            keyring: client.keyring,
            keyring_path: place.path,
            protocol: client.protocol,
            gateways,
            keys: client.keys,
            operations: client.operations,
            hourly: client.hourly,
            until: client.until,
            credentials: client.credentials,
            certificates: issued.certificates,
            created,
            configuration,
            configuration_file: out.as_deref().map(path_text),
            instructions,
            is_shown: secret.is_some(),
            has_policy,
        };
        let outcome = match role {
            Some(role) => added.outcome(sent).facts(serde_json::json!({ "role": role })).warnings(&warnings),
            None => added.outcome(sent),
        };
        Ok(outcome.with(secret))
    }))
}

impl Registration {
    /// Returns the registration without new keys and credentials. `known` is the present one.
    fn registration(
        &self,
        env: &Env,
        part: &mut PartialTenant,
        place: &Place,
        (name, known): (&str, Option<&NewClient>),
    ) -> Result<NewClient, AdminError> {
        let missing = |flag: &str| {
            AdminError::usage(format!("{} has no client {name} yet", place.path)).hint(format!("add {flag}"))
        };
        let protocol = match (self.protocol, known.map(|known| known.protocol)) {
            (Some(new), Some(known)) if new != known => {
                return Err(AdminError::usage(format!("client {name} of {} uses {known}", place.path))
                    .hint("choose another name, or revoke it first"));
            }
            (new, known) => new.or(known).ok_or_else(|| missing("--protocol PROTOCOL"))?,
        };
        if protocol == ClientProtocol::Tang && self.keys.iter().any(|key| *key != self.keys[0]) {
            return Err(AdminError::usage("a client of Tang has exactly one key").hint("name only one with --keys"));
        }
        let names = principal_names(env, part.tenant());
        let mut gateways = Vec::new();
        for text in &self.gateway {
            let agent = gateways::find(part, &names, text)?;
            if !gateways.contains(&agent) {
                gateways.push(agent);
            }
        }
        if gateways.is_empty() {
            gateways = known.map(|known| known.gateways.clone()).ok_or_else(|| missing("--gateway MACHINE"))?;
        }
        let mut keys = Vec::new();
        for text in &self.keys {
            let key = place.named_key(part, text)?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let (operations, hourly) = defaults(protocol);
        let mut client = known.cloned().unwrap_or_else(|| NewClient {
            keyring: place.keyring,
            name: name.to_owned(),
            protocol,
            credentials: Vec::new(),
            gateways: Vec::new(),
            keys: Vec::new(),
            operations,
            hourly,
            until: None,
            index: None,
        });
        client.gateways = gateways;
        if !keys.is_empty() {
            let secrets = credentials::access_keys(&client.credentials);
            client.keys = keys.into_iter().chain(secrets).collect();
        }
        if !self.operations.is_empty() {
            let operations: BTreeSet<ClientOperation> = self.operations.iter().copied().collect();
            client.operations = operations.into_iter().collect();
        }
        client.hourly = self.hourly.unwrap_or(client.hourly);
        if let Some(until) = self.until {
            client.until = Some(clock::ahead(env, "--until", until)?);
        }
        match client.until.filter(|until| *until <= env.now()) {
            Some(ended) => {
                Err(AdminError::usage(format!("the registration of client {name} ended at {}", moment(ended)))
                    .hint("set a new end with --until"))
            }
            None => Ok(client),
        }
    }

    /// Returns true if the command creates a secret.
    fn creates_secret(&self, client: &NewClient, is_new: bool) -> bool {
        self.new_secret || self.token || (is_new && needs_secret(client.protocol) && client.login().is_none())
    }

    /// Returns an error if the options for credentials do not fit the protocol, or if a new secret could not be shown.
    fn check_credentials(&self, env: &Env, client: &NewClient, is_new: bool) -> Result<(), AdminError> {
        let has_certificate = !self.certificate.is_empty() || self.new_certificate.is_some();
        let (protocol, creates_secret) = (client.protocol, self.creates_secret(client, is_new));
        let refused = if has_certificate && protocol != ClientProtocol::Kmip {
            "certificates are for KMIP; omit --certificate and --new-certificate"
        } else if is_new && !has_certificate && protocol == ClientProtocol::Kmip {
            "a KMIP client needs a certificate; pass its file with --certificate, or create one with --new-certificate DIR"
        } else if self.token && protocol != ClientProtocol::Vault {
            "tokens are for Vault's API; omit --token"
        } else if self.new_secret && protocol == ClientProtocol::KmsV2 {
            "clients of Kubernetes have no secret, because they use the gateway on their own machine; omit --new-secret"
        } else if self.out.is_some() && volumes::rule_of(client).is_some() {
            "a client for volumes has no configuration to write; omit --out"
        } else if creates_secret && env.is_json() && self.out.is_none() {
            "with --json, name a file for the secret: --out FILE"
        } else if self.out.is_some() && !creates_secret && needs_secret(client.protocol) && client.login().is_none() {
            "the present secret cannot be shown again, so there is no configuration to write; omit --out, or add --new-secret"
        } else {
            return self.out.as_deref().map_or(Ok(()), certificate::ensure_new);
        };
        Err(AdminError::usage(refused))
    }
}
