//! A custodian that sends false partials, and is publicly accused.
//!
//! One of five custodians signs partials that were computed with another share, while two instances keep requesting
//! keys. Every request succeeds. The agent detects the invalid partial and sends its node the custodian's signature on
//! it, and within seconds every node names that custodian. False accusations are impossible: a valid partial of an
//! honest custodian is refused as proof. A reshare replaces the dishonest custodian (I2, I5).

use keymesh_access::quorum;
use keymesh_client::error::ClientError;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::system;
use keymesh_mesh::accusation::AccusationRejected;
use keymesh_opening::Request;
use keymesh_wire::api::{QuorumRelease, QuorumReleased};
use keymesh_wire::body::{Contribution, CustodianAccusation};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, RequestId, TenantId};
use keymesh_wire::label::PartialPurpose;
use keymesh_wire::request::{QuorumRequest, Receipt};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::suite::{Level, Suite};
use serde_json::{Value, json};

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet, parsed};
use crate::topology::{FOUR_CLOUDS, Place};

/// The initial custodians.
const FIVE: [&str; 5] = ["aws-1", "aws-2", "gcp-1", "gcp-2", "azure-1"];
/// The dishonest custodian.
const LIAR: &str = "gcp-1";
/// The final custodians.
const HONEST: [&str; 5] = ["aws-1", "aws-2", "gcp-2", "azure-1", "own-1"];
/// Lease time in seconds. It is short, so that nodes request new leases continuously.
const LEASE: u64 = 2;
/// The time for which an agent retries, in seconds.
const RETRY_SECONDS: u32 = 10;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct LyingCustodian {
    mesh: ScenarioMesh,
    vault: String,
    disks: String,
}

impl ScenarioSteps for LyingCustodian {
    const NAME: &'static str = "lying-custodian";
    const ABOUT: &'static str =
        "a custodian sends false partials: every key is released, all nodes name the custodian, and it is replaced";
    const PLACES: &'static [Place] = &FOUR_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, FALSE, NAMED, KNOWN, ELSEWHERE, ASKED];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), vault: String::new(), disks: String::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl LyingCustodian {
    fn liar(&self) -> usize {
        self.mesh.net.at(LIAR)
    }

    /// Returns the custodians that one node names as accused.
    fn accused(&self, node: usize) -> Result<Value, TestnetError> {
        let tenant = self.mesh.tenant()?;
        let cli = self.mesh.net.cli_at(tenant.admins[0], &[node]).with(["--tenant", &tenant.id]);
        let shown = cli.json(["root", "status"])?.value;
        Ok(shown["roots"][0]["committees"][0]["accused"].clone())
    }

    /// Creates an accusation of an honest custodian, from a valid partial that the custodian signed.
    fn false_accusation(&self, of: NodeId) -> Result<CustodianAccusation, TestnetError> {
        let missing = |what: &str| TestnetError::Unexpected(format!("no {what}"));
        let (tenant, key): (TenantId, KeyId) = (parsed(&self.mesh.tenant()?.id)?, parsed(&self.vault)?);
        let agent = keyfile::load(&self.mesh.instance()?.identity, KeyKind::Agent)
            .map_err(|error| TestnetError::Unexpected(format!("cannot read the agent's key file: {error}")))?;
        let secret = SealingSecret::random(&mut system::randomness());
        let asked = QuorumRequest {
            suite: Suite::V1,
            tenant,
            request: RequestId::from_bytes(system::random_bytes()),
            agent: agent.principal(),
            issued: system::wall(),
            key,
            version: None,
            recipient: *secret.public().as_bytes(),
            receipt: Receipt::default(),
        };
        let signed = Verified::sign(asked, &agent);
        let net = &self.mesh.net;
        // Excluding these ensures that the node asks the custodian that is to be accused.
        let without = ["aws-2", "gcp-1"].iter().filter_map(|name| net.nodes[net.at(name)].id).collect();
        let release = QuorumRelease { request: signed.bytes().to_vec(), without, quote: None };
        let answer: QuorumReleased = net.nodes[net.at("aws-1")].client()?.post_json("/v1/quorum-release", &release)?;
        let part = answer.partials.iter().find(|part| part.custodian == of);
        let part = part.ok_or_else(|| missing("answer with the custodian's partial"))?;
        let request = Request {
            purpose: PartialPurpose::Release,
            tenant,
            request: signed.request,
            subject: BlobHash::of(&answer.capsule),
            recipient: signed.recipient,
            root: answer.root,
        };
        let binding = request.binding(&part.into());
        let given = Contribution::open(&secret, &binding, &part.sealed).map_err(|_| missing("partial for us"))?;
        let mesh = net.mesh.ok_or_else(|| missing("mesh"))?;
        let capsule = quorum::decode_committees(&answer.committees)
            .and_then(|committees| quorum::verified_capsule(mesh, tenant, &answer, &committees))
            .map_err(|error| TestnetError::Unexpected(format!("invalid capsule in the answer: {error}")))?;
        given.accuse(&binding, &capsule.head().to_bytes()).ok_or_else(|| missing("signature of the custodian"))
    }
}

