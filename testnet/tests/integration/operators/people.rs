//! Commands of admins that could lock users out, lose keys, or endorse something unseen.

use std::fs;
use std::path::Path;
use std::process::Command;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::instance::{Instance, Launch};
use keymesh_testnet::metadata::{CERTIFICATE_FILE, make_signer};
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{RESPONSE_TIME, TIMEOUT, Testnet};
use keymesh_testnet::tool::{Answer, Tool};
use serde_json::{Value, json};

use super::permanent::commands_ask_before_they_do_what_cannot_be_undone;

/// The command line with text output, in this mesh's context and with this user's key.
pub fn person(net: &Testnet, name: &str) -> Tool {
    net.text_cli_as(name)
}

/// Returns a command's output. The command must have ended with this status.
fn text_of(answer: &Answer, status: i32) -> String {
    let text = format!("{}\n{}", String::from_utf8_lossy(&answer.stdout), answer.stderr);
    assert_eq!(answer.status, Some(status), "{}\n{text}", answer.command);
    text
}

/// Runs a command, which must end with this status. Returns its output.
pub fn run(tool: &Tool, line: &[&str], status: i32) -> String {
    text_of(&tool.run(line).expect("runs"), status)
}

/// Runs a command that must succeed. Returns the JSON that it prints.
pub fn json(tool: &Tool, line: &[&str]) -> Value {
    serde_json::from_str(&run(&tool.with(["--json"]), line, 0)).expect("JSON")
}

/// Runs a command that must fail with this status and kind of error. Returns the message.
pub fn refused(tool: &Tool, line: &[&str], status: i32, kind: &str) -> String {
    let answer = tool.with(["--json"]).run(line).expect("runs");
    let error = answer.error();
    assert_eq!((answer.status, &error["kind"]), (Some(status), &json!(kind)), "{}\n{error}", answer.command);
    error["message"].as_str().expect("a message").to_owned()
}

#[test]
fn commands_of_admins_do_what_users_intended() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    duplicate_names_are_refused_with_the_existing_object(&mesh);
    commands_at_a_terminal_show_the_impact_and_ask_first(&mesh);
    an_instance_is_revoked_by_its_cloud_id_and_typing_errors_are_reported(&mesh);
    all_instances_of_a_launcher_are_revoked_together(&mesh);
    admins_see_what_they_endorse(&mesh);
    lists_that_could_not_be_read_are_not_called_empty(&mesh);
    the_rights_of_a_user_are_found_in_all_tenants(&mesh);
    commands_warn_before_a_lockout(&mesh);
    three_admins_need_two_endorsements_unless_they_chose_one(&mesh);
    suspended_admins_can_remove_the_admin_who_suspended_them(&mesh);
    all_rights_of_a_person_end_and_known_keys_are_rotated(&mesh);
    a_second_tenant_with_the_same_name_never_shadows_the_first(&mesh);
    commands_ask_before_they_do_what_cannot_be_undone(&mesh);
    a_context_keeps_its_settings(&mesh);
}

fn duplicate_names_are_refused_with_the_existing_object(mesh: &ReadyMesh) {
    let admin = person(&mesh.net, "admin").with(["--tenant", "acme"]);
    let leased = mesh.leased.to_string();
    for line in [
        ["namespace", "create", "payments"].as_slice(),
        &["keyring", "create", "payments/disks", "--class", "quorum"],
        &["key", "create", "payments/disks/web"],
    ] {
        assert!(refused(&admin, line, 2, "usage").contains(line[2]), "{line:?}");
    }
    run(&admin, &["key", "create", "payments/disks/db"], 0);
    let refusal = run(&admin, &["rename", "payments/disks/db", "web"], 2);
    assert!(refusal.contains(&leased), "{refusal}");
    // Ids may be shortened to their first digits, as in lists and messages.
    assert!(run(&admin, &["key", "show", &leased[..16]], 0).contains(&leased));

    let refusal = run(&admin, &["admin", "add", "admin=who_0000"], 2);
    assert!(refusal.contains("who_"), "{refusal}");
    mesh.net.new_person("other").expect("a person");
    let other = format!("admin={}", mesh.net.key_of("other").display());
    let refusal = refused(&admin, &["admin", "add", &other], 2, "usage");
    assert!(refusal.contains("--allow-same-name"), "{refusal}");
    let node = format!("carol={}", mesh.net.nodes[0].dir.join("node.key").display());
    let refusal = refused(&admin, &["admin", "add", &node], 2, "usage");
    assert!(refusal.contains("keymesh person new carol"), "{refusal}");
}

