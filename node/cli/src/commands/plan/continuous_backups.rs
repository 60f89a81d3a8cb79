//! The steps that let the planned nodes back up to buckets at two providers.

use std::path::Path;

use keymesh_admin::report::plan::Step;
use keymesh_admin::text::format::path_text;
use keymesh_advisor::planner::Plan;

use super::node_step::DIR;
use super::steps::step;

/// The recipient of backups whose key verifies and prunes them.
pub(crate) const SAFE: &str = "safe";
/// The recipient whose key stays offline. It is no recovery holder's, because a restore takes it to the new nodes.
pub(crate) const SPARE: &str = "spare";
/// The part of a mesh's name that fits into that of a bucket and its users.
const NAME_BYTES: usize = 39;
/// The part that fits into the name of a storage account.
const ACCOUNT_BYTES: usize = 17;

/// A bucket to create.
struct Bucket {
    provider: &'static str,
    /// Its entry in `node.toml`.
    destination: String,
    /// The file with the nodes' credentials. Without one, they use the identities of their machines.
    credentials: Option<&'static str>,
    /// The provider's commands for the bucket and its identities.
    script: String,
}

/// The two buckets of a plan.
pub(crate) struct Buckets {
    both: [Bucket; 2],
}

impl Buckets {
    pub fn of(plan: &Plan) -> Self {
        Self { both: buckets(plan) }
    }

    /// Returns the cards of the recipients.
    pub(crate) fn cards() -> [String; 2] {
        [SAFE, SPARE].map(|name| format!("{name}.holder"))
    }

    pub(crate) fn destinations(&self) -> [&str; 2] {
        self.both.each_ref().map(|bucket| bucket.destination.as_str())
    }

    /// Returns the files with the nodes' credentials.
    pub(crate) fn credentials(&self) -> Vec<&'static str> {
        self.both.iter().filter_map(|bucket| bucket.credentials).collect()
    }

    /// Returns the files with credentials for nodes, restores and pruning.
    pub(crate) fn all_credentials(&self) -> Vec<String> {
        let for_each_use = |file: &str| ["backups", "restore", "prune"].map(|user| file.replace("backups", user));
        self.credentials().into_iter().flat_map(for_each_use).collect()
    }

    /// Returns the names and contents of the scripts that create them.
    pub(crate) fn scripts(&self) -> [(String, String); 2] {
        self.both.each_ref().map(|bucket| (format!("bucket-{}.sh", bucket.provider), bucket.script.clone()))
    }

    /// Returns the step of the person who prepares them. `out` is the directory with the plan's files.
    pub(crate) fn prepare(&self, person: &str, out: Option<&Path>) -> Step {
        let [one, other] = self.scripts().map(|(name, _)| path_text(&out.unwrap_or(Path::new("")).join(name)));
        let source = if out.is_some() { "" } else { " `keymesh plan` writes both with --out DIR." };
        let purpose = format!(
            "Creates the two keys that open backups. Keep both away from the nodes, and move {SPARE}.holder-key to an offline \
             medium. Then read {one} and {other}, and run them with sh. Each creates a bucket, and identities for the \
             nodes, for restoring and for pruning.{source}"
        );
        step(
            person,
            purpose,
            [SAFE, SPARE].map(|name| format!("keymesh holder new {name} --out {name}.holder-key")).into(),
        )
    }

    /// Returns the files that each node needs.
    pub(crate) fn files(&self) -> Vec<String> {
        Self::cards().into_iter().chain(self.credentials().into_iter().map(str::to_owned)).collect()
    }

    /// Returns the options of `keymesh node join`.
    pub(crate) fn options(&self) -> String {
        let ([one, other], [safe, spare]) = (self.destinations(), Self::cards());
        format!(" --backup '{one}' --backup '{other}' --backup-to {safe} --backup-to {spare}")
    }

    /// Returns their section in `node.toml`.
    pub(crate) fn section(&self) -> String {
        let ([one, other], [safe, spare]) = (self.destinations(), Self::cards());
        format!("\n[backup]\nto = [\"{safe}\", \"{spare}\"]\ndestinations = [\"{one}\", \"{other}\"]\n")
    }

    /// Returns the step that adds them to nodes that run already.
    pub(crate) fn add_later(&self) -> Step {
        let commands = vec![
            format!("install -o keymesh -m 600 {} {DIR}", self.files().join(" ")),
            format!("printf '{}' >> {DIR}/node.toml", self.section().replace('\n', r"\n")),
            "systemctl restart keymesh".to_owned(),
            "keymesh backup probe".to_owned(),
        ];
        let purpose = "User data contains no credentials, so the nodes do not back up yet. Copy the cards and the credentials to one \
                       node at a time, and run the commands as root.";
        step("each node", purpose, commands)
    }
}

