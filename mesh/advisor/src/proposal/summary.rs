//! What a proposal would do, in one line.

use keymesh_mesh::evidence;
use keymesh_mesh::evidence::tdx::Exception;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{
    Body, CommitteeSpec, EditOp, EvidenceKind, Forgetting, MaskScope, Named, ProofWaiver, Revocation, Role, Scope,
    Subject, Verdict,
};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};
use keymesh_wire::printable::{count, list_words};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::{NO_REQUEST, credential};
use crate::fleets::who_can_enrol;
use crate::names::Names;
use crate::paths::{key_path, scope_path};
use crate::words::{exact, exact_span, hardware_term, holder_names, moment, required_backup, short, shorten_ids};

/// The number of steps that the summary of a change names.
const NAMED_STEPS: usize = 6;

/// Summarises what a proposal would do in one line. For the full content, see [`details`](super::details).
pub fn describe(document: &Document, id: &StatementId, names: &Names) -> String {
    let Some(body) = document.graph().get(id).and_then(|statement| statement.body()) else {
        return "a proposal that needs a newer version of keymesh".to_owned();
    };
    describe_body(body, document.tenant(), Some(document), names)
}

/// Does the same as [`describe`] for a body. Without the `document`, statements that it refers to are only named.
pub fn describe_body(body: &Body, tenant: Option<&TenantState>, document: Option<&Document>, names: &Names) -> String {
    let find = |target: &StatementId| document?.graph().get(target).and_then(CheckedStatement::body);
    let committee = |committee: &CommitteeSpec| {
        let members = list_words(&names.list(&committee.members));
        format!("{} of {} ({members}), f = {}", committee.threshold, committee.members.len(), committee.faults)
    };
    let scope = |scope: &Scope| tenant.map_or_else(|| format!("{scope:?}"), |tenant| scope_path(tenant, scope));
    let key = |key: &KeyId| tenant.map_or_else(|| key.to_string(), |tenant| key_path(tenant, key));
    let signer = if tenant.is_some() { "admin" } else { "operator" };
    match body {
        Body::AdmitNode(card) => {
            format!("admit node {} in {} at {} ({})", card.name, card.zone, exact(&card.mesh.join(",")), card.node)
        }
        Body::RemoveNode(node) => format!("remove node {}", names.name(node)),
        Body::TenantGenesis(genesis) => {
            let admins: Vec<String> = genesis.admins.iter().map(|person| person.name.clone()).collect();
            format!("create the tenant with {} as its admins", list_words(&admins))
        }
        Body::AddAdmin(person) => format!("add {signer} {} ({})", person.name, person.principal),
        Body::RemoveAdmin(who) => format!("remove {signer} {}", names.name(who)),
        Body::SuspendAdmin(who) => format!("suspend {signer} {}", names.name(who)),
        Body::LiftSuspension(who) => format!("lift the suspension of {}", names.name(who)),
        Body::PlaceNode(placed) => {
            let lessee = if placed.lessee { "may lease keyrings" } else { "leases nothing" };
            let own = if placed.own { "; own hardware" } else { "" };
            let (name, zone, provider) = (names.name(&placed.node), &placed.zone, &placed.provider);
            format!("place node {name} ({zone}, provider {provider}; {lessee}{own})")
        }
        Body::DisplaceNode(node) => format!("displace node {}", names.name(node)),
        Body::ProposeRoot(spec) => {
            let parts = spec.committees.iter().map(committee).chain(spec.hardware.iter().map(hardware_term));
            format!("create a root: {}", parts.collect::<Vec<_>>().join(" AND "))
        }
        Body::ReshareRoot(change) => {
            let (root, place) = (change.sharing.root, u32::from(change.sharing.committee) + 1);
            let by = if change.recovery.is_some() { ", with shares from recovery holders" } else { "" };
            format!("give committee {place} of root {root} new custodians: {}{by}", committee(&change.spec))
        }
        Body::RefreshShares(sharing) => {
            let place = u32::from(sharing.committee) + 1;
            format!("give the custodians in committee {place} of root {} new shares", sharing.root)
        }
        Body::AcceptProvider(provider) => {
            format!("accept that provider {} could open roots alone, and decrypt every key under them", exact(provider))
        }
        Body::UseMasks(scope) => format!("protect new keys in {} against later quantum computers", mask_scope(*scope)),
        Body::NameHolders(new) => {
            let (threshold, names) = (new.threshold, holder_names(new));
            let each = list_words(&names);
            format!("let any {threshold} of {} recovery holders ({each}) recover root {}", names.len(), new.root)
        }
        Body::PassDrill(drill) => format!("record a drill of {}", count(drill.holders.len(), "recovery holder")),
        Body::ReplaceRoot(new) => format!("replace root {} by {}, and move its keys there", new.root, new.by),
        Body::RetireRoot(new) => {
            let versions = if new.ends_versions { ", with older versions of keys" } else { "" };
            format!("let the custodians erase root {}{versions}", new.root)
        }
        Body::RetireTenant => "retire the tenant".to_owned(),
        Body::Grant(grant) => {
            format!("make {} ({}) {} in {}", grant.name, grant.principal, grant.role, scope(&grant.scope))
        }
        Body::Delegate(new) => {
            let roles: Vec<String> = new.roles.iter().map(ToString::to_string).collect();
            let end = new.until.map(|until| format!(" until {}", moment(until))).unwrap_or_default();
            let place = scope(&Scope::Namespace(new.namespace));
            format!("make {} ({}) {} in {place}{end}", new.name, new.principal, list_words(&roles))
        }
        Body::AssignRoles(new) => {
            let roles: Vec<String> = new.roles.iter().map(ToString::to_string).collect();
            let end = new.until.map(|until| format!(" until {}", moment(until))).unwrap_or_default();
            format!("make {} ({}) {} in {}{end}", new.name, new.principal, list_words(&roles), scope(&new.scope))
        }
        Body::Step(step) => describe_body(&step.body, tenant, document, names),
        Body::ProposeChange(change) => {
            let previous = |step: &&CheckedStatement| match step.signed_body() {
                Some(Body::Step(step)) => document?.graph().get(&step.follows),
                _ => None,
            };
            let chain =
                std::iter::successors(document.and_then(|document| document.graph().get(&change.follows)), previous);
            let mut steps: Vec<&Body> =
                chain.take_while(|one| one.is_step()).filter_map(CheckedStatement::body).collect();
            steps.reverse();
            of_change(&steps, |step| in_words(step, tenant, document, names))
        }
        Body::Withdraw(target) => format!("withdraw {}", short(target)),
        Body::ForgetInstances(Forgetting::Instances(instances)) => {
            let instances: Vec<String> = instances.iter().map(|instance| exact(instance)).collect();
            format!("forget the revoked instances {}", list_words(&instances))
        }
        Body::ForgetInstances(Forgetting::After(Some(after))) => {
            format!("forget instances {} after their revocation", exact_span(*after))
        }
        Body::ForgetInstances(Forgetting::After(None)) => "forget no instances automatically".to_owned(),
        Body::NameVoters(nodes) if nodes.is_empty() => "let the mesh choose its voters".to_owned(),
        Body::NameVoters(nodes) => format!("let {} vote on the mesh's blocks", list_words(&names.list(nodes))),
        Body::Restore(restore) => {
            format!(
                "continue only on the new nodes {}, after the loss of all others",
                list_words(&names.list(&restore.nodes))
            )
        }
        Body::WaiveDenials(waiver) => format!(
            "release keys without the denials that {} signed after the backup; machines that {} revoked since then get keys \
             again",
            names.name(&waiver.admin),
            names.name(&waiver.admin)
        ),
        Body::SetQuota(quota) => match quota.keys {
            Some(keys) => format!("limit {} to {keys} keys", scope(&quota.scope)),
            None => format!("remove the key limit of {}", scope(&quota.scope)),
        },
        Body::RequireBackup(Some(new)) => format!("let new keys wait for {}", required_backup(new)),
        Body::RequireBackup(None) => "declare the tenant disposable, so that new keys wait for no backup".to_owned(),
        Body::WaiveBackup(Some(until)) => format!("let new keys wait for no backup until {}", moment(*until)),
        Body::WaiveBackup(None) => "let new keys wait for the backup again".to_owned(),
        Body::SetMaxAge(limit) => match limit.age {
            Some(age) => format!("limit the age of keys in {} to {}", scope(&limit.scope), exact_span(age)),
            None => format!("remove the maximum age of keys in {}", scope(&limit.scope)),
        },
        Body::SetExpiry(expiry) => {
            let place = match expiry.key {
                Some(key) => tenant.map_or_else(|| key.to_string(), |tenant| key_path(tenant, &key)),
                None => scope(&Scope::Keyring(expiry.keyring)),
            };
            format!("let {place} expire at {}", moment(expiry.until))
        }
        Body::RevokeGrant(gone) => {
            format!("revoke the role {} in {} from {}", gone.role, scope(&gone.scope), names.name(&gone.principal))
        }
        Body::SetPolicy(policy) if policy.text.trim().is_empty() => {
            format!("remove the policy of {}", scope(&policy.scope))
        }
        Body::SetPolicy(policy) => {
            format!("set the policy of {} ({})", scope(&policy.scope), count(policy.text.lines().count(), "line"))
        }
        Body::AddClient(new) => {
            let (place, gateways) = (scope(&Scope::Keyring(new.keyring)), count(new.gateways.len(), "gateway"));
            let credentials: Vec<String> = new.credentials.iter().map(|one| shorten_ids(&credential(one))).collect();
            let with = if credentials.is_empty() { String::new() } else { format!(" ({})", credentials.join("; ")) };
            format!("let {} client {}{with} use keys of {place} through {gateways}", new.protocol, new.name)
        }
        Body::RevokeClient(gone) => {
            let machine = gone.machine.as_ref().map(|machine| format!("machine {} of ", exact(machine)));
            let place = scope(&Scope::Keyring(gone.keyring));
            format!("revoke {}client {} of {place}", machine.unwrap_or_default(), gone.name)
        }
        Body::TrustEvidence(root)
            if root.kind == EvidenceKind::TdxQuote
                && let Some(Exception { platform, until }) = Exception::from_trusted(&root.certificate) =>
        {
            format!(
                "accept TDX hosts of platform {platform} until {}, although their known flaws can expose keys",
                moment(until)
            )
        }
        Body::TrustEvidence(root) => {
            let of = evidence::describe(root.kind, &root.certificate)
                .map_or_else(|error| error.to_string(), |of| exact(&of.subject));
            format!("trust evidence of kind {} signed by {of}", root.kind)
        }
        Body::DistrustEvidence(certificate) => {
            if let Some(change) = document.and_then(|document| super::list::marked_change(document, body)) {
                return format!("note that a later file does not ask for change {}", short(&change));
            }
            let sha256 = certificate.to_string();
            format!("distrust the certificate or key with SHA-256 {}", sha256.trim_start_matches("blob_"))
        }
        Body::SetKeyState(change) => {
            let key = tenant.map_or_else(|| change.key.to_string(), |tenant| key_path(tenant, &change.key));
            format!("make key {key} {:?}{}", change.state, unless_needed(body)).to_lowercase()
        }
        Body::EndVersion(end) => {
            let key = tenant.map_or_else(|| end.key.to_string(), |tenant| key_path(tenant, &end.key));
            format!("end version {} of key {key}{}", end.version, unless_needed(body))
        }
        Body::Edit(ops) => {
            let path = |op: &EditOp| {
                let (EditOp::Put { path, .. } | EditOp::Delete { path }) = op;
                path.join("/")
            };
            let fields = ops.iter().map(path);
            format!("edit {}", fields.collect::<Vec<_>>().join(", "))
        }
        Body::Revoke(revocation) => match &revocation.subject {
            Subject::Instance(instance) => format!("revoke instance {}", exact(instance)),
            Subject::Agent(agent) => format!("revoke agent {agent}"),
            Subject::Fleet(fleet) => format!("revoke fleet {fleet}"),
        },
        Body::Halt(halt) if halt.scope == Scope::Tenant => "halt all releases".to_owned(),
        Body::Halt(halt) => format!("halt releases in {}", scope(&halt.scope)),
        Body::Resume(Scope::Tenant) => "resume all releases".to_owned(),
        Body::Resume(place) => format!("resume releases in {}", scope(place)),
        Body::DeclareLost(nodes) => format!("declare {} lost", list_words(&names.list(nodes))),
        Body::Approve(decision) => {
            let what = match decision.verdict {
                Verdict::Deny => "deny",
                Verdict::Approve if decision.request == Some(NO_REQUEST) => "withdraw the approval of",
                Verdict::Approve => "approve",
                Verdict::Other(_) => "decide about",
            };
            format!("{what} key {} for agent {}", key(&decision.key), decision.agent)
        }
        Body::SetEndorsements(number) => {
            format!("require {} for guarded changes", count(usize::from(*number), "admin"))
        }
        Body::AdoptLevel(level) => {
            format!("adopt the rules of level {level}")
        }
        Body::BeginHistory(new) => format!("accept the machine of agent {} with a new history", new.agent),
        Body::Lift(targets) => {
            let what = targets.iter().map(|target| match find(target) {
                Some(Body::Lift(_)) | None => short(target),
                Some(target) => describe_body(target, tenant, document, names),
            });
            let mut what: Vec<String> = what.collect();
            // A machine can be revoked several times.
            what.dedup();
            format!("revert: {}", what.join("; "))
        }
        Body::Endorse(target) => match document.filter(|document| document.graph().contains(target)) {
            Some(document) => format!("endorse: {}", describe(document, target, names)),
            None => format!("endorse {}", short(target)),
        },
        Body::CreateNamespace(new) => match new.parent {
            Some(parent) => format!("create namespace {}/{}", scope(&Scope::Namespace(parent)), new.name),
            None => format!("create namespace {}", new.name),
        },
        Body::SetFleet(new) => {
            let (who, keyring) = (who_can_enrol(new), scope(&Scope::Keyring(new.keyring)));
            format!("let {who} enrol in fleet {} and create keys in {keyring}", new.name)
        }
        Body::CreateKeyring(new) => {
            format!("create keyring {}/{}", scope(&Scope::Namespace(new.namespace)), new.name)
        }
        Body::OpenGeneration(new) => {
            format!("open generation {} of {}", new.generation.number, scope(&Scope::Keyring(new.keyring)))
        }
        Body::CreateKey(new) => format!("create key {}/{}", scope(&Scope::Keyring(new.keyring)), new.name),
        Body::AddVersion(new) => format!("add version {} to key {}", short(&new.version.version), key(&new.key)),
        Body::SetOwner(new) => format!("assign key {} to {}", key(&new.key), crate::words::owner(new.owner.as_ref())),
        Body::ReplaceAgents(old) => format!("let a new agent get all keys of {}", exact(&old.instance)),
        Body::LendKey(loan) if loan.until.0 == 0 => {
            format!("end the loan of key {} to {}", key(&loan.key), loan.machine)
        }
        Body::LendKey(loan) => format!("lend key {} to {} until {}", key(&loan.key), loan.machine, moment(loan.until)),
        Body::WaiveProof(waiver) => match waiver.until {
            Some(until) => format!(
                "let {} get keys without a proof of the instance until {}",
                waived(&waiver.subject),
                moment(until)
            ),
            None => format!("require a proof of the instance from {} again", waived(&waiver.subject)),
        },
        Body::SetInheritance(rule) => match rule.after {
            Some(after) => {
                format!(
                    "let members of fleet {} inherit a disk's key once its owner is silent for {}",
                    rule.fleet,
                    exact_span(after)
                )
            }
            None => format!("let only admins move the keys of fleet {}", rule.fleet),
        },
        Body::UndoDeactivations(undone) => {
            let deactivations = count(undone.statements.len(), "deactivation");
            format!("turn {deactivations} by {} into suspensions", names.with_id(&undone.author))
        }
        Body::Rename(new) | Body::SetName(new) => {
            let object = match &new.object {
                Named::Namespace(id) => scope(&Scope::Namespace(*id)),
                Named::Keyring(id) => scope(&Scope::Keyring(*id)),
                Named::Key(id) => key(id),
            };
            // The former name is not known once the change is in effect.
            match object.rsplit('/').next() == Some(&new.name) {
                true => format!("give {object} this name"),
                false => format!("rename {object} to {}", new.name),
            }
        }
        Body::MeshGenesis(genesis) => {
            let founders: Vec<String> = genesis.founders.iter().map(|person| person.name.clone()).collect();
            format!("found the mesh with {} as its operators", list_words(&founders))
        }
        Body::AttestRoot(_)
        | Body::AttestGeneration(_)
        | Body::AccuseGeneration(_)
        | Body::VoteEnrolment(_)
        | Body::VoteKey(_)
        | Body::Witness(_)
        | Body::Sharing(_)
        | Body::AccuseCustodian(_)
        | Body::Block(_)
        | Body::ReportFork(_)
        | Body::CopyHeader(_)
        | Body::MarkDisk(_)
        | Body::VoteTransfer(_)
        | Body::DeclareUnused(_)
        | Body::ReportNeed(_)
        | Body::ReportUse(_)
        | Body::ConfirmErasure(_)
        | Body::VerifyBackup(_)
        | Body::Resubmitted(_)
        | Body::CountAdditions(_)
        | Body::DealToHolders(_)
        | Body::DealForRecovery(_)
        | Body::SetSecrets(_)
        | Body::SendSetShares(_)
        | Body::ServeHardware(_)
        | Body::CopyGeneration(_)
        | Body::SetAttributes(_) => body.kind().to_owned(),
    }
}

