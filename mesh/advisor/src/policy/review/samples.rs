//! Sample instances and keys that show whether a rule can ever apply.
//!
//! A rule that compares facts only with literals can apply if and only if it applies to an instance whose facts are
//! literals of the rule or some other value. Trying those is therefore enough. The facts have the form that evidence
//! gives them.

use std::collections::BTreeSet;

use cedar_policy::{PolicyId, PolicySet};
use keymesh_mesh::evidence::forms::{instance_rule, is_instance, is_zone, provider_of, providers, region_of};
use keymesh_mesh::evidence::{PARAVISOR, join, kinds, snp, tdx};
use keymesh_mesh::policy::{Action, CedarRequest, Policy, PolicyRequest, Subject, Target};
use keymesh_mesh::view::{TenantView, class_name};
use keymesh_wire::body::{CustodyClass, InstanceFacts, Scope};
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId};
use keymesh_wire::name;
use keymesh_wire::time::WallTime;

use crate::policy::reading::Reading;

/// Maximum number of evaluations for one rule. A rule that can apply usually does so in one of the first.
const MAX_TRIALS: usize = 4000;

/// Checks whether evidence can give an instance this value of `attribute`: `zone`, `image`, `instance` and the like, as
/// policies call them.
///
/// # Errors
/// A description of the valid form.
pub fn attestable(attribute: &str, value: &str) -> Result<(), &'static str> {
    let attribute = if attribute == "gateway" { "instance" } else { attribute };
    // Machines without a cloud provider.
    let is_joined = match attribute {
        "provider" | "zone" => value == join::PROVIDER,
        "instance" => {
            value.split_once(':').is_some_and(|(place, name)| place == join::PROVIDER && name::is_valid(name))
        }
        _ => false,
    };
    if is_joined {
        return Ok(());
    }
    let hex = |text: &str| !text.is_empty() && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let (possible, form) = match attribute {
        "account" => (
            providers().any(|provider| (provider.is_account)(value)),
            "an account is 12 digits (AWS), a project id (GCP) or a subscription id (Azure)",
        ),
        "attested_by" => (
            kinds().any(|kind| kind.to_string() == value),
            "no such kind of evidence exists; see `keymesh evidence trust --help`",
        ),
        "image" => (
            value.is_empty() || providers().any(|provider| (provider.is_image)(value)),
            "an image looks like ami-0123456789abcdef0 or azure/22_04-lts-gen2",
        ),
        "instance" => (is_instance(value), instance_rule(value)),
        "measured" if value.starts_with("mrtd") || value.starts_with("rtmr") => {
            let fits = |(name, digest): (&str, &str)| {
                tdx::REGISTERS.contains(&name) && digest.len() == 2 * tdx::REGISTER_BYTES && hex(digest)
            };
            let form = "a measurement of TDX is mrtd: or rtmr0: to rtmr3:, then 96 digits in lower-case hex";
            (value.split_once(':').is_some_and(fits), form)
        }
        "measured"
            if value.starts_with(snp::LAUNCH) || value.starts_with(PARAVISOR) && !value.starts_with("paravisor-") =>
        {
            let fits = |(name, digest): (&str, &str)| {
                [snp::LAUNCH, PARAVISOR].contains(&name) && digest.len() == 2 * tdx::REGISTER_BYTES && hex(digest)
            };
            (
                value.split_once(':').is_some_and(fits),
                "launch: and paravisor: are followed by 96 digits in lower-case hex",
            )
        }
        "measured" => {
            let register = value.strip_prefix("pcr").or_else(|| value.strip_prefix("paravisor-pcr"));
            let register = register.and_then(|rest| rest.split_once(':'));
            let fits = register.is_some_and(|(number, digest)| number.parse::<u8>().is_ok() && hex(digest));
            let is_tpm = value.strip_prefix("tpm:").is_some_and(hex);
            (fits || is_tpm, "a measurement looks like pcr7:5f3c… or tpm:5f3c…, in lower-case hex")
        }
        "provider" => (provider_of(value).is_some_and(|provider| provider.name == value), PROVIDERS),
        "region" => (is_plain(value), "a region looks like eu-west-1"),
        "spiffe_id" => (value.starts_with("spiffe://"), "a SPIFFE id looks like spiffe://example.org/web"),
        "zone" if value.contains('/') && provider_of(value).is_none() => (false, PROVIDERS),
        "zone" => (is_zone(value), "an instance's zone looks like aws/eu-west-1a"),
        "class" => (matches!(value, "leased" | "quorum"), "a key's class is leased or quorum"),
        "client" => (name::is_valid(value), "a client's name consists of a-z, 0-9, `.`, `_` and `-`"),
        _ => (true, ""),
    };
    if possible { Ok(()) } else { Err(form) }
}

