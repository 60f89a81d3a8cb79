//! Creates and shows a mesh, and decides which nodes vote on its changes.

pub mod voters;

use std::fs;
use std::path::{Path, PathBuf};

use keymesh_advisor::proposal::list::Tally;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_mesh::state::MeshState;
use keymesh_mesh::state::document::{Pending, Quarantined};
use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::body::{Body, MeshGenesis, NodeCard};
use keymesh_wire::ids::{MeshId, Nonce, PrincipalId};
use keymesh_wire::limits::STATEMENT_BYTES;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::{membership, text};
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, PlannedChange, Procedure};
use crate::rules::lockout::{Admins, Role};
use crate::session::context::Context;
use crate::session::env::Env;
use crate::session::names;
use crate::session::saved::{absolute, kept_context_note};
use crate::text::Render;
use crate::text::format::{count, list_words, path_text};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::natural_order::natural_key;
use crate::text::table::Table;
use crate::text::view::View;
use crate::warning::WarningKind;

/// A mesh to create.
#[derive(Debug, Clone)]
pub struct NewMesh {
    pub name: String,
    /// The operators, each as `NAME=ID` or `NAME=KEYFILE`.
    pub founders: Vec<String>,
    /// The number of operators for a guarded change.
    pub endorsements: u8,
    /// The new file for the genesis.
    pub out: PathBuf,
    pub allow_same_name: bool,
}

/// Shows the mesh's nodes, operators and pending proposals.
pub fn show(env: &Env) -> Result<MeshReport<'_>, AdminError> {
    let held = env.mesh_document()?;
    Ok(MeshReport::of(held.mesh(), held.failed.iter().map(ToString::to_string).collect()))
}

/// Creates a mesh. Its step writes the genesis, and switches the context to the new mesh.
pub fn found(env: &Env, found: NewMesh) -> Result<Procedure<FoundedMesh>, AdminError> {
    let (key, signer) = (env.key_file()?, env.signer()?);
    let founders = names::people(&found.founders)?;
    if !founders.iter().any(|founder| founder.principal == signer.principal()) {
        return Err(AdminError::usage(format!(
            "the key in {}, {}, belongs to none of the founders",
            key.display(),
            signer.principal()
        ))
        .hint(format!("sign as one of them (--as KEYFILE) or add it (--founder NAME={})", key.display())));
    }
    names::ensure_endorsements(found.endorsements, founders.len())?;
    ensure_no_genesis(&found.out, "name another file with --out")?;
    if !found.allow_same_name && !env.context.nodes.is_empty() {
        let known = env.mesh_document().ok();
        if let Some(known) = known.as_ref().map(|held| held.mesh()).filter(|known| known.name == found.name) {
            return Err(AdminError::usage(format!(
                "the mesh in {} already has the name {}: {}",
                env.context_path()?.display(),
                known.name,
                known.mesh
            ))
            .hint("choose another name, or pass --allow-same-name"));
        }
    }
    let salt = Nonce::from_bytes(env.platform.random_bytes());
    let genesis = MeshGenesis { name: found.name.clone(), founders, endorsements: found.endorsements, salt };
    let people = genesis.founders.len();
    let genesis = Body::MeshGenesis(genesis);
    let planned = PlannedChange::later(genesis.kind(), format!("creates mesh {}", found.name), 0);
    let statement = CheckedStatement::sign_by(&genesis, None, Vec::new(), env.now(), &*signer)?;
    let mesh = MeshId::from(statement.id());
    Ok(Draft::with(statement).changes([planned]).step(move |env, statement| {
        write_new(&found.out, statement.bytes())?;
        let aside = match switch_context(env, mesh, absolute(&key)?) {
            Ok(aside) => aside,
            // The mesh could not be used without a context that contains its id. Removing the file lets the user repeat the
            // command.
            Err(error) => {
                let _ = fs::remove_file(&found.out);
                return Err(error);
            }
        };
        let kept = aside.as_ref().map(|copy| kept_context_note(copy));
        if env.tenant_flag().is_some() || env.has_node_flag() {
            env.warn(
                WarningKind::LimitedEffect,
                "--tenant and --node have no effect here: a new mesh has no tenants and no nodes",
            );
        }
        let report = FoundedMesh {
            mesh,
            name: found.name.clone(),
            genesis: path_text(&found.out),
            context: path_text(env.context_path()?),
            previous_context: aside.as_deref().map(path_text),
            warning: Admins::new(people, Role::Operator).warning(),
            endorsements: found.endorsements,
            operators: people,
            notes: kept.into_iter().collect(),
        };
        Ok(Procedure::Done(report))
    }))
}

