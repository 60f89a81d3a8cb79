//! Roots that others replaced: what still needs them, and who could read keys in the meantime.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{GenerationState, Keyring, Root, RootState};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::old_versions::{MAX_NAMED, OldVersions, WantedVersion, are_all_ending, old_versions};
use crate::text::Render;
use crate::text::format::{count, joined, list_words};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::time::moment;
use crate::text::view::View;
use crate::text::words::holder_names;

/// The admins' decisions about a root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct RootDecisions {
    /// The root that replaced it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<RootId>,
    /// True if its custodians erase their shares as soon as no key needs them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// True if the custodians that are not declared lost are too few to open it.
    #[serde(skip)]
    pub has_lost_custodians: bool,
}

impl RootDecisions {
    pub fn of(tenant: &TenantState, root: &Root) -> Self {
        let has_lost_custodians =
            matches!(tenant.root_state(root, |_| false), RootState::Lost | RootState::Recoverable);
        Self { replaced_by: root.replaced_by, retired: root.retired, has_lost_custodians }
    }

    /// Describes the state of a replaced or retired root. `live` is true while it can be opened.
    pub fn describe(&self, live: bool) -> Option<String> {
        let end = if live { "retired; its custodians erase it once nothing needs it" } else { "erased" };
        let parts =
            [self.replaced_by.map(|by| format!("replaced by {}", short(&by))), self.retired.then(|| end.into())];
        parts.into_iter().flatten().reduce(|first, second| format!("{first} and {second}"))
    }

    /// Describes the state of any root: `live` or `otherwise`, unless it is replaced or has lost its custodians.
    pub fn state(&self, live: bool, otherwise: &str) -> String {
        let made =
            if self.has_lost_custodians { "CLOSED, unless custodians return that are declared lost" } else { "live" };
        self.describe(live).unwrap_or_else(|| if live { made } else { otherwise }.to_owned())
    }
}

/// The result of `keymesh root replace --status`.
#[derive(Debug, Serialize)]
pub struct ReplacedRoots {
    pub replaced_roots: Vec<ReplacedRoot>,
}

/// A replaced root, with what is left to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReplacedRoot {
    pub root: RootId,
    pub replaced_by: RootId,
    pub progress: Progress,
    /// Generations of leased keyrings that lessees have not copied to the new root yet.
    pub generations_to_copy: usize,
    /// Keys that need a new version, because anyone who opened the old root may know them.
    pub keys_to_rotate: usize,
    /// The number of these in quorum keyrings. They need the old root until they are rotated.
    pub quorum_keys_to_rotate: usize,
    /// Older versions in quorum keyrings, which can be opened only with the old root.
    pub older_versions: usize,
    /// The keys that have them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub older_versions_of: Vec<OldVersions>,
    /// True if the admins gave them up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ends_older_versions: bool,
    /// Nodes that could read the old generations and have not checked the copies yet. Custodians keep their shares until then.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies_unchecked_by: Vec<String>,
    /// The custodians of a retired root that still have shares.
    pub shares_left_at: Vec<String>,
    /// The time after which they erase them, if nothing needs the root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erase_after: Option<WallTime>,
    /// True if the old root had recovery holders and the new one has none.
    pub lacks_recovery_holders: bool,
    /// True if only its recovery holders could open some leased keys after a disaster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_needed_for_recovery: bool,
    /// This root or the one that its keys would move to, if nothing can open it any more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_root: Option<RootId>,
    /// The fleets whose earlier join files can pin the old root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fleets: Vec<String>,
    pub readers: Readers,
}

/// The progress of a root's replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Progress {
    /// The new root is not live yet.
    WaitsForRoot,
    /// Something still needs the old root.
    Moving,
    /// Nothing needs the old root.
    Moved,
    /// It is retired, and its custodians erase their shares after a day.
    Erasing,
    /// Too few shares are left to open anything.
    Erased,
}

/// The parties that could read keys under a root.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Readers {
    /// The custodians of all epochs. Enough of them together could open everything.
    pub custodians: Vec<String>,
    /// The hardware terms, whose keys they needed for that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hardware_terms: Vec<String>,
    /// The recovery holders, whose shares nothing can revoke. Enough of them together could open everything.
    pub recovery_holders: Vec<String>,
    /// Nodes that could read whole keyrings alone.
    pub lessees: Vec<String>,
    /// People who could read whole keyrings alone, because they created a generation.
    pub creators: Vec<String>,
}