fn commands_at_a_terminal_show_the_impact_and_ask_first(mesh: &ReadyMesh) {
    let admin = person(&mesh.net, "admin").with(["--tenant", "acme"]);
    let state = || run(&admin, &["key", "show", "payments/disks/web"], 0);
    let got = mesh.instance.get(&mesh.net, &mesh.net.all(), &mesh.leased.to_string(), "leased", 60).expect("runs");
    assert!(got.succeeded(), "{}", got.stderr);

    let asked = admin.at_terminal(100, "no\n", ["key", "suspend", "payments/disks/web"]).expect("runs");
    let asked = text_of(&asked, 1);
    for shown in
        ["namespace payments, keyring payments/disks", &mesh.instance.subject, "keymesh key resume payments/disks/web"]
    {
        assert!(asked.contains(shown), "{shown} in\n{asked}");
    }
    assert!(state().contains("active"), "without a yes, nothing must happen");
    let asked = admin.at_terminal(100, "", ["key", "destroy", "payments/disks/web"]).expect("runs");
    assert!(text_of(&asked, 1).contains("keymesh key destroy payments/disks/web --cancel"));
    assert!(state().contains("active"), "the end of the input must not count as a yes");

    // With a yes, with --yes, or in a script, the command takes effect.
    run(&admin, &["key", "create", "payments/disks/scripted"], 0);
    run(&admin, &["key", "suspend", "payments/disks/scripted"], 0);
    let answered = admin.at_terminal(100, "yes\n", ["key", "suspend", "payments/disks/db"]).expect("runs");
    text_of(&answered, 0);
    assert_eq!(json(&admin, &["key", "show", "payments/disks/db"])["state"], "suspended");
    let flagged = admin.at_terminal(100, "", ["key", "deactivate", "payments/disks/db", "--yes"]).expect("runs");
    assert!(!text_of(&flagged, 0).contains("Continue?"));

    // No table is wider than the terminal. Warnings, notes and advice contain ids and commands to copy, so the
    // terminal wraps them.
    for line in [["key", "list"].as_slice(), &["status"]] {
        let shown = text_of(&admin.at_terminal(90, "", line).expect("runs"), 0);
        let tables = shown
            .lines()
            .filter(|line| !["WARNING: ", "NOTE: ", "next: ", "`keymesh "].iter().any(|word| line.contains(word)));
        let widest = tables.map(|line| line.trim_end().chars().count()).max().unwrap_or(0);
        assert!(widest <= 90, "{line:?} takes {widest} columns:\n{shown}");
    }
}

fn an_instance_is_revoked_by_its_cloud_id_and_typing_errors_are_reported(mesh: &ReadyMesh) {
    let admin = person(&mesh.net, "admin").with(["--tenant", "acme"]);
    let subject = &mesh.instance.subject;
    let machine = subject.rsplit(':').next().expect("a machine");
    let revoke = |id: &str, status| run(&admin, &["instance", "revoke", id, "--reason", "lost"], status);

    let (short, wrong) = (&subject[..subject.len() - 1], format!("{}9", &subject[..subject.len() - 1]));
    let refusal = revoke(short, 2);
    assert!(refusal.contains(&format!("did you mean {subject}?")), "{refusal}");
    assert!(revoke("web-1", 2).contains("keymesh instance list"));
    let refusal = revoke("i-0123456789abcdef0", 1);
    assert!(refusal.contains("aws:123456789012:i-0123456789abcdef0"), "the full id for before it enrols: {refusal}");
    let ahead = revoke(&wrong, 0);
    assert!(ahead.contains("NOTE") && ahead.contains(subject), "{ahead}");
    let status = json(&admin, &["revocation", "status"]);
    let revocations = status["revocations"].as_array().expect("a list");
    assert!(revocations.iter().any(|revocation| revocation["enrolled"] == false), "{status}");

    let agent = &mesh.instance.agent_id;
    let refuse = |id: &str| refused(&admin, &["agent", "revoke", id, "--reason", "copied"], 2, "usage");
    assert!(refuse(machine).contains("keymesh instance revoke"));
    assert!(refuse(&mesh.net.key_of("admin").display().to_string()).contains("person"));
    let node = mesh.net.nodes[0].id.expect("a node").to_string();
    assert!(refuse(&node).contains(&node));

    let revoked = revoke(machine, 0);
    assert!(revoked.contains(&format!("revoked instance {subject}")) && !revoked.contains("NOTE"), "{revoked}");
    let revoked = run(&admin, &["agent", "revoke", &agent[..12], "--reason", "copied"], 0);
    assert!(revoked.contains(&format!("revoked agent {agent}")), "{revoked}");
    let got = mesh.instance.get(&mesh.net, &mesh.net.all(), &mesh.leased.to_string(), "leased", 60).expect("runs");
    assert!(!got.succeeded(), "a revoked instance gets no key");
}

