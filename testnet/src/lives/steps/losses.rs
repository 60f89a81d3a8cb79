//! Causes the losses in the table of `keymesh status`, and compares the results with its rows.

use super::production::DESTINATIONS;
use super::{Step, answers, disaster, keys, roots};
use crate::lives::commands::output;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, FIRST_MACHINE, FOUNDERS, Model, NodeState};

pub const STEPS: &[Step] = &[
    Step { name: "miss-person", weight: |model| model.weight(is_settled(model), 2), run: miss_person },
    Step { name: "miss-nodes", weight: |model| model.weight(is_settled(model), 2), run: miss_nodes },
    Step { name: "miss-only-lessee", weight: |model| model.weight(is_settled(model), 3), run: miss_only_lessee },
    Step {
        name: "miss-holder",
        weight: |model| model.weight(is_settled(model), 1),
        run: |life| match life.model.root().holders {
            // Only two of the three holders answer a drill.
            Some(_) => expect(life, "holder", "yes").and_then(|()| roots::drill(life)),
            None => expect(life, "holder", "no"),
        },
    },
    Step {
        name: "miss-backups",
        weight: |model| model.weight(is_settled(model) && model.is_production, 2),
        run: miss_backups,
    },
    Step {
        name: "end-backups",
        weight: |model| model.weight(is_settled(model) && model.is_production, 1),
        run: end_backups,
    },
];

/// Returns true if the table is about one committee, and no procedure is in progress.
fn is_settled(model: &Model) -> bool {
    model.unfinished() == 0 && model.roots.len() == 1 && model.can_change_nodes()
}

fn row(life: &Life, loss: &str) -> Result<String, Fault> {
    let status = life.look("status")?;
    Ok(status
        .list("/losses/rows")?
        .iter()
        .filter(|row| row["loss"] == loss)
        .map(|row| text(&row["survives"]))
        .collect())
}

fn expect(life: &Life, loss: &str, truth: &str) -> Result<(), Fault> {
    life.soon(|| {
        let shown = row(life, loss)?;
        Check::Status.require(shown == truth, format!("the row `{loss}` says `{shown}` instead of `{truth}`"))
    })
}

/// Returns true if the only silent nodes have left the mesh.
fn all_members_answer(life: &Life) -> Result<bool, Fault> {
    let has_left = |name: String| life.model.nodes.get(&name).is_none_or(|state| *state == NodeState::Removed);
    Ok(life.look("status")?.list("/nodes")?.iter().all(|node| node["error"].is_null() || has_left(text(&node["name"]))))
}

/// Lets one node lease. No command removes it, and all answers agree that leased keys stop without it.
fn miss_only_lessee(life: &mut Life) -> Result<(), Fault> {
    let (nodes, key) = (life.dice.shuffle(life.model.running_nodes()), format!("pay/fast/{}", life.dice.name("key")));
    let (lessee, others) = nodes.split_first().expect("the mesh has nodes");
    keys::create(life, "ann", &key, 32)?;
    others.iter().try_for_each(|node| life.must_agree(&format!("tenant place {node} --no-lease")).map(drop))?;
    expect(life, "node", "no")?;
    for line in [format!("node remove {lessee}"), format!("tenant displace {lessee}")] {
        let answer = life.may("ann", &line)?;
        let is_refused = !answer.succeeded() && output(&answer).contains("let another node lease");
        Check::Refusal.require(is_refused, format!("`keymesh {line}` would stop leased keys: {}", output(&answer)))?;
    }
    let zones = life.look("tenant trust-report")?.value["roots"][0]["zones_whose_loss_stops_opening"].clone();
    Check::Status.require(list(&zones).len() == 1, format!("the trust report says that only {zones} stop releases"))?;
    life.say(format!("{lessee} loses power, and starts again"));
    let index = [life.net.at(lessee)];
    life.net.kill(&index);
    life.soon(|| {
        let answer = life.look("status")?.text("/machines_get_keys/acme")?;
        Check::Status.require(answer == "partly", format!("no lessee runs, but `machines_get_keys` is `{answer}`"))?;
        Check::Effect
            .require(!answers::compare(life, FIRST_MACHINE, &key)?, format!("machines get {key} without a lessee"))
    })?;
    life.net.start(&index)?;
    others.iter().try_for_each(|node| life.must_agree(&format!("tenant place {node}")).map(drop))
}

