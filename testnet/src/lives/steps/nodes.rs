//! Nodes are added, restarted, lost, replaced and erased.

use std::collections::BTreeSet;
use std::{fs, thread};

use super::{Step, time};
use crate::error::TestnetError;
use crate::hanging_disk::HangingDisks;
use crate::lives::checks;
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, FIRST_MACHINE, FOUNDERS, Model, NodeState, Root};
use crate::testnet::TIMEOUT;

/// The number of nodes at which no step adds further ones.
const MOST_NODES: usize = 7;
/// The number of runs within which `keymesh node replace` has to end. Each of its stages needs up to three admins.
const REPLACEMENT_RUNS: usize = 24;

pub const STEPS: &[Step] = &[
    Step {
        name: "restart-node",
        weight: |model| 1 + model.unfinished(),
        run: |life| {
            let node = life.dice.pick(life.model.running_nodes());
            life.say(format!("{node} loses power, and starts again"));
            let index = [life.net.at(&node)];
            life.net.kill(&index);
            Ok(life.net.start(&index).map(drop)?)
        },
    },
    Step {
        name: "hang-node",
        weight: |model| model.weight(is_complete(model) && model.unfinished() == 0, 3),
        run: hang,
    },
    Step {
        name: "hang-disk",
        weight: |model| model.weight(is_complete(model) && model.unfinished() == 0, 2),
        run: hang_disk,
    },
    Step {
        name: "cut-off-node",
        weight: |model| model.weight(is_complete(model) && model.unfinished() == 0, 2),
        run: cut_off,
    },
    Step {
        name: "lose-node",
        weight: |model| model.weight(is_complete(model) && has_room(model, 1), 3 + model.unfinished()),
        run: |life| {
            lose(life, &[life.dice.pick(&life.model.root().custodians)]);
            Ok(())
        },
    },
    Step {
        name: "replace-node",
        weight: |model| model.weight(has_room(model, 1), if model.has_lost_node() { 16 } else { 3 }),
        run: replace,
    },
    Step {
        name: "add-custodians",
        weight: |model| model.weight(is_complete(model) && has_room(model, 2) && only_root_has(model, 3), 3),
        run: |life| {
            let root = life.model.root().clone();
            let custodians = [root.custodians.clone(), add(life, 2)?].concat();
            reshare(life, &root, &custodians, &[])
        },
    },
    Step {
        name: "lose-two-custodians",
        weight: |model| model.weight(is_complete(model) && only_root_has(model, 5), 12),
        run: |life| {
            let root = life.model.root().clone();
            let custodians = life.dice.shuffle(&root.custodians);
            let (lost, left) = custodians.split_at(2);
            lose(life, lost);
            life.must_agree(&format!("mesh lost {}", lost.join(" ")))?;
            remove_while_custodian(life, &root, &lost[0])?;
            reshare(life, &root, left, lost)?;
            lost.iter().try_for_each(|node| remove(life, node))
        },
    },
    Step {
        name: "remove-former-custodians",
        weight: |model| {
            model.weight(model.can_change_nodes() && !former_custodians(model).is_empty() && !model.has_lost_node(), 8)
        },
        run: |life| former_custodians(&life.model).iter().try_for_each(|node| remove(life, node)),
    },
    Step {
        name: "erase-nodes",
        weight: |model| model.weight(!model.nodes_in(NodeState::Removed).is_empty(), 14),
        run: |life| {
            let status = life.soon(|| life.look("status"))?;
            let erasable = list(&status.value["removed_nodes"]).iter().filter(|node| node["may_be_erased"] == true);
            for node in erasable.map(|node| text(&node["name"])) {
                if life.model.nodes.remove(&node).is_some() {
                    life.say(format!("`keymesh status` says that {node} may be erased, so it is"));
                    life.net.kill(&[life.net.at(&node)]);
                }
            }
            Ok(())
        },
    },
];

/// A custodian stops answering without closing its connections. All data still opens, and `status` names the node.
fn hang(life: &mut Life) -> Result<(), Fault> {
    let node = life.dice.pick(&life.model.root().custodians);
    life.say(format!("{node} hangs for a while"));
    let index = [life.net.at(&node)];
    life.net.pause(&index);
    let checked = checks::nothing_is_lost(life).and_then(|()| {
        let ann = life.keymesh_within("ann", "--timeout=5s");
        let status = ann.json(["--json", "status"])?;
        let is_named = list(&status.value["nodes"]).iter().any(|one| one["name"] == node && one["reachable"] == false);
        Check::Status.require(is_named, format!("{node} hangs, but is not shown as unreachable"))
    });
    life.net.resume(&index);
    checked
}

