//! The file in which a client remembers the voters of a mesh, so that former founders cannot show it false nodes
//! ([`keymesh_wire::membership`]).
//!
//! If the file is missing or damaged, the client trusts the first node that the founders admitted, as on a new machine.
//! If it cannot be written, as during boot, the client works without it.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, MeshId, NodeId};
use keymesh_wire::limits;
use keymesh_wire::membership::{OperatorMemory, RosterPin};

use crate::atomic_file::AtomicFile;

const MAX_BYTES: u64 = 64 * 1024;

/// The start of the line with the [`OperatorMemory`]. It is a comment after the end, where files without it have nothing.
const OPERATORS: &str = "# operators ";

/// The file for one mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterFile {
    path: PathBuf,
    mesh: MeshId,
    first_votes: usize,
}

impl RosterFile {
    /// Returns the file at `path`, which need not exist.
    pub fn new(path: PathBuf, mesh: MeshId) -> Self {
        Self { path, mesh, first_votes: 1 }
    }

    /// Returns a file that never exists, for a client without memory. It believes no single node that claims to be the whole mesh.
    pub(crate) fn unsaved(mesh: MeshId) -> Self {
        Self { path: PathBuf::new(), mesh, first_votes: 2 }
    }

    /// Sets the number of nodes that the client knows. If there are several, it does not believe a single one that
    /// claims to be the whole mesh.
    #[must_use]
    pub fn with_known_nodes(self, nodes: usize) -> Self {
        Self { first_votes: if nodes > 1 { 2 } else { 1 }, ..self }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn mesh(&self) -> MeshId {
        self.mesh
    }

    /// Returns the least number of voters that must have confirmed the first roster.
    pub(crate) fn first_votes(&self) -> usize {
        self.first_votes
    }

    /// Returns the last roster, or `None` if there is no usable file for this mesh.
    pub fn read(&self) -> Option<RosterPin> {
        self.read_all().map(|(pin, _)| pin)
    }

    /// Like [`RosterFile::read`], with the operators.
    pub fn read_all(&self) -> Option<(RosterPin, OperatorMemory)> {
        let mut text = String::new();
        File::open(&self.path).and_then(|file| file.take(MAX_BYTES).read_to_string(&mut text)).ok()?;
        let mut lines = text.lines().filter(|line| !line.starts_with('#'));
        if lines.next() != Some(&self.mesh.to_string()) {
            return None;
        }
        let (block, hash) = lines.next()?.split_once(' ')?;
        // An incomplete list would let fewer voters decide, so the last line marks its end.
        let mut voters: Vec<&str> = lines.collect();
        if voters.pop() != Some(END) {
            return None;
        }
        let voters: Vec<NodeId> = voters.into_iter().map(NodeId::from_text).collect::<Result<_, _>>().ok()?;
        let is_whole = (1..=limits::VOTERS).contains(&voters.len()) && voters.is_sorted_by(|a, b| a < b);
        let pin = RosterPin { block: block.parse().ok()?, hash: BlobHash::from_text(hash).ok()?, voters };
        let encoded = text.lines().find_map(|line| HEXLOWER.decode(line.strip_prefix(OPERATORS)?.as_bytes()).ok());
        let memory = encoded.and_then(|bytes| codec::decode(&bytes, bytes.len()).ok());
        is_whole.then(|| (pin, memory.unwrap_or_default()))
    }

    /// Replaces the file, unless another process has stored a newer roster. Ignores errors, because the file system may
    /// be read-only.
    pub fn write(&self, pin: &RosterPin) {
        self.advance(pin, &self.read_all().map(|(_, memory)| memory).unwrap_or_default());
    }

    /// Like [`RosterFile::write`], with the operators.
    pub(crate) fn advance(&self, pin: &RosterPin, memory: &OperatorMemory) {
        let _lock = File::open(&self.path).and_then(|file| file.lock().map(|()| file));
        let rank = |pin: &RosterPin, memory: &OperatorMemory| (memory.restored(), pin.block, memory.block());
        if self.read_all().is_none_or(|(known, its)| rank(&known, &its) < rank(pin, memory)) {
            let _ = self.replace(pin, memory);
        }
    }

    fn replace(&self, pin: &RosterPin, memory: &OperatorMemory) -> io::Result<()> {
        let mut text = format!(
            "# The nodes that confirm who belongs to the mesh. Written by keymesh. Remove this only if all of them were \
             replaced.\n{}\n{} {}\n",
            self.mesh, pin.block, pin.hash
        );
        pin.voters.iter().for_each(|voter| text.push_str(&format!("{voter}\n")));
        text.push_str(&format!("{END}\n"));
        if *memory != OperatorMemory::default() {
            text.push_str(&format!("{OPERATORS}{}\n", HEXLOWER.encode(&codec::encode(memory))));
        }
        let (draft, mut file) = AtomicFile::create(&self.path)?;
        file.write_all(text.as_bytes())?;
        draft.replace()
    }
}

/// The last line of the file.
const END: &str = "end";

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn pin(block: u32) -> RosterPin {
        let voters = [3, 4, 5].map(|byte| NodeId::from_bytes([byte; 32])).to_vec();
        RosterPin { block, hash: BlobHash::from_bytes([7; 32]), voters }
    }

    #[test]
    fn a_roster_reads_back_for_its_mesh_only() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("agent.roster");
        let file = RosterFile::new(path.clone(), MeshId::from_bytes([1; 32]));
        assert_eq!(file.read(), None);
        file.write(&pin(4));
        assert_eq!(file.read(), Some(pin(4)));
        file.write(&pin(3));
        assert_eq!(file.read(), Some(pin(4)), "a slower process must not restore an older one");
        let other = RosterFile::new(path, MeshId::from_bytes([2; 32]));
        assert_eq!(other.read(), None);
        other.write(&pin(1));
        assert_eq!((file.read(), other.read()), (None, Some(pin(1))));
    }

    #[test]
    fn ignores_damaged_and_unwritable_files() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = RosterFile::new(folder.path().join("agent.roster"), MeshId::from_bytes([1; 32]));
        file.write(&pin(4));
        let whole = fs::read_to_string(file.path()).expect("text");
        for length in 0..whole.len() - 1 {
            fs::write(file.path(), &whole[..length]).expect("written");
            assert_eq!(file.read(), None, "{length} bytes");
        }
        for damaged in [whole.replace("4 blob", "x blob"), whole.replace("who_03", "who_33"), "\u{0}".repeat(99)] {
            fs::write(file.path(), damaged).expect("written");
            assert_eq!(file.read(), None);
        }
        file.write(&pin(1));
        assert_eq!(file.read(), Some(pin(1)), "a damaged file is replaced");
        RosterFile::new(folder.path().join("none/agent.roster"), file.mesh()).write(&pin(4));
    }
}
