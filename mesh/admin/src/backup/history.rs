//! Verifies the statements of all sources, and folds each document from their union.
//!
//! A source can only add signed statements, so it gives no right and hides nothing. The exception is a *fork*: sources follow
//! different blocks or restores, for example because thieves signed with old keys. No branch wins by default.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::Document;
use keymesh_mesh::state::assembly::{Assembled, assemble_by};
use keymesh_wire::body::{BlockMessage, BlockStatement, Body};
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::merge::Choices;
use super::reaches;
use super::union::{Part, Union};
use crate::error::{AdminError, ErrorKind};
use crate::session::change_set::name_of;
use crate::session::folding;
use crate::text::format::{count, list_words};
use crate::text::names::Names;
use crate::text::time::moment;

/// The documents that follow from all sources.
pub(super) struct History {
    pub mesh: MeshId,
    /// The mesh's document comes first.
    pub documents: Vec<Folded>,
    /// The names of all nodes that operators ever proposed to admit.
    pub names: Names,
    /// The id of each of the union's statements; `None` for an invalid one.
    pub ids: Vec<Option<StatementId>>,
    /// The statements that lack an ancestor.
    pub orphans: BTreeSet<StatementId>,
    /// Describes what was left out.
    pub warnings: Vec<String>,
}

pub(super) struct Folded {
    pub document: Document,
    /// A node that makes a reader of the statements choose the same first block and restores.
    pub node: NodeId,
    /// The latest reach of the sources that have it.
    pub reach: Option<WallTime>,
    /// The reach of each node whose signed segments have it.
    pub signed_reaches: BTreeMap<NodeId, WallTime>,
}

/// The statements of one document that one node had, or one directory.
struct NodeCopy<'s> {
    name: String,
    node: Option<NodeId>,
    /// True if the node has signed it.
    is_signed: bool,
    reach: Option<WallTime>,
    statements: BTreeMap<usize, &'s CheckedStatement>,
}

impl History {
    /// Folds the union, and removes the parts that belong to other meshes, or that no node of the mesh has signed.
    pub(super) fn of(
        union: &mut Union,
        mesh: Option<MeshId>,
        choices: &Choices,
        now: WallTime,
    ) -> Result<Self, AdminError> {
        union.ensure_fits()?;
        let envelopes = std::mem::take(&mut union.statements);
        let is_ignored_restore = |statement: &CheckedStatement| match statement.body() {
            Some(Body::Restore(restore)) => restore.nodes.iter().any(|node| choices.before_restore_on.contains(node)),
            _ => false,
        };
        let checked: Vec<Option<CheckedStatement>> =
            folding::verify(&envelopes.iter().map(Vec::as_slice).collect::<Vec<_>>())
                .map(|checked| checked.ok().filter(|statement| !is_ignored_restore(statement)))
                .collect();
        drop(envelopes);
        let mesh = mesh.map_or_else(|| only_mesh(union, &checked), Ok)?;
        let ids = checked.iter().map(|statement| statement.as_ref().map(CheckedStatement::id)).collect();
        let mut history = Self {
            mesh,
            documents: Vec::new(),
            names: Names::default(),
            ids,
            orphans: BTreeSet::new(),
            warnings: Vec::new(),
        };
        history.keep_members(union, &checked)?;
        let mut all = copies(&union.parts, &checked, &history.names, now);
        all.retain(|id, _| !choices.without.iter().any(|tenant| *id == (*tenant).into()));
        for (id, copies) in all.remove_entry(&mesh.into()).into_iter().chain(all) {
            history.add(id, &copies, &choices.follow)?;
        }
        Ok(history)
    }

