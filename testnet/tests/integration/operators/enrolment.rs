//! Instances that enrol again, late, or while a custodian is down, and the effect of a second root on them.

use std::fs;

use keymesh_agent::metadata::Metadata;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::instance::{Instance, Launch};
use keymesh_testnet::metadata::wall_now;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::Answer;
use keymesh_testnet::tpm::Tpm;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::ids::{PrincipalId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::WallTime;
use serde_json::Value;

const DAY: u64 = 24 * 3600 * 1000;

fn ago(millis: u64) -> WallTime {
    WallTime(wall_now().0 - millis)
}

/// A mesh with an instance.
struct Fixture(ReadyMesh);

impl Fixture {
    fn launch(&self, name: &'static str, id: &'static str) -> Instance {
        let (net, all) = (&self.0.net, self.0.net.all());
        let tenant = &self.0.tenant.id;
        let launch = Launch { name, id, zone: "eu-west-1a", launcher: "deploy", tenant, nodes: &all };
        Instance::launch(net, launch).expect("an instance")
    }

    fn admin(&self, line: &[&str]) -> Answer {
        let admin = self.0.net.cli_as("admin").with(["--tenant", &self.0.tenant.id]);
        admin.run(line).expect("the command runs")
    }

    /// Enrols an instance, which must be refused. Returns the code and the message.
    fn refused(instance: &Instance) -> (String, String) {
        Self::refused_within(60, instance)
    }

    /// Like [`Fixture::refused`], for an agent that retries for at most this many seconds.
    fn refused_within(seconds: u32, instance: &Instance) -> (String, String) {
        let tool = instance.agent().with([format!("--wait={seconds}")]);
        let answer = tool.run(["enrol".as_ref(), "--ticket".as_ref(), instance.ticket().as_os_str()]).expect("runs");
        assert!(!answer.succeeded(), "{}", answer.printed().value);
        let said = answer.printed().value;
        let text = |name: &str| said[name].as_str().unwrap_or_default().to_owned();
        (text("code"), text("error"))
    }

    /// Waits until all nodes have the votes.
    fn settle(&self) {
        self.0.net.wait_equal(&self.0.net.all(), TIMEOUT).expect("equal");
    }

    fn rows(&self, instance: &Instance) -> Vec<Value> {
        self.settle();
        let listed = self.admin(&["instance", "list"]).done().expect("a list");
        let rows = listed.list("/instances").expect("rows").iter();
        rows.filter(|row| row["instance"] == instance.subject.as_str()).cloned().collect()
    }

    /// Gets both keys for an instance from any node.
    fn opens(&self, instance: &Instance, keys: &[(String, &str)]) {
        self.settle();
        for (key, class) in keys {
            let got = instance.get(&self.0.net, &self.0.net.all(), key, class, 30).expect("the agent runs");
            assert!(got.succeeded(), "{} does not get its {class} key: {}", instance.subject, got.stderr);
        }
    }
}

#[test]
fn an_instance_stays_enrolled_and_an_interrupted_enrolment_can_be_completed() {
    let fixture = Fixture(ReadyMesh::small_with_spare(Binaries::build().expect("programs")).expect("a mesh"));
    let keys = [(fixture.0.leased.to_string(), "leased"), (fixture.0.quorum.to_string(), "quorum")];
    let tenant = fixture.0.tenant.id.clone();

    split_votes(&fixture, &tenant);
    lost_key(&fixture, &tenant, &keys);
    long_before_the_ticket(&fixture, &tenant);
    changed_firmware(&fixture, &tenant);
    armoured_document(&fixture);
    second_root(&fixture, &keys);
}

/// The instance is stopped and started while one of three custodians is down, whose vote is needed.
fn split_votes(fixture: &Fixture, tenant: &str) {
    let net = &fixture.0.net;
    let mut instance = fixture.launch("split", "i-0aaaaaaaaaaaaaaa2");
    let third = net.at("n3");
    net.stop(&[third], TIMEOUT);
    let wait = net.wait("two votes", TIMEOUT, || {
        let (_, words) = Fixture::refused_within(8, &instance);
        Ok(if words.contains("2 of the 3") { Ok(()) } else { Err(words) })
    });
    wait.expect("the third vote is missing");
    net.start(&[third]).expect("n3 starts");
    net.wait_connected(&net.all(), TIMEOUT).expect("connected");
    instance.restart(net, WallTime(wall_now().0 + 2_000)).expect("started again");
    instance.take_ticket(net, tenant, &["--instance", &instance.subject.clone()]).expect("a second ticket");
    instance.enrol().expect("the votes add up");
    let rows = fixture.rows(&instance);
    assert_eq!(rows.len(), 1, "{rows:?}");
    assert_eq!((rows[0]["state"].as_str(), rows[0]["votes"].as_array().map(Vec::len)), (Some("bound"), Some(3)));
}

/// The agent's key was lost with the root volume.
fn lost_key(fixture: &Fixture, tenant: &str, keys: &[(String, &str)]) {
    let net = &fixture.0.net;
    let mut instance = fixture.launch("lost", "i-0aaaaaaaaaaaaaaa3");
    instance.enrol().expect("enrolled");
    let subject = instance.subject.clone();
    let lost = instance.replace_key().expect("another key");
    instance.take_ticket(net, tenant, &["--instance", &subject]).expect("a ticket");
    let (code, words) = Fixture::refused(&instance);
    assert!(code == "already-bound" && words.contains("keymesh agent revoke"), "{code}: {words}");

    fixture.admin(&["agent", "revoke", &lost, "--reason", "lost"]).done().expect("revoked");
    let (code, words) = Fixture::refused(&instance);
    assert!(
        code == "ticket-invalid" && words.contains(Reason::NeedsNewTicket.describe()),
        "an old ticket: {code}: {words}"
    );
    let agent = instance.agent_id.clone();
    instance.take_ticket(net, tenant, &["--agent", &agent]).expect("a ticket that names no instance");
    assert_eq!(Fixture::refused(&instance).0, "ticket-invalid");
    instance.take_ticket(net, tenant, &["--instance", &subject]).expect("a new ticket");
    instance.enrol().expect("bound to the new key");
    fixture.opens(&instance, keys);
    let mut states: Vec<(String, String)> = fixture
        .rows(&instance)
        .iter()
        .map(|row| {
            (row["agent"].as_str().unwrap_or_default().to_owned(), row["state"].as_str().unwrap_or_default().to_owned())
        })
        .collect();
    states.sort_by_key(|(agent, _)| *agent != lost);
    assert!(states.len() == 2 && states[0].1.starts_with("revoked") && states[1].1 == "bound", "{states:?}");
}

/// An instance that has been running since yesterday can enrol only with a ticket that names it.
fn long_before_the_ticket(fixture: &Fixture, tenant: &str) {
    let mut instance = fixture.launch("old", "i-0aaaaaaaaaaaaaaa4");
    instance.restart(&fixture.0.net, ago(DAY)).expect("since yesterday");
    let (agent, subject) = (instance.agent_id.clone(), instance.subject.clone());
    instance.take_ticket(&fixture.0.net, tenant, &["--agent", &agent]).expect("a ticket");
    let (_, words) = Fixture::refused(&instance);
    assert!(words.contains(Reason::TicketTooLate.describe()), "{words}");
    instance.take_ticket(&fixture.0.net, tenant, &["--instance", &subject]).expect("a ticket");
    instance.enrol().expect("enrolled");
}

/// After a firmware update, policies must not silently keep the old measurements, nor accept new ones from a thief of
/// the agent's key.
fn changed_firmware(fixture: &Fixture, tenant: &str) {
    let net = &fixture.0.net;
    let mut machine = fixture.launch("measured", "i-0aaaaaaaaaaaaaaa7");
    let tpm = Tpm::start(net, "measured").expect("a TPM");
    tpm.measure(7, [1; 32]).expect("measured");
    machine.plug(&tpm);
    let keys = machine.dir.join("tpm.txt");
    let shown = machine.agent().json(["identity", "tpm"]).expect("the TPM's keys");
    fs::write(&keys, shown.text("/keys").expect("keys")).expect("written");
    let (subject, keys) = (machine.subject.clone(), keys.display().to_string());
    let measured = || {
        fixture.settle();
        let facts = fixture.admin(&["evidence", "facts", &subject]).done().expect("facts");
        facts.value["facts"]["measured"].to_string()
    };
    let with_tpm = ["--instance", &subject, "--tpm", &keys];
    machine.take_ticket(net, tenant, &with_tpm).expect("a ticket");
    machine.enrol().expect("enrolled");
    let old = measured();
    machine.enrol().expect("a reboot changes nothing");

    tpm.measure(7, [2; 32]).expect("measured");
    // With a valid ticket, with the used one, and without a quote.
    for ticket in [Some(&with_tpm[..]), None, Some(&with_tpm[..2])] {
        if let Some(ticket) = ticket {
            machine.take_ticket(net, tenant, ticket).expect("a ticket");
        }
        let (code, words) = Fixture::refused(&machine);
        assert!(code == "already-bound" && words.contains(Reason::FactsChanged.describe()), "{code}: {words}");
    }
    assert_eq!(measured(), old, "the old facts stay until an admin acts");
    let audit = fixture.admin(&["audit", "--instance", &subject]).done().expect("records").value.to_string();
    assert!(audit.contains("pcr7:"), "{audit}");

    // Follow the advice in the message.
    let lost = machine.replace_key().expect("another key");
    fixture.admin(&["agent", "revoke", &lost, "--reason", "firmware update"]).done().expect("revoked");
    machine.take_ticket(net, tenant, &with_tpm).expect("a ticket");
    machine.enrol().expect("enrolled with the new firmware");
    assert_ne!(measured(), old);
}

/// Enrols with the file that the cloud's documentation describes for verifying the document.
fn armoured_document(fixture: &Fixture) {
    let instance = fixture.launch("pem", "i-0aaaaaaaaaaaaaaa5");
    let service = instance.metadata_address().expect("a metadata service");
    let service = Metadata::connect(service, TIMEOUT).expect("it answers");
    // AWS signs no challenge, so any value works.
    let challenge = Challenge::new(&TenantId::from_bytes([0; 32]), None, &PrincipalId::from_bytes([0; 32]));
    let document = service.evidence(&challenge).expect("the document").parts[0].to_vec();
    let document = String::from_utf8(document).expect("text");
    let file = instance.dir.join("rsa2048");
    let enrol = || {
        let line = ["enrol".as_ref(), "--ticket".as_ref(), instance.ticket().as_os_str(), "--evidence".as_ref()];
        instance.agent().run(line.into_iter().chain([file.as_os_str()])).expect("the agent runs")
    };
    fs::write(&file, "{\n  \"instanceId\" : \"i-0aaaaaaaaaaaaaaa5\"\n}").expect("written");
    assert!(enrol().stderr.contains("signature"));
    let pem = format!("-----BEGIN PKCS7-----\n{document}\n-----END PKCS7-----\n").replace('\n', "\r\n");
    fs::write(&file, pem).expect("written");
    enrol().done().expect("enrolled");
}

/// Another root, with a lower or a higher id, has no effect on enrolled instances.
fn second_root(fixture: &Fixture, keys: &[(String, &str)]) {
    let (net, web) = (&fixture.0.net, &fixture.0.instance);
    fixture.opens(web, keys);
    let first = fixture.admin(&["root", "status"]).done().expect("status").text("/live_root").expect("a root");
    let mut second = String::new();
    // The order of the ids is random, so try several times.
    for _ in 0..5 {
        let words =
            ["--tenant", &fixture.0.tenant.id, "root", "create", "--threshold", "2", "--custodians", "n1", "n2", "n4"];
        let said = net.text_as("admin", &words).expect("proposed");
        assert!(said.contains(&first[.."root_".len() + 8]), "{said}");
        let root = said.split_whitespace().find(|word| word.starts_with("root_")).expect("its id");
        second = root.trim_end_matches([',', '.']).to_owned();
        let live = || {
            let status = fixture.admin(&["root", "status"]).done()?;
            let is_live = |root: &Value| root["root"] == second.as_str() && root["live"] == true;
            Ok(if status.list("/roots")?.iter().any(is_live) { Ok(()) } else { Err(status.value.to_string()) })
        };
        net.wait("the second root", TIMEOUT, live).expect("live");
        fixture.opens(web, keys);
        if second < first {
            break;
        }
    }

    // New keyrings use the root of the existing ones, unless another is selected. If the choice is unclear, the user
    // must decide.
    let made = fixture.admin(&["keyring", "create", "payments/more", "--class", "quorum"]).done().expect("a keyring");
    assert_eq!(made.text("/root").expect("its root"), first);
    let line = ["keyring", "create", "payments/other", "--class", "quorum", "--root", &second];
    assert_eq!(fixture.admin(&line).done().expect("a keyring").text("/root").expect("its root"), second);
    let unclear = fixture.admin(&["keyring", "create", "payments/unclear", "--class", "quorum"]);
    assert!(unclear.stderr.contains("--root") && unclear.stderr.contains(&first) && unclear.stderr.contains(&second));

    // Instances from before and after the second root get keys under either root.
    let key =
        fixture.admin(&["key", "create", "payments/other/web"]).done().expect("a key").text("/key").expect("its id");
    let late = fixture.launch("late", "i-0aaaaaaaaaaaaaaa6");
    late.enrol().expect("enrolled");
    let all: Vec<(String, &str)> = keys.iter().cloned().chain([(key, "quorum")]).collect();
    fixture.opens(web, &all);
    fixture.opens(&late, &all);
    assert_eq!(fixture.rows(&late)[0]["state"], "bound");
}
