//! The status of a tenant's roots: their custodians, and the changes in progress.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::root_options;
use keymesh_custody::{Ristretto, RootPublic, public_hash};
use keymesh_mesh::resharing::requests::unconfirmed_members;
use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::tenant::{Root, RootCommittee, RootState};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, RootId, StatementId, TenantId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::accused::{Accused, accused};
use super::epoch_progress::{EpochProgress, epochs_in_progress, lost_reshares};
use super::fault_tolerance;
use super::hardware_terms::{self, HardwareTermReport};
use super::recovery_sets::{RecoverySetReport, recovery_sets};
use super::replaced_roots::RootDecisions;
use super::trust_report::layout_of;
use crate::rules::layout;
use crate::text::Render;
use crate::text::format::{joined, list_words};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::view::View;
use keymesh_advisor::situation::{Committee, Goal, Margins, Situation};

/// The result of `keymesh root status`.
#[derive(Debug, Serialize)]
pub struct RootStatus {
    pub tenant: TenantId,
    pub live_root: Option<RootId>,
    pub roots: Vec<RootReport>,
    /// Proposals that nodes store but consider void.
    pub refused: Vec<RefusedRoot>,
    /// Nodes whose identity two machines used.
    pub fenced: Vec<String>,
    /// Nodes whose version mistakes them for two machines.
    pub outdated: Vec<String>,
    /// The time that the command waited, if it was asked to.
    pub waited_ms: Option<u64>,
    /// Roots that wait for endorsements.
    #[serde(skip)]
    pub proposed: Vec<Pending>,
}

/// A root with its committees.
#[derive(Debug, Serialize)]
pub struct RootReport {
    pub root: RootId,
    pub live: bool,
    /// The state of a live root that does not open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<RootState>,
    #[serde(flatten)]
    pub decisions: RootDecisions,
    /// The hash by which agents recognise the root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_hash: Option<String>,
    pub opens_with: String,
    pub committees: Vec<CommitteeStatus>,
    pub changes: Vec<EpochProgress>,
    /// All recovery holders that the root ever had, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recovery_sets: Vec<RecoverySetReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hardware: Vec<HardwareTermReport>,
}

/// A committee with the state of its shares.
#[derive(Debug, Serialize)]
pub struct CommitteeStatus {
    pub accused: Vec<Accused>,
    pub members: Vec<String>,
    pub t: u8,
    pub n: usize,
    pub f: u8,
    pub phrase: String,
    pub epoch: u32,
    /// True if two certificates exist for the next epoch, and none is selected.
    pub frozen: bool,
    /// Custodians that attested the generation of the root.
    pub attested: Vec<String>,
    /// Custodians that did not confirm that they have their share.
    pub missing: Vec<String>,
    /// True if custodians attested different outcomes.
    pub conflict: bool,
    pub older_epochs_in_use: Vec<u32>,
    /// Custodians for which older shares are kept, because they may not have new ones.
    pub older_shares_kept_for: Vec<String>,
    pub can_be_lost: Margins,
    /// Custodians that did not answer this command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// The next step for its custodians.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(skip)]
    pub layout: Committee,
    /// Reshares that lost the current epoch to another change.
    #[serde(skip)]
    pub lost_reshares: Vec<StatementId>,
}

/// A void proposal of a root.
#[derive(Debug, Serialize)]
pub struct RefusedRoot {
    pub statement: StatementId,
    pub by: String,
    pub reason: String,
}