const MESH: Step<LyingCustodian> = Step {
    name: "mesh",
    title: "Seven nodes, a root (3 of 5), a leased and a quorum key; two instances request them continuously",
    run: |scenario, report| {
        scenario.mesh.net.begin(&["founder-1"])?;
        // The false accusation is built from an unmasked partial.
        scenario.mesh.use_tenant(scenario.mesh.net.create_tenant_without_masks("acme", &["admin-1"], Level(6))?);
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        let (root, _) = scenario.mesh.net.create_root(scenario.mesh.tenant()?, &FIVE, 3)?;
        (_, scenario.disks) = scenario.mesh.keyring("disks", Some(LEASE))?;
        (_, scenario.vault) = scenario.mesh.keyring("vault", None)?;
        let second = scenario.mesh.enrol_two()?;
        let all = scenario.mesh.net.all();
        scenario.mesh.released(&all, &scenario.vault, "quorum")?;
        scenario.mesh.released(&all, &scenario.disks, "leased")?;
        scenario.mesh.start_load(&second, &scenario.vault, &scenario.disks, RETRY_SECONDS)?;
        report.say(format!("both keys are released under the root {root}"));
        report.note("pids", scenario.mesh.net.pids());
        Ok(())
    },
};

const FALSE: Step<LyingCustodian> = Step {
    name: "false",
    title: "An honest custodian is accused with a valid partial: the node refuses the accusation",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let honest = net.nodes[net.at("gcp-2")].id.ok_or_else(|| TestnetError::Unexpected("no id".into()))?;
        let accusation = scenario.false_accusation(honest)?;
        let agent = keyfile::load(&scenario.mesh.instance()?.identity, KeyKind::Agent)
            .map_err(|error| TestnetError::Unexpected(format!("cannot read the agent's key file: {error}")))?;
        let tenant = parsed(&scenario.mesh.tenant()?.id)?;
        let mut session = net.nodes[net.at("aws-1")].client()?.open_session(&agent, tenant)?;
        let refused = match quorum::accuse(&mut session, &accusation) {
            Err(ClientError::Wire { source, .. }) => source,
            Err(error) => return Err(error.into()),
            Ok(accused) => {
                return Err(TestnetError::Unexpected(format!("an honest custodian is accused: {accused:?}")));
            }
        };
        promised!(
            refused.code == Code::StatementInvalid && !refused.retryable,
            "refused for another reason: {refused}"
        );
        promised!(
            refused.message.contains(&AccusationRejected::Holds.to_string()),
            "refused for another reason: {refused}"
        );
        for node in net.all() {
            promised!(scenario.accused(node)? == json!([]), "{} accuses a custodian", net.nodes[node].place.name);
        }
        report.say(format!("{} ({:?})", refused.message, refused.code));
        report.note("refused", json!({ "code": refused.code, "message": refused.message }));
        Ok(())
    },
};

