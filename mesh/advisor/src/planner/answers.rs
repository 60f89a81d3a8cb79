//! What the operators of a future mesh want: one field for each question of `keymesh plan`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;

use keymesh_wire::limits::NAME_BYTES;
use keymesh_wire::name;
use serde::{Deserialize, Serialize};

use super::layout::Zone;

/// The maximum number of zones in a plan.
pub(super) const MAX_ZONES: usize = 12;
/// The maximum length of a provider's name, because the names of its nodes begin with it.
const MAX_PROVIDER_BYTES: usize = 40;
/// The maximum length of a domain, so that nodes' names fit in front of it.
const MAX_DOMAIN_BYTES: usize = 180;
const MACHINES: RangeInclusive<u32> = 1..=1_000_000;
const KEYS: RangeInclusive<u32> = 1..=10_000_000;
const ADMINS: RangeInclusive<u32> = 1..=16;
const DISHONEST: RangeInclusive<u32> = 0..=2;

/// The answers to all questions about a mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answers {
    /// The name of the mesh and of its first tenant.
    pub name: String,
    /// The domain in which each node has a name, such as `aws-1.keymesh.example`.
    pub domain: String,
    /// Zones in clouds, as `provider/zone`.
    pub clouds: Vec<String>,
    /// Halls of the tenant's own data centres, as `company/hall`.
    pub own: Vec<String>,
    /// Zones in which a service provider runs nodes for the tenant, as `provider/zone`.
    pub service_provider: Vec<String>,
    /// The number of machines that request keys.
    pub machines: u32,
    pub keys: u32,
    /// The hardware that protects the key files of nodes.
    pub hardware: Hardware,
    pub admins: u32,
    /// The number of admins who have to agree to a guarded change.
    pub approvals: u32,
    /// The number of custodians in each committee that may be dishonest without being able to hide a revocation.
    pub dishonest_nodes: u32,
    /// The largest part of the mesh without which keys are still released.
    pub releases_survive: FailureDomain,
    /// The largest part of the mesh without which machines still enrol, revocations take effect, and rights and custodians
    /// can be changed.
    pub changes_survive: FailureDomain,
}

/// The hardware that protects a node's key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hardware {
    None,
    Tpm,
    Hsm,
}

/// A part of the mesh that fails as a whole. Each one contains the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureDomain {
    Node,
    Zone,
    /// All zones of one owner of hardware.
    Provider,
}

impl FailureDomain {
    pub const ALL: [Self; 3] = [Self::Node, Self::Zone, Self::Provider];
}

impl fmt::Display for FailureDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Zone => "zone",
            Self::Provider => "provider",
        })
    }
}

/// An answer that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}`: {problem}")]
pub struct AnswerError {
    /// The field of [`Answers`].
    pub field: &'static str,
    /// The problem, and what to write instead.
    pub problem: String,
}

impl Default for Answers {
    /// Returns the answers that `keymesh plan` suggests. They contain no zones.
    fn default() -> Self {
        Self {
            name: "acme".to_owned(),
            domain: "keymesh.example".to_owned(),
            clouds: Vec::new(),
            own: Vec::new(),
            service_provider: Vec::new(),
            machines: 100,
            keys: 100,
            hardware: Hardware::Tpm,
            admins: 3,
            approvals: 2,
            dishonest_nodes: 1,
            releases_survive: FailureDomain::Zone,
            changes_survive: FailureDomain::Node,
        }
    }
}

impl Answers {
    /// Checks the answers in the order of their fields, and returns the first error. It does not check whether any mesh can
    /// survive the wanted failures.
    pub fn check(&self) -> Result<(), AnswerError> {
        let wrong = |field, problem| Err(AnswerError { field, problem });
        match name::new_name(&self.name) {
            Ok(plain) if plain == self.name => {}
            Ok(plain) => return wrong("name", format!("write `{plain}`, without spaces or quotes around it")),
            Err(error) => return wrong("name", error.to_string()),
        }
        if !is_domain(&self.domain) {
            return wrong("domain", "write a domain in small letters, such as `keymesh.example`".to_owned());
        }
        self.check_zones()?;
        self.check_owners()?;
        for (field, number, range) in [
            ("machines", self.machines, MACHINES),
            ("keys", self.keys, KEYS),
            ("admins", self.admins, ADMINS),
            ("approvals", self.approvals, 1..=self.admins),
            ("dishonest_nodes", self.dishonest_nodes, DISHONEST),
        ] {
            if !range.contains(&number) {
                return wrong(field, format!("write a number from {} to {}", range.start(), range.end()));
            }
        }
        Ok(())
    }

    /// Returns true if at least one zone is named.
    pub fn has_zones(&self) -> bool {
        !(self.clouds.is_empty() && self.own.is_empty() && self.service_provider.is_empty())
    }

