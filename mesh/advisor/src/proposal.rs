//! The full content of a proposal and the difference from the current state, so that admins see what they endorse.
//!
//! Guarantees: everything that a proposal signs is shown, next to what it replaces. Persons and nodes are shown with
//! their full id, because the proposer chooses names. Free text passes through [`exact`], so it cannot hide anything,
//! control the terminal or look like output of this program.

mod change;
mod facts;
pub mod fate;
mod fleets;
mod lines;
pub mod list;
mod objects;
mod policy;
mod roots;
pub mod summary;

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;
use keymesh_mesh::evidence;
use keymesh_mesh::state::halts::Halt;
use keymesh_mesh::state::tenant::{Admin, GrantedRole};
use keymesh_mesh::state::{Document, MeshState, TenantState};
use keymesh_wire::body::{
    BackupRequirement, Body, Credential, Deactivations, Delegation, EvidenceRoot, Forgetting, Issuer, KeyState,
    MaskScope, Named, NewClient, NewRoles, NodeCard, Placement, Restore, Scope, Subject,
};
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::printable::{list_words, printable};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use self::fate::Fates;
pub use self::lines::{Line, Lines, Mark};
pub use self::policy::PolicyOrder;
use crate::assessment::{Case, follows_from_part};
use crate::effects::Warning;
use crate::names::Names;
use crate::paths::{key_path, scope_path};
use crate::token_rules::login_warnings;
use crate::words::{PRICE_OF_NO_BACKUP, exact, exact_span, moment, required_backup, state_word};

/// The request in a statement that withdraws a decision. No receipt has this hash, so the statement permits nothing.
pub const NO_REQUEST: BlobHash = BlobHash::from_bytes([0; 32]);

/// The content of a proposal, as text and as JSON.
#[derive(Debug, Default)]
pub struct Details {
    /// One line for each fact.
    pub lines: Lines,
    /// The same facts by name, for scripts. A fact that replaces another is an object with `before` and `after`.
    pub json: Map<String, Value>,
    /// The policies that are not compared yet: each one in force, and the proposed one.
    policies: Vec<(String, String)>,
    /// All warnings of the assessment.
    pub warnings: Vec<Warning>,
    /// The steps of a change that are not formatted yet.
    steps: Vec<change::Step>,
    /// The decisions that are not assessed yet.
    case: Option<Case>,
}

/// The details of a proposal before the comparison of policies and states, which can take long and needs no document.
#[derive(Debug)]
pub struct GatheredDetails(Details);

impl GatheredDetails {
    /// Reads everything that a proposal would change. `mesh` provides the nodes' own facts.
    pub fn of(document: &Document, id: &StatementId, mesh: Option<&MeshState>, names: &Names) -> Self {
        Self::among(&Fates::of(document), id, mesh, names)
    }

    /// Like [`GatheredDetails::of`], for one of many proposals.
    pub fn among(fates: &Fates<'_>, id: &StatementId, mesh: Option<&MeshState>, names: &Names) -> Self {
        Self::with_case(Case::of_proposal(fates, id, names), fates, id, mesh, names)
    }

    /// Like [`GatheredDetails::among`], without the effects on machines, which can take a second. This is not enough for a decision.
    pub fn for_list(fates: &Fates<'_>, id: &StatementId, mesh: Option<&MeshState>, names: &Names) -> Self {
        Self::with_case(Case::without_effects(fates, id, names), fates, id, mesh, names)
    }

    fn with_case(case: Case, fates: &Fates<'_>, id: &StatementId, mesh: Option<&MeshState>, names: &Names) -> Self {
        let (mut details, document) = (Details { case: Some(case), ..Details::default() }, fates.document);
        if let Some(outdated) = fates.fate(id).outdated() {
            details.warning("outdated", outdated, format!("no command endorses this. It {outdated}"));
        }
        match (document.graph().get(id).and_then(CheckedStatement::body), document.mesh(), document.tenant()) {
            (Some(body), Some(mesh), _) => details.of_mesh(body, mesh, names),
            (Some(body), _, Some(tenant)) => {
                let past = Past { document: Some(document), order: &PolicyOrder::of(document, id) };
                details.of_tenant(past, id, body, tenant, mesh, names);
            }
            _ => {}
        }
        Self(details)
    }

    /// Compares the policies and states at the time of the last block, and returns all details.
    pub fn finish(self) -> Details {
        self.finish_at(WallTime(0))
    }

    /// Like [`GatheredDetails::finish`], at a later time.
    pub fn finish_at(mut self, now: WallTime) -> Details {
        self.0.compare_policies();
        self.0.format_steps();
        self.0.add_assessment(now);
        self.0
    }
}

