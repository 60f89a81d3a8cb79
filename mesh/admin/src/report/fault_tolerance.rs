//! Describes the fault tolerance of a root: how many custodians can fail, and what stops if more do.

use std::collections::BTreeSet;

use keymesh_advisor::situation::{Committee, Margins, Member, Operation, Part, Situation};
use keymesh_advisor::words::committee_text;
use keymesh_wire::quorum::Quorum;

use crate::text::format::{count, indent, list_words};
use crate::text::table::Table;

/// Describes the fault tolerance in one line, for a status. `silent` custodians do not answer.
pub fn line(committee: &Committee, silent: &[String]) -> String {
    let now = Committee { is_frozen: false, ..committee.without(|member| silent.contains(&member.name)) };
    let names = |is_meant: fn(&Member) -> bool| {
        Vec::from_iter(now.members.iter().filter(|member| is_meant(member)).map(|member| member.name.clone()))
    };
    // Starting the others would not help.
    let (away, silent) = (names(|one| one.hindrance.is_some()), names(|one| one.hindrance.is_some() && !one.is_out()));
    let (able, all, Margins { releases, end, .. }) = (now.able(), now.members.len(), now.margins());
    if end == 0 {
        return format!("of {all} custodians, too few are left to open the root");
    }
    if now.spare(Operation::BlindRelease).is_none() {
        return format!(
            "{able} of {all} custodians can contribute, and releases need {}, so no keys are released once the current leases \
             end; start {}",
            now.needs(Operation::BlindRelease),
            list_words(&silent)
        );
    }
    let number = |number: usize| if number == 0 { "none".to_owned() } else { number.to_string() };
    let of = match (away.is_empty(), away == silent) {
        (true, _) => format!("of {all} custodians"),
        (false, true) => format!("{able} of {all} custodians answer, not {}; of these", list_words(&away)),
        (false, false) => format!("{able} of {all} custodians can contribute, not {}; of these", list_words(&away)),
    };
    let margin = |operation: Operation, stopped: &str| match now.spare(operation) {
        Some(spare) => format!(", {} before {}", number(spare), operation.stop()),
        None => format!("; {stopped}"),
    };
    format!(
        "{of}, {} can fail before releases stop{}{}; the root is lost if {end} of them {}",
        number(releases),
        margin(Operation::Enrolment, "enrolment has stopped"),
        margin(Operation::ShareChange, "changes have stopped"),
        lose_disks(end),
    )
}

/// Returns the end of a sentence about this many custodians.
fn lose_disks(custodians: usize) -> &'static str {
    if custodians == 1 { "loses its disk" } else { "lose their disks" }
}

/// Describes the fault tolerance in a table with explanations, for choosing or examining a layout.
pub fn describe(situation: &Situation) -> String {
    let committees = Vec::from_iter(situation.committees());
    let several = committees.len() > 1;
    let titles = ["COMMITTEE", "FUNCTION", "NEEDS", "CAN FAIL"].map(str::to_owned);
    let mut table = Table::with_titles(titles[usize::from(!several)..].to_vec());
    for (place, committee) in committees.iter().enumerate() {
        let n = committee.members.len();
        for (what, operation) in [
            ("keys are released", Operation::BlindRelease),
            ("new instances enrol", Operation::Enrolment),
            ("lost custodians are replaced", Operation::ShareChange),
        ] {
            let (needed, margin) = (committee.needs(operation), committee.spare(operation).unwrap_or_default());
            let row = [(place + 1).to_string(), what.to_owned(), format!("{needed} of {n}"), margin.to_string()];
            table.row(row.into_iter().skip(usize::from(!several)));
        }
    }
    let mut lines = vec![format!("Fault tolerance:\n{}", indent(&table.render()))];
    for (place, committee) in committees.iter().enumerate() {
        let of = of_committee(place, committees.len());
        let margins = committee.margins();
        lines.push(match margins.end {
            0 => format!("Too few custodians{of} are left to open the root. Unless others return, only recovery holders can save it."),
            end => format!(
                "If {}{of} {}, only recovery holders can save the root and the keys under it.",
                count(end, "custodian"),
                lose_disks(end)
            ),
        });
    }
    lines.extend(provider_words(situation));
    lines.join("\n")
}

/// Returns ` of committee N` if a root has several committees.
pub(crate) fn of_committee(place: usize, committees: usize) -> String {
    if committees > 1 { format!(" of committee {}", place + 1) } else { String::new() }
}

/// Describes what stops if a whole provider fails.
fn provider_words(situation: &Situation) -> Vec<String> {
    let (mut harmless, mut lines) = (Vec::new(), Vec::new());
    let nodes = || situation.nodes().chain(situation.committees().flat_map(|committee| &committee.members));
    for provider in BTreeSet::from_iter(nodes().map(|node| &node.provider)) {
        let after = situation.without(|member| member.provider == *provider);
        let of_all_keys = after.shortfall(Operation::BlindRelease);
        let releases =
            situation.releases().filter(|release| of_all_keys.is_none() || *release == Operation::BlindRelease);
        let mut stopped = Vec::from_iter(releases.chain([Operation::Enrolment, Operation::ShareChange]));
        stopped.retain(|operation| after.shortfall(*operation).is_some());
        if stopped.is_empty() {
            harmless.push(provider.clone());
            continue;
        }
        let names =
            BTreeSet::from_iter(nodes().filter(|node| node.provider == *provider).map(|node| node.name.clone()));
        let stopped = Vec::from_iter(stopped.iter().map(|operation| operation.stop().to_owned()));
        let ends = match of_all_keys.is_some_and(|need| matches!(need.part, Part::Committee(..))) {
            true => "; if its disks are lost, so is the root",
            false => "",
        };
        let (names, stopped) = (list_words(&Vec::from_iter(names)), list_words(&stopped));
        lines.push(format!("Without provider {provider} ({names}) {stopped}{ends}."));
    }
    if !harmless.is_empty() {
        let any = if harmless.len() == 1 { "Provider" } else { "Any one of the providers" };
        lines.insert(0, format!("{any} {} can fail without stopping any of this.", list_words(&harmless)));
    }
    lines
}

