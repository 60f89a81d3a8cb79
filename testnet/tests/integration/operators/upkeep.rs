//! Events in the life of a node over months: backups while it runs, log rotation, expiring certificates, and warnings
//! that end. A node reports what needs attention, and its advice loses no data, even if all nodes are in the same
//! state.

use std::fs;
use std::path::Path;
use std::process::Command;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::tool::Tool;

/// The index of the node that has the problems.
const N3: usize = 2;

#[test]
fn nodes_report_what_needs_attention_and_their_advice_loses_nothing() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    wait_for_final_rights(&mesh);
    a_certificate_that_ends_soon_is_reported_until_another_one_replaces_it(&mesh);
    a_warning_about_a_copied_machine_ends_when_an_admin_accepts_it(&mesh);
    an_emptied_audit_log_stops_releases_and_is_reported(&mesh);
    backups_of_running_nodes_restore_the_whole_mesh(&mesh);
}

fn admin(mesh: &ReadyMesh) -> Tool {
    mesh.net.cli_as("admin").with(["--tenant", "acme"])
}

/// Waits until `is_right` accepts a node's health check.
fn until_health(net: &Testnet, node: usize, what: &str, is_right: impl Fn(&Result<String, String>) -> bool) {
    net.wait(what, TIMEOUT, || {
        let health = net.nodes[node].health()?;
        Ok(if is_right(&health) { Ok(()) } else { Err(format!("{health:?}")) })
    })
    .expect(what);
}

/// Returns true if nothing limits the node. The mesh of these tests has no backups, which every node reports.
fn is_well(health: &Result<String, String>) -> bool {
    health.as_ref().is_ok_and(|text| text.starts_with("ok\n") && !text.contains("\nlimited: "))
}

fn metrics(net: &Testnet, node: usize) -> String {
    net.nodes[node].client().and_then(|mut client| client.get_text("/metrics")).expect("metrics")
}

/// Requests the leased key from these nodes.
fn gets_key(mesh: &ReadyMesh, nodes: &[usize], seconds: u32) -> bool {
    mesh.instance.get(&mesh.net, nodes, &mesh.leased.to_string(), "leased", seconds).expect("runs").succeeded()
}

fn wait_for_final_rights(mesh: &ReadyMesh) {
    let wait = mesh.net.wait("final rights", TIMEOUT, || {
        let block = admin(mesh).json(["tenant", "show"])?.value["block"].as_u64().unwrap_or_default();
        Ok(if block > 0 { Ok(()) } else { Err("not final".to_owned()) })
    });
    wait.expect("final rights");
}

fn a_certificate_that_ends_soon_is_reported_until_another_one_replaces_it(mesh: &ReadyMesh) {
    let trust = |name: &str, days: &str| {
        let (key, certificate) = (mesh.net.dir.join("google.key"), mesh.net.dir.join("google.pem"));
        packages::ensure("openssl", "openssl").expect("openssl is here or can be installed");
        let made = Command::new("openssl")
            .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=signon.example", "-days", days])
            .args(["-keyout".as_ref(), key.as_os_str(), "-out".as_ref(), certificate.as_os_str()])
            .output()
            .expect("this test needs openssl");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let json = serde_json::json!({name: fs::read_to_string(&certificate).expect("a certificate")});
        let file = mesh.net.dir.join("google.json");
        fs::write(&file, json.to_string()).expect("written");
        let file = file.display().to_string();
        admin(mesh).json(["evidence", "trust", "--kind", "gcp", "--cert", &file]).expect("trusted");
    };
    trust("k1", "1");
    until_health(&mesh.net, N3, "a report of the certificate", |health| {
        health.as_ref().is_ok_and(|text| text.starts_with("ok\n") && text.contains("keymesh evidence list"))
    });
    assert!(metrics(&mesh.net, N3).contains("keymesh_evidence_certificates_ending 1\n"));
    assert!(mesh.net.status_text().expect("a status").contains("keymesh evidence list"));
    trust("k2", "400");
    until_health(&mesh.net, N3, "a healthy node", is_well);
}