/// The result of `keymesh mesh found`.
#[derive(Debug, Serialize)]
pub struct FoundedMesh {
    mesh: MeshId,
    name: String,
    /// The file with the genesis.
    genesis: String,
    context: String,
    /// The copy of a context that was for another mesh.
    previous_context: Option<String>,
    /// Says that one lost key would prevent changes of who the operators are.
    warning: Option<String>,
    /// The number of operators that a guarded change needs.
    #[serde(skip)]
    endorsements: u8,
    /// The number of operators.
    #[serde(skip)]
    operators: usize,
    #[serde(skip)]
    notes: Vec<String>,
}

impl Render for FoundedMesh {
    fn text(&self, _: &View) -> String {
        let Self { mesh, name, genesis, context, endorsements, .. } = self;
        let operators = count(self.operators, "operator");
        let mut lines = vec![
            format!("mesh {name} is {mesh}"),
            format!(
                "{endorsements} of {operators} needed for guarded changes. Genesis in {genesis}; context in {context}."
            ),
            format!("Next: keymesh node init --genesis {genesis} … on each machine, then keymesh node admit"),
        ];
        lines.extend(self.warning.iter().chain(&self.notes).cloned());
        lines.join("\n")
    }
}

/// Switches the context to this mesh and key. Returns the copy of the old context, if it was for another mesh.
fn switch_context(env: &mut Env, mesh: MeshId, key: PathBuf) -> Result<Option<PathBuf>, AdminError> {
    let aside = env.context.set_aside(env.context_path()?)?;
    env.context = Context { mesh: Some(mesh), key: Some(key), ..Context::default() };
    env.save()?;
    Ok(aside)
}

/// Reads a genesis file.
pub fn read_genesis(path: &Path) -> Result<CheckedStatement, AdminError> {
    let file = text::read_bytes(path, 4 * STATEMENT_BYTES)?;
    membership::read_genesis(file).map_err(|error| AdminError::content(path, "the genesis of a mesh", error))
}

/// Returns an error if `out` exists. If it is a genesis, the error says how to continue with its mesh, because the command
/// that wrote it may have been interrupted before it saved the context. `other` says how to create another mesh.
pub fn ensure_no_genesis(out: &Path, other: &str) -> Result<(), AdminError> {
    if !out.exists() {
        return Ok(());
    }
    let error = AdminError::usage(format!("{} exists already, and a genesis is never overwritten", out.display()));
    let known = out.is_file().then(|| read_genesis(out).ok()).flatten().map(|genesis| MeshId::from(genesis.id()));
    let resume =
        |mesh: MeshId| format!("to continue with its mesh: keymesh context set --mesh {mesh} --key-file KEYFILE");
    Err(known.map(resume).into_iter().fold(error.hint(other), AdminError::hint))
}

/// Writes a new file, which appears complete or not at all. Fails if it exists.
pub fn write_new(path: &Path, bytes: &[u8]) -> Result<(), AdminError> {
    let written = AtomicFile::ordinary(path, bytes).and_then(AtomicFile::place);
    written.map_err(|source| AdminError::file(path, "write", source))
}

