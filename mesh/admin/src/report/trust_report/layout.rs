//! Describes who can open a root with a layout, and which losses stop what.

use std::collections::BTreeSet;

use crate::report::fault_tolerance::{self, of_committee};
use crate::rules::layout::{choose, open_alone_words, phrase};
use crate::rules::minimal_quorums::node_sets;
use crate::text::format::{indent, list_words};
use crate::text::table::Table;
use crate::text::view::View;
use keymesh_advisor::situation::parties::{
    custodians_of_several, members_that, own_custodians_that_open_alone, provider_sets_that_open, providers,
    providers_that_open_alone,
};
use keymesh_advisor::situation::{Committee, Operation, Situation, Tolerance};

/// Describes who can open the only root of a situation, and which losses stop what.
pub(crate) fn layout_text(situation: &Situation, view: &View) -> String {
    let committees = &Vec::from_iter(situation.committees().cloned());
    let mut lines = vec![opening_words(committees)];
    let several = committees.len() > 1;
    for (place, committee) in committees.iter().enumerate() {
        let f = committee.faults;
        let of = if several {
            format!("Committee {}, {}: it assumes", place + 1, committee.phrase())
        } else {
            "Assumes".to_owned()
        };
        lines.push(format!(
            "{of} that at most f = {f} of them {} dishonest. A revocation is effective once {} of them hold it, an \
             instance is bound by {} votes{}.",
            if f == 1 { "is" } else { "are" },
            committee.needs(Operation::Revocation),
            committee.needs(Operation::Enrolment),
            if several { " here" } else { "" },
        ));
    }
    if several {
        lines.push(
            "A revocation is effective where one committee holds it; an instance is bound where all voted.".to_owned(),
        );
    }
    lines.push(format!("Location of the shares:\n{}", indent(&share_table(committees, view))));
    lines.extend(displaced_words(committees));
    lines.extend(fenced_words(committees));
    for (place, committee) in committees.iter().enumerate() {
        let of = of_committee(place, committees.len());
        for (what, shares) in
            [("provider", committee.shares_by(|m| &m.provider)), ("zone", committee.shares_by(|m| &m.zone))]
        {
            let held: Vec<String> = shares.iter().map(|(place, held)| format!("{place} {}", held.len())).collect();
            lines.push(format!("Shares{of} by {what}: {}.", held.join(", ")));
        }
    }
    lines.extend(provider_words(committees));
    lines.extend(release_words(situation));
    for (operation, survived, consequence) in [
        (Operation::Enrolment, "New instances are still bound", "no new instance can be bound to its key"),
        (Operation::Revocation, "Revocations still take effect", "revocations stay pending"),
    ] {
        let safe = || format!("{survived} when any one zone is lost.");
        lines.push(zone_words(situation, operation, consequence).unwrap_or_else(safe));
    }
    lines.push(fault_tolerance::describe(situation));
    lines.join("\n")
}

/// Returns the warnings in [`layout_text`].
pub(crate) fn layout_warnings(committees: &[Committee]) -> Vec<String> {
    [shared_words(committees), displaced_words(committees), fenced_words(committees), alone_words(committees)]
        .into_iter()
        .flatten()
        .collect()
}

fn opening_words(committees: &[Committee]) -> String {
    let sets = node_sets(committees);
    if let [committee] = committees {
        let (n, t) = (committee.members.len(), committee.threshold);
        return format!(
            "Opens with any {t} of {n} custodians ({}): {}. Fewer than {t} learn nothing.",
            list_words(&committee.names()),
            count_ways(choose(n, t), t),
        );
    }
    let ways = match (sets.count, sets.smallest) {
        (Some(count), Some(smallest)) => {
            format!(": {count} different smallest sets, of {smallest} custodians{}", at_least(committees, smallest))
        }
        _ => String::new(),
    };
    let mut text = format!("Opens with {}{ways}.", phrase(committees));
    text.push_str(&format!(
        "\nIf one committee is short of its threshold, the others learn nothing: even {} of the {} custodians \
             together can then open nothing.",
        sets.largest_that_fails, sets.nodes
    ));
    text.extend(shared_words(committees).map(|warning| format!("\n{warning}")));
    text
}

/// Returns a warning about custodians that are in several committees.
fn shared_words(committees: &[Committee]) -> Option<String> {
    let shared = custodians_of_several(committees);
    let hold = if shared.len() == 1 { "holds" } else { "hold" };
    (!shared.is_empty()).then(|| {
        format!("WARNING: {} {hold} a share of more than one committee, counted in each of them.", list_words(&shared))
    })
}

/// Returns a warning about providers that can open the root alone.
fn alone_words(committees: &[Committee]) -> Option<String> {
    let alone = providers_that_open_alone(committees);
    (!alone.is_empty()).then(|| format!("WARNING: {}.", open_alone_words(&alone, "it")))
}

