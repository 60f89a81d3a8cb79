//! Writes the file of an existing tenant. Applying it changes nothing, even with `--prune`.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::evidence::{describe, join};
use keymesh_wire::body::{FleetCloud, IssuerKeys, KeyAddress, Role};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::rfc3339;
use keymesh_wire::time::Millis;
use serde::Serialize;
use toml::Spanned;

use super::difference::is_renewed;
use super::format::{self, Class, Entries, VERSION};
use super::setup::{self, Present, RoleKey};
use crate::client::gateways;
use crate::error::{AdminError, ErrorKind};
use crate::evidence::hex;
use crate::evidence::published::Cloud;
use crate::session::env::Env;
use crate::text::Render;
use crate::text::view::View;

/// The result of `keymesh export`.
#[derive(Debug, Serialize)]
pub struct Exported {
    /// The content of the file.
    pub toml: String,
}

impl Render for Exported {
    fn text(&self, _: &View) -> String {
        self.toml.clone()
    }
}

/// Returns the file of the selected tenant.
///
/// # Errors
/// [`ErrorKind::Hidden`] unless the signer may read all of it; [`ErrorKind::Ambiguous`] for a conflict.
pub fn export(env: &Env) -> Result<Exported, AdminError> {
    let mut present = Present::read(env)?;
    present.part.ensure_reader("your roles do not show the whole tenant")?;
    of(&mut present)
}

pub(super) fn of(present: &mut Present) -> Result<Exported, AdminError> {
    let agents: Vec<_> = present.setup.clients.values().flat_map(|client| client.gateways.iter().copied()).collect();
    let machines = gateways::instances(&mut present.part, agents)?;
    let mut fleets = present.setup.fleets.clone();
    fleets.retain(|name, _| !present.shows_revocation_of(name));
    let setup = &present.setup;
    let (evidence, issuers) = trust(present)?;
    let file = format::File {
        version: anywhere(VERSION),
        tenant: anywhere(present.tenant().name().clone()),
        scope: None,
        except: Vec::new(),
        namespaces: setup.namespaces.iter().cloned().map(anywhere).collect(),
        keyrings: entries(&setup.keyrings, |_, lease| {
            let class = if lease.is_some() { Class::Leased } else { Class::Quorum };
            Ok(format::Keyring { class, lease: lease.map(duration) })
        })?,
        quotas: entries(&setup.quotas, |_, keys| Ok(*keys))?,
        policies: entries(&setup.policies, |scope, texts| {
            let text = only(texts, &format!("the policy of {scope}"), "policy set")?;
            Ok(format::Policy { file: None, text: Some(anywhere(format!("{text}\n"))) })
        })?,
        roles: roles(setup),
        evidence,
        issuers,
        fleets: entries(&fleets, |name, all| Ok(fleet(only(all, &format!("fleet {name}"), "fleet add")?)))?,
        clients: entries(&setup.clients, |_, client| {
            let name = |agent| machines.get(agent).cloned().unwrap_or_else(|| agent.to_string());
            Ok(format::Client {
                protocol: client.protocol,
                gateways: anywhere(client.gateways.iter().map(name).collect()),
                operations: Some(anywhere(client.operations.iter().copied().collect())),
                hourly: Some(anywhere(client.hourly)),
                login: client.login.clone().map(|rule| format::Login {
                    issuer: rule.tokens.issuer,
                    audience: rule.audience,
                    max_age: Some(duration(rule.max_age)),
                    claims: rule.tokens.claims,
                }),
            })
        })?,
    };
    Ok(Exported { toml: toml::to_string(&file).map_err(AdminError::usage)? })
}

