//! Nodes and admins' computers are stolen. The work that follows stays in `keymesh status` until it is done.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Step, nodes};
use crate::lives::fault::{Check, Fault};
use crate::lives::gateway::CLIENTS;
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FOUNDERS, Model};

pub const STEPS: &[Step] = &[
    Step { name: "steal-node", weight: |model| model.weight(can_spare_node(model), 2), run: steal_node },
    Step {
        name: "steal-client-secret",
        weight: |model| model.weight(model.has_clients && model.colleague.is_some(), 4),
        run: steal_client_secret,
    },
    Step { name: "copy-context", weight: |model| model.weight(true, 1), run: copy_context },
];

fn can_spare_node(model: &Model) -> bool {
    nodes::is_complete(model) && nodes::has_room(model, 1) && model.unfinished() == 0 && model.roots.len() == 1
}

/// Returns the items that `keymesh status` lists for a person or node in the first tenant, by topic.
fn open_work(life: &Life, person: &str, name: &str) -> Result<Vec<(String, Value)>, Fault> {
    let tenant = life.look("context show")?.value["tenant"].take();
    let status = life.keymesh(person).json(["--json", "status"])?;
    let items = list(&status.value["open_work"]).iter().filter(|item| item["name"] == name && item["tenant"] == tenant);
    let with_topic = |item: &Value| match item["work"].as_object().and_then(|work| work.iter().next()) {
        Some((topic, details)) => (topic.clone(), details.clone()),
        None => (text(&item["work"]), Value::Null),
    };
    Ok(items.map(with_topic).collect())
}

/// Requires that all founders see an item, or that none does.
fn expect(life: &Life, name: &str, topic: &str, is_open: bool) -> Result<(), Fault> {
    life.soon(|| {
        FOUNDERS.into_iter().try_for_each(|person| {
            let topics = BTreeSet::from_iter(open_work(life, person, name)?.into_iter().map(|(topic, _)| topic));
            let what = format!("`{topic}` should be open: {is_open}, but {person} sees {topics:?} for {name}");
            Check::Status.require(topics.contains(topic) == is_open, what)
        })
    })
}

fn steal_node(life: &mut Life) -> Result<(), Fault> {
    let (node, order) = (life.dice.pick(&life.model.root().custodians), life.dice.shuffle(FOUNDERS));
    life.say(format!("{node} is stolen, and still runs"));
    let line = format!("revoke {node}");
    let first = life.must(&order[0], &line)?;
    Check::Refusal.require(first.value["is_removed"] == false, format!("{} has removed {node} alone", order[0]))?;
    life.must(
        &order[1],
        first.text("/command")?.split(" --").next().unwrap_or_default().trim_start_matches("keymesh "),
    )?;
    life.must(&order[2], &line)?;
    nodes::lose(life, std::slice::from_ref(&node));
    expect(life, &node, "replacement", true)?;
    nodes::replace_with_one_command(life, &node)?;
    expect(life, &node, "replacement", false)?;

    // A keyring that is renewed before the new custodians have their set secrets stays open.
    for _ in 0..3 {
        for (_, keyrings) in open_work(life, "ann", &node)?.into_iter().filter(|(topic, _)| topic == "keyrings") {
            for path in list(&keyrings["first"]) {
                life.must("ann", &format!("keyring renew {}", text(path)))?;
            }
        }
    }
    expect(life, &node, "keyrings", false)?;
    std::thread::sleep(std::time::Duration::from_secs(1));
    // Keys of clients and machines are only listed, and keep their items open.
    let rotated = life.may("ann", "key rotate --older-than 1s")?;
    if rotated.succeeded() {
        ["keys", "masks"].into_iter().try_for_each(|topic| expect(life, &node, topic, false))?;
    }
    Ok(())
}

/// An admin registers a client, and is revoked. The client's secret stays open until it no longer works.
fn steal_client_secret(life: &mut Life) -> Result<(), Fault> {
    let (thief, [keyring, ..]) = (life.dice.pick(life.model.colleague.take()), CLIENTS[0]);
    let (name, gateway) = (life.dice.name("client"), life.running_gateway().machine.clone());
    let add = format!("client add {keyring} {name}");
    let added = life.must(&thief, &format!("{add} --protocol vault --gateway join:{gateway} --out {name}.out"))?;
    for statement in added.list("/statements")?.iter().filter(|one| one["missing_endorsements"].as_u64() > Some(0)) {
        life.must("ann", &format!("endorse {}", text(&statement["statement"])))?;
    }
    let mut said = String::new();
    for person in life.dice.shuffle(FOUNDERS) {
        said = life.may(&person, &format!("revoke {thief}"))?.printed().value.to_string();
    }
    life.model.former_admins.insert(thief.clone());
    Check::Advice
        .require(said.contains(&format!("{add} --new-secret")), format!("`revoke` omits the client: {said}"))?;
    for flags in [format!("--new-secret --out {name}.new"), "--drop-old".to_owned()] {
        expect(life, &thief, "client-secrets", true)?;
        life.must_endorse(&format!("{add} {flags}"))?;
    }
    expect(life, &thief, "client-secrets", false)?;

    life.must("ann", &format!("status --dismiss {thief}/review"))?;
    let sees = |person| Ok::<_, Fault>(open_work(life, person, &thief)?.iter().any(|(topic, _)| topic == "review"));
    Check::Status.require(!sees("ann")? && sees("bob")?, "a dismissal has to apply to its own computer, and no other")
}

/// The copy has the files that a restore reads.
fn copy_context(life: &mut Life) -> Result<(), Fault> {
    let (person, folder) = (life.founder(), life.dice.name("context"));
    life.must(&person, &format!("context copy {folder}"))?;
    for extension in ["toml", "denials", "rules", "key"] {
        let [own, copy] = ["people", &folder].map(|folder| life.read(&format!("{folder}/{person}.{extension}")).ok());
        let expected = own.filter(|_| extension != "key");
        Check::Effect.require(copy == expected, format!("the copy is wrong about {person}.{extension}"))?;
    }
    Ok(())
}
