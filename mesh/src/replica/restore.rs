//! Restores a replica from the data that its node stored.
//!
//! Statements were verified when they arrived, and the store's checksums have covered them since, so their signatures
//! are not verified again. Everything takes linear time.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_custody::epochs::EpochSecret;
use keymesh_custody::{DecodeError, KeyShare};
use keymesh_wire::ids::{BlobHash, DocumentId, MeshId, NodeId, PrincipalId, StatementId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::statement::{CheckedStatement, StatementError};
use keymesh_wire::time::Now;
use rand_core::CryptoRng;

use super::Replica;
use super::blocks::Blocks;
use super::erasure::Erasures;
use super::witness::Witness;
use crate::archive::{Archive, DocumentArchive};
use crate::cold_store::ColdStore;
use crate::custody::slot::Slot;
use crate::gossip::Inventory;
use crate::keygen::KeyGeneration;
use crate::leases::{Attestations, GenerationCopies, Leases};
use crate::local_node::{LocalNode, ReplicaConfig};
use crate::masks::{self, Editions};
use crate::repair::Repairs;
use crate::resharing::Resharing;
use crate::state::Document;
use crate::state::assembly::{Assembled, assemble_on};
use crate::state::authority::ChainLink;
use crate::step::{Context, Step, Write};
use crate::view::HeldShare;

/// Forgetting needs a replay of the whole document, so it waits until it frees one statement in this many.
const FORGOTTEN_PART: usize = 4096;

/// Forgotten statements, with their authors.
type Outdated = BTreeMap<StatementId, PrincipalId>;

/// The data on a node's disk.
#[derive(Debug, Default)]
pub struct Stored {
    /// Envelopes of statements, in any order. [`Replica::restore_from`] reads them and the chain from its store instead.
    pub statements: Vec<Vec<u8>>,
    /// Ciphertexts by document.
    pub blobs: Vec<(DocumentId, BlobHash, Vec<u8>)>,
    /// Root shares by slot.
    pub shares: Vec<(String, SecretBytes)>,
    /// The first block of the mesh, if an operator authenticated it.
    pub first_block: Option<StatementId>,
    /// The blocks and restores that documents followed.
    pub chain: Vec<(DocumentId, ChainLink)>,
}

/// An error that prevents restoring a replica.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A stored statement is invalid.
    #[error("a stored statement is invalid: {0}")]
    Statement(#[from] StatementError),
    /// The mesh's genesis is not stored.
    #[error("the genesis of {0} is not stored; start from the mesh's genesis file")]
    NoGenesis(MeshId),
    /// The parents of some statements are not stored.
    #[error(
        "{0} stored statements lack their parents, because the store lost records; keep the data directory, and if `keymesh digest` shows that other nodes have every tenant of this node, rename store.redb and start the node again"
    )]
    Orphans(usize),
    /// A share cannot be decoded.
    #[error("the share in slot {slot} cannot be decoded: {what}")]
    Share {
        slot: String,
        /// The decoding error.
        what: String,
    },
}

impl Replica {
    /// Restores a replica from stored data and keeps all ciphertexts in memory. The first step publishes the first view
    /// and the peers.
    pub fn restore(
        config: ReplicaConfig,
        stored: Stored,
        now: Now,
        rng: &mut impl CryptoRng,
    ) -> Result<(Self, Step), RestoreError> {
        Self::restore_with(config, stored, None, now, rng)
    }

    /// Does the same as [`Replica::restore`], but reads statements, links and ciphertexts from `cold_store` instead of
    /// `stored`, and keeps few of them in memory. It must contain what earlier steps wrote as soon as their batch is
    /// durable.
    pub fn restore_from(
        config: ReplicaConfig,
        stored: Stored,
        (cold_store, archive): (Arc<dyn ColdStore>, Arc<dyn Archive>),
        now: Now,
        rng: &mut impl CryptoRng,
    ) -> Result<(Self, Step), RestoreError> {
        Self::restore_with(config, stored, Some((cold_store, archive)), now, rng)
    }

