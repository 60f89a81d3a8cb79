//! The first question: do machines get their keys?

use keymesh_wire::printable::{count, list_words};
use keymesh_wire::time::Millis;

use super::Condition;
use super::list::{NO_ROOT, RETIRED};

/// How a condition affects key releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stops {
    /// Some keys of the tenant are not released.
    Part,
    /// Only nodes that have a lease release keys, until it ends.
    AfterLeases,
    All,
}

/// Whether machines get the keys of a tenant. Later variants are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Releases {
    Work,
    /// The tenant has no keys, because it has no root yet.
    NoRoot,
    /// The tenant has no keys, because it is retired.
    Retired,
    /// It could not be checked.
    Unknown,
    Part,
    /// Only keys under leases that end after this time at the latest.
    UntilLeasesEnd(Millis),
    Stopped,
}

impl Releases {
    /// Returns the effect of these conditions of a tenant. `leases` is the time until its last lease ends, if it has
    /// any.
    pub fn under<'c>(conditions: impl IntoIterator<Item = &'c Condition>, leases: Option<Millis>) -> Self {
        let conditions: Vec<&Condition> = conditions.into_iter().collect();
        match (conditions.iter().filter_map(|condition| condition.stops).max(), leases) {
            _ if conditions.iter().any(|condition| condition.code == RETIRED) => Self::Retired,
            (None, _) if conditions.iter().any(|condition| condition.code == NO_ROOT) => Self::NoRoot,
            (None, _) => Self::Work,
            (Some(Stops::Part), _) => Self::Part,
            (Some(Stops::AfterLeases), Some(rest)) => Self::UntilLeasesEnd(rest),
            (Some(Stops::AfterLeases), None) | (Some(Stops::All), _) => Self::Stopped,
        }
    }

    /// Returns a word for scripts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Work => "yes",
            Self::NoRoot => "no-root",
            Self::Retired => "retired",
            Self::Unknown => "unknown",
            Self::Part => "partly",
            Self::UntilLeasesEnd(_) => "until-leases-end",
            Self::Stopped => "no",
        }
    }

    fn describe(self) -> String {
        match self {
            Self::Work => "get their keys".to_owned(),
            Self::NoRoot => "get no keys yet, because there is no root key".to_owned(),
            Self::Retired => "get no keys, because all tenants are retired".to_owned(),
            Self::Unknown => "may get no keys; this could not be checked".to_owned(),
            Self::Part => "get only some of their keys".to_owned(),
            Self::UntilLeasesEnd(rest) => {
                format!("get only keys of leased keyrings, and for at most {rest}, until the current leases end")
            }
            Self::Stopped => "get no keys".to_owned(),
        }
    }
}

/// Answers the question for several tenants with their names, the worst first. Retired ones count only if there are no others.
pub fn answer(all: &[(String, Releases)]) -> String {
    let active: Vec<_> = all.iter().filter(|(_, releases)| *releases != Releases::Retired).cloned().collect();
    let tenants = if active.is_empty() { all } else { &active };
    let Some(worst) = tenants.iter().map(|(_, releases)| *releases).max() else {
        return "the nodes that answer show no tenant, and so no key".to_owned();
    };
    if tenants.iter().all(|(_, releases)| releases.name() == worst.name()) {
        return format!("machines {}", worst.describe());
    }
    let mut parts: Vec<String> = Vec::new();
    let mut sorted: Vec<&(String, Releases)> = tenants.iter().collect();
    sorted.sort_by_key(|(name, releases)| (std::cmp::Reverse(*releases), name));
    for group in sorted.chunk_by(|one, other| one.1.name() == other.1.name()) {
        let (names, releases) = (group.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>(), group[0].1);
        parts.push(match releases {
            Releases::Work => format!("those of {} do", count(names.len(), "other tenant")),
            affected => format!("machines of {} {}", list_words(&names), affected.describe()),
        });
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    fn under(codes: &[&str], leases: Option<Millis>) -> Releases {
        Releases::under(codes.iter().filter_map(|code| Condition::with_code(code)), leases)
    }

    #[test]
    fn leases_bridge_missing_custodians_but_no_halt() {
        let lease = Some(Millis::seconds(42));
        assert_eq!(under(&["old-backup"], None), Releases::Work);
        assert_eq!(under(&["old-backup", "no-root"], None), Releases::NoRoot);
        assert_eq!(under(&["too-few-custodians"], lease), Releases::UntilLeasesEnd(Millis::seconds(42)));
        assert_eq!(under(&["too-few-custodians"], None), Releases::Stopped);
        assert_eq!(under(&["too-few-custodians", "releases-halted"], lease), Releases::Stopped);
    }

    #[test]
    fn the_answer_names_the_tenants_that_get_no_keys() {
        let of = |tenants: &[(&str, Releases)]| {
            answer(&tenants.iter().map(|(name, releases)| ((*name).to_owned(), *releases)).collect::<Vec<_>>())
        };
        let leases = Releases::UntilLeasesEnd(Millis::seconds(42));
        assert_snapshot!(
            "releases",
            of(&[]),
            of(&[("acme", Releases::Work), ("beta", Releases::Work)]),
            of(&[("acme", Releases::Stopped)]),
            of(&[("acme", leases)]),
            of(&[("acme", Releases::Work), ("beta", Releases::Stopped), ("club", leases), ("dock", Releases::Stopped)]),
            of(&[("acme", Releases::Unknown), ("beta", Releases::Part)]),
        );
    }
}
