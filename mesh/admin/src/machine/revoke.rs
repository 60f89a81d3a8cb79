//! Revokes instances and agents, and shows which revocations are effective, since when, and which custodians have them.
//!
//! Implements the display of I6: a revocation is pending until enough custodians have stored it, and leases that
//! started before may continue for one more lease time.
//!
//! A revoked machine also loses its roles. Otherwise the thief of a gateway could still replace and deactivate the keys of
//! its clients.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::permits;
use keymesh_entries::excerpts::machines::NameQuery;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::{Claim, GrantedRole};
use keymesh_wire::body::{
    Body, ClientProtocol, Credential, InstanceFacts, Owner, Revocation, Role, RoleRevocation, Subject,
    fleet_of_launcher,
};
use keymesh_wire::entries::{InstanceEntry, InstanceQuery};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::Millis;
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::disk;
use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::report::revocations::{RevocationList, RevocationStatus, longest_lease};
use crate::session::change_set::{BaseState, ChangeSet, SubmitReport};
use crate::session::clock;
use crate::session::connect::{self, FetchedTenant, NodeSelection};
use crate::session::env::Env;
use crate::session::fleets;
use crate::session::names::principal_names;
use crate::session::partial_tenant::{self, PartialTenant, excerpts};
use crate::session::right::Right;
use crate::session::subject::{self, Named};
use crate::text::Render;
use crate::text::format::{count, list_words, printable};
use crate::text::ids::short;
use crate::text::names::{key_path, keyring_path, scope_path};
use crate::text::view::View;
use crate::text::words::subject_words;
use crate::{fleet, impact};

/// Time for the custodians to confirm a revocation.
const CONFIRMATION: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// A revocation that nodes have stored.
#[derive(Debug)]
pub struct Revoked {
    pub(crate) sent: SentReport,
    revocation: StatementId,
    subject: Subject,
    reason: String,
    /// True if an instance or agent with this id has enrolled.
    is_enrolled: bool,
    notes: Vec<String>,
    /// The clients that trust the certificate of this gateway.
    clients: Vec<String>,
    effect: Effect,
    /// True if the nodes that acknowledged it can refuse every request.
    has_enough_nodes: bool,
    /// The instance, if it can have successors.
    member: Option<String>,
}

/// What the custodians say about a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    NotAsked,
    Pending,
    /// Leases that could still serve the machine end within this time.
    Effective(Millis),
}

impl Revoked {
    /// Returns the id of the revocation.
    pub fn id(&self) -> StatementId {
        self.revocation
    }

    /// Waits up to ten seconds until enough custodians have the revocation. Returns true if they do.
    pub fn wait_until_effective(&mut self, env: &Env) -> bool {
        self.wait(env, CONFIRMATION)
    }

    /// Finds out whether the revocation is effective, with a wait that is short enough for scripts that revoke many machines.
    #[doc(hidden)]
    pub fn checked(mut self, env: &Env) -> Self {
        if self.effect == Effect::NotAsked {
            // Gossip may reach the custodians that this computer does not.
            self.wait(env, if self.has_enough_nodes { 2 } else { 10 } * POLL_INTERVAL);
        }
        self
    }

    fn wait(&mut self, env: &Env, within: Duration) -> bool {
        if matches!(self.effect, Effect::Effective(_)) {
            return true;
        }
        let lease_if_effective = |mut part: PartialTenant| {
            let is_effective =
                part.revocations()?.iter().any(|one| one.statement == self.revocation && one.effective_since.is_some());
            Ok(is_effective.then(|| longest_lease(part.tenant())))
        };
        let until = env.platform.instant() + within;
        let lease = loop {
            match partial_tenant::with(env, NodeSelection::All, lease_if_effective) {
                Ok(None) if env.platform.instant() < until => env.platform.sleep(POLL_INTERVAL),
                // The revocation was sent in any case, and counts as pending.
                read => break read.ok().flatten(),
            }
        };
        self.effect = lease.map_or(Effect::Pending, Effect::Effective);
        lease.is_some()
    }

    pub(super) fn outcome(&self) -> ChangeOutcome {
        let Self { revocation, subject, reason, is_enrolled, clients, effect, .. } = self;
        let what = format!("revoked {} ({})", subject_words(subject), short(revocation));
        stored(self.sent.clone(), &what, *effect, &self.notes)
            .facts(json!({"revocation": revocation, "subject": subject, "reason": reason, "enrolled": is_enrolled}))
            .facts((!clients.is_empty()).then(|| json!({"clients_that_trust_it": clients})))
            .facts((*effect != Effect::NotAsked).then(|| json!({"effective": *effect != Effect::Pending})))
    }
}

