//! Deletes the runs of a continuous backup that later runs have made unnecessary.
//!
//! A signature does not show what a base contains, because a node may have lost data. So pruning opens all segments and compares
//! their contents. It deletes only objects that it has read, and never audit records.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use keymesh_client::holder::HolderSecret;
use keymesh_mesh::state::Document;
use keymesh_wire::backup::segment::Series;
use keymesh_wire::body::{Body, Holder};
use keymesh_wire::ids::{BlobHash, NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::history::History;
use super::merge::{Choices, Gathered, kept_ciphertexts, most_faults};
use super::reaches::CLOCKS;
use super::segments::{Objects, Run, SegmentReader};
use super::union::Part;
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::merged::{PruneReport, RunFate, RunReport};
use crate::session::env::Env;
use crate::session::freshness::adds_version;
use crate::text::format::{count, printable};
use crate::text::names::key_path;

/// The number of objects that are deleted together, which is the limit of one request to S3.
const BATCH: usize = 1000;

/// An object in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Content {
    Statement(StatementId),
    Ciphertext(BlobHash),
}

/// Plans the pruning of one directory or bucket. With `is_dry_run`, the plan only reports.
pub fn prune(
    env: &Env,
    objects: Box<dyn Objects>,
    secrets: &[HolderSecret],
    choices: &Choices,
    is_dry_run: bool,
) -> Result<Plan<PruneReport>, AdminError> {
    let mut gathered = Gathered::default();
    gathered.add_segments(env, &SegmentReader::new(secrets, env.mesh().ok()), &*objects);
    let history = gathered.fold(env, choices)?;
    ensure_no_recovery_holder(&history, secrets)?;

    let runs = gathered.union.parts.iter().filter_map(|part| Some((part, part.run.as_ref()?)));
    let mut runs: Vec<(&Part, &Run)> = runs.filter(|(_, run)| run.id.series == Series::State).collect();
    runs.sort_by_key(|(_, run)| Reverse(run.id));
    let fates = fates(&runs, &history, env.now());
    let with_fate = || runs.iter().zip(fates.iter().copied());
    // The last segments go first, so that an interruption leaves no gap.
    let deleted =
        with_fate().filter(|(_, fate)| *fate == RunFate::Covered).flat_map(|((_, run), _)| run.objects.iter().rev());
    let deleted: Vec<String> = deleted.map(|(_, name)| name.clone()).collect();
    let kept: Vec<&Part> =
        with_fate().filter(|(_, fate)| *fate != RunFate::Covered).map(|((part, _), _)| *part).collect();
    let describe = |((part, run), fate): (&(&Part, &Run), RunFate)| RunReport {
        node: history.names.name(&run.id.node),
        started: run.id.started,
        reach: part.reach,
        objects: run.objects.len(),
        fate,
    };
    let report = PruneReport {
        source: objects.name(),
        runs: with_fate().map(describe).collect(),
        deleted: 0,
        dry_run: is_dry_run,
        destroyed_keys: destroyed_keys(&kept, &history),
        failures: gathered.failures,
        warnings: [gathered.warnings, history.warnings].concat(),
    };
    if is_dry_run || deleted.is_empty() {
        return Ok(Plan::done(report));
    }
    let impact = vec![
        format!("delete {} in {}, whose contents later runs have", count(deleted.len(), "object"), report.source),
        "No command undoes this. The later runs lack destroyed keys that these objects may have.".to_owned(),
    ];
    Ok(Draft::with(report).warn(impact).then(move |env, mut report| {
        for batch in deleted.chunks(BATCH) {
            let (gone, error) = objects.delete_all(batch);
            report.deleted += gone;
            let progress =
                format!("{}: deleted {} of {}", report.source, report.deleted, count(deleted.len(), "object"));
            if let Some(error) = error {
                return Err(AdminError::new(ErrorKind::Refused, format!("{progress}: {error}"))
                    .hint("later runs have their contents; repeat this once the credentials may delete, and no retention forbids it"));
            }
            if report.deleted < deleted.len() {
                env.progress(progress);
            }
        }
        Ok(report)
    }))
}

/// Pruning runs on a machine with access to the bucket. There, a recovery holder's key would be a step towards all keys.
fn ensure_no_recovery_holder(history: &History, secrets: &[HolderSecret]) -> Result<(), AdminError> {
    let tenants = history.documents.iter().filter_map(|folded| folded.document.tenant());
    let is_ours =
        |holder: &&Holder| secrets.iter().any(|secret| *secret.sealing().public().as_bytes() == holder.sealing);
    let mut found = tenants.filter_map(|tenant| {
        Some((tenant, tenant.recovery_sets.values().flat_map(|set| &set.holders.holders).find(is_ours)?))
    });
    match found.next() {
        Some((tenant, holder)) => Err(AdminError::usage(printable(&format!(
            "this key has to stay offline, because it belongs to {}, a recovery holder of tenant {} ({}); nothing was deleted",
            holder.name, tenant.name, tenant.tenant
        )))
        .hint("create a key for backups with `keymesh holder new`, and add its card to `[backup]` in each node.toml")),
        None => Ok(()),
    }
}