    fn restore_with(
        config: ReplicaConfig,
        stored: Stored,
        disk: Option<(Arc<dyn ColdStore>, Arc<dyn Archive>)>,
        now: Now,
        rng: &mut impl CryptoRng,
    ) -> Result<(Self, Step), RestoreError> {
        let mut node = LocalNode::new(config, now);
        let documents = match disk {
            Some((cold_store, archive)) => {
                let ids = cold_store.documents();
                node.document_store.read_from(cold_store, archive);
                ids.iter().filter_map(|id| node.document_store.archive_of(*id)).map(Source::Disk).collect()
            }
            None => in_memory(stored.statements, stored.chain)?,
        };
        if let Some(block) = stored.first_block {
            node.document_store.pin_first_block(node.config.mesh.into(), block);
        }
        let mut step = Step::default();
        for (document, outdated) in load_documents(&mut node, documents, stored.first_block)? {
            for (id, author) in outdated {
                node.gossip.deleted(document, id, author, now.boot);
                step.batch.writes.push(Write::EraseStatement { document, id });
            }
        }
        for (document, hash, bytes) in stored.blobs {
            node.document_store.insert_blob(document, hash, bytes.into());
        }
        let mut keys = BTreeMap::new();
        for (slot, share) in stored.shares {
            let Ok(place) = slot.parse::<Slot>() else { continue };
            let malformed = |error: DecodeError| RestoreError::Share { slot, what: error.to_string() };
            let bytes = share.expose_secret();
            match place {
                Slot::Key(change) => {
                    let key = EpochSecret::from_exposed(bytes).map_err(malformed)?;
                    keys.insert(change, Arc::new(key));
                }
                Slot::Sets(offer) => masks::restore(&mut node, offer, bytes).map_err(malformed)?,
                Slot::Made { .. } | Slot::Epoch { .. } => {
                    let share = KeyShare::from_exposed(bytes).map_err(malformed)?;
                    node.shares.insert(place, Arc::new(HeldShare { share, epoch: place.epoch() }));
                }
            }
        }
        let mut replica = Self {
            node,
            keygen: KeyGeneration::default(),
            resharing: Resharing::new(keys, now.boot),
            repairs: Repairs::default(),
            editions: Editions::default(),
            leases: Leases::new(now.boot),
            attestations: Attestations::default(),
            generation_copies: GenerationCopies::new(now.boot),
            witness: Witness::default(),
            erasures: Erasures::default(),
            blocks: Blocks::new(now.boot),
            late_writes: Vec::new(),
        };
        replica.converge(&mut Context { now, rng, step: &mut step });
        Ok((replica, step))
    }
}

/// The place from which one document is restored.
enum Source {
    /// Its statements, and the blocks and restores that the node remembers.
    Memory(Vec<CheckedStatement>, Vec<ChainLink>),
    Disk(DocumentArchive),
}

impl Source {
    /// Assembles the document without these statements. Returns `None` if its first statement is missing.
    fn assemble(&self, me: NodeId, left_out: &Outdated) -> Result<Option<Assembled>, StatementError> {
        match self {
            Self::Memory(statements, chain) => {
                let kept = statements.iter().filter(|statement| !left_out.contains_key(&statement.id()));
                Ok(assemble_on(chain, vec![me], kept.cloned().collect()))
            }
            Self::Disk(archive) if left_out.is_empty() => Document::load(archive, me),
            Self::Disk(archive) => Document::replay(archive, me, &left_out.keys().copied().collect()),
        }
    }

    /// Returns the number of the document's statements.
    fn count(&self) -> usize {
        match self {
            Self::Memory(statements, _) => statements.len(),
            Self::Disk(archive) => archive.store().ids(&archive.document(), None, usize::MAX).len(),
        }
    }
}

/// Groups statements and links by document.
fn in_memory(envelopes: Vec<Vec<u8>>, links: Vec<(DocumentId, ChainLink)>) -> Result<Vec<Source>, StatementError> {
    let mut documents: BTreeMap<DocumentId, (Vec<CheckedStatement>, Vec<ChainLink>)> = BTreeMap::new();
    for bytes in envelopes {
        let statement = CheckedStatement::from_own_store(&bytes)?;
        documents.entry(statement.document()).or_default().0.push(statement);
    }
    for (document, link) in links {
        documents.entry(document).or_default().1.push(link);
    }
    Ok(documents.into_values().map(|(statements, chain)| Source::Memory(statements, chain)).collect())
}

/// Adds the stored documents to the node, and returns the statements that it does not need any more. `first_block` is the
/// mesh's first block, if an operator authenticated it.
fn load_documents(
    node: &mut LocalNode,
    sources: Vec<Source>,
    first_block: Option<StatementId>,
) -> Result<BTreeMap<DocumentId, Outdated>, RestoreError> {
    let (mut orphans, mut all_outdated) = (0, BTreeMap::new());
    // Assemble whole documents first, because a tenant may have placed this node after its genesis.
    for source in sources {
        let Some(Assembled { mut document, orphans: left, .. }) = source.assemble(node.me, &Outdated::new())? else {
            orphans += source.count();
            continue;
        };
        orphans += left.len();
        let (id, first) = (document.id(), document.blocks().first().map(|first| first.proposal));
        let is_misled = id == DocumentId::from(node.config.mesh) && first_block.is_some() && first != first_block;
        let outdated = if is_misled { Outdated::new() } else { document.forgettable(Some(node.me)) };
        if outdated.len() * FORGOTTEN_PART >= document.graph().len() {
            drop(document);
            let kept = source.assemble(node.me, &outdated)?;
            document = kept.ok_or_else(|| RestoreError::Orphans(source.count()))?.document;
            all_outdated.insert(id, outdated);
        }
        node.document_store.adopt(document);
    }
    if orphans > 0 {
        return Err(RestoreError::Orphans(orphans));
    }
    if !node.document_store.holds(&node.config.mesh.into()) {
        return Err(RestoreError::NoGenesis(node.config.mesh));
    }
    Ok(all_outdated)
}