/// Returns everything that a proposal would change. `mesh` provides the nodes' own facts.
pub fn details(document: &Document, id: &StatementId, mesh: Option<&MeshState>, names: &Names) -> Details {
    GatheredDetails::of(document, id, mesh, names).finish()
}

/// Returns the effect of a change that nothing undoes, or that takes data away.
pub fn permanent_effect(change: &Body) -> Option<&'static str> {
    match change {
        Body::SetKeyState(change) => match change.state {
            KeyState::Active | KeyState::Suspended => None,
            KeyState::Deactivated | KeyState::Compromised => {
                Some("The key is not released again, unless more than half of the admins undo this.")
            }
            KeyState::Destroyed => Some("After a day, nodes erase the key, and data encrypted with it is lost."),
        },
        Body::EndVersion(_) => Some("After a day, nodes refuse the version, and data encrypted with it is lost."),
        Body::AcceptProvider(_) => Some("The provider can keep what it has read. This cannot be undone."),
        Body::DeclareLost(_) => Some(
            "The named nodes will be permanently lost: others decide without them, also if they return. This cannot be undone.",
        ),
        Body::Restore(restore) if restore.heads.is_some() => Some(
            "The tenant will continue on the named nodes only, with the rules of level 5, which earlier nodes and command lines \
             do not support. All other nodes are excluded permanently. This cannot be undone.",
        ),
        Body::Restore(_) => Some(
            "The document will continue on the named nodes only. All others are excluded permanently. This cannot be undone.",
        ),
        Body::RetireRoot(_) => {
            Some("The custodians will erase the root as soon as nothing needs it. Nothing restores it.")
        }
        Body::RetireTenant => Some(
            "The tenant will get no more keys, and its custodians will erase its roots. Operators can then remove its nodes, and \
             with them its audit records. This cannot be undone.",
        ),
        Body::UseMasks(MaskScope::Leased) => {
            Some("New generations of leased keyrings will also need secrets of the custodians. This cannot be undone.")
        }
        Body::UseMasks(MaskScope::All) => {
            Some("New keys of all keyrings will also need secrets of the custodians. This cannot be undone.")
        }
        Body::NameHolders(_) => {
            Some("Enough of the named holders together can open everything under the root. Nothing can revoke this.")
        }
        _ => None,
    }
}

/// Tells an approver how to check the recipient of a backup. A holder's keys are checked with the set that names them.
fn recipient_check(document: Option<&Document>, tenant: &TenantState, required: &BackupRequirement) -> String {
    let decisions = document.into_iter().flat_map(list::Proposal::all_decisions);
    let proposed = decisions.filter_map(|(_, body)| if let Body::NameHolders(set) = body { Some(set) } else { None });
    let named = tenant.newest_recovery_sets().map(|set| &set.holders);
    let mut holders = named.chain(proposed).flat_map(|set| &set.holders);
    match holders.find(|holder| holder.as_recipient() == Some(required.recipient)) {
        Some(holder) => format!("The recipient has the keys of the recovery holder {}.", holder.name),
        None => format!(
            "Check that `keymesh holder show CARD` prints this fingerprint for backups: {}",
            BackupRequirement::fingerprint(&required.recipient)
        ),
    }
}

/// Returns true if a tenant's overview, with the key that a proposal names, is enough to describe the proposal.
///
/// Decisions about custodians and roots are never among these, so that admins do not take them on the custodians' word.
pub(crate) fn follows_from_overview(body: &Body) -> bool {
    matches!(
        body,
        Body::AddAdmin(_)
            | Body::RemoveAdmin(_)
            | Body::SuspendAdmin(_)
            | Body::LiftSuspension(_)
            | Body::SetEndorsements(_)
            | Body::AdoptLevel(_)
            | Body::PlaceNode(_)
            | Body::Grant(_)
            | Body::Delegate(_)
            | Body::AssignRoles(_)
            | Body::RevokeGrant(_)
            | Body::SetQuota(_)
            | Body::SetMaxAge(_)
            | Body::SetPolicy(_)
            | Body::TrustEvidence(_)
            | Body::SetKeyState(_)
            | Body::Resume(_)
    )
}

/// Like [`details`], without the tenant's document. Returns `None` unless the proposal [follows from the
/// overview](follows_from_overview), and its assessment does, too.
pub fn details_in_overview(
    (proposal, order): (&CheckedStatement, &PolicyOrder),
    tenant: &TenantState,
    mesh: &MeshState,
    names: &Names,
) -> Option<Details> {
    let body = proposal.body().filter(|body| follows_from_overview(body) && follows_from_part(body, tenant))?;
    let mut details = Details { case: Some(Case::in_part(tenant, vec![body.clone()])), ..Details::default() };
    details.of_tenant(Past { document: None, order }, &proposal.id(), body, tenant, Some(mesh), names);
    Some(GatheredDetails(details).finish())
}