impl Serialize for Revoked {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.outcome().serialize(serializer)
    }
}

impl Render for Revoked {
    fn text(&self, view: &View) -> String {
        self.outcome().text(view)
    }

    fn is_pending(&self) -> bool {
        !self.has_enough_nodes && !matches!(self.effect, Effect::Effective(_))
    }
}

/// Lists the revocations.
pub fn status(env: &Env) -> Result<RevocationList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| {
        let revocations = part.revocations()?;
        part.warn_hidden(env, "revocations");
        let names = principal_names(env, part.tenant());
        let (asked, failed) = part.asked();
        let tenant = part.tenant();
        Ok(RevocationList {
            tenant: tenant.id(),
            longest_lease: longest_lease(tenant),
            revocations: revocations.iter().map(|entry| RevocationStatus::of(entry, tenant, &names)).collect(),
            asked,
            failed,
            now: env.now(),
        })
    })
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
    stored(sent, &what, Effect::NotAsked, notes)
        .facts(json!({"launched_by": launcher, "reason": reason, "revoked": machines}))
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
        let image = if self.image.is_empty() { String::new() } else { format!(", image {}", self.image) };
        printable(&format!("  {}, in {}{image}", subject_words(&self.subject), self.zone))
    }
}

fn launched_words(machines: usize, launcher: &str) -> String {
    format!("{} launched by {launcher}", count(machines, "machine"))
}

/// Returns the outcome of revocations, with the nodes that stored them. "In effect" would refer to the statements: whether
/// a revocation is effective depends on the custodians.
fn stored(sent: SentReport, what: &str, effect: Effect, notes: &[String]) -> ChangeOutcome {
    let status = match effect {
        Effect::NotAsked | Effect::Pending => {
            "pending until enough custodians have it: keymesh revocation status".to_owned()
        }
        Effect::Effective(Millis(0)) => "EFFECTIVE".to_owned(),
        Effect::Effective(lease) => format!("EFFECTIVE; leases that could still serve it end within {lease}"),
    };
    let nodes = list_words(&sent.accepted_by);
    ChangeOutcome::with_own_status(sent, what).line(format!("  stored by {nodes}; {status}")).notes(notes).unreached()
}

/// Returns true if no quorum can open a key without a custodian that has acknowledged the statements.
fn can_refuse<G: BaseState>(sent: &SubmitReport<G>) -> bool {
    let tenant = sent.held.tenant();
    tenant.live_root().is_none() || tenant.is_stopped_by(&sent.delivery.nodes)
}

/// Revokes an instance, whatever key it uses.
pub fn instance(env: &Env, text: &str, reason: &str) -> Result<Plan<Revoked>, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let Named { id, seen, similar } = subject::instance(&mut part, text)?;
        revoke(env, part, Named { id: Subject::Instance(id), seen, similar }, reason).map(naming_successors)
    })
}

/// Revokes all machines of a fleet, including ended and future ones.
pub fn fleet(env: &Env, text: &str, reason: &str) -> Result<Plan<Revoked>, AdminError> {
    let name = fleets::name_in(text);
    excerpts::edit(env, NodeSelection::All, |mut part| {
        if !fleet::is_proposed(&mut part, &name)? {
            fleet::find(env, &mut part, &name)?;
        }
        let (mut seen, _) = part.instances(&InstanceQuery::default())?;
        // An ended machine is not in that list, but may have roles.
        for holder in part.tenant().grants().iter().map(|grant| grant.principal).collect::<BTreeSet<_>>() {
            seen.extend(
                part.instances(&InstanceQuery { agent: Some(holder.to_string()), ..InstanceQuery::default() })?.0,
            );
        }
        seen.retain(|entry| {
            entry.claims.iter().any(|claim| !claim.roots.is_empty() && claim.facts.fleet() == Some(&name))
        });
        revoke(env, part, Named { id: Subject::Fleet(name.clone()), seen, similar: None }, reason)
    })
}

