//! Lets the admins of a tenant or mesh adopt the rules of this version.
//!
//! Other rules can change which ciphertext counts, and which machines get keys. So this needs a decision of the admins.

mod settings;
mod sharing;

use std::collections::BTreeSet;
use std::time::Duration;

use keymesh_advisor::conditions::rules::older_level;
use keymesh_advisor::policy::sharing::Sharing;
use keymesh_advisor::situation::{Goal, Operation, Situation};
use keymesh_mesh::agreement::Committee;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::Enrolment;
use keymesh_wire::body::{Body, CommitteeSpec, EvidenceKind, keyring_id};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::printable::shell_word;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::{BASE_LEVEL, LEVEL, Level};
use serde::Serialize;

pub use self::sharing::SharedKeys;
use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport, StatementStatus};
use crate::session::change_set::{BaseState as _, ChangeSet, name_of};
use crate::session::clock;
use crate::session::connect::{FetchedDocument, NodeSelection};
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::node_levels::node_levels;
use crate::text::format::list_words;
use crate::text::names::{Names, key_path, keyring_path};
use crate::warning::WarningKind;

/// Time that the command waits until the nodes apply the rules. Before a first block, they wait ten seconds for a node that is down.
const RAISE_TIMEOUT: Duration = Duration::from_secs(25);

/// Adopts the rules of this version for a tenant, unless a machine would lose a key, or no backup is named.
pub fn tenant(env: &Env, named: Option<&str>) -> Result<Plan, AdminError> {
    tenant_with(env, named, Choices::default())
}

/// The admins' choices about what a rise to level 7 changes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Choices {
    pub shared: SharedKeys,
    /// True if keys are to wait for no backup, unless the tenant already requires one.
    pub is_disposable: bool,
}

/// Like [`tenant`], with choices.
pub fn tenant_with(env: &Env, named: Option<&str>, choices: Choices) -> Result<Plan, AdminError> {
    let changes = ChangeSet::on_named_tenant(env, named)?;
    let names = principal_names(env, changes.held.tenant());
    upgrade(env, changes, &names, &BTreeSet::new(), choices)
}

/// Adopts the rules of this version for a tenant whose present ones would lose keys with the `lost` nodes. Until these are
/// declared lost, the voters may be too few to confirm it.
pub(crate) fn before_loss(env: &Env, changes: ChangeSet, lost: &BTreeSet<NodeId>) -> Result<Plan, AdminError> {
    let names = principal_names(env, changes.held.tenant());
    env.warn(WarningKind::LossOfKeys, format_args!(
        "under the present rules of {}, the loss of these nodes undoes earlier decisions, so that keys do not open. \
         It needs the rules of this version first",
        name_of(&changes.held.document)
    ));
    let plan = upgrade(env, changes, &names, lost, Choices::default())?;
    Ok(plan.map(|outcome| outcome.line("Run the same command again once more than half of the admins have agreed")))
}

/// Adopts the rules of this version for the mesh.
pub fn mesh(env: &Env) -> Result<Plan, AdminError> {
    let changes = ChangeSet::on_mesh(env)?;
    let names = Names::of_mesh(changes.held.mesh());
    upgrade(env, changes, &names, &BTreeSet::new(), Choices::default())
}

/// What the command adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct Upgraded {
    /// The level whose rules apply now.
    level: Level,
}