    /// Anyone who has a recipient's card can write segments, so only those of admitted nodes count.
    fn keep_members(&mut self, union: &mut Union, checked: &[Option<CheckedStatement>]) -> Result<(), AdminError> {
        let of_mesh = checked.iter().flatten().filter(|statement| statement.document() == self.mesh.into());
        let Some(Assembled { document, .. }) = assemble_by(Vec::new(), of_mesh.cloned().collect()) else {
            return Err(AdminError::new(ErrorKind::NotFound, format!("no source has the document of {}", self.mesh))
                .hint("add a node's continuous backup or directory, or the backup of an operator"));
        };
        // The fold may follow the wrong branch of a fork, so it cannot decide who is an operator. Proposals are enough.
        let founders = document.authority().founders().iter().map(|founder| founder.principal).collect();
        let (mut operators, mut members): (BTreeSet<PrincipalId>, _) = (founders, BTreeSet::new());
        for statement in document.graph().entries().iter().map(|entry| &entry.statement) {
            match statement.body().filter(|_| operators.contains(&statement.author())) {
                Some(Body::AddAdmin(person)) => _ = operators.insert(person.principal),
                Some(Body::AdmitNode(card)) => {
                    members.insert(card.node);
                    self.names = std::mem::take(&mut self.names).with(card.node, card.name.clone());
                }
                _ => {}
            }
        }
        let mut left_out = BTreeSet::new();
        union.parts.retain(|part| {
            let is_foreign = meshes(part, checked).any(|mesh| mesh != self.mesh) && part.run.is_none()
                || part.origin.is_some_and(|(mesh, _)| mesh != self.mesh);
            let stranger = part.node().filter(|node| part.run.is_some() && !members.contains(node));
            left_out.extend(match (is_foreign, stranger) {
                (true, _) => Some(format!("{}: left out the data of another mesh", part.source)),
                (false, Some(node)) => {
                    Some(format!("{}: left out the segments of {node}, which was never admitted", part.source))
                }
                (false, None) => None,
            });
            !is_foreign && stranger.is_none()
        });
        self.warnings.extend(left_out);
        Ok(())
    }