/// Returns the replaced roots of a tenant.
pub fn replaced_roots(tenant: &TenantState, names: &Names) -> Vec<ReplacedRoot> {
    let mut exposed: BTreeMap<RootId, usize> = BTreeMap::new();
    for key in tenant.exposed_keys() {
        if let Some(root) = tenant.due(key, |_| true).and_then(|due| due.replaced_root) {
            *exposed.entry(root).or_default() += 1;
        }
    }
    let report = |root: &Root| {
        let exposed = exposed.get(&root.id).copied().unwrap_or(0);
        Some(ReplacedRoot::of(tenant, root, root.replaced_by?, exposed, names))
    };
    tenant.roots.values().filter_map(report).collect()
}

impl ReplacedRoot {
    fn of(tenant: &TenantState, root: &Root, replaced_by: RootId, exposed: usize, names: &Names) -> Self {
        let usage = tenant.usage_of(&root.id);
        let is_made = tenant.roots.get(&replaced_by).is_some_and(Root::is_made);
        let is_needed_for_recovery = !tenant.roots_backed_up_by(root).is_empty();
        let progress = match (root.retired, usage.is_over(tenant.ends_all_versions(root)) && !is_needed_for_recovery) {
            _ if !is_made => Progress::WaitsForRoot,
            (true, _) if !root.live => Progress::Erased,
            (true, true) => Progress::Erasing,
            (false, true) => Progress::Moved,
            (_, false) => Progress::Moving,
        };
        let with_shares = root.committees.iter().filter(|_| root.retired).flat_map(|committee| {
            committee.spec.members.iter().filter(move |member| !committee.erased.contains(*member))
        });
        let with_shares: BTreeSet<NodeId> = with_shares.copied().collect();
        let unchecked_by = if root.live { tenant.missing_checks(&root.id) } else { BTreeSet::new() };
        let was_protected = |keyring: &Keyring| {
            let roots = std::iter::successors(keyring.first_root.or(Some(keyring.root)), |id| {
                tenant.roots.get(id)?.replaced_by
            });
            roots.take(tenant.roots.len()).any(|id| id == root.id)
        };
        let fleets = tenant
            .fleets
            .iter()
            .filter(|(_, fleet)| tenant.keyrings.get(&fleet.definition.keyring).is_some_and(was_protected));
        let (next, is_lost) =
            (tenant.roots.get(&replaced_by), |root: &Root| tenant.root_state(root, |_| false) == RootState::Lost);
        let older_versions_of = if root.live { old_versions(tenant, &root.id) } else { Vec::new() };
        let has_holders = |root: RootId| tenant.recovery_sets.values().any(|set| set.holders.root == root);
        Self {
            root: root.id,
            replaced_by,
            progress,
            generations_to_copy: usage.generations,
            keys_to_rotate: exposed,
            quorum_keys_to_rotate: usage.keys,
            older_versions: usage.old_versions,
            ends_older_versions: tenant.ends_all_versions(root) || are_all_ending(&older_versions_of),
            older_versions_of,
            copies_unchecked_by: names.sorted(&unchecked_by),
            shares_left_at: names.sorted(&with_shares),
            erase_after: root.erase_after.filter(|_| progress != Progress::Erased),
            lacks_recovery_holders: has_holders(root.id) && !has_holders(replaced_by) && !next.is_some_and(is_lost),
            is_needed_for_recovery,
            lost_root: [Some(root), next.filter(|next| next.replaced_by.is_none())]
                .into_iter()
                .flatten()
                .find(|one| is_lost(one))
                .map(|lost| lost.id),
            fleets: fleets
                .map(|(name, _)| name.clone())
                .filter(|name| tenant.denial_of_fleet(name).is_none())
                .collect(),
            readers: Readers::of(tenant, root, names),
        }
    }