/// Joins the roles that a person has in one scope until the same time.
fn roles(setup: &setup::Setup) -> Vec<Spanned<format::Roles>> {
    let mut joined: BTreeMap<_, Vec<Role>> = BTreeMap::new();
    for (RoleKey { scope, holder, role }, holding) in
        setup.roles.iter().filter(|(key, holding)| !setup.implies(key, holding))
    {
        joined.entry((&holding.name, *holder, scope, holding.until)).or_default().push(*role);
    }
    let entries = joined.into_iter().map(|((name, id, scope, until), roles)| format::Roles {
        name: anywhere(name.clone()),
        id,
        roles: anywhere(roles),
        scope: anywhere(scope.clone()),
        until: until.map(|until| anywhere(rfc3339::format(until))),
    });
    entries.map(anywhere).collect()
}

/// Describes the trusted evidence and issuers. Those that came from files get only their fingerprints.
fn trust(present: &Present) -> Result<(format::Evidence, Entries<format::Issuer>), AdminError> {
    let (setup, unendorsed) = (&present.setup, present.tenant().unendorsed_roots());
    let lasting = setup
        .evidence
        .iter()
        .filter(|(hash, (kind, root))| !is_renewed(unendorsed.contains(hash), describe(*kind, root).ok().as_ref()));
    let mut others: BTreeSet<BlobHash> = lasting.map(|(hash, _)| *hash).collect();
    let mut evidence =
        format::Evidence { join_tokens: others.remove(&BlobHash::of(join::TRUSTED)), ..Default::default() };
    for (name, cloud) in Cloud::all() {
        let roots: BTreeSet<BlobHash> = cloud.certificates().iter().map(|(_, root)| BlobHash::of(root)).collect();
        if roots.is_subset(&others) {
            others = &others - &roots;
            evidence.clouds.push(anywhere(name.to_owned()));
        }
    }
    let mut issuers = Entries::new();
    for (name, all) in &setup.issuers {
        let issuer = only(all, &format!("issuer {name}"), "issuer trust")?;
        match &issuer.keys {
            IssuerKeys::Published(KeyAddress { url, authority: None }) => {
                let entry = format::Issuer { iss: issuer.iss.clone(), keys: anywhere(url.clone()), authority: None };
                issuers.insert(name.clone(), anywhere(entry));
            }
            IssuerKeys::Published(_) | IssuerKeys::Endorsed(_) => _ = others.insert(issuer.fingerprint()),
        }
    }
    evidence.keep = others.iter().map(hex).map(anywhere).collect();
    Ok((evidence, issuers))
}

fn fleet(fleet: &setup::Fleet) -> format::Fleet {
    format::Fleet {
        account: anywhere(fleet.account.clone()),
        keyring: anywhere(fleet.keyring.clone()),
        scope: (fleet.scope != fleet.keyring).then(|| anywhere(fleet.scope.clone())),
        hourly: Some(fleet.hourly),
        term: Some(duration(fleet.term)),
        whole_subscription: fleet.cloud == FleetCloud::Azure,
        issuer: fleet.cloud.rule().map(|rule| rule.issuer.clone()),
        claims: fleet.cloud.rule().map(|rule| rule.claims.clone()).unwrap_or_default(),
    }
}

fn entries<T, U>(
    all: &BTreeMap<String, T>,
    write: impl Fn(&str, &T) -> Result<U, AdminError>,
) -> Result<Entries<U>, AdminError> {
    all.iter().map(|(key, value)| Ok((key.clone(), anywhere(write(key, value)?)))).collect()
}

/// Returns the only definition of something that `command` defines.
fn only<'t, T>(all: &'t [T], what: &str, command: &str) -> Result<&'t T, AdminError> {
    match all {
        [one] => Ok(one),
        _ => Err(AdminError::new(ErrorKind::Ambiguous, format!("{what} has several definitions"))
            .hint(format!("first choose one with `keymesh {command}`"))),
    }
}

fn duration(span: Millis) -> Spanned<String> {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let (length, unit) = units.into_iter().find(|(length, _)| span.0.is_multiple_of(*length)).unwrap_or((1, "ms"));
    anywhere(format!("{}{unit}", span.0 / length))
}

/// Wraps a value that has no place in a file yet.
fn anywhere<T>(value: T) -> Spanned<T> {
    Spanned::new(0..0, value)
}