/// Summarises a change by its first steps, beginning with the fleets that it revokes. The many certificates of a cloud would hide
/// the others, so they are only counted.
pub fn of_change(steps: &[&Body], words: impl Fn(&Body) -> String) -> String {
    let is_certificate = |step: &&Body| matches!(step, Body::TrustEvidence(root) if !matches!(root.kind, EvidenceKind::JoinToken | EvidenceKind::OidcToken));
    let (certificates, mut others): (Vec<&Body>, Vec<&Body>) = steps.iter().copied().partition(is_certificate);
    others.sort_by_key(|step| !matches!(step, Body::Revoke(_)));
    let mut clauses: Vec<String> = others.iter().take(NAMED_STEPS).map(|step| words(step)).collect();
    clauses.extend((!certificates.is_empty()).then(|| format!("trust {}", count(certificates.len(), "certificate"))));
    let more = others.len().saturating_sub(NAMED_STEPS);
    clauses.extend((more > 0).then(|| format!("take {}", count(more, "further step"))));
    match &clauses[..] {
        [] => "apply a change".to_owned(),
        [only] => only.clone(),
        [first @ .., last] => format!("{}; and {last}", first.join("; ")),
    }
}

/// Like [`describe_body`], with names instead of ids. The proposer chooses names, so show the details with it.
pub fn in_words(body: &Body, tenant: Option<&TenantState>, document: Option<&Document>, names: &Names) -> String {
    let roles = |name: &str, roles: &[Role], scope: Scope, until: Option<WallTime>| {
        let roles: Vec<String> = roles.iter().map(ToString::to_string).collect();
        let place =
            tenant.filter(|_| scope != Scope::Tenant).map(|tenant| format!(" in {}", scope_path(tenant, &scope)));
        let end = until.map(|until| format!(" until {}", moment(until)));
        format!("make {name} {}{}{}", list_words(&roles), place.unwrap_or_default(), end.unwrap_or_default())
    };
    match body {
        Body::AdmitNode(card) => format!("admit node {} in {}", card.name, card.zone),
        Body::AddAdmin(person) if tenant.is_some() => format!("make {} an admin", person.name),
        Body::AddAdmin(person) => format!("make {} an operator", person.name),
        Body::Grant(new) => roles(&new.name, &[new.role], new.scope, None),
        Body::Delegate(new) => roles(&new.name, &new.roles, Scope::Namespace(new.namespace), new.until),
        Body::AssignRoles(new) => roles(&new.name, &new.roles, new.scope, new.until),
        Body::TrustEvidence(root) if root.kind == EvidenceKind::JoinToken => {
            "accept machines without a cloud, which only a ticket names".to_owned()
        }
        other => describe_body(other, tenant, document, names),
    }
}