/// The known statements around a proposal.
#[derive(Clone, Copy)]
struct Past<'p> {
    document: Option<&'p Document>,
    order: &'p PolicyOrder,
}

impl Details {
    fn of_mesh(&mut self, body: &Body, mesh: &MeshState, names: &Names) {
        match body {
            Body::AdmitNode(card) => self.node(mesh.nodes.get(&card.node), card, mesh, names),
            Body::RemoveNode(node) => {
                self.fact("node", node);
                if let Some(card) = mesh.nodes.get(node) {
                    self.fact("zone", &card.zone);
                    self.fact("provider", &card.provider);
                    self.fact("mesh_addresses", &card.mesh);
                }
            }
            Body::NameVoters(nodes) => self.voters(&mesh.voters, nodes, names),
            Body::DeclareLost(nodes) => self.node_list(nodes, names),
            Body::Resume(_) => self.halts(mesh.halt.iter().map(|halt| ("all tenants".to_owned(), halt)), names),
            Body::Restore(restore) => self.restore(restore, names),
            body => self.of_people(body, mesh.endorsements, ("operators", &mesh.admins), names),
        }
    }

    /// Adds the details of kinds that exist in both a mesh and a tenant.
    fn of_people(
        &mut self,
        body: &Body,
        endorsements: u8,
        (label, admins): (&str, &BTreeMap<PrincipalId, Admin>),
        names: &Names,
    ) {
        let is_suspended = |who: &PrincipalId| admins.get(who).map(|admin| admin.suspended);
        let others = |who: &PrincipalId| admins.keys().filter(|admin| *admin != who).count();
        match body {
            Body::AddAdmin(person) => {
                self.fact("person", person.principal);
                self.fact("name", &person.name);
                self.namesakes(&person.name, &person.principal, names);
                self.labelled_change("admins", label, Some(admins.len()), Some(others(&person.principal) + 1));
            }
            Body::RemoveAdmin(who) => {
                self.person("person", who, names);
                self.labelled_change("admins", label, Some(admins.len()), Some(others(who)));
            }
            Body::SuspendAdmin(who) => {
                self.person("person", who, names);
                self.change("suspended", is_suspended(who), Some(true));
            }
            Body::LiftSuspension(who) => {
                self.person("person", who, names);
                self.change("suspended", is_suspended(who).or(Some(true)), Some(false));
            }
            Body::AdoptLevel(level) => self.fact("level", level),
            Body::SetEndorsements(number) => self.change("endorsements", Some(endorsements), Some(*number)),
            // The other kinds exist only in tenants.
            _ => {}
        }
    }

