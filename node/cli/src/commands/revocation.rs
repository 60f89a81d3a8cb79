//! `keymesh revocation`, and the commands that revoke instances and agents: shows which revocations are effective,
//! since when, and which custodians have them.
//!
//! Implements the display of I6: a revocation is pending until enough custodians have stored it, and leases that
//! started before may continue for one more lease time.
//!
//! A revoked machine also loses its roles. Otherwise the thief of a gateway could still replace and deactivate the keys of
//! its clients.

pub mod lift;

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::outcome::{ChangeOutcome, SentReport};
use keymesh_admin::report::revocations::{RevocationList, RevocationStatus, longest_lease};
use keymesh_admin::session::change_set::{BaseState, ChangeSet};
use keymesh_admin::session::connect::{self, FetchedTenant, NodeSelection};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::session::right::Right;
use keymesh_admin::session::subject::{self, Named};
use keymesh_admin::text::format::{count, list_words, printable};
use keymesh_admin::text::ids::short;
use keymesh_admin::text::names::{keyring_path, scope_path};
use keymesh_admin::text::view::Detail;
use keymesh_admin::text::words::subject_words;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Claim, GrantedRole};
use keymesh_wire::body::{Body, ClientProtocol, InstanceFacts, Revocation, Role, RoleRevocation, Subject};
use keymesh_wire::entries::InstanceEntry;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::text::trim_copied;
use serde::Serialize;
use serde_json::json;

use crate::commands::impact;
use crate::input::confirm::Consent;
use crate::output::Output;

/// The status of a revocation that was just sent.
pub const PENDING: &str = "pending until enough custodians have it: keymesh revocation status";

/// Manage revocations.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show whether revocations are effective, and which custodians do not have them yet
    #[command(after_help = "\
Examples:
  keymesh revocation status --tenant acme
  keymesh revocation status --node 10.0.0.5:7401       # as one side of a partition sees it")]
    Status,
    /// Propose to lift the revocation of an instance or agent, or everything that one person revoked
    #[command(after_help = "\
Examples:
  keymesh revocation lift i-0abc1234def567890 --as ann.key
  keymesh revocation lift stm_51f0a2c4 --as ann.key
  keymesh revocation lift --by eve --as ann.key              # after eve's key was stolen

If another agent has enrolled for the instance since, that agent keeps it. --by also lifts the person's suspensions of
keys. Suspend or remove the person first; otherwise, more revocations can follow.")]
    Lift {
        /// Instance or agent, or id of the revocation
        #[arg(value_name = "ID", required_unless_present = "by", conflicts_with = "by")]
        what: Option<String>,
        /// Lift all revocations and all suspensions of keys by this person, who need not be an admin any more
        #[arg(long, value_name = "NAME|ID")]
        by: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Lift { by: Some(author), consent, .. } => lift::by_author(env, &author, consent),
        Command::Lift { what, .. } => lift::revocation(env, &what.unwrap_or_default()),
        Command::Status => status(env),
    }
}

fn status(env: &Env) -> Result<Output, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| {
        let revocations = part.revocations()?;
        let names = principal_names(env, part.tenant());
        let (asked, failed) = part.asked();
        let tenant = part.tenant();
        let list = RevocationList {
            tenant: tenant.tenant,
            longest_lease: longest_lease(tenant),
            revocations: revocations.iter().map(|entry| RevocationStatus::of(entry, tenant, &names)).collect(),
            asked,
            failed,
            now: env.now(),
        };
        Ok(Output::of(&list, Detail::Summary))
    })
}

/// Returns the outcome of revoking an instance or agent. `is_enrolled` is true if one with this id has enrolled.
fn revoked(
    sent: SentReport,
    revocation: StatementId,
    subject: &Subject,
    reason: &str,
    is_enrolled: bool,
    notes: &[String],
) -> ChangeOutcome {
    let what = format!("revoked {} ({})", subject_words(subject), short(&revocation));
    let facts = json!({"revocation": revocation, "subject": subject, "reason": reason, "enrolled": is_enrolled});
    stored(sent, &what, notes).facts(facts)
}

/// Returns the outcome of revoking all machines of a launcher.
fn revoked_of(
    sent: SentReport,
    launcher: &str,
    reason: &str,
    machines: &[RevokedMachine],
    notes: &[String],
) -> ChangeOutcome {
    let lines: Vec<String> = machines.iter().map(RevokedMachine::describe).collect();
    let what = format!("revoked {}:\n{}", launched_words(machines.len(), launcher), lines.join("\n"));
    stored(sent, &what, notes).facts(json!({"launched_by": launcher, "reason": reason, "revoked": machines}))
}

