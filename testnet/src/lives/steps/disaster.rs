//! All nodes are lost, and the people restore the mesh from its continuous backups, as the manual describes.

use std::thread;
use std::time::Duration;

use super::production::DESTINATIONS;
use super::{Step, backups, nodes, roots, second_tenant};
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{Data, FOUNDERS, KeyState, NodeState};
use crate::topology::Place;

pub(crate) const LAST_STEP: &str = "end-with-disaster";
/// The time within which running nodes write a change to their destinations.
pub(crate) const WRITING_TIME: Duration = Duration::from_secs(3);
const MERGED: &str = "all.backup";
const RESTORE: &str = "restore r1/invite.json r2/invite.json r3/invite.json";
/// The number of rounds within which `keymesh restore` has to end, if all admins run it in each.
const ROUNDS: usize = 6;

pub const STEPS: &[Step] = &[Step { name: LAST_STEP, weight: |model| model.weight(model.is_production, 1), run: end }];

/// Merges the destinations without the nodes, and checks that they have all keys, and that holders could open every volume.
pub fn merge(life: &Life) -> Result<(), Fault> {
    merge_from(life, &DESTINATIONS.join(" "), "safe.holder-key")
}

/// Does the same with only these destinations and this key.
pub(crate) fn merge_from(life: &Life, destinations: &str, key: &str) -> Result<(), Fault> {
    life.remove(MERGED);
    let line = format!("--json backup merge {destinations} --offline --holder {key} --out {MERGED}");
    let report = life.keymesh("ann").run(words(&line))?.printed().value;
    let tenant = list(&report["documents"]).iter().find(|document| document["name"] == "tenant acme");
    let members = life.model.members.values().filter(|member| !member.is_revoked);
    let keys = life.model.keys_in(KeyState::Active).len() + members.count();
    let is_whole =
        tenant.is_some_and(|one| one["missing_ciphertexts"] == 0 && one["keys"].as_u64() >= Some(keys as u64));
    let volumes = life.model.data.values().filter_map(|data| match data {
        Data::Machine(data) if data.is_volume => Some(&data.version.id),
        _ => None,
    });
    for version in volumes.chain(life.model.members.values().map(|member| &member.version)) {
        let is_lost = list(&report["unrecoverable_examples"]).iter().any(|lost| lost == version);
        Check::Lost.require(!is_lost, format!("a volume needs {version}, which no holders could open"))?;
    }
    Check::Lost
        .require(is_whole && list(&report["failures"]).is_empty(), format!("a disaster would lose keys: {report}"))
}

/// Restores the mesh. Only volumes have to open afterwards, because nothing else waits for a backup or for recovery holders.
fn end(life: &mut Life) -> Result<(), Fault> {
    let has_more_tenants = life.model.unfinished() == 0 && life.dice.one_in(3, "more tenants");
    if has_more_tenants {
        add_tenants(life)?;
    }
    if life.model.unfinished() == 0 && life.dice.one_in(3, "lose a new root") {
        roots::replace(life)?;
    }
    let old = life.indexes(&life.model.root().custodians[..3]);
    life.gateway = None;
    life.model.data.retain(|_, data| matches!(data, Data::Machine(data) if data.is_volume));
    if life.dice.one_in(2, "abandon") {
        let line = replace_nodes(life, &old)?;
        life.say(format!("ann$ keymesh {line}"));
        life.keymesh("ann").run(words(&line))?;
        thread::sleep(WRITING_TIME);
    }
    let line = replace_nodes(life, &old)?;
    let is_complete = restore(life, &line, "acme", &life.model.admins())?;
    if life.model.second_tenant.is_some() {
        Check::Status.require(!is_complete, "the restore succeeds although the second tenant has no custodians")?;
        restore(life, &format!("{RESTORE} {}", second_tenant::OPTION), "twin", &FOUNDERS.map(str::to_owned))?;
    }
    if has_more_tenants {
        check_displaced_node(life, &line)?;
    }
    let waiting = life.must("bob", "pending")?.value.to_string();
    let is_left = ["\"admit-node\"", "\"place-node\"", "\"restore\""].iter().any(|kind| waiting.contains(kind));
    Check::Advice.require(!is_left, format!("proposals of an abandoned restore wait for endorsements: {waiting}"))?;
    life.model.has_ended = true;
    check_lost_root(life)?;
    check_earlier_releases(life)?;
    nodes::configure_machines(life)
}

/// The reports show releases of the lost nodes after their records are imported.
fn check_earlier_releases(life: &mut Life) -> Result<(), Fault> {
    let line = format!("audit import {} --holder safe.holder-key", DESTINATIONS.join(" "));
    life.say(format!("ann$ keymesh {line}"));
    let imported = life.keymesh("ann").run(words(&line))?;
    let report = life.soon(|| life.look("who"))?;
    let has_releases = report.list("/instances")?.iter().any(|entry| entry["releases"].as_u64() > Some(0));
    Check::Effect
        .require(has_releases, format!("`who` shows no release from before the restore: {}", output(&imported)))
}