    /// Returns what an admin has to do, or what the replacement waits for.
    pub(crate) fn next_steps(&self) -> Vec<String> {
        let (old, new) = (short(&self.root), short(&self.replaced_by));
        if self.lost_root == Some(self.replaced_by) {
            return vec![format!("no key can move, because {new} is lost; see `keymesh status`")];
        }
        let mut steps = Vec::new();
        if self.progress == Progress::WaitsForRoot {
            steps.push(format!("its keys move once {new} is live: keymesh root status"));
        }
        steps.extend(self.fleets.iter().filter(|_| self.progress != Progress::Erased).map(|fleet| {
            format!("machines of fleet {fleet} create no keys with a file from before {new} was live: keymesh fleet file {fleet}")
        }));
        if self.lost_root.is_some() {
            steps.push(format!("{old} is lost, so the versions that only it protects never open again"));
        } else if self.generations_to_copy > 0 {
            let copies = count(self.generations_to_copy, "generation");
            steps
                .push(format!("lessees still have to copy {copies}, which happens automatically except during a halt"));
        }
        if !self.copies_unchecked_by.is_empty() {
            let nodes = list_words(&self.copies_unchecked_by);
            steps.push(format!(
                "custodians keep their shares of {old} until these nodes have checked the copies, which happens automatically: \
                 {nodes}. If one of them is gone for good: keymesh tenant displace NODE"
            ));
        }
        if self.keys_to_rotate > 0 {
            let keys = count(self.keys_to_rotate, "key");
            steps.push(format!(
                "anyone who opened {old} may know {keys}: keymesh key rotate --due, and then keymesh-agent volume rotate, \
                 with --root-public where a volume pins the old root. Give machines a new agent.pins from `keymesh agent config`"
            ));
        }
        if self.lost_root.is_some() {
            // No custodian keeps or erases it.
            return steps;
        }
        if self.quorum_keys_to_rotate > 0 {
            let keys = count(self.quorum_keys_to_rotate, "key");
            steps.push(format!("{keys} in quorum keyrings can be opened only with {old} until they are rotated"));
        }
        if self.older_versions > 0 && self.progress != Progress::Erased {
            let versions = count(self.older_versions, "older version");
            let fate = if self.ends_older_versions { "END with it" } else { "keep it in use" };
            steps.push(format!("only {old} opens {versions} in quorum keyrings, which {fate}:"));
            steps.extend(self.older_versions_of.iter().map(|keys| format!("  {}", keys.describe())));
            let sum = |number: fn(&OldVersions) -> usize| self.older_versions_of.iter().map(number).sum::<usize>();
            let ending = sum(|keys| keys.ending);
            if ending > 0 {
                steps.push(format!(
                    "admins have decided to END {}; `keymesh key show KEY` says when, and \
                     `keymesh key destroy KEY --cancel` keeps them",
                    count(ending, "version")
                ));
            }
            let wanted = self.older_versions_of.iter().flat_map(|keys| &keys.wanted);
            steps.extend(wanted.take(MAX_NAMED).map(WantedVersion::describe));
            if !self.ends_older_versions && sum(|keys| keys.kept) > 0 {
                steps.push(format!(
                    "keymesh cannot see whether such data exists. Keep {old}, unless its owners confirm that they need none \
                     of it; --end-old-versions destroys it"
                ));
            }
        }
        if self.progress == Progress::Moved {
            steps.push(format!("nothing needs {old} any more: keymesh root replace {old} --retire"));
        }
        if let Some(after) = self.erase_after {
            steps.push(format!(
                "custodians erase their shares of {old} after {}, once nothing needs them",
                moment(after)
            ));
        }
        if self.progress == Progress::Erasing {
            steps.push(format!("custodians that still have shares of {old}: {}", list_words(&self.shares_left_at)));
        }
        if self.is_needed_for_recovery {
            steps.push(kept_for_recovery(&self.root));
        }
        if self.lacks_recovery_holders {
            steps.push(format!("{new} has no recovery holders: keymesh root holders --root {new}"));
        }
        steps
    }
}

/// Explains why a replaced root stays although its leased keys have moved.
pub(crate) fn kept_for_recovery(root: &RootId) -> String {
    format!(
        "after a disaster, only the recovery holders of {} could open its leased keys, so custodians keep it until the new \
         root's holders have their shares",
        short(root)
    )
}