    fn of_tenant(
        &mut self,
        Past { document, order }: Past<'_>,
        id: &StatementId,
        body: &Body,
        tenant: &TenantState,
        mesh: Option<&MeshState>,
        names: &Names,
    ) {
        if let Some(revoked) = tenant.undone_by(body) {
            self.person("undoes_revocation_by", &revoked.by, names);
        }
        match body {
            Body::AddAdmin(_)
            | Body::RemoveAdmin(_)
            | Body::SuspendAdmin(_)
            | Body::LiftSuspension(_)
            | Body::SetEndorsements(_)
            | Body::AdoptLevel(_) => self.of_people(body, tenant.endorsements, ("admins", &tenant.admins), names),
            Body::PlaceNode(placed) => {
                let card = mesh.and_then(|mesh| mesh.nodes.get(&placed.node));
                self.placement(tenant.nodes.get(&placed.node), placed, card, names);
            }
            Body::DisplaceNode(node) => {
                self.person("node", node, names);
                if let Some(placed) = tenant.nodes.get(node) {
                    self.fact("zone", &placed.zone);
                    self.fact("provider", &placed.provider);
                }
                self.custodian_of(tenant, node);
            }
            Body::ProposeRoot(spec) => self.new_root(RootId::from(*id), spec, tenant, names),
            Body::ReshareRoot(change) => {
                if let Some(document) = document {
                    self.reshare(document, change, tenant, names);
                }
            }
            Body::AcceptProvider(provider) => self.accepted_provider(provider, tenant, names),
            Body::UseMasks(scope) => self.fact_as("keyrings", scope, summary::mask_scope(*scope)),
            Body::NameHolders(new) => self.recovery_holders(new, tenant),
            Body::ReplaceRoot(new) => self.root_replacement(new, (document, tenant), names),
            Body::RetireRoot(new) => self.root_retirement(new, tenant),
            Body::RetireTenant => {}
            Body::DeclareLost(nodes) => {
                self.node_list(nodes, names);
                if !tenant.lost.is_empty() {
                    let each: Vec<String> = tenant.lost.iter().map(|id| names.with_id(id)).collect();
                    self.fact_as("lost_already", &tenant.lost, each.join(", "));
                }
            }
            Body::Restore(restore) => self.restore(restore, names),
            Body::WaiveDenials(waiver) => {
                self.person("admin", &waiver.admin, names);
                let since = tenant.restored.as_ref().map(|restored| restored.since);
                self.fact_as("lost_denials_since", since, since.map_or_else(|| "the backup".to_owned(), moment));
            }
            Body::Grant(grant) => {
                self.fact("person", grant.principal);
                self.fact("name", &grant.name);
                self.namesakes(&grant.name, &grant.principal, names);
                self.fact("role", grant.role);
                self.scope(tenant, &grant.scope);
                self.roles_now(tenant, &grant.principal);
            }
            Body::Delegate(Delegation { principal, name, namespace, roles, until }) => {
                let (principal, name, scope) = (*principal, name.clone(), Scope::Namespace(*namespace));
                self.assignment(
                    tenant,
                    &NewRoles { principal, name, scope, roles: roles.clone(), until: *until },
                    names,
                );
            }
            Body::AssignRoles(new) => self.assignment(tenant, new, names),
            Body::ForgetInstances(Forgetting::Instances(instances)) => self.fact("instances", instances),
            Body::ForgetInstances(Forgetting::After(after)) => {
                let words = |after: Option<Millis>| after.map_or_else(|| "never".to_owned(), exact_span);
                let now = tenant.forget_after;
                let text = format!("{} -> {}", words(now), words(*after));
                self.fact_as("forget_after", json!({"before": now, "after": after}), text);
            }
            Body::RevokeGrant(gone) => {
                self.person("person", &gone.principal, names);
                self.fact("role", gone.role);
                self.scope(tenant, &gone.scope);
            }
            Body::SetQuota(quota) => {
                self.scope(tenant, &quota.scope);
                let now = tenant.quotas.get(&quota.scope).copied();
                let words = |keys: Option<u64>| keys.map_or_else(|| "any number".to_owned(), |keys| keys.to_string());
                self.fact_as(
                    "keys",
                    json!({"before": now, "after": quota.keys}),
                    format!("{} -> {}", words(now), words(quota.keys)),
                );
            }
            Body::RequireBackup(new) => {
                let (now, new) = (tenant.required_backup.as_ref(), new.as_ref());
                let words = |one: Option<&BackupRequirement>| one.map_or_else(|| "none".to_owned(), required_backup);
                self.fact_as(
                    "required_backup",
                    json!({"before": now, "after": new}),
                    format!("{} -> {}", words(now), words(new)),
                );
                self.lines.push(new.map_or_else(
                    || format!("WARNING: {PRICE_OF_NO_BACKUP}."),
                    |new| recipient_check(document, tenant, new),
                ));
            }
            Body::WaiveBackup(until) => {
                if let Some(until) = until {
                    self.fact_as("until", until, moment(*until));
                    self.lines.push(format!("WARNING: {PRICE_OF_NO_BACKUP}."));
                }
            }
            Body::SetMaxAge(limit) => {
                self.scope(tenant, &limit.scope);
                let now = tenant.max_ages.get(&limit.scope).copied();
                let words = |age: Option<Millis>| age.map_or_else(|| "any age".to_owned(), exact_span);
                let text = format!("{} -> {}", words(now), words(limit.age));
                self.fact_as("max_age", json!({"before": now, "after": limit.age}), text);
            }
            Body::SetPolicy(policy) => {
                self.scope(tenant, &policy.scope);
                self.policy(order, id, tenant, &policy.scope, &policy.text);
            }
            Body::ProposeChange(_) => {
                if let Some(document) = document {
                    self.change_with_steps(document, id, tenant, names);
                }
            }
            Body::SetFleet(new) => self.fleet(new, tenant),
            Body::AddClient(new) => self.client(new, tenant),
            Body::TrustEvidence(root) => self.evidence(root, tenant),
            Body::SetKeyState(change) => {
                self.fact_as("key", change.key, format!("{} ({})", key_path(tenant, &change.key), change.key));
                let now = tenant.keys.get(&change.key).map(|key| key.state);
                self.change("state", now.map(state_word), Some(state_word(change.state)));
                if change.is_unused {
                    self.fact_as("stops_if_needed", true, "yes".to_owned());
                }
            }
            Body::EndVersion(end) => {
                self.fact_as("key", end.key, format!("{} ({})", key_path(tenant, &end.key), end.key));
                self.fact_as("version", end.version, end.version.to_string());
                self.fact_as("stops_if_needed", end.is_unused, if end.is_unused { "yes" } else { "no" }.to_owned());
            }
            Body::SetOwner(change) => {
                self.fact_as("key", change.key, format!("{} ({})", key_path(tenant, &change.key), change.key));
                let (now, next) =
                    (tenant.keys.get(&change.key).and_then(|key| key.owner.as_deref()), change.owner.as_ref());
                let text = format!("{} -> {}", crate::words::owner(now), crate::words::owner(next));
                self.fact_as("owner", json!({"before": now, "after": next}), text);
            }
            Body::SetName(new) => {
                let (id, path) = match new.object {
                    Named::Namespace(id) => (id.to_string(), scope_path(tenant, &Scope::Namespace(id))),
                    Named::Keyring(id) => (id.to_string(), scope_path(tenant, &Scope::Keyring(id))),
                    Named::Key(id) => (id.to_string(), key_path(tenant, &id)),
                };
                self.fact_as("object", &id, format!("{path} ({id})"));
                self.fact("name", &new.name);
                self.lines
                    .push("policies, tenant files and clients that use this name then mean this object".to_owned());
            }
            Body::ReplaceAgents(old) => {
                self.fact("instance", &old.instance);
                self.fact("replaced_agents", &old.agents);
                old.successor.iter().for_each(|agent| self.fact("new_agent", agent));
                self.lines.push(match old.successor {
                    Some(_) => "the new agent gets all keys of this machine, and the present one loses them".to_owned(),
                    None => "the first machine with a new ticket for this instance gets its keys".to_owned(),
                });
                self.lines.extend(summary::unserved_clients(tenant, &old.agents));
            }
            Body::LendKey(loan) => {
                self.fact_as("key", loan.key, format!("{} ({})", key_path(tenant, &loan.key), loan.key));
                self.fact_as("borrower", &loan.machine, loan.machine.to_string());
                if loan.until.0 > 0 {
                    self.fact_as("until", loan.until, moment(loan.until));
                    self.lines.push(crate::fleets::PRICE_OF_LOANS.to_owned());
                }
            }
            Body::WaiveProof(waiver) => {
                self.fact_as("subject", &waiver.subject, summary::waived(&waiver.subject));
                if let Some(until) = waiver.until {
                    self.fact_as("until", until, moment(until));
                    self.lines.push(crate::fleets::PRICE_OF_WAIVERS.to_owned());
                }
            }
            Body::SetInheritance(rule) => {
                let words = |after: Option<Millis>| after.map_or_else(|| "never".to_owned(), exact_span);
                let now = tenant.inheritance.get(&rule.fleet).copied();
                self.fact("fleet", &rule.fleet);
                let text = format!("{} -> {}", words(now), words(rule.after));
                self.fact_as("inherit_after", json!({"before": now, "after": rule.after}), text);
                self.lines
                    .extend(rule.after.iter().flat_map(|_| crate::fleets::PRICE_OF_INHERITANCE.map(str::to_owned)));
            }
            Body::Lift(targets) | Body::UndoDeactivations(Deactivations { statements: targets, .. }) => {
                let targets: Vec<Value> =
                    targets.iter().map(|target| self.taken_back(document, target, tenant, names)).collect();
                self.json.insert("takes_back".to_owned(), targets.into());
            }
            Body::Resume(scope) => {
                self.scope(tenant, scope);
                let ended = tenant.halts.iter().filter(|(halted, _)| tenant.covers(scope, halted));
                self.halts(ended.map(|(halted, halt)| (scope_path(tenant, halted), halt)), names);
            }
            Body::BeginHistory(new) => {
                self.fact("agent", new.agent);
                let is_its = |id: &&String| tenant.enrolments.get(*id).is_some_and(|one| one.is_held_by(&new.agent));
                self.fact("instances", tenant.enrolments.keys().filter(is_its).collect::<Vec<_>>());
                self.fact_as("until", new.until, moment(new.until));
                let forks = tenant.histories.get(&new.agent).map_or(0, |history| history.forks.len());
                self.fact("alarms", forks);
            }
            // A tenant's admins never endorse these alone, or their summary says everything.
            Body::MeshGenesis(_)
            | Body::TenantGenesis(_)
            | Body::AdmitNode(_)
            | Body::RemoveNode(_)
            | Body::Endorse(_)
            | Body::Withdraw(_)
            | Body::NameVoters(_)
            | Body::VerifyBackup(_)
            | Body::Resubmitted(_)
            | Body::CountAdditions(_)
            | Body::Step(_)
            | Body::Edit(_)
            | Body::AttestRoot(_)
            | Body::CreateNamespace(_)
            | Body::CreateKeyring(_)
            | Body::OpenGeneration(_)
            | Body::AttestGeneration(_)
            | Body::AccuseGeneration(_)
            | Body::CreateKey(_)
            | Body::AddVersion(_)
            | Body::DistrustEvidence(_)
            | Body::VoteEnrolment(_)
            | Body::VoteKey(_)
            | Body::Revoke(_)
            | Body::Halt(_)
            | Body::Witness(_)
            | Body::Rename(_)
            | Body::RefreshShares(_)
            | Body::Sharing(_)
            | Body::AccuseCustodian(_)
            | Body::Approve(_)
            | Body::ReportFork(_)
            | Body::CopyHeader(_)
            | Body::MarkDisk(_)
            | Body::VoteTransfer(_)
            | Body::DeclareUnused(_)
            | Body::ReportNeed(_)
            | Body::ReportUse(_)
            | Body::SetExpiry(_)
            | Body::ConfirmErasure(_)
            | Body::DealToHolders(_)
            | Body::PassDrill(_)
            | Body::DealForRecovery(_)
            | Body::SetSecrets(_)
            | Body::SendSetShares(_)
            | Body::ServeHardware(_)
            | Body::CopyGeneration(_)
            | Body::RevokeClient(_)
            | Body::SetAttributes(_)
            | Body::Block(_) => {}
        }
    }