impl RootStatus {
    /// Describes the roots of a tenant. The `silent` nodes did not answer.
    pub fn of(
        document: &Document,
        tenant: &TenantState,
        names: &Names,
        now: WallTime,
        silent: &BTreeSet<NodeId>,
    ) -> Self {
        let situation = Situation::of_document(tenant, names, |node| silent.contains(&node.node));
        let root = |root: &Root| {
            let layouts = layout_of(root, tenant, names);
            let unable = layouts.iter().flat_map(|layout| &layout.members).filter(|member| member.is_out());
            let absent = silent | &unable.map(|member| member.node).collect();
            let opens_with = hardware_terms::opens_with(&layouts, root.hardware.iter().map(|served| &served.term));
            let changes = epochs_in_progress(document, tenant, root.id, names, now);
            let committees = (0u8..).zip(&root.committees).zip(layouts).map(|((place, committee), layout)| {
                let lost_reshares = lost_reshares(document, root.id, place, committee);
                let status = CommitteeStatus::of(committee, layout, lost_reshares, tenant, names, silent);
                let leaving = status.accused.iter().map(|accused| accused.node).collect();
                let next = situation.next(Goal::Replace { root: root.id, place: place.into(), leaving: &leaving });
                // A change explains itself what it waits for.
                let is_changing = changes.iter().any(|change| change.sharing.committee == place);
                CommitteeStatus {
                    next: next.filter(|_| root.live && !is_changing).map(|next| next.words("")),
                    ..status
                }
            });
            RootReport {
                root: root.id,
                live: root.live,
                problem: Some(tenant.root_state(root, |node| absent.contains(node)))
                    .filter(|state| root.live && *state != RootState::Open),
                decisions: RootDecisions::of(tenant, root),
                public_hash: hash_of(root),
                opens_with,
                committees: committees.collect(),
                changes,
                recovery_sets: recovery_sets(tenant, root, names, now),
                hardware: hardware_terms::terms(tenant, root, names),
            }
        };
        Self {
            tenant: tenant.tenant,
            live_root: tenant.live_root().map(|root| root.id),
            roots: tenant.roots.values().map(root).collect(),
            refused: refused(document, tenant, names),
            fenced: names.list(&tenant.cloned),
            outdated: names.list(outdated(document, tenant)),
            waited_ms: None,
            proposed: Proposal::all(document)
                .map(|one| one.support)
                .filter(|pending| pending.kind == "propose-root")
                .cloned()
                .collect(),
        }
    }
}

/// Returns the public hash of a root, which agents pin.
pub(crate) fn hash_of(root: &Root) -> Option<String> {
    let public = |committee: &RootCommittee| RootPublic::<Ristretto>::from_bytes(committee.public.as_deref()?).ok();
    let publics: Vec<RootPublic<Ristretto>> = root.committees.iter().map(public).collect::<Option<_>>()?;
    Some(HEXLOWER.encode(&public_hash(&publics)))
}

impl CommitteeStatus {
    fn of(
        committee: &RootCommittee,
        layout: Committee,
        lost_reshares: Vec<StatementId>,
        tenant: &TenantState,
        names: &Names,
        silent: &BTreeSet<NodeId>,
    ) -> Self {
        let spec = &committee.spec;
        // Attestations are from key generation. In later epochs, each custodian reports its own share.
        let holders = if committee.public.is_some() { &committee.holders } else { &committee.attested };
        Self {
            accused: accused(committee, tenant, names),
            members: names.list(&spec.members),
            t: spec.threshold,
            n: spec.members.len(),
            f: spec.faults,
            phrase: layout.phrase(),
            epoch: committee.epoch,
            frozen: committee.frozen,
            attested: names.list(&committee.attested),
            missing: names.list(spec.members.iter().filter(|member| !holders.contains(*member))),
            conflict: committee.conflict,
            older_epochs_in_use: committee.past.iter().map(|past| past.epoch).collect(),
            older_shares_kept_for: names.sorted(&unconfirmed_members(tenant, committee)),
            can_be_lost: layout.margins(),
            silent: names.sorted(spec.members.iter().filter(|member| silent.contains(*member))),
            next: None,
            layout,
            lost_reshares,
        }
    }
}

/// Returns the nodes that an earlier release fences permanently although each is a single machine. They leave this list
/// with their next statement.
fn outdated<'t>(document: &Document, tenant: &'t TenantState) -> impl Iterator<Item = &'t NodeId> {
    let apart = tenant.forked.difference(&tenant.cloned);
    apart.filter(|node| document.graph().is_apart(node))
}

