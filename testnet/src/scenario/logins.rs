//! CI jobs log in at gateways with their issuer's tokens, while the issuer fails, changes its key, and is distrusted.

use std::fs;

use keymesh_clouds::key_server::KeyServer;
use keymesh_clouds::{KeyType, Signer, oidc};

use super::ScenarioSteps;
use super::scenario_mesh::ScenarioMesh;
use crate::clients::CLUSTER_CLIENT;
use crate::error::{TestnetError, promised};
use crate::gateways::GatewayMachine;
use crate::metadata::wall_now;
use crate::protocols::{RequestError, VaultClient, get_plain};
use crate::report::{Observed, Step};
use crate::search::{self, Needle};
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};

const ISS: &str = "https://ci.example";
const SUBJECT: &str = "repo:acme/shop:ref:refs/heads/main";
pub(super) const AUDIENCE: &str = "keys.example.com";

/// A tenant with two gateways.
#[derive(Debug)]
pub(super) struct LoginSite {
    pub mesh: ScenarioMesh,
    pub gateways: Vec<GatewayMachine>,
}

impl LoginSite {
    pub fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), gateways: Vec::new() }
    }

    /// Creates the tenant and enrols the machines.
    pub fn begin(&mut self) -> Result<(), TestnetError> {
        self.mesh.begin(&["founder"], "acme", &["admin"])?;
        let (net, tenant) = (&self.mesh.net, self.mesh.tenant()?);
        net.create_root(tenant, &THREE_NODES.map(|place| place.name), 2)?;
        net.set_up_releases(tenant)?;
        self.gateways = GatewayMachine::enrol_two(net, tenant)?.into();
        Ok(())
    }

    /// Runs a command as the admin, and reports its output.
    pub fn run(&self, report: &mut Observed, line: &str) -> Result<String, TestnetError> {
        let text = self.mesh.text_as_admin(&line.split(' ').collect::<Vec<_>>())?;
        report.say(&text);
        Ok(text)
    }

    /// Registers a client of both gateways.
    pub(crate) fn add_client(&self, report: &mut Observed, options: &str) -> Result<String, TestnetError> {
        let machines: Vec<&str> = self.gateways.iter().map(|gateway| gateway.instance.subject.as_str()).collect();
        self.run(report, &format!("client add {options} --protocol vault --gateway {}", machines.join(" ")))
    }

    pub(crate) fn start_gateways(&mut self) -> Result<(), TestnetError> {
        self.gateways.iter_mut().try_for_each(|gateway| gateway.start(&self.mesh.net, CLUSTER_CLIENT))
    }

    /// Writes a file, and returns its path.
    pub fn write(&self, name: &str, content: &str) -> Result<String, TestnetError> {
        let path = self.mesh.net.dir.join(name);
        fs::write(&path, content).map_err(TestnetError::io("write", &path))?;
        Ok(path.display().to_string())
    }

    /// Checks that the audit log shows a client's subject.
    pub(crate) fn expect_subject(&self, client: &str, subject: &str) -> Result<(), TestnetError> {
        let log = self.mesh.text_as_admin(&["audit", "--client", client])?;
        promised!(log.contains(&format!("sub {subject}")), "the audit log does not show {subject}:\n{log}");
        Ok(())
    }
}

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Logins {
    site: LoginSite,
    issuer: KeyServer,
    key: Signer,
}

impl ScenarioSteps for Logins {
    const NAME: &'static str = "logins";
    const ABOUT: &'static str = "CI jobs log in at gateways with their own tokens, until their issuer is distrusted";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[REGISTERED, UNREACHABLE, USED, ROTATED, ENDED];

    fn new(net: Testnet) -> Self {
        Self { site: LoginSite::new(net), issuer: KeyServer::start(""), key: Signer::root("first", KeyType::Rsa) }
    }

    fn into_net(self) -> Testnet {
        self.site.mesh.net
    }
}

impl Logins {
    fn token(&self, subject: &str) -> String {
        oidc::token(&self.key, &oidc::claims(ISS, subject, AUDIENCE, wall_now().0 / 1000))
    }

    fn job(&self, gateway: usize, token: &str) -> Result<VaultClient, TestnetError> {
        let gateway = &self.site.gateways[gateway];
        let client = VaultClient::new("deploy", "", gateway.addresses.vault, &gateway.authority())?;
        Ok(client.with_token("payments/ci/deploy", token))
    }

    /// Waits until the second gateway refuses a token with this code, or accepts it if there is none.
    fn expect(&self, token: &str, code: Option<&str>) -> Result<(), TestnetError> {
        let job = self.job(1, token)?;
        let answered = || {
            Ok(match (job.log_in().map_err(|error| error.to_string()), code) {
                (Err(error), Some(code)) if error.contains(code) => Ok(()),
                (Ok(_), Some(_)) => Err("the login succeeds".to_owned()),
                (result, _) => result.map(drop),
            })
        };
        self.site.mesh.net.wait(code.unwrap_or("a login"), TIMEOUT, answered).map(drop)
    }
}

