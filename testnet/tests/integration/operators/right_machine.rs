//! With the defaults and the manual's examples, a key goes only to the machine that it is meant for.

use std::fs;
use std::path::Path;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::tool::Tool;
use keymesh_testnet::tpm::SocketTpm;
use serde_json::Value;

use super::everyday::Fixture;

#[test]
fn keys_go_only_to_their_machines() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    fixture.0.set_defaults().expect("a context");
    fixture.admin(0, "evidence trust --join-tokens");
    fixture.admin(0, "keyring create default/keys --class quorum");
    let key = fixture.machine_with_volume("ledger", "");
    fixture.machine_with_volume("shop", "");
    no_policy_of_the_manual_gives_a_second_machine_the_key(&fixture, &key);
    the_keys_of_clients_are_only_for_clients(&fixture);
    a_copy_needs_the_tpm(&fixture);
    an_enrolled_machine_changes_to_a_sealed_key(&fixture);
    an_outdated_copy_is_detected_with_key_get(&fixture, &key);
    a_revocation_is_complete_only_after_the_data_has_a_new_key(&fixture);
    super::service_key::a_service_keeps_its_version(&fixture);
}

impl Fixture {
    /// Adds a machine with the volume `MACHINE/data.img`, and returns its key.
    fn machine_with_volume(&self, machine: &str, options: &str) -> String {
        self.admin(0, format!("machine add {machine} --out @{machine}.join {options}").trim_end());
        let joined =
            self.run(&self.agent(machine), 0, &format!("join @{machine}.join --size 20M --disk @{machine}/data.img"));
        joined["key"].as_str().expect("a key").to_owned()
    }

    fn unlock(&self, status: i32, machine: &str) -> Value {
        self.run(&self.agent(machine), status, &format!("volume unlock --test --file @{machine}/data.img"))
    }

    fn snapshot(&self, machine: &str, copy: &str) {
        self.run(&self.program("cp"), 0, &format!("-a @{machine} @{copy}"));
    }

    fn program(&self, name: &str) -> Tool {
        Tool::new(Path::new(name), &self.0.net.dir.join("commands.log"))
    }

    /// Returns an agent that has this TPM, and no permission to do without one.
    fn agent_with(&self, machine: &str, tpm: Option<&SocketTpm>) -> Tool {
        let agent = self.agent(machine).setting("KEYMESH_WITHOUT_TPM", "");
        tpm.map_or(agent.clone(), |tpm| agent.setting("KEYMESH_TPM", &tpm.socket.to_string_lossy()))
    }
}

fn no_policy_of_the_manual_gives_a_second_machine_the_key(fixture: &Fixture, key: &str) {
    let pages = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs")).expect("the manual").flatten();
    let pages = pages.flat_map(|chapter| fs::read_dir(chapter.path()).into_iter().flatten().flatten());
    let texts: Vec<String> = pages.filter_map(|page| fs::read_to_string(page.path()).ok()).collect();
    let blocks =
        texts.iter().flat_map(|text| text.split("```cedar\n").skip(1)).filter_map(|rest| rest.split("```").next());
    let policies: Vec<&str> = blocks.filter(|policy| !policy.contains('…') && !policy.contains("@shared")).collect();
    assert!(policies.len() >= 4, "{policies:?}");
    let set = |status: i32, policy: &str| {
        fs::write(fixture.path("manual.cedar"), policy).expect("written");
        fixture.admin(status, "policy set default --file @manual.cedar --yes")
    };
    let get =
        |status: i32| fixture.run(&fixture.agent("shop"), status, &format!("key get {key} --class quorum --reveal"));
    let open = r#"permit (principal, action == Action::"release", resource)"#;
    for policy in policies.into_iter().chain([&*format!("{open};")]) {
        set(0, policy);
        get(1);
    }
    assert!(fixture.admin(1, &format!("why shop {key}")).to_string().contains("@shared"));
    let refused = set(1, &format!("{open} when {{ context.approvals >= 2 }};")).to_string();
    assert!(refused.contains("unless { context.approvals >= 2 }"), "{refused}");
    set(0, &format!("@shared {open};"));
    get(0);
    set(0, &format!("{open} when {{ context.owns }};"));
}

fn the_keys_of_clients_are_only_for_clients(fixture: &Fixture) {
    fixture.admin(0, "client add default/app till --protocol vault --gateway ledger --token --out @till.env");
    fs::write(fixture.path("all.cedar"), "@shared permit (principal, action, resource);").expect("written");
    fixture.admin(0, "policy set default/app --file @all.cedar --yes");
    fixture.admin(0, "client revoke default/app till --yes");
    fixture.admin(0, "key create default/app/other");
    let keys = fixture.admin(0, "key list --keyring default/app")["keys"].as_array().expect("keys").clone();
    assert!(keys.len() > 1, "{keys:?}");
    for key in keys {
        let status = i32::from(!key.to_string().contains("other"));
        fixture.run(
            &fixture.agent("shop"),
            status,
            &format!("key get {} --class quorum --reveal", key["key"].as_str().expect("an id")),
        );
    }
}