/// Returns ` or more` if custodians with several shares make some minimal sets smaller than others.
fn at_least(committees: &[Committee], smallest: usize) -> &'static str {
    let apart: usize = committees.iter().map(|committee| committee.threshold).sum();
    if smallest < apart { " or more" } else { "" }
}

/// Returns a warning about custodians whose identity two machines used.
fn fenced_words(committees: &[Committee]) -> Option<String> {
    let fenced = members_that(committees, |member| member.is_cloned());
    (!fenced.is_empty()).then(|| {
        format!(
            "WARNING: two machines used the identity of {}. Such a custodian no longer contributes, so fewer others may fail.",
            list_words(&fenced)
        )
    })
}

/// Returns a warning about custodians that have left the tenant or the mesh.
fn displaced_words(committees: &[Committee]) -> Option<String> {
    let displaced = displaced(committees);
    (!displaced.is_empty()).then(|| {
        let (has, its) = if displaced.len() == 1 { ("has", "its shares") } else { ("have", "their shares") };
        format!(
            "WARNING: {} {has} left the tenant or the mesh: {its} can still be stolen but cannot be used for \
             releases, so fewer others may fail.",
            list_words(&displaced),
        )
    })
}

fn share_table(committees: &[Committee], view: &View) -> String {
    let several = committees.len() > 1;
    let titles = ["COMMITTEE", "SHARE", "CUSTODIAN", "ZONE", "PROVIDER"].map(str::to_owned);
    let mut table = Table::with_titles(titles[usize::from(!several)..].to_vec());
    for (place, committee) in committees.iter().enumerate() {
        for (share, member) in committee.members.iter().enumerate() {
            let row = [
                (place + 1).to_string(),
                (share + 1).to_string(),
                member.name.clone(),
                member.zone.clone(),
                member.provider.clone(),
            ];
            table.row(row.into_iter().skip(usize::from(!several)));
        }
    }
    table.text(view, "")
}

fn provider_words(committees: &[Committee]) -> Vec<String> {
    let sets = provider_sets_that_open(committees);
    let mut lines = vec![alone_words(committees).unwrap_or_else(|| "No single provider can open it.".to_owned())];
    if let Some(own) = own_custodians_that_open_alone(committees) {
        lines.push(format!("The tenant's own hardware can open it alone ({}).", list_words(&own)));
    }
    if committees.len() > 1 {
        for provider in never_alone(committees) {
            let held = (1..).zip(committees).map(|(place, committee): (usize, _)| {
                let held = committee.exposed_to(&provider).len();
                format!("{held} of the {} that committee {place} needs", committee.threshold)
            });
            lines.push(format!("Never alone: {provider}, with {}.", list_words(&held.collect::<Vec<_>>())));
        }
    }
    lines.extend(providers_together(&sets).map(|together| format!("{together}.")));
    let useful: BTreeSet<&str> = sets.iter().flatten().map(String::as_str).collect();
    let never: Vec<String> = providers(committees).difference(&useful).map(|name| (*name).to_owned()).collect();
    if !never.is_empty() {
        lines.push(format!("Not needed by any set of providers that opens it: {}.", list_words(&never)));
    }
    lines
}

/// Describes the sets of several providers that open a root.
pub(crate) fn providers_together(sets: &[Vec<String>]) -> Option<String> {
    let together: Vec<String> = sets.iter().filter(|set| set.len() > 1).map(|set| set.join(" + ")).collect();
    (!together.is_empty()).then(|| format!("Providers who could open it only together: {}", together.join(", ")))
}

/// Names the providers and zones whose loss stops releases.
fn release_words(situation: &Situation) -> Vec<String> {
    let opens = situation.shortfall(Operation::BlindRelease).is_none();
    let stop = stop_releases(situation, |one| one.stopped_by_providers);
    let providers = (opens && !stop.is_empty())
        .then(|| format!("Each of these can stop releases, and is needed for them: {}.", list_words(&stop)));
    let of_root = situation.tolerance(Operation::BlindRelease).stopped_by_zones;
    let adds_zones = |release: &Operation| situation.tolerance(*release).stopped_by_zones != of_root;
    let others = situation.releases().filter(adds_zones).map(|release| zone_words(situation, release, release.stop()));
    let of_root = zone_words(situation, Operation::BlindRelease, "only keys that are already leased still open");
    let mut zones = Vec::from_iter([of_root].into_iter().chain(others).flatten());
    zones.extend(zones.is_empty().then(|| "Keys still open when any one zone is lost.".to_owned()));
    providers.into_iter().chain(zones).collect()
}

/// Returns the zones or providers whose loss stops any kind of release that the tenant uses.
pub(crate) fn stop_releases(situation: &Situation, parts: fn(Tolerance) -> Vec<String>) -> Vec<String> {
    BTreeSet::from_iter(situation.releases().flat_map(|release| parts(situation.tolerance(release))))
        .into_iter()
        .collect()
}