/// Returns the name of the person, node or place that a proposal is about.
pub fn name_in(body: &Body, tenant: Option<&TenantState>, names: &Names) -> Option<String> {
    Some(match body {
        Body::AddAdmin(person) => person.name.clone(),
        Body::Grant(new) => new.name.clone(),
        Body::Delegate(new) => new.name.clone(),
        Body::AssignRoles(new) => new.name.clone(),
        Body::SetFleet(new) => new.name.clone(),
        Body::Revoke(Revocation { subject: Subject::Fleet(name), .. }) => name.clone(),
        Body::RevokeClient(gone) => gone.name.clone(),
        Body::RevokeGrant(gone) => names.name(&gone.principal),
        Body::SetName(new) => new.name.clone(),
        Body::AdmitNode(card) => card.name.clone(),
        Body::PlaceNode(placed) => names.name(&placed.node),
        Body::RemoveAdmin(who) | Body::LiftSuspension(who) | Body::RemoveNode(who) | Body::DisplaceNode(who) => {
            names.name(who)
        }
        Body::SetPolicy(policy) if policy.scope == Scope::Tenant => tenant?.name.clone(),
        Body::SetPolicy(policy) => scope_path(tenant?, &policy.scope),
        Body::SetOwner(change) => key_path(tenant?, &change.key),
        Body::LendKey(loan) => key_path(tenant?, &loan.key),
        Body::SetInheritance(rule) => rule.fleet.clone(),
        Body::WaiveProof(ProofWaiver { subject: Subject::Fleet(name) | Subject::Instance(name), .. }) => name.clone(),
        Body::SetKeyState(change) => key_path(tenant?, &change.key),
        Body::EndVersion(end) => key_path(tenant?, &end.key),
        _ => return None,
    })
}