fn a_copy_needs_the_tpm(fixture: &Fixture) {
    let state = |name: &str| fixture.0.net.dir.join(name);
    fixture.admin(0, "machine add rack --out @rack.join");
    let refused = fixture.run(&fixture.agent_with("rack", None), 1, "join @rack.join").to_string();
    assert!(refused.contains("--without-tpm") && !state("rack/agent.key").exists(), "{refused}");
    let tpm = SocketTpm::start(&state("rack-tpm"), &state("tpm")).expect("a TPM");
    fixture.run(&fixture.agent_with("rack", Some(&tpm)), 0, "join @rack.join");
    fixture.run(&fixture.agent("rack"), 0, "volume format --size 20M --file @rack/data.img");
    drop(tpm);
    let other = SocketTpm::start(&state("other-tpm"), &state("tpm")).expect("a TPM");
    assert!(fixture.unlock(5, "rack").to_string().contains("another TPM"));
    drop(other);
    let _restarted = SocketTpm::start(&state("rack-tpm"), &state("tpm")).expect("a TPM");
    fixture.unlock(0, "rack");
}

fn an_enrolled_machine_changes_to_a_sealed_key(fixture: &Fixture) {
    let dir = &fixture.0.net.dir;
    let tpm = SocketTpm::start(&dir.join("shop-tpm"), &dir.join("shop-tpm.socket")).expect("a TPM");
    let seal = || fixture.run(&fixture.agent_with("shop", Some(&tpm)), 0, "identity seal");
    fixture.snapshot("shop", "shop-before");
    let waiting = seal();
    assert_eq!((&waiting["sealed"], &seal()["next"]), (&false.into(), &waiting["next"]));
    fixture.unlock(0, "shop");
    fixture.admin(0, &format!("agent replace shop --with {} --yes", waiting["next"].as_str().expect("an agent")));
    fixture.unlock(0, "shop");
    fixture.unlock(1, "shop-before");
    assert_eq!(seal()["agent"], waiting["next"]);
    fixture.run(&fixture.agent("shop"), 0, "volume rotate --file @shop/data.img");
}

fn an_outdated_copy_is_detected_with_key_get(fixture: &Fixture, key: &str) {
    let get = |status, machine| {
        fixture.run(&fixture.agent(machine), status, &format!("key get {key} --class quorum --reveal"))
    };
    fixture.unlock(0, "ledger");
    fixture.snapshot("ledger", "ledger-before");
    get(0, "ledger");
    fixture.unlock(0, "ledger");
    get(1, "ledger-before");
}

fn a_revocation_is_complete_only_after_the_data_has_a_new_key(fixture: &Fixture) {
    fixture.0.net.new_person("kim").expect("a key");
    fixture.admin(0, &format!("role grant kim={} key-maker --scope default", fixture.path("people/kim.key")));
    fixture.run(&fixture.0.net.cli_as("kim"), 0, "key create default/keys/known");
    fixture.machine_with_volume("mail", "--key default/keys/known --permit");
    fixture.run(&fixture.0.net.cli_as("kim"), 0, "key create default/keys/bare");
    fixture.admin(0, "machine add bare --out @bare.join --key default/keys/bare --permit");
    fixture.run(&fixture.agent("bare"), 0, "join @bare.join");
    let config = fs::read_to_string(fixture.path("bare/agent.toml")).expect("a configuration");
    fs::write(fixture.path("bare/agent.toml"), format!("header_copies = false\n{config}")).expect("written");
    let on_bare = |command: &str| fixture.run(&fixture.agent("bare"), 0, &format!("{command} --file @bare/data.img"));
    on_bare("volume format --size 20M --key default/keys/bare");
    let (agent, file) = (fixture.agent("mail"), "--file @mail/data.img");
    fixture.run(&agent, 0, &format!("volume recovery {file} --save @recovery.txt"));
    fixture.run(&fixture.0.net.cli_as("kim"), 0, "key create default/keys/moved");
    fixture.machine_with_volume("old", "--key default/keys/moved --permit");
    let is_complete = || fixture.admin(0, "person revoke kim --yes")["complete"] == true;
    assert!(!is_complete());
    fixture.run(&agent, 0, &format!("volume rotate {file}"));
    on_bare("volume rotate");
    assert!(!is_complete(), "the old version opens the first copy of the header");

    let data = || fs::read(fixture.path("mail/data.img")).expect("a volume").split_off(19 << 20);
    let before = data();
    assert!(fixture.run(&agent, 1, &format!("volume reencrypt {file}")).to_string().contains("--key-file"));
    fixture.run(&agent, 0, &format!("volume reencrypt {file} --key-file @recovery.txt"));
    assert!(data() != before && !is_complete(), "a volume without a copy was only rotated");
    assert_eq!(on_bare("volume reencrypt")["header_copy"], false);
    fixture.run(&fixture.agent("old"), 0, "volume rotate --file @old/data.img");
    fixture.admin(0, "key assign default/keys/moved mail --permit --yes");
    fixture.admin(0, "revoke old --reason retired");
    assert!(!is_complete(), "a disk has moved to another machine");
    fixture.run(&agent, 0, "volume reencrypt --file @old/data.img");
    assert!(is_complete());
    fixture.unlock(0, "mail");
    fixture.run(&fixture.program("cryptsetup"), 0, "open --test-passphrase --key-file @recovery.txt @mail/data.img");
    assert!(
        fixture
            .run(&agent, 1, &format!("volume recovery {file} --save @second.txt"))
            .to_string()
            .contains("already has")
    );
}
