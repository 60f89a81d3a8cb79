//! Health follows from what happens to machines, and a node that hangs counts as failed.

use std::fs;

use keymesh_testnet::hanging_disk::HangingDisks;

use super::{Account, Scene, TEST, TIMEOUT, fails, ok};

impl Scene {
    /// Waits until `keymesh status` begins with this answer, and returns its text.
    fn until_status(&self, answer: &str) -> String {
        let (net, mut text) = (&self.mesh.net, String::new());
        let waited = net.wait(answer, TIMEOUT, || {
            text = net.status_text()?;
            Ok(if text.starts_with(answer) { Ok(()) } else { Err(text.clone()) })
        });
        waited.expect(answer);
        text
    }
}

#[test]
fn nodes_whose_disks_hang_fail_their_health_check_and_status_says_that_machines_get_no_keys() {
    let mut scene = Scene::new(Account::Gcp, "");
    let disks = HangingDisks::attach(&mut scene.mesh.net, &[0, 1]).expect("restarted");
    let (net, machine) = (&scene.mesh.net, scene.start(1));
    net.wait_connected(&net.all(), TIMEOUT).expect("connected");
    ok(&machine, &format!("--wait 1m {}", scene.join("data.img")));

    disks.hang().expect("written");
    let reported = net.wait("two nodes that report their disks", TIMEOUT, || {
        let opened = machine.agent.run(format!("--wait 4s {TEST}").split_whitespace())?;
        assert!(!opened.succeeded(), "no key leaves without its record (I7)");
        let health = [net.nodes[0].health()?, net.nodes[1].health()?];
        let is_reported = health.iter().all(|one| one.as_ref().is_err_and(|why| why.contains("has not finished for")));
        Ok(if is_reported { Ok(()) } else { Err(format!("{health:?}")) })
    });
    reported.expect("/healthz fails");
    let status = net.status_text().expect("a status");
    assert_eq!(status.matches("has not finished for").count(), 2, "{status}");
    assert!(!status.starts_with("machines get their keys"), "{status}");
    // Without the tenant's document, only the failures at the third node show the effect.
    let observed = net.wait("machines get no keys", TIMEOUT, || {
        machine.agent.run(format!("--wait 4s {TEST}").split_whitespace())?;
        let text = net.status_text()?;
        Ok(if text.starts_with("machines get no keys") { Ok(()) } else { Err(text) })
    });
    observed.expect("the answer follows from what happens");

    drop(disks);
    let has_recovered = || {
        Ok(if [0, 1].iter().all(|node| matches!(net.nodes[*node].health(), Ok(Ok(_)))) {
            Ok(())
        } else {
            Err(String::new())
        })
    };
    net.wait("two repaired nodes", TIMEOUT, has_recovered).expect("healthy");
    let status = net.status_text().expect("a status");
    assert!(status.starts_with("machines get their keys"), "before any machine has asked again: {status}");
    ok(&machine, &format!("--wait 1m {TEST}"));
}

#[test]
fn a_policy_that_locks_out_machines_is_reported_until_it_changes() {
    let scene = Scene::new(Account::Gcp, "");
    let (net, machine) = (&scene.mesh.net, scene.start(1));
    ok(&machine, &scene.join("data.img"));
    ok(&machine, TEST);
    let set_policy = |effect: &str| {
        fs::write(net.dir.join("new.cedar"), format!("{effect} (principal, action, resource);")).expect("written");
        scene.admin("policy set default/web --file new.cedar --yes");
    };
    set_policy("forbid");
    fails(&machine, TEST, "refused");
    let text = scene.until_status("machines get only some of their keys");
    assert!(text.contains("got the same keys before"), "{text}");
    let for_admins = scene.admin("status");
    assert!(format!("{for_admins:?}").contains("the newest policy is that of default/web"), "{for_admins:?}");
    assert!(net.all().into_iter().all(|node| net.nodes[node].health().expect("an answer").is_ok()));

    set_policy("permit");
    scene.until_status("machines get their keys");
}