/// A machine that was revoked with others of its launcher.
#[derive(Debug, Serialize)]
struct RevokedMachine {
    revocation: StatementId,
    subject: Subject,
    instance: String,
    #[serde(skip)]
    zone: String,
    #[serde(skip)]
    image: String,
}

impl RevokedMachine {
    fn describe(&self) -> String {
        printable(&format!("  {}, in {}, image {}", subject_words(&self.subject), self.zone, self.image))
    }
}

fn launched_words(machines: usize, launcher: &str) -> String {
    format!("{} launched by {launcher}", count(machines, "machine"))
}

/// Returns the outcome of revocations, with the nodes that stored them. "In effect" would refer to the statements: whether
/// a revocation is effective depends on the custodians.
fn stored(sent: SentReport, what: &str, notes: &[String]) -> ChangeOutcome {
    let nodes = list_words(&sent.accepted_by);
    ChangeOutcome::with_own_status(sent, what).line(format!("  stored by {nodes}; {PENDING}")).lines(notes).unreached()
}

/// Revokes an instance.
pub fn instance(env: &Env, text: &str, reason: &str, consent: Consent) -> Result<Output, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let Named { id, seen, similar } = subject::instance(&mut part, text)?;
        Ok(revoke(env, part, Named { id: Subject::Instance(id), seen, similar }, reason, consent)?.into())
    })
}

/// Revokes an agent's key.
pub fn agent(env: &Env, text: &str, reason: &str, consent: Consent) -> Result<Output, AdminError> {
    Ok(revoke_agent(env, text, reason, consent)?.into())
}

/// Revokes an agent's key, and returns the outcome for the caller to complete.
pub fn revoke_agent(env: &Env, text: &str, reason: &str, consent: Consent) -> Result<ChangeOutcome, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let names = principal_names(env, part.tenant());
        let Named { id, seen, similar } = subject::agent(&mut part, &names, text)?;
        revoke(env, part, Named { id: Subject::Agent(id), seen, similar }, reason, consent)
    })
}

fn revoke(
    env: &Env,
    part: PartialTenant,
    named: Named<Subject>,
    reason: &str,
    consent: Consent,
) -> Result<ChangeOutcome, AdminError> {
    let known = named.is_known();
    let Named { id: subject, seen, similar } = named;
    let mut changes = ChangeSet::on_part(env, part)?;
    let id = changes.add(env, &Body::Revoke(Revocation { subject: subject.clone(), reason: reason.to_owned() }))?;
    let mut notes = notes(&subject, known, similar.as_deref());
    let agents = agents_of(&subject, &seen);
    notes.extend(end_roles(env, &mut changes, &agents)?);
    // A revocation must work even if too few custodians answer.
    let clients = changes.held.load_clients().map(|()| clients_that_trust(changes.held.tenant(), &agents));
    notes.extend(trust_to_end(&clients));
    consent.ask(env, || [impact::of_subject(env, &mut changes, &subject, &seen), notes.clone()].concat())?;
    let sent = send(env, changes)?;
    let clients = clients.unwrap_or_default();
    let facts = (!clients.is_empty()).then(|| json!({"clients_that_trust_it": clients}));
    Ok(revoked(sent, id, &subject, reason, known, &notes).facts(facts))
}

/// Returns the agents that a revocation affects, among those that enrolled.
fn agents_of(subject: &Subject, seen: &[InstanceEntry]) -> BTreeSet<PrincipalId> {
    match subject {
        Subject::Agent(id) => BTreeSet::from([*id]),
        Subject::Instance(_) => {
            let claims = seen.iter().flat_map(|entry| &entry.claims);
            claims.filter(|claim| !claim.roots.is_empty()).map(|claim| claim.agent).collect()
        }
    }
}

/// Revokes the roles of these agents. Returns a line about each role.
fn end_roles<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    agents: &BTreeSet<PrincipalId>,
) -> Result<Vec<String>, AdminError> {
    let signer = changes.signer.principal();
    let mut lines = Vec::new();
    for role in roles_of(changes.held.tenant(), agents) {
        let (tenant, agent) = (changes.held.tenant(), role.principal.short());
        let line =
            format!("Agent who_{agent} also loses the role {} in {}.", role.role, scope_path(tenant, &role.scope));
        let body = Body::RevokeGrant(role);
        if Right::to(tenant, &body).is_held(tenant, &signer) {
            changes.add(env, &body)?;
            lines.push(printable(&line));
        }
    }
    Ok(lines)
}

