//! The real `vault` logs in with tokens of two real API servers of Kubernetes, which have the same `iss`.

use std::fs;

use keymesh_clouds::KeyType;

use super::ScenarioSteps;
use super::logins::{AUDIENCE, LoginSite};
use crate::error::{TestnetError, promised};
use crate::kubernetes::{Cluster, ISS};
use crate::packages;
use crate::report::Step;
use crate::testnet::Testnet;
use crate::tool::{Answer, Tool};
use crate::topology::{Place, THREE_NODES};

const SUBJECT: &str = "system:serviceaccount:shop:web";
const PROD: usize = 0;
const STAGING: usize = 1;
/// The client of each cluster.
const ROLES: [&str; 2] = ["payments/prod/web", "payments/staging/web"];

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Pods {
    site: LoginSite,
    clusters: Vec<Cluster>,
}

impl ScenarioSteps for Pods {
    const NAME: &'static str = "pods";
    const ABOUT: &'static str = "vault logs in with tokens of two real Kubernetes clusters; needs micromamba";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[CLUSTERS, LOGGED_IN, AGENT, REFUSED];

    fn new(net: Testnet) -> Self {
        Self { site: LoginSite::new(net), clusters: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.site.mesh.net
    }
}

impl Pods {
    fn vault(&self, gateway: usize, session: &str, line: &str) -> Result<Answer, TestnetError> {
        let (net, gateway) = (&self.site.mesh.net, &self.site.gateways[gateway]);
        let vault = Tool::new(&packages::from_conda("vault", "vault=2.0.1")?, &net.dir.join("logs/vault.log"));
        let variables = [
            ("HOME", net.dir.display().to_string()),
            ("VAULT_ADDR", format!("https://{}", gateway.addresses.vault)),
            ("VAULT_CACERT", gateway.authority().display().to_string()),
            ("VAULT_TOKEN", session.to_owned()),
        ];
        vault.settings(&variables).working_in(&net.dir).run(line.split(' '))
    }

    fn log_in(&self, mount: &str, role: &str, token: &str) -> Result<Answer, TestnetError> {
        self.site.write("token", token)?;
        self.vault(0, "", &format!("write -format=json auth/{mount}/login role={role} jwt=@token"))
    }
}

const CLUSTERS: Step<Pods> = Step {
    name: "clusters",
    title: "An admin trusts one cluster by the address of its keys, and another by the keys themselves",
    run: |Pods { site, clusters }, report| {
        let prod = Cluster::start(&site.mesh.net, "prod", KeyType::Rsa)?;
        let staging = Cluster::start(&site.mesh.net, "staging", KeyType::P256)?;
        site.begin()?;
        let published = format!("{} --authority {}", prod.publish_keys()?, prod.authority.display());
        let endorsed = site.write("staging.json", &staging.keys()?)?;
        for (name, keys, audience) in [("prod", published, AUDIENCE), ("staging", endorsed, ISS)] {
            site.run(report, &format!("issuer trust {name} --iss {ISS} --keys {keys}"))?;
            let options = format!("payments/{name} web --issuer {name} --audience {audience} --claim sub={SUBJECT}");
            let warns = site.add_client(report, &options)?.contains("every recipient");
            promised!(warns == (audience == ISS), "only the cluster's own audience needs a warning");
        }
        *clusters = vec![prod, staging];
        site.start_gateways()
    },
};

const LOGGED_IN: Step<Pods> = Step {
    name: "logged-in",
    title: "A pod of each cluster logs in, and uses its own secret through both gateways",
    run: |scenario, _| {
        for (cluster, mount, audiences) in [(PROD, "jwt", &[AUDIENCE][..]), (STAGING, "kubernetes", &[])] {
            let (role, token) = (ROLES[cluster], scenario.clusters[cluster].token("web", audiences)?);
            let session = scenario.log_in(mount, role, &token)?.done()?.text("/auth/client_token")?;
            scenario.vault(0, &session, &format!("kv put secret/db password={role}"))?.done()?;
            let read = scenario.vault(1, &session, "kv get -format=json secret/db")?.done()?;
            promised!(read.text("/data/data/password")? == role, "{role} reads another secret");
        }
        scenario.site.expect_subject("web", SUBJECT)
    },
};

const AGENT: Step<Pods> = Step {
    name: "agent",
    title: "Vault Agent logs in with its method for Kubernetes, and writes the secret to a file",
    run: |scenario, _| {
        let (site, role) = (&scenario.site, ROLES[PROD]);
        let config = serde_json::json!({
            "auto_auth": { "method": [{ "type": "kubernetes", "config": { "role": role, "token_path": "token" } }] },
            "template": [{
                "contents": "{{ with secret \"secret/db\" }}{{ .Data.data.password }}{{ end }}",
                "destination": "password",
            }],
        });
        site.write("token", &scenario.clusters[PROD].token("web", &[AUDIENCE])?)?;
        site.write("agent.json", &config.to_string())?;
        scenario.vault(1, "", "agent -config=agent.json -exit-after-auth")?.done()?;
        let written = fs::read_to_string(site.mesh.net.dir.join("password")).unwrap_or_default();
        promised!(written == role, "the agent wrote `{written}`");
        Ok(())
    },
};

const REFUSED: Step<Pods> = Step {
    name: "refused",
    title: "Tokens of the other cluster, another account or another audience are refused with their reasons",
    run: |scenario, report| {
        for (cluster, account, audience, role, reason) in [
            (STAGING, "web", AUDIENCE, ROLES[PROD], "token-key"),
            (PROD, "web", ISS, ROLES[STAGING], "token-key"),
            (PROD, "other", AUDIENCE, ROLES[PROD], "token-claim"),
            (PROD, "web", ISS, ROLES[PROD], "token-audience"),
            (PROD, "web", AUDIENCE, "web", "invalid role"),
        ] {
            let answer =
                scenario.log_in("kubernetes", role, &scenario.clusters[cluster].token(account, &[audience])?)?;
            promised!(!answer.succeeded() && answer.stderr.contains(reason), "expected {reason}: {}", answer.stderr);
            report.say(answer.stderr.lines().last().unwrap_or_default());
        }
        Ok(())
    },
};
