//! The steps that let the planned nodes back up to buckets at two providers.

use keymesh_admin::report::plan::Step;
use keymesh_advisor::planner::Plan;

use super::node_step::DIR;
use super::steps::step;

/// A bucket to create.
struct Bucket {
    provider: &'static str,
    /// Its entry in `node.toml`.
    destination: String,
    /// The file with the nodes' credentials.
    credentials: &'static str,
    /// The steps at the provider.
    instructions: String,
}

/// The two buckets of a plan.
pub struct Buckets([Bucket; 2]);

impl Buckets {
    pub fn of(plan: &Plan) -> Self {
        Self(buckets(plan))
    }

    /// Returns the step of the person who prepares them.
    pub fn prepare(&self, person: &str) -> Step {
        let [one, other] = &self.0;
        let purpose = format!(
            "Creates the key that opens backups; keep it away from the nodes. Then create two buckets, in other accounts than the \
             nodes and without any expiry. {} {}",
            one.instructions, other.instructions
        );
        step(person, purpose, vec!["keymesh holder new safe --out safe.holder-key".to_owned()])
    }

    /// Returns the files that each node needs.
    pub fn files(&self) -> [&str; 3] {
        ["safe.holder", self.0[0].credentials, self.0[1].credentials]
    }

    /// Returns the options of `keymesh node join`.
    pub fn options(&self) -> String {
        let [one, other] = &self.0;
        format!(" --backup-to safe.holder --backup '{}' --backup '{}'", one.destination, other.destination)
    }

    /// Returns their section in `node.toml`.
    pub fn section(&self) -> String {
        let [one, other] = &self.0;
        format!(
            "\n[backup]\nto = [\"safe.holder\"]\ndestinations = [\"{}\", \"{}\"]\n",
            one.destination, other.destination
        )
    }

    /// Returns the step that adds them to nodes that run already.
    pub fn add_later(&self) -> Step {
        let commands = vec![
            format!("install -o keymesh -m 600 {} {DIR}", self.files().join(" ")),
            format!("printf '{}' >> {DIR}/node.toml", self.section().replace('\n', r"\n")),
            "systemctl restart keymesh".to_owned(),
        ];
        let purpose = "User data contains no credentials, so the nodes do not back up yet. Copy the card and the credentials to one \
                       node at a time, and run the commands as root.";
        step("each node", purpose, commands)
    }
}

/// Chooses two providers, preferably the nodes' own.
fn buckets(plan: &Plan) -> [Bucket; 2] {
    let name = format!("{}-keymesh-backups", plan.answers.name);
    let in_aws = plan.nodes.iter().find_map(|node| node.zone.strip_prefix("aws/"));
    let region = in_aws
        .map(|zone| zone.trim_end_matches(char::is_alphabetic))
        .filter(|region| region.ends_with(char::is_numeric));
    let region = region.unwrap_or("eu-west-1");
    let mut all = [
        Bucket {
            provider: "aws",
            destination: format!("s3://{name}?region={region}&credentials=backups-aws.env"),
            credentials: "backups-aws.env",
            instructions: format!(
                "At AWS, create {name} in {region}, with a policy that requires s3:if-none-match. Write AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY of a user with only s3:PutObject to backups-aws.env."
            ),
        },
        Bucket {
            provider: "gcp",
            destination: format!("gs://{name}?credentials=backups-google.json"),
            credentials: "backups-google.json",
            instructions: format!(
                "At Google, create {name}, and save the key of a service account with only roles/storage.objectCreator as \
                 backups-google.json."
            ),
        },
        Bucket {
            provider: "azure",
            destination: format!("az://{name}?account=ACCOUNT&credentials=backups-azure.sas"),
            credentials: "backups-azure.sas",
            instructions: format!(
                "At Azure, create the container {name}, and save a shared access signature with only the permission c as \
                 backups-azure.sas. Replace ACCOUNT below by its storage account."
            ),
        },
    ];
    all.sort_by_key(|bucket| plan.nodes.iter().all(|node| node.provider != bucket.provider));
    let [one, other, _] = all;
    [one, other]
}