/// Chooses two providers. Nodes outside of Google would need a key for its buckets, which new organisations there forbid.
fn buckets(plan: &Plan) -> [Bucket; 2] {
    let slug = slug(&plan.answers.name);
    let name = format!("{slug}-keymesh-backups");
    let account = slug.chars().filter(|letter| *letter != '-').take(ACCOUNT_BYTES).collect::<String>() + "keymesh";
    let region = |provider: &str, default: &str| {
        let mut zones = plan.nodes.iter().filter_map(|node| node.zone.strip_prefix(provider)?.strip_prefix('/'));
        zones.find_map(|zone| region_of(provider, zone)).unwrap_or_else(|| default.to_owned())
    };
    let fill = |script: &str, region: &str| {
        script.replace("@NAME@", &name).replace("@ACCOUNT@", &account).replace("@REGION@", region)
    };
    let in_aws = region("aws", "eu-west-1");
    let aws = Bucket {
        provider: "aws",
        destination: format!("s3://{name}?region={in_aws}&credentials=backups-aws.env"),
        credentials: Some("backups-aws.env"),
        script: fill(include_str!("buckets/aws.sh"), &in_aws),
    };
    let other = match plan.nodes.iter().all(|node| node.provider == "gcp") {
        true => Bucket {
            provider: "gcp",
            destination: format!("gs://{name}?credentials=machine"),
            credentials: None,
            script: fill(include_str!("buckets/gcp.sh"), &region("gcp", "europe-west4")),
        },
        false => Bucket {
            provider: "azure",
            destination: format!("az://{name}?account={account}&credentials=backups-azure.sas"),
            credentials: Some("backups-azure.sas"),
            script: fill(include_str!("buckets/azure.sh"), &region("azure", "westeurope")),
        },
    };
    [aws, other]
}

/// Returns a mesh's name with only the characters that all providers accept.
fn slug(name: &str) -> String {
    let words = name.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut slug = Vec::from_iter(words).join("-").to_ascii_lowercase();
    slug.truncate(NAME_BYTES);
    if slug.is_empty() { "mesh".to_owned() } else { slug.trim_end_matches('-').to_owned() }
}

/// Returns the region of a zone, if that is named as its provider does it.
fn region_of(provider: &str, zone: &str) -> Option<String> {
    let has_direction = |word: &str| {
        word.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
            && ["north", "east", "south", "west", "central"].iter().any(|direction| word.contains(direction))
    };
    let is_area = |word: &str| word.len() >= 2 && word.bytes().all(|byte| byte.is_ascii_lowercase());
    match (provider, &zone.split('-').collect::<Vec<_>>()[..]) {
        ("aws", [area, direction, number, ..]) if area.len() == 2 && is_area(area) && has_direction(direction) => {
            Some(format!("{area}-{direction}-{}", number.trim_end_matches(char::is_alphabetic).parse::<u8>().ok()?))
        }
        ("gcp", [area, direction, ..])
            if is_area(area) && has_direction(direction) && direction.ends_with(char::is_numeric) =>
        {
            Some(format!("{area}-{direction}"))
        }
        ("azure", [region, ..]) if region.len() > "south".len() && has_direction(region) => Some((*region).to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::planner::Answers;

    use super::*;

    #[test]
    fn names_and_regions_are_those_that_providers_accept() {
        assert_eq!(["Acme_prod", "a..b_", "銀行"].map(slug), ["acme-prod", "a-b", "mesh"]);
        assert!(format!("{}-keymesh-backups-restore", slug(&"a".repeat(99))).len() < 64);
        for (provider, zone, region) in [
            ("aws", "eu-west-1a", Some("eu-west-1")),
            ("aws", "us-west-2-lax-1a", Some("us-west-2")),
            ("aws", "euw1-az1", None),
            ("gcp", "europe-west4-b", Some("europe-west4")),
            ("azure", "eastus2-1", Some("eastus2")),
            ("azure", "zone-1", None),
        ] {
            assert_eq!(region_of(provider, zone).as_deref(), region, "{zone}");
        }
    }

    #[test]
    fn no_plan_needs_a_key_of_google() {
        let second = |zones: [&str; 3]| {
            let plan =
                Plan::of(&Answers { clouds: zones.map(String::from).into(), ..Answers::default() }).expect("possible");
            let [_, bucket] = buckets(&plan);
            (bucket.provider, bucket.credentials)
        };
        assert_eq!(second(["gcp/a", "aws/a", "azure/a"]), ("azure", Some("backups-azure.sas")));
        assert_eq!(second(["gcp/a", "gcp/b", "gcp/c"]), ("gcp", None));
    }
}