/// Revokes an agent's key.
pub fn agent(env: &Env, text: &str, reason: &str) -> Result<Plan<Revoked>, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let names = principal_names(env, part.tenant());
        let Named { id, seen, similar } = subject::agent(&mut part, &names, text)?;
        revoke(env, part, Named { id: Subject::Agent(id), seen, similar }, reason).map(naming_successors)
    })
}

/// Returns machines that `machine add` has prepared, as far as the user's rights show them. All that `text` can mean are
/// among them.
pub fn added_machines(env: &Env, part: &PartialTenant, text: &str) -> Vec<String> {
    let others = excerpts::read(env, None, |mut part| {
        let mut machines = part.machine_names(&NameQuery { named: subject::normalised(text), revoked: false })?.owners;
        machines.extend(part.undecided()?.proposed_machines());
        Ok(machines)
    });
    permits::machines(part.tenant()).chain(others.unwrap_or_default()).collect()
}

fn revoke(env: &Env, part: PartialTenant, named: Named<Subject>, reason: &str) -> Result<Plan<Revoked>, AdminError> {
    let known = named.is_known();
    let Named { id: subject, seen, similar } = named;
    // The name of a machine that was added is no typing mistake.
    let similar =
        similar.filter(|_| !matches!(&subject, Subject::Instance(id) if added_machines(env, &part, id).contains(id)));
    let mut changes = ChangeSet::on_part(env, part)?;
    let id = changes.add(env, &Body::Revoke(Revocation { subject: subject.clone(), reason: reason.to_owned() }))?;
    let mut notes = notes(&subject, known, similar.as_deref());
    let agents = agents_of(&subject, &seen);
    notes.extend(end_roles(env, &mut changes, &agents)?);
    // A revocation must work even if too few custodians answer.
    let clients = changes.held.load_clients().map(|()| clients_that_trust(changes.held.tenant(), &agents));
    notes.extend(trust_to_end(&clients));
    notes.extend(logins_to_end(changes.held.tenant(), &agents));
    let is_member = |entry: &&InstanceEntry| entry.claims.iter().any(|claim| claim.facts.fleet().is_some());
    let member = seen
        .iter()
        .find(is_member)
        .filter(|_| !matches!(subject, Subject::Fleet(_)) && changes.held.tenant().has(Rule::DISKS_HAVE_SUCCESSORS))
        .map(|entry| entry.instance.clone());
    if let (Subject::Agent(_), [InstanceEntry { instance, .. }], None) = (&subject, &seen[..], &member)
        && changes.held.tenant().needs_endorsements_under(Rule::NEW_AGENTS_NEED_ENDORSEMENTS)
    {
        notes.push(printable(&format!(
            "Another agent for this machine needs endorsements: keymesh agent replace {instance}"
        )));
    }
    let (shown, subject_shown) = (notes.clone(), subject.clone());
    let draft = Draft::of(env, changes)
        .impact(move |env, changes| [impact::of_subject(env, changes, &subject_shown, &seen), shown.clone()].concat());
    let (reason, clients) = (reason.to_owned(), clients.unwrap_or_default());
    // A revocation takes effect only where it is known, so all nodes get it.
    Ok(draft.send(NodeSelection::All, move |_, sent| Revoked {
        sent: sent.report(),
        revocation: id,
        subject,
        reason,
        is_enrolled: known,
        notes,
        clients,
        effect: Effect::NotAsked,
        has_enough_nodes: can_refuse(&sent),
        member,
    }))
}

/// Lets the revocation of a member name the machines that have inherited its keys, and keep them. That list can grow until the
/// revocation is effective.
fn naming_successors(plan: Plan<Revoked>) -> Plan<Revoked> {
    plan.and_then(|env, mut revoked| {
        if let Some(member) = revoked.member.take() {
            revoked.wait_until_effective(env);
            let found =
                partial_tenant::with(env, NodeSelection::All, |mut part| Ok(successors(env, &mut part, &member)));
            let unknown =
                "WARNING: no node has said whether others inherited its keys; see: keymesh audit --kind transfer";
            revoked.notes.extend(found.ok().flatten().unwrap_or_else(|| vec![unknown.to_owned()]));
        }
        Ok(revoked)
    })
}