fn unless_needed(order: &Body) -> &'static str {
    if order.is_for_lack_of_use() { ", unless a machine needs it" } else { "" }
}

/// Describes what the replacement of these agents means for their clients, if they are gateways.
pub fn unserved_clients(tenant: &TenantState, agents: &[PrincipalId]) -> Option<String> {
    let clients = tenant.clients.values().flat_map(|all| all.values());
    let served = clients.filter(|client| agents.iter().any(|agent| client.new.gateways.contains(agent)));
    let names = Vec::from_iter(served.map(|client| client.new.name.clone()));
    (!names.is_empty()).then(|| {
        format!(
            "this gateway stops serving {} until you restart it, and repeat `keymesh client add` for each, because registrations \
             name the agent's key",
            list_words(&names)
        )
    })
}

/// Names the machines that a waiver is about.
pub fn waived(subject: &Subject) -> String {
    match subject {
        Subject::Instance(instance) => exact(instance).to_string(),
        Subject::Fleet(fleet) => format!("the members of fleet {fleet}"),
        Subject::Agent(agent) => agent.to_string(),
    }
}

/// Names the keyrings whose new keys get masks.
pub fn mask_scope(scope: MaskScope) -> String {
    match scope {
        MaskScope::Leased => "leased keyrings",
        MaskScope::All => "all keyrings",
    }
    .to_owned()
}
