//! Nodes lose their ciphertexts, and fetch them again.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};

use keymesh_wire::ids::BlobHash;

use super::Step;
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, Key, KeyState};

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
    let (hash, all) = (ciphertext(life, FIRST_KEY)?, life.indexes(&life.model.running_nodes()));
    let repaired = life.net.at(&life.dice.pick(&life.model.root().custodians));
    life.say(format!("all copies of {FIRST_KEY} are damaged, until one node gets its file back"));
    life.soon(|| Cell::find(life, repaired, &hash))?;
    life.net.kill(&all);
    let intact = Cell::find(life, repaired, &hash)?;
    all.iter().filter_map(|index| Cell::find(life, *index, &hash).ok()).try_for_each(Cell::damage)?;
    life.net.start(&all)?;
    check_erasable_nodes(life)?;
    thread::sleep(WARNING_DELAY);
    life.soon(|| Check::Status.require(warns(life)?, format!("no node has {FIRST_KEY}, but it does not warn")))?;
    check_import(life)?;

    life.net.kill(&[repaired]);
    intact.write()?;
    life.net.start(&[repaired])?;
    life.soon(|| Check::Status.require(!warns(life)?, "it still warns of missing ciphertexts"))
}

/// A removed node may have the last copy, even before the others warn.
fn check_erasable_nodes(life: &Life) -> Result<(), Fault> {
    let status = life.soon(|| life.look("status"))?;
    let is_erasable = list(&status.value["removed_nodes"]).iter().any(|node| node["may_be_erased"] == true);
    Check::Status.require(!is_erasable, format!("no member has {FIRST_KEY}, but a removed node may be erased"))
}

/// A person who imports a leased key reads that its keyring may be among the lost data.
fn check_import(life: &mut Life) -> Result<(), Fault> {
    let path = format!("pay/fast/{}", life.dice.name("imported"));
    let line = format!("key import {path} --from imported.hex --encoding hex");
    life.write("imported.hex", &"c3".repeat(32))?;
    life.say(format!("ann$ keymesh {line}"));
    let shown = output(&life.keymesh("ann").run(words(&line))?);
    Check::Advice.require(shown.contains("keep the original"), format!("the import does not warn:\n{shown}"))?;
    let id = life.soon(|| Ok(life.look(&format!("key show {path}"))?.text("/key")?))?;
    life.model.keys.insert(path.clone(), Key { id, bytes: 32, state: KeyState::Active, is_in_doubt: false });
    life.newest(&path).map(drop)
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

    fn write(&self) -> Result<(), Fault> {
        let written = fs::write(&self.file, &self.bytes);
        written.map_err(|error| Check::Effect.fault(format!("cannot write {}: {error}", self.file.display())))
    }
}