/// Suspends a founder. The others can undo that, but only if all of them sign.
fn miss_person(life: &mut Life) -> Result<(), Fault> {
    // Ann reads the status.
    let lost = life.dice.pick(FOUNDERS.into_iter().filter(|name| *name != "ann"));
    for (loss, option, signers) in
        [("operator", "--mesh", FOUNDERS.map(str::to_owned).to_vec()), ("admin", "", life.model.admins())]
    {
        expect(life, loss, "yes")?;
        let said = life.must("ann", &format!("admin suspend {lost} {option}"))?.value["command_warnings"].to_string();
        Check::Advice
            .require(said.contains(&format!("spare one {loss}")), format!("the suspension lacks a warning: {said}"))?;
        life.soon(|| {
            let conditions = life.look("status")?.value["conditions"].to_string();
            Check::Status.require(conditions.contains("lost-redundancy"), "it does not warn of a lost row")
        })?;
        let history = life.look(&format!("person history {lost}"))?.value.to_string();
        Check::Effect
            .require(history.contains(&format!("suspend {loss} {lost}")), format!("no {loss} in {history}"))?;
        // The next suspension has to warn nevertheless.
        life.soon(|| {
            let is_accepted = life.keymesh("ann").run(["status", "--accept-losses"])?.succeeded();
            let status = life.look("status")?;
            let all_answer = all_members_answer(life)?;
            let warns = status.value["conditions"].to_string().contains("lost-redundancy");
            let what =
                format!("all nodes answer: {all_answer}, the loss is accepted: {is_accepted}, it warns: {warns}");
            Check::Status.require(is_accepted == all_answer && warns != is_accepted, what)
        })?;
        // This comes last, because a node that lacks the suspension would accept it.
        let refusal = life.may(&lost, &format!("admin suspend ann {option}"))?.error()["message"].to_string();
        let advice = format!("keymesh admin restore {lost} {option}");
        Check::Advice.require(refusal.contains(advice.trim_end()), format!("`{advice}` is not advised: {refusal}"))?;
        for person in signers.iter().filter(|person| **person != lost) {
            expect(life, loss, "no")?;
            life.must(person, &format!("admin restore {lost} {option}"))?;
        }
        expect(life, loss, "yes")?;
    }
    Ok(())
}

/// Stops custodians until the table says that the next loss stops releases, and then one more. Each has its own provider.
fn miss_nodes(life: &mut Life) -> Result<(), Fault> {
    let mut stopped = Vec::new();
    life.soon(|| Check::Status.require(row(life, "node")? != "no", "all nodes run, but none can be spared"))?;
    for node in life.dice.shuffle(&life.model.root().custodians) {
        let promised = life.soon(|| {
            let (node, provider) = (row(life, "node")?, row(life, "provider")?);
            let is_known = node == provider && node != "unknown";
            Check::Status.require(is_known, format!("the rows say `{node}` and `{provider}`")).map(|()| node)
        })?;
        life.say(format!("the table says `{promised}`, and {node} stops"));
        stopped.push(life.net.at(&node));
        life.net.kill(&life.indexes(&[node]));
        if promised == "no" {
            Check::Status
                .require(life.get(FIRST_MACHINE, FIRST_KEY, None).is_err(), "machines still get their keys")?;
            break;
        }
        life.newest(FIRST_KEY)?;
        if promised == "yes" {
            miss_person(life)?;
        }
    }
    Ok(life.net.start(&stopped).map(drop)?)
}

/// Merges the backups without one destination, and without the first recipient if there is another.
fn miss_backups(life: &mut Life) -> Result<(), Fault> {
    let cards: Vec<&str> =
        life.net.node_options.iter().filter_map(|option| option.strip_prefix("--backup-to=")).collect();
    expect(life, "destination", "yes")?;
    expect(life, "recipient", if cards.len() > 1 { "yes" } else { "no" })?;
    let (destination, key) = (life.dice.pick(DESTINATIONS), format!("{}-key", cards.last().expect("a recipient")));
    life.say(format!("only {destination} and {key} are left"));
    life.soon(|| disaster::merge_from(life, &format!("{destination} --alone"), &key))
}

/// Ends all continuous backups on purpose, accepts that in a context that still names a former node, and begins them again.
fn end_backups(life: &mut Life) -> Result<(), Fault> {
    if !all_members_answer(life)? {
        return Ok(());
    }
    expect(life, "destination", "yes")?;
    life.say("the nodes restart without continuous backups");
    let mut files = Vec::new();
    for path in life.model.running_nodes().iter().map(|node| format!("{node}/node.toml")) {
        let config = life.read(&path)?;
        life.write(
            &path,
            &Vec::from_iter(config.split("\n[").filter(|part| !part.starts_with("backup]"))).join("\n["),
        )?;
        files.push((path, config));
    }
    let (path, name) = ("people/ann.toml".to_owned(), life.dice.name("former"));
    let (context, node) = (life.read(&path)?, life.net.new_person(&name)?);
    // Another node has its address by now.
    let door = life.look("status")?.text("/nodes/0/door")?;
    life.write(&path, &format!("{context}\n[[nodes]]\nname = '{name}'\nnode = '{node}'\ndoor = '{door}'\n"))?;
    files.push((path, context));
    restart(life)?;
    let warnings = |life: &Life| Ok::<_, Fault>(life.look("status")?.value["conditions"].to_string());
    life.soon(|| Check::Status.require(warnings(life)?.contains("custodian-without-backup"), "it misses no backup"))?;
    life.soon(|| {
        life.look("status --accept-losses")?;
        let left = warnings(life)?;
        let has_ended = !left.contains("custodian-without-backup") && !left.contains("lost-redundancy");
        Check::Status.require(has_ended, format!("accepted losses still warn: {left}"))
    })?;
    files.iter().try_for_each(|(path, content)| life.write(path, content))?;
    restart(life)?;
    expect(life, "destination", "yes")
}

fn restart(life: &mut Life) -> Result<(), Fault> {
    let nodes = life.indexes(&life.model.running_nodes());
    life.net.stop(&nodes, life.patience);
    Ok(life.net.start(&nodes).map(drop)?)
}