const NAMED: Step<LyingCustodian> = Step {
    name: "named",
    title: "A custodian starts to sign false partials: the agent still gets its key and names the custodian",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let _lying: Value =
            net.nodes[scenario.liar()].client()?.post_json("/v1/testing/lie", &json!({ "lies": true }))?;
        let liar = net.nodes[scenario.liar()].id.map(|id| id.to_string()).unwrap_or_default();
        let said = "is publicly accused";
        let mut told = None;
        net.wait("the agent's warning about the custodian", EQUAL, || {
            let mut all = Vec::new();
            // Each node asks its nearest custodians, so only some nodes ask the dishonest one.
            for node in net.all() {
                let got = scenario.mesh.released(&[node], &scenario.vault, "quorum")?;
                let warnings = got["warnings"].as_array().cloned().unwrap_or_default();
                all.extend(warnings.iter().filter_map(Value::as_str).map(str::to_owned));
            }
            told = all.iter().find(|text| text.contains(&liar) && text.contains(said)).cloned();
            Ok(if told.is_some() { Ok(()) } else { Err(format!("warnings {all:?}")) })
        })?;
        let told = told.unwrap_or_default();
        report.say(format!("the agent: {told}"));
        report.note("warning", told);
        Ok(())
    },
};

const KNOWN: Step<LyingCustodian> = Step {
    name: "known",
    title: "Every node names that custodian and no other, and shows its accuser and what to do",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let names = |accused: &Value| -> Vec<String> {
            let all = accused.as_array().map(Vec::as_slice).unwrap_or_default();
            all.iter().map(|one| one["custodian"].as_str().unwrap_or_default().to_owned()).collect()
        };
        net.wait("the accusation on every node", EQUAL, || {
            for node in net.all() {
                let named = names(&scenario.accused(node)?);
                if named != [LIAR] {
                    return Ok(Err(format!("{} names {named:?}", net.nodes[node].place.name)));
                }
            }
            Ok(Ok(()))
        })?;
        net.wait_equal(&net.all(), EQUAL)?;
        let words = scenario.mesh.text_as_admin(&["root", "status"])?;
        let line = words.lines().find(|line| line.contains("ACCUSED")).unwrap_or_default();
        let advice = format!("next: replace {LIAR} with `keymesh root reshare");
        promised!(line.contains(LIAR) && words.contains(&advice), "the status has no advice: {words}");
        report.say(line.trim().to_owned());
        let trust_report = scenario.mesh.run_as_admin(&["tenant", "trust-report"])?.value;
        let accused = trust_report["roots"][0]["accused"][0].clone();
        promised!(names(&accused) == [LIAR], "the trust report does not name the custodian: {accused}");
        report.note("accused", accused);
        Ok(())
    },
};

const ELSEWHERE: Step<LyingCustodian> = Step {
    name: "elsewhere",
    title: "Another node replaces the dishonest custodian, and no partial is false any more",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let tenant = scenario.mesh.tenant()?;
        let spec = format!("3 of {}", HONEST.join(" "));
        net.run_endorsed(tenant, &["root", "reshare", "--to", &spec])?;
        let committee = net.wait_epoch(tenant, &net.all(), 1, None, TIMEOUT)?;
        net.wait_slots(&net.all(), &HONEST, 1)?;
        net.wait_equal(&net.all(), EQUAL)?;
        promised!(
            committee["accused"][0]["custodian_still"] == false && !committee["members"].to_string().contains(LIAR),
            "the dishonest custodian is still a member: {committee}"
        );
        let got = scenario.mesh.released(&net.all(), &scenario.vault, "quorum")?;
        promised!(got["warnings"] == json!([]), "there are still warnings: {}", got["warnings"]);
        scenario.mesh.released(&net.all(), &scenario.disks, "leased")?;
        report.say(format!("epoch 1: {}", committee["phrase"].as_str().unwrap_or_default()));
        report.note("committee", committee);
        Ok(())
    },
};

const ASKED: Step<LyingCustodian> = Step {
    name: "asked",
    title: "All requests of the instances returned keys",
    run: |scenario, report| {
        scenario.mesh.end_load(report)?;
        Ok(())
    },
};
