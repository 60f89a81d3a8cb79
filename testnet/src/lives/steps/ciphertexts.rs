//! Nodes lose their ciphertexts, and fetch them again.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};

use keymesh_wire::body::{Body, CustodyClass, NewKeyring};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::statement::CheckedStatement;

use super::Step;
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, Key, KeyState};
use crate::setup::Tenant;

/// Time for which a node lacks a ciphertext before it reports that.
const WARNING_DELAY: Duration = Duration::from_secs(40);

pub const STEPS: &[Step] = &[
    Step {
        name: "damage-destroyed-key",
        weight: |model| model.weight(!model.has_lost_node() && !model.keys_in(KeyState::Doomed).is_empty(), 6),
        run: damage_destroyed_key,
    },
    Step {
        name: "damage-all-copies",
        weight: |model| model.weight(model.unfinished() == 0, 1),
        run: damage_all_copies,
    },
    Step { name: "damage-capsule", weight: |model| model.weight(model.unfinished() == 0, 1), run: damage_capsule },
];

/// A node loses a key whose destruction can still be cancelled, and gets it back.
fn damage_destroyed_key(life: &mut Life) -> Result<(), Fault> {
    let (path, node) =
        (life.dice.pick(life.model.keys_in(KeyState::Doomed)), life.dice.pick(&life.model.root().custodians));
    let (hash, index) = (ciphertext(life, &path)?, life.net.at(&node));
    life.say(format!("the copy of {path} on {node} is damaged"));
    life.soon(|| Cell::find(life, index, &hash))?;
    life.net.kill(&[index]);
    Cell::find(life, index, &hash)?.damage()?;
    life.net.start(&[index])?;
    life.soon(|| Cell::find(life, index, &hash)).map(drop)
}

/// All nodes lose a key. `status` warns until one of them gets its file back.
fn damage_all_copies(life: &mut Life) -> Result<(), Fault> {
    life.say(format!("all copies of {FIRST_KEY} are damaged, until one node gets its file back"));
    let (repaired, intact) = damage_everywhere(life, &ciphertext(life, FIRST_KEY)?)?;
    check_erasable_nodes(life)?;
    thread::sleep(WARNING_DELAY);
    life.soon(|| Check::Status.require(warns(life)?, format!("no node has {FIRST_KEY}, but it does not warn")))?;
    intact.return_to(life, repaired)?;
    life.soon(|| Check::Status.require(!warns(life)?, "it still warns of missing ciphertexts"))
}

/// All nodes lose the capsule of a leased keyring. It accepts no key until one of them gets its file back.
fn damage_capsule(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("leased");
    life.must("ann", &format!("keyring create pay/{name} --class leased"))?;
    life.soon(|| {
        Check::Effect.require(
            life.look(&format!("keyring show pay/{name}"))?.value["generations"][0]["attested"] == true,
            "no lessee opens it",
        )
    })?;
    let tenant = Tenant { name: "acme", id: life.look("tenant show")?.text("/tenant")?, admins: vec!["ann"] };
    let capsule = |statement: &CheckedStatement| match statement.body()? {
        Body::CreateKeyring(NewKeyring { name: named, class: CustodyClass::Leased { generation, .. }, .. })
            if *named == name =>
        {
            Some(generation.capsule)
        }
        _ => None,
    };
    let hash = life.soon(|| {
        life.net.statements(&tenant)?.iter().find_map(capsule).ok_or_else(|| Check::Effect.fault("no keyring"))
    })?;
    life.say(format!("all copies of the capsule of pay/{name} are damaged, until one node gets its file back"));
    let (repaired, intact) = damage_everywhere(life, &hash)?;
    let line = format!("key create pay/{name}/first");
    let refused = life.soon(|| {
        let answer = life.keymesh("ann").run(words(&line))?;
        let is_decided = answer.succeeded() || output(&answer).contains("lacks the capsule");
        Check::Effect.require(is_decided, output(&answer)).map(|()| !answer.succeeded())
    })?;
    Check::Effect.require(refused, "a keyring without its capsule accepted a key")?;
    intact.return_to(life, repaired)?;
    life.indexes(&life.model.root().custodians)
        .into_iter()
        .try_for_each(|node| life.soon(|| Cell::find(life, node, &hash)).map(drop))?;
    let id = life.must("ann", &line)?.text("/key")?;
    let path = format!("pay/{name}/first");
    life.model.keys.insert(path.clone(), Key { id, bytes: 32, state: KeyState::Active, is_in_doubt: false });
    life.newest(&path).map(drop)
}

/// Damages a ciphertext on all nodes. Returns a custodian, and its intact copy.
fn damage_everywhere(life: &Life, hash: &BlobHash) -> Result<(usize, Cell), Fault> {
    let all = life.indexes(&life.model.running_nodes());
    let custodian = life.net.at(&life.dice.pick(&life.model.root().custodians));
    life.soon(|| Cell::find(life, custodian, hash))?;
    life.net.kill(&all);
    let intact = Cell::find(life, custodian, hash)?;
    all.iter().filter_map(|index| Cell::find(life, *index, hash).ok()).try_for_each(Cell::damage)?;
    life.net.start(&all)?;
    Ok((custodian, intact))
}

/// A removed node may have the last copy, even before the others warn.
fn check_erasable_nodes(life: &Life) -> Result<(), Fault> {
    let status = life.soon(|| life.look("status"))?;
    let is_erasable = list(&status.value["removed_nodes"]).iter().any(|node| node["may_be_erased"] == true);
    Check::Status.require(!is_erasable, format!("no member has {FIRST_KEY}, but a removed node may be erased"))
}

fn warns(life: &Life) -> Result<bool, Fault> {
    Ok(life.look("status")?.list("/conditions")?.iter().any(|one| one["code"] == "missing-ciphertexts"))
}

/// Returns the hash of a key's first version.
fn ciphertext(life: &Life, path: &str) -> Result<BlobHash, Fault> {
    let shown = life.look(&format!("key show {}", life.model.keys[path].id))?;
    let hash = text(&shown.value["versions"][0]["ciphertext"]);
    hash.parse().map_err(|_| Check::Effect.fault(format!("`key show` has no ciphertext for {path}")))
}

/// The place of a small ciphertext on a node's disk.
struct Cell {
    file: PathBuf,
    /// The content of the whole file.
    bytes: Vec<u8>,
    /// The offset of the hash that precedes the ciphertext.
    offset: usize,
}

impl Cell {
    fn find(life: &Life, index: usize, hash: &BlobHash) -> Result<Self, Fault> {
        let (folder, wanted) = (life.net.nodes[index].data().join("cells"), hash.as_bytes());
        let found = fs::read_dir(&folder).into_iter().flatten().flatten().find_map(|entry| {
            let bytes = fs::read(entry.path()).ok()?;
            let offset = bytes.windows(wanted.len()).position(|part| part == wanted)?;
            Some(Self { file: entry.path(), bytes, offset })
        });
        found.ok_or_else(|| Check::Effect.fault(format!("{} lacks {hash}", folder.display())))
    }

    fn damage(mut self) -> Result<(), Fault> {
        self.bytes[self.offset] ^= 1;
        self.write()
    }

    fn return_to(&self, life: &Life, node: usize) -> Result<(), Fault> {
        life.net.kill(&[node]);
        self.write()?;
        Ok(life.net.start(&[node]).map(drop)?)
    }

    fn write(&self) -> Result<(), Fault> {
        let written = fs::write(&self.file, &self.bytes);
        written.map_err(|error| Check::Effect.fault(format!("cannot write {}: {error}", self.file.display())))
    }
}