/// Returns proposals that nodes store but consider void, with their authors and the reasons. Such statements come from
/// other programs, because this command line would refuse to send them.
fn refused(document: &Document, tenant: &TenantState, names: &Names) -> Vec<RefusedRoot> {
    let authority = Authority::judge(document.graph());
    let mut refused = Vec::new();
    for (index, entry) in document.graph().entries().iter().enumerate() {
        let statement = &entry.statement;
        if authority.is_valid(index) {
            continue;
        }
        if let Some(Body::ProposeRoot(spec)) = statement.body() {
            let committee = |spec| Committee::in_tenant(spec, tenant, names);
            let committees: Vec<Committee> = spec.committees.iter().map(committee).collect();
            let reason = match layout::check(&spec.committees, &committees, &tenant.accepted_providers) {
                Err(error) => error.to_string(),
                Ok(()) => {
                    "its author had no right to propose it, or a custodian was not one of the tenant's nodes".into()
                }
            };
            refused.push(RefusedRoot { statement: statement.id(), by: names.name(&statement.author()), reason });
        }
    }
    refused
}

impl Render for RootStatus {
    fn text(&self, view: &View) -> String {
        let ids = view.ids(self.roots.iter().map(|root| root.root));
        let mut lines = Vec::new();
        for root in &self.roots {
            let state = root.state();
            let opens = match root.problem {
                Some(RootState::Lost | RootState::Recoverable) => String::new(),
                _ => format!("; {} open it", root.opens_with),
            };
            lines.push(format!("root {}: {state}{opens}", ids.show(&root.root)));
            let has_others = self.roots.iter().any(|other| other.live && other.root != root.root);
            lines.extend(root.lines(has_others.then_some(root.root)).map(|line| format!("  {line}")));
        }
        for node in &self.fenced {
            lines.push(format!("{node} is FENCED: two machines used its identity. It no longer acts as a custodian"));
            lines.extend(self.roots.iter().filter(|root| root.awaits_attestation(node)).map(|root| {
                format!(
                    "  root {} cannot be created without it; use a root with other custodians",
                    ids.show(&root.root)
                )
            }));
        }
        for node in &self.outdated {
            lines.push(format!(
                "{node} stopped acting as a custodian, because its version of keymesh mistakes it for two machines; \
                 install this version on it and restart it"
            ));
        }
        for pending in &self.proposed {
            let (id, have, required) = (short(&pending.statement), pending.persons.len(), pending.required);
            lines.push(format!("root {id} is proposed: {have} of {required} admins agreed"));
        }
        for refused in &self.refused {
            let (id, by, reason) = (short(&refused.statement), &refused.by, &refused.reason);
            lines.push(format!("root {id} was proposed by {by}, but is not valid: {reason}"));
        }
        joined(&lines, "\n", "no root; create one with `keymesh root create`")
    }
}

impl RootReport {
    fn awaits_attestation(&self, node: &String) -> bool {
        self.public_hash.is_none() && self.committees.iter().any(|committee| committee.missing.contains(node))
    }

    fn state(&self) -> String {
        // No one erases a lost root.
        let retired = self.decisions.retired && self.problem != Some(RootState::Lost);
        let usual = RootDecisions { retired, ..self.decisions }.state(self.live, "being created");
        let problem = match self.problem {
            Some(RootState::Lost) => "LOST with its custodians, because it has no recovery holders with shares",
            Some(RootState::Recoverable) => {
                "CLOSED until its recovery holders recover it, unless lost custodians return"
            }
            Some(RootState::Frozen) => "FROZEN",
            Some(RootState::ShortOfCustodians) => {
                let members = || self.committees.iter().flat_map(|committee| &committee.layout.members);
                let besides =
                    match (members().any(|member| member.is_cloned()), members().any(|member| member.has_left())) {
                        (true, true) => " (fenced, displaced and removed ones do not count)",
                        (true, false) => " (fenced ones do not count)",
                        (false, true) => " (displaced and removed ones do not count)",
                        (false, false) => "",
                    };
                return format!("{usual}, but too few custodians answer{besides}");
            }
            _ => return usual,
        };
        if self.decisions.replaced_by.is_some() { format!("{usual}; {problem}") } else { problem.to_owned() }
    }