/// Creates a tenant on all nodes with these admins, who are new users. Returns the output.
fn create(net: &Testnet, name: &str, admins: &[&str]) -> String {
    create_with(net, name, admins, 1)
}

/// Like [`create`], with this number of endorsements for guarded changes.
pub fn create_with(net: &Testnet, name: &str, admins: &[&str], endorsements: usize) -> String {
    let endorsements = endorsements.to_string();
    let mut line: Vec<String> = ["tenant", "create", name, "--endorsements", &endorsements].map(str::to_owned).into();
    for admin in admins {
        net.new_person(admin).expect("a person");
        line.push(format!("--admin={admin}={}", net.key_of(admin).display()));
    }
    line.push("--nodes".to_owned());
    line.extend(net.names(&net.all()).into_iter().map(str::to_owned));
    text_of(&person(net, admins[0]).run(line).expect("runs"), 0)
}

/// Returns the text and the JSON of a proposal in `keymesh pending`.
fn pending(admin: &Tool, id: &str) -> (String, Value) {
    let text = run(admin, &["pending"], 0);
    let lines = text.lines().skip_while(|line| !line.starts_with(id));
    let own = lines.enumerate().take_while(|(place, line)| *place == 0 || line.starts_with("    "));
    let json = json(admin, &["pending"]);
    let is_meant = |entry: &&Value| entry["statement"].as_str().is_some_and(|known| known.starts_with(id));
    let entry = json["pending"].as_array().expect("a list").iter().find(is_meant);
    (own.map(|(_, line)| format!("{line}\n")).collect(), entry.expect("it waits")["details"].clone())
}

/// Runs a command that proposes a change. Returns the short id of the proposal.
pub fn proposed(admin: &Tool, line: &[&str]) -> String {
    let said = run(admin, line, 0);
    let id = said.split_whitespace().find(|word| word.starts_with("stm_")).expect("an id");
    id.trim_end_matches(':').to_owned()
}