/// Returns a line about the clients that trust the certificates of revoked gateways.
fn trust_to_end(clients: &Result<Vec<String>, AdminError>) -> Option<String> {
    let line = match clients {
        Ok(clients) if clients.is_empty() => return None,
        Ok(clients) => {
            let clients = list_words(clients);
            format!("A thief can still impersonate this gateway: remove its ca.pem from its clients {clients}.")
        }
        Err(error) => format!(
            "NOTE: the clients of gateways are unknown: {error}. If this machine is a gateway, `keymesh client list` shows from \
             which clients to remove its ca.pem."
        ),
    };
    Some(printable(&line))
}

/// Returns the paths of these gateways' clients that use TLS.
fn clients_that_trust(tenant: &TenantState, gateways: &BTreeSet<PrincipalId>) -> Vec<String> {
    let clients: BTreeSet<String> = gateways
        .iter()
        .flat_map(|gateway| tenant.clients_of(gateway))
        .filter(|client| uses_tls(&client.new.protocol))
        .map(|client| format!("{}/{}", keyring_path(tenant, &client.new.keyring), client.new.name))
        .collect();
    clients.into_iter().collect()
}

/// Returns true if clients of this protocol verify the gateway's certificate.
fn uses_tls(protocol: &ClientProtocol) -> bool {
    match protocol {
        ClientProtocol::KmsV2 | ClientProtocol::Tang => false,
        ClientProtocol::Kmip | ClientProtocol::Vault | ClientProtocol::Xks | ClientProtocol::Other(_) => true,
    }
}

fn roles_of(tenant: &TenantState, agents: &BTreeSet<PrincipalId>) -> Vec<RoleRevocation> {
    let held = tenant.grants.iter().filter(|held| agents.contains(&held.principal));
    // One role can be assigned under several names.
    let held: BTreeSet<_> = held.map(|held| (held.principal, held.role, held.scope)).collect();
    held.into_iter().map(|(principal, role, scope)| RoleRevocation { principal, role, scope }).collect()
}

/// Sends revocations to all nodes, because a revocation takes effect only where it is known.
fn send<G: BaseState>(env: &Env, changes: ChangeSet<G>) -> Result<SentReport, AdminError> {
    Ok(changes.send(env, NodeSelection::All)?.report())
}

/// Revokes all machines that enrolled with tickets of a launcher.
pub fn launched_by(env: &Env, launcher: &str, reason: &str, consent: Consent) -> Result<Output, AdminError> {
    let launcher = trim_copied(launcher);
    // A single node could omit machines.
    let FetchedTenant { held, doors } = connect::tenant_document(env, None, NodeSelection::All)?;
    let launched = launched(held.tenant(), launcher);
    if launched.is_empty() {
        return Err(AdminError::not_found(
            "machine launched by",
            launcher,
            format!("tenant {} that is not revoked yet", held.tenant().name),
        )
        .hint("`keymesh instance list` shows the launcher of each"));
    }
    let is_registered = |grant: &GrantedRole| grant.role == Role::Launcher && grant.name == launcher;
    let mut notes: Vec<String> = match held.tenant().grants.iter().any(is_registered) {
        true => vec![format!("{launcher} can still launch others; to stop that: keymesh launcher revoke {launcher}")],
        false => Vec::new(),
    };
    let back = impact::how_to_undo(held.tenant(), "Admins can lift each revocation", "revocation lift ID");
    let claims = held.tenant().enrolments.values().flat_map(|enrolment| &enrolment.claims);
    let agents: BTreeSet<PrincipalId> =
        claims.filter(|claim| claim.facts.launched_by == launcher).map(|claim| claim.agent).collect();
    let mut changes = ChangeSet::on(held, doors, env.signer()?);
    let mut revoked = Vec::new();
    for (subject, facts) in launched {
        let id = changes.add(env, &Body::Revoke(Revocation { subject: subject.clone(), reason: reason.to_owned() }))?;
        let InstanceFacts { instance, zone, image, .. } = facts;
        revoked.push(RevokedMachine { revocation: id, subject, instance, zone, image });
    }
    notes.extend(end_roles(env, &mut changes, &agents)?);
    notes.extend(trust_to_end(&Ok(clients_that_trust(changes.held.tenant(), &agents))));
    consent.ask(env, || {
        let effect = [impact::REVOKED.to_owned(), back];
        let what = format!("revoke {}:", launched_words(revoked.len(), launcher));
        let machines = revoked.iter().map(RevokedMachine::describe).collect();
        [vec![what], machines, effect.to_vec(), notes.clone()].concat()
    })?;
    let sent = send(env, changes)?;
    Ok(revoked_of(sent, launcher, reason, &revoked, &notes).into())
}

