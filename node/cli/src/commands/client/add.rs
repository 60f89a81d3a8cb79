//! `keymesh client add`: registers a client of gateways, creates what it needs in the same change, and prints its
//! configuration.
//!
//! Guarantees: secrets are generated here and appear only in the client's configuration. Files that were written for the
//! client are removed if no node accepted the change.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::key;
use keymesh_admin::report::clients::{AddedClient, ClientCertificate, Gateway};
use keymesh_admin::report::outcome::SentReport;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::clock;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::ensure_newest_rules;
use keymesh_admin::session::names::{self, principal_names};
use keymesh_admin::session::partial_tenant::PartialTenant;
use keymesh_admin::session::sealing::{KeyBytes, Material};
use keymesh_admin::text::format::path_text;
use keymesh_admin::text::names::joined;
use keymesh_admin::text::time::moment;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, ClientOperation, ClientProtocol, NewClient, Scope};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::KeyId;
use keymesh_wire::limits::CLIENT_HOURLY;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::secret::SecretBytes;

use super::certificate;
use super::configuration::Configuration;
use super::credentials::{self, Issued, WrittenFiles};
use super::gateways;
use super::place::Place;
use super::protocols::{OperationWord, ProtocolWord, defaults, has_own_key, needs_secret};
use crate::input::confirm::Consent;
use crate::output::Output;