const PROVIDERS: &str =
    "the provider must be aws, gcp or azure, or join for machines that enrol with a launch ticket alone";

fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// Checks whether a `like` pattern can match a value of an attribute, judging by the text before its first `*`.
///
/// # Errors
/// Like [`attestable`].
pub(super) fn matchable(attribute: &str, pattern: &str) -> Result<(), &'static str> {
    let start = pattern.split('*').next().unwrap_or_default();
    let names = providers().map(|provider| provider.name).chain([join::PROVIDER]);
    let beginnings: Vec<String> = match attribute {
        "zone" => names.map(|name| format!("{name}/")).collect(),
        "image" => vec!["ami-".to_owned(), "azure/".to_owned()],
        "instance" | "gateway" => names.map(|name| format!("{name}:")).collect(),
        _ => return Ok(()),
    };
    let fits = |common: &String| start.starts_with(common.as_str()) || common.starts_with(start);
    if beginnings.iter().any(fits) { Ok(()) } else { attestable(attribute, start) }
}

/// Returns the value with the prefix that its form requires, if that makes it valid.
pub fn completed(attribute: &str, value: &str) -> Option<String> {
    let value = value.trim().to_lowercase();
    let candidates = match attribute {
        // Only Google's zones end with a separate letter, as in `europe-west1-b`.
        "zone" if !value.contains('/') => vec![format!("gcp/{value}"), format!("{PROVIDER}{value}")],
        "region" => value.split_once('/').map(|(_, region)| region.to_owned()).into_iter().collect(),
        "image" => vec![format!("ami-{value}")],
        _ => Vec::new(),
    };
    let possible = |candidate: &String| attestable(attribute, candidate).is_ok();
    [value].into_iter().chain(candidates).find(possible)
}

/// Returns the keys to try rules on: the existing ones in the scope, and a future one in each of its keyrings and
/// namespaces.
pub(super) fn targets(tenant: &TenantView, scope: Scope) -> Vec<Target> {
    let state = tenant.tenant();
    let is_within = |place: Scope| state.covers(&scope, &place);
    let rings = state.keyrings.iter().filter(|(id, _)| is_within(Scope::Keyring(**id)));
    let mut targets: Vec<Target> =
        rings.map(|(id, keyring)| future(tenant, *id, keyring.namespace, class_name(&keyring.class))).collect();
    // A future keyring of either class.
    for namespace in state.namespaces.keys().filter(|id| is_within(Scope::Namespace(**id))) {
        let classes = [class_name(&CustodyClass::Quorum), "leased"];
        targets.extend(classes.map(|class| future(tenant, KeyringId::from_bytes([0; 32]), *namespace, class)));
    }
    let rings = state.keyrings.keys().copied().filter(|id| is_within(Scope::Keyring(*id)));
    let rings: BTreeSet<KeyringId> = rings.collect();
    // Take one more than the maximum number of trials, which shows that not all keys were tried.
    let here = state.keys.iter().filter(|(_, key)| rings.contains(&key.keyring)).take(MAX_TRIALS + 1);
    targets.extend(here.filter_map(|(id, _)| tenant.target(id)).map(|key| key.target.clone()));
    targets
}

fn future(tenant: &TenantView, keyring: KeyringId, namespace: NamespaceId, class: &str) -> Target {
    let state = tenant.tenant();
    let namespaces: Vec<(NamespaceId, &str)> = state.enclosing(namespace).into_iter().map(|id| (id, "")).collect();
    Target::new(&PolicyRequest {
        action: Action::Release,
        facts: &facts(),
        key: KeyId::from_bytes([0; 32]),
        key_name: "",
        keyring,
        keyring_name: "",
        namespaces: &namespaces,
        tenant: state.tenant,
        class,
        now: WallTime(0),
        approvals: 0,
        receipt: true,
        client: None,
        is_owner: false,
        is_reserved: false,
    })
}

/// Returns facts that no policy names, in the form that evidence gives them.
pub fn facts() -> InstanceFacts {
    InstanceFacts {
        instance: "aws:000000000000:i-0".to_owned(),
        provider: "aws".to_owned(),
        account: "000000000000".to_owned(),
        region: "any-region-0".to_owned(),
        zone: "aws/any-region-0z".to_owned(),
        image: "ami-0".to_owned(),
        pending: WallTime(0),
        launched_by: "any-launcher".to_owned(),
        further: None,
    }
}