    /// Describes the root. `id` is present if advised commands have to select it.
    fn lines(&self, id: Option<RootId>) -> impl Iterator<Item = String> {
        let several = self.committees.len() > 1;
        let committee = |(place, committee): (usize, &CommitteeStatus)| {
            let all = self.committees.len();
            let first = format!("committee {} of {all}: {}", place + 1, committee.describe());
            let notes = committee
                .notes(self.live && !self.decisions.retired, &root_options::text(id, several.then_some(place)));
            std::iter::once(first).chain(notes.into_iter().map(|note| format!("  {note}"))).collect::<Vec<_>>()
        };
        let change = |change: &EpochProgress| {
            let first = format!("committee {} is changing: {}", change.sharing.committee + 1, change.describe());
            std::iter::once(first).chain(change.waits_for().map(|what| format!("  it {what}"))).collect::<Vec<_>>()
        };
        let committees: Vec<String> = self.committees.iter().enumerate().flat_map(committee).collect();
        let recovery = self.recovery_sets.iter().map(move |set| {
            let option = id.map(|_| format!(" --set {}", short(&set.set))).unwrap_or_default();
            format!(
                "recovery without custodians: {}",
                set.describe().replace("root drill", &format!("root drill{option}"))
            )
        });
        let hardware = self.hardware.iter().map(HardwareTermReport::describe);
        let hash = self.public_hash.iter().map(|hash| format!("public hash, for agents: {hash}"));
        let changes = self.changes.iter().flat_map(change);
        committees.into_iter().chain(changes).chain(hardware).chain(recovery).chain(hash)
    }
}

impl CommitteeStatus {
    fn describe(&self) -> String {
        let (epoch, missing) = (self.epoch, list_words(&self.missing));
        let state = if self.conflict {
            "CONFLICT: custodians saw different outcomes, and none is selected; check their logs".to_owned()
        } else if self.frozen {
            format!("FROZEN: two certificates exist for the epoch after {epoch}, and none is selected")
        } else if epoch > 0 && self.missing.is_empty() {
            format!("epoch {epoch}, all custodians have their shares")
        } else if epoch > 0 {
            format!("epoch {epoch}; shares not confirmed yet by {missing}")
        } else if self.missing.is_empty() {
            "all custodians attested".to_owned()
        } else {
            format!("{} of {} attested; missing: {missing}", self.attested.len(), self.n)
        };
        format!("{}, f = {}; {state}", self.phrase, self.f)
    }

    /// Returns what an admin should know about the committee. `options` select it in commands.
    fn notes(&self, live: bool, options: &str) -> Vec<String> {
        let mut notes = Vec::new();
        if live {
            notes.push(fault_tolerance::line(&self.layout, &self.silent));
            notes.extend(fault_tolerance::advice(&self.layout, options));
        } else if self.attested.len() < self.n && self.epoch == 0 && !self.silent.is_empty() {
            let silent = list_words(&self.silent);
            notes.push(format!("{silent} did not answer, and all custodians have to run while a root is generated"));
        }
        notes.extend(explain_older_shares(
            &self.older_epochs_in_use,
            &self.layout,
            &self.older_shares_kept_for,
            self.missing.len(),
        ));
        notes.extend(self.lost_reshares.iter().map(|id| {
            format!(
                "the reshare {} was proposed for epoch {}, which another change took; propose it again",
                short(id),
                self.epoch
            )
        }));
        notes.extend(self.accused.iter().map(Accused::describe));
        notes.extend(self.next.iter().map(|next| format!("next: {next}")));
        notes
    }
}

