//! The steps that let the planned nodes back up to buckets at two providers.

use keymesh_admin::report::plan::Step;
use keymesh_advisor::planner::Plan;

use super::node_step::DIR;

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

/// Returns the steps for the person who prepares the buckets, and for the nodes.
pub fn steps(plan: &Plan, person: &str) -> [Step; 2] {
    let [one, other] = buckets(plan);
    let prepare = format!(
        "Creates the key that opens continuous backups; keep it away from the nodes. Then create two buckets, in other accounts than \
         the nodes and without any expiry. {} {}",
        one.instructions, other.instructions
    );
    let files = format!("safe.holder {} {}", one.credentials, other.credentials);
    let section =
        format!(r#"[backup]\nto = ["safe.holder"]\ndestinations = ["{}", "{}"]"#, one.destination, other.destination);
    let commands = vec![
        format!("install -o keymesh -m 600 {files} {DIR}"),
        format!(r"printf '\n{section}\n' >> {DIR}/node.toml"),
        "systemctl restart keymesh".to_owned(),
    ];
    let configure = "Copy the card and the credentials to one node after the other, and run the commands as root. `keymesh status` then \
                     shows up to when each backup is complete.";
    [
        (person, prepare, vec!["keymesh holder new safe --out safe.holder-key".to_owned()]),
        ("each node", configure.to_owned(), commands),
    ]
    .map(|(place, purpose, commands)| Step { place: place.to_owned(), purpose, commands, node_toml: None })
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