/// A client to register. Options that the user omits keep their values if it exists.
#[derive(Debug, Args)]
pub struct Add {
    /// Namespace and keyring, such as payments/app
    #[arg(value_name = "NAMESPACE/KEYRING")]
    keyring: String,
    /// The client's name, by which policies, reports and revocations refer to it
    name: String,
    /// Select the protocol; required for a new client
    #[arg(long)]
    protocol: Option<ProtocolWord>,
    /// Select the machines with a gateway, by instance id, its last part, or their agent's id; required for a new client
    #[arg(long, num_args = 1.., value_name = "MACHINE")]
    gateway: Vec<String>,
    /// Permit only these operations [default: those of the protocol]
    #[arg(long, num_args = 1.., value_name = "OPERATION")]
    operations: Vec<OperationWord>,
    /// Limit how many keys and ciphertexts each custodian opens per hour. All custodians together open up to about twice as
    /// many for the client [default: 1000; vault 10000, xks 100000]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=i64::from(CLIENT_HOURLY)))]
    hourly: Option<u32>,
    /// End the registration at a date such as 2027-06-30, or after a duration such as 90d
    #[arg(long, value_name = "WHEN")]
    until: Option<TimeInput>,
    /// Permit only these keys of the keyring, by name, path or id [default: all; for kms-v2, tang and xks, a key with the
    /// client's name]
    #[arg(long, num_args = 1.., value_name = "KEY")]
    keys: Vec<String>,
    /// Accept the certificates in these files, for KMIP
    #[arg(long, num_args = 1.., value_name = "FILE")]
    certificate: Vec<PathBuf>,
    /// Create a key and a certificate in this directory, for KMIP
    #[arg(long, value_name = "DIR", conflicts_with = "certificate")]
    new_certificate: Option<PathBuf>,
    /// Create another secret for an existing client; for KMIP, a password that it needs in addition to its certificate
    #[arg(long)]
    new_secret: bool,
    /// Accept only the credentials of this command from now on, or else the newest one; for KMIP, this keeps a certificate and
    /// a password
    #[arg(long)]
    drop_old: bool,
    /// Create a new secret, also as a token for programs that cannot log in, for Vault
    #[arg(long)]
    token: bool,
    /// Write the configuration to this new file, readable only by you, instead of showing it
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Select the root of a new keyring, by id, as in `keymesh keyring create`
    #[arg(long, value_name = "ID")]
    root: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// A registration that was checked, but not signed yet.
struct Plan {
    place: Place,
    client: NewClient,
    /// The present registration.
    known: Option<NewClient>,
    certificates: Vec<ClientCertificate>,
    /// The names of keys to create: for the client, and for the attributes of all keys in the keyring.
    missing_keys: Vec<String>,
}

/// Registers a client or changes its registration.
pub fn run(env: &Env, add: &Add) -> Result<Output, AdminError> {
    let name = names::new_name(&add.name)?;
    if name == INDEX_KEY {
        return Err(
            AdminError::usage(format!("gateways use the name {INDEX_KEY} themselves")).hint("choose another one")
        );
    }
    let certificates = add.certificate.iter().map(|path| certificate::read(path, env.now()));
    let certificates = certificates.collect::<Result<Vec<_>, _>>()?.concat();
    let changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    ensure_newest_rules(env, changes.held.tenant())?;
    let (mut changes, place) = Place::find(env, changes, &add.keyring, add.root.as_deref())?;
    changes.held.load_clients()?;
    let known = changes.held.tenant().client(&place.keyring, &name).map(|client| client.new.clone());
    let mut client = add.registration(env, &mut changes.held, &place, (name.as_str(), known.as_ref()))?;
    add.check_credentials(env, client.protocol, known.is_none())?;
    place.check_root(changes.held.tenant(), client.protocol)?;
    let mut missing_keys = Vec::new();
    let names_index = names_index(changes.held.tenant(), &client);
    client.index = place.index_key(&mut changes.held, names_index)?;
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
    place.confirm(env, add.consent)?;
    let (sent, report) = register(env, add, changes, Plan { place, client, known, certificates, missing_keys })?;
    Ok(AddedClient { gateways, ..report }.outcome(sent).into())
}

/// Returns true if registrations in this tenant can name the key for attributes. Nodes of earlier releases cannot read such
/// registrations.
fn names_index(tenant: &TenantState, client: &NewClient) -> bool {
    let index = Some(client.index.unwrap_or(KeyId::from_bytes([0; KeyId::LEN])));
    tenant.is_in_use(&Body::AddClient(NewClient { index, ..client.clone() }))
}

/// Signs and sends everything that the client needs, and then shows its new secret.
fn register(
    env: &Env,
    add: &Add,
    mut changes: ChangeSet<PartialTenant>,
    plan: Plan,
) -> Result<(SentReport, AddedClient), AdminError> {
    let Plan { place, mut client, known, certificates, missing_keys } = plan;
    let (mut issued, mut written) = (Issued::new(certificates), WrittenFiles::default());
    let mut created: Vec<String> = place.create(env, &mut changes)?.into_iter().collect();
    let mut create_key = |changes: &mut ChangeSet<PartialTenant>, name: String, material: &Material| {
        created.push(format!("{}/{name}", place.path));
        key::add_new(env, changes, (place.keyring, None), name, material).map(|(key, _)| key)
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
    client.index = client.index.filter(|_| names_index(changes.held.tenant(), &client));
    if add.creates_secret(client.protocol, known.is_none()) {
        issued.create_secret(client.protocol);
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
    if let Some(folder) = &add.new_certificate {
        issued.create_certificate(folder, &client.name, env.now(), &mut written)?;
    }
    let new = issued.credentials(&changes.held.tenant().tenant, &client);
    let old = std::mem::take(&mut client.credentials);
    client.credentials = credentials::merged(&old, new, add.drop_old, env.now());
    credentials::forget_access_keys(&old, &mut client);
    let roles = gateways::assignments(changes.held.tenant(), &client);
    if known.as_ref() == Some(&client) && roles.is_empty() {
        let (name, path) = (&client.name, &place.path);
        return Err(AdminError::usage(format!("client {name} of {path} is registered like this already")));
    }
    let (signer, registration) = (changes.signer.principal(), Body::AddClient(client.clone()));
    keymesh_admin::session::revoked_rights::check(
        env,
        changes.held.tenant(),
        &signer,
        &registration,
        "this certificate",
    )?;
    for role in roles {
        changes.add(env, &role)?;
    }
    changes.add(env, &registration)?;

    let tenant = changes.held.tenant();
    let scope = Scope::Keyring(client.keyring);
    let has_policy = tenant.policies.keys().any(|around| tenant.covers(around, &scope));
    let known_key = client.keys.first().and_then(|key| tenant.keys.get(key));
    let key = known_key.map_or_else(|| client.name.clone(), |key| joined(&key.names));
    let (configuration, instructions) = {
        let settings = issued.settings(&client, &key);
        (settings.configuration(), settings.instructions())
    };
    if let (Some(out), Some(configuration)) = (&add.out, &configuration) {
        written.write(out, configuration.as_bytes())?;
    }
    let sent = changes.send(env, NodeSelection::First)?.report();
    written.keep();
    let (configuration, is_shown) = match (configuration, &add.out) {
        (Some(Configuration::Public(text)), None) => (Some(text), false),
        (Some(Configuration::Secret(text)), None) => {
            show(&text)?;
            (None, true)
        }
        (None, _) | (_, Some(_)) => (None, false),
    };
    let added = AddedClient {
        client: client.name,
        keyring: client.keyring,
        keyring_path: place.path,
        protocol: client.protocol,
        gateways: Vec::new(),
        keys: client.keys,
        operations: client.operations,
        hourly: client.hourly,
        until: client.until,
        credentials: client.credentials,
        certificates: issued.certificates,
        created,
        configuration,
        configuration_file: add.out.as_deref().map(path_text),
        instructions,
        is_shown,
        has_policy,
    };
    Ok((sent, added))
}

/// Shows a configuration with a secret. Writes it directly, because other output is copied in memory.
fn show(configuration: &SecretBytes) -> Result<(), AdminError> {
    let mut stdout = io::stdout().lock();
    let shown = stdout.write_all(configuration.expose_secret()).and_then(|()| stdout.write_all(b"\n"));
    shown.and_then(|()| stdout.flush()).map_err(|source| {
        AdminError::file("standard output", "show the new secret, which --new-secret can replace, on", source)
    })
}

impl Add {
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
        let protocol = match (self.protocol.map(ClientProtocol::from), known.map(|known| known.protocol)) {
            (Some(new), Some(known)) if new != known => {
                return Err(AdminError::usage(format!("client {name} of {} uses {known}", place.path))
                    .hint("choose another name, or revoke it first"));
            }
            (new, known) => new.or(known).ok_or_else(|| missing("--protocol PROTOCOL"))?,
        };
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
            let operations: BTreeSet<ClientOperation> = self.operations.iter().copied().map(Into::into).collect();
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
    fn creates_secret(&self, protocol: ClientProtocol, is_new: bool) -> bool {
        self.new_secret || self.token || (is_new && needs_secret(protocol))
    }

    /// Returns an error if the options for credentials do not fit the protocol, or if a new secret could not be shown.
    fn check_credentials(&self, env: &Env, protocol: ClientProtocol, is_new: bool) -> Result<(), AdminError> {
        let has_certificate = !self.certificate.is_empty() || self.new_certificate.is_some();
        let creates_secret = self.creates_secret(protocol, is_new);
        let refused = if has_certificate && protocol != ClientProtocol::Kmip {
            "certificates are for KMIP; omit --certificate and --new-certificate"
        } else if is_new && !has_certificate && protocol == ClientProtocol::Kmip {
            "a KMIP client needs a certificate; pass its file with --certificate, or create one with --new-certificate DIR"
        } else if self.token && protocol != ClientProtocol::Vault {
            "tokens are for Vault's API; omit --token"
        } else if self.new_secret && protocol == ClientProtocol::KmsV2 {
            "clients of Kubernetes have no secret, because they use the gateway on their own machine; omit --new-secret"
        } else if creates_secret && env.is_json() && self.out.is_none() {
            "with --json, name a file for the secret: --out FILE"
        } else if self.out.is_some() && !creates_secret && needs_secret(protocol) {
            "the present secret cannot be shown again, so there is no configuration to write; omit --out, or add --new-secret"
        } else {
            return self.out.as_deref().map_or(Ok(()), certificate::ensure_new);
        };
        Err(AdminError::usage(refused))
    }
}