/// Explains why shares of earlier epochs are still in use, and how that ends. The shares are kept for the custodians in
/// `unconfirmed`; `missing` is the number of custodians without a new share.
fn explain_older_shares(
    older: &[u32],
    committee: &Committee,
    unconfirmed: &[String],
    missing: usize,
) -> Option<String> {
    let epochs: Vec<String> = older.iter().map(u32::to_string).collect();
    let needed = committee.quorum().to_open_safely();
    let words = if !unconfirmed.is_empty() {
        let who = list_words(unconfirmed);
        format!(
            "until {who} holds a new one, because a lost disk could make them necessary. If {who} is lost permanently, replace \
             it, or remove it from the tenant (keymesh tenant displace {})",
            unconfirmed[0]
        )
    } else if committee.members.len() - missing < needed {
        format!("until {needed} custodians hold new ones")
    } else {
        "until enough custodians confirm that they erased them".to_owned()
    };
    (!older.is_empty()).then(|| format!("shares of epoch {} are still in use, {words}", list_words(&epochs)))
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::accusation::Fault;
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::report::epoch_progress::tests::refresh;
    use crate::report::hardware_terms::tests::term;
    use crate::report::recovery_sets::tests::tested;
    use crate::testing::golden::{assert_matches, summary};
    use crate::testing::reports::committee;
    use crate::testing::values::before;

    #[test]
    fn older_shares_in_use_are_explained_with_a_remedy() {
        let layout = committee(&["aws/a", "gcp/a", "azure/a", "own/a"], 3, 1);
        assert_eq!(explain_older_shares(&[], &layout, &["n4".to_owned()], 1), None);
        assert_snapshot!(
            "older-shares-in-use",
            explain_older_shares(&[0], &layout, &["n4".to_owned()], 1).expect("something"),
            explain_older_shares(&[0], &layout, &[], 1).expect("something"),
            explain_older_shares(&[0, 1], &layout, &[], 0).expect("something")
        );
    }

    #[test]
    fn root_status() {
        let (layout, root) = (committee(&["aws/a", "gcp/a", "azure/a"], 2, 0), RootId::from_bytes([2; 32]));
        let accused = Accused {
            custodian: "n3".into(),
            node: layout.members[2].node,
            epoch: 0,
            fault: Fault::NotAPartial,
            by: "n1".into(),
            time: before(5),
            statement: StatementId::from_bytes([5; 32]),
            custodian_still: true,
            placed: true,
            threshold: 2,
        };
        let committee = CommitteeStatus {
            accused: vec![accused],
            members: layout.names(),
            t: 2,
            n: 3,
            f: 0,
            phrase: layout.phrase(),
            epoch: 0,
            frozen: false,
            attested: layout.names(),
            missing: Vec::new(),
            conflict: false,
            older_epochs_in_use: Vec::new(),
            older_shares_kept_for: Vec::new(),
            can_be_lost: layout.margins(),
            silent: Vec::new(),
            next: Some("replace n3 with `keymesh root reshare --to \"2 of n1 n2 NODE\"`".into()),
            layout,
            lost_reshares: Vec::new(),
        };
        let refused = RefusedRoot {
            statement: StatementId::from_bytes([6; 32]),
            by: "mallory".into(),
            reason: "no right".into(),
        };
        let mut status = RootStatus {
            tenant: TenantId::from_bytes([9; 32]),
            live_root: Some(root),
            roots: vec![RootReport {
                root,
                live: true,
                problem: None,
                decisions: RootDecisions::default(),
                public_hash: None,
                opens_with: "2 of 3 at aws, azure and gcp".into(),
                committees: vec![committee],
                changes: vec![refresh(root)],
                recovery_sets: Vec::new(),
                hardware: Vec::new(),
            }],
            refused: vec![refused],
            fenced: Vec::new(),
            outdated: Vec::new(),
            waited_ms: None,
            proposed: Vec::new(),
        };
        assert_matches("root-status", &status);
        status.roots[0].recovery_sets = vec![tested()];
        assert_matches("root-status-recovery", &status);
        status.roots[0].hardware = vec![term(&["c1"])];
        assert_matches("root-status-hardware", &status);

        let committee = &mut status.roots[0].committees[0];
        (committee.missing, committee.silent) = (std::mem::take(&mut committee.attested), vec!["n2".into()]);
        assert!(committee.notes(false, "")[0].starts_with("n2 did not answer"), "it holds up the others");

        status.fenced = vec!["n2".into()];
        status.roots[0].live = false;
        let text = summary(&status);
        let advice: Vec<&str> = text.lines().skip_while(|line| !line.contains("FENCED")).take(2).collect();
        assert_snapshot!("root-awaits-fenced-custodian", advice.join("\n"));
    }
}