/// A custodian's disk hangs. All data still opens, and the node fails its health check until the disk recovers.
fn hang_disk(life: &mut Life) -> Result<(), Fault> {
    let node = life.dice.pick(&life.model.root().custodians);
    life.say(format!("the disk of {node} hangs for a while"));
    let (index, all) = (life.net.at(&node), life.indexes(&life.model.running_nodes()));
    let disk = HangingDisks::attach(&mut life.net, &[index])?;
    life.net.wait_connected(&all, life.patience)?;
    let health = || life.net.nodes[index].health().map_err(|error| Check::Status.fault(error.to_string()));
    disk.hang()?;
    // A new namespace makes every node write.
    let name = life.dice.name("team");
    let created = life.keymesh(&life.founder()).run(["namespace", "create", &name])?;
    Check::Manual.require(created.succeeded(), format!("one hanging disk stops a change: {}", created.stderr))?;
    checks::nothing_is_lost(life)?;
    life.soon(|| Check::Status.require(health()?.is_err(), format!("the disk of {node} hangs, but it is healthy")))?;
    drop(disk);
    life.soon(|| health()?.map(drop).map_err(|why| Check::Status.fault(format!("{node} does not recover: {why}"))))
}

/// A custodian loses its connections to the other nodes, but not to clients. All data still opens, and it catches up afterwards.
fn cut_off(life: &mut Life) -> Result<(), Fault> {
    let node = life.dice.pick(&life.model.root().custodians);
    life.say(format!("{node} is cut off from the other nodes for a while"));
    let (alone, all) = (life.net.at(&node), life.indexes(&life.model.running_nodes()));
    let others: Vec<usize> = all.iter().copied().filter(|index| *index != alone).collect();
    life.net.cut_among(&all, &[&[alone], &others])?;
    let checked = checks::nothing_is_lost(life);
    life.net.cut_among(&all, &[&all])?;
    life.net.wait_connected(&all, life.patience)?;
    checked
}

/// Returns true if this many nodes can be added.
pub(crate) fn has_room(model: &Model, nodes: usize) -> bool {
    model.can_change_nodes() && model.running_nodes().len() + nodes <= MOST_NODES
}

/// Returns the option that names a committee in which a majority opens the root.
pub fn committee(nodes: &[String]) -> String {
    format!("--to \"{} of {}\"", nodes.len() / 2 + 1, nodes.join(" "))
}

/// Sets up, admits and places new nodes.
pub fn add(life: &mut Life, count: usize) -> Result<Vec<String>, Fault> {
    let mut added = Vec::new();
    for _ in 0..count {
        let place = life.next_place();
        life.net.launch(place)?;
        life.must_agree(&format!("node admit {}/invite.json", place.name))?;
        life.must_agree(&format!("tenant place {}", place.name))?;
        life.model.nodes.insert(place.name.to_owned(), NodeState::Member);
        added.push(place.name.to_owned());
    }
    announce(life)?;
    Ok(added)
}

/// Writes the machines' `agent.toml` with the present nodes.
pub(crate) fn configure_machines(life: &mut Life) -> Result<(), Fault> {
    life.remove("agent.toml");
    life.must("ann", &format!("agent config --out agent.toml --metadata {}", life.metadata)).map(drop)
}

/// Gives a machine the present nodes as `node replace` advises, unless its agent is too old for that.
fn update_nodes(life: &mut Life) -> Result<(), Fault> {
    let agent = life.agent(FIRST_MACHINE);
    if !agent.run(["update-nodes", "--help"])?.succeeded() {
        return Ok(());
    }
    life.remove("nodes.toml");
    life.remove("nodes.pins");
    life.must("ann", "agent config --out nodes.toml")?;
    let gateway = life.net.dir.join("gateway.toml");
    fs::write(&gateway, "nodes = ['127.0.0.1:9']").map_err(TestnetError::io("write", &gateway))?;
    let printed = life.on_machine(FIRST_MACHINE, "update-nodes nodes.toml")?;
    life.remove("gateway.toml");
    Check::Effect.require(printed.contains("gateway.toml"), "a gateway keeps its nodes without a warning")?;
    life.newest(FIRST_KEY).map(drop)
}