/// The result of `keymesh mesh show`.
#[derive(Debug, Serialize)]
pub struct MeshReport<'m> {
    mesh: MeshId,
    name: &'m str,
    /// The number of operators that a guarded change needs.
    endorsements: u8,
    /// The zones with nodes.
    zones: Vec<&'m str>,
    nodes: Vec<&'m NodeCard>,
    operators: Vec<Operator<'m>>,
    pending: &'m [Pending],
    quarantined: &'m [Quarantined],
    /// The number of the last block, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    block: Option<u32>,
    /// The names of the nodes that vote on changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    voters: Vec<String>,
    #[serde(skip)]
    names: Names,
    /// Says that one lost key would prevent changes of who the operators are.
    #[serde(skip)]
    warning: Option<String>,
    /// The errors of nodes that did not answer.
    #[serde(skip)]
    failed: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Operator<'m> {
    principal: PrincipalId,
    name: &'m str,
    suspended: bool,
}

impl<'m> MeshReport<'m> {
    fn of(mesh: &'m MeshState, failed: Vec<String>) -> Self {
        let mut zones: Vec<&str> = mesh.nodes.values().map(|card| card.zone.as_str()).collect();
        zones.sort_by_cached_key(|zone| natural_key(*zone));
        zones.dedup();
        let mut nodes: Vec<&NodeCard> = mesh.nodes.values().collect();
        nodes.sort_by_cached_key(|card| natural_key(card.name.as_str()));
        let operator = |admin: &'m Admin| Operator {
            principal: admin.person.principal,
            name: &admin.person.name,
            suspended: admin.suspended,
        };
        let former = mesh.former.values().map(|card| (card.node, card.name.clone()));
        let names = former.fold(Names::of_mesh(mesh), |names, (node, name)| names.with(node, name));
        let mut operators: Vec<Operator<'_>> = mesh.admins.values().map(operator).collect();
        operators.sort_by_cached_key(|operator| natural_key(operator.name));
        Self {
            mesh: mesh.mesh,
            name: &mesh.name,
            endorsements: mesh.endorsements,
            zones,
            nodes,
            operators,
            pending: Tally::of_mesh(mesh).entries(),
            quarantined: &mesh.quarantined,
            block: (mesh.block > 0).then_some(mesh.block),
            voters: names.sorted(&mesh.voters),
            names,
            warning: Admins::of(&mesh.admins, Role::Operator).warning(),
            failed,
        }
    }

    fn proposals(&self) -> String {
        if self.pending.is_empty() {
            return "no pending proposals".to_owned();
        }
        let line = |pending: &Pending| {
            let (id, by) = (short(&pending.statement), self.names.name(&pending.author));
            format!("\n  {id} {} by {by}: {} of {}", pending.kind, pending.persons.len(), pending.required)
        };
        format!("pending proposals:{}", self.pending.iter().map(line).collect::<String>())
    }
}