/// Returns advice for a committee whose custodians are all present, but all needed for a change. `options` select it in commands.
pub fn advice(committee: &Committee, options: &str) -> Option<String> {
    let (quorum, n) = (committee.quorum(), committee.members.len());
    let can_spare = |quorum| Operation::ShareChange.needs(quorum) < n;
    if can_spare(quorum) {
        return None;
    }
    let why = format!("Changes stop if one custodian fails, because they need the votes of all {n}");
    let (what, to) = match (0..committee.faults).rev().find(|faults| can_spare(Quorum { faults: *faults, ..quorum })) {
        Some(faults) => (
            format!(" (faults {}). While all of them run, change that", committee.faults),
            committee_text(committee.threshold, &committee.names(), faults),
        ),
        None => (
            ". Add a node while all of them run".to_owned(),
            format!("{} of {} NODE", committee.threshold, committee.names().join(" ")),
        ),
    };
    Some(format!("{why}{what}: keymesh root reshare --to \"{to}\"{options}"))
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::Hindrance;
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::reports::committee;

    const CLOUDS: [&str; 3] = ["aws/a", "gcp/a", "azure/a"];

    #[test]
    fn the_quickstarts_layout_can_lose_any_node_and_replace_it() {
        let layout = committee(&CLOUDS, 2, 0);
        assert_eq!(layout.margins(), Margins { releases: 1, enrolment: 1, changes: 1, end: 2 });
        assert_eq!(advice(&layout, ""), None);
        assert_snapshot!("fault-tolerance", describe(&Situation::of_layout(&[layout])));
    }

    #[test]
    fn the_advice_for_a_layout_that_cannot_replace_a_custodian_is_a_command() {
        let layout = committee(&CLOUDS, 2, 1);
        assert_eq!(layout.margins(), Margins { releases: 1, enrolment: 0, changes: 0, end: 2 });
        let advice = advice(&layout, "").expect("something");
        assert!(advice.ends_with("keymesh root reshare --to \"2 of n1 n2 n3\""), "{advice}");
        let words = describe(&Situation::of_layout(std::slice::from_ref(&layout)));
        assert_snapshot!("fault-tolerance-without-margins", words, line(&layout, &[]));
    }

    #[test]
    fn a_committee_that_needs_all_members_needs_another_node() {
        let layout = committee(&CLOUDS[..2], 2, 0);
        let advice = advice(&layout, " --of-committee 2").expect("something");
        assert!(advice.ends_with("--to \"2 of n1 n2 NODE\" --of-committee 2"), "{advice}");
    }

    #[test]
    fn with_two_providers_each_is_needed_and_any_node_can_be_lost() {
        let layout = committee(&["aws/a", "aws/b", "own/a", "own/b"], 3, 1);
        assert_eq!(layout.margins(), Margins { releases: 1, enrolment: 1, changes: 1, end: 2 });
        let words = describe(&Situation::of_layout(&[layout]));
        let said = "Without provider own (n3 and n4) key releases stop, enrolment stops and changes stop; if its disks";
        assert!(words.contains(said), "{words}");
    }

    #[test]
    fn displaced_custodians_count_as_lost() {
        let mut layout = committee(&CLOUDS, 2, 0);
        layout.members[0].hindrance = Some(Hindrance::Displaced);
        assert_eq!(layout.margins(), Margins { releases: 0, enrolment: 0, changes: 0, end: 1 });
        layout.members[1].hindrance = Some(Hindrance::Displaced);
        assert_snapshot!("lost-root", line(&layout, &[]));
    }

    #[test]
    fn a_fenced_custodian_counts_once_and_starting_it_is_not_advised() {
        let mut layout = committee(&["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"], 3, 1);
        layout.members[2].hindrance = Some(Hindrance::Cloned);
        let silent = |names: &[&str]| line(&layout, &names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(silent(&[]), silent(&["n3"]));
        assert_snapshot!("fenced-custodian", silent(&[]), silent(&["n1"]), silent(&["n1", "n2", "n3"]));
    }

    #[test]
    fn what_has_stopped_is_not_given_a_margin() {
        let said = line(&committee(&CLOUDS, 2, 1), &["n3".to_owned()]);
        assert!(said.contains("before releases stop; enrolment has stopped; changes have stopped;"), "{said}");
    }

    #[test]
    fn silent_custodians_count_as_failed() {
        let layout = committee(&CLOUDS, 2, 0);
        let silent = |names: &[&str]| line(&layout, &names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_snapshot!("silent-custodians", silent(&["n3"]), silent(&["n2", "n3"]));
    }

    #[test]
    fn the_provider_of_the_only_lessee_cannot_fail() {
        let mut layout = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        layout.members[1..].iter_mut().for_each(|member| member.is_lessee = false);
        let mut situation = Situation::of_layout(&[layout]);
        situation.keys.has_leased = true;
        let lines = [
            "Any one of the providers azure and gcp can fail without stopping any of this.",
            "Without provider aws (n1) releases of leased keys stop.",
        ];
        assert_eq!(provider_words(&situation), lines);
    }
}