/// Tells people and machines the present nodes.
fn announce(life: &mut Life) -> Result<(), Fault> {
    for person in life.model.admins() {
        life.must(&person, "context set --refresh")?;
    }
    super::fleets::reconnect(life)?;
    configure_machines(life)
}

/// Replaces the lost node, or else any custodian, in every root of which it has a share.
fn replace(life: &mut Life) -> Result<(), Fault> {
    let lost = life.model.nodes_in(NodeState::Lost);
    let old = life.dice.pick(if lost.is_empty() { &life.model.root().custodians } else { &lost });
    if life.dice.one_in(2, "one command") {
        return replace_with_one_command(life, &old);
    }
    let new = add(life, 1)?;
    // Admins may also declare a single custodian lost.
    let declared = if life.dice.one_in(2, "declare") { lost } else { Vec::new() };
    for root in life.model.roots.clone().iter().rev().filter(|root| root.custodians.contains(&old)) {
        let custodians: Vec<String> =
            root.custodians.iter().filter(|node| **node != old).chain(&new).cloned().collect();
        reshare(life, root, &custodians, &declared)?;
    }
    remove(life, &old)
}

/// Lets the founders run `keymesh node replace` in turn, until it says that the old node may be erased. Then erases it.
pub(super) fn replace_with_one_command(life: &mut Life, old: &str) -> Result<(), Fault> {
    let place = life.next_place();
    life.net.launch(place)?;
    let (mut line, order) =
        (format!("node replace {old} --with {}/invite.json", place.name), life.dice.shuffle(FOUNDERS));
    life.interrupt(&life.keymesh(&order[0]), &line)?;
    life.model.nodes.insert(place.name.to_owned(), NodeState::Member);
    if !life.dice.one_in(3, "only scripts") {
        replace_at_terminals(life, &line)?;
    }
    let (mut is_done, mut advice) = (false, String::new());
    for person in order.iter().cycle().take(REPLACEMENT_RUNS) {
        life.say(format!("{person}$ keymesh {line}"));
        let answer = life.keymesh(person).run(words(&line))?;
        is_done = answer.succeeded();
        if is_done {
            break;
        }
        advice = output(&answer);
        if advice.contains("repeat the command then") {
            time::pass_erasure(life)?;
        } else if advice.contains("add --machines-ready") {
            configure_machines(life)?;
            line += " --machines-ready";
        }
    }
    Check::Manual.require(is_done, format!("`keymesh {line}` does not end although everyone has run it: {advice}"))?;
    let saves = life.model.nodes.remove(old) == Some(NodeState::Member);
    if saves {
        life.say(format!("ann$ keymesh audit save {old}"));
        life.soon(|| life.look(&format!("audit save {old}")))?;
    }
    life.net.kill(&[life.net.at(old)]);
    update_nodes(life)?;
    announce(life)?;
    let missing = life.soon(|| life.look("report instances"))?.value["missing_logs"].take();
    let is_missing = list(&missing).iter().any(|log| log["name"] == old);
    Check::Effect
        .require(is_missing != saves, format!("the log of {old} is saved: {saves}, but reports lack {missing}"))?;
    let has_left = |model: &Model| !model.root().custodians.iter().any(|node| node == old);
    life.await_roots("the old node is no custodian", has_left)?;
    life.restart_gateway()
}