fn successors(env: &Env, part: &mut PartialTenant, member: &str) -> Option<Vec<String>> {
    let all = disk::successors(env, part, member)?;
    // Without their paths, the keys are named by id.
    let _ = part.load_ids(&all.iter().map(|(key, _)| *key).collect());
    let describe = |(key, Owner { instance, .. }): &(KeyId, Owner)| {
        let path = key_path(part.tenant(), key);
        printable(&format!(
            "WARNING: {instance} has inherited its key {path}, and keeps it; to refuse it, too: keymesh revoke {instance}"
        ))
    };
    Some(all.iter().map(describe).collect())
}

/// Adds the revocation of agents and of their roles to other changes. Returns notes about the roles and about clients.
pub(super) fn add_agents(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    agents: &BTreeSet<PrincipalId>,
    reason: &str,
) -> Result<Vec<String>, AdminError> {
    if agents.is_empty() {
        return Ok(Vec::new());
    }
    // The next ticket has to be newer than the revocation, and has the time of the nodes.
    let now = clock::best(env);
    for agent in agents {
        changes
            .add_at(now, &Body::Revoke(Revocation { subject: Subject::Agent(*agent), reason: reason.to_owned() }))?;
    }
    let mut notes = end_roles(env, changes, agents)?;
    let clients = changes.held.load_clients().map(|()| clients_that_trust(changes.held.tenant(), agents));
    notes.extend(trust_to_end(&clients));
    notes.extend(logins_to_end(changes.held.tenant(), agents));
    Ok(notes)
}