/// Gives Ann a tenant in which she decides alone, and one that cannot be restored because its other admin is absent.
fn add_tenants(life: &mut Life) -> Result<(), Fault> {
    let (nodes, absent) = (life.model.root().custodians.join(" "), life.net.new_person("absent")?);
    let admins = format!("--admin ann=people/ann.key --admin absent={absent} --endorsements 1");
    life.must("ann", &format!("tenant create stalled --nodes {nodes} {admins}"))?;
    life.must("ann", &format!("tenant create solo --disposable --nodes {nodes}"))?;
    life.soon(|| {
        merge(life)?;
        let line = format!("--json backup verify {MERGED} --holder safe.holder-key");
        let report = life.keymesh("ann").run(words(&line))?.printed().value;
        let has = |name| list(&report["documents"]).iter().any(|one| one["name"] == name && one["block"] != 0);
        Check::Lost
            .require(has("tenant stalled") && has("tenant solo"), format!("the backups lack a new tenant: {report}"))
    })
}

/// A repeated restore does not bring back a node that was displaced since.
fn check_displaced_node(life: &mut Life, line: &str) -> Result<(), Fault> {
    life.must("ann", "tenant displace r3 --tenant solo")?;
    let report = life.keymesh("ann").with(["--json"]).run(words(line))?.printed().value;
    let solo = list(&report["activation"]["documents"]).iter().find(|one| one["name"] == "tenant solo");
    let is_unchanged = solo.is_some_and(|solo| list(&solo["statements"]).is_empty());
    Check::Refusal.require(is_unchanged, format!("a repeated restore places a displaced node: {report}"))
}

/// A root without holders is shown as lost, and gets no new keys.
fn check_lost_root(life: &mut Life) -> Result<(), Fault> {
    let (root, status) =
        (life.model.root().clone(), life.keymesh("ann").run(["--json", "root", "status"])?.printed().value);
    let shown = list(&status["roots"]).iter().find(|shown| shown["root"] == root.id && shown["live"] == true);
    // The disaster can come before a backup has the replacement.
    let is_in_use = list(&status["roots"]).iter().any(|old| old["replaced_by"] == root.id);
    let Some(shown) = shown.filter(|_| root.holders.is_none() && is_in_use) else { return Ok(()) };
    Check::Status.require(shown["problem"] == "lost", format!("a root without holders is shown as {shown}"))?;
    Check::Lost.require(!life.may("ann", "key create pay/disks/late")?.succeeded(), "a lost root got a new key")
}

/// Destroys all nodes, and sets up new ones at the addresses of the `old` ones. Returns the command that restores the mesh there.
fn replace_nodes(life: &mut Life, old: &[usize]) -> Result<String, Fault> {
    life.say("all nodes are lost, and three new ones get the merged backups");
    life.net.kill(&life.indexes(&life.model.running_nodes()));
    life.model.nodes.clear();
    merge(life)?;
    let (file, holder, mut line) =
        (life.net.dir.join(MERGED), life.net.dir.join("safe.holder-key"), RESTORE.to_owned());
    for (number, index) in (1..).zip(old) {
        let place = Place::named(&format!("r{number}"), life.net.nodes[*index].place.zone);
        life.net.restore_instead_of(*index, place, &file, &holder)?;
        life.model.nodes.insert(place.name.to_owned(), NodeState::Member);
    }
    if life.model.has_two_committees {
        line += r#" --to "2 of r1 r2 r3" --to "2 of r3 r2 r1""#;
    }
    Ok(line)
}

/// Lets the admins repeat the command, and the holders answer, until a tenant lacks only roots without holders. Returns true if
/// the command then succeeded.
fn restore(life: &mut Life, line: &str, tenant: &str, admins: &[String]) -> Result<bool, Fault> {
    let mut last = String::new();
    for person in admins.iter().cycle().take(ROUNDS * admins.len()) {
        life.say(format!("{person}$ keymesh {line}"));
        let answer = life.keymesh(person).with(["--json"]).run(words(line))?;
        let report = answer.printed().value;
        let roots = Vec::from_iter(list(&report["roots"]).iter().filter(|root| root["tenant"] == tenant));
        let has_denials =
            report["resubmitted"].is_object() && list(&report["unfinished_tenants"]).iter().all(|name| name != tenant);
        if has_denials && list(&report["awaited"]).is_empty() && roots.iter().all(|root| root["stage"] == "no-holders")
        {
            return Ok(answer.succeeded());
        }
        for request in roots.iter().filter(|root| root["stage"] == "holders").map(|root| text(&root["request"])) {
            backups::answer(life, request.trim_end_matches(".request"))?;
        }
        last = format!("{report} {}", answer.stderr);
    }
    Err(Check::Manual.fault(format!("`keymesh {line}` does not end although everyone has run it: {last}")))
}