const REGISTERED: Step<Logins> = Step {
    name: "registered",
    title: "An admin trusts the issuer, and registers a client without a secret",
    run: |Logins { site, issuer, .. }, report| {
        site.begin()?;
        let authority = site.write("issuer.pem", &issuer.authority.pem())?;
        let trust = format!("issuer trust ci --iss {ISS} --keys {} --authority {authority}", issuer.url());
        site.run(report, &trust)?;
        promised!(site.run(report, &trust)?.contains("already"), "a second run changes something");
        let broad = format!("payments/ci deploy --issuer ci --audience {AUDIENCE} --claim repository_id=4711");
        promised!(site.add_client(report, &broad)?.contains("every branch"), "a broad rule gets no warning");
        for options in
            ["--new-secret --out unused", "--issuer other", "--claim ref=main", "--max-age 1s", "--audience="]
        {
            let line = format!("client add payments/ci deploy {options}");
            report.say(site.mesh.refused_command(&line.split(' ').collect::<Vec<_>>())?["message"].to_string());
        }
        site.run(report, &format!("client add payments/ci deploy --claim sub={SUBJECT}"))?;
        site.run(report, "issuer list")?;
        site.start_gateways()
    },
};

const UNREACHABLE: Step<Logins> = Step {
    name: "unreachable",
    title: "While the issuer returns no keys, logins and metrics say so",
    run: |scenario, _| {
        scenario.expect(&scenario.token(SUBJECT), Some("503: issuer-unreachable"))?;
        let (_, metrics) = get_plain(scenario.site.gateways[1].addresses.monitoring, "/metrics")?;
        promised!(metrics.contains("keymesh_gateway_unreachable_issuers 1\n"), "no metric shows the failure");
        scenario.issuer.publish(&oidc::key_set(&[&scenario.key]));
        scenario.site.start_gateways()?;
        scenario.expect(&scenario.token(SUBJECT), None)
    },
};

const USED: Step<Logins> = Step {
    name: "used",
    title: "A job uses a secret; its subject is on record, and its token is in no log and on no node",
    run: |scenario, _| {
        let token = scenario.token(SUBJECT);
        scenario.job(0, &token)?.write("db", "correct horse")?;
        promised!(scenario.job(1, &token)?.read("db")?.1 == "correct horse", "the job reads another value");
        let other = scenario.token("repo:acme/shop:pull_request");
        scenario.expect(&other, Some("token-claim"))?;
        scenario.site.expect_subject("deploy", SUBJECT)?;
        let signatures =
            [token, other].map(|token| Needle::new("a token", token.as_bytes()[token.len() - 40..].to_vec()));
        let net = &scenario.site.mesh.net;
        for folder in net.nodes.iter().map(|node| node.dir.clone()).chain([net.dir.join("logs")]) {
            let (found, _) = search::files(&folder, &signatures)?;
            promised!(found.is_empty(), "{found:?}");
        }
        Ok(())
    },
};

const ROTATED: Step<Logins> = Step {
    name: "rotated",
    title: "The issuer replaces its key, and the first login with the new one succeeds",
    run: |scenario, _| {
        let old = scenario.token(SUBJECT);
        scenario.key = Signer::root("second", KeyType::P256);
        scenario.issuer.publish(&oidc::key_set(&[&scenario.key]));
        for gateway in [0, 1] {
            scenario.job(gateway, &scenario.token(SUBJECT))?.log_in()?;
        }
        scenario.expect(&old, Some("token-key"))
    },
};

const ENDED: Step<Logins> = Step {
    name: "ended",
    title: "Sessions work on both gateways, until their gateway is revoked or their issuer distrusted",
    run: |scenario, report| {
        let (site, token) = (&scenario.site, scenario.token(SUBJECT));
        let revoke = format!("machine revoke {} --reason stolen", site.gateways[0].instance.subject);
        let second = scenario.job(1, &token)?;
        // The second gateway wrote it, so the revocation of the first does not affect it.
        second.write("own", "value")?;
        for (gateway, line) in [(0, revoke.as_str()), (1, "issuer distrust ci")] {
            let session = scenario.job(gateway, &token)?.log_in()?;
            second.read_in(&session, "own")?;
            site.run(report, line)?;
            site.mesh.net.wait_equal(&site.mesh.net.all(), TIMEOUT)?;
            let read = second.read_in(&session, "own");
            promised!(matches!(read, Err(RequestError::Refused(_))), "after `{line}`, the session gets {read:?}");
        }
        let status = site.mesh.run_as_admin(&["status"])?;
        let is_shown = status.list("/conditions")?.iter().any(|condition| condition["code"] == "untrusted-issuer");
        promised!(is_shown, "`status` does not show that the client cannot log in");
        scenario.expect(&token, Some("issuer-untrusted"))
    },
};