    fn node(&mut self, now: Option<&NodeCard>, card: &NodeCard, mesh: &MeshState, names: &Names) {
        self.fact("node", card.node);
        self.change("name", now.map(|now| &now.name), Some(&card.name));
        self.namesakes(&card.name, &card.node, names);
        self.change("zone", now.map(|now| &now.zone), Some(&card.zone));
        self.change("provider", now.map(|now| &now.provider), Some(&card.provider));
        self.change("mesh_addresses", now.map(|now| &now.mesh), Some(&card.mesh));
        self.change("client_addresses", now.map(|now| &now.door), Some(&card.door));
        self.change("sealing_key", now.map(|now| HEXLOWER.encode(&now.sealing)), Some(HEXLOWER.encode(&card.sealing)));
        let nodes = mesh.nodes.len();
        self.change("nodes", Some(nodes), Some(nodes + usize::from(now.is_none())));
    }

    fn placement(&mut self, now: Option<&Placement>, placed: &Placement, card: Option<&NodeCard>, names: &Names) {
        self.person("node", &placed.node, names);
        self.change("zone", now.map(|now| &now.zone), Some(&placed.zone));
        self.change("provider", now.map(|now| &now.provider), Some(&placed.provider));
        self.change("leases_keyrings", now.map(|now| now.lessee), Some(placed.lessee));
        if placed.own || now.is_some_and(|now| now.own) {
            self.change("own_hardware", now.map(|now| now.own), Some(placed.own));
        }
        let sealing = HEXLOWER.encode(&placed.sealing);
        self.change("sealing_key", now.map(|now| HEXLOWER.encode(&now.sealing)), Some(sealing));
        // The proposer chose these facts, whereas the mesh has them from the node itself.
        let Some(card) = card else { return };
        let facts = [("zone", &card.zone, &placed.zone), ("provider", &card.provider, &placed.provider)];
        let mut differs: Vec<&str> =
            facts.into_iter().filter(|(_, known, stated)| known != stated).map(|(what, ..)| what).collect();
        differs.extend((card.sealing != placed.sealing).then_some("sealing key"));
        if !differs.is_empty() {
            let text = format!("the mesh has another {} for this node", differs.join(" and another "));
            self.warning("differs_from_mesh", &differs, text);
        }
    }