impl Readers {
    fn of(tenant: &TenantState, root: &Root, names: &Names) -> Self {
        let specs = root.committees.iter().flat_map(|committee| &committee.specs);
        let custodians: BTreeSet<NodeId> = specs.flat_map(|spec| spec.members.iter().copied()).collect();
        let sets = tenant.recovery_sets.values().filter(|set| set.holders.root == root.id);
        let holders: BTreeSet<String> = sets.flat_map(|set| holder_names(&set.holders)).collect();
        let generations = tenant.keyrings.values().flat_map(|keyring| {
            let is_under = |known: &&GenerationState| known.root.unwrap_or(keyring.root) == root.id;
            keyring.generations.iter().filter(is_under).collect::<Vec<_>>()
        });
        let (mut lessees, mut creators) = (BTreeSet::<NodeId>::new(), BTreeSet::<PrincipalId>::new());
        for generation in generations {
            lessees.extend(&generation.lessees);
            let of_creator = if generation.is_copy { &mut lessees } else { &mut creators };
            of_creator.insert(generation.creator);
        }
        Self {
            custodians: names.sorted(&custodians),
            hardware_terms: root.hardware.iter().map(|served| served.term.name.clone()).collect(),
            recovery_holders: holders.into_iter().collect(),
            lessees: names.sorted(&lessees),
            creators: names.sorted(&creators),
        }
    }
}

impl Render for ReplacedRoots {
    fn text(&self, _: &View) -> String {
        let lines: Vec<String> = self.replaced_roots.iter().flat_map(ReplacedRoot::lines).collect();
        joined(&lines, "\n", "no root was replaced")
    }
}

impl ReplacedRoot {
    /// Describes the replacement, what is left to do, and who could read keys.
    pub fn lines(&self) -> Vec<String> {
        let state = match self.progress {
            Progress::WaitsForRoot => "will be replaced by",
            _ if self.lost_root == Some(self.root) => "is lost and was replaced by",
            Progress::Moving => "is being replaced by",
            Progress::Moved | Progress::Erasing => "is replaced by",
            Progress::Erased => "is erased and was replaced by",
        };
        let first = format!("{} {state} {}", short(&self.root), short(&self.replaced_by));
        let further = self.next_steps().into_iter().chain(self.readers.lines());
        std::iter::once(first).chain(further.map(|line| format!("  {line}"))).collect()
    }
}

impl Readers {
    fn lines(&self) -> Vec<String> {
        let with = match self.hardware_terms.as_slice() {
            [] => String::new(),
            terms => format!(" with the token of hardware term {}", list_words(terms)),
        };
        let custodians = list_words(&self.custodians);
        let mut lines = vec![format!("its custodians could open its keys together{with}: {custodians}")];
        if !self.recovery_holders.is_empty() {
            let holders = list_words(&self.recovery_holders);
            lines.push(format!("its recovery holders could, too, and nothing revokes their shares: {holders}"));
        }
        let alone: Vec<String> = self.lessees.iter().chain(&self.creators).cloned().collect();
        if !alone.is_empty() {
            lines.push(format!("could read whole keyrings alone: {}", list_words(&alone)));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::reports::replaced;

    #[test]
    fn a_root_is_retired_once_nothing_needs_it() {
        let moved = replaced(Progress::Moved).next_steps();
        assert!(matches!(moved.as_slice(), [step] if step.ends_with("keymesh root replace root_02020202 --retire")));
        let moving = ReplacedRoot { keys_to_rotate: 2, generations_to_copy: 1, ..replaced(Progress::Moving) };
        let steps = moving.next_steps().join("\n");
        assert!(steps.contains("1 generation") && steps.contains("2 keys"), "{steps}");
        assert!(!steps.contains("--retire"));
        assert_eq!(replaced(Progress::Erased).next_steps(), Vec::<String>::new());
        let retired = ReplacedRoot { erase_after: Some(WallTime(86_400_000)), ..replaced(Progress::Erasing) };
        assert!(retired.next_steps()[0].contains("after 1970-01-02T00:00:00"), "{:?}", retired.next_steps());
        let unchecked = ReplacedRoot { copies_unchecked_by: vec!["n4".into()], ..replaced(Progress::Erasing) };
        assert!(unchecked.next_steps()[0].contains("automatically: n4."), "{:?}", unchecked.next_steps());
    }

    #[test]
    fn the_decisions_about_a_root_are_described() {
        let replaced_by = Some(RootId::from_bytes([3; 32]));
        assert_eq!(RootDecisions::default().describe(true), None);
        let closed = RootDecisions { has_lost_custodians: true, ..Default::default() };
        assert!(closed.state(true, "").starts_with("CLOSED"));
        let described = |retired, live| {
            RootDecisions { replaced_by, retired, ..Default::default() }.describe(live).expect("a replaced root")
        };
        assert_snapshot!("replaced-roots", described(false, true), described(true, false), described(true, true));
    }
}