fn admins_see_what_they_endorse(mesh: &ReadyMesh) {
    let net = &mesh.net;
    create_with(net, "club", &["ann", "ben", "cleo"], 2);
    let [ann, ben, cleo] = ["ann", "ben", "cleo"].map(|name| person(net, name).with(["--tenant", "club"]));
    let file = |name: &str, text: &str| {
        fs::write(net.dir.join(name), text).expect("written");
        net.dir.join(name).display().to_string()
    };

    // Two certificates with the same subject.
    let [good, evil] = ["good", "evil"].map(|name| {
        let folder = net.dir.join(name);
        fs::create_dir(&folder).expect("a directory");
        make_signer(&folder).expect("a certificate");
        let certificate = folder.join(CERTIFICATE_FILE).display().to_string();
        let id = proposed(&ann, &["evidence", "trust", "--cert", &certificate]);
        packages::ensure("openssl", "openssl").expect("openssl is installed or can be installed");
        let said = Command::new("openssl")
            .args(["x509", "-noout", "-fingerprint", "-sha256", "-in", &certificate])
            .output()
            .expect("openssl is here");
        let said = String::from_utf8(said.stdout).expect("text");
        (id, said.trim().rsplit_once('=').expect("a fingerprint").1.to_owned())
    });
    for (id, fingerprint) in [&good, &evil] {
        let (text, json) = pending(&ben, id);
        assert!(text.contains(&format!("sha256: {fingerprint}\n")) && text.contains("valid: "), "{text}");
        assert_eq!(json["fingerprint"], fingerprint.as_str());
    }
    let endorsed = ben.run(["endorse", &good.0]).expect("runs");
    assert!(endorsed.stderr.contains(&good.1) && !endorsed.stderr.contains(&evil.1), "{}", endorsed.stderr);
    assert!(text_of(&endorsed, 0).contains("in effect"));
    let (text, _) = pending(&cleo, &evil.0);
    assert!(text.contains(&format!("trusted with this subject: {}\n", good.1)), "{text}");

    // A policy is shown with its changes.
    let old =
        "permit (principal, action == Action::\"release\", resource)\nwhen { context.launched_by == \"deploy\" };\n";
    let set = |text: &str| proposed(&ann, &["policy", "set", "/", "--yes", "--file", &file("club.cedar", text)]);
    let first = set(old);
    run(&ben, &["endorse", &first], 0);
    let next = set(&old.replace("deploy", "other"));
    let (text, json) = pending(&ben, &next);
    assert!(text.contains("-when { context.launched_by == \"deploy\" };"), "{text}");
    assert!(text.contains("+when { context.launched_by == \"other\" };"), "{text}");
    assert_eq!(json["policy"]["before"][0]["text"], old);

    // Users and nodes are shown with their full ids and the changes.
    let eve = net.new_person("eve").expect("a person");
    let key = net.key_of("eve").display().to_string();
    let added = proposed(&ann, &["admin", "add", "--allow-same-name", &format!("ben={key}")]);
    let (text, json) = pending(&ben, &added);
    assert!(text.contains(&eve) && text.contains("WARNING") && !json["same_name"].is_null(), "{text}");
    assert_eq!((&json["person"], &json["admins"]), (&json!(eve), &json!({"before": 3, "after": 4})));
    let granted = proposed(&ann, &["launcher", "add", &format!("deploy={key}")]);
    let (text, json) = pending(&ben, &granted);
    assert!(text.contains(&eve), "{text}");
    assert_eq!((&json["role"], &json["scope"]), (&json!("launcher"), &json!("tenant")));
    let placed = proposed(&ann, &["tenant", "place", "n1", "--no-lease"]);
    let (text, json) = pending(&ben, &placed);
    let node = net.nodes[0].id.expect("a node").to_string();
    assert!(text.contains(&node), "{text}");
    assert_eq!(json["leases_keyrings"], json!({"before": true, "after": false}));

    // A change that cannot destroy anything needs no confirmation.
    let endorsed = text_of(&ben.at_terminal(200, "", ["endorse", &granted]).expect("runs"), 0);
    assert!(endorsed.contains(&eve) && !endorsed.contains("Continue?"), "{endorsed}");
}

fn lists_that_could_not_be_read_are_not_called_empty(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let context = net.dir.join("context.toml").display().to_string();
    let tool = Tool::new(&net.binaries.keymesh, &net.dir.join("commands.log")).with(["--context", &context]);
    let refusal = refused(&tool, &["--as", "nofile.key", "pending"], 5, "key-file");
    assert!(refusal.contains("nofile.key"), "{refusal}");
    net.new_person("stranger").expect("a person");
    for line in [["pending"].as_slice(), &["--tenant", "acme", "pending"]] {
        refused(&person(net, "stranger"), line, 1, "refused");
    }

    // A node that does not answer could have more proposals.
    let admin = person(net, "admin").with(["--tenant", "acme"]);
    assert_eq!(json(&admin, &["pending"]), json!({"pending": [], "unread": []}));
    let door = net.nodes[0].door().to_string();
    let partly = json(&admin, &["--node", &door, "--node", "127.0.0.1:1", "pending"]);
    assert_eq!(partly["pending"], json!([]));
    assert!(partly["unread"][0]["what"].as_str().is_some_and(|what| what.contains("127.0.0.1:1")), "{partly}");
}

