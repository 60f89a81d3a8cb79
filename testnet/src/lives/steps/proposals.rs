//! Proposals wait while other decisions take effect, or do more than their words say.

use super::people::{expect_outdated, propose};
use super::{Step, keys, nodes, roots};
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, text};
use crate::lives::model::{FIRST_MACHINE, KeyState, Model};

pub const STEPS: &[Step] = &[
    Step {
        name: "overtake-replacement",
        weight: |model| {
            model.weight(!model.has_lost_node() && model.roots.len() == 1 && model.root().holders.is_some(), 2)
        },
        run: overtake_replacement,
    },
    Step { name: "destroy-wanted-key", weight: |model| model.weight(has_room(model), 2), run: destroy_wanted_key },
    Step { name: "rename-forbidden", weight: |model| model.weight(has_room(model), 1), run: rename_forbidden },
];

fn has_room(model: &Model) -> bool {
    model.keys_in(KeyState::Active).len() < 6 && !model.has_lost_node()
}

/// Replaces the root while Ann's proposals for another successor wait.
fn overtake_replacement(life: &mut Life) -> Result<(), Fault> {
    let old = life.model.root().clone();
    let others = Vec::from_iter(old.custodians.iter().rev().cloned());
    let proposed =
        life.must("ann", &format!("root replace {} {} --same-holders", old.id, nodes::committee(&others)))?;
    roots::replace(life)?;
    proposed.list("/statements")?.iter().rev().try_for_each(|one| expect_outdated(life, &text(&one["statement"])))
}

/// Lets Bob approve at once that a key is destroyed, and that a machine gets it.
fn destroy_wanted_key(life: &mut Life) -> Result<(), Fault> {
    let path = format!("pay/disks/{}", life.dice.name("wanted"));
    keys::create(life, "ann", &path, 32)?;
    let destroy = format!("key destroy {path}");
    let earlier = life.dice.one_in(2, "order").then(|| propose(life, &destroy)).transpose()?;
    let assigned = life.must("ann", &format!("key assign {path} {FIRST_MACHINE} --permit"))?;
    let destruction = earlier.map_or_else(|| propose(life, &destroy), Ok)?;
    let others = Vec::from_iter(assigned.list("/statements")?.iter().map(|one| text(&one["statement"])));
    let line = format!("endorse {destruction} {}", others.join(" "));
    life.say(format!("bob$ keymesh {line}"));
    let approval = life.keymesh("bob").with(["--json"]).run(words(&line))?;
    let is_refused = approval.printed().value["refused"] == serde_json::json!([destruction]);
    Check::Refusal.require(is_refused, format!("one approval assigns and destroys {path}: {}", output(&approval)))?;
    expect_outdated(life, &destruction)
}

/// Renames a keyring that a policy forbids by its name.
fn rename_forbidden(life: &mut Life) -> Result<(), Fault> {
    let (old, new) = (life.dice.name("cards"), life.dice.name("data"));
    let (before, after) = (format!("pay/{old}/key"), format!("pay/{new}/key"));
    life.must("ann", &format!("keyring create pay/{old} --class quorum"))?;
    keys::create(life, "ann", &before, 32)?;
    let forbid = format!("forbid (principal, action, resource) when {{ context.claimed.keyring == \"{old}\" }};");
    life.write("name.cedar", &forbid)?;
    life.must_agree(&format!("policy set pay/{old} --file name.cedar"))?;
    life.soon(|| Check::Refusal.require(life.get(FIRST_MACHINE, &before, None).is_err(), "the forbid has no effect"))?;

    let proposed = life.must("ann", &format!("rename pay/{old} {new}"))?;
    let approved = life.must("bob", &format!("endorse {}", proposed.text("/statements/0/statement")?))?;
    let key = life.model.keys.remove(&before);
    life.model.keys.extend(key.map(|key| (after.clone(), key)));
    for shown in [&proposed.value["command_warnings"], &approved.value["endorsed"][0]["details"]["effects"]["gains"]] {
        let is_told = shown.to_string().contains(&format!("join:{FIRST_MACHINE}"));
        Check::Advice.require(is_told, format!("a rename does not name the machine that gains a key: {shown}"))?;
    }
    life.newest(&after).map(drop)
}
