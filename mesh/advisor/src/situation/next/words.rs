//! Puts a step into words, with its commands.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::list_words;

use super::{Action, Step};
use crate::root_options;
use crate::situation::{Hindrance, Member};
use crate::words::{committee_text, short};

impl Step {
    /// Returns the advice as a clause. `tenant` is the option that selects the tenant, with a leading space, if commands need it.
    pub fn words(&self, tenant: &str) -> String {
        self.describe(&self.action, tenant, None)
    }

    /// Like [`Step::words`], if the new committee is already chosen.
    pub fn words_with(&self, tenant: &str, new_committee: &str) -> String {
        self.describe(&self.action, tenant, Some(new_committee))
    }

    fn describe(&self, action: &Action, tenant: &str, new_committee: Option<&str>) -> String {
        let reshare = |lost: &str, leaving| {
            let to = new_committee.map_or_else(|| self.seats(leaving), str::to_owned);
            format!("`keymesh root reshare {lost}--to \"{to}\"{}{tenant}`", root_options::text(self.root, self.place))
        };
        let stop_first = |nodes: BTreeSet<NodeId>| match self.names(|one| nodes.contains(&one.node) && may_run(one)) {
            names if names.is_empty() => String::new(),
            names => format!("make sure that no copy of {} ever runs again, and ", list_words(&names)),
        };
        match action {
            Action::BringBack { nodes, otherwise: None } => self.bringing_back(nodes, tenant),
            Action::BringBack { nodes, otherwise: Some(otherwise) } => {
                let absent = self.names(|member| nodes.contains(&member.node) && (member.is_out() || !may_run(member)));
                let (first, otherwise) = (self.bringing_back(nodes, tenant), self.describe(otherwise, tenant, new_committee));
                match &absent[..] {
                    [] => format!("{first}; then {otherwise}"),
                    [one] => format!("{first}; if {one} is permanently lost, {otherwise}"),
                    all => format!("{first}; if {} are all permanently lost, {otherwise}", list_words(all)),
                }
            }
            Action::Reshare { lost, leaving } => {
                let [lost_names, names] = [lost, leaving].map(|nodes| self.names(|member| nodes.contains(&member.node)));
                let first = match lost.is_empty() {
                    true => format!("replace {} with {}", list_words(&names), reshare("", leaving)),
                    false => {
                        let command = reshare(&format!("--lost {} ", lost_names.join(" ")), leaving);
                        format!("{}declare {} lost with {command}", stop_first(lost.clone()), list_words(&lost_names))
                    }
                };
                // Admitting and placing nodes can need further steps, which that command names.
                match new_committee.is_none() && self.spare_nodes < leaving.len() {
                    true => format!(
                        "{first}; the tenant has too few other nodes for that, so operators start with `keymesh node replace {} \
                         --with INVITE...`",
                        names.join(" ")
                    ),
                    false => first,
                }
            }
            Action::FinishReplacement => {
                format!("see what still needs the replaced root with `keymesh root replace --status{tenant}`")
            }
            Action::ReplaceRoot => {
                let root = self.root.map(|root| format!("{} ", short(&root))).unwrap_or_default();
                format!(
                    "replace the frozen root with `keymesh root replace {root}--to \"T of NODE ...\" --same-holders{tenant}`"
                )
            }
            Action::Recover(set) => {
                let names = self.names(|member| !member.is_lost && may_run(member));
                let running = list_words(&names);
                let preparation = match names.is_empty() {
                    true => String::new(),
                    false => format!(
                        "test the holders with `keymesh root drill{tenant}`, and move all other roots and tenants away from \
                         {running}; then stop {running} without erasing any disk, and "
                    ),
                };
                format!(
                    "{preparation}recover the root with `keymesh root recover --to \"T of NODE ...\" --set {}{}{tenant}`; machines \
                     that know none of the new nodes then need `keymesh-agent update-nodes`",
                    short(set),
                    root_options::text(None, self.place),
                )
            }
            Action::Restore => {
                "erase no node, and restore the mesh on new ones with the recovery holders; see `keymesh restore --help`"
                    .to_owned()
            }
            Action::GiveUp => "erase no custodian, and copy the data of volumes that are still open, because the root cannot \
                               move without recovery holders"
                .to_owned(),
        }
    }

    fn bringing_back(&self, nodes: &BTreeSet<NodeId>, tenant: &str) -> String {
        let mut groups: BTreeMap<Hindrance, Vec<String>> = BTreeMap::new();
        for member in self.committee.members.iter().filter(|member| nodes.contains(&member.node)) {
            groups.entry(member.hindrance.unwrap_or(Hindrance::Silent)).or_default().push(member.name.clone());
        }
        let clauses = groups.into_iter().map(|(hindrance, mut names)| {
            names.sort();
            let (who, unless) = (list_words(&names), if names.len() == 1 { "it was" } else { "they were" });
            match hindrance {
                Hindrance::TooOld => format!("upgrade {who}"),
                Hindrance::NotServing | Hindrance::WithoutData => format!("repair {who}"),
                Hindrance::Fenced => format!("let {who} reach the other custodians"),
                Hindrance::WithoutShare => format!("wait for the share of {who} with `keymesh root repair{tenant}`"),
                Hindrance::Displaced => {
                    format!("place {who} again with `keymesh tenant place NODE{tenant}`, unless {unless} stolen")
                }
                Hindrance::Gone => {
                    format!("start and add {who} again with `keymesh node add INVITE{tenant}`, unless {unless} stolen")
                }
                Hindrance::Removed => {
                    format!("let operators admit {who} again with `keymesh node admit INVITE`, unless {unless} stolen")
                }
                Hindrance::Silent | Hindrance::Cloned | Hindrance::Lost => format!("start {who}"),
            }
        });
        Vec::from_iter(clauses).join(", and ")
    }

    /// Writes the committee for a command, with `NODE` in the seats of those that leave.
    fn seats(&self, leaving: &BTreeSet<NodeId>) -> String {
        let seat =
            |member: &Member| if leaving.contains(&member.node) { "NODE".to_owned() } else { member.name.clone() };
        let seats = Vec::from_iter(self.committee.members.iter().map(seat));
        committee_text(self.committee.threshold, &seats, self.committee.faults)
    }

    fn names(&self, is_meant: impl Fn(&Member) -> bool) -> Vec<String> {
        let members = self.committee.members.iter().filter(|member| is_meant(member));
        Vec::from_iter(BTreeSet::from_iter(members.map(|member| member.name.clone())))
    }
}

/// Returns true unless the node is known to be silent. Commands refuse to declare a node lost while it answers.
fn may_run(member: &Member) -> bool {
    !matches!(member.hindrance, Some(Hindrance::Silent | Hindrance::Gone))
}