/// Returns whether the rule applies to any instance and any of the `targets`, or `None` if trying cannot tell.
pub(super) fn can_apply(policy: &Policy, id: &PolicyId, rule: &Reading, targets: &[Target]) -> Option<bool> {
    // All sample instances belong to AWS.
    let is_elsewhere = |(attribute, value): &(String, String)| match attribute.as_str() {
        "zone" | "instance" => provider_of(value).is_none_or(|provider| provider.name != "aws"),
        "account" => value.len() != 12 || value.contains(|digit: char| !digit.is_ascii_digit()),
        "image" => !value.starts_with("ami-"),
        _ => false,
    };
    if !rule.is_simple || targets.is_empty() || rule.values.iter().any(is_elsewhere) {
        return None;
    }
    let alone = policy.policies().find(|candidate| candidate.id() == id)?.clone();
    let alone = PolicySet::from_policies([alone]).ok()?;
    let mut trials = 0;
    for facts in instances(rule) {
        let subject = Subject::new(&facts);
        for target in targets {
            let response = CedarRequest::new(Action::Release, &subject, target).evaluate(&alone);
            let has_failed = response.diagnostics().errors().next().is_some();
            if !has_failed && response.diagnostics().reason().next().is_some() {
                return Some(true);
            }
            trials += 1;
            if trials == MAX_TRIALS || has_failed {
                return None;
            }
        }
    }
    Some(false)
}

/// Returns all consistent combinations of facts in which each fact is a literal of the rule or some other value.
fn instances(rule: &Reading) -> impl Iterator<Item = InstanceFacts> {
    let other = facts();
    let literals = |attribute: &str| -> Vec<String> {
        let named = rule.values.iter().filter(|(of, value)| of == attribute && attestable(of, value).is_ok());
        named.map(|(_, value)| value.clone()).collect()
    };
    let (zones, named) = (literals("zone"), literals("instance"));

    let regions = zones.iter().map(|zone| region_of(zone)).chain(literals("region")).chain([other.region]);
    let places = regions.flat_map(|region| {
        let within = zones.iter().filter(|zone| zone[PROVIDER.len()..].starts_with(&region)).cloned();
        within.chain([format!("{PROVIDER}{region}z")]).map(|zone| (region.clone(), zone)).collect::<Vec<_>>()
    });
    let accounts = named.iter().filter_map(|id| id.split(':').nth(1)).map(str::to_owned);
    let accounts = accounts.chain(literals("account")).chain([other.account]);
    let machines = accounts.flat_map(|account| {
        let within = named.iter().filter(|id| id.split(':').nth(1) == Some(&account)).cloned();
        within.chain([format!("aws:{account}:i-0")]).map(|instance| (account.clone(), instance)).collect::<Vec<_>>()
    });
    let (places, machines) = (distinct(places), distinct(machines));
    let images = distinct(literals("image").into_iter().chain([other.image]));
    let launchers = distinct(literals("launched_by").into_iter().chain([other.launched_by]));
    let around = rule.numbers.iter().flat_map(|at| [at.saturating_sub(1), *at, at.saturating_add(1)]);
    let times = distinct(around.filter_map(|at| u64::try_from(at).ok()).chain([1_700_000_000_000]));

    // Decode each number into one index per fact.
    (0..places.len() * machines.len() * images.len() * launchers.len() * times.len()).map(move |mut number| {
        let mut next = |parts: usize| {
            let place = number % parts;
            number /= parts;
            place
        };
        let (region, zone) = places[next(places.len())].clone();
        let (account, instance) = machines[next(machines.len())].clone();
        InstanceFacts {
            instance,
            provider: "aws".to_owned(),
            account,
            region,
            zone,
            image: images[next(images.len())].clone(),
            launched_by: launchers[next(launchers.len())].clone(),
            pending: WallTime(times[next(times.len())]),
            further: None,
        }
    })
}

/// Prefix of the zones of all sample instances.
const PROVIDER: &str = "aws/";

/// Removes duplicates but keeps the order. Literals come first, so that a rule that can apply does so early.
fn distinct<T: PartialEq>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut distinct = Vec::new();
    for value in values {
        if !distinct.contains(&value) {
            distinct.push(value);
        }
    }
    distinct
}
