//! Which machines are bound to which keys, and which revocations apply to them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, Forgetting, FurtherFacts, InstanceFacts, Subject};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::time::WallTime;

use super::fleets::end_of;
use super::{Committee, Denial, Reading, Root, is_effective};
use crate::model::epochs;

/// An agent with enough votes, the facts of its instance, and the end of these votes.
type ValidClaim = (PrincipalId, InstanceFacts, WallTime);

impl Reading<'_, '_> {
    /// Returns the best valid claims on each instance, with the longest first. A claim needs votes from more than (n + f) / 2
    /// members of one present or past sharing of every committee.
    ///
    /// Votes for one agent with the same facts are one claim, even if their launch times differ. A claim is valid for a
    /// root's keys if the votes of that root's custodians suffice, or if those of an older root did and a proposer or
    /// endorser of this root had seen them. It ends when too few of these votes last.
    pub(super) fn valid_claims(
        &self,
        roots: &BTreeMap<RootId, Root>,
        denials: &BTreeMap<StatementId, Denial>,
    ) -> BTreeMap<(RootId, String), Vec<ValidClaim>> {
        type Claim<'f> = (PrincipalId, [&'f str; 7], Option<FurtherFacts>);
        let mut claims: BTreeMap<Claim<'_>, Vec<(usize, &InstanceFacts)>> = BTreeMap::new();
        for place in self.counting("vote-enrolment") {
            let Some(Body::VoteEnrolment(vote)) = self.log.body(place) else { continue };
            let of = &vote.facts;
            let key = [&of.instance, &of.launched_by, &of.image, &of.zone, &of.region, &of.account, &of.provider];
            let further = of.further.clone().map(|further| FurtherFacts { boot_count: None, ..further });
            claims.entry((vote.agent, key.map(String::as_str), further)).or_default().push((place, of));
        }
        let behind: BTreeMap<RootId, Vec<usize>> = roots
            .keys()
            .map(|root| {
                let is_about = |place: usize| match self.log.body(place) {
                    Some(Body::ReplaceRoot(new)) => new.by == *root,
                    _ => RootId::from(self.log.id(place)) == *root,
                };
                let of = |place: &usize| match self.log.body(*place) {
                    Some(Body::Endorse(to)) => self.log.place(to).is_some_and(is_about),
                    _ => is_about(*place),
                };
                let kinds = ["propose-root", "replace-root", "endorse"].into_iter();
                (*root, kinds.flat_map(|kind| self.counting(kind)).filter(of).collect())
            })
            .collect();
        let losses = self.rights.losses();
        let end = |place: usize| match self.log.body(place) {
            Some(Body::VoteEnrolment(vote)) => end_of(vote),
            _ => unreachable!("claims consist of votes"),
        };
        let denied = |agent: &PrincipalId| denials.values().any(|denial| denial.subject == Subject::Agent(*agent));
        let lifted = self.lifted_revocations();
        // Prefer agents that were never revoked, then those whose revocation was lifted, then revoked ones.
        let rank = |agent: &PrincipalId| match denied(agent) {
            true => 2,
            false => usize::from(lifted.contains(&Subject::Agent(*agent))),
        };
        let live = || roots.iter().filter(|(_, root)| root.live);
        let made = || roots.iter().filter(|(_, root)| root.is_made);
        let mut valid = BTreeMap::new();
        for (id, root) in live() {
            let mut holding: BTreeMap<&str, Vec<ValidClaim>> = BTreeMap::new();
            for ((agent, of, _), votes) in &claims {
                let by = |seen: &dyn Fn(usize) -> bool| -> BTreeSet<NodeId> {
                    votes.iter().filter(|(place, _)| seen(*place)).map(|(place, _)| self.log.author(*place)).collect()
                };
                let is_older = |other: &RootId| {
                    self.saw(behind[id][0], behind[other][0]) || roots[other].decided.replaced_by == Some(*id)
                };
                let seen = |vote: usize| behind[id].iter().any(|place| self.saw(*place, vote));
                let lasts = |until: &WallTime| {
                    let adopted = || by(&|vote| seen(vote) && end(vote) >= *until);
                    have_quorum(root, &by(&|vote| end(vote) >= *until), &losses)
                        || made().any(|(other, older)| is_older(other) && have_quorum(older, &adopted(), &losses))
                };
                let ends: BTreeSet<WallTime> = votes.iter().map(|(place, _)| end(*place)).collect();
                if let Some(until) = ends.into_iter().rfind(lasts) {
                    let mut launches: BTreeMap<NodeId, WallTime> = BTreeMap::new();
                    for (place, facts) in votes {
                        let known = launches.entry(self.log.author(*place)).or_insert(facts.pending);
                        *known = facts.pending.max(*known);
                    }
                    let mut launches: Vec<WallTime> = launches.into_values().collect();
                    launches.sort_unstable();
                    let faults = root.committees.iter().map(|part| usize::from(part.spec().faults)).max().unwrap_or(0);
                    let pending = launches[launches.len().saturating_sub(faults + 1)];
                    let facts = InstanceFacts { pending, ..votes[0].1.clone() };
                    holding.entry(of[0]).or_default().push((*agent, facts, until));
                }
            }
            for (instance, mut claims) in holding {
                let best = claims.iter().map(|(agent, ..)| rank(agent)).min();
                claims.retain(|(agent, ..)| Some(rank(agent)) == best);
                claims.sort_by_key(|(.., until)| std::cmp::Reverse(*until));
                valid.insert((*id, instance.to_owned()), claims);
            }
        }
        valid
    }

    /// Returns the revoked instances that the admins removed from the state, at once or some time after the revocation.
    pub(super) fn forgotten(&self, denials: &BTreeMap<StatementId, Denial>) -> BTreeSet<String> {
        if !self.rights.is_at_level_3() {
            return BTreeSet::new();
        }
        let orders: Vec<(usize, &Forgetting)> = (self.counting("forget-instances").into_iter())
            .filter_map(|place| match self.log.body(place) {
                Some(Body::ForgetInstances(what)) => Some((place, what)),
                _ => None,
            })
            .collect();
        let limits = orders.iter().filter_map(|(place, what)| match what {
            Forgetting::After(after) => Some((self.rights.took_effect(*place), self.log.id(*place), *after)),
            Forgetting::Instances(_) => None,
        });
        let limit = limits.max().and_then(|(.., after)| after);
        let is_over = |id: &StatementId| {
            let revoked = self.log.place(id).and_then(|place| self.rights.final_since(place));
            revoked.zip(limit).is_some_and(|(revoked, limit)| revoked.plus(limit) <= self.rights.clock())
        };
        let is_listed = |instance: &String| {
            orders.iter().any(|(_, what)| matches!(what, Forgetting::Instances(names) if names.contains(instance)))
        };
        let revoked = denials.iter().filter_map(|(id, denial)| match &denial.subject {
            Subject::Instance(instance) => Some((id, instance)),
            Subject::Agent(_) | Subject::Fleet(_) => None,
        });
        revoked
            .filter(|(id, instance)| is_over(id) || is_listed(instance))
            .map(|(_, instance)| instance.clone())
            .collect()
    }

    /// Returns the subjects of revocations whose authors have lost the right to revoke.
    pub(super) fn voided(&self) -> BTreeSet<Subject> {
        let said = self
            .rights
            .known_of("revoke")
            .filter(|place| !self.rights.has_blocks() && self.rights.was_ever_rightful(*place));
        said.filter_map(|place| match self.log.body(place) {
            Some(Body::Revoke(revocation)) => Some(revocation.subject.clone()),
            _ => None,
        })
        .collect()
    }

    pub(super) fn lifted_revocations(&self) -> BTreeSet<Subject> {
        let revoked = self.counting("revoke").into_iter().filter(|place| self.was_undone(*place));
        let subject = |place| match self.log.body(place) {
            Some(Body::Revoke(revocation)) => Some(revocation.subject.clone()),
            _ => None,
        };
        revoked.filter_map(subject).collect()
    }

    /// Returns the number of witnesses of a revocation that may be dishonest. From level 5 on, later committees and roots do not
    /// raise it.
    fn faults_of_witnesses(&self, roots: &BTreeMap<RootId, Root>) -> usize {
        let faults = if self.rights.is_at_level_5() {
            let ever = |committee: &Committee| committee.sharings.iter().map(|spec| spec.faults).min();
            let made = roots.values().filter(|root| root.is_made);
            made.filter_map(|root| root.committees.iter().filter_map(ever).max()).min()
        } else {
            let committees = roots.values().filter(|root| root.live).flat_map(|root| &root.committees);
            committees.map(|committee| committee.spec().faults).max()
        };
        usize::from(faults.unwrap_or(0))
    }

    pub(super) fn denials(&self, roots: &BTreeMap<RootId, Root>) -> BTreeMap<StatementId, Denial> {
        let mut witnesses: BTreeMap<StatementId, BTreeSet<NodeId>> = BTreeMap::new();
        for place in self.counting("witness") {
            let Some(Body::Witness(held)) = self.log.body(place) else { continue };
            for denial in held {
                witnesses.entry(*denial).or_default().insert(self.log.author(place));
            }
        }
        let mut denials = BTreeMap::new();
        for place in self.counting("revoke") {
            let Some(Body::Revoke(revocation)) = self.log.body(place).filter(|_| !self.was_undone(place)) else {
                continue;
            };
            let id = self.log.id(place);
            let witnesses = witnesses.get(&id).cloned().unwrap_or_default();
            // At level 3, one of them must be honest. Otherwise, a removed admin and one dishonest custodian could revoke
            // every machine.
            let faults = self.faults_of_witnesses(roots);
            let needed = if self.rights.is_at_level_3() { faults.max(1) + 1 } else { 1 };
            if self.rights.is_late(place) && witnesses.len() < needed {
                continue;
            }
            let holders = witnesses.union(&self.rights.lost()).copied().collect();
            let effective = is_effective(roots.values(), &holders);
            denials.insert(id, Denial { subject: revocation.subject.clone(), witnesses, effective });
        }
        denials
    }
}

/// Returns true if these custodians bind an instance for the keys of a root.
pub(super) fn have_quorum(root: &Root, voters: &BTreeSet<NodeId>, losses: &[BTreeSet<NodeId>]) -> bool {
    let enough = |spec: &CommitteeSpec| losses.iter().any(|lost| epochs::is_agreed(spec, 0, voters, lost));
    root.committees.iter().all(|committee| committee.sharings.iter().any(enough))
}