/// Lets all founders run the command once, at the same time. No run may end for lack of a signature.
fn replace_at_terminals(life: &mut Life, line: &str) -> Result<(), Fault> {
    let earlier = life.soon(|| waiting_steps(life))?;
    life.say(format!("all founders, at terminals$ keymesh {line}"));
    let line = &format!("{line} --yes --wait-for-others=1m");
    let tools = FOUNDERS.map(|person| life.keymesh(person).within(3 * TIMEOUT));
    let answers = thread::scope(|scope| {
        let runs = tools.map(|tool| scope.spawn(move || tool.at_terminal(200, "", words(line))));
        runs.map(|run| run.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    for answer in answers {
        let shown = output(&answer?);
        let has_given_up = shown.lines().any(|line| line.trim_end().ends_with("must run the command"));
        Check::Manual.require(!has_given_up, format!("one run of each founder is not enough:\n{shown}"))?;
    }
    life.soon(|| {
        let new = &waiting_steps(life)? - &earlier;
        Check::Advice.require(new.is_empty(), format!("spare proposals of the replacement still wait: {new:?}"))
    })
}

/// Returns the ids of the waiting admissions, placements and reshares.
fn waiting_steps(life: &Life) -> Result<BTreeSet<String>, Fault> {
    let pending = life.look("pending")?.value["pending"].take();
    let steps = list(&pending)
        .iter()
        .filter(|one| ["admit-node", "place-node", "reshare-root"].iter().any(|kind| one["kind"] == *kind));
    Ok(steps.map(|one| one["statement"].to_string()).collect())
}

/// Gives a root to other custodians. This may fail for a retired root; the checks then show whether data needs it.
fn reshare(life: &mut Life, root: &Root, custodians: &[String], lost: &[String]) -> Result<(), Fault> {
    let without = if lost.is_empty() { String::new() } else { format!(" --lost {}", lost.join(" ")) };
    let line = format!("root reshare --root {} {}{without}", root.id, committee(custodians));
    if !lost.is_empty() && !root.is_replaced {
        // The first proposal only declares the nodes lost.
        life.must_endorse(&line)?;
    }
    let (person, wait) = (life.founder(), format!("{line} --wait={}s", life.patience.as_secs().max(1)));
    if !root.is_retired {
        life.must_agree(&line)?;
        life.must(&person, &wait)?;
    } else if life.may_agree(&line)?.is_none() || !life.may(&person, &wait)?.succeeded() {
        return Ok(());
    }
    let has_moved = |found: &Root| found.id == root.id && custodians.iter().all(|node| found.custodians.contains(node));
    life.await_roots("the root has other custodians", |model| model.roots.iter().any(has_moved))
}

/// Displaces and removes a node, unless a command refuses because a root needs it.
fn remove(life: &mut Life, node: &str) -> Result<(), Fault> {
    for line in [format!("tenant displace {node}"), format!("node remove {node}")] {
        if life.may_agree(&line)?.is_none() {
            let is_needed = life.model.roots.iter().any(|root| root.custodians.iter().any(|name| name == node));
            return Check::Manual.require(is_needed, format!("`keymesh {line}` refuses a node that is no custodian"));
        }
    }
    if life.model.nodes.remove(node) == Some(NodeState::Member) {
        life.model.nodes.insert(node.to_owned(), NodeState::Removed);
    }
    announce(life)?;
    life.restart_gateway()
}

/// Removes a node from the mesh before its share has moved. `root status` must no longer count it.
fn remove_while_custodian(life: &mut Life, root: &Root, node: &str) -> Result<(), Fault> {
    let margin = |life: &Life| {
        let roots = life.look("root status")?.value["roots"].take();
        let shown = list(&roots).iter().find(|shown| shown["root"] == root.id);
        Ok::<_, Fault>(shown.and_then(|shown| shown["committees"][0]["can_be_lost"]["releases"].as_u64()))
    };
    let before = life.soon(|| margin(life))?;
    life.must_agree(&format!("node remove {node}"))?;
    life.soon(|| {
        let after = margin(life)?;
        Check::Status
            .require(after < before, format!("without {node}, {after:?} custodians can fail; it was {before:?}"))
    })
}

pub(super) fn lose(life: &mut Life, nodes: &[String]) {
    life.say(format!("the disk of {} is destroyed", nodes.join(" and of ")));
    life.net.kill(&life.indexes(nodes));
    life.model.nodes.extend(nodes.iter().map(|node| (node.clone(), NodeState::Lost)));
}

/// Returns true if every root that shares a custodian with the newest one has all its custodians, so that one can fail.
pub(super) fn is_complete(model: &Model) -> bool {
    let is_member = |node: &String| model.nodes.get(node) == Some(&NodeState::Member);
    let shares_one = |root: &&Root| root.custodians.iter().any(|node| model.root().custodians.contains(node));
    !model.has_lost_node() && model.roots.iter().filter(shares_one).all(|root| root.custodians.iter().all(is_member))
}

/// Returns true if there is one root, with this many custodians.
fn only_root_has(model: &Model, custodians: usize) -> bool {
    model.roots.len() == 1 && model.root().custodians.len() == custodians
}

/// Returns the members that have shares only of retired roots, or none.
fn former_custodians(model: &Model) -> Vec<String> {
    let is_former = |node: &String| model.roots.iter().all(|root| root.is_retired || !root.custodians.contains(node));
    model.nodes_in(NodeState::Member).into_iter().filter(is_former).collect()
}