/// Adopts the rules. Nodes that are down do not prevent it, because a damaged document has to rise, too.
fn upgrade(
    env: &Env,
    mut changes: ChangeSet,
    names: &Names,
    lost: &BTreeSet<NodeId>,
    Choices { shared, is_disposable }: Choices,
) -> Result<Plan, AdminError> {
    let (document, name) = (&changes.held.document, name_of(&changes.held.document));
    let level = document.blocks().level();
    if level >= LEVEL {
        let text = format!("{name} already uses the rules of this version");
        return Ok(Plan::done(ChangeOutcome::with_own_status(SentReport::default(), text).facts(Upgraded { level })));
    }
    // The rise to the base level has no conditions, because repairs and restores need it.
    let target = if level < BASE_LEVEL && document.tenant().is_some() { BASE_LEVEL } else { LEVEL };
    let (nodes, levels) = (&document.state().serving_nodes() - lost, node_levels(env));
    let older = names.sorted(nodes.iter().filter(|node| levels.get(node).is_some_and(|known| *known < target)));
    if !older.is_empty() {
        let what = format!("{name} cannot rise while these nodes run an earlier version: {}", list_words(&older));
        return Err(
            AdminError::usage(what).hint("upgrade them to this version; those before 0.5.0 first need that one")
        );
    }
    if document.authority().adopted_level() >= target {
        let names = names.clone();
        return Ok(Draft::with(changes.held).then(move |env, held| Ok(await_rise(env, held, target, &names))));
    }
    let sharing = document.tenant().map(|tenant| Sharing::of(tenant, clock::best(env))).unwrap_or_default();
    let mut effects = effects_up_to(target, document, names);
    let (mut is_premature, mut settings) = (false, Vec::new());
    match document.tenant() {
        Some(tenant) if target == LEVEL => {
            shared.check(tenant, &sharing)?;
            settings = settings::needed(tenant, is_disposable)?;
            effects.extend(shared.effects(tenant, &sharing).into_iter().chain(settings.iter().map(settings::effect)));
            is_premature = usize::from(tenant.endorsements).min(tenant.admins.len()) > tenant.admins.len() / 2 + 1;
        }
        Some(_) => effects.push(format!(
            "This raises it to level {target}, at which it can be administered; for level {LEVEL}, repeat `keymesh tenant upgrade`"
        )),
        None => {}
    }
    let impact = [vec![format!("{name} gets the rules of this version.")], effects.clone()].concat();
    let marks = if shared == SharedKeys::Keep && target == LEVEL { sharing.marked } else { Vec::new() };
    marks.iter().try_for_each(|new| changes.add(env, &Body::SetPolicy(new.clone())).map(drop))?;
    settings.iter().try_for_each(|setting| changes.add(env, setting).map(drop))?;
    // The rise would need fewer admins than these decisions, and must not overtake them.
    if is_premature && (!marks.is_empty() || settings.contains(&Body::RequireBackup(None))) {
        return Ok(Draft::of(env, changes).warn(effects).send(NodeSelection::All, |_, sent| {
            sent.outcome(
                "the marks of permits and the settings come first; repeat this command once they are in effect",
            )
        }));
    }
    changes.add(env, &Body::AdoptLevel(target))?;
    let (names, follows_loss) = (names.clone(), !lost.is_empty());
    Ok(Draft::of(env, changes).warn(impact).then(move |env, changes| {
        let mut sent = match changes.held.document.mesh().is_some() {
            true => changes.send_everything(env)?,
            false => changes.send(env, NodeSelection::All)?,
        };
        let is_agreed = sent.statements.iter().all(|one| one.status.missing_endorsements() == 0);
        let waits = sent.is_effective() || is_agreed && !follows_loss;
        let level = if waits { raised_level(env, &mut sent.held, target) } else { level };
        let outcome = if level >= target {
            sent.statements.iter_mut().for_each(|one| one.status = StatementStatus::Effective);
            sent.outcome(has_risen(&name, level))
        } else if waits {
            sent.statements.iter_mut().for_each(|one| one.status = StatementStatus::Agreed);
            let [text, way_forward] = not_raised(env, &sent.held.document, &names);
            ChangeOutcome::with_own_status(sent.report(), text).notes([way_forward]).bad_if(true)
        } else {
            sent.outcome(format!("proposed the rules of level {target} for {name}, which is at level {level}"))
        };
        Ok(outcome.notes(effects).facts(Upgraded { level }))
    }))
}

fn has_risen(name: &str, level: Level) -> String {
    match level >= LEVEL {
        true => format!("{name} uses the rules of this version now"),
        false => format!("{name} uses the rules of level {level} now; for level {LEVEL}, repeat this command"),
    }
}