    /// Checks each zone, and that every provider belongs to one question.
    fn check_zones(&self) -> Result<(), AnswerError> {
        let mut zones: BTreeSet<&str> = BTreeSet::new();
        let mut fields: BTreeMap<&str, &'static str> = BTreeMap::new();
        for (field, named) in
            [("clouds", &self.clouds), ("own", &self.own), ("service_provider", &self.service_provider)]
        {
            let wrong = |problem| Err(AnswerError { field, problem });
            for zone in named {
                let Some(provider) = provider_of(zone) else {
                    let small = zone.to_lowercase();
                    if provider_of(&small).is_some() {
                        return wrong(format!("`{zone}` has capitals; write `{small}`"));
                    }
                    let start: String = zone.chars().take(80).collect();
                    let example = if field == "own" { "bank/hall-1" } else { "aws/eu-west-1a" };
                    return wrong(format!("`{start}` is no zone; write `provider/zone`, such as `{example}`"));
                };
                let earlier = *fields.entry(provider).or_insert(field);
                if earlier != field {
                    return wrong(format!("{provider} is also in `{earlier}`; each owner of hardware belongs to one"));
                }
                if !zones.insert(zone) {
                    return wrong(format!("{zone} is named twice"));
                }
            }
            if zones.len() > MAX_ZONES {
                return wrong(format!("a plan has at most {MAX_ZONES} zones; add others later"));
            }
            if !self.has_zones() && field == "service_provider" {
                return wrong("name at least one zone: of a cloud, of your own or of a service provider".to_owned());
            }
        }
        Ok(())
    }

    /// Checks that there is one service provider at most.
    fn check_owners(&self) -> Result<(), AnswerError> {
        if providers_of(&self.service_provider).len() > 1 {
            let problem = "name the zones of one service provider only".to_owned();
            return Err(AnswerError { field: "service_provider", problem });
        }
        Ok(())
    }

    /// Returns the provider that would have all nodes, unless the tenant has hardware of its own.
    pub(super) fn only_provider(&self) -> Option<&str> {
        let providers = &providers_of(&self.clouds) | &providers_of(&self.service_provider);
        providers.first().copied().filter(|_| providers.len() == 1 && self.own.is_empty())
    }

    /// Returns the zones of each committee. A service provider and its customer each have their own.
    pub(super) fn committees(&self) -> Vec<Vec<Zone>> {
        let zones = |named: &[String], own: bool| -> Vec<Zone> {
            let zone = |name: &String| Zone {
                name: name.clone(),
                provider: provider_of(name).unwrap_or_default().to_owned(),
                own,
                is_accepted: self.only_provider().is_some(),
                nodes: None,
            };
            named.iter().map(zone).collect()
        };
        let customer = [zones(&self.clouds, false), zones(&self.own, true)].concat();
        let service_provider = zones(&self.service_provider, false);
        [service_provider, customer].into_iter().filter(|zones| !zones.is_empty()).collect()
    }
}

fn providers_of(zones: &[String]) -> BTreeSet<&str> {
    zones.iter().filter_map(|zone| provider_of(zone)).collect()
}

/// Returns the provider in a zone that is written as `provider/zone`, or `None` for another text.
fn provider_of(zone: &str) -> Option<&str> {
    let (provider, rest) = zone.split_once('/')?;
    let is_valid = is_label(provider) && provider.len() <= MAX_PROVIDER_BYTES && name::is_valid(rest);
    (is_valid && zone.len() <= NAME_BYTES).then_some(provider)
}

fn is_domain(text: &str) -> bool {
    let is_number = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= MAX_DOMAIN_BYTES && text.split('.').all(is_label) && !is_number
}

/// Returns true for a part of a host name.
fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) && !text.starts_with('-') && !text.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zones(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn errors_name_the_field_and_what_to_write() {
        let sound =
            || Answers { clouds: zones(&["aws/a", "gcp/a"]), own: zones(&["bank/hall-1"]), ..Answers::default() };
        assert_eq!(sound().check(), Ok(()));
        let refusal = |change: fn(&mut Answers)| {
            let mut answers = sound();
            change(&mut answers);
            answers.check().expect_err("refused").to_string()
        };
        for (error, expected) in [
            (refusal(|answers| answers.name = "Acme".into()), "`name`: `Acme` is not a valid name"),
            (refusal(|answers| answers.domain = "keymesh example".into()), "`domain`: write a domain"),
            (refusal(|answers| answers.clouds.push("aws".into())), "`clouds`: `aws` is no zone; write `provider/zone`"),
            (refusal(|answers| answers.clouds.push("aws/a".into())), "`clouds`: aws/a is named twice"),
            (refusal(|answers| answers.clouds.push("AWS/b".into())), "`clouds`: `AWS/b` has capitals; write `aws/b`"),
            (refusal(|answers| answers.own.push("aws/b".into())), "`own`: aws is also in `clouds`"),
            (refusal(|answers| answers.keys = 0), "`keys`: write a number from 1 to 10000000"),
            (refusal(|answers| answers.approvals = 4), "`approvals`: write a number from 1 to 3"),
        ] {
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn only_a_provider_with_all_nodes_has_to_be_accepted() {
        let alone = Answers { clouds: zones(&["aws/a", "aws/b", "aws/c"]), ..Answers::default() };
        assert_eq!((alone.check(), alone.only_provider()), (Ok(()), Some("aws")));
        let hosted = Answers { service_provider: zones(&["hoster/a"]), ..alone.clone() };
        assert_eq!(hosted.only_provider(), None);
        assert_eq!(Answers { clouds: Vec::new(), ..hosted }.only_provider(), Some("hoster"));
        assert_eq!(Answers { own: zones(&["bank/hall-1"]), ..alone }.only_provider(), None);
    }
}