    /// Adds new roles, next to those that the person has.
    fn assignment(&mut self, tenant: &TenantState, new: &NewRoles, names: &Names) {
        self.fact("person", new.principal);
        self.fact("name", &new.name);
        self.namesakes(&new.name, &new.principal, names);
        if let [role] = new.roles.as_slice() {
            self.fact("role", role);
            self.json.insert("roles".to_owned(), json!(new.roles));
        } else {
            self.fact("roles", &new.roles);
        }
        self.scope(tenant, &new.scope);
        self.fact_as("until", new.until, new.until.map_or_else(|| "no end".to_owned(), moment));
        self.roles_now(tenant, &new.principal);
    }

    fn voters(&mut self, now: &BTreeSet<NodeId>, named: &[NodeId], names: &Names) {
        self.lines.push(if named.is_empty() { "voters: chosen by the mesh" } else { "voters:" }.to_owned());
        let gone = now.iter().filter(|node| !named.is_empty() && !named.contains(node));
        gone.for_each(|node| self.lines.push_entry(Some(Mark::Removed), names.with_id(node)));
        for node in named {
            self.lines.push_entry((!now.contains(node)).then_some(Mark::Added), names.with_id(node));
        }
        self.json.insert("voters".to_owned(), json!({"before": now, "after": named}));
    }