/// Returns the agents that a revocation affects, among those that enrolled.
fn agents_of(subject: &Subject, seen: &[InstanceEntry]) -> BTreeSet<PrincipalId> {
    match subject {
        Subject::Agent(id) => BTreeSet::from([*id]),
        Subject::Instance(_) | Subject::Fleet(_) => {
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

/// Returns the steps that end the credentials that these gateways saw, because other gateways still accept them.
fn logins_to_end(tenant: &PartialState, gateways: &BTreeSet<PrincipalId>) -> Vec<String> {
    let shared = gateways.iter().flat_map(|gateway| tenant.clients_of(gateway));
    let shared = shared.filter(|client| client.new.gateways.iter().any(|other| !gateways.contains(other)));
    let lines = shared.filter_map(|client| {
        let step = client.new.credentials.iter().find_map(|credential| match credential {
            Credential::Login(rule) if rule.is_for_volumes() => Some(
                "tokens and sessions; the tokens expire in ten minutes, and another --max-age then ends the sessions",
            ),
            Credential::Login(_) => Some("tokens and sessions; to end them, give it a rule with a new --audience"),
            Credential::Secret(_) => {
                Some("secret and sessions; to end them, give it a new secret, and then pass --drop-old")
            }
            Credential::AccessKey { .. } => Some("access key; to end that, rotate it"),
            Credential::Token(_) => Some("URL; to end that, give it a new one, and then pass --drop-old"),
            _ => None,
        })?;
        let path = format!("{}/{}", keyring_path(tenant, &client.new.keyring), client.new.name);
        Some(printable(&format!(
            "At the other gateways of {path}, a thief can still use its {step} (keymesh client add)."
        )))
    });
    lines.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the paths of these gateways' clients that use TLS.
fn clients_that_trust(tenant: &PartialState, gateways: &BTreeSet<PrincipalId>) -> Vec<String> {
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

fn roles_of(tenant: &PartialState, agents: &BTreeSet<PrincipalId>) -> Vec<RoleRevocation> {
    let held = tenant.grants().iter().filter(|held| agents.contains(&held.principal));
    // One role can be assigned under several names.
    let held: BTreeSet<_> = held.map(|held| (held.principal, held.role, held.scope)).collect();
    held.into_iter().map(|(principal, role, scope)| RoleRevocation { principal, role, scope }).collect()
}

/// Revokes all machines that enrolled with tickets of a launcher.
pub fn launched_by(env: &Env, launcher: &str, reason: &str) -> Result<Plan, AdminError> {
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
    notes.extend(fleet_of_launcher(launcher).map(|fleet| {
        format!("new machines can still enrol, and ended ones can return; to stop that: keymesh fleet revoke {fleet}")
    }));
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
    notes.extend(logins_to_end(changes.held.tenant(), &agents));
    let what = format!("revoke {}:", launched_words(revoked.len(), launcher));
    let machines = revoked.iter().map(RevokedMachine::describe).collect();
    let impact = [vec![what], machines, vec![impact::REVOKED.to_owned(), back], notes.clone()].concat();
    let (launcher, reason) = (launcher.to_owned(), reason.to_owned());
    let draft = Draft::of(env, changes).warn(impact);
    Ok(draft.send(NodeSelection::All, move |env, sent| {
        let is_pending = !env.has_node_flag() && !can_refuse(&sent);
        revoked_of(sent.report(), &launcher, &reason, &revoked, &notes).pending_if(is_pending)
    }))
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
        Subject::Fleet(_) => return Vec::new(),
    };
    let meant = similar.map(|id| format!(" Did you mean {id}?")).unwrap_or_default();
    vec![format!("NOTE: {what}; if it ever does, it is refused. Check the id with `keymesh instance list`.{meant}")]
}

#[cfg(test)]
pub(crate) mod tests {
    use keymesh_mesh::state::tenant::Client;
    use keymesh_wire::body::{LoginRule, NewClient, Scope, TokenRule};
    use keymesh_wire::ids::{KeyringId, MeshId, TenantId};

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::{assert_json_matches, assert_matches};
    use crate::testing::reports::sent;

    const REVOCATION: StatementId = StatementId::from_bytes([5; 32]);

    fn revoke() -> SentReport {
        sent("revoke", StatementStatus::Effective)
    }

    fn revoked(subject: &Subject, is_enrolled: bool, notes: Vec<String>) -> Revoked {
        let (subject, reason, clients) = (subject.clone(), "key copied".to_owned(), Vec::new());
        Revoked {
            sent: revoke(),
            revocation: REVOCATION,
            subject,
            reason,
            is_enrolled,
            member: None,
            notes,
            clients,
            effect: Effect::NotAsked,
            has_enough_nodes: true,
        }
    }

    /// Returns the outcome of revoking an agent.
    pub(crate) fn revoked_agent() -> ChangeOutcome {
        revoked(&Subject::Agent(PrincipalId::from_bytes([11; 32])), true, Vec::new()).outcome()
    }

    #[test]
    fn revoked_machines() {
        assert_matches("agent-revoke", &revoked_agent());
        let subject = Subject::Instance("aws:123456789012:i-0abc".into());
        let notes = notes(&subject, false, Some("aws:123456789012:i-0abd"));
        let unknown = revoked(&subject, false, notes);
        assert_matches("instance-revoke-with-notes", &unknown);
        assert_json_matches("instance-revoke", &revoked(&subject, false, Vec::new()));
        let machine = RevokedMachine {
            revocation: REVOCATION,
            subject,
            instance: "aws:123456789012:i-0abc".into(),
            zone: "aws/eu-west-1a".into(),
            image: "ami-0abc".into(),
        };
        let notes = ["deploy can still launch others".to_owned()];
        let launched =
            |notes: &[String]| revoked_of(revoke(), "deploy", "key copied", std::slice::from_ref(&machine), notes);
        assert_matches("instance-revoke-launched-by-with-notes", &launched(&notes));
        assert_json_matches("instance-revoke-launched-by", &launched(&[]));
    }

    #[test]
    fn a_machine_without_an_image_is_described_without_one() {
        let instance = "own:hall-1:db-1".to_owned();
        let subject = Subject::Instance(instance.clone());
        let (zone, image) = ("own/hall-1".into(), String::new());
        let text = RevokedMachine { revocation: REVOCATION, subject, instance, zone, image }.describe();
        assert!(text.ends_with("in own/hall-1"), "{text}");
    }

    #[test]
    fn the_clients_of_a_revoked_gateway_are_named_if_its_thief_can_still_harm_them() {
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

        // Other gateways accept the tokens that this one saw.
        let tokens = TokenRule { issuer: "prod".into(), claims: Default::default() };
        let rule = LoginRule { tokens, audience: "keys".into(), max_age: Millis::seconds(60) };
        let [mut shop, mut alone] = ["shop", "alone"].map(|name| client(name, ClientProtocol::Vault, gateway));
        shop.1.new.gateways.push(other);
        [&mut shop, &mut alone]
            .into_iter()
            .for_each(|(_, one)| one.new.credentials.push(Credential::Login(rule.clone())));
        tenant.clients.insert(keyring, [shop, alone].into());
        let steps = logins_to_end(&tenant, &BTreeSet::from([gateway]));
        assert!(
            matches!(steps.as_slice(), [only] if only.contains("/shop") && only.contains("--audience")),
            "{steps:?}"
        );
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