/// Reports a rise on which the admins have already agreed, so that a repeated command proposes no second one.
fn await_rise(env: &Env, mut held: FetchedDocument, target: Level, names: &Names) -> ChangeOutcome {
    let level = raised_level(env, &mut held, target);
    let outcome = if level >= target {
        let text = has_risen(&name_of(&held.document), level);
        ChangeOutcome::with_own_status(SentReport::default(), text)
    } else {
        let [text, way_forward] = not_raised(env, &held.document, names);
        ChangeOutcome::with_own_status(SentReport::default(), text).notes([way_forward]).bad_if(true)
    };
    outcome.facts(Upgraded { level })
}

/// Returns the level to which endorsing this proposal raises a document from an earlier version. A new mesh adopts its rules in the
/// same way, but gets them only with its first nodes.
pub(crate) fn rise_of(document: &Document, proposal: &StatementId) -> Option<Level> {
    let Body::AdoptLevel(target) = document.graph().get(proposal).and_then(CheckedStatement::body)? else {
        return None;
    };
    let is_old = document.tenant().is_some() && document.blocks().level() < *target || older_level(document).is_some();
    is_old.then_some(*target)
}

/// Returns the consequences of endorsing a rise. Also endorses the marks and settings that were proposed with it, because they are one decision.
pub(crate) fn endorse_with_marks(
    env: &Env,
    changes: &mut ChangeSet,
    target: Level,
    names: &Names,
) -> Result<Vec<String>, AdminError> {
    let document = &changes.held.document;
    let mut effects = effects_up_to(target, document, names);
    let Some(tenant) = document.tenant().filter(|_| target >= Rule::OWNED_KEYS_ARE_RESERVED.level()) else {
        return Ok(effects);
    };
    let sharing = Sharing::of(tenant, clock::best(env));
    let marks = sharing::proposed_marks(document, &sharing, &changes.signer.principal());
    let shared = if marks.len() < sharing.marked.len() { SharedKeys::Stop } else { SharedKeys::Keep };
    effects.extend(shared.effects(tenant, &sharing));
    let settings = settings::proposed(document, tenant, &changes.signer.principal());
    effects.extend(settings.iter().map(|(_, setting)| settings::effect(setting)));
    let lacking = marks.into_iter().filter(|(_, is_endorsed)| !is_endorsed).map(|(mark, _)| mark);
    lacking
        .chain(settings.into_iter().map(|(id, _)| id))
        .try_for_each(|mark| changes.add(env, &Body::Endorse(mark)).map(drop))
        .map(|()| effects)
}

/// Says that a rise was agreed in vain, and what to do.
pub(crate) fn not_raised(env: &Env, document: &Document, names: &Names) -> [String; 2] {
    let (name, level) = (name_of(document), document.blocks().level());
    let text = format!("{name} is still at level {level}: enough admins agreed, but its voters have not raised it");
    [text, way_forward(env, document, names)]
}

/// Says why the voters have not raised a document, and what to do. It then rises without a further decision.
fn way_forward(env: &Env, document: &Document, names: &Names) -> String {
    let (levels, lost) = (node_levels(env), document.blocks().lost());
    let is_running = |node: &NodeId| levels.contains_key(node) && !lost.contains(node);
    let is_stuck = |voters: &CommitteeSpec| {
        let committee = Committee::new(voters.members.clone(), voters.faults.into(), voters.threshold.into(), lost);
        !committee.agrees(&voters.members.iter().copied().filter(is_running).collect())
    };
    let Some(voters) = document.voters().into_iter().find(is_stuck) else {
        return "Enough voters answer. Those that run 0.5.0 wait for all other nodes, and for `final_after_ms` in node.toml, so \
                upgrade them. `keymesh status` shows other problems, and whether the level has risen"
            .to_owned();
    };
    if let Some(tenant) = document.tenant().filter(|_| voters.threshold > 0)
        && let situation = Situation::of_document(tenant, names, |member| !is_running(&member.node))
        && let Some(next) = situation.next(Goal::Repair(Operation::RightsChange))
    {
        let next = next.words(&format!(" --tenant {}", shell_word(&tenant.name)));
        return format!("Too few voters answer, and the level rises automatically once enough do; {next}");
    }
    let silent = names.sorted(voters.members.iter().filter(|node| !is_running(node) && !lost.contains(node)));
    let start = format!("Too few voters answer. Start {}; the level then rises by itself", list_words(&silent));
    if document.tenant().is_some() || !document.blocks().has(Rule::MESH_DECLARES_LOST) {
        return start;
    }
    format!(
        "{start}. After a permanent loss, more than half of the operators run: keymesh mesh lost {}",
        silent.join(" ")
    )
}