/// Says which zones stop an operation, unless it survives the loss of each.
fn zone_words(situation: &Situation, operation: Operation, consequence: &str) -> Option<String> {
    Some(match &situation.tolerance(operation).stopped_by_zones[..] {
        _ if situation.shortfall(operation).is_some() => format!("Even without a further loss, {consequence}."),
        [] => return None,
        [one] => format!("If zone {one} is lost, {consequence}."),
        several => format!("If any one of the zones {} is lost, {consequence}.", list_words(several)),
    })
}

fn count_ways(ways: u128, of: usize) -> String {
    if ways == 1 { "all of them".to_owned() } else { format!("{ways} different sets of {of}") }
}

/// Returns the custodians that have left the tenant or the mesh.
pub fn displaced(committees: &[Committee]) -> Vec<String> {
    members_that(committees, |member| member.has_left())
}

/// Returns the providers that cannot open the root alone.
pub(crate) fn never_alone(committees: &[Committee]) -> Vec<String> {
    // These sets also count the tenant's own hardware at a provider.
    let alone = provider_sets_that_open(committees).into_iter().filter(|set| set.len() == 1).flatten();
    let alone = Vec::from_iter(alone.chain(providers_that_open_alone(committees)));
    let members = committees.iter().flat_map(|committee| &committee.members).filter(|member| !member.own);
    let providers: BTreeSet<&String> = members.map(|member| &member.provider).collect();
    providers.into_iter().filter(|provider| !alone.contains(provider)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::Hindrance;
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::reports::{committee, named};
    use crate::text::view::Detail;

    fn describe(committees: &[Committee]) -> String {
        let text = layout_text(&Situation::of_layout(committees), &View { width: None, detail: Detail::Summary });
        let shown: Vec<&str> = text.lines().filter(|line| line.contains("WARNING")).collect();
        assert_eq!(layout_warnings(committees), shown, "the summary has every warning");
        text
    }

    #[test]
    fn the_demo_layout_is_described() {
        assert_snapshot!(
            "trust-report-one-committee",
            describe(&[committee(&["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"], 3, 1)])
        );
    }

    #[test]
    fn a_zone_that_stops_releases_and_a_provider_that_opens_alone_are_named() {
        assert_snapshot!(
            "trust-report-lone-provider",
            describe(&[committee(&["aws/a", "aws/a", "aws/b", "gcp/a"], 3, 0)])
        );
    }

    #[test]
    fn the_zone_of_the_only_lessee_stops_leased_keys() {
        let mut layout = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        layout.members[1..].iter_mut().for_each(|member| member.is_lessee = false);
        let mut situation = Situation::of_layout(&[layout]);
        assert_eq!(release_words(&situation), ["Keys still open when any one zone is lost."]);
        situation.keys.has_leased = true;
        let [provider, zone] = &release_words(&situation)[..] else { panic!("two lines") };
        assert!(provider.ends_with(": aws.") && zone == "If zone aws/a is lost, releases of leased keys stop.");
    }

    #[test]
    fn no_provider_is_called_needed_for_a_root_that_does_not_open() {
        let situation = Situation::of_layout(&[committee(&["aws/a", "gcp/a", "azure/a"], 2, 0)]).without(|_| true);
        assert_eq!(
            release_words(&situation),
            ["Even without a further loss, only keys that are already leased still open."]
        );
    }

    #[test]
    fn two_required_committees_are_described_and_neither_provider_opens_alone() {
        let provider = named("p", &["provider/a", "provider/b", "provider/c", "provider/d", "provider/e"], 3, 1);
        let customer = named("c", &["customer/a", "customer/b", "customer/c"], 2, 0);
        assert_snapshot!("trust-report-two-committees", describe(&[provider, customer]));
    }

    #[test]
    fn a_displaced_custodian_causes_a_warning() {
        let mut committee = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        committee.members[1].hindrance = Some(Hindrance::Displaced);
        let words = describe(&[committee]);
        let said = "WARNING: n2 has left the tenant or the mesh: its shares can still be stolen";
        assert!(words.contains(said), "{words}");
    }

    #[test]
    fn displaced_custodians_are_not_said_to_be_at_one_provider() {
        let words = describe(&[committee(&["(unknown)/a", "(unknown)/b", "azure/a"], 2, 0)]);
        assert!(words.contains("WARNING: it is not known whether one provider can open it alone"), "{words}");
        assert!(!words.contains("(unknown) can open"), "{words}");
    }

    #[test]
    fn a_fenced_custodian_causes_a_warning() {
        let mut committee = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        committee.members[1].hindrance = Some(Hindrance::Cloned);
        let words = describe(&[committee]);
        assert!(words.contains("WARNING: two machines used the identity of n2"), "{words}");
    }

    #[test]
    fn a_custodian_of_both_committees_causes_a_warning() {
        let first = named("n", &["aws/a", "gcp/a", "azure/a"], 2, 0);
        let mut second = named("c", &["own/a", "own/b", "own/c"], 2, 0);
        second.members[0] = first.members[0].clone();
        assert_snapshot!("trust-report-shared-custodian", describe(&[first, second]));
    }
}