/// Returns what to revoke for a launcher: its instances, and agents that claimed an instance which belongs to another
/// agent.
fn launched(tenant: &TenantState, launcher: &str) -> Vec<(Subject, InstanceFacts)> {
    let claims = tenant.enrolments.iter().flat_map(|(id, enrolment)| {
        enrolment.claims.iter().map(move |claim| match enrolment.is_held_by(&claim.agent) {
            true => (Subject::Instance(id.clone()), claim),
            false => (Subject::Agent(claim.agent), claim),
        })
    });
    let is_meant = |(_, claim): &(Subject, &Arc<Claim>)| {
        claim.facts.launched_by == launcher && tenant.denial_of(&claim.agent, &claim.facts.instance).is_none()
    };
    claims.filter(is_meant).map(|(subject, claim)| (subject, claim.facts.clone())).collect()
}

/// Returns a note if nothing with this id has enrolled.
fn notes(subject: &Subject, known: bool, similar: Option<&str>) -> Vec<String> {
    if known {
        return Vec::new();
    }
    let what = match subject {
        Subject::Instance(_) => "no instance with this id has enrolled",
        Subject::Agent(_) => "no agent with this key has enrolled",
    };
    let meant = similar.map(|id| format!(" Did you mean {id}?")).unwrap_or_default();
    vec![format!("NOTE: {what}; if it ever does, it is refused. Check the id with `keymesh instance list`.{meant}")]
}

#[cfg(test)]
pub(crate) mod tests {
    use keymesh_admin::report::outcome::StatementStatus;
    use keymesh_mesh::state::tenant::Client;
    use keymesh_wire::body::{NewClient, Scope};
    use keymesh_wire::ids::{KeyringId, MeshId, TenantId};

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    const REVOCATION: StatementId = StatementId::from_bytes([5; 32]);

    fn revoke() -> SentReport {
        sent("revoke", StatementStatus::Effective)
    }

    /// Returns the outcome of revoking an agent.
    pub fn revoked_agent() -> ChangeOutcome {
        revoked(revoke(), REVOCATION, &Subject::Agent(PrincipalId::from_bytes([11; 32])), "key copied", true, &[])
    }

    #[test]
    fn revoked_machines() {
        assert_matches("agent-revoke", &revoked_agent());
        let subject = Subject::Instance("aws:123456789012:i-0abc".into());
        let notes = notes(&subject, false, Some("aws:123456789012:i-0abd"));
        let unknown = revoked(revoke(), REVOCATION, &subject, "key copied", false, &notes);
        assert_matches("instance-revoke", &unknown);
        let machine = RevokedMachine {
            revocation: REVOCATION,
            subject,
            instance: "aws:123456789012:i-0abc".into(),
            zone: "aws/eu-west-1a".into(),
            image: "ami-0abc".into(),
        };
        let notes = ["deploy can still launch others".to_owned()];
        let launched = revoked_of(revoke(), "deploy", "key copied", &[machine], &notes);
        assert_matches("instance-revoke-launched-by", &launched);
    }

    #[test]
    fn the_clients_of_a_revoked_gateway_are_named_if_they_trust_its_certificate() {
        let (gateway, keyring) = (PrincipalId::from_bytes([11; 32]), KeyringId::from_bytes([3; 32]));
        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let client = |name: &str, protocol, gateway| {
            let new = NewClient {
                keyring,
                name: name.into(),
                protocol,
                credentials: Vec::new(),
                gateways: vec![gateway],
                keys: Vec::new(),
                operations: Vec::new(),
                hourly: 1,
                until: None,
                index: None,
            };
            (name.to_owned(), Client { statement: REVOCATION, new, revoked_machines: BTreeSet::new() })
        };
        let other = PrincipalId::from_bytes([12; 32]);
        let clients = [
            client("vcenter", ClientProtocol::Kmip, gateway),
            client("disks", ClientProtocol::Tang, gateway),
            client("web", ClientProtocol::Vault, other),
        ];
        tenant.clients.insert(keyring, clients.into());
        let named = clients_that_trust(&tenant, &BTreeSet::from([gateway]));
        assert!(matches!(named.as_slice(), [only] if only.ends_with("/vcenter")), "{named:?}");
    }

    #[test]
    fn a_revoked_machine_loses_each_of_its_roles_once() {
        let (gateway, person) = (PrincipalId::from_bytes([11; 32]), PrincipalId::from_bytes([12; 32]));
        let scope = Scope::Keyring(KeyringId::from_bytes([3; 32]));
        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        for (principal, name) in [(gateway, "gateway"), (gateway, "vault"), (person, "ann")] {
            let role =
                GrantedRole { principal, role: Role::KeyMaker, scope, name: name.into(), until: None, sponsor: None };
            tenant.grants.insert(role);
        }
        let expected = [RoleRevocation { principal: gateway, role: Role::KeyMaker, scope }];
        assert_eq!(roles_of(&tenant, &agents_of(&Subject::Agent(gateway), &[])), expected);
    }
}