fn the_rights_of_a_user_are_found_in_all_tenants(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let admin = person(net, "admin");
    let id = run(&admin, &["person", "show", &net.key_of("ben").display().to_string()], 0).trim().to_owned();
    assert!(id.starts_with("who_") && !id.contains(char::is_whitespace), "scripts read the id alone: {id}");

    // The same key has another name in another tenant.
    let robert = format!("robert={}", net.key_of("ben").display());
    run(&admin, &["--tenant", "acme", "role", "grant", &robert, "auditor"], 0);
    let shown = run(&person(net, "ann"), &["person", "show", "ben"], 0);
    assert!(shown.contains(&id) && shown.contains("club"), "{shown}");
    assert!(shown.contains("acme"), "what could not be read is named: {shown}");
    for who in ["robert", &id[..12]] {
        let shown = run(&admin, &["person", "show", who], 0);
        assert!(shown.contains("acme: auditor") && !shown.contains("club: admin"), "{shown}");
    }
    let shown = run(&admin, &["person", "show", "--rights", &net.key_of("ben").display().to_string()], 0);
    assert!(shown.contains("acme: auditor"), "{shown}");
    assert!(run(&admin, &["person", "show", "nobody.key"], 5).contains("nobody.key"));

    // An admin who removes another admin learns which rights that user still has.
    create_with(net, "crew", &["dan", "fay", "gus"], 2);
    let dan = person(net, "dan");
    let fay = format!("fay={}", net.key_of("fay").display());
    run(&dan, &["--tenant", "crew", "launcher", "add", &fay], 0);
    let waiting = json(&person(net, "gus"), &["pending"]);
    let waiting = waiting["pending"][0]["statement"].as_str().expect("an id");
    run(&person(net, "gus"), &["endorse", waiting], 0);
    let removal = run(&dan, &["--tenant", "crew", "admin", "remove", "fay"], 0);
    assert!(removal.contains("keymesh person show who_"), "{removal}");
    let removal = run(&dan, &["--tenant", "crew", "admin", "remove", "gus"], 0);
    assert!(!removal.contains("keymesh person show"), "{removal}");
}

fn all_instances_of_a_launcher_are_revoked_together(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let admin = person(net, "admin").with(["--tenant", "acme"]);
    let all = net.all();
    let launch = |name, id, launcher| {
        let launch = Launch { name, id, zone: "eu-west-1a", launcher, tenant: &mesh.tenant.id, nodes: &all };
        let instance = Instance::launch(net, launch).expect("an instance");
        instance.enrol().expect("enrolled");
        instance
    };
    net.new_person("other-ci").expect("a person");
    run(&admin, &["launcher", "add", &format!("other-ci={}", net.key_of("other-ci").display())], 0);
    let mine = launch("mine", "i-0aaaaaaaaaaaaaab1", "deploy");
    let other = launch("other", "i-0aaaaaaaaaaaaaab2", "other-ci");
    net.wait_equal(&all, TIMEOUT).expect("all nodes know them");

    let line = ["instance", "revoke", "--launched-by", "deploy", "--reason", "copied"];
    let asked = text_of(&admin.at_terminal(200, "no\n", line).expect("runs"), 1);
    assert!(asked.contains(&mine.subject) && !asked.contains(&other.subject), "{asked}");
    let revoked = run(&admin, &line, 0);
    assert!(revoked.contains(&mine.subject), "{revoked}");
    assert!(revoked.contains("keymesh launcher revoke deploy"), "{revoked}");
    let status = run(&admin, &["revocation", "status"], 0);
    assert!(status.contains(&mine.subject) && !status.contains(&other.subject), "{status}");
    let refusal = refused(&admin, &line, 1, "not-found");
    assert!(refusal.contains("deploy"), "the others are revoked already: {refusal}");
}