    /// Adds the halts that end, each with the path of its scope.
    fn halts<'h>(&mut self, halts: impl Iterator<Item = (String, &'h Halt)>, names: &Names) {
        let halts: Vec<Value> = halts
            .map(|(scope, halt)| {
                let by = list_words(&names.list(&halt.by));
                self.lines.push(format!("ends the halt of {scope} by {by}: {}", printable(&halt.reason)));
                json!({"statement": halt.statement, "scope": scope, "by": halt.by, "reason": halt.reason})
            })
            .collect();
        self.json.insert("ends".to_owned(), halts.into());
    }

    fn restore(&mut self, restore: &Restore, names: &Names) {
        self.fact("last_block_in_backup", restore.block);
        if let Some(heads) = &restore.heads {
            self.fact("newest_statements_in_backup", heads);
        }
        self.node_list(&restore.nodes, names);
    }

    fn custodian_of(&mut self, tenant: &TenantState, node: &NodeId) {
        let roots: Vec<RootId> =
            tenant.roots.values().filter(|root| root.has_custodian(node)).map(|root| root.id).collect();
        self.fact("custodian_of", roots);
    }

    fn roles_now(&mut self, tenant: &TenantState, who: &PrincipalId) {
        let roles: Vec<&GrantedRole> = tenant.grants.iter().filter(|grant| grant.principal == *who).collect();
        let admin = tenant.admins.contains_key(who).then(|| "admin".to_owned());
        let each: Vec<String> = admin.into_iter().chain(roles.iter().map(|role| role_words(tenant, role))).collect();
        let text = if each.is_empty() { "none".to_owned() } else { each.join(", ") };
        self.fact_as("roles_now", roles, text);
    }

    /// Adds a client to register, next to the registration that it replaces.
    fn client(&mut self, new: &NewClient, tenant: &TenantState) {
        let now = tenant.client(&new.keyring, &new.name).map(|client| &client.new);
        let machine = |agent: &PrincipalId| {
            let mut machines = tenant.enrolments_of(agent).filter(|(_, enrolment)| enrolment.is_held_by(agent));
            machines.next().map_or_else(|| agent.to_string(), |(instance, _)| format!("{agent} ({})", exact(instance)))
        };
        let key = |key: &KeyId| format!("{} ({key})", key_path(tenant, key));
        self.fact("client", &new.name);
        self.scope(tenant, &Scope::Keyring(new.keyring));
        self.change("protocol", now.map(|now| now.protocol), Some(new.protocol));
        self.list("credentials", now.map(|now| &now.credentials[..]), &new.credentials, "none", credential);
        if let Some(warnings) = new.login().map(|rule| login_warnings(tenant, rule)).filter(|all| !all.is_empty()) {
            self.json.insert("warning".to_owned(), warnings.join(". Also, ").into());
        }
        self.list("gateways", now.map(|now| &now.gateways[..]), &new.gateways, "none", machine);
        self.list("keys", now.map(|now| &now.keys[..]), &new.keys, "all keys of the keyring", key);
        self.change("operations", now.map(|now| &now.operations), Some(&new.operations));
        self.change("hourly_limit", now.map(|now| now.hourly), Some(new.hourly));
        let end = |client: &NewClient| client.until.map_or_else(|| "no end".to_owned(), moment);
        self.change("until", now.map(end), Some(end(new)));
        if let Some(index) = new.index {
            self.change("attributes_key", now.and_then(|now| now.index), Some(index));
        }
    }

    fn evidence(&mut self, root: &EvidenceRoot, tenant: &TenantState) {
        self.fact("evidence", root.kind);
        let hash = Sha256::digest(&root.certificate);
        self.fact_as("sha256", HEXLOWER.encode(&hash), fingerprint(&hash));
        self.json.insert("fingerprint".to_owned(), fingerprint(&hash).into());
        let subject = |root: &[u8], kind| evidence::describe(kind, root).map(|trusted| trusted.subject);
        match evidence::describe(root.kind, &root.certificate) {
            Ok(trusted) => {
                self.fact("subject", &trusted.subject);
                let (from, until) = trusted.validity.unzip();
                let text = trusted.validity.map(|(from, until)| format!("{} to {}", moment(from), moment(until)));
                let text = text.unwrap_or_else(|| "without an end".to_owned());
                self.fact_as("valid", json!({"from": from, "until": until}), text);
                let known = tenant.evidence_roots.iter().filter(|(_, (kind, other))| {
                    *other != root.certificate && subject(other, *kind).is_ok_and(|other| other == trusted.subject)
                });
                let known: Vec<String> = known.map(|(hash, _)| fingerprint(hash.as_bytes())).collect();
                if !known.is_empty() {
                    self.fact("trusted_with_this_subject", known);
                }
            }
            Err(error) => self.fact_as("subject", Value::Null, format!("this version cannot read it: {error}")),
        }
        if let Some(issuer) = Issuer::from_trusted(root.kind, &root.certificate)
            && let Some(known) = tenant.issuer(&issuer.name).filter(|known| *known != issuer)
        {
            self.fact("replaces", known.to_string());
        }
        let of_kind = tenant.evidence_roots.values().filter(|(kind, _)| *kind == root.kind);
        let of_kind: Vec<Vec<u8>> = of_kind.map(|(_, known)| known.clone()).collect();
        self.fact("trusted_of_this_kind", of_kind.len());
        if let Some(lockout) = evidence::tdx::Lockout::of(&of_kind, &root.certificate) {
            self.json.insert("warning".to_owned(), lockout.to_string().into());
        }
    }

    fn taken_back(
        &mut self,
        document: Option<&Document>,
        target: &StatementId,
        tenant: &TenantState,
        names: &Names,
    ) -> Value {
        let Some(statement) = document.and_then(|document| document.graph().get(target)) else {
            self.lines.push(format!("reverts {target}, which is unknown here"));
            return json!({"statement": target});
        };
        let mut inner = Self::default();
        inner.fact("statement", target);
        match statement.body() {
            Some(Body::Revoke(revocation)) => {
                match &revocation.subject {
                    Subject::Instance(instance) => inner.fact("revoked_instance", instance),
                    Subject::Agent(agent) => inner.fact("revoked_agent", agent),
                    Subject::Fleet(fleet) => inner.fact("revoked_fleet", fleet),
                }
                inner.fact_as("reason", &revocation.reason, printable(&revocation.reason));
            }
            Some(Body::SetKeyState(change)) => {
                inner.fact_as("key", change.key, format!("{} ({})", key_path(tenant, &change.key), change.key));
                inner.fact("was_made", state_word(change.state));
                let now = tenant.keys.get(&change.key).map_or(KeyState::Active, |key| key.state);
                inner.fact("state_now", state_word(now));
            }
            Some(Body::EndVersion(end)) => {
                inner.fact_as("key", end.key, format!("{} ({})", key_path(tenant, &end.key), end.key));
                inner.fact_as("ended_version", end.version, end.version.to_string());
            }
            Some(Body::SetExpiry(expiry)) => {
                match &expiry.key {
                    Some(key) => inner.fact_as("key", key, format!("{} ({key})", key_path(tenant, key))),
                    None => inner.scope(tenant, &Scope::Keyring(expiry.keyring)),
                }
                inner.fact_as("expires", expiry.until, moment(expiry.until));
            }
            body => inner.fact("kind", body.map_or("unknown", Body::kind)),
        }
        inner.person("by", &statement.author(), names);
        inner.fact_as("time", statement.time(), moment(statement.time()));
        self.lines.push("reverts:".to_owned());
        self.lines.nest(inner.lines);
        Value::Object(inner.json)
    }
}

/// Formats a role with its scope, its end and, if it was delegated, its sponsor.
pub fn role_words(tenant: &TenantState, role: &GrantedRole) -> String {
    let until = role.until.map(|until| format!(" until {}", moment(until))).unwrap_or_default();
    let sponsor = role.sponsor.map(|sponsor| Names::default().with_tenant(tenant).with_id(&sponsor));
    let sponsor = sponsor.map(|sponsor| format!(" sponsored by {sponsor}")).unwrap_or_default();
    format!("{} in {}{until}{sponsor}", role.role, scope_path(tenant, &role.scope))
}

/// Describes what a client proves its identity with.
fn credential(credential: &Credential) -> String {
    match credential {
        Credential::Certificate { key, until } => format!("certificate with key {key} until {}", moment(*until)),
        Credential::Secret(key) => format!("secret with key {key}"),
        Credential::AccessKey { id, secret } => format!("access key {} with its secret in {secret}", exact(id)),
        Credential::Login(login) => login.to_string(),
        Credential::Token(hash) => format!("URL token with hash {hash}"),
    }
}

/// Formats a SHA-256 like `openssl x509 -fingerprint -sha256`.
fn fingerprint(hash: &[u8]) -> String {
    hash.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

#[cfg(test)]
mod tests;