/// Returns the consequences of the upgrade that a restore includes.
pub fn effects(document: &Document, names: &Names) -> Vec<String> {
    effects_up_to(Rule::RESTORES_RETURN_TO_THE_BACKUP.level(), document, names)
}

/// Returns the consequences of a rise to this level.
fn effects_up_to(new: Level, document: &Document, names: &Names) -> Vec<String> {
    let rule = Rule::NEW_AGENTS_NEED_ENDORSEMENTS;
    let is_guarded =
        document.tenant().is_some_and(|tenant| tenant.endorsements > 1 && !tenant.has(rule) && new >= rule.level());
    let guarded = "Renaming, and a new agent for a machine that had one, then need endorsements";
    is_guarded
        .then(|| guarded.to_owned())
        .into_iter()
        .chain(ending_roles(document, names))
        .chain(snp_machines(document))
        .chain(created_twice(document))
        .chain(fleets(new, document))
        .collect()
}

/// Names the fleets whose members begin to prove their instances.
fn fleets(new: Level, document: &Document) -> Option<String> {
    let rule = Rule::MEMBERS_PROVE_INSTANCES;
    let tenant =
        document.tenant().filter(|tenant| !tenant.has(rule) && new >= rule.level() && !tenant.fleets.is_empty())?;
    Some(format!(
        "New members of {} then get keys only with the agent of this version, so update their images first. Present members keep \
         working, and prove their instances once they have that agent; update their gateways before it",
        list_words(&Vec::from_iter(tenant.fleets.keys().map(|name| format!("fleet {name}"))))
    ))
}

/// Names the keyrings and keys for which another statement with the same id can count after the upgrade.
fn created_twice(document: &Document) -> Option<String> {
    let tenant = document.tenant().filter(|tenant| !tenant.has(Rule::FINAL_CREATIONS_STAY))?;
    let mut seen = BTreeSet::new();
    let keyrings = document.graph().entries().iter().filter_map(|entry| {
        let Body::CreateKeyring(new) = entry.statement.body()? else { return None };
        let id = keyring_id(&document.id(), &entry.statement.author(), &new.nonce);
        (!seen.insert(id) && tenant.keyrings.contains_key(&id)).then(|| keyring_path(tenant, &id))
    });
    let paths: BTreeSet<String> = keyrings.chain(tenant.contested_keys().map(|id| key_path(tenant, id))).collect();
    (!paths.is_empty()).then(|| {
        format!(
            "These keyrings or keys, or their versions, were created twice with one id: {}. After the upgrade, the one that became \
             final first counts, so data that needs the other no longer opens. Read \"Raise old tenants\" in upgrading.md first",
            list_words(&Vec::from_iter(paths))
        )
    })
}

/// Names the machines whose reports of SEV-SNP get further checks. The tenant does not store their reports.
fn snp_machines(document: &Document) -> Option<String> {
    let tenant = document.tenant().filter(|tenant| !tenant.has(Rule::SNP_PLATFORMS_ARE_CHECKED))?;
    let is_affected = |(instance, enrolment): &(&String, &std::sync::Arc<Enrolment>)| {
        enrolment.claims.iter().any(|claim| {
            claim.facts.confidential_kind() == Some(EvidenceKind::SnpReport)
                && enrolment.is_held_by(&claim.agent)
                && tenant.denial_of(&claim.agent, instance).is_none()
        })
    };
    let machines: Vec<String> =
        tenant.enrolments.iter().filter(is_affected).map(|(instance, _)| instance.clone()).collect();
    (!machines.is_empty()).then(|| {
        format!(
            "These machines with SEV-SNP lose their keys unless --amd-firmware covers their very model, also with the firmware at \
             their launch, and their host has checked its memory for aliases: {}. Try each type in an upgraded tenant first",
            list_words(&machines)
        )
    })
}