fn commands_warn_before_a_lockout(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let warns = |text: &str| text.contains("WARNING") && text.contains("keymesh admin add");
    assert!(warns(&create(net, "duo", &["dora", "emil"])));
    let dora = person(net, "dora").with(["--tenant", "duo"]);
    assert!(warns(&run(&dora, &["tenant", "trust-report"], 0)));
    let removal = run(&dora, &["admin", "remove", "emil"], 0);
    assert!(removal.contains("keymesh approve"), "{removal}");
    let asked = text_of(&dora.at_terminal(200, "no\n", ["admin", "suspend", "emil"]).expect("runs"), 1);
    assert!(asked.contains("WARNING") && asked.contains("keymesh approve"), "{asked}");

    let admin = person(net, "admin").with(["--tenant", "acme"]);
    let refusal = refused(&admin, &["admin", "remove", "admin"], 2, "usage");
    assert!(refusal.contains("keymesh admin add"), "{refusal}");
    let founder = person(net, "founder");
    assert!(refused(&founder, &["admin", "remove", "founder", "--mesh"], 2, "usage").contains("keymesh admin add"));
    assert!(warns(&run(&founder, &["mesh", "show"], 0)));
}

fn three_admins_need_two_endorsements_unless_they_chose_one(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let [fred, gina, hans] =
        ["fred", "gina", "hans"].map(|name| format!("{name}={}", net.new_person(name).expect("a person")));
    let three = ["--admin", &fred, "--admin", &gina, "--admin", &hans];
    let chosen = [&three[..4], &["--endorsements", "1"]].concat();
    for (name, options, expected) in [("three", &three[..], 2), ("grown", &three[..4], 2), ("chosen", &chosen, 1)] {
        run(&person(net, "fred"), &[&["tenant", "create", name, "--nodes", "n1", "n2", "n3"], options].concat(), 0);
        net.wait_equal(&net.all(), TIMEOUT).expect("all nodes know");
        for admin in ["fred", "gina"].into_iter().filter(|_| name != "three") {
            run(&person(net, admin), &["admin", "add", &hans, "--tenant", name], 0);
        }
        let shown = json(&person(net, "fred"), &["tenant", "show", name]);
        assert_eq!(shown["endorsements"], expected, "{shown}");
    }
}

fn suspended_admins_can_remove_the_admin_who_suspended_them(mesh: &ReadyMesh) {
    let net = &mesh.net;
    assert!(!create(net, "trio", &["mallory", "nick", "olga"]).contains("WARNING"));
    let as_one = |name| person(net, name).with(["--tenant", "trio"]);
    for victim in ["nick", "olga"] {
        run(&as_one("mallory"), &["admin", "suspend", victim], 0);
    }
    let refusal = refused(&as_one("nick"), &["namespace", "create", "web"], 1, "not-entitled");
    assert!(refusal.contains("keymesh admin restore nick"), "{refusal}");

    let proposed = run(&as_one("nick"), &["admin", "remove", "mallory"], 0);
    let id = advised(&proposed)[1];
    let pending = run(&as_one("olga"), &["pending"], 0);
    assert!(pending.contains("mallory") && pending.contains(id), "{pending}");
    run(&as_one("olga"), &advised(&proposed), 0);
    assert_eq!(json(&as_one("nick"), &["approve", id])["endorsed"], json!([]), "it is in effect already");
    run(&as_one("nick"), &["namespace", "create", "web"], 0);

    let proposed = run(&as_one("olga"), &["admin", "add", &format!("deploy={}", net.key_of("deploy").display())], 0);
    let id = advised(&proposed)[1];
    refused(&as_one("nick"), &["approve", &id[..12], "--by", "olga"], 2, "usage");
    assert_eq!(json(&as_one("nick"), &["approve", id, "--by", "olga"])["endorsed"][0]["effective"], true);

    // A suspended admin can only read the document.
    run(&as_one("nick"), &["admin", "suspend", "olga"], 0);
    run(&as_one("olga"), &["tenant", "show"], 0);
    run(&as_one("olga"), &["audit"], 1);
}

/// Returns the `approve` command that a text advises, without the options that a test's tool has already.
fn advised(text: &str) -> Vec<&str> {
    let command = text.lines().flat_map(|line| line.split("keymesh ")).find(|part| part.starts_with("approve stm_"));
    command.expect(text).split(' ').take_while(|word| !["--as", "--tenant", "--context"].contains(word)).collect()
}

