//! A snapshot of a member's disks gets no key.

use std::fs;

use keymesh_testnet::fleet::Account;

use super::{Scene, TEST, aws, fails, ok, text};

#[test]
fn a_snapshot_gets_no_key_and_does_not_hold_its_machine_unless_admins_waive_the_proof() {
    for account in [aws(), Account::Azure] {
        let scene = Scene::new(account, "");
        let (member, thief) = (scene.start(1), scene.start(2));
        let key = ok(&member, &scene.join("data.img"))["key"].clone();
        // Without the record of its instance, the agent does not notice that it is a copy.
        for file in ["agent.toml", "agent.pins", "agent.key", "agent.proof", "data.img"] {
            fs::copy(member.dir.join(file), thief.dir.join(file)).expect("copied");
        }
        fails(&thief, TEST, "refused");
        scene.says(&format!("why {}", member.instance), 1, "which has a copy of the disk");
        fs::remove_file(thief.dir.join("agent.proof")).expect("removed");
        fails(&thief, TEST, "refused");
        ok(&member, TEST);
        assert_eq!(scene.admin("tenant trust-report")["snapshots"][0]["protection"], "proof");

        let get = format!("key get {} --reveal", text(&key));
        fs::remove_dir_all(thief.dir.join("agent.receipts")).expect("removed");
        scene.admin("machine waive-proof fleet:web --for 1h --yes");
        assert_eq!(scene.admin("tenant trust-report")["snapshots"][0]["protection"], "waived");
        ok(&thief, &get);
        scene.says("status", 0, "their snapshots get keys");
        scene.says(&format!("machine waive-proof {} --end", member.instance), 2, "would still cover");
        scene.admin("machine waive-proof fleet:web --end");
        fails(&thief, &get, "refused");
    }
}