/// Decides about runs, which are ordered from the newest. Only later runs that stay can replace one, so two prunings cannot
/// delete each other's copies.
fn fates(runs: &[(&Part, &Run)], history: &History, now: WallTime) -> Vec<RunFate> {
    let documents = || history.documents.iter().map(|folded| &folded.document);
    // A tenant can name the ciphertext of another one.
    let kept: HashSet<Content> = documents().flat_map(kept_ciphertexts).map(Content::Ciphertext).collect();
    let dispensable: HashSet<Content> = documents().flat_map(may_be_erased).filter(|one| !kept.contains(one)).collect();
    let contents = |part: &Part| -> HashSet<Content> {
        let statements = part.statements.iter().filter_map(|index| history.ids[*index]).map(Content::Statement);
        let all = statements.chain(part.ciphertexts.iter().copied().map(Content::Ciphertext));
        all.filter(|content| !dispensable.contains(content)).collect()
    };
    // A node whose clock was wrong still writes to a run that does not seem to be its newest.
    let is_past = |time: WallTime| time <= now.plus(CLOCKS);
    let reaches = |node| runs.iter().filter(move |(_, run)| run.id.node == node).filter_map(|(part, _)| part.reach);
    let is_live =
        |part: &Part, node| part.reach.is_some() && part.reach == reaches(node).filter(|reach| is_past(*reach)).max();
    // A dishonest node could delete or overwrite its own copy.
    let enough = documents().filter_map(|one| one.tenant()).map(most_faults).max().unwrap_or(0).max(1) + 1;
    let is_member = |node: &NodeId| documents().filter_map(|one| one.mesh()).any(|mesh| mesh.nodes.contains_key(node));

    let mut later: BTreeMap<NodeId, HashSet<Content>> = BTreeMap::new();
    let fate = |(part, run): &(&Part, &Run)| {
        let (node, contents) = (run.id.node, contents(part));
        let is_covered = |content: &Content| {
            later.get(&node).is_some_and(|own| own.contains(content))
                || later.values().filter(|other| other.contains(content)).count() >= enough
        };
        let fate = match is_member(&node) && (!later.contains_key(&node) || is_live(part, node)) {
            true => RunFate::Newest,
            false if contents.iter().all(is_covered) => return RunFate::Covered,
            false => RunFate::Needed,
        };
        if part.reach.is_some() && is_past(run.id.started) {
            later.entry(node).or_default().extend(contents);
        }
        fate
    };
    runs.iter().map(fate).collect()
}

/// Returns the contents of a document that nodes erase or forget once no key needs them. A version that the mesh rejected is not among them, because a disk
/// may depend on it (I4). Nor is a ciphertext whose statement was not read.
fn may_be_erased(document: &Document) -> Vec<Content> {
    let statements = || document.graph().entries().iter().map(|entry| &entry.statement);
    let forgettable = document.forgettable(None);
    let names_none =
        |statement: &&CheckedStatement| statement.body().is_none_or(|body| body.ciphertexts().next().is_none());
    let forgotten = statements().filter(names_none).map(CheckedStatement::id).filter(|id| forgettable.contains_key(id));

    let bodies = statements().filter(|one| document.is_in_effect(&one.id())).filter_map(CheckedStatement::body);
    let replaceable = bodies.filter(|body| !adds_version(body)).flat_map(Body::ciphertexts);
    let destroyed =
        document.tenant().into_iter().flat_map(|tenant| tenant.destroyed()).flat_map(|(_, key)| &key.versions);
    let erased = replaceable.chain(destroyed.flat_map(|version| version.wrapped.ciphertexts()));
    forgotten.map(Content::Statement).chain(erased.map(Content::Ciphertext)).collect()
}

/// Returns the destroyed keys whose ciphertexts these parts have.
fn destroyed_keys(parts: &[&Part], history: &History) -> Vec<String> {
    let stored: HashSet<&BlobHash> = parts.iter().flat_map(|part| &part.ciphertexts).collect();
    let mut paths = Vec::new();
    for tenant in history.documents.iter().filter_map(|folded| folded.document.tenant()) {
        let keys = tenant
            .destroyed()
            .filter(|(_, key)| key.versions.iter().any(|one| stored.contains(&one.wrapped.ciphertext)));
        paths.extend(keys.map(|(id, _)| format!("{}: {}", tenant.name, key_path(tenant, id))));
    }
    paths
}