/// Names the removed and suspended admins who still have roles, which end with the upgrade.
fn ending_roles(document: &Document, names: &Names) -> Option<String> {
    let authority = document.authority();
    let holders: BTreeSet<PrincipalId> = authority.roles_of_denied_admins().iter().map(|given| given.who).collect();
    (!holders.is_empty()).then(|| {
        format!(
            "Removed or suspended admins lose their roles: {}. Where they are still needed, run `keymesh role grant` again",
            list_words(&names.sorted(&holders))
        )
    })
}

/// Waits until the nodes have raised the document, and returns its level.
pub(crate) fn raised_level(env: &Env, held: &mut FetchedDocument, target: Level) -> Level {
    let until = env.platform.instant() + RAISE_TIMEOUT;
    while held.document.blocks().level() < target && env.platform.instant() < until {
        env.platform.sleep(Duration::from_millis(200));
        if held.reread(env).is_err() {
            break;
        }
    }
    held.document.blocks().level()
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{DocumentBuilder, NODES, revoke, vote, who};
    use keymesh_wire::body::{BlockMessage, FurtherFacts};

    use super::*;
    use crate::fleet::test_fleet::agree;

    /// Raises the tenant to a level, and returns the effects of a further upgrade.
    fn effects_at(builder: &mut DocumentBuilder, number: u32, level: Level) -> String {
        builder.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(level));
        agree(builder, number, BlockMessage::Raise { ballot: 0, level });
        effects_of(builder)
    }

    fn effects_of(builder: &DocumentBuilder) -> String {
        let mut document = Document::begin(builder.statements()[0].clone()).expect("a genesis");
        document.trust_first_block_of(vec![who(NODES[0])]);
        builder.statements()[1..].iter().for_each(|statement| _ = document.insert(statement.clone()));
        document.refold();
        effects(&document, &Names::default()).join("\n")
    }

    #[test]
    fn an_upgrade_names_what_was_created_twice() {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
        builder.root(&["ann", "bob"], 3, 1);
        agree(&mut builder, 1, BlockMessage::Propose { ballot: 0, block: None, prepared: None });
        let namespace = builder.namespace("ann", None, "lab");
        let [disks, _] = ["disks", "backups"].map(|name| builder.keyring("ann", namespace, name));
        for name in ["db", "web"] {
            builder.key("ann", disks, name);
        }
        assert!(!effects_at(&mut builder, 2, Level(4)).contains("twice"));
        builder.key("ann", disks, "db");
        builder.keyring("ann", namespace, "backups");
        let text = effects_of(&builder);
        assert!(text.contains("lab/disks/db") && text.contains("lab/backups") && !text.contains("web"), "{text}");
        assert!(!effects_at(&mut builder, 3, Level(5)).contains("twice"));
    }

    #[test]
    fn an_upgrade_names_the_machines_with_sev_snp() {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
        builder.root(&["ann", "bob"], 3, 1);
        agree(&mut builder, 1, BlockMessage::Propose { ballot: 0, block: None, prepared: None });
        assert!(!effects_at(&mut builder, 2, Level(4)).contains("SEV-SNP"));
        let (snp, tdx) = (EvidenceKind::SnpReport, EvidenceKind::TdxQuote);
        for (instance, kind) in [("i-amd", snp), ("i-revoked", snp), ("i-intel", tdx)] {
            let Body::VoteEnrolment(mut ballot) = vote(instance, instance) else { panic!("another statement") };
            let attested_by = vec![EvidenceKind::AwsInstanceIdentity, kind];
            ballot.facts.further = Some(FurtherFacts { attested_by, ..FurtherFacts::default() });
            for node in NODES {
                builder.sign(node, &Body::VoteEnrolment(ballot.clone()));
            }
        }
        builder.sign("ann", &revoke("i-revoked"));
        let text = effects_of(&builder);
        assert!(text.contains("i-amd") && !text.contains("i-revoked") && !text.contains("i-intel"), "{text}");
        assert!(!effects_at(&mut builder, 3, Level(5)).contains("SEV-SNP"));
    }
}
