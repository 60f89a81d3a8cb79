//! The first version of a planned tenant's file, for `keymesh apply`.
//!
//! It has one fleet in the plan's first cloud. The values that only the user knows are placeholders, which `apply` refuses, so that
//! no one can admit the machines of an example account by mistake.

use keymesh_advisor::planner::Plan;

pub(crate) const FILE: &str = "tenant.toml";

/// A cloud in which machines can prove their identity.
pub struct Cloud {
    provider: &'static str,
    /// The name of a data disk in its launch template.
    pub disk: &'static str,
    entries: &'static str,
}

const CLOUDS: [Cloud; 3] = [
    Cloud {
        provider: "aws",
        disk: "/dev/sdf",
        entries: r#"[evidence]
clouds = ["aws"]

# Enable outbound identity federation in the account's IAM settings, which then show the issuer.
[issuers.aws]
iss = "https://<ID>.tokens.sts.global.api.aws"
keys = "https://<ID>.tokens.sts.global.api.aws/.well-known/jwks.json"

# Every machine with this role can enrol. The role needs sts:GetWebIdentityToken.
[fleets.web]
account = "aws:<ACCOUNT>"
issuer = "aws"
claims = { sub = "arn:aws:iam::<ACCOUNT>:role/<ROLE>" }
"#,
    },
    Cloud {
        provider: "gcp",
        disk: "data",
        entries: r#"[issuers.google]
iss = "https://accounts.google.com"
keys = "https://www.googleapis.com/oauth2/v3/certs"

# Every machine with this service account can enrol. Write the account's numeric uniqueId.
[fleets.web]
account = "gcp:<PROJECT>"
issuer = "google"
claims = { sub = "<ID>" }
"#,
    },
    Cloud {
        provider: "azure",
        disk: "lun0",
        entries: r#"[evidence]
clouds = ["azure"]

# Every machine in this subscription can enrol.
[fleets.web]
account = "azure:<SUBSCRIPTION>"
whole_subscription = true
"#,
    },
];

impl Cloud {
    /// Returns the first of the plan's clouds that can have a fleet.
    pub fn of(plan: &Plan) -> Option<&'static Self> {
        let mut providers = plan.answers.clouds.iter().filter_map(|zone| zone.split('/').next());
        providers.find_map(|provider| CLOUDS.iter().find(|cloud| cloud.provider == provider))
    }

    /// Returns the text of the file.
    pub(crate) fn file(&self, tenant: &str) -> String {
        format!(
            r#"# The tenant {tenant}, for `keymesh apply`. Replace every value in angle brackets, and keep the file in git.
# tenant-file.md in the manual describes all entries, and fleets.md the rules for other clouds.
version = 1
tenant = "{tenant}"

# No node can read the keys in this keyring.
[keyrings]
"default/web" = {{ class = "quorum" }}

# Each machine gets only the keys that it owns.
[policies."default/web"]
text = 'permit (principal, action == Action::"release", resource) when {{ context.owns }};'

{}keyring = "default/web"
"#,
            self.entries
        )
    }
}