fn all_rights_of_a_person_end_and_known_keys_are_rotated(mesh: &ReadyMesh) {
    let net = &mesh.net;
    create_with(net, "firm", &["hugo", "ida", "jan"], 2);
    let [hugo, ida, jan] = ["hugo", "ida", "jan"].map(|name| person(net, name).with(["--tenant", "firm"]));
    run(&jan, &["namespace", "create", "secrets"], 0);
    let revoke = ["person", "revoke", "jan"];
    let plan = json(&hugo, &["revoke", "jan", "--dry-run"]);
    assert_eq!((&plan["dry_run"], &plan["complete"]), (&json!(true), &json!(false)), "{plan}");
    assert!(run(&hugo, &["tenant", "show"], 0).contains("jan") && !run(&hugo, &revoke, 0).contains("no rights left"));

    // The second admin completes the removal, and the third run has nothing to do.
    assert_eq!(json(&ida, &revoke)["complete"], true);
    assert_eq!(json(&hugo, &revoke)["complete"], true);
    assert!(run(&hugo, &["admin", "remove", "jan"], 0).contains("in effect"), "others have removed jan already");
    run(&jan, &["tenant", "show"], 1);
    let history = run(&ida, &["person", "history", "jan"], 0);
    assert!(history.contains("remove admin jan") && history.contains("create namespace secrets"), "{history}");

    // The removal left the suspension in force.
    for admin in [&hugo, &ida] {
        run(admin, &["admin", "add", &format!("jan={}", net.key_of("jan").display())], 0);
    }
    run(&jan, &["namespace", "create", "returned"], 0);

    // A new version replaces one that the person created.
    let admin = person(net, "admin").with(["--tenant", "acme"]);
    net.new_person("kim").expect("a person");
    run(&admin, &["role", "grant", &format!("kim={}", net.key_of("kim").display()), "key-maker"], 0);
    run(&person(net, "kim").with(["--tenant", "acme"]), &["key", "create", "payments/disks/kims"], 0);
    let versions = || json(&admin, &["key", "show", "payments/disks/kims"])["versions"].as_array().map(Vec::len);
    let revoked = json(&admin, &["person", "revoke", "kim"]);
    assert_eq!((versions(), &revoked["complete"]), (Some(2), &json!(true)), "{revoked}");
    assert_eq!((json(&admin, &["person", "revoke", "kim"])["complete"].clone(), versions()), (json!(true), Some(2)));
    assert!(run(&admin, &["person", "history", "kim"], 0).contains("create key payments/disks/kims"));
}

fn a_second_tenant_with_the_same_name_never_shadows_the_first(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let admin = person(net, "admin");
    let key = format!("admin={}", net.key_of("admin").display());
    let nodes = net.names(&net.all());
    let mut line = vec!["tenant", "create", "acme", "--admin", &key, "--endorsements", "1", "--nodes"];
    line.extend(nodes);
    let refusal = run(&admin, &line, 2);
    for told in [&mesh.tenant.id, "1 namespace", "admins: admin", "--allow-same-name"] {
        assert!(refusal.contains(told), "{told} in\n{refusal}");
    }

    // Another user's tenant with the same name changes nothing for users who may read only one of them.
    let mut twin = line.clone();
    twin.insert(3, "--allow-same-name");
    let mallory = format!("mallory={}", net.key_of("mallory").display());
    twin[5] = &mallory;
    run(&person(net, "mallory"), &twin, 0);
    assert!(run(&admin, &["tenant", "show", "acme"], 0).contains(&mesh.tenant.id));

    twin[5] = &key;
    run(&admin, &twin, 0);
    let refusal = refused(&admin, &["tenant", "show", "acme"], 1, "ambiguous");
    assert!(refusal.contains(&mesh.tenant.id), "{refusal}");
    assert!(run(&admin, &["tenant", "show", &mesh.tenant.id], 0).contains("1 namespace"));

    // The context of an earlier version contains the id of the empty tenant.
    let context = net.dir.join("context.toml");
    let text = fs::read_to_string(&context).expect("a context");
    let remembered = text.replace("[tenants]\n", &format!("[tenants]\nacme = \"ten_{}\"\n", "07".repeat(32)));
    assert_ne!(remembered, text, "the names of tenants are remembered");
    fs::write(&context, remembered).expect("written");
    assert!(run(&admin, &["tenant", "show", "acme"], 1).contains(&mesh.tenant.id));
    fs::write(&context, text).expect("written");
}