impl Render for MeshReport<'_> {
    fn text(&self, view: &View) -> String {
        let mut nodes = Table::new(["NODE", "ZONE", "PROVIDER", "MESH", "DOOR", "KEY"]);
        for card in &self.nodes {
            let (zone, provider) = (card.zone.clone(), card.provider.clone());
            let key = short(&card.node);
            nodes.row([card.name.clone(), zone, provider, card.mesh.join(","), card.door.join(","), key]);
        }
        let mut operators = Table::new(["OPERATOR", "KEY", ""]);
        for operator in &self.operators {
            let suspended = if operator.suspended { "suspended" } else { "" };
            operators.row([operator.name.to_owned(), operator.principal.to_string(), suspended.to_owned()]);
        }
        let warning = self.warning.iter().map(|warning| format!("\n{warning}")).collect::<String>();
        let mut lines = vec![
            format!("mesh {} ({})", self.name, self.mesh),
            format!(
                "{} in {}; guarded changes need {} of {}",
                count(self.nodes.len(), "node"),
                count(self.zones.len(), "zone"),
                self.endorsements,
                count(self.operators.len(), "operator"),
            ),
        ];
        lines.extend(self.block.map(|block| {
            format!("changes are final once enough of {} confirm them; last block: {block}", list_words(&self.voters))
        }));
        lines.extend([
            format!("\n{}", nodes.text(view, "no nodes admitted yet")),
            format!("\n{}{warning}", operators.text(view, "")),
            format!("\n{}", self.proposals()),
        ]);
        lines.extend(self.failed.iter().map(|error| format!("not answering: {error}")));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use keymesh_wire::body::Person;
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::testing::document::TestDocument;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::node_card;
    use crate::text::view::Detail;

    const MESH: MeshId = MeshId::from_bytes([1; 32]);

    #[test]
    fn a_new_mesh() {
        let mut report = FoundedMesh {
            mesh: MESH,
            name: "demo".into(),
            genesis: "mesh.genesis".into(),
            context: "context.toml".into(),
            previous_context: None,
            warning: None,
            endorsements: 2,
            operators: 3,
            notes: Vec::new(),
        };
        assert_matches("mesh-found", &report);
        report.previous_context = Some("context.toml.1".into());
        report.warning = Some("WARNING: a lost key would prevent changes".into());
        report.notes.push(kept_context_note(Path::new("context.toml.1")));
        assert_matches("mesh-found-again", &report);
    }

    #[test]
    fn a_mesh() {
        let admin = |number: u8, name: &str, suspended| Admin {
            person: Person { principal: PrincipalId::from_bytes([number; 32]), name: name.into() },
            suspended,
        };
        let admins = [admin(10, "bob", true), admin(11, "ann", false)];
        let (bob, statement) = (admins[0].person.principal, StatementId::from_bytes([5; 32]));
        let mut mesh = MeshState {
            mesh: MESH,
            name: "demo".into(),
            endorsements: 2,
            admins: admins.into_iter().map(|admin| (admin.person.principal, admin)).collect(),
            nodes: BTreeMap::new(),
            pending: Vec::new(),
            lost_voters: Default::default(),
            quarantined: Vec::new(),
            block: 0,
            voters: BTreeSet::new(),
            former: BTreeMap::new(),
            halt: None,
            replaced: BTreeMap::new(),
            backup: None,
            restored: None,
        };
        assert_matches("mesh-show-new", &MeshReport::of(&mesh, Vec::new()));
        mesh.nodes = [node_card(1), node_card(2)].into_iter().map(|card| (card.node, card)).collect();
        mesh.pending.push(Pending { statement, kind: "remove-node", author: bob, persons: vec![bob], required: 2 });
        mesh.quarantined.push(Quarantined { statement, kind: "admit-node", author: bob });
        assert_matches("mesh-show", &MeshReport::of(&mesh, vec!["n2: connection refused".into()]));
        (mesh.block, mesh.voters) = (12, mesh.nodes.keys().copied().collect());
        let report = MeshReport::of(&mesh, Vec::new());
        let text = report.text(&View { width: Some(80), detail: Detail::Summary });
        assert!(text.contains("n1 and n2") && text.contains("12"), "{text}");
    }

    #[test]
    fn an_existing_genesis_is_kept_and_its_mesh_is_named() {
        let (folder, mesh) = (tempfile::tempdir().expect("a directory"), TestDocument::mesh().document);
        let out = folder.path().join("mesh.genesis");
        ensure_no_genesis(&out, "").expect("nothing is there");
        write_new(&out, mesh.graph().entries().first().expect("a genesis").statement.bytes()).expect("written");
        assert!(write_new(&out, b"another").is_err());
        let error = ensure_no_genesis(&out, "").expect_err("it exists").to_string();
        assert!(error.contains(&format!("--mesh {}", mesh.mesh().expect("a mesh").mesh)), "{error}");
    }
}