fn a_warning_about_a_copied_machine_ends_when_an_admin_accepts_it(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let home = mesh.instance.config.parent().expect("a directory");
    let copied = net.dir.join("copied-machine");
    // Both machines use the same node, because others may not know the last receipt yet.
    let original = mesh.instance.agent_at(net, &[0], 60);
    let volume = |home: &Path| home.join("data.img").display().to_string();
    let does = |agent: &Tool, line: &[&str]| agent.run(line).expect("runs").succeeded();
    let opens = |agent: &Tool, home: &Path| does(agent, &["volume", "unlock", "--file", &volume(home), "--test"]);
    let key = mesh.leased.to_string();
    assert!(does(&original, &["volume", "format", "--file", &volume(home), "--size", "32M", "--key", &key]));
    assert!(opens(&original, home));

    copy_missing(home, &copied);
    let config = copied.join("agent.toml");
    let text = fs::read_to_string(&config).expect("a configuration");
    let text = text.replace(&home.display().to_string(), &copied.display().to_string());
    fs::write(&config, text).expect("written");
    let copy = Tool::new(&net.binaries.agent, &net.dir.join("commands.log"));
    let copy = copy.with(["--config".as_ref(), config.as_os_str()]);
    let copy = copy.with([format!("--node={}", net.doors(&[0])[0]), "--wait=60".to_owned()]);
    assert!(opens(&original, home));
    assert!(!opens(&copy, &copied), "both machines continue from the same receipt");

    let until = |what: &str, wanted: bool| {
        let wait = net.wait(what, TIMEOUT, || {
            let warns = net.status_text()?.contains("keymesh instance accept");
            Ok(if warns == wanted { Ok(()) } else { Err(format!("warns: {warns}")) })
        });
        wait.expect(what);
    };
    until("a warning about two machines", true);
    admin(mesh).json(["instance", "accept", &mesh.instance.subject, "--yes"]).expect("accepted");
    until("the end of the warning", false);
}

fn an_emptied_audit_log_stops_releases_and_is_reported(mesh: &ReadyMesh) {
    let net = &mesh.net;
    assert!(gets_key(mesh, &[N3], 60));
    let audit = net.nodes[N3].data().join("audit");
    fs::write(audit.join("0001.log"), b"").expect("emptied, as by logrotate with copytruncate");
    assert!(!gets_key(mesh, &[N3], 3), "this release could not be recorded");
    until_health(net, N3, "a report of the audit log", |health| {
        health.as_ref().is_err_and(|why| why.contains("audit log"))
    });
    let metrics = metrics(net, N3);
    assert!(metrics.contains("keymesh_audit_intact 0\n") && metrics.contains("keymesh_serving 0\n"), "{metrics}");
    assert!(net.status_text().expect("a status").contains("0001.log"));
    assert!(gets_key(mesh, &[0, 1], 60), "the others serve");

    // Follow the node's advice.
    net.stop(&[N3], TIMEOUT);
    fs::rename(&audit, audit.with_extension("evidence")).expect("renamed");
    net.start(&[N3]).expect("started again");
    until_health(net, N3, "a healthy node", is_well);
    assert!(gets_key(mesh, &[N3], 60));
}

fn copy_missing(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let path = entry.expect("an entry").path();
        let target = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy_missing(&path, &target);
        } else if !target.exists() {
            // The file may have been removed in the meantime.
            let _ = fs::copy(&path, &target);
        }
    }
}

/// Copies the store first and all other files later, as a file-by-file backup does. Then all nodes lose their data.
fn backups_of_running_nodes_restore_the_whole_mesh(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let backup = |node: usize| net.dir.join("backup").join(net.nodes[node].place.name);
    for node in net.all() {
        fs::create_dir_all(backup(node)).expect("a directory");
        fs::copy(net.nodes[node].data().join("store.redb"), backup(node).join("store.redb")).expect("copied");
    }
    net.run_as_admin(&mesh.tenant, &["key", "create", "payments/disks/later"]).expect("a later change");
    net.wait_equal(&net.all(), TIMEOUT).expect("it arrives");
    for node in net.all() {
        copy_missing(&net.nodes[node].data(), &backup(node));
    }
    net.kill(&net.all());
    for node in net.all() {
        fs::remove_dir_all(net.nodes[node].data()).expect("lost");
        fs::rename(backup(node), net.nodes[node].data()).expect("restored");
    }
    net.start(&net.all()).expect("every node starts");
    assert!(gets_key(mesh, &net.all(), 60));
    for node in net.all() {
        until_health(net, node, "a healthy node", is_well);
    }
    assert!(net.status_text().expect("a status").contains("keymesh revocation status"));
}