fn a_context_keeps_its_settings(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let own = net.dir.join("own.toml");
    fs::copy(net.dir.join("context.toml"), &own).expect("copied");
    let tool = Tool::new(&net.binaries.keymesh, &net.dir.join("commands.log"));
    let tool = tool.with(["--context".as_ref(), own.as_os_str(), RESPONSE_TIME.as_ref()]);
    let (dora, node) = (net.key_of("dora").display().to_string(), net.nodes[0].dir.join("node.key"));

    let shown = run(&tool, &["context", "set", "--tenant", "duo", "--as", &dora], 0);
    assert!(shown.contains("duo") && shown.contains("dora.key"), "{shown}");
    assert_eq!(json(&tool, &["tenant", "show"])["name"], "duo");
    let shown = run(&tool, &["context", "set", "--refresh", "--tenant", "trio"], 0);
    assert!(shown.contains("--default-tenant") && shown.contains("duo"), "{shown}");
    assert!(run(&tool, &["context", "set", "--key", &node.display().to_string()], 1).contains("person"));
    // An address from the user is kept, even if all other addresses are refreshed.
    let door = net.nodes[0].door().to_string();
    let shown = run(&tool, &["context", "set", "--refresh", "--door", &door], 0);
    assert!(net.nodes.iter().all(|node| shown.contains(&node.door().to_string())), "{shown}");

    let other = format!("mesh_{}", "07".repeat(32));
    let shown = run(&tool, &["context", "set", "--mesh", &other], 0);
    let copy = shown.split_whitespace().last().expect("a file");
    assert!(Path::new(copy).is_file(), "{shown}");
    let back = Tool::new(&net.binaries.keymesh, &net.dir.join("commands.log")).with(["--context", copy, RESPONSE_TIME]);
    assert_eq!(json(&back, &["tenant", "show"])["name"], "duo");
}

#[test]
fn a_mesh_is_founded_as_specified_or_not_at_all() {
    let binaries = Binaries::build().expect("the programs build");
    let folder = tempfile::tempdir().expect("a directory");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let tool = Tool::new(&binaries.keymesh, &folder.path().join("commands.log"));
    let context = path("context.toml");
    let tool = tool.with(["--context", &context]);
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| {
        run(&tool, &["person", "new", name, "--out", &path(name)], 0);
        path(name)
    });
    let found = |founders: &[String], key: &str, out: &str, status| {
        let out = path(out);
        let mut line = vec!["mesh", "found", "--name", "demo", "--endorsements", "1", "--as", key, "--out", &out];
        founders.iter().for_each(|founder| line.extend(["--founder", founder]));
        run(&tool, &line, status)
    };
    let founders = [format!("ann={ann}"), format!("bob={bob}")];

    assert!(found(&founders, &eve, "one", 2).contains("--founder NAME="));
    found(&[founders[0].clone(), format!("ann={bob}")], &ann, "one", 2);
    found(&[founders[0].clone(), format!("bob={ann}")], &ann, "one", 2);
    assert!(!Path::new(&path("one")).exists() && !Path::new(&context).exists(), "nothing was created");

    assert!(found(&founders, &ann, "one", 0).contains("WARNING"));
    let first = fs::read_to_string(&context).expect("a context");
    assert!(found(&founders, &ann, "one", 2).contains(&path("one")));
    assert_eq!(fs::read_to_string(&context).expect("a context"), first);
    // The key in the context signs, and the first mesh stays accessible.
    let out = path("two");
    let line = ["mesh", "found", "--name", "next", "--endorsements", "1", "--founder", &founders[0], "--out", &out];
    let second = run(&tool, &line, 0);
    let kept = second.lines().find_map(|line| line.split("use it with --context ").nth(1)).expect("a file");
    assert_eq!(fs::read_to_string(kept).expect("the first context"), first);
}