    fn add(&mut self, id: DocumentId, copies: &[NodeCopy<'_>], follow: &[StatementId]) -> Result<(), AdminError> {
        let all: Vec<&NodeCopy<'_>> = copies.iter().collect();
        let nodes: Vec<NodeId> = copies.iter().filter_map(|copy| copy.node).collect();
        let node = nodes.first().copied().unwrap_or(NO_NODE);
        let Some(mut assembled) = fold(&all, Some(node)) else {
            self.orphans
                .extend(copies.iter().flat_map(|copy| copy.statements.values()).map(|statement| statement.id()));
            self.warnings.push(format!("left out {id}, because no source has its first statement"));
            return Ok(());
        };
        let belongs = assembled.document.tenant().map_or(id == self.mesh.into(), |tenant| tenant.mesh == self.mesh);
        if !belongs {
            return Ok(());
        }
        let mut chosen = node;
        if may_have_fork(&assembled.document, copies) {
            (assembled, chosen) = self.without_fork(&assembled.document, copies, follow)?;
        }
        self.orphans.extend(assembled.orphans.iter().map(CheckedStatement::id));
        self.documents.push(Folded {
            document: assembled.document,
            node: chosen,
            reach: copies.iter().filter_map(|copy| copy.reach).max(),
            signed_reaches: copies
                .iter()
                .filter(|copy| copy.is_signed)
                .filter_map(|copy| copy.node.zip(copy.reach))
                .collect(),
        });
        Ok(())
    }

    /// Compares the chains of the sources, and returns a fold that continues the longest one.
    fn without_fork(
        &mut self,
        union: &Document,
        copies: &[NodeCopy<'_>],
        follow: &[StatementId],
    ) -> Result<(Assembled, NodeId), AdminError> {
        let own_chain =
            |copy| (copy, fold(&[copy], copy.node).map(|own| chain(&own.document, union)).unwrap_or_default());
        let mut chains: Vec<(&NodeCopy<'_>, Vec<StatementId>)> = copies.iter().map(own_chain).collect();
        chains.sort_by_key(|(_, chain)| std::cmp::Reverse(chain.len()));
        for chosen in follow {
            let upto =
                |(_, chain): &(_, Vec<StatementId>)| Some(chain[..=chain.iter().position(|id| id == chosen)?].to_vec());
            if let Some(branch) = chains.iter().find_map(upto) {
                chains.retain(|(_, chain)| chain.iter().zip(&branch).all(|(its, chosen)| its == chosen));
            }
        }
        let longest = chains.first().map(|(_, chain)| chain.clone()).unwrap_or_default();
        let fork = (0..longest.len())
            .find(|at| chains.iter().any(|(_, chain)| chain.get(*at).is_some_and(|id| *id != longest[*at])));
        if let Some(at) = fork {
            return Err(fork_error(union, &chains, at));
        }
        let (all, agreeing): (Vec<_>, Vec<_>) =
            (copies.iter().collect(), chains.iter().map(|(copy, _)| *copy).collect());
        // A dishonest node can make a fold fail that trusts it.
        let continuation = |copies: &[&NodeCopy<'_>]| {
            let mut folds =
                agreeing.iter().filter_map(|copy| Some((fold(copies, copy.node)?, copy.node.unwrap_or(NO_NODE))));
            folds.find(|(assembled, _)| chain(&assembled.document, union).starts_with(&longest))
        };
        if let Some(found) = continuation(&all) {
            return Ok(found);
        }
        // A backup file cannot say which of two valid branches counts.
        let name = name_of(union);
        let (assembled, node) = continuation(&agreeing).ok_or_else(|| {
            AdminError::new(
                ErrorKind::Disagree,
                format!("together, the sources lead {name} to another history than each has"),
            )
            .hint("merge each source alone, and compare their blocks")
        })?;
        let lacking = union.graph().ids().filter(|id| !assembled.document.graph().contains(id)).count();
        self.warnings.push(format!(
            "{name}: left out {} that only the other branch has; keys and revocations among them are lost",
            count(lacking, "statement")
        ));
        Ok((assembled, node))
    }
}

/// Stands for the node of a directory, which is unknown.
const NO_NODE: NodeId = NodeId::from_bytes([0; 32]);

/// Returns the meshes whose first statements a part has.
fn meshes(part: &Part, checked: &[Option<CheckedStatement>]) -> impl Iterator<Item = MeshId> {
    let statements = part.statements.iter().filter_map(|index| checked[*index].as_ref());
    statements.filter(|one| matches!(one.body(), Some(Body::MeshGenesis(_)))).map(|genesis| MeshId::from(genesis.id()))
}

fn only_mesh(union: &Union, checked: &[Option<CheckedStatement>]) -> Result<MeshId, AdminError> {
    let all: BTreeSet<MeshId> = union.parts.iter().flat_map(|part| meshes(part, checked)).collect();
    match Vec::from_iter(all).as_slice() {
        [mesh] => Ok(*mesh),
        [] => Err(AdminError::new(ErrorKind::NotFound, "no source has the document of a mesh")
            .hint("add a node's continuous backup or directory, or the backup of an operator")),
        several => {
            let meshes = list_words(&several.iter().map(ToString::to_string).collect::<Vec<_>>());
            Err(AdminError::usage(format!("the sources have several meshes: {meshes}")).hint("choose one with --mesh"))
        }
    }
}

/// Groups the valid statements by document, and then by node.
fn copies<'s>(
    parts: &[Part],
    checked: &'s [Option<CheckedStatement>],
    names: &Names,
    now: WallTime,
) -> BTreeMap<DocumentId, Vec<NodeCopy<'s>>> {
    let mut all: BTreeMap<DocumentId, BTreeMap<(Option<NodeId>, &str), NodeCopy<'s>>> = BTreeMap::new();
    for (part, reach) in parts.iter().zip(reaches::credible(parts, checked, now)) {
        // Only segments prove their node, so another source cannot add to that node's copy.
        let (node, source) = (part.node(), if part.run.is_some() { "" } else { part.source.as_str() });
        let name = || node.filter(|_| source.is_empty()).map_or_else(|| source.to_owned(), |node| names.name(&node));
        for (index, statement) in part.statements.iter().filter_map(|index| Some((*index, checked[*index].as_ref()?))) {
            let copy = all.entry(statement.document()).or_default().entry((node, source));
            let copy = copy.or_insert_with(|| NodeCopy {
                name: name(),
                node,
                is_signed: part.run.is_some(),
                reach: None,
                statements: BTreeMap::new(),
            });
            copy.reach = copy.reach.max(reach);
            copy.statements.insert(index, statement);
        }
    }
    all.into_iter().map(|(id, copies)| (id, copies.into_values().collect())).collect()
}

/// Folds copies as the reader of a backup from this node does.
fn fold(copies: &[&NodeCopy<'_>], node: Option<NodeId>) -> Option<Assembled> {
    let distinct: BTreeMap<&usize, &&CheckedStatement> = copies.iter().flat_map(|copy| &copy.statements).collect();
    assemble_by(node.into_iter().collect(), distinct.into_values().map(|statement| (*statement).clone()).collect())
}

/// Returns the blocks and restores that a document follows. Admins can propose one restore at the same time, so the lowest id in the
/// `union` stands for all equal ones.
fn chain(document: &Document, union: &Document) -> Vec<StatementId> {
    let lowest = |id: StatementId| {
        let restore = union.graph().get(&id)?.body().filter(|body| matches!(body, Body::Restore(_)))?;
        let statements = union.graph().entries().iter().map(|entry| &entry.statement);
        statements.filter(|other| other.body() == Some(restore)).map(CheckedStatement::id).min()
    };
    document.chain().into_iter().map(|link| lowest(link.next).unwrap_or(link.next)).collect()
}

/// Returns false if all copies must follow one chain, which saves folding each of them.
fn may_have_fork(union: &Document, copies: &[NodeCopy<'_>]) -> bool {
    let mut first_blocks: BTreeMap<NodeId, BTreeSet<StatementId>> = BTreeMap::new();
    for statement in union.graph().entries().iter().map(|entry| &entry.statement) {
        if let Some(Body::Block(BlockStatement { act: BlockMessage::Hold { block }, .. })) = statement.body() {
            first_blocks.entry(statement.author()).or_default().insert(*block);
        }
    }
    let stated: BTreeSet<_> = copies.iter().map(|copy| copy.node.and_then(|node| first_blocks.get(&node))).collect();
    let is_stated = stated.len() == 1 && stated.iter().flatten().all(|blocks| blocks.len() == 1);
    copies.len() > 1
        && (union.has_restores() || union.blocks().has_rivals() || union.blocks().number() == 0 || !is_stated)
}

/// Describes the branches that begin at this place of the chains.
fn fork_error(union: &Document, chains: &[(&NodeCopy<'_>, Vec<StatementId>)], at: usize) -> AdminError {
    let mut branches: BTreeMap<StatementId, BTreeSet<String>> = BTreeMap::new();
    for (copy, next) in chains.iter().filter_map(|(copy, chain)| Some((copy, chain.get(at)?))) {
        branches.entry(*next).or_default().insert(copy.name.clone());
    }
    let describe = |(id, sources): (StatementId, BTreeSet<String>)| {
        let statement = union.graph().get(&id);
        let is_restore = matches!(statement.and_then(CheckedStatement::body), Some(Body::Restore(_)));
        let (kind, time) = (if is_restore { "restore" } else { "block" }, statement.map(|one| moment(one.time())));
        format!("\n  {kind} {id} of {}, in {}", time.unwrap_or_default(), list_words(&Vec::from_iter(sources)))
    };
    let branches: String = branches.into_iter().map(describe).collect();
    let what = format!("the sources continue {} in different ways, so nothing was changed:{branches}", name_of(union));
    AdminError::new(ErrorKind::Disagree, what).hint(
        "find out which one your admins followed, and name it with --follow ID. The other one comes from replaced nodes, or from \
         stolen keys",
    )
}
